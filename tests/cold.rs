//! Cold log in fragments, on real files: it is read, verified, repaired, freed and copied, and goes back to full copies.

use crate::common::{self, PATIENCE, Random, let_time_pass, until};
use quorate::{Cold, ColdError, ConditionKind, Options, Page, PageId, ReadError, Volume, WriteError};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

const PAGE: usize = 16 << 10;
const STRIPE: u64 = 8 << 20;
pub const CODES: [Cold; 2] = [Cold::TwoPlusFour, Cold::ThreePlusThree];

pub fn options() -> Options {
    Options::default().pg_size(64 << 20).cache_bytes(1 << 20)
}

fn image(page: PageId) -> Vec<u8> {
    (page.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1 << 63).to_le_bytes().repeat(PAGE / 8)
}

/// Commits half a MiB of new pages.
pub fn add_pages(volume: &Volume) -> Result<Vec<PageId>, WriteError> {
    let mut mtr = volume.begin();
    let pages = (0..32).map(|_| mtr.alloc()).collect::<Result<Vec<_>, _>>()?;
    for page in &pages {
        mtr.put(*page, image(*page));
    }
    mtr.commit()?.wait().map(|_| pages)
}

pub fn free(volume: &Volume, pages: &[PageId]) {
    for some in pages.chunks(256) {
        let mut mtr = volume.begin();
        for page in some {
            mtr.free(*page);
        }
        mtr.commit().unwrap().wait().unwrap();
    }
}

/// Writes three stripes and a bit. The second one has the padding of lone commits, which make chains across stripes.
fn fill(volume: &Volume) -> Vec<PageId> {
    let mut pages: Vec<PageId> = (0..20).flat_map(|_| add_pages(volume).unwrap()).collect();
    for page in pages[..100].repeat(2) {
        common::patch(volume, page, 0, &image(page)[..8]);
    }
    pages.extend((0..30).flat_map(|_| add_pages(volume).unwrap()));
    pages
}

pub fn check(pages: &[PageId], read: impl Fn(PageId) -> Result<Page, ReadError>) {
    pages.iter().for_each(|page| assert!(read(*page).unwrap()[..] == image(*page), "page {page}"));
}

fn change(volume: &Volume, cold: Cold) {
    volume.set_cold(cold).unwrap();
    assert!(volume.wait_cold(PATIENCE).unwrap());
}

/// Makes a closed volume with three coded stripes.
fn coded(at: &Path, cold: Cold, options: &Options) -> Vec<PageId> {
    let volume = Volume::create(at, options).unwrap();
    let pages = fill(&volume);
    change(&volume, cold);
    volume.close().unwrap();
    pages
}

pub fn slot(at: &Path, number: u8) -> PathBuf {
    at.join(format!("az-{}/slot-{number}", number / 2))
}

fn fragments(at: &Path, number: u8) -> PathBuf {
    slot(at, number).join("cold-00000000")
}

fn damage(at: &Path, number: u8, offset: u64) {
    File::options().write(true).open(fragments(at, number)).unwrap().write_all_at(b"rot", offset).unwrap();
}

