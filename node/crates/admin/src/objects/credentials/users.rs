//! Validates, creates and changes SMTP users. A user of the configuration can only be shown,
//! revoked and restored.

use bytes::Bytes;
use convoy_config::settings::SmtpUser;
use convoy_proto::objects::{
    CreateUserRequest, DeleteReply, ListRequest, NameRequest, StoredOptions, UpdateUserRequest,
    User, UserOptions, UserPage, UserReply,
};
use convoy_proto::pauses::PauseType;
use convoy_secret::password::{PasswordError, PasswordHash};
use convoy_secret::token;
use convoy_state::meta::directory::Entry;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::objects::page::page_with;
use crate::objects::{commit, stops};
use crate::ports::Ports;
use crate::rpc::reply::off_thread;

/// The maximum length of a name, which is that of an email address.
const MAX_NAME_BYTES: usize = 254;

/// Bounds the threads and the memory that hash new passwords.
static HASHING: Semaphore = Semaphore::const_new(2);

pub(crate) async fn create(ports: &Ports, request: CreateUserRequest) -> Result<UserReply, Status> {
    let CreateUserRequest { name, tenant, source, password, password_hash, options } = request;
    check_name(&name)?;
    check_not_configured(ports, &name)?;
    check_source(ports, &source)?;
    let generate = password.is_none() && password_hash.is_none();
    let (secret, password) = new_secret(password, password_hash, generate).await?;
    let options = options.map(|options| StoredOptions::of_user(&name, options));
    let user = User { name, tenant, source, ..User::default() };
    let user = commit::create_with(ports, user, secret.unwrap_or_default(), options).await?;
    let (config, User { name, source, .. }) = (ports.runtime.config(), user.clone());
    let check = move || config.user_warning(&name, Some(&*source).filter(|it| !it.is_empty()));
    let warning = off_thread(check).await.ok().flatten().unwrap_or_default();
    Ok(UserReply { warning, ..reply(ports, (user, true), password) })
}

pub(crate) async fn update(ports: &Ports, request: UpdateUserRequest) -> Result<UserReply, Status> {
    let UpdateUserRequest { name, expected_version, source, options, .. } = request;
    check_stored(ports, &name)?;
    check_not_configured(ports, &name)?;
    check_source(ports, source.as_deref().unwrap_or_default())?;
    let (secret, password) =
        new_secret(request.password, request.password_hash, request.generate_password).await?;
    let edit = |entry: &mut Entry<User>| {
        if let Some(source) = &source {
            entry.value.source.clone_from(source);
        }
        if let Some(secret) = &secret {
            (entry.secret, entry.value.revoked) = (secret.clone(), false);
        }
        Ok(())
    };
    let options = options.map(|options| StoredOptions::of_user(&name, options));
    let stored = commit::update_with(ports, &name, expected_version, options, edit).await?;
    Ok(reply(ports, stored, password))
}

pub(crate) fn get(ports: &Ports, name: &str) -> Result<UserReply, Status> {
    if let Some(user) = ports.runtime.config().users.get(name) {
        let (user, options) = (Some(shown(ports, user)), Some(UserOptions::default()));
        return Ok(UserReply { user, options, configured: true, ..UserReply::default() });
    }
    let user = commit::find::<User>(ports, name)?.value.clone();
    Ok(reply(ports, (user, false), String::new()))
}

pub(crate) fn list(ports: &Ports, request: &ListRequest) -> Result<UserPage, Status> {
    let (config, directory) = (ports.runtime.config(), commit::directory(ports));
    let has_no_tenant = request.tenant.as_deref().is_none_or(str::is_empty);
    let own = config.users.values().filter(|_| has_no_tenant).map(|user| shown(ports, user));
    let (users, next_page_token) = page_with(ports, request, own.collect())?;
    let is_configured = |user: &&User| has_no_tenant && config.users.contains_key(&user.name);
    let configured = users.iter().filter(is_configured).map(|user| user.name.clone()).collect();
    let options_of = |user: &User| (user.name.clone(), directory.user_options(&user.name));
    let options = users.iter().map(options_of).collect();
    Ok(UserPage { users, next_page_token, options, configured })
}

/// A user of the configuration, in the form of a stored one.
fn shown(ports: &Ports, user: &SmtpUser) -> User {
    User {
        name: user.name.clone(),
        source: user.source.clone().unwrap_or_default(),
        revoked: commit::directory(ports).is_revoked_in_configuration(&user.name),
        ..User::default()
    }
}

/// Revokes both the configured and the stored user of a name, if there are two.
pub(crate) async fn revoke(
    ports: &Ports,
    request: NameRequest,
    author: String,
) -> Result<UserReply, Status> {
    let mut changed = set_revoked(ports, &request, true).await?;
    if is_configured(ports, &request.name) {
        changed |= stops::revoke(ports, &request.name, author).await?;
    }
    Ok(UserReply { changed, ..get(ports, &request.name)? })
}

