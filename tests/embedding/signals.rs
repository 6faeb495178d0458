//! A profiler interrupts all threads many times a second, with a handler that does not restart system calls.

use super::{assert_rows, assert_stored, insert};
use crate::common::{self, Child, PATIENCE, Raise, dir, in_own_process, say};
use quorate::{Options, Store, Volume};
use rustix::process::Signal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Runs `work` while each thread of this process gets a signal every millisecond.
fn interrupted<T>(work: impl FnOnce() -> T) -> T {
    extern "C" fn nothing(_: i32) {}
    // SAFETY: zeros are a valid action without flags, and the handler does nothing.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = nothing as extern "C" fn(i32) as usize;
        assert_eq!(libc::sigaction(libc::SIGPROF, &action, std::ptr::null_mut()), 0);
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Raise(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                for thread in std::fs::read_dir("/proc/self/task").unwrap().flatten() {
                    let thread: i32 = thread.file_name().to_str().unwrap().parse().unwrap();
                    // SAFETY: the call takes numbers, and reaches only a thread of this process.
                    unsafe { libc::syscall(libc::SYS_tgkill, std::process::id(), thread, libc::SIGPROF) };
                }
                common::let_time_pass(Duration::from_millis(1));
            }
        });
        work()
    })
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn signals_fail_no_call_and_no_slot() {
    if !in_own_process(signals_fail_no_call_and_no_slot) {
        return;
    }
    for io_uring in [true, false] {
        let temp = dir();
        let options = Options::default().io_uring(io_uring).cache_bytes(0);
        interrupted(|| {
            let store = Store::create(temp.path(), &options).unwrap();
            let member = Store::join(temp.path(), &options).unwrap();
            insert(&store, 0..50).unwrap();
            store.create_fork("trial").unwrap();
            assert_rows(&member.read_fresh(PATIENCE).unwrap(), 0..50);
            drop(member);
            store.close().unwrap();
            let store = Store::open(temp.path(), &options).unwrap();
            assert_rows(&store.read().unwrap(), 0..50);
            let health = store.volume().health();
            assert!(health.bad_copies == 0 && health.slots.iter().all(|slot| slot.fault.is_none()), "{health:#?}");
            store.close().unwrap();
            assert_stored(temp.path(), 0..50);
        });
    }
}

const AT: &str = "QUORATE_TEST_SIGNALS_AT";

#[test]
fn a_writer_that_waits() {
    let Some(at) = std::env::var_os(AT) else { return };
    let _volume = Volume::create(std::path::Path::new(&at), &Options::default()).unwrap();
    say("\nopen");
    common::let_time_pass(PATIENCE);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn signals_do_not_extend_the_wait_for_a_stopped_writer() {
    if !in_own_process(signals_do_not_extend_the_wait_for_a_stopped_writer) {
        return;
    }
    let temp = dir();
    let child = Child::start(a_writer_that_waits, &[(AT, temp.path().to_str().unwrap().into())]);
    child.until("open", PATIENCE).unwrap();
    let writer = Volume::open_read_only(temp.path(), &Options::default()).unwrap().running_writer().unwrap();
    child.signal(Signal::STOP);
    let (answer, answered) = std::sync::mpsc::channel();
    std::thread::spawn(move || answer.send(writer.prometheus()));
    let answer = interrupted(|| answered.recv_timeout(PATIENCE));
    assert!(answer.expect("the request has no time limit").is_err());
}

/// Waits on a socket with a timeout. The kernel ends such a wait with `EINTR` for a signal, or for work of io_uring.
fn assert_undisturbed_wait(time: Duration) {
    let (mut socket, _peer) = std::os::unix::net::UnixStream::pair().unwrap();
    socket.set_read_timeout(Some(time)).unwrap();
    assert_eq!(std::io::Read::read(&mut socket, &mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn a_close_interrupts_no_thread_that_has_used_the_store() {
    /// Longer than the kernel takes to tear a ring down.
    const TEAR_DOWN: Duration = Duration::from_millis(300);
    let (temp, options) = (dir(), Options::default().cache_bytes(0));
    let store = Store::create(temp.path(), &options).unwrap();
    insert(&store, 0..100).unwrap();
    store.close().unwrap();
    assert_undisturbed_wait(TEAR_DOWN);

    let store = Store::open(temp.path(), &options).unwrap();
    let (used, is_closed) = (std::sync::Barrier::new(4), AtomicBool::new(false));
    let wait_beyond_the_close = || {
        used.wait();
        while !is_closed.load(Ordering::Relaxed) {
            assert_undisturbed_wait(TEAR_DOWN / 4);
        }
        assert_undisturbed_wait(TEAR_DOWN);
    };
    std::thread::scope(|scope| {
        let own = store.clone();
        scope.spawn(move || {
            insert(&own, 100..110).unwrap();
            drop(own);
            wait_beyond_the_close();
        });
        let own = store.clone();
        scope.spawn(move || {
            assert_rows(&own.read().unwrap(), 0..100);
            drop(own);
            wait_beyond_the_close();
        });
        scope.spawn(|| {
            let _closed = Raise(&is_closed);
            used.wait();
            store.close().unwrap();
            assert_stored(temp.path(), 0..110);
            assert_undisturbed_wait(TEAR_DOWN);
        });
        wait_beyond_the_close();
    });
}
