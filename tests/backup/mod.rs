//! Backups, restores and standbys, against the simulator's store.

mod absences;
mod catching_up;
mod conditions;
mod costs;
mod fail_over;
mod faulty_store;
mod forks;
mod known_failures;
mod lost_objects;
mod new_disks;
mod owners;
mod promotions;
mod pruning;
mod refusals;
mod restores;
mod shipping;
mod standbys;
mod strays;
mod streams;
mod succession;
mod synchronous;
mod tap;
mod transport;
mod versions;
mod zeroing;

use crate::common::{self, PATIENCE, until};
use quorate::backup::{Archive, Backup, BackupError};
use quorate::sim::SimulatedStore;
use quorate::{Event, Lsn, Options, PageId, RemoteError, View, Volume};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PAGE: usize = 4096;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// A store, directories, and the events of all volumes.
struct Site {
    store: SimulatedStore,
    root: tempfile::TempDir,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Site {
    fn new(seed: u64) -> Site {
        Site { store: SimulatedStore::new(seed), root: common::dir(), events: Arc::default() }
    }

    fn dir(&self, name: &str) -> PathBuf {
        let dir = self.root.path().join(name);
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn options(&self) -> Options {
        let (events, poll) = (self.events.clone(), Duration::from_millis(20));
        let options = Options::default().page_size(PAGE as u32).checkpoint_bytes(1 << 20).poll(poll, poll);
        options.stall_max(PATIENCE).on_event(move |event| events.lock().unwrap().push(*event))
    }

    fn backup(&self) -> Backup {
        Backup::to(self.store.bucket()).plain(true).rpo(SECOND).claim_wait(PATIENCE)
    }

    /// The bucket for tests that count requests. It refuses those for the table of sites, which come on a timer, and bundles,
    /// which are written in the background.
    fn counted_bucket(&self) -> quorate::backup::Bucket {
        tap::tap(&self.store, send_counted)
    }

    fn counted_backup(&self) -> Backup {
        Backup::to(self.counted_bucket()).plain(true).rpo(HOUR).claim_wait(PATIENCE)
    }

    /// A new volume that is backed up.
    fn create(&self, name: &str) -> Volume {
        Volume::create(self.dir(name), &self.options().backup(self.backup())).unwrap()
    }

    /// The same, but only `wait_shipped` and a close ship, and no filler follows a commit.
    fn create_lazy(&self, name: &str) -> Volume {
        Volume::create(self.dir(name), &self.options().idle_after(HOUR).backup(self.backup().rpo(HOUR))).unwrap()
    }

    fn create_without_backup(&self, name: &str) -> Volume {
        Volume::create(self.dir(name), &self.options()).unwrap()
    }

    fn open(&self, name: &str, backup: impl Into<Option<Backup>>) -> Volume {
        Volume::open(self.dir(name), &self.options().backup(backup)).unwrap()
    }

    /// One backup from outside.
    fn ship(&self, name: &str, backup: &Backup) -> Result<Lsn, BackupError> {
        quorate::backup::ship(self.dir(name), backup, &self.options(), || true)
    }

    fn archive(&self) -> Archive {
        Archive::open(self.store.bucket(), &self.options()).unwrap()
    }

    /// The number that the bucket has at a state.
    fn number_at(&self, at: impl Into<quorate::Point>) -> Result<u64, BackupError> {
        Ok(number(&self.archive().view(Some(at.into()))?))
    }

    fn has_event(&self, is_it: impl Fn(&Event) -> bool) -> bool {
        self.events.lock().unwrap().iter().any(is_it)
    }

    /// Ages the backup without a wait: the header of each piece says that it was uploaded this much earlier.
    fn pass(&self, time: Duration) {
        let field = |piece: &[u8], at: usize| u64::from_le_bytes(piece[at..at + 8].try_into().unwrap());
        self.store.with_objects(|all| {
            for piece in all.values_mut().filter(|bytes| bytes.starts_with(b"QUORPIEC")) {
                let (header_len, uploaded) = (field(piece, 16) as usize, field(piece, 96));
                piece[96..104].copy_from_slice(&(uploaded - time.as_secs()).to_le_bytes());
                let checksum = crc32fast::hash(&piece[12..header_len]);
                piece[8..12].copy_from_slice(&checksum.to_le_bytes());
            }
        });
    }

    /// Returns a function that puts the bucket and a volume's notes of it back as they are now.
    fn save(&self, name: &str) -> impl Fn() + use<> {
        let (store, objects) = (self.store.clone(), self.store.with_objects(|all| all.clone()));
        let put_notes_back = crate::common::metadata::save(&self.dir(name));
        move || {
            store.with_objects(|all| {
                // No object is ever replaced, so names tell all.
                all.retain(|name, _| objects.contains_key(name));
                objects.iter().for_each(|(name, bytes)| _ = all.entry(name.clone()).or_insert_with(|| bytes.clone()));
            });
            put_notes_back();
        }
    }

    fn bytes_stored(&self) -> usize {
        self.store.with_objects(|objects| objects.values().map(Vec::len).sum())
    }
}

/// Commits a number in page 0.
fn write(volume: &Volume, number: u64) {
    drop(commit(volume, number));
}

fn commit(volume: &Volume, number: u64) -> quorate::PageCommit {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &number.to_le_bytes());
    let commit = mtr.commit().unwrap();
    commit.wait().unwrap();
    commit
}

fn write_shipped(volume: &Volume, number: u64) -> Lsn {
    let commit = commit(volume, number);
    commit.wait_shipped(PATIENCE).unwrap();
    commit.lsn()
}

fn number(view: &View) -> u64 {
    u64::from_le_bytes(view.read(PageId::ROOT).unwrap()[..8].try_into().unwrap())
}

fn contents(page: u64, round: u8) -> Vec<u8> {
    (0..256).map(|i| (i * 7 + page) as u8 ^ round | 1).collect::<Vec<u8>>().repeat(PAGE / 256)
}

/// Writes the pages 1 to 256 times `mib` whole.
fn fill(volume: &Volume, mib: u64, round: u8) -> Lsn {
    let is_new = volume.read(PageId(1)).is_err();
    for first in (1..=mib * 256).step_by(128) {
        let mut mtr = volume.begin();
        for page in first..first + 128 {
            assert!(!is_new || mtr.alloc().unwrap() == PageId(page));
            mtr.put(PageId(page), contents(page, round));
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    volume.view().lsn()
}

fn check_filled(view: &View, mib: u64, round: u8) {
    // Each read from the bucket is a request, so a sample is read.
    for page in (1..=mib * 256).step_by(37) {
        assert!(view.read(PageId(page)).unwrap()[..] == contents(page, round), "page {page}");
    }
}

fn remote<T: std::fmt::Debug>(result: Result<T, BackupError>) -> RemoteError {
    match result {
        Err(BackupError::Remote(e)) => e,
        other => panic!("{other:?}"),
    }
}

/// Checks six whole and equal copies, without the bucket.
fn check_whole(at: PathBuf) {
    let reader = Volume::open_read_only(at, &Options::default().caretaker(true)).unwrap();
    let found = reader.verify();
    assert!(found.is_clean() && reader.health().whole() == 6, "{found:?}");
}

/// Passes on the requests that [`Site::counted_bucket`] lets through.
fn send_counted(request: tap::Request, store: &SimulatedStore) -> std::io::Result<tap::Answer> {
    match &request {
        tap::Request::Read(name, _) | tap::Request::List(name, ..) if name.starts_with("sites/") => tap::refused(),
        tap::Request::Create(name, _) if name.starts_with("bundle/") => tap::refused(),
        _ => request.send(store),
    }
}
