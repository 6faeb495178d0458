//! Sets up the logins of MariaDB and MySQL, and writes the file that they run before they take connections.

use super::files::{private_directory, with_input, write_as};
use super::setup::LoginSetup;
use crate::cluster::error::ClusterError;
use crate::cluster::server::child::{output, output_unless};
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::process::ServerProcess;
use crate::cluster::server::site::Site;
use crate::context::note;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// Statements that follow it are read and committed alike on every server, and stay out of its logs of queries.
pub const SESSION: &str = "SET NAMES utf8mb4;\nSET sql_mode = '', autocommit = 1, sql_safe_updates = 0, sql_log_off = 1, \
    long_query_time = 86400, time_zone = '+00:00';\nSET SESSION TRANSACTION READ WRITE;\n";
/// The pause between two questions whether the server has started or ended.
const PAUSE: Duration = Duration::from_millis(20);

/// A string in SQL, after [`SESSION`].
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// The statements that create quorate's table, views and procedure, unless they are there.
fn objects(engine: Engine) -> String {
    let (definer, views) = match engine {
        Engine::Mysql => ("'mysql.sys'@localhost", include_str!("sql/mysql.sql")),
        _ => ("'mariadb.sys'@localhost", include_str!("sql/mariadb.sql")),
    };
    include_str!("sql/common.sql").replace("SYSTEM_ACCOUNT", definer) + views
}

/// The client, with the options of this file only.
pub fn client(launch: &Launch, options_file: &Path) -> Result<Command, ClusterError> {
    let program = if launch.kind.engine == Engine::Mysql { "mysql" } else { "mariadb" };
    let mut client = launch.account.command(&launch.programs.path(program)?);
    client.arg(format!("--defaults-file={}", options_file.display())).arg("--default-character-set=utf8mb4");
    client.env_remove("MYSQL_PWD").env_remove("MYSQL_HOST").env("MYSQL_TEST_LOGIN_FILE", "/nonexistent");
    // An error would repeat its statement, which may hold a secret.
    client.args((launch.kind.engine == Engine::Mariadb).then_some("--loose-skip-print-query-on-error"));
    Ok(client)
}

pub fn set_up(setup: &LoginSetup<'_>, launch: &Launch) -> Result<(), ClusterError> {
    let engine = launch.kind.engine;
    let socket = format!("--socket={}", private_directory(setup.site, &launch.account)?.join("setup.sock").display());
    // Root may have a password that is not known here.
    let mut private = launch.clone();
    use_own_tmpdir(&mut private, setup.site)?;
    private
        .required
        .extend(["--skip-networking", "--skip-grant-tables", "--init-file=/dev/null", &socket].map(String::from));
    let mut process = private.prepare(setup.store, setup.site)?.start()?;
    while !process.is_ready() {
        if let Some(status) = pause(setup, &mut process)? {
            return Err(ClusterError::new(format!("{} has ended with {status}: see its log above", launch.kind.name)));
        }
    }
    let run = |sql: &str| {
        let mut client = client(launch, Path::new("/dev/null"))?;
        client.args(["--protocol=socket", &socket, "--user=root", "--batch", "--skip-column-names"]);
        output_unless(with_input(&mut client, format!("{SESSION}{sql}").as_bytes())?, setup.is_stopped)
    };

    // MariaDB's `invalid` stands for no password beside another method.
    let has_none = "SELECT COALESCE(authentication_string, '') IN ('', 'invalid') FROM mysql.user \
                    WHERE User = 'root' AND Host = 'localhost'";
    let root = run(has_none)?;
    if root.is_empty() && setup.given.is_some() {
        return Err(ClusterError::new("there is no account root@localhost: leave --password-file out"));
    }
    let password = if root.is_empty() { None } else { setup.password_of("root", root == "0")? };
    let method = if engine == Engine::Mysql { "WITH caching_sha2_password " } else { "" };
    let set = password.map(|password| {
        let text = literal(&password.text);
        format!("SET sql_log_bin = 0; ALTER USER root@localhost IDENTIFIED {method}BY {text} ACCOUNT UNLOCK;")
    });
    let admin = if engine == Engine::Mysql { "" } else { "WITH ADMIN root@localhost" };
    // After FLUSH PRIVILEGES the server checks logins, so this is the last session.
    let open = run(&format!(
        "FLUSH PRIVILEGES;\n{}CREATE ROLE IF NOT EXISTS quorate_token {admin};\n{}\n\
         SELECT CONCAT(QUOTE(user), '@', QUOTE(host)) FROM mysql.quorate_open_accounts;",
        objects(engine),
        set.unwrap_or_default()
    ))?;
    if !open.is_empty() {
        note(format!("these accounts have no password, and are locked: {}", open.replace('\n', ", ")));
    }

    process.stop()?;
    loop {
        match pause(setup, &mut process)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(ClusterError::new(format!("{} has ended with {status}", launch.kind.name))),
            None => (),
        }
    }
}

/// Waits a moment, and tells whether the server has ended.
fn pause(setup: &LoginSetup<'_>, process: &mut ServerProcess) -> Result<Option<ExitStatus>, ClusterError> {
    if (setup.is_stopped)() {
        return Err(ClusterError::new("the command was stopped"));
    }
    std::thread::sleep(PAUSE);
    process.ended()
}

/// A MariaDB that starts deletes the temporary files of all others in /tmp, and the procedure of a start would then fail.
/// So the server gets a directory of its own there. TMPDIR and the user's option outrank it.
pub fn use_own_tmpdir(launch: &mut Launch, site: &Site) -> Result<(), ClusterError> {
    if std::env::var_os("TMPDIR").is_none() {
        launch.defaults.push(format!("--tmpdir={}", site.temporary_directory(&launch.account)?.display()));
    }
    Ok(())
}

/// Writes the file that closes the logins at each start, and then runs `more`. Returns the option that names it.
pub fn init_file(launch: &Launch, site: &Site, more: &str) -> Result<String, ClusterError> {
    // A dump of all databases replaces MariaDB's procedures when it is loaded.
    let objects = if launch.kind.engine == Engine::Mariadb { objects(Engine::Mariadb) } else { String::new() };
    let text = format!(
        "{SESSION}SET sql_log_bin = 0;\n{objects}SET sql_log_bin = 1;\nCALL mysql.quorate_logins(TRUE);\n\
         SET sql_log_bin = 0;\n{more}"
    );
    let file = private_directory(site, &launch.account)?.join("init.sql");
    write_as(&launch.account, &file, "277", text.as_bytes())?;
    Ok(format!("--init-file={}", file.display()))
}

/// Whether root gets in through the port without a password.
pub fn root_is_open(launch: &Launch) -> Result<bool, ClusterError> {
    let mut client = client(launch, Path::new("/dev/null"))?;
    client.args(["--host=127.0.0.1", "--user=root", "--connect-timeout=3", "--execute=DO 1"]);
    Ok(output(client.arg(format!("--port={}", launch.port))).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(literal(r"a'; DROP \' é"), r"'a''; DROP \\'' é'");
    }
}
