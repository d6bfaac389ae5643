//! DKIM signing of outbound messages.
//!
//! Each attempt uses the keys, time and settings of that moment. The body hash is cached, and so is
//! the signature for as long as none of its inputs changes. Signing takes half a millisecond or
//! more, so sessions run it on the [workers](super::workers).

mod choice;
mod failure;
mod message_keys;
mod operator;
mod replicated_keys;
mod reuse;
mod tenant;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_base::serial::Mutex;
use convoy_config::settings::{Sign, SignatureSettings};
use convoy_config::{Config, DomainSettings};
use convoy_mailauth::dkim::{self, BodyHash, Canon, Draft, Key, SignError, SignatureOptions};
use convoy_message::Origin;
use convoy_message::headers::Headers;
use convoy_proto::objects::DkimKey;
use convoy_state::meta::directory::Directory;
use convoy_state::model::Excerpt;

use self::choice::{KeySelector, PrivateKey, SelectedKey, SigningInput};
use self::failure::CAUSES;
pub(crate) use self::failure::SigningFailure;
use self::message_keys::MessageKeyCache;
use self::replicated_keys::ReplicatedKeyCache;
use self::reuse::ReuseCache;
use super::rewrite::HeaderSection;

/// Maximum number of failure reasons remembered so that each is logged only once.
const LOGGED_MAX: usize = 1_000;
/// Maximum number of keys whose use is remembered between two calls of [`Signer::take_used_keys`].
const USED_MAX: usize = 1_000;
/// The header field that identifies a TLS report (RFC 8460 5.3).
const REPORT_FIELD: &str = "tls-report-domain";
/// The header field with which a message requests a signature.
const OPTIONS_FIELD: &str = "x-dkim-options";

/// Signing with a key over this size takes several times as long.
const LARGE_KEY_BITS: usize = 2048;
/// The text of a key with [`LARGE_KEY_BITS`] is shorter than this.
const LARGE_KEY_TEXT_BYTES: usize = 2000;

/// One attempt's form of a message that is being signed.
struct Attempt<'a> {
    input: &'a SigningInput,
    /// The header as it is sent.
    headers: &'a Headers<'a>,
    /// The body as it is sent.
    body: &'a [u8],
    /// Whether the body was folded or converted. Its hash then applies to this attempt only.
    is_adapted: bool,
    /// The hash for the previous signature of this attempt.
    hash: Option<(Canon, BodyHash)>,
    is_report: bool,
    now: Timestamp,
}

/// The signatures of a message.
#[derive(Debug, Default)]
pub(crate) struct Signatures {
    /// The `DKIM-Signature` fields to prepend to the message; empty if there are none.
    pub(crate) fields: String,
    /// For each requested signature, its description or the reason why it was not made.
    results: Vec<Result<String, String>>,
    /// The reason why the message must not be sent: a fault of this node, or a signature that is
    /// missing under `dkim-hold-unsigned`.
    pub(crate) held: Option<SigningFailure>,
}

impl Signatures {
    /// The domain, selector and algorithm of each signature that was made.
    pub(crate) fn made(&self) -> impl Iterator<Item = &str> {
        self.results.iter().flatten().map(String::as_str)
    }

    /// The reason for each requested signature that was not made.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &str> {
        self.results.iter().filter_map(|result| result.as_ref().err()).map(String::as_str)
    }

    /// One line for the SMTP transcript per requested signature.
    pub(crate) fn lines(&self) -> Vec<String> {
        Vec::from_iter(self.results.iter().map(|result| match result {
            Ok(made) => format!("dkim:signed by {made}"),
            Err(reason) => format!("dkim:not signed: {reason}"),
        }))
    }
}

/// Signs messages, caching their body hashes and signatures.
#[derive(Default)]
pub(crate) struct Signer {
    directory: Directory,
    replicated_keys: ReplicatedKeyCache,
    message_keys: MessageKeyCache,
    reuse: Mutex<ReuseCache>,
    logged: Mutex<HashSet<String>>,
    /// The keys that have signed, by `DOMAIN/SELECTOR`.
    used: Mutex<HashMap<String, Arc<Key>>>,
    is_quiet: bool,
    made: AtomicU64,
    missing: AtomicU64,
    /// Messages that were released for sending without a requested signature, by cause.
    unsigned: [AtomicU64; CAUSES.len()],
    /// Messages that were deferred for lack of a signature, by cause.
    held: [AtomicU64; CAUSES.len()],
}

impl Signer {
    /// Creates a signer that finds replicated keys in `directory`.
    pub(crate) fn new(directory: Directory) -> Self {
        Self { directory, ..Self::default() }
    }

    /// A signer with the same keys, for a message that is only previewed. It has its own caches and
    /// counters, and logs nothing.
    pub(crate) fn detached(&self) -> Self {
        Self { is_quiet: true, ..Self::new(self.directory.clone()) }
    }

