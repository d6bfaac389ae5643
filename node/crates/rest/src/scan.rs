//! Limits on the calls that scan the store, which take long if much mail is queued.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::access::Caller;
use crate::error::{ErrorCode, Result};
use crate::timeouts::Timeouts;

/// The maximum number of scans that run concurrently.
const MAX_SCANS: usize = 4;

/// The permits for scans.
pub(super) struct Scans {
    permits: Arc<Semaphore>,
    timeouts: Timeouts,
}

/// The response to a change of queued mail.
pub(super) enum Outcome<T> {
    Finished(T),
    Running,
}

impl<T: Serialize> IntoResponse for Outcome<T> {
    fn into_response(self) -> Response {
        match self {
            Self::Finished(result) => Json(result).into_response(),
            Self::Running => StatusCode::ACCEPTED.into_response(),
        }
    }
}

impl Scans {
    pub(super) fn new(timeouts: Timeouts) -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_SCANS)), timeouts }
    }

    /// Runs a scan that changes nothing, and abandons it if it takes too long.
    pub(super) async fn read<T>(&self, scan: impl Future<Output = Result<T>>) -> Result<T> {
        let _permit = self.permit().await?;
        timeout(self.timeouts.scan, scan).await.map_err(|_| {
            let seconds = self.timeouts.scan.as_secs();
            ErrorCode::Unavailable.because(format!(
                "reading the queue took over {seconds} s: request a smaller page, or use \
                 `mtactl list`, which has no time limit"
            ))
        })?
    }

    /// Runs a change in its own task, so that it finishes and its result is logged even if the
    /// client stops waiting.
    pub(super) async fn change<T: Serialize + Send + 'static>(
        &self,
        caller: &Caller,
        command: &str,
        change: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<Outcome<T>> {
        let permit = self.permit().await?;
        let what = format!("REST API: {command} by {}", caller.name);
        let task = tokio::spawn(async move {
            let result = change.await;
            drop(permit);
            match &result {
                Ok(done) => info!("{what}: {}", serde_json::to_string(done).unwrap_or_default()),
                Err(error) => warn!("{what} failed: {:?}", error.message()),
            }
            result
        });
        match timeout(self.timeouts.scan, task).await {
            Ok(Ok(result)) => result.map(Outcome::Finished),
            Ok(Err(failed)) => Err(ErrorCode::Internal.because(failed.to_string())),
            Err(_) => Ok(Outcome::Running),
        }
    }

    async fn permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = timeout(self.timeouts.permit, Arc::clone(&self.permits).acquire_owned()).await;
        permit.ok().and_then(std::result::Result::ok).ok_or_else(|| {
            let text = format!("{MAX_SCANS} commands are scanning the queue: try again later");
            ErrorCode::Unavailable.because(text)
        })
    }
}
