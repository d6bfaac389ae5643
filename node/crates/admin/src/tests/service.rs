//! Tests of the admin service through a gRPC client on a Unix socket, with test doubles behind the
//! ports.

mod fan_out;
mod idn;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use convoy_config::Config;
use convoy_message::{Class, Outcome, Status};
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_state::activity::{Activity, Event, EventKind};
use convoy_state::api::ReportError;
use hyper_util::rt::TokioIo;
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Streaming};

use crate::node::sampler::Monitor;
use crate::node::window::Tally;
use crate::rpc::socket;
use crate::testing::{
    Accounting, Delivery, Dns, FakeCluster, Ingress, Partitions, Runtime, Store, diagnostic, ports,
    stored,
};
use crate::{API_KEY, Ports, Service, server};

const CONFIG: &str = "<acct-file /tmp/acct.csv>\n records b\n</acct-file>\n\
    <bounce-category-patterns>\n /^5\\.0\\.0;x-pmta;deleted/ by-hand\n\
    </bounce-category-patterns>\n";

struct Fixture {
    store: Arc<Store>,
    ingress: Arc<Ingress>,
    delivery: Arc<Delivery>,
    runtime: Arc<Runtime>,
    accounting: Arc<Accounting>,
    dns: Arc<Dns>,
    monitor: Arc<Monitor>,
    partitions: Arc<Partitions>,
    others: Arc<FakeCluster>,
    client: AdminClient<Channel>,
    channel: Channel,
    _directory: TempDir,
}

impl Fixture {
    /// Starts a service with `messages` messages, each with three recipients.
    async fn start(messages: u64) -> Self {
        Self::start_node(1, messages).await
    }

    async fn start_node(node: u64, messages: u64) -> Self {
        let store = Arc::new(Store::default());
        for n in 0..messages {
            store.insert(stored(n, 1000 + n));
        }
        let runtime = Arc::new(Runtime::new(Config::from_text(CONFIG).unwrap()));
        let (ingress, delivery) = (Arc::new(Ingress::default()), Arc::new(Delivery::default()));
        let partitions = Arc::new(Partitions::default());
        let others = Arc::new(FakeCluster { me: node, ..FakeCluster::default() });
        let (dns, monitor) = (Arc::new(Dns::default()), Arc::new(Monitor::default()));
        let accounting = Arc::new(Accounting::default());
        let ports = Ports {
            queue: store.clone(),
            ingress: ingress.clone(),
            delivery: delivery.clone(),
            examine: partitions.clone(),
            cluster: others.clone(),
            accounting: accounting.clone(),
            dns: dns.clone(),
            monitor: monitor.clone(),
            ..ports(runtime.clone())
        };
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mtad.sock");
        let listener = socket::bind(&path).await.unwrap();
        let service = server(Service::new(Arc::new(ports)));
        let serving = Server::builder()
            .add_service(service)
            .serve_with_incoming(UnixListenerStream::new(listener));
        tokio::spawn(serving);
        let connector = tower::service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        let channel =
            Endpoint::from_static("http://mtad").connect_with_connector(connector).await.unwrap();
        let client = AdminClient::new(channel.clone());
        Self {
            store,
            ingress,
            delivery,
            runtime,
            accounting,
            dns,
            monitor,
            partitions,
            others,
            client,
            channel,
            _directory: directory,
        }
    }

    fn activity(&self, queue: &str, activity: Activity) {
        self.delivery.activity.lock().insert(queue.parse().unwrap(), activity);
    }

    /// Returns the names of the queues shown, and the total number of matches.
    async fn queues(&mut self, request: proto::QueuesRequest) -> (Vec<String>, u64) {
        use proto::queue_item::Item;
        let items = all(self.client.queues(request).await.unwrap().into_inner()).await;
        let mut names = Vec::new();
        for item in items {
            match item.item.unwrap() {
                Item::Row(row) => names.push(row.name),
                Item::End(end) => return (names, end.total),
            }
        }
        panic!("the stream ended without its final item");
    }

    async fn list(
        &mut self,
        request: proto::ListRequest,
    ) -> (Vec<proto::ListRow>, proto::ListDone) {
        use proto::list_item::Item;
        let items = all(self.client.list(request).await.unwrap().into_inner()).await;
        let mut rows = Vec::new();
        for item in items {
            match item.item.unwrap() {
                Item::Row(row) => rows.push(row),
                Item::Done(done) => return (rows, done),
                Item::Examined(_) => panic!("progress items are sent only for local calls"),
            }
        }
        panic!("the stream ended without its final item");
    }
}

async fn all<T>(mut items: Streaming<T>) -> Vec<T> {
    let mut got = Vec::new();
    while let Some(item) = items.message().await.unwrap() {
        got.push(item);
    }
    got
}

fn of_queue(queue: &str) -> Option<proto::Filter> {
    Some(proto::Filter { queue: queue.into(), ..proto::Filter::default() })
}

#[tokio::test]
async fn status_combines_the_values_of_all_ports() {
    let mut node = Fixture::start(2).await;
    *node.ingress.tally.lock() = Tally { recipients: 6, messages: 2, bytes: 4096 };
    node.monitor.sample(clock::monotonic(), *node.ingress.tally.lock(), Tally::default());
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.host_name, "mx.example.com");
    assert_eq!(status.state(), proto::RunState::Running);
    assert_eq!(status.inbound.unwrap().maximum, 1200);
    let smtp = status.smtp_queues.unwrap();
    assert_eq!((smtp.recipients, smtp.domains, smtp.bytes), (6, 2, 6 * 2048));
    let inbound = status.traffic.unwrap().inbound.unwrap();
    assert_eq!(inbound.total.unwrap().recipients, 6);
    assert_eq!(inbound.last_minute.unwrap().messages, 2);

    node.ingress.connections.lock().top = 9;
    node.client.reset_counters(proto::ResetCountersRequest {}).await.unwrap();
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    let inbound = status.traffic.unwrap().inbound.unwrap();
    assert_eq!(inbound.total.unwrap().recipients, 0);
    assert_eq!(status.inbound.unwrap().top, 0);
}

