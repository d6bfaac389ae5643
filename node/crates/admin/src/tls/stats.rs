//! The `show tls`, `tls broken` and `tls forget` calls: recent outbound TLS statistics and the
//! hosts recorded as having broken TLS, over the nodes in scope.

use std::cmp::Reverse;

use convoy_base::clock::Timestamp;
use convoy_message::{Counts, RecentTlsStats, TlsFailures, TlsStats};
use convoy_proto::admin as proto;
use convoy_proto::idn;
use convoy_state::meta::model::{BrokenHost, Change, ChangeOutcome};
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::not_recorded;

/// Maximum length of a host name or address.
const MAX_HOST_LEN: usize = 255;

/// Handles `show tls`.
pub(crate) async fn lately(
    ports: &Ports,
    scope: Scope,
    request: &proto::TlsRequest,
) -> proto::TlsReply {
    let pattern = idn::to_ascii(request.domain.trim_end_matches('.'));
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = proto::TlsRequest { domain: pattern.clone(), max_items: 0 };
        async move { Ok(peer.tls(request).await?.into_inner()) }
    });
    let mut lately = here(ports, &pattern);
    let (others, missing) = others.await;
    for (_, reply) in others {
        for row in reply.domains {
            let tally = tally(row.tally.unwrap_or_default());
            lately.domains.entry(row.domain).or_default().merge(&tally);
        }
        lately.others.merge(&tally(reply.others.unwrap_or_default()));
    }
    build_reply(lately, request.max_items, missing)
}

fn here(ports: &Ports, pattern: &str) -> RecentTlsStats {
    let mut lately = ports.delivery.tls();
    if !pattern.is_empty() {
        lately.domains.retain(|domain, _| idn::matches_domain(pattern, domain));
        // Drop the `others` total: its domains are not recorded, so the pattern cannot be applied
        // to it.
        lately.others = TlsStats::default();
    }
    lately
}

fn build_reply(
    lately: RecentTlsStats,
    max_items: u32,
    missing: Vec<proto::Missing>,
) -> proto::TlsReply {
    let RecentTlsStats { window, domains, mut others } = lately;
    let mut total = others.clone();
    domains.values().for_each(|tally| total.merge(tally));
    let mut rows: Vec<(String, TlsStats)> = domains.into_iter().collect();
    rows.sort_by_key(|(_, tally)| Reverse(tally.sessions() + tally.failed));
    let count = rows.len() as u64;
    let shown =
        if max_items == 0 { rows.len() } else { usize::try_from(max_items).unwrap_or(usize::MAX) };
    for (_, tally) in rows.iter().skip(shown) {
        others.merge(tally);
    }
    rows.truncate(shown);
    let end = proto::ListEnd { shown: rows.len() as u64, total: count, missing };
    let row = |(domain, tally)| proto::TlsDomain { domain, tally: Some(row(&tally)) };
    proto::TlsReply {
        window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX),
        total: Some(self::row(&total)),
        domains: rows.into_iter().map(row).collect(),
        others: Some(self::row(&others)),
        end: Some(end),
    }
}

fn row(tally: &TlsStats) -> proto::TlsTally {
    let counts = |counts: &Counts| {
        let count = |(name, count): (&str, u64)| proto::TlsCount { name: name.to_owned(), count };
        counts.iter().map(count).collect()
    };
    let failure = |(kind, failures): &(String, TlsFailures)| proto::TlsFailure {
        kind: kind.clone(),
        count: failures.count,
        last_ms: failures.last_at.as_millis(),
        last_reason: failures.last_reason.clone(),
    };
    proto::TlsTally {
        encrypted: tally.encrypted,
        resumed: tally.resumed,
        clear: tally.clear,
        failed: tally.failed,
        protocols: counts(&tally.protocols),
        ciphers: counts(&tally.ciphers),
        groups: counts(&tally.groups),
        verdicts: counts(&tally.verdicts),
        clear_reasons: counts(&tally.clear_reasons),
        failures: tally.failures.iter().map(failure).collect(),
    }
}

fn tally(row: proto::TlsTally) -> TlsStats {
    let counts = |rows: Vec<proto::TlsCount>| {
        let mut counts = Counts::default();
        rows.iter().for_each(|row| counts.add(&row.name, row.count));
        counts
    };
    let failures = row.failures.into_iter().map(|row| {
        let last_at = Timestamp(row.last_ms);
        let proto::TlsFailure { kind, count, last_reason, .. } = row;
        (kind, TlsFailures { count, last_at, last_reason })
    });
    TlsStats {
        encrypted: row.encrypted,
        resumed: row.resumed,
        clear: row.clear,
        failed: row.failed,
        protocols: counts(row.protocols),
        ciphers: counts(row.ciphers),
        groups: counts(row.groups),
        verdicts: counts(row.verdicts),
        clear_reasons: counts(row.clear_reasons),
        failures: failures.collect(),
    }
}

