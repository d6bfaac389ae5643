//! Tests of fan-out across three nodes, one of which is unreachable.

use convoy_base::id::{NodeId, QueueName};
use convoy_base::testing::time::fast_forward_while;
use convoy_message::Outcomes;
use convoy_state::model::RaftGroupStatus;
use convoy_state::partition::audit::PartitionAudit;

use super::*;
use crate::queues::delete::{Dsn, delete};
use crate::queues::show::list_queues;
use crate::rpc::fan_out::Scope;

/// Starts two nodes that are connected to each other, in a cluster whose third node is unreachable.
pub(super) async fn two(messages: u64) -> (Fixture, Fixture) {
    let (one, two) =
        (Fixture::start_node(1, messages).await, Fixture::start_node(2, messages).await);
    let gone = (NodeId(3), Err("connection refused".to_owned()));
    *one.others.others.lock() = vec![(NodeId(2), Ok(two.channel.clone())), gone.clone()];
    *two.others.others.lock() = vec![(NodeId(1), Ok(one.channel.clone())), gone];
    (one, two)
}

fn names(missing: &[proto::Missing]) -> Vec<String> {
    missing.iter().map(|gone| format!("n{}: {}", gone.node, gone.reason)).collect()
}

const GONE: [&str; 1] = ["n3: connection refused"];

