//! The TLSRPT report builder: turns a day's counts into a report. It does no I/O.

use convoy_config::settings::TlsReporting;
use convoy_state::meta::model::tls::{
    TlsDay, TlsFailure, TlsPolicyCounts, TlsPolicyKind, day_start,
};
use convoy_tlsrpt::{Failure, PolicyReport, Report};

/// Seconds per day.
const DAY_S: u64 = 86_400;

/// The first and last second of a UTC day, as Unix times.
#[must_use]
pub fn seconds_of(day: u32) -> (u64, u64) {
    let start = day_start(day).as_secs();
    (start, start + DAY_S - 1)
}

/// Formats a Unix time as RFC 3339 in UTC.
fn date_time(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// Builds the report for one domain and day.
#[must_use]
pub fn report(day: &TlsDay, reporting: &TlsReporting, id: String) -> Report {
    let (start, end) = seconds_of(day.day);
    Report {
        organization: reporting.organization.clone(),
        start: date_time(start),
        end: date_time(end),
        contact: reporting.contact.clone(),
        id,
        policies: day.policies.iter().map(|counts| policy(&day.domain, counts)).collect(),
    }
}

fn policy(domain: &str, counts: &TlsPolicyCounts) -> PolicyReport {
    let kind = match counts.kind() {
        TlsPolicyKind::Sts => "sts",
        TlsPolicyKind::Tlsa => "tlsa",
        TlsPolicyKind::NoPolicyFound => "no-policy-found",
    };
    PolicyReport {
        kind: kind.to_owned(),
        strings: counts.strings.clone(),
        domain: domain.to_owned(),
        mx_hosts: counts.mx.clone(),
        successful: counts.successes,
        failed: counts.failures,
        failures: counts.details.iter().map(failure).collect(),
    }
}

fn failure(counted: &TlsFailure) -> Failure {
    Failure {
        result: counted.result.clone(),
        sending_ip: counted.sending_ip.clone(),
        mx_host: counted.mx.clone(),
        mx_helo: String::new(),
        receiving_ip: counted.receiving_ip.clone(),
        count: counted.count,
        information: String::new(),
        reason: counted.detail.clone(),
    }
}
