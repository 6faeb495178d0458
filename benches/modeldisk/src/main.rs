//! Three disks in memory with a chosen latency and throughput, for benchmarks: `modeldisk DIR MIB MODEL`. Needs root.
//!
//! The disks are the files `0`, `1` and `2` of a FUSE mount at `DIR`. Put a loop device with direct I/O on each. They
//! follow the model once `1` is written to the file `limited`, and run at full speed again after `0`. The program ends
//! when `DIR` is unmounted. It has one thread, because each wake-up takes processor time from the benchmark.

mod fuse;
mod memory;
mod model;

use fuse::{Call, Reply};
use memory::Memory;
use model::{Access, Model};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use rustix::mount::{MountFlags, mount};
use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::CString;
use std::fs::File;
use std::num::NonZero;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

const DISKS: usize = 3;
const SWITCH: u64 = fuse::ROOT + 1;
const FIRST_DISK: u64 = SWITCH + 1;
/// A reply is sent this much too early rather than after another sleep.
const EARLY: Duration = Duration::from_micros(15);

struct Disks {
    size: usize,
    memory: Memory,
    model: Model,
    is_limited: bool,
    busy_until: [Instant; DISKS],
}

impl Disks {
    /// Returns the reply, and when it is due.
    fn answer(&mut self, node: u64, call: Call) -> Option<(Instant, Reply)> {
        let mut due = Instant::now();
        let reply = match call {
            Call::Init => Ok(fuse::initialized()),
            Call::Lookup(b"limited") => Ok(fuse::entry(SWITCH, self.size)),
            Call::Lookup(&[digit @ b'0'..=b'2']) => Ok(fuse::entry(FIRST_DISK + u64::from(digit - b'0'), self.size)),
            Call::Lookup(_) => Err(Errno::NOENT),
            Call::Attributes => Ok(fuse::attributes(node, self.size)),
            Call::Statistics => Ok(fuse::statistics()),
            Call::Open => Ok(fuse::opened_for_direct_io()),
            Call::Write { bytes, .. } if node == SWITCH => {
                self.is_limited = bytes.starts_with(b"1");
                Ok(fuse::written(bytes.len()))
            }
            Call::Write { at, bytes } => self.admit(node, Access::Write, at, bytes.len() as u32, &mut due).map(|at| {
                self.memory.write(at, bytes);
                fuse::written(bytes.len())
            }),
            Call::Read { at, len } => {
                self.admit(node, Access::Read, at, len, &mut due).map(|at| self.memory.read(at, len as usize))
            }
            Call::Flush => self.admit(node, Access::Flush, 0, 0, &mut due).map(|_| Vec::new()),
            Call::Unsupported => Err(Errno::NOSYS),
            Call::NeedsNoReply => return None,
        };
        Some((due, reply))
    }

    /// Delays `due` as the model demands, and returns the request's place in the memory.
    fn admit(&mut self, node: u64, access: Access, at: usize, len: u32, due: &mut Instant) -> Result<usize, Errno> {
        if node < FIRST_DISK || at + len as usize > self.size {
            return Err(Errno::INVAL);
        }
        let disk = (node - FIRST_DISK) as usize;
        if self.is_limited {
            *due = self.model.charge(&mut self.busy_until[disk], *due, access, len);
        }
        Ok(disk * self.size + at)
    }
}

fn serve(device: &File, mut disks: Disks) -> Result<(), Box<dyn Error>> {
    let mut buffer = vec![0; fuse::REQUEST_MAX];
    let mut waiting = BTreeMap::<(Instant, u64), Reply>::new();
    loop {
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= Instant::now() + EARLY) {
            fuse::send(device, first.key().1, first.remove())?;
        }
        if let Some((due, _)) = waiting.keys().next() {
            let timeout = Timespec::try_from(due.saturating_duration_since(Instant::now()))?;
            if retry_on_intr(|| poll(&mut [PollFd::new(device, PollFlags::IN)], Some(&timeout)))? == 0 {
                continue;
            }
        }
        let request = match retry_on_intr(|| rustix::io::read(device, &mut buffer[..])) {
            Ok(len) => fuse::parse(&buffer[..len]),
            Err(Errno::NODEV) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if let Some((due, reply)) = disks.answer(request.node, request.call) {
            waiting.insert((due, request.id), reply);
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, mib, model] = &arguments[..] else {
        return Err("usage: modeldisk DIR MIB 'WRITE_US READ_US FLUSH_US OPERATIONS MEGABYTES MIRRORS'".into());
    };
    let size = (mib.parse::<u32>()? as usize) << 20;
    let memory = Memory::zeroed(DISKS * size);
    let disks = Disks { size, memory, model: model.parse()?, is_limited: false, busy_until: [Instant::now(); DISKS] };
    // By default each sleep may last 50 µs longer.
    rustix::thread::set_current_timer_slack(NonZero::new(1000))?;
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = CString::new(format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd()))?;
    mount("modeldisk", directory, "fuse", MountFlags::NOSUID | MountFlags::NOATIME, options.as_c_str())?;
    serve(&device, disks)
}
