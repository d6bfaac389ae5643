//! Tests whether a message or an SMTP reply falls under a *wave*: a hold on mail that a receiver, a
//! node or a source address has begun to fail.

use std::fmt;

use crate::waves::{EndCause, Fault, ReplyKind, Wave, WaveScope, WaveState};

/// How long a hold stays armed after its end. Outages return within minutes or a few hours.
const ARMED_MS: u64 = 3 * 3_600_000;

fn selects(own: &str, other: &str) -> bool {
    own.is_empty() || own == other
}

impl WaveScope {
    /// Whether the scope names `provider`, and has some mail of `tenant` to `domain` in its queues.
    #[must_use]
    pub fn contains(&self, provider: &str, domain: &str, tenant: &str) -> bool {
        self.provider == provider
            && selects(&self.domain, domain)
            && self.tenant.as_ref().is_none_or(|own| own == tenant)
    }

    /// Whether the scope is a node or a source address.
    #[must_use]
    pub const fn is_origin(&self) -> bool {
        self.node != 0 || !self.source.is_empty()
    }

    /// The parent of the recipients' domain.
    #[must_use]
    pub fn parent(&self) -> &str {
        self.domain.split_once('.').map_or("", |(_, parent)| parent)
    }

    /// Whether the scope has `mail`, as far as its envelope tells.
    #[must_use]
    pub fn has_envelope(&self, mail: &Self) -> bool {
        !self.is_origin()
            && selects(&self.provider, &mail.provider)
            && selects(&self.domain, &mail.domain)
            && selects(&self.zone, mail.parent())
            && selects(&self.sender, &mail.sender)
            && selects(&self.job, &mail.job)
            && (self.tenant.is_none() || self.tenant == mail.tenant)
    }

    /// Whether the scope has mail that takes the path of `mail`.
    #[must_use]
    pub fn has_path(&self, mail: &Self) -> bool {
        !self.is_origin()
            && selects(&self.provider, &mail.provider)
            && selects(&self.route, &mail.route)
            && selects(&self.server, &mail.server)
            && selects(&self.host, &mail.host)
    }
}

impl fmt::Display for WaveScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = if self.node == 0 { String::new() } else { format!("n{}", self.node) };
        let domain = if self.domain == self.provider { "" } else { &self.domain };
        let parts = [
            ("", domain),
            (if domain.is_empty() { "" } else { "at " }, &self.provider),
            ("domains in ", &self.zone),
            ("server ", &self.server),
            ("server ", &self.host),
            ("through ", &self.route),
            ("from ", &self.source),
            (if self.source.is_empty() { "from " } else { "on " }, &node),
            ("from ", &self.sender),
            ("in job ", &self.job),
            ("for tenant ", self.tenant.as_deref().unwrap_or_default()),
        ];
        let named = parts.iter().filter(|(_, name)| !name.is_empty());
        let words: Vec<_> = named.map(|(label, name)| format!("{label}{name}")).collect();
        let has_receiver = parts[..5].iter().any(|(_, name)| !name.is_empty());
        write!(f, "{}{}", if has_receiver { "" } else { "all receivers " }, words.join(" "))
    }
}

impl Wave {
    /// The domain part of the names of the wave's queues; empty if it may have any queue.
    #[must_use]
    pub fn provider(&self) -> &str {
        self.scope.as_ref().map_or("", |scope| &scope.provider)
    }

    /// See [`WaveScope::contains`].
    #[must_use]
    pub fn covers(&self, provider: &str, domain: &str, tenant: &str) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.contains(provider, domain, tenant))
    }

    /// Whether `mail` is in the wave's scope.
    #[must_use]
    pub fn has_mail(&self, mail: &WaveScope) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.has_envelope(mail) && scope.has_path(mail))
    }

    /// The scope, if it is a node or a source address.
    #[must_use]
    pub fn origin(&self) -> Option<&WaveScope> {
        self.scope.as_ref().filter(|scope| scope.is_origin())
    }

    /// Whether this node as a whole is held at this time.
    #[must_use]
    pub fn holds_node(&self, node: u64, now_ms: u64) -> bool {
        self.is_active(now_ms) && self.node() == Some(node) && self.provider().is_empty()
    }

    /// The node, if the wave is about one and not about a source address.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        self.origin().filter(|it| it.source.is_empty()).map(|it| it.node)
    }

    /// Whether the wave is about the origin of `mail`, which the node `leader` has signed.
    #[must_use]
    pub fn has_origin(&self, mail: &WaveScope, leader: u64) -> bool {
        self.origin().is_some_and(|it| {
            let is_exit = it.source == mail.source && [0, mail.node].contains(&it.node);
            let is_leader = self.node() == Some(leader) && it.provider.is_empty();
            is_leader || is_exit && selects(&it.provider, &mail.provider)
        })
    }

    /// When the wave has ended or will expire.
    #[must_use]
    pub const fn end(&self) -> u64 {
        if self.ended_at == 0 { self.ends_at } else { self.ended_at }
    }

    /// Whether the wave has ended, and opens again on little evidence. Mail never waits beyond the
    /// wave's first expiry.
    #[must_use]
    pub fn is_armed(&self, now_ms: u64) -> bool {
        let may_return = match self.origin() {
            Some(_) => !self.is_trial && self.end_cause() != EndCause::Outage,
            None => {
                self.state() == WaveState::Recovered
                    && now_ms < self.ends_at
                    && (!self.is_manual() || self.end_cause() == EndCause::Released)
            }
        };
        may_return && !self.is_active(now_ms) && now_ms < self.end().saturating_add(ARMED_MS)
    }

    /// The wave after it has ended early.
    #[must_use]
    pub fn recovered(&self, cause: EndCause, now_ms: u64) -> Self {
        let (state, end_cause) = (WaveState::Recovered.into(), cause.into());
        Self { state, end_cause, ended_at: now_ms, refuses_all: false, ..self.clone() }
    }

    /// Whether the wave holds mail at this time.
    #[must_use]
    pub fn is_active(&self, now_ms: u64) -> bool {
        self.state() == WaveState::Active && now_ms < self.ends_at
    }

    /// Whether an operator has begun the wave.
    #[must_use]
    pub const fn is_manual(&self) -> bool {
        !self.text.is_empty()
    }

    /// Whether `reply` has the operator's text. Every reply does if the wave was recognised.
    #[must_use]
    pub fn has_text(&self, reply: &str) -> bool {
        !self.is_manual() || reply.to_lowercase().contains(&self.text)
    }

    /// Whether a reply is one of the wave's. Each receiver has its own code for a fault of ours.
    #[must_use]
    pub fn has_reply(&self, kind: &ReplyKind, reply: &str) -> bool {
        let is_alike =
            |own: &ReplyKind| match self.fault() == Fault::Sender || self.origin().is_some() {
                true => own.cause == kind.cause,
                false => own == kind,
            };
        if self.is_manual() { self.has_text(reply) } else { self.kinds.iter().any(is_alike) }
    }
}
