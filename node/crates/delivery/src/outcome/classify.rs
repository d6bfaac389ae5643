//! What a reply or a failure means: one pure table from the words of the protocol to an
//! [`Outcome`].

use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_config::model::smtp_patterns::{Course, ReplyPatterns};
use convoy_config::settings::BounceUponNoMx;
use convoy_dns::mx_route::RouteError;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Answer, Failure, Lack, Phase, Verdict};

use crate::backoff::reply_matcher::Order;

/// What a failure that concerns a queue as a whole does to its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QueueFailure {
    /// The queue waits by `retry-after`.
    Retry(Outcome),
    /// No source address exists on a node that is up, or no proxy takes connections: the queue
    /// waits by `retry-after` or until one does, and each of its messages is told so.
    NoSource(Outcome),
    /// The queue waits by `retry-after-dns-error`.
    RetryDns(Outcome),
    /// A reply asks for it: the queue waits by `retry-after`, although others of its sessions work.
    Defer(Outcome),
    /// A reply asks for it: everything bounces, what waits for a later time included.
    BounceQueue(Outcome),
    /// Messages bounce once they have waited for this long; the others wait by `retry-after`.
    Bounce {
        /// What is said about them.
        outcome: Outcome,
        /// Zero for all.
        after: Duration,
    },
}

impl QueueFailure {
    /// Does no message of the queue wait any longer?
    pub(crate) const fn bounces_all(&self) -> bool {
        match self {
            Self::Bounce { after, .. } => after.is_zero(),
            Self::BounceQueue(_) => true,
            Self::Retry(_) | Self::NoSource(_) | Self::RetryDns(_) | Self::Defer(_) => false,
        }
    }

    /// Did a reply ask for it, whatever else is known of the queue?
    pub(crate) const fn is_ordered(&self) -> bool {
        matches!(self, Self::Defer(_) | Self::BounceQueue(_))
    }

    /// The same about another outcome.
    pub(crate) fn map(self, change: impl FnOnce(Outcome) -> Outcome) -> Self {
        match self {
            Self::Retry(outcome) => Self::Retry(change(outcome)),
            Self::NoSource(outcome) => Self::NoSource(change(outcome)),
            Self::RetryDns(outcome) => Self::RetryDns(change(outcome)),
            Self::Defer(outcome) => Self::Defer(change(outcome)),
            Self::BounceQueue(outcome) => Self::BounceQueue(change(outcome)),
            Self::Bounce { outcome, after } => Self::Bounce { outcome: change(outcome), after },
        }
    }

    /// The outcome for messages that wait.
    pub(crate) fn while_waiting(&self) -> Outcome {
        let outcome = self.outcome().clone();
        let Status(_, subject, detail) = outcome.status;
        Outcome { class: Class::Deferred, status: Status(4, subject, detail), ..outcome }
    }

    /// The outcome for a message that has waited for so long, where the failure concerns it alone.
    pub(crate) fn for_message(&self, waited: Duration) -> Outcome {
        match self {
            Self::Bounce { outcome, after } if waited >= *after => outcome.clone(),
            Self::BounceQueue(outcome) => outcome.clone(),
            Self::Bounce { .. }
            | Self::Retry(_)
            | Self::NoSource(_)
            | Self::RetryDns(_)
            | Self::Defer(_) => self.while_waiting(),
        }
    }

    pub(crate) const fn outcome(&self) -> &Outcome {
        match self {
            Self::Retry(outcome)
            | Self::NoSource(outcome)
            | Self::RetryDns(outcome)
            | Self::Defer(outcome)
            | Self::BounceQueue(outcome)
            | Self::Bounce { outcome, .. } => outcome,
        }
    }
}

/// An outcome in our own words.
pub(crate) fn own(class: Class, status: Status, reason: impl Into<String>) -> Outcome {
    let (reply, mta) = (String::new(), String::new());
    Outcome { class, status, reply, reason: reason.into(), mta }
}

