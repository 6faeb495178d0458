//! Protects named forks when a volume's history has diverged. The volume may continue with a branch only if that branch
//! retains the starting state of each named fork.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::start;
use crate::error::OpenError;
use uuid::Uuid;

/// Fails if these AZs contain a fork whose starting state is not pinned in `retention`. `retention` lists the past
/// states of the branch with which the volume is to continue.
pub(crate) fn check(azs: &Azs, retention: &Retention, options: &Options) -> Result<(), OpenError> {
    let is_held = |name: &String| {
        let pin = retention.forks().find(|(fork, _)| fork.name.as_ref() == Some(name));
        // Compare the forks' ids and not only their names, because each branch may have created its own fork of this
        // name.
        pin.is_some_and(|(fork, _)| identity(azs, name, options).is_none_or(|id| id == fork.id))
    };
    let lost: Vec<String> = fork_places::names(azs)?.into_iter().filter(|name| !is_held(name)).collect();
    if lost.is_empty() { Ok(()) } else { Err(OpenError::ForksAtRisk(lost)) }
}

/// The identity of the fork `name`. None if it cannot be read from the fork's slots.
fn identity(parent: &Azs, name: &str, options: &Options) -> Option<Uuid> {
    let at = Placement::from(parent.paths.clone()).fork(name).ok()?;
    let azs = Azs::open(&at, options.allow_volatile, options.allow_remote).ok()?;
    let workers = start(&azs, options).ok()?;
    Some(Survey::take_all(&*workers).ok()?.geometry.log)
}
