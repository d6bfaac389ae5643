//! Types that `convoy-node` does not export, but that its fields and signatures mention.
//!
//! A program can use their fields and methods, but cannot name them. It thus has no literal, match
//! or implementation that a new field, variant or method would break: add those to the listing. If
//! a type moves or is renamed, change its import. The `.txt` listings have all such types.

pub(super) use convoy_accounting::FileService;
pub(super) use convoy_accounting::released::BreakerDeps;
pub(super) use convoy_admin::ports::{NextHop, SourcePlace};
pub(super) use convoy_admin::web::{Client, ConsoleConnection, ConsolePort, RestPort};
pub(super) use convoy_config::SharedPartError;
pub(super) use convoy_config::model::acme::Acme;
pub(super) use convoy_config::model::circuit_breakers::{CircuitBreaker, Share, SubjectKind};
pub(super) use convoy_config::model::content_filter::{
    ContentFilter, FilterServer, Hook, MilterAddress, OnFailure,
};
pub(super) use convoy_config::model::domain_keys::InlineKey;
pub(super) use convoy_config::model::learning::Learning;
pub(super) use convoy_config::model::logins::PasswordForms;
pub(super) use convoy_config::model::sealing::Sealing;
pub(super) use convoy_config::model::smart_host::{ImplicitTls, OAuth};
pub(super) use convoy_config::settings::{
    ClusterJoin, History as ConfigHistory, LogFormat, WebhookSecret,
};
pub(super) use convoy_delivery::ShapingService;
pub(super) use convoy_ingress::filter::hook::{HookClient, HookResponse};
pub(super) use convoy_ingress::{GrpcCaller, GrpcRefusal, SuppressionDeps};
pub(super) use convoy_message::TlsIncompatibility;
pub(super) use convoy_message::attempt_stats::{LabelledAttempts, Labels};
pub(super) use convoy_message::learning::{Learned, LearningOptions};
pub(super) use convoy_message::outcome::Stage;
pub(super) use convoy_message::signal::{Harm, ReportedCopy, Signal};
pub(super) use convoy_secret::password::{HashError, PasswordError, PasswordHash};
pub(super) use convoy_secret::seal::{KeyFileError, Owner, SealError, SealingKeys};
pub(super) use convoy_smtp::client::{AuthReport, BearerToken, ServerLimits};
pub(super) use convoy_smtp::server::{Gate, ProposedMail};
pub(super) use convoy_state::api::{
    Departure, Departures, History as StateHistory, ListsUnreadable, SuppressionQuery,
    Suppressions, TenantLedger,
};
pub(super) use convoy_state::damage::{Damage, DamageLog, FileKind, Repair};
pub(super) use convoy_state::events::{InvalidPosition, NoEvents, Position, Start};
pub(super) use convoy_state::excerpt::Excerpt;
pub(super) use convoy_state::history::{Query, SearchError};
pub(super) use convoy_state::idempotency::{KeyedRequest, Reservation};
pub(super) use convoy_state::lane::{DueLanes, Lane, LaneRead};
pub(super) use convoy_state::meta::acme::StoredAcme;
pub(super) use convoy_state::meta::breakers::{Breakers, TripEffect};
pub(super) use convoy_state::meta::directory::{Collection, Contents, Directory, Entry, LapsedKey};
pub(super) use convoy_state::meta::diversions::Diversions;
pub(super) use convoy_state::meta::learning::RecipientSecrets;
pub(super) use convoy_state::meta::model::ReplicationFactor;
pub(super) use convoy_state::meta::pause::TrippedJobs;
pub(super) use convoy_state::meta::shaping::Controllers;
pub(super) use convoy_state::model::{BodyFault, Bounced, InSync};
pub(super) use convoy_state::partition::audit::TenantAudit;
pub(super) use convoy_state::partition::tenants::{TenantIndex, TenantIndexView, Usage, Volume};
pub(super) use convoy_state::preview::{Composed, Preview};
pub(super) use convoy_state::sharing::{BodyOwner, MergedBody, Segment, Sharing};
pub(super) use convoy_tls::acceptor::acme::{AcmeCertificate, AcmeSlot};
pub(super) use convoy_tls::connector::{HandshakeFailure, WatchedStream};

