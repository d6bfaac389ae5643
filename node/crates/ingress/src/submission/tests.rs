use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::Config;
use convoy_message::address::ReversePath;
use convoy_smtp::command::{Command, MailFrom};
use convoy_smtp::server::{Greeting, MessageOverrides};

use super::pseudo_queues;
use super::*;
use crate::policy::sender_checks::CheckResults;
use crate::tenants::Tenants;

const CONFIG: &str = "host-name mta.example\n\
    <virtual-mta one>\n smtp-source-host 192.0.2.10 one.example\n</virtual-mta>\n\
    <virtual-mta two>\n smtp-source-host 192.0.2.20 two.example\n</virtual-mta>\n\
    <virtual-mta-pool both>\n virtual-mta one\n virtual-mta two\n</virtual-mta-pool>\n\
    <pattern-list kinds>\n header X-Kind /^\\s*one/ virtual-mta=one\n\
    mail-from /^bulk@b\\.example$/ virtual-mta=both\n rcpt-to /^e@/ virtual-mta=two\n\
    </pattern-list>\n\
    alias e@here.example office@d.example\n\
    <domain rolled.example>\n queue-to rollup.example\n</domain>\n\
    <address-list never>\n address never@d.example\n</address-list>\n\
    <address-list gone>\n address e@f.example\n domain old.example\n</address-list>\n\
    <acct-file r.csv>\n records r\n record-fields r *, header_Subject\n</acct-file>\n";

struct Case {
    config: Config,
    rounds: PoolRoundRobin,
}

fn case(source: &str) -> Case {
    let text = format!("{CONFIG}<source 0/0>\n{source}\n</source>\n");
    let config = Config::from_text(&text).unwrap();
    Case { config, rounds: PoolRoundRobin::new(Arc::new(|_| true)) }
}

fn mail(line: &str) -> MailFrom {
    match Command::parse(line.as_bytes()).unwrap() {
        Command::Mail(mail) => mail,
        other => panic!("{other:?}"),
    }
}

fn rcpt(address: &str) -> RcptTo {
    match Command::parse(format!("RCPT TO:<{address}>").as_bytes()).unwrap() {
        Command::Rcpt(rcpt) => rcpt,
        other => panic!("{other:?}"),
    }
}

impl Case {
    fn incoming(&self, recipients: &[&str], text: &str) -> Incoming {
        let client = IpAddr::from([198, 51, 100, 7]);
        let mut body = BytesMut::zeroed(HEADROOM_BYTES);
        body.extend_from_slice(text.as_bytes());
        Incoming {
            greeting: Greeting { name: "client.example".to_owned(), esmtp: true },
            settings: self.config.source(client, None, None),
            tls: None,
            user: None,
            mail: mail("MAIL FROM:<a@b.example> RET=FULL ENVID=env1"),
            recipients: recipients.iter().map(|address| rcpt(address)).collect(),
            choices: MessageOverrides::default(),
            body,
        }
    }

    fn compose(&self, incoming: Incoming) -> Result<Submission, Reply> {
        self.compose_with(None, incoming)
    }

    fn compose_with(
        &self,
        findings: Option<&CheckResults>,
        incoming: Incoming,
    ) -> Result<Submission, Reply> {
        let reception = Reception {
            api_key: None,
            tenants: &Tenants::default(),
            tenant: None,
            config: &self.config,
            round_robin: &self.rounds,
            mx_cache: None,
            channel: SubmitChannel::Smtp,
            client: IpAddr::from([198, 51, 100, 7]),
            local: IpAddr::from([192, 0, 2, 20]),
            findings,
            transactional: false,
            timing: Default::default(),
            id: MessageId(1),
            at: Timestamp(1_700_000_000_000),
        };
        reception.compose(incoming)
    }

    fn accept(&self, recipients: &[&str], text: &str) -> Submission {
        self.compose(self.incoming(recipients, text)).unwrap()
    }

    /// Submits `text` and returns the message as it is stored.
    fn rest(&self, text: &str) -> String {
        let body = self.accept(&["c@d.example"], text).body;
        String::from_utf8(body.to_vec()).unwrap()
    }
}

#[test]
fn the_received_field_is_prepended_and_the_content_is_unchanged() {
    let text = "Subject: hi\r\n\r\nline\r\n..dots\r\n";
    let submission = case("").accept(&["c@d.example"], text);
    let stored = String::from_utf8(submission.body.to_vec()).unwrap();
    assert!(stored.starts_with("Received: from client.example ([198.51.100.7])\r\n\t"), "{stored}");
    assert!(stored.contains("by mta.example (Convoy) with ESMTP id 00000000000000000000000001"));
    assert!(stored.contains("for <c@d.example>;"));
    assert!(stored.ends_with(text), "{stored}");
    assert_eq!(submission.envelope.size_bytes, submission.body.len() as u64);
}

