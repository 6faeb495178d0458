//! Sets up the logins of MariaDB and MySQL, and writes the file that they run before they take connections.

use super::host_rules::ADMIN;
use super::secret_files::{private_directory, write_as};
use super::setup::LoginSetup;
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::offline::OfflineMysql;
use crate::cluster::server::server_mount::ServerMount;
use crate::context::note;
use std::path::Path;
use std::process::Command;

/// Statements that follow it are read and committed alike on every server, and stay out of its logs of queries.
pub const SESSION: &str = "SET NAMES utf8mb4;\nSET sql_mode = '', autocommit = 1, sql_safe_updates = 0, sql_log_off = 1, \
    long_query_time = 86400, time_zone = '+00:00';\nSET SESSION TRANSACTION READ WRITE;\nUSE mysql;\n";
/// The plugins that check new passwords.
pub const PASSWORD_CHECKS: &str =
    "FROM information_schema.plugins WHERE plugin_type LIKE '%VALIDAT%' AND plugin_status = 'ACTIVE'";

/// A string in SQL, after [`SESSION`].
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// A `WITH` clause for `accounts`, their `live` tokens, and the `changes` that they need. It is not a view, because the load of a
/// dump would replace that.
pub fn with_changes(engine: Engine) -> String {
    /// Without name lookups the server ignores the accounts for host names, and cannot change them.
    const IS_LOADED: &str = "(NOT @@skip_name_resolve OR g.Host = 'localhost' OR g.Host REGEXP '^[0-9.]*$|[:%_/]')";
    let text = if engine == Engine::Mysql { include_str!("sql/mysql.sql") } else { include_str!("sql/mariadb.sql") };
    let text = text.replace("TOKENS", include_str!("sql/tokens.sql")).replace("IS_LOADED", IS_LOADED);
    text.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).flat_map(|line| [line, "\n"]).collect()
}

/// The statements that create quorate's table and procedure.
pub fn objects(engine: Engine) -> String {
    let definer = if engine == Engine::Mysql { "'mysql.sys'@localhost" } else { "'mariadb.sys'@localhost" };
    include_str!("sql/procedure.sql").replace("SYSTEM_ACCOUNT", definer).replace("WITH_CHANGES", &with_changes(engine))
}

/// The statements that create the account as which `serve` logs in. The user's rules for passwords do not stop them.
pub fn create_admin(engine: Engine, secret: &str) -> String {
    let account = format!("{ADMIN}@localhost");
    let create = match engine {
        Engine::Mysql => format!(
            "CREATE USER IF NOT EXISTS {account} IDENTIFIED BY '{secret}';\nALTER USER {account} IDENTIFIED BY '{secret}' \
             PASSWORD EXPIRE NEVER PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY ACCOUNT UNLOCK;"
        ),
        _ => format!(
            "SET @strict = @@strict_password_validation, old_passwords = 0, GLOBAL strict_password_validation = OFF;\n\
             EXECUTE IMMEDIATE CONCAT('CREATE OR REPLACE USER {account} IDENTIFIED BY PASSWORD ', QUOTE(PASSWORD('{secret}')), \
             ' PASSWORD EXPIRE NEVER');\nSET GLOBAL strict_password_validation = @strict;"
        ),
    };
    format!("SET sql_log_bin = 0;\n{create}\nGRANT ALL ON *.* TO {account} WITH GRANT OPTION;\nSET sql_log_bin = 1;\n")
}

/// The option that loads the server's own check of passwords.
pub fn password_check_option(engine: Engine) -> String {
    format!("--plugin-load-add={}.so", password_check(engine).0)
}

/// The plugin, and the settings with which it refuses only an empty password. Tokens are set by their hashes.
pub fn password_check(engine: Engine) -> (&'static str, &'static str) {
    match engine {
        Engine::Mysql => (
            "validate_password",
            "policy=0 check_user_name=0 mixed_case_count=0 number_count=0 special_char_count=0 length=1",
        ),
        _ => ("simple_password_check", "digits=0 letters_same_case=0 other_characters=0 minimal_length=1"),
    }
}

