//! Creates, changes and deletes webhooks.

use std::sync::Arc;

use convoy_presentation::event_formats::EventFormat;
use convoy_proto::events::EventType;
use convoy_proto::objects::DeleteReply;
use convoy_proto::webhooks::webhook_change::Edit;
use convoy_proto::webhooks::{
    CreateWebhookRequest, RetryWebhookReply, StoredWebhook, UpdateWebhookRequest, Webhook,
    WebhookReply, WebhookRequest, WebhookSecrets,
};
use convoy_state::meta::webhooks::{MAX_PER_TENANT, put, value, version};
use tonic::Status;

use super::changes::commit;
use super::sender::Sender;
use super::{secrets, settings};
use crate::accounting::history;
use crate::objects::commit::{check_tenant, directory};
use crate::objects::names::MAX_NAME_BYTES;
use crate::ports::Ports;

/// How often a change without an expected version is tried while other calls change the webhook.
const ATTEMPTS: usize = 16;

/// The webhook that a request names. Fails if it has another version than the request expects.
pub(super) fn find(ports: &Ports, request: &WebhookRequest) -> Result<Arc<StoredWebhook>, Status> {
    check_tenant(ports, &request.tenant)?;
    let name = &request.name[..request.name.floor_char_boundary(2 * MAX_NAME_BYTES)];
    let stored = directory(ports).webhook(&request.tenant, name).ok_or_else(|| {
        Status::not_found(match request.tenant.as_str() {
            "" => format!("there is no global webhook {name:?}"),
            tenant => format!("the tenant {tenant:?} has no webhook {name:?}"),
        })
    })?;
    match (request.expected_version, version(&stored)) {
        (Some(expected), version) if expected != version => Err(Status::aborted(format!(
            "the webhook {name:?} has version {version}, not {expected}"
        ))),
        _ => Ok(stored),
    }
}

fn contended(name: &str) -> Status {
    Status::aborted(format!(
        "another call changed the webhook {name:?} at the same time; try again"
    ))
}

fn reply(stored: &StoredWebhook, changed: bool, secret: String) -> WebhookReply {
    WebhookReply { webhook: Some(value(stored).clone()), changed, secret }
}

pub(super) async fn create(
    ports: &Ports,
    sender: &Sender,
    request: CreateWebhookRequest,
) -> Result<WebhookReply, Status> {
    history::check_enabled(ports)?;
    let CreateWebhookRequest { tenant, name, url, events, format, disabled, basic_auth } = request;
    let credentials = basic_auth.unwrap_or_default();
    settings::check_credentials(&credentials)?;
    let webhook = Webhook {
        tenant: tenant.clone(),
        name: name.clone(),
        url,
        events: settings::distinct(events),
        format: if format.is_empty() { EventFormat::default().name().to_owned() } else { format },
        disabled,
        username: credentials.username,
        ..Webhook::default()
    };
    check_settings(&webhook)?;
    check_room(ports, &tenant, &name)?;
    sender.check_host(&webhook)?;
    let (signing_key, secret) = secrets::generate();
    let plain = WebhookSecrets { signing_key, password: credentials.password };
    let stored = secrets::protect(ports, webhook, &plain).await?;
    if !commit(ports, vec![put(stored, 0)]).await? {
        check_room(ports, &tenant, &name)?;
        return Err(contended(&name));
    }
    let stored = find(ports, &WebhookRequest { tenant, name, expected_version: None })?;
    Ok(reply(&stored, true, secret))
}

fn check_settings(webhook: &Webhook) -> Result<(), Status> {
    if webhook.events.iter().any(|name| name == EventType::Pause.name())
        && (webhook.tenant.is_empty() || webhook.format != EventFormat::Convoy.name())
    {
        let text = "only a tenant's webhook with the format convoy gets pause events";
        return Err(Status::invalid_argument(text));
    }
    settings::check(webhook)
}

/// Checks that a tenant exists and can have a new webhook of this name.
fn check_room(ports: &Ports, tenant: &str, name: &str) -> Result<(), Status> {
    check_tenant(ports, tenant)?;
    let existing = directory(ports).webhooks(Some(tenant), "", MAX_PER_TENANT);
    if existing.iter().any(|stored| value(stored).name == name) {
        return Err(Status::already_exists(format!("the webhook {name:?} already exists")));
    }
    if existing.len() >= MAX_PER_TENANT {
        let text = format!("the limit of {MAX_PER_TENANT} webhooks has been reached");
        return Err(Status::resource_exhausted(text));
    }
    Ok(())
}

