//! Limits of the process: they cost time, and no slot and no commit.

use crate::common::own_process::{assert_passes, test_command};
use crate::common::{PATIENCE, dir_for_other_accounts, patch, until, until_or};
use crate::members::heir;
use quorate::{Event, FollowError, Limit, Options, PageId, Via, Volume};
use rustix::process::{Resource, Rlimit, setrlimit};

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
#[cfg(feature = "cli")]
use std::process::Command;
use std::sync::{Arc, Mutex};

const AT: &str = "QUORATE_TEST_LIMITS_AT";
/// Limits of threads and of locked memory do not hold for root, so root runs these tests as this user.
const USER: u32 = 64001;

/// Runs a test in a process of its own, by an ordinary user. Returns a directory there, and none in the caller, which has
/// nothing left to do.
pub fn alone(test: impl Fn()) -> Option<PathBuf> {
    if let Some(at) = std::env::var_os(AT) {
        return Some(at.into());
    }
    let (temp, program) = dir_for_other_accounts(&std::env::current_exe().unwrap());
    let at = temp.path().join("volume");
    std::fs::create_dir(&at).unwrap();
    let mut command = test_command(&program, &test);
    command.env(AT, &at).current_dir("/");
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(&at, Some(USER), Some(USER)).unwrap();
        std::os::unix::fs::chown(temp.path(), Some(USER), Some(USER)).unwrap();
        command.uid(USER).gid(USER);
    }
    assert_passes(&mut command);
    None
}

pub fn limit(resource: Resource, to: u64) {
    setrlimit(resource, Rlimit { current: Some(to), maximum: rustix::process::getrlimit(resource).maximum }).unwrap();
}

/// Options that keep the volume's events.
fn with_events() -> (Options, Arc<Mutex<Vec<Event>>>) {
    let events = Arc::new(Mutex::new(Vec::new()));
    let into = events.clone();
    (Options::default().on_event(move |event| into.lock().unwrap().push(*event)), events)
}

/// Waits until the volume has told `event`.
#[track_caller]
fn until_told(events: &Mutex<Vec<Event>>, event: Event) {
    until_or(
        || events.lock().unwrap().contains(&event),
        || format!("not told: {event:?}, but {:?}", events.lock().unwrap()),
    );
}

fn no_slot_left(volume: &Volume, events: &Mutex<Vec<Event>>) {
    let slots = volume.health().slots;
    assert!(slots.iter().all(|slot| slot.away.is_none() && slot.fault.is_none()), "{slots:?}");
    let events = events.lock().unwrap();
    assert!(!events.iter().any(|event| matches!(event, Event::SlotLeft { .. })), "{events:?}");
}

#[test]
fn without_a_free_descriptor_commits_wait_and_no_slot_is_lost() {
    let Some(at) = alone(without_a_free_descriptor_commits_wait_and_no_slot_is_lost) else { return };
    limit(Resource::Nofile, 256);
    let (options, events) = with_events();
    let volume = Volume::create(at.as_path(), &options).unwrap();
    patch(&volume, PageId::ROOT, 0, b"before");
    let mut taken: Vec<File> = Vec::new();
    while let Ok(file) = File::open("/dev/null") {
        taken.push(file);
    }
    std::thread::scope(|scope| {
        let volume = &volume;
        let writer = scope.spawn(move || {
            // Enough that the slots need more space, for which they open their directories.
            for i in 0..40u64 {
                let mut mtr = volume.begin();
                for _ in 0..60 {
                    let page = mtr.alloc().unwrap();
                    mtr.put(page, vec![i as u8; 16 << 10]);
                }
                mtr.commit().unwrap().wait().unwrap();
            }
        });
        until_told(&events, Event::LimitMet { limit: Limit::Files });
        assert!(volume.health().ended.is_none());
        taken.clear();
        writer.join().unwrap();
    });
    until_told(&events, Event::LimitOver { limit: Limit::Files });
    assert_eq!(volume.health().limits, []);
    no_slot_left(&volume, &events);
    volume.close().unwrap();
}

