//! An open SMTP connection. It belongs to one session at a time, and passes to a session of another
//! queue through `offers`.

pub(crate) mod driver;
pub(crate) mod offers;
pub(crate) mod raw_stream;
pub(crate) mod terms;
mod write_buffer;

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_dns::mx_cache::MX_CACHE_TTL;
use convoy_http::oauth::AccessToken;
use convoy_smtp::client::Event;
use convoy_tls::policy::{ConnectionSecurity, PolicyInput, ServerAuthentication, TlsRptResult};
use tokio::sync::watch;

use self::driver::Driver;
use self::terms::Terms;
use crate::bounded_map::BoundedMap;
use crate::limits::LimitSpec;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::QueueFailure;
use crate::route::nodes::NodePath;
use crate::schedule::next_connection::Preference;

/// Maximum number of domains cached per connection.
const DOMAINS_MAX: usize = 1000;

/// An open SMTP connection that is ready to send messages.
pub(crate) struct SmtpConnection {
    pub(crate) driver: Driver,
    /// `name (address)` of the server.
    pub(crate) mta: String,
    /// The server's host name, in lower case.
    pub(crate) host_name: String,
    /// How far the server has been authenticated.
    pub(crate) proof: ServerAuthentication,
    /// The rollup domains whose mail this connection is known to be able to carry.
    pub(crate) served: ServedDomains,
    pub(crate) host: SocketAddr,
    /// The source address, if one was chosen explicitly.
    pub(crate) source: Option<IpAddr>,
    /// The per-source and per-host limits under which the connection holds a slot.
    pub(crate) slot_limits: Vec<LimitSpec>,
    /// The actual local address, whether it was chosen explicitly or by the system.
    pub(crate) local: Option<IpAddr>,
    /// The connection details, shared with all results that are still being committed.
    pub(crate) path: Arc<DeliveryPath>,
    /// The security properties that decide which messages the connection may carry.
    pub(crate) protection: ConnectionSecurity,
    pub(crate) scope: ConnectionScope,
    /// The number of transactions that ended with a reply.
    pub(crate) transfers: u32,
    /// The number of transactions started.
    pub(crate) messages: u32,
    /// The number of recipients rejected.
    pub(crate) errors: u32,
    /// Becomes true when the source address is about to move, or the tunnel's node to stop.
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

impl SmtpConnection {
    /// Whether the connection must close after its current message, because of `leaving`.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.as_ref().is_some_and(|leaving| *leaving.borrow())
    }

    /// Sends QUIT if the protocol state allows it.
    pub(crate) async fn quit(&mut self) {
        if self.driver.client.may_quit() {
            self.driver.quit().await;
        }
    }

    /// Like [`Self::quit`], but waits no longer than `wait`. The caller must drop the connection.
    pub(crate) async fn quit_within(&mut self, wait: Duration) {
        let _unanswered = tokio::time::timeout(wait, self.quit()).await;
    }

    /// The next event, or `None` if the connection must close because of `leaving`.
    pub(crate) async fn event_or_leave(&mut self) -> Option<Event> {
        let Some(leaving) = &mut self.leaving else { return Some(self.driver.event().await) };
        tokio::select! {
            event = self.driver.event() => Some(event),
            // The watch's error is ignored, because a closed tunnel is reported as an event.
            Ok(_) = leaving.wait_for(|leaving| *leaving) => None,
            else => None,
        }
    }
}

/// What a connection was opened for, and what it may still be used for.
#[derive(Default)]
pub(crate) struct ConnectionScope {
    /// The preference with which the connection was opened, whether or not it could be met.
    pub(crate) preference: Option<Preference>,
    /// Whether the route has another host that is not known to fail.
    pub(crate) has_other_hosts: bool,
    /// Whether the connection was opened for a message that another host had failed to take.
    pub(crate) is_failover: bool,
    /// Whether the connection is closed after its current message.
    pub(crate) is_single_use: bool,
    /// The number of transactions in a row, up to the last one, that got a negative reply.
    pub(crate) refusals_in_a_row: u32,
    /// The recipient domains sent so far, if the server limits their number.
    pub(crate) domains: HashSet<String>,
    /// The OAuth token with which the session has authenticated.
    pub(crate) token: Option<Arc<AccessToken>>,
    /// Set if other queues may take over the connection while it is idle.
    pub(crate) shareable: Option<Shareable>,
    /// The nodes that the connection was opened with, unless delivery knows of no nodes.
    pub(crate) node_path: Option<NodePath>,
    /// The id of the latest hold that was known when that path was chosen.
    pub(crate) known_wave: u64,
    /// Counts the connection as open on that path.
    pub(crate) open_mark: Option<Arc<()>>,
    /// When the cluster last heard of a message that the connection has delivered.
    pub(crate) reported_at: Option<Instant>,
    /// Set if the current message's result makes the whole queue wait.
    pub(crate) queue_failure: Option<QueueFailure>,
}

/// The domains whose mail a connection may carry, each with its TLS policy inputs and the entry's
/// expiry time.
#[derive(Default)]
pub(crate) struct ServedDomains(BoundedMap<String, (PolicyInput, Instant), DOMAINS_MAX>);

impl ServedDomains {
    pub(crate) fn get(&self, domain: &str) -> Option<PolicyInput> {
        let (situation, until) = self.0.get(domain)?;
        (monotonic() < *until).then_some(*situation)
    }

    pub(crate) fn put(&mut self, domain: &str, situation: PolicyInput) {
        self.0.insert(domain.to_owned(), (situation, monotonic() + MX_CACHE_TTL));
    }
}

/// What is known about a connection that may be shared.
pub(crate) struct Shareable {
    pub(crate) terms: Arc<Terms>,
    pub(crate) thread: ThreadId,
    pub(crate) opened_at: Instant,
    /// The connection's result for TLS reports, with its detail.
    pub(crate) tls_result: (TlsRptResult, String),
}

impl Shareable {
    /// Describes a connection that this thread has just opened. Returns `None` after a fallback to
    /// plaintext, since the next queue may succeed with TLS, and if the server limits the number of
    /// domains per connection.
    pub(crate) fn new(
        link: &SmtpConnection,
        terms: Terms,
        tls_result: (TlsRptResult, String),
    ) -> Option<Self> {
        let client = &link.driver.client;
        let is_tls_unused = link.path.tls.is_none() && client.extensions().starttls;
        let fell_back = client.skips_ehlo() || (is_tls_unused && terms.uses_starttls());
        (!fell_back && client.limits().recipient_domains.is_none()).then(|| Self {
            terms: Arc::new(terms),
            thread: thread::current().id(),
            opened_at: monotonic(),
            tls_result,
        })
    }
}
