use convoy_dns::mx_route::RouteError;
use convoy_smtp::client::ReplyParseError;
use convoy_smtp::reply::Enhanced;

use super::route_fault::Encryption;
use super::*;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};

const TO_MX: Transaction = Transaction {
    route: Route {
        encryption: Encryption::Active,
        is_smart_host: false,
        is_authenticated: false,
        may_offer_auth: false,
        may_retry_tls: true,
        uses_bdat: false,
    },
    has_sent_dot: false,
    is_interrupted: false,
    is_behind_pix: false,
    skips_ehlo: false,
};
const PATTERNS: &str = "<smtp-pattern-list rules>\n reply /^452/ bounce-rcpt\n reply /^45/ skip-mx\n\
    reply /^55/ bounce-queue\n reply /^43/ defer-queue,bounce-rcpt\n\
    reply /^421/ mode=backoff\n</smtp-pattern-list>\n";

fn config(lines: &str) -> Config {
    Config::from_text(&format!("{PATTERNS}<domain *>\n{lines}\n</domain>\n")).unwrap()
}

fn judged(lines: &str, result: &RcptResult, transaction: Option<Transaction>) -> Verdict {
    let config = &config(lines);
    let facts = Facts {
        config,
        settings: &config.queue("x.example", "{default}"),
        provider: "x.example",
        mta: "mx (192.0.2.1)",
        echoes: &Echoes::default(),
        is_retry: false,
        disabled_before: None,
        transaction,
    };
    judge(result, &facts)
}

/// The verdict for a first attempt in a queue with these lines.
pub(crate) fn of_recipient(lines: &str, result: &RcptResult) -> Verdict {
    judged(lines, result, Some(TO_MX))
}

pub(crate) fn of_connection(lines: &str, failure: &Failure) -> Verdict {
    judged(lines, &RcptResult::Broken(failure.clone()), None)
}

fn answer(code: u16, enhanced: Option<(u8, u16, u16)>) -> RemoteReply {
    let lines = vec!["text".to_owned()];
    RemoteReply { code, enhanced: enhanced.map(|(c, s, d)| Enhanced(c, s, d)), lines }
}

fn refused(phase: Phase, code: u16, enhanced: Option<(u8, u16, u16)>) -> RcptResult {
    RcptResult::Refused { phase, answer: answer(code, enhanced) }
}

fn closed(phase: Phase) -> Failure {
    Failure::Closed { phase, cause: String::new() }
}

#[test]
fn transaction_results_map_to_outcomes() {
    fn check(text: &str, verdict: &RcptResult, class: Class, status: (u8, u16, u16)) {
        let outcome = of_recipient(text, verdict).outcome;
        let expected = (class, Status(status.0, status.1, status.2));
        assert_eq!((outcome.class, outcome.status), expected, "{verdict:?}");
        assert_eq!(outcome.mta, "mx (192.0.2.1)");
        assert!(!outcome.diagnostic().is_empty(), "{verdict:?}");
    }
    let (good, bad, later) = (Class::Delivered, Class::Bounced, Class::Deferred);
    check("", &RcptResult::Accepted(answer(250, None)), good, (2, 0, 0));
    check("", &RcptResult::Accepted(answer(250, Some((2, 6, 0)))), good, (2, 6, 0));
    check("", &refused(Phase::Rcpt, 550, Some((5, 1, 1))), bad, (5, 1, 1));
    check("", &refused(Phase::Rcpt, 550, None), bad, (5, 0, 0));
    check("", &refused(Phase::Rcpt, 450, None), later, (4, 0, 0));
    check("", &refused(Phase::End, 452, Some((4, 2, 2))), later, (4, 2, 2));
    check("", &refused(Phase::Rcpt, 553, None), bad, (5, 1, 1));
    check("", &refused(Phase::Mail, 553, None), bad, (5, 0, 0));
    check("", &refused(Phase::Rcpt, 553, Some((5, 7, 1))), bad, (5, 7, 1));
    check("smtp-553-means-invalid-mailbox no", &refused(Phase::Rcpt, 553, None), bad, (5, 0, 0));
    check("", &RcptResult::Lacks(MissingCapability::SmtpUtf8), bad, (5, 6, 7));
    check("", &RcptResult::Lacks(MissingCapability::Size { limit_bytes: 1 }), bad, (5, 3, 4));
    let gone = Failure::ServiceClosed { phase: Phase::Rcpt, answer: answer(421, None) };
    check("", &RcptResult::Broken(gone), later, (4, 3, 2));
    check("", &RcptResult::Broken(closed(Phase::Body)), later, (4, 4, 2));
    let transfer = "bounce-upon-transfer-failure yes";
    check(transfer, &RcptResult::Broken(closed(Phase::Body)), bad, (5, 4, 2));
    check(transfer, &RcptResult::Broken(closed(Phase::Rcpt)), later, (4, 4, 2));
    let silent = RcptResult::Broken(Failure::TimedOut(Phase::End));
    check("", &silent, later, (4, 4, 2));
    check("assume-delivery-upon-data-termination-timeout yes", &silent, good, (2, 0, 0));
    let cause = ReplyParseError::TooLong;
    let garbled = Failure::Garbled { phase: Phase::Rcpt, cause };
    check("", &RcptResult::Broken(garbled), later, (4, 5, 0));
}

