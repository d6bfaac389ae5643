use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::settings::Credentials;
use convoy_message::address::{Address, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify, Ret};

use super::*;

mod generated_servers;
mod sloppy_servers;

fn profile() -> SmtpClientOptions {
    SmtpClientOptions {
        helo: "mta.example".to_owned(),
        credentials: None,
        login_in_clear: false,
        ignore_eight_bit: false,
        ignore_chunking: false,
        ignore_pipelining: false,
        ignore_dsn: false,
        greeting_timeout: Duration::from_secs(300),
        send_timeout: Duration::from_secs(180),
        end_timeout: Duration::from_secs(600),
        rest_timeout: Duration::from_secs(60),
        spares_pix: true,
        keeps_dialogue: true,
        keeps_replies: false,
    }
}

fn rcpt(address: &str) -> Rcpt {
    let address = Address::parse(address).unwrap();
    Rcpt { address, notify: Notify::Unspecified, orcpt: None }
}

fn transaction(recipients: &[&str], body: &str) -> Transaction {
    Transaction {
        sender: ReversePath::parse("a@client.example").unwrap(),
        recipients: recipients.iter().map(|to| rcpt(to)).collect(),
        head: Bytes::new(),
        body: Bytes::copy_from_slice(body.as_bytes()),
        body_type: BodyType::SevenBit,
        smtputf8: false,
        ret: None,
        envid: None,
        require_tls: false,
    }
}

/// A scripted session: feeds server replies to a client and asserts its output and events.
struct Script {
    client: Client,
    now: Instant,
}

impl Script {
    fn new(profile: SmtpClientOptions) -> Self {
        let now = monotonic();
        Self { client: Client::new(profile, now), now }
    }

    /// A session after the greeting and an EHLO reply with these extensions.
    fn hello(profile: SmtpClientOptions, extensions: &str) -> Self {
        let mut script = Self::new(profile);
        script.server("220 mx.example ESMTP").sends("EHLO mta.example\r\n");
        let mut lines = vec!["mx.example"];
        lines.extend(extensions.split_whitespace());
        script.multi_line(250, &lines).emits(&[Event::Hello]);
        script
    }

    /// A session that is ready to send a message.
    fn ready(profile: SmtpClientOptions, extensions: &str) -> Self {
        let mut script = Self::hello(profile, extensions);
        script.client.proceed(script.now);
        script.emits(&[Event::Ready]);
        script
    }

    fn multi_line(&mut self, code: u16, lines: &[&str]) -> &mut Self {
        for (i, line) in lines.iter().enumerate() {
            let separator = if i + 1 == lines.len() { ' ' } else { '-' };
            self.server(&format!("{code}{separator}{}", line.replace('_', " ")));
        }
        self
    }

    fn server(&mut self, line: &str) -> &mut Self {
        self.raw(&format!("{line}\r\n"))
    }

    fn raw(&mut self, text: &str) -> &mut Self {
        self.client.receive(self.now, text.as_bytes());
        self
    }

    fn sends(&mut self, expected: &str) -> &mut Self {
        let mut sent = Vec::new();
        while let Some(bytes) = self.client.transmit(self.now) {
            sent.extend_from_slice(&bytes);
        }
        assert_eq!(String::from_utf8_lossy(&sent), expected);
        self
    }

    /// Drains the client's output without checking it, and returns its size.
    fn drain_output(&mut self) -> usize {
        std::iter::from_fn(|| self.client.transmit(self.now)).map(|bytes| bytes.len()).sum()
    }

    fn emits(&mut self, expected: &[Event]) -> &mut Self {
        let events: Vec<_> = std::iter::from_fn(|| self.client.poll()).collect();
        assert_eq!(events, expected);
        self
    }

    /// Asserts that the session can still end cleanly with QUIT.
    fn quits(&mut self) -> &mut Self {
        self.client.quit(self.now);
        self.sends("QUIT\r\n").server("221 bye").emits(&[Event::Closed])
    }

    fn send(&mut self, transaction: Transaction) -> &mut Self {
        self.client.send(self.now, transaction);
        self
    }

    fn finishes(&mut self, expected: &str) -> &mut Self {
        self.sends("").emits(&[Event::Finishing]);
        self.client.finish(self.now);
        self.sends(expected)
    }
}

fn reply(text: &str) -> RemoteReply {
    ReplyParser::default().read(&mut format!("{text}\r\n").as_bytes()).unwrap().unwrap()
}

fn accepted(text: &str) -> RcptResult {
    RcptResult::Accepted(reply(text))
}

fn refused(phase: Phase, text: &str) -> RcptResult {
    RcptResult::Refused { phase, answer: reply(text) }
}

