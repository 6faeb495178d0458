//! The name of a diverged branch on the command line.

use super::misnamed;
use super::volume_path::VolumePath;
use crate::cli_error::CliError;
use quorate::{Branch, EpochNumber, Options, Volume};

/// The branch whose name begins with `name`. Otherwise the one that alone has an epoch of that name: a branch was called
/// by that epoch until the volume was opened again.
pub fn find(path: &VolumePath, options: &Options, name: &str) -> Result<Branch, CliError> {
    misnamed::check(path)?;
    let all = Volume::branches(path.0.clone(), options)?;
    let names: Vec<String> = all.iter().map(|b| EpochNumber(b.epoch).to_string()).collect();
    let is_called = |epoch: &u64| EpochNumber(*epoch).to_string().starts_with(name);
    let mut found: Vec<&Branch> = all.iter().filter(|branch| is_called(&branch.epoch)).collect();
    if found.is_empty() {
        found = all.iter().filter(|branch| branch.own_epochs.iter().any(is_called)).collect();
    }
    match found[..] {
        [branch] => Ok(branch.clone()),
        _ => {
            let what = if found.is_empty() { "no branch is" } else { "more than one branch is" };
            Err(CliError::usage(format!("{what} called {name}; the branches are: {}", names.join(", "))))
        }
    }
}
