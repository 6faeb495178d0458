//! Options for creating and opening a volume.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, format};
use crate::base::memory;
use crate::base::time::NEVER;
use crate::bucket::Bucket;
use crate::config::audit::Audit;
use crate::config::backup::Backup;
use crate::config::keys::Keys;
use crate::config::ranges::OutOfRange;
use crate::error::OpenError;
use crate::health::condition::Condition;
use crate::health::event::{Action, Event};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Options for creating and opening a volume. Those that are fixed at creation are ignored when a volume is opened.
///
/// A value outside of an option's range fails the open with [`OpenError::Options`]. The largest value of a limit, such as
/// `Duration::MAX`, means no limit.
///
/// ```
/// use quorate::Options;
/// let options = Options::default().page_size(8 << 10).cache_bytes(16 << 20);
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) page_size: u32,
    pub(crate) small_blocks: bool,
    pub(crate) pg_size: u64,
    pub(crate) max_bytes: u64,
    pub(crate) reclaim: bool,
    pub(crate) eager_reclaim: bool,
    /// Whether unavailable slots are brought back.
    pub(crate) rejoins: bool,
    /// The unit of cleaning: an extent; smaller in simulated volumes, because simulated runs are short.
    pub(crate) reclaim_unit: u64,
    /// See [`EPOCHS_LISTED`]; fewer in simulated volumes.
    pub(crate) epochs_told: usize,
    /// Threads that read pages for the cleaner; one in simulated volumes.
    pub(crate) reclaim_readers: usize,
    /// A checkpoint writes all changed leaves if that takes no more than 1/`leaves_share` of `checkpoint_bytes`.
    pub(crate) leaves_share: u64,
    pub(crate) cache_bytes: u64,
    /// The size to which the cache may grow while memory is free.
    pub(crate) cache_bytes_max: u64,
    /// Pages that are overwritten unread are read after all, to check their records.
    #[cfg(feature = "sim")]
    pub(crate) checks_overwrites: bool,
    /// None: it follows from the cache.
    pub(crate) write_buffer_bytes: Option<u64>,
    pub(crate) stall_max: Duration,
    pub(crate) whole_max: Duration,
    pub(crate) idle_after: Duration,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) overlay_bytes: u64,
    pub(crate) view_time: Duration,
    pub(crate) view_bytes: u64,
    /// None: the volume keeps the window that it has.
    pub(crate) window: Option<Window>,
    /// None: the volume keeps the form that it has.
    pub(crate) cold: Option<Cold>,
    pub(crate) allow_volatile: bool,
    pub(crate) allow_remote: bool,
    pub(crate) rescue: bool,
    pub(crate) io_uring: bool,
    pub(crate) stagger: bool,
    /// Bytes that one job zeroes ahead of the log; 0 turns zeroing off.
    pub(crate) zero_chunk: u64,
    pub(crate) merge_after: Duration,
    pub(crate) repair_share: u32,
    pub(crate) scrub_period: Duration,
    pub(crate) door: bool,
    /// The volume is opened by a call of [`Store`](crate::Store).
    pub(crate) is_store: bool,
    /// Closes the volume of an epoch at the request of another process, and returns whether it has. With true, only one
    /// that has no connection.
    pub(crate) on_let_go: Option<fn(u64, bool) -> bool>,
    pub(crate) on_event: Option<OnEvent>,
    pub(crate) branch: Option<u64>,
    /// None leaves it to the store.
    pub(crate) pack: Option<bool>,
    pub(crate) keys: Option<Keys>,
    pub(crate) caretaker: bool,
    pub(crate) tier: Option<u8>,
    pub(crate) address: String,
    pub(crate) silent_after: Duration,
    pub(crate) file_mode: u32,
    pub(crate) backup: Option<Backup>,
    pub(crate) upstream: Option<Bucket>,
    #[cfg(feature = "backup")]
    pub(crate) poll: (Duration, Duration),
    /// A member of a synchronous volume also sees log that the bucket lacks, because it ships that for a switch.
    pub(crate) sees_unshipped: bool,
    #[cfg(feature = "backup")]
    pub(crate) destroys: bool,
    pub(crate) audit: Option<Audit>,
    pub(crate) out_of_range: OutOfRange,
}

/// A callback for events.
#[derive(Clone)]
pub(crate) struct OnEvent(Arc<EventHandler>);

