//! Starts a server in the network of its copy, and in a mount namespace that hides other servers.

use super::network::{OwnNetwork, unshare};
use crate::cluster::server::leftovers::fuse_mounts;
use crate::cluster::server::runtime;
use rustix::fs::Mode;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_change, unmount,
};
use std::ffi::{CString, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// Where the servers of distributions have their sockets. These let a client in by its account alone.
const OF_OTHER_SERVERS: [&str; 2] = ["/run/postgresql", "/run/mysqld"];

/// The files that a server must still see.
#[derive(Default)]
pub struct VisibleFiles {
    /// All directories that these name stay.
    pub arguments: Vec<OsString>,
    /// The directory of its mount.
    pub home: PathBuf,
    /// Those of the volumes from which its files come. They lead to its own, because its log may name paths in them.
    pub earlier_homes: Vec<PathBuf>,
}

enum MountStep {
    /// Takes the mount of another volume away, which could not end while it is here.
    Detach(CString),
    /// Puts an empty directory over this one. Relative paths then lead into the one below.
    Cover(CString),
    /// Puts a file that takes no connection over a socket.
    Hide(CString),
    Bind {
        from: CString,
        to: CString,
    },
}

#[derive(Clone)]
pub struct Confinement {
    network: Arc<OwnNetwork>,
    steps: Arc<Vec<MountStep>>,
}

impl Confinement {
    pub fn new(network: Arc<OwnNetwork>, visible: &VisibleFiles) -> Confinement {
        // No path that comes from the system has a zero byte.
        let text = |path: &Path| CString::new(path.as_os_str().as_encoded_bytes()).unwrap_or_default();
        let is_named = |path: &Path| {
            visible.arguments.iter().any(|word| word.to_string_lossy().contains(&*path.to_string_lossy()))
        };
        let others =
            OF_OTHER_SERVERS.map(Path::new).into_iter().filter(|path| path.join(".").is_dir() && !is_named(path));
        let mut steps: Vec<MountStep> = others.map(|path| MountStep::Cover(text(path))).collect();
        let mut mounts = fuse_mounts().unwrap_or_default();
        mounts.retain(|mount| mount.source.starts_with("quorate-"));
        let foreign = mounts.iter().filter(|mount| !mount.at.starts_with(&visible.home));
        steps.extend(foreign.map(|mount| MountStep::Detach(text(&mount.at))));
        let shared = Path::new(runtime::OF_ROOT);
        let is_covered = visible.home.starts_with(shared);
        if is_covered {
            steps.push(MountStep::Cover(text(shared)));
            let own = shared.read_dir().into_iter().flatten().flatten().filter(|entry| is_named(&entry.path()));
            steps.extend(
                own.map(|entry| MountStep::Bind { from: text(entry.file_name().as_ref()), to: text(&entry.path()) }),
            );
        }
        let earlier = visible.earlier_homes.iter().filter(|home| !is_named(home) && (is_covered || home.is_dir()));
        steps.extend(earlier.map(|home| MountStep::Bind { from: text(&visible.home), to: text(home) }));
        let sockets = std::fs::read("/proc/self/net/unix").unwrap_or_default();
        let sockets = String::from_utf8_lossy(&sockets);
        // A look into the mount of a volume would wait for its process.
        let is_in_mount = |socket: &Path| mounts.iter().any(|mount| socket.starts_with(&mount.at));
        let others =
            database_sockets(&sockets).filter(|socket| !socket.starts_with(&visible.home) && !is_in_mount(socket));
        steps.extend(others.map(|socket| MountStep::Hide(text(socket))));
        Confinement { network, steps: steps.into() }
    }

    /// Call it before anything that takes the child's privileges away.
    #[allow(unsafe_code, reason = "only the child itself can change its namespaces")]
    pub fn apply(&self, command: &mut Command) {
        let own = self.clone();
        // SAFETY: `enter` only makes system calls, with strings that end in a zero byte already.
        unsafe { command.pre_exec(move || own.enter()) };
    }

    fn enter(&self) -> io::Result<()> {
        self.network.enter()?;
        unshare(libc::CLONE_NEWNS)?;
        mount_change(c"/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        for step in self.steps.iter() {
            match step {
                // It may be gone, and only root may do this.
                MountStep::Detach(path) => _ = unmount(path.as_c_str(), UnmountFlags::DETACH),
                MountStep::Cover(path) => {
                    rustix::process::chdir(path.as_c_str())?;
                    mount(c"tmpfs", path.as_c_str(), c"tmpfs", MountFlags::empty(), c"mode=755,size=64k")?;
                }
                // It may be gone, or lie below what an earlier step has covered.
                MountStep::Hide(path) => _ = mount_bind(c"/dev/null", path.as_c_str()),
                MountStep::Bind { from, to } => {
                    // If it is missing after this, the mount says so.
                    let _ = rustix::fs::mkdir(to.as_c_str(), Mode::RWXU);
                    mount_bind_recursive(from.as_c_str(), to.as_c_str())?;
                }
            }
        }
        Ok(rustix::process::chdir(c"/")?)
    }
}

/// The sockets in the kernel's table on which a database server or a pooler listens. Those that are built from source use /tmp.
fn database_sockets(table: &str) -> impl Iterator<Item = &Path> {
    const LISTENS: &str = "00010000";
    let listening = table.lines().filter(|line| line.split(' ').nth(3) == Some(LISTENS));
    let paths = listening.filter_map(|line| Some(&line[line.find(" /")? + 1..]));
    let is_of_database = |path: &&str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        [".s.PGSQL.", "mysql", "mariadb"].iter().any(|begin| name.starts_with(begin))
    };
    paths.filter(is_of_database).map(Path::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sockets_on_which_databases_listen_are_hidden() {
        let table = "0: 00000002 00000000 00010000 0001 01  71 /tmp/.s.PGSQL.5432
0: 00000003 00000000 00000000 0001 03 172 /tmp/.s.PGSQL.5433
0: 00000002 00000000 00010000 0001 01 173 /var/lib/my sql/mysql.sock
0: 00000002 00000000 00010000 0001 01 174 mariadb.sock
0: 00000002 00000000 00010000 0001 01 175 /run/systemd/journal/stdout";
        assert_eq!(
            Vec::from_iter(database_sockets(table)),
            ["/tmp/.s.PGSQL.5432", "/var/lib/my sql/mysql.sock"].map(Path::new)
        );
    }
}
