//! Tests of which finding a provider's trouble gives.

use convoy_proto::admin::SourceOutcomes;

use super::*;

const NOW_MS: u64 = 1 << 40;

fn setting<'a>(config: &'a Config, controllers: &'a Controllers) -> Setting<'a> {
    Setting {
        config,
        waves: &[],
        all_waves: &[],
        controllers,
        is_in_use: &|_, _| true,
        is_listed: &|name| name == "listed.test",
        now_ms: NOW_MS,
    }
}

/// The findings beside a healthy provider. `listed.test` has a finding already.
fn found(mut others: Vec<HealthFinding>, providers: &[ProviderOverview]) -> Vec<HealthFinding> {
    let healthy = ProviderOverview { delivered: 9000, ..Default::default() };
    let (config, controllers) = (Config::from_text("").unwrap(), Controllers::default());
    add(&mut others, &[providers, &[healthy]].concat(), &setting(&config, &controllers));
    others
}

fn names(all: &[HealthFinding]) -> String {
    all.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn stuck(name: &str, last_error: &str) -> ProviderOverview {
    let (name, last_error) = (name.to_owned(), last_error.to_owned());
    let one = ProviderOverview { name, last_error, queued_recipients: 40, ..Default::default() };
    ProviderOverview { stuck_recipients: Some(40), is_stuck: true, ..one }
}

#[test]
fn pauses_waves_and_small_dead_domains_are_not_blamed_on_a_provider_or_address() {
    for (name, condition, queued_recipients, deferred, expected) in [
        ("a.test", Trouble::Unreachable, 500, 0, "ProviderInTrouble"),
        ("a.test", Trouble::Unreachable, 5, 0, ""),
        ("a.test", Trouble::Throttled, 50, 0, ""),
        ("listed.test", Trouble::Throttled, 50, 0, "ProviderInTrouble"),
        ("a.test", Trouble::Paused, 500, 0, ""),
        ("a.test", Trouble::Backoff, 500, 9, "SourceBlocked"),
        ("a.test", Trouble::Wave, 500, 9, ""),
    ] {
        let sources = vec![
            SourceOutcomes { delivered: 3, ..SourceOutcomes::default() },
            SourceOutcomes { address: "::1".into(), deferred, ..SourceOutcomes::default() },
        ];
        let name = name.to_owned();
        let mut one = ProviderOverview { name, queued_recipients, sources, ..Default::default() };
        trouble::set(&mut one, &[condition].into());
        assert_eq!(one.trouble.contains("failing"), expected.contains("Source"));
        assert_eq!(names(&found(Vec::new(), &[one])), expected, "{condition:?}");
    }
}

#[test]
fn deferrals_are_a_finding_while_mail_is_stuck_and_only_then() {
    let waiting = stuck("a.test", "451 4.3.0 <ann@a.test>: ann must wait");
    let all = found(Vec::new(), std::slice::from_ref(&waiting));
    assert!(all[0].evidence.ends_with("reply: 451 4.3.0 <***@a.test>: *** must wait"), "{all:?}");
    let greylisted = ProviderOverview {
        queued_recipients: 900,
        deferred: 900,
        stuck_recipients: Some(0),
        is_stuck: false,
        ..waiting
    };
    assert_eq!(found(Vec::new(), &[greylisted]), []);
}

#[test]
fn one_cause_is_one_finding() {
    let dead = |name| ProviderOverview {
        queued_recipients: 0,
        bounced: 500,
        is_stuck: false,
        ..stuck(name, "550 5.1.1 User unknown")
    };
    let unresolved = |name| stuck(name, "DNS lookup failed");
    let deferring = |name| stuck(name, "451 4.3.0 Local error");
    let trip = |age_ms| vec![Kind::BreakerTripped.of("job j", "").since(NOW_MS - age_ms)];
    let resolver = || vec![Kind::ResolverDown.of("n1", "")];
    for (others, providers, expected) in [
        (vec![], [dead("a"), dead("b")], "MailFailing"),
        (trip(0), [dead("a"), dead("b")], "BreakerTripped"),
        (trip(BREAKER_MS), [dead("a"), dead("b")], "BreakerTripped MailFailing"),
        (trip(0), [dead("a"), deferring("b")], "BreakerTripped ProviderInTrouble"),
        (vec![], [dead("a"), deferring("b")], "ProviderInTrouble ProviderInTrouble"),
        (resolver(), [unresolved("a"), unresolved("b")], "ResolverDown"),
        (resolver(), [unresolved("a"), deferring("b")], "ResolverDown ProviderInTrouble"),
    ] {
        assert_eq!(names(&found(others, &providers)), expected);
    }
    assert_eq!(found(resolver(), &[unresolved("a"), unresolved("b")])[0].recipients, 80);
}

#[test]
fn three_providers_with_the_same_reply_share_a_finding_that_names_the_address() {
    let one = |name, reply| {
        let source = SourceOutcomes { address: "::1".into(), deferred: 2, ..Default::default() };
        ProviderOverview { sources: vec![source], ..stuck(name, reply) }
    };
    let mut all = ["a", "b", "c"].map(|name| one(name, "421 The ferry has not sailed")).to_vec();
    all.push(one("d", "421 Closed"));
    let found = found(Vec::new(), &all);
    assert_eq!(names(&found), "ProviderInTrouble MailFailing");
    assert!(found[1].evidence.contains("a, b, c, from ::1"), "{found:?}");
}

#[test]
fn fewer_bounces_than_begin_a_hold_are_no_finding() {
    for (bounced, expected) in [(15, ""), (20, "ProviderInTrouble")] {
        let one =
            ProviderOverview { name: "a".into(), delivered: 9, bounced, ..Default::default() };
        let mut all = Vec::new();
        add(&mut all, &[one], &setting(&Config::from_text("").unwrap(), &Controllers::default()));
        assert_eq!(names(&all), expected);
    }
}

#[test]
fn a_few_failures_at_a_small_provider_are_not_blamed_on_an_address() {
    for (delivered, expected) in [(1, ""), (500, "SourceBlocked")] {
        let sources = vec![
            SourceOutcomes { delivered, ..SourceOutcomes::default() },
            SourceOutcomes { deferred: 3, ..SourceOutcomes::default() },
        ];
        let one = ProviderOverview { delivered, deferred: 3, sources, ..Default::default() };
        assert_eq!(names(&found(Vec::new(), &[one])), expected);
    }
}

#[test]
fn a_listing_harms_the_recent_recipients_of_its_address() {
    let source =
        SourceOutcomes { address: "::1".into(), delivered: 5, bounced: 1, ..Default::default() };
    let one = ProviderOverview { sources: vec![source], ..Default::default() };
    let mut all = ["::1", "::11"]
        .map(|it| HealthFinding { source: it.into(), ..Kind::SourceListed.of("", "") });
    weigh_listings(&mut all, [&one, &one].into_iter());
    assert_eq!(all.map(|it| it.recipients), [12, 0]);
}
