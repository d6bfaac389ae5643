//! Prepares a batch for sending: loads the message, adapts it to the server, signs it and registers
//! the transaction as in flight.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::fair_share::Party;
use convoy_base::id::QueueName;
use convoy_config::settings::Sign;
use convoy_config::{Config, DomainSettings};
use convoy_message::headers::Headers;
use convoy_message::transport::{self, Width};
use convoy_message::{BodyType, RequireTls};
use convoy_smtp::client::{Rcpt, Transaction};
use convoy_state::model::{BodyFault, Excerpt, OpenRecipient};

use super::no_attempt::{self, Unsendable};
use super::{alignment, personal, suppression};
use crate::content::adapt;
use crate::content::body_cache::{BodyUser, SMALL_BODY_BYTES};
use crate::content::dkim::{Signer, SigningFailure};
use crate::content::workers::{Cost, Job};
use crate::limits::PreemptStage;
use crate::messages::{Batch, BatchEnd};
use crate::observe::trace::LineKind;
use crate::session::context::{SessionContext, current_config};
use crate::session::next_step::{NextStep, TransferResult, is_restrained};
use crate::session::outgoing::{
    JobOutput, LoadedBatch, NextMessage, PreparedMessage, SigningMessage,
};
use crate::session::record::report_fault;
use crate::session::watched;
use crate::smtp_connection::SmtpConnection;
use crate::store::hold;

/// How long a session waits for memory for a large message. The connection to the server is idle
/// during that time.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the final dot of a message waits for the next message's signatures, so that the next
/// commands can be pipelined after it.
const PREFETCH_SIGNING_WAIT: Duration = Duration::from_millis(10);
/// The result for a batch whose message is no longer in the queue.
const GONE: BatchEnd = BatchEnd::Reported { later: None };

/// Loads the message and the batch's pending recipients, or returns how the batch ended if there is
/// nothing to send. The result is `NotTried` if memory for a large message is not available in
/// time.
pub(crate) async fn load(session: &SessionContext, batch: &Batch) -> Result<LoadedBatch, BatchEnd> {
    let locator = batch.claim.locator;
    let (stored, body) = match load_without_waiting(session, batch).await? {
        (stored, None) if stored.envelope.size_bytes > SMALL_BODY_BYTES => {
            let user = body_user(session, &stored);
            Box::pin(load_large(session, batch, user, stored.envelope.size_bytes)).await?
        }
        whole => whole,
    };
    let Some(body) = body else {
        // The store has no fault on record if the body has just been repaired. Treat the body as
        // temporarily unavailable; the next attempt will read it.
        let fault =
            session.shared.store.source.body_fault(locator).unwrap_or(BodyFault::Unavailable);
        let loaded = select(session, batch, stored, Bytes::new())?;
        return Err(Box::pin(report_fault(session, batch, &loaded, fault)).await);
    };
    let mut loaded = select(session, batch, stored, body)?;
    if loaded.has_unknown() {
        Box::pin(hold_repeated(session, batch, &mut loaded)).await?;
    }
    if suppression::applies(session, &loaded) {
        Box::pin(suppression::remove_suppressed(session, batch, &mut loaded)).await?;
    }
    Ok(loaded)
}

/// Loads a batch for prefetching. The session still holds another message, so this never waits for
/// memory or for a commit.
pub(crate) async fn load_ahead(
    session: &SessionContext,
    batch: &Batch,
) -> Result<LoadedBatch, BatchEnd> {
    let (stored, body) = load_without_waiting(session, batch).await?;
    let loaded = select(session, batch, stored, body.ok_or(BatchEnd::NotTried)?)?;
    if suppression::applies(session, &loaded)
        && !Box::pin(suppression::find(session, &loaded)).await.is_ok_and(|found| found.is_empty())
    {
        return Err(BatchEnd::NotTried);
    }
    if loaded.has_unknown() { Err(BatchEnd::NotTried) } else { Ok(loaded) }
}

