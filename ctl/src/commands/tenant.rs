//! The `tenant` commands.

pub(crate) mod options;
mod render;
pub(crate) mod values;

use convoy_proto::objects::tenants_client::TenantsClient;
use convoy_proto::objects::{
    DeleteTenantRequest, GetRequest, ListRequest, NameRequest, Tenant, TenantOptions, TenantReply,
    UpdateTenantRequest,
};
use serde_json::json;
use tonic::{Code, Status};

use self::options::{Tenant as Command, TenantSettings};
use super::CommandStatus;
use crate::client::Connection;
use crate::error::Error;
use crate::output::{CommandOutput, Output};

type Client = TenantsClient<Connection>;

/// Tenants per request. A tenant can have 1,000 sender domains.
const PAGE_SIZE: u32 = 200;
/// The maximum size of a page.
const MAX_REPLY_BYTES: usize = 128 << 20;
/// How often an update is tried while other commands change the tenant.
const UPDATE_ATTEMPTS: usize = 8;

pub(crate) async fn run(connection: Connection, output: &Output, what: &Command) -> CommandStatus {
    let mut client = Client::new(connection).max_decoding_message_size(MAX_REPLY_BYTES);
    let named = |name: &String| NameRequest { name: name.clone(), expected_version: None };
    let answer = match what {
        Command::Create { name, settings } => {
            let reply = create(&mut client, name, settings).await?;
            render::changed(&reply, "created")
        }
        Command::Update { name, settings, if_version } => {
            let reply = update(&mut client, name, settings, *if_version).await?;
            render::changed(&reply, "updated")
        }
        Command::List => render::list(&list(&mut client).await?),
        Command::Show { name } => render::show(&get(&mut client, name).await?),
        Command::Suspend { name } => {
            render::changed(client.suspend(named(name)).await?.get_ref(), "suspended")
        }
        Command::Resume { name } => {
            render::changed(client.resume(named(name)).await?.get_ref(), "resumed")
        }
        Command::Delete { name, with_credentials } => {
            delete(&mut client, name, *with_credentials).await?
        }
    };
    Ok(output.answer(&answer)?)
}

async fn get(client: &mut Client, name: &str) -> Result<TenantReply, Error> {
    Ok(client.get(GetRequest { name: name.to_owned() }).await?.into_inner())
}

async fn create(
    client: &mut Client,
    name: &str,
    settings: &TenantSettings,
) -> Result<TenantReply, Error> {
    let tenant = with(Tenant { name: name.to_owned(), ..Tenant::default() }, settings)?;
    let Some(options) = changed_options(&TenantOptions::default(), settings) else {
        return Ok(client.create(tenant).await?.into_inner());
    };
    let (tenant, options) = (Some(tenant), Some(options));
    let request = UpdateTenantRequest { tenant, expected_version: Some(0), options };
    Ok(client.update(request).await?.into_inner())
}

async fn list(client: &mut Client) -> Result<Vec<(Tenant, TenantOptions)>, Error> {
    let (mut tenants, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = ListRequest { page_token, page_size: PAGE_SIZE, ..ListRequest::default() };
        let mut page = client.list(request).await?.into_inner();
        for tenant in page.tenants {
            let options = page.options.remove(&tenant.name).unwrap_or_default();
            tenants.push((tenant, options));
        }
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(tenants);
        }
    }
}

/// Reads, changes and writes the tenant, and starts again if it has changed in between.
async fn update(
    client: &mut Client,
    name: &str,
    settings: &TenantSettings,
    if_version: Option<u64>,
) -> Result<TenantReply, Error> {
    let mut attempts_left = if if_version.is_some() { 1 } else { UPDATE_ATTEMPTS };
    loop {
        let TenantReply { tenant, options: old_options, .. } = get(client, name).await?;
        let old = tenant.unwrap_or_default();
        let options = changed_options(&old_options.unwrap_or_default(), settings);
        let expected_version = if_version.or(old.revision.map(|revision| revision.version));
        // With options, version 0 would ask for a new tenant.
        let options = options.filter(|_| expected_version != Some(0));
        let tenant = Some(with(old, settings)?);
        let request = UpdateTenantRequest { tenant, expected_version, options };
        attempts_left -= 1;
        match client.update(request).await {
            Err(status) if status.code() == Code::Aborted && attempts_left > 0 => {}
            result => return Ok(result?.into_inner()),
        }
    }
}

async fn delete(
    client: &mut Client,
    name: &str,
    with_credentials: bool,
) -> Result<CommandOutput, Error> {
    let request =
        DeleteTenantRequest { name: name.to_owned(), expected_version: None, with_credentials };
    client
        .delete(request)
        .await
        .map_err(|status| with_deletion_hint(status, name, with_credentials))?;
    let (data, message) =
        (json!({"name": name, "changed": true}), format!("Tenant {name} deleted."));
    Ok(CommandOutput { text: String::new(), data, message })
}

