//! Sends one notification to one target.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::MessageId;
use convoy_config::model::notify::{Channel, Target};
use convoy_config::syntax::url::WebUrl;
use convoy_state::webhook_policy::{Failure, Fault};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};

use super::render;
use super::tracker::Notification;
use crate::ports::Ports;

/// The time for a whole request, or for queuing a mail.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// The ways in which notifications leave.
pub trait Transport: Send + Sync + 'static {
    /// Posts JSON. A failure quotes neither the path of the URL nor the body of the response.
    fn post(
        &self,
        url: WebUrl,
        authorization: Option<String>,
        body: String,
    ) -> BoxFuture<'_, Result<(), Failure>>;

    /// Queues a mail.
    fn mail(
        &self,
        to: &str,
        subject: &str,
        lines: &[String],
    ) -> BoxFuture<'_, Result<MessageId, Failure>>;
}

#[derive(Clone)]
pub(super) struct Sender {
    pub(super) ports: Arc<Ports>,
    pub(super) transport: Arc<dyn Transport>,
}

impl Sender {
    /// Returns the id of the message, if the notification is mail.
    pub(super) async fn send(
        &self,
        to: &Target,
        what: &Notification,
    ) -> Result<Option<MessageId>, Failure> {
        let Self { ports, transport } = self;
        let host = ports.runtime.config().server.host_name.clone();
        let post = |url: &WebUrl, body: serde_json::Value| {
            let authorization = to.authorization.clone().map(|it| it.0);
            transport.post(url.clone(), authorization, body.to_string()).map_ok(|()| None).boxed()
        };
        let sending = match &to.channel {
            Channel::Mail(address) => {
                let (title, lines) = (render::title(&host, what), render::lines(what));
                transport.mail(address, &title, &lines).map_ok(Some).boxed()
            }
            Channel::Chat(url) => post(url, render::chat(&host, what)),
            Channel::Alertmanager(url) => {
                let (cluster, now) = (ports.cluster.cluster(), ports.meta.now());
                let name = cluster.identity.as_ref().map_or(&host, |identity| &identity.id);
                post(url, render::alerts(name, what, now, now - to.delay))
            }
        };
        tokio::time::timeout(SEND_TIMEOUT, sending).await.unwrap_or_else(|_| {
            let text = format!("no answer within {} s", SEND_TIMEOUT.as_secs());
            Err(Failure::unanswered(Fault::Slow, text))
        })
    }
}
