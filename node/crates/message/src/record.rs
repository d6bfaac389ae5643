//! The accounting record, which holds every value that an accounting file can show for one event.
//!
//! The component that proposes the queue change to Raft builds the record: ingress for receptions,
//! delivery for outcomes. The record travels in the Raft log entry for that change, and the
//! accounting collector formats it for each accounting file.

use std::net::Ipv4Addr;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;

use crate::annotation::SentCopy;
use crate::envelope::{Envelope, Origin, TlsInfo};
use crate::learning::Learned;
use crate::outcome::{Class, Outcome};
use crate::reason::Reason;
use crate::signal::{Harm, Signal};
use crate::status;

/// The kind of event, `type` in an accounting file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordType {
    /// `d`: delivered, discarded or written to a file.
    Delivery,
    /// `b`: bounced here, expired, or deleted by an administrator.
    Bounce,
    /// `t`: a transient failure of one recipient.
    Transient,
    /// `tq`: a transient failure of a whole queue (connection, greeting, DNS).
    TransientQueue,
    /// `r`: received.
    Receipt,
    /// `rb`: an asynchronous bounce, received by mail.
    RemoteBounce,
    /// `rs`: any other delivery status received by mail.
    RemoteStatus,
    /// `f`: a feedback loop report.
    FeedbackLoop,
}

impl RecordType {
    /// All record types, in the order in which the reference lists them.
    pub const ALL: [Self; 8] = [
        Self::Delivery,
        Self::Bounce,
        Self::Transient,
        Self::TransientQueue,
        Self::Receipt,
        Self::RemoteBounce,
        Self::RemoteStatus,
        Self::FeedbackLoop,
    ];

    /// The value of the `type` column.
    #[must_use]
    pub const fn short(self) -> &'static str {
        match self {
            Self::Delivery => "d",
            Self::Bounce => "b",
            Self::Transient => "t",
            Self::TransientQueue => "tq",
            Self::Receipt => "r",
            Self::RemoteBounce => "rb",
            Self::RemoteStatus => "rs",
            Self::FeedbackLoop => "f",
        }
    }

    /// The long name that configurations may use.
    #[must_use]
    pub const fn long(self) -> &'static str {
        match self {
            Self::Delivery => "delivery",
            Self::Bounce => "bounce",
            Self::Transient => "transient",
            Self::TransientQueue => "transient-queue",
            Self::Receipt => "receipt",
            Self::RemoteBounce => "remote-bounce",
            Self::RemoteStatus => "remote-status",
            Self::FeedbackLoop => "feedback-loop",
        }
    }

    /// Parses a short or long name, or one of the aliases in PowerMTA's manual, ignoring case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let names =
            Self::ALL.into_iter().flat_map(|kind| [(kind.short(), kind), (kind.long(), kind)]);
        let further =
            [("bounced", Self::Bounce), ("received", Self::Receipt), ("fbl", Self::FeedbackLoop)];
        let found = names.chain(further).find(|(known, _)| name.eq_ignore_ascii_case(known));
        found.map(|(_, kind)| kind)
    }
}

