//! An option outside of its documented range is refused by its name. With any other value a store works.

use super::{Extreme, row, sweep};
use crate::common::dir;
use quorate::{ErrorKind, Options, Store, StoreError, Table, Volume};
use std::time::Duration;

const ROWS: Table<u64, &[u8]> = Table::new("rows");
const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

type Setter = fn(Options, Extreme) -> Options;

/// Each option, and whether it allows the value.
fn all(x: Extreme) -> Vec<(&'static str, Setter, bool)> {
    let (number, duration) = (x.number, x.duration);
    vec![
        (
            "Options::page_size",
            |o, x| o.page_size(x.u32()),
            number.is_power_of_two() && (12..=16).contains(&number.ilog2()),
        ),
        (
            "Options::pg_size",
            |o, x| o.pg_size(x.number),
            number.is_multiple_of(64 * MIB) && (1..=1 << 40).contains(&number),
        ),
        ("Options::max_bytes", |o, x| o.max_bytes(x.number), number >= 128 * MIB),
        ("Options::cache_bytes", |o, x| o.cache_bytes(x.number), true),
        ("Options::write_buffer_bytes", |o, x| o.write_buffer_bytes(x.number), number <= 2 << 30),
        ("Options::checkpoint_bytes", |o, x| o.checkpoint_bytes(x.number), number >= MIB),
        ("Options::overlay_bytes", |o, x| o.overlay_bytes(x.number), number >= MIB),
        ("Options::stall_max", |o, x| o.stall_max(x.duration), duration >= SECOND),
        ("Options::whole_max", |o, x| o.whole_max(x.duration), true),
        ("Options::idle_after", |o, x| o.idle_after(x.duration), true),
        ("Options::view_max", |o, x| o.view_max(x.duration, x.number), true),
        ("Options::window", |o, x| o.window(x.duration, x.number), true),
        ("Options::heir", |o, x| o.heir(x.u8()), number <= 15),
        ("Options::silent_after", |o, x| o.silent_after(x.duration), duration >= SECOND / 10),
        ("Options::file_mode", |o, x| o.file_mode(x.u32()), [0o600, 0o640, 0o644].contains(&number)),
        ("Options::repair_share", |o, x| o.repair_share(x.u32()), (1..=100).contains(&number)),
        ("Options::scrub_period", |o, x| o.scrub_period(x.duration), duration >= SECOND),
        #[cfg(feature = "backup")]
        ("Options::poll", |o, x| o.poll(x.duration, x.duration), duration >= SECOND / 100),
    ]
}

fn work(store: &Store, x: Extreme) {
    let value = vec![x.u8(); 40_000];
    store.insert(ROWS, 1, &value[..]).unwrap().wait().unwrap();
    store.insert(ROWS, 2, &value[..9]).unwrap().wait().unwrap();
    store.volume().snapshot("checkpoint").unwrap();
    store.volume().delete_snapshot("checkpoint").unwrap();
    assert!(store.get(ROWS, 1).unwrap().is_some_and(|found| found.value() == value));
    assert_eq!(store.volume().health().ended, None);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_option_is_refused_by_its_name_or_works() {
    sweep(
        an_option_is_refused_by_its_name_or_works,
        Extreme::all,
        || (),
        |(), x| {
            for (call, set, is_allowed) in all(x) {
                row(call, || match Store::temporary_with(&set(Options::default(), x)) {
                    Ok(store) => {
                        assert!(is_allowed, "it is accepted");
                        let inserted = store.insert(ROWS, 2, &b"value"[..]).and_then(|commit| commit.wait());
                        // A transaction may outlive its view.
                        assert!(inserted.is_ok() || call == "Options::view_max" && !x.is_long(), "{inserted:?}");
                        store.close().unwrap();
                    }
                    Err(e) if call == "Options::view_max" && !x.is_long() => {
                        assert!(e.to_string().contains("view_max"), "{e}");
                    }
                    Err(e) => {
                        let name = call.trim_start_matches("Options::").replace("heir", "tier");
                        assert!(!is_allowed && e.kind() == ErrorKind::Invalid && e.to_string().contains(&name), "{e}");
                    }
                });
            }
        },
    );
}

#[test]
fn each_way_to_open_refuses_an_option_until_it_is_corrected() {
    let temp = dir();
    let wrong = Options::default().repair_share(0);
    let is_refused = |e: StoreError| e.kind() == ErrorKind::Invalid && e.to_string().contains("repair_share is 0");
    assert!(is_refused(Store::create(temp.path(), &wrong).unwrap_err()));
    let store = Store::create(temp.path(), &wrong.clone().repair_share(100)).unwrap();
    store.create_fork("fork").unwrap();
    assert!(is_refused(store.open_fork("fork", &wrong).unwrap_err()));
    assert!(is_refused(store.scratch_fork(&wrong).unwrap_err()));
    assert!(is_refused(Store::join(temp.path(), &wrong).unwrap_err()));
    assert!(is_refused(Volume::open_read_only(temp.path(), &wrong).unwrap_err().into()));
    store.close().unwrap();
    assert!(is_refused(Store::open(temp.path(), &wrong).unwrap_err()));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_store_on_disks_works_with_all_allowed_options_at_once() {
    sweep(
        a_store_on_disks_works_with_all_allowed_options_at_once,
        Extreme::few,
        || (),
        |(), x| {
            let temp = dir();
            // On a busy machine the shortest of these times would end the store or its views.
            let is_patient = |call: &str| {
                x.is_long() || !["Options::stall_max", "Options::view_max", "Options::heir"].contains(&call)
            };
            let allowed = all(x).into_iter().filter(|(call, _, is_allowed)| *is_allowed && is_patient(call));
            let options = allowed.fold(Options::default(), |options, (_, set, _)| set(options, x));
            row("all options", || {
                for _ in 0..2 {
                    let store = Store::open_or_create(temp.path(), &options).unwrap();
                    let member = Store::join(temp.path(), &options).unwrap();
                    work(&store, x);
                    store.volume().scrub();
                    assert!(store.volume().wait_repaired(Duration::MAX));
                    assert_eq!(member.read_fresh(Duration::MAX).unwrap().table(ROWS).unwrap().len().unwrap(), 2);
                    drop(member);
                    store.close().unwrap();
                }
            });
            row("Options::branch Volume::choose_branch", || {
                if let Ok(reader) = Volume::open_read_only(temp.path(), &Options::default().branch(x.number)) {
                    assert!(reader.verify().is_clean());
                }
                assert!(
                    Volume::choose_branch(temp.path(), &Options::default(), x.number).unwrap_or_default().is_empty()
                );
                Store::open(temp.path(), &Options::default()).unwrap().close().unwrap();
            });
        },
    );
}
