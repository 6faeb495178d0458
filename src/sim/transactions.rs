//! Transactions of several clients on simulated volumes: disks fail, processes are killed, and the power is cut at any
//! moment. All that the clients read, and all that stays, must be as if the transactions had run one after the other.

mod footprint;

use crate::base::lsn::Lsn;
use crate::error::{HistoryError, ReadError, WriteError};
use crate::sim::run::Sim;
use crate::sim::{Others, Stage};
use crate::store::api::write::memory::has_spilled;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::runs::SortedRun;
use crate::store::locks::journals::Admission;
use crate::{Commit, CommitId, Options, ReadTxn, Store, StoreError, Table, Volume, WriteTxn};
use footprint::{ALL, TxnFootprint};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

const TABLES: [Table<'static, u32, &[u8]>; 2] = [Table::new("a"), Table::new("b")];
const COUNTERS: Table<'static, u32, i64> = Table::new("counters");
/// The place of the counters among the tables of the model.
const OF_COUNTERS: usize = 2;
const FILES: [&str; 3] = ["a", "b/c", "b/d"];
const CLIENTS: usize = 4;
/// The keys below this one are read and written most.
const HOT_KEYS: u32 = 8;
/// The memory of the write buffers, by the seed. The small ones fill within a few commits. The large one has room for so many
/// keys of a range that one entry hides them.
const BUFFER_BYTES: [u64; 4] = [16 << 10, 256 << 10, 32 << 10, 256 << 10];

/// All entries and all files.
#[derive(Clone, Default, PartialEq)]
struct StoreModel {
    exists: [bool; 3],
    tables: [BTreeMap<u32, ModelValue>; 2],
    counters: BTreeMap<u32, i64>,
    files: BTreeMap<String, Arc<Vec<u8>>>,
}

/// A value: the number of the write that made it, and its length.
type ModelValue = (u32, usize);

fn bytes((number, len): ModelValue) -> Vec<u8> {
    let mut bytes = vec![number as u8; len];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    bytes
}

fn written(value: &[u8]) -> ModelValue {
    let number = u32::from_le_bytes(*value.first_chunk().unwrap());
    assert!(value == bytes((number, value.len())), "a value is mixed");
    (number, value.len())
}

struct Draws {
    state: u64,
    writes: u32,
}

impl Draws {
    fn below(&mut self, n: u64) -> u64 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % n
    }

    /// A value that no other write has.
    fn value(&mut self) -> ModelValue {
        self.value_of(&[10, 100, 900, 9000])
    }

    /// The same with one of these lengths.
    fn value_of(&mut self, lengths: &[usize]) -> ModelValue {
        self.writes += 1;
        (self.writes, lengths[self.below(lengths.len() as u64) as usize])
    }
}

/// Does to a state what a transaction has done to the store. Returns whether it reads the same there.
type Replayed = Box<dyn Fn(&mut StoreModel) -> bool + Send>;

/// A step, and whether it changes anything.
type StepResult = Result<(bool, Replayed), StoreError>;

fn reads(step: impl Fn(&StoreModel) -> bool + Send + 'static) -> StepResult {
    Ok((false, Box::new(move |state| step(state))))
}

fn changes(step: impl Fn(&mut StoreModel) + Send + 'static) -> StepResult {
    let step = move |state: &mut StoreModel| {
        step(state);
        true
    };
    Ok((true, Box::new(step)))
}

/// A step that opens a table, and so makes it if it is missing.
fn opening(at: usize, step: StepResult) -> StepResult {
    let (changes, step) = step?;
    let step = move |state: &mut StoreModel| {
        state.exists[at] = true;
        step(state)
    };
    Ok((changes, Box::new(step)))
}

/// Reads or changes a table.
fn use_table(txn: &WriteTxn, random: &mut Draws, used: &mut TxnFootprint) -> StepResult {
    let at = [0, 0, 0, 1, 1, OF_COUNTERS, OF_COUNTERS][random.below(7) as usize];
    used.opens(at);
    opening(at, if at == OF_COUNTERS { use_counters(txn, random, used) } else { use_entries(txn, at, random, used) })
}

fn use_counters(txn: &WriteTxn, random: &mut Draws, used: &mut TxnFootprint) -> StepResult {
    let key = random.below(3) as u32;
    let amount = random.below(1000) as i64 - 300;
    let mut table = txn.table(COUNTERS)?;
    let kind = random.below(10);
    if kind < 2 {
        used.reads(OF_COUNTERS, key..=key);
        let found = table.get(key)?.map(|value| value.value());
        return reads(move |state| state.counters.get(&key).copied() == found);
    }
    used.writes(OF_COUNTERS, key..=key);
    match kind {
        2 => {
            table.insert(key, amount)?;
            changes(move |state| _ = state.counters.insert(key, amount))
        }
        3 => {
            table.remove_range(key..=key)?;
            changes(move |state| _ = state.counters.remove(&key))
        }
        _ => {
            table.add(key, amount)?;
            changes(move |state| *state.counters.entry(key).or_default() += amount)
        }
    }
}