type EventHandler = dyn Fn(&Event, Option<&Condition>) + Send + Sync;

impl std::fmt::Debug for OnEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a callback")
    }
}

/// How long after an open tail files are merged at the earliest. By then every write of a killed process has reached
/// the kernel's file layer, where draining waits for it: the latest one measured took 3.5 s.
const MERGE_AFTER: Duration = Duration::from_secs(10);

/// The most that a log can hold: higher limits mean the same.
const VOLUME_BYTES_MAX: u64 = format::EXTENTS_MAX * format::EXTENT;

/// Bytes that one job zeroes ahead of the log.
const ZERO_CHUNK: u64 = 256 << 10;

const SECOND: Duration = Duration::from_secs(1);

/// The most bytes of an address.
pub(crate) const ADDRESS_MAX: usize = 200;
/// The last tier of heirs.
pub(crate) const TIER_MAX: u8 = 15;

impl Default for Options {
    fn default() -> Options {
        Options {
            page_size: 16 << 10,
            small_blocks: false,
            pg_size: format::PG_DEFAULT,
            max_bytes: format::EXTENTS_MAX * format::EXTENT,
            reclaim: true,
            eager_reclaim: false,
            rejoins: true,
            reclaim_unit: format::EXTENT,
            epochs_told: EPOCHS_LISTED,
            reclaim_readers: 8,
            leaves_share: 64,
            cache_bytes: memory::share(64 << 20, 8),
            cache_bytes_max: memory::share(VOLUME_BYTES_MAX, 8),
            #[cfg(feature = "sim")]
            checks_overwrites: false,
            write_buffer_bytes: None,
            stall_max: Duration::from_secs(30),
            whole_max: Duration::from_secs(10),
            idle_after: Duration::from_millis(200),
            checkpoint_bytes: 64 << 20,
            overlay_bytes: memory::share(64 << 20, 16),
            view_time: Duration::from_secs(24 * 3600),
            view_bytes: format::PG_DEFAULT,
            window: None,
            cold: None,
            allow_volatile: false,
            allow_remote: false,
            rescue: false,
            io_uring: true,
            stagger: false,
            zero_chunk: ZERO_CHUNK,
            merge_after: MERGE_AFTER,
            repair_share: 12,
            scrub_period: Duration::from_secs(7 * 24 * 3600),
            door: true,
            is_store: false,
            on_let_go: None,
            on_event: None,
            branch: None,
            pack: None,
            keys: None,
            caretaker: false,
            tier: None,
            address: String::new(),
            silent_after: Duration::from_millis(300),
            file_mode: 0o600,
            backup: None,
            upstream: None,
            sees_unshipped: false,
            #[cfg(feature = "backup")]
            destroys: false,
            #[cfg(feature = "backup")]
            poll: (Duration::from_secs(1), Duration::from_secs(1)),
            audit: None,
            out_of_range: OutOfRange::default(),
        }
    }
}

impl Options {
    /// Reads the history that has this epoch, even if the volume has diverged from it:
    /// [`Volume::branches`](crate::Volume::branches) lists the branches. A branch can only be read. As few slots may have it,
    /// this implies [`rescue`](Options::rescue).
    pub fn branch(mut self, epoch: u64) -> Options {
        self.branch = Some(epoch);
        self.rescue(true)
    }

    /// The page size in bytes: a power of two from 4 KiB to 64 KiB, 16 KiB by default. Fixed at creation.
    pub fn page_size(mut self, bytes: u32) -> Options {
        self.page_size = bytes;
        self
    }

    /// Writes the log in blocks of 512 bytes instead of 4 KiB, so that a small commit writes as little as an eighth as much.
    /// Fixed at creation, and only if all directories are on ext4, directly on disks that write sectors of 512 bytes.
    /// [`Health::block_size`](crate::Health::block_size) reports the result, and
    /// [`AzHealth::no_small_blocks`](crate::AzHealth::no_small_blocks) the reason against them. While a copy is on another
    /// disk, commits take 4 KiB again.
    ///
    /// Off by default, because virtual disks and many SSDs report 512 bytes regardless of their real write unit. Enable it if
    /// a power cut cannot harm the sectors next to a write, as with cloud block storage or a protected cache.
    pub fn small_blocks(mut self, on: bool) -> Options {
        self.small_blocks = on;
        self
    }

