//! Client-side TLS session cache for resumption.
//!
//! A resumed session is not verified again. Each session is therefore stored with the verifier that
//! holds the result of its full handshake, and a connection that resumes the session takes over
//! that verifier. Concurrent handshakes never share a verifier, because a connection stores at most
//! one session, and only after its own handshake has finished.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use rustls::NamedGroup;
use rustls::client::{ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls_pki_types::ServerName;

use super::verify::Verifier;

/// Maximum number of servers with cached sessions.
const SERVERS_MAX: usize = 8192;
/// Maximum number of cached sessions per server.
const SESSIONS_MAX: usize = 4;
/// How long a verification result may be reused through resumption.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// The cache key: the connector (and therefore its settings), the verification mode and the server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SessionKey {
    pub(super) connector: u64,
    /// Whether chain and name verification was mandatory.
    pub(super) pkix: bool,
    pub(super) name: ServerName<'static>,
    pub(super) address: SocketAddr,
}

/// A TLS 1.2 or TLS 1.3 session.
enum Session {
    Tls12(Box<Tls12ClientSessionValue>),
    Tls13(Box<Tls13ClientSessionValue>),
}

/// A cached session with the verifier of its full handshake.
pub(super) struct CachedSession {
    session: Session,
    /// The server's preferred key exchange group, which avoids a `HelloRetryRequest`.
    group: Option<NamedGroup>,
    verifier: Arc<Verifier>,
    /// The time at which the certificate was verified.
    pub(super) full_at: Instant,
}

/// The cache entry of one server.
enum Server {
    /// The cached sessions, newest last.
    Sessions(Vec<CachedSession>),
    /// A resumption attempt failed at this time, so resumption is suspended for a while.
    Suspended(Instant),
}

impl Server {
    /// Removes expired sessions. Returns whether the entry is still needed.
    fn expire(&mut self, now: Instant) -> bool {
        match self {
            Self::Suspended(at) => now < *at + AGE_MAX,
            Self::Sessions(sessions) => {
                sessions.retain(|stored| now < stored.full_at + AGE_MAX);
                !sessions.is_empty()
            }
        }
    }
}

/// Frees an eighth of a full cache, so that the scan is rare: expired entries first, then arbitrary
/// sessions.
fn make_room(servers: &mut HashMap<SessionKey, Server>) {
    let now = monotonic();
    servers.retain(|_, server| server.expire(now));
    let excess = servers.len().saturating_sub(SERVERS_MAX - SERVERS_MAX / 8);
    let sessions = servers.extract_if(|_, server| matches!(server, Server::Sessions(_)));
    sessions.take(excess).for_each(drop);
}

/// The node's cache of outbound TLS sessions.
#[derive(Default)]
pub(super) struct SessionCache {
    servers: Mutex<HashMap<SessionKey, Server>>,
}

impl fmt::Debug for SessionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").field("servers", &self.servers.lock().len()).finish()
    }
}

impl SessionCache {
    /// Removes and returns a session to resume. Each session is used only once.
    pub(super) fn take(&self, key: &SessionKey) -> Option<CachedSession> {
        let mut servers = self.servers.lock();
        let server = servers.get_mut(key)?;
        if !server.expire(monotonic()) {
            servers.remove(key);
            return None;
        }
        match server {
            Server::Suspended(_) => None,
            Server::Sessions(sessions) => sessions.pop(),
        }
    }

    fn put(&self, key: &SessionKey, stored: CachedSession) {
        let mut servers = self.servers.lock();
        if servers.len() >= SERVERS_MAX && !servers.contains_key(key) {
            make_room(&mut servers);
            if servers.len() >= SERVERS_MAX {
                return;
            }
        }
        let new = || Server::Sessions(Vec::new());
        if let Server::Sessions(sessions) = servers.entry(key.clone()).or_insert_with(new) {
            if sessions.len() >= SESSIONS_MAX {
                sessions.remove(0);
            }
            sessions.push(stored);
        }
    }

    /// Suspends resumption with a server after a connection that offered a session has failed.
    fn suspend(&self, key: &SessionKey) {
        let mut servers = self.servers.lock();
        if servers.len() < SERVERS_MAX || servers.contains_key(key) {
            servers.insert(key.clone(), Server::Suspended(monotonic()));
        }
    }

