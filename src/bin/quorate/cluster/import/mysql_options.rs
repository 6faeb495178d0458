//! Takes over the options of the old MariaDB or MySQL. On a volume these servers read no option file.

use super::DatabaseImport;
use super::mysql_files::{check_relay_log, has_lower_case_names};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::options::{self, ServerOption};
use crate::cluster::server::outside_files::named_paths;
use crate::cluster::server::programs::{Programs, series_of};
use crate::cluster::server::{persisted, private};
use crate::context::{note, warn};
use rustix::process::Pid;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Options that `serve` replaces, and that are left out without a warning. A name of over five letters is also a prefix.
const OF_OLD_PLACE: [&str; 16] = [
    "user",
    "u",
    "basedir",
    "datadir",
    "socket",
    "pid-file",
    "port",
    "bind-address",
    "daemonize",
    "D",
    "defaults-",
    "no-defaults",
    "skip-log-error",
    "skip-networking",
    "mysqlx",
    "console",
];
/// Beginnings of the options that suit the old file system, or risk commits. On a volume a kill loses what is not flushed.
const OF_OLD_DISKS: [&str; 4] = ["innodb-flush-", "innodb-doublewrite", "innodb-use-native-aio", "sync-binlog"];
/// The options that name a file with the keys of encrypted tables.
const KEY_FILES: [&str; 3] = ["file-key-management-filename", "keyring-file-data", "keyring-encrypted-file-data"];
/// Where the packages have the data.
const USUAL_DIRECTORY: &str = "/var/lib/mysql";

pub struct ImportedOptions {
    /// Those that the new server gets.
    pub words: Vec<OsString>,
    /// The old binary log, if its option had a path. The new server has a log of that name in its own directory.
    pub binary_log: Option<PathBuf>,
}

/// A file with the keys of encrypted tables that lies outside the data directory.
pub struct OutsideKeyFile {
    pub path: PathBuf,
    /// The path of its copy, relative to the new data directory.
    pub copy: String,
}

impl ImportedOptions {
    /// Makes the options name copies of the key files that lie outside the data directory. The caller makes those copies.
    pub fn take_key_files(&mut self) -> Vec<OutsideKeyFile> {
        let mut files = Vec::new();
        let mut words = Vec::new();
        for option in options::parse(&self.words) {
            if KEY_FILES.contains(&&*option.name) && !named_paths(&option.words).is_empty() {
                let copy = format!("./quorate.{}", option.name);
                words.push(format!("--{}={copy}", option.name).into());
                files.push(OutsideKeyFile { path: option.value.into(), copy });
            } else {
                words.extend(option.words);
            }
        }
        self.words = words;
        files
    }
}

