//! Rewrites a message at delivery time: applies the virtual MTA's envelope sender and `From`
//! rewrites, adds `X-Virtual-MTA`, `Date`, `Feedback-ID` and configured header fields, and removes
//! the fields that the recipient domain must not see.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::settings::AddDate;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::ReversePath;
use convoy_message::annotation::METADATA_FIELD;
use convoy_message::headers::Headers;
use convoy_message::{Envelope, Origin, from_field, hops, received};

use super::feedback_id;

/// The header field that names the virtual MTA (`add-x-virtual-mta-header`).
const VMTA_FIELD: &str = "X-Virtual-MTA";
const DATE_FIELD: &str = "Date";
/// Trace header fields, which record the message's route so far. They stay together at the top.
const TRACE_FIELDS: [&str; 4] =
    ["Received", "Return-Path", "Authentication-Results", "Received-SPF"];

/// A header section that is sent instead of the stored one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeaderSection {
    /// Complete lines, including the blank separator line if the message has one.
    pub(crate) text: Bytes,
    /// The offset in the stored message at which the body starts.
    pub(crate) rest: usize,
}

/// Rewrites the envelope sender according to the virtual MTA's rewrite list. The receiving server,
/// accounting records and DSNs all see only the new sender. Locally generated messages are not
/// rewritten.
pub(crate) fn rewrite_sender(config: &Config, vmta: &str, envelope: &mut Envelope) {
    if envelope.origin == Origin::Internal || config.rewrite_lists.is_empty() {
        return;
    }
    let new = config.sender_by(vmta, &envelope.sender.to_string());
    // Keep the original sender if the rewritten path would be too long.
    if let Some(new) = new.and_then(|new| ReversePath::parse(&new).ok()) {
        // An empty `from_domain` stands for the domain of the sender.
        if let Some(old) = envelope.sender.address().filter(|_| envelope.from_domain.is_empty()) {
            envelope.from_domain = old.domain_key();
        }
        envelope.sender = new;
    }
}

/// The header section to send at `now`, or `None` if the stored one is sent unchanged.
pub(crate) fn rewrite_headers(
    config: &Config,
    settings: &DomainSettings,
    vmta: &str,
    envelope: &Envelope,
    message: &[u8],
    now: Timestamp,
) -> Option<HeaderSection> {
    let is_own = envelope.origin == Origin::Internal;
    let list = config.rewriting_by(vmta).filter(|list| list.has_authors() && !is_own);
    let included = config.included_headers(vmta).filter(|_| !is_own);
    let feedback = feedback_id::field(config, envelope);
    let adds =
        included.is_some() || feedback.is_some() || envelope.names_vmta || envelope.dated_when_sent;
    let removed = removed_fields(config, settings, envelope, feedback.is_some());
    if removed.is_empty() && list.is_none() && !adds {
        return None;
    }
    let headers = Headers::parse(message);
    let is_kept =
        |field: &str| !settings.remove_headers.iter().any(|name| name.eq_ignore_ascii_case(field));

    let mut text = headers.without(&removed);
    let new = list.and_then(|list| {
        from_field::with_domains(&Headers::parse(&text), |domain| list.author_domain(domain))
    });
    let may_add = |field: &str| is_kept(field) && headers.count(field) == 0;
    let mut last = feedback.filter(|_| is_kept(feedback_id::FIELD)).unwrap_or_default();
    if !is_kept("Received") {
        last.push_str(&hops::field(headers.count("Received"), &settings.remove_headers));
    }
    // A removed field is replaced if the message's source adds a missing one. The submission API
    // and Convoy's own messages always have both fields.
    let source = || config.source_of(&envelope.origin);
    if !is_kept("Message-Id") && source().is_none_or(|it| it.add_message_id_header) {
        last.push_str(&format!("Message-Id: <{}@{}>\r\n", envelope.id, config.server.host_name));
    }
    if envelope.dated_when_sent && may_add(DATE_FIELD)
        || !is_kept(DATE_FIELD) && source().is_none_or(|it| it.add_date_header != AddDate::No)
    {
        last.push_str(&format!("{DATE_FIELD}: {}\r\n", received::date(now)));
    }
    if envelope.names_vmta && may_add(VMTA_FIELD) {
        last.push_str(&format!("{VMTA_FIELD}: {vmta}\r\n"));
    }
    let adds = included.is_some() || !last.is_empty();
    if new.is_none() && text.len() == headers.section().len() && !adds {
        return None;
    }
    text = new.unwrap_or(text);
    if !text.is_empty() && !text.ends_with(b"\r\n") {
        text.extend_from_slice(b"\r\n");
    }
    let rest = headers.body_offset();
    let blank_line = &message[headers.section().len()..rest];
    // If the message had no header section, add a blank line so that its content remains the body.
    let was_body = text.is_empty() && blank_line.is_empty();
    if let Some(included) = included {
        let at = trace_fields_end(&text);
        drop(text.splice(at..at, included.bytes()));
    }
    text.extend_from_slice(last.as_bytes());
    text.extend_from_slice(if was_body && adds { &b"\r\n"[..] } else { blank_line });
    Some(HeaderSection { text: text.into(), rest })
}