#[test]
fn commands_are_sent_one_at_a_time_without_pipelining() {
    let mut script = Script::ready(profile(), "");
    script.send(transaction(&["b@x.example"], "S: 1\r\n\r\n.dot\r\n"));
    script.sends("MAIL FROM:<a@client.example>\r\n");
    script.server("250 ok").sends("RCPT TO:<b@x.example>\r\n");
    script.server("250 ok").sends("DATA\r\n");
    script.server("354 go").finishes("S: 1\r\n\r\n..dot\r\n.\r\n");
    script.server("250 2.0.0 queued as 1");
    script.emits(&[Event::Done(vec![accepted("250 2.0.0 queued as 1")]), Event::Ready]);
    script.client.quit(script.now);
    script.sends("QUIT\r\n").server("221 bye").emits(&[Event::Closed]);
}

#[test]
fn pipelined_commands_are_one_write_and_each_recipient_has_its_own_result() {
    let mut script = Script::ready(profile(), "PIPELINING SIZE_1000");
    script.send(transaction(&["b@x.example", "c@x.example", "d@x.example"], "hello\r\n"));
    script.sends(
        "MAIL FROM:<a@client.example> SIZE=7\r\nRCPT TO:<b@x.example>\r\n\
         RCPT TO:<c@x.example>\r\nRCPT TO:<d@x.example>\r\nDATA\r\n",
    );
    script.raw("250 ok\r\n250 ok\r\n550 5.1.1 unknown\r\n");
    script.raw("452 4.2.2 full\r\n354 go\r\n").finishes("hello\r\n.\r\n");
    script.server("250 ok");
    let verdicts = vec![
        accepted("250 ok"),
        refused(Phase::Rcpt, "550 5.1.1 unknown"),
        refused(Phase::Rcpt, "452 4.2.2 full"),
    ];
    script.emits(&[Event::Done(verdicts), Event::Ready]);
}

#[test]
fn the_next_message_is_pipelined_after_the_end_of_data() {
    let mut script = Script::ready(profile(), "PIPELINING");
    let next = || transaction(&["c@x.example"], "two\r\n");
    assert!(
        !script.client.follow(script.now, next()),
        "no message is in progress to pipeline after"
    );
    script.send(transaction(&["b@x.example"], "one\r\n")).drain_output();
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n").sends("").emits(&[Event::Finishing]);
    script.client.finish(script.now);
    assert!(script.client.follow(script.now, next()));
    assert!(!script.client.follow(script.now, next()), "only one message can be pipelined");
    script.sends("one\r\n.\r\nMAIL FROM:<a@client.example>\r\nRCPT TO:<c@x.example>\r\nDATA\r\n");
    assert!(!script.client.may_quit());
    script.raw("250 first\r\n250 ok\r\n250 ok\r\n354 go\r\n");
    script.emits(&[Event::Done(vec![accepted("250 first")]), Event::Next]);
    script.finishes("two\r\n.\r\n").server("250 second");
    script.emits(&[Event::Done(vec![accepted("250 second")]), Event::Ready]).quits();
}

#[test]
fn a_close_after_accepting_a_message_fails_only_the_pipelined_next_one() {
    let begin = |extensions| {
        let mut script = Script::ready(profile(), extensions);
        script.send(transaction(&["b@x.example"], "one\r\n")).drain_output();
        script.raw("250 ok\r\n250 ok\r\n354 go\r\n").drain_output();
        script.emits(&[Event::Finishing]);
        script.client.finish(script.now);
        let follows = script.client.follow(script.now, transaction(&["c@x.example"], "two\r\n"));
        (script, follows)
    };
    let (mut script, _) = begin("PIPELINING");
    script.raw("250 first\r\n421 4.3.2 enough\r\n");
    let closed = Failure::ServiceClosed { phase: Phase::Mail, answer: reply("421 4.3.2 enough") };
    script.emits(&[
        Event::Done(vec![accepted("250 first")]),
        Event::Next,
        Event::Done(vec![RcptResult::Broken(closed.clone())]),
        Event::Failed(closed),
    ]);
    let (mut script, _) = begin("PIPELINING");
    script.client.connection_closed("");
    let closed = Failure::Closed { phase: Phase::End, cause: String::new() };
    script.emits(&[Event::Done(vec![RcptResult::Broken(closed.clone())]), Event::Failed(closed)]);
    assert!(!begin("").1, "the server does not support pipelining");
}

