//! Processing of bounces and feedback loop (FBL) complaints. Mail to the addresses of a bounce or
//! FBL processor is parsed as a report and logged in accounting rows. It is then delivered,
//! forwarded or discarded, as the processor is configured. A tenant's return path has built-in
//! processors.
//!
//! The rows are stored in the same Raft log entry as the message. A discarded message is stored
//! too, in a special queue (pseudo-queue) that drops it, so that a client's retry creates no
//! duplicate rows and every accepted message is accounted for.

use std::cell::OnceCell;

use convoy_config::model::processors::{Processor, ProcessorKind, ReportPattern};
use convoy_config::model::reply_table::Echoes;
use convoy_config::settings::Config;
use convoy_message::address::Address;
use convoy_message::learning::REFERENCE_FIELD;
use convoy_message::outcome::Stage;
use convoy_message::report::{
    self, Action, Complaint, DeliveryReport, ParsedReport, ReportKind, ReportText,
};
use convoy_message::signal::{Harm, is_objection};
use convoy_message::{Record, RecordType, ReportFields, status};
use convoy_secret::recipient_token;
use convoy_smtp::command::RcptTo;
use convoy_state::meta::directory::Directory;

use super::reception::Reception;

/// What to do with the message for one recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposition<'a> {
    /// Deliver it normally.
    Deliver,
    /// Forward it to these addresses, and also deliver it if `and_deliver` is set.
    Forward { to: &'a [String], and_deliver: bool },
    /// Discard it, because a processor has consumed it.
    Discard(ProcessorKind),
}

/// The result of report processing for one message: the parsed report and each recipient's
/// disposition.
#[derive(Debug)]
pub(crate) struct ProcessedReport<'a> {
    /// The dispositions in recipient order. The list ends at the last recipient that a processor
    /// handles; later recipients are delivered normally.
    dispositions: Vec<Disposition<'a>>,
    /// The parsed report, and the recipient address at which it arrived.
    found: Option<(ParsedReport, Address)>,
    /// The SMTP stage at which each recipient of a bounce failed, as far as the bounce says.
    stages: Vec<Stage>,
}

impl<'a> ProcessedReport<'a> {
    /// Parses `message` as a report if a processor handles any of its recipients.
    pub(crate) fn new(
        config: &'a Config,
        directory: &Directory,
        recipients: &[RcptTo],
        message: &[u8],
    ) -> Self {
        let (mut reading, mut ways, mut came_to) = (None, Vec::new(), None);
        let mut stages = Vec::new();
        let mut matcher = PatternMatcher::new(message);
        for (number, recipient) in recipients.iter().enumerate() {
            let address = &recipient.address;
            let is_return_path = directory.is_return_path(address);
            // A malformed address bounces, even if it matches a processor's local parts.
            if address.is_malformed() || config.processors.is_empty() && !is_return_path {
                continue;
            }
            let domain = address.domain_key();
            let processors: Vec<_> = config.processors.of(address.local(), &domain).collect();
            let built_in: &[Processor] =
                if is_return_path { Processor::of_return_path() } else { &[] };
            let Some(first) = processors.first().copied().or(built_in.first()) else { continue };
            let read = reading.get_or_insert_with(|| {
                let (parsed, parsed_stages) = report::read_with_stages(message);
                stages = parsed_stages;
                parsed
            });
            if yields_to_patterns(read)
                && let Some(found) =
                    processors.iter().copied().find_map(|one| matcher.try_processor(one))
            {
                *read = found;
                stages.clear();
            }
            // A built-in processor has nowhere to deliver a malformed report.
            let is_broken = matches!(*read, ParsedReport::Broken(..));
            let mut all = processors.into_iter().chain(built_in.iter().filter(|_| !is_broken));
            let matching = all.find(|one| Some(one.reads) == processor_kind(read));
            // Earlier recipients that no processor handles are delivered normally.
            ways.resize(number, Disposition::Deliver);
            ways.push(matching.map_or_else(|| unmatched(first), |one| matched(one, read)));
            // A report is logged once, however many recipients it has.
            came_to = came_to.or_else(|| matching.map(|_| address.clone()));
        }
        Self { dispositions: ways, found: reading.zip(came_to), stages }
    }

    /// The disposition of the recipient with this index.
    pub(crate) fn disposition(&self, number: usize) -> Disposition<'a> {
        self.dispositions.get(number).copied().unwrap_or(Disposition::Deliver)
    }

    /// Whether the message is discarded for every recipient. `recipients` is the number of
    /// recipients of the message.
    pub(crate) fn discards_all(&self, recipients: usize) -> bool {
        self.dispositions.len() == recipients
            && self.dispositions.iter().all(|way| matches!(way, Disposition::Discard(_)))
    }
}

