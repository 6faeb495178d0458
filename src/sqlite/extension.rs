//! The loadable extension: its VFS opens the volume that each database's URI names.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::sqlite::database_source::{DatabaseSource, WeakDatabaseSource};
use crate::sqlite::error::SqliteError;
use crate::sqlite::process_state::{locked, volumes};
use crate::sqlite::shared_store::{self, SharedConnection};
use crate::sqlite::sqlite_api::SqliteApi;
use crate::sqlite::{ignored_uris, vfs};
use crate::store::Store;
use libsqlite3_sys as ffi;
use std::ffi::{OsString, c_int, c_void};
use std::path::PathBuf;

/// See [`register_by_uri`].
static FIXED_OPTIONS: std::sync::OnceLock<Options> = std::sync::OnceLock::new();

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
    let sqlite = unsafe {
        SqliteApi {
            mprintf: function(api, 69),
            mutex_alloc: function(api, 130),
            mutex_enter: function(api, 131),
            mutex_leave: function(api, 133),
            vfs_find: function(api, 141),
            vfs_register: function(api, 142),
            log: function(api, 167),
        }
    };
    static HOOKS: std::sync::Once = std::sync::Once::new();
    // SAFETY: the extension is never unloaded, so the function stays. Without the hooks an exit is like a kill.
    let add_hooks = || unsafe {
        libc::atexit(close_unused);
        libc::pthread_atfork(Some(close_unused), None, None);
    };
    sqlite.result_code(ffi::SQLITE_ERROR, || {
        vfs::register_by_uri(sqlite)?;
        ignored_uris::refuse(sqlite);
        HOOKS.call_once(add_hooks);
        Ok(ffi::SQLITE_OK_LOAD_PERMANENTLY)
    })
}

/// Registers the extension's VFS in the linked SQLite, for the torture test, and returns its name. Volumes are opened with
/// the options of the first call.
///
/// # Errors
/// [`SqliteError::Register`].
pub fn register_by_uri(options: &Options) -> Result<&'static str, SqliteError> {
    FIXED_OPTIONS.get_or_init(|| options.clone());
    vfs::register_by_uri(SqliteApi::LINKED)?;
    Ok("quorate")
}

/// Closes the volumes that no transaction uses. At an exit that leaves them clean. A child gets no lock and no sleeping thread.
extern "C" fn close_unused() {
    // A panic must not reach the C library. It is recorded, and the next open recovers.
    drop(crate::health::panics::caught(shared_store::close_unused));
}

/// The choices of a URI and of the environment with which a volume is opened.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct OpenSettings {
    pack: bool,
    stagger: bool,
    key: Option<OsString>,
}

impl OpenSettings {
    fn of([pack, stagger]: [Option<bool>; 2]) -> OpenSettings {
        let key = std::env::var_os("QUORATE_KEY_FILE").filter(|name| !name.is_empty());
        // The length of a packed page would tell something of encrypted contents.
        OpenSettings { pack: pack.unwrap_or(key.is_none()), stagger: stagger.unwrap_or(true), key }
    }

    pub fn options(&self) -> Options {
        if let Some(fixed) = FIXED_OPTIONS.get() {
            return fixed.clone();
        }
        let options = Options::default().pack(self.pack).stagger(self.stagger);
        #[cfg(feature = "encrypt")]
        let options = options.keys(self.key.clone().map(crate::Keys::named));
        options
    }
}

/// A connection that may write the volume in these directories. The first one decides about `pack` and `stagger`.
pub(super) fn connect(
    paths: &[PathBuf],
    switches: [Option<bool>; 2],
    linger: Option<bool>,
) -> Result<SharedConnection, SqliteError> {
    let settings = OpenSettings::of(switches);
    SharedConnection::open(paths, &settings, &settings.options(), linger)
}

/// The member for connections that only read. The last one leaves.
pub(super) fn join(paths: Vec<PathBuf>, switches: [Option<bool>; 2]) -> Result<DatabaseSource, SqliteError> {
    let mut stores = locked(&volumes().readers);
    stores.retain(|(_, store)| store.is_open());
    let mut open = stores.iter().filter(|(at, _)| *at == paths).filter_map(|(_, store)| store.upgrade());
    // A new connection joins again if the member is stuck. So it reads the key again.
    let fits =
        |store: &DatabaseSource| matches!(store, DatabaseSource::Member(joined) if joined.read_settled().is_ok());
    if let Some(store) = open.find(fits) {
        return Ok(store);
    }
    let store =
        DatabaseSource::Member(Store::join(Placement::new(paths.clone()), &OpenSettings::of(switches).options())?);
    stores.push((paths, WeakDatabaseSource::of(&store)));
    Ok(store)
}
