//! Carries out the actions, or orders them of the runner.

use super::planned_steps::{ChangeStage, ClusterChange, stop_for_hand_over};
use super::{ClusterDriver, WriterTerm};
use crate::cluster::control::ControlSocket;
use crate::cluster::decisions::{ClusterAction, ClusterLoad, SILENCE_MAX, SLOW_START};
use crate::cluster::endpoint_control::RoutedPorts;
use crate::cluster::error::ClusterError;
use crate::cluster::report::{ServerState, ServingRole};
use crate::cluster::requests::{self, ClusterAccess};
use crate::cluster::runner::RunnerOrder;
use crate::context::{note, warn};
use quorate::Volume;

impl ClusterDriver {
    pub(super) fn act(&mut self, action: ClusterAction, load: &ClusterLoad) {
        match action {
            ClusterAction::Take => self.take(),
            ClusterAction::Release => {
                self.forget_server();
                self.term.iter_mut().for_each(|term| term.endpoints = None);
                self.runner.order(RunnerOrder::Release);
            }
            ClusterAction::HandOver => self.runner.order(RunnerOrder::HandOver),
            ClusterAction::Route(routes) => {
                self.routes = routes;
                self.route();
            }
            ClusterAction::StartServer => self.start_server(),
            ClusterAction::StopServer => self.runner.order(RunnerOrder::Stop),
            ClusterAction::KillServer => self.runner.order(RunnerOrder::Kill),
            ClusterAction::ReportFailure { is_final } => self.report_failure(is_final),
            ClusterAction::ReportSlowStart => {
                let name = self.config.kind.name;
                let why = format!("{name} has been starting for over {} s: see its log", SLOW_START.as_secs());
                warn(&why);
                self.status.problem = Some(why);
            }
            ClusterAction::ReportSlowStop => {
                note(format!("{} is still stopping: a second Ctrl-C or SIGTERM kills it", self.config.kind.name));
            }
            ClusterAction::ReportSilence(true) => {
                let remedy = if self.config.endpoints().is_some() {
                    "if it is hung, run `quorate cluster restart`"
                } else {
                    "if it is hung, restart this command"
                };
                let why = format!(
                    "{} has not responded to new connections, or not committed, for over {} s: {remedy}",
                    self.config.kind.name,
                    SILENCE_MAX.as_secs()
                );
                warn(&why);
                self.status.problem = Some(why);
            }
            ClusterAction::ReportSilence(false) => self.status.problem = None,
            ClusterAction::Rewind => self.rewind(),
            ClusterAction::AskIfReceiving => self.ask_if_receiving(load.admitted),
            ClusterAction::FreeMemory => {
                note("the servers sleep until the next connection");
                self.runner.order(RunnerOrder::FreeMemory);
            }
            ClusterAction::StartReplica(number) => {
                let source = self.term.as_ref().and_then(|term| term.replica_source.as_ref());
                self.replicas.start(number, source, &self.config, self.decisions.policy(), &self.messages);
            }
            ClusterAction::StopReplica(number) => self.replicas.stop(number, self.decisions.policy(), &self.status),
            ClusterAction::MoveReaders => self.move_readers(),
            // The loop ends.
            ClusterAction::Exit => (),
        }
    }

    fn take(&mut self) {
        let Some((volume, epoch)) = self.offered.take() else { return };
        let control = self.open_control(&volume, epoch);
        let messages = self.messages.clone();
        volume.before_hand_over(move || stop_for_hand_over(&messages));
        let shared = self.shared.clone();
        self.runner.order(RunnerOrder::Take(volume.clone(), std::sync::Arc::new(move || shared.status.lock().clone())));
        self.term = Some(WriterTerm {
            volume,
            _control: control,
            endpoints: None,
            server: None,
            replica_source: None,
            has_served: false,
            is_handing_over: false,
            lacks_space: false,
            received_nothing_at: None,
        });
        self.size_cache();
        self.report_conditions(&self.shown_status());
    }

    fn open_control(&self, volume: &Volume, epoch: u64) -> Option<ControlSocket> {
        let access = ClusterAccess {
            config: self.config.clone(),
            logins: self.config.endpoints()?.logins.clone(),
            volume: volume.clone(),
            options: self.config.endpoints()?.fork_options.clone(),
            shared: self.shared.clone(),
            driver: self.messages.clone(),
        };
        let answer = move |request: &_, is_gone: &dyn Fn() -> bool| requests::answer(&access, request, is_gone);
        let control = ControlSocket::open(&volume.own_health().volume.to_string(), epoch, answer);
        control.inspect_err(|e| warn(format!("commands cannot reach this process: {e}"))).ok()
    }

    pub(super) fn route(&self) {
        let server = self.term.as_ref().and_then(|term| term.server.clone()).filter(|_| self.routes.has_writer);
        if let Some(endpoints) = self.endpoints() {
            endpoints.set_lease(self.status.site.role == ServingRole::Primary);
            endpoints.route(&RoutedPorts {
                awaits_replica: self.decisions.awaits_replica(),
                accepts: self.routes.accepts && self.term.as_ref().is_some_and(|term| !term.is_handing_over),
                writer: server.as_ref().map(|server| server.launch.port),
                replicas: self.replicas.ports(&self.routes.replicas),
            });
        }
        *self.shared.server.lock() = server;
        self.shared.server_changed.notify_all();
    }

    fn start_server(&mut self) {
        self.restore_files().unwrap_or_else(warn);
        self.status.wakes += u64::from(self.status.server == ServerState::Asleep);
        if let Some(change) = &mut self.change
            && let Some(order) = change.restart_order()
        {
            self.runner.order(order);
            change.stage = ChangeStage::Restarting;
        }
        self.runner.order(RunnerOrder::Start);
    }

    fn report_failure(&mut self, is_final: bool) {
        self.status.crashes += 1;
        let Some(failure) = self.failure.take() else { return };
        let why = failure.message.clone();
        if is_final {
            self.error = Some(failure);
        } else {
            warn(&why);
            self.status.problem = Some(why.clone());
        }
        let Some(change) = self.change.take_if(|change| change.awaits_start()) else { return };
        change.finish(Some(&why));
    }

    fn rewind(&mut self) {
        self.forget_server();
        let stage = self.change.as_mut().map(|change| std::mem::replace(&mut change.stage, ChangeStage::Rewinding));
        match stage {
            Some(ChangeStage::Asked(ClusterChange::Rewind(view))) => self.runner.order(RunnerOrder::Rewind(view)),
            _ => self.error = Some(ClusterError::new("the rewind has no target state: please report this")),
        }
    }

    /// Its store must not outlast the mount.
    fn forget_server(&mut self) {
        self.term.iter_mut().for_each(|term| term.server = None);
    }
}
