use convoy_proto::admin::{EventKind, QueueEvent, QueueMode};

use super::*;

/// A line with the name of a kind, followed by replies of that kind. The kinds are model-labelled.
const REPLIES: &str = include_str!("replies.txt");

const NOW: Timestamp = Timestamp(100_000_000);

fn advice(row: QueueRow, others: &[TimedReply]) -> Option<Advice> {
    let config = Config::from_text("<domain *>\nadaptive-shaping no\n</domain>\n").unwrap();
    advise(&config, &QueueRow { name: "a.example/v".into(), ..row }, others, NOW)
}

fn error(reply: &str) -> QueueRow {
    QueueRow { last_error: reply.into(), ..QueueRow::default() }
}

#[test]
fn each_reply_gets_the_advice_for_its_cause() {
    let (mut expected, mut wrong) = ("", Vec::new());
    for line in REPLIES.lines() {
        if !is_negative(line) {
            expected = line;
            continue;
        }
        let found = advice(error(line), &[]).unwrap();
        if found.kind_name() != expected {
            wrong.push(format!("{} instead of {expected}: {line}", found.kind_name()));
        }
        assert_eq!(found.avoid_retry, !matches!(&*found.kind_name(), "mailbox" | "unknown"));
        let is_harmful =
            |command: &str| ["schedule", "--mode"].iter().any(|it| command.contains(it));
        assert!(!found.steps.iter().any(|step| is_harmful(&step.command)), "{line}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_advice_has_the_urls_and_commands_for_the_queue() {
    let reply = "550 5.7.26 unauthenticated, see https://a.example/?p=x#y. Or www.b.example/help";
    let row = QueueRow { mode: QueueMode::Backoff.into(), ..error(reply) };
    let found = advice(row, &[]).unwrap();
    assert_eq!(found.urls, ["https://a.example/?p=x#y", "www.b.example/help"]);
    assert_eq!(found.steps[0].command, "mtactl preflight MESSAGE.eml --vmta v");
    assert!(found.steps[1].text.contains("backoff-to-normal-after"), "{found:?}");
}

#[test]
fn a_recipients_name_in_a_reply_is_no_cause() {
    let reply = "450 throttled: mailbox busy";
    let kind = |recipient: &str| {
        let (kind, text) = (EventKind::RecipientEvent.into(), format!("{recipient}: {reply}"));
        let events = vec![QueueEvent { kind, at_ms: NOW.as_millis(), text }];
        advice(QueueRow { events, ..error(reply) }, &[]).unwrap().kind()
    };
    assert_eq!(kind("throttled@a.example"), AdviceKind::Unknown);
    assert_eq!(kind("ann@a.example"), AdviceKind::Rate);
}

#[test]
fn the_advice_is_as_narrow_as_the_scope() {
    for (reply, summary, first_step) in [
        ("421 too many messages on this connection", "each connection", "max-msg-per-connection"),
        ("451 rate limit for the recipient domain", "one recipient domain", "max-msg-rate"),
        ("451 rate limit for your DKIM domain", "distrusts a domain", "find the sender"),
        ("550 5.7.513 blocked using Customer Block list", "organisation", ""),
    ] {
        let found = advice(error(reply), &[]).unwrap();
        assert!(found.summary.contains(summary), "{found:?}");
        let step = found.steps.first().map_or("", |step| &step.text);
        assert!(step.contains(first_step) && step.is_empty() == first_step.is_empty(), "{found:?}");
    }
}

#[test]
fn the_most_serious_current_reply_is_chosen() {
    use EventKind::{QueueEvent as Queue, RecipientEvent as Recipient};
    let (full, limited) = ("452 4.2.2 full", "421 rate limited");
    for (kind, age_s, text, queued, expected) in [
        (Recipient, 1, "ann@a.example: 421 rate limited", full, limited),
        (Recipient, 1, "\"a: b\"@a.example: 421 rate limited", "", limited),
        (Recipient, 1, "ann@a.example: 452 4.2.2 full", limited, limited),
        (Recipient, 1000, "ann@a.example: 421 rate limited", full, full),
        (Recipient, 1, "ann@a.example: 550 5.1.1 no such user", "", ""),
        (Recipient, 1, "ann@a.example: 550 no SPF record", full, "550 no SPF record"),
        (Queue, 1, "421 rate limited while connecting to dkim.example", "", limited),
        (Queue, 1, "connection refused while connecting to mx.example", "", ""),
        (Queue, 1, "450 messages moved", "", ""),
    ] {
        let at_ms = NOW.as_millis() - age_s * 1000;
        let events = vec![QueueEvent { kind: kind.into(), at_ms, text: text.into() }];
        let row = QueueRow { events, ..error("all source addresses are disabled") };
        let found = advice(row, &[(Timestamp(0), queued.to_owned())]);
        assert_eq!(found.unwrap_or_default().reply, expected, "{text}");
    }
}

#[test]
fn a_message_is_not_to_be_retried_early_if_its_reply_calls_for_waiting() {
    let config = Config::from_text("").unwrap();
    for (reply, expected) in [
        ("421 4.7.28 unusual rate of mail", true),
        ("452 4.2.2 mailbox full", false),
        ("450 throttle: mailbox busy", false),
        ("connection refused", false),
    ] {
        let echoes = Echoes::default().with_address("throttle@a.example");
        assert_eq!(calls_for_waiting(&config, reply, &echoes), expected);
    }
}
