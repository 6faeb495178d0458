//! Surveys the roles, databases and libraries of a PostgreSQL.

use super::SurveyedServer;
use super::server_survey::{LOGINS_MAX, ServerSurvey, SurveyedAccount};
use crate::cluster::error::ClusterError;
use crate::cluster::indexes;
use crate::cluster::login::hba_logins::{PostgresRole, Rules};
use crate::cluster::login::password::random_secret;
use crate::cluster::login::{hba, setup};
use crate::cluster::server::child::{output, output_unless};
use serde_json::Value;
use std::process::Command;

/// A line of JSON for each role that may log in.
const ROLES: &str = "SET statement_timeout = 0; SET client_encoding = 'UTF8';
    SELECT to_jsonb(role) FROM (SELECT rolname AS name, rolreplication AS replicates, left(rolpassword, 3) AS password,
        sha256(convert_to(rolpassword, 'UTF8')) AS secret, NOT rolcanlogin OR rolvaliduntil < now() OR rolconnlimit = 0 AND NOT rolsuper AS is_locked,
        oid = 10 AS is_superuser, oid IN (SELECT usesysid FROM pg_stat_activity) AS is_in_use,
        ARRAY(SELECT datname FROM pg_database d WHERE datallowconn AND datconnlimit NOT IN (0, -2)
            AND has_database_privilege(r.oid, d.oid, 'CONNECT') ORDER BY datdba <> r.oid, d.oid DESC) AS databases,
        ARRAY(WITH RECURSIVE granted (id) AS (SELECT r.oid UNION SELECT roleid FROM pg_auth_members JOIN granted ON member = id)
            SELECT pg_get_userbyid(id) FROM granted) AS groups
    FROM pg_authid r WHERE rolname !~ '^(pg|quorate)_' AND (rolcanlogin OR rolpassword IS NOT NULL) ORDER BY oid) role";
/// Prints a JSON object with the error of each library that cannot be loaded. Some refuse to be loaded late, which is not a fault.
const LIBRARIES: &str = "DO $$ DECLARE library text; failed jsonb = '{}'; BEGIN
        FOR library IN SELECT DISTINCT probin FROM pg_proc WHERE probin IS NOT NULL AND oid >= 16384 LOOP
            BEGIN EXECUTE format('LOAD %L', library);
            EXCEPTION WHEN OTHERS THEN
                IF SQLERRM !~ 'preload' THEN failed = failed || jsonb_build_object(library, SQLERRM); END IF;
            END;
        END LOOP;
        PERFORM set_config('quorate.failed', failed::text, false);
    END $$; SHOW quorate.failed";

const CRON_LOGS_IN: &str = "SELECT setting = 'off' FROM pg_settings WHERE name = 'cron.use_background_workers'";

fn parse(json: &str) -> Result<Value, ClusterError> {
    serde_json::from_str(json).map_err(|e| ClusterError::new(format!("PostgreSQL's answer cannot be read: {e}")))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(text).collect()
}

fn roles(server: &SurveyedServer<'_>) -> Result<Vec<(PostgresRole, SurveyedAccount)>, ClusterError> {
    let read = |line| {
        let row = parse(line)?;
        let role = PostgresRole {
            name: text(&row["name"]),
            groups: texts(&row["groups"]),
            databases: texts(&row["databases"]),
            replicates: row["replicates"] == true,
            has_password: !row["password"].is_null(),
            has_md5_password: row["password"] == "md5",
        };
        let refusal = (row["is_locked"] == true).then(|| "is locked or has expired".into());
        Ok((
            role,
            SurveyedAccount {
                secret: text(&row["secret"]),
                is_superuser: row["is_superuser"] == true,
                is_in_use: row["is_in_use"] == true,
                refusal,
            },
        ))
    };
    server.sql(ROLES)?.lines().map(read).collect()
}

