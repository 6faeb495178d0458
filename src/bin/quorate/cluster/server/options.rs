//! Reads the options of a server, and decides which of them a copy takes over.

use super::outside_files::named_paths;
use std::ffi::{OsStr, OsString};

/// Beginnings of the options that a copy does not take over: addresses, peers, commands, and the sizes of large buffers.
const OF_ONE_SERVER: &str = "port extra-port admin- mysqlx listen-addresses bind-address socket unix-socket- pid-file \
    datadir data-directory archive- primary- restore-command wsrep- group-replication- init-file init-slave init-replica \
    max-logical-replication-workers synchronous-standby-names rpl-semi-sync- skip-slave-start skip-replica-start \
    shared-buffers innodb-buffer-pool-size skip-grant skip-networking";
/// The same for short options.
const SHORT_OF_ONE_SERVER: [&str; 6] = ["p", "P", "h", "i", "D", "B"];
/// Beginnings of the options without which a server cannot recover its binary log.
const OF_BINARY_LOG: &str = "log-bin log-basename gtid- enforce-gtid- server-id";
/// The options that MariaDB and MySQL take only when they create their files.
const OF_CREATION: &str = "innodb-page-size lower-case-table-names";
/// Beginnings of the options of MariaDB and MySQL that add to a list each time they are given.
const REPEATABLE: &str = "plugin-load-add replicate-do- replicate-ignore- replicate-wild- replicate-rewrite-db binlog-do-db \
    binlog-ignore-db ignore-db-dir performance-schema-instrument";

/// One option with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerOption {
    /// In lower case, with `-` for `_`. A short option keeps its letter.
    pub name: String,
    pub value: String,
    /// As it was given.
    pub words: Vec<OsString>,
}

impl ServerOption {
    fn is_among(&self, beginnings: &str) -> bool {
        beginnings.split(' ').any(|start| self.name.starts_with(start))
    }

    fn replaces(&self, old: &ServerOption) -> bool {
        self.name == old.name && (!self.is_among(REPEATABLE) || self.value == old.value || self.value.is_empty())
    }

    pub fn is_of_binary_log(&self) -> bool {
        self.is_among(OF_BINARY_LOG)
    }

    /// Whether the value is a password or a key of MariaDB or MySQL, and not the name of a file with one.
    pub fn is_secret(&self) -> bool {
        let is_switch = ["", "on", "off", "0", "1", "true", "false", "force"].contains(&&*self.value.to_lowercase());
        let is_named =
            ["password", "filekey", "token", "secret-key", "sst-auth"].iter().any(|end| self.name.ends_with(end));
        is_named && !is_switch && !self.value.starts_with("FILE:")
    }
}

