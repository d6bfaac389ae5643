//! Builds a queue submission from a received message: adds trace fields, processes Convoy's control
//! headers, assigns each recipient a queue, and creates the receipt accounting rows.

mod alias;
pub(crate) mod annotation;
pub(crate) mod dedup;
mod header_edits;
mod header_options;
mod job_header;
mod logged;
mod msys_api;
mod priority;
pub(crate) mod pseudo_queues;
mod reception;
mod report_processor;
pub(crate) mod sharing;
pub(crate) mod suppression;
pub(crate) mod warm_up;

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use convoy_base::fair_share::Party;
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_config::model::pattern_list::PatternListInput;
use convoy_config::model::pseudo_queues::PseudoQueue;
use convoy_config::settings::{AddDate, DsnReturn, SourceSettings};
use convoy_mailauth::auth_results;
use convoy_message::address::{Address, ReversePath};
use convoy_message::annotation::Annotation;
use convoy_message::header_repair::{Repair, repair};
use convoy_message::headers::Headers;
use convoy_message::received::{self, Protocol, ReceivedInfo};
use convoy_message::schedule::Timing;
use convoy_message::{
    Envelope, Notify, Origin, Recipient, Record, RecordType, RequireTls, Ret, Schedule, TlsInfo,
    bare_names, from_field, hops,
};
use convoy_smtp::command::RcptTo;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{HEADROOM_BYTES, Incoming, MAX_HEADER_BYTES, Tls};
use convoy_state::model::Submission;
use convoy_state::partition::tenants::Volume;
use convoy_state::sharing::BodyOwner;
use futures_util::future::BoxFuture;

use self::alias::expand_aliases;
use self::header_edits::{adds_date, complete, dropped_fields};
use self::header_options::{dkim_options, require_tls};
use self::msys_api::MsysApi;
pub(crate) use self::reception::{Reception, SubmitChannel};
use self::report_processor::{Disposition, ProcessedReport};
use crate::admission::workers::Workers;
use crate::filter::{Amendments, SmtpDetails};
use crate::qualify::{qualify_address, with_domain};
use crate::tenants::rules;
use crate::vmta::{self, PoolRoundRobin, Selection, VmtaChoice};

/// Maximum characters in a job id or envelope id.
const MAX_ID_CHARS: usize = 255;

/// Capacity reserved for the header fields that are added to most messages.
const ADDED_BYTES: usize = 512;

/// Maximum bytes of a header field that a `<pattern-list>` matches against.
const MAX_MATCHED_BYTES: usize = 16 * 1024;

/// The submission channel, the addresses of the connection and the submitter.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    pub(crate) channel: SubmitChannel,
    pub(crate) client: IpAddr,
    /// The address that the client connected to.
    pub(crate) local: IpAddr,
    /// The submitter, whose messages may share stored text.
    pub(crate) owner: BodyOwner,
    pub(crate) request: RequestOptions,
}

/// What a client's credential, and its session or request, say about its messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestOptions {
    pub(crate) tenant: Option<Arc<str>>,
    pub(crate) transactional: bool,
    pub(crate) timing: Timing,
    /// The name of the request's API key, if that is a key object.
    pub(crate) api_key: Option<String>,
    /// The id that the request's idempotency key gives its first message.
    pub(crate) keyed_id: Option<MessageId>,
    /// Builds the messages of a batch, in place of the batch's parts.
    pub(crate) personaliser: Option<Arc<dyn Personalise>>,
    /// What the request attaches to the events of its messages.
    pub(crate) annotations: Option<Arc<annotation::RequestAnnotations>>,
    /// What milters learn about an SMTP session.
    pub(crate) session: Option<Arc<SmtpDetails>>,
}

/// Builds each recipient's message of a batch that has templates.
pub(crate) trait Personalise: Debug + Send + Sync {
    /// Replaces the text of `incoming` with the message of the recipient with this number, which is
    /// built on a blocking thread in the party's turn. Unless `is_whole`, only its header is valid.
    fn personalise<'a>(
        self: Arc<Self>,
        turn: (&'a Workers, &'a Party),
        number_and_is_whole: (usize, bool),
        incoming: &'a mut Incoming,
    ) -> BoxFuture<'a, Result<Personalised, Reply>>;

    /// The text that the messages have in common.
    fn common_text(&self) -> &Bytes;
}

