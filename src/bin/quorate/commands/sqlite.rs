//! The command `sqlite`. A build without the feature `sqlite` has only its help and arguments.

#[cfg(feature = "sqlite")]
mod rows;
#[cfg(feature = "sqlite")]
mod sqlite3;
#[cfg(feature = "sqlite")]
pub mod sqlite_calls;
#[cfg(feature = "sqlite")]
mod statements;

use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use std::path::PathBuf;

/// Run SQL on a SQLite database in the volume, or open a shell
#[derive(clap::Args)]
#[command(after_help = examples(&[
    r#"quorate sqlite db app.db "CREATE TABLE notes(text)""#,
    "quorate sqlite db app.db --export copy.db",
]))]
pub struct SqliteArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The database's file name in the volume. It is created if it does not exist
    #[arg(value_name = "DB", value_parser = parse::name)]
    database: String,
    /// The statements to run [default: read from standard input]
    #[arg(group = "work")]
    sql: Option<String>,
    /// Replace the database with a copy of this file, which may be in WAL mode and in use
    #[arg(long, value_name = "FILE", group = "work")]
    import: Option<PathBuf>,
    /// Write the database to this file, even while the volume is in use
    #[arg(long, value_name = "FILE", group = "work")]
    pub export: Option<PathBuf>,
}

#[cfg(feature = "sqlite")]
pub use statements::run;

#[cfg(not(feature = "sqlite"))]
pub fn run(_: &crate::context::Context, _: &SqliteArguments) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("sqlite"))
}
