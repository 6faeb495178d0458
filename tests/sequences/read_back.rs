//! Prints all that a volume or a bucket holds as JSON: its newest state, its snapshots, and the same for each named fork. The
//! test of command sequences starts it after each step, because the command would need a process for each table and file.
//!
//! `read_back [--key FILE] [--rescue] [--fork NAME] VOLUME_OR_URL`

use quorate::backup::{Archive, Bucket};
use quorate::side_files::SettingsCopies;
use quorate::{Keys, Options, Placement, ReadTxn, Sealing, Snapshot, Table, View, Volume};
use serde_json::{Map, Value, json};
use std::io::Read;
use std::process::ExitCode;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// A SQLite database is given whole, and another file by its checksum. The files of servers are left out.
fn state(view: View) -> Outcome<Value> {
    let txn = ReadTxn::of(view)?;
    let mut tables = Map::new();
    for table in txn.tables()? {
        let mut entries = Map::new();
        for entry in txn.table(Table::<&str, &str>::new(&table.name))?.iter() {
            let (key, value) = entry?;
            entries.insert(key.value().into(), value.value().into());
        }
        tables.insert(table.name, entries.into());
    }
    let mut files = Map::new();
    for file in txn.files()?.into_iter().filter(|file| !file.path.contains('/')) {
        let mut bytes = vec![0; usize::try_from(file.len)?];
        txn.file(&file.path)?.read_exact(&mut bytes)?;
        let content = if file.path.ends_with(".db") { json!(hex(&bytes)) } else { json!(crc32fast::hash(&bytes)) };
        files.insert(file.path, content);
    }
    Ok(json!({ "tables": tables, "files": files }))
}

fn hex(bytes: &[u8]) -> String {
    bytes.chunks(16).map(|chunk| format!("{:032x}", chunk.try_into().map_or(0, u128::from_be_bytes))).collect()
}

fn snapshots(all: Vec<Snapshot>, view: impl Fn(&str) -> Outcome<View>) -> Outcome<Map<String, Value>> {
    all.into_iter().map(|snapshot| Ok((snapshot.name.clone(), state(view(&snapshot.name)?)?))).collect()
}

fn key_ids(sealing: Option<Sealing>) -> Vec<String> {
    sealing.into_iter().flat_map(|sealing| sealing.keys).map(|(id, _)| id).collect()
}

fn forks(names: impl Iterator<Item = String>, read: impl Fn(&str) -> Outcome<Value>) -> Outcome<Map<String, Value>> {
    names.map(|name| Ok((name.clone(), read(&name).map_err(|e| format!("fork {name}: {e}"))?))).collect()
}

fn volume(at: &Placement, options: &Options) -> Outcome<Value> {
    let reader = Volume::open_read_only(at.clone(), options)?;
    let health = reader.own_health();
    let slots = std::array::from_fn(|slot| health.slots[slot].path.clone());
    let settings = SettingsCopies::read(slots).newest();
    let names = reader.forks().into_iter().filter(|fork| fork.device_bytes != Some(0)).filter_map(|fork| fork.name);
    Ok(json!({
        "lsn": reader.view_visible().lsn().0,
        "state": state(reader.view_visible())?,
        "snapshots": snapshots(reader.snapshots(), |name| Ok(reader.view_at(name)?))?,
        "window": health.history.window.unwrap_or_default().as_secs(),
        "cold": health.cold.wanted.to_string(),
        "protection": settings.map_or_else(|e| e.to_string(), |mut all| all.remove("protection").unwrap_or("off".into())),
        "keys": key_ids(health.sealing),
        "forks": forks(names, |name| volume(&at.fork(name)?, options))?,
    }))
}

fn bucket(archive: &Archive) -> Outcome<Value> {
    Ok(json!({
        "state": state(archive.view(None)?)?,
        "snapshots": snapshots(archive.snapshots()?, |name| Ok(archive.view(Some(name.into()))?))?,
        "keys": key_ids(archive.sealing()?),
        "forks": forks(archive.forks()?.into_iter().filter(|name| !name.contains('/')), |name| bucket(&archive.fork(name)?))?,
    }))
}

fn read() -> Outcome<Value> {
    let mut options = Options::default().cache_bytes(8 << 20);
    let mut fork = String::new();
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().ok_or("an argument is missing");
    loop {
        match next()?.as_str() {
            "--key" => options = options.keys(Keys::file(next()?)),
            "--rescue" => options = options.rescue(true),
            "--fork" => fork = next()?,
            url if url.contains("://") => return bucket(&Archive::open(Bucket::url(url)?, &options)?),
            paths => {
                let at =
                    fork.split_terminator('/').try_fold(Placement::new(paths.split(',')), |at, name| at.fork(name))?;
                return volume(&at, &options);
            }
        }
    }
}

fn main() -> ExitCode {
    let printed = read().map(|all| println!("{all}")).inspect_err(|e| eprintln!("{e}"));
    printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
