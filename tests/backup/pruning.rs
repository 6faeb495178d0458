//! Retention under a fault at each of its requests. Nothing is deleted that a state needs.

use super::tap::{Answer, Request, refused, tap};
use super::*;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The first round whose state is younger than an hour, and the number of rounds.
const YOUNG: u8 = 8;
const ROUNDS: u8 = 10;
/// The round after which the volume is copied to `image`. A prune deletes log of this state.
const COPIED: u8 = 3;

/// A closed volume `a`, and its backup with old and young states. Each round writes the first half of the pages again.
/// The first young round does not, so its state needs old log that the last round frees.
pub struct Aged {
    /// Puts the bucket back as it was before any prune.
    reset: Box<dyn Fn()>,
    pub site: Site,
    states: Vec<Lsn>,
    objects: BTreeMap<String, Vec<u8>>,
}

impl Aged {
    pub fn new() -> Aged {
        let (site, mut states) = (Site::new(50), Vec::new());
        let open = || site.open("a", site.backup().rpo(HOUR));
        let mut volume = Volume::create(site.dir("a"), &site.options().backup(site.backup().rpo(HOUR))).unwrap();
        for round in 0..ROUNDS {
            match round {
                0 => _ = fill(&volume, 2, round),
                YOUNG => (),
                _ => {
                    // The cleaner frees 8 MiB at a time, so the log must be longer than the pages need.
                    for _ in 0..2 {
                        let mut mtr = volume.begin();
                        (1..=256).for_each(|page| _ = mtr.put(PageId(page), vec![1; PAGE]));
                        mtr.commit().unwrap().wait().unwrap();
                    }
                    fill(&volume, 1, round);
                }
            }
            write_shipped(&volume, round.into());
            states.push(volume.view().lsn());
            if round == 0 {
                volume.snapshot("first").unwrap();
            }
            if round + 1 >= YOUNG {
                assert!(volume.compact(PATIENCE));
            }
            if [COPIED, YOUNG - 1].contains(&round) {
                volume.close().unwrap();
                match round {
                    COPIED => common::copy(&site.dir("a"), &site.dir("image")),
                    _ => site.pass(2 * HOUR),
                }
                volume = open();
            }
        }
        volume.close().unwrap();
        let objects = site.store.with_objects(|all| all.clone());
        Aged { reset: Box::new(site.save("a")), site, states, objects }
    }

    /// One run that keeps an hour. `answer` gets each request with its number. Returns the number of requests, too.
    pub fn prune(
        &self,
        answer: impl Fn(usize, Request, &SimulatedStore) -> io::Result<Answer> + Send + Sync + 'static,
    ) -> (Result<Lsn, BackupError>, usize) {
        (self.reset)();
        let count = Arc::new(AtomicUsize::new(0));
        let next = count.clone();
        let bucket = tap(&self.site.store, move |r, store| answer(next.fetch_add(1, Ordering::SeqCst), r, store));
        let result = self.site.ship("a", &Backup::to(bucket).plain(true).keep(HOUR));
        (result, count.load(Ordering::SeqCst))
    }

    /// The requests of a run without faults, which must delete the log of old states.
    pub fn requests(&self) -> Vec<Request> {
        let all = Arc::new(Mutex::new(Vec::new()));
        let seen = all.clone();
        let note = move |_, request: Request, store: &_| {
            seen.lock().unwrap().push(request.clone());
            request.send(store)
        };
        self.prune(note).0.unwrap();
        assert!(self.has_deleted());
        // The first state may be that of the snapshot.
        assert!(self.check("no fault") <= 1 + ROUNDS - YOUNG);
        all.lock().unwrap().clone()
    }

    /// The numbers of the requests that change the bucket.
    fn changes(&self) -> Vec<usize> {
        self.requests().iter().enumerate().filter(|(_, request)| request.is_change()).map(|(step, _)| step).collect()
    }

    fn has_deleted(&self) -> bool {
        self.site.bytes_stored() + (2 << 20) < self.objects.values().map(Vec::len).sum()
    }

    /// Checks that the snapshot and the young states are there, and that an old state is whole or is told as not kept.
    /// Returns the number of rounds whose states are there.
    pub fn check(&self, what: &str) -> u8 {
        let archive = self.site.archive();
        archive.verify(false).expect(what);
        check_round(&archive.view(Some("first".into())).expect(what), 0, what);
        let is_there = |(lsn, round): &(&Lsn, u8)| match archive.view(Some((**lsn).into())) {
            Err(BackupError::NotKept(_)) if *round < YOUNG => false,
            view => {
                assert_eq!(check_round(&view.expect(what), *round, what), u64::from(*round), "{what}");
                true
            }
        };
        self.states.iter().zip(0..).filter(is_there).count() as u8
    }
}

/// Checks pages of both halves, and returns the number in page 0.
fn check_round(view: &View, round: u8, what: &str) -> u64 {
    let written = if round == YOUNG { round - 1 } else { round };
    for (page, round) in [(1, written), (256, written), (257, 0), (512, 0)] {
        assert!(view.read(PageId(page)).expect(what)[..] == contents(page, round), "{what}: page {page}");
    }
    number(view)
}

/// Checks that a run has told of a request that was refused: by its error, or by an event if it was only deleting.
fn check_refusal(site: &Site, result: Result<Lsn, BackupError>) {
    let events = std::mem::take(&mut *site.events.lock().unwrap());
    match result {
        Ok(_) => assert!(events.iter().any(|event| matches!(event, Event::BackupNotDeleted))),
        failed => assert!(matches!(remote(failed), RemoteError::Unavailable { .. })),
    }
}

