//! Changes the keys of an open volume, in steps that a crash may interrupt anywhere (I66).
//!
//! 1. The superblocks reference a manifest with the new keyring. It is encrypted with the old data key, so both
//!    keyrings open it.
//! 2. A filler is acknowledged. So no other writer has claimed the volume, and every later writer finds that manifest.
//! 3. The new data key is used from the end of the log on.
//! 4. Another manifest records that address. The old key is valid only below it.
//!
//! A backup uploads no unencrypted page of a volume that has a key, and one that runs without a key is locked out by step 1.
//! So the first key waits until the backup has all pages, and no page is appended from then until step 3. After a crash,
//! the next open finishes the change before it accepts commits.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::config::keys::Keys;
use crate::engine::format::sealed::EncryptionRun;
use crate::engine::seal::family::ForkKey;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::{KeyList, Keyring, PLAIN};
use crate::engine::seal::sealer::Sealer;
use crate::engine::writer::Writer;
use crate::engine::writer::append::Appender;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::past::timeline::{PagePause, Timeline};
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::{HistoryError, KeyError};
use crate::health::event::Action;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The keys with which a writer starts.
pub(crate) struct KeysAtOpen {
    /// The key that encrypts records.
    pub sealer: Option<Sealer>,
    /// The keys listed in the manifest that the superblocks reference.
    pub named: Option<KeyList>,
    /// The new key of an interrupted key change.
    pub next: Option<Sealer>,
}

/// The change of keys under way.
pub(crate) struct WriterKeys {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
    timeline: Arc<Timeline>,
    checkpointer: Arc<Checkpointer>,
    change: Mutex<Option<RekeyUnderWay>>,
}

struct RekeyUnderWay {
    sealer: Arc<Sealer>,
    /// The end of a filler record that must be acknowledged before the new key may be used.
    filler: Option<Lsn>,
}

impl KeysAtOpen {
    /// Chooses the keys with which a writer starts. `sealer` encrypts with the newest key. If a key change was
    /// interrupted, the writer restarts it by writing a manifest with the new keyring.
    pub fn new(key_store: &KeyStore, sealer: Option<Sealer>) -> KeysAtOpen {
        let mut sealer = sealer;
        let mut named = key_store.list();
        let mut next = None;
        if let Some(ring) = key_store.ring()
            && let Some(&(key, _)) = ring.list.older.iter().find(|(_, until)| *until == Lsn::MAX)
            && let Some(new) = sealer.take()
        {
            let old = if key == PLAIN { None } else { ring.key_at(key, Lsn::NONE) };
            sealer = old.map(|old| Sealer::of(EncryptionRun { key, ..new.run }, old, ring.list.newest.log));
            named = None;
            next = Some(new);
        }
        KeysAtOpen { sealer, named, next }
    }
}

impl Writer {
    /// Waits twice for at most `timeout` until the backup has the whole log. No page is appended until the result is dropped.
    /// `None` if the backup has not caught up.
    pub fn pause_until_shipped(&self, timeout: Duration) -> Option<PagePause<'_>> {
        let wait = || self.backup.wait_shipped(self.appender.appended(), timeout).ok();
        // Commits go on during the first wait, so a backup that is far behind or failing holds none of them up.
        wait()?;
        let pause = self.timeline.pause_pages();
        // `tail` takes the append lock, so every MTR that has not seen the pause lies below it.
        self.log_buffer.wait_published(self.log_buffer.tail(), self.options.stall_max).then_some(())?;
        self.replication.poll();
        wait()?;
        Some(pause)
    }
}

