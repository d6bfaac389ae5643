//! The `Credentials` service behind `mtactl user` and `mtactl apikey`.

mod api_keys;
mod users;

use std::sync::Arc;

use convoy_proto::objects::credentials_server::Credentials;
use convoy_proto::objects::{
    ApiKey, ApiKeyPage, ApiKeyReply, CreateApiKeyRequest, CreateUserRequest, DeleteReply,
    GetRequest, ListRequest, NameRequest, UpdateUserRequest, User, UserPage, UserReply,
};
use convoy_state::meta::directory::{Entry, Object};
use tonic::{Request, Response, Status};
use tracing::info;

use super::commit;
use super::page::page;
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::reply::Reply;

/// The service for users and API keys.
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service for the node behind `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }

    /// Returns the object, and whether it was not revoked before.
    async fn revoke<T: Object>(
        &self,
        request: Request<NameRequest>,
        revoked: fn(&mut T) -> &mut bool,
    ) -> Result<(T, bool), Status> {
        let who = caller::name(&request).await;
        let NameRequest { name, expected_version } = request.into_inner();
        let edit = |entry: &mut Entry<T>| {
            *revoked(&mut entry.value) = true;
            Ok(())
        };
        let (value, changed) = commit::update(&self.ports, &name, expected_version, edit).await?;
        if changed {
            info!("{} {name} was revoked by {who}", T::NOUN);
        }
        Ok((value, changed))
    }

    async fn delete<T: Object>(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        let who = caller::name(&request).await;
        let NameRequest { name, expected_version } = request.into_inner();
        commit::delete::<T>(&self.ports, &name, expected_version).await?;
        info!("{} {name} was deleted by {who}", T::NOUN);
        Ok(Response::new(DeleteReply {}))
    }
}

#[tonic::async_trait]
impl Credentials for Service {
    async fn create_user(&self, request: Request<CreateUserRequest>) -> Reply<UserReply> {
        let who = caller::name(&request).await;
        users::create(&self.ports, request.into_inner(), &who).await.map(Response::new)
    }

    async fn update_user(&self, request: Request<UpdateUserRequest>) -> Reply<UserReply> {
        let who = caller::name(&request).await;
        users::update(&self.ports, request.into_inner(), &who).await.map(Response::new)
    }

    async fn get_user(&self, request: Request<GetRequest>) -> Reply<UserReply> {
        let user = commit::find::<User>(&self.ports, &request.get_ref().name)?.value.clone();
        Ok(Response::new(UserReply { user: Some(user), ..UserReply::default() }))
    }

    async fn list_users(&self, request: Request<ListRequest>) -> Reply<UserPage> {
        let (users, next_page_token) = page(&self.ports, request.get_ref())?;
        Ok(Response::new(UserPage { users, next_page_token }))
    }

    async fn revoke_user(&self, request: Request<NameRequest>) -> Reply<UserReply> {
        let (user, changed) = self.revoke::<User>(request, |user| &mut user.revoked).await?;
        Ok(Response::new(UserReply { user: Some(user), changed, password: String::new() }))
    }

    async fn delete_user(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        self.delete::<User>(request).await
    }

    async fn create_api_key(&self, request: Request<CreateApiKeyRequest>) -> Reply<ApiKeyReply> {
        let who = caller::name(&request).await;
        api_keys::create(&self.ports, request.into_inner(), &who).await.map(Response::new)
    }

    async fn get_api_key(&self, request: Request<GetRequest>) -> Reply<ApiKeyReply> {
        let key = commit::find::<ApiKey>(&self.ports, &request.get_ref().name)?.value.clone();
        Ok(Response::new(ApiKeyReply { key: Some(key), ..ApiKeyReply::default() }))
    }

    async fn list_api_keys(&self, request: Request<ListRequest>) -> Reply<ApiKeyPage> {
        let (keys, next_page_token) = page(&self.ports, request.get_ref())?;
        Ok(Response::new(ApiKeyPage { keys, next_page_token }))
    }

    async fn revoke_api_key(&self, request: Request<NameRequest>) -> Reply<ApiKeyReply> {
        let (key, changed) = self.revoke::<ApiKey>(request, |key| &mut key.revoked).await?;
        Ok(Response::new(ApiKeyReply { key: Some(key), changed, token: String::new() }))
    }

    async fn delete_api_key(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        self.delete::<ApiKey>(request).await
    }
}

/// Names the tenant of an object in a log line.
fn of_tenant(tenant: &str) -> String {
    if tenant.is_empty() { String::new() } else { format!(" of tenant {tenant}") }
}

#[cfg(test)]
mod tests;