/// One accounting event. Fields that do not apply are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Kind of event.
    pub kind: RecordType,
    /// `timeLogged`.
    pub logged_at: Timestamp,
    /// `timeQueued`.
    pub queued_at: Option<Timestamp>,
    /// `timeFirstAttempt`.
    pub first_attempt_at: Option<Timestamp>,
    /// The message id, for logs and `mtactl`. It is not a column.
    pub message: Option<MessageId>,
    /// `orig`.
    pub orig: String,
    /// `rcpt`.
    pub rcpt: String,
    /// `orcpt`.
    pub orcpt: String,
    /// `dsnAction`.
    pub dsn_action: String,
    /// `dsnStatus`, text in parentheses included.
    pub dsn_status: String,
    /// `dsnDiag`.
    pub dsn_diag: String,
    /// `dsnMta`.
    pub dsn_mta: String,
    /// `bounceCat`.
    pub bounce_cat: String,
    /// `srcType`.
    pub src_type: String,
    /// `srcMta`.
    pub src_mta: String,
    /// `dlvType`.
    pub dlv_type: String,
    /// `dlvSourceIp`.
    pub dlv_source_ip: String,
    /// `dlvDestinationIp`.
    pub dlv_destination_ip: String,
    /// `dlvEsmtpAvailable`, comma separated.
    pub dlv_esmtp_available: String,
    /// `dlvSize` in bytes.
    pub dlv_size: Option<u64>,
    /// `vmta`.
    pub vmta: String,
    /// `jobId`.
    pub job_id: String,
    /// `tenant`.
    pub tenant: String,
    /// `envId`.
    pub env_id: String,
    /// `queue`.
    pub queue: String,
    /// `vmtaPool`.
    pub vmta_pool: String,
    /// `rcvSourceIp`.
    pub rcv_source_ip: String,
    /// `rcvDestinationIp`, and `repSourceIp` of complaints.
    pub rcv_destination_ip: String,
    /// `rcvSmtpUser`.
    pub rcv_smtp_user: String,
    /// `rcvTlsProtocol`.
    pub rcv_tls_protocol: String,
    /// `rcvTlsCipher`.
    pub rcv_tls_cipher: String,
    /// `dlvTlsProtocol`.
    pub dlv_tls_protocol: String,
    /// `dlvTlsCipher`.
    pub dlv_tls_cipher: String,
    /// `dlvTlsVerdict`.
    pub dlv_tls_verdict: String,
    /// `dlvTlsPolicy`.
    pub dlv_tls_policy: String,
    /// `dlvTlsGroup`.
    pub dlv_tls_group: String,
    /// `dmarcAlignment`.
    pub dmarc_alignment: String,
    /// `possibleDuplicate`: an earlier delivery attempt for this recipient had an unknown result,
    /// so the recipient may get the message twice. The queue sets this flag when it applies the
    /// delivery result.
    pub possible_duplicate: bool,
    /// `header_X`: pairs of header name (as spelled in the configuration, without the prefix) and
    /// value. Only headers that an accounting file requests are included.
    pub headers: Vec<(String, String)>,
    /// Extra fields for rows that come from an inbound bounce or complaint.
    pub report: Option<Box<ReportFields>>,
    /// The entry that the event adds to a suppression list.
    pub learned: Option<Box<Learned>>,
    /// What circuit breakers count of the event.
    pub signal: Option<Signal>,
    /// The copy that a report or an unsubscribe is about, if a valid token has named one.
    pub sent_copy: Option<Box<SentCopy>>,
    /// Whether the row exists only for `learned`, `signal`, the message history or the table of
    /// outcomes, and is not written to accounting files.
    pub is_unlogged: bool,
    /// As in the recipient.
    pub is_archive: bool,
    /// As in the envelope. This field and the following ones are for the table of outcomes.
    pub from_domain: String,
    /// As in the envelope.
    pub tenant_created_ms: u64,
    /// As in the envelope.
    pub transactional: bool,
    /// The cause of the failure of an attempt at a remote host.
    pub reply_cause: String,
    /// Whose mail that failure is about, if its reply says so.
    pub reply_scope: String,
    /// Convoy's reason for the outcome.
    pub reason: Option<Reason>,
}

/// The accounting fields that only inbound bounces and complaints have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportFields {
    /// `format`: the format of the report.
    pub format: String,
    /// `dsnReportingMta` and `reportingMta`.
    pub reporting_mta: String,
    /// `feedbackType`.
    pub feedback_type: String,
    /// `userAgent`.
    pub user_agent: String,
    /// `reportedDomain`.
    pub reported_domain: String,
    /// `arf_X`: pairs of ARF field name (as spelled in the configuration, without the prefix) and
    /// value.
    pub fields: Vec<(String, String)>,
    /// The unverified token in the returned header; may be empty. It is not stored.
    pub token: String,
    /// What the report, if genuine, tells suppression lists and circuit breakers. It is not stored.
    pub harm: Option<Harm>,
}

impl Record {
    /// A record of `kind` with every other field empty.
    #[must_use]
    pub fn new(kind: RecordType, logged_at: Timestamp) -> Self {
        Self {
            kind,
            logged_at,
            queued_at: None,
            first_attempt_at: None,
            message: None,
            orig: String::new(),
            rcpt: String::new(),
            orcpt: String::new(),
            dsn_action: String::new(),
            dsn_status: String::new(),
            dsn_diag: String::new(),
            dsn_mta: String::new(),
            bounce_cat: String::new(),
            src_type: String::new(),
            src_mta: String::new(),
            dlv_type: String::new(),
            dlv_source_ip: String::new(),
            dlv_destination_ip: String::new(),
            dlv_esmtp_available: String::new(),
            dlv_size: None,
            vmta: String::new(),
            job_id: String::new(),
            tenant: String::new(),
            env_id: String::new(),
            queue: String::new(),
            vmta_pool: String::new(),
            rcv_source_ip: String::new(),
            rcv_destination_ip: String::new(),
            rcv_smtp_user: String::new(),
            rcv_tls_protocol: String::new(),
            rcv_tls_cipher: String::new(),
            dlv_tls_protocol: String::new(),
            dlv_tls_cipher: String::new(),
            dlv_tls_verdict: String::new(),
            dlv_tls_policy: String::new(),
            dlv_tls_group: String::new(),
            dmarc_alignment: String::new(),
            possible_duplicate: false,
            headers: Vec::new(),
            report: None,
            learned: None,
            signal: None,
            sent_copy: None,
            is_unlogged: false,
            is_archive: false,
            from_domain: String::new(),
            tenant_created_ms: 0,
            transactional: false,
            reply_cause: String::new(),
            reply_scope: String::new(),
            reason: None,
        }
    }

