//! The released items of `convoy_node::ingress`.

use convoy_node::ingress::*;

use crate::shapes::prelude::*;

structs! {
    Figures {
        connections: u64, top_connections: u64, accepted_connections: u64, refused_connections: u64,
        messages: u64, recipients: u64, bytes: u64,
    }
    MemoryUsage { used_bytes: u64, total_bytes: u64 }
    Surroundings {
        living: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>, others: Option<Arc<dyn Others>>,
        resolver: Arc<dyn dns::Resolve>, members: watch::Receiver<Arc<queue::cluster::Cluster>>,
        exchangers: Option<Arc<dns::exchangers::Exchangers>>, warming_up: Option<WarmingUp>,
        diverted: Option<Arc<dyn Fn(&config::Config, &message::Envelope)
            -> Vec<(usize, QueueName)> + Send + Sync>>,
        suppression: Option<indirect::SuppressionDeps>,
        hooks: Option<Arc<dyn indirect::HookClient>>,
    }
    Told { fingerprint: [u8; 32], id: MessageId, fate: ToldFate }
    WarmingUp {
        meta: Arc<dyn queue::door::Meta>, is_free: Arc<dyn Fn(&QueueName) -> bool + Send + Sync>,
        exchangers: Arc<dns::exchangers::Exchangers>,
    }
}

enums! {
    IngressError {
        Listen { address: SocketAddr, source: io::Error }, Tls(tls::TlsError),
        NoCertificate(SocketAddr), NoArbiter,
    }
    ToldFate { Stored, Forgotten }
}

aliases! {
    IsFree = Arc<dyn Fn(&QueueName) -> bool + Send + Sync>;
    Living = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;
}

methods! {
    Counters {
        figures(&Self) -> Figures;
        tls(&Self) -> message::TlsTally;
        reset_top(&Self);
        reset(&Self);
    }
    Ingress {
        check_api_key(&Self, &[u8]) -> Result<(), indirect::GrpcRefusal>;
        submit(&Self, indirect::GrpcCaller<'_>, proto::submission::SubmitRequest)
            -> dyn Future<Output = Result<proto::submission::SubmitReply, indirect::GrpcRefusal>>;
        start(
            Arc<ArcSwap<config::Config>>, Arc<dyn queue::door::Inbox>,
            Arc<tls::tickets::TicketSecrets>, Vec<actix_rt::ArbiterHandle>, Surroundings,
        ) -> Result<Self, IngressError>;
        start_on_hold(
            Arc<ArcSwap<config::Config>>, Arc<dyn queue::door::Inbox>,
            Arc<tls::tickets::TicketSecrets>, Vec<actix_rt::ArbiterHandle>, Surroundings,
        ) -> Result<Self, IngressError>;
        reconfigure(&Self) -> Result<(), IngressError>;
        revive(&Self);
        addresses(&Self) -> Vec<SocketAddr>;
        hear(&Self, Told);
        counters(&Self) -> Arc<Counters>;
        tenant_refusals(&Self) -> Vec<(&'static str, u64)>;
        filter_verdicts(&Self) -> Vec<(String, &'static str, u64)>;
        compose(&Self, &proto::admin::PreflightRequest, smtp::address::Address)
            -> Result<indirect::Composed, String>;
        send_test(&Self, proto::admin::SendTestRequest, smtp::address::Address, MessageId)
            -> dyn Future<Output = Result<proto::admin::TestMessage, String>>;
        end_hold(&Self, bool);
        is_on_hold(&Self) -> bool;
        is_serving(&Self) -> bool;
        decline(&Self, bool);
        acme_slot(&Self) -> Arc<indirect::AcmeSlot>;
        certificates(&Self) -> Vec<(String, Vec<tls::inventory::Facts>)>;
        pick_up(&Self) -> dyn Future<Output = ()> + Send;
        is_low_on_memory(&Self) -> bool;
        memory(&Self) -> MemoryUsage;
        watch_memory(&Self) -> dyn Future<Output = ()> + Send;
        drain(&Self, Duration) -> dyn Future<Output = ()>;
    }
    dummy::Dummy {
        bind(SocketAddr) -> io::Result<std::net::TcpListener>;
        start(std::net::TcpListener, dummy::Manners, Vec<actix_rt::ArbiterHandle>, Arc<Counters>)
            -> io::Result<Self>;
        address(&Self) -> SocketAddr;
        behave(&Self, dummy::Manners);
        close(Self) -> dyn Future<Output = ()>;
    }
    dummy::Manners { new(&config::Config, config::settings::DummySmtp, dummy::Refusals) -> Self; }
    dummy::Refusals {
        read(&str) -> (Self, usize);
        is_empty(&Self) -> bool;
    }
}

implementations! {
    [Clone, Debug] for dummy::Manners;
    [Clone, Debug, Default, Eq] for dummy::Refusals;
    [Copy, Debug, Default, Eq] for Figures;
    [Copy, Debug, Eq] for MemoryUsage, Told, ToldFate;
    [Debug, Default] for Counters;
    [std::error::Error] for IngressError;
}

implement! {
    impl Others {
        fn tell(&self, _: Told);
    }
}
