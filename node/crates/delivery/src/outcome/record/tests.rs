//! Tests that a bounce blames an address only if the reply was about that address.

use convoy_base::id::{DEFAULT_VMTA, Locator};
use convoy_message::signal::{Harm, Signal};
use convoy_smtp::client::{Failure, Phase, RcptResult, RemoteReply};

use super::*;
use crate::outcome::judge::tests::{of_connection, of_recipient as judged};
use crate::testing::{GROUP, Message};

fn reply(code: u16, text: &str) -> RemoteReply {
    RemoteReply { code, enhanced: None, lines: vec![text.to_owned()] }
}

/// The bounce record of each recipient of a message.
fn rows(to: &[&str], verdict: &Verdict) -> Vec<Record> {
    let text = "<acct-file a.csv>\n records b\n</acct-file>";
    let config = &Config::from_text(text).unwrap();
    let settings = &config.queue("x.example", DEFAULT_VMTA);
    let now = Timestamp(1_000_000_000_000);
    let message = Message { to, ..Message::default() };
    let stored = &message.stored(Locator { group: GROUP, index: 1, slot: 0 }, now);
    let (body, path) = (&Bytes::new(), &DeliveryPath { dlv_type: "smtp", ..Default::default() });
    let attempt = Attempt {
        config,
        settings,
        directory: &Default::default(),
        stored,
        body,
        path,
        now,
        learns: false,
        needs_confirmation: false,
        keeps_history: false,
        feeds_breakers: true,
        counts_deferrals: false,
    };
    let row = |waiting| of_recipient(&attempt, None, waiting, verdict).unwrap();
    stored.waiting.iter().map(|waiting| codec::read_record(&row(waiting)).unwrap()).collect()
}

fn refused(phase: Phase, code: u16, text: &str) -> Verdict {
    judged("", &RcptResult::Refused { phase, answer: reply(code, text) })
}

#[test]
fn the_category_depends_on_the_stage_but_the_diagnostic_does_not() {
    for (phase, code, text, expected) in [
        (Phase::Mail, 550, "No such user", "other"),
        (Phase::Rcpt, 550, "No such user", "bad-mailbox"),
        (Phase::Rcpt, 550, "No such user <sender@client.example>", "other"),
        (Phase::Rcpt, 550, "Mailbox unavailable", "bad-mailbox"),
        (Phase::Rcpt, 553, "Not today", "other"),
        (Phase::End, 550, "No such user", "bad-mailbox"),
        (Phase::End, 550, "Mailbox unavailable", "other"),
    ] {
        let row = rows(&["a@x.example"], &refused(phase, code, text)).remove(0);
        assert_eq!(row.bounce_cat, expected, "{phase:?} {text}");
        assert_eq!(row.dsn_diag, format!("smtp;{code} {text}"));
    }
}

#[test]
fn a_reply_to_shared_content_blames_only_the_recipient_that_it_names() {
    let outcome = refused(Phase::End, 550, "Unknown user b@x.example");
    let rows = rows(&["a@x.example", "b@x.example"], &outcome);
    assert_eq!([&rows[0].bounce_cat, &rows[1].bounce_cat], ["other", "bad-mailbox"]);
}

#[test]
fn a_greeting_a_bounced_queue_and_expiry_blame_no_address() {
    let greeting = Failure::Greeting(reply(550, "No such user"));
    let at_rcpt = |code| refused(Phase::Rcpt, code, "No such user");
    let to = ["a@x.example"];
    for found in [
        rows(&to, &of_connection("bounce-upon-5xx-greeting yes", &greeting)),
        rows(&to, &at_rcpt(550).because(Reason::QueueBounced)),
        rows(&to, &at_rcpt(450).expired()),
    ] {
        assert_eq!(found[0].bounce_cat, "other", "{}", found[0].dsn_diag);
    }
}

#[test]
fn circuit_breakers_count_only_what_the_receiving_side_says_about_the_recipient() {
    let local = |status, why| Verdict::local(Class::Bounced, status, why);
    let (unknown, spam) =
        (refused(Phase::Rcpt, 550, "No such user"), refused(Phase::End, 554, "Spam"));
    let mut suppressed = local(Status(5, 7, 1), "manual");
    suppressed.outcome.reply = "550 5.7.1 recipient is in suppression list".to_owned();
    let mut of_route = unknown.clone();
    of_route.defer(Reason::RelayDenied);
    for (verdict, expected) in [
        (unknown, Some(Some(Harm::HardBounce))),
        (local(Status(5, 1, 2), "").because(Reason::NoSuchDomain), Some(Some(Harm::HardBounce))),
        (spam.clone(), Some(Some(Harm::Block))),
        (refused(Phase::Rcpt, 552, "Mailbox full"), Some(None)),
        (spam.because(Reason::QueueBounced), None),
        (refused(Phase::Rcpt, 450, "No such user").expired(), None),
        (of_route.expired(), None),
        (suppressed, None),
        (local(Status(5, 3, 0), "the body is lost"), None),
    ] {
        let row = rows(&["ann@x.example"], &verdict).remove(0);
        assert_eq!(row.signal, expected.map(Signal::Result), "{verdict:?}");
    }
}
