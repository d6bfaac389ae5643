//! Finds the values of a report's filters that match nothing, and similar values that do.

use std::time::Duration;

use convoy_config::model::reply_table::{self, Cause};
use convoy_proto::labels::{self, NO_REPLY};
use convoy_proto::lookups::{LabelFilter, OutcomesRequest, UnmatchedValue};
use convoy_proto::outcomes::Label;
use tonic::Status;

use super::search::within;
use crate::accounting::outcomes;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{off_thread, refused};

/// After this time, a report does without the advice.
const DEADLINE: Duration = Duration::from_secs(3);
const MAX_UNMATCHED: usize = 5;
const MAX_CANDIDATES: usize = 3;
/// The busiest values are compared, and only their beginnings, since that takes quadratic time.
const MAX_COMPARED_VALUES: u32 = 10_000;
const MAX_COMPARED_CHARS: usize = 40;

/// A value as the user wrote it, and the values under which its mail is counted.
pub(super) type Resolved = (String, Vec<String>);

/// The values of one filter that have no events in the range and for the tenants of `report`.
pub(super) async fn find(
    ports: &Ports,
    scope: Scope,
    report: &OutcomesRequest,
    (label, mut asked): (Label, Vec<Resolved>),
) -> Result<Vec<UnmatchedValue>, Status> {
    let [since_ms, .., until_ms] = report.bounds_ms[..] else { return Ok(Vec::new()) };
    let mut all = OutcomesRequest {
        bounds_ms: vec![since_ms, until_ms],
        filters: report.filters.clone(),
        by: vec![label.into()],
        max_items: MAX_COMPARED_VALUES,
        not_before_ms: report.not_before_ms,
        ..OutcomesRequest::default()
    };
    // A tenant's key must not learn the names of others.
    let keeps_tenant = label != Label::Tenant || report.not_before_ms > 0;
    all.filters.retain(|filter| keeps_tenant && filter.label() == Label::Tenant);
    let mut own = all.clone();
    let values = asked.iter().flat_map(|(_, stored)| stored.clone()).collect();
    own.filters.push(LabelFilter { label: label.into(), values });
    let Some(found) = counted_values(ports, scope, own).await else { return Ok(Vec::new()) };
    asked
        .retain(|(value, stored)| !value.is_empty() && !stored.iter().any(|it| found.contains(it)));
    asked.iter().try_for_each(|(value, _)| check_word(ports, label, value))?;
    let known = if asked.is_empty() { None } else { counted_values(ports, scope, all).await };
    // Without any mail, the range or the tenant is the reason.
    let Some(known) = known.filter(|known| !known.is_empty()) else { return Ok(Vec::new()) };
    let unmatched = move |(value, _): Resolved| {
        let candidates = similar_values(label, &value, &known);
        UnmatchedValue { label: label.into(), value, candidates }
    };
    off_thread(move || asked.into_iter().take(MAX_UNMATCHED).map(unmatched).collect()).await
}

async fn counted_values(
    ports: &Ports,
    scope: Scope,
    request: OutcomesRequest,
) -> Option<Vec<String>> {
    let reply = within(DEADLINE, Box::pin(outcomes::read(ports, scope, request))).await.ok()?;
    let groups = reply.groups.into_iter().filter(|group| !group.is_former_tenant);
    Some(groups.filter_map(|mut group| group.values.pop()?.name).collect())
}

/// Refuses a value that a label cannot have. A value with events is not checked, because an earlier
/// configuration may have defined it.
fn check_word(ports: &Ports, label: Label, value: &str) -> Result<(), Status> {
    let config = ports.runtime.config();
    let words: Vec<&str> = match label {
        Label::Cause => Cause::ALL.map(Cause::name).into_iter().chain([NO_REPLY]).collect(),
        Label::Scope => reply_table::Scope::ALL.map(reply_table::Scope::name).to_vec(),
        Label::Category => config.bounce_category_names(),
        _ => return Ok(()),
    };
    if words.contains(&value) {
        return Ok(());
    }
    let words: Vec<String> = words.into_iter().map(str::to_owned).collect();
    let near = similar_values(label, value, &words).into_iter().next();
    let hint = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
    let (name, words) = (labels::name(label), words.join(", "));
    Err(refused(format!("{name} cannot be {value:?}: choose from {words}{hint}")))
}

/// The known values that contain `value`, and then those that are spelled similarly.
fn similar_values(label: Label, value: &str, known: &[String]) -> Vec<String> {
    let key = |text: &str| -> String {
        // A common top-level domain does not make two providers similar.
        let stem = text.rsplit_once('.').filter(|_| label == Label::Provider);
        stem.map_or(text, |(stem, _)| stem)
            .to_lowercase()
            .chars()
            .take(MAX_COMPARED_CHARS)
            .collect()
    };
    let keys: Vec<String> = known.iter().map(String::as_str).map(key).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let close = similar::get_close_matches(key(value).as_str(), &keys, MAX_CANDIDATES, 0.7);
    let part = value.to_lowercase();
    let ranked = known.iter().zip(&keys).filter_map(|(name, key)| {
        let rank = close.iter().position(|it| it == key);
        let lacks_part = !name.to_lowercase().contains(&part);
        (rank.is_some() || !lacks_part).then_some(((lacks_part, rank.is_none(), rank), name))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(MAX_CANDIDATES).map(|(_, name)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_and_misspellings_have_candidates() {
        let known = ["", "gmx.com", "yahoo.rollup", "Spring"].map(String::from);
        for (label, value, expected) in [
            (Label::Provider, "YAH", "yahoo.rollup"),
            (Label::Provider, "yhaoo.com", "yahoo.rollup"),
            (Label::Provider, "aol.com", ""),
            (Label::Job, "sprint", "Spring"),
        ] {
            assert_eq!(similar_values(label, value, &known).join(" "), expected, "{value}");
        }
    }
}
