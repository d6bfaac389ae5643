//! Tests of merging and limiting the providers.

use convoy_proto::backlog::Trouble;

use super::*;

/// A row whose conditions are those that `trouble` names.
fn row(name: &str, delivered: u64, deferred: u64, trouble: &str) -> ProviderOverview {
    let all = (1..).map_while(|number: i32| Trouble::try_from(number).ok());
    let named = all.filter(|it| trouble.split(", ").any(|part| part == it.text()));
    let (name, conditions) = (name.to_owned(), named.map(i32::from).collect());
    let trouble = trouble.to_owned();
    ProviderOverview { name, delivered, deferred, trouble, conditions, ..Default::default() }
}

#[test]
fn shares_are_judged_from_the_sums_and_conditions_from_any_node() {
    for (one, other, expected) in [
        (row("a", 0, 10, ""), row("a", 0, 10, ""), "100% deferred"),
        (row("a", 0, 20, "100% deferred"), row("a", 980, 0, ""), ""),
        (row("a", 9, 0, ""), ProviderOverview { inconclusive: 90, ..row("a", 11, 91, "") }, ""),
        (row("a", 5, 0, ""), row("a", 0, 0, "hosts unavailable"), "hosts unavailable"),
        (row("a", 0, 0, "paused"), row("a", 0, 0, "in back-off, paused"), "in back-off, paused"),
    ] {
        assert_eq!(
            merge([&one, &other].into_iter(), &Recent::default(), |_| false)[0].trouble,
            expected
        );
    }
}

#[test]
fn the_queue_and_error_are_those_of_the_node_in_trouble() {
    let with =
        |row, text: &str| ProviderOverview { queue: text.into(), last_error: text.into(), ..row };
    let rows = [with(row("a", 900, 9, ""), "calm"), with(row("a", 0, 0, "paused"), "troubled")];
    let merged = merge(rows.iter(), &Recent::default(), |_| false).remove(0);
    assert_eq!((merged.queue.as_str(), merged.last_error.as_str()), ("troubled", "troubled"));
}

#[test]
fn dead_domains_come_first_but_leave_room_for_the_busiest() {
    let dead = (0..500).map(|n| row(&format!("dead{n}"), 0, 1, "hosts unavailable"));
    let busy = (0..500).map(|n| row(&format!("busy{n}"), 100 + n, 0, ""));
    let merged = merge(dead.chain(busy).collect::<Vec<_>>().iter(), &Recent::default(), |_| false);
    let in_trouble = merged.iter().take_while(|one| !one.trouble.is_empty()).count();
    assert_eq!((merged.len(), in_trouble, merged[30].name.as_str()), (50, 30, "busy499"));
}

#[test]
fn a_small_throttled_provider_is_judged_among_many_busier_ones() {
    let queue = "slow/v".to_owned();
    let slow =
        ProviderOverview { queued_recipients: 9, queue: queue.clone(), ..row("slow", 0, 1, "") };
    let rows: Vec<_> =
        (0..500).map(|n| row(&format!("busy{n}"), 100, 0, "")).chain([slow]).collect();
    let trouble = vec![Trouble::Blocked.into()];
    let state = QueueState { queue, trouble, last_error: "421 no".into(), ..QueueState::default() };
    let first =
        judge(merge(rows.iter(), &Recent::default(), |name| name == "slow"), &[state]).remove(0);
    assert_eq!((&*first.name, &*first.trouble, &*first.last_error), ("slow", "blocked", "421 no"));
}

#[test]
fn failing_addresses_are_kept_when_there_are_too_many() {
    let source = |n: u64| SourceOutcomes {
        address: format!("192.0.2.{n}"),
        delivered: 200 - n,
        deferred: u64::from(n == 200),
        ..SourceOutcomes::default()
    };
    let row = ProviderOverview { sources: (1..=200).map(source).collect(), ..row("a", 1, 0, "") };
    let sources = merge([&row, &row].into_iter(), &Recent::default(), |_| false).remove(0).sources;
    assert_eq!((sources.len(), sources[0].delivered), (SOURCES_MAX, 398));
    assert_eq!(sources[SOURCES_MAX - 1], SourceOutcomes { deferred: 2, ..source(200) });
}