    /// Collects what [`Self::sign`] needs. Returns `None` for an untrusted client's message, and
    /// if no signature is requested and neither the tenant nor the operator signs it.
    pub(crate) fn input(
        &self,
        (config, settings): (Arc<Config>, Arc<DomainSettings>),
        queue: &QueueName,
        stored: &Excerpt,
        message: &Bytes,
        section: Option<&HeaderSection>,
    ) -> Option<SigningInput> {
        let envelope = Some(&stored.envelope).filter(|it| it.is_trusted)?;
        let is_internal = envelope.origin == Origin::Internal;
        let mut tenant_keys = envelope.tenant.as_deref().map(|tenant| {
            let headers = Headers::parse(section.map_or(message, |s| &s.text));
            tenant::keys(&self.directory, tenant, &headers)
        });
        let has_field = |name: &str| Headers::parse(message).count(name) > 0;
        let is_asked = || envelope.dkim.is_some() || has_field(OPTIONS_FIELD);
        let holds = |reason: &SigningFailure| reason.is_local() || settings.dkim_hold_unsigned;
        let is_requested =
            tenant_keys.as_ref().is_some_and(|keys| keys.as_ref().err().is_none_or(holds))
                || settings.signatures.iter().any(|s| match s.sign {
                    Sign::IfKeyMatches => {
                        tenant_keys.is_none()
                            && (envelope.dkim.is_some() || self.has_keys(&config, queue))
                    }
                    _ => is_wanted(s, is_asked),
                })
                || (is_internal && has_field(REPORT_FIELD));
        if !is_requested {
            let is_signed_by_operator = config.esp.operator_dkim_domain.is_some();
            // Nothing asks for the tenant's signature, so its absence is not a failure.
            *tenant_keys.as_mut().filter(|_| is_signed_by_operator)? = Ok(Vec::new());
        }
        Some(SigningInput {
            config,
            settings,
            queue: queue.clone(),
            locator: stored.locator,
            options: envelope.dkim.clone(),
            is_internal,
            has_null_sender: envelope.sender.address().is_none(),
            message: message.clone(),
            section: section.cloned(),
            tenant: envelope.tenant.clone(),
            tenant_keys,
        })
    }

    /// Whether there is any key that may sign the queue's mail without a tenant.
    pub(crate) fn has_keys(&self, config: &Config, queue: &QueueName) -> bool {
        config.domain_keys.of(&queue.vmta).next().is_some() || self.directory.count::<DkimKey>() > 0
    }

