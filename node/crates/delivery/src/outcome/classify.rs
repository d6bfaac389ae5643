//! Classification of SMTP replies and failures: pure functions that map each one to an [`Outcome`].

pub(crate) mod node_fault;
pub(crate) mod route_fault;

use std::time::Duration;

use convoy_config::DomainSettings;
use convoy_config::model::smtp_patterns::{Actions, QueueAction};
use convoy_config::settings::BounceUponNoMx;
use convoy_dns::mx_route::RouteError;
use convoy_message::outcome::Stage;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Failure, MissingCapability, Phase, RcptResult, RemoteReply};

use super::reason_codec::{NO_SUCH_DOMAIN, QUEUE_BOUNCED};

/// A pattern action that the session must carry out, with the reply that triggered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MatchedAction {
    pub(crate) course: QueueAction,
    pub(crate) answer: RemoteReply,
    /// The name of the pattern list that matched, plus any further explanation.
    pub(crate) by: String,
}

/// A failure of a whole queue, and its effect on the queue's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QueueFailure {
    /// The queue is retried according to `retry-after`.
    Retry(Outcome),
    /// No source address of the hosts' family exists or is on a live node, or no proxy accepts
    /// connections. The queue waits for `retry-after` or until one is available.
    NoSource(Outcome),
    /// The queue is retried according to `retry-after-dns-error`.
    RetryDns(Outcome),
    /// A reply pattern deferred the queue: it waits for `retry-after` even if its other sessions
    /// are working.
    Defer(Outcome),
    /// A reply pattern bounced the queue: all messages bounce, including those that are not yet
    /// due.
    BounceQueue(Outcome),
    /// Messages older than `after` bounce; the others are retried according to `retry-after`.
    Bounce {
        /// The outcome for the messages that bounce.
        outcome: Outcome,
        /// The minimum age of a message that bounces; zero bounces all of them.
        after: Duration,
    },
}

impl QueueFailure {
    /// Whether every message bounces, regardless of its age.
    pub(crate) const fn bounces_all(&self) -> bool {
        match self {
            Self::Bounce { after, .. } => after.is_zero(),
            Self::BounceQueue(_) => true,
            Self::Retry(_) | Self::NoSource(_) | Self::RetryDns(_) | Self::Defer(_) => false,
        }
    }

    /// Whether a reply pattern requested this failure, in which case it applies whatever state the
    /// queue is in.
    pub(crate) const fn is_from_pattern(&self) -> bool {
        matches!(self, Self::Defer(_) | Self::BounceQueue(_))
    }

    /// Transforms the outcome, keeping the kind of failure.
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

    /// The temporary (4.x.x) outcome for messages that stay in the queue.
    pub(crate) fn while_waiting(&self) -> Outcome {
        let outcome = self.outcome().clone();
        let Status(_, subject, detail) = outcome.status;
        Outcome { class: Class::Deferred, status: Status(4, subject, detail), ..outcome }
    }

    /// The outcome for a single message of age `waited`, when the failure affects only that
    /// message.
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

/// An outcome generated locally, with no SMTP reply.
pub(crate) fn local_outcome(class: Class, status: Status, reason: impl Into<String>) -> Outcome {
    let (reply, mta) = (String::new(), String::new());
    Outcome { class, status, reply, reason: reason.into(), mta }
}

/// The outcome of a transaction for one recipient. `mta` is the server as `name (address)`.
pub(crate) fn recipient(verdict: &RcptResult, mta: &str, settings: &DomainSettings) -> Outcome {
    let outcome = match verdict {
        RcptResult::Accepted(answer) => from_reply(Class::Delivered, answer),
        RcptResult::Refused { phase, answer } => refused(*phase, answer, settings),
        RcptResult::Lacks(lack) => unsupported(*lack),
        RcptResult::Broken(failure) => broken(failure, settings),
    };
    Outcome { mta: mta.to_owned(), ..outcome }
}

/// The effect of a reply pattern on a recipient's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PatternEffect {
    /// The reply keeps its normal meaning.
    Unchanged,
    /// The reply is ignored and another host is tried.
    TryNextHost,
    /// The recipient bounces.
    Bounces(Outcome),
}

/// The negative reply that has decided a recipient, with its phase.
pub(crate) const fn refusal(verdict: &RcptResult) -> Option<(Phase, &RemoteReply)> {
    match verdict {
        RcptResult::Refused { phase, answer }
        | RcptResult::Broken(Failure::ServiceClosed { phase, answer }) => Some((*phase, answer)),
        RcptResult::Accepted(_) | RcptResult::Lacks(_) | RcptResult::Broken(_) => None,
    }
}

