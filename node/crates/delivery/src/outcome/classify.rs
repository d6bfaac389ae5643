//! Maps a reply's code, or a failure without a reply, to its default outcome: delivered, deferred
//! or bounced.
//!
//! This is the first step of `judge`, whose later steps may overrule it. The module also has the
//! predicates with which a session tells the kinds of broken connections apart. All are pure.

use convoy_config::DomainSettings;
use convoy_message::outcome::Stage;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Failure, MissingCapability, Phase, RcptResult, RemoteReply};

/// An outcome generated locally, with no SMTP reply.
pub(crate) fn local_outcome(class: Class, status: Status, reason: impl Into<String>) -> Outcome {
    let (reply, mta) = (String::new(), String::new());
    Outcome { class, status, reply, reason: reason.into(), mta }
}

/// The negative reply that has decided a result.
pub(crate) const fn refusal(result: &RcptResult) -> Option<&RemoteReply> {
    match result {
        RcptResult::Refused { answer, .. } => Some(answer),
        // A reply out of sequence belongs to no command.
        RcptResult::Broken(Failure::Unexpected { .. })
        | RcptResult::Accepted(_)
        | RcptResult::Lacks(_) => None,
        RcptResult::Broken(failure) => failure.answer(),
    }
}

/// The command that has got a result.
pub(crate) const fn phase(result: &RcptResult) -> Phase {
    match result {
        RcptResult::Accepted(_) => Phase::End,
        RcptResult::Lacks(_) => Phase::Idle,
        RcptResult::Refused { phase, .. } => *phase,
        RcptResult::Broken(failure) => match failure {
            Failure::Greeting(_) => Phase::Greeting,
            Failure::Hello(_) => Phase::Hello,
            Failure::Injected => Phase::StartTls,
            Failure::Login(_) | Failure::NoMechanism { .. } => Phase::Login,
            Failure::ServiceClosed { phase, .. }
            | Failure::Closed { phase, .. }
            | Failure::TimedOut(phase)
            | Failure::Garbled { phase, .. }
            | Failure::Unexpected { phase, .. } => *phase,
        },
    }
}

/// What a server knows of the message in `phase`. Without a command, the recipient is assumed.
pub(super) const fn stage(phase: Phase) -> Stage {
    match phase {
        Phase::Rcpt | Phase::Idle => Stage::Recipient,
        Phase::Data | Phase::Body | Phase::End => Stage::Content,
        _ => Stage::Session,
    }
}

pub(crate) fn from_reply(class: Class, answer: &RemoteReply) -> Outcome {
    let digit = match class {
        Class::Delivered => 2,
        Class::Deferred => 4,
        Class::Bounced => 5,
    };
    let status = answer.enhanced.map_or(Status(digit, 0, 0), |e| Status(digit, e.1, e.2));
    Outcome { reply: answer.to_string(), ..local_outcome(class, status, "") }
}

pub(super) fn refused(phase: Phase, answer: &RemoteReply) -> Outcome {
    match answer.is_permanent() {
        true => from_reply(Class::Bounced, answer).at(stage(phase)),
        false => from_reply(Class::Deferred, answer),
    }
}

pub(super) fn unsupported(lack: MissingCapability) -> Outcome {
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

/// The outcome when the connection has failed. `bounces_transfer` says whether a failure while the
/// message is sent is permanent.
pub(super) fn broken(
    failure: &Failure,
    settings: &DomainSettings,
    bounces_transfer: bool,
) -> Outcome {
    let deferred = |status| local_outcome(Class::Deferred, status, failure.to_string());
    match failure {
        Failure::TimedOut(Phase::End) if settings.assume_delivery_upon_data_termination_timeout => {
            let reason = "no answer to the end of the message, delivery is assumed";
            local_outcome(Class::Delivered, Status(2, 0, 0), reason)
        }
        Failure::TimedOut(Phase::Body | Phase::End)
        | Failure::Closed { phase: Phase::Body | Phase::End, .. }
            if bounces_transfer =>
        {
            local_outcome(Class::Bounced, Status(5, 4, 2), failure.to_string())
        }
        Failure::Greeting(answer) if answer.is_permanent() && settings.bounce_upon_5xx_greeting => {
            from_reply(Class::Bounced, answer).at(Stage::Session)
        }
        Failure::Greeting(answer) | Failure::ServiceClosed { answer, .. } => service_closed(answer),
        Failure::Hello(answer) => from_reply(Class::Deferred, answer),
        Failure::Login(answer) => deferred_as(answer, Status(4, 7, 0)),
        Failure::NoMechanism { .. } => deferred(Status(4, 7, 0)),
        Failure::Injected => deferred(Status(4, 7, 5)),
        Failure::Unexpected { .. } | Failure::Garbled { .. } => deferred(Status(4, 5, 0)),
        Failure::TimedOut(Phase::Greeting) => deferred(Status(4, 4, 1)),
        Failure::Closed { .. } | Failure::TimedOut(_) => deferred(Status(4, 4, 2)),
    }
}

pub(super) fn service_closed(answer: &RemoteReply) -> Outcome {
    deferred_as(answer, Status(4, 3, 2))
}

/// A deferral that has the `assumed` status unless the reply states one.
fn deferred_as(answer: &RemoteReply, assumed: Status) -> Outcome {
    let outcome = from_reply(Class::Deferred, answer);
    if answer.enhanced.is_some() { outcome } else { Outcome { status: assumed, ..outcome } }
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
