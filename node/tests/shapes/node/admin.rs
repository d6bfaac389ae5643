//! The released items of `convoy_node::admin`.

use convoy_node::admin::*;

use crate::shapes::prelude::*;

structs! {
    Ports {
        queue: Arc<dyn queue::door::Inspect>, ingress: Arc<dyn ports::IngressPort>,
        delivery: Arc<dyn ports::DeliveryPort>, examine: Arc<dyn queue::door::Examine>,
        cluster: Arc<dyn ports::ClusterPort>, accounting: Arc<dyn ports::AccountingPort>,
        runtime: Arc<dyn ports::RuntimePort>, certificates: Arc<dyn certificates::CertificatePort>,
        founding: Arc<dyn ports::FoundingPort>, tls: Arc<dyn ports::TlsPort>,
        dns: Arc<dyn dns::Resolve>, monitor: Arc<monitor::Monitor>,
        meta: Arc<dyn queue::door::Meta>, peers: Arc<dyn queue::raft::Peers>,
    }
    certificates::CertificateFacts {
        certificates: Vec<proto::admin::Certificate>, loaded_at: Timestamp,
        refused: Option<(Timestamp, String)>,
    }
    ports::AcctFigures { collector: Option<NodeId>, here: proto::admin::AcctReplica }
    ports::AcctRows { rows: Vec<proto::admin::AcctRow>, cut: bool, unnamed: bool }
    ports::CertificateFigures { name: String, expires_at: Timestamp }
    ports::ConnectionFigures { current: u64, top: u64 }
    ports::Founded { cluster: String, address: String }
    ports::Leadership { group: GroupId, leader: Option<NodeId>, led: bool, spare: Option<usize> }
    ports::LimitFigures {
        name: String, queue: QueueName, source: String, limit: u64, period: Duration, granted: u64,
        used: u64, wait: Duration, coordinator: Option<NodeId>, state: proto::admin::LimitState,
    }
    ports::NodeFigures {
        node: NodeId, host_name: String, most_inbound: u32, most_outbound: u32, started: Timestamp,
        state: ports::RunState, pressure: queue::model::Pressure, free_bytes: u64, size_bytes: u64,
        memory_bytes: u64, most_memory_bytes: u64, partitions: Vec<proto::admin::Partition>,
        tunnels: proto::admin::Tunnels, refusing: Option<health::Unready>,
        damage: Vec<indirect::Damage>,
    }
    ports::Pass { text: String, expires_at: Timestamp }
    ports::Visit {
        queue: QueueName, host: String, address: SocketAddr, domain: Option<String>, connect: bool,
        use_dane: bool, use_mta_sts: bool,
    }
    window::Tally { recipients: u64, messages: u64, bytes: u64 }
    window::Windows {
        total: window::Tally, last_hour: window::Tally, top_hour: window::Tally,
        last_minute: window::Tally, top_minute: window::Tally,
    }
}

enums! {
    health::Unready {
        Starting, Draining, Stopping, DiskFull, OthersFull, Stalled, Crowded, LowMemory, NoLeader,
        CatchingUp,
    }
    ports::CheckSource { Running, File(PathBuf), Text(String) }
    ports::Refusal { Refused(String), Unavailable(String), Failed(String) }
    ports::Revoke { Operator(String), Serial(queue::cluster::Serial) }
    ports::RunState { Starting, Running, Draining, Stopping }
    ports::Succession { Begin, End }
    socket::SocketError {
        InUse(PathBuf), NotASocket(PathBuf), Io { path: PathBuf, source: io::Error },
    }
}

