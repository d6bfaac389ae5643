//! Mail that fails on this node is tried from another. Tunnels end at a sink of their own, so the
//! two sinks stand for what this node and the others meet at the same address.

use std::future::ready;
use std::net::SocketAddr;

use convoy_dns::Mx;
use futures_util::future::BoxFuture;

use super::*;
use crate::route::nodes::{DefaultSource, Lookups, Nodes, Observation};

const ENABLED: &str = "retry-from-other-node yes\n";
const BLOCK: &str = "550 5.7.1 client host [192.0.2.1] blocked using zen.spamhaus.org";

#[derive(Default)]
struct ThreeNodes {
    resolver: Arc<FakeResolver>,
    /// The node of each observation, and whether it has delivered.
    seen: Mutex<Vec<(u64, bool)>>,
}

impl Nodes for ThreeNodes {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn senders(&self) -> Vec<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    fn lookups(&self, _: NodeId) -> Lookups {
        let (resolver, validator) = (self.resolver.clone(), self.resolver.clone());
        Lookups { resolver, validator, sts_policies: Arc::new(FakePolicies::default()) }
    }

    fn default_source(&self, node: NodeId, _: SocketAddr) -> BoxFuture<'_, Option<DefaultSource>> {
        Box::pin(ready(Some(DefaultSource { address: None, host_name: format!("{node}.example") })))
    }

    fn observe(&self, observation: Observation) {
        self.seen.lock().push((observation.path.node.0, !observation.has_failed));
    }

    fn confirms_alone(&self, _: String, _: Option<IpAddr>) -> BoxFuture<'static, bool> {
        Box::pin(ready(false))
    }
}

struct Site {
    harness: Harness,
    nodes: Arc<ThreeNodes>,
    here: Sink,
    elsewhere: Sink,
}

impl Site {
    async fn start(text: &str, here: Behaviour, elsewhere: Behaviour) -> Self {
        let (here, elsewhere) = (Sink::start(here).await, Sink::start(elsewhere).await);
        let route = format!(
            "<domain x.example>\nsmtp-hosts [127.0.0.1]:{}\nadaptive-shaping no\n</domain>\n",
            here.address.port()
        );
        Self::of(
            &format!("provider-rules no\nhold-failing-mail no\n{text}{route}"),
            ThreeNodes::default(),
            here,
            elsewhere,
        )
    }

    fn of(text: &str, nodes: ThreeNodes, here: Sink, elsewhere: Sink) -> Self {
        let harness =
            Harness::of(&format!("<acct-file a.csv>\nrecords d, b, t, tq\n</acct-file>\n{text}"));
        *harness.cluster.tunnel_end.lock() = Some(elsewhere.address);
        let nodes = Arc::new(nodes);
        harness.delivery.use_nodes(nodes.clone());
        Self { harness, nodes, here, elsewhere }
    }

    /// Submits a message, and returns the type of its first accounting record.
    async fn send(&self, message: Message<'_>) -> RecordType {
        self.harness.queue.submit(message);
        self.harness.queue.until(|state| kinds(state).first().copied()).await
    }
}

/// The types of the records of recipients and of queues.
fn kinds(state: &testing::State) -> Vec<RecordType> {
    state.rows().iter().chain(&state.records).map(|row| row.kind).collect()
}

/// A server that gives `reply` to `command`, or as its greeting. An empty reply drops the connection.
fn failing(command: &'static str, reply: &'static str) -> Behaviour {
    match command {
        "" => Behaviour { greeting: reply, ..Behaviour::default() },
        _ => Behaviour { replies: vec![(command, reply)].leak(), ..Behaviour::default() },
    }
}

fn faults() -> impl Iterator<Item = (&'static str, &'static str)> {
    let replies = ["", "554 no outbound mail", "421 4.3.2 closing", "451 4.3.0 error", BLOCK];
    ["", "MAIL", "RCPT", "DATA"].into_iter().flat_map(move |at| replies.map(|reply| (at, reply)))
}

