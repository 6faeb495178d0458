//! The clients of the torture test: threads that call the nodes without a pause, and enter each answer into the ledger.

use super::ledger::CallLedger;
use super::lists::{FILE_LIST, ListSet};
use super::wire::{CallKind, NodeAnswer, NodeCall};
use crate::dev::random::Xorshift;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

const CLIENTS: u64 = 3;
/// A client goes on after this time. A later answer still enters the ledger.
const PATIENCE: Duration = Duration::from_millis(300);
/// The bounds of the wait for an answer that the test itself needs.
const ANSWER_LIMIT_MIN: Duration = Duration::from_secs(5);
const ANSWER_LIMIT_MAX: Duration = Duration::from_secs(40);
/// The most calls that a node has not answered. They fit into a pipe, so a stopped node blocks no sender.
const OPEN_CALLS_MAX: usize = 64;
/// Clients leave the rest to the test itself. Its calls wait behind theirs, and must be answered in time on a busy machine.
const CLIENT_CALLS_MAX: usize = 12;

/// The state that the clients and the test share.
pub struct Switchboard {
    pub ledger: Mutex<CallLedger>,
    /// The nodes of the volume that is written.
    pub nodes: Mutex<Vec<Arc<NodeLine>>>,
    /// The node that has acknowledged the last commit.
    pub writer: Mutex<&'static str>,
}

/// The limit doubles while a node's answers come too late. On a busy machine each of them may miss a fixed limit, and the node
/// would seem to hang.
fn next_limit(limit: Duration, was_answered: bool) -> Duration {
    let next = if was_answered { limit / 2 } else { limit * 2 };
    next.clamp(ANSWER_LIMIT_MIN, ANSWER_LIMIT_MAX)
}

/// The pipes to one node.
pub struct NodeLine {
    pub name: &'static str,
    board: Arc<Switchboard>,
    /// None once the node is to end, or has ended.
    input: Mutex<Option<ChildStdin>>,
    open: Mutex<HashMap<u64, (CallKind, Sender<NodeAnswer>)>>,
    /// How long [`wait_for`](NodeLine::wait_for) waits next.
    answer_limit: Mutex<Duration>,
}

impl NodeLine {
    pub fn new(
        name: &'static str,
        board: &Arc<Switchboard>,
        input: Option<ChildStdin>,
        output: Option<ChildStdout>,
    ) -> io::Result<Arc<NodeLine>> {
        let line = Arc::new(NodeLine {
            name,
            board: board.clone(),
            input: Mutex::new(input),
            open: Mutex::default(),
            answer_limit: Mutex::new(ANSWER_LIMIT_MIN),
        });
        let own = line.clone();
        std::thread::Builder::new().spawn(move || own.listen(output))?;
        Ok(line)
    }

    fn listen(&self, output: Option<ChildStdout>) {
        // A node that is killed may leave half a line.
        let lines = output.into_iter().flat_map(|output| BufReader::new(output).lines().map_while(Result::ok));
        for (id, answer) in lines.filter_map(|line| NodeAnswer::parse(&line)) {
            self.deliver(id, answer);
        }
        self.close();
        let open: Vec<u64> = self.open.lock().keys().copied().collect();
        for id in open {
            self.deliver(id, NodeAnswer::Unknown(format!("{} has ended", self.name)));
        }
    }

    fn deliver(&self, id: u64, answer: NodeAnswer) {
        // The call counts as open until the ledger has its answer.
        let mut ledger = self.board.ledger.lock();
        let Some((kind, waiter)) = self.open.lock().remove(&id) else { return };
        ledger.end(id, kind, &answer);
        drop(ledger);
        if matches!((kind, &answer), (CallKind::Commit | CallKind::Ballast, NodeAnswer::Done { .. }))
            && !self.is_sql_writer()
        {
            *self.board.writer.lock() = self.name;
        }
        // The caller may have given up waiting.
        let _ = waiter.send(answer);
    }

    /// Asks the node to close its store and to end.
    pub fn close(&self) {
        self.input.lock().take();
    }

    /// Whether a call that reads a list has no answer yet.
    pub fn is_busy(&self) -> bool {
        self.open.lock().values().any(|(kind, _)| *kind != CallKind::Ballast)
    }

    /// Sends a call that the ledger checks, and returns its id.
    pub fn send(&self, call: NodeCall) -> (u64, Receiver<NodeAnswer>) {
        let mut ledger = self.board.ledger.lock();
        let id = ledger.begin(self.name, call);
        (id, self.transmit(&mut ledger, id, call))
    }

    /// Sends a call that appends nothing, and whose answer the caller checks.
    pub fn probe(&self, kind: CallKind) -> Receiver<NodeAnswer> {
        let mut ledger = self.board.ledger.lock();
        let id = ledger.take_id();
        self.transmit(&mut ledger, id, NodeCall::of(kind))
    }

