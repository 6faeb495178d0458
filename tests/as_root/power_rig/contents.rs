//! The commits of the clients, and the check that a state consists of whole ones. Each client counts its commits in the
//! volume, and all its other bytes follow from the count.

use super::Outcome;
use super::plan::CLIENTS_MAX;
use super::recording::Promised;
use crate::common::Random;
use quorate::{PageId, ReadTxn, Store, Table, View, Volume};
use std::sync::LazyLock;

const PAGE: usize = 16 << 10;
/// A client has a page with its two counts, pages for small commits, and pages for large ones.
const SMALL_PAGES: usize = 4;
const LARGE_PAGES: usize = 32;
const PAGES: usize = 1 + SMALL_PAGES + LARGE_PAGES;
const PATCH: usize = 100;

const ACCOUNTS: Table<u64, i64> = Table::new("accounts");
/// Tells of each commit of each client whether it was large.
const JOURNAL: Table<(u64, u64), bool> = Table::new("journal");
const LONG_VALUES: Table<u64, &[u8]> = Table::new("long values");
const LONG_VALUE: usize = 100_000;
/// A large commit writes its number to each of its client's rows. That is more than its transaction keeps in memory.
const STAMPS: Table<(u64, u64), (u64, &[u8])> = Table::new("stamps");
const STAMPED_ROWS: u64 = 250;

/// Bytes that depend on the numbers. They can be packed to a half.
fn noise(numbers: [u64; 3], len: usize) -> &'static [u8] {
    static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut random = Random::new(0);
        (0..256 << 10).map(|at| if at % 64 < 32 { random.below(256) as u8 } else { 0 }).collect()
    });
    let at = Random::new(numbers[0] << 56 | numbers[1] << 48 | numbers[2]).below((NOISE.len() - len) as u64);
    &NOISE[at as usize..][..len]
}

fn number(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[8 * at..][..8].try_into().unwrap())
}

/// The page, the offset and the bytes of a client's `n`th small commit.
fn small_change(client: usize, n: u64) -> (usize, usize, &'static [u8]) {
    let mut random = Random::new(n);
    let page = 1 + random.below(SMALL_PAGES as u64) as usize;
    (page, random.below((PAGE - PATCH) as u64) as usize, noise([client as u64, 0, n], PATCH))
}

/// The pages and the images of its `n`th large commit.
fn large_change(client: usize, n: u64) -> impl Iterator<Item = (usize, &'static [u8])> {
    let pages = (1 + SMALL_PAGES..PAGES).take(1 + Random::new(n).below(LARGE_PAGES as u64) as usize);
    pages.map(move |page| (page, noise([client as u64, page as u64, n], PAGE)))
}

/// The root page lists the pages of all clients.
fn page_of(root: &[u8], client: usize, page: usize) -> PageId {
    PageId(number(root, client * PAGES + page))
}

pub enum Contents {
    Pages(Volume),
    Bank(Store),
}

impl Contents {
    /// Makes the empty pages or tables in a new volume.
    pub fn new(volume: Volume, tables: bool) -> Outcome<Contents> {
        if tables {
            return Contents::of(volume, tables);
        }
        let mut mtr = volume.begin();
        for at in 0..CLIENTS_MAX * PAGES {
            let page = mtr.alloc()?;
            mtr.put(page, vec![0; PAGE]).patch(PageId::ROOT, 8 * at as u32, &page.0.to_le_bytes());
        }
        mtr.commit()?.wait()?;
        Ok(Contents::Pages(volume))
    }

    pub fn of(volume: Volume, tables: bool) -> Outcome<Contents> {
        if !tables {
            return Ok(Contents::Pages(volume));
        }
        let store = Store::over(volume)?;
        store.make_runs_eagerly();
        Ok(Contents::Bank(store))
    }

    pub fn volume(&self) -> &Volume {
        match self {
            Contents::Pages(volume) => volume,
            Contents::Bank(store) => store.volume(),
        }
    }

    /// Makes the client's `n`th commit, and returns its end. With `waits`, the commit is acknowledged by then.
    pub fn commit(&self, client: usize, n: u64, is_large: bool, waits: bool) -> Outcome<u64> {
        match self {
            Contents::Pages(volume) => change_pages(volume, client, is_large, waits),
            Contents::Bank(store) => transfer(store, client as u64, n, is_large, waits),
        }
    }

    pub fn close(self) -> Outcome {
        match self {
            Contents::Pages(volume) => volume.close()?,
            Contents::Bank(store) => store.close()?,
        }
        Ok(())
    }
}

