//! One worker for each slot, which does all blocking calls on it except log writes. A slot that hangs holds up only its
//! own [queue](super::task_queue).
//!
//! An open asks several slots at once and waits for the answers ([`Fleet`]); a writer hands over jobs and gets
//! completions.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{EpochNumber, SLOTS, Slot, SlotSet};
use crate::config::options::Options;
use crate::config::placement::AzPaths;
use crate::engine::disk::boxed_answer::BoxedAnswer;
use crate::engine::disk::disk_threads::on_disks;
use crate::engine::disk::file::FileDir;
use crate::engine::disk::limits::ProcessLimits;
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::disk::timed_dir::TimedDir;
use crate::engine::disk::work_end::{FILES_CLOSED_MAX, WorkEnd};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::mounts::SlotMounts;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::job::{self, Job, JobKind};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::task_queue::TaskQueue;
use crate::engine::slot::writer_disk::{Completion, Completions, LogWrite};
use crate::error::{OpenError, ReadError};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel as channel;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::time::Instant;

type SlotHook = Box<dyn Fn(Slot, bool) + Send + Sync>;
type SlotCall = Arc<dyn Fn(Slot, &dyn SlotDir) -> io::Result<BoxedAnswer> + Send + Sync>;
type SlotAnswer = Option<io::Result<BoxedAnswer>>;
type SlotTask = Box<dyn FnOnce(&Arc<FileDir>) + Send>;

/// The workers of the six slots.
pub struct Workers {
    slots: Vec<Worker>,
    pub completions: Arc<Completions>,
    /// True once the volume is open. Until then, a slot that has once failed to answer is not asked again.
    opened: AtomicBool,
    limits: Arc<ProcessLimits>,
    /// Called by a slot's thread with true when the slot is ready to rejoin, and with false when it has failed to.
    pub rejoined: Arc<OnceLock<SlotHook>>,
    owning_process: OwningProcess,
    /// See [`Options::branch`].
    branch: Option<u64>,
    az_paths: Option<AzPaths>,
    pub key_store: Arc<KeyStore>,
    pub fallback: Arc<BucketFallback>,
}

struct Worker {
    dir: Arc<FileDir>,
    /// The same directory for all other threads.
    timed: Arc<TimedDir>,
    tasks: TaskQueue,
    /// True if a call on the slot has timed out, and none has ended since. Meanwhile no further calls are sent to the
    /// slot.
    hangs: Arc<AtomicBool>,
    /// True if the slot has timed out during this open. It is then not asked again, so that an open waits for a hung
    /// slot only once.
    silent: AtomicBool,
}

impl Worker {
    /// Queues a task. False if too many tasks are waiting, which means that the slot hangs.
    fn send(&self, task: SlotTask) -> bool {
        let dir = self.dir.clone();
        let hangs = self.hangs.clone();
        self.tasks.push(move || {
            task(&dir);
            hangs.store(false, Ordering::SeqCst);
        })
    }
}

impl Workers {
    /// Starts a worker for each directory. A drop waits for their tasks only for a limited time, because one may hang.
    fn start(azs: &Azs) -> io::Result<Workers> {
        let mut slots = Vec::with_capacity(SLOTS);
        let limits = Arc::<ProcessLimits>::default();
        let punching = Arc::<Mutex<()>>::default();
        for slot in Slot::ALL {
            let mut dir = FileDir::new(azs.slot(slot), azs.block() as usize, azs.buffered(), limits.clone());
            dir.punching = punching.clone();
            dir.neighbors = azs.paths.neighbors(slot);
            dir.disks = Some((slot, azs.disks.clone()));
            let file_system = azs.probe_of(slot).map(|probe| probe.device);
            let tasks = TaskQueue::new(slot, file_system, limits.clone())?;
            let dir = Arc::new(dir);
            let timed = Arc::new(TimedDir::new(azs.slot(slot), dir.clone()));
            slots.push(Worker { dir, timed, tasks, hangs: Arc::default(), silent: AtomicBool::new(false) });
        }
        let completions = Arc::new(Completions::default());
        let opened = AtomicBool::new(false);
        Ok(Workers {
            slots,
            completions,
            opened,
            limits,
            rejoined: Arc::default(),
            owning_process: OwningProcess::new(),
            branch: None,
            az_paths: None,
            key_store: Arc::default(),
            fallback: Arc::default(),
        })
    }

