//! Skips hosts that the TLS policy rules out before any connection is made.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Outcome};
use convoy_state::activity::EventKind;
use convoy_tls::policy::{Dane, Leave, Situation, Step, Sts, Told};
use convoy_tls::tlsrpt_event::{self, PolicyUsed, ResultType, TlsEvent};

use super::hosts::{Failed, smtp_path};
use crate::observe::trace::{About, Dialogue};
use crate::outcome::classify::{self, QueueFailure};
use crate::session::Spec;
use crate::tls::policy_lookup::Assessment;
use crate::tls::stats::Observed;

const NOT_VALID: &str = "DNSSEC not valid";

/// The failure to record if the TLS policy forbids connecting to the host, or `None` if it may be
/// tried.
pub(crate) fn refusal(
    assessment: &Assessment,
    spec: &Spec,
    candidate: &Candidate,
    dialogue: &Dialogue,
) -> Option<Failed> {
    for step in assessment.dane.iter().flat_map(|found| &found.steps) {
        dialogue.say(About::Tls, &format!("tls:{step}"));
    }
    if let Some(line) = assessment.sts_line(&candidate.host) {
        dialogue.say(About::Tls, &format!("tls:{line}"));
    }
    let situation = &assessment.situation;
    let applied = situation.applied_to(situation.require);
    dialogue.say(About::Tls, &format!("tls:policy {applied}"));
    let Err(decision) = situation.admits() else { return None };
    let Step::Leave(leave) = decision.step else { return None };
    let why = assessment.dane.as_ref().and_then(|found| found.steps.last());
    let detail = match (decision.told, why) {
        (Told::Failure(ResultType::DnssecInvalid), Some(why)) => why.as_str(),
        _ => "",
    };
    let reason = sentence(&leave.text(), detail);
    dialogue.say(About::Tls, &format!("tls:{reason}"));
    let mut observed = Observed::default();
    observed.failed(kind(assessment, decision.told), &reason);
    spec.env.tls_log.opened(&spec.queue.domain, &observed, false);
    let text = format!("{reason} ({})", candidate.host);
    spec.env.board.event(&spec.queue, EventKind::Queue, Timestamp::now(), &text);
    let event = assessment.event(candidate, &spec.queue.domain, None, decision.told, &reason);
    event.into_iter().for_each(|event| spec.env.reports.note(event));
    let mta = format!("{} ({})", candidate.host, candidate.address.ip());
    let mut path = smtp_path();
    path.situation = Some(assessment.situation);
    path.destination_ip = candidate.address.ip().to_string();
    Some(Failed {
        failure: left(leave, reason, mta),
        path: Box::new(path),
        by_domain: assessment.situation.set_aside().admits().is_ok(),
    })
}

/// Records that the domain's route lookup failed while DNSSEC was required. Returns the policy
/// inputs that then apply to its mail.
pub(crate) fn unanswered(
    spec: &Spec,
    domain: &str,
    situation: Situation,
    reason: &str,
) -> Situation {
    let mut observed = Observed::default();
    observed.failed(NOT_VALID, reason);
    spec.env.tls_log.opened(domain, &observed, false);
    let (result, detail) = (ResultType::DnssecInvalid, reason.to_owned());
    spec.env.reports.note(TlsEvent {
        domain: domain.to_owned(),
        policy: PolicyUsed::Tlsa { records: Vec::new() },
        mx_host: String::new(),
        receiving_ip: None,
        sending_ip: None,
        outcome: tlsrpt_event::Outcome::Failure { result, detail },
    });
    Situation { dane: Dane::Bogus, ..situation }
}

/// The label under which the skipped host is counted among the TLS failures.
const fn kind(assessment: &Assessment, told: Told) -> &'static str {
    match (told, assessment.situation.sts) {
        (Told::Failure(ResultType::DnssecInvalid), _) => NOT_VALID,
        (_, Sts::Enforce { names: false }) => "host not in MTA-STS policy",
        _ => "host not vouched for",
    }
}

/// The queue failure for a host that the TLS policy rules out.
pub(crate) fn left(leave: Leave, reason: String, mta: String) -> QueueFailure {
    let class = if leave.bounces { Class::Bounced } else { Class::Deferred };
    let outcome = Outcome { mta, ..classify::own(class, leave.status, reason) };
    if leave.bounces {
        QueueFailure::Bounce { outcome, after: Duration::ZERO }
    } else {
        QueueFailure::Retry(outcome)
    }
}

/// Joins a reason and an optional detail.
pub(crate) fn sentence(reason: &str, detail: &str) -> String {
    if detail.is_empty() { reason.to_owned() } else { format!("{reason}: {detail}") }
}
