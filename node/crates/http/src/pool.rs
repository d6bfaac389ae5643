//! The pool of idle HTTP connections.
//!
//! Some servers handle only one connection, or a few, at a time, and an idle connection blocks the
//! others there. The pool therefore keeps a connection only briefly, and closes its connections to
//! a server that keeps a new connection waiting.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::{self, Budget};
use convoy_base::serial::Mutex;
use convoy_config::settings::{ClientTls, Endpoint};
use convoy_dns::Resolve;
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use crate::connection::Connection;

/// Maximum number of idle connections, under a high open file limit.
const MAX_IDLE: u32 = 64;

/// The time limits of a pool.
#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    /// How long a connection may be idle.
    pub(crate) idle: Duration,
    /// The age from which a connection is not reused, so that new DNS answers and certificates take
    /// effect, and other nodes get their turn at a server that handles one connection at a time.
    pub(crate) age: Duration,
    /// How long a new connection may wait for its server before the idle ones are closed.
    pub(crate) stall: Duration,
}

impl Timeouts {
    pub(crate) const DEFAULT: Self = Self {
        idle: Duration::from_secs(2),
        age: Duration::from_secs(10),
        stall: Duration::from_millis(100),
    };
}

/// A host and port.
pub(crate) type Server = (String, u16);

pub(crate) fn server(to: &Endpoint) -> Server {
    (to.url.host.clone(), to.url.port)
}

/// Everything that determines where a connection leads and how both ends are authenticated.
pub(crate) struct Key {
    dns: Arc<dyn Resolve>,
    server: Server,
    /// `None` for plain HTTP.
    tls: Option<ClientTls>,
}

impl Key {
    pub(crate) fn new(dns: &Arc<dyn Resolve>, to: &Endpoint) -> Self {
        let tls = to.url.encrypted.then(|| to.tls.clone());
        Self { dns: Arc::clone(dns), server: server(to), tls }
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.dns, &other.dns) && self.server == other.server && self.tls == other.tls
    }
}

struct Idle {
    key: Key,
    connection: Connection,
    expires: Instant,
    /// The receiver belongs to the task that waits for the expiry. Dropping this ends the task.
    timer: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The connection that was used last is at the end.
    idle: Vec<Idle>,
    /// The server of each new connection that has waited for longer than [`Timeouts::stall`].
    stalled: Vec<Server>,
}

/// Idle connections. Their number is limited, but that of connections in use is not, so no request
/// waits for another.
pub(crate) struct Pool {
    timeouts: Timeouts,
    state: Mutex<State>,
}

impl Pool {
    pub(crate) fn new(timeouts: Timeouts) -> Arc<Self> {
        Arc::new(Self { timeouts, state: Mutex::default() })
    }

    /// The pool of this process. There is one, because the open file limit is per process, and
    /// because an idle connection of one client must be closed for another.
    pub(crate) fn shared() -> Arc<Self> {
        static SHARED: LazyLock<Arc<Pool>> = LazyLock::new(|| Pool::new(Timeouts::DEFAULT));
        Arc::clone(&SHARED)
    }

    /// Takes the most recently used connection for `key` that is still open.
    pub(crate) fn take(&self, key: &Key) -> Option<Connection> {
        loop {
            let mut state = self.state.lock();
            let position = state.idle.iter().rposition(|idle| idle.key == *key)?;
            let Idle { mut connection, expires, .. } = state.idle.remove(position);
            drop(state);
            if monotonic() < expires && connection.is_ready() {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose last exchange is complete, if it can be used again.
    pub(crate) fn put(self: &Arc<Self>, key: Key, mut connection: Connection) {
        if !connection.is_ready() {
            return;
        }
        let expires = (monotonic() + self.timeouts.idle).min(connection.opened + self.timeouts.age);
        let (timer, removed) = oneshot::channel();
        let mut state = self.state.lock();
        if state.stalled.contains(&key.server) {
            return;
        }
        state.idle.push(Idle { key, connection, expires, timer });
        if state.idle.len() > max_idle(descriptors::budget()) {
            state.idle.remove(0);
        }
        drop(state);
        let mut expiry = Expiry { pool: Arc::clone(self), removed };
        tokio::spawn(async move {
            let _expired = timeout_at(expires.into(), &mut expiry.removed).await;
            drop(expiry);
        });
    }

    /// Runs `work`, which opens a connection to `to` or makes its first exchange. If that stalls,
    /// the pool holds no connection to the same server until it ends.
    pub(crate) async fn prioritise<F: Future>(&self, to: &Server, work: F) -> F::Output {
        let mut work = pin!(work);
        if let Ok(output) = timeout(self.timeouts.stall, &mut work).await {
            return output;
        }
        let _stall = Stall::begin(self, to);
        work.await
    }
}

/// Idle connections count against the process reserve of the descriptor budget, which is a
/// sixteenth of the open file limit. They may use a quarter of it.
fn max_idle(budget: Option<Budget>) -> usize {
    budget.map_or(MAX_IDLE, |budget| (budget.limit() / 64).min(MAX_IDLE)) as usize
}

/// Closes an idle connection when dropped: at its expiry, or when the timer's runtime stops.
struct Expiry {
    pool: Arc<Pool>,
    removed: oneshot::Receiver<()>,
}

impl Drop for Expiry {
    fn drop(&mut self) {
        self.removed.close();
        self.pool.state.lock().idle.retain(|idle| !idle.timer.is_closed());
    }
}

/// Keeps the connections to a server out of the pool until it is dropped.
struct Stall<'a> {
    pool: &'a Pool,
    server: &'a Server,
}

impl<'a> Stall<'a> {
    fn begin(pool: &'a Pool, server: &'a Server) -> Self {
        let mut state = pool.state.lock();
        state.idle.retain(|idle| idle.key.server != *server);
        state.stalled.push(server.clone());
        Self { pool, server }
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        let stalled = &mut self.pool.state.lock().stalled;
        if let Some(position) = stalled.iter().position(|server| server == self.server) {
            stalled.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_idle_connections_follows_the_open_file_limit() {
        for (limit, expected) in [(128, 2), (1024, 16), (4096, 64), (u64::MAX, 64)] {
            assert_eq!(max_idle(Some(Budget::new(limit, 24))), expected, "{limit}");
        }
    }
}
