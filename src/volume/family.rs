//! Visits all volumes of a family, for checks and maintenance. The family consists of the volume's parents, the volume
//! itself, and its named forks, recursively.

use crate::base::states::Relation;
use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::config::placement::{FORKS, Placement, is_fork_name};
use crate::engine::checkpoint::retention::Retention;
use crate::engine::page::views::Reads;
use crate::engine::reader::{ReadOnlyVolume, open_with_root_keys, open_without_parent};
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::{Azs, az_paths};
use crate::error::{ForkError, KeyError, OpenError};
use crate::health::Health;
use crate::health::condition::{Condition, ConditionKind, in_order};
use crate::health::{relatives, side_facts};
use crate::volume::forks::keys;
use crate::volume::reader::Reader;
use crate::volume::{Volume, side_files};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of parents and forks that are listed for one volume. The limit also ends a cycle of links.
const RELATIVES_MAX: usize = 4096;
/// How long a health check waits for a process that is creating, resetting or removing a fork.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(5);

/// One volume of a [family](Volume::family).
#[derive(Debug)]
#[non_exhaustive]
pub struct Relative {
    /// How this volume is related to the volume for which the family was listed.
    pub relation: Relation,
    /// The volume's directories.
    pub placement: Placement,
    /// The names of forks that have a directory but cannot be opened, because this volume does not retain their states.
    pub unfinished: Vec<String>,
    /// The error that kept this volume's forks out of the list, if there was one.
    pub forks_unknown: Option<OpenError>,
}

/// The facts about a volume's family that can be learned only by opening the volume.
#[derive(Clone)]
struct FamilyFacts {
    is_fork: bool,
    /// The named forks whose states the volume retains. `None` if the volume was opened without its key.
    forks: Option<Vec<String>>,
}

impl FamilyFacts {
    fn new(is_fork: bool, key_store: &KeyStore, past: &Retention) -> FamilyFacts {
        FamilyFacts {
            is_fork,
            forks: (!key_store.is_locked()).then(|| past.named_forks().map(|(_, name)| name).collect()),
        }
    }

    fn of(volume: &ReadOnlyVolume) -> FamilyFacts {
        FamilyFacts::new(volume.geometry().is_fork, volume.key_store(), volume.past())
    }
}

/// The options and keys with which a volume's parents and forks are opened. Listing an encrypted volume's forks
/// requires its key.
struct FamilyAccess {
    options: Options,
    /// The data keys of the family's root. They open its forks without a call to a key provider.
    root: Option<Arc<Keyring>>,
    /// User keys, for forks that cannot be opened with the root volume's data keys. Forks created by release 0.3.0 are
    /// an example.
    user_keys: Option<Keys>,
    /// Whether the family is listed for a health check. To answer in time, a health check leaves out forks that another
    /// process keeps locked.
    is_check: bool,
}

impl FamilyAccess {
    /// Returns the options and keys that a health check uses to open a volume's parents and forks. The volume is the
    /// one that is open in `azs`, and it supplies the keys, if any.
    fn for_health(azs: &Azs, reads: &Reads, is_fork: bool) -> FamilyAccess {
        let key_store = &reads.pages.reader.key_store;
        let root = if is_fork { reads.root_keyring() } else { key_store.ring() };
        FamilyAccess {
            options: check_options(azs),
            root,
            user_keys: key_store.user_keys.lock().clone(),
            is_check: true,
        }
    }

    fn open(&self, at: &Placement) -> Result<ReadOnlyVolume, OpenError> {
        let volume = open_with_root_keys(at, &self.options, self.root.clone())?;
        if !volume.key_store().is_locked() || self.user_keys.is_none() {
            return Ok(volume);
        }
        match open_without_parent(at, &self.options.clone().keys(self.user_keys.clone())) {
            // Ignore the error if the given user keys do not open this fork, because the condition `fork_keys_differ`
            // reports that.
            Err(OpenError::Key(KeyError::Wrong { .. })) => Ok(volume),
            unlocked => unlocked,
        }
    }
}