/// The size of a recipient's whole message, and the pieces of the common text in it.
pub(crate) struct Personalised {
    pub(crate) size_bytes: u64,
    pub(crate) copied: Vec<convoy_smtp::merge::CopiedText>,
}

/// Per-message options that the client sets through merge variables or header fields.
struct MessageOptions {
    tenant: Option<String>,
    choice: VmtaChoice,
    job: Option<String>,
    envid: Option<String>,
    schedule: Option<Box<Schedule>>,
    timing: Timing,
    transactional: bool,
    annotation: Annotation,
}

impl Reception<'_> {
    /// Builds the submission.
    ///
    /// # Errors
    ///
    /// Returns the rejection reply if the message is not acceptable.
    pub(crate) fn compose(&self, incoming: Incoming) -> Result<Submission, Reply> {
        self.compose_amended(incoming, None)
    }

    /// Like [`Self::compose`], for a submission that is only looked at.
    pub(crate) fn draft(&self, incoming: Incoming) -> Result<Submission, Reply> {
        Reception { round_robin: &PoolRoundRobin::detached(), ..*self }.compose(incoming)
    }

    /// Like [`Self::compose`], with what the content filters have decided about the draft.
    pub(crate) fn compose_amended(
        &self,
        mut incoming: Incoming,
        amendments: Option<&Amendments>,
    ) -> Result<Submission, Reply> {
        self.qualify_address(&mut incoming);
        if let Some(body) = self.with_corrected_header(&incoming) {
            incoming.body = body;
        }
        let settings = &incoming.settings;
        let text = &incoming.body[HEADROOM_BYTES..];
        let headers = header(text)?;
        let mut wishes = self.message_options(&incoming, &headers)?;
        // Expand aliases only now, because pattern lists that select a virtual MTA match the
        // original recipients.
        expand_aliases(self.config, &mut incoming.recipients);
        let shown = logged::of_receipt(self.config, &headers);
        let timing = wishes.timing;
        let dates_when_sent = settings.dates_when_sent || timing.is_later(self.at);
        let mut section =
            self.header_section(&incoming, &headers, wishes.job.as_deref(), dates_when_sent);
        if let Some(amendments) = amendments {
            section = header_edits::amend(section, amendments, &incoming.settings);
            wishes.choice = amendments.vmta.clone().unwrap_or(wishes.choice);
        }
        let body_offset = HEADROOM_BYTES + headers.body_offset();
        let (directory, named) = (self.tenants.directory(), client_recipients(&incoming));
        let reports = ProcessedReport::new(self.config, directory, named, text);

        let mut annotation = std::mem::take(&mut wishes.annotation);
        // Beside a tenant's recipients, the history knows the copy by its lack of a tenant.
        let is_named = incoming.choices.is_copy || !self.is_archived(&incoming);
        if let Some(copy) = self.added_recipient(&incoming).filter(|_| is_named) {
            annotation.copy = self.resolve_postmaster(&copy.address).to_string();
        }
        let mut envelope = self.envelope(&incoming, wishes, &reports);
        section = self.without_unprocessed(section, settings, &envelope);
        let submitted = incoming.choices.sender.as_ref().unwrap_or(&incoming.mail.path);
        if *submitted != envelope.sender {
            annotation.submitted_sender = submitted.to_string();
        }
        pseudo_queues::refuse_if_garbled(&incoming, &mut envelope);
        envelope.hold_reason = amendments.and_then(|all| all.hold_reason.clone());
        logged::check(self.config, &shown, &section, envelope.recipients.len())?;
        self.prioritise(&incoming, &headers, &mut envelope);
        envelope.require_tls = require_tls(incoming.mail.require_tls, &headers);
        envelope.dkim = dkim_options(settings, &headers).map(Box::new);
        envelope.dated_when_sent = dates_when_sent && adds_date(settings, &headers);
        self.apply_timing(timing, &mut envelope);
        let reported = self.report_records(&incoming.greeting.name, &reports);
        // If a bounce or FBL processor discards the message for all recipients and there is no
        // `bcc` copy, the body is never delivered, so only the header is stored.
        let body = if reports.discards_all(incoming.recipients.len()) && settings.bcc.is_none() {
            Bytes::from(section)
        } else {
            replace_header(incoming.body, body_offset, &section)
        };
        envelope.size_bytes = body.len() as u64;
        let mut records = self.records(&envelope, &shown);
        records.extend(reported);
        // Apply the suppression lists last, because that moves recipients to a pseudo-queue. The
        // receipt rows, which are already built, thus show the recipients' regular queues.
        self.suppress(&incoming.settings, &mut envelope);
        let mut submission = Submission { records, ..Submission::new(envelope, body) };
        submission.annotate(annotation);
        Ok(submission)
    }

    /// Checks whether the message is acceptable. Only its header is needed.
    ///
    /// # Errors
    ///
    /// See [`Self::compose`].
    pub(crate) fn check(&self, incoming: &Incoming) -> Result<(), Reply> {
        let repaired = self.with_corrected_header(incoming);
        let headers = header(&repaired.as_ref().unwrap_or(&incoming.body)[HEADROOM_BYTES..])?;
        self.message_options(incoming, &headers).map(drop)
    }

    /// The volume that a message of `size_bytes` has once it is composed, given only its header.
    ///
    /// # Errors
    ///
    /// See [`Self::compose`].
    pub(crate) fn measure(&self, header: Incoming, size_bytes: u64) -> Result<Volume, Reply> {
        let rest = size_bytes.saturating_sub((header.body.len() - HEADROOM_BYTES) as u64);
        let mut envelope = self.draft(header)?.envelope;
        envelope.size_bytes += rest;
        Ok(crate::tenants::volume_of(&envelope))
    }

    /// Finds the message's tenant, and applies its rules for senders and virtual MTAs.
    fn apply_tenant(
        &self,
        incoming: &Incoming,
        headers: &Headers<'_>,
        selection: Selection,
    ) -> Result<(Option<String>, VmtaChoice), Reply> {
        let Some(entry) = self.tenants.find(self.tenant, &incoming.settings)? else {
            return Ok((None, selection.choice));
        };
        let tenant = &entry.value;
        let choice = self
            .tenants
            .check_sender(tenant, self.config, &incoming.settings, sender(incoming))
            .and_then(|()| rules::check_authors(self.tenants.directory(), tenant, headers))
            .and_then(|()| rules::route(self.config, self.tenants.directory(), tenant, selection))
            .map_err(|refusal| self.tenants.refusals.reply(refusal))?;
        Ok((Some(tenant.name.clone()), choice))
    }

    fn message_options(
        &self,
        incoming: &Incoming,
        headers: &Headers<'_>,
    ) -> Result<MessageOptions, Reply> {
        let (settings, choices) = (&*incoming.settings, &incoming.choices);
        if hops::count(headers) > u64::from(settings.max_message_hops) {
            return Err(Reply::new(554, 4, 6, "too many hops, mail loop suspected"));
        }
        let MsysApi { transactional, campaign_id, annotation, times, pool, refusal, .. } =
            self.msys_api(incoming, headers);
        let is_barred = pool.is_some() && !settings.process_x_virtual_mta;
        if let Some(why) = refusal
            .or_else(|| is_barred.then(|| "ip_pool needs process-x-virtual-mta yes".to_owned()))
        {
            return Err(Reply::new(554, 6, 0, format!("X-MSYS-API: {why}")));
        }
        let transactional = transactional.unwrap_or(self.transactional);
        let header = headers.get("x-virtual-mta").or(pool);
        let selection = match &choices.vmta {
            Some(name) => vmta::named(self.config, settings, name)?,
            None => {
                let selected = || self.select_by_pattern(incoming, headers);
                vmta::choose(self.config, settings, header.as_deref(), selected, self.local)?
            }
        };
        let (tenant, choice) = self.apply_tenant(incoming, headers, selection)?;
        let named = || settings.jobid_header.as_deref().and_then(|name| headers.get(name));
        let job = settings.process_x_job.then(|| headers.get("x-job")).flatten().or_else(named);
        let envid = settings.process_x_envid.then(|| headers.get("x-envid")).flatten();
        let job = choices.job.clone().or_else(|| job.or(campaign_id).and_then(sanitize_id));
        let job = job.map(|job| with_prefix(settings, incoming.user.as_deref(), job));
        let envid = choices.envid.clone().or_else(|| envid.and_then(sanitize_id));
        let schedule = pseudo_queues::schedule(settings, choices.schedule.as_deref(), headers)?;
        let timing = self.timing_of(times, schedule.is_some())?;
        Ok(MessageOptions {
            tenant,
            choice,
            job,
            envid,
            schedule,
            timing,
            transactional,
            annotation,
        })
    }

    /// The options in `X-MSYS-API`. Those of a client that can only send inbound mail are not read,
    /// and a request has its own.
    fn msys_api(&self, incoming: &Incoming, headers: &Headers<'_>) -> MsysApi {
        if !self.config.esp.processes_msys_api
            || !self.is_trusted(incoming)
            || self.channel == SubmitChannel::Api
        {
            return MsysApi::default();
        }
        let found = MsysApi::of(headers);
        found.log_ignored(self.client, incoming.user.as_deref());
        found
    }

    /// The virtual MTA or pool that the source's `<pattern-list>` selects.
    fn select_by_pattern(&self, incoming: &Incoming, headers: &Headers<'_>) -> Option<&str> {
        incoming.settings.pattern_list.as_ref()?;
        let text = |name: &str| matched_text(headers, name);
        let recipients: Vec<String> =
            incoming.recipients.iter().map(|rcpt| rcpt.address.to_string()).collect();
        let sender = incoming.choices.sender.as_ref().unwrap_or(&incoming.mail.path).to_string();
        let letter = PatternListInput { sender: &sender, recipients: &recipients, header: &text };
        self.config.selected_by(&incoming.settings, &letter)
    }

    /// Builds the header section with which the message is queued, trace fields first.
    fn header_section(
        &self,
        incoming: &Incoming,
        headers: &Headers<'_>,
        job: Option<&str>,
        dates_when_sent: bool,
    ) -> Vec<u8> {
        let settings = &incoming.settings;
        let host = &self.config.server.host_name;
        let mut section = Vec::with_capacity(headers.section().len() + ADDED_BYTES);
        if let Some(findings) = self.findings {
            section.extend_from_slice(findings.fields(host).as_bytes());
        }
        if settings.add_received_header {
            section.extend_from_slice(self.received(incoming).as_bytes());
        }
        section.extend_from_slice(self.hop_count(incoming, headers).as_bytes());
        let mut dropped = dropped_fields(settings);
        if settings.add_message_id_header {
            let own = || Some(format!("<{}@{host}>", self.id));
            section.extend(complete("Message-Id", own, headers, &mut dropped).bytes());
        }
        if settings.add_date_header != AddDate::No {
            let own = || (!dates_when_sent).then(|| received::date(self.at));
            section.extend(complete("Date", own, headers, &mut dropped).bytes());
        }
        dropped.extend(self.config.esp.processes_msys_api.then_some(msys_api::FIELD));
        if let Some(field) = job_header::replacement(settings, headers, job) {
            section.extend_from_slice(field.as_bytes());
            dropped.push("x-job");
        }
        let added = !section.is_empty();
        let mut kept = self.rewrite_from(settings, headers.without(&dropped));
        if let Some(findings) = self.findings {
            kept = auth_results::strip_forged(kept, &findings.own_names);
        } else if !self.is_trusted(incoming) {
            kept = auth_results::strip_forged(kept, std::slice::from_ref(host));
        }
        section.extend_from_slice(&kept);
        // The header has been repaired, so it is incomplete only if the message has no fields. A
        // blank line then separates the added fields from the text. With sender checks, it also
        // keeps that text from being read as this server's `Authentication-Results`.
        let has_blank_line = headers.body_offset() > headers.section().len();
        let needs_one = if self.findings.is_some() {
            !headers.is_complete()
        } else {
            added && headers.section().is_empty()
        };
        if has_blank_line || needs_one {
            section.extend_from_slice(b"\r\n");
        }
        section
    }

    /// Returns the header fields with the `From` domains rewritten by the source's
    /// `<rewrite-list>`.
    fn rewrite_from(&self, settings: &SourceSettings, fields: Vec<u8>) -> Vec<u8> {
        let list = self.config.rewriting_of(settings).filter(|list| list.has_authors());
        let new = list.and_then(|list| {
            from_field::with_domains(&Headers::parse(&fields), |domain| list.author_domain(domain))
        });
        new.unwrap_or(fields)
    }

    /// The envelope sender: the tenant's return path, or else the client's sender after applying
    /// the source's `<rewrite-list>`. The null sender gets no return path.
    fn sender(&self, incoming: &Incoming, tenant: Option<&str>) -> ReversePath {
        let own = sender(incoming);
        let tenant = tenant.filter(|_| own.address().is_some());
        if let Some(path) = tenant.and_then(|name| self.tenants.directory().return_path(name)) {
            return ReversePath::Address(path);
        }
        let list = self.config.rewriting_of(&incoming.settings);
        let new = list.and_then(|list| list.sender(&own.to_string()));
        // A rewrite that would make the path too long is not applied.
        new.and_then(|new| ReversePath::parse(&new).ok()).unwrap_or_else(|| own.clone())
    }

    fn received(&self, incoming: &Incoming) -> String {
        let only = match incoming.recipients.as_slice() {
            [one] if !one.address.is_malformed() => Some(one.address.standard()),
            _ => None,
        };
        if self.channel == SubmitChannel::Pickup {
            let host = &self.config.server.host_name;
            return received::picked_up(host, self.id, only.as_deref(), self.at);
        }
        let hidden = incoming.settings.hide_message_source;
        let tls = incoming.tls.as_ref();
        let protocol = Protocol {
            esmtp: incoming.greeting.esmtp,
            tls: tls.is_some(),
            auth: incoming.user.is_some(),
            utf8: incoming.mail.smtputf8,
            http: self.channel == SubmitChannel::Api,
        };
        received::received(&ReceivedInfo {
            helo: if hidden { "hidden" } else { &incoming.greeting.name },
            client: (!hidden).then_some(self.client),
            by: &self.config.server.host_name,
            id: self.id,
            protocol,
            tls: tls.map(|tls| (tls.protocol.as_str(), tls.cipher.as_str())),
            client_certificate: tls.and_then(|tls| tls.client_certificate.as_deref()),
            recipient: only.as_deref(),
            at: self.at,
        })
    }

    fn envelope(
        &self,
        incoming: &Incoming,
        wishes: MessageOptions,
        reports: &ProcessedReport<'_>,
    ) -> Envelope {
        let settings = &incoming.settings;
        let default_ret = match settings.dsn_return_default {
            DsnReturn::Headers => Some(Ret::Headers),
            DsnReturn::Full => Some(Ret::Full),
            DsnReturn::System => None,
        };
        let vmta_pool = match &wishes.choice {
            VmtaChoice::One(_) => None,
            VmtaChoice::Pool(name) => Some(name.clone()),
        };
        Envelope {
            id: self.id,
            received_at: self.at,
            sender: self.sender(incoming, wishes.tenant.as_deref()),
            recipients: self.recipients(incoming, &wishes.choice, reports),
            size_bytes: 0,
            body_type: incoming.mail.body,
            smtputf8: incoming.mail.smtputf8,
            ret: incoming.mail.ret.or(default_ret),
            envid: wishes.envid.or_else(|| incoming.mail.envid.clone()),
            job: wishes.job,
            vmta_pool,
            origin: self.origin(incoming),
            suppress_dsn: settings.suppress_local_dsn,
            require_tls: RequireTls::Unasked,
            dkim: None,
            names_vmta: settings.names_vmta,
            dated_when_sent: false,
            tenant: wishes.tenant,
            transactional: wishes.transactional,
            schedule: wishes.schedule,
            hold_reason: None,
            from_domain: String::new(),
            tenant_created_ms: 0,
            is_imported: false,
            is_trusted: self.is_trusted(incoming),
        }
    }

    /// Only SMTP takes mail from untrusted clients: a request has a key, and a pickup file is local.
    fn is_trusted(&self, incoming: &Incoming) -> bool {
        self.channel != SubmitChannel::Smtp
            || incoming.user.is_some()
            || incoming.settings.always_allow_relaying
    }

    fn origin(&self, incoming: &Incoming) -> Origin {
        match self.channel {
            SubmitChannel::Smtp => Origin::Smtp {
                helo: incoming.greeting.name.clone(),
                client: self.client,
                local: self.local,
                user: incoming.user.clone(),
                tls: incoming.tls.as_ref().map(tls_info),
            },
            SubmitChannel::Api => Origin::Api {
                key: self.api_key.map(str::to_owned),
                client: self.client,
                local: self.local,
                tls: incoming.tls.as_ref().map(tls_info),
            },
            SubmitChannel::Pickup => Origin::Pickup { host: self.config.server.host_name.clone() },
        }
    }

    /// Builds the final recipient list. A processor's forwarding address appears only once.
    fn recipients(
        &self,
        incoming: &Incoming,
        choice: &VmtaChoice,
        reports: &ProcessedReport<'_>,
    ) -> Vec<Recipient> {
        let named = client_recipients(incoming);
        let mut recipients = Vec::with_capacity(named.len());
        let mut forwards: Vec<&String> = Vec::new();
        for (number, rcpt) in named.iter().enumerate() {
            match reports.disposition(number) {
                Disposition::Deliver => recipients.push(self.recipient(rcpt, choice)),
                Disposition::Discard(reads) => recipients.push(Recipient {
                    address: self.resolve_postmaster(&rcpt.address),
                    notify: Notify::Never,
                    orcpt: None,
                    priority: None,
                    is_archive: false,
                    queue: QueueName {
                        domain: reads.queue_domain().to_owned(),
                        vmta: DEFAULT_VMTA.to_owned(),
                    },
                }),
                Disposition::Forward { to, and_deliver: and_on } => {
                    for one in to {
                        if !forwards.contains(&one) {
                            forwards.push(one);
                        }
                    }
                    if and_on {
                        recipients.push(self.recipient(rcpt, choice));
                    }
                }
            }
        }
        // Configuration validation ensures that these are valid addresses.
        let forwards = forwards.into_iter().filter_map(|to| Address::parse(to).ok());
        let forwards =
            forwards.map(|address| RcptTo { address, notify: Notify::Unspecified, orcpt: None });
        recipients.extend(forwards.map(|rcpt| self.recipient(&rcpt, choice)));
        let copy = self.added_recipient(incoming).map(|rcpt| self.recipient(&rcpt, choice));
        recipients
            .extend(copy.map(|it| Recipient { is_archive: self.is_archived(incoming), ..it }));
        recipients
    }

    fn recipient(&self, rcpt: &RcptTo, choice: &VmtaChoice) -> Recipient {
        let address = self.resolve_postmaster(&rcpt.address);
        let vmta = match choice {
            VmtaChoice::One(name) => name.clone(),
            VmtaChoice::Pool(pool) => self.round_robin.next_member(self.config, pool),
        };
        let domain = address.domain_key();
        let domain = match self.mx_cache {
            _ if address.is_malformed() => PseudoQueue::Malformed.to_string(),
            Some(mx_cache) => mx_cache.queue_domain(self.config, &domain, &vmta),
            None => self.config.queue_domain(&domain, &vmta),
        };
        let queue = QueueName { domain, vmta };
        let (notify, orcpt) = (rcpt.notify, rcpt.orcpt.clone());
        Recipient { address, notify, orcpt, queue, priority: None, is_archive: false }
    }

    fn records(&self, envelope: &Envelope, headers: &[(String, String)]) -> Vec<Record> {
        if !self.config.wants_records(RecordType::Receipt) {
            return Vec::new();
        }
        let numbers = 0..envelope.recipients.len();
        let record = |number| {
            let mut record = Record::of(RecordType::Receipt, self.at, envelope, number);
            // As in PowerMTA, `vmta` in a receipt row names the pool if the message was submitted
            // to one.
            if !record.vmta_pool.is_empty() {
                record.vmta.clone_from(&record.vmta_pool);
            }
            record.headers = headers.to_vec();
            record
        };
        numbers.map(record).collect()
    }
}