#[test]
fn without_new_threads_an_idle_volume_takes_the_next_commit() {
    let Some(at) = alone(without_new_threads_an_idle_volume_takes_the_next_commit) else { return };
    let (options, events) = with_events();
    let volume = Volume::create(at.as_path(), &options).unwrap();
    let is_submitter =
        |task: &PathBuf| std::fs::read_to_string(task.join("comm")).is_ok_and(|name| name == "quorate-io\n");
    let tasks = || std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
    let mut submitters = Vec::new();
    // A thread names itself when it begins to run.
    until(|| {
        submitters.extend(tasks().filter(is_submitter));
        !submitters.is_empty() || volume.health().io != "io_uring"
    });
    patch(&volume, PageId::ROOT, 0, b"before");
    // The thread that submits log writes ends after a second without one.
    until(|| submitters.is_empty() || submitters.iter().any(|task| !task.exists()));
    limit(Resource::Nproc, 1);
    assert!(std::thread::Builder::new().spawn(|| ()).is_err());
    patch(&volume, PageId::ROOT, 0, b"no new thread");
    no_slot_left(&volume, &events);
    volume.close().unwrap();
}

#[test]
fn without_new_threads_volumes_take_turns_and_one_can_close() {
    let Some(at) = alone(without_new_threads_volumes_take_turns_and_one_can_close) else { return };
    let (options, events) = with_events();
    let create = |number: u32| {
        let at = at.join(number.to_string());
        std::fs::create_dir(&at).unwrap();
        Volume::create(at, &options).unwrap()
    };
    let first = create(0);
    let others = [1, 2, 3].map(create);
    // The threads that the first volume has started must outlive it.
    first.close().unwrap();
    let start = std::sync::Barrier::new(others.len() + 1);
    std::thread::scope(|scope| {
        for volume in &others {
            scope.spawn(|| {
                start.wait();
                for round in 0..10 {
                    let mut mtr = volume.begin();
                    for _ in 0..30 {
                        let page = mtr.alloc().unwrap();
                        mtr.put(page, vec![round; 16 << 10]);
                    }
                    mtr.commit().unwrap().wait().unwrap();
                }
            });
        }
        limit(Resource::Nproc, 1);
        start.wait();
    });
    assert!(std::thread::Builder::new().spawn(|| ()).is_err());
    for volume in others {
        no_slot_left(&volume, &events);
        volume.close().unwrap();
    }
}

#[test]
fn a_volume_needs_no_locked_memory() {
    let Some(at) = alone(a_volume_needs_no_locked_memory) else { return };
    limit(Resource::Memlock, 0);
    let (options, events) = with_events();
    let volume = Volume::create(at.as_path(), &options.cache_bytes(0)).unwrap();
    let mut mtr = volume.begin();
    let pages: Vec<PageId> = (0..400).map(|_| mtr.alloc().unwrap()).collect();
    for page in &pages {
        mtr.put(*page, vec![page.0 as u8; 16 << 10]);
    }
    mtr.commit().unwrap().wait().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| pages.iter().for_each(|page| assert_eq!(volume.read(*page).unwrap()[9], page.0 as u8)));
        }
    });
    assert_eq!(volume.health().bad_copies, 0);
    no_slot_left(&volume, &events);
    volume.close().unwrap();
}

#[repr(C)]
pub struct Instruction(pub u16, pub u8, pub u8, pub u32);

/// Loads a word of the call's description.
pub const fn load(at: u32) -> Instruction {
    Instruction(0x20, 0, 0, at)
}

/// The call fails with this error.
pub const fn fail(errno: u32) -> Instruction {
    Instruction(0x06, 0, 0, 0x0005_0000 | errno)
}

pub const ALLOW: Instruction = Instruction(0x06, 0, 0, 0x7fff_0000);

