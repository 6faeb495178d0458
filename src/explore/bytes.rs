//! A test of the exploration's own model: states are turned into real files, and the engine's functions must find and
//! leave in them what the model does.

use super::disk::{GroupState, ModelDisk};
use super::files::{GEOMETRY, bytes_of, superblock, superblock_in};
use super::moves::Move;
use super::rules::{MoveLimits, Setting};
use super::state::{BLOCK, ModelWorld, Phase, ProcessState, SearchState};
use crate::base::lsn::{Slot, SlotSet};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::PLACE;
use crate::engine::format::tail_file;
use crate::engine::reader;
use crate::engine::recovery::open;
use crate::engine::slot::job::{self, Job, JobOutput};
use crate::engine::slot::sequential::SequentialSlots;
use crate::engine::slot::{read_around, rejoin, slot_files};
use crate::random::Random;

/// Writes a slot's files into `dir`.
fn write_files(world: &ModelWorld, disk: &ModelDisk, slot: Slot, dir: &dyn SlotDir) {
    let write = |name, offset, bytes: &[u8]| dir.write_at(name, offset, bytes).unwrap();
    let block = |held: GroupState| bytes_of(world, held, BLOCK as usize);
    for n in (0..32).filter(|n| disk.claims >> n & 1 == 1) {
        write(FileName::Claim(n), 0, &[]);
    }
    for epoch in &disk.supers {
        // Only a history too long for a superblock fails, and a search has a few epochs.
        let place = superblock_in(world, epoch, slot).map_or(vec![0; PLACE], |s| s.encode().unwrap());
        write(FileName::Epoch(world.number(epoch.by)), 0, &[&place[..], &place[..]].concat());
    }
    for t in &disk.tails {
        let groups: Vec<_> = t.groups.iter().map(|g| (world.group(*g).begin, block(GroupState::Whole(*g)))).collect();
        write(FileName::Tail(world.number(t.by)), 0, &tail_file::encode(GEOMETRY.volume, &groups).unwrap());
    }
    if disk.segment {
        dir.allocate(FileName::Segment(0), 0, BLOCK).unwrap();
    }
    for cell in disk.log.iter().filter(|cell| cell.visible() != GroupState::Nothing) {
        let (name, offset) = FileName::segment_of(cell.at, GEOMETRY.pg_size);
        write(name, offset, &block(cell.visible()));
    }
}

/// The state's slots, of which those in `reach` can be reached.
fn fleet(state: &SearchState, reach: SlotSet) -> SequentialSlots {
    let mut slots = SequentialSlots::in_memory();
    for slot in Slot::ALL {
        write_files(&state.world, &state.slot(slot).disk, slot, slots.dir(slot));
        slots.0[slot.index()].take_if(|_| !reach.contains(slot));
    }
    slots
}

/// The names of a slot's files, except for segments, and what its superblocks and tail files say.
fn contents(dir: &dyn SlotDir) -> (Vec<FileName>, Vec<String>) {
    let mut names: Vec<FileName> = dir.list().unwrap();
    names.retain(|n| !matches!(n, FileName::Segment(_)));
    let found = slot_files::read_files(dir).unwrap();
    let mut says: Vec<String> =
        found.superblocks.iter().map(|s| format!("{} {:?} {:?} {:?}", s.number, s.history, s.join, s.clean)).collect();
    for name in names.iter().filter(|n| matches!(n, FileName::Tail(_))) {
        let bytes = read_around::read_whole(dir, *name, tail_file::BYTES_MAX).unwrap();
        says.extend(
            tail_file::decode(&bytes, GEOMETRY.volume).unwrap().iter().map(|(at, b)| format!("{at} {}", b.len())),
        );
    }
    (names, says)
}

/// Reads and decides with the engine and with the model.
fn compare_reading(state: &SearchState, reach: SlotSet, setting: &Setting) {
    let real = open::recover(&fleet(state, reach));
    let (real, ours) = match (real, state.recover(reach, setting)) {
        (Ok(real), Ok(ours)) => (real, ours),
        (Err(_), Err(_)) => return,
        (real, ours) => panic!("{reach:?}: {:?}, {:?}: {state:#?}", real.map(|r| r.log_end), ours.map(|o| o.ruling)),
    };
    assert_eq!((&real.history, &real.log_end, real.clean), (&ours.history, &ours.ruling, ours.clean), "{state:#?}");
    assert_eq!(real.choice.holders, ours.holders, "{state:#?}");
    for (at, _) in &real.log_end.tail {
        assert_eq!(real.seen.get(at), ours.seen.get(at), "{state:#?}");
    }
    let settled = state.clone().settled(&ours, reach, setting);
    assert_eq!(reader::settled(&fleet(state, reach), &real), settled, "{state:#?}");
}

