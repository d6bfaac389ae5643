//! The gRPC service for replicated DKIM keys.

mod add;
mod material;
mod names;
pub(crate) mod sealing;
pub mod upkeep;
pub(crate) mod verify;

use std::sync::Arc;

use convoy_proto::objects::signing_keys_server::SigningKeys;
use convoy_proto::objects::{
    CreateDkimKeyRequest, DeleteReply, DkimKey, DkimKeyPage, DkimKeyReply, GetRequest,
    ImportDkimKeyRequest, ListRequest, NameRequest,
};
use tonic::{Request, Response, Status};

use super::{commit, page};
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::reply::{Reply, reply};

/// The `SigningKeys` service of a node.
#[derive(Clone)]
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }
}

/// Runs a call, and logs it if it has changed a key.
async fn logged<T, F>(
    request: Request<T>,
    done: &str,
    call: impl FnOnce(T) -> F,
) -> Result<DkimKeyReply, Status>
where
    F: Future<Output = Result<DkimKeyReply, Status>>,
{
    let author = caller::name(&request).await;
    let reply = call(request.into_inner()).await?;
    if let Some(key) = reply.key.as_ref().filter(|_| reply.changed) {
        tracing::info!("DKIM key {} ({}) {done} by {author}", key.name, describe(key));
    }
    Ok(reply)
}

/// The owner and state of a key, such as `tenant acme, active`.
pub(crate) fn describe(key: &DkimKey) -> String {
    let state = key.state().as_str_name().trim_start_matches("DKIM_KEY_STATE_").to_lowercase();
    match key.tenant.as_str() {
        "" => format!("no tenant, {state}"),
        tenant => format!("tenant {tenant}, {state}"),
    }
}

#[tonic::async_trait]
impl SigningKeys for Service {
    async fn create(&self, request: Request<CreateDkimKeyRequest>) -> Reply<DkimKeyReply> {
        reply(logged(request, "created", |request| add::create(&self.ports, request))).await
    }

    async fn import(&self, request: Request<ImportDkimKeyRequest>) -> Reply<DkimKeyReply> {
        reply(logged(request, "imported", |request| add::import(&self.ports, request))).await
    }

    async fn rotate(&self, request: Request<CreateDkimKeyRequest>) -> Reply<DkimKeyReply> {
        let done = "created for a rotation";
        reply(logged(request, done, |request| add::rotate(&self.ports, request))).await
    }

    async fn verify(&self, request: Request<NameRequest>) -> Reply<DkimKeyReply> {
        let verify = |request: NameRequest| async move {
            let name = names::parse(&request.name)?;
            verify::verify(&self.ports, &name, request.expected_version).await
        };
        reply(logged(request, "verified", verify)).await
    }

    async fn get(&self, request: Request<GetRequest>) -> Reply<DkimKeyReply> {
        let entry = commit::find::<DkimKey>(&self.ports, &names::parse(&request.get_ref().name)?)?;
        let key = Some(entry.value.clone());
        Ok(Response::new(DkimKeyReply { key, ..DkimKeyReply::default() }))
    }

    async fn list(&self, request: Request<ListRequest>) -> Reply<DkimKeyPage> {
        let (keys, next_page_token) = page::page(&self.ports, request.get_ref())?;
        Ok(Response::new(DkimKeyPage { keys, next_page_token }))
    }

    async fn delete(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        let author = caller::name(&request).await;
        let request = request.into_inner();
        let name = names::parse(&request.name)?;
        reply(async move {
            commit::delete::<DkimKey>(&self.ports, &name, request.expected_version).await?;
            tracing::info!("DKIM key {name} deleted by {author}");
            Ok(DeleteReply {})
        })
        .await
    }
}

#[cfg(test)]
mod tests;
