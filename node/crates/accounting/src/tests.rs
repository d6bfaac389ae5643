mod cluster;
mod integrity;
mod pipes;
mod webhooks;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_message::{Record, RecordType};
use convoy_state::api::{DeliverySource as _, ReportError};
use convoy_state::codec;
use convoy_state::machine::Memory;
use convoy_state::machine::{CommittedEntry, StateMachine as _};
use convoy_state::model::OutboxRow;
use convoy_store::testing::options;
use convoy_store::{Queue, QueueOptions};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};

use super::*;

const LONG: Duration = Duration::from_secs(30);

/// The outboxes of all partitions that this node leads.
#[derive(Default)]
struct FakeOutbox {
    rows: Mutex<BTreeMap<GroupId, Vec<OutboxRow>>>,
    changed: Notify,
}

impl FakeOutbox {
    fn add(&self, group: GroupId, index: u64, count: u16) {
        let row = |n| OutboxRow {
            index,
            n,
            record: codec::record(&Record {
                rcpt: format!("{group}.{index}.{n}"),
                ..Record::new(RecordType::Delivery, Timestamp(0))
            }),
        };
        self.rows.lock().entry(group).or_default().extend((0..count).map(row));
        self.changed.notify_one();
    }
}

impl Outbox for FakeOutbox {
    fn led(&self) -> Vec<GroupId> {
        self.rows.lock().keys().copied().collect()
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        self.changed.notified().boxed()
    }

    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>> {
        let all = self.rows.lock();
        let later = all[&group].iter().filter(|row| wire::row_position(row) > after);
        let rows = later.take(limit).cloned().collect();
        async move { rows }.boxed()
    }

    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        if let Some(rows) = self.rows.lock().get_mut(&group) {
            rows.retain(|row| wire::row_position(row) > upto);
        }
        async { Ok(()) }.boxed()
    }
}

/// A fake accounting group with a single replica.
struct Group {
    replica: Mutex<(CollectorMachine, Memory, u64)>,
    log: Mutex<Vec<Bytes>>,
    leads: AtomicBool,
    /// Simulates a lost quorum: proposals never complete, and the leader gets no error.
    hangs: AtomicBool,
    /// If nonzero, every nth proposal is committed but reported as failed.
    lose_response_every: AtomicU64,
}

impl Group {
    /// Applies the entries that `other` has committed.
    fn follow(&self, other: &Self) {
        let log = other.log.lock().clone();
        let mut replica = self.replica.lock();
        let (machine, state, index) = &mut *replica;
        for payload in log {
            *index += 1;
            let group = GroupId::ACCOUNTING;
            let entry = CommittedEntry {
                group,
                index: *index,
                term: 1,
                format: 1,
                payload,
                bodies: Vec::new(),
            };
            machine.apply(&entry, state).unwrap();
        }
        machine.written().unwrap();
    }
}

impl Propose for Group {
    fn pipe_chunks(&self, id: u64, after: (u64, u32)) -> BoxFuture<'_, Vec<wire::PipeChunk>> {
        std::future::ready(convoy_state::pipes::read(&self.replica.lock().1, id, after).unwrap())
            .boxed()
    }

    fn leads(&self, _: GroupId) -> Option<u64> {
        self.leads.load(Ordering::SeqCst).then_some(1)
    }

    fn propose(&self, group: GroupId, payload: Bytes) -> BoxFuture<'_, Result<u64, ReportError>> {
        if self.hangs.load(Ordering::SeqCst) {
            return std::future::pending().boxed();
        }
        let mut replica = self.replica.lock();
        let (machine, state, index) = &mut *replica;
        *index += 1;
        self.log.lock().push(payload.clone());
        let entry = CommittedEntry {
            group,
            index: *index,
            term: 1,
            format: 1,
            payload,
            bodies: Vec::new(),
        };
        machine.apply(&entry, state).unwrap();
        machine.written().unwrap();
        let every = self.lose_response_every.load(Ordering::SeqCst);
        let lost = every > 0 && *index % every == 0;
        let answer = if lost { Err(ReportError::LostLeadership) } else { Ok(*index) };
        async move { answer }.boxed()
    }
}

/// The collector's socket address and node ID.
struct Address(Mutex<Option<SocketAddr>>, AtomicU64);

impl Connect for Address {
    fn leader(&self) -> Option<NodeId> {
        Some(NodeId(self.1.load(Ordering::SeqCst)))
    }