#[test]
fn rejections_are_discarded_when_replies_are_out_of_sync() {
    // The server sends two rejections for the first message.
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example"], "one\r\n")).drain_output();
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n").drain_output();
    script.emits(&[Event::Finishing]);
    script.client.finish(script.now);
    assert!(script.client.follow(script.now, transaction(&["c@x.example"], "two\r\n")));
    script.raw("554 5.7.1 spam\r\n554 5.7.1 spam\r\n250 ok\r\n250 ok\r\n354 go\r\n");
    let lost = Failure::Unexpected { phase: Phase::Mail, answer: reply("554 5.7.1 spam") };
    script.emits(&[
        Event::Done(vec![refused(Phase::End, "554 5.7.1 spam")]),
        Event::Next,
        Event::Done(vec![RcptResult::Broken(lost.clone())]),
        Event::Failed(lost),
    ]);

    // The server replies to MAIL twice, so it is unclear which recipient the rejection refers to.
    let mut script = Script::ready(profile(), "PIPELINING");
    script
        .send(transaction(&["b@x.example", "c@x.example", "d@x.example"], "x\r\n"))
        .drain_output();
    script.raw("250 ok\r\n250 ok\r\n550 5.1.1 unknown\r\n250 ok\r\n250 ok\r\n354 go\r\n");
    let lost = Failure::Unexpected { phase: Phase::Data, answer: reply("250 ok") };
    let broken = RcptResult::Broken(lost.clone());
    script.emits(&[Event::Done(vec![broken.clone(), broken.clone(), broken]), Event::Failed(lost)]);
}

#[test]
fn an_empty_message_is_sent_if_data_is_accepted_without_recipients() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example"], "hello\r\n"));
    script.sends("MAIL FROM:<a@client.example>\r\nRCPT TO:<b@x.example>\r\nDATA\r\n");
    script.raw("250 ok\r\n550 no\r\n354 go\r\n").sends(".\r\n").server("554 no recipients");
    let no = Event::Done(vec![refused(Phase::Rcpt, "550 no")]);
    script.emits(&[no, Event::Ready]);
}

#[test]
fn a_rejected_sender_fails_all_recipients_and_is_reset() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example", "c@x.example"], "hello\r\n"));
    script.raw("550 5.7.1 no\r\n503 order\r\n503 order\r\n503 order\r\n");
    let no = refused(Phase::Mail, "550 5.7.1 no");
    script.emits(&[Event::Done(vec![no.clone(), no]), Event::Ready]);
    script.drain_output();
    script.send(transaction(&["d@x.example"], "hello\r\n"));
    script.sends("RSET\r\nMAIL FROM:<a@client.example>\r\nRCPT TO:<d@x.example>\r\nDATA\r\n");
}

#[test]
fn a_transaction_that_is_left_open_is_reset_before_the_next() {
    let mut script = Script::ready(profile(), "");
    script
        .send(transaction(&["b@x.example"], "hello\r\n"))
        .sends("MAIL FROM:<a@client.example>\r\n");
    script.server("250 ok").sends("RCPT TO:<b@x.example>\r\n").server("550 no");
    script.emits(&[Event::Done(vec![refused(Phase::Rcpt, "550 no")]), Event::Ready]);
    script.send(transaction(&["c@x.example"], "hello\r\n")).sends("RSET\r\n");
    script.server("250 ok").sends("MAIL FROM:<a@client.example>\r\n");
}

#[test]
fn a_rejected_message_fails_all_accepted_recipients() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example", "c@x.example"], "hello\r\n"));
    script.raw("250 ok\r\n250 ok\r\n550 5.1.1 no\r\n354 go\r\n");
    script.drain_output();
    script.finishes("hello\r\n.\r\n").server("554 5.7.1 spam");
    let verdicts =
        vec![refused(Phase::End, "554 5.7.1 spam"), refused(Phase::Rcpt, "550 5.1.1 no")];
    script.emits(&[Event::Done(verdicts), Event::Ready]);
}

#[test]
fn a_rejected_data_command_fails_all_accepted_recipients() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example"], "hello\r\n"));
    script.raw("250 ok\r\n250 ok\r\n451 4.3.0 later\r\n");
    let later = refused(Phase::Data, "451 4.3.0 later");
    script.emits(&[Event::Done(vec![later]), Event::Ready]);
}

#[test]
fn bdat_sends_the_message_unchanged_until_chunking_is_ignored() {
    let mut script = Script::ready(profile(), "PIPELINING CHUNKING 8BITMIME");
    script.send(transaction(&["b@x.example"], ".d\u{fc}\r\n"));
    script.sends("MAIL FROM:<a@client.example> BODY=8BITMIME\r\nRCPT TO:<b@x.example>\r\n");
    script.raw("250 ok\r\n250 ok\r\n").sends("BDAT 6 LAST\r\n").emits(&[Event::Finishing]);
    script.client.finish(script.now);
    script.sends(".d\u{fc}\r\n").server("250 ok");
    script.emits(&[Event::Done(vec![accepted("250 ok")]), Event::Ready]);
    script.client.ignore_chunking();
    script.send(transaction(&["b@x.example"], "d\r\n"));
    script.sends("MAIL FROM:<a@client.example>\r\nRCPT TO:<b@x.example>\r\nDATA\r\n");
}

