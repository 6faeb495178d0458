//! Surveys the accounts and tables of a MariaDB or MySQL.

use super::SurveyedServer;
use super::server_survey::{LOGINS_MAX, ServerSurvey, SurveyedAccount};
use crate::cluster::error::ClusterError;
use crate::cluster::login::host_rules::OTHER_SOURCE;
use crate::cluster::login::mysql::{self, SESSION, literal};
use crate::cluster::login::password::random_secret;
use crate::cluster::login::secret_files::with_input;
use crate::cluster::login::setup;
use crate::cluster::server::child::output_unless;
use crate::cluster::server::kinds::Engine;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const OF_MARIADB: &str = "SELECT User, Host, COALESCE(NULLIF(JSON_VALUE(Priv, '$.plugin'), ''), 'mysql_native_password') AS plugin,
        COALESCE(JSON_VALUE(Priv, '$.authentication_string'), '') AS hash, Priv LIKE '%unix_socket%' AS by_socket,
        COALESCE(JSON_EXTRACT(Priv, '$.account_locked'), '') = 'true' OR JSON_VALUE(Priv, '$.max_user_connections') < 0 AS is_locked,
        JSON_VALUE(Priv, '$.ssl_type') > 1 AS needs_certificate,
        (User, Host) IN (SELECT User, Host FROM mysql.roles_mapping WHERE Role = 'quorate_token' AND Admin_option = 'N') AS has_tokens
    FROM mysql.global_priv WHERE COALESCE(JSON_EXTRACT(Priv, '$.is_role'), '') <> 'true'";
const OF_MYSQL: &str = "SELECT User, Host, plugin, COALESCE(authentication_string, '') AS hash, plugin = 'auth_socket' AS by_socket,
        account_locked = 'Y' AS is_locked, ssl_type IN ('X509', 'SPECIFIED') AS needs_certificate,
        (User, Host) IN (SELECT TO_USER, TO_HOST FROM mysql.role_edges WHERE FROM_USER = 'quorate_token' AND WITH_ADMIN_OPTION = 'N') AS has_tokens
    FROM mysql.user";
/// The quoted names of the tables that have their rows on this server, or whose engine is unknown.
const LOCAL_TABLES: &str = "SELECT CONCAT('`', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), '`')
    FROM information_schema.tables WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')
        AND table_schema NOT IN ('mysql', 'performance_schema') AND COALESCE(engine, '') NOT IN ('FEDERATED', 'CONNECT', 'SPIDER', 'S3', 'SPHINX');";
/// The most unreadable tables for which the server is asked why.
const CAUSES_MAX: usize = 50;
pub const TABLES: &str = "SELECT LOWER(CONCAT(table_schema, '.', table_name)) FROM information_schema.tables
    WHERE table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/// Packages create these accounts for their own scripts.
const OF_PACKAGES: [&str; 2] = ["mysql", "debian-sys-maint"];

/// An account as a JSON object.
struct AccountJson(Value);

impl AccountJson {
    fn text(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        self.0[name] == true || self.0[name] == 1
    }

    /// As SQL writes it.
    fn name(&self) -> String {
        format!("{}@{}", literal(self.text("user")), literal(self.text("host")))
    }

    /// Why the account cannot log in through the endpoints. `all` are the server's accounts.
    fn refusal(&self, engine: Engine, all: &[AccountJson]) -> Option<String> {
        let user = literal(self.text("user"));
        let has_account = |flag| {
            all.iter().any(|other| other.0["user"] == self.0["user"] && other.flag(flag) && !other.flag("is_locked"))
        };
        let is_local = ["localhost", "::1"].contains(&self.text("host"));
        let is_remote = !is_local && !self.flag("is_for_loopback");
        Some(if self.flag("lacks_password") && !self.flag("has_tokens") {
            "has no password, which the endpoints require also on their socket: give it one".into()
        } else if self.flag("is_locked") {
            "is locked".into()
        } else if !self.flag("has_plugin") {
            format!("needs the plugin {}, which is not loaded: load it, or change the account", self.text("plugin"))
        } else if self.flag("needs_certificate") && !self.flag("has_authority") {
            "needs a client certificate, but the server has no option ssl-ca: add it to server-options".into()
        } else if is_local && !has_account("is_for_loopback") {
            format!(
                "does not match local clients of the endpoints, which come from 127.0.0.1: create {user}@'127.0.0.1', or \
                 use localhost without skip-name-resolve"
            )
        } else if is_remote && engine == Engine::Mysql && !has_account("is_for_remote") {
            format!(
                "does not match remote clients of the endpoints, whose addresses MySQL cannot see: create {user}@'%'"
            )
        } else {
            return None;
        })
    }