fn use_entries(txn: &WriteTxn, at: usize, random: &mut Draws, used: &mut TxnFootprint) -> StepResult {
    let key = random.below(400) as u32;
    let to = key + random.below(100) as u32;
    let mut table = txn.table(TABLES[at])?;
    match random.below(28) {
        0..3 => {
            // The keys that others write most.
            let key = if random.below(2) == 0 { key % HOT_KEYS } else { key };
            used.reads_unless_written(at, key);
            let found = table.get(key)?.map(|value| written(value.value()));
            reads(move |state| state.tables[at].get(&key).copied() == found)
        }
        3..7 => {
            let (limit, is_backward) = (random.below(50) as usize, random.below(2) == 0);
            let (mut range, mut found) = (table.range(key..=to), Vec::new());
            while found.len() < limit
                && let Some(entry) = if is_backward { range.next_back() } else { range.next() }
            {
                let (key, value) = entry?;
                found.push((key.value(), written(value.value())));
            }
            match found.last() {
                _ if found.len() < limit => used.reads(at, key..=to),
                Some((last, _)) => used.reads(at, if is_backward { *last..=to } else { key..=*last }),
                None => (),
            }
            reads(move |state| {
                let mut range = state.tables[at].range(key..=to).map(|(key, value)| (*key, *value));
                let mut next = || if is_backward { range.next_back() } else { range.next() };
                found.iter().all(|entry| next() == Some(*entry)) && (found.len() == limit || next().is_none())
            })
        }
        7 => {
            // So many that some leaves are not read.
            let to = to + 150;
            used.writes(at, key..=to);
            table.remove_range(key..=to)?;
            changes(move |state| state.tables[at].retain(|k, _| !(key..=to).contains(k)))
        }
        8..10 => {
            used.writes(at, key..=key);
            table.remove(key)?;
            changes(move |state| _ = state.tables[at].remove(&key))
        }
        10 => {
            used.reads_unless_written(at, key);
            let old = table.take(key)?.map(|value| written(value.value()));
            old.inspect(|_| used.writes(at, key..=key));
            Ok((old.is_some(), Box::new(move |state| state.tables[at].remove(&key) == old)))
        }
        11 if random.below(4) == 0 => {
            let value = random.value();
            let keys = (0..200u32).map(|n| n * 2);
            keys.clone().for_each(|key| used.writes(at, key..=key));
            table.load(
                keys.clone().map(|key| (key, bytes(value))).collect::<Vec<_>>().iter().map(|(k, v)| (k, &v[..])),
            )?;
            changes(move |state| state.tables[at].extend(keys.clone().map(|key| (key, value))))
        }
        12 if random.below(4) == 0 => {
            drop(table);
            txn.remove_table(TABLES[at].name())?;
            used.removes(at);
            used.opens(1 - at);
            used.writes(1 - at, key..=key);
            let value = random.value();
            txn.table(TABLES[1 - at])?.insert(key, &bytes(value)[..])?;
            changes(move |state| {
                state.exists[at] = false;
                state.exists[1 - at] = true;
                state.tables[at].clear();
                state.tables[1 - at].insert(key, value);
            })
        }
        13 if super::is_long() && random.below(20) == 0 => {
            // More than an MTR holds.
            let value = (random.value().0, 25_000);
            used.writes(at, 0..=399);
            (0..400).try_for_each(|key| table.insert(key, &bytes(value)[..]))?;
            changes(move |state| state.tables[at].extend((0..400).map(|key| (key, value))))
        }
        14 if super::is_long() && random.below(20) == 0 => {
            // It is written ahead of the commit.
            let value = (random.value().0, 2_500_000);
            used.writes(at, key..=key);
            table.insert(key, &bytes(value)[..])?;
            changes(move |state| _ = state.tables[at].insert(key, value))
        }
        15 => {
            used.reads(at, ALL);
            let len = table.len()?;
            reads(move |state| state.tables[at].len() as u64 == len)
        }
        kind @ 16..19 => {
            let (is_last, pops) = (random.below(2) == 0, kind > 16);
            let found = match (is_last, pops) {
                (false, false) => table.first(),
                (true, false) => table.last(),
                (false, true) => table.pop_first(),
                (true, true) => table.pop_last(),
            };
            let found = found?.map(|(key, value)| (key.value(), written(value.value())));
            used.reads(at, found.map_or(ALL, |(key, _)| if is_last { key..=u32::MAX } else { 0..=key }));
            let popped = found.filter(|_| pops).map(|(key, _)| key).inspect(|key| used.writes(at, *key..=*key));
            let step = move |state: &mut StoreModel| {
                let table = &mut state.tables[at];
                let end = if is_last { table.last_key_value() } else { table.first_key_value() };
                let is_same = end.map(|(key, value)| (*key, *value)) == found;
                popped.inspect(|key| _ = table.remove(key));
                is_same
            };
            Ok((popped.is_some(), Box::new(step)))
        }
        kind => {
            // Most of them fit a journal.
            let (keys, lengths): (Vec<u32>, &[usize]) = match kind {
                19..21 => ((key..to).step_by(7).chain([to]).collect(), &[10, 100, 900, 9000]),
                21 => ((key..key + 90).collect(), &[10]),
                _ => ((key..to).step_by(25).chain([to % HOT_KEYS]).collect(), &[10, 100, 300]),
            };
            keys.iter().for_each(|key| used.writes(at, *key..=*key));
            let new: Vec<_> = keys.into_iter().map(|key| (key, random.value_of(lengths))).collect();
            new.iter().try_for_each(|(key, value)| table.insert(key, &bytes(*value)[..]))?;
            changes(move |state| state.tables[at].extend(new.iter().copied()))
        }
    }
}

