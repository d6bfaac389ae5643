//! Who sends a message, and who signed it: looked at before it is taken, where its source asks for
//! that.
//!
//! Owns how many checks are under way and how long one may take. A DNS that does not answer makes a
//! temporary error of a check; it never loses mail.

mod dns;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use convoy_base::clock::Timestamp;
use convoy_config::settings::DnsCheck;
use convoy_dns::{DnsError, Family, Resolve};
use convoy_mailauth::auth_results::{self, Finding, Judgement, Verdict};
use convoy_mailauth::dkim::{self, Keys, Signature};
use convoy_mailauth::spf::{self, Facts};
use convoy_message::address::Address;
use convoy_message::headers::Headers;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{Claim, HEADROOM_BYTES, MAX_HEADER_BYTES};
use tokio::task::spawn_blocking;

use self::dns::Look;
use crate::admission::fair_semaphore::Turns;

/// Checks under way at once; the others wait. Each asks for one name at a time, which leaves delivery
/// half of what the resolver looks up at once.
const CHECKS_MAX: usize = 128;
/// Those for one client: whoever makes it wait for names that never answer waits alone.
const CLIENT_CHECKS_MAX: usize = 16;
/// A check that takes longer, with its wait, ends in a temporary error (RFC 7208 4.6.4).
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Names of a client that are looked up.
const NAMES_MAX: usize = 10;
/// Bytes of a message that are hashed without keeping other connections waiting.
const QUICK_BYTES: usize = 256 * 1024;

/// The checks of a node.
pub(crate) struct Checks {
    resolver: Arc<dyn Resolve>,
    turns: Turns,
    patience: Duration,
}

/// What was found out about a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    /// Names that only this server and its cluster may give results under.
    pub(crate) speakers: Vec<String>,
    results: Vec<Finding>,
    /// What the DNS was asked, by check, where that is to be told.
    traces: Vec<(&'static str, Vec<String>)>,
}

impl Findings {
    /// The fields for the top of the header.
    pub(crate) fn fields(&self, host: &str) -> String {
        let mut fields = auth_results::field(host, &self.results);
        for (method, lines) in &self.traces {
            fields.push_str(&format!("X-DNS-Trace: {method}"));
            lines.iter().for_each(|line| fields.extend(["\r\n\t", line.as_str()]));
            fields.push_str("\r\n");
        }
        fields
    }

    /// What the log tells of it.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut told = Vec::new();
        for (method, lines) in &self.traces {
            told.extend(lines.iter().map(|line| format!("{method}: {line}")));
            let results = self.results.iter().filter(|finding| finding.method == *method);
            told.extend(results.map(|finding| {
                let Judgement { verdict, reason } = &finding.judgement;
                let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
                // It may repeat what others have in their DNS.
                format!("{method}: {}{reason}", verdict.name()).replace(char::is_control, "?")
            }));
        }
        told
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.results.extend(more.results);
        self.traces.extend(more.traces);
    }

    fn trace(&mut self, method: &'static str, look: Look<'_>) {
        self.traces.extend(look.told().map(|lines| (method, lines)));
    }
}

impl Checks {
    pub(crate) fn new(resolver: Arc<dyn Resolve>) -> Self {
        let turns = Turns::new(CHECKS_MAX, CLIENT_CHECKS_MAX);
        Self { resolver, turns, patience: CHECK_TIMEOUT }
    }

    /// Looks at who sends. Gives the reply, too, if the message is not to be taken.
    pub(crate) async fn sender(&self, claim: &Claim, client: IpAddr) -> (Findings, Option<Reply>) {
        let client = client.to_canonical();
        let checks = &claim.settings.checks;
        let mut looks = [checks.spf, checks.iprev]
            .map(|check| Look::new(&*self.resolver, check.is_some_and(|check| check.traces)));
        let [by_policy, by_name] = &mut looks;
        let policy = async {
            let judging = spf(by_policy, claim, client, checks.spf_max_voids);
            Some((checks.spf?, self.bounded(client, judging).await.unwrap_or_else(|late| late)))
        };
        let name = async {
            let judging = iprev(by_name, client);
            Some((checks.iprev?, self.bounded(client, judging).await.unwrap_or_else(|late| late)))
        };
        let (policy, name) = futures_util::join!(policy, name);
        let (mut findings, mut refusal) = (Findings::default(), None);
        let [by_policy, by_name] = looks;
        if let Some((check, judgement)) = policy {
            refusal =
                rejects(check, judgement.verdict).then(|| spf_refusal(&judgement, claim, client));
            let sender = match claim.sender.address() {
                Some(address) => ("smtp.mailfrom", address.to_string()),
                None => ("smtp.helo", claim.greeting.clone()),
            };
            findings.results.push(Finding { method: "spf", judgement, properties: vec![sender] });
            findings.trace("spf", by_policy);
        }
        if let Some((check, judgement)) = name {
            let is_refused = refusal.is_none() && rejects(check, judgement.verdict);
            refusal = is_refused.then(|| iprev_refusal(&judgement, client)).or(refusal);
            let shown = (!claim.settings.hide_message_source).then(|| client.to_string());
            let properties = shown.map(|client| ("policy.iprev", client)).into_iter().collect();
            findings.results.push(Finding { method: "iprev", judgement, properties });
            findings.trace("iprev", by_name);
        }
        (findings, refusal)
    }

