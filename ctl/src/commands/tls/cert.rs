//! The `cert show` and `cert reload` commands.

use std::fmt::Write as _;

use clap::Subcommand;
use convoy_proto::admin::{
    AcmeStatus, CertNode, CertReloadReply, CertReloadRequest, CertReloaded, CertShowReply,
    CertShowRequest, Certificate, CertificateLink,
};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{plain, time, time_zoned};
use crate::missing;
use crate::output::{CommandOutput, Output};

/// Subcommands of `cert`.
#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Show the certificates in use on every node: chain, names, expiry, where they are used
    #[command(after_help = SHOW_EXAMPLES)]
    Show,
    /// Reload certificate files on every node; a node that finds an error keeps its old
    /// certificates
    #[command(after_help = RELOAD_EXAMPLES)]
    Reload,
}

const SHOW_EXAMPLES: &str = "Examples:
  mtactl cert show
  mtactl --local cert show
  mtactl --json cert show | jq '.data.node[].certificate[] | {file, daysLeft}'

If a node could not load the current files, the error is shown below its certificates. With
acme-host-name, each node also shows the next ACME order and why the last one failed.";

const RELOAD_EXAMPLES: &str = "Examples:
  mtactl cert reload
  mtactl --local cert reload

Changed files are reloaded within seconds even without this command. Open sessions are not
affected. The exit code is 1 if a node keeps its old certificates. If the last ACME order failed,
the cluster tries it again at once. Otherwise it asks the CA whether to renew early.";

const DAY_MS: i64 = 86_400_000;

pub(crate) async fn run(client: Client, output: &Output, what: Cert) -> CommandStatus {
    match what {
        Cert::Show => show(client, output).await,
        Cert::Reload => reload(client, output).await,
    }
}

async fn show(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.cert_show(CertShowRequest {}).await?.into_inner();
    Ok(output.answer(&render_show(&reply))?)
}

fn render_show(reply: &CertShowReply) -> CommandOutput {
    let mut text: String = reply.nodes.iter().map(node_text).collect();
    text.push_str(&missing::text(&reply.missing));
    let nodes: Vec<Value> = reply.nodes.iter().map(node_data).collect();
    let missing = missing::data(&reply.missing);
    CommandOutput::data(text, json!({"node": nodes, "missing": missing}))
}

/// Appends an indented line with a label and a value. Errors are ignored because writing to a
/// `String` cannot fail.
macro_rules! line {
    ($text:expr, $name:expr, $($arg:tt)*) => {{
        let _ = write!($text, "    {:<12} ", $name);
        let _ = writeln!($text, $($arg)*);
    }};
}

fn node_text(node: &CertNode) -> String {
    let mut text = format!("n{} {}\n", node.node, plain(&node.host_name));
    if node.certificates.is_empty() {
        text.push_str("  no certificate is in use\n");
    }
    for certificate in &node.certificates {
        certificate_text(&mut text, certificate, node.now_ms);
    }
    if let Some(acme) = &node.acme {
        acme_text(&mut text, acme, node.now_ms);
    }
    if !node.refused.is_empty() {
        let (at, why) = (time(node.refused_ms), plain(&node.refused));
        let _ = writeln!(text, "  reload failed at {at}, keeping the old certificates: {why}");
    }
    text
}

fn certificate_text(text: &mut String, certificate: &Certificate, now_ms: u64) {
    let file =
        if certificate.file.is_empty() { "issued by the cluster" } else { &certificate.file };
    let _ = writeln!(text, "  {}", plain(file));
    line!(text, "used by", "{}", plain(&certificate.uses.join(", ")));
    if let Some(leaf) = &certificate.leaf {
        line!(text, "subject", "{}", plain(&leaf.subject));
        let names = certificate.names.join(", ");
        line!(
            text,
            "names",
            "{}",
            if names.is_empty() { "none".to_owned() } else { plain(&names) }
        );
        line!(text, "key", "{}", certificate.key);
        let (until, left) = (time(leaf.until_ms), left(leaf, now_ms));
        line!(text, "expires", "{until} ({left})");
        line!(text, "serial", "{}", leaf.serial);
        line!(text, "sha256", "{}", leaf.fingerprint);
        line!(text, "issuer", "{}", plain(&leaf.issuer));
    }
    for issuer in &certificate.issuers {
        let until = time(issuer.until_ms);
        line!(text, "chain", "{} until {until}", plain(&issuer.subject));
    }
    for warning in &certificate.warnings {
        line!(text, "warning", "{}", plain(warning));
    }
}

