//! Tests that pin the format: each structure on disk is encoded to, and decoded from, the hex files in `tests/vectors`.
//!
//! The files were worked out from the layout, field by field, and no tool rewrites them. If a test here fails, the
//! format has changed.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, PageId, SLOTS, Slot};
use crate::config::options::Window;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::page_table::{self, TableRoot};
use crate::engine::checkpoint::pending;
use crate::engine::checkpoint::retention::{Pin, RestoreBase, RetainedRange, Retention};
use crate::engine::format::chain_steps::ChainSteps;
use crate::engine::format::file_name::FileName;
use crate::engine::format::patch::Patch;
use crate::engine::format::record::{self, Cpl, RecordFields, RecordKind};
use crate::engine::format::stripe::{BUFFER, STRIPE, StripeHeader};
use crate::engine::format::superblock::{ColdSetting, Durability, Geometry, PLACE, ScrubMark, Superblock};
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::vote::Join;
use crate::health::Gap;
use std::collections::BTreeMap;
use uuid::Uuid;

const SEED: u32 = 0x0BAD_CAFE;
const RECORD_AT: Lsn = Lsn(0x4000_1020);
const GROUP_AT: Lsn = Lsn(0x4000_1000);

/// The sections of a file by name. A section is `[name]`, then bytes in hex; `xx*n` means `n` times the same byte, and
/// `#` begins a comment.
fn sections(file: &str) -> BTreeMap<&str, Vec<u8>> {
    let mut all = BTreeMap::new();
    let mut name = "";
    for line in file.lines() {
        let line = line.split('#').next().unwrap().trim();
        if let Some(section) = line.strip_prefix('[') {
            name = section.strip_suffix(']').unwrap();
            assert!(all.insert(name, Vec::new()).is_none(), "two sections are named {name}");
            continue;
        }
        for token in line.split_whitespace() {
            let (byte, times) = token.split_once('*').unwrap_or((token, "1"));
            let byte = u8::from_str_radix(byte, 16).unwrap();
            all.get_mut(name).unwrap().extend(std::iter::repeat_n(byte, times.parse().unwrap()));
        }
    }
    all
}

#[track_caller]
fn assert_same(name: &str, got: &[u8], want: &[u8]) {
    let differs = got.iter().zip(want).position(|(a, b)| a != b);
    assert_eq!((got.len(), differs), (want.len(), None), "{name}: the length, and the first byte that differs");
}

/// Checks that a record encodes to the bytes `want`, and that these decode to it.
fn check_record(name: &str, want: &[u8], at: Lsn, fields: &RecordFields, cpl: Option<Cpl>, payload: &[u8]) {
    let mut got = vec![0xEE; want.len()];
    record::encode(&mut got, SEED, at, 7, fields, cpl, payload);
    assert_same(name, &got, want);
    let read = record::decode(want, at, SEED).unwrap();
    assert_eq!((read.fields, read.cpl, read.payload, read.epoch), (*fields, cpl, payload, 7), "{name}");
    assert_eq!((read.lsn, read.len), (at, want.len() as u64), "{name}");
}

