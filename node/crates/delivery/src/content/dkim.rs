//! DKIM signatures of messages on their way out.
//!
//! A message is signed for each attempt: keys, times and settings are those of the moment. Its body
//! is read once for all its recipients and attempts, as long as the hash is remembered. Signing with
//! an RSA key of 2048 bits takes half a millisecond, no more than the rest of a transaction, so that
//! it is done where the session runs; what takes longer goes to a thread that keeps nobody waiting.

mod choice;
mod hashes;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::settings::{Sign, SignatureSettings};
use convoy_config::{Config, DomainSettings};
use convoy_mailauth::dkim::{self, BodyHash, Canon, Draft, Key, Terms, Unsignable};
use convoy_message::headers::Headers;
use convoy_message::{Envelope, Origin};
use convoy_state::model::Stored;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use self::choice::{Choice, Chooser};
use self::hashes::Hashes;
use super::rewrite::Section;

/// Bytes of a body that are hashed in the time of a usual signature.
const QUICK_BYTES: usize = 256 * 1024;
/// Bits of a key that signs quickly.
const QUICK_BITS: usize = 2048;
/// Reasons that are remembered so that each is logged once.
const SAID_MAX: usize = 1_000;
/// What TLS reports are known by (RFC 8460 5.3).
const REPORT_FIELD: &str = "tls-report-domain";

/// Why a signature that was asked for is not made. The message goes without.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Unsigned {
    #[error("neither Sender nor From has an address with a domain")]
    NoAuthor,
    #[error("no domain-key fits {0}")]
    NoKey(String),
    #[error("x-dkim-key of a message cannot be used: {0}")]
    BadKey(String),
    #[error(transparent)]
    Unsignable(#[from] Unsignable),
}

/// A message that is about to be sent.
pub(crate) struct Letter<'a> {
    pub(crate) config: &'a Config,
    /// Those of its queue.
    pub(crate) settings: &'a DomainSettings,
    pub(crate) vmta: &'a str,
    pub(crate) stored: &'a Stored,
    pub(crate) message: &'a Bytes,
    /// The header section that it is sent with, if that is another one.
    pub(crate) section: Option<&'a Section>,
    pub(crate) now: Timestamp,
}

/// The signatures of a message.
#[derive(Debug, Default)]
pub(crate) struct Signatures {
    /// The fields, to go before all others; empty when there is none.
    pub(crate) fields: String,
    /// For the dialogue: a line for each signature, made or not.
    pub(crate) lines: Vec<String>,
}

/// Signs messages, and remembers what was found out about them.
#[derive(Debug, Default)]
pub(crate) struct Signer {
    hashes: Mutex<Hashes>,
    said: Mutex<HashSet<String>>,
    made: AtomicU64,
    missing: AtomicU64,
}