fn acme_text(text: &mut String, acme: &AcmeStatus, now_ms: u64) {
    let _ = writeln!(text, "  ACME orders at {}", plain(&acme.directory));
    line!(text, "names", "{}", plain(&acme.names.join(", ")));
    let issued = if acme.issued_ms == 0 { "not yet".to_owned() } else { time(acme.issued_ms) };
    line!(text, "issued", "{issued}");
    if acme.ordering_node != 0 {
        let (node, since) = (acme.ordering_node, time(acme.ordering_since_ms));
        line!(text, "ordering", "attempt {} began on n{node} at {since}", acme.attempts);
    }
    let next =
        if acme.next_order_ms <= now_ms { "due".to_owned() } else { time(acme.next_order_ms) };
    let is_renewal = acme.attempts == 0 && acme.issued_ms != 0;
    line!(text, if is_renewal { "next renewal" } else { "next attempt" }, "{next}");
    if !acme.last_error.is_empty() {
        line!(text, "last error", "{}: {}", time(acme.last_error_ms), plain(&acme.last_error));
    }
    for warning in &acme.warnings {
        line!(text, "warning", "{}", plain(warning));
    }
}

fn acme_data(acme: &AcmeStatus) -> Value {
    json!({"directory": acme.directory, "names": acme.names, "issued": time_zoned(acme.issued_ms),
           "nextOrder": time_zoned(acme.next_order_ms), "attempts": acme.attempts,
           "orderingNode": acme.ordering_node, "orderingSince": time_zoned(acme.ordering_since_ms),
           "lastError": acme.last_error, "lastErrorAt": time_zoned(acme.last_error_ms),
           "warning": acme.warnings})
}

/// Whole days until the certificate expires, rounded down. Negative once it has expired.
fn days_left(link: &CertificateLink, now_ms: u64) -> i64 {
    let ms = |at: u64| i64::try_from(at).unwrap_or(i64::MAX);
    (ms(link.until_ms) - ms(now_ms)).div_euclid(DAY_MS)
}

fn left(link: &CertificateLink, now_ms: u64) -> String {
    match days_left(link, now_ms) {
        days if days < 0 => "expired".to_owned(),
        0 => "less than a day left".to_owned(),
        1 => "1 day left".to_owned(),
        days => format!("{days} days left"),
    }
}

fn node_data(node: &CertNode) -> Value {
    let certificates: Vec<Value> =
        node.certificates.iter().map(|one| certificate_data(one, node.now_ms)).collect();
    let mut data = json!({"node": node.node, "hostName": node.host_name,
           "certificate": certificates, "loaded": time_zoned(node.loaded_ms),
           "refused": node.refused, "refusedAt": time_zoned(node.refused_ms)});
    if let Some(acme) = &node.acme {
        data["acme"] = acme_data(acme);
    }
    data
}

fn certificate_data(certificate: &Certificate, now_ms: u64) -> Value {
    let days = certificate.leaf.as_ref().map(|leaf| days_left(leaf, now_ms));
    json!({"file": certificate.file, "uses": certificate.uses, "names": certificate.names,
           "key": certificate.key, "daysLeft": days,
           "leaf": certificate.leaf.as_ref().map(link_data),
           "chain": certificate.issuers.iter().map(link_data).collect::<Vec<_>>(),
           "warning": certificate.warnings})
}

