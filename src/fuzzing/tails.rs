//! The target `tails`: opens a volume whose segments, superblocks and tail files were damaged by arbitrary edits.

use super::{FuzzDirectory, PAGE, fix_checksum, options};
use crate::base::clock;
use crate::engine::disk::Fleet;
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::record;
use crate::engine::format::superblock::{PLACE, Superblock};
use crate::engine::page::cache::Pages;
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::views::Reads;
use crate::engine::reader;
use crate::engine::recovery::open::{self, Recovered};
use crate::engine::recovery::redo::redo_map;
use crate::engine::slot::sequential::SequentialSlots;
use crate::{CommitId, Lsn, PageId, Slot, View, Volume};
use arbitrary::Unstructured;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const BLOCK: usize = 4096;
/// Edits for one input.
const EDITS_MAX: usize = 12;
/// Opening a small volume takes milliseconds, so an open that takes this long hangs.
const OPEN_MAX: Duration = Duration::from_secs(30);

/// Damages the six slots of a small volume, then opens it for reading, for writing, and once more.
pub fn tails(data: &[u8]) {
    let mut u = Unstructured::new(data);
    let Ok(which) = u.int_in_range(0..=255) else { return };
    let mut image = images()[which % 3].clone();
    let (_, newest) = image.0[0].iter().rfind(|(name, _)| name.starts_with("epoch-")).unwrap();
    let seed = Superblock::newest(&newest.bytes).unwrap().geometry.seed();
    let mut forged = false;
    for _ in 0..EDITS_MAX {
        match edit(&mut image, &mut u, seed) {
            Ok(forges) if !u.is_empty() => forged |= forges,
            _ => break,
        }
    }
    let begun = clock::now();
    if which < 252 {
        in_memory(&image, forged);
    } else {
        // A few inputs use real files and the whole volume, which is slow.
        on_files(&image);
    }
    assert!(clock::since(begun) < OPEN_MAX, "opening took {:?}", clock::since(begun));
}

fn in_memory(image: &SlotImages, forged: bool) {
    let slots = image.in_memory();
    let before = open::recover(&slots);
    match &before {
        Ok(r) => read_recovered(&slots, r),
        Err(e) => drop(e.to_string()),
    }
    match open::open(&slots, |_| Ok(())) {
        Ok(opened) => {
            assert!(opened.took_part.len() >= crate::engine::quorum::WRITE_QUORUM);
            read_recovered(&slots, &opened.recovered);
            let again = open::recover(&slots);
            // If bytes that nobody wrote verify, slots may contradict each other.
            if !forged {
                let lsns = |r: &Recovered| r.changes.iter().map(|c| c.lsn).collect::<Vec<_>>();
                let again = again.expect("a volume that was opened can be opened again");
                assert_eq!((lsns(&opened.recovered), opened.number), (lsns(&again), again.choice.decision.number));
                assert!(
                    before.is_ok_and(|r| lsns(&r) == lsns(&again)),
                    "a reader sees the records that a writer keeps"
                );
            }
        }
        Err(e) => drop(e.to_string()),
    }
}

fn on_files(image: &SlotImages) {
    let scratch = FuzzDirectory::new();
    image.write(&scratch.0);
    match Volume::open_read_only(&scratch.0, &options()) {
        Ok(reader) => {
            read_pages(&reader.view());
            let _ = (reader.health(), reader.outcome(CommitId { lsn: reader.settled(), epoch: 1 }));
        }
        Err(e) => drop(e.to_string()),
    }
    match Volume::open(&scratch.0, &options()) {
        Ok(volume) => {
            read_pages(&volume.view());
            let _ = volume.outcome(CommitId { lsn: Lsn(8192), epoch: 1 });
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 8, b"after");
            if let Ok(commit) = mtr.commit() {
                let _ = commit.wait().map_err(|e| e.to_string());
                let _ = volume.read(PageId::ROOT);
            }
            let _ = volume.health();
            let _ = volume.close();
            let _ = Volume::open(&scratch.0, &options()).map(|v| drop(v.close()));
        }
        Err(e) => drop(e.to_string()),
    }
}

/// A file's length, and its bytes up to the last one that is not zero.
#[derive(Clone, Default)]
struct FileImage {
    bytes: Vec<u8>,
    len: u64,
}

/// The files of all six slots.
#[derive(Clone)]
struct SlotImages(Vec<BTreeMap<String, FileImage>>);

