//! Bounce and FBL complaint processing. Mail to a processor's addresses is parsed as a report and
//! logged in accounting rows, then delivered, forwarded or discarded as the processor is
//! configured.
//!
//! The rows are stored in the same log entry as the message. A discarded message is stored too, in
//! a pseudo-queue that drops it, so that a client's retry creates no duplicate rows and every
//! accepted message is accounted for.

use std::cell::OnceCell;

use convoy_config::model::processors::{Processor, Reads, ReportPattern};
use convoy_config::settings::Config;
use convoy_message::address::Address;
use convoy_message::report::{self, About, Action, Complaint, DeliveryReport, Reading, Words};
use convoy_message::{Record, RecordType, ReportFacts, status};
use convoy_smtp::command::RcptTo;

use super::Reception;

/// What to do with the message for one recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way<'a> {
    /// Deliver it normally.
    On,
    /// Forward it to these addresses, and also deliver it if `and_deliver` is set.
    Forward { to: &'a [String], and_on: bool },
    /// Discard it, because a processor has consumed it.
    End(Reads),
}

/// The result of report processing for one message: the parsed report and each recipient's
/// disposition.
#[derive(Debug)]
pub(crate) struct Reports<'a> {
    /// The dispositions in recipient order, up to the last recipient handled by a processor.
    ways: Vec<Way<'a>>,
    /// The parsed report, and the recipient address at which it arrived.
    found: Option<(Reading, Address)>,
}

impl<'a> Reports<'a> {
    /// Parses `message` as a report if a processor handles any of its recipients.
    pub(crate) fn new(config: &'a Config, recipients: &[RcptTo], message: &[u8]) -> Self {
        let (mut reading, mut ways, mut came_to) = (None, Vec::new(), None);
        let mut unusual = Unusual::new(message);
        let recipients = if config.processors.is_empty() { &[] } else { recipients };
        for (number, recipient) in recipients.iter().enumerate() {
            let address = &recipient.address;
            // A malformed address bounces, even if it matches a processor's local parts.
            if address.is_malformed() {
                continue;
            }
            let domain = address.domain_key();
            let processors: Vec<_> = config.processors.of(address.local(), &domain).collect();
            let Some(first) = processors.first().copied() else { continue };
            let read = reading.get_or_insert_with(|| report::read(message));
            if matches!(read, Reading::Other | Reading::Broken(..))
                && let Some(found) = processors.iter().copied().find_map(|one| unusual.read_by(one))
            {
                *read = found;
            }
            let fitting = processors.into_iter().find(|one| Some(one.reads) == wanted_by(read));
            // Earlier recipients that no processor handles are delivered normally.
            ways.resize(number, Way::On);
            ways.push(fitting.map_or_else(|| unmatched(first), |one| matched(one, read)));
            // A report is logged once, however many recipients it has.
            came_to = came_to.or_else(|| fitting.map(|_| address.clone()));
        }
        Self { ways, found: reading.zip(came_to) }
    }

    /// The disposition of the recipient with this index.
    pub(crate) fn way(&self, number: usize) -> Way<'a> {
        self.ways.get(number).copied().unwrap_or(Way::On)
    }

    /// Whether the message is discarded for all of its `recipients` recipients.
    pub(crate) fn end_all(&self, recipients: usize) -> bool {
        self.ways.len() == recipients && self.ways.iter().all(|way| matches!(way, Way::End(_)))
    }
}

/// Matches custom patterns against a message that is not a standard report, and tracks which
/// processors have tried.
struct Unusual<'a> {
    message: &'a [u8],
    words: OnceCell<Words<'a>>,
    asked: Vec<&'a Processor>,
}

impl<'a> Unusual<'a> {
    const fn new(message: &'a [u8]) -> Self {
        Self { message, words: OnceCell::new(), asked: Vec::new() }
    }

    /// Applies a processor's custom patterns, unless they have been tried already.
    fn read_by(&mut self, processor: &'a Processor) -> Option<Reading> {
        let is_asked = self.asked.iter().any(|asked| std::ptr::eq(*asked, processor));
        if processor.patterns.is_empty() || is_asked {
            return None;
        }
        self.asked.push(processor);
        let words = self.words.get_or_init(|| Words::of(self.message));
        let found = |pattern: &'a ReportPattern| Some((pattern, pattern.find(words.as_str())?));
        let (pattern, found) = processor.patterns.iter().find_map(found)?;
        if processor.log_match_info {
            let facts: Vec<_> =
                found.iter().map(|(name, fact)| format!("{name}={fact:?}")).collect();
            tracing::info!("the pattern in {} matched: {}", pattern.file, facts.join(", "));
        }
        Some(words.report(processor.reads.about(), &pattern.file, &found))
    }
}

/// The kind of processor that handles this kind of report.
const fn wanted_by(reading: &Reading) -> Option<Reads> {
    match reading {
        Reading::Delivery(_) | Reading::Broken(About::Delivery, _) => Some(Reads::Bounces),
        Reading::Complaint(_) | Reading::Broken(About::Complaint, _) => Some(Reads::Complaints),
        Reading::Other => None,
    }
}

