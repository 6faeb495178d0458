//! Creates a volume if there is none, or finishes an interrupted creation.

use crate::base::lsn::{PageId, Slot};
use crate::base::printable::PrintablePath;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::{AzPaths, Placement};
use crate::engine::reader;
use crate::engine::slot::new_place::{self, CreationTurn, PlaceVerdict};
use crate::engine::slot::placement::{az_paths, io_at};
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{KeyError, OpenError, ReadError, SlotFault, SlotFaults};
use std::path::Path;

/// Calls `open`. If that fails because there is no volume, this creates one where possible and passes it to `created`.
/// `backup` is the backup that a new volume will get.
pub(crate) fn open_or_create<T>(
    at: &Placement,
    options: &Options,
    backup: Option<&Backup>,
    open: impl Fn() -> Result<T, OpenError>,
    created: impl FnOnce(OpenVolume) -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let failed = match open() {
        Err(error) if may_lack_volume(&error) => error,
        opened => return opened,
    };
    if !new_place::answers(at)? {
        return Err(failed);
    }
    in_new_directory(at, || {
        let _turn = CreationTurn::take(at, options.stall_max);
        match new_place::judge(at)? {
            PlaceVerdict::Create => {
                for path in at.paths() {
                    new_place::sync_name(path).map_err(io_at(path))?;
                }
                created(OpenVolume::create_for(at, options, backup).map_err(|error| explain_one_of_several(at, error))?)
            }
            // Another process may have created the volume meanwhile.
            PlaceVerdict::Open => match open() {
                Err(OpenError::Key(KeyError::NotSealed)) => {
                    seal_if_new(at, options)?;
                    open()
                }
                // The slots' subdirectories are links to directories that are empty or missing, so a volume once
                // existed here.
                Err(OpenError::NoVolume(_)) => Err(was_here(at, &az_paths(at)?)),
                opened => opened,
            },
            PlaceVerdict::Emptied => Err(was_here(at, &az_paths(at)?)),
            PlaceVerdict::NotMounted(point) => Err(point.into()),
        }
    })
}

/// Calls `make`, which creates a volume at `at`. A single missing directory is created first.
pub(super) fn in_new_directory<T>(at: &Placement, make: impl FnOnce() -> Result<T, OpenError>) -> Result<T, OpenError> {
    if let [only] = at.paths() {
        check_is_no_list(only)?;
    }
    new_place::in_new_directory(at, make)
}

/// Whether this error of an open can mean that the volume was never created, or that its creation was interrupted.
fn may_lack_volume(error: &OpenError) -> bool {
    use OpenError::{Key, Missing, NoVolume, Quorum};
    matches!(error, NoVolume(_) | Missing(_) | Quorum { .. } | Key(KeyError::NotSealed))
}

/// Refuses a missing path that looks like the command line's comma-separated list of directories.
fn check_is_no_list(path: &Path) -> Result<(), OpenError> {
    let commas = |path: &Path| path.to_string_lossy().matches(',').count();
    let existing = path.ancestors().find(|above| above.symlink_metadata().is_ok());
    let count = commas(path) - existing.map_or(0, commas) + 1;
    let text = path.to_string_lossy();
    let parts: Vec<&str> = text.rsplitn(count, ',').map(str::trim).collect();
    let array = match parts[..] {
        _ if parts.contains(&"") => return Ok(()),
        [third, second, first] => [first, second, third],
        [_, _, _, _, _, _] => ["first", "second", "third"],
        _ => return Ok(()),
    };
    Err(OpenError::Placement(format!(
        "{}: looks like a list of directories, so no volume was created there; pass three directories as an array, \
         {array:?}, or create this one first if the commas are part of its name",
        path.printable()
    )))
}

/// Improves the "not empty" error if the caller has passed only one of a volume's directories.
fn explain_one_of_several(at: &Placement, error: OpenError) -> OpenError {
    let ([only], OpenError::NotEmpty(_)) = (at.paths(), &error) else { return error };
    let Some(slot) = Slot::ALL.into_iter().find(|slot| only.join(format!("slot-{slot}")).is_dir()) else {
        return error;
    };
    let which = ["first", "second", "third"][slot.az()];
    OpenError::Placement(format!(
        "{}: is the {which} of a volume's directories; pass all of them as an array, in their original order",
        only.printable()
    ))
}

