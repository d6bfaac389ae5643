use convoy_message::outcome::Stage;
use convoy_message::signal::Harm;

use super::*;
use crate::Config;

/// Each example reply with its reading, as the words of an entry.
fn examples() -> Vec<(&'static str, &'static str)> {
    let (mut words, mut all) = ("", Vec::new());
    for line in include_str!("examples.txt").lines() {
        if is_negative(line) {
            all.push((line, words));
        } else {
            words = line;
        }
    }
    all
}

fn config() -> Config {
    Config::from_text("").unwrap()
}

fn expected(reply: &str, words: &str) -> Reading {
    reading_of(Some(&Entry::parse("", words).unwrap()), reply)
}

#[test]
fn each_example_has_its_reading_and_each_entry_decides_an_example() {
    let (config, mut wrong) = (config(), Vec::new());
    let mut unused: Vec<String> = builtin::entries().map(Entry::to_string).collect();
    for (reply, words) in examples() {
        let found = config.explain_reply(reply, &Echoes::default());
        unused.retain(|entry| Some(entry) != found.entry.as_ref());
        if found.reading != expected(reply, words) {
            wrong.push(format!("not {words}: {reply}: {found:?}"));
        }
    }
    assert!(wrong.is_empty() && unused.is_empty(), "{wrong:#?}\nunused: {unused:#?}");
}

#[test]
fn a_specific_status_outranks_the_wording_of_every_example() {
    let (config, echoes) = (config(), Echoes::default());
    let authentication = "5.7.20 5.7.21 5.7.22 5.7.23 5.7.24 5.7.26 5.7.27 5.7.509 5.7.515";
    for (statuses, words, category) in [
        ("5.2.2", "mailbox-full scope=mailbox", "quota-issues"),
        ("5.2.121 5.2.122", "rate scope=mailbox temporary", "quota-issues"),
        ("5.2.3 5.3.4 5.6.1 5.6.11", "content scope=message", "content-related"),
        ("5.1.7 5.1.8", "invalid-sender scope=sender-domain", "invalid-sender"),
        ("5.5.3", "too-many-recipients scope=message temporary", "other"),
        (authentication, "authentication scope=sender-domain", "policy-related"),
        ("5.7.25", "reverse-dns scope=source-address", "policy-related"),
    ] {
        for status in statuses.split(' ') {
            let worded = examples().into_iter().map(|(it, _)| format!("550 {status}{}", &it[3..]));
            for reply in worded.chain([format!("552 over the delivery limit (#{status})")]) {
                assert_eq!(config.read_reply(&reply, &echoes), expected(&reply, words), "{reply}");
                let text = format!("{status};smtp;{reply}");
                assert_eq!(config.bounce_category(&text), category, "{reply}");
            }
        }
    }
}

#[test]
fn a_configured_entry_also_decides_the_category_and_the_harm() {
    let config = Config::from_text("reply-cause /ZX9/ mailbox-full\n").unwrap();
    for (code, category, harm) in
        [("ZX9", "quota-issues", None), ("ZX8", "bad-mailbox", Some(Harm::HardBounce))]
    {
        let text = format!("5.1.1;smtp;550 5.1.1 no such user {code}");
        assert_eq!(config.bounce_category(&text), category);
        assert_eq!(config.harm_of(&text, Stage::Recipient, &Echoes::default()), harm);
    }
}

#[test]
fn text_in_the_form_of_an_echo_is_never_a_cause() {
    let config = config();
    for reply in [
        "451 4.3.0 <bl000001@throttle.example>: lookup failure",
        "451 rate-limit@a.example: lookup failure",
        "451 lookup of throttle.example failed",
        "550 no route from spamhaus-news.example",
        "550 no route from spamhaus.org.a.example",
        "550 no route from notspamhaus.org",
        "451 message \"rate limit for your IP\" is in review",
        "451 message “rate limit” is in review",
        "451 message 'you're too fast' is in review",
        "451 review of \"too many connections from",
        "451 message <too many connections> is in review",
        "550 we dislike https://a.example/ip-is-blacklisted?at=spamhaus.org",
        "550 we dislike a.example/spamhaus/rbl",
        "550 we dislike http://198.51.100.7/rbl",
    ] {
        let found = config.explain_reply(reply, &Echoes::default());
        assert_eq!(found.reading.cause, Cause::Unknown, "{found:?}");
    }
}

#[test]
fn the_names_and_the_header_of_the_message_are_never_a_cause() {
    let header = "From: Slow Down <news@a.example>\r\n\
        Subject: =?utf-8?q?Your_IP_is_blocked,_caf=C3=A9_owners_say?=\r\n\r\n";
    let recipients = ["bl000001@b.example", "Throttled+x@b.example", "spamhaus@b.example"];
    let echoes = Echoes::default().with_addresses(recipients).with_header(header.as_bytes());
    let config = config();
    for reply in [
        "550 bl000001: not now",
        "550 not now, user=BL000001.",
        "450 throttled... not now",
        "450 throttled is away",
        "550 not now (spamhaus)",
        "451 not now for Slow Down",
        "550 not now: Your IP is blocked, café owners say",
        "550 not now: Your IP is blocked, c...",
    ] {
        assert_ne!(config.read_reply(reply, &Echoes::default()).cause, Cause::Unknown, "{reply}");
        let found = config.explain_reply(reply, &echoes);
        assert_eq!(found.reading.cause, Cause::Unknown, "{found:?}");
    }
}

