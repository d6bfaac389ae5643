//! The `dkim` commands that create, import, rotate, list, verify and delete replicated keys.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use convoy_proto::idn;
use convoy_proto::objects::signing_keys_client::SigningKeysClient;
use convoy_proto::objects::{
    CreateDkimKeyRequest, DkimKey, DkimKeyReply, DkimKeyState, GetRequest, ImportDkimKeyRequest,
    ListRequest, NameRequest,
};
use convoy_text::zone_line;
use serde_json::{Value, json};

use super::CommandStatus;
use crate::client::Connection;
use crate::error::Error;
use crate::format::{or_dash, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::listing;

type Client = SigningKeysClient<Connection>;

/// The maximum size of a key file or password file.
const FILE_BYTES_MAX: u64 = 256 * 1024;
/// How many keys one call lists.
const PAGE_SIZE: u32 = 1000;

/// The subcommands of `dkim` for replicated keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Generate a key for all nodes, and print its DNS record
    ///
    /// The key is used once its record is published. Every node needs the same sealing-key-file.
    #[command(after_help = "Examples:\n  mtactl dkim create example.com --tenant acme\n  mtactl \
                            dkim create example.com --selector ed1 --algorithm ed25519")]
    Create(NewKey),
    /// Store an existing key for all nodes
    ///
    /// The key is used at once if its DNS record is already published.
    #[command(after_help = "Examples:\n  mtactl dkim import example.com s2026.pem --selector \
                            s2026 --tenant acme")]
    Import(Import),
    /// Generate a key that replaces a domain's active key
    ///
    /// The old key signs until the new key's DNS record is published. The new key has the old
    /// one's algorithm and size, unless they are given.
    #[command(after_help = "Examples:\n  mtactl dkim rotate example.com --tenant acme")]
    Rotate(NewKey),
    /// List the replicated keys
    #[command(after_help = "Examples:\n  mtactl dkim list\n  mtactl dkim list --tenant acme\n  \
                            mtactl --json dkim list example.com")]
    List {
        /// Only the keys of this domain
        domain: Option<String>,
        /// Only the keys of this tenant; '' selects the keys without a tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Look up a key's DNS record now, and activate a pending key if it matches
    ///
    /// The command fails if the record is missing or wrong. An active key stays active.
    #[command(after_help = "Examples:\n  mtactl dkim verify example.com/s2026")]
    Verify {
        /// The key, as `dkim list` names it
        #[arg(value_name = "DOMAIN/SELECTOR")]
        key: String,
    },
    /// Delete a key; it signs no more mail and cannot be recovered
    #[command(after_help = "Examples:\n  mtactl dkim delete example.com/s2025")]
    Delete {
        /// The key, as `dkim list` names it
        #[arg(value_name = "DOMAIN/SELECTOR")]
        key: String,
    },
}

/// Options of `dkim create` and `dkim rotate`.
#[derive(Args, Debug)]
pub(crate) struct NewKey {
    /// Domain of the From address; the key also signs for its subdomains
    domain: String,
    /// Tenant whose mail the key signs; without it, the key is for mail that has no tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Selector of the new key; a random one by default
    #[arg(long, value_name = "NAME")]
    selector: Option<String>,
    /// rsa or ed25519; `create` uses rsa by default
    #[arg(long, value_name = "NAME")]
    algorithm: Option<String>,
    /// Size of an RSA key: 2048, 3072 or 4096; `create` uses 2048 by default
    #[arg(long, value_name = "N")]
    bits: Option<u32>,
}

/// Options of `dkim import`.
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// Domain of the From address; the key also signs for its subdomains
    domain: String,
    /// File with the private key, as PEM, DER or Base64; - for standard input
    file: PathBuf,
    /// Selector under which the key is published
    #[arg(long, value_name = "NAME")]
    selector: String,
    /// Tenant whose mail the key signs; without it, the key is for mail that has no tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// File whose first line is the password of an encrypted key; - for standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

pub(super) async fn run(
    connection: Connection,
    output: &Output,
    command: &KeyCommand,
) -> CommandStatus {
    let mut client = Client::new(connection);
    let named = |key: &String| NameRequest { name: key.clone(), expected_version: None };
    let answer = match command {
        KeyCommand::Create(key) => render(client.create(key.request()).await?.get_ref(), "Created"),
        KeyCommand::Rotate(key) => render(client.rotate(key.request()).await?.get_ref(), "Created"),
        KeyCommand::Import(key) => {
            render(client.import(key.request()?).await?.get_ref(), "Imported")
        }
        KeyCommand::List { domain, tenant } => {
            render_list(&list(client, domain.as_deref(), tenant.clone()).await?)
        }
        KeyCommand::Verify { key } => {
            let reply = client.verify(named(key)).await?.into_inner();
            let answer = render(&reply, "Verified");
            if !reply.dns_problem.is_empty() {
                return Err(output.fail_with(&answer, &not_verified(&reply)));
            }
            answer
        }
        KeyCommand::Delete { key } => {
            let reply = client.get(GetRequest { name: key.clone() }).await?.into_inner();
            let old = reply.key.unwrap_or_default();
            let owned = list(client.clone(), None, Some(old.tenant.clone())).await?;
            client.delete(named(key)).await?;
            deleted(&old, &owned)
        }
    };
    Ok(output.answer(&answer)?)
}

impl NewKey {
    fn request(&self) -> CreateDkimKeyRequest {
        CreateDkimKeyRequest {
            tenant: self.tenant.clone().unwrap_or_default(),
            domain: self.domain.clone(),
            selector: self.selector.clone().unwrap_or_default(),
            algorithm: self.algorithm.clone().unwrap_or_default(),
            bits: self.bits.unwrap_or_default(),
        }
    }
}

impl Import {
    fn request(&self) -> Result<ImportDkimKeyRequest, Error> {
        let private_key = read(&self.file)?.into();
        let file = self.password_file.as_deref().map(read).transpose()?.unwrap_or_default();
        let text = String::from_utf8_lossy(&file);
        let password = text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default();
        Ok(ImportDkimKeyRequest {
            tenant: self.tenant.clone().unwrap_or_default(),
            domain: self.domain.clone(),
            selector: self.selector.clone(),
            private_key,
            password: password.to_owned(),
        })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let failed = |error: io::Error| Error::file(path, error);
    let source: Box<dyn io::Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(failed)?),
    };
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)? as u64
        > FILE_BYTES_MAX
    {
        let most = FILE_BYTES_MAX >> 10;
        return Err(failed(io::Error::other(format!("the file is larger than {most} KiB"))));
    }
    Ok(bytes)
}

