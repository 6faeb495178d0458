//! Begins a new history of PostgreSQL: a new timeline, as after its own recovery to a point in time, and no old slot.

use super::{FoundHistory, NewHistory, NoteStore, ServerHistory};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::control_data::ControlFile;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{marker_files, offline};
use crate::context::note;
use crate::server_files::{self, peer};
use quorate::{HistoryBreak, Store};
use std::path::Path;

const SIGNAL: &str = "recovery.signal";
/// The text of that file if it is not the user's.
const OWN_SIGNAL: &str = "quorate\n";
/// Every recovery empties the tables that have a file with this ending. After a clean stop their rows are good, so these files
/// get the other ending until the recovery is over.
const UNLOGGED: &str = "_init";
const HIDDEN_UNLOGGED: &str = "_init.hidden";
/// The recovery replays all log, whatever an earlier one has left in the settings.
const TO_THE_END: &str = "--recovery_target= --recovery_target_lsn= --recovery_target_name= --recovery_target_time= \
    --recovery_target_xid= --recovery_target_timeline=current --recovery_min_apply_delay=0 --recovery_end_command= \
    --archive_cleanup_command= --hot_standby=off";
/// Each value stands between its name with `=`, and a tab.
const ASK: &str = "SELECT 'synchronous=' || current_setting('synchronous_standby_names') || '\t'; \
    SELECT 'subscription=' || subname || '\t' FROM pg_subscription WHERE subenabled";
/// The publisher has forgotten what it has sent, so the subscription would go on with a gap.
const DISABLE: &str = "UPDATE pg_subscription SET subenabled = false WHERE subenabled";

pub fn begin(
    launch: &Launch,
    (store, mount): (&Store, &ServerMount),
    found: &FoundHistory,
    notes: &dyn NoteStore,
    is_stopped: &dyn Fn() -> bool,
) -> Result<NewHistory, ClusterError> {
    let stored = |file| marker_files::stored(store, launch.kind, file);
    if stored("standby.signal")?.is_some() || stored(SIGNAL)?.is_some_and(|text| text != OWN_SIGNAL.as_bytes()) {
        // It follows the history of another server, and gets a timeline at its promotion.
        return Ok(NewHistory::default());
    }
    let data = mount.data(launch.kind);
    let prepared = launch.prepare(store, mount)?;
    // Peers are noted before they are cut off, so that no kill loses their names.
    let note_stale = |peers: Vec<String>| match peers.is_empty() || found.history.is_copy() {
        true => Ok(()),
        false => notes.change(&|notes| notes.stale_peers.extend(peers.clone())),
    };
    note_stale(server_files::slots(&store.read()?)?)?;
    drop_slots(&launch.account, &data)?;

    let before = ControlData::read(launch, &data)?;
    let mut options: Vec<String> = TO_THE_END.split(' ').map(String::from).collect();
    if before.can_have_peers {
        // The server takes the first timeline of which the archive has no history.
        let taken = (before.timeline + gap(found)).max(found.notes.highest_beginning);
        options.push(format!("--restore_command=f=%f; case $f in *.history) [ $((0x${{f%%.*}})) -gt {} ] && [ $((0x${{f%%.*}})) -le {taken} ] && : >%p;; *) false;; esac", before.timeline));
        if stored("global/pg_control")?.is_some_and(|control| server_files::is_shut_down(&control)) {
            rename_endings(launch, &data, UNLOGGED, HIDDEN_UNLOGGED)?;
        }
        marker_files::replace(&launch.account, &data.join(SIGNAL), OWN_SIGNAL)?;
    }
    let answer = offline::single_user(&prepared, &options, ASK, is_stopped)?;
    // This also covers the files that a killed start has hidden.
    rename_endings(launch, &data, HIDDEN_UNLOGGED, UNLOGGED)?;
    let values = |name| answer.split(name).skip(1).filter_map(|rest| rest.split('\t').next());
    let subscriptions: Vec<String> = values("subscription=").map(|name| peer("subscription", name)).collect();
    if !subscriptions.is_empty() && !found.history.is_copy() {
        note_stale(subscriptions)?;
        offline::single_user(&prepared, &[], DISABLE, is_stopped)?;
    }
    let number = ControlData::read(launch, &data)?.timeline;
    note(format!("PostgreSQL continues on timeline {number}, without its previous replication slots"));
    Ok(NewHistory {
        number,
        stale_peers: values("synchronous=").flat_map(standby_names).map(|name| peer("standby", name)).collect(),
    })
}

fn rename_endings(launch: &Launch, data: &Path, from: &str, to: &str) -> Result<(), ClusterError> {
    const SCRIPT: &str = r#"cd "$0"; read -r version <PG_VERSION
        for file in base/*/*"$1" pg_tblspc/*/PG_"$version"_*/*/*"$1"; do [ ! -e "$file" ] || mv "$file" "${file%"$1"}$2"; done"#;
    output(launch.account.command(Path::new("sh")).args(["-ec", SCRIPT]).arg(data).args([from, to])).map(drop)
}

/// Deletes the replication slots of a stopped server.
fn drop_slots(account: &Account, data: &Path) -> Result<(), ClusterError> {
    output(account.command(Path::new("find")).arg(data.join("pg_replslot")).args(["-mindepth", "1", "-delete"]))
        .map(drop)
}

/// The timelines that a restored volume leaves out. Its origin, or an earlier restore, may have archived the next ones. A promoted
/// standby has the origin's last.
fn gap(found: &FoundHistory) -> u64 {
    let is_declared = found.notes.replaces_origin
        && matches!(found.history, ServerHistory::Successor { .. })
        && found.newest_break != Some(HistoryBreak::Promotion);
    if is_declared { 16 + u64::from(jiff::Timestamp::now().subsec_microsecond().cast_unsigned() % 240) } else { 0 }
}

/// The names in `synchronous_standby_names`.
fn standby_names(setting: &str) -> impl Iterator<Item = &str> {
    let list = setting.split_once('(').map_or(setting, |(_, list)| list);
    list.split([',', ')']).map(|name| name.trim().trim_matches('"')).filter(|name| !["", "*"].contains(name))
}

struct ControlData {
    timeline: u64,
    /// With `wal_level=minimal` nobody can follow, and there is no such recovery.
    can_have_peers: bool,
}

impl ControlData {
    fn read(launch: &Launch, data: &Path) -> Result<ControlData, ClusterError> {
        let file = ControlFile::read(launch, data)?;
        // After a promotion the first checkpoint comes later.
        let recovered = file.number("Min recovery ending loc's timeline").unwrap_or(0);
        let timeline = file.number("Latest checkpoint's TimeLineID")?.max(recovered);
        Ok(ControlData { timeline, can_have_peers: file.can_have_peers() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_the_setting_has_its_names() {
        for (setting, names) in
            [("", ""), ("*", ""), ("a, b", "a|b"), ("ANY 1 (a, \"b c\", *)", "a|b c"), ("2(a,b)", "a|b")]
        {
            assert_eq!(Vec::from_iter(standby_names(setting)).join("|"), names);
        }
    }
}
