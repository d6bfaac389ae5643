//! The `webhook` commands, which manage the endpoints that get the events of mail.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use convoy_proto::objects::ListRequest;
use convoy_proto::webhooks::webhooks_client::WebhooksClient;
use convoy_proto::webhooks::{
    BasicAuth, CreateWebhookRequest, EventTypes, SkippedEvent, UpdateWebhookRequest, Webhook,
    WebhookReply, WebhookRequest, WebhookStatus,
};
use serde_json::{Value, json};

use super::credentials::{change_output, details, password, with_history};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{or_dash, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::listing;

type Client = WebhooksClient<Connection>;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl webhook create events --tenant acme --url https://acme.example/mail-events
  mtactl webhook test events --tenant acme
  mtactl webhook list

These webhooks are stored in the cluster. For those of <acct-file>, see `mtactl acct status`.";

const CREATE_EXAMPLES: &str = "Examples:
  mtactl webhook create all --url https://events.example.com/mail
  mtactl webhook create shop --tenant acme --url https://acme.example/in --events bounce,delay

The signing secret is printed once. The webhook gets the records that are written from now on.";

const UPDATE_EXAMPLES: &str = "Examples:
  mtactl webhook update shop --tenant acme --url https://acme.example/new
  mtactl webhook update all --rotate-secret

The webhook keeps its backlog, and retries at once.";

/// Subcommands of `webhook`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a webhook and print its signing secret
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// Change, disable or enable a webhook, or replace its signing secret
    #[command(after_help = UPDATE_EXAMPLES)]
    Update(Update),
    /// List webhooks with their backlogs
    #[command(after_help = "Examples:\n  mtactl webhook list\n  mtactl webhook list --tenant acme")]
    List {
        /// List only those of this tenant; '' for the global ones
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Show a webhook, its backlog, its latest error and its skipped records
    #[command(after_help = "Examples:\n  mtactl webhook show shop --tenant acme")]
    Show(Named),
    /// Post a signed batch without records, and fail unless the endpoint accepts it
    #[command(after_help = "Examples:\n  mtactl webhook test shop --tenant acme")]
    Test(Named),
    /// Post the skipped records again now, instead of at their next automatic retry
    #[command(after_help = "Examples:\n  mtactl webhook retry shop --tenant acme")]
    Retry(Named),
    /// Delete a webhook and its backlog
    #[command(after_help = "Examples:\n  mtactl webhook delete shop --tenant acme")]
    Delete(Versioned),
}

/// Names a webhook.
#[derive(Args, Debug)]
pub(crate) struct Named {
    /// Name of the webhook, unique within its tenant
    name: String,
    /// Tenant whose records the webhook gets; without it, a global webhook that gets all records
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
}

/// Names the webhook that a command changes.
#[derive(Args, Debug)]
pub(crate) struct Versioned {
    #[command(flatten)]
    named: Named,
    /// Fail unless the webhook has this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
}

/// The options that `create` and `update` share.
#[derive(Args, Debug)]
struct Settings {
    /// Types of record, separated by commas: injection, delivery, delay, bounce, out_of_band,
    /// spam_complaint, list_unsubscribe, policy_rejection, pause; or all, as for a new webhook
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    events: Option<Vec<String>>,
    /// Format of the records; convoy for a new webhook
    #[arg(long, value_parser = ["convoy", "sparkpost", "listmonk"])]
    format: Option<String>,
    /// Read USER:PASSWORD for basic authentication from this file; - is standard input
    #[arg(long, value_name = "FILE")]
    basic_auth_file: Option<PathBuf>,
    /// Post nothing; records wait in the backlog
    #[arg(long)]
    disable: bool,
}

/// Options of `webhook create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    #[command(flatten)]
    named: Named,
    /// The http or https URL to post to
    #[arg(long)]
    url: String,
    #[command(flatten)]
    settings: Settings,
}

/// Options of `webhook update`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args([
    "url", "events", "format", "basic_auth_file", "no_basic_auth", "disable", "enable",
    "rotate_secret",
]))]
pub(crate) struct Update {
    #[command(flatten)]
    webhook: Versioned,
    /// The http or https URL to post to
    #[arg(long)]
    url: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Post again, beginning with the backlog
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
    /// Stop using basic authentication
    #[arg(long, conflicts_with = "basic_auth_file")]
    no_basic_auth: bool,
    /// Replace the signing secret at once, and print the new one
    #[arg(long)]
    rotate_secret: bool,
}

impl Named {
    fn request(&self, expected_version: Option<u64>) -> WebhookRequest {
        let tenant = self.tenant.clone().unwrap_or_default();
        WebhookRequest { tenant, name: self.name.clone(), expected_version }
    }
}