    /// The size in bytes of a protection group, the part of the log that one file holds: a multiple of 64 MiB up to 1 TiB, 10
    /// GiB by default. Choose a small one for small devices and for tests. Fixed at creation.
    pub fn pg_size(mut self, bytes: u64) -> Options {
        self.pg_size = bytes;
        self
    }

    /// The maximum amount of log that the volume may hold, in bytes of one copy: from 128 MiB to 64 TiB, which is the
    /// default. All six copies together take six times as much. The log is counted in extents of 64 MiB.
    ///
    /// At the limit a commit fails with [`WriteError::VolumeFull`](crate::WriteError::VolumeFull) before any of it is
    /// accepted, unless it only frees pages. Reading, closing and opening still work. A checkpoint may take the log past the
    /// limit.
    ///
    /// The volume does not remember the limit: set it at each open.
    ///
    /// ```
    /// use quorate::{Options, PageId, Volume, WriteError};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let at = dir.path();
    /// let small = Options::default().max_bytes(128 << 20);
    /// let volume = Volume::create(at, &small)?;
    /// assert_eq!((volume.health().log_bytes, volume.health().log_bytes_max), (64 << 20, 128 << 20));
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn max_bytes(mut self, bytes: u64) -> Options {
        self.max_bytes =
            self.out_of_range.note("max_bytes", bytes, 128 << 20..=u64::MAX, "at least 128 MiB (134217728)");
        self
    }

    /// Keeps the log to about 1.2 times the live data, even under write load. That takes several times as much reading and
    /// writing. Off by default: then the log of a busy volume grows to twice the live data, as long as that uses no more disk
    /// space than remains free. A volume with [`max_bytes`](Options::max_bytes) always reclaims eagerly.
    pub fn eager_reclaim(mut self, on: bool) -> Options {
        self.eager_reclaim = on;
        self
    }

    /// Sets how cold log is stored: see [`Volume::set_cold`](crate::Volume::set_cold). The volume remembers it, and an open
    /// without this option changes nothing. A new volume has six full copies by default. A clone, a named fork, a restore and
    /// a new standby inherit the setting from their source. A temporary volume always has full copies.
    pub fn cold(mut self, cold: Cold) -> Options {
        self.cold = Some(cold);
        self
    }

    /// Memory for cached pages and nodes of the page table. A smaller value than 64 pages means 64 pages.
    ///
    /// By default the cache takes up to an eighth of the process's memory limit. That limit is the lowest among the process's
    /// cgroup and its ancestors, or the machine's memory. The cache grows beyond 64 MiB only while a quarter of the limit
    /// stays available, so several volumes and processes share the free memory.
    pub fn cache_bytes(mut self, bytes: u64) -> Options {
        self.cache_bytes = bytes.min(VOLUME_BYTES_MAX);
        self.cache_bytes_max = self.cache_bytes;
        self
    }

    pub(crate) fn cache_size(&self) -> RangeInclusive<u64> {
        self.cache_bytes..=self.cache_bytes_max
    }

    /// Memory for the write buffer of tables, up to 2 GiB. The default is the size of the [cache](Options::cache_bytes), up
    /// to 64 MiB. It is allocated only while tables are written. With 0 each commit updates the leaf pages directly.
    ///
    /// A larger buffer makes random writes to a large table faster. It also makes an open after a crash and the reading of a
    /// past state slower, and a process that reads alongside the writer needs the same amount.
    pub fn write_buffer_bytes(mut self, bytes: u64) -> Options {
        let bytes = self.out_of_range.note("write_buffer_bytes", bytes, 0..=2 << 30, "at most 2 GiB (2147483648)");
        self.write_buffer_bytes = Some(bytes);
        self
    }

    pub(crate) fn write_buffer(&self) -> u64 {
        self.write_buffer_bytes.unwrap_or(self.cache_bytes.clamp(256 << 10, 64 << 20))
    }

    /// How long commits wait while fewer than four slots can be written: 30 s by default, and at least 1 s, because a healthy
    /// disk can take that long. Then they fail with [`WriteError::Unknown`](crate::WriteError::Unknown), and the volume no
    /// longer accepts writes.
    pub fn stall_max(mut self, time: Duration) -> Options {
        self.stall_max = self.out_of_range.note("stall_max", time.min(NEVER), SECOND..=NEVER, "at least 1s");
        self
    }

