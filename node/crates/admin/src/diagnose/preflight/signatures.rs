//! Verifies the DKIM signatures of a message with the published keys, as a receiver would.

use convoy_base::clock::Timestamp;
use convoy_dns::DnsError;
use convoy_mailauth::auth_results::{AuthCheckResult, Verdict};
use convoy_mailauth::dkim::{self, Algorithm, Keys, Signature};
use convoy_mailauth::dmarc;
use convoy_message::headers::Headers;
use convoy_proto::admin::{PreflightSignature, PreflightStatus};
use convoy_proto::objects::DkimKeyState;
use futures_util::future::join_all;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::findings::{Check, Finding, ONE_AUTHOR, RETRY_DNS, publish_txt, result_name};
use super::outbound::Outbound;
use crate::diagnose::dkim::own_record;
use crate::objects::commit;

/// Maximum size of the header in a reply.
const SHOWN_BYTES_MAX: usize = 64 << 10;

/// A signature and the result of verifying it.
pub(super) struct Verified {
    pub(super) signature: Signature,
    pub(super) result: AuthCheckResult,
    /// The TXT records at the name of its key.
    pub(super) published: Vec<String>,
    /// Whether the node made it, as opposed to the client.
    pub(super) is_own: bool,
}

impl Verified {
    pub(super) fn describe(&self) -> PreflightSignature {
        PreflightSignature {
            domain: self.signature.domain.clone(),
            selector: self.signature.selector.clone(),
            result: result_name(self.result.verdict).to_owned(),
            submitted: !self.is_own,
        }
    }
}

/// Verifies all signatures, and adds the findings on DKIM.
pub(super) async fn check(
    outbound: &Outbound<'_>,
    findings: &mut Vec<Finding>,
) -> Result<Vec<Verified>, Status> {
    let (preview, all) = (outbound.preview, verify(outbound).await?);
    let has = |verdict| all.iter().any(|one| one.result.verdict == verdict);
    // One valid signature meets the rule.
    let status = match (has(Verdict::Pass), has(Verdict::TempError)) {
        (true, _) => PreflightStatus::Warning,
        (false, true) => PreflightStatus::Unknown,
        (false, false) => PreflightStatus::Fail,
    };
    findings.extend(all.iter().map(|one| judge(outbound, one, status)));
    let missing = |detail| Check::Dkim.finding(status, detail, how_to_sign(outbound));
    findings.extend(preview.unsigned.iter().map(|why| missing(format!("not signed: {why}"))));
    if let Some(why) = &preview.held {
        let detail = format!("the message would be deferred for lack of a DKIM signature: {why}");
        findings.push(Check::Delivery.fail(detail, how_to_sign(outbound)));
    }
    if all.is_empty() && preview.unsigned.is_empty() {
        findings.push(missing("the message has no DKIM signature".to_owned()));
    }
    let is_rsa = |one: &Verified| one.signature.algorithm() == Some(Algorithm::RsaSha256);
    if has(Verdict::Pass)
        && !all.iter().any(|one| is_rsa(one) && one.result.verdict == Verdict::Pass)
    {
        let detail = "only an Ed25519 signature is valid, and many receivers do not support those";
        findings.push(Check::Dkim.warning(detail, "sign with an RSA key too (second-dkim-sign)"));
    }
    Ok(all)
}

async fn verify(outbound: &Outbound<'_>) -> Result<Vec<Verified>, Status> {
    let with_keys = |signature: Signature| async move {
        let keys: Keys = match signature.record_name() {
            None => Ok(Vec::new()),
            Some(name) => match outbound.call.dns.texts(name).await {
                Err(DnsError::Temporary(why)) => Err(AuthCheckResult::new(Verdict::TempError, why)),
                found => Ok(found.unwrap_or_default()),
            },
        };
        (signature, keys)
    };
    let all = join_all(dkim::signatures(&outbound.headers).into_iter().map(with_keys)).await;
    let (message, own) = (outbound.preview.message.clone(), outbound.preview.signatures);
    let verifying = spawn_blocking(move || {
        let headers = Headers::parse(&message);
        let body = &message[headers.body_offset()..];
        let results = dkim::verify(&headers, body, &all, Timestamp::now());
        let verified = |(n, ((signature, keys), result)): (usize, ((_, Keys), _))| Verified {
            signature,
            result,
            published: keys.unwrap_or_default(),
            is_own: n < own,
        };
        all.into_iter().zip(results).enumerate().map(verified).collect()
    });
    verifying.await.map_err(|error| Status::internal(error.to_string()))
}

