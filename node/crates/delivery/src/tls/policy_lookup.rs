//! TLS policy lookup: collects a host's TLSA records, its domain's MTA-STS policy and any
//! remembered TLS failure before a connection is opened.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_config::DomainSettings;
use convoy_dns::Resolve;
use convoy_dns::dnssec::Validate;
use convoy_dns::mx_route::Candidate;
use convoy_message::RequireTls;
use convoy_tls::connector::verify::VerifyMode;
use convoy_tls::dane::lookup::{self, DaneLookup, Target};
use convoy_tls::mta_sts::{Mode, StsAnswer};
use convoy_tls::policy::{
    Dane, Level, PlaintextReason, PolicyInput, RequiredVerification, Sts, TlsRptResult,
};
use convoy_tls::tlsrpt_event::{Outcome, PolicyUsed, TlsEvent};

use super::OutboundTls;
use crate::route::nodes::Lookups;

/// Everything that determines how connections to one host are encrypted.
pub(crate) struct HostTlsPolicy {
    pub(crate) situation: PolicyInput,
    /// Whether connections start with the TLS handshake.
    pub(crate) is_implicit: bool,
    /// The result of the DANE lookup, or `None` if no DNSSEC lookup was made.
    pub(crate) dane: Option<DaneLookup>,
    /// How and when TLS with the host failed, if it is listed as having broken TLS.
    pub(crate) broken: Option<String>,
    sts: StsAnswer,
    /// Whether another node was asked, and may not have answered. The domain is not told of that.
    is_unknown: bool,
}

/// The parameters of a TLS policy lookup.
#[derive(Clone, Copy)]
pub(crate) struct PolicyLookup<'a> {
    pub(crate) tls: &'a OutboundTls,
    /// The resolver without DNSSEC validation.
    pub(crate) resolver: &'a dyn Resolve,
    /// The lookups of another node, which replace this node's.
    pub(crate) remote: Option<&'a Lookups>,
    pub(crate) settings: &'a DomainSettings,
    pub(crate) use_dane: bool,
    pub(crate) use_mta_sts: bool,
    /// The TLS requirement of the message's sender (RFC 8689).
    pub(crate) require: RequireTls,
    /// Whether the queue has already waited out its first retry interval.
    pub(crate) waited: bool,
}

impl<'a> PolicyLookup<'a> {
    /// The resolver to use for routing: the DNSSEC-validating one if the policy needs it.
    pub(crate) fn resolver(&self) -> &'a dyn Resolve {
        let plain = self.remote.map_or(self.resolver, |remote| remote.resolver.as_ref());
        if self.needs_dnssec() { self.validator() } else { plain }
    }

    fn validator(&self) -> &'a dyn Validate {
        self.remote.map_or(&self.tls.validator, |remote| &remote.validator).as_ref()
    }

    /// The policy inputs that are known without any DNS or HTTPS lookup.
    pub(crate) fn situation(&self) -> PolicyInput {
        PolicyInput { require: self.require, waited: self.waited, ..PolicyInput::of(self.settings) }
    }

    /// Whether DNSSEC is needed: for DANE, or for REQUIRETLS, which also demands an authenticated
    /// MX lookup (RFC 8689 4.2.1).
    pub(crate) fn needs_dnssec(&self) -> bool {
        let wanted = self.use_dane || self.require == RequireTls::Required;
        wanted && self.situation().heeds_domain()
    }

    async fn dane(&self, candidate: &Candidate) -> Option<DaneLookup> {
        if self.needs_dnssec() {
            Some(lookup::find(self.validator(), target(candidate)).await)
        } else {
            None
        }
    }

    /// Whether the recipient domain's MTA-STS policy applies.
    pub(crate) fn needs_sts(&self) -> bool {
        self.use_mta_sts && self.situation().heeds_domain()
    }

    async fn sts(&self, candidate: &Candidate) -> StsAnswer {
        let policies = self.remote.map_or(&self.tls.sts_policies, |remote| &remote.sts_policies);
        match &candidate.domain {
            Some(domain) if self.needs_sts() => policies.policy_for(domain).await,
            Some(_) | None => StsAnswer::None,
        }
    }
}

impl HostTlsPolicy {
    pub(crate) async fn look_up(query: PolicyLookup<'_>, candidate: &Candidate) -> Self {
        let (dane, sts) = (query.dane(candidate).await, query.sts(candidate).await);
        let mut situation = query.situation();
        let is_implicit = query.settings.implicit_tls.applies_to(candidate.address.port());
        if is_implicit {
            situation.level = Level::of_implicit_tls(query.settings);
        }
        situation.sts = state_of(&sts, &candidate.host);
        situation.dane = dane.as_ref().map_or(Dane::NotAsked, |found| found.state);
        situation.sound_route = dane.as_ref().is_some_and(|found| found.sound_route)
            || candidate.domain.is_none()
            || matches!(situation.sts, Sts::Enforce { names: true } | Sts::Testing { names: true });
        let broken = query.tls.broken_hosts.reason(candidate.address);
        situation.broken = broken.is_some();
        let is_unknown =
            sts.is_unknown() || (query.remote.is_some() && situation.dane == Dane::Bogus);
        Self { situation, is_implicit, dane, broken, sts, is_unknown }
    }

