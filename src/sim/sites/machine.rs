//! A machine: its directories, its network, and the handles that stand for its processes.

use super::network::Network;
use crate::backup::{Backup, Site, Standby};
use crate::engine::writer::Writer;
use crate::engine::writer::tickets::EndReason;
use crate::sim::SimulatedStore;
use crate::{Member, Options, Store, Volume};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub const HOUR: Duration = Duration::from_secs(3600);

pub struct SiteMachine {
    pub name: &'static str,
    pub network: Network,
    /// The options that all machines have.
    pub common: Options,
    /// The last store that a client has written to.
    pub store: Option<Store>,
    /// A writer that is not a member.
    pub volume: Option<Volume>,
    pub members: Vec<Member>,
    pub standby: Option<Standby>,
    pub site: Option<Site>,
}

pub fn writer_of(volume: &Volume) -> Arc<Writer> {
    volume.clone().into_handle().writer.clone()
}

/// Ends a writer without a close.
pub fn end_writer(volume: &Volume) {
    let writer = writer_of(volume);
    writer.tickets.end(EndReason::Stalled("the simulation has ended it".into()));
    writer.replication.notify();
}

impl SiteMachine {
    pub fn three(store: &SimulatedStore, common: &Options) -> [SiteMachine; 3] {
        let names = ["a", "b", "c"];
        for name in &names {
            std::fs::create_dir(name).unwrap();
        }
        names.map(|name| SiteMachine {
            name,
            network: Network::to(store, name),
            common: common.clone().page_size(4096).zero_ahead(false).silent_after(HOUR),
            store: None,
            volume: None,
            members: Vec::new(),
            standby: None,
            site: None,
        })
    }

    pub fn path(&self) -> PathBuf {
        std::path::absolute(self.name).unwrap()
    }

    /// A backup that sets no commit mode. Its RPO keeps local commits out of the bucket until a caller waits for them.
    pub fn backup(&self) -> Backup {
        Backup::to(self.network.bucket()).plain(true).rpo(HOUR)
    }

    pub fn backup_with(&self, lease: Option<Duration>) -> Backup {
        lease.map_or(self.backup().asynchronous(), |lease| self.backup().synchronous(lease))
    }

    pub fn options(&self) -> Options {
        self.common.clone().backup(self.backup()).upstream(self.network.bucket()).address(self.name)
    }

    /// The volume, if this machine says that it is the primary.
    pub fn primary(&self) -> Option<Volume> {
        let serves = |writer: Arc<Writer>| !writer.tickets.is_over() && !writer.backup.mode().has_lost_lease();
        let own = self.volume.clone().filter(|volume| serves(writer_of(volume)));
        own.or_else(|| self.members.iter().find_map(|member| member.writer().ok()))
    }

    /// The primary's volume, or else the handle that a client has kept.
    pub fn last_writer(&self) -> Option<Volume> {
        self.primary().or(self.volume.clone()).or(self.store.as_ref().map(|store| store.volume().clone()))
    }

    /// Ends all processes, and none of them reaches the bucket any more. Returns their network.
    pub fn kill(&mut self) -> Network {
        let next = self.network.close();
        if let Some(volume) = self.last_writer() {
            end_writer(&volume);
        }
        self.site = None;
        self.standby = None;
        for member in self.members.drain(..) {
            drop(member.leave());
        }
        self.store = None;
        if let Some(volume) = self.volume.take() {
            drop(volume.close());
        }
        std::mem::replace(&mut self.network, next)
    }

    /// For the message of a failure.
    pub fn describe(&self) -> String {
        let site = self.site.as_ref().map(Site::health).or_else(|| self.members.iter().find_map(Member::site));
        let backup = self.last_writer().map(|volume| writer_of(&volume).backup.note());
        format!("\n{}: {site:?}\n  {:?}\n  {backup:?}", self.name, self.members)
    }
}

impl Drop for SiteMachine {
    fn drop(&mut self) {
        self.kill();
    }
}
