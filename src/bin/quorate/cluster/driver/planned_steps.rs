//! A restart, upgrade, rewind, reset, hand-over or switch that a command has asked for, from the request to its answer. There is
//! one at a time.

use super::DriverMessage;
use crate::cluster::error::ClusterError;
use crate::cluster::login::accounts::StoredToken;
use crate::cluster::runner::RunnerOrder;
use crate::cluster::upgrade::UpgradeOrder;
use crossbeam_channel::{Receiver, Sender};
use quorate::{Lsn, Point, View};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::time::Duration;

pub enum ClusterChange {
    /// Without options the server gets the stored ones.
    Restart(Option<Vec<OsString>>),
    Upgrade(UpgradeOrder),
    Rewind(View),
    /// The fork becomes another volume, so the driver ends, and the next one answers.
    Reset(ResetOrder),
    /// A candidate is to take over. If that fails, the server starts again.
    HandOver(HandOverPause),
    /// Another site is to take over. The driver ends, and its owner answers.
    Switch(Option<String>),
}

/// The runner's side of a hand-over, which another thread carries out while the server is stopped.
#[derive(Clone)]
pub struct HandOverPause {
    pub stopped: Sender<()>,
    /// It is disconnected once the hand-over has succeeded or failed.
    pub ended: Receiver<()>,
}

/// Has the driver stop the server cleanly. It stays stopped until the result is dropped.
pub fn stop_for_hand_over(driver: &Sender<DriverMessage>) -> Result<Box<dyn Send>, String> {
    /// A stop takes a minute at most, and the process that asks waits for two.
    const STOP_MAX: Duration = Duration::from_secs(70);
    let (stopped, has_stopped) = crossbeam_channel::bounded(1);
    let (pause, ended) = crossbeam_channel::bounded(0);
    let (reply, answer) = crossbeam_channel::bounded(1);
    // The driver is gone only while the process ends. Both channels are disconnected then.
    let _ = driver.send(DriverMessage::Change(ClusterChange::HandOver(HandOverPause { stopped, ended }), reply));
    if has_stopped.recv_timeout(STOP_MAX).is_ok() {
        return Ok(Box::new(pause));
    }
    let refusal = answer.recv_timeout(Duration::from_secs(1)).ok().and_then(Result::err);
    Err(refusal.map_or_else(|| "the database server has not stopped: see its log".into(), |e| e.message))
}

pub struct ResetOrder {
    pub name: String,
    /// A state of the parent. None for its newest.
    pub at: Option<Point>,
    pub tokens: Vec<StoredToken>,
}

pub type ChangeReply = Sender<Result<Value, ClusterError>>;

pub enum ChangeStage {
    /// The server is being stopped.
    Asked(ClusterChange),
    Restarting,
    Rewinding,
    /// It starts on the past state. A rewind to this LSN undoes that.
    Rewound(Lsn),
    /// It starts on the new fork, or after this error on the old one.
    Reset(Result<(), ClusterError>),
}

pub struct PendingChange {
    pub stage: ChangeStage,
    pub reply: ChangeReply,
}

impl PendingChange {
    /// The order that the runner needs before it starts the server again.
    pub fn restart_order(&self) -> Option<RunnerOrder> {
        match &self.stage {
            ChangeStage::Asked(ClusterChange::Restart(options)) => Some(RunnerOrder::Choose(options.clone())),
            ChangeStage::Asked(ClusterChange::Upgrade(order)) => Some(RunnerOrder::Upgrade(order.clone())),
            ChangeStage::Asked(ClusterChange::HandOver(pause)) => Some(RunnerOrder::Pause(pause.clone())),
            _ => None,
        }
    }

    /// Whether the next start of the server, or its failure, ends the change.
    pub fn awaits_start(&self) -> bool {
        matches!(self.stage, ChangeStage::Restarting | ChangeStage::Rewound(_) | ChangeStage::Reset(_))
    }

    pub fn ends_driver(&self) -> bool {
        matches!(self.stage, ChangeStage::Asked(ClusterChange::Reset(_) | ClusterChange::Switch(_)))
    }

    /// Answers the command. `problem` tells why the server does not run. A rewind or reset that has happened still succeeds.
    pub fn finish(self, problem: Option<&str>) {
        let answer = match (self.stage, problem) {
            (ChangeStage::Rewound(undo), _) => Ok(json!({ "undo": undo.0, "trouble": problem })),
            (ChangeStage::Reset(result), _) => result.map(|()| json!({ "trouble": problem })),
            (_, Some(why)) => Err(ClusterError::new(why)),
            (_, None) => Ok(Value::Null),
        };
        // The command may have given up.
        let _ = self.reply.send(answer);
    }
}