/// The error for directories that once held a volume, but whose slots have all lost their files.
fn was_here(at: &Placement, azs: &AzPaths) -> OpenError {
    let exists = |slot: Slot| azs.slot(slot).is_dir();
    let fault = |slot| if exists(slot) { SlotFault::Blank } else { SlotFault::Missing };
    let slots = SlotFaults(Slot::ALL.map(|slot| (slot, fault(slot))).into());
    let paths: Vec<String> = at.paths().iter().map(|path| path.printable().to_string()).collect();
    let what = format!(
        "{}: a volume was here, but its files are gone (mount its disks or restore it, or empty the directories to start over)",
        paths.join(",")
    );
    OpenError::Quorum { what, slots }
}

/// Adds the encryption keys to a volume whose creation was interrupted before it wrote them. Such a volume has no page
/// 0, because creation writes that page after the keys. It has never had a commit either, because creation returns a
/// handle only after writing page 0.
fn seal_if_new(at: &Placement, options: &Options) -> Result<(), OpenError> {
    let plain = Options { keys: None, backup: None, door: false, ..options.clone() };
    // Open read-only, so that an unencrypted volume with data is left unchanged.
    let root = reader::open(at, &plain)?.view().read(PageId::ROOT);
    if !matches!(root, Err(ReadError::NoSuchPage(_))) {
        return Ok(());
    }
    let mode = OpenMode { first_keys: options.keys.as_ref(), ..OpenMode::default() };
    OpenVolume::open_as(at, &plain, mode).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Volume;
    use crate::engine::format::superblock::{Durability, Geometry};
    use crate::engine::recovery::open::create;
    use crate::engine::slot::workers::start;
    use crate::engine::writer::lifecycle::open::{new_directories, new_id};
    use std::fs;
    use std::path::PathBuf;

    /// The slots of a creation that was killed when the first `written` had their superblocks.
    fn cut_short(at: &Placement, written: usize) -> [PathBuf; 6] {
        let options = Options::default();
        let (azs, locks) = new_directories(at, &options, 1, false).unwrap();
        let volume = new_id().unwrap();
        let Options { page_size, pg_size, .. } = options;
        let geometry = Geometry {
            volume,
            log: volume,
            page_size,
            block_size: azs.new_block(options.small_blocks),
            pg_size,
            is_fork: false,
        };
        create(&*start(&azs, &options).unwrap(), geometry, Durability::Dsync).unwrap();
        locks.die();
        for (i, slot) in azs.slots().iter().enumerate().skip(written) {
            match i % 2 {
                0 => fs::write(slot.join("epoch-1"), [0; 100]).unwrap(),
                _ => fs::remove_file(slot.join("epoch-1")).unwrap(),
            }
        }
        azs.slots()
    }

    #[test]
    fn a_creation_that_was_cut_short_at_any_superblock_is_finished() {
        let mut all = vec![Options::default()];
        #[cfg(feature = "encrypt")]
        all.push(Options::default().keys(crate::Keys::secret(crate::Secret::new(&[1; 32]))));
        for (options, written) in all.drain(..).flat_map(|options| [0, 1, 2, 3, 6].map(|n| (options.clone(), n))) {
            let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
            cut_short(&temp.path().into(), written);
            let volume = Volume::open_or_create(temp.path(), &options).unwrap();
            assert_eq!(volume.health().sealing.is_some(), options.keys.is_some(), "{written}");
            assert!(volume.health().slots.iter().all(|slot| slot.fault.is_none()), "{written}");
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, 0, b"kept");
            mtr.commit().unwrap().wait().unwrap();
            volume.close().unwrap();
            let volume = Volume::open_or_create(temp.path(), &options).unwrap();
            assert_eq!(&volume.read(PageId::ROOT).unwrap()[..4], b"kept");
        }
    }

    /// The other four slots may have gone on without these two, and lie on disks that are not mounted.
    #[test]
    fn two_first_superblocks_stay_if_the_other_slots_are_out_of_sight() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let slots = cut_short(&temp.path().into(), 2);
        slots[2..].iter().for_each(|slot| fs::remove_dir_all(slot).unwrap());
        let before = fs::read(slots[0].join("epoch-1")).unwrap();
        assert!(matches!(Volume::open_or_create(temp.path(), &Options::default()), Err(OpenError::Quorum { .. })));
        assert!(fs::read(slots[0].join("epoch-1")).unwrap() == before);
    }
}
