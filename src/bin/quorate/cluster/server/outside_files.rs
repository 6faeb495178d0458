//! Keeps a server on a clone away from files outside of its volume, which the origin's server may use.

use super::child::output;
use super::options::{ServerOption, left_out, parse};
use crate::cluster::error::ClusterError;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Files with these endings are only read.
const READ_FILES: [&str; 6] = ["conf", "cnf", "crt", "crl", "key", "pem"];
/// Options with such a beginning name files that are only read, or a directory in which each server has its own names.
const SHARED_OPTIONS: &str = "ssl plugin-dir plugin-load basedir init-file lc-messages character-sets file-key-management \
    secure-file-priv tmpdir innodb-tmpdir hba-file ident-file config-file dynamic-library-path krb-server-keyfile \
    shared-preload-libraries unix-socket-directories archive-command";
/// Options that name a file which a server writes, and which has none of its data.
const OWN_OPTIONS: &str = "log-error general-log-file slow-query-log-file log-slow-query-file socket pid-file \
    log-directory external-pid-file";
/// Options that name directories in which InnoDB may have tables or undo logs.
const DATA_DIRECTORIES: [&str; 3] = ["innodb-directories", "innodb-undo-directory", "innodb-data-home-dir"];

/// A path in a server's options that may lead out of its directory.
#[derive(PartialEq, Eq, Debug)]
pub struct NamedPath {
    /// The option's name, with `-` for `_`.
    pub option: String,
    pub path: PathBuf,
}

impl NamedPath {
    pub fn is_read_only(&self) -> bool {
        SHARED_OPTIONS.split(' ').any(|start| self.option.starts_with(start))
    }

    /// Whether the server is known to create a file there.
    pub fn is_written(&self) -> bool {
        self.holds_no_data() || ["log-bin", "relay-log"].iter().any(|start| self.option.starts_with(start))
    }

    fn holds_no_data(&self) -> bool {
        OWN_OPTIONS.split(' ').any(|name| self.option == name)
    }
}

/// All such paths. Options go by their values, because servers take many spellings of a name.
pub fn named_paths(options: &[impl AsRef<OsStr>]) -> Vec<NamedPath> {
    let paths_of = |option: &ServerOption| {
        let paths = option.value.split([';', ':', ',']).map(|part| Path::new(part.trim())).filter(|path| leaves(path));
        paths
            .map(|path| NamedPath { option: option.name.clone(), path: path.components().collect() })
            .collect::<Vec<_>>()
    };
    parse(options).iter().flat_map(paths_of).collect()
}

/// The places outside that these settings name. A command that is given a file's name stands for the place that it writes.
pub fn stored_paths(settings: &[(&str, Option<&str>)], value_of: impl Fn(&str) -> Option<String>) -> Vec<NamedPath> {
    let is_on = |switch: Option<&str>| switch.is_none_or(|switch| value_of(switch).is_some_and(|value| value != "off"));
    let place = |&(name, switch): &(&str, Option<&str>)| {
        let value = is_on(switch).then(|| value_of(name))??;
        let is_outside = match name {
            "archive_command" => value.contains('%'),
            "archive_library" => !value.is_empty(),
            _ => leaves(Path::new(&value)),
        };
        // The name keeps its `_`, so it is none of the shared options.
        is_outside.then(|| NamedPath { option: name.into(), path: Path::new(&value).components().collect() })
    };
    settings.iter().filter_map(place).collect()
}

/// The options of the last start that are not given again, although a directory that they name still has files of InnoDB. MySQL
/// would go on using its tables there, and would begin an empty undo log.
pub fn dropped_with_data(remembered: &[OsString], given: &[OsString]) -> Vec<ServerOption> {
    let has_data = |named: &NamedPath| {
        let tests = ["(", "-name", "*.ib[du]", "-o", "-name", "undo*001", ")", "-print", "-quit"];
        // A directory that is gone has no data. One that cannot be searched may have some.
        let exists = || output(Command::new("stat").arg(&named.path)).is_ok();
        let search = || output(Command::new("find").arg("-H").arg(&named.path).args(tests));
        named.path.is_absolute() && search().map_or_else(|_| exists(), |found| !found.is_empty())
    };
    let mut dropped = left_out(remembered, given);
    dropped
        .retain(|option| DATA_DIRECTORIES.contains(&&*option.name) && named_paths(&option.words).iter().any(has_data));
    dropped
}

fn leaves(path: &Path) -> bool {
    path.is_absolute() || path.starts_with("~") || path.iter().any(|part| part == "..")
}

/// The volumes that a server's files have been on, each with the paths that its server wrote to by its options. A line
/// has the volume's identity, a space, and a path or nothing.
pub struct PathRecord(pub String);

impl PathRecord {
    /// Its name in the server's directory.
    pub const FILE: &str = "quorate.paths";

