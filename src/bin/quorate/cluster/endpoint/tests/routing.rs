//! The choice of a server.

use super::super::config::connection_limit;
use super::super::routes::EndpointKind::{self, Reader, Writer};
use super::super::routes::{Destination, REPLICA_PAUSE, Route, RoutePreference, Routes, WRITER_PAUSE};
use std::net::IpAddr;
use std::time::Instant;

const WRITER: u16 = 1;

fn routes(writer: Option<u16>, replicas: &[u16]) -> Routes {
    let mut routes = Routes::default();
    routes.set_writer(writer);
    routes.set_replicas(replicas);
    routes
}

/// A new connection from the host with this number, and its route.
fn ask(routes: &mut Routes, endpoint: EndpointKind, host: u8, keeps_hosts: bool, now: Instant) -> (u64, Route) {
    let visit = routes.arrive(endpoint, IpAddr::from([192, 0, 2, host]));
    assert!(routes.admit(100));
    (visit, routes.choose(visit, keeps_hosts, now))
}

fn destination(route: Route) -> Destination {
    let Route::Try(destination) = route else { panic!("{route:?}") };
    destination
}

#[test]
fn connections_get_these_servers() {
    // The writer, the replicas, those that have failed, the endpoint, whether hosts are kept, and for each client its
    // host and its server. Port 0 stands for a connection that is held.
    type ChoiceRow = (Option<u16>, &'static [u16], &'static [u16], EndpointKind, bool, &'static [(u8, u16)]);
    let table: [ChoiceRow; 11] = [
        (Some(1), &[2, 3], &[], Writer, false, &[(1, 1), (1, 1)]),
        (None, &[2, 3], &[], Writer, false, &[(1, 0)]),
        (Some(1), &[2], &[1], Writer, false, &[(1, 0)]),
        (Some(1), &[], &[], Reader, false, &[(1, 1)]),
        (None, &[], &[], Reader, false, &[(1, 0)]),
        (None, &[2], &[], Reader, false, &[(1, 2)]),
        (Some(1), &[2, 3, 4], &[], Reader, false, &[(1, 2), (1, 3), (1, 4), (1, 2)]),
        (Some(1), &[2, 3], &[2], Reader, false, &[(1, 3), (1, 3)]),
        (Some(1), &[2, 3], &[2, 3], Reader, false, &[(1, 1)]),
        (Some(1), &[2, 3], &[1, 2, 3], Reader, false, &[(1, 0)]),
        (Some(1), &[2, 3], &[], Reader, true, &[(1, 2), (1, 2), (2, 3), (1, 2), (3, 3), (2, 3)]),
    ];
    let now = Instant::now();
    for (row, (writer, replicas, failed, endpoint, keeps_hosts, clients)) in table.into_iter().enumerate() {
        let mut routes = routes(writer, replicas);
        failed.iter().for_each(|&port| routes.fail(port, now));
        for &(host, port) in clients {
            let (visit, _) = ask(&mut routes, endpoint, host, keeps_hosts, now);
            assert_eq!(routes.port_of(visit).unwrap_or(0), port, "row {row}");
        }
    }
}

#[test]
fn a_server_that_has_failed_is_tried_by_one_connection_at_a_time() {
    let now = Instant::now();
    let mut routes = routes(Some(WRITER), &[2]);
    routes.fail(WRITER, now);
    routes.fail(2, now);
    let later = now + WRITER_PAUSE;
    assert_eq!(ask(&mut routes, Reader, 1, false, now).1, Route::Hold(Some(later)));
    let (first, route) = ask(&mut routes, Writer, 1, false, later);
    let (second, held) = ask(&mut routes, Writer, 1, false, later);
    assert_eq!(held, Route::Hold(Some(later + WRITER_PAUSE)));
    assert!(routes.join(first, destination(route)));
    assert_eq!(destination(routes.choose(second, false, later)).port, WRITER);

    // The same list again forgets no failure.
    assert!(!routes.set_replicas(&[2]));
    assert_eq!(destination(ask(&mut routes, Reader, 1, false, later).1).port, WRITER);
    assert_eq!(destination(ask(&mut routes, Reader, 1, false, now + REPLICA_PAUSE).1).port, 2);
}

#[test]
fn replicas_that_hang_lead_to_the_writer() {
    for (writer, expected) in [(Some(WRITER), [2, 3, WRITER]), (None, [2, 3, 2])] {
        let mut now = Instant::now();
        let mut routes = routes(writer, &[2, 3]);
        let visit = routes.arrive(Reader, IpAddr::from([192, 0, 2, 1]));
        for port in expected {
            assert_eq!(destination(routes.choose(visit, false, now)).port, port);
            now += REPLICA_PAUSE;
            routes.fail(port, now);
        }
    }
}

#[test]
fn a_success_settles_only_the_doubts_before_it() {
    let now = Instant::now();
    let mut routes = routes(Some(WRITER), &[]);
    let doubt_of_next = |routes: &mut Routes, ends_meanwhile: bool| {
        let (visit, route) = ask(routes, Writer, 1, false, now);
        if ends_meanwhile {
            routes.doubt(WRITER);
        }
        routes.join(visit, destination(route));
        destination(route).doubt
    };
    let doubts = [true, true, false, false].map(|ends_meanwhile| doubt_of_next(&mut routes, ends_meanwhile));
    assert_eq!(doubts, [None, Some(1), Some(2), None]);
}

#[test]
fn sessions_on_two_servers_never_share_a_number() {
    let now = Instant::now();
    let mut routes = routes(Some(WRITER), &[2]);
    let (reading, _) = ask(&mut routes, Reader, 1, true, now);
    let (writing, _) = ask(&mut routes, Writer, 2, true, now);
    assert!(routes.claim_thread_id(reading, 7));
    assert!(!routes.claim_thread_id(writing, 7));
    routes.leave(reading);
    assert!(routes.claim_thread_id(writing, 7));
}

#[test]
fn the_default_limit_gives_way_to_that_of_open_files() {
    let table = [
        (None, u64::MAX, Some(1000)),
        (None, 1024, Some(192)),
        (None, 256, None),
        (Some(192), 1024, Some(192)),
        (Some(193), 1024, None),
    ];
    for (asked, files, limit) in table {
        assert_eq!(connection_limit(asked, files).ok(), limit, "{asked:?} {files}");
    }
}

#[test]
fn a_reader_waits_for_a_replica_for_a_while_and_a_group_stays_together() {
    let now = Instant::now();
    let later = now + REPLICA_PAUSE;
    let ask = |routes: &mut Routes, endpoint, host: u8, group: Option<&str>, now| {
        let visit = routes.arrive(endpoint, IpAddr::from([192, 0, 2, host]));
        routes.prefer(visit, RoutePreference { waits_until: Some(later), group: group.map(Vec::from) });
        routes.choose(visit, false, now)
    };
    let mut routes = routes(Some(WRITER), &[]);
    routes.set_awaits_replica(true);
    assert_eq!(ask(&mut routes, Reader, 1, None, now), Route::Hold(Some(later)));
    assert_eq!(destination(ask(&mut routes, Reader, 1, None, later)).port, WRITER);
    assert_eq!(destination(ask(&mut routes, Writer, 1, Some("a"), now)).port, WRITER);
    routes.set_awaits_replica(false);
    for (replicas, host, group, port) in
        [(&[2, 3][..], 1, "a", 2), (&[2, 3], 1, "a", 2), (&[2, 3], 2, "a", 3), (&[3], 1, "a", 2), (&[3], 1, "b", 3)]
    {
        routes.set_replicas(replicas);
        assert_eq!(destination(ask(&mut routes, Reader, host, Some(group), now)).port, port);
    }
}
