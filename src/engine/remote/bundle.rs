//! A *bundle* holds copies of the small log objects that begin in one range of addresses, so that a reader gets them with
//! one request. Nothing depends on a bundle: a reader takes from it only objects that the log's listing has, and reads
//! the objects themselves if the bundle is missing or damaged.

use crate::base::lsn::Lsn;
use crate::engine::remote::log_object::LogObject;
use crate::engine::remote::objects::{self, BUNDLES, LogObjectName, numbered, take_numbers, unframed};
#[cfg(feature = "backup")]
use crate::engine::remote::objects::{framed, put_numbers};
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// The size of the largest log object that is bundled.
pub const MEMBER_BYTES_MAX: u64 = 32 << 10;
/// A range with fewer small log objects has no bundle.
pub const MEMBERS_MIN: usize = 8;
/// The sizes of the ranges, largest first. The smaller ones cover the end of the log, until a larger one is complete.
const SIZES: [u64; 3] = [4 << 20, 256 << 10, 16 << 10];
const MAGIC: &[u8; 8] = b"QUORBNDL";

/// The addresses at which the log objects of a bundle begin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BundleRange {
    pub from: Lsn,
    pub to: Lsn,
}

impl BundleRange {
    /// The ranges that contain `at`, largest first, in a log whose groups are multiples of `block`.
    pub fn around(at: Lsn, block: u64) -> impl Iterator<Item = BundleRange> {
        let sizes = SIZES.into_iter().filter(move |size| *size >= MEMBERS_MIN as u64 * block);
        sizes.map(move |size| BundleRange { from: at.floor(size), to: at.floor(size) + size })
    }

    pub fn name(&self) -> String {
        numbered(&prefix(self.to - self.from), self.from.0)
    }

    #[cfg(feature = "backup")]
    pub fn is_name(name: &str) -> bool {
        SIZES.into_iter().any(|size| objects::number_of(&prefix(size), name).is_some())
    }
}

fn prefix(size: u64) -> String {
    format!("{BUNDLES}{size:x}/")
}

#[derive(Default)]
pub struct Bundle(pub HashMap<LogObjectName, Arc<LogObject>>);

impl Bundle {
    #[cfg(feature = "backup")]
    pub fn encode(log: Uuid, members: &[Arc<LogObject>]) -> Vec<u8> {
        let mut out = log.into_bytes().to_vec();
        for member in members {
            let LogObjectName { term, from } = member.header.name;
            put_numbers(&mut out, &[term, from.0, member.bytes.len() as u64]);
            out.extend_from_slice(&member.bytes);
        }
        framed(MAGIC, &out)
    }

    /// `None` if the bundle is damaged, or is not of the log `log`.
    pub fn decode(log: Uuid, bytes: &[u8]) -> Option<Bundle> {
        let mut rest = unframed(MAGIC, bytes).ok()?;
        objects::uuid(&mut rest).filter(|own| *own == log)?;
        let mut members = HashMap::new();
        while !rest.is_empty() {
            let [term, from, len] = take_numbers(&mut rest)?;
            let name = LogObjectName { term, from: Lsn(from) };
            let bytes = rest.split_off(..usize::try_from(len).ok()?)?;
            members.insert(name, Arc::new(LogObject::decode(name, bytes.to_vec()).ok()?));
        }
        Some(Bundle(members))
    }
}
