//! Node metrics in the Prometheus text exposition format.
//!
//! All labels are bounded: only the largest providers, virtual MTAs and tenants are named, and no
//! recipient, so the number of series does not grow with the mail.

mod addresses;
mod blocklists;
mod causes;
mod dkim_records;
mod findings;
mod labelled;
mod machine;
mod queue_states;
pub(super) mod senders;
mod shaping;
mod snapshot;
mod webhooks;
mod writer;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::attempt_stats::{Attempts, SUBJECTS};
use convoy_message::{TlsIncompatibility, TlsStats};
use convoy_proto::admin as proto;

pub(crate) use self::snapshot::MetricsSnapshot;
use self::writer::{MetricsWriter, label, unlabelled};
use crate::ports::{Leadership, NodeSnapshot};

/// The HTTP content type of the exposition format.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const SECONDS_A_DAY: f64 = 86_400.0;

/// Renders all metrics.
pub(crate) fn text(figures: &MetricsSnapshot) -> String {
    let mut page = MetricsWriter::default();
    node(&mut page, figures);
    damage(&mut page, &figures.node);
    machine::write(&mut page, &figures.machine);
    queues(&mut page, figures);
    traffic(&mut page, figures);
    signatures(&mut page, figures);
    attempts(&mut page, &figures.attempts);
    labelled::write(&mut page, figures);
    queue_states::write(&mut page, &figures.queue_states);
    causes::write(&mut page, &figures.causes);
    shaping::write(&mut page, &figures.shaping, figures.now);
    accounting(&mut page, figures);
    webhooks::write(&mut page, &figures.event_webhooks, figures.now);
    tls(&mut page, &figures.tls);
    client_tls(&mut page, &figures.client_tls);
    page.family(
        "convoy_tenant_refusals_total",
        "counter",
        "Commands and submissions rejected since startup because of a tenant's state, rules or \
         limits, by reason.",
        figures.tenant_refusals.iter().map(|(reason, count)| (label("reason", reason), *count)),
    );
    content_filters(&mut page, figures);
    failed_logins(&mut page, figures);
    tunnels(&mut page, figures.node.tunnels);
    addresses::write(&mut page, figures.node.node, &figures.floating);
    blocklists::write(&mut page, &figures.listings);
    findings::write(&mut page, &figures.findings);
    groups(&mut page, &figures.groups);
    let about = "Leaderships handed over since startup because this node was unfit to lead.";
    page.one("convoy_step_downs_total", "counter", about, figures.step_downs);
    stalls(&mut page, &figures.stalls);
    certificates(&mut page, figures);
    page.text
}

fn certificates(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let days = |at: Timestamp| {
        let (then, now) = (at.as_millis() as f64, figures.now.as_millis() as f64);
        format!("{:.3}", (then - now) / 1000.0 / SECONDS_A_DAY)
    };
    let all = || figures.certificates.iter().map(|one| (label("certificate", &one.name), one));
    page.family(
        "convoy_certificate_days_left",
        "gauge",
        "Days until the certificate expires; negative once it has expired.",
        all().map(|(label, one)| (label, days(one.expires_at))),
    );
    page.family(
        "convoy_certificate_expiring",
        "gauge",
        "1 if the certificate has expired, or is in the last quarter of its lifetime and has less \
         than 14 days left.",
        all().map(|(label, one)| (label, u8::from(figures.expiring.contains(&one.name)))),
    );
}

fn node(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let node = &figures.node;
    let labels = format!(
        "{},{},{}",
        label("version", figures.version),
        label("node", &node.node.to_string()),
        label("host", &node.host_name)
    );
    page.family(
        "convoy_info",
        "gauge",
        "Always 1; the labels give the node's version, id and host name.",
        [(labels, 1)],
    );
    let ready = u8::from(figures.readiness.is_ok());
    page.one("convoy_ready", "gauge", "1 while the node accepts mail, otherwise 0.", ready);
    let why = figures.readiness.as_ref().err().map(|why| (label("reason", why), 1));
    page.family(
        "convoy_unready",
        "gauge",
        "1 while the node is not accepting mail; the label reason says why.",
        why,
    );
    let started = node.started.as_secs();
    page.one(
        "convoy_start_time_seconds",
        "gauge",
        "Start time of the node, as Unix time.",
        started,
    );
    let free = node.free_bytes;
    page.one("convoy_store_free_bytes", "gauge", "Free space on the spool's file system.", free);
    page.one(
        "convoy_store_size_bytes",
        "gauge",
        "Size of the spool's file system.",
        node.size_bytes,
    );
    page.one("convoy_memory_bytes", "gauge", "Memory in use by the node.", node.memory_bytes);
    let about =
        "Memory available to the node: the machine's memory, or the node's limit if it has one.";
    page.one("convoy_memory_limit_bytes", "gauge", about, node.most_memory_bytes);
}

