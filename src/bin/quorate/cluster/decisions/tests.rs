//! Tables of events and their actions, and seeded random lives against invariants.

mod random;

use super::ClusterAction::*;
use super::ClusterEvent::{self as E, *};
use super::{ClusterAction, ClusterLoad, ClusterPolicy, ClusterRoutes, Decisions, ReplicaLoad};
use crate::cluster::report::ReaderRange;
use std::time::Duration;

const FAILED: ClusterAction = ReportFailure { is_final: false };

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn policy(min: usize, max: usize, sleep_after: Option<u64>) -> ClusterPolicy {
    ClusterPolicy {
        readers: ReaderRange { min, max },
        sleep_after: sleep_after.map(ms),
        reader_connections: 10,
        cool_down: ms(30_000),
        reader_lag: ms(1000),
        reader_bytes: 100,
    }
}

fn route(accepts: bool, has_writer: bool, replicas: &[u32]) -> ClusterAction {
    Route(ClusterRoutes { accepts, has_writer, replicas: replicas.into() })
}

fn open(replicas: &[u32]) -> ClusterAction {
    route(true, true, replicas)
}

fn hold() -> ClusterAction {
    route(true, false, &[])
}

fn closed() -> ClusterAction {
    route(false, false, &[])
}

fn ended(number: u32) -> E {
    ReplicaEnded { number, is_refusal: false }
}

/// The machine, and the load that its next steps see.
struct Table {
    decisions: Decisions,
    load: ClusterLoad,
}

impl Table {
    fn new(policy: ClusterPolicy) -> Table {
        Table { decisions: Decisions::new(policy), load: ClusterLoad::default() }
    }

    /// The server has become ready at time 0, and so have the least replicas.
    fn running(policy: ClusterPolicy) -> Table {
        let mut table = Table::new(policy);
        table.rows(&[(0, Promoted, &[hold(), Take, StartServer])]);
        table.decisions.step(ms(0), ServerReady, &table.load);
        for number in 1..=policy.readers.min as u32 {
            table.replica(number, 0, 0, 0);
            table.decisions.step(ms(0), ReplicaReady(number), &table.load);
        }
        table
    }

    /// Each row has the time in ms, the event, and the actions.
    #[track_caller]
    fn rows(&mut self, rows: &[(u64, E, &[ClusterAction])]) -> &mut Table {
        for (time, event, actions) in rows {
            assert_eq!(self.decisions.step(ms(*time), *event, &self.load), *actions, "{event:?} at {time} ms");
        }
        self
    }

    #[track_caller]
    fn waits_until(&mut self, time: Option<u64>) -> &mut Table {
        assert_eq!(self.decisions.deadline(), time.map(ms));
        self
    }

    fn connections(&mut self, of_writer: usize, of_reader: usize) -> &mut Table {
        self.load.connections = of_writer + of_reader;
        self.load.on_reader_endpoint = of_reader;
        self
    }

    fn replica(&mut self, number: u32, connections: usize, lag: u64, own_bytes: u64) -> &mut Table {
        self.load.replicas.insert(number, ReplicaLoad { connections, lag: Some(ms(lag)), own_bytes });
        self
    }
}

#[test]
fn a_stop_works_in_every_phase() {
    let plain = policy(0, 0, None);
    Table::new(plain).rows(&[(0, Demoted, &[]), (1, Stop, &[Exit])]);
    Table::new(plain).rows(&[
        (0, Promoted, &[hold(), Take, StartServer]),
        (1, Stop, &[closed(), StopServer]),
        (2, ServerReady, &[]),
        (3, ServerEnded, &[Release]),
        (4, Released, &[Exit]),
    ]);
    Table::running(policy(1, 1, None)).rows(&[
        (1000, Stop, &[route(false, true, &[])]),
        (1200, Poll, &[closed(), StopServer, StopReplica(1)]),
        (61_200, Poll, &[KillServer]),
        (61_300, ServerEnded, &[]),
        (61_400, ended(1), &[Release]),
        (61_500, Released, &[Exit]),
    ]);
    Table::running(plain).rows(&[
        (0, E::Rewind, &[hold()]),
        (200, Poll, &[StopServer]),
        (300, ServerEnded, &[ClusterAction::Rewind]),
        (400, Stop, &[closed()]),
        (500, Rewound, &[Release]),
    ]);
}