#[tokio::test]
async fn a_discard_queue_is_counted_separately_from_smtp_queues() {
    let mut node = Fixture::start(1).await;
    let text = "<domain yahoo.com>\n type discard\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.smtp_queues.unwrap().recipients, 1);
    assert_eq!(status.other_queues.unwrap().recipients, 2);
}

#[tokio::test]
async fn queues_are_filtered_sorted_and_truncated() {
    let mut node = Fixture::start(2).await;
    let error = Some((Timestamp(5), "421 busy".to_owned()));
    node.activity("gmail.com", Activity { connections: 2, ..Activity::default() });
    node.activity("yahoo.com/vm1", Activity { last_error: error, ..Activity::default() });
    let slow = mode("yahoo.com/vm1", proto::QueueMode::Backoff);
    node.client.set_queue_mode(slow).await.unwrap();
    node.activity("idle.example", Activity { connections: 1, ..Activity::default() });
    node.store.switches.lock().paused_queues = vec!["yahoo.com/*".into()];
    let mut one_more = stored(9, 1);
    one_more.waiting.retain(|w| w.recipient == 2);
    node.store.insert(one_more);

    let request = proto::QueuesRequest::default;
    let all = ["gmail.com/{default}", "yahoo.com/vm1", "yahoo.com/{default}"];
    for (request, expected, total) in [
        (request(), &all[..], 3),
        (proto::QueuesRequest { max_items: 1, ..request() }, &all[..1], 3),
        (proto::QueuesRequest { pattern: "yahoo.com/*".into(), ..request() }, &all[1..], 2),
        (proto::QueuesRequest { pattern: "yahoo.com".into(), ..request() }, &all[2..], 1),
        (proto::QueuesRequest { paused: true, ..request() }, &all[1..], 2),
        (proto::QueuesRequest { running: true, ..request() }, &all[..1], 1),
        (proto::QueuesRequest { unconnected: true, ..request() }, &all[1..], 2),
        (proto::QueuesRequest { errors: true, ..request() }, &all[1..2], 1),
        (
            proto::QueuesRequest { mode: proto::QueueMode::Backoff.into(), ..request() },
            &all[1..2],
            1,
        ),
        (
            proto::QueuesRequest { connected: true, ..request() },
            &["gmail.com/{default}", "idle.example/{default}"],
            2,
        ),
        (
            proto::QueuesRequest {
                sort: proto::Sort::Recipients.into(),
                max_items: 1,
                ..request()
            },
            &all[1..2],
            3,
        ),
    ] {
        let got = node.queues(request.clone()).await;
        assert_eq!(
            (got.0.iter().map(String::as_str).collect::<Vec<_>>(), got.1),
            (expected.to_vec(), total),
            "{request:?}"
        );
    }
    let bad = proto::QueuesRequest { pattern: "a b".into(), ..request() };
    assert_eq!(node.client.queues(bad).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_queue_with_deferred_recipients_reports_when_they_are_due() {
    let mut node = Fixture::start(1).await;
    let later = Timestamp(Timestamp::now().0 + 600_000);
    for (next_due, expected) in [
        (None, "for a connection: see mtactl show limits gmail.com/{default}"),
        (Some(later), "mtactl schedule gmail.com/{default} --retry-recipients"),
    ] {
        node.activity("gmail.com", Activity { next_due, ..Activity::default() });
        let pattern = "gmail.com".to_owned();
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert!(row.waiting_for.ends_with(expected), "{row:?}");
        assert_eq!(row.next_due_ms, next_due.map_or(0, Timestamp::as_millis));
    }
}

#[tokio::test]
async fn a_queue_whose_recipients_are_held_waits_for_an_operator() {
    use proto::queue_item::Item;
    let mut node = Fixture::start(1).await;
    node.delivery.on_hold.lock().push("gmail.com".parse().unwrap());
    let request = proto::QueuesRequest { pattern: "*".into(), ..proto::QueuesRequest::default() };
    let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
    let mut shown = Vec::new();
    for item in items {
        if let Some(Item::Row(row)) = item.item {
            let for_whom = row.waiting_for.starts_with("for an operator");
            shown.push((row.name, row.on_hold, for_whom));
        }
    }
    let expected = [("gmail.com/{default}", true, true), ("yahoo.com/{default}", false, false)];
    assert_eq!(shown, expected.map(|(name, held, shown)| (name.to_owned(), held, shown)));
}

#[tokio::test]
async fn events_of_a_queue_are_filtered_by_kind() {
    let mut node = Fixture::start(1).await;
    let event = |kind, text: &str| Event { kind, at: Timestamp(1), text: text.into() };
    let events = vec![
        event(EventKind::Queue, "q"),
        event(EventKind::Recipient, "r"),
        event(EventKind::Mode, "m"),
    ];
    node.activity("gmail.com", Activity { events, ..Activity::default() });
    for (no_recipient_events, mode_events, expected) in
        [(false, false, "qr"), (true, false, "q"), (false, true, "qrm")]
    {
        let request = proto::QueuesRequest {
            pattern: "gmail.com".into(),
            no_recipient_events,
            mode_events,
            ..proto::QueuesRequest::default()
        };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        let texts: String = row.events.iter().map(|e| e.text.as_str()).collect();
        assert_eq!(texts, expected);
    }
}

#[tokio::test]
async fn domains_virtual_mtas_and_jobs_are_sums_of_queues() {
    let mut node = Fixture::start(2).await;
    let request =
        proto::DomainsRequest { sort: proto::Sort::Recipients.into(), ..Default::default() };
    let items = all(node.client.domains(request).await.unwrap().into_inner()).await;
    let Some(proto::domain_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.name.as_str(), row.recipients, items.len()), ("yahoo.com", 4, 3));

    let items = all(node.client.vmtas(proto::VmtasRequest::default()).await.unwrap().into_inner());
    let items = items.await;
    let Some(proto::vmta_item::Item::Row(row)) = &items[1].item else { panic!("no row") };
    assert_eq!((row.name.as_str(), row.domains, row.recipients), ("{default}", 2, 4));
    assert_eq!(row.all_recipients, 6);

    node.store.switches.lock().paused_jobs = vec!["job1".into()];
    let items = all(node.client.jobs(proto::JobsRequest::default()).await.unwrap().into_inner());
    let items = items.await;
    let Some(proto::job_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.id.as_str(), row.recipients, row.paused), ("job1", 6, true));
}