fn slot_path(root: &Path, slot: Slot) -> std::path::PathBuf {
    root.join(format!("az-{}", slot.az())).join(format!("slot-{slot}"))
}

impl SlotImages {
    fn read(root: &Path) -> SlotImages {
        let slot = |slot| {
            let files = fs::read_dir(slot_path(root, slot)).unwrap().map(|entry| {
                let entry = entry.unwrap();
                let mut bytes = fs::read(entry.path()).unwrap();
                let len = bytes.len() as u64;
                bytes.truncate(bytes.iter().rposition(|b| *b != 0).map_or(0, |i| i + 1));
                bytes.shrink_to_fit();
                (entry.file_name().into_string().unwrap(), FileImage { bytes, len })
            });
            files.collect()
        };
        SlotImages(Slot::ALL.map(slot).to_vec())
    }

    fn in_memory(&self) -> SequentialSlots {
        let slots = SequentialSlots::in_memory();
        for (files, dir) in self.0.iter().zip(slots.0.iter().flatten()) {
            for (name, image) in files.iter().filter_map(|(name, image)| Some((FileName::parse(name)?, image))) {
                dir.write_at(name, 0, &image.bytes).and_then(|()| dir.allocate(name, 0, image.len)).unwrap();
            }
        }
        slots
    }

    fn write(&self, root: &Path) {
        for slot in Slot::ALL {
            let path = slot_path(root, slot);
            fs::create_dir_all(&path).unwrap();
            for (name, contents) in &self.0[slot.index()] {
                fs::write(path.join(name), &contents.bytes).unwrap();
                fs::File::options().write(true).open(path.join(name)).unwrap().set_len(contents.len).unwrap();
            }
        }
    }
}

fn commit(volume: &Volume, text: &[u8]) {
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    mtr.put(page, vec![text[0]; PAGE]).patch(page, 100, text).patch(PageId::ROOT, 0, text);
    if text == b"six" {
        mtr.free(PageId(2));
    }
    mtr.commit().unwrap().wait().unwrap();
}

/// Three images: after a crash in the first epoch, after a crash in the second, which had to write tail files, and
/// after a clean close.
fn images() -> &'static [SlotImages; 3] {
    static IMAGES: OnceLock<[SlotImages; 3]> = OnceLock::new();
    IMAGES.get_or_init(|| {
        let (first, second) = (FuzzDirectory::new(), FuzzDirectory::new());
        // Without idle fillers.
        let options = options().idle_after(Duration::from_secs(3600));
        let volume = Volume::create(&first.0, &options).unwrap();
        for text in [b"one", b"two", b"six"] {
            commit(&volume, text);
        }
        let behind = |v: &Volume| v.health().slots.iter().any(|s| s.scl.is_none_or(|l| l < v.health().vcl));
        while behind(&volume) {
            clock::sleep(Duration::from_millis(1));
        }
        let crash = SlotImages::read(&first.0);
        drop(volume);
        // The last group is on two slots: the next opener has to complete it.
        let mut torn = crash.clone();
        for files in &mut torn.0[..4] {
            let segment = files.get_mut("seg-00000000").unwrap();
            segment.bytes.truncate((segment.bytes.len() - 1) / BLOCK * BLOCK);
        }
        torn.write(&second.0);
        let volume = Volume::open(&second.0, &options).unwrap();
        for text in [b"new", b"old"] {
            commit(&volume, text);
        }
        let again = SlotImages::read(&second.0);
        assert!(again.0[0].keys().any(|name| name.starts_with("tail-")), "the second epoch has tail files");
        volume.close().unwrap();
        [crash, again, SlotImages::read(&second.0)]
    })
}

/// Puts the checksums in a file right, as far as its own lengths go.
fn fix_checksums(name: &str, bytes: &mut Vec<u8>, seed: u32) {
    match FileName::parse(name) {
        Some(FileName::Epoch(_)) => {
            bytes.resize(2 * PLACE, 0);
            bytes.as_chunks_mut::<PLACE>().0.iter_mut().for_each(|place| fix_checksum(place, 8, 0));
        }
        Some(FileName::Tail(_)) => {
            let head = bytes.len().min(64 << 10);
            fix_checksum(&mut bytes[..head], 8, 0);
        }
        _ => {
            let whole = bytes.len().next_multiple_of(BLOCK);
            bytes.resize(whole, 0);
            for at in (0..whole).step_by(BLOCK) {
                if bytes[at + 4..at + 8] != *b"QGRP" {
                    continue;
                }
                fix_checksum(&mut bytes[at..at + group::HEADER], 0, seed);
                let mut from = at + group::HEADER;
                while let Some(len) = record::claimed_len(&bytes[from..]).map(|l| l as usize)
                    && len <= whole - from
                {
                    fix_checksum(&mut bytes[from..from + len], 0, seed);
                    from += len;
                }
            }
        }
    }
}

