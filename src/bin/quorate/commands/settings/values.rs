//! The names of the settings, and the values that each takes.

use super::words::{join, split};
use crate::cli_error::CliError;
use crate::input::parse;
use quorate::backup::Bucket;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The most bytes of a value.
const VALUE_BYTES_MAX: usize = 1024;
const LIST_BYTES_MAX: usize = 16 << 10;
const READERS_MAX: usize = 16;
const TIER_MAX: u8 = 15;

/// Checks a value, and returns the text to store.
type ValueCheck = fn(&str) -> Result<String, String>;

macro_rules! table {
    ($($setting:ident, $name:literal, $check:expr, $meaning:literal;)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Setting {
            $($setting,)*
        }

        impl Setting {
            pub const ALL: &[Setting] = &[$(Setting::$setting),*];

            fn row(self) -> (&'static str, ValueCheck, &'static str) {
                match self {
                    $(Setting::$setting => ($name, $check, $meaning),)*
                }
            }
        }
    };
}

table! {
    Protection, "protection", switch, "on: commands that destroy data or history need --destroy";
    Engine, "engine", |text| one_of(text, &["postgres", "mariadb", "mysql"]), "the server that `serve` runs";
    Served, "served", switch, "on: the check is critical unless `serve` is running; `serve` sets this itself";
    Listen, "listen", ip_address, "the IP address of the endpoints";
    Port, "port", port, "the port of the writer endpoint";
    ReaderPort, "reader-port", port, "the port of the reader endpoint";
    SocketDir, "socket-dir", whole_path, "the directory of the endpoints' Unix sockets";
    Readers, "readers", |text| kept(text, readers), "the number of replicas, or a range such as 1..5";
    ReaderConnections, "reader-connections", count, "connections per replica when scaling within that range";
    ReaderLag, "reader-lag", |text| kept(text, parse::time), "the lag above which a replica gets no new connections";
    ReaderBytes, "reader-bytes", reader_bytes, "the write limit of a replica; it is replaced at half the limit";
    SleepAfter, "sleep-after", |text| kept(text, parse::window), "the servers, or a surplus replica, stop after this long without connections";
    Connections, "max-connections", count, "the connection limit for the endpoints";
    User, "user", parse::name, "the OS user that runs the server when started as root";
    Env, "env", variables, "environment variables passed to the server, separated by commas";
    Bindir, "bindir", whole_path, "the directory of the server binaries";
    ServerOptions, "server-options", |text| join(&split(text)?), "the server's options, quoted as in a shell";
    AllowNetwork, "allow-network", switch, "on: the server of a fork, clone or restored volume may reach other servers";
    ReplacesOrigin, "replaces-origin", switch, "on: this volume takes over the archive, subscriptions and jobs of the original";
    OutsideFiles, "outside-files", |text| one_of(text, &["refuse", "ignore"]), "ignore: allow rewinds, forks and backups despite data outside the volume";
    StalePeers, "stale-peers", |text| Ok(text.into()), "external replicas, slots and subscriptions invalidated by a rewind";
    Cache, "cache", |text| kept(text, parse::size), "the size of the volume's page cache in `serve`";
    TlsCert, "tls-cert", whole_path, "the certificate file for the endpoints";
    TlsKey, "tls-key", whole_path, "the private key file for that certificate";
    Backup, "backup", bucket, "the bucket to which `serve` ships the log";
    BackupRpo, "backup-rpo", |text| kept(text, parse::rpo), "each commit is uploaded within this time";
    BackupKeep, "backup-keep", |text| kept(text, parse::time), "how long past states in the backup remain restorable";
    BackupPlain, "backup-plain", switch, "on: unencrypted pages may leave this machine";
    BackupSync, "backup-sync", switch, "on: commits wait for the bucket, and standby sites take over automatically";
    BackupLease, "backup-lease", lease, "a standby takes over when the primary has been silent for this long";
    StandbyTier, "standby-tier", tier, "the site with the lowest tier takes over first: 0 to 15, or never";
    Failover, "failover", switch, "off: no site takes over automatically; this is stored in the bucket, for all sites";
    Metrics, "metrics", socket_address, "the address of the metrics and the status page";
}

