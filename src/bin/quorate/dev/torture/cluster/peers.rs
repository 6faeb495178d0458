//! A standby and a subscriber of PostgreSQL on plain files. They must have each commit, and are made anew after a rewind.

use super::TortureCluster;
use crate::cli_error::{CliError, at_path};
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output_unless;
use crate::cluster::server::kinds::POSTGRES;
use crate::cluster::server::programs::Programs;
use crate::cluster::server::{leftovers, runtime};
use crate::context::warn;
use crate::dev::tied_child::TiedChild;
use crate::dev::torture::lists::ListEnd;
use crate::dev::torture::round::{TortureAttempt, TortureRound};
use crate::dev::torture::{Breach, Halt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Each is also the name of its slot.
const NAMES: [&str; 2] = ["standby", "subscriber"];
const SLOTS: &str = "FROM pg_replication_slots WHERE NOT temporary;";
const SCRIPT_MAX: Duration = Duration::from_secs(60);
const CREATE: &str = r#"pg_basebackup -d "$SOURCE application_name=standby" -N -R -C -S standby -c fast -D standby
    initdb -N -A trust -U postgres -E UTF8 --no-locale subscriber"#;
const SUBSCRIBE: &str = r#"until pg_isready -h "$PWD/subscriber"; do sleep 0.1; done
    psql -XU postgres -h "$PWD/subscriber" -v ON_ERROR_STOP=1 <<END
    CREATE SCHEMA ledger; CREATE TABLE ledger.entries (place bigint PRIMARY KEY, id bigint, filler text);
    CREATE SUBSCRIPTION subscriber CONNECTION '$SOURCE' PUBLICATION ledger;
END"#;
const OPTIONS: &str = "--listen_addresses= --fsync=off --shared_buffers=16MB --wal_retrieve_retry_interval=500";

/// Dropping it ends the servers, and removes their files.
pub struct OutsidePeers {
    directory: PathBuf,
    account: Account,
    variables: [(&'static str, String); 3],
    servers: Vec<TiedChild>,
    /// The first id of the history that they follow.
    history: u64,
}

impl OutsidePeers {
    fn create(round: &TortureRound<'_>, cluster: &TortureCluster) -> Result<OutsidePeers, CliError> {
        let account = Account::choose(None, POSTGRES.user)?;
        let bindir = Programs::for_version(&POSTGRES, None, None)?.directory()?;
        let variables = [
            ("PATH", format!("{}:{}", bindir.display(), std::env::var("PATH").unwrap_or_default())),
            ("SOURCE", format!("host=127.0.0.1 port={} user=postgres", cluster.writer_port)),
            ("PGPASSWORD", cluster.password.clone()),
        ];
        let (directory, lock) = runtime::create_locked(Path::new("/tmp"), "quorate-peers-")?;
        std::os::unix::fs::fchown(lock, Some(account.uid), None).map_err(at_path(&directory))?;
        let mut peers = OutsidePeers { directory, account, variables, servers: Vec::new(), history: round.first_id };
        peers.run(CREATE)?;
        for name in NAMES {
            let mut server = peers.shell(&format!(r#"exec postgres -D {name} -k "$PWD/{name}" {OPTIONS}"#));
            peers
                .servers
                .push(TiedChild(server.stderr(round.processes.launch.log("peers")?).spawn().map_err(CliError::new)?));
        }
        peers.run(SUBSCRIBE).map(|_| peers)
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = self.account.command_ended_by(Path::new("sh"), POSTGRES.abort);
        shell.envs(self.variables.clone()).current_dir(&self.directory).args(["-ec", script]);
        shell
    }

    fn run(&self, script: &str) -> Result<String, CliError> {
        let end = Instant::now() + SCRIPT_MAX;
        Ok(output_unless(&mut self.shell(script), &|| Instant::now() > end)?)
    }

    fn have(&self, ListEnd { len, id }: ListEnd) -> Result<(), String> {
        let query =
            format!("SELECT count(*), max(id) FILTER (WHERE place = {len}) FROM ledger.entries WHERE place <= {len}");
        NAMES.into_iter().try_for_each(|name| {
            let found = self
                .run(&format!(r#"psql -XAtU postgres -h "$PWD/{name}" -c '{query}'"#))
                .unwrap_or_else(|e| e.message);
            if found == format!("{len}|{id}") {
                Ok(())
            } else {
                Err(format!("the outside {name} has {found}, and not {len}|{id}"))
            }
        })
    }
}

impl Drop for OutsidePeers {
    fn drop(&mut self) {
        // They free their shared memory. What still runs afterwards is killed.
        let _ = NAMES.map(|name| self.run(&format!("pg_ctl -D {name} -m immediate stop")));
        self.servers.clear();
        leftovers::end_servers(&self.directory).unwrap_or_else(warn);
        std::fs::remove_dir_all(&self.directory).unwrap_or_else(warn);
    }
}

impl TortureRound<'_> {
    /// Ends the peers and drops their slots, because an upgrade that would lose a logical slot is refused.
    pub(super) fn drop_peers(&mut self) -> Result<(), Halt> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        cluster.peers.lock().take();
        let statement = format!("SELECT pg_drop_replication_slot(slot_name) {SLOTS}");
        self.persist("the removal of slots", |round| {
            Ok(round.query(&cluster, cluster.writer_port, &statement)?.map(drop))
        })
    }

    /// Both peers must have the list up to `end`.
    pub(super) fn check_peers(&mut self, cluster: &Arc<TortureCluster>, end: ListEnd) -> TortureAttempt<()> {
        let mut peers = cluster.peers.lock();
        if let Some(peers) = peers.as_ref().filter(|peers| peers.history == self.first_id) {
            return Ok(peers.have(end));
        }
        // An attempt that has failed may have left slots.
        let slots = if peers.is_some() { "SELECT 1" } else { "SELECT pg_drop_replication_slot(slot_name)" };
        match self.query(cluster, cluster.writer_port, &format!("{slots} {SLOTS}"))? {
            Ok(rows) if rows.is_empty() => *peers = None,
            Ok(_) => return Err(Breach::Tells.of("a replication slot survived a rewind")),
            Err(why) => return Ok(Err(why)),
        }
        Ok(OutsidePeers::create(self, cluster).map_err(|e| e.message).and_then(|new| peers.insert(new).have(end)))
    }
}