/// The outcome of a transaction for one recipient. `mta` is the server as `name (address)`.
pub(crate) fn recipient(verdict: &Verdict, mta: &str, settings: &DomainSettings) -> Outcome {
    let outcome = match verdict {
        Verdict::Accepted(answer) => replied(Class::Delivered, answer),
        Verdict::Refused { phase, answer } => refused(*phase, answer, settings),
        Verdict::Lacks(lack) => lacking(*lack),
        Verdict::Broken(failure) => broken(failure, settings),
    };
    Outcome { mta: mta.to_owned(), ..outcome }
}

/// What is said of mail that bounces because of what a server said of other mail.
pub(crate) const QUEUE_BOUNCED: &str = "queue bounced";

/// What a pattern makes of the answer that a recipient got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ruling {
    /// What the answer says.
    Stands,
    /// Nothing: another host is asked.
    Open,
    /// It bounces.
    Bounces(Outcome),
}

/// Looks the answer of a recipient up in the patterns of its queue.
pub(crate) fn ruling(verdict: &Verdict, patterns: &ReplyPatterns, mta: &str) -> Ruling {
    let (answer, of_rcpt) = match verdict {
        Verdict::Refused { phase, answer } => (answer, *phase == Phase::Rcpt),
        Verdict::Broken(Failure::ServiceClosed { answer, .. }) => (answer, false),
        Verdict::Accepted(_) | Verdict::Lacks(_) | Verdict::Broken(_) => return Ruling::Stands,
    };
    let Some(rule) = patterns.find(&answer.to_string()) else { return Ruling::Stands };
    let bounces = |what| {
        let reason = format!("{what} by smtp-pattern-list {}", patterns.name());
        let outcome = Outcome { reason, ..replied(Class::Bounced, answer) };
        Ruling::Bounces(Outcome { mta: mta.to_owned(), ..outcome })
    };
    match rule.actions.course {
        Some(Course::SkipMx) => Ruling::Open,
        Some(Course::BounceQueue) => bounces(QUEUE_BOUNCED),
        Some(Course::DeferQueue) | None => {
            let applies = rule.actions.bounce_rcpt && of_rcpt && answer.is_transient();
            if applies { bounces("bounced") } else { Ruling::Stands }
        }
    }
}

/// What a reply with a pattern asks of a session does to the host or the queue.
pub(crate) fn ordered(order: &Order, mta: &str) -> QueueFailure {
    let outcome = |class, what| {
        let reason = format!("{what} by {}", order.by);
        Outcome { mta: mta.to_owned(), reason, ..replied(class, &order.answer) }
    };
    match order.course {
        Course::SkipMx => QueueFailure::Retry(outcome(Class::Deferred, "skip of MX requested")),
        Course::DeferQueue => QueueFailure::Defer(outcome(Class::Deferred, "queue deferred")),
        Course::BounceQueue => QueueFailure::BounceQueue(outcome(Class::Bounced, QUEUE_BOUNCED)),
    }
}

/// What it does to a host that it takes mail only in TLS, and TLS fails.
pub(crate) fn refused_in_clear(answer: &Answer, mta: &str) -> QueueFailure {
    let reason = "TLS with it has failed".to_owned();
    let outcome = Outcome { mta: mta.to_owned(), reason, ..replied(Class::Deferred, answer) };
    QueueFailure::Retry(outcome)
}

fn replied(class: Class, answer: &Answer) -> Outcome {
    let digit = match class {
        Class::Delivered => 2,
        Class::Deferred => 4,
        Class::Bounced => 5,
    };
    let status = answer.enhanced.map_or(Status(digit, 0, 0), |e| Status(digit, e.1, e.2));
    Outcome { reply: answer.to_string(), ..own(class, status, "") }
}

fn refused(phase: Phase, answer: &Answer, settings: &DomainSettings) -> Outcome {
    if !answer.is_permanent() {
        return replied(Class::Deferred, answer);
    }
    let outcome = replied(Class::Bounced, answer);
    let invalid_mailbox = answer.code == 553
        && answer.enhanced.is_none()
        && phase == Phase::Rcpt
        && settings.smtp_553_means_invalid_mailbox;
    if invalid_mailbox { Outcome { status: Status(5, 1, 1), ..outcome } } else { outcome }
}

