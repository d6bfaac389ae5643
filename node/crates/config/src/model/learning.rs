//! Settings for adding addresses to suppression lists, and the bounces that justify an entry.

use convoy_message::learning::LearningOptions;
use convoy_message::outcome::Stage;

use super::bounce_categories::BounceCategories;
use super::reply_table::{Echoes, ReplyTable, is_negative, reading_of, reply_in};

/// The part of an unsubscribe link between `unsubscribe-url` and the token.
pub const UNSUBSCRIBE_PATH: &str = "/unsubscribe/";

/// The top-level directives for learning and one-click unsubscribe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Learning {
    /// The options for mail without a tenant.
    pub defaults: LearningOptions,
    /// The options for mail whose tenant does not override them.
    pub of_tenants: LearningOptions,
    /// An unsubscribe link up to its token; `None` without `unsubscribe-url`.
    pub link_prefix: Option<String>,
}

impl Learning {
    /// The configured options for a tenant's mail, or for mail without one if the name is empty.
    #[must_use]
    pub const fn options(&self, tenant: &str) -> LearningOptions {
        if tenant.is_empty() { self.defaults } else { self.of_tenants }
    }
}

/// Whether `status;type;reply` is a hard bounce that is about the recipient's domain.
#[must_use]
pub fn is_domain_bounce(text: &str, stage: Stage, echoes: &Echoes) -> bool {
    let reply = reply_in(text);
    let entry = if is_negative(reply) { ReplyTable::find_builtin(reply, echoes).0 } else { None };
    let reading = reading_of(entry, reply);
    BounceCategories::builtin().category(text, reading, stage, echoes) == "bad-domain"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn only_permanent_replies_about_the_recipient_are_hard_bounces() {
        for (text, stage, is_hard) in [
            ("5.1.1;smtp;550 5.1.1 no such user", Stage::Recipient, true),
            ("5.2.1;smtp;550 5.2.1 mailbox disabled", Stage::Recipient, true),
            ("5.1.1;smtp;550 5.1.1 no such user", Stage::Session, false),
            ("4.1.1;smtp;450 4.1.1 no such user", Stage::Recipient, false),
            ("5.2.2;smtp;552 5.2.2 mailbox full", Stage::Recipient, false),
            ("5.1.1;smtp;550 5.1.1 rejected as spam", Stage::Recipient, false),
            ("5.1.1;smtp;550 5.1.1 recipient is in suppression list", Stage::Recipient, false),
        ] {
            let harm = Config::from_text("").unwrap().harm_of(text, stage, &Echoes::default());
            assert_eq!(harm == Some(convoy_message::signal::Harm::HardBounce), is_hard, "{text}");
        }
    }

    #[test]
    fn a_bounce_about_the_domain_differs_from_one_about_the_mailbox() {
        for (text, expected) in [
            ("5.4.4;smtp;550 5.4.4 host unknown", true),
            ("5.1.10;smtp;556 5.1.10 Recipient address has Null MX", true),
            ("5.1.10;smtp;550 5.1.10 recipient not found", false),
            ("5.1.1;smtp;550 5.1.1 no such user", false),
        ] {
            let found = is_domain_bounce(text, Stage::Recipient, &Echoes::default());
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn unsubscribe_links_need_an_https_url() {
        let unset = Config::from_text("").unwrap().learning;
        assert_eq!(
            (unset.options(""), unset.link_prefix.as_ref()),
            (LearningOptions::default(), None)
        );
        assert!(unset.options("acme").hard_bounces && unset.options("acme").complaints);
        let with = |url| Config::from_text(&format!("one-click-unsubscribe yes\n{url}\n"));
        let learning = with("unsubscribe-url https://u.example:8443/a/").unwrap().learning;
        assert_eq!(learning.link_prefix.unwrap(), "https://u.example:8443/a/unsubscribe/");
        assert!(learning.defaults.one_click && !learning.defaults.complaints);
        let long = format!("unsubscribe-url https://u.example/{}", "a".repeat(200));
        for bad in [
            "",
            "unsubscribe-url http://u.example",
            "unsubscribe-url https://u.example/?a=1",
            "unsubscribe-url https://u.example/a>b",
            &long,
        ] {
            assert!(with(bad).is_err(), "{bad}");
        }
    }
}
