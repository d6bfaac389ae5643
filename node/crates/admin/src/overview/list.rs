//! Merges the findings of all nodes and checks into the one list that every view shows. Performs no
//! I/O.
//!
//! The time at which a finding began is not replicated, because findings must work without a
//! quorum. Instead, the nodes exchange the start times from their latest lists, and the earliest
//! counts.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use convoy_proto::admin::{FindingStart, HealthFinding, HealthLevel};
use convoy_proto::finding::{Area, Kind};
use convoy_proto::format::plain;

use crate::ports::findings::NAMED_MAX;

/// The name of the findings of a node that sends no names.
const UNNAMED: &str = "Unnamed";

/// One finding for each name and subject, with a next step, the most harmful first.
pub(super) fn merge(found: impl IntoIterator<Item = HealthFinding>) -> Vec<HealthFinding> {
    let (mut all, mut positions) = (Vec::<HealthFinding>::new(), HashMap::new());
    for mut one in found {
        if one.name.is_empty() {
            UNNAMED.clone_into(&mut one.name);
        }
        let position =
            *positions.entry((one.name.clone(), one.subject.clone())).or_insert(all.len());
        let Some(known) = all.get_mut(position) else {
            all.push(one);
            continue;
        };
        known.recipients += one.recipients;
        known.level = known.level.max(one.level);
        // Several nodes report one advisory finding, whereas a node can have two faults of a kind.
        if !one.is_advisory && known.evidence != one.evidence {
            known.evidence = format!("{}; {}", known.evidence, one.evidence);
        }
    }
    all.sort_by_cached_key(|one| Reverse(harm(one)));
    all.into_iter().map(with_step).collect()
}

/// Makes one finding of the whole cluster if several nodes cannot use the same kind of service. It
/// stays the same finding when another node joins them.
pub(super) fn join_outages(all: &mut [HealthFinding]) {
    for kind in [Kind::UplinkDown, Kind::ResolverDown, Kind::SmartHostDown, Kind::FilterDown] {
        let nodes: BTreeSet<_> =
            all.iter().filter(|it| it.is(kind)).map(|it| &it.subject).collect();
        if nodes.len() > 1 {
            all.iter_mut().filter(|it| it.is(kind)).for_each(|it| it.subject.clear());
        }
    }
}

/// A critical fault of the cluster puts all mail at risk. So does one that will soon be critical,
/// whereas the other nodes take over from one that is down. A hold explains the warnings about
/// the mail that it concerns, so it precedes them.
fn harm(one: &HealthFinding) -> (u8, u64, i32, bool, bool) {
    let risk = match !one.is_advisory && one.level() == HealthLevel::Critical {
        true if one.is(Kind::NodeDown) => 2,
        true => 4,
        false if one.is_urgent => 3,
        false => u8::from(one.is(Kind::RefusalWave) || one.is(Kind::DestinationUnreachable)),
    };
    let area = one.area();
    (risk, one.recipients, one.level, area == Some(Area::Sending), area != Some(Area::Link))
}

fn with_step(one: HealthFinding) -> HealthFinding {
    let step = match one.area() {
        // In a command, this name would end the backticks early or not be shown as it is.
        Some(Area::Sending) if one.subject.contains('`') || plain(&one.subject) != one.subject => {
            "see `mtactl show pauses` and `mtactl show senders`".to_owned()
        }
        _ if !one.next_step.is_empty() => one.next_step.clone(),
        Some(Area::Cluster) => "see the groups and members in `mtactl cluster status`".to_owned(),
        Some(_) | None => "run `mtactl doctor`".to_owned(),
    };
    one.with_step(&step)
}

