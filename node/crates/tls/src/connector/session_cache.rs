//! Sessions with servers that can be resumed.
//!
//! A resumed session is not verified again, so what the full handshake has shown is kept with it:
//! a session is stored together with the verifier that judged its certificate, and whoever takes
//! the session takes the verifier. No two handshakes under way have the same one: a connection
//! stores one session at most, and only when its own handshake is over.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use parking_lot::Mutex;
use rustls::NamedGroup;
use rustls::client::{ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls_pki_types::ServerName;

use super::verify::Verifier;

/// Servers of which sessions are kept.
const SERVERS_MAX: usize = 1024;
/// Sessions of one server.
const SESSIONS_MAX: usize = 4;
/// What a certificate was worth is believed for so long.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// Whose session it is: the connector that made it, so its settings and policy, and the server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) connector: u64,
    /// It had to prove chain and name.
    pub(super) pkix: bool,
    pub(super) name: ServerName<'static>,
    pub(super) address: SocketAddr,
}

/// A session of either version.
enum Session {
    Tls12(Box<Tls12ClientSessionValue>),
    Tls13(Box<Tls13ClientSessionValue>),
}

/// A session with the verifier that judged it.
pub(super) struct Stored {
    session: Session,
    /// The group that the server wants, so that it need not ask again.
    group: Option<NamedGroup>,
    verifier: Arc<Verifier>,
    /// When its certificate was verified.
    pub(super) full_at: Instant,
}

/// What is known of a server.
enum Server {
    /// Newest last.
    Sessions(Vec<Stored>),
    /// A connection that was to resume a session failed at that time: for a while it is not tried
    /// again.
    Refuses(Instant),
}

impl Server {
    /// Drops what is too old; gives whether anything is left.
    fn expire(&mut self, now: Instant) -> bool {
        match self {
            Self::Refuses(at) => now < *at + AGE_MAX,
            Self::Sessions(sessions) => {
                sessions.retain(|stored| now < stored.full_at + AGE_MAX);
                !sessions.is_empty()
            }
        }
    }
}

/// All sessions of a node.
#[derive(Default)]
pub(super) struct Sessions {
    servers: Mutex<HashMap<Key, Server>>,
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").field("servers", &self.servers.lock().len()).finish()
    }
}

impl Sessions {
    /// A session to resume; it is taken out, since each is good once.
    pub(super) fn take(&self, key: &Key) -> Option<Stored> {
        let mut servers = self.servers.lock();
        let server = servers.get_mut(key)?;
        if !server.expire(monotonic()) {
            servers.remove(key);
            return None;
        }
        match server {
            Server::Refuses(_) => None,
            Server::Sessions(sessions) => sessions.pop(),
        }
    }

    fn put(&self, key: &Key, stored: Stored) {
        let mut servers = self.servers.lock();
        if servers.len() >= SERVERS_MAX && !servers.contains_key(key) {
            let now = monotonic();
            servers.retain(|_, server| server.expire(now));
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

    /// A connection that offered a session failed.
    fn refuse(&self, key: &Key) {
        let mut servers = self.servers.lock();
        if servers.len() < SERVERS_MAX || servers.contains_key(key) {
            servers.insert(key.clone(), Server::Refuses(monotonic()));
        }
    }

    pub(super) fn clear(&self) {
        self.servers.lock().clear();
    }
}

/// What one connection offers, and where its own session goes.
pub(super) struct Keeper {
    sessions: Arc<Sessions>,
    key: Key,
    verifier: Arc<Verifier>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    offered: Option<Session>,
    group: Option<NamedGroup>,
    /// When the certificate was last verified; none until the handshake is over.
    full_at: Option<Instant>,
    /// The session that waits for the end of the handshake.
    waiting: Option<Session>,
    stored: bool,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Keeper {
    /// For a connection that is judged by `verifier` and has nothing to offer.
    pub(super) fn new(sessions: Arc<Sessions>, key: Key, verifier: Arc<Verifier>) -> Self {
        let state = Mutex::new(State::default());
        Self { sessions, key, verifier, state }
    }

    /// For a connection that offers a session.
    pub(super) fn offering(sessions: Arc<Sessions>, key: Key, taken: Stored) -> Self {
        let Stored { session, group, verifier, .. } = taken;
        let state = State { offered: Some(session), group, ..State::default() };
        Self { sessions, key, verifier, state: Mutex::new(state) }
    }

    /// Who judges the server's certificate.
    pub(super) const fn verifier(&self) -> &Arc<Verifier> {
        &self.verifier
    }

    /// The handshake is over and its verdict was read: from now on the session may be taken by
    /// others.
    pub(super) fn settle(&self, full_at: Instant) {
        let mut state = self.state.lock();
        state.full_at = Some(full_at);
        if let Some(session) = state.waiting.take() {
            self.store(&mut state, session);
        }
    }

    /// The connection failed, maybe because of the session that was offered.
    pub(super) fn refuse(&self) {
        self.sessions.refuse(&self.key);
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
        self.sessions.put(&self.key, Stored { session, group, verifier, full_at });
    }
}

impl ClientSessionStore for Keeper {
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
