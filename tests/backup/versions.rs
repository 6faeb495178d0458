//! A bucket with versions keeps a marker for each deleted object, and a listing scans the markers in its way.

use super::tap::{Request, tap};
use super::*;
use quorate::backup::ObjectStore;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Markers {
    names: BTreeSet<String>,
    /// The most markers that one listing has scanned, by the first part of its prefix.
    scanned: BTreeMap<String, usize>,
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_listing_grows_with_the_age_of_the_bucket() {
    let site = Site::new(1);
    let shared = Arc::new(Mutex::new(Markers::default()));
    let markers = shared.clone();
    let bucket = tap(&site.store, move |request, store| {
        let mut markers = markers.lock().unwrap();
        match &request {
            Request::Remove(names) => markers.names.extend(names.iter().cloned()),
            Request::List(prefix, after, limit) => {
                // A store looks for one more name, to tell whether the listing is complete.
                let end =
                    store.list(prefix, after, limit + 1)?.get(*limit).map_or("~".into(), |(name, _)| name.clone());
                let is_scanned = |name: &&String| name.starts_with(prefix) && after < *name && **name < end;
                let count = markers.names.iter().filter(is_scanned).count();
                let most = markers.scanned.entry(prefix.split('/').next().unwrap().into()).or_default();
                *most = count.max(*most);
            }
            _ => (),
        }
        request.send(store)
    });
    let backup = Backup::to(bucket.clone()).plain(true).rpo(HOUR).keep(HOUR);
    let options = site.options().idle_after(HOUR).backup(backup);
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    fill(&volume, 1, 0);
    // The snapshot keeps objects of the first term, behind all that are deleted.
    volume.snapshot("first").unwrap();
    volume.close().unwrap();
    // Each round lasts longer than the retention, and frees the log of the one before.
    for round in 0..24 {
        site.pass(2 * HOUR);
        let volume = Volume::open(site.dir("a"), &options).unwrap();
        fill(&volume, 1, round);
        (0..10).for_each(|number| _ = write_shipped(&volume, number));
        assert!(volume.compact(PATIENCE));
        volume.close().unwrap();
        let archive = Archive::open(bucket.clone(), &site.options()).unwrap();
        archive.status().unwrap();
        archive.verify(false).unwrap();
    }
    let Markers { names, scanned } = std::mem::take(&mut *shared.lock().unwrap());
    // No listing scans more than the markers of a few rounds.
    for kind in ["log", "line"] {
        let all = names.iter().filter(|name| name.starts_with(kind)).count();
        assert!(all >= 20 && scanned[kind] <= all / 4, "{scanned:?} of {all} in {kind}");
    }
    check_filled(&site.archive().view(Some("first".into())).unwrap(), 1, 0);
}
