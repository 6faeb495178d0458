//! Targets for the decoders: arbitrary bytes, arbitrary bytes behind a right checksum, and encoded values.

use super::fix_checksum;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::page_table;
use crate::engine::format::chain_steps::ChainSteps;
use crate::engine::format::record::{self, Cpl, RecordFields, RecordKind};
use crate::engine::format::superblock::{PLACE, Superblock};
use crate::engine::format::{group, pack, sealed, tail_file};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::seal::keyring::KeyList;
use arbitrary::Unstructured;

const SEED: u32 = 7;

/// Decodes records, groups, manifests, page-table nodes and tail files.
pub fn record(data: &[u8]) {
    let at = record::claimed_lsn(data).filter(|l| l.0 < format::NUMBER_LIMIT).unwrap_or_default();
    let _ = record::decode(data, at, SEED);
    let _ = pack::unpack(data);
    assert!(pack::pack(data).is_none_or(|packed| pack::unpack(&packed).as_deref() == Some(data)));
    let mut fixed = data.to_vec();
    let len = record::claimed_len(data).map_or(data.len(), |l| data.len().min(l as usize));
    fix_checksum(&mut fixed[..len], 0, SEED);
    let _ = KeyList::decode(uuid::Uuid::nil(), data);
    let decoded = record::decode(&fixed, at, SEED).ok();
    let _ = decoded.map(|r| sealed::without_key(&r)).map(|r| Manifest::of_record(&r.fields, r.payload));
    if let Some(r) = decoded.filter(|r| r.fields.kind != RecordKind::Sealed) {
        let mut again = vec![0xEE; r.len as usize];
        record::encode(&mut again, SEED, r.lsn, r.epoch, &r.fields, r.cpl, r.payload);
        assert_eq!(record::decode(&again, at, SEED), Ok(r));
        if r.fields.kind == RecordKind::Manifest
            && let Some(manifest) = Manifest::decode(r.payload)
        {
            assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
        }
    }
    groups(data);
    if let Some(manifest) = Manifest::decode(data) {
        assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
    }
    if page_table::is_node(data) {
        assert!(page_table::numbers(data).len() as u64 <= page_table::FANOUT);
        let _ = page_table::entry(data, data.len());
    }
    let _ = tail_file::decode(data, uuid::Uuid::nil());
    let _ = written(Unstructured::new(data));
}

/// Verifies a group at the address that its bytes claim, also with the checksums of its header and its first records
/// put right.
fn groups(data: &[u8]) {
    let mut bytes = data.to_vec();
    let Some(at) =
        bytes.get(8..16).and_then(|b| b.try_into().ok()).map(|b| Lsn(u64::from_le_bytes(b) % format::NUMBER_LIMIT))
    else {
        return;
    };
    let _ = group::verify(&bytes, at, SEED, |_| ());
    bytes[4..8].copy_from_slice(b"QGRP");
    if bytes.len() >= group::HEADER {
        fix_checksum(&mut bytes[..group::HEADER], 0, SEED);
    }
    let mut from = group::HEADER.min(bytes.len());
    while let Some(len) = record::claimed_len(&bytes[from..]).map(|l| l as usize).filter(|l| *l <= bytes.len() - from) {
        fix_checksum(&mut bytes[from..from + len], 0, SEED);
        from += len;
    }
    let mut end = at + group::HEADER as u64;
    if let Ok(sum) = group::verify(&bytes, at, SEED, |r| {
        assert_eq!(r.lsn, end, "records tile the group");
        end = r.end();
    }) {
        assert_eq!(end, at + sum.header.len);
        assert!(sum.cpl_end.is_none_or(|c| c <= end));
    }
}

/// An encoded record decodes to the same values, and does not decode when one bit is changed.
fn written(mut u: Unstructured<'_>) -> arbitrary::Result<()> {
    let lsn = |u: &mut Unstructured<'_>| u.arbitrary::<u64>().map(|n| Lsn(n % format::NUMBER_LIMIT));
    let kinds = [
        RecordKind::Image,
        RecordKind::Delta,
        RecordKind::Free,
        RecordKind::Filler,
        RecordKind::Table,
        RecordKind::Manifest,
    ];
    let mut fields = RecordFields {
        kind: *u.choose(&kinds)?,
        depth: u.arbitrary()?,
        offset: u.arbitrary()?,
        ranges: 0,
        page: u.arbitrary::<u64>()? % PageId::LIMIT,
        prev: lsn(&mut u)?,
        base: lsn(&mut u)?,
        original_lsn: Lsn::NONE,
        steps: ChainSteps::NONE,
        packed: false,
    };
    // A relocated record has its original LSN in place of a base.
    if matches!(fields.kind, RecordKind::Image | RecordKind::Delta) && fields.base.0 % 2 == 1 {
        (fields.base, fields.original_lsn) = (Lsn::NONE, fields.base);
    }
    if fields.kind == RecordKind::Delta && fields.prev.0 > 1 << 20 && usize::from(fields.depth) <= ChainSteps::MAX + 1 {
        fields.steps = (1..usize::from(fields.depth)).fold(ChainSteps::NONE, |steps, above| steps.above(above - 1, 72));
    }
    let (at, epoch) = (lsn(&mut u)?, lsn(&mut u)?.0);
    let cpl = if u.arbitrary()? { Some(Cpl { wall_us: u.arbitrary()?, vdl: lsn(&mut u)? }) } else { None };
    let (padding, flip) = (u.int_in_range(0..=7)?, u.arbitrary::<u32>()? as usize);
    let payload = u.take_rest();
    let body = ChainSteps::encoded_len(fields.steps.len()) + payload.len();
    let len = record::encoded_len(body, cpl.is_some()) as usize + 8 * padding;
    let mut bytes = vec![0xEE; len];
    record::encode(&mut bytes, SEED, at, epoch, &fields, cpl, payload);
    let read = record::decode(&bytes, at, SEED).expect("an encoded record decodes");
    assert_eq!((read.fields, read.cpl, read.payload, read.epoch), (fields, cpl, payload, epoch));
    bytes[flip / 8 % len] ^= 1 << (flip % 8);
    assert!(record::decode(&bytes, at, SEED).is_err(), "a flipped bit is noticed");
    Ok(())
}

/// Decodes a superblock file: as it is, and with magic, format version and checksum of each copy put right.
pub fn superblock(data: &[u8]) {
    check(data);
    let mut file = data.to_vec();
    file.resize(2 * PLACE, 0);
    for at in [0, PLACE] {
        let place = &mut file[at..at + PLACE];
        place[..8].copy_from_slice(b"QUORSUPR");
        fix_checksum(place, 8, 0);
    }
    check(&file);
    for at in [0, PLACE] {
        let place = &mut file[at..at + PLACE];
        place[12..16].copy_from_slice(&format::VERSION.to_le_bytes());
        place[16..24].fill(0);
        place[104..112].copy_from_slice(&format::LAL.to_le_bytes());
        fix_checksum(place, 8, 0);
    }
    check(&file);
}

fn check(file: &[u8]) {
    assert!([0, PLACE].contains(&Superblock::next_place(&Superblock::places(file)).0));
    let Ok(mut newest) = Superblock::newest(file) else { return };
    let bytes = newest.encode().expect("a decoded superblock fits into its place");
    assert_eq!(bytes.len(), PLACE);
    // Encoding leaves out the epochs that redo does not need.
    newest.history =
        EpochHistory::from_entries(newest.history.since(newest.redo).to_vec()).expect("the rest is a valid history");
    assert_eq!(Superblock::decode(&bytes), Ok(newest));
}