/// Handles `tls broken`.
pub(crate) async fn broken(ports: &Ports, scope: Scope) -> proto::BrokenTlsReply {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.broken_tls(proto::BrokenTlsRequest {}).await?.into_inner())
    });
    let (me, now) = (ports.cluster.me().0, Timestamp::now());
    let cluster = ports.cluster.cluster();
    let known = cluster.broken_tls.values().filter(|host| host.until > now);
    let mut hosts: Vec<proto::BrokenTlsHost> = known.map(|host| host_row(host, 0)).collect();
    hosts.extend(ports.delivery.broken_tls().iter().map(|host| host_row(host, me)));
    let (others, missing) = others.await;
    let own = others.into_iter().flat_map(|(_, reply)| reply.hosts);
    hosts.extend(own.filter(|host| host.only_node != 0));
    hosts.sort_by(|one, other| (&one.name, &one.address).cmp(&(&other.name, &other.address)));
    proto::BrokenTlsReply { hosts, missing }
}

fn host_row(host: &BrokenHost, only_node: u64) -> proto::BrokenTlsHost {
    proto::BrokenTlsHost {
        name: host.name.clone(),
        address: host.host.to_string(),
        verifies: host.verifies,
        at_ms: host.at.as_millis(),
        until_ms: host.until.as_millis(),
        reason: host.reason.clone(),
        only_node,
    }
}

/// Handles `tls forget`. Every node first clears its local records, and only then are the
/// replicated records cleared. In the opposite order, a local record that was just being replicated
/// could reappear.
pub(crate) async fn forget(
    ports: &Ports,
    scope: Scope,
    request: proto::ForgetBrokenTlsRequest,
) -> Result<proto::ForgetBrokenTlsReply, Status> {
    let host = idn::to_ascii(&request.host);
    if host.is_empty() || host.len() > MAX_HOST_LEN {
        return Err(Status::invalid_argument(
            "a host is required: tls forget HOST, ADDRESS or '*'",
        ));
    }
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = proto::ForgetBrokenTlsRequest { host: host.clone() };
        async move { Ok(peer.forget_broken_tls(request).await?.into_inner()) }
    });
    let (own, (others, missing)) = tokio::join!(ports.delivery.forget_broken_tls(&host), others);
    let mut forgotten = own + others.iter().map(|(_, reply)| reply.forgotten).sum::<u64>();
    if scope == Scope::Everywhere {
        let change = Change::forget_broken_tls(&host);
        match ports.meta.change(change).await.map_err(not_recorded)? {
            ChangeOutcome::Number(number) => forgotten += number,
            ChangeOutcome::Done | ChangeOutcome::Refused => {}
        }
    }
    Ok(proto::ForgetBrokenTlsReply { forgotten, missing })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lately(domains: &[(&str, u64, u64)]) -> RecentTlsStats {
        let domains = domains.iter().map(|(domain, encrypted, clear)| {
            let tally = TlsStats { encrypted: *encrypted, clear: *clear, ..TlsStats::default() };
            ((*domain).to_owned(), tally)
        });
        let others = TlsStats { encrypted: 1, ..TlsStats::default() };
        RecentTlsStats { domains: domains.collect(), others, ..RecentTlsStats::default() }
    }

    #[test]
    fn the_busiest_domains_are_shown_and_the_total_includes_the_rest() {
        let reply = build_reply(lately(&[("a", 1, 1), ("b", 5, 0), ("c", 0, 4)]), 2, Vec::new());
        let names: Vec<_> = reply.domains.iter().map(|row| row.domain.as_str()).collect();
        assert_eq!(names, ["b", "c"]);
        let total = reply.total.unwrap();
        assert_eq!((total.encrypted, total.clear), (7, 5));
        let others = reply.others.unwrap();
        assert_eq!((others.encrypted, others.clear), (2, 1));
        let end = reply.end.unwrap();
        assert_eq!((end.shown, end.total), (2, 3));
    }

    #[test]
    fn tls_counters_round_trip_through_protobuf() {
        let mut one = TlsStats { encrypted: 3, resumed: 1, failed: 2, ..TlsStats::default() };
        one.protocols.add("TLSv1.3", 3);
        one.clear_reasons.add("not offered", 4);
        one.fail("handshake failed", Timestamp(7), "timed out");
        assert_eq!(tally(row(&one)), one);
    }
}