    /// Leaves slots out for the rest of the open, because their AZ did not answer in time.
    pub fn leave_out(&self, slots: SlotSet) {
        for slot in slots.iter() {
            self.slots[slot.index()].silent.store(true, Ordering::SeqCst);
        }
    }

    /// The slots that have not timed out during the open.
    pub fn answering(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|slot| !self.slots[slot.index()].silent.load(Ordering::SeqCst)).collect()
    }

    /// Lets the slots wait indefinitely for a free file descriptor. Only a writer is allowed to call this, because it
    /// reports the shortage in an event. Failing the slot instead would cost the volume one of its copies.
    pub fn wait_for_descriptors(&self) {
        for slot in &self.slots {
            slot.dir.waits_for_descriptors.store(true, Ordering::Relaxed);
        }
    }

    /// Tells each slot's thread to finish its queued jobs and then close its files permanently. Waits for the threads
    /// until `deadline` at most. Does not wait for a slot that is known to hang.
    pub fn close(&self, deadline: Instant) {
        let mut closing = Vec::new();
        for worker in &self.slots {
            worker.dir.waits_for_descriptors.store(false, Ordering::Relaxed);
            if worker.tasks.is_own() {
                worker.dir.close(deadline);
                continue;
            }
            let (guard, end) = WorkEnd::new();
            let is_sent = worker.send(Box::new(move |dir| guard.run(|| dir.close(deadline))));
            if is_sent && !worker.hangs.load(Ordering::SeqCst) {
                closing.push((worker, end));
            }
        }
        for (worker, end) in &closing {
            if !end.wait(deadline) {
                worker.hangs.store(true, Ordering::SeqCst);
            }
        }
    }

    /// Tells the slots to close the files that an idle volume does not need.
    pub fn close_idle_files(&self) {
        for worker in self.slots.iter().filter(|worker| worker.dir.has_idle_files() && worker.tasks.is_empty()) {
            worker.send(Box::new(|dir| dir.close_idle_files()));
        }
    }

    /// Records which of the process's resource limits the volume has hit, such as the limit on threads or file
    /// descriptors.
    pub fn limits(&self) -> &Arc<ProcessLimits> {
        &self.limits
    }

    /// Hands a log write, or the rest of one, to the slot's thread. That thread writes without io_uring.
    pub fn write(&self, slot: Slot, write: impl FnOnce(&FileDir) -> io::Result<()> + Send + 'static) {
        let completions = self.completions.clone();
        let task: SlotTask = Box::new(move |dir| {
            let result = write(dir);
            completions.push(Completion::Wrote { slot, result });
        });
        if !self.slots[slot.index()].send(task) {
            // Do not use `Completions::push`, which could run the writer's engine recursively: the engine may be the
            // caller.
            let result = Err(io::ErrorKind::TimedOut.into());
            self.completions.done.lock().push(Completion::Wrote { slot, result });
        }
    }

    /// The slot's directory, on which only a disk's own threads may make a call that blocks.
    pub fn dir(&self, slot: Slot) -> &Arc<FileDir> {
        &self.slots[slot.index()].dir
    }

    /// Hands a job to the slot's thread. Its result is reported in the completions.
    pub fn job(&self, slot: Slot, mut job: Job) {
        let completions = self.completions.clone();
        let rejoined = self.rejoined.clone();
        let kind = job.kind();
        let paths = (kind == JobKind::Rejoin).then(|| Slot::ALL.map(|slot| self.dir(slot).path.clone()));
        let task: SlotTask = Box::new(move |dir| {
            if let (Job::Rejoin { superblock, doubts, .. }, Some(paths)) = (&mut job, paths) {
                doubts.is_alone |= is_claim_gone(paths, slot, superblock.number);
            }
            let is_rejoin = kind == JobKind::Rejoin;
            if is_rejoin {
                dir.set_failed(false);
            }
            let output = job::run(&**dir, job);
            // A slot whose disk is merely full can still be read.
            if is_rejoin && !output.as_ref().is_err_and(is_out_of_space) {
                dir.set_failed(output.is_err());
                rejoined.get().inspect(|rejoined| rejoined(slot, output.is_ok()));
            }
            completions.push(Completion::Job { slot, kind, output });
        });
        if !self.slots[slot.index()].send(task) {
            // Do not use `Completions::push`, which would run the writer's engine recursively: the engine is the
            // caller.
            let output = Err(io::ErrorKind::TimedOut.into());
            self.completions.done.lock().push(Completion::Job { slot, kind, output });
        }
    }

    /// The non-generic part of [`Fleet::each`].
    fn ask(&self, set: SlotSet, call: SlotCall) -> [SlotAnswer; SLOTS] {
        if !self.owning_process.is_here() {
            // Fail in a forked child process, because it does not inherit the slots' worker threads.
            return Slot::ALL.map(|slot| set.contains(slot).then(|| Err(io::Error::other(ReadError::Forked))));
        }
        let (send, answers) = channel::<(Slot, io::Result<BoxedAnswer>)>(SLOTS);
        let mut out: [SlotAnswer; SLOTS] = [const { None }; SLOTS];
        let mut waiting = 0;
        for slot in set.iter() {
            let call = call.clone();
            let send = send.clone();
            let task: SlotTask = Box::new(move |dir| {
                // Ignore a failed send, because the caller may have stopped waiting for the answer.
                let _ = send.send((slot, call(slot, &**dir)));
            });
            let worker = &self.slots[slot.index()];
            let silent = worker.silent.load(Ordering::SeqCst) && !self.opened.load(Ordering::SeqCst);
            if !silent && !worker.hangs.load(Ordering::SeqCst) && worker.send(task) {
                waiting += 1;
            }
            out[slot.index()] = Some(Err(io::ErrorKind::TimedOut.into()));
        }
        let mut deadline = AnswerDeadline::new(WRITE_QUORUM);
        while waiting > 0
            && let Ok((slot, answer)) = answers.recv_timeout(deadline.left())
        {
            if answer.is_ok() {
                deadline.answered();
            }
            out[slot.index()] = Some(answer);
            waiting -= 1;
        }
        if waiting > 0 {
            let timed_out = |a: &SlotAnswer| matches!(a, Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut);
            for (worker, _) in self.slots.iter().zip(&out).filter(|(_, a)| timed_out(a)) {
                worker.silent.store(true, Ordering::SeqCst);
                // A call on this slot has timed out, so mark the slot as hung. The worker clears the mark whenever it
                // finishes a call. The slow call may have finished just now, so queue an empty call that clears the
                // mark in that case.
                if !worker.hangs.swap(true, Ordering::SeqCst) {
                    worker.send(Box::new(|_| ()));
                }
            }
        }
        out
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for slot in &self.slots {
            slot.dir.waits_for_descriptors.store(false, Ordering::Relaxed);
        }
        if !self.owning_process.is_here() {
            // Leak the task queues in a forked child, because a thread of the parent process may have held a queue's
            // lock at the fork.
            std::mem::forget(std::mem::take(&mut self.slots));
        }
        // Wait for the tasks that are still queued or running, because each keeps its slot's files open until it has
        // ended.
        let mut closing = Vec::new();
        for Worker { dir, timed, tasks, hangs, .. } in self.slots.drain(..) {
            drop(timed);
            let (guard, end) = WorkEnd::new();
            // Close the slot's files on its worker thread, because closing a file can hang with the disk.
            let is_sent = tasks.push(Box::new(move || guard.run(|| drop(dir))));
            if is_sent && !hangs.load(Ordering::SeqCst) && !tasks.is_own() {
                closing.push(end);
            }
        }
        let deadline = clock::now() + FILES_CLOSED_MAX;
        for end in closing {
            end.wait(deadline);
        }
    }
}

