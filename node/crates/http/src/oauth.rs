//! A node's cache of OAuth 2.0 access tokens for smart hosts.
//!
//! A token is fetched when it is first needed, and renewed in the background when it is used
//! shortly before it expires. There is at most one request at a time for each refresh token, since
//! a provider may replace the refresh token with every use. Requests run as tasks of their own, so
//! that a caller that gives up cannot lose the replacement.

mod grant;
mod refresh_token;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_config::model::smart_host::OAuth;
use convoy_config::settings::Server;
use convoy_dns::Resolve;
use sha2::{Digest as _, Sha256};
use tokio::sync::OwnedMutexGuard;
use zeroize::Zeroizing;

use self::refresh_token::RefreshToken;
use crate::client::HttpsClient;

/// How long before its expiry a token is renewed; at most half of its lifetime.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// How long before its expiry a token is last handed out; at most a quarter of its lifetime.
const USE_MARGIN: Duration = Duration::from_secs(30);
/// The pause after a failed request, or after a replacement token was rejected too. It keeps many
/// queues with the same settings from flooding the provider.
const PAUSE: Duration = Duration::from_secs(5);

/// An access token. It does not implement `Debug`, so that it cannot be logged by accident.
pub struct AccessToken {
    secret: Zeroizing<String>,
    renew_at: Instant,
    usable_until: Instant,
    /// For the replacement of a rejected token, the time until which it is not replaced in turn.
    kept_until: Option<Instant>,
    was_accepted: AtomicBool,
    is_retired: AtomicBool,
}

impl AccessToken {
    /// The token itself.
    #[must_use]
    pub const fn secret(&self) -> &Zeroizing<String> {
        &self.secret
    }

    /// Records that a server has accepted the token.
    pub fn accepted(&self) {
        self.was_accepted.store(true, Ordering::Relaxed);
    }

    /// Records that a server has refused the token after accepting it. The next caller gets
    /// another one, unless this token is itself a replacement that is seconds old.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    fn is_usable(&self, now: Instant) -> bool {
        let is_kept = self.kept_until.is_some_and(|until| now < until);
        now < self.usable_until && (is_kept || !self.is_retired.load(Ordering::Relaxed))
    }

    fn may_be_replaced(&self, now: Instant) -> bool {
        self.was_accepted.load(Ordering::Relaxed) || self.kept_until.is_none_or(|at| at <= now)
    }
}

/// An access token, or the reason why there is none. The reason contains no secret.
pub type TokenResult = Result<Arc<AccessToken>, String>;

/// The latest results for one set of settings.
#[derive(Default)]
struct Cached {
    token: Option<Arc<AccessToken>>,
    /// Whether the last token was discarded because a server rejected it.
    was_rejected: bool,
    /// The end of the pause after a failed request, and the reason of the failure.
    failure: Option<(Instant, String)>,
}

impl Cached {
    fn failure(&self, now: Instant) -> Option<&String> {
        self.failure.as_ref().filter(|(until, _)| now < *until).map(|(_, reason)| reason)
    }

    /// The result to hand out, or `None` if the caller must wait for a request.
    fn result(&self, now: Instant) -> Option<TokenResult> {
        let usable = self.token.clone().filter(|token| token.is_usable(now));
        usable.map(Ok).or_else(|| self.failure(now).cloned().map(Err))
    }

    fn is_due(&self, now: Instant) -> bool {
        self.failure(now).is_none() && self.token.as_ref().is_some_and(|old| old.renew_at <= now)
    }

    /// Discards a rejected token, unless another caller has already done so.
    fn discard(&mut self, rejected: &Arc<AccessToken>, now: Instant) {
        let is_current = |token: &mut Arc<AccessToken>| Arc::ptr_eq(token, rejected);
        if rejected.may_be_replaced(now) && self.token.take_if(is_current).is_some() {
            self.was_rejected = true;
        }
    }

    fn store(
        &mut self,
        secret: Zeroizing<String>,
        asked_at: Instant,
        life: Duration,
    ) -> Arc<AccessToken> {
        let is_retired = |old: &Arc<AccessToken>| old.is_retired.load(Ordering::Relaxed);
        let is_replacement = self.was_rejected || self.token.as_ref().is_some_and(is_retired);
        let token = Arc::new(AccessToken {
            secret,
            renew_at: asked_at + life - RENEWAL_MARGIN.min(life / 2),
            usable_until: asked_at + life - USE_MARGIN.min(life / 4),
            kept_until: is_replacement.then(|| monotonic() + PAUSE),
            was_accepted: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
        });
        *self = Self { token: Some(Arc::clone(&token)), ..Self::default() };
        token
    }
}