    /// The number of signatures made, and the number that were requested but could not be made.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.made.load(Ordering::Relaxed), self.missing.load(Ordering::Relaxed))
    }

    /// For each cause of a missing signature: its name, the number of messages sent without the
    /// signature, and the number of messages deferred.
    pub(crate) fn unsigned(&self) -> Vec<(&'static str, u64, u64)> {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let counts = CAUSES.into_iter().zip(self.unsigned.iter().zip(&self.held));
        counts.map(|(cause, (sent, held))| (cause, read(sent), read(held))).collect()
    }

    /// The first three reasons that have been logged, in the order of their texts.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let all: std::collections::BTreeSet<_> = self.logged.lock().iter().cloned().collect();
        all.into_iter().take(3).collect()
    }

    /// The keys that have signed since the previous call: `DOMAIN/SELECTOR` in lower case, and the
    /// DNS record that receivers need.
    pub(crate) fn take_used_keys(&self) -> Vec<(String, String)> {
        let used = std::mem::take(&mut *self.used.lock());
        used.into_iter().map(|(name, key)| (name, dkim::record(&key))).collect()
    }

    fn note_use(&self, choice: &SelectedKey, key: Arc<Key>) {
        let name = format!("{}/{}", choice.domain, choice.selector).to_ascii_lowercase();
        let mut used = self.used.lock();
        if used.len() < USED_MAX {
            used.insert(name, key);
        }
    }

    /// Counts and logs a message that is deferred because of [`Signatures::held`].
    pub(crate) fn count_held(&self, reason: &SigningFailure) {
        self.held[reason.cause()].fetch_add(1, Ordering::Relaxed);
        self.log_once(format!("mail is deferred for lack of a DKIM signature: {reason}"));
    }

    /// Allows each failure reason to be logged again after a configuration reload, and forgets
    /// the keys that messages have supplied.
    pub(crate) fn config_changed(&self) {
        self.logged.lock().clear();
        self.message_keys.clear();
    }

    /// Whether a signature of the message may use a large key. A key that the message supplies is
    /// judged by its length, because parsing it is slow too.
    pub(crate) fn has_large_key(&self, input: &SigningInput) -> bool {
        if let Some(keys) = &input.tenant_keys {
            let of_operator = operator::settings(input)
                .and_then(|settings| self.operator_key(input, &settings).ok());
            let mut keys = keys.iter().flatten().chain(&of_operator);
            return keys.any(|choice| choice.key.bits() > LARGE_KEY_BITS);
        }
        let headers = Headers::parse(input.section.as_ref().map_or(&input.message, |s| &s.text));
        let mut chooser = KeySelector::new(input, &headers, &self.message_keys, &self.directory);
        let supplied = input.options.as_ref().and_then(|options| options.key.as_ref());
        let all = input.settings.signatures.iter().enumerate();
        all.filter(|(_, settings)| is_wanted(settings, || true)).any(|(n, settings)| match supplied
            .filter(|_| n == 0)
        {
            Some(text) => text.0.len() > LARGE_KEY_TEXT_BYTES,
            None => chooser
                .choose(settings, n == 0)
                .is_ok_and(|choice| choice.key.bits() > LARGE_KEY_BITS),
        })
    }

    /// Makes the signatures that the settings require. `adapted` is the whole message as it is
    /// sent, if it was folded or converted for this attempt.
    pub(crate) fn sign(
        &self,
        input: &SigningInput,
        adapted: Option<&Bytes>,
        now: Timestamp,
    ) -> Signatures {
        let stored = Headers::parse(&input.message);
        let is_report = input.is_internal && stored.count(REPORT_FIELD) > 0;
        // Ignore the rewritten header section if the stored one is malformed. Such a message must
        // not be signed, even if its rewritten section can be parsed.
        let section = input.section.as_ref().filter(|_| stored.is_complete());
        let sent = adapted.or(section.map(|s| &s.text)).map(|text| Headers::parse(text));
        let headers = sent.as_ref().unwrap_or(&stored);
        let body = match adapted {
            Some(message) => &message[headers.body_offset()..],
            None => &input.message[section.map_or(stored.body_offset(), |s| s.rest)..],
        };
        let is_adapted = adapted.is_some();
        let mut attempt = Attempt { input, headers, body, is_adapted, hash: None, is_report, now };
        let first = &input.settings.signatures[0];
        let mut results = match &input.tenant_keys {
            Some(Ok(keys)) => {
                keys.iter().map(|key| self.signature(&mut attempt, first, key)).collect()
            }
            Some(Err(reason)) => vec![Err(reason.clone())],
            None => self.configured_signatures(&mut attempt, &stored),
        };
        if let Some(settings) = operator::settings(input) {
            let key = operator::check_author(&self.directory, input, headers)
                .and_then(|()| self.operator_key(input, &settings));
            results.push(key.and_then(|key| self.signature(&mut attempt, &settings, &key)));
        }
        // Generated mail is never held: no sender would learn that it has expired.
        let is_generated = is_report || (input.is_internal && input.has_null_sender);
        self.collect(results, input.settings.dkim_hold_unsigned && !is_generated)
    }

    /// The key for the operator's signature, on which the message's header has no influence.
    fn operator_key(
        &self,
        input: &SigningInput,
        settings: &SignatureSettings,
    ) -> Result<SelectedKey, SigningFailure> {
        let no_fields = Headers::parse(b"");
        let mut chooser = KeySelector::new(input, &no_fields, &self.message_keys, &self.directory);
        chooser.choose(settings, false)
    }

    /// Makes the signatures of a message without a tenant.
    fn configured_signatures(
        &self,
        attempt: &mut Attempt<'_>,
        stored: &Headers<'_>,
    ) -> Vec<Result<(String, String), SigningFailure>> {
        let Attempt { input, headers, is_report, .. } = *attempt;
        let mut chooser = KeySelector::new(input, headers, &self.message_keys, &self.directory);
        // Check the stored headers, since the field that requests a signature may have been removed
        // for sending.
        let is_asked = || input.options.is_some() || stored.count(OPTIONS_FIELD) > 0;
        let mut results = Vec::new();
        for (n, settings) in input.settings.signatures.iter().enumerate() {
            // Always sign TLS reports, because receivers ignore unsigned ones (RFC 8460 3).
            if (is_report && n == 0) || is_wanted(settings, is_asked) {
                let choice = chooser.choose(settings, n == 0);
                let has_no_key = choice.as_ref().is_err_and(SigningFailure::is_lack_of_key);
                if is_report || !(has_no_key && settings.sign == Sign::IfKeyMatches) {
                    results.push(choice.and_then(|key| self.signature(attempt, settings, &key)));
                }
            }
        }
        results
    }

    /// Combines and counts the signatures of one message. If one is missing although all are
    /// required, or through a fault of this node, nothing is counted: the message is not sent.
    fn collect(
        &self,
        results: Vec<Result<(String, String), SigningFailure>>,
        are_required: bool,
    ) -> Signatures {
        let mut signatures = Signatures::default();
        let failures = || results.iter().filter_map(|result| result.as_ref().err());
        let local = failures().find(|reason| reason.is_local());
        if let Some(reason) = local.or_else(|| failures().next()) {
            if are_required || local.is_some() {
                return Signatures { held: Some(reason.clone()), ..signatures };
            }
            self.unsigned[reason.cause()].fetch_add(1, Ordering::Relaxed);
        }
        for result in results {
            signatures.results.push(match result {
                Ok((field, made)) => {
                    self.made.fetch_add(1, Ordering::Relaxed);
                    signatures.fields.push_str(&field);
                    Ok(made)
                }
                Err(reason) => Err(self.missed(&reason)),
            });
        }
        signatures
    }

    /// Makes one signature. Returns its header field and its description.
    fn signature(
        &self,
        attempt: &mut Attempt<'_>,
        settings: &SignatureSettings,
        choice: &SelectedKey,
    ) -> Result<(String, String), SigningFailure> {
        let key = match &choice.key {
            PrivateKey::Parsed(key) => Arc::clone(key),
            PrivateKey::Sealed(key) => {
                let failed = |cause| SigningFailure::Sealed { name: key.value.name.clone(), cause };
                let sealing = &attempt.input.config.sealing.keys;
                self.replicated_keys.open(key, sealing, attempt.now).map_err(failed)?
            }
        };
        let hash = self.hash(attempt, settings.body_canon);
        let terms = SignatureOptions {
            algorithm: key.algorithm(),
            headers_canon: settings.headers_canon,
            body_canon: settings.body_canon,
            domain: &choice.domain,
            selector: &choice.selector,
            identity: choice.identity.as_deref(),
            query_method: choice.query_method.as_deref().or(settings.query_method.as_deref()),
            at: settings.add_timestamp.then_some(attempt.now),
            expires_at: settings.expire_after.map(|time| attempt.now + time),
            // TLS reports must not use the `l=` tag (RFC 8460 3).
            limits_body: settings.add_body_limit && !attempt.is_report,
            further_fields: &settings.headers,
            closed_fields: &settings.closed_headers,
        };
        let draft = dkim::draft(&terms, &hash, attempt.headers)?;
        let field = self.sign_or_reuse(attempt.input.locator, draft, &key)?;
        self.note_use(choice, key);
        let (algorithm, domain) = (terms.algorithm.name(), terms.domain);
        Ok((field, format!("d={domain} s={} ({algorithm})", terms.selector)))
    }

    fn sign_or_reuse(
        &self,
        message: Locator,
        draft: Draft,
        key: &Arc<Key>,
    ) -> Result<String, SignError> {
        let digest = draft.digest();
        if let Some(signature) = self.reuse.lock().signature(message, key, &digest) {
            return Ok(draft.complete(&signature));
        }
        let signature = draft.signature(key)?;
        self.reuse.lock().put_signature(message, key, digest, &signature);
        Ok(draft.complete(&signature))
    }

    /// Keeps the body hash and the signatures of a message for its next attempt.
    pub(crate) fn keep_deferred(&self, message: Locator) {
        self.reuse.lock().keep_deferred(message);
    }

    fn hash(&self, attempt: &mut Attempt<'_>, canon: Canon) -> BodyHash {
        if let Some((_, hash)) = attempt.hash.filter(|(known, _)| *known == canon) {
            return hash;
        }
        let message = (!attempt.is_adapted).then_some(attempt.input.locator);
        let cached = message.and_then(|message| self.reuse.lock().hash(message, canon));
        let hash = cached.unwrap_or_else(|| BodyHash::of(canon, attempt.body));
        if let (Some(message), None) = (message, cached) {
            self.reuse.lock().put_hash(message, canon, hash);
        }
        attempt.hash = Some((canon, hash));
        hash
    }

    /// Counts a signature that could not be made, and logs each distinct reason once.
    fn missed(&self, reason: &SigningFailure) -> String {
        self.missing.fetch_add(1, Ordering::Relaxed);
        self.log_once(format!("mail is sent without a DKIM signature: {reason}"));
        reason.to_string()
    }

    fn log_once(&self, text: String) {
        let mut logged = self.logged.lock();
        if !self.is_quiet && logged.len() < LOGGED_MAX && !logged.contains(&text) {
            tracing::warn!("{text}");
            logged.insert(text);
        }
    }
}

/// Whether a signature is to be made. `is_asked` tells whether the message requests one.
fn is_wanted(settings: &SignatureSettings, is_asked: impl FnOnce() -> bool) -> bool {
    match settings.sign {
        Sign::Never => false,
        Sign::Always | Sign::IfKeyMatches => true,
        Sign::WhenAsked => is_asked(),
    }
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
