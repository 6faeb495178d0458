//! Reads and changes the metadata record as the page on the format describes it. Records must fit into one stripe.

#![cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only tests of backups change the record"))]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const STRIPE: usize = 16 << 10;
const HEAD: usize = 32;

type Entries = BTreeMap<String, (u64, Vec<u8>)>;

/// The slots of a volume in one directory.
fn slots(volume: &Path) -> impl Iterator<Item = PathBuf> {
    (0..6).map(move |slot| volume.join(format!("az-{}/slot-{slot}", slot / 2)))
}

fn files_in(slot: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(slot).into_iter().flatten().flatten();
    all.filter(|file| file.file_name().to_string_lossy().starts_with("metadata")).map(|file| file.path())
}

/// All files of the record of a volume in one directory.
pub fn files(volume: impl AsRef<Path>) -> Vec<PathBuf> {
    slots(volume.as_ref()).flat_map(|slot| files_in(&slot)).collect()
}

/// The entries in a file's working place. None while it is being written.
fn decode(file: &[u8]) -> Option<Entries> {
    let number = |bytes: &[u8]| Some(u32::from_le_bytes(*bytes.first_chunk()?) as usize);
    let record = file.get(..number(file.get(4..)?)?)?;
    let mut rest = record.get(HEAD..).filter(|_| number(record) == Some(crc32fast::hash(&record[4..]) as usize))?;
    let mut entries = Entries::new();
    while let Some(version) = rest.split_off(..8) {
        let mut field = || number(rest.split_off(..4)?).and_then(|len| rest.split_off(..len));
        let (name, value) = (String::from_utf8(field()?.into()).ok()?, field()?.into());
        entries.insert(name, (u64::from_le_bytes(version.try_into().unwrap()), value));
    }
    Some(entries)
}

/// The value of an entry in one slot.
pub fn value_in(slot: impl AsRef<Path>, name: &str) -> Option<Vec<u8>> {
    let entries = files_in(slot.as_ref()).filter_map(|file| decode(&fs::read(file).ok()?)?.remove(name));
    entries.max().map(|(_, value)| value).filter(|value| !value.is_empty())
}

/// The number of slots that have the entry, of a volume in one directory.
pub fn holders(volume: impl AsRef<Path>, name: &str) -> usize {
    slots(volume.as_ref()).filter(|slot| value_in(slot, name).is_some()).count()
}

/// Sets an entry in all slots of a volume in one directory, which no process may change meanwhile.
pub fn set(volume: impl AsRef<Path>, name: &str, value: &[u8]) {
    let version = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    for path in files(volume) {
        let mut bytes = fs::read(&path).unwrap();
        let mut entries = decode(&bytes).unwrap();
        entries.insert(name.into(), (version, value.into()));
        bytes.truncate(HEAD);
        for (name, (version, value)) in entries {
            bytes.extend(version.to_le_bytes());
            for field in [name.as_bytes(), &value] {
                bytes.extend((field.len() as u32).to_le_bytes().iter().chain(field));
            }
        }
        let len = bytes.len() as u32;
        bytes[4..8].copy_from_slice(&len.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        let file = fs::File::options().write(true).open(path).unwrap();
        [0, STRIPE].into_iter().for_each(|place| file.write_all_at(&bytes, place as u64).unwrap());
    }
}

/// Returns a function that puts the record of a volume in one directory back as it is now.
pub fn save(volume: &Path) -> impl Fn() + use<> {
    let saved = Vec::from_iter(files(volume).into_iter().map(|path| (fs::read(&path).unwrap(), path)));
    let volume = volume.to_path_buf();
    move || {
        files(&volume).iter().for_each(|path| fs::remove_file(path).unwrap());
        saved.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    }
}
