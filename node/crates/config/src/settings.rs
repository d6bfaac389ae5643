//! Effective settings: checked, typed and immutable. A reload makes a new [`Config`].
//!
//! Names follow the directives; units are in the types. What a directive means is said once, in
//! the table of directives, and not repeated here.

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
use crate::model::monitor::WebMonitor;
use crate::model::pattern_list::PatternLists;
use crate::model::processors::Processors;
use crate::model::rewriting::RewriteList;
use crate::model::rollups::Rollups;
use crate::model::smtp_patterns::ReplyPatterns;
use crate::model::tls_groups::KeyGroup;
use crate::resolve::rules::Rules;
use crate::syntax::position::Position;
use crate::syntax::url::WebUrl;
use crate::syntax::{host_port, network};

/// A checked configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Settings of the server as a whole.
    pub server: Server,
    /// Where SMTP is accepted, in file order.
    pub listeners: Vec<SmtpListener>,
    /// `<transmissions-api>`: where and from whom mail is accepted over HTTP.
    pub api: Api,
    /// `<smtp-user>` by name.
    pub users: HashMap<String, SmtpUser>,
    /// `<virtual-mta>` by name; [`crate::id::DEFAULT_VMTA`] is always present.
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
    /// `domain-key`: which key signs mail of which domain.
    pub domain_keys: DomainKeys,
    /// The private keys of `domain_keys`. Configuration is read without them; who looks at the
    /// files that it names puts them here.
    pub signing_keys: SigningKeys,
    /// The files that directives name, for checks that they exist.
    pub file_positions: Vec<FileReference>,
    /// The cipher lists that directives give, for checks that they select something.
    pub cipher_positions: Vec<CipherReference>,
    /// A node's own part of a cluster's configuration, read alone: who may send what is said in the
    /// other part, so nothing can be accepted yet.
    pub is_part: bool,
    /// What the questions in `lookup.rs` are answered from.
    pub(crate) rules: Rules,
}

/// `precached-…`: domains whose records are kept in the cache of the resolver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Precached {
    /// In the form in which they are looked up.
    pub domains: Vec<String>,
    pub refresh_interval: Duration,
}

/// A file that a directive names. Configuration is checked without looking at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileReference {
    /// As configured.
    pub path: PathBuf,
    /// Where it is named.
    pub position: Position,
    /// The directive that names it.
    pub directive: &'static str,
}

/// A cipher list that a directive gives. What it selects is not the configuration's to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CipherReference {
    /// As configured.
    pub list: String,
    /// Where it is given.
    pub position: Position,
    /// The directive that gives it.
    pub directive: &'static str,
}

/// Who sends TLS reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReporting {
    /// By name.
    pub organization: String,
    /// Whom to ask.
    pub contact: String,
    /// `From:`.
    pub author: String,
    /// Envelope sender; none for the empty one.
    pub sender: Option<String>,
}

/// `pickup` and what belongs to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pickup {
    /// Messages are taken out of the files here.
    pub directory: PathBuf,
    /// Files go here that hold none.
    pub bad_directory: PathBuf,
    /// `pickup-remove-dot`.
    pub remove_dot: bool,
}