fn change_pages(volume: &Volume, client: usize, is_large: bool, waits: bool) -> Outcome<u64> {
    let root = volume.read(PageId::ROOT)?;
    let counts = page_of(&root, client, 0);
    let n = number(&volume.read(counts)?, usize::from(is_large)) + 1;
    let mut mtr = volume.begin();
    mtr.patch(counts, 8 * u32::from(is_large), &n.to_le_bytes());
    if is_large {
        for (page, image) in large_change(client, n) {
            mtr.put(page_of(&root, client, page), image);
        }
    } else {
        let (page, at, bytes) = small_change(client, n);
        mtr.patch(page_of(&root, client, page), at as u32, bytes);
    }
    let commit = mtr.commit()?;
    if waits {
        commit.wait()?;
    }
    Ok(commit.lsn().0)
}

/// The accounts that pay and get in a client's `n`th commit. All clients share them.
fn parties(client: u64, n: u64) -> [(u64, i64); 2] {
    let mut random = Random::new(client << 48 | n);
    [(random.below(200), -7), (random.below(200), 7)]
}

fn transfer(store: &Store, client: u64, n: u64, is_large: bool, waits: bool) -> Outcome<u64> {
    let (_, commit) = store.update(|txn| {
        let mut accounts = txn.table(ACCOUNTS)?;
        for (account, amount) in parties(client, n) {
            accounts.update(account, |old| Some(old.unwrap_or(0) + amount))?;
        }
        if is_large {
            let mut stamps = txn.table(STAMPS)?;
            (0..STAMPED_ROWS).try_for_each(|row| stamps.insert((row, client), (n, noise([client, 1, row], 100))))?;
            txn.table(LONG_VALUES)?.insert(client, noise([client, 0, n], LONG_VALUE))?;
        }
        txn.table(JOURNAL)?.insert((client, n), is_large)
    })?;
    if waits {
        commit.wait()?;
    }
    Ok(commit.lsn().0)
}

/// The number of commits of each client. Fails unless the state is exactly what these commits make.
pub fn whole_commits(view: View, tables: bool) -> Outcome<Promised> {
    if tables { whole_transfers(&ReadTxn::of(view)?) } else { whole_changes(&view) }
}

fn whole_changes(view: &View) -> Outcome<Promised> {
    let root = view.read(PageId::ROOT)?;
    let mut found = Promised::default();
    for (client, found) in found.iter_mut().enumerate() {
        let counts = view.read(page_of(&root, client, 0))?;
        let mut pages = vec![vec![0; PAGE]; PAGES];
        for (page, at, bytes) in (1..=number(&counts, 0)).map(|n| small_change(client, n)) {
            pages[page][at..][..PATCH].copy_from_slice(bytes);
        }
        let mut images: Vec<&[u8]> = pages.iter().map(Vec::as_slice).collect();
        (1..=number(&counts, 1)).flat_map(|n| large_change(client, n)).for_each(|(page, image)| images[page] = image);
        *found = number(&counts, 0) + number(&counts, 1);
        for (page, image) in images.into_iter().enumerate().skip(1) {
            if view.read(page_of(&root, client, page))?[..] != *image {
                return Err(format!("page {page} of client {client} is not that of its {found} commits").into());
            }
        }
    }
    Ok(found)
}

fn whole_transfers(read: &ReadTxn) -> Outcome<Promised> {
    read.verify()?;
    let mut found = Promised::default();
    let mut last_large = [None; CLIENTS_MAX];
    let mut balances = [0; 200];
    for entry in read.table_or_empty(JOURNAL)?.iter() {
        let (key, is_large) = entry?;
        let (client, n) = key.value();
        found[client as usize] += 1;
        if n != found[client as usize] {
            return Err(format!("the journal of client {client} has a hole before commit {n}").into());
        }
        if is_large.value() {
            last_large[client as usize] = Some(n);
        }
        parties(client, n).into_iter().for_each(|(account, amount)| balances[account as usize] += amount);
    }
    for entry in read.table_or_empty(ACCOUNTS)?.iter() {
        let (account, balance) = entry?;
        balances[account.value() as usize] -= balance.value();
    }
    if let Some(account) = balances.iter().position(|difference| *difference != 0) {
        return Err(format!("account {account} does not agree with the journal").into());
    }
    let mut stamped = [0; CLIENTS_MAX];
    for entry in read.table_or_empty(STAMPS)?.iter() {
        let (key, stamp) = entry?;
        let client = key.value().1 as usize;
        stamped[client] += u64::from(Some(stamp.value().0) == last_large[client]);
    }
    for (client, last) in last_large.into_iter().enumerate() {
        if stamped[client] != last.map_or(0, |_| STAMPED_ROWS) {
            return Err(
                format!("only {} rows of client {client} are from its last large commit", stamped[client]).into()
            );
        }
        let expected = last.map(|n| noise([client as u64, 0, n], LONG_VALUE));
        let value = read.table_or_empty(LONG_VALUES)?.get(client as u64)?;
        if value.as_ref().map(|value| value.value()) != expected {
            return Err(format!("the long value of client {client} is not that of its last large commit").into());
        }
    }
    Ok(found)
}
