//! The effective settings: validated, typed and immutable. A reload creates a new [`Config`].
//!
//! Field names follow the directives, and units are in the types. The meaning of each directive is
//! documented in the directive table and not repeated here.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_mailauth::dkim::{Canon, Key};
use convoy_message::RecordType;
use ipnet::IpNet;

use crate::model::api::Api;
use crate::model::domain_keys::{DomainKeys, SigningKeys};
use crate::model::host_limits::HostLimits;
use crate::model::learning::Learning;
use crate::model::monitor::WebMonitor;
use crate::model::pattern_list::PatternLists;
use crate::model::processors::Processors;
use crate::model::rewriting::RewriteList;
use crate::model::rollups::Rollups;
use crate::model::sealing::Sealing;
use crate::model::smart_host::{ImplicitTls, OAuth};
use crate::model::smtp_patterns::ReplyPatterns;
use crate::model::tls_groups::KeyGroup;
use crate::resolve::rules::Rules;
use crate::syntax::position::Position;
use crate::syntax::url::WebUrl;
use crate::syntax::{host_port, network};

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Settings of the server as a whole.
    pub server: Server,
    /// The SMTP listeners, in file order.
    pub listeners: Vec<SmtpListener>,
    /// `<transmissions-api>`: the listeners and keys for mail submission over HTTP.
    pub api: Api,
    /// How addresses are added to the replicated suppression lists.
    pub learning: Learning,
    /// `<smtp-user>` by name.
    pub users: HashMap<String, SmtpUser>,
    /// `<virtual-mta>` by name; [`convoy_base::id::DEFAULT_VMTA`] is always present.
    pub vmtas: HashMap<String, VirtualMta>,
    /// `<virtual-mta-pool>` by name.
    pub pools: HashMap<String, VirtualMtaPool>,
    /// `<source-group>` by name.
    pub source_groups: HashMap<String, SourceGroup>,
    /// `<smtp-pattern-list>` by name.
    pub reply_patterns: HashMap<String, Arc<ReplyPatterns>>,
    /// `<rewrite-list>` by name.
    pub rewrite_lists: HashMap<String, Arc<RewriteList>>,
    /// `<pattern-list>`.
    pub pattern_lists: PatternLists,
    /// `<dns>`.
    pub precached: Precached,
    /// `<mx-rollup-list>`.
    pub rollups: Rollups,
    /// `mx-connection-limit` and `ip-connection-limit`.
    pub host_limits: HostLimits,
    /// `<acct-file>`, in file order.
    pub acct_files: Vec<AcctFile>,
    /// `<bounce-processor>` and `<feedback-loop-processor>`.
    pub processors: Processors,
    /// `domain-key`: the DKIM keys and the domains that they sign for.
    pub domain_keys: DomainKeys,
    /// The private keys of `domain_keys`. Parsing leaves this empty; the code that loads the
    /// referenced files fills it in.
    pub signing_keys: SigningKeys,
    /// The keys that open replicated DKIM keys.
    pub sealing: Sealing,
    /// The files that directives name, so that the caller can check that they exist.
    pub file_positions: Vec<FileReference>,
    /// The cipher lists that directives give, so that the caller can check that each selects a
    /// cipher.
    pub cipher_positions: Vec<CipherReference>,
    /// True if this is only a node's own part of a cluster configuration. Relay permissions are in
    /// the shared part, so the node cannot accept mail yet.
    pub is_part: bool,
    /// The tables behind the lookup methods.
    pub(crate) rules: Rules,
}

/// `precached-…`: domains whose records are kept in the resolver's cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Precached {
    /// The domains, in lower-case ASCII form.
    pub domains: Vec<String>,
    pub refresh_interval: Duration,
}

/// A file that a directive names. Validating the configuration does not read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileReference {
    /// The path as configured.
    pub path: PathBuf,
    /// The position of the path in the configuration.
    pub position: Position,
    /// The directive that names the file.
    pub directive: &'static str,
}

/// A cipher list that a directive gives. Which ciphers it selects is determined by the TLS code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CipherReference {
    /// The list as configured.
    pub list: String,
    /// The position of the list in the configuration.
    pub position: Position,
    /// The directive that gives the list.
    pub directive: &'static str,
}

