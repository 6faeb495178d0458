//! Turns a checkpoint's manifest into a log record, and back. In an encrypted volume the record begins with an
//! unencrypted *preamble*, which holds the keyring and an *outline* of the manifest: the redo point, the epochs and the
//! freed ranges. That is all that recovery and repair need. The outline's `pages` field stores the form of cold log.

use crate::base::cold::Cold;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::format::record::{RecordFields, RecordKind};
use bytes::{Buf, Bytes};

/// Splits a manifest record's payload into the keyring, the outline, and the body after the preamble.
fn split_preamble<'a>(fields: &RecordFields, payload: &'a [u8]) -> Option<[&'a [u8]; 3]> {
    let (mut preamble, body) = payload.split_at_checked(fields.preamble_len())?;
    let [_, keyring, outline] = [(); 3].map(|()| preamble.try_get_u32_le().ok());
    Some([preamble.split_off(..keyring? as usize)?, preamble.split_off(..outline? as usize)?, body])
}

/// The keyring in a manifest's record; `None` if the volume is not encrypted.
pub fn keyring<'a>(fields: &RecordFields, payload: &'a [u8]) -> Option<&'a [u8]> {
    split_preamble(fields, payload).map(|[keyring, ..]| keyring)
}

impl Manifest {
    /// Encodes the manifest as the fields and payload of a log record.
    pub(super) fn to_record(&self, keyring: Option<&[u8]>) -> (RecordFields, Bytes) {
        let fields = RecordFields { kind: RecordKind::Manifest, prev: self.rewound, ..RecordFields::filler() };
        let Some(keyring) = keyring else {
            return (RecordFields { depth: self.cold.number(), ..fields }, self.encode());
        };
        let mut body = self.clone();
        let history = std::mem::take(&mut body.history);
        let freed = std::mem::take(&mut body.freed);
        let outline =
            Manifest { history, freed, pages: self.cold.number().into(), ..Manifest::first(self.redo) }.encode();
        let len = (12 + keyring.len() + outline.len()).next_multiple_of(8);
        let lengths = [len, keyring.len(), outline.len()].map(|len| (len as u32).to_le_bytes());
        let mut payload = [lengths.as_flattened(), keyring, &outline].concat();
        payload.resize(len, 0);
        payload.extend_from_slice(&body.encode());
        (RecordFields { offset: len as u32, ..fields }, payload.into())
    }

    /// Decodes the manifest in a record. Returns only the outline if the record was read without a key.
    pub fn of_record(fields: &RecordFields, payload: &[u8]) -> Option<Manifest> {
        if fields.preamble_len() == 0 {
            let manifest = Manifest::decode(payload)?;
            if fields.kind != RecordKind::Manifest {
                return None;
            }
            return Some(Manifest { cold: Cold::from_number(fields.depth.into()).unwrap_or_default(), ..manifest });
        }
        let [_, outline, body] = split_preamble(fields, payload)?;
        let outline = Manifest::decode(outline)?;
        let cold = Cold::from_number(outline.pages).unwrap_or_default();
        if body.is_empty() {
            return Some(Manifest { pages: 0, cold, ..outline });
        }
        Some(Manifest { history: outline.history, freed: outline.freed, cold, ..Manifest::decode(body)? })
    }
}