fn lacking(lack: Lack) -> Outcome {
    let (status, reason) = match lack {
        Lack::SmtpUtf8 => {
            let reason = "an address or the header needs SMTPUTF8 and the server lacks it";
            (Status(5, 6, 7), reason.to_owned())
        }
        Lack::RequireTls => (Status(5, 7, 30), "the server does not offer REQUIRETLS".to_owned()),
        Lack::Size { limit_bytes } => {
            (Status(5, 3, 4), format!("the server takes messages up to {limit_bytes} bytes"))
        }
    };
    own(Class::Bounced, status, reason)
}

/// A session that failed before the server decided.
fn broken(failure: &Failure, settings: &DomainSettings) -> Outcome {
    match failure {
        Failure::TimedOut(Phase::End) if settings.assume_delivery_upon_data_termination_timeout => {
            let reason = "no answer to the end of the message, delivery is assumed";
            own(Class::Delivered, Status(2, 0, 0), reason)
        }
        Failure::TimedOut(Phase::Body | Phase::End)
        | Failure::Closed { phase: Phase::Body | Phase::End, .. }
            if settings.bounce_upon_transfer_failure =>
        {
            own(Class::Bounced, Status(5, 4, 2), failure.to_string())
        }
        Failure::ServiceClosed { answer, .. } => service_closed(answer),
        Failure::Unexpected { .. } | Failure::Garbled { .. } => {
            own(Class::Deferred, Status(4, 5, 0), failure.to_string())
        }
        Failure::Closed { .. }
        | Failure::TimedOut(_)
        | Failure::Greeting(_)
        | Failure::Hello(_)
        | Failure::Login(_)
        | Failure::NoMechanism { .. }
        | Failure::Injected => own(Class::Deferred, Status(4, 4, 2), failure.to_string()),
    }
}

fn service_closed(answer: &Answer) -> Outcome {
    let outcome = replied(Class::Deferred, answer);
    let status = if answer.enhanced.is_some() { outcome.status } else { Status(4, 3, 2) };
    Outcome { status, ..outcome }
}

/// A session that failed before it could take a message.
pub(crate) fn session(failure: &Failure, mta: &str, settings: &DomainSettings) -> QueueFailure {
    let deferred = |status| own(Class::Deferred, status, failure.to_string());
    let outcome = match failure {
        Failure::Greeting(answer) if answer.is_permanent() && settings.bounce_upon_5xx_greeting => {
            let outcome = replied(Class::Bounced, answer);
            let outcome = Outcome { mta: mta.to_owned(), ..outcome };
            return QueueFailure::Bounce { outcome, after: Duration::ZERO };
        }
        Failure::Greeting(answer) | Failure::ServiceClosed { answer, .. } => service_closed(answer),
        Failure::Hello(answer) => replied(Class::Deferred, answer),
        Failure::Login(answer) => {
            let outcome = replied(Class::Deferred, answer);
            let status = if answer.enhanced.is_some() { outcome.status } else { Status(4, 7, 0) };
            Outcome { status, ..outcome }
        }
        Failure::NoMechanism { .. } => deferred(Status(4, 7, 0)),
        Failure::Injected => deferred(Status(4, 7, 5)),
        Failure::Unexpected { .. } | Failure::Garbled { .. } => deferred(Status(4, 5, 0)),
        Failure::TimedOut(Phase::Greeting) => deferred(Status(4, 4, 1)),
        Failure::Closed { .. } | Failure::TimedOut(_) => deferred(Status(4, 4, 2)),
    };
    QueueFailure::Retry(Outcome { mta: mta.to_owned(), ..outcome })
}

