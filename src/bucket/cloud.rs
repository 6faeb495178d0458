//! S3, Google Cloud Storage and Azure, through the crate `object_store`.
//!
//! Its futures run in a thread of their own, so that a caller may be inside of another runtime. Its retries are off,
//! because a repeated `create` would find its own object.

mod credentials;
mod failure;
mod settings;

use crate::bucket::ObjectStore;
use crate::bucket::error::store_error;
use crate::error::RemoteError;
use failure::FailedRequest;
use futures_util::{StreamExt, TryStreamExt};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Error, GetOptions, PutMode, RetryConfig};
use settings::{StoreSettings, Vendor};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of names in a listing. Every cloud store returns this many in one response.
const LIST_MAX: usize = 1000;

struct Cloud<S> {
    store: Arc<S>,
    vendor: Vendor,
    /// The prefix of all object names. It is empty, or ends with `/`.
    prefix: String,
    runtime: tokio::runtime::Handle,
    /// Dropping this sender ends the runtime's thread.
    _stop: tokio::sync::oneshot::Sender<()>,
}

fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

#[cfg(feature = "backup-s3")]
pub(super) fn s3(bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
    let settings = StoreSettings::read::<Key>(settings::S3, &[])?;
    let mut builder = AmazonS3Builder::new();
    let mut has_checksum = false;
    for (name, value) in &settings.all {
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        has_checksum |= key == Key::Checksum;
        if key != Key::Checksum || !value.eq_ignore_ascii_case("none") {
            builder = builder.with_config(key, value);
        }
    }
    if bucket.ends_with("--x-s3") {
        let why = "S3 Express and other directory buckets do not list names in order; use a general purpose bucket";
        return Err(RemoteError::Url(why.into()));
    }
    // Object Lock takes no upload without a checksum. The signature needs this hash anyway.
    if !has_checksum {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if settings.implies_http(builder.get_config_value(&Key::S3Endpoint).or(builder.get_config_value(&Key::Endpoint))) {
        builder = builder.with_allow_http(true);
    }
    let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
    let uncached = builder.clone().build();
    let built = uncached.and_then(|store| builder.with_credentials(credentials::cached(store.credentials())).build());
    start(built, bucket, prefix, &settings)
}

#[cfg(feature = "backup-gcs")]
pub(super) fn gcs(bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};
    let others = ["SERVICE_ACCOUNT", "GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"];
    let settings = StoreSettings::read::<Key>(settings::GCS, &others)?;
    let builder = GoogleCloudStorageBuilder::from_env();
    let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
    let uncached = builder.clone().build();
    let built = uncached.and_then(|store| builder.with_credentials(credentials::cached(store.credentials())).build());
    start(built, bucket, prefix, &settings)
}

#[cfg(feature = "backup-azure")]
pub(super) fn azure(container: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};
    let settings = StoreSettings::read::<Key>(settings::AZURE, &["AZURITE_BLOB_STORAGE_URL", "IDENTITY_ENDPOINT"])?;
    let mut builder = MicrosoftAzureBuilder::from_env();
    if settings.implies_http(builder.get_config_value(&Key::Endpoint)) {
        builder = builder.with_allow_http(true);
    }
    let builder = builder.with_container_name(container).with_retry(no_retries());
    let uncached = builder.clone().build();
    let built = uncached.and_then(|store| builder.with_credentials(credentials::cached(store.credentials())).build());
    start(built, container, prefix, &settings)
}

fn start<S: object_store::ObjectStore + PaginatedListStore>(
    built: Result<S, Error>,
    bucket: &str,
    prefix: &str,
    settings: &StoreSettings,
) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    settings::check_bucket(bucket)?;
    let store = Arc::new(built.map_err(|e| settings.refusal(&e))?);
    Path::parse(prefix)
        .map_err(|_| RemoteError::Url("a prefix must not contain empty segments, `.` or `..`".into()))?;
    let failed = |e: io::Error| RemoteError::Url(format!("cannot start the thread for the bucket: {e}"));
    let (_stop, stopped) = tokio::sync::oneshot::channel();
    let (send, started) = std::sync::mpsc::sync_channel(1);
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) if send.send(Ok(runtime.handle().clone())).is_ok() => drop(runtime.block_on(stopped)),
        other => drop(send.send(other.map(|runtime| runtime.handle().clone()))),
    };
    crate::health::panics::spawn("quorate-bucket", None, run).map_err(failed)?;
    let runtime = started.recv().map_err(io::Error::other).flatten().map_err(failed)?;
    let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    Ok(Arc::new(Cloud { store, vendor: settings.vendor, prefix, runtime, _stop }))
}

