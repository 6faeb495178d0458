//! A volume's health as metrics.

use crate::base::time::micros_of;
use crate::health::condition::{Condition, ConditionKind, Severity};
use crate::health::{BackupHealth, Debt, DiskHealth, Health, SlotHealth};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The label of a sample, as its name and value, and the sample's value.
pub type Sample = (Option<(String, String)>, f64);

/// Name, help text and samples of a metric. Counters end in `_total`.
type MetricFamily<Text = &'static str> = (Text, Text, Vec<Sample>);

/// Metrics, named without the prefix `quorate_`. They print in Prometheus's text format.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Metrics(Vec<MetricFamily<String>>);

/// The metrics whose values only the writer knows. A reader beside a writer gives no samples of them, because zeros
/// would look like a restart of the counters, and would end alerts.
const OF_THE_WRITER: [&str; 20] = [
    "slot_full",
    "slot_behind_bytes",
    "slot_written_bytes_total",
    "slot_read_bytes_total",
    "commits_total",
    "commit_seconds_bucket",
    "commit_seconds_sum",
    "commit_seconds_count",
    "members",
    "heirs",
    "member_lag_bytes",
    "repaired_bytes_total",
    "unrepairable",
    "bad_copies_total",
    "live_bytes",
    "dead_bytes",
    "pinned_bytes",
    "cold_left_bytes",
    "log_max_bytes",
    "memory_bytes",
];

fn condition_families(conditions: &[Condition]) -> Vec<MetricFamily> {
    let status = match conditions.iter().map(|condition| condition.severity).max() {
        None | Some(Severity::Notice) => 0.0,
        Some(Severity::Warning) => 1.0,
        Some(Severity::Critical) => 2.0,
    };
    let of_later_releases = conditions.iter().filter(|c| c.kind().is_none()).map(|c| c.name.as_str());
    let names = ConditionKind::ALL.iter().map(|kind| kind.name()).chain(of_later_releases);
    let sample = |name: &str| (Some(("name".into(), name.into())), conditions.iter().any(|c| c.name == name).into());
    vec![
        ("status", "0 if the volume is healthy, 1 with a warning, 2 with a critical condition", vec![(None, status)]),
        ("condition", "1 while the condition is active", names.map(sample).collect()),
    ]
}

/// The name of a sample with its label.
fn series(name: &str, label: &Option<(String, String)>) -> String {
    label.as_ref().map_or(name.into(), |(label, value)| format!("{name}{{{label}=\"{value}\"}}"))
}

impl FromIterator<MetricFamily> for Metrics {
    fn from_iter<I: IntoIterator<Item = MetricFamily>>(families: I) -> Metrics {
        Metrics(families.into_iter().map(|(name, help, samples)| (name.into(), help.into(), samples)).collect())
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, help, samples) in &self.0 {
            let plain = (&**name, if name.ends_with("_total") { "counter" } else { "gauge" });
            let (family, kind) = name.strip_suffix("_bucket").map_or(plain, |family| (family, "histogram"));
            if !help.is_empty() {
                writeln!(f, "# HELP quorate_{family} {help}\n# TYPE quorate_{family} {kind}")?;
            }
            samples.iter().try_for_each(|(label, value)| writeln!(f, "quorate_{} {value}", series(name, label)))?;
        }
        Ok(())
    }
}

#[cfg(feature = "cli")]
impl Metrics {
    /// The metrics of these conditions alone.
    pub fn of_conditions(conditions: &[Condition]) -> Metrics {
        condition_families(conditions).into_iter().collect()
    }

    /// The metrics of a volume that cannot be opened: nothing writes it, and no slot is in use.
    pub fn of_unreadable_volume() -> Metrics {
        let all = Health::in_forked_child(uuid::Uuid::nil(), 0).families().into_iter();
        all.filter(|family| ["writer", "slots_whole", "slot_up"].contains(&family.0)).collect()
    }

    /// Adds each metric of `other` of which there is no sample yet.
    pub fn or(mut self, other: Metrics) -> Metrics {
        for family in other.0 {
            match self.0.iter_mut().find(|known| known.0 == family.0) {
                Some(known) if known.2.is_empty() => *known = family,
                Some(_) => (),
                None => self.0.push(family),
            }
        }
        self
    }

    /// Each sample's name with its label, such as `slot_up{slot="0"}`, and its value.
    pub fn samples(&self) -> impl Iterator<Item = (String, f64)> {
        self.0.iter().flat_map(|(name, _, samples)| samples.iter().map(|(label, value)| (series(name, label), *value)))
    }

