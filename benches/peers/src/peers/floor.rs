//! The floor of `quorate bench` as an engine: bare writes that show how fast the disks allow six copies to be. It writes six
//! files, two in each directory, with O_DIRECT through io_uring.

use crate::peer::{PAGE, Peer, Setup, Ticket};
use crate::random::Random;
use crate::shared::group_commit::GroupCommit;
use crate::shared::log::{FloorFiles, FloorLog, SPACE, zero};
use crate::shared::uring::FloorRing;
use anyhow::{Context, Result, ensure};
use rustix::fs::{Mode, OFlags};
use std::os::fd::OwnedFd;
use std::sync::Arc;

const FILES: usize = 6;
const BLOCK: u64 = 4096;

struct Floor {
    commits: GroupCommit<FloorLog>,
    files: Arc<FloorFiles>,
    /// Bytes at the start of the first file that commits have written before the open.
    kept: u64,
}

/// A page that O_DIRECT can read into.
#[repr(align(4096))]
struct AlignedPage([u8; PAGE]);

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let open = |i: usize| {
        let path = setup.dirs[i * setup.dirs.len() / FILES].join(format!("floor-{i}"));
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::DIRECT;
        rustix::fs::open(&path, flags, Mode::from(0o600)).context("the floor's file")
    };
    let fds = (0..FILES).map(open).collect::<Result<Vec<_>>>()?;
    let kept = len(&fds[0])?;
    for fd in &fds {
        zero(fd, len(fd)?).context("space for the floor")?;
    }
    let mut random = Random::new(1);
    let files = Arc::new(FloorFiles::new(fds, |bytes| bytes.fill_with(|| random.next() as u8))?);
    let log = FloorLog::new(Box::new(FloorRing::new(files.clone())?), FILES, BLOCK);
    Ok(Box::new(Floor { commits: GroupCommit::new(log), files, kept }))
}

fn len(fd: &OwnedFd) -> Result<u64> {
    Ok(u64::try_from(rustix::fs::fstat(fd)?.st_size)?)
}

impl Peer for Floor {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        let end = self.commits.submit(all.iter().map(|(_, value)| value.len() as u64).sum());
        Ok(self.commits.wait(end)?)
    }

    fn submit(&self, _: u64, value: &[u8]) -> Result<Option<Ticket<'_>>> {
        let end = self.commits.submit(value.len() as u64);
        Ok(Some(Box::new(move || Ok(self.commits.wait(end)?))))
    }

    /// Reads a page from any place of the first file that has data, past the kernel's page cache.
    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let pages = self.kept / PAGE as u64;
        let mut page = AlignedPage([0; PAGE]);
        for key in keys {
            let offset = Random::new(*key).below(pages) * PAGE as u64;
            let read = rustix::io::pread(&self.files.fds[0], &mut page.0, offset)?;
            ensure!(read == PAGE, "the floor's file is shorter than it says");
            see(&page.0);
        }
        Ok(())
    }

    /// Cuts the zeros off the first file, so that the next open knows where the data ends.
    fn close(self: Box<Self>) -> Result<()> {
        let mut log = self.commits.log.lock();
        log.drain()?;
        Ok(rustix::fs::ftruncate(&self.files.fds[0], log.written(0).max(self.kept).min(SPACE))?)
    }
}
