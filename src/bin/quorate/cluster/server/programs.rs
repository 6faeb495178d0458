//! Finds one installation of a server, from which all of its programs come.

use super::child::output;
use super::kinds::{Engine, ServerKind};
use super::marker_files;
use crate::cluster::error::{ClusterError, at_path};
use quorate::{ReadTxn, Store};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where an installation keeps programs, seen from the directory of its server.
const PROGRAM_DIRECTORIES: [&str; 5] = [".", "../bin", "../sbin", "../libexec", "../scripts"];

/// An installation.
#[derive(Clone)]
pub struct Programs {
    kind: &'static ServerKind,
    server: PathBuf,
    /// The user has named the directory, so no program comes from elsewhere.
    is_named: bool,
}

impl Programs {
    /// Takes `bindir`. Without it, takes the first server that can run the stored files: from PATH, or from where
    /// distributions keep it, the newest first.
    pub fn choose(kind: &'static ServerKind, bindir: Option<&Path>, store: &Store) -> Result<Programs, ClusterError> {
        Programs::for_state(kind, bindir, &store.read()?)
    }

    /// The same for the files of any state.
    pub fn for_state(
        kind: &'static ServerKind,
        bindir: Option<&Path>,
        state: &ReadTxn,
    ) -> Result<Programs, ClusterError> {
        Programs::for_version(kind, bindir, Programs::needed_version(kind, state)?.as_deref())
    }

    /// The major version of PostgreSQL's files. The other servers have none.
    pub fn needed_version(kind: &ServerKind, state: &ReadTxn) -> Result<Option<String>, ClusterError> {
        let version = marker_files::in_state(state, &format!("{}/PG_VERSION", kind.directory))?;
        Ok(version.map(|text| String::from_utf8_lossy(&text).trim().into()))
    }

    /// The programs for files of the major version `needed`.
    pub fn for_version(
        kind: &'static ServerKind,
        bindir: Option<&Path>,
        needed: Option<&str>,
    ) -> Result<Programs, ClusterError> {
        let found = Programs::installed(kind, bindir)?;
        let mut others = Vec::new();
        for programs in found {
            let version = output(Command::new(&programs.server).arg("--version")).unwrap_or_else(|e| e.message);
            if fits(kind.engine, needed, &version) {
                return Ok(programs);
            }
            others.push(format!("{} is {version:?}", programs.server.display()));
        }
        let wanted = [kind.name].into_iter().chain(needed).collect::<Vec<_>>().join(" ");
        Err(ClusterError::new(format!(
            "the volume needs {wanted}, but {}; install it, or specify its directory with --bindir",
            others.join(", and ")
        )))
    }

    /// All installations, of any version. Fails if there is none.
    pub fn installed(kind: &'static ServerKind, bindir: Option<&Path>) -> Result<Vec<Programs>, ClusterError> {
        let servers: Vec<PathBuf> = match bindir {
            Some(named) => {
                let advice = format!("--bindir must be the directory that contains {}", kind.server);
                let real = named
                    .canonicalize()
                    .map_err(|e| ClusterError::new(format!("{}: {e}; {advice}", named.display())))?;
                find_beside(&real, kind.server).into_iter().collect()
            }
            None => usual_directories().map(|at| at.join(kind.server)).filter(|file| file.is_file()).collect(),
        };
        if servers.is_empty() {
            return Err(not_found(kind, kind.server, bindir));
        }
        Ok(servers.into_iter().map(|server| Programs { kind, server, is_named: bindir.is_some() }).collect())
    }

    /// That of PostgreSQL, or 0 if the server does not tell it.
    pub fn major_version(&self) -> u32 {
        output(Command::new(&self.server).arg("--version"))
            .ok()
            .and_then(|text| major_of(&text)?.parse().ok())
            .unwrap_or(0)
    }

    /// The first two numbers of the server's version.
    pub fn series(&self) -> Option<(u32, u32)> {
        series_of(&output(Command::new(&self.server).arg("--version")).ok()?)
    }

    /// Where the server really lies. PATH may have links to only some programs.
    pub fn directory(&self) -> Result<PathBuf, ClusterError> {
        Ok(self.server.canonicalize().map_err(at_path(&self.server))?.with_file_name(""))
    }