    /// The value of the sample with this name and label.
    pub fn get(&self, series: &str) -> Option<f64> {
        self.samples().find(|sample| sample.0 == series).map(|sample| sample.1)
    }

    /// The histogram of commits: each bucket's limit in seconds, and the number of timed commits below it.
    pub fn commit_buckets(&self) -> Vec<(f64, f64)> {
        let samples = self.0.iter().filter(|family| family.0 == "commit_seconds_bucket").flat_map(|family| &family.2);
        samples.filter_map(|(label, count)| Some((label.as_ref()?.1.parse().ok()?, *count))).collect()
    }
}

impl Condition {
    /// The metrics of these conditions alone, in Prometheus's text format. They can be served while a volume cannot be
    /// opened. [`Health::prometheus`] includes them.
    pub fn prometheus(conditions: &[Condition]) -> String {
        Metrics::from_iter(condition_families(conditions)).to_string()
    }
}

impl Health {
    fn families(&self) -> Vec<MetricFamily> {
        let is_standby = self.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let one = |value: u64| vec![(None, value as f64)];
        let slots = |of: &dyn Fn(&SlotHealth) -> u64| {
            self.slots.iter().map(|slot| (Some(("slot".into(), slot.slot.to_string())), of(slot) as f64)).collect()
        };
        let disks = |of: fn(&DiskHealth) -> u32| {
            let label = |disk: &DiskHealth| Some(("disk".into(), disk.name.as_deref().unwrap_or("unknown").into()));
            self.disks.iter().map(|disk| (label(disk), of(disk).into())).collect()
        };
        let (space, repair, commits) = (&self.space, &self.repair, &self.commits);
        let bucket = |i: usize| {
            let limit =
                if i + 1 == commits.buckets.len() { "+Inf".into() } else { (f64::from(32 << i) / 1e6).to_string() };
            (Some(("le".into(), limit)), commits.buckets[..=i].iter().sum::<u64>() as f64)
        };
        let lag = self.members.iter().map(|member| member.bytes_behind).max().unwrap_or(0);
        let behind = |slot: &SlotHealth| slot.scl.map_or(0, |scl| self.vcl.0.saturating_sub(scl.0));
        let backup = |of: fn(&BackupHealth) -> f64| self.backup.iter().map(|backup| (None, of(backup))).collect();
        let debt = |of: fn(Debt) -> u64| self.debt.map_or(Vec::new(), |debt| one(of(debt)));
        // Without a key the forks are not known.
        let is_unlocked = self.sealing.as_ref().is_none_or(|sealing| sealing.unlocked);
        let with_key = |value: u64| if is_unlocked { one(value) } else { Vec::new() };
        let mut families = vec![
            ("writer", "1 if a process has the volume open for writing", one(self.holder.is_some().into())),
            ("slots_whole", "Number of complete copies", one(self.whole() as u64)),
            ("slot_up", "1 if the slot is in use", slots(&|s| (s.away.is_none() && s.fault.is_none()).into())),
            ("slot_full", "1 if the slot's disk is full", slots(&|s| s.full.into())),
            ("slot_behind_bytes", "Log that the slot has yet to write", slots(&behind)),
            ("slot_written_bytes_total", "Bytes written", slots(&|s| s.bytes_written)),
            ("slot_read_bytes_total", "Bytes read", slots(&|s| s.bytes_read)),
            ("slot_repairs_total", "Repairs of damaged data", slots(&|s| s.faults.repairs.into())),
            ("slot_errors_total", "Reads and writes that failed", slots(&|s| s.faults.errors.into())),
            ("slot_departures_total", "Times that the slot became unavailable", slots(&|s| s.faults.departures.into())),
            ("disk_can_be_lost", "1 if the volume would survive the disk's loss", disks(|d| d.can_be_lost().into())),
            ("disk_repairs_total", "Repairs of damaged data on the disk", disks(|d| d.faults.repairs)),
            ("disk_errors_total", "Reads and writes that failed on the disk", disks(|d| d.faults.errors)),
            (
                "disk_departures_total",
                "Times that a slot on the disk became unavailable",
                disks(|d| d.faults.departures),
            ),
            ("commits_total", "Commits", one(commits.count)),
            (
                "commit_seconds_bucket",
                "Latency of a sample of commits",
                (0..commits.buckets.len()).map(bucket).collect(),
            ),
            ("commit_seconds_sum", "", vec![(None, commits.sum.as_secs_f64())]),
            ("commit_seconds_count", "", one(commits.buckets.iter().sum())),
            ("members", "Members that follow the writer through shared memory", one(self.members.len() as u64)),
            (
                "heirs",
                "Members that can take over",
                one(self.members.iter().filter(|m| m.can_take_over()).count() as u64),
            ),
            ("member_lag_bytes", "Lag of the slowest member", one(lag)),
            ("repair_left_bytes", "Log that repair has yet to check", one(repair.bytes_left)),
            ("repaired_bytes_total", "Bytes written by repair", one(repair.mended_bytes)),
            (
                "scrubbed_timestamp_seconds",
                "When the last complete scrub ended",
                repair.scrubbed.map_or(Vec::new(), |time| one(micros_of(time) / 1_000_000)),
            ),
            ("unrepairable", "Ranges without a good copy", one(repair.unmendable as u64)),
            ("bad_copies_total", "Damaged copies encountered by reads", one(self.bad_copies)),
            ("live_bytes", "Live log in one copy", one(space.live)),
            ("dead_bytes", "Dead log in one copy", one(space.dead)),
            ("pinned_bytes", "Log retained by views, members and past states", one(space.pinned)),
            ("unfreed_bytes", "Pages of removed data in one copy that are not freed yet", debt(|d| d.unfreed_bytes)),
            (
                "unmerged_bytes",
                "Entries in one copy that are not merged into their tables yet",
                debt(|d| d.unmerged_bytes),
            ),
            ("named_forks", "Named forks", with_key(self.history.named_forks as u64)),
            ("fork_held_bytes", "Log in one copy retained only by forks", with_key(self.history.held_by_forks)),
            ("disk_bytes", "Space used on all slots", one(self.device_bytes)),
            ("copy_bytes", "Space used by full copies on all slots", one(self.cold.copy_bytes)),
            ("fragment_bytes", "Space used by erasure-coded fragments on all slots", one(self.cold.fragment_bytes)),
            ("cold_left_bytes", "Cold log in one copy that may still need conversion", one(self.cold.bytes_left)),
            ("log_bytes", "Log that counts toward the size limit", one(self.log_bytes)),
            ("log_max_bytes", "Size limit of the log", one(self.log_bytes_max)),
            ("memory_bytes", "Memory in use", one(self.memory_bytes)),
            ("backup_lag_seconds", "Age of the oldest commit not yet uploaded", backup(|b| b.lag.as_secs_f64())),
            ("backup_rpo_seconds", "Recovery point objective of the backup", backup(|b| b.rpo.as_secs_f64())),
            (
                "backup_lease_seconds",
                "Lease duration, if commits are synchronous",
                self.synchronous.iter().map(|lease| (None, lease.as_secs_f64())).collect(),
            ),
            ("backup_left_bytes", "Log not yet uploaded", backup(|b| b.bytes_left as f64)),
            (
                "backup_proved_timestamp_seconds",
                "Time of the last drill that passed, or 0",
                backup(|b| b.proved.map_or(0, |time| micros_of(time) / 1_000_000) as f64),
            ),
            ("standby", "1 if the volume is a standby", one(is_standby.into())),
            (
                "standby_caught_up_timestamp_seconds",
                "Last time the standby was caught up with its bucket",
                self.caught_up.iter().map(|time| (None, (micros_of(*time) / 1_000_000) as f64)).collect(),
            ),
        ];
        let is_reader = self.memory_bytes_max == 0;
        if is_reader && self.holder.is_some() && !is_standby {
            families.iter_mut().filter(|family| OF_THE_WRITER.contains(&family.0)).for_each(|family| family.2.clear());
        }
        families.extend(condition_families(&self.conditions));
        families
    }