/// Lets a program judge the system calls of all threads of this process.
#[allow(unsafe_code, reason = "the standard library has no seccomp")]
pub fn filter_calls(program: &[Instruction]) {
    #[repr(C)]
    struct Program(u16, *const Instruction);
    unsafe extern "C" {
        fn prctl(option: i32, ...) -> i32;
        fn syscall(number: i64, ...) -> i64;
    }
    const NUMBER_OF_SECCOMP: i64 = if cfg!(target_arch = "x86_64") { 317 } else { 277 };
    let program = Program(program.len() as u16, program.as_ptr());
    // SAFETY: the kernel reads the program during the call. The filter holds for this process, which runs one test.
    let done =
        unsafe { (prctl(38, 1u64, 0u64, 0u64, 0u64), syscall(NUMBER_OF_SECCOMP, 1u64, 1u64, &raw const program)) };
    assert_eq!(done, (0, 0));
}

/// io_uring's calls have the numbers 425 to 427, and fail with EPERM.
fn forbid_io_uring() {
    filter_calls(&[load(0), Instruction(0x35, 0, 2, 425), Instruction(0x25, 1, 0, 427), fail(1), ALLOW]);
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
fn a_volume_without_an_inotify_instance_commits_and_tells() {
    let Some(at) = alone(a_volume_without_an_inotify_instance_commits_and_tells) else { return };
    const INOTIFY_INIT1: u32 = if cfg!(target_arch = "x86_64") { 294 } else { 26 };
    // EMFILE, as beyond `max_user_instances`.
    filter_calls(&[load(0), Instruction(0x15, 0, 1, INOTIFY_INIT1), fail(24), ALLOW]);
    let (options, events) = with_events();
    let volume = Volume::create(at.as_path(), &options).unwrap();
    for i in 0..50 {
        patch(&volume, PageId::ROOT, 0, &[i]);
    }
    until_told(&events, Event::LimitMet { limit: Limit::Inotify });
    assert!(volume.health().limits.contains(&Limit::Inotify));
    no_slot_left(&volume, &events);
    volume.close().unwrap();
}

#[test]
#[ignore = "needs io_uring, and its directory on ext4 or xfs"]
fn a_volume_goes_on_when_io_uring_is_forbidden_after_the_open() {
    let Some(at) = alone(a_volume_goes_on_when_io_uring_is_forbidden_after_the_open) else { return };
    let (options, events) = with_events();
    let volume = Volume::create(at.as_path(), &options.cache_bytes(0)).unwrap();
    assert_eq!(volume.health().io, "io_uring", "this test needs io_uring, and its directory on ext4 or xfs");
    let put = |i: u64| {
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.put(page, vec![i as u8; 16 << 10]);
        mtr.commit().unwrap().wait().unwrap();
        page
    };
    let mut pages: Vec<PageId> = (0..200).map(put).collect();
    forbid_io_uring();
    pages.extend((200..400).map(put));
    for (i, page) in pages.iter().enumerate() {
        assert_eq!(volume.read(*page).unwrap()[9], i as u8);
    }
    until_told(&events, Event::LimitMet { limit: Limit::IoUring });
    assert!(volume.health().limits.contains(&Limit::IoUring));
    no_slot_left(&volume, &events);
    volume.close().unwrap();
    Volume::open(at.as_path(), &Options::default()).unwrap().close().unwrap();
}

/// The call with this number fails with EPERM.
fn forbid(call: libc::c_long) {
    filter_calls(&[load(0), Instruction(0x15, 0, 1, call as u32), fail(1), ALLOW]);
}

/// An heir gets no board from `volume`, and says why. It follows the files, and takes over after the close.
fn is_followed_by_files_and_replaced(at: &Path, volume: Volume, why: &str) {
    let member = Volume::join(at, &heir(0)).unwrap();
    until(|| member.health().trouble.is_some_and(|trouble| trouble.contains(why)));
    let epoch = volume.health().epoch.to_le_bytes();
    patch(&volume, PageId::ROOT, 0, &epoch);
    let view = member.view_at_least(volume.view().lsn(), PATIENCE).unwrap();
    assert!(view.read(PageId::ROOT).unwrap().starts_with(&epoch) && member.health().via == Via::Files);
    assert!(matches!(member.view_fresh(PATIENCE), Err(FollowError::NoBoard)));
    volume.close().unwrap();
    patch(&member.wait_writer(PATIENCE).unwrap(), PageId::ROOT, 8, b"the heir");
    assert!(member.view().read(PageId::ROOT).unwrap().starts_with(&[epoch, *b"the heir"].concat()));
    member.leave().unwrap();
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: memfd")]
fn without_memfd_a_member_follows_the_files_and_takes_over() {
    let Some(at) = alone(without_memfd_a_member_follows_the_files_and_takes_over) else { return };
    forbid(libc::SYS_memfd_create);
    let volume = Volume::create(at.as_path(), &Options::default()).unwrap();
    is_followed_by_files_and_replaced(&at, volume, "not permitted");
}

#[test]
fn without_sockets_a_member_follows_the_files_and_takes_over() {
    let Some(at) = alone(without_sockets_a_member_follows_the_files_and_takes_over) else { return };
    // The first writer has its sockets already, and the second gets none.
    let volume = Volume::create(at.as_path(), &Options::default()).unwrap();
    forbid(libc::SYS_socket);
    is_followed_by_files_and_replaced(&at, volume, "not permitted");
    is_followed_by_files_and_replaced(
        &at,
        Volume::open(at.as_path(), &Options::default()).unwrap(),
        "is not sharing its log tail",
    );
}

/// Some file systems refuse to share blocks with EBADF.
#[test]
fn a_clone_copies_its_pages_where_blocks_cannot_be_shared() {
    let Some(at) = alone(a_clone_copies_its_pages_where_blocks_cannot_be_shared) else { return };
    const IOCTL: u32 = if cfg!(target_arch = "x86_64") { 16 } else { 29 };
    const FICLONE: u32 = 0x4004_9409;
    // The request is the call's second argument.
    let is = |number| Instruction(0x15, 0, 1, number);
    filter_calls(&[load(0), Instruction(0x15, 0, 3, IOCTL), load(24), is(FICLONE), fail(9), ALLOW]);
    let other = at.with_file_name("clone");
    std::fs::create_dir(&other).unwrap();
    let volume = Volume::create(at.as_path(), &Options::default()).unwrap();
    patch(&volume, PageId::ROOT, 0, b"shared");
    let clone = volume.view().clone_to(other.as_path(), &Options::default()).unwrap();
    assert_eq!(&clone.read(PageId::ROOT).unwrap()[..6], b"shared");
    clone.close().unwrap();
    volume.close().unwrap();
}

#[cfg(feature = "cli")]
#[test]
fn more_files_are_imported_than_can_be_open_at_once() {
    let temp = crate::common::dir();
    let volume = temp.path().join("volume");
    std::fs::create_dir(&volume).unwrap();
    (0..1500).for_each(|i| std::fs::write(temp.path().join(format!("file-{i}")), [i as u8; 100]).unwrap());
    let script =
        "ulimit -n 1024; quorate=$0; $quorate create volume && $quorate import volume file-* && $quorate ls volume";
    let mut command = Command::new("sh");
    let output = command.args(["-c", script, env!("CARGO_BIN_EXE_quorate")]).current_dir(temp.path()).output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{err}");
    assert_eq!(out.lines().filter(|line| line.starts_with("stored file-")).count(), 1500, "{out}");
}

#[cfg(feature = "cli")]
#[test]
fn a_reader_with_too_few_descriptors_ends_and_names_the_limit() {
    let temp = crate::common::dir();
    let volume = Volume::create(temp.path(), &Options::default()).unwrap();
    patch(&volume, PageId::ROOT, 0, b"page");
    volume.close().unwrap();
    for most in ["12", "16"] {
        let script = ["-c", "ulimit -n $1; exec timeout 120 $0 verify .", env!("CARGO_BIN_EXE_quorate"), most];
        let output = Command::new("sh").args(script).current_dir(temp.path()).output().unwrap();
        let said = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap()).concat();
        assert!(output.status.success() || said.contains("ulimit -n") && !said.contains("hung"), "{most}: {said}");
        assert!(!said.contains(": missing: "), "{most}: {said}");
    }
}