    /// How long [`Volume::close`](crate::Volume::close) waits for incomplete copies to be repaired: 10 s by default, and
    /// never more than half of `stall_max`. A slot that would take longer, hangs or fails is not waited for: the next writer
    /// continues the repair.
    pub fn whole_max(mut self, time: Duration) -> Options {
        self.whole_max = time.min(NEVER);
        self
    }

    /// How long the log is idle before a filler record follows the last commit: 200 ms by default. The filler records
    /// that this commit was durable, so that a later recovery knows it.
    #[doc(alias = "filler_delay")]
    pub fn idle_after(mut self, time: Duration) -> Options {
        self.idle_after = time.min(NEVER);
        self
    }

    /// The number of bytes of log between checkpoints: 64 MiB by default, and at least 1 MiB. An open after a crash reads
    /// about as much.
    pub fn checkpoint_bytes(mut self, bytes: u64) -> Options {
        self.checkpoint_bytes = self.at_least_a_mib("checkpoint_bytes", bytes);
        self
    }

    /// How long a [`View`](crate::View) may be kept, and how many bytes of log all open views may keep from being freed: 24
    /// hours and 10 GiB by default. If either limit is exceeded, the oldest view is revoked: its reads then fail with
    /// [`ReadError::ReadPointGone`](crate::ReadError::ReadPointGone).
    ///
    /// ```
    /// # use quorate::{Options, PageId, ReadError, Volume};
    /// # use std::time::Duration;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let volume = Volume::temporary_with(&Options::default().view_max(Duration::from_millis(50), 1 << 30))?;
    /// let view = volume.view();
    /// assert!(view.read(PageId::ROOT).is_ok());
    /// std::thread::sleep(Duration::from_secs(1));
    /// assert!(matches!(view.read(PageId::ROOT), Err(ReadError::ReadPointGone(_))));
    /// assert!(volume.view().read(PageId::ROOT).is_ok());
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn view_max(mut self, time: Duration, bytes: u64) -> Options {
        (self.view_time, self.view_bytes) = (time.min(NEVER), bytes);
        self
    }

    /// Keeps past states for `time`, as long as they keep at most `bytes` of log, counted in one copy. If the byte limit is
    /// reached first the window is shorter than `time`, and [`HistoryHealth::cut_short`](crate::HistoryHealth::cut_short) is
    /// true. [`Volume::backtrack`](crate::Volume::backtrack) can rewind to any state in the window.
    ///
    /// Off by default. The volume remembers the setting; a zero `time` turns it off.
    ///
    /// ```
    /// # use quorate::{Options, PageId, Volume};
    /// # use std::time::{Duration, SystemTime};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let day = Duration::from_secs(24 * 3600);
    /// let volume = Volume::temporary_with(&Options::default().window(day, 10 << 30))?;
    /// let before = SystemTime::now();
    /// let mut mtr = volume.begin();
    /// mtr.patch(PageId::ROOT, 0, b"a mistake");
    /// mtr.commit()?.wait()?;
    /// volume.backtrack(before)?;
    /// assert_eq!(volume.read(PageId::ROOT)?[0], 0);
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn window(mut self, time: Duration, bytes: u64) -> Options {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.window = Some(Window { time_us, bytes });
        self
    }

    /// The memory limit for each of three things: changes since the last checkpoint, old versions that open views keep, and
    /// changes that are not in the leaves of the page table yet. When the first reaches the limit a checkpoint begins early;
    /// for the second the oldest views are revoked; for the third checkpoints write more leaves. The default is 64 MiB, or a
    /// sixteenth of the process's [memory limit](Options::cache_bytes) if that is less. The minimum is 1 MiB.
    #[doc(alias = "dirty_bytes_max")]
    pub fn overlay_bytes(mut self, bytes: u64) -> Options {
        self.overlay_bytes = self.at_least_a_mib("overlay_bytes", bytes);
        self
    }

    fn at_least_a_mib(&mut self, name: &'static str, bytes: u64) -> u64 {
        self.out_of_range.note(
            name,
            bytes.min(VOLUME_BYTES_MAX),
            1 << 20..=VOLUME_BYTES_MAX,
            "at least 1 MiB (1048576)",
        )
    }

