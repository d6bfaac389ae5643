//! Skips hosts that the TLS policy rules out before any connection is made.

use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Outcome};
use convoy_tls::policy::{Dane, PolicyInput, SkipHost, Step, Sts, TlsRptResult};
use convoy_tls::tlsrpt_event::{self, PolicyUsed, ResultType, TlsEvent};

use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::classify;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::QueueFailure;
use crate::session::context::SessionContext;
use crate::session::opening::{HostFailed, smtp_path};
use crate::tls::policy_lookup::HostTlsPolicy;
use crate::tls::stats::TlsObservation;

const NOT_VALID: &str = "DNSSEC not valid";

/// The failure to record if the TLS policy forbids connecting to the host, or `None` if it may be
/// tried.
pub(crate) fn check_policy(
    tls_policy: &HostTlsPolicy,
    session: &SessionContext,
    candidate: &Candidate,
    transcript: &Transcript,
) -> Option<HostFailed> {
    for step in tls_policy.dane.iter().flat_map(|found| &found.steps) {
        transcript.write(LineKind::Tls, &format!("tls:{step}"));
    }
    if let Some(line) = tls_policy.sts_line(&candidate.host) {
        transcript.write(LineKind::Tls, &format!("tls:{line}"));
    }
    let situation = &tls_policy.situation;
    let applied = situation.applied_to(situation.require);
    transcript.write(LineKind::Tls, &format!("tls:policy {applied}"));
    let Err(decision) = situation.admits() else { return None };
    let Step::Leave(leave) = decision.step else { return None };
    let why = tls_policy.dane.as_ref().and_then(|found| found.steps.last());
    let detail = match (decision.told, why) {
        (TlsRptResult::Failure(ResultType::DnssecInvalid), Some(why)) => why.as_str(),
        _ => "",
    };
    let reason = with_detail(&leave.text(), detail);
    transcript.write(LineKind::Tls, &format!("tls:{reason}"));
    let mut observed = TlsObservation::default();
    observed.failed(kind(tls_policy, decision.told), &reason);
    session.shared.tls.stats.opened(&session.queue.domain, &observed, false);
    let text = format!("{reason} ({})", candidate.host);
    session.event(&text);
    let event = tls_policy.event(candidate, &session.queue.domain, None, decision.told, &reason);
    event.into_iter().for_each(|event| session.shared.tls.reports.note(event));
    let mta = format!("{} ({})", candidate.host, candidate.address.ip());
    let mut path = smtp_path();
    path.situation = Some(tls_policy.situation);
    path.destination_ip = candidate.address.ip().to_string();
    Some(HostFailed {
        failure: to_queue_failure(leave, reason, mta),
        path: Box::new(path),
        by_domain: tls_policy.situation.set_aside().admits().is_ok(),
    })
}

/// Records that the domain's route lookup failed while DNSSEC was required. Returns the policy
/// inputs that then apply to its mail.
pub(crate) fn dnssec_failed(
    session: &SessionContext,
    domain: &str,
    situation: PolicyInput,
    reason: &str,
) -> PolicyInput {
    let mut observed = TlsObservation::default();
    observed.failed(NOT_VALID, reason);
    session.shared.tls.stats.opened(domain, &observed, false);
    let (result, detail) = (ResultType::DnssecInvalid, reason.to_owned());
    session.shared.tls.reports.note(TlsEvent {
        domain: domain.to_owned(),
        policy: PolicyUsed::Tlsa { records: Vec::new() },
        mx_host: String::new(),
        receiving_ip: None,
        sending_ip: None,
        outcome: tlsrpt_event::Outcome::Failure { result, detail },
    });
    PolicyInput { dane: Dane::Bogus, ..situation }
}

/// The label under which the skipped host is counted among the TLS failures.
const fn kind(tls_policy: &HostTlsPolicy, rpt_result: TlsRptResult) -> &'static str {
    match (rpt_result, tls_policy.situation.sts) {
        (TlsRptResult::Failure(ResultType::DnssecInvalid), _) => NOT_VALID,
        (_, Sts::Enforce { names: false }) => "host not in MTA-STS policy",
        _ => "host not vouched for",
    }
}

/// The queue failure for a host that the TLS policy rules out.
pub(crate) fn to_queue_failure(leave: SkipHost, reason: String, mta: String) -> QueueFailure {
    let class = if leave.bounces { Class::Bounced } else { Class::Deferred };
    Verdict::from(Outcome { mta, ..classify::local_outcome(class, leave.status, reason) }).into()
}

/// Joins a reason and an optional detail.
pub(crate) fn with_detail(reason: &str, detail: &str) -> String {
    if detail.is_empty() { reason.to_owned() } else { format!("{reason}: {detail}") }
}
