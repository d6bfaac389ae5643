//! Tests that replies from large providers and common servers get the bounce category that an
//! operator expects.

use convoy_message::outcome::Stage;

use super::parse_valid;
use crate::model::reply_table::Echoes;

#[test]
fn real_world_replies_get_the_expected_category() {
    let config = parse_valid("");
    for (text, category) in REPLIES {
        assert_eq!(config.bounce_category(text), *category, "{text}");
    }
}

#[test]
fn echoed_text_does_not_change_the_category() {
    let config = parse_valid("");
    for (echo, reply, category) in [
        ("spam@a.example", "550 spam: no such user", "bad-mailbox"),
        ("quota@a.example", "550 No such user here (quota)", "bad-mailbox"),
        ("news@spamhaus-news.example", "550 no such user, spamhaus-news.example", "bad-mailbox"),
        ("", "554 message \"No such user\" refused by policy", "policy-related"),
        ("", "554 message 'Account disabled' refused", "other"),
        ("Account disabled", "554 refused: Account disabled", "other"),
        ("", "550 \"No such user\"", "bad-mailbox"),
        ("spam@a.example", "550 5.1.1 rejected as spam", "spam-related"),
        ("user@a.example", "550 user unknown", "bad-mailbox"),
    ] {
        let (text, echoes) = (format!("5.0.0;smtp;{reply}"), Echoes::default().with_address(echo));
        assert_eq!(config.bounce_category_for(&text, Stage::Content, &echoes), category, "{reply}");
    }
}

fn removes(category: &str) -> bool {
    ["bad-mailbox", "inactive-mailbox", "bad-domain"].contains(&category)
}

#[test]
fn a_reply_without_evidence_about_the_address_does_not_remove_it() {
    let config = parse_valid("");
    for text in NO_EVIDENCE {
        let category = config.bounce_category(text);
        assert!(!removes(category), "{category}: {text}");
    }
    assert_eq!(config.bounce_category("5.0.0;smtp;550 Not today"), "other");
}

#[test]
fn a_statement_about_the_address_removes_it_whatever_the_code() {
    let config = parse_valid("");
    for (text, category) in EVIDENCE {
        assert_eq!(config.bounce_category(text), *category, "{text}");
    }
}

