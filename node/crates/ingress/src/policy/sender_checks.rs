//! Inbound sender checks: SPF, reverse DNS (iprev) and DKIM. They run before a message is accepted,
//! if its source enables them.
//!
//! This module limits how many checks run concurrently and how long each may take. An unresponsive
//! DNS server yields a temporary error, so mail is never lost.

mod client_name;
mod dns;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::fair_share::{Party, Policy, Pool};
use convoy_base::serial::Mutex;
use convoy_config::settings::DnsCheck;
use convoy_dns::{DnsError, Resolve};
use convoy_mailauth::auth_results::{self, AuthCheckResult, MethodResult, Verdict};
use convoy_mailauth::dkim::{self, Keys, Signature};
use convoy_mailauth::spf::{self, SpfInput};
use convoy_message::address::Address;
use convoy_message::headers::Headers;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{HEADROOM_BYTES, MAX_HEADER_BYTES, SenderClaim};

pub(crate) use self::client_name::ClientName;
use self::client_name::SilentAddresses;
use self::dns::TracingResolver;
use crate::admission::workers::Workers;

/// Maximum concurrent checks; further checks wait. Each check has one DNS query in flight at a
/// time, so the checks use at most half of the resolver's concurrent queries and leave the rest for
/// delivery.
const MAX_CHECKS: u64 = 128;
/// Timeout of a check, including the wait for a permit. A check that exceeds it yields a temporary
/// error (RFC 7208 4.6.4).
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of looking up a client's name for milters, including the wait for a permit.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);
/// Messages up to this size are hashed on the connection's thread, which is quick enough not to
/// delay other connections.
const MAX_INLINE_HASH_BYTES: usize = 256 * 1024;
const TOO_LONG: &str = "the DNS took too long";

/// Runs the sender checks of a node.
pub(crate) struct SenderChecks {
    resolver: Arc<dyn Resolve>,
    permits: Pool,
    timeout: Duration,
    silent: Mutex<SilentAddresses>,
}

/// The results of the checks for one message.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckResults {
    /// The host names of this server and its cluster. An incoming `Authentication-Results` field
    /// that claims to come from one of these hosts is forged and is removed.
    pub(crate) own_names: Vec<String>,
    results: Vec<MethodResult>,
    /// The DNS queries of each check for which tracing is enabled.
    traces: Vec<(&'static str, Vec<String>)>,
}

impl CheckResults {
    /// The header fields to prepend to the message.
    pub(crate) fn fields(&self, host: &str) -> String {
        let mut fields = auth_results::field(host, &self.results);
        for (method, lines) in &self.traces {
            fields.push_str(&format!("X-DNS-Trace: {method}"));
            lines.iter().for_each(|line| fields.extend(["\r\n\t", line.as_str()]));
            fields.push_str("\r\n");
        }
        fields
    }

    /// The log lines for the traced checks.
    pub(crate) fn log_lines(&self) -> Vec<String> {
        let mut told = Vec::new();
        for (method, lines) in &self.traces {
            told.extend(lines.iter().map(|line| format!("{method}: {line}")));
            let results = self.results.iter().filter(|finding| finding.method == *method);
            told.extend(results.map(|finding| {
                let AuthCheckResult { verdict, reason } = &finding.judgement;
                let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
                // The reason may quote untrusted DNS data, so control characters are replaced.
                format!("{method}: {}{reason}", verdict.name()).replace(char::is_control, "?")
            }));
        }
        told
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.results.extend(more.results);
        self.traces.extend(more.traces);
    }

    fn trace(&mut self, method: &'static str, look: TracingResolver<'_>) {
        self.traces.extend(look.into_trace().map(|lines| (method, lines)));
    }
}

impl SenderChecks {
    pub(crate) fn new(resolver: Arc<dyn Resolve>) -> Self {
        // A party whose lookups hang takes at most half of what the others leave.
        let permits = Pool::new(MAX_CHECKS, Policy::Headroom(1));
        Self { resolver, permits, timeout: CHECK_TIMEOUT, silent: Mutex::default() }
    }

    /// Looks up the name that milters get for a client.
    pub(crate) async fn client_name(&self, client: IpAddr, party: &Party) -> ClientName {
        if let Some(name) = ClientName::of_localhost(client) {
            return name;
        }
        let is_silent = self.silent.lock().contains(monotonic(), client);
        if !is_silent {
            let looking = async {
                let _permit = self.permits.acquire(party, 1).await;
                let mut look = TracingResolver::new(&*self.resolver, false);
                ClientName::look_up(&mut look, client).await
            };
            if let Ok(name) = tokio::time::timeout(NAME_TIMEOUT, looking).await {
                return name.sanitized();
            }
            self.silent.lock().insert(monotonic(), client);
        }
        ClientName::Undecided { pointer: None, why: TOO_LONG.to_owned() }
    }

