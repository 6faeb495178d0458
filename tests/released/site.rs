//! A synchronous site that commits whenever it is the primary. `.ci/old_releases` also builds it with release 0.4.0.

use quorate::backup::{Backup, Bucket};
use quorate::{Options, Store, Table};
use std::time::Duration;

const COMMITS: Table<&str, &str> = Table::new("commits");

/// Runs until it is killed. Each line of its output is an acknowledged key, or the status of a standby.
pub fn main() {
    let Ok(at) = std::env::var("QUORATE_SITE") else { return };
    let bucket = Bucket::directory(std::path::Path::new(&at).with_file_name("bucket")).unwrap();
    let backup = Backup::to(bucket).plain(true).synchronous(Duration::from_secs(3));
    let tier = std::env::var("QUORATE_TIER").unwrap().parse().unwrap();
    let member = Store::join_or_create(at.as_str(), &Options::default().backup(backup).heir(tier)).unwrap();
    for number in 0.. {
        let key = format!("{}-{number}", std::process::id());
        let commit = member.writer().and_then(|store| store.insert(COMMITS, key.as_str(), ""));
        if commit.is_ok_and(|commit| commit.wait().is_ok()) {
            println!("\nacknowledged {key}");
        } else if let Some(trouble) = member.member().health().trouble {
            println!("\ntrouble: {trouble}");
        } else if member.member().site().is_some_and(|site| site.primary.is_some()) {
            println!("\nfollowing");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