impl Versioned {
    fn request(&self) -> WebhookRequest {
        self.named.request(self.if_version)
    }
}

impl Settings {
    fn events(&self) -> Option<Vec<String>> {
        self.events.clone().map(|names| if names == ["all"] { Vec::new() } else { names })
    }

    fn basic_auth(&self) -> Result<Option<BasicAuth>, Error> {
        self.basic_auth_file.as_deref().map(read_credentials).transpose()
    }
}

fn read_credentials(path: &Path) -> Result<BasicAuth, Error> {
    let line = password::read(path)?;
    let malformed = || Error::Local(format!("{}: write USER:PASSWORD", path.display()));
    let (username, password) = line.split_once(':').ok_or_else(malformed)?;
    Ok(BasicAuth { username: username.to_owned(), password: password.to_owned() })
}

impl Create {
    fn request(&self) -> Result<CreateWebhookRequest, Error> {
        let WebhookRequest { tenant, name, .. } = self.named.request(None);
        Ok(CreateWebhookRequest {
            tenant,
            name,
            url: self.url.clone(),
            events: self.settings.events().unwrap_or_default(),
            format: self.settings.format.clone().unwrap_or_default(),
            disabled: self.settings.disable,
            basic_auth: self.settings.basic_auth()?,
        })
    }
}

impl Update {
    fn request(&self) -> Result<UpdateWebhookRequest, Error> {
        let settings = &self.settings;
        Ok(UpdateWebhookRequest {
            webhook: Some(self.webhook.request()),
            url: self.url.clone(),
            events: settings.events().map(|names| EventTypes { names }),
            format: settings.format.clone(),
            disabled: (settings.disable || self.enable).then_some(settings.disable),
            basic_auth: settings.basic_auth()?.or(self.no_basic_auth.then(BasicAuth::default)),
            rotate_secret: self.rotate_secret,
        })
    }
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Command) -> CommandStatus {
    let mut client = Client::new(connection);
    let answer = match what {
        Command::Create(options) => {
            changed(client.create(options.request()?).await?.into_inner(), "Created")
        }
        Command::Update(options) => {
            changed(client.update(options.request()?).await?.into_inner(), "Updated")
        }
        Command::List { tenant } => list(client, tenant.as_deref()).await?,
        Command::Show(named) => {
            shown(&client.get(named.request(None)).await?.into_inner().webhook.unwrap_or_default())
        }
        Command::Test(named) => return test(client, output, named).await,
        Command::Retry(named) => {
            retried(&named.name, client.retry(named.request(None)).await?.into_inner().skipped)
        }
        Command::Delete(webhook) => {
            client.delete(webhook.request()).await?;
            CommandOutput::message(format!("Deleted webhook {}.", webhook.named.name))
        }
    };
    Ok(output.answer(&answer)?)
}

async fn test(mut client: Client, output: &Output, named: &Named) -> CommandStatus {
    let reply = client.test(named.request(None)).await?.into_inner();
    let data = json!({"httpStatus": reply.status, "durationMs": reply.duration_ms});
    let answer = CommandOutput::data(String::new(), data);
    if !reply.error.is_empty() {
        return Err(output.fail_with(&answer, &format!("the test failed: {}", reply.error)));
    }
    let message = format!("The endpoint answered {} in {} ms.", reply.status, reply.duration_ms);
    Ok(output.answer(&CommandOutput { message, ..answer })?)
}

async fn list(mut client: Client, tenant: Option<&str>) -> Result<CommandOutput, Error> {
    let mut request = ListRequest { tenant: tenant.map(str::to_owned), ..ListRequest::default() };
    let mut webhooks = Vec::new();
    loop {
        let page = client.list(request.clone()).await?.into_inner();
        webhooks.extend(page.webhooks);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(listed(&webhooks));
        }
    }
}

fn listed(webhooks: &[Webhook]) -> CommandOutput {
    let data = json!({"webhook": webhooks.iter().map(data).collect::<Vec<_>>()});
    let headings = ["webhook", "tenant", "state", "waiting", "dropped", "url", "skipped"];
    let rows = webhooks.iter().map(|webhook| {
        let status = status(webhook);
        [
            webhook.name.clone(),
            or_dash(&webhook.tenant),
            state(webhook).to_owned(),
            status.waiting.to_string(),
            status.dropped.to_string(),
            webhook.url.clone(),
            status.skipped.to_string(),
        ]
    });
    CommandOutput::data(listing(headings, rows, "No webhooks."), data)
}