fn link_data(link: &CertificateLink) -> Value {
    json!({"subject": link.subject, "issuer": link.issuer, "serial": link.serial,
           "sha256": link.fingerprint, "from": time_zoned(link.from_ms),
           "until": time_zoned(link.until_ms)})
}

async fn reload(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.cert_reload(CertReloadRequest {}).await?.into_inner();
    let refused = reply.nodes.iter().any(|node| !node.refused.is_empty());
    let answer = render_reload(&reply);
    if refused {
        return Err(output.fail_with(&answer, "Some certificates could not be loaded."));
    }
    output.change(answer, &reply.missing)
}

fn render_reload(reply: &CertReloadReply) -> CommandOutput {
    let text = |node: &CertReloaded| {
        let result = match node.refused.as_str() {
            "" => "in use".to_owned(),
            why => format!("keeping the old certificates: {}", plain(why)),
        };
        let mut text = format!("n{}: {result}\n", node.node);
        for warning in &node.warnings {
            let _ = writeln!(text, "n{}: warning: {}", node.node, plain(warning));
        }
        text
    };
    let data = |node: &CertReloaded| json!({"node": node.node, "refused": node.refused, "warning": node.warnings});
    let nodes: Vec<Value> = reply.nodes.iter().map(data).collect();
    CommandOutput {
        text: reply.nodes.iter().map(text).collect(),
        data: json!({"node": nodes, "missing": missing::data(&reply.missing)}),
        message: "Certificates reloaded.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn certificates_are_shown_with_chain_and_days_left() {
        let link = |subject: &str, days: u64| CertificateLink {
            subject: subject.to_owned(),
            issuer: "/CN=issuer".to_owned(),
            serial: "07".to_owned(),
            fingerprint: "AA:BB".to_owned(),
            from_ms: 0,
            until_ms: days * 86_400_000 + 3_600_000,
        };
        let certificate = Certificate {
            file: "/etc/convoy/mail.pem".to_owned(),
            uses: vec!["smtp 0.0.0.0:25".to_owned(), "smtp 0.0.0.0:465".to_owned()],
            leaf: Some(link("/CN=mx", 40)),
            names: vec!["mx.example".to_owned()],
            key: "ECDSA P-256".to_owned(),
            issuers: vec![link("/CN=middle", 400)],
            warnings: vec!["the certificate is not for mx2.example".to_owned()],
        };
        let node = CertNode {
            node: 2,
            host_name: "mx2.example".to_owned(),
            now_ms: 86_400_000,
            certificates: vec![certificate],
            refused: "mail.pem: damaged".to_owned(),
            ..CertNode::default()
        };
        let reply = CertShowReply { nodes: vec![node], missing: Vec::new() };
        let answer = render_show(&reply);
        let text = to_text(&answer);
        for part in [
            "n2 mx2.example\n  /etc/convoy/mail.pem\n",
            "    used by      smtp 0.0.0.0:25, smtp 0.0.0.0:465\n",
            "(39 days left)\n",
            "    chain        /CN=middle until ",
            "    warning      the certificate is not for mx2.example\n",
            "keeping the old certificates: mail.pem: damaged\n",
        ] {
            assert!(text.contains(part), "no {part:?} in\n{text}");
        }
        assert_eq!(answer.data["node"][0]["certificate"][0]["daysLeft"], 39);
        assert_eq!(left(&link("", 0), 86_400_000), "expired");
        assert_eq!(left(&link("", 1), 86_400_000), "less than a day left");
    }

    #[test]
    fn a_failed_reload_is_shown_with_its_reason() {
        let node = |node: u64, refused: &str| CertReloaded {
            node,
            refused: refused.to_owned(),
            warnings: Vec::new(),
        };
        let reply = CertReloadReply {
            nodes: vec![node(1, ""), node(2, "x.pem: damaged")],
            missing: Vec::new(),
        };
        let text = to_text(&render_reload(&reply));
        assert!(
            text.starts_with("n1: in use\nn2: keeping the old certificates: x.pem: damaged\n"),
            "{text}"
        );
    }
}
