//! The pages that PowerMTA does not have: cluster members and groups, TLS and certificates.

use convoy_proto::admin as proto;
use convoy_proto::format::percent;
use convoy_proto::tree::run_state;

use super::parts::missing;
use crate::web::html::{Cell, Html};

/// Renders a row for each node of a cluster-wide status.
pub(super) fn nodes(html: &mut Html, nodes: &[proto::StatusReply]) {
    let head = ["node", "host", "state"].map(Cell::text).into_iter();
    let head =
        head.chain(["in per minute", "out per minute", "recipients", "free MB"].map(Cell::number));
    let rows = nodes.iter().map(|node| {
        let traffic = node.traffic.unwrap_or_default();
        let minute = |windows: Option<proto::TrafficWindows>| {
            windows.and_then(|w| w.last_minute).unwrap_or_default().recipients
        };
        let queues = [node.smtp_queues, node.other_queues].into_iter().flatten();
        let free_bytes = node.store.as_ref().map_or(0, |store| store.free_bytes);
        vec![
            Cell::text(format_args!("n{}", node.node)),
            Cell::text(&node.host_name),
            Cell::text(run_state(node)),
            Cell::number(minute(traffic.inbound)),
            Cell::number(minute(traffic.outbound)),
            Cell::number(queues.map(|queues| queues.recipients).sum::<u64>()),
            Cell::number(free_bytes >> 20),
        ]
    });
    html.heading("Nodes").table(&head.collect::<Vec<_>>(), rows);
}

fn names(nodes: &[u64]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

/// Renders the members, and the groups with their leaders.
pub(super) fn members(html: &mut Html, reply: &proto::ClusterStatusReply) {
    missing(html, &reply.missing);
    for warning in &reply.warnings {
        html.warning(warning);
    }
    if reply.cluster.is_empty() {
        html.paragraph("This node is standalone: it does not belong to a cluster.");
    }
    let can_lose = match (reply.can_lose_any, reply.can_lose.as_slice()) {
        (0, []) => "none".to_owned(),
        (0, [only]) => format!("only n{only}"),
        (0, some) => format!("one of {}", names(some)),
        (any, _) => format!("any {any}"),
    };
    let has_zones = reply.members.iter().any(|member| !member.zone.is_empty());
    let mut facts = vec![("Nodes that the cluster can lose", can_lose)];
    facts.extend(has_zones.then(|| ("Zones that the cluster can lose", spare_zones(reply))));
    facts.push(("Replication factor", reply.replication_factor.to_string()));
    html.facts(&facts);
    for sole in &reply.sole_senders {
        html.paragraph(&sole.text);
    }
    let head = ["node", "name", "address", "standing", "version"].map(Cell::text).into_iter();
    let head = head.chain(["leads", "replicas", "configuration"].map(Cell::number));
    let head = head.chain(has_zones.then(|| Cell::text("zone")));
    let rows = reply.members.iter().map(|member| {
        let mut cells = vec![
            Cell::text(format_args!("n{}", member.node)),
            Cell::text(&member.name),
            Cell::text(&member.address),
            Cell::text(standing(member)),
            Cell::text(&member.version),
            Cell::number(member.leads),
            Cell::number(member.replicas),
            Cell::number(member.configuration_version),
        ];
        cells.extend(has_zones.then(|| Cell::text(&member.zone)));
        cells
    });
    html.heading("Members").table(&head.collect::<Vec<_>>(), rows);
    let rows = reply.groups.iter().map(|group| {
        let leader = match group.leader {
            0 => "none".to_owned(),
            leader => format!("n{leader}"),
        };
        let lag = group.replicas.iter().map(|replica| replica.lag).max().unwrap_or_default();
        let replicas = [group.voters.as_slice(), &group.learners].concat();
        vec![
            Cell::text(&group.name),
            Cell::text(leader),
            Cell::text(names(&replicas)),
            Cell::number(lag),
        ]
    });
    let head = ["group", "leader", "replicas"].map(Cell::text).into_iter();
    let head = head.chain([Cell::number("entries behind")]);
    html.heading("Partitions").table(&head.collect::<Vec<_>>(), rows);
}

fn spare_zones(reply: &proto::ClusterStatusReply) -> String {
    match reply.can_lose_zones.as_slice() {
        _ if reply.can_lose_any_zone => "any one zone".to_owned(),
        [] => "none".to_owned(),
        some => some.join(" or "),
    }
}

fn standing(member: &proto::ClusterMember) -> &'static str {
    match member.standing() {
        _ if !member.reachable => "unreachable",
        proto::MemberStanding::Unspecified => "unknown",
        proto::MemberStanding::MemberActive if member.leaving => "leaving",
        proto::MemberStanding::MemberActive => "active",
        proto::MemberStanding::MemberDraining => "draining",
        proto::MemberStanding::MemberRemoving => "being removed",
    }
}

