use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, Locator};
use convoy_config::DomainSettings;
use convoy_message::address::ReversePath;
use convoy_message::{BodyType, Notify, Origin, Record, RequireTls, Status};
use convoy_state::codec;
use convoy_state::meta::directory::Directory;
use convoy_state::model::{AttemptReport, Excerpt};

use super::*;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::testing::{GROUP, Message};

const HOUR_S: u64 = 3600;

struct Case {
    config: Config,
    settings: DomainSettings,
    directory: Directory,
    stored: Excerpt,
    path: DeliveryPath,
    now: Timestamp,
}

impl Case {
    fn new(text: &str, message: Message<'_>) -> Self {
        let text =
            format!("<domain *>\n{text}\n</domain>\n<acct-file a.csv>\n records d\n</acct-file>");
        let config = Config::from_text(&text).unwrap();
        let settings = config.queue("x.example", DEFAULT_VMTA).as_ref().clone();
        let now = Timestamp(1_000_000_000_000);
        let stored = message.stored(Locator { group: GROUP, index: 1, slot: 0 }, now);
        let (directory, path) = (Directory::default(), DeliveryPath::default());
        Self { config, settings, directory, stored, path, now }
    }

    fn attempt<'a>(&'a self, body: &'a Bytes) -> Attempt<'a> {
        let Self { config, settings, directory, stored, path, now } = self;
        Attempt {
            config,
            settings,
            directory,
            stored,
            body,
            path,
            now: *now,
            learns: false,
            needs_confirmation: false,
            feeds_breakers: false,
            counts_deferrals: false,
            keeps_history: false,
        }
    }

    fn reports(&self, outcomes: &[Outcome]) -> Vec<AttemptReport> {
        let body = Bytes::from_static(b"Subject: x\r\n\r\nbody\r\n");
        let attempt = self.attempt(&body);
        let tried = outcomes.iter().zip(&self.stored.waiting);
        let tried =
            tried.map(|(outcome, waiting)| (waiting, Verdict::from(outcome.clone()).attempted()));
        reports(&attempt, tried, 0.0).collect()
    }

    /// The accounting record of an outcome for the first recipient.
    fn row(&self, outcome: Outcome) -> Record {
        let reports = self.reports(&[outcome]);
        codec::read_record(reports[0].results[0].record.as_ref().unwrap()).unwrap()
    }

    fn dsn_count(&self, outcomes: &[Outcome]) -> usize {
        self.reports(outcomes).iter().filter(|report| report.notice.is_some()).count()
    }
}

fn outcome(class: Class) -> Outcome {
    classify::local_outcome(class, Status(4, 0, 0), "because")
}

#[test]
fn dsns_follow_the_notify_parameter() {
    let on = |success, failure, delay| Notify::On { success, failure, delay };
    let check = |notify, class, expected| {
        let case = Case::new("", Message { notify, ..Message::default() });
        assert_eq!(case.dsn_count(&[outcome(class)]), expected, "{notify:?} {class:?}");
    };
    check(Notify::Unspecified, Class::Bounced, 1);
    check(Notify::Unspecified, Class::Delivered, 0);
    check(Notify::Unspecified, Class::Deferred, 0);
    check(Notify::Never, Class::Bounced, 0);
    check(on(true, false, false), Class::Bounced, 0);
    check(on(true, false, false), Class::Delivered, 1);
    check(on(false, true, false), Class::Bounced, 1);
}

#[test]
fn no_dsn_is_sent_for_a_null_sender_or_when_suppressed() {
    let case = Case::new("", Message { from: "", ..Message::default() });
    assert_eq!(case.dsn_count(&[outcome(Class::Bounced)]), 0);
    let mut case = Case::new("", Message::default());
    case.stored.envelope.suppress_dsn = true;
    assert_eq!(case.dsn_count(&[outcome(Class::Bounced)]), 0);
}

#[test]
fn no_dsn_is_sent_if_the_local_bounce_processor_would_consume_it() {
    let processor = |lines: &str| {
        let lists = "<address-list>\n address /./\n</address-list>";
        let section =
            format!("</domain>\n<bounce-processor>\n{lines}\n{lists}\n</bounce-processor>");
        Case::new(&format!("{section}\n<domain y.example>"), Message::default())
    };
    assert_eq!(processor("").dsn_count(&[outcome(Class::Bounced)]), 0);
    let delivered = processor("deliver-matched-email yes");
    assert_eq!(delivered.dsn_count(&[outcome(Class::Bounced)]), 1);
}

