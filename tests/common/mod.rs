//! Shared by the tests on real files: directories, child processes that can be killed, copies of directories, small
//! disks.

mod child;
pub mod fixture;
pub mod metadata;
pub mod own_process;
pub mod random;
pub mod random_writes;
mod waits;

pub use child::{Child, say};
pub use own_process::in_own_process;
pub use random::Random;
pub use waits::{PATIENCE, holds_within, let_time_pass, until, until_or};

use quorate::{PageId, Placement, Volume};
use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// The limit for calls that must return at once, also on a busy machine. The things that they must not wait for take
/// longer: a disk hangs until the test lets it go on, and [`Options::stall_max`](quorate::Options::stall_max) is 30 s.
pub const AT_ONCE: Duration = Duration::from_secs(20);

/// How many cases a test has: `few`, or `all` of them with `QUORATE_LONG` in the environment.
pub fn cases(few: u64, all: u64) -> u64 {
    if std::env::var_os("QUORATE_LONG").is_some() { all } else { few }
}

/// Counts the rounds of a random test from 0, up to [`cases`]. After the first `few`, it stops once a minute has passed, so
/// that a slow machine finishes in time. `QUORATE_LONG=all` removes that limit.
pub fn rounds(few: u64, all: u64) -> impl Iterator<Item = u64> {
    let is_unlimited = std::env::var_os("QUORATE_LONG").is_some_and(|value| value == "all");
    let start = std::time::Instant::now();
    (0..cases(few, all)).take_while(move |round| *round < few || is_unlimited || start.elapsed().as_secs() < 60)
}

pub fn dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A directory on a tmpfs, which has every Linux with glibc there.
pub fn in_memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").expect("this test needs a tmpfs at /dev/shm")
}

/// A directory that other accounts can enter, and a path at which they can start `program`. The checkout may lie in a home
/// directory that is closed to them: then both are in /var/tmp.
pub fn dir_for_other_accounts(program: &Path) -> (tempfile::TempDir, PathBuf) {
    let is_open = |path: &Path| path.ancestors().all(|part| part.metadata().unwrap().permissions().mode() & 1 == 1);
    let is_reachable = |path: &Path| is_open(path) && is_open(&path.canonicalize().unwrap());
    let is_checkout_open = is_reachable(env!("CARGO_TARGET_TMPDIR").as_ref());
    let temp = if is_checkout_open { dir() } else { tempfile::tempdir_in("/var/tmp").unwrap() };
    fs::set_permissions(&temp, fs::Permissions::from_mode(0o755)).unwrap();
    if is_reachable(program) {
        return (temp, program.into());
    }
    let copy = temp.path().join(program.file_name().unwrap());
    // A program cannot start while it is open for writing, and the child of another test could inherit a file of ours.
    assert!(run("install", &["-m", "755", program.to_str().unwrap(), copy.to_str().unwrap()]));
    (temp, copy)
}

/// Waits until this process has no file below `at` open. A close waits only briefly for the last two slots, so their threads
/// may still write after it.
#[track_caller]
pub fn until_closed(at: &Path) {
    let at = at.canonicalize().unwrap();
    let open = || {
        let files = fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        files.filter(|file| file.starts_with(&at)).collect::<Vec<_>>()
    };
    until_or(|| open().is_empty(), || format!("still open: {:?}", open()));
}

/// [`let_time_pass`] for a task: the others go on meanwhile.
pub async fn let_tasks_run(time: Duration) {
    tokio::time::sleep(time).await;
}

/// An executor of one task. It polls the future again only when it was woken.
#[track_caller]
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Notify(Sender<()>);
    impl Wake for Notify {
        fn wake(self: Arc<Self>) {
            // The future may be ready before its task is woken.
            let _ = self.0.send(());
        }
    }
    let (notify, woken) = channel();
    let waker = Waker::from(Arc::new(Notify(notify)));
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => woken.recv_timeout(PATIENCE).expect("the task is woken"),
        }
    }
}

/// Commits one patch, durably.
pub fn patch(volume: &Volume, page: PageId, offset: u32, bytes: &[u8]) {
    let mut mtr = volume.begin();
    mtr.patch(page, offset, bytes);
    mtr.commit().unwrap().wait().unwrap();
}

