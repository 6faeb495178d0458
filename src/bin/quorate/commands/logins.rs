//! Passwords and tokens of the database servers. A build without the feature `mount` has only the arguments.

#[cfg(feature = "serve")]
pub mod cluster;
#[cfg(feature = "mount")]
mod files;
#[cfg(feature = "mount")]
mod hba;
#[cfg(feature = "serve")]
mod host_rules;
#[cfg(feature = "serve")]
mod issuing;
#[cfg(feature = "serve")]
mod ldap;
#[cfg(feature = "mount")]
mod mysql;
#[cfg(feature = "mount")]
pub mod password;
#[cfg(feature = "mount")]
mod postgres;
#[cfg(feature = "mount")]
pub mod setup;
#[cfg(feature = "serve")]
mod signed;
pub mod token;

use std::path::PathBuf;

#[derive(clap::Args)]
pub struct LoginArguments {
    /// A file with the superuser's password. The first run with it sets the password, and closes all open logins
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}