#[test]
fn no_message_follows_bdat_until_the_server_has_accepted_one() {
    let message = || transaction(&["b@x.example"], "d\r\n");
    let mut script = Script::ready(profile(), "PIPELINING CHUNKING");
    for may_follow in [false, true] {
        script.send(message()).drain_output();
        script.raw("250 ok\r\n250 ok\r\n").sends("BDAT 3 LAST\r\n").emits(&[Event::Finishing]);
        script.client.finish(script.now);
        script.sends("d\r\n");
        assert_eq!(script.client.follow(script.now, message()), may_follow);
        if !may_follow {
            script.server("250 ok");
            script.emits(&[Event::Done(vec![accepted("250 ok")]), Event::Ready]);
        }
    }
}

#[test]
fn prepended_fields_precede_the_message_and_count_towards_its_size() {
    let head = Bytes::from_static(b"A: 1\r\n");
    let signed = || Transaction { head: head.clone(), ..transaction(&["b@x.example"], ".d\r\n") };
    let mut script = Script::ready(profile(), "PIPELINING CHUNKING SIZE_100");
    script.send(signed());
    script.sends("MAIL FROM:<a@client.example> SIZE=10\r\nRCPT TO:<b@x.example>\r\n");
    script.raw("250 ok\r\n250 ok\r\n").sends("BDAT 10 LAST\r\n").emits(&[Event::Finishing]);
    script.client.finish(script.now);
    script.sends("A: 1\r\n.d\r\n");

    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(signed()).drain_output();
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n").finishes("A: 1\r\n..d\r\n.\r\n");

    let mut script = Script::ready(profile(), "PIPELINING SIZE_9");
    let large = RcptResult::Lacks(MissingCapability::Size { limit_bytes: 9 });
    script.send(signed()).emits(&[Event::Done(vec![large]), Event::Ready]);
}

#[test]
fn a_large_message_is_sliced_and_its_end_waits_for_approval() {
    let mut script = Script::ready(profile(), "");
    let body = "0123456\r\n".repeat(20_000);
    script.send(transaction(&["b@x.example"], &body));
    script.raw("250 ok\r\n").drain_output();
    script.drain_output();
    script.raw("250 ok\r\n").drain_output();
    script.raw("354 go\r\n");
    let mut sent = 0;
    while let Some(slice) = script.client.transmit(script.now) {
        sent += slice.len();
    }
    assert!(sent > 100_000 && sent < body.len());
    script.finishes(&format!("{}.\r\n", &body[sent..]));
}

#[test]
fn a_missing_server_capability_fails_the_message_without_any_command() {
    fn check(
        extensions: &str,
        to: &str,
        body: &str,
        smtputf8: bool,
        expected: Option<MissingCapability>,
    ) {
        let mut script = Script::ready(profile(), extensions);
        script.send(Transaction { smtputf8, ..transaction(&[to], body) });
        match expected {
            Some(lack) => {
                let done = Event::Done(vec![RcptResult::Lacks(lack)]);
                script.sends("").emits(&[done, Event::Ready]);
            }
            None => assert!(script.emits(&[]).drain_output() > 0),
        }
    }
    let to = "b@x.example";
    check("", to, "plain\r\n", false, None);
    check("", to, "gr\u{fc}n\r\n", false, None);
    check("8BITMIME", to, "gr\u{fc}n\r\n", false, None);
    check("8BITMIME", "gr\u{fc}n@x.example", "x\r\n", true, Some(MissingCapability::SmtpUtf8));
    check("8BITMIME SMTPUTF8", "gr\u{fc}n@x.example", "x\r\n", true, None);
    check("8BITMIME", to, "S: gr\u{fc}n\r\n\r\n", true, Some(MissingCapability::SmtpUtf8));
    check("8BITMIME", to, "S: x\r\n\r\ngr\u{fc}n", true, None);
    check("SIZE_5", to, "123456", false, Some(MissingCapability::Size { limit_bytes: 5 }));
    check("SIZE_6", to, "123456", false, None);
    check("SIZE_0", to, "123456", false, None);
    check("SIZE", to, "123456", false, None);
}

#[test]
fn only_the_header_as_sent_decides_whether_smtputf8_is_needed() {
    for (smtputf8, extensions, head, body, expected) in [
        (true, "8BITMIME", "S: x\r\n\r\n", "gr\u{fc}n\r\n\r\n", None),
        (true, "8BITMIME", "S: gr\u{fc}n\r\n\r\n", "x\r\n", Some(MissingCapability::SmtpUtf8)),
        (true, "8BITMIME", "A: 1\r\n", "S: x\r\n\r\ngr\u{fc}n", None),
        (true, "8BITMIME", "A: 1\r\n", "S: gr\u{fc}n\r\n\r\nx", Some(MissingCapability::SmtpUtf8)),
        (true, "8BITMIME", "A: 1\r\n", "\r\ngr\u{fc}n", None),
        (false, "", "S: gr\u{fc}n\r\n\r\n", "x\r\n", None),
    ] {
        let mut script = Script::ready(profile(), extensions);
        let head = Bytes::from_static(head.as_bytes());
        script.send(Transaction { smtputf8, head, ..transaction(&["b@x.example"], body) });
        let lacks = expected.map(|lack| Event::Done(vec![RcptResult::Lacks(lack)]));
        assert_eq!(script.client.poll(), lacks, "{smtputf8} {body:?}");
    }
}