/// Replaces the findings of a name beyond [`NAMED_MAX`] by one that counts them. Returns the list,
/// and the findings that it has lost.
pub(super) fn shorten(all: Vec<HealthFinding>) -> [Vec<HealthFinding>; 2] {
    let mut unlisted = Vec::new();
    let mut counts = HashMap::<String, (usize, usize)>::new();
    for one in &all {
        counts.entry(one.name.clone()).or_default().0 += 1;
    }
    let keep = |one: HealthFinding| {
        let (total, seen) = counts.get_mut(&one.name)?;
        *seen += 1;
        if *seen > NAMED_MAX {
            unlisted.push(one.clone());
        }
        if *seen != NAMED_MAX + 1 {
            return (*seen <= NAMED_MAX).then_some(one);
        }
        let evidence = format!("{} more, such as: {}", *total - NAMED_MAX, one.evidence);
        let (subject, statement) = Default::default();
        Some(with_step(HealthFinding { subject, statement, evidence, ..one }))
    };
    let listed = all.into_iter().filter_map(keep).collect();
    [listed, unlisted]
}

/// Gives each finding the earliest start that is known of it.
pub(super) fn set_starts<'a>(
    all: &mut [HealthFinding],
    known: impl Iterator<Item = &'a FindingStart>,
    now_ms: u64,
) {
    let mut earliest = HashMap::new();
    for FindingStart { name, subject, since_ms } in known {
        let start = earliest.entry((name.clone(), subject.clone())).or_insert(*since_ms);
        *start = u64::min(*start, *since_ms);
    }
    for one in all {
        let own = if one.since_ms == 0 { now_ms } else { one.since_ms };
        let key = (one.name.clone(), one.subject.clone());
        one.since_ms = earliest.get(&key).map_or(own, |known| own.min(*known));
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::finding::Kind;

    use super::*;

    #[test]
    fn the_most_harmful_finding_is_first_in_any_order() {
        let mut found = [
            Kind::NoMajority.of("0", ""),
            HealthFinding { is_urgent: true, ..Kind::DiskFilling.of("1", "") },
            Kind::NodeDown.of("a", ""),
            Kind::MailStranded.of("b", "").harming(6),
            Kind::MailStranded.of("b", "").harming(6),
            Kind::ProviderInTrouble.of("c", "").harming(10),
            Kind::CertificateExpired.of("d", ""),
            Kind::SourceListed.of("e", ""),
            Kind::DiskFilling.of("f", ""),
            Kind::LinkSlow.of("g", ""),
        ];
        for _ in 0..found.len() {
            found.rotate_left(1);
            let all = merge(found.clone());
            assert_eq!(all.iter().map(|it| it.subject.as_str()).collect::<String>(), "01abcdefg");
            assert!(all.iter().all(|it| it.next_step.contains("mtactl")));
        }
    }

    #[test]
    fn many_findings_of_one_name_displace_no_other() {
        let many = (0..70).map(|n| Kind::SourceListed.of(n, "x"));
        let filters = ["a", "b"].map(|name| Kind::OptionalFilterDown.of("n1", name));
        let [all, unlisted] = shorten(merge(many.chain(filters)));
        assert_eq!(unlisted.len(), 20);
        let last: Vec<_> = all[NAMED_MAX..].iter().map(|it| it.evidence.as_str()).collect();
        assert_eq!(last, ["20 more, such as: x", "a; b"]);
    }

    #[test]
    fn a_resolver_that_no_node_can_use_is_one_finding() {
        let mut all = ["n2", "n1"].map(|node| Kind::ResolverDown.of(node, node));
        join_outages(&mut all);
        let [one] = &merge(all)[..] else { panic!("there are two") };
        assert_eq!((one.subject.as_str(), one.evidence.as_str()), ("", "n2; n1"));
    }

    #[test]
    fn the_earliest_start_counts() {
        let mut all = [("n1", 0), ("n2", 3), ("n3", 0)]
            .map(|(node, ms)| Kind::NodeDown.of(node, "").since(ms));
        let known = [("n1", 7), ("n1", 5), ("n2", 4)].map(|(node, since_ms)| FindingStart {
            name: "NodeDown".into(),
            subject: node.into(),
            since_ms,
        });
        set_starts(&mut all, known.iter(), 9);
        assert_eq!(all.map(|it| it.since_ms), [5, 3, 9]);
    }
}