/// Writes to the slot's segment, durably.
pub fn write_blocking(dir: &FileDir, write: &LogWrite, pg_size: u64) -> io::Result<()> {
    let (name, offset) = FileName::segment_of(write.from, pg_size);
    let len = (write.to - write.from) as usize;
    let fd = dir.open(name, false)?;
    // SAFETY: the writer hands out only ranges that it has seen published, and a published range is never written
    // again. `write` keeps the frame alive during the call.
    #[allow(unsafe_code)]
    unsafe {
        write.frame.read(write.from, len, |bytes| dir.write_log(&fd, offset, bytes))
    }
}

impl Fleet for Workers {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        let answers = self.ask(set, Arc::new(move |slot, dir| call(slot, dir).map(BoxedAnswer::new)));
        answers.map(|answer| Some(answer?.map(BoxedAnswer::into_inner)))
    }

    fn dirs(&self) -> SlotDirs {
        Slot::ALL.map(|s| Some(self.slots[s.index()].timed.clone() as Arc<dyn SlotDir>))
    }

    fn finish_open(&self) {
        self.opened.store(true, Ordering::SeqCst);
    }

    fn mounts(&self) -> SlotMounts {
        self.each(SlotSet::ALL, |_, dir| dir.site()).map(|site| site?.ok()?.mount)
    }

    fn next_epoch(&self, highest: u64) -> io::Result<u64> {
        let random = getrandom::u64().map_err(io::Error::other)?;
        Ok(EpochNumber::after(highest, random).0)
    }
}

