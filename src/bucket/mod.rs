//! Buckets: the four calls that a backup needs of an object store, and the stores that URLs name.

#[cfg(any(feature = "backup-s3", feature = "backup-gcs", feature = "backup-azure"))]
mod cloud;
pub(crate) mod directory;
mod error;
pub(crate) mod forks;
#[cfg(feature = "backup")]
mod hedged;
mod ssh;
pub(crate) mod stream;

use crate::error::RemoteError;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum length of a bucket's URL, in bytes. It must fit into a superblock.
pub(crate) const URL_MAX: usize = 1024;

/// A store of named objects. Each call blocks, and must enforce its own timeout, typically 30 s.
///
/// A read and a list must show every object whose `create` has returned. A call that fails is retried for 10 s, and at least
/// twice. These kinds of errors are final: `PermissionDenied`, `ReadOnlyFilesystem`, `StorageFull`, `QuotaExceeded`,
/// `NotFound`, `NotADirectory`, `InvalidInput` and `Unsupported`. A failed call may have taken effect, or may do so later.
pub trait ObjectStore: Send + Sync {
    /// Writes an object atomically and durably, or returns false if the name already exists. Of two calls with the same name,
    /// at most one may succeed.
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool>;

    /// The bytes of an object in `range`, or fewer if the object ends first. `None` if there is no such object.
    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>>;

    /// The names and lengths of the first `limit` objects that begin with `prefix` and sort after `after`, in order. A
    /// prefix ends with `/`. A store may stop after 1,000 names, even if `limit` is higher.
    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>>;

    /// Removes objects. A name that does not exist is not an error.
    fn remove(&self, names: &[String]) -> io::Result<()>;
}

/// The location of one volume's backup. Creating a `Bucket` sends no request.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    name: Arc<str>,
    /// Whether `name` is a URL from which [`Bucket::url`] makes the same bucket.
    is_url: bool,
    /// The bucket of the family, if this one is a fork's.
    #[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only the backup of a fork has one"))]
    root: Option<Arc<Bucket>>,
}

impl Bucket {
    /// Parses a bucket URL.
    ///
    /// | URL | Feature | Credentials |
    /// |---|---|---|
    /// | `file:///path` | | |
    /// | `ssh://[user@]host[:port]/path` | | those of `ssh`, which runs `quorate backup serve` there |
    /// | `s3://bucket/prefix` | `backup-s3` | the variables `AWS_*`, a web identity, or the machine's role |
    /// | `gs://bucket/prefix` | `backup-gcs` | `GOOGLE_*`, the files of `gcloud`, or the machine's role |
    /// | `az://container/prefix` | `backup-azure` | `AZURE_*`, or the machine's identity |
    ///
    /// # Errors
    /// [`RemoteError::Url`]. The message never includes a URL that may hold a secret.
    pub fn url(url: &str) -> Result<Bucket, RemoteError> {
        Bucket::from_url(url, false)
    }

    /// Whether a bucket's name is a URL of a kind that [`Bucket::url`] knows.
    pub(crate) fn is_url(name: &str) -> bool {
        name.split_once("://").is_some_and(|(scheme, _)| ["file", "ssh", "s3", "gs", "az"].contains(&scheme))
    }

    /// With `known_hosts_only`, `ssh` refuses a host whose key the account lacks, whatever its configuration says.
    pub(crate) fn from_url(url: &str, known_hosts_only: bool) -> Result<Bucket, RemoteError> {
        let refuse = |why: &str| Err(RemoteError::Url(why.into()));
        let Some((scheme, rest)) = url.split_once("://") else {
            return refuse("a bucket must be specified as a URL, such as s3://bucket/prefix or file:///path");
        };
        if url.len() > URL_MAX || url.contains(char::is_control) {
            return refuse("a bucket URL can be at most 1,024 bytes long and must not contain control characters");
        }
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let store: Arc<dyn ObjectStore> = match scheme {
            "file" if host.is_empty() && !path.is_empty() => return Bucket::directory(unescape(&rest[host.len()..])),
            "file" => {
                return refuse("a directory must be specified by its absolute path, with three slashes: file:///path");
            }
            "ssh" => Arc::new(ssh::store(host, path, known_hosts_only)?),
            _ if host.is_empty() || host.contains(['@', ':']) || rest.contains(['?', '#']) => {
                return refuse(
                    "a bucket URL may contain only a name and a prefix; pass credentials in the environment",
                );
            }
            _ => cloud(scheme, host, path.trim_matches('/'))?,
        };
        Ok(Bucket { store, name: url.trim_end_matches('/').into(), is_url: true, root: None })
    }

    /// A directory whose file system has hard links. The first upload creates it if its parent exists.
    ///
    /// # Errors
    /// [`RemoteError::Url`] if the path is empty or too long.
    pub fn directory(path: impl AsRef<Path>) -> Result<Bucket, RemoteError> {
        let path = path.as_ref();
        let refuse = |why: &dyn std::fmt::Display| {
            RemoteError::Url(format!("{}: {why}", crate::base::printable::printable(path.display())))
        };
        let absolute: PathBuf = std::path::absolute(path).map_err(|e| refuse(&e))?.components().collect();
        let url = format!("file://{}", escape(&absolute));
        if url.len() > URL_MAX {
            return Err(refuse(&"the path is too long for a bucket; use a symbolic link to it"));
        }
        Ok(Bucket {
            store: Arc::new(directory::DirectoryStore::new(absolute)),
            name: url.into(),
            is_url: true,
            root: None,
        })
    }

