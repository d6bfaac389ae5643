//! The released items of `convoy_node::accounting`.

use convoy_node::accounting::*;

use crate::shapes::prelude::*;

structs! {
    AccountingStatus {
        is_collector: bool, lags: HashMap<GroupId, Lag>, waiting_rows: usize, applied: u64,
        applied_at: Option<Timestamp>, files: Vec<FileFigures>, posts: HashMap<String, PostFigures>,
        error: Option<String>,
    }
    Answer { status: u16, text: String, retry_after: Option<Duration> }
    Batch { name: String, key: String, media_type: &'static str, body: Bytes }
    Found { rows: Vec<FoundRow>, cut: bool, unnamed: bool }
    FoundRow {
        kind: String, logged: String, rcpt: String, status: String, diag: String, mta: String,
        file: String,
    }
    Lag { acknowledged: queue::model::OutboxPosition, in_flight: usize }
    NoCollector { 0: String }
    PostFigures {
        waiting: u64, posted: u64, posted_at: Option<Timestamp>,
        failing: Option<(Timestamp, String)>,
    }
}

open_structs! {
    FileFigures {
        target: String, directory: PathBuf, current: Option<PathBuf>, rows: u64, length_bytes: u64,
        last_row_at: Option<Timestamp>,
    }
}

enums! {
    RotateError { Unknown(String), Unavailable(String) }
}

functions! {
    hindrance_of(Channel) -> dyn Future<Output = Result<Option<String>, String>>;
}

methods! {
    Accounting {
        start(
            &Foundation, Arc<dyn queue::door::Outbox>, Arc<dyn queue::door::Propose>,
            Arc<ArcSwap<config::Config>>, Arc<dyn Connect>, Arc<dyn WebServers>,
        ) -> Self;
        give_way(&Self, NodeId, Arc<dyn queue::door::Groups>);
        scrub(&Self, Arc<dyn queue::door::Meta>, Arc<dyn queue::raft::Peers>);
        circuit_breakers(&Self, indirect::BreakerDeps) -> dyn Future<Output = ()>;
        file_service(
            &Self,
        ) -> proto::accounting::accounting_files_server::AccountingFilesServer<
            indirect::FileService>;
        service(&Self) -> AccountingCollectorServer<CollectorService>;
        rotate(&Self, Option<&str>) -> dyn Future<Output = Result<Vec<String>, RotateError>>;
        marks(&Self) -> BTreeMap<GroupId, queue::model::OutboxPosition>;
        status(&Self) -> dyn Future<Output = AccountingStatus>;
        find(&Self, MessageId) -> dyn Future<Output = Found>;
        drain(&Self) -> dyn Future<Output = ()>;
        hindrance(&Self) -> Option<String>;
        stop(&Self) -> dyn Future<Output = ()>;
    }
    Foundation {
        new(PathBuf, PathBuf) -> Self;
        reporting_to(Self, indirect::DamageLog, bool) -> Self;
        machine(&Self) -> CollectorMachine;
    }
}

implementations! {
    [Clone, Debug] for AccountingStatus;
    [Clone, Debug, Default, Eq] for Answer, Found, FoundRow, PostFigures;
    [Clone, Debug, Eq] for Batch, FileFigures;
    [Clone, Eq, std::error::Error] for NoCollector, RotateError;
    [Clone, proto::accounting::accounting_collector_server::AccountingCollector] for
        CollectorService;
    [Copy, Debug, Default, Eq] for Lag;
    [queue::machine::Machine] for CollectorMachine;
}

implement! {
    impl Connect {
        fn leader(&self) -> Option<NodeId>;
        fn collector(&self) -> BoxFuture<'_, Result<Channel, NoCollector>>;
    }
}

implement! {
    impl WebServers {
        fn post<'a>(&'a self, _: &'a str, _: Batch) -> BoxFuture<'a, Result<Answer, String>>;
    }
}
