//! `quorate branches` and `quorate choose`: the ways in which a volume has gone on after older copies were put back.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::input::{branch_name, misnamed};
use crate::output::render;
use quorate::{EpochNumber, Slot, Volume};
use serde_json::json;

/// List the volume's diverged histories
///
/// Histories diverge when some disks are restored from older images and then receive new commits.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate branches db"]))]
pub struct BranchesArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

/// `quorate branches`: each branch with its slots and its last commit.
pub fn list(ctx: &Context, arguments: &BranchesArguments) -> Result<(), CliError> {
    let BranchesArguments { volume: path } = arguments;
    misnamed::check(path)?;
    for branch in Volume::branches(path.0.clone(), &ctx.options)? {
        let name = EpochNumber(branch.epoch).to_string();
        let state = if branch.in_work { "active" } else { "diverged" };
        let slots = |slots: &[Slot]| slots.iter().map(Slot::to_string).collect::<Vec<_>>().join(", ");
        let time = branch.last_commit.map_or("unknown".into(), render::local);
        let facts = json!({ "branch": name, "epoch": branch.epoch, "in_work": branch.in_work,
            "slots": branch.slots.iter().map(|s| s.0).collect::<Vec<_>>(), "last_commit": branch.last_commit.map(render::rfc3339) });
        let text = format!("{name:18} {state:8} slots {}; last commit {time}", slots(&branch.slots));
        ctx.print(facts, text)?;
    }
    Ok(())
}

/// Continue with one of the diverged histories
///
/// The copies that belong to other branches are renamed, and the next writer rebuilds them from the chosen branch.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate choose db 3.b8b5"]))]
pub struct ChooseArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the branch, or a prefix of it
    #[arg(value_name = "BRANCH")]
    name: String,
}

/// `quorate choose`: the volume goes on with one branch.
pub fn choose(ctx: &Context, arguments: &ChooseArguments) -> Result<(), CliError> {
    let ChooseArguments { volume: path, name } = arguments;
    let branch = branch_name::find(path, &ctx.options, name)?;
    let aside = Volume::choose_branch(path.0.clone(), &ctx.options, branch.epoch)?;
    let name = EpochNumber(branch.epoch).to_string();
    let paths: Vec<String> = aside.iter().map(|p| p.display().to_string()).collect();
    ctx.print(json!({ "branch": name, "set_aside": paths }), format_args!("the volume continues with branch {name}"))?;
    if !ctx.json {
        for path in paths {
            ctx.print_text(format_args!("{path} contains the diverged history: delete it when you no longer need it"))?;
        }
        if !aside.is_empty() {
            ctx.print_text("`quorate repair` or the next writer will rebuild the copies that were set aside")?;
        }
    }
    Ok(())
}
