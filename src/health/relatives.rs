//! The conditions that a volume takes over from its parents and its named forks, and the bound on what they cost a writer.

use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::base::states::Relation;
use crate::health::condition::{Condition, ConditionKind, one_line};
use crate::health::panics;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A caller waits for a survey until this time after its beginning.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The result of a survey is kept for so many times as long as it took, within the two bounds.
const KEPT_FACTOR: u32 = 20;
const KEPT_MIN: Duration = Duration::from_secs(1);
const KEPT_MAX: Duration = Duration::from_secs(60);

/// A relative's condition as the volume reports it. None if it does not concern the volume.
pub(crate) fn taken_over(relation: &Relation, condition: Condition) -> Option<Condition> {
    let cause = match relation {
        Relation::Itself => return Some(condition),
        Relation::Parent(_) if !condition.kind().is_some_and(is_inherited) => return None,
        _ => one_line(&format!("{relation}: {}", condition.cause)),
    };
    Some(Condition { cause, relation: relation.clone(), ..condition })
}

/// Whether a parent's condition puts the data of its forks at risk. They need neither its writer nor its backup.
fn is_inherited(kind: ConditionKind) -> bool {
    use ConditionKind::*;
    matches!(
        kind,
        VolumeUnreadable
            | NoWriteQuorum
            | NoGoodCopy
            | CopiesDiffer
            | TablesDamaged
            | CopiesDamaged
            | SlotUnavailable
            | CopiesIncomplete
            | RestoreIncomplete
            | RestoreFailing
    )
}

/// Adds `--fork` to the advised commands that work on one volume. `own` has the names that lead from the family's first
/// volume to the one that reports the condition.
pub(crate) fn name_fork(condition: &mut Condition, own: &[String]) {
    let mut names: Vec<&str> = own.iter().map(String::as_str).collect();
    match &condition.relation {
        Relation::Itself => (),
        Relation::Parent(steps) => names.truncate(own.len().saturating_sub(*steps)),
        Relation::Fork(name) => names.extend(name.split('/')),
    }
    let is_unreadable = condition.kind() == Some(ConditionKind::VolumeUnreadable);
    let with_flag = |part: &str| {
        let names = match part.strip_prefix("quorate ").and_then(|command| command.split(' ').next()) {
            // Its parent removes it.
            Some("fork") if is_unreadable => &names[..names.len().saturating_sub(1)],
            Some("compact" | "fork" | "info" | "settings" | "top" | "window") => &names[..],
            // Other advice to promote is for the whole family.
            Some("promote") if part.ends_with("VOLUME") => &names[..],
            _ => &[],
        };
        if names.is_empty() || part.contains("--fork") {
            part.into()
        } else {
            format!("{part} --fork {}", names.join("/"))
        }
    };
    for text in [&mut condition.cause, &mut condition.action] {
        *text = one_line(&Vec::from_iter(text.split('`').map(with_flag)).join("`"));
    }
}

/// Adds the conditions of relatives. The worst stay first, and a volume's own before others of their kind.
pub(crate) fn add(conditions: &mut Vec<Condition>, of_relatives: Vec<Condition>) {
    conditions.extend(of_relatives);
    conditions.sort_by_key(|condition| (std::cmp::Reverse(condition.severity), condition.kind()));
}

/// Surveys a writer's relatives on demand, in a thread that ends with the survey. At most one runs.
#[derive(Default)]
pub(crate) struct RelativesSurvey {
    state: Mutex<SurveyState>,
    ended: Condvar,
}

#[derive(Default)]
struct SurveyState {
    found: Vec<Condition>,
    /// The volume's forks when the last survey began.
    forks: Vec<String>,
    running_since: Option<Instant>,
    kept_until: Option<Instant>,
}

impl RelativesSurvey {
    /// The result of the last survey. `survey` runs first if that is too old, or was of other `forks`.
    pub fn conditions(
        self: &Arc<Self>,
        forks: &[String],
        survey: impl FnOnce() -> Vec<Condition> + Send + 'static,
    ) -> Vec<Condition> {
        let mut state = self.state.lock();
        let begun = clock::now();
        let is_due = state.forks != forks || state.kept_until.is_none_or(|until| begun >= until);
        if is_due && state.running_since.is_none() {
            let own = self.clone();
            match panics::spawn("quorate-family", None, move || own.finish(survey(), clock::since(begun))) {
                Ok(_) => {
                    state.running_since = Some(begun);
                    state.forks = forks.to_vec();
                }
                Err(e) => {
                    let cause = format!("cannot start a thread to check parents and forks: {e}");
                    return [&state.found[..], &[Condition::new(ConditionKind::LimitReached, cause)]].concat();
                }
            }
        }
        if let Some(since) = state.running_since {
            let timeout = WAIT_MAX.saturating_sub(clock::since(since));
            self.ended.wait_while_for(&mut state, |state| state.running_since == Some(since), timeout);
        }
        state.found.clone()
    }

    fn finish(&self, found: Vec<Condition>, took: Duration) {
        let mut state = self.state.lock();
        state.found = found;
        state.running_since = None;
        state.kept_until = Some(clock::now() + (took * KEPT_FACTOR).clamp(KEPT_MIN, KEPT_MAX));
        self.ended.notify_all();
    }
}
