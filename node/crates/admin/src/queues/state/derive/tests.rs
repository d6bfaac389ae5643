//! Tests of the state of a queue in typical situations.

use convoy_proto::backlog::LimitInUse;

use super::super::facts::Source;
use super::*;

const QUEUE: &str = "a.example/v";
const DAY_S: u64 = 86_400;

fn facts() -> Facts {
    Facts { queue: QUEUE.to_owned(), now: Timestamp(1000), ..Facts::default() }
}

/// Facts with one source address for each of the shaped `rates`.
fn shaped(rates: &[Option<u64>], is_blocked: bool) -> Facts {
    let source = |(n, per_hour): (u8, &Option<u64>)| Source {
        address: [192, 0, 2, n].into(),
        per_hour: *per_hour,
        is_blocked: is_blocked && per_hour.is_some(),
    };
    Facts { sources: (1..).zip(rates).map(source).collect(), ..facts() }
}

/// A census of due and deferred recipients that expire in four days.
fn census(due: u64, deferred: u64) -> QueueCensus {
    let mut waiting = Vec::new();
    merge(&mut waiting, group(Cause::Sending, due));
    merge(&mut waiting, Waiting { until_ms: 600_000, ..group(Cause::Retry, deferred) });
    let expiries = [(4 * DAY_S, due + deferred)].into();
    QueueCensus { waiting, untried: Some(due), expiries, ..QueueCensus::default() }
}

/// A limit that is used up. It is a rate if it has a period.
fn spent(name: &str, queue: &str, limit: u64, period_s: u64) -> LimitInUse {
    let (name, queue, period_ms) = (name.to_owned(), queue.to_owned(), period_s * 1000);
    LimitInUse {
        name,
        queue,
        limit,
        period_ms,
        used: limit,
        is_exhausted: true,
        ..Default::default()
    }
}

#[test]
fn a_shaped_backlog_waits_for_the_rate_and_not_for_a_retry() {
    let state = state(&census(137, 13), &shaped(&[Some(20)], true));
    assert_eq!(state.headline(), "137 of 150 recipient(s) wait for adaptive shaping at 20/h");
    assert_eq!(state.waiting[0].command, "mtactl show shaping a.example");
    let reset = "mtactl reset shaping a.example --source 192.0.2.1";
    let retry = format!("{reset} && mtactl schedule {QUEUE} --retry-recipients");
    assert_eq!(state.waiting[0].override_command, reset);
    assert_eq!(state.waiting[1].override_command, retry);
    assert_eq!(state.waiting[1].command, "");
    assert_eq!((state.drain_s, state.expiring), (Some(27_000), 0));
    assert_eq!(state.trouble_text(), "blocked");
    let estimate = QueueState { is_estimate: true, expiring: 12, ..state };
    assert!(estimate.headline().starts_with("about 137 of 150 "));
    assert_eq!(estimate.outlook(), "about 8 h to drain; about 12 will expire first");
}

