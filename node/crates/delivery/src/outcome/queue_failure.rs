//! A failure that concerns a whole queue: its verdict, and what it does to the queue's messages.

use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_config::settings::BounceUponNoMx;
use convoy_dns::mx_route::RouteError;
use convoy_message::{Class, Outcome, Reason, Status};

use super::judge::Verdict;

#[derive(Clone, Debug)]
pub(crate) struct QueueFailure {
    pub(crate) kind: FailureKind,
    pub(crate) verdict: Box<Verdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The queue is retried according to `retry-after`.
    Retry,
    /// No source address of the hosts' family exists or is on a live node, or no proxy accepts
    /// connections. The queue waits for `retry-after` or until one is available.
    NoSource,
    /// The queue is retried according to `retry-after-dns-error`.
    RetryDns,
    /// A reply pattern deferred the queue: it waits for `retry-after` even if its other sessions
    /// are working.
    Defer,
    /// A reply pattern bounced the queue: all messages bounce, including those that are not yet
    /// due.
    BounceQueue,
    /// Messages of at least this age bounce; the others are retried according to `retry-after`.
    Bounce(Duration),
}

/// A bounce applies to all due messages, and a deferral lets the queue wait.
impl From<Verdict> for QueueFailure {
    fn from(verdict: Verdict) -> Self {
        let bounces = verdict.outcome.class == Class::Bounced;
        Self::new(
            if bounces { FailureKind::Bounce(Duration::ZERO) } else { FailureKind::Retry },
            verdict,
        )
    }
}

impl QueueFailure {
    pub(crate) fn new(kind: FailureKind, verdict: impl Into<Verdict>) -> Self {
        Self { kind, verdict: Box::new(verdict.into()) }
    }

    /// A temporary failure without a reply.
    pub(crate) fn deferred(status: Status, text: impl Into<String>) -> Self {
        Verdict::local(Class::Deferred, status, text).into()
    }

    /// The failure to find a route to a domain.
    pub(crate) fn of_route(error: &RouteError, settings: &DomainSettings) -> Self {
        let failure = |kind, status: Status| {
            let class = if status.0 == 5 { Class::Bounced } else { Class::Deferred };
            Self::new(kind, Verdict::local(class, status, error.to_string()))
        };
        let at_once = FailureKind::Bounce(Duration::ZERO);
        match error {
            RouteError::NoSuchDomain => {
                let mut failure = failure(at_once, Status(5, 1, 2));
                failure.verdict.explain(Reason::NoSuchDomain);
                failure
            }
            RouteError::NullMx => failure(at_once, Status(5, 1, 10)),
            RouteError::Loop => failure(at_once, Status(5, 4, 6)),
            RouteError::NoMx => match settings.bounce_upon_no_mx {
                BounceUponNoMx::Always => failure(at_once, Status(5, 4, 4)),
                BounceUponNoMx::After(age) => failure(FailureKind::Bounce(age), Status(5, 4, 4)),
                BounceUponNoMx::Never => failure(FailureKind::Retry, Status(4, 4, 4)),
            },
            RouteError::Temporary(_) => failure(FailureKind::RetryDns, Status(4, 4, 3)),
        }
    }

    pub(crate) fn outcome(&self) -> &Outcome {
        &self.verdict.outcome
    }

    /// Whether the host or the route refuses mail permanently, without a pattern saying so.
    pub(crate) const fn bounces(&self) -> bool {
        matches!(self.kind, FailureKind::Bounce(_))
    }

    /// Whether every message bounces, regardless of its age.
    pub(crate) fn bounces_all(&self) -> bool {
        [FailureKind::Bounce(Duration::ZERO), FailureKind::BounceQueue].contains(&self.kind)
    }

    /// Whether a reply pattern requested this failure, in which case it applies whatever state the
    /// queue is in.
    pub(crate) const fn is_from_pattern(&self) -> bool {
        matches!(self.kind, FailureKind::Defer | FailureKind::BounceQueue)
    }

    /// Lets the queue wait for `retry-after`, because the failure is in doubt.
    pub(crate) fn keep_waiting(&mut self) {
        self.kind = FailureKind::Retry;
        self.verdict.keep_waiting();
    }

    /// The verdict for the messages that stay in the queue.
    pub(crate) fn while_waiting(&self) -> Verdict {
        let mut verdict = (*self.verdict).clone();
        verdict.keep_waiting();
        verdict
    }

    /// The verdict for a single message of age `waited`, when the failure affects only that
    /// message.
    pub(crate) fn for_message(&self, waited: Duration) -> Verdict {
        let is_too_old = matches!(self.kind, FailureKind::Bounce(age) if waited >= age);
        if is_too_old || self.bounces_all() {
            (*self.verdict).clone()
        } else {
            self.while_waiting()
        }
    }
}