/// Chooses the options for the new server, and names the others. `server` is the old server, if it runs.
pub fn take_over(
    import: &DatabaseImport<'_>,
    programs: &Programs,
    data: &Path,
    server: Option<Pid>,
) -> Result<ImportedOptions, ClusterError> {
    let engine = import.kind.engine;
    let command_line = server.and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
    let given: Vec<&str> = command_line.iter().flat_map(|line| line.split_terminator('\0').skip(1)).collect();
    // Only the old version knows its own groups, such as `[mysqld-8.0]`. A program in a container may not be found here.
    let running = server.and_then(|pid| std::fs::read_link(format!("/proc/{pid}/exe")).ok());
    let program = running.as_deref().filter(|path| path.is_file()).unwrap_or(programs.server());
    let in_files = in_option_files(import.account, programs, program, &given);
    let mut words: Vec<&str> = in_files.iter().flatten().map(String::as_str).chain(given).collect();
    let directory = options::value_of(&words, "datadir").unwrap_or(USUAL_DIRECTORY.into());
    let are_its_own = command_line.is_some() || Path::new(&directory).canonicalize().is_ok_and(|path| path == data);
    if let Err(e) = &in_files {
        let unreadable = format!("the old server's option files cannot be read: {e}");
        if are_its_own && !import.has_server_options {
            return Err(ClusterError::new(format!(
                "{unreadable}. Make them readable, or put their options into the setting server-options"
            )));
        }
        warn(unreadable);
    }
    if !are_its_own {
        words.clear();
    }
    if !are_its_own && !import.has_server_options {
        // With other options, the same queries may give other answers.
        return Err(ClusterError::new(
            "the old server's options are unknown, so it cannot be imported. Put them into the setting server-options, or \
             set that to --lower-case-table-names=0 if it had none",
        ));
    }
    // Without this option MariaDB starts, but does not find tables that clients spell with capitals. MySQL refuses to start.
    if engine == Engine::Mariadb && (!are_its_own || in_files.is_err()) && has_lower_case_names(data)? {
        words.insert(0, "--lower-case-table-names=1");
    }
    let paths = named_paths(&words);
    if engine == Engine::Mariadb {
        check_relay_log(data, &paths)?;
    } else if paths.iter().any(|named| named.option.starts_with("relay-log")) {
        // MySQL has its position in a table. With this it fetches the rest again, and needs no old relay log.
        words.push("--relay-log-recovery=ON");
    }
    let binary_log = paths.iter().rfind(|named| named.option == "log-bin").map(|named| data.join(&named.path));
    let mut old = options::parse(&words);
    if let Some(name) = binary_log.as_deref().and_then(Path::file_name) {
        let own = options::parse(&[format!("--log-bin={}", name.display())]);
        old.iter_mut().filter(|option| option.name == "log-bin").for_each(|option| option.clone_from(&own[0]));
        old.retain(|option| option.name != "log-bin-index");
    }
    let (kept, missed) = choose(engine, old);
    let names = |all: &[ServerOption]| Vec::from_iter(all.iter().map(|option| option.name.as_str())).join(", ");
    if !kept.is_empty() {
        note(format!("storing these options in server-options: {}", names(&kept)));
    }
    if !missed.is_empty() {
        warn(format!(
            "these options were not imported: {}. Add any that the server needs to the setting server-options, \
             unless they refer to the old server's files",
            names(&missed)
        ));
    }
    Ok(ImportedOptions { words: kept.into_iter().flat_map(|option| moved_along(option, data)).collect(), binary_log })
}

/// The words of an option. One that names a file in the old directory, such as a key, names its copy instead.
fn moved_along(option: ServerOption, data: &Path) -> Vec<OsString> {
    let path = Path::new(&option.value);
    let is_data = |above: &&Path| above.is_absolute() && above.canonicalize().is_ok_and(|it| it == data);
    match path.ancestors().find(is_data).and_then(|above| path.strip_prefix(above).ok()) {
        Some(below) => vec![format!("--{}=./{}", option.name, below.display()).into()],
        None => option.words,
    }
}

/// The options that `server` finds in its option files if it gets these arguments.
fn in_option_files(
    account: &Account,
    programs: &Programs,
    server: &Path,
    arguments: &[&str],
) -> Result<Vec<String>, ClusterError> {
    let files = arguments.iter().filter(|word| word.starts_with("--defaults-") || **word == "--no-defaults");
    let printed = output(account.command(server).args(files.clone()).arg("--print-defaults"))?;
    let mut all = split_options(printed.split_once('\n').unwrap_or_default().1);
    // MySQL hides both the name and the value of an option such as `password_history`.
    if all.extract_if(.., |option| option.starts_with("--password=")).count() > 0 {
        let series = series_of(&output(account.command(server).arg("--version"))?);
        let mut print = account.command(&programs.path("my_print_defaults")?);
        print
            .args(files)
            .args(["--show", "mysqld", "server"])
            .args(series.map(|(major, minor)| format!("mysqld-{major}.{minor}")));
        all.extend(output(&mut print)?.lines().filter(|option| option.starts_with("--password")).map(String::from));
    }
    Ok(all)
}

