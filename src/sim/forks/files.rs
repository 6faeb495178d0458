//! A simulated file system. At a power cut each directory goes back to any state that it has had since it was last synced,
//! whatever the other directories do. Only a rename between two directories is durable at once, because it is atomic.

use crate::engine::slot::forks::files::{EntryKind, ForkFiles};
use crate::sim::forks::power::{DurableCall, Power};
use crate::sim::random::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const ROOT: usize = 0;

#[derive(Clone)]
enum DirectoryEntry {
    File(Arc<[u8]>),
    /// The number of a directory.
    Directory(usize),
    Link(PathBuf),
}

type DirectoryEntries = BTreeMap<String, DirectoryEntry>;

#[derive(Default)]
struct DirectoryNode {
    entries: DirectoryEntries,
    /// Its earlier states since the last sync, oldest first.
    unsynced: Vec<DirectoryEntries>,
}

pub struct SimFiles {
    power: Arc<Power>,
    /// It keeps the case of names, and ignores it in lookups.
    pub ignores_case: bool,
    directories: RefCell<Vec<DirectoryNode>>,
}

/// A place in a directory, which may be free.
struct EntryPlace {
    directory: usize,
    /// As the directory spells it.
    name: String,
    entry: Option<DirectoryEntry>,
}

impl SimFiles {
    pub fn new(power: Arc<Power>, ignores_case: bool) -> SimFiles {
        SimFiles { power, ignores_case, directories: RefCell::new(vec![DirectoryNode::default()]) }
    }

    pub fn power_cut(&self, random: &mut Random) {
        for directory in self.directories.borrow_mut().iter_mut() {
            let mut states = std::mem::take(&mut directory.unsynced);
            if !states.is_empty() && !random.one_in(3) {
                let kept = if random.one_in(2) { 0 } else { random.below(states.len()) };
                directory.entries = states.swap_remove(kept);
            }
        }
    }

    pub fn write(&self, path: &Path, bytes: Arc<[u8]>) -> io::Result<()> {
        self.make(path, DirectoryEntry::File(bytes))
    }

    /// The files and links at or below a path.
    pub fn files_below(&self, path: &Path) -> Vec<PathBuf> {
        match self.kind(path) {
            Ok(EntryKind::Directory) => {
                self.names(path).unwrap().iter().flat_map(|name| self.files_below(&path.join(name))).collect()
            }
            Ok(_) => vec![path.into()],
            Err(_) => Vec::new(),
        }
    }

    fn place(&self, path: &Path) -> io::Result<EntryPlace> {
        let (Some(above), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(EntryPlace {
                directory: ROOT,
                name: String::new(),
                entry: Some(DirectoryEntry::Directory(ROOT)),
            });
        };
        let directory = self.directory(above)?;
        let name = name.to_str().unwrap();
        let is_same = |listed: &str| listed == name || self.ignores_case && listed.eq_ignore_ascii_case(name);
        let all = self.directories.borrow();
        Ok(match all[directory].entries.iter().find(|(listed, _)| is_same(listed)) {
            Some((listed, entry)) => EntryPlace { directory, name: listed.clone(), entry: Some(entry.clone()) },
            None => EntryPlace { directory, name: name.into(), entry: None },
        })
    }

    fn entry(&self, path: &Path) -> io::Result<DirectoryEntry> {
        if self.power.is_off() {
            return Err(ErrorKind::Interrupted.into());
        }
        Ok(self.place(path)?.entry.ok_or(ErrorKind::NotFound)?)
    }

