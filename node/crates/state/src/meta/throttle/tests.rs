use super::*;

fn word(index: u64, holds: bool) -> ThrottleSetting {
    ThrottleSetting {
        holds,
        since: Timestamp(index),
        end: ThrottleExpiry::Never,
        reason: format!("word {index}"),
        index,
    }
}

fn mode(queues: &str) -> ThrottleTarget {
    ThrottleTarget { source: None, queues: queues.to_owned() }
}

fn queue(name: &str) -> QueueName {
    name.parse().unwrap()
}

#[test]
fn the_latest_setting_for_a_queue_wins() {
    // Each case has the settings in the order in which they are applied, the queues that end up in
    // back-off mode, and the queues that do not.
    for (said, held, free) in [
        (&[("a.com/v", true)][..], &["a.com/v", "a.com/V"][..], &["a.com/w", "b.com/v"][..]),
        (&[("a.com/v", true), ("a.com/v", false)], &[], &["a.com/v"]),
        (&[("*/v", true), ("a.com/v", false)], &["b.com/v"], &["a.com/v", "b.com/w"]),
        (&[("a.com/v", false), ("*/v", true)], &["a.com/v", "b.com/v"], &[]),
        (
            &[("*/*", true), ("a.com/*", false), ("a.com/v", true)],
            &["a.com/v", "b.c/w"],
            &["a.com/w"],
        ),
        (&[("a.com/v", true), ("b.com/w", true), ("*/*", false)], &[], &["a.com/v", "b.com/w"]),
    ] {
        let mut all = Throttles::default();
        for (index, (queues, holds)) in (1..).zip(said) {
            all.apply(mode(queues), word(index, *holds), None).unwrap();
        }
        let is_held = |name: &&str| all.last_word(&queue(name), None).is_some_and(|w| w.holds);
        assert!(held.iter().all(is_held), "{said:?}: {all:?}");
        assert!(!free.iter().any(is_held), "{said:?}: {all:?}");
    }
}

#[test]
fn source_addresses_are_independent_of_modes_and_of_each_other() {
    let mut all = Throttles::default();
    let [one, two] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(|octets| Some(IpAddr::from(octets)));
    all.apply(ThrottleTarget { source: one, queues: "*/v".to_owned() }, word(1, true), None)
        .unwrap();
    all.apply(ThrottleTarget { source: two, queues: "a.com/v".to_owned() }, word(2, true), None)
        .unwrap();
    let held = |name: &str, source| all.last_word(&queue(name), source).is_some();
    assert!(held("a.com/v", one) && held("b.com/v", one));
    assert!(held("a.com/v", two) && !held("b.com/v", two));
    assert!(!held("a.com/v", None));
}

#[test]
fn of_two_concurrent_settings_the_first_wins() {
    let mut all = Throttles::default();
    let subject = || mode("a.com/v");
    assert_eq!(all.apply(subject(), word(5, true), Some(0)), Ok(vec![]));
    assert_eq!(all.apply(subject(), word(6, true), Some(0)), Err(ThrottleRejection::Late));
    // The same setting is retried because its reply was lost.
    let again = ThrottleSetting { index: 7, ..word(5, true) };
    assert_eq!(all.apply(subject(), again, Some(0)), Ok(vec![]));
    assert_eq!(all.get(&subject()).unwrap().index, 5);
    assert_eq!(all.apply(subject(), word(8, false), Some(5)), Ok(vec![]));
    assert_eq!(all.apply(subject(), word(9, false), Some(5)), Err(ThrottleRejection::Late));
}

#[test]
fn a_pattern_setting_replaces_those_that_it_covers() {
    let mut all = Throttles::default();
    for (index, queues) in (1..).zip(["a.com/v", "a.com/w", "b.com/v", "*/w"]) {
        all.apply(mode(queues), word(index, true), None).unwrap();
    }
    let gone = all.apply(mode("*/v"), word(9, false), None).unwrap();
    assert_eq!(gone, [mode("a.com/v"), mode("b.com/v")]);
    let left: Vec<&str> = all.all().map(|(subject, _)| subject.queues.as_str()).collect();
    assert_eq!(left, ["*/v", "*/w"]);
}

#[test]
fn a_lifting_setting_is_kept_while_it_is_an_exception_to_a_pattern() {
    let hour = |n: u64| Timestamp(n * 3_600_000);
    let at = |n: u64, holds| ThrottleSetting { since: hour(n), ..word(n + 1, holds) };
    let mut all = Throttles::default();
    all.apply(mode("*/v"), at(0, true), None).unwrap();
    all.apply(mode("a.com/v"), at(0, false), None).unwrap();
    all.apply(mode("a.com/w"), at(0, false), None).unwrap();
    let gone = all.apply(mode("x.com/x"), at(2, true), None).unwrap();
    assert_eq!(gone, [mode("a.com/w")], "the other one is an exception");
}

#[test]
fn the_number_of_settings_is_bounded_and_lifting_always_works() {
    let mut all = Throttles::default();
    for n in 0..MAX_QUEUE_SETTINGS as u64 {
        all.insert(mode(&format!("d{n}/v")), word(n + 1, true));
    }
    assert_eq!(
        all.apply(mode("more/v"), word(99_999, true), Some(0)),
        Err(ThrottleRejection::NoPlace)
    );
    assert!(all.apply(mode("d1/v"), word(99_999, false), None).is_ok());
    assert!(all.apply(mode("*/*"), word(100_000, false), None).is_ok());
    assert_eq!(all.all().count(), 1);
    assert_eq!(all.apply(mode("a b"), word(100_001, true), None), Err(ThrottleRejection::NoPlace));
}

#[test]
fn a_restriction_expires_at_its_own_or_the_configured_time() {
    let minute = Some(Duration::from_secs(60));
    for (end, configured, ends) in [
        (ThrottleExpiry::Configured, None, None),
        (ThrottleExpiry::Configured, minute, Some(Timestamp(61_000))),
        (ThrottleExpiry::Never, minute, None),
        (ThrottleExpiry::At(Timestamp(5000)), minute, Some(Timestamp(5000))),
    ] {
        let word = ThrottleSetting { since: Timestamp(1000), end, ..word(1, true) };
        assert_eq!(word.ends(configured), ends, "{end:?}");
        assert!(word.holds_at(Timestamp(4999), configured));
        assert_eq!(word.holds_at(Timestamp(61_000), configured), ends.is_none());
        assert!(!ThrottleSetting { holds: false, ..word }.holds_at(Timestamp(2000), configured));
    }
}
