//! The clients of a cluster: threads that each keep one session of the server's client program, and fill the ledger.

use super::TortureCluster;
use crate::dev::random::Xorshift;
use crate::dev::tied_child::TiedChild;
use crate::dev::torture::clients::Switchboard;
use crate::dev::torture::lists::ListEnd;
use crate::dev::torture::wire::{CallKind, NodeAnswer, NodeCall};
use crate::input::engine::Engine;
use crate::signals;
use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const WRITERS: u64 = 3;
const READERS: u64 = 2;
/// The most calls of one session. New connections must meet the faults, too, and replicas must be able to drain.
const SESSION_CALLS_MAX: usize = 100;
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// These statements suit all engines, and may be repeated.
pub const TABLES: &str = "CREATE SCHEMA IF NOT EXISTS ledger;
    CREATE TABLE IF NOT EXISTS ledger.tip (list int PRIMARY KEY, len bigint, id bigint);
    CREATE TABLE IF NOT EXISTS ledger.entries (place bigint PRIMARY KEY, id bigint, filler text);
    CREATE TABLE IF NOT EXISTS ledger.ballast (client int PRIMARY KEY, filler text);
    DELETE FROM ledger.tip;
    DELETE FROM ledger.ballast;
    INSERT INTO ledger.tip VALUES (0, 0, 0);
    INSERT INTO ledger.ballast VALUES (0, ''), (1, ''), (2, '');";
/// It reads both tables, so it shows a commit that is there only in part.
pub const READ_END: &str = "SELECT (SELECT count(*) FROM ledger.entries), id FROM ledger.tip;";
/// The update waits for a commit whose client has gone.
pub const READ_ALL: &str = "UPDATE ledger.tip SET len = len;\nSELECT id FROM ledger.entries ORDER BY place;";

/// Appends `id` to the list, and returns the end before that.
pub fn append(id: u64) -> String {
    format!(
        "BEGIN;
        SELECT len, id FROM ledger.tip FOR UPDATE;
        UPDATE ledger.tip SET len = len + 1, id = {id};
        INSERT INTO ledger.entries SELECT len, id, repeat('{id} ', 100) FROM ledger.tip;
        COMMIT;"
    )
}

/// The rows of an answer, or the messages with which the client program has ended.
pub type SqlRows = Result<Vec<Vec<u64>>, String>;

/// The ledger's answer to [`append`] or [`READ_END`].
pub fn answer_of(rows: &SqlRows) -> NodeAnswer {
    match rows.as_deref() {
        Ok([row]) if row.len() == 2 => {
            NodeAnswer::Done { seen: vec![(0, ListEnd { len: row[0] as usize, id: row[1] })], lsn: 0 }
        }
        Ok(rows) => NodeAnswer::Damaged(format!("the server answers {rows:?} for the end of the list")),
        Err(why) => NodeAnswer::Unknown(why.clone()),
    }
}

/// Whether nothing has listened at the address. MariaDB's client gives the number of the error, and often that of EINPROGRESS.
fn is_refusal(messages: &str) -> bool {
    ["Connection refused", "failed: No such file", "Can't connect to"].iter().any(|text| messages.contains(text))
}

/// The state that the clients and the round share.
#[derive(Default)]
pub struct ClusterTraffic {
    /// The clients end their sessions, and open none.
    pub is_idle: bool,
    is_over: bool,
    pub sessions: usize,
    /// The calls that are in the ledger, and have no answer.
    pub open_calls: usize,
    /// When both `serve` processes were last seen to have the endpoints.
    settled: Duration,
    /// The first connection since then that was refused.
    pub refusal: Option<String>,
}

impl ClusterTraffic {
    pub fn settle(&mut self, now: Duration) {
        self.settled = now;
        self.refusal = None;
    }

    pub fn end(&mut self) {
        self.is_idle = true;
        self.is_over = true;
    }

    fn failed_to_connect(&mut self, begun: Duration, why: &str) {
        if begun >= self.settled && is_refusal(why) {
            self.refusal.get_or_insert_with(|| why.into());
        }
    }
}

/// A client program. It ends at its first error, and with the thread that has started it.
pub struct LedgerSession {
    input: ChildStdin,
    output: BufReader<PipeReader>,
    _child: TiedChild,
}

