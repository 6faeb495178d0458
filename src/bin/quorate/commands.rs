//! The commands for users, by topic. Each has its help, its arguments and its code in one file.

pub mod backup;
pub mod cluster;
pub mod create;
pub mod demo;
pub mod family;
pub mod files;
pub mod forks;
pub mod history;
pub mod info;
pub mod keys;
pub mod mount;
pub mod processes;
pub mod protection;
pub mod repair;
pub mod serve;
pub mod server;
pub mod server_checks;
pub mod settings;
pub mod sqlite;
pub mod tables;
pub mod token;
