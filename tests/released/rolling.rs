//! Three running synchronous sites are upgraded from release 0.4.0 one at a time.

use super::data::Stored;
use crate::command::text;
use crate::common::{self, Child};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

#[test]
fn child_main() {
    super::site::main();
}

/// Each site's number is also its tier.
struct Deployment {
    stored: Stored,
    sites: [Option<Child>; 3],
    acknowledged: BTreeSet<String>,
}

impl Deployment {
    /// Site 0 is the primary.
    fn of_earlier_release() -> Deployment {
        let program = Path::new(&std::env::var_os("QUORATE_FOURTH_RELEASE").unwrap()).with_file_name("site");
        let mut all =
            Deployment { stored: Stored(common::dir()), sites: [None, None, None], acknowledged: BTreeSet::new() };
        for site in 0..3 {
            all.sites[site] = Some(Child::with_lines(Command::new(&program).envs(all.variables(site))));
            all.until(&[site], if site == 0 { "acknowledged" } else { "following" });
        }
        all
    }

    fn variables(&self, site: usize) -> [(&'static str, String); 2] {
        let at = self.stored.0.path().join(site.to_string());
        [("QUORATE_SITE", text(&at).into()), ("QUORATE_TIER", (3 * site).to_string())]
    }

    fn note(&mut self, lines: &[String]) {
        self.acknowledged.extend(lines.iter().filter_map(|line| Some(line.strip_prefix("acknowledged ")?.to_string())));
    }

    fn read(&mut self, site: usize) -> Vec<String> {
        let lines = self.sites[site].as_ref().map(Child::pending).unwrap_or_default();
        self.note(&lines);
        lines
    }

    /// Waits until these sites have printed ten new lines with `words`.
    #[track_caller]
    fn until(&mut self, sites: &[usize], words: &str) {
        sites.iter().for_each(|site| drop(self.read(*site)));
        let mut lines = Vec::new();
        let has_printed = common::holds_within(common::PATIENCE, || {
            lines.extend(sites.iter().flat_map(|site| self.read(*site)).filter(|line| !line.is_empty()));
            lines.iter().filter(|line| line.contains(words)).count() >= 10
        });
        assert!(has_printed, "{sites:?} do not print {words:?}, but {:?}", lines.last());
    }

    fn kill(&mut self, site: usize) {
        let lines = self.sites[site].take().map(Child::kill).unwrap_or_default();
        self.note(&lines);
    }

    fn upgrade(&mut self, site: usize) {
        self.kill(site);
        self.sites[site] = Some(Child::start(child_main, &self.variables(site)));
    }

    fn assert_nothing_is_lost(mut self) {
        (0..3).for_each(|site| self.kill(site));
        let bucket = format!("file://{}/bucket", text(self.stored.0.path()));
        self.stored.ok(&["backup", "verify", &bucket]);
        let found = self.stored.ok(&["scan", &bucket, "commits"]);
        let found = BTreeSet::from_iter(found.lines().map(|line| line.trim().to_string()));
        assert_eq!(Vec::from_iter(self.acknowledged.difference(&found)), [""; 0]);
    }
}

#[test]
#[ignore = "needs the earlier releases: .ci/tests --long runs it"]
fn three_sites_are_upgraded_standbys_first() {
    let mut all = Deployment::of_earlier_release();
    for site in [1, 2] {
        all.upgrade(site);
        all.until(&[site], "following");
        all.until(&[0], "acknowledged");
    }
    all.kill(0);
    all.until(&[1, 2], "acknowledged");
    all.upgrade(0);
    all.until(&[0], "following");
    all.kill(1);
    all.kill(2);
    all.until(&[0], "acknowledged");
    all.assert_nothing_is_lost();
}

#[test]
#[ignore = "needs the earlier releases: .ci/tests --long runs it"]
fn sites_of_the_earlier_release_stand_still_after_an_upgraded_one_has_taken_over() {
    let mut all = Deployment::of_earlier_release();
    all.upgrade(1);
    all.until(&[1], "following");
    all.sites[0].iter().for_each(|primary| primary.signal(Signal::STOP));
    all.until(&[1], "acknowledged");
    all.sites[0].iter().for_each(|primary| primary.signal(Signal::CONT));
    all.until(&[2], "written by a later release");
    all.kill(1);
    // The lease runs out for every tier.
    common::let_time_pass(Duration::from_secs(12));
    assert!(all.read(2).iter().all(|line| !line.starts_with("acknowledged")));
    all.upgrade(2);
    all.until(&[2], "acknowledged");
    for site in [0, 1] {
        all.upgrade(site);
        all.until(&[site], "following");
    }
    all.assert_nothing_is_lost();
}