/// Makes one edit. Returns whether bytes that nobody wrote may verify afterwards.
fn edit(image: &mut SlotImages, u: &mut Unstructured<'_>, seed: u32) -> arbitrary::Result<bool> {
    let slot = u.int_in_range(0..=5)?;
    let action: u8 = u.int_in_range(0..=8)?;
    if action == 8 {
        // A claim, superblock or tail file with any number.
        let name = format!("{}-{}", u.choose(&["claim", "epoch", "tail"])?, u.arbitrary::<u64>()?);
        let others = image.0[slot].iter().filter(|(name, _)| !name.starts_with("seg-")).map(|(_, contents)| contents);
        let others: Vec<&FileImage> = others.collect();
        let contents = if others.is_empty() { FileImage::default() } else { (*u.choose(&others)?).clone() };
        image.0[slot].insert(name, contents);
        return Ok(true);
    }
    let names: Vec<String> = image.0[slot].keys().cloned().collect();
    if names.is_empty() {
        return Ok(false);
    }
    let name = u.choose(&names)?.clone();
    let other = u.int_in_range(0..=5)?;
    let from_other = image.0[other].get(&name).cloned();
    let Some(contents) = image.0[slot].get_mut(&name) else { return Ok(false) };
    let bytes = &mut contents.bytes;
    let place = |u: &mut Unstructured<'_>, len: usize| u.int_in_range(0..=len + 2 * BLOCK);
    match action {
        0 | 1 => {
            // Arbitrary bytes, anywhere; or at a field of a block's first record, behind a right checksum.
            let at = match action {
                0 => place(u, bytes.len())?,
                _ => place(u, bytes.len())? / BLOCK * BLOCK + u.int_in_range(0..=128)?,
            };
            let len = u.int_in_range(1..=64)?;
            let new = u.bytes(len.min(u.len()))?;
            if bytes.len() < at + new.len() {
                bytes.resize(at + new.len(), 0);
            }
            bytes[at..at + new.len()].copy_from_slice(new);
            if action == 1 {
                fix_checksums(&name, bytes, seed);
            }
        }
        2 => {
            let at = place(u, bytes.len())?;
            bytes.truncate(at / 512 * 512);
        }
        3 => {
            let at = place(u, bytes.len())?;
            bytes.truncate(at);
            contents.len = at as u64;
        }
        4 => {
            image.0[slot].remove(&name);
            return Ok(false);
        }
        5 => image.0[slot].clear(),
        6 => {
            // A block from another copy or another address, as after a lost or misdirected write.
            let (from, to) = (place(u, bytes.len())? / BLOCK * BLOCK, place(u, bytes.len())? / BLOCK * BLOCK);
            if let Some(block) = from_other.and_then(|o| o.bytes.get(from..from + BLOCK).map(<[u8]>::to_vec)) {
                bytes.resize(bytes.len().max(to + BLOCK), 0);
                bytes[to..to + BLOCK].copy_from_slice(&block);
            }
        }
        _ => {
            if let Some(o) = from_other {
                *contents = o;
            }
        }
    }
    if let Some(contents) = image.0[slot].get_mut(&name) {
        contents.len = contents.len.max(contents.bytes.len() as u64);
    }
    Ok(action == 1)
}

/// Reads up to 64 pages of a view.
fn read_pages(view: &View) {
    match view.pages() {
        Ok(pages) => {
            for page in pages.into_iter().take(64) {
                let _ = view.read(page).map_err(|e| e.to_string());
            }
        }
        Err(e) => drop(e.to_string()),
    }
}

fn read_recovered(slots: &SequentialSlots, r: &Recovered) {
    let (settled, _) = reader::settled(slots, r);
    assert!(settled <= r.log_end.end);
    let map = redo_map(r, settled, settled);
    let log = LogReader::new(r.survey.geometry, slots.dirs(), r.history.clone());
    let reads = Arc::new(Reads::new(Pages::new(log, None, 1 << 20, map)));
    read_pages(&View::new(reads.view_at(settled, Duration::ZERO)));
    read_pages(&View::new(reads.view_at(r.log_end.end, Duration::ZERO)));
}