    /// Runs the SPF and reverse DNS checks. Also returns the rejection reply if the message must be
    /// refused.
    pub(crate) async fn check_sender(
        &self,
        claim: &SenderClaim,
        client: IpAddr,
        party: &Party,
    ) -> (CheckResults, Option<Reply>) {
        let client = client.to_canonical();
        let checks = &claim.settings.checks;
        let mut lookups = [checks.spf, checks.iprev].map(|check| {
            TracingResolver::new(&*self.resolver, check.is_some_and(|check| check.traces))
        });
        let [by_policy, by_name] = &mut lookups;
        let policy = async {
            let judging = spf(by_policy, claim, client, checks.spf_max_voids);
            Some((checks.spf?, self.bounded(party, judging).await.unwrap_or_else(|late| late)))
        };
        let name = async {
            let judging = iprev(by_name, client);
            Some((checks.iprev?, self.bounded(party, judging).await.unwrap_or_else(|late| late)))
        };
        let (policy, name) = futures_util::join!(policy, name);
        let (mut findings, mut refusal) = (CheckResults::default(), None);
        let [by_policy, by_name] = lookups;
        if let Some((check, judgement)) = policy {
            refusal =
                rejects(check, judgement.verdict).then(|| spf_refusal(&judgement, claim, client));
            let sender = match claim.sender.address() {
                Some(address) => ("smtp.mailfrom", address.to_string()),
                None => ("smtp.helo", claim.greeting.clone()),
            };
            findings.results.push(MethodResult {
                method: "spf",
                judgement,
                properties: vec![sender],
            });
            findings.trace("spf", by_policy);
        }
        if let Some((check, judgement)) = name {
            let is_refused = refusal.is_none() && rejects(check, judgement.verdict);
            refusal = is_refused.then(|| iprev_refusal(&judgement, client)).or(refusal);
            let shown = (!claim.settings.hide_message_source).then(|| client.to_string());
            let properties = shown.map(|client| ("policy.iprev", client)).into_iter().collect();
            findings.results.push(MethodResult { method: "iprev", judgement, properties });
            findings.trace("iprev", by_name);
        }
        (findings, refusal)
    }

    /// Verifies the DKIM signatures of a message.
    pub(crate) async fn check_dkim(
        &self,
        check: DnsCheck,
        (workers, party): (&Workers, &Party),
        message: &mut BytesMut,
    ) -> CheckResults {
        // If the header exceeds `MAX_HEADER_BYTES`, no signatures are checked, because the message
        // is about to be rejected anyway.
        let headers = Headers::within(&message[HEADROOM_BYTES..], MAX_HEADER_BYTES);
        let signatures = headers.map(|headers| dkim::signatures(&headers)).unwrap_or_default();
        let mut look = TracingResolver::new(&*self.resolver, check.traces);
        let finding =
            |(judgement, properties)| MethodResult { method: "dkim", judgement, properties };
        let mut findings = CheckResults::default();
        if signatures.is_empty() {
            findings.results.push(finding((Verdict::None.into(), Vec::new())));
        } else {
            let properties: Vec<_> = signatures.iter().map(properties).collect();
            let keys = self.fetch_keys(&mut look, party, &signatures).await;
            let signatures = signatures.into_iter().zip(keys).collect();
            let judgements = verify_signatures((workers, party), message, signatures).await;
            findings.results.extend(judgements.into_iter().zip(properties).map(finding));
        }
        findings.trace("dkim", look);
        findings
    }

    async fn fetch_keys(
        &self,
        look: &mut TracingResolver<'_>,
        party: &Party,
        signatures: &[Signature],
    ) -> Vec<Keys> {
        let mut keys = Vec::with_capacity(signatures.len());
        let looking = async {
            for signature in signatures {
                let found = match signature.record_name() {
                    Some(name) => look.texts(name).await,
                    None => Ok(Vec::new()),
                };
                keys.push(match found {
                    Err(DnsError::Temporary(why)) => {
                        Err(AuthCheckResult::new(Verdict::TempError, why))
                    }
                    found => Ok(found.unwrap_or_default()),
                });
            }
        };
        if let Err(late) = self.bounded(party, looking).await {
            keys.resize(signatures.len(), Err(late));
        }
        keys
    }

