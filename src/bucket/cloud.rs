//! S3, Google Cloud Storage and Azure, through the crate `object_store`.
//!
//! Its futures run in a thread of their own, so that a caller may be inside of another runtime. Its retries are off,
//! because a repeated `create` would find its own object.

use crate::bucket::ObjectStore;
use crate::remote::RemoteError;
use futures_util::{StreamExt, TryStreamExt};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Error, GetOptions, PutMode, RetryConfig};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

struct Cloud<S> {
    store: Arc<S>,
    /// Empty, or it ends with `/`.
    prefix: String,
    runtime: tokio::runtime::Handle,
    /// Dropping it ends the thread.
    _stop: tokio::sync::oneshot::Sender<()>,
}

fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

#[cfg(feature = "backup-s3")]
pub(super) fn s3(bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(no_retries());
    let endpoint = builder.get_config_value(&Key::S3Endpoint).or(builder.get_config_value(&Key::Endpoint));
    if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
        builder = builder.with_allow_http(true);
    }
    start(builder.build(), prefix, "AWS_")
}

#[cfg(feature = "backup-gcs")]
pub(super) fn gcs(bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    let builder = object_store::gcp::GoogleCloudStorageBuilder::from_env();
    start(builder.with_bucket_name(bucket).with_retry(no_retries()).build(), prefix, "GOOGLE_")
}

#[cfg(feature = "backup-azure")]
pub(super) fn azure(container: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    let builder = object_store::azure::MicrosoftAzureBuilder::from_env();
    start(builder.with_container_name(container).with_retry(no_retries()).build(), prefix, "AZURE_")
}

fn start<S: object_store::ObjectStore + PaginatedListStore>(
    built: Result<S, Error>,
    prefix: &str,
    variables: &str,
) -> Result<Arc<dyn ObjectStore>, RemoteError> {
    // The library's text may repeat the value of a variable.
    let wrong = |_| RemoteError::Url(format!("the variables {variables}* are incomplete or wrong; check them"));
    let store = Arc::new(built.map_err(wrong)?);
    Path::parse(prefix).map_err(|_| RemoteError::Url("a prefix has no empty parts, and no `.` or `..`".into()))?;
    let failed = |e: io::Error| RemoteError::Url(format!("the thread for the bucket does not start: {e}"));
    let (_stop, stopped) = tokio::sync::oneshot::channel();
    let (send, started) = std::sync::mpsc::sync_channel(1);
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) if send.send(Ok(runtime.handle().clone())).is_ok() => drop(runtime.block_on(stopped)),
        other => drop(send.send(other.map(|runtime| runtime.handle().clone()))),
    };
    std::thread::Builder::new().name("quorate-bucket".into()).spawn(run).map_err(failed)?;
    let runtime = started.recv().map_err(io::Error::other).flatten().map_err(failed)?;
    let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    Ok(Arc::new(Cloud { store, prefix, runtime, _stop }))
}

impl<S> Cloud<S> {
    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|_| ErrorKind::InvalidInput.into())
    }

    /// Each request has the library's time limit, 30 s by default.
    fn wait<T: Send + 'static>(&self, call: impl Future<Output = Result<T, Error>> + Send + 'static) -> io::Result<T> {
        let (send, answer) = std::sync::mpsc::sync_channel(1);
        self.runtime.spawn(async move { drop(send.send(call.await)) });
        answer.recv().map_err(|_| io::Error::other("the request was dropped"))?.map_err(|e| without_secrets(&e))
    }
}

impl<S: object_store::ObjectStore + PaginatedListStore> ObjectStore for Cloud<S> {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let (store, path, bytes) = (self.store.clone(), self.path(name)?, bytes.to_vec());
        self.wait(async move {
            match store.put_opts(&path, bytes.into(), PutMode::Create.into()).await {
                Err(Error::AlreadyExists { .. }) => Ok(false),
                other => other.map(|_| true),
            }
        })
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let (store, path) = (self.store.clone(), self.path(name)?);
        self.wait(async move {
            match store.get_opts(&path, GetOptions { range: Some(range.into()), ..GetOptions::default() }).await {
                Err(Error::NotFound { .. }) => Ok(None),
                // The object ends before the range: it is empty, or was cut.
                Err(e) if e.to_string().contains("status code: 416") => Ok(Some(Vec::new())),
                other => Ok(Some(other?.bytes().await?.into())),
            }
        })
    }

    fn list(&self, prefix: &str, after: &str, most: usize) -> io::Result<Vec<(String, u64)>> {
        let (store, own, prefix) = (self.store.clone(), self.prefix.len(), format!("{}{prefix}", self.prefix));
        let offset = (!after.is_empty()).then(|| format!("{}{after}", self.prefix));
        self.wait(async move {
            let (mut found, mut page_token) = (Vec::new(), None);
            loop {
                let (offset, max_keys) = (offset.clone().filter(|_| page_token.is_none()), Some(most - found.len()));
                let options = PaginatedListOptions { offset, max_keys, page_token, ..Default::default() };
                let page = store.list_paginated(Some(&prefix), options).await?;
                let objects = page.result.objects.iter();
                found.extend(objects.filter_map(|o| Some((o.location.as_ref().get(own..)?.to_string(), o.size))));
                page_token = page.page_token;
                if page_token.is_none() || found.len() >= most {
                    found.truncate(most);
                    return Ok(found);
                }
            }
        })
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        let (store, paths) = (self.store.clone(), names.iter().map(|name| self.path(name)));
        let paths = futures_util::stream::iter(paths.collect::<io::Result<Vec<_>>>()?).map(Ok).boxed();
        self.wait(async move {
            let is_wrong = |result: &Result<_, _>| std::future::ready(!matches!(result, Err(Error::NotFound { .. })));
            store.delete_stream(paths).filter(is_wrong).try_collect::<Vec<_>>().await.map(drop)
        })
    }
}

/// The status, the server's code and the system's error. The rest may hold a key's id, a signature or a token.
fn without_secrets(error: &Error) -> io::Error {
    let text = error.to_string();
    let word = |after: &str| {
        let word: String = text.split_once(after)?.1.chars().take_while(char::is_ascii_alphanumeric).take(40).collect();
        Some(word)
    };
    let (status, code) = (word("status code: "), word("<Code>"));
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |e| e.source());
    let system = causes.filter_map(|e| e.downcast_ref::<io::Error>()).last().map(|e| e.kind().to_string());
    let timed_out = text.contains("timed out").then(|| "timed out; a slow link needs AWS_TIMEOUT or the like".into());
    let kind = match status.as_deref() {
        Some("401" | "403") => ErrorKind::PermissionDenied,
        Some("404") => ErrorKind::NotFound,
        Some("501") => ErrorKind::Unsupported,
        _ if text.contains("redirect") => return io::Error::new(ErrorKind::InvalidInput, "it lies in another region"),
        _ => ErrorKind::Other,
    };
    let parts = [status.map(|status| format!("status {status}")), code, timed_out.or(system)];
    let why = parts.into_iter().flatten().reduce(|a, b| format!("{a}, {b}"));
    io::Error::new(kind, why.unwrap_or_else(|| "no answer of the store or of its source of credentials".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_status_and_code_and_nothing_else() {
        let text = "GET https://a/b?sig=SECRET: Server returned non-2xx status code: 403 Forbidden: \
                    <Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>SECRET</AWSAccessKeyId></Error>";
        let error = without_secrets(&Error::Generic { store: "S3", source: text.into() });
        assert_eq!(
            (error.kind(), &*error.to_string()),
            (ErrorKind::PermissionDenied, "status 403, InvalidAccessKeyId")
        );
    }
}
