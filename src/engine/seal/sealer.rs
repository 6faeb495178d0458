//! Encrypts and decrypts the records of one *run*: everything that one open volume writes under one data key.
//!
//! The nonce is the LSN. A run uses no address twice, and its key depends on a random number. So diverging copies of a
//! volume use different keys.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::secret::Secret;
use crate::engine::format::record::{self, Cpl, HEADER, Record, RecordFault, RecordFields};
use crate::engine::format::sealed::{self, EncryptionRun, OVERHEAD, SealedParts};
use crate::engine::seal::cipher::{self, Nonce};
use crate::engine::seal::keyring::Keyring;
use crate::error::KeyError;
use bytes::Bytes;
use uuid::Uuid;

pub struct Sealer {
    pub run: EncryptionRun,
    key: Secret,
}

fn nonce(lsn: Lsn) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&lsn.0.to_le_bytes());
    nonce
}

impl Sealer {
    /// Creates a sealer for a new encryption run. Its key is derived from the newest data key and a random number.
    pub fn begin(ring: &Keyring, epoch: u64) -> Result<Sealer, KeyError> {
        let mut drawn = [0; 8];
        cipher::draw(&mut drawn)?;
        seeded_bug!(RunNotDrawn: drawn = [0; 8]);
        Ok(Sealer::of(EncryptionRun { key: ring.list.newest.number, drawn, epoch }, &ring.newest, ring.list.newest.log))
    }

    pub fn of(run: EncryptionRun, data_key: &Secret, log: Uuid) -> Sealer {
        let salt = [run.drawn, run.epoch.to_le_bytes()];
        Sealer { run, key: cipher::derive(data_key, salt.as_flattened(), &[b"quorate record 1", log.as_bytes()]) }
    }

    /// Like [`record::encode`], but encrypts, and `out` is longer by [`OVERHEAD`]. `out` never holds plaintext, because
    /// other processes can read it.
    pub fn encode(&self, out: &mut [u8], seed: u32, lsn: Lsn, fields: &RecordFields, cpl: Option<Cpl>, payload: &[u8]) {
        let (preamble, payload) = payload.split_at(fields.preamble_len());
        let mut plain = vec![0; out.len() - OVERHEAD - preamble.len()];
        record::encode_unchecked(&mut plain, lsn, self.run.epoch, fields, cpl, payload);
        let text = &mut plain[HEADER - OVERHEAD..];
        sealed::encode(out, seed, (lsn, self.run), cpl, preamble, |associated| {
            (cipher::seal(&self.key, &nonce(lsn), associated, text), text)
        });
    }

    /// Decrypts a record, and calls `f` with it. `f` also gets the buffer that holds the payload, unless the payload
    /// begins with an unencrypted part (a preamble).
    pub fn open<R>(
        &self,
        outer: &Record<'_>,
        f: impl FnOnce(&Record<'_>, Option<&Bytes>) -> R,
    ) -> Result<R, RecordFault> {
        let parts = SealedParts::of(outer.payload)?;
        // The decrypted record takes its checksum, length, LSN and epoch from the encrypted record that contains it.
        let mut plain = [&outer.payload[..HEADER - OVERHEAD], parts.text].concat();
        let text = &mut plain[HEADER - OVERHEAD..];
        cipher::open(&self.key, &nonce(outer.lsn), &parts.associated(), text, &parts.tag).ok_or(RecordFault::Seal)?;
        let plain = Bytes::from(plain);
        let inner = Record { len: outer.len, ..record::decode_checked(&plain)? };
        if parts.preamble.is_empty() {
            return Ok(f(&inner, Some(&plain)));
        }
        Ok(f(&Record { payload: &[parts.preamble, inner.payload].concat(), ..inner }, None))
    }
}
