//! Gives standby sites the primary's keys for TLS and tokens, so that clients still get in after a failover.
//!
//! The keys never enter the log, where forks, clones and restores would get them. The state only says which keys are right: it has
//! the authority's certificate and a fingerprint of the token key. The primary of an encrypted volume puts the keys into the table
//! of sites, encrypted, once a standby has reported there. Otherwise the user copies the files.

use crate::cli_error::CliError;
use crate::cluster::driver::DriverMessage;
use crate::cluster::endpoint::authority::{AUTHORITY_FILE, are_keys_of};
use crate::cluster::login::signed;
use crate::cluster::server::marker_files;
use crate::commands::backup;
use crate::commands::settings::Setting;
use crate::context::{note, warn};
use crate::server_files;
use crossbeam_channel::Sender;
use quorate::backup::{Bucket, Sites};
use quorate::side_files::{Secrets, TLS_KEYS, TOKEN_KEY};
use quorate::{ReadTxn, Volume};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The name of the token key's fingerprint among the shared settings.
pub const FINGERPRINT: &str = "token-key";
const SHARE_PERIOD: Duration = Duration::from_secs(5);
/// After this time the table is listed again, in case the versions after the known one were deleted.
const LIST_AFTER: Duration = Duration::from_secs(60);

fn copies(secrets: &Secrets, name: &'static str) -> Vec<Option<String>> {
    // A directory whose disk has failed has no say.
    secrets.read(name).into_iter().flatten().collect()
}

/// The primary's side.
pub struct SecretSender {
    pub volume: Volume,
    pub secrets: Secrets,
    /// PostgreSQL's tokens are signed. Those of the other servers lie in their data.
    pub signs_tokens: bool,
    pub driver: Sender<DriverMessage>,
}

impl SecretSender {
    /// Keeps the keys in the bucket `url` current until the result is dropped.
    pub fn start(self, url: String) -> Result<Sender<()>, CliError> {
        let (handle, dropped) = crossbeam_channel::bounded(0);
        crate::cluster::spawn("secrets", move || {
            let mut table = None;
            let mut fingerprint = signed::own_fingerprint(&self.secrets);
            let mut last_error = None;
            while dropped.recv_timeout(SHARE_PERIOD).is_err_and(|e| e.is_timeout()) {
                let error = self.share(&url, &mut table).err().map(|e| e.message);
                // Without sites nobody misses the keys, and the backup reports the bucket's errors.
                let has_sites = table.as_ref().is_some_and(|table: &CachedSites| !table.sites.records.is_empty());
                if let Some(error) = error.as_ref().filter(|_| has_sites && last_error.is_none()) {
                    warn(format!("cannot check that other sites have the keys for TLS and tokens: {error}"));
                }
                last_error = error;
                if std::mem::replace(&mut fingerprint, signed::own_fingerprint(&self.secrets)) != fingerprint {
                    // The driver is gone only while the process ends.
                    let _ = self.driver.send(DriverMessage::TokenKeyChanged);
                }
            }
        })?;
        Ok(handle)
    }

    fn share(&self, url: &str, table: &mut Option<CachedSites>) -> Result<(), CliError> {
        if !self.secrets.are_encrypted() {
            return Ok(());
        }
        let table = match table {
            Some(table) => table,
            None => table.insert(CachedSites { bucket: backup::bucket(url)?, sites: Sites::default(), listed: None }),
        };
        table.read()?;
        if table.sites.records.is_empty() {
            return Ok(());
        }
        let authority = marker_files::in_state(&ReadTxn::of(self.volume.view())?, AUTHORITY_FILE)?.unwrap_or_default();
        let tls = copies(&self.secrets, TLS_KEYS).into_iter().flatten().find(|text| are_keys_of(text, &authority));
        // A new key replaces one that was deleted to revoke its tokens, here and at the other sites.
        let token = self.signs_tokens.then(|| signed::key_or_new(&self.secrets)).transpose()?;
        let text = json!({ TLS_KEYS: tls, TOKEN_KEY: token.map(|key| key + "\n") }).to_string();
        let Some(sealed) = Sites::seal(&self.volume.view(), &text) else { return Ok(()) };
        Ok(table.sites.share_secrets(&table.bucket, &sealed)?)
    }
}

struct CachedSites {
    bucket: Bucket,
    sites: Sites,
    listed: Option<Instant>,
}