#[test]
fn trouble_depends_on_backlog_age_and_blocks() {
    let rate = |per_hour| vec![spent("max-msg-rate", QUEUE, per_hour, 3600)];
    let busy = QueueCensus {
        recently_attempted: 40_000,
        recently_delivered: 40_000,
        oldest_s: Some(7200),
        overdue_s: 7200,
        ..census(5_000_000, 900)
    };
    let old = |due, deferred| QueueCensus { oldest_s: Some(7200), ..census(due, deferred) };
    let held = QueueCensus { waiting: vec![group(Cause::Held, 9)], ..QueueCensus::default() };
    for (census, facts, expected) in [
        (busy.clone(), facts(), ""),
        (QueueCensus { limits: rate(500_000), ..busy.clone() }, facts(), ""),
        (QueueCensus { limits: rate(1000), ..busy }, facts(), "mail will expire"),
        (QueueCensus { limits: rate(5), ..old(100, 0) }, facts(), ""),
        (census(150, 0), shaped(&[Some(20)], false), "throttled"),
        (census(0, 150), shaped(&[Some(20), Some(20)], false), "throttled"),
        (census(10, 0), shaped(&[Some(20)], false), ""),
        (census(150, 0), shaped(&[Some(20), None], true), ""),
        (census(5000, 0), shaped(&[Some(20)], true), "blocked, mail will expire"),
        (held, shaped(&[Some(20)], true), ""),
        (old(0, 19), facts(), ""),
        (old(0, 20), facts(), "nothing delivered"),
        (QueueCensus { last_error: "452-4.2.2 full".into(), ..old(0, 20) }, facts(), ""),
        (QueueCensus { retry_ms: 9000, ..old(20, 0) }, facts(), "hosts unavailable"),
        (
            QueueCensus { retry_ms: 5000 * DAY_S, ..census(1, 0) },
            facts(),
            "hosts unavailable, mail will expire",
        ),
        (census(1, 0), Facts { lacks_sources: true, ..facts() }, "no source address"),
    ] {
        assert_eq!(state(&census, &facts).trouble_text(), expected, "{census:?} {facts:?}");
    }
}

#[test]
fn the_limit_that_binds_is_named() {
    let connects = spent("max-connect-rate", QUEUE, 1, 60);
    let of_vmta = spent("max-smtp-out", "*/v", 5, 0);
    let of_source = LimitInUse {
        source: "192.0.2.1".to_owned(),
        ..spent("source-ip-max-msg-rate", QUEUE, 9, 60)
    };
    let (fast, slow) =
        (spent("max-smtp-msg-rate", "*/v", 9, 1), spent("max-msg-rate", QUEUE, 9, 60));
    let free = "for a free connection, limited by";
    for (due, connections, limits, expected) in [
        (2, 2, vec![], "for delivery, which no limit delays".to_owned()),
        (9, 2, vec![], format!("{free} max-smtp-out 2")),
        (9, 2, vec![fast.clone(), slow], "for max-msg-rate 9/m".to_owned()),
        (9, 1, vec![fast], "for max-smtp-msg-rate 9/s of */v".to_owned()),
        (9, 2, vec![of_source], "for source-ip-max-msg-rate 9/m".to_owned()),
        (9, 1, vec![of_vmta.clone()], format!("{free} max-smtp-out 5 of */v")),
        (9, 1, vec![LimitInUse { used: 4, ..of_vmta.clone() }], "for delivery".to_owned()),
        (
            9,
            0,
            vec![of_vmta, connects.clone()],
            "for a new connection, limited by max-c".to_owned(),
        ),
        (9, 2, vec![connects.clone()], format!("{free} max-smtp-out 2")),
        (9, 0, vec![spent("total-max-smtp-out", "", 7, 0)], format!("{free} total-max-smtp-out 7")),
        (1, 1, vec![spent("max-bytes-in-delivery", "", 0, 0)], "for memory".to_owned()),
    ] {
        let facts = Facts { max_connections: Some((2, "max-smtp-out")), ..facts() };
        let state = state(&QueueCensus { connections, limits, ..census(due, 0) }, &facts);
        assert!(state.waiting[0].text.starts_with(&expected), "{expected}: {state:?}");
    }
    // Each message needs a new connection, so the one that is open does not bind.
    let max_connections = Some((1, "max-smtp-out"));
    let facts = Facts { max_connections, messages_per_connection: Some(1), ..facts() };
    let census = QueueCensus { connections: 1, limits: vec![connects], ..census(9, 0) };
    let state = state(&census, &facts);
    assert_eq!(
        (state.limit.unwrap().text().as_str(), state.drain_s),
        ("max-connect-rate 1/m", Some(540))
    );
}

#[test]
fn a_recipient_in_transfer_does_not_wait_for_a_slow_rate() {
    let state = state(&QueueCensus { connections: 1, ..census(1, 0) }, &shaped(&[Some(20)], false));
    assert_eq!(state.headline(), "1 recipient(s) wait for delivery, which no limit delays");
}

