//! The web monitor's interfaces to the runtime and to the console.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_config::Config;
use hyper::StatusCode;
use rustls::{ServerConfig, ServerConnection};

use super::data::{Frame, PageData};
use crate::http::HttpResponse;

/// Renders the web monitor's HTML. The console has the templates.
#[derive(Clone, Copy)]
pub struct Templates {
    /// A page with its data.
    pub page: fn(&PageData, &Frame<'_>) -> HttpResponse,
    /// The result of a command.
    pub result: fn(StatusCode, &str) -> HttpResponse,
}

/// The web monitor's dependencies on the runtime.
pub trait WebPort: Send + Sync + 'static {
    /// The running configuration.
    fn config(&self) -> Arc<Config>;

    /// The TLS configuration for HTTPS clients, or `None` without a certificate.
    fn tls(&self) -> Option<Arc<ServerConfig>>;

    /// Whether HTTPS clients get a certificate other than the ACME placeholder. Only then is plain
    /// HTTP redirected.
    fn has_certificate(&self) -> bool {
        self.tls().is_some()
    }

    /// Called with the result of a client's TLS handshake.
    fn shook_hands(&self, client: IpAddr, ended: Result<&ServerConnection, &io::Error>);
}
