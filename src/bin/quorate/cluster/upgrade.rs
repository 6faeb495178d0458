//! Takes PostgreSQL's files to a new major version, with `pg_upgrade --link`.
//!
//! The new files grow in `postgres.next`, and share the tables with the old ones, which stay good until the new server is ready.
//! Two renames exchange the directories. After a kill before the second the upgrade is undone, and otherwise it is finished.

use super::error::ClusterError;
use super::login::secret_files::{private_directory, write_as};
use super::login::server_logins::Logins;
use super::runner::RunningServer;
use super::server::account::Account;
use super::server::child::{output, output_unless};
use super::server::kinds::{Engine, POSTGRES};
use super::server::process::Prepared;
use super::server::programs::Programs;
use super::server::server_mount::ServerMount;
use super::server::{leftovers, offline};
use crate::context::note;
use crate::server_files;
use quorate::{ConditionKind, Store};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const NEW: &str = "postgres.next";
const OLD: &str = "postgres.previous";
/// This file exists while those directories are the upgrade's.
const MARK: &str = "quorate.upgrade";
const ANALYZE_MAX: Duration = Duration::from_secs(50);

/// The options of `initdb` that must be as they were, with a tab before each.
const ASK: &str = "SELECT format('initdb\t--username=%s\t--encoding=%s\t--lc-collate=%s\t--lc-ctype=%s\t--wal-segsize=%s\t--%sdata-checksums\t', \
    session_user, pg_encoding_to_char(encoding), datcollate, datctype, pg_size_bytes(current_setting('wal_segment_size')) >> 20, \
    CASE current_setting('data_checksums') WHEN 'off' THEN 'no-' END) FROM pg_database WHERE datname = 'template0'";
/// Links all that is not PostgreSQL's own into the new directory: settings, keys, logs, tablespaces and quorate's records.
const CARRY_OVER: &str = r#"cd postgres
    for name in * .[!.]*; do case $name in
        pg_*.*) cp -alf -- "$name" "../$NEW" ;;
        PG_VERSION | base | global | postmaster.* | backup_label.old | quorate.collations) ;;
        pg_*) [ -e "../$NEW/$name" ] || cp -al -- "$name" "../$NEW" ;;
        *) [ ! -e "$name" ] || cp -alf -- "$name" "../$NEW" ;;
    esac; done"#;
/// Gives the old files their names back, unless the new ones have their place.
const SETTLE: &str = r#"[ -e postgres ] || mv -T "$OLD" postgres
    control=postgres/global/pg_control
    [ -e $control ] || mv -T $control.old $control"#;
/// Removes the files of the other version from each tablespace. It follows no link, because those of a copy lead to its origin.
const SWEEP_TABLESPACES: &str = r#"read -r version <postgres/PG_VERSION
    for link in postgres/pg_tblspc/*; do
        target=$(readlink "$link") || continue
        for part in "./${target#/*/quorate-*/files*/}"/PG_*_*; do case ${part##*/} in PG_"$version"_*) ;; *) rm -rf "$part" ;; esac; done
    done"#;
/// Prints the details that `pg_upgrade` has written into files about its failure.
const DETAILS: &str = r#"find "$NEW/pg_upgrade_output.d" -name '*.txt' -exec head -n 20 {} + \
    -o -name '*.log' -exec grep -hE -m 5 'FATAL|ERROR|unrecognized|invalid' {} + || true"#;

fn run_script(mut shell: Command, mount: &ServerMount, script: &str) -> Result<String, ClusterError> {
    output(
        shell
            .envs([("NEW", NEW), ("OLD", OLD), ("MARK", MARK)])
            .arg("-ec")
            .arg(format!("cd \"$0\"\n{script}"))
            .arg(mount.files()),
    )
}

/// The programs to which the server can be upgraded: those in `bindir`, or the newest.
pub fn target(server: &RunningServer, bindir: Option<&Path>) -> Result<Programs, ClusterError> {
    if server.launch.kind.engine != Engine::Postgres {
        return Err(ClusterError::new(
            "this command only upgrades PostgreSQL; for MariaDB and MySQL, take a snapshot, change the bindir \
             setting, and run `quorate cluster restart`",
        ));
    }
    if let Some(what) = server_files::outside(&server.store.read()?)? {
        return Err(ClusterError::new(format!(
            "{what}, so an upgrade could not be undone: move that data into the server's directory"
        )));
    }
    let present = server.launch.programs.major_version();
    let newest = Programs::installed(&POSTGRES, bindir)?.into_iter().rev().max_by_key(Programs::major_version);
    let newer = newest.filter(|newest| newest.major_version() > present).ok_or_else(|| {
        ClusterError::new(format!(
            "no PostgreSQL newer than {present} was found: install one, or specify its directory with --bindir"
        ))
    })?;
    newer.path("pg_upgrade")?;
    let mut read_settings = server.launch.account.command(newer.server());
    read_settings.arg("-D").arg(&server.data).args(&server.launch.options).args(["-C", "port"]);
    output(&mut read_settings)
        .map_err(|e| ClusterError::new(format!("the new version rejects these settings, so remove them first: {e}")))?;
    Ok(newer)
}

