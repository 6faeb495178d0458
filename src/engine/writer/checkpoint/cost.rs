//! Measures how much log checkpoints write for the page table, under uniformly random small updates. The choice of
//! leaves and runs, the records, groups and blocks are the real ones. Only the length of a leaf counts, so its contents
//! are not kept, and tables of any size fit into memory.
//!
//! In full, for 1 TiB and 64 TiB: `cargo test --release --lib cost -- --ignored --nocapture`.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::page_table::{self, FANOUT, PageEntry, TOP_MAX, TableRoot};
use crate::engine::checkpoint::pending::{self, EntryChange, PendingChanges};
use crate::engine::format::record;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::overlay::{Layer, PageVersion};
use crate::random::Random;
use std::collections::BTreeSet;

const BLOCK: u64 = 4096;
/// The number of bytes of a page that each update of this test's workload changes.
const UPDATE: usize = 200;
/// The number of MTRs that this test puts into one group, as if many threads committed at once.
const TOGETHER: u64 = 64;

#[derive(Clone, Copy)]
struct Workload {
    pages: u64,
    /// The bytes of log between two checkpoints.
    every: u64,
    /// The memory limit for page table changes that are not yet written to the page table's leaves. With `None`, each
    /// checkpoint writes every changed leaf.
    pending_max: Option<u64>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Cost {
    updates: u64,
    log: u64,
    leaves: u64,
    runs: u64,
    /// All bytes that checkpoints appended, with the unused ends of blocks.
    checkpoints: u64,
    memory: u64,
}

impl Cost {
    fn share(&self) -> f64 {
        self.checkpoints as f64 / self.log as f64
    }
}

/// A model of the page table under a test workload. Its log keeps only addresses, and no contents.
struct TableModel {
    workload: Workload,
    log: LogBuffer,
    layer: Layer,
    pending: PendingChanges,
    random: Random,
    /// The length of a full page table node, in bytes.
    node_len: usize,
    cost: Cost,
}

impl TableModel {
    fn new(workload: Workload) -> TableModel {
        let full = vec![u64::MAX; FANOUT as usize];
        let node_len = page_table::payload(&full).len();
        let log = LogBuffer::new(1, 1, BLOCK, Lsn(1 << 46));
        log.set_space(Lsn::MAX);
        TableModel {
            workload,
            log,
            layer: Layer::new(),
            pending: PendingChanges::default(),
            random: Random::new(1),
            node_len,
            cost: Cost::default(),
        }
    }

    /// Appends an MTR of records with payloads of these lengths. Returns the address of the first, and by how much the
    /// log has grown.
    fn append(&mut self, payloads: &[usize], seal: bool) -> (Lsn, u64) {
        let last = payloads.len() - 1;
        let lengths: Vec<u64> = payloads.iter().enumerate().map(|(i, p)| record::encoded_len(*p, i == last)).collect();
        let before = self.log.tail();
        let reserved = self.log.lock().reserve(&lengths).unwrap();
        let first = reserved.records[0].0;
        self.log.publish(reserved);
        if seal {
            self.log.close_group();
        }
        while self.log.next_closed().is_some() {}
        self.log.set_vdl(self.log.tail());
        (first, self.log.tail() - before)
    }

    fn update(&mut self) {
        let page = PageId(self.random.below(self.workload.pages));
        self.cost.updates += 1;
        let (lsn, grown) = self.append(&[UPDATE], self.cost.updates.is_multiple_of(TOGETHER));
        self.cost.log += grown;
        self.layer.push(page, PageVersion { lsn, base: Lsn::NONE, depth: 1, free: false }, Lsn::MAX, &[]);
    }

    /// Appends `count` nodes in MTRs of 64, like a checkpoint. Returns by how much the log has grown.
    fn append_nodes(&mut self, count: usize, len: usize) -> u64 {
        let mut left = count;
        let mut grown = 0;
        while left > 0 {
            let some = left.min(64);
            grown += self.append(&vec![len; some], false).1;
            left -= some;
        }
        grown
    }