/// The fields of the stored message that are not sent.
fn removed_fields<'a>(
    config: &Config,
    settings: &'a DomainSettings,
    envelope: &Envelope,
    has_feedback_id: bool,
) -> Vec<&'a str> {
    let has_metadata = matches!(envelope.origin, Origin::Api { .. }) && config.records_metadata();
    let own =
        [has_feedback_id.then_some(feedback_id::FIELD), has_metadata.then_some(METADATA_FIELD)];
    settings.remove_headers.iter().map(String::as_str).chain(own.into_iter().flatten()).collect()
}

/// The offset just after the trace fields at the start of a header section.
pub(crate) fn trace_fields_end(section: &[u8]) -> usize {
    let headers = Headers::parse(section);
    let is_trace = |(field, name_end): &(&[u8], usize)| {
        let name = field[..*name_end].trim_ascii_end();
        TRACE_FIELDS.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    };
    headers.fields().take_while(is_trace).map(|(field, _)| field.len()).sum()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use convoy_base::id::{DEFAULT_VMTA, Locator};
    use convoy_config::load;
    use convoy_config::source::MemoryFiles;
    use convoy_message::received;

    use super::*;
    use crate::testing::{GROUP, Message};

    const CONFIG: &str = "<rewrite-list brand>\nmail-from *@a.example *@b.example\n\
        from-domain a.example b.example\n</rewrite-list>\n\
        <virtual-mta v>\nrewrite-list brand\n</virtual-mta>\n<virtual-mta w>\n</virtual-mta>\n\
        <domain *>\nremove-header X-Secret, Subject\n</domain>\n\
        <domain y.x.example>\nremove-header \"\"\n</domain>\n";

    fn envelope(from: &str, origin: Origin) -> Envelope {
        let message = Message { from, ..Message::default() };
        let stored = message.stored(Locator { group: GROUP, index: 1, slot: 0 }, Timestamp(0));
        Envelope { origin, ..stored.envelope }
    }

    #[test]
    fn a_virtual_mta_rewrites_the_sender_except_for_locally_generated_mail() {
        let config = Config::from_text(CONFIG).unwrap();
        let pickup = || Origin::Pickup { host: "h".to_owned() };
        for (vmta, from, origin, expected) in [
            ("v", "n@a.example", pickup(), "n@b.example"),
            ("v", "", pickup(), ""),
            ("w", "n@a.example", pickup(), "n@a.example"),
            ("gone", "n@a.example", pickup(), "n@a.example"),
            ("v", "n@a.example", Origin::Internal, "n@a.example"),
        ] {
            let mut envelope = envelope(from, origin);
            rewrite_sender(&config, vmta, &mut envelope);
            assert_eq!(envelope.sender.to_string(), expected, "{vmta} {from}");
        }
        let long = format!("{}@a.example", "n".repeat(242));
        let config = CONFIG.replace("b.example", "much-longer.example");
        let mut envelope = envelope(&long, pickup());
        rewrite_sender(&Config::from_text(&config).unwrap(), "v", &mut envelope);
        assert_eq!(envelope.sender.to_string(), long, "the rewritten address would be too long");
    }

    #[test]
    fn the_x_virtual_mta_header_names_the_sending_virtual_mta() {
        let config = Config::from_text(&CONFIG.replace("Subject", "X-Virtual-Mta")).unwrap();
        let check = |domain: &str, message: &str, expected: Option<&str>| {
            let settings = config.queue(domain, "w");
            let envelope = envelope("n@a.example", Origin::Pickup { host: "h".to_owned() });
            let envelope = Envelope { names_vmta: true, ..envelope };
            let now = Timestamp(0);
            let found =
                rewrite_headers(&config, &settings, "w", &envelope, message.as_bytes(), now);
            let sent = found.map(|section| {
                let head = String::from_utf8(section.text.to_vec()).unwrap();
                head + &message[section.rest..]
            });
            assert_eq!(sent.as_deref(), expected, "{domain} {message:?}");
        };
        check("y.x.example", "To: a\r\n\r\nb", Some("To: a\r\nX-Virtual-MTA: w\r\n\r\nb"));
        check("y.x.example", "x-virtual-mta: v\r\n\r\nb", None);
        check("y.x.example", "b\r\n", Some("X-Virtual-MTA: w\r\n\r\nb\r\n"));
        check("y.x.example", "\r\nb", Some("X-Virtual-MTA: w\r\n\r\nb"));
        check("x.example", "To: a\r\n\r\nb", None);
        check("x.example", "X-Virtual-MTA: v\r\n\r\nb", Some("\r\nb"));
    }

    #[test]
    fn included_headers_follow_the_trace_fields_and_date_comes_last() {
        let files = MemoryFiles::default()
            .with(
                "config",
                "include-headers-from all\n<virtual-mta v>\n\
                include-headers-from own\n</virtual-mta>\n",
            )
            .with("all", "X-All: 1\n\n")
            .with("own", "X-Own: 2\r\n and more\r\n");
        let config = load(Path::new("config"), &files).config.unwrap();
        let date = format!("Date: {}\r\n", received::date(Timestamp(0)));
        let check = |vmta: &str, dated_when_sent, message: &str, expected: Option<&str>| {
            let settings = config.queue("x.example", vmta);
            let envelope = envelope("n@a.example", Origin::Pickup { host: "h".to_owned() });
            let envelope = Envelope { dated_when_sent, ..envelope };
            let now = Timestamp(0);
            let found =
                rewrite_headers(&config, &settings, vmta, &envelope, message.as_bytes(), now);
            let sent = found.map(|section| {
                let head = String::from_utf8(section.text.to_vec()).unwrap();
                (head + &message[section.rest..]).replace(&date, "<date>")
            });
            assert_eq!(sent.as_deref(), expected, "{vmta} {message:?}");
        };
        let (trace, rest) = ("Received: a\r\n b\r\nreceived : c\r\n", "To: a\r\nReceived: d\r\n");
        let both = "X-All: 1\r\nX-Own: 2\r\n and more\r\n";
        let message = format!("{trace}{rest}\r\nbody");
        check("v", false, &message, Some(&format!("{trace}{both}{rest}\r\nbody")));
        let dated = format!("{trace}X-All: 1\r\n{rest}<date>\r\nbody");
        check(DEFAULT_VMTA, true, &message, Some(&dated));
        check("v", true, "body\r\n", Some(&format!("{both}<date>\r\nbody\r\n")));
        check("v", true, "Date: x\r\n\r\n", Some(&format!("{both}Date: x\r\n\r\n")));
        let notice = envelope("", Origin::Internal);
        let settings = config.queue("x.example", "v");
        assert_eq!(
            rewrite_headers(&config, &settings, "v", &notice, b"To: a\r\n", Timestamp(0)),
            None
        );
    }

    #[test]
    fn the_operators_feedback_id_replaces_those_of_a_tenant() {
        let text =
            "feedback-id espmail\n<domain y.example>\nremove-header Feedback-ID\n</domain>\n";
        let config = Config::from_text(text).unwrap();
        let message = b"Feedback-ID: b:espmail\r\nTo: a\r\nfeedback-id : c\r\n\r\nbody";
        for (domain, tenant, job, expected) in [
            ("x.example", Some("a"), None, Some("Feedback-ID: a:espmail\r\n")),
            ("x.example", Some("a"), Some("b: ü"), Some("Feedback-ID: a/b___:a:espmail\r\n")),
            ("y.example", Some("a"), None, Some("")),
            ("x.example", None, Some("b"), None),
        ] {
            let envelope = Envelope {
                tenant: tenant.map(str::to_owned),
                job: job.map(str::to_owned),
                ..envelope("n@a.example", Origin::Pickup { host: "h".to_owned() })
            };
            let (settings, now) = (config.queue(domain, DEFAULT_VMTA), Timestamp(0));
            let found = rewrite_headers(&config, &settings, DEFAULT_VMTA, &envelope, message, now);
            let expected = expected.map(|field| Bytes::from(format!("To: a\r\n{field}\r\n")));
            assert_eq!(found.map(|section| section.text), expected, "{domain} {tenant:?}");
        }
    }

    #[test]
    fn a_domain_replaces_the_fields_that_the_source_would_add() {
        let text = "host-name mta.example\n<domain *>\nremove-header message-id, date, received\n\
            </domain>\n<source {auth}>\nadd-message-id-header yes\nadd-date-header yes\n</source>\n";
        let config = Config::from_text(text).unwrap();
        let message = b"Received: a\r\nReceived: b\r\nMessage-ID: <1@db7>\r\nDate: x\r\n\r\n";
        let (client, local) = ([192, 0, 2, 1].into(), [192, 0, 2, 2].into());
        let smtp = |user| Origin::Smtp { helo: String::new(), client, local, user, tls: None };
        for (origin, is_completed) in [
            (smtp(None), false),
            (smtp(Some("app".to_owned())), true),
            (Origin::Api { client, local, tls: None, key: None }, true),
        ] {
            let (envelope, now) = (envelope("n@a.example", origin), Timestamp(0));
            let settings = config.queue("x.example", DEFAULT_VMTA);
            let found = rewrite_headers(&config, &settings, DEFAULT_VMTA, &envelope, message, now);
            let (id, date) = (envelope.id, received::date(now));
            let own = format!("Message-Id: <{id}@mta.example>\r\nDate: {date}\r\n");
            let own = if is_completed { own.as_str() } else { "" };
            assert_eq!(found.unwrap().text, format!("X-Hop-Count: 2\r\n{own}\r\n"));
        }
    }

    #[test]
    fn remove_header_strips_fields_per_domain() {
        let config = Config::from_text(CONFIG).unwrap();
        let check = |domain: &str, vmta: &str, message: &str, expected: Option<&str>| {
            let settings = config.queue(domain, vmta);
            let envelope = envelope("n@a.example", Origin::Pickup { host: "h".to_owned() });
            let now = Timestamp(0);
            let found =
                rewrite_headers(&config, &settings, vmta, &envelope, message.as_bytes(), now);
            let sent = found.map(|section| {
                let head = String::from_utf8(section.text.to_vec()).unwrap();
                head + &message[section.rest..]
            });
            assert_eq!(sent.as_deref(), expected, "{domain} {vmta} {message:?}");
        };
        let message = "From: n@a.example\r\nx-secret: 1\r\n 2\r\n\r\n.b";
        check("x.example", "w", message, Some("From: n@a.example\r\n\r\n.b"));
        check("x.example", "v", message, Some("From: n@b.example\r\n\r\n.b"));
        check(
            "y.x.example",
            "v",
            message,
            Some("From: n@b.example\r\nx-secret: 1\r\n 2\r\n\r\n.b"),
        );
        check("y.x.example", "w", message, None);
        check("x.example", "v", "From: n@c.example\r\n\r\nSubject: x", None);
        // Edge cases: no blank line, no field left, and a truncated last line.
        check("x.example", "w", "X-Secret: 1\r\nno field\r\n", Some("no field\r\n"));
        check("x.example", "w", "X-Secret: 1\r\n\r\n", Some("\r\n"));
        check("x.example", "w", "X-Secret: 1\r\nTo: a", Some("To: a\r\n"));
    }
}