    /// Runs a check within the concurrency limits and the timeout.
    async fn bounded<T>(
        &self,
        party: &Party,
        check: impl Future<Output = T>,
    ) -> Result<T, AuthCheckResult> {
        let work = async {
            let _permit = self.permits.acquire(party, 1).await;
            check.await
        };
        let late = || AuthCheckResult::new(Verdict::TempError, TOO_LONG);
        tokio::time::timeout(self.timeout, work).await.map_err(|_| late())
    }
}

async fn spf(
    look: &mut TracingResolver<'_>,
    claim: &SenderClaim,
    client: IpAddr,
    max_voids: u32,
) -> AuthCheckResult {
    spf::evaluate(SpfInput::new(client, &claim.greeting, &claim.sender), max_voids, look).await
}

async fn iprev(look: &mut TracingResolver<'_>, client: IpAddr) -> AuthCheckResult {
    match ClientName::look_up(look, client).await {
        ClientName::Confirmed(_) => Verdict::Pass.into(),
        ClientName::Unconfirmed(_) => {
            AuthCheckResult::new(Verdict::Fail, "no name of the address leads back to it")
        }
        ClientName::Missing => AuthCheckResult::new(Verdict::PermError, "the address has no name"),
        ClientName::Undecided { why, .. } => AuthCheckResult::new(Verdict::TempError, why),
    }
}

/// Verifies the signatures cryptographically. Large messages are handled on a blocking thread, so
/// that other connections are not delayed.
async fn verify_signatures(
    (workers, party): (&Workers, &Party),
    message: &mut BytesMut,
    signatures: Vec<(Signature, Keys)>,
) -> Vec<AuthCheckResult> {
    let now = Timestamp::now();
    let judge = move |message: &[u8], signatures: &[(Signature, Keys)]| {
        let text = &message[HEADROOM_BYTES..];
        let headers = Headers::parse(text);
        dkim::verify(&headers, &text[headers.body_offset()..], signatures, now)
    };
    if message.len() <= MAX_INLINE_HASH_BYTES {
        return judge(message, &signatures);
    }
    let count = signatures.len();
    let whole = std::mem::take(message).freeze();
    let lent = whole.clone();
    let judged = workers.run(party, move || judge(&lent, &signatures)).await;
    // This is the only remaining reference, so the conversion does not copy.
    *message = BytesMut::from(whole);
    let failed = AuthCheckResult::new(Verdict::TempError, "the check ended abnormally");
    judged.unwrap_or_else(|_| vec![failed; count])
}

/// The `Authentication-Results` properties that identify a signature.
fn properties(signature: &Signature) -> Vec<(&'static str, String)> {
    let Signature { domain, selector, shown, .. } = signature;
    let all = [("header.d", domain), ("header.s", selector), ("header.b", shown)];
    let known = all.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(name, value)| (name, value.clone())).collect()
}

/// Whether the check is configured to reject a message with this result.
const fn rejects(check: DnsCheck, verdict: Verdict) -> bool {
    match verdict {
        Verdict::Fail => check.rejects_fail,
        Verdict::TempError => check.rejects_temperror,
        Verdict::PermError => check.rejects_permerror,
        Verdict::None | Verdict::Pass | Verdict::SoftFail | Verdict::Neutral | Verdict::Policy => {
            false
        }
    }
}

/// The rejection reply for an SPF result (RFC 7208 8.4 to 8.7, RFC 7372 3.2).
fn spf_refusal(judgement: &AuthCheckResult, claim: &SenderClaim, client: IpAddr) -> Reply {
    let sender = claim.sender.address();
    let domain = sender.map_or_else(|| claim.greeting.clone(), Address::domain_key);
    let AuthCheckResult { verdict, reason } = judgement;
    let policy = format!("the SPF policy of {domain}");
    if *verdict == Verdict::TempError {
        Reply::new(451, 4, 3, format!("{policy} is not known now, try again later"))
    } else if *verdict == Verdict::PermError {
        Reply::new(550, 7, 24, format!("{policy} cannot be used: {reason}"))
    } else {
        Reply::new(550, 7, 23, format!("{policy} does not allow mail from {client}"))
    }
}

/// The rejection reply for a reverse DNS result (RFC 7372 3.3).
fn iprev_refusal(judgement: &AuthCheckResult, client: IpAddr) -> Reply {
    if judgement.verdict == Verdict::TempError {
        let text = format!("the name of {client} is not known now, try again later");
        return Reply::new(451, 4, 3, text);
    }
    Reply::new(550, 7, 25, format!("{client} is not welcome: {}", judgement.reason))
}

#[cfg(test)]
mod tests;
