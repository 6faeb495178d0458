//! Sets up the logins of PostgreSQL, in its single-user mode.

use super::hba;
use super::password::hex;
use super::secret_files::{read_as, write_as};
use super::setup::LoginSetup;
use crate::cluster::error::ClusterError;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{marker_files, offline};
use crate::context::note;
use std::path::{Path, PathBuf};

/// It prints one line that holds `superuser=`, whether there is a password, and the name.
const ASK: &str =
    "SELECT 'superuser=' || (rolpassword IS NOT NULL) || ' ' || rolname || '\t' FROM pg_authid WHERE oid = 10";
const ROLES: &str = "DO $$ BEGIN \
    IF to_regrole('quorate_admin') IS NULL THEN CREATE ROLE quorate_admin; END IF; \
    ALTER ROLE quorate_admin SUPERUSER LOGIN REPLICATION PASSWORD NULL; \
    IF to_regrole('quorate_token') IS NULL THEN CREATE ROLE quorate_token; END IF; END $$";

/// Returns the superuser's name if it had no password.
pub fn set_up(setup: &LoginSetup<'_>, launch: &Launch) -> Result<String, ClusterError> {
    if marker_files::stored(setup.store, launch.kind, "standby.signal")?.is_some() {
        return Err(ClusterError::new(
            "the data files belong to a read-only replica: run them with `quorate postgres`, promote that server, and \
             then run this command again",
        ));
    }
    let prepared = launch.prepare(setup.store, setup.mount)?;
    let run = |line: &str| offline::single_user(&prepared, &[], line, setup.is_stopped);
    let answer = run(&format!("{ROLES}; {ASK}"))?;
    let row = answer.split_once("superuser=").and_then(|(_, rest)| rest.split('\t').next()?.split_once(' '));
    let (has_one, superuser) =
        row.ok_or_else(|| ClusterError::new(format!("PostgreSQL did not report a superuser: {answer}")))?;
    if let Some(password) = setup.password_of(superuser, has_one == "true")? {
        let text = literal(&password.text);
        run(&format!("DO $$ BEGIN EXECUTE format('ALTER ROLE %I PASSWORD %L', session_user, {text}); END $$"))?;
    }

    // A file elsewhere may serve other servers, too.
    let file = rules_file(launch, setup.mount, "hba_file")?;
    if file.starts_with(setup.mount.files())
        && let rules = hba::from_bytes(&read_as(&launch.account, &file)?)
        && let Some(closed) = hba::closed(&rules)
    {
        write_as(&launch.account, &file, "077", &hba::to_bytes(&closed))?;
        let change = match hba::lines(&rules).iter().any(hba::HbaLine::is_trust) {
            true => "asks for passwords",
            false => "has a rule for password logins from other machines",
        };
        note(format!("{} now {change}", shown(&file, setup.mount)));
    }
    Ok(if has_one == "true" { String::new() } else { superuser.into() })
}

/// A file's name for the user. The path of a mount goes with the command, so it would not help.
pub fn shown(file: &Path, mount: &ServerMount) -> String {
    match file.strip_prefix(mount.files()) {
        Ok(stored) => format!("the volume's {}", stored.display()),
        Err(_) => file.display().to_string(),
    }
}

/// An expression for a text, whatever its characters and the server's settings are.
pub fn literal(text: &str) -> String {
    format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex(text.as_bytes()))
}

/// The file that the user's options and settings name as `hba_file` or `ident_file`.
pub fn rules_file(launch: &Launch, mount: &ServerMount, setting: &str) -> Result<PathBuf, ClusterError> {
    launch.postgres_setting(mount, setting).map(PathBuf::from)
}
