use std::collections::{BTreeMap, BTreeSet};

use super::*;

const SERIES_MAX: usize = COMBINATIONS_MAX + 2 * NAMES_MAX + 1;

fn defer(counters: &mut LabelledCounters, hour: u64, queue: &str, tenant: &str, recipients: u64) {
    let now = Timestamp(hour * HALF_LIFE_S * 1000);
    counters.select(now, &queue.parse().unwrap(), tenant, recipients).deferred += recipients;
}

/// The deferrals of each exported series, by `provider/vmta/tenant`.
fn scrape(counters: &LabelledCounters) -> BTreeMap<String, u64> {
    let all = counters.exported();
    let entry = |series: &LabelledAttempts| {
        let Labels { provider, vmta, tenant } = &*series.labels;
        (format!("{provider}/{vmta}/{tenant}"), series.attempts.deferred)
    };
    let scraped: BTreeMap<_, _> = all.iter().map(entry).collect();
    assert_eq!(scraped.len(), all.len(), "two series have the same labels");
    scraped
}

fn fill_with_domains(counters: &mut LabelledCounters, hour: u64, recipients: u64) {
    for n in 0..NAMES_MAX {
        defer(counters, hour, &format!("d{n}.example/v"), "", recipients);
    }
}

#[test]
fn rollups_and_large_domains_are_named_after_small_domains_took_all_names() {
    let mut counters = LabelledCounters::default();
    fill_with_domains(&mut counters, 0, 1);
    defer(&mut counters, 0, "small.example/v", "", 1);
    defer(&mut counters, 0, "quiet.rollup/v", "acme", 1);
    (0..100).for_each(|_| defer(&mut counters, 0, "gmail.com/v", "", 1));
    let scraped = scrape(&counters);
    assert_eq!(scraped["quiet.rollup/v/acme"], 1);
    assert!(scraped["gmail.com/v/"] >= 78, "{scraped:?}");
    assert_eq!(scraped["gmail.com/v/"] + scraped["other/v/"], 101);
    assert_eq!(scraped.len(), NAMES_MAX + 2);
}

#[test]
fn a_series_that_leaves_adds_nothing_to_other_and_returns_with_its_value() {
    let mut counters = LabelledCounters::default();
    defer(&mut counters, 0, "gmail.com/v", "", 1000);
    fill_with_domains(&mut counters, 24, 100);
    let scraped = scrape(&counters);
    assert!(!scraped.contains_key("gmail.com/v/") && !scraped.contains_key("other/v/"));
    defer(&mut counters, 48, "gmail.com/v", "", 30);
    assert_eq!(scrape(&counters)["gmail.com/v/"], 1030);
}

#[test]
fn things_that_are_called_other_share_the_series_of_the_rest() {
    let mut counters = LabelledCounters::default();
    defer(&mut counters, 0, "other/v", "other", 1);
    fill_with_domains(&mut counters, 0, 1);
    defer(&mut counters, 0, "small.example/v", "other", 1);
    assert_eq!(scrape(&counters)["other/v/other"], 2);
}

#[test]
fn combinations_beyond_the_limit_keep_their_provider() {
    let mut counters = LabelledCounters::default();
    for n in 0..COMBINATIONS_MAX + 7 {
        defer(&mut counters, 0, &format!("gmail.com/v{}", n % 40), &format!("t{}", n / 40), 1);
    }
    let scraped = scrape(&counters);
    assert_eq!((scraped.len(), scraped["gmail.com/other/other"]), (COMBINATIONS_MAX + 1, 7));
}

#[test]
fn series_stay_bounded_and_monotonic_while_the_largest_names_change() {
    let mut counters = LabelledCounters::default();
    let (mut before, mut ever) = (BTreeMap::new(), BTreeSet::new());
    for n in 0..100_000_u64 {
        // Every second result belongs to a few names that change with the hour.
        let hour = n / 2000;
        let name = |all: u64| if n % 2 == 0 { hour * 1000 + n / 2 % (all / 500) } else { n % all };
        let ending = if n % 3 == 0 { "rollup" } else { "example" };
        let queue = format!("d{}.{ending}/v{}", name(10_007), name(3001));
        defer(&mut counters, hour * 6, &queue, &format!("t{}", name(9001)), 10);
        assert!(counters.series.len() <= KEPT_MAX);
        if n % 250 == 0 {
            let scraped = scrape(&counters);
            assert!(scraped.len() <= SERIES_MAX, "{}", scraped.len());
            for (labels, count) in &scraped {
                assert!(before.get(labels).is_none_or(|old| old <= count), "{labels} at {n}");
            }
            ever.extend(scraped.keys().cloned());
            before = scraped;
        }
    }
    assert!(ever.len() > 2 * KEPT_MAX, "only {} series were seen", ever.len());
}
