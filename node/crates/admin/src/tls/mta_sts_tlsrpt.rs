//! The calls behind `mtactl sts` and `mtactl tlsrpt`: cached MTA-STS policies and TLS reports.

use std::collections::HashMap;

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;
use convoy_proto::idn;
use convoy_state::meta::model::tls::{ReportState, StsPolicy, TlsDay, day_of};
use convoy_state::meta::model::{Change, ChangeOutcome};
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::reply::{not_recorded, refused};

/// Maximum number of rows in a reply.
const MAX_ROWS: usize = 1000;
/// Number of rows read from the store at a time.
const PAGE_ROWS: usize = 250;

/// Lists the cached MTA-STS policies.
pub(crate) fn policies(
    ports: &Ports,
    request: &proto::StsPoliciesRequest,
) -> proto::StsPoliciesReply {
    let cluster = ports.meta.cluster();
    let known = std::sync::Arc::clone(&cluster.borrow().sts_policies);
    let wanted = idn::to_ascii(&request.domain);
    let selected = |kept: &&StsPolicy| wanted.is_empty() || kept.domain == wanted;
    proto::StsPoliciesReply { policies: known.values().filter(selected).map(policy).collect() }
}

fn policy(kept: &StsPolicy) -> proto::StsPolicy {
    proto::StsPolicy {
        domain: kept.domain.clone(),
        id: kept.id.clone(),
        text: kept.text.clone(),
        fetched_ms: kept.fetched_at.0,
        expires_ms: kept.expires_at.0,
    }
}

/// Normalizes a domain to its stored form: lower-case ASCII without a trailing dot.
pub(crate) fn domain(text: &str) -> Result<String, Status> {
    let ascii = idna::domain_to_ascii(text).unwrap_or_default();
    let name = ascii.trim_end_matches('.');
    if name.is_empty() || name.contains('*') {
        return Err(refused(format!("`{text}` is not a valid domain")));
    }
    Ok(name.to_owned())
}

/// Fetches a domain's MTA-STS policy now.
pub(crate) async fn refresh(
    ports: &Ports,
    request: proto::StsRefreshRequest,
) -> Result<proto::StsRefreshReply, Status> {
    let fetched = ports.tls.refresh_policy(domain(&request.domain)?).await?;
    Ok(proto::StsRefreshReply { policy: fetched.as_ref().map(policy) })
}

/// Removes the cached policy of one domain, or all policies.
pub(crate) async fn forget(
    ports: &Ports,
    request: proto::StsForgetRequest,
) -> Result<proto::StsForgetReply, Status> {
    let selected = match request.domain.as_str() {
        "*" => "*".to_owned(),
        other => domain(other)?,
    };
    let change = Change::forget_sts_policies(&selected);
    match ports.meta.change(change).await.map_err(not_recorded)? {
        ChangeOutcome::Number(forgotten) => Ok(proto::StsForgetReply { forgotten }),
        ChangeOutcome::Done | ChangeOutcome::Refused => {
            Err(Status::unavailable("the policies were not removed; try again"))
        }
    }
}

/// Lists the daily TLS session counts and the status of their reports.
pub(crate) async fn reports(
    ports: &Ports,
    request: proto::TlsReportsRequest,
) -> Result<proto::TlsReportsReply, Status> {
    let wanted = idn::to_ascii(&request.domain);
    let max_rows = usize::try_from(request.max_items).unwrap_or(MAX_ROWS);
    let max_rows = if max_rows == 0 { MAX_ROWS } else { max_rows.min(MAX_ROWS) };
    let mut reply = proto::TlsReportsReply::default();
    let mut from = (0, String::new());
    loop {
        let page = ports.meta.tls_days(from, PAGE_ROWS).await;
        let last = page.last().map(|row| (row.day, format!("{}\0", row.domain)));
        let full = page.len() == PAGE_ROWS;
        let selected = page.into_iter().filter(|row| wanted.is_empty() || row.domain == wanted);
        for row in selected {
            if reply.days.len() == max_rows {
                reply.more = true;
                return Ok(reply);
            }
            reply.days.push(day(&row));
        }
        match last {
            Some(last) if full => from = last,
            Some(_) | None => return Ok(reply),
        }
    }
}

fn day(row: &TlsDay) -> proto::TlsReportDay {
    let mut results: HashMap<String, u64> = HashMap::new();
    for failure in row.policies.iter().flat_map(|policy| &policy.details) {
        *results.entry(failure.result.clone()).or_default() += failure.count;
    }
    let base = proto::TlsReportDay {
        day: row.day,
        domain: row.domain.clone(),
        successes: row.policies.iter().map(|policy| policy.successes).sum(),
        failures: row.policies.iter().map(|policy| policy.failures).sum(),
        results,
        ..proto::TlsReportDay::default()
    };
    match ReportState::of(row) {
        ReportState::Counting => {
            proto::TlsReportDay { state: proto::TlsReportState::TlsReportCounting.into(), ..base }
        }
        ReportState::Claimed { by, .. } => proto::TlsReportDay {
            state: proto::TlsReportState::TlsReportClaimed.into(),
            node: by.0,
            ..base
        },
        ReportState::Ended { at, outcome } => proto::TlsReportDay {
            state: proto::TlsReportState::TlsReportEnded.into(),
            ended_ms: at.0,
            outcome,
            ..base
        },
    }
}

/// Builds a domain's TLS report as it would be sent now.
pub(crate) async fn preview(
    ports: &Ports,
    request: proto::TlsReportPreviewRequest,
) -> Result<proto::TlsReportPreviewReply, Status> {
    let day = if request.day == 0 { day_of(Timestamp::now()) } else { request.day };
    let json = ports.tls.preview_report(day, domain(&request.domain)?).await?;
    Ok(proto::TlsReportPreviewReply { json })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_are_normalized() {
        assert_eq!(domain("Bücher.example.").unwrap(), "xn--bcher-kva.example");
        assert_eq!(domain("EXAMPLE.com").unwrap(), "example.com");
        assert!(domain("").is_err() && domain("*").is_err() && domain("*.a").is_err());
    }
}
