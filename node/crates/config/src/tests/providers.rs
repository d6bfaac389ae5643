//! Tests of the built-in rules for large mailbox providers, and of an included copy.

use convoy_base::id::{DEFAULT_VMTA, QueueName};

use super::{diagnostics_of, parse_valid};
use crate::model::reply_table::Echoes;
use crate::model::smtp_patterns::{ModeAction, QueueAction, ReplyRule};
use crate::providers::TEXT as FILE;

#[test]
fn the_file_loads_without_diagnostics() {
    let said = diagnostics_of(FILE);
    assert!(said.is_empty(), "{said:?}");
}

#[test]
fn mail_for_a_provider_has_a_queue_with_its_limits() {
    let config = parse_valid("");
    // Each case has the most preferred MX hosts, then the expected queue, connection limit,
    // messages per connection and whether TLS is required.
    for (exchangers, queue, connections, messages, encrypted) in [
        ("gmail-smtp-in.l.google.com", "google", 20, 50, true),
        ("aspmx.l.google.com", "google", 20, 50, true),
        ("hotmail-com.olc.protection.outlook.com", "outlook", 10, 50, true),
        ("example-com.mail.protection.outlook.com", "microsoft365", 100, 50, true),
        ("example-com.o-v1.mx.microsoft", "microsoft365", 100, 50, true),
        ("mta5.am0.yahoodns.net mta6.am0.yahoodns.net", "yahoo", 10, 20, true),
        ("mx-aol.mail.gm0.yahoodns.net", "yahoo", 10, 20, true),
        ("mx01.mail.icloud.com mx02.mail.icloud.com", "icloud", 10, 5, true),
        ("mx00.emig.gmx.net mx01.emig.gmx.net", "gmx", 4, 20, true),
        ("mx-ha02.web.de", "gmx", 4, 20, true),
        ("mx00.kundenserver.de mx01.kundenserver.de", "ionos", 4, 20, true),
        ("mx00.t-online.de mx01.t-online.de", "t-online", 10, 50, true),
        ("smtp-in.orange.fr", "orange", 2, 100, false),
        ("smtpz4.laposte.net", "laposte", 2, 100, false),
        ("mxs.mail.ru", "mail-ru", 10, 50, false),
        (
            "mxa-00123401.gslb.pphosted.com mxb-00123401.gslb.pphosted.com",
            "proofpoint",
            100,
            50,
            false,
        ),
        ("mx1-us1.ppe-hosted.com", "proofpoint", 100, 50, false),
        (
            "eu-smtp-inbound-1.mimecast.com eu-smtp-inbound-2.mimecast.com",
            "mimecast",
            10,
            100,
            false,
        ),
    ] {
        let hosts: Vec<&str> = exchangers.split(' ').collect();
        let rollup = config.rollups.of(&hosts).unwrap();
        assert_eq!(rollup.name, format!("{queue}.rollup"), "{exchangers}");
        let settings = config.queue(&rollup.name, DEFAULT_VMTA);
        let limits = (settings.max_smtp_out, settings.max_msg_per_connection);
        assert_eq!(limits, (Some(connections), Some(messages)), "{queue}");
        assert_eq!(settings.require_starttls, encrypted, "{queue}");
    }
    let rollups = ["proofpoint.rollup", "mimecast.rollup", "google.rollup"];
    assert_eq!(rollups.map(|it| config.has_separate_hosts(it)), [true, true, false]);
    assert!(!config.mixes_domains("google.rollup"));
    assert!(config.rollups.of(&["mx.x.example"]).is_none());
}

const GOOGLE: [&str; 1] = ["gmail-smtp-in.l.google.com"];

/// The queue of mail to gmail.com, and the queues whose limits that shares.
fn route_of_gmail(config: &crate::Config) -> (String, usize) {
    let rollup = config.roll_up("gmail.com", DEFAULT_VMTA, config.rollups.of(&GOOGLE));
    let domain = rollup.map_or("gmail.com", |it| &it.name).to_owned();
    let shared =
        config.shared_queues(&QueueName { domain: domain.clone(), vmta: DEFAULT_VMTA.into() });
    (domain, shared.len())
}

