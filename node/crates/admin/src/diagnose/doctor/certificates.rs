//! Judges the certificates that a node has in use. Performs no I/O.

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_proto::admin::{AcmeStatus, Certificate, DoctorFinding, DoctorStatus};
use convoy_proto::format::time;

use super::findings::Check;
use crate::ports::CertificateStatus;

/// How long after its time an ACME order is overdue. An attempt takes at most 15 minutes.
const ACME_OVERDUE_MS: u64 = 3_600_000;

pub(super) fn judge(
    config: &Config,
    CertificateStatus { certificates, refused, .. }: &CertificateStatus,
    now: Timestamp,
) -> Vec<DoctorFinding> {
    let host = &config.server.host_name;
    let obtain = if config.acme.names.iter().any(|name| name.eq_ignore_ascii_case(host)) {
        "`mtactl cert show` tells when ACME orders next; a file that ACME does not replace must be \
         renewed by hand"
            .to_owned()
    } else {
        format!(
            "get a certificate for {host} from a CA: add the name to acme-host-name and give the \
             node an acme-listener, or name a file with the whole chain in \
             smtp-server-tls-certificate"
        )
    };
    let mut findings: Vec<_> =
        certificates.iter().map(|one| judge_one(one, &obtain, now)).collect();
    if !config.listeners.is_empty() && !certificates.iter().any(|one| is_used_by(one, "smtp ")) {
        let detail = "no SMTP listener has a certificate, so clients cannot encrypt";
        findings.push(Check::Certificate.warning(detail, obtain));
    }
    if let Some((_, why)) = refused {
        let detail = format!("the changed certificate files are not in use: {why}");
        let fix = "correct the files, and run `mtactl cert reload`";
        findings.push(Check::Certificate.warning(detail, fix));
    }
    findings
}

/// Reports a failed or overdue order, which would otherwise go unnoticed until the certificate
/// nears its end.
pub(crate) fn judge_acme(acme: &AcmeStatus, now: Timestamp) -> Vec<DoctorFinding> {
    let failed = (!acme.last_error.is_empty()).then(|| {
        let detail = format!("the ACME order failed: {}", acme.last_error);
        let fix = "check that each acme-host-name leads to an acme-listener on port 80 and that \
                   every node can reach and trusts the CA, then run `mtactl cert reload`";
        Check::Certificate.warning(detail, fix)
    });
    let overdue = (now.as_millis().saturating_sub(acme.next_order_ms) > ACME_OVERDUE_MS).then(|| {
        let detail = match acme.next_order_ms {
            0 => "no node has begun the ACME order for the configured names".to_owned(),
            due => format!("the ACME order has been due since {}", time(due)),
        };
        let fix = "check that the meta group has a leader, and that the leader runs the current \
                   configuration with acme-host-name";
        Check::Certificate.warning(detail, fix)
    });
    let fix = "remove the cause, then run `mtactl reload`";
    let others = acme.warnings.iter().map(|text| Check::Certificate.warning(text.clone(), fix));
    failed.into_iter().chain(overdue).chain(others).collect()
}

fn is_used_by(certificate: &Certificate, place: &str) -> bool {
    certificate.uses.iter().any(|used| used.starts_with(place))
}

/// `obtain` is the fix for a server's certificate.
fn judge_one(certificate: &Certificate, obtain: &str, now: Timestamp) -> DoctorFinding {
    let Certificate { file, uses, leaf, issuers, warnings, .. } = certificate;
    let is_server = ["smtp ", "api ", "web "].iter().any(|place| is_used_by(certificate, place));
    let is_of_cluster = is_used_by(certificate, "cluster");
    let name = match (file.as_str(), is_of_cluster) {
        (_, true) => "the cluster certificate".to_owned(),
        ("", false) => format!("the certificate of {}", uses.join(", ")),
        (file, false) => file.to_owned(),
    };
    let chain = || leaf.iter().chain(issuers);
    let is_valid = chain().all(|link| (link.from_ms..=link.until_ms).contains(&now.as_millis()));
    let mut problems = warnings.clone();
    if is_server && leaf.as_ref().is_some_and(|leaf| leaf.subject == leaf.issuer) {
        problems.insert(0, "it is self-signed, so clients cannot verify it".to_owned());
    }
    // The node renews its cluster certificate itself.
    if is_valid && (problems.is_empty() || is_of_cluster) {
        let until = time(chain().map(|link| link.until_ms).min().unwrap_or_default());
        return Check::Certificate.ok(format!("{name} is valid until {until}"));
    }
    let fix = match (is_server, is_of_cluster) {
        (true, _) => obtain,
        (false, true) => "check the node's clock, and its log for a failed renewal",
        (false, false) => "replace the file; the node loads it without a restart",
    };
    let status = if is_valid { DoctorStatus::Warning } else { DoctorStatus::Error };
    Check::Certificate.finding(status, format!("{name}: {}", problems.join("; ")), fix)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::CertificateLink;
    use convoy_proto::admin::DoctorStatus::{Error, Ok, Warning};

    use super::*;

    #[test]
    fn a_failed_acme_order_is_a_warning_with_its_reason() {
        assert!(judge_acme(&AcmeStatus::default(), Timestamp(0)).is_empty());
        let failed = AcmeStatus { last_error: "no route".to_owned(), ..AcmeStatus::default() };
        let found = judge_acme(&failed, Timestamp(0));
        assert_eq!(found.iter().map(DoctorFinding::status).collect::<Vec<_>>(), [Warning]);
        assert!(found[0].detail.ends_with("no route"), "{found:?}");
    }

    #[test]
    fn an_acme_order_that_no_node_makes_is_a_warning() {
        let hour = |n: u64| n * 3_600_000;
        for (next_order_ms, expected) in
            [(hour(11), None), (hour(9), None), (hour(8), Some("due since")), (0, Some("no node"))]
        {
            let acme = AcmeStatus { next_order_ms, ..AcmeStatus::default() };
            let found = judge_acme(&acme, Timestamp(hour(10)));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(expected.is_none_or(|text| found[0].detail.contains(text)), "{found:?}");
        }
    }

    #[test]
    fn only_a_certificate_outside_its_dates_is_an_error() {
        let config = Config::from_text("smtp-listener 127.0.0.1:25\n").unwrap();
        for (used, issuer, until_ms, warning, expected) in [
            ("smtp 127.0.0.1:25", "CA", 900, None, &[Ok][..]),
            ("smtp 127.0.0.1:25", "mx", 900, None, &[Warning]),
            ("smtp 127.0.0.1:25", "CA", 900, Some("the certificate is not for mx"), &[Warning]),
            ("smtp 127.0.0.1:25", "CA", 100, Some("the certificate has expired"), &[Error]),
            // The listener has none.
            ("user ann", "mx", 900, None, &[Ok, Warning]),
            ("cluster", "CA", 900, Some("the certificate expires on"), &[Ok, Warning]),
        ] {
            let (subject, issuer) = ("mx".to_owned(), issuer.to_owned());
            let certificates = vec![Certificate {
                uses: vec![used.to_owned()],
                leaf: Some(CertificateLink { subject, issuer, until_ms, ..Default::default() }),
                warnings: Vec::from_iter(warning.map(str::to_owned)),
                ..Certificate::default()
            }];
            let in_use = CertificateStatus { certificates, ..CertificateStatus::default() };
            let found = judge(&config, &in_use, Timestamp(500));
            let statuses: Vec<_> = found.iter().map(DoctorFinding::status).collect();
            assert_eq!(statuses, expected, "{found:?}");
        }
    }
}
