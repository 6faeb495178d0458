//! The verb `info --check`: one line and an exit status for a monitoring system, as Nagios and its successors expect them.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::volume_path::VolumePath;
use crate::{info, render};
use quorate::Health;
use serde_json::json;

/// The slots that a commit needs.
const WRITE_QUORUM: usize = 4;

/// `quorate info --check`.
pub fn run(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let finding = match ctx.open_reader(path) {
        Ok(reader) => judge(&reader.health()),
        Err(e) => Finding::Critical(e.message),
    };
    let (word, text, exit_status) = match finding {
        Finding::Well => ("OK", "six whole copies".into(), 0),
        Finding::Warning(text) => ("WARNING", text, 1),
        Finding::Critical(text) => ("CRITICAL", text, 2),
    };
    ctx.print(json!({ "check": word, "text": text }), format_args!("{word}: {text}"))?;
    if exit_status == 0 { Ok(()) } else { Err(CliError::printed(exit_status)) }
}

#[derive(PartialEq, Eq, Debug)]
enum Finding {
    Well,
    Warning(String),
    Critical(String),
}

fn judge(health: &Health) -> Finding {
    let is_unusable = |slot: &&quorate::SlotHealth| slot.fault.is_some() || slot.away.is_some();
    let unusable: Vec<String> = health
        .slots
        .iter()
        .filter(is_unusable)
        .map(|s| format!("slot {}: {}", s.slot, info::render_slot_state(s)))
        .collect();
    if health.slots.len() - unusable.len() < WRITE_QUORUM {
        let left = health.slots.len() - unusable.len();
        return Finding::Critical(format!(
            "only {left} of six copies can be used, and writing needs {WRITE_QUORUM}: {}",
            unusable.join("; ")
        ));
    }
    if !unusable.is_empty() {
        return Finding::Warning(unusable.join("; "));
    }
    if let Some(backup) = health.backup.as_ref().filter(|backup| backup.lag > backup.rpo) {
        return Finding::Warning(format!("the backup is late: {}", crate::backup::line(backup)));
    }
    if let Some(backup) = health.backup.as_ref().filter(|backup| backup.trouble.is_some()) {
        return Finding::Warning(format!("the backup has failed: {}", crate::backup::line(backup)));
    }
    let repair = &health.repair;
    match health.whole() {
        6 if repair.bytes_left == 0 && repair.unchecked.is_empty() => Finding::Well,
        _ => {
            let left = render::bytes(repair.bytes_left);
            let by = match health.holder {
                Some(writer) => format!("{writer} is doing it"),
                None => "run `quorate repair`".into(),
            };
            Finding::Warning(format!("{left} of log are still to be compared, and copied where they are missing: {by}"))
        }
    }
}
