//! The state that all requests to the web monitor share.

use std::sync::Arc;

use axum::Router;
use convoy_secret::lockout::Lockout;
use tokio::sync::Semaphore;

use super::port::{Templates, WebPort};
use super::token_clients::TokenClients;
use crate::ports::Ports;

/// Maximum number of responses rendered concurrently; further requests wait. With many queues,
/// rendering takes a while.
const MAX_CONCURRENT_RENDERS: usize = 2;
/// Maximum number of commands that run concurrently; further ones are rejected.
const MAX_CONCURRENT_COMMANDS: usize = 4;

/// The web monitor's request handler, shared by all its sockets.
pub struct Pages {
    pub(super) ports: Arc<Ports>,
    pub(super) port: Arc<dyn WebPort>,
    pub(super) render_permits: Arc<Semaphore>,
    /// Permits for pages that scan the store, so that they do not delay the other pages.
    pub(super) scan_permits: Arc<Semaphore>,
    /// Permits for running commands.
    pub(super) command_permits: Arc<Semaphore>,
    /// The CSRF token. It is embedded in the monitor's pages, which other web sites cannot read.
    pub(super) token: Arc<str>,
    /// The clients that have sent wrong API keys.
    pub(super) lockout: Lockout,
    pub(super) token_clients: Arc<TokenClients>,
    pub(super) routes: Router,
    pub(super) templates: Templates,
}

impl Pages {
    /// Creates the handler for the node behind `ports`. `routes` are those of the REST API and the
    /// console, which get a [`Client`](super::Client) with each request.
    #[must_use]
    pub fn new(
        ports: Arc<Ports>,
        port: Arc<dyn WebPort>,
        routes: Router,
        templates: Templates,
    ) -> Self {
        let [render_permits, scan_permits, command_permits] =
            [MAX_CONCURRENT_RENDERS, MAX_CONCURRENT_RENDERS, MAX_CONCURRENT_COMMANDS]
                .map(|most| Arc::new(Semaphore::new(most)));
        let token = format!("{:032x}", rand::random::<u128>()).into();
        Self {
            token_clients: Arc::new(TokenClients::new(Arc::clone(&port), Arc::clone(&ports))),
            ports,
            port,
            render_permits,
            scan_permits,
            command_permits,
            token,
            lockout: Lockout::default(),
            routes,
            templates,
        }
    }
}
