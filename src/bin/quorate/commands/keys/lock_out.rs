//! The warnings of `key set`: the processes and backups that have none of the new keys.

use crate::context::warn;
use quorate::{AskError, Health, Lsn, MemberInfo, Sealing};
use std::time::{Duration, Instant};

/// The time in which members find a new writer.
pub const JOINING: Duration = Duration::from_millis(500);
/// The longest wait until each member has followed the change, or is stuck.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);

/// Names the members that do not follow the change. `known` were there before it, and others may come within `least`.
pub fn warn_of_members(
    mut known: Vec<MemberInfo>,
    least: Duration,
    ask: impl Fn() -> Result<Vec<MemberInfo>, AskError>,
) {
    let begun = Instant::now();
    let mut change = None;
    loop {
        let members = match ask() {
            Ok(members) => members,
            Err(e) => return warn(format!("the keys are set, but the members cannot be listed: {e}")),
        };
        let reported = members.iter().find(|member| member.seen > Lsn(0));
        change = change.or(reported.map(|member| member.seen + member.bytes_behind));
        let follows = |member: &MemberInfo| member.stuck.is_none() && change.is_some_and(|lsn| member.seen >= lsn);
        let have_answered = members.iter().all(|member| member.stuck.is_some() || follows(member));
        known.retain(|known| members.iter().all(|member| member.pid != known.pid));
        if begun.elapsed() >= if have_answered { least } else { ANSWER_MAX } {
            for member in members.iter().filter(|member| !follows(member)) {
                warn(match &member.stuck {
                    Some(stuck) => format!("{} is locked out: {stuck}", name(member)),
                    None => format!("{} has not picked up the new keys and may be locked out", name(member)),
                });
            }
            return known
                .iter()
                .for_each(|gone| warn(format!("{} has disconnected and may be locked out", name(gone))));
        }
        known.extend(members);
        std::thread::sleep(PAUSE);
    }
}

fn name(member: &MemberInfo) -> String {
    let role = if member.tier.is_some() { "failover candidate" } else { "member" };
    let address = if member.address.is_empty() { String::new() } else { format!(" at {:?}", member.address) };
    format!("the {role} in process {}{address}", member.pid)
}

/// The ids of the keys that may not be among the `new` ones. All passphrases have one id.
pub fn removed<'a>(old: &'a Sealing, new: &[String]) -> Vec<&'a String> {
    old.keys.iter().map(|(id, _)| id).filter(|id| *id == "passphrase" || !new.contains(id)).collect()
}

/// Names the backup and the other users that no writer can list, if a key no longer counts.
pub fn warn_of_others(before: &Health, after: &Sealing) {
    let lacking = match &before.sealing {
        None => "without a key".into(),
        Some(sealing) => {
            let new: Vec<String> = after.keys.iter().map(|(id, _)| id.clone()).collect();
            let removed = removed(sealing, &new);
            if removed.is_empty() {
                return;
            }
            format!("with only the previous keys {removed:?}")
        }
    };
    if let Some(backup) = &before.backup {
        let bucket = &backup.bucket;
        warn(format!("the backup to {bucket} is locked out if `backup run` runs {lacking}: restart it with a new key"));
        if before.sealing.is_some() {
            warn(format!("do not delete the previous keys yet: you need them to restore earlier states from {bucket}"));
        }
    }
    warn(format!("any program {lacking} is locked out, including on a standby: give it a new key"));
}
