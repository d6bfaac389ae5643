//! What a node needs to serve customers, and the commands and API requests with which they use it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually, mtactl_as};
use convoy_tests::programs::run;
use convoy_tests::signature::{KEY, SELECTOR};
use serde_json::Value;

use crate::{items, string};

/// Writes a sealing key and the API's certificates into `directory`, and returns the node-local
/// directives that use them.
pub(crate) fn node_config(directory: &Path, name_server: SocketAddr) -> Result<String> {
    let (ca, sealing_key) = (TestCa::new("api")?, directory.join("sealing.key"));
    // The DKIM keys in the archived spool are sealed with this key.
    std::fs::write(&sealing_key, format!("{:064x}\n", 1))?;
    std::fs::write(directory.join("ca.pem"), ca.pem())?;
    let certificate = ca.issue(&["127.0.0.1"])?.write(&directory.join("api.pem"))?;
    Ok(format!(
        "name-server {name_server}\nsealing-key-file {}\n<transmissions-api>\n\
         <transmissions-api-listener 127.0.0.1:0>\n tls-certificate {}\n\
         </transmissions-api-listener>\n</transmissions-api>\n",
        sealing_key.display(),
        certificate.display()
    ))
}

/// The DNS record of this process's DKIM key.
pub(crate) fn dkim_record() -> String {
    let pem = KEY.public_key_pem();
    let key: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    format!("v=DKIM1; k=rsa; p={key}")
}

/// Starts a name server on `host` that has [`dkim_record`] in each of these domains.
pub(crate) async fn serve_dkim_record(
    host: IpAddr,
    domains: impl IntoIterator<Item = String>,
) -> Result<SocketAddr> {
    let record = Entry::Text(dkim_record().leak());
    let entry = |domain| (&*format!("{SELECTOR}._domainkey.{domain}").leak(), record.clone());
    dns::serve_on(host, domains.into_iter().map(entry).collect::<HashMap<_, _>>()).await
}

/// The access to a node that has the directives of [`node_config`].
pub(crate) struct Access<'a> {
    pub(crate) node: &'a Node,
    /// The `mtactl` of the node's own version.
    pub(crate) mtactl: PathBuf,
    /// The directory that was given to [`node_config`].
    pub(crate) files: &'a Path,
    /// The command prefix that runs a program in the node's network.
    pub(crate) command_prefix: Vec<String>,
}

impl Access<'_> {
    pub(crate) async fn mtactl(&self, arguments: &[&str]) -> Result<String> {
        mtactl_as(&self.mtactl, &self.node.directory, arguments).await
    }

    /// Runs `mtactl --json` and returns the `data` of its output.
    pub(crate) async fn json(&self, arguments: &[&str]) -> Result<Value> {
        let text = self.mtactl(&[&["--json"], arguments].concat()).await?;
        Ok(serde_json::from_str::<Value>(&text)?["data"].take())
    }

    /// Imports a DKIM key whose record is published.
    pub(crate) async fn import_dkim_key(
        &self,
        tenant: &str,
        domain: &str,
        key: &Path,
    ) -> Result<()> {
        let key = key.display().to_string();
        let import = ["dkim", "import", domain, &key, "--selector", SELECTOR, "--tenant", tenant];
        let said = self.mtactl(&import).await?;
        ensure!(said.contains("which is active"), "{said}");
        Ok(())
    }

    /// Creates an API key and returns its token.
    pub(crate) async fn create_api_key(&self, tenant: &str, name: &str) -> Result<String> {
        let reply = self.json(&["apikey", "create", name, "--tenant", tenant]).await?;
        Ok(string(&reply, "token")?.to_owned())
    }

    /// Posts a request to the transmissions API. Checks the status of the response, and returns its
    /// body.
    pub(crate) async fn post(&self, token: &str, request: &Value, status: u16) -> Result<Value> {
        let address = self.node.api.first().context("the node has no API listener")?;
        let url = format!("https://{address}/api/v1/transmissions");
        let ca = self.files.join("ca.pem").display().to_string();
        let (key, request) = (format!("Authorization: {token}"), request.to_string());
        let output = ["--silent", "--show-error", "--write-out", "\n%{http_code}"];
        let connection = ["--max-time", "60", "--noproxy", "*", "--cacert", &ca];
        let content = ["--header", &key, "--json", &request, &url];
        let prefix: Vec<_> = self.command_prefix.iter().map(String::as_str).collect();
        let command = [&prefix[..], &["curl", "--disable"], &output, &connection, &content];
        let response = run("env", &command.concat()).await?;
        let body = response.strip_suffix(&format!("\n{status}"));
        Ok(serde_json::from_str(body.with_context(|| format!("expected {status}: {response}"))?)?)
    }

    /// The number of bases of shared bodies, which the audit counts as bodies without a message. A
    /// queued message of several chunks adds to the number as well.
    pub(crate) async fn bases(&self) -> Result<u64> {
        let audit = self.json(&["audit"]).await?;
        let count = |partition: &Value| {
            let found = &partition["found"];
            found["bodies"].as_u64()?.checked_sub(found["queuedMessages"].as_u64()?)
        };
        let bases: Option<u64> = items(&audit["partition"]).map(count).sum();
        bases.with_context(|| format!("the bodies are not counted: {audit}"))
    }

    /// Waits until the history of a tenant's job has exactly these outlines.
    pub(super) async fn wait_for_history(
        &self,
        tenant: &str,
        job: &str,
        mut expected: Vec<String>,
    ) -> Result<()> {
        let search = ["history", "--tenant", tenant, "--job", job, "--maxitems", "0"];
        let mut found = Vec::new();
        expected.sort();
        let waited = eventually("the history", async || {
            found = items(&self.json(&search).await.ok()?["recipient"]).map(outline).collect();
            found.sort();
            (found == expected).then_some(())
        });
        let waited = waited.await;
        waited.with_context(|| format!("job {job} of {tenant} has {found:?}, not {expected:?}"))
    }
}

/// A recipient with the types of its events, as in `ann@a.test: accepted bounced(global)`. The
/// parentheses name the suppression list that caused the event.
fn outline(timeline: &Value) -> String {
    let event = |event: &Value| {
        let [kind, reply] = ["type", "reply"].map(|key| event[key].as_str().unwrap_or_default());
        let list =
            reply.split_once("suppression list \"").and_then(|(_, rest)| rest.split_once('"'));
        list.map_or_else(|| kind.to_owned(), |(list, _)| format!("{kind}({list})"))
    };
    let events: Vec<_> = items(&timeline["event"]).map(event).collect();
    format!("{}: {}", timeline["rcpt"].as_str().unwrap_or_default(), events.join(" "))
}