fn failed_logins(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let series = figures.failed_logins.iter().map(|(protocol, reason, n)| {
        (format!("{},{}", label("protocol", protocol), label("reason", reason)), n)
    });
    let about = "Failed logins since startup, by protocol and reason.";
    page.family("convoy_failed_logins_total", "counter", about, series);
}

/// Exports damaged files. The number of series is bounded because a node keeps a limited number of
/// damage records.
fn damage(page: &mut MetricsWriter, node: &NodeSnapshot) {
    let series = node.damage.iter().map(|damage| {
        let file = label("file", &damage.path.to_string_lossy());
        let (kind, state) = (damage.kind.name(), damage.repair.name());
        (format!("{},{file},{}", label("kind", kind), label("state", state)), 1)
    });
    let about = "1 for each damaged file; the label state is repairing, repaired (shown for a day) or \
         lost.";
    page.family("convoy_damaged_files", "gauge", about, series);
}

fn queues(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let counted = |value: u64| figures.is_counted.then_some((String::new(), value));
    let about = "Queued recipients in the partitions that this node leads.";
    page.family("convoy_queue_recipients", "gauge", about, counted(figures.recipients));
    let about = "Size of the queued messages in the partitions that this node leads, counted once per \
         recipient.";
    page.family("convoy_queue_bytes", "gauge", about, counted(figures.bytes));
    let about = "Non-empty queues in the partitions that this node leads.";
    page.family("convoy_queues", "gauge", about, counted(figures.queues));
    let age_s = figures.oldest.map(|oldest| figures.now.since(oldest).as_secs());
    page.family(
        "convoy_queue_oldest_seconds",
        "gauge",
        "Age of the oldest queued message in the partitions that this node leads; absent if \
         there is none.",
        age_s.map(|age_s| (String::new(), age_s)),
    );
    page.family(
        "convoy_queue_held_recipients",
        "gauge",
        "Recipients whose queue is paused or in back-off mode, whose tenant is paused or \
         suspended, whose job is paused, or that are on hold, in the partitions that this node \
         leads. A recipient counts once for each cause that it has.",
        figures.held.iter().filter(|_| figures.is_counted).map(|(by, n)| (label("by", by), n)),
    );
    page.family(
        "convoy_circuit_breakers_tripped",
        "gauge",
        "Jobs and tenants in the whole cluster that circuit breakers hold paused, or have only \
         reported within the rule's window.",
        figures.tripped.iter().map(|(action, count)| (label("action", action), count)),
    );
}

fn traffic(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let about = "Recipients marked since startup because it is unknown whether their message was \
         delivered.";
    page.one("convoy_unknown_recipients_total", "counter", about, figures.unknown);
    let about =
        "Recipients bounced since startup because they are on a replicated suppression list.";
    page.one("convoy_suppressed_recipients_total", "counter", about, figures.suppressed);
    let directions = [("in", figures.inbound), ("out", figures.outbound)];
    page.family(
        "convoy_connections",
        "gauge",
        "Open SMTP connections, by direction.",
        directions.map(|(direction, n)| (label("direction", direction), n)),
    );
    let both = [("accepted", figures.accepted), ("delivered", figures.delivered)];
    for (what, tally) in both {
        for (unit, n) in
            [("messages", tally.messages), ("recipients", tally.recipients), ("bytes", tally.bytes)]
        {
            let name = format!("convoy_{what}_{unit}_total");
            page.one(&name, "counter", &format!("Total {unit} {what} since startup."), n);
        }
    }
}

