//! Settings of accounting files, pipes and webhooks.

use std::path::PathBuf;
use std::time::Duration;

use convoy_message::RecordType;

use super::tls::ClientTls;
use crate::syntax::url::WebUrl;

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

/// The limits of the message history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// `history-max-age`.
    pub max_age: Duration,
    /// Whether that is written. The default yields to events that wait for a webhook.
    pub is_max_age_set: bool,
    /// `history-max-size`; `None` if the size depends on the disk.
    pub max_bytes: Option<u64>,
    /// The strictest `privacy-policy` of all `<acct-file>` sections.
    pub privacy: Option<Privacy>,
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
    /// Each request is signed with all of these.
    pub secrets: Vec<WebhookSecret>,
}

/// `http-webhook-secret`: the decoded key.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookSecret(pub Vec<u8>);

/// Never prints the key.
impl std::fmt::Debug for WebhookSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WebhookSecret")
    }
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
