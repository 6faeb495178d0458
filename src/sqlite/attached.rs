//! Commits to several databases of one connection. They are atomic, or refused.
//!
//! SQLite lists their journals in a super-journal, which it opens by the main database's VFS. Then it syncs each database,
//! and commits all of them by deleting the super-journal. A store keeps no journals. So its databases hold their changes
//! back at the sync, and the deletion becomes one commit of the store. All this is one call of SQLite, in one thread.

use crate::base::locks::Mutex;
use crate::sqlite::database::{self, HeldCommit};
use crate::sqlite::error::SqliteError;
use std::cell::RefCell;
use std::ffi::OsStr;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::Read;
use std::mem::ManuallyDrop;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, Weak};

/// SQLite sets this many bytes to zero in a journal that it keeps between transactions.
const JOURNAL_HEADER: u64 = 28;

/// The last commit to several databases that this thread has begun.
#[derive(Default)]
struct JointCommit {
    /// A hash of its name, so that nothing is left to free if another VFS deletes it.
    super_journal: Option<u64>,
    /// The main database is stored, so this VFS will see the deletion.
    is_own: bool,
    /// The databases own their changes, so those of a commit that SQLite gives up do not stay here.
    parts: Vec<Weak<Mutex<HeldCommit>>>,
}

thread_local! {
    /// It has no destructor, so that the destructors of the program's own thread-locals can still commit.
    static JOINT: ManuallyDrop<RefCell<JointCommit>> = ManuallyDrop::default();
}

fn hash(name: &[u8]) -> Option<u64> {
    Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
}

fn replace(new: JointCommit) -> JointCommit {
    JOINT.with(|joint| joint.replace(new))
}

/// SQLite creates a super-journal by this VFS.
pub(super) fn begin(super_journal: &[u8]) {
    replace(JointCommit { super_journal: hash(super_journal), is_own: true, parts: Vec::new() });
}

/// Takes the changes of a database that SQLite syncs.
pub(super) fn add(super_journal: &[u8], part: &Arc<Mutex<HeldCommit>>) -> Result<(), SqliteError> {
    let joint = replace(JointCommit::default());
    let is_known = joint.super_journal == hash(super_journal);
    if is_known && joint.is_own {
        let mut joint = joint;
        joint.parts.push(Arc::downgrade(part));
        replace(joint);
        return Ok(());
    }
    // Another VFS deletes the super-journal, so only one database may have changes.
    if is_known {
        return Err(SqliteError::NotAtomic);
    }
    check_journals(&std::fs::read(OsStr::from_bytes(super_journal)).map_err(|_| SqliteError::NotAtomic)?)?;
    replace(JointCommit { super_journal: hash(super_journal), ..JointCommit::default() });
    database::commit_together(std::slice::from_ref(part))
}

/// SQLite deletes a file. If that is the super-journal, all changes are committed.
pub(super) fn delete(name: &[u8]) -> Result<(), SqliteError> {
    let is_super_journal = JOINT.with(|joint| joint.borrow().super_journal == hash(name));
    let parts = if is_super_journal { replace(JointCommit::default()).parts } else { Vec::new() };
    database::commit_together(&parts.iter().filter_map(Weak::upgrade).collect::<Vec<_>>())
}

/// Refuses a list with the journal of an ordinary database that has changes. No database is committed yet.
pub(super) fn check_journals(list: &[u8]) -> Result<(), SqliteError> {
    let mut journals = list.split(|byte| *byte == 0).map(|name| Path::new(OsStr::from_bytes(name)));
    match journals.find(|path| path.is_absolute() && has_changes(path)) {
        Some(journal) => Err(SqliteError::MixedCommit(journal.to_string_lossy().into())),
        None => Ok(()),
    }
}

/// A journal that is there and cannot be read may have some.
fn has_changes(journal: &Path) -> bool {
    let mut header = Vec::new();
    match std::fs::File::open(journal).and_then(|file| file.take(JOURNAL_HEADER).read_to_end(&mut header)) {
        Ok(_) => header.iter().any(|byte| *byte != 0),
        Err(_) => journal.exists(),
    }
}

/// These bytes follow the super-journal's name in a journal. SQLite writes them alone nowhere else.
const MAGIC: [u8; 8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7];

/// The bytes to write to a stored database's journal. It names no super-journal, so it is always played back. SQLite
/// would otherwise look for that file, and take its absence for a commit.
pub(super) fn without_super_journal(bytes: &[u8]) -> &[u8] {
    if bytes == MAGIC { &[0; MAGIC.len()] } else { bytes }
}