use super::prelude::*;

structs! {
    Acme {
        names: Vec<String>, directory: String, contacts: Vec<String>, ca_file: Option<PathBuf>,
        listeners: Vec<SocketAddr>,
    }
    BearerToken { username: String, token: Zeroizing<String>, host: String, port: u16 }
    BodyOwner { 0: [u8; 16] }
    Bounced { recipients: u64, notified: u64, in_flight: Vec<queue::model::Target> }
    BreakerDeps {
        config: Arc<ArcSwap<config::Config>>, meta: Arc<dyn queue::door::Meta>,
        pauses: watch::Receiver<queue::model::Switches>, inbox: Arc<dyn queue::door::Inbox>,
        compose: fn(&config::Config, &[String], &str, &[String], Timestamp)
            -> Vec<queue::model::Submission>,
    }
    CircuitBreaker {
        name: String, subject: SubjectKind, limits: Vec<(Harm, Share)>, window: Duration,
        min_recipients: u32, pauses: bool, notify: Vec<String>, exempt_jobs: Vec<(String, String)>,
        exempt_tenants: Vec<String>, max_deferrals: Option<Share>,
    }
    Client { address: IpAddr, encrypted: bool, role: Option<id::Role>, has_failed_too_often: bool }
    ClusterJoin { address: String, token_file: PathBuf }
    Composed { envelope: message::Envelope, body: Bytes, sender_field: Option<&'static str> }
    ConfigHistory {
        max_age: Duration, max_bytes: Option<u64>, privacy: Option<config::settings::Privacy>,
    }
    ConsoleConnection { client: Client, host_name: String, is_rebinding_safe: bool }
    ContentFilter {
        name: String, server: FilterServer, timeout: Duration, max_connections: u32,
        on_failure: OnFailure,
    }
    Damage { kind: FileKind, path: PathBuf, problem: String, repair: Repair, changed_at: Timestamp }
    DueLanes { lanes: Vec<(Lane, Timestamp)>, later: Option<Timestamp> }
    Entry<proto::objects::Tenant> { value: proto::objects::Tenant, secret: Bytes }
    HandshakeFailure {
        error: tls::connector::HandshakeError, incompatibility: Option<TlsIncompatibility>,
    }
    Hook { endpoint: config::settings::Endpoint, secrets: Vec<WebhookSecret> }
    HookResponse { status: u16, body: Vec<u8> }
    InSync { index: u64, nodes: BTreeSet<NodeId> }
    InlineKey { 0: String }
    InvalidPosition {}
    KeyedRequest { key: [u8; 16], digest: [u8; 16] }
    LabelledAttempts { labels: Arc<Labels>, attempts: message::Attempts }
    Labels { provider: String, vmta: String, tenant: String }
    LaneRead { lane: Lane, from: queue::model::Start, limit: usize }
    LapsedKey { name: String, is_revoked: bool }
    Learned { tenant: String, address: String, source: String, reason: String }
    Learning { defaults: LearningOptions, link_prefix: Option<String> }
    LearningOptions { hard_bounces: bool, complaints: bool, one_click: bool }
    ListsUnreadable {}
    MergedBody { template: Bytes, segments: Vec<Segment> }
    NextHop { host: String, address: SocketAddr, local: Option<IpAddr> }
    OAuth {
        username: String, token_url: config::web_url::WebUrl, client_id: String,
        client_secret: Option<String>, refresh_token: Option<String>, scope: Option<String>,
    }
    Owner<'static> { tenant: &str, name: &str }
    PasswordForms { plaintext: bool, hashed: bool }
    Position { log_id: u64, number: u64 }
    Preview {
        sender: smtp::address::ReversePath, sources: Vec<(IpAddr, String)>, helo: String,
        message: Bytes, signatures: usize, unsigned: Vec<String>, held: Option<String>,
    }
    ProposedMail<'static> {
        settings: &config::SourceSettings, user: Option<&str>, mail: &smtp::command::MailFrom,
        recipients: usize,
    }
    RecipientSecrets { 0: Vec<[u8; 32]> }
    ReportedCopy { sent_at: Timestamp, job_hash: u64, id: u64 }
    Sealing { file: Option<PathBuf>, keys: SealingKeys }
    ServerLimits {
        transactions: Option<u32>, recipients: Option<u32>, recipient_domains: Option<u32>,
    }
    Sharing { owner: BodyOwner, merge: Option<MergedBody> }
    StoredAcme { 0: Arc<proto::storage::AcmeState> }
    SuppressionDeps { lists: Arc<dyn Suppressions>, meta: Arc<dyn queue::door::Meta> }
    SuppressionQuery { tenant: String, transactional: bool, addresses: Vec<String> }
    TenantAudit {
        accepted: u64, delivered: u64, bounced: u64, deleted: u64, queued_recipients: u64,
        queued_bytes: u64,
    }
    Usage { accepted: u64, queued: Volume, recent: [Volume; 4] }
    Volume { messages: u64, recipients: u64, bytes: u64 }
    WebhookSecret { 0: Vec<u8> }
}

