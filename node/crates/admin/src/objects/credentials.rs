//! The `Credentials` service behind `mtactl user` and `mtactl apikey`.

mod api_keys;
pub(crate) mod users;

use std::sync::Arc;

use convoy_schema::objects::credentials_server::Credentials;
use convoy_schema::objects::{
    ApiKey, ApiKeyPage, ApiKeyReply, CreateApiKeyRequest, CreateUserRequest, DeleteReply,
    GetRequest, ListRequest, NameRequest, UpdateUserRequest, UserPage, UserReply,
};
use convoy_state::meta::directory::{Entry, Object};
use futures_util::TryFutureExt as _;
use tonic::{Request, Response, Status};

use super::commit;
use super::page::page;
use crate::actions::Action;
use crate::ports::Ports;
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
        NameRequest { name, expected_version }: NameRequest,
        revoked: fn(&mut T) -> &mut bool,
    ) -> Result<(T, bool), Status> {
        let edit = |entry: &mut Entry<T>| {
            *revoked(&mut entry.value) = true;
            Ok(())
        };
        commit::update(&self.ports, &name, expected_version, edit).await
    }

    async fn delete<T: Object>(&self, request: NameRequest) -> Result<DeleteReply, Status> {
        commit::delete::<T>(&self.ports, &request.name, request.expected_version).await?;
        Ok(DeleteReply {})
    }
}

#[tonic::async_trait]
impl Credentials for Service {
    async fn create_user(&self, request: Request<CreateUserRequest>) -> Reply<UserReply> {
        let action = Action::begin(&self.ports, "user create", &request).await;
        action.run(users::create(&self.ports, request.into_inner())).await
    }

    async fn update_user(&self, request: Request<UpdateUserRequest>) -> Reply<UserReply> {
        let action = Action::begin(&self.ports, "user update", &request).await;
        action.run(users::update(&self.ports, request.into_inner())).await
    }

    async fn get_user(&self, request: Request<GetRequest>) -> Reply<UserReply> {
        users::get(&self.ports, &request.get_ref().name).map(Response::new)
    }

    async fn list_users(&self, request: Request<ListRequest>) -> Reply<UserPage> {
        users::list(&self.ports, request.get_ref()).map(Response::new)
    }

    async fn revoke_user(&self, request: Request<NameRequest>) -> Reply<UserReply> {
        let action = Action::begin(&self.ports, "user revoke", &request).await;
        let author = action.author();
        action.run(users::revoke(&self.ports, request.into_inner(), author)).await
    }

    async fn delete_user(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        let action = Action::begin(&self.ports, "user delete", &request).await;
        action.run(users::delete(&self.ports, request.into_inner())).await
    }

    async fn create_api_key(&self, request: Request<CreateApiKeyRequest>) -> Reply<ApiKeyReply> {
        let action = Action::begin(&self.ports, "apikey create", &request).await;
        action.run(api_keys::create(&self.ports, request.into_inner())).await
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
        let action = Action::begin(&self.ports, "apikey revoke", &request).await;
        action
            .run(self.revoke::<ApiKey>(request.into_inner(), |key| &mut key.revoked).map_ok(
                |(key, changed)| ApiKeyReply { key: Some(key), changed, token: String::new() },
            ))
            .await
    }

    async fn delete_api_key(&self, request: Request<NameRequest>) -> Reply<DeleteReply> {
        let action = Action::begin(&self.ports, "apikey delete", &request).await;
        action.run(self.delete::<ApiKey>(request.into_inner())).await
    }
}

#[cfg(test)]
mod tests;