#[test]
fn records_match_their_vectors() {
    let mut file = sections(include_str!("../../tests/vectors/records.hex"));
    let image: Vec<u8> = (1..22).collect();
    let leaf = page_table::payload(&[0x1020, 0, 0x2023, 0x3007]);
    let upper = page_table::payload(&[0, 0x4000_0020]);
    let manifest = manifest().encode();
    let none = RecordFields::filler();
    let delta = RecordFields { kind: RecordKind::Delta, prev: Lsn(0x4000_0020), base: Lsn(0x2FF8), depth: 3, ..none };
    let ranges = Patch::several(16 << 10, &[(2, b"hello"), (16_381, b"end")]).unwrap();
    let chain = [Lsn(0x4000_0020), Lsn(0x3000_0020), Lsn(0x2FF8)];
    let steps = ChainSteps::NONE.above(0, chain[1] - chain[2]).above(1, chain[0] - chain[1]);
    let rows: [(&str, RecordFields, &[u8]); 11] = [
        ("image", RecordFields { kind: RecordKind::Image, page: 5, prev: Lsn(0x3000), ..none }, &image),
        ("image of zeros", RecordFields { kind: RecordKind::Image, page: 6, ..none }, &[]),
        ("delta", RecordFields { page: 0x3_FFFF_FFFF, offset: 77, ..delta }, b"hello, world"),
        ("ranges", RecordFields { page: 7, ranges: ranges.ranges, ..delta }, &ranges.payload),
        ("free", RecordFields { kind: RecordKind::Free, page: 9, prev: Lsn(0x5008), ..none }, &[]),
        ("filler", none, &[]),
        ("table leaf", RecordFields { kind: RecordKind::Table, page: 2, ..none }, &leaf),
        ("table upper node", RecordFields { kind: RecordKind::Table, page: 1, depth: 1, ..none }, &upper),
        ("manifest", RecordFields { kind: RecordKind::Manifest, ..none }, &manifest),
        (
            "moved",
            RecordFields {
                page: 8,
                offset: 12,
                depth: 2,
                prev: Lsn(0x1020),
                base: Lsn::NONE,
                original_lsn: Lsn(0x3008),
                ..delta
            },
            b"moved",
        ),
        ("steps", RecordFields { page: 8, offset: 12, steps, ..delta }, b"steps"),
    ];
    let cpl = Some(Cpl { wall_us: 1_764_000_000_123_456, vdl: Lsn(0x4000_0F00) });
    for (name, fields, payload) in rows {
        check_record(name, &file.remove(name).unwrap(), RECORD_AT, &fields, None, payload);
        let ending = format!("{name} cpl");
        check_record(&ending, &file.remove(&ending[..]).unwrap(), RECORD_AT, &fields, cpl, payload);
    }
    let at = Lsn(0x1020);
    let padded = RecordFields { kind: RecordKind::Delta, page: 1, prev: at, base: at, depth: 1, ..none };
    check_record("padded", &file.remove("padded").unwrap(), RECORD_AT, &padded, None, b"12345678");
    assert!(file.is_empty(), "no test checks {:?}", file.keys());
}

#[test]
fn groups_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/group.hex"));
    let mut header = vec![0xEE; group::HEADER];
    group::encode_header(&mut header, SEED, GROUP_AT, 7, 4096);
    assert_same("header", &header, &file["header"]);
    let decoded = group::GroupHeader { lsn: GROUP_AT, len: 4096, epoch: 7 };
    assert_eq!(group::decode_header(&file["header"], GROUP_AT, SEED), Ok(decoded));

    let mut kinds = Vec::new();
    let sum = group::verify(&file["group"], GROUP_AT, SEED, |r| kinds.push((r.lsn, r.fields.kind))).unwrap();
    let second = RECORD_AT + 64;
    assert_eq!(kinds, [(RECORD_AT, RecordKind::Image), (second, RecordKind::Delta), (second + 88, RecordKind::Filler)]);
    assert_eq!(sum, group::GroupSummary { header: decoded, cpl_end: Some(second + 88), vdl: Lsn(0x4000_0F00) });

    let at = GROUP_AT + 4096;
    let mut lens = Vec::new();
    let sum = group::verify(&file["group without filler"], at, SEED, |r| lens.push((r.len, r.payload.len()))).unwrap();
    assert_eq!((lens, sum.cpl_end, sum.vdl), (vec![(4064, 3944)], Some(at + 4096), Lsn(0x4000_1078)));
}