/// Where a connection has been good for other messages, does its failure say nothing about this one? So it
/// is as long as the message has hardly begun. And once an answer is out of place, nobody knows any more
/// which one is for what.
pub(crate) const fn ends_connection(failure: &Failure) -> bool {
    match failure {
        Failure::ServiceClosed { phase, .. }
        | Failure::Closed { phase, .. }
        | Failure::TimedOut(phase) => matches!(phase, Phase::Idle | Phase::Reset | Phase::Mail),
        Failure::Unexpected { phase, .. } | Failure::Garbled { phase, .. } => {
            !matches!(phase, Phase::Body | Phase::End)
        }
        Failure::Greeting(_)
        | Failure::Hello(_)
        | Failure::Login(_)
        | Failure::NoMechanism { .. }
        | Failure::Injected => false,
    }
}

/// The text that a domain that does not exist has in PowerMTA's rows.
pub(crate) const NO_SUCH_DOMAIN: &str = "no such domain";

/// There is nowhere to go.
pub(crate) fn route(error: &RouteError, settings: &DomainSettings) -> QueueFailure {
    let bounce = |status, reason: &str, after| {
        let outcome = own(Class::Bounced, status, reason);
        QueueFailure::Bounce { outcome, after }
    };
    let reason = error.to_string();
    match error {
        RouteError::NoSuchDomain => bounce(Status(5, 1, 2), NO_SUCH_DOMAIN, Duration::ZERO),
        RouteError::NullMx => bounce(Status(5, 1, 10), &reason, Duration::ZERO),
        RouteError::Loop => bounce(Status(5, 4, 6), &reason, Duration::ZERO),
        RouteError::NoMx => match settings.bounce_upon_no_mx {
            BounceUponNoMx::Always => bounce(Status(5, 4, 4), &reason, Duration::ZERO),
            BounceUponNoMx::After(after) => bounce(Status(5, 4, 4), &reason, after),
            BounceUponNoMx::Never => {
                QueueFailure::Retry(own(Class::Deferred, Status(4, 4, 4), reason))
            }
        },
        RouteError::Temporary(_) => {
            QueueFailure::RetryDns(own(Class::Deferred, Status(4, 4, 3), reason))
        }
    }
}

/// A message that has waited for `bounce-after`: the last result stays, with its status. That says that
/// sending to the recipient may work another time (RFC 3463 2), and whoever takes addresses off lists
/// goes by it.
pub(crate) fn expired(last: Option<&Outcome>) -> Outcome {
    match last {
        Some(last) if !last.reply.is_empty() || !last.reason.is_empty() => {
            let Status(_, subject, detail) = last.status;
            Outcome { class: Class::Bounced, status: Status(4, subject, detail), ..last.clone() }
        }
        Some(_) | None => own(Class::Bounced, Status(4, 4, 7), "message expired"),
    }
}

/// Does a failed session mean that the server's TLS is broken? So it is while STARTTLS was waited for;
/// and when the server is gone before it has said anything `in_tls`. Under TLS 1.3 that is how it
/// refuses the client's certificate, or that there is none: for the client, the handshake was over by
/// then (RFC 8446 4.4.2.4).
pub(crate) const fn breaks_tls(failure: &Failure, in_tls: bool) -> bool {
    match failure {
        Failure::Closed { phase: Phase::Hello, .. } => in_tls,
        Failure::Injected
        | Failure::TimedOut(Phase::StartTls)
        | Failure::ServiceClosed { phase: Phase::StartTls, .. }
        | Failure::Closed { phase: Phase::StartTls, .. }
        | Failure::Garbled { phase: Phase::StartTls, .. }
        | Failure::Unexpected { phase: Phase::StartTls, .. } => true,
        Failure::Greeting(_)
        | Failure::Hello(_)
        | Failure::Login(_)
        | Failure::NoMechanism { .. }
        | Failure::ServiceClosed { .. }
        | Failure::Closed { .. }
        | Failure::TimedOut(_)
        | Failure::Garbled { .. }
        | Failure::Unexpected { .. } => false,
    }
}

#[cfg(test)]
mod tests;