impl Volume {
    /// The family of the volume at `at`: its parents if it is a fork, the volume itself, and its named forks,
    /// recursively. Each parent comes before its forks. The parents' other forks are not included, nor are forks
    /// without files.
    ///
    /// Any of these volumes may be open, or damaged. Without an encrypted volume's key, its unfinished forks are listed
    /// too.
    ///
    /// ```
    /// # use quorate::{Options, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let options = Options::default();
    /// # Volume::create(dir.path(), &options)?.close()?;
    /// for relative in Volume::family(dir.path(), &options) {
    ///     let reader = Volume::open_read_only(relative.placement, &options)?;
    ///     assert!(reader.verify().is_clean(), "{}", relative.relation);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn family(at: impl Into<Placement>, options: &Options) -> Vec<Relative> {
        let access =
            FamilyAccess { options: options.clone().caretaker(true), root: None, user_keys: None, is_check: false };
        walk(at.into(), &access, None)
    }

    /// Fails if opening the fork at `at` would block. The open blocks while another process creates, resets or removes
    /// a fork of any of this fork's ancestors. If `waits` is set, first waits for that process, with the time limit of
    /// a health check.
    #[doc(hidden)]
    pub fn check_parents_unlocked(at: &Placement, waits: bool) -> Result<(), OpenError> {
        let timeout = if waits { CHECK_WAIT_MAX } else { Duration::ZERO };
        for parent in std::iter::successors(az_paths(at).ok(), fork_places::parent_of).skip(1) {
            fork_places::wait_for_change(&parent, timeout)?;
        }
        Ok(())
    }

    /// Creates the directory for the slots of the fork `name`. It is created inside `parent`, a new directory of the
    /// parent volume. `name` may be `PARENT/NAME`.
    #[doc(hidden)]
    pub fn make_fork_directory(parent: &Path, name: &str) -> Result<PathBuf, ForkError> {
        let mut parent = parent.to_path_buf();
        for name in name.split('/') {
            if !is_fork_name(name) {
                return Err(ForkError::Name(name.into()));
            }
            let own = parent.join(FORKS).join(name);
            fork_places::make_in(&parent, &own)?;
            parent = own;
        }
        Ok(parent)
    }

    pub(super) fn add_relatives(&self, health: &mut Health) {
        let Some(azs) = self.handle.azs() else { return };
        if !self.is_here() {
            return;
        }
        let writer = &self.handle.writer;
        let facts = FamilyFacts::new(self.is_fork(), writer.key_store(), &writer.timeline.retention());
        if !facts.is_fork && facts.forks.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        let forks = facts.forks.clone().unwrap_or_default();
        let own = azs.clone();
        let access = FamilyAccess::for_health(azs, &writer.reads, facts.is_fork);
        let found = self.handle.relatives.conditions(&forks, move || survey(&own, &access, facts));
        relatives::add(&mut health.conditions, found);
        name_forks(&mut health.conditions, azs, self.is_fork());
    }
}

impl Reader {
    pub(super) fn add_relatives(&self, health: &mut Health) {
        // Skip this in a forked child process, which can be recognized by a health report without slots.
        if let Some(azs) = self.inner.azs()
            && !health.slots.is_empty()
        {
            let access = FamilyAccess::for_health(azs, self.inner.view().reads(), self.is_fork());
            relatives::add(&mut health.conditions, survey(azs, &access, FamilyFacts::of(&self.inner)));
            name_forks(&mut health.conditions, azs, self.is_fork());
        }
    }

    /// Returns a condition if some of this volume's forks have no files, or if its list of forks is missing.
    #[doc(hidden)]
    pub fn condition_of_missing_forks(&self) -> Option<Condition> {
        let azs = self.inner.azs()?;
        let forks = side_files::named_forks(azs, self.inner.key_store(), self.inner.past().named_forks().collect());
        let Some(forks) = forks else { return Some(side_facts::of_unknown_forks()) };
        let is_standby = !forks.is_empty() && self.health_of_log().upstream.is_some_and(|upstream| upstream.follows);
        let names = side_files::missing_forks(azs, forks, is_standby);
        let describe = if is_standby { side_facts::of_unfetched_forks } else { side_facts::of_missing_forks };
        let mut found = [describe(&names)?];
        name_forks(&mut found, azs, self.is_fork());
        found.into_iter().next()
    }
}

