//! The configuration that `serve` would have, for a rehearsal while none runs.

use super::plan;
use crate::cli_error::CliError;
use crate::cluster::config::{ClientAccess, ClusterConfig, EndpointAccess, StartPlan};
use crate::cluster::endpoint::{BoundEndpoints, EndpointConfig};
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::account::Account;
use crate::cluster::server::launch::ServerRole;
use crate::commands::settings::history_notes::NotesInSettings;
use crate::commands::settings::{Setting, Settings};
use crate::context::Context;
use crate::input::engine::Engine;
use crate::input::volume_path::VolumePath;

pub fn config_without_serve(
    ctx: &Context,
    path: &VolumePath,
    engine: Engine,
    settings: &Settings,
) -> Result<ClusterConfig, CliError> {
    let kind = engine.kind();
    let account = Account::choose(settings.get(Setting::User), kind.user)?.with_variables(settings.variables());
    let secrets = quorate::side_files::Secrets::new(path.0.paths(), &ctx.open_reader(path)?.view());
    let logins = Logins::new(None, secrets, engine)?;
    let starter = BoundEndpoints {
        config: EndpointConfig::new(&plan::endpoint_options(settings, &Default::default())?, engine)?,
        listeners: Default::default(),
        addresses: Vec::new(),
        account: account.clone(),
        logins: logins.clone(),
    };
    let (writer, reader) = plan::addresses(settings, engine);
    let access = EndpointAccess {
        writer,
        reader,
        sockets: Default::default(),
        hold_timeout: starter.config.hold_timeout,
        starter: Box::new(starter),
        logins,
        fork_options: ctx.options.clone(),
    };
    let plan = StartPlan { wanted: settings.server_choice(), proven: settings.proven_choice(), ..StartPlan::default() };
    Ok(ClusterConfig {
        kind,
        account,
        role: ServerRole::Own,
        access: ClientAccess::Endpoints(Box::new(access)),
        isolation: Default::default(),
        allows_network: settings.is_on(Setting::AllowNetwork),
        locale: None,
        notes: Box::new(NotesInSettings { ctx: ctx.clone(), path: path.clone() }),
        owner: Box::new(plan),
    })
}
