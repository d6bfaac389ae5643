use std::net::IpAddr;
use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_message::Notify;
use convoy_proto::objects::TenantOptions;
use convoy_smtp::command::Command;
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides};
use convoy_state::model::Submission;

use super::*;
use crate::submission::reception::SubmitChannel;
use crate::tenants::Tenants;
use crate::vmta::PoolRoundRobin;

macro_rules! fixture {
    ($name:literal) => {
        include_str!(concat!("../../../../message/src/report/fixtures/", $name, ".eml"))
    };
}

const LETTER: &str = "From: user@x.example\nSubject: hi\n\nhello\n";

const FILES: &str = "host-name mta.example\n<acct-file a.csv>\n records rb, rs, f\n \
    record-fields rb *, header_X-Campaign\n record-fields f *, arf_Source-IP\n</acct-file>\n";

/// A configuration with a bounce processor for `bounces.sender.example` and an FBL processor for
/// `fbl.sender.example`, each with the given extra lines.
fn config(bounces: &str, complaints: &str) -> Config {
    let text = format!(
        "{FILES}<bounce-processor>\n{bounces}\n<address-list>\n domain bounces.sender.example\n \
         </address-list>\n</bounce-processor>\n<feedback-loop-processor>\n{complaints}\n\
         <address-list>\n domain fbl.sender.example\n</address-list>\n</feedback-loop-processor>\n"
    );
    Config::from_text(&text).unwrap()
}

/// Builds the submission of `text`, which has LF line endings, for these recipients.
fn accept(config: &Config, recipients: &[&str], text: &str) -> Submission {
    accept_with(&Tenants::default(), config, recipients, text)
}

fn accept_with(tenants: &Tenants, config: &Config, recipients: &[&str], text: &str) -> Submission {
    let client = IpAddr::from([192, 0, 2, 25]);
    let Ok(Command::Mail(mail)) = Command::parse(b"MAIL FROM:<>") else {
        panic!("not a MAIL command")
    };
    let rcpt = |address: &&str| match Command::parse(format!("RCPT TO:<{address}>").as_bytes()) {
        Ok(Command::Rcpt(rcpt)) => rcpt,
        other => panic!("{other:?}"),
    };
    let mut body = BytesMut::zeroed(HEADROOM_BYTES);
    body.extend_from_slice(text.replace('\n', "\r\n").as_bytes());
    let incoming = Incoming {
        greeting: Greeting { name: "relay.example.org".to_owned(), esmtp: true },
        settings: config.source(client, None, None),
        tls: None,
        user: None,
        mail,
        recipients: recipients.iter().map(rcpt).collect(),
        choices: MessageOverrides::default(),
        body,
    };
    let rounds = PoolRoundRobin::new(Arc::new(|_| true));
    let (id, at) = (MessageId(1), Timestamp(1_700_000_000_000));
    let local = IpAddr::from([198, 51, 100, 7]);
    let (mx_cache, entrance, findings) = (None, SubmitChannel::Smtp, None);
    let rounds = &rounds;
    Reception {
        api_key: None,
        tenants,
        tenant: None,
        config,
        round_robin: rounds,
        mx_cache,
        channel: entrance,
        client,
        local,
        findings,
        timing: Default::default(),
        transactional: false,
        id,
        at,
    }
    .compose(incoming)
    .unwrap()
}

/// The address and queue of each recipient.
fn destinations(submission: &Submission) -> Vec<String> {
    let shown = |one: &convoy_message::Recipient| format!("{} {}", one.address, one.queue);
    submission.envelope.recipients.iter().map(shown).collect()
}

#[test]
fn a_bounce_is_logged_and_discarded() {
    let to = "news-user=example.org@bounces.sender.example";
    let submission = accept(&config("", ""), &[to], fixture!("postfix"));
    assert_eq!(destinations(&submission), [format!("{to} {{bounceprocessor}}/{{default}}")]);
    assert_eq!(submission.envelope.recipients[0].notify, Notify::Never);
    let stored = String::from_utf8_lossy(&submission.body).into_owned();
    assert!(
        stored.ends_with("@relay.example.org>\r\n\r\n"),
        "only the header should be stored: {stored}"
    );
    let expected = Record {
        message: Some(MessageId(1)),
        orig: to.to_owned(),
        from_domain: "sender.example".to_owned(),
        rcpt: "user@example.org".to_owned(),
        orcpt: "rfc822;User@example.org".to_owned(),
        dsn_action: "failed".to_owned(),
        dsn_status: "5.1.1 (bad destination mailbox address)".to_owned(),
        dsn_diag: "smtp;550 5.1.1 <user@example.org>: Recipient address rejected: User unknown"
            .to_owned(),
        dsn_mta: "mx.example.org".to_owned(),
        bounce_cat: "bad-mailbox".to_owned(),
        src_type: "smtp".to_owned(),
        src_mta: "relay.example.org (192.0.2.25)".to_owned(),
        env_id: "QQ314159".to_owned(),
        headers: vec![("X-Campaign".to_owned(), "4711".to_owned())],
        report: Some(Box::new(ReportFields {
            format: "dsn".to_owned(),
            reporting_mta: "relay.example.org".to_owned(),
            ..ReportFields::default()
        })),
        ..Record::new(RecordType::RemoteBounce, Timestamp(1_700_000_000_000))
    };
    assert_eq!(submission.records, [expected]);
}

