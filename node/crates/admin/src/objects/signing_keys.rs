//! The gRPC service for replicated DKIM keys.

pub(crate) mod add;
mod material;
mod names;
mod records;
pub(crate) mod sealing;
mod self_service;
pub mod upkeep;
pub(crate) mod verify;

use std::sync::Arc;

use convoy_proto::objects::{
    CreateDkimKeyRequest, DeleteReply, DkimKey, DkimKeyPage, DkimKeyReply, GetRequest, ListRequest,
    NameRequest,
};
use tonic::{Request, Response, Status};

pub use self::sealing::peer_key_ids;
use super::{commit, page};
use crate::ports::Ports;
use crate::rpc::reply::Reply;

pub(crate) async fn create(
    ports: &Arc<Ports>,
    request: CreateDkimKeyRequest,
    is_tenant: bool,
) -> Result<DkimKeyReply, Status> {
    if is_tenant {
        return Box::pin(self_service::create(ports, request)).await;
    }
    Box::pin(add::create(ports, request)).await
}

pub(crate) async fn verify(ports: &Ports, request: NameRequest) -> Result<DkimKeyReply, Status> {
    verify::verify(ports, &names::parse(&request.name)?, request.expected_version).await
}

pub(crate) async fn delete(ports: &Ports, request: NameRequest) -> Result<DeleteReply, Status> {
    let name = names::parse(&request.name)?;
    commit::delete::<DkimKey>(ports, &name, request.expected_version).await?;
    Ok(DeleteReply {})
}

pub(crate) async fn get(ports: &Ports, request: Request<GetRequest>) -> Reply<DkimKeyReply> {
    let entry = commit::find::<DkimKey>(ports, &names::parse(&request.get_ref().name)?)?;
    let key = Some(entry.value.clone());
    Ok(Response::new(DkimKeyReply { key, ..DkimKeyReply::default() }))
}

pub(crate) async fn list(ports: &Ports, request: Request<ListRequest>) -> Reply<DkimKeyPage> {
    let (keys, next_page_token) = page::page(ports, request.get_ref())?;
    Ok(Response::new(DkimKeyPage { keys, next_page_token }))
}

#[cfg(test)]
mod tests;
