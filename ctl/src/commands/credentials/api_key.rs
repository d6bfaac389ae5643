//! The `apikey` commands, which manage replicated API keys.

use clap::{Args, Subcommand, ValueEnum};
use convoy_proto::objects::{
    ApiKey, ApiKeyReply, CreateApiKeyRequest, GetRequest, Scope as KeyScope,
};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::{Client, List, Named, change_output, details, with_history};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{or_dash, parse_duration, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::listing;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl apikey create acme-shop --tenant acme
  mtactl apikey list --tenant acme
  mtactl apikey revoke acme-shop

These keys are stored in the cluster. Keys in the configuration are not listed or changed.";

const CREATE_EXAMPLES: &str = "Examples:
  mtactl apikey create acme-shop --tenant acme --scope send,suppress,read,webhooks
  mtactl apikey create dashboard --scope monitor --expires 90d

The token is printed once. Only its hash is stored.";

/// Subcommands of `apikey`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an API key and print its token
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// List API keys
    #[command(after_help = "Examples:\n  mtactl apikey list\n  mtactl apikey list --tenant acme")]
    List(List),
    /// Show an API key, without its token
    #[command(after_help = "Examples:\n  mtactl apikey show acme-shop")]
    Show {
        /// Name of the key
        name: String,
    },
    /// Make an API key permanently unusable, but keep it in the list
    #[command(after_help = "Examples:\n  mtactl apikey revoke acme-shop")]
    Revoke(Named),
    /// Delete an API key
    #[command(after_help = "Examples:\n  mtactl apikey delete acme-shop")]
    Delete(Named),
}

/// Options of `apikey create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Name of the key, unique among all tenants
    name: String,
    /// Tenant that the key belongs to; such a key cannot have the scopes monitor, operator or admin
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// What the key may do; several are separated by commas
    #[arg(long, value_delimiter = ',', default_value = "send")]
    scope: Vec<Scope>,
    /// When the key expires: after a duration such as 90d, or at a date such as 2030-01-31
    #[arg(long, value_name = "TIME", value_parser = expiry)]
    expires: Option<u64>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scope {
    Send,
    Suppress,
    Read,
    Webhooks,
    Control,
    Dkim,
    Monitor,
    Operator,
    Admin,
}

impl Scope {
    fn number(self) -> i32 {
        i32::from(match self {
            Self::Send => KeyScope::Send,
            Self::Suppress => KeyScope::Suppress,
            Self::Read => KeyScope::Read,
            Self::Webhooks => KeyScope::Webhooks,
            Self::Control => KeyScope::Control,
            Self::Dkim => KeyScope::Dkim,
            Self::Monitor => KeyScope::Monitor,
            Self::Operator => KeyScope::Operator,
            Self::Admin => KeyScope::Admin,
        })
    }
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Command) -> CommandStatus {
    let mut client = Client::new(connection);
    let answer = match what {
        Command::Create(options) => {
            let request = CreateApiKeyRequest {
                name: options.name.clone(),
                tenant: options.tenant.clone().unwrap_or_default(),
                scopes: options.scope.iter().map(|scope| scope.number()).collect(),
                expires_at: options.expires,
            };
            changed(client.create_api_key(request).await?.into_inner(), "Created")
        }
        Command::List(options) => list(client, options).await?,
        Command::Show { name } => {
            let reply = client.get_api_key(GetRequest { name: name.clone() }).await?.into_inner();
            shown(&reply.key.unwrap_or_default())
        }
        Command::Revoke(key) => {
            changed(client.revoke_api_key(key.request()).await?.into_inner(), "Revoked")
        }
        Command::Delete(key) => {
            client.delete_api_key(key.request()).await?;
            CommandOutput::message(format!("Deleted API key {}.", key.name))
        }
    };
    Ok(output.answer(&answer)?)
}