/// Puts recipients on hold if too many of their attempts have ended with an unknown result, and
/// removes them from the batch.
async fn hold_repeated(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), BatchEnd> {
    let (locator, id) = (loaded.stored.locator, loaded.stored.envelope.id);
    let repeated: Vec<OpenRecipient>;
    (repeated, loaded.waiting) =
        std::mem::take(&mut loaded.waiting).into_iter().partition(hold::has_too_many_unknown);
    if !hold::after_unknown_results(&session.shared.store, batch.term, (locator, id), &repeated)
        .await
    {
        return Err(BatchEnd::Lost);
    }
    if loaded.waiting.is_empty() { Err(GONE) } else { Ok(()) }
}

/// Loads a message without waiting for memory. A small body is always included. A large body is
/// included only if the body cache can provide it immediately.
async fn load_without_waiting(
    session: &SessionContext,
    batch: &Batch,
) -> Result<(Excerpt, Option<Bytes>), BatchEnd> {
    let (locator, source) = (batch.claim.locator, &session.shared.store.source);
    let read = source.load_excerpt_and_body(locator, &batch.claim.recipients, SMALL_BODY_BYTES);
    let (stored, mut body) = read.await.ok_or(GONE)?;
    if stored.envelope.size_bytes > SMALL_BODY_BYTES {
        body = session.shared.content.bodies.try_get(locator, body_user(session, &stored), body);
    }
    Ok((stored, body))
}

fn body_user<'a>(session: &'a SessionContext, stored: &Excerpt) -> BodyUser<'a> {
    BodyUser {
        domain: &session.queue.domain,
        party: Party::of(stored.envelope.tenant.as_deref()),
        connection: Arc::downgrade(&session.permit),
    }
}

/// Waits for memory and loads a large message. The body is `None` if it cannot be read.
async fn load_large(
    session: &SessionContext,
    batch: &Batch,
    user: BodyUser<'_>,
    size_bytes: u64,
) -> Result<(Excerpt, Option<Bytes>), BatchEnd> {
    let (locator, source) = (batch.claim.locator, &session.shared.store.source);
    let read = async || source.body(locator).await;
    let bodies = &session.shared.content.bodies;
    let body = tokio::select! {
        biased;
        body = bodies.get_or_load(locator, user, size_bytes, read) => body,
        () = session.shared.runtime.stopped() => return Err(BatchEnd::NotTried),
        () = session.permit.preempted() => return Err(BatchEnd::NotTried),
        () = tokio::time::sleep(MEMORY_WAIT_TIMEOUT) => {
            session.event("large messages wait for each other: max-bytes-in-delivery is exhausted");
            session.memory(|it| it.starved_at = Some(monotonic()));
            return Err(BatchEnd::NotTried);
        }
    };
    // During the wait, an operator may have paused the queue, or deleted or held recipients.
    if session.is_paused() {
        return Err(BatchEnd::NotTried);
    }
    Ok((source.load_excerpt(locator, &batch.claim.recipients).await.ok_or(GONE)?, body))
}

/// Selects the recipients that this batch should try now, and rewrites the message for sending.
fn select(
    session: &SessionContext,
    batch: &Batch,
    mut stored: Excerpt,
    body: Bytes,
) -> Result<LoadedBatch, BatchEnd> {
    if session.is_held(&stored.envelope) {
        return Err(BatchEnd::Paused);
    }
    let wanted = |waiting: &OpenRecipient| {
        !waiting.held
            && batch.claim.recipients.contains(&waiting.recipient)
            && stored.recipient(waiting.recipient).queue == session.queue
    };
    // An attempt that finished while the queue was being read may have deferred some recipients.
    let now = Timestamp::now();
    let (waiting, later): (Vec<_>, Vec<_>) =
        stored.waiting.iter().filter(|w| wanted(w)).cloned().partition(|w| w.due <= now);
    if waiting.is_empty() {
        return Err(BatchEnd::Reported { later: later.iter().map(|w| w.due).min() });
    }
    stored.waiting.clear();
    session.carry(&stored.envelope);
    let (config, settings) = current_config(session);
    Ok(LoadedBatch::new((&config, &settings), &session.queue.vmta, stored, waiting, body, now))
}