/// Removes a directory in which a volume may still create files: tries again until nothing is left.
pub fn remove_live(dir: &Path) {
    for _ in 0..1000 {
        match fs::remove_dir_all(dir) {
            Err(e) if matches!(e.kind(), ErrorKind::DirectoryNotEmpty | ErrorKind::NotFound) && dir.exists() => (),
            done => return done.unwrap(),
        }
    }
    panic!("{} cannot be emptied", dir.display());
}

/// The paths of three AZ directories below `at`.
pub fn azs(at: &Path) -> [PathBuf; 3] {
    ["a", "b", "c"].map(|az| at.join(az))
}

/// Creates the three AZ directories.
pub fn make_azs(at: &Path) -> [PathBuf; 3] {
    let azs = azs(at);
    azs.iter().for_each(|az| fs::create_dir(az).unwrap());
    azs
}

pub fn placement(at: &Path) -> Placement {
    Placement::from(azs(at))
}

/// The directory of a slot of the volume below `at`.
pub fn slot(at: &Path, slot: u8) -> PathBuf {
    azs(at)[usize::from(slot / 2)].join(format!("slot-{slot}"))
}

/// A file's length, and its data without the holes: segments are sparse.
pub fn data(path: &Path) -> (u64, Vec<(u64, Vec<u8>)>) {
    use rustix::fs::{SeekFrom, seek};
    let file = fs::File::open(path).unwrap();
    let (len, mut at, mut runs) = (file.metadata().unwrap().len(), 0, Vec::new());
    while let Ok(from) = seek(&file, SeekFrom::Data(at)) {
        at = seek(&file, SeekFrom::Hole(from)).unwrap();
        let mut bytes = vec![0; (at - from) as usize];
        file.read_exact_at(&mut bytes, from).unwrap();
        runs.push((from, bytes));
    }
    (len, runs)
}

/// Every file below `at` that is no socket, with its length and data in one byte string.
pub fn bytes_below(at: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    let Ok(entries) = fs::read_dir(at) else { return all };
    for entry in entries.map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() {
            all.extend(bytes_below(&path));
        } else if path.is_file() {
            let (len, runs) = data(&path);
            let mut all_of_it = len.to_le_bytes().to_vec();
            for (at, bytes) in runs {
                // Space that was never written counts as data while the page cache has it.
                for (i, block) in bytes.chunks(512).enumerate().filter(|(_, block)| **block != [0; 512][..block.len()])
                {
                    all_of_it.extend_from_slice(&(at + 512 * i as u64).to_le_bytes());
                    all_of_it.extend_from_slice(block);
                }
            }
            all.insert(path, all_of_it);
        }
    }
    all
}

/// Copies a directory without its sockets. Holes stay holes.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else if entry.path().is_file() {
            let (len, runs) = data(&entry.path());
            let file = fs::File::create(to).unwrap();
            file.set_len(len).unwrap();
            runs.iter().for_each(|(at, bytes)| file.write_all_at(bytes, *at).unwrap());
        }
    }
}

/// The processor time that this thread has taken. Other processes do not change it, whatever they do.
pub fn processor_time() -> Duration {
    let times = fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(times.split(' ').next().unwrap().parse().unwrap())
}

/// Resident memory of this process, in bytes, without the pages of files, such as the program's code, of which there is
/// more with each test.
pub fn resident_private() -> u64 {
    let numbers = fs::read_to_string("/proc/self/statm").unwrap();
    let mut numbers = numbers.split(' ').skip(1).map(|number| number.parse::<u64>().unwrap());
    let (all, of_files) = (numbers.next().unwrap(), numbers.next().unwrap());
    (all - of_files) * 4096
}

/// A small file system on a loop device. Dropping it thaws and unmounts it.
///
/// Making one needs root and the file system's tools. A test that does so is `#[ignore]`d with this reason, in a module
/// `as_root`; started without them it fails.
pub struct Mount {
    pub path: PathBuf,
    frozen: bool,
}

impl Mount {
    pub fn new(at: &Path, name: &str, mib: u64) -> Mount {
        Mount::of(at, name, mib, "ext4")
    }

    /// `ext4`, `ext2`, `xfs` or `btrfs`; the smallest xfs has 300 MiB.
    pub fn of(at: &Path, name: &str, mib: u64, kind: &str) -> Mount {
        let (image, path) = (at.join(format!("{name}.img")), at.join(name));
        fs::File::create(&image).unwrap().set_len(mib << 20).unwrap();
        fs::create_dir(&path).unwrap();
        let image = image.to_str().unwrap();
        let made = match kind {
            "ext4" | "ext2" => run(&format!("mkfs.{kind}"), &["-q", "-m", "0", image]),
            kind => run(&format!("mkfs.{kind}"), &["-q", image]),
        };
        assert!(made, "this test needs mkfs.{kind}");
        let mounted = run("mount", &["-o", "loop", image, path.to_str().unwrap()]);
        assert!(mounted, "this test needs root, to mount an {kind} on a loop device");
        Mount { path, frozen: false }
    }