/// The effect on a recipient of the `actions` with which its reply has matched a pattern of `list`.
pub(crate) fn pattern_effect(
    verdict: &RcptResult,
    actions: Actions,
    list: &str,
    mta: &str,
) -> PatternEffect {
    let Some((_, answer)) = refusal(verdict) else { return PatternEffect::Unchanged };
    let of_rcpt = matches!(verdict, RcptResult::Refused { phase: Phase::Rcpt, .. });
    let bounces = |what| {
        let reason = format!("{what} by smtp-pattern-list {list}");
        let outcome = Outcome { reason, ..from_reply(Class::Bounced, answer) };
        PatternEffect::Bounces(Outcome { mta: mta.to_owned(), ..outcome })
    };
    match actions.course {
        Some(QueueAction::SkipMx) => PatternEffect::TryNextHost,
        Some(QueueAction::BounceQueue) => bounces(QUEUE_BOUNCED),
        Some(QueueAction::DeferQueue) | None => {
            let applies = actions.bounce_rcpt && of_rcpt && answer.is_transient();
            if applies { bounces("bounced") } else { PatternEffect::Unchanged }
        }
    }
}

/// The failure of the host or queue that results from a matched reply pattern.
pub(crate) fn from_pattern(order: &MatchedAction, mta: &str) -> QueueFailure {
    let outcome = |class, what| {
        let reason = format!("{what} by {}", order.by);
        Outcome { mta: mta.to_owned(), reason, ..from_reply(class, &order.answer) }
    };
    match order.course {
        QueueAction::SkipMx => {
            QueueFailure::Retry(outcome(Class::Deferred, "skip of MX requested"))
        }
        QueueAction::DeferQueue => QueueFailure::Defer(outcome(Class::Deferred, "queue deferred")),
        QueueAction::BounceQueue => {
            QueueFailure::BounceQueue(outcome(Class::Bounced, QUEUE_BOUNCED))
        }
    }
}

/// Turns a bounce into a deferral, because its cause lies on our side or on our route.
pub(crate) fn deferred_because(outcome: Outcome, reason: &str) -> Outcome {
    let status = match outcome.status {
        // A status about the mailbox, such as the one assumed for a bare 553, would be misleading.
        Status(_, 0, 0) | Status(_, 1, 1) => Status(4, 7, 0),
        Status(_, subject, detail) => Status(4, subject, detail),
    };
    Outcome { class: Class::Deferred, status, reason: reason.to_owned(), ..outcome }
}

fn from_reply(class: Class, answer: &RemoteReply) -> Outcome {
    let digit = match class {
        Class::Delivered => 2,
        Class::Deferred => 4,
        Class::Bounced => 5,
    };
    let status = answer.enhanced.map_or(Status(digit, 0, 0), |e| Status(digit, e.1, e.2));
    Outcome { reply: answer.to_string(), ..local_outcome(class, status, "") }
}

fn refused(phase: Phase, answer: &RemoteReply, settings: &DomainSettings) -> Outcome {
    if !answer.is_permanent() {
        return from_reply(Class::Deferred, answer);
    }
    let stage = match phase {
        Phase::Rcpt => Stage::Recipient,
        Phase::Data | Phase::Body | Phase::End => Stage::Content,
        _ => Stage::Session,
    };
    let outcome = from_reply(Class::Bounced, answer).at(stage);
    let invalid_mailbox = answer.code == 553
        && answer.enhanced.is_none()
        && phase == Phase::Rcpt
        && settings.smtp_553_means_invalid_mailbox;
    if invalid_mailbox { Outcome { status: Status(5, 1, 1), ..outcome } } else { outcome }
}

fn unsupported(lack: MissingCapability) -> Outcome {
    let (status, reason) = match lack {
        MissingCapability::SmtpUtf8 => {
            let reason = "an address or the header needs SMTPUTF8 and the server lacks it";
            (Status(5, 6, 7), reason.to_owned())
        }
        MissingCapability::RequireTls => {
            (Status(5, 7, 30), "the server does not offer REQUIRETLS".to_owned())
        }
        MissingCapability::Size { limit_bytes } => {
            (Status(5, 3, 4), format!("the server takes messages up to {limit_bytes} bytes"))
        }
    };
    local_outcome(Class::Bounced, status, reason)
}

/// The outcome when the session failed before the server accepted or rejected the message.
fn broken(failure: &Failure, settings: &DomainSettings) -> Outcome {
    match failure {
        Failure::TimedOut(Phase::End) if settings.assume_delivery_upon_data_termination_timeout => {
            let reason = "no answer to the end of the message, delivery is assumed";
            local_outcome(Class::Delivered, Status(2, 0, 0), reason)
        }
        Failure::TimedOut(Phase::Body | Phase::End)
        | Failure::Closed { phase: Phase::Body | Phase::End, .. }
            if settings.bounce_upon_transfer_failure =>
        {
            local_outcome(Class::Bounced, Status(5, 4, 2), failure.to_string())
        }
        Failure::ServiceClosed { answer, .. } => service_closed(answer),
        Failure::Unexpected { .. } | Failure::Garbled { .. } => {
            local_outcome(Class::Deferred, Status(4, 5, 0), failure.to_string())
        }
        Failure::Closed { .. }
        | Failure::TimedOut(_)
        | Failure::Greeting(_)
        | Failure::Hello(_)
        | Failure::Login(_)
        | Failure::NoMechanism { .. }
        | Failure::Injected => local_outcome(Class::Deferred, Status(4, 4, 2), failure.to_string()),
    }
}