#[test]
fn x_msys_api_is_removed_and_is_followed_only_for_a_client_that_may_relay() {
    let text = "X-MSYS-API: {\"campaign_id\": \"reset\",\r\n \"metadata\": {\"user\": 7},\r\n \
                \"options\": {\"transactional\": true, \"ip_pool\": \"two\"}}\r\nTo: c\r\n\r\n";
    let mut sender = case("always-allow-relaying yes\nprocess-x-virtual-mta yes");
    let seen = |case: &Case| {
        let Submission { envelope, body, records, annotation } =
            case.accept(&["c@d.example"], text);
        assert_eq!(records.len(), 1);
        let metadata = annotation.unwrap_or_default().metadata;
        let is_removed = !String::from_utf8_lossy(&body).contains("metadata");
        let vmta = envelope.recipients[0].queue.vmta.clone();
        (is_removed, envelope.transactional, envelope.job, vmta, metadata)
    };
    let unread = |is_removed| (is_removed, false, None, DEFAULT_VMTA.to_owned(), String::new());
    let (job, metadata) = (Some("reset".to_owned()), r#"{"user":7}"#.to_owned());
    assert_eq!(seen(&sender), (true, true, job, "two".to_owned(), metadata));
    let inbound = case("process-x-virtual-mta yes");
    assert_eq!(seen(&inbound), unread(true));

    let keeps_malformed = |case: &Case| {
        let incoming = case.incoming(&["c@d.example"], "X-MSYS-API: {\r\n\r\n");
        String::from_utf8_lossy(&case.compose(incoming).unwrap().body).contains("X-MSYS-API")
    };
    assert_eq!((keeps_malformed(&sender), keeps_malformed(&inbound)), (false, false));
    sender.config.esp.processes_msys_api = false;
    assert_eq!((seen(&sender), keeps_malformed(&sender)), (unread(false), true));
}

#[test]
fn the_envelope_holds_the_values_from_the_client() {
    let submission = case("").accept(&["c@D.example", "e@rolled.example"], "Subject: x\r\n\r\n");
    let envelope = submission.envelope;
    assert_eq!(envelope.sender, ReversePath::parse("<a@b.example>").unwrap());
    assert_eq!((envelope.ret, envelope.envid.as_deref()), (Some(Ret::Full), Some("env1")));
    let queues: Vec<String> = envelope.recipients.iter().map(|r| r.queue.to_string()).collect();
    assert_eq!(queues, ["d.example/{default}", "rollup.example/{default}"]);
    let Origin::Smtp { helo, client, .. } = envelope.origin else { panic!("not SMTP") };
    assert_eq!((helo.as_str(), client.to_string().as_str()), ("client.example", "198.51.100.7"));
}

#[test]
fn each_recipient_gets_a_receipt_row_with_the_configured_headers() {
    let submission = case("").accept(&["c@d.example", "e@f.example"], "Subject: sale\r\n\r\n");
    let rows: Vec<(&str, &[(String, String)])> =
        submission.records.iter().map(|r| (r.rcpt.as_str(), r.headers.as_slice())).collect();
    let subject = [("Subject".to_owned(), "sale".to_owned())];
    assert_eq!(rows, [("c@d.example", &subject[..]), ("e@f.example", &subject[..])]);
}

fn queues(submission: &Submission) -> Vec<String> {
    submission.envelope.recipients.iter().map(|to| to.queue.to_string()).collect()
}

#[test]
fn suppressed_recipients_go_to_a_pseudo_queue_but_get_normal_receipt_rows() {
    let case = case("suppression-lists never, gone");
    let to = ["c@d.example", "E@f.example", "Never@D.example", "x@old.example"];
    let submission = case.accept(&to, "Subject: x\r\n\r\n");
    let gone = "{suppressed:gone}/{default}";
    let expected = ["d.example/{default}", gone, "{suppressed:never}/{default}", gone];
    assert_eq!(queues(&submission), expected);
    let rows: Vec<&str> = submission.records.iter().map(|row| row.queue.as_str()).collect();
    let domains = ["d.example", "f.example", "d.example", "old.example"];
    assert_eq!(rows, domains.map(|domain| format!("{domain}/{{default}}")));
}

#[test]
fn malformed_recipients_go_to_a_pseudo_queue() {
    let case = case("");
    let mut incoming = case.incoming(&["c@d.example"], "Subject: x\r\n\r\n");
    incoming.recipients[0].address = Address::malformed("c at d.example").unwrap();
    let submission = case.compose(incoming).unwrap();
    assert_eq!(queues(&submission), ["{malformed}/{default}"]);
    assert_eq!(submission.records[0].rcpt, "c at d.example");
    let text = String::from_utf8(submission.body.to_vec()).unwrap();
    assert!(!text.contains("c at d.example"), "{text}");
}

#[test]
fn the_times_in_x_msys_api_become_the_schedule() {
    let case = case("always-allow-relaying yes\nprocess-x-schedule yes\nadd-date-header yes");
    let compose = |options: &str, rest: &str| {
        let text = format!("X-MSYS-API: {{\"options\": {{{options}}}}}\r\n{rest}\r\n");
        case.compose(case.incoming(&["c@d.example"], &text))
    };
    let start = r#""start_time": "2023-11-15T01:13:20+02:00""#;
    let both = format!(r#"{start}, "expires_at": "2023-11-15T00:13:20Z""#);
    let envelope = compose(&both, "").unwrap().envelope;
    let span = envelope.schedule.as_ref().unwrap().spans()[0];
    assert_eq!((span.from.0, span.until.0), (1_700_003_600_000, 1_700_007_200_000));
    assert!(envelope.dated_when_sent);
    let end = compose(start, "").unwrap().envelope.schedule.unwrap().end();
    assert_eq!(end, span.from + case.config.queue("d.example", DEFAULT_VMTA).bounce_after);
    assert_eq!(compose(r#""start_time": "now""#, "").unwrap().envelope.schedule, None);
    assert!(compose(r#""start_time": 1700003600"#, "").is_err());
    assert!(compose(start, "X-Schedule: 2100-01-01 00:00:00/2100-01-02 00:00:00\r\n").is_err());
}

#[test]
fn a_scheduled_message_waits_in_a_pseudo_queue_until_its_start() {
    let schedule = "2100-01-01 00:00:00/2100-01-02 00:00:00";
    let text = format!("X-Schedule: {schedule}\r\nSubject: x\r\n\r\n");
    let on = "process-x-schedule yes\nadd-received-header no\nsuppression-lists gone";
    let case = case(on);
    let mut submission = case.accept(&["c@d.example", "e@f.example"], &text);
    assert_eq!(submission.body, "Subject: x\r\n\r\n");
    let begins = submission.envelope.schedule.as_ref().unwrap().spans()[0].from;
    let before = queues(&submission);
    pseudo_queues::hold_until_scheduled(&mut submission, begins);
    assert_eq!(queues(&submission), before);
    pseudo_queues::hold_until_scheduled(&mut submission, Timestamp(begins.0 - 1));
    let expected = ["{scheduled}/{default}", "{suppressed:gone}/{default}"];
    assert_eq!(queues(&submission), expected);

    let mut merged = case.incoming(&["c@d.example"], "Subject: x\r\n\r\n");
    merged.choices.schedule = Some(schedule.to_owned());
    assert!(case.compose(merged).unwrap().envelope.schedule.is_some());
    let wrong = case.incoming(&["c@d.example"], "X-Schedule: tomorrow\r\n\r\n");
    assert!(
        case.compose(wrong).is_err(),
        "ignoring a malformed schedule would send the message immediately"
    );
    let ignored = self::case("").accept(&["c@d.example"], "X-Schedule: tomorrow\r\n\r\n");
    assert_eq!(ignored.envelope.schedule, None);
}

#[test]
fn job_ids_have_the_prefix_of_their_source() {
    let job = |source: &str, text: &str| {
        let case = case(&format!("process-x-job yes\n{source}"));
        let mut incoming = case.incoming(&["c@d.example"], text);
        incoming.user = Some("ann".to_owned());
        case.compose(incoming).unwrap().envelope.job
    };
    let text = "X-Job: spring\r\n\r\n";
    assert_eq!(job("jobid-prefix c7-", text).as_deref(), Some("c7-spring"));
    assert_eq!(job("jobid-prefix {auth}", text).as_deref(), Some("annspring"));
    assert_eq!(job("jobid-prefix {auth}.", text).as_deref(), Some("ann.spring"));
    assert_eq!(job("jobid-prefix c7-", "Subject: x\r\n\r\n"), None);
}

#[test]
fn a_retained_job_header_gets_the_prefix_unless_it_is_signed() {
    const RETAINED: &str = "jobid-prefix c7-\nretain-x-job yes";
    let signed = "DKIM-Signature: h=From:X-Job\r\n";
    for (source, more, expected) in [
        (RETAINED, "", &["c7-spring"][..]),
        (RETAINED, "DKIM-Signature: h=From\r\n", &["c7-spring"]),
        (RETAINED, signed, &["spring"]),
        ("jobid-prefix c7-", "", &[]),
        (&format!("{RETAINED}\nremove-header X-Job"), "", &[]),
        ("retain-x-job yes", "", &["spring"]),
    ] {
        let case = case(&format!("process-x-job yes\n{source}"));
        let body = case.accept(&["c@d.example"], &format!("{more}X-Job: spring\r\n\r\n")).body;
        let jobs: Vec<String> = Headers::parse(&body).all("x-job").collect();
        assert_eq!(jobs, expected, "{source} {more}");
    }
}

#[test]
fn the_date_header_can_be_deferred_until_delivery() {
    for (source, text, stored, dated) in [
        ("add-date-header yes", "A: b\r\n\r\n", "A: b\r\n\r\n", true),
        ("add-date-header yes", "Date: x\r\n\r\n", "Date: x\r\n\r\n", false),
        ("add-date-header override", "Date: x\r\nA: b\r\n\r\n", "A: b\r\n\r\n", true),
        ("add-date-header yes", "Date: \r\nA: b\r\n\r\n", "A: b\r\n\r\n", true),
        ("add-date-header yes\nremove-header date", "Date: x\r\n\r\n", "\r\n", true),
        ("add-date-header no", "A: b\r\n\r\n", "A: b\r\n\r\n", false),
    ] {
        let source = format!("{source}\ndate-header-time delivery\nadd-received-header no");
        let submission = case(&source).accept(&["c@d.example"], text);
        assert_eq!(submission.body, stored, "{source} {text:?}");
        assert_eq!(submission.envelope.dated_when_sent, dated, "{source} {text:?}");
    }
}

#[test]
fn control_headers_are_applied_and_removed() {
    let text = "X-Job: spring\r\nX-Envid: e2\r\nX-Virtual-MTA: one\r\nSecret: s\r\n t\r\n\
                Subject: x\r\n\r\nbody\r\n";
    let on = "process-x-job yes\nprocess-x-envid yes\nprocess-x-virtual-mta yes\n\
              remove-header Secret\nadd-received-header no";
    let case_on = case(on);
    let submission = case_on.accept(&["c@d.example"], text);
    assert_eq!(submission.body, "Subject: x\r\n\r\nbody\r\n");
    let envelope = submission.envelope;
    assert_eq!(envelope.job.as_deref(), Some("spring"));
    assert_eq!(envelope.envid.as_deref(), Some("e2"));
    assert_eq!(envelope.recipients[0].queue.to_string(), "d.example/one");

    let off = case("add-received-header no").accept(&["c@d.example"], text);
    assert_eq!(off.body, text[text.find("Secret").unwrap()..]);
    assert_eq!((off.envelope.job, off.envelope.envid.as_deref()), (None, Some("env1")));
    assert_eq!(off.envelope.recipients[0].queue.vmta, "{default}");

    let retained = case(&format!("{on}\nretain-x-job yes\nretain-x-virtual-mta yes"));
    let stored = retained.rest(text);
    assert_eq!(stored, "X-Job: spring\r\nX-Virtual-MTA: one\r\nSubject: x\r\n\r\nbody\r\n");
}

#[test]
fn another_header_can_name_the_job() {
    let case = case("jobid-header Message-ID\nprocess-x-job yes\nadd-received-header no");
    for (text, job, sent) in [
        ("Message-ID: <1@a.example>\r\n\r\n", "<1@a.example>", "Message-ID: <1@a.example>\r\n\r\n"),
        ("Message-ID: <1@a.example>\r\nX-Job: j\r\n\r\n", "j", "Message-ID: <1@a.example>\r\n\r\n"),
    ] {
        let submission = case.accept(&["c@d.example"], text);
        assert_eq!(submission.envelope.job.as_deref(), Some(job), "{text}");
        assert_eq!(submission.body, sent, "the jobid-header field must be kept: {text}");
    }
}

#[test]
fn pool_members_are_assigned_round_robin_per_recipient() {
    let case = case("default-virtual-mta both");
    let submission = case.accept(&["a@d.example", "b@d.example", "c@d.example"], "A: b\r\n\r\n");
    let envelope = submission.envelope;
    let vmtas: Vec<&str> = envelope.recipients.iter().map(|r| r.queue.vmta.as_str()).collect();
    assert_eq!(vmtas, ["one", "two", "one"]);
    assert_eq!(envelope.vmta_pool.as_deref(), Some("both"));
    // Receipt rows name the pool, whereas delivery rows name the member.
    assert!(submission.records.iter().all(|row| row.vmta == "both" && row.vmta_pool == "both"));
    let next = case.accept(&["a@d.example"], "A: b\r\n\r\n");
    assert_eq!(next.envelope.recipients[0].queue.vmta, "two");
}

#[test]
fn the_choice_of_virtual_mta_follows_its_precedence() {
    fn check(source: &str, text: &str, expected: Result<&str, u16>) {
        let case = case(source);
        let got = case.compose(case.incoming(&["c@d.example"], text));
        let got = got.map(|s| s.envelope.recipients[0].queue.vmta.clone()).map_err(|r| r.code());
        assert_eq!(got, expected.map(str::to_owned), "{source} {text:?}");
    }
    let on = "process-x-virtual-mta yes\ndefault-virtual-mta two";
    check(on, "X-Virtual-MTA: one\r\n\r\n", Ok("one"));
    check(on, "X-Virtual-MTA: ONE\r\n\r\n", Ok("one"));
    check(on, "A: b\r\n\r\n", Ok("two"));
    check(on, "X-Virtual-MTA: nobody\r\n\r\n", Err(550));
    check(on, "X-Virtual-MTA:\r\n\r\n", Err(550));
    check(
        &format!("{on}\nallow-empty-x-virtual-mta yes"),
        "X-Virtual-MTA:\r\n\r\n",
        Ok("{default}"),
    );
    let lax = format!("{on}\nreject-invalid-virtual-mta no");
    check(&lax, "X-Virtual-MTA: nobody\r\n\r\n", Ok("{default}"));
    let else_one = format!("{lax}\n</source>\ninvalid-virtual-mta-fallback one\n<source 0/0>");
    check(&else_one, "X-Virtual-MTA: nobody\r\n\r\n", Ok("one"));
    check(&else_one, "A: b\r\n\r\n", Ok("two"));
    check("default-virtual-mta by-smtp-source-ip", "A: b\r\n\r\n", Ok("two"));
    check("", "A: b\r\n\r\n", Ok("{default}"));
    let listed = format!("{on}\npattern-list kinds");
    check(&listed, "X-Virtual-MTA: two\r\nX-Kind: one\r\n\r\n", Ok("two"));
    check(&listed, "x-kind: One\r\n\r\n", Ok("one"));
    check(&listed, "X-Kind: none\r\n\r\nX-Kind: one\r\n", Ok("two"));
    check("pattern-list kinds", "A: b\r\n\r\n", Ok("{default}"));
}

#[test]
fn a_pattern_list_also_matches_the_envelope() {
    let case = case("pattern-list kinds");
    let chosen = |incoming: Incoming| {
        let envelope = case.compose(incoming).unwrap().envelope;
        let vmtas: Vec<String> = envelope.recipients.into_iter().map(|r| r.queue.vmta).collect();
        (vmtas.join(" "), envelope.vmta_pool)
    };
    let text = "A: b\r\n\r\n";
    let by_recipient = case.incoming(&["c@d.example", "e@d.example"], text);
    assert_eq!(chosen(by_recipient), ("two two".to_owned(), None));
    let forwarded = case.incoming(&["e@here.example"], text);
    assert_eq!(
        chosen(forwarded),
        ("two".to_owned(), None),
        "patterns must match the recipient before alias expansion"
    );
    let mut by_sender = case.incoming(&["e@d.example", "c@d.example"], text);
    by_sender.mail = mail("MAIL FROM:<bulk@b.example>");
    assert_eq!(chosen(by_sender), ("one two".to_owned(), Some("both".to_owned())));
    // A merge variable takes precedence over the pattern list.
    let mut merged = case.incoming(&["e@d.example"], text);
    merged.choices.vmta = Some("one".to_owned());
    assert_eq!(chosen(merged), ("one".to_owned(), None));
}

#[test]
fn each_recipient_gets_the_priority_of_its_pattern_or_of_the_merge_variable() {
    let text = "<pattern-list vip>\n rcpt-to /^a@/ priority=90\n</pattern-list>\n\
        <pattern-list l>\n rcpt-to /^c@/ recipient-priority=0\n\
        header x-kind /reset/ recipient-priority=70, call-to:vip\n</pattern-list>\n\
        <source 0/0>\n pattern-list l\n</source>\n";
    let case = Case { config: Config::from_text(text).unwrap(), ..case("") };
    let priorities = |text, merged| {
        let mut incoming = case.incoming(&["a@d.example", "b@d.example", "c@d.example"], text);
        incoming.choices.priority = merged;
        let recipients = case.compose(incoming).unwrap().envelope.recipients;
        recipients
            .iter()
            .map(|one| one.priority.map(convoy_message::priority::Given::level))
            .collect::<Vec<_>>()
    };
    assert_eq!(priorities("A: b\r\n\r\n", None), [None, None, Some(0)]);
    assert_eq!(priorities("X-Kind: reset\r\n\r\n", None), [Some(90), Some(70), Some(0)]);
    assert_eq!(priorities("X-Kind: reset\r\n\r\n", Some(5)), [Some(5); 3]);
}

#[test]
fn the_bcc_address_gets_one_copy_of_each_message() {
    let case = case("bcc Archive@d.example");
    let accept = |to: &[&str]| {
        let submission = case.accept(to, "A: b\r\n\r\n");
        let recipients = submission.envelope.recipients.into_iter();
        let rows = submission.records.len();
        (recipients.map(|r| (r.address.to_string(), r.notify)).collect::<Vec<_>>(), rows)
    };
    let one = |address: &str, notify| (address.to_owned(), notify);
    let expected =
        vec![one("c@d.example", Notify::Unspecified), one("Archive@d.example", Notify::Never)];
    assert_eq!(accept(&["c@d.example"]), (expected, 2));
    let expected = vec![one("archive@D.example", Notify::Unspecified)];
    assert_eq!(accept(&["archive@D.example"]), (expected, 1));
}

#[test]
fn date_and_message_id_are_added_as_configured() {
    let base = "add-received-header no\n";
    let add = case(&format!("{base}add-date-header yes\nadd-message-id-header yes"));
    let stored = add.rest("A: b\r\n\r\n");
    assert!(stored.starts_with("Message-Id: <00000000000000000000000001@mta.example>\r\nDate: "));
    assert!(stored.ends_with("\r\nA: b\r\n\r\n"));
    let present = "Date: then\r\nMessage-ID: <x@y>\r\n\r\n";
    assert_eq!(add.rest(present), present);
    let stored = case(&format!("{base}add-date-header override")).rest(present);
    assert!(!stored.contains("then") && stored.starts_with("Date: "), "{stored}");
}

#[test]
fn empty_removed_and_repeated_dates_and_message_ids_become_one_field() {
    let own_date = received::date(Timestamp(1_700_000_000_000));
    let own_id = "<00000000000000000000000001@mta.example>";
    for (name, own) in [("Date", own_date.as_str()), ("Message-ID", own_id)] {
        for (removed, fields, expected) in [
            ("A", "N:\r\n", own),
            ("A", "N : \r\n \t\r\n", own),
            ("A", "N: <>\r\nN: (none)\r\n", own),
            ("A", "N:\r\n one\r\n", "one"),
            ("A", "N:\r\nN: one\r\nN: two\r\n", "one"),
            (name, "N: one\r\nN: two\r\n", own),
        ] {
            let adds = "add-date-header yes\nadd-message-id-header yes";
            let case = case(&format!("{adds}\nremove-header {removed}"));
            let stored = case.rest(&format!("{}\r\n", fields.replace('N', name)));
            let values = Vec::from_iter(Headers::parse(stored.as_bytes()).all(name));
            assert_eq!(values, [expected], "{name} {fields:?}");
        }
    }
    assert!(case("").rest("Date:\r\nDate:\r\n\r\n").ends_with("\nDate:\r\nDate:\r\n\r\n"));
}

#[test]
fn an_empty_message_id_does_not_identify_a_retry() {
    let case = case("");
    for (id, is_named) in [("", false), ("<>", false), ("<1@b>", true)] {
        let incoming = case.incoming(&["c@d.example"], &format!("Message-ID: {id}\r\n\r\n"));
        assert_eq!(dedup::Fingerprint::of([192, 0, 2, 1].into(), &incoming).1, is_named, "{id}");
    }
}

#[test]
fn bcc_fields_are_removed_in_every_spelling() {
    let case = case("remove-bcc-headers yes\nremove-header A\nadd-received-header no");
    for (fields, body) in [
        ("Bcc: a@x,\r\n\tb@x\r\nBCC:c@x\r\n", ""),
        ("bcc\t: a@x\r\nResent-BCC :\r\n b@x\r\n", ""),
        ("stray\r\nResent-Bcc: a@x\r\n", "stray\r\n"),
    ] {
        let stored = case.rest(&format!("To: t\r\n{fields}\r\nBcc: text\r\n"));
        assert_eq!(stored, format!("To: t\r\n\r\n{body}Bcc: text\r\n"), "{fields:?}");
    }
}

#[test]
fn removed_and_omitted_hops_are_counted() {
    let (removes, omits) = ("remove-received-headers yes\n", "add-received-header no\n");
    let two = "Received: inside\r\nReceived: inside\r\n";
    for (source, fields, hops, counters) in [
        (removes, "", 1, 0),
        (removes, two, 3, 1),
        ("remove-header RECEIVED", "Received: inside\r\nX-Hop-Count: 7\r\n", 9, 2),
        (&format!("{removes}{omits}"), two, 3, 1),
        (&format!("{removes}{omits}remove-header X-Hop-Count"), two, 0, 0),
        (omits, "", 0, 0),
        // The documented limit: a hop from another installation is not counted.
        (omits, "Received: outside\r\n", 1, 0),
        (omits, "X-Hop-Count: 1\r\nX-Hop-Count: many\r\n", 2, 3),
    ] {
        let stored = case(source).rest(&format!("{fields}A: b\r\n\r\n"));
        let headers = Headers::parse(stored.as_bytes());
        assert_eq!(
            (hops::count(&headers), headers.count(hops::FIELD)),
            (hops, counters),
            "{stored}"
        );
        assert!(!stored.contains("inside"), "{stored}");
    }
}

#[test]
fn a_message_without_header_section_gets_one() {
    let stored = case("").rest("no header here\r\n");
    assert!(stored.ends_with("\r\n\r\nno header here\r\n"), "{stored}");
    let untouched = case("add-received-header no").rest("no header here\r\n");
    assert_eq!(untouched, "no header here\r\n");
    assert!(case("").rest("").ends_with("\r\n\r\n"));
}

#[test]
fn too_many_hops_are_rejected() {
    let case = case("max-message-hops 2");
    let text = |n| format!("{}\r\n", "Received: x\r\n".repeat(n));
    assert!(case.compose(case.incoming(&["c@d.example"], &text(2))).is_ok());
    let refused = case.compose(case.incoming(&["c@d.example"], &text(3))).unwrap_err();
    assert_eq!(refused.code(), 554);
}

#[test]
fn an_oversized_header_is_rejected_before_parsing() {
    let case = case("");
    let fields = "a:\r\n".repeat(MAX_HEADER_BYTES / 4 + 1);
    let refused = case.compose(case.incoming(&["c@d.example"], &fields)).unwrap_err();
    assert_eq!(refused.code(), 552);
    let in_body = format!("A: b\r\n\r\n{fields}");
    assert!(case.compose(case.incoming(&["c@d.example"], &in_body)).is_ok());
}

#[test]
fn existing_received_fields_can_be_removed() {
    let text = "Received: x\r\n\ty\r\nA: b\r\nReceived: z\r\n\r\nReceived: c\r\n";
    let settings = "remove-received-headers yes\nremove-header B\nmax-message-hops 2";
    let stored = case(settings).rest(text);
    assert!(stored.starts_with("Received: from client.example"), "{stored}");
    assert!(stored.ends_with("\r\nA: b\r\n\r\nReceived: c\r\n"), "{stored}");
    assert!(!stored.contains("Received: x") && !stored.contains("Received: z"), "{stored}");
}

#[test]
fn the_source_can_be_hidden() {
    let stored = case("hide-message-source yes").rest("A: b\r\n\r\n");
    assert!(!stored.contains("198.51.100.7") && !stored.contains("client.example"), "{stored}");
}

#[test]
fn a_bare_postmaster_resolves_to_this_host() {
    let submission = case("").accept(&["postmaster"], "A: b\r\n\r\n");
    let recipient = &submission.envelope.recipients[0];
    assert_eq!(recipient.address.to_string(), "postmaster@mta.example");
    assert_eq!(recipient.queue.domain, "mta.example");
}

#[test]
fn unqualified_domains_get_the_domain_suffix() {
    let accept = |settings: &str, sender: &str, recipient: &str| {
        let case = case(settings);
        let mut incoming = case.incoming(&[recipient], "A: b\r\n\r\n");
        incoming.mail = mail(&format!("MAIL FROM:<{sender}>"));
        let envelope = case.compose(incoming).unwrap().envelope;
        let recipient = &envelope.recipients[0];
        format!("{} {} {}", envelope.sender, recipient.address, recipient.queue.domain)
    };
    for (settings, sender, recipient, expected) in [
        ("", "a@b", "c@Host", "a@b.example c@Host.example host.example"),
        ("", "a@b.example", "c@localhost", "a@b.example c@localhost localhost"),
        ("", "", "c@[192.0.2.1]", " c@[192.0.2.1] [192.0.2.1]"),
        ("auto-qualify-domain no", "a@b", "c@host", "a@b c@host host"),
        ("</source>\ndomain-suffix x.org\n<source 0/0>", "", "c@host", " c@host.x.org host.x.org"),
    ] {
        assert_eq!(accept(settings, sender, recipient), expected, "{settings}");
    }
}

#[test]
fn a_header_larger_than_the_headroom_is_still_prepended() {
    let text = format!("A: b\r\n\r\n{}\r\n", "x".repeat(100));
    let mut body = BytesMut::zeroed(HEADROOM_BYTES);
    body.extend_from_slice(text.as_bytes());
    let section = vec![b'h'; HEADROOM_BYTES + 100];
    let stored = replace_header(body, HEADROOM_BYTES + 8, &section);
    assert_eq!(stored.len(), section.len() + 102);
    assert!(stored.starts_with(b"hhh") && stored.ends_with(b"xxx\r\n"));
}

#[test]
fn the_settings_of_the_transaction_are_used() {
    let case = case("");
    let mut incoming = case.incoming(&["c@d.example"], "A: b\r\n\r\n");
    let mut settings = (*incoming.settings).clone();
    settings.suppress_local_dsn = true;
    incoming.settings = Arc::new(settings);
    assert!(case.compose(incoming).unwrap().envelope.suppress_dsn);
}

#[test]
fn the_requiretls_parameter_takes_precedence_over_the_header() {
    let case = case("");
    let check = |parameter: bool, header: &str, expected| {
        let mut incoming = case.incoming(&["c@d.example"], &format!("{header}Subject: x\r\n\r\n"));
        incoming.mail.require_tls = parameter;
        let submission = case.compose(incoming).unwrap();
        assert_eq!(submission.envelope.require_tls, expected, "{parameter} {header:?}");
        let stored = String::from_utf8(submission.body.to_vec()).unwrap();
        assert!(stored.contains(&format!("{header}Subject: x\r\n")), "{stored}");
    };
    check(false, "", RequireTls::Unasked);
    check(true, "", RequireTls::Required);
    check(true, "TLS-Required: No\r\n", RequireTls::Required);
    check(false, "TLS-Required: No\r\n", RequireTls::NotRequired);
    check(false, "tls-required:\r\n  no (it is (only) a \\( list)\r\n", RequireTls::NotRequired);
    check(false, "TLS-Required: yes\r\n", RequireTls::Unasked);
    check(false, "TLS-Required: \r\n", RequireTls::Unasked);
    check(false, "TLS-Required: no way\r\n", RequireTls::Unasked);
    check(false, "TLS-Required: (no)\r\n", RequireTls::Unasked);
    check(false, "TLS-Required: no\r\nTLS-Required: no\r\n", RequireTls::Unasked);
}

#[test]
fn receipt_rows_record_the_tls_protocol_and_cipher() {
    let case = case("");
    let row = |tls: Option<Tls>| {
        let mut incoming = case.incoming(&["c@d.example"], "Subject: x\r\n\r\n");
        incoming.tls = tls;
        case.compose(incoming).unwrap().records.remove(0)
    };
    let tls = Tls {
        protocol: "TLSv1.3".to_owned(),
        cipher: "TLS_AES_256_GCM_SHA384".to_owned(),
        client_certificate: None,
        certificate_user: None,
    };
    let encrypted = row(Some(tls));
    assert_eq!(encrypted.rcv_tls_protocol, "TLSv1.3");
    assert_eq!(encrypted.rcv_tls_cipher, "TLS_AES_256_GCM_SHA384");
    let clear = row(None);
    assert_eq!((clear.rcv_tls_protocol.as_str(), clear.rcv_tls_cipher.as_str()), ("", ""));
}

#[test]
fn dkim_control_headers_apply_only_if_the_source_enables_them() {
    let text = "X-DKIM-Options: s=s1;\r\n d=b.example\r\nX-DKIM-Key: nonsense\r\nA: 1\r\n\r\n";
    let quiet = "add-received-header no\n";
    let ignored_headers = case(quiet).accept(&["c@d.example"], text);
    assert_eq!(ignored_headers.envelope.dkim, None);
    assert_eq!(ignored_headers.body, text.replace("X-DKIM-Key: nonsense\r\n", ""));

    let enabled = format!("{quiet}process-x-dkim-options yes\nprocess-x-dkim-key yes\n");
    let submission = case(&enabled).accept(&["c@d.example"], text);
    let wishes = submission.envelope.dkim.unwrap();
    assert_eq!(
        (wishes.selector.as_deref(), wishes.domain.as_deref()),
        (Some("s1"), Some("b.example"))
    );
    assert_eq!(wishes.key, None);
    assert_eq!(submission.body, "A: 1\r\n\r\n");

    let kept = format!("{enabled}retain-x-dkim-options yes\nretain-x-dkim-key yes\n");
    assert_eq!(case(&kept).accept(&["c@d.example"], text).body, text);
}

#[test]
fn a_rewrite_list_changes_the_envelope_sender_and_from_address() {
    let list = "rewrite-list brand\n</source>\n<rewrite-list brand>\nmail-from a@* *@c.example\n\
        mail-from <> a@c.example\nfrom-domain b.example c.example\n</rewrite-list>\n\
        <source 10.0.0.0/8>\nadd-received-header no";
    let case = case(&format!("add-received-header no\n{list}"));
    let accept = |path: &str| {
        let mut incoming =
            case.incoming(&["c@d.example"], "From: A <a@B.example>\r\n\r\n@b.example");
        incoming.mail = mail(&format!("MAIL FROM:<{path}>"));
        case.compose(incoming).unwrap()
    };
    for (path, expected) in
        [("a@b.example", "a@c.example"), ("", "a@c.example"), ("z@b.example", "z@b.example")]
    {
        let submission = accept(path);
        assert_eq!(submission.envelope.sender.to_string(), expected, "{path}");
        assert_eq!(submission.records[0].orig, expected);
        assert_eq!(&submission.body[..], b"From: A <a@c.example>\r\n\r\n@b.example");
    }
}

#[test]
fn forged_authentication_results_after_a_malformed_line_end_up_in_the_body() {
    let case = case("add-received-header no");
    let forged = "Authentication-Results: mx.example; spf=pass\r\n";
    let text = format!("Subject: x\r\nno field\r\n{forged}\r\nx\r\n");
    let incoming = case.incoming(&["c@d.example"], &text);
    let body = case.compose_with(Some(&CheckResults::default()), incoming).unwrap().body;
    let (header, rest) = std::str::from_utf8(&body).unwrap().split_once("\r\n\r\n").unwrap();
    assert!(header.ends_with("Subject: x"), "{header}");
    assert!(rest.starts_with("no field\r\n"), "{rest}");
}

#[test]
fn a_malformed_header_is_repaired_before_its_fields_are_used() {
    let case = case(
        "process-x-job yes\nprocess-x-envid yes\nprocess-x-virtual-mta yes\nremove-header Bcc\n\
         add-date-header yes\nadd-message-id-header yes\nadd-received-header no",
    );
    let kept = "From: a@b.example\r\nSubject: s\r\nDate: d\r\nMessage-ID: <1@b.example>\r\n";
    let control = "X-Job: j\r\nX-Envid: e\r\nX-Virtual-MTA: one\r\nBcc: b@d.example\r\n";
    let (mbox, sound) =
        ("From a@b.example Mon Jan  5 10:00:00 2026\r\n", format!("{kept}\r\nx\r\n"));
    for (text, stored) in [
        (format!("\u{feff}{control}{kept}\r\nx\r\n"), sound.clone()),
        (format!("{mbox}{control}{kept}\r\nx\r\n"), format!("X-Mailbox-Line: {mbox}{sound}")),
        (format!("{control}{kept}\r\nx\r\n").replace(':', " :"), sound.clone()),
        (format!("{control}{kept}x\r\n"), sound),
        (format!("{kept}y\r\n{control}\r\nx\r\n"), format!("{kept}\r\ny\r\nx\r\n")),
        (format!(" y\r\n{kept}{control}\r\nx\r\n"), format!("{kept}\r\n y\r\nx\r\n")),
    ] {
        let Submission { envelope, body, records, .. } = case.accept(&["c@d.example"], &text);
        assert_eq!(body, stored, "{text:?}");
        assert_eq!((envelope.job.as_deref(), envelope.envid.as_deref()), (Some("j"), Some("e")));
        assert_eq!(envelope.recipients[0].queue.vmta, "one");
        assert_eq!(records[0].headers, [("Subject".to_owned(), "s".to_owned())]);
    }
}

#[test]
fn a_pattern_list_sees_the_repaired_header() {
    let submission = case("pattern-list kinds").accept(&["c@d.example"], "\u{feff}X-Kind: one\r\n");
    assert_eq!(submission.envelope.recipients[0].queue.vmta, "one");
}