#[test]
fn no_success_dsn_is_sent_if_the_next_hop_supports_dsn() {
    let notify = Notify::On { success: true, failure: true, delay: false };
    let mut case = Case::new("", Message { notify, ..Message::default() });
    case.path.passes_dsn = true;
    assert_eq!(case.dsn_count(&[outcome(Class::Delivered)]), 0);
    assert_eq!(case.dsn_count(&[outcome(Class::Bounced)]), 1);
}

#[test]
fn a_delay_dsn_is_sent_once_per_interval() {
    let notify = Notify::On { success: false, failure: true, delay: true };
    let dsns = |age_s| {
        let message = Message { notify, age_s, ..Message::default() };
        Case::new("retry-after 1h", message).dsn_count(&[outcome(Class::Deferred)])
    };
    let dsns: Vec<_> = (0..9).map(|hour| dsns(hour * HOUR_S)).collect();
    assert_eq!(dsns, [0, 0, 0, 1, 0, 0, 0, 1, 0]);
}

#[test]
fn the_delay_dsn_interval_comes_from_the_domain_settings() {
    let notify = Notify::On { success: false, failure: true, delay: true };
    let dsns = |lines: &str, age_s| {
        let message = Message { notify, age_s, ..Message::default() };
        let lines = format!("retry-after 1h\nnotify-of-delay-every {lines}");
        Case::new(&lines, message).dsn_count(&[outcome(Class::Deferred)])
    };
    for (lines, expected) in
        [("2h", [0, 1, 0, 1]), ("1m", [1; 4]), ("never", [0; 4]), ("0", [0; 4])]
    {
        let dsns: Vec<_> = (0..4).map(|hour| dsns(lines, hour * HOUR_S)).collect();
        assert_eq!(dsns, expected, "{lines}");
    }
}

#[test]
fn a_delay_dsn_for_a_deferred_queue_does_not_reschedule_the_recipient() {
    let notify = Notify::On { success: false, failure: false, delay: true };
    let to = ["a@x.example", "b@x.example"];
    let mut case = Case::new("", Message { notify, to: &to, ..Message::default() });
    let dsns = |case: &Case, recipients: &[u16]| {
        let body = Bytes::from_static(b"Subject: x\r\n\r\nbody\r\n");
        delay_dsns(&case.attempt(&body), recipients, &outcome(Class::Deferred)).next()
    };
    let report = dsns(&case, &[1]).unwrap();
    let [result] = report.results.as_slice() else { panic!("{report:?}") };
    assert_eq!((result.recipient, result.next_due), (1, case.stored.waiting[1].due));
    assert!(!result.counts_as_attempt && result.record.is_none());
    let text = String::from_utf8(report.notice.unwrap().body.to_vec()).unwrap();
    assert!(text.contains("Action: delayed") && !text.contains("a@x.example"), "{text}");
    case.stored.envelope.recipients[1].notify = Notify::Unspecified;
    assert!(dsns(&case, &[1]).is_none());
    case.stored.envelope.sender = ReversePath::Null;
    assert!(dsns(&case, &[0]).is_none());
}

