//! Settings for sending the mail of a queue: `<domain>`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_message::RecordType;

use super::accounting::Endpoint;
use super::dkim::SignatureSettings;
use super::limits::PerSource;
use super::smart_host::{ImplicitTls, OAuth};
use super::tls::{ClientTls, TlsFallback};
use crate::syntax::value::Rate;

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
#[derive(Clone, Debug, PartialEq)]
pub struct DomainSettings {
    pub delivery_type: DeliveryType,
    /// `macro-variables-preserve-case`.
    pub macros_preserve_case: bool,
    pub use_starttls: bool,
    pub require_starttls: bool,
    pub use_dane: bool,
    /// Whether DANE is used even if the name servers return no signatures.
    pub requires_dnssec: bool,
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
    /// `adaptive-interval`, if `adaptive-shaping` is on.
    pub adaptive_shaping: Option<Duration>,
    /// Whether `adaptive-shaping yes` is written. The default yields to `mode=backoff`.
    pub shaping_replaces_backoff: bool,
    /// The maximum number of hosts to try in one attempt. `None` means unlimited.
    pub mx_connection_attempts: Option<u32>,
    /// The retry intervals. There is at least one, and the last one repeats.
    pub retry_after: Vec<Duration>,
    pub retry_recipients_after: Duration,
    /// Empty if only `retry_after` applies.
    pub retry_after_greylisting: Vec<Duration>,
    /// Whether `retry_after_greylisting` also applies to deferrals of unknown cause. It does not
    /// if the operator has chosen another first interval than the default.
    pub probes_unknown_deferrals: bool,
    /// Empty if only `retry_after` applies.
    pub retry_after_throttling: Vec<Duration>,
    pub retry_after_dns_error: Duration,
    pub retry_upon_new_mail: bool,
    pub bounce_after: Duration,
    pub bounce_upon_no_mx: BounceUponNoMx,
    pub bounce_upon_5xx_greeting: bool,
    pub bounce_upon_transfer_failure: bool,
    pub bounce_upon_pix_transfer_failure: bool,
    pub smtp_421_means_mx_unavailable: bool,
    /// If it is not set, the reply's text decides.
    pub smtp_553_means_invalid_mailbox: Option<bool>,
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
    /// If it is not set, a message is converted unless it has a signature.
    pub convert_to_7bit: Option<bool>,
    pub ignore_chunking: bool,
    pub ignore_pipelining: bool,
    /// Whether a session may begin the next message before the reply to the last one.
    pub pipeline_messages: bool,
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
    /// `smtp-pattern-list`: a name in [`crate::Config::reply_patterns`].
    pub smtp_pattern_list: Option<String>,
    /// The settings that replace their normal counterparts in back-off mode.
    pub backoff: Backoff,
    /// `reroute-to-virtual-mta`: a virtual MTA or a pool.
    pub reroute_to: Option<String>,
    /// `max-cold-virtual-mta-msg`: the warm-up quota for each day; the last one repeats. Empty if
    /// there is no quota.
    pub cold_schedule: Arc<[u64]>,
    /// Whether a day of throttling holds the quota of the cold virtual MTA.
    pub holds_warm_up_when_throttled: bool,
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

    /// Whether any connection of the queue can use TLS.
    #[must_use]
    pub fn may_use_tls(&self) -> bool {
        let is_implicit = |port: Option<u16>| {
            self.implicit_tls.applies_to(port.unwrap_or(self.default_smtp_port))
        };
        match self.smtp_hosts.as_slice() {
            _ if self.use_starttls => true,
            [] => is_implicit(None),
            levels => levels.iter().flatten().any(|host| is_implicit(host.port)),
        }
    }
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
