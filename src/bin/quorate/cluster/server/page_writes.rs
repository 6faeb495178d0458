//! Keeps a server's own protection from torn pages wherever its pages or its log leave the volume. The mount tears no page, but
//! another file system can, and a standby replays the log as the primary has written it.

use super::child::output;
use super::kinds::Engine;
use super::launch::{Launch, ServerRole};
use super::outside_files::named_paths;
use super::server_mount::ServerMount;
use super::settings::DefaultsFile;
use super::{copy_identity, leftovers, options};
use crate::cluster::error::ClusterError;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::runner::RunningServer;
use crate::context::{note, warn};
use crate::server_files;
use quorate::mount::LinkCheck;
use quorate::{ReadTxn, Store, Volume};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::sync::Arc;

const SETTING: &str = "full_page_writes";
/// The defaults that hold only while all data is in the volume. MariaDB cannot switch its doublewrite buffer on while it runs, so
/// it ignores `DATA DIRECTORY` as long as that is off.
const UNPROTECTED: [&str; 3] = [SETTING, "innodb-doublewrite", "skip-symbolic-links"];
/// The file of `ALTER SYSTEM`. If such a statement overwrites the new line, the next call adds it again.
const ALTERED: &str = "postgresql.auto.conf";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Restores the server's own default, which is safe, if it archives its WAL or may have data outside the volume.
pub fn protect_at_start(
    launch: &Launch,
    store: &Store,
    mount: &ServerMount,
    defaults: &mut Vec<String>,
) -> Result<(), ClusterError> {
    // A temporary copy writes nothing outside.
    if launch.role != ServerRole::Own {
        return Ok(());
    }
    let may_leave = match launch.kind.engine {
        // If the settings cannot be read, the server reports why when it starts.
        Engine::Postgres => launch.postgres_setting(mount, "archive_mode").is_ok_and(|mode| mode != "off"),
        Engine::Mariadb | Engine::Mysql => {
            options::value_of(&launch.options, "symbolic-links").is_some()
                || named_paths(&launch.options).iter().any(|named| !named.is_read_only() && !named.is_written())
        }
    };
    if may_leave || server_files::outside(&store.read()?)?.is_some() {
        defaults.retain(|option| !UNPROTECTED.iter().any(|name| option.contains(name)));
    }
    Ok(())
}

/// Switches full page writes on for a running PostgreSQL, unless the user has chosen a value. It opens no session, so it can be
/// called often. Returns whether it has changed the setting.
pub fn protect_while_running(
    launch: &Launch,
    volume: &Volume,
    data: &Path,
    server: u32,
    has_data_outside: bool,
) -> Result<bool, ClusterError> {
    if launch.kind.engine != Engine::Postgres || options::value_of(&launch.options, "full-page-writes").is_some() {
        return Ok(false);
    }
    let cause = match has_data_outside {
        true => "data lies outside the volume",
        false if log_is_streamed(&leftovers::titles(data)) => "an external replica or archiver is streaming the WAL",
        false => return Ok(false),
    };
    let state = ReadTxn::of(volume.view())?;
    let text = |file| server_files::text(&state, &format!("postgres/{file}"), FILE_BYTES_MAX);
    if ["postgresql.conf", ALTERED].into_iter().filter_map(text).any(|text| is_set_in(&text)) {
        return Ok(false);
    }
    let append = format!(r#"printf "\n{SETTING} = 'on'\n" >>"$0" && sync "$0""#);
    output(launch.account.command(Path::new("sh")).args(["-c", &append]).arg(data.join(ALTERED)))?;
    // A server that has ended reads the file at its next start.
    Pid::from_raw(server as i32).into_iter().for_each(|pid| _ = kill_process(pid, Signal::HUP));
    note(format!(
        "{SETTING} is now on because {cause}, and its file system may tear pages. If that file system never does, \
         run ALTER SYSTEM SET {SETTING} = off"
    ));
    Ok(true)
}

/// Until the result is dropped, `CREATE TABLESPACE` gets its link to a place outside only once full page writes are on.
///
/// That needs no checkpoint. A recovery that begins before the link creates the tablespace's pages anew, and each checkpoint that
/// begins after it is followed by full pages.
pub fn protect_new_tablespaces(mount: &ServerMount, logins: &Logins, server: &RunningServer) -> Option<Arc<LinkCheck>> {
    if server.launch.kind.engine != Engine::Postgres || server.launch.role != ServerRole::Own {
        return None;
    }
    let (logins, RunningServer { launch, store, data, pid, .. }) = (logins.clone(), server.clone());
    let defaults = mount.beside(DefaultsFile::NAME);
    let protect = move |target: &str| {
        let volumes = copy_identity::volumes(&store, launch.kind)?;
        if !server_files::is_outside(target, &volumes) {
            return Ok(());
        }
        // Otherwise `ALTER SYSTEM RESET` would switch them off again.
        DefaultsFile::withdraw(&defaults, SETTING)?;
        if protect_while_running(&launch, store.volume(), &data, pid, true)? {
            // The server passes the signal on before it answers a new connection, even if it refuses that.
            drop(logins.sql(&launch, &data, "SELECT"));
        }
        Ok(())
    };
    let check: Arc<LinkCheck> = Arc::new(move |name, target| {
        // The link of a tablespace is named by its number.
        let result = if name.parse::<u32>().is_ok() { protect(&target.to_string_lossy()) } else { Ok(()) };
        result
            .inspect_err(|e: &ClusterError| warn(format!("a tablespace is refused, because {SETTING} stays off: {e}")))
            .is_ok()
    });
    mount.check_links(&check);
    Some(check)
}

fn is_set_in(configuration: &str) -> bool {
    let names = configuration.lines().filter_map(|line| line.trim_start().split(['=', ' ', '\t']).next());
    names.into_iter().any(|name| name.eq_ignore_ascii_case(SETTING))
}

/// Only physical replication has the title `streaming`. A base backup streams, too, and forces full page writes meanwhile.
fn log_is_streamed(titles: &[String]) -> bool {
    let senders = || titles.iter().filter_map(|title| Some(title.split_once(": walsender ")?.1));
    let is_backup = |sender: &str| sender.contains(" sending backup ") || sender.contains(" BASE_BACKUP");
    let is_outside = |sender: &str| sender.contains(" streaming ") && !sender.starts_with("quorate_admin ");
    senders().any(is_outside) && !senders().any(is_backup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_physical_stream_to_another_server_counts() {
        let standby = "postgres: main: walsender far 127.0.0.1(40000) streaming 0/3000148";
        for (titles, is_streamed) in [
            (&["postgres: checkpointer", standby][..], true),
            (&["postgres: walsender quorate_admin [local] streaming 0/3000148"], false),
            (&["postgres: walsender app shop 127.0.0.1(40000) START_REPLICATION"], false),
            (&["postgres: app streaming 127.0.0.1(40000) idle"], false),
            (&[standby, "postgres: walsender far 127.0.0.1(40001) sending backup \"nightly\""], false),
        ] {
            assert_eq!(log_is_streamed(&Vec::from_iter(titles.iter().map(|title| title.to_string()))), is_streamed);
        }
    }

    #[test]
    fn a_comment_is_not_a_choice() {
        assert!(!is_set_in("#full_page_writes = on\nfull_page_writes_too = on"));
        assert!(is_set_in("a = 1\n  Full_Page_Writes=off"));
    }
}