/// Reads or changes a file. `state` is what the transaction sees.
fn use_file(txn: &WriteTxn, state: &StoreModel, random: &mut Draws) -> StepResult {
    let path = FILES[random.below(3) as usize];
    let at = random.below(20_000) as usize;
    let new = random.value();
    match random.below(8) {
        0 => {
            let found: Vec<_> = txn.files()?.into_iter().map(|file| (file.path, file.len)).collect();
            reads(move |state| {
                state.files.iter().map(|(path, file)| (path.clone(), file.len() as u64)).eq(found.clone())
            })
        }
        1..3 if state.files.contains_key(path) => {
            let mut found = vec![0; 5000];
            let len = txn.file(path)?.read_at(at as u64, &mut found)?;
            found.truncate(len);
            reads(move |state| {
                let file = state.files.get(path).map_or(&[][..], |file| file);
                file[at.min(file.len())..file.len().min(at + 5000)] == found
            })
        }
        3 => {
            let is_there = txn.remove_file(path)?;
            Ok((is_there, Box::new(move |state| state.files.remove(path).is_some() == is_there)))
        }
        4 if state.files.contains_key(path) && path != FILES[0] => {
            txn.rename_file(path, FILES[0])?;
            changes(move |state| {
                let file = state.files.remove(path).unwrap_or_default();
                state.files.insert(FILES[0].into(), file);
            })
        }
        5 => {
            // Long enough to be written ahead of the commit.
            txn.file(path)?.replace(&bytes((new.0, 70_000))[..])?;
            changes(move |state| drop(state.files.insert(path.into(), Arc::new(bytes((new.0, 70_000))))))
        }
        6 => {
            let mut file = txn.file(path)?;
            file.set_len(at as u64)?;
            file.write_at(at as u64, &bytes(new))?;
            changes(move |state| {
                let file = Arc::make_mut(state.files.entry(path.into()).or_default());
                file.resize(at, 0);
                file.extend(bytes(new));
            })
        }
        _ => {
            txn.file(path)?.write_at(at as u64, &bytes(new))?;
            changes(move |state| write(state, path, at, new))
        }
    }
}

fn inserted(key: u32, new: ModelValue) -> StepResult {
    opening(0, changes(move |state| _ = state.tables[0].insert(key, new)))
}

fn write(state: &mut StoreModel, path: &str, at: usize, new: ModelValue) {
    let file = Arc::make_mut(state.files.entry(path.into()).or_default());
    file.resize(file.len().max(at + new.1), 0);
    file[at..at + new.1].copy_from_slice(&bytes(new));
}

/// Reads all entries and files.
fn read(txn: &ReadTxn) -> Result<StoreModel, StoreError> {
    let mut state = StoreModel::default();
    let names: Vec<String> = txn.tables()?.into_iter().map(|table| table.name).collect();
    state.exists =
        [TABLES[0].name(), TABLES[1].name(), COUNTERS.name()].map(|name| names.iter().any(|own| own == name));
    for entry in txn.table_or_empty(COUNTERS)?.iter() {
        let (key, value) = entry?;
        state.counters.insert(key.value(), value.value());
    }
    for (table, entries) in TABLES.iter().zip(&mut state.tables) {
        let table = match txn.table(*table) {
            Err(StoreError::NoSuchTable(_)) => continue,
            table => table?,
        };
        for entry in table.iter() {
            let (key, value) = entry?;
            entries.insert(key.value(), written(value.value()));
        }
        assert_eq!(table.len()?, entries.len() as u64, "a table has another length than its entries");
    }
    for file in txn.files()? {
        let mut bytes = vec![0; file.len as usize];
        txn.file(&file.path)?.read_at(0, &mut bytes)?;
        state.files.insert(file.path, Arc::new(bytes));
    }
    Ok(state)
}

/// Whether the durable state has a journal.
fn has_journal(store: &Store) -> Result<bool, StoreError> {
    Ok(TxnSnapshot::new(store.volume().view()).layers()?.is_some())
}

/// Those of the durable state.
fn sorted_runs(store: &Store) -> Result<Vec<SortedRun>, StoreError> {
    let pages = TxnSnapshot::new(store.volume().view());
    pages.catalog_of_runs()?.map_or(Ok(Vec::new()), |catalog| catalog.all_runs(&pages))
}

/// The steps of a transaction so far.
struct Script {
    /// The store as the transaction sees it.
    state: StoreModel,
    steps: Vec<Replayed>,
    has_changed: bool,
    has_spilled: bool,
    used: TxnFootprint,
    /// The numbers of commits and of rewinds when it began.
    began: (usize, u64),
}

impl Script {
    fn step(&mut self, txn: &WriteTxn, random: &mut Draws) -> Result<(), StoreError> {
        let done = if random.below(10) > 0 {
            use_table(txn, random, &mut self.used)
        } else {
            self.used.uses_files();
            use_file(txn, &self.state, random)
        };
        for (at, name) in [TABLES[0].name(), TABLES[1].name(), COUNTERS.name()].into_iter().enumerate() {
            if has_spilled(txn, name) {
                self.has_spilled = true;
                self.used.spills(at);
            }
        }
        self.add(done)
    }

