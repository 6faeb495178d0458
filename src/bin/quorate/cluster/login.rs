//! Passwords, host rules and tokens of the database servers.

pub mod accounts;
pub mod files;
pub mod guard;
mod hba;
pub mod host_rules;
mod issuing;
mod ldap;
pub mod mysql;
pub mod password;
mod postgres;
pub mod served;
pub mod setup;
mod signed;
