//! The released items of `convoy_node::delivery`.

use convoy_node::delivery::*;

use crate::shapes::prelude::*;

structs! {
    Doors {
        work: Arc<dyn queue::door::Work>, doubts: Arc<dyn queue::door::Doubts>,
        resolver: Arc<dyn dns::Resolve>, exchangers: Arc<dns::exchangers::Exchangers>,
        validator: Arc<dyn dns::validate::Validate>, policies: Arc<dyn tls::sts::StsPolicies>,
        reports: Arc<dyn tls::report::TlsReports>, shared: Arc<dyn limits::Shared>,
        egress: Arc<dyn egress::Egress>, lists: Option<Arc<dyn indirect::Suppressions>>,
    }
    Visit {
        queue: QueueName, candidate: dns::route::Candidate, connect: bool, use_dane: bool,
        use_mta_sts: bool,
    }
    egress::Cut { 0: String }
    egress::Places { here: bool, nodes: Vec<NodeId>, had: Option<NodeId> }
    egress::Route { source: IpAddr, destination: SocketAddr, timeout: Duration }
    egress::Tunnel {
        local: SocketAddr, stream: Box<dyn egress::Io>, leaving: watch::Receiver<bool>,
    }
    limits::Bound { key: limits::Key, measure: limits::Measure, units: u64, period: Duration }
    limits::Share { units: u64, held: u64, ready_at: Option<Instant> }
    limits::Usage {
        used: u64, wanted: u64, wanted_until: Option<Instant>, busy_until: Option<Instant>,
    }
}

enums! {
    Sight { Fact(String), Problem(String), Sent(String), Received(String) }
    egress::NoTunnel { Server(String), Node(String) }
    limits::Measure { Places, Events { step: u64, gap: Duration } }
}

aliases! {
    TraceLine = (Timestamp, String);
}

methods! {
    Counters {
        connections(&Self) -> u64;
        connections_top(&Self) -> u64;
        reset_top(&Self);
        delivered(&Self) -> (u64, u64, u64);
        attempts(&Self) -> message::Attempts;
        labelled_attempts(&Self) -> Vec<indirect::LabelledAttempts>;
        lately(&Self) -> Vec<(QueueName, message::Outcomes)>;
        lately_in_shared_queues(&Self) -> Vec<((QueueName, String), message::Outcomes)>;
        lately_by_source(&Self) -> Vec<(String, IpAddr, message::Outcomes)>;
    }
    Delivery {
        start(Arc<ArcSwap<config::Config>>, Doors, Vec<actix_rt::ArbiterHandle>) -> Self;
        config_changed(&Self);
        tls_files_changed(&Self);
        counters(&Self) -> &Counters;
        connections_by_queue(&Self) -> Vec<(QueueName, u64)>;
        failures(&Self) -> Vec<(QueueName, queue::activity::Activity)>;
        signatures(&Self) -> (u64, u64);
        unsigned_messages(&Self) -> Vec<(&'static str, u64, u64)>;
        alignment_counts(&Self) -> Vec<(&'static str, u64)>;
        preview(&Self, indirect::Composed, &QueueName)
            -> dyn Future<Output = Option<indirect::Preview>>;
        suppressed_recipients(&Self) -> u64;
        activity(&Self) -> HashMap<QueueName, queue::activity::Activity>;
        next_due(&Self, &QueueName) -> Option<Timestamp>;
        is_on_hold(&Self, &QueueName) -> bool;
        trace(&Self, QueueName) -> Option<mpsc::Receiver<(Timestamp, String)>>;
        visit(&Self, Visit) -> mpsc::Receiver<Sight>;
        visit_from(&Self, Visit, Option<IpAddr>) -> mpsc::Receiver<Sight>;
        next_hops(&Self, &QueueName, Option<IpAddr>)
            -> dyn Future<Output = Result<Vec<(dns::route::Candidate, Option<IpAddr>)>, String>>;
        locate(&Self, IpAddr) -> egress::Places;
        watch(&Self, MessageId, Vec<String>) -> Option<mpsc::Receiver<proto::admin::WatchEvent>>;
        is_free(&Self, &QueueName) -> bool;
        diverted(&Self, &config::Config, &message::Envelope) -> Vec<(usize, QueueName)>;
        route_around_blocks(&Self, Arc<dyn queue::door::Meta>) -> dyn Future<Output = ()>;
        wake(&Self, QueueName);
        reroute(&Self, Vec<(Locator, Vec<u16>)>, &[String]) -> dyn Future<Output = u64>;
        bounce(&Self, Vec<queue::model::Target>, &message::Outcome)
            -> dyn Future<Output = Result<indirect::Bounced, queue::door::ReportError>>;
        share_broken_tls(&Self, Arc<dyn queue::door::Meta>) -> dyn Future<Output = ()>;
        share_modes(&Self, Arc<dyn queue::door::Meta>, Arc<dyn queue::door::Inbox>)
            -> dyn Future<Output = ()>;
        shape(&Self, Arc<dyn queue::door::Meta>, Arc<dyn queue::raft::Peers>)
            -> dyn Future<Output = ()>;
        shaping_service(&Self)
            -> proto::shaping::shaping_server::ShapingServer<indirect::ShapingService>;
        broken_tls(&Self) -> Vec<queue::cluster::BrokenHost>;
        forget_broken_tls(&Self, &str) -> dyn Future<Output = u64>;
        tls_lately(&Self) -> message::TlsLately;
        tls_since_start(&Self) -> message::TlsTally;
        idle(&Self, GroupId) -> dyn Future<Output = ()>;
        stop(&Self) -> dyn Future<Output = ()>;
    }
    egress::Places { is_somewhere(&Self) -> bool; }
    limits::Bound {
        connections(limits::Key, u32) -> Self;
        events(limits::Key, config::settings::Rate) -> Self;
        gap(&Self) -> Duration;
        sustained_rate(&Self, u64) -> Option<config::settings::Rate>;
    }
    limits::Key {
        of_queue(&str, &QueueName) -> Self;
        of_source(&str, &QueueName, IpAddr) -> Self;
        of_host(&str, &str, IpAddr) -> Self;
        of_vmta(&str, &str) -> Self;
        from_text(&str) -> Self;
        as_str(&Self) -> &str;
    }
}

implementations! {
    [AsRef<str>, Clone, Debug, Display, Hash, Ord] for limits::Key;
    [Clone, Debug] for Visit;
    [Clone, Debug, Default, Eq] for egress::Places;
    [Clone, Debug, Eq] for Sight, limits::Bound;
    [Clone, Eq, std::error::Error] for egress::Cut, egress::NoTunnel;
    [Copy, Debug, Eq] for egress::Route, limits::Measure, limits::Share, limits::Usage;
    [Debug, Default] for Counters;
    [Debug, Default, egress::Egress] for egress::Alone;
    [Debug, Default, limits::Shared] for limits::Alone;
    [egress::Io] for tokio::net::TcpStream;
}

implement! {
    impl egress::Egress {
        fn places(&self, _: IpAddr) -> egress::Places;
        fn connect(&self, _: NodeId, _: egress::Route)
            -> BoxFuture<'static, Result<egress::Tunnel, egress::NoTunnel>>;
        fn missing(&self, _: IpAddr) -> bool;
        fn changes(&self) -> watch::Receiver<u64>;
    }
}

implement! {
    #[derive(Debug)]
    impl limits::Shared {
        fn share(&self, _: &limits::Bound, _: limits::Usage, _: Instant) -> limits::Share;
        fn changed(&self) -> watch::Receiver<u64>;
    } provided {
        fn set_idle(&self, _: &limits::Key, _: u64);
    }
}