/// The disposition of a report that matches its processor. A malformed report is never discarded,
/// since no accounting row records it.
fn matched<'a>(processor: &'a Processor, reading: &Reading) -> Way<'a> {
    let is_broken = matches!(reading, Reading::Broken(..));
    match (is_broken, processor.forward_errors_to.as_slice()) {
        (true, []) => Way::On,
        (true, to) => Way::Forward { to, and_on: false },
        (false, _) if processor.deliver_matched => Way::On,
        (false, _) => Way::End(processor.reads),
    }
}

fn unmatched(processor: &Processor) -> Way<'_> {
    match (processor.forward_unmatched_to.as_slice(), processor.deliver_unmatched) {
        ([], true) => Way::On,
        ([], false) => Way::End(processor.reads),
        (to, and_on) => Way::Forward { to, and_on },
    }
}

impl Reception<'_> {
    /// The accounting rows for the report found in a message.
    pub(crate) fn reported(&self, helo: &str, reports: &Reports<'_>) -> Vec<Record> {
        let Some((reading, came_to)) = &reports.found else { return Vec::new() };
        match reading {
            Reading::Delivery(report) => self.of_deliveries(helo, report, came_to),
            Reading::Complaint(complaint) => self.of_complaint(complaint, came_to),
            Reading::Broken(_, why) => {
                tracing::info!("{}: cannot parse the report sent to {came_to}: {why}", self.id);
                Vec::new()
            }
            Reading::Other => Vec::new(),
        }
    }

    /// The accounting rows for a bounce or other DSN. The original sender is assumed to be the
    /// DSN's recipient, unless the DSN names one.
    fn of_deliveries(&self, helo: &str, report: &DeliveryReport, came_to: &Address) -> Vec<Record> {
        let known = Some(report.sender.clone()).filter(|sender| !sender.is_empty());
        let orig = known.unwrap_or_else(|| came_to.unquoted().into_owned());
        let row = |reported: &report::Reported| {
            let kind = match reported.action {
                Action::Failed => RecordType::RemoteBounce,
                Action::Delayed | Action::Delivered | Action::Relayed | Action::Expanded => {
                    RecordType::RemoteStatus
                }
            };
            let mut row = self.row(kind, &report.original)?;
            row.rcpt.clone_from(&reported.recipient);
            if row.rcpt.is_empty() {
                row.rcpt = report::verp(&orig).unwrap_or_default();
            }
            row.orig.clone_from(&orig);
            row.orcpt.clone_from(&reported.original_recipient);
            reported.action.word().clone_into(&mut row.dsn_action);
            row.dsn_status = status::labelled(reported.status);
            row.dsn_diag.clone_from(&reported.diagnostic);
            row.dsn_mta.clone_from(&reported.mta);
            if matches!(reported.action, Action::Failed | Action::Delayed) {
                let said = format!("{};{}", reported.status, reported.diagnostic);
                self.config.bounce_category(&said).clone_into(&mut row.bounce_cat);
            }
            "smtp".clone_into(&mut row.src_type);
            row.src_mta = format!("{helo} ({})", self.client);
            row.env_id.clone_from(&report.envid);
            row.report = Some(Box::new(ReportFacts {
                format: report.format.clone().into_owned(),
                reporting_mta: report.reporting_mta.clone(),
                ..ReportFacts::default()
            }));
            Some(row)
        };
        report.recipients.iter().filter_map(row).collect()
    }

    /// The accounting rows for a complaint: one per recipient, or a single row if the provider
    /// redacted the recipients.
    fn of_complaint(&self, complaint: &Complaint, came_to: &Address) -> Vec<Record> {
        let Some(mut row) = self.row(RecordType::FeedbackLoop, &complaint.original) else {
            return Vec::new();
        };
        row.orig.clone_from(&complaint.sender);
        if row.orig.is_empty() {
            row.orig = came_to.unquoted().into_owned();
        }
        row.rcpt = report::verp(&row.orig).unwrap_or_default();
        row.env_id.clone_from(&complaint.envid);
        row.dlv_source_ip.clone_from(&complaint.source_ip);
        row.rcv_destination_ip = self.local.to_string();
        let names = self.config.accounting_report_fields().iter();
        row.report = Some(Box::new(ReportFacts {
            format: complaint.format.clone().into_owned(),
            reporting_mta: complaint.reporting_mta.clone(),
            feedback_type: complaint.feedback_type.clone(),
            user_agent: complaint.user_agent.clone(),
            reported_domain: complaint.reported_domain.clone(),
            fields: names.map(|name| (name.clone(), complaint.field(name))).collect(),
        }));
        if complaint.recipients.is_empty() {
            return vec![row];
        }
        let to = |rcpt: &String| Record { rcpt: rcpt.clone(), ..row.clone() };
        complaint.recipients.iter().map(to).collect()
    }

    /// Creates a row with the known details of the original message, if any accounting file logs
    /// this record type.
    fn row(&self, kind: RecordType, original: &report::Original) -> Option<Record> {
        if !self.config.wants_records(kind) {
            return None;
        }
        let headers = original.values(self.config.accounting_headers(kind));
        Some(Record { message: Some(self.id), headers, ..Record::new(kind, self.at) })
    }
}

#[cfg(test)]
mod tests;
