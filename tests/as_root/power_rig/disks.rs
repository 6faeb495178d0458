//! Mounts images as file systems on loop devices, and takes all of it down again.
//!
//! Only child processes may use these file systems. A killed process that waits for its own FUSE server never ends.

use super::image::Image;
use super::server::{Served, Server};
use super::survival::Event;
use crate::common::Random;
use crate::common::{self, PATIENCE};
use parking_lot::Mutex;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

/// Cleans up when its input ends, which it also does if the test is killed. Each loop device goes with its mount.
const CLEANER: &str = r#"read -r _; for d in 0 1 2 served; do umount -cl "$1/$d"; rmdir "$1/$d"; done; rmdir "$1""#;

pub struct Disks {
    /// Has the mount points `0`, `1` and `2`, and the server's files in `served`.
    pub path: PathBuf,
    count: usize,
    served: Arc<Mutex<Served>>,
    cleaner: Child,
    ended: Receiver<std::io::Result<()>>,
}

impl Disks {
    /// Mounting replays the journals. The error is that of a file system which refuses its image.
    pub fn mount(kind: &str, images: &[Image]) -> Result<Disks, String> {
        let path = common::dir().keep();
        let mut command = Command::new("sh");
        command.args(["-c", CLEANER, "sh"]).arg(&path).process_group(0);
        let cleaner = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let server = Server::new(images.to_vec());
        let (end, ended) = channel();
        let disks = Disks { path, count: images.len(), served: server.served.clone(), cleaner, ended };
        let files = disks.path.join("served");
        fs::create_dir(&files).unwrap();
        let session = fuser::Session::new(server, &files, &fuser::Config::default()).expect("this test needs FUSE");
        std::thread::spawn(move || end.send(session.run()));
        for disk in (0..images.len()).map(|disk| disk.to_string()) {
            let at = disks.path.join(&disk);
            fs::create_dir(&at).unwrap();
            let mut mount = Command::new("mount");
            let out = mount.args(["-t", kind, "-o", "loop"]).arg(files.join(&disk)).arg(at).output().unwrap();
            if !out.status.success() {
                return Err(format!("disk {disk} does not mount: {}", String::from_utf8_lossy(&out.stderr)));
            }
        }
        Ok(disks)
    }

    /// From now on requests overlap, and take times that the seed draws. Returns the number of events so far.
    pub fn act_as_devices(&self, seed: u64) -> usize {
        for disk in 0..self.count {
            let number = fs::metadata(self.path.join(disk.to_string())).unwrap().dev();
            let link = format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
            let facts = fs::canonicalize(link).unwrap();
            let device = Path::new("/dev").join(facts.file_name().unwrap());
            assert!(common::run("losetup", &["--direct-io=on", device.to_str().unwrap()]), "direct I/O on {device:?}");
            // The server could not tell a write with FUA from others. Without FUA the kernel sends a flush after it.
            for (fact, needed) in [("queue/write_cache", "write back"), ("queue/fua", "0"), ("loop/dio", "1")] {
                assert_eq!(fs::read_to_string(facts.join(fact)).unwrap().trim(), needed, "{fact} of {device:?}");
            }
        }
        let mut served = self.served.lock();
        served.delays = Some(Random::new(seed));
        served.events.len()
    }

    pub fn events(&self) -> Vec<Event> {
        self.served.lock().events.clone()
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        self.served.lock().delays = None;
        drop(self.cleaner.stdin.take());
        // The session ends when the last loop device has let go of its file.
        let ended = self.ended.recv_timeout(PATIENCE);
        if !std::thread::panicking() {
            ended.expect("a loop device is still in use").unwrap();
            assert!(self.cleaner.wait().unwrap().success(), "{:?} is left", self.path);
        }
    }
}