#[test]
fn a_dsn_that_is_not_a_failure_is_logged_as_remote_status() {
    let logged = |text: &str| {
        let records = accept(&config("", ""), &["a@bounces.sender.example"], text).records;
        let row = |one: Record| (one.kind.short(), one.dsn_action, one.bounce_cat);
        records.into_iter().map(row).collect::<Vec<_>>()
    };
    let row = |kind, action: &str, category: &str| (kind, action.to_owned(), category.to_owned());
    let delayed = row("rs", "delayed", "no-answer-from-host");
    assert_eq!(logged(fixture!("postfix-delayed")), [delayed]);
    let several = logged(fixture!("several"));
    assert_eq!(several[..2], [row("rs", "delivered", ""), row("rs", "expanded", "")]);
    assert_eq!((several[2].0, several.len()), ("rb", 3));
}

#[test]
fn a_bounce_blames_the_address_only_if_the_reply_was_about_it() {
    for (command, reply, expected) in [
        ("RCPT TO", "550 Unknown user", "bad-mailbox"),
        ("end of DATA", "550 Unknown user", "bad-mailbox"),
        ("MAIL FROM", "550 Unknown user", "other"),
        ("RCPT TO", "550 Unknown user <a@bounces.sender.example>", "other"),
        ("RCPT TO", "550 Ip frequency limited", "other"),
    ] {
        let text = format!(
            "From: MAILER-DAEMON@relay.example\nSubject: Undelivered Mail\n\n\
             <u@x.example>: host mx.x.example said: {reply} (in reply to {command} command)\n"
        );
        let records = accept(&config("", ""), &["a@bounces.sender.example"], &text).records;
        let rows: Vec<_> = records.iter().map(|row| (&*row.rcpt, &*row.bounce_cat)).collect();
        assert_eq!(rows, [("u@x.example", expected)], "{command}: {reply}");
    }
}

#[test]
fn a_complaint_has_a_row_for_each_recipient() {
    let submission = accept(&config("", ""), &["abuse@fbl.sender.example"], fixture!("arf"));
    assert_eq!(destinations(&submission), ["abuse@fbl.sender.example {feedbackloop}/{default}"]);
    let rcpts: Vec<_> = submission.records.iter().map(|row| row.rcpt.as_str()).collect();
    assert_eq!(rcpts, ["user@example.com", "other@example.com"]);
    let row = &submission.records[1];
    assert_eq!(row.orig, "news-user=example.com@bounces.sender.example");
    assert_eq!((row.dlv_source_ip.as_str(), row.env_id.as_str()), ("198.51.100.7", "QQ314159"));
    assert_eq!(row.rcv_destination_ip, "198.51.100.7");
    assert_eq!(row.headers.last().unwrap().1, "What is new");
    let report = row.report.as_ref().unwrap();
    assert_eq!(report.fields, [("Source-IP".to_owned(), "198.51.100.7".to_owned())]);
    assert_eq!((report.format.as_str(), report.feedback_type.as_str()), ("arf", "abuse"));
}

#[test]
fn verp_recovers_recipients_that_a_report_omits() {
    let config = config("", "");
    let complaint = accept(&config, &["abuse@fbl.sender.example"], fixture!("arf-redacted"));
    assert_eq!(complaint.records[0].rcpt, "user@example.com");
    let to = "news-third=example.com@bounces.sender.example";
    let bounce = accept(&config, &[to], fixture!("careless"));
    let rcpts: Vec<_> = bounce.records.iter().map(|row| row.rcpt.as_str()).collect();
    assert_eq!(rcpts, ["first@example.com", "second@example.com", "third@example.com"]);
}