    /// The metrics in Prometheus's text format.
    pub fn prometheus(&self) -> String {
        self.metrics().to_string()
    }

    #[doc(hidden)]
    pub fn metrics(&self) -> Metrics {
        self.families().into_iter().collect()
    }

    /// Sends the same metrics to the recorder of the `metrics` crate, with the label `volume`. Call it before each scrape, or
    /// every few seconds. All are gauges there, because counters restart with each writer.
    #[cfg(feature = "metrics")]
    pub fn record_metrics(&self) {
        for (name, _, samples) in self.families() {
            for (label, value) in samples {
                let labels: Vec<_> = label.into_iter().chain([("volume".into(), self.volume.to_string())]).collect();
                ::metrics::gauge!(format!("quorate_{name}"), &labels).set(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health() -> Health {
        Health::in_forked_child(uuid::Uuid::nil(), 1)
    }

    #[test]
    fn buckets_count_all_times_below_their_limits() {
        let mut health = health();
        [31, 32, 63, 64, 1 << 40]
            .into_iter()
            .for_each(|micros| health.commits.add(std::time::Duration::from_micros(micros)));
        for (limit, count) in [("0.000032", 1), ("0.000064", 3), ("0.000128", 4), ("8.388608", 4), ("+Inf", 5)] {
            assert!(health.prometheus().contains(&format!("_bucket{{le=\"{limit}\"}} {count}\n")), "{limit}");
        }
    }

    #[cfg(feature = "cli")]
    #[test]
    fn a_metric_comes_from_the_first_source_with_samples() {
        let now = Metrics::from_iter([("a", "x", vec![(None, 1.0)]), ("b_total", "y", Vec::new())]);
        let earlier = [("a", "x", 0.0), ("b_total", "y", 7.0), ("c", "", 3.0)];
        let earlier = Metrics::from_iter(earlier.map(|(name, help, value)| (name, help, vec![(None, value)])));
        let text = now.to_string();
        assert_eq!(now.clone().or(Metrics::default()).to_string(), text);
        assert_eq!(now.or(earlier).to_string(), format!("{text}quorate_b_total 7\nquorate_c 3\n"));
    }

    #[test]
    fn a_reader_beside_a_writer_gives_no_samples_that_only_the_writer_knows() {
        let beside = Health { holder: Some(crate::Holder { pid: 1, epoch: 1, inherited: false }), ..health() };
        for name in OF_THE_WRITER {
            let has = |health: &Health| health.prometheus().contains(&format!("\nquorate_{name}"));
            let has_sample = |health: &Health| health.families().iter().any(|f| f.0 == name && !f.2.is_empty());
            assert!(has(&health()) && !has_sample(&beside), "{name}");
        }
        assert!(beside.prometheus().contains("\nquorate_writer 1\n"));
    }

    #[test]
    fn each_condition_has_a_metric_an_alert_and_a_row_in_the_manual() {
        let (alerts, manual) =
            (include_str!("../../examples/monitoring/alerts.yml"), include_str!("../manual/troubleshooting.md"));
        for kind in ConditionKind::ALL {
            let (name, severity) = (kind.name(), kind.severity());
            let series = format!("quorate_condition{{name=\"{name}\"}}");
            assert!(Condition::prometheus(&[]).contains(&format!("\n{series} 0\n")));
            assert!(Condition::prometheus(&[Condition::new(*kind, "")]).contains(&format!("\n{series} 1\n")));
            let alert = alerts.split("- alert: ").find(|alert| alert.contains(&format!("expr: {series} == 1\n")));
            assert!(alert.is_some_and(|alert| alert.contains(&format!("severity: {severity}"))), "{name} has no alert");
            assert!(manual.contains(&format!("\n| `{name}` | {severity} | ")), "{name} has no row in the manual");
        }
        assert_eq!(alerts.matches("expr: quorate_condition{").count(), ConditionKind::ALL.len());
    }

    #[test]
    fn the_dashboard_and_the_alerts_use_only_these_metrics() {
        let dashboard = include_str!("../../examples/monitoring/grafana.json");
        serde_json::from_str::<serde_json::Value>(dashboard).unwrap();
        let both = [dashboard, include_str!("../../examples/monitoring/alerts.yml")].concat();
        let used: Vec<_> =
            both.split(|c: char| !c.is_alphabetic() && c != '_').filter_map(|w| w.strip_prefix("quorate_")).collect();
        assert!(used.len() > 20);
        used.iter().for_each(|name| assert!(health().families().iter().any(|family| family.0 == *name), "{name}"));
    }

    #[cfg(feature = "metrics")]
    #[test]
    fn a_recorder_gets_each_sample() {
        use ::metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
        struct Names(std::cell::RefCell<Vec<String>>);
        impl Recorder for Names {
            fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
            fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
            fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
            fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
                Counter::noop()
            }
            fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
                Histogram::noop()
            }
            fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
                self.0.borrow_mut().push(key.name().into());
                Gauge::noop()
            }
        }
        let (names, text) = (Names(Default::default()), health().prometheus());
        ::metrics::with_local_recorder(&names, || health().record_metrics());
        let samples = text.lines().filter_map(|line| line.split([' ', '{']).next()).filter(|name| *name != "#");
        assert_eq!(names.0.take(), samples.collect::<Vec<_>>());
    }
}