/// Adds the fork's name to the commands that the conditions recommend.
fn name_forks(conditions: &mut [Condition], azs: &Azs, is_fork: bool) {
    let places = std::iter::successors(is_fork.then(|| azs.paths.clone()), fork_places::parent_of);
    let mut own =
        Vec::from_iter(places.map(|azs| azs[0].file_name().unwrap_or_default().to_string_lossy().into_owned()));
    own.pop();
    own.reverse();
    for condition in conditions {
        relatives::name_fork(condition, &own);
    }
}

/// Lists the family of the volume at `at`. If the caller passes the facts about that volume in `known`, it is not
/// opened. Any other volume is opened only if its directories suggest that it has a parent or a fork.
fn walk(at: Placement, access: &FamilyAccess, known: Option<FamilyFacts>) -> Vec<Relative> {
    let mut all = Vec::new();
    let mut below = at.clone();
    let mut is_fork = known.as_ref().map(|facts| facts.is_fork);
    while let Some(parent) = az_paths(&below).ok().and_then(|azs| fork_places::parent_of(&azs)) {
        // A volume that cannot be opened is assumed to be a fork, because it is located where a fork would be.
        let read = || open_without_parent(&below, &access.options).map_or(true, |volume| volume.geometry().is_fork);
        if !is_fork.take().unwrap_or_else(read) {
            break;
        }
        below = Placement::from(parent);
        all.insert(0, Relative::new(Relation::Parent(all.len() + 1), below.clone()));
    }
    let mut known = known;
    let mut waiting = vec![Relative::new(Relation::Itself, at)];
    while let Some(mut relative) = waiting.pop() {
        match relative.forks(access, known.take()) {
            Ok(forks) if all.len() + waiting.len() + forks.len() < RELATIVES_MAX => {
                waiting.extend(forks.into_iter().rev());
            }
            Ok(_) => {
                let why = format!("the volume and its forks number more than {RELATIVES_MAX}: remove some forks");
                relative.forks_unknown = Some(OpenError::Placement(why));
            }
            Err(e) => relative.forks_unknown = Some(e),
        }
        all.push(relative);
    }
    all
}

/// Runs `work` on all named forks below the volume at `at`, parents first. Returns the name and error of each fork that
/// failed. The name is `*` if the volume's own forks cannot be listed.
pub(super) fn on_forks(
    at: &Placement,
    options: &Options,
    mut work: impl FnMut(&Placement) -> Result<(), ForkError>,
) -> Vec<(String, ForkError)> {
    let failures = Relative::for_each(Relative::without_parents(Volume::family(at.clone(), options)), |relative| {
        if relative.relation == Relation::Itself { Ok(()) } else { work(&relative.placement) }
    });
    let name = |relation| if let Relation::Fork(name) = relation { name } else { "*".into() };
    failures.into_iter().map(|(relation, error)| (name(relation), error)).collect()
}

impl Relative {
    /// Runs `work` on each volume of a family, continuing after errors, and returns the volumes that failed. A volume
    /// whose forks cannot be listed counts as failed, because the work cannot reach those forks.
    #[doc(hidden)]
    pub fn for_each<E: From<OpenError>>(
        family: Vec<Relative>,
        mut work: impl FnMut(&Relative) -> Result<(), E>,
    ) -> Vec<(Relation, E)> {
        let mut failures = Vec::new();
        for relative in family {
            if let Err(error) = work(&relative) {
                failures.push((relative.relation, error));
            } else if let Some(error) = relative.forks_unknown {
                failures.push((relative.relation, error.into()));
            }
        }
        failures
    }

    /// Removes the parents from a list of related volumes, leaving the volume itself and its forks.
    #[doc(hidden)]
    pub fn without_parents(mut family: Vec<Relative>) -> Vec<Relative> {
        family.retain(|relative| !matches!(relative.relation, Relation::Parent(_)));
        family
    }