impl VolumeAccess for Workers {
    fn fallback(&self) -> Option<Arc<BucketFallback>> {
        Some(self.fallback.clone())
    }

    fn key_store(&self) -> Option<Arc<KeyStore>> {
        Some(self.key_store.clone())
    }

    fn az_paths(&self) -> Option<AzPaths> {
        self.az_paths.clone()
    }

    fn branch(&self) -> Option<u64> {
        self.branch
    }
}

/// Starts the workers of a volume that is being opened.
pub(crate) fn start(azs: &Azs, options: &Options) -> Result<Arc<Workers>, OpenError> {
    let mut workers = Workers::start(azs).map_err(OpenError::no_thread)?;
    workers.leave_out(azs.silent);
    for slot in &workers.slots {
        slot.dir.mode.store(azs.file_mode, Ordering::Relaxed);
        slot.dir.owner.get_or_init(|| azs.owner);
    }
    workers.branch = options.branch;
    workers.az_paths = Some(azs.paths.clone());
    workers.key_store = KeyStore::new(options);
    workers.fallback = BucketFallback::new(options);
    Ok(Arc::new(workers))
}

/// Whether no slot's path leads to the claim of `epoch` any more. If a directory above them was moved, the other slots
/// still count as live, because their open files work. Must be called by the worker of `own`.
fn is_claim_gone(directories: [PathBuf; SLOTS], own: Slot, epoch: u64) -> bool {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let claims = directories.each_ref().map(|directory| directory.join(FileName::Claim(epoch).to_string()));
    let is_gone = move |slot: usize| matches!(claims[slot].try_exists(), Ok(false));
    is_gone(own.index())
        && on_disks(&directories.map(Some), AnswerDeadline::within(TIMEOUT), is_gone, |_| true) == [Some(true); SLOTS]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::ANSWER_MAX;

    #[test]
    fn a_slot_that_was_silent_once_is_left_out_for_the_rest_of_the_open() {
        let workers = Workers::start(&Azs::none()).unwrap();
        let answered = |workers: &Workers| -> SlotSet {
            let begun = Instant::now();
            let answers = workers.each(SlotSet::ALL, |_, _| Ok(()));
            assert!(begun.elapsed() < ANSWER_MAX, "a silent slot is waited for");
            Slot::ALL.into_iter().filter(|s| matches!(answers[s.index()], Some(Ok(())))).collect()
        };
        // Slot 4 answers after the limit. It is not asked again, although it would answer.
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let answers = workers.each(SlotSet::ALL, move |slot, _| {
            if slot == Slot(4) {
                released.recv().unwrap_err();
            }
            Ok(())
        });
        assert!(matches!(&answers[4], Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut));
        drop(release);
        crate::waits::until(|| !workers.slots[4].hangs.load(Ordering::SeqCst));
        assert_eq!(answered(&workers), SlotSet::ALL.without(Slot(4)));
        workers.leave_out(SlotSet::NONE.with(Slot(1)));
        assert_eq!(answered(&workers), SlotSet::ALL.without(Slot(4)).without(Slot(1)));
        workers.finish_open();
        assert_eq!(answered(&workers), SlotSet::ALL);
    }
}
