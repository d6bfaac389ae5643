//! The gRPC server on the Unix socket, and the connector to the accounting collector. A local
//! collector is reached through the same socket, so that rows take the same code path whatever the
//! cluster's size. A remote one is reached over the cluster connections.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use convoy_accounting::{Accounting, Connect, NoCollector};
use convoy_admin as admin;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{Meta, Peers};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;
use tonic::transport::{Channel, Endpoint, Server, Uri};

use super::admin_socket;

/// Connects to the collector, which is the leader of the accounting group.
pub(crate) struct CollectorConnector {
    /// Provides the current leader.
    pub(crate) meta: Arc<dyn Meta>,
    /// Connections to the other nodes.
    pub(crate) peers: Arc<dyn Peers>,
    /// `admin-socket`.
    pub(crate) socket: PathBuf,
}

impl Connect for CollectorConnector {
    fn leader(&self) -> Option<NodeId> {
        self.meta.leader(GroupId::ACCOUNTING)
    }

    fn collector(&self) -> BoxFuture<'_, Result<Channel, NoCollector>> {
        async move {
            match self.leader() {
                None => Err(NoCollector("no node leads the accounting group".to_owned())),
                Some(node) if node == self.meta.me() => own_socket(self.socket.clone()).await,
                Some(node) => self.peers.channel(node).map_err(NoCollector),
            }
        }
        .boxed()
    }
}

async fn own_socket(path: PathBuf) -> Result<Channel, NoCollector> {
    // The URI is ignored: the connector always uses the Unix socket.
    let connector = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://localhost")
        .connect_with_connector(connector)
        .await
        .map_err(|error| NoCollector(format!("the collector cannot be reached: {error}")))
}

/// The running gRPC server on the Unix socket.
pub(crate) struct Rpc {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Rpc {
    /// Binds the socket and serves the operator and collector services on it. Must be called within
    /// the multi-thread runtime.
    pub(crate) async fn start(
        path: PathBuf,
        mut services: RoutesBuilder,
        accounting: &Accounting,
    ) -> Result<Self> {
        let listener = admin::rpc::socket::bind(&path).await?;
        let (stop, mut stopped) = watch::channel(false);
        services.add_service(accounting.service());
        let router = Server::builder().add_routes(services.routes());
        let served =
            router.serve_with_incoming_shutdown(admin_socket::accept(listener), async move {
                // If the sender was dropped, the node has stopped.
                let _ = stopped.wait_for(|stop| *stop).await;
            });
        let task = tokio::spawn(async move {
            if let Err(error) = served.await.context("the gRPC server failed") {
                tracing::error!("{error:#}");
            }
            // This is only cleanup: the next start would replace a leftover socket.
            let _ = tokio::fs::remove_file(path).await;
        });
        Ok(Self { stop, task })
    }

    /// Stops accepting calls and shuts down. Streams that are still open after the grace period are
    /// aborted.
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        let grace = std::time::Duration::from_secs(2);
        let mut task = self.task;
        if tokio::time::timeout(grace, &mut task).await.is_err() {
            task.abort();
        }
    }
}