    /// Allows directories whose contents do not survive a restart of the machine (tmpfs), for tests and caches.
    pub fn allow_volatile(mut self, allow: bool) -> Options {
        self.allow_volatile = allow;
        self
    }

    /// Allows network and user-space file systems (NFS, FUSE, 9p). You must ensure that they qualify: writes must be durable
    /// when they return, exclusive creation atomic, and locks effective.
    pub fn allow_remote(mut self, allow: bool) -> Options {
        self.allow_remote = allow;
        self
    }

    /// Lets [`Volume::open_read_only`](crate::Volume::open_read_only) read what is left of a volume with fewer good copies
    /// than a normal open needs: one is enough. Nothing is written. [`Health::rescue`](crate::Health::rescue) reports what is
    /// certain. A page without a good copy returns an error, but the others can still be read.
    ///
    /// It also opens a backup whose newest log objects are lost, at the state before them.
    pub fn rescue(mut self, allow: bool) -> Options {
        self.rescue = allow;
        self
    }

    /// Zeroes space ahead of the log on ext4 and xfs; on by default. Small commits then take half the time or less, because
    /// the file system need not change its metadata for them, although their blocks are written twice. Zeroing is skipped
    /// during bulk loads, when the log keeps growing by more than 48 MiB per second or in groups of more than 96 KiB.
    #[doc(alias = "prezero_log")]
    pub fn zero_ahead(mut self, zero: bool) -> Options {
        self.zero_chunk = if zero { ZERO_CHUNK } else { 0 };
        self
    }

    /// The keys of an [encrypted volume](crate::manual::encryption). A new volume gets all of them. Opening needs one
    /// matching key, and fails on an unencrypted volume: use [`Volume::rekey`](crate::Volume::rekey) to encrypt it.
    pub fn keys(mut self, keys: impl Into<Option<Keys>>) -> Options {
        self.keys = keys.into();
        self
    }

    /// Allows opening an encrypted volume without a key. Such a handle can scrub, repair, replace and verify. Reads and
    /// commits fail with [`KeyError::Missing`](crate::KeyError::Missing), and no space is reclaimed.
    pub fn caretaker(mut self, allow: bool) -> Options {
        self.caretaker = allow;
        self
    }

    /// Makes a [member](crate::Volume::join) a failover candidate, which becomes the writer when there is none. Tier 0 tries
    /// first, and each tier up to 15 waits 20 ms longer, or a second longer between sites. By default a member only follows.
    pub fn heir(mut self, tier: u8) -> Options {
        self.tier = Some(tier);
        self
    }

    /// Advertises where other processes can reach this one while it is the writer: any text of up to 200 bytes.
    pub fn address(mut self, address: impl Into<String>) -> Options {
        self.address = address.into();
        self
    }

    /// A failover candidate takes over from a writer that neither commits nor responds for this long. The default is 300 ms,
    /// and the minimum is 100 ms. A writer that exits is detected immediately.
    pub fn silent_after(mut self, time: Duration) -> Options {
        self.silent_after =
            self.out_of_range.note("silent_after", time.min(NEVER), SECOND / 10..=NEVER, "at least 100ms");
        self
    }

    /// The mode of a new volume's files: `0o600` by default, and `0o640` or `0o644` for members run by other users. The umask
    /// applies. Later files get the same mode as the superblocks.
    pub fn file_mode(mut self, mode: u32) -> Options {
        self.file_mode = mode;
        self
    }

    /// Compresses page images and long deltas with LZ4 when that saves at least an eighth. Compressed pages are readable
    /// regardless of this setting.
    ///
    /// By default, an unencrypted [`Store`](crate::Store) compresses its pages, but tries only a few if the data is
    /// incompressible. Compression is off for a store created with `pack(false)` or before release 0.3.0, and for a plain
    /// page volume. `true` tries every page.
    ///
    /// On an encrypted volume the length of a compressed page reveals something about its contents.
    #[doc(alias = "compress")]
    pub fn pack(mut self, pack: bool) -> Options {
        self.pack = Some(pack);
        self
    }

