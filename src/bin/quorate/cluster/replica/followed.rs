//! A standby, as its replicas of PostgreSQL see it. No server runs on it, so each replica takes its programs, rules and limits from
//! the files of its own fork.

use super::ReplicaOrder;
use super::hot_standby::HotStandby;
use super::life::{LogSupply, ReplicaOrigin, ReplicaParts};
use super::recipe::{ReplicaFailure, ReplicaRecipe};
use super::wal_cursor::{WalCursor, parse_position};
use super::wal_feed::WalFeed;
use crate::cluster::config::ClusterConfig;
use crate::cluster::error::ClusterError;
use crate::cluster::indexes;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::login::setup::DONE;
use crate::cluster::server::control_data::ControlFile;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::recorded::{self, programs_at_standby};
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::session::WaitLimit;
use crate::cluster::server::{marker_files, options};
use quorate::{Member, Options, Placement, ReadTxn, Store, Volume};
use std::path::PathBuf;
use std::sync::Arc;

pub struct FollowedVolume {
    pub config: Arc<ClusterConfig>,
    pub member: Member,
    pub options: Options,
    pub logins: Logins,
    /// The server's options that the endpoint needs.
    pub required: Vec<String>,
    /// The directory for the rules and sockets of all replicas.
    pub private: PathBuf,
}

impl FollowedVolume {
    fn launch(&self, fork: &Store, port: u16) -> Result<Launch, ClusterError> {
        let kind = self.config.kind;
        if marker_files::stored(fork, kind, DONE)?.is_none() {
            return Err(ClusterError::new("the primary has not set up its server and logins yet"));
        }
        let plan = self.config.owner.plan_start();
        let programs = programs_at_standby(kind, &fork.read()?, &plan)?;
        let given = options::merged(&recorded::last_options(fork, kind)?, &plan.wanted.options);
        Ok(Launch {
            is_private: true,
            isolation: self.config.isolation.clone(),
            options: options::inherited(&given, &[]),
            required: self.required.clone(),
            ..Launch::new(kind, self.config.account.clone(), programs, port, ServerRole::Temporary)
        })
    }

    /// A scratch fork of the newest state, and that state.
    fn fork(&self, order: ReplicaOrder) -> Result<(Store, ReadTxn), ClusterError> {
        let options = order.fork_options(&self.options);
        let reader = Volume::open_read_only(Placement::new(self.logins.directories()), &options);
        let mut reader = reader.map_err(ClusterError::new)?;
        // The replica goes on with the member's states, which are settled.
        reader.show_settled();
        Ok((Store::over(reader.scratch_fork(None, &options)?)?, ReadTxn::of(reader.view())?))
    }
}

impl ReplicaOrigin for FollowedVolume {
    fn state(&self) -> Result<ReadTxn, ClusterError> {
        Ok(ReadTxn::of(self.member.view_settled())?)
    }

    fn set_up(&self, order: ReplicaOrder, _: WaitLimit<'_>) -> Result<ReplicaParts<'_>, ReplicaFailure> {
        let (fork, forked) = self.fork(order)?;
        let mut launch = self.launch(&fork, order.port)?;
        indexes::check_read_only(
            &launch,
            &fork,
            "install the same libraries at all sites, and restart the primary's server",
        )?;
        let mount = ServerMount::mount(&fork, &launch.account)?;
        let data = mount.data(launch.kind);
        self.logins.prepare_at_standby(&mut launch, &fork, &mount, self.private.clone())?;
        let control = ControlFile::read(&launch, &data)?;
        let recipe = HotStandby::fed(order, &launch, &mount, &control)?;
        launch.defaults.extend(recipe.defaults());
        launch.required.extend(recipe.required());
        let size = |name| control.value(name, |text| text.parse().ok().filter(|size| *size > 0));
        let cursor = WalCursor::new(
            size("WAL block size")?,
            size("Bytes per WAL segment")?,
            control.number("Latest checkpoint's TimeLineID")?,
            control.value("Latest checkpoint location", parse_position)?,
        );
        let supply = LogSupply::Feed(WalFeed::start(self.member.clone(), &forked, cursor, &launch.account, &data)?);
        Ok(ReplicaParts { supply, recipe: Box::new(recipe), logins: &self.logins, launch, mount, fork })
    }
}
