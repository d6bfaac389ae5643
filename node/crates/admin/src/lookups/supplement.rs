//! Completes a report from the table of outcomes with two further lookups: the causes of its
//! failures, and the number of recipients that are still queued.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_proto::admin::DomainsRequest;
use convoy_proto::labels::{self, BOUNCED, DEFERRED, REMOTE_BOUNCE};
use convoy_proto::lookups::{
    CauseCount, LabelValue, Outcome, OutcomeGroup, OutcomesReply, OutcomesRequest, PeriodSum,
    Supplement,
};
use convoy_proto::outcomes::Label;
use tonic::Status;

use super::search::within;
use crate::accounting::outcomes;
use crate::ports::Ports;
use crate::queues::show::list_domains;
use crate::rpc::fan_out::Scope;

/// Completes the reply to `request`, whose filters have their values as they are stored.
pub(super) async fn add(
    ports: &Ports,
    scope: Scope,
    request: &OutcomesRequest,
    reply: &mut OutcomesReply,
) -> Result<(), Status> {
    let [since_ms, .., until_ms] = request.bounds_ms[..] else { return Ok(()) };
    let mut failures = OutcomesRequest {
        bounds_ms: vec![since_ms, until_ms],
        filters: request.filters.clone(),
        by: vec![Label::Category.into(), Label::Status.into()],
        not_before_ms: request.not_before_ms,
        ..OutcomesRequest::default()
    };
    failures.filters.push(labels::filter(Label::Outcome, &[DEFERRED, BOUNCED, REMOTE_BOUNCE]));
    let failures = Box::pin(outcomes::read(ports, scope, failures));
    let causes = causes(&within(outcomes::DEADLINE * 2, failures).await?.groups);
    let mut supplement = Supplement { causes, ..Supplement::default() };
    if request.filters.iter().all(|filter| filter.label() == Label::Provider) {
        let domains = Box::pin(list_domains(ports, scope, &DomainsRequest::default())).await;
        let mut queued: BTreeMap<String, u64> =
            domains.rows.into_iter().map(|row| (row.name, row.recipients)).collect();
        queued.retain(|name, _| request.filters.iter().all(|it| it.values.contains(name)));
        supplement.queued = Some(queued.values().sum());
        supplement.lacks_queues = !domains.end.missing.is_empty();
        if request.by == [i32::from(Label::Provider)] && request.bounds_ms.len() == 2 {
            add_providers(reply, queued, request.max_items);
        }
    }
    reply.supplement = Some(supplement);
    Ok(())
}

fn causes(groups: &[OutcomeGroup]) -> Vec<CauseCount> {
    let mut causes = Vec::new();
    for group in groups {
        let value = |at: usize| group.values.get(at)?.name.clone();
        let (category, status) = value(0).zip(value(1)).unwrap_or_default();
        let cause = CauseCount { category, status, ..CauseCount::default() };
        let counts = labels::sum(&group.periods).counts.unwrap_or_default();
        for (outcome, count) in [
            (Outcome::Deferred, counts.deferred),
            (Outcome::Bounced, counts.bounced),
            (Outcome::RemoteBounce, counts.remote_bounces),
        ] {
            let outcome = outcome.into();
            causes.extend((count > 0).then(|| CauseCount { outcome, count, ..cause.clone() }));
        }
    }
    causes.sort_by_key(|cause| Reverse(cause.count));
    causes
}

fn add_providers(reply: &mut OutcomesReply, mut queued: BTreeMap<String, u64>, max_items: u32) {
    for name in reply.groups.iter().filter_map(|group| group.values.first()?.name.as_ref()) {
        reply.queued.insert(name.clone(), queued.remove(name).unwrap_or(0));
    }
    // A provider whose mail has only waited has no outcome. If groups were cut off, it cannot be
    // told from those.
    if reply.total_groups > reply.groups.len() as u64 {
        return;
    }
    let mut rest = Vec::from_iter(queued);
    rest.sort_by_key(|(_, count)| Reverse(*count));
    reply.total_groups += rest.len() as u64;
    if max_items > 0 {
        rest.truncate((max_items as usize).saturating_sub(reply.groups.len()));
    }
    reply.groups.extend(rest.iter().map(|(name, _)| OutcomeGroup {
        values: vec![LabelValue { name: Some(name.clone()) }],
        is_former_tenant: false,
        periods: vec![PeriodSum::default()],
    }));
    reply.queued.extend(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_with_queued_mail_gets_a_group_unless_groups_were_cut_off() {
        for (total_groups, max_items, expected) in
            [(1, 0, "a 4, c 9, b 7"), (1, 2, "a 4, c 9"), (2, 1, "a 4")]
        {
            let values = vec![LabelValue { name: Some("a".into()) }];
            let groups = vec![OutcomeGroup { values, ..OutcomeGroup::default() }];
            let mut reply = OutcomesReply { groups, total_groups, ..OutcomesReply::default() };
            let queued = [("a", 4), ("b", 7), ("c", 9)].map(|(name, n)| (name.to_owned(), n));
            add_providers(&mut reply, queued.into(), max_items);
            let names = reply.groups.iter().map(|group| group.values[0].name());
            let rows = names.map(|name| format!("{name} {}", reply.queued[name]));
            assert_eq!(Vec::from_iter(rows).join(", "), expected);
        }
    }
}
