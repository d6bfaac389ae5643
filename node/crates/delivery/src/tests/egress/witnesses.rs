//! Connections that fail on our node while a witness reaches the host.

use std::future::{pending, ready};

use convoy_state::dependencies::{Target, Trouble};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

/// Nodes 2 and 3 reach every host. Each comparison has the same result.
#[derive(Default)]
struct Witnesses {
    witness: Option<NodeId>,
    has_recovered: bool,
    /// Runs during each comparison.
    meanwhile: Option<Box<dyn Fn() + Send + Sync>>,
}

impl Dependencies for Witnesses {
    fn worked(&self, _: &Target) {}

    fn compare(&self, _: Trouble) -> BoxFuture<'static, Option<NodeId>> {
        if let Some(meanwhile) = &self.meanwhile {
            meanwhile();
        }
        Box::pin(ready(self.witness))
    }

    fn has_recovered(&self, _: Option<NodeId>, _: &Target) -> bool {
        self.has_recovered
    }

    fn patience(&self, _: Option<NodeId>, _: &Target) -> Duration {
        Duration::from_secs(3)
    }

    fn recovery(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn smart_host(&self, _: &str, _: Option<(&str, Duration)>) {}
}

/// Forwards connections to `server`. The first is reset when its client sends `command`.
async fn reset_once_at(
    command: &'static str,
    server: std::net::SocketAddr,
) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    actix_rt::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut upstream = TcpStream::connect(server).await.unwrap();
        let ((commands, mut to_client), (mut replies, mut to_server)) =
            (client.split(), upstream.split());
        let forward = async {
            let mut lines = BufReader::new(commands).lines();
            while let Some(line) =
                lines.next_line().await.unwrap().filter(|it| !it.starts_with(command))
            {
                to_server.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
            }
        };
        tokio::select! {
            () = forward => {}
            _ = tokio::io::copy(&mut replies, &mut to_client) => {}
        }
        client.set_zero_linger().unwrap();
        drop((client, upstream));
        while let Ok((mut client, _)) = listener.accept().await {
            let mut upstream = TcpStream::connect(server).await.unwrap();
            actix_rt::spawn(async move {
                drop(tokio::io::copy_bidirectional(&mut client, &mut upstream).await);
            });
        }
    });
    address
}

/// Submits a message from an address of `node`, and resets its first connection at `command`.
async fn submit_and_reset(
    command: &'static str,
    node: u64,
    witness: Option<NodeId>,
) -> (Harness, Sink) {
    let mut sink = Sink::start(Behaviour::default()).await;
    sink.address = reset_once_at(command, sink.address).await;
    let site = Harness::start(&sink, "retry-after 10m\n retry-recipients-after 10m");
    site.delivery.report_to(Arc::new(Witnesses { witness, ..Witnesses::default() }));
    site.cluster.put(2, &[node]);
    site.queue.submit(message());
    (site, sink)
}

#[actix_rt::test]
async fn a_reset_on_our_side_costs_no_retry_interval_in_any_phase() {
    for (command, node) in [("EHLO", 1), ("MAIL", 1), (".", 1), ("EHLO", 3), ("RCPT", 3), (".", 3)]
    {
        let (site, sink) = submit_and_reset(command, node, Some(NodeId(2))).await;
        site.queue.until_empty().await;
        assert_eq!(sink.messages().len(), 1, "{command} on node {node}");
    }
}

#[actix_rt::test]
async fn a_reset_by_the_server_defers_the_message() {
    let (site, sink) = submit_and_reset("RCPT", 1, None).await;
    let row = site.queue.until(|state| state.rows().first().cloned()).await;
    assert_eq!(row.kind, RecordType::Transient);
    assert!(row.dsn_diag.contains("connection reset"), "{}", row.dsn_diag);
    assert_eq!((sink.connections(), sink.messages().len()), (1, 0));
}

/// Submits a message from an address of node 3, whose connections are refused. The comparison finds
/// that the path has recovered, which is true if `heals`.
async fn submit_while_refused(heals: bool) -> (Harness, Sink) {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, "retry-after 10m");
    *site.cluster.tunnel_end.lock() = Some(([127, 0, 0, 1], 1).into());
    let cluster = Arc::clone(&site.cluster);
    let heal = move || _ = cluster.tunnel_end.lock().take_if(|_| heals);
    let witnesses =
        Witnesses { witness: None, has_recovered: true, meanwhile: Some(Box::new(heal)) };
    site.delivery.report_to(Arc::new(witnesses));
    site.cluster.put(2, &[3]);
    site.queue.submit(message());
    (site, sink)
}

#[actix_rt::test]
async fn a_path_that_heals_during_the_comparison_costs_no_retry_interval() {
    let (site, sink) = submit_while_refused(true).await;
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn a_connection_is_repeated_only_once_after_a_recovery() {
    let (site, _sink) = submit_while_refused(false).await;
    let row = site.queue.until(|state| state.records.first().cloned()).await;
    assert!(row.dsn_diag.contains("refused"), "{}", row.dsn_diag);
    assert_eq!(site.cluster.opened.lock().len(), 2);
}