    /// Looks at the signatures of a message.
    pub(crate) async fn signatures(
        &self,
        check: DnsCheck,
        client: IpAddr,
        message: &mut BytesMut,
    ) -> Findings {
        // With a longer header it is refused soon.
        let headers = Headers::within(&message[HEADROOM_BYTES..], MAX_HEADER_BYTES);
        let signatures = headers.map(|headers| dkim::signatures(&headers)).unwrap_or_default();
        let mut look = Look::new(&*self.resolver, check.traces);
        let finding = |(judgement, properties)| Finding { method: "dkim", judgement, properties };
        let mut findings = Findings::default();
        if signatures.is_empty() {
            findings.results.push(finding((Verdict::None.into(), Vec::new())));
        } else {
            let properties: Vec<_> = signatures.iter().map(properties).collect();
            let keys = self.keys(&mut look, client, &signatures).await;
            let judgements = judge(message, signatures.into_iter().zip(keys).collect()).await;
            findings.results.extend(judgements.into_iter().zip(properties).map(finding));
        }
        findings.trace("dkim", look);
        findings
    }

    async fn keys(
        &self,
        look: &mut Look<'_>,
        client: IpAddr,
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
                    Err(DnsError::Temporary(why)) => Err(Judgement::new(Verdict::TempError, why)),
                    found => Ok(found.unwrap_or_default()),
                });
            }
        };
        if let Err(late) = self.bounded(client, looking).await {
            keys.resize(signatures.len(), Err(late));
        }
        keys
    }

    /// A check within its number and its time.
    async fn bounded<T>(
        &self,
        client: IpAddr,
        check: impl Future<Output = T>,
    ) -> Result<T, Judgement> {
        let work = self.turns.take(client, check);
        let late = || Judgement::new(Verdict::TempError, "the DNS took too long");
        tokio::time::timeout(self.patience, work).await.map_err(|_| late())
    }
}

async fn spf(look: &mut Look<'_>, claim: &Claim, client: IpAddr, max_voids: u32) -> Judgement {
    spf::judge(Facts::new(client, &claim.greeting, &claim.sender), max_voids, look).await
}

/// RFC 8601 2.7.3.
async fn iprev(look: &mut Look<'_>, client: IpAddr) -> Judgement {
    let names = match look.names(client).await {
        Ok(names) => names,
        Err(DnsError::Temporary(why)) => return Judgement::new(Verdict::TempError, why),
        Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {
            return Judgement::new(Verdict::PermError, "the address has no name");
        }
    };
    let mut failure = None;
    for name in names.into_iter().take(NAMES_MAX) {
        match look.addresses(name, Family::of(&client)).await {
            Ok(found) if found.contains(&client) => return Verdict::Pass.into(),
            Err(DnsError::Temporary(why)) => failure = Some(why),
            Ok(_) | Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {}
        }
    }
    match failure {
        Some(why) => Judgement::new(Verdict::TempError, why),
        None => Judgement::new(Verdict::Fail, "no name of the address leads back to it"),
    }
}

/// Does the arithmetic; for long messages where it keeps nobody waiting.
async fn judge(message: &mut BytesMut, signatures: Vec<(Signature, Keys)>) -> Vec<Judgement> {
    let now = Timestamp::now();
    let judge = move |message: &[u8], signatures: &[(Signature, Keys)]| {
        let text = &message[HEADROOM_BYTES..];
        let headers = Headers::parse(text);
        dkim::verify(&headers, &text[headers.body_offset()..], signatures, now)
    };
    if message.len() <= QUICK_BYTES {
        return judge(message, &signatures);
    }
    let count = signatures.len();
    let whole = std::mem::take(message).freeze();
    let lent = whole.clone();
    let judged = spawn_blocking(move || judge(&lent, &signatures)).await;
    // Nobody else has it any more, so it is not copied.
    *message = BytesMut::from(whole);
    let failed = Judgement::new(Verdict::TempError, "the check ended abnormally");
    judged.unwrap_or_else(|_| vec![failed; count])
}

/// By what readers know a signature.
fn properties(signature: &Signature) -> Vec<(&'static str, String)> {
    let Signature { domain, selector, shown, .. } = signature;
    let all = [("header.d", domain), ("header.s", selector), ("header.b", shown)];
    let known = all.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(name, value)| (name, value.clone())).collect()
}

/// Is a message refused after this verdict?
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

/// RFC 7208 8.4 to 8.7, RFC 7372 3.2.
fn spf_refusal(judgement: &Judgement, claim: &Claim, client: IpAddr) -> Reply {
    let sender = claim.sender.address();
    let domain = sender.map_or_else(|| claim.greeting.clone(), Address::domain_key);
    let Judgement { verdict, reason } = judgement;
    let policy = format!("the SPF policy of {domain}");
    if *verdict == Verdict::TempError {
        Reply::new(451, 4, 3, format!("{policy} is not known now, try again later"))
    } else if *verdict == Verdict::PermError {
        Reply::new(550, 7, 24, format!("{policy} cannot be used: {reason}"))
    } else {
        Reply::new(550, 7, 23, format!("{policy} does not allow mail from {client}"))
    }
}

/// RFC 7372 3.3.
fn iprev_refusal(judgement: &Judgement, client: IpAddr) -> Reply {
    if judgement.verdict == Verdict::TempError {
        let text = format!("the name of {client} is not known now, try again later");
        return Reply::new(451, 4, 3, text);
    }
    Reply::new(550, 7, 25, format!("{client} is not welcome: {}", judgement.reason))
}

#[cfg(test)]
mod tests;
