//! Copies the directory of a stopped server, with all that its links lead to.

use super::DatabaseImport;
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::child::{output, output_unless};
use crate::cluster::server::kinds::{POSTGRES, ServerKind};
use crate::cluster::server::programs::Programs;
use crate::cluster::server::{options, settings};
use crate::context::warn;
use crate::server_files::is_shut_down;
use rustix::fs::{FlockOperation, fcntl_lock};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

impl DatabaseImport<'_> {
    /// The server's account copies, so that no link in its directory gives it a file of root.
    fn copy_files(&self, from: &Path, to: &Path) -> Result<(), ClusterError> {
        let script = r#"umask 077; mkdir -p "$1"; find "$0/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name pg_tblspc ! -xtype s \
            ! -name '*.pid' ! -xtype l \( -readable -o ! -user root -o -type d \) -exec cp -rL -t "$1" {} +"#;
        let copied = output_unless(
            self.account.command(Path::new("sh")).args(["-ec", script]).args([from, to]),
            self.is_stopped,
        );
        copied.map(drop).map_err(|e| {
            ClusterError::new(format!(
                "{e}; the volume needs room, and the account in --user must be able to read all files"
            ))
        })
    }
}

fn still_runs(data: &Path, other_way: &str) -> ClusterError {
    ClusterError::new(format!("{}: its server runs, or was not stopped cleanly; stop it{other_way}", data.display()))
}

/// `named` has the data, or only the configuration files as on Debian.
pub fn copy_postgres(import: &DatabaseImport<'_>, named: &Path) -> Result<(), ClusterError> {
    let data = if named.join("PG_VERSION").exists() { named.into() } else { data_directory(named)? };
    let read = |name| fs::read(data.join(name)).map_err(at_path(&data.join(name)));
    let version = String::from_utf8_lossy(&read("PG_VERSION")?).trim().to_owned();
    let programs = Programs::for_version(&POSTGRES, import.bindir, Some(&version))?;
    let control = read("global/pg_control")?;
    let check_stopped = || match is_shut_down(&control)
        && !data.join("postmaster.pid").exists()
        && read("global/pg_control")? == control
    {
        true => Ok(()),
        false => Err(still_runs(
            &data,
            ", or name a running one as postgresql://USER@HOST:PORT. A standby must be promoted first",
        )),
    };
    check_stopped()?;

    // A server that has never run has no such file.
    let last_start =
        shlex::split(&String::from_utf8_lossy(&read("postmaster.opts").unwrap_or_default())).unwrap_or_default();
    let last_start = last_start.get(1..).unwrap_or_default();
    let of_debian = Path::new("/etc/postgresql").join(&version).join(data.file_name().unwrap_or_default());
    let usual = [named, &of_debian].map(|directory| directory.join("postgresql.conf"));
    let config = options::value_of(last_start, "config-file")
        .map(PathBuf::from)
        .into_iter()
        .chain(usual)
        .find(|file| file.is_file());
    let config = config.ok_or_else(|| {
        ClusterError::new(format!("{}: has no postgresql.conf; name the directory that has it", named.display()))
    })?;
    let config_directory = config.parent().unwrap_or(named);
    let mut given = options::parse(last_start);
    // Those of an earlier run on a volume name files that are gone.
    given
        .retain(|option| option.name.len() > 1 && option.name != "config-file" && !data.join("quorate.paths").exists());

    import.copy_files(&data, &import.data())?;
    copy_tablespaces(import, &data, &version)?;
    let copy = |from: &Path, name| {
        output(import.account.command(Path::new("cp")).arg("-rLfT").arg(from).arg(import.data().join(name)))
    };
    copy(&config, "postgresql.conf")?;
    for (setting, name) in [("hba_file", "pg_hba.conf"), ("ident_file", "pg_ident.conf")] {
        let mut ask = import.account.command(programs.server());
        ask.arg("-D")
            .arg(config_directory)
            .arg(format!("--config_file={}", config.display()))
            .args(given.iter().flat_map(|option| &option.words));
        copy(Path::new(&output(ask.arg(format!("--data_directory={}", data.display())).args(["-C", setting]))?), name)?;
    }
    if config_directory != data {
        let included = r#"cd "$0"; for name in *.conf *.d; do [ ! -e "$name" ] || [ -e "$1/$name" ] || cp -rL -- "$name" "$1"; done"#;
        output(
            import.account.command(Path::new("sh")).args(["-ec", included]).arg(config_directory).arg(import.data()),
        )?;
    }
    import.in_data("cat >>postgresql.auto.conf", &settings::lines(&given))?;
    import.untie_settings()?;
    // It fails if a file that the settings include is missing.
    output(import.account.command(programs.server()).arg("-D").arg(import.data()).args(["-C", "port"]))?;
    check_stopped()
}

