//! Keeps using a token while its service is down.
//!
//! `object_store` renews a token about five minutes before it expires, and fails every request while it cannot.

use crate::base::locks::Mutex;
use futures_util::future::BoxFuture;
use object_store::{CredentialProvider, Result};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A token is used for this time after the library last gave it out. The store refuses one that expires earlier.
const KEPT_MAX: Duration = Duration::from_secs(300);
/// The longest wait for a renewal while there is a token. The renewal then continues in the background.
const WAIT_MAX: Duration = Duration::from_millis(500);

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

struct TokenCache<T> {
    provider: Provider<T>,
    last: Mutex<Option<(Arc<T>, Instant)>>,
}

struct CachedProvider<T> {
    cache: Arc<TokenCache<T>>,
    renewing: Arc<tokio::sync::Mutex<()>>,
}

pub fn cached<T: Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    let cache = Arc::new(TokenCache { provider: provider.clone(), last: Mutex::new(None) });
    Arc::new(CachedProvider { cache, renewing: Arc::default() })
}

impl<T> TokenCache<T> {
    async fn renew(&self) -> Result<Arc<T>> {
        let token = self.provider.get_credential().await?;
        *self.last.lock() = Some((token.clone(), Instant::now()));
        Ok(token)
    }
}

impl<T: Send + Sync + 'static> CachedProvider<T> {
    async fn token(&self) -> Result<Arc<T>> {
        let last = self.cache.last.lock().clone().filter(|(_, given)| given.elapsed() < KEPT_MAX);
        let Some((last, _)) = last else { return self.cache.renew().await };
        let Ok(turn) = self.renewing.clone().try_lock_owned() else { return Ok(last) };
        let cache = self.cache.clone();
        let renewal = tokio::spawn(async move {
            let _turn = turn;
            cache.renew().await
        });
        match timeout(WAIT_MAX, renewal).await {
            Ok(Ok(Ok(token))) => Ok(token),
            _ => Ok(last),
        }
    }
}

impl<T: Send + Sync + 'static> CredentialProvider for CachedProvider<T> {
    type Credential = T;

    fn get_credential<'a, 'future>(&'a self) -> BoxFuture<'future, Result<Arc<T>>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(self.token())
    }
}

impl<T> std::fmt::Debug for CachedProvider<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CachedProvider").finish_non_exhaustive()
    }
}
