//! The command `info --check`: one line and an exit status for a monitoring system, as Nagios and its successors expect them.
//! Other commands show conditions in the same words.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::{Condition, ConditionKind, Health, Relation, Severity, Volume};
use serde_json::{Value, json};
use std::time::Duration;

/// A condition that is younger is shown without its time, which is then that of the check itself.
const OLD_AFTER: Duration = Duration::from_secs(1);
/// A handover or a reset leaves a volume without `serve` for a moment. The check then looks again after this time.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// `quorate info --check`.
pub fn run(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let read = || {
        Volume::check_parents_unlocked(&path.0, true)?;
        ctx.open_reader(path).map(|reader| super::health(ctx, path, &reader))
    };
    let mut health = read();
    if health.iter().flat_map(|health| &health.conditions).any(|it| it.kind() == Some(ConditionKind::ServerDown)) {
        std::thread::sleep(RECHECK_AFTER);
        health = read();
    }
    let conditions = match &health {
        Ok(health) => conditions_of(health),
        Err(e) => vec![unreadable(&e.message, e.is_of_key)],
    };
    let worst = conditions.iter().map(|condition| condition.severity).max();
    let well = (worst < Some(Severity::Warning)).then(|| "six complete copies".to_string());
    let text = well.into_iter().chain(conditions.iter().map(line)).collect::<Vec<_>>().join(". Also, ");
    let word = word(worst);
    // Nagios takes the rest of a line after a bar for measurements.
    let printed = format!("{word}: {}", text.replace('|', "/"));
    ctx.print(json!({ "check": word, "text": text, "conditions": facts(&conditions) }), printed)?;
    match worst {
        None | Some(Severity::Notice) => Ok(()),
        Some(Severity::Warning) => Err(CliError::printed(1)),
        Some(_) => Err(CliError::printed(2)),
    }
}

pub fn conditions_of(health: &Health) -> Vec<Condition> {
    let hint = mkdir_hint(health);
    let mut conditions = health.conditions.clone();
    let name = ConditionKind::SlotUnavailable.name();
    for condition in conditions.iter_mut().filter(|it| it.name == name && it.relation == Relation::Itself) {
        condition.action += &hint;
    }
    conditions
}

/// The end of an advice to repair. It is empty unless the directory of an AZ is missing.
pub fn mkdir_hint(health: &Health) -> String {
    let missing = health.azs.iter().filter(|az| !az.present);
    missing.map(|az| format!("; if {0} was deleted, first run `mkdir {0}`", az.path.display())).collect()
}

/// The condition of a volume whose open has failed.
pub fn unreadable(cause: &str, is_of_key: bool) -> Condition {
    let mut condition = Condition::new(ConditionKind::VolumeUnreadable, cause);
    if is_of_key {
        condition.action = "check `--key` and QUORATE_KEY_FILE; the check also works without a key".into();
    }
    condition
}

/// The word for the severity of the worst condition.
pub fn word(worst: Option<Severity>) -> &'static str {
    match worst {
        None | Some(Severity::Notice) => "OK",
        Some(Severity::Warning) => "WARNING",
        Some(_) => "CRITICAL",
    }
}

pub fn line(condition: &Condition) -> String {
    let Condition { name, cause, action, since, .. } = condition;
    let is_old = since.elapsed().is_ok_and(|age| age >= OLD_AFTER);
    let since = if is_old { format!(", since {}", render::local(*since)) } else { String::new() };
    format!("{cause} [{name}{since}]: {action}")
}

pub fn facts(conditions: &[Condition]) -> Value {
    let one = |c: &Condition| {
        json!({ "name": c.name, "severity": c.severity.to_string(), "since": render::rfc3339(c.since),
            "cause": c.cause, "action": c.action })
    };
    conditions.iter().map(one).collect()
}
