//! The metrics of adaptive shaping's controllers, summed by provider and scope. No label names an
//! address or a sender, since there can be thousands.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Timestamp;
use convoy_message::attempt_stats::OTHER;
use convoy_proto::controllers::ControllerScope;
use convoy_proto::shaping::Controller;
use convoy_proto::shaping::controller::Phase;
use convoy_proto::shaping_text;
use convoy_state::meta::shaping::Controllers;

use super::writer::{MetricsWriter, label};

/// The number of providers that are named.
const NAMES_MAX: usize = 50;

/// A controller with its scope, and its limit on the messages of a connection.
type Row<'a> = (ControllerScope, &'a Controller, Option<u32>);

/// The controllers of one provider and scope.
#[derive(Default)]
struct Group {
    states: BTreeMap<&'static str, u64>,
    /// The start of the oldest block.
    blocked_since: Option<u64>,
    // The lowest limits.
    per_hour: Option<u64>,
    connections: Option<u32>,
    messages: Option<u32>,
}

impl Group {
    fn add(&mut self, controller: &Controller, messages: Option<u32>) {
        let limits = controller.limits.unwrap_or_default();
        *self.states.entry(shaping_text::state(controller)).or_default() += 1;
        lower(&mut self.blocked_since, blocked_since(controller));
        lower(&mut self.per_hour, limits.per_hour);
        lower(&mut self.connections, limits.connections);
        lower(&mut self.messages, messages);
    }
}

fn lower<T: Ord>(lowest: &mut Option<T>, value: Option<T>) {
    *lowest = lowest.take().into_iter().chain(value).min();
}

const fn blocked_since(controller: &Controller) -> Option<u64> {
    match controller.phase {
        Some(Phase::BlockedSince(at)) if controller.fixed_until == 0 => Some(at),
        Some(_) | None => None,
    }
}

fn rows(all: &Controllers) -> impl Iterator<Item = Row<'_>> {
    let addresses = all.all().map(|(_, state)| (ControllerScope::SourceAddress, state, None));
    addresses.chain(all.all_scoped().filter_map(|row| {
        let messages = Some(row.messages_per_connection).filter(|limit| *limit > 0);
        Some((ControllerScope::of_row(row.scope())?, row.state(), messages))
    }))
}

/// The providers that are named: those with the most blocks, and then the most controllers.
fn named(all: &Controllers) -> BTreeSet<&str> {
    let mut weights: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for (_, state, _) in rows(all) {
        let (blocks, count) = weights.entry(&state.provider).or_default();
        *blocks += u64::from(blocked_since(state).is_some());
        *count += 1;
    }
    let mut ranked: Vec<_> = weights.into_iter().collect();
    ranked.sort_by_key(|(_, weight)| Reverse(*weight));
    ranked.into_iter().take(NAMES_MAX).map(|(provider, _)| provider).collect()
}

/// The groups with their labels.
fn groups(all: &Controllers) -> Vec<(String, Group)> {
    let (named, mut groups) = (named(all), BTreeMap::<_, Group>::new());
    for (scope, state, messages) in rows(all) {
        let provider = named.get(state.provider.as_str()).copied().unwrap_or(OTHER);
        groups.entry((provider, scope)).or_default().add(state, messages);
    }
    let labelled = groups.into_iter().map(|((provider, scope), group)| {
        ([label("provider", provider), label("scope", scope.name())].join(","), group)
    });
    labelled.collect()
}

/// The samples of the groups that have a value.
fn samples<V>(groups: &[(String, Group)], value: impl Fn(&Group) -> Option<V>) -> Vec<(String, V)> {
    groups.iter().filter_map(|(labels, group)| Some((labels.clone(), value(group)?))).collect()
}

pub(super) fn write(page: &mut MetricsWriter, all: &Controllers, now: Timestamp) {
    let groups = groups(all);
    let counts = groups.iter().flat_map(|(labels, group)| {
        let states = group.states.iter();
        states.map(move |(state, count)| (format!("{labels},{}", label("state", state)), count))
    });
    page.family(
        "convoy_shaping_controllers",
        "gauge",
        "Controllers of adaptive shaping in the whole cluster, by provider, scope and state: \
         adapting, blocked or fixed.",
        counts,
    );
    page.family(
        "convoy_shaping_blocked_seconds",
        "gauge",
        "Duration of the oldest block among the controllers of a provider and scope; absent if \
         none is blocked.",
        samples(&groups, |group| Some(now.since(Timestamp(group.blocked_since?)).as_secs())),
    );
    page.family(
        "convoy_shaping_lowest_rate",
        "gauge",
        "Lowest rate limit among the controllers of a provider and scope, in recipients per \
         second.",
        samples(&groups, |group| Some(group.per_hour? as f64 / 3600.0)),
    );
    page.family(
        "convoy_shaping_lowest_connections",
        "gauge",
        "Lowest limit on connections among the controllers of a provider's source addresses.",
        samples(&groups, |group| group.connections),
    );
    page.family(
        "convoy_shaping_messages_per_connection",
        "gauge",
        "Limit on the messages of one connection that adaptive shaping has learned for a provider.",
        samples(&groups, |group| group.messages),
    );
}

#[cfg(test)]
pub(super) mod tests {
    use convoy_proto::shaping::Limits;

    use super::*;

    /// Controllers that give 13 samples, with at least one of each metric.
    pub(in crate::node::metrics) fn figures() -> Controllers {
        let mut all = crate::queues::shaping::tests::sample();
        let limits = Some(Limits { per_hour: None, connections: Some(4) });
        let row = Controller { provider: "p.example".into(), limits, ..Controller::default() };
        all.insert([192, 0, 2, 3].into(), row);
        all
    }

    fn page(all: &Controllers) -> Vec<String> {
        let mut page = MetricsWriter::default();
        write(&mut page, all, Timestamp(100_000));
        page.text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn controllers_are_summed_by_provider_and_scope() {
        let lines = page(&figures());
        for line in [
            r#"controllers{P,scope="source-address",state="adapting"} 2"#,
            r#"controllers{P,scope="source-address",state="blocked"} 1"#,
            r#"controllers{P,scope="sender-domain",state="adapting"} 2"#,
            r#"blocked_seconds{P,scope="source-address"} 40"#,
            r#"lowest_rate{P,scope="source-address"} 0.01"#,
            r#"lowest_rate{P,scope="sender-domain"} 0.5"#,
            r#"lowest_rate{P,scope="recipient-domain"} 2"#,
            r#"lowest_connections{P,scope="source-address"} 4"#,
            r#"messages_per_connection{P,scope="connection"} 20"#,
        ] {
            let line = format!("convoy_shaping_{}", line.replace('P', r#"provider="p.example""#));
            assert!(lines.contains(&line), "{line} is missing in {lines:#?}");
        }
        assert_eq!(lines.len(), 13, "{lines:#?}");
    }

    #[test]
    fn a_blocked_provider_is_named_however_many_others_there_are() {
        let mut all = Controllers::default();
        for n in 100..200 {
            let phase = (n == 199).then_some(Phase::BlockedSince(1));
            let row = Controller { provider: format!("{n}.example"), phase, ..Default::default() };
            all.insert([192, 0, 2, 1].into(), row);
        }
        let lines = page(&all);
        let has = |part: &str| lines.iter().any(|line| line.contains(part));
        assert!(has(r#"blocked_seconds{provider="199.example""#), "{lines:#?}");
        assert!(has(r#""other",scope="source-address",state="adapting"} 50"#), "{lines:#?}");
        assert_eq!(lines.len(), NAMES_MAX + 2);
    }
}