/// The sender details of TLS reports (TLS-RPT).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReporting {
    /// The name of the reporting organization.
    pub organization: String,
    /// The contact address for questions about a report.
    pub contact: String,
    /// The `From` address.
    pub author: String,
    /// The envelope sender; `None` for the null sender.
    pub sender: Option<String>,
}

/// `pickup` and its related directives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pickup {
    /// The directory from which message files are imported.
    pub directory: PathBuf,
    /// The directory to which invalid files are moved.
    pub bad_directory: PathBuf,
    /// `pickup-remove-dot`.
    pub remove_dot: bool,
}

/// Settings of the server as a whole.
#[derive(Clone, Debug)]
pub struct Server {
    /// The first `host-name`, or else the system's host name. It is used in the SMTP greeting and
    /// in EHLO.
    pub host_name: String,
    /// All `host-name` values. These are the server's local domains.
    pub local_names: Vec<String>,
    /// `domain-suffix`, or else the part of `host_name` after the first dot.
    pub domain_suffix: Option<String>,
    /// `postmaster`.
    pub postmaster: Vec<String>,
    /// `alias`: the complete target addresses, keyed by the aliased address in lower case. The key
    /// `*@DOMAIN` covers all other addresses of a domain.
    pub aliases: HashMap<String, Vec<String>>,
    /// `relay-debug`.
    pub relay_debug: bool,
    /// `invalid-virtual-mta-fallback`: a virtual MTA or a pool.
    pub invalid_vmta_fallback: Option<String>,
    /// `name-server`; empty means the system's resolver configuration.
    pub name_servers: Vec<SocketAddr>,
    /// `edns-udp-length`; `None` leaves the response size to the resolver.
    pub edns_udp_bytes: Option<u16>,
    /// `dnssec-trust-anchors` (Convoy extension): a file of DNSKEY records. `None` means the
    /// built-in root zone keys.
    pub dnssec_trust_anchors: Option<PathBuf>,
    /// `spool` or the first `<spool DIR>`: directory of the store.
    pub spool: PathBuf,
    /// `min-free-space` of the spool, in bytes. Below it, clients get a `452` reply.
    pub min_free_space_bytes: u64,
    /// `spool-max-recipients`; `None` means no limit.
    pub max_stored_recipients: Option<u64>,
    /// `mailmerge-expands-undefined-variables`.
    pub mailmerge_expands_undefined: bool,
    /// `pickup`.
    pub pickup: Option<Pickup>,
    /// `log-file`; `None` logs to standard error.
    pub log_file: Option<PathBuf>,
    /// `log-rotate`: the number of log files to keep.
    pub log_rotate: u32,
    /// `log-auto-rotation`: rotate at midnight.
    pub log_auto_rotation: bool,
    /// `log-file-world-readable`.
    pub log_world_readable: bool,
    /// `total-max-smtp-in`.
    pub total_max_smtp_in: u32,
    /// `total-max-smtp-out`.
    pub total_max_smtp_out: u32,
    /// `total-max-file`; `None` means unlimited.
    pub total_max_file: Option<u32>,
    /// `max-memory-usage-percent`.
    pub max_memory_percent: u32,
    /// The source addresses of the default virtual MTA: the top-level `smtp-source-host`, or the
    /// addresses of proxies.
    pub source_hosts: Vec<SourceHost>,
    /// `track-time-first-attempt`.
    pub track_time_first_attempt: bool,
    /// `custom-dsn-from-header`.
    pub dsn_from: Option<String>,
    /// `dsn-failed-…`.
    pub failure_notice: FailureDsnTemplates,
    /// `admin-socket` (Convoy extension): the Unix socket for `mtactl`.
    pub admin_socket: PathBuf,
    /// `cluster-listener` (Convoy extension): the listen address for other nodes and remote
    /// `mtactl`.
    pub cluster_listener: Option<SocketAddr>,
    /// `cluster-address` (Convoy extension): the address advertised to other nodes, see
    /// [`Server::reached_at`].
    pub cluster_address: Option<String>,
    /// `cluster-zone` (Convoy extension), in lower case.
    pub cluster_zone: Option<String>,
    /// `health-listener` (Convoy extension): the HTTP address for health probes and metrics.
    pub health_listener: Option<SocketAddr>,
    /// `queue-partitions` (Convoy extension): the number of Raft groups that hold messages, fixed
    /// at the first start.
    pub partitions: u32,
    /// `max-bytes-in-flight` (Convoy extension): the limit on message bytes received but not yet
    /// committed, over all connections. Above it, clients get a `452` reply.
    pub max_bytes_in_flight: u64,
    /// `max-bytes-in-delivery` (Convoy extension): the limit on bytes of large messages held in
    /// memory for delivery.
    pub max_bytes_in_delivery: u64,
    /// `tls-broken-host-memory` (Convoy extension): how long opportunistic TLS skips STARTTLS with
    /// a host whose handshake failed.
    pub tls_broken_host_memory: Duration,
    /// `https-ca-file` (Convoy extension): CA certificates for verifying web servers; `None` means
    /// the system's.
    pub https_ca_file: Option<PathBuf>,
    /// `mta-sts-port` (Convoy extension).
    pub mta_sts_port: u16,
    /// `tls-report` (Convoy extension) and its related directives; `None` disables reporting.
    pub tls_report: Option<TlsReporting>,
    /// `http-…`.
    pub web: WebMonitor,
    /// `dummy-smtp-…`; `None` if its port is 0.
    pub dummy_smtp: Option<DummySmtp>,
}

