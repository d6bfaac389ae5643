//! The state of a connection that is being opened, shared by the stages route, connect and secure.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::clock::{Instant, monotonic};
use convoy_dns::happy_eyeballs::ATTEMPT_DELAY;
use convoy_dns::mx_route::Candidate;
use convoy_http::oauth::AccessToken;
use convoy_message::RequireTls;
use convoy_proto::text_codec::WHILE_CONNECTING;
use convoy_tls::connector::OfferedSession;
use convoy_tls::policy::{self, ConnectionSecurity, ServerAuthentication, TlsRptResult};
use convoy_tls::tlsrpt_event::TlsEvent;
use tokio::sync::watch;

use super::context::SessionContext;
use super::inconclusive;
use super::sending_node::SendingNode;
use super::source_ip::{NoSource, SourceSelector};
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::route::origin::Origin;
use crate::schedule::next_connection::Preference;
use crate::smtp_connection::driver::Driver;
use crate::smtp_connection::{ConnectionScope, ServedDomains, SmtpConnection};
use crate::tls::policy_lookup::HostTlsPolicy;
use crate::tls::stats::TlsObservation;

/// The requirements for a new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirements<'a> {
    /// The sender's TLS requirement.
    pub(crate) require: RequireTls,
    /// In a rollup queue, the domain whose mail the connection must carry.
    pub(crate) domain: Option<&'a str>,
    /// Whether the destination has already charged the connection to the rate limits, which it does
    /// once per session.
    pub(crate) is_counted: bool,
    /// What an earlier failure suggests doing differently.
    pub(crate) preference: Option<Preference>,
    /// Hosts that must not be used, because they have just failed to take the message.
    pub(crate) tried: &'a [SocketAddr],
}

impl Requirements<'_> {
    /// A session's first connection, for any message of the queue.
    pub(crate) const QUEUE: Self = Self { is_counted: true, ..Self::messages(RequireTls::Unasked) };

    /// An additional connection of a session, for messages with the given TLS requirement.
    pub(crate) const fn messages(require: RequireTls) -> Self {
        Self { require, domain: None, is_counted: false, preference: None, tried: &[] }
    }

    /// Whether another queue's connection will do: this is a session's first connection, and no
    /// failure has set a preference for it.
    pub(super) const fn may_take_over(&self) -> bool {
        self.is_counted && self.preference.is_none()
    }

    /// Whether the connection is like one that any other queue would open from its source address.
    pub(super) fn is_ordinary(&self) -> bool {
        let is_plain = |wish: Preference| wish.avoided.is_none() && wish.max_recipients.is_none();
        self.is_counted && self.preference.is_none_or(is_plain)
    }
}

impl SmtpConnection {
    /// Records that the connection can carry the domain for which it was opened.
    pub(super) fn serves(&mut self, purpose: Requirements<'_>) {
        if let (Some(domain), Some(situation)) = (purpose.domain, self.path.situation)
            && purpose.require == RequireTls::Unasked
        {
            self.served.put(domain, situation);
        }
    }
}

/// Why no session could be opened.
#[derive(Debug)]
pub(crate) enum OpenError {
    Failed {
        failure: QueueFailure,
        path: Box<DeliveryPath>,
        /// Whether the recipient domain's TLS policy caused the failure. Messages with
        /// `TLS-Required: no` may still be sent.
        by_domain: bool,
        /// The hosts that were tried.
        hosts: Vec<SocketAddr>,
    },
    /// The route lookup failed, or the domain has no route.
    NoRoute {
        failure: QueueFailure,
        path: Box<DeliveryPath>,
        /// Whether the lookup may have failed only because the TLS policy requires DNSSEC.
        by_domain: bool,
    },
    /// Limits allow no connection before `until`: either all source addresses are at their limits,
    /// or a host that could still be tried is at its own limit.
    Throttled { until: Instant },
}

impl OpenError {
    pub(super) fn parts(&mut self) -> Option<(&mut QueueFailure, &mut DeliveryPath)> {
        match self {
            Self::Failed { failure, path, .. } | Self::NoRoute { failure, path, .. } => {
                Some((failure, path))
            }
            Self::Throttled { .. } => None,
        }
    }

    /// Whether the recipient domain's TLS policy is the only obstacle.
    pub(crate) const fn is_domain_policy(&self) -> bool {
        match self {
            Self::Failed { by_domain, .. } | Self::NoRoute { by_domain, .. } => *by_domain,
            Self::Throttled { .. } => false,
        }
    }
}

/// Why no session could be opened with a host.
pub(crate) enum HostError {
    NoSource(NoSource),
    Failed(HostFailed),
}

