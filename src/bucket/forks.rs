//! The part of a bucket that has the backup of a named fork.

#[cfg(feature = "backup")]
use crate::bucket::{Bucket, ObjectStore};
#[cfg(feature = "backup")]
use std::io;
#[cfg(feature = "backup")]
use std::ops::Range;
#[cfg(feature = "backup")]
use std::sync::Arc;
use uuid::Uuid;

fn place(id: Uuid) -> String {
    format!("forks/{}", id.simple())
}

/// The name of a fork's bucket. `parent` is that of its parent, which may be a fork, too.
pub(crate) fn name_of_fork(parent: &str, is_parent_fork: bool, id: Uuid) -> String {
    let root = match parent.rsplit_once("/forks/") {
        Some((root, _)) if is_parent_fork => root,
        _ => parent,
    };
    format!("{root}/{}", place(id))
}

#[cfg(feature = "backup")]
impl Bucket {
    /// The bucket of a fork in this one's family. Forks of forks lie beside their parents.
    pub(crate) fn of_fork(&self, id: Uuid) -> Bucket {
        let root = self.root.clone().unwrap_or_else(|| Arc::new(self.clone()));
        Bucket {
            store: Arc::new(Prefixed { store: root.store.clone(), prefix: place(id) + "/" }),
            name: name_of_fork(&root.name, false, id).into(),
            is_url: root.is_url,
            root: Some(root),
        }
    }
}

#[cfg(feature = "backup")]
struct Prefixed {
    store: Arc<dyn ObjectStore>,
    prefix: String,
}

#[cfg(feature = "backup")]
impl Prefixed {
    fn full(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

#[cfg(feature = "backup")]
impl ObjectStore for Prefixed {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.store.create(&self.full(name), bytes)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        self.store.read(&self.full(name), range)
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        let after = if after.is_empty() { String::new() } else { self.full(after) };
        let found = self.store.list(&self.full(prefix), &after, limit)?;
        Ok(found.iter().filter_map(|(name, len)| Some((name.strip_prefix(&self.prefix)?.into(), *len))).collect())
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.store.remove(&Vec::from_iter(names.iter().map(|name| self.full(name))))
    }
}
