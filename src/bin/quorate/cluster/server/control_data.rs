//! PostgreSQL's control file, as `pg_controldata` prints it.

use super::child::output;
use super::launch::Launch;
use crate::cluster::error::ClusterError;
use std::path::Path;

pub struct ControlFile(String);

impl ControlFile {
    pub fn read(launch: &Launch, data: &Path) -> Result<ControlFile, ClusterError> {
        let program = launch.programs.path("pg_controldata")?;
        output(launch.account.command(&program).env("LC_ALL", "C").arg(data)).map(ControlFile)
    }

    pub fn value<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<T, ClusterError> {
        let value = self.0.lines().find_map(|line| parse(line.strip_prefix(name)?.strip_prefix(':')?.trim()));
        value.ok_or_else(|| ClusterError::new(format!("pg_controldata printed no value for {name:?}")))
    }

    pub fn number(&self, name: &str) -> Result<u64, ClusterError> {
        self.value(name, |text| text.parse().ok())
    }

    /// With `wal_level=minimal` no other server can follow.
    pub fn can_have_peers(&self) -> bool {
        self.value("wal_level setting", |level| Some(level != "minimal")).unwrap_or(true)
    }
}
