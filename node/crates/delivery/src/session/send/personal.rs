//! Adds the header fields that belong to one recipient: the unsubscribe link (RFC 8058), and the
//! token that authenticates bounces and complaints. A message that gets them is sent to one
//! recipient at a time.

use std::sync::Once;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::Address;
use convoy_message::headers::Headers;
use convoy_message::learning::REFERENCE_FIELD;
use convoy_message::signal::name_hash;
use convoy_message::{Envelope, Origin};
use convoy_secret::recipient_token::{self, Purpose, SentTo};
use convoy_state::meta::model::Cluster;

use super::no_attempt;
use crate::content::own_unsubscribe::{self, LINK_FIELD, POST_FIELD};
use crate::content::rewrite::{HeaderSection, trace_fields_end};
use crate::context::SharedContext;
use crate::messages::{Batch, BatchEnd};
use crate::session::context::{SessionContext, current_config};
use crate::session::outgoing::LoadedBatch;

/// How long a message waits for a new cluster to generate its secret.
const SECRET_WAIT: Duration = Duration::from_secs(5);

/// The fields that a message gets.
pub(crate) struct PersonalFields {
    link: Option<Link>,
    has_reference: bool,
}

/// The value of `List-Unsubscribe`, except for its token.
struct Link {
    /// The link up to its token.
    prefix: String,
    /// The sender's own links, which follow it.
    own: Vec<u8>,
}

/// What a message may need personal fields for.
#[derive(Clone, Copy)]
pub(super) struct Purposes {
    one_click: bool,
    needs_reports: bool,
}

impl Purposes {
    /// Returns `None` if there is no purpose, which is quick to find out.
    pub(super) fn of(shared: &SharedContext, envelope: &Envelope) -> Option<Self> {
        let (store, current) = (&shared.store, shared.config.load());
        let options = store.learning(&current, envelope);
        let sender = envelope.sender.address().filter(|_| envelope.tenant.is_some());
        let needs_reports = sender
            .is_some_and(|it| store.metadata.borrow().directory.is_return_path(it))
            || (envelope.is_trusted && !current.processors.is_empty());
        let applies = (options.one_click || needs_reports)
            && envelope.origin != Origin::Internal
            && !envelope.is_archive()
            && envelope.sender.address().is_some();
        applies.then_some(Self { one_click: options.one_click, needs_reports })
    }
}

/// The fields that the message is to get, if any.
pub(crate) fn wanted(session: &SessionContext, loaded: &LoadedBatch) -> Option<PersonalFields> {
    let envelope = &loaded.stored.envelope;
    let purposes = Purposes::of(&session.shared, envelope)?;
    let (config, settings) = current_config(session);
    PersonalFields::of((&config, &settings), purposes, loaded)
}

/// If the message gets personal fields, adds those of the first recipient and leaves out the other
/// recipients. Returns how the batch ended if the fields cannot be made.
pub(crate) async fn personalise(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), BatchEnd> {
    let Some(fields) = wanted(session, loaded) else { return Ok(()) };
    if fields.add(session, loaded) {
        return Ok(());
    }
    Box::pin(async {
        let mut metadata = session.shared.store.metadata.clone();
        let has_secret = |cluster: &Cluster| !cluster.recipient_secrets.0.is_empty();
        drop(tokio::time::timeout(SECRET_WAIT, metadata.wait_for(|now| has_secret(now))).await);
        if fields.add(session, loaded) {
            return Ok(());
        }
        let reason = "the cluster has no secret for recipient tokens yet".to_owned();
        let end = no_attempt::defer(session, batch, loaded, reason).await;
        Err(end.with_recipients_left(loaded.is_partial))
    })
    .await
}

