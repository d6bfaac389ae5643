//! Sends notifications of findings with the HTTP client and through the queue.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::notifications::{SEND_TIMEOUT, Transport};
use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_config::Config;
use convoy_config::settings::Endpoint;
use convoy_config::syntax::url::WebUrl;
use convoy_delivery::operator_mails;
use convoy_http::post::{HttpPoster, Post};
use convoy_state::api::Inbox;
use convoy_state::webhook_policy::{Failure, Fault, classify};
use futures_util::future::BoxFuture;

/// The time for connecting to one of the target's addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct NotificationAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) posting: HttpPoster,
    pub(crate) inbox: Arc<dyn Inbox>,
}

const fn unavailable(text: String) -> Failure {
    Failure::unanswered(Fault::Unavailable, text)
}

impl Transport for NotificationAdapter {
    fn post(
        &self,
        url: WebUrl,
        authorization: Option<String>,
        body: String,
    ) -> BoxFuture<'_, Result<(), Failure>> {
        let to = Endpoint {
            url,
            extra_headers: None,
            tls: self.config.load().webhooks.tls.clone(),
            gzip: false,
            connect_timeout: CONNECT_TIMEOUT,
            io_timeout: SEND_TIMEOUT,
        };
        let key = MessageId::generate().to_string();
        let post = Post { media_type: "application/json", key, body: body.into() };
        Box::pin(async move {
            let posting = self.posting.post_authorized(&to, post, authorization);
            let reply = posting.await.map_err(unavailable)?;
            classify(reply.status, reply.phrase, reply.retry_after).map(drop)
        })
    }

    fn mail(
        &self,
        to: &str,
        subject: &str,
        lines: &[String],
    ) -> BoxFuture<'_, Result<MessageId, Failure>> {
        let config = self.config.load_full();
        let mails = operator_mails(&config, &[to.to_owned()], subject, lines, Timestamp::now());
        Box::pin(async move {
            let invalid = || unavailable("the address is invalid".to_owned());
            let mail = mails.into_iter().next().ok_or_else(invalid)?;
            let id = mail.envelope.id;
            self.inbox.enqueue(mail).await.map_err(|error| unavailable(error.to_string()))?;
            Ok(id)
        })
    }
}