/// The failure of an attempt at one host.
pub(crate) struct HostFailed {
    pub(crate) failure: QueueFailure,
    pub(crate) path: Box<DeliveryPath>,
    /// Whether the recipient domain's TLS policy caused the failure.
    pub(crate) by_domain: bool,
}

/// Why one connection attempt failed.
pub(crate) enum AttemptError {
    /// TLS failed, and the policy allows another attempt in plaintext.
    RetryInPlaintext(policy::PlaintextReason),
    /// A resumed session or the post-quantum key share may have caused the failure, so retry
    /// without.
    HandshakeAgain,
    /// EHLO failed, and the mail may be sent without extensions.
    RetryWithHelo,
    /// Authentication may succeed on a new connection, with another mechanism or token.
    LoginAgain,
    /// The tunnel broke, or the source address is leaving or gone. Another origin may work.
    Interrupted(String),
    Failed(QueueFailure),
    /// The recipient domain's TLS policy cannot be satisfied.
    DomainPolicy(QueueFailure),
}

/// A host that the TLS policy allows, with the ways to reach it.
pub(super) struct NextHop<'a> {
    pub(super) candidate: Candidate,
    pub(super) tls_policy: HostTlsPolicy,
    /// The origins from which the host can be reached, in the order in which they are tried.
    pub(super) origins: Result<VecDeque<Origin<'a>>, NoSource>,
    /// Whether the route has another host that is not known to fail.
    pub(super) has_other_hosts: bool,
}

/// The state of an attempt to open a session with one host.
pub(crate) struct HostAttempt<'a> {
    pub(super) session: &'a SessionContext,
    pub(super) sender: &'a SendingNode<'a>,
    pub(super) candidate: Candidate,
    pub(super) sources: SourceSelector<'a>,
    pub(super) transcript: &'a Arc<Transcript>,
    pub(super) path: DeliveryPath,
    pub(super) tls_policy: HostTlsPolicy,
    pub(super) leaving: Option<watch::Receiver<bool>>,
    /// The connection's source address.
    pub(super) local: Option<IpAddr>,
    /// How far the server was authenticated, whether or not the policy required it.
    pub(super) proof: ServerAuthentication,
    pub(super) observed: TlsObservation,
    /// The earlier TLS session that this connection resumes or tries to resume.
    pub(super) offered: Option<OfferedSession>,
    /// The TLS-RPT success event, to be reported once the server has replied inside TLS.
    pub(super) success: Option<TlsEvent>,
    /// The latest result for TLS reports, with its detail.
    pub(super) tls_result: (TlsRptResult, String),
    pub(super) began: Instant,
    /// A description of the TLS failure, if it is a lasting one. The host is added to the list of hosts
    /// with broken TLS once a plaintext connection succeeds.
    pub(super) broken: Option<String>,
    /// Whether connections begin with HELO, because EHLO has failed.
    pub(super) skips_ehlo: bool,
    /// Why connections stay in plaintext, once TLS has failed.
    pub(super) in_clear: Option<policy::PlaintextReason>,
    /// Whether the route has another host that is not known to fail.
    pub(super) has_other_hosts: bool,
    pub(super) login: LoginState,
    /// When the current connection attempt began, as long as the host has sent nothing.
    pub(super) silent_since: Option<Instant>,
    /// Whether the connection's latest event was a negative reply, which has been counted.
    pub(super) was_refused: bool,
}

impl<'a> HostAttempt<'a> {
    pub(crate) fn new(
        sender: &'a SendingNode<'a>,
        candidate: Candidate,
        choice: SourceSelector<'a>,
        transcript: &'a Arc<Transcript>,
        tls_policy: HostTlsPolicy,
        has_other_hosts: bool,
    ) -> Self {
        Self {
            session: sender.session,
            sender,
            candidate,
            sources: choice,
            transcript,
            path: smtp_path(),
            tls_policy,
            leaving: None,
            local: None,
            proof: ServerAuthentication::Clear,
            observed: TlsObservation::default(),
            offered: None,
            success: None,
            tls_result: (TlsRptResult::Nothing, String::new()),
            began: monotonic(),
            broken: None,
            skips_ehlo: false,
            in_clear: None,
            has_other_hosts,
            login: LoginState::default(),
            silent_since: None,
            was_refused: false,
        }
    }

    pub(crate) fn mta(&self) -> String {
        format!("{} ({})", self.candidate.host, self.candidate.address.ip())
    }

