//! The released items of `convoy_node::cluster`.

use convoy_node::cluster::*;

use crate::shapes::prelude::*;

structs! {
    authority::Pair { certificate_pem: String, key_pem: String }
    credentials::Loaded {
        card: files::Card, fingerprint: [u8; 32], validity: subject::Validity, trusted_pem: String,
        chain: Vec<CertificateDer<'static>>, server: Arc<rustls::ServerConfig>,
        joining: Arc<rustls::ServerConfig>, client: Arc<rustls::ClientConfig>,
    }
    doubt::Surroundings {
        mark: Arc<dyn queue::door::MarkUnknown>, work: Arc<dyn queue::door::Work>,
        meta: Arc<dyn queue::door::Meta>, peers: Arc<dyn queue::raft::Peers>,
    }
    egress::Figures {
        open: usize, opened: u64, refused: u64, bytes_out: u64, bytes_in: u64, through_open: usize,
        through_opened: u64, through_failed: u64,
    }
    egress::System {}
    files::Card {
        cluster: String, node: NodeId, partitions: u32, founder: bool, started: bool,
        address: String, members: BTreeMap<NodeId, String>, joined_by: String,
    }
    files::Kept { card: files::Card, authority_pem: String, own_pem: String }
    gate::Gate { 0: fn(path: &str) -> gate::Need }
    joining::Applicant {
        address: String, listener: Option<SocketAddr>, name: String, level: u32, oldest_level: u32,
        version: String, zone: Option<String>,
    }
    limits::Sight {
        key: delivery::limits::Key, limit: u64, period: Duration, granted: u64, used: u64,
        wait: Duration, group: GroupId, state: limits::State,
    }
    limits::Surroundings {
        meta: Arc<dyn queue::door::Meta>, work: Arc<dyn queue::door::Work>,
        peers: Arc<dyn queue::raft::Peers>, partitions: u32,
    }
    limits::terms::Answer {
        number: u64, epoch: u64, learning: bool, settled: bool, right: Option<Vec<NodeId>>,
        grants: Vec<limits::terms::Grant>,
    }
    limits::terms::Ask {
        node: NodeId, incarnation: u64, number: u64, heard: u64, epoch: u64, members: Vec<NodeId>,
        right: Option<Vec<NodeId>>, items: Vec<limits::terms::Item>,
    }
    limits::terms::Grant {
        bound: delivery::limits::Bound, serial: u64, amount: Option<u64>, keep: bool,
        wait: Option<Duration>,
    }
    limits::terms::Item {
        bound: delivery::limits::Bound, amount: u64, grant: Option<(u64, u64)>, used: u64,
        wanted: u64, wait: Duration,
    }
    policies::Surroundings {
        meta: Arc<dyn queue::door::Meta>, dns: Arc<dyn dns::Resolve>, web: Arc<tls::https::Web>,
        config: Arc<ArcSwap<config::Config>>, runtime: tokio::runtime::Handle,
    }
    steward::Left { handed: Vec<GroupId>, kept: Vec<GroupId>, stuck: Vec<GroupId> }
    steward::Steward {
        meta: Arc<dyn queue::door::Meta>, groups: Arc<dyn queue::door::Groups>,
        sending: Arc<dyn steward::Sending>, collecting: Arc<dyn steward::Collecting>,
        handing: parking_lot::Mutex<BTreeSet<GroupId>>,
        description: watch::Receiver<Option<queue::cluster::Description>>,
    }
    subject::NoSubject {}
    subject::Subject { cluster: String, peer: id::Peer }
    subject::Validity { from: Timestamp, until: Timestamp }
    tlsrpt::maker::Surroundings {
        meta: Arc<dyn queue::door::Meta>, inbox: Arc<dyn queue::door::Inbox>,
        inspect: Arc<dyn queue::door::Inspect>, dns: Arc<dyn dns::Resolve>,
        web: Arc<tls::https::Web>, config: Arc<ArcSwap<config::Config>>,
    }
    token::JoinToken { secret: [u8; 16], fingerprint: [u8; 32], expires_at: Timestamp }
}

