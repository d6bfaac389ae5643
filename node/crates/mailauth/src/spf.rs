//! SPF evaluation (RFC 7208): whether a domain's published policy authorizes a client to send its
//! mail.
//!
//! `SpfCheck` is a state machine without I/O. It emits DNS queries and consumes their answers until
//! it has a result, and it enforces the lookup limits. Explanations (`exp=`) are parsed but
//! not fetched.

mod client_name;
mod macros;
mod record;

use std::net::IpAddr;
use std::vec::IntoIter;

use convoy_message::address::check_domain;
use ipnet::IpNet;

use self::client_name::is_within;
use self::macros::DomainSpec;
pub use self::macros::SpfInput;
pub use self::record::SEVERAL_POLICIES;
use self::record::{Mechanism, Policy, Prefixes};
use crate::auth_results::{AuthCheckResult, Verdict};

/// Maximum number of terms that cause DNS lookups (RFC 7208 4.6.4).
const TERMS_MAX: u32 = 10;
/// Maximum number of hosts for one `mx` mechanism, or names for one `ptr` (RFC 7208 4.6.4).
const HOSTS_MAX: usize = 10;
/// Default limit on void lookups, which are terms that find no records (RFC 7208 4.6.4).
pub const VOIDS_MAX: u32 = 2;

/// A DNS query that the evaluation needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpfQuery {
    /// TXT records.
    Texts(String),
    /// The addresses of a host: either AAAA or A records.
    Addresses { host: String, of_ipv6: bool },
    /// The hosts in a domain's MX records.
    Exchangers(String),
    /// PTR records.
    Names(IpAddr),
}

/// The answer to a DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpfAnswer {
    /// TXT records or host names.
    Texts(Vec<String>),
    /// IP addresses.
    Addresses(Vec<IpAddr>),
    /// NXDOMAIN, or no records of the requested type.
    Nothing,
    /// The lookup failed for the given reason.
    Failed(String),
}

/// The next step of an SPF check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The caller must run this query and pass the result to `SpfCheck::answer`.
    Ask(SpfQuery),
    /// The check is complete.
    Done(AuthCheckResult),
}

/// An SPF check in progress.
#[derive(Debug)]
pub struct SpfCheck {
    facts: SpfInput,
    /// The stack of policies being evaluated. Each policy has an `include` mechanism that led to
    /// the next one.
    stack: Vec<PolicyFrame>,
    waiting: PendingQuery,
    terms_left: u32,
    voids_left: u32,
    /// Whether the current `mx` or `ptr` term has found an address of any of its hosts.
    has_found_address: bool,
    /// The client's validated names, once `%{p}` has needed them.
    client_names: Option<Vec<String>>,
}

impl SpfAnswer {
    /// Creates an answer without records: a temporary failure if `reason` is given, otherwise an
    /// empty answer.
    #[must_use]
    pub fn without(reason: Option<String>) -> Self {
        reason.map_or(Self::Nothing, Self::Failed)
    }
}

/// A DNS resolver for SPF checks.
pub trait SpfResolver: Send {
    /// Runs a DNS query.
    fn ask(&mut self, question: SpfQuery) -> impl Future<Output = SpfAnswer> + Send;
}

/// Runs an SPF check to completion. More than `max_voids` void lookups give a `permerror`.
pub async fn evaluate(
    facts: SpfInput,
    max_voids: u32,
    dns: &mut impl SpfResolver,
) -> AuthCheckResult {
    let (mut check, mut step) = SpfCheck::begin(facts, max_voids);
    loop {
        match step {
            Step::Ask(question) => step = check.answer(dns.ask(question).await),
            Step::Done(result) => return result,
        }
    }
}

/// A policy under evaluation, with the index of its next directive.
#[derive(Debug)]
struct PolicyFrame {
    domain: String,
    policy: Policy,
    next: usize,
}

/// The purpose of the outstanding DNS query.
#[derive(Debug)]
enum PendingQuery {
    /// No query is outstanding.
    No,
    /// The SPF record of a domain.
    Policy(String, PolicySource),
    /// The addresses for an `a` mechanism, to compare with the client's.
    Addresses(Prefixes),
    /// The addresses for an `exists` mechanism; any address is a match.
    Existence,
    Exchangers(Prefixes),
    /// The addresses of one MX host, with the hosts that remain to be tried.
    MxHost(Prefixes, IntoIter<String>),
    /// The client's PTR names. Only those within this domain count.
    Names(String),
    /// The addresses of one PTR name, to forward-confirm it, with the names that remain to be
    /// tried.
    Name(IntoIter<String>),
    /// The client's PTR names, for `%{p}`.
    MacroNames,
    /// The addresses of this PTR name, for `%{p}`, with the names that remain to be tried.
    MacroName(String, IntoIter<String>),
}