pub fn survey(server: &SurveyedServer<'_>, endpoint: Option<u16>) -> Result<ServerSurvey, ClusterError> {
    let mut survey = ServerSurvey::default();
    let rules = Rules::parse(&server.logins.user_rules());
    let mut logins = Vec::new();
    for (role, mut account) in roles(server)? {
        account.refusal = account.refusal.or_else(|| rules.refusal_at_endpoints(&role));
        if let Some(database) = rules.database_for_password(&role).filter(|_| account.refusal.is_none()) {
            logins.push((role.name.clone(), database.to_owned()));
        }
        survey.accounts.insert(role.name, account);
    }
    for database in indexes::databases(&server.sql(indexes::DATABASES)?)? {
        match server.logins.sql_in(&server.server.launch, &database, LIBRARIES, server.is_stopped) {
            Ok(failed) => {
                for (library, why) in parse(&failed)?.as_object().into_iter().flatten() {
                    let why = format!("is needed by the database {database}, so install it ({})", text(why));
                    survey.failures.insert(format!("the library {library}"), why);
                }
            }
            Err(e) => _ = survey.failures.insert(format!("the database {database}"), format!("cannot be opened: {e}")),
        }
    }
    if server.sql("SELECT pg_is_in_recovery()")? == "t" {
        survey.failures.insert("the server".into(), "takes no writes because of the file standby.signal".into());
    } else if let Some(port) = endpoint {
        let password = replace_passwords(server)?;
        logins.retain(|(_, database)| !survey.failures.contains_key(&format!("the database {database}")));
        for (role, database) in logins.iter().take(LOGINS_MAX) {
            if let Err(e) = log_in(server, port, role, &password, database) {
                survey.failures.insert(format!("the account {role}"), format!("cannot log in: {e}"));
            }
        }
    }
    Ok(survey)
}

/// The roles that got into an imported server under its own `pg_hba.conf`, and the faults of those rules.
pub fn survey_of_source(
    server: &SurveyedServer<'_>,
    rules: &[u8],
) -> Result<(ServerSurvey, Vec<String>), ClusterError> {
    let rules = Rules::parse(&hba::from_bytes(rules));
    if rules.need_no_password() && server.sql(CRON_LOGS_IN)? == "t" {
        return Err(ClusterError::new(
            "the jobs of pg_cron could not log in any more, because `trust` and `peer` rules do not apply: add \
             `-c cron.use_background_workers=on` to server-options",
        ));
    }
    let mut roles = roles(server)?;
    roles.retain(|(role, _)| {
        rules.admits_directly(role, || output(Command::new("id").args(["--", &role.name])).is_ok())
    });
    // A superuser without a password gets one from `serve`, as in a new database.
    let gets_password = !setup::open_accounts(&server.server.store, server.server.launch.kind)?.is_empty();
    let affected =
        roles.iter().filter(|(_, account)| account.refusal.is_none() && !(account.is_superuser && gets_password));
    let mut faults = rules.trust_faults(&Vec::from_iter(affected.map(|(role, _)| role)));
    faults.extend(rules.file_faults());
    let accounts = roles.into_iter().map(|(role, account)| (role.name, account)).collect();
    Ok((ServerSurvey { accounts, ..ServerSurvey::default() }, faults))
}

/// Fails unless the server's log reaches this position of its source.
pub fn check_position(server: &SurveyedServer<'_>, position: &str) -> Result<(), ClusterError> {
    match &*server.sql(&format!("SELECT pg_current_wal_insert_lsn() >= '{position}'"))? {
        "t" => Ok(()),
        _ => Err(ClusterError::new(format!("the copy lacks the old server's commits up to {position}"))),
    }
}

/// Gives all roles that have a password the same new one. A SCRAM hash does not depend on the role's name.
fn replace_passwords(server: &SurveyedServer<'_>) -> Result<String, ClusterError> {
    let password = random_secret()?;
    let sql = format!(
        "SET ROLE NONE; SET default_transaction_read_only = off; SET statement_timeout = 0;
        SET password_encryption = 'scram-sha-256'; ALTER ROLE CURRENT_USER PASSWORD '{password}';
        UPDATE pg_authid SET rolpassword = (SELECT rolpassword FROM pg_authid WHERE rolname = current_user)
        WHERE rolpassword IS NOT NULL"
    );
    server.sql(&sql)?;
    Ok(password)
}

fn log_in(
    server: &SurveyedServer<'_>,
    port: u16,
    role: &str,
    password: &str,
    database: &str,
) -> Result<(), ClusterError> {
    let mut psql = server.server.launch.psql()?;
    psql.envs([("PGUSER", role), ("PGPASSWORD", password), ("PGDATABASE", database), ("PGCONNECT_TIMEOUT", "60")]);
    psql.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-c", "SELECT"]);
    let without_address = |e: ClusterError| ClusterError::new(e.message.rsplit("failed: ").next().unwrap_or_default());
    output_unless(&mut psql, server.is_stopped).map(drop).map_err(without_address)
}