#[test]
fn only_the_mail_that_the_rate_cannot_reach_in_time_expires() {
    for (expiries, expected) in [
        (vec![(DAY_S, 400)], 0),
        (vec![(DAY_S, 1000)], 519),
        (vec![(3600, 100), (4 * DAY_S, 1)], 79),
    ] {
        let due = expiries.iter().map(|(_, recipients)| recipients).sum();
        let census = QueueCensus { expiries: expiries.into_iter().collect(), ..census(due, 0) };
        assert_eq!(state(&census, &shaped(&[Some(20)], false)).expiring, expected);
    }
}

#[test]
fn a_cause_of_the_whole_queue_replaces_those_of_its_recipients() {
    let mut census = QueueCensus { retry_ms: 9000, ..census(5, 2) };
    census.waiting.push(group(Cause::Held, 1));
    let commands = |facts: &Facts| -> Vec<(u64, String)> {
        let groups = state(&census, facts).waiting.into_iter();
        groups.map(|one| (one.recipients, one.command)).collect()
    };
    let (held, retry) =
        ("mtactl list --queue 'a.example/v' --maxitems 0 --release", "mtactl schedule a.example/v");
    let own_retry = format!("{retry} --retry-recipients");
    for (facts, expected) in [
        (facts(), vec![(5, retry), (2, own_retry.as_str()), (1, held)]),
        (Facts { avoids_retry: true, ..facts() }, vec![(5, ""), (2, ""), (1, held)]),
        (
            Facts { paused_by: Some("a.example/*".to_owned()), ..facts() },
            vec![(7, "mtactl resume queue 'a.example/*'"), (1, held)],
        ),
    ] {
        let expected: Vec<_> = expected.iter().map(|(n, text)| (*n, (*text).to_owned())).collect();
        assert_eq!(commands(&facts), expected);
    }
}

#[test]
fn throttled_domains_are_judged_by_their_own_rates_and_small_groups_are_combined() {
    let subject = |n| format!("sender domain d{n}.example");
    let waiting =
        (1..=5).map(|n| Waiting { subject: subject(n), ..group(Cause::Throttled, n * 10) });
    let census = QueueCensus { waiting: waiting.collect(), ..census(0, 0) };
    let state = state(&census, &Facts { throttled: vec![(subject(5), 10)], ..facts() });
    let main =
        "50 of 150 recipient(s) wait for adaptive shaping of sender domain d5.example at 10/h";
    assert_eq!((state.headline().as_str(), state.drain_s), (main, Some(18_000)));
    assert_eq!((state.waiting.len(), state.trouble_text().as_str()), (4, "throttled"));
    assert_eq!(state.recipients_with(Cause::Throttled), 150);
}

#[test]
fn mail_in_its_extra_hour_is_counted() {
    let census = QueueCensus { expiries: [(0, 2), (60, 3)].into(), ..census(0, 5) };
    assert_eq!(state(&census, &facts()).past_expiry, 2);
}

#[test]
fn only_mail_without_a_pool_needs_a_reroute() {
    let mut census = QueueCensus { retry_ms: 9000, ..census(5, 0) };
    census.waiting.push(Waiting { subject: "news".to_owned(), ..group(Cause::Sending, 2) });
    let found = state(&census, &Facts { reroute: Some("reroute".to_owned()), ..facts() }).waiting;
    let steps: Vec<_> = found.iter().map(|it| (it.recipients, it.command.as_str())).collect();
    assert_eq!(steps, [(5, "reroute"), (2, "")]);
}

#[test]
fn no_retry_is_suggested_while_no_node_has_the_source_address() {
    let census = QueueCensus { retry_ms: 9000, ..census(5, 2) };
    let found = state(&census, &Facts { absent: Some([192, 0, 2, 9].into()), ..facts() }).waiting;
    let steps: Vec<_> = found.iter().map(|it| it.command.as_str()).collect();
    assert_eq!(steps, ["mtactl doctor"; 2]);
    assert!(found[0].text.contains("192.0.2.9"), "{found:?}");
}
