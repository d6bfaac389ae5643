//! The released items of `convoy_node::queue`.

use convoy_node::queue::*;

use crate::shapes::prelude::*;

structs! {
    Formats { oldest: u32, newest: u32 }
    QueueOptions {
        dir: PathBuf, node: NodeId, peers: Arc<dyn raft::Peers>, founder: bool, partitions: u32,
        accounting: Box<dyn machine::Machine>, sizes: store::database::Sizes,
        timing: raft::group::Timing, commit_timeout: Duration, min_free_bytes: u64,
        max_recipients: Option<u64>, fatal: store::FatalHook,
    }
    Space { free_bytes: u64, size_bytes: u64 }
    activity::Activity {
        connections: u32, retry_at: Option<Timestamp>, next_due: Option<Timestamp>,
        last_error: Option<(Timestamp, String)>, events: Vec<activity::Event>,
    }
    activity::Event { kind: activity::EventKind, at: Timestamp, text: String }
    audit::AuditFigures {
        accepted: u64, delivered: u64, bounced: u64, deleted: u64, queued_recipients: u64,
        queued_messages: u64, held: u64, due: u64, unknown: u64, possible_duplicates: u64,
        rows_made: u64, rows_acknowledged: u64, rows_waiting: u64, bodies: u64,
    }
    audit::Audited {
        group: GroupId, applied: u64, counted: audit::AuditFigures, found: audit::AuditFigures,
        findings: Vec<String>, more_findings: u64, checksum: [u8; 32],
        acknowledged: model::OutboxPosition, tenants: BTreeMap<String, indirect::TenantAudit>,
    }
    codec::Unreadable { 0: &'static str }
    door::AuditPoint { group: GroupId, index: Option<u64>, bodies: bool, most: Duration }
    door::Located { locator: Locator, term: Option<u64>, stored: Option<model::Stored> }
    door::Ticket { 0: u64 }
    format::UnknownFormat { what: String, found: u32, reads: Formats }
    machine::BodyPart { index: u64, part: u16 }
    machine::Committed {
        group: GroupId, index: u64, term: u64, format: u32, payload: Bytes, bodies: Vec<Bytes>,
    }
    machine::FilePart { name: String, offset: u64, bytes: Bytes }
    machine::Row { key: Vec<u8>, value: Vec<u8> }
    model::Accepted { locator: Locator, repeated: bool }
    model::Arrivals { term: u64, rows: Vec<model::Due> }
    model::Due { at: Timestamp, locator: Locator, recipient: u16, lane: indirect::Lane }
    model::FinalDot { locator: Locator, term: u64, at: Timestamp, recipients: Vec<(u16, u32)> }
    model::FullNodes { 0: BTreeSet<NodeId> }
    model::GroupFigures {
        group: GroupId, leader: Option<NodeId>, term: u64, voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>, first: u64, last: u64, committed: u64, applied: u64,
        matched: BTreeMap<NodeId, u64>, heard: BTreeMap<NodeId, Duration>,
        joint: Vec<BTreeSet<NodeId>>, in_sync: Option<indirect::InSync>, stalled: bool,
    }
    model::Oldest { received_at: Timestamp, may_be_older: bool }
    model::OutboxPosition { index: u64, n: u16 }
    model::OutboxRow { index: u64, n: u16, record: Bytes }
    model::QueueFigures { recipients: u64, bytes: u64, next_due: Option<Timestamp> }
    model::RecipientResult {
        recipient: u16, outcome: message::Outcome, next_due: Timestamp, counts_as_attempt: bool,
        moved_to: Option<QueueName>, record: Option<Bytes>,
    }
    model::Report {
        locator: Locator, results: Vec<model::RecipientResult>, notice: Option<model::Submission>,
        copy: Option<model::Submission>,
    }
    model::Start { at: Timestamp, message: Option<Locator> }
    model::Stored { locator: Locator, envelope: message::Envelope, waiting: Vec<model::Waiting> }
    model::Submission { envelope: message::Envelope, body: Bytes, records: Vec<message::Record> }
    model::Switches {
        paused_queues: Vec<String>, paused_jobs: Vec<String>,
        notes: Arc<BTreeMap<(switch::Switch, String), proto::objects::PauseNote>>,
        tripped_jobs: Arc<indirect::TrippedJobs>, held_tenants: Arc<BTreeSet<String>>,
    }
    model::Target { locator: Locator, recipient: u16, record: Option<message::Record> }
    model::UnknownAttempt { node: NodeId, term: u64, at: Timestamp, count: u32 }
    model::Waiting {
        recipient: u16, due: Timestamp, attempts: u32, first_attempt_at: Option<Timestamp>,
        last: Option<message::Outcome>, held: bool, unknown: Option<model::UnknownAttempt>,
        priority: u8,
    }
    model::Wake {
        group: GroupId, queue: QueueName, due: Timestamp, is_new: bool,
        arrivals: Option<model::Arrivals>,
    }
    model::Whole { stored: model::Stored, body: Option<Bytes> }
    pattern::InvalidPattern { 0: String }
    queue::cluster::BrokenHost {
        host: SocketAddr, verifies: bool, until: Timestamp, name: String, reason: String,
        at: Timestamp,
    }
    queue::cluster::Change { 0: proto::storage::ClusterChange }
    queue::cluster::Cluster {
        identity: Option<queue::cluster::Identity>,
        members: BTreeMap<NodeId, queue::cluster::Member>, next_node: u64,
        tokens: BTreeMap<[u8; 32], queue::cluster::Token>,
        placement: BTreeMap<GroupId, queue::cluster::Placement>,
        replication_factor: indirect::ReplicationFactor,
        configuration: Option<queue::cluster::Configuration>,
        history: Vec<queue::cluster::VersionNote>,
        ticket_secrets: Vec<queue::cluster::TicketSecret>,
        recipient_secrets: indirect::RecipientSecrets, acme: indirect::StoredAcme,
        breakers: Arc<indirect::Breakers>,
        broken_tls: BTreeMap<(SocketAddr, bool), queue::cluster::BrokenHost>,
        passes: BTreeMap<queue::cluster::Serial, queue::cluster::OperatorPass>,
        sts_policies: Arc<BTreeMap<String, queue::cluster::tls::StsPolicy>>,
        tls_days: Arc<BTreeMap<(u32, String), queue::cluster::tls::ReportState>>,
        restraints: Arc<restraint::Restraints>, diversions: Arc<indirect::Diversions>,
        shaping: Arc<indirect::Controllers>, directory: indirect::Directory, level: u32, index: u64,
    }
    queue::cluster::Configuration {
        version: u64, pushed_at: Timestamp, author: String, comment: String,
        files: Vec<(String, String)>,
    }
    queue::cluster::Description {
        address: String, name: String, level: u32, version: String,
        egress_addresses: BTreeSet<IpAddr>, configuration_refused: String,
        configuration_version: u64, leaving: bool, trust: String, disk_full: bool,
        zone: Option<String>,
    }
    queue::cluster::Identity {
        id: String, authority_certificate_pem: String, authority_key_pem: String,
        founded_at: Timestamp, other: Option<queue::cluster::OtherAuthority>,
    }
    queue::cluster::Member {
        address: String, name: String, standing: queue::cluster::Standing, level: u32,
        version: String, egress_addresses: BTreeSet<IpAddr>, configuration_refused: String,
        configuration_version: u64, admitted_at: Timestamp, replaces: Option<NodeId>,
        claim: Option<[u8; 32]>, leaving: bool, trust: String, disk_full: bool,
        zone: Option<String>,
    }
    queue::cluster::NoSerial {}
    queue::cluster::OperatorPass {
        name: String, role: id::Role, made_at: Timestamp, expires_at: Timestamp,
        revoked_at: Option<Timestamp>,
    }
    queue::cluster::OtherAuthority {
        certificate_pem: String, key_pem: Option<String>, bridge_pem: String, since: Timestamp,
    }
    queue::cluster::Placement { voters: Vec<NodeId>, learners: Vec<NodeId>, reached: bool }
    queue::cluster::Said {
        subject: restraint::Subject, word: restraint::Word, instead_of: Option<u64>,
    }
    queue::cluster::Serial { 0: Vec<u8> }
    queue::cluster::TicketSecret { secret: [u8; 32], from: Timestamp }
    queue::cluster::Token { expires_at: Timestamp, replaces: Option<NodeId> }
    queue::cluster::VersionNote {
        version: u64, pushed_at: Timestamp, author: String, comment: String,
    }
    queue::cluster::tls::StsPolicy {
        domain: String, id: String, text: String, fetched_at: Timestamp, expires_at: Timestamp,
    }
    raft::Alone {}
    raft::group::Timing { heartbeat_ms: u64, election_min_ms: u64, election_max_ms: u64 }
    restraint::Subject { source: Option<IpAddr>, queues: String }
    restraint::Word {
        holds: bool, since: Timestamp, end: restraint::End, reason: String, index: u64,
    }
    store::database::Sizes {
        body_buffer_bytes: usize, log_buffer_bytes: usize, cache_bytes: usize, tail_bytes: usize,
        log_bytes: u64, max_open_files: i32,
    }
    switch::SwitchChange { switch: switch::Switch, turn: switch::Turn, what: String }
}

enums! {
    QueueError {
        Store(store::StoreError), State(machine::MachineError), InUse,
        WrongNode { dir: PathBuf, owner: NodeId, node: NodeId },
        WrongLayout { dir: PathBuf, found: u32 }, Io { context: String, source: io::Error },
        Group(String),
    }
    activity::EventKind { Queue, Recipient, Mode }
    door::AuditError { TooLate, NotReached, Expired, Failed(String) }
    door::ReportError { LostLeadership, Stopping, TooLarge }
    machine::Answer {
        Done, Stored(Locator), Repeated(Locator), Changed(u64), Number(u64),
        Piece(machine::BodyPart), Refused,
    }
    machine::MachineError {
        Store(String), Inconsistent(String), Format(format::UnknownFormat),
        Io { context: String, source: io::Error },
    }
    machine::Table { State, Message, Recipient, Due, Outbox, Token }
    model::Moved { There, Step(String), Waiting(String) }
    model::Operation {
        Delete { targets: Vec<model::Target> },
        Schedule { targets: Vec<model::Target>, at: Timestamp },
        Hold { targets: Vec<model::Target>, held: bool },
        SetPriority { targets: Vec<model::Target>, priority: u8 },
    }
    model::Pressure {
        Normal, DiskFull { free_bytes: u64 }, Stalled, Crowded { recipients: u64 },
        OthersFull(model::FullNodes), LowMemory,
    }
    model::SubmitError { NoQuorum, Busy, Stopping, Unknown, Failed(String), TooLarge }
    queue::cluster::Changed { Done, Number(u64), Refused }
    queue::cluster::Standing { Active, Draining, Removing }
    queue::cluster::tls::ReportState {
        Counting, Claimed { by: NodeId, until: Timestamp },
        Ended { at: Timestamp, outcome: String },
    }
    restraint::End { Configured, Never, At(Timestamp) }
    restraint::Unsaid { Late, NoPlace }
    store::StoreError {
        Database { context: &'static str, message: String }, Damaged(String), Failed, Files(String),
        Busy, Closed,
    }
    switch::Switch { PausedQueues, PausedJobs }
    switch::Switched { Changed, Unchanged, TooMany }
    switch::Turn { On, Off }
}

aliases! {
    machine::LiveBodies = fn(&dyn machine::View, after: u64, upto: u64)
        -> Result<Vec<machine::BodyPart>, machine::MachineError>;
    queue::cluster::tls::Days = BTreeMap<(u32, String), proto::storage::TlsDay>;
}

constants! {
    FORMAT: u32;
    FORMATS: Formats;
    OLDEST_FORMAT: u32;
    REMEMBERED: Duration;
    machine::Table::ALL: [machine::Table; 6];
    model::GroupFigures::SILENCE: Duration;
    queue::cluster::NoSerial: queue::cluster::NoSerial;
    queue::cluster::REPLICAS: usize;
    raft::Alone: raft::Alone;
    restraint::MOST_PATTERNS: usize;
    restraint::MOST_QUEUES: usize;
    switch::MOST_PATTERNS: usize;
}

functions! {
    space(&Path) -> Option<Space>;
    survive(QueueOptions) -> dyn Future<Output = Result<(), QueueError>>;
    codec::encode_record(message::Record) -> Bytes;
    codec::envelope(&message::Envelope) -> proto::storage::Envelope;
    codec::mark_unknown(NodeId, u64, &[model::FinalDot]) -> proto::storage::MarkUnknown;
    codec::message_id(MessageId) -> Bytes;
    codec::operation(&model::Operation) -> proto::storage::Operation;
    codec::outcome(&message::Outcome) -> proto::storage::Outcome;
    codec::position(Locator) -> proto::storage::Position;
    codec::queue_name(&QueueName) -> proto::storage::QueueName;
    codec::read_envelope(&[u8]) -> Result<message::Envelope, codec::Unreadable>;
    codec::read_message_id(&[u8]) -> Result<MessageId, codec::Unreadable>;
    codec::read_outcome(proto::storage::Outcome) -> Result<message::Outcome, codec::Unreadable>;
    codec::read_position(GroupId, Option<proto::storage::Position>)
        -> Result<Locator, codec::Unreadable>;
    codec::read_queue_name(Option<proto::storage::QueueName>)
        -> Result<QueueName, codec::Unreadable>;
    codec::read_recipient_number(u32) -> Result<u16, codec::Unreadable>;
    codec::read_record(&[u8]) -> Result<message::Record, codec::Unreadable>;
    codec::read_switch_change(proto::storage::SwitchChange)
        -> Result<switch::SwitchChange, codec::Unreadable>;
    codec::read_switches(proto::storage::Switches) -> model::Switches;
    codec::read_target(GroupId, &proto::storage::Target)
        -> Result<(Locator, u16), codec::Unreadable>;
    codec::read_waiting(u16, proto::storage::RecipientRow)
        -> Result<model::Waiting, codec::Unreadable>;
    codec::record(&message::Record) -> Bytes;
    codec::report(&model::Report, Option<proto::storage::Submit>) -> proto::storage::Report;
    codec::submit(&model::Submission, Vec<proto::storage::BodyRef>) -> proto::storage::Submit;
    codec::switch_change(&switch::SwitchChange) -> proto::storage::SwitchChange;
    codec::switches(&model::Switches) -> proto::storage::Switches;
    machine::no_bodies(&dyn machine::View, u64, u64)
        -> Result<Vec<machine::BodyPart>, machine::MachineError>;
    queue::cluster::trust_mark(&str) -> String;
    queue::cluster::tls::add(&mut proto::storage::TlsDay, Vec<proto::storage::TlsPolicyCounts>);
    queue::cluster::tls::day_of(Timestamp) -> u32;
    queue::cluster::tls::day_start(u32) -> Timestamp;
    queue::cluster::warm_up::given_on(&proto::storage::WarmUp, u32) -> u64;
    queue::cluster::warm_up::limit_on(&proto::storage::WarmUp, u32) -> u64;
}

methods! {
    Formats {
        check(Self, u32, fn() -> String) -> Result<(), format::UnknownFormat>;
        to_write(Self, u32) -> u32;
    }
    Queue {
        enable_history(&Self, fn() -> bool);
        peers(&Self) -> Arc<dyn raft::Peers>;
        groups(&Self) -> Vec<(GroupId, Option<u64>)>;
        marked_unknown(&Self) -> u64;
        watch_memory(&Self, fn() -> bool);
        enable_affinity(&Self, Arc<dyn indirect::Departures>);
        peer_service(&Arc<Self>) -> proto::peer::peer_server::PeerServer<PeerService>;
        init_level(&Self) -> dyn Future<Output = Result<(), door::ReportError>>;
        open(QueueOptions) -> dyn Future<Output = Result<Arc<Self>, QueueError>>;
        damage(&Self) -> &indirect::DamageLog;
        open_reporting(QueueOptions, indirect::DamageLog)
            -> dyn Future<Output = Result<Arc<Self>, QueueError>>;
        shutdown(&Self) -> dyn Future<Output = ()>;
        bound_logs(&Self) -> dyn Future<Output = ()>;
        awaits_rebuild_of_meta(&Self) -> bool;
    }
    model::GroupFigures {
        hears(&Self, NodeId, Duration) -> bool;
        is_at_work(&Self, NodeId, Duration) -> bool;
        is_led(&Self, NodeId) -> bool;
        voter_sets(&Self) -> &[BTreeSet<NodeId>];
        is_in_sync(&Self, NodeId) -> bool;
        spare(&Self, NodeId, Duration) -> Option<usize>;
    }
    model::RecipientResult { outcomes(&Self) -> message::Outcomes; }
    model::Report {
        of(Locator, Vec<model::RecipientResult>) -> Self;
        outcomes(&Self) -> message::Outcomes;
        with_results(&Self) -> Option<&model::Submission>;
        before_results(&Self) -> Option<&model::Submission>;
    }
    model::Switches {
        patterns(&Self, switch::Switch) -> &[String];
        pauses(&Self, switch::Switch) -> dyn Iterator<Item = proto::objects::Pause>;
    }
    pattern::Held {
        new(&model::Switches) -> Self;
        paused_by(&Self, &QueueName) -> Option<&pattern::QueuePattern>;
        recipient_paused_by(&Self, &message::Recipient) -> Option<&pattern::QueuePattern>;
        job_paused_by(&Self, &str) -> Option<&str>;
        is_job_paused(&Self, &str) -> bool;
        tripped_job(&Self, &message::Envelope) -> Option<proto::objects::Pause>;
        is_tenant_held(&Self, &str) -> bool;
        holds(&Self, &message::Envelope) -> bool;
        holds_recipient(&Self, &message::Envelope, &message::Recipient) -> bool;
    }
    pattern::QueuePattern {
        parse(&str) -> Result<Self, pattern::InvalidPattern>;
        parse_idn(&str) -> Result<Self, pattern::InvalidPattern>;
        needs_u_labels(&Self) -> bool;
        all() -> Self;
        matches(&Self, &QueueName) -> bool;
        matches_recipient(&Self, &message::Recipient) -> bool;
        matches_vmta(&Self, &str) -> bool;
        single_domain(&Self) -> Option<&str>;
        vmta(&Self) -> &str;
        is_open(&Self) -> bool;
        covers(&Self, &Self) -> bool;
        touches(&Self, &Self) -> bool;
    }
    queue::cluster::BrokenHost {
        read(proto::storage::BrokenHost) -> Result<Self, _>;
        is_meant_by(&Self, &str) -> bool;
    }
    queue::cluster::Change {
        set_acme(proto::storage::AcmeState) -> Self;
        add_action(proto::objects::Action) -> Self;
        trip_breaker(proto::objects::BreakerTrip) -> Self;
        announce_trips(u64) -> Self;
        objects(Vec<proto::objects::object_change::Edit>) -> Self;
        suppress(proto::objects::SuppressionChange) -> Self;
        divert(Vec<proto::objects::DiversionChange>) -> Self;
        add_recipient_secret(&[u8]) -> Self;
        unsubscribe(String, String) -> Self;
        next_authority(&queue::cluster::OtherAuthority) -> Self;
        switch_authority() -> Self;
        forget_authority() -> Self;
        add_pass(&queue::cluster::Serial, &queue::cluster::OperatorPass) -> Self;
        revoke_operator(&str) -> Self;
        revoke_serial(&queue::cluster::Serial) -> Self;
        restrain(&[queue::cluster::Said]) -> Self;
        sts_policies(&[queue::cluster::tls::StsPolicy]) -> Self;
        forget_sts_policies(&str) -> Self;
        tls_counts(NodeId, u64, Vec<proto::storage::TlsDay>) -> Self;
        claim_report((u32, &str), NodeId, Timestamp, MessageId) -> Self;
        end_report((u32, &str), NodeId, &str) -> Self;
        untaken_report((u32, &str), NodeId) -> Self;
        claim_warm_up((&str, &str), u32, &[u64], u64) -> Self;
        found(&queue::cluster::Identity, NodeId, &queue::cluster::Description) -> Self;
        add_token([u8; 32], Timestamp, Option<NodeId>) -> Self;
        admit([u8; 32], [u8; 32], &str, &str, u32, &str) -> Self;
        describe(NodeId, &queue::cluster::Description) -> Self;
        set_standing(NodeId, queue::cluster::Standing) -> Self;
        forget(NodeId) -> Self;
        place(GroupId, &queue::cluster::Placement) -> Self;
        reached(GroupId, &queue::cluster::Placement) -> Self;
        configure(u64, &queue::cluster::Configuration) -> Self;
        add_ticket_secret(&queue::cluster::TicketSecret) -> Self;
        broken_tls(&[queue::cluster::BrokenHost]) -> Self;
        forget_broken_tls(&str) -> Self;
        raise_level(u32) -> Self;
        set_replication_factor(indirect::ReplicationFactor) -> Self;
        in_zone(Self, Option<String>) -> Self;
        add_pause(proto::objects::Pause) -> Self;
        end_pause(proto::objects::Pause) -> Self;
        end_tripped_job(&str, &str) -> Self;
        shape(Vec<proto::shaping::Update>) -> Self;
    }
    queue::cluster::Cluster {
        learning(&Self, indirect::LearningOptions, &str) -> indirect::LearningOptions;
        distrustful(&Self) -> dyn Iterator<Item = NodeId>;
        may_switch_authority(&Self) -> bool;
        is_revoked(&Self, &queue::cluster::Serial) -> bool;
        supports_objects(&Self) -> bool;
        active(&Self) -> dyn Iterator<Item = NodeId>;
        may_forget(&Self, NodeId) -> bool;
        has_all_alone(&Self, NodeId) -> bool;
        replaced(&Self) -> dyn Iterator<Item = (NodeId, NodeId)>;
        owners(&Self, IpAddr) -> dyn Iterator<Item = NodeId>;
        supports_topology(&Self) -> bool;
        storable_zone(&Self, Option<String>) -> Option<String>;
    }
    queue::cluster::Configuration { note(&Self) -> queue::cluster::VersionNote; }
    queue::cluster::Identity { trusted_pem(&Self) -> String; }
    queue::cluster::Member {
        description(&Self) -> queue::cluster::Description;
        is_active(&Self) -> bool;
    }
    queue::cluster::OperatorPass {
        read(proto::storage::OperatorPass) -> Result<(queue::cluster::Serial, Self), _>;
    }
    queue::cluster::Placement {
        names(&Self, NodeId) -> bool;
        is_same(&Self, &Self) -> bool;
    }
    queue::cluster::tls::ReportState { of(&proto::storage::TlsDay) -> Self; }
    restraint::Restraints {
        last_word(&Self, &QueueName, Option<IpAddr>) -> Option<&restraint::Word>;
        names_sources(&Self) -> bool;
        all(&Self) -> dyn Iterator<Item = (&restraint::Subject, &restraint::Word)>;
        get(&Self, &restraint::Subject) -> Option<&restraint::Word>;
        apply(&mut Self, restraint::Subject, restraint::Word, Option<u64>)
            -> Result<Vec<restraint::Subject>, restraint::Unsaid>;
    }
    restraint::Subject { of(&QueueName, Option<IpAddr>) -> Self; }
    restraint::Word {
        ends(&Self, Option<Duration>) -> Option<Timestamp>;
        holds_at(&Self, Timestamp, Option<Duration>) -> bool;
    }
    store::FatalHook { new(fn(String)) -> Self; }
    switch::Switch {
        of(&proto::objects::Pause) -> Option<Self>;
        pause(Self, String, Option<proto::objects::PauseNote>) -> proto::objects::Pause;
    }
    switch::SwitchChange {
        apply(&Self, &mut model::Switches) -> switch::Switched;
        still_held_by(&Self, &model::Switches) -> Vec<String>;
    }
}

implementations! {
    [Clone] for store::FatalHook;
    [Clone, Debug] for door::Located, machine::Committed, model::RecipientResult, model::Report,
        model::Stored, model::Submission, model::Whole;
    [Clone, Debug, Default, Display, Eq] for model::FullNodes;
    [Clone, Debug, Default, Eq] for activity::Activity, model::GroupFigures, model::Switches,
        queue::cluster::Cluster, queue::cluster::Description, queue::cluster::Member,
        restraint::Restraints;
    [Clone, Debug, Default, Eq, From<proto::storage::ClusterIdentity>] for queue::cluster::Identity;
    [Clone, Debug, Default, Eq, From<proto::storage::Configuration>] for
        queue::cluster::Configuration;
    [Clone, Debug, Default, Eq, From<proto::storage::Placement>] for queue::cluster::Placement;
    [Clone, Debug, Display, Eq] for pattern::QueuePattern;
    [Clone, Debug, Display, FromStr, Ord] for queue::cluster::Serial;
    [Clone, Debug, Eq] for activity::Event, audit::Audited, machine::FilePart, machine::Row,
        model::Arrivals, model::FinalDot, model::Moved, model::Operation, model::OutboxRow,
        model::Pressure, model::Target, model::Waiting, model::Wake, queue::cluster::BrokenHost,
        queue::cluster::OperatorPass, queue::cluster::Said, queue::cluster::TicketSecret,
        queue::cluster::VersionNote, queue::cluster::tls::ReportState, restraint::Word,
        switch::SwitchChange;
    [Clone, Debug, Eq, From<proto::storage::OtherAuthority>] for queue::cluster::OtherAuthority;
    [Clone, Debug, Eq, From<proto::storage::StsPolicy>] for queue::cluster::tls::StsPolicy;
    [Clone, Debug, Ord] for model::Due, restraint::Subject;
    [Clone, Debug, PartialEq] for queue::cluster::Change;
    [Clone, Eq, std::error::Error] for codec::Unreadable, door::AuditError, door::ReportError,
        format::UnknownFormat, model::SubmitError, pattern::InvalidPattern;
    [Clone, proto::peer::peer_server::Peer] for PeerService;
    [Clone, std::error::Error] for store::StoreError;
    [Copy, Debug] for door::AuditPoint;
    [Copy, Debug, Default] for raft::group::Timing, store::database::Sizes;
    [Copy, Debug, Default, Eq] for Space, audit::AuditFigures, model::QueueFigures,
        queue::cluster::Standing;
    [Copy, Debug, Default, From<&'static model::Due>, From<Timestamp>, Ord] for model::Start;
    [Copy, Debug, Default, Hash, Ord] for model::OutboxPosition;
    [Copy, Debug, Default, raft::Peers] for raft::Alone;
    [Copy, Debug, Display, Eq] for Formats;
    [Copy, Debug, Eq] for activity::EventKind, machine::Answer, model::Accepted, model::Oldest,
        model::UnknownAttempt, queue::cluster::Changed, queue::cluster::Token, restraint::End,
        restraint::Unsaid, switch::Switched, switch::Turn;
    [Copy, Debug, Hash, Ord] for door::Ticket, machine::BodyPart, machine::Table;
    [Copy, Debug, Ord] for switch::Switch;
    [Copy, Eq, std::error::Error] for queue::cluster::NoSerial;
    [Debug] for pattern::Held;
    [From<codec::Unreadable>, From<store::StoreError>, std::error::Error] for machine::MachineError;
    [door::Examine, door::Groups, door::Inbox, door::Inspect, door::MarkUnknown, door::Meta,
        door::Outbox, door::Propose, door::Work, indirect::StateHistory, indirect::Suppressions] for
        Queue;
    [std::error::Error] for QueueError;
}

implement! {
    impl door::Doubts {
        fn begin(&self, _: model::FinalDot) -> door::Ticket;
        fn end(&self, _: door::Ticket, _: bool);
    } provided {
        fn awaits_mark(&self, _: Locator, _: u64) -> bool;
    }
}

implement! {
    impl door::Examine {
        fn audit(&self, _: door::AuditPoint)
            -> BoxFuture<'_, Result<audit::Audited, door::AuditError>>;
    }
}

implement! {
    impl door::Groups {
        fn figures(&self) -> Vec<model::GroupFigures>;
        fn successors(&self, _: GroupId) -> Vec<NodeId>;
        fn move_to(&self, _: GroupId, _: queue::cluster::Placement)
            -> BoxFuture<'_, Result<model::Moved, String>>;
        fn retire(&self, _: GroupId) -> bool;
        fn resume(&self, _: GroupId);
        fn transfer(&self, _: GroupId, _: NodeId) -> BoxFuture<'_, Result<(), String>>;
    }
}

implement! {
    impl door::Inbox {
        fn submit(&self, _: model::Submission)
            -> BoxFuture<'_, Result<model::Accepted, model::SubmitError>>;
        fn pressure(&self) -> model::Pressure;
    } provided {
        fn submit_once(&self, _: model::Submission)
            -> BoxFuture<'_, Result<model::Accepted, model::SubmitError>>;
        fn submit_shared(&self, _: model::Submission, _: indirect::Sharing, _: bool)
            -> BoxFuture<'_, Result<model::Accepted, model::SubmitError>>;
        fn reserve_key(&self, _: indirect::KeyedRequest, _: bool)
            -> BoxFuture<'_, Result<indirect::Reservation, model::SubmitError>>;
        fn submit_keyed(&self, _: model::Submission, _: indirect::Sharing)
            -> BoxFuture<'_, Result<model::Accepted, model::SubmitError>>;
        fn tenant_counters(&self) -> Arc<indirect::TenantIndex>;
        fn serve_tenant_ledger(&self, _: Arc<dyn indirect::TenantLedger>);
        fn query_tenant_ledgers(&self, _: proto::peer::TenantLedgerRequest)
            -> BoxFuture<'_, Vec<proto::peer::TenantLedgerReply>>;
        fn is_repetition(&self, _: MessageId) -> BoxFuture<'_, bool>;
    }
}

implement! {
    impl door::Inspect {
        fn queues(&self) -> Vec<(QueueName, model::QueueFigures)>;
        fn jobs(&self) -> Vec<(String, model::QueueFigures)>;
        fn oldest(&self, _: QueueName) -> BoxFuture<'_, Option<model::Oldest>>;
        fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>>;
        fn page(&self, _: Option<Locator>, _: usize) -> BoxFuture<'_, Vec<model::Stored>>;
        fn text(&self, _: Locator) -> BoxFuture<'_, Option<Bytes>>;
        fn find(&self, _: MessageId) -> BoxFuture<'_, Option<door::Located>>;
        fn operate(&self, _: model::Operation) -> BoxFuture<'_, Result<u64, door::ReportError>>;
        fn switches(&self) -> model::Switches;
        fn switch(&self, _: switch::SwitchChange)
            -> BoxFuture<'_, Result<switch::Switched, door::ReportError>>;
    } provided {
        fn counted(&self) -> BoxFuture<'_, ()>;
        fn queued_by_tenant(&self) -> Vec<(Arc<str>, u64)>;
        fn tenant_usage<'a>(&'a self, _: &'a str)
            -> BoxFuture<'a, Result<proto::objects::TenantUsage, String>>;
        fn deferrals(&self, _: QueueName) -> BoxFuture<'_, Vec<String>>;
        fn events(&self, _: indirect::Start, _: usize)
            -> BoxFuture<'_, Result<proto::admin::EventPage, indirect::NoEvents>>;
        fn history(&self) -> Option<&dyn indirect::StateHistory>;
    }
}

implement! {
    impl door::MarkUnknown {
        fn mark_unknown(&self, _: NodeId, _: GroupId, _: Vec<model::FinalDot>)
            -> BoxFuture<'_, Result<u64, door::ReportError>>;
    }
}

implement! {
    impl door::Meta {
        fn me(&self) -> NodeId;
        fn cluster(&self) -> watch::Receiver<Arc<queue::cluster::Cluster>>;
        fn change(&self, _: queue::cluster::Change)
            -> BoxFuture<'_, Result<queue::cluster::Changed, door::ReportError>>;
        fn configuration(&self, _: u64) -> BoxFuture<'_, Option<queue::cluster::Configuration>>;
        fn leader(&self, _: GroupId) -> Option<NodeId>;
    } provided {
        fn change_at(&self, _: queue::cluster::Change)
            -> BoxFuture<'_, Result<(queue::cluster::Changed, u64), door::ReportError>>;
        fn tls_days(&self, _: (u32, String), _: usize)
            -> BoxFuture<'_, Vec<proto::storage::TlsDay>>;
        fn warm_ups(&self) -> BoxFuture<'_, Vec<proto::storage::WarmUp>>;
        fn suppressions_of(&self, _: String, _: String)
            -> BoxFuture<'_, Result<Vec<proto::objects::Suppression>, indirect::ListsUnreadable>>;
        fn suppression_page(&self, _: String, _: String, _: usize)
            -> BoxFuture<'_, Result<proto::objects::SuppressionPage, indirect::ListsUnreadable>>;
        fn actions(&self, _: proto::admin::ActionsRequest)
            -> BoxFuture<'_, Option<proto::admin::ActionsReply>>;
        fn now(&self) -> Timestamp;
    }
}

implement! {
    impl door::Outbox {
        fn led(&self) -> Vec<GroupId>;
        fn changed(&self) -> BoxFuture<'_, ()>;
        fn rows(&self, _: GroupId, _: model::OutboxPosition, _: usize)
            -> BoxFuture<'_, Vec<model::OutboxRow>>;
        fn acknowledge(&self, _: GroupId, _: model::OutboxPosition)
            -> BoxFuture<'_, Result<(), door::ReportError>>;
    }
}

implement! {
    impl door::Propose {
        fn leads(&self, _: GroupId) -> Option<u64>;
        fn propose(&self, _: GroupId, _: Bytes) -> BoxFuture<'_, Result<u64, door::ReportError>>;
    } provided {
        fn has_active_configuration(&self) -> bool;
        fn format(&self) -> u32;
    }
}

implement! {
    impl door::Work {
        fn led(&self) -> Vec<(GroupId, u64)>;
        fn wakes(&self) -> BoxFuture<'_, Vec<model::Wake>>;
        fn due(&self, _: GroupId, _: QueueName, _: Timestamp, _: Timestamp, _: usize)
            -> BoxFuture<'_, Vec<model::Due>>;
        fn due_page(&self, _: GroupId, _: QueueName, _: model::Start, _: Timestamp, _: usize)
            -> BoxFuture<'_, (Vec<model::Due>, Option<Timestamp>)>;
        fn first_received(&self, _: GroupId) -> BoxFuture<'_, Option<Timestamp>>;
        fn load(&self, _: Locator) -> BoxFuture<'_, Option<model::Stored>>;
        fn body(&self, _: Locator) -> BoxFuture<'_, Option<Bytes>>;
        fn whole(&self, _: Locator, _: u64) -> BoxFuture<'_, Option<model::Whole>>;
        fn may_send(&self, _: GroupId, _: u64) -> bool;
        fn report<'a>(&'a self, _: u64, _: &'a model::Report)
            -> BoxFuture<'a, Result<(), door::ReportError>>;
        fn record(&self, _: GroupId, _: Vec<message::Record>)
            -> BoxFuture<'_, Result<(), door::ReportError>>;
        fn switches(&self) -> watch::Receiver<model::Switches>;
    } provided {
        fn keeps_history(&self) -> bool;
        fn due_lanes(&self, _: GroupId, _: QueueName, _: Timestamp, _: Timestamp)
            -> BoxFuture<'_, indirect::DueLanes>;
        fn lane_pages(&self, _: GroupId, _: QueueName, _: Vec<indirect::LaneRead>, _: Timestamp)
            -> BoxFuture<'_, Vec<(Vec<model::Due>, Option<Timestamp>)>>;
        fn priority_changes(&self, _: &QueueName) -> u64;
        fn excerpt<'a>(&'a self, _: Locator, _: &'a [u16])
            -> BoxFuture<'a, Option<indirect::Excerpt>>;
        fn excerpt_and_body<'a>(&'a self, _: Locator, _: &'a [u16], _: u64)
            -> BoxFuture<'a, Option<(indirect::Excerpt, Option<Bytes>)>>;
        fn body_fault(&self, _: Locator) -> Option<indirect::BodyFault>;
        fn may_begin(&self, _: GroupId, _: u64) -> bool;
        fn is_responsible(&self, _: GroupId, _: u64) -> bool;
        fn hold<'a>(&'a self, _: u64, _: &'a model::Report)
            -> BoxFuture<'a, Result<(), door::ReportError>>;
        fn restraints(&self) -> watch::Receiver<Arc<queue::cluster::Cluster>>;
    }
}

implement! {
    impl machine::View {
        fn get(&self, _: machine::Table, _: &[u8])
            -> Result<Option<Vec<u8>>, machine::MachineError>;
        fn scan(&self, _: machine::Table, _: &[u8], _: &[u8], _: usize)
            -> Result<Vec<machine::Row>, machine::MachineError>;
    } provided {
        fn page(&self, _: machine::Table, _: &[u8], _: &[u8], _: usize, _: usize)
            -> Result<Vec<machine::Row>, machine::MachineError>;
    }
    impl machine::Changes {
        fn insert(&mut self, _: machine::Table, _: Vec<u8>, _: Vec<u8>);
        fn put(&mut self, _: machine::Table, _: &[u8], _: &[u8]);
        fn delete(&mut self, _: machine::Table, _: &[u8]);
        fn delete_range(&mut self, _: machine::Table, _: &[u8], _: &[u8]);
        fn release_body(&mut self, _: machine::BodyPart);
    }
}

implement! {
    impl machine::Files {
        fn hold(&self) -> Result<Box<dyn machine::HeldFiles>, machine::MachineError>;
        fn receive(&self) -> Result<Box<dyn machine::ReceivedFiles>, machine::MachineError>;
    }
}

implement! {
    impl machine::HeldFiles {
        fn next_part(&mut self, _: usize)
            -> Result<Option<machine::FilePart>, machine::MachineError>;
    }
}

implement! {
    impl machine::Machine {
        fn opened(&mut self, _: &dyn machine::View) -> Result<(), machine::MachineError>;
        fn apply(&mut self, _: &machine::Committed, _: &mut dyn machine::Changes)
            -> Result<Vec<machine::Answer>, machine::MachineError>;
        fn written(&mut self) -> Result<(), machine::MachineError>;
        fn live_bodies(
            &self,
        ) -> fn(&dyn machine::View, after: u64, upto: u64)
            -> Result<Vec<machine::BodyPart>, machine::MachineError>;
    } provided {
        fn is_opening(&self) -> bool;
        fn continue_opening(&mut self, _: &dyn machine::View) -> Result<(), machine::MachineError>;
        fn may_wait(&self) -> bool;
        fn settle(&mut self) -> Result<(), machine::MachineError>;
        fn files(&self) -> Option<Arc<dyn machine::Files>>;
        fn install_files(&mut self) -> Result<(), machine::MachineError>;
    }
}

implement! {
    impl machine::ReceivedFiles {
        fn write(&mut self, _: &machine::FilePart) -> Result<(), machine::MachineError>;
        fn complete(&mut self) -> Result<(), machine::MachineError>;
    }
}

implement! {
    impl machine::View {
        fn get(&self, _: machine::Table, _: &[u8])
            -> Result<Option<Vec<u8>>, machine::MachineError>;
        fn scan(&self, _: machine::Table, _: &[u8], _: &[u8], _: usize)
            -> Result<Vec<machine::Row>, machine::MachineError>;
    } provided {
        fn page(&self, _: machine::Table, _: &[u8], _: &[u8], _: usize, _: usize)
            -> Result<Vec<machine::Row>, machine::MachineError>;
    }
}

implement! {
    impl raft::Peers {
        fn channel(&self, _: NodeId) -> Result<Channel, String>;
        fn bulk(&self, _: NodeId) -> Result<Channel, String>;
        fn learn(&self, _: &BTreeMap<NodeId, String>);
        fn renew(&self, _: NodeId);
    } provided {
        fn known(&self) -> Vec<NodeId>;
        fn is_lost(&self, _: NodeId) -> bool;
    }
}