    /// The state that a power cut would leave now: a copy of the device, mounted beside this one.
    pub fn cut(&self, name: &str) -> Mount {
        let (copy, path) = (self.path.with_extension(format!("{name}.img")), self.path.with_extension(name));
        fs::copy(self.path.with_extension("img"), &copy).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(run("mount", &["-o", "loop", copy.to_str().unwrap(), path.to_str().unwrap()]));
        Mount { path, frozen: false }
    }

    /// A ramfs: it has neither holes nor preallocation, and no limit.
    pub fn ramfs(at: &Path, name: &str) -> Mount {
        let path = at.join(name);
        fs::create_dir(&path).unwrap();
        assert!(
            run("mount", &["-t", "ramfs", "ramfs", path.to_str().unwrap()]),
            "this test needs root, to mount a ramfs"
        );
        Mount { path, frozen: false }
    }

    /// From now on writes hang, and reads work.
    pub fn freeze(&mut self) {
        self.frozen = run("fsfreeze", &["-f", self.path.to_str().unwrap()]);
        assert!(self.frozen, "this test needs fsfreeze");
    }

    pub fn thaw(&mut self) {
        if std::mem::take(&mut self.frozen) {
            assert!(run("fsfreeze", &["-u", self.path.to_str().unwrap()]));
        }
    }

    /// Waits for threads of a closed volume, which keep its files open for a moment.
    pub fn unmount(&self) -> bool {
        holds_within(AT_ONCE, || run("umount", &[self.path.to_str().unwrap()]))
    }

    /// Mounts it after `unmount`.
    pub fn mount_again(&self) -> bool {
        self.mount_with("loop")
    }

    pub fn mount_with(&self, options: &str) -> bool {
        run("mount", &["-o", options, self.image().to_str().unwrap(), self.path.to_str().unwrap()])
    }

    /// An xfs on a device with logical blocks of this size.
    pub fn with_blocks(at: &Path, name: &str, mib: u64, block: u32) -> Mount {
        let (image, path) = (at.join(format!("{name}.img")), at.join(name));
        fs::File::create(&image).unwrap().set_len(mib << 20).unwrap();
        fs::create_dir(&path).unwrap();
        let device = attach(&["--sector-size", &block.to_string()], &image);
        let size = format!("size={block}");
        let made = run("mkfs.xfs", &["-q", "-b", &size, "-s", &size, &device]);
        let mounted = made && run("mount", &[&device, path.to_str().unwrap()]);
        // The kernel detaches the device when it is no longer mounted.
        run("losetup", &["-d", &device]);
        assert!(mounted, "this test needs a kernel with xfs on logical blocks of {block} bytes");
        Mount { path, frozen: false }
    }

    /// Partitions of one disk, each with an ext4.
    pub fn partitions(at: &Path, count: u32, mib: u32) -> Vec<Mount> {
        let image = at.join("partitions.img");
        fs::File::create(&image).unwrap().set_len(u64::from(count * mib + 1) << 20).unwrap();
        let device = attach(&["-P"], &image);
        let mount = |i: u32| {
            let (part, path) = (format!("{device}p{}", i + 1), at.join(format!("part-{i}")));
            fs::create_dir(&path).unwrap();
            // Begin and length in sectors of 512 bytes. No partition table, because not every kernel reads one.
            let [number, begin, len] = [i + 1, (i * mib + 1) << 11, mib << 11].map(|n| n.to_string());
            assert!(run("addpart", &[&device, &number, &begin, &len]), "this test needs addpart");
            assert!(run("mkfs.ext4", &["-q", &part]) && run("mount", &[&part, path.to_str().unwrap()]), "{part}");
            Mount { path, frozen: false }
        };
        let parts = (0..count).map(mount).collect();
        run("losetup", &["-d", &device]);
        parts
    }

