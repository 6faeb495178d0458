//! Gives PostgreSQL defaults that its own files outrank, and tells which stored settings the command overrules.
//!
//! An option would outrank `postgresql.conf` and `ALTER SYSTEM`. A line in those files would follow a base backup to
//! disks where it is not safe. So the defaults stand in a file beside the mount, which then includes the server's own.

use super::options::ServerOption;
use crate::cluster::error::{ClusterError, at_path};
use crate::context::warn;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The file of defaults. It goes with the mount.
pub struct DefaultsFile {
    path: PathBuf,
    own: PathBuf,
    text: String,
}

impl DefaultsFile {
    pub const NAME: &str = "defaults.conf";

    /// Writes `defaults`, and then the line that includes `own`.
    pub fn write(path: PathBuf, defaults: &[ServerOption], own: &Path) -> Result<DefaultsFile, ClusterError> {
        let text = text(defaults, own);
        replace(&path, &text)?;
        Ok(DefaultsFile { path, own: own.into(), text })
    }

    /// Removes a default from the file at `path`, so that PostgreSQL's own applies from the next reload on.
    pub fn withdraw(path: &Path, name: &str) -> Result<(), ClusterError> {
        let text = fs::read_to_string(path).map_err(at_path(path))?;
        replace(
            path,
            &String::from_iter(text.split_inclusive('\n').filter(|line| line.split(' ').next() != Some(name))),
        )
    }

    /// The option that makes the server read it.
    pub fn option(&self) -> String {
        format!("--config_file={}", self.path.display())
    }

    /// `SHOW config_file` leads users here.
    pub fn warn_if_changed(&self) {
        let Ok(now) = fs::read_to_string(&self.path) else { return };
        let added: Vec<&str> = now.lines().filter(|line| self.text.lines().all(|own| own != *line)).collect();
        if !added.is_empty() {
            let names = added.iter().filter_map(|line| line.split(['=', ' ']).next()).collect::<Vec<_>>().join(", ");
            let [path, own] = [&self.path, &self.own].map(|file| file.display());
            warn(format!(
                "{path}: is overwritten at each start, so changes to {names} will be lost; make them in {own}"
            ));
        }
    }
}

fn replace(path: &Path, text: &str) -> Result<(), ClusterError> {
    let new = path.with_added_extension("new");
    let written = fs::write(&new, text).and_then(|()| fs::set_permissions(&new, Permissions::from_mode(0o644)));
    written.and_then(|()| fs::rename(&new, path)).map_err(at_path(path))
}

fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', r"\\").replace('\'', "''").replace('\n', r"\n"))
}

/// Options as the lines of a configuration file.
pub fn lines(options: &[ServerOption]) -> String {
    let line = |option: &ServerOption| format!("{} = {}\n", option.name.replace('-', "_"), quoted(&option.value));
    options.iter().map(line).collect()
}

fn text(defaults: &[ServerOption], own: &Path) -> String {
    let head = "# quorate writes this file anew at each start. Put your settings into the file that it includes.\n";
    format!("{head}{}include {}\n", lines(defaults), quoted(&own.to_string_lossy()))
}

/// Warns of each of `forced` for which the server's files have another value. `stored` tells the value without them.
pub fn warn_of_overruled(forced: &[ServerOption], is_private: bool, stored: impl Fn(&str) -> Option<String>) {
    for ServerOption { name, value, .. } in forced {
        let name = name.replace('-', "_");
        let Some(theirs) = stored(&name).filter(|theirs| theirs != value) else { continue };
        let remedy = match name.as_str() {
            "port" => "choose the port with --port".into(),
            "listen_addresses" if is_private => "choose the address with --listen".into(),
            "listen_addresses" | "unix_socket_directories" => format!("to use it, add `-- -c {name}=...`"),
            _ => "remove the setting".into(),
        };
        warn(format!(
            "the server's configuration files set {name} to {theirs:?}, but it runs with {value:?}; {remedy}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::server::options::parse;

    #[test]
    fn values_stay_text() {
        let written = text(&parse(&["--wal_recycle=off", "--cluster-name=it's\\\n"]), Path::new("/a'b"));
        let lines: Vec<_> = written.lines().skip(1).collect();
        assert_eq!(lines, ["wal_recycle = 'off'", r"cluster_name = 'it''s\\\n'", "include '/a''b'"]);
    }
}