/// How the evaluation reached a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PolicySource {
    First,
    Included,
    /// The policy was reached through `redirect=`, and replaces the policy that contains that
    /// modifier.
    Redirect,
}

/// The result of one evaluation step. An error ends the whole check.
type StepResult = Result<Step, AuthCheckResult>;

impl SpfCheck {
    /// Starts a check by querying the domain's policy. More than `max_voids` void lookups give a
    /// `permerror`.
    #[must_use]
    pub fn begin(mut facts: SpfInput, max_voids: u32) -> (Self, Step) {
        if facts.local.is_empty() {
            "postmaster".clone_into(&mut facts.local);
        }
        let domain = facts.domain.clone();
        let has_policy = domain.contains('.') && check_domain(&domain).is_ok();
        let mut check = Self {
            facts,
            stack: Vec::new(),
            waiting: PendingQuery::No,
            terms_left: TERMS_MAX,
            voids_left: max_voids,
            has_found_address: false,
            client_names: None,
        };
        // Address literals and single-label names have no policy (RFC 7208 4.3).
        let step = if has_policy && !domain.starts_with('[') {
            check.ask_policy(domain, PolicySource::First)
        } else {
            Step::Done(Verdict::None.into())
        };
        (check, step)
    }

    /// Processes the answer to the last query and returns the next step.
    pub fn answer(&mut self, answer: SpfAnswer) -> Step {
        self.process_answer(answer).unwrap_or_else(Step::Done)
    }

    fn process_answer(&mut self, answer: SpfAnswer) -> StepResult {
        let matches = match std::mem::replace(&mut self.waiting, PendingQuery::No) {
            PendingQuery::Policy(domain, part) => return self.enter(domain, part, answer),
            PendingQuery::Addresses(prefixes) => {
                let found = self.addresses(answer)?;
                self.is_among(&found, prefixes)
            }
            PendingQuery::Existence => !self.addresses(answer)?.is_empty(),
            PendingQuery::Exchangers(prefixes) => {
                let hosts = self.texts(answer)?;
                if hosts.len() > HOSTS_MAX {
                    return Err(perm_error("a domain has more than 10 mail exchangers"));
                }
                return self.next_mx_host(prefixes, hosts.into_iter());
            }
            PendingQuery::MxHost(prefixes, rest) => {
                let found = self.host_addresses(answer, rest.len())?;
                if !self.is_among(&found, prefixes) {
                    return self.next_mx_host(prefixes, rest);
                }
                true
            }
            PendingQuery::Names(domain) => {
                // For `ptr`, a DNS failure counts as no match (RFC 7208 5.5).
                let mut names = match answer {
                    SpfAnswer::Failed(_) => Vec::new(),
                    known => self.texts(known)?,
                };
                names.truncate(HOSTS_MAX);
                names.retain(|name| is_within(name, &domain));
                return self.next_name(names.into_iter());
            }
            PendingQuery::Name(rest) => {
                let found = match answer {
                    SpfAnswer::Failed(_) => Vec::new(),
                    known => self.host_addresses(known, rest.len())?,
                };
                if !found.contains(&self.facts.client) {
                    return self.next_name(rest);
                }
                true
            }
            PendingQuery::MacroNames => {
                let mut names = if let SpfAnswer::Texts(names) = answer { names } else { vec![] };
                names.truncate(HOSTS_MAX);
                return self.next_macro_name(names.into_iter());
            }
            PendingQuery::MacroName(name, rest) => {
                if matches!(answer, SpfAnswer::Addresses(all) if all.contains(&self.facts.client)) {
                    self.client_names.get_or_insert_default().push(name);
                }
                return self.next_macro_name(rest);
            }
            PendingQuery::No => false,
        };
        self.decide(matches)
    }

    fn next_mx_host(&mut self, prefixes: Prefixes, mut rest: IntoIter<String>) -> StepResult {
        match rest.next() {
            Some(host) => {
                self.waiting = PendingQuery::MxHost(prefixes, rest);
                Ok(Step::Ask(self.addresses_of(host)))
            }
            None => self.decide(false),
        }
    }

    fn next_name(&mut self, mut rest: IntoIter<String>) -> StepResult {
        match rest.next() {
            Some(name) => {
                self.waiting = PendingQuery::Name(rest);
                Ok(Step::Ask(self.addresses_of(name)))
            }
            None => self.decide(false),
        }
    }

