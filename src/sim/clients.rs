//! The clients of a writer: they make, reserve and publish MTRs, read pages and take views. Each read is compared with
//! the model.

use crate::base::lsn::PageId;
use crate::engine::disk;
use crate::engine::slot::reserve::SpaceNeed;
use crate::engine::writer::append::prepare::AppendError;
use crate::error::{ReadError, WriteError};
use crate::sim::dir::do_job;
use crate::sim::model::{Image, ModelMtr, PageEffect, PageImages};
use crate::sim::run::{EXTENT_EDGE, PAGE, Passed, ReservedMtr, Running, Sim};
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Pages in which all bytes are equal, one for each value of a byte.
static PLAIN: LazyLock<Vec<Image>> = LazyLock::new(|| (0..=u8::MAX).map(|b| Arc::new(vec![b; PAGE])).collect());

impl Sim {
    /// Makes an MTR and reserves its addresses. A later step publishes it.
    pub fn reserve(&self, which: usize) -> Passed {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut() else { return Ok(()) };
        if running.reserved.len() >= 4 || running.closing.is_some() {
            return Ok(());
        }
        let mut mtr = Mtr::new(running.shared.clone());
        let mut effects = Vec::new();
        let mut state = running.newest.clone();
        for _ in 0..1 + self.below(4) {
            self.change_page(&mut mtr, &mut state, &mut effects);
        }
        self.rewrite_many_pages(running, &mut mtr, &mut state, &mut effects);
        let conflict = self.one_in(5) && self.expect_random_page(running, &mut mtr);
        let content = match mtr.content() {
            Ok(content) if content.changes.is_empty() => return Ok(()),
            Ok(content) => content,
            Err(e) => return Err(format!("a correct MTR is refused: {e}")),
        };
        let mut prepared = running.shared.prepare(content);
        // A client waits for space. Here the slots' workers allocate it at once.
        if let Err(AppendError::Space(end)) = prepared {
            let now = self.world.lock().now;
            running.shared.replicator().space().want(end, SpaceNeed::Commit, now);
            for _ in 0..12 {
                do_job(&self.world, running.process);
            }
            running.shared.poll();
            prepared = running.shared.prepare(content);
        }
        let prepared = match prepared {
            Ok(_) if conflict => {
                return Err("an MTR is appended although a page that it expected has changed".into());
            }
            Ok(prepared) => prepared,
            Err(e) => return self.check_refusal(running, conflict, e),
        };
        let end = prepared.end();
        let mut model = self.model.borrow_mut();
        let index = model.mtrs.len();
        self.world.lock().note(format_args!("p{} reserves MTR {index}, ends at {end}", running.process));
        let epoch = running.shared.epoch;
        model.mtrs.push(ModelMtr { epoch, end, effects, acknowledged: false, seen: None });
        running.mtrs.push(index);
        running.newest = state;
        running.reserved.push(ReservedMtr { prepared, mtr, index });
        self.world.lock().counts.commits += 1;
        Ok(())
    }

    /// Makes some MTRs so large that they span several groups, because a crash may then leave half of one.
    fn rewrite_many_pages(
        &self,
        running: &Running,
        mtr: &mut Mtr,
        state: &mut PageImages,
        effects: &mut Vec<PageEffect>,
    ) {
        let near_edge = self.profile.extent_edge && running.shared.log_buffer.tail() < EXTENT_EDGE;
        let large = (self.profile.large_log || near_edge) && self.one_in(if near_edge { 2 } else { 4 })
            || self.profile.large && self.one_in(40);
        let rewrites = self.profile.reclaims && self.one_in(if self.profile.long_writers { 2 } else { 4 });
        if !large && !rewrites {
            return;
        }
        let (least, more) = match (near_edge, large) {
            // Several writes long, so that one of them crosses the extent's end before the MTR's own end.
            (true, _) => (300, 600),
            (_, true) => (100, 300),
            _ => (50, 100),
        };
        let (pages, before): (Vec<PageId>, usize) = (state.keys().copied().collect(), effects.len());
        for _ in 0..least + self.below(more) {
            self.rewrite_page(&pages, mtr, effects);
        }
        effects[before..].iter().for_each(|e| e.apply(state));
    }

