//! The runner's state while this process writes the volume in one epoch. Each part is made when a start first needs it, so
//! a start after a crash or a sleep finds all of them.

use super::RunnerEvent;
use super::preparation::{HeldPort, Preparation};
use crate::cluster::config::{ClusterConfig, ServerChoice, StartPlan};
use crate::cluster::driver::DriverMessage;
use crate::cluster::endpoint_control::EndpointControl;
use crate::cluster::error::ClusterError;
use crate::cluster::login::secret_files::with_input;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::leftovers::fuse_mounts;
use crate::cluster::server::page_writes;
use crate::cluster::server::process::Prepared;
use crate::cluster::server::programs::Programs;
use crate::cluster::server::recorded::{self, ServerRecord};
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::upgrade::{self, MajorUpgrade, UpgradeOrder};
use crate::context::warn;
use crate::server_files::{self, OLD_OPTIONS, OLD_SETTINGS, RECORD};
use crossbeam_channel::Sender;
use quorate::mount::LinkCheck;
use quorate::{Backtrack, MemberInfo, Store, View, Volume};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// The writer's server, for those who talk to it.
#[derive(Clone)]
pub struct RunningServer {
    pub launch: Launch,
    pub store: Store,
    pub data: PathBuf,
    /// The same directory, by the path that users are told.
    pub lasting_path: PathBuf,
    pub pid: u32,
    /// Why it lacks the programs or options that were asked for, or why they are not stored.
    pub failed_change: Option<String>,
}

impl RunningServer {
    /// Makes all that was written to its mount durable.
    pub fn flush(&self) -> Result<(), ClusterError> {
        output(Command::new("sync").arg(&self.data)).map(drop)
    }
}

/// The fields are dropped in this order.
pub struct RunnerTerm {
    prepared: Option<(Prepared, RunningServer)>,
    mount: Option<ServerMount>,
    pub endpoints: Option<Arc<dyn EndpointControl>>,
    port: Option<HeldPort>,
    store: Option<Store>,
    /// The snapshot before an upgrade whose server is not ready yet.
    upgrade: Option<String>,
    /// The cluster's record as it was last written. The store may show that only later.
    record: Option<Map<String, Value>>,
    pub volume: Volume,
    config: Arc<ClusterConfig>,
}

impl RunnerTerm {
    pub fn new(config: Arc<ClusterConfig>, volume: Volume) -> RunnerTerm {
        if config.role == ServerRole::Own {
            crate::output::copies::warn_of_missing(&volume.own_health());
        }
        RunnerTerm {
            prepared: None,
            mount: None,
            endpoints: None,
            port: None,
            store: None,
            upgrade: None,
            record: None,
            volume,
            config,
        }
    }

    pub fn store(&mut self) -> Result<Store, ClusterError> {
        let store = self.store.take().map_or_else(|| Store::over(self.volume.clone()), Ok)?;
        Ok(self.store.insert(store).clone())
    }

    /// Starts the endpoints unless they run, and gives them to the driver.
    pub fn listen(&mut self, driver: &Sender<DriverMessage>) -> Result<(), ClusterError> {
        let config = self.config.clone();
        let Some(access) = config.endpoints().filter(|_| self.endpoints.is_none()) else { return Ok(()) };
        let events = driver.clone();
        // The driver is gone only while the process ends.
        let on_event = move |event| _ = events.send(DriverMessage::Endpoint(event));
        let endpoints = access.starter.start(&self.store()?, Box::new(on_event))?;
        let _ = driver.send(DriverMessage::Runner(RunnerEvent::Listening(endpoints.clone())));
        self.endpoints = Some(endpoints);
        Ok(())
    }

    pub fn forget_preparation(&mut self) {
        self.prepared = None;
    }

