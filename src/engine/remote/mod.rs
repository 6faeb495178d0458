//! The log in a bucket: its objects, how they are read, and which process may add to them. The rules are I73 to I80 and
//! F1 to F15 in the protocol.

pub(crate) mod bundle;
pub(crate) mod calls;
pub(crate) mod fallback;
pub(crate) mod fork_list;
pub(crate) mod home;
#[cfg(feature = "backup")]
pub(crate) mod lease;
pub(crate) mod log;
pub(crate) mod log_object;
pub(crate) mod objects;
#[cfg(feature = "backup")]
pub(crate) mod ownership;
#[cfg(feature = "backup")]
pub(crate) mod prune;
#[cfg(feature = "backup")]
pub(crate) mod series;
#[cfg(feature = "backup")]
pub(crate) mod site_table;
pub(crate) mod terms;

/// The result of work with a bucket.
pub(crate) type RemoteResult<T> = Result<T, crate::error::RemoteError>;
