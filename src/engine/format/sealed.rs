//! The layout of an encrypted (sealed) record. First comes a header with the fields that recovery and repair need. In a
//! manifest, an unencrypted *preamble* follows. Last comes the ciphertext of an ordinary record, without that record's
//! first 24 bytes.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::record::{self, Cpl, HEADER, Record, RecordFault, RecordFields, RecordKind};
use std::borrow::Cow;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Encryption makes a record longer by this many bytes.
pub const OVERHEAD: usize = 40;
/// The record kinds of an encrypted record without a preamble (an unencrypted start of the payload), and with one.
pub const KINDS: [u8; 2] = [KIND_WITHOUT_PREAMBLE, KIND_WITH_PREAMBLE];
const KIND_WITHOUT_PREAMBLE: u8 = 7;
const KIND_WITH_PREAMBLE: u8 = 8;
/// The range of header bytes that the authentication tag covers.
const ASSOCIATED: std::ops::Range<usize> = 4..48;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawSealed {
    crc: U32,
    len: U32,
    lsn: U64,
    epoch: U64,
    kind: u8,
    ends_mtr: u8,
    reserved: [u8; 2],
    key: U32,
    drawn: [u8; 8],
    vdl: U64,
    tag: [u8; 16],
}

/// Identifies the key with which a record is encrypted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EncryptionRun {
    /// The number of the data key.
    pub key: u32,
    pub drawn: [u8; 8],
    pub epoch: u64,
}

/// The parts of an encrypted record.
pub struct SealedParts<'a> {
    header: &'a RawSealed,
    pub run: EncryptionRun,
    pub tag: [u8; 16],
    pub preamble: &'a [u8],
    pub text: &'a [u8],
}

impl<'a> SealedParts<'a> {
    pub fn of(record: &'a [u8]) -> Result<SealedParts<'a>, RecordFault> {
        let (header, body) = RawSealed::ref_from_prefix(record).map_err(|_| RecordFault::Short)?;
        // A preamble (the unencrypted start of a manifest) begins with its own length.
        let len = match body.first_chunk() {
            Some(len) if header.kind == KIND_WITH_PREAMBLE => u32::from_le_bytes(*len),
            _ => 0,
        };
        let parts = body.split_at_checked(len as usize).filter(|(_, text)| text.len() >= OVERHEAD);
        let (preamble, text) = parts.ok_or(RecordFault::Length)?;
        let run = EncryptionRun { key: header.key.get(), drawn: header.drawn, epoch: header.epoch.get() };
        Ok(SealedParts { header, run, tag: header.tag, preamble, text })
    }

    pub fn associated(&self) -> Cow<'a, [u8]> {
        associated(self.header, self.preamble)
    }
}

fn associated<'a>(header: &'a RawSealed, preamble: &[u8]) -> Cow<'a, [u8]> {
    let header = &header.as_bytes()[ASSOCIATED];
    if preamble.is_empty() { header.into() } else { [header, preamble].concat().into() }
}

/// Fills `out` with an encrypted record. `seal` gets the associated data, and returns the tag and the ciphertext.
pub fn encode<'t>(
    out: &mut [u8],
    seed: u32,
    (lsn, run): (Lsn, EncryptionRun),
    cpl: Option<Cpl>,
    preamble: &[u8],
    seal: impl FnOnce(&[u8]) -> ([u8; 16], &'t [u8]),
) {
    let header = RawSealed {
        crc: U32::ZERO,
        len: U32::new(out.len() as u32),
        lsn: U64::new(lsn.0),
        epoch: U64::new(run.epoch),
        kind: if preamble.is_empty() { KIND_WITHOUT_PREAMBLE } else { KIND_WITH_PREAMBLE },
        ends_mtr: cpl.is_some().into(),
        reserved: [0; 2],
        key: U32::new(run.key),
        drawn: run.drawn,
        vdl: U64::new(cpl.map_or(0, |cpl| cpl.vdl.0)),
        tag: [0; 16],
    };
    let (tag, text) = seal(&associated(&header, preamble));
    out[..HEADER].copy_from_slice(RawSealed { tag, ..header }.as_bytes());
    out[HEADER..][..preamble.len()].copy_from_slice(preamble);
    out[HEADER + preamble.len()..].copy_from_slice(text);
    record::set_checksum(out, seed);
}

/// Decodes the header of an encrypted record whose checksum has been verified. The result's payload is the whole
/// record.
pub fn decode(record: &[u8]) -> Result<Record<'_>, RecordFault> {
    let RawSealed { lsn, epoch, ends_mtr, reserved, key, vdl, .. } = *SealedParts::of(record)?.header;
    if ends_mtr > 1 || reserved != [0; 2] || key.get() == 0 {
        return Err(RecordFault::Unknown);
    }
    if [lsn, epoch, vdl].iter().any(|number| number.get() >= format::NUMBER_LIMIT) {
        return Err(RecordFault::Range);
    }
    let fields = RecordFields { kind: RecordKind::Sealed, ..RecordFields::filler() };
    let cpl = (ends_mtr == 1).then(|| Cpl { wall_us: 0, vdl: Lsn(vdl.get()) });
    Ok(Record { lsn: Lsn(lsn.get()), len: record.len() as u64, epoch: epoch.get(), fields, cpl, payload: record })
}

/// Turns an encrypted manifest into a manifest record that holds only its unencrypted start, the preamble. Other
/// records are returned unchanged.
pub fn without_key<'a>(record: &Record<'a>) -> Record<'a> {
    if record.fields.kind != RecordKind::Sealed {
        return *record;
    }
    let payload = match SealedParts::of(record.payload) {
        Ok(parts) if !parts.preamble.is_empty() => parts.preamble,
        _ => return *record,
    };
    let fields = RecordFields { kind: RecordKind::Manifest, offset: payload.len() as u32, ..record.fields };
    Record { fields, payload, ..*record }
}
