//! Facts about other processes, from `/proc`.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A word that differs on each machine, and after each restart. Empty if it is unknown.
pub fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().into()
}

/// The digits that name the namespace of this process's number. Empty if it is unknown.
pub fn namespace() -> String {
    // A link to `pid:[4026531836]`.
    let link = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    link.to_string_lossy().chars().filter(char::is_ascii_digit).collect()
}

/// The files without a name that this process has open: a path that opens each, and the name that it had.
#[cfg(feature = "sqlite")]
pub fn unnamed_files() -> Vec<(PathBuf, PathBuf)> {
    let descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let files = descriptors.filter_map(|descriptor| Some((descriptor.path(), fs::read_link(descriptor.path()).ok()?)));
    files.filter(|(_, name)| name.as_os_str().as_encoded_bytes().ends_with(b" (deleted)")).collect()
}

/// A process that holds the exclusive `flock` of the file with this name.
pub fn holder_of(name: &str, lock: &Metadata) -> Option<u32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(|process| process.file_name().to_str()?.parse().ok()).find(|pid| holds(*pid, name, lock))
}

/// Whether the process lives and has the lock file open, beside the caller's own descriptor, by which it asks. None if it
/// lives and does not show its files.
pub fn has_open(pid: u32, name: &str, lock: &Metadata) -> Option<bool> {
    let own = usize::from(pid == std::process::id());
    match descriptors(pid, name, lock) {
        Some(mut descriptors) => Some(descriptors.nth(own).is_some()),
        None => (!directory_of(pid).exists()).then_some(false),
    }
}

/// Whether the process holds the lock. One that only asks for the holder has the file open, too.
fn holds(pid: u32, name: &str, lock: &Metadata) -> bool {
    let is_exclusive = |line: &str| line.starts_with("lock:") && line.contains("FLOCK") && line.contains("WRITE");
    descriptors(pid, name, lock).into_iter().flatten().any(|number| {
        let info = fs::read_to_string(directory_of(pid).join("fdinfo").join(number));
        info.is_ok_and(|info| info.lines().any(is_exclusive))
    })
}

/// The numbers of a process's descriptors of the lock file. None if it does not show its files.
fn descriptors(pid: u32, name: &str, lock: &Metadata) -> Option<impl Iterator<Item = OsString>> {
    let files = fs::read_dir(directory_of(pid).join("fd")).ok()?;
    let is_lock = move |path: &Path| {
        // The name is compared first, because asking for a file on a disk that hangs would hang.
        fs::read_link(path).is_ok_and(|to| to.ends_with(name))
            && fs::metadata(path).is_ok_and(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino()))
    };
    Some(files.flatten().filter(move |file| is_lock(&file.path())).map(|file| file.file_name()))
}

fn directory_of(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// The fields of `/proc/PID/stat` from the state on. Empty if there is no such process.
fn stat_of(pid: u32) -> String {
    // The state follows the program's name, which is in parentheses and may contain some.
    let stat = fs::read_to_string(directory_of(pid).join("stat")).unwrap_or_default();
    stat.rsplit_once(") ").map(|(_, rest)| rest.into()).unwrap_or_default()
}

/// Whether a process has begun to exit, and has not finished. It shows no files then, but holds its locks until its last
/// thread has ended.
pub fn is_exiting(pid: u32) -> bool {
    shows_exit(&stat_of(pid))
}

fn shows_exit(stat: &str) -> bool {
    const FLAGS: usize = 6;
    const THREADS: usize = 17;
    const PF_EXITING: u64 = 4;
    let number = |field| stat.split(' ').nth(field).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    number(FLAGS) & PF_EXITING != 0 && (!stat.starts_with('Z') || number(THREADS) > 1)
}

/// Whether a signal or a debugger has stopped the process.
pub fn is_stopped(pid: u32) -> bool {
    stat_of(pid).starts_with(['T', 't'])
}

/// A clock that never goes back, and goes on while the machine is suspended.
pub(crate) fn boot_time() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_exiting_until_its_last_thread_has_ended() {
        let table = [
            ('S', 0x40_0100, 9, false),
            ('R', 0x40_050C, 1, true),
            ('Z', 0x40_850C, 2, true),
            ('Z', 0x40_850C, 1, false),
        ];
        for (state, flags, threads, expected) in table {
            let stat = format!("{state} 1 70 70 0 -1 {flags} 85 0 0 0 3 1 0 0 20 0 {threads} 0 4711");
            assert_eq!(shows_exit(&stat), expected, "{stat}");
        }
        assert!(!shows_exit(""));
    }
}