    /// Writes a small commit to the four fastest slots immediately, and to the other two together with the next commits. Off
    /// by default.
    ///
    /// Isolated commits then return sooner, and use less CPU time. A commit is acknowledged on four copies either way. The
    /// other two lag by less than 64 KiB, and by up to about 20 ms. After a crash the next open for writing completes them.
    /// If one of the four is late, a thread that waits for the commit triggers the other two writes after 1 ms.
    pub fn stagger(mut self, on: bool) -> Options {
        self.stagger = on;
        self
    }

    /// Writes the log through io_uring where the kernel allows it; on by default. Otherwise threads do the same work.
    pub fn io_uring(mut self, allow: bool) -> Options {
        self.io_uring = allow;
        self
    }

    /// The percentage of time that repair and scrubbing may use under write load: 1 to 100, 12 by default. Without commits
    /// they run as fast as the disks allow. While only four copies are complete, a rebuild takes at least half of the time.
    #[doc(alias = "repair_time_percent")]
    pub fn repair_share(mut self, per_cent: u32) -> Options {
        self.repair_share = self.out_of_range.note("repair_share", per_cent, 1..=100, "from 1 to 100");
        self
    }

    /// How often the scrub compares all six copies of everything, closed forks included: once a week by default, and at
    /// most once a second.
    pub fn scrub_period(mut self, time: Duration) -> Options {
        self.scrub_period = self.out_of_range.note("scrub_period", time.min(NEVER), SECOND..=NEVER, "at least 1s");
        self
    }

    /// Enables the control socket, which lets processes run by the volume's owner or root ask this one for snapshots,
    /// rewinds, scrubs and the like while it has the volume open for writing; on by default. The `quorate` command uses it,
    /// as does [`Reader::running_writer`](crate::Reader::running_writer). It takes one thread, which sleeps while idle.
    pub fn door(mut self, open: bool) -> Options {
        self.door = open;
        self
    }

    /// Calls `f` for every [`Event`]: one at a time, with no locks held. The caller is the background thread, or a thread in
    /// [`Volume::wait_repaired`](crate::Volume::wait_repaired) or [`Volume::close`](crate::Volume::close).
    ///
    /// `f` may read, commit, and call [`Volume::health`](crate::Volume::health). It must not close the volume, and
    /// should not block for long, because checkpoints and repair wait meanwhile.
    pub fn on_event(self, f: impl Fn(&Event) + Send + Sync + 'static) -> Options {
        self.on_event_with_condition(move |event, _| f(event))
    }

    /// Like `on_event`, but [`Event::ConditionBegan`] comes with its condition, unless that has already cleared.
    #[doc(hidden)]
    pub fn on_event_with_condition(
        mut self,
        f: impl Fn(&Event, Option<&Condition>) + Send + Sync + 'static,
    ) -> Options {
        self.on_event = Some(OnEvent(Arc::new(f)));
        self
    }

    /// Ships the log to a bucket while this process writes the volume: see [the manual](crate::manual::backup). The bucket
    /// also repairs data that all six slots have lost. Opening does not wait for the bucket, but closing waits until it has
    /// everything.
    #[cfg(feature = "backup")]
    pub fn backup(mut self, backup: impl Into<Option<Backup>>) -> Options {
        self.backup = backup.into();
        self
    }

    /// The bucket of a volume whose restore has not finished. It is needed only if the bucket has no URL, or has moved.
    #[cfg(feature = "backup")]
    pub fn upstream(mut self, bucket: Bucket) -> Options {
        self.upstream = Some(bucket);
        self
    }

    /// Lets [`Volume::follow`](crate::Volume::follow) discard acknowledged commits that the bucket lacks, and demote a
    /// primary that no standby has replaced. It applies until the standby has first caught up. It also lets a promotion
    /// drop the commits after a hole in the standby's log.
    #[cfg(feature = "backup")]
    pub fn destroy(mut self, allow: bool) -> Options {
        self.destroys = allow;
        self
    }

    /// A [standby](crate::Volume::follow) polls its bucket after `time`, and doubles the interval up to `max` while nothing
    /// new arrives. Both are 1 s by default, and at least 10 ms.
    #[cfg(feature = "backup")]
    pub fn poll(mut self, time: Duration, max: Duration) -> Options {
        let mut checked =
            |name, time: Duration| self.out_of_range.note(name, time.min(NEVER), SECOND / 100..=NEVER, "at least 10ms");
        let (time, max) = (checked("poll", time), checked("poll's maximum", max));
        self.poll = (time, max.max(time));
        self
    }

