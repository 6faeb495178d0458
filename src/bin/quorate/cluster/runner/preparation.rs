//! The steps between a mount and the start of its server: its files, its history, its network, its port and its logins.

use crate::cluster::config::{ClientAccess, ClusterConfig, EndpointAccess};
use crate::cluster::error::ClusterError;
use crate::cluster::history::{FoundHistory, ServerHistory};
use crate::cluster::isolation::forwarder::PortForwarder;
use crate::cluster::login::setup::LoginSetup;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::port::ReservedPort;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{
    copy_identity, mariadb_versions, marker_files, options, outside_files, private, recorded,
};
use crate::cluster::{indexes, replica};
use crate::context::{note, warn};
use quorate::Store;
use std::process::Command;

/// After a crash the server replays the log since its last checkpoint, while clients wait. These keep that log short.
const POSTGRES_DEFAULTS: [&str; 4] = [
    "--checkpoint_timeout=30s",
    "--checkpoint_completion_target=0.5",
    "--checkpoint_warning=0",
    "--log_checkpoints=off",
];
/// Since PostgreSQL 14. The mount has all files in one order, so no file needs a flush of its own.
const NO_FILE_SYNCS: &str = "--recovery_init_sync_method=syncfs";
/// Otherwise the server would refuse clients while it recovers, and nobody would hear of the crash.
const NO_OWN_RESTART: &str = "--restart_after_crash=off";

/// The reservation of the server's port, or the forwarder to it. It is only dropped.
pub type HeldPort = Box<dyn Send>;

pub struct Preparation<'a> {
    pub config: &'a ClusterConfig,
    pub store: &'a Store,
    pub mount: &'a ServerMount,
    /// The slow steps fail soon after it holds.
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl Preparation<'_> {
    pub fn run(&self, launch: &mut Launch) -> Result<Option<HeldPort>, ClusterError> {
        let Preparation { config, store, mount, is_stopped } = *self;
        let is_new = launch.create_files(mount, config.locale.as_deref(), is_stopped)?;
        if is_new && config.kind.engine == Engine::Postgres {
            indexes::record(launch, &mount.data(config.kind))?;
        }
        if is_new && config.kind.engine == Engine::Postgres && store.volume().page_size() > 8 << 10 {
            note(
                "the volume's pages are larger than PostgreSQL's: a large database is faster on a volume that is created with `--page-size 8KiB`",
            );
        }
        if !is_new && config.locale.is_some() {
            note(
                "the database already exists, so --locale has no effect; you can specify a locale in CREATE DATABASE \
                 instead",
            );
        }
        // The mode is part of the data, so it would lock out the servers of all sites.
        let repair = "-maxdepth 0 ! -perm -u=rwx -exec chmod u+rwx {} +";
        output(Command::new("find").arg(mount.data(config.kind)).args(repair.split(' ')))?;
        launch.own_files(mount)?;
        mariadb_versions::outdated(launch, store)?;
        let find = || FoundHistory::read(store, config.kind, config.notes.read()?);
        let found = (config.role == ServerRole::Own).then(find).transpose()?;
        let history = found.as_ref().map_or(ServerHistory::Copy { is_new: false }, |found| found.history);
        if let Some(found) = &found {
            add_options_of_origin(launch, &found.inherited_options(store, config.kind)?);
        }
        if config.role == ServerRole::Own && history != (ServerHistory::Copy { is_new: true }) {
            keep_options_with_data(launch, &recorded::last_options(store, config.kind)?);
        }
        if config.kind.engine == Engine::Mysql && !limits_binary_log(launch, store)? {
            note(
                "MySQL keeps its binary log for 30 days, in all six copies: lower binlog_expire_logs_seconds to save space",
            );
        }
        if config.role != ServerRole::Rehearsal {
            self.choose_network(launch, history)?;
        }
        let port = self.choose_port(launch, history)?;
        if let Some(access) = config.endpoints() {
            add_cluster_options(launch, access, store)?;
        }
        let is_new_fork = store.volume().is_fork() && found.as_ref().is_some_and(FoundHistory::is_first_start);
        if let Some(found) = found {
            found.apply(launch, store, mount, &*config.notes, is_stopped)?;
        }
        let secrets = config.logins().secrets();
        if config.role == ServerRole::Own {
            secrets.follow(&store.volume().view());
        }
        if is_new_fork {
            LoginSetup { store, mount, given: None, secrets, is_stopped }.keep_made_password(launch)?;
        }
        config.logins().prepare(launch, store, mount, is_stopped)?;
        if config.endpoints().is_some() {
            replica::record_writer_options(launch, &mount.data(config.kind));
        }
        Ok(port)
    }

    fn choose_network(&self, launch: &Launch, history: ServerHistory) -> Result<(), ClusterError> {
        let isolation = &self.config.isolation;
        if !history.is_copy() {
            if isolation.network().is_some() {
                warn("the server has no network access until this command is restarted");
            }
            isolation.forgo();
            return Ok(());
        }
        // A clone or a restored volume may be meant to take the place of its original. A fork runs beside it.
        let may_replace = self.config.role == ServerRole::Own && !self.store.volume().is_fork();
        let remedy = if may_replace { format!(". {}", copy_identity::remedy(self.store)) } else { String::new() };
        let exemption = match private::address_option(&launch.options) {
            _ if self.config.allows_network => Some("allow-network is on".into()),
            Some(name) if self.config.endpoints().is_none() => Some(format!("it has the option {name}")),
            _ => None,
        };
        let off = match launch.kind.engine {
            Engine::Postgres => {
                "Its replication is off, and subscriptions run only if you pass the option \
                 max_logical_replication_workers"
            }
            Engine::Mariadb | Engine::Mysql => "Its replication is off",
        };
        if let Some(why) = exemption {
            isolation.forgo();
            warn(format!(
                "the server runs on a copy but is not isolated, because {why}: its jobs, foreign tables and DROP \
                 SUBSCRIPTION can affect other servers. {off}{remedy}"
            ));
            return Ok(());
        }
        isolation.begin().map_err(|why| {
            ClusterError::new(format!(
                "the server would run on a copy without isolation, because {why}; to accept that its jobs, foreign \
                 tables and DROP SUBSCRIPTION can affect other servers, pass --allow-network{remedy}"
            ))
        })?;
        if may_replace {
            warn(format!(
                "the server runs on a copy, so it cannot reach other servers unless you pass --allow-network. \
                 {off}{remedy}"
            ));
        } else {
            note(format!("the server runs on a fork, so it cannot reach other servers. {off}"));
        }
        Ok(())
    }

    fn choose_port(&self, launch: &mut Launch, history: ServerHistory) -> Result<Option<HeldPort>, ClusterError> {
        let isolation = &self.config.isolation;
        let is_isolated = isolation.network().is_some();
        if let ClientAccess::Direct { port, .. } = self.config.access {
            launch.port = port;
            return Ok(if is_isolated { Some(Box::new(PortForwarder::start(isolation.clone(), port)?)) } else { None });
        }
        // In the machine's network the port is that of the copy's origin.
        let port = match history.is_copy() && !is_isolated {
            true => ReservedPort::any(isolation)?,
            false => ReservedPort::lasting(launch, self.store, self.mount)?,
        };
        launch.port = port.number;
        Ok(Some(Box::new(port)))
    }
}

