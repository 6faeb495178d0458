//! Finds the stored file that the name of a database stands for.
//!
//! People write these names as they would for ordinary files. So `./app.db` is `app.db`, and `/backup/app.db` must not
//! become a file in the store, where nobody would look for it.

use crate::sqlite::error::SqliteError;
use crate::store::api::read::ReadTxn;
use crate::store::error::StoreError;

/// The stored file that the database `name` is, or would be created as. A file of exactly that name comes first.
///
/// # Errors
/// [`SqliteError::OutsideName`] for a new database whose name leads out of the store, unless it `is_meant` to be stored.
#[doc(hidden)]
pub fn stored_name(
    name: &str,
    is_meant: bool,
    state: impl FnOnce() -> Result<ReadTxn, SqliteError>,
) -> Result<String, SqliteError> {
    let plain = without_detours(name);
    let is_outside = ["/", "../", "~/"].iter().any(|start| plain.starts_with(start));
    if plain == name && (is_meant || !is_outside) {
        return Ok(plain);
    }
    let state = state()?;
    for candidate in [name, &plain] {
        match state.file(candidate) {
            Err(StoreError::NoSuchFile(_)) => (),
            found => return Ok(found.map(|_| candidate.into())?),
        }
    }
    if is_outside && !is_meant { Err(SqliteError::OutsideName(name.into())) } else { Ok(plain) }
}

/// The path without `.`, repeated slashes, and directories that `..` leaves again.
fn without_detours(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part != ".." || parts.pop_if(|last| *last != "..").is_none() {
            parts.push(part);
        }
    }
    format!("{}{}", if path.starts_with('/') { "/" } else { "" }, parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_one_stored_file_or_is_refused() {
        let store = crate::Store::temporary().unwrap();
        for name in ["./old.db", "/old.db"] {
            store.replace_file(name, &b"x"[..]).unwrap().1.wait().unwrap();
        }
        let find = |name, is_meant| stored_name(name, is_meant, || Ok(store.read()?)).ok();
        for (name, stored) in [
            ("app.db", Some("app.db")),
            ("./app.db", Some("app.db")),
            (".//a/./b/../app.db", Some("a/app.db")),
            ("./old.db", Some("./old.db")),
            ("/old.db", Some("/old.db")),
            ("/backup/app.db", None),
            ("../app.db", None),
            ("a/../../app.db", None),
            ("~/app.db", None),
        ] {
            assert_eq!(find(name, false).as_deref(), stored, "{name}");
        }
        assert_eq!(find("/data/app.db", true).as_deref(), Some("/data/app.db"));
    }
}