/// Does a worker's job with the engine and with the model, if the move is one. Returns whether it was.
fn compare_job(state: &SearchState, m: Move, setting: &Setting) -> bool {
    let (Move::Rejoin(p, slot) | Move::Merge(p, slot) | Move::RemoveOldEpochs(p, slot)) = m else { return false };
    let ProcessState::Running(r) = &state.processes[usize::from(p)] else { return false };
    let number = state.world.number(r.by);
    let history = state.world.openers[usize::from(r.by)].history.clone().unwrap();
    let mut ours = state.clone();
    let job = match m {
        Move::Rejoin(..) => {
            ours.rejoin(p.into(), slot, true, setting);
            let own = superblock(slot, number, history, rejoin::join_now(r.writer.vdl(), number), None);
            Job::Rejoin {
                read: r.writer.rejoin_read(slot).unwrap(),
                superblock: Box::new(own),
                doubts: Default::default(),
                kept: Vec::new(),
            }
        }
        Move::Merge(..) => {
            ours.merge(p.into(), slot);
            Job::Merge { geometry: GEOMETRY, history, unused: r.unused, possible_gaps: Vec::new() }
        }
        _ => {
            ours.remove_old_epochs(p.into(), slot);
            Job::RemoveOldEpochs { below: r.previous }
        }
    };
    let world = fleet(state, SlotSet::ALL);
    let dir = world.dir(slot);
    let verified = match job::run(dir, job) {
        Ok(JobOutput::Rejoined(r)) => Some(r.verified),
        _ => None,
    };
    if let ProcessState::Running(r) = &ours.processes[usize::from(p)] {
        assert_eq!(verified, r.verified[slot.index()], "{state:#?}");
    }
    let after = fleet(&ours, SlotSet::ALL);
    let theirs = after.dir(slot);
    assert_eq!(contents(dir), contents(theirs), "{m:?}: {state:#?}");
    let log = |dir: &dyn SlotDir| {
        let trimmed = |name| {
            let mut bytes = dir.read(name, 0, usize::MAX).unwrap();
            bytes.truncate(bytes.iter().rposition(|b| *b != 0)? + 1);
            Some((name, bytes))
        };
        let segments = dir.list().unwrap().into_iter().filter(|name| matches!(name, FileName::Segment(_)));
        Vec::from_iter(segments.filter_map(trimmed))
    };
    assert!(log(dir) == log(theirs), "{m:?}: {state:#?}");
    true
}

/// Opens with the engine and with the model. Returns whether the open succeeded.
fn compare_opening(state: &SearchState, reach: SlotSet, setting: &Setting) -> bool {
    let world = fleet(state, reach);
    let real = open::open(&world, |_| Ok(()));
    let mut ours = state.clone();
    ours.apply(Move::Open(reach), setting).unwrap();
    while let ProcessState::Opening(o) = &ours.processes[0] {
        let m = match o.phase {
            Phase::Read => Move::Read(0),
            Phase::FenceCheck => Move::LastFenceCheck(0, true),
            _ => Move::Steps(0, o.todo),
        };
        // More faults than the promises cover: the engine's open must report the loss, too.
        if let Err(what) = ours.apply(m, setting) {
            assert!(setting.bounds.beyond && real.is_ok(), "{what}: {state:#?}");
            return true;
        }
    }
    match (&real, &ours.processes[0]) {
        (Ok(real), ProcessState::Running(r)) => {
            assert_eq!((real.begin, real.took_part), (r.writer.begin(), r.writer.live()), "{state:#?}");
            assert_eq!(real.number, ours.world.number(r.by));
            // The model's writer may make this move at any time. The engine's opener makes it at once on these slots.
            let has_many =
                |s: &Slot| real.recovered.survey.files(*s).is_some_and(|f| f.superblocks.len() > open::EPOCHS_KEPT);
            for slot in real.took_part.iter().filter(has_many) {
                ours.remove_old_epochs(0, slot);
            }
        }
        (Err(_), ProcessState::Gone) => (),
        (real, _) => panic!("{reach:?}: {:?}: {state:#?}", real.as_ref().map(|r| r.number)),
    }
    let (before, opened) = (fleet(state, SlotSet::ALL), fleet(&ours, SlotSet::ALL));
    for slot in Slot::ALL {
        let real = contents(if reach.contains(slot) { &world } else { &before }.dir(slot));
        let ours = contents(opened.dir(slot));
        assert_eq!(real, ours, "{slot}, {reach:?}: {state:#?}");
    }
    real.is_ok()
}