#[test]
fn requiretls_mail_goes_only_to_servers_that_support_it() {
    let wanted = || {
        let mut wanted = transaction(&["b@x.example"], "x\r\n");
        wanted.require_tls = true;
        wanted
    };
    let mut script = Script::ready(profile(), "REQUIRETLS");
    script.send(wanted()).sends("MAIL FROM:<a@client.example> REQUIRETLS\r\n");
    let done = Event::Done(vec![RcptResult::Lacks(MissingCapability::RequireTls)]);
    Script::ready(profile(), "").send(wanted()).sends("").emits(&[done, Event::Ready]);
}

#[test]
fn one_recipient_that_needs_utf8_does_not_stop_the_others() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["gr\u{fc}n@x.example", "b@x.example"], "x\r\n"));
    script.sends("MAIL FROM:<a@client.example>\r\nRCPT TO:<b@x.example>\r\nDATA\r\n");
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n").finishes("x\r\n.\r\n").server("250 ok");
    let verdicts = vec![RcptResult::Lacks(MissingCapability::SmtpUtf8), accepted("250 ok")];
    script.emits(&[Event::Done(verdicts), Event::Ready]);
}

#[test]
fn domains_are_sent_as_a_labels_to_servers_without_smtputf8() {
    for (extensions, mail, domain) in [
        ("PIPELINING", "MAIL FROM:<a@xn--bcher-kva.example>", "xn--bcher-kva.example"),
        (
            "PIPELINING SMTPUTF8",
            "MAIL FROM:<a@b\u{fc}cher.example> SMTPUTF8",
            "b\u{fc}cher.example",
        ),
    ] {
        let mut wanted = transaction(&["b@b\u{fc}cher.example"], "x\r\n");
        wanted.sender = ReversePath::parse("a@b\u{fc}cher.example").unwrap();
        let mut script = Script::ready(profile(), extensions);
        script.send(wanted).sends(&format!("{mail}\r\nRCPT TO:<b@{domain}>\r\nDATA\r\n"));
    }
}

#[test]
fn local_parts_with_stray_dots_are_quoted() {
    let mut wanted =
        transaction(&["b..c@x.example", "b.@x.example", "\"b..c\"@x.example"], "x\r\n");
    wanted.sender = ReversePath::parse("news-b..c=x.example@client.example").unwrap();
    Script::ready(profile(), "PIPELINING").send(wanted).sends(
        "MAIL FROM:<\"news-b..c=x.example\"@client.example>\r\nRCPT TO:<\"b..c\"@x.example>\r\n\
         RCPT TO:<\"b.\"@x.example>\r\nRCPT TO:<\"b..c\"@x.example>\r\nDATA\r\n",
    );
}

#[test]
fn dsn_parameters_are_passed_on_when_offered() {
    let wanted = || {
        let mut wanted = transaction(&["b@x.example", "c@x.example"], "x\r\n");
        wanted.ret = Some(Ret::Headers);
        wanted.envid = Some("id+1".to_owned());
        wanted.recipients[0].notify = Notify::On { success: true, failure: true, delay: false };
        wanted.recipients[0].orcpt = Some("rfc822;B=b@x.example".to_owned());
        wanted.recipients[1].notify = Notify::Never;
        wanted
    };
    let mut script = Script::ready(profile(), "PIPELINING DSN");
    script.send(wanted()).sends(
        "MAIL FROM:<a@client.example> RET=HDRS ENVID=id+2B1\r\n\
         RCPT TO:<b@x.example> NOTIFY=SUCCESS,FAILURE ORCPT=rfc822;B+3Db@x.example\r\n\
         RCPT TO:<c@x.example> NOTIFY=NEVER\r\nDATA\r\n",
    );
    let plain = "MAIL FROM:<a@client.example>\r\nRCPT TO:<b@x.example>\r\n\
                 RCPT TO:<c@x.example>\r\nDATA\r\n";
    Script::ready(profile(), "PIPELINING").send(wanted()).sends(plain);
    let ignoring = SmtpClientOptions { ignore_dsn: true, ..profile() };
    Script::ready(ignoring, "PIPELINING DSN").send(wanted()).sends(plain);
}

