//! A store that does not delete, is full, or lacks something that a backup asks of it.

use super::pruning::Aged;
use super::tap::{Answer, Request, refused, tap};
use super::*;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

#[test]
fn credentials_that_cannot_delete_ship_for_ever_at_a_steady_cost() {
    let (site, removed) = (Site::new(89), Arc::new(AtomicUsize::new(0)));
    let most = removed.clone();
    let bucket = tap(&site.store, move |request, store| {
        let Request::Remove(names) = &request else { return request.send(store) };
        most.fetch_max(names.len(), Ordering::SeqCst);
        refused()
    });
    let (backup, mut costs) = (Backup::to(bucket).plain(true), Vec::new());
    let volume = Volume::create(site.dir("a"), &site.options().idle_after(HOUR)).unwrap();
    for n in 1..=20 {
        write(&volume, n);
        let before = site.store.calls();
        site.ship("a", &backup).unwrap();
        costs.push(site.store.calls().reads + site.store.calls().lists - before.reads - before.lists);
    }
    // From the fifth run on, the old lineages take two listings.
    assert!(costs[19] <= costs[4] && removed.load(Ordering::SeqCst) == 16, "{costs:?}");
    site.pass(2 * HOUR);
    write(&volume, 21);
    site.ship("a", &backup.clone().keep(HOUR)).unwrap();
    let health = volume.health().backup.unwrap();
    assert!(health.trouble.is_none() && health.not_deleted.is_some(), "{health:?}");
    assert!(site.has_event(|event| matches!(event, Event::BackupNotDeleted)));
    assert_eq!(number(&site.archive().view(None).unwrap()), 21);

    let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap();
    write(&volume, 22);
    site.ship("a", &site.backup()).unwrap();
    assert_eq!(volume.health().backup.unwrap().not_deleted, None);
    assert_eq!(number(&standby.promote(None).unwrap().view()), 22);
}

/// Refuses to create anything while the store has more than `most` bytes.
fn full_above(most: usize, request: Request, store: &SimulatedStore) -> io::Result<Answer> {
    let is_full = store.with_objects(|all| all.values().map(Vec::len).sum::<usize>()) > most;
    match request {
        Request::Create(..) if is_full => Err(io::ErrorKind::StorageFull.into()),
        _ => request.send(store),
    }
}

#[test]
fn a_bucket_without_space_for_a_byte_is_pruned() {
    let aged = Aged::new();
    let most = aged.site.bytes_stored() - (1 << 20);
    aged.prune(move |_, request, store| full_above(most, request, store)).0.unwrap();
    aged.check("full");

    // The space goes to somebody else, so no line tells of the deleting. The young states are there all the same.
    let error = remote(aged.prune(|_, request, store| full_above(0, request, store)).0);
    assert_eq!(error.kind(), quorate::ErrorKind::Full, "{error}");
    assert!(error.to_string().contains("find room") && aged.site.bytes_stored() < most, "{error}");
    assert_eq!(aged.site.number_at(std::time::SystemTime::now()).unwrap(), 9);
    aged.site.ship("a", &aged.site.backup().keep(HOUR)).unwrap();
    aged.check("with space again");
}

#[test]
fn a_store_that_ignores_offsets_or_ranges_is_refused_before_anything_is_shipped() {
    type Fault = fn(Request) -> Request;
    let faults: [(Fault, &str); 4] = [
        (|r| if let Request::List(prefix, _, most) = r { Request::List(prefix, "".into(), most) } else { r }, "list"),
        (|r| if let Request::List(p, a, most) = r { Request::List(p, a.replace('f', "g"), most) } else { r }, "list"),
        (|r| if let Request::Read(name, range) = r { Request::Read(name, 0..range.end) } else { r }, "range"),
        (
            |r| if let Request::Read(name, Range { end: 1000.., .. }) = r { Request::Read(name, 0..0) } else { r },
            "past the end",
        ),
    ];
    let site = Site::new(90);
    Volume::create(site.dir("a"), &site.options()).unwrap().close().unwrap();
    for (fault, word) in faults {
        let bucket = tap(&site.store, move |request, store| fault(request).send(store));
        let error = remote(site.ship("a", &Backup::to(bucket).plain(true)));
        assert!(matches!(error, RemoteError::Unfit { why, .. } if why.contains(word)), "{error}");
        assert!(site.store.with_objects(|all| all.keys().all(|name| name.starts_with("claim/"))));
    }
}

#[test]
fn a_first_backup_fails_in_a_store_that_lists_in_another_order() {
    let site = Site::new(94);
    Volume::create(site.dir("a"), &site.options()).unwrap().close().unwrap();
    let bucket = tap(&site.store, |request, store| match request.send(store)? {
        Answer::Listed(names) => Ok(Answer::Listed(names.into_iter().rev().collect())),
        other => Ok(other),
    });
    let error = remote(site.ship("a", &Backup::to(bucket).plain(true)));
    assert!(matches!(error, RemoteError::Unfit { why, .. } if why.contains("order")), "{error}");
}