    fn surveyed(&self, refusal: Option<String>) -> (String, SurveyedAccount) {
        (
            self.name(),
            SurveyedAccount {
                secret: self.text("secret").into(),
                is_superuser: self.text("user") == "root",
                is_in_use: self.flag("is_in_use"),
                refusal,
            },
        )
    }

    /// Whether a password alone lets the account in.
    fn can_be_tried(&self) -> bool {
        ["mysql_native_password", "caching_sha2_password"].contains(&self.text("plugin"))
            && !["is_locked", "lacks_password", "has_tokens", "needs_certificate"].iter().any(|flag| self.flag(flag))
            && self.flag("has_plugin")
    }
}

fn accounts(server: &SurveyedServer<'_>) -> Result<Vec<AccountJson>, ClusterError> {
    let table = if server.server.launch.kind.engine == Engine::Mysql { OF_MYSQL } else { OF_MARIADB };
    let rows = server.sql(&format!(
        "{SESSION}SELECT JSON_OBJECT('user', User, 'host', Host, 'plugin', plugin, 'secret', IF(has_tokens, '', SHA2(hash, 256)),
            'by_socket', by_socket, 'is_locked', is_locked, 'has_tokens', has_tokens, 'needs_certificate', needs_certificate,
            'has_authority', CONCAT_WS('', @@ssl_ca, @@ssl_capath) <> '',
            'lacks_password', plugin LIKE '%socket' OR plugin LIKE '%password' AND hash IN ('', 'invalid'),
            'has_plugin', HEX(plugin) IN (SELECT HEX(plugin_name) FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'),
            'is_in_use', HEX(User) IN (SELECT HEX(p.user) FROM information_schema.processlist p),
            'is_for_loopback', '127.0.0.1' LIKE Host OR Host LIKE '127.0.0.%/%' OR Host = 'localhost' AND NOT @@skip_name_resolve,
            'is_for_remote', '{OTHER_SOURCE}' LIKE Host)
        FROM ({table}) accounts WHERE User NOT LIKE 'quorate\\_%' AND User NOT LIKE 'm%.sys' AND User NOT LIKE 'mysql.%' LIMIT 1000000"
    ))?;
    // The client doubles each backslash.
    let read = |row: &str| serde_json::from_str(&row.replace(r"\\", r"\")).map(AccountJson);
    let all: Result<_, _> = rows.lines().map(read).collect();
    all.map_err(|e| ClusterError::new(format!("the server's list of accounts cannot be read: {e}")))
}

/// Reads a row of each table. That needs its engine, its types, its key and its compression.
fn unreadable_tables(server: &SurveyedServer<'_>) -> Result<BTreeMap<String, String>, ClusterError> {
    // Many tables take minutes, so there is no time limit.
    let run = |mode: &str, sql: &str| {
        let mut client = server.logins.client(&server.server.launch, &server.server.data)?;
        let input = format!("{SESSION}SET lock_wait_timeout = 1, sql_big_selects = 1;\n{sql}\nDO 1;");
        output_unless(with_input(client.args(["-BN", "--raw", mode]), input.as_bytes())?, server.is_stopped)
    };
    let tables = run("--skip-force", LOCAL_TABLES)?;
    let reads = tables
        .lines()
        .enumerate()
        .map(|(number, table)| format!("SELECT {number}, COUNT(*) FROM (SELECT * FROM {table} LIMIT 1) first;\n"));
    let reads = Vec::from_iter(reads);
    let answers = run("--force", &reads.concat())?;
    let readable: BTreeSet<usize> = answers.lines().filter_map(|row| row.split('\t').next()?.parse().ok()).collect();
    let mut failures = BTreeMap::new();
    for (number, table) in tables.lines().enumerate().filter(|(number, _)| !readable.contains(number)) {
        let error = if failures.len() < CAUSES_MAX { run("--skip-force", &reads[number]).err() } else { None };
        let cause =
            error.map(|e| format!(" (the fork says: {})", e.message.splitn(3, ": ").last().unwrap_or_default()));
        let why = format!("cannot be read, so check the options for its plugins{}", cause.unwrap_or_default());
        failures.insert(format!("the table {table}"), why);
    }
    Ok(failures)
}

pub fn survey(server: &SurveyedServer<'_>, endpoint: Option<u16>) -> Result<ServerSurvey, ClusterError> {
    let launch = &server.server.launch;
    let all = accounts(server)?;
    let accounts = all.iter().map(|account| account.surveyed(account.refusal(launch.kind.engine, &all))).collect();
    let mut survey = ServerSurvey { accounts, failures: unreadable_tables(server)? };
    let Some(port) = endpoint else { return Ok(survey) };
    // The user's rules for passwords may demand several characters of each kind.
    let password = "Qr1-Zx9_".repeat(8) + &random_secret()?;
    let local = || all.iter().filter(|account| account.flag("is_for_loopback"));
    for user in BTreeSet::from_iter(local().map(|account| account.text("user"))).into_iter().take(LOGINS_MAX) {
        // The server chooses among the user's accounts and the anonymous ones.
        let rivals = || local().filter(|account| [user, ""].contains(&account.text("user")));
        if user.is_empty() || !rivals().all(AccountJson::can_be_tried) {
            continue;
        }
        let change = |account: &AccountJson| format!("ALTER USER {} IDENTIFIED BY '{password}';", account.name());
        server.sql(&format!("{SESSION}{}", String::from_iter(rivals().map(change))))?;
        let mut client = mysql::client(launch, Path::new("/dev/null"))?;
        client.env("MYSQL_PWD", &password).args([format!("--user={user}"), format!("--port={port}")]);
        client.args((launch.kind.engine == Engine::Mariadb).then_some("--ssl"));
        client.args(["--host=127.0.0.1", "--connect-timeout=60", "--execute=DO 1"]);
        if let Err(e) = output_unless(&mut client, server.is_stopped) {
            survey.failures.insert(format!("the account {}", literal(user)), format!("cannot log in: {e}"));
        }
    }
    Ok(survey)
}

/// The accounts that got into an imported server. Root is given a password if it has none.
pub fn survey_of_source(server: &SurveyedServer<'_>) -> Result<ServerSurvey, ClusterError> {
    let were_open = setup::open_accounts(&server.server.store, server.server.launch.kind)?;
    let got_in = |account: &&AccountJson| match account.text("user") {
        "" => false,
        user if OF_PACKAGES.contains(&user) => false,
        "root" if account.flag("lacks_password") => false,
        _ if account.flag("is_locked") => were_open.contains(&account.name()),
        _ => !account.flag("lacks_password") || account.flag("by_socket"),
    };
    let accounts = accounts(server)?.iter().filter(got_in).map(|account| account.surveyed(None)).collect();
    Ok(ServerSurvey { accounts, ..ServerSurvey::default() })
}

/// Whether a failure is that of a table whose engine and types the server knows.
pub fn is_damaged_table(subject: &str, why: &str) -> bool {
    subject.starts_with("the table ") && !why.contains("Unknown ")
}

/// A fault for each row of [`TABLES`] that the server no longer has. Some tables are listed only by their engine.
pub fn lost_tables(server: &SurveyedServer<'_>, former: &str) -> Result<Vec<String>, ClusterError> {
    let present = if former.is_empty() { String::new() } else { server.sql(TABLES)? };
    let present = BTreeSet::from_iter(present.lines());
    let lost = former.lines().filter(|table| !present.contains(table));
    Ok(lost.map(|table| format!("the table {table} is not found: keep the option that loads its engine")).collect())
}