    fn add(&mut self, done: StepResult) -> Result<(), StoreError> {
        let (changes, step) = done?;
        let existed = self.state.exists;
        assert!(step(&mut self.state), "a transaction reads another state than the newest one when it began");
        (0..existed.len()).filter(|at| !existed[*at] && self.state.exists[*at]).for_each(|at| self.used.makes(at));
        self.has_changed |= changes || existed != self.state.exists;
        self.steps.push(step);
        Ok(())
    }
}

/// An open transaction.
type Client = (WriteTxn, Script);

/// The committed transactions.
struct History {
    random: Draws,
    /// The commits in their order, and the state after each.
    states: Vec<(CommitId, StoreModel)>,
    /// The last state that is known to be durable.
    durable: usize,
    /// The state of a rewind that did not end.
    rewinding: Option<StoreModel>,
    /// Of all commits, also those that were lost or rewound.
    footprints: Vec<TxnFootprint>,
    rewinds: u64,
    /// How often each thing has happened that runs are meant to try.
    counts: BTreeMap<&'static str, u64>,
    /// A closure of `update` takes at least this long.
    closure_time: Duration,
    /// Few runs do that, because it takes most of their time.
    must_free_much: bool,
}

impl History {
    fn new(seed: u64) -> History {
        let first = CommitId { lsn: Lsn::NONE, epoch: 0 };
        let states = vec![(first, StoreModel::default())];
        let random = Draws { state: seed, writes: 0 };
        History {
            random,
            states,
            durable: 0,
            rewinding: None,
            footprints: Vec::new(),
            rewinds: 0,
            counts: BTreeMap::new(),
            closure_time: Duration::ZERO,
            must_free_much: seed % 20 == 7,
        }
    }

    fn count(&mut self, what: &'static str, times: impl Into<u64>) {
        *self.counts.entry(what).or_default() += times.into();
    }

    fn newest(&self) -> &StoreModel {
        &self.states[self.states.len() - 1].1
    }

    /// Forgets the commits that did not survive the last process.
    fn recover(&mut self, volume: &Volume) -> Result<(), StoreError> {
        let unknown = &self.states[self.durable + 1..];
        let survived = unknown.iter().map(|(commit, _)| volume.outcome(*commit)).collect::<Result<Vec<_>, _>>()?;
        let count = survived.iter().take_while(|survived| **survived).count();
        assert!(!survived[count..].contains(&true), "a commit survives, and one before it does not");
        self.durable += count;
        self.states.truncate(self.durable + 1);
        Ok(())
    }

    /// The state that the commits below an address have made.
    fn at(&self, txn: &ReadTxn) -> &StoreModel {
        &self.states[self.states.partition_point(|(commit, _)| commit.lsn <= txn.lsn()) - 1].1
    }

    fn check(&self, txn: &ReadTxn) -> Result<(), StoreError> {
        assert!(read(txn)? == *self.at(txn), "the state at {} is not the one that its commits have made", txn.lsn());
        Ok(())
    }

    /// A read that does not wait has every commit so far.
    fn check_newest(&mut self, store: &Store) -> Result<(), StoreError> {
        let txn = store.no_wait().read()?;
        self.count("reads of states that are not durable", txn.lsn() > store.volume().view().lsn());
        assert!(read(&txn)? == *self.newest(), "the newest state at {} lacks commits", txn.lsn());
        Ok(())
    }

    /// A transaction that begins now.
    fn begin(&self, store: &Store) -> Result<Script, StoreError> {
        // If the volume has ended, the newest state is the durable one.
        drop(store.volume().begin().commit()?);
        Ok(Script {
            state: self.newest().clone(),
            steps: Vec::new(),
            has_changed: false,
            has_spilled: false,
            used: TxnFootprint::default(),
            began: (self.footprints.len(), self.rewinds),
        })
    }

    /// A transaction has been committed: it must read the same in the state that the commits before it have made.
    fn enter(&mut self, script: Script, commit: &Commit) {
        self.count("commits", true);
        self.count("commits of spilled changes", script.has_spilled);
        self.count("commits after others", script.has_changed && script.began.0 < self.footprints.len());
        self.footprints.push(script.used);
        // One that changes nothing comes where it began.
        if script.has_changed {
            assert_eq!(script.began.1, self.rewinds, "a transaction is committed that began before a rewind");
            let mut state = self.newest().clone();
            let reads_the_same = script.steps.iter().all(|step| step(&mut state));
            assert!(reads_the_same, "a transaction is committed although another one has changed what it read");
            self.states.push((commit.id(), state));
        }
    }

    /// Enters a commit, and sometimes waits for it.
    fn committed(&mut self, script: Script, commit: Commit) -> Result<(), StoreError> {
        self.enter(script, &commit);
        if self.random.below(3) == 0 {
            commit.wait()?;
            self.durable = self.states.len() - 1;
        }
        Ok(())
    }

    fn commit(&mut self, (txn, script): Client) -> Result<(), StoreError> {
        match txn.commit() {
            Err(e) => self.failed(script, e),
            Ok(commit) => self.committed(script, commit),
        }
    }

    /// A transaction that has begun after so many commits has met a conflict.
    fn conflicted(&mut self, began: usize, used: &TxnFootprint) {
        let has_reason = self.footprints[began..].iter().any(|later| used.depends_on(later));
        assert!(has_reason, "a transaction conflicts, and no other one has written what it read: {used:?}");
        self.count("conflicts", true);
    }

