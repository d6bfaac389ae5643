//! Passes SparkPost's requests for single transmissions and for the suppression list to the REST
//! API, which checks the scope of the key.

use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};

use super::credential::key_object;
use super::response::ApiResponse;
use super::submit::{discard, read_body, refused, unavailable};
use super::upload::Upload;
use super::{ApiConnection, PATH};
use crate::admission::ByteLease;

impl ApiConnection {
    /// Whether the request is for one of these routes.
    pub(super) fn is_management(head: &Parts) -> bool {
        let path = head.uri.path().trim_end_matches('/');
        let is_transmission = path.strip_prefix(PATH).is_some_and(|id| id.starts_with('/'));
        head.method != Method::POST
            && (is_transmission || path.starts_with("/api/v1/suppression-list"))
    }

    /// The response to a key of the configuration, which has no scopes.
    pub(super) fn needs_key_object() -> ApiResponse {
        refused(
            StatusCode::FORBIDDEN,
            "forbidden",
            "this needs a valid key from `mtactl apikey create`",
        )
    }

    /// Answers the request of a client that has a key object.
    pub(super) async fn manage(
        &self,
        head: &Parts,
        body: Incoming,
        lease: ByteLease,
    ) -> ApiResponse {
        let (config, mut upload) = (self.shared.config.load_full(), Upload::new(body, lease));
        let body = match read_body(&config, head, &mut upload).await {
            Ok(body) => body.freeze(),
            Err(refusal) => {
                discard(upload, head, refusal.status);
                return refusal;
            }
        };
        // The key may have been revoked during the upload.
        let Some(key) = key_object(&config, &self.shared.directory, &head.headers) else {
            return Self::needs_key_object();
        };
        let request = Request::from_parts(head.clone(), body);
        let Some(task) = self.shared.management.get().and_then(|start| start(key, request)) else {
            return unavailable();
        };
        // The task continues if the client disconnects, so the lease has to outlast this future.
        let mut lease = upload.lease.take();
        lease.end_upload();
        let ended = actix_rt::spawn(async move { (task.await, lease).0 }).await;
        let Ok(Ok((status, text, wait))) = ended else { return unavailable() };
        ApiResponse::new(status, text).retry_after(wait)
    }
}