/// A sentence for each position of logical replication that `pg_upgrade` would discard. Since PostgreSQL 17 it keeps those of slots
/// and subscriptions. An earlier subscription also forgets its tables, and then skips all changes without an error.
/// Another sentence is for an archive that would get the log of both versions.
pub fn obstacles(logins: &Logins, server: &RunningServer) -> Result<Vec<String>, ClusterError> {
    const LOST: &str = "SELECT coalesce('subscription ' || subname, 'replication origin ' || roname)
        FROM pg_replication_origin LEFT JOIN pg_subscription ON roname = 'pg_' || oid
        WHERE subname IS NULL OR current_setting('server_version_num')::int < 170000
        UNION ALL SELECT 'logical slot ' || slot_name FROM pg_replication_slots
        WHERE slot_type = 'logical' AND NOT temporary AND current_setting('server_version_num')::int < 170000";
    let fault = |name| {
        format!(
            "the {name} would lose its position and miss changes: drop it, and create it again after the upgrade, either \
             on empty tables or while its source takes no writes"
        )
    };
    const ARCHIVES: &str = "SELECT 'the WAL archive would mix two versions: empty ' || name || ' and reload, and give it a new directory after the upgrade'
        FROM pg_settings WHERE name IN ('archive_command', 'archive_library') AND setting <> '' AND current_setting('archive_mode') <> 'off'";
    let ask = |sql| logins.sql(&server.launch, &server.data, sql);
    Ok(ask(LOST)?.lines().map(fault).chain(ask(ARCHIVES)?.lines().map(String::from)).collect())
}

pub fn is_unsettled(store: &Store) -> Result<bool, ClusterError> {
    Ok(store.read()?.file_names("")?.iter().any(|name| name == MARK))
}