#[test]
fn a_subject_in_another_script_is_never_a_cause() {
    let config = config();
    for (subject, reply) in [
        ("Повторите позже, друзья", "550 нет: Повторите позже, дома"),
        ("发送频率", "550 主题发送频率不好"),
    ] {
        assert!(config.read_reply(reply, &Echoes::default()).is_temporary, "{reply}");
        let found = config.explain_reply(reply, &Echoes::default().with_text(subject));
        assert_eq!(found.reading.cause, Cause::Unknown, "{found:?}");
    }
}

#[test]
fn a_mailbox_with_an_ordinary_name_changes_no_reading() {
    let names = ["mail", "ip", "domain", "recipient", "user", "sender", "client", "info", "421"];
    let (config, echoes) = (config(), Echoes::default().with_addresses(names));
    for (reply, words) in examples() {
        assert_eq!(config.read_reply(reply, &echoes), expected(reply, words), "{reply}");
    }
}

#[test]
fn no_subject_widens_a_reading() {
    let config = config();
    for (reply, words) in examples() {
        let parts: Vec<&str> = reply.split(' ').collect();
        for subject in parts.windows(2).map(|pair| pair.join(" ")) {
            let found = config.read_reply(reply, &Echoes::default().with_text(&subject));
            assert!(reach(found) <= reach(expected(reply, words)), "{subject} in {reply}");
        }
    }
}

#[test]
fn only_some_temporary_readings_are_throttling() {
    use Scope::{RecipientDomain, SenderDomain, SourceAddress};
    use Throttle::{Connections, MessagesPerConnection, Rate};
    for (words, throttle, blocks) in [
        ("rate temporary", Some(Rate(None)), false),
        ("rate", None, false),
        ("rate scope=mailbox temporary", None, false),
        ("rate scope=recipient-domain temporary", Some(Rate(Some(RecipientDomain))), false),
        ("listed scope=source-address temporary", Some(Rate(Some(SourceAddress))), false),
        ("authentication scope=sender-domain temporary", Some(Rate(Some(SenderDomain))), false),
        ("authentication scope=message temporary", None, false),
        ("connections temporary", Some(Connections), false),
        ("messages-per-connection temporary", Some(MessagesPerConnection), false),
        ("blocked scope=source-address temporary", None, true),
        ("blocked scope=sender-domain", None, false),
        ("reverse-dns scope=source-address", None, true),
        ("reverse-dns scope=source-address temporary", None, false),
    ] {
        let reading = expected("550", words);
        assert_eq!((reading.throttling(), reading.blocks_address()), (throttle, blocks), "{words}");
    }
}

#[test]
fn configured_entries_come_first_and_see_the_whole_reply() {
    let text = "reply-cause /^550 .*@vip\\.example/ Rate scope=recipient-domain temporary\n\
        reply-cause /server busy/ unknown\nreply-cause /./ policy\n";
    let config = Config::from_text(text).unwrap();
    for (reply, words) in [
        ("550 <a@VIP.example> no such user", "rate scope=recipient-domain temporary"),
        ("451 4.7.500 Server busy", "unknown"),
        ("451 rate limit", "policy"),
        ("250 ok", "unknown"),
        ("4500 messages", "unknown"),
    ] {
        assert_eq!(config.read_reply(reply, &Echoes::default()), expected(reply, words), "{reply}");
    }
}

#[test]
fn errors_name_the_invalid_word() {
    let list = |line| format!("<smtp-pattern-list l>\n{line}\n</smtp-pattern-list>");
    for (text, message) in [
        ("reply-cause /x/ slow".to_owned(), "`slow` is not one of the causes unknown, "),
        ("reply-cause /x/ rate scope=ip".to_owned(), "`ip` is not one of the scopes connection, "),
        ("reply-cause /x/ rate scope=message scope=mailbox".to_owned(), "only one scope"),
        ("reply-cause /x/ rate mailbox".to_owned(), "`mailbox` is not scope=SCOPE or temporary"),
        ("reply-cause /(/ rate".to_owned(), "not a regular expression"),
        (list("cause rate,slow skip-mx"), "`slow` is not one of the causes"),
        (list("cause rate scope=message"), "an action is missing"),
        (list("cause rate temporary permanent skip-mx"), "only one of"),
        (list("cause rate wait"), "`wait` is not one of mode=normal"),
    ] {
        let said = Config::from_text(&text).unwrap_err();
        assert!(said.iter().any(|it| it.message.contains(message)), "{text}: {said:?}");
    }
}

proptest::proptest! {
    #[test]
    fn any_reply_and_echo_can_be_read(
        text in "[a-c@<>'\"“éжз.:=/ 1]{0,40}",
        echo in "[a-céжз.'= ]{0,20}",
    ) {
        let found = config().read_reply(&format!("451 {text}"), &Echoes::default().with_text(&echo));
        proptest::prop_assert!(found.is_temporary);
    }
}
