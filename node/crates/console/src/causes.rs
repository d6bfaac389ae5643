//! Which page shows the cause of a finding. Performs no I/O.

use convoy_proto::admin::{HealthFinding, OverviewReply};
use convoy_proto::finding::{Area, Kind};

use crate::links;

/// The text and the URL of a link.
type Link = (&'static str, String);

/// Whether the subject of a finding names this node.
pub(crate) fn is_of_node(finding: &HealthFinding, id: u64) -> bool {
    let name = format!("n{id}");
    !has_foreign_subject(finding) && finding.subject.split([' ', ',']).any(|word| word == name)
}

/// A provider, a job or a virtual MTA may have the name of a node.
fn has_foreign_subject(finding: &HealthFinding) -> bool {
    let of_nodes = [Kind::SignaturesMissing, Kind::OutcomeUnknown, Kind::ResultNotRecorded];
    matches!(finding.area(), Some(Area::Sending | Area::External | Area::Address))
        && !of_nodes.into_iter().any(|kind| finding.is(kind))
}

/// The source address that a finding is about, or the empty text.
pub(crate) fn source(finding: &HealthFinding) -> &str {
    if finding.is(Kind::SourceBlocked) { &finding.subject } else { &finding.source }
}

/// The links to the pages that show the cause. Some causes, such as a DNS record, are on no page.
pub(crate) fn pages(finding: &HealthFinding, overview: &OverviewReply) -> Vec<Link> {
    let is = |kinds: &[Kind]| kinds.iter().any(|kind| finding.is(*kind));
    let page = |text, path| (text, links::page(path, &[]));
    let subject = finding.subject.as_str();
    let link = if is(&[Kind::ProviderInTrouble]) {
        queue_of(subject, overview)
    } else if is(&[Kind::RefusalWave]) {
        let mut scopes = overview.waves.iter().filter_map(|wave| wave.scope.as_ref());
        let scope = scopes.find(|scope| scope.to_string() == subject);
        queue_of(scope.map_or("", |scope| &scope.provider), overview)
    } else if is(&[Kind::SourceBlocked, Kind::SourceListed, Kind::BlocklistUnanswered]) {
        ("Source addresses", links::to("sources", "find", source(finding)))
    } else if is(&[Kind::MailFailing]) {
        ("Reports", links::page("reports", &[("by", "job"), ("cause", subject), ("since", "1h")]))
    } else if is(&[Kind::MailStranded]) {
        let vmta = if subject.is_empty() { "*" } else { subject };
        ("Queues", links::to("queues", "pattern", &format!("*/{vmta}")))
    } else if is(&[Kind::BreakerTripped]) {
        // A breaker that only reports has paused nothing.
        let pauses = (overview.pauses > 0).then(|| page("Pauses", "pauses"));
        let log = ("Action log", links::to("actions", "log", "automatic"));
        return pauses.into_iter().chain([log]).collect();
    } else if is(&[Kind::PauseForgotten]) {
        page("Pauses", "pauses")
    } else if is(&[Kind::SenderUnusual]) {
        page("Senders", "senders")
    } else if is(&[Kind::WebhookFailing, Kind::WebhookBehind, Kind::WebhookEventsDropped]) {
        page("Webhooks", "webhooks")
    } else if is(&[Kind::CertificateExpired, Kind::CertificateExpiring, Kind::CertificateFaulty])
        || is(&[Kind::CertificateRefused, Kind::AcmeFailing])
    {
        page("Certificates", "certificates")
    } else if is(&[Kind::ConfigurationRefused]) {
        page("Configuration", "configuration")
    } else if is(&[Kind::NotificationFailing]) {
        page("Notifications", "findings#notifications")
    } else if let Some(node) = overview.nodes.iter().find(|node| is_of_node(finding, node.id)) {
        ("Nodes", links::page(&format!("nodes#n{}", node.id), &[]))
    } else {
        match finding.area() {
            Some(Area::Address) => page("Floating addresses", "addresses"),
            Some(Area::Sending) => page("Queues", "queues"),
            Some(Area::External | Area::Operations) => return Vec::new(),
            _ => page("Nodes", "nodes"),
        }
    };
    vec![link]
}

/// The provider's queue that has the most trouble, or its report if no mail waits.
fn queue_of(name: &str, overview: &OverviewReply) -> Link {
    match overview.providers.iter().find(|it| it.name == name) {
        Some(provider) if provider.queued_recipients == 0 => {
            ("Reports", links::page("reports", &[("provider", name), ("since", "1h")]))
        }
        Some(provider) if !provider.queue.is_empty() => {
            ("Why mail waits", links::queue(&provider.queue))
        }
        _ => ("Queues", links::provider(name)),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{NodeOverview, ProviderOverview};

    use super::*;

    #[test]
    fn a_finding_leads_to_the_page_of_its_subject() {
        let providers = [("a.test", 9), ("b.test", 0)].map(|(name, queued_recipients)| {
            let (name, queue) = (name.to_owned(), format!("{name}/v"));
            ProviderOverview { name, queue, queued_recipients, ..Default::default() }
        });
        let providers = providers.into();
        let nodes = [1, 12].map(|id| NodeOverview { id, ..NodeOverview::default() }).into();
        let overview = OverviewReply { providers, nodes, ..Default::default() };
        for (kind, subject, expected) in [
            (Kind::ProviderInTrouble, "a.test", "/console/queue?name=a.test%2Fv"),
            (Kind::ProviderInTrouble, "n1", "/console/queues?pattern=n1"),
            (Kind::ProviderInTrouble, "b.test", "/console/reports?provider=b.test&since=1h"),
            (Kind::SourceBlocked, "::1", "/console/sources?find=%3A%3A1"),
            (Kind::MailStranded, "a&b", "/console/queues?pattern=*%2Fa%26b"),
            (Kind::BreakerTripped, "job n1", "/console/actions?log=automatic"),
            (Kind::DiskFull, "n12", "/console/nodes#n12"),
            (Kind::SignaturesMissing, "n1", "/console/nodes#n1"),
            (Kind::CertificateExpired, "n1 mx.test", "/console/certificates"),
            (Kind::NoMajority, "", "/console/nodes"),
            (Kind::AddressUnowned, "::1", "/console/addresses"),
            (Kind::DkimRecordWrong, "n1", ""),
        ] {
            let urls = pages(&kind.of(subject, ""), &overview).into_iter().map(|link| link.1);
            assert_eq!(urls.collect::<String>(), expected, "{kind:?}");
        }
    }
}