/// Checks that the volume is whole, and has about so many stripes in fragments.
fn check_whole(at: &Path, options: &Options, pages: &[PageId], cold: Cold, stripes: u64) {
    let reader = Volume::open_read_only(at, options).unwrap();
    let found = reader.verify();
    assert!(found.is_clean(), "{found:?}");
    let view = reader.view();
    check(pages, |page| view.read(page));
    let health = reader.health();
    assert_eq!((health.cold.present, health.whole(), health.bad_copies), (cold, 6, 0));
    assert_eq!((health.cold.fragment_bytes / cold.cost() + STRIPE / 2) / STRIPE, stripes, "{:?}", health.cold);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn any_two_or_three_slots_give_everything() {
    for cold in CODES {
        let dir = common::dir();
        let at = dir.path();
        let pages = coded(at, cold, &options());
        check_whole(at, &options(), &pages, cold, 3);
        let reader = Volume::open_read_only(at, &options()).unwrap();
        assert!(reader.health().cold.copy_bytes < 6 * STRIPE, "{:?}", reader.health().cold);
        let some: Vec<PageId> = pages.iter().copied().step_by(23).collect();
        for kept in (0..64u8).filter(|set| u64::from(set.count_ones()) == 6 / cold.cost()) {
            let gone = || (0..6).filter(|n| kept >> n & 1 == 0).map(|n| (slot(at, n), at.join(format!("gone-{n}"))));
            gone().for_each(|(own, away)| fs::rename(own, away).unwrap());
            let view = Volume::open_read_only(at, &options().rescue(true)).unwrap().view();
            check(&some, |page| view.read(page));
            gone().for_each(|(own, away)| fs::rename(away, own).unwrap());
        }
    }
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fragments")]
fn too_few_good_fragments_are_not_called_damaged() {
    let dir = common::dir();
    let at = dir.path();
    let pages = coded(at, Cold::ThreePlusThree, &options());
    ["az-1", "az-2"].into_iter().for_each(|az| fs::remove_dir_all(at.join(az)).unwrap());
    let view = Volume::open_read_only(at, &options().rescue(true)).unwrap().view();
    let lost = pages.iter().find_map(|page| view.read(*page).err()).unwrap().to_string();
    assert!(lost.contains("slot 0: it has a fragment") && !lost.contains("damaged"), "{lost}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn lost_slots_and_files_are_found_and_rebuilt_with_the_same_bytes() {
    for cold in CODES {
        let dir = common::dir();
        let at = dir.path();
        let pages = coded(at, cold, &options());
        let before = [0, 1, 4].map(|n| fs::read(fragments(at, n)).unwrap());
        fs::remove_dir_all(slot(at, 0)).unwrap();
        fs::remove_file(fragments(at, 1)).unwrap();
        File::options().write(true).open(fragments(at, 4)).unwrap().set_len(STRIPE + (1 << 20)).unwrap();
        assert_eq!(Volume::open_read_only(at, &options()).unwrap().health().whole(), 3);
        let volume = Volume::open(at, &options()).unwrap();
        assert!(volume.wait_repaired(PATIENCE));
        fs::remove_file(fragments(at, 4)).unwrap();
        check(&pages, |page| volume.read(page));
        assert!(volume.wait_repaired(PATIENCE));
        volume.close().unwrap();
        assert!([0, 1, 4].map(|n| fs::read(fragments(at, n)).unwrap()) == before);
        check_whole(at, &options(), &pages, cold, 3);
    }
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fragments")]
fn a_stray_write_behind_a_fragment_is_removed_by_repair() {
    let dir = common::dir();
    let at = dir.path();
    let pages = coded(at, Cold::TwoPlusFour, &options());
    let before = fs::read(fragments(at, 0)).unwrap();
    damage(at, 0, 6 << 20);
    assert_eq!(Volume::open_read_only(at, &options()).unwrap().health().whole(), 5);
    let volume = Volume::open(at, &options()).unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    assert!(fs::read(fragments(at, 0)).unwrap() == before);
    check_whole(at, &options(), &pages, Cold::TwoPlusFour, 3);
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fragments")]
fn bad_cells_count_by_column_and_the_scrub_repairs_them() {
    let dir = common::dir();
    let at = dir.path();
    let pages = coded(at, Cold::ThreePlusThree, &options());
    for cell in 0..6 {
        (0..3).for_each(|n| damage(at, (cell + n) % 6, STRIPE + u64::from(cell) * 4096 + 100));
    }
    let found = Volume::open_read_only(at, &options()).unwrap().verify();
    assert_eq!((found.differences.len(), found.unreadable.len()), (6, 0), "{found:?}");
    let volume = Volume::open(at, &options()).unwrap();
    volume.scrub();
    assert!(volume.wait_repaired(PATIENCE));
    assert_eq!(volume.health().repair.mended_bytes, 18 * 4096);
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::ThreePlusThree, 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_lost_column_is_told_and_costs_only_its_pages() {
    let dir = common::dir();
    let at = dir.path();
    coded(at, Cold::ThreePlusThree, &options());
    (0..4).for_each(|n| damage(at, n, 2 * STRIPE + 50 * 4096 + 100));
    let volume = Volume::open(at, &options()).unwrap();
    volume.scrub();
    volume.wait_repaired(PATIENCE);
    assert!(volume.health().repair.unmendable > 0);
    volume.set_cold(Cold::Off).unwrap();
    assert!(matches!(volume.wait_cold(PATIENCE), Err(ColdError::Stuck(_))));
    volume.close().unwrap();
    let found = Volume::open_read_only(at, &options()).unwrap().verify();
    assert!((1..=4).contains(&found.unreadable.len()), "{found:?}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_form_changes_back_and_forth_beside_readers() {
    let dir = common::dir();
    let at = dir.path();
    let volume = Volume::create(at, &options()).unwrap();
    let pages = fill(&volume);
    volume.snapshot("full").unwrap();
    let other = Volume::open_read_only(at, &options()).unwrap().view();
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = common::Raise(&has_ended);
        scope.spawn(|| {
            while !has_ended.load(Ordering::SeqCst) {
                check(&pages, |page| other.read(page));
                check(&pages, |page| volume.read(page));
            }
        });
        for cold in [Cold::TwoPlusFour, Cold::ThreePlusThree, Cold::Off, Cold::TwoPlusFour, Cold::Off] {
            change(&volume, cold);
            assert_eq!(volume.health().cold.present, cold);
            check(&pages, |page| other.read(page));
        }
    });
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::Off, 0);
    assert!(!fragments(at, 0).exists());
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fragments")]
fn the_newest_superblocks_have_the_feature_until_the_volume_has_gone_back() {
    let dir = common::dir();
    let at = dir.path();
    Volume::create(at, &options()).unwrap().close().unwrap();
    for (cold, features) in [(Cold::TwoPlusFour, 32), (Cold::Off, 0)] {
        let volume = Volume::open(at, &options()).unwrap();
        change(&volume, cold);
        volume.close().unwrap();
        let epoch = Volume::open_read_only(at, &options()).unwrap().health().epoch;
        let bits = |n| fs::read(slot(at, n).join(format!("epoch-{epoch}"))).unwrap()[16];
        assert_eq!([0, 1, 2, 3, 4, 5].map(bits), [features; 6]);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_old_directory_with_another_code_is_filled_again() {
    let [dir, old] = [common::dir(), common::dir()];
    let at = dir.path();
    let pages = coded(at, Cold::TwoPlusFour, &options());
    common::copy(&slot(at, 2), &old.path().join("slot"));
    let volume = Volume::open(at, &options()).unwrap();
    change(&volume, Cold::ThreePlusThree);
    volume.close().unwrap();
    fs::remove_dir_all(slot(at, 2)).unwrap();
    fs::rename(old.path().join("slot"), slot(at, 2)).unwrap();
    let volume = Volume::open(at, &options()).unwrap();
    check(&pages, |page| volume.read(page));
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::ThreePlusThree, 3);
    assert!(common::data(&fragments(at, 2)).1.iter().all(|(_, bytes)| bytes.len() < 3 << 20));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn nothing_is_coded_while_a_disk_is_away() {
    let dir = common::dir();
    let at = dir.path();
    Volume::create(at, &options().cold(Cold::TwoPlusFour)).unwrap().close().unwrap();
    fs::rename(at.join("az-1"), at.join("away")).unwrap();
    let volume = Volume::open(at, &options()).unwrap();
    let pages = fill(&volume);
    let stuck = volume.wait_cold(PATIENCE).unwrap_err().to_string();
    assert!(stuck.contains("slot 2 is unavailable"), "{stuck}");
    assert!(volume.health().condition(ConditionKind::ColdStuck).is_some());
    assert_eq!(volume.health().cold.fragment_bytes, 0);
    volume.close().unwrap();
    fs::rename(at.join("away"), at.join("az-1")).unwrap();
    let volume = Volume::open(at, &options()).unwrap();
    assert!(volume.wait_repaired(PATIENCE) && volume.wait_cold(PATIENCE).unwrap());
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::TwoPlusFour, 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn coded_log_is_rewound_to_cloned_and_freed() {
    let [dir, other] = [common::dir(), common::dir()];
    let pages = coded(dir.path(), Cold::TwoPlusFour, &options());
    let volume = Volume::open(dir.path(), &options()).unwrap();
    let before = volume.snapshot("full").unwrap();
    free(&volume, &pages);
    assert!(volume.compact(PATIENCE));
    volume.backtrack(before.lsn).unwrap();
    let clone = volume.view().clone_to(other.path(), &options()).unwrap();
    volume.close().unwrap();
    assert!(clone.wait_cold(PATIENCE).unwrap());
    assert!(clone.health().cold.fragment_bytes > 8 * STRIPE);
    check(&pages, |page| clone.read(page));
    clone.close().unwrap();
    // Small volumes are cleaned stripe by stripe.
    let clone = Volume::open(other.path(), &options()).unwrap();
    free(&clone, &pages[100..]);
    assert!(clone.compact(PATIENCE));
    clone.close().unwrap();
    check_whole(other.path(), &options(), &pages[..100], Cold::TwoPlusFour, 0);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_member_reads_across_swaps_and_goes_on_coding_as_the_heir() {
    let dir = common::dir();
    let at = dir.path();
    let volume = Volume::create(at, &options().stall_max(2 * PATIENCE)).unwrap();
    let pages = fill(&volume);
    let heir = Volume::join(at, &options().heir(0).silent_after(PATIENCE)).unwrap();
    let view = heir.view_fresh(PATIENCE).unwrap();
    check(&pages, |page| view.read(page));
    change(&volume, Cold::ThreePlusThree);
    check(&pages, |page| view.read(page));
    volume.set_cold(Cold::TwoPlusFour).unwrap();
    volume.hand_over(PATIENCE).unwrap();
    drop(volume);
    let next = heir.wait_writer(PATIENCE).unwrap();
    assert!(next.wait_cold(PATIENCE).unwrap() && next.wait_repaired(PATIENCE));
    check(&pages, |page| view.read(page));
    drop((view, next));
    heir.leave().unwrap();
    check_whole(at, &options(), &pages, Cold::TwoPlusFour, 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn files_that_were_copied_without_holes_get_them_again() {
    let dir = common::dir();
    let at = dir.path();
    let pages = coded(at, Cold::ThreePlusThree, &options());
    for file in (0..6).flat_map(|n| [fragments(at, n), slot(at, n).join("seg-00000000")]) {
        fs::write(&file, fs::read(&file).unwrap()).unwrap();
    }
    let volume = Volume::open(at, &options()).unwrap();
    assert!(volume.wait_repaired(PATIENCE) && volume.wait_cold(PATIENCE).unwrap());
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::ThreePlusThree, 3);
}

#[test]
fn child_that_changes_the_form() {
    let Ok(at) = std::env::var("QUORATE_COLD_AT") else { return };
    let volume = Volume::open(Path::new(&at), &options()).unwrap();
    for cold in CODES.repeat(50) {
        change(&volume, cold);
        common::say("changed");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn any_three_slots_give_everything_after_a_kill_in_a_swap() {
    let dir = common::dir();
    let at = dir.path();
    let pages = coded(at, Cold::TwoPlusFour, &options());
    let mut random = Random::seeded();
    for _ in common::rounds(2, 40) {
        let child = common::Child::start(child_that_changes_the_form, &[("QUORATE_COLD_AT", at.display().to_string())]);
        child.until("changed", PATIENCE).unwrap();
        let_time_pass(std::time::Duration::from_millis(random.below(1500)));
        child.kill();
        let first = random.below(6) as u8;
        let gone = [0, 1, 3].map(|n| (slot(at, (first + n) % 6), at.join(format!("gone-{n}"))));
        gone.iter().for_each(|(own, away)| fs::rename(own, away).unwrap());
        let view = Volume::open_read_only(at, &options()).unwrap().view();
        check(&pages, |page| view.read(page));
        gone.iter().for_each(|(own, away)| fs::rename(away, own).unwrap());
    }
    let volume = Volume::open(at, &options()).unwrap();
    change(&volume, Cold::TwoPlusFour);
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    check_whole(at, &options(), &pages, Cold::TwoPlusFour, 3);
}

#[cfg(feature = "backup")]
#[test]
fn a_backup_reads_and_repairs_fragments_and_its_restores_and_standbys_code() {
    use quorate::backup::{Archive, Backup, Bucket};
    let [dir, objects, restored, following] = [(); 4].map(|()| common::dir());
    let pages = coded(dir.path(), Cold::TwoPlusFour, &options());
    let bucket = Bucket::directory(objects.path()).unwrap();
    let volume = Volume::open(dir.path(), &options().backup(Backup::to(bucket.clone()).plain(true))).unwrap();
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, b"shipped");
    mtr.commit().unwrap().wait_shipped(PATIENCE).unwrap();
    (0..6).for_each(|n| damage(dir.path(), n, 50 * 4096 + 100));
    volume.scrub();
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    check_whole(dir.path(), &options(), &pages, Cold::TwoPlusFour, 3);

    let volume = Archive::open(bucket.clone(), &options()).unwrap().restore(None, restored.path()).unwrap();
    assert!(volume.wait_repaired(PATIENCE) && volume.wait_cold(PATIENCE).unwrap());
    assert!(volume.health().cold.fragment_bytes > 8 * STRIPE);
    check(&pages, |page| volume.read(page));
    volume.close().unwrap();

    for loses_slot in [true, false] {
        let standby = Volume::follow(following.path(), bucket.clone(), &options()).unwrap();
        assert!(standby.wait(PATIENCE, |health| health.bytes_left == 0 && health.level.is_some()));
        drop(standby);
        check_whole(following.path(), &options(), &pages, Cold::TwoPlusFour, 3);
        if loses_slot {
            fs::remove_dir_all(slot(following.path(), 3)).unwrap();
        }
    }
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: fragments")]
fn later_commits_do_not_add_to_the_work_that_a_waiter_is_told_of() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options().checkpoint_bytes(1 << 20)).unwrap();
    let write_to = |redo: u64| until(|| add_pages(&volume).map(|_| volume.health().redo.0 >= redo).unwrap());
    write_to(STRIPE);
    let reader = Volume::open_read_only(dir.path(), &options()).unwrap();
    let mut health = reader.health();
    write_to(health.tail.0.next_multiple_of(STRIPE));
    let writer = reader.running_writer().unwrap();
    writer.set_cold(Cold::TwoPlusFour).unwrap();
    until(|| writer.wait_cold(PATIENCE, &mut health).unwrap());
    assert_eq!(health.cold.bytes_left, 0);
    volume.close().unwrap();
}

#[test]
fn fragments_are_refused_where_holes_are_not_looked_for() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let refusal = volume.set_cold(Cold::TwoPlusFour).err();
    let names_linux = |e: ColdError| matches!(e, ColdError::NoHoles(_)) && e.to_string().contains("on Linux");
    assert_eq!(refusal.map(names_linux), cfg!(quorate_posix).then_some(true));
}