#[test]
fn bcc_upon_delivery_makes_one_copy_of_submitted_mail() {
    const BCC: &str = "bcc-upon-delivery Archive@x.example";
    let to = ["a@x.example", "b@x.example", "archive@X.example"];
    let mut case = Case::new(BCC, Message { to: &to, ..Message::default() });
    let copies = |case: &Case, classes: [Class; 3]| {
        let reports = case.reports(&classes.map(outcome));
        reports.into_iter().filter_map(|report| report.copy).collect::<Vec<_>>()
    };
    let (delivered, deferred) = (Class::Delivered, Class::Deferred);
    assert!(copies(&case, [delivered; 3]).is_empty(), "locally generated mail is not copied");
    case.stored.envelope.origin = Origin::Pickup { host: "h".to_owned() };
    case.stored.envelope.require_tls = RequireTls::Required;
    case.stored.envelope.body_type = BodyType::EightBitMime;
    case.stored.envelope.dated_when_sent = true;
    let found = copies(&case, [deferred, delivered, delivered]);
    let [copy] = found.as_slice() else { panic!("{found:?}") };
    let envelope = &copy.envelope;
    assert_eq!((&envelope.sender, &envelope.origin), (&ReversePath::Null, &Origin::Internal));
    assert_eq!(envelope.recipients[0].address.to_string(), "Archive@x.example");
    assert_eq!(envelope.require_tls, RequireTls::Required);
    assert_eq!(envelope.body_type, BodyType::EightBitMime);
    assert!(envelope.suppress_dsn && envelope.size_bytes == copy.body.len() as u64);
    assert!(envelope.dated_when_sent, "the copy also needs a Date field");
    assert!(copies(&case, [deferred; 3]).is_empty());
    assert!(
        copies(&case, [deferred, deferred, delivered]).is_empty(),
        "the BCC address already received the message"
    );
}

#[test]
fn a_deferral_of_an_expired_message_bounces_with_its_reason() {
    let message = Message { age_s: 2 * HOUR_S, ..Message::default() };
    let case = Case::new("bounce-after 1h", message);
    let reports = case.reports(&[outcome(Class::Deferred)]);
    let result = &reports[0].results[0];
    assert_eq!((result.outcome.class, result.outcome.status), (Class::Bounced, Status(4, 0, 0)));
    assert_eq!(result.outcome.reason, "because");
    assert!(reports[0].notice.is_some());
}

#[test]
fn bounce_categories_match_the_reply_or_else_the_status() {
    // PowerMTA's pattern lists put text patterns before status codes.
    let text = "</domain>\n<bounce-category-patterns>\n /refused|spam/ policy-related\n \
        /^[45]\\.4\\.1;/ no-answer-from-host\n /own words/ my-own\n // other\n\
        </bounce-category-patterns>\n<acct-file b.csv>\n records b\n</acct-file>\n\
        <domain y.example>";
    let case = Case::new(text, Message::default());
    for (status, reply, reason, expected) in [
        (Status(4, 4, 1), "", "connection refused", "no-answer-from-host"),
        (Status(5, 7, 1), "550 5.7.1 refused", "", "policy-related"),
        (Status(5, 0, 0), "550 no", "queue bounced by smtp-pattern-list spam", "other"),
        (Status(5, 0, 0), "", "in own words", "my-own"),
        (Status(5, 0, 0), "", "because", "other"),
    ] {
        let failed = classify::local_outcome(Class::Bounced, status, reason);
        let row = case.row(Outcome { reply: reply.to_owned(), ..failed });
        assert_eq!(row.bounce_cat, expected, "{status} {reply} {reason}");
    }
}

#[test]
fn deliveries_get_a_category_only_if_a_pattern_matches_success() {
    for (pattern, expected) in [(r"/^2.\d+.\d+;/ success", "success"), ("/^5/ bad", "")] {
        let text = format!(
            "</domain>\n<bounce-category-patterns>\n {pattern}\n // other\n\
             </bounce-category-patterns>\n<domain y.example>"
        );
        let row = Case::new(&text, Message::default()).row(outcome(Class::Delivered));
        assert_eq!(row.bounce_cat, expected, "{pattern}");
    }
}

#[test]
fn results_with_the_same_kind_of_dsn_share_a_report() {
    let to = ["a@x.example", "b@x.example", "c@x.example", "d@x.example"];
    let case = Case::new("", Message { to: &to, ..Message::default() });
    let classes = [Class::Delivered, Class::Bounced, Class::Deferred, Class::Bounced];
    let reports = case.reports(&classes.map(outcome));
    let shape: Vec<_> = reports
        .iter()
        .map(|report| {
            let numbers: Vec<_> = report.results.iter().map(|r| r.recipient).collect();
            (numbers, report.notice.is_some())
        })
        .collect();
    assert_eq!(shape, [(vec![0, 2], false), (vec![1, 3], true)]);
    let rows = reports.iter().flat_map(|r| &r.results).filter(|r| r.record.is_some()).count();
    assert_eq!(rows, 1, "only delivery records are configured");
}

