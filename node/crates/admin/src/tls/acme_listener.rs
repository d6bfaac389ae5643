//! Answers HTTP-01 challenges (RFC 8555 8.3) on `acme-listener`, from the replicated state.
//!
//! The listener is public. It reads no request body, and repeats nothing of a request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use convoy_state::meta::acme::is_token;
use convoy_state::meta::model::Cluster;
use hyper::{StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::http::{Listener, PLAIN, Site, reply};

const PREFIX: &str = "/.well-known/acme-challenge/";
/// How long a request waits for an unknown token. The CA can be faster than replication, and it
/// asks only once.
const REPLICATION_WAIT: Duration = Duration::from_secs(3);

/// The listener on one socket. It stops when dropped.
#[derive(Debug)]
pub struct AcmeListener(Listener);

impl AcmeListener {
    /// Starts serving on `socket`. Must be called within the multi-thread runtime.
    ///
    /// # Errors
    ///
    /// When the socket cannot be used.
    pub fn start(
        socket: std::net::TcpListener,
        cluster: watch::Receiver<Arc<Cluster>>,
    ) -> io::Result<Self> {
        Ok(Self(Listener::start(TcpListener::from_std(socket)?, Arc::new(Challenges(cluster)))?))
    }

    /// Stops the listener, and returns once the address can be bound again.
    pub async fn close(self) {
        self.0.close().await;
    }
}

struct Challenges(watch::Receiver<Arc<Cluster>>);

impl Challenges {
    async fn key_authorization(&self, path: &str) -> Option<String> {
        let token = path.strip_prefix(PREFIX).filter(|token| is_token(token))?;
        let mut cluster = self.0.clone();
        let known = cluster.wait_for(|cluster| cluster.acme.key_authorization(token).is_some());
        let known = tokio::time::timeout(REPLICATION_WAIT, known).await.ok()?.ok()?;
        known.acme.key_authorization(token).map(str::to_owned)
    }
}

impl Site for Challenges {
    const NAME: &'static str = "acme-listener";
    /// A quarter of the slots. Behind a proxy, all of the CA's requests come from one address.
    const MAX_PER_CLIENT: usize = 16;
    const KEEP_ALIVE: bool = false;

    fn routes(self: Arc<Self>) -> Router {
        let answer =
            async |site: State<Arc<Self>>, uri: Uri| match site.key_authorization(uri.path()).await
            {
                Some(text) => reply(StatusCode::OK, "application/octet-stream", text),
                None => reply(StatusCode::NOT_FOUND, PLAIN, "no such ACME challenge\n".to_owned()),
            };
        Router::new().fallback_service(get(answer).with_state(self))
    }
}
