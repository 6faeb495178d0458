//! The loadable extension: its VFS opens the volume that each database's URI names.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::options::Options;
use crate::placement::Placement;
use crate::sqlite::error::SqliteError;
use crate::sqlite::host::SqliteApi;
use crate::sqlite::ignored_uris;
use crate::sqlite::source::{Source, WeakSource};
use crate::sqlite::vfs;
use crate::store::Store;
use libsqlite3_sys as ffi;
use parking_lot::Mutex;
use std::ffi::{c_int, c_void};
use std::path::PathBuf;

/// The stores that connections have opened, by their directories.
static STORES: Mutex<Vec<(Vec<PathBuf>, WeakSource)>> = Mutex::new(Vec::new());

/// Registers the VFS `quorate`. Returns the result code of an extension's entry point.
///
/// # Safety
/// `api` is the `sqlite3_api_routines` that SQLite 3.14 or newer has passed to the entry point.
pub unsafe fn init_extension(api: *const *const c_void) -> c_int {
    /// # Safety
    /// The function with this index has the type `F`.
    unsafe fn function<F>(api: *const *const c_void, index: usize) -> F {
        // SAFETY: the caller vouches for it.
        unsafe { api.add(index).cast::<F>().read() }
    }
    // SAFETY: these are the places of the functions in sqlite3ext.h. SQLite only ever appends to that table.
    let host = unsafe {
        SqliteApi {
            mprintf: function(api, 69),
            vfs_find: function(api, 141),
            vfs_register: function(api, 142),
            log: function(api, 167),
            uri_parameter: function(api, 189),
        }
    };
    host.answer(ffi::SQLITE_ERROR, || {
        vfs::register_by_uri(host)?;
        ignored_uris::refuse(host);
        Ok(ffi::SQLITE_OK_LOAD_PERMANENTLY)
    })
}

/// The store in these directories. The last connection closes it. A connection that only reads joins the store, so that
/// another process can write it. The first connection decides about `pack` and `stagger`.
pub(super) fn open_source(
    paths: Vec<PathBuf>,
    [pack, stagger]: [Option<bool>; 2],
    only_reads: bool,
) -> Result<Source, SqliteError> {
    let mut stores = STORES.lock();
    stores.retain(|(_, store)| store.upgrade().is_some());
    let mut open = stores.iter().filter(|(at, _)| *at == paths).filter_map(|(_, store)| store.upgrade());
    let fits = |store: &Source| match store {
        Source::Store(_) => !only_reads,
        // A new connection joins again, and so reads the key again.
        Source::Member(joined) => only_reads && joined.member().check_not_stuck().is_ok(),
    };
    if let Some(store) = open.find(fits) {
        return Ok(store);
    }
    let key = std::env::var_os("QUORATE_KEY_FILE").filter(|name| !name.is_empty());
    // The length of a packed page would tell something of encrypted contents.
    let options = Options::default().pack(pack.unwrap_or(key.is_none())).stagger(stagger.unwrap_or(true));
    #[cfg(feature = "encrypt")]
    let options = options.keys(key.map(crate::Keys::named));
    let at = Placement::new(paths.clone());
    let store =
        if only_reads { Source::Member(Store::join(at, &options)?) } else { Source::Store(Store::open(at, &options)?) };
    if let Source::Store(store) = &store {
        store.inner.freeing.ends_with_drop.store(true, std::sync::atomic::Ordering::Relaxed);
    }
    stores.push((paths, WeakSource::of(&store)));
    Ok(store)
}
