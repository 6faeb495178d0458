//! The server's OS account and the endpoints' certificate. A primary keeps those of its start, and a standby site follows the
//! settings.

use super::cluster_owner::ServeOwner;
use super::sockets::{EndpointPlace, ProcessSockets};
use super::{ServeProcess, plan};
use crate::cli_error::CliError;
use crate::cluster::config::{ClientAccess, ClusterConfig, EndpointAccess};
use crate::cluster::endpoint::{BoundEndpoints, EndpointConfig};
use crate::cluster::login::server_logins::Logins;
use crate::cluster::report::SocketPaths;
use crate::cluster::server::account::Account;
use crate::cluster::server::environment;
use crate::cluster::server::kinds::ServerKind;
use crate::cluster::server::launch::ServerRole;
use crate::commands::serve::endpoint_arguments::EndpointArguments;
use crate::commands::settings::history_notes::NotesInSettings;
use crate::commands::settings::{Setting, Settings};
use crate::input::engine::Engine;

const OF_ACCESS: [Setting; 4] = [Setting::User, Setting::Env, Setting::TlsCert, Setting::TlsKey];

pub struct ServerAccess {
    account: Account,
    endpoints: EndpointConfig,
    allows_network: bool,
}

impl ServerAccess {
    pub fn new(kind: &ServerKind, settings: &Settings, given: &EndpointArguments) -> Result<ServerAccess, CliError> {
        Ok(ServerAccess {
            account: Account::choose(settings.get(Setting::User), kind.user)?.with_variables(settings.variables()),
            endpoints: EndpointConfig::new(&plan::endpoint_options(settings, given)?, kind.engine)?,
            allows_network: settings.is_on(Setting::AllowNetwork),
        })
    }

    pub fn config(
        self,
        owner: &ServeOwner,
        ports: &ProcessSockets,
        logins: &Logins,
        locale: Option<String>,
    ) -> ClusterConfig {
        let ServeOwner { ctx, path, kind, writer, reader, .. } = owner.clone();
        let isolation = self.endpoints.isolation.clone();
        let starter = BoundEndpoints {
            config: self.endpoints,
            listeners: ports.listeners.clone(),
            addresses: [writer].into_iter().chain(reader).map(|address| address.ip()).collect(),
            account: self.account.clone(),
            logins: logins.clone(),
        };
        let access = EndpointAccess {
            writer,
            reader,
            sockets: SocketPaths {
                writer: ports.writer.path(),
                reader: ports.reader.as_ref().and_then(EndpointPlace::path),
            },
            hold_timeout: starter.config.hold_timeout,
            starter: Box::new(starter),
            logins: logins.clone(),
            fork_options: ctx.options.clone(),
        };
        ClusterConfig {
            kind,
            account: self.account,
            role: ServerRole::Own,
            isolation,
            locale,
            allows_network: self.allows_network,
            notes: Box::new(NotesInSettings { ctx, path }),
            access: ClientAccess::Endpoints(Box::new(access)),
            owner: Box::new(owner.clone()),
        }
    }
}

/// Fails if `serve` would not start with the OS user or the certificate among the `changed` settings. Standbys inherit both.
pub fn check_access(settings: &Settings, changed: &[Setting]) -> Result<(), CliError> {
    if let Some(user) = settings.get(Setting::User).filter(|_| changed.contains(&Setting::User)) {
        Account::choose(Some(user), user)?;
    }
    if changed.contains(&Setting::TlsCert) || changed.contains(&Setting::TlsKey) {
        let options = plan::endpoint_options(settings, &EndpointArguments::default())?;
        EndpointConfig::new(&options, settings.engine().unwrap_or(Engine::Postgres))?;
    }
    Ok(())
}

impl ServeProcess {
    /// The configuration for the present settings, and those settings. None if the account and the certificate are as they were.
    pub(super) fn newer_config(&self) -> Result<Option<(ClusterConfig, Settings)>, CliError> {
        let settings = self.owner.settings.lock().chosen.clone();
        if OF_ACCESS.into_iter().all(|setting| settings.get(setting) == self.configured.get(setting)) {
            return Ok(None);
        }
        environment::missing(&settings.variables()).map_or(Ok(()), |why| Err(CliError::new(why)))?;
        let access = ServerAccess::new(self.owner.kind, &settings, &self.endpoints)?;
        Ok(Some((access.config(&self.owner, &self.ports, &self.logins, self.config.locale.clone()), settings)))
    }
}