/// Builds the SMTP transaction for the message.
pub(crate) fn transaction(loaded: &LoadedBatch) -> Transaction {
    let envelope = &loaded.stored.envelope;
    let rcpt = |waiting: &OpenRecipient| {
        let recipient = loaded.stored.recipient(waiting.recipient);
        Rcpt {
            address: recipient.address.clone(),
            notify: recipient.notify,
            orcpt: recipient.orcpt.clone(),
        }
    };
    let (section, body) = loaded.pieces();
    let head = match section.is_empty() {
        true => loaded.head.clone(),
        false => [loaded.head.as_ref(), &section].concat().into(),
    };
    Transaction {
        sender: envelope.sender.clone(),
        recipients: loaded.waiting.iter().map(rcpt).collect(),
        head,
        body,
        // The sender's parameters are not passed on. The client declares 8BITMIME if it finds 8-bit
        // bytes, and SMTPUTF8 also if an address needs it.
        body_type: BodyType::SevenBit,
        smtputf8: loaded.has_utf8_header,
        ret: envelope.ret,
        envid: envelope.envid.clone(),
        require_tls: envelope.require_tls == RequireTls::Required,
    }
}

/// Starts the [`signing_job`] of a message, if it needs one.
pub(crate) fn start_job(
    session: &SessionContext,
    link: &SmtpConnection,
    batch: &Batch,
    loaded: &LoadedBatch,
) -> Option<Job<JobOutput>> {
    let (content, queue) = (&session.shared.content, &session.queue);
    let offers_8bit = link.driver.client.extensions().eight_bit;
    let (cost, job) =
        signing_job(&content.signer, current_config(session), queue, offers_8bit, loaded)?;
    // A few large messages must not hold back the lane's other mail.
    let counted = (cost != Cost::Slow).then(|| content.pacer.count_job(&batch.lane));
    let job = move || {
        let _counted = counted;
        job()
    };
    Some(content.workers.run(cost, &Party::of(loaded.stored.envelope.tenant.as_deref()), job))
}

/// The job that adapts a message to the server and then signs it, so that the signatures cover what
/// is sent. Most unsigned mail needs no job.
pub(super) fn signing_job(
    signer: &Arc<Signer>,
    (config, settings): (Arc<Config>, Arc<DomainSettings>),
    queue: &QueueName,
    offers_8bit: bool,
    loaded: &LoadedBatch,
) -> Option<(Cost, impl FnOnce() -> JobOutput + Send + use<>)> {
    let is_unsigned = || {
        let headers = Headers::parse(&loaded.body);
        headers.count("dkim-signature") + headers.count("arc-message-signature") == 0
    };
    let converts = !offers_8bit && settings.convert_to_7bit.unwrap_or_else(is_unsigned);
    let width = if converts { Width::SevenBit } else { Width::EightBit };
    let unfit = Some(loaded.pieces()).filter(|pieces| !adapt::fits(pieces, width));
    let section = loaded.section.as_ref();
    let input = signer.input((config, settings), queue, &loaded.stored, &loaded.body, section);
    if unfit.is_none() && input.is_none() {
        return None;
    }
    let signer = Arc::clone(signer);
    let has_large_key = input.as_ref().is_some_and(|input| signer.has_large_key(input));
    let cost = Cost::of(loaded.body.len(), unfit.is_some(), has_large_key);
    Some((cost, move || {
        // A detached signer does not count the signatures of this check.
        let own_signatures = |message: &Bytes| {
            let sign = |input| signer.detached().sign(input, Some(message), Timestamp::now());
            input.as_ref().map(sign).unwrap_or_default().fields
        };
        let adapted = unfit.and_then(|pieces| adapt::for_smtp(pieces, width, own_signatures));
        let signatures = input.map(|input| signer.sign(&input, adapted.as_ref(), Timestamp::now()));
        (adapted, signatures.unwrap_or_default())
    }))
}

pub(crate) fn must_close(session: &SessionContext, link: &SmtpConnection) -> bool {
    session.permit.stage() > PreemptStage::Stay || is_restrained(session, link)
}

