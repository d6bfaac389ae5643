//! Which mail and which replies belong to a wave of refusals.

use std::fmt;

use crate::waves::{ReplyKind, Wave, WaveScope, WaveState};

impl WaveScope {
    /// Whether the scope has the mail of `tenant` to `domain` in the queues of `provider`.
    #[must_use]
    pub fn contains(&self, provider: &str, domain: &str, tenant: &str) -> bool {
        self.provider == provider
            && (self.domain.is_empty() || self.domain == domain)
            && self.tenant.as_ref().is_none_or(|own| own == tenant)
    }
}

impl fmt::Display for WaveScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.domain.is_empty() && self.domain != self.provider {
            write!(f, "{} at ", self.domain)?;
        }
        f.write_str(&self.provider)?;
        match self.tenant.as_deref() {
            None | Some("") => Ok(()),
            Some(tenant) => write!(f, " for tenant {tenant}"),
        }
    }
}

impl Wave {
    /// The domain part of the names of the wave's queues.
    #[must_use]
    pub fn provider(&self) -> &str {
        self.scope.as_ref().map_or("", |scope| &scope.provider)
    }

    /// See [`WaveScope::contains`].
    #[must_use]
    pub fn covers(&self, provider: &str, domain: &str, tenant: &str) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.contains(provider, domain, tenant))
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

    /// Whether a reply is one of the wave's.
    #[must_use]
    pub fn has_reply(&self, kind: &ReplyKind, reply: &str) -> bool {
        if self.is_manual() { self.has_text(reply) } else { self.kinds.contains(kind) }
    }
}
