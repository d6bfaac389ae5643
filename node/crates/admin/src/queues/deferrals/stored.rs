//! The rows of `show deferrals` from the table of outcomes.

use std::collections::BTreeSet;
use std::time::Duration;

use convoy_message::attempt_stats::OTHER;
use convoy_proto::deferrals::{CauseCount, Dimension, Row};
use convoy_proto::lookups::{Counts, LabelFilter};
use convoy_proto::outcomes::Label;

use crate::accounting::outcomes::{Attempts, recent_attempts};
use crate::ports::Ports;
use crate::rpc::reply::off_thread;

const WINDOW: Duration = Duration::from_secs(3600);
const BY_PROVIDER: [Label; 3] = [Label::Provider, Label::Cause, Label::Scope];
const BY_OWNER: [Label; 6] =
    [Label::Tenant, Label::Job, Label::Sender, Label::EnvelopeSender, Label::Cause, Label::Scope];
/// The most values that one filter can have.
const MAX_VALUES: usize = 100;

/// The last hour's rows at the selected providers, or at all. A name may have several rows. `None`
/// if the table cannot answer.
pub(super) async fn rows(
    ports: &Ports,
    is_selected: Option<&(impl Fn(&str) -> bool + Sync)>,
) -> Option<Vec<Row>> {
    let mut providers = recent_attempts(ports, WINDOW, BY_PROVIDER, None).await?;
    let mut owners = Vec::new();
    if let Some(is_selected) = is_selected {
        providers.retain(|it| is_selected(it.values[0].as_deref().unwrap_or(OTHER)));
        for filter in filters(&providers) {
            owners.extend(recent_attempts(ports, WINDOW, BY_OWNER, Some(filter)).await?);
        }
    } else {
        owners = recent_attempts(ports, WINDOW, BY_OWNER, None).await?;
    }
    off_thread(move || convert(providers, owners)).await.ok()
}

/// Filters that together select each of the providers once.
fn filters(providers: &[Attempts<3>]) -> Vec<LabelFilter> {
    let names: BTreeSet<String> = providers.iter().filter_map(|it| it.values[0].clone()).collect();
    let (names, label) = (Vec::from_iter(names), i32::from(Label::Provider));
    names.chunks(MAX_VALUES).map(|some| LabelFilter { label, values: some.to_vec() }).collect()
}

fn convert(providers: Vec<Attempts<3>>, owners: Vec<Attempts<6>>) -> Vec<Row> {
    let or_other = |value: Option<String>| value.unwrap_or_else(|| OTHER.to_owned());
    let mut rows = Vec::new();
    for Attempts { values, counts } in providers {
        let [name, cause, scope] = values.map(or_other);
        rows.push(Row { dimension: Dimension::Provider.into(), name, ..row(counts, cause, scope) });
    }
    for Attempts { values, counts } in owners {
        let [tenant, job, author, envelope, cause, scope] = values.map(or_other);
        let unnamed = row(counts, cause, scope);
        let named = |dimension: Dimension, name: String| Row {
            dimension: dimension.into(),
            name,
            ..unnamed.clone()
        };
        let senders = BTreeSet::from([author, envelope]).into_iter().filter(|it| !it.is_empty());
        rows.extend(senders.map(|domain| named(Dimension::Sender, domain)));
        rows.push(named(Dimension::Tenant, tenant.clone()));
        rows.push(Row { tenant, ..named(Dimension::Job, job) });
    }
    rows
}

fn row(counts: Counts, cause: String, scope: String) -> Row {
    let Counts { delivered, deferred, bounced, .. } = counts;
    let failures = CauseCount { cause, scope, deferred, bounced };
    let causes = if deferred + bounced > 0 { vec![failures] } else { Vec::new() };
    Row { delivered, deferred, bounced, causes, ..Row::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deferral<const N: usize>(values: [&str; N]) -> Attempts<N> {
        let values = values.map(|value| (value != "?").then(|| value.to_owned()));
        Attempts { values, counts: Counts { deferred: 1, ..Counts::default() } }
    }

    #[test]
    fn an_attempt_counts_once_for_each_of_its_sender_domains() {
        for (author, envelope, expected) in [
            ("a", "b", "a/ b/ shop/ sale/shop"),
            ("a", "a", "a/ shop/ sale/shop"),
            ("", "", "shop/ sale/shop"),
            ("?", "?", "other/ shop/ sale/shop"),
        ] {
            let owner = deferral(["shop", "sale", author, envelope, "rate", ""]);
            let rows = convert(Vec::new(), vec![owner]);
            let names: Vec<_> =
                rows.iter().map(|it| format!("{}/{}", it.name, it.tenant)).collect();
            assert_eq!(names.join(" "), expected);
            assert!(rows.iter().all(|it| it.deferred == 1 && it.causes[0].cause == "rate"));
        }
    }

    #[test]
    fn a_provider_with_several_causes_is_in_one_filter() {
        let provider = |n: usize| deferral([(n % 150).to_string().as_str(), "rate", ""]);
        let providers: Vec<_> = (0..300).map(provider).collect();
        let sizes: Vec<_> = filters(&providers).iter().map(|it| it.values.len()).collect();
        assert_eq!(sizes, [100, 50]);
    }
}