/// Adds a request's annotation to the message for its recipient with this index. `first` is the id
/// of the request's first message, with which the request is answered.
pub(crate) fn attach_annotation(
    passage: &ConnectionInfo,
    submission: &mut Submission,
    first: MessageId,
    recipient: usize,
) {
    if passage.channel != SubmitChannel::Api {
        return;
    }
    let given =
        passage.request.annotations.as_deref().filter(|_| !submission.envelope.is_archive());
    let own = given.and_then(|given| given.recipients.get(recipient)).cloned().unwrap_or_default();
    let annotation = Annotation {
        transmission: Some(first).filter(|first| *first != submission.envelope.id),
        metadata: given.map(|given| given.metadata.clone()).unwrap_or_default(),
        recipient_metadata: own.metadata,
        tags: own.tags,
        api_key: passage.request.api_key.clone().unwrap_or_default(),
        ..Annotation::default()
    };
    submission.annotate(annotation);
}

/// The part of a header field that a `<pattern-list>` matches against.
fn matched_text(headers: &Headers<'_>, name: &str) -> Option<String> {
    let text = headers.text(name)?;
    Some(String::from_utf8_lossy(&text[..text.len().min(MAX_MATCHED_BYTES)]).into_owned())
}

/// Returns a copy of a message and its headroom if its header needs a repair.
fn with_repaired_header(body: &[u8]) -> Option<BytesMut> {
    let (headroom, message) = body.split_at(HEADROOM_BYTES);
    let Repair { text, rest } = repair(message)?;
    Some(Bytes::from([headroom, &text, &message[rest..]].concat()).into())
}