    fn directory(&self, path: &Path) -> io::Result<usize> {
        match self.entry(path)? {
            DirectoryEntry::Directory(number) => Ok(number),
            DirectoryEntry::Link(target) => self.directory(&target),
            DirectoryEntry::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    fn call(&self, call: DurableCall) -> io::Result<()> {
        if self.power.allows(call) { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
    }

    /// Changes a directory in one step.
    fn change(&self, directory: usize, change: impl FnOnce(&mut DirectoryEntries)) {
        let directory = &mut self.directories.borrow_mut()[directory];
        directory.unsynced.push(directory.entries.clone());
        change(&mut directory.entries);
    }

    fn sync(&self, directory: usize) {
        self.directories.borrow_mut()[directory].unsynced.clear();
    }

    fn make(&self, path: &Path, entry: DirectoryEntry) -> io::Result<()> {
        self.call(DurableCall::Make)?;
        let place = self.place(path)?;
        if place.entry.is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.change(place.directory, |entries| drop(entries.insert(place.name, entry)));
        Ok(())
    }

    /// Fails for a directory with entries.
    fn check_replaceable(&self, place: &EntryPlace) -> io::Result<()> {
        match place.entry {
            Some(DirectoryEntry::Directory(number)) if !self.directories.borrow()[number].entries.is_empty() => {
                Err(ErrorKind::DirectoryNotEmpty.into())
            }
            _ => Ok(()),
        }
    }

    fn remove(&self, path: &Path, is_directory: bool) -> io::Result<()> {
        self.call(DurableCall::Remove)?;
        if matches!(self.entry(path)?, DirectoryEntry::Directory(_)) != is_directory {
            return Err(if is_directory { ErrorKind::NotADirectory } else { ErrorKind::IsADirectory }.into());
        }
        let place = self.place(path)?;
        self.check_replaceable(&place)?;
        self.change(place.directory, |entries| drop(entries.remove(&place.name)));
        Ok(())
    }
}

impl ForkFiles for SimFiles {
    fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        let number = self.directory(directory)?;
        Ok(self.directories.borrow()[number].entries.keys().cloned().collect())
    }

    fn kind(&self, path: &Path) -> io::Result<EntryKind> {
        Ok(match self.entry(path)? {
            DirectoryEntry::File(_) => EntryKind::File,
            DirectoryEntry::Directory(_) => EntryKind::Directory,
            DirectoryEntry::Link(_) => EntryKind::Link,
        })
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        match (self.entry(path)?, path.parent().zip(path.file_name())) {
            (DirectoryEntry::Link(target), _) => self.resolve(&target),
            (_, Some((above, name))) => Ok(self.resolve(above)?.join(name)),
            (_, None) => Ok(path.into()),
        }
    }

    fn read_link(&self, link: &Path) -> io::Result<PathBuf> {
        if let DirectoryEntry::Link(target) = self.entry(link)? {
            Ok(target)
        } else {
            Err(ErrorKind::InvalidInput.into())
        }
    }

    fn read_superblock(&self, file: &Path) -> io::Result<Vec<u8>> {
        if let DirectoryEntry::File(bytes) = self.entry(file)? {
            Ok(bytes.to_vec())
        } else {
            Err(ErrorKind::IsADirectory.into())
        }
    }

    fn make_dir(&self, path: &Path, _like: &Path) -> io::Result<()> {
        let number = self.directories.borrow().len();
        self.directories.borrow_mut().push(DirectoryNode::default());
        self.make(path, DirectoryEntry::Directory(number))
    }

    fn make_link(&self, target: &Path, link: &Path, _like: &Path) -> io::Result<()> {
        self.make(link, DirectoryEntry::Link(target.into()))
    }

    fn make_file(&self, directory: &Path, name: &str) -> io::Result<()> {
        self.write(&directory.join(name), Arc::default())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(DurableCall::Rename)?;
        let entry = self.entry(from)?;
        let (from, to) = (self.place(from)?, self.place(to)?);
        self.check_replaceable(&to)?;
        if from.directory == to.directory {
            self.change(to.directory, |entries| {
                entries.remove(&from.name);
                entries.insert(to.name, entry);
            });
        } else {
            self.change(from.directory, |entries| drop(entries.remove(&from.name)));
            self.change(to.directory, |entries| drop(entries.insert(to.name, entry)));
            self.sync(from.directory);
            self.sync(to.directory);
        }
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.remove(path, false)
    }

    fn empty_file(&self, path: &Path) -> io::Result<()> {
        // These files take no space.
        self.kind(path).map(drop)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.remove(path, true)
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        if self.kind(path)? != EntryKind::Directory {
            return self.remove_file(path);
        }
        self.names(path)?.iter().try_for_each(|name| self.remove_tree(&path.join(name)))?;
        self.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(DurableCall::Sync)?;
        self.sync(self.directory(path)?);
        Ok(())
    }
}