/// Settings of the server as a whole.
#[derive(Clone, Debug)]
pub struct Server {
    /// First `host-name`, else the system's name: used in greetings and EHLO.
    pub host_name: String,
    /// All `host-name` values: local domains.
    pub local_names: Vec<String>,
    /// `domain-suffix`, else what stands behind the first dot of `host_name`.
    pub domain_suffix: Option<String>,
    /// `postmaster`.
    pub postmaster: Vec<String>,
    /// `alias`: whole addresses, by others in lower case whose mail they get; `*@DOMAIN` stands for
    /// all others of a domain.
    pub aliases: HashMap<String, Vec<String>>,
    /// `relay-debug`.
    pub relay_debug: bool,
    /// `invalid-virtual-mta-fallback`: a virtual MTA or a pool.
    pub invalid_vmta_fallback: Option<String>,
    /// `name-server`; empty means the system's resolver configuration.
    pub name_servers: Vec<SocketAddr>,
    /// `edns-udp-length`; none leaves the size of answers to the resolver.
    pub edns_udp_bytes: Option<u16>,
    /// `dnssec-trust-anchors` (Convoy's own): a file of DNSKEY records. None means the keys of the
    /// root zone that are built in.
    pub dnssec_trust_anchors: Option<PathBuf>,
    /// `spool` or the first `<spool DIR>`: directory of the store.
    pub spool: PathBuf,
    /// `min-free-space` of the spool, in bytes; below it `452` is answered.
    pub min_free_space_bytes: u64,
    /// `spool-max-recipients`; none sets no limit.
    pub max_stored_recipients: Option<u64>,
    /// `mailmerge-expands-undefined-variables`.
    pub mailmerge_expands_undefined: bool,
    /// `pickup`.
    pub pickup: Option<Pickup>,
    /// `log-file`; none logs to standard error.
    pub log_file: Option<PathBuf>,
    /// `log-rotate`: files kept.
    pub log_rotate: u32,
    /// `log-auto-rotation`: rotate at midnight.
    pub log_auto_rotation: bool,
    /// `log-file-world-readable`.
    pub log_world_readable: bool,
    /// `total-max-smtp-in`.
    pub total_max_smtp_in: u32,
    /// `total-max-smtp-out`.
    pub total_max_smtp_out: u32,
    /// `total-max-file`; none is unlimited.
    pub total_max_file: Option<u32>,
    /// `max-memory-usage-percent`.
    pub max_memory_percent: u32,
    /// Source addresses of the default virtual MTA: `smtp-source-host` at global level, or those of
    /// proxies.
    pub source_hosts: Vec<SourceHost>,
    /// `track-time-first-attempt`.
    pub track_time_first_attempt: bool,
    /// `custom-dsn-from-header`.
    pub dsn_from: Option<String>,
    /// `dsn-failed-…`.
    pub failure_notice: FailureNotice,
    /// `admin-socket` (Convoy's own): Unix socket of `mtactl`.
    pub admin_socket: PathBuf,
    /// `cluster-listener` (Convoy's own): where other nodes and operators elsewhere are heard.
    pub cluster_listener: Option<SocketAddr>,
    /// `cluster-address` (Convoy's own): how other nodes reach it, see [`Server::reached_at`].
    pub cluster_address: Option<String>,
    /// `cluster-zone` (Convoy's own), in lower case.
    pub cluster_zone: Option<String>,
    /// `health-listener` (Convoy's own): where probes and metrics are answered over HTTP.
    pub health_listener: Option<SocketAddr>,
    /// `queue-partitions` (Convoy's own): Raft groups that hold messages; fixed at first start.
    pub partitions: u32,
    /// `max-bytes-in-flight` (Convoy's own): message bytes received and not committed yet, over
    /// all connections; beyond it `452` is answered.
    pub max_bytes_in_flight: u64,
    /// `max-bytes-in-delivery` (Convoy's own): bytes of long messages that are in memory to be sent.
    pub max_bytes_in_delivery: u64,
    /// `tls-broken-host-memory` (Convoy's own): how long a host whose handshake failed is not
    /// offered STARTTLS again under opportunistic TLS.
    pub tls_broken_host_memory: Duration,
    /// `https-ca-file` (Convoy's own): authorities of web servers; none means the system's.
    pub https_ca_file: Option<PathBuf>,
    /// `mta-sts-port` (Convoy's own).
    pub mta_sts_port: u16,
    /// `tls-report` (Convoy's own) and what belongs to it; none reports nothing.
    pub tls_report: Option<TlsReporting>,
    /// `http-…`.
    pub web: WebMonitor,
    /// `dummy-smtp-…`; none while its port is 0.
    pub dummy_smtp: Option<DummySmtp>,
}

/// Notices of failure in the operator's words. Names in `${}` are replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureNotice {
    pub from: Option<String>,
    pub subject: Option<String>,
    /// `dsn-failed-body-template-from`.
    pub body_file: Option<PathBuf>,
    /// Its text. Configuration is read without it; who looks at the files that it names puts it
    /// here.
    pub body: Option<Arc<str>>,
}

/// A service that speaks SMTP and throws all mail away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DummySmtp {
    /// Where it listens.
    pub address: SocketAddr,
    /// Clients wait for a place instead of being refused.
    pub awaits_slot: bool,
    pub has_chunking: bool,
    pub has_pipelining: bool,
    pub has_mailmerge: bool,
    pub has_verp: bool,
    /// Before each answer.
    pub latency: Duration,
    /// What it takes is counted as received.
    pub updates_stats: bool,
    /// `dummy-smtp-blacklist-bounce-percent`: what share of messages is refused.
    pub refused_percent: u32,
    /// `dummy-smtp-blacklist`: replies for that. None for those that are built in.
    pub replies_file: Option<PathBuf>,
    /// `dummy-smtp-log-blacklist`.
    pub logs_refusals: bool,
}

