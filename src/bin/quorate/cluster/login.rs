//! Passwords, host rules and tokens of the database servers.

pub mod accounts;
pub mod admission;
pub mod files;
pub mod guard;
pub mod hba;
pub mod host_rules;
mod issuing;
mod ldap;
pub mod mysql;
pub mod password;
pub mod postgres;
mod root_password;
pub mod served;
pub mod setup;
pub mod signed;
