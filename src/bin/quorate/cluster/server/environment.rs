//! The environment of a server. That of this process may hold the volume's key and the bucket's secret, and a superuser of the
//! database can read the server's.

use crate::context::warn;
use std::ffi::{OsStr, OsString};

/// The variables that every server gets. None of them holds a secret.
const USUAL: &str = "PATH LANG LANGUAGE LOCPATH TZ TZDIR TMPDIR LD_LIBRARY_PATH LD_PRELOAD PGPASSFILE PGSERVICEFILE PGSYSCONFDIR \
    PG_OOM_ADJUST_FILE PG_OOM_ADJUST_VALUE";
/// A server gets these if it runs as this process's user.
const OF_USER: [&str; 3] = ["HOME", "USER", "LOGNAME"];
/// The beginnings of the variables that tools for archiving read.
const OF_ARCHIVERS: [&str; 5] = ["AWS_", "AZURE_", "GOOGLE_", "WALG_", "PGBACKREST_"];

/// The usual variables of this process, and those that the user has named.
pub fn passed(named: &[String], is_same_user: bool) -> impl Iterator<Item = (OsString, OsString)> {
    std::env::vars_os().filter(move |(name, _)| is_passed(name, named, is_same_user))
}

fn is_passed(name: &OsStr, named: &[String], is_same_user: bool) -> bool {
    let of_user = OF_USER.into_iter().filter(|_| is_same_user);
    let mut listed = USUAL.split(' ').chain(of_user).chain(named.iter().map(String::as_str));
    name.as_encoded_bytes().starts_with(b"LC_") || listed.any(|listed| name == listed)
}

/// Says which of the named variables this process lacks, if any.
pub fn missing(named: &[String]) -> Option<String> {
    let name = named.iter().find(|name| std::env::var_os(name).is_none())?;
    Some(format!(
        "the variable {name} should be passed to the server but is not set: set it before running this command"
    ))
}

/// Warns of variables that the server's archiver may miss. A user who has named some knows of the rule.
pub fn warn_of_withheld(named: &[String], archives: impl FnOnce() -> bool) {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let withheld: Vec<String> = names.filter(|name| OF_ARCHIVERS.iter().any(|start| name.starts_with(start))).collect();
    if named.is_empty() && !withheld.is_empty() && archives() {
        warn(format!(
            "the server does not receive {}: if its archive_command needs any of these, pass them with --env",
            withheld.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_gets_the_usual_variables_and_the_named_ones() {
        for (name, of_other_user, of_same_user) in [
            ("PATH", true, true),
            ("LC_TIME", true, true),
            ("NAMED", true, true),
            ("HOME", false, true),
            ("NAMED_TOO", false, false),
            ("AWS_SECRET_ACCESS_KEY", false, false),
            ("PGPASSWORD", false, false),
            ("NOTIFY_SOCKET", false, false),
        ] {
            let found = [false, true].map(|is_same| is_passed(name.as_ref(), &["NAMED".into()], is_same));
            assert_eq!(found, [of_other_user, of_same_user], "{name}");
        }
    }
}
