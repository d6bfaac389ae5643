//! Webhook adapter for accounting: posts batches of records to the endpoint that the current
//! configuration sets for their file.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_accounting::{Batch, WebhookClient, WebhookResponse};
use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_config::settings::{AcctTarget, Webhook};
use convoy_http::post::{HttpPoster, Post, PostError, Reply};
use convoy_state::webhook_policy::{Failure, Fault};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tracing::info;

/// Maximum number of characters of a response body to log.
const MAX_LOGGED_CHARS: usize = 300;

/// Posts accounting batches to the configured webhooks.
pub(crate) struct WebhookAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) posting: HttpPoster,
}

/// The webhook of the accounting file that is configured as `path`.
pub(crate) fn find<'a>(config: &'a Config, path: &str) -> Option<&'a Webhook> {
    let matches_path = |target: &AcctTarget| match target {
        AcctTarget::File(known) => known.to_string_lossy() == path,
        AcctTarget::Pipe(_) => false,
    };
    config.acct_files.iter().find(|file| matches_path(&file.target))?.webhook.as_ref()
}

/// What an error of the HTTP client says about the request, for both kinds of webhook.
pub(super) const fn fault(error: &PostError) -> Fault {
    match error {
        PostError::Unsent(_) => Fault::Unavailable,
        // A worker that crashes or is killed closes the connection.
        PostError::Broken(_) => Fault::Unclear,
        PostError::TimedOut(_) => Fault::Slow,
    }
}

impl WebhookClient for WebhookAdapter {
    fn post<'a>(
        &'a self,
        path: &'a str,
        batch: Batch,
    ) -> BoxFuture<'a, Result<WebhookResponse, String>> {
        self.attempt(path, batch).map(|result| result.map_err(|failure| failure.text)).boxed()
    }

    fn attempt<'a>(
        &'a self,
        path: &'a str,
        batch: Batch,
    ) -> BoxFuture<'a, Result<WebhookResponse, Failure>> {
        async move {
            let config = self.config.load_full();
            let to = find(&config, path).ok_or_else(|| {
                Failure::unanswered(Fault::Unavailable, format!("{path} no longer has a webhook"))
            })?;
            let Batch { name, key, media_type, body } = batch;
            let (began, length_bytes) = (monotonic(), body.len());
            let post = Post { media_type, key, body };
            let posted = self.posting.attempt(&to.endpoint, post, &to.secrets).await;
            let reply = posted.map_err(|why| {
                Failure::unanswered(fault(&why), format!("{}: {why}", to.endpoint.url))
            })?;
            let text = describe_response(to, &reply);
            if to.log_verbose && (200..300).contains(&reply.status) {
                let ms = began.elapsed().as_millis();
                info!("posted {name}, {length_bytes} bytes, in {ms} ms: {text}");
            }
            Ok(WebhookResponse { status: reply.status, text, retry_after: reply.retry_after })
        }
        .boxed()
    }
}

/// Summarizes a response for the log, including its body if verbose logging is on.
fn describe_response(to: &Webhook, reply: &Reply) -> String {
    let text: String = reply.text.trim().chars().take(MAX_LOGGED_CHARS).collect();
    let url = &to.endpoint.url;
    if to.log_verbose && !text.is_empty() {
        format!("{url}: {}: {text:?}", reply.phrase)
    } else {
        format!("{url}: {}", reply.phrase)
    }
}