    /// A one-line summary of the MTA-STS policy, or `None` if it was not looked up or the domain
    /// has none.
    pub(crate) fn sts_line(&self, host: &str) -> Option<String> {
        match &self.sts {
            StsAnswer::None => None,
            StsAnswer::FetchFailed { result, detail } => {
                Some(format!("MTA-STS policy: {result}: {detail}"))
            }
            StsAnswer::Policy(policy) => {
                let named = match (policy.mode, policy.covering(host)) {
                    (Mode::None, _) => "no requirements".to_owned(),
                    (_, Some(pattern)) => format!("{pattern} matches {host}"),
                    (_, None) => format!("no mx pattern matches {host}"),
                };
                Some(format!("MTA-STS policy {}: mode {}, {named}", policy.id, policy.mode))
            }
        }
    }

    /// How the server's certificate must be verified.
    pub(crate) fn check(&self) -> VerifyMode {
        let records = self.dane.as_ref().and_then(|found| found.check.clone());
        match (self.situation.rule().demand, records) {
            (RequiredVerification::Tlsa, Some(records)) => VerifyMode::Tlsa(Arc::new(records)),
            // If DANE is required but there is no usable TLSA record, the verification mode does
            // not matter: the policy decision treats every certificate as a mismatch.
            (RequiredVerification::Tlsa, None) | (RequiredVerification::Pkix, _) => {
                VerifyMode::Pkix
            }
            (RequiredVerification::Nothing, _) => VerifyMode::Record,
        }
    }

    /// The SNI name to send: the TLSA base domain if DANE applies, otherwise the host name (RFC
    /// 7672 3.2.1).
    pub(crate) fn server_name<'a>(&'a self, candidate: &'a Candidate) -> &'a str {
        match &self.dane {
            Some(found) if found.state == Dane::Usable => &found.base,
            Some(_) | None => &candidate.host,
        }
    }

    /// Explains why plaintext is used, including the remembered TLS failure if that is the reason.
    pub(crate) fn plaintext_reason(&self, clear: PlaintextReason) -> String {
        let broken = self.broken.as_ref().filter(|_| clear == PlaintextReason::Remembered);
        broken.map_or_else(|| clear.to_string(), |why| format!("{clear}: {why}"))
    }

    /// The TLS-RPT event for a connection, or `None` if there is nothing to report.
    pub(crate) fn event(
        &self,
        candidate: &Candidate,
        queue_domain: &str,
        reached: Option<(IpAddr, Option<IpAddr>)>,
        rpt_result: TlsRptResult,
        detail: &str,
    ) -> Option<TlsEvent> {
        let outcome = match rpt_result {
            _ if self.is_unknown => return None,
            TlsRptResult::Nothing => return None,
            TlsRptResult::Success => Outcome::Success,
            // If the MTA-STS policy could not be fetched, report the fetch error and not the
            // connection's detail.
            TlsRptResult::Failure(result) => {
                let detail = match &self.sts {
                    StsAnswer::FetchFailed { result: of, detail } if *of == result => detail,
                    _ => detail,
                };
                Outcome::Failure { result, detail: detail.to_owned() }
            }
        };
        Some(TlsEvent {
            domain: candidate.domain.as_deref().unwrap_or(queue_domain).to_owned(),
            policy: self.policy(),
            mx_host: candidate.host.clone(),
            receiving_ip: reached.map(|(to, _)| to),
            sending_ip: reached.and_then(|(_, from)| from),
            outcome,
        })
    }

    fn policy(&self) -> PolicyUsed {
        if let Some(found) = &self.dane
            && matches!(found.state, Dane::Usable | Dane::Unusable | Dane::Bogus)
        {
            return PolicyUsed::Tlsa {
                records: found.records.iter().map(ToString::to_string).collect(),
            };
        }
        match &self.sts {
            StsAnswer::Policy(policy) if policy.mode != Mode::None => {
                PolicyUsed::Sts(Some(Arc::clone(policy)))
            }
            StsAnswer::FetchFailed { .. } => PolicyUsed::Sts(None),
            StsAnswer::Policy(_) | StsAnswer::None => PolicyUsed::NoPolicyFound,
        }
    }
}

fn target(candidate: &Candidate) -> Target<'_> {
    Target {
        domain: candidate.domain.as_deref(),
        host: &candidate.host,
        address: candidate.address.ip(),
        port: candidate.address.port(),
    }
}

fn state_of(answer: &StsAnswer, host: &str) -> Sts {
    match answer {
        StsAnswer::None => Sts::None,
        StsAnswer::FetchFailed { result, .. } => Sts::Failed(*result),
        StsAnswer::Policy(policy) => {
            let names = policy.matches(host);
            match policy.mode {
                Mode::None => Sts::None,
                Mode::Testing => Sts::Testing { names },
                Mode::Enforce => Sts::Enforce { names },
            }
        }
    }
}