/// The claim on such a disk must not be taken for a rival's.
#[test]
fn a_blank_disk_that_a_dead_opener_had_claimed_takes_part() {
    let four = Slot::ALL.into_iter().take(4).collect::<SlotSet>();
    let bounds = MoveLimits { blanks: 1, hurt: 1, kills: 2, opens: 2, ..MoveLimits::default() };
    let setting = Setting { bounds, ..Setting::default() };
    let mut state = SearchState::new();
    for m in [Move::Kill(0), Move::Open(four), Move::Blank(Slot(0)), Move::Steps(0, four), Move::Kill(0)] {
        state.apply(m, &setting).unwrap();
    }
    assert!(compare_opening(&state, four, &setting));
}

fn is_progress(m: Move) -> bool {
    use Move::*;
    matches!(
        m,
        Append(..)
            | Rejoin(..)
            | Merge(..)
            | RemoveOldEpochs(..)
            | Write(..)
            | Submit(..)
            | Complete(..)
            | CheckFence(..)
            | Step(..)
            | Steps(..)
            | Read(_)
            | LastFenceCheck(..)
    )
}

#[test]
fn the_model_does_what_the_engine_does() {
    let bounds = MoveLimits {
        mtrs: 4,
        halves: true,
        opens: 4,
        kills: 5,
        cuts: 2,
        torn: true,
        flight: true,
        leaves: 4,
        fails: 2,
        rejoins: 4,
        blanks: 2,
        stales: 1,
        rots: 2,
        super_rots: 1,
        closes: 1,
        merges: 2,
        tidies: 2,
        zeroings: 2,
        hurt: 3,
        ..MoveLimits::default()
    };
    let mut random = Random::new(1);
    let mut below = |n: usize| random.index(n);
    let mut read = 0;
    let mut opened = 0;
    let mut refused = 0;
    let mut jobs = 0;
    for n in 0..160 {
        let setting = Setting { bounds: MoveLimits { beyond: n % 2 == 1, ..bounds }, ..Setting::default() };
        let mut state = SearchState::new();
        for _ in 0..60 {
            let all = state.moves(&setting);
            if all.is_empty() {
                break;
            }
            // First a kind of move, then one of that kind, because opens are by far the most. Progress is likelier than
            // a fault.
            let kinds: Vec<_> = all.iter().fold(Vec::new(), |mut kinds, m| {
                let kind = std::mem::discriminant(m);
                if !kinds.contains(&kind) {
                    kinds.resize(kinds.len() + if is_progress(*m) { 20 } else { 1 }, kind);
                }
                kinds
            });
            let kind = kinds[below(kinds.len())];
            let of: Vec<&Move> = all.iter().filter(|m| std::mem::discriminant(*m) == kind).collect();
            let m = *of[below(of.len())];
            jobs += usize::from(compare_job(&state, m, &setting));
            if let Err(what) = state.apply(m, &setting) {
                assert!(setting.bounds.beyond, "{what}");
                break;
            }
            let reach: SlotSet = Slot::ALL.into_iter().filter(|_| below(5) > 0).collect();
            if state.alive() > 0 || below(3) > 0 || reach.len() < 3 {
                continue;
            }
            let mut back = state.clone();
            back.power_on();
            // Any set of slots, also one that the promises do not cover.
            let beyond = Setting { bounds: MoveLimits { beyond: true, ..bounds }, ..Setting::default() };
            compare_reading(&back, reach, &beyond);
            read += 1;
            let usable = back.ours(reach).len() + back.blank(reach).len();
            if usable >= 4 && compare_opening(&back, reach, &beyond) {
                opened += 1;
            } else {
                refused += 1;
            }
        }
    }
    println!("{read} states were compared, {opened} opened, {refused} not; {jobs} jobs");
    assert!(opened > 50 && jobs > 50);
}