enums! {
    accept::Caller { Known(id::Peer), Stranger(SocketAddr), Removed(NodeId) }
    authority::AuthorityError { Unusable(String), Key, Making(rcgen::Error) }
    credentials::CredentialsError {
        Files(files::FilesError), Unusable(String), Authority(authority::AuthorityError),
    }
    files::FilesError {
        Io { path: PathBuf, source: io::Error }, Damaged { path: PathBuf, what: String },
    }
    gate::Need { Nothing, Role(id::Role), Node }
    joining::JoinError {
        Token(token::BadToken), Expired(Timestamp), Occupied(PathBuf),
        OtherCluster { path: PathBuf, node: NodeId, cluster: String },
        Unreachable { address: String, reason: String }, Later { address: String, reason: String },
        Refused(String), Listener { address: SocketAddr, reason: io::Error },
        Key(authority::AuthorityError), Credentials(credentials::CredentialsError),
    }
    joining::Readiness { Fresh, Member }
    limits::State { Alone, Granted, Learning, SafeShare, Nothing }
    steward::Kept {
        NotLed(GroupId), NoSuccessor(GroupId), NotTaken(GroupId, NodeId), UnderWay(GroupId),
        Failed(String),
    }
    tlsrpt::maker::NoPreview { Off, Nothing(String) }
    token::BadToken { Other, Damaged }
}

aliases! {
    gate::Needs = fn(path: &str) -> gate::Need;
}

constants! {
    authority::NODE_LIFE: Duration;
    credentials::JOIN_PROTOCOL: &[u8];
    credentials::PROTOCOL: &[u8];
    egress::System: egress::System;
    limits::terms::GATHERING: Duration;
    limits::terms::GIVEN_BACK: Duration;
    limits::terms::LEASE: Duration;
    limits::terms::LEASE_COUNTED: Duration;
    limits::terms::RIGHT: Duration;
    limits::terms::RIGHT_COUNTED: Duration;
    subject::ANY_NODE: &str;
    subject::NoSubject: subject::NoSubject;
    tlsrpt::TELL_EVERY: Duration;
}