#[test]
fn a_crashed_server_starts_at_once_and_then_with_pauses_and_a_standby_gets_its_turns() {
    let mut table = Table::running(policy(0, 0, None));
    table.waits_until(None).rows(&[
        (9000, ServerEnded, &[hold(), FAILED, StartServer]),
        (9000, ServerEnded, &[FAILED]),
        (9099, Poll, &[]),
        (9100, Poll, &[StartServer]),
        (9100, ServerEnded, &[FAILED]),
        (9300, Poll, &[StartServer]),
        (9300, ServerEnded, &[FAILED]),
        (9700, Poll, &[StartServer]),
        (9700, ServerEnded, &[FAILED, HandOver]),
    ]);
    let mut now = 10_500;
    for pause in [1600, 3200, 6400, 10_000] {
        table.waits_until(Some(now)).rows(&[(now, Poll, &[StartServer]), (now, ServerEnded, &[FAILED])]);
        now += pause;
    }
    table.rows(&[
        (now, Poll, &[StartServer]),
        (now, ServerEnded, &[FAILED, HandOver]),
        (now, Restart, &[StartServer]),
        (now, ServerReady, &[open(&[])]),
        (now + 5000, ServerEnded, &[hold(), FAILED, StartServer]),
    ]);
}

#[test]
fn only_a_process_that_has_neither_served_nor_stood_by_ends_at_a_failure() {
    let start = (1, Promoted, &[hold(), Take, StartServer][..]);
    Table::new(policy(0, 0, None)).rows(&[
        start,
        (2, ServerEnded, &[closed(), ReportFailure { is_final: true }, Release]),
        (3, Released, &[Exit]),
    ]);
    Table::new(policy(0, 0, None)).rows(&[(0, Demoted, &[]), start, (2, ServerEnded, &[FAILED, StartServer])]);
}

#[test]
fn a_fenced_process_kills_its_servers_and_stands_by_again() {
    Table::running(policy(1, 1, None))
        .rows(&[
            (10, Demoted, &[closed(), KillServer, StopReplica(1)]),
            (11, ServerEnded, &[]),
            (12, ended(1), &[Release]),
            (13, Released, &[]),
        ])
        .waits_until(None)
        .rows(&[
            (20, Promoted, &[hold(), Take, StartServer]),
            (21, Demoted, &[closed(), KillServer]),
            (22, Promoted, &[]),
            (23, ServerEnded, &[Release]),
            (24, Released, &[hold(), Take, StartServer]),
        ]);
}

#[test]
fn the_servers_sleep_without_connections_and_wake_for_one() {
    let mut table = Table::running(policy(1, 1, Some(500)));
    table.connections(1, 0).rows(&[(400, Poll, &[]), (5000, Poll, &[])]);
    table.connections(0, 0).rows(&[(6000, Poll, &[])]).waits_until(Some(6500));
    table.load.admitted += 1;
    table.rows(&[(6400, Poll, &[]), (6500, Poll, &[]), (6900, Poll, &[hold()])]);
    // This one has slipped in before the routes changed.
    table.connections(1, 0).rows(&[(6901, Poll, &[open(&[1])])]);
    table.connections(0, 0).rows(&[
        (7000, Poll, &[]),
        (7500, Poll, &[hold()]),
        (7700, Poll, &[StopServer, StopReplica(1)]),
        (7800, ended(1), &[]),
        (7900, ServerEnded, &[FreeMemory]),
    ]);
    table.waits_until(None).connections(0, 1);
    table.rows(&[(99_000, Poll, &[StartServer]), (99_100, ServerReady, &[open(&[]), StartReplica(2)])]);
}