#[tokio::test]
async fn list_scans_all_pages_and_stops_at_max_items() {
    let mut node = Fixture::start(200).await;
    let request = |max_items| proto::ListRequest {
        filter: of_queue("yahoo.com/vm1"),
        max_items,
        action: proto::ListAction::Show.into(),
        ..proto::ListRequest::default()
    };
    let (rows, done) = node.list(request(0)).await;
    assert_eq!((rows.len(), done.recipients, done.more), (200, 200, false));
    assert_eq!(rows[199].rcpt, "c@yahoo.com");
    let (rows, done) = node.list(request(150)).await;
    assert_eq!((rows.len(), done.recipients, done.more), (150, 150, true));
    let (rows, done) = node.list(request(200)).await;
    assert_eq!((rows.len(), done.more), (200, false));
}

#[tokio::test]
async fn recipients_are_held_released_and_scheduled() {
    let mut node = Fixture::start(3).await;
    let request = |action: proto::ListAction| proto::ListRequest {
        filter: of_queue("gmail.com"),
        max_items: 2,
        action: action.into(),
        ..proto::ListRequest::default()
    };
    let held = |node: &Fixture| -> usize {
        let messages = node.store.messages.lock();
        messages.values().flat_map(|m| &m.waiting).filter(|w| w.held).count()
    };
    let (rows, done) = node.list(request(proto::ListAction::Hold)).await;
    assert_eq!((rows.len(), done.recipients, done.more, held(&node)), (0, 2, true, 2));
    node.list(request(proto::ListAction::Release)).await;
    assert_eq!(held(&node), 0);
    let (_, done) = node.list(request(proto::ListAction::ScheduleNow)).await;
    assert_eq!(done.recipients, 2);
}

#[tokio::test]
async fn reroute_skips_recipients_in_flight_or_already_on_the_target() {
    let mut node = Fixture::start(100).await;
    let vmtas = "<virtual-mta vm1>\n</virtual-mta>\n<virtual-mta vm2>\n</virtual-mta>\n\
                 <virtual-mta-pool both>\n virtual-mta vm1\n virtual-mta vm2\n\
                 </virtual-mta-pool>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(vmtas).unwrap());
    let request = |queue: &str, to: &str| proto::ListRequest {
        filter: of_queue(queue),
        action: proto::ListAction::Reroute.into(),
        vmta: to.into(),
        priority: None,
        max_items: 0,
    };
    // One of each message's three recipients already uses vm1. The first message is in flight.
    let (rows, done) = node.list(request("*/*", "vm1")).await;
    assert_eq!((rows.len(), done.recipients, done.in_work), (0, 198, 2));
    let (_, done) = node.list(request("yahoo.com/vm1", "both")).await;
    assert_eq!((done.recipients, done.in_work), (99, 1));
    let rerouted = node.delivery.rerouted.lock().clone();
    let of_first = |n: usize| (&rerouted[n].1[..], rerouted[n].2.join(" "));
    assert_eq!(of_first(0), (&[0, 1][..], "vm1".to_owned()));
    assert_eq!(of_first(99), (&[2][..], "vm1 vm2".to_owned()));

    for (queue, to, expected_text) in [("*/*", "vm3", "vm3"), ("", "vm1", "--queue or --jobid")] {
        let refused = node.client.list(request(queue, to)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(expected_text), "{}", refused.message());
    }
}

