//! Expansion of `$name` macros in `file-destination` and `command`, for one message and recipient.

use convoy_message::address::unquoted;
use convoy_message::{BodyType, Envelope, Recipient, received};

use crate::session::outgoing::LoadedBatch;

/// The values that macros expand to.
pub(crate) struct Macros<'a> {
    envelope: &'a Envelope,
    recipient: &'a Recipient,
    /// Whether `$from` and `$to` keep their case (`macro-variables-preserve-case`).
    preserve_case: bool,
}

impl<'a> Macros<'a> {
    /// The macros for the recipient at index `i` of the loaded batch.
    pub(crate) fn of(loaded: &'a LoadedBatch, i: usize, preserve_case: bool) -> Self {
        let envelope = &loaded.stored.envelope;
        let recipient = loaded.stored.recipient(loaded.waiting[i].recipient);
        Self { envelope, recipient, preserve_case }
    }

    /// The value of one of [`convoy_config::syntax::command_line::MESSAGE_VARIABLES`].
    fn value(&self, name: &str) -> Option<String> {
        let (address, at) = (&self.recipient.address, self.envelope.received_at);
        let cased = |text: String| if self.preserve_case { text } else { text.to_lowercase() };
        Some(match name {
            "from" => cased(self.envelope.sender.to_string()),
            "to" => cased(address.to_string()),
            // Drop the subaddress after a plus sign, which is only for the user's own filtering.
            "user" => {
                let local = unquoted(address.local());
                local.split('+').next().unwrap_or_default().to_lowercase()
            }
            "domain" => address.domain().to_lowercase(),
            "envid" => self.envelope.envid.clone().unwrap_or_default(),
            "ctime" => at.local().strftime("%a %b %e %H:%M:%S %Y").to_string(),
            "timet" => at.as_secs().to_string(),
            "rfctime" => received::date(at),
            "isodate" => at.local().strftime("%Y-%m-%d").to_string(),
            "bodytype" => match self.envelope.body_type {
                BodyType::SevenBit => "7BIT".to_owned(),
                BodyType::EightBitMime => "8BITMIME".to_owned(),
            },
            _ => return None,
        })
    }

    /// Replaces each `$name` with its value, passed through `form`. `$$` is a literal dollar sign,
    /// and unknown names are left unchanged.
    pub(crate) fn expand(&self, text: &str, form: impl Fn(&str) -> String) -> String {
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let length = after.bytes().take_while(u8::is_ascii_alphanumeric).count();
            let (name, tail) = after.split_at(length);
            match self.value(&name.to_ascii_lowercase()) {
                Some(value) => out.push_str(&form(&value)),
                None => {
                    out.push('$');
                    out.push_str(name);
                }
            }
            rest = if name.is_empty() { tail.strip_prefix('$').unwrap_or(tail) } else { tail };
        }
        out + rest
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_base::id::{MessageId, QueueName};
    use convoy_config::syntax::command_line::MESSAGE_VARIABLES;
    use convoy_message::Notify;
    use convoy_message::address::{Address, ReversePath};

    use super::*;

    /// Calls `check` with the macros of a message from `A@Client.example`.
    pub(crate) fn expanded(recipient: &str, preserve_case: bool, check: impl FnOnce(&Macros<'_>)) {
        let recipient = Recipient {
            address: Address::parse(recipient).unwrap(),
            notify: Notify::Unspecified,
            orcpt: None,
            is_archive: false,
            priority: None,
            queue: QueueName { domain: String::new(), vmta: String::new() },
        };
        let sender = ReversePath::parse("A@Client.example").unwrap();
        let envelope = Envelope {
            body_type: BodyType::EightBitMime,
            envid: Some("-rf /".to_owned()),
            ..Envelope::new(MessageId(1), Timestamp(0), sender, vec![recipient.clone()])
        };
        check(&Macros { envelope: &envelope, recipient: &recipient, preserve_case });
    }

    #[test]
    fn every_macro_that_the_configuration_accepts_has_a_value() {
        expanded("b@x.example", false, |macros| {
            for name in MESSAGE_VARIABLES {
                assert!(macros.value(name).is_some(), "{name}");
            }
        });
    }

    #[test]
    fn macros_expand_to_the_expected_values() {
        for (preserve_case, text, expected) in [
            (false, "$from $to", "a@client.example bob+tag@x.example"),
            (true, "$from $to", "A@Client.example Bob+Tag@X.example"),
            (true, "$user/$domain", "bob/x.example"),
            (false, "$bodytype-$timet.$envid", "8BITMIME-0.-rf /"),
            (false, "$$5 $ $nobody $", "$5 $ $nobody $"),
        ] {
            expanded("Bob+Tag@X.example", preserve_case, |macros| {
                assert_eq!(macros.expand(text, str::to_owned), expected);
            });
        }
        expanded("b@x.example", false, |macros| {
            assert!(macros.expand("$ctime", str::to_owned).contains(" 19"));
            assert!(macros.expand("$rfctime", str::to_owned).contains(", "));
            assert_eq!(macros.expand("$isodate", str::to_owned).len(), 10);
        });
    }
}