#[test]
fn a_built_in_rollup_never_changes_what_a_line_means() {
    let all = |line: &str| format!("<domain *>\n{line}\n</domain>\n");
    let own_list = "<mx-rollup-list>\nmx *.google.com own.rollup\n</mx-rollup-list>\n";
    let section = "<domain google.rollup>\nmax-smtp-out 5\n</domain>\n";
    for (text, queue, shared, messages) in [
        (String::new(), "google.rollup", 0, Some(50)),
        (all("max-smtp-out 20\nmax-msg-per-connection 7"), "google.rollup", 0, Some(7)),
        (all("max-smtp-out 2"), "gmail.com", 0, Some(50)),
        (all("max-msg-rate 100/h"), "gmail.com", 0, Some(50)),
        (all("max-msg-rate 100/h") + section, "google.rollup", 0, Some(50)),
        ("<domain gmail.com>\nmax-smtp-out 3\n</domain>".into(), "gmail.com", 1, Some(50)),
        ("<acct-file a>\nqueue-filter gmail.com/*\n</acct-file>".into(), "gmail.com", 0, Some(50)),
        (own_list.into(), "own.rollup", 0, None),
        ("provider-rules no".into(), "gmail.com", 0, None),
    ] {
        let config = parse_valid(&text);
        assert_eq!(route_of_gmail(&config), (queue.to_owned(), shared), "{text}");
        assert_eq!(config.queue(queue, DEFAULT_VMTA).max_msg_per_connection, messages, "{text}");
    }
}

#[test]
fn a_setting_shows_whether_it_is_written_or_built_in() {
    let config = parse_valid("<domain *>\nretry-after 7m\nretry-recipients-after 1h\n</domain>\n");
    let all = config.show_settings("orange.rollup", DEFAULT_VMTA);
    for (name, value, file) in [
        ("retry-after", "7m", Some("config")),
        ("max-rcpt-per-transaction", "100", Some("built-in provider rules")),
        ("retry-after-greylisting", "\"\"", None),
        ("backoff-retry-after", "1h", None),
    ] {
        let (_, shown, at) = all.iter().find(|it| it.0 == name).unwrap();
        assert_eq!((&**shown, at.as_ref().and_then(|at| at.file().to_str())), (value, file));
    }
}

#[test]
fn the_built_in_text_replaces_a_missing_copy() {
    let config = parse_valid("<domain *>\nmax-smtp-out 20\n</domain>\ninclude providers\n");
    assert_eq!(config.queue("orange.rollup", DEFAULT_VMTA).max_smtp_out, Some(2));
    assert!(crate::Config::from_text("include provider\n").is_err());
    assert!(diagnostics_of("include providers\n")[0].contains("providers does not exist"));
}

#[test]
fn every_rollup_queue_has_a_reply_pattern_list() {
    let config = parse_valid(FILE);
    let lines = FILE.lines().filter_map(|line| line.trim().strip_prefix("mx "));
    let queues: Vec<&str> = lines.filter_map(|line| line.split_whitespace().nth(1)).collect();
    assert!(queues.len() > 30, "{queues:?}");
    for queue in queues {
        let settings = config.queue(queue, DEFAULT_VMTA);
        assert!(config.patterns_of(&settings).is_some(), "{queue}");
    }
}

/// Summarizes a rule's effect: `blocked` (the source address is disabled and the message waits),
/// `slower` (back-off mode), or empty for no rule.
fn effect(rule: Option<&ReplyRule>) -> &'static str {
    let Some(actions) = rule.map(|rule| rule.actions) else { return "" };
    match (actions.disable_source, actions.mode, actions.course) {
        (Some(_), None, Some(QueueAction::SkipMx)) => "blocked",
        (None, Some(ModeAction::Backoff(_)), _) => "slower",
        _ => panic!("{actions:?}"),
    }
}

#[test]
fn replies_about_the_source_address_are_distinguished_from_those_about_a_message() {
    let config = parse_valid(FILE);
    let patterns = config.patterns_of(&config.queue("google.rollup", DEFAULT_VMTA)).unwrap();
    for (reply, expected) in REPLIES {
        let line = patterns.find_for(reply, config.read_reply(reply, &Echoes::default()));
        assert_eq!(effect(line.map(|line| line.rule)), *expected, "{reply}");
    }
}

#[test]
fn the_harmful_patterns_of_the_released_file_are_named() {
    let list = |lines: &str| {
        let uses = "<domain *>\nsmtp-pattern-list l\n</domain>\n";
        diagnostics_of(&format!("<smtp-pattern-list l>\n{lines}\n</smtp-pattern-list>\n{uses}"))
    };
    for (line, harm) in [
        (r"/^5\d\d .*\bBL\d{6}\b/ disable-source-ip,skip-mx", "bl120385"),
        (r"/^421 4\.7\.(0|28) .*(unusual rate|low reputation)/ mode=backoff", "one sender"),
        (r"/^451 4\.7\.(500|65\d) / mode=backoff", "per connection"),
        (r"/^4\d\d .*\bRL\d{6}\b/ mode=backoff", "rl120385"),
        (r"/^[45]\d\d .*frequency limited/ mode=backoff,skip-mx", "one sender"),
        (r"/^4\d\d .*rate ?limit (exceeded|reached)/ mode=backoff", "one mailbox"),
    ] {
        let (said, pattern) = (list(&format!("reply {line}")), line.rsplit_once(' ').unwrap().0);
        let is_named = |it: &String| it.starts_with("2:7 warning") && it.contains(pattern);
        assert!(said.len() == 1 && is_named(&said[0]) && said[0].contains(harm), "{said:?}");
    }
    let harmless = "reply /^421 HL:/ mode=backoff\nreply /BL\\d{6}/ disable-source-ip";
    assert_eq!(list(harmless), [""; 0]);
}