/// Makes the server refuse accounts without a password, and returns the statements for its start. If the user loads the same
/// plugin, its rules stay as they are.
pub fn refuse_empty_passwords(launch: &mut Launch) -> String {
    let engine = launch.kind.engine;
    let (plugin, settings) = password_check(engine);
    if launch.options.iter().any(|word| word.to_string_lossy().replace('-', "_").contains(plugin)) {
        return String::new();
    }
    launch.required.push(password_check_option(engine));
    let mut settings: Vec<String> = settings.split(' ').map(|setting| format!("GLOBAL {plugin}_{setting}")).collect();
    if engine == Engine::Mariadb {
        settings.push("GLOBAL strict_password_validation = (@@strict_password_validation AND @checks > 1)".into());
    }
    format!(
        "SET @checks = (SELECT COUNT(*) {PASSWORD_CHECKS});\n\
         SET @statement = IF(EXISTS (SELECT 1 {PASSWORD_CHECKS} AND plugin_name = '{plugin}') \
         AND NOT EXISTS (SELECT 1 FROM mysql.plugin WHERE name = '{plugin}'), 'SET {}', 'DO 0');\n\
         PREPARE prepared FROM @statement;\nEXECUTE prepared;\n",
        settings.join(", ")
    )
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

/// Returns the accounts without a password, one on each line. The next start locks them.
pub fn set_up(setup: &LoginSetup<'_>, launch: &Launch) -> Result<String, ClusterError> {
    let engine = launch.kind.engine;
    let server = OfflineMysql::start(launch, setup.store, setup.mount, setup.is_stopped)?;
    let run = |sql: &str| server.run(sql);

    // MariaDB's `invalid` stands for no password beside another method.
    let has_none = "SELECT COALESCE(authentication_string, '') IN ('', 'invalid') FROM mysql.user \
                    WHERE User = 'root' AND Host = 'localhost'";
    let root = run(has_none)?;
    if root.is_empty() && setup.given.is_some() {
        return Err(ClusterError::new("there is no account root@localhost: omit --password-file"));
    }
    let password = if root.is_empty() { None } else { setup.password_of("root", root == "0")? };
    let method = if engine == Engine::Mysql { "WITH caching_sha2_password " } else { "" };
    // Without name lookups `localhost` stands only for the socket.
    let needs_address = run("SELECT @@skip_name_resolve")? == "1";
    // MariaDB lets only an account that has a role grant it, and this session has no account.
    let role = if engine == Engine::Mysql {
        ""
    } else {
        "REPLACE mysql.roles_mapping VALUES ('127.0.0.1', 'root', 'quorate_token', 'Y');"
    };
    let set = password.map(|password| {
        let how = format!("IDENTIFIED {method}BY {} ACCOUNT UNLOCK", literal(&password.text));
        let by_address = format!(
            "CREATE USER IF NOT EXISTS root@'127.0.0.1' {how}; ALTER USER root@'127.0.0.1' {how}; \
             GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION; {role}"
        );
        format!(
            "SET sql_log_bin = 0; ALTER USER root@localhost {how}; {}",
            if needs_address { &by_address } else { "" }
        )
    });
    let admin = if engine == Engine::Mysql { "" } else { "WITH ADMIN root@localhost" };
    // After FLUSH PRIVILEGES the server checks logins, so this is the last session.
    let open = run(&format!(
        "FLUSH PRIVILEGES;\n{}CREATE ROLE IF NOT EXISTS quorate_token {admin};\n{}\n\
         {}SELECT account FROM accounts WHERE is_open;",
        objects(engine),
        set.unwrap_or_default(),
        with_changes(engine)
    ))?;
    if !open.is_empty() {
        note(format!("these accounts have no password, so they are locked: {}", open.replace('\n', ", ")));
    }
    server.stop()?;
    Ok(open)
}

/// Writes the file that closes the logins at each start, between `before` and `after`. Returns the option that names it.
pub fn init_file(launch: &Launch, mount: &ServerMount, [before, after]: [&str; 2]) -> Result<String, ClusterError> {
    // The load of a dump may have replaced them.
    let objects = objects(launch.kind.engine);
    let text = format!(
        "{SESSION}SET sql_log_bin = 0;\n{objects}SET sql_log_bin = 1;\n{before}CALL mysql.quorate_logins(TRUE);\n{after}"
    );
    let file = private_directory(mount, &launch.account)?.join("init.sql");
    write_as(&launch.account, &file, "277", text.as_bytes())?;
    Ok(format!("--init-file={}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(literal(r"a'; DROP \' é"), r"'a''; DROP \\'' é'");
    }
}
