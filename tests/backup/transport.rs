//! The way to a store: rights to read only, quick checks, long lists, and streams that fail.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::backup::{Bucket, ObjectStore, serve};
use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::sync::Condvar;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A backup with a piece for each of the numbers 1 to `count`.
fn shipped(site: &Site, count: u64) {
    let volume = site.create("a");
    for number in 1..=count {
        write_shipped(&volume, number);
    }
    volume.close().unwrap();
}

#[test]
fn a_drill_passes_where_its_proof_is_refused() {
    let site = Site::new(380);
    shipped(&site, 1);
    site.store.with_objects(|all| all.retain(|name, _| !name.starts_with("drill/")));
    let reading = tap(&site.store, |request, store| if request.is_change() { refused() } else { request.send(store) });
    let archive = Archive::open(reading, &site.options()).unwrap();
    let drilled = archive.drill_report(None).unwrap();
    assert!(drilled.pages == 1 && drilled.no_proof.is_some(), "{drilled:?}");
    assert_eq!((archive.drill(None).unwrap(), archive.status().unwrap().proved), (1, None));
    assert!(site.archive().drill_report(None).unwrap().no_proof.is_none());
    assert!(archive.status().unwrap().proved.is_some());
}

#[test]
fn a_quick_check_asks_for_more_pieces_at_once_than_the_whole_one() {
    const AT_ONCE: usize = 20;
    let site = Site::new(381);
    shipped(&site, 40);
    // The reads that wait, while they are held. Those of the oldest pieces come one by one, to find the first state.
    let waiting = Arc::new((Mutex::new(None::<usize>), Condvar::new()));
    let pieces: Vec<String> = site.store.with_objects(|all| {
        all.iter().filter(|(_, bytes)| bytes.starts_with(b"QUORPIEC")).map(|(name, _)| name.clone()).collect()
    });
    let asked = Arc::new(Mutex::new(Vec::new()));
    let (shared, seen) = (waiting.clone(), asked.clone());
    let bucket = tap(&site.store, move |request, store| {
        let mut count = shared.0.lock().unwrap();
        match (&request, count.as_mut()) {
            (Request::Read(name, _), None) => seen.lock().unwrap().push(name.clone()),
            (Request::Read(name, _), Some(number)) if !seen.lock().unwrap().contains(name) => {
                *number += 1;
                shared.1.notify_all();
                let (held, wait) = shared.1.wait_timeout_while(count, PATIENCE, |n| *n < Some(AT_ONCE)).unwrap();
                count = held;
                assert!(!wait.timed_out(), "only {count:?} reads came at once");
            }
            _ => (),
        }
        drop(count);
        request.send(store)
    });
    let archive = Archive::open(bucket, &site.options()).unwrap();
    archive.status().unwrap();
    *waiting.0.lock().unwrap() = Some(0);
    assert_eq!(archive.verify(false).unwrap().pieces, pieces.len() as u64);
    assert!(*waiting.0.lock().unwrap() >= Some(AT_ONCE));

    let middle = &pieces[pieces.len() / 3];
    let verify = || Archive::open(site.store.bucket(), &site.options())?.verify(false);
    site.store.with_objects(|all| all.get_mut(middle).unwrap().pop());
    assert!(matches!(remote(verify()), RemoteError::Damaged { object, .. } if object == *middle));
    site.store.with_objects(|all| all.remove(middle));
    assert!(matches!(remote(verify()), RemoteError::Lost { object, .. } if object == *middle));
}

