//! A bucket at the other end of a byte stream, with tokens.

use super::*;
use quorate::Secret;
use quorate::backup::{Authority, Bucket, Grant, Rights, serve};
use std::os::unix::net::UnixStream;

#[test]
fn a_volume_is_backed_up_and_followed_over_streams_by_those_who_have_a_token() {
    let site = Site::new(50);
    let far = Bucket::directory(site.root.path().join("far directory")).unwrap();
    let authority = Arc::new(Authority::new(Default::default(), 1, &Secret::new(&[1; 32])));
    let ends = Arc::new(Mutex::new(Vec::new()));
    let bucket = |token: &str| {
        let (far, authority, ends) = (far.clone(), authority.clone(), ends.clone());
        Bucket::stream("the other site", token, move || {
            let ((own, theirs), far, authority) = (UnixStream::pair()?, far.clone(), authority.clone());
            ends.lock().unwrap().push(theirs.try_clone()?);
            std::thread::spawn(move || serve(&far, theirs, Some(&authority)));
            Ok(own)
        })
    };
    let token = |rights| authority.issue(&Grant::new("a site", rights)).unwrap().to_string();
    let (writing, reading) = (bucket(&token(Rights::READ | Rights::WRITE)), bucket(&token(Rights::READ)));

    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    fill(&volume, 9, 0);
    for refused in [bucket("no token"), reading.clone()] {
        let error = remote(site.ship("a", &Backup::to(refused).plain(true)));
        assert!(matches!(&error, RemoteError::Unavailable { why, .. } if why.contains("token")), "{error}");
    }
    site.ship("a", &Backup::to(writing.clone()).plain(true)).unwrap();
    let standby = Volume::follow(site.dir("b"), reading, &site.options()).unwrap();
    ends.lock().unwrap().drain(..).for_each(|end| end.shutdown(std::net::Shutdown::Both).unwrap());
    write(&volume, 5);
    let lsn = site.ship("a", &Backup::to(writing.clone()).plain(true)).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.lsn >= lsn && health.bytes_left == 0));
    drop(standby);
    let promoted = Volume::follow(site.dir("b"), writing.clone(), &site.options()).unwrap().promote(None).unwrap();
    check_filled(&promoted.view(), 9, 0);
    assert_eq!(number(&promoted.view()), 5);

    // No name leads out of the directory.
    std::fs::write(site.root.path().join("beside"), "text").unwrap();
    assert!(writing.store().read("../beside", 0..4).is_err() && writing.store().create("/tmp/x", b"x").is_err());
}

#[test]
fn small_requests_do_not_wait_behind_an_upload() {
    use super::tap::{Request, tap};
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    static IS_UPLOADING: AtomicBool = AtomicBool::new(false);
    let site = Site::new(1);
    let far = tap(&site.store, |request, store| {
        if matches!(&request, Request::Create(name, _) if name.starts_with("log/")) {
            IS_UPLOADING.store(true, SeqCst);
            until(|| !IS_UPLOADING.load(SeqCst));
        }
        request.send(store)
    });
    let bucket = Bucket::stream("the other site", "", move || {
        let (own, theirs) = UnixStream::pair()?;
        let far = far.clone();
        std::thread::spawn(move || serve(&far, theirs, None));
        Ok(own)
    });
    let store = bucket.store();
    std::thread::scope(|scope| {
        scope.spawn(|| store.create("log/1", &vec![0; 1 << 20]).unwrap());
        until(|| IS_UPLOADING.load(SeqCst));
        assert!(store.create("lease/1", b"renewal").unwrap());
        assert_eq!(store.read("claim/2", 0..1 << 20).unwrap(), None);
        IS_UPLOADING.store(false, SeqCst);
    });
}