/// Adds what a server needs for replicas and for short recoveries.
fn add_cluster_options(launch: &mut Launch, access: &EndpointAccess, store: &Store) -> Result<(), ClusterError> {
    launch.is_private = true;
    // The number of replicas can rise at any time, and the server needs these options from its start.
    let readers_max = usize::from(access.reader.is_some());
    launch.defaults.extend(replica::writer_options(launch.kind.engine, &launch.options, readers_max));
    if launch.kind.engine == Engine::Postgres {
        let is_recent =
            marker_files::version(store, launch.kind)?.unwrap_or_default().parse().is_ok_and(|major: u32| major >= 14);
        launch.defaults.extend(POSTGRES_DEFAULTS.into_iter().chain(is_recent.then_some(NO_FILE_SYNCS)).map(Into::into));
        launch.required.push(NO_OWN_RESTART.into());
    }
    Ok(())
}

/// Whether the user has disabled MySQL's binary log or chosen its retention, with an option or with `SET PERSIST`.
fn limits_binary_log(launch: &Launch, store: &Store) -> Result<bool, ClusterError> {
    let persisted = marker_files::stored(store, launch.kind, "mysqld-auto.cnf")?.unwrap_or_default();
    let given = launch.options.iter().map(|word| word.to_string_lossy());
    let mut texts = given.chain([String::from_utf8_lossy(&persisted)]).map(|text| text.replace('_', "-"));
    Ok(texts.any(|text| ["expire-logs-", "skip-log-bin", "disable-log-bin"].iter().any(|name| text.contains(name))))
}

/// Without these options neither the condition `files_outside` nor a copy would know that the data exists.
fn keep_options_with_data(launch: &mut Launch, remembered: &[std::ffi::OsString]) {
    for option in outside_files::dropped_with_data(remembered, &launch.options) {
        let (name, value) = (option.name, option.value);
        warn(format!(
            "keeping the option {name} because {value} still contains data; if that data belongs to another server, \
             pass `--{name}=`"
        ));
        launch.options.extend(option.words);
    }
}

/// Addresses belong to the origin's machine.
fn add_options_of_origin(launch: &mut Launch, words: &[std::ffi::OsString]) {
    let all = options::parse(words).into_iter().map(|option| option.words);
    let allowed = all.filter(|words| private::check_options(launch.kind.engine, words).is_ok());
    launch.options = options::merged(&Vec::from_iter(allowed.flatten()), &launch.options);
}
