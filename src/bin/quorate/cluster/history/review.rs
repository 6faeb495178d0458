//! Watches what a running server is tied to: files outside of its volume, standbys, and peers that have
//! to come back after a rewind.

use crate::cluster::config::ClusterConfig;
use crate::cluster::error::ClusterError;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::runner::RunningServer;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::page_writes;
use crate::context::warn;
use crate::server_files::{self, peer};
use crossbeam_channel::{RecvTimeoutError, Sender};
use quorate::{ConditionKind, ReadTxn};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(10);

/// Those who follow the server now, and whom it follows. Its own replicas do not count.
pub fn peers(logins: &Logins, launch: &Launch, data: &Path) -> Result<BTreeSet<String>, ClusterError> {
    let query = match launch.kind.engine {
        Engine::Postgres => {
            "SELECT 'slot', slot_name FROM pg_replication_slots WHERE NOT temporary \
             UNION SELECT 'standby', application_name FROM pg_stat_replication WHERE usename <> 'quorate_admin' AND state = 'streaming' \
             UNION SELECT 'subscription', subname FROM pg_subscription WHERE subenabled"
        }
        Engine::Mariadb | Engine::Mysql => {
            "SELECT 'replica', CONCAT(user, '@', REGEXP_REPLACE(host, ':[0-9]+$', '')) FROM information_schema.processlist \
             WHERE command LIKE 'Binlog Dump%' AND user <> 'quorate_replica'"
        }
    };
    let rows = logins.sql(launch, data, query)?;
    Ok(rows.lines().filter_map(|row| row.split_once('\t')).map(|(kind, name)| peer(kind, name)).collect())
}

/// Watches until the result is dropped.
pub fn watch(config: Arc<ClusterConfig>, server: &RunningServer) -> Result<Sender<()>, ClusterError> {
    let volume = server.store.volume().clone();
    let launch = server.launch.clone();
    let data = server.data.clone();
    let pid = server.pid;
    let logins = config.logins().clone();
    let (handle, dropped) = crossbeam_channel::bounded(0);
    let forget_peers_that_are_back = move |launch: &Launch, data: &Path| {
        let Some(access) = config.endpoints() else { return Ok(()) };
        let mut stale = config.notes.read()?.stale_peers;
        // A subscription that is only enabled again looks like a new one, but skips changes. So only the user can clear it.
        stale.retain(|name| !name.starts_with(&peer("subscription", "")));
        let back = if stale.is_empty() { stale } else { &peers(&access.logins, launch, data)? & &stale };
        if back.is_empty() {
            Ok(())
        } else {
            config.notes.change(&|notes| notes.stale_peers.retain(|peer| !back.contains(peer)))
        }
    };
    crate::cluster::spawn("review", move || {
        let mut told = None;
        let mut waited = Err(RecvTimeoutError::Timeout);
        while waited == Err(RecvTimeoutError::Timeout) {
            // After a failure a condition stays as it is until the next turn. Others report a volume or server that is down.
            if let Ok(outside) = ReadTxn::of(volume.view()).and_then(|state| server_files::outside(&state)) {
                outside
                    .iter()
                    .filter(|_| outside != told)
                    .for_each(|what| warn(format!("{what}, so no copy, rewind or backup covers it")));
                volume.report(ConditionKind::FilesOutside, outside.clone());
                told = outside;
            }
            // `ALTER SYSTEM` may have removed the setting. A page that has changed since gets its image only after a checkpoint.
            let checkpoint = |is_new: bool| {
                if is_new && told.is_some() { logins.sql(&launch, &data, "CHECKPOINT").map(drop) } else { Ok(()) }
            };
            page_writes::protect_while_running(&launch, &volume, &data, pid, told.is_some())
                .and_then(checkpoint)
                .unwrap_or_else(|e| warn(format!("cannot enable full_page_writes: {e}")));
            waited = dropped.recv_timeout(PERIOD);
            if waited == Err(RecvTimeoutError::Timeout) {
                drop::<Result<(), ClusterError>>(forget_peers_that_are_back(&launch, &data));
            }
        }
    })?;
    Ok(handle)
}
