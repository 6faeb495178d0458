//! Reads and writes the secrets of `quorate serve`, and keeps them and the secret settings encrypted with
//! the volume's newest data key.

use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::settings::SettingValues;
use crate::engine::seal::keyring::Keyring;
use crate::engine::seal::secret_text;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::record::MetadataSlots;
use crate::engine::slot::side::{secret_files, stored_settings};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{HistoryError, SettingsError};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
#[cfg(feature = "cli")]
use {
    crate::engine::seal::key_store::KeyStore,
    crate::engine::slot::side::secret_files::SecretFile,
    crate::{error::OpenError, volume::view::View},
    arc_swap::ArcSwap,
    std::sync::Arc,
};

/// Encrypts the secrets that are plain or have an older data key. A disk that is away is left for a later call.
pub(super) fn renew(volume: &OpenVolume) -> Result<(), HistoryError> {
    let (Some(azs), Some(ring)) = (volume.azs(), volume.writer.key_store().ring()) else { return Ok(()) };
    // A volume in one directory has its secrets beside the AZs.
    let single = azs.paths.single();
    let paths: Vec<PathBuf> = azs.present().into_iter().flatten().cloned().chain(single.map(Into::into)).collect();
    let dirs = SideDirs::of_any(&paths).waiting_as_usual();
    let settings = renew_settings(volume, azs, &ring);
    let answers = with_short_timeout(|| dirs.each(move |dir| secret_files::renew(&**dir, &ring)));
    let mut failures = paths.into_iter().zip(answers).filter_map(|(path, answer)| Some((path, answer.err()?)));
    match failures.find(|(_, e)| !matches!(e.kind(), ErrorKind::NotFound | ErrorKind::TimedOut)) {
        Some((path, source)) => Err(HistoryError::Secrets { path, source }),
        None => settings.map_err(|e| HistoryError::Secrets { path: azs.paths[0].clone(), source: io::Error::other(e) }),
    }
}

/// A crash leaves the old settings in some slots at most, and the next open gives those the new ones.
fn renew_settings(volume: &OpenVolume, azs: &Azs, ring: &Keyring) -> Result<(), SettingsError> {
    let id = volume.writer.geometry.volume;
    let slots = MetadataSlots::of_slots(azs.slots(), azs.file_mode).of_volume(id);
    let live = volume.writer.replicator().quorum().live();
    let Ok(stored) = slots.clone().read_briefly().settings() else { return Ok(()) };
    let seal = |settings: &mut SettingValues| {
        secret_text::seal_settings(ring, settings);
        Ok::<(), Infallible>(())
    };
    let mut sealed = stored.clone();
    secret_text::seal_settings(ring, &mut sealed);
    if sealed == stored {
        return Ok(());
    }
    stored_settings::change(slots, live, seal).map(drop)
}

/// The secrets in a volume's directories. The default has no directory. Clones share their keys.
#[cfg(feature = "cli")]
#[derive(Clone, Default)]
pub struct Secrets {
    directories: Vec<PathBuf>,
    keys: Arc<ArcSwap<KeyStore>>,
}

#[cfg(feature = "cli")]
impl Secrets {
    /// `view` is one of the volume in these directories, and provides its keys.
    pub fn new(directories: &[PathBuf], view: &View) -> Secrets {
        let secrets = Secrets { directories: directories.into(), ..Secrets::default() };
        secrets.follow(view);
        secrets
    }

    /// From now on uses the keys of the view's handle, also after they change.
    pub fn follow(&self, view: &View) {
        self.keys.store(view.state().reads().pages.reader.key_store.clone());
    }

    /// The volume's directories.
    pub fn directories(&self) -> &[PathBuf] {
        &self.directories
    }

    /// The secrets in only one of the directories.
    pub fn only(&self, directory: &std::path::Path) -> Secrets {
        Secrets { directories: vec![directory.into()], keys: self.keys.clone() }
    }

    /// Whether secrets are stored encrypted.
    pub fn are_encrypted(&self) -> bool {
        self.keys.load().list().is_some()
    }

    /// Whether the volume's data keys are at hand.
    pub fn has_keys(&self) -> bool {
        self.keys.load().ring().is_some()
    }

    /// Decrypts the secret settings. One whose key is not at hand stays encrypted.
    pub fn open_settings(&self, settings: &mut SettingValues) {
        let ring = self.keys.load().ring();
        secret_text::convert_settings(settings, |name, it| secret_text::open(ring.as_deref(), name, &it).unwrap_or(it));
    }

    /// Encrypts the secret settings with the newest data key, if that is at hand.
    pub fn seal_settings(&self, settings: &mut SettingValues) {
        if let Some(ring) = self.keys.load().ring() {
            secret_text::seal_settings(&ring, settings);
        }
    }

    /// Reads a secret from each directory, with `None` where it is missing. A hung disk yields an error soon after another
    /// disk has returned the file.
    pub fn read(&self, name: &'static str) -> Vec<io::Result<Option<String>>> {
        let answers = SideDirs::of_any(&self.directories)
            .each(move |dir| SecretFile(name).load(&**dir)?.ok_or(ErrorKind::NotFound.into()));
        let ring = self.keys.load().ring();
        let text = |answer: io::Result<String>| match answer {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            answer => secret_text::open(ring.as_deref(), name, &answer?).map(Some).ok_or_else(|| {
                io::Error::new(ErrorKind::InvalidData, "it is damaged, or encrypted with a key that this volume lacks")
            }),
        };
        answers.into_iter().map(text).collect()
    }

    /// Writes a secret durably to each directory that can be written.
    ///
    /// # Errors
    /// No directory can be written, or the volume is encrypted and was opened without a key.
    pub fn write(&self, name: &'static str, text: &str) -> Result<(), OpenError> {
        let keys = self.keys.load();
        keys.check_key()?;
        let stored: String = keys.ring().map_or_else(|| text.into(), |ring| secret_text::seal(&ring, name, text));
        Ok(SideDirs::of_any(&self.directories).change(move |dir| dir.write_secret(name, &stored)).map(drop)?)
    }

    /// Encrypts the secrets with the newest data key. A writer does this by itself, and a standby does not.
    ///
    /// # Errors
    /// No directory can be written.
    pub fn renew(&self) -> Result<(), OpenError> {
        let Some(ring) = self.keys.load().ring() else { return Ok(()) };
        Ok(SideDirs::of_any(&self.directories).change(move |dir| secret_files::renew(&**dir, &ring)).map(drop)?)
    }
}
