//! Decides when the cluster orders a certificate, and what it records about each attempt. These
//! functions do no I/O and read no clock.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_config::model::acme::Acme;
use convoy_proto::admin::AcmeStatus;
use convoy_proto::storage::{AcmeAttempt, AcmeCertificate, AcmeFailure, AcmeRequest, AcmeState};

use super::failure::{Failure, Void};

/// The wait after each failed attempt; the last one repeats. That makes four attempts in the first
/// hour, in which Let's Encrypt allows five failed validations.
const BACKOFF_MINUTES: [u64; 7] = [1, 5, 15, 60, 120, 240, 360];

/// What the leader knows besides the stored state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Circumstances {
    /// The leader does not run the active version of the shared configuration. What it would
    /// request is then no reason to replace a certificate or to end a back-off.
    pub(super) is_outdated: bool,
    /// The certificate's key was sealed with a key that the cluster no longer has.
    pub(super) is_key_lost: bool,
}

pub(super) fn request(settings: &Acme) -> AcmeRequest {
    AcmeRequest {
        directory: settings.directory.clone(),
        names: settings.names.clone(),
        contacts: settings.contacts.clone(),
    }
}

/// What the leader orders. If its configuration is outdated, it repeats the cluster's latest
/// request, so that the certificate neither expires nor loses the names that were added since.
pub(super) fn to_order(state: &AcmeState, own: AcmeRequest, known: Circumstances) -> AcmeRequest {
    if !known.is_outdated {
        return own;
    }
    let attempted = state.attempt.as_ref().and_then(|attempt| attempt.request.clone());
    let issued = state.certificate.as_ref().map(|certificate| AcmeRequest {
        directory: certificate.directory.clone(),
        names: certificate.names.clone(),
        contacts: state.account.as_ref().map_or(&own.contacts, |it| &it.contacts).clone(),
    });
    attempted.or(issued).unwrap_or(own)
}

/// The latest attempt, if it was made for this request.
pub(super) fn attempt_for<'a>(
    state: &'a AcmeState,
    request: &AcmeRequest,
) -> Option<&'a AcmeAttempt> {
    state.attempt.as_ref().filter(|attempt| attempt.request.as_ref() == Some(request))
}

/// The time from which the leader starts an attempt.
pub(super) fn due_at(state: &AcmeState, request: &AcmeRequest, known: Circumstances) -> Timestamp {
    let kept = state.certificate.as_ref().filter(|certificate| {
        let fits = certificate.names == request.names && certificate.directory == request.directory;
        (fits || known.is_outdated) && !known.is_key_lost
    });
    let attempt =
        if known.is_outdated { state.attempt.as_ref() } else { attempt_for(state, request) };
    // One interruption, as by a leader change, costs no time. A restart loop gets the back-off.
    let waiting = attempt.filter(|attempt| !(attempt.is_open && attempt.number == 1));
    Timestamp(kept.map_or(0, |it| it.renew_at).max(waiting.map_or(0, |it| it.retry_at)))
}

pub(super) fn backoff(number: u32) -> Duration {
    let step = (number.saturating_sub(1) as usize).min(BACKOFF_MINUTES.len() - 1);
    Duration::from_secs(BACKOFF_MINUTES[step] * 60)
}

/// Records the start of an attempt, with the back-off that applies if no result follows.
pub(super) fn begin(state: &mut AcmeState, request: &AcmeRequest, node: NodeId, now: Timestamp) {
    let earlier = attempt_for(state, request).cloned().unwrap_or_default();
    let number = earlier.number.saturating_add(1);
    state.attempt = Some(AcmeAttempt {
        request: Some(request.clone()),
        number,
        node: node.0,
        started_at: now.0,
        is_open: true,
        retry_at: (now + backoff(number)).0,
        ..earlier
    });
}

/// Records the failure of the attempt. `retry_after` is the wait that the CA has asked for.
pub(super) fn fail(
    state: &mut AcmeState,
    failure: &Failure,
    retry_after: Option<Duration>,
    now: Timestamp,
) {
    if failure.void == Void::Account {
        state.account = None;
    }
    let attempt = state.attempt.get_or_insert_default();
    if failure.void != Void::Nothing {
        attempt.order = None;
    }
    let not_before = retry_after.map_or(0, |wait| (now + wait).0);
    attempt.is_open = false;
    attempt.challenges.clear();
    attempt.retry_at = (now + backoff(attempt.number)).0.max(not_before);
    attempt.failure = Some(AcmeFailure { at: now.0, reason: failure.reason.clone(), not_before });
}

/// When an operator can have a failed attempt repeated. `None` if no back-off is running.
pub(super) fn earliest_retry(
    state: &AcmeState,
    request: &AcmeRequest,
    now: Timestamp,
) -> Option<Timestamp> {
    let attempt = attempt_for(state, request).filter(|it| !it.is_open && it.retry_at > now.0)?;
    Some(Timestamp(attempt.failure.as_ref()?.not_before).max(now))
}

/// The certificate that an order replaces: one of the same CA that shares a name (RFC 9773 5).
pub(super) fn replaced<'a>(
    state: &'a AcmeState,
    request: &AcmeRequest,
) -> Option<&'a AcmeCertificate> {
    state.certificate.as_ref().filter(|certificate| {
        certificate.directory == request.directory
            && certificate.names.iter().any(|name| request.names.contains(name))
    })
}

/// When to renew a certificate that arrives at `now`, until the CA suggests a time: after two
/// thirds of its lifetime. If the clocks disagree, it is still kept for a third of its lifetime, so
/// that orders never loop.
pub(super) fn renewal(from: Timestamp, until: Timestamp, now: Timestamp) -> Timestamp {
    let third = until.since(from) / 3;
    (from + third * 2).max(now + third)
}

pub(super) fn status(state: &AcmeState, request: &AcmeRequest) -> AcmeStatus {
    let attempt = attempt_for(state, request);
    let open = attempt.filter(|attempt| attempt.is_open);
    let failure = attempt.and_then(|attempt| attempt.failure.as_ref());
    AcmeStatus {
        directory: request.directory.clone(),
        names: request.names.clone(),
        issued_ms: state.certificate.as_ref().map_or(0, |certificate| certificate.issued_at),
        next_order_ms: match attempt {
            Some(attempt) => attempt.retry_at,
            None => due_at(state, request, Circumstances::default()).0,
        },
        attempts: attempt.map_or(0, |attempt| attempt.number),
        ordering_node: open.map_or(0, |attempt| attempt.node),
        ordering_since_ms: open.map_or(0, |attempt| attempt.started_at),
        last_error: match (failure, attempt.filter(|_| open.is_none())) {
            (Some(failure), Some(failed)) => format!("{} (on n{})", failure.reason, failed.node),
            (Some(failure), None) => failure.reason.clone(),
            (None, _) => String::new(),
        },
        last_error_ms: failure.map_or(0, |failure| failure.at),
        warnings: Vec::new(),
    }
}

#[cfg(test)]
mod tests;