impl LedgerSession {
    /// Waits until it has logged in.
    pub fn open(cluster: &TortureCluster, port: u16, prefers_socket: bool) -> Result<LedgerSession, String> {
        let spawned = LedgerSession::spawn(cluster, port, prefers_socket);
        let mut session = spawned.map_err(|e| format!("{}: {e}", cluster.client.display()))?;
        session.ask("").map(|_| session)
    }

    fn spawn(cluster: &TortureCluster, port: u16, prefers_socket: bool) -> io::Result<LedgerSession> {
        let (password, options) = match cluster.engine {
            Engine::Postgres => ("PGPASSWORD", "--no-psqlrc --username=postgres -Aqtw --set=ON_ERROR_STOP=1"),
            _ => ("MYSQL_PWD", "--no-defaults --user=root -BNn --skip-reconnect"),
        };
        let mut command = Command::new(&cluster.client);
        command.args(options.split(' '));
        command.args(match cluster.socket_dir.as_deref().filter(|_| prefers_socket) {
            Some(directory) if cluster.engine == Engine::Mariadb => {
                ["--protocol=socket".into(), format!("--socket={directory}/mariadb.{port}.sock")]
            }
            directory => [format!("--host={}", directory.unwrap_or("127.0.0.1")), format!("--port={port}")],
        });
        // Other variables could name another server, or translate the messages.
        let kept = std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "LD_LIBRARY_PATH");
        command.env_clear().envs(kept).env(password, &cluster.password);
        let (output, both) = io::pipe()?;
        signals::tie(&mut command).stdin(Stdio::piped()).stdout(both.try_clone()?).stderr(both);
        let mut child = TiedChild(command.spawn()?);
        let input = child.0.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(LedgerSession { input, output: BufReader::new(output), _child: child })
    }

    /// Runs statements whose rows hold only numbers.
    pub fn ask(&mut self, statements: &str) -> SqlRows {
        // If the program has ended, its output tells why.
        let _ = self.input.write_all(format!("{statements}\nSELECT 'done';\n").as_bytes());
        let mut rows = Vec::new();
        let mut messages = Vec::new();
        for line in (&mut self.output).lines().map_while(Result::ok) {
            match line.split(['|', '\t']).map(str::parse).collect() {
                _ if line == "done" => return Ok(rows),
                Ok(row) => rows.push(row),
                Err(_) => messages.push(line.trim().to_owned()),
            }
        }
        Err(messages.join(" "))
    }
}

struct ClusterClient {
    number: u64,
    cluster: Arc<TortureCluster>,
    board: Arc<Switchboard>,
    random: Xorshift,
}

/// Starts the threads. Nobody waits for them, because one that a broken cluster holds would never end.
pub fn start(cluster: &Arc<TortureCluster>, board: &Arc<Switchboard>, log: File, seed: u64) -> io::Result<()> {
    for number in 0..WRITERS + READERS {
        let random = Xorshift::new(seed.wrapping_add(number));
        let client = ClusterClient { number, cluster: cluster.clone(), board: board.clone(), random };
        let log = log.try_clone()?;
        std::thread::Builder::new().spawn(move || client.run(log))?;
    }
    Ok(())
}

impl ClusterClient {
    fn run(mut self, mut log: File) {
        let cluster = self.cluster.clone();
        while !cluster.traffic.lock().is_over {
            let mut traffic = cluster.traffic.lock();
            if !traffic.is_idle {
                traffic.sessions += 1;
                drop(traffic);
                if let Err(why) = self.keep_session() {
                    let now = self.board.ledger.lock().now().as_secs_f64();
                    // The verdict does not need this log.
                    let _ = log.write_all(format!("{now:9.3} client {}: {why}\n", self.number).as_bytes());
                }
                traffic = cluster.traffic.lock();
                traffic.sessions -= 1;
            }
            drop(traffic);
            std::thread::sleep(IDLE_PAUSE);
        }
    }

