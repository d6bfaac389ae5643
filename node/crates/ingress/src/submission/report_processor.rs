//! Mail to the addresses of processors: read as a report, told in accounting rows, and sent on,
//! forwarded or ended as its processor says.
//!
//! The rows are stored with the message, in one entry. A message that goes nowhere is stored, too, in a
//! queue that lets it go: so a client that repeats it gets no second rows, and everything accepted can
//! be accounted for.

use std::cell::OnceCell;

use convoy_config::model::processors::{Processor, Reads, ReportPattern};
use convoy_config::settings::Config;
use convoy_message::address::Address;
use convoy_message::report::{self, About, Action, Complaint, DeliveryReport, Reading, Words};
use convoy_message::{Record, RecordType, ReportFacts, status};
use convoy_smtp::command::RcptTo;

use super::Reception;

/// What becomes of a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way<'a> {
    /// Its mail is delivered, or tried to be.
    On,
    /// These addresses get it.
    Forward { to: &'a [String], and_on: bool },
    /// Nobody gets it: it was read.
    End(Reads),
}

/// A message with what was found in it, and what becomes of its recipients.
#[derive(Debug)]
pub(crate) struct Reports<'a> {
    /// In their order, as far as the last one whose mail a processor reads.
    ways: Vec<Way<'a>>,
    /// The report, and the recipient to whom it came.
    found: Option<(Reading, Address)>,
}

impl<'a> Reports<'a> {
    /// Reads `message`, if a processor reads mail to one of its recipients.
    pub(crate) fn new(config: &'a Config, recipients: &[RcptTo], message: &[u8]) -> Self {
        let (mut reading, mut ways, mut came_to) = (None, Vec::new(), None);
        let mut unusual = Unusual::new(message);
        let recipients = if config.processors.is_empty() { &[] } else { recipients };
        for (number, recipient) in recipients.iter().enumerate() {
            let address = &recipient.address;
            // It bounces, whatever local parts a processor names.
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
            // Others before it are no business of a processor.
            ways.resize(number, Way::On);
            ways.push(fitting.map_or_else(|| unmatched(first), |one| matched(one, read)));
            // One report is told once, whatever the number of its recipients.
            came_to = came_to.or_else(|| fitting.map(|_| address.clone()));
        }
        Self { ways, found: reading.zip(came_to) }
    }

    /// What becomes of the recipient with this number.
    pub(crate) fn way(&self, number: usize) -> Way<'a> {
        self.ways.get(number).copied().unwrap_or(Way::On)
    }

    /// Does the message to so many recipients go nowhere?
    pub(crate) fn end_all(&self, recipients: usize) -> bool {
        self.ways.len() == recipients && self.ways.iter().all(|way| matches!(way, Way::End(_)))
    }
}

/// A message that is no report as others write them, and who has looked at it.
struct Unusual<'a> {
    message: &'a [u8],
    words: OnceCell<Words<'a>>,
    asked: Vec<&'a Processor>,
}

impl<'a> Unusual<'a> {
    const fn new(message: &'a [u8]) -> Self {
        Self { message, words: OnceCell::new(), asked: Vec::new() }
    }

    /// What the expressions of a processor find, if it has not looked yet.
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
            tracing::info!("the expression in {} has found {}", pattern.file, facts.join(", "));
        }
        Some(words.report(processor.reads.about(), &pattern.file, &found))
    }
}

/// Which processors look for this.
const fn wanted_by(reading: &Reading) -> Option<Reads> {
    match reading {
        Reading::Delivery(_) | Reading::Broken(About::Delivery, _) => Some(Reads::Bounces),
        Reading::Complaint(_) | Reading::Broken(About::Complaint, _) => Some(Reads::Complaints),
        Reading::Other => None,
    }
}

/// A report that cannot be read is never thrown away: nothing else tells of it.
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
    /// The accounting rows of what was found in a message.
    pub(crate) fn reported(&self, helo: &str, reports: &Reports<'_>) -> Vec<Record> {
        let Some((reading, came_to)) = &reports.found else { return Vec::new() };
        match reading {
            Reading::Delivery(report) => self.of_deliveries(helo, report, came_to),
            Reading::Complaint(complaint) => self.of_complaint(complaint, came_to),
            Reading::Broken(_, why) => {
                tracing::info!("{}: the report to {came_to} cannot be read: {why}", self.id);
                Vec::new()
            }
            Reading::Other => Vec::new(),
        }
    }

    /// A report comes to whom the message was from, unless it says otherwise.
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

    /// One row for each recipient; one without where the provider hides who it was.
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

    /// A row with what is known of the message that a report is about, if some file wants it.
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
