//! The part of `serve` that its cluster calls: it prints the process's role, and knows the volume's settings.

use super::services::Services;
use super::site_list::{self, SiteList};
use super::{plan, secrets};
use crate::cli_error::CliError;
use crate::cluster::config::{ClusterOwner, ServerChoice, StartPlan};
use crate::cluster::control::MARK;
use crate::cluster::decisions::ClusterPolicy;
use crate::cluster::driver::DriverMessage;
use crate::cluster::login::signed;
use crate::cluster::report::{ClusterStatus, StatusSource};
use crate::cluster::server::kinds::ServerKind;
use crate::commands::settings::{self, Setting, Settings, SettingsWatch};
use crate::context::{Context, note, warn};
use crate::input::engine::Engine;
use crate::input::volume_path::VolumePath;
use crossbeam_channel::Sender;
use parking_lot::Mutex;
use quorate::Volume;
use quorate::backup::{Sites, ship_most};
use quorate::side_files::Secrets;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub struct ServeOwner {
    pub ctx: Context,
    pub path: VolumePath,
    pub kind: &'static ServerKind,
    pub writer: SocketAddr,
    pub reader: Option<SocketAddr>,
    pub settings: Arc<Mutex<KnownSettings>>,
    /// The programs and options among the flags.
    pub given: ServerChoice,
    pub driver: Sender<DriverMessage>,
    pub site_list: Arc<SiteList>,
    pub secrets: Secrets,
}

#[derive(Clone)]
pub struct KnownSettings {
    /// As they were last read.
    pub stored: Settings,
    /// With the flags of this process, which may not have been stored.
    pub chosen: Settings,
    /// The process has neither served nor stood by. If the server fails with its flags now, the command fails.
    pub is_new: bool,
}

impl ServeOwner {
    /// The URL of the writer endpoint, without a user.
    pub fn url(&self) -> String {
        let scheme = self.kind.url.split_once("://").map_or("", |(scheme, _)| scheme);
        format!("{scheme}://{}", self.writer)
    }

    pub fn policy(&self) -> ClusterPolicy {
        plan::policy(&self.settings.lock().chosen, self.reader.is_some())
    }

    /// None if the settings name no bucket.
    pub fn read_sites(&self) -> Option<Result<Sites, String>> {
        let url = self.settings.lock().chosen.get(Setting::Backup)?.to_string();
        Some(self.site_list.read(&url))
    }

    /// Follows the stored settings until the result is dropped.
    pub fn watch(&self) -> Result<SettingsWatch, CliError> {
        let owner = self.clone();
        settings::watch(&self.ctx, &self.path, move |now| owner.follow(now))
    }

    /// This site is a standby of the bucket `url`.
    pub fn on_following(&self, url: &str) {
        let reader = self.reader.filter(|_| self.kind.engine == Engine::Postgres);
        if reader != self.reader {
            warn(format!(
                "{} cannot run replicas on a standby, so the reader port stays closed: read from the primary",
                self.kind.name
            ));
        }
        let readers = reader.map(|reader| format!(", for readers at {reader}")).unwrap_or_default();
        self.print_role(json!({ "role": "standby", "following": url }), &format!("following {url}{readers}"));
    }

    /// Passes a change of the stored settings on to the cluster.
    fn follow(&self, now: Settings) {
        let mut known = self.settings.lock();
        let before = known.clone();
        plan::follow(&mut known.chosen, &before.stored, &now).unwrap_or_else(|e| warn(e.message));
        known.stored = now;
        let has_changed = |setting| before.chosen.get(setting) != known.chosen.get(setting);
        if has_changed(Setting::Readers) && self.reader.is_none() {
            warn("replicas need a reader endpoint: set reader-port, and start `quorate serve` again");
        }
        // The driver is gone only while the process ends.
        if has_changed(Setting::Cache) {
            let bytes = plan::cache(&known.chosen);
            let _ = self.driver.send(DriverMessage::CacheBytes(bytes));
        }
        let _ = self.driver.send(DriverMessage::Policy(plan::policy(&known.chosen, self.reader.is_some())));
    }

    /// The user may have changed them a moment ago, and the watch comes later.
    fn newest_settings(&self) -> KnownSettings {
        match settings::read(&self.ctx, &self.path) {
            Ok(now) => self.follow(now),
            Err(e) => warn(e.message),
        }
        self.settings.lock().clone()
    }

    fn print_role(&self, mut facts: Value, text: &str) {
        self.settings.lock().is_new = false;
        facts["port"] = json!(self.writer.port());
        facts["reader_port"] = json!(self.reader.map(|reader| reader.port()));
        self.ctx.print(facts, text).unwrap_or_else(|e| warn(e.message));
    }
}