#[tokio::test]
async fn check_sources_limits_the_number_of_blocklists() {
    let mut node = Fixture::start(0).await;
    let request = |blocklists| proto::CheckSourcesRequest { vmta: String::new(), blocklists };
    let lists = |count| vec!["list.example".to_owned(); count];
    node.client.check_sources(request(lists(20))).await.unwrap();
    for too_many_or_none in [lists(21), vec![String::new()]] {
        let refused = node.client.check_sources(request(too_many_or_none)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
}

#[tokio::test]
async fn a_standalone_node_can_be_undrained() {
    let mut node = Fixture::start(0).await;
    let standing = proto::MemberStanding::MemberActive.into();
    let request = |node| proto::SetStandingRequest { node, standing, yes: false };
    let refused = node.client.set_standing(request(2)).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(*node.runtime.undrained.lock(), 0);
    node.client.set_standing(request(1)).await.unwrap();
    assert_eq!(*node.runtime.undrained.lock(), 1);
}

#[tokio::test]
async fn deletion_writes_accounting_rows_unless_disabled() {
    let mut node = Fixture::start(150).await;
    let request = proto::DeleteRequest { filter: of_queue("yahoo.com/*"), no_accounting: false };
    let progress = all(node.client.delete(request).await.unwrap().into_inner()).await;
    assert!(progress.len() > 2, "progress comes page by page");
    let last = progress.last().unwrap();
    assert_eq!((last.examined, last.deleted, last.finished), (150, 300, true));
    let rows = node.store.rows();
    assert_eq!(rows.len(), 300);
    assert_eq!(rows[0].rcpt, "a@yahoo.com");
    assert!(rows[0].dsn_diag.contains("deleted by administrator"), "{:?}", rows[0]);
    assert_eq!(rows[0].bounce_cat, "by-hand");
    assert_eq!(rows[0].dsn_action, "failed");

    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: true };
    let progress = all(node.client.delete(request).await.unwrap().into_inner()).await;
    assert_eq!(progress.last().unwrap().deleted, 150);
    assert_eq!(node.store.rows().len(), 300);
    assert!(node.store.messages.lock().is_empty());
}

#[tokio::test]
async fn log_entries_of_a_deletion_are_bounded_in_size() {
    let mut node = Fixture::start(400).await;
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: true };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let operations = node.store.operations.lock();
    let sizes = operations.iter().map(|operation| match operation {
        convoy_state::model::Operation::Delete { targets } => targets.len(),
        convoy_state::model::Operation::Schedule { .. }
        | convoy_state::model::Operation::SetPriority { .. }
        | convoy_state::model::Operation::Hold { .. } => panic!("unexpected operation"),
    });
    let sizes: Vec<usize> = sizes.collect();
    assert_eq!(sizes.iter().sum::<usize>(), 1200);
    assert!(sizes.iter().all(|size| *size <= 500), "{sizes:?}");
}

#[tokio::test]
async fn deletion_writes_no_rows_for_queues_that_disable_them() {
    let mut node = Fixture::start(1).await;
    let text = format!("{CONFIG}<domain gmail.com>\n disable-acct-records b\n</domain>\n");
    *node.runtime.config.lock() = Arc::new(Config::from_text(&text).unwrap());
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let rows = node.store.rows();
    let recipients: Vec<&str> = rows.iter().map(|row| row.rcpt.as_str()).collect();
    assert_eq!(recipients, ["a@yahoo.com", "c@yahoo.com"]);
}

#[tokio::test]
async fn deletion_rows_have_the_configured_headers() {
    let mut node = Fixture::start(1).await;
    let text = CONFIG.replace("records b", "records b\n record-fields b *, header_X-Campaign");
    *node.runtime.config.lock() = Arc::new(Config::from_text(&text).unwrap());
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let rows = node.store.rows();
    assert_eq!(rows.len(), 3);
    let expected = [("X-Campaign".to_owned(), "spring".to_owned())];
    assert!(rows.iter().all(|row| row.headers == expected), "{rows:?}");
}

#[tokio::test]
async fn deletion_without_queue_or_job_is_refused() {
    let mut node = Fixture::start(1).await;
    let filter = Some(proto::Filter { rcpt: "*".into(), ..proto::Filter::default() });
    let request = proto::DeleteRequest { filter, no_accounting: false };
    let refused = node.client.delete(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("--queue or --jobid"), "{}", refused.message());
}

#[tokio::test]
async fn a_deletion_that_the_queue_refuses_fails_in_the_stream() {
    let mut node = Fixture::start(1).await;
    *node.store.refuses.lock() = Some(ReportError::LostLeadership);
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    let mut items = node.client.delete(request).await.unwrap().into_inner();
    let failed = items.message().await.unwrap_err();
    assert_eq!(failed.code(), Code::Unavailable);
    assert_eq!(node.store.messages.lock().len(), 1);
}

#[tokio::test]
async fn queues_and_jobs_are_paused_and_resumed() {
    let mut node = Fixture::start(1).await;
    let queue = |pattern: &str| proto::QueueRequest { pattern: pattern.into() };
    let reply = node.client.pause_queue(queue("Yahoo.com")).await.unwrap().into_inner();
    assert!(reply.changed);
    assert_eq!(node.store.switches.lock().paused_queues, ["yahoo.com/{default}"]);
    node.client.pause_queue(queue("*/*")).await.unwrap();
    let reply = node.client.resume_queue(queue("yahoo.com/*")).await.unwrap().into_inner();
    assert_eq!((reply.changed, reply.still_held_by), (true, vec!["*/*".to_owned()]));
    node.client.resume_queue(queue("*/*")).await.unwrap();
    assert!(node.store.switches.lock().paused_queues.is_empty());

    let job = || proto::JobRequest { id: "spring".into() };
    assert!(node.client.pause_job(job()).await.unwrap().into_inner().changed);
    assert_eq!(node.store.switches.lock().paused_jobs, ["spring"]);
    assert!(node.client.resume_job(job()).await.unwrap().into_inner().changed);
    assert!(node.store.switches.lock().paused_jobs.is_empty());

    use proto::QueueMode::{Backoff, Normal};
    for (pattern, wanted, changed) in [
        ("a.com/b", Normal, false),
        ("a.com/b", Backoff, true),
        ("*/b", Normal, true),
        ("a.com/b", Normal, false),
    ] {
        let reply = node.client.set_queue_mode(mode(pattern, wanted)).await.unwrap().into_inner();
        assert_eq!(reply.changed, changed, "{pattern} {wanted:?}");
    }
}