#[test]
fn the_stage_limits_what_a_reply_proves() {
    let config = parse_valid("");
    for (text, expected) in [
        ("5.1.1;smtp;550 5.1.1 User unknown", [false, true, true]),
        ("5.0.0;smtp;554 dd This user doesn't have a x.example account", [false, true, true]),
        ("5.0.0;smtp;550 Account disabled", [false, true, true]),
        ("5.0.0;smtp;550 Account disabled due to outgoing abuse", [false, false, false]),
        ("5.1.2;smtp;550 5.1.2 Domain not found", [false, true, true]),
        ("5.0.0;smtp;550 Requested action not taken: mailbox unavailable", [false, true, false]),
        ("5.1.3;smtp;501 5.1.3 Bad address syntax", [false, true, false]),
        ("5.2.1;smtp;550 5.2.1 No", [false, true, false]),
    ] {
        let stages = [Stage::Session, Stage::Recipient, Stage::Content];
        let found = stages.map(|stage| removes(config.bounce_category_at(text, stage)));
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn configured_patterns_apply_at_every_stage_and_see_the_whole_reply() {
    let patterns = "<bounce-category-patterns>\n/a@x/ bad-mailbox\n</bounce-category-patterns>";
    let config = parse_valid(patterns);
    let category = config.bounce_category_at("4.0.0;smtp;450 <a@x.example>", Stage::Session);
    assert_eq!(category, "bad-mailbox");
}

#[rustfmt::skip]
const NO_EVIDENCE: &[&str] = &[
    "5.0.0;smtp;550 Ip frequency limited",
    "5.0.0;smtp;550 Rejected",
    "5.0.0;smtp;550 Domain not found",
    "5.0.0;smtp;550 <a@x.example>: Recipient address rejected: Service unavailable",
    "5.0.0;smtp;550 Requested action not taken: mailbox unavailable Reject due to policy restrictions",
    "5.0.0;smtp;550 Your account has been suspended",
    "5.0.0;smtp;550 From address does not exist",
    "5.0.0;smtp;550 IP address unknown",
    "5.0.0;smtp;550 <a@x.example>: Recipient address rejected: Unknown error",
    "5.0.0;smtp;554 The email has been deleted",
    "5.0.0;smtp;550 Helo command rejected: Host not found",
    "5.0.0;smtp;550 Verification failed for <s@y.example> 550 No such user Sender verify failed",
    "5.0.0;smtp;550 Mailbox temporarily disabled",
    "5.0.0;smtp;450 Requested mail action not taken: mailbox unavailable",
    "5.0.0;smtp;554 No valid recipients",
    "5.1.0;smtp;550 5.1.0 <s@y.example> sender rejected",
    "5.1.0;smtp;550 5.1.0 Unknown address error",
    "5.1.1;smtp;553 Not today",
    "5.1.1;smtp;553 No (#5.7.1)",
    "5.1.1;smtp;550 5.1.1 192.0.2.1 has sent to too many recipients this hour",
    "5.1.1;smtp;550 5.1.1 Refused due to recipient preferences",
    "5.1.1;smtp;550 5.1.1 Your IP is not welcome",
    "5.1.1;smtp;550 5.1.1 See https://www.spamhaus.org/query/ip/192.0.2.1",
    "5.1.7;smtp;550 5.1.7 No such domain y.example",
    "5.2.1;smtp;550 5.2.1 The user is receiving mail at a rate that prevents delivery",
    "5.2.1;smtp;521 5.2.1 We will not accept delivery of this message",
    "5.2.2;smtp;552 5.2.2 The inbox is out of storage space and inactive",
    "5.7.1;smtp;554 5.7.1 <a@x.example>: Recipient address rejected: Access denied",
    "5.7.1;smtp;550 5.7.1 Mailbox unavailable",
    "5.7.1;smtp;550 5.7.1 recipient is in suppression list \"inactive users\": <a@x.example>",
    // Expired mail keeps the status of its last temporary failure.
    "4.1.1;smtp;450 4.1.1 <a@x.example>: Recipient address rejected: User unknown",
    "4.1.2;smtp;450 4.1.2 <a@x.example>: Recipient address rejected: Domain not found",
    "4.2.1;",
];

#[rustfmt::skip]
const EVIDENCE: &[(&str, &str)] = &[
    ("5.7.1;smtp;550 5.7.1 No such user!", "bad-mailbox"),
    ("5.0.0;smtp;550 User not found: a@x.example", "bad-mailbox"),
    ("5.0.0;smtp;550 Unrouteable address", "bad-mailbox"),
    ("5.0.0;smtp;550 Sorry (#5.1.1)", "bad-mailbox"),
    ("5.1.1;smtp;553 5.1.1 Sorry", "bad-mailbox"),
    ("5.0.0;smtp;554 dd a@x.example is no longer valid. [-20]", "bad-mailbox"),
    ("5.1.6;smtp;550 5.1.6 recipient no longer on server: a@x.example", "bad-mailbox"),
    ("5.0.0;x-text;User Ann (a@x.example) not listed in Domino Directory", "bad-mailbox"),
    // Words in addresses and host names do not count.
    ("5.1.1;smtp;550 5.1.1 <spam.sender@virus.example>: User unknown", "bad-mailbox"),
    ("5.1.1;smtp;550 5.1.1 Gone - mx.spam-filter.example https://x.example/policy", "bad-mailbox"),
    ("5.7.1;smtp;540 5.7.1 <a@x.example>: recipient address rejected: Inactive", "inactive-mailbox"),
    ("5.2.1;smtp;550 5.2.1 This mailbox has been blocked due to inactivity", "inactive-mailbox"),
    ("5.0.0;smtp;550 Mailbox is frozen", "inactive-mailbox"),
    ("5.4.4;X-Postfix;Host or domain name not found. Name service error", "bad-domain"),
];

#[rustfmt::skip]
const REPLIES: &[(&str, &str)] = &[
    ("5.1.1;smtp;550-5.1.1 The email account that you tried to reach does not exist. Please try double-checking the recipient's email address for typos or unnecessary spaces. For more information, go to https://support.google.com/mail/?p=NoSuchUser a1-20020a05 - gsmtp", "bad-mailbox"),
    ("5.2.1;smtp;550-5.2.1 The email account that you tried to reach is inactive. For more information, go to https://support.google.com/mail/?p=DisabledUser gsmtp", "inactive-mailbox"),
    ("5.2.1;smtp;550 5.2.1 The email account that you tried to reach is disabled. gsmtp", "inactive-mailbox"),
    ("5.2.2;smtp;552-5.2.2 The recipient's inbox is out of storage space. Please direct the recipient to https://support.google.com/mail/?p=OverQuotaPerm gsmtp", "quota-issues"),
    ("4.2.2;smtp;452-4.2.2 The email account that you tried to reach is over quota. Please direct the recipient to https://support.google.com/mail/?p=OverQuotaTemp", "quota-issues"),
    ("5.7.1;smtp;550-5.7.1 [1.2.3.4 12] Our system has detected that this message is likely unsolicited mail. To reduce the amount of spam sent to Gmail, this message has been blocked. gsmtp", "spam-related"),
    ("5.7.26;smtp;550-5.7.26 This mail has been blocked because the sender is unauthenticated. Gmail requires all senders to authenticate with either SPF or DKIM. gsmtp", "policy-related"),
    ("5.7.26;smtp;550-5.7.26 Unauthenticated email from example.com is not accepted due to domain's DMARC policy. Please contact the administrator of example.com domain if this was a legitimate mail.", "policy-related"),
    ("5.7.1;smtp;550-5.7.1 [1.2.3.4] The IP you're using to send mail is not authorized to send email directly to our servers. Please use the SMTP relay at your service provider instead.", "policy-related"),
    ("4.7.28;smtp;421-4.7.28 Gmail has detected an unusual rate of unsolicited mail originating from your IP address. To protect our users from spam, mail has been temporarily rate limited.", "policy-related"),
    ("5.7.25;smtp;550-5.7.25 [1.2.3.4] The IP address sending this message does not have a PTR record setup, or the corresponding forward DNS entry does not match the sending IP.", "policy-related"),
    ("5.7.0;smtp;552-5.7.0 This message was blocked because its content presents a potential security issue. Please visit https://support.google.com/mail/?p=BlockedMessage gsmtp", "content-related"),
    ("5.3.4;smtp;552-5.3.4 Your message exceeded Google's message size limits.", "content-related"),
    ("5.1.10;smtp;550 5.1.10 RESOLVER.ADR.RecipientNotFound; Recipient user@contoso.com not found by SMTP address lookup", "bad-mailbox"),
    ("5.4.1;smtp;550 5.4.1 Recipient address rejected: Access denied. [AM7EUR06FT003.eop-eur06.prod.protection.outlook.com]", "bad-mailbox"),
    ("5.5.0;smtp;550 5.5.0 Requested action not taken: mailbox unavailable (S2017062302). [BN3NAM04FT012.eop]", "bad-mailbox"),
    ("5.5.0;smtp;550 5.5.0 Requested action not taken: mailbox unavailable", "bad-mailbox"),
    ("5.7.1;smtp;550 5.7.1 Unfortunately, messages from [1.2.3.4] weren't sent. Please contact your Internet service provider since part of their network is on our block list (S3140). [BL2NAM02FT031]", "spam-related"),
    ("5.7.606;smtp;550 5.7.606 Access denied, banned sending IP [1.2.3.4]. To request removal from this list please visit https://sender.office.com/", "spam-related"),
    ("5.7.511;smtp;550 5.7.511 Access denied, banned sender[1.2.3.4]. To request removal from this list please forward this message to delist@messaging.microsoft.com.", "spam-related"),
    ("4.7.500;smtp;451 4.7.500 Server busy. Please try again later from [1.2.3.4]. (S77719)", "policy-related"),
    ("4.7.0;smtp;451 4.7.0 Temporary server error. Please try again later. PRX4", "policy-related"),
    ("5.2.2;smtp;554 5.2.2 mailbox full; STOREDRV.Deliver.Exception:QuotaExceededException.MapiExceptionShutoffQuotaExceeded", "quota-issues"),
    ("5.7.64;smtp;550 5.7.64 TenantAttribution; Relay Access Denied", "relaying-issues"),
    ("5.7.515;smtp;550 5.7.515 Access denied, sending domain EXAMPLE.COM does not meet the required authentication level.", "policy-related"),
    ("5.0.0;smtp;554 delivery error: dd This user doesn't have a yahoo.com account (user@yahoo.com) [0] - mta1234.mail.bf1.yahoo.com", "bad-mailbox"),
    ("5.0.0;smtp;554 delivery error: dd Sorry your message to user@yahoo.com cannot be delivered. This mailbox is disabled (554.30). - mta1", "inactive-mailbox"),
    ("5.0.0;smtp;554 30 Sorry, your message to user@yahoo.com cannot be delivered. This mailbox is disabled (554.30)", "inactive-mailbox"),
    ("5.0.0;smtp;552 1 Requested mail action aborted, mailbox not found", "bad-mailbox"),
    ("4.0.0;smtp;421 4.7.0 [TSS04] Messages from 1.2.3.4 temporarily deferred due to unexpected volume or user complaints - 4.16.55.1; see https://postmaster.yahooinc.com/error-codes", "policy-related"),
    ("5.7.9;smtp;554 5.7.9 Message not accepted for policy reasons. See https://postmaster.yahooinc.com/error-codes", "policy-related"),
    ("5.0.0;smtp;553 5.7.1 [BL21] Connections will not be accepted from 1.2.3.4, because the ip is in Spamhaus's list; see http://postmaster.yahoo.com/550-bl23.html", "spam-related"),
    ("5.0.0;smtp;550 5.1.1 <user@aol.com>: Recipient address rejected: aol.com", "bad-mailbox"),
    ("5.1.1;smtp;550 5.1.1 <user@icloud.com>: user does not exist", "bad-mailbox"),
    ("5.7.1;smtp;554 5.7.1 [CS01] Message rejected due to local policy. Please visit https://support.apple.com/en-us/HT204137", "policy-related"),
    ("5.1.0;smtp;550 5.1.0 Address rejected.", "bad-mailbox"),
    ("5.1.0;smtp;550 5.1.0 <a@b> sender rejected : invalid sender domain", "invalid-sender"),
    ("5.1.0;smtp;550 5.1.0 <a@b> sender rejected. Please see https://www.spectrum.net/support/internet/understanding-email-error-codes for more information. AUP#In-1310", "invalid-sender"),
    ("4.1.0;smtp;550 5.1.0 <a@b> sender rejected. AUP#In-1360", "invalid-sender"),
    ("5.0.0;smtp;554 cmsmtp blocked. AUP#In-1310", "other"),
    ("5.7.1;smtp;554 5.7.1 <a@b>: Sender address rejected: rate limit exceeded", "other"),
    ("5.1.8;smtp;553 5.1.8 <a@b>: Sender address rejected: Domain not found", "invalid-sender"),
    ("5.0.0;smtp;554-gmx.net (mxgmx014) Nemesis ESMTP Service not available 554-No SMTP service 554-IP address is block listed.", "spam-related"),
    ("5.0.0;smtp;550-Requested action not taken: mailbox unavailable 550 invalid DNS MX or A/AAAA resource record", "invalid-sender"),
    ("5.0.0;smtp;550 Requested action not taken: mailbox unavailable For explanation visit https://postmaster.gmx.net/en/error-messages", "bad-mailbox"),
    ("5.0.0;smtp;550 #5.1.0 Address rejected.", "bad-mailbox"),
    ("5.7.1;smtp;554 5.7.1 Service unavailable; Client host [1.2.3.4] blocked using zen.spamhaus.org; https://www.spamhaus.org/query/ip/1.2.3.4", "spam-related"),
    ("5.7.1;smtp;554 5.7.1 <user@x.com>: Relay access denied", "relaying-issues"),
    ("5.1.1;smtp;550 5.1.1 <user@x.com>: Recipient address rejected: User unknown in virtual mailbox table", "bad-mailbox"),
    ("5.1.1;smtp;550 5.1.1 <user@x.com>: Recipient address rejected: User unknown in local recipient table", "bad-mailbox"),
    ("4.7.1;smtp;450 4.7.1 <user@x.com>: Recipient address rejected: Greylisted, see http://postgrey.schweikert.ch", "policy-related"),
    ("4.2.0;smtp;450 4.2.0 <user@x.com>: Recipient address rejected: Greylisted", "policy-related"),
    ("5.0.0;smtp;550 No such user - psmtp", "bad-mailbox"),
    ("5.0.0;smtp;550 No Such User Here", "bad-mailbox"),
    ("5.0.0;smtp;550 relay not permitted", "relaying-issues"),
    ("5.0.0;smtp;550 Administrative prohibition", "policy-related"),
    ("5.0.0;smtp;554 Message refused. Infected by Win.Trojan.Agent", "virus-related"),
    ("5.0.0;smtp;550 5.0.0 Access denied...e6b1", "policy-related"),
    ("5.4.6;smtp;554 5.4.6 Hop count exceeded - possible mail loop", "routing-errors"),
    ("5.6.0;smtp;550 5.6.0 attachment type .exe not allowed", "content-related"),
    ("5.5.2;smtp;500 5.5.2 Syntax error", "protocol-errors"),
    ("5.0.0;smtp;503 bad sequence of commands", "protocol-errors"),
    ("4.4.1;", "no-answer-from-host"),
    ("4.4.2;", "bad-connection"),
    ("5.4.7;smtp;", "message-expired"),
    ("5.1.1;smtp;550 5.1.1 sid=abc Mailbox user@comcast.net not found. Comcast BL", "bad-mailbox"),
    ("5.1.1;smtp;550 5.1.1 Not our Customer", "bad-mailbox"),
    ("5.2.0;smtp;554 5.2.0 sid: rejected Comcast block for spam. Please see http://postmaster.comcast.net/smtp-error-codes.php#BL000000", "spam-related"),
    ("5.0.0;smtp;550 permanent failure for one or more recipients (user@x.com:blocked)", "policy-related"),
    ("5.0.0;smtp;550 5.7.1 Email rejected per DMARC policy", "policy-related"),
    ("5.1.1;smtp;550 Invalid Recipient - https://community.mimecast.com/docs/DOC-1369#550", "bad-mailbox"),
    ("5.0.0;smtp;554 Email rejected due to security policies - https://community.mimecast.com/docs/DOC-1369#554 MCSpamSignature.x", "policy-related"),
    ("5.7.1;smtp;550 5.7.1 Command rejected", "policy-related"),
    ("5.0.0;smtp;550 mail not accepted from blacklisted IP address [1.2.3.4]", "spam-related"),
    ("5.0.0;smtp;550 5.1.1 unknown or illegal alias: user@x", "bad-mailbox"),
    ("5.5.1;smtp;550 5.5.1 Unable to deliver: mailbox is full (quota)", "quota-issues"),
    ("5.2.2;smtp;552 5.2.2 <u@x>: Recipient address rejected: Mailbox full", "quota-issues"),
    ("5.1.1;smtp;550 5.1.1 User's mailbox has exceeded the limit", "quota-issues"),
    ("5.7.1;smtp;550 5.7.1 recipient is in suppression list \"a1\": <u@x>", "policy-related"),
    ("5.1.2;", "bad-domain"),
    ("5.1.10;smtp;556 5.1.10 Recipient address has null MX", "bad-domain"),
    ("5.4.310;smtp;550 5.4.310 DNS domain contoso.com does not exist [Message=InfoDomainNonexistent]", "bad-domain"),
    ("5.0.0;smtp;550 5.0.350 Remote server returned an error -> 550 Verification failed for <a@b>; Sender verify failed", "invalid-sender"),
    ("5.0.0;smtp;550 Mailbox has been suspended", "inactive-mailbox"),
    ("5.7.13;smtp;525 5.7.13 Disabled recipient address", "inactive-mailbox"),
    ("5.0.0;smtp;550 5.4.4 Invalid domain", "bad-domain"),
    ("5.7.1;smtp;550 5.7.1 TRANSPORT.RULES.RejectMessage; the message was rejected by organization policy", "policy-related"),
    ("5.7.133;smtp;550 5.7.133 RESOLVER.RST.SenderNotAuthenticatedForGroup; authentication required; Delivery restriction check failed because the sender was not authenticated when sending to this group", "policy-related"),
    ("5.0.0;smtp;554 rejected due to spam content", "spam-related"),
    ("5.7.23;smtp;550 5.7.23 The message was rejected because of Sender Policy Framework violation", "policy-related"),
    ("5.7.509;smtp;550 5.7.509 Access denied, sending domain example.com does not pass DMARC verification and has a DMARC policy of reject.", "policy-related"),
    ("5.4.300;smtp;550 5.4.300 Message expired -> 421 4.4.1 Connection timed out", "message-expired"),
];
