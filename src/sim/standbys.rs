//! A standby with cold log, on simulated disks. It follows a recorded bucket, dies at any write, and loses power and slots.
//! The bucket's log is freed, and is then replaced from the middle of a coded stripe on.

use crate::backup::Backup;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::{STRIPE, StripeHeader};
use crate::engine::page::cache::Pages;
use crate::engine::page::views::Reads;
use crate::engine::recovery::open::recover;
use crate::engine::recovery::redo::redo_map;
use crate::engine::remote::calls::Calls;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::following::Following;
use crate::engine::slot::access::VolumeAccess;
use crate::sim::dir::SimDir;
use crate::sim::fragments::whole_fragment;
use crate::sim::random::Random;
use crate::sim::run::{PAGE, PG};
use crate::sim::world::{Disks, Files, SlotCondition, World, newest_superblock};
use crate::sim::{Mode, SimulatedStore, runs};
use crate::{Options, Volume};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The turns in which a standby must be level, whole and coded.
const TURNS: usize = 1000;

/// The bucket after one commit. Its number is the first byte of the root page.
#[derive(Clone)]
struct RecordedBucket {
    objects: BTreeMap<String, Vec<u8>>,
    /// The byte that fills each page.
    pages: BTreeMap<PageId, u8>,
}

/// The states from this one on are those of a standby that was promoted at an earlier one.
const PROMOTED: usize = 6;

static RECORDED: LazyLock<Vec<RecordedBucket>> = LazyLock::new(record);

fn options() -> Options {
    let options = Options { merge_after: Duration::from_millis(300), ..Options::default() };
    options.page_size(PAGE as u32).pg_size(PG).stall_max(TIMEOUT).cold(Cold::TwoPlusFour)
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap()
}

/// Real volumes fill the bucket. Each take-over moves their log on to another stripe.
fn record() -> Vec<RecordedBucket> {
    let [first, second] = [directory(), directory()];
    let store = SimulatedStore::new(0);
    let shipping = options().backup(Backup::to(store.bucket()).plain(true).claim_wait(TIMEOUT));
    let mut recorded: Vec<RecordedBucket> = Vec::new();
    // Frees the pages that are filled with `freed`, and adds some.
    let commit =
        |volume: &Volume, recorded: &mut Vec<RecordedBucket>, after: Option<usize>, added: usize, freed: u8| {
            let number = recorded.len() as u8;
            let mut pages = after.map(|n| recorded[n].pages.clone()).unwrap_or_default();
            let mut mtr = volume.begin();
            pages.extract_if(.., |page, byte| *byte == freed && *page != PageId::ROOT).for_each(|(page, _)| {
                mtr.free(page);
            });
            let new: Vec<PageId> = (0..added).map(|_| mtr.alloc().unwrap()).chain([PageId::ROOT]).collect();
            for page in new {
                mtr.put(page, vec![number; PAGE]);
                pages.insert(page, number);
            }
            mtr.commit().unwrap().wait_shipped(TIMEOUT).unwrap();
            // After the promotion the redo point stays in the stripe where the histories part.
            assert!(recorded.len() == PROMOTED || volume.wait_cold(TIMEOUT).unwrap());
            assert!(freed == u8::MAX || volume.compact(TIMEOUT));
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, &[number]);
            mtr.commit().unwrap().wait_shipped(TIMEOUT).unwrap();
            recorded.push(RecordedBucket { objects: store.with_objects(|all| all.clone()), pages });
        };
    let mut volume = Volume::create(first.path(), &shipping).unwrap();
    commit(&volume, &mut recorded, None, 40, u8::MAX);
    for (after, takes_over, added, freed) in [(0, true, 270, u8::MAX), (1, false, 9, u8::MAX), (2, true, 9, u8::MAX)]
        .into_iter()
        .chain([(3, false, 9, 0), (4, true, 9, u8::MAX)])
    {
        if takes_over {
            volume = Volume::take_over(first.path(), &shipping).unwrap();
        }
        commit(&volume, &mut recorded, Some(after), added, freed);
    }
    drop(volume);
    store.with_objects(|all| all.clone_from(&recorded[1].objects));
    let volume = Volume::follow(second.path(), store.bucket(), &options()).unwrap().promote(None).unwrap();
    for after in [1, PROMOTED] {
        commit(&volume, &mut recorded, Some(after), 9, u8::MAX);
    }
    recorded
}

/// The slots that one process sees.
struct StandbySlots {
    world: World,
    process: usize,
    visible: SlotSet,
}

impl Fleet for StandbySlots {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        let dirs = self.dirs();
        let answer = |slot: Slot| call(slot, dirs[slot.index()].as_deref().ok_or(io::ErrorKind::NotFound)?);
        Slot::ALL.map(|slot| set.contains(slot).then(|| answer(slot)))
    }

    fn dirs(&self) -> SlotDirs {
        let dir =
            |slot| Arc::new(SimDir { world: self.world.clone(), process: self.process, slot }) as Arc<dyn SlotDir>;
        Slot::ALL.map(|slot| self.visible.contains(slot).then(|| dir(slot)))
    }
}

impl VolumeAccess for StandbySlots {}

struct StandbyRun {
    world: World,
    store: SimulatedStore,
    random: Random,
    /// It has nothing but the locks.
    directory: tempfile::TempDir,
    wanted: Cold,
}

impl StandbyRun {
    fn slots(&self, visible: SlotSet) -> StandbySlots {
        let process = self.world.lock().start_process();
        StandbySlots { world: self.world.clone(), process, visible }
    }