/// Renders the share of recent outbound sessions that were encrypted.
pub(super) fn tls(html: &mut Html, reply: &proto::TlsReply) {
    let end = reply.end.clone().unwrap_or_default();
    missing(html, &end.missing);
    let minutes = reply.window_ms / 60_000;
    html.paragraph(format_args!("Outbound sessions in the last {minutes} minutes."));
    let row = |name: &str, tally: Option<&proto::TlsTally>| {
        let none = proto::TlsTally::default();
        let tally = tally.unwrap_or(&none);
        let sessions = tally.encrypted + tally.clear;
        let share = if sessions == 0 { String::new() } else { percent(tally.encrypted, sessions) };
        let last = tally.failures.iter().max_by_key(|failure| failure.last_ms);
        vec![
            Cell::text(name),
            Cell::number(sessions),
            Cell::number(share),
            Cell::number(tally.clear),
            Cell::number(tally.failed),
            Cell::text(last.map_or("", |failure| failure.last_reason.as_str())),
        ]
    };
    let domains = reply.domains.iter().map(|domain| row(&domain.domain, domain.tally.as_ref()));
    let sums = [row("Others", reply.others.as_ref()), row("All", reply.total.as_ref())];
    let head = [Cell::text("domain")].into_iter();
    let head = head.chain(["sessions", "% encrypted", "plaintext", "failed"].map(Cell::number));
    let head = head.chain([Cell::text("last failure")]);
    html.table(&head.collect::<Vec<_>>(), domains.chain(sums));
    html.paragraph(format_args!("{} of {} domains shown.", end.shown, end.total));
}

const DAY_MS: u64 = 86_400_000;

/// Renders the certificates in use and their expiry.
pub(super) fn certificates(html: &mut Html, reply: &proto::CertShowReply) {
    missing(html, &reply.missing);
    for node in &reply.nodes {
        html.heading(format_args!("n{} {}", node.node, node.host_name));
        if !node.refused.is_empty() {
            html.warning(format_args!("The changed files could not be loaded: {}", node.refused));
        }
        if let Some(acme) = &node.acme {
            if !acme.last_error.is_empty() {
                html.warning(format_args!("The ACME order failed: {}", acme.last_error));
            }
            for warning in &acme.warnings {
                html.warning(format_args!("{warning}"));
            }
        }
        let rows = node.certificates.iter().map(|certificate| {
            let until_ms = certificate.leaf.as_ref().map_or(0, |leaf| leaf.until_ms);
            let left = match until_ms.checked_sub(node.now_ms) {
                Some(left) => (left / DAY_MS).to_string(),
                None => "expired".to_owned(),
            };
            let file = match certificate.file.as_str() {
                "" => "issued by the cluster",
                file => file,
            };
            vec![
                Cell::text(file),
                Cell::number(left),
                Cell::time(until_ms),
                Cell::text(certificate.names.join(", ")),
                Cell::text(certificate.uses.join(", ")),
                Cell::text(certificate.warnings.join("; ")),
            ]
        });
        let head = [Cell::text("file"), Cell::number("days left")].into_iter();
        let head = head.chain(["until", "names", "used by", "warnings"].map(Cell::text));
        html.table(&head.collect::<Vec<_>>(), rows);
    }
}
