//! Completes a report: finds the names under which mail is counted, and adds the mail that is still
//! queued, which has no outcome yet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use convoy_proto::admin::DomainsRequest;
use convoy_proto::lookups::{
    Dimension, Figures, OutcomesRequest, ReportReply, ReportRequest, ReportRow, Subject,
};
use convoy_proto::outcomes::Label;
use convoy_state::meta::queue_pattern::QueuePattern;
use tonic::Status;

use super::unmatched;
use crate::accounting::history;
use crate::ports::Ports;
use crate::queues::selection::Selection;
use crate::queues::show::list_domains;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::refused;

/// A longer name has no row of its own.
const MAX_NAME_BYTES: usize = 255;
const MAX_NAMES: usize = 100;

pub(crate) async fn read(
    ports: &Ports,
    scope: Scope,
    mut request: ReportRequest,
) -> Result<ReportReply, Status> {
    if request.until_ms > 0 && request.until_ms <= request.since_ms {
        return Err(refused("the range must begin before it ends"));
    }
    // The node that has the figures need not repeat the work of this one.
    let name = std::mem::take(&mut request.name);
    let with_queued = std::mem::take(&mut request.with_queued);
    if !name.is_empty() {
        request.names = Box::pin(names(ports, request.by(), name.clone())).await?;
    }
    if request.names.len() > MAX_NAMES {
        return Err(refused(format!("a report selects at most {MAX_NAMES} names")));
    }
    let counted = Box::pin(count(ports, scope, request.clone(), name));
    if !with_queued {
        return counted.await;
    }
    let all = DomainsRequest::default();
    let (reply, domains) = tokio::join!(counted, Box::pin(list_domains(ports, scope, &all)));
    let mut reply = ReportReply { lacks_queues: !domains.end.missing.is_empty(), ..reply? };
    let queued = domains.rows.into_iter().map(|row| (row.name, row.recipients)).collect();
    add_queued(&mut reply, &request, queued);
    Ok(reply)
}

/// Reads the figures, and similar names if `name` has none.
async fn count(
    ports: &Ports,
    scope: Scope,
    request: ReportRequest,
    name: String,
) -> Result<ReportReply, Status> {
    let mut reply = Box::pin(history::report(ports, scope, request.clone())).await?;
    if name.is_empty() || !reply.rows.is_empty() {
        return Ok(reply);
    }
    let label = match request.by() {
        Dimension::Unspecified | Dimension::Provider => Label::Provider,
        Dimension::Source => Label::Source,
        Dimension::Tenant => Label::Tenant,
        Dimension::Job => Label::Job,
    };
    let bounds_ms = vec![reply.start_ms, reply.end_ms];
    let range = OutcomesRequest { bounds_ms, ..OutcomesRequest::default() };
    let filter = (label, vec![(name, request.names)]);
    let found = Box::pin(unmatched::find(ports, scope, &range, filter)).await?;
    reply.candidates = found.into_iter().flat_map(|it| it.candidates).collect();
    Ok(reply)
}

/// A domain without its trailing dot.
pub(super) fn without_root(domain: &str) -> &str {
    domain.strip_suffix('.').filter(|rest| !rest.is_empty()).unwrap_or(domain)
}

/// The names under which the mail of `name` is counted. Remote bounces and complaints count for the
/// recipient's domain even if it is in a rollup.
pub(super) async fn names(
    ports: &Ports,
    by: Dimension,
    name: String,
) -> Result<Vec<String>, Status> {
    if name.len() > MAX_NAME_BYTES {
        return Err(refused(format!("a name has at most {MAX_NAME_BYTES} bytes")));
    }
    match by {
        Dimension::Unspecified => Err(refused("a name needs a dimension")),
        Dimension::Tenant | Dimension::Job => Ok(vec![name]),
        Dimension::Source => match name.parse::<IpAddr>() {
            Ok(address) => Ok(vec![address.to_string()]),
            Err(_) => Err(refused("a source is an IP address, such as 192.0.2.1")),
        },
        Dimension::Provider if name.contains(['*', '/', '@']) => {
            Err(refused("a provider is one domain or rollup, such as gmail.com"))
        }
        Dimension::Provider => {
            let name = without_root(&name);
            let pattern = QueuePattern::parse_idn(&format!("{name}/*")).map_err(refused)?;
            let own = pattern.single_domain().unwrap_or(name).to_owned();
            let selection = Selection::resolve(ports, pattern).await;
            let shared = selection.shared().iter().filter_map(QueuePattern::single_domain);
            let mut names: Vec<String> = shared.map(str::to_owned).chain([own]).collect();
            names.sort();
            names.dedup();
            Ok(names)
        }
    }
}

/// Adds the numbers of queued recipients, which `queued` has by provider.
fn add_queued(reply: &mut ReportReply, request: &ReportRequest, mut queued: BTreeMap<String, u64>) {
    let is_by_provider = request.by() == Dimension::Provider;
    let subject = request.subject.iter().map(|it| &it.name);
    let wanted: Vec<&String> = request.names.iter().chain(subject).collect();
    if is_by_provider && !wanted.is_empty() {
        queued.retain(|name, _| wanted.iter().any(|it| it.eq_ignore_ascii_case(name)));
    }
    reply.queued = Some(queued.values().sum());
    if !is_by_provider || request.subject.is_some() {
        return;
    }
    for row in &mut reply.rows {
        row.queued = row.subject.as_ref().map(|it| queued.remove(&it.name).unwrap_or(0));
    }
    // A provider that refuses every connection has no outcome. If rows were cut off, it cannot be
    // told from those.
    if reply.total_rows == reply.rows.len() as u64 {
        let mut rest: Vec<(String, u64)> = queued.into_iter().collect();
        rest.sort_by_key(|(_, count)| Reverse(*count));
        reply.total_rows += rest.len() as u64;
        reply.rows.extend(rest.into_iter().map(|(name, count)| ReportRow {
            subject: Some(Subject { name, tenant: String::new() }),
            figures: Some(Figures::default()),
            queued: Some(count),
            is_former_tenant: false,
        }));
        if request.max_items > 0 {
            reply.rows.truncate(request.max_items as usize);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_mail_is_shown_with_its_provider_even_without_an_outcome() {
        let subject = Some(Subject { name: "a.test".into(), tenant: String::new() });
        for (names, rows, total) in [
            (vec![], vec![Some(400), Some(7)], 407),
            (vec!["A.test".to_owned()], vec![Some(400)], 400),
        ] {
            let row = ReportRow { subject: subject.clone(), ..ReportRow::default() };
            let mut reply =
                ReportReply { rows: vec![row], total_rows: 1, ..ReportReply::default() };
            let by = Dimension::Provider.into();
            let request = ReportRequest { by, names, ..ReportRequest::default() };
            let queued = BTreeMap::from([("a.test".to_owned(), 400), ("b.test".to_owned(), 7)]);
            add_queued(&mut reply, &request, queued);
            let found: Vec<_> = reply.rows.iter().map(|row| row.queued).collect();
            assert_eq!((found, reply.queued), (rows, Some(total)));
        }
    }
}