impl Server {
    /// `HOST:PORT` under which other nodes reach the cluster listener, if there is one.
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
    /// `await-slot`, else `smtp-await-slot`: clients for whom there is no place wait for one.
    pub awaits_slot: bool,
    /// `tls=yes` or `immediate-tls yes`.
    pub immediate_tls: bool,
    /// TLS of this listener: its own directives over the global ones. None without a certificate.
    pub tls: Option<ServerTls>,
    /// `proxy-protocol`: connections come from these proxies only, and each begins with a header
    /// that names the client. None where clients connect themselves.
    pub proxies: Option<TrustedProxies>,
}

/// `proxy-trusted-source`: networks of proxies that are believed when they name a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(pub(crate) Vec<IpNet>);

impl TrustedProxies {
    /// Is this the address of one?
    #[must_use]
    pub fn hold(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network::holds(network, address))
    }
}

/// Certificate, versions and ciphers offered to clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// `smtp-server-tls-certificate` or `tls-certificate`: the first one.
    pub certificate: CertificateFile,
    /// The others, chosen by the name that a client asks for.
    pub further_certificates: Vec<CertificateFile>,
    /// `smtp-server-tls-key` or `tls-key`: keys of certificates whose files hold none.
    pub key_files: Vec<CertificateFile>,
    /// `smtp-server-tls-ca-file` or `tls-ca-file`: verify client certificates against these.
    pub ca_file: Option<PathBuf>,
    /// `smtp-server-tls-crl-file` or `tls-crl-file` (Convoy's own): certificates revoked.
    pub crl_file: Option<PathBuf>,
    /// `smtp-server-tls-require-client-certificate` or `tls-require-client-certificate` (Convoy's
    /// own): no handshake without a client certificate that verifies.
    pub require_client_certificate: bool,
    /// Which versions may be negotiated.
    pub versions: TlsVersions,
    /// OpenSSL cipher string for TLS 1.2.
    pub ciphers: String,
    /// OpenSSL names of TLS 1.3 suites, colon separated; none means all.
    pub ciphersuites: Option<String>,
    /// `smtp-server-tls-groups` or `tls-groups`: key exchange groups, best first.
    pub groups: Vec<KeyGroup>,
}

/// A PEM file with certificate chain and private key, and the key's password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CertificateFile {
    /// The file.
    pub path: PathBuf,
    /// Decrypts the private key.
    pub password: Option<String>,
}

/// Never prints the password.
impl std::fmt::Debug for CertificateFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The versions of TLS that Convoy speaks.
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
    /// How it proves itself.
    pub method: UserMethod,
    /// `source NAME`.
    pub source: Option<String>,
}

/// `authentication-method` with what it needs.
#[derive(Clone, PartialEq, Eq)]
pub enum UserMethod {
    /// `password`.
    Password(String),
    /// `certificate`: the client must present exactly this one.
    Certificate(PathBuf),
}

/// Never prints the password.
impl std::fmt::Debug for UserMethod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password"),
            Self::Certificate(path) => f.debug_tuple("Certificate").field(path).finish(),
        }
    }
}

/// An outbound address and the name that goes with it in EHLO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceHost {
    /// What receivers see: an address of a node, or of a proxy.
    pub address: IpAddr,
    /// EHLO name; none means the virtual MTA's or the server's host name.
    pub host_name: Option<String>,
    /// The proxy that connects from the address; none where a node does.
    pub way: Option<ByProxy>,
}

impl SourceHost {
    /// The addresses of nodes that it has.
    #[must_use]
    pub fn of_nodes(&self) -> &[IpAddr] {
        self.way.as_ref().map_or(std::slice::from_ref(&self.address), |way| &way.local)
    }
}

/// How a proxy is asked for a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ByProxy {
    /// Where it listens.
    pub server: ProxyServer,
    /// `protocol-version`, `proxy-protocol`.
    pub version: ProxyVersion,
    /// The port from which it is to connect; 0 for any.
    pub port: u16,
    /// Place in `use-proxy`: one further behind is used when those before it are down.
    pub place: usize,
    /// Addresses from which the proxy is connected to, by a node that has one of them.
    pub local: Arc<[IpAddr]>,
}