#[test]
fn session_failures_map_to_queue_failures() {
    fn check(text: &str, failure: &Failure, bounces: bool, status: (u8, u16, u16)) {
        let result = QueueFailure::from(of_connection(text, failure));
        let expected = Status(status.0, status.1, status.2);
        assert_eq!(result.outcome().status, expected, "{failure:?}");
        assert_eq!(result.bounces(), bounces, "{failure:?}");
    }
    let greeting = |code, enhanced| Failure::Greeting(answer(code, enhanced));
    check("bounce-upon-5xx-greeting yes", &greeting(554, None), true, (5, 0, 0));
    check("bounce-upon-5xx-greeting yes", &greeting(554, Some((5, 7, 1))), true, (5, 7, 1));
    check("", &greeting(554, Some((5, 7, 1))), false, (4, 7, 1));
    check("smtp-hosts relay.example", &greeting(554, Some((5, 7, 1))), false, (4, 7, 1));
    check("", &greeting(450, None), false, (4, 3, 2));
    check("", &Failure::Hello(answer(550, Some((5, 7, 1)))), false, (4, 7, 1));
    check("", &Failure::Login(answer(535, Some((5, 7, 8)))), false, (4, 7, 8));
    check("", &Failure::Login(answer(535, None)), false, (4, 7, 0));
    check("", &Failure::TimedOut(Phase::Greeting), false, (4, 4, 1));
    check("", &closed(Phase::Greeting), false, (4, 4, 2));
    check("", &Failure::Injected, false, (4, 7, 5));
}

#[test]
fn an_early_failure_on_a_reused_connection_is_not_blamed_on_the_message() {
    let unexpected = |phase| Failure::Unexpected { phase, answer: answer(250, None) };
    let garbled = |phase| Failure::Garbled { phase, cause: ReplyParseError::TooLong };
    let gone = |phase| Failure::ServiceClosed { phase, answer: answer(421, None) };
    for (phase, is_gone, is_confused) in [
        (Phase::Idle, true, true),
        (Phase::Reset, true, true),
        (Phase::Mail, true, true),
        (Phase::Rcpt, false, true),
        (Phase::Data, false, true),
        (Phase::Body, false, false),
        (Phase::End, false, false),
    ] {
        for failure in [gone(phase), closed(phase), Failure::TimedOut(phase)] {
            assert_eq!(classify::ends_connection(&failure), is_gone, "{failure:?}");
        }
        for failure in [unexpected(phase), garbled(phase)] {
            assert_eq!(classify::ends_connection(&failure), is_confused, "{failure:?}");
        }
    }
}

#[test]
fn routing_errors_map_to_queue_failures() {
    let check = |text: &str, error: &RouteError, expected: (u8, u16, u16), bounces: Option<u64>| {
        let result = QueueFailure::of_route(error, &config(text).queue("x.example", "{default}"));
        let status = Status(expected.0, expected.1, expected.2);
        assert_eq!(result.outcome().status, status, "{error:?}");
        let after =
            if let FailureKind::Bounce(age) = result.kind { Some(age.as_secs()) } else { None };
        assert_eq!(after, bounces, "{error:?}");
        let waiting = result.while_waiting().outcome;
        let temporary = Status(4, expected.1, expected.2);
        assert_eq!((waiting.class, waiting.status), (Class::Deferred, temporary), "{error:?}");
    };
    check("", &RouteError::NoSuchDomain, (5, 1, 2), Some(0));
    check("", &RouteError::NullMx, (5, 1, 10), Some(0));
    check("", &RouteError::Loop, (5, 4, 6), Some(0));
    check("", &RouteError::NoMx, (4, 4, 4), None);
    check("bounce-upon-no-mx yes", &RouteError::NoMx, (5, 4, 4), Some(0));
    check("bounce-upon-no-mx 1h", &RouteError::NoMx, (5, 4, 4), Some(3600));
    let temporary = RouteError::Temporary("SERVFAIL".to_owned());
    check("", &temporary, (4, 4, 3), None);
    let settings = config("").queue("x.example", "{default}");
    assert_eq!(QueueFailure::of_route(&temporary, &settings).kind, FailureKind::RetryDns);
}

