//! The entries on named forks in the metadata record.
//!
//! The list of forks is in the manifest, which may be encrypted. With the copy here, a check that has no key can still notice
//! that a fork's files are gone. The copy never decides whether anything is deleted or kept.
//!
//! A promoted volume also records the forks that it never received. If backups do not include such a fork, it is not reported
//! as lost.

use super::record::{Assurance, MetadataSlots};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::metadata::{FORKS, LEFT_OUT};
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use std::collections::BTreeSet;
use uuid::Uuid;

type ForkSet = BTreeSet<(Uuid, String)>;

/// The last, empty line tells an empty list from none.
pub(super) fn encode(forks: &ForkSet) -> Vec<u8> {
    (String::from_iter(forks.iter().map(|(id, name)| format!("{id} {name}\n"))) + "\n").into()
}

pub(super) fn encode_left_out(forks: &BTreeSet<Uuid>) -> Vec<u8> {
    String::from_iter(forks.iter().map(|id| format!("{id}\n"))).into()
}

/// Reads the list of named forks. None if it was never written, as by releases up to 0.4.0.
pub(crate) fn read(azs: &Azs) -> Option<ForkSet> {
    let record = MetadataSlots::of(azs).read_briefly().current;
    let lines = record.text(FORKS)?.lines().filter_map(|line| line.split_once(' '));
    lines.map(|(id, name)| Some((id.parse().ok()?, name.into()))).collect()
}

/// Replaces the list of named forks. Writes nothing if it is the same.
pub(crate) fn write(azs: &Azs, forks: ForkSet) -> Result<(), OpenError> {
    Ok(with_short_timeout(|| MetadataSlots::of(azs).read().write([(FORKS, encode(&forks))], Assurance::Quorum))?)
}

pub(crate) fn read_left_out(azs: &Azs) -> BTreeSet<Uuid> {
    let record = MetadataSlots::of(azs).read_briefly().current;
    record.text(LEFT_OUT).unwrap_or_default().lines().filter_map(|id| id.parse().ok()).collect()
}

/// Records the forks that a promotion has skipped, replacing those of an earlier promotion.
#[cfg(feature = "backup")]
pub(crate) fn write_left_out(azs: &Azs, forks: BTreeSet<Uuid>) -> Result<(), OpenError> {
    Ok(MetadataSlots::of(azs).read_briefly().write([(LEFT_OUT, encode_left_out(&forks))], Assurance::Quorum)?)
}