/// Where a proxy listens.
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
    /// Its addresses, used in turn: `smtp-source-host`, or those of its proxies.
    pub source_hosts: Vec<SourceHost>,
    /// `host-name`.
    pub host_name: Option<String>,
    /// `max-smtp-out` over all queues of this virtual MTA: its own, else that of its pool.
    pub max_smtp_out: Option<u32>,
    /// `max-smtp-msg-rate` over all queues of this virtual MTA: its own, else that of its pool.
    pub max_smtp_msg_rate: Option<Rate>,
    /// `max-smtp-data-volume-rate`, in bytes, over all queues of this virtual MTA: its own, else that
    /// of its pool.
    pub max_smtp_data_volume_rate: Option<Rate>,
    /// `rewrite-list`: its own, else that of its pool.
    pub rewrite_list: Option<String>,
    /// Virtual MTAs that it warms up: `cold-virtual-mta`, its own, else those of its pool, and those
    /// of `auto-cold-virtual-mta`.
    pub cold: Vec<String>,
    /// `include-headers-from`: whole header lines, those of the server and of its pools included.
    pub included_headers: Arc<str>,
}

/// `<virtual-mta-pool>`.
#[derive(Clone, Debug)]
pub struct VirtualMtaPool {
    /// Name as configured.
    pub name: String,
    /// Members in file order, used in turn; a repeated member has that weight.
    pub members: Vec<String>,
}

/// `<source-group>`: inbound connections of several sources together, at each node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceGroup {
    /// None is unlimited.
    pub max_smtp_in: Option<u32>,
    /// Out of `total-max-smtp-in`; no others get them.
    pub reserved_smtp_in: u32,
}

/// The value of `default-virtual-mta` that is no name: the virtual MTA that sends from the address on
/// which a message came in.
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
    /// `{auth}` stands for the user.
    pub jobid_prefix: Option<String>,
    pub process_x_envid: bool,
    pub process_x_schedule: bool,
    pub retain_x_schedule: bool,
    pub process_x_dkim_options: bool,
    pub retain_x_dkim_options: bool,
    pub process_x_dkim_key: bool,
    pub retain_x_dkim_key: bool,
    pub add_received_header: bool,
    pub hide_message_source: bool,
    /// `remove-header`, and `received` for `remove-received-headers`.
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
    /// An address with its domain.
    pub bcc: Option<String>,
    /// None is unlimited.
    pub max_message_size_bytes: Option<u64>,
    pub max_message_hops: u32,
    /// None is unlimited.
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
    /// What mail of these clients may take of `max-bytes-in-flight`. The last quarter is for those who
    /// may send to anybody, so that strangers cannot shut them out.
    #[must_use]
    pub const fn share_of(&self, max_bytes_in_flight: u64) -> u64 {
        if self.always_allow_relaying { max_bytes_in_flight } else { max_bytes_in_flight / 4 * 3 }
    }
}

/// Who is looked at before mail is taken. What is none costs nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InboundChecks {
    /// `check-spf-inbound`, or `check-mfrom-inbound`, which refuses nobody.
    pub spf: Option<DnsCheck>,
    /// `check-spf-inbound-max-void-lookups`.
    pub spf_max_voids: u32,
    /// `check-iprev-inbound`.
    pub iprev: Option<DnsCheck>,
    /// `check-dkim-inbound`, which refuses nobody.
    pub dkim: Option<DnsCheck>,
}

/// What follows from a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsCheck {
    /// What was asked of the DNS is told in the log and the header.
    pub traces: bool,
    /// `reject-…-check-fail`.
    pub rejects_fail: bool,
    /// `reject-…-check-temperror`.
    pub rejects_temperror: bool,
    /// `reject-…-check-permerror`.
    pub rejects_permerror: bool,
}

impl InboundChecks {
    /// Is anybody looked at when a message begins?
    #[must_use]
    pub const fn of_senders(&self) -> bool {
        self.spf.is_some() || self.iprev.is_some()
    }

    /// Is anything looked at?
    #[must_use]
    pub const fn any(&self) -> bool {
        self.of_senders() || self.dkim.is_some()
    }
}

/// `add-date-header`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddDate {
    No,
    /// When it is missing.
    Yes,
    /// Replace the one that is there.
    Override,
}

/// `dsn-return-default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DsnReturn {
    Headers,
    Full,
    /// Convoy decides: headers.
    System,
}