/// Reads all pages. The keys of a domain are adjacent, because their names begin with it.
async fn list(
    mut client: Client,
    domain: Option<&str>,
    tenant: Option<String>,
) -> Result<Vec<DkimKey>, Error> {
    let prefix = domain.map(|domain| idn::to_ascii(domain.trim_end_matches('.')) + "/");
    let (prefix, mut keys) = (prefix.unwrap_or_default(), Vec::new());
    let mut request = ListRequest {
        tenant,
        start_after: prefix.clone(),
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    loop {
        let page = client.list(request.clone()).await?.into_inner();
        let is_past = page.keys.last().is_some_and(|key| !key.name.starts_with(&prefix));
        keys.extend(page.keys.into_iter().filter(|key| key.name.starts_with(&prefix)));
        if page.next_page_token.is_empty() || is_past {
            return Ok(keys);
        }
        request.page_token = page.next_page_token;
    }
}

/// Shows a key's state, and the record to publish if the DNS does not have it.
fn render(reply: &DkimKeyReply, done: &str) -> CommandOutput {
    let key = reply.key.clone().unwrap_or_default();
    let DkimKey { name, domain, replaces, .. } = &key;
    let mut message = match reply.changed {
        true => format!("{done} the DKIM key {name}, which is {}.", state(&key)),
        false => format!("Nothing was changed: the DKIM key {name} is {}.", state(&key)),
    };
    let mut text = String::new();
    if !reply.dns_problem.is_empty() {
        text = format!("{}\n\n", zone_line(&record_name(&key), &key.dns_record));
        message += &format!("\nDNS: {}. Publish the record above.", plain(&reply.dns_problem));
    }
    if key.state() == DkimKeyState::Pending {
        message += &format!(
            "\nThe key is used once Convoy finds its record; to look now: mtactl dkim verify {name}"
        );
        if !replaces.is_empty() {
            message += &format!("\nUntil then, {domain}/{replaces} signs.");
        }
    }
    if reply.changed && key.tenant.is_empty() {
        message +=
            "\nThe key has no tenant, so it signs only where dkim-sign asks for a signature.";
    }
    let mut data =
        json!({"key": data(&key), "changed": reply.changed, "dnsProblem": reply.dns_problem});
    if !reply.warning.is_empty() {
        message += &format!("\nWarning: {}.", plain(&reply.warning));
        data["warning"] = json!(reply.warning);
    }
    CommandOutput { text, data, message }
}

/// The error for a record that is missing or wrong. It replaces the message of [`render`].
fn not_verified(reply: &DkimKeyReply) -> String {
    let key = reply.key.clone().unwrap_or_default();
    format!(
        "the DKIM key {}, which is {}, does not verify: {}. Publish the record of {}.",
        key.name,
        state(&key),
        plain(&reply.dns_problem),
        record_name(&key)
    )
}

/// Reports a deletion, with a warning if none of `owned`, the keys of the same tenant, takes over.
fn deleted(old: &DkimKey, owned: &[DkimKey]) -> CommandOutput {
    let DkimKey { name, domain, tenant, .. } = old;
    let is_active = |key: &DkimKey| key.state() == DkimKeyState::Active;
    let takes_over = |key: &DkimKey| {
        let below = domain.strip_suffix(key.domain.as_str());
        let covers = below.is_some_and(|below| below.is_empty() || below.ends_with('.'));
        covers && is_active(key) && key.name != *name
    };
    let mut message = format!("Deleted the DKIM key {name}.");
    if is_active(old) && !owned.iter().any(takes_over) {
        let (whose, unless) = match tenant.as_str() {
            "" => ("without a tenant".to_owned(), " unless a domain-key matches"),
            tenant => (format!("of the tenant {tenant}"), ""),
        };
        message += &format!(
            "\nWarning: it was the last active key for {domain}. Mail {whose} from that domain is \
             now sent unsigned{unless}, or deferred under dkim-hold-unsigned."
        );
    }
    CommandOutput::message(message)
}

fn render_list(keys: &[DkimKey]) -> CommandOutput {
    let data = json!({"key": keys.iter().map(data).collect::<Vec<_>>()});
    let headings = ["key", "tenant", "type", "state", "created", "replaces"];
    let row = |key: &DkimKey| {
        [
            key.name.clone(),
            or_dash(&key.tenant),
            format!("{}, {} bits", key.algorithm, key.bits),
            state(key).to_owned(),
            time(key.revision.unwrap_or_default().created_at),
            or_dash(&key.replaces),
        ]
    };
    CommandOutput::data(listing(headings, keys.iter().map(row), "No replicated DKIM keys."), data)
}

fn state(key: &DkimKey) -> &'static str {
    match key.state() {
        DkimKeyState::Pending => "pending",
        DkimKeyState::Active => "active",
        DkimKeyState::Retired => "retired",
        DkimKeyState::Unspecified => "unknown",
    }
}