#[test]
fn a_long_list_takes_few_calls() {
    let site = Site::new(382);
    shipped(&site, 1);
    // A backup with several terms lists the whole log.
    write_shipped(&site.open("a", site.backup()), 2);
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    let bucket = tap(&site.store, move |request, store| {
        counted.fetch_add(usize::from(matches!(request, Request::List(..))), Ordering::Relaxed);
        request.send(store)
    });
    let status = || {
        let archive = Archive::open(bucket.clone(), &site.options()).unwrap();
        lists.store(0, Ordering::Relaxed);
        (archive.status().unwrap().objects, lists.load(Ordering::Relaxed))
    };
    let (objects, calls) = status();
    // Witnesses of a term before the first.
    let names = (0..30_000u64).map(|number| format!("log/{:016x}/{:016x}.end", u64::MAX, !number));
    site.store.with_objects(|all| all.extend(names.map(|name| (name, Vec::new()))));
    // 1,000 names, 16,000, the rest, and an empty page.
    assert_eq!(status(), (objects + 30_000, calls + 3));
}

/// A bucket whose other side is `far`, and says `greeting` first.
fn streamed(far: Bucket, greeting: &'static str) -> Bucket {
    Bucket::stream("far", "", move || {
        let (own, mut theirs) = UnixStream::pair()?;
        let far = far.clone();
        own.set_read_timeout(Some(PATIENCE))?;
        theirs.write_all(greeting.as_bytes())?;
        std::thread::spawn(move || serve(&far, theirs, None));
        Ok(own)
    })
}

#[test]
fn a_stream_tells_why_it_fails() {
    let store = SimulatedStore::new(383);
    let failure = |store: &dyn ObjectStore| store.create("a", b"").unwrap_err();
    for greeting in ["\n", "hi\n", "Welcome to this machine\n"] {
        let error = failure(&**streamed(store.bucket(), greeting).store());
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains("greeting"), "{error}");
    }
    for kind in [ErrorKind::PermissionDenied, ErrorKind::StorageFull, ErrorKind::Unsupported, ErrorKind::Other] {
        let far = tap(&store, move |_, _| Err(io::Error::new(kind, "/a/private/path")));
        let error = failure(&**streamed(far, "").store());
        assert!(error.kind() == kind && !error.to_string().contains("private"), "{kind}: {error}");
    }
    let (own, _silent) = UnixStream::pair().unwrap();
    own.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
    let error = failure(&**Bucket::stream("far", "", move || own.try_clone()).store());
    assert!(error.kind() == ErrorKind::TimedOut && error.to_string().contains("timed out"), "{error}");
}

#[test]
fn foreign_files_neither_fail_nor_shorten_the_list_of_a_directory() {
    let dir = common::dir();
    let bucket = streamed(Bucket::directory(dir.path()).unwrap(), "");
    for name in ["log/a", "log/c"] {
        assert!(bucket.store().create(name, b"1").unwrap());
    }
    std::fs::write(dir.path().join("log/a\nb"), "").unwrap();
    std::os::unix::fs::symlink("a loop", dir.path().join("log/a loop")).unwrap();
    std::os::unix::fs::symlink("absent", dir.path().join("log/a link")).unwrap();
    assert_eq!(bucket.store().list("log/", "", 2).unwrap(), [("log/a".into(), 1), ("log/c".into(), 1)]);
}

#[test]
fn a_check_of_many_terms_takes_no_list_for_each() {
    let site = Site::new(385);
    let volume = Volume::create(site.dir("a"), &site.options().idle_after(HOUR)).unwrap();
    for number in 1..=12 {
        write(&volume, number);
        site.ship("a", &site.backup()).unwrap();
    }
    for all in [false, true] {
        let archive = site.archive();
        let before = site.store.calls().lists;
        assert!(archive.verify(all).unwrap().pieces >= 12);
        assert!(site.store.calls().lists - before <= 3, "{:?}", site.store.calls());
    }
    // The piece before a lost one lies in another term, and does not stand in for it.
    let lost = site.store.with_objects(|all| {
        let name = all.iter().filter(|(_, bytes)| bytes.starts_with(b"QUORPIEC")).nth(5).unwrap().0.clone();
        all.remove_entry(&name).unwrap().0
    });
    for all in [false, true] {
        assert!(matches!(remote(site.archive().verify(all)), RemoteError::Lost { object, .. } if object == lost));
    }
}