#[test]
fn a_restart_renews_the_replicas_and_a_rewind_ends_them() {
    let mut table = Table::running(policy(1, 1, None));
    table.replica(1, 1, 0, 0).replica(2, 1, 0, 0).rows(&[
        (0, Restart, &[route(true, false, &[1])]),
        (200, Poll, &[StopServer]),
        (300, ServerEnded, &[StartServer]),
        (400, ServerReady, &[open(&[1]), StartReplica(2)]),
        (500, ReplicaReady(2), &[open(&[2])]),
        (600, E::Rewind, &[hold()]),
        (800, Poll, &[StopServer, StopReplica(1), StopReplica(2)]),
        (801, ServerEnded, &[]),
        (802, ended(1), &[]),
        (803, ended(2), &[ClusterAction::Rewind]),
        (900, Rewound, &[StartServer]),
        (950, ServerReady, &[open(&[]), StartReplica(3)]),
    ]);
}

#[test]
fn replicas_follow_the_connections_up_at_once_and_down_after_the_cool_down() {
    let mut table = Table::running(policy(1, 3, None));
    table.replica(1, 9, 0, 0).replica(2, 1, 0, 0).replica(3, 5, 0, 0);
    table.connections(50, 10).rows(&[(1, Poll, &[])]);
    table.connections(0, 99).rows(&[
        (2, Poll, &[StartReplica(2)]),
        (3, ReplicaReady(2), &[open(&[1, 2]), StartReplica(3)]),
        (4, ReplicaReady(3), &[open(&[1, 2, 3])]),
    ]);
    table.connections(0, 0).rows(&[(1000, Poll, &[])]);
    table.connections(0, 15).rows(&[(2000, Poll, &[])]);
    table.connections(0, 0).rows(&[(30_999, Poll, &[]), (31_000, Poll, &[open(&[1, 3])]), (32_000, Poll, &[])]);
    table.replica(2, 0, 0, 0).rows(&[
        (33_000, Poll, &[StopReplica(2)]),
        (33_001, ended(2), &[]),
        (62_000, Poll, &[open(&[1])]),
        (62_001, Policy(policy(0, 0, None)), &[open(&[])]),
    ]);
}

#[test]
fn a_replica_that_lags_is_left_out_and_at_last_renewed() {
    let mut table = Table::running(policy(1, 1, None));
    table.replica(1, 0, 1001, 0).rows(&[(1000, Poll, &[open(&[])])]);
    table.replica(1, 0, 501, 0).rows(&[(2000, Poll, &[])]);
    table.replica(1, 0, 500, 0).rows(&[(3000, Poll, &[open(&[1])])]);
    table.replica(1, 0, 5000, 0).replica(2, 0, 0, 0).rows(&[(4000, Poll, &[open(&[])]), (63_999, Poll, &[])]);
    assert_eq!(table.decisions.overdue_replica(), None);
    assert_eq!(table.rows(&[(64_000, Poll, &[StartReplica(2)])]).decisions.overdue_replica(), Some(1));
    table.rows(&[(65_000, ReplicaReady(2), &[open(&[2])]), (66_000, Poll, &[StopReplica(1)])]);
    assert_eq!(table.decisions.overdue_replica(), None);
}

#[test]
fn a_replica_is_renewed_at_half_of_its_bound_and_its_sessions_go_on_until_the_bound() {
    let mut table = Table::running(policy(1, 1, None));
    table.replica(1, 1, 0, 49).replica(2, 0, 0, 0).rows(&[(1, Poll, &[])]);
    table.replica(1, 1, 0, 50).rows(&[(2, Poll, &[StartReplica(2)]), (3, ReplicaReady(2), &[open(&[2])])]);
    table.replica(1, 1, 0, 99).rows(&[(999_000, Poll, &[])]);
    table.replica(1, 1, 0, 100).rows(&[(999_001, Poll, &[StopReplica(1)])]);
}