impl WriterKeys {
    /// If a key change was interrupted, `next` is its new key.
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        appender: Arc<Appender>,
        timeline: Arc<Timeline>,
        checkpointer: Arc<Checkpointer>,
        next: Option<Sealer>,
    ) -> WriterKeys {
        let change = next.map(|sealer| RekeyUnderWay { sealer: Arc::new(sealer), filler: None });
        WriterKeys { core, replication, appender, timeline, checkpointer, change: Mutex::new(change) }
    }

    /// Starts a key change. Returns false if another one is under way.
    pub fn begin(&self, new: &Keyring) -> Result<bool, KeyError> {
        self.core.key_store().check_key()?;
        let mut change = self.change.lock();
        if change.is_some() {
            return Ok(false);
        }
        let present = self.core.key_store().ring();
        // There is nothing to change if the volume already has the new data key. That can happen to a fork, because it
        // takes its data key from its root volume.
        if present.as_ref().is_some_and(|present| present.newest.key() == new.newest.key()) {
            return Ok(true);
        }
        // Hold the checkpoint lock until the key store has the new keys. Otherwise a checkpoint could meanwhile begin
        // to pin a state for a fork (I99).
        let _running = self.checkpointer.running();
        let ring = new.clone().after(present.as_deref(), self.replication.kept_from(), self.core.geometry.is_fork)?;
        *change = Some(RekeyUnderWay { sealer: Arc::new(Sealer::begin(&ring, self.core.epoch)?), filler: None });
        self.core.key_store().set_ring(Some(ring));
        Ok(true)
    }

    /// Does the next step of a key change without waiting. Returns whether a key change is under way.
    pub fn step(&self) -> bool {
        let mut change = self.change.lock();
        let Some(ring) = self.core.key_store().ring() else { return false };
        if self.core.reads.closed.load(Ordering::SeqCst) {
            return false;
        }
        if !self.checkpointer.has_referenced(&ring.list) {
            self.checkpointer.begin();
            return true;
        }
        let Some(RekeyUnderWay { sealer, filler }) = &mut *change else { return false };
        match filler {
            None => *filler = self.appender.append_padding(0),
            Some(end) if self.core.tickets.vdl() < *end => (),
            Some(_) => {
                let append = self.core.log_buffer.lock();
                self.appender.set_sealer(&append, sealer.clone());
                self.core.key_store().set_ring(Some(ring.switched(append.tail())));
                *change = None;
            }
        }
        true
    }

    /// Whether the volume is a fork, or has named forks.
    pub fn is_in_family(&self) -> bool {
        self.core.geometry.is_fork || self.timeline.retention().named_forks().next().is_some()
    }

    /// Whether this volume is a fork that still needs its root volume's keys. That is so if the fork's keys differ from
    /// the keys that the root had when the fork was opened.
    pub fn lacks_keys_of_root(&self) -> bool {
        let own = self.core.key_store().list();
        self.core.reads.root_keyring().is_some_and(|root| !ForkKey::of(own.as_ref(), Some(&root.list)).is_as_root())
    }

    /// Gives a fork that was just opened the newest data key of its root.
    pub fn take_key_of_root(&self) -> Result<(), HistoryError> {
        let root = self.core.reads.root_keyring().ok_or(KeyError::NotSealed)?;
        if root.list.newest.number == self.core.key_store().newest_number() {
            return Ok(());
        }
        let keys = self.core.key_store().user_keys.lock().clone();
        self.rekey_to(&root.of_fork(self.core.geometry.log, keys.as_ref()))
    }

    /// Does the part of [`Volume::rekey`](crate::Volume::rekey) that concerns this volume.
    pub fn rekey(&self, keys: &Keys) -> Result<(), HistoryError> {
        self.core.check_open()?;
        self.core.check_keys_may_change()?;
        self.rekey_to(&Keyring::new(self.core.geometry.log, keys)?)?;
        *self.core.key_store().user_keys.lock() = Some(keys.clone());
        Ok(())
    }

    /// Makes a new keyring the volume's, and waits until that is durable.
    pub fn rekey_to(&self, ring: &Keyring) -> Result<(), HistoryError> {
        let deadline = self.core.history_deadline();
        self.checkpointer.wait(deadline, || Ok(self.begin(ring)?.then_some(())))?;
        let ended = self.checkpointer.wait(deadline, || Ok((!self.step()).then_some(())));
        // The wait above also ends if the volume is closed before the key change is complete, so check for a close.
        let ended = ended.and_then(|()| Ok(self.core.check_open()?)).map_err(HistoryError::after_begin);
        self.replication.record(
            Action::KeyChanged,
            &ring.list.ids().join(" "),
            ended.as_ref().err().map(ToString::to_string),
        );
        ended
    }
}