/// N events per period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub events: u64,
    pub period: Duration,
}

/// Limits for each local address of networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PerSource<T>(pub(crate) Vec<(IpNet, Option<T>)>);

impl<T: Copy> PerSource<T> {
    /// The limit of a local address: the most specific network counts. None is unlimited.
    #[must_use]
    pub fn of(&self, source: IpAddr) -> Option<T> {
        let fitting = self.0.iter().filter(|(network, _)| network::holds(network, source));
        fitting.max_by_key(|(network, _)| network.prefix_len()).and_then(|(_, limit)| *limit)
    }

    /// True when no network is named.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All limits.
    pub fn values(&self) -> impl Iterator<Item = T> + '_ {
        self.0.iter().filter_map(|(_, limit)| *limit)
    }
}

/// Which queue gets a connection where there are too few for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Priority {
    /// `queue-priority`, from 0 to 100: the highest comes first.
    pub level: u8,
    pub interruption: Interruption,
}

/// What `queue-priority` is when nothing is said.
impl Default for Priority {
    fn default() -> Self {
        Self { level: 50, interruption: Interruption::AfterMessage }
    }
}

/// When a connection ends for a queue of higher priority: `allow-priority-interruption` and
/// `allow-priority-interruption-during-transfer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Never,
    AfterMessage,
    /// In the middle of a message, too, as long as its end was not sent.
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
    pub auth: Option<Credentials>,
    pub use_unencrypted_plain_auth: bool,
    /// `smtp-hosts` or `route`: levels of preference, each with hosts of equal preference.
    pub smtp_hosts: Vec<Vec<RouteHost>>,
    /// `disable-mx-rollup`.
    pub disable_mx_rollup: bool,
    pub default_smtp_port: u16,
    /// None is unlimited.
    pub max_smtp_out: Option<u32>,
    /// None is unlimited.
    pub max_msg_per_connection: Option<u32>,
    pub max_rcpt_per_transaction: u32,
    /// None is unlimited.
    pub max_errors_per_connection: Option<u32>,
    pub max_msg_rate: Option<Rate>,
    pub max_connect_rate: Option<Rate>,
    /// In bytes.
    pub max_data_volume_rate: Option<Rate>,
    pub priority: Priority,
    /// And `max-smtp-out-per-source-ip`.
    pub source_ip_max_smtp_out: PerSource<u32>,
    pub source_ip_max_connect_rate: PerSource<Rate>,
    pub source_ip_max_msg_rate: PerSource<Rate>,
    /// In bytes.
    pub source_ip_max_data_volume_rate: PerSource<Rate>,
    /// Least time between the beginnings of two connections.
    pub smtp_out_rampup_interval: Duration,
    /// Hosts that are tried in one attempt. None is unlimited.
    pub mx_connection_attempts: Option<u32>,
    /// At least one; the last repeats.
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
    /// Also how long a program may take that is given a message.
    pub smtp_data_termination_timeout: Duration,
    pub smtp_multiple_line_response_timeout: Duration,
    pub connection_idle_timeout: Duration,
    pub ignore_8bitmime: bool,
    pub ignore_chunking: bool,
    pub ignore_pipelining: bool,
    pub ignore_dsn: bool,
    pub pix_bug_workaround: bool,
    pub check_spf_outbound: bool,
    /// `remove-header`.
    pub remove_headers: Vec<String>,
    pub bcc_upon_delivery: Option<String>,
    /// None is never.
    pub notify_of_delay_every: Option<Duration>,
    /// `dsn-format plain-text`, for notices to senders in this domain.
    pub plain_notices: bool,
    /// For senders in this domain.
    pub deliver_local_dsn: bool,
    pub replace_smtp_421_service_response: bool,
    /// `dkim-…` and `second-dkim-…`.
    pub signatures: [SignatureSettings; 2],
    pub disable_acct_records: Vec<RecordType>,
    /// `smtp-pattern-list`: a name in [`Config::reply_patterns`].
    pub smtp_pattern_list: Option<String>,
    /// What takes the place of other settings in back-off mode.
    pub backoff: Backoff,
    /// `reroute-to-virtual-mta`: a virtual MTA or a pool.
    pub reroute_to: Option<String>,
    /// `max-cold-virtual-mta-msg`: how many on each day; the last repeats. Empty for none.
    pub cold_schedule: Arc<[u64]>,
    /// None is never.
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