    /// The connection, once the server is ready for mail.
    pub(super) fn link(&self, driver: Driver, names: Vec<String>) -> SmtpConnection {
        let mut path = self.path.clone();
        path.esmtp = names.join(",");
        path.passes_dsn = driver.client.extensions().dsn && !self.session.settings.ignore_dsn;
        let node_path = self.sender.path_to(self.sources.origin(), self.candidate.address);
        let node_path = self.session.shared.routing.nodes().map(|_| node_path);
        (path.nodes, path.host_name) = (node_path, self.candidate.host.clone());
        let protection = ConnectionSecurity {
            authenticated: matches!(
                self.proof,
                ServerAuthentication::Chain | ServerAuthentication::Tlsa
            ),
            sound_route: self.tls_policy.situation.sound_route,
            offers: driver.client.extensions().require_tls && self.path.tls.is_some(),
        };
        SmtpConnection {
            driver,
            protection,
            mta: self.mta(),
            host_name: self.candidate.host.clone(),
            proof: self.proof,
            served: ServedDomains::default(),
            host: self.candidate.address,
            source: self.sources.address(),
            slot_limits: self.sources.slot_limits().to_vec(),
            local: self.local,
            path: Arc::new(path),
            scope: ConnectionScope {
                token: self.login.token.clone(),
                node_path,
                ..ConnectionScope::default()
            },
            transfers: 0,
            messages: 0,
            errors: 0,
            leaving: self.leaving.clone(),
        }
    }

    /// Records that the host is not silent, if it has sent anything.
    pub(super) fn note_answer(&mut self, driver: &Driver) {
        if driver.bytes_in > 0 {
            self.silent_since = None;
            self.session.shared.routing.silent_addresses.remove(self.candidate.address);
        }
    }

    /// Adds the attempt to the TLS statistics.
    pub(super) fn count_tls(&self, is_open: bool) {
        self.session.shared.tls.stats.opened(&self.session.queue.domain, &self.observed, is_open);
    }

    pub(super) fn ended(&self, failure: QueueFailure, by_domain: bool) -> HostError {
        let failure = self.with_host_name(failure);
        HostError::Failed(HostFailed { failure, path: Box::new(self.path.clone()), by_domain })
    }

    /// Adds the host's name to the outcome of a failure.
    pub(super) fn with_host_name(&self, mut failure: QueueFailure) -> QueueFailure {
        // The lack of a source address is not specific to any host.
        if failure.kind != FailureKind::NoSource {
            failure.verdict.outcome.mta = self.mta();
        }
        failure
    }

    /// Records the host's failure, releases its connection slots and returns its address.
    pub(crate) fn give_up(&mut self, failed: &HostFailed) -> SocketAddr {
        self.record_failure(&failed.failure);
        self.sources.release_slots();
        // This includes a host that accepts and never greets, and one that a proxy cannot reach.
        let now = monotonic();
        if self.silent_since.is_some_and(|since| since + ATTEMPT_DELAY <= now) {
            self.session.shared.routing.silent_addresses.insert(self.candidate.address, now);
        }
        self.candidate.address
    }

    /// Counts a negative reply, or a failure without one. Without a connection, a source address
    /// that the system chooses is not known yet, so it is looked up.
    pub(super) fn count_failure(&self, mut verdict: Verdict) {
        let source = self.local.or(self.sources.address());
        let source =
            source.or_else(|| self.sources.origin().address_towards(self.candidate.address));
        verdict.outcome.mta = self.mta();
        inconclusive::count_connection(self.session, source, verdict);
    }

    pub(super) fn record_failure(&self, failure: &QueueFailure) {
        let (what, mta) = (failure.verdict.text(), &failure.outcome().mta);
        let text = format!("{what}{WHILE_CONNECTING}{mta}");
        self.transcript.write(LineKind::Connection, &text);
        let status = &self.session.shared.observer.status;
        status.attempt_failed(&self.session.queue, None, Timestamp::now(), &text);
    }
}

/// What the earlier connections of an attempt have shown about authentication.
#[derive(Default)]
pub(crate) struct LoginState {
    pub(super) token: Option<Arc<AccessToken>>,
    /// Whether a rejected token has already been replaced.
    pub(super) is_replaced: bool,
    /// The number of mechanisms that have failed.
    pub(super) skipped: usize,
}

impl LoginState {
    /// Records that the session is open.
    pub(crate) fn succeeded(&self) {
        if let Some(token) = &self.token {
            token.accepted();
        }
    }
}

pub(crate) fn smtp_path() -> DeliveryPath {
    DeliveryPath { dlv_type: "smtp", ..DeliveryPath::default() }
}