aliases! {
    CheckApi = fn(tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status>;
}

constants! {
    API_KEY: &str;
    LOCAL_KEY: &str;
}

functions! {
    server(
        Service,
    ) -> tonic::service::interceptor::InterceptedService<proto::admin::admin_server::AdminServer<
        Service>, fn(tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status>>;
    access::role_for(&str) -> Option<id::Role>;
    health::ready(&ports::NodeFigures, &[ports::Leadership], bool) -> Result<(), health::Unready>;
    monitor::run(Arc<monitor::Monitor>, Arc<dyn ports::IngressPort>, Arc<dyn ports::DeliveryPort>)
        -> dyn Future<Output = ()>;
    socket::bind(&Path)
        -> dyn Future<Output = Result<tokio::net::UnixListener, socket::SocketError>>;
}

methods! {
    Service { new(Arc<Ports>) -> Self; }
    monitor::Monitor {
        sample(&Self, Instant, window::Tally, window::Tally);
        reset(&Self, window::Tally, window::Tally);
        windows(&Self) -> (window::Windows, window::Windows);
    }
    probes::Probes {
        start(SocketAddr, Arc<Ports>, Arc<dyn ports::HealthPort>)
            -> dyn Future<Output = io::Result<Self>>;
        address(&Self) -> SocketAddr;
    }
    web::Pages {
        new(Arc<Ports>, Arc<dyn web::WebPort>) -> Self;
        with_api(Self, Arc<dyn indirect::RestPort>) -> Self;
        with_console(Self, Arc<dyn indirect::ConsolePort>) -> Self;
    }
    web::Web {
        start(std::net::TcpListener, &Arc<web::Pages>) -> io::Result<Self>;
        address(&Self) -> SocketAddr;
        close(Self) -> dyn Future<Output = ()>;
    }
    window::Meter {
        sample(&mut Self, u64, window::Tally);
        reset(&mut Self, window::Tally);
        windows(&Self) -> window::Windows;
    }
    window::Tally { since(Self, Self) -> Self; }
}

implementations! {
    [Clone, Debug] for ports::NodeFigures;
    [Clone, Debug, Default] for certificates::CertificateFacts, ports::AcctFigures, ports::AcctRows,
        window::Meter;
    [Clone, Debug, Default, Eq] for ports::Founded;
    [Clone, Debug, Eq] for ports::CertificateFigures, ports::CheckSource, ports::LimitFigures,
        ports::Pass, ports::Revoke, ports::Visit;
    [Clone, Eq, std::error::Error] for ports::Refusal;
    [Clone, proto::admin::admin_server::Admin] for Service;
    [Copy, Debug, Default, Eq] for ports::ConnectionFigures, window::Tally, window::Windows;
    [Copy, Debug, Eq] for ports::Leadership, ports::RunState, ports::Succession;
    [Copy, Eq, std::error::Error] for health::Unready;
    [Debug] for web::Web;
    [Debug, Default] for monitor::Monitor;
    [std::error::Error] for socket::SocketError;
}

implement! {
    impl certificates::CertificatePort {
        fn certificates(&self) -> certificates::CertificateFacts;
        fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>>;
    } provided {
        fn acme(&self) -> Option<proto::admin::AcmeStatus>;
    }
}

implement! {
    impl ports::AccountingPort {
        fn rotate(&self, _: Option<String>) -> BoxFuture<'_, Result<u64, ports::Refusal>>;
        fn figures(&self) -> BoxFuture<'_, ports::AcctFigures>;
        fn find(&self, _: MessageId) -> BoxFuture<'_, ports::AcctRows>;
        fn marks(&self) -> BTreeMap<GroupId, queue::model::OutboxPosition>;
    }
}

implement! {
    impl ports::ClusterPort {
        fn me(&self) -> NodeId;
        fn cluster(&self) -> Arc<queue::cluster::Cluster>;
        fn others(&self) -> Vec<(NodeId, Result<Channel, String>)>;
        fn groups(&self) -> Vec<queue::model::GroupFigures>;
        fn transfer(&self, _: GroupId, _: NodeId) -> BoxFuture<'_, Result<(), ports::Refusal>>;
        fn set_standing(&self, _: NodeId, _: queue::cluster::Standing)
            -> BoxFuture<'_, Result<(), ports::Refusal>>;
        fn balance(&self) -> BoxFuture<'_, Result<u64, ports::Refusal>>;
        fn raise_level(&self, _: u32) -> BoxFuture<'_, Result<(), ports::Refusal>>;
    } provided {
        fn zone(&self) -> Option<String>;
        fn set_replication_factor(&self, _: indirect::ReplicationFactor)
            -> BoxFuture<'_, Result<(), ports::Refusal>>;
    }
}

implement! {
    impl ports::DeliveryPort {
        fn delivered(&self) -> window::Tally;
        fn attempts(&self) -> message::Attempts;
        fn lately(&self) -> Vec<(QueueName, message::Outcomes)>;
        fn connections(&self) -> ports::ConnectionFigures;
        fn reset_top(&self);
        fn activity(&self) -> HashMap<QueueName, queue::activity::Activity>;
        fn is_on_hold(&self, _: &QueueName) -> bool;
        fn trace(&self, _: QueueName)
            -> Result<mpsc::Receiver<(Timestamp, String)>, ports::Refusal>;
        fn visit(&self, _: ports::Visit) -> mpsc::Receiver<proto::admin::ResolveStep>;
        fn tls(&self) -> message::TlsLately;
        fn tls_since_start(&self) -> message::TlsTally;
        fn signatures(&self) -> (u64, u64);
        fn broken_tls(&self) -> Vec<queue::cluster::BrokenHost>;
        fn forget_broken_tls<'a>(&'a self, _: &'a str) -> BoxFuture<'a, u64>;
        fn limits(&self) -> Vec<ports::LimitFigures>;
        fn home(&self, _: QueueName) -> BoxFuture<'_, QueueName>;
        fn reroute(&self, _: Vec<(Locator, Vec<u16>)>, _: Vec<String>) -> BoxFuture<'_, u64>;
        fn wake(&self, _: QueueName);
    } provided {
        fn labelled_attempts(&self) -> Vec<indirect::LabelledAttempts>;
        fn connections_by_queue(&self) -> Vec<(QueueName, u64)>;
        fn lately_in_shared_queues(&self) -> Vec<((QueueName, String), message::Outcomes)>;
        fn lately_by_source(&self) -> Vec<(String, IpAddr, message::Outcomes)>;
        fn failures(&self) -> Vec<(QueueName, queue::activity::Activity)>;
        fn next_due(&self, _: &QueueName) -> Option<Timestamp>;
        fn visit_from(&self, _: ports::Visit, _: Option<IpAddr>)
            -> mpsc::Receiver<proto::admin::ResolveStep>;
        fn next_hops<'a>(&'a self, _: &'a QueueName, _: Option<IpAddr>)
            -> BoxFuture<'a, Result<Vec<indirect::NextHop>, String>>;
        fn locate(&self, _: IpAddr) -> indirect::SourcePlace;
        fn watch(&self, _: MessageId, _: Vec<String>)
            -> Option<mpsc::Receiver<proto::admin::WatchEvent>>;
        fn unsigned_messages(&self) -> Vec<(&'static str, u64, u64)>;
        fn alignment_counts(&self) -> Vec<(&'static str, u64)>;
        fn preview<'a>(&'a self, _: indirect::Composed, _: &'a QueueName)
            -> BoxFuture<'a, Option<indirect::Preview>>;
        fn suppressed_recipients(&self) -> u64;
        fn bounce(&self, _: Vec<queue::model::Target>, _: message::Outcome)
            -> Option<BoxFuture<'_, Result<indirect::Bounced, queue::door::ReportError>>>;
    }
}

implement! {
    impl ports::FoundingPort {
        fn init(&self, _: Option<String>) -> BoxFuture<'_, Result<ports::Founded, ports::Refusal>>;
        fn token(&self, _: Duration, _: Option<NodeId>)
            -> BoxFuture<'_, Result<ports::Pass, ports::Refusal>>;
        fn operator(&self, _: &str, _: id::Role, _: Duration)
            -> BoxFuture<'_, Result<ports::Pass, ports::Refusal>>;
        fn revoke(&self, _: ports::Revoke) -> BoxFuture<'_, Result<u64, ports::Refusal>>;
        fn succession(&self, _: ports::Succession) -> BoxFuture<'_, Result<(), ports::Refusal>>;
        fn address(&self) -> String;
    }
}

implement! {
    impl ports::HealthPort {
        fn groups(&self) -> Vec<ports::Leadership>;
        fn leaving(&self) -> bool;
        fn certificates(&self) -> Vec<ports::CertificateFigures>;
        fn marked_unknown(&self) -> u64;
    }
}

implement! {
    impl ports::IngressPort {
        fn accepted(&self) -> window::Tally;
        fn connections(&self) -> ports::ConnectionFigures;
        fn tls_since_start(&self) -> message::TlsTally;
        fn reset_top(&self);
    } provided {
        fn tenant_refusals(&self) -> Vec<(&'static str, u64)>;
        fn filter_verdicts(&self) -> Vec<(String, &'static str, u64)>;
        fn compose(&self, _: &proto::admin::PreflightRequest, _: smtp::address::Address)
            -> Result<indirect::Composed, String>;
        fn send_test(
            &self, _: proto::admin::SendTestRequest, _: smtp::address::Address, _: MessageId,
        ) -> BoxFuture<'_, Result<proto::admin::TestMessage, String>>;
    }
}

implement! {
    impl ports::RuntimePort {
        fn figures(&self) -> ports::NodeFigures;
        fn config(&self) -> Arc<config::Config>;
        fn settings(&self, _: &str, _: &str) -> Result<proto::admin::SettingsReply, ports::Refusal>;
        fn reload(&self) -> BoxFuture<'_, Result<Vec<proto::admin::Diagnostic>, ports::Refusal>>;
        fn check(&self, _: ports::CheckSource)
            -> BoxFuture<'_, Result<Vec<proto::admin::Diagnostic>, ports::Refusal>>;
        fn verify(&self, _: config::Bundle)
            -> BoxFuture<'_, Result<Vec<proto::admin::Diagnostic>, ports::Refusal>>;
        fn in_force(&self) -> watch::Receiver<config::InForce>;
        fn rotate_log(&self) -> BoxFuture<'_, Result<(), ports::Refusal>>;
        fn drain(&self) -> BoxFuture<'_, Result<proto::admin::DrainReply, ports::Refusal>>;
        fn undrain(&self);
    } provided {
        fn spool(&self) -> PathBuf;
        fn fresh_resolver(&self) -> Result<Arc<dyn dns::Resolve>, ports::Refusal>;
        fn descriptor_shortfall(&self) -> Option<(String, String)>;
    }
}

implement! {
    impl ports::TlsPort {
        fn refresh_policy(&self, _: String)
            -> BoxFuture<'_, Result<Option<queue::cluster::tls::StsPolicy>, ports::Refusal>>;
        fn preview_report(&self, _: u32, _: String)
            -> BoxFuture<'_, Result<String, ports::Refusal>>;
    }
}

implement! {
    impl web::WebPort {
        fn config(&self) -> Arc<config::Config>;
        fn tls(&self) -> Option<Arc<rustls::ServerConfig>>;
        fn shook_hands(&self, _: IpAddr, _: Result<&rustls::ServerConnection, &io::Error>);
    } provided {
        fn has_certificate(&self) -> bool;
    }
}