    /// Starts to validate the client's names for `%{p}`. That counts as one term (RFC 7208 4.6.4).
    fn ask_macro_names(&mut self) -> StepResult {
        self.count_term()?;
        self.client_names = Some(Vec::new());
        self.waiting = PendingQuery::MacroNames;
        Ok(Step::Ask(SpfQuery::Names(self.facts.client)))
    }

    /// Validates the next name for `%{p}`, or returns to the term that has the macro.
    fn next_macro_name(&mut self, mut rest: IntoIter<String>) -> StepResult {
        let Some(name) = rest.next() else { return self.resume() };
        self.waiting = PendingQuery::MacroName(name.clone(), rest);
        Ok(Step::Ask(self.addresses_of(name)))
    }

    /// Queries only addresses of the client's address family, since no others can match (RFC 7208
    /// 5).
    const fn addresses_of(&self, host: String) -> SpfQuery {
        SpfQuery::Addresses { host, of_ipv6: self.facts.client.is_ipv6() }
    }

    fn addresses(&mut self, answer: SpfAnswer) -> Result<Vec<IpAddr>, AuthCheckResult> {
        match answer {
            SpfAnswer::Addresses(found) if !found.is_empty() => Ok(found),
            SpfAnswer::Failed(why) => Err(AuthCheckResult::new(Verdict::TempError, why)),
            SpfAnswer::Addresses(_) | SpfAnswer::Texts(_) | SpfAnswer::Nothing => self.void(),
        }
    }

    /// The addresses of one host of an `mx` or `ptr` term, of which `hosts_left` remain. The term
    /// is one void lookup if none of its hosts has an address.
    fn host_addresses(
        &mut self,
        answer: SpfAnswer,
        hosts_left: usize,
    ) -> Result<Vec<IpAddr>, AuthCheckResult> {
        match answer {
            SpfAnswer::Addresses(found) if !found.is_empty() => {
                self.has_found_address = true;
                Ok(found)
            }
            SpfAnswer::Failed(why) => Err(AuthCheckResult::new(Verdict::TempError, why)),
            _ if hosts_left > 0 || self.has_found_address => Ok(Vec::new()),
            SpfAnswer::Addresses(_) | SpfAnswer::Texts(_) | SpfAnswer::Nothing => self.void(),
        }
    }

    /// The host names in an answer. A null MX gives an empty list, but is not a void lookup.
    fn texts(&mut self, answer: SpfAnswer) -> Result<Vec<String>, AuthCheckResult> {
        match answer {
            SpfAnswer::Texts(found) => Ok(found),
            SpfAnswer::Failed(why) => Err(AuthCheckResult::new(Verdict::TempError, why)),
            SpfAnswer::Addresses(_) | SpfAnswer::Nothing => self.void(),
        }
    }

    /// Counts a void lookup against the limit.
    fn void<T>(&mut self) -> Result<Vec<T>, AuthCheckResult> {
        let left = self.voids_left.checked_sub(1);
        self.voids_left =
            left.ok_or_else(|| perm_error("it names too much that does not exist"))?;
        Ok(Vec::new())
    }

    fn is_among(&self, found: &[IpAddr], prefixes: Prefixes) -> bool {
        let client = self.facts.client;
        let length = if client.is_ipv4() { prefixes.v4 } else { prefixes.v6 };
        let mut same = found.iter().filter(|address| address.is_ipv4() == client.is_ipv4());
        same.any(|address| IpNet::new(*address, length).is_ok_and(|net| net.contains(&client)))
    }

    /// Parses the policy in a TXT answer and starts to evaluate it.
    fn enter(&mut self, domain: String, part: PolicySource, answer: SpfAnswer) -> StepResult {
        let texts = match answer {
            SpfAnswer::Texts(texts) => texts,
            SpfAnswer::Failed(why) => return Err(AuthCheckResult::new(Verdict::TempError, why)),
            SpfAnswer::Addresses(_) | SpfAnswer::Nothing => Vec::new(),
        };
        let policy = match (Policy::from_txt_records(&texts), part) {
            (Ok(Some(policy)), _) => policy,
            (Ok(None), PolicySource::First) => return Err(Verdict::None.into()),
            (Ok(None), PolicySource::Included | PolicySource::Redirect) => {
                return Err(perm_error(format!("{domain} has no policy")));
            }
            (Err(error), _) => return Err(perm_error(format!("{domain}: {error}"))),
        };
        if part == PolicySource::Redirect {
            self.stack.pop();
        }
        self.stack.push(PolicyFrame { domain, policy, next: 0 });
        self.resume()
    }

