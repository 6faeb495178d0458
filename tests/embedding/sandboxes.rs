//! gVisor and qemu-user implement only a part of Linux, and a seccomp filter forbids what it does not know. Here such a filter
//! takes away the calls and flags that POSIX does not have.

use super::{assert_rows, assert_stored, insert};
use crate::common::{PATIENCE, dir, in_own_process};
use crate::limits::{ALLOW, Instruction, fail, filter_calls, load};
use libc::{ENOSYS, EOPNOTSUPP, EPERM, c_long};
use quorate::{Options, Store, StoreError};

const IS: u16 = 0x15;
const HAS_BITS: u16 = 0x45;

fn refuse(call: c_long, errno: i32) {
    filter_calls(&[load(0), Instruction(IS, 0, 1, call as u32), fail(errno as u32), ALLOW]);
}

/// Refuses a call if its argument with this index passes a test.
fn refuse_if(call: c_long, (argument, test, value): (u32, u16, i32), errno: i32) {
    let (is_call, passes) = (Instruction(IS, 0, 3, call as u32), Instruction(test, 0, 1, value as u32));
    filter_calls(&[load(0), is_call, load(16 + 8 * argument), passes, fail(errno as u32), ALLOW]);
}

fn a_store_works_without_optional_calls(errno: i32) {
    use libc::*;
    for call in [SYS_io_uring_setup, SYS_pwritev2, SYS_fallocate, SYS_renameat2, SYS_memfd_create] {
        refuse(call, errno);
    }
    // The standard library has used this call before, and takes only this error for its absence now.
    refuse(SYS_statx, ENOSYS);
    refuse(SYS_inotify_init1, errno);
    // POSIX has this call, and only the implementation for Linux can do without it.
    if !cfg!(quorate_posix) {
        refuse(if cfg!(target_arch = "x86_64") { 221 } else { 223 }, errno);
    }
    refuse_if(SYS_openat, (2, HAS_BITS, O_DIRECT | O_NOATIME), EINVAL);
    refuse_if(SYS_openat, (2, HAS_BITS, O_TMPFILE & !O_DIRECTORY), EOPNOTSUPP);
    #[cfg(target_arch = "x86_64")]
    refuse_if(SYS_open, (1, HAS_BITS, O_TMPFILE & !O_DIRECTORY), EOPNOTSUPP);
    for (call, argument, value) in
        [(SYS_lseek, 2, SEEK_DATA), (SYS_lseek, 2, SEEK_HOLE), (SYS_fcntl, 1, F_OFD_SETLK), (SYS_fcntl, 1, F_OFD_GETLK)]
    {
        refuse_if(call, (argument, IS, value), EINVAL);
    }

    let (temp, options) = (dir(), Options::default());
    let store = Store::create(temp.path(), &options).unwrap();
    insert(&store, 0..20).unwrap();
    for fork in
        [store.create_fork("trial").and_then(|_| store.open_fork("trial", &options)), store.scratch_fork(&options)]
    {
        let fork = fork.unwrap();
        insert(&fork, 20..30).unwrap();
        assert_rows(&fork.read().unwrap(), 0..30);
        fork.close().unwrap();
    }
    let target = dir();
    store.volume().replace(quorate::Slot::ALL[0], target.path()).unwrap();
    assert!(store.volume().wait_repaired(PATIENCE), "{:#?}", store.volume().health());
    store.close().unwrap();
    let store = Store::open(temp.path(), &options).unwrap();
    insert(&store, 20..30).unwrap();
    let health = store.volume().health();
    assert!(health.slots.iter().all(|slot| slot.fault.is_none() && slot.away.is_none()), "{health:#?}");
    store.close().unwrap();
    assert_stored(temp.path(), 0..30);
}

#[test]
fn a_store_works_where_optional_calls_are_not_supported() {
    if in_own_process(a_store_works_where_optional_calls_are_not_supported) {
        a_store_works_without_optional_calls(EOPNOTSUPP);
    }
}

#[test]
fn a_store_works_where_optional_calls_are_forbidden() {
    if in_own_process(a_store_works_where_optional_calls_are_forbidden) {
        a_store_works_without_optional_calls(EPERM);
    }
}

#[test]
fn without_durable_writes_no_commit_is_acknowledged_before_its_flush() {
    if !in_own_process(without_durable_writes_no_commit_is_acknowledged_before_its_flush) {
        return;
    }
    refuse(libc::SYS_io_uring_setup, ENOSYS);
    refuse_if(libc::SYS_pwritev2, (5, HAS_BITS, libc::RWF_DSYNC), EOPNOTSUPP);
    let temp = dir();
    let options = Options::default().zero_ahead(false).stall_max(std::time::Duration::from_secs(2));
    let store = Store::create(temp.path(), &options).unwrap();
    insert(&store, 1..4).unwrap();
    refuse(libc::SYS_fdatasync, libc::EIO);
    assert!(matches!(insert(&store, 4..5), Err(StoreError::Write(_))));
}
