//! Keeps links from a server's directory into its own volume valid, such as those of tablespaces. They name the mount point of
//! their time, which depends on the process, its user and its release.

use super::child::output;
use super::launch::Launch;
use super::marker_files;
use super::server_mount::ServerMount;
use crate::cluster::error::ClusterError;
use crate::server_files::stored_name;
use std::path::Path;

/// Links into the mounts of all these volumes get to lead into this one.
pub fn follow_mount(launch: &Launch, mount: &ServerMount, volumes: &[String]) -> Result<(), ClusterError> {
    let command = |program| launch.account.command(Path::new(program));
    // InnoDB keeps its links in files.
    let tests = r"-maxdepth 2 -type d ! -readable -prune -o -type l -printf %p\0%l\0 -o -name *.isl -printf %p\0 -exec cat {} ; -printf \0";
    let found = output(command("find").arg(mount.data(launch.kind)).args(tests.split(' ')))?;
    let words: Vec<&str> = found.split_terminator('\0').collect();
    for &[link, target] in words.as_chunks().0 {
        let new = volumes.iter().find_map(|volume| stored_name(target, volume)).map(|name| mount.lasting_path(name));
        let Some(new) = new.filter(|new| new != Path::new(target)) else { continue };
        if link.ends_with(".isl") {
            marker_files::replace(&launch.account, Path::new(link), &new.to_string_lossy())?;
        } else {
            output(command("ln").arg("-sfT").arg(new).arg(link))?;
        }
    }
    Ok(())
}