impl Signer {
    /// Signatures made, and those that were asked for and not made.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.made.load(Ordering::Relaxed), self.missing.load(Ordering::Relaxed))
    }

    /// With a new configuration, what is wrong is worth saying again.
    pub(crate) fn config_changed(&self) {
        self.said.lock().clear();
    }

    /// Makes the signatures that the settings ask for.
    pub(crate) async fn sign(&self, letter: &Letter<'_>) -> Signatures {
        let mut signatures = Signatures::default();
        let asked = &letter.settings.signatures;
        let envelope = &letter.stored.envelope;
        // Most mail of a node that signs nothing is not looked at.
        if envelope.origin != Origin::Internal && asked.iter().all(|s| s.sign == Sign::Never) {
            return signatures;
        }
        let stored = Headers::parse(letter.message);
        let is_report = envelope.origin == Origin::Internal && stored.count(REPORT_FIELD) > 0;
        // What is no whole header section is not signed, and what is left of it is not, either.
        let sent = letter.section.filter(|_| stored.is_complete());
        let sent = sent.map(|section| Headers::parse(&section.text));
        let headers = sent.as_ref().unwrap_or(&stored);
        let mut chooser = Chooser::new(letter, headers);
        for (n, settings) in asked.iter().enumerate() {
            // Reports without a signature are not read (RFC 8460 3).
            let is_needed = is_report && n == 0;
            // Fields that say so may be among those that are not sent.
            if !is_needed && !is_wanted(settings, envelope, &stored) {
                continue;
            }
            let made = match chooser.choose(settings, n == 0) {
                Ok(choice) => self.signature(letter, headers, settings, &choice, is_report).await,
                Err(reason) => Err(reason),
            };
            signatures.lines.push(match made {
                Ok((field, line)) => {
                    self.made.fetch_add(1, Ordering::Relaxed);
                    signatures.fields.push_str(&field);
                    line
                }
                Err(reason) => self.missed(&reason),
            });
        }
        signatures
    }

    /// The field, and what to say of it.
    async fn signature(
        &self,
        letter: &Letter<'_>,
        headers: &Headers<'_>,
        settings: &SignatureSettings,
        choice: &Choice,
        is_report: bool,
    ) -> Result<(String, String), Unsigned> {
        let body_offset = letter.section.map_or(headers.body_offset(), |section| section.rest);
        let hash = self.hash(letter, settings.body_canon, body_offset).await?;
        let terms = Terms {
            algorithm: choice.key.algorithm(),
            headers_canon: settings.headers_canon,
            body_canon: settings.body_canon,
            domain: &choice.domain,
            selector: &choice.selector,
            identity: choice.identity.as_deref(),
            query_method: choice.query_method.as_deref(),
            at: settings.add_timestamp.then_some(letter.now),
            expires_at: settings.expire_after.map(|time| letter.now + time),
            // Never in reports (RFC 8460 3).
            limits_body: settings.add_body_limit && !is_report,
            further_fields: &settings.headers,
            closed_fields: &settings.closed_headers,
        };
        let field = finish(dkim::draft(&terms, &hash, headers)?, &choice.key).await?;
        let (algorithm, domain) = (terms.algorithm.name(), terms.domain);
        Ok((field, format!("dkim:signed by d={domain} s={} ({algorithm})", terms.selector)))
    }

    async fn hash(
        &self,
        letter: &Letter<'_>,
        canon: Canon,
        body_offset: usize,
    ) -> Result<BodyHash, Unsignable> {
        let of = (letter.stored.locator, canon);
        if let Some(known) = self.hashes.lock().get(&of) {
            return Ok(known);
        }
        let body = letter.message.slice(body_offset..);
        let hash = if body.len() <= QUICK_BYTES {
            BodyHash::of(canon, &body)
        } else {
            let hash = spawn_blocking(move || BodyHash::of(canon, &body));
            hash.await.map_err(|_| Unsignable::Failed)?
        };
        self.hashes.lock().put(of, hash);
        Ok(hash)
    }

    /// Counts a signature that is not made, and logs each reason once.
    fn missed(&self, reason: &Unsigned) -> String {
        self.missing.fetch_add(1, Ordering::Relaxed);
        let text = reason.to_string();
        let mut said = self.said.lock();
        if said.len() < SAID_MAX && said.insert(text.clone()) {
            tracing::warn!("mail goes out without a DKIM signature: {text}");
        }
        format!("dkim:not signed: {text}")
    }
}

fn is_wanted(settings: &SignatureSettings, envelope: &Envelope, headers: &Headers<'_>) -> bool {
    match settings.sign {
        Sign::Never => false,
        Sign::Always => true,
        Sign::WhenAsked => envelope.dkim.is_some() || headers.count("x-dkim-options") > 0,
    }
}

/// Does the arithmetic where it keeps nobody waiting.
async fn finish(draft: Draft, key: &Arc<Key>) -> Result<String, Unsignable> {
    if key.bits() <= QUICK_BITS {
        return draft.sign(key);
    }
    let key = Arc::clone(key);
    spawn_blocking(move || draft.sign(&key)).await.map_err(|_| Unsignable::Failed)?
}

#[cfg(test)]
mod tests;