/// Parses the header of a message, and rejects it if it exceeds the size limit.
fn header(text: &[u8]) -> Result<Headers<'_>, Reply> {
    let too_big = || Reply::new(552, 3, 4, "message header too big");
    Headers::within(text, MAX_HEADER_BYTES).ok_or_else(too_big)
}

fn tls_info(tls: &Tls) -> TlsInfo {
    TlsInfo { protocol: tls.protocol.clone(), cipher: tls.cipher.clone() }
}

/// Prepends the source's `jobid-prefix` to a job id.
fn with_prefix(settings: &SourceSettings, user: Option<&str>, job: String) -> String {
    let Some(prefix) = &settings.jobid_prefix else { return job };
    let whole = prefix.replace("{auth}", user.unwrap_or_default()) + &job;
    whole.chars().take(MAX_ID_CHARS).collect()
}

/// Sanitises an id from a header field by removing control characters and truncating it. Returns
/// `None` if the result is empty.
fn sanitize_id(text: String) -> Option<String> {
    let id: String = text.chars().filter(|c| !c.is_control()).take(MAX_ID_CHARS).collect();
    (!id.is_empty()).then_some(id)
}

/// Replaces everything before `body_offset` with `section`. If the section fits in the old header
/// plus the headroom, this is done in place and the body is not copied.
fn replace_header(mut bytes: BytesMut, body_offset: usize, section: &[u8]) -> Bytes {
    if let Some(start) = body_offset.checked_sub(section.len()) {
        bytes[start..body_offset].copy_from_slice(section);
        bytes.advance(start);
        if bytes.capacity() / 2 <= bytes.len() {
            return bytes.freeze();
        }
        // The message fills less than half of its buffer. Copy it, so that the unused capacity is
        // freed now and not only when the message is dropped.
        return Bytes::copy_from_slice(&bytes);
    }
    let mut copy = BytesMut::with_capacity(section.len() + bytes.len() - body_offset);
    copy.extend_from_slice(section);
    copy.extend_from_slice(&bytes[body_offset..]);
    copy.freeze()
}