    fn keep_session(&mut self) -> Result<(), String> {
        let port = if self.number < WRITERS { self.cluster.writer_port } else { self.cluster.reader_port };
        let begun = self.board.ledger.lock().now();
        let opened = LedgerSession::open(&self.cluster, port, self.random.index(2) == 0);
        let mut session = opened.inspect_err(|why| self.cluster.traffic.lock().failed_to_connect(begun, why))?;
        for _ in 0..=self.random.index(SESSION_CALLS_MAX) {
            if self.cluster.traffic.lock().is_idle {
                break;
            }
            self.call_once(&mut session)?;
            std::thread::sleep(Duration::from_millis(self.random.index(40) as u64));
        }
        // The server would log a client that is killed. After this command no answer comes.
        let _ = session.ask("\\q");
        Ok(())
    }

    fn call_once(&mut self, session: &mut LedgerSession) -> Result<(), String> {
        let writes = self.number < WRITERS;
        let (endpoint, call) = match self.random.index(4) {
            _ if !writes => ("the reader endpoint", NodeCall::of(CallKind::Read)),
            0 => ("the writer endpoint", NodeCall::of(CallKind::FreshRead)),
            _ => ("the writer endpoint", NodeCall::appending(CallKind::Commit)),
        };
        let mut ledger = self.board.ledger.lock();
        // Commits to the list wait for each other. Those of ballast run beside them.
        if ledger.is_paused || writes && self.random.index(4) == 0 {
            drop(ledger);
            let filler = format!("repeat('{} ', 300)", self.random.next());
            let ballast = format!("UPDATE ledger.ballast SET filler = {filler} WHERE client = {};", self.number);
            return session.ask(if writes { &ballast } else { "" }).map(drop);
        }
        let id = ledger.begin(endpoint, call);
        self.cluster.traffic.lock().open_calls += 1;
        drop(ledger);
        let rows = session.ask(&if call.appends.is_empty() { READ_END.into() } else { append(id) });
        self.board.ledger.lock().end(id, call.kind, &answer_of(&rows));
        self.cluster.traffic.lock().open_calls -= 1;
        rows.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::torture::ledger::CallLedger;
    use crate::dev::torture::lists::Lists;
    use std::time::Instant;

    /// The verdict after call 1 was acknowledged, call 2 has lost its session, and a reader has got `read`.
    fn verdict(read: [u64; 2], list: &[u64]) -> String {
        let mut ledger = CallLedger::new(Instant::now());
        let commit = NodeCall::appending(CallKind::Commit);
        let calls = [
            (commit, Ok(vec![vec![0, 0]])),
            (commit, Err("connection to server was lost".into())),
            (NodeCall::of(CallKind::Read), Ok(vec![read.into()])),
        ];
        for (call, rows) in calls {
            let id = ledger.begin("an endpoint", call);
            ledger.end(id, call.kind, &answer_of(&rows));
        }
        let mut lists = Lists::default();
        lists[0] = list.into();
        ledger.check(&lists).err().unwrap_or_else(|| "OK".into())
    }

    #[test]
    fn a_lost_commit_and_a_read_of_no_prefix_are_found() {
        for (read, list, expected) in [
            ([0, 0], &[1][..], "OK"),
            ([2, 2], &[1, 2], "OK"),
            ([0, 0], &[2], "was acknowledged but is lost"),
            ([2, 2], &[1], "saw call 2"),
            ([1, 2], &[1, 2], "saw call 2"),
            ([0, 0], &[1, 2, 2], "that nobody appended"),
        ] {
            let verdict = verdict(read, list);
            assert!(verdict.contains(expected), "{read:?} {list:?}: {verdict}");
        }
        assert!(matches!(answer_of(&Ok(Vec::new())), NodeAnswer::Damaged(_)));
    }

    #[test]
    fn only_a_refusal_since_the_cluster_has_settled_counts() {
        let psql = "psql: error: connection to server at \"127.0.0.1\", port 7 failed: Connection refused";
        for (second, why, counts) in [
            (5, psql, true),
            (5, "ERROR 2002 (HY000): Can't connect to server on '127.0.0.1' (115)", true),
            (5, "ERROR 2003 (HY000): Can't connect to MySQL server on '127.0.0.1:7' (111)", true),
            (5, "server closed the connection unexpectedly", false),
            (4, psql, false),
        ] {
            let mut traffic = ClusterTraffic { settled: Duration::from_secs(5), ..ClusterTraffic::default() };
            traffic.failed_to_connect(Duration::from_secs(second), why);
            assert_eq!(traffic.refusal.is_some(), counts, "{why}");
        }
    }
}