    /// The directory, if the user has named it.
    pub fn named_directory(&self) -> Option<PathBuf> {
        self.server.parent().filter(|_| self.is_named).map(Into::into)
    }

    pub fn server(&self) -> &Path {
        &self.server
    }

    /// A program of the installation. One that it lacks, as a client may, comes from PATH unless a directory was named.
    pub fn path(&self, program: &str) -> Result<PathBuf, ClusterError> {
        let real = self.server.canonicalize().map_err(at_path(&self.server))?;
        let directories = [self.server.parent(), real.parent()].into_iter().flatten();
        let own = directories.clone().map(|at| at.join(program)).find(|file| file.is_file());
        let own = own.or_else(|| directories.rev().find_map(|at| find_beside(at, program)));
        let mut others = usual_directories().filter(|_| !self.is_named).map(|at| at.join(program));
        let found = own.or_else(|| others.find(|file| file.is_file()));
        found.ok_or_else(|| not_found(self.kind, program, self.server.parent().filter(|_| self.is_named)))
    }
}

fn find_beside(directory: &Path, program: &str) -> Option<PathBuf> {
    let directories = PROGRAM_DIRECTORIES.iter().filter_map(|other| directory.join(other).canonicalize().ok());
    directories.map(|at| at.join(program)).find(|file| file.is_file())
}

fn usual_directories() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories: Vec<PathBuf> = std::env::split_paths(&path).filter(|at| at.is_absolute()).collect();
    let of = |version| [format!("/usr/lib/postgresql/{version}/bin"), format!("/usr/pgsql-{version}/bin")];
    for usual in (12..40).rev().flat_map(of).chain(["/usr/sbin".into(), "/usr/libexec".into()]).map(PathBuf::from) {
        if !directories.contains(&usual) {
            directories.push(usual);
        }
    }
    directories.into_iter()
}

fn not_found(kind: &ServerKind, program: &str, named: Option<&Path>) -> ClusterError {
    ClusterError::new(match named {
        Some(named) if program != kind.server => {
            format!("{}: has no {program}; install the client programs there, too", named.display())
        }
        Some(named) => {
            format!(
                "{}: has no {program}; --bindir must be the directory that contains {}",
                named.display(),
                kind.server
            )
        }
        None => format!(
            "{program} was not found: install the package {}, add it to PATH, or specify its directory with --bindir",
            kind.package
        ),
    })
}

/// The first two numbers of the first word that is a version.
pub fn series_of(text: &str) -> Option<(u32, u32)> {
    text.split_whitespace().find_map(|word| {
        let mut numbers = word.split('.').map(|number| number.parse().ok());
        numbers.next()?.zip(numbers.next()?)
    })
}

fn major_of(version: &str) -> Option<&str> {
    version.split_once("(PostgreSQL) ")?.1.split(|c: char| !c.is_ascii_digit()).next()
}

/// Whether a server that prints `version` can run files of the major version `needed`.
fn fits(engine: Engine, needed: Option<&str>, version: &str) -> bool {
    match engine {
        Engine::Postgres => {
            // A build under another name gets its chance, and refuses the files itself.
            needed.zip(major_of(version)).is_none_or(|(needed, major)| needed == major)
        }
        Engine::Mariadb => true,
        // MariaDB installs a link of that name.
        Engine::Mysql => !version.contains("MariaDB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_fits_files_of_its_own_major_version() {
        for (engine, needed, version, is_fit) in [
            (Engine::Postgres, Some("15"), "postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)", true),
            (Engine::Postgres, Some("15"), "postgres (PostgreSQL) 18.6", false),
            (Engine::Postgres, Some("19"), "postgres (PostgreSQL) 19beta1", true),
            (Engine::Postgres, None, "postgres (PostgreSQL) 18.6", true),
            (Engine::Mysql, None, "/usr/sbin/mysqld  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu", false),
            (Engine::Mysql, None, "/opt/bin/mysqld  Ver 9.6.0 for Linux on x86_64", true),
        ] {
            assert_eq!(fits(engine, needed, version), is_fit, "{version}");
        }
    }
}