    /// A transaction cannot go on. Another one or a rewind must be the reason.
    fn failed(&mut self, script: Script, e: StoreError) -> Result<(), StoreError> {
        match e {
            StoreError::Conflict => {
                self.conflicted(script.began.0, &script.used);
                Ok(())
            }
            StoreError::Write(WriteError::Rewound) if self.rewinds > script.began.1 => Ok(()),
            e => Err(e),
        }
    }

    /// Makes an older state the newest one again.
    fn rewind(&mut self, store: &Store, clients: &mut Vec<Client>) -> Result<(), StoreError> {
        let which = self.random.below(self.states.len() as u64) as usize;
        let (at, state) = self.states[which].clone();
        match store.volume().backtrack(at.lsn) {
            Err(HistoryError::NotKept { .. } | HistoryError::NotYet { .. } | HistoryError::GivenBack(_)) => {
                return Ok(());
            }
            Err(e) => {
                // It may happen all the same, and then ends the process.
                self.rewinding = Some(state);
                return if let HistoryError::Late(_) = e { Ok(()) } else { Err(e.into()) };
            }
            // The state before is at `undo`.
            Ok(done) => self.states.push((CommitId { lsn: done.undo + 1, epoch: 0 }, state)),
        }
        self.rewinds += 1;
        self.durable = self.states.len() - 1;
        self.count("rewinds", true);
        clients.drain(..).try_for_each(|client| self.commit(client))?;
        self.count("rewinds into a journal", has_journal(store)?);
        self.check_newest(store)?;
        self.check(&store.read()?)
    }

    /// The first state that a process finds.
    fn found(&mut self, store: &Store) -> Result<(), StoreError> {
        store.volume().sync().wait()?;
        let found = store.read()?;
        found.verify()?;
        self.count("journals found by a new writer", has_journal(store)?);
        self.count("sorted runs found by a new writer", !sorted_runs(store)?.is_empty());
        if let Some(state) = &self.rewinding
            && read(&found)? == *state
        {
            self.states.push((CommitId { lsn: found.lsn(), epoch: 0 }, state.clone()));
            self.durable = self.states.len() - 1;
        }
        self.rewinding = None;
        self.check(&found)
    }

    /// The store runs a transaction, while another one may be committed.
    fn update(&mut self, store: &Store, clients: &mut Vec<Client>) -> Result<(), StoreError> {
        let mut attempts = 0;
        let mut last: Option<(usize, TxnFootprint)> = None;
        let (script, commit) = store.update(|txn| {
            self.count("closures that ran again", last.is_some());
            last.take().inspect(|(began, used)| self.conflicted(*began, used));
            let mut script = self.begin(store)?;
            (0..1 + self.random.below(4)).try_for_each(|_| script.step(txn, &mut self.random))?;
            last = Some((script.began.0, script.used.clone()));
            crate::waits::let_time_pass(self.closure_time);
            attempts += 1;
            // Later attempts keep other commits waiting.
            match clients.pop().filter(|_| attempts < 3) {
                Some(other) => self.commit(other).map(|()| script),
                None => Ok(script),
            }
        })?;
        self.committed(script, commit)
    }

    /// Makes one change.
    fn write(&mut self, store: &Store) -> Result<(), StoreError> {
        let (mut script, new) = (self.begin(store)?, self.random.value());
        let (path, key) = (FILES[self.random.below(3) as usize], self.random.below(400) as u32);
        let (commit, done) = match self.random.below(3) {
            0 if self.newest().files.contains_key(path) => {
                script.used.uses_files();
                let commit = store.file(path)?.write_at(key.into(), &bytes(new))?;
                (commit, changes(move |state| write(state, path, key as usize, new)))
            }
            1 => {
                script.used.writes(0, key..=u32::MAX);
                let ((), commit) = store.update(|txn| txn.table(TABLES[0])?.remove_range(key..))?;
                (commit, opening(0, changes(move |state| state.tables[0].retain(|k, _| *k < key))))
            }
            _ => {
                script.used.writes(0, key..=key);
                (store.insert(TABLES[0], key, &bytes(new)[..])?, inserted(key, new))
            }
        };
        script.add(done)?;
        self.committed(script, commit)
    }

    /// Makes small commits, and waits for none. They may be faster than the merge.
    fn write_many(&mut self, store: &Store) -> Result<(), StoreError> {
        self.check_newest(store)?;
        let count = self.random.below(16);
        // Only a long burst fills a small write buffer.
        for _ in 0..if count < 14 { count } else { 64 } {
            let mut script = self.begin(store)?;
            let key = self.random.below(400) as u32;
            let (commit, done) = if self.random.below(6) == 0 {
                let key = key % 3;
                script.used.writes(OF_COUNTERS, key..=key);
                let step = changes(move |state| *state.counters.entry(key).or_default() += 1);
                (store.add(COUNTERS, key, 1)?, opening(OF_COUNTERS, step))
            } else {
                let new = self.random.value_of(&[10, 300, 900]);
                script.used.writes(0, key..=key);
                (store.insert(TABLES[0], key, &bytes(new)[..])?, inserted(key, new))
            };
            script.add(done)?;
            self.enter(script, &commit);
        }
        self.check_newest(store)
    }

    /// A transaction that meets no conflict. Other commits would wait for it in real time, so only the merge goes on.
    fn write_exclusive(&mut self, store: &Store) -> Result<(), StoreError> {
        let txn = store.write_exclusive()?;
        let mut script = self.begin(store)?;
        for _ in 0..1 + self.random.below(4) {
            script.step(&txn, &mut self.random)?;
            store.inner.merger.merge_some(Lsn::NONE)?;
        }
        self.count("exclusive transactions", true);
        self.commit((txn, script))
    }

