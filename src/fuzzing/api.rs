//! The target `api`: a script of API calls on a simulated volume, process after process, compared with a map of pages.
//! The script is the input from its first byte on. The simulation's choices, with its faults, are the input from its
//! last byte backwards.

mod beside;

use super::PAGE;
use crate::engine::log::ring;
use crate::sim::{EmptyVolume, Failure, Others, Report, Stage};
use crate::{CommitId, Lsn, Mtr, Page, PageId, ReadError, View, Volume, WriteError};
use arbitrary::Unstructured;
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

/// Steps of the simulation before the faults end: for each byte of the input, and at most.
const STEPS_PER_BYTE: u64 = 2;
const STEPS_MAX: u64 = 1500;
const PAGES_MAX: usize = 40;
const VIEWS_MAX: usize = 4;

type PageModel = BTreeMap<PageId, Vec<u8>>;
type Fallible<T> = Result<T, Box<dyn Error>>;

thread_local! {
    /// Each input gets a copy.
    static EMPTY: EmptyVolume = EmptyVolume::create().unwrap();
}

/// Runs a script of calls, and compares each answer with the model's.
pub fn api(data: &[u8]) {
    if let Err(failure) = play(data) {
        panic!("{failure}");
    }
}

fn play(data: &[u8]) -> Result<Report, Box<Failure>> {
    // New memory would cost a page fault for each page of the log.
    ring::kept::begin();
    let mut script = Unstructured::new(data);
    let root = BTreeMap::from([(PageId::ROOT, vec![0; PAGE])]);
    let first = (CommitId { lsn: Lsn::NONE, epoch: 1 }, root);
    let mut model =
        ApiModel { states: vec![first], acknowledged: 1, views: Vec::new(), seen: Vec::new(), reported: Vec::new() };
    let steps = (STEPS_PER_BYTE * data.len() as u64).min(STEPS_MAX);
    let stage = Stage::new(data.first().copied().unwrap_or(0).into()).steps(steps);
    let empty = EMPTY.with(EmptyVolume::clone);
    stage.play_input(empty, data, |volume, others| match process(&mut script, volume, others, &mut model) {
        // The input may end in the middle of a call.
        Err(e) if e.is::<arbitrary::Error>() => Ok(()),
        result => result,
    })
}

/// One process. It checks what it finds, and goes on with the script.
fn process(u: &mut Unstructured<'_>, mut volume: Volume, others: &Others, model: &mut ApiModel) -> Fallible<()> {
    model.views.clear();
    model.settle(&volume)?;
    check(&volume, model)?;
    check_view(&volume.view(), model.now())?;
    while !u.is_empty() {
        match u.int_in_range(0..=15)? {
            0 => check(&volume, model)?,
            1 => {
                volume.sync().wait()?;
                model.acknowledged = model.states.len();
                check_view(&volume.view(), model.now())?;
            }
            2 | 3 => {
                let view = volume.view();
                let pages = model.at(view.lsn()).clone();
                if model.views.len() == VIEWS_MAX {
                    model.views.remove(0);
                }
                model.views.push((view, pages));
            }
            4 => drop(std::mem::take(&mut model.views)),
            5 => {
                volume.close()?;
                model.acknowledged = model.states.len();
                let ended = |view: &View| matches!(view.read(PageId::ROOT), Err(ReadError::Closed));
                assert!(
                    model.views.iter().all(|(view, _)| ended(view)),
                    "a view can be read after its volume was closed"
                );
                return Ok(());
            }
            6 => return Ok(()),
            14 => beside::take_over(u, &mut volume, others, model)?,
            15 => beside::read_only(others, model)?,
            _ => mtr(u, &volume, model)?,
        }
    }
    Ok(())
}

/// The contents that the volume must have.
struct ApiModel {
    /// The state after each commit, with what `outcome` needs to find the commit. The first one is durable.
    states: Vec<(CommitId, PageModel)>,
    /// How many of `states` were acknowledged.
    acknowledged: usize,
    views: Vec<(View, PageModel)>,
    /// Pages that were read earlier.
    seen: Vec<Page>,
    /// Outcomes that readers have reported.
    reported: Vec<(CommitId, bool)>,
}

impl ApiModel {
    fn now(&self) -> &PageModel {
        &self.states.last().unwrap().1
    }

    /// The pages that a view must show: all commits that end at or below `lsn`.
    fn at(&self, lsn: Lsn) -> &PageModel {
        &self.states.iter().rev().find(|(commit, _)| commit.lsn <= lsn).unwrap().1
    }

