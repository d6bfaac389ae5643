//! A cache of TLS configurations. Its entries expire, so that renewed certificates take effect.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;

/// TLS configurations of type `C`, by the settings `S` that they were built from.
pub(crate) struct TlsCache<S, C> {
    ttl: Duration,
    entries: Mutex<HashMap<S, (Instant, Arc<C>)>>,
}

impl<S: Clone + Eq + Hash + Send + 'static, C: Send + 'static> TlsCache<S, C> {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, entries: Mutex::default() }
    }

    /// The configuration for `settings`. `build` reads files, so it runs on a blocking thread.
    pub(crate) async fn get(
        &self,
        settings: &S,
        build: fn(&S) -> Result<C, String>,
    ) -> Result<Arc<C>, String> {
        let now = monotonic();
        self.entries.lock().retain(|_, (built, _)| now.duration_since(*built) < self.ttl);
        if let Some((_, known)) = self.entries.lock().get(settings) {
            return Ok(Arc::clone(known));
        }
        let owned = settings.clone();
        let built = tokio::task::spawn_blocking(move || build(&owned)).await;
        let built = Arc::new(built.map_err(|error| error.to_string())??);
        self.entries.lock().insert(settings.clone(), (now, Arc::clone(&built)));
        Ok(built)
    }
}