/// The records are those of the vector `group`.
#[test]
fn the_log_buffer_seals_the_groups_of_the_vectors() {
    let file = sections(include_str!("../../tests/vectors/group.hex"));
    let log = crate::engine::log::buffer::LogBuffer::new(SEED, 7, 4096, GROUP_AT);
    log.set_space(Lsn::MAX);
    let reservation = log.lock().reserve(&[record::encoded_len(0, false), record::encoded_len(5, true)]).unwrap();
    let image = RecordFields { kind: RecordKind::Image, page: 5, ..RecordFields::filler() };
    let delta =
        RecordFields { kind: RecordKind::Delta, depth: 1, offset: 3, prev: RECORD_AT, base: RECORD_AT, ..image };
    log.fill(&reservation, 0, &image, None, &[]);
    let cpl = Cpl { wall_us: 1_764_000_000_000_001, vdl: Lsn(0x4000_0F00) };
    log.fill(&reservation, 1, &delta, Some(cpl), b"hello");
    log.publish(reservation);
    assert!(log.close_group());
    let sealed = log.next_closed().unwrap();
    let frame = log.ring.get(sealed.begin).unwrap();
    // SAFETY: the group was published.
    #[allow(unsafe_code)]
    let bytes = unsafe { frame.read(sealed.begin, 4096, <[u8]>::to_vec) };
    assert_same("group", &bytes, &file["group"]);
}

fn manifest() -> Manifest {
    Manifest {
        cold: Default::default(),
        freed: FreedRanges::default(),
        redo: Lsn(0x4000_0F00),
        next_page: 12,
        pages: 9,
        history: vec![
            EpochEntry { epoch: 1, begin: Lsn(4096), end: Lsn(5000) },
            EpochEntry { epoch: 7, begin: Lsn(64 << 20), end: Lsn::MAX },
        ],
        root: TableRoot { top: vec![Lsn(0x400_0020), Lsn::NONE, Lsn(0x400_0120)], ..TableRoot::default() },
        wall_us: 1_764_000_000_123_456,
        age_us: 0x1234_5678,
        rewound: Lsn::NONE,
        past: Retention::default(),
    }
}

#[test]
fn manifests_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/manifest.hex"));
    assert_same("manifest", &manifest().encode(), &file["manifest"]);
    assert_eq!(Manifest::decode(&file["manifest"]), Some(manifest()));
    let runs = [(0, 64 << 20), (128 << 20, 129 << 20)].map(|(from, to)| LogRange { from: Lsn(from), to: Lsn(to) });
    let frees = Manifest { freed: FreedRanges::from_ranges(runs.to_vec()).unwrap(), ..manifest() };
    assert_same("manifest that gives back", &frees.encode(), &file["manifest that gives back"]);
    assert_eq!(Manifest::decode(&file["manifest that gives back"]), Some(frees));
    let base = RestoreBase {
        lsn: Lsn(0x1800),
        redo: Lsn(0x1400),
        rewound: Lsn::NONE,
        wall_us: 1_763_999_000_000_000,
        age_us: 0x100_0000,
        lowest_stamp: 1_763_999_000_000_001,
        highest_stamp: 1_763_999_000_000_009,
    };
    let pin = |name: &str, lsn, base, redo, wall_us, age_us| Pin {
        name: name.into(),
        lsn: Lsn(lsn),
        wall_us,
        age_us,
        base: Lsn(base),
        redo: Lsn(redo),
    };
    let (redo, wall_us, age_us) = (manifest().redo.0, manifest().wall_us, manifest().age_us);
    let run = LogRange { from: Lsn(64 << 20), to: Lsn(128 << 20) };
    let past = Retention {
        window: Window { time_us: 86_400_000_000, bytes: 10 << 30 },
        cut_short: true,
        bases: vec![base],
        pins: vec![
            pin("monday", 0x1900, 0x1800, 0x1400, 1_763_999_000_000_004, 0x100_0007),
            pin("", redo, 0, redo, wall_us, age_us),
        ],
        retained: vec![RetainedRange { range: run, since: Lsn(0x1400) }],
    };
    let rewinds = Manifest { rewound: Lsn(0x2000), past, ..manifest() };
    assert_same("manifest of a rewind", &rewinds.encode(), &file["manifest of a rewind"]);
    assert_eq!(Manifest::decode(&file["manifest of a rewind"]), Some(rewinds.clone()));
    let past = rewinds.past_at(Lsn(0x4000_1000));
    assert_eq!((past.bases[1].lsn, past.bases[1].rewound), (Lsn(0x4000_1000), Lsn(0x2000)));
    assert_eq!(past.pins.iter().map(|p| p.base.0).collect::<Vec<_>>(), [0x1800, 0x4000_1000]);
}