#[test]
fn a_rejected_ehlo_falls_back_to_helo() {
    let mut script = Script::new(profile());
    script.multi_line(220, &["mx", "welcome"]).sends("EHLO mta.example\r\n");
    script.server("502 what?").sends("HELO mta.example\r\n");
    script.server("250 mx").emits(&[Event::Hello]);
    assert_eq!(*script.client.extensions(), Extensions::default());
}

#[test]
fn starttls_discards_the_earlier_extensions() {
    let mut script = Script::hello(profile(), "STARTTLS PIPELINING CHUNKING");
    script.client.start_tls(script.now);
    script.sends("STARTTLS\r\n").server("220 go").emits(&[Event::StartTls]);
    assert_eq!(script.client.deadline(), None);
    script.client.tls_started(script.now);
    script.sends("EHLO mta.example\r\n").server("250 mx").emits(&[Event::Hello]);
    assert_eq!(*script.client.extensions(), Extensions::default());
    script.client.start_tls(script.now);
    script.sends("");
}

#[test]
fn data_between_the_starttls_reply_and_the_handshake_ends_the_session() {
    for injected in ["250 fake\r\n", "2", "\r"] {
        let mut script = Script::hello(profile(), "STARTTLS");
        script.client.start_tls(script.now);
        script.sends("STARTTLS\r\n").raw(&format!("220 go\r\n{injected}"));
        script.emits(&[Event::Failed(Failure::Injected)]).sends("");
    }
}

#[test]
fn a_rejected_starttls_leaves_the_session_usable() {
    let mut script = Script::hello(profile(), "STARTTLS PIPELINING");
    script.client.start_tls(script.now);
    script.sends("STARTTLS\r\n").server("454 4.7.0 not now");
    script.emits(&[Event::TlsRefused(reply("454 4.7.0 not now"))]);
    script.client.proceed(script.now);
    script.emits(&[Event::Ready]);
    assert!(script.client.extensions().pipelining);
}

#[test]
fn plain_auth_needs_tls_unless_explicitly_allowed() {
    let credentials = Some(Credentials { username: "u".to_owned(), password: "geheim".to_owned() });
    let with = || SmtpClientOptions { credentials: credentials.clone(), ..profile() };
    let mut script = Script::hello(with(), "AUTH_PLAIN");
    script.client.proceed(script.now);
    script.emits(&[Event::Failed(Failure::NoMechanism { needs_tls: true })]).quits();

    let mut script =
        Script::hello(SmtpClientOptions { login_in_clear: true, ..with() }, "AUTH_PLAIN");
    script.client.proceed(script.now);
    script.sends("AUTH PLAIN AHUAZ2VoZWlt\r\n").server("235 ok").emits(&[Event::Ready]);
    let lines: Vec<_> = std::iter::from_fn(|| script.client.take_line()).collect();
    assert!(lines.contains(&ClientTranscriptLine::Sent("AUTH PLAIN ****".to_owned())), "{lines:?}");

    let mut script = Script::hello(with(), "STARTTLS");
    script.client.start_tls(script.now);
    script.sends("STARTTLS\r\n").server("220 go").emits(&[Event::StartTls]);
    script.client.tls_started(script.now);
    script.sends("EHLO mta.example\r\n").raw("250-mx\r\n250 AUTH LOGIN\r\n").emits(&[Event::Hello]);
    script.client.proceed(script.now);
    script.sends("AUTH LOGIN\r\n").server("334 VXNlcm5hbWU6").sends("dQ==\r\n");
    script.server("334 UGFzc3dvcmQ6").sends("Z2VoZWlt\r\n").server("535 5.7.8 no");
    script.emits(&[Event::Failed(Failure::Login(reply("535 5.7.8 no")))]).quits();
    let lines: Vec<_> = std::iter::from_fn(|| script.client.take_line()).collect();
    assert!(!format!("{lines:?}").contains("Z2VoZWlt"), "{lines:?}");
}

#[test]
fn a_refused_session_still_ends_with_quit() {
    let mut script = Script::new(profile());
    let refusal = reply("554 5.7.1 not you");
    script.server("554 5.7.1 not you").emits(&[Event::Failed(Failure::Greeting(refusal))]).quits();

    let mut script = Script::new(profile());
    script.server("220 mx").sends("EHLO mta.example\r\n").server("502 no");
    script.sends("HELO mta.example\r\n").server("550 no");
    script.emits(&[Event::Failed(Failure::Hello(reply("550 no")))]).quits();
}

#[test]
fn a_421_reply_ends_the_session_in_any_phase() {
    let closing = |phase| Failure::ServiceClosed { phase, answer: reply("421 4.3.2 bye") };
    let failed = |phase| Event::Failed(closing(phase));
    Script::new(profile()).server("421 4.3.2 bye").emits(&[failed(Phase::Greeting)]);

    let mut script = Script::ready(profile(), "PIPELINING");
    script.server("421 4.3.2 bye").emits(&[failed(Phase::Idle)]);

    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example", "c@x.example"], "x\r\n"));
    script.raw("250 ok\r\n550 no\r\n421 4.3.2 bye\r\n");
    let verdicts = vec![refused(Phase::Rcpt, "550 no"), RcptResult::Broken(closing(Phase::Rcpt))];
    script.emits(&[Event::Done(verdicts), failed(Phase::Rcpt)]).sends("");
}

