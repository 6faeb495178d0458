//! Passwords, host rules and tokens of the database servers.

pub mod accounts;
pub mod guard;
pub mod hba;
pub mod hba_logins;
pub mod host_rules;
mod issuing;
mod ldap;
pub mod mysql;
pub mod password;
pub mod postgres;
pub mod reloads;
mod root_password;
mod rules_gate;
pub mod secret_files;
pub mod server_logins;
pub mod setup;
pub mod signed;