    /// Records opens, key changes, snapshots, rewinds and the other [actions](Action) in a file, and reports each as an
    /// [`Event::Audited`].
    #[cfg(feature = "backup")]
    pub fn audit(mut self, audit: Audit) -> Options {
        self.audit = Some(audit);
        self
    }

    /// Records an action if there is an audit trail, and passes its event to `tell`.
    pub(crate) fn record(
        &self,
        action: Action,
        (epoch, lsn): (u64, Lsn),
        subject: &str,
        failure: Option<String>,
        tell: impl FnOnce(Event),
    ) {
        if let Some(audit) = &self.audit {
            let recorded = audit.record(action, (epoch, lsn), subject, failure.as_deref()).is_ok();
            tell(Event::Audited { action, epoch, lsn, succeeded: failure.is_none(), recorded });
        }
    }

    /// Delivers an event in the calling thread.
    pub(crate) fn deliver(&self, event: Event) {
        self.deliver_among(event, &[]);
    }

    /// The same for an event that may be the beginning of one of these conditions.
    pub(crate) fn deliver_among(&self, event: Event, conditions: &[Condition]) {
        let condition =
            conditions.iter().find(|it| it.kind().is_some_and(|kind| event == Event::ConditionBegan { kind }));
        #[cfg(feature = "tracing")]
        event.trace(condition.map_or(&event, |condition| condition));
        if let Some(on_event) = &self.on_event {
            // A panic in the callback has been printed. It must not end the volume's thread.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (on_event.0)(&event, condition)));
        }
    }

    /// These options without those that concern only the parent of a new fork.
    pub(crate) fn of_fork(&self) -> Options {
        Options {
            backup: None,
            upstream: None,
            audit: None,
            branch: None,
            rescue: false,
            caretaker: false,
            ..self.clone()
        }
    }

    pub(crate) fn of_store(&self) -> Options {
        Options { is_store: true, ..self.clone() }
    }

    /// The bucket and the lease, if the options ask for synchronous commit.
    #[cfg(feature = "backup")]
    pub(crate) fn synchronous_bucket(&self) -> Option<(&Bucket, Duration)> {
        self.backup.as_ref().and_then(|backup| Some((&backup.bucket, backup.mode??)))
    }

    /// The most extents that the log may hold.
    pub(crate) fn extents_max(&self) -> u64 {
        (self.max_bytes / format::EXTENT).min(format::EXTENTS_MAX)
    }

    /// Checks the options that count at every open.
    pub(crate) fn check_limit(&self) -> Result<(), OpenError> {
        let refuse = |text| Err(OpenError::Options(text));
        if let Some(tier) = self.tier.filter(|tier| *tier > TIER_MAX) {
            return refuse(format!("the failover candidate's tier is {tier}: it must be from 0 to {TIER_MAX}"));
        }
        if self.address.len() > ADDRESS_MAX {
            return refuse(format!("the address is {} bytes long: the maximum is {ADDRESS_MAX}", self.address.len()));
        }
        if ![0o600, 0o640, 0o644].contains(&self.file_mode) {
            return refuse(format!("file_mode is {:#o}: it must be 0o600, 0o640 or 0o644", self.file_mode));
        }
        self.backup.iter().try_for_each(|backup| backup.out_of_range.check())?;
        self.out_of_range.check()
    }

    /// Checks all options, for a creation.
    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let page = self.page_size;
        if !page.is_power_of_two() || !(format::PAGE_MIN..=format::PAGE_MAX).contains(&page) {
            return Err(OpenError::Options(format!(
                "page_size is {page}: it must be a power of two from 4096 to 65536"
            )));
        }
        let size = self.pg_size;
        if !size.is_multiple_of(format::EXTENT) || !(format::EXTENT..=format::PG_MAX).contains(&size) {
            return Err(OpenError::Options(format!(
                "pg_size is {size}: it must be a multiple of 64 MiB (67108864), up to 1 TiB"
            )));
        }
        self.check_limit()
    }
}

/// The history window: how far back states are kept. A zero time turns it off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Window {
    pub time_us: u64,
    pub bytes: u64,
}

/// Epochs that a manifest lists. Of more it drops the oldest ones that have nothing left in the log.
pub const EPOCHS_LISTED: usize = 4 << 10;