/// Matches the processors' custom patterns against a message that is not a standard report. Tracks
/// the processors whose patterns have been tried, so that none is tried twice.
struct PatternMatcher<'a> {
    message: &'a [u8],
    words: OnceCell<ReportText<'a>>,
    tried: Vec<&'a Processor>,
}

impl<'a> PatternMatcher<'a> {
    const fn new(message: &'a [u8]) -> Self {
        Self { message, words: OnceCell::new(), tried: Vec::new() }
    }

    /// Applies a processor's custom patterns, unless they have been tried already.
    fn try_processor(&mut self, processor: &'a Processor) -> Option<ParsedReport> {
        let is_tried = self.tried.iter().any(|asked| std::ptr::eq(*asked, processor));
        if processor.patterns.is_empty() || is_tried {
            return None;
        }
        self.tried.push(processor);
        let words = self.words.get_or_init(|| ReportText::of(self.message));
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

/// Whether custom patterns are tried. The operator's pattern for a format is more reliable than the
/// general reading of free text.
fn yields_to_patterns(reading: &ParsedReport) -> bool {
    match reading {
        ParsedReport::Other | ParsedReport::Broken(..) => true,
        ParsedReport::Delivery(report) => report.format == report::FREE_TEXT,
        ParsedReport::Complaint(_) => false,
    }
}

/// The kind of processor that handles this kind of report.
const fn processor_kind(reading: &ParsedReport) -> Option<ProcessorKind> {
    match reading {
        ParsedReport::Delivery(_) | ParsedReport::Broken(ReportKind::Delivery, _) => {
            Some(ProcessorKind::Bounces)
        }
        ParsedReport::Complaint(_) | ParsedReport::Broken(ReportKind::Complaint, _) => {
            Some(ProcessorKind::Complaints)
        }
        ParsedReport::Other => None,
    }
}

/// The disposition of a report whose kind (bounce or complaint) is the one that the processor
/// handles. It never discards a malformed report, since no accounting row records that.
fn matched<'a>(processor: &'a Processor, reading: &ParsedReport) -> Disposition<'a> {
    let is_broken = matches!(reading, ParsedReport::Broken(..));
    match (is_broken, processor.forward_errors_to.as_slice()) {
        (true, []) => Disposition::Deliver,
        (true, to) => Disposition::Forward { to, and_deliver: false },
        (false, _) if processor.deliver_matched => Disposition::Deliver,
        (false, _) => Disposition::Discard(processor.reads),
    }
}

fn unmatched(processor: &Processor) -> Disposition<'_> {
    match (processor.forward_unmatched_to.as_slice(), processor.deliver_unmatched) {
        ([], true) => Disposition::Deliver,
        ([], false) => Disposition::Discard(processor.reads),
        (to, and_deliver) => Disposition::Forward { to, and_deliver },
    }
}