impl Setting {
    pub fn name(self) -> &'static str {
        self.row().0
    }

    pub fn meaning(self) -> &'static str {
        self.row().2
    }

    /// Whether a running `serve` follows a change.
    pub fn is_live(self) -> bool {
        use Setting::{
            AllowNetwork, Bindir, Connections, Engine, Env, Listen, Port, ReaderPort, ReplacesOrigin, ServerOptions,
            TlsCert, TlsKey, User,
        };
        !matches!(
            self,
            Engine
                | Listen
                | Port
                | ReaderPort
                | Connections
                | User
                | Env
                | Bindir
                | ServerOptions
                | AllowNetwork
                | ReplacesOrigin
                | TlsCert
                | TlsKey
        )
    }
}

/// The values by their names. Names that only a later release knows are kept.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings(pub(super) BTreeMap<String, String>);

impl Settings {
    pub fn get(&self, setting: Setting) -> Option<&str> {
        self.0.get(setting.name()).map(String::as_str)
    }

    /// Whether the value could not be decrypted.
    pub fn is_encrypted(&self, setting: Setting) -> bool {
        self.get(setting).is_some_and(quorate::side_files::is_sealed)
    }

    pub fn set(&mut self, setting: Setting, text: &str) -> Result<(), CliError> {
        let (name, check, _) = setting.row();
        let value = check(text).map_err(|why| CliError::usage(format!("{name}: {why}")))?;
        let max = if matches!(setting, Setting::ServerOptions | Setting::StalePeers) {
            LIST_BYTES_MAX
        } else {
            VALUE_BYTES_MAX
        };
        if value.len() > max || value.contains(char::is_control) {
            return Err(CliError::usage(format!(
                "{name}: a value is limited to {max} bytes and must not contain control characters"
            )));
        }
        self.0.insert(name.into(), value);
        Ok(())
    }

    /// Sets it, or removes it if `text` is empty.
    pub fn enter(&mut self, setting: Setting, text: &str) -> Result<(), CliError> {
        if text.is_empty() {
            self.unset(setting)
        } else {
            self.set(setting, text)?
        }
        Ok(())
    }

    pub fn unset(&mut self, setting: Setting) {
        self.0.remove(setting.name());
    }

    pub fn is_on(&self, setting: Setting) -> bool {
        self.get(setting).is_some_and(|text| text != "off")
    }

    /// None if it is not set, or `off`.
    pub fn time(&self, setting: Setting) -> Option<Duration> {
        parse::time(self.get(setting)?).ok()
    }

    #[cfg(feature = "serve")]
    pub fn parsed<T: std::str::FromStr>(&self, setting: Setting) -> Option<T> {
        self.get(setting)?.parse().ok()
    }

    #[cfg(feature = "serve")]
    pub fn readers(&self) -> Option<RangeInclusive<usize>> {
        readers(self.get(Setting::Readers)?).ok()
    }

    #[cfg(feature = "mount")]
    pub fn variables(&self) -> Vec<String> {
        self.get(Setting::Env).into_iter().flat_map(|names| names.split(',')).map(String::from).collect()
    }

    pub fn stale_peers(&self) -> BTreeSet<String> {
        self.get(Setting::StalePeers)
            .into_iter()
            .flat_map(|names| names.split(','))
            .map(|name| name.trim().into())
            .collect()
    }

    /// Keeps as many as fit.
    pub fn set_stale_peers(&mut self, peers: &BTreeSet<String>) -> Result<(), CliError> {
        let mut len = 0;
        let fits = |peer: &&str| {
            len += peer.len() + 1;
            len <= LIST_BYTES_MAX
        };
        self.unset(Setting::StalePeers);
        let text = Vec::from_iter(peers.iter().map(String::as_str).take_while(fits)).join(",");
        if text.is_empty() { Ok(()) } else { self.set(Setting::StalePeers, &text) }
    }

