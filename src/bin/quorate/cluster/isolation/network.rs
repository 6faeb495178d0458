//! A network namespace with nothing but loopback.
//!
//! A socket belongs to the network in which it was made. Only root can enter one from a process with threads, so a helper process
//! stays inside, and makes a socket for each byte that it reads. Other users get a user namespace, too, with their own ids.

use crate::cluster::local_socket;
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::process::{DumpableBehavior, getegid, geteuid, set_dumpable_behavior};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// With this as its first argument the command is the helper.
pub const HELPER_ARGUMENT: &str = "--network-helper";
const ANSWER_MAX: Duration = Duration::from_secs(10);

pub struct OwnNetwork {
    /// Each namespace with its `CLONE_NEW*` type, in the order in which they are entered.
    namespaces: Vec<(File, libc::c_int)>,
    helper: Mutex<SocketHelper>,
}

/// It ends with its stream, and so with this process.
struct SocketHelper {
    child: Child,
    stream: UnixStream,
}

impl OwnNetwork {
    pub fn create() -> io::Result<OwnNetwork> {
        let is_root = geteuid().is_root();
        let [uid, gid] = [geteuid().as_raw(), getegid().as_raw()].map(|id| format!("{id} {id} 1"));
        let helper = SocketHelper::start(move || {
            if !is_root {
                // Otherwise its files in /proc belong to root.
                set_dumpable_behavior(DumpableBehavior::Dumpable)?;
                unshare(libc::CLONE_NEWUSER)?;
                for (file, text) in
                    [(c"/proc/self/setgroups", "deny"), (c"/proc/self/uid_map", &uid), (c"/proc/self/gid_map", &gid)]
                {
                    rustix::io::write(rustix::fs::open(file, OFlags::WRONLY, Mode::empty())?, text.as_bytes())?;
                }
            }
            unshare(libc::CLONE_NEWNET)?;
            bring_loopback_up()
        })?;
        helper.socket()?;
        let open = |name: &str| File::open(format!("/proc/{}/ns/{name}", helper.child.id()));
        let mut namespaces = Vec::new();
        if !is_root {
            namespaces.push((open("user")?, libc::CLONE_NEWUSER));
        }
        namespaces.push((open("net")?, libc::CLONE_NEWNET));
        Ok(OwnNetwork { namespaces, helper: helper.into() })
    }

    /// A helper that has died is replaced.
    pub fn socket(self: &Arc<Self>) -> io::Result<OwnedFd> {
        let mut helper = self.helper.lock();
        helper.socket().or_else(|_| {
            let network = self.clone();
            *helper = SocketHelper::start(move || network.enter())?;
            helper.socket()
        })
    }

    /// Moves a child in, between `fork` and `exec`. It neither allocates nor takes a lock.
    #[allow(unsafe_code, reason = "the standard library has no such call")]
    pub fn enter(&self) -> io::Result<()> {
        // The kernel does not need the namespace's type, but systemd's `RestrictNamespaces=` refuses a call without it.
        for (namespace, kind) in &self.namespaces {
            // SAFETY: the descriptor is open, and the call takes no pointer.
            checked(unsafe { libc::setns(namespace.as_raw_fd(), *kind) })?;
        }
        Ok(())
    }
}

impl SocketHelper {
    /// `enter` must neither allocate nor take a lock.
    #[allow(unsafe_code, reason = "only the child itself can change its namespaces")]
    fn start(enter: impl Fn() -> io::Result<()> + Send + Sync + 'static) -> io::Result<SocketHelper> {
        let (stream, theirs) = UnixStream::pair()?;
        local_socket::limit(&stream, ANSWER_MAX)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("quorate").arg(HELPER_ARGUMENT).env_clear().current_dir("/").process_group(0);
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: both closures in this file only make system calls.
        let child = unsafe { command.pre_exec(enter) }.spawn()?;
        Ok(SocketHelper { child, stream })
    }

    fn socket(&self) -> io::Result<OwnedFd> {
        (&self.stream).write_all(&[0])?;
        local_socket::receive_sockets(&self.stream)?
            .pop()
            .ok_or_else(|| io::Error::other("the helper process did not send a socket"))
    }
}

impl Drop for SocketHelper {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// All that the helper does.
pub fn run_helper() -> io::Result<()> {
    let mut stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    while stream.read(&mut [0])? == 1 {
        local_socket::send_sockets(&stream, &[socket_here()?.as_fd()])?;
    }
    Ok(())
}

pub fn socket_here() -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?)
}

#[allow(unsafe_code, reason = "the standard library has no such call")]
pub fn unshare(namespace: libc::c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and a new namespace leaves memory and descriptors as they are.
    checked(unsafe { libc::unshare(namespace) })
}

#[allow(unsafe_code, reason = "rustix does not have this request")]
fn bring_loopback_up() -> io::Result<()> {
    let socket = socket_here()?;
    // SAFETY: it has only integers and raw pointers, so zeros are a valid value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: the descriptor is open, and the kernel reads one `ifreq`.
    checked(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) })
}

fn checked(status: libc::c_int) -> io::Result<()> {
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
