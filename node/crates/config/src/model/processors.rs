//! `<bounce-processor>` and `<feedback-loop-processor>`: the addresses that receive asynchronous
//! bounces and FBL complaints, and how mail to them is handled.

use std::sync::LazyLock;

use convoy_message::report::ReportKind;

use super::address_list::AddressSet;

/// The kind of report that a processor parses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessorKind {
    /// Asynchronous bounces and other DSNs: `<bounce-processor>`.
    Bounces,
    /// FBL complaints from mailbox providers: `<feedback-loop-processor>`.
    Complaints,
}

impl ProcessorKind {
    /// The report type that the message parser should look for.
    #[must_use]
    pub const fn about(self) -> ReportKind {
        match self {
            Self::Bounces => ReportKind::Delivery,
            Self::Complaints => ReportKind::Complaint,
        }
    }

    /// The domain of the pseudo-queue that takes mail which this kind of processor has consumed and
    /// which is not delivered. No real address has such a domain.
    #[must_use]
    pub const fn queue_domain(self) -> &'static str {
        match self {
            Self::Bounces => "{bounceprocessor}",
            Self::Complaints => "{feedbackloop}",
        }
    }

    /// The kind of processor whose pseudo-queue has this domain, if any.
    pub(crate) fn from_queue_domain(domain: &str) -> Option<Self> {
        [Self::Bounces, Self::Complaints].into_iter().find(|reads| reads.queue_domain() == domain)
    }
}

/// The settings of one processor section.
#[derive(Clone, Debug)]
pub struct Processor {
    /// The kind of report that the processor parses.
    pub reads: ProcessorKind,
    /// `<address-list>`.
    pub(crate) addresses: AddressSet,
    /// `deliver-matched-email`.
    pub deliver_matched: bool,
    /// `deliver-unmatched-email`. Defaults to true if `forward_unmatched_to` is empty, and to false
    /// otherwise.
    pub deliver_unmatched: bool,
    /// `forward-unmatched-to`: complete addresses.
    pub forward_unmatched_to: Vec<String>,
    /// `forward-errors-to`: complete addresses.
    pub forward_errors_to: Vec<String>,
    /// `<email-patterns>`, for reports in non-standard formats.
    pub patterns: Vec<ReportPattern>,
    /// `log-match-info`.
    pub log_match_info: bool,
}

impl Processor {
    /// The processors of a tenant's return path, which come after the configured ones. They discard
    /// all mail, because the address has no mailbox.
    #[must_use]
    pub fn of_return_path() -> &'static [Self] {
        static BOTH: LazyLock<[Processor; 2]> = LazyLock::new(|| {
            [ProcessorKind::Bounces, ProcessorKind::Complaints].map(|reads| Processor {
                reads,
                addresses: AddressSet::default(),
                deliver_matched: false,
                deliver_unmatched: false,
                forward_unmatched_to: Vec::new(),
                forward_errors_to: Vec::new(),
                patterns: Vec::new(),
                log_match_info: false,
            })
        });
        BOTH.as_slice()
    }
}

/// `body-pattern-file`: a regular expression whose named groups capture the fields of a report.
#[derive(Clone, Debug)]
pub struct ReportPattern {
    /// The file that contains the expression.
    pub file: String,
    pub(crate) regex: fancy_regex::Regex,
}

impl ReportPattern {
    /// The text captured by each named group, or `None` if the expression does not match.
    #[must_use]
    pub fn find(&self, text: &str) -> Option<Vec<(&str, String)>> {
        // An expression that exceeds its backtracking limit counts as not matching.
        let found = self.regex.captures(text).ok().flatten()?;
        let fact = |name| Some((name, found.name(name)?.as_str().to_owned()));
        Some(self.regex.capture_names().flatten().filter_map(fact).collect())
    }
}

/// All processors, in file order.
#[derive(Clone, Debug, Default)]
pub struct Processors(pub(crate) Vec<Processor>);

impl Processors {
    /// Whether no processor is configured.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The processors that handle mail to this address, in file order.
    pub fn of(&self, local: &str, domain: &str) -> impl Iterator<Item = &Processor> {
        self.0.iter().filter(move |processor| processor.addresses.contains(local, domain))
    }

    /// Whether a processor lists this domain (lower case, ASCII form) or one of its addresses.
    #[must_use]
    pub fn name_domain(&self, domain: &str) -> bool {
        self.0.iter().any(|processor| processor.addresses.names_domain(domain))
    }

    /// Whether a DSN to this address would only be consumed by a local bounce processor. Such a DSN
    /// is redundant, because the node that generates it already writes an accounting record for the
    /// same delivery.
    #[must_use]
    pub fn end_notices_to(&self, local: &str, domain: &str) -> bool {
        let mut bounces = self.of(local, domain).filter(|one| one.reads == ProcessorKind::Bounces);
        bounces.next().is_some_and(|first| !first.deliver_matched)
    }
}