#[rustfmt::skip]
const REPLIES: &[(&str, &str)] = &[
    ("421 4.7.28 Gmail has detected an unusual rate of unsolicited mail originating from your IP address. To protect our users from spam, mail has been temporarily rate limited.", "slower"),
    ("421 4.7.0 [192.0.2.1 15] Our system has detected that this message is suspicious due to the very low reputation of the sending IP address.", "slower"),
    ("550 5.7.1 [192.0.2.1] Our system has detected an unusual rate of unsolicited mail originating from your IP address. To protect our users from spam, mail sent from your IP address has been blocked.", "blocked"),
    ("550 5.7.1 [192.0.2.1 12] Our system has detected that this message is likely unsolicited mail.", ""),
    ("450 4.2.1 The user you are trying to contact is receiving mail at a rate that prevents additional messages from being delivered.", ""),
    ("451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited due to IP reputation. (S775)", "slower"),
    ("451 4.7.500 Server busy. Please try again later from [192.0.2.1]. (S77719)", "slower"),
    ("550 5.7.1 Unfortunately, messages from [192.0.2.1] weren't sent. Please contact your Internet service provider since part of their network is on our block list (S3140).", "blocked"),
    ("550 5.7.606 Access denied, banned sending IP [192.0.2.1].", "blocked"),
    ("550 5.4.1 Recipient address rejected: Access denied.", ""),
    ("421 4.7.0 [TSS04] Messages from 192.0.2.1 temporarily deferred due to unexpected volume or user complaints - 4.16.55.1", "slower"),
    ("553 5.7.2 [TSS11] All messages from 192.0.2.1 will be permanently deferred; Retrying will NOT succeed.", "blocked"),
    ("553 5.7.1 [BL21] Connections will not be accepted from 192.0.2.1, because the ip is in Spamhaus's list", "blocked"),
    ("421 4.7.1 Messages to a@icloud.com deferred due to excessive volume. Try again later", "slower"),
    ("550 5.7.1 Your email was rejected due to having a domain present in the Spamhaus DBL", ""),
    ("554 resimta-ch2-18v.sys.comcast.net 192.0.2.1 found on one or more DNSBLs, see http://postmaster.comcast.net/smtp-error-codes.php#BL000001", "blocked"),
    ("554 gmx.net (mxgmx104) Nemesis ESMTP Service not available No SMTP service IP address is block listed.", "blocked"),
    ("554 IP=192.0.2.1 - None/bad reputation. Ask your postmaster for help or to contact tobr@rx.t-online.de for reset. (NOWL)", "blocked"),
    ("421 mwinf5c45 ME Trop de connexions, veuillez verifier votre configuration. Too many connections, slow down. OFR004_104 [104]", "slower"),
    ("450 4.7.1 Client host rejected: Service refuse. Veuillez essayer plus tard. LPN027_503", "slower"),
    ("550 5.5.0 Service refuse. Veuillez essayer plus tard. service refused, please try later. LPN007_510", ""),
    ("421 Too many errors from your IP (192.0.2.1), please visit http://postmaster.free.fr/", "slower"),
    ("550 Ip frequency limited. http://service.mail.qq.com/", "slower"),
    ("550 5.1.1 <a@example.com>: Recipient address rejected: User unknown", ""),
    ("452 4.2.2 The email account that you tried to reach is over quota.", ""),
    ("421 4.7.28 Gmail has detected an unusual rate of mail originating from your DKIM domain", ""),
    ("550 Sender frequency limited.", ""),
    ("550 5.1.1 <bl000001@example.com>: user does not exist", ""),
    ("550 5.7.25 The IP address sending this message does not have a PTR record setup", "blocked"),
    ("421 4.7.23 The IP address sending this message does not have a PTR record", ""),
    ("554 5.7.1 Daily rate limit exceeded", "slower"),
    ("250 2.0.0 OK", ""),
];
