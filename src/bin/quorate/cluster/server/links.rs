//! Keeps links from a server's directory into its own volume valid, such as those of tablespaces. They name the mount point of
//! their time, which depends on the process, its user and its release.

use super::child::output;
use super::launch::Launch;
use super::records;
use super::site::Site;
use crate::cluster::error::ClusterError;
use std::path::Path;

pub fn follow_mount(launch: &Launch, site: &Site, volume: &str) -> Result<(), ClusterError> {
    let command = |program| launch.account.command(Path::new(program));
    // InnoDB keeps its links in files.
    let tests = r"-maxdepth 2 -type d ! -readable -prune -o -type l -printf %p\0%l\0 -o -name *.isl -printf %p\0 -exec cat {} ; -printf \0";
    let found = output(command("find").arg(site.data(launch.kind)).args(tests.split(' ')))?;
    let words: Vec<&str> = found.split_terminator('\0').collect();
    for &[link, target] in words.as_chunks().0 {
        let new = stored_name(target, volume).map(|name| site.lasting_path(name));
        let Some(new) = new.filter(|new| new != Path::new(target)) else { continue };
        if link.ends_with(".isl") {
            records::replace(&launch.account, Path::new(link), &new.to_string_lossy())?;
        } else {
            output(command("ln").arg("-sfT").arg(new).arg(link))?;
        }
    }
    Ok(())
}

/// The name among the stored files, if the path leads through a mount point of this volume.
fn stored_name<'a>(path: &'a str, volume: &str) -> Option<&'a str> {
    let (_, rest) = path.split_once(&format!("-{volume}/files"))?;
    rest.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit()).strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_through_a_mount_of_the_volume_are_stored_names() {
        for (path, name) in [
            ("/tmp/quorate-0-id/files/postgres/space", Some("postgres/space")),
            ("/run/quorate-7-id/files-123/2027/a", Some("2027/a")),
            ("/run/quorate-0-other/files/a", None),
            ("/disk/of-id/filesystem/a", None),
            ("../a", None),
        ] {
            assert_eq!(stored_name(path, "id"), name, "{path}");
        }
    }
}