    /// Evaluates the current policy's terms until one matches or needs a DNS lookup.
    fn resume(&mut self) -> StepResult {
        while let Some(open) = self.stack.last_mut() {
            let Some(directive) = open.policy.directives.get(open.next) else {
                return self.end();
            };
            let spec = directive.mechanism.domain();
            if self.client_names.is_none() && spec.is_some_and(DomainSpec::has_client_name) {
                return self.ask_macro_names();
            }
            open.next += 1;
            match &directive.mechanism {
                Mechanism::All => return self.decide(true),
                Mechanism::Network(network) if network.contains(&self.facts.client) => {
                    return self.decide(true);
                }
                Mechanism::Network(_) => {}
                needs_lookup => {
                    let needs_lookup = needs_lookup.clone();
                    return self.ask(&needs_lookup);
                }
            }
        }
        Ok(Step::Done(Verdict::Neutral.into()))
    }

    fn ask(&mut self, mechanism: &Mechanism) -> StepResult {
        self.count_term()?;
        self.has_found_address = false;
        let name = |spec: Option<&DomainSpec>| match spec {
            Some(spec) => self.expand(spec),
            None => self.domain().to_owned(),
        };
        let (waiting, question) = match mechanism {
            Mechanism::All | Mechanism::Network(_) => return self.resume(),
            Mechanism::Include(spec) => {
                let domain = name(Some(spec));
                return Ok(self.ask_policy(domain, PolicySource::Included));
            }
            Mechanism::Addresses(spec, prefixes) => {
                (PendingQuery::Addresses(*prefixes), self.addresses_of(name(spec.as_ref())))
            }
            Mechanism::Exchangers(spec, prefixes) => {
                (PendingQuery::Exchangers(*prefixes), SpfQuery::Exchangers(name(spec.as_ref())))
            }
            Mechanism::Exists(spec) => {
                // `exists` always queries A records, even for an IPv6 client (RFC 7208 5.7).
                (
                    PendingQuery::Existence,
                    SpfQuery::Addresses { host: name(Some(spec)), of_ipv6: false },
                )
            }
            Mechanism::Names(spec) => {
                (PendingQuery::Names(name(spec.as_ref())), SpfQuery::Names(self.facts.client))
            }
        };
        self.waiting = waiting;
        Ok(Step::Ask(question))
    }

    fn ask_policy(&mut self, domain: String, part: PolicySource) -> Step {
        self.waiting = PendingQuery::Policy(domain.clone(), part);
        Step::Ask(SpfQuery::Texts(domain))
    }

    fn count_term(&mut self) -> Result<(), AuthCheckResult> {
        let left = self.terms_left.checked_sub(1);
        self.terms_left = left.ok_or_else(|| perm_error("it asks the DNS more than 10 times"))?;
        Ok(())
    }

    fn expand(&self, spec: &DomainSpec) -> String {
        let names = self.client_names.as_deref().unwrap_or_default();
        spec.expand(&self.facts, self.domain(), client_name::choose(names, self.domain()))
    }

    /// The domain of the current policy.
    fn domain(&self) -> &str {
        self.stack.last().map_or(&self.facts.domain, |open| &open.domain)
    }

    /// Handles the end of a policy in which nothing matched: follows `redirect=`, or else gives
    /// `neutral`.
    fn end(&mut self) -> StepResult {
        let redirect = self.stack.last().and_then(|open| open.policy.redirect.as_ref());
        if self.client_names.is_none() && redirect.is_some_and(DomainSpec::has_client_name) {
            return self.ask_macro_names();
        }
        let Some(domain) = redirect.map(|spec| self.expand(spec)) else {
            return self.leave(Verdict::Neutral);
        };
        self.count_term()?;
        Ok(self.ask_policy(domain, PolicySource::Redirect))
    }

    /// Ends the policy with the current term's qualifier if the term matched; otherwise continues
    /// with the next term.
    fn decide(&mut self, matches: bool) -> StepResult {
        let term = self.stack.last().and_then(|open| {
            let directive = open.policy.directives.get(open.next.checked_sub(1)?)?;
            Some(directive.qualifier.verdict())
        });
        match term {
            Some(verdict) if matches => self.leave(verdict),
            Some(_) | None => self.resume(),
        }
    }

    /// Ends the current policy. The `include` that led to it matches only if the result is `pass`
    /// (RFC 7208 5.2).
    fn leave(&mut self, verdict: Verdict) -> StepResult {
        self.stack.pop();
        if self.stack.is_empty() {
            return Ok(Step::Done(verdict.into()));
        }
        self.decide(verdict == Verdict::Pass)
    }
}

fn perm_error(why: impl Into<String>) -> AuthCheckResult {
    AuthCheckResult::new(Verdict::PermError, why)
}

#[cfg(test)]
mod tests;
