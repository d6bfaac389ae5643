//! Checks that a DMARC record applies to a message, and that the message passes from each source.

use std::sync::Arc;

use convoy_dns::Resolve;
use convoy_dns::dmarc::DmarcDns;
use convoy_mailauth::auth_results::Verdict;
use convoy_mailauth::dmarc::{
    self, Disposition, Evaluation, Identifier, Mechanism, Policy, Record,
};
use convoy_proto::admin::{PreflightCopy, PreflightSource};

use super::findings::{Check, Finding, ONE_AUTHOR, RETRY_DNS, result_name};
use super::outbound::Outbound;
use super::signatures::{Verified, how_to_sign};
use super::sources::Source;

/// The least that the providers accept. Its alignment modes are relaxed.
const MINIMAL_RECORD: &str = "v=DMARC1; p=none";

/// A message's author domain and what it publishes.
struct Author {
    dns: DmarcDns,
    domain: String,
    policy: Option<Policy>,
}

/// Adds the findings on DMARC and alignment, and describes the policy and the sources in `copy`.
pub(super) async fn check(
    outbound: &Outbound<'_>,
    (sources, signatures): (&[Source], &[Verified]),
    copy: &mut PreflightCopy,
    findings: &mut Vec<Finding>,
) {
    let author = match discover(outbound).await {
        Ok(author) => author,
        Err((result, finding)) => {
            copy.sources = sources.iter().map(|source| describe(source, result)).collect();
            return findings.push(finding);
        }
    };
    findings.push(author.record_finding());
    if let Some(Policy { domain, record, disposition }) = &author.policy {
        copy.dmarc_domain.clone_from(domain);
        record.text().clone_into(&mut copy.dmarc_record);
        disposition.map_or("", Disposition::name).clone_into(&mut copy.dmarc_policy);
    }
    let how_to_sign = how_to_sign(outbound);
    let own = signatures.iter().filter(|one| one.is_own).count();
    for source in sources {
        let (result, finding) =
            author.alignment(&identifiers(source, signatures), own, &how_to_sign).await;
        findings.push(Finding { address: source.address, ..finding });
        copy.sources
            .push(describe(source, if copy.dmarc_policy.is_empty() { "none" } else { result }));
    }
}

/// The finding on the DMARC record that applies to a domain.
pub(crate) async fn check_record(dns: &Arc<dyn Resolve>, domain: &str) -> Finding {
    let dns = DmarcDns(Arc::clone(dns));
    match dmarc::discover(&dns, domain).await {
        Ok(policy) => Author { dns, domain: domain.to_owned(), policy }.record_finding(),
        Err(error) => Check::Dmarc.unknown(error.to_string(), RETRY_DNS),
    }
}

/// Looks up the policy. The error has the DMARC result and the finding.
async fn discover(outbound: &Outbound<'_>) -> Result<Author, (&'static str, Finding)> {
    let domain = dmarc::author_domain(&outbound.headers)
        .map_err(|error| ("none", Check::Dmarc.fail(error.to_string(), ONE_AUTHOR)))?;
    let dns = DmarcDns(Arc::clone(&outbound.call.dns));
    let policy = dmarc::discover(&dns, &domain).await;
    let policy =
        policy.map_err(|error| ("unknown", Check::Dmarc.unknown(error.to_string(), RETRY_DNS)))?;
    Ok(Author { dns, domain, policy })
}

/// The signatures come first, because they are the same from every source and survive forwarding.
fn identifiers(source: &Source, signatures: &[Verified]) -> Vec<Identifier> {
    let signer = |one: &Verified| Identifier {
        mechanism: Mechanism::Dkim,
        domain: one.signature.domain.clone(),
        verdict: one.result.verdict,
    };
    let sender = Identifier {
        mechanism: Mechanism::Spf,
        domain: source.domain.clone(),
        verdict: source.spf,
    };
    signatures.iter().map(signer).chain([sender]).collect()
}

fn describe(source: &Source, dmarc: &str) -> PreflightSource {
    PreflightSource {
        address: source.address.map(|address| address.to_string()).unwrap_or_default(),
        helo: source.helo.clone(),
        spf: result_name(source.spf).to_owned(),
        dmarc: dmarc.to_owned(),
    }
}