fn data_directory(of_config: &Path) -> Result<PathBuf, ClusterError> {
    let file = of_config.join("postgresql.conf");
    let text = String::from_utf8_lossy(&fs::read(&file).map_err(at_path(&file))?).into_owned();
    let named =
        text.lines().rev().find_map(|line| line.trim_start().strip_prefix("data_directory")?.split('\'').nth(1));
    named
        .map(PathBuf::from)
        .ok_or_else(|| ClusterError::new(format!("{}: sets no data_directory; name that directory", file.display())))
}

fn copy_tablespaces(import: &DatabaseImport<'_>, data: &Path, version: &str) -> Result<(), ClusterError> {
    // Servers of other versions may share a tablespace's directory.
    let script = r#"umask 077; mkdir "$2/pg_tblspc"; for oid in $(ls "$0/pg_tblspc"); do
        mkdir "$3/$oid"; cp -rL "$0/pg_tblspc/$oid/PG_$1"_* "$3/$oid"; ln -s "$3/$oid" "$2/pg_tblspc"; done"#;
    let mut shell = import.account.command(Path::new("sh"));
    shell.args(["-ec", script]).arg(data).arg(version).args([import.data(), import.tablespaces()]);
    output_unless(&mut shell, import.is_stopped).map(drop)
}

pub fn copy_mysql(import: &DatabaseImport<'_>, data: &Path, kind: &'static ServerKind) -> Result<(), ClusterError> {
    let programs = Programs::for_version(kind, import.bindir, None)?;
    // The server locks these files, so it cannot start during the copy.
    let locks: Vec<File> =
        ["ibdata1", "aria_log_control"].iter().filter_map(|name| File::open(data.join(name)).ok()).collect();
    locks
        .iter()
        .try_for_each(|file| fcntl_lock(file, FlockOperation::NonBlockingLockShared))
        .map_err(|_| still_runs(data, ""))?;
    let link = output(Command::new("find").arg("-L").arg(data).args(["-name", "*.isl", "-print", "-quit"]))?;
    if !link.is_empty() {
        return Err(ClusterError::new(format!(
            "{link}: the table has a DATA DIRECTORY; move it into the data directory first"
        )));
    }
    if !["ib_logfile0", "#innodb_redo"].iter().any(|log| data.join(log).exists()) {
        return Err(ClusterError::new(format!(
            "{}: has no redo log; move it there from innodb_log_group_home_dir first",
            data.display()
        )));
    }
    import.copy_files(data, &import.data())?;
    // The list of binary logs may name the old directory, from which the server would delete them.
    import.in_data(r"find . -maxdepth 1 -type f -name '*.index' -exec sed -i 's|^.*/|./|' {} +", "")?;
    let defaults = output(Command::new(programs.server()).arg("--print-defaults"))?;
    let words: Vec<&str> = defaults.split_whitespace().filter(|word| word.starts_with("--")).collect();
    let names = Vec::from_iter(options::parse(&words).into_iter().map(|option| option.name)).join(", ");
    let here = if names.is_empty() { names } else { format!(". Those of this machine set {names}") };
    warn(format!(
        "the server will read no option file: give `quorate serve` the options that it needs after `--`{here}"
    ));
    Ok(())
}