    fn lines(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(' '))
    }

    /// The files come from another volume, and no server has run on this one yet.
    pub fn is_new_copy(&self, volume: &str) -> bool {
        self.lines().next().is_some() && !self.names(volume)
    }

    /// A server has run on this volume.
    pub fn names(&self, volume: &str) -> bool {
        self.lines().any(|(named, _)| named == volume)
    }

    /// The record after a start on `volume` with these paths.
    pub fn with(&self, volume: &str, named: &[NamedPath]) -> String {
        let others =
            self.lines().filter(|(other, _)| *other != volume).map(|(other, path)| format!("{other} {path}\n"));
        let written = named.iter().filter(|named| !named.is_read_only());
        let own = written.map(|named| format!("{volume} {}\n", line_of(&named.path)));
        others.chain([format!("{volume} \n")]).chain(own).collect()
    }

    /// Fails if the server would write where that of another volume does. A temporary clone keeps no data outside at all.
    pub fn check_options(&self, volume: &str, named: &[NamedPath], is_temporary: bool) -> Result<(), ClusterError> {
        let is_taken = |path: &Path| self.lines().any(|(other, theirs)| other != volume && theirs == line_of(path));
        let is_shared = |named: &&NamedPath| is_taken(&named.path) || is_temporary && !named.holds_no_data();
        match named.iter().filter(|named| !named.is_read_only()).find(is_shared) {
            None => Ok(()),
            Some(NamedPath { option, path }) => Err(ClusterError::new(format!(
                "the option {option} points to {}, outside the clone, where the original server may write; after \
                 `--`, disable the option or specify another path, preferably in the server's own directory",
                path.display()
            ))),
        }
    }
}

fn line_of(path: &Path) -> String {
    path.to_string_lossy().escape_debug().to_string()
}

/// Fails if the server's files in `data` lead out of `mount`: by a link, by InnoDB's link file, or with `reads_indexes`
/// by the index of a binary log or a relay log.
pub fn check_files(mount: &Path, data: &Path, reads_indexes: bool) -> Result<(), ClusterError> {
    let refuse = |file: &str| {
        Err(ClusterError::new(format!(
            "{file}: points to files outside the volume, which a copy or replica must not share; keep all tables and \
             logs in the volume"
        )))
    };
    let find = |below: &Path, tests: &str| output(Command::new("find").arg(below).args(tests.split(' ')));
    let resolve = |path: &Path| output(Command::new("realpath").arg("-m").arg(path)).map(PathBuf::from);
    let mount = resolve(mount)?;
    let mut roots = vec![data.to_path_buf()];
    let mut next = 0;
    while let Some(root) = roots.get(next).cloned() {
        next += 1;
        let index = " -o -name *.index -type f -exec grep -qE ^(/|[.][.]/) {} ; -print";
        let files = find(&root, &format!("-name *.isl -print{}", if reads_indexes { index } else { "" }))?;
        files.lines().next().map_or(Ok(()), refuse)?;
        for link in find(&root, "-type l -print0")?.split_terminator('\0') {
            let is_read = Path::new(link).extension().is_some_and(|end| READ_FILES.iter().any(|read| end == *read));
            let target = resolve(Path::new(link))?;
            if !target.starts_with(&mount) && !is_read {
                return refuse(link);
            }
            let is_new = target.starts_with(&mount) && !roots.iter().any(|root| target.starts_with(root));
            if is_new && output(Command::new("test").arg("-d").arg(&target)).is_ok() {
                roots.push(target);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(options: &str) -> Vec<NamedPath> {
        named_paths(&options.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn a_clone_takes_only_paths_that_its_origin_does_not_write() {
        let origin = paths("--log-error=/l/origin --log-bin=/l/bin --ssl-cert=/l/cert");
        let record = PathRecord(PathRecord(String::new()).with("origin", &origin));
        assert!(record.is_new_copy("clone") && !record.is_new_copy("origin"));
        assert!(record.check_options("origin", &origin, false).is_ok());
        let record = PathRecord(record.with("clone", &[]));
        assert!(!record.is_new_copy("clone"));
        for (options, lasting, temporary) in [
            ("--log-bin=bin --innodb-buffer-pool-size=4G -c shared_buffers=1GB", true, true),
            ("--ssl-cert=/l/cert --tmpdir /t -t/t -k /run -c hba_file=/etc/hba", true, true),
            ("--log-error=/l/clone -c log_directory=/l/pg", true, true),
            ("--log_error=/l/./origin", false, false),
            ("--loose-log-bin=/l/bin", false, false),
            ("--innodb-undo-dir /u", true, false),
            ("--aria-log-dir-path=../../u", true, false),
            ("--innodb-data-file-path=ibdata1:12M;/u/ibdata2:12M:autoextend", true, false),
            ("-h/u", true, false),
            ("-D /u", true, false),
            ("-cdata_directory=/u", true, false),
        ] {
            let passes =
                [false, true].map(|is_temporary| record.check_options("clone", &paths(options), is_temporary).is_ok());
            assert_eq!(passes, [lasting, temporary], "{options}");
        }
    }
}