/// The operator's templates for failure DSNs. `${}` variables are expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureDsnTemplates {
    pub from: Option<String>,
    pub subject: Option<String>,
    /// `dsn-failed-body-template-from`.
    pub body_file: Option<PathBuf>,
    /// The content of `body_file`. Parsing leaves this empty; the code that loads the referenced
    /// files fills it in.
    pub body: Option<Arc<str>>,
}

/// The settings of the dummy service, an SMTP sink that discards all mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DummySmtp {
    /// The listen address.
    pub address: SocketAddr,
    /// Whether clients wait for a connection slot instead of being refused.
    pub awaits_slot: bool,
    pub has_chunking: bool,
    pub has_pipelining: bool,
    pub has_mailmerge: bool,
    pub has_verp: bool,
    /// The delay before each reply.
    pub latency: Duration,
    /// Whether accepted mail is counted in the statistics of received mail.
    pub updates_stats: bool,
    /// `dummy-smtp-blacklist-bounce-percent`: the percentage of messages that are rejected.
    pub refused_percent: u32,
    /// `dummy-smtp-blacklist`: the file of rejection replies. `None` means the built-in replies.
    pub replies_file: Option<PathBuf>,
    /// `dummy-smtp-log-blacklist`.
    pub logs_refusals: bool,
}

impl Server {
    /// The `HOST:PORT` at which other nodes reach the cluster listener, if there is one.
    #[must_use]
    pub fn reached_at(&self) -> Option<String> {
        let listener = self.cluster_listener?;
        let own = || host_port::of_listener(listener, &self.host_name);
        Some(self.cluster_address.clone().unwrap_or_else(own))
    }
}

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

/// Certificate, versions and ciphers offered to clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// `smtp-server-tls-certificate` or `tls-certificate`: the first one.
    pub certificate: CertificateFile,
    /// The other certificates, selected by the client's SNI name.
    pub further_certificates: Vec<CertificateFile>,
    /// `smtp-server-tls-key` or `tls-key`: the keys for certificate files that contain no key.
    pub key_files: Vec<CertificateFile>,
    /// `smtp-server-tls-ca-file` or `tls-ca-file`: the CA certificates for verifying client
    /// certificates.
    pub ca_file: Option<PathBuf>,
    /// `smtp-server-tls-crl-file` or `tls-crl-file` (Convoy extension): certificate revocation
    /// lists.
    pub crl_file: Option<PathBuf>,
    /// `smtp-server-tls-require-client-certificate` or `tls-require-client-certificate` (Convoy
    /// extension): the handshake fails without a valid client certificate.
    pub require_client_certificate: bool,
    /// Which versions may be negotiated.
    pub versions: TlsVersions,
    /// OpenSSL cipher string for TLS 1.2.
    pub ciphers: String,
    /// OpenSSL names of TLS 1.3 cipher suites, separated by colons; `None` means all.
    pub ciphersuites: Option<String>,
    /// `smtp-server-tls-groups` or `tls-groups`: key exchange groups, in order of preference.
    pub groups: Vec<KeyGroup>,
}