#[test]
fn a_return_path_with_hyphens_names_the_right_recipient_or_nobody() {
    let (config, hidden) = (config("", ""), "To: redacted@x.example");
    for (local, header, expected) in [
        ("no-reply-ann=x.example=0", hidden, "ann@x.example"),
        ("news-mary-jane=x.example=1", "To: jane@x.example", "mary-jane@x.example"),
        // Releases before 0.4.0 sent these.
        ("no-reply-ann=x.example", hidden, ""),
        ("no-reply-ann=x.example", "To: team@x.example", ""),
        ("no-reply-ann=x.example", "To: ann@x.example, reply-ann@x.example", ""),
        ("no-reply-ann=x.example", "To: Ann@x.example, bob@x.example", "ann@x.example"),
        ("no-reply-ann=x.example", "From: No-Reply@sender.example", "ann@x.example"),
        ("news-bounces-ann=x.example", "From: news@sender.example", ""),
        ("news-a-b=x.example", "Received: by mta for <a-b@x.example>; today", "a-b@x.example"),
    ] {
        let path = format!("{local}@bounces.sender.example");
        for (to, kind, fields) in [
            ("abuse@fbl.sender.example", "feedback-report", "Feedback-Type: abuse"),
            (
                path.as_str(),
                "delivery-status",
                "Reporting-MTA: dns; m\n\nAction: failed\nStatus: 5.1.1",
            ),
        ] {
            let text = format!(
                "From: MAILER-DAEMON@x.example\nTo: {to}\n\
                 Content-Type: multipart/report; report-type={kind}; boundary=b\n\n\
                 --b\nContent-Type: text/plain\n\nA report follows.\n\
                 --b\nContent-Type: message/{kind}\n\n{fields}\n\n\
                 --b\nContent-Type: message/rfc822\n\nReturn-Path: <{path}>\n{header}\n\n--b--\n"
            );
            let records = accept(&config, &[to], &text).records;
            let named: String = records.iter().map(|row| row.rcpt.as_str()).collect();
            assert_eq!(named, expected, "{kind}: {local}, {header}");
        }
    }
}

#[test]
fn mail_is_delivered_forwarded_or_discarded_as_its_processor_specifies() {
    let on = "a@bounces.sender.example bounces.sender.example/{default}";
    let end = "a@bounces.sender.example {bounceprocessor}/{default}";
    let forwarded = "boss@x.example x.example/{default}";
    let (forward, errors) =
        ("forward-unmatched-to boss@x.example", "forward-errors-to boss@x.example");
    let both = format!("{forward}\ndeliver-unmatched-email yes");
    for (lines, text, expected, rows) in [
        ("", fixture!("postfix"), &[end][..], 1),
        ("deliver-matched-email yes", fixture!("postfix"), &[on], 1),
        ("", LETTER, &[on], 0),
        ("", fixture!("out-of-office"), &[on], 0),
        ("deliver-unmatched-email no", LETTER, &[end], 0),
        (forward, LETTER, &[forwarded], 0),
        (both.as_str(), LETTER, &[on, forwarded], 0),
        // A bounce processor treats a complaint as unmatched mail.
        (forward, fixture!("arf"), &[forwarded], 0),
        // A malformed report is not discarded.
        ("deliver-unmatched-email no", fixture!("nobody"), &[on], 0),
        (errors, fixture!("nobody"), &[forwarded], 0),
    ] {
        let submission = accept(&config(lines, ""), &["a@bounces.sender.example"], text);
        assert_eq!(destinations(&submission), expected, "{lines}: {text}");
        assert_eq!(submission.records.len(), rows, "{lines}: {text}");
        let half = text[text.len() / 2..].replace('\n', "\r\n");
        assert_eq!(
            submission.body.ends_with(half.as_bytes()),
            expected != [end],
            "{lines}: {text}"
        );
    }
}

#[test]
fn recipients_without_a_processor_are_unaffected() {
    let config = config("forward-unmatched-to boss@x.example", "");
    let to =
        ["first@y.example", "a@bounces.sender.example", "b@bounces.sender.example", "z@y.example"];
    let submission = accept(&config, &to, fixture!("postfix"));
    let (first, last) = ("first@y.example y.example/{default}", "z@y.example y.example/{default}");
    let [a, b] = ["a", "b"]
        .map(|one| format!("{one}@bounces.sender.example {{bounceprocessor}}/{{default}}"));
    assert_eq!(destinations(&submission), [first, &a, &b, last]);
    assert!(
        submission.body.ends_with(b"hello\r\n\r\n--7E1D9B0016.1794903164/relay.example.org--\r\n")
    );
    let orig: Vec<_> = submission.records.iter().map(|row| row.orig.as_str()).collect();
    assert_eq!(orig, ["a@bounces.sender.example"], "one report must yield one row");

    let submission = accept(&config, &to, LETTER);
    assert_eq!(destinations(&submission), [first, last, "boss@x.example x.example/{default}"]);
}

#[test]
fn rows_that_no_accounting_file_logs_are_created_even_without_a_history() {
    let text = "<bounce-processor>\n<address-list>\n domain b.example\n</address-list>\n\
                </bounce-processor>\n";
    let config = Config::from_text(&format!("history no\n{text}")).unwrap();
    let rows = accept(&config, &["a@b.example"], fixture!("postfix")).records;
    assert!(!rows.is_empty() && rows.iter().all(|row| row.is_unlogged));
}

