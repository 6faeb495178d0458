//! Connects an opened volume to real disks, and starts the volume's threads.

use crate::base::locks::Mutex;
use crate::base::lsn::Slot;
use crate::config::options::Options;
use crate::engine::disk::Fleet;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::watch::DirectoryWatch;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::recovery::open::Opened;
use crate::engine::slot::az_files::AzFiles;
use crate::engine::slot::earlier_writes::EarlierProcesses;
use crate::engine::slot::lock_files::WriterLocks;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::real::{LogWrites, RealDisk};
use crate::engine::slot::side::successor::SuccessorCheck;
use crate::engine::slot::workers::Workers;
use crate::engine::slot::{superblock_io, uring};
use crate::engine::writer::clock::{SystemClock, VolumeClock};
use crate::engine::writer::lifecycle::build::build;
use crate::engine::writer::lifecycle::open::{OpenVolume, RealParts};
use crate::engine::writer::members::connections::MemberServer;
use crate::engine::writer::monitor::conditions::Surroundings;
use crate::engine::writer::{Writer, background};
use crate::error::OpenError;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

impl OpenVolume {
    pub(super) fn assemble(
        opened: Opened,
        mut azs: Azs,
        workers: Arc<Workers>,
        locks: Mutex<WriterLocks>,
        options: &Options,
        is_heir: bool,
        base: Option<Arc<ForkBase>>,
    ) -> Result<OpenVolume, OpenError> {
        let weak = Arc::new(std::sync::OnceLock::<std::sync::Weak<Writer>>::new());
        let bell = weak.clone();
        let ring = move || {
            if let Some(writer) = bell.get().and_then(std::sync::Weak::upgrade) {
                writer.background.wake_now();
            }
        };
        // Setting the callback cannot fail: it is set only here, and the worker threads belong to this volume alone.
        let _ = workers.limits().bell.set(Box::new(ring.clone()));
        // From here on, inotify reports every new claim. Read the claims once more to find any that were made before
        // now.
        let answering = workers.answering();
        let watch =
            DirectoryWatch::begin(opened.number, answering, |slot| azs.slot(slot), workers.limits().clone(), ring);
        let (listener, watch_again) = (watch.listener.clone(), watch.before_add());
        let claims = workers.each(opened.recovered.survey.claimable(), |_, dir| superblock_io::highest_claim(dir));
        let claims = claims.map(|c| c.and_then(Result::ok).filter(|c| *c > 0));
        if let FenceCheck::Claimed(epoch) = FenceCheck::judge(opened.number, &claims) {
            return Err(OpenError::Outbid { epoch });
        }
        // The check runs on a thread of the AZ's disk, so it may block.
        let slots = Slot::ALL.map(|slot| Some(workers.dir(slot).clone() as _));
        let check = SuccessorCheck::new(opened.geometry.volume, opened.history.clone(), azs.paths.clone(), &slots);
        azs.writer = Some(Arc::new(check));
        let obsolete = opened.obsolete_below();
        let previous = opened.recovered.choice.decision.number;
        let recovery_bytes = opened.recovered.bytes_read;
        let was_overwritten = opened.recovered.survey.overwritten.is_some();
        let (writes, io) = writes(&workers, &azs, &locks.lock().writes(), options, opened.geometry.pg_size)?;
        let stop_keeping = if let LogWrites::Uring(uring) = &writes { Some(uring.stop_keeping()) } else { None };
        let disk = Box::new(RealDisk::new(workers.clone(), writes, watch));
        let clock: Arc<dyn VolumeClock> = Arc::new(SystemClock::new());
        let dirs = opened.recovered.survey.own_dirs(&*workers);
        let (mut parts, replicator) = build(opened, dirs, disk, clock, options);
        let number = parts.epoch;
        let az_files = Arc::new(AzFiles::new(number, azs.file_mode, locks));
        let files = az_files.clone();
        parts.earlier = Box::new(EarlierProcesses { azs: azs.clone(), answering, previous, own: number, files });
        let writer = Arc::new(Writer::new(parts, replicator));
        writer.begin_with_base(base);
        writer.backup.hold_at_open(options, azs.backup.note.as_deref());
        if is_heir {
            writer.members.freed(0, writer.checkpointer.redo(), writer.opened_at);
        }
        // Start the thread that fetches log from the bucket before any other thread can run repair. Otherwise repair
        // would give up on log that no slot has.
        if workers.fallback.exists() {
            let started =
                crate::engine::writer::replication::fetcher::start(&writer.replication, workers.fallback.clone());
            started.map_err(OpenError::no_thread)?;
        }
        let _ = weak.set(Arc::downgrade(&writer));
        let weak = Arc::downgrade(&writer);
        let hook = move || {
            if let Some(writer) = weak.upgrade() {
                writer.poll();
            }
        };
        let _ = workers.completions.hook.set(Box::new(hook));
        workers.finish_open();
        workers.wait_for_descriptors();
        writer.replicator().superblocks().remove_old_epochs(obsolete);
        {
            let mut locks = az_files.locks.lock();
            // Keep the previous writer's lock file while that writer may have writes in flight. The file's lock shows
            // when those writes have ended.
            let kept = (!locks.is_quiet()).then_some(previous);
            locks.remove_old(number, kept);
        }
        writer.poll();
        let weak = Arc::downgrade(&writer);
        writer.reads.pages.reader.source.on_bad_copy(move || {
            if let Some(writer) = weak.upgrade() {
                writer.background.wake_now();
            }
        });
        let mine = writer.clone();
        let member_server = Arc::<MemberServer>::default();
        let surroundings = Surroundings {
            member_server: member_server.clone(),
            limits: workers.limits().clone(),
            azs: Some(azs.clone()),
        };
        let (guard, background) = WorkEnd::new();
        start_thread("quorate-bg", 512 << 10, RESOURCE_TIMEOUT, move || {
            guard.run(move || background::run(&mine, &surroundings))
        })
        .map_err(OpenError::no_thread)?;
        let files = az_files.clone();
        let places = azs.clone();
        let volume = writer.geometry.volume;
        let reads = Arc::downgrade(&writer.reads);
        let rejoined = move |slot: Slot, is_ready: bool| {
            let az = places.paths.az_of(slot);
            let of_az = places.paths.slots_in(az);
            let (had_failed, has_failed) = files.set_failed(slot, of_az, !is_ready);
            if had_failed != has_failed
                && let Some(base) = reads.upgrade().and_then(|reads| reads.base())
            {
                base.set_failed(az, of_az, has_failed);
            }
            if is_ready {
                files.rejoined(&places, slot, volume, had_failed);
                watch_again(slot);
            } else if has_failed {
                files.give_up(&places.paths[az], |file| stop_keeping.iter().for_each(|stop| stop(file)));
            }
        };
        let _ = workers.rejoined.set(Box::new(rejoined));
        let real = Some(RealParts { azs, workers, az_files, replacing: Mutex::new(()), listener, background });
        Ok(OpenVolume {
            writer,
            real,
            memory: None,
            closing: AtomicBool::new(false),
            member_server,
            retired: Mutex::default(),
            io,
            recovery_bytes,
            was_overwritten,
            structure: Mutex::default(),
            mounted: Mutex::default(),
            relatives: Arc::default(),
            queued: Mutex::default(),
            before_hand_over: Mutex::default(),
            leaving: AtomicUsize::new(0),
        })
    }
}

fn writes(
    workers: &Arc<Workers>,
    azs: &Azs,
    locks: &[RawFd],
    options: &Options,
    pg_size: u64,
) -> Result<(LogWrites, &'static str), OpenError> {
    if options.io_uring
        && azs.probes.iter().flatten().all(|probe| crate::os::uring::writes_side_by_side(probe.file_system))
    {
        match uring::UringWriter::new(pg_size, workers.clone(), locks) {
            Ok(uring) => return Ok((LogWrites::Uring(Box::new(uring)), "io_uring")),
            Err(e) if e.kind() == std::io::ErrorKind::OutOfMemory => {
                workers.limits().met(crate::health::Limit::LockedMemory)
            }
            Err(_) => {}
        }
    }
    match LogWrites::threads(workers, pg_size) {
        Ok(writes) => Ok((writes, "threads")),
        Err(source) => Err(OpenError::no_thread(source)),
    }
}