impl<S> Cloud<S> {
    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|_| ErrorKind::InvalidInput.into())
    }

    /// Each request has the library's time limit, 30 s by default.
    fn wait<T: Send + 'static>(&self, call: impl Future<Output = Result<T, Error>> + Send + 'static) -> io::Result<T> {
        let (send, answer) = std::sync::mpsc::sync_channel(1);
        self.runtime.spawn(async move { drop(send.send(call.await)) });
        let dropped = |_| {
            let remedy = format!("check the {}* variables, and report this as a bug", self.vendor.prefix);
            store_error(ErrorKind::InvalidInput, "the object store client failed on this request", &remedy)
        };
        answer.recv().map_err(dropped)?.map_err(|e| FailedRequest::of(&e).explained(self.vendor))
    }
}

impl<S: object_store::ObjectStore + PaginatedListStore> ObjectStore for Cloud<S> {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let store = self.store.clone();
        let path = self.path(name)?;
        let bytes = bytes.to_vec();
        self.wait(async move {
            match store.put_opts(&path, bytes.into(), PutMode::Create.into()).await {
                Err(Error::AlreadyExists { .. }) => Ok(false),
                other => other.map(|_| true),
            }
        })
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let store = self.store.clone();
        let path = self.path(name)?;
        self.wait(async move {
            match store.get_opts(&path, GetOptions { range: Some(range.into()), ..GetOptions::default() }).await {
                Err(e) if FailedRequest::of(&e).lacks_object() => Ok(None),
                // The object ends before the range: it is empty, or was cut.
                Err(e) if FailedRequest::of(&e).status == Some(416) => Ok(Some(Vec::new())),
                other => Ok(Some(other?.bytes().await?.into())),
            }
        })
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        let limit = limit.min(LIST_MAX);
        let mut found: Vec<(String, u64)> = Vec::new();
        let mut options = PaginatedListOptions {
            offset: (!after.is_empty()).then(|| format!("{}{after}", self.prefix)),
            max_keys: Some(limit),
            ..Default::default()
        };
        while found.len() < limit {
            let store = self.store.clone();
            let full_prefix = format!("{}{prefix}", self.prefix);
            let token = options.page_token.clone();
            let page = self.wait(async move { store.list_paginated(Some(&full_prefix), options).await })?;
            for object in &page.result.objects {
                let Some(name) = object.location.as_ref().strip_prefix(&self.prefix) else { continue };
                // The empty object that stands for a folder has lost its last `/`, and with it its place in the order.
                let is_folder = object.size == 0 && found.last().is_some_and(|(last, _)| **last >= *name);
                // Azurite ignores the offset.
                if name > after && name.starts_with(prefix) && !is_folder {
                    found.push((name.into(), object.size));
                }
            }
            if page.page_token.is_none() {
                break;
            } else if page.page_token == token {
                return Err(store_error(
                    ErrorKind::Unsupported,
                    "the object store returned the same page of a listing twice",
                    "use another object store",
                ));
            }
            options =
                PaginatedListOptions { max_keys: Some(LIST_MAX), page_token: page.page_token, ..Default::default() };
        }
        found.truncate(limit);
        Ok(found)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        let store = self.store.clone();
        let paths = names.iter().map(|name| self.path(name));
        let paths = futures_util::stream::iter(paths.collect::<io::Result<Vec<_>>>()?).map(Ok).boxed();
        self.wait(async move {
            let is_wrong = |result: &Result<_, _>| std::future::ready(!result.as_ref().is_err_and(is_removed));
            store.delete_stream(paths).filter(is_wrong).try_collect::<Vec<_>>().await.map(drop)
        })
    }
}

/// Azure gives no code for one object of a bulk delete. A mistake here only leaves an object behind.
fn is_removed(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. }) && !FailedRequest::of(error).lacks_bucket()
}