    pub fn overlay(low: &Path, up: &Path, work: &Path, merged: &Path) -> Mount {
        let [low, up, work] = [low, up, work].map(|path| path.to_str().unwrap());
        let options = format!("lowerdir={low},upperdir={up},workdir={work}");
        let mounted = run("mount", &["-t", "overlay", "overlay", "-o", &options, merged.to_str().unwrap()]);
        assert!(mounted, "this test needs root, to mount an overlay");
        Mount { path: merged.to_path_buf(), frozen: false }
    }

    /// Writes other bytes over a block of a file, on the disk alone: the page cache keeps the right ones.
    pub fn damage(&self, file: &Path, offset: u64) {
        let out = Command::new("filefrag").args(["-v", "-b4096", file.to_str().unwrap()]).output().unwrap();
        let out = String::from_utf8_lossy(&out.stdout);
        // An extent's line: its number, the logical blocks, the physical ones, their count.
        let numbers = |line: &str| -> Vec<u64> {
            line.split([' ', ':', '.']).filter(|word| !word.is_empty()).map_while(|word| word.parse().ok()).collect()
        };
        let block = offset / 4096;
        let holds = |n: &Vec<u64>| n.len() > 5 && (n[1]..=n[2]).contains(&block);
        let extent = out.lines().map(numbers).find(holds).unwrap_or_else(|| panic!("block {block} in {out}"));
        let at = (extent[3] + block - extent[1]) * 4096;
        let device = fs::OpenOptions::new().write(true).open(self.image()).unwrap();
        device.write_all_at(&[0x5A; 4096], at).unwrap();
        device.sync_all().unwrap();
    }

    /// Makes a new ext4 in its place, while it is not mounted.
    pub fn format(&self) -> bool {
        run("mkfs.ext4", &["-q", "-F", "-m", "0", self.image().to_str().unwrap()])
    }

    pub fn image(&self) -> PathBuf {
        self.path.with_extension("img")
    }

    /// Remounts it, `ro` or `rw`. False: a file is open for writing.
    pub fn remount(&self, how: &str) -> bool {
        run("mount", &["-o", &format!("remount,{how}"), self.path.to_str().unwrap()])
    }

    /// Fills all of the free space with one file.
    pub fn fill(&self) {
        let mut file = fs::File::create(self.path.join("filler")).unwrap();
        for size in [1 << 20, 64 << 10, 4 << 10] {
            while file.write_all(&vec![7; size]).and_then(|()| file.sync_data()).is_ok() {}
        }
    }

    /// Removes the file of `fill`.
    pub fn remove_filler(&self) {
        fs::remove_file(self.path.join("filler")).unwrap();
        assert!(run("sync", &["-f", self.path.to_str().unwrap()]));
    }
}

/// Attaches a loop device, and returns its path.
fn attach(options: &[&str], image: &Path) -> String {
    let out = Command::new("losetup").args(options).args(["--show", "-f", image.to_str().unwrap()]).output().unwrap();
    assert!(out.status.success(), "this test needs root, to attach a loop device: {out:?}");
    String::from_utf8_lossy(&out.stdout).trim().to_string()
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.thaw();
        // The second try detaches it although files are open: a volume that could not be closed holds some.
        let path = self.path.to_str().unwrap();
        let _ = run("umount", &[path]) || run("umount", &["-l", path]);
    }
}

/// Runs a program, and tells whether it succeeded. Its errors go to the test's output.
pub fn run(program: &str, args: &[&str]) -> bool {
    let out = Command::new(program).args(args).stdout(Stdio::null()).output();
    let has_succeeded = out.as_ref().is_ok_and(|out| out.status.success());
    if !has_succeeded {
        eprintln!("{program} {args:?}: {out:?}");
    }
    has_succeeded
}

/// Whether the file shares blocks with another file.
pub fn is_shared(file: &Path) -> bool {
    let out = Command::new("filefrag").arg("-v").arg(file).output().unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).contains("shared")
}

/// Sets a flag when it is dropped, so that the threads of a test that fails end, too.
pub struct Raise<'a>(pub &'a std::sync::atomic::AtomicBool);

impl Drop for Raise<'_> {
    fn drop(&mut self) {
        self.0.store(true, std::sync::atomic::Ordering::SeqCst);
    }
}

/// Deletes an AZ beside a writer. It is renamed first, or the writer could make its slots again meanwhile.
pub fn lose_az(az: &Path) {
    let aside = az.with_extension("lost");
    std::fs::rename(az, &aside).unwrap();
    // A call that is under way can still make a file there.
    until(|| std::fs::remove_dir_all(&aside).is_ok());
}