fn mode(pattern: &str, mode: proto::QueueMode) -> proto::SetQueueModeRequest {
    proto::SetQueueModeRequest { pattern: pattern.into(), mode: mode.into() }
}

#[tokio::test]
async fn source_addresses_are_disabled_shown_and_enabled() {
    let mut node = Fixture::start(0).await;
    let disable = |source: &str, pattern: &str, reenable_after_ms| proto::DisableSourceRequest {
        source: source.into(),
        pattern: pattern.into(),
        reenable_after_ms,
    };
    node.client.disable_source(disable("10.0.0.1", "a.com/b", 3_600_000)).await.unwrap();
    node.client.disable_source(disable("::1", "*/b", 0)).await.unwrap();
    let refused = node.client.disable_source(disable("host", "a.com/b", 0)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    for (pattern, expected) in [
        ("", &["10.0.0.1 a.com/b", "::1 */b"][..]),
        ("a.com/b", &["10.0.0.1 a.com/b", "::1 */b"]),
        ("b.com/b", &["::1 */b"]),
        ("a.com", &[]),
    ] {
        let request = proto::DisabledSourcesRequest { pattern: pattern.into() };
        let reply = node.client.disabled_sources(request).await.unwrap().into_inner();
        let shown = |s: &proto::DisabledSource| format!("{} {}", s.source, s.queues);
        assert_eq!(reply.sources.iter().map(shown).collect::<Vec<_>>(), expected, "{pattern}");
        assert!(reply.sources.iter().all(|s| (s.until_ms > 0) == (s.source == "10.0.0.1")));
    }
    let enable = |source: &str| proto::EnableSourceRequest {
        source: source.into(),
        pattern: "a.com/*".into(),
    };
    assert!(node.client.enable_source(enable("10.0.0.1")).await.unwrap().into_inner().changed);
    assert!(!node.client.enable_source(enable("10.0.0.1")).await.unwrap().into_inner().changed);
}

#[tokio::test]
async fn concurrent_pauses_are_all_recorded() {
    let node = Fixture::start(0).await;
    let pauses = (0..20).map(|n| {
        let mut client = node.client.clone();
        async move {
            let pattern = format!("d{n}.example/x");
            client.pause_queue(proto::QueueRequest { pattern }).await.unwrap();
        }
    });
    futures_util::future::join_all(pauses).await;
    assert_eq!(node.store.switches.lock().paused_queues.len(), 20);
}

#[tokio::test]
async fn schedule_skips_individually_deferred_recipients() {
    let mut node = Fixture::start(0).await;
    let later = Timestamp::now() + Duration::from_secs(3600);
    let mut message = stored(1, 1000);
    for waiting in &mut message.waiting {
        waiting.due = later;
    }
    // The recipient in yahoo.com/vm1 was deferred individually.
    message.waiting[2].attempts = 1;
    node.store.insert(message);
    let request =
        |retry_recipients| proto::ScheduleRequest { pattern: "*/*".into(), retry_recipients };
    let reply = node.client.schedule(request(false)).await.unwrap().into_inner();
    assert_eq!((reply.scheduled, reply.matching, reply.recipients), (2, 3, 2));
    assert_eq!(node.delivery.woken.lock().len(), 3);
    let reply = node.client.schedule(request(true)).await.unwrap().into_inner();
    assert_eq!((reply.scheduled, reply.matching, reply.recipients), (1, 3, 1));
}

#[tokio::test]
async fn a_message_reports_what_each_recipient_waits_for() {
    let mut node = Fixture::start(0).await;
    let mut message = stored(1, 1000);
    let id = message.envelope.id.to_string();
    message.waiting.remove(1);
    message.waiting[0].held = true;
    message.waiting[1].attempts = 3;
    message.waiting[1].last = Some(Outcome {
        class: Class::Deferred,
        status: Status(4, 2, 2),
        reply: "452 4.2.2 full".into(),
        reason: String::new(),
        mta: "mx1 (192.0.2.1)".into(),
    });
    node.store.insert(message);
    node.store.switches.lock().paused_queues = vec!["*/vm1".into()];
    let row =
        proto::AcctRow { kind: "t".into(), diag: "smtp;421 busy".into(), ..Default::default() };
    node.accounting.rows.lock().insert(id.parse().unwrap(), vec![row]);
    let request = proto::MessageRequest { id: id.to_lowercase(), in_files: false };
    let reply = node.client.message(request).await.unwrap().into_inner();
    assert_eq!(reply.origin, "smtp from client.example (127.0.0.1)");
    let [held, finished, paused] = &reply.recipients[..] else { panic!("{reply:?}") };
    assert!(held.held && held.waiting_for.ends_with("--rcpt a@yahoo.com --release"), "{held:?}");
    assert!(finished.finished);
    assert_eq!((paused.attempts, paused.last_reply.as_str()), (3, "452 4.2.2 full"));
    assert!(paused.waiting_for.contains("resume queue '*/vm1'"), "{paused:?}");
    assert_eq!(reply.outcomes[0].diag, "smtp;421 busy", "earlier attempts are missing");

    for (id, code) in
        [("nonsense", Code::InvalidArgument), ("01K4Z3X5J8Q6W2E9R7T0YBVCNM", Code::NotFound)]
    {
        let request = proto::MessageRequest { id: id.into(), in_files: false };
        assert_eq!(node.client.message(request).await.unwrap_err().code(), code, "{id}");
    }
}

#[tokio::test]
async fn a_trace_ends_with_its_connection() {
    let mut node = Fixture::start(1).await;
    let (lines, waiting) = mpsc::channel(4);
    *node.delivery.trace.lock() = Some(waiting);
    let request =
        proto::TraceRequest { queue: "gmail.com".into(), ..proto::TraceRequest::default() };
    let traced = node.client.trace(request.clone()).await.unwrap().into_inner();
    lines.send((Timestamp(1), ">>> 220 hello".into())).await.unwrap();
    drop(lines);
    let got = all(traced).await;
    assert_eq!(got.iter().map(|l| l.text.as_str()).collect::<Vec<_>>(), [">>> 220 hello"]);
    assert_eq!(node.delivery.woken.lock()[0].to_string(), "gmail.com/{default}");

    let busy = node.client.trace(request).await.unwrap_err();
    assert_eq!(busy.code(), Code::Unavailable);
    let open = proto::TraceRequest { queue: "gmail.com/*".into(), ..Default::default() };
    assert_eq!(node.client.trace(open).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_trace_stops_when_the_client_disconnects() {
    let mut node = Fixture::start(1).await;
    let (lines, waiting) = mpsc::channel(1);
    *node.delivery.trace.lock() = Some(waiting);
    let request = proto::TraceRequest { queue: "gmail.com".into(), ..Default::default() };
    drop(node.client.trace(request).await.unwrap());
    // Delivery detects that the receiver was dropped.
    tokio::time::timeout(Duration::from_secs(20), lines.closed()).await.unwrap();
}

async fn steps(node: &mut Fixture, domain: &str, connect: bool) -> Vec<(proto::StepKind, String)> {
    let request = proto::ResolveRequest { domain: domain.into(), connect, ..Default::default() };
    let steps = all(node.client.resolve(request).await.unwrap().into_inner()).await;
    steps.into_iter().map(|step| (step.kind(), step.text)).collect()
}

#[tokio::test]
async fn resolve_reports_each_step() {
    let mut node = Fixture::start(0).await;
    use proto::StepKind::{Fact, Problem};
    let expected = [
        (Fact, "yahoo.com MX 10 mx1.yahoo.com"),
        (Fact, "yahoo.com MX 20 mx2.yahoo.com"),
        (Fact, "mx1.yahoo.com A 127.0.0.1"),
        (Problem, "mx2.yahoo.com: time-out"),
    ];
    let got = steps(&mut node, "Yahoo.com", false).await;
    assert_eq!(got, expected.map(|(kind, text)| (kind, text.to_owned())));
    let got = steps(&mut node, "null.example", false).await;
    assert!(got[0].0 == Problem && got[0].1.contains("null MX"), "{got:?}");
    let got = steps(&mut node, "none.example", false).await;
    assert_eq!(got, [(Problem, "none.example MX: no such domain".to_owned())]);
    let got = steps(&mut node, "big.rollup", false).await;
    assert!(got.len() == 1 && got[0].1.ends_with("name one of them"), "{got:?}");
    let text = "<domain yahoo.com>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "yahoo.com", false).await;
    assert_eq!(got.last(), Some(&(Fact, "smtp-hosts 127.0.0.1, port 2525".to_owned())));
}

#[tokio::test]
async fn a_queue_waiting_for_a_retry_reports_its_time() {
    let mut node = Fixture::start(1).await;
    let later = Timestamp::now() + Duration::from_secs(600);
    node.activity("gmail.com", Activity { next_due: Some(later), ..Activity::default() });
    let request =
        proto::QueuesRequest { pattern: "gmail.com".into(), ..proto::QueuesRequest::default() };
    let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
    let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.next_due_ms, row.retry_ms), (later.as_millis(), later.as_millis()));
    assert!(row.waiting_for.starts_with("for their next attempt at "), "{}", row.waiting_for);
}

#[tokio::test]
async fn resolve_probes_no_host_for_non_smtp_delivery() {
    let mut node = Fixture::start(0).await;
    let text = "<domain post.example>\n type http-delivery\n\
                http-delivery-url http://127.0.0.1:8000/in?key=1\n</domain>\n\
                <domain none.example>\n type discard\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    for (domain, expected) in [
        ("post.example", "type http-delivery: mail is posted to http://127.0.0.1:8000/in"),
        ("none.example", "type discard: nothing is sent, and mail counts as delivered"),
    ] {
        let got = steps(&mut node, domain, true).await;
        assert_eq!(got[0], (proto::StepKind::Fact, expected.to_owned()));
    }
    assert!(node.delivery.visits.lock().is_empty());
}

