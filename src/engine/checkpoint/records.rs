//! The records that a checkpoint appends. As a check, each record is first decoded just as opening the volume would
//! decode it (I83).

use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::page_table::{self, RUN_LEVEL};
use crate::engine::checkpoint::pending::{self, EntryChange, PendingChanges};
use crate::engine::checkpoint::preamble;
use crate::engine::format::record::{RecordFields, RecordKind};
use crate::error::Undecodable;
use bytes::Bytes;

/// A record that a checkpoint appends. Its payload has been decoded again, to check that it yields the value that was
/// encoded.
#[derive(Clone)]
pub struct CheckpointRecord {
    fields: RecordFields,
    payload: Bytes,
}

impl CheckpointRecord {
    /// A node of the page table: a leaf at level 0, or an upper node at level 1.
    pub fn node(level: u8, number: u64, entries: &[u64]) -> Result<CheckpointRecord, Undecodable> {
        let payload = page_table::payload(entries);
        let read = page_table::numbers(&payload);
        let is_same = entries.strip_prefix(&read[..]).is_some_and(|rest| rest.iter().all(|entry| *entry == 0));
        Undecodable::unless(page_table::is_node(&payload) && is_same, "a node of the page table")?;
        Ok(CheckpointRecord { fields: table_fields(level, number), payload })
    }

    /// The record for one part of a list of page table changes. Such a list is called a *run*.
    pub fn run(number: u64, changes: &[EntryChange]) -> Result<CheckpointRecord, Undecodable> {
        let payload = pending::encode(changes);
        Undecodable::unless(pending::decode(&payload).as_deref() == Some(changes), "a run of the page table")?;
        Ok(CheckpointRecord { fields: table_fields(RUN_LEVEL, number), payload: payload.into() })
    }

    /// A manifest, with the keyring of an encrypted volume.
    pub fn manifest(manifest: &Manifest, keyring: Option<&[u8]>) -> Result<CheckpointRecord, Undecodable> {
        let (fields, payload) = manifest.to_record(keyring);
        // Some page table changes are not yet written into the page table's leaves. They have their own records, and
        // are not stored in the manifest.
        let mut expected = manifest.clone();
        expected.root.pending = PendingChanges::default();
        let is_same = Manifest::of_record(&fields, &payload) == Some(expected);
        let has_forks = manifest.past.pins.iter().all(|pin| !pin.is_fork() || ForkPin::decode(&pin.name).is_some());
        let has_keyring = preamble::keyring(&fields, &payload) == keyring;
        Undecodable::unless(is_same && has_forks && has_keyring, "a manifest")?;
        Ok(CheckpointRecord { fields, payload })
    }

    pub fn payload(&self) -> Bytes {
        self.payload.clone()
    }

    pub fn into_parts(self) -> (RecordFields, Bytes) {
        (self.fields, self.payload)
    }
}

fn table_fields(level: u8, number: u64) -> RecordFields {
    RecordFields { kind: RecordKind::Table, depth: level, page: number, ..RecordFields::filler() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::{Lsn, PageId, format};
    use crate::engine::checkpoint::freed::LogRange;
    use crate::engine::checkpoint::page_table::{FANOUT, PageEntry};
    use crate::engine::checkpoint::retention::{NAME_MAX, PINS_MAX, Pin, RestoreBase, RetainedRange};

    #[test]
    fn a_manifest_that_an_open_would_refuse_or_misread_gives_no_record() {
        let pin =
            |name: &str| Pin { name: name.into(), lsn: Lsn(8), wall_us: 0, age_us: 0, base: Lsn(8), redo: Lsn(8) };
        let base = |lsn| RestoreBase { lsn: Lsn(lsn), redo: Lsn(8), ..RestoreBase::default() };
        let part_of_frame = RetainedRange { range: LogRange { from: Lsn(0), to: Lsn(8) }, since: Lsn(8) };
        type Row<'a> = (&'a dyn Fn(&mut Manifest), bool);
        let rows: [Row<'_>; 10] = [
            (&|m| m.past.bases = vec![base(16)], true),
            (&|m| m.past.bases = vec![base(16), base(24)], false),
            (&|m| m.past.bases = vec![base(0), base(24)], false),
            (&|m| m.past.pins = vec![pin("monday"); PINS_MAX], true),
            (&|m| m.past.pins = vec![pin("monday"); PINS_MAX + 1], false),
            (&|m| m.past.pins = vec![pin(&"n".repeat(NAME_MAX + 1))], false),
            (&|m| m.past.pins = vec![pin("\u{1}no fork")], false),
            (&|m| m.past.retained = vec![part_of_frame], false),
            (&|m| m.root.runs = vec![Lsn(8); pending::RUNS_MAX + 1], false),
            (&|m| m.next_page = format::NUMBER_LIMIT, false),
        ];
        for (row, (change, is_valid)) in rows.into_iter().enumerate() {
            let mut manifest = Manifest::first(Lsn(4096));
            change(&mut manifest);
            for keyring in [None, Some(&b"keys"[..])] {
                assert_eq!(CheckpointRecord::manifest(&manifest, keyring).is_ok(), is_valid, "row {row}");
            }
        }
    }

    #[test]
    fn a_node_that_is_too_long_and_a_run_out_of_order_give_no_record() {
        let node = |len| CheckpointRecord::node(0, 0, &vec![8; len as usize]).is_ok();
        assert_eq!([node(0), node(FANOUT), node(FANOUT + 1)], [true, true, false]);
        let run = |pages: [u64; 2]| CheckpointRecord::run(0, &pages.map(|page| (PageId(page), PageEntry::default())));
        assert_eq!([[1, 2], [1, 1], [1, PageId::LIMIT]].map(|pages| run(pages).is_ok()), [true, false, false]);
    }
}
