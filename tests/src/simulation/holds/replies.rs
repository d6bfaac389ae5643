//! Draws a receiver's reply, from the examples of the reply table or in invented words.

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::incident::Group;
use crate::middlebox::fault::Stage;
use crate::simulation::plan::one_of;

const EXAMPLES: &str =
    include_str!("../../../../node/crates/config/src/model/reply_table/examples.txt");
/// The causes that belong to shaping and the retry schedule.
const LIMITS: [&str; 6] = [
    "greylisting",
    "rate",
    "connections",
    "messages-per-connection",
    "too-many-recipients",
    "domains-per-transaction",
];
const INVENTED: &str = "unknown
550 The lantern is out on the third landing
554 5.0.0 Ledger QX-41 disagrees
553 Vorgang 7731 ohne Befund beendet
550 5.7.0 Gatekeeper says no (ref 88ac)
451 4.0.0 The ferry has not sailed";

/// A negative reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reply {
    pub(super) text: &'static str,
    /// The line above it in the examples: its cause, its scope, and whether it is temporary.
    pub(super) reading: &'static str,
}

impl Reply {
    /// A reply for this group. That of a fault is one for which the group may be held.
    pub(super) fn draw(rng: &mut StdRng, group: Group) -> Self {
        let fits = |it: &Self| match group {
            Group::Node | Group::NodeAtHalf | Group::TwoNodes | Group::PoolAddress => {
                !it.has_cause(&LIMITS) && !it.is_throttling()
            }
            Group::Server | Group::Domain | Group::Route => {
                it.is_final() && it.has_cause(&["bad-mailbox", "unknown"])
            }
            Group::Sender => {
                it.is_final() && it.has_cause(&["authentication", "invalid-sender", "unknown"])
            }
            Group::DeadAddresses | Group::BoughtList | Group::ClosedCompany => {
                it.is_final() && it.has_cause(&["bad-mailbox"])
            }
            Group::RejectedCampaign => it.is_final() && it.has_cause(&["content"]),
            Group::FlakyReceivers => it.text.starts_with("421") && it.has_cause(&["unknown"]),
            Group::DeferringDomain => {
                it.text.starts_with("45") && it.has_cause(&["unknown", "policy", "authentication"])
            }
            Group::SlowDomain => {
                it.text.starts_with("45") && it.has_cause(&["greylisting", "mailbox-full"])
            }
        };
        let is_invented =
            !group.is_harmless() && group != Group::SlowDomain && rng.random_bool(0.2);
        let all = Self::parse(if is_invented { INVENTED } else { EXAMPLES });
        one_of(rng, &all.filter(fits).collect::<Vec<_>>())
    }

    /// Any reply. Each cause has the same chance, however many examples it has.
    pub(super) fn any(rng: &mut StdRng) -> Self {
        let all: Vec<_> = Self::parse(EXAMPLES).chain(Self::parse(INVENTED)).collect();
        let mut readings: Vec<_> = all.iter().map(|it| it.reading).collect();
        readings.dedup();
        let reading = one_of(rng, &readings);
        one_of(rng, &all.into_iter().filter(|it| it.reading == reading).collect::<Vec<_>>())
    }

    /// Whether it is a verdict on content or reputation, which bounces.
    pub(super) fn is_verdict(self, stage: Stage) -> bool {
        self.has_cause(&["content", "reputation", "listed", "blocked"])
            || stage == Stage::Dot && self.has_cause(&["policy"])
    }

    fn parse(text: &'static str) -> impl Iterator<Item = Self> {
        text.split("\n\n").filter(|it| !it.starts_with('#')).flat_map(|paragraph| {
            let mut lines = paragraph.lines();
            let reading = lines.next().unwrap_or_default();
            // The first line of a multiline reply cannot stand alone.
            lines.filter(|it| it.get(3..4) != Some("-")).map(move |text| Self { text, reading })
        })
    }

    fn has_cause(self, causes: &[&str]) -> bool {
        self.reading.split(' ').next().is_some_and(|cause| causes.contains(&cause))
    }

    /// Whether it has a 5xx code, and its words do not ask for another attempt.
    pub(super) fn is_final(self) -> bool {
        self.text.starts_with('5') && !self.reading.ends_with("temporary")
    }

    /// Whether it asks for less mail although its cause is no limit.
    fn is_throttling(self) -> bool {
        let is_of_sender = self.reading.contains("scope=sender-domain");
        !self.is_final()
            && (self.has_cause(&["reputation", "listed"])
                || is_of_sender && self.has_cause(&["authentication", "content"]))
    }

    /// Whether it blocks the source address.
    pub(super) fn is_block(self) -> bool {
        self.has_cause(&["blocked", "listed", "reverse-dns"])
            && !["scope=message", "scope=sender-domain"].iter().any(|it| self.reading.contains(it))
    }
}