fn signatures(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let (made, missing) = figures.signatures;
    page.family(
        "convoy_dkim_signatures_total",
        "counter",
        "DKIM signatures requested since startup, by result: made, or missing because there was \
         no key.",
        [("made", made), ("missing", missing)].map(|(name, n)| (label("result", name), n)),
    );
    page.family(
        "convoy_dkim_unsigned_messages_total",
        "counter",
        "Messages sent without a requested DKIM signature since startup; each attempt counts.",
        figures.unsigned.iter().map(|(cause, sent, _)| (label("cause", cause), *sent)),
    );
    page.family(
        "convoy_dkim_held_messages_total",
        "counter",
        "Messages deferred for lack of a DKIM signature since startup; each deferral counts.",
        figures.unsigned.iter().map(|(cause, _, held)| (label("cause", cause), *held)),
    );
    page.family(
        "convoy_dmarc_alignment_recipients_total",
        "counter",
        "Recipients of SMTP transactions since startup, by the domains that are aligned with From \
         (track-dmarc-alignment); each attempt counts.",
        figures.alignment.iter().map(|(name, n)| (label("alignment", name), *n)),
    );
}

fn content_filters(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    page.family(
        "convoy_content_filter_verdicts_total",
        "counter",
        "Messages offered to each content filter since startup, by the filter's verdict or the \
         reason that it gave none.",
        figures.filter_verdicts.iter().map(|(filter, verdict, count)| {
            (format!("{},{}", label("filter", filter), label("verdict", verdict)), *count)
        }),
    );
}

fn attempts(page: &mut MetricsWriter, attempts: &Attempts) {
    let about = "Deferrals (temporary failures) of recipients since startup; each attempt counts.";
    page.one("convoy_deferred_recipients_total", "counter", about, attempts.deferred);
    let about =
        "Recipients held since startup because their delivery result could not be recorded.";
    page.one("convoy_unrecorded_recipients_total", "counter", about, attempts.unrecorded);
    page.family(
        "convoy_bounced_recipients_total",
        "counter",
        "Recipients bounced since startup, by the subject of their enhanced status code.",
        SUBJECTS.into_iter().zip(attempts.bounced).map(|(what, n)| (label("about", what), n)),
    );
    let name = "convoy_delivery_seconds";
    page.head(name, "histogram", "Time from receipt to delivery, for each recipient.");
    page.delivery_times(name, "", attempts);
}

/// Exports accounting metrics. There is one webhook series per configured webhook, and only on the
/// collector.
fn accounting(page: &mut MetricsWriter, figures: &MetricsSnapshot) {
    let about = "Accounting records that the collector has not received yet; the last count while \
         the store does not answer.";
    page.one("convoy_accounting_rows_waiting", "gauge", about, figures.waiting_rows);
    page.family(
        "convoy_accounting_lag_seconds",
        "gauge",
        "How long the oldest accounting record of the partitions that this node leads has waited \
         for the collector.",
        unlabelled(figures.machine.latency.map(|latency| latency.accounting_us as f64 / 1e6)),
    );
    let about = "1 while accounting records cannot reach the collector, or accounting files cannot \
         be written.";
    page.one("convoy_accounting_failing", "gauge", about, u8::from(figures.accounting_fails));
    let all = |value: fn(&proto::AcctWebhook) -> u64| {
        figures.webhooks.iter().map(move |(file, known)| (label("file", file), value(known)))
    };
    let about = "Completed batches of accounting records that the webhook has not accepted yet.";
    page.family("convoy_webhook_batches_waiting", "gauge", about, all(|known| known.waiting));
    let about = "Batches of accounting records that the webhook has accepted since this node began \
         posting.";
    page.family("convoy_webhook_batches_posted_total", "counter", about, all(|known| known.posted));
    let about = "1 while posts of accounting records to the webhook are failing.";
    let failing = all(|known| u64::from(known.failing_ms > 0));
    page.family("convoy_webhook_failing", "gauge", about, failing);
}