/// Waits for a message's job, and registers its transaction as in flight.
pub(crate) async fn complete(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: Batch,
    mut loaded: LoadedBatch,
    job: Option<Job<JobOutput>>,
) -> Result<PreparedMessage, TransferResult> {
    let ready = |result| TransferResult { result, after: NextStep::Ready };
    let output = match job {
        None => Some(JobOutput::default()),
        Some(job) => tokio::select! {
            biased;
            output = job => output.ok(),
            () = session.permit.aborted() => {
                return Err(TransferResult { result: BatchEnd::NotTried, after: NextStep::Quit });
            }
        },
    };
    match apply(session, link, &mut loaded, output) {
        Ok(()) => begin(session, batch, loaded).map_err(|_| ready(BatchEnd::Lost)),
        Err(reason) => {
            let end =
                Box::pin(no_attempt::defer_unsendable(session, &batch, &loaded, reason)).await;
            Err(ready(end.with_recipients_left(loaded.is_partial)))
        }
    }
}

/// Adds the output of its job to a message. `output` is `None` if the job has failed.
fn apply(
    session: &SessionContext,
    link: &mut SmtpConnection,
    loaded: &mut LoadedBatch,
    output: Option<JobOutput>,
) -> Result<(), Unsendable> {
    let offered = link.driver.client.extensions();
    let (adapted, signatures) = output.ok_or(Unsendable::NotAdapted)?;
    loaded.adapted = adapted;
    // Much mail has UTF-8 in its header although its sender did not ask for SMTPUTF8. Such mail is
    // also sent to servers that lack the extension, as Postfix does.
    let start = loaded.section.as_ref().map_or(&loaded.body, |section| &section.text);
    loaded.has_utf8_header =
        (offered.smtputf8 || loaded.stored.envelope.smtputf8) && transport::has_utf8_header(start);
    if let Some(reason) = signatures.held {
        return Err(Unsendable::Unsigned(reason));
    }
    // A key may exist that this node has not heard of.
    let envelope = &loaded.stored.envelope;
    if signatures.fields.is_empty()
        && session.config.sealing.file.is_some()
        && envelope.is_trusted
        && (envelope.tenant.is_some() || session.settings.signatures[0].sign != Sign::Never)
        && session.shared.store.source.misses_metadata()
    {
        return Err(Unsendable::Unsigned(SigningFailure::Outdated));
    }
    watched::sending(session, link, loaded.stored.envelope.id, &signatures);
    signatures.lines().iter().for_each(|it| link.driver.transcript.write(LineKind::Command, it));
    loaded.head = Bytes::from(signatures.fields);
    if session.config.tracks_alignment() {
        loaded.alignment = Some(alignment::of(session, link, loaded));
    }
    Ok(())
}

/// Adapts and signs a prefetched message, and registers its transaction as in flight. If the job
/// does not finish soon, it continues while the session ends the current message.
pub(crate) async fn prepare_ahead(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: Batch,
    mut loaded: LoadedBatch,
) -> NextMessage {
    if let Some(fields) = personal::wanted(session, &loaded)
        && (loaded.waiting.len() > 1 || !fields.add(session, &mut loaded))
    {
        return NextMessage::Batch(batch);
    }
    let output = match start_job(session, link, &batch, &loaded) {
        None => Some(JobOutput::default()),
        Some(mut job) => match tokio::time::timeout(PREFETCH_SIGNING_WAIT, &mut job).await {
            Ok(output) => output.ok(),
            Err(_) => return NextMessage::Signing(Box::new(SigningMessage { batch, loaded, job })),
        },
    };
    if apply(session, link, &mut loaded, output).is_err() {
        return NextMessage::Batch(batch);
    }
    begin(session, batch, loaded)
        .map_or_else(NextMessage::Batch, |prepared| NextMessage::Prepared(Box::new(prepared)))
}

fn begin(
    session: &SessionContext,
    batch: Batch,
    loaded: LoadedBatch,
) -> Result<PreparedMessage, Batch> {
    match session.shared.store.begin(batch.claim.locator.group, batch.term) {
        Some(in_flight) => Ok(PreparedMessage { batch, in_flight, loaded, has_begun: false }),
        None => Err(batch),
    }
}