    /// Lets the MTR expect the published version of a random page. Returns whether that must fail, because an MTR that
    /// is reserved and not yet published changes the page.
    fn expect_random_page(&self, running: &Running, mtr: &mut Mtr) -> bool {
        let pages: Vec<PageId> = running.newest.keys().copied().collect();
        let Some(page) = self.world.lock().random.pick(&pages) else { return false };
        let Ok(version) = running.shared.read_newest(page) else { return false };
        mtr.expect(&version);
        let model = self.model.borrow();
        let published = running.shared.log_buffer.published();
        let unpublished = running.mtrs.iter().map(|i| &model.mtrs[*i]).filter(|m| m.end > published);
        unpublished.flat_map(|m| &m.effects).any(|e| e.touches(page))
    }

    /// Checks that there is a reason for which a correct MTR may be refused.
    fn check_refusal(&self, running: &Running, conflict: bool, error: AppendError) -> Passed {
        let AppendError::Wrong(error) = error else { return Ok(()) };
        let is_allowed = match &error {
            WriteError::ReadOnly(_) | WriteError::Closed | WriteError::MtrTooLarge { .. } => true,
            WriteError::Conflict(_) if conflict => true,
            WriteError::Read(ReadError::Lost { .. }) if !self.promised() => true,
            // Its successor has freed a record that the change is based on.
            WriteError::Read(ReadError::ReadPointGone(_)) if self.world.lock().is_overtaken(running.process) => true,
            _ => !self.world.lock().is_alive(running.process),
        };
        if is_allowed { Ok(()) } else { Err(format!("a correct MTR is refused: {error}")) }
    }

    /// Makes one random change of one page.
    fn change_page(&self, mtr: &mut Mtr, state: &mut PageImages, effects: &mut Vec<PageEffect>) {
        let pages: Vec<PageId> = state.keys().copied().collect();
        let mut w = self.world.lock();
        let Some(page) = w.random.pick(&pages) else { return };
        let effect = match w.random.below(10) {
            0..2 => {
                // Two ranges in one record, which are two effects.
                let (first, second) = (1 + w.random.below(100), 1 + w.random.below(100));
                let at = w.random.below(PAGE - first - second);
                let behind = at + first + w.random.below(PAGE - at - first - second);
                let (first, second) = (w.random.bytes(first), w.random.bytes(second));
                mtr.patch_ranges(page, &[(at as u32, &first), (behind as u32, &second)]);
                let effect = PageEffect::Patch(page, at, first);
                effect.apply(state);
                effects.push(effect);
                PageEffect::Patch(page, behind, second)
            }
            2..5 => {
                let len = 1 + w.random.below(200);
                let at = w.random.below(PAGE - len);
                let bytes = w.random.bytes(len);
                mtr.patch(page, at as u32, &bytes);
                PageEffect::Patch(page, at, bytes)
            }
            5..7 => {
                let image = w.random.bytes(PAGE);
                mtr.put(page, image.clone());
                PageEffect::Put(page, image.into())
            }
            7 if pages.len() > 8 && page != PageId::ROOT => {
                mtr.free(page);
                PageEffect::Free(page)
            }
            _ if pages.len() < 24 => {
                let Ok(page) = mtr.alloc() else { return };
                let image = if w.random.one_in(3) { vec![0; PAGE] } else { w.random.bytes(PAGE) };
                if image.iter().any(|b| *b != 0) {
                    mtr.put(page, image.clone());
                }
                PageEffect::Put(page, image.into())
            }
            _ => return,
        };
        effect.apply(state);
        effects.push(effect);
    }

    /// Writes the whole of a random page again.
    fn rewrite_page(&self, pages: &[PageId], mtr: &mut Mtr, effects: &mut Vec<PageEffect>) {
        let mut w = self.world.lock();
        let Some(page) = w.random.pick(pages) else { return };
        let image = &PLAIN[usize::from(w.random.next() as u8)];
        // A page of one byte would pack to nothing.
        let half = self.profile.packs.then(|| Arc::new([&w.random.bytes(PAGE / 2), &image[PAGE / 2..]].concat()));
        let image = half.as_ref().unwrap_or(image);
        mtr.put(page, disk::owned(image.clone()));
        effects.push(PageEffect::Put(page, image.clone()));
    }

