//! A series of recorded runs on one kind of file system: their cuts, the checks of each, and the report.

use super::coverage::{self, CommitFacts};
use super::plan::Plan;
use super::recording::{Cut, Recording};
use super::survival::Odds;
use super::{blank, jobs};
use crate::common::{self, Random};
use std::path::Path;
use std::time::Instant;

/// With fewer cuts than this the series is one brief run.
const CUTS_A_RUN_MIN: u64 = 4;
const CUTS_A_RUN_MAX: u64 = 12;

/// Dropping everything shows a missing flush best. The others try recovery on what is left.
pub fn odds(seed: u64) -> Odds {
    match Random::new(seed).below(5) {
        0 => Odds { missing: 4, torn: 4 },
        1 => Odds { missing: 3, torn: 2 },
        2 => Odds { missing: 1, torn: 2 },
        _ => Odds::ALL_MISSING,
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

fn has_io_uring() -> bool {
    #[cfg(feature = "io-uring")]
    return io_uring::IoUring::new(1).is_ok();
    #[cfg(not(feature = "io-uring"))]
    false
}

#[derive(Default)]
struct Series {
    kind: &'static str,
    /// That of the current run.
    seed: u64,
    cuts: u64,
    second_cuts: u64,
    commits: u64,
    missing: u64,
    torn: u64,
    /// Cuts that follow a lone commit with a shared flush.
    after_shared: u64,
    with_small_blocks: u64,
}

impl Series {
    fn fail(&self, cut: &Cut, error: &str) -> ! {
        let Series { kind, seed, .. } = self;
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("power-cut-{kind}-{seed}"));
        std::fs::create_dir_all(&kept).unwrap();
        cut.images.iter().enumerate().for_each(|(disk, image)| image.save(&kept.join(format!("{disk}.img"))));
        panic!("{kind}, QUORATE_SEED={seed} ({}): {error}\nThe disks are in {kept:?}", Plan::of(*seed));
    }

    /// Returns the number of acknowledged commits, too.
    fn record(&mut self, job: &str, before: &Cut) -> (Recording, u64) {
        let recording =
            jobs::record(job, self.kind, before, self.seed).unwrap_or_else(|error| self.fail(before, &error));
        let promised = |moment| recording.promised(moment).iter().sum::<u64>();
        let commits = promised(recording.events.len()) - promised(0);
        self.commits += commits;
        (recording, commits)
    }

    /// On ext4 three cuts of four follow a lone commit that has shared a flush.
    fn moment(&mut self, recording: &Recording, seed: u64) -> usize {
        let commits = coverage::lone_commits(&recording.events);
        let sharing: Vec<&CommitFacts> = commits.iter().filter(|commit| commit.shares_a_flush).collect();
        let turn = self.cuts + self.seed % 4;
        let moment = match turn % 4 {
            _ if self.kind != "ext4" || sharing.is_empty() => recording.moment(turn, seed),
            3 => recording.moment(turn / 4, seed),
            _ => recording.moment_after(&sharing, turn, seed),
        };
        if let Some(last) = commits.iter().find(|commit| commit.moments.contains(&moment)) {
            self.after_shared += u64::from(last.shares_a_flush);
        }
        moment
    }

    fn cut_and_check(&mut self, recording: &Recording, random: &mut Random) -> Cut {
        let moment = self.moment(recording, random.below(u64::MAX));
        let odds = odds(random.below(u64::MAX));
        let cut = recording.cut(moment, odds, random.below(u64::MAX));
        for job in ["three slots", "all slots"] {
            if let Err(error) = jobs::check(job, self.kind, &cut, self.seed) {
                let which = if recording.before.promised.is_some() { "second" } else { "first" };
                self.fail(
                    &cut,
                    &format!("{which} cut after event {moment} of {}, {odds:?}: {error}", recording.events.len()),
                );
            }
        }
        self.cuts += 1;
        self.with_small_blocks += u64::from(Plan::of(self.seed).small_blocks && self.kind == "ext4");
        self.missing += cut.missing;
        self.torn += cut.torn;
        cut
    }

    /// A third of the cuts are second ones: they meet a brief run that goes on from a first cut.
    fn run(&mut self, job: &str, blank: &Cut, cuts: u64) {
        let began = Instant::now();
        let plan = Plan::of(self.seed);
        let mut random = Random::new(self.seed);
        let (recording, commits) =
            self.record(job, &Cut { images: blank.images[..plan.disks].to_vec(), ..Cut::default() });
        let first_cuts = (cuts / 3..cuts).map(|_| self.cut_and_check(&recording, &mut random));
        let roughest = first_cuts.max_by_key(|cut| cut.missing + cut.torn).unwrap();
        if cuts >= 3 {
            let (after, _) = self.record("brief run", &roughest);
            (0..cuts / 3).for_each(|_| drop(self.cut_and_check(&after, &mut random)));
            self.second_cuts += cuts / 3;
        }
        let (flushes, bytes) = recording.costs();
        let lone = coverage::lone_commits(&recording.events);
        println!(
            "{}, {job} of seed {} ({plan}): {cuts} cuts in {} s; {commits} commits, each with {:.1} flushes and {} KB; \
             {} lone, {} of them with a shared flush",
            self.kind,
            self.seed,
            began.elapsed().as_secs(),
            flushes as f64 / commits as f64,
            bytes / commits / 1000,
            lone.len(),
            lone.iter().filter(|commit| commit.shares_a_flush).count(),
        );
    }
}

/// Ends at the first loss.
pub fn run(kind: &'static str) {
    let cuts = setting("QUORATE_POWER_CUTS").unwrap_or(common::cases(2, 120)).max(1);
    // On one disk a slow write mostly keeps one of the six from the shared flush.
    let shares_often = |seed: &u64| Plan::of(*seed).shares_flushes() && Plan::of(*seed).disks == 3;
    let given = common::random::seed();
    let seeds = (0..).map(|n| given.wrapping_add(n));
    // The first run shares flushes. So the given seed is that of the first run or of the second.
    let seed = seeds.clone().find(shares_often).unwrap();
    let mut others = seeds.filter(|other| *other != seed);
    let blank = blank(kind, 3);
    let mut series = Series { kind, seed, ..Series::default() };
    let job = if cuts < CUTS_A_RUN_MIN { "brief run" } else { "whole run" };
    while series.cuts < cuts {
        series.run(job, &blank, (cuts / 10).clamp(CUTS_A_RUN_MIN, CUTS_A_RUN_MAX).min(cuts - series.cuts));
        series.seed = others.next().unwrap();
    }
    let Series { second_cuts, commits, missing, torn, after_shared, with_small_blocks, .. } = series;
    println!(
        "{kind}: {cuts} cuts ({second_cuts} of them second ones), {commits} commits acknowledged, {missing} writes dropped, \
         {torn} torn, no loss; {after_shared} cuts after a lone commit with a shared flush, {with_small_blocks} with small blocks"
    );
    if kind == "ext4" && cuts > 1 && Plan::of(seed).shares_flushes() && has_io_uring() {
        assert!(after_shared > 0, "QUORATE_SEED={seed}: no cut has met a shared flush");
    }
}