    /// Writes and removes a value with more pages than one step frees.
    fn free_much(&mut self, store: &Store) -> Result<(), StoreError> {
        let new = self.random.value_of(&[2_200_000]);
        let mut script = self.begin(store)?;
        script.add(inserted(0, new))?;
        self.enter(script, &store.insert(TABLES[0], 0, &bytes(new)[..])?);
        let mut script = self.begin(store)?;
        script.add(changes(|state| _ = state.tables[0].remove(&0)))?;
        self.enter(script, &store.remove(TABLES[0], 0)?);
        store.wait_freed()?;
        store.volume().sync().wait()?;
        store.read()?.verify()
    }

    /// The steps of one process.
    fn live(&mut self, store: &Store, others: &Others) -> Result<(), StoreError> {
        self.found(store)?;
        if self.must_free_much {
            self.free_much(store)?;
            self.must_free_much = false;
        }
        let mut clients = Vec::new();
        for _ in 0..80 {
            self.step(store, &mut clients)?;
            if self.rewinding.is_some() {
                return Ok(());
            }
            if self.random.below(80) == 0 {
                self.read_beside(others)?;
            }
        }
        if self.random.below(3) == 0 { self.take_over(store, clients, others) } else { Ok(()) }
    }

    /// Counts what the write buffer of a process has done.
    fn count_buffering(&mut self, store: &Store, has_failed: bool) {
        let admitted = *store.inner.committer.admitted.lock();
        self.count("commits to a journal", admitted[Admission::Append as usize]);
        self.count("waits for the merge", admitted[Admission::Wait as usize]);
        let is_merging =
            store.inner.locks.lock_newest().journals.as_ref().is_some_and(|journals| journals.merged > 0.0);
        self.count("failures during a merge", has_failed && is_merging);
    }

    /// Reads the state at an address at which it may still be kept.
    fn with_state_finder(&mut self, store: &Store) -> Result<(), StoreError> {
        let which = self.random.below(self.states.len() as u64) as usize;
        let at = self.states[which].0.lsn + self.random.below(3000);
        match store.read_at(at) {
            Err(StoreError::History(HistoryError::NotKept { .. } | HistoryError::NotYet { .. })) => Ok(()),
            txn => {
                self.count("past states", true);
                let (old, new) = (txn?, ReadTxn::of(store.volume().view())?);
                self.check(&old)?;
                let mut found = Vec::new();
                for change in new.changes(TABLES[0], &old)? {
                    let change = change?;
                    let [before, after] =
                        [change.old, change.new].map(|value| value.map(|value| written(value.value())));
                    found.push((change.key.value(), before, after));
                }
                let (old, new) = (&self.at(&old).tables[0], &self.at(&new).tables[0]);
                let keys: BTreeSet<u32> = old.keys().chain(new.keys()).copied().collect();
                let all = keys.into_iter().map(|key| (key, old.get(&key).copied(), new.get(&key).copied()));
                assert!(found.into_iter().eq(all.filter(|(_, old, new)| old != new)), "other entries have changed");
                Ok(())
            }
        }
    }

    /// Another process reads what is certain to stay, and all that is in the log.
    fn read_beside(&mut self, others: &Others) -> Result<(), StoreError> {
        // While slots fail it may be refused.
        let Ok(reader) = others.open_read_only() else { return Ok(()) };
        for view in [reader.view(), reader.view_visible()] {
            match ReadTxn::of(view).and_then(|txn| Ok((read(&txn)?, txn))) {
                // The writer has freed log that the reader needs.
                Err(StoreError::Read(ReadError::ReadPointGone(_))) => (),
                found => {
                    let (found, txn) = found?;
                    self.count("past states", true);
                    // If this process was overtaken, commits that were not acknowledged may be dropped.
                    let may_be = self.states[self.durable..].iter().any(|(_, state)| *state == found);
                    assert!(may_be || found == *self.at(&txn), "a reader sees another state at {}", txn.lsn());
                }
            }
        }
        Ok(())
    }

    /// Another process takes over. The clients of the old one do not know it, and nothing of theirs is acknowledged.
    fn take_over(&mut self, old: &Store, clients: Vec<Client>, others: &Others) -> Result<(), StoreError> {
        let newest = old.no_wait().read()?;
        let volume = others.take_over()?;
        self.recover(&volume)?;
        let store = Store::over(volume)?;
        self.found(&store)?;
        for (txn, _) in clients {
            // One that changes no page in the end reads alone, and an overtaken store may still be read.
            let new = self.random.value();
            let inserted = txn.table(TABLES[0]).and_then(|mut table| table.insert(0, &bytes(new)[..]));
            let acknowledged = inserted.and_then(|()| txn.commit()).is_ok_and(|commit| commit.wait().is_ok());
            assert!(!acknowledged, "an overtaken store acknowledges a transaction");
        }
        assert!(old.no_wait().sync().wait().is_err(), "an overtaken store acknowledges its commits");
        assert!(old.no_wait().read().is_err(), "an overtaken store shows a newest state");
        let is_durable = newest.lsn() <= old.volume().view().lsn();
        assert!(is_durable || read(&newest).is_err(), "a state is read that did not become durable");
        let mut clients = Vec::new();
        for _ in 0..20 {
            if self.rewinding.is_none() {
                self.step(&store, &mut clients)?;
            }
        }
        Ok(())
    }