#[test]
fn page_table_nodes_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/node.hex"));
    let entries = [(0x1020, 0), (0, 0), (0x2020, 3), (0x3000, 9)].map(|(lsn, depth)| match lsn {
        0 => 0,
        _ => page_table::PageEntry::new(Lsn(lsn), depth).raw(),
    });
    for (name, numbers) in [("leaf", &entries[..]), ("upper node", &[0, 0x4000_0020, 0]), ("empty", &[0, 0])] {
        assert_same(name, &page_table::payload(numbers), &file[name]);
        assert!(page_table::is_node(&file[name]));
        for (i, want) in numbers.iter().enumerate() {
            assert_eq!(page_table::entry(&file[name], i), *want, "{name} {i}");
        }
    }
    let third = page_table::PageEntry::from_raw(page_table::entry(&file["leaf"], 3));
    assert_eq!((third.lsn(), third.depth()), (Lsn(0x3000), page_table::ENTRY_DEPTH_MAX));
}

#[test]
fn runs_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/run.hex"));
    let run = [(0, 0x1020, 0), (5, 0, 0), (3000, 0x2020, 3), ((1 << 34) - 1, 0x3000, 9)];
    let changes = run.map(|(page, lsn, depth)| match lsn {
        0 => (PageId(page), page_table::PageEntry::default()),
        _ => (PageId(page), page_table::PageEntry::new(Lsn(lsn), depth)),
    });
    assert_same("run", &pending::encode(&changes), &file["run"]);
    assert_eq!(pending::decode(&file["run"]), Some(changes.to_vec()));
    // A manifest that names two run records.
    let with_runs = Manifest {
        root: TableRoot { runs: vec![Lsn(0x4000_0040), Lsn(0x4000_0400)], ..manifest().root },
        ..manifest()
    };
    assert_same("manifest", &with_runs.encode(), &file["manifest"]);
    assert_eq!(Manifest::decode(&file["manifest"]), Some(with_runs));
}

fn superblock(version: u64, join: Join) -> Superblock {
    Superblock {
        cold: Default::default(),
        commit: Default::default(),
        disks: Default::default(),
        upstream: None,
        format: 1,
        geometry: Geometry {
            volume: Uuid::from_u128(0x0123_4567_89AB_CDEF_0123_4567_89AB_CDEF),
            log: Uuid::from_u128(0x0011_2233_4455_6677_8899_AABB_CCDD_EEFF),
            page_size: 16 << 10,
            block_size: 4096,
            pg_size: 10 << 30,
            is_fork: false,
        },
        slot: Slot(3),
        number: 7,
        version,
        incarnation: 2,
        history: EpochHistory::first(Lsn(4096)).succeed(Lsn(5000), 7, Lsn(64 << 20)),
        join,
        clean: None,
        manifest: Lsn(0x1100),
        redo: Lsn(0x1050),
        durability: Durability::Dsync,
        unfinished: false,
        unchecked: Gap { from: Lsn(0x1000), to: Lsn(0x1388) },
        scrub: ScrubMark { at: Lsn(0x2000), begun_us: 0x0006_1234_5678_9ABC },
        mounts: [None; SLOTS],
        gaps: vec![
            (Slot(1), Gap { from: Lsn(4096), to: Lsn(8192) }),
            (Slot(5), Gap { from: Lsn(0x5000), to: Lsn(0x9000) }),
        ],
    }
}

fn joined(version: u64) -> Superblock {
    superblock(version, Join::At { at: Lsn(0x1194), by: 7 })
}

fn closed(version: u64) -> Superblock {
    Superblock { clean: Some(Lsn(1 << 30)), durability: Durability::Flush, ..joined(version) }
}