// Address qualification: completes addresses whose domain is partial or missing.

impl Reception<'_> {
    /// Appends the domain suffix to unqualified envelope addresses, if the source has
    /// `auto-qualify-domain`.
    pub(crate) fn qualify_address(&self, incoming: &mut Incoming) {
        for rcpt in &mut incoming.recipients {
            qualify_address(self.config, &incoming.settings, &mut rcpt.address);
        }
        if let ReversePath::Address(sender) = &mut incoming.mail.path {
            qualify_address(self.config, &incoming.settings, sender);
        }
    }

    /// Returns a copy of a message and its headroom if its header needs a repair, or has names that
    /// `origin-domain` completes.
    fn with_corrected_header(&self, incoming: &Incoming) -> Option<BytesMut> {
        let repaired = with_repaired_header(&incoming.body);
        let domain = self.is_trusted(incoming).then(|| self.config.origin_domain());
        let completed = domain.and_then(|domain| {
            let body: &[u8] = repaired.as_ref().unwrap_or(&incoming.body);
            let (headroom, message) = body.split_at(HEADROOM_BYTES);
            let headers = header(message).ok()?;
            let section = bare_names::completed(&headers, domain)?;
            Some(Bytes::from([headroom, &section, &message[headers.section().len()..]].concat()))
        });
        completed.map(BytesMut::from).or(repaired)
    }

    /// Resolves a bare `<postmaster>` to the configured postmaster address, or else to the
    /// postmaster at this host.
    pub(crate) fn resolve_postmaster(&self, address: &Address) -> Address {
        if !address.domain().is_empty() || address.is_malformed() {
            return address.clone();
        }
        let server = &self.config.server;
        let configured = server.postmaster.iter().find_map(|text| {
            Address::parse(text).ok().filter(|address| !address.domain().is_empty())
        });
        let local = || with_domain(address, &server.host_name);
        configured.or_else(local).unwrap_or_else(|| address.clone())
    }
}

