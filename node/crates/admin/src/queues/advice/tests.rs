use convoy_proto::admin::QueueMode;

use super::*;

/// A line with the name of a kind, followed by replies of that kind. The kinds are model-labelled.
const REPLIES: &str = "\
rate
421 4.7.28 Gmail has detected an unusual rate of unsolicited mail originating from your IP address. To protect our users from spam, mail has been temporarily rate limited. https://support.google.com/mail/?p=UnsolicitedRateLimitError - gsmtp
421 4.7.0 [192.0.2.1] This message is suspicious due to the very low reputation of the sending IP address.
451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited due to IP reputation. (S843)
451 4.7.500 Server busy. Please try again later from [192.0.2.1]. (S77714)
421 4.7.0 [TSS04] Messages from 192.0.2.1 temporarily deferred due to unexpected volume or user complaints
421 4.7.1 Messages to ann@icloud.com deferred due to excessive volume. Try again later
421 4.7.0 me.com Error: too many errors
451 4.2.0 Throttled - https://postmaster.comcast.net/smtp-error-codes.php#RL000010
421 gmx.net (mxgmx001) Nemesis ESMTP Service not available Reject due to policy restrictions.
421 opmta1 Service refuse. Veuillez essayer plus tard. Service refused, please try later. OFR_999 [999]
550 Sender frequency limited.
domain_reputation
421 4.7.28 Gmail has detected an unusual rate of mail originating from your DKIM domain [a.example 36].
421 4.7.28 Gmail has detected an unusual rate of unsolicited mail containing one of your URL domains.
550 5.7.1 This message is likely suspicious due to the very low reputation of the sending domain.
connections
421 opmta1 Trop de connexions, veuillez verifier votre configuration. Too many connections, slow down. OFR004_104 [104]
421 resimta.comcast.net Too many sessions opened
451 4.7.652 The mail server [192.0.2.1] has exceeded the maximum number of connections. (S3115)
421 4.3.2 The maximum number of concurrent connections has exceeded a limit
authentication
421 4.7.27 Your email has been rate limited because SPF authentication didn't pass for this message.
421 4.7.30 Your email has been rate limited because DKIM authentication didn't pass for this message.
421 4.7.32 Your email has been rate limited because the From: header (RFC5322) isn't aligned with the SPF or DKIM domain.
550 5.7.26 Your email has been blocked because the sender is unauthenticated.
550 5.7.515 Access denied, sending domain a.example doesn't meet the required authentication level.
554 5.7.9 Message not accepted for policy reasons. See https://senders.yahooinc.com/error-codes
550 5.2.0 Message rejected due to DMARC.
450 4.1.8 <news@a.example>: Sender address rejected: Domain not found
reverse_dns
421 4.7.23 The IP address sending this message does not have a PTR record, so mail has been rate limited.
554 mta1.comcast.net Comcast requires that all mail servers must have a PTR record with a valid Reverse DNS entry.
554 gmx.net Nemesis ESMTP Service not available No SMTP service Bad DNS PTR resource record.
450 4.7.25 Client host rejected: cannot find your hostname, [192.0.2.1]
tls
421 4.7.29 Your email has been rate limited because this message wasn't sent over a TLS connection.
530 5.7.0 Must issue a STARTTLS command first
address_blocked
550 5.7.28 There is an unusual rate of unsolicited mail originating from your IP address. Mail has been blocked.
550 5.7.1 Unfortunately, messages from [192.0.2.1] weren't sent. Part of their network is on our block list (S3150).
550 5.7.606 Access denied, banned sending IP [192.0.2.1]. To request removal visit https://sender.office.com
553 5.7.2 [TSS09] All messages from 192.0.2.1 will be permanently deferred; Retrying will NOT succeed.
553 5.7.1 [BL21] Connections will not be accepted from 192.0.2.1
554 resimta.comcast.net 192.0.2.1 found on one or more DNSBLs, see http://postmaster.comcast.net/smtp-error-codes.php#BL000010
554 gmx.net Nemesis ESMTP Service not available No SMTP service IP address is block listed.
550 mwinf Adresse IP source bloquee pour incident de spam. Client host blocked for spamming issues. OFR006_102
554 5.7.0 Blocked - see https://support.proofpoint.com/dnsbl-lookup.cgi?ip=192.0.2.1
421 Deferred - see https://ipcheck.proofpoint.com/?ip=192.0.2.1
451 4.7.1 Service unavailable; Client host [192.0.2.1] blocked using zen.spamhaus.org
554 IP=192.0.2.1 - None/bad reputation.
550 Connections from mx.example (192.0.2.2) are being rejected due to a poor email reputation score.
550 5.7.1 Your IP address 192.0.2.1 is blocked
domain_listed
550 5.7.1 Your email was rejected due to having a domain present in the Spamhaus DBL
550 5.7.1 Service unavailable, MailFrom domain is listed in Spamhaus. (S8002)
content
554 5.7.1 [CS01] Message rejected due to local policy.
554 Message not allowed - [PH01] Email not accepted for policy reasons.
550 5.2.0 Mail rejete. Mail rejected. OFR_506 [506]
451 4.7.1 Message considered as spam
552 5.7.0 This message was blocked because its content presents a potential security issue.
greylisting
450 4.2.0 <ann@a.example>: Recipient address rejected: greylisted for 60 seconds by ZEROSPAM
mailbox
450 4.2.1 The user you are trying to contact is receiving mail at a rate that prevents additional messages
450 4.2.1 The recipient has exceeded message rate limit. Try again later.
452 4.2.2 The recipient's inbox is out of storage space.
452 4.1.1 <ann@comcast.net> user over quota
unknown
451 4.3.0 Mail server temporarily rejected message. - gsmtp
451 4.3.0 <dkim.blacklist@spamhaus.example>: Temporary lookup failure
535 5.7.8 Username and Password not accepted
554 5.7.1 Client host blocked using zen.spamhaus.org; Error: open resolver
421";

const NOW: Timestamp = Timestamp(100_000_000);

fn advice(row: QueueRow, others: &[TimedReply]) -> Option<Advice> {
    let config = Config::from_text("").unwrap();
    advise(&config, &QueueRow { name: "a.example/v".into(), ..row }, others, NOW)
}

fn error(reply: &str) -> QueueRow {
    QueueRow { last_error: reply.into(), ..QueueRow::default() }
}

#[test]
fn each_reply_gets_the_advice_for_its_cause() {
    let (mut expected, mut wrong) = ("", Vec::new());
    for line in REPLIES.lines() {
        if !is_refusal(line) {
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
