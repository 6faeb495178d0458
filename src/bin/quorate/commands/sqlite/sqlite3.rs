//! Hands a terminal over to SQLite's own shell, for the dot commands that the built-in one lacks.
//!
//! That shell prints the rows of a statement before its commit, so it is not the one that the command starts with.

use super::SqliteArguments;
use super::sqlite_calls;
use crate::cli_error::{CliError, at_path};
use crate::context::{Context, note};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

pub struct Sqlite3 {
    program: PathBuf,
    extension: PathBuf,
}

impl Sqlite3 {
    /// None unless it is installed and the extension lies beside this program.
    pub fn find() -> Option<Sqlite3> {
        let own = std::env::current_exe().ok()?;
        let beside = ["libquorate_sqlite.so", "examples/libquorate_sqlite.so"].map(|name| own.with_file_name(name));
        let extension = beside.into_iter().find(|file| file.is_file())?;
        let directories = std::env::var_os("PATH")?;
        let mut programs = std::env::split_paths(&directories).map(|directory| directory.join("sqlite3"));
        Some(Sqlite3 { program: programs.find(|file| file.is_file())?, extension })
    }

    /// Becomes that shell, which begins with `dot_command`. It returns only if the program cannot be started.
    pub fn replace_process(&self, ctx: &Context, arguments: &SqliteArguments, dot_command: &[u8]) -> CliError {
        note("continuing in sqlite3, with a new connection; it prints the rows of RETURNING before their commit");
        let load: String = self.extension.as_os_str().as_bytes().iter().map(|byte| format!("\\{byte:03o}")).collect();
        let uri = sqlite_calls::uri(arguments.database.as_bytes());
        let open = format!(".open {uri}?vfs=quorate&pack={}&stagger={}", ctx.packs, ctx.staggers);
        let mut shell = Command::new(&self.program);
        shell.envs(ctx.key_files.first().map(|key| (crate::commands::keys::VARIABLE, key)));
        shell.env("QUORATE_VOLUME", arguments.volume.to_argument());
        shell.args(["-cmd", &format!(".load \"{load}\""), "-cmd", &open, "-cmd"]).arg(OsStr::from_bytes(dot_command));
        at_path(&self.program)(shell.exec())
    }
}