impl Author {
    fn record_finding(&self) -> Finding {
        let author = &self.domain;
        let Some(Policy { domain, record, disposition }) = &self.policy else {
            return Check::Dmarc.fail(
                format!("no DMARC record applies to {author} (two at one name count as none)"),
                format!(
                    "publish _dmarc.{author} TXT \"{MINIMAL_RECORD}\"; if that name has several \
                     DMARC records, delete all but one instead"
                ),
            );
        };
        let Some(tag) = record.invalid_tag() else {
            let policy = disposition.map_or("", Disposition::name);
            return Check::Dmarc
                .pass(format!("_dmarc.{domain} gives {author} the policy {policy}"));
        };
        let detail = format!("_dmarc.{domain} has no valid {tag}= tag, so receivers");
        let fix =
            format!("set {tag}= to none, quarantine or reject in the TXT record _dmarc.{domain}");
        match disposition {
            Some(_) => Check::Dmarc.warning(format!("{detail} read it as p=none"), fix),
            None => Check::Dmarc.fail(format!("{detail} ignore it"), fix),
        }
    }

    /// The DMARC result and the finding for one source. Without a record, alignment is relaxed.
    /// The first `own` identifiers are the node's signatures, and the last is the envelope sender.
    async fn alignment(
        &self,
        all: &[Identifier],
        own: usize,
        how_to_sign: &str,
    ) -> (&'static str, Finding) {
        let Self { dns, domain: author, policy } = self;
        let minimal = Record::parse(MINIMAL_RECORD).expect("it begins with the version");
        let record = policy.as_ref().map_or(&minimal, |policy| &policy.record);
        match dmarc::evaluate(dns, author, record, all).await {
            Evaluation::Pass(Identifier { mechanism, domain, .. }) => {
                let name = mechanism.name();
                let detail = format!("{name} passes for {domain}, which is aligned with {author}");
                return ("pass", Check::Alignment.pass(detail));
            }
            Evaluation::Unknown(why) => {
                let fix = "resolve the other unknown findings, or check the name servers";
                return ("unknown", Check::Alignment.unknown(why, fix));
            }
            Evaluation::Fail => {}
        }
        let dkim = self.has_aligned(record, &all[..own]).await;
        let spf = self.has_aligned(record, &all[all.len() - 1..]).await;
        let mut fix = alignment_fix(author, (dkim, spf), how_to_sign);
        if let Some(Policy { domain, .. }) = policy
            && let Evaluation::Pass(relaxed) = dmarc::evaluate(dns, author, &minimal, all).await
        {
            let tag = if relaxed.mechanism == Mechanism::Spf { "aspf" } else { "adkim" };
            fix = format!("remove {tag}=s from the TXT record _dmarc.{domain}; or {fix}");
        }
        let shown = |one: &Identifier| {
            format!("{} {} for {}", one.mechanism.name(), result_name(one.verdict), one.domain)
        };
        let results = all.iter().map(shown).collect::<Vec<_>>().join(", ");
        let detail = format!("no domain both passes and is aligned with {author}: {results}");
        ("fail", Check::Alignment.fail(detail, fix))
    }

    /// Whether one of the domains is aligned, whatever the result of its check.
    async fn has_aligned(&self, record: &Record, identifiers: &[Identifier]) -> bool {
        let passed = |one: &Identifier| Identifier { verdict: Verdict::Pass, ..one.clone() };
        let passed: Vec<_> = identifiers.iter().map(passed).collect();
        let result = dmarc::evaluate(&self.dns, &self.domain, record, &passed).await;
        matches!(result, Evaluation::Pass(_))
    }
}

/// `aligned` tells whether a signature of the node and the envelope sender are aligned already.
fn alignment_fix(author: &str, aligned: (bool, bool), how_to_sign: &str) -> String {
    match aligned {
        (true, true) => "resolve the dkim or the spf finding: both domains are aligned".to_owned(),
        (true, false) => "resolve the dkim finding: the signing domain is aligned".to_owned(),
        (false, true) => format!("resolve the spf finding; or {how_to_sign}"),
        (false, false) => format!(
            "{how_to_sign}; or use an envelope sender at {author} that passes SPF (`mail-from` in \
             a <rewrite-list>)"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aligned_domain_needs_only_its_own_finding_resolved() {
        for (aligned, start, asks_to_sign) in [
            ((true, true), "resolve the dkim or the spf finding", false),
            ((true, false), "resolve the dkim finding", false),
            ((false, true), "resolve the spf finding", true),
            ((false, false), "SIGN; or use an envelope sender at a.example", true),
        ] {
            let fix = alignment_fix("a.example", aligned, "SIGN");
            assert!(fix.starts_with(start) && fix.contains("SIGN") == asks_to_sign, "{fix}");
        }
    }
}