    /// One step of one client.
    fn step(&mut self, store: &Store, clients: &mut Vec<Client>) -> Result<(), StoreError> {
        let journals =
            store.inner.locks.lock_newest().journals.as_ref().map_or(0, |journals| journals.layers().0.len());
        self.count("steps with two journals", journals > 1);
        let which = self.random.below(CLIENTS as u64) as usize;
        if which >= clients.len() {
            let txn = store.write()?;
            clients.push((txn, self.begin(store)?));
            return Ok(());
        }
        match self.random.below(28) {
            0..5 => self.commit(clients.swap_remove(which)),
            5 => {
                clients.swap_remove(which);
                Ok(())
            }
            6 => self.update(store, clients),
            7 => self.write(store),
            8 => {
                self.count("reads of merged runs", sorted_runs(store)?.iter().any(|run| run.id.level > 0));
                if self.states.len().is_multiple_of(3) {
                    assert!(read(&store.read()?)? == *self.newest(), "a thread does not read what it has written");
                }
                self.check(&ReadTxn::of(store.volume().view())?)
            }
            9 => self.with_state_finder(store),
            10 if self.random.below(2) == 0 => self.rewind(store, clients),
            11 => self.write_exclusive(store),
            12..14 => self.write_many(store),
            _ => {
                let (txn, script) = &mut clients[which];
                match script.step(txn, &mut self.random) {
                    Err(e) => self.failed(clients.swap_remove(which).1, e),
                    done => done,
                }
            }
        }
    }
}

/// Plays a run. Returns the hash of its events, too.
fn play(seed: u64, steps: u64, closure_time: Duration) -> (History, u64) {
    let mut history = History { closure_time, ..History::new(seed) };
    let options = Sim::options(true, true).write_buffer_bytes(BUFFER_BYTES[seed as usize % BUFFER_BYTES.len()]);
    let stage = Stage::new(seed).steps(steps).options(options);
    let played = stage.play_beside(|volume, others| -> Result<(), Box<dyn Error>> {
        history.recover(&volume)?;
        let store = Store::over(volume)?;
        if seed.is_multiple_of(2) || seed % 8 == 3 {
            store.make_runs_eagerly();
        }
        let lived = history.live(&store, others);
        history.count_buffering(&store, lived.is_err());
        Ok(lived?)
    });
    (history, played.unwrap_or_else(|e| panic!("{e}")).hash)
}

#[test]
fn transactions_are_serializable_and_outlive_faults() {
    let (seeds, steps) = if super::is_long() { (60, 1500) } else { (20, 400) };
    let variable = |name: &str, or| std::env::var(name).ok().and_then(|s| s.parse().ok()).unwrap_or(or);
    let (from, to, steps) = (variable("SIM_FROM", 0), variable("SIM_TO", seeds), variable("SIM_STEPS", steps));
    let mut counts = BTreeMap::<&str, u64>::new();
    for (what, times) in (from..to).flat_map(|seed| play(seed, steps, Duration::ZERO).0.counts) {
        *counts.entry(what).or_default() += times;
    }
    println!("{counts:#?}");
    // In each full 20 runs. Fewer runs may miss the rare things.
    let least = [
        ("commits", 1000),
        ("commits after others", 60),
        ("commits of spilled changes", 10),
        ("commits to a journal", 600),
        ("conflicts", 30),
        ("exclusive transactions", 20),
        ("reads of states that are not durable", 20),
        ("failures during a merge", 1),
        ("journals found by a new writer", 10),
        ("past states", 20),
        ("reads of merged runs", 2),
        ("rewinds into a journal", 2),
        ("sorted runs found by a new writer", 3),
        ("steps with two journals", 200),
        ("waits for the merge", 10),
    ];
    for (what, times) in least {
        assert!(counts.get(what).copied().unwrap_or(0) >= (to - from) / 20 * times, "too few {what}");
    }
}

/// The writer is killed while it reads a journal, so all six reads of a page fail.
#[test]
fn a_journal_that_no_slot_can_read_for_now_is_not_lost() {
    assert!(play(49, 1500, Duration::ZERO).0.counts["journals found by a new writer"] > 0);
}

/// Each write buffer hashes its keys with another seed. A slow closure reserves its tables after its first conflict.
#[test]
fn a_run_depends_on_no_hash_and_no_real_time() {
    let runs_again = |history: &History| history.counts.get("closures that ran again").is_some_and(|times| *times > 0);
    let mut runs = (0..100).map(|seed| (seed, play(seed, 400, Duration::ZERO)));
    let (seed, fast) = runs.find(|(_, (history, _))| runs_again(history)).unwrap();
    let slow = play(seed, 400, Duration::from_millis(21));
    assert_eq!((fast.0.counts, fast.1), (slow.0.counts, slow.1));
}

/// A step without a model. Files are written, and not read.
fn use_anything(txn: &WriteTxn, random: &mut Draws) -> StepResult {
    match random.below(6) {
        0 => use_file(txn, &StoreModel::default(), random),
        _ => use_table(txn, random, &mut TxnFootprint::default()),
    }
}

