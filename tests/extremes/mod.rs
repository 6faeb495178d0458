//! Every public call and option that takes a number, a duration, a time or an LSN, with the extremes of its type and with
//! random values of every magnitude. None may panic, hang or allocate much: it gives a right result or a typed error.
//!
//! `tidy::extremes` fails if such a call is not named in a [`row`] here.

#[cfg(all(feature = "backup", feature = "encrypt"))]
mod backups;
mod options;
mod stores;
mod volumes;

use crate::common::{self, PATIENCE, Random};
use quorate::{Lsn, PageId, Point};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One value of each type that calls take.
#[derive(Clone, Copy, Debug)]
struct Extreme {
    number: u64,
    duration: Duration,
    time: SystemTime,
}

impl Extreme {
    fn all() -> Vec<Extreme> {
        let (nano, seconds) = (Duration::from_nanos(1), Duration::from_secs);
        let (last, first) = (UNIX_EPOCH + seconds(i64::MAX as u64), UNIX_EPOCH - seconds(1 << 63));
        let mut all = vec![
            (0, Duration::ZERO, UNIX_EPOCH),
            (1, nano, UNIX_EPOCH + nano),
            (6, seconds(1) - nano, UNIX_EPOCH - nano),
            (101, seconds(1), first),
            (u32::MAX.into(), Duration::from_millis(u32::MAX.into()), UNIX_EPOCH + seconds(u32::MAX.into())),
            (1 << 34, Duration::from_nanos(u64::MAX), UNIX_EPOCH + Duration::from_nanos(u64::MAX)),
            ((1 << 60) - 1, Duration::from_micros(u64::MAX), UNIX_EPOCH + Duration::from_micros(u64::MAX)),
            (1 << 60, Duration::from_millis(u64::MAX), UNIX_EPOCH + Duration::from_millis(u64::MAX)),
            (i64::MAX as u64, seconds(i64::MAX as u64), last),
            (1 << 63, seconds(1 << 63), last + (seconds(1) - nano)),
            (u64::MAX - 1, Duration::MAX - nano, first + nano),
            (u64::MAX, Duration::MAX, last - nano),
        ];
        let mut random = Random::seeded();
        let mut any = || random.below(u64::MAX) >> random.below(64);
        all.extend(
            (0..common::cases(3, 40)).map(|_| (any(), Duration::from_micros(any()), UNIX_EPOCH + seconds(any() / 2))),
        );
        all.into_iter().map(|(number, duration, time)| Extreme { number, duration, time }).collect()
    }

    /// For rows that create volumes on disks. Only a long run takes all values.
    fn few() -> Vec<Extreme> {
        let is_long_run = common::cases(0, 1) > 0;
        let is_wanted =
            |x: &Extreme| is_long_run || [0, 1, i64::MAX as u64, u64::MAX - 1, u64::MAX].contains(&x.number);
        Extreme::all().into_iter().filter(is_wanted).collect()
    }

    fn u32(self) -> u32 {
        self.number.try_into().unwrap_or(u32::MAX)
    }

    fn u8(self) -> u8 {
        self.number.try_into().unwrap_or(u8::MAX)
    }

    fn lsn(self) -> Lsn {
        Lsn(self.number)
    }

    fn page(self) -> PageId {
        PageId(self.number)
    }

    fn points(self) -> [Point; 2] {
        [self.lsn().into(), self.time.into()]
    }

    /// Whether a wait for this long ends only with what it waits for.
    fn is_long(self) -> bool {
        self.duration >= PATIENCE
    }

    /// The duration for a wait that nothing ends, which must then be short.
    fn brief(self) -> Duration {
        self.duration.min(Duration::from_millis(2))
    }
}

/// The calls under test with their values, and all panics of the process so far.
static RUNNING: Mutex<(String, String)> = Mutex::new((String::new(), String::new()));
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Checks the calls with these names. A failure does not keep the other rows from running.
fn row(calls: &str, check: impl FnOnce()) {
    RUNNING.lock().unwrap().0 = calls.into();
    drop(catch_unwind(AssertUnwindSafe(check)));
}

/// Gives `test` a process of its own, makes its fixture there, and runs the rows with each extreme. A panic in any thread fails.
fn sweep<T>(
    test: impl Fn(),
    values: fn() -> Vec<Extreme>,
    fixture: impl FnOnce() -> T + Send + 'static,
    rows: impl Fn(&T, Extreme) + Send + 'static,
) {
    const RESIDENT_MAX_KIB: u64 = 1 << 20;
    if !common::in_own_process(test) {
        return;
    }
    let usual_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|panic| {
        PANICS.lock().unwrap().push(format!("{:?}: {panic}", RUNNING.lock().unwrap()))
    }));
    let (goes_on, progress) = channel();
    std::thread::spawn(move || {
        let fixture = fixture();
        for extreme in values() {
            *RUNNING.lock().unwrap() = (String::new(), format!("{extreme:?}"));
            rows(&fixture, extreme);
            goes_on.send(()).unwrap();
        }
        drop(fixture);
        drop(goes_on);
    });
    let end = std::iter::repeat_with(|| progress.recv_timeout(PATIENCE)).find_map(Result::err);
    std::panic::set_hook(usual_hook);
    let (panics, running) = (PANICS.lock().unwrap().join("\n"), RUNNING.lock().unwrap().clone());
    assert!(end == Some(RecvTimeoutError::Disconnected), "this hangs: {running:?}\n{panics}");
    assert!(panics.is_empty(), "{panics}");
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    assert!(peak.unwrap_or(0) < RESIDENT_MAX_KIB, "the process took {peak:?} KiB");
}
