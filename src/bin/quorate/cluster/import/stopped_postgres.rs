//! Copies the directory of a stopped PostgreSQL, with all that its links lead to.

use super::copier::Copier;
use super::copy::CopyPass;
use super::{DatabaseImport, includes};
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::child::{output, output_unless};
use crate::cluster::server::kinds::POSTGRES;
use crate::cluster::server::programs::Programs;
use crate::cluster::server::{options, settings};
use crate::server_files::is_shut_down;
use std::fs;
use std::path::{Path, PathBuf};

/// `named` has the data, or only the configuration files as on Debian.
pub fn copy(import: &DatabaseImport<'_>, named: &Path) -> Result<(), ClusterError> {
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
        false => Err(ClusterError::new(format!(
            "{}: its server is running, is a replica, or was not stopped cleanly; stop it, or specify a running server as \
             postgresql://USER@HOST:PORT. A replica must be promoted first",
            data.display()
        ))),
    };
    check_stopped()?;

    // A server that has never run has no such file.
    let last_start =
        shlex::split(&String::from_utf8_lossy(&read("postmaster.opts").unwrap_or_default())).unwrap_or_default();
    let last_start = last_start.get(1..).unwrap_or_default();
    let of_debian = Path::new("/etc/postgresql").join(&version).join(data.file_name().unwrap_or_default());
    let mut files = Vec::from([named, &of_debian].map(|directory| directory.join("postgresql.conf")));
    // The last start of a directory that was copied here names the files of the original.
    let ran_here = options::value_of(last_start, "D")
        .is_none_or(|path| Path::new(&path).canonicalize().is_ok_and(|it| it == data));
    if let Some(file) = options::value_of(last_start, "config-file") {
        files.insert(if named == data && ran_here { 0 } else { 1 }, file.into());
    }
    let config = files.into_iter().find(|file| file.is_file());
    let config = config.ok_or_else(|| {
        ClusterError::new(format!(
            "{}: has no postgresql.conf; specify the directory that contains it",
            named.display()
        ))
    })?;
    let config_directory = config.parent().unwrap_or(named);
    let mut given = options::parse(last_start);
    // Those of an earlier run on a volume name files that are gone.
    given
        .retain(|option| option.name.len() > 1 && option.name != "config-file" && !data.join("quorate.paths").exists());

    Copier::start(import.account, &data, &import.data())?.pass(CopyPass::Last, import.is_stopped)?;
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
    includes::bring_along(import, &config)?;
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
    named.map(PathBuf::from).ok_or_else(|| {
        ClusterError::new(format!(
            "{}: does not set data_directory; specify the data directory instead",
            file.display()
        ))
    })
}

fn copy_tablespaces(import: &DatabaseImport<'_>, data: &Path, version: &str) -> Result<(), ClusterError> {
    // Servers of other versions may share a tablespace's directory.
    let script = r#"umask 077; mkdir "$2/pg_tblspc"; for oid in $(ls "$0/pg_tblspc"); do
        mkdir "$3/$oid"; cp -rL "$0/pg_tblspc/$oid/PG_$1"_* "$3/$oid"; ln -s "$3/$oid" "$2/pg_tblspc"; done"#;
    let mut shell = import.account.command(Path::new("sh"));
    shell.args(["-ec", script]).arg(data).arg(version).args([import.data(), import.tablespaces()]);
    output_unless(&mut shell, import.is_stopped).map(drop)
}
