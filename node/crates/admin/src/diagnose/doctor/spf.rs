//! Checks that an SPF record excludes other senders, and the SPF records of the EHLO names.

use std::collections::BTreeSet;
use std::net::IpAddr;

use convoy_dns::Resolve;
use convoy_mailauth::auth_results::Verdict;
use convoy_mailauth::spf::SpfInput;
use convoy_message::address::ReversePath;
use convoy_proto::admin::{DoctorFinding, DoctorStatus, PreflightStatus};
use futures_util::{StreamExt as _, stream};

use super::findings::Check;
use super::outbound::Source;
use crate::diagnose::check_sources::CONCURRENT_LOOKUPS;
use crate::diagnose::preflight::sender_domains::{allows_all, is_neutral};
use crate::diagnose::preflight::sources::spf_finding;
use crate::diagnose::spf::evaluate_logged;

/// A finding if the record of a name allows other senders, or says nothing about them.
pub(super) async fn of_other_senders(dns: &dyn Resolve, name: &str) -> Option<DoctorFinding> {
    if let Some(open) = allows_all(dns, name).await {
        return (open.status == PreflightStatus::Fail).then(|| Check::Spf.of_preflight("", open));
    }
    is_neutral(dns, name).await.then(|| {
        Check::Spf.warning(
            format!("the SPF record of {name} does not exclude other senders (?all, or no all)"),
            format!("end the TXT record {name} with ~all or -all"),
        )
    })
}

/// Checks the records of the EHLO names, which receivers evaluate for DSNs and often for all mail
/// (RFC 7208 2.3). A name need not have one. The names in `checked` are left out.
pub(super) async fn of_host_names(
    dns: &dyn Resolve,
    sources: &[Source],
    checked: &BTreeSet<&str>,
) -> Vec<DoctorFinding> {
    let mut checks = Vec::new();
    for source in sources {
        if let Source::Known { helo, address } = source
            && !checked.contains(helo.to_ascii_lowercase().as_str())
        {
            checks.push(of_host_name(dns, helo, *address));
        }
    }
    let found: Vec<_> = stream::iter(checks).buffered(CONCURRENT_LOOKUPS).collect().await;
    found.into_iter().flatten().collect()
}

async fn of_host_name(dns: &dyn Resolve, helo: &str, address: IpAddr) -> Option<DoctorFinding> {
    let (result, _) = evaluate_logged(dns, SpfInput::new(address, helo, &ReversePath::Null)).await;
    let judged = spf_finding(address, helo, helo, &result, false);
    let mut finding = Check::Spf.of_preflight(&format!("{address}, as the EHLO name: "), judged);
    match result.verdict {
        Verdict::None => return None,
        Verdict::Pass => return Some(of_other_senders(dns, helo).await.unwrap_or(finding)),
        Verdict::SoftFail | Verdict::Neutral | Verdict::Policy => {
            finding.set_status(DoctorStatus::Warning);
        }
        Verdict::Fail | Verdict::PermError | Verdict::TempError => {}
    }
    Some(finding)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus::{Error, NotChecked, Ok as Fine, Warning};

    use super::*;
    use crate::diagnose::preflight::sender_domains::tests::Zone;

    #[tokio::test]
    async fn the_record_of_an_ehlo_name_must_allow_its_address_and_no_other() {
        for (records, expected) in [
            (&["h.test A 192.0.2.1"][..], None),
            (&["h.test TXT v=spf1 a -all", "h.test A 192.0.2.1"], Some(Fine)),
            (&["h.test TXT v=spf1 -all"], Some(Error)),
            (&["h.test TXT v=spf1 nonsense"], Some(Error)),
            (&["h.test TXT v=spf1 ~all"], Some(Warning)),
            (&["h.test TXT v=spf1 +all"], Some(Error)),
            (&["h.test TXT v=spf1 include:b.test -all", "b.test TXT v=spf1 all"], Some(Error)),
            (&["h.test TXT v=spf1 ip4:192.0.2.1 ?all"], Some(Warning)),
            (&["h.test TXT v=spf1 ip4:192.0.2.1"], Some(Warning)),
            (&["h.test TXT !"], Some(NotChecked)),
        ] {
            let found = of_host_name(&Zone(records), "h.test", [192, 0, 2, 1].into()).await;
            assert_eq!(found.as_ref().map(DoctorFinding::status), expected, "{records:?}");
        }
    }
}