    pub fn ignores_outside_files(&self) -> bool {
        self.get(Setting::OutsideFiles) == Some("ignore")
    }

    /// The effect of a change to `new` that deletion protection forbids.
    pub fn loss_by(&self, new: &Settings, has_backup: bool) -> Option<&'static str> {
        if self.is_on(Setting::Protection) && !new.is_on(Setting::Protection) {
            return Some("turn the protection off");
        }
        if has_backup && self.get(Setting::Backup).is_some_and(|url| new.get(Setting::Backup) != Some(url)) {
            return Some("stop the backup to its current bucket");
        }
        match [self, new].map(|settings| settings.time(Setting::BackupKeep)) {
            [Some(old), Some(new)] if new < old => Some("prune the backup to a shorter retention period"),
            // The bucket may be out of reach, and only it knows the time of the last run.
            [None, Some(_)] if has_backup => Some("prune the backup if its current retention period is longer"),
            _ => None,
        }
    }
}

/// A number of replicas, or a range of them with both ends.
pub fn readers(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (min, max) = text.split_once("..").unwrap_or((text, text));
    match (min.parse(), max.parse()) {
        (Ok(min), Ok(max)) if min <= max && max <= READERS_MAX => Ok(min..=max),
        _ => Err(format!("{text}: expected a number from 0 to {READERS_MAX}, or a range such as 1..5")),
    }
}

/// The text as it is, if `parse` takes it.
fn kept<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<String, String> {
    parse(text).map(|_| text.into())
}

fn one_of(text: &str, words: &[&str]) -> Result<String, String> {
    words.contains(&text).then(|| text.into()).ok_or_else(|| format!("{text}: expected {}", words.join(" or ")))
}

fn variables(text: &str) -> Result<String, String> {
    text.split(',').try_for_each(|name| parse::variable(name).map(drop)).map(|()| text.into())
}

fn switch(text: &str) -> Result<String, String> {
    one_of(text, &["on", "off"])
}

fn port(text: &str) -> Result<String, String> {
    let port = text.parse::<std::num::NonZeroU16>();
    port.map(|port| port.to_string()).map_err(|_| format!("{text}: expected a number from 1 to 65535"))
}

fn count(text: &str) -> Result<String, String> {
    let count = text.parse::<std::num::NonZeroU32>();
    count.map(|count| count.to_string()).map_err(|_| format!("{text}: expected a whole number above 0"))
}

/// A replica writes some MiB before it is ready.
fn reader_bytes(text: &str) -> Result<String, String> {
    if parse::size(text)? >= 32 << 20 { Ok(text.into()) } else { Err(format!("{text}: expected at least 32MiB")) }
}

fn lease(text: &str) -> Result<String, String> {
    let fits = (Duration::from_secs(1)..=Duration::from_hours(1)).contains(&parse::time(text)?);
    if fits { Ok(text.into()) } else { Err(format!("{text}: expected a duration from 1s to 1h")) }
}

fn tier(text: &str) -> Result<String, String> {
    let fits = text == "never" || text.parse().is_ok_and(|tier: u8| tier <= TIER_MAX);
    if fits { Ok(text.into()) } else { Err(format!("{text}: expected a number from 0 to {TIER_MAX}, or never")) }
}

fn ip_address(text: &str) -> Result<String, String> {
    let address = text.parse::<IpAddr>();
    address.map(|address| address.to_string()).map_err(|_| format!("{text}: expected an IP address, such as 127.0.0.1"))
}

fn socket_address(text: &str) -> Result<String, String> {
    let address = text.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
    let refuse = || format!("{text}: expected an IP address and a port, such as 127.0.0.1:9187");
    address.map(|address| address.to_string()).ok_or_else(refuse)
}

/// The next reader may have another working directory.
fn whole_path(text: &str) -> Result<String, String> {
    let path = std::path::absolute(text).map_err(|e| format!("{text}: {e}"))?;
    path.into_os_string()
        .into_string()
        .map_err(|_| format!("{text}: the path is not valid UTF-8; use a symbolic link to it"))
}

