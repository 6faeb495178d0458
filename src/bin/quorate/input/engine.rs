//! The name of a database server on the command line.

/// A kind of database server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Engine {
    Postgres,
    Mariadb,
    Mysql,
}