#[test]
fn a_replica_that_fails_is_replaced_after_a_pause() {
    let mut table = Table::running(policy(1, 1, None));
    table.rows(&[(0, ended(1), &[open(&[])])]).waits_until(Some(1000));
    table.rows(&[(1000, Poll, &[StartReplica(2)]), (1000, ended(2), &[])]).waits_until(Some(3000));
    table.rows(&[(3000, Poll, &[StartReplica(3)]), (3000, ReplicaEnded { number: 3, is_refusal: true }, &[])]);
    assert!(table.waits_until(Some(63_000)).decisions.lacks_replicas());
    table.rows(&[(4000, Policy(policy(0, 0, None)), &[])]);
    assert!(!table.waits_until(None).decisions.lacks_replicas());
}

#[test]
fn a_replica_that_drains_and_is_cut_off_does_not_keep_its_sessions() {
    let mut table = Table::running(policy(1, 1, None));
    table.replica(1, 1, 60_000, 0).rows(&[(1, Policy(policy(0, 0, None)), &[open(&[])]), (2, Poll, &[])]);
    table.replica(1, 1, 60_001, 0).rows(&[(3, Poll, &[StopReplica(1)])]);
}

#[test]
fn an_upgrade_and_a_rebuild_of_indexes_may_take_any_time() {
    let mut table = Table::new(policy(0, 0, None));
    table.rows(&[(0, Promoted, &[hold(), Take, StartServer]), (1, ServerAnswers, &[])]).waits_until(None);
    let mut table = Table::running(policy(0, 0, None));
    table.rows(&[(0, Upgrade, &[hold()]), (200, Poll, &[StopServer]), (300, ServerEnded, &[StartServer])]);
    table.waits_until(None).rows(&[(999_000, Poll, &[])]);
}

#[test]
fn a_slow_start_is_reported_once_and_goes_on() {
    let mut table = Table::new(policy(0, 0, None));
    table.rows(&[(0, Promoted, &[hold(), Take, StartServer])]).waits_until(Some(60_000));
    table.rows(&[(60_000, Poll, &[ReportSlowStart])]).waits_until(None).rows(&[(99_000, ServerReady, &[open(&[])])]);
}

#[test]
fn only_a_hang_and_repeated_failures_call_for_another_site() {
    let mut decisions = Decisions::new(policy(0, 0, None));
    // The second, the event, whether the server has been silent since 400 s, and whether it has failed then.
    for (second, event, is_silent, has_failed) in [
        (0, Promoted, false, false),
        (1, ServerReady, false, false),
        (9, ServerEnded, false, false),
        (99, Poll, false, false),
        (100, ServerEnded, false, true),
        (101, Poll, false, true),
        (102, ServerReady, false, false),
        (110, Upgrade, false, false),
        (111, Poll, false, false),
        (112, ServerEnded, false, false),
        (300, ServerReady, false, false),
        (409, Poll, true, false),
        (410, Poll, true, true),
        (411, Poll, false, false),
    ] {
        let load = ClusterLoad { silent_since: is_silent.then_some(ms(400_000)), ..ClusterLoad::default() };
        decisions.step(ms(second * 1000), event, &load);
        assert_eq!(decisions.has_failed(), has_failed, "at {second}");
    }
}

#[test]
fn a_silent_server_is_reported_until_it_answers_or_has_ended() {
    let mut table = Table::running(policy(0, 0, None));
    table.load.silent_since = Some(ms(1000));
    table.rows(&[(1000, Poll, &[])]).waits_until(Some(11_000));
    table.rows(&[(11_000, Poll, &[ReportSilence(true)]), (12_000, Poll, &[])]).waits_until(None);
    table.load.silent_since = None;
    table.rows(&[(13_000, Poll, &[ReportSilence(false)])]);
    table.load.silent_since = Some(ms(20_000));
    table.rows(&[(30_000, Poll, &[ReportSilence(true)]), (31_000, Restart, &[hold()])]);
    table.load.silent_since = None;
    table.rows(&[
        (31_200, Poll, &[StopServer]),
        (91_200, Poll, &[KillServer]),
        (91_300, ServerEnded, &[ReportSilence(false), StartServer]),
    ]);
}

