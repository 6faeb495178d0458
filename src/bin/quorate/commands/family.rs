//! Runs the work of a command on the volumes of a family, and reports their failures together.

use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::{Options, Relation, Relative, Volume};
use serde_json::json;

/// The work on one volume.
pub type Work<'a> = &'a dyn Fn(&Context, &VolumePath, &Relation) -> Result<(), CliError>;

/// Runs `work` on a volume's parents, on itself, and on its named forks. It fails if one of them does.
pub fn on_all(ctx: &Context, path: &VolumePath, work: Work<'_>) -> Result<(), CliError> {
    // A branch is of one volume.
    if ctx.branch().is_some() {
        return work(ctx, path, &Relation::Itself);
    }
    under_headings(ctx, Volume::family(path.0.clone(), &ctx.options), work)
}

/// Runs `work` on a volume's named forks. The command's JSON is that of the volume alone.
pub fn on_forks(ctx: &Context, path: &VolumePath, work: Work<'_>) -> Result<(), CliError> {
    let family = Relative::without_parents(Volume::family(path.0.clone(), &ctx.options));
    under_headings(&ctx.without_json_results(), family, &|ctx, path, relation| match relation {
        Relation::Itself => Ok(()),
        _ => work(ctx, path, relation),
    })
}

/// The result of a command that has worked on a volume, and then on its forks.
pub fn both(own: Result<(), CliError>, of_forks: Result<(), CliError>) -> Result<(), CliError> {
    match (own, of_forks) {
        (Err(own), Err(of_forks)) => Err(CliError { message: format!("{}; {}", own.message, of_forks.message), ..own }),
        (own, of_forks) => own.and(of_forks),
    }
}

/// Prints each volume's name before its work. The volume's own error is the command's, and those of others follow it.
fn under_headings(ctx: &Context, family: Vec<Relative>, work: Work<'_>) -> Result<(), CliError> {
    let has_parents = family.first().is_some_and(|first| first.relation != Relation::Itself);
    let errors = Relative::for_each(family, |relative| {
        warn_of_unfinished(ctx, relative);
        let relation = &relative.relation;
        // The JSON of a fork begins with its own result.
        let ctx = &if matches!(relation, Relation::Parent(_)) { ctx.without_json_results() } else { ctx.clone() };
        match relation {
            Relation::Fork(name) => ctx.print(json!({ "fork": name }), format_args!("{relation}:"))?,
            Relation::Itself if !has_parents => (),
            _ if ctx.json => (),
            _ => ctx.print_text(format_args!("{relation}:"))?,
        }
        work(ctx, &VolumePath(relative.placement.clone()), relation)
    });
    let mut own = Ok(());
    let mut failures = Vec::new();
    for (relation, error) in errors {
        match relation {
            Relation::Itself => own = Err(error),
            _ if error.message.is_empty() => failures.push(format!("{relation}: see above")),
            _ => failures.push(format!("{relation}: {}", error.message)),
        }
    }
    if own.is_ok() && !failures.is_empty() {
        return Err(CliError::new(failures.join("; ")));
    }
    // Such as the advice for directories in the wrong order.
    failures.retain(|failure| !own.as_ref().is_err_and(|e| !e.message.is_empty() && failure.ends_with(&e.message)));
    failures.into_iter().for_each(warn);
    own
}

/// A volume's named forks that have files, and theirs, each with its name. It needs no key.
pub fn forks(options: &Options, path: &VolumePath) -> Result<Vec<(String, VolumePath)>, CliError> {
    let mut forks = Vec::new();
    for relative in Volume::family(path.0.clone(), options) {
        relative.forks_unknown.map_or(Ok(()), Err)?;
        if let Relation::Fork(name) = relative.relation {
            forks.push((name, VolumePath(relative.placement)));
        }
    }
    Ok(forks)
}

/// Their names alone.
pub fn fork_names(options: &Options, path: &VolumePath) -> Result<Vec<String>, CliError> {
    Ok(forks(options, path)?.into_iter().map(|(name, _)| name).collect())
}

/// Warns of a volume's unfinished forks, and fails if its forks cannot be listed.
pub fn check_own_forks(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let family = Volume::family(path.0.clone(), &ctx.options);
    let own = family
        .into_iter()
        .find(|relative| relative.relation == Relation::Itself)
        .inspect(|own| warn_of_unfinished(ctx, own));
    own.and_then(|own| own.forks_unknown).filter(|_| ctx.branch().is_none()).map_or(Ok(()), |e| Err(e.into()))
}

fn warn_of_unfinished(ctx: &Context, relative: &Relative) {
    let mut parent = Vec::from_iter(ctx.fork.iter().flat_map(|names| names.split('/')));
    match &relative.relation {
        Relation::Parent(steps) => parent.truncate(parent.len().saturating_sub(*steps)),
        Relation::Fork(name) => parent.push(name),
        _ => (),
    }
    let flag = if parent.is_empty() { String::new() } else { format!(" --fork {}", parent.join("/")) };
    for name in &relative.unfinished {
        warn(format!(
            "the fork {name} cannot be opened because it is unfinished or belongs to another history: `quorate fork \
             VOLUME {name} --remove{flag}` deletes it"
        ));
    }
}