fn tls(page: &mut MetricsWriter, tally: &TlsStats) {
    // Use a fixed order, whichever protocol was seen first, so that the output is stable.
    let protocols = ["TLSv1.2", "TLSv1.3"].map(|name| (name, tally.protocols.of(name)));
    page.family(
        "convoy_tls_sessions_total",
        "counter",
        "Outbound SMTP sessions since startup, by TLS version; none means plaintext.",
        protocols
            .into_iter()
            .chain([("none", tally.clear)])
            .map(|(n, v)| (label("protocol", n), v)),
    );
    let full = tally.encrypted.saturating_sub(tally.resumed);
    let outcomes = [
        ("full", full),
        ("resumed", tally.resumed),
        ("clear", tally.clear),
        ("failed", tally.failed),
    ];
    page.family(
        "convoy_tls_outcomes_total",
        "counter",
        "Outbound connection attempts since startup, by TLS outcome: full handshake, resumed, \
         clear (plaintext) or failed (no session).",
        outcomes.map(|(name, count)| (label("outcome", name), count)),
    );
    let verdicts = ["Verified", "Trusted", "Untrusted", "Anonymous"];
    page.family(
        "convoy_tls_verdicts_total",
        "counter",
        "Outbound TLS sessions since startup, by the result of verifying the server's certificate.",
        verdicts.map(|name| (label("verdict", name), tally.verdicts.of(name))),
    );
    page.family(
        "convoy_tls_incompatible_total",
        "counter",
        "Outbound TLS handshakes since startup that failed because the receiver's TLS is \
         incompatible, by cause.",
        TlsIncompatibility::ALL.map(|cause| (label("cause", cause.label()), cause.count_in(tally))),
    );
}

/// Exports inbound TLS metrics. A cipher or a kind of failure gets its series when it first occurs.
fn client_tls(page: &mut MetricsWriter, tally: &TlsStats) {
    let protocols = ["TLSv1.2", "TLSv1.3"].map(|name| (name, tally.protocols.of(name)));
    page.family(
        "convoy_inbound_tls_sessions_total",
        "counter",
        "Completed inbound TLS handshakes since startup, by TLS version.",
        protocols.map(|(name, count)| (label("protocol", name), count)),
    );
    let about = "Inbound TLS handshakes since startup that resumed an earlier session.";
    page.one("convoy_inbound_tls_resumed_total", "counter", about, tally.resumed);
    let mut ciphers: Vec<(&str, u64)> = tally.ciphers.iter().collect();
    ciphers.sort_unstable();
    page.family(
        "convoy_inbound_tls_ciphers_total",
        "counter",
        "Completed inbound TLS handshakes since startup, by cipher.",
        ciphers.into_iter().map(|(name, count)| (label("cipher", name), count)),
    );
    let mut failures: Vec<(&str, u64)> =
        tally.failures.iter().map(|(kind, known)| (kind.as_str(), known.count)).collect();
    failures.sort_unstable();
    page.family(
        "convoy_inbound_tls_failures_total",
        "counter",
        "Failed inbound TLS handshakes since startup, by kind of failure.",
        failures.into_iter().map(|(kind, count)| (label("kind", kind), count)),
    );
}

/// Exports metrics of connections that are tunnelled through the node that owns their source
/// address. The label `side="for"` counts those that this node makes for other nodes, and
/// `side="through"` those that other nodes make for this one.
fn tunnels(page: &mut MetricsWriter, t: proto::Tunnels) {
    let sides = |here: u64, through: u64| {
        [("for", here), ("through", through)].map(|(side, n)| (label("side", side), n))
    };
    let about = "Open connections tunnelled via the node that owns their source address; side is for \
         (made for other nodes) or through (made via other nodes).";
    page.family("convoy_tunnels", "gauge", about, sides(t.open, t.through_open));
    let about = "Connections tunnelled via the node that owns their source address since startup; side \
         is for (made for other nodes) or through (made via other nodes).";
    page.family("convoy_tunnels_opened_total", "counter", about, sides(t.opened, t.through_opened));
    let about = "Tunnelled connections that were refused or could not be made; side is for (requested by \
         other nodes) or through (requested of other nodes).";
    page.family(
        "convoy_tunnels_failed_total",
        "counter",
        about,
        sides(t.refused, t.through_failed),
    );
    let about = "Bytes relayed in tunnels for other nodes, by direction.";
    let ways = [("to_server", t.bytes_to_servers), ("from_server", t.bytes_from_servers)];
    let ways = ways.map(|(way, n)| (label("direction", way), n));
    page.family("convoy_tunnel_bytes_total", "counter", about, ways);
}