fn shown(webhook: &Webhook) -> CommandOutput {
    let status = status(webhook);
    let dated = |text: String, label: &str, at: u64| match at {
        0 => text,
        at => format!("{text} ({label} {})", time(at)),
    };
    let events = if webhook.events.is_empty() { "all".into() } else { webhook.events.join(",") };
    let fields = [
        ("Webhook", webhook.name.clone()),
        ("Tenant", or_dash(&webhook.tenant)),
        ("URL", webhook.url.clone()),
        ("Events", events),
        ("Format", webhook.format.clone()),
        ("User", or_dash(&webhook.username)),
        ("State", state(webhook).to_owned()),
        ("Error", dated(or_dash(&status.error), "since", status.failing_since)),
        ("Posted", dated(status.posted.to_string(), "last", status.posted_at)),
        ("Waiting", dated(status.waiting.to_string(), "since", status.waiting_since)),
        ("Skipped", status.skipped.to_string()),
        ("Dropped", dated(status.dropped.to_string(), "last", status.dropped_at)),
    ];
    let mut text = details(&fields, webhook.revision.unwrap_or_default());
    if !status.skipped_events.is_empty() {
        let headings = ["skipped event", "time", "status", "last retry", "unlisted after it"];
        text.push('\n');
        text += &listing(headings, status.skipped_events.iter().map(skipped_row), "");
    }
    let mut data = data(webhook);
    data["skippedEvent"] = status.skipped_events.iter().map(skipped_data).collect();
    CommandOutput::data(text, data)
}

fn skipped_row(event: &SkippedEvent) -> [String; 5] {
    let status = if event.status == 0 { "no response".into() } else { event.status.to_string() };
    [event.id.clone(), time(event.at), status, time(event.retried_at), event.unlisted.to_string()]
}

fn skipped_data(event: &SkippedEvent) -> Value {
    json!({
        "id": event.id,
        "time": time_zoned(event.at),
        "httpStatus": event.status,
        "lastRetry": time_zoned(event.retried_at),
        "unlisted": event.unlisted,
    })
}

fn retried(name: &str, skipped: u64) -> CommandOutput {
    let message = match skipped {
        0 => format!("Nothing was changed: webhook {name} has no skipped events."),
        _ => format!("Retrying {skipped} skipped event(s). `mtactl webhook show` has the result."),
    };
    let data = json!({"skipped": skipped, "changed": skipped > 0});
    CommandOutput { text: String::new(), data, message }
}

fn changed(reply: WebhookReply, verb: &str) -> CommandOutput {
    let webhook = reply.webhook.unwrap_or_default();
    let message = match reply.changed {
        true => format!("{verb} webhook {}.", webhook.name),
        false => format!("Nothing was changed: webhook {} has these settings.", webhook.name),
    };
    change_output(data(&webhook), reply.changed, message, ("Secret", reply.secret))
}

fn data(webhook: &Webhook) -> Value {
    let status = status(webhook);
    let data = json!({
        "name": webhook.name,
        "tenant": webhook.tenant,
        "url": webhook.url,
        "event": webhook.events,
        "format": webhook.format,
        "username": webhook.username,
        "state": state(webhook),
        "error": status.error,
        "failingSince": time_zoned(status.failing_since),
        "posted": status.posted,
        "lastPost": time_zoned(status.posted_at),
        "waiting": status.waiting,
        "waitingSince": time_zoned(status.waiting_since),
        "skipped": status.skipped,
        "dropped": status.dropped,
        "lastDrop": time_zoned(status.dropped_at),
    });
    with_history(data, webhook.revision.unwrap_or_default())
}

fn status(webhook: &Webhook) -> WebhookStatus {
    webhook.status.clone().unwrap_or_default()
}

fn state(webhook: &Webhook) -> &'static str {
    match (webhook.disabled, status(webhook).failing_since) {
        (true, _) => "disabled",
        (false, 0) => "ok",
        (false, _) => "failing",
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn valid_command_lines_parse() {
        for (line, is_valid) in [
            ("webhook create a --url https://a.example --events bounce,delay --disable", true),
            ("webhook create a", false),
            // An unset variable must not turn a tenant's webhook into one that gets all events.
            ("webhook create a --url https://a.example --tenant=", false),
            ("webhook create a --url https://a.example --format xml", false),
            ("webhook update a --tenant acme", false),
            ("webhook update a --enable --if-version 7", true),
            ("webhook update a --enable --disable", false),
            ("webhook list --tenant=", true),
            ("w yahoo.com", true),
        ] {
            let parsed = Cli::read(["mtactl"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_valid, "{line}: {parsed:?}");
        }
    }
}