impl PersonalFields {
    /// The fields that a message gets under these settings, if any.
    pub(super) fn of(
        (config, settings): (&Config, &DomainSettings),
        Purposes { one_click, needs_reports }: Purposes,
        loaded: &LoadedBatch,
    ) -> Option<Self> {
        let envelope = &loaded.stored.envelope;
        let is_kept = |field: &str| {
            !settings.remove_headers.iter().any(|name| name.eq_ignore_ascii_case(field))
        };
        let may_link =
            one_click && !envelope.transactional && is_kept(LINK_FIELD) && is_kept(POST_FIELD);
        let own = may_link.then(|| Headers::parse(loaded.header()));
        let own = own.and_then(|headers| own_unsubscribe::after_link(&headers));
        if own.is_some() && config.learning.link_prefix.is_none() {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                tracing::warn!(
                    "a tenant's one-click-unsubscribe has no effect without unsubscribe-url"
                );
            });
        }
        let prefix = config.learning.link_prefix.as_ref();
        let link = prefix.zip(own).map(|(prefix, own)| Link { prefix: prefix.clone(), own });
        let has_reference = needs_reports && is_kept(REFERENCE_FIELD);
        let has_fields = link.is_some() || has_reference;
        has_fields.then_some(Self { link, has_reference })
    }

    /// Adds the fields for the first recipient, and leaves out the others. Returns false, having
    /// changed nothing, if no token can be made.
    pub(crate) fn add(&self, session: &SessionContext, loaded: &mut LoadedBatch) -> bool {
        let secret = session.shared.store.metadata.borrow().recipient_secrets.0.first().copied();
        let first = loaded.waiting.first().map(|waiting| waiting.recipient);
        let to = first.map(|number| loaded.stored.recipient(number).address.clone());
        if secret.zip(to).and_then(|(secret, to)| self.insert(&secret, &to, loaded)).is_none() {
            return false;
        }
        loaded.is_split |= loaded.waiting.len() > 1;
        loaded.is_partial |= loaded.is_split;
        loaded.waiting.truncate(1);
        true
    }

    /// Puts one recipient's fields into the header. Returns `None` if no token can be made.
    pub(super) fn insert(
        &self,
        secret: &[u8; 32],
        to: &Address,
        loaded: &mut LoadedBatch,
    ) -> Option<()> {
        let sent = SentTo {
            tenant: loaded.stored.envelope.tenant.clone().unwrap_or_default(),
            address: to.to_string(),
            at: Timestamp::now().0,
            job_hash: 0,
            message: Some(loaded.stored.envelope.id),
        };
        let (mut text, mut replaced) = (Vec::<u8>::new(), [].as_slice());
        if self.has_reference {
            let job_hash = name_hash(loaded.stored.envelope.job.as_deref().unwrap_or_default());
            let sent = SentTo { job_hash, ..sent.clone() };
            let token = recipient_token::seal(secret, Purpose::Report, &sent)?;
            text.extend(format!("{REFERENCE_FIELD}: {token}\r\n").bytes());
        }
        if let Some(Link { prefix, own }) = &self.link {
            let token = recipient_token::seal(secret, Purpose::Unsubscribe, &sent)?;
            text.extend(format!("{LINK_FIELD}: <{prefix}{token}>").bytes());
            text.extend_from_slice(own);
            text.extend(format!("\r\n{POST_FIELD}: List-Unsubscribe=One-Click\r\n").bytes());
            replaced = &[LINK_FIELD, POST_FIELD];
        }
        loaded.section = Some(with_fields(loaded.section.as_ref(), &loaded.body, &text, replaced));
        Some(())
    }
}

/// The header section to send, with `fields` after its trace fields, and without the fields that
/// they replace.
fn with_fields(
    section: Option<&HeaderSection>,
    message: &[u8],
    fields: &[u8],
    replaced: &[&str],
) -> HeaderSection {
    let headers = Headers::parse(section.map_or(message, |section| &section.text[..]));
    let (whole, rest) = match section {
        Some(section) => (&section.text[..], section.rest),
        None => (&message[..headers.body_offset()], headers.body_offset()),
    };
    let mut old = headers.without(replaced);
    old.extend_from_slice(&whole[headers.section().len()..]);
    let at = Some(trace_fields_end(&old)).filter(|at| old[..*at].ends_with(b"\n")).unwrap_or(0);
    // A message without a header needs a blank line, so that its content remains the body.
    let after = if old.is_empty() { b"\r\n" } else { &old[at..] };
    HeaderSection { text: [&old[..at], fields, after].concat().into(), rest }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_follow_the_trace_fields_and_never_join_the_body() {
        for (message, expected) in [
            ("Received: a\r\nTo: b\r\n\r\nc", "Received: a\r\nX: 1\r\nTo: b\r\n\r\nc"),
            ("Received: a", "X: 1\r\nReceived: a"),
            ("\r\nc", "X: 1\r\n\r\nc"),
            ("y: a\r\n b\r\nTo: b\r\nY: d\r\n\r\nY: c", "X: 1\r\nTo: b\r\n\r\nY: c"),
            ("Y: a\r\n\r\nc", "X: 1\r\n\r\nc"),
            ("c\r\n", "X: 1\r\n\r\nc\r\n"),
        ] {
            let HeaderSection { text, rest } =
                with_fields(None, message.as_bytes(), b"X: 1\r\n", &["Y"]);
            assert_eq!([str::from_utf8(&text).unwrap(), &message[rest..]].concat(), expected);
        }
    }
}