fn groups(page: &mut MetricsWriter, groups: &[Leadership]) {
    let led = groups.iter().filter(|figures| figures.led).count();
    page.one("convoy_groups_led", "gauge", "Raft groups that this node leads.", led);
    let named = |figures: &Leadership| label("group", &figures.group.to_string());
    page.family(
        "convoy_group_has_leader",
        "gauge",
        "1 if this node knows a leader of the Raft group, otherwise 0.",
        groups.iter().map(|figures| (named(figures), u8::from(figures.leader.is_some()))),
    );
    page.family(
        "convoy_group_spare_nodes",
        "gauge",
        "In-sync nodes that the Raft group can lose and still keep its quorum; reported by its \
         leader, and absent for a group on a single node.",
        groups.iter().filter_map(|figures| Some((named(figures), figures.spare?))),
    );
}

fn stalls(page: &mut MetricsWriter, stalls: &[(GroupId, bool)]) {
    page.family(
        "convoy_group_stalled",
        "gauge",
        "1 while the Raft group's log does not commit; reported by its leader, or by voters that \
         have no leader.",
        stalls.iter().map(|(group, is)| (label("group", &group.to_string()), u8::from(*is))),
    );
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use convoy_base::id::NodeId;

    use super::*;
    use crate::node::breakdown::Breakdown;
    use crate::node::window::Tally;
    use crate::ports::CertificateExpiry;
    use crate::testing::node_figures;
    use convoy_proto::machine::RefusalReason;

    fn tally() -> TlsStats {
        let mut tally =
            TlsStats { encrypted: 15, resumed: 3, clear: 16, failed: 17, ..TlsStats::default() };
        tally.protocols.add("TLSv1.3", 15);
        tally.verdicts.add("Untrusted", 15);
        tally.fail(TlsIncompatibility::Version.label(), Timestamp(1), "why");
        tally
    }

    fn client_tally() -> TlsStats {
        let mut tally = TlsStats { encrypted: 29, resumed: 30, ..TlsStats::default() };
        tally.protocols.add("TLSv1.2", 31);
        tally.ciphers.add("TLS_AES_256_GCM_SHA384", 32);
        tally.ciphers.add("ECDHE-RSA-AES128-GCM-SHA256", 33);
        tally.fail("not TLS", Timestamp(1), "why");
        tally
    }

    /// A snapshot in which each value is different.
    pub(super) fn figures() -> MetricsSnapshot {
        MetricsSnapshot {
            listings: blocklists::tests::listings(),
            findings: vec![convoy_proto::finding::Kind::NodeDown.of("n3", "").since(4000)],
            now: Timestamp(86_400_000),
            version: "1.2.3",
            node: NodeSnapshot {
                node: NodeId(2),
                host_name: "a \"b\" \\c".to_owned(),
                started: Timestamp(5_500),
                free_bytes: 77,
                size_bytes: 78,
                memory_bytes: 79,
                most_memory_bytes: 80,
                tunnels: proto::Tunnels {
                    open: 21,
                    opened: 22,
                    refused: 23,
                    bytes_to_servers: 24,
                    bytes_from_servers: 25,
                    through_open: 26,
                    through_opened: 27,
                    through_failed: 28,
                },
                ..node_figures()
            },
            machine: machine::tests::report(),
            floating: Arc::default(),
            shaping: Arc::new(shaping::tests::figures()),
            readiness: Err(RefusalReason::NoLeader.to_string()),
            groups: vec![
                Leadership {
                    group: GroupId::META,
                    leader: Some(NodeId(2)),
                    led: true,
                    spare: Some(1),
                },
                Leadership { group: GroupId(2), leader: None, led: false, spare: None },
            ],
            stalls: vec![(GroupId(2), true)],
            certificates: vec![CertificateExpiry {
                name: "smtp".to_owned(),
                expires_at: Timestamp(43_200_000),
            }],
            expiring: vec!["smtp".to_owned()],
            unknown: 36,
            step_downs: 2,
            failed_logins: vec![("smtp", "invalid", 44)],
            is_counted: true,
            queues: 3,
            recipients: 4,
            bytes: 5,
            oldest: Some(Timestamp(86_357_000)),
            held: [("pause", 37), ("backoff", 38), ("tenant", 0), ("job", 0), ("hold", 0)],
            tripped: [("pause", 45), ("notify", 46)],
            inbound: 6,
            outbound: 7,
            accepted: Tally { recipients: 8, messages: 9, bytes: 10 },
            delivered: Tally { recipients: 11, messages: 12, bytes: 13 },
            attempts: Attempts {
                deferred: 39,
                bounced: [0, 40, 0, 0, 0, 0, 0, 41],
                delivered: [1, 0, 2, 0, 0, 0, 0, 4],
                delivered_after_s: 42.5,
                unrecorded: 43,
            },
            causes: causes::tests::figures(),
            breakdown: Breakdown::default(),
            queue_ages: Vec::new(),
            queue_states: queue_states::tests::figures(),
            waiting_rows: 14,
            accounting_fails: true,
            webhooks: vec![(
                "hook.json".to_owned(),
                proto::AcctWebhook { waiting: 34, posted: 35, failing_ms: 1, ..Default::default() },
            )],
            event_webhooks: vec![webhooks::tests::failing("acme", 1)],
            tls: tally(),
            client_tls: client_tally(),
            signatures: (18, 19),
            suppressed: 36,
            tenant_refusals: vec![("message-rate", 4)],
            filter_verdicts: [
                "accept",
                "hold",
                "defer",
                "reject",
                "unavailable",
                "invalid",
                "busy",
            ]
            .map(|verdict| ("rspamd".to_owned(), verdict, 5))
            .into(),
            alignment: ["both", "dkim", "spf", "none", "unknown"].map(|name| (name, 9)).into(),
            unsigned: ["no-key", "no-from", "bad-key", "malformed-header", "signing-failed"]
                .map(|cause| (cause, 7, 8))
                .into(),
        }
    }

    #[test]
    fn every_value_is_exported() {
        let text = text(&figures());
        for line in [
            r#"convoy_info{version="1.2.3",node="n2",host="a \"b\" \\c"} 1"#,
            r#"convoy_group_stalled{group="p0"} 1"#,
            "convoy_ready 0",
            r#"convoy_unready{reason="no partition has a leader"} 1"#,
            "convoy_start_time_seconds 5",
            "convoy_store_free_bytes 77",
            "convoy_store_size_bytes 78",
            "convoy_memory_bytes 79",
            "convoy_memory_limit_bytes 80",
            "convoy_queues 3",
            "convoy_queue_recipients 4",
            "convoy_queue_bytes 5",
            "convoy_queue_oldest_seconds 43",
            r#"convoy_queue_held_recipients{by="pause"} 37"#,
            r#"convoy_queue_held_recipients{by="backoff"} 38"#,
            r#"convoy_circuit_breakers_tripped{action="notify"} 46"#,
            r#"convoy_connections{direction="in"} 6"#,
            r#"convoy_connections{direction="out"} 7"#,
            "convoy_accepted_recipients_total 8",
            "convoy_accepted_messages_total 9",
            "convoy_accepted_bytes_total 10",
            "convoy_delivered_recipients_total 11",
            "convoy_delivered_messages_total 12",
            r#"convoy_failed_logins_total{protocol="smtp",reason="invalid"} 44"#,
            "convoy_delivered_bytes_total 13",
            "convoy_deferred_recipients_total 39",
            r#"convoy_bounced_recipients_total{about="address"} 40"#,
            r#"convoy_bounced_recipients_total{about="policy"} 41"#,
            r#"convoy_delivery_seconds_bucket{le="1"} 1"#,
            r#"convoy_delivery_seconds_bucket{le="60"} 3"#,
            r#"convoy_delivery_seconds_bucket{le="+Inf"} 7"#,
            "convoy_delivery_seconds_sum 42.5",
            "convoy_delivery_seconds_count 7",
            "convoy_unknown_recipients_total 36",
            "convoy_unrecorded_recipients_total 43",
            "convoy_accounting_rows_waiting 14",
            "convoy_accounting_lag_seconds 1.5",
            "convoy_accounting_failing 1",
            r#"convoy_webhook_batches_waiting{file="hook.json"} 34"#,
            r#"convoy_webhook_batches_posted_total{file="hook.json"} 35"#,
            r#"convoy_webhook_failing{file="hook.json"} 1"#,
            r#"convoy_dkim_signatures_total{result="made"} 18"#,
            r#"convoy_dkim_signatures_total{result="missing"} 19"#,
            r#"convoy_dkim_unsigned_messages_total{cause="no-key"} 7"#,
            r#"convoy_dkim_held_messages_total{cause="no-key"} 8"#,
            r#"convoy_dmarc_alignment_recipients_total{alignment="dkim"} 9"#,
            r#"convoy_tls_sessions_total{protocol="TLSv1.3"} 15"#,
            r#"convoy_tls_sessions_total{protocol="TLSv1.2"} 0"#,
            r#"convoy_tls_sessions_total{protocol="none"} 16"#,
            r#"convoy_tls_outcomes_total{outcome="full"} 12"#,
            r#"convoy_tls_outcomes_total{outcome="resumed"} 3"#,
            r#"convoy_tls_outcomes_total{outcome="clear"} 16"#,
            r#"convoy_tls_outcomes_total{outcome="failed"} 17"#,
            r#"convoy_tls_verdicts_total{verdict="Untrusted"} 15"#,
            r#"convoy_tls_incompatible_total{cause="no common protocol version"} 1"#,
            r#"convoy_inbound_tls_sessions_total{protocol="TLSv1.2"} 31"#,
            r#"convoy_inbound_tls_sessions_total{protocol="TLSv1.3"} 0"#,
            "convoy_inbound_tls_resumed_total 30",
            r#"convoy_tenant_refusals_total{reason="message-rate"} 4"#,
            r#"convoy_content_filter_verdicts_total{filter="rspamd",verdict="hold"} 5"#,
            r#"convoy_inbound_tls_ciphers_total{cipher="TLS_AES_256_GCM_SHA384"} 32"#,
            r#"convoy_inbound_tls_ciphers_total{cipher="ECDHE-RSA-AES128-GCM-SHA256"} 33"#,
            r#"convoy_inbound_tls_failures_total{kind="not TLS"} 1"#,
            r#"convoy_tunnels{side="for"} 21"#,
            r#"convoy_tunnels_opened_total{side="for"} 22"#,
            r#"convoy_tunnels_failed_total{side="for"} 23"#,
            r#"convoy_tunnel_bytes_total{direction="to_server"} 24"#,
            r#"convoy_tunnel_bytes_total{direction="from_server"} 25"#,
            r#"convoy_tunnels{side="through"} 26"#,
            r#"convoy_tunnels_opened_total{side="through"} 27"#,
            r#"convoy_tunnels_failed_total{side="through"} 28"#,
            "convoy_groups_led 1",
            "convoy_step_downs_total 2",
            r#"convoy_group_has_leader{group="meta"} 1"#,
            r#"convoy_group_has_leader{group="p0"} 0"#,
            r#"convoy_group_spare_nodes{group="meta"} 1"#,
            r#"convoy_certificate_days_left{certificate="smtp"} -0.500"#,
            r#"convoy_certificate_expiring{certificate="smtp"} 1"#,
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
        let samples = text.lines().filter(|line| !line.starts_with('#')).count();
        assert_eq!(samples, 197, "{text}");
    }

    #[test]
    fn only_the_totals_of_the_queues_are_omitted_until_they_are_counted() {
        let partial = text(&MetricsSnapshot { is_counted: false, ..figures() });
        let all = text(&figures());
        let omitted = all.lines().filter(|line| !line.starts_with('#') && !partial.contains(line));
        let names: Vec<_> = omitted.filter_map(|line| line.split([' ', '{']).next()).collect();
        let held = "convoy_queue_held_recipients";
        let totals = ["convoy_queue_recipients", "convoy_queue_bytes", "convoy_queues"];
        assert_eq!(names, [&totals[..], &[held; 5]].concat());
    }
}