    /// A new process: all acknowledged commits are there, and of the others all up to one of them.
    fn settle(&mut self, volume: &Volume) -> Fallible<()> {
        for (commit, survives) in self.reported.drain(..) {
            assert_eq!(volume.outcome(commit)?, survives, "a reader reported another outcome of {commit:?}");
        }
        let mut survived = 1;
        for (at, (commit, _)) in self.states.iter().enumerate().skip(1) {
            if volume.outcome(*commit)? {
                assert_eq!(survived, at, "{commit:?} survived, and the one before it did not");
                survived = at + 1;
            }
        }
        assert!(survived >= self.acknowledged, "an acknowledged commit is lost");
        self.states = vec![self.states.swap_remove(survived - 1)];
        self.acknowledged = 1;
        Ok(())
    }
}

/// Chooses a page, nearly always one that exists.
fn page(u: &mut Unstructured<'_>, pages: &PageModel) -> arbitrary::Result<PageId> {
    let any = u.arbitrary::<u8>()?;
    let nth = usize::from(any) % pages.len();
    Ok(if any == 255 { PageId(1 << 30) } else { *pages.keys().nth(nth).unwrap() })
}

/// The volume's answer differs from the model's. That is an error only if the volume has not ended, because an ended
/// one shows its durable state.
fn deviates(volume: &Volume, what: &str) -> Box<dyn Error> {
    match volume.health().ended {
        Some(ended) => WriteError::ReadOnly(ended.into()).into(),
        None => panic!("{what}"),
    }
}

fn same(volume: &Volume, got: Result<Page, ReadError>, want: Option<&Vec<u8>>) -> Fallible<Option<Page>> {
    match (got, want) {
        (Ok(page), Some(want)) if page[..] == want[..] => Ok(Some(page)),
        (Ok(page), Some(_)) => Err(deviates(volume, &format!("page {} has other bytes", page.id()))),
        (Ok(page), None) => Err(deviates(volume, &format!("page {} exists", page.id()))),
        (Err(ReadError::NoSuchPage(_)), None) => Ok(None),
        (Err(e), _) => Err(e.into()),
    }
}

/// One MTR with up to six calls, which is then committed or dropped.
fn mtr(u: &mut Unstructured<'_>, volume: &Volume, model: &mut ApiModel) -> Fallible<()> {
    let mut mtr = volume.begin();
    let mut after = model.now().clone();
    let mut allocated: Vec<PageId> = Vec::new();
    // The errors that the commit must give.
    let (mut missing, mut wrong, mut conflict) = (false, false, false);
    for _ in 0..u.int_in_range(1..=6)? {
        let page = page(u, &after)?;
        match u.int_in_range(0..=7)? {
            0 if after.len() < PAGES_MAX && !wrong => {
                let page = mtr.alloc()?;
                assert!(!model.now().contains_key(&page) && !allocated.contains(&page), "{page} was allocated twice");
                allocated.push(page);
                after.insert(page, vec![0; PAGE]);
            }
            1 => {
                let image = vec![u.arbitrary::<u8>()?; PAGE];
                mtr.put(page, image.clone());
                put(&mut after, page, image, &mut missing, wrong);
            }
            2 if page != PageId::ROOT && !allocated.contains(&page) => {
                mtr.free(page);
                missing |= !wrong && after.remove(&page).is_none();
            }
            2 if page == PageId::ROOT => {
                mtr.free(page);
                wrong = true;
            }
            3 => {
                let at = u.int_in_range(0..=PAGE as u32)?;
                let len = u.int_in_range(0..=20)?.min(u.len());
                let bytes = u.bytes(len)?;
                mtr.patch(page, at, bytes);
                if at as usize + bytes.len() > PAGE {
                    wrong = true;
                } else {
                    let mut image = after.get(&page).cloned().unwrap_or_default();
                    if !image.is_empty() {
                        image[at as usize..at as usize + bytes.len()].copy_from_slice(bytes);
                    }
                    put(&mut after, page, image, &mut missing, wrong);
                }
            }
            4 if !model.seen.is_empty() => {
                let seen = u.choose(&model.seen)?;
                mtr.expect(seen);
                conflict |= match volume.read(seen.id()) {
                    Ok(now) => now.lsn() != seen.lsn(),
                    Err(ReadError::NoSuchPage(_)) => true,
                    Err(e) => return Err(e.into()),
                };
            }
            5 if !wrong && !missing => _ = same(volume, mtr.read(page), after.get(&page))?,
            7 => {
                let (at, gap) = (u.int_in_range(0..=PAGE as u32)?, u.int_in_range(0..=20)?);
                let first = u.int_in_range(0..=20)?.min(u.len());
                let first = u.bytes(first)?;
                let second = at + first.len() as u32 + gap;
                mtr.patch_ranges(page, &[(at, first), (second, b"second")]);
                if second as usize + 6 > PAGE {
                    wrong = true;
                } else {
                    let mut image = after.get(&page).cloned().unwrap_or_default();
                    if !image.is_empty() {
                        image[at as usize..at as usize + first.len()].copy_from_slice(first);
                        image[second as usize..second as usize + 6].copy_from_slice(b"second");
                    }
                    put(&mut after, page, image, &mut missing, wrong);
                }
            }
            6 => {
                mtr.put(page, vec![0; PAGE - 1]);
                wrong = true;
            }
            _ => (),
        }
    }
    if u.ratio(1, 8)? {
        drop(mtr);
        return Ok(());
    }
    finish(mtr, u.int_in_range(0..=3)?, (missing, wrong, conflict), after, model)
}