/// A PEM file with certificate chain and private key, and the key's password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CertificateFile {
    /// The path of the PEM file.
    pub path: PathBuf,
    /// The password that decrypts the private key.
    pub password: Option<String>,
}

/// Never prints the password.
impl std::fmt::Debug for CertificateFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Which of the supported TLS versions are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TlsVersions {
    /// TLS 1.2.
    pub v1_2: bool,
    /// TLS 1.3.
    pub v1_3: bool,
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

/// A source address for outbound connections, and its EHLO name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceHost {
    /// The address that receivers see: that of a node or of a proxy.
    pub address: IpAddr,
    /// The EHLO name; `None` means the virtual MTA's or the server's host name.
    pub host_name: Option<String>,
    /// The proxy that connects from the address; `None` if a node connects directly.
    pub way: Option<ProxyRoute>,
}

impl SourceHost {
    /// The IP addresses on cluster nodes that this source connects from: the source address itself,
    /// or, if it is on a proxy, the local addresses for reaching that proxy.
    #[must_use]
    pub fn of_nodes(&self) -> &[IpAddr] {
        self.way.as_ref().map_or(std::slice::from_ref(&self.address), |way| &way.local)
    }
}

/// How to open a connection through a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyRoute {
    /// The address on which the proxy listens.
    pub server: ProxyServer,
    /// `protocol-version`, `proxy-protocol`.
    pub version: ProxyVersion,
    /// The source port that the proxy should connect from; 0 for any.
    pub port: u16,
    /// The proxy's index in `use-proxy`. A later proxy is used only when the earlier ones are down.
    pub place: usize,
    /// The local addresses for connecting to the proxy. A node that has one of them makes the
    /// connection.
    pub local: Arc<[IpAddr]>,
}

/// The address on which a proxy listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProxyServer {
    Address(SocketAddr),
    /// A host name and a port.
    Name(String, u16),
}

impl std::fmt::Display for ProxyServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

/// Version of the PROXY protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyVersion {
    #[default]
    One,
    Two,
}

/// `<virtual-mta>`.
#[derive(Clone, Debug)]
pub struct VirtualMta {
    /// Name as configured.
    pub name: String,
    /// The source addresses, used round-robin: from `smtp-source-host`, or those of its proxies.
    pub source_hosts: Vec<SourceHost>,
    /// `host-name`.
    pub host_name: Option<String>,
    /// `max-smtp-out`: the limit for all queues of this virtual MTA together. Inherited from the
    /// pool if it is not set.
    pub max_smtp_out: Option<u32>,
    /// `max-smtp-msg-rate`: the limit for all queues of this virtual MTA together. Inherited from
    /// the pool if it is not set.
    pub max_smtp_msg_rate: Option<Rate>,
    /// `max-smtp-data-volume-rate`: the limit in bytes for all queues of this virtual MTA together.
    /// Inherited from the pool if it is not set.
    pub max_smtp_data_volume_rate: Option<Rate>,
    /// `rewrite-list`. Inherited from the pool if it is not set.
    pub rewrite_list: Option<String>,
    /// The cold virtual MTAs that this one warms up: its own `cold-virtual-mta` entries (or else
    /// its pool's), plus the one from `auto-cold-virtual-mta`.
    pub cold: Vec<String>,
    /// `include-headers-from`: complete header lines, including those from the top level and its
    /// pools.
    pub included_headers: Arc<str>,
}