#[test]
fn a_lost_connection_keeps_the_results_already_decided() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example", "c@x.example"], "x\r\n"));
    script.raw("250 ok\r\n550 no\r\n250 ok\r\n354 go\r\n");
    script.client.connection_closed("connection reset");
    let failure = Failure::Closed { phase: Phase::Body, cause: "connection reset".to_owned() };
    let verdicts = vec![refused(Phase::Rcpt, "550 no"), RcptResult::Broken(failure.clone())];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);
}

#[test]
fn a_reply_before_the_end_of_data_rejects_the_message_and_ends_the_session() {
    let mut script = Script::ready(profile(), "PIPELINING");
    script.send(transaction(&["b@x.example"], "x\r\n"));
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n552 5.3.4 too big\r\n");
    let failure = Failure::Unexpected { phase: Phase::Body, answer: reply("552 5.3.4 too big") };
    let verdicts = vec![refused(Phase::End, "552 5.3.4 too big")];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);
}

#[test]
fn every_phase_has_a_timeout() {
    let mut script = Script::new(profile());
    let wait = |script: &Script| script.client.deadline().unwrap() - script.now;
    assert_eq!(wait(&script), Duration::from_secs(300));
    script.server("220 mx").sends("EHLO mta.example\r\n").server("250 PIPELINING");
    script.emits(&[Event::Hello]);
    script.client.proceed(script.now);
    script.emits(&[Event::Ready]);
    assert_eq!(script.client.deadline(), None, "the caller chooses the idle timeout");
    script.send(transaction(&["b@x.example"], "x\r\n"));
    assert_eq!(wait(&script), Duration::from_secs(300));
    script.raw("250 ok\r\n").drain_output();
    script.drain_output();
    script.raw("250 ok\r\n").drain_output();
    assert_eq!(wait(&script), Duration::from_secs(120));
    script.server("354 go");
    assert_eq!(wait(&script), Duration::from_secs(180));
    script.finishes("x\r\n.\r\n");
    assert_eq!(wait(&script), Duration::from_secs(600));
    script.client.expire(script.now + Duration::from_secs(599));
    script.emits(&[]);
    script.client.expire(script.now + Duration::from_secs(600));
    let failure = Failure::TimedOut(Phase::End);
    let verdicts = vec![RcptResult::Broken(failure.clone())];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);
}

#[test]
fn oversized_malformed_or_unexpected_replies_end_the_session() {
    let mut script = Script::new(profile());
    script.raw(&"220-x\r\n".repeat(50_000));
    let garbled = Failure::Garbled { phase: Phase::Greeting, cause: ReplyParseError::TooLong };
    script.emits(&[Event::Failed(garbled)]);

    let mut script = Script::ready(profile(), "");
    script.send(transaction(&["b@x.example"], "x\r\n")).raw("HTTP/1.1 400 Bad Request\r\n");
    script.emits(&[]).client.connection_closed("");
    let cause = ReplyParseError::NotAReply("HTTP/1.1 400 Bad Request".to_owned());
    let failure = Failure::Garbled { phase: Phase::Mail, cause };
    let verdicts = vec![RcptResult::Broken(failure.clone())];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);

    let mut script = Script::ready(profile(), "");
    script.send(transaction(&["b@x.example"], "x\r\n")).server("354 go");
    let failure = Failure::Unexpected { phase: Phase::Mail, answer: reply("354 go") };
    let verdicts = vec![RcptResult::Broken(failure.clone())];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);
}

#[test]
fn input_split_at_every_byte_gives_the_same_output() {
    let server =
        "220 mx\r\n|250-mx\r\n250 PIPELINING\r\n|250 ok\r\n250 ok\r\n354 go\r\n|250 ok\r\n";
    let run = |pieces: &[&str]| {
        let mut script = Script::new(profile());
        let mut sent = Vec::new();
        for piece in pieces {
            script.client.receive(script.now, piece.as_bytes());
            loop {
                while let Some(bytes) = script.client.transmit(script.now) {
                    sent.extend_from_slice(&bytes);
                }
                match script.client.poll() {
                    Some(Event::Hello) => script.client.proceed(script.now),
                    Some(Event::Ready) => {
                        script.client.send(script.now, transaction(&["b@x.example"], "x\r\n"));
                    }
                    Some(Event::Finishing) => script.client.finish(script.now),
                    Some(Event::Done(_)) => return sent,
                    Some(event) => panic!("{event:?}"),
                    None => break,
                }
            }
        }
        panic!("the transcript ended early")
    };
    let whole = run(&server.split('|').collect::<Vec<_>>());
    let text = server.replace('|', "");
    let bytes: Vec<_> = (0..text.len()).map(|i| &text[i..=i]).collect();
    assert_eq!(run(&bytes), whole);
}