/// The state of all settings that have the same endpoint, client and configured refresh token.
#[derive(Default)]
struct Authorization {
    /// Locked for the duration of a request.
    refresh_token: Arc<tokio::sync::Mutex<RefreshToken>>,
    /// Keyed by a digest of the client secret and the scope.
    cached: HashMap<Digest, Arc<Mutex<Cached>>>,
}

type Digest = [u8; 32];

fn digest(parts: &[Option<&str>]) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part.unwrap_or_default());
        hash.update([0]);
    }
    hash.finalize().into()
}

/// The digest that identifies an [`Authorization`], also on disk.
fn authorization_id(oauth: &OAuth) -> Digest {
    let (host, path) = (oauth.token_url.authority(), &oauth.token_url.path);
    digest(&[Some(&host), Some(path), Some(&oauth.client_id), oauth.refresh_token.as_deref()])
}

/// The access tokens of a node. They outlast reloads, and there is one for each set of OAuth
/// settings that has been used since startup.
pub struct AccessTokens {
    web: Arc<HttpsClient>,
    authorizations: Mutex<HashMap<Digest, Authorization>>,
}

impl AccessTokens {
    /// Creates an empty cache that resolves the names of token endpoints with `dns`.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { web: Arc::new(HttpsClient::for_services(dns)), authorizations: Mutex::default() }
    }

    /// Returns a token for `oauth`. If a server has rejected a token, pass it as `rejected` to get
    /// another. The same token is returned if it is itself a replacement that is seconds old.
    ///
    /// # Errors
    ///
    /// Fails if there is no usable token and the endpoint issues none.
    pub async fn get(
        &self,
        oauth: &OAuth,
        server: &Server,
        rejected: Option<&Arc<AccessToken>>,
    ) -> TokenResult {
        let id = authorization_id(oauth);
        let (refresh_token, cached) = self.entry(id, oauth);
        let request = || TokenRequest {
            web: Arc::clone(&self.web),
            oauth: oauth.clone(),
            ca_file: server.https_ca_file.clone(),
            file: refresh_token::path(&server.spool, &id),
            cached: Arc::clone(&cached),
        };
        if let Some(rejected) = rejected {
            cached.lock().discard(rejected, monotonic());
        }
        let known = cached.lock().result(monotonic());
        if let Some(result) = known {
            if let Ok(lock) = refresh_token.try_lock_owned()
                && cached.lock().is_due(monotonic())
            {
                tokio::spawn(request().run(lock));
            }
            return result;
        }
        let lock = refresh_token.lock_owned().await;
        // Another caller's request may have ended in the meantime.
        let known = cached.lock().result(monotonic());
        match known {
            Some(result) => result,
            None => tokio::spawn(request().run(lock)).await.map_err(|error| error.to_string())?,
        }
    }

    fn entry(
        &self,
        id: Digest,
        oauth: &OAuth,
    ) -> (Arc<tokio::sync::Mutex<RefreshToken>>, Arc<Mutex<Cached>>) {
        let key = digest(&[oauth.client_secret.as_deref(), oauth.scope.as_deref()]);
        let mut all = self.authorizations.lock();
        let Authorization { refresh_token, cached } = all.entry(id).or_default();
        (Arc::clone(refresh_token), Arc::clone(cached.entry(key).or_default()))
    }
}

/// One request for a token, with everything that its task needs.
struct TokenRequest {
    web: Arc<HttpsClient>,
    oauth: OAuth,
    ca_file: Option<PathBuf>,
    /// Where a replacement of the refresh token is stored.
    file: PathBuf,
    cached: Arc<Mutex<Cached>>,
}

impl TokenRequest {
    async fn run(self, mut refresh_token: OwnedMutexGuard<RefreshToken>) -> TokenResult {
        let Self { web, oauth, ca_file, file, cached } = self;
        let current = refresh_token.current(&oauth, &file).await;
        let current = current.as_deref().map(String::as_str);
        let asked_at = monotonic();
        match grant::request(&web, &oauth, current, ca_file).await {
            Ok(granted) => {
                let is_new = |new: &Zeroizing<String>| current.is_some_and(|old| old != **new);
                if let Some(new) = granted.refresh_token.filter(is_new) {
                    refresh_token.replace(new, file).await;
                }
                Ok(cached.lock().store(granted.access_token, asked_at, granted.lifetime))
            }
            Err(why) => {
                let reason = format!("cannot get an OAuth token from {}: {why}", oauth.token_url);
                tracing::warn!("{reason}");
                cached.lock().failure = Some((monotonic() + PAUSE, reason.clone()));
                Err(reason)
            }
        }
    }
}

#[cfg(test)]
mod tests;