/// `<virtual-mta-pool>`.
#[derive(Clone, Debug)]
pub struct VirtualMtaPool {
    /// Name as configured.
    pub name: String,
    /// The members in file order, used round-robin. Repeating a member increases its weight.
    pub members: Vec<String>,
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
    /// A name in [`Config::source_groups`].
    pub source_group: Option<String>,
    pub accept_invalid_recipients: bool,
    /// Applies only to clients that may relay or have authenticated.
    pub lenient_smtp_syntax: bool,
    /// Names of `<address-list>` sections.
    pub suppression_lists: Vec<String>,
    pub auto_qualify_domain: bool,
    /// A virtual MTA, a pool, or [`BY_SOURCE_IP`].
    pub default_virtual_mta: Option<String>,
    /// A name in [`Config::pattern_lists`].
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
    pub process_x_envid: bool,
    pub process_x_schedule: bool,
    pub retain_x_schedule: bool,
    pub process_x_dkim_options: bool,
    pub retain_x_dkim_options: bool,
    pub process_x_dkim_key: bool,
    pub retain_x_dkim_key: bool,
    pub add_received_header: bool,
    pub hide_message_source: bool,
    /// The headers to remove: those named by `remove-header`, plus `received` if
    /// `remove-received-headers` is set.
    pub remove_headers: Vec<String>,
    /// A name in [`Config::rewrite_lists`].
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

/// N events per period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub events: u64,
    pub period: Duration,
}

/// Limits by network, which apply to each address in the network separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PerSource<T>(pub(crate) Vec<(IpNet, Option<T>)>);

impl<T: Copy> PerSource<T> {
    /// The limit for an address, from the most specific matching network. `None` means unlimited.
    #[must_use]
    pub fn of(&self, source: IpAddr) -> Option<T> {
        let fitting =
            self.0.iter().filter(|(network, _)| network::network_contains(network, source));
        fitting.max_by_key(|(network, _)| network.prefix_len()).and_then(|(_, limit)| *limit)
    }

    /// Whether no network is configured.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All limits.
    pub fn values(&self) -> impl Iterator<Item = T> + '_ {
        self.0.iter().filter_map(|(_, limit)| *limit)
    }
}

/// The priority of a queue when there are not enough connections for all queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Priority {
    /// `queue-priority`, from 0 to 100. Queues with a higher value get connections first.
    pub level: u8,
    pub interruption: Interruption,
}

/// The defaults of `queue-priority` and the interruption directives.
impl Default for Priority {
    fn default() -> Self {
        Self { level: 50, interruption: Interruption::AfterMessage }
    }
}

/// When a connection is closed in favor of a queue with higher priority:
/// `allow-priority-interruption` and `allow-priority-interruption-during-transfer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Never,
    AfterMessage,
    /// The connection may be closed even in the middle of a message, as long as the end of the
    /// message data has not been sent.
    AtOnce,
}