#[test]
fn custom_patterns_parse_non_standard_reports() {
    const LETTER: &str = "Subject: [SpamCop]\n\nEmail from 1.2.3.4 / Fri\nto a@x.example\n\n\
        [ Offending message ]\n-----\nX-Campaign: 4711\n\nhello\n";
    let section = |kind: &str, file: &str| {
        format!(
            "<{kind}-processor>\n<address-list>\n domain {kind}.example\n</address-list>\n\
             <email-patterns>\n body-pattern-file {file}\n</email-patterns>\n</{kind}-processor>\n"
        )
    };
    let text = [FILES, &section("bounce", "b"), &section("feedback-loop", "f")].concat();
    let files = convoy_config::source::MemoryFiles::default()
        .with("config", text)
        .with("b", "(?-i)^NO MATCH (?<r>.*)")
        .with("f", "email FROM (?<dlvSourceIp>[0-9\\\\.]+)(?s:.*)to (?<rcpt>[^\\s]+)\n");
    let config = convoy_config::load(std::path::Path::new("config"), &files).config.unwrap();

    let both = ["a@bounce.example", "b@feedback-loop.example"];
    let submission = accept(&config, &both, LETTER);
    let [row] = submission.records.as_slice() else { panic!("{:?}", submission.records) };
    assert_eq!((row.kind, row.rcpt.as_str()), (RecordType::FeedbackLoop, "a@x.example"));
    assert_eq!(row.dlv_source_ip, "1.2.3.4");
    assert_eq!(row.report.as_ref().unwrap().format, "f");
    let on = "a@bounce.example bounce.example/{default}";
    assert_eq!(destinations(&submission), [on, "b@feedback-loop.example {feedbackloop}/{default}"]);
    // A standard report is parsed without the custom patterns.
    let usual = accept(&config, &["b@feedback-loop.example"], fixture!("arf"));
    assert_eq!(usual.records[0].report.as_ref().unwrap().format, "arf");
}

#[test]
fn a_custom_pattern_comes_before_the_reading_of_free_text() {
    let text = "<bounce-processor>\n<address-list>\n domain bounce.example\n</address-list>\n\
                <email-patterns>\n body-pattern-file b\n</email-patterns>\n</bounce-processor>\n";
    let files = convoy_config::source::MemoryFiles::default()
        .with("config", [FILES, text].concat())
        .with("b", "Original: (?<r>\\S+)");
    let config = convoy_config::load(std::path::Path::new("config"), &files).config.unwrap();
    for (last_line, rcpt, format) in
        [("Original: ann@y.example\n", "ann@y.example", "b"), ("", "a@x.example", "text")]
    {
        let notice = format!(
            "From: MAILER-DAEMON@x.example\nSubject: Undeliverable mail\n\n\
             Your message could not be delivered to:\n\na@x.example\n550 5.1.1 no such user\n\n\
             {last_line}"
        );
        let submission = accept(&config, &["a@bounce.example"], &notice);
        let [row] = submission.records.as_slice() else { panic!("{:?}", submission.records) };
        assert_eq!(row.rcpt, rcpt);
        assert_eq!(row.report.as_ref().unwrap().format, format);
    }
}

#[test]
fn a_return_path_takes_both_kinds_of_report_and_yields_to_a_configured_processor() {
    let tenants = Tenants::default();
    let return_path_domain = "bounces.sender.example".to_owned();
    let options = TenantOptions { return_path_domain, ..TenantOptions::default() };
    tenants.directory().set_tenant_options("acme", options);
    let plain = Config::from_text(FILES).unwrap();
    let forwarding = config("forward-unmatched-to ann@x.example", "");
    for (config, text, queue, kind) in [
        (&plain, fixture!("postfix"), "{bounceprocessor}", Some(RecordType::RemoteBounce)),
        (&plain, fixture!("arf"), "{feedbackloop}", Some(RecordType::FeedbackLoop)),
        (&plain, LETTER, "{bounceprocessor}", None),
        (&forwarding, fixture!("arf"), "{feedbackloop}", Some(RecordType::FeedbackLoop)),
        (&forwarding, LETTER, "x.example", None),
    ] {
        let taken = accept_with(&tenants, config, &["acme@bounces.sender.example"], text);
        assert_eq!(taken.envelope.recipients[0].queue.domain, queue);
        assert_eq!(taken.records.first().map(|row| row.kind), kind);
        let mut headers = taken.records.iter().flat_map(|row| &row.headers);
        assert!(headers.all(|(name, value)| name != "Message-ID" || value.is_empty()));
    }
}