/// Adds the options that help to the refusal to delete a tenant that is in use. The node's message
/// names none, because other clients get it too.
fn with_deletion_hint(status: Status, name: &str, with_credentials: bool) -> Status {
    if status.code() != Code::FailedPrecondition {
        return status;
    }
    let credentials =
        if with_credentials { "" } else { "--with-credentials deletes its users and keys; " };
    Status::failed_precondition(format!(
        "{} ({credentials}`mtactl delete --tenant {name}` deletes its queued mail)",
        status.message()
    ))
}

/// Applies the settings that the command line names.
fn with(old: Tenant, settings: &TenantSettings) -> Result<Tenant, Error> {
    let allowed = |new: &Option<Vec<String>>, old| new.as_deref().map_or(Ok(old), values::allowed);
    let rates = |new: &Option<values::RateList>, old| new.clone().map_or(old, |list| list.0);
    let limit = |new: Option<values::Limit>, old| new.map_or(old, |limit| limit.0);
    let choice = |new: Option<values::Override>, old| new.map_or(old, values::Override::value);
    Ok(Tenant {
        sender_domains: allowed(&settings.sender_domains, old.sender_domains)?,
        vmtas: allowed(&settings.vmtas, old.vmtas)?,
        content_filters: match &settings.content_filters {
            Some(names) => values::filters(names)?,
            None => old.content_filters,
        },
        max_message_rates: rates(&settings.max_msg_rate, old.max_message_rates),
        max_recipient_rates: rates(&settings.max_rcpt_rate, old.max_recipient_rates),
        max_queued_recipients: limit(settings.max_queued_recipients, old.max_queued_recipients),
        max_queued_bytes: limit(settings.max_queued_bytes, old.max_queued_bytes),
        weight: settings.weight.unwrap_or(old.weight),
        suppress_hard_bounces: choice(settings.suppress_hard_bounces, old.suppress_hard_bounces),
        suppress_complaints: choice(settings.suppress_complaints, old.suppress_complaints),
        one_click_unsubscribe: choice(settings.one_click_unsubscribe, old.one_click_unsubscribe),
        ..old
    })
}

/// Applies the options that the command line names. Returns `None` if that changes none.
fn changed_options(old: &TenantOptions, settings: &TenantSettings) -> Option<TenantOptions> {
    let protects = settings.protect_learned_entries.map(|choice| choice == values::YesNo::Yes);
    let dsn = settings.dsn_for_suppressed.map(values::Override::value);
    let new = TenantOptions {
        bounce_domains: settings.bounce_domains.as_ref().unwrap_or(&old.bounce_domains).clone(),
        protect_learned_entries: protects.unwrap_or(old.protect_learned_entries),
        max_suppressions: settings.max_suppressions.map_or(old.max_suppressions, |limit| limit.0),
        dsn_for_suppressed: dsn.unwrap_or(old.dsn_for_suppressed),
        return_path_domain: settings
            .return_path_domain
            .as_ref()
            .unwrap_or(&old.return_path_domain)
            .clone(),
    };
    (new != *old).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{self, Cli};

    #[test]
    fn a_refused_deletion_names_the_options_that_help() {
        let hinted = |flag| with_deletion_hint(Status::failed_precondition("in use"), "acme", flag);
        let mail = "`mtactl delete --tenant acme` deletes its queued mail";
        let both = format!("in use (--with-credentials deletes its users and keys; {mail})");
        assert_eq!(hinted(false).message(), both);
        assert_eq!(hinted(true).message(), format!("in use ({mail})"));
        let unknown = with_deletion_hint(Status::not_found("unknown"), "acme", false);
        assert_eq!(unknown.message(), "unknown");
    }

    #[test]
    fn an_update_changes_only_the_named_settings() {
        let line = "mtactl tenant update acme --sender-domains unassigned --max-queued-bytes unlimited \
                    --suppress-complaints no --vmtas a,b --vmtas c";
        let cli::Command::Tenant(Command::Update { settings, .. }) =
            Cli::read(line.split_whitespace()).unwrap().command
        else {
            panic!("not an update");
        };
        let kept = Tenant { max_queued_recipients: Some(5), weight: 7, ..Tenant::default() };
        let sender_domains = vec!["a.example".to_owned()];
        let old = Tenant { sender_domains, max_queued_bytes: Some(9), ..kept.clone() };
        let vmtas = ["a", "b", "c"].map(str::to_owned).to_vec();
        let expected = Tenant { vmtas, suppress_complaints: Some(false), ..kept };
        assert_eq!(with(old, &settings).unwrap(), expected);
    }
}
