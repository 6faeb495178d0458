//! Chains of deltas: many patches of one page are folded, so that no read applies a long chain.

use crate::common;
use proptest::prelude::*;
use quorate::{LogKind, Lsn, Options, PageId, Volume};
use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::Path;

/// The longest chain of deltas that a read of any state of the log would have to apply.
fn longest_chain(at: &Path, options: &Options) -> usize {
    let (mut now, mut depths, mut longest) = (HashMap::new(), HashMap::new(), 0);
    Volume::open_read_only(at, options).unwrap().log(Lsn::NONE, |record| {
        let record = record.unwrap();
        if let Some(page) = record.page {
            // A merged delta leads past the deltas before it.
            let depth: usize = if record.kind == LogKind::Delta { depths[&record.prev] + 1 } else { 0 };
            depths.insert(record.lsn, depth);
            now.insert(page, depth);
        }
        if record.cpl.is_some() {
            longest = longest.max(now.values().copied().max().unwrap_or(0));
        }
        ControlFlow::Continue(())
    });
    longest
}

#[test]
fn an_mtr_may_patch_one_page_many_times() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    for i in 0..1000u32 {
        mtr.patch(PageId::ROOT, 4 * i, &i.to_le_bytes());
    }
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    assert!(longest_chain(dir.path(), &Options::default()) < 32);
    // The cache is empty now, so the page is built from its records.
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, b"next");
    mtr.commit().unwrap().wait().unwrap();
    let page = volume.read(PageId::ROOT).unwrap();
    assert_eq!(&page[..4], b"next");
    assert!((1..1000u32).all(|i| page[4 * i as usize..][..4] == i.to_le_bytes()));
    volume.close().unwrap();
}

/// A change of an MTR.
#[derive(Clone, Debug)]
enum Op {
    Put(u8),
    /// `count` patches, each one byte further on.
    Patches {
        count: usize,
        offset: u32,
        byte: u8,
    },
    Free,
}

const PAGE: usize = 4096;

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        1 => any::<u8>().prop_map(Op::Put),
        8 => (prop_oneof![1usize..9, 25usize..70], 0u32..3000, any::<u8>())
            .prop_map(|(count, offset, byte)| Op::Patches { count, offset, byte }),
        1 => Just(Op::Free),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn many_patches_of_a_page_are_folded_and_nothing_is_lost(
        // The changes of each MTR with their pages, and whether the volume is closed and opened after it, which empties
        // the cache.
        mtrs in prop::collection::vec((prop::collection::vec((0usize..3, op()), 1..5), prop::bool::weighted(0.3)), 1..8),
    ) {
        let dir = common::dir();
        let options = Options::default().page_size(PAGE as u32);
        let mut volume = Volume::create(dir.path(), &options).unwrap();
        let mut pages: [Option<(PageId, Vec<u8>)>; 3] = [const { None }; 3];
        for (ops, reopen) in mtrs {
            let mut mtr = volume.begin();
            let mut freed = [false; 3];
            for (i, op) in ops {
                if freed[i] {
                    continue;
                }
                if pages[i].is_none() {
                    pages[i] = Some((mtr.alloc().unwrap(), vec![0; PAGE]));
                }
                let (page, content) = pages[i].as_mut().unwrap();
                match op {
                    Op::Put(byte) => {
                        content.fill(byte);
                        mtr.put(*page, content.clone());
                    }
                    Op::Patches { count, offset, byte } => {
                        for n in 0..count {
                            let at = offset as usize + n;
                            content[at..at + 2].fill(byte.wrapping_add(n as u8));
                            mtr.patch(*page, at as u32, &content[at..at + 2]);
                        }
                    }
                    Op::Free => {
                        mtr.free(*page);
                        (pages[i], freed[i]) = (None, true);
                    }
                }
            }
            mtr.commit().unwrap().wait().unwrap();
            if reopen {
                volume.close().unwrap();
                volume = Volume::open(dir.path(), &options).unwrap();
            }
            for (page, content) in pages.iter().flatten() {
                prop_assert!(volume.read(*page).unwrap()[..] == content[..], "page {}", page);
            }
        }
        volume.close().unwrap();
        let volume = Volume::open(dir.path(), &options).unwrap();
        for (page, content) in pages.iter().flatten() {
            prop_assert!(volume.read(*page).unwrap()[..] == content[..], "page {}", page);
        }
        volume.close().unwrap();
        let longest = longest_chain(dir.path(), &options);
        prop_assert!(longest <= 32, "{} deltas", longest);
    }
}

