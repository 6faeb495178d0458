//! A process of the torture test that links the library as a user's program does. It takes calls on standard input.

#[cfg(feature = "mount")]
mod mount;
#[cfg(feature = "sqlite")]
mod sql;
#[cfg(feature = "sqlite")]
mod sql_writer;
mod table_copy;

use super::lists::{self, ListEnd, ListSet};
use super::short_runs::ShortRun;
use super::stock;
use super::wire::{CallKind, NodeAnswer, NodeCall};
use crate::cli_error::CliError;
use crate::context::{Context, note};
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use parking_lot::Mutex;
use quorate::backup::{Backup, Bucket};
use quorate::{ReadError, ReadTxn, Store, StoreError, StoreMember, WriteError};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The calls that a node works on at a time.
const THREADS: usize = 4;
/// The longest wait for a fresh state, and for the backup.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The memory of the write buffers. The first is merged every few commits, so kills meet merges. Heirs of odd tiers have the
/// second, whose journals last longer.
const BUFFER_BYTES: [u64; 2] = [32 << 10, 512 << 10];

/// A process of `torture`
#[derive(clap::Args)]
#[command(hide = true)]
pub struct NodeArguments {
    volume: VolumePath,
    /// Open the store for writing, and end when it takes no more writes [default: join it]
    #[arg(long)]
    open: bool,
    /// Open the store, make a few commits, and exit without a close
    #[arg(long)]
    short_run: Option<ShortRun>,
    /// Join as an heir of this tier
    #[arg(long)]
    tier: Option<u8>,
    /// Ship the log to this bucket while this process writes
    #[arg(long)]
    backup: Option<String>,
    /// Be one of several sites: commit synchronously with this lease, and create the store if no site has
    #[arg(long, requires = "backup", conflicts_with = "open", value_parser = parse::seconds)]
    lease: Option<Duration>,
    /// The address that other processes are told
    #[arg(long)]
    address: Option<String>,
    /// The seconds after which a commit that waits fails
    #[arg(long, default_value = "3", value_parser = parse::seconds)]
    stall_max: Duration,
    /// Keep a copy of a table in this file, by a watch
    #[arg(long)]
    copy: Option<PathBuf>,
    /// Mount the files there when a call asks for it
    #[cfg(feature = "mount")]
    #[arg(long)]
    mount: Option<PathBuf>,
    /// Only use SQLite, as a program with the loadable extension does
    #[cfg(feature = "sqlite")]
    #[arg(long)]
    sql_writer: bool,
}

enum NodeStore {
    Opened(Store),
    /// A node that was the writer keeps that handle, and goes on using it. Each such commit must fail.
    Joined(StoreMember, Mutex<Option<Store>>),
}

impl NodeStore {
    fn read(&self) -> Result<ReadTxn, StoreError> {
        match self {
            NodeStore::Opened(store) => store.read(),
            NodeStore::Joined(member, _) => ReadTxn::of(member.member().view_settled()),
        }
    }
}

struct TortureNode {
    store: NodeStore,
    /// Set if the watch has reported something wrong. It is the answer to all later calls.
    watch_fault: OnceLock<String>,
    #[cfg(feature = "mount")]
    mount: mount::NodeMount,
    #[cfg(feature = "sqlite")]
    sql: sql::SqlList,
}

