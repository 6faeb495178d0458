//! Changes the keys of an open volume, in steps that a crash may cut anywhere (I66: see the protocol page).
//!
//! 1. A manifest with the new keyring is named. It is sealed with the old data key, so both keyrings open it.
//! 2. A filler is acknowledged. So no other writer has claimed the volume, and each later one finds that manifest.
//! 3. The new data key is used from the log's end on.
//! 4. Another manifest records that address. Behind it the old key no longer counts.

use crate::base::lsn::Lsn;
use crate::config::keys::Keys;
use crate::engine::format::sealed::Run;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::{KeyList, Keyring, PLAIN};
use crate::engine::seal::sealer::Sealer;
use crate::engine::writer::Writer;
use crate::error::{HistoryError, KeyError};
use crate::health::event::Action;
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The key that records are sealed with, and the change of keys under way.
pub(crate) struct WriterKeys {
    /// It is read and changed under the append lock.
    pub sealer: ArcSwapOption<Sealer>,
    /// The keys in the named manifest.
    pub named: Mutex<Option<KeyList>>,
    change: Mutex<Option<RekeyUnderWay>>,
}

struct RekeyUnderWay {
    sealer: Arc<Sealer>,
    /// The end of the filler of step 2.
    filler: Option<Lsn>,
}

impl WriterKeys {
    /// A change that was cut begins again at step 1. `sealer` is of the newest key.
    pub fn new(key_store: &KeyStore, sealer: Option<Sealer>) -> WriterKeys {
        let (mut sealer, mut named, mut change) = (sealer, key_store.list(), None);
        if let Some(ring) = key_store.ring()
            && let Some(&(key, _)) = ring.list.older.iter().find(|(_, until)| *until == Lsn::MAX)
            && let Some(new) = sealer.take()
        {
            let old = ring.key_at(key, Lsn::NONE).filter(|_| key != PLAIN);
            sealer = old.map(|old| Sealer::of(Run { key, ..new.run }, old, ring.list.newest.log));
            (named, change) = (None, Some(RekeyUnderWay { sealer: Arc::new(new), filler: None }));
        }
        WriterKeys { sealer: ArcSwapOption::from_pointee(sealer), named: Mutex::new(named), change: Mutex::new(change) }
    }

    /// Begins a change. False if another one is under way.
    pub fn begin(&self, w: &Writer, new: &Keyring) -> Result<bool, KeyError> {
        w.key_store().check_key()?;
        let mut change = self.change.lock();
        if change.is_some() {
            return Ok(false);
        }
        // No checkpoint can begin to pin a fork until the key store has the new keys.
        let running = w.checkpointer.running.lock();
        w.check_no_named_forks(running.as_ref())?;
        let ring = new.clone().after(w.key_store().ring().as_deref(), w.replication.kept_from())?;
        *change = Some(RekeyUnderWay { sealer: Arc::new(Sealer::begin(&ring, w.epoch)?), filler: None });
        w.key_store().set_ring(Some(ring));
        Ok(true)
    }

    /// Does the next step without waiting. Returns whether a change is under way.
    pub fn step(&self, w: &Writer) -> bool {
        let mut change = self.change.lock();
        let Some(ring) = w.key_store().ring().filter(|_| !w.reads.closed.load(Ordering::SeqCst)) else { return false };
        if self.named.lock().as_ref() != Some(&ring.list) {
            w.checkpointer.begin(w);
            return true;
        }
        let Some(RekeyUnderWay { sealer, filler }) = &mut *change else { return false };
        match filler {
            None => *filler = w.appender.append_padding(w, 0),
            Some(end) if w.tickets.vdl() < *end => (),
            Some(_) => {
                let append = w.log_buffer.lock();
                self.sealer.store(Some(sealer.clone()));
                w.key_store().set_ring(Some(ring.switched(append.tail())));
                *change = None;
            }
        }
        true
    }
}

impl Writer {
    pub fn key_store(&self) -> &Arc<KeyStore> {
        &self.reads.pages.reader.key_store
    }

    /// See [`Volume::rekey`](crate::Volume::rekey).
    pub fn rekey(&self, keys: &Keys) -> Result<(), HistoryError> {
        self.check_open()?;
        self.check_keys_may_change()?;
        self.rekey_to(&Keyring::new(self.geometry.log, keys)?)?;
        *self.key_store().user_keys.lock() = Some(keys.clone());
        Ok(())
    }

    /// Makes a new keyring the volume's, and waits until that is durable.
    pub fn rekey_to(&self, ring: &Keyring) -> Result<(), HistoryError> {
        let deadline = self.history_deadline();
        self.checkpointer.wait(self, deadline, || Ok(self.keys.begin(self, ring)?.then_some(())))?;
        let ended = self.checkpointer.wait(self, deadline, || Ok((!self.keys.step(self)).then_some(())));
        // A close ends the steps, too.
        let ended = ended.and_then(|()| Ok(self.check_open()?)).map_err(HistoryError::after_begin);
        self.record(Action::KeyChanged, &ring.list.ids().join(" "), ended.as_ref().err().map(ToString::to_string));
        ended
    }
}