    pub(super) fn clear(&self) {
        self.servers.lock().clear();
    }
}

/// The rustls session store of a single connection. It supplies the offered session and moves the
/// new one into the shared cache.
pub(super) struct ConnectionSessionStore {
    sessions: Arc<SessionCache>,
    key: SessionKey,
    verifier: Arc<Verifier>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    offered: Option<Session>,
    group: Option<NamedGroup>,
    /// The time at which the certificate was last verified; `None` until the handshake has
    /// finished.
    full_at: Option<Instant>,
    /// A new session that is held back until the handshake has finished.
    waiting: Option<Session>,
    stored: bool,
}

impl fmt::Debug for ConnectionSessionStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").field("key", &self.key).finish_non_exhaustive()
    }
}

impl ConnectionSessionStore {
    /// Creates the store for a connection that has no session to offer.
    pub(super) fn new(
        sessions: Arc<SessionCache>,
        key: SessionKey,
        verifier: Arc<Verifier>,
    ) -> Self {
        let state = Mutex::new(State::default());
        Self { sessions, key, verifier, state }
    }

    /// Creates the store for a connection that offers a cached session.
    pub(super) fn offering(
        sessions: Arc<SessionCache>,
        key: SessionKey,
        taken: CachedSession,
    ) -> Self {
        let CachedSession { session, group, verifier, .. } = taken;
        let state = State { offered: Some(session), group, ..State::default() };
        Self { sessions, key, verifier, state: Mutex::new(state) }
    }

    /// The verifier for the server's certificate.
    pub(super) const fn verifier(&self) -> &Arc<Verifier> {
        &self.verifier
    }

    /// Records that the handshake has finished and that the caller has read the verification
    /// result. From now on, other connections may take this connection's session from the cache,
    /// together with its verifier.
    pub(super) fn handshake_finished(&self, full_at: Instant) {
        let mut state = self.state.lock();
        state.full_at = Some(full_at);
        if let Some(session) = state.waiting.take() {
            self.store(&mut state, session);
        }
    }

    /// Reports that the connection failed, possibly because of the offered session.
    pub(super) fn suspend_resumption(&self) {
        self.sessions.suspend(&self.key);
    }

    fn keep(&self, session: Session) {
        let mut state = self.state.lock();
        if state.full_at.is_some() {
            self.store(&mut state, session);
        } else {
            state.waiting = Some(session);
        }
    }

    fn store(&self, state: &mut State, session: Session) {
        let Some(full_at) = state.full_at.filter(|_| !state.stored) else { return };
        state.stored = true;
        let (group, verifier) = (state.group, Arc::clone(&self.verifier));
        self.sessions.put(&self.key, CachedSession { session, group, verifier, full_at });
    }
}

impl ClientSessionStore for ConnectionSessionStore {
    fn set_kx_hint(&self, _: ServerName<'static>, group: NamedGroup) {
        self.state.lock().group = Some(group);
    }

    fn kx_hint(&self, _: &ServerName<'_>) -> Option<NamedGroup> {
        self.state.lock().group
    }

    fn set_tls12_session(&self, _: ServerName<'static>, value: Tls12ClientSessionValue) {
        self.keep(Session::Tls12(Box::new(value)));
    }

    fn tls12_session(&self, _: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        match &self.state.lock().offered {
            Some(Session::Tls12(value)) => Some((**value).clone()),
            Some(Session::Tls13(_)) | None => None,
        }
    }

    fn remove_tls12_session(&self, _: &ServerName<'static>) {
        self.state.lock().offered = None;
    }

    fn insert_tls13_ticket(&self, _: ServerName<'static>, value: Tls13ClientSessionValue) {
        self.keep(Session::Tls13(Box::new(value)));
    }

    fn take_tls13_ticket(&self, _: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        let mut state = self.state.lock();
        match state.offered.take() {
            Some(Session::Tls13(value)) => Some(*value),
            other => {
                state.offered = other;
                None
            }
        }
    }
}