/// Answers calls until standard input ends, and then closes the store.
pub fn run(ctx: &Context, arguments: &NodeArguments) -> Result<(), CliError> {
    let mut options = ctx.options.clone().checkpoint_bytes(1 << 20).cache_bytes(2 << 20);
    options = options.stall_max(arguments.stall_max).on_event(|event| note(event));
    options = options.write_buffer_bytes(BUFFER_BYTES[usize::from(arguments.tier.unwrap_or(0) % 2)]);
    if let Some(tier) = arguments.tier {
        options = options.heir(tier);
    }
    if let Some(url) = &arguments.backup {
        let backup = Backup::to(Bucket::url(url).map_err(CliError::usage)?).rpo(super::RPO);
        // A directory takes unencrypted pages by default, and an object store does not.
        let backup = backup.plain(ctx.key_files.is_empty() && !url.starts_with("file://"));
        options = options.backup(match arguments.lease {
            Some(lease) => backup.synchronous(lease),
            None => backup,
        });
    }
    if let Some(address) = &arguments.address {
        options = options.address(address);
    }
    #[cfg(feature = "sqlite")]
    if arguments.sql_writer {
        return sql_writer::run(ctx, &arguments.volume, &options);
    }
    let at = arguments.volume.0.clone();
    if let Some(run) = arguments.short_run {
        return run.run_and_exit(ctx, &Store::open(at, &options.stall_max(super::round::RECOVERY_MAX))?);
    }
    let store = match arguments.open {
        true => NodeStore::Opened(Store::open(at, &options)?),
        false if arguments.lease.is_some() => NodeStore::Joined(Store::join_or_create(at, &options)?, Mutex::default()),
        false => NodeStore::Joined(Store::join(at, &options)?, Mutex::default()),
    };
    let node = TortureNode {
        #[cfg(feature = "sqlite")]
        sql: sql::SqlList::new(&store)?,
        store,
        watch_fault: OnceLock::new(),
        #[cfg(feature = "mount")]
        mount: mount::NodeMount::new(arguments.mount.clone()),
    };
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        if let Some(file) = &arguments.copy {
            scope.spawn(|| table_copy::run(&node.store, file, &stop).or_else(|why| node.watch_fault.set(why)));
        }
        if let NodeStore::Joined(member, _) = &node.store {
            scope.spawn(|| log_site(member, &stop));
        }
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(|| node.serve(ctx))).collect();
        let ends: Vec<_> = threads.into_iter().map(|thread| thread.join()).collect();
        stop.store(true, Ordering::Relaxed);
        ends.into_iter().try_for_each(|end| end.unwrap_or_else(|e| std::panic::resume_unwind(e)))
    })?;
    match node.store {
        NodeStore::Opened(store) => Ok(store.close()?),
        NodeStore::Joined(member, _) => member.member().clone().leave().map_err(CliError::new),
    }
}