/// Effective `<domain>` settings of one queue (`domain/vmta`).
#[derive(Clone, Debug)]
pub struct DomainSettings {
    pub delivery_type: DeliveryType,
    /// `macro-variables-preserve-case`.
    pub macros_preserve_case: bool,
    pub use_starttls: bool,
    pub require_starttls: bool,
    pub use_dane: bool,
    pub use_mta_sts: bool,
    pub tls_fallback: TlsFallback,
    pub tls: ClientTls,
    /// `reuse-ssl-session`.
    pub reuse_ssl_session: bool,
    /// `use-implicit-tls`.
    pub implicit_tls: ImplicitTls,
    pub auth: Option<Credentials>,
    /// If set, it is used instead of `auth`.
    pub oauth: Option<OAuth>,
    pub use_unencrypted_plain_auth: bool,
    /// `smtp-hosts` or `route`: levels of preference, each with hosts of equal preference.
    pub smtp_hosts: Vec<Vec<RouteHost>>,
    /// `disable-mx-rollup`.
    pub disable_mx_rollup: bool,
    pub default_smtp_port: u16,
    /// `None` means unlimited.
    pub max_smtp_out: Option<u32>,
    /// `None` means unlimited.
    pub max_msg_per_connection: Option<u32>,
    pub max_rcpt_per_transaction: u32,
    /// `None` means unlimited.
    pub max_errors_per_connection: Option<u32>,
    pub max_msg_rate: Option<Rate>,
    pub max_connect_rate: Option<Rate>,
    /// A data rate: `Rate::events` counts bytes.
    pub max_data_volume_rate: Option<Rate>,
    pub priority: Priority,
    /// Connection limits per source address, from `source-ip-max-smtp-out` and the legacy
    /// `max-smtp-out-per-source-ip`.
    pub source_ip_max_smtp_out: PerSource<u32>,
    pub source_ip_max_connect_rate: PerSource<Rate>,
    pub source_ip_max_msg_rate: PerSource<Rate>,
    /// Data rates: `Rate::events` counts bytes.
    pub source_ip_max_data_volume_rate: PerSource<Rate>,
    /// The minimum interval between opening two connections.
    pub smtp_out_rampup_interval: Duration,
    /// The maximum number of hosts to try in one attempt. `None` means unlimited.
    pub mx_connection_attempts: Option<u32>,
    /// The retry intervals. There is at least one, and the last one repeats.
    pub retry_after: Vec<Duration>,
    pub retry_recipients_after: Duration,
    pub retry_after_dns_error: Duration,
    pub retry_upon_new_mail: bool,
    pub bounce_after: Duration,
    pub bounce_upon_no_mx: BounceUponNoMx,
    pub bounce_upon_5xx_greeting: bool,
    pub bounce_upon_transfer_failure: bool,
    pub bounce_upon_pix_transfer_failure: bool,
    pub smtp_421_means_mx_unavailable: bool,
    pub smtp_553_means_invalid_mailbox: bool,
    pub assume_delivery_upon_data_termination_timeout: bool,
    pub connect_timeout: Duration,
    pub smtp_greeting_timeout: Duration,
    pub data_send_timeout: Duration,
    /// How long to wait for the reply to the end of the message data. For pipe delivery, this is
    /// the time limit for the program.
    pub smtp_data_termination_timeout: Duration,
    pub smtp_multiple_line_response_timeout: Duration,
    pub connection_idle_timeout: Duration,
    pub share_connections: bool,
    pub domain_affinity: bool,
    pub ignore_8bitmime: bool,
    pub convert_to_7bit: bool,
    pub ignore_chunking: bool,
    pub ignore_pipelining: bool,
    pub ignore_dsn: bool,
    pub pix_bug_workaround: bool,
    pub check_spf_outbound: bool,
    /// `remove-header`.
    pub remove_headers: Vec<String>,
    pub bcc_upon_delivery: Option<String>,
    /// `None` means never.
    pub notify_of_delay_every: Option<Duration>,
    /// `dsn-format plain-text`: whether senders in this domain get plain text DSNs.
    pub plain_notices: bool,
    /// Whether senders in this domain get DSNs.
    pub deliver_local_dsn: bool,
    pub replace_smtp_421_service_response: bool,
    /// `dkim-…` and `second-dkim-…`.
    pub signatures: [SignatureSettings; 2],
    pub dkim_hold_unsigned: bool,
    pub disable_acct_records: Vec<RecordType>,
    /// `smtp-pattern-list`: a name in [`Config::reply_patterns`].
    pub smtp_pattern_list: Option<String>,
    /// The settings that replace their normal counterparts in back-off mode.
    pub backoff: Backoff,
    /// `reroute-to-virtual-mta`: a virtual MTA or a pool.
    pub reroute_to: Option<String>,
    /// `max-cold-virtual-mta-msg`: the warm-up quota for each day; the last one repeats. Empty if
    /// there is no quota.
    pub cold_schedule: Arc<[u64]>,
    /// `None` means never.
    pub reenable_source_ip_after: Option<Duration>,
    pub disabled_source_ip_notify: Vec<String>,
    pub log_disabled_ips: bool,
    pub allow_cancel_during_transfer: bool,
    pub log_connections: bool,
    pub log_commands: bool,
    pub log_data: bool,
    pub log_resolution: bool,
    pub log_transfer_failures: bool,
    pub log_messages: bool,
    pub log_tls: bool,
    pub events: RecordedEvents,
}

/// Which of a queue's recent events are kept for monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedEvents {
    /// `max-events-recorded`: the maximum number of events.
    pub most: u32,
    /// `track-recipient-events`: whether recipient events are kept in a separate list.
    pub tracks_recipients: bool,
}

/// Directives that begin with `backoff-`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    /// `None` means unlimited.
    pub max_smtp_out: Option<u32>,
    pub max_msg_rate: Option<Rate>,
    pub max_connect_rate: Option<Rate>,
    /// A data rate: `Rate::events` counts bytes.
    pub max_data_volume_rate: Option<Rate>,
    /// The retry intervals. There is at least one, and the last one repeats.
    pub retry_after: Vec<Duration>,
    pub notify: Vec<String>,
    /// `None` means never.
    pub to_normal_after: Option<Duration>,
    pub to_normal_after_delivery: bool,
    pub upon_all_sources_disabled: bool,
    /// `backoff-reroute-to-virtual-mta`: a virtual MTA or a pool.
    pub reroute_to: Option<String>,
}

