//! Settings for receiving mail: listeners, users and `<source>`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

use super::tls::ServerTls;
use crate::syntax::network;
use crate::syntax::value::Rate;

/// One `smtp-listener`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpListener {
    /// Address and port; an address of all zeros listens on all addresses of its family.
    pub address: SocketAddr,
    /// `source=NAME` or `source NAME`.
    pub source: Option<String>,
    /// `await-slot`, or else `smtp-await-slot`: whether clients wait when no connection slot is
    /// free.
    pub awaits_slot: bool,
    /// `tls=yes` or `immediate-tls yes`.
    pub immediate_tls: bool,
    /// The listener's TLS settings, in which its own directives override the global ones. `None` if
    /// it has no certificate.
    pub tls: Option<ServerTls>,
    /// `proxy-protocol`: only these proxies may connect, and each connection begins with a PROXY
    /// header that identifies the client. `None` if clients connect directly.
    pub proxies: Option<TrustedProxies>,
}

/// `proxy-trusted-source`: the networks of proxies that are trusted to report the client's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(pub(crate) Vec<IpNet>);

impl TrustedProxies {
    /// Whether `address` belongs to a trusted proxy.
    #[must_use]
    pub fn hold(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network::network_contains(network, address))
    }
}

/// `<smtp-user>`.
#[derive(Clone, Debug)]
pub struct SmtpUser {
    /// Name as configured.
    pub name: String,
    /// How the user authenticates.
    pub method: UserMethod,
    /// `source NAME`.
    pub source: Option<String>,
}

/// `authentication-method` and its credential.
#[derive(Clone, PartialEq, Eq)]
pub enum UserMethod {
    /// `password`.
    Password(String),
    /// `password-hash`.
    Hash(convoy_secret::password::PasswordHash),
    /// `certificate`: the client must present exactly the certificate in this file.
    Certificate(PathBuf),
}

/// Never prints the password.
impl std::fmt::Debug for UserMethod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password"),
            Self::Hash(_) => f.write_str("Hash"),
            Self::Certificate(path) => f.debug_tuple("Certificate").field(path).finish(),
        }
    }
}

/// `<source-group>`: limits on the combined inbound connections of several sources, per node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceGroup {
    /// The maximum number of connections; `None` means unlimited.
    pub max_smtp_in: Option<u32>,
    /// The number of `total-max-smtp-in` connections that are reserved for this group.
    pub reserved_smtp_in: u32,
}

/// A special value of `default-virtual-mta`. It selects the virtual MTA whose source address is the
/// local address that the client connected to.
pub const BY_SOURCE_IP: &str = "by-smtp-source-ip";

