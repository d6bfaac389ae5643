//! Frozen copies of the envelope and the accounting record, as they were released. They keep the
//! stable Rust API unchanged while the current types gain fields.

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::learning::Learned;
use convoy_message::priority::Given;
use convoy_message::signal::Signal;
use convoy_message::{
    BodyType, MessageDkimOptions, Notify, Origin, Outcome, RecordType, ReportFields, RequireTls,
    Ret, Schedule,
};

use super::convert::all;
use crate::codec::{priority, sent_copy};

frozen! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    Envelope for convoy_message::Envelope {
        id: MessageId,
        received_at: Timestamp,
        sender: ReversePath,
        recipients: Vec<Recipient> [all, all],
        size_bytes: u64,
        body_type: BodyType,
        smtputf8: bool,
        ret: Option<Ret>,
        envid: Option<String>,
        job: Option<String>,
        vmta_pool: Option<String>,
        origin: Origin,
        suppress_dsn: bool,
        require_tls: RequireTls,
        dkim: Option<Box<MessageDkimOptions>>,
        names_vmta: bool,
        dated_when_sent: bool,
        schedule: Option<Box<Schedule>>,
        tenant: Option<String>,
        transactional: bool,
        hold_reason: Option<String>,
    } + added { from_domain, tenant_created_ms, is_imported }

    #[derive(Clone, Debug, PartialEq, Eq)]
    Recipient for convoy_message::Recipient {
        address: Address,
        notify: Notify,
        orcpt: Option<String>,
        queue: QueueName,
        priority: Option<u8> [priority_byte, given_priority],
    } + added { is_archive }

    #[derive(Clone, Debug, PartialEq, Eq)]
    Record for convoy_message::Record {
        kind: RecordType,
        logged_at: Timestamp,
        queued_at: Option<Timestamp>,
        first_attempt_at: Option<Timestamp>,
        message: Option<MessageId>,
        orig: String,
        rcpt: String,
        orcpt: String,
        dsn_action: String,
        dsn_status: String,
        dsn_diag: String,
        dsn_mta: String,
        bounce_cat: String,
        src_type: String,
        src_mta: String,
        dlv_type: String,
        dlv_source_ip: String,
        dlv_destination_ip: String,
        dlv_esmtp_available: String,
        dlv_size: Option<u64>,
        vmta: String,
        job_id: String,
        tenant: String,
        env_id: String,
        queue: String,
        vmta_pool: String,
        rcv_source_ip: String,
        rcv_destination_ip: String,
        rcv_smtp_user: String,
        rcv_tls_protocol: String,
        rcv_tls_cipher: String,
        dlv_tls_protocol: String,
        dlv_tls_cipher: String,
        dlv_tls_verdict: String,
        dlv_tls_policy: String,
        dlv_tls_group: String,
        dmarc_alignment: String,
        possible_duplicate: bool,
        headers: Vec<(String, String)>,
        report: Option<Box<ReportFields>>,
        learned: Option<Box<Learned>>,
        signal: Option<Signal>,
        is_unlogged: bool,
    } + added {
        sent_copy, from_domain, tenant_created_ms, transactional, reply_cause, reply_scope,
        is_archive, reason
    } by [sent_copy::into_headers, sent_copy::out_of_headers]
}

fn priority_byte(given: Option<Given>) -> Option<u8> {
    given.map(priority::to_byte)
}

fn given_priority(byte: Option<u8>) -> Option<Given> {
    byte.map(priority::from_byte)
}

impl Envelope {
    /// See [`convoy_message::Envelope::new`].
    #[must_use]
    pub const fn new(
        id: MessageId,
        received_at: Timestamp,
        sender: ReversePath,
        recipients: Vec<Recipient>,
    ) -> Self {
        Self {
            id,
            received_at,
            sender,
            recipients,
            size_bytes: 0,
            body_type: BodyType::SevenBit,
            smtputf8: false,
            ret: None,
            envid: None,
            job: None,
            vmta_pool: None,
            origin: Origin::Internal,
            suppress_dsn: false,
            require_tls: RequireTls::Unasked,
            dkim: None,
            names_vmta: false,
            dated_when_sent: false,
            schedule: None,
            tenant: None,
            transactional: false,
            hold_reason: None,
        }
    }

    /// The successor with only these recipients, and without the options for sending. A call for
    /// each recipient of a message thus does not copy all of them each time.
    pub(super) fn outline(&self, recipients: Vec<Recipient>) -> convoy_message::Envelope {
        let outline = Self {
            envid: self.envid.clone(),
            job: self.job.clone(),
            vmta_pool: self.vmta_pool.clone(),
            origin: self.origin.clone(),
            tenant: self.tenant.clone(),
            ..Self::new(self.id, self.received_at, self.sender.clone(), recipients)
        };
        outline.into()
    }
}

impl Record {
    /// See [`convoy_message::Record::new`].
    #[must_use]
    pub fn new(kind: RecordType, logged_at: Timestamp) -> Self {
        convoy_message::Record::new(kind, logged_at).into()
    }

    /// See [`convoy_message::Record::of`].
    ///
    /// # Panics
    ///
    /// Panics if the envelope has no recipient with index `number`.
    #[must_use]
    pub fn of(kind: RecordType, logged_at: Timestamp, envelope: &Envelope, number: usize) -> Self {
        let outline = envelope.outline(vec![envelope.recipients[number].clone()]);
        convoy_message::Record::of(kind, logged_at, &outline, 0).into()
    }

    /// See [`convoy_message::Record::set_outcome`].
    pub fn set_outcome(&mut self, outcome: &Outcome) {
        let mut record = convoy_message::Record::from(self.clone());
        record.set_outcome(outcome);
        *self = record.into();
    }
}