impl DomainSettings {
    /// The settings of the same queue while it is in back-off mode.
    #[must_use]
    pub fn in_backoff(&self) -> Self {
        Self {
            max_smtp_out: self.backoff.max_smtp_out,
            max_msg_rate: self.backoff.max_msg_rate,
            max_connect_rate: self.backoff.max_connect_rate,
            max_data_volume_rate: self.backoff.max_data_volume_rate,
            retry_after: self.backoff.retry_after.clone(),
            reroute_to: self.backoff.reroute_to.clone().or_else(|| self.reroute_to.clone()),
            ..self.clone()
        }
    }
}

/// One DKIM signature of outgoing mail: the directives that begin with `dkim-` or `second-dkim-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignatureSettings {
    pub sign: Sign,
    pub headers_canon: Canon,
    pub body_canon: Canon,
    pub headers: Vec<String>,
    /// `dkim-disallow-adding-headers`.
    pub closed_headers: Vec<String>,
    pub identity: Identity,
    pub identity_fallback: Option<Identity>,
    pub add_body_limit: bool,
    pub add_timestamp: bool,
    /// `None` means never.
    pub expire_after: Option<Duration>,
    pub query_method: Option<String>,
}

/// A `domain-key` that can sign for a domain.
#[derive(Clone, Debug)]
pub struct SigningKey {
    pub selector: String,
    /// The signing domain: the domain that was looked up, or one of its parents.
    pub domain: String,
    pub file: PathBuf,
    pub key: Arc<Key>,
    /// Whether the key signs this server's TLS reports.
    pub signs_reports: bool,
}

/// `dkim-sign`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    Never,
    Always,
    /// `if-x-dkim-options-present`.
    WhenAsked,
}

/// `dkim-identity`: on whose behalf mail is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// `sender-or-from`: the address in the `Sender` header, or else in `From`.
    Author,
    /// `strict-from`: the address in `From`, signed only with a key of exactly that domain.
    StrictFrom,
    /// A fixed address, or a domain with an empty local part.
    Fixed { local: String, domain: String },
}

/// The delivery method (`type`) and its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryType {
    Smtp,
    Discard {
        /// `discard-as-bounce`.
        as_bounce: bool,
    },
    File {
        /// `file-format`.
        format: FileFormat,
        /// `file-destination`, `$` macros not yet expanded.
        destination: String,
    },
    Pipe {
        /// `command`: program and arguments, `$` macros not yet expanded.
        command: Vec<String>,
    },
    /// `http-delivery`: each message is posted to this endpoint.
    Http(Box<Endpoint>),
    /// A pseudo-queue: nothing is sent, and the queue's name says what happens to its mail.
    Aside,
    /// A delivery type whose required directive is missing. Nothing is sent, and the mail waits
    /// until `bounce-after`.
    Unavailable(String),
}

/// `file-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// A new file per message, containing the unchanged message.
    NewfilePlain,
    /// A new file per message with `x-sender:` and `x-receiver:` lines first.
    NewfilePickup,
    /// Appended to one mbox file.
    AppendMbox,
}

/// `tls-fallback` (Convoy extension): when failed opportunistic TLS falls back to plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsFallback {
    /// Fall back in the same attempt.
    AtOnce,
    /// Fall back after the queue has waited for its first retry interval.
    AfterDelay,
    /// Never fall back. Only servers that do not offer STARTTLS receive plaintext.
    Never,
}

/// TLS settings for outbound connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientTls {
    /// `smtp-client-certificate`.
    pub certificate: Option<CertificateFile>,
    /// `smtp-tls-ca-file`: verify chain and name against these roots.
    pub ca_file: Option<PathBuf>,
    /// Which versions may be negotiated.
    pub versions: TlsVersions,
    /// OpenSSL cipher string for TLS 1.2.
    pub ciphers: String,
    /// OpenSSL names of TLS 1.3 cipher suites; `None` means all.
    pub ciphersuites: Option<String>,
    /// `smtp-tls-groups`: key exchange groups, in order of preference.
    pub groups: Vec<KeyGroup>,
}