#[test]
fn sending_a_message_costs_no_more_than_it_did() {
    let mut script =
        Script::ready(SmtpClientOptions { keeps_dialogue: false, ..profile() }, "PIPELINING SIZE");
    let message = transaction(&["b@x.example"], &"0123456789abcdef0123456789abcde\r\n".repeat(128));
    convoy_base::testing::instruction_budget::check(
        concat!(module_path!(), "::sending_a_message_costs_no_more_than_it_did"),
        97_000,
        || {
            script.send(message.clone()).drain_output();
            script.raw("250 ok\r\n250 ok\r\n354 go\r\n").drain_output();
            script.client.finish(script.now);
            script.drain_output();
            script.raw("250 2.0.0 queued\r\n");
            while script.client.poll().is_some() {}
        },
    );
}

#[test]
fn a_multi_line_reply_has_a_timeout_for_its_remaining_lines() {
    let mut script = Script::new(profile());
    let wait = |script: &Script| script.client.deadline().unwrap() - script.now;
    script.raw("220-mx.ex");
    assert_eq!(wait(&script), Duration::from_secs(300), "no complete line has arrived");
    script.raw("ample\r\n220-");
    assert_eq!(wait(&script), Duration::from_secs(60));
    script.now += Duration::from_secs(59);
    script.raw("one\r\n220-two\r\n");
    assert_eq!(wait(&script), Duration::from_secs(1), "one timeout covers all remaining lines");
    script.client.expire(script.now + Duration::from_secs(1));
    script.emits(&[Event::Failed(Failure::TimedOut(Phase::Greeting))]);

    let mut script = Script::new(profile());
    script.raw("220-one\r\n220 two\r\n").sends("EHLO mta.example\r\n");
    assert_eq!(wait(&script), Duration::from_secs(300), "the next reply gets a fresh timeout");
    script.raw("250-one\r\n");
    assert_eq!(wait(&script), Duration::from_secs(60));
}

#[test]
fn behind_a_pix_firewall_the_end_of_data_is_sent_separately() {
    let masked = "220 ****************2*****0*****";
    for (greeting, spares_pix, is_pix, first, then) in [
        (masked, true, true, "hello\r\n", ".\r\n"),
        (masked, false, true, "hello\r\n.\r\n", ""),
        ("220 *** welcome ***", true, false, "hello\r\n.\r\n", ""),
    ] {
        let mut script = Script::new(SmtpClientOptions { spares_pix, ..profile() });
        script.server(greeting).sends("EHLO mta.example\r\n");
        script.multi_line(250, &["mx.example", "PIPELINING"]).emits(&[Event::Hello]);
        assert_eq!(script.client.is_behind_pix(), is_pix, "{greeting}");
        script.client.proceed(script.now);
        script
            .emits(&[Event::Ready])
            .send(transaction(&["b@x.example"], "hello\r\n"))
            .drain_output();
        script.raw("250 ok\r\n250 ok\r\n354 go\r\n").sends("").emits(&[Event::Finishing]);
        script.client.finish(script.now);
        if !then.is_empty() {
            let next = transaction(&["c@x.example"], "hello\r\n");
            assert!(
                !script.client.follow(script.now, next),
                "pipelined commands would overtake the end of data"
            );
        }
        script.sends(first);
        script.client.transmitted(script.now);
        script.sends(then);
        script.client.transmitted(script.now);
        script.sends("").server("250 ok");
        script.emits(&[Event::Done(vec![accepted("250 ok")]), Event::Ready]);
    }
}

#[test]
fn a_reply_while_the_end_of_data_is_held_back_ends_the_session() {
    let mut script = Script::new(profile());
    script.server("220 ****************").sends("EHLO mta.example\r\n");
    script.multi_line(250, &["mx.example", "PIPELINING"]).emits(&[Event::Hello]);
    script.client.proceed(script.now);
    script.emits(&[Event::Ready]).send(transaction(&["b@x.example"], "x\r\n")).drain_output();
    script.raw("250 ok\r\n250 ok\r\n354 go\r\n").sends("").emits(&[Event::Finishing]);
    script.client.finish(script.now);
    script.sends("x\r\n").server("552 5.3.4 too big");
    let failure = Failure::Unexpected { phase: Phase::Body, answer: reply("552 5.3.4 too big") };
    let verdicts = vec![refused(Phase::End, "552 5.3.4 too big")];
    script.emits(&[Event::Done(verdicts), Event::Failed(failure)]);
    script.client.transmitted(script.now);
    script.sends("");
}
