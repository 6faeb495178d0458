//! Copies a directory, with all that its links lead to. Each further pass writes only the blocks that have changed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Metadata};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A page of InnoDB.
const BLOCK_BYTES: usize = 16 << 10;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
const CHUNK_BYTES: usize = 64 * BLOCK_BYTES;
/// A file's times are trusted if it had not changed for so many seconds when it was read. They are coarse, a write sets them
/// before it ends, and a mapped page sets them only once between two write-backs.
const SETTLED_SECONDS: i64 = 120;
/// The server may map these for as long as it runs, so their times are never trusted.
const MAPPED: [&str; 2] = ["ib_logfile0", "tc.log"];
/// Left out at the top, as are files that end in `.pid`.
const LEFT_OUT: [&str; 3] = ["lost+found", "pg_tblspc", "ibtmp1"];
/// MySQL's directory of redo files. A busy server renames them several times a second.
const REDO_DIRECTORY: &str = "#innodb_redo";
/// The header of a redo file holds the checkpoint, and a flag that is set once the log continues in the next file.
const REDO_HEADER_BYTES: u64 = 2048;
/// How often a pass tries to open all redo files between two renames.
const REDO_TRIES: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyPass {
    /// The source is being changed. The copy need not be consistent.
    Live,
    /// The source is at rest. The copy equals it afterwards.
    Last,
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct CopyError {
    path: PathBuf,
    source: io::Error,
}

fn at(path: &Path) -> impl Fn(io::Error) -> CopyError + '_ {
    move |source| CopyError { path: path.into(), source }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct SourceVersion {
    inode: (u64, u64),
    len: u64,
    changed: (i64, i64),
}

impl SourceVersion {
    fn of(found: &Metadata) -> SourceVersion {
        SourceVersion {
            inode: (found.dev(), found.ino()),
            len: found.len(),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }
}

#[derive(Default)]
struct CopiedFile {
    /// The copy is right for as long as the source has this version.
    settled: Option<SourceVersion>,
    /// One for each block of the copy: 512 KiB of memory for a GiB.
    hashes: Vec<u64>,
}

enum CopiedEntry {
    File(CopiedFile),
    Directory(CopiedEntries),
}

type CopiedEntries = BTreeMap<OsString, CopiedEntry>;

/// The files and directories that are to be copied from one directory.
type SourceEntries = BTreeMap<OsString, Metadata>;

/// An open file of the source. `header` holds the bytes that have already been read from it.
struct SourceFile {
    header: Vec<u8>,
    file: File,
}

pub struct DirectoryCopy {
    from: PathBuf,
    to: PathBuf,
    entries: CopiedEntries,
    /// Its key is random, so no row can be made to look like another.
    hasher: RandomState,
}

impl DirectoryCopy {
    /// `to` must be an empty directory that nothing else changes.
    pub fn new(from: PathBuf, to: PathBuf) -> DirectoryCopy {
        DirectoryCopy { from, to, entries: CopiedEntries::new(), hasher: RandomState::new() }
    }

    /// `now` is in seconds since 1970. After an error the copy is of no use.
    pub fn pass(&mut self, pass: CopyPass, now: i64) -> Result<(), CopyError> {
        let mut walk = CopyWalk { pass, now, hasher: &self.hasher, above: Vec::new(), chunk: Vec::new() };
        let top = fs::metadata(&self.from).map_err(at(&self.from))?;
        walk.directory(&self.from, &top, &self.to, &mut self.entries)
    }
}

struct CopyWalk<'a> {
    pass: CopyPass,
    now: i64,
    hasher: &'a RandomState,
    /// The directories that lead to the present one.
    above: Vec<(u64, u64)>,
    chunk: Vec<u8>,
}

impl CopyWalk<'_> {
    fn directory(
        &mut self,
        from: &Path,
        found: &Metadata,
        to: &Path,
        entries: &mut CopiedEntries,
    ) -> Result<(), CopyError> {
        let inode = SourceVersion::of(found).inode;
        if self.above.contains(&inode) {
            return Err(at(from)(io::Error::other("the link points to one of its parent directories")));
        }
        let mut present = self.list(from)?;
        let mut opened = BTreeMap::new();
        if self.pass == CopyPass::Live && from.ends_with(REDO_DIRECTORY) {
            opened = self.open_redo_files(from, &mut present)?;
        }
        // Deleted files are removed first, so that a renamed table does not take its space twice.
        let is_gone = |name: &OsString, entry: &mut CopiedEntry| {
            present.get(name).is_none_or(|now| now.is_dir() != matches!(entry, CopiedEntry::Directory(_)))
        };
        for (name, entry) in entries.extract_if(.., is_gone) {
            let path = to.join(name);
            match entry {
                CopiedEntry::File(_) => fs::remove_file(&path).map_err(at(&path))?,
                CopiedEntry::Directory(_) => fs::remove_dir_all(&path).map_err(at(&path))?,
            }
        }
        self.above.push(inode);
        for (name, found) in present {
            let source = from.join(&name);
            let target = to.join(&name);
            let entry = entries.remove(&name).map_or_else(|| create(&target, &found), Ok)?;
            let redo_file = opened.remove(&name);
            match entries.entry(name).or_insert(entry) {
                CopiedEntry::File(copied) => self.file(&source, redo_file, &target, copied)?,
                CopiedEntry::Directory(below) => self.directory(&source, &found, &target, below)?,
            }
        }
        self.above.pop();
        Ok(())
    }

    /// Opens all redo files and reads their headers while the server renames none. MySQL would not start on a copy whose
    /// newest file points to a missing one. Updates `present` to that moment, and returns no files if there was none.
    fn open_redo_files(
        &self,
        directory: &Path,
        present: &mut SourceEntries,
    ) -> Result<BTreeMap<OsString, SourceFile>, CopyError> {
        for _ in 0..REDO_TRIES {
            let mut opened = BTreeMap::new();
            for (name, _) in present.iter().filter(|(_, found)| found.is_file()) {
                let path = directory.join(name);
                let Some(mut source) = self.open(&path)? else { break };
                (&source.file).take(REDO_HEADER_BYTES).read_to_end(&mut source.header).map_err(at(&path))?;
                opened.insert(name.clone(), source);
            }
            let before = std::mem::replace(present, self.list(directory)?);
            if before.keys().eq(present.keys()) {
                return Ok(opened);
            }
        }
        Ok(BTreeMap::new())
    }

    fn list(&self, directory: &Path) -> Result<SourceEntries, CopyError> {
        let is_top = self.above.is_empty();
        let mut present = BTreeMap::new();
        for entry in self.unless_gone(directory.read_dir()).map_err(at(directory))?.into_iter().flatten() {
            let name = entry.map_err(at(directory))?.file_name();
            let path = directory.join(&name);
            if is_top && (LEFT_OUT.iter().any(|other| name == *other) || path.extension() == Some("pid".as_ref())) {
                continue;
            }
            let may_lack = is_top && !path.extension().is_some_and(|ending| ending == "ibd" || ending == "ibu");
            let found = match fs::metadata(&path) {
                // A link to a socket or a certificate. The names of databases and of logs' directories have no dot.
                Err(e) if e.kind() == ErrorKind::NotFound && may_lack && path.extension().is_some() => continue,
                found => self.unless_gone(found).map_err(at(&path))?,
            };
            // Packages keep notes there that the server cannot read.
            let is_of_package = |found: &Metadata| may_lack && found.uid() == 0 && File::open(&path).is_err();
            let found = found.filter(|found| found.is_dir() || found.is_file() && !is_of_package(found));
            present.extend(found.map(|found| (name, found)));
        }
        Ok(present)
    }

    fn open(&self, path: &Path) -> Result<Option<SourceFile>, CopyError> {
        let file = self.unless_gone(File::open(path)).map_err(at(path))?;
        Ok(file.map(|file| SourceFile { header: Vec::new(), file }))
    }

    /// Copies the file `from`, which may already be open.
    fn file(
        &mut self,
        from: &Path,
        mut opened: Option<SourceFile>,
        to: &Path,
        copied: &mut CopiedFile,
    ) -> Result<(), CopyError> {
        if opened.is_none() {
            opened = self.open(from)?;
        }
        let Some(source) = opened else { return Ok(()) };
        // NFS fetches the times at an open.
        let version = SourceVersion::of(&source.file.metadata().map_err(at(from))?);
        if copied.settled == Some(version) {
            return Ok(());
        }
        let target = File::options().write(true).open(to).map_err(at(to))?;
        // A file that grows does not prolong the pass.
        let mut source = source.header.chain(source.file).take(version.len);
        let mut len = 0;
        loop {
            self.chunk.clear();
            (&mut source).take(CHUNK_BYTES as u64).read_to_end(&mut self.chunk).map_err(at(from))?;
            let first = (len / BLOCK_BYTES as u64) as usize;
            let blocks = self.chunk.chunks(BLOCK_BYTES).zip(first..);
            let changed =
                Vec::from_iter(blocks.map(|(block, index)| self.has_changed(block, index, &mut copied.hashes)));
            // Neighbours are written at once.
            let mut start = 0;
            for run in changed.chunk_by(|a, b| a == b) {
                let end = self.chunk.len().min(start + run.len() * BLOCK_BYTES);
                if run[0] {
                    target.write_all_at(&self.chunk[start..end], len + start as u64).map_err(at(to))?;
                }
                start = end;
            }
            len += self.chunk.len() as u64;
            if self.chunk.len() < CHUNK_BYTES {
                break;
            }
        }
        copied.hashes.truncate(len.div_ceil(BLOCK_BYTES as u64) as usize);
        target.set_len(len).map_err(at(to))?;
        let is_settled =
            self.now - version.changed.0 >= SETTLED_SECONDS && !MAPPED.iter().any(|name| from.ends_with(name));
        copied.settled = is_settled.then_some(version);
        Ok(())
    }

    /// Whether the block differs from that of the copy, which has zeros beyond its end. Records its hash.
    fn has_changed(&self, block: &[u8], index: usize, hashes: &mut Vec<u64>) -> bool {
        let hash = || self.hasher.hash_one(block);
        if let Some(known) = hashes.get_mut(index) {
            return std::mem::replace(known, hash()) != *known;
        }
        hashes.extend((self.pass == CopyPass::Live).then(hash));
        *block != ZEROS[..block.len()]
    }

    /// A running server removes files at any time.
    fn unless_gone<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(e) if e.kind() == ErrorKind::NotFound && self.pass == CopyPass::Live => Ok(None),
            result => result.map(Some),
        }
    }
}

