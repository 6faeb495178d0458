//! `quorate fork --reset`.

use super::{check_not_elsewhere, check_protection, facts};
use crate::cli_error::CliError;
use crate::commands::{cluster, server_checks};
use crate::context::Context;
use crate::input::past_state;
use crate::input::volume_path::VolumePath;
use quorate::ForkError;

pub fn run(
    ctx: &Context,
    parent: &VolumePath,
    name: &str,
    at: Option<&str>,
    rehearsal: cluster::RehearsalArguments,
) -> Result<(), CliError> {
    let own = VolumePath(parent.0.fork(name).map_err(CliError::usage)?);
    let reader = ctx.open_reader(parent)?;
    check_protection(ctx, parent, &own, "reset")?;
    check_not_elsewhere(ctx, &reader, name)?;
    let found = at.map(|text| past_state::find(&reader, text)).transpose()?;
    server_checks::check_outside(ctx, parent, at, "a fork")?;
    cluster::rehearse_state(ctx, &own, Some(parent), found.as_ref(), rehearsal)?;
    if rehearsal.dry_run {
        if reader.forks().iter().all(|fork| fork.name.as_deref() != Some(name)) {
            return Err(ForkError::Missing(name.into()).into());
        }
        if !crate::commands::family::fork_names(&ctx.options, &own)?.is_empty() {
            return Err(ForkError::HasForks(name.into()).into());
        }
        return cluster::print_unchanged(ctx);
    }
    let mut server = Ok(());
    let peers = cluster::peers(ctx, &own);
    let fork = match reader.reset_fork(name, found.as_ref().map(|found| found.point.clone()), &ctx.options) {
        Err(in_use @ ForkError::InUse(_)) => {
            server = cluster::reset(ctx, &own, name, found.as_ref())?.ok_or(in_use)?;
            let mut forks = ctx.open_reader(parent)?.forks().into_iter();
            forks.find(|fork| fork.name.as_deref() == Some(name)).ok_or_else(|| ForkError::Missing(name.into()))?
        }
        reset => reset?,
    };
    server_checks::record_stale(ctx, &own, peers);
    ctx.print(facts(&fork), format_args!("reset the fork {name} to the state at LSN {}", fork.lsn)).and(server)
}
