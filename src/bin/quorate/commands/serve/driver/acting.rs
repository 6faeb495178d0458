//! Carries out the actions, or orders them of the keeper.

use super::changes::{ChangeStage, ClusterChange};
use super::replicas::KeptReplica;
use super::{ClusterDriver, WriterTerm};
use crate::cli_error::CliError;
use crate::commands::serve::control::ControlSocket;
use crate::commands::serve::decisions::{ClusterAction, SILENCE_MAX, SLOW_START};
use crate::commands::serve::keeper::KeeperOrder;
use crate::commands::serve::report::ServerState;
use crate::commands::serve::requests::{self, ClusterAccess};
use crate::commands::settings::Setting;
use crate::context::{note, warn};

impl ClusterDriver {
    pub(super) fn act(&mut self, action: ClusterAction) {
        match action {
            ClusterAction::Take => self.take(),
            ClusterAction::Release => {
                self.forget_server();
                let endpoints = self.term.as_mut().and_then(|term| term.endpoints.take());
                self.keeper.order(KeeperOrder::Release(endpoints));
            }
            ClusterAction::HandOver => self.keeper.order(KeeperOrder::HandOver),
            ClusterAction::Route(routes) => {
                self.routes = routes;
                self.route();
            }
            ClusterAction::StartServer => self.start_server(),
            ClusterAction::StopServer => self.keeper.order(KeeperOrder::Stop),
            ClusterAction::KillServer => self.keeper.order(KeeperOrder::Kill),
            ClusterAction::ReportFailure { is_final } => self.report_failure(is_final),
            ClusterAction::ReportSlowStart => {
                let name = self.setup.kind.name;
                let why = format!("{name} has been starting for over {} s: see its log", SLOW_START.as_secs());
                warn(&why);
                self.status.trouble = Some(why);
            }
            ClusterAction::ReportSilence(true) => {
                let why = format!(
                    "{} has answered no new connection for over {} s: if it hangs, run `quorate cluster restart`",
                    self.setup.kind.name,
                    SILENCE_MAX.as_secs()
                );
                warn(&why);
                self.status.trouble = Some(why);
            }
            ClusterAction::ReportSilence(false) => self.status.trouble = None,
            ClusterAction::Rewind => self.rewind(),
            ClusterAction::FreeMemory => {
                note("the servers sleep until the next connection");
                self.keeper.order(KeeperOrder::FreeMemory);
            }
            ClusterAction::StartReplica(number) => self.start_replica(number),
            ClusterAction::StopReplica(number) => self.stop_replica(number),
            // The loop ends.
            ClusterAction::Exit => (),
        }
    }

    fn take(&mut self) {
        let Some((volume, epoch)) = self.offered.take() else { return };
        let access = ClusterAccess {
            setup: self.setup.clone(),
            volume: volume.clone(),
            shared: self.shared.clone(),
            driver: self.messages.clone(),
        };
        let control = ControlSocket::open(&self.setup.volume, epoch, move |request| requests::answer(&access, request));
        let control = control.inspect_err(|e| warn(format!("commands cannot reach this process: {e}"))).ok();
        let shared = self.shared.clone();
        self.keeper.order(KeeperOrder::Take(volume.clone(), std::sync::Arc::new(move || shared.status.lock().clone())));
        self.term = Some(WriterTerm {
            volume,
            _control: control,
            endpoints: None,
            server: None,
            replica_source: None,
            has_served: false,
        });
        self.choice.bindir = self.settings.parsed(Setting::Bindir);
        self.size_cache();
        self.report_conditions(&self.status);
    }

    pub(super) fn route(&self) {
        let server = self.term.as_ref().and_then(|term| term.server.clone()).filter(|_| self.routes.has_writer);
        if let Some(endpoints) = self.endpoints() {
            endpoints.set_accepting(self.routes.accepts);
            endpoints.set_writer(server.as_ref().map(|server| server.launch.port));
            let replicas = self.routes.replicas.iter().filter_map(|number| self.replicas.get(number));
            endpoints.set_readers(&replicas.map(KeptReplica::port).collect::<Vec<_>>());
        }
        *self.shared.server.lock() = server;
        self.shared.server_changed.notify_all();
    }

    fn start_server(&mut self) {
        self.status.wakes += u64::from(self.status.server == ServerState::Asleep);
        let mut is_anew = false;
        if let Some(change) = &mut self.change
            && let ChangeStage::Asked(ClusterChange::Restart(options)) = &mut change.stage
        {
            let before = self.choice.clone();
            self.choice.bindir = self.settings.parsed(Setting::Bindir);
            if !options.is_empty() {
                self.choice.options = std::mem::take(options);
            }
            change.stage = ChangeStage::Restarting(before);
            is_anew = true;
        }
        self.keeper.order(KeeperOrder::Start { choice: self.choice.clone(), is_anew });
    }

    fn report_failure(&mut self, is_final: bool) {
        self.status.crashes += 1;
        let Some(failure) = self.failure.take() else { return };
        let mut why = failure.message.clone();
        if is_final {
            self.error = Some(failure);
        } else {
            warn(&why);
            self.status.trouble = Some(why.clone());
        }
        let Some(change) = self.change.take_if(|change| change.awaits_start()) else { return };
        if let ChangeStage::Restarting(before) = &change.stage
            && *before != self.choice
        {
            self.choice = before.clone();
            why += "; it is started again with its former programs and options";
        }
        change.finish(Some(&why));
    }

    fn rewind(&mut self) {
        self.forget_server();
        let stage = self.change.as_mut().map(|change| std::mem::replace(&mut change.stage, ChangeStage::Rewinding));
        match stage {
            Some(ChangeStage::Asked(ClusterChange::Rewind(view))) => self.keeper.order(KeeperOrder::Rewind(view)),
            _ => self.error = Some(CliError::new("a rewind has no state: report this")),
        }
    }

    /// Its store must not outlast the mount.
    fn forget_server(&mut self) {
        self.term.iter_mut().for_each(|term| term.server = None);
    }
}
