//! Rules of members that need real threads and locks.

use super::*;
use crate::engine::control::connection::{Packet, receive, send_message};
use crate::engine::control::member_message::MemberMessage;
use crate::engine::log::board::{BOARD_BYTES, Board};
use crate::health::members::Via;
use crate::os::shared_memory::{SharedMemory, wake_all};
use crate::{PageId, Volume, WriteError};

const TIMEOUT: Duration = Duration::from_secs(120);

struct Leaves(Arc<Membership>);

impl Drop for Leaves {
    fn drop(&mut self) {
        self.0.detach();
    }
}

/// A hand-over may take half of `stall_max`.
fn options() -> Options {
    Options::default().stall_max(2 * TIMEOUT)
}

/// An heir with a board. As the writer it admits members, and answers no requests.
fn linked(at: Placement) -> Leaves {
    let publish = |volume| {
        let volume: Arc<OpenVolume> = Arc::new(volume);
        volume.open_control_socket(|_| Err(crate::error::WriteError::Closed.into()));
        volume
    };
    let heir = Leaves(
        Membership::join(
            at,
            &options().heir(0).silent_after(TIMEOUT),
            PromotionSteps { publish, ..PromotionSteps::PLAIN },
        )
        .unwrap(),
    );
    heir.0.wait(TIMEOUT, || Ok((heir.0.health().via == Via::Board).then_some(()))).unwrap();
    heir
}

fn with_heir(test: impl FnOnce(&Volume, &Membership)) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    test(&volume, &linked(dir.path().into()).0);
}

fn append(volume: &Volume) -> Result<crate::PageCommit, WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, b"x");
    mtr.commit()
}

#[test]
fn a_panic_in_a_thread_of_a_member_ends_its_reads_and_is_a_condition() {
    // A recorded panic would be a condition in all other tests.
    if crate::own_process::in_own_process(a_panic_in_a_thread_of_a_member_ends_its_reads_and_is_a_condition) {
        with_heir(|_, heir| {
            heir.or_give_up(|| panic!("a seeded panic"));
            let names: Vec<_> = heir.health().conditions.into_iter().map(|condition| condition.name).collect();
            assert_eq!(names, ["thread_panicked", "member_stuck"]);
            assert!(heir.wait_until(Lsn::MAX, TIMEOUT).is_err_and(|e| e.to_string().contains("a seeded panic")));
        });
    }
}

#[test]
fn a_fresh_view_waits_for_a_board_that_is_behind_its_member() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let volume = OpenVolume::create(&dir.path().into(), &options().idle_after(TIMEOUT)).unwrap();
    let writer = &volume.writer.clone();
    let volume = Volume::from(volume);
    let member = Volume::join(dir.path(), &options()).unwrap();
    let before = member.view_fresh(TIMEOUT).unwrap().lsn();
    append(&volume).unwrap().wait().unwrap();
    let seen = member.view_fresh(TIMEOUT).unwrap().lsn();
    let board = writer.replication.board(|| unreachable!("the member has a board"));
    let engine = writer.replicator();
    board.set_vdl(before);
    assert!(matches!(member.view_fresh(Duration::from_millis(50)), Err(FollowError::Late { .. })));
    drop(engine);
    append(&volume).unwrap().wait().unwrap();
    assert!(member.view_fresh(TIMEOUT).unwrap().lsn() > seen);
}

#[test]
fn a_fresh_view_after_a_kill_has_what_only_the_slots_have() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let volume = OpenVolume::create(&dir.path().into(), &options()).unwrap();
    let writer = &volume.writer.clone();
    let volume = Volume::from(volume);
    let member = Volume::join(dir.path(), &options()).unwrap();
    member.view_fresh(TIMEOUT).unwrap();
    let board = writer.replication.board(|| unreachable!("the member has a board"));
    // The member sees a writer that dies between the writes of a commit and its place on the board.
    writer.replicator().post_to(Arc::new(Board::over(SharedMemory::create(BOARD_BYTES).unwrap().0)));
    let commit = append(&volume).unwrap();
    commit.wait().unwrap();
    board.liveness_futex().fetch_or(libc::FUTEX_OWNER_DIED.into(), Ordering::SeqCst);
    wake_all(board.liveness_futex());
    assert!(board.vdl() < commit.lsn() && member.view_fresh(TIMEOUT).unwrap().lsn() >= commit.lsn());
}

#[test]
fn a_commit_during_a_hand_over_is_acknowledged_or_not_logged() {
    with_heir(|volume, heir| {
        let (own, begun) = (volume.clone(), Instant::now());
        let turns = (0..).take_while(move |_| begun.elapsed() < TIMEOUT);
        let client =
            std::thread::spawn(move || turns.into_iter().find_map(|_| append(&own).and_then(|c| c.wait()).err()));
        heir.wait_until(volume.view().lsn() + 20_000, TIMEOUT).unwrap();
        volume.hand_over(TIMEOUT).unwrap();
        assert!(matches!(client.join().unwrap(), Some(WriteError::Moved)));
    });
}

