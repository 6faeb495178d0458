//! A small volume in three states, for tests that damage copies of it.

use quorate::{OpenError, Options, PageId, ReadError, Volume};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const PAGE: u32 = 4096;
pub const PAGES: u64 = 24;

pub fn options() -> Options {
    Options::default().page_size(PAGE).idle_after(Duration::from_millis(10))
}

/// The contents of each page.
pub type Expected = BTreeMap<PageId, Vec<u8>>;

/// Directories with copies of one volume: `old` (closed early), `closed` (closed at the end) and `killed` (as a killed
/// process leaves it); and `other`, another volume.
pub struct Fixture {
    pub dir: tempfile::TempDir,
    pub expected: Expected,
}

impl Fixture {
    pub fn new() -> Fixture {
        let dir = super::dir();
        let (live, old) = (dir.path().join("live"), dir.path().join("old"));
        let other = dir.path().join("other");
        for at in [&live, &other] {
            fs::create_dir(at).unwrap();
            super::make_azs(at);
        }
        Volume::create(super::placement(&other), &options()).unwrap().close().unwrap();

        let mut expected = Expected::new();
        let volume = Volume::create(super::placement(&live), &options()).unwrap();
        let mut mtr = volume.begin();
        for i in 1..=PAGES {
            let page = mtr.alloc().unwrap();
            let image = vec![i as u8; PAGE as usize];
            mtr.put(page, image.clone());
            expected.insert(page, image);
        }
        mtr.commit().unwrap().wait().unwrap();
        volume.close().unwrap();
        super::until_closed(&live);
        super::copy(&live, &old);

        // More log: some in an epoch that has ended, some in the newest one.
        let mut change = |volume: &Volume, turn: u8| {
            for i in (1..=PAGES).step_by(1 + usize::from(turn)) {
                let page = PageId(i);
                super::patch(volume, page, u32::from(turn) * 100, &[turn; 50]);
                expected.get_mut(&page).unwrap()[usize::from(turn) * 100..][..50].fill(turn);
            }
        };
        let volume = Volume::open(super::placement(&live), &options()).unwrap();
        change(&volume, 1);
        // Dropped without a close, so the next open recovers.
        drop(volume);
        let volume = Volume::open(super::placement(&live), &options()).unwrap();
        change(&volume, 2);
        // The filler record after idleness tells recovery that the last commit was durable.
        super::until(|| ends_with_filler(&live));
        super::copy(&live, &dir.path().join("killed"));
        volume.close().unwrap();
        super::until_closed(dir.path());
        super::copy(&live, &dir.path().join("closed"));
        Fixture { dir, expected }
    }

    pub fn at(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A fresh copy of the volume in the state `of`.
    pub fn fresh(&self, of: &str) -> PathBuf {
        thread_local!(static COPIES: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
        // Each copy gets a new directory. A close waits only a second for a slot's thread, which a busy machine may hold
        // up for longer.
        let (thread, last) = (std::thread::current().id(), COPIES.replace(COPIES.get() + 1));
        let [old, at] = [last, last + 1].map(|n| self.at(&format!("volume-{thread:?}-{n}")));
        let _ = fs::remove_dir_all(old);
        super::copy(&self.at(of), &at);
        at
    }

    pub fn check(&self, read: impl Fn(PageId) -> Result<quorate::Page, ReadError>, what: &str) {
        for (page, want) in &self.expected {
            let got = read(*page).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert!(got[..] == want[..], "{what}: page {page} has other bytes");
        }
    }
}

/// Whether the last record of the log is a filler.
fn ends_with_filler(at: &Path) -> bool {
    let (reader, mut last) = (read_only(at).unwrap(), None);
    reader.log(reader.health().redo, |record| {
        last = record.ok().map(|record| record.kind);
        std::ops::ControlFlow::Continue(())
    });
    last == Some(quorate::LogKind::Filler)
}

pub fn read_only(at: &Path) -> Result<quorate::Reader, OpenError> {
    Volume::open_read_only(super::placement(at), &options())
}

pub fn open(at: &Path) -> Result<Volume, OpenError> {
    Volume::open(super::placement(at), &options())
}

pub fn slot(at: &Path, s: u8) -> PathBuf {
    super::slot(at, s)
}

pub fn empty(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::create_dir(dir).unwrap();
}

pub fn replace(dir: &Path, by: &Path) {
    fs::remove_dir_all(dir).unwrap();
    super::copy(by, dir);
}

/// Makes a slot unreachable: puts a file where its directory was.
pub fn unreachable(at: &Path, s: u8) {
    fs::remove_dir_all(slot(at, s)).unwrap();
    fs::write(slot(at, s), "").unwrap();
}
