//! The SQLite VFS and the mount's file system on simulated disks, under kills, power cuts and failing slots.

use crate::sim::Stage;
use crate::store::Store;
use std::error::Error;

fn seeds() -> std::ops::Range<u64> {
    0..if std::env::var_os("QUORATE_LONG").is_some() { 24 } else { 6 }
}

/// Each transaction sets all rows to its number, and some are large enough to be written ahead.
#[cfg(feature = "sqlite")]
#[test]
fn sqlite_keeps_each_acknowledged_transaction_whole() {
    use crate::sqlite::{SqliteError, last_error, register};
    let mut failures = 0;
    for seed in seeds() {
        let mut acknowledged = 0;
        let mut work = |store: &Store| -> rusqlite::Result<()> {
            let db = rusqlite::Connection::open_with_flags_and_vfs("db", Default::default(), register(store).unwrap())?;
            db.execute_batch("PRAGMA cache_size = 10; CREATE TABLE IF NOT EXISTS t(n, x)")?;
            assert_eq!(db.query_row("PRAGMA integrity_check", [], |row| row.get::<_, String>(0))?, "ok");
            let state = "SELECT count(*), ifnull(min(n), 0), ifnull(max(n), 0) FROM t";
            let (rows, low, high): (i64, i64, i64) = db.query_row(state, [], |row| row.try_into())?;
            assert!(rows == low && low == high && (acknowledged..=acknowledged + 1).contains(&rows), "seed {seed}");
            acknowledged = rows;
            for n in rows + 1..rows + 9 {
                let len = if n % 7 == 0 { 200_000 } else { 3000 };
                let insert = format!("INSERT INTO t VALUES ({n}, printf('%.{len}c', 'x'))");
                db.execute_batch(&format!("BEGIN; UPDATE t SET n = {n}, x = substr(x, 1, 900); {insert}; COMMIT"))?;
                acknowledged = n;
            }
            Ok(())
        };
        let played = Stage::new(seed).play(|volume| {
            let store = Store::over(volume)?;
            store.read()?.verify()?;
            work(&store).map_err(|e| -> Box<dyn Error> {
                failures += 1;
                if let Some(SqliteError::Store(cause)) = last_error() { cause.into() } else { e.into() }
            })
        });
        played.unwrap_or_else(|failure| panic!("{failure}"));
    }
    assert!(failures > 0, "no fault has ended a transaction");
}

/// After a crash the files are as they were after some call, and not before the last fsync. So no write is torn, and
/// no call overtakes another one.
#[cfg(feature = "mount")]
#[test]
fn a_crash_leaves_a_prefix_of_the_calls_on_a_mount() {
    use crate::mount::file_system::FileSystem;
    use crate::mount::{CallError, MountError};
    use crate::store::raw::inodes::TOP;
    use std::collections::BTreeMap;
    type Files = BTreeMap<String, Vec<u8>>;

    /// Adds the state after a call to `states`, and then makes the call.
    fn call(files: &FileSystem, states: &mut Vec<Files>, random: usize) -> Result<(), CallError> {
        let [name, other] = [random % 3, random / 3 % 3].map(|i| ["a", "b", "c"][i]);
        let (at, bytes) = (random / 90 % 20_000, vec![random as u8; 16 << 10]);
        states.push(states.last().unwrap().clone());
        let model = states.last_mut().unwrap();
        let Some(mut contents) = model.remove(name) else {
            model.insert(name.into(), Vec::new());
            return files.make((TOP, name), [libc::S_IFREG, 0, 0, 0], &[]).map(drop);
        };
        let number = || files.look_up((TOP, name)).map(|inode| inode.number);
        match random / 9 % 10 {
            0 => files.unlink((TOP, name)),
            1 => {
                model.insert(other.into(), contents);
                files.rename((TOP, name), (TOP, other))
            }
            2 => {
                contents.resize(at, 0);
                model.insert(name.into(), contents);
                files.set_len(number()?, at as u64)
            }
            3 => {
                model.insert(name.into(), contents);
                files.sync()?;
                states.drain(..states.len() - 1);
                Ok(())
            }
            _ => {
                contents.resize(contents.len().max(at + bytes.len()), 0);
                contents[at..][..bytes.len()].copy_from_slice(&bytes);
                model.insert(name.into(), contents);
                files.write(number()?, at as u64, &bytes, false)
            }
        }
    }

    let mut losses = 0;
    for seed in seeds() {
        let (mut states, mut random) = (vec![Files::new()], crate::random::Random::new(seed));
        let played = Stage::new(seed).play(|volume| {
            let store = Store::over(volume)?;
            let (read, mut found) = (store.read()?, Files::new());
            read.verify()?;
            for file in read.files()? {
                let mut bytes = vec![0; file.len as usize];
                read.file(&file.path)?.read_at(0, &mut bytes)?;
                found.insert(file.path, bytes);
            }
            assert!(states.contains(&found), "seed {seed}");
            losses += usize::from(states.last() != Some(&found));
            states = vec![found];
            let cause = |e| -> Box<dyn Error> { if let MountError::Store(e) = e { e.into() } else { e.into() } };
            let files = FileSystem::open(&store, "/mnt".as_ref()).map_err(cause)?;
            if seed % 3 != 0 {
                files.open_queue();
            }
            for _ in 0..60 {
                call(&files, &mut states, (random.next() >> 33) as usize)?;
            }
            Ok(())
        });
        played.unwrap_or_else(|failure| panic!("{failure}"));
    }
    assert!(losses > 0, "no crash has lost a call");
}

