//! Composes the emails that notify operators, as when a queue changes mode or a source address is
//! disabled or enabled.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};
use convoy_config::Config;
use convoy_message::address::Address;
use convoy_message::received;
use convoy_proto::suggestion::mtactl;
use convoy_state::model::Submission;

use crate::outcome::dsns::internal_envelope;

/// A paragraph is broken only if RFC 5322 2.1.1 requires it, because it may have a command.
const LINE_MAX_BYTES: usize = 998;
/// The characters in each line of a paragraph that is broken.
const LINE_MAX: usize = 200;

/// Builds the emails about a queue, with `what` in their subject. `text` may quote a remote server.
pub(super) fn mails(
    config: &Config,
    to: &[String],
    queue: &QueueName,
    (what, text): (&str, &str),
    now: Timestamp,
) -> Vec<Submission> {
    let paragraphs = [
        format!("Queue {queue}: {text}"),
        format!("Its state now: {}", mtactl("show queues % --mode-events", &[queue])),
    ];
    operator_mails(config, to, &format!("{queue}: {what}"), &paragraphs, now)
}

/// Builds one email per address, without a job or tenant. An address without a domain gets this
/// host's name; an invalid address is skipped. Control characters in the texts become spaces.
#[must_use]
pub fn operator_mails(
    config: &Config,
    to: &[String],
    subject: &str,
    paragraphs: &[String],
    now: Timestamp,
) -> Vec<Submission> {
    let host = &config.server.host_name;
    let address = |text: &String| {
        let full = if text.contains('@') { text.clone() } else { format!("{text}@{host}") };
        Address::parse(&full).ok()
    };
    let mail = |address: Address| {
        let id = MessageId::new(now, rand::random());
        let body = Bytes::from(compose(config, &address, id, subject, paragraphs, now));
        let envelope = internal_envelope(config, &address, id, &body, now);
        Submission::new(envelope, body)
    };
    to.iter().filter_map(address).map(mail).collect()
}

fn compose(
    config: &Config,
    to: &Address,
    id: MessageId,
    subject: &str,
    paragraphs: &[String],
    now: Timestamp,
) -> String {
    let host = &config.server.host_name;
    let default_from = format!("Mail Delivery System <MAILER-DAEMON@{host}>");
    let from = config.server.dsn_from.as_deref().unwrap_or(&default_from);
    let subject = subject.replace(char::is_control, " ");
    let mut mail = format!(
        "From: {from}\r\nTo: {to}\r\nSubject: {subject}\r\nDate: {}\r\n\
         Message-ID: <{id}@{host}>\r\nAuto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n\
         This is the mail system at {host}.\r\n",
        received::date(now)
    );
    for paragraph in paragraphs {
        mail += "\r\n";
        let characters: Vec<char> = paragraph.replace(char::is_control, " ").chars().collect();
        let width = if paragraph.len() <= LINE_MAX_BYTES { LINE_MAX_BYTES } else { LINE_MAX };
        for line in characters.chunks(width) {
            mail.extend(line);
            mail += "\r\n";
        }
    }
    mail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operator_gets_an_email_that_is_safe_from_header_injection() {
        let config = Config::from_text("host-name mta.example\n").unwrap();
        let to = ["ops@example.com", "postmaster", "not an address@"].map(str::to_owned);
        let queue = "a.com/v".parse().unwrap();
        let text = format!("backoff mode until 2026: \"421 a\r\nBcc: x@y {}\"", "long ".repeat(99));
        let mails = mails(&config, &to, &queue, ("backoff mode", &text), Timestamp(0));
        let addresses: Vec<String> =
            mails.iter().map(|m| m.envelope.recipients[0].address.to_string()).collect();
        assert_eq!(addresses, ["ops@example.com", "postmaster@mta.example"]);
        let body = std::str::from_utf8(&mails[0].body).unwrap();
        let (head, rest) = body.split_once("\r\n\r\n").unwrap();
        assert!(head.contains("Subject: a.com/v: backoff mode\r\n"), "{head}");
        assert!(!head.contains("Bcc") && !rest.contains("\nBcc"), "{body}");
        assert!(rest.contains("\"421 a"), "{rest}");
        assert!(body.lines().all(|line| line.len() < 998));
    }
}