open_structs! {
    Breakers {
        trips: Vec<proto::objects::BreakerTrip>, resumptions: Vec<proto::objects::Resumption>,
    }
    AcmeCertificate { info: tls::inventory::Facts }
    AuthReport { token_rejected: bool, token_status: Option<String> }
    Excerpt { locator: Locator, envelope: message::Envelope, waiting: Vec<queue::model::Waiting> }
}

enums! {
    BodyFault { Unavailable, Lost }
    Departure { Anywhere, Direct { sources: Vec<IpAddr>, host: Option<String> } }
    FileKind { Log, Table, Blob, Manifest, Accounting, Identity }
    FilterServer { Milter(MilterAddress), Hook(Box<Hook>) }
    GrpcCaller<'static> { Operator(&str), ApiKey(&[u8]) }
    GrpcRefusal {
        Unauthenticated(String), PermissionDenied(String), InvalidArgument(String),
        AlreadyExists(String), ResourceExhausted(String), Unavailable(String),
    }
    Harm { HardBounce, Block, Complaint }
    HashError {
        Unsupported, HasUserName, Malformed(&'static str),
        TooExpensive { parameter: &'static str, value: u32, max: u32 },
    }
    ImplicitTls { Auto, Always, Never }
    KeyFileError { Empty, NotAKey(usize), TooMany }
    LogFormat { Text, Json }
    MilterAddress { Tcp { host: String, port: u16 }, Unix(PathBuf) }
    NoEvents { NotStarted, Removed(Position), Foreign(Position), Ahead(Position) }
    OnFailure { Defer, Hold, Accept }
    PasswordError { Length, ControlCharacter, OutOfMemory }
    Repair { Pending, Done, Impossible }
    ReplicationFactor { Three, Five }
    Reservation { Open(MessageId), Complete(MessageId), Conflict, Unavailable }
    SealError { NoKeys, UnknownKey(String), Damaged, Failed }
    SearchError { Invalid(String), Redacted, NotStarted }
    Segment { Template(std::ops::Range<usize>), Own(usize) }
    SharedPartError { Missing, Bundle(config::BundleError) }
    Signal {
        Result(Option<Harm>), Report(Harm, ReportedCopy), FirstResult(Option<Harm>),
        FirstDeferral { is_harm: bool },
    }
    SourcePlace { Here, OtherNode, Nowhere }
    Stage { Session, Recipient, Content }
    Start { Oldest, End, After(Position) }
    SubjectKind { Job, Tenant }
    TlsIncompatibility {
        Version, CipherOrGroup, Cipher, Group, Signature, HelloRejected, ProtocolViolation,
    }
    TripEffect { None, Notify, Pause }
}

constants! {
    Harm::ALL: [Harm; 3];
    InvalidPosition: InvalidPosition;
    ListsUnreadable: ListsUnreadable;
    TlsIncompatibility::ALL: [TlsIncompatibility; 7];
}

methods! {
    Acme { is_on(&Self) -> bool; }
    AcmeCertificate { new(&str, &[u8]) -> Result<Self, String>; }
    AcmeSlot {
        replace(&Self, Option<AcmeCertificate>) -> bool;
        attach(&Arc<Self>, &rustls::ServerConfig, &[tls::inventory::Facts])
            -> Arc<rustls::ServerConfig>;
        attach_listener(&Arc<Self>, tls::acceptor::Acceptance) -> Arc<tls::acceptor::Acceptance>;
        has_certificate(&Self, &[tls::inventory::Facts]) -> bool;
        in_use(&Self, &[tls::inventory::Facts]) -> Vec<tls::inventory::Facts>;
    }
    AuthReport { resume_at(&Self, &smtp::client::Failure) -> Option<usize>; }
    Breakers {
        resumed_at(&Self, &str, &str) -> u64;
        warnings(&Self, u64) -> dyn Iterator<Item = &proto::objects::BreakerTrip>;
        effect(&Self, &proto::objects::BreakerTrip, (&queue::model::Switches, &Directory), u64)
            -> TripEffect;
    }
    Client { may_send_tokens(Self) -> bool; }
    ContentFilter { hook(&Self) -> Option<&Hook>; }
    Controllers {
        get(&Self, &str, IpAddr) -> Option<&proto::shaping::Controller>;
        of(&Self, &str) -> dyn Iterator<Item = (IpAddr, &proto::shaping::Controller)>;
        all(&Self) -> dyn Iterator<Item = (IpAddr, &proto::shaping::Controller)>;
        is_full(&Self) -> bool;
        insert(&mut Self, IpAddr, proto::shaping::Controller);
    }
    DamageLog {
        found(&Self, FileKind, &Path, &str);
        repaired(&Self, &Path);
        lost(&Self, &Path);
        state(&Self, &Path) -> Option<Repair>;
        forget(&Self, &Path);
        records(&Self) -> Vec<Damage>;
    }
    Directory {
        matching_dkim_keys(&Self, &str, &str, proto::objects::DkimKeyState)
            -> Vec<Arc<Entry<proto::objects::DkimKey>>>;
        get(&Self, &str) -> Option<Arc<Entry<proto::objects::Tenant>>>;
        count<proto::objects::Tenant>(&Self) -> usize;
        page(&Self, Option<&str>, &str, usize) -> Vec<Arc<Entry<proto::objects::Tenant>>>;
        authenticate(&Self, &[u8], Timestamp) -> Option<Arc<Entry<proto::objects::ApiKey>>>;
        lapsed_key(&Self, &[u8], Timestamp) -> Option<LapsedKey>;
        dkim_keys(&Self, &str, &str) -> Vec<Arc<Entry<proto::objects::DkimKey>>>;
        held_tenants(&Self) -> Arc<BTreeSet<String>>;
        has_suppression_list(&Self, &str) -> bool;
        applied(&Self) -> watch::Receiver<u64>;
    }
    Diversions {
        is_empty(&Self) -> bool;
        all(&Self) -> dyn Iterator<Item = &proto::objects::Diversion>;
        get(&Self, &str, &str) -> Option<&proto::objects::Diversion>;
        matching(&Self, &str) -> dyn Iterator<Item = &proto::objects::Diversion>;
        insert(&mut Self, proto::objects::Diversion);
        remove(&mut Self, &str, &str);
    }
    Excerpt {
        select(&[u16], usize) -> Vec<u16>;
        new(Locator, message::Envelope, Vec<u16>) -> Self;
        of(queue::model::Stored, &[u16]) -> Self;
        numbers(&Self) -> &[u16];
        position(&Self, u16) -> usize;
        recipient(&Self, u16) -> &message::Recipient;
        recipient_mut(&mut Self, u16) -> &mut message::Recipient;
    }
    FileKind { name(Self) -> &'static str; }
    ImplicitTls { applies_to(Self, u16) -> bool; }
    KeyedRequest { first_id(&Self, Timestamp) -> MessageId; }
    Lane {
        new(u8, &str, &str) -> Self;
        from_stored(Bytes) -> Self;
        stored(&Self) -> &Bytes;
        is_default(&Self) -> bool;
        priority(&Self) -> u8;
        tenant(&Self) -> &str;
        weight(&Self, &Directory) -> u32;
    }
    Learned {
        bounce(&str, &str, &str) -> Box<Self>;
        complaint(&str, &str, &str) -> Box<Self>;
    }
    OAuth { missing_directive(&Self) -> Option<&'static str>; }
    PasswordHash {
        new(&str) -> Result<Self, PasswordError>;
        as_str(&Self) -> &str;
        verify(&Self, &str) -> bool;
    }
    Query { new(proto::admin::HistoryRequest) -> Result<Self, SearchError>; }
    Repair { name(Self) -> &'static str; }
    ReplicationFactor {
        new(u64) -> Option<Self>;
        voters(Self) -> usize;
    }
    SealingKeys {
        parse(&[u8]) -> Result<Self, KeyFileError>;
        ids(&Self) -> dyn Iterator<Item = &str>;
        check(&Self, &str) -> Result<(), SealError>;
        seal(&Self, Owner<'_>, &[u8]) -> Result<(String, Vec<u8>), SealError>;
        open(&Self, &str, Owner<'_>, &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError>;
    }
    Share {
        of(u64, u64) -> Self;
        is_exceeded(Self, u64, u64) -> bool;
    }
    Stage { for_recipient(Self, &str, &str, &str, bool) -> Self; }
    StoredAcme {
        keys(&Self) -> dyn Iterator<Item = &proto::storage::AcmeKey>;
        key_authorization(&Self, &str) -> Option<&str>;
    }
    TenantIndex {
        merge(&Self, GroupId, u64, Vec<(String, proto::storage::TenantRow)>);
        view(&Self) -> TenantIndexView<'_>;
    }
    TenantIndexView<'static> {
        applied(&Self, GroupId) -> u64;
        row(&Self, GroupId, &str) -> Option<&proto::storage::TenantRow>;
        open_recipients(&Self, GroupId) -> dyn Iterator<Item = (&Arc<str>, u64)>;
        rows(&Self, &str) -> Vec<proto::peer::TenantRows>;
        usage(&Self, &str, Timestamp) -> Usage;
        changes(&Self, GroupId, u64, usize) -> (Vec<(String, proto::storage::TenantRow)>, u64);
    }
    TlsIncompatibility {
        label(Self) -> &'static str;
        count_in(Self, &message::TlsTally) -> u64;
    }
    TrippedJobs {
        get(&Self, &str, &str) -> Option<proto::objects::Pause>;
        contains(&Self, &str, &str) -> bool;
        contains_name(&Self, &str) -> bool;
        is_empty(&Self) -> bool;
        has_room(&Self, &str) -> bool;
        pauses(&Self) -> dyn Iterator<Item = proto::objects::Pause>;
    }
    Usage { add(&mut Self, &proto::storage::TenantRow, Timestamp); }
    Volume {
        of_message(usize, u64) -> Self;
        plus(Self, Self) -> Self;
        minus(Self, Self) -> Self;
    }
}

implementations! {
    [Clone] for SuppressionDeps;
    [Clone, Debug] for BearerToken, Composed, ConsoleConnection, ContentFilter, Hook, HookResponse,
        InlineKey, MergedBody, Preview, Query, Sharing;
    [Clone, Debug, Default] for Bounced, DamageLog, Sealing, SealingKeys;
    [Clone, Debug, Default, Eq] for Acme, AuthReport, Breakers, Controllers, Directory, Diversions,
        DueLanes, InSync, Learning, RecipientSecrets, StoredAcme, TrippedJobs;
    [Clone, Debug, Default, Hash, Ord] for Lane;
    [Clone, Debug, Display] for FilterServer;
    [Clone, Debug, Eq] for CircuitBreaker, ClusterJoin, ConfigHistory, Damage, Departure, LaneRead,
        LapsedKey, Learned, NextHop, OAuth, Segment, SuppressionQuery, WebhookSecret;
    [Clone, Debug, Eq, From<queue::model::Stored>] for Excerpt;
    [Clone, Debug, Eq, From<smtp::reply::Reply>] for GrpcRefusal;
    [Clone, Debug, Eq, FromStr] for MilterAddress, PasswordHash;
    [Clone, Debug, Ord] for Labels;
    [Clone, Debug, PartialEq] for Entry<proto::objects::Tenant>, LabelledAttempts;
    [Clone, Eq, std::error::Error] for SealError, SearchError, SharedPartError;
    [Clone, proto::accounting::accounting_files_server::AccountingFiles] for FileService;
    [Copy] for GrpcCaller<'static>;
    [Copy, Debug] for Client, Owner<'static>;
    [Copy, Debug, Default, Eq] for LearningOptions, PasswordForms, ReplicationFactor, ServerLimits,
        TenantAudit, Usage;
    [Copy, Debug, Default, Eq, From<proto::peer::MailVolume>] for Volume;
    [Copy, Debug, Display, Eq] for Position;
    [Copy, Debug, Display, Eq, FromStr] for Share;
    [Copy, Debug, Eq] for BodyFault, FileKind, Harm, ImplicitTls, KeyedRequest, LogFormat,
        OnFailure, Repair, ReportedCopy, Reservation, Signal, SourcePlace, Stage, SubjectKind,
        TripEffect;
    [Copy, Debug, Eq, FromStr] for Start;
    [Copy, Debug, Eq, Hash] for BodyOwner, TlsIncompatibility;
    [Copy, Eq, std::error::Error] for HashError, InvalidPosition, KeyFileError, ListsUnreadable,
        NoEvents, PasswordError;
    [Debug] for AcmeCertificate;
    [Debug, Default] for AcmeSlot;
    [Debug, Default, PartialEq] for Collection<proto::objects::Tenant>, Contents;
    [Debug, Display, From<tls::connector::HandshakeError>] for HandshakeFailure;
    [Debug, tokio::io::AsyncRead, tokio::io::AsyncWrite] for WatchedStream<tokio::net::TcpStream>;
    [Default] for TenantIndex;
    [proto::shaping::shaping_server::Shaping] for ShapingService;
}

implement! {
    impl ConsolePort {
        fn answer(&self, _: hyper::Request<hyper::body::Incoming>, _: ConsoleConnection)
            -> BoxFuture<'_, hyper::Response<http_body_util::Full<Bytes>>>;
    }
}

implement! {
    impl Departures {
        fn of(&self, _: &QueueName) -> Departure;
    }
}

implement! {
    impl Gate {
        fn refusal(&self, _: &ProposedMail<'_>) -> Option<smtp::reply::Reply>;
    }
}

implement! {
    impl HookClient {
        fn post<'a>(&'a self, _: &'a Hook, _: MessageId, _: Vec<u8>)
            -> BoxFuture<'a, Result<HookResponse, String>>;
    }
}

implement! {
    impl RestPort {
        fn answer(&self, _: hyper::Request<hyper::body::Incoming>, _: Client)
            -> BoxFuture<'_, hyper::Response<http_body_util::Full<Bytes>>>;
    }
}

implement! {
    impl StateHistory {
        fn search(&self, _: Query)
            -> BoxFuture<'_, Result<proto::admin::HistoryReply, SearchError>>;
        fn indexed_messages(&self, _: String) -> BoxFuture<'_, proto::admin::RecipientIndexReply>;
        fn traffic(&self, _: proto::admin::TrafficSpan)
            -> BoxFuture<'_, proto::admin::TrafficReply>;
    }
}

implement! {
    impl Suppressions {
        fn may_have_entries(&self, _: &str) -> bool;
        fn find(&self, _: SuppressionQuery)
            -> BoxFuture<'_, Result<Vec<Option<proto::objects::Suppression>>, ListsUnreadable>>;
    }
}

implement! {
    impl TenantLedger {
        fn answer(&self, _: &proto::peer::TenantLedgerRequest) -> proto::peer::TenantLedgerReply;
    }
}