/// The server prints its options with spaces between them, and does not quote their values.
fn split_options(mut line: &str) -> Vec<String> {
    let mut all = Vec::new();
    while !line.is_empty() {
        let begins_name = |at: &usize| line[at + 3..].starts_with(|first: char| first.is_ascii_alphabetic());
        let end = line.match_indices(" --").map(|(at, _)| at).find(begins_name).unwrap_or(line.len());
        all.push(line[..end].into());
        line = line[end..].trim_start();
    }
    all
}

fn is_of_old_place(name: &str) -> bool {
    OF_OLD_PLACE.iter().any(|other| name == *other || other.len() > 5 && name.starts_with(other))
}

/// MySQL's file of `SET PERSIST` without the settings for the old place and disks, which would outrank all options. None if it has
/// no such setting. The server itself reports a file that is not JSON.
pub fn without_old_settings(file: &str) -> Option<String> {
    let is_old = |ServerOption { name, .. }: &ServerOption| {
        is_of_old_place(name) || OF_OLD_DISKS.iter().any(|begin| name.starts_with(begin))
    };
    let mut settings = serde_json::from_str(file).ok()?;
    let removed =
        Vec::from_iter(persisted::remove(&mut settings, &is_old).iter().map(|old| old.name.replace('-', "_")));
    if removed.is_empty() {
        return None;
    }
    warn(format!("these persisted settings were not imported: {}", removed.join(", ")));
    Some(settings.to_string())
}

/// The options that are kept, and those that the user may miss.
fn choose(engine: Engine, mut old: Vec<ServerOption>) -> (Vec<ServerOption>, Vec<ServerOption>) {
    old.retain(|option| !is_of_old_place(&option.name));
    // It is on under `serve`, and events that have been dormant would run.
    if engine == Engine::Mariadb && old.iter().all(|option| option.name != "event-scheduler") {
        old.extend(options::parse(&["--event-scheduler=OFF"]));
    }
    old.into_iter().partition(|option| {
        !OF_OLD_DISKS.iter().any(|begin| option.name.starts_with(begin))
            && !option.name.starts_with("ssl")
            && option.name != "plugin-dir"
            && !options::inherited(&option.words, &[]).is_empty()
            && private::check_options(engine, &option.words).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_value_keeps_its_spaces() {
        assert_eq!(split_options("--a=DO 1 -- why --b --c=--d"), ["--a=DO 1 -- why", "--b", "--c=--d"]);
        assert!(split_options("").is_empty());
    }

    #[test]
    fn options_are_kept_unless_they_tie_the_server_to_its_old_place() {
        for (engine, old, kept, missed) in [
            (Engine::Mariadb, "--user=mysql --port=1 --userstat=1", "userstat event-scheduler", ""),
            (Engine::Mysql, "--sync_binlog=0 --innodb_flush_method=fsync", "", "sync-binlog innodb-flush-method"),
            (Engine::Mysql, "--mysql-native-password=ON", "mysql-native-password", ""),
            (Engine::Mysql, "--secure_file_priv=/files", "secure-file-priv", ""),
            (Engine::Mariadb, "--event_scheduler=ON --log-bin=bin", "event-scheduler log-bin", ""),
            (
                Engine::Mysql,
                "--lower_case_table_names=1 --daemonize --log-bin=/l/bin",
                "lower-case-table-names",
                "log-bin",
            ),
            (
                Engine::Mysql,
                "--ssl-key=k --report-password=a --skip-grant-tables",
                "report-password",
                "ssl-key skip-grant-tables",
            ),
        ] {
            let chosen = choose(engine, options::parse(&Vec::from_iter(old.split(' '))));
            let names = [chosen.0, chosen.1].map(|all| Vec::from_iter(all.into_iter().map(|one| one.name)).join(" "));
            assert_eq!(names, [kept, missed], "{old}");
        }
    }
}
