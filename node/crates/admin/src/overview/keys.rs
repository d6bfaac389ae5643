//! The findings about certificates and sealing keys.

use convoy_base::clock::Timestamp;
use convoy_base::expiry::warning_start;
use convoy_base::id::NodeId;
use convoy_proto::admin::{Certificate, HealthFinding};
use convoy_proto::finding::Kind;

use super::health::Reports;
use crate::diagnose::doctor::judge_acme;
use crate::objects::signing_keys::sealing;
use crate::ports::Ports;

const SEALING_STEP: &str = "compare the nodes' sealing-key-file, and see `mtactl status`";

/// The findings of this node.
pub(super) fn findings(ports: &Ports) -> Vec<HealthFinding> {
    let (me, now, in_use) =
        (ports.cluster.me(), Timestamp::now(), ports.certificates.certificates());
    let mut findings: Vec<_> =
        in_use.certificates.iter().filter_map(|one| certificate(me, one, now)).collect();
    if let Some((_, why)) = in_use.refused {
        let evidence = format!("{me} does not use its changed certificate files: {why}");
        let step = "correct the files, and run `mtactl cert reload`";
        findings.push(Kind::CertificateRefused.of(me, evidence).with_step(step));
    }
    let of_acme = ports.certificates.acme().map(|it| judge_acme(&it, now)).unwrap_or_default();
    if let [first, others @ ..] = &of_acme[..] {
        let details: Vec<_> = others.iter().map(|one| one.detail.as_str()).collect();
        let finding = Kind::AcmeFailing.of("", &first.detail).with_details(&details.join("; "));
        findings.push(finding.with_step(&first.fix));
    }
    if let [first, others @ ..] = &sealing::warnings_here(ports)[..] {
        let finding = Kind::SealingKeyNeeded.of(me, first).with_details(&others.join("; "));
        findings.push(finding.with_step(SEALING_STEP));
    }
    findings
}

fn certificate(node: NodeId, certificate: &Certificate, now: Timestamp) -> Option<HealthFinding> {
    let Certificate { file, uses, leaf, issuers, warnings, .. } = certificate;
    let dates =
        || leaf.iter().chain(issuers).map(|it| (Timestamp(it.from_ms), Timestamp(it.until_ms)));
    let end = dates().map(|(_, until)| until).min()?;
    let (kind, since_ms) = if now > end {
        (Kind::CertificateExpired, end.as_millis())
    } else if dates().any(|(from, until)| now > warning_start(from, until)) {
        (Kind::CertificateExpiring, 0)
    } else if file.is_empty() {
        // The cluster has issued it, and only nodes verify it.
        return None;
    } else {
        (Kind::CertificateFaulty, 0)
    };
    let name = if file.is_empty() { uses.join(", ") } else { file.clone() };
    let (first, others) = warnings.split_first()?;
    let statement = format!("a certificate of {node} ({name}) has a problem: {first}");
    let finding = kind.of(format!("{node} {name}"), statement).with_details(&others.join("; "));
    Some(finding.since(since_ms).with_step("see `mtactl cert show`, and renew it"))
}

/// Compares the keys with which the nodes seal.
pub(super) fn different_keys(reports: &Reports) -> Option<HealthFinding> {
    let keys = reports.iter().filter_map(|(node, it)| Some((*node, it.sealing_key.as_deref()?)));
    let evidence = sealing::difference(&keys.collect::<Vec<_>>())?;
    Some(Kind::SealingKeysDiffer.of("", evidence).with_step(SEALING_STEP))
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::CertificateLink;

    use super::*;

    #[test]
    fn the_earliest_end_in_the_chain_decides_the_name() {
        let link = |until_ms| CertificateLink { until_ms, ..CertificateLink::default() };
        for (now, warnings, expected) in [
            (10, 0, None),
            (10, 1, Some("CertificateFaulty")),
            (90, 1, Some("CertificateExpiring")),
            (101, 1, Some("CertificateExpired")),
        ] {
            let chain = Certificate {
                file: "a.pem".into(),
                leaf: Some(link(1000)),
                issuers: vec![link(100)],
                warnings: vec![String::new(); warnings],
                ..Certificate::default()
            };
            let found = certificate(NodeId(1), &chain, Timestamp(now)).map(|it| it.name);
            assert_eq!(found.as_deref(), expected);
        }
    }
}
