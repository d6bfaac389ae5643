//! `/users`: the calls for SMTP users.

use std::num::NonZeroU64;

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::{Credentials, Senders};
use convoy_proto::objects as proto;
use convoy_proto::senders::PauseUserRequest;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::objects::{Named, Owner, Paging, Versioned};
use super::tables::{Switched, switched};
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::calling;
use crate::values::{MapOnly, Text, Time, int64, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Credentials::create_user, routes!(create_user)))
        .routes(calling(Credentials::list_users, routes!(list_users)))
        .routes(calling(Credentials::get_user, routes!(get_user)))
        .routes(calling(Credentials::update_user, routes!(update_user)))
        .routes(calling(Credentials::delete_user, routes!(delete_user)))
        .routes(calling(Credentials::revoke_user, routes!(revoke_user)))
        .routes(calling(Senders::restore_user, routes!(restore_user)))
        .routes(calling(Senders::pause_user, routes!(pause_user_delivery)))
        .routes(calling(Senders::resume_user, routes!(resume_user_delivery)))
}

/// An SMTP user.
#[derive(Serialize, ToSchema)]
struct User {
    name: String,
    /// Changes whenever the object does, and is never reused.
    version: u64,
    created_at: Time,
    updated_at: Time,
    tenant: Option<String>,
    /// The `<source>` whose settings apply after the login.
    source: Option<String>,
    revoked: bool,
    /// Whether this is an `<smtp-user>` of the configuration. Its version and times are then 0, and
    /// it can only be revoked and restored.
    configured: bool,
    options: UserOptions,
    /// Present only if this request generated the password. It cannot be read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    password: Option<String>,
    /// Present after a creation or a restoration if the user cannot send yet, and says why.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    warning: Option<String>,
}

/// Further settings of a user.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UserOptions {
    /// Whether the user's SMTP mail is transactional. Overrides the setting of its source.
    transactional: Option<bool>,
}

/// With neither a password nor a hash, the node generates a password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: Text,
    tenant: Option<Text>,
    /// The `<source>` whose settings apply after the login.
    source: Option<Text>,
    password: Option<String>,
    /// An argon2id, bcrypt or SHA-crypt hash.
    password_hash: Option<String>,
    #[schema(value_type = Option<UserOptions>)]
    options: Option<MapOnly<UserOptions>>,
}

/// Absent fields keep their values. A new password makes a revoked user usable again.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UserUpdate {
    /// The request fails with 409 if the user has another version.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    version: Option<NonZeroU64>,
    /// The empty string removes the source.
    source: Option<String>,
    password: Option<String>,
    /// An argon2id, bcrypt or SHA-crypt hash.
    password_hash: Option<String>,
    #[serde(default)]
    generate_password: bool,
    #[schema(value_type = Option<UserOptions>)]
    options: Option<MapOnly<UserOptions>>,
}

#[derive(Serialize, ToSchema)]
struct UserPage {
    items: Vec<User>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

/// Create a user
#[utoipa::path(
    post,
    path = "/users",
    tag = "users",
    request_body = NewUser,
    responses((status = 201, description = "The new user.", body = User))
)]
async fn create_user(caller: Caller, Input(new): Input<NewUser>) -> Result<Versioned<User>> {
    let request = proto::CreateUserRequest {
        name: new.name.0,
        tenant: Text::or_empty(new.tenant),
        source: Text::or_empty(new.source),
        password: new.password,
        password_hash: new.password_hash,
        options: new.options.map(|options| options.0.into()),
    };
    Ok(versioned(caller.call(Credentials::create_user, request).await?).created())
}

/// List users by name
#[utoipa::path(
    get,
    path = "/users",
    tag = "users",
    params(Owner, Paging),
    responses((status = 200, description = "One page.", body = UserPage))
)]
async fn list_users(
    caller: Caller,
    Params(owner): Params<Owner>,
    Params(paging): Params<Paging>,
) -> Result<Json<UserPage>> {
    let request = paging.list(owner.tenant);
    let proto::UserPage { users, next_page_token, mut options, configured } =
        caller.call(Credentials::list_users, request).await?;
    let items = users.into_iter().map(|user| User {
        configured: configured.contains(&user.name),
        ..User::new(options.remove(&user.name), user)
    });
    Ok(Json(UserPage { items: items.collect(), next_page_token: non_empty(next_page_token) }))
}