    /// A bucket at the other end of a byte stream, where [`serve`](crate::backup::serve) answers. `connect` is called before
    /// the first call, after each error, and for a second stream if a small call coincides with a large one. Set timeouts
    /// on the stream.
    pub fn stream<S: io::Read + io::Write + Send + 'static>(
        name: &str,
        token: &str,
        connect: impl Fn() -> io::Result<S> + Send + Sync + 'static,
    ) -> Bucket {
        Bucket::new(name, stream::StreamStore::new(token, connect))
    }

    /// Wraps your own object store. Errors and [`Health`](crate::Health) refer to it by `name`, which is truncated to 200
    /// characters. A volume knows its bucket by that name, so [stop](crate::backup::stop) the backup before you change it.
    pub fn new(name: &str, store: impl ObjectStore + 'static) -> Bucket {
        let name: String = name.chars().filter(|c| !c.is_control()).take(200).collect();
        Bucket { store: Arc::new(store), name: name.into(), is_url: false, root: None }
    }

    /// Its URL, or the name that it was given.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The underlying object store, for wrapping in another one.
    pub fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.store
    }

    /// The URL by which another process finds the bucket; empty if there is none.
    pub(crate) fn own_url(&self) -> String {
        if self.is_url { self.name.to_string() } else { String::new() }
    }

    pub(crate) fn is_local(&self) -> bool {
        self.is_url && self.name.starts_with("file://")
    }

    /// The directory, if this is a directory bucket.
    pub(crate) fn local_path(&self) -> Option<PathBuf> {
        if self.is_url { self.name.strip_prefix("file://").map(unescape) } else { None }
    }
}

#[cfg(feature = "backup")]
impl Bucket {
    /// The same bucket, with all requests going through `store`.
    pub(crate) fn through(&self, store: Arc<dyn ObjectStore>) -> Bucket {
        Bucket { store, ..self.clone() }
    }
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Bucket").field(&self.name).finish()
    }
}

#[allow(unused_variables, reason = "a build without the features needs only the scheme")]
fn cloud(scheme: &str, bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    #[allow(unreachable_patterns, reason = "a feature that is built in comes first")]
    let feature = match scheme {
        #[cfg(feature = "backup-s3")]
        "s3" => return cloud::s3(bucket, prefix),
        #[cfg(feature = "backup-gcs")]
        "gs" => return cloud::gcs(bucket, prefix),
        #[cfg(feature = "backup-azure")]
        "az" => return cloud::azure(bucket, prefix),
        "s3" => "backup-s3",
        "gs" => "backup-gcs",
        "az" => "backup-azure",
        _ => {
            return Err(RemoteError::Url("a bucket URL must start with file://, ssh://, s3://, gs:// or az://".into()));
        }
    };
    Err(RemoteError::Url(format!("{scheme}:// needs the feature `{feature}`, which `full` includes")))
}

/// A path as text. `%`, control characters and bytes that are not UTF-8 become `%` and two hexadecimal digits.
fn escape(path: &Path) -> String {
    let hex = |bytes: &[u8]| percent_encode(bytes, NON_ALPHANUMERIC).to_string();
    let one = |c: char| if c == '%' || c.is_control() { hex(c.to_string().as_bytes()) } else { c.to_string() };
    let chunks = path.as_os_str().as_bytes().utf8_chunks();
    chunks.map(|chunk| chunk.valid().chars().map(one).collect::<String>() + &hex(chunk.invalid())).collect()
}

fn unescape(text: &str) -> PathBuf {
    std::ffi::OsString::from_vec(percent_decode_str(text).collect()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_path_returns_from_its_url() {
        for path in [&b"/a b/c"[..], b"/100%/%41", b"/line\nbreak", b"/\xff\xfe/\xc3\xa4"] {
            let path = Path::new(std::ffi::OsStr::from_bytes(path));
            let url = Bucket::directory(path).unwrap().own_url();
            assert_eq!(unescape(url.strip_prefix("file://").unwrap()), path);
            assert_eq!(Bucket::url(&url).unwrap().name(), url);
        }
    }

    #[test]
    fn a_bad_url_is_refused_without_its_text() {
        let long = format!("s3://b/{}", "SECRET".repeat(200));
        let urls = ["SECRET", "file://SECRET", "s3://id:SECRET@b/p", "az://c/p?sig=SECRET", "ftp://SECRET", "s3:///p"];
        for url in urls.into_iter().chain(["ssh://-oSECRET/p", "ssh://u:SECRET@h/p", "ssh://SECRET", &long]) {
            let error = Bucket::url(url).unwrap_err();
            assert!(matches!(&error, RemoteError::Url(why) if !why.contains("SECRET")), "{url}: {error}");
        }
    }
}
