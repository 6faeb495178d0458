//! The writer, as its replicas see it.

use super::ReplicaOrder;
use super::binary_log::BinaryLogReader;
use super::hot_standby::HotStandby;
use super::lag::LogPosition;
use super::life::{LogSupply, ReplicaOrigin, ReplicaParts};
use super::recipe::{ReplicaFailure, ReplicaRecipe};
use crate::cluster::error::ClusterError;
use crate::cluster::indexes;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::outside_files::{PathRecord, named_paths};
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::session::{ClientSession, WaitLimit};
use parking_lot::Mutex;
use quorate::{Options, ReadTxn, Store};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The time between two checks whether to give up the wait for the shared session.
const TURN: Duration = Duration::from_millis(50);

pub struct ReplicaSource {
    store: Store,
    options: Options,
    launch: Launch,
    logins: Logins,
    data: PathBuf,
    /// All replicas take their samples through it, so they cost the writer one connection.
    session: Mutex<Option<ClientSession>>,
}

impl ReplicaSource {
    /// `launch` is that of the writer's server, and `data` its directory. It serves as long as they stay the same, also if
    /// the server is started again.
    pub fn new(
        store: &Store,
        options: &Options,
        launch: &Launch,
        logins: &Logins,
        data: PathBuf,
    ) -> Arc<ReplicaSource> {
        Arc::new(ReplicaSource {
            store: store.clone(),
            options: options.clone(),
            launch: launch.clone(),
            logins: logins.clone(),
            data,
            session: Mutex::new(None),
        })
    }

    fn recipe(&self, order: ReplicaOrder) -> Result<Box<dyn ReplicaRecipe>, ClusterError> {
        let port = self.launch.port;
        Ok(match self.launch.kind.engine {
            Engine::Postgres => Box::new(HotStandby::new(order, self.logins.conninfo(port)?)),
            engine => Box::new(BinaryLogReader::new(engine, order, port)),
        })
    }

    /// A scratch fork of the newest state.
    fn fork(
        &self,
        recipe: &mut dyn ReplicaRecipe,
        order: ReplicaOrder,
        limit: WaitLimit<'_>,
    ) -> Result<Store, ReplicaFailure> {
        let outside = PathRecord(String::new()).check_options("", &named_paths(&self.launch.options), true);
        outside.map_err(|e| ReplicaFailure::refusal(e.message))?;
        let options = order.fork_options(&self.options);
        let mut writer = self.logins.with_login(|| recipe.open(&self.logins, &self.launch, &self.data, limit))?;
        recipe.fork(&mut writer, limit, &|| Ok(self.store.scratch_fork(&options)?))
    }

    /// How the replica's server runs. It takes those of the user's options that two servers can share from its files.
    fn launch(&self, recipe: &dyn ReplicaRecipe, order: ReplicaOrder) -> Launch {
        let mut launch =
            Launch { port: order.port, role: ServerRole::Temporary, options: Vec::new(), ..self.launch.clone() };
        self.logins.equip(&mut launch);
        launch.defaults.extend(recipe.defaults());
        launch.required.extend(recipe.required());
        launch
    }

    /// The end of the writer's log.
    pub(super) fn position(
        &self,
        recipe: &dyn ReplicaRecipe,
        limit: WaitLimit<'_>,
    ) -> Result<LogPosition, ReplicaFailure> {
        let mut shared = loop {
            match self.session.try_lock_for(TURN) {
                Some(shared) => break shared,
                None if limit.is_reached() => return Err(ClusterError::new("the writer is not responding").into()),
                None => (),
            }
        };
        // The session has ended if the writer was restarted, or if the replica that opened it has.
        if let Some(position) = shared.as_mut().and_then(|session| recipe.position(session, limit).ok()) {
            return Ok(position);
        }
        *shared = None;
        let mut session = self.logins.with_login(|| recipe.open(&self.logins, &self.launch, &self.data, limit))?;
        let position = recipe.position(&mut session, limit)?;
        *shared = Some(session);
        Ok(position)
    }
}

impl ReplicaOrigin for ReplicaSource {
    fn state(&self) -> Result<ReadTxn, ClusterError> {
        Ok(ReadTxn::of(self.store.volume().view())?)
    }

    fn set_up(&self, order: ReplicaOrder, limit: WaitLimit<'_>) -> Result<ReplicaParts<'_>, ReplicaFailure> {
        let mut recipe = self.recipe(order)?;
        let fork = self.fork(&mut *recipe, order, limit)?;
        let launch = self.launch(&*recipe, order);
        indexes::check_read_only(&launch, &fork, "restart the server, which rebuilds them")?;
        let mount = ServerMount::mount(&fork, &launch.account)?;
        Ok(ReplicaParts { supply: LogSupply::Writer(self), recipe, logins: &self.logins, launch, mount, fork })
    }
}