/// Effective `<source>` settings of one client.
#[derive(Clone, Debug)]
pub struct SourceSettings {
    /// Name of the named source that applied, or the most specific network, for logs.
    pub name: String,
    pub always_allow_relaying: bool,
    pub smtp_service: bool,
    pub allow_starttls: bool,
    pub require_starttls_before_auth: bool,
    pub allow_unencrypted_plain_auth: bool,
    pub allow_auth: bool,
    pub require_auth: bool,
    pub max_auth_failure_rate: Option<Rate>,
    /// A name in [`crate::Config::source_groups`].
    pub source_group: Option<String>,
    pub accept_invalid_recipients: bool,
    /// Applies only to clients that may relay or have authenticated.
    pub lenient_smtp_syntax: bool,
    /// Names of `<address-list>` sections.
    pub suppression_lists: Vec<String>,
    pub auto_qualify_domain: bool,
    /// A virtual MTA, a pool, or [`BY_SOURCE_IP`].
    pub default_virtual_mta: Option<String>,
    /// A name in [`crate::Config::pattern_lists`].
    pub pattern_list: Option<String>,
    pub process_x_virtual_mta: bool,
    pub retain_x_virtual_mta: bool,
    pub allow_empty_x_virtual_mta: bool,
    pub reject_invalid_virtual_mta: bool,
    pub process_x_job: bool,
    pub retain_x_job: bool,
    pub jobid_header: Option<String>,
    /// `jobid-prefix`, in which `{auth}` stands for the authenticated user.
    pub jobid_prefix: Option<String>,
    /// `default-tenant`, in lower case like the names of all tenants.
    pub default_tenant: Option<String>,
    /// The names of `<content-filter>` sections, in the order in which they run.
    pub content_filters: Vec<String>,
    pub process_x_envid: bool,
    pub process_x_schedule: bool,
    pub retain_x_schedule: bool,
    pub process_x_dkim_options: bool,
    pub retain_x_dkim_options: bool,
    pub process_x_dkim_key: bool,
    pub retain_x_dkim_key: bool,
    pub add_received_header: bool,
    pub hide_message_source: bool,
    /// The headers to remove: those named by `remove-header`, and those of
    /// `remove-received-headers` and `remove-bcc-headers`.
    pub remove_headers: Vec<String>,
    /// A name in [`crate::Config::rewrite_lists`].
    pub rewrite_list: Option<String>,
    pub add_date_header: AddDate,
    /// `date-header-time delivery`.
    pub dates_when_sent: bool,
    pub add_message_id_header: bool,
    /// `add-x-virtual-mta-header`.
    pub names_vmta: bool,
    pub verp_default: bool,
    /// `bcc`: a complete address.
    pub bcc: Option<String>,
    /// `None` means unlimited.
    pub max_message_size_bytes: Option<u64>,
    pub max_message_hops: u32,
    /// `None` means unlimited.
    pub max_rcpt_per_message: Option<u32>,
    pub too_many_rcpts_fails_message: bool,
    pub allow_chunking: bool,
    pub allow_mailmerge: bool,
    pub allow_smtputf8: bool,
    pub smtp_data_timeout: Duration,
    pub smtp_command_timeout: Duration,
    pub disconnect_on_transient_error: bool,
    pub suppress_local_dsn: bool,
    pub dsn_return_default: DsnReturn,
    pub checks: InboundChecks,
    pub log_connections: bool,
    pub log_commands: bool,
    pub log_data: bool,
    pub log_tls: bool,
}

impl SourceSettings {
    /// The part of `max-bytes-in-flight` that clients with these settings may use. The last quarter
    /// is reserved for clients that may relay, so that untrusted clients cannot use up the whole
    /// limit and block them.
    #[must_use]
    pub const fn share_of(&self, max_bytes_in_flight: u64) -> u64 {
        if self.always_allow_relaying { max_bytes_in_flight } else { max_bytes_in_flight / 4 * 3 }
    }
}

/// The checks that run before inbound mail is accepted. A check that is `None` is disabled and
/// costs nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InboundChecks {
    /// `check-spf-inbound`, or `check-mfrom-inbound`, which never rejects mail.
    pub spf: Option<DnsCheck>,
    /// `check-spf-inbound-max-void-lookups`.
    pub spf_max_voids: u32,
    /// `check-iprev-inbound`.
    pub iprev: Option<DnsCheck>,
    /// `check-dkim-inbound`, which never rejects mail.
    pub dkim: Option<DnsCheck>,
}

/// The options of one inbound check: tracing, and which results cause a rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsCheck {
    /// Whether the check's DNS queries are recorded in the log and in a header.
    pub traces: bool,
    /// `reject-…-check-fail`.
    pub rejects_fail: bool,
    /// `reject-…-check-temperror`.
    pub rejects_temperror: bool,
    /// `reject-…-check-permerror`.
    pub rejects_permerror: bool,
}

impl InboundChecks {
    /// Whether SPF or reverse DNS is checked at the start of a message (MAIL).
    #[must_use]
    pub const fn of_senders(&self) -> bool {
        self.spf.is_some() || self.iprev.is_some()
    }

    /// Whether any check is enabled.
    #[must_use]
    pub const fn any(&self) -> bool {
        self.of_senders() || self.dkim.is_some()
    }
}

/// `add-date-header`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddDate {
    No,
    /// Add the header if it is missing.
    Yes,
    /// Add the header, replacing any existing one.
    Override,
}

/// `dsn-return-default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DsnReturn {
    Headers,
    Full,
    /// Convoy's default, which is to return the headers.
    System,
}