#[test]
fn a_prune_that_is_killed_at_any_step_keeps_all_that_is_needed() {
    let aged = Aged::new();
    let requests = aged.requests();
    let last_delete = requests.iter().rposition(|request| matches!(request, Request::Remove(_))).unwrap();
    let Request::Remove(old) = &requests[last_delete] else { unreachable!() };
    // A kill before a read leaves the same bucket as a kill before the next change.
    let mut changes = aged.changes();
    changes.sort_by_key(|at| *at == last_delete);
    for at in changes {
        let (result, _) = aged.prune(move |step, request, store| match request {
            _ if step < at => request.send(store),
            // A store removes the objects of one request one by one.
            Request::Remove(names) if step == at => {
                Request::Remove(names.into_iter().step_by(2).collect()).send(store).and(refused())
            }
            _ => refused(),
        });
        check_refusal(&aged.site, result);
        aged.check(&format!("killed at {at}"));
        aged.site.ship("a", &aged.site.backup().keep(HOUR)).unwrap();
        aged.check(&format!("the run after a kill at {at}"));
    }

    // The last kill has left old objects. The next prune that moves the horizon deletes them.
    let old_pieces = || aged.site.store.with_objects(|all| old.iter().filter(|name| all.contains_key(*name)).count());
    assert!(old_pieces() > 0);
    aged.site.pass(2 * HOUR);
    let volume = aged.site.open("a", None);
    write(&volume, 99);
    volume.close().unwrap();
    aged.site.ship("a", &aged.site.backup()).unwrap();
    assert_eq!((old_pieces(), check_round(&aged.site.archive().view(None).unwrap(), ROUNDS - 1, "later")), (0, 99));
}

#[test]
fn a_prune_of_which_any_one_request_fails_keeps_all_that_is_needed() {
    let aged = Aged::new();
    let names = || aged.site.store.with_objects(|all| all.keys().cloned().collect::<Vec<_>>());
    let (steps, mut checked) = (aged.requests().len(), vec![names()]);
    for at in 0..steps {
        let (result, _) =
            aged.prune(move |step, request, store| if step == at { refused() } else { request.send(store) });
        check_refusal(&aged.site, result);
        // Many steps leave the same objects.
        if !checked.contains(&names()) {
            aged.check(&format!("failed at {at}"));
            checked.push(names());
        }
    }
}

#[test]
fn a_prune_whose_answer_is_lost_at_any_step_sends_the_request_again_and_ends() {
    let aged = Aged::new();
    for at in aged.changes() {
        let (result, _) = aged.prune(move |step, request, store| {
            let answer = request.send(store);
            if step == at { Err(io::ErrorKind::TimedOut.into()) } else { answer }
        });
        result.unwrap();
        assert!(aged.has_deleted(), "doubled at {at}");
        aged.check(&format!("doubled at {at}"));
    }
}

#[test]
fn a_request_of_a_prune_that_lands_after_the_next_run_does_no_harm() {
    let aged = Aged::new();
    for at in aged.changes() {
        let (hold, held) = std::sync::mpsc::channel();
        let (result, _) = aged.prune(move |step, request, store| match step {
            _ if step < at => request.send(store),
            _ => {
                hold.send(request).unwrap();
                refused()
            }
        });
        check_refusal(&aged.site, result);
        // This run wants the old states again.
        aged.site.ship("a", &aged.site.backup().keep(24 * HOUR)).unwrap();
        let before = aged.check(&format!("held at {at}"));
        held.recv().unwrap().send(&aged.site.store).unwrap();
        assert_eq!(aged.check(&format!("late at {at}")), before);
    }
}

#[test]
fn a_prune_that_sleeps_at_any_step_deletes_nothing_of_a_copy_that_has_taken_over() {
    let aged = Aged::new();
    let image = aged.site.open("image", None);
    write(&image, 77);
    image.close().unwrap();
    let mut outcomes = Vec::new();
    for at in aged.changes() {
        let (image, options, adopt) = (aged.site.dir("image"), aged.site.options(), aged.site.backup().adopt(true));
        _ = aged.prune(move |step, request, store| {
            if step == at {
                quorate::backup::ship(&image, &adopt.clone().keep(24 * HOUR), &options, || true).unwrap();
            }
            request.send(store)
        });
        let (archive, what) = (aged.site.archive(), format!("asleep at {at}"));
        archive.verify(false).expect(&what);
        assert_eq!(check_round(&archive.view(None).expect(&what), COPIED, &what), 77);
        let [term] = archive.status().unwrap().branches[..] else { panic!("{what}: the branch is gone") };
        let branch = Archive::open_branch(aged.site.store.bucket(), term, &aged.site.options()).expect(&what);
        check_round(&branch.view(Some(aged.states[YOUNG as usize].into())).expect(&what), YOUNG, &what);
        outcomes.push(
            aged.site.store.with_objects(|all| {
                aged.objects.keys().any(|name| name.starts_with("log/") && !all.contains_key(name))
            }),
        );
    }
    // Before its line counts the sleeper deletes nothing. Afterwards it does, and the copy has shipped its log anew.
    assert!(outcomes.is_sorted() && outcomes.contains(&false) && outcomes.contains(&true), "{outcomes:?}");
}