#[test]
fn a_dsn_inherits_requiretls_from_its_message() {
    let check = |message, expected| {
        let mut case = Case::new("", Message::default());
        case.stored.envelope.require_tls = message;
        let reports = case.reports(&[outcome(Class::Bounced)]);
        let notice = reports.into_iter().find_map(|report| report.notice).unwrap();
        assert_eq!(notice.envelope.require_tls, expected);
    };
    check(RequireTls::Unasked, RequireTls::Unasked);
    check(RequireTls::Required, RequireTls::Required);
    check(RequireTls::NotRequired, RequireTls::Unasked);
}

#[test]
fn domain_settings_control_whether_and_how_dsns_are_sent() {
    let text = |lines: &str| {
        let case =
            Case::new(&format!("</domain>\n{lines}\n<domain y.example>"), Message::default());
        let failed = classify::local_outcome(Class::Bounced, Status(5, 4, 7), "because");
        let failed = Outcome { reply: "421 4.3.2 go away".to_owned(), ..failed };
        let notice = case.reports(&[failed]).into_iter().find_map(|report| report.notice);
        notice.map(|notice| String::from_utf8(notice.body.to_vec()).unwrap())
    };
    let from = Message::default().from;
    let (_, domain) = from.rsplit_once('@').unwrap();
    let of_sender = |line: &str| format!("<domain {domain}>\n{line}\n</domain>");

    let usual = text("").unwrap();
    assert!(usual.contains("multipart/report") && usual.contains("421 4.3.2 go away"), "{usual}");
    assert_eq!(text(&of_sender("deliver-local-dsn no")), None);
    assert!(text("<domain z.example>\ndeliver-local-dsn no\n</domain>").is_some());
    let plain = text(&of_sender("dsn-format plain-text")).unwrap();
    assert!(!plain.contains("multipart/report"), "{plain}");
    let other = "<domain x.example>\nreplace-smtp-421-service-response yes\n</domain>";
    let replaced = text(other).unwrap();
    assert!(replaced.contains("421 service unavailable"), "{replaced}");
    assert!(!replaced.contains("go away"), "{replaced}");
}

#[test]
fn large_results_are_split_by_size_and_each_part_has_the_dsn_of_its_recipients() {
    let to: Vec<String> = (0..100).map(|n| format!("r{n}@x.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let mut case =
        Case::new("bcc-upon-delivery c@y.example", Message { to: &to, ..Message::default() });
    let rows = "<acct-file a.csv>\n records d, b\n record-fields d *, header_To\n\
        record-fields b *, header_To\n</acct-file>";
    case.config = Config::from_text(rows).unwrap();
    case.stored.envelope.origin = Origin::Pickup { host: "h".to_owned() };
    let body = Bytes::from(format!("To: {}\r\n\r\nbody\r\n", "x".repeat(100_000)));
    let tried = case.stored.waiting.iter().map(|waiting| {
        let class = if waiting.recipient % 2 == 0 { Class::Delivered } else { Class::Bounced };
        (waiting, Verdict::from(outcome(class)).attempted())
    });
    let results = reports(&case.attempt(&body), tried, 0.0);
    assert!(results.is_large() && results.remaining().all(|result| result.record.is_none()));
    let parts: Vec<AttemptReport> = results.collect();
    assert_eq!(parts.iter().map(|part| part.results.len()).collect::<Vec<_>>(), [10; 10]);
    assert_eq!(parts.iter().filter(|part| part.copy.is_some()).count(), 1);
    for part in &parts {
        let dsn = part.notice.as_ref().map(|dsn| String::from_utf8_lossy(&dsn.body));
        let dsn = dsn.unwrap_or_default();
        let bounced = usize::try_from(part.outcomes().bounced).unwrap();
        assert_eq!(dsn.matches("Final-Recipient").count(), bounced);
        for result in &part.results {
            let row = codec::read_record(result.record.as_ref().unwrap()).unwrap();
            assert_eq!(row.headers[0].1.len(), 100_000);
            assert_eq!(dsn.contains(&format!("rfc822; {}", row.rcpt)), bounced > 0);
        }
    }
}
