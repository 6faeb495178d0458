//! A small writer in place of the volume. It writes numbered blocks with direct I/O to two files of one file system, over
//! blocks that were written before. Its faulty kinds show that the rig can fail.

use super::Outcome;
use super::server::Witness;
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const BLOCK: usize = 4096;
const BLOCKS: u8 = 200;

#[derive(Clone, Copy, Debug)]
pub enum StandIn {
    /// Flushes one of the files when both writes have ended.
    Good,
    NoFlush,
    /// Flushes one file when its own write has ended. It acknowledges only when the other has ended, too.
    EarlyFlush,
}

#[repr(align(4096))]
struct Block([u8; BLOCK]);

fn paths(at: &Path) -> [PathBuf; 2] {
    ["0/one", "0/other"].map(|name| at.join(name))
}

impl StandIn {
    pub fn run(self, at: &Path) -> Outcome {
        let witness = Witness::at(&at.join("served"));
        let prepare = |path: PathBuf| {
            std::fs::write(&path, vec![0; (usize::from(BLOCKS) + 1) * BLOCK])?;
            let file = File::options().write(true).custom_flags(libc::O_DIRECT).open(path)?;
            file.sync_all().map(|()| file)
        };
        let [one, other] = paths(at).map(|path| prepare(path).unwrap());
        File::open(at.join("0"))?.sync_all()?;
        for n in 1..=BLOCKS {
            let block = Block([n; BLOCK]);
            let write = |file: &File| file.write_all_at(&block.0, u64::from(n) * BLOCK as u64);
            std::thread::scope(|scope| {
                let partner = scope.spawn(|| write(&other));
                write(&one)?;
                if let StandIn::EarlyFlush = self {
                    one.sync_data()?;
                }
                partner.join().unwrap()
            })?;
            if let StandIn::Good = self {
                one.sync_data()?;
            }
            witness.acknowledged(0, n.into());
        }
        Ok(())
    }
}

pub fn check(at: &Path, promised: u64) -> Outcome {
    for path in paths(at) {
        let bytes = std::fs::read(&path)?;
        if let Some(n) = (1..=promised as usize).find(|n| bytes[n * BLOCK..][..BLOCK] != [*n as u8; BLOCK]) {
            return Err(format!("commits are lost: block {n} of {path:?}").into());
        }
    }
    Ok(())
}
