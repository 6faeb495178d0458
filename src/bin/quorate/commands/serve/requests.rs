//! The requests to a running `serve`. Each is answered on a thread of its own, and may wait for the driver.

use super::control::{self, ANSWER_MAX};
use super::driver::{ClusterChange, DriverMessage, DriverState};
use super::keeper::RunningServer;
use super::start::ServeSetup;
use crate::cli_error::CliError;
use crate::commands::logins::token;
use crate::commands::settings;
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use crossbeam_channel::Sender;
use quorate::{Lsn, Point, Volume};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The longest wait of a request for a server that sleeps or starts.
const WAKE_MAX: Duration = Duration::from_secs(60);

/// What requests can reach.
pub struct ClusterAccess {
    pub setup: Arc<ServeSetup>,
    pub volume: Volume,
    pub shared: Arc<DriverState>,
    pub driver: Sender<DriverMessage>,
}

/// The server does not go to sleep until this is dropped.
pub struct KeptAwake<'a>(&'a ClusterAccess);

impl Drop for KeptAwake<'_> {
    fn drop(&mut self) {
        self.0.shared.requests.fetch_sub(1, Ordering::SeqCst);
        self.0.tell(DriverMessage::Look);
    }
}

pub fn answer(cluster: &ClusterAccess, request: &Value) -> Result<Value, CliError> {
    match request["request"].as_str().unwrap_or_default() {
        "status" => Ok(cluster.status()),
        "restart" => {
            // The user may have set `bindir` a moment ago, and the watch of the settings comes later.
            cluster.tell(DriverMessage::Settings(settings::read(&cluster.setup.ctx, &cluster.setup.path)?));
            let options = request["options"].as_array().into_iter().flatten().filter_map(Value::as_str);
            cluster.change(ClusterChange::Restart(options.map(Into::into).collect()))?;
            Ok(cluster.status())
        }
        "rewind" => {
            let point = match (request["snapshot"].as_str(), request["lsn"].as_u64()) {
                (Some(name), _) => Point::from(name),
                (_, Some(lsn)) => Point::Lsn(Lsn(lsn)),
                _ => return Err(CliError::new("the request names no state")),
            };
            // The view keeps the state while the servers stop.
            cluster.change(ClusterChange::Rewind(cluster.volume.view_at(point)?))
        }
        "token" => {
            let (server, _awake) = cluster.awake()?;
            token::answer(request, |user, end| cluster.setup.logins.token(&server.launch, &server.data, user, end))
        }
        other => Err(CliError::new(format!("`quorate serve` knows no request {other:?}: it runs another release"))),
    }
}

impl ClusterAccess {
    fn tell(&self, message: DriverMessage) {
        // The driver is gone only while the process ends. The request fails then.
        let _ = self.driver.send(message);
    }

    fn status(&self) -> Value {
        let mut facts = self.shared.status.lock().facts();
        let members = self.volume.health().members;
        facts["standbys"] = members.iter().filter(|member| member.can_take_over()).map(|member| member.pid).collect();
        facts
    }

    fn change(&self, change: ClusterChange) -> Result<Value, CliError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        self.tell(DriverMessage::Change(change, reply));
        let late = || CliError::new("the change is not finished, and may go on: see `quorate cluster status`");
        answer.recv_timeout(ANSWER_MAX - WAKE_MAX).map_err(|_| late())?
    }

    /// Wakes the server if it sleeps, and waits until it runs.
    pub fn awake(&self) -> Result<(Arc<RunningServer>, KeptAwake<'_>), CliError> {
        self.shared.requests.fetch_add(1, Ordering::SeqCst);
        let kept = KeptAwake(self);
        self.tell(DriverMessage::Look);
        let mut server = self.shared.server.lock();
        self.shared.server_changed.wait_while_for(&mut server, |server| server.is_none(), WAKE_MAX);
        let server =
            server.clone().ok_or_else(|| CliError::new("the server does not run: see `quorate cluster status`"))?;
        Ok((server, kept))
    }
}

/// Has the `serve` that writes the volume stop its servers, go back, and start them again. Returns the LSN that undoes it,
/// or none if no `serve` writes the volume. `lsn` is that of `point`.
pub fn rewind(ctx: &Context, path: &VolumePath, point: &Point, lsn: Lsn) -> Result<Option<u64>, CliError> {
    let Some(served) = control::find(ctx, path)? else { return Ok(None) };
    let answer = served.ask(match point {
        Point::Snapshot(name) => json!({ "request": "rewind", "snapshot": name }),
        _ => json!({ "request": "rewind", "lsn": lsn.0 }),
    })?;
    if let Some(why) = answer["trouble"].as_str() {
        warn(format!("the volume has gone back, but its server does not run: {why}"));
    }
    let undo =
        answer["undo"].as_u64().ok_or_else(|| CliError::new("`quorate serve` has not told how to undo the rewind"));
    undo.map(Some)
}