fn put(after: &mut PageModel, page: PageId, image: Vec<u8>, missing: &mut bool, wrong: bool) {
    match after.get_mut(&page) {
        Some(old) => *old = image,
        None => *missing |= !wrong,
    }
}

fn finish(
    mtr: Mtr,
    waits: u8,
    (missing, wrong, conflict): (bool, bool, bool),
    after: PageModel,
    model: &mut ApiModel,
) -> Fallible<()> {
    match mtr.commit() {
        Ok(commit) => {
            assert!(!missing && !wrong && !conflict, "{:?} was committed", (missing, wrong, conflict));
            model.states.push((commit.id(), after));
            let acknowledged = match waits {
                0 => true,
                1 => commit.wait_for(Duration::from_millis(20))?,
                _ => return Ok(()),
            };
            if waits == 0 {
                commit.wait()?;
            }
            if acknowledged {
                model.acknowledged = model.states.len();
            }
            Ok(())
        }
        Err(WriteError::Conflict(_)) if conflict && !wrong => Ok(()),
        Err(WriteError::NoSuchPage(_)) if missing && !wrong => Ok(()),
        Err(WriteError::ImageLength { .. } | WriteError::PatchRange { .. } | WriteError::RootPage) if wrong => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// Compares every page, in the newest state and in each view.
fn check(volume: &Volume, model: &mut ApiModel) -> Fallible<()> {
    for (id, image) in model.now().clone() {
        let page = same(volume, volume.read(id), Some(&image))?;
        if model.seen.len() < 64 {
            model.seen.extend(page);
        }
    }
    model.views.iter().try_for_each(|(view, pages)| check_view(view, pages))
}

/// Compares a view. It never changes, whatever happens to its volume.
fn check_view(view: &View, pages: &PageModel) -> Fallible<()> {
    assert_eq!(view.pages()?, pages.keys().copied().collect::<Vec<_>>());
    assert_eq!(view.page_count()?, pages.len() as u64);
    for (id, image) in pages {
        assert!(view.read(*id)?[..] == image[..], "page {id} has other bytes in a view");
    }
    match view.read(PageId(1 << 31)) {
        Err(ReadError::NoSuchPage(_)) => Ok(()),
        Err(e) => Err(e.into()),
        Ok(_) => panic!("a page exists that was never allocated"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An MTR that puts page 0. The last byte says how its commit is waited for.
    const WAITS: &[u8] = &[7, 0, 0, 1, 9, 3, 0];
    const DOES_NOT: &[u8] = &[7, 0, 0, 1, 8, 3, 2];
    const READER: &[u8] = &[15];
    const TAKES_OVER: &[u8] = &[14, 1];
    const RACE: &[u8] = &[14, 0];

    fn count(parts: &[&[u8]], name: &str) -> u64 {
        // The simulation's choices: bytes with many remainders, so that rare faults stay rare.
        let data = [parts.concat().repeat(20), (0..600).map(|n| (n * 37 % 251) as u8).collect()].concat();
        let report = play(&data).unwrap_or_else(|failure| panic!("{failure}"));
        report.counts.iter().find(|(n, _)| *n == name).unwrap().1
    }

    #[test]
    fn scripts_open_readers_and_take_over() {
        assert!(count(&[WAITS, DOES_NOT, READER], "read-only opens") > 5);
        assert!(count(&[DOES_NOT, TAKES_OVER, WAITS, READER], "take-overs") > 2);
        assert!(count(&[DOES_NOT, RACE, WAITS, READER], "take-overs") > 3);
    }
}