impl ClusterOwner for ServeOwner {
    fn on_ready(&self, status: &ClusterStatus) {
        let url = self.url();
        let data = status.data.clone().unwrap_or_default().display().to_string();
        let sockets = &status.sockets;
        let and = |socket: &Option<String>| socket.as_ref().map(|path| format!(" and {path}")).unwrap_or_default();
        let readers = self.reader.map(|reader| format!(", for readers at {reader}{}", and(&sockets.reader)));
        let others = and(&sockets.writer) + &readers.unwrap_or_default();
        let text = format!("{} is ready at {url}{others}, with its files in {data}", self.kind.name);
        let facts = json!({ "role": "writer", "ready": url, "pid": status.server_pid, "data": data,
            "socket": sockets.writer, "reader_socket": sockets.reader });
        self.print_role(facts, &text);
    }

    fn on_standby(&self, address: &str) {
        let url = self.url();
        match address.strip_suffix(MARK) {
            Some(theirs) if theirs == url => (),
            Some(theirs) => warn(format!("the writer listens at {theirs}, so clients of {url} wait until a failover")),
            None => note("the writer is not a `quorate serve`, so clients wait until it exits"),
        }
        self.print_role(json!({ "role": "standby" }), &format!("standing by for {url}"));
    }

    fn plan_start(&self) -> StartPlan {
        let known = self.newest_settings();
        let wanted = known.chosen.server_choice();
        let stored = known.stored.server_choice();
        let fallback = known.stored.proven_choice().filter(|_| !known.is_new || wanted == stored);
        let given = if known.is_new { self.given.clone() } else { ServerChoice::default() };
        StartPlan { wanted, fallback, stored, proven: known.stored.proven_choice(), given }
    }

    fn keep_choice(&self, plan: &StartPlan, running: &ServerChoice) -> Result<(), String> {
        let keep = |settings: &mut Settings| {
            if settings.server_choice() == plan.stored {
                settings.set_server_choice(running)?;
            }
            settings.set_proven_choice(running)
        };
        let mut known = self.settings.lock();
        // The flags of this process have had their turn.
        if known.stored.server_choice() == plan.stored {
            known.chosen.set_server_choice(running).map_err(|e| e.message)?;
        }
        let is_stored = plan.stored == *running && known.stored.proven_choice().as_ref() == Some(running);
        drop(known);
        if is_stored {
            return Ok(());
        }
        settings::change(&self.ctx, &self.path, keep).map(|now| self.follow(now)).map_err(|e| e.message)
    }

    fn shared_settings(&self) -> Option<String> {
        let mut stored = self.settings.lock().stored.clone();
        stored.get(Setting::Backup)?;
        // Options that were never tried could keep every successor's server from starting.
        if let Some(proven) = stored.proven_choice() {
            stored.set_server_choice(&proven).inspect_err(|e| warn(&e.message)).ok()?;
        }
        let fingerprint = signed::own_fingerprint(&self.secrets);
        Some(format!("{}{}={fingerprint}\n", stored.shared_text(), secrets::FINGERPRINT))
    }

    fn shares_options(&self) -> bool {
        !self.settings.lock().stored.overrides(Setting::ServerOptions)
    }

    fn ask_sites(
        &self,
        id: &str,
        propose: &dyn Fn() -> Result<(), String>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), String> {
        let settings = self.settings.lock().chosen.clone();
        let Some(url) = settings.get(Setting::Backup) else { return Ok(()) };
        // An asynchronous backup may otherwise take its whole objective to ship the proposal.
        let ship = || -> Result<(), CliError> {
            if settings::health(&self.ctx, &self.path)?.synchronous.is_none() {
                ship_most(&self.path.0, &settings.backup_to(url)?.drill(Duration::MAX), &self.ctx.options)?;
            }
            Ok(())
        };
        let send =
            || propose().and_then(|()| ship().map_err(|e| format!("the other sites cannot be asked: {}", e.message)));
        self.site_list.collect_verdicts(url, id, send, is_stopped)
    }

    fn sites(&self) -> Value {
        self.read_sites().map_or(Value::Null, |sites| site_list::facts(&sites))
    }

    fn start_services(&self, volume: &Volume, status: StatusSource) -> Option<Box<dyn Send>> {
        let services = Services::start(self, Some(volume.clone()), status);
        Some(Box::new(
            services.inspect_err(|e| warn(format!("the backup and metrics are not running: {}", e.message))).ok()?,
        ))
    }
}
