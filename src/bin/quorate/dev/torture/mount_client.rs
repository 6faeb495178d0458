//! The client of the mount: a thread that has the writer mount its files, and appends to a list in them through the kernel.
//!
//! Each entry is a call in the ledger. Its outcome is unknown until an fsync or an unmount has succeeded.

use super::Halt;
use super::clients::{NodeLine, Switchboard};
use super::lists::{ListEnd, ListSet, MOUNT_LIST};
use super::mount_list::{self, FILES, MountedBytes};
use super::round::TortureRound;
use super::wire::{CallKind, NodeAnswer, NodeCall};
use crate::dev::random::Xorshift;
use rustix::mount::UnmountFlags;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::Duration;

/// The mount point, in the round's directory. One node at a time uses it.
pub const MOUNT_POINT: &str = "mount";
/// The time between two tries.
const PAUSE: Duration = Duration::from_millis(50);

/// Fails with the reason if the nodes cannot mount. `has_own_mounts`: no mount can outlast the test.
pub fn check_fuse(has_own_mounts: bool) -> Result<(), String> {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let version: Vec<u32> = release.split(|c: char| !c.is_ascii_digit()).map_while(|n| n.parse().ok()).collect();
    if !cfg!(feature = "mount") {
        Err("the feature `mount`".into())
    } else if !has_own_mounts || !rustix::process::geteuid().is_root() {
        Err("root with permission to mount".into())
    } else if version[..] < [5, 16][..] {
        // In older kernels each close waits for the mount. So no command could start while the writer is stopped.
        Err("Linux 5.16 or later".into())
    } else {
        File::options().read(true).write(true).open("/dev/fuse").map(drop).map_err(|e| format!("/dev/fuse ({e})"))
    }
}

