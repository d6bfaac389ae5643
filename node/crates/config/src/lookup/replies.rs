//! What a negative reply means: its cause, whether it defers mail, and whether circuit breakers
//! count it against a job or a tenant.

use convoy_message::outcome::Stage;
use convoy_message::signal::Harm;

use crate::model::bounce_categories::BounceCategories;
use crate::model::builtin_categories::{BLOCK_CATEGORIES, HARD_CATEGORIES};
use crate::model::domain::DomainSettings;
use crate::model::reply_table::entry::Entry;
use crate::model::reply_table::{
    Cause, Echoes, Explanation, Reading, Scope, Throttle, reading_of, reply_in,
};
use crate::model::smtp_patterns::{Match, ModeAction, ReplyPatterns};
use crate::settings::Config;

impl Reading {
    /// The harm that the rejection `status;type;reply` with this reading shows. The reply table
    /// decides whether it is a block, and the built-in bounce categories decide what that leaves
    /// open.
    #[must_use]
    pub fn harm(self, text: &str, stage: Stage, echoes: &Echoes) -> Option<Harm> {
        let categories = BounceCategories::builtin();
        let category = categories.category(text, self, stage, echoes);
        if HARD_CATEGORIES.contains(&category) {
            return Some(Harm::HardBounce);
        }
        let is_block = match (self.cause, self.scope) {
            // Jobs share addresses and connections, so the job that gets such a reply need not have
            // caused it.
            (_, Some(Scope::SourceAddress | Scope::Connection))
            | (Cause::Rate, Some(Scope::Mailbox | Scope::RecipientDomain))
            | (Cause::MailboxFull | Cause::Connections | Cause::TooManyRecipients, _) => false,
            (
                Cause::Authentication
                | Cause::Rate
                | Cause::Reputation
                | Cause::Listed
                | Cause::Blocked,
                _,
            ) => true,
            // A message that is too large or malformed is no sign of unwanted mail.
            (Cause::Content, _) => category != "content-related",
            _ => BLOCK_CATEGORIES.contains(&category),
        };
        (is_block && text.starts_with('5')).then_some(Harm::Block)
    }

    /// What the reply means for adaptive shaping, if it has matched `line` of the queue's patterns.
    /// Operators name further throttling replies through `mode=backoff`.
    #[must_use]
    pub fn throttling_with(self, line: Option<Match<'_>>) -> Option<Throttle> {
        let is_named = self.cause == Cause::Unknown
            && self.is_temporary
            && !self.is_narrow()
            && matches!(line.and_then(|it| it.rule.actions.mode), Some(ModeAction::Backoff(_)));
        self.throttling().or(is_named.then_some(Throttle::Rate(None)))
    }

    /// Whether adaptive shaping, where it is in use, replaces the change of mode that `line` asks
    /// for. It replaces the limits of back-off mode, but not its rerouting.
    #[must_use]
    pub fn is_left_to_shaping(self, line: Match<'_>, settings: &DomainSettings) -> bool {
        let throttle = self.throttling_with(Some(line));
        let slows_address = matches!(
            throttle,
            Some(Throttle::Rate(None | Some(Scope::SourceAddress)) | Throttle::Connections)
        );
        let is_narrow = self.is_narrow() || throttle == Some(Throttle::MessagesPerConnection);
        settings.shaping_replaces_backoff
            && (slows_address && settings.backoff.reroute_to.is_none()
                || is_narrow && line.yields_to_narrow_shaping)
    }
}

impl Config {
    /// The harm that the rejection `status;type;reply` shows.
    #[must_use]
    pub fn harm_of(&self, text: &str, stage: Stage, echoes: &Echoes) -> Option<Harm> {
        self.read_reply(reply_in(text), echoes).harm(text, stage, echoes)
    }

    /// Like [`Self::bounce_category_for`], for a reply that has been read.
    #[must_use]
    pub fn category(&self, text: &str, reading: Reading, stage: Stage, echoes: &Echoes) -> &str {
        self.rules.categories.category(text, reading, stage, echoes)
    }

    /// The cause and scope of a reply, which is the code, a space and the text. Any text but a
    /// negative reply has the default reading.
    #[must_use]
    pub fn read_reply(&self, reply: &str, echoes: &Echoes) -> Reading {
        reading_of(self.rules.reply_table.find(reply, echoes).0, reply)
    }

    /// Like [`Self::read_reply`], with the entry that decided.
    #[must_use]
    pub fn explain_reply(&self, reply: &str, echoes: &Echoes) -> Explanation {
        let (entry, masked) = self.rules.reply_table.find(reply, echoes);
        Explanation {
            reading: reading_of(entry, reply),
            entry: entry.map(Entry::to_string),
            masked,
        }
    }

    /// The actions for a reply that no line of its queue matches, unless `provider-rules` is off.
    #[must_use]
    pub fn built_in_patterns(&self) -> Option<&ReplyPatterns> {
        Some(&self.rules.domains.built_in.as_ref()?.patterns)
    }
}

#[cfg(test)]
mod tests {
    use Harm::{Block, HardBounce};
    use Stage::{Content, Recipient, Session};

    use super::*;

    #[test]
    fn only_permanent_rejections_of_the_recipient_or_the_sender_are_harm() {
        let config = Config::from_text("reply-cause /ZX9/ blocked scope=source-address\n").unwrap();
        let echoes = Echoes::default().with_address("spam@a.example");
        for (text, stage, expected) in [
            ("5.1.1;smtp;550 5.1.1 no such user", Recipient, Some(HardBounce)),
            ("5.1.1;smtp;550 5.1.1 rejected as spam", Recipient, Some(Block)),
            ("5.0.0;smtp;550 spam: no such user", Recipient, Some(HardBounce)),
            ("5.7.26;smtp;550 5.7.26 unauthenticated email", Content, Some(Block)),
            ("5.7.1;smtp;550 5.7.1 low reputation of the sending domain", Content, Some(Block)),
            ("5.7.1;smtp; 550-5.7.1 domain is listed in the DBL", Session, Some(Block)),
            ("5.7.1;smtp;550 5.7.1 low reputation of the sending IP address", Content, None),
            ("5.7.1;smtp;550 5.7.1 Client host [192.0.2.1] blocked using Spamhaus", Session, None),
            ("5.7.1;smtp;550 5.7.1 part of your network is on our block list", Session, None),
            ("5.7.1;smtp;550 5.7.1 refused by policy ZX8", Session, Some(Block)),
            ("5.7.1;smtp;550 5.7.1 refused by policy ZX9", Session, None),
            ("5.2.1;smtp;550 5.2.1 the user is receiving mail at a rate", Recipient, None),
            ("4.7.28;smtp;421 4.7.28 unsolicited mail", Content, None),
            ("5.2.2;smtp;552 5.2.2 mailbox full", Recipient, None),
            ("5.3.4;smtp;552 5.3.4 message too big", Content, None),
        ] {
            assert_eq!(config.harm_of(text, stage, &echoes), expected, "{text}");
        }
    }
}
