//! Volumes with what format 4 adds: breaks in their history, and a server's settings. `tests/vectors/format_4/write.sh` has
//! stored them. The scripts beside it have also stored buckets of format 5.

use super::data::{Stored, vectors};
use crate::command::{ok, text};
use quorate::{HistoryBreak, Keys, Options, Volume};

fn of_each_format(archive: &str) -> [Stored; 2] {
    ["format_4", "format_5"].map(|format| Stored::extract(&vectors().join(format).join(archive)))
}

#[test]
fn stored_volumes_keep_their_breaks_and_settings() {
    for archive in ["breaks-plain.tar.gz", "breaks-encrypted.tar.gz"] {
        let stored = Stored::extract(&vectors().join("format_4").join(archive));
        let options = stored.key().into_iter().fold(Options::default(), |options, key| options.keys(Keys::file(key)));
        for (name, kind) in [
            ("rewound", HistoryBreak::Rewind),
            ("promoted", HistoryBreak::Promotion),
            ("switched", HistoryBreak::Switch),
        ] {
            assert_eq!(stored.ok(&["get", name, "notes", "key"]), "kept");
            let volume = Volume::open(stored.0.path().join(name), &options).unwrap();
            assert_eq!(Vec::from_iter(volume.history_breaks().into_iter().map(|(_, kind)| kind)), [kind]);
            volume.close().unwrap();
        }
        let settings: serde_json::Value = serde_json::from_str(&stored.ok(&["settings", "rewound", "--json"])).unwrap();
        assert_eq!([&settings["server_options"], &settings["stale_peers"]], ["-c 'cluster_name=a b'", "slot:far"]);
    }
}

/// `write_forks.sh` beside that script has stored them.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn stored_buckets_with_forks_are_read_restored_and_followed_without_a_key() {
    for stored in
        ["bucket-with-forks-plain.tar.gz", "bucket-with-forks-encrypted.tar.gz"].into_iter().flat_map(of_each_format)
    {
        let bucket = &format!("file://{}/bucket", text(stored.0.path()));
        let status: serde_json::Value = serde_json::from_str(&ok(&["backup", "status", bucket, "--json"])).unwrap();
        assert_eq!(status["forks"], serde_json::json!(["trial", "trial/inner"]));
        assert_eq!(status["forks_left_out"], serde_json::json!(["local"]));
        ok(&["backup", "verify", bucket]);
        ok(&["follow", text(&stored.0.path().join("far")), "--from", bucket, "--once"]);
        assert!(stored.ok(&["backup", "drill", "far"]).contains("\nfork trial/inner: "));
        stored.ok(&["restore", bucket, "new"]);
        for place in [bucket, "far", "new"] {
            assert_eq!(stored.ok(&["scan", place, "notes", "--fork", "trial/inner"]), "a\troot\nb\ttrial\nc\tinner\n");
        }
    }
}

/// `write_small_blocks.sh` has stored them.
#[test]
fn a_stored_volume_and_bucket_with_small_blocks_work_on_any_disk() {
    let stored = Stored::extract(&vectors().join("format_4/small-blocks.tar.gz"));
    stored.ok(&["restore", &format!("file://{}/bucket", text(stored.0.path())), "new"]);
    for name in ["db", "new"] {
        assert!(stored.ok(&["info", name, "--json"]).contains(r#""block_size":512"#));
        stored.ok(&["put", name, "notes", "b", "new"]);
        assert_eq!(stored.ok(&["scan", name, "notes"]), "a\tsmall\nb\tnew\nc\tsmall\n");
        stored.ok(&["verify", name]);
    }
}

/// `write_synchronous.sh` has stored them.
#[test]
fn a_stored_synchronous_volume_goes_on_with_its_moved_bucket_and_a_standby_inherits_the_mode() {
    of_each_format("synchronous.tar.gz").iter().for_each(check_synchronous);
}

fn check_synchronous(stored: &Stored) {
    let lease = Some(std::time::Duration::from_secs(2));
    let bucket = quorate::backup::Bucket::directory(stored.0.path().join("bucket")).unwrap();
    assert_eq!(stored.ok(&["get", "db", "notes", "key"]), "kept");
    stored.ok(&["follow", "far", "--from", bucket.name(), "--once"]);
    let options = Options::default().backup(quorate::backup::Backup::to(bucket));
    let volume = Volume::open(stored.0.path().join("db"), &options).unwrap();
    assert_eq!(volume.health().synchronous, lease);
    volume.close().unwrap();
    stored.ok(&["promote", "far"]);
    assert_eq!(stored.ok(&["get", "far", "notes", "key"]), "kept");
    assert_eq!(Volume::open_read_only(stored.0.path().join("far"), &options).unwrap().health().synchronous, lease);
}