pub(super) async fn update(
    ports: &Ports,
    sender: &Sender,
    request: UpdateWebhookRequest,
) -> Result<WebhookReply, Status> {
    let named = request.webhook.clone().unwrap_or_default();
    let any_version = WebhookRequest { expected_version: None, ..named.clone() };
    request.basic_auth.iter().try_for_each(settings::check_credentials)?;
    for _ in 0..ATTEMPTS {
        let old = find(ports, &named)?;
        let webhook = updated(value(&old), &request);
        check_settings(&webhook)?;
        if webhook.url != value(&old).url {
            sender.check_host(&webhook)?;
        }
        let (new, secret) = match new_secrets(ports, &old, &request)? {
            Some((plain, secret)) => (secrets::protect(ports, webhook, &plain).await?, secret),
            None => (StoredWebhook { webhook: Some(webhook), ..(*old).clone() }, String::new()),
        };
        let changed = new != *old;
        // Without a change, the empty command confirms that this node's copy is current.
        let edits = if changed { vec![put(new, version(&old))] } else { Vec::new() };
        if commit(ports, edits).await? {
            let stored = find(ports, &any_version)?;
            if changed || version(&stored) == version(&old) {
                return Ok(reply(&stored, changed, secret));
            }
        }
    }
    Err(contended(&named.name))
}

fn updated(old: &Webhook, request: &UpdateWebhookRequest) -> Webhook {
    let (request, old) = (request.clone(), old.clone());
    Webhook {
        url: request.url.unwrap_or(old.url),
        events: request.events.map_or(old.events, |types| settings::distinct(types.names)),
        format: request.format.unwrap_or(old.format),
        disabled: request.disabled.unwrap_or(old.disabled),
        username: request.basic_auth.map_or(old.username, |given| given.username),
        ..old
    }
}

/// The secrets after an update that changes them, and the text of a new signing secret.
fn new_secrets(
    ports: &Ports,
    old: &StoredWebhook,
    request: &UpdateWebhookRequest,
) -> Result<Option<(WebhookSecrets, String)>, Status> {
    if !request.rotate_secret && request.basic_auth.is_none() {
        return Ok(None);
    }
    let keeps_password = request.basic_auth.is_none() && !value(old).username.is_empty();
    // If all secrets are replaced, it does not matter that their sealing key is lost.
    let before = match request.rotate_secret && !keeps_password {
        true => WebhookSecrets::default(),
        false => secrets::open(&ports.runtime.config().sealing.keys, old)
            .map_err(Status::failed_precondition)?,
    };
    let (mut after, mut secret) = (before.clone(), String::new());
    if request.rotate_secret {
        (after.signing_key, secret) = secrets::generate();
    }
    if let Some(given) = &request.basic_auth {
        after.password.clone_from(&given.password);
    }
    Ok((after != before).then_some((after, secret)))
}

/// Stores the webhook as a new version, whose poster begins with the skipped events.
pub(super) async fn retry(
    ports: &Ports,
    request: WebhookRequest,
) -> Result<RetryWebhookReply, Status> {
    for _ in 0..ATTEMPTS {
        let old = find(ports, &request)?;
        if value(&old).disabled {
            let text = format!("the webhook {:?} is disabled; enable it instead", request.name);
            return Err(Status::failed_precondition(text));
        }
        let skipped = value(&old).status.as_ref().map_or(0, |status| status.skipped);
        if skipped == 0 || commit(ports, vec![put((*old).clone(), version(&old))]).await? {
            return Ok(RetryWebhookReply { skipped });
        }
    }
    Err(contended(&request.name))
}

pub(super) async fn delete(ports: &Ports, request: WebhookRequest) -> Result<DeleteReply, Status> {
    for _ in 0..ATTEMPTS {
        let old = find(ports, &request)?;
        let (tenant, name) = (request.tenant.clone(), request.name.clone());
        let webhook = Some(Webhook { tenant, name, ..Webhook::default() });
        let edit = put(StoredWebhook { webhook, ..StoredWebhook::default() }, version(&old));
        if commit(ports, vec![Edit { delete: true, ..edit }]).await? {
            return Ok(DeleteReply {});
        }
    }
    Err(contended(&request.name))
}