/// Removes the mount, if a node has left one. Calls that wait for it fail.
fn remove_mount(at: &Path) {
    // It fails if nothing is mounted.
    let _ = rustix::mount::unmount(at, UnmountFlags::FORCE | UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
}

/// The thread. It ends when this is dropped.
pub struct MountThread {
    at: PathBuf,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl MountThread {
    pub fn start(board: &Arc<Switchboard>, at: PathBuf, seed: u64) -> io::Result<MountThread> {
        std::fs::create_dir(&at)?;
        let is_over = Arc::new(AtomicBool::new(false));
        let client = MountClient {
            board: board.clone(),
            at: at.clone(),
            is_over: is_over.clone(),
            random: Xorshift::new(seed),
            unsynced: Vec::new(),
        };
        Ok(MountThread { at, is_over, thread: Some(std::thread::Builder::new().spawn(move || client.run())?) })
    }
}

impl Drop for MountThread {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        // The thread may wait for a node that is stopped.
        remove_mount(&self.at);
        // A thread that has panicked has printed why.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct MountClient {
    board: Arc<Switchboard>,
    at: PathBuf,
    is_over: Arc<AtomicBool>,
    random: Xorshift,
    /// The calls whose writes were answered since the last fsync, each with the end of the list before it.
    unsynced: Vec<(u64, ListEnd)>,
}

impl MountClient {
    fn run(mut self) {
        while !self.is_over.load(Ordering::SeqCst) {
            let name = *self.board.writer.lock();
            let writer = self.board.nodes.lock().iter().find(|line| line.name == name).cloned();
            let mut ledger = self.board.ledger.lock();
            let writer = writer.filter(|_| !ledger.is_paused);
            ledger.is_mounted = writer.is_some();
            drop(ledger);
            if let Some(writer) = writer {
                let failure = self.use_mount(&writer).err().unwrap_or_default();
                remove_mount(&self.at);
                let mut ledger = self.board.ledger.lock();
                ledger.mount_failure = failure;
                ledger.is_mounted = false;
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Mounts, appends until a call fails or the clients are paused, and unmounts.
    fn use_mount(&mut self, node: &Arc<NodeLine>) -> Result<(), String> {
        self.ask(node, CallKind::Mount)?;
        let appended = self.append_all(node.name).map_err(|e| format!("a call on the mount of {}: {e}", node.name));
        let unmounted = self.ask(node, CallKind::Unmount);
        self.end_unsynced(unmounted.is_ok());
        appended.and(unmounted)
    }

    /// Waits for a node's answer as long as the node runs, so that no mount comes or goes later.
    fn ask(&self, node: &Arc<NodeLine>, kind: CallKind) -> Result<(), String> {
        let runs = || self.board.nodes.lock().iter().any(|line| Arc::ptr_eq(line, node));
        let mut answer = node.probe(kind);
        while !self.is_over.load(Ordering::SeqCst) {
            match answer.recv_timeout(PAUSE) {
                Ok(NodeAnswer::Done { .. }) => return Ok(()),
                // Its line has too many open calls.
                Ok(NodeAnswer::Refused(_)) if kind == CallKind::Unmount && runs() => {
                    std::thread::sleep(PAUSE);
                    answer = node.probe(kind);
                }
                Ok(other) => return Err(format!("the {} at {}: {}", kind.name(), node.name, other.failure())),
                Err(RecvTimeoutError::Timeout) => (),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Err("the round is over".into())
    }

    fn append_all(&mut self, node: &str) -> io::Result<()> {
        let mut files = Vec::new();
        let mut contents = MountedBytes::default();
        for (path, bytes) in FILES.into_iter().zip(&mut contents) {
            let mut file = File::options().read(true).write(true).open(self.at.join(path))?;
            file.read_to_end(bytes)?;
            files.push(file);
        }
        let mut end = ListEnd::of(&mount_list::decode(&contents).map_err(|what| self.damaged(what))?);
        while let Some(id) = self.begin(node) {
            if let Err(e) = self.append(&files, end.len, id) {
                let has_no_effect = e.kind() == io::ErrorKind::StorageFull;
                let answer = if has_no_effect { NodeAnswer::Refused } else { NodeAnswer::Unknown }(e.to_string());
                self.board.ledger.lock().end(id, CallKind::Mount, &answer);
                return Err(e);
            }
            self.unsynced.push((id, end));
            end = ListEnd { len: end.len + 1, id };
            if self.random.index(16) == 0 {
                // It covers the other files, too.
                files[self.random.index(files.len())].sync_data()?;
                self.end_unsynced(true);
            }
            if self.random.index(4) == 0 {
                std::thread::sleep(Duration::from_millis(self.random.index(60) as u64));
            }
        }
        Ok(())
    }

    /// Enters a call into the ledger, unless the clients are to stop.
    fn begin(&self, node: &str) -> Option<u64> {
        let list = ListSet::default().with(MOUNT_LIST);
        let call = NodeCall { kind: CallKind::Commit, reads: list, appends: list };
        let mut ledger = self.board.ledger.lock();
        let goes_on = !ledger.is_paused && !self.is_over.load(Ordering::SeqCst);
        goes_on.then(|| ledger.begin(&format!("the mount of {node}"), call))
    }

    /// Makes the writes of an entry, and reads some of them again.
    fn append(&mut self, files: &[File], len: usize, id: u64) -> io::Result<()> {
        for write in mount_list::writes(len, id) {
            let file = &files[write.file];
            file.write_all_at(&write.bytes, write.offset)?;
            if self.random.index(8) == 0 {
                let mut found = vec![0; write.bytes.len()];
                let count = file.read_at(&mut found, write.offset)?;
                if found[..count] != write.bytes || file.metadata()?.len() < write.offset + count as u64 {
                    return Err(
                        self.damaged(format!("the mount does not show a write of call {id}, which it has answered"))
                    );
                }
            }
        }
        Ok(())
    }

    fn end_unsynced(&mut self, are_durable: bool) {
        let mut ledger = self.board.ledger.lock();
        for (id, before) in self.unsynced.drain(..) {
            let answer = match are_durable {
                true => NodeAnswer::Done { seen: vec![(MOUNT_LIST, before)], lsn: 0 },
                false => NodeAnswer::Unknown("no fsync has succeeded".into()),
            };
            ledger.end(id, CallKind::Mount, &answer);
        }
    }

    fn damaged(&self, what: String) -> io::Error {
        self.board.ledger.lock().damage.get_or_insert_with(|| what.clone());
        io::Error::other(what)
    }
}

impl TortureRound<'_> {
    /// Waits until one more write through the mount is durable, if the round has a mount. The clients are not paused.
    pub fn wait_for_mount(&mut self) -> Result<(), Halt> {
        let before = self.board.ledger.lock().acknowledged[MOUNT_LIST];
        self.persist("an fsync through the mount", |round| {
            let ledger = round.board.ledger.lock();
            let is_done = !round.features().mount || ledger.acknowledged[MOUNT_LIST] > before;
            Ok(if is_done { Ok(()) } else { Err(ledger.mount_failure.clone()) })
        })
    }
}
