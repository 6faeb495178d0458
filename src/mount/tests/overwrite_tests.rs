//! Whole pages and redo logs are overwritten without a read.

use super::*;
use crate::base::lsn::Lsn;
use crate::random::Random;

const PAGE: usize = 8192;
/// Twice as many as the cache holds.
const PAGES: usize = 128;

/// A file of random bytes.
struct Overwritten {
    files: FileSystem,
    store: Store,
    number: u64,
    model: Vec<u8>,
    _dir: tempfile::TempDir,
}

impl Overwritten {
    fn new(name: &str) -> Overwritten {
        let (_dir, store, files) = mounted(Options::default().page_size(PAGE as u32).cache_bytes(0));
        let number = files.make((TOP, name), FILE, &[]).unwrap().number;
        files.redo_logs.named(name, number);
        let mut random = Random::seeded();
        let model: Vec<u8> = (0..PAGES * PAGE / 8).flat_map(|_| random.next().to_le_bytes()).collect();
        files.write(number, 0, &model, false).unwrap();
        Overwritten { files, store, number, model, _dir }
    }

    /// The bytes of log that some calls take, and those that they read. They begin without a cached block of the file.
    fn cost(&mut self, calls: impl FnOnce(&mut Overwritten)) -> [usize; 2] {
        let volume = self.store.volume().clone();
        self.files.sync().unwrap();
        let view = volume.view();
        view.state().reads().pages.forget(view.lsn());
        self.files.allocate(self.number, 0, 1).unwrap();
        self.files.set_attributes(self.number, |_| ()).unwrap();
        let counts = || [volume.appended().0, volume.health().slots.iter().map(|slot| slot.bytes_read).sum()];
        let before = counts();
        calls(self);
        [0, 1].map(|i| (counts()[i] - before[i]) as usize)
    }

    fn write(&self, range: std::ops::Range<usize>) {
        self.files.write(self.number, range.start as u64, &self.model[range], false).unwrap();
    }

    /// Reads backward, which starts no read-ahead. That could run late, and count toward the next cost.
    fn read_pages(&mut self) {
        for (i, page) in self.model.chunks(PAGE).enumerate().rev() {
            assert!(self.files.read_as(self.number, (i * PAGE) as u64, PAGE, true).unwrap() == page, "page {i}");
        }
    }

    /// Changes a byte of each page.
    fn write_pages(&mut self, byte: usize) {
        for at in (0..PAGES * PAGE).step_by(PAGE) {
            self.model[at + byte] ^= 1;
            self.write(at..at + PAGE);
        }
    }
}

#[test]
fn a_whole_page_is_written_unread_and_a_cold_one_has_two_records() {
    let mut file = Overwritten::new("table");
    let [logged, read] = file.cost(|file| file.write_pages(0));
    assert!(logged > PAGES * PAGE && read == 0, "without digests: {logged}, {read}");
    for round in 1..4 {
        // The first pass fills the cache.
        file.cost(|file| (0..2).for_each(|_| file.read_pages()));
        let [logged, read] = file.cost(|file| file.write_pages(round * 1000));
        assert!(logged < PAGES * PAGE / 4 && read == 0, "round {round}: {logged}, {read}");
    }
    let view = file.store.volume().newest();
    let pages = &view.state().reads().pages;
    let depths = view.pages().unwrap().into_iter().map(|page| pages.newest(page, || Lsn::MAX).unwrap().unwrap().depth);
    // The others were read while the cache had room.
    assert!(depths.filter(|depth| *depth == 1).count() >= PAGES - 64);
    file.cost(Overwritten::read_pages);
    assert!(pages.cached_bytes() <= pages.cache_max());
}

#[test]
fn a_redo_log_is_written_unread_in_steps_of_any_size() {
    let mut file = Overwritten::new("ib_logfile0");
    for step in [64, 1024, 3072, 64] {
        let [_, read] = file.cost(|file| {
            for at in (0..=3 * PAGE).step_by(step) {
                file.model[at..at + step].iter_mut().for_each(|byte| *byte = byte.wrapping_add(1));
                file.write(at / 512 * 512..(at + step).next_multiple_of(512));
            }
        });
        assert_eq!(read, 0, "steps of {step}");
        file.cost(Overwritten::read_pages);
    }
}

#[test]
fn digests_of_other_states_lose_no_change_after_a_rewind_or_in_a_fork() {
    let mut file = Overwritten::new("table");
    let volume = file.store.volume().clone();
    file.read_pages();
    let before = volume.snapshot("before").unwrap();
    file.write_pages(1);
    drop(file.files);
    volume.backtrack(before.lsn).unwrap();
    for store in [file.store.scratch_fork(&Options::default().cache_bytes(0)).unwrap(), file.store.clone()] {
        file.files = FileSystem::open(&store, Path::new("/mnt")).unwrap();
        file.store = store;
        file.write_pages(2000);
        file.cost(|file| file.write_pages(4000));
        file.cost(Overwritten::read_pages);
    }
}