impl CachedSites {
    fn read(&mut self) -> Result<(), CliError> {
        if self.listed.is_some_and(|listed| listed.elapsed() < LIST_AFTER) {
            return Ok(self.sites.update(&self.bucket)?);
        }
        self.sites = Sites::read(&self.bucket)?;
        self.listed = Some(Instant::now());
        Ok(())
    }
}

/// A standby's side.
pub struct SecretReceiver {
    secrets: Secrets,
    /// The user has given this site a certificate, so it needs no authority.
    has_certificate: bool,
    /// The texts that were last written. A directory that takes no writes is not tried again for the same one.
    written: BTreeMap<&'static str, String>,
}

#[derive(Default)]
pub struct SecretStatus {
    /// The authority's keys were written, so the endpoints need a new certificate.
    pub has_new_authority: bool,
    /// Why clients would be locked out after a failover.
    pub difference: Option<String>,
}

impl SecretReceiver {
    pub fn new(secrets: Secrets, has_certificate: bool) -> SecretReceiver {
        SecretReceiver { secrets, has_certificate, written: BTreeMap::new() }
    }

    /// Gives all directories the keys that `state` calls for. They come from any directory, or else from `shared`, which
    /// returns the primary's text.
    pub fn receive(&mut self, state: &ReadTxn, shared: impl Fn() -> Option<String>) -> Result<SecretStatus, CliError> {
        self.secrets.renew()?;
        let settings = server_files::shared_settings(state)?.unwrap_or_default();
        let value = |name: &str| settings.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let certificate = value(Setting::TlsCert.name()).filter(|path| !path.is_empty());
        let authority = marker_files::in_state(state, AUTHORITY_FILE)?;
        let mut status = SecretStatus::default();
        let mut missing = Vec::new();
        let mut differences = Vec::new();
        match (certificate, authority) {
            _ if self.has_certificate => (),
            (Some(path), _) => differences.push(format!(
                "the primary has the certificate {path}: set tls-cert and tls-key at this site, and restart it"
            )),
            (None, Some(authority)) => match self.spread(TLS_KEYS, &|text| are_keys_of(text, &authority), &shared)? {
                Some(is_written) => status.has_new_authority = is_written,
                None => missing.push(TLS_KEYS),
            },
            (None, None) => (),
        }
        match value(FINGERPRINT) {
            // No primary has stored the fingerprint yet.
            None => (),
            Some("") if signed::own_fingerprint(&self.secrets).is_empty() => (),
            Some("") => differences.push(format!("the primary has no {TOKEN_KEY}: delete it at this site")),
            Some(wanted) => {
                let found = self.spread(TOKEN_KEY, &|text| signed::fingerprint(text) == wanted, &shared)?;
                missing.extend(found.is_none().then_some(TOKEN_KEY));
            }
        }
        if let Some(first) = self.secrets.directories().first().filter(|_| !missing.is_empty()) {
            let names = missing.join(" and ");
            differences.push(format!("{} lacks the primary's {names}", first.display()));
        }
        status.difference = (!differences.is_empty())
            .then(|| format!("a failover to this site would lock out some clients: {}", differences.join("; ")));
        Ok(status)
    }

    /// Returns whether it has written the file, or none if the right text is nowhere.
    fn spread(
        &mut self,
        name: &'static str,
        is_right: &dyn Fn(&str) -> bool,
        shared: &impl Fn() -> Option<String>,
    ) -> Result<Option<bool>, CliError> {
        let copies = copies(&self.secrets, name);
        let of_primary = || Some(serde_json::from_str::<Value>(&shared()?).ok()?[name].as_str()?.to_string());
        let own = copies.iter().flatten().find(|text| is_right(text)).cloned();
        let Some(text) = own.clone().or_else(|| of_primary().filter(|text| is_right(text))) else {
            self.written.remove(name);
            return Ok(None);
        };
        // The first write also makes a file private that the user has copied.
        let is_known = self.written.get(name).is_some_and(|written| is_right(written));
        if own.is_some() && is_known && copies.iter().flatten().all(|copy| is_right(copy)) {
            return Ok(Some(false));
        }
        self.secrets.write(name, &text)?;
        self.written.insert(name, text);
        if own.is_none() {
            note(format!("this site has received the primary's {name}"));
        }
        Ok(Some(true))
    }
}