#[tokio::test]
async fn resolve_probes_hosts_as_a_delivery_would() {
    let mut node = Fixture::start(0).await;
    let text = "<domain routed.example>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "routed.example", true).await;
    use proto::StepKind::{Fact, Problem, Received, Sent};
    let last = [
        (Fact, "visited"),
        (Sent, "EHLO mx.example.com"),
        (Received, "250 x?"),
        (Problem, "nothing more"),
    ];
    let last = last.map(|(kind, text)| (kind, text.to_owned()));
    assert_eq!(got[got.len() - 4..], last);
    steps(&mut node, "yahoo.com", true).await;
    let visits = node.delivery.visits.lock().clone();
    let shown: Vec<_> = visits.iter().map(|v| (v.host.as_str(), v.domain.as_deref())).collect();
    assert_eq!(shown, [("127.0.0.1", None), ("mx1.yahoo.com", Some("yahoo.com"))]);
    assert_eq!(visits[0].address, "127.0.0.1:2525".parse().unwrap());
    assert!(visits.iter().all(|v| v.connect && !v.use_dane && !v.use_mta_sts));
}

#[tokio::test]
async fn configuration_errors_are_returned_with_their_location() {
    let mut node = Fixture::start(0).await;
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(reply.applied);
    let (warning, error) =
        (diagnostic(proto::Severity::Warning), diagnostic(proto::Severity::Error));
    *node.runtime.findings.lock() = vec![warning.clone()];
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(reply.applied && reply.diagnostics[0].severity() == proto::Severity::Warning);
    *node.runtime.findings.lock() = vec![warning, error];
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(!reply.applied);
    assert_eq!((reply.diagnostics[1].line, reply.diagnostics[1].column), (11, 3));

    use proto::config_check_request::What;
    let check = |what| proto::ConfigCheckRequest { what };
    for (what, expected) in [
        (None, Some(true)),
        (Some(What::Path(String::new())), Some(true)),
        (Some(What::Text("bad".into())), Some(false)),
        (Some(What::Path("/none".into())), None),
    ] {
        let reply = node.client.config_check(check(what.clone())).await;
        assert_eq!(reply.ok().map(|r| r.into_inner().valid), expected, "{what:?}");
    }
}