functions! {
    accept::accept(
        tokio::net::TcpListener, Arc<credentials::Credentials>,
        watch::Receiver<Arc<queue::cluster::Cluster>>,
    ) -> tonic::codegen::tokio_stream::wrappers::ReceiverStream<io::Result<accept::Connection>>;
    authority::fingerprint(&CertificateDer<'_>) -> [u8; 32];
    authority::found(Timestamp) -> Result<queue::cluster::Identity, authority::AuthorityError>;
    authority::succeed(&queue::cluster::Identity, Timestamp)
        -> Result<queue::cluster::OtherAuthority, authority::AuthorityError>;
    dial::transport(&Arc<credentials::Credentials>) -> Arc<transport::Transport>;
    doubt::mark_left_open(&doubt::Journal, &dyn queue::door::MarkUnknown, &dyn queue::door::Meta)
        -> dyn Future<Output = ()>;
    doubt::start(&Arc<doubt::Journal>, &Arc<doubt::Foreign>, doubt::Surroundings)
        -> Vec<tokio::task::JoinHandle<()>>;
    egress::present(&config::Config) -> BTreeSet<IpAddr>;
    files::keep_pending_key(&Path, &str) -> Result<(), files::FilesError>;
    files::pending_key(&Path) -> Option<String>;
    files::read(&Path) -> Result<Option<files::Kept>, files::FilesError>;
    files::write(&Path, &files::Kept) -> Result<(), files::FilesError>;
    files::write_card(&Path, &files::Card) -> Result<(), files::FilesError>;
    join::server(Arc<dyn queue::door::Meta>, u32)
        -> proto::join::join_server::JoinServer<join::JoinService>;
    joining::check(&Path, &credentials::Credentials, &token::JoinToken)
        -> Result<joining::Readiness, joining::JoinError>;
    joining::join(&str, &token::JoinToken, joining::Applicant, &credentials::Credentials, fn(&str))
        -> dyn Future<Output = Result<files::Card, joining::JoinError>>;
    placement::changes(&queue::cluster::Cluster, &[GroupId])
        -> Vec<(GroupId, queue::cluster::Placement)>;
    policies::as_kept(&str, &tls::sts::Policy) -> queue::cluster::tls::StsPolicy;
    renewal::renew(&credentials::Credentials, files::Card, &queue::cluster::Identity, Timestamp)
        -> Result<(), credentials::CredentialsError>;
    renewal::run(Arc<credentials::Credentials>, Arc<dyn queue::door::Meta>, u32)
        -> dyn Future<Output = ()>;
    subject::name_of(NodeId) -> String;
    subject::serial_of(&CertificateDer<'_>) -> Option<queue::cluster::Serial>;
    ticket_secrets::run(Arc<dyn queue::door::Meta>) -> dyn Future<Output = ()>;
    tlsrpt::writer::report(&proto::storage::TlsDay, &config::settings::TlsReporting, String)
        -> convoy_tlsrpt::Report;
    tlsrpt::writer::seconds_of(u32) -> (u64, u64);
    token::claim(&[u8], &[u8]) -> [u8; 32];
    token::hash(&[u8]) -> [u8; 32];
}

methods! {
    authority::Authority {
        of(&queue::cluster::Identity) -> Result<Self, authority::AuthorityError>;
        trusted_pem(&Self) -> &str;
        certificate_pem(&Self) -> &str;
        fingerprint(&Self) -> [u8; 32];
        node(&Self, NodeId, &str, &[u8], Timestamp) -> Result<String, authority::AuthorityError>;
        node_for(&Self, NodeId, &str, &[u8], Timestamp, Duration)
            -> Result<String, authority::AuthorityError>;
        operator(&Self, &str, id::Role, Timestamp, Duration)
            -> Result<authority::Pair, authority::AuthorityError>;
    }
    authority::NodeKey {
        generate() -> Result<Self, authority::AuthorityError>;
        from_pem(&str) -> Result<Self, authority::AuthorityError>;
        public(&Self) -> Vec<u8>;
        pem(&Self) -> String;
    }
    credentials::Credentials {
        open(&Path) -> Result<Self, credentials::CredentialsError>;
        open_reporting(&Path, indirect::DamageLog) -> Result<Self, credentials::CredentialsError>;
        report_if_missing(&Self);
        keep_scrubbing(Arc<Self>) -> dyn Future<Output = ()>;
        loaded(&Self) -> Option<Arc<credentials::Loaded>>;
        watch(&Self) -> watch::Receiver<Option<Arc<credentials::Loaded>>>;
        card(&Self) -> Option<files::Card>;
        note_started(&Self) -> Result<(), credentials::CredentialsError>;
        joining_key(&Self) -> Result<authority::NodeKey, credentials::CredentialsError>;
        install(&Self, files::Card, &str, &authority::Pair)
            -> Result<(), credentials::CredentialsError>;
    }
    dial::TlsDial { new(Arc<credentials::Credentials>) -> Self; }
    doubt::InDoubtService {
        new(Arc<doubt::Foreign>) -> Self;
        server(Arc<doubt::Foreign>) -> doubt::InDoubtServer<Self>;
    }
    doubt::Journal {
        open(&Path) -> io::Result<Self>;
        open_reporting(&Path, &indirect::DamageLog) -> io::Result<Self>;
    }
    egress::Tunnels {
        start(
            Arc<ArcSwap<config::Config>>, &dyn queue::door::Meta, Arc<dyn queue::raft::Peers>,
            Arc<dyn egress::Look>, &tokio::runtime::Handle,
        ) -> Self;
        server(&Self) -> proto::egress::egress_server::EgressServer<egress::Service>;
        present(&Self) -> watch::Receiver<BTreeSet<IpAddr>>;
        config_changed(&Self);
        lives(&Self, IpAddr) -> bool;
        figures(&Self) -> egress::Figures;
        drain(&Self, Duration) -> dyn Future<Output = ()>;
    }
    limits::Driver {
        new(limits::Surroundings) -> Arc<Self>;
        service(&Arc<Self>) -> proto::limits::limits_server::LimitsServer<limits::driver::Service>;
        sights(&Self) -> Vec<(limits::Sight, Option<NodeId>)>;
        run(Arc<Self>) -> dyn Future<Output = ()>;
    }
    limits::coordinator::Coordinator {
        new(u64, &[NodeId], Vec<(Vec<NodeId>, Instant)>, Instant) -> Self;
        epoch(&Self) -> u64;
        ask(&mut Self, &limits::terms::Ask, &[NodeId], Instant) -> Option<limits::terms::Answer>;
    }
    limits::holder::Holder {
        new(NodeId, u64, u32, Vec<NodeId>) -> Self;
        is_alone(&Self) -> bool;
        set_members(&mut Self, Vec<NodeId>, Instant);
        share(&mut Self, &delivery::limits::Bound, delivery::limits::Usage, Instant)
            -> delivery::limits::Share;
        is_urgent(&mut Self) -> bool;
        is_short(&Self, Instant) -> bool;
        leases(&Self) -> usize;
        next_end(&Self, Instant) -> Option<Instant>;
        ask(&mut Self, GroupId, Instant) -> Option<limits::terms::Ask>;
        answer(&mut Self, GroupId, &limits::terms::Answer, Instant, Instant) -> bool;
        tidy(&mut Self, Instant);
        sights(&Self, Instant) -> Vec<limits::Sight>;
    }
    policies::Policies {
        new(policies::Surroundings) -> Arc<Self>;
        kept(&Self, &str) -> Option<queue::cluster::tls::StsPolicy>;
        refresh(
            &Self, &str,
        ) -> dyn Future<Output = Result<Option<Arc<tls::sts::Policy>>,
            tls::sts::fetch::FetchFault>>;
        renew(Arc<Self>) -> dyn Future<Output = ()>;
    }
    steward::Steward {
        run(Arc<Self>, watch::Receiver<bool>) -> dyn Future<Output = ()>;
        hand_over(&Arc<Self>, GroupId, NodeId) -> dyn Future<Output = Result<(), steward::Kept>>;
        hand_over_all(&Arc<Self>) -> dyn Future<Output = steward::Left>;
    }
    subject::Subject { of(&CertificateDer<'_>) -> Result<Self, subject::NoSubject>; }
    subject::Validity {
        of(&CertificateDer<'_>) -> Option<Self>;
        is_due(&Self, Timestamp) -> bool;
    }
    tlsrpt::counter::Counter {
        new(Arc<dyn queue::door::Meta>, Arc<ArcSwap<config::Config>>) -> Arc<Self>;
        run(Arc<Self>) -> dyn Future<Output = ()>;
        tell(&Self) -> dyn Future<Output = ()>;
    }
    tlsrpt::maker::Maker {
        new(tlsrpt::maker::Surroundings) -> Arc<Self>;
        run(Arc<Self>) -> dyn Future<Output = ()>;
        counted(&Self, u32, &str) -> dyn Future<Output = Option<proto::storage::TlsDay>>;
        preview(&Self, u32, &str) -> dyn Future<Output = Result<String, tlsrpt::maker::NoPreview>>;
    }
    token::JoinToken {
        generate([u8; 32], Timestamp) -> Self;
        hash(&Self) -> [u8; 32];
        text(&Self) -> String;
    }
    transport::Transport { new(Arc<dyn transport::Dial>) -> Arc<Self>; }
}

implementations! {
    [Clone] for authority::Pair, credentials::Loaded, files::Kept, gate::Gated<u32>;
    [Clone, Debug] for joining::Applicant, limits::coordinator::Coordinator, limits::holder::Holder;
    [Clone, Debug, Default, Eq] for steward::Left;
    [Clone, Debug, Display, Eq, FromStr] for subject::Subject;
    [Clone, Debug, Eq] for accept::Caller, files::Card, limits::Sight, limits::terms::Answer,
        limits::terms::Ask, limits::terms::Grant, limits::terms::Item;
    [Clone, Debug, Eq, FromStr] for token::JoinToken;
    [Clone, Debug, proto::limits::limits_server::Limits] for limits::driver::Service;
    [Clone, Eq, std::error::Error] for steward::Kept, tlsrpt::maker::NoPreview;
    [Clone, proto::egress::egress_server::Egress] for egress::Service;
    [Copy] for gate::Gate;
    [Copy, Debug, Default, Eq] for egress::Figures;
    [Copy, Debug, Default, egress::Look] for egress::System;
    [Copy, Debug, Eq] for gate::Need, joining::Readiness, limits::State, subject::Validity;
    [Copy, Eq, std::error::Error] for subject::NoSubject, token::BadToken;
    [Debug, Default] for doubt::Foreign;
    [Debug, delivery::limits::Shared] for limits::Driver;
    [From<rustls::Error>, std::error::Error] for credentials::CredentialsError;
    [delivery::egress::Egress] for egress::Tunnels;
    [proto::indoubt::in_doubt_server::InDoubt] for doubt::InDoubtService;
    [proto::join::join_server::Join] for join::JoinService;
    [queue::door::Doubts] for doubt::Journal;
    [queue::raft::Peers] for transport::Transport;
    [std::error::Error] for authority::AuthorityError, files::FilesError, joining::JoinError;
    [tls::report::TlsReports] for tlsrpt::counter::Counter;
    [tls::sts::StsPolicies] for policies::Policies;
    [tokio::io::AsyncRead, tokio::io::AsyncWrite, tonic::transport::server::Connected] for
        accept::Connection;
    [transport::Dial] for dial::TlsDial;
    [transport::Io] for tokio::net::TcpStream;
}

implement! {
    impl egress::Look {
        fn has(&self, _: IpAddr) -> io::Result<bool>;
    }
}

implement! {
    impl steward::Collecting {
        fn hindrance(&self, _: NodeId) -> BoxFuture<'_, Option<String>>;
    }
}

implement! {
    impl steward::Sending {
        fn idle(&self, _: GroupId) -> BoxFuture<'_, ()>;
    }
}

implement! {
    impl transport::Dial {
        fn dial(&self, _: NodeId, _: String)
            -> BoxFuture<'static, io::Result<Box<dyn transport::Io>>>;
    }
}
