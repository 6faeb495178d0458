//! Programs that open the store, make a few commits, and exit without a close. The store's debt must stay within its bound, and
//! full disks must take their removals.

use super::plan::InjectedFault;
use super::round::TortureRound;
use super::{Breach, Halt};
use crate::cli_error::CliError;
use crate::context::Context;
use clap::ValueEnum;
use quorate::{Store, StoreError, Table, WriteTxn};
use serde_json::json;
use std::ffi::OsString;

const DOCUMENTS: Table<u64, &[u8]> = Table::new("documents");
const DOCUMENT_FILE: &str = "document";
const KEYS: u64 = 40;
/// A value is zeros but for its key. So it takes many pages, and little log.
const VALUE_BYTES: usize = 200 << 10;
/// The runs of one operation. Each leaves 8 MiB of pages unused.
const RUNS: usize = 6;
/// The bound of a small store, what may be allocated until the next check, and what two journals may hold back.
const UNFREED_MAX: u64 = 32 << 20;

/// The changes that a short run makes before it exits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum ShortRun {
    /// Overwrite all documents
    Overwrite,
    /// Remove them one by one, and write them again
    RemoveKeys,
    /// Remove them as a range, and write them again
    RemoveRange,
    /// Remove their table, and write them again
    DropTable,
    /// Replace a file
    ReplaceFile,
    /// Only remove the documents
    Empty,
    /// Only remove their table and the file
    CleanUp,
}

fn write_documents(txn: &WriteTxn) -> Result<(), StoreError> {
    let mut documents = txn.table(DOCUMENTS)?;
    let mut value = vec![0; VALUE_BYTES];
    for key in 0..KEYS {
        value[..8].copy_from_slice(&key.to_le_bytes());
        documents.insert(key, &value[..])?;
    }
    Ok(())
}

impl ShortRun {
    const REPLACING: [ShortRun; 5] =
        [ShortRun::Overwrite, ShortRun::RemoveKeys, ShortRun::RemoveRange, ShortRun::DropTable, ShortRun::ReplaceFile];

    fn remove(self, txn: &WriteTxn) -> Result<(), StoreError> {
        match self {
            ShortRun::Overwrite | ShortRun::ReplaceFile => Ok(()),
            ShortRun::RemoveKeys | ShortRun::Empty => (0..KEYS).try_for_each(|key| txn.table(DOCUMENTS)?.remove(key)),
            ShortRun::RemoveRange => txn.table(DOCUMENTS)?.remove_range(0..KEYS),
            ShortRun::DropTable => txn.remove_table(DOCUMENTS.name()).map(drop),
            ShortRun::CleanUp => {
                txn.remove_table(DOCUMENTS.name())?;
                txn.remove_file(DOCUMENT_FILE).map(drop)
            }
        }
    }

    /// Makes its commits, prints the debt that they leave, and ends the process.
    pub fn run_and_exit(self, ctx: &Context, store: &Store) -> Result<(), CliError> {
        store.update(|txn| self.remove(txn))?.1.wait()?;
        match self {
            ShortRun::Empty | ShortRun::CleanUp => (),
            ShortRun::ReplaceFile => {
                store.replace_file(DOCUMENT_FILE, &vec![0; KEYS as usize * VALUE_BYTES][..])?.1.wait()?
            }
            _ => store.update(write_documents)?.1.wait()?,
        }
        let unfreed = store.read()?.debt()?.unfreed_bytes;
        ctx.print(json!({ "unfreed_bytes": unfreed }), unfreed)?;
        std::process::exit(0)
    }
}

impl TortureRound<'_> {
    /// Kills the writers, and leaves the volume to short runs for a while.
    pub fn make_short_runs(&mut self) -> Result<(), Halt> {
        self.take_down_writers();
        if self.is_ongoing(InjectedFault::AllDisksFull) {
            self.remove_on_full_disks()?;
        }
        for _ in 0..RUNS {
            let run = ShortRun::REPLACING[self.random.index(ShortRun::REPLACING.len())];
            let output = self.insist(&self.short_run(run))?;
            let unfreed = output.lines.last().and_then(|line| line["unfreed_bytes"].as_u64());
            if unfreed.is_none_or(|bytes| bytes > UNFREED_MAX) {
                return Err(Breach::Heals.of(format!("short runs leave {unfreed:?} bytes of pages unfreed")));
            }
        }
        self.insist(&self.short_run(ShortRun::CleanUp))?;
        self.bring_up();
        Ok(())
    }

    /// Only something that keeps the removed data is a reason to refuse a removal.
    fn remove_on_full_disks(&mut self) -> Result<(), Halt> {
        let jolt = self.jolt.take();
        let delete = ["delete".into(), self.volume(), super::lists::BALLAST.name().into(), "0".into()];
        let output = self.command(&delete)?;
        self.jolt = jolt;
        if output.stderr.contains("its reserve cannot hold") {
            return Err(Breach::Heals.of(format!("full disks refuse the removal of one key: {}", output.stderr)));
        }
        Ok(())
    }

    fn short_run(&self, run: ShortRun) -> [OsString; 4] {
        ["torture-node".into(), self.volume(), "--short-run".into(), super::plan::name_of(&run).into()]
    }
}