#[test]
fn an_heir_that_has_missed_a_writer_opens_with_the_long_timeout_and_beside_its_lock() {
    with_heir(|_, heir| {
        let mut supervisor = heir.supervisor.lock();
        let missed = Volume::take_over(heir.at.clone(), &Options::default()).unwrap();
        let commit = append(&missed).unwrap();
        commit.wait().unwrap();
        supervisor.promote(heir, commit.id().epoch, None).unwrap();
        assert!(heir.follower.outcome(commit.id()).unwrap() && heir.view().0.read(PageId::ROOT).unwrap()[0] == b'x');
    });
}

/// Plays the heir of a hand-over: answers pings until it is told to take the volume. False if `is_over` comes first.
fn is_told_to_take(link: &WriterLink, is_over: impl Fn() -> bool) -> bool {
    while !is_over() {
        match receive(&link.socket, true).map(|(packet, _)| packet) {
            Ok(Packet::Member(MemberMessage::Ping)) => send_message(&link.socket, &MemberMessage::Pong),
            Ok(Packet::Member(MemberMessage::Take(_))) => return true,
            _ => (),
        }
    }
    false
}

#[test]
fn the_gate_is_closed_when_the_heir_is_told_to_claim() {
    with_heir(|first, heir| {
        // The writer is a member here, because a `Volume` does not show its gate.
        let writer = heir.promote().unwrap();
        drop(first.clone().close());
        let next = linked(heir.at.clone());
        let is_over = AtomicBool::new(false);
        let (_hangs, MemberRole::Linked(link)) = (next.0.supervisor.lock(), next.0.role()) else {
            panic!("it has no link")
        };
        let was_closed = std::thread::scope(|scope| {
            let played = scope.spawn(|| {
                let is_told = is_told_to_take(&link, || is_over.load(Ordering::SeqCst));
                let is_closed = is_told && writer.writer.is_gate_closed();
                send_message(&link.socket, &MemberMessage::Failed("it is a test".into()));
                is_closed
            });
            drop(writer.hand_over(None, TIMEOUT));
            is_over.store(true, Ordering::SeqCst);
            played.join().unwrap()
        });
        assert!(was_closed && !writer.writer.is_gate_closed());
    });
}

#[test]
fn the_gate_opens_again_if_a_ready_heir_makes_no_claim() {
    with_heir(|volume, heir| {
        let (_hangs, MemberRole::Linked(link)) = (heir.supervisor.lock(), heir.role()) else {
            panic!("it has no link")
        };
        // On a busy machine the time may be over before the gate is closed.
        let closes_gate = |timeout| {
            let own = volume.clone();
            let handing = std::thread::spawn(move || own.hand_over(timeout));
            let is_told = is_told_to_take(&link, || handing.is_finished());
            append(volume).unwrap().wait().unwrap();
            assert!(matches!(handing.join().unwrap(), Err(crate::HandOverError::Late)));
            is_told
        };
        assert!([2, 10, 60].map(Duration::from_secs).into_iter().any(closes_gate));
    });
}

#[test]
fn a_slot_that_lags_has_no_bad_copy() {
    assert_eq!([3, 5].map(|mib| supervisor::is_on_all_slots(Lsn(mib << 20), Lsn(20 << 20))), [true, false]);
}

#[test]
#[allow(unsafe_code)]
fn a_forked_child_cannot_reach_the_board() {
    with_heir(|volume, _| {
        let mut status = -1;
        // SAFETY: the child takes no lock but the allocator's, which the C library resets, and ends without
        // destructors.
        unsafe {
            let child = libc::fork();
            if child == 0 {
                libc::alarm(30);
                libc::_exit(i32::from(!matches!(append(volume), Err(WriteError::Forked))));
            }
            while libc::waitpid(child, &raw mut status, 0) < 0 && *libc::__errno_location() == libc::EINTR {}
        }
        assert_eq!(status, 0);
    });
}

crate::base::bugs::noticed! {
    GateOpen by the_gate_is_closed_when_the_heir_is_told_to_claim
    LockAwaited by an_heir_that_has_missed_a_writer_opens_with_the_long_timeout_and_beside_its_lock
    ShortTimeoutOnce by an_heir_that_has_missed_a_writer_opens_with_the_long_timeout_and_beside_its_lock
    HistoryStale by an_heir_that_has_missed_a_writer_opens_with_the_long_timeout_and_beside_its_lock
    LagReported by a_slot_that_lags_has_no_bad_copy
    ForkUnnoticed by a_forked_child_cannot_reach_the_board
}