/// The payloads of all images in the log, by their lengths.
fn image_lengths(reader: &quorate::Reader) -> Vec<usize> {
    let mut images = Vec::new();
    reader.log(Lsn(0), |record| {
        images.extend(Some(record.unwrap()).filter(|r| r.kind == LogKind::Image).map(|r| r.payload));
        ControlFlow::Continue(())
    });
    images
}

#[test]
fn packed_images_and_merged_deltas_take_little_log_and_are_read_cold() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default().pack(true)).unwrap();
    let mut want = b"sixteen letters.".repeat(1024);
    let mut mtr = volume.begin();
    mtr.put(PageId::ROOT, want.clone());
    mtr.commit().unwrap().wait().unwrap();
    volume.read(PageId::ROOT).unwrap();
    for i in 0..100 {
        want[i * 64] = i as u8;
        common::patch(&volume, PageId::ROOT, i as u32 * 64, &[i as u8]);
    }
    volume.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &Options::default()).unwrap();
    let images = image_lengths(&reader);
    assert!(matches!(images[..], [0, 1..200]), "{images:?}");
    let view = reader.view();
    view.prefetch(&[PageId::ROOT]);
    assert!(view.is_cached(PageId::ROOT) && view.read(PageId::ROOT).unwrap()[..] == want[..]);
}

#[test]
fn a_folded_page_is_logged_without_its_zeros() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let mut want = vec![0; 16 << 10];
    // Half of the page changes, which is too much for a merged delta.
    for i in 0..32 {
        volume.read(PageId::ROOT).unwrap();
        let part = &mut want[i % 4 * 2048..][..2048];
        part.fill(i as u8 + 1);
        common::patch(&volume, PageId::ROOT, i as u32 % 4 * 2048, part);
    }
    volume.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &Options::default()).unwrap();
    let images = image_lengths(&reader);
    assert!(images.len() > 2 && images[1..].iter().all(|len| (8192..8300).contains(len)), "{images:?}");
    assert!(reader.view().read(PageId::ROOT).unwrap()[..] == want[..]);
}

#[test]
fn tables_pack_and_pages_that_do_not_pack_take_no_more_log() {
    const ORDERS: quorate::Table<u64, &[u8]> = quorate::Table::new("orders");
    let logged = |pack: bool| {
        let dir = common::dir();
        let store = quorate::Store::create(dir.path(), &Options::default().pack(pack)).unwrap();
        let ((), orders) = store
            .update(|txn| {
                let mut table = txn.table(ORDERS)?;
                (0..5000)
                    .try_for_each(|n| table.insert(n, format!("{{\"order\":{n},\"state\":\"shipped\"}}").as_bytes()))
            })
            .unwrap();
        orders.wait().unwrap();
        let (mut random, mut mtr) = (common::Random::seeded(), store.volume().begin());
        let page = mtr.alloc().unwrap();
        mtr.put(page, (0..16 << 10).map(|_| random.below(256) as u8).collect::<Vec<_>>());
        mtr.commit().unwrap().wait().unwrap();
        store.close().unwrap();
        let images = image_lengths(&Volume::open_read_only(dir.path(), &Options::default()).unwrap());
        (orders.lsn().0, images[images.len() - 1])
    };
    let (plain, packed) = (logged(false), logged(true));
    assert!(packed.0 < plain.0 / 2 && packed.1 == plain.1, "{plain:?} {packed:?}");
}