#[tokio::test]
async fn settings_never_show_a_password() {
    let mut node = Fixture::start(0).await;
    let request = proto::SettingsRequest { domain: "X.com".into(), vmta: String::new() };
    let reply = node.client.settings(request).await.unwrap().into_inner();
    assert_eq!(reply.queue[0].value, "********");
    assert_eq!(reply.queue[2].value, "\"\"", "an unset password is shown as empty");
    assert_eq!(
        (reply.queue[1].name.as_str(), reply.queue[1].value.as_str()),
        ("max-smtp-out", "20")
    );
    assert_eq!(reply.queue[1].origin, "x.com/{default}");
    let nothing = proto::SettingsRequest::default();
    assert_eq!(node.client.settings(nothing).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn calls_about_a_domain_use_its_shared_queue() {
    let mut node = Fixture::start(0).await;
    let vmta = || "vm1".to_owned();
    let request = proto::SettingsRequest { domain: "Firm.example".into(), vmta: vmta() };
    let reply = node.client.settings(request).await.unwrap().into_inner();
    assert_eq!(
        (reply.name.as_str(), reply.queue[1].origin.as_str()),
        ("big.rollup/vm1", "big.rollup/vm1")
    );
    let request = proto::SettingsRequest { domain: "*".into(), vmta: vmta() };
    assert_eq!(node.client.settings(request).await.unwrap().into_inner().name, "*/vm1");

    let (lines, waiting) = mpsc::channel(1);
    *node.delivery.trace.lock() = Some(waiting);
    let request = proto::TraceRequest { queue: "firm.example/vm1".into(), ..Default::default() };
    let traced = node.client.trace(request).await.unwrap().into_inner();
    drop(lines);
    let expected_text = "mail for firm.example is in the queue big.rollup/vm1";
    assert_eq!(all(traced).await[0].text, expected_text);
    assert_eq!(node.delivery.woken.lock()[0].to_string(), "big.rollup/vm1");

    let text = "<domain big.rollup>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "firm.example", true).await;
    assert!(got[0].1.starts_with("mail for firm.example is in the queue big.rollup/"), "{got:?}");
    assert_eq!(node.delivery.visits.lock()[0].queue.domain, "big.rollup");
}

#[tokio::test]
async fn control_commands_are_delegated_and_errors_are_returned() {
    let mut node = Fixture::start(0).await;
    let rotate = |file: &str| proto::RotateAcctRequest { file: file.into() };
    assert_eq!(node.client.rotate_acct(rotate("")).await.unwrap().into_inner().rotated, 2);
    assert_eq!(node.client.rotate_acct(rotate("acct.csv")).await.unwrap().into_inner().rotated, 1);
    let refused = node.client.rotate_acct(rotate("x")).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    node.client.rotate_log(proto::RotateLogRequest {}).await.unwrap();
    let acct = node.client.acct_status(proto::AcctStatusRequest {}).await.unwrap().into_inner();
    assert!(acct.here && acct.files[0].rows == 7 && acct.waiting_rows == 3, "{acct:?}");
    assert_eq!(acct.replicas[0].files, acct.files);
    assert_eq!(acct.replicas[0].lag_entries, Some(0), "it is the collector itself");
    let drained = node.client.drain(proto::DrainRequest {}).await.unwrap().into_inner();
    assert_eq!((drained.handed_over, drained.kept), (0, 1));
}

#[tokio::test]
async fn clearing_a_domain_removes_only_its_own_and_its_mx_dns_entries() {
    let mut node = Fixture::start(0).await;
    let domain = "Yahoo.com.".to_owned();
    node.client.clear_dns_cache(proto::ClearDnsCacheRequest { domain }).await.unwrap();
    assert!(!*node.dns.cleared.lock());
    let expected = [
        "_25._tcp.mx2.yahoo.com",
        "mx2.yahoo.com",
        "_25._tcp.mx1.yahoo.com",
        "mx1.yahoo.com",
        "_25._tcp.yahoo.com",
        "yahoo.com",
        "_mta-sts.yahoo.com",
        "_smtp._tls.yahoo.com",
    ];
    assert_eq!(*node.dns.forgotten.lock(), expected);
    node.client.clear_dns_cache(proto::ClearDnsCacheRequest::default()).await.unwrap();
    assert!(*node.dns.cleared.lock());
}

#[tokio::test]
async fn a_client_of_a_newer_protocol_is_refused() {
    let mut node = Fixture::start(0).await;
    let version = node.client.version(proto::VersionRequest {}).await.unwrap().into_inner();
    for (api, good) in [(version.api, true), (version.api + 1, false)] {
        let mut request = tonic::Request::new(proto::VersionRequest {});
        request.metadata_mut().insert(API_KEY, api.into());
        assert_eq!(node.client.version(request).await.is_ok(), good, "{api}");
    }
}

#[tokio::test]
async fn tokens_and_credentials_are_issued_with_a_limited_lifetime() {
    let mut fixture = Fixture::start(0).await;
    let client = &mut fixture.client;
    let init = proto::ClusterInitRequest { address: String::new() };
    let founded = client.cluster_init(init).await.unwrap().into_inner();
    assert_eq!((founded.node, founded.address.as_str()), (1, "mx1:2526"));
    let ask = |ttl_ms| proto::ClusterTokenRequest { ttl_ms, replaces: 0 };
    let token = client.cluster_token(ask(60_000)).await.unwrap().into_inner();
    assert_eq!((token.expires_ms, token.address.as_str()), (60_000, "mx1:2526"));
    for ttl_ms in [0, u64::MAX] {
        let refused = client.cluster_token(ask(ttl_ms)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    let ask = |name: &str, role: proto::Role| proto::ClusterOperatorRequest {
        name: name.to_owned(),
        role: role.into(),
        ttl_ms: 60_000,
    };
    let made = client.cluster_operator(ask("anna", proto::Role::Monitor)).await.unwrap();
    assert_eq!(made.into_inner().credentials, "anna monitor");
    for bad in [ask("anna/node", proto::Role::Admin), ask("anna", proto::Role::Unspecified)] {
        let refused = client.cluster_operator(bad).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    let revoke = |name: &str, serial: &str| proto::OperatorRevokeRequest {
        name: name.to_owned(),
        serial: serial.to_owned(),
    };
    let revoked = client.operator_revoke(revoke("anna", "")).await.unwrap().into_inner();
    assert_eq!(revoked.revoked, 1);
    for (name, serial, code) in [
        ("ben", "", Code::NotFound),
        ("", "3fa2", Code::NotFound),
        ("", "3f a2", Code::InvalidArgument),
        ("", "", Code::InvalidArgument),
    ] {
        let refused = client.operator_revoke(revoke(name, serial)).await.unwrap_err();
        assert_eq!(refused.code(), code, "{name}{serial}");
    }
}

#[tokio::test]
async fn limits_of_matching_queues_are_shown() {
    let mut node = Fixture::start(0).await;
    let mut ask = async |pattern: &str, max_items| {
        let request = proto::LimitsRequest { pattern: pattern.into(), max_items };
        node.client.limits(request).await.map(tonic::Response::into_inner)
    };
    let reply = ask("*/vm1", 0).await.unwrap();
    let queues: Vec<_> = reply.rows.iter().map(|row| row.queue.as_str()).collect();
    assert_eq!(queues, ["*/vm1", "yahoo.com/vm1"]);
    let row = &reply.rows[1];
    assert_eq!((row.limit, row.granted, row.used, row.coordinator), (20, 7, 2, 3));
    assert_eq!(row.state(), proto::LimitState::Granted);
    let reply = ask("", 1).await.unwrap();
    assert_eq!((reply.rows.len(), reply.end.unwrap().total), (1, 3));
    assert!(ask("a b", 0).await.is_err());
}

#[tokio::test]
async fn a_limit_is_named_after_the_directive_of_the_current_mode() {
    use proto::QueueMode::{Backoff, Normal};
    let mut node = Fixture::start(1).await;
    let text = "<domain yahoo.com>\n backoff-max-smtp-out 2\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    node.activity("yahoo.com/vm1", Activity { connections: 2, ..Activity::default() });
    for (wanted, name, expected) in [
        (Normal, "max-smtp-out", "for their turn on 2 connection(s)"),
        (
            Backoff,
            "backoff-max-smtp-out",
            "for a free connection: all 2 that backoff-max-smtp-out allows are in use",
        ),
    ] {
        let pattern = "*/vm1".to_owned();
        node.client.set_queue_mode(mode(&pattern, wanted)).await.unwrap();
        let request = proto::LimitsRequest { pattern: pattern.clone(), max_items: 0 };
        let rows = node.client.limits(request).await.unwrap().into_inner().rows;
        let mut names: Vec<_> = rows.iter().map(|row| (&*row.queue, &*row.name)).collect();
        names.sort_unstable();
        // Back-off mode does not affect a limit on a whole virtual MTA.
        assert_eq!(names, [("*/vm1", "max-smtp-out"), ("yahoo.com/vm1", name)]);
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert_eq!(row.waiting_for, expected);
    }
}

#[tokio::test]
async fn certificates_are_shown_with_the_last_reload_error() {
    let mut node = Fixture::start(0).await;
    let shown = node.client.cert_show(proto::CertShowRequest {}).await.unwrap().into_inner();
    let own = &shown.nodes[0];
    assert_eq!((own.node, own.host_name.as_str()), (1, "mx.example.com"));
    assert_eq!((own.loaded_ms, own.refused_ms, own.refused.as_str()), (1000, 2000, "damaged"));
    let certificate = &own.certificates[0];
    assert_eq!(certificate.uses, ["smtp 0.0.0.0:25"]);
    assert_eq!(certificate.leaf.as_ref().unwrap().until_ms, 5000);
    let tried = node.client.cert_reload(proto::CertReloadRequest {}).await.unwrap().into_inner();
    assert_eq!((tried.nodes[0].node, tried.nodes[0].refused.as_str()), (1, "damaged"));
}