/// A URL with credentials is refused.
fn bucket(text: &str) -> Result<String, String> {
    Bucket::url(text).map(|bucket| bucket.name().into()).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use Setting::{Backup, BackupKeep, Bindir, Engine, Listen, Metrics, Port, Protection, Readers, SleepAfter, User};

    fn settings(values: &[(Setting, &str)]) -> Settings {
        let mut settings = Settings::default();
        values.iter().for_each(|(setting, text)| settings.set(*setting, text).unwrap());
        settings
    }

    #[test]
    fn a_value_is_checked_before_it_is_kept() {
        let cases: [(Setting, &[&str], &[&str]); 12] = [
            (Protection, &["on", "off"], &["yes", "ON"]),
            (Engine, &["postgres", "mysql"], &["oracle"]),
            (Port, &["1", "65535"], &["0", "65536", "-1"]),
            (Listen, &["0.0.0.0", "::1"], &["localhost", "127.0.0.1:5"]),
            (Metrics, &["127.0.0.1:9187", "[::1]:80"], &["9187", "127.0.0.1:0"]),
            (Readers, &["0", "16", "1..5", "2..2"], &["17", "5..1", "1..", "1..17", "1...5"]),
            (Setting::StandbyTier, &["0", "15", "never"], &["16", "-1", "off"]),
            (Setting::BackupLease, &["1s", "1m"], &["0s", "off", "2h"]),
            (SleepAfter, &["5m", "off"], &["5", "0s"]),
            (User, &["postgres"], &["a\nprotection=off"]),
            (Bindir, &["/usr/bin"], &["/a\nb", &"/long".repeat(300)]),
            (Backup, &["file:///backup/db"], &["/backup", "s3://id:secret@bucket/db", "ssh://me:secret@host/db"]),
        ];
        for (setting, good, bad) in cases {
            good.iter().for_each(|text| assert_eq!(settings(&[(setting, text)]).get(setting), Some(*text)));
            for text in bad {
                let message = Settings::default().set(setting, text).unwrap_err().message;
                assert!(message.starts_with(setting.name()) && !message.contains("secret"), "{message}");
            }
        }
        assert!(settings(&[(Bindir, "bin")]).get(Bindir).unwrap().starts_with('/'));
    }

    #[test]
    fn less_protection_and_a_shorter_backup_are_losses() {
        let on = (Protection, "on");
        let bucket = (Backup, "file:///a");
        let week = (BackupKeep, "7d");
        let cases: [(&[_], &[_], bool, bool); 12] = [
            (&[bucket], &[], true, true),
            (&[bucket], &[(Backup, "file:///b")], true, true),
            (&[bucket], &[], false, false),
            (&[], &[bucket], true, false),
            (&[on], &[], false, true),
            (&[on], &[(Protection, "off")], false, true),
            (&[], &[on], true, false),
            (&[week], &[(BackupKeep, "6d")], false, true),
            (&[week], &[(BackupKeep, "8d")], true, false),
            (&[week], &[], true, false),
            (&[], &[week], true, true),
            (&[], &[week], false, false),
        ];
        for (old, new, has_backup, is_loss) in cases {
            assert_eq!(settings(old).loss_by(&settings(new), has_backup).is_some(), is_loss, "{old:?} to {new:?}");
        }
    }

    #[test]
    fn any_stored_value_is_refused_or_kept() {
        for text in
            crate::dev::random::mutations(b"readers=1..5\nsleep-after=5m\ncache=1.5GiB\nserver-options=-c 'a=b c'\n")
        {
            let text = String::from_utf8_lossy(&text);
            let lines = text.lines().filter_map(|line| line.split_once('='));
            let stored = Settings(lines.map(|(name, value)| (name.into(), value.into())).collect());
            let mut settings = Settings::default();
            for &setting in Setting::ALL {
                let is_taken = stored.get(setting).is_some_and(|value| settings.set(setting, value).is_ok());
                assert_eq!(is_taken, settings.get(setting).is_some());
            }
            assert!(settings.0.values().all(|value| !value.contains(char::is_control)), "{text:?}");
        }
    }
}