    /// Creates a record of `kind` for one recipient and fills in all fields that come from the
    /// envelope.
    ///
    /// # Panics
    ///
    /// Panics if the envelope has no recipient with index `number`.
    #[must_use]
    pub fn of(kind: RecordType, logged_at: Timestamp, envelope: &Envelope, number: usize) -> Self {
        let recipient = &envelope.recipients[number];
        let mut record = Self {
            queued_at: Some(envelope.received_at),
            message: Some(envelope.id),
            orig: envelope.sender.to_string(),
            rcpt: recipient.address.to_string(),
            orcpt: recipient.orcpt.clone().unwrap_or_default(),
            vmta: recipient.queue.vmta.clone(),
            job_id: envelope.job.clone().unwrap_or_default(),
            tenant: envelope.owner_of(recipient).unwrap_or_default().to_owned(),
            is_archive: recipient.is_archive,
            env_id: envelope.envid.clone().unwrap_or_default(),
            queue: [&recipient.queue.domain, "/", &recipient.queue.vmta].concat(),
            vmta_pool: envelope.vmta_pool.clone().unwrap_or_default(),
            from_domain: envelope.from_domain.clone(),
            tenant_created_ms: if recipient.is_archive { 0 } else { envelope.tenant_created_ms },
            transactional: envelope.transactional,
            ..Self::new(kind, logged_at)
        };
        match &envelope.origin {
            Origin::Smtp { helo, client, local, user, tls } => {
                record.src_type = "smtp".to_owned();
                record.rcv_source_ip = client.to_string();
                record.src_mta = [helo, " (", &record.rcv_source_ip, ")"].concat();
                record.rcv_destination_ip = local.to_string();
                record.rcv_smtp_user = user.clone().unwrap_or_default();
                record.set_received_tls(tls.as_ref());
            }
            Origin::Api { client, local, tls, .. } => {
                record.src_type = "api".to_owned();
                record.rcv_source_ip = client.to_string();
                record.src_mta = ["http (", &record.rcv_source_ip, ")"].concat();
                record.rcv_destination_ip = local.to_string();
                record.set_received_tls(tls.as_ref());
            }
            // PowerMTA has only two source types, so everything other than SMTP is `api`.
            Origin::Pickup { host } => {
                record.src_type = "api".to_owned();
                record.src_mta = format!("{host} ({})", Ipv4Addr::LOCALHOST);
            }
            Origin::Internal => record.src_type = "api".to_owned(),
        }
        record
    }

    fn set_received_tls(&mut self, tls: Option<&TlsInfo>) {
        if let Some(tls) = tls {
            self.rcv_tls_protocol.clone_from(&tls.protocol);
            self.rcv_tls_cipher.clone_from(&tls.cipher);
        }
    }

    /// Fills in the result columns: `dsnAction`, `dsnStatus`, `dsnDiag` and `dsnMta`.
    pub fn set_outcome(&mut self, outcome: &Outcome) {
        self.dsn_action = match outcome.class {
            Class::Delivered => "relayed",
            Class::Bounced => "failed",
            Class::Deferred => "delayed",
        }
        .to_owned();
        self.dsn_status = status::labelled(outcome.status);
        self.dsn_diag = outcome.diagnostic();
        self.dsn_mta.clone_from(&outcome.mta);
    }
}

impl SentCopy {
    /// The record of an unsubscribe by this copy's link. It is the only kind of receipt record that
    /// names a copy, and no accounting file shows it.
    #[must_use]
    pub fn unsubscribe(self, tenant: &str, at: Timestamp) -> Record {
        Record {
            tenant: tenant.to_owned(),
            rcpt: self.recipient.clone(),
            sent_copy: Some(Box::new(self)),
            is_unlogged: true,
            ..Record::new(RecordType::Receipt, at)
        }
    }
}