/// Logs each change of the site's role and troubles, if the member has a site.
fn log_site(member: &StoreMember, stop: &AtomicBool) {
    let mut last = String::new();
    while let Some(site) = member.member().site().filter(|_| !stop.load(Ordering::Relaxed)) {
        let problem = member.member().health().trouble.or(site.trouble);
        let now = format!("site: {:?}, primary {:?}, trouble {problem:?}", site.role, site.primary);
        if now != last {
            note(&now);
        }
        last = now;
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn create_tables(store: &Store) -> Result<(), StoreError> {
    store.update(lists::create)?.1.wait()?;
    store.update(stock::create)?.1.wait()
}

/// Makes the lists in a new store.
pub fn create_lists(store: &Store) -> Result<(), CliError> {
    create_tables(store)?;
    #[cfg(feature = "sqlite")]
    sql::create(store)?;
    Ok(())
}

impl TortureNode {
    fn serve(&self, ctx: &Context) -> Result<(), CliError> {
        let mut line = String::new();
        while std::io::stdin().read_line(&mut line).map_err(CliError::new)? > 0 {
            let (id, call) = NodeCall::parse(&line).ok_or_else(|| CliError::usage("only `torture` starts a node"))?;
            let answer = self.answer(id, call).unwrap_or_else(failure);
            ctx.print_text(answer.to_line(id))?;
            if let NodeStore::Opened(store) = &self.store
                && !answer.failure().is_empty()
                && let Some(why) = store.volume().health().ended
            {
                // The other threads wait for their next line. The test starts this program again.
                note(why);
                std::process::exit(1);
            }
            line.clear();
        }
        Ok(())
    }

    fn answer(&self, id: u64, call: NodeCall) -> Result<NodeAnswer, StoreError> {
        if let Some(why) = self.watch_fault.get() {
            return Ok(NodeAnswer::Damaged(why.clone()));
        }
        #[cfg(feature = "sqlite")]
        if call.reads == ListSet::SQL {
            return Ok(self.sql.answer(id, call));
        }
        let read = |txn: ReadTxn| {
            if id.is_multiple_of(4)
                && let Err(why) = stock::check(&txn)?
            {
                return Ok(NodeAnswer::Damaged(why));
            }
            Ok(NodeAnswer::Done { seen: lists::read_ends(&txn, call.reads)?, lsn: txn.lsn().0 })
        };
        match (call.kind, &self.store) {
            (CallKind::Commit | CallKind::Ship | CallKind::Ballast, NodeStore::Opened(store)) => {
                commit(store, id, call)
            }
            (CallKind::Commit | CallKind::Ship | CallKind::Ballast, NodeStore::Joined(member, kept)) => {
                let last = kept.lock().clone();
                let store = member.writer().or_else(|elsewhere| last.ok_or(elsewhere))?;
                *kept.lock() = Some(store.clone());
                commit(&store, id, call)
            }
            (CallKind::FreshRead, NodeStore::Joined(member, _)) => read(member.read_fresh(WAIT_MAX)?),
            (CallKind::FreshRead, NodeStore::Opened(store)) => {
                store.volume().sync().wait()?;
                read(store.read()?)
            }
            (CallKind::Read, _) => read(self.store.read()?),
            (CallKind::Audit, _) => self.audit(),
            (CallKind::Create, NodeStore::Opened(store)) => self.create(store),
            (CallKind::Create, NodeStore::Joined(member, _)) => self.create(&member.writer()?),
            #[cfg(feature = "mount")]
            (CallKind::Mount, _) => self.mount.mount(&self.store),
            #[cfg(feature = "mount")]
            (CallKind::Unmount, _) => Ok(self.mount.unmount()),
            #[cfg(not(feature = "mount"))]
            (CallKind::Mount | CallKind::Unmount, _) => Ok(NodeAnswer::Unknown("this build has no mount".into())),
            (CallKind::Clock(seconds), _) => {
                quorate::shift_wall_clock(seconds);
                Ok(NodeAnswer::Done { seen: Vec::new(), lsn: 0 })
            }
        }
    }

    fn create(&self, store: &Store) -> Result<NodeAnswer, StoreError> {
        create_tables(store)?;
        let answer = NodeAnswer::Done { seen: Vec::new(), lsn: 0 };
        #[cfg(feature = "sqlite")]
        let answer = self.sql.create(answer);
        Ok(answer)
    }

    fn audit(&self) -> Result<NodeAnswer, StoreError> {
        let txn = self.store.read()?;
        let answer =
            stock::check(&txn)?.and(lists::read_all(&txn)?).map_or_else(NodeAnswer::Damaged, NodeAnswer::Audited);
        #[cfg(feature = "sqlite")]
        let answer = self.sql.complete(answer);
        Ok(answer)
    }
}

fn commit(store: &Store, id: u64, call: NodeCall) -> Result<NodeAnswer, StoreError> {
    // The tables are too small for sorted runs. So each writer begins without them, and soon has them.
    if id.is_multiple_of(16) {
        store.make_runs_eagerly();
    }
    let writes = call.kind == CallKind::Ballast || !call.appends.is_empty();
    if writes && let Err(why) = stock::trade(store, id)? {
        return Ok(NodeAnswer::Damaged(why));
    }
    let (seen, commit): (Vec<(usize, ListEnd)>, _) = store.update(|txn| {
        if writes {
            lists::write_ballast(txn, id)?;
            stock::count_appends(txn, call.appends)?;
        }
        let reads = if call.kind == CallKind::Ballast { ListSet::default() } else { call.reads };
        lists::append(txn, id, reads, call.appends)
    })?;
    let waited = if call.kind == CallKind::Ship { commit.wait_shipped(WAIT_MAX) } else { commit.wait() };
    Ok(waited.map_or_else(|e| NodeAnswer::Unknown(e.to_string()), |()| NodeAnswer::Done { seen, lsn: commit.lsn().0 }))
}

fn failure(error: StoreError) -> NodeAnswer {
    let why = error.to_string();
    match error {
        StoreError::Write(WriteError::Unknown { .. }) => NodeAnswer::Unknown(why),
        StoreError::Damaged { .. }
        | StoreError::Decode(_)
        | StoreError::NoSuchTable(_)
        | StoreError::NoSuchFile(_)
        | StoreError::Read(ReadError::Corrupt { .. } | ReadError::NoSuchPage(_)) => NodeAnswer::Damaged(why),
        _ => NodeAnswer::Refused(why),
    }
}