/// Which recent events of a queue are kept for who looks at it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedEvents {
    /// `max-events-recorded`.
    pub most: u32,
    /// `track-recipient-events`: those of recipients have places of their own.
    pub tracks_recipients: bool,
}

/// Directives that begin with `backoff-`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    /// None is unlimited.
    pub max_smtp_out: Option<u32>,
    pub max_msg_rate: Option<Rate>,
    pub max_connect_rate: Option<Rate>,
    /// In bytes.
    pub max_data_volume_rate: Option<Rate>,
    /// At least one; the last repeats.
    pub retry_after: Vec<Duration>,
    pub notify: Vec<String>,
    /// None is never.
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
    /// None is never.
    pub expire_after: Option<Duration>,
    pub query_method: Option<String>,
}

/// A `domain-key` that can sign for a domain.
#[derive(Clone, Debug)]
pub struct SigningKey {
    pub selector: String,
    /// The domain that signs: the one that was asked for, or one above it.
    pub domain: String,
    pub file: PathBuf,
    pub key: Arc<Key>,
    /// It signs the TLS reports of this server.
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
    /// `sender-or-from`: whom the header names.
    Author,
    /// `strict-from`: the address in `From`, with a key of its very domain.
    StrictFrom,
    /// An address, or a domain with nobody before the `@`.
    Fixed { local: String, domain: String },
}

/// `type` with what it needs.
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
    /// `http-delivery`: each message is posted there.
    Http(Box<Endpoint>),
    /// Nothing is sent, and the name of the queue says what becomes of its mail: see
    /// [`super::aside::Aside`].
    Aside,
    /// A type that lacks what it needs: nothing is sent, the mail waits until `bounce-after`.
    Unavailable(String),
}

/// `file-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// A new file per message, the message as it is.
    NewfilePlain,
    /// A new file per message with `x-sender:` and `x-receiver:` lines first.
    NewfilePickup,
    /// Appended to one mbox file.
    AppendMbox,
}

/// `tls-fallback` (Convoy's own): when opportunistic encryption that failed ends in clear.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsFallback {
    /// In the same attempt.
    AtOnce,
    /// Once the queue has waited for its first back-off.
    AfterDelay,
    /// Not at all: only what never offered encryption goes in clear.
    Never,
}

/// TLS towards other servers.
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
    /// OpenSSL names of TLS 1.3 suites; none means all.
    pub ciphersuites: Option<String>,
    /// `smtp-tls-groups`: key exchange groups, best first.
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
    /// None means `default-smtp-port`.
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
    /// Once the message has been queued for this long.
    After(Duration),
}

/// One `<acct-file>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcctFile {
    pub target: AcctTarget,
    /// Columns per type, in the order of `records`.
    pub records: Vec<RecordColumns>,
    pub move_to: Option<PathBuf>,
    pub move_interval: Duration,
    pub max_size_bytes: u64,
    /// None keeps files for ever.
    pub delete_after: Option<Duration>,
    pub sync: bool,
    pub iso_times: bool,
    pub user_string: String,
    pub world_readable: bool,
    /// Ordered queue patterns; empty passes all.
    pub queue_filter: Vec<QueuePattern>,
    /// `map-header-to-field`, in file order.
    pub header_maps: Vec<HeaderMap>,
    pub write_timeout: Duration,
    pub retry_interval: Duration,
    /// Files are batches for a web server.
    pub webhook: Option<Webhook>,
    /// None tells who recipients are.
    pub privacy: Option<Privacy>,
    /// `count-moved-records`.
    pub counts_moved: bool,
}

/// `privacy-policy`: what stands for the local part of recipients.
#[derive(Clone, PartialEq, Eq)]
pub enum Privacy {
    /// The same text for all.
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
    /// A batch ends when it is this old.
    pub max_interval: Duration,
    pub log_verbose: bool,
}

/// Where something is posted, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub url: WebUrl,
    /// Lines `Name: value`.
    pub extra_headers: Option<PathBuf>,
    /// With the certificate to show and the authorities to verify the server by.
    pub tls: ClientTls,
    pub gzip: bool,
    pub connect_timeout: Duration,
    /// How long the server may neither read nor write anything.
    pub io_timeout: Duration,
}

/// Where rows go.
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
    /// `*`.
    Default,
    /// `!name`.
    Without(String),
    /// `name`, `header_X` included.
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