    /// One process follows until it has nothing to do, or dies after so many writes. Returns whether it has lived.
    fn follow(&mut self, writes: u64) -> bool {
        let slots = Arc::new(self.slots(SlotSet::ALL));
        self.world.lock().dies_in(slots.process, writes, true);
        let followed = || -> BackupResult<()> {
            let at = self.directory.path().into();
            let calls = Calls(self.store.bucket());
            // The promoted history lacks log that the standby has.
            let options = options().cold(self.wanted).destroy(true);
            let mut standby = Following::start_on(&at, &calls, &options, |_, _| Ok(slots.clone()))?;
            for _ in 0..TURNS {
                if !(standby.poll()? || standby.fill()? || standby.mirror.code()?) {
                    return standby.mirror.publish();
                }
            }
            panic!("the standby's work does not end");
        };
        let result = followed();
        let mut w = self.world.lock();
        let has_lived = w.is_alive(slots.process);
        assert!(result.is_ok() || !has_lived, "{result:?}");
        w.kill(slots.process);
        // Its writes block, so they have ended before its locks are free.
        match !has_lived && self.random.one_in(2) {
            true => w.power_cut(),
            false => w.now += Duration::from_secs(2),
        }
        while w.land_one(false).is_some() {}
        has_lived
    }

    /// Reads all pages from three of the slots, without the bucket. Returns the number of their state.
    fn read(&mut self) -> usize {
        let mut visible = SlotSet::ALL;
        for _ in 0..3 {
            visible = visible.without(self.random.pick(&visible.iter().collect::<Vec<_>>()).unwrap());
        }
        let slots = self.slots(visible);
        let recovered = recover(&slots).unwrap();
        let end = recovered.log_end.end;
        let log = recovered.survey.reader(slots.dirs(), &recovered.history);
        let reads = Arc::new(Reads::new(Pages::new(log, None, 0, redo_map(&recovered, end, end))));
        let view = reads.view_at(end, Duration::ZERO);
        let number = usize::from(view.read(PageId::ROOT).unwrap()[0]);
        for (page, byte) in RECORDED[number].pages.iter().step_by(7) {
            assert_eq!(view.read(*page).unwrap()[..], [*byte; PAGE], "page {page} on {visible:?}");
        }
        self.world.lock().kill(slots.process);
        number
    }

    /// The second stripe with log is settled, and has the chosen form alone. Returns the header of its fragments.
    fn check_form(&self) -> Option<StripeHeader> {
        let w = self.world.lock();
        let headers = Slot::ALL.map(|slot| {
            let files = &w.files[slot.index()];
            let fragment = whole_fragment(files, slot, Lsn(PG), &newest_superblock(files).unwrap().geometry);
            assert_eq!(fragment.as_ref().map(|header| header.code), self.wanted.code(), "slot {slot}");
            let copy = files.get(&FileName::Segment(1)).and_then(|file| file.first_written(0, STRIPE));
            assert_eq!(copy.is_some(), self.wanted == Cold::Off, "slot {slot}");
            fragment
        });
        assert!(headers.iter().all(|header| *header == headers[0]));
        headers[0].clone()
    }
}

fn run(seed: u64) {
    let mut disks = Disks::new(seed, false, Mode::Restores, &[]);
    // They are those of writers.
    disks.invariants.suspend();
    let mut run = StandbyRun {
        world: Arc::new(disks.into()),
        store: SimulatedStore::new(seed),
        random: Random::new(seed),
        directory: directory(),
        wanted: Cold::ThreePlusThree,
    };
    let mut headers = Vec::new();
    let first = [0, 3][seed as usize % 2];
    for (number, state) in RECORDED.iter().enumerate().skip(first) {
        println!("seed {seed}, state {number}");
        run.store.with_objects(|all| all.clone_from(&state.objects));
        if seed > 1 && run.random.one_in(3) {
            run.wanted = [Cold::Off, Cold::TwoPlusFour, Cold::ThreePlusThree][run.random.below(3)];
        }
        let slot = Slot(run.random.below(SLOTS) as u8);
        let fault = run.random.below(6);
        match fault {
            0 => run.world.lock().replace(slot, Files::new()),
            1 => run.world.lock().conditions[slot.index()] = SlotCondition::Gone,
            _ => (),
        }
        let stays_whole = number != first && number != PROMOTED && fault > 1;
        for _ in 0..4 {
            let writes = run.random.below(200) as u64;
            if run.follow(writes) {
                break;
            }
            assert!(!stays_whole || run.read() + 1 >= number);
        }
        run.world.lock().conditions = [SlotCondition::Fair; SLOTS];
        assert!(run.follow(u64::MAX));
        match number {
            3..PROMOTED => headers.extend(run.check_form()),
            ..=PROMOTED => (),
            _ => assert!(run.check_form().is_none_or(|new| !headers.contains(&new)), "fragments hold dropped log"),
        }
        run.world.lock().power_cut();
        assert_eq!([run.read(), run.read()], [number; 2]);
    }
}

#[test]
fn three_slots_of_a_standby_give_everything() {
    let seeds = std::env::var("SIM_TO").map_or(runs(16), |to| to.parse().unwrap());
    (0..seeds).for_each(run);
}

crate::base::bugs::noticed! {
    CodedByManifest by three_slots_of_a_standby_give_everything
    CutWithinStripe by three_slots_of_a_standby_give_everything
}