/// The simulator's options have each record checked against the true page. After a crash the files have all writes up to
/// the last fsync, and some of those behind it in their order.
#[cfg(feature = "mount")]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn pages_and_a_redo_log_that_are_overwritten_unread_lose_no_change() {
    use crate::mount::MountError;
    use crate::mount::file_system::FileSystem;
    use crate::sim::run::PAGE;
    use crate::store::raw::inodes::TOP;
    const FILES: [(&str, usize); 2] = [("table", 96 * PAGE), ("ib_logfile0", 3 * PAGE)];

    for seed in seeds().map(|seed| seed + 12) {
        let mut random = crate::random::Random::new(seed);
        let mut synced = FILES.map(|(_, len)| vec![0; len]);
        let mut unsynced: Vec<(usize, usize, Vec<u8>)> = Vec::new();
        let mut redo_end = 0;
        let played = Stage::new(seed).play(|volume| {
            let store = Store::over(volume)?;
            let cause = |e| -> Box<dyn Error> { if let MountError::Store(e) = e { e.into() } else { e.into() } };
            let files = FileSystem::open(&store, "/mnt".as_ref()).map_err(cause)?;
            let mut numbers = [0; 2];
            let mut model = synced.clone();
            for (i, (name, len)) in FILES.into_iter().enumerate() {
                drop(store.update(|txn| txn.file(name).map(drop))?);
                numbers[i] = files.look_up((TOP, name))?.number;
                files.redo_logs.named(name, numbers[i]);
                files.set_len(numbers[i], len as u64)?;
                model[i] = files.read_as(numbers[i], 0, len, true)?;
            }
            for (file, at, bytes) in unsynced.drain(..) {
                if synced != model {
                    synced[file][at..][..bytes.len()].copy_from_slice(&bytes);
                }
            }
            assert!(synced == model, "seed {seed}");
            if seed % 3 != 0 {
                files.open_queue();
            }
            for _ in 0..400 {
                let file = random.index(2);
                let from = [random.index(FILES[0].1), redo_end][file];
                let to = (from + 1 + random.index([600, 40 << (seed % 6)][file])).min(FILES[file].1);
                let unit = [PAGE, 512][file];
                let written = from / unit * unit..to.next_multiple_of(unit);
                if random.below(3) == 0 {
                    let read = files.read_as(numbers[file], written.start as u64, written.len(), true)?;
                    assert!(read == model[file][written.clone()], "seed {seed}");
                }
                redo_end = [redo_end, to % FILES[1].1][file];
                model[file][from..to].fill(random.next() as u8);
                unsynced.push((file, written.start, model[file][written.clone()].to_vec()));
                files.write(numbers[file], written.start as u64, &model[file][written], false)?;
                if random.below(12) == 0 {
                    files.sync()?;
                    synced.clone_from(&model);
                    unsynced.clear();
                }
            }
            Ok(())
        });
        played.unwrap_or_else(|failure| panic!("{failure}"));
    }
}