#[tokio::test]
async fn tables_are_summed_and_list_the_missing_nodes() {
    use proto::queue_item::Item;
    let (mut one, two) = two(2).await;
    two.activity("gmail.com", Activity { connections: 3, ..Activity::default() });
    let error = Some((Timestamp(9), "421 busy".to_owned()));
    two.activity("other.example", Activity { last_error: error, ..Activity::default() });
    let items = all(one.client.queues(proto::QueuesRequest::default()).await.unwrap().into_inner());
    let mut rows = Vec::new();
    for item in items.await {
        match item.item.unwrap() {
            Item::Row(row) => rows.push((row.name, row.recipients, row.connections)),
            Item::End(end) => {
                assert_eq!(
                    (end.shown, end.total, names(&end.missing)),
                    (3, 3, GONE.to_vec().into_iter().map(str::to_owned).collect())
                );
            }
        }
    }
    let expected =
        [("gmail.com/{default}", 4, 3), ("yahoo.com/vm1", 4, 0), ("yahoo.com/{default}", 4, 0)];
    assert_eq!(rows, expected.map(|(name, n, c)| (name.to_owned(), n, c)));
    let (errors, total) =
        one.queues(proto::QueuesRequest { errors: true, ..Default::default() }).await;
    assert_eq!((errors, total), (vec!["other.example/{default}".to_owned()], 1));

    let request = proto::DomainsRequest { pattern: "yahoo.com".into(), ..Default::default() };
    let items = all(one.client.domains(request).await.unwrap().into_inner()).await;
    let Some(proto::domain_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!(row.recipients, 8);
    let items = all(one.client.jobs(proto::JobsRequest::default()).await.unwrap().into_inner());
    let items = items.await;
    let Some(proto::job_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!(row.recipients, 12);
}

#[tokio::test]
async fn a_list_of_queues_waits_only_once_for_a_frozen_node() {
    let one = Fixture::start_node(1, 2).await;
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", frozen.local_addr().unwrap());
    let channel = Endpoint::from_shared(url).unwrap().connect_lazy();
    *one.others.others.lock() = vec![(NodeId(2), Ok(channel))];
    tokio::time::pause();
    let (queue, cluster) = (one.store.clone(), one.others.clone());
    let ports = Ports { queue, cluster, ..ports(one.runtime.clone()) };
    let (began, request) = (tokio::time::Instant::now(), proto::QueuesRequest::default());
    let listed = list_queues(&ports, Scope::Everywhere, &request).await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 2);
    assert_eq!(listed.rows.len(), 3);
    assert_eq!(names(&listed.end.missing), ["n2: no answer within 2 s"]);
}

#[tokio::test]
async fn the_oldest_message_of_a_queue_is_found_across_nodes() {
    use proto::queue_item::Item;
    let (mut one, two) = two(0).await;
    let ago = |hours: u64| Timestamp::now().0 - hours * 3_600_000;
    one.store.insert(stored(1, ago(1)));
    two.store.insert(stored(2, ago(5)));
    let mut held = stored(3, ago(9));
    held.waiting.iter_mut().for_each(|waiting| waiting.held = true);
    two.store.insert(held);
    for (ages, expected) in [(false, None), (true, Some(5))] {
        let pattern = "gmail.com".to_owned();
        let request = proto::QueuesRequest { pattern, ages, ..Default::default() };
        let items = all(one.client.queues(request).await.unwrap().into_inner()).await;
        let Some(Item::Row(row)) = &items[0].item else { panic!("no row") };
        let hours = row.oldest_s.map(|oldest_s| oldest_s / 3600);
        assert_eq!((hours, row.may_be_older), (expected, false));
    }
}

#[tokio::test]
async fn rates_are_summed_by_the_requested_grouping() {
    let (mut one, two) = two(0).await;
    let counted = |queues: &[(&str, u64)]| -> Vec<(QueueName, Outcomes)> {
        let outcomes = |delivered| Outcomes { delivered, deferred: 1, bounced: 0 };
        queues.iter().map(|(name, n)| (name.parse().unwrap(), outcomes(*n))).collect()
    };
    *one.delivery.lately.lock() = counted(&[("a.rollup/v", 1), ("a.rollup/w", 2)]);
    *two.delivery.lately.lock() = counted(&[("a.rollup/v", 4), ("b.example/v", 9)]);
    for (pattern, by, expected) in [
        ("", proto::RatesBy::Unspecified, &[("a.rollup", 7, 3), ("b.example", 9, 1)][..]),
        ("", proto::RatesBy::Vmta, &[("v", 14, 3), ("w", 2, 1)]),
        ("a.rollup/*", proto::RatesBy::Queue, &[("a.rollup/v", 5, 2), ("a.rollup/w", 2, 1)]),
    ] {
        let request =
            proto::RatesRequest { pattern: pattern.to_owned(), by: by.into(), max_items: 0 };
        let reply = one.client.rates(request.clone()).await.unwrap().into_inner();
        let found = |rate: &proto::Rate| (rate.name.clone(), rate.delivered, rate.deferred);
        let expected = expected.iter().map(|(name, n, m)| ((*name).to_owned(), *n, *m));
        assert_eq!(reply.rates.iter().map(found).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        assert_eq!(names(&reply.end.unwrap().missing), GONE);
        let first = proto::RatesRequest { max_items: 1, ..request };
        let cut = one.client.rates(first).await.unwrap().into_inner();
        assert_eq!((cut.rates.len(), cut.end.unwrap().total, cut.all), (1, 2, reply.all));
    }
}

#[tokio::test]
async fn a_local_call_is_answered_for_one_node() {
    let (one, _two) = two(2).await;
    let say = |mut request: tonic::Request<()>| {
        request.metadata_mut().insert(crate::LOCAL_KEY, 1.into());
        Ok(request)
    };
    let mut local = AdminClient::with_interceptor(one.channel.clone(), say);
    let status = local.status(proto::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.smtp_queues.unwrap().recipients, 6);
    assert!(status.nodes.is_empty() && status.missing.is_empty());
}

#[tokio::test]
async fn status_is_the_sum_with_a_line_per_node() {
    let (mut one, two) = two(2).await;
    two.ingress.connections.lock().current = 4;
    let status = one.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    let smtp = status.smtp_queues.unwrap();
    // The same two domains are on both nodes.
    assert_eq!((smtp.recipients, smtp.domains, smtp.bytes), (12, 2, 12 * 2048));
    assert_eq!((status.inbound.unwrap().current, status.inbound.unwrap().maximum), (4, 2400));
    assert_eq!(status.nodes.len(), 2);
    assert_eq!(names(&status.missing), GONE);
}

#[tokio::test]
async fn lists_continue_on_the_next_node_and_stop_at_max_items() {
    let (mut one, _two) = two(100).await;
    let request = |max_items| proto::ListRequest {
        filter: of_queue("gmail.com"),
        max_items,
        action: proto::ListAction::Show.into(),
        ..proto::ListRequest::default()
    };
    for (most, expected, more) in
        [(0, 200, false), (150, 150, true), (100, 100, true), (200, 200, false), (99, 99, true)]
    {
        let (rows, done) = one.list(request(most)).await;
        assert_eq!((rows.len(), done.recipients, done.more), (expected, expected as u64, more));
        assert_eq!(names(&done.missing), GONE);
    }
}

#[tokio::test]
async fn changes_are_made_on_every_node() {
    let (mut one, two) = two(100).await;
    let request = proto::ListRequest {
        filter: of_queue("gmail.com"),
        max_items: 150,
        action: proto::ListAction::Hold.into(),
        ..proto::ListRequest::default()
    };
    let (_, done) = one.list(request).await;
    assert_eq!((done.recipients, done.more), (150, true));
    let held = |node: &Fixture| {
        let messages = node.store.messages.lock();
        messages.values().flat_map(|m| &m.waiting).filter(|w| w.held).count()
    };
    assert_eq!((held(&one), held(&two)), (100, 50));

    let request = proto::DeleteRequest { filter: of_queue("yahoo.com/*"), no_accounting: true };
    let progress = all(one.client.delete(request).await.unwrap().into_inner()).await;
    let last = progress.last().unwrap();
    assert_eq!((last.examined, last.deleted, last.finished), (200, 400, true));
    assert_eq!(names(&last.missing), GONE);
    assert_eq!(two.store.messages.lock().len(), 100);

    let request =
        proto::ScheduleRequest { pattern: "*/*".into(), retry_recipients: true, wake_only: false };
    let reply = one.client.schedule(request).await.unwrap().into_inner();
    assert_eq!((reply.matching, names(&reply.missing)), (1, GONE.map(str::to_owned).to_vec()));
}

#[tokio::test]
async fn a_message_is_found_wherever_it_is() {
    let (mut one, two) = two(0).await;
    let message = stored(7, 1000);
    let id = message.envelope.id.to_string();
    two.store.insert(message);
    let asked = |id: &str| proto::MessageRequest { id: id.to_owned(), in_files: false };
    let reply = one.client.message(asked(&id)).await.unwrap().into_inner();
    assert_eq!((reply.leader, reply.term, reply.partition.as_str()), (2, 3, "p0"));
    assert_eq!(names(&reply.missing), GONE);
    let finished = "01K4Z3X5J8Q6W2E9R7T0YBVCNM";
    let error = one.client.message(asked(finished)).await.unwrap_err();
    assert!(error.message().contains("n3: connection refused"), "{}", error.message());
    assert!(error.message().contains("acct.csv"), "{}", error.message());
    // The accounting files are on another node.
    let row = proto::AcctRow { kind: "d".into(), rcpt: "a@yahoo.com".into(), ..Default::default() };
    two.accounting.rows.lock().insert(finished.parse().unwrap(), vec![row]);
    let reply = one.client.message(asked(finished)).await.unwrap().into_inner();
    assert_eq!(reply.finished, "all its recipients are finished");
    assert_eq!((reply.id.as_str(), reply.outcomes[0].rcpt.as_str()), (finished, "a@yahoo.com"));
    assert_eq!(names(&reply.missing), GONE);
}

#[tokio::test]
async fn the_first_node_with_a_connection_is_traced() {
    let (mut one, two) = two(0).await;
    let (_own, waiting) = mpsc::channel(4);
    *one.delivery.trace.lock() = Some(waiting);
    let (lines, waiting) = mpsc::channel(4);
    *two.delivery.trace.lock() = Some(waiting);
    let request = proto::TraceRequest { queue: "gmail.com".into(), ..Default::default() };
    let traced = one.client.trace(request).await.unwrap().into_inner();
    lines.send((Timestamp(1), ">>> 220 hello".into())).await.unwrap();
    drop(lines);
    let got: Vec<String> = all(traced).await.into_iter().map(|line| line.text).collect();
    assert_eq!(got, ["connections of n3 cannot be traced: connection refused", ">>> 220 hello"]);
}

#[tokio::test]
async fn partitions_are_audited_on_their_replicas() {
    let (mut one, two) = two(0).await;
    let group = convoy_base::id::GroupId::partition(0);
    let members = [NodeId(1), NodeId(2), NodeId(3)].into();
    let figures = |leader: u64| RaftGroupStatus {
        group,
        leader: Some(NodeId(leader)),
        term: 3,
        voters: std::collections::BTreeSet::clone(&members),
        last: 9,
        ..RaftGroupStatus::default()
    };
    let audited = |checksum: u8| PartitionAudit {
        group,
        applied: 25,
        counted: Default::default(),
        found: Default::default(),
        findings: Vec::new(),
        more_findings: 0,
        checksum: [checksum; 32],
        acknowledged: Default::default(),
        tenants: Default::default(),
    };
    for node in [&one, &two] {
        *node.others.groups.lock() = vec![figures(2)];
        *node.partitions.audited.lock() = vec![audited(1)];
    }
    let reply = one.client.audit(proto::AuditRequest::default()).await.unwrap().into_inner();
    let [p0] = &reply.partitions[..] else { panic!("{reply:?}") };
    assert_eq!((p0.node, &p0.agreeing[..], p0.led), (2, &[1][..], true));
    assert_eq!(p0.findings, Vec::<String>::new());
    assert_eq!(names(&reply.missing), GONE);

    // The log stops short of the audit's index once, as when the leader changes.
    for node in [&one, &two] {
        *node.partitions.next_error.lock() = Some(convoy_state::api::AuditError::NotReached);
    }
    let again = one.client.audit(proto::AuditRequest::default()).await.unwrap().into_inner();
    assert_eq!(again.partitions, reply.partitions);

    *one.partitions.audited.lock() = vec![audited(9)];
    let reply = one.client.audit(proto::AuditRequest::default()).await.unwrap().into_inner();
    assert!(reply.partitions[0].findings[0].contains("the state of n1 differs from that of n2"));
    one.partitions.audited.lock().clear();
    let reply = one.client.audit(proto::AuditRequest::default()).await.unwrap().into_inner();
    assert!(reply.partitions[0].findings[0].contains("n1 could not be audited"));
}

#[tokio::test]
async fn leadership_is_transferred_by_the_current_leader() {
    use convoy_state::meta::model::{Cluster, Identity, Member};
    let (mut one, two) = two(0).await;
    let identity = Identity { id: "c1".into(), ..Identity::default() };
    let members = (1..=4).map(|n| (NodeId(n), Member::default())).collect();
    let cluster = Arc::new(Cluster { identity: Some(identity), members, ..Cluster::default() });
    let group = convoy_base::id::GroupId::partition(0);
    // Node 1's own view of the group has no leader, so it must learn the leader from node 2.
    for (node, leader) in [(&one, None), (&two, Some(NodeId(2)))] {
        *node.others.cluster.lock() = Arc::clone(&cluster);
        *node.others.groups.lock() = vec![RaftGroupStatus {
            group,
            leader,
            term: 3,
            voters: [NodeId(1), NodeId(2)].into(),
            ..RaftGroupStatus::default()
        }];
    }
    let transfer = |group: &str, node| proto::TransferGroupRequest { group: group.into(), node };
    one.client.transfer_group(transfer("p0", 1)).await.unwrap();
    assert_eq!(*two.others.done.lock(), ["transfer p0 n1"]);
    for (request, code) in [
        (transfer("p9", 1), Code::NotFound),
        (transfer("p0", 9), Code::NotFound),
        (transfer("p0", 4), Code::FailedPrecondition),
    ] {
        assert_eq!(one.client.transfer_group(request).await.unwrap_err().code(), code);
    }
    let balanced = one.client.balance(proto::BalanceRequest {}).await.unwrap().into_inner();
    assert_eq!((balanced.moved, names(&balanced.missing)), (4, GONE.map(str::to_owned).to_vec()));

    let stand = |node, standing: proto::MemberStanding, yes| proto::SetStandingRequest {
        node,
        standing: standing.into(),
        yes,
    };
    let removing = proto::MemberStanding::MemberRemoving;
    let reply = one.client.set_standing(stand(2, removing, false)).await.unwrap().into_inner();
    assert!(reply.objections[0].contains("without n2, no majority is left for"), "{reply:?}");
    one.client.set_standing(stand(2, removing, true)).await.unwrap();
    let draining = proto::MemberStanding::MemberDraining;
    one.client.set_standing(stand(4, draining, false)).await.unwrap();
    assert_eq!(*one.others.done.lock(), ["Removing n2", "Draining n4"]);

    // Undrain is forwarded to the node, to end a drain that was started there.
    let active = proto::MemberStanding::MemberActive;
    for (node, expected) in [(2, (0, 1)), (1, (1, 1)), (4, (1, 1))] {
        one.client.set_standing(stand(node, active, false)).await.unwrap();
        let undrained = (*one.runtime.undrained.lock(), *two.runtime.undrained.lock());
        assert_eq!(undrained, expected, "n{node}");
    }
}

#[tokio::test]
async fn a_node_without_free_connections_delays_only_its_own_queues() {
    let (mut one, two) = (Fixture::start_node(1, 0).await, Fixture::start_node(2, 1).await);
    *one.others.others.lock() = vec![(NodeId(2), Ok(two.channel.clone()))];
    two.runtime.partitions.lock()[0].name = "p1".to_owned();
    one.delivery.connections.lock().current = 2400;
    for expected in ["mtactl trace gmail.com/{default}", "limited by total-max-smtp-out 2400"] {
        let pattern = "gmail.com".to_owned();
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(one.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert!(row.waiting_for.ends_with(expected), "{row:?}");
        one.store.insert(stored(7, 1000));
    }
}

#[tokio::test]
async fn control_commands_run_on_every_node_and_report_failures() {
    let (mut one, two) = two(0).await;
    *two.runtime.findings.lock() = vec![diagnostic(proto::Severity::Error)];
    let reply = one.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(reply.applied, "{reply:?}");
    let [other] = &reply.others[..] else { panic!("{reply:?}") };
    assert_eq!((other.node, other.applied, other.diagnostics[0].line), (2, false, 11));
    assert_eq!(names(&reply.missing), GONE);
    let rotated = one.client.rotate_log(proto::RotateLogRequest {}).await.unwrap().into_inner();
    assert_eq!(names(&rotated.missing), GONE);
    let request = proto::LimitsRequest { pattern: "*/vm1".into(), max_items: 0 };
    let limits = one.client.limits(request).await.unwrap().into_inner();
    let rows = limits.rows.iter().map(|row| (row.queue.as_str(), row.node));
    let expected = [("*/vm1", 1), ("*/vm1", 2), ("yahoo.com/vm1", 1), ("yahoo.com/vm1", 2)];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    let end = limits.end.unwrap();
    assert_eq!(
        (end.shown, end.total, names(&end.missing)),
        (4, 4, GONE.map(str::to_owned).to_vec())
    );
}

#[tokio::test]
async fn tls_statistics_of_all_nodes_are_summed_by_domain() {
    use convoy_message::TlsStats;
    let (mut one, two) = two(0).await;
    for (node, encrypted, reason_at) in [(&one, 2, 10), (&two, 3, 20)] {
        let mut tally = TlsStats { encrypted, clear: 1, ..TlsStats::default() };
        tally.protocols.add("TLSv1.3", encrypted);
        tally.fail("handshake failed", Timestamp(reason_at), &format!("at {reason_at}"));
        let mut lately = node.delivery.tls.lock();
        lately.domains.insert("a.example".to_owned(), tally.clone());
        lately.others = tally;
    }
    let quiet = TlsStats { encrypted: 1, ..TlsStats::default() };
    two.delivery.tls.lock().domains.insert("b.example".to_owned(), quiet);
    let reply = one.client.tls(proto::TlsRequest::default()).await.unwrap().into_inner();
    let domains: Vec<_> = reply.domains.iter().map(|row| row.domain.as_str()).collect();
    assert_eq!(domains, ["a.example", "b.example"]);
    let a = reply.domains[0].tally.clone().unwrap();
    assert_eq!((a.encrypted, a.clear, a.protocols[0].count), (5, 2, 5));
    assert_eq!((a.failures[0].count, a.failures[0].last_reason.as_str()), (2, "at 20"));
    assert_eq!(reply.total.unwrap().encrypted, 11);
    assert_eq!(names(&reply.end.unwrap().missing), GONE);

    let request = proto::TlsRequest { domain: "B.*".to_owned(), max_items: 0 };
    let reply = one.client.tls(request).await.unwrap().into_inner();
    assert_eq!((reply.domains.len(), reply.total.unwrap().encrypted), (1, 1));
}

#[tokio::test]
async fn broken_hosts_are_shown_and_forgotten_on_all_nodes() {
    use convoy_state::meta::model::BrokenHost;
    let (mut one, two) = two(0).await;
    let until = Timestamp::now() + Duration::from_secs(60);
    for (node, address) in [(&one, "192.0.2.1:25"), (&two, "192.0.2.2:25")] {
        let host = address.parse().unwrap();
        let (name, reason) = ("mx.example".to_owned(), "timed out".to_owned());
        let at = Timestamp(1);
        node.delivery.broken.lock().push(BrokenHost {
            host,
            verifies: false,
            until,
            name,
            reason,
            at,
        });
    }
    let reply = one.client.broken_tls(proto::BrokenTlsRequest {}).await.unwrap().into_inner();
    let hosts: Vec<_> = reply.hosts.iter().map(|h| (h.address.as_str(), h.only_node)).collect();
    assert_eq!(hosts, [("192.0.2.1:25", 1), ("192.0.2.2:25", 2)]);
    assert_eq!(names(&reply.missing), GONE);
    let forget = |host: &str| proto::ForgetBrokenTlsRequest { host: host.to_owned() };
    assert!(one.client.forget_broken_tls(forget("")).await.is_err());
    let reply = one.client.forget_broken_tls(forget("192.0.2.2")).await.unwrap().into_inner();
    assert_eq!((reply.forgotten, names(&reply.missing)), (1, vec![GONE[0].to_owned()]));
    let reply = one.client.forget_broken_tls(forget("*")).await.unwrap().into_inner();
    assert_eq!(reply.forgotten, 1);
    let reply = two.client.clone().broken_tls(proto::BrokenTlsRequest {}).await.unwrap();
    assert!(reply.into_inner().hosts.is_empty());
}

#[tokio::test]
async fn certificates_are_shown_and_reloaded_on_every_node() {
    let (mut one, _two) = two(0).await;
    let shown = one.client.cert_show(proto::CertShowRequest {}).await.unwrap().into_inner();
    assert_eq!(
        (shown.nodes.len(), names(&shown.missing).as_slice()),
        (2, &GONE.map(str::to_owned)[..])
    );
    let tried = one.client.cert_reload(proto::CertReloadRequest {}).await.unwrap().into_inner();
    let refused: Vec<&str> = tried.nodes.iter().map(|node| node.refused.as_str()).collect();
    assert_eq!(
        (refused.as_slice(), names(&tried.missing).as_slice()),
        (&["damaged"; 2][..], &GONE.map(str::to_owned)[..])
    );
}

#[tokio::test]
async fn a_deletion_with_dsns_spares_generated_mail_and_mail_in_flight() {
    let (mut one, two) = two(1).await;
    let mut dsn = stored(9, 1000);
    dsn.envelope.origin = convoy_message::Origin::Internal;
    two.store.insert(dsn);
    two.store.insert(stored(1, 1000));
    two.store.messages.lock().retain(|at, _| at.index > 0);
    for node in [&one, &two] {
        *node.delivery.bounced.lock() = Some(Vec::new());
    }
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    let progress = all(one.client.delete_with_dsn(request).await.unwrap().into_inner());
    // The first node waits for its recipient in flight before it calls the second.
    let has_begun = |node: &Fixture| node.delivery.bounced.lock().iter().any(|all| !all.is_empty());
    let progress = fast_forward_while(|| has_begun(&one) && !has_begun(&two), progress).await;
    let last = progress.last().unwrap();
    assert_eq!((last.deleted, last.notified, last.in_flight, last.generated), (5, 5, 1, 3));
    let bounced = two.delivery.bounced.lock().clone().unwrap();
    assert_eq!(bounced[0].record.as_ref().unwrap().bounce_cat, "by-hand");
    assert!(two.store.operations.lock().is_empty());
    let operations = one.store.operations.lock().clone();
    assert!(matches!(
        &operations[..],
        [convoy_state::model::Operation::Hold { targets, held: true }] if targets.len() == 1
    ));

    let filter = Some(proto::Filter { submitted: true, ..proto::Filter::default() });
    let (_, done) = one.list(proto::ListRequest { filter, ..Default::default() }).await;
    assert_eq!(done.recipients, 6);
}

#[tokio::test]
async fn a_slow_deletion_counts_the_age_from_its_arrival_on_every_node() {
    const HOUR_MS: u64 = 3_600_000;
    let (one, two) = two(0).await;
    let arrived = Timestamp::now().0 - 5 * HOUR_MS;
    for node in [&one, &two] {
        node.store.insert(stored(1, arrived - 2 * HOUR_MS));
        node.store.insert(stored(2, arrived));
    }
    let (queue, cluster) = (one.store.clone(), one.others.clone());
    let ports = Arc::new(Ports { queue, cluster, ..ports(one.runtime.clone()) });
    let filter = of_queue("*/*").map(|all| proto::Filter { older_than_ms: HOUR_MS, ..all });
    let request = proto::DeleteRequest { filter, no_accounting: true };
    let progress = delete(&ports, Scope::Everywhere, request, Dsn::None, Timestamp(arrived));
    let mut progress = progress.unwrap().into_inner();
    while !progress.recv().await.unwrap().unwrap().finished {}
    for node in [&one, &two] {
        let messages = node.store.messages.lock();
        let left: Vec<_> = messages.values().map(|it| it.envelope.received_at.0).collect();
        assert_eq!(left, [arrived]);
    }
}

#[tokio::test]
async fn a_node_that_cannot_send_dsns_deletes_nothing_and_is_named() {
    let (mut one, two) = two(1).await;
    *one.delivery.bounced.lock() = Some(Vec::new());
    let request = proto::DeleteRequest { filter: of_queue("gmail.com"), no_accounting: true };
    let progress = all(one.client.delete_with_dsn(request).await.unwrap().into_inner()).await;
    let last = progress.last().unwrap();
    assert_eq!((last.deleted, last.notified), (1, 1));
    assert!(names(&last.missing)[1].contains("too old"), "{last:?}");
    assert!(two.store.operations.lock().is_empty());
}

#[tokio::test]
async fn queue_types_are_summed_with_each_domain_counted_once() {
    let (mut one, two) = two(1).await;
    let config =
        Arc::new(Config::from_text("<domain yahoo.com>\n type discard\n</domain>").unwrap());
    for node in [&one, &two] {
        *node.runtime.config.lock() = Arc::clone(&config);
    }
    let reply = one.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    let [kind] = &reply.queue_types[..] else { panic!("{reply:?}") };
    let totals = kind.totals.unwrap();
    assert_eq!((kind.name.as_str(), totals.recipients, totals.domains), ("discard", 4, 1));
}
