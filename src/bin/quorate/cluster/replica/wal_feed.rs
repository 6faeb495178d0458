//! Copies new WAL from a standby into the directory of one replica. A thread reads it, and a helper process writes it, because
//! this process must not wait for its own mount.

use super::lag::LogPosition;
use super::recipe::ReplicaFailure;
use super::wal_cursor::{WalCursor, WalFiles, WalWrite};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::OwnedChild;
use parking_lot::Mutex;
use quorate::{FollowError, Lsn, Member, ReadTxn, StoreError};
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// With this as its first argument the command is the helper.
pub const WAL_ARGUMENT: &str = "--wal-helper";
const DIRECTORY: &str = "postgres/pg_wal";
/// The time between two checks whether the replica has ended.
const TURN: Duration = Duration::from_millis(250);
/// The shortest time between two copies, each of which writes the last page again.
const PAUSE: Duration = Duration::from_millis(20);

/// Dropping it ends the helper, and soon the thread.
pub struct WalFeed {
    progress: Arc<Mutex<FeedProgress>>,
    _helper: OwnedChild,
}

struct FeedProgress {
    end: u64,
    /// Since this time the standby may have had more.
    busy_since: Option<Instant>,
    failure: Option<ReplicaFailure>,
}

impl WalFeed {
    /// `data` is the replica's directory, in a fork of `forked`.
    pub fn start(
        member: Member,
        forked: &ReadTxn,
        mut cursor: WalCursor,
        account: &Account,
        data: &Path,
    ) -> Result<WalFeed, ReplicaFailure> {
        let mut command = account.command(Path::new("/proc/self/exe"));
        command.arg0("quorate").arg(WAL_ARGUMENT).arg(data.join("pg_wal")).stdin(Stdio::piped());
        let mut helper = OwnedChild(command.spawn().map_err(|e| {
            ReplicaFailure::refusal(format!(
                "the server's OS user cannot run this command: {e}; make it executable for all users"
            ))
        })?);
        let input = helper.0.stdin.take().ok_or_else(|| ClusterError::new("the WAL helper process has no pipe"))?;
        let size = cursor.segment_size;
        // The fork has these pages already. If they are not in order, a new fork would be no better.
        let skipped =
            cursor.advance(forked, &mut |write| write.offset.map_or_else(|| send(&input, size, &write), |_| Ok(())));
        skipped.map_err(|failure| ClusterError::new(failure.message))?;
        let progress = Arc::new(Mutex::new(FeedProgress { end: cursor.end, busy_since: None, failure: None }));
        let shared = progress.clone();
        let lsn = forked.lsn();
        crate::cluster::spawn("wal", move || {
            let failure = feed(&member, lsn, cursor, &input, &shared).err();
            shared.lock().failure = failure;
        })?;
        Ok(WalFeed { progress, _helper: helper })
    }

    /// A moment, and the end of the standby's WAL at that moment. An error is final.
    pub fn sample(&self) -> Result<(Instant, LogPosition), ReplicaFailure> {
        let progress = self.progress.lock();
        let taken = progress.busy_since.unwrap_or_else(Instant::now);
        progress.failure.clone().map_or(Ok((taken, LogPosition { file: 0, offset: progress.end })), Err)
    }
}

fn feed(
    member: &Member,
    mut copied: Lsn,
    mut cursor: WalCursor,
    input: &ChildStdin,
    progress: &Arc<Mutex<FeedProgress>>,
) -> Result<(), ReplicaFailure> {
    let size = cursor.segment_size;
    while Arc::strong_count(progress) > 1 {
        match member.news(copied).wait_for(TURN) {
            Err(FollowError::Late { .. }) => continue,
            news => news.map_err(ClusterError::new)?,
        };
        let begun = Instant::now();
        progress.lock().busy_since.get_or_insert(begun);
        let state = ReadTxn::of(member.view_settled()).map_err(ClusterError::from)?;
        cursor.advance(&state, &mut |write| send(input, size, &write))?;
        copied = state.lsn();
        let busy_since = (member.view_settled().lsn() > copied).then_some(begun);
        *progress.lock() = FeedProgress { end: cursor.end, busy_since, failure: None };
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

impl WalFiles for ReadTxn {
    fn names(&self) -> Result<Vec<String>, ClusterError> {
        Ok(self.file_names(DIRECTORY)?)
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, ClusterError> {
        let mut bytes = vec![0; len];
        let found = match self.file(&format!("{DIRECTORY}/{name}")) {
            Err(StoreError::NoSuchFile(_)) => 0,
            file => file?.read_at(offset, &mut bytes)?,
        };
        bytes.truncate(found);
        Ok(bytes)
    }
}

/// Sends a line of JSON, and then the bytes.
fn send(mut input: &ChildStdin, segment_size: u64, write: &WalWrite) -> Result<(), ClusterError> {
    let head = format!("{}\n", serde_json::json!([write.name, write.offset, write.bytes.len(), segment_size]));
    let sent = input.write_all(head.as_bytes()).and_then(|()| input.write_all(&write.bytes));
    sent.map_err(|_| ClusterError::new("its WAL cannot be written: check the free space on the volume's disks"))
}

/// All that the helper does.
pub fn run_wal_helper() -> io::Result<()> {
    let directory = PathBuf::from(std::env::args_os().nth(2).ok_or(io::ErrorKind::InvalidInput)?);
    let mut input = io::stdin().lock();
    while let Some(head) = (&mut input).lines().next() {
        let (name, offset, len, segment_size): (String, Option<u64>, usize, u64) = serde_json::from_str(&head?)?;
        let mut bytes = vec![0; len];
        input.read_exact(&mut bytes)?;
        let path = directory.join(name);
        let Some(offset) = offset else {
            let new = path.with_added_extension("new");
            fs::write(&new, bytes).and_then(|()| fs::rename(new, path))?;
            continue;
        };
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if offset == 0 {
            file.set_len(segment_size)?;
        }
        file.write_all_at(&bytes, offset)?;
    }
    Ok(())
}