    fn checkpoint(&mut self) {
        self.log.close_group();
        let sorted = std::mem::replace(&mut self.layer, Layer::new()).sorted(Lsn::MAX);
        let changes: Vec<EntryChange> =
            sorted.into_iter().map(|(page, v)| (page, PageEntry::new(v.lsn, v.depth))).collect();
        let (cheap, memory_max) =
            self.workload.pending_max.map_or((u64::MAX, 0), |memory_max| (self.workload.every / 64, memory_max));
        let choice = pending::leaves_to_write(&self.pending, &changes, &[], cheap, memory_max);
        let uppers: BTreeSet<u64> = choice.leaves.iter().map(|leaf| leaf / FANOUT).collect();
        let leaves =
            self.append_nodes(choice.leaves.len(), self.node_len) + self.append_nodes(uppers.len(), self.node_len);
        let runs: u64 =
            pending::parts(&choice.run).map(|part| self.append(&[pending::encode(part).len()], false).1).sum();
        let top = self.workload.pages.div_ceil(FANOUT * FANOUT).min(TOP_MAX);
        let manifest = Manifest {
            root: TableRoot { top: vec![Lsn(8); top as usize], ..TableRoot::default() },
            ..Manifest::default()
        };
        let manifest = self.append(&[manifest.encode().len()], true).1;
        self.cost.leaves += leaves;
        self.cost.runs += runs;
        self.cost.checkpoints += leaves + runs + manifest;
        self.pending = choice.pending;
        self.cost.memory = self.cost.memory.max(self.pending.bytes());
    }

    fn checkpoints(&mut self, count: u64) {
        for _ in 0..count {
            let until = self.cost.log + self.workload.every;
            while self.cost.log < until {
                self.update();
            }
            self.checkpoint();
        }
    }
}

/// Measures the cost of `count` checkpoints, after `before` warm-up checkpoints.
fn steady_cost(workload: Workload, before: u64, count: u64) -> Cost {
    let mut table = TableModel::new(workload);
    table.checkpoints(before);
    let memory = table.cost.memory;
    table.cost = Cost::default();
    table.checkpoints(count);
    let mut cost = table.cost;
    cost.memory = cost.memory.max(memory);
    let per = |bytes: u64| bytes as f64 / cost.updates as f64;
    println!(
        "{} pages, {} KiB between checkpoints, {:?} KiB pending: {:.1} B of log an update, {:.1} B of leaves, {:.1} B of runs: \
         {:.1} %; {} KiB of memory",
        workload.pages,
        workload.every >> 10,
        workload.pending_max.map(|m| m >> 10),
        per(cost.log),
        per(cost.leaves),
        per(cost.runs),
        100.0 * cost.share(),
        cost.memory >> 10
    );
    cost
}

/// Models 1 TiB of 16 KiB pages at a scale of 1:128. The scaling does not change how many updates a leaf gets between
/// two checkpoints.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn at_1_tib_a_checkpoint_costs_less_than_15_per_cent_of_the_log() {
    let (tib, every, memory_max) = (1 << 26, 64 << 20, 64 << 20);
    let workload = Workload { pages: tib / 128, every: every / 128, pending_max: Some(memory_max / 128) };
    let cost = steady_cost(workload, 110, 50);
    assert!(cost.share() < 0.15, "{cost:?}");
    assert!(cost.memory <= memory_max / 128, "{cost:?}");
    // For comparison: if every page table change must go into its leaf at once, each checkpoint writes every changed
    // leaf.
    let all = steady_cost(Workload { pending_max: None, ..workload }, 1, 4);
    assert!(all.share() > 5.0, "{all:?}");
}

#[test]
#[ignore = "takes minutes, even in a release build"]
fn at_1_tib_and_64_tib_pending_changes_stay_within_their_memory() {
    let (tib, every, memory_max) = (1 << 26, 64 << 20, 64 << 20);
    let one = steady_cost(Workload { pages: tib, every, pending_max: Some(memory_max) }, 110, 50);
    assert!(one.share() < 0.15 && one.memory <= memory_max, "{one:?}");
    let all = Workload { pages: 64 * tib, every, pending_max: Some(memory_max) };
    let far = steady_cost(all, 4, 4);
    assert!(far.memory <= memory_max, "{far:?}");
    steady_cost(Workload { pending_max: None, ..all }, 1, 1);
    steady_cost(Workload { pages: tib, every, pending_max: None }, 1, 2);
}