    fn new(relation: Relation, placement: Placement) -> Relative {
        Relative { relation, placement, unfinished: Vec::new(), forks_unknown: None }
    }

    /// Returns this volume's forks, and records in `unfinished` those that have a directory but cannot be opened.
    fn forks(&mut self, access: &FamilyAccess, known: Option<FamilyFacts>) -> Result<Vec<Relative>, OpenError> {
        let azs = az_paths(&self.placement)?;
        let names = fork_places::names_at(&azs)?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        if access.is_check {
            fork_places::wait_for_change(&azs, CHECK_WAIT_MAX)?;
        }
        let held = match known {
            Some(facts) => facts.forks,
            None => FamilyFacts::of(&access.open(&self.placement)?).forks,
        };
        let mut forks = Vec::new();
        for name in names {
            if held.as_ref().is_some_and(|held| !held.contains(&name)) {
                self.unfinished.push(name);
                continue;
            }
            let placement = self.placement.fork(&name).map_err(|e| OpenError::Placement(e.to_string()))?;
            let name = if let Relation::Fork(own) = &self.relation { format!("{own}/{name}") } else { name };
            forks.push(Relative::new(Relation::Fork(name), placement));
        }
        Ok(forks)
    }

    fn conditions(&self, access: &FamilyAccess) -> Vec<Condition> {
        let unreadable = |e: &OpenError| Condition::new(ConditionKind::VolumeUnreadable, e);
        let own = match &self.relation {
            Relation::Itself => Ok(Vec::new()),
            // Open a parent without a key, because the parent's settings and its other forks do not affect the health
            // of the volume being checked.
            Relation::Parent(_) => open_without_parent(&self.placement, &access.options)
                .map(|inner| Reader { inner }.health_of_log().conditions),
            _ => access.open(&self.placement).map(|inner| Reader { inner }.own_health().conditions),
        };
        let own = own.unwrap_or_else(|e| {
            #[cfg(feature = "backup")]
            if let Some(skipped) = super::sites::promotion::condition_of_skipped(&self.placement) {
                return vec![skipped];
            }
            let mut condition = unreadable(&e);
            if let Relation::Fork(name) = &self.relation {
                let name = name.rsplit('/').next().unwrap_or(name);
                condition.action +=
                    &format!("; `quorate fork VOLUME {name} --remove` deletes a fork that is not needed");
            }
            vec![condition]
        });
        let of_forks = match &self.forks_unknown {
            Some(e) if fork_places::is_busy(e) => Some(side_facts::of_locked_forks(e)),
            error => error.as_ref().map(unreadable),
        };
        let all = in_order(own.into_iter().chain(of_forks));
        all.into_iter().filter_map(|condition| relatives::taken_over(&self.relation, condition)).collect()
    }
}

/// The conditions of the relatives of the volume in `azs`.
fn survey(azs: &Azs, access: &FamilyAccess, facts: FamilyFacts) -> Vec<Condition> {
    let at = Placement::from(azs.paths.clone());
    let family = walk(at.clone(), access, Some(facts));
    let mut found: Vec<Condition> = family.iter().flat_map(|relative| relative.conditions(access)).collect();
    if let Some((root, forks)) = family.split_first() {
        let of_keys =
            |fork: &Relative| relatives::taken_over(&fork.relation, keys::condition(&fork.placement, &root.placement)?);
        found.extend(forks.iter().filter_map(of_keys));
    }
    if found.iter().any(|condition| matches!(condition.relation, Relation::Fork(_))) {
        // List the parents and forks again, because a fork that was removed meanwhile looks like one that has lost its
        // slots.
        let now = walk(at, access, None);
        if now.iter().all(|relative| relative.forks_unknown.is_none()) {
            found.retain(|condition| now.iter().any(|relative| relative.relation == condition.relation));
        }
    }
    found
}

/// The options that open a parent or a fork for a health check, without a key.
pub(super) fn check_options(azs: &Azs) -> Options {
    Options {
        allow_volatile: azs.allow_volatile,
        allow_remote: azs.allow_remote,
        io_uring: false,
        caretaker: true,
        ..Options::default()
    }
}
