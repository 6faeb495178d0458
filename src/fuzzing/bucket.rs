//! The target for all that comes from a bucket: names, claims, lineages, log objects, and the frames of a byte stream.

use crate::backup::{Archive, serve};
use crate::base::lsn::{Lsn, PageId};
use crate::engine::remote::lease::Renewal;
use crate::engine::remote::log_object::{LogObject, LogObjectHeader};
use crate::engine::remote::objects::{CLAIMS, Claim, LINEAGES, Lineage, LogObjectName, number_of, numbered};
use crate::sim::SimulatedStore;
use bytes::Buf;
use std::io::{self, Read, Write};

/// The offset of an object's format.
const FORMAT_AT: usize = 12;

/// Decodes objects, and reads the backup that they make. Each `QUOR` in the input begins an object.
pub fn bucket(data: &[u8]) {
    names(&String::from_utf8_lossy(data));
    frames(data);
    let store = SimulatedStore::new(0);
    let begins = (1..data.len()).filter(|at| data[*at..].starts_with(b"QUOR"));
    let mut from = 0;
    let mut claims = 0;
    for to in begins.chain([data.len()]) {
        let mut object = data[std::mem::replace(&mut from, to)..to].to_vec();
        name_of(&object, &mut 0);
        seal(&mut object);
        if let Some(name) = name_of(&object, &mut claims) {
            store.with_objects(|all| all.insert(name, object));
        }
    }
    read(&store);
}

fn names(text: &str) {
    if let Some((name, is_end_marker)) = LogObjectName::parse(text) {
        assert_eq!(if is_end_marker { name.end_marker() } else { name.to_string() }, text);
    }
    assert!(number_of(LINEAGES, text).is_none_or(|term| numbered(LINEAGES, term) == text));
}

/// Corrects the checksum of an object. That of a log object covers only its header.
fn seal(object: &mut [u8]) {
    let header = if object.starts_with(b"QUORPIEC") { LogObjectHeader::claimed_len(object) } else { None };
    if let Some(checked) = object.get(12..header.map_or(object.len(), |len| len as usize)) {
        let checksum = crc32fast::hash(checked);
        object[8..12].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Gives an object to each decoder. Returns its name if one of them takes it. `claims` counts the claims.
fn name_of(object: &[u8], claims: &mut u64) -> Option<String> {
    if let Some(table) = crate::backup::Sites::decode(1, object) {
        assert!(crate::backup::Sites::decode(1, &table.encode()).is_some());
    }
    if let Some(renewal) = Renewal::decode(object) {
        assert_eq!(Renewal::decode(&renewal.encode(renewal.volume)), Some(renewal));
    } else if let Ok(claim) = Claim::decode(object) {
        assert_eq!(claim.encode().as_deref(), Ok(object));
        *claims += 1;
        return Some(numbered(CLAIMS, *claims));
    } else if let Ok(lineage) = Lineage::decode(object) {
        let Ok(encoded) = lineage.encode() else { panic!("a lineage that was decoded cannot be encoded") };
        // An object of an older format is written in the current one.
        assert!(encoded == object || encoded[FORMAT_AT] != object[FORMAT_AT]);
        assert_eq!(Lineage::decode(&encoded).map(|again| again.encode()), Ok(Ok(encoded)));
        return Some(numbered(LINEAGES, lineage.term));
    }
    let mut fields = object.get(24..40)?;
    let name = LogObjectName { term: fields.get_u64_le(), from: Lsn(fields.get_u64_le()) };
    if let Ok(decoded) = LogObject::decode(name, object.to_vec()) {
        for group in &decoded.header.groups {
            assert_eq!(decoded.header.group_at(group.at), Some(*group));
            assert!(decoded.stored(group).len() <= group.len as usize);
        }
    }
    LogObjectHeader::decode(name, object).ok().map(|_| name.to_string())
}

/// Any of these calls may fail.
fn read(store: &SimulatedStore) {
    for rescue in [false, true] {
        let Ok(archive) = Archive::open(store.bucket(), &super::options().rescue(rescue)) else { continue };
        let _ = (archive.verify(true), archive.snapshots());
        let ends = archive.status().map(|status| [status.oldest, status.newest]);
        let points = ends.into_iter().flatten().flat_map(|end| [end.lsn.into(), end.time.into()]);
        for at in points.map(Some).chain([None]) {
            let _ = archive.view(at).map(|view| view.read(PageId::ROOT));
        }
        if archive.damage().is_none() {
            return;
        }
    }
}

/// A stream that has its requests at hand, and drops the answers.
struct Requests<'a>(&'a [u8]);

impl Read for Requests<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Write for Requests<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Serves the input as requests, with the checksum of each frame put right.
fn frames(data: &[u8]) {
    let mut all = data.to_vec();
    let mut rest = &mut all[..];
    while let Some((front, behind)) = rest.split_at_mut_checked(8)
        && let Some((frame, next)) = behind.split_at_mut_checked((&front[..]).get_u32_le() as usize)
    {
        front[4..].copy_from_slice(&crc32fast::hash(frame).to_le_bytes());
        rest = next;
    }
    let _ = serve(&SimulatedStore::new(0).bucket(), Requests(&all), None);
}
