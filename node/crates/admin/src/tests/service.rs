//! Tests of the admin service through a gRPC client on a Unix socket, with test doubles behind the
//! ports.

mod controls;
mod diagnose;
mod fan_out;
mod idn;
mod node;
mod overview;
mod queue_states;
mod recipients;
mod show;
mod users;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use convoy_base::id::NodeId;
use convoy_config::Config;
use convoy_message::{Class, Outcome, Status};
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_proto::backlog::queue_states_server::QueueStatesServer;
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
    Accounting, Delivery, Dns, FakeCluster, FakeMetaGroup, Ingress, MetaHandle, Partitions,
    Runtime, Store, diagnostic, ports, stored,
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
    meta: Arc<FakeMetaGroup>,
    client: AdminClient<Channel>,
    channel: Channel,
    _directory: TempDir,
}

impl Fixture {
    /// Starts a service with `messages` messages, each with three recipients.
    async fn start(messages: u64) -> Self {
        Self::start_node(1, messages).await
    }

    /// Configures the virtual MTA `b` with these source addresses.
    fn add_sources(&self, addresses: &[&str]) {
        let lines: Vec<_> =
            addresses.iter().map(|it| format!("smtp-source-host {it} b.example\n")).collect();
        let text = format!("{CONFIG}<virtual-mta b>\n{}</virtual-mta>\n", lines.concat());
        *self.runtime.config.lock() = Arc::new(Config::from_text(&text).unwrap());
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
        let meta = Arc::new(FakeMetaGroup::of(&store));
        let ports = Ports {
            queue: store.clone(),
            ingress: ingress.clone(),
            delivery: delivery.clone(),
            examine: partitions.clone(),
            cluster: others.clone(),
            accounting: accounting.clone(),
            dns: dns.clone(),
            monitor: monitor.clone(),
            meta: Arc::new(MetaHandle { me: NodeId(1), board: meta.clone() }),
            ..ports(runtime.clone())
        };
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mtad.sock");
        let listener = socket::bind(&path).await.unwrap();
        let ports = Arc::new(ports);
        let states = Service::new(Arc::clone(&ports));
        let service = server(Service::new(ports));
        let serving = Server::builder()
            .add_service(service)
            .add_service(QueueStatesServer::new(states))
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
            meta,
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

fn mode(pattern: &str, mode: proto::QueueMode) -> proto::SetQueueModeRequest {
    proto::SetQueueModeRequest { pattern: pattern.into(), mode: mode.into() }
}