/// Undoes [`revoke`].
pub(crate) async fn restore(ports: &Ports, request: NameRequest) -> Result<UserReply, Status> {
    let mut changed = set_revoked(ports, &request, false).await?;
    if is_configured(ports, &request.name) {
        changed |= stops::end(ports, PauseType::RevokedUser, &request.name).await?;
    }
    let is_paused = ports.queue.pause_rules().get(PauseType::User, "", &request.name).is_some();
    let warning = if is_paused { "its mail is still paused".to_owned() } else { String::new() };
    Ok(UserReply { changed, warning, ..get(ports, &request.name)? })
}

/// Changes the stored user, unless there is only a configured one. Returns whether it did.
async fn set_revoked(ports: &Ports, request: &NameRequest, revoked: bool) -> Result<bool, Status> {
    let NameRequest { name, expected_version } = request;
    if is_only_configured(ports, name) {
        let user = User { name: name.clone(), ..User::default() };
        return commit::check_version(&user, *expected_version).map(|()| false);
    }
    let edit = |entry: &mut Entry<User>| {
        entry.value.revoked = revoked;
        Ok(())
    };
    Ok(commit::update(ports, name, *expected_version, edit).await?.1)
}

pub(crate) async fn delete(ports: &Ports, request: NameRequest) -> Result<DeleteReply, Status> {
    if is_only_configured(ports, &request.name) {
        return Err(not_stored(&request.name));
    }
    commit::delete::<User>(ports, &request.name, request.expected_version).await?;
    Ok(DeleteReply {})
}

/// The reply with a stored user and its options. `password` is a generated one, or empty.
fn reply(ports: &Ports, (user, changed): (User, bool), password: String) -> UserReply {
    let options = Some(commit::directory(ports).user_options(&user.name));
    UserReply { user: Some(user), changed, password, options, ..UserReply::default() }
}

fn is_configured(ports: &Ports, name: &str) -> bool {
    ports.runtime.config().users.contains_key(name)
}

fn is_only_configured(ports: &Ports, name: &str) -> bool {
    is_configured(ports, name) && commit::directory(ports).get::<User>(name).is_none()
}

fn check_stored(ports: &Ports, name: &str) -> Result<(), Status> {
    if is_only_configured(ports, name) {
        return Err(not_stored(name));
    }
    commit::find::<User>(ports, name).map(drop)
}

fn not_stored(name: &str) -> Status {
    Status::failed_precondition(format!(
        "user {name} is defined in the configuration: change or remove its <smtp-user> section"
    ))
}

/// The rule admits usual email addresses, and keeps names safe in URLs, headers, logs and CSV.
fn check_name(name: &str) -> Result<(), Status> {
    let is_valid = name.len() <= MAX_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@+='".contains(c));
    if is_valid {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the name of the user must have 1 to {MAX_NAME_BYTES} characters: ASCII letters, digits, \
         and after the first character also . _ - @ + = and '"
    )))
}

fn check_not_configured(ports: &Ports, name: &str) -> Result<(), Status> {
    if !is_configured(ports, name) {
        return Ok(());
    }
    Err(Status::already_exists(format!(
        "the configuration has an <smtp-user {name}>, which takes precedence: remove it first"
    )))
}

/// The empty name stands for the source `{auth}`, which need not exist.
fn check_source(ports: &Ports, source: &str) -> Result<(), Status> {
    if source.is_empty() || ports.runtime.config().has_named_source(source) {
        return Ok(());
    }
    let shown: String = source.chars().take(MAX_NAME_BYTES).collect();
    Err(Status::invalid_argument(format!("the configuration has no <source> named {shown:?}")))
}

/// The hash to store, if the request sets one, and the password if it was generated.
async fn new_secret(
    password: Option<String>,
    hash: Option<String>,
    generate: bool,
) -> Result<(Option<Bytes>, String), Status> {
    let (hash, generated) = match (password, hash, generate) {
        (None, None, false) => return Ok((None, String::new())),
        (Some(password), None, false) => (hashed(password).await?, String::new()),
        (None, Some(hash), false) => {
            let hash = hash.parse::<PasswordHash>();
            (hash.map_err(|error| Status::invalid_argument(error.to_string()))?, String::new())
        }
        (None, None, true) => {
            let password = token::generate_password();
            (hashed(password.clone()).await?, password)
        }
        _ => {
            let text = "only one of a password, a hash and a generated password can be requested";
            return Err(Status::invalid_argument(text));
        }
    };
    Ok((Some(Bytes::copy_from_slice(hash.as_str().as_bytes())), generated))
}

async fn hashed(password: String) -> Result<PasswordHash, Status> {
    let permit = HASHING.acquire().await;
    let work = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        PasswordHash::new(&password)
    });
    let hash = work.await.map_err(|error| Status::internal(format!("hashing failed: {error}")))?;
    hash.map_err(|error| match error {
        PasswordError::OutOfMemory => Status::unavailable(error.to_string()),
        PasswordError::Length | PasswordError::ControlCharacter => {
            Status::invalid_argument(error.to_string())
        }
    })
}