// Blind copies (`bcc`): sends a copy of each message to a configured address.
//
// Usually the address is simply added as another recipient. With VERP, the copy is a separate
// message that has the original envelope sender, so that its bounce is not attributed to the
// recipient.

/// The client's recipients for this message. Empty if the message is a separate `bcc` copy.
fn client_recipients(incoming: &Incoming) -> &[RcptTo] {
    if incoming.choices.is_copy { &[] } else { &incoming.recipients }
}

/// The envelope sender of this message. A separate `bcc` copy uses the sender without VERP.
fn sender(incoming: &Incoming) -> &ReversePath {
    let plain = incoming.choices.sender.as_ref().filter(|_| incoming.choices.is_copy);
    plain.unwrap_or(&incoming.mail.path)
}

impl Reception<'_> {
    /// The `bcc` recipient to add to this message, if any.
    fn added_recipient(&self, incoming: &Incoming) -> Option<RcptTo> {
        let is_apart = incoming.choices.sender.is_some() && !incoming.choices.is_copy;
        self.bcc_recipient(incoming).filter(|_| !is_apart)
    }

    /// Whether the message is a tenant's, and has a `bcc` copy that belongs to the operator.
    fn is_archived(&self, incoming: &Incoming) -> bool {
        incoming.settings.bcc.is_some()
            && crate::tenants::name_of(self.tenant, &incoming.settings).is_some()
    }

    /// Whether the `bcc` copy of this message must be a separate message.
    pub(crate) fn needs_separate_copy(&self, mut incoming: Incoming) -> bool {
        if incoming.choices.sender.is_none() || incoming.settings.bcc.is_none() {
            return false;
        }
        self.qualify_address(&mut incoming);
        expand_aliases(self.config, &mut incoming.recipients);
        self.bcc_recipient(&incoming).is_some()
    }

    /// The `bcc` address, unless it is already a recipient that no tenant can suppress or delete.
    /// No DSN is sent for the copy.
    fn bcc_recipient(&self, incoming: &Incoming) -> Option<RcptTo> {
        let to = Address::parse(incoming.settings.bcc.as_ref()?).ok()?;
        let mailbox = to.mailbox();
        let is_there = incoming.recipients.iter().any(|rcpt| rcpt.address.mailbox() == mailbox);
        let copy = RcptTo { address: to, notify: Notify::Never, orcpt: None };
        (!is_there || self.is_archived(incoming)).then_some(copy)
    }
}

#[cfg(test)]
mod tests;