#[actix_rt::test]
async fn mail_leaves_another_node_but_after_a_reply_only_if_that_is_enabled() {
    for ((command, reply), text) in
        faults().flat_map(|it| [(it, ENABLED), (it, "retry-from-other-node no\n")])
    {
        let site = Site::start(text, failing(command, reply), Behaviour::default()).await;
        let (kind, case) = (site.send(Message::default()).await, (command, reply, text));
        if reply.is_empty() || text == ENABLED {
            assert_eq!(kind, RecordType::Delivery, "{case:?}");
            assert_eq!(site.elsewhere.messages()[0].helo, "n2.example", "{case:?}");
            assert_eq!(*site.nodes.seen.lock(), [(1, false), (2, true)], "{case:?}");
        } else {
            assert_eq!(site.elsewhere.connections(), 0, "{case:?}");
        }
    }
}

#[actix_rt::test]
async fn a_server_that_fails_for_all_nodes_sees_two_attempts() {
    for (command, reply) in faults() {
        let site = Site::start(ENABLED, failing(command, reply), failing(command, reply)).await;
        assert_ne!(site.send(Message::default()).await, RecordType::Delivery);
        tokio::time::sleep(Duration::from_millis(50)).await;
        let attempts = (site.here.connections(), site.elsewhere.connections());
        assert_eq!(attempts, (1, 1), "{command} {reply}");
    }
}

#[actix_rt::test]
async fn throttling_answers_about_the_mail_and_a_lost_final_reply_change_no_address() {
    for (command, reply) in [
        ("", "421 4.7.0 too many connections"),
        ("MAIL", "451 4.7.1 rate limit exceeded"),
        ("MAIL", "553 5.1.8 sender domain does not exist"),
        ("RCPT", "450 4.2.0 greylisted"),
        ("RCPT", "451 later"),
        ("RCPT", "550 5.1.1 no"),
        ("RCPT", "550 <a@x.example> kennen wir nicht"),
        (".", ""),
    ] {
        let site = Site::start(ENABLED, failing(command, reply), Behaviour::default()).await;
        assert_ne!(site.send(Message::default()).await, RecordType::Delivery);
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!((site.here.connections(), site.elsewhere.connections()), (1, 0), "{reply}");
    }
}

#[actix_rt::test]
async fn mail_does_not_wait_for_a_retry_when_the_second_node_has_died() {
    let site = Site::start("", failing("", ""), Behaviour::default()).await;
    site.harness.cluster.kill(2);
    assert_eq!(site.send(Message::default()).await, RecordType::Delivery);
    assert_eq!(site.elsewhere.messages()[0].helo, "n3.example");
}

#[actix_rt::test]
async fn a_denied_lookup_is_repeated_with_another_resolver() {
    for (exists, expected) in [(true, RecordType::Delivery), (false, RecordType::Bounce)] {
        let mut resolver = FakeResolver::default();
        let mx = Mx { preference: 0, host: "mx.example".into() };
        resolver.mx.extend(exists.then(|| ("x.example".into(), Ok(vec![mx]))));
        resolver.hosts.insert("mx.example".into(), vec![[127, 0, 0, 9].into()]);
        let nodes = ThreeNodes { resolver: Arc::new(resolver), ..ThreeNodes::default() };
        let sink = || Sink::start(Behaviour::default());
        let text = "<domain *>\ndefault-smtp-port 9\n</domain>\n";
        let site = Site::of(text, nodes, sink().await, sink().await);
        assert_eq!(site.send(Message::default()).await, expected);
    }
}

