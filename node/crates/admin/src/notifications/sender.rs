//! Sends one notification to one target.

use std::sync::Arc;
use std::time::Duration;

use convoy_config::model::notify::{Channel, Target};
use convoy_config::syntax::url::WebUrl;
use convoy_state::webhook_policy::{Failure, Fault};
use futures_util::future::BoxFuture;

use super::render;
use super::tracker::Notification;
use crate::ports::Ports;

/// The time for a whole request, or for queuing a mail.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// The ways in which notifications leave.
pub trait Transport: Send + Sync + 'static {
    /// Posts JSON. A failure quotes neither the path of the URL nor the body of the response.
    fn post(&self, url: WebUrl, body: String) -> BoxFuture<'_, Result<(), Failure>>;

    /// Queues a mail.
    fn mail(&self, to: &str, subject: &str, lines: &[String])
    -> BoxFuture<'_, Result<(), Failure>>;
}

#[derive(Clone)]
pub(super) struct Sender {
    pub(super) ports: Arc<Ports>,
    pub(super) transport: Arc<dyn Transport>,
}

impl Sender {
    pub(super) async fn send(&self, to: &Target, what: &Notification) -> Result<(), Failure> {
        let Self { ports, transport } = self;
        let host = ports.runtime.config().server.host_name.clone();
        let sending = match &to.channel {
            Channel::Mail(address) => {
                transport.mail(address, &render::title(&host, what), &render::lines(what))
            }
            Channel::Chat(url) => {
                transport.post(url.clone(), render::chat(&host, what).to_string())
            }
            Channel::Alertmanager(url) => {
                let (cluster, now) = (ports.cluster.cluster(), ports.meta.now());
                let name = cluster.identity.as_ref().map_or(&host, |identity| &identity.id);
                let alerts = render::alerts(name, what, now, now - to.delay);
                transport.post(url.clone(), alerts.to_string())
            }
        };
        tokio::time::timeout(SEND_TIMEOUT, sending).await.unwrap_or_else(|_| {
            let text = format!("no answer within {} s", SEND_TIMEOUT.as_secs());
            Err(Failure::unanswered(Fault::Slow, text))
        })
    }
}
