//! Simulated runs that once failed.

use quorate::sim::{Mode, Simulation};

/// Runs that have found a defect. The comments say which situation a run contained. A change of the engine may turn it
/// into another one, so that counterexample tests (`sim::counterexamples`) replay each situation, too.
const SEEDS: [(u64, Mode); 73] = [
    // A slot rejoins with a hole in the block in which the log ends.
    (36_317_228_001_108, Mode::Atlas),
    // Small groups share a block that cannot be read, and are repaired one by one.
    (947, Mode::Atlas),
    // Overtaken writers name their manifests during a change of keys.
    (70_717_719_335_000_467, Mode::Atlas),
    // A slot returns during an open, with the claim of an opener that has died.
    (338, Mode::Atlas),
    // Freed ranges that are no whole frames.
    (68_762_711_588_205_768, Mode::Atlas),
    (68_762_711_588_218_773, Mode::Atlas),
    // A view over addresses that lie in no epoch.
    (38_254_394_910_628_373, Mode::Atlas),
    // A misdirected write into a freed range; a tail file in an old image that is mounted.
    (700_128_313, Mode::Atlas),
    (38_254_394_910_609_893, Mode::Atlas),
    // A manifest that is named late frees ranges that a successor's snapshot needs.
    (13_031_283, Mode::Atlas),
    // A rewind is given up while the one before it is not named yet.
    (14_890_923_169_233_278, Mode::Atlas),
    // A clone frees records that the state needs which it is to begin with.
    (54_136_901_266_505_243, Mode::Atlas),
    // A clone is rewound to a state of which its origin has freed a part.
    (13_068_443, Mode::Atlas),
    // A repair finds the group in the disk's cache only.
    (12_037_940, Mode::Atlas),
    // After a failed flush the data is still in the page cache.
    (900_000_013_694, Mode::Atlas),
    (900_000_106_389, Mode::Atlas),
    (5060, Mode::Atlas),
    (920_000_000_816, Mode::Atlas),
    (930_000_029_033, Mode::Atlas),
    (930_000_137_379, Mode::Atlas),
    // A slot is replaced by an image, and the writer has the old directory open.
    (65_743_534_153, Mode::Atlas),
    // A scrub ends before it has checked a superblock.
    (900_000_180_108, Mode::Atlas),
    (900_000_044_542, Mode::Atlas),
    (900_000_215_260, Mode::Atlas),
    // A slot has no superblock, and a power cut ruined the start of its log.
    (900_000_120_537, Mode::Atlas),
    (900_000_192_229, Mode::Atlas),
    (900_000_201_911, Mode::Atlas),
    // A writer sees the tail file of an opener that came after it.
    (900_000_015_560, Mode::Atlas),
    // Two reads in a row fail before a group is written again.
    (758, Mode::Beyond),
    // A slot is unavailable while a scrub passes its damage.
    (900_000_194_844, Mode::Atlas),
    // The last block of a superblock's file is unreadable.
    (970_000_164_238, Mode::Atlas),
    (970_000_407_114, Mode::Atlas),
    (970_000_806_842, Mode::Atlas),
    (970_000_952_772, Mode::Atlas),
    // A slot has lost everything but a tail file.
    (970_000_690_211, Mode::Atlas),
    // A block of zeros is unreadable.
    (970_000_303_677, Mode::Atlas),
    // Superblocks of earlier epochs cannot be removed at the first attempt.
    (970_000_873_514, Mode::Atlas),
    (91_328_770_389_336_315, Mode::Atlas),
    // A slot is replaced by a blank disk between the last log write and the clean mark.
    (91_328_770_389_321_461, Mode::Atlas),
    // A write is in flight to a directory that is moved to another slot.
    (96_526_245_050_142_997, Mode::Atlas),
    // A reader needs data that only slots have that it did not see.
    (84_989_794_317_813_089, Mode::Atlas),
    (84_989_794_317_841_394, Mode::Atlas),
    // A clone begins with a manifest that not all superblocks name, and that frees records of its state.
    (53_213, Mode::Atlas),
    // A clone is made of a state that is not durable yet.
    (37_559_412_783_506_343, Mode::Atlas),
    // A slot has the highest claim, and its superblocks cannot be read during an open.
    (770_000_008_039, Mode::Atlas),
    // Directories are exchanged between slots whose votes differ.
    (21_640_882_762_204_766, Mode::Beyond),
    // A member joins while no decision stands, and a slot has a join point.
    (15_338, Mode::Atlas),
    (22_928, Mode::Atlas),
    // Another opener claims between the survey and the search for the keys.
    (32_972, Mode::Atlas),
    // Other situations.
    (700_483, Mode::Atlas),
    (700_000_017_656, Mode::Atlas),
    (700_000_036_216, Mode::Atlas),
    (700_000_133_091, Mode::Atlas),
    (700_000_135_959, Mode::Atlas),
    (730_000_011_953, Mode::Atlas),
    (730_000_040_329, Mode::Atlas),
    (730_000_042_366, Mode::Atlas),
    (730_000_042_771, Mode::Atlas),
    (710_000_000_375, Mode::Beyond),
    (710_000_019_704, Mode::Beyond),
    (710_000_026_400, Mode::Beyond),
    (710_000_047_243, Mode::Beyond),
    (710_000_061_698, Mode::Beyond),
    (710_000_062_098, Mode::Beyond),
    (710_000_099_968, Mode::Beyond),
    (710_000_134_910, Mode::Beyond),
    (18_342_642_267_101_190, Mode::Beyond),
    (740_000_003_423, Mode::Beyond),
    (740_000_007_710, Mode::Beyond),
    (740_000_010_578, Mode::Beyond),
    (740_000_012_056, Mode::Beyond),
    (740_000_022_689, Mode::Beyond),
    (740_000_030_095, Mode::Beyond),
];

#[test]
fn regression_seeds_hold() {
    for (seed, mode) in SEEDS {
        if let Err(e) = Simulation::new(seed).mode(mode).run() {
            panic!("seed {seed}: {}", e.what);
        }
    }
}

#[test]
fn regression_seeds_with_cold_log_hold() {
    // A slot with a fragment ends its join point; a segment is punched and truncated before a power cut; a misdirected
    // write hits the only block of a stripe.
    for seed in [101_832, 102_518, 51_950_300_493] {
        if let Err(e) = Simulation::new(seed).cold(true).run() {
            panic!("seed {seed}: {}", e.what);
        }
    }
}

#[test]
fn a_cut_change_of_keys_loses_nothing() {
    Simulation::new(31_208).run().map_err(|failure| failure.what).unwrap();
}