fn record_name(key: &DkimKey) -> String {
    format!("{}._domainkey.{}", key.selector, key.domain)
}

fn data(key: &DkimKey) -> Value {
    let revision = key.revision.unwrap_or_default();
    json!({
        "name": key.name,
        "tenant": key.tenant,
        "domain": key.domain,
        "selector": key.selector,
        "algorithm": key.algorithm,
        "bits": key.bits,
        "state": state(key),
        "recordName": record_name(key),
        "record": key.dns_record,
        "replaces": key.replaces,
        "sealedWith": key.sealed_with,
        "created": time_zoned(revision.created_at),
        "verified": key.verified_at.map(time_zoned).unwrap_or_default(),
        "version": revision.version,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use crate::output::to_text;

    fn key() -> DkimKey {
        DkimKey {
            name: "a.example/new".into(),
            tenant: "acme".into(),
            domain: "a.example".into(),
            selector: "new".into(),
            algorithm: "rsa".into(),
            bits: 2048,
            dns_record: "v=DKIM1; p=AAAA".into(),
            state: DkimKeyState::Pending.into(),
            replaces: "old".into(),
            ..DkimKey::default()
        }
    }

    #[test]
    fn a_pending_key_is_shown_with_its_record_and_the_next_step() {
        let dns_problem = "there is no such record".to_owned();
        let reply =
            DkimKeyReply { key: Some(key()), changed: true, dns_problem, warning: String::new() };
        let expected = "\
new._domainkey.a.example. IN TXT ( \"v=DKIM1; p=AAAA\" )

Created the DKIM key a.example/new, which is pending.
DNS: there is no such record. Publish the record above.
The key is used once Convoy finds its record; to look now: mtactl dkim verify a.example/new
Until then, a.example/old signs.
";
        assert_eq!(to_text(&render(&reply, "Created")), expected);
    }

    #[test]
    fn an_unchanged_key_is_reported_as_such() {
        let key = DkimKey { state: DkimKeyState::Active.into(), ..key() };
        let reply = DkimKeyReply { key: Some(key.clone()), ..DkimKeyReply::default() };
        let expected = "Nothing was changed: the DKIM key a.example/new is active.\n";
        assert_eq!(to_text(&render(&reply, "Verified")), expected);
        let list = render_list(&[key]);
        assert!(list.text.contains("a.example/new  acme    rsa, 2048 bits  active"), "{list:?}");
        assert_eq!(list.data["key"][0]["recordName"], "new._domainkey.a.example");
    }

    #[test]
    fn a_failed_verification_gives_its_reason() {
        let dns_problem = "there is no such record".to_owned();
        assert_eq!(
            not_verified(&DkimKeyReply {
                key: Some(key()),
                dns_problem,
                ..DkimKeyReply::default()
            }),
            "the DKIM key a.example/new, which is pending, does not verify: there is no such \
             record. Publish the record of new._domainkey.a.example."
        );
    }

    #[test]
    fn deleting_the_last_active_key_of_a_domain_gives_a_warning() {
        use DkimKeyState::{Active, Pending, Retired};
        let named = |domain: &str, selector: &str, state: DkimKeyState| DkimKey {
            name: format!("{domain}/{selector}"),
            domain: domain.into(),
            state: state.into(),
            ..key()
        };
        for (state, other, warns) in [
            (Active, named("news.a.example", "s", Pending), true),
            (Active, named("s.a.example", "s", Active), true),
            (Active, named("eu.news.a.example", "s", Active), true),
            (Active, named("news.a.example", "s", Active), false),
            (Active, named("a.example", "s", Active), false),
            (Retired, named("b.example", "s", Active), false),
        ] {
            let old = named("news.a.example", "old", state);
            let message = deleted(&old, &[old.clone(), other]).message;
            let warning = "Mail of the tenant acme from that domain is now sent unsigned";
            assert_eq!(message.contains(warning), warns, "{message}");
        }
    }

    #[test]
    fn the_abbreviations_of_dkim_check_keep_their_meaning() {
        let parsed = |line: &str| format!("{:?}", Cli::read(line.split(' ')).unwrap());
        for line in ["mtactl dk c a.example --v x", "mtactl dkim ch a.example --vm x"] {
            assert_eq!(parsed(line), parsed("mtactl dkim check a.example --vmta x"));
        }
        assert_eq!(parsed("mtactl dkim cr a.example"), parsed("mtactl dkim create a.example"));
    }
}