/// The finding for one signature. `status` applies if it is not valid.
fn judge(outbound: &Outbound<'_>, one: &Verified, status: PreflightStatus) -> Finding {
    let Verified { signature: Signature { domain, selector, .. }, result, published, is_own } = one;
    let name = format!("{selector}._domainkey.{domain}");
    let whose = if *is_own { "the" } else { "the submitted" };
    let what = format!("{whose} signature d={domain} s={selector}");
    if result.verdict == Verdict::TempError {
        let detail = format!("the lookup of {name} failed: {}", result.reason);
        return Check::Dkim.unknown(detail, RETRY_DNS);
    }
    let Outbound { call, route, .. } = outbound;
    let tenant = route.message.envelope.tenant.as_deref().unwrap_or_default();
    let record =
        is_own.then(|| own_record(call.ports, tenant, &route.queue.vmta, domain, selector));
    let record = record.flatten();
    let problems = record.iter().flat_map(|own| dkim::published_problems(own, published, false));
    let problems = problems.collect::<Vec<_>>().join("; ");
    let fix = match record {
        Some(record) if !problems.is_empty() => publish_txt(&name, &record),
        _ if *is_own => format!("check the TXT record {name}"),
        _ => format!("check the TXT record {name}, or submit the message without this signature"),
    };
    match (result.verdict == Verdict::Pass, problems.is_empty()) {
        (true, true) => Check::Dkim.pass(format!("{what} is valid")),
        // With `t=y` or several records, receivers need not accept a signature that is valid.
        (true, false) => Check::Dkim.warning(format!("{what} is valid, but {problems}"), fix),
        (false, is_sound) => {
            let why = if is_sound { &result.reason } else { &problems };
            Check::Dkim.finding(status, format!("{what} is not valid: {why}"), fix)
        }
    }
}

/// How to get a signature of the author's domain.
pub(super) fn how_to_sign(outbound: &Outbound<'_>) -> String {
    let pending_key = |tenant: &str, domain: &str| {
        let directory = commit::directory(outbound.call.ports);
        let keys = directory.matching_dkim_keys(tenant, domain, DkimKeyState::Pending);
        keys.first().map(|key| key.value.name.clone())
    };
    signing_fix(&outbound.headers, outbound.route.message.envelope.tenant.as_deref(), pending_key)
}

/// `pending_key` finds the name of a tenant's pending key for a domain.
fn signing_fix(
    headers: &Headers<'_>,
    tenant: Option<&str>,
    pending_key: impl Fn(&str, &str) -> Option<String>,
) -> String {
    let Ok(domain) = dmarc::author_domain(headers) else { return ONE_AUTHOR.to_owned() };
    match tenant.map(|tenant| (tenant, pending_key(tenant, &domain))) {
        Some((tenant, Some(key))) => format!(
            "activate the tenant's pending key with `mtactl dkim verify {key}` once its record is \
             published (`mtactl dkim check {domain} --tenant {tenant}`)"
        ),
        Some((tenant, None)) => format!(
            "give the tenant an active key with `mtactl dkim create {domain} --tenant {tenant}`"
        ),
        None => format!(
            "sign for {domain} with `dkim-sign yes` in <domain>, a `domain-key` for it, and no \
             other domain in `dkim-identity`"
        ),
    }
}

/// The header for the reply. Its first `own` fields are the node's signatures, which lose the value
/// of `b=`.
pub(super) fn shown_header(headers: &Headers<'_>, own: usize) -> String {
    let mut shown = String::new();
    for (n, (field, _)) in headers.fields().enumerate() {
        let field = String::from_utf8_lossy(field);
        if n >= own {
            shown.push_str(&field);
            continue;
        }
        let withheld = |tag: &str| match tag.split_once('=') {
            Some((name, _)) if name.trim() == "b" => format!("{name}=(withheld)"),
            Some(_) | None => tag.to_owned(),
        };
        shown.push_str(&field.trim_end().split(';').map(withheld).collect::<Vec<_>>().join(";"));
        shown.push_str("\r\n");
    }
    shown.truncate(shown.floor_char_boundary(SHOWN_BYTES_MAX));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_signatures_are_withheld() {
        let signature = "DKIM-Signature: v=1; bh=aGFzaA==;\r\n\tb=c2ln\r\n\tbmVk\r\n";
        let message = format!("{signature}{signature}To: b=1\r\n\r\nbody");
        let expected = format!(
            "DKIM-Signature: v=1; bh=aGFzaA==;\r\n\tb=(withheld)\r\n{signature}To: b=1\r\n"
        );
        assert_eq!(shown_header(&Headers::parse(message.as_bytes()), 1), expected);
    }

    #[test]
    fn the_fix_for_unsigned_mail_names_the_next_step() {
        let one = "From: a@a.example\r\n";
        for (header, tenant, key, expected) in [
            (one, Some("acme"), Some("a.example/s1"), "`mtactl dkim verify a.example/s1`"),
            (one, Some("acme"), None, "`mtactl dkim create a.example --tenant acme`"),
            (one, None, None, "sign for a.example with `dkim-sign yes`"),
            ("To: a@a.example\r\n", None, None, ONE_AUTHOR),
            (one.repeat(2).as_str(), Some("acme"), None, ONE_AUTHOR),
        ] {
            let headers = Headers::parse(header.as_bytes());
            let fix = signing_fix(&headers, tenant, |_, _| key.map(str::to_owned));
            assert!(fix.contains(expected), "{fix}");
        }
    }
}