fn service_closed(answer: &RemoteReply) -> Outcome {
    let outcome = from_reply(Class::Deferred, answer);
    let status = if answer.enhanced.is_some() { outcome.status } else { Status(4, 3, 2) };
    Outcome { status, ..outcome }
}

/// Classifies a 5xx greeting of a server that the operator chose, which says nothing about any
/// recipient.
pub(crate) fn refused_by_smart_host(greeting: &RemoteReply, mta: &str) -> QueueFailure {
    QueueFailure::Retry(Outcome {
        reason: "the smart host refuses the connection".into(),
        mta: mta.to_owned(),
        ..service_closed(greeting)
    })
}

/// Classifies a session that failed before it was ready to send a message.
pub(crate) fn session(failure: &Failure, mta: &str, settings: &DomainSettings) -> QueueFailure {
    let deferred = |status| local_outcome(Class::Deferred, status, failure.to_string());
    let outcome = match failure {
        Failure::Greeting(answer) if answer.is_permanent() && !settings.smtp_hosts.is_empty() => {
            return refused_by_smart_host(answer, mta);
        }
        Failure::Greeting(answer) if answer.is_permanent() && settings.bounce_upon_5xx_greeting => {
            let outcome = from_reply(Class::Bounced, answer).at(Stage::Session);
            let outcome = Outcome { mta: mta.to_owned(), ..outcome };
            return QueueFailure::Bounce { outcome, after: Duration::ZERO };
        }
        Failure::Greeting(answer) | Failure::ServiceClosed { answer, .. } => service_closed(answer),
        Failure::Hello(answer) => from_reply(Class::Deferred, answer),
        Failure::Login(answer) => {
            let outcome = from_reply(Class::Deferred, answer);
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

/// Whether the server has closed a connection without a greeting.
pub(crate) fn is_dropped_greeting(outcome: &Outcome) -> bool {
    outcome.reply.is_empty()
        && outcome.status == Status(4, 4, 2)
        && outcome.reason.ends_with(&Phase::Greeting.to_string())
}

/// Whether a failure says nothing about the current message, and only means that a connection that
/// has already carried other messages has ended. That is the case if the transaction has not got
/// past MAIL. It is also the case after an out-of-sequence reply, because replies can then no
/// longer be matched to commands.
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

/// Whether a session failure suggests that the server cannot handle EHLO. After a 5xx reply, the
/// SMTP client has already tried HELO on the same connection.
pub(crate) const fn breaks_ehlo(failure: &Failure) -> bool {
    match failure {
        Failure::Closed { phase, .. } | Failure::Garbled { phase, .. } => {
            matches!(phase, Phase::Hello)
        }
        Failure::Hello(answer) => answer.is_transient(),
        _ => false,
    }
}

/// Classifies a failure to find a route to the domain.
pub(crate) fn route(error: &RouteError, settings: &DomainSettings) -> QueueFailure {
    let bounce = |status, reason: &str, after| {
        let outcome = local_outcome(Class::Bounced, status, reason);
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
                QueueFailure::Retry(local_outcome(Class::Deferred, Status(4, 4, 4), reason))
            }
        },
        RouteError::Temporary(_) => {
            QueueFailure::RetryDns(local_outcome(Class::Deferred, Status(4, 4, 3), reason))
        }
    }
}

/// The bounce outcome for a message that has reached `bounce-after`. It keeps the last result and
/// its 4.x.x status, which says that later mail to the recipient may succeed (RFC 3463 2);
/// list-cleaning software relies on that.
pub(crate) fn expired(last: Option<&Outcome>) -> Outcome {
    match last {
        Some(last) if !last.reply.is_empty() || !last.reason.is_empty() => {
            let Status(_, subject, detail) = last.status;
            Outcome { class: Class::Bounced, status: Status(4, subject, detail), ..last.clone() }
        }
        Some(_) | None => local_outcome(Class::Bounced, Status(4, 4, 7), "message expired"),
    }
}

/// Whether a session failure means that the server's TLS is broken. That is the case for a failure
/// while waiting for the reply to STARTTLS, and if the server disconnects before its first reply
/// inside TLS (`in_tls`). A TLS 1.3 server rejects a bad or missing client certificate in that way,
/// after the client considers the handshake complete (RFC 8446 4.4.2.4).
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
