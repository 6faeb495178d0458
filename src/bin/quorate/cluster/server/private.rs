//! Keeps a server behind the endpoints private, whatever options it is given.

use super::kinds::{Engine, ServerKind};
use super::options::parse;
use crate::cluster::error::ClusterError;
use std::ffi::OsString;

const MOVES_ADDRESS: &str = "would let clients bypass the endpoints: use --listen and --port before the `--`";
const OPENS_LOGINS: &str = "would prevent quorate from securing logins: remove it";
const MOVES_FILES: &str = "would run the server on files outside the volume: remove it";

/// The names of refused options, and the reason.
const OF_POSTGRES: [(&str, &str); 2] =
    [("listen-addresses port unix-socket-directories h i p", MOVES_ADDRESS), ("data-directory D", MOVES_FILES)];
const OF_MYSQL: [(&str, &str); 3] = [
    ("bind-address port admin-address mysqlx-bind-address networking P", MOVES_ADDRESS),
    ("grant-tables init-file", OPENS_LOGINS),
    ("datadir h", MOVES_FILES),
];
/// MariaDB and MySQL take any number of these before a name.
const PREFIXES: [&str; 6] = ["loose-", "skip-", "enable-", "disable-", "maximum-", "autoset-"];

/// Refuses the options with which the server would not be private. Each start checks all of its options here. Commands call it
/// earlier, so that a running server is not stopped in vain.
pub fn check_options(engine: Engine, words: &[OsString]) -> Result<(), ClusterError> {
    for option in parse(words) {
        if let Some(why) = refusal(engine, &option.name) {
            return Err(ClusterError::usage(format!("the server option {:?} {why}", option.name)));
        }
    }
    Ok(())
}

/// The part of that check which also holds for a server without endpoints.
pub fn check_login_options(engine: Engine, words: &[OsString]) -> Result<(), ClusterError> {
    let opening = parse(words).into_iter().find(|option| refusal(engine, &option.name) == Some(OPENS_LOGINS));
    opening.map_or(Ok(()), |option| check_options(engine, &option.words))
}

fn refusal(engine: Engine, mut name: &str) -> Option<&'static str> {
    if name.is_empty() {
        return Some("would hide the options after it: use `--` only once");
    }
    let is_postgres = engine == Engine::Postgres;
    while let Some(rest) = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)).filter(|_| !is_postgres) {
        name = rest;
    }
    // MariaDB takes the beginning of a name for the whole.
    let is_meant = |whole: &str| {
        whole == name || engine == Engine::Mariadb && (name.len() > 1 || name == "g") && whole.starts_with(name)
    };
    let refused = if is_postgres { &OF_POSTGRES[..] } else { &OF_MYSQL };
    refused.iter().find(|(names, _)| names.split(' ').any(is_meant)).map(|(_, why)| *why)
}

/// The name of an option that gives a server another address for TCP, if there is one.
pub fn address_option(words: &[OsString]) -> Option<String> {
    let is_address = |name: &String| {
        name.starts_with("bind") || "listen-addresses port extra-port h i p P".split(' ').any(|known| known == name)
    };
    parse(words).into_iter().map(|option| option.name).find(is_address)
}

/// The options that follow the user's. The last one of a name counts, so no spelling that the check misses can move the address.
/// The port stands twice, because an option without its value takes the next word for it.
pub fn address_options(kind: &ServerKind, port: u16) -> Vec<String> {
    let loopback: &[&str] = match kind.engine {
        Engine::Postgres => &["--listen_addresses=127.0.0.1"],
        Engine::Mariadb => &["--bind-address=127.0.0.1"],
        Engine::Mysql => &["--bind-address=127.0.0.1", "--loose-mysqlx-bind-address=127.0.0.1"],
    };
    std::iter::repeat_n(format!("--port={port}"), 2).chain(loopback.iter().map(|&option| option.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Engine::{Mariadb, Mysql, Postgres};

    #[test]
    fn each_spelling_of_a_refused_option_is_refused() {
        let table: [(Engine, &[&str], &[&str]); 3] = [
            (
                Postgres,
                &["-c listen_addresses=*", "--PORT=1", "-i", "-k /tmp", "-D/a", "-- -N 5"],
                &["-N 5", "--enable_sort=off"],
            ),
            (
                Mariadb,
                &[
                    "--bind=::",
                    "--skip-gr",
                    "--loose_disable-grant-tables",
                    "--enable-skip-grant",
                    "--init-f=a",
                    "-P1",
                    "-h /a",
                ],
                &["--skip-name-resolve", "--port-open-timeout=1", "--init-connect=a", "--net-read-timeout=9"],
            ),
            (Mysql, &["--admin-address=::", "--skip-networking", "--skip-grant-tables"], &["--mysqlx=ON"]),
        ];
        for (engine, refused, allowed) in table {
            let passes =
                |text: &&str| check_options(engine, &Vec::from_iter(text.split(' ').map(OsString::from))).is_ok();
            assert_eq!(refused.iter().copied().find(passes), None);
            assert_eq!(allowed.iter().find(|text| !passes(text)), None);
        }
    }
}