/// `auth-username` and `auth-password`.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub username: String,
    pub password: String,
}

/// Never prints the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

/// A host in `smtp-hosts`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteHost {
    pub target: RouteTarget,
    /// `None` means `default-smtp-port`.
    pub port: Option<u16>,
}

/// What a host in `smtp-hosts` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteTarget {
    /// An address literal.
    Address(IpAddr),
    /// A name with address records.
    Host(String),
    /// `lookup-mx:DOMAIN`.
    Mx(String),
}

/// `bounce-upon-no-mx`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BounceUponNoMx {
    Never,
    Always,
    /// Bounce once the message has been queued for this long.
    After(Duration),
}

/// One `<acct-file>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcctFile {
    pub target: AcctTarget,
    /// The columns of each record type, in the order in which `records` lists the types.
    pub records: Vec<RecordColumns>,
    pub move_to: Option<PathBuf>,
    pub move_interval: Duration,
    pub max_size_bytes: u64,
    /// `None` keeps files forever.
    pub delete_after: Option<Duration>,
    pub sync: bool,
    pub iso_times: bool,
    pub user_string: String,
    pub world_readable: bool,
    /// Patterns, in order, that select the queues whose records are written. If empty, all queues
    /// are selected.
    pub queue_filter: Vec<QueuePattern>,
    /// `map-header-to-field`, in file order.
    pub header_maps: Vec<HeaderMap>,
    pub write_timeout: Duration,
    pub retry_interval: Duration,
    /// If set, the files are batches that are posted to this webhook.
    pub webhook: Option<Webhook>,
    /// How recipients are hidden; `None` writes their addresses unchanged.
    pub privacy: Option<Privacy>,
    /// `count-moved-records`.
    pub counts_moved: bool,
    /// `escape-formulas`, with the default that applies to this kind of target.
    pub escapes_formulas: bool,
}

/// `privacy-policy`: what replaces the local part of recipient addresses.
#[derive(Clone, PartialEq, Eq)]
pub enum Privacy {
    /// A fixed text.
    Redacted(String),
    /// A hash by SipHash-2-4 with this key.
    SipHash([u8; 16]),
    /// A hash by HMAC-SHA256 with this key.
    HmacSha256(Vec<u8>),
}

/// Never prints a key.
impl std::fmt::Debug for Privacy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Redacted(text) => f.debug_tuple("Redacted").field(text).finish(),
            Self::SipHash(_) => f.write_str("SipHash"),
            Self::HmacSha256(_) => f.write_str("HmacSha256"),
        }
    }
}

/// `http-webhook-…`: where and how batches of records are posted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub endpoint: Endpoint,
    /// A batch is finished when it reaches this age.
    pub max_interval: Duration,
    pub log_verbose: bool,
}

/// An HTTP endpoint that data is posted to, with its connection settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub url: WebUrl,
    /// A file of additional headers, one `Name: value` per line.
    pub extra_headers: Option<PathBuf>,
    /// TLS settings, including the client certificate and the CA certificates that verify the
    /// server.
    pub tls: ClientTls,
    pub gzip: bool,
    pub connect_timeout: Duration,
    /// How long the server may go without reading or writing any data.
    pub io_timeout: Duration,
}

/// The destination of accounting records.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AcctTarget {
    File(PathBuf),
    /// Program and arguments.
    Pipe(Vec<String>),
}

/// The field list of one record type as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordColumns {
    pub kind: RecordType,
    pub fields: Vec<FieldItem>,
}

/// One item of `record-fields`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldItem {
    /// `*`: the default columns.
    Default,
    /// `!name`: omits this field.
    Without(String),
    /// A field given by name, which may be a header such as `header_X`.
    Named(String),
}

/// `[!]domain/vmta` with `*` wildcards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuePattern {
    pub negated: bool,
    pub pattern: String,
}

/// `map-header-to-field`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderMap {
    pub kind: RecordType,
    /// Header name without `header_`.
    pub header: String,
    pub field: String,
}
