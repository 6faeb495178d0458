//! A writer that is about to store what no open could read stops, and loses no acknowledged commit.

use crate::base::lsn::{Lsn, format};
use crate::engine::writer::checkpoint::steps::{Checkpoint, CheckpointStep};
use crate::{ErrorKind, Options, PageId, Volume, WriteError};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

fn commit(volume: &Volume, offset: u32) -> Result<(), WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, offset, &[7]);
    mtr.commit()?.wait()
}

/// `defect` has the writer make `what` wrongly.
fn survives(what: &str, defect: impl Fn(&Volume)) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options::default().window(Duration::from_secs(3600), 1 << 30);
    let volume = Volume::create(dir.path(), &options).unwrap();
    commit(&volume, 0).unwrap();
    volume.snapshot("before").unwrap();
    commit(&volume, 1).unwrap();
    defect(&volume);
    let refused = commit(&volume, 2).unwrap_err();
    let cause = format!("{what} was not stored");
    assert!(matches!(&refused, WriteError::ReadOnly(why) if why.starts_with(&cause)), "{refused}");
    assert_eq!(refused.kind(), ErrorKind::Reopen);
    assert!(volume.close().unwrap_err().to_string().contains(&cause));

    let volume = Volume::open(dir.path(), &options).unwrap();
    assert_eq!(volume.view().read(PageId::ROOT).unwrap()[..3], [7, 7, 0]);
    assert_eq!(volume.view_at("before").unwrap().read(PageId::ROOT).unwrap()[..3], [7, 0, 0]);
    commit(&volume, 2).unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    assert!(Volume::open_read_only(dir.path(), &options).unwrap().verify().is_clean());
}

fn list_bases_twice(volume: &Volume) {
    let mut past = volume.handle.writer.timeline.retention().clone();
    past.bases.extend_from_within(1..);
    volume.handle.writer.timeline.set_retention(past);
}

/// The checkpoint runs in this thread, where a seeded bug is switched on.
#[test]
fn a_manifest_that_cannot_be_decoded_is_not_appended() {
    survives("a manifest", |volume| {
        list_bases_twice(volume);
        let w = &*volume.handle.writer;
        let begun = Instant::now();
        let mut checkpoint = Checkpoint::begin(&w.checkpointer).unwrap();
        while checkpoint.step(&w.checkpointer).is_ok_and(|step| step != CheckpointStep::Done) {
            assert!(begun.elapsed() < PATIENCE);
            w.poll();
        }
    });
}

#[test]
fn a_call_that_waits_for_such_a_manifest_reports_it() {
    survives("a manifest", |volume| {
        list_bases_twice(volume);
        let refused = volume.snapshot("after").unwrap_err().to_string();
        assert!(refused.contains("a manifest was not stored"), "{refused}");
    });
}

#[test]
fn a_superblock_that_cannot_be_decoded_is_not_written() {
    survives("a superblock", |volume| {
        let w = &*volume.handle.writer;
        let begun = Instant::now();
        while !w.tickets.is_over() {
            assert!(begun.elapsed() < PATIENCE);
            let mut replicator = w.replication.lock();
            if replicator.superblocks().can_begin_round() {
                let (_, redo) = replicator.copies().manifest();
                replicator.superblocks().begin_round(Some((Lsn(format::NUMBER_LIMIT), redo)), None);
            }
            drop(replicator);
            w.poll();
        }
    });
}

crate::base::bugs::noticed! {
    StoredUndecoded by a_manifest_that_cannot_be_decoded_is_not_appended
}
