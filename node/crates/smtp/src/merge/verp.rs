//! VERP for ordinary messages (`VERP`, `verp-default`): encodes the recipient in the return path.

use std::collections::BTreeMap;

use convoy_message::address::ReversePath;
use convoy_message::verp;

use super::batch::{Batch, MergeRecipient};
use super::variables::Variables;
use crate::command::RcptTo;
use crate::incoming::{HEADROOM_BYTES, Incoming};

/// A submission that is either a single message or a batch with one message per recipient.
#[derive(Debug)]
pub enum MessageOrBatch {
    /// A single message, unchanged or with the return path for its only recipient.
    Whole(Box<Incoming>),
    /// One message per recipient.
    Each(Box<Batch>),
}

/// Drops repeated recipients, and applies VERP if the client (`VERP`) or its source asks for it.
/// The null sender is left unchanged, as is a return path that would get too long.
#[must_use]
pub fn apply_verp(mut incoming: Box<Incoming>) -> MessageOrBatch {
    if incoming.recipients.len() > 1 {
        let mut named = std::collections::HashSet::new();
        incoming.recipients.retain(|rcpt| named.insert(rcpt.address.mailbox()));
    }
    let is_asked = incoming.mail.verp || incoming.settings.verp_default;
    let ReversePath::Address(sender) = &incoming.mail.path else {
        return MessageOrBatch::Whole(incoming);
    };
    if !is_asked {
        return MessageOrBatch::Whole(incoming);
    }
    match incoming.recipients.as_slice() {
        // A message with one recipient stays a single message, unless `bcc` is configured. The
        // `bcc` copy needs a different return path and is therefore a separate message, so that
        // case becomes a batch.
        [only] if incoming.settings.bcc.is_none() => {
            if let Some(path) = verp::encode(sender, &only.address) {
                let path = ReversePath::Address(path);
                incoming.choices.sender = Some(std::mem::replace(&mut incoming.mail.path, path));
            }
            MessageOrBatch::Whole(incoming)
        }
        _ => MessageOrBatch::Each(Box::new(split_by_recipient(*incoming))),
    }
}

/// Splits a message into a batch with the same content for each recipient.
fn split_by_recipient(incoming: Incoming) -> Batch {
    let Incoming { greeting, settings, tls, user, mail, recipients, choices: _, mut body } =
        incoming;
    let text = body.split_off(HEADROOM_BYTES).freeze();
    let personal = |rcpt: RcptTo| {
        let own = mail.path.address().and_then(|sender| verp::encode(sender, &rcpt.address));
        let sender = own.map_or_else(|| mail.path.clone(), ReversePath::Address);
        MergeRecipient { rcpt, sender, variables: Variables::default() }
    };
    let recipients = recipients.into_iter().map(personal).collect();
    let parts = BTreeMap::from([(1, text)]);
    Batch { greeting, settings, tls, user, mail, recipients, parts, has_names: false }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use convoy_config::settings::Config;

    use super::*;
    use crate::command::Command;
    use crate::merge::ExpandOptions;
    use crate::server::{Greeting, MessageOverrides};

    fn incoming(sender: &str, recipients: &[&str], text: &str) -> Box<Incoming> {
        let config = Config::from_text("host-name mx.example\n").unwrap();
        let command = format!("MAIL FROM:<{sender}> VERP");
        let Ok(Command::Mail(mail)) = Command::parse(command.as_bytes()) else {
            panic!("{sender}")
        };
        let rcpt = |to: &&str| match Command::parse(format!("RCPT TO:<{to}>").as_bytes()) {
            Ok(Command::Rcpt(rcpt)) => rcpt,
            other => panic!("{other:?}"),
        };
        let mut body = BytesMut::zeroed(HEADROOM_BYTES);
        body.extend_from_slice(text.as_bytes());
        Box::new(Incoming {
            greeting: Greeting { name: "client.example".to_owned(), esmtp: true },
            settings: config.source([192, 0, 2, 1].into(), None, None),
            tls: None,
            user: None,
            mail,
            recipients: recipients.iter().map(rcpt).collect(),
            choices: MessageOverrides::default(),
            body,
        })
    }

    /// The return path, the sender without VERP, and the recipients of a message.
    fn envelope(incoming: &Incoming) -> (String, Option<String>, Vec<String>) {
        let recipients = incoming.recipients.iter().map(|rcpt| rcpt.address.to_string()).collect();
        let before = incoming.choices.sender.as_ref().map(ToString::to_string);
        (incoming.mail.path.to_string(), before, recipients)
    }

    #[test]
    fn a_single_recipient_is_encoded_in_the_return_path() {
        let long = format!("{}@c.example", "x".repeat(53));
        for (sender, recipient, path, before) in [
            ("n@b.example", "ann@c.example", "n-ann=c.example@b.example", Some("n@b.example")),
            ("n@b.example", "a..@c.example", "n-a..=c.example@b.example", Some("n@b.example")),
            ("n@b.example", "\"a..\"@c.example", "n-a..=c.example@b.example", Some("n@b.example")),
            ("", "ann@c.example", "", None),
            ("n@b.example", &long, "n@b.example", None),
        ] {
            let MessageOrBatch::Whole(whole) = apply_verp(incoming(sender, &[recipient], "x\r\n"))
            else {
                panic!("{recipient}: expected a single message")
            };
            let expected = (path.to_owned(), before.map(str::to_owned), vec![recipient.to_owned()]);
            assert_eq!(envelope(&whole), expected);
        }
    }

    #[test]
    fn several_recipients_get_separate_messages_with_the_same_content() {
        let text = "Subject: [*to]\r\n\r\n[x] [[] [*from]\r\n";
        let whole = incoming("n@b.example", &["ann@c.example", "bob@d.example"], text);
        let MessageOrBatch::Each(batch) = apply_verp(whole) else { panic!("expected a batch") };
        let terms = ExpandOptions { date: String::new(), expands_undefined: true };
        let messages = batch.recipients.iter().map(|one| {
            let bytes = batch.text_bytes(one, &terms);
            let message = batch.message(one, &terms, bytes);
            assert_eq!(&message.body[HEADROOM_BYTES..], text.as_bytes());
            assert_eq!(bytes, text.len() as u64);
            envelope(&message)
        });
        let expected = |path: &str, to: &str| {
            (path.to_owned(), Some("n@b.example".to_owned()), vec![to.to_owned()])
        };
        assert_eq!(
            messages.collect::<Vec<_>>(),
            [
                expected("n-ann=c.example@b.example", "ann@c.example"),
                expected("n-bob=d.example@b.example", "bob@d.example"),
            ]
        );
        let null_sender = apply_verp(incoming("", &["a@c.example", "b@c.example"], "x\r\n"));
        assert!(
            matches!(null_sender, MessageOrBatch::Whole(_)),
            "VERP does not apply to the null sender"
        );
    }
}
