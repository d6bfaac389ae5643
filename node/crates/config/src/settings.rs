//! The effective settings: validated, typed and immutable, except that an MX lookup can tell a domain
//! whose settings it inherits. A reload creates a new [`Config`].
//!
//! Field names follow the directives, and units are in the types. The meaning of each directive is
//! documented in the directive table and not repeated here.

pub mod floating;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::diagnostic::Diagnostic;
pub use crate::model::accounting::{
    AcctFile, AcctTarget, Endpoint, FieldItem, HeaderMap, History, Privacy, QueuePattern,
    RecordColumns, Webhook, WebhookSecret,
};
use crate::model::acme::Acme;
use crate::model::api::Api;
use crate::model::circuit_breakers::CircuitBreaker;
use crate::model::content_filter::ContentFilter;
pub use crate::model::dkim::{Identity, Sign, SignatureSettings, SigningKey};
pub use crate::model::domain::{
    Backoff, BounceUponNoMx, Credentials, DeliveryType, DomainSettings, FileFormat, Interruption,
    Priority, RecordedEvents, RouteHost, RouteTarget,
};
use crate::model::domain_keys::{DomainKeys, SigningKeys};
use crate::model::esp::Esp;
use crate::model::host_limits::HostLimits;
pub use crate::model::inbound::{
    AddDate, BY_SOURCE_IP, DnsCheck, DsnReturn, InboundChecks, SmtpListener, SmtpUser, SourceGroup,
    SourceSettings, TrustedProxies, UserMethod,
};
use crate::model::learning::Learning;
pub use crate::model::limits::PerSource;
use crate::model::pattern_list::PatternLists;
use crate::model::processors::Processors;
use crate::model::rewriting::RewriteList;
use crate::model::rollups::Rollups;
use crate::model::sealing::Sealing;
pub use crate::model::server::{
    ClusterJoin, DummySmtp, FailureDsnTemplates, LogFormat, Pickup, Precached, Server, TlsReporting,
};
use crate::model::smtp_patterns::ReplyPatterns;
pub use crate::model::tls::{CertificateFile, ClientTls, ServerTls, TlsFallback, TlsVersions};
pub use crate::model::virtual_mta::{
    ProxyRoute, ProxyVersion, SourceHost, VirtualMta, VirtualMtaPool,
};
use crate::position::Position;
use crate::resolve::rules::Rules;
pub use crate::syntax::network::ProxyServer;
pub use crate::syntax::value::Rate;

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Settings of the server as a whole.
    pub server: Server,
    /// The SMTP listeners, in file order.
    pub listeners: Vec<SmtpListener>,
    /// `<transmissions-api>`: the listeners and keys for mail submission over HTTP.
    pub api: Api,
    /// The certificate that the cluster orders by ACME.
    pub acme: Acme,
    /// `cluster-election-timeout`.
    pub cluster_timing: crate::model::cluster_timing::ClusterTiming,
    /// `retry-from-other-node`.
    pub retries_from_other_node: bool,
    /// `refusal-wave-max-duration`; `None` without `hold-refusal-waves`.
    pub(crate) refusal_waves: Option<std::time::Duration>,
    pub(crate) holds_failing_mail: bool,
    /// `origin-domain`.
    pub origin_domain: Option<String>,
    /// `worker-threads`: the number of cores that the thread pools assume.
    pub worker_threads: Option<std::num::NonZero<usize>>,
    /// The addresses that the cluster moves between its nodes.
    pub floating: Arc<floating::Floating>,
    /// How addresses are added to the replicated suppression lists.
    pub learning: Learning,
    /// The scheduled blocklist checks of the source addresses.
    pub source_blocklists: crate::model::blocklists::SourceBlocklists,
    /// The targets of notifications.
    pub notify: Vec<crate::model::notify::Target>,
    /// What an email service provider adds to, and reads from, its customers' mail.
    pub esp: Esp,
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
    /// `<content-filter>` by name.
    pub content_filters: HashMap<String, Arc<ContentFilter>>,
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
    /// The `<acct-file>` with `event-stream yes`, which is not among `acct_files`.
    pub event_stream: Option<AcctFile>,
    /// The message history; `None` with `history no`.
    pub history: Option<History>,
    /// `report-retention`.
    pub report_days: u32,
    /// `<circuit-breaker>`, in file order.
    pub circuit_breakers: Vec<CircuitBreaker>,
    /// `<bounce-processor>` and `<feedback-loop-processor>`.
    pub processors: Processors,
    /// `domain-key`: the DKIM keys and the domains that they sign for.
    pub domain_keys: DomainKeys,
    /// The private keys of `domain_keys`. Parsing leaves this empty; the code that loads the
    /// referenced files fills it in.
    pub signing_keys: SigningKeys,
    /// The keys that open replicated DKIM and ACME keys.
    pub sealing: Sealing,
    /// The settings of replicated webhooks.
    pub webhooks: crate::model::webhooks::WebhookSettings,
    /// The files that directives name, so that the caller can check that they exist.
    pub file_positions: Vec<FileReference>,
    /// The cipher lists that directives give, so that the caller can check that each selects a
    /// cipher.
    pub cipher_positions: Vec<CipherReference>,
    /// True if this is only a node's own part of a cluster configuration. Relay permissions are in
    /// the shared part, so the node cannot accept mail yet.
    pub is_part: bool,
    /// The warnings about the configuration's text.
    pub warnings: Vec<Diagnostic>,
    /// The further warnings that apply if the cluster has no replicated DKIM key.
    pub warnings_without_replicated_keys: Vec<Diagnostic>,
    /// The warnings about the files that it names, which the caller has checked.
    pub file_warnings: Vec<Diagnostic>,
    /// The cluster's copies of the named files that this node lacks.
    pub copies: Vec<crate::source::OpenedCopy>,
    /// The tables behind the lookup methods.
    pub(crate) rules: Rules,
    pub(crate) vmta_index: crate::resolve::vmta_index::VmtaIndex,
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
