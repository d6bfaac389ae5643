//! `<bounce-processor>` and `<feedback-loop-processor>`: to which addresses reports come, and what
//! becomes of mail there.

use convoy_message::report::About;

use super::address_list::Addresses;

/// What a processor looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// What other servers say of deliveries: `<bounce-processor>`.
    Bounces,
    /// What providers say of complaints: `<feedback-loop-processor>`.
    Complaints,
}

impl Reads {
    /// What reports that it looks for are about.
    #[must_use]
    pub const fn about(self) -> About {
        match self {
            Self::Bounces => About::Delivery,
            Self::Complaints => About::Complaint,
        }
    }

    /// Domain of the queue in which mail ends that was read and goes nowhere. No address has such a
    /// domain.
    #[must_use]
    pub const fn queue_domain(self) -> &'static str {
        match self {
            Self::Bounces => "{bounceprocessor}",
            Self::Complaints => "{feedbackloop}",
        }
    }

    /// Who has read the mail that ends in the queues of this domain, if that is what it is for.
    pub(crate) fn ending_in(domain: &str) -> Option<Self> {
        [Self::Bounces, Self::Complaints].into_iter().find(|reads| reads.queue_domain() == domain)
    }
}

/// One section.
#[derive(Clone, Debug)]
pub struct Processor {
    /// What it looks for.
    pub reads: Reads,
    /// `<address-list>`.
    pub(crate) addresses: Addresses,
    /// `deliver-matched-email`.
    pub deliver_matched: bool,
    /// `deliver-unmatched-email`; without that line the opposite of having `forward_unmatched_to`.
    pub deliver_unmatched: bool,
    /// `forward-unmatched-to`: complete addresses.
    pub forward_unmatched_to: Vec<String>,
    /// `forward-errors-to`: complete addresses.
    pub forward_errors_to: Vec<String>,
    /// `<email-patterns>`, for reports of unusual form.
    pub patterns: Vec<ReportPattern>,
    /// `log-match-info`.
    pub log_match_info: bool,
}

/// `body-pattern-file`: an expression whose groups find the facts of a report.
#[derive(Clone, Debug)]
pub struct ReportPattern {
    /// The file that holds it.
    pub file: String,
    pub(crate) regex: fancy_regex::Regex,
}

impl ReportPattern {
    /// What the groups have found, by their names; none if the expression does not match.
    #[must_use]
    pub fn find(&self, text: &str) -> Option<Vec<(&str, String)>> {
        // One that takes too long has found nothing.
        let found = self.regex.captures(text).ok().flatten()?;
        let fact = |name| Some((name, found.name(name)?.as_str().to_owned()));
        Some(self.regex.capture_names().flatten().filter_map(fact).collect())
    }
}

/// All of them, in file order.
#[derive(Clone, Debug, Default)]
pub struct Processors(pub(crate) Vec<Processor>);

impl Processors {
    /// Is there none?
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those that read mail to this address, in file order.
    pub fn of(&self, local: &str, domain: &str) -> impl Iterator<Item = &Processor> {
        self.0.iter().filter(move |processor| processor.addresses.hold(local, domain))
    }

    /// Would a delivery notice to this address only be read here? Whoever makes one has a row of its
    /// own about the same delivery.
    #[must_use]
    pub fn end_notices_to(&self, local: &str, domain: &str) -> bool {
        let mut bounces = self.of(local, domain).filter(|one| one.reads == Reads::Bounces);
        bounces.next().is_some_and(|first| !first.deliver_matched)
    }
}