    fn collector(&self) -> BoxFuture<'_, Result<Channel, NoCollector>> {
        let address = *self.0.lock();
        async move {
            let address = address.ok_or_else(|| NoCollector("no collector".into()))?;
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            endpoint.connect().await.map_err(|e| NoCollector(e.to_string()))
        }
        .boxed()
    }
}

/// A webhook client for tests that configure no webhook.
pub(crate) struct NoWebhooks;

impl WebhookClient for NoWebhooks {
    fn post<'a>(
        &'a self,
        path: &'a str,
        _: Batch,
    ) -> BoxFuture<'a, Result<WebhookResponse, String>> {
        async move { Err(format!("no webhook is configured for {path}")) }.boxed()
    }
}

/// Serves the collector on an ephemeral port.
async fn serve(
    accounting: &Accounting,
    address: &Address,
) -> (oneshot::Sender<()>, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    *address.0.lock() = Some(listener.local_addr().unwrap());
    let (shut, shutting) = oneshot::channel::<()>();
    let serving = Server::builder().add_service(accounting.service());
    let server = tokio::spawn(async move {
        let incoming = TcpListenerStream::new(listener);
        let shutting = async { shutting.await.unwrap() };
        serving.serve_with_incoming_shutdown(incoming, shutting).await.unwrap();
    });
    (shut, server)
}

struct Node {
    directory: tempfile::TempDir,
    rows: Arc<FakeOutbox>,
    group: Arc<Group>,
    address: Arc<Address>,
    accounting: Accounting,
    shut: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

impl Node {
    async fn start() -> Self {
        Self::start_with(definition(), Arc::new(NoWebhooks)).await
    }

    async fn start_with(file: wire::AcctFile, web: Arc<dyn WebhookClient>) -> Self {
        Self::start_as(true, file, web).await
    }

    async fn start_as(is_leader: bool, file: wire::AcctFile, web: Arc<dyn WebhookClient>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let setup = AccountingSetup::new(directory.path().into(), directory.path().join("state"));
        let mut machine = setup.machine();
        let state = Memory::default();
        machine.opened(&state).unwrap();
        let group = Arc::new(Group {
            replica: Mutex::new((machine, state, 0)),
            log: Mutex::default(),
            leads: AtomicBool::new(is_leader),
            hangs: AtomicBool::new(false),
            lose_response_every: AtomicU64::new(0),
        });
        let rows = Arc::new(FakeOutbox::default());
        let address = Arc::new(Address(Mutex::new(None), AtomicU64::new(1)));
        let layout = Arc::new(wire::Layout { files: vec![file], ..Default::default() });
        let accounting = Accounting::start_with(
            &setup,
            Arc::clone(&rows) as _,
            Arc::clone(&group) as _,
            Arc::new(move || Arc::clone(&layout)),
            Arc::clone(&address) as _,
            web,
        );
        let (shut, server) = serve(&accounting, &address).await;
        Self { directory, rows, group, address, accounting, shut, server }
    }

    async fn drained(&self) {
        let drained = timeout(LONG, self.accounting.drain()).await;
        assert!(drained.is_ok(), "rows are still pending: {:?}", self.accounting.status().await);
    }