#[test]
fn superblocks_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/superblock.hex"));
    let first = Superblock {
        slot: Slot(0),
        history: EpochHistory::from_entries(vec![EpochEntry { epoch: 7, begin: Lsn(64 << 20), end: Lsn::MAX }])
            .unwrap(),
        gaps: Vec::new(),
        unchecked: Gap::NONE,
        scrub: ScrubMark::default(),
        mounts: [None; SLOTS],
        manifest: Lsn::NONE,
        redo: Lsn::NONE,
        ..superblock(1, Join::Full)
    };
    let second = Superblock { format: 2, ..first.clone() };
    let cold = ColdSetting { present: Cold::TwoPlusFour, wanted: Cold::ThreePlusThree, changes: 5 };
    for (name, value) in [
        ("founder, from 2+4 to 3+3", Superblock { cold, ..second.clone() }),
        ("founder", first),
        ("founder, format 2", second),
        ("unset", superblock(2, Join::Unset)),
        ("joined, clean", closed(3)),
    ] {
        assert_same(name, &value.encode().unwrap(), &file[name]);
        assert_eq!(Superblock::decode(&file[name]), Ok(value), "{name}");
    }
}

#[test]
fn a_superblock_file_matches_its_vector() {
    let file = sections(include_str!("../../tests/vectors/epoch.hex"));
    let bytes = [joined(4).encode().unwrap(), closed(3).encode().unwrap()].concat();
    assert_same("epoch-7", &bytes, &file["epoch-7"]);
    assert_eq!(Superblock::newest(&file["epoch-7"]), Ok(joined(4)));
    assert_eq!(Superblock::next_place(&Superblock::places(&file["epoch-7"])).0, PLACE);
}

#[test]
fn a_tail_file_matches_its_vector() {
    let header = &sections(include_str!("../../tests/vectors/tail.hex"))["header"];
    let groups = sections(include_str!("../../tests/vectors/group.hex"));
    let volume = superblock(1, Join::Full).geometry.volume;
    let (a, b) = (&groups["group"], &groups["group without filler"]);
    let want = [&header[..], a, b].concat();
    assert_same(
        "tail",
        &tail_file::encode(volume, &[(GROUP_AT, a.clone()), (GROUP_AT + 4096, b.clone())]).unwrap(),
        &want,
    );
    assert_eq!(tail_file::decode(&want, volume), Some(vec![(GROUP_AT, &a[..]), (GROUP_AT + 4096, &b[..])]));
}

#[test]
fn fragments_match_their_vectors() {
    let file = sections(include_str!("../../tests/vectors/fragments.hex"));
    let input = &file["input"];
    let at = Lsn(7 * STRIPE);
    for cold in [Cold::TwoPlusFour, Cold::ThreePlusThree] {
        let header = StripeHeader::of(at, cold.code().unwrap(), SEED, input);
        let mut parity = [None; SLOTS];
        for (slot, got) in Slot::ALL.into_iter().zip(header.encode_all(input)) {
            let name = format!("{cold}, slot {slot}");
            let want = &file[&name[..]][..];
            assert_same(&name, &got, want);
            assert_eq!(StripeHeader::decode(want, at, SEED, slot).as_ref(), Some(&header), "{name}");
            parity[slot.index()] = (0..header.code.data()).all(|data| header.slot_of(data) != slot).then_some(want);
        }
        let mut decoded = vec![0; BUFFER];
        assert!(header.decode_all(&parity, &mut decoded).is_empty());
        assert_same("input", &decoded[..input.len()], input);
    }
}

#[test]
fn file_names_match_their_vectors() {
    let mut file = sections(include_str!("../../tests/vectors/names.hex"));
    assert!(file.remove("contents of claim-7").unwrap().is_empty());
    let names = [
        FileName::Segment(0xABC),
        FileName::Cold(0xABC),
        FileName::Claim(7),
        FileName::Epoch(7),
        FileName::Tail(30),
        FileName::Reserve,
    ];
    for name in names {
        let bytes = file.remove(&name.to_string()[..]).unwrap();
        assert_eq!(
            (name.to_string().as_bytes(), FileName::parse(str::from_utf8(&bytes).unwrap())),
            (&bytes[..], Some(name))
        );
    }
    assert!(file.is_empty());
}

/// The identity's 16 bytes are taken in the order in which the superblock has them.
#[test]
fn the_checksum_seed_is_the_crc_of_the_logs_identity() {
    assert_eq!(superblock(1, Join::Full).geometry.seed(), 0x8407_759B);
}