    pub fn prepare(
        &mut self,
        choice: &ServerChoice,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(Prepared, RunningServer), ClusterError> {
        if let Some(prepared) = &self.prepared {
            return Ok(prepared.clone());
        }
        let config = self.config.clone();
        let store = self.store()?;
        if self.upgrade.is_none() && upgrade::is_unsettled(&store)? {
            upgrade::settle(self.mount(&store)?, &config.account)?;
        }
        let programs = Programs::choose(config.kind, choice.bindir.as_deref(), &store)?;
        self.port = None;
        let mut launch = Launch::new(config.kind, config.account.clone(), programs, 0, config.role);
        launch.options = choice.options.clone();
        launch.isolation = config.isolation.clone();
        launch.required.extend(self.endpoints.iter().flat_map(|endpoints| endpoints.server_options()));
        let mount = self.mount(&store)?;
        let port = Preparation { config: &config, store: &store, mount, is_stopped }.run(&mut launch)?;
        let prepared = launch.prepare(&store, mount)?;
        let data = mount.data(config.kind);
        let server = RunningServer {
            launch,
            store,
            data,
            lasting_path: mount.lasting_path(config.kind.directory),
            pid: 0,
            failed_change: None,
        };
        if config.role == ServerRole::Own {
            mount.watch_space();
        }
        self.port = port;
        self.record_names(&server)?;
        self.share_settings();
        Ok(self.prepared.insert((prepared, server)).clone())
    }

    /// Upgrades the files of the stopped server. `former` runs the old ones.
    pub fn upgrade(
        &mut self,
        order: &UpgradeOrder,
        former: &ServerChoice,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), ClusterError> {
        let (prepared, old) = self.prepare(former, is_stopped)?;
        self.prepared = None;
        self.volume.snapshot(&order.snapshot)?;
        self.upgrade = Some(order.snapshot.clone());
        // A successor may get the new files before their server has become ready here.
        self.change_record(
            json!({ "next_directory": order.programs.server().parent().and_then(|path| path.to_str()) }),
        )?;
        MajorUpgrade {
            old: &old,
            prepared: &prepared,
            programs: &order.programs,
            mount: self.mount(&old.store)?,
            is_stopped,
        }
        .run()
    }

    /// From now on the files of an upgrade count. What cannot be removed now is at the next preparation. Returns whether
    /// there was an upgrade.
    pub fn end_upgrade(&mut self) -> bool {
        let (Some(_), Some(mount)) = (self.upgrade.take(), &self.mount) else { return false };
        upgrade::settle(mount, &self.config.account).unwrap_or_else(warn);
        true
    }

    /// Returns whether there was an upgrade. The next preparation brings the old files back.
    pub fn give_upgrade_up(&mut self) -> bool {
        let (Some(snapshot), Some(mount)) = (self.upgrade.take(), &self.mount) else { return false };
        upgrade::give_up(mount).and_then(|()| Ok(self.volume.delete_snapshot(&snapshot)?)).unwrap_or_else(warn);
        true
    }

    /// The programs and options for the present state.
    pub fn choice_for(&mut self, plan: &StartPlan) -> Result<ServerChoice, ClusterError> {
        recorded::choice(self.config.kind, &self.store()?.read()?, &self.volume.own_health().volume.to_string(), plan)
    }

    /// Records in the state how its server runs. A single run without `serve` leaves the choice of `serve` as it is.
    pub fn record_choice(&mut self, choice: &ServerChoice) -> Result<(), ClusterError> {
        let Some((prepared, server)) = self.prepared.clone().filter(|_| self.config.role == ServerRole::Own) else {
            return Ok(());
        };
        let kind = self.config.kind;
        let state = server.store.read()?;
        let is_stored = self.config.endpoints().is_some();
        let mut fields = json!({});
        if is_stored || ServerRecord::read(&state, kind)?.is_none_or(|old| !old.is_stored) {
            fields = recorded::describe(kind, &server.launch.programs, choice);
            fields["volume"] = self.volume.own_health().volume.to_string().into();
            fields["user"] = server.launch.account.name().ok().into();
            fields["stored"] = is_stored.into();
        }
        // Single runs can put the files of several engines into one volume.
        fields["last_options"] = server_files::record(&state)?.remove("last_options").filter(Value::is_object).into();
        fields["last_options"][kind.directory] =
            prepared.to_remember().iter().map(|word| word.to_string_lossy()).collect();
        // A kill may have left one.
        fields["proposal"] = Value::Null;
        fields["next_directory"] = Value::Null;
        self.change_record(fields)?;
        // The settings must not get ahead of the record, or the next start would take that for a rewind.
        server.flush()
    }

    /// Adds the names that this process was given. Clients must not come to rely on a name that a failover would drop.
    fn record_names(&mut self, server: &RunningServer) -> Result<(), ClusterError> {
        let config = self.config.clone();
        let Some(access) = config.endpoints().filter(|_| config.role == ServerRole::Own) else { return Ok(()) };
        let stored = recorded::names(&server.store.read()?)?;
        let given = access.starter.given_names();
        if given.iter().all(|name| stored.contains(name)) {
            return Ok(());
        }
        let names = BTreeSet::from_iter(stored.iter().chain(given));
        let changed = self.change_record(json!({ "names": names })).and_then(|()| server.flush());
        changed.map_err(|e| ClusterError::new(format!("the certificate's new names cannot be stored: {e}")))
    }

    /// Stores a change for the other sites to rehearse, or withdraws it with `Null`.
    pub fn propose(&mut self, proposal: Value) -> Result<(), ClusterError> {
        let files = self
            .mount
            .as_ref()
            .ok_or_else(|| ClusterError::new("the server's files are not mounted"))?
            .files()
            .to_owned();
        self.change_record(json!({ "proposal": proposal }))?;
        output(Command::new("sync").arg(files)).map(drop)
    }

    /// Mounts the store, unless it is mounted. Somebody may have ended the last mount by force.
    pub fn mount(&mut self, store: &Store) -> Result<&ServerMount, ClusterError> {
        let mounts = fuse_mounts()?;
        // The kernel never answers this from its cache.
        let answers = |mount: &ServerMount| output(Command::new("stat").arg("-f").arg(mount.files())).is_ok();
        let is_listed = |mount: &ServerMount| mounts.iter().any(|listed| listed.at == mount.files());
        if !self.mount.as_ref().is_none_or(|mount| is_listed(mount) && answers(mount)) {
            self.unmount().unwrap_or_else(warn);
        }
        let mount = match self.mount.take() {
            Some(mount) => mount,
            None => {
                // A new mount ends all others. So this process must not have been replaced while it was paused.
                self.volume.sync().wait()?;
                ServerMount::mount(store, &self.config.account)?
            }
        };
        Ok(self.mount.insert(mount))
    }

    /// Only call it while no server runs.
    fn unmount(&mut self) -> Result<(), ClusterError> {
        self.prepared = None;
        self.record = None;
        let Some(mount) = self.mount.take() else { return Ok(()) };
        mount.unmount()
    }

    /// Without endpoints the server recovers unnoticed, so it gets no reserve.
    pub fn reserve_space_for_wal(&self, is_on: bool) {
        self.mount.iter().for_each(|mount| mount.reserve_space_for_wal(is_on && self.config.endpoints().is_some()));
    }

    /// See [`page_writes::protect_new_tablespaces`].
    pub fn protect_new_tablespaces(&self, server: &RunningServer) -> Option<Arc<LinkCheck>> {
        page_writes::protect_new_tablespaces(self.mount.as_ref()?, self.config.logins(), server)
    }

    /// The mount's free bytes, if they are known and may be too few for the files that a server creates at startup.
    pub fn low_space(&self) -> Option<u64> {
        const START_BYTES: u64 = 32 << 20;
        let answer = output(Command::new("stat").args(["-f", "-c", "%a %S"]).arg(self.mount.as_ref()?.files())).ok()?;
        let free: Option<u64> = answer.split(' ').map(|factor| factor.parse::<u64>().ok()).product();
        free.filter(|free| *free < START_BYTES)
    }

    /// Writes the settings for other sites into the volume.
    pub fn share_settings(&mut self) {
        let Some(text) = self.config.owner.shared_settings() else { return };
        self.change_record(json!({ "settings": text })).unwrap_or_else(|e| {
            warn(format!("other sites will not receive the settings until the server's next start: {e}"))
        });
    }

    /// Sets these fields of the cluster's record, which the server must not change.
    fn change_record(&mut self, fields: Value) -> Result<(), ClusterError> {
        let (Some(mount), Some(store), Value::Object(fields)) = (&self.mount, &self.store, fields) else {
            return Ok(());
        };
        let old = match &self.record {
            Some(record) => record.clone(),
            None => server_files::record(&store.read()?)?,
        };
        let mut new = old.clone();
        new.extend(fields);
        if new != old {
            // The server's account could have put a link there.
            let script = r#"umask 077; cd "$0"; rm -f "$1.new"; dd of="$1.new" conv=excl status=none
                mv -fT "$1.new" "$1"; shift; rm -f "$@""#;
            let server = self.config.kind.directory;
            let has_options = new.get("last_options").is_some_and(|all| all[server].is_array());
            let mut shell = Command::new("sh");
            shell
                .args(["-ec", script])
                .arg(mount.files())
                .arg(RECORD)
                .args(new.contains_key("settings").then_some(OLD_SETTINGS))
                .args(has_options.then(|| format!("{server}/{OLD_OPTIONS}")));
            output(with_input(&mut shell, format!("{}\n", json!(new)).as_bytes())?)?;
        }
        self.record = Some(new);
        Ok(())
    }

    pub fn reload_logins(&self) {
        if let (Some((_, server)), Some(_)) = (&self.prepared, &self.mount) {
            self.config.logins().reload(&server.launch).unwrap_or_else(warn);
        }
    }

    /// PostgreSQL reads the new files at SIGHUP. The others need a statement if they run.
    pub fn reload_certificate(&self, server_runs: bool) -> Result<(), ClusterError> {
        let is_given = self.endpoints.as_ref().map_or(Ok(false), |endpoints| endpoints.reload_certificate())?;
        let statement = match self.config.kind.engine {
            Engine::Mariadb => "FLUSH LOCAL SSL",
            Engine::Mysql => "ALTER INSTANCE RELOAD TLS",
            Engine::Postgres => return Ok(()),
        };
        match (&self.prepared, self.config.endpoints()) {
            (Some((_, server)), Some(access)) if is_given && server_runs => {
                access.logins.sql(&server.launch, &server.data, statement).map(drop)
            }
            _ => Ok(()),
        }
    }

    pub fn rewind(&mut self, to: View) -> Result<Backtrack, ClusterError> {
        self.unmount()?;
        self.store = None;
        Ok(self.volume.backtrack(&to)?)
    }

    pub fn free_memory(&self) {
        self.volume.empty_cache();
        #[cfg(target_env = "gnu")]
        #[allow(unsafe_code, reason = "the allocator keeps freed memory unless it is asked")]
        // SAFETY: the call takes no pointer, and only gives back memory that is not in use.
        unsafe {
            libc::malloc_trim(0);
        }
    }

    /// Fails if writes that the mount has answered are not durable.
    pub fn release(mut self) -> Result<(), ClusterError> {
        self.endpoints = None;
        let unmounted = self.unmount();
        let health = self.volume.own_health();
        // The next writer frees unused pages in the background, and clients wait for it.
        let is_last = health.ended.is_none() && !health.members.iter().any(MemberInfo::can_take_over);
        match &self.store {
            Some(store) if is_last && self.config.role == ServerRole::Own => {
                crate::store::freeing_after(store, |_| unmounted)
            }
            _ => unmounted,
        }
    }
}