/// Parses a duration from now, a local date and time, or a time with an offset, into milliseconds
/// since 1970. A bare number is refused, because it could be a year, days or a timestamp.
fn expiry(text: &str) -> Result<u64, String> {
    let duration = Some(text).filter(|text| text.ends_with(char::is_alphabetic));
    let after = || Timestamp::now().checked_add(parse_duration(duration?).ok()?).ok();
    let local = || TimeZone::system().to_timestamp(text.parse::<DateTime>().ok()?).ok();
    let at = text.parse::<Timestamp>().ok().or_else(local).or_else(after);
    at.and_then(|at| u64::try_from(at.as_millisecond()).ok()).ok_or_else(|| {
        "write a duration such as 90d, or a date: 2030-01-31, '2030-01-31 14:30'".to_owned()
    })
}

async fn list(mut client: Client, options: &List) -> Result<CommandOutput, Error> {
    let (mut keys, mut token) = (Vec::new(), String::new());
    loop {
        let page = client.list_api_keys(options.request(token)).await?.into_inner();
        keys.extend(page.keys);
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(listed(&keys));
        }
    }
}

fn listed(keys: &[ApiKey]) -> CommandOutput {
    let data = json!({"key": keys.iter().map(data).collect::<Vec<_>>()});
    let headings = ["key", "tenant", "scopes", "prefix", "state", "expires"];
    let rows = keys.iter().map(|key| fields(key).map(|(_, value)| value));
    CommandOutput::data(listing(headings, rows, "No API keys."), data)
}

fn shown(key: &ApiKey) -> CommandOutput {
    CommandOutput::data(details(&fields(key), key.revision.unwrap_or_default()), data(key))
}

fn fields(key: &ApiKey) -> [(&'static str, String); 6] {
    [
        ("API key", key.name.clone()),
        ("Tenant", or_dash(&key.tenant)),
        ("Scopes", scopes(key).join(",")),
        ("Prefix", key.prefix.clone()),
        ("State", state(key).to_owned()),
        ("Expires", key.expires_at.map_or_else(|| "never".to_owned(), time)),
    ]
}

fn changed(reply: ApiKeyReply, verb: &str) -> CommandOutput {
    let key = reply.key.unwrap_or_default();
    let message = match reply.changed {
        true => format!("{verb} API key {}.", key.name),
        false => format!("Nothing was changed: API key {} is already revoked.", key.name),
    };
    change_output(data(&key), reply.changed, message, ("Token", reply.token))
}

fn data(key: &ApiKey) -> Value {
    let data = json!({
        "name": key.name,
        "tenant": key.tenant,
        "scope": scopes(key),
        "prefix": key.prefix,
        "state": state(key),
        "expires": time_zoned(key.expires_at.unwrap_or(0)),
    });
    with_history(data, key.revision.unwrap_or_default())
}

fn scopes(key: &ApiKey) -> Vec<String> {
    key.scopes().map(KeyScope::name).collect()
}

fn state(key: &ApiKey) -> &'static str {
    let now = Timestamp::now().as_millisecond().unsigned_abs();
    match key.expires_at {
        _ if key.revoked => "revoked",
        Some(end) if end <= now => "expired",
        Some(_) | None => "active",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_a_duration_or_a_date() {
        assert_eq!(expiry("2030-01-31T00:00:00Z"), Ok(1_896_048_000_000));
        assert_eq!(expiry("2030-01-31 01:00").unwrap() - expiry("2030-01-31").unwrap(), 3_600_000);
        assert!(expiry("90d").unwrap() > expiry("89d").unwrap());
        assert!(["2030", "soon", "1960-01-01", "9999999d"].iter().all(|it| expiry(it).is_err()));
    }

    #[test]
    fn the_list_shows_scopes_and_state() {
        let scopes = vec![Scope::Send.number(), Scope::Suppress.number()];
        let key = ApiKey { name: "k".to_owned(), scopes, expires_at: Some(1), ..ApiKey::default() };
        let answer = listed(&[key]);
        assert!(answer.text.contains("send,suppress") && answer.text.contains("expired"));
        assert_eq!(answer.data["key"][0]["scope"], json!(["send", "suppress"]));
    }
}