impl Reception<'_> {
    /// The accounting rows for the report found in a message.
    pub(crate) fn report_records(&self, helo: &str, reports: &ProcessedReport<'_>) -> Vec<Record> {
        let Some((reading, came_to)) = &reports.found else { return Vec::new() };
        let mut rows = match reading {
            ParsedReport::Delivery(report) => {
                self.dsn_records(helo, report, &reports.stages, came_to)
            }
            ParsedReport::Complaint(complaint) => self.complaint_records(complaint, came_to),
            ParsedReport::Broken(_, why) => {
                tracing::info!("{}: cannot parse the report sent to {came_to}: {why}", self.id);
                Vec::new()
            }
            ParsedReport::Other => Vec::new(),
        };
        // All mail from a return path has a token. The history must not attribute a report by its
        // Message-ID instead, which others can know or guess.
        if self.tenants.directory().is_return_path(came_to) {
            for (name, value) in rows.iter_mut().flat_map(|row| &mut row.headers) {
                if name.eq_ignore_ascii_case("Message-ID") {
                    value.clear();
                }
            }
        }
        rows
    }

    /// The accounting rows for a bounce or other DSN. The original sender is assumed to be the
    /// DSN's recipient, unless the DSN names one.
    fn dsn_records(
        &self,
        helo: &str,
        report: &DeliveryReport,
        stages: &[Stage],
        came_to: &Address,
    ) -> Vec<Record> {
        let known = Some(report.sender.clone()).filter(|sender| !sender.is_empty());
        let orig = known.unwrap_or_else(|| came_to.unquoted().into_owned());
        let token = token(&report.original);
        let encoded = report.original.verp_recipient(&orig).unwrap_or_default();
        let row = |(number, reported): (usize, &report::RecipientStatus)| {
            let kind = match reported.action {
                Action::Failed => RecordType::RemoteBounce,
                Action::Delayed | Action::Delivered | Action::Relayed | Action::Expanded => {
                    RecordType::RemoteStatus
                }
            };
            let mut row = self.row(kind, &report.original);
            let mut harm = None;
            row.rcpt.clone_from(&reported.recipient);
            if row.rcpt.is_empty() {
                row.rcpt.clone_from(&encoded);
            }
            row.orig.clone_from(&orig);
            row.orcpt.clone_from(&reported.original_recipient);
            reported.action.word().clone_into(&mut row.dsn_action);
            row.dsn_status = status::labelled(reported.status);
            row.dsn_diag.clone_from(&reported.diagnostic);
            row.dsn_mta.clone_from(&reported.mta);
            if matches!(reported.action, Action::Failed | Action::Delayed) {
                let said = format!("{};{}", reported.status, reported.diagnostic);
                let stage = stages.get(number).copied().unwrap_or(Stage::Recipient);
                let is_shared = report.recipients.len() > 1;
                let stage = stage.for_recipient(&reported.diagnostic, &orig, &row.rcpt, is_shared);
                let echoes = Echoes::default().with_addresses([&orig, &row.rcpt]);
                let category = self.config.bounce_category_for(&said, stage, &echoes);
                category.clone_into(&mut row.bounce_cat);
                if reported.action == Action::Failed && !token.is_empty() {
                    harm = self.config.harm_of(&said, stage, &echoes);
                }
            }
            "smtp".clone_into(&mut row.src_type);
            row.src_mta = format!("{helo} ({})", self.client);
            row.env_id.clone_from(&report.envid);
            row.report = Some(Box::new(ReportFields {
                format: report.format.clone().into_owned(),
                reporting_mta: report.reporting_mta.clone(),
                token: token.clone(),
                harm,
                ..ReportFields::default()
            }));
            row
        };
        report.recipients.iter().enumerate().map(row).collect()
    }

    /// The accounting rows for a complaint: one per recipient, or a single row if the provider
    /// redacted the recipients.
    fn complaint_records(&self, complaint: &Complaint, came_to: &Address) -> Vec<Record> {
        let token = token(&complaint.original);
        let mut row = self.row(RecordType::FeedbackLoop, &complaint.original);
        row.orig.clone_from(&complaint.sender);
        if row.orig.is_empty() {
            row.orig = came_to.unquoted().into_owned();
        }
        row.rcpt = complaint.original.verp_recipient(&row.orig).unwrap_or_default();
        row.env_id.clone_from(&complaint.envid);
        row.dlv_source_ip.clone_from(&complaint.source_ip);
        row.rcv_destination_ip = self.local.to_string();
        let names = self.config.accounting_report_fields().iter();
        let objects = is_objection(&complaint.feedback_type);
        row.report = Some(Box::new(ReportFields {
            format: complaint.format.clone().into_owned(),
            reporting_mta: complaint.reporting_mta.clone(),
            feedback_type: complaint.feedback_type.clone(),
            user_agent: complaint.user_agent.clone(),
            reported_domain: complaint.reported_domain.clone(),
            fields: names.map(|name| (name.clone(), complaint.field(name))).collect(),
            token,
            harm: objects.then_some(Harm::Complaint),
        }));
        if complaint.recipients.is_empty() {
            return vec![row];
        }
        let to = |rcpt: &String| Record { rcpt: rcpt.clone(), ..row.clone() };
        complaint.recipients.iter().map(to).collect()
    }

    /// Creates a row with the known details of the original message.
    fn row(&self, kind: RecordType, original: &report::OriginalHeader) -> Record {
        let is_unlogged = !self.config.wants_records(kind);
        let mut headers = original.values(self.config.accounting_headers(kind));
        // This header leads to the original message, and shows that a complaint is repeated.
        headers.extend(original.values(&["Message-ID".to_owned()]));
        for (_, value) in &mut headers {
            *value = recipient_token::mask(value).into_owned();
        }
        Record {
            message: Some(self.id),
            headers,
            is_unlogged,
            from_domain: original.author_domain(),
            ..Record::new(kind, self.at)
        }
    }
}

/// The token in the header that a report returns; empty if there is none.
fn token(original: &report::OriginalHeader) -> String {
    let found = original.values(&[REFERENCE_FIELD.to_owned()]).pop();
    found.map(|(_, value)| value.replace(' ', "")).unwrap_or_default()
}

#[cfg(test)]
mod tests;
