//! Records the forks that a promoted volume never received: an empty file `left-out-<fork>` in each AZ. If such a fork
//! is one that backups do not include, its absence is expected, and it is not reported as lost.

use super::dir::{SideAccess, SideDir, SideWriteMode};
use super::{SideCopy, SideFile};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::LEFT_OUT;
use crate::engine::slot::placement::Azs;
#[cfg(feature = "backup")]
use crate::error::OpenError;
use std::collections::BTreeSet;
use std::io;
use uuid::Uuid;

#[derive(Clone, Copy)]
pub(crate) struct LeftOutFiles {
    pub mode: u32,
}

fn list(dir: &dyn SideDir) -> io::Result<BTreeSet<Uuid>> {
    Ok(dir.names()?.iter().filter_map(|name| name.strip_prefix(LEFT_OUT)?.parse().ok()).collect())
}

impl SideFile for LeftOutFiles {
    type Value = BTreeSet<Uuid>;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Self::Value> {
        match list(dir) {
            Ok(forks) if forks.is_empty() => SideCopy::Absent,
            listed => listed.map_or(SideCopy::Away, SideCopy::Good),
        }
    }

    fn store(&self, dir: &dyn SideDir, forks: &Self::Value) -> io::Result<()> {
        let old = list(dir)?;
        let name = |id: &Uuid| format!("{LEFT_OUT}{id}");
        for id in old.difference(forks) {
            dir.remove(&name(id))?;
        }
        for id in forks.difference(&old) {
            dir.write(&name(id), &[], SideAccess::Mode(self.mode), SideWriteMode::New)?;
        }
        Ok(())
    }

    fn choose(&self, copies: &[SideCopy<Self::Value>]) -> Option<Self::Value> {
        copies.iter().filter_map(SideCopy::good).cloned().reduce(|all, own| &all | &own)
    }
}

pub(crate) fn read(azs: &Azs) -> BTreeSet<Uuid> {
    with_short_timeout(|| LeftOutFiles { mode: azs.file_mode }.read(&azs.side_dirs())).unwrap_or_default()
}

/// Records the forks that a promotion has skipped, replacing those of an earlier promotion.
#[cfg(feature = "backup")]
pub(crate) fn write(azs: &Azs, forks: BTreeSet<Uuid>) -> Result<(), OpenError> {
    if read(azs) == forks { Ok(()) } else { Ok(LeftOutFiles { mode: azs.file_mode }.write(&azs.side_dirs(), forks)?) }
}