    /// The answer to a call, or an unknown outcome if it takes too long.
    pub fn wait_for(&self, answer: &Receiver<NodeAnswer>) -> NodeAnswer {
        let limit = *self.answer_limit.lock();
        let answer = answer.recv_timeout(limit).ok();
        *self.answer_limit.lock() = next_limit(limit, answer.is_some());
        answer.unwrap_or_else(|| NodeAnswer::Unknown("the node does not answer".into()))
    }

    fn send_for_client(&self, call: NodeCall) -> Option<Receiver<NodeAnswer>> {
        let mut ledger = self.board.ledger.lock();
        if self.open.lock().len() >= CLIENT_CALLS_MAX {
            return None;
        }
        let call = if ledger.is_paused { NodeCall::of(CallKind::Ballast) } else { call };
        let id = if ledger.is_paused { ledger.take_id() } else { ledger.begin(self.name, call) };
        Some(self.transmit(&mut ledger, id, call))
    }

    fn transmit(&self, ledger: &mut CallLedger, id: u64, call: NodeCall) -> Receiver<NodeAnswer> {
        let (waiter, answer) = mpsc::channel();
        let mut input = self.input.lock();
        let mut open = self.open.lock();
        let line = call.to_line(id) + "\n";
        if open.len() < OPEN_CALLS_MAX && input.as_mut().is_some_and(|pipe| pipe.write_all(line.as_bytes()).is_ok()) {
            open.insert(id, (call.kind, waiter));
        } else {
            let refusal = NodeAnswer::Refused(format!("{} takes no calls", self.name));
            ledger.end(id, call.kind, &refusal);
            // The receiver is still here.
            let _ = waiter.send(refusal);
        }
        answer
    }
}

/// The threads. They end when this is dropped.
pub struct ClientThreads {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl ClientThreads {
    pub fn start(board: &Arc<Switchboard>, seed: u64, with_sql: bool) -> io::Result<ClientThreads> {
        let mut clients = ClientThreads { is_over: Arc::default(), threads: Vec::new() };
        for n in 0..CLIENTS {
            let board = board.clone();
            let is_over = clients.is_over.clone();
            let mut random = Xorshift::new(seed.wrapping_add(n));
            clients.threads.push(std::thread::Builder::new().spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    call_once(&board, &mut random, with_sql);
                    std::thread::sleep(Duration::from_millis(random.index(20) as u64));
                }
            })?);
        }
        Ok(clients)
    }
}

impl Drop for ClientThreads {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // A thread that has panicked has printed why.
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn draw_call(random: &mut Xorshift, with_sql: bool) -> NodeCall {
    let appended = ListSet::default().with(random.index(FILE_LIST + 1)).with(random.index(FILE_LIST + 1));
    let reads = appended.with(random.index(FILE_LIST + 1));
    let none = ListSet::default();
    match random.index(if with_sql { 12 } else { 9 }) {
        0..=4 => NodeCall { kind: CallKind::Commit, reads, appends: appended },
        5 => NodeCall { kind: CallKind::Commit, reads: ListSet::STORE, appends: none },
        6 | 7 => NodeCall { kind: CallKind::FreshRead, reads: ListSet::STORE, appends: none },
        8 => NodeCall { kind: CallKind::Read, reads: ListSet::STORE, appends: none },
        9 | 10 => NodeCall { kind: CallKind::Commit, reads: ListSet::SQL, appends: ListSet::SQL },
        _ => NodeCall { kind: CallKind::Read, reads: ListSet::SQL, appends: none },
    }
}

fn call_once(board: &Switchboard, random: &mut Xorshift, with_sql: bool) {
    let mut call = draw_call(random, with_sql);
    let mut nodes = board.nodes.lock().clone();
    let is_for_sql_writer = call.reads == ListSet::SQL && random.index(2) == 0;
    nodes.retain(|node| node.is_sql_writer() == is_for_sql_writer);
    if is_for_sql_writer && call.kind == CallKind::Read {
        // With the extension a commit that has returned is visible in all processes.
        call.kind = CallKind::FreshRead;
    }
    let name = *board.writer.lock();
    // One commit in four goes to any node. That finds a new writer, and tempts an old one.
    let writer = nodes.iter().find(|node| node.name == name && call.kind == CallKind::Commit && random.index(4) > 0);
    let node = writer.or_else(|| nodes.get(random.index(nodes.len().max(1))));
    if let Some(answer) = node.and_then(|node| node.send_for_client(call)) {
        // The ledger gets the answer, also a late one.
        let _ = answer.recv_timeout(PATIENCE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_an_answer_follows_the_speed_of_the_node() {
        let table = [(5, true, 5), (5, false, 10), (20, false, 40), (40, false, 40), (40, true, 20)];
        for (limit, was_answered, next) in table {
            assert_eq!(next_limit(Duration::from_secs(limit), was_answered), Duration::from_secs(next));
        }
    }
}
