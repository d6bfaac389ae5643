//! The text of a new node's configuration files.

use std::net::SocketAddr;
use std::path::Path;

use convoy_proto::format::shell_word;

use super::keys::DkimKey;
use super::layout::{CERTIFICATE_FILE, CONFIG_FILE, DKIM_FILE, KEY_FILE, TOKEN_FILE, ZONE_FILE};
use super::new_node::{NewNode, Role, USER};
use super::options::Ports;
use super::web_ports::WebPorts;

pub(super) fn config(node: &NewNode, role: &Role) -> String {
    let own = node_settings(node);
    let rest = match role {
        Role::First { domain, password_hash, .. } => {
            shared_settings(node, domain, password_hash.as_str())
        }
        Role::Joining { member, .. } => join_settings(node, member),
    };
    format!(
        "\
# Written by `mtad init`. `mtad --check-config FILE` validates a configuration, and `man mtad.conf`
# describes every directive.

{own}
{rest}"
    )
}

pub(super) fn dkim(domain: &str, key: &DkimKey) -> String {
    let DkimKey { selector, private, .. } = key;
    format!(
        "\
# The private DKIM key of {domain}. Keep this file secret. The public key is in {ZONE_FILE}.
domain-key-inline {selector} {domain} {private}
"
    )
}

fn node_settings(node: &NewNode) -> String {
    let NewNode { host_name, layout, .. } = node;
    let Ports { smtp, submission, tls, cluster } = node.ports;
    let WebPorts { console, metrics } = node.web;
    let socket = |port| match node.address {
        Some(address) => SocketAddr::new(address, port).to_string(),
        None => format!("0.0.0.0:{port}"),
    };
    // The other nodes reach a listener on a specific address at that address.
    let reached_at =
        node.address.map_or_else(|| format!("{host_name}:{cluster}"), |_| socket(cluster));
    let [smtp, submission, tls, cluster, http] = [smtp, submission, tls, cluster, 80].map(socket);
    let [certificate, key] = [CERTIFICATE_FILE, KEY_FILE].map(|name| quoted(&layout.file(name)));
    let [spool, log, logs, admin_socket] =
        [&layout.spool, &layout.logs.join("mtad.log"), &layout.logs, &layout.socket]
            .map(|path| quoted(path));
    format!(
        "\
# ---- Settings of this node. Apply changes with `mtactl reload`.

host-name {host_name}

# The first two ports offer STARTTLS, and the third uses implicit TLS.
smtp-listener {smtp}
smtp-listener {submission}
smtp-listener {tls} tls=yes

# A self-signed certificate. Replace the files, or enable ACME here and in the shared settings.
smtp-server-tls-certificate {certificate}
smtp-server-tls-key {key}
#acme-listener {http}

# For the other nodes of a cluster. The port is not served until this node is a member of one.
cluster-listener {cluster}
cluster-address {reached_at}

# The web console, and Prometheus metrics at /metrics.
http-mgmt-port {console}
health-listener {metrics}

spool {spool}
log-file {log}
acct-directory {logs}
admin-socket {admin_socket}
"
    )
}

fn join_settings(node: &NewNode, member: &str) -> String {
    let token_file = quoted(&node.layout.file(TOKEN_FILE));
    format!(
        "\
# The node joins at its first start. After that, this line and the file are not needed.
cluster-join {member} {token_file}

# Users, DKIM keys and all other shared settings come from the cluster: see `mtactl config show`.
"
    )
}

fn shared_settings(node: &NewNode, domain: &str, password_hash: &str) -> String {
    let host_name = &node.host_name;
    let path = shell_word(&node.layout.file(CONFIG_FILE).to_string_lossy());
    let submission = submission_settings(password_hash);
    let (delivery, accounting) = (delivery_settings(domain), accounting_settings(domain));
    format!(
        "\
# ---- Shared settings. Apply changes with `mtactl reload` or, after `mtactl cluster init`, with:
#   mtactl config push --shared-part {path}

postmaster postmaster@{domain}
origin-domain {domain}

# Local clients may read the console, in plaintext. If you grant access to other addresses, remove
# the last of these lines.
http-access 127.0.0.1 monitor
http-access ::1 monitor
http-redirect-to-https no

{submission}
{delivery}
# Send no more mail to an address that does not exist. `mtactl suppress` shows and edits the lists.
suppress-hard-bounces yes

{accounting}
# To get a certificate from Let's Encrypt, enable these lines and acme-listener. In a cluster, list
# the names of all nodes.
#acme-host-name {host_name}
#acme-contact postmaster@{domain}
#acme-agree-to-terms yes
"
    )
}

fn submission_settings(password_hash: &str) -> String {
    format!(
        "\
# All clients must start TLS and authenticate, on every port.
<source 0/0>
    allow-starttls yes
    require-starttls-before-auth yes
    require-auth yes
</source>

# Authenticated users may send to any domain. `mtactl user create NAME` adds another user.
<source {{auth}}>
    always-allow-relaying yes
    process-x-virtual-mta yes
    process-x-job yes
</source>

# To set a new secret, replace the hash with the output of `openssl passwd -6`.
<smtp-user {USER}>
    password-hash {password_hash}
</smtp-user>
"
    )
}

fn delivery_settings(domain: &str) -> String {
    format!(
        "\
# Sign mail from {domain} and its subdomains.
include {DKIM_FILE}

# These lines take precedence over the built-in values for the large providers.
<domain *>
    max-smtp-out 20
    retry-after 10m
    bounce-after 4d12h
</domain>
"
    )
}

fn accounting_settings(domain: &str) -> String {
    format!(
        "\
# CSV files in acct-directory: each delivery (d), bounce (b), deferral (t) and remote bounce (rb).
<acct-file acct.csv>
    records d, b, t, rb
    record-fields d *, dlvTlsProtocol, dlvTlsCipher, tenant
    record-fields b *, dlvTlsProtocol, dlvTlsCipher, tenant
    record-fields t *, dlvTlsProtocol, dlvTlsCipher, tenant
    record-fields rb *, tenant
</acct-file>

# Bounce messages go to the mailbox of the envelope sender, through the MX hosts of its domain. To
# record them here instead, send from addresses in bounces.{domain}, point that name's MX
# record at this node, add source=inbound to the first smtp-listener, and enable these lines.
# A tenant with a return-path domain needs the listener and the source, but not the processor.
#<source inbound>
#    require-auth no
#    suppress-local-dsn yes
#</source>
#<bounce-processor>
#    deliver-unmatched-email no
#    <address-list>
#        domain bounces.{domain}
#    </address-list>
#</bounce-processor>
"
    )
}

/// A path as one argument of a directive.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        return text.into_owned();
    }
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
}