#[actix_rt::test]
async fn mail_keeps_to_its_source_addresses_and_expires_only_after_two_nodes_have_failed() {
    const TEXT: &str = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 a.example\n\
        smtp-source-host 127.0.0.3 b.example\n</virtual-mta>\n\
        <domain *>\nbounce-after 1s\nretry-after 1s\nretry-recipients-after 1s\n</domain>\n";
    let check = async |command, second_owner| {
        let site = Site::start(TEXT, failing(command, ""), failing(command, "")).await;
        site.harness.cluster.put(2, &[1]);
        site.harness.cluster.put(3, &[second_owner]);
        site.send(message()).await;
        let queue = &site.harness.queue;
        if second_owner == 1 {
            let rows = queue.until(|state| Some(kinds(state)).filter(|it| it.len() > 3)).await;
            assert!(!rows.contains(&RecordType::Bounce), "{command}");
            assert_eq!(site.elsewhere.connections(), 0);
        } else {
            queue.until_empty().await;
        }
    };
    tokio::join!(check("", 1), check("", 3), check("RCPT", 1), check("RCPT", 3));
}

#[actix_rt::test]
async fn a_refusal_at_two_addresses_that_all_nodes_have_is_final() {
    const TEXT: &str = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 a.example\n\
        smtp-source-host 127.0.0.3 b.example\n</virtual-mta>\n";
    let here = failing("MAIL", "554 no outbound mail");
    let site = Site::start(&format!("{ENABLED}{TEXT}"), here, Behaviour::default()).await;
    site.harness.cluster.put(2, &[1, 2, 3]);
    site.harness.cluster.put(3, &[1, 2, 3]);
    assert_eq!(site.send(message()).await, RecordType::Bounce);
    assert_eq!((site.here.connections(), site.elsewhere.connections()), (2, 0));
}

#[actix_rt::test]
async fn a_retry_that_is_due_at_another_node_does_not_keep_its_address_for_greylisting() {
    const TEXT: &str = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 a.example\n\
        smtp-source-host 127.0.0.3 b.example\n</virtual-mta>\n\
        <domain *>\nretry-after 1s\nretry-recipients-after 1s\nmax-msg-per-connection 1\n</domain>\n";
    let here = Behaviour { final_answer: "451 4.3.0 error", ..Behaviour::default() };
    let site = Site::start(&format!("{ENABLED}{TEXT}"), here, Behaviour::default()).await;
    site.harness.cluster.put(2, &[1]);
    site.harness.cluster.put(3, &[3]);
    // The addresses take turns, so one of the two messages begins on this node.
    for _ in 0..2 {
        site.harness.queue.submit(message());
        site.harness.queue.until_empty().await;
    }
    let deferrals = |state: &testing::State| {
        kinds(state).iter().filter(|it| **it == RecordType::Transient).count()
    };
    assert_eq!(site.harness.queue.inspect(deferrals), 1);
}

#[actix_rt::test]
async fn a_block_at_any_stage_defers_mail_whose_only_address_floats() {
    const SOURCE: &str = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 a.example\n</virtual-mta>\n";
    for command in ["MAIL", "RCPT", "DATA", "."] {
        let text = format!("{ENABLED}{SOURCE}");
        let site = Site::start(&text, failing(command, BLOCK), Behaviour::default()).await;
        site.harness.cluster.failing_over.lock().push([127, 0, 0, 2].into());
        site.harness.cluster.put(2, &[1]);
        assert_ne!(site.send(message()).await, RecordType::Bounce, "{command}");
    }
}

#[actix_rt::test]
async fn a_queue_retries_early_after_a_broken_session_only_if_its_address_floats() {
    const SOURCE: &str = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 a.example\n</virtual-mta>\n";
    for floats in [true, false] {
        let site = Site::start(SOURCE, failing("", ""), Behaviour::default()).await;
        site.harness
            .cluster
            .failing_over
            .lock()
            .extend(floats.then(|| IpAddr::from([127, 0, 0, 2])));
        site.harness.cluster.put(2, &[1]);
        assert_eq!(site.send(message()).await, RecordType::TransientQueue);
        let retry_at = site.harness.delivery.activity().into_values().find_map(|it| it.retry_at);
        let is_early = retry_at.unwrap() < Timestamp::now() + Duration::from_secs(25);
        assert_eq!(is_early, floats);
    }
}