#[test]
fn a_server_that_hangs_in_its_stop_is_killed_early() {
    let mut table = Table::running(policy(0, 0, None));
    table.rows(&[(1000, Restart, &[hold()]), (1200, Poll, &[StopServer])]);
    table.load.silent_since = Some(ms(2000));
    table.rows(&[(2000, Poll, &[])]).waits_until(Some(12_000));
    table.load.silent_since = None;
    table.rows(&[(3000, Poll, &[])]).waits_until(Some(61_200));
    table.load.silent_since = Some(ms(7000));
    table.rows(&[(17_000, Poll, &[KillServer])]).waits_until(None);
}

#[test]
fn without_restarts_a_crash_ends_the_loop_and_a_slow_stop_goes_on() {
    let running = || {
        let table = Table::running(policy(0, 0, None));
        Table { decisions: table.decisions.with_restarts(false), ..table }
    };
    running().rows(&[
        (9000, ServerEnded, &[closed(), ReportFailure { is_final: true }, Release]),
        (9001, Released, &[Exit]),
    ]);
    running()
        .rows(&[
            (0, Stop, &[route(false, true, &[])]),
            (200, Poll, &[closed(), StopServer]),
            (10_200, Poll, &[ReportSlowStop]),
        ])
        .waits_until(None);
}

#[test]
fn a_server_sleeps_only_once_it_is_known_to_receive_nothing() {
    let mut table = Table::running(policy(0, 0, Some(1000)));
    table.load.may_receive = true;
    table.rows(&[(1000, Poll, &[AskIfReceiving]), (5000, Poll, &[])]).waits_until(None);
    table.load.admitted += 1;
    table.rows(&[(6000, Poll, &[]), (7000, Poll, &[AskIfReceiving])]);
    table.load.may_receive = false;
    table.rows(&[(7001, Poll, &[hold()]), (7201, Poll, &[StopServer])]);
}

#[test]
fn replicas_give_their_space_to_a_writer_that_lacks_it() {
    let mut table = Table::running(policy(1, 1, None));
    table.load.lacks_space = true;
    table.rows(&[(1, ServerEnded, &[hold(), FAILED, StartServer, StopReplica(1)]), (2, ended(1), &[])]);
    table.load.lacks_space = false;
    table.rows(&[(3, ServerReady, &[open(&[])])]).waits_until(Some(30_003));
    table.rows(&[(30_003, Poll, &[StartReplica(2)])]);
}

#[test]
fn no_replica_outlasts_an_upgrade() {
    Table::running(policy(1, 1, None)).rows(&[
        (0, super::ClusterEvent::Upgrade, &[hold()]),
        (200, Poll, &[StopServer, StopReplica(1)]),
        (201, ServerEnded, &[]),
        (202, ended(1), &[StartServer]),
    ]);
}

#[test]
fn readers_wait_for_a_replica_that_starts_and_leave_the_writer_after_the_cool_down() {
    assert!(!Table::running(policy(0, 0, None)).decisions.awaits_replica());
    assert!(Table::running(policy(0, 1, None)).decisions.awaits_replica());
    let mut table = Table::running(policy(1, 1, None));
    table.replica(2, 0, 0, 0).load.readers_on_writer = 1;
    assert!(!table.rows(&[(0, ended(1), &[open(&[])])]).decisions.awaits_replica());
    assert!(table.rows(&[(1000, Poll, &[StartReplica(2)])]).decisions.awaits_replica());
    assert!(!table.rows(&[(2000, ReplicaReady(2), &[open(&[2])])]).decisions.awaits_replica());
    table.rows(&[
        (31_999, Poll, &[]),
        (32_000, Poll, &[MoveReaders]),
        (33_000, Poll, &[]),
        (37_000, Poll, &[MoveReaders]),
    ]);
}