/// Options as an option file of MariaDB or MySQL.
pub fn option_file(options: &[ServerOption]) -> String {
    let line = |option: &ServerOption| {
        let word = option.words[0].to_string_lossy();
        let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
        format!("{name}=\"{}\"\n", option.value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
    };
    format!("[mysqld]\n{}", String::from_iter(options.iter().map(line)))
}

/// Reads `--name=value`, `--name value`, `-c name=value`, `-Xvalue` and `-X value`.
pub fn parse(words: &[impl AsRef<OsStr>]) -> Vec<ServerOption> {
    let words: Vec<&OsStr> = words.iter().map(AsRef::as_ref).collect();
    words.chunk_by(|_, next| !next.as_encoded_bytes().starts_with(b"-")).map(parse_one).collect()
}

fn parse_one(words: &[&OsStr]) -> ServerOption {
    let text = words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let (name, value) = match text.strip_prefix("--").or_else(|| text.strip_prefix("-c")) {
        Some(long) => {
            let (name, value) = long.trim_start().split_once(['=', ' ']).unwrap_or((long, ""));
            (name.to_lowercase().replace('_', "-"), value)
        }
        None => {
            let (letter, value) = text.split_at_checked(2).unwrap_or((&text, ""));
            (letter.trim_start_matches('-').into(), value.trim_start())
        }
    };
    let name = match name.trim_start_matches("loose-") {
        "t" => "tmpdir",
        "k" => "unix-socket-directories",
        name => name,
    };
    ServerOption { name: name.into(), value: value.into(), words: words.iter().map(|&word| word.into()).collect() }
}

/// The value that counts for an option: its last.
pub fn value_of(words: &[impl AsRef<OsStr>], name: &str) -> Option<String> {
    parse(words).into_iter().rfind(|option| option.name == name).map(|option| option.value)
}

/// The options that the program which creates the files must get, too.
pub fn of_creation(words: &[OsString]) -> impl Iterator<Item = OsString> {
    parse(words).into_iter().filter(|option| option.is_among(OF_CREATION)).flat_map(|option| option.words)
}

/// The remembered options that are not given again.
pub fn left_out(remembered: &[OsString], given: &[impl AsRef<OsStr>]) -> Vec<ServerOption> {
    let given = parse(given);
    parse(remembered).into_iter().filter(|old| !given.iter().any(|new| new.replaces(old))).collect()
}

/// The stored options, with the given ones in the place of those that have their names. An option that adds to a list adds to
/// the stored ones, unless its value is empty.
pub fn merged(stored: &[OsString], given: &[OsString]) -> Vec<OsString> {
    left_out(stored, given).into_iter().flat_map(|option| option.words).chain(given.iter().cloned()).collect()
}

/// The options of a server on a copy: those of its origin that are safe to share, and then the given ones.
pub fn inherited(remembered: &[OsString], given: &[OsString]) -> Vec<OsString> {
    let is_shared = |option: &ServerOption| {
        !option.is_among(OF_ONE_SERVER)
            && !SHORT_OF_ONE_SERVER.contains(&option.name.as_str())
            && named_paths(&option.words).iter().all(|path| path.is_read_only())
    };
    let taken = left_out(remembered, given).into_iter().filter(is_shared).flat_map(|option| option.words);
    taken.chain(given.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<OsString> {
        text.split_whitespace().map(OsString::from).collect()
    }

    #[test]
    fn every_spelling_of_an_option_has_one_name() {
        for (text, name, value) in [
            ("--log_bin=a=b", "log-bin", "a=b"),
            ("--loose-Log-Bin a", "log-bin", "a"),
            ("--log-bin", "log-bin", ""),
            ("-c work_mem=4MB", "work-mem", "4MB"),
            ("-cwork_mem=", "work-mem", ""),
            ("-N 50", "N", "50"),
            ("-t/tmp", "tmpdir", "/tmp"),
            ("-", "", ""),
        ] {
            assert_eq!(
                parse(&words(text)),
                [ServerOption { name: name.into(), value: value.into(), words: words(text) }]
            );
        }
    }

    #[test]
    fn an_option_that_adds_to_a_list_keeps_the_stored_entries() {
        for (stored, given, result) in [
            (
                "--plugin-load-add=a --port=1",
                "--plugin_load_add=b --port=2",
                "--plugin-load-add=a --plugin_load_add=b --port=2",
            ),
            (
                "--plugin-load-add=a --plugin-load-add=b",
                "--plugin-load-add a",
                "--plugin-load-add=b --plugin-load-add a",
            ),
            ("--replicate-do-db=a --binlog-do-db=a", "--replicate-do-db=", "--binlog-do-db=a --replicate-do-db="),
        ] {
            assert_eq!(merged(&words(stored), &words(given)), words(result));
        }
    }

    #[test]
    fn a_copy_takes_only_the_options_that_two_servers_can_share() {
        for (remembered, given, taken) in [
            ("--log-bin=bin --innodb-page-size 8k", "", "--log-bin=bin --innodb-page-size 8k"),
            ("-c max_connections=9 -c work_mem=1MB", "--work-mem=2MB", "-c max_connections=9 --work-mem=2MB"),
            ("--log-error=/l/log --log-bin=/l/bin --ssl-cert=/l/cert", "", "--ssl-cert=/l/cert"),
            ("-h 0.0.0.0 -p 1 --bind-address=:: -c shared_buffers=9GB -N 9", "", "-N 9"),
            ("-c primary_conninfo=host=a --wsrep-provider=g --init-file=i --archive_command=x", "", ""),
            ("", "--port=1", "--port=1"),
        ] {
            assert_eq!(inherited(&words(remembered), &words(given)), words(taken), "{remembered}");
        }
    }
}
