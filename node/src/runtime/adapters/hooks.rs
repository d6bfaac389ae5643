//! HTTP adapter for ingress: posts messages to the hooks of content filters.

use convoy_base::id::MessageId;
use convoy_config::model::content_filter::Hook;
use convoy_http::post::{HttpPoster, Post};
use convoy_ingress::filter::MAX_ANSWER_BYTES;
use convoy_ingress::filter::hook::{HookClient, HookResponse};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

/// Posts to hooks with the client that also serves webhooks.
pub(crate) struct HookAdapter(pub(crate) HttpPoster);

impl HookClient for HookAdapter {
    fn post<'a>(
        &'a self,
        hook: &'a Hook,
        id: MessageId,
        json: Vec<u8>,
    ) -> BoxFuture<'a, Result<HookResponse, String>> {
        async move {
            let post =
                Post { media_type: "application/json", key: id.to_string(), body: json.into() };
            let querying = self.0.query(&hook.endpoint, post, &hook.secrets, MAX_ANSWER_BYTES + 1);
            querying.await.map(|(status, body)| HookResponse { status, body })
        }
        .boxed()
    }
}