/// Show a user
#[utoipa::path(
    get,
    path = "/users/{name}",
    tag = "users",
    params(Named),
    responses((status = 200, description = "The user.", body = User))
)]
async fn get_user(caller: Caller, Segments(named): Segments<Named>) -> Result<Versioned<User>> {
    Ok(versioned(caller.call(Credentials::get_user, named.get()).await?))
}

/// Change a user's password, source or options
#[utoipa::path(
    patch,
    path = "/users/{name}",
    tag = "users",
    params(Named, IfMatch),
    request_body = UserUpdate,
    responses((status = 200, description = "The user.", body = User))
)]
async fn update_user(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
    Input(update): Input<UserUpdate>,
) -> Result<Versioned<User>> {
    let request = proto::UpdateUserRequest {
        name: named.name,
        expected_version: condition.or(update.version)?,
        source: update.source,
        password: update.password,
        password_hash: update.password_hash,
        generate_password: update.generate_password,
        options: update.options.map(|options| options.0.into()),
    };
    Ok(versioned(caller.call(Credentials::update_user, request).await?))
}

/// Delete a user
#[utoipa::path(
    delete,
    path = "/users/{name}",
    tag = "users",
    params(Named, IfMatch),
    responses((status = 204, description = "The user is deleted."))
)]
async fn delete_user(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<StatusCode> {
    caller.call(Credentials::delete_user, named.change(condition)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Revoke a user's password
#[utoipa::path(
    post,
    path = "/users/{name}/revoke",
    tag = "users",
    params(Named, IfMatch),
    responses((status = 200, description = "The user.", body = User))
)]
async fn revoke_user(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<Versioned<User>> {
    let request = named.change(condition);
    Ok(versioned(caller.call(Credentials::revoke_user, request).await?))
}

/// Let a revoked user log in again
#[utoipa::path(
    post,
    path = "/users/{name}/restore",
    tag = "users",
    params(Named, IfMatch),
    responses((status = 200, description = "The user.", body = User))
)]
async fn restore_user(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<Versioned<User>> {
    Ok(versioned(caller.call(Senders::restore_user, named.change(condition)).await?))
}

/// Pause the delivery of a user's mail
#[utoipa::path(
    post,
    path = "/users/{name}/delivery/pause",
    tag = "users",
    params(Named),
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn pause_user_delivery(
    caller: Caller,
    Segments(named): Segments<Named>,
) -> Result<Json<Switched>> {
    let request = PauseUserRequest { name: named.name, ..PauseUserRequest::default() };
    switched(caller.call(Senders::pause_user, request).await?)
}

/// Resume the delivery of a user's mail
#[utoipa::path(
    post,
    path = "/users/{name}/delivery/resume",
    tag = "users",
    params(Named),
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn resume_user_delivery(
    caller: Caller,
    Segments(named): Segments<Named>,
) -> Result<Json<Switched>> {
    switched(caller.call(Senders::resume_user, named.get()).await?)
}

fn versioned(reply: proto::UserReply) -> Versioned<User> {
    let user = User::new(reply.options, reply.user.unwrap_or_default());
    let user = User {
        password: non_empty(reply.password),
        configured: reply.configured,
        warning: non_empty(reply.warning),
        ..user
    };
    Versioned::new(user.version, user)
}

impl From<UserOptions> for proto::UserOptions {
    fn from(options: UserOptions) -> Self {
        Self { transactional: options.transactional }
    }
}

impl User {
    fn new(options: Option<proto::UserOptions>, user: proto::User) -> Self {
        let revision = user.revision.unwrap_or_default();
        Self {
            name: user.name,
            version: revision.version,
            created_at: Time(revision.created_at),
            updated_at: Time(revision.updated_at),
            tenant: non_empty(user.tenant),
            source: non_empty(user.source),
            revoked: user.revoked,
            configured: false,
            options: UserOptions { transactional: options.and_then(|it| it.transactional) },
            password: None,
            warning: None,
        }
    }
}
