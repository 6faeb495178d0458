//! All that only Linux has lies in `src/os/linux`, and `src/os/posix` has the same interface.

use super::{Source, root, sources};
use std::collections::BTreeSet;

/// Calls, flags and types that a Mac lacks, or that mean something else there, as `fsync` and `fallocate` do.
const LINUX_NAMES: &str = "
    O_DIRECT OFlags::DIRECT NOATIME O_NOATIME O_PATH OFlags::PATH OFlags::TMPFILE EMPTY_PATH RawDir
    ReadWriteFlags RWF_DSYNC RWF_NOWAIT pwritev2 preadv2 fsync fdatasync syncfs sync_file_range fadvise
    fallocate FallocateFlags SeekFrom::Hole SeekFrom::Data ioctl ioctl_ficlone renameat_with RenameFlags copy_file_range
    statx Statx fstatfs statfs inotify:: epoll eventfd( EventfdFlags io_uring:: IoUring::
    memfd_create SealFlags syscall madvise Advice sysinfo F_OFD_SETLK F_OFD_GETLK
    SEQPACKET SocketFlags SO_PEERCRED ucred NOSIGNAL CMSG_CLOEXEC new_abstract_name os::linux __errno_location
    target_os target_vendor quorate_posix";
const LINUX_PATHS: [&str; 6] = ["\"/proc", "\"/sys", "\"/dev/shm", "\"/run/", "/systemd/", "cgroup"];

/// The features `mount` and `fuzzing` need Linux, as the command does, and `build.rs` refuses them elsewhere. So they may
/// make its calls themselves.
const NEED_LINUX: [&str; 3] = ["mount/", "fuzzing/", "build.rs"];

/// Whether the code has the name, and not as a part of a longer one.
fn names(code: &str, name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let goes_on = |at: usize| name.ends_with(is_word) && code[at + name.len()..].starts_with(is_word);
    code.match_indices(name).any(|(at, _)| !code[..at].ends_with(is_word) && !goes_on(at))
}

fn of_linux(source: &Source) -> Vec<&'static str> {
    let paths = LINUX_PATHS.into_iter().filter(|path| source.code.contains(path));
    LINUX_NAMES.split_whitespace().filter(|name| names(&source.code, name)).chain(paths).collect()
}

#[test]
fn only_the_module_for_linux_names_its_calls_and_paths() {
    // The first two choose an implementation, and the others have the calls that differ among the other systems.
    let choosing = ["os/mod.rs", "os/posix/mod.rs", "os/posix/system.rs", "os/posix/system_apple.rs"];
    let is_exempt = |name: &str| choosing.contains(&name) || NEED_LINUX.iter().any(|start| name.starts_with(start));
    let all = sources("").into_iter().filter(|source| !is_exempt(&source.name));
    let (linux, others): (Vec<_>, Vec<_>) = all.partition(|source| source.name.starts_with("os/linux/"));
    assert!(linux.iter().flat_map(of_linux).count() > 30, "the names are not found where they belong");
    let found = others.iter().map(|source| (&source.name, of_linux(source)));
    let wrong: Vec<_> = found.filter(|(_, names)| !names.is_empty()).collect();
    assert!(wrong.is_empty(), "use src/os for {wrong:#?}");
}

#[test]
fn the_engine_is_the_same_with_and_without_io_uring() {
    let all = sources("").into_iter().filter(|source| source.code.contains("feature = \"io-uring\""));
    assert_eq!(all.map(|source| source.name).collect::<Vec<_>>(), ["os/linux/mod.rs", "os/mod.rs"]);
}

/// The public items and methods of an implementation, each with its module.
fn interface(implementation: &str) -> BTreeSet<String> {
    let folder = format!("os/{implementation}");
    let declarations = std::fs::read_to_string(root().join("src").join(&folder).join("mod.rs")).unwrap();
    let mut all = BTreeSet::new();
    for source in sources(&folder) {
        let module = source.module().pop().unwrap();
        if declarations.contains(&format!("pub(crate) mod {module};")) {
            let items = source.code.lines().map(str::trim_start).filter(|line| line.starts_with("pub "));
            let heads = items.filter_map(|line| line.split(['(', ':', '<', ';', '{']).next());
            all.extend(heads.map(|head| format!("{module}: {}", head.trim_end())));
        }
    }
    all
}

#[test]
fn both_implementations_export_the_same_names() {
    let [linux, posix] = ["linux", "posix"].map(interface);
    assert!(linux.len() > 80, "only {} names were found", linux.len());
    let differences: Vec<_> = linux.symmetric_difference(&posix).collect();
    assert!(differences.is_empty(), "only one implementation has {differences:#?}");
}

/// Its table of sleeping threads is not valid in a forked child.
#[test]
fn the_library_takes_no_lock_directly_from_parking_lot() {
    let users = sources("").into_iter().filter(|source| names(&source.code, "parking_lot"));
    assert_eq!(Vec::from_iter(users.map(|source| source.name)), ["base/locks.rs"]);
}