    pub fn publish(&self, which: usize) {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| !r.reserved.is_empty()) else { return };
        let at = self.below(running.reserved.len());
        let ReservedMtr { prepared, mut mtr, index } = running.reserved.swap_remove(at);
        let end = running.shared.finish(prepared);
        mtr.appended();
        running.shared.appender.note_commit(running.shared.clock.now());
        self.world.lock().note(format_args!("p{} publishes MTR {index}, ends at {end}", running.process));
        running.shared.poll();
    }

    /// Commits an MTR without changes, or asks for a sync.
    pub fn commit_nothing(&self, which: usize) {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| r.empty.is_none()) else { return };
        let (begun, _) = self.world.lock().fence_checks(running.process);
        let writer = running.shared.clone();
        let commit = if self.one_in(2) { Mtr::new(writer).append().ok() } else { Some(PageCommit::of_all(writer)) };
        running.empty = commit.map(|commit| (commit, begun));
    }

    /// Checks that such a commit is acknowledged only after a clear fence check that began after it.
    pub fn check_empty_commit(&self, running: &mut Running) -> Passed {
        let Some((commit, begun)) = running.empty.take() else { return Ok(()) };
        match commit.wait_for(Duration::ZERO) {
            Ok(true) if self.world.lock().fence_checks(running.process).1 <= begun => {
                return Err("I79: a commit without changes is acknowledged without a fence check after it".into());
            }
            Ok(false) => running.empty = Some((commit, begun)),
            Ok(true) | Err(_) => (),
        }
        Ok(())
    }

    /// Reads the newest published version of a random page.
    pub fn read(&self, which: usize) -> Passed {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref() else { return Ok(()) };
        let shared = &running.shared;
        let at = if shared.tickets.is_over() { shared.tickets.vdl() } else { shared.log_buffer.published() };
        let at = shared.timeline.cap(at);
        let page = PageId(self.below(30) as u64);
        self.drop_cached_pages(running);
        let want = running.page_at(&self.model.borrow(), page, at);
        let got = shared.read_newest(page);
        self.check_page_of(running.process, page, got, want.as_ref(), "a read")
    }

    /// Checks a page that a writer read. If the writer is overtaken its successor may have freed the page's records.
    pub fn check_page_of(
        &self,
        process: usize,
        page: PageId,
        got: Result<crate::Page, ReadError>,
        want: Option<&Image>,
        who: &str,
    ) -> Passed {
        match got {
            // The process died during the read.
            Err(_) if !self.world.lock().is_alive(process) => Ok(()),
            Err(ReadError::ReadPointGone(_)) if self.world.lock().is_overtaken(process) => {
                self.world.lock().counts.read_points_gone += 1;
                Ok(())
            }
            got => self.check_page(page, got, want, who),
        }
    }

    /// Checks a page that was read. It must not exist if `want` is none.
    pub fn check_page(
        &self,
        page: PageId,
        got: Result<crate::Page, ReadError>,
        want: Option<&Image>,
        who: &str,
    ) -> Passed {
        {
            let mut w = self.world.lock();
            w.counts.reads += 1;
            w.counts.lost_reads += u64::from(matches!(got, Err(ReadError::Lost { .. })));
        }
        match (got, want) {
            (Ok(got), Some(want)) if got[..] == want[..] => Ok(()),
            (Ok(_), Some(_)) => Err(format!("S1: {who} of page {page}: wrong bytes")),
            (Ok(_), None) => Err(format!("S3: {who} of page {page}: it should not exist")),
            (Err(ReadError::NoSuchPage(_)), None) => Ok(()),
            (Err(ReadError::Closed), _) => Ok(()),
            (Err(ReadError::Lost { .. }), _) if !self.promised() => Ok(()),
            (Err(e), _) => Err(format!("S1: {who} of page {page}: {e}")),
        }
    }

    /// In some runs that reclaim space, durable pages leave the cache now and then, so that they are read from the
    /// slots.
    pub fn drop_cached_pages(&self, running: &Running) {
        if self.profile.reclaims && self.one_in(3) {
            running.shared.reads.pages.forget(running.shared.tickets.vdl());
        }
    }

    pub fn take_view(&self, which: usize) {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| r.views.len() < 3 && r.closing.is_none()) else { return };
        let view = if self.one_in(3) { running.shared.newest_view() } else { running.shared.view() };
        let state = running.state_at(&self.model.borrow(), view.lsn());
        running.views.push((view, state));
    }

    pub fn read_view(&self, which: usize) -> Passed {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| !r.views.is_empty()) else { return Ok(()) };
        let at = self.below(running.views.len());
        self.drop_cached_pages(running);
        for page in 0..30 {
            let (view, state) = &running.views[at];
            let page = PageId(page);
            let got = view.read(page);
            // The volume has ended before the view's state was durable.
            let tickets = &running.shared.tickets;
            if tickets.is_over() && view.lsn() > tickets.vdl() && matches!(got, Err(ReadError::ReadPointGone(_))) {
                continue;
            }
            self.check_page_of(running.process, page, got, state.get(&page), "a view's read")?;
        }
        if self.one_in(2) {
            running.views.swap_remove(at);
        }
        Ok(())
    }
}