/// Ends an upgrade that has worked, has failed or was cut short.
pub fn settle(mount: &ServerMount, account: &Account) -> Result<(), ClusterError> {
    run_script(Command::new("sh"), mount, SETTLE)?;
    run_script(account.command(Path::new("sh")), mount, SWEEP_TABLESPACES)?;
    run_script(Command::new("sh"), mount, r#"[ ! -e "$MARK" ] || rm -rf "$NEW" "$OLD" "$MARK"; sync ."#).map(drop)
}

/// Gives the new files up. Their server must not have become ready. Call [`settle`] next.
pub fn give_up(mount: &ServerMount) -> Result<(), ClusterError> {
    leftovers::end_servers(mount.files())?;
    run_script(
        Command::new("sh"),
        mount,
        r#"[ ! -e "$MARK" ] || [ ! -e "$OLD" ] || [ ! -e postgres ] || mv -T postgres "$NEW""#,
    )
    .map(drop)
}

/// An upgrade that a command has asked for.
#[derive(Clone)]
pub struct UpgradeOrder {
    pub programs: Programs,
    /// The snapshot that gets the state before.
    pub snapshot: String,
}

/// One upgrade of a server that has stopped.
pub struct MajorUpgrade<'a> {
    pub old: &'a RunningServer,
    pub prepared: &'a Prepared,
    pub programs: &'a Programs,
    pub mount: &'a ServerMount,
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl MajorUpgrade<'_> {
    /// Puts the new files in the place of the old ones.
    pub fn run(&self) -> Result<(), ClusterError> {
        let account = &self.old.launch.account;
        let as_server = |script| run_script(account.command(Path::new("sh")), self.mount, script);
        note(format!("upgrading to PostgreSQL {}", self.programs.major_version()));
        // The first `mkdir` fails if a user has such a directory.
        let begin =
            format!(r#"mkdir "$OLD" "$NEW"; rmdir "$OLD"; : >"$MARK"; chown {} "$NEW"; sync ."#, account.owner());
        run_script(Command::new("sh"), self.mount, &begin)?;
        let options = self.creation_options()?;
        self.create_files(&options)?;
        as_server(CARRY_OVER)?;
        self.convert(options.first()).map_err(|e| {
            let said =
                e.message.lines().filter(|line| !line.is_empty() && !line.ends_with(" ok") && !line.starts_with("---"));
            let said = said.filter(|line| !line.contains("pg_ctl")).collect::<Vec<_>>().join(" ");
            let details = as_server(DETAILS).unwrap_or_else(|e| e.message);
            ClusterError::new(format!("pg_upgrade has failed: {details} ({})", said.trim_start_matches("env failed: ")))
        })?;
        // A tablespace in the old directory has new files now.
        as_server(CARRY_OVER)?;
        run_script(Command::new("sh"), self.mount, r#"mv -T postgres "$OLD"; mv -T "$NEW" postgres; sync ."#).map(drop)
    }

    /// The first one names the superuser.
    fn creation_options(&self) -> Result<Vec<String>, ClusterError> {
        let answer = offline::single_user(self.prepared, &[], ASK, self.is_stopped)?;
        let options = answer.split('\t').skip_while(|word| !word.ends_with("initdb")).skip(1).take(6);
        // Before that version it is the default, and has no option.
        let options = options.filter(|option| *option != "--no-data-checksums" || self.programs.major_version() >= 18);
        Ok(options.map(String::from).collect())
    }

    fn create_files(&self, options: &[String]) -> Result<(), ClusterError> {
        let mut initdb = self.prepared.account().supervised(&self.programs.path("initdb")?);
        initdb.args(["--no-sync", "--auth=reject", "--locale=C"]).args(options).arg(self.mount.files().join(NEW));
        output_unless(&mut initdb, self.is_stopped).map(drop)
    }

    fn convert(&self, superuser: Option<&String>) -> Result<(), ClusterError> {
        let launch = &self.old.launch;
        let private = private_directory(self.mount, &launch.account)?;
        let rules = private.join("upgrade_hba.conf");
        write_as(&launch.account, &rules, "277", b"local all all trust\n")?;
        let of_user: Vec<_> = launch.options.iter().map(|word| word.to_string_lossy()).collect();
        let of_user =
            shlex::try_join(of_user.iter().map(AsRef::as_ref)).map_err(|e| ClusterError::new(e.to_string()))?;
        let mut command = self.prepared.account().supervised(Path::new("env"));
        command.arg("-C").arg(&private).arg(self.programs.path("pg_upgrade")?).arg("--link").args(superuser);
        for (side, programs, data, more) in [
            ("old", &launch.programs, self.old.data.clone(), ""),
            ("new", self.programs, self.mount.files().join(NEW), "--archive_mode=off"),
        ] {
            let [data, rules] = [&data, &rules].map(|path| path.display());
            command.arg(format!("--{side}-bindir")).arg(programs.directory()?);
            command.arg(format!("--{side}-datadir={data}"));
            // A shell reads them twice, the first time within double quotes.
            let options = format!(
                "{of_user} --data_directory={data} --hba_file={rules} --ssl=off --logging_collector=off {more}"
            );
            let escaped =
                ["\\", "\"", "$", "`"].iter().fold(options, |text, sign| text.replace(sign, &format!("\\{sign}")));
            command.arg(format!("--{side}-options={escaped}"));
        }
        output_unless(&mut command, self.is_stopped).map(drop)
    }
}

/// The steps that are left to the user after an upgrade.
pub fn follow_up(logins: &Logins, server: &RunningServer) -> Vec<String> {
    const ARCHIVE: &str = "SELECT 'the WAL is that of a new server: give its archive a new directory, and take a new base backup' \
        WHERE current_setting('archive_mode') <> 'off';";
    let steps = logins.sql(&server.launch, &server.data, ARCHIVE);
    let steps = steps.unwrap_or_else(|e| format!("cannot check whether the log is archived: {e}"));
    let health = server.store.volume().own_health();
    let outdated = health.condition(ConditionKind::IndexesOutdated).map(|condition| condition.cause.clone());
    let statistics = analyze(logins, server)
        .map_err(|e| format!("queries may be slow until you run `vacuumdb --all --analyze-only`: {e}"));
    steps.lines().map(String::from).chain(outdated).chain(statistics.err()).collect()
}

/// Gives the planner the statistics that the upgrade has not kept, rough ones first.
fn analyze(logins: &Logins, server: &RunningServer) -> Result<(), ClusterError> {
    let launch = &server.launch;
    let mut vacuumdb = launch.account.command(&launch.programs.path("vacuumdb")?);
    vacuumdb.env("PGOPTIONS", "--synchronous_commit=local --statement_timeout=0");
    vacuumdb
        .args(["--all", "--analyze-in-stages", "--maintenance-db"])
        .arg(logins.conninfo(launch.port)? + " dbname=postgres");
    vacuumdb.args((launch.programs.major_version() >= 18).then_some("--missing-stats-only"));
    let end = Instant::now() + ANALYZE_MAX;
    output_unless(&mut vacuumdb, &|| Instant::now() > end).map(drop)
}