    /// The recipients in all files, ordered by file name.
    fn written(&self) -> Vec<String> {
        written(self.directory.path())
    }
}

fn written(directory: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.filter(|path| path.is_file()).collect();
    files.sort();
    let mut rows = Vec::new();
    for file in files {
        let mut reader = csv::Reader::from_path(file).unwrap();
        rows.extend(reader.records().map(|row| row.unwrap()[1].to_owned()));
    }
    rows
}

fn definition() -> wire::AcctFile {
    wire::AcctFile {
        path: "acct.csv".into(),
        records: vec![wire::Columns {
            r#type: "d".into(),
            names: vec!["type".into(), "rcpt".into()],
        }],
        max_size_bytes: 1_000_000,
        ..wire::AcctFile::default()
    }
}

fn partition(n: u32) -> GroupId {
    GroupId::partition(n)
}

/// The expected rows for events `1..=events` in each of the first `partitions` partitions.
fn all(partitions: u32, events: u64, count: u16) -> Vec<String> {
    let mut rows = Vec::new();
    for p in 0..partitions {
        for index in 1..=events {
            rows.extend((0..count).map(|n| format!("{}.{index}.{n}", partition(p))));
        }
    }
    rows.sort();
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_flow_from_the_outboxes_to_the_files() {
    let node = Node::start().await;
    for index in 1..=2000 {
        node.rows.add(partition((index % 3) as u32), index, 2);
    }
    node.drained().await;
    let rows = node.written();
    let mut sorted = rows.clone();
    sorted.sort();
    sorted.dedup();
    assert_eq!((rows.len(), sorted.len()), (4000, 4000));
    let of_one: Vec<u64> = rows
        .iter()
        .filter_map(|row| row.strip_prefix("p1."))
        .map(|rest| rest.split('.').next().unwrap().parse().unwrap())
        .collect();
    assert!(of_one.is_sorted(), "rows of a partition keep their order");
    let status = node.accounting.status().await;
    assert!(status.is_collector);
    assert_eq!((status.waiting_rows, status.error), (0, None));
    assert_eq!(status.files[0].rows, 4000);
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_responses_and_lost_leadership_cause_no_duplicate_rows() {
    let node = Node::start().await;
    node.group.lose_response_every.store(3, Ordering::SeqCst);
    for index in 1..=60 {
        node.rows.add(partition(0), index, 3);
        node.rows.add(partition(1), index, 3);
        if index % 20 == 0 {
            node.group.leads.store(false, Ordering::SeqCst);
            node.rows.add(partition(2), index, 1);
            tokio::task::yield_now().await;
            node.group.leads.store(true, Ordering::SeqCst);
        }
        tokio::task::yield_now().await;
    }
    node.drained().await;
    let mut rows = node.written();
    rows.retain(|row| !row.starts_with("p2."));
    rows.sort();
    assert_eq!(rows, all(2, 60, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_rotation_starts_new_files() {
    let node = Node::start().await;
    node.rows.add(partition(0), 1, 1);
    node.drained().await;
    let first = node.accounting.rotate(Some("acct.csv")).await.unwrap();
    assert_eq!(first.len(), 1);
    assert!(first[0].starts_with("acct-") && first[0].ends_with("-0000.csv"), "{first:?}");
    assert_eq!(node.accounting.rotate(None).await, Ok(Vec::new()), "no file is open");
    node.rows.add(partition(0), 2, 1);
    node.drained().await;
    let files = node.accounting.status().await.files;
    let current = files[0].current.clone().unwrap();
    assert!(current.to_string_lossy().ends_with("-0001.csv"), "{current:?}");
    let unknown = node.accounting.rotate(Some("other.csv")).await;
    assert_eq!(unknown, Err(RotateError::Unknown("no accounting file \"other.csv\"".into())));
    node.group.leads.store(false, Ordering::SeqCst);
    let refused = node.accounting.rotate(None).await;
    assert!(matches!(refused, Err(RotateError::Unavailable(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_closes_streams_so_that_the_server_can_shut_down() {
    let node = Node::start().await;
    node.rows.add(partition(0), 1, 1);
    node.drained().await;
    timeout(LONG, node.accounting.stop()).await.expect("the tasks stop");
    node.shut.send(()).unwrap();
    timeout(LONG, node.server).await.expect("no open stream keeps the server running").unwrap();
    assert_eq!(written(node.directory.path()), ["p0.1.0"]);
}

/// A collector without a quorum must not wait forever for its entry to commit, which would also
/// block the node's shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn streamer_abandons_a_collector_without_quorum() {
    let (node, next) = (Node::start().await, Node::start().await);
    node.rows.add(partition(0), 1, 1);
    node.drained().await;
    node.group.hangs.store(true, Ordering::SeqCst);
    node.rows.add(partition(0), 2, 1);
    let sent = async {
        while node.accounting.status().await.lags.values().all(|lag| lag.in_flight == 0) {
            tokio::task::yield_now().await;
        }
    };
    timeout(LONG, sent).await.expect("a row is in flight");
    // Another node becomes leader without the old leader noticing. It has all entries committed so
    // far.
    next.group.follow(&node.group);
    *node.address.0.lock() = *next.address.0.lock();
    node.address.1.store(2, Ordering::SeqCst);
    node.drained().await;
    assert_eq!(next.written(), ["p0.1.0", "p0.2.0"]);
    timeout(LONG, node.accounting.stop()).await.expect("the old collector stops");
}

#[test]
fn reload_rebuilds_the_layout() {
    let text = |fields: &str| {
        format!(
            "<acct-file /var/log/pmta/acct.csv>\n records d, b\n record-fields {fields}\n \
             move-to /done\n move-interval 5m\n queue-filter !a.example/*, */*\n</acct-file>\n"
        )
    };
    let config = |fields: &str| Arc::new(Config::from_text(&text(fields)).unwrap());
    let current = Arc::new(ArcSwap::new(config("delivery timeLogged,orig,rcpt,header_X-A")));
    let layouts = layout_source(Arc::clone(&current), || None);
    let names = |layout: &wire::Layout| layout.files[0].records[0].names.join(",");

    let first = layouts();
    assert_eq!(names(&first), "type,timeLogged,orig,rcpt,header_X-A");
    let file = &first.files[0];
    assert_eq!(file.records[1].r#type, "b");
    assert_eq!(file.records[1].names.len(), 23, "all fields when none are named");
    assert_eq!((file.move_to.as_str(), file.move_interval_s), ("/done", 300));
    assert_eq!(file.queue_filter[0].pattern, "a.example/*");
    assert!(file.queue_filter[0].negated && !file.queue_filter[1].negated);
    assert!(
        Arc::ptr_eq(&first, &layouts()),
        "the layout is reused while the configuration is unchanged"
    );

    current.store(config("d *, !dlvSize, header_x-a"));
    let second = names(&layouts());
    assert!(second.ends_with("vmtaPool,header_x-a") && !second.contains("dlvSize"), "{second}");
}

async fn open_queue(directory: &Path, setup: &AccountingSetup) -> Arc<Queue> {
    let options = QueueOptions {
        accounting: Box::new(setup.machine()),
        sizes: cluster::sizes(),
        ..options(&directory.join("spool"), 2)
    };
    Queue::open(options).await.unwrap()
}

/// Records rows in a real queue, then stops: after they are written if `drains` is set, otherwise
/// immediately.
async fn run_on_a_queue(directory: &Path, run: u64, drains: bool) {
    let setup = AccountingSetup::new(directory.into(), directory.join("state"));
    let queue = open_queue(directory, &setup).await;
    let layout = Arc::new(wire::Layout { files: vec![definition()], ..Default::default() });
    let address = Arc::new(Address(Mutex::new(None), AtomicU64::new(1)));
    let accounting = Accounting::start_with(
        &setup,
        Arc::clone(&queue) as _,
        Arc::clone(&queue) as _,
        Arc::new(move || Arc::clone(&layout)),
        Arc::clone(&address) as _,
        Arc::new(NoWebhooks),
    );
    let (shut, server) = serve(&accounting, &address).await;
    for n in 0..40 {
        let record = Record {
            rcpt: format!("{run}.{n}"),
            ..Record::new(RecordType::Delivery, Timestamp(0))
        };
        queue.commit_records(partition(n % 2), vec![record]).await.unwrap();
    }
    if drains {
        timeout(LONG, accounting.drain()).await.expect("all rows are written");
    }
    accounting.stop().await;
    shut.send(()).unwrap();
    server.await.unwrap();
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_written_exactly_once_across_restarts() {
    let directory = tempfile::tempdir().unwrap();
    for (run, drains) in [(0, true), (1, false), (2, false), (3, true)] {
        run_on_a_queue(directory.path(), run, drains).await;
    }
    let mut rows = written(directory.path());
    rows.sort();
    let mut expected: Vec<String> =
        (0..4).flat_map(|run| (0..40).map(move |n| format!("{run}.{n}"))).collect();
    expected.sort();
    assert_eq!(rows, expected);
}

#[test]
fn the_default_age_of_the_history_yields_to_events_that_wait_for_a_webhook() {
    const DAY: Duration = Duration::from_hours(24);
    for (text, waited_days, kept_days) in
        [("", None, 7), ("", Some(3), 7), ("", Some(30), 32), ("history-max-age 7d", Some(30), 7)]
    {
        let config = Arc::new(ArcSwap::from_pointee(Config::from_text(text).unwrap()));
        let since = waited_days.map(|days| Timestamp::now() - DAY * days);
        let kept_ms = layout_source(config, move || since)().history.as_ref().unwrap().max_age_ms;
        assert_eq!(Duration::from_millis(kept_ms), DAY * kept_days, "{text} {waited_days:?}");
    }
}