fn create(path: &Path, like: &Metadata) -> Result<CopiedEntry, CopyError> {
    if like.is_dir() {
        DirBuilder::new().mode(0o700).create(path).map_err(at(path))?;
        return Ok(CopiedEntry::Directory(CopiedEntries::new()));
    }
    File::options().write(true).create_new(true).mode(0o600 | like.mode() & 0o100).open(path).map_err(at(path))?;
    Ok(CopiedEntry::File(CopiedFile::default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::os::unix::fs::symlink;

    /// A time at which all files count as settled.
    const LATER: i64 = 1 << 40;

    fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let temp = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| temp.path().join(name));
        [&from, &to].into_iter().for_each(|path| fs::create_dir(path).unwrap());
        (temp, from, to)
    }

    fn is_equal(from: &Path, to: &Path) -> bool {
        std::process::Command::new("diff").arg("-rq").args([from, to]).status().unwrap().success()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn the_last_pass_leaves_an_equal_copy(steps in prop::collection::vec((0..7, 0..3, prop_oneof![0..4_u64, 126..130_u64], 0..2_u8), 0..30)) {
            let (_temp, from, to) = directories();
            let mut copy = DirectoryCopy::new(from.clone(), to.clone());
            for (action, name, halves, byte) in steps {
                let path = from.join(["a", "b", "a/c"][name as usize]);
                let open = || File::options().write(true).create(true).truncate(false).open(&path);
                let place = halves * BLOCK_BYTES as u64 / 2;
                // A step that does not fit the kind of its name changes nothing.
                let _ = match action {
                    0 | 1 => open().and_then(|file| file.write_all_at(&[byte; 9], place)),
                    2 => open().and_then(|file| file.set_len(place)),
                    3 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
                    4 => fs::rename(&path, from.join("b")).or_else(|_| fs::create_dir(&path)),
                    _ => copy.pass(CopyPass::Live, 0).map_err(|e| panic!("{e}")),
                };
            }
            copy.pass(CopyPass::Last, 0).unwrap();
            prop_assert!(is_equal(&from, &to));
        }
    }

    #[test]
    fn a_pass_writes_only_changed_blocks_and_reads_no_settled_file() {
        let (_temp, from, to) = directories();
        let names = ["changed", "settled", "ib_logfile0"];
        names.iter().for_each(|name| fs::write(from.join(name), [1; 2 * BLOCK_BYTES]).unwrap());
        let mut copy = DirectoryCopy::new(from.clone(), to.clone());
        copy.pass(CopyPass::Live, LATER).unwrap();
        let is_settled = |name: &str| matches!(&copy.entries[&OsString::from(name)], CopiedEntry::File(file) if file.settled.is_some());
        assert_eq!(names.map(is_settled), [true, true, false]);

        // The marks stay where nothing is written. A pass that looks at a file cuts off the longer one.
        fs::write(to.join("changed"), [9; 2 * BLOCK_BYTES]).unwrap();
        fs::write(to.join("settled"), [9; 3 * BLOCK_BYTES]).unwrap();
        fs::write(from.join("changed"), [1; BLOCK_BYTES + 1]).unwrap();
        copy.pass(CopyPass::Last, LATER).unwrap();
        assert!(fs::read(to.join("changed")).unwrap() == [&[9; BLOCK_BYTES][..], &[1]].concat());
        assert_eq!(fs::metadata(to.join("settled")).unwrap().len(), 3 * BLOCK_BYTES as u64);
    }

    #[test]
    fn redo_files_are_copied_with_the_names_and_headers_of_one_moment() {
        let (_temp, from, to) = directories();
        let hasher = RandomState::new();
        let mut walk = CopyWalk { pass: CopyPass::Live, now: 0, hasher: &hasher, above: Vec::new(), chunk: Vec::new() };
        let header = [1; REDO_HEADER_BYTES as usize];
        fs::write(from.join("#ib_redo1"), header).unwrap();
        let mut present = walk.list(&from).unwrap();
        fs::write(from.join("#ib_redo2"), header).unwrap();
        let opened = walk.open_redo_files(&from, &mut present).unwrap();
        assert!(opened.keys().eq(["#ib_redo1", "#ib_redo2"]) && opened.keys().eq(present.keys()));

        for (name, file) in opened {
            let source = from.join(&name);
            let target = to.join(&name);
            fs::write(&source, [2; REDO_HEADER_BYTES as usize + 1]).unwrap();
            fs::rename(&source, from.join("spare")).unwrap();
            File::create(&target).unwrap();
            walk.file(&source, Some(file), &target, &mut CopiedFile::default()).unwrap();
            assert!(fs::read(&target).unwrap() == [&header[..], &[2]].concat());
        }
    }

    #[test]
    fn a_link_to_missing_data_or_in_a_circle_is_an_error() {
        for (name, target, error) in [
            ("mysql.sock", "gone", None),
            ("shop", "gone", Some("No such file")),
            ("space.ibd", "gone", Some("No such file")),
            ("loop", ".", Some("one of its parent directories")),
        ] {
            let (_temp, from, to) = directories();
            symlink(target, from.join(name)).unwrap();
            match (DirectoryCopy::new(from, to).pass(CopyPass::Last, 0), error) {
                (Ok(()), None) => (),
                (Err(e), Some(text)) => assert!(e.to_string().contains(text) && e.path.ends_with(name), "{e}"),
                (result, _) => panic!("{name}: {result:?}"),
            }
        }
    }
}
