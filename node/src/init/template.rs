//! The text of a new node's configuration files.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use convoy_config::source::quoted;
use convoy_config::split::CLUSTER_FILE;
use convoy_proto::format::shell_word;

use super::keys::DkimKey;
use super::layout::{CERTIFICATE_FILE, CONFIG_FILE, DKIM_FILE, KEY_FILE, TOKEN_FILE, ZONE_FILE};
use super::new_node::{NewNode, Role, USER};
use super::options::Ports;

/// What a new node's file has besides the shared settings.
pub(super) struct Own {
    /// The lines of the listeners, if they are a member's.
    pub(super) listeners: Option<String>,
    pub(super) has_certificate: bool,
    pub(super) sealing_key: Option<PathBuf>,
}

const TITLE: &str = "\
# Written by `mtad init`. `mtad --check-config FILE` validates a configuration, and `man mtad.conf`
# describes every directive.

# ---- Settings of this node. Apply changes with `mtactl reload`.
";

pub(super) fn config(node: &NewNode, role: &Role, own: &Own) -> String {
    let (host_name, console) = (&node.host_name, node.web.console);
    let Ports { smtp, submission, tls, .. } = node.ports;
    let [smtp, submission, tls, http] = [smtp, submission, tls, 80].map(|port| socket(node, port));
    let listeners = own.listeners.clone().unwrap_or_else(|| {
        format!(
            "\
# The first two ports offer STARTTLS, and the third uses implicit TLS.
smtp-listener {smtp}
smtp-listener {submission}
smtp-listener {tls} tls=yes
"
        )
    });
    let [certificate, key] =
        [CERTIFICATE_FILE, KEY_FILE].map(|name| quoted(&node.layout.file(name)));
    let certificate = format!(
        "
# A self-signed certificate. Replace the files, or enable ACME here and in the shared settings.
smtp-server-tls-certificate {certificate}
smtp-server-tls-key {key}
#acme-listener {http}
"
    );
    let certificate = if own.has_certificate { &certificate } else { "" };
    let rest = rest(node, role, own.sealing_key.as_deref(), &|_| false);
    format!(
        "{TITLE}
host-name {host_name}

{listeners}{certificate}
# The web console.
http-mgmt-port {console}

{rest}"
    )
}

/// The file of a node that has the `own` settings of an existing server, which `sets` some
/// directives.
pub(super) fn migrated(
    (node, role): (&NewNode, &Role),
    own: &str,
    sealing_key: Option<&Path>,
    sets: &dyn Fn(&str) -> bool,
) -> String {
    let name = (!sets("host-name")).then(|| format!("host-name {}\n", node.host_name));
    format!("{TITLE}\n{}{own}\n{}", name.unwrap_or_default(), rest(node, role, sealing_key, sets))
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

fn socket(node: &NewNode, port: u16) -> SocketAddr {
    SocketAddr::new(node.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port)
}

/// The node's place in a cluster, its paths, and where its shared settings are.
fn rest(
    node: &NewNode,
    role: &Role,
    sealing_key: Option<&Path>,
    sets: &dyn Fn(&str) -> bool,
) -> String {
    let (NewNode { host_name, layout, web, .. }, port) = (node, node.ports.cluster);
    let (listener, mut text) = (socket(node, port), String::new());
    if !sets("cluster-listener") {
        // The other nodes reach a listener on a specific address at that address.
        let address =
            node.address.map_or_else(|| format!("{host_name}:{port}"), |_| listener.to_string());
        text += &format!(
            "\
# For the other nodes of a cluster. The port is not served until this node is a member of one.
cluster-listener {listener}
cluster-address {address}

"
        );
    }
    if !sets("health-listener") {
        text += &format!("# Prometheus metrics at /metrics.\nhealth-listener {}\n\n", web.metrics);
    }
    if let Some(path) = sealing_key {
        text += "# The key that encrypts the cluster's secrets. Keep a copy apart from backups.\n";
        text += &format!("sealing-key-file {}\n\n", quoted(path));
    }
    let [spool, log, logs, admin_socket] =
        [&layout.spool, &layout.logs.join("mtad.log"), layout.accounting(), &layout.socket]
            .map(|path| quoted(path));
    let shared = match role {
        Role::First { domain, password_hash, .. } => {
            shared_settings(node, domain, password_hash.as_str())
        }
        Role::Joining { member, .. } => join_settings(node, member),
        Role::Migrating => format!("{}\ninclude {CLUSTER_FILE}\n", shared_title(node)),
    };
    format!(
        "{text}spool {spool}\nlog-file {log}\nacct-directory {logs}\nadmin-socket {admin_socket}\n\n{shared}"
    )
}

fn shared_title(node: &NewNode) -> String {
    let path = shell_word(&node.layout.file(CONFIG_FILE).to_string_lossy());
    format!(
        "\
# ---- Shared settings. Apply changes with `mtactl reload` or, after `mtactl cluster init`, with:
#   mtactl config push --shared-part {path}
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
    let title = shared_title(node);
    let submission = submission_settings(password_hash);
    let (delivery, accounting) = (delivery_settings(domain), accounting_settings(domain));
    format!(
        "{title}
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