/// On real disks, where pages are also freed meanwhile.
#[test]
fn transactions_of_threads_are_serializable() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default().page_size(4096).write_buffer_bytes(32 << 10)).unwrap();
    let file = store.file("z").unwrap();
    file.sync().unwrap();
    let transact = |random: &mut Draws| -> Result<(Lsn, Vec<Replayed>), StoreError> {
        let (at, new) = (random.below(400) as u32, random.value());
        match random.below(10) {
            0 => {
                let commit = store.insert(TABLES[0], at, &bytes(new)[..])?;
                return Ok((commit.lsn(), vec![inserted(at, new)?.1]));
            }
            1 => {
                let commit = file.write_at(at.into(), &bytes(new))?;
                return Ok((commit.lsn(), vec![changes(move |state| write(state, "z", at as usize, new))?.1]));
            }
            _ => (),
        }
        let txn = store.write()?;
        let mut steps = Vec::new();
        for _ in 0..1 + random.below(4) {
            steps.push(use_anything(&txn, random)?.1);
        }
        // With a change each has an address of its own.
        let (key, value) = (1000 + random.state as u32 % 100, random.value());
        txn.table(TABLES[0])?.insert(key, &bytes(value)[..])?;
        steps.push(inserted(key, value)?.1);
        Ok((txn.commit()?.lsn(), steps))
    };
    let run = |thread: u32| {
        let mut random = Draws { state: thread.into(), writes: thread << 24 };
        let results = (0..if super::is_long() { 1000 } else { 200 }).map(|_| transact(&mut random));
        let results = results.filter(|result| !matches!(result, Err(StoreError::Conflict)));
        results.map(Result::unwrap).collect::<Vec<_>>()
    };
    let mut seen = Vec::new();
    let mut committed: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..4).map(|thread| scope.spawn(move || run(thread))).collect();
        while threads.iter().any(|thread| !thread.is_finished()) {
            let txn = store.read().unwrap();
            seen.push((txn.lsn(), read(&txn).unwrap()));
        }
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    committed.sort_by_key(|(lsn, _)| *lsn);
    let (mut state, mut seen) = (StoreModel::default(), seen.into_iter().peekable());
    state.files.insert("z".into(), Arc::default());
    for (lsn, steps) in &committed {
        while let Some((at, seen)) = seen.next_if(|(at, _)| at < lsn) {
            assert!(seen == state, "the state at {at} is not the one that its commits have made");
        }
        assert!(steps.iter().all(|step| step(&mut state)), "the transaction at {lsn} has read another state");
    }
    store.volume().sync().wait().unwrap();
    let found = store.read().unwrap();
    found.verify().unwrap();
    assert!(read(&found).unwrap() == state && committed.len() > 100, "{} commits", committed.len());
}

/// Transactions fail if the volume is rewound beneath them, and damage nothing.
#[test]
fn tables_are_whole_after_rewinds_beneath_threads() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default().page_size(4096).write_buffer_bytes(32 << 10)).unwrap();
    let is_over = std::sync::atomic::AtomicBool::new(false);
    let transact = |random: &mut Draws| -> Result<(), StoreError> {
        let txn = store.write()?;
        for _ in 0..1 + random.below(4) {
            drop(use_anything(&txn, random)?);
        }
        txn.commit().map(drop)
    };
    std::thread::scope(|scope| {
        for thread in 0..3 {
            let (transact, is_over) = (&transact, &is_over);
            scope.spawn(move || {
                let mut random = Draws { state: thread, writes: 0 };
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    match transact(&mut random) {
                        Ok(()) | Err(StoreError::Conflict | StoreError::Write(WriteError::Rewound)) => (),
                        Err(e) => panic!("{e}"),
                    }
                }
            });
        }
        for round in 0..if super::is_long() { 100 } else { 5 } {
            let name = round.to_string();
            store.volume().snapshot(&name).unwrap();
            crate::waits::let_time_pass(Duration::from_millis(50));
            store.volume().backtrack(&name[..]).unwrap();
        }
        is_over.store(true, std::sync::atomic::Ordering::Relaxed);
    });
    store.volume().sync().wait().unwrap();
    store.read().unwrap().verify().unwrap();
    store.wait_freed().unwrap();
    let found = store.read().unwrap();
    found.verify().unwrap();
    read(&found).unwrap();
}

/// All seeded bugs of tables, but for one that needs a full volume. `SIM_BUGS` may name some, with commas between them.
#[cfg(quorate_bugs)]
#[test]
fn simulated_transactions_notice_seeded_bugs() {
    use crate::base::bugs::{Bug, with};
    let chosen = std::env::var("SIM_BUGS").ok();
    let is_chosen =
        |bug: &Bug| chosen.as_ref().is_none_or(|names| names.split(',').any(|name| name == format!("{bug:?}")));
    for bug in Bug::OF_TABLES.iter().filter(|bug| **bug != Bug::FreedTwice && is_chosen(bug)) {
        let fails = |seed: &u64| with(*bug, || std::panic::catch_unwind(|| play(*seed, 400, Duration::ZERO))).is_err();
        // As in `.ci/bugs`, the number of runs depends on all that a run does.
        let seed = (0..1000).find(fails);
        println!("{bug:?}: noticed by seed {seed:?}");
        assert!(seed.is_some(), "no run notices {bug:?}");
    }
}

#[test]
fn a_store_opens_with_small_pages() {
    let report = Stage::new(1).options(Options::default().page_size(4096)).steps(10);
    report.play(|volume| Ok(Store::over(volume).map(drop)?)).unwrap();
}