#[test]
fn an_expired_message_keeps_its_last_reason() {
    let outcome = of_recipient("", &refused(Phase::Rcpt, 452, Some((4, 2, 2)))).expired().outcome;
    assert_eq!((outcome.class, outcome.status), (Class::Bounced, Status(4, 2, 2)));
    assert_eq!(outcome.diagnostic(), "smtp;452 text");
    let never_tried = Verdict::local(Class::Deferred, Status(4, 4, 5), "").expired().outcome;
    assert_eq!(never_tried.status, Status(4, 4, 7));
    assert_eq!(never_tried.diagnostic(), "x-pmta;message expired");
}

#[test]
fn reply_patterns_override_the_result_of_a_recipient() {
    let judged = |result: &RcptResult| of_recipient("smtp-pattern-list rules", result);
    let closed = Failure::ServiceClosed { phase: Phase::Rcpt, answer: answer(451, None) };
    for (verdict, expected) in [
        (refused(Phase::Rcpt, 452, None), Some("bounced by smtp-pattern-list rules")),
        // `bounce-rcpt` applies only to RCPT replies; a deferral after the final dot is retried.
        (refused(Phase::End, 452, None), None),
        (refused(Phase::Rcpt, 430, None), Some("bounced by smtp-pattern-list rules")),
        (refused(Phase::End, 430, None), None),
        (refused(Phase::Mail, 550, None), Some("queue bounced by smtp-pattern-list rules")),
        (refused(Phase::Rcpt, 421, None), None),
        (refused(Phase::Rcpt, 500, None), None),
        (RcptResult::Accepted(answer(452, None)), None),
    ] {
        let Verdict { outcome, reason, effect, .. } = judged(&verdict);
        assert_eq!(effect, Effect::Attempt, "{verdict:?}");
        assert_eq!(reason.map(|_| outcome.reason.as_str()), expected, "{verdict:?}");
        assert!(reason.is_none() || (outcome.class, outcome.status.0) == (Class::Bounced, 5));
    }
    for open in [refused(Phase::End, 451, None), RcptResult::Broken(closed)] {
        assert_eq!(judged(&open).effect, Effect::NextHost);
    }
}

#[test]
fn only_a_close_before_the_greeting_is_a_dropped_greeting() {
    let closed = |phase, cause: &str| Failure::Closed { phase, cause: cause.to_owned() };
    for (failure, expected) in [
        (closed(Phase::Greeting, ""), true),
        (closed(Phase::Greeting, "connection reset"), true),
        (closed(Phase::Hello, ""), false),
        (Failure::TimedOut(Phase::Greeting), false),
        (Failure::Greeting(answer(450, Some((4, 4, 2)))), false),
    ] {
        assert_eq!(of_connection("", &failure).is_dropped_greeting(), expected, "{failure}");
    }
}

#[test]
fn the_status_of_a_vague_deferral_decides_whether_another_node_is_asked() {
    for (phase, code, status, greylisting, fault, tries_next_host) in [
        (Phase::Rcpt, 451, (4, 3, 0), Greylisting::Possible, NodeFault::Refusal, false),
        (Phase::Mail, 451, (4, 3, 0), Greylisting::Possible, NodeFault::Refusal, true),
        (Phase::Rcpt, 451, (4, 7, 1), Greylisting::Likely, NodeFault::Throttling, false),
        (Phase::Rcpt, 454, (4, 7, 1), Greylisting::No, NodeFault::Refusal, false),
    ] {
        let verdict = of_recipient("", &refused(phase, code, Some(status)));
        let found = (verdict.greylisting(), verdict.node_fault, verdict.tries_next_host());
        assert_eq!(found, (greylisting, Some(fault), tries_next_host), "{verdict:?}");
        assert_eq!((verdict.outcome.class, verdict.throttle), (Class::Deferred, None));
    }
}

#[test]
fn a_greeting_is_a_vague_deferral_only_if_its_words_are_not_recognised() {
    for (code, text, expected) in [
        (451, "The ferry has not sailed", true),
        (450, "Greylisted, please try again later", false),
        (451, "Too many connections from your address", false),
        (554, "The ferry has not sailed", false),
    ] {
        let enhanced = Some(Enhanced(if code < 500 { 4 } else { 5 }, 0, 0));
        let reply = RemoteReply { code, enhanced, lines: vec![text.to_owned()] };
        let verdict = of_connection("", &Failure::Greeting(reply));
        assert_eq!(verdict.is_vague_deferral(), expected, "{verdict:?}");
    }
}
