//! The released items of `convoy_proto::admin`.

use convoy_proto::admin::*;

use crate::shapes::prelude::*;

structs! {
    AcctEvent { position: String, record: String }
    AcctFile {
        target: String, current: String, rows: u64, bytes: u64, last_written_ms: u64,
        last_error: String, directory: String, webhook: Option<AcctWebhook>,
    }
    AcctReplica {
        node: u64, collector: bool, keeps: bool, applied: u64, applied_ms: u64,
        lag_entries: Option<u64>, files: Vec<AcctFile>, waiting_rows: u64, error: String,
    }
    AcctRow {
        kind: String, logged: String, rcpt: String, status: String, diag: String, mta: String,
        file: String,
    }
    AcctStatusReply {
        collector: u64, here: bool, waiting_rows: u64, files: Vec<AcctFile>,
        replicas: Vec<AcctReplica>,
    }
    AcctStatusRequest {}
    AcctWebhook {
        url: String, waiting: u64, posted: u64, posted_ms: u64, failing_ms: u64, error: String,
    }
    AcmeStatus {
        directory: String, names: Vec<String>, issued_ms: u64, next_order_ms: u64, attempts: u32,
        ordering_node: u64, ordering_since_ms: u64, last_error: String, last_error_ms: u64,
        warnings: Vec<String>,
    }
    ActionsReply { actions: Vec<proto::objects::Action>, more: bool }
    ActionsRequest {
        log: i32, max_items: u32, before: u64, since_ms: u64, author: String, command: String,
    }
    Advice {
        kind: i32, reply: String, reply_ms: u64, summary: String, steps: Vec<AdviceStep>,
        urls: Vec<String>, avoid_retry: bool,
    }
    AdviceStep { text: String, command: String }
    AuditFigures {
        accepted: u64, delivered: u64, bounced: u64, deleted: u64, queued_recipients: u64,
        queued_messages: u64, held: u64, due: u64, unknown: u64, rows_made: u64,
        rows_acknowledged: u64, rows_waiting: u64, bodies: u64, possible_duplicates: u64,
    }
    AuditMark { group: u32, index: u64, n: u32 }
    AuditPoint { group: u32, index: u64 }
    AuditReply {
        partitions: Vec<AuditedPartition>, missing: Vec<Missing>, marks: Vec<AuditMark>,
        counts_duplicates: bool, tenants: Vec<AuditedTenant>,
    }
    AuditRequest { no_bodies: bool, most_ms: u64, point: Option<AuditPoint> }
    AuditedPartition {
        name: String, node: u64, led: bool, applied: u64, counted: Option<AuditFigures>,
        found: Option<AuditFigures>, findings: Vec<String>, more_findings: u64, checksum: String,
        agreeing: Vec<u64>, acknowledged: Option<AuditMark>, unfinished: bool, group: u32,
        tenants: Vec<AuditedTenant>,
    }
    AuditedTenant {
        name: String, accepted: u64, delivered: u64, bounced: u64, deleted: u64,
        queued_recipients: u64, queued_bytes: u64,
    }
    BalanceReply { moved: u64, missing: Vec<Missing> }
    BalanceRequest {}
    BrokenTlsHost {
        name: String, address: String, verifies: bool, at_ms: u64, until_ms: u64, reason: String,
        only_node: u64,
    }
    BrokenTlsReply { hosts: Vec<BrokenTlsHost>, missing: Vec<Missing> }
    BrokenTlsRequest {}
    CertNode {
        node: u64, host_name: String, now_ms: u64, certificates: Vec<Certificate>, loaded_ms: u64,
        refused: String, refused_ms: u64, acme: Option<AcmeStatus>,
    }
    CertReloadReply { nodes: Vec<CertReloaded>, missing: Vec<Missing> }
    CertReloadRequest {}
    CertReloaded { node: u64, refused: String, warnings: Vec<String> }
    CertShowReply { nodes: Vec<CertNode>, missing: Vec<Missing> }
    CertShowRequest {}
    Certificate {
        file: String, uses: Vec<String>, leaf: Option<CertificateLink>, names: Vec<String>,
        key: String, issuers: Vec<CertificateLink>, warnings: Vec<String>,
    }
    CertificateLink {
        subject: String, issuer: String, serial: String, fingerprint: String, from_ms: u64,
        until_ms: u64,
    }
    CheckSourcesReply { sources: Vec<CheckedSource> }
    CheckSourcesRequest { vmta: String, blocklists: Vec<String> }
    CheckedSource {
        address: String, greeting: String, vmtas: Vec<String>, names: Vec<String>,
        faults: Vec<String>,
    }
    ClearDnsCacheReply { missing: Vec<Missing> }
    ClearDnsCacheRequest { domain: String }
    ClusterAuthorityReply {
        cluster: String, next_since_ms: u64, former_since_ms: u64, waits_for: Vec<u64>,
        operators: Vec<String>,
    }
    ClusterAuthorityRequest { step: i32 }
    ClusterGroup {
        name: String, leader: u64, term: u64, voters: Vec<u64>, learners: Vec<u64>, last: u64,
        applied: u64, replicas: Vec<GroupReplica>, placed_voters: Vec<u64>,
        placed_learners: Vec<u64>, stalled: bool,
    }
    ClusterInitReply { cluster: String, node: u64, address: String }
    ClusterInitRequest { address: String }
    ClusterMember {
        node: u64, name: String, address: String, standing: i32, version: String, level: u32,
        reachable: bool, unreachable: String, configuration_version: u64,
        configuration_refused: String, egress_addresses: Vec<String>, replaces: u64, leads: u32,
        replicas: u32, oldest_level: u32, leaving: bool, zone: String,
    }
    ClusterOperatorReply { credentials: String, expires_ms: u64 }
    ClusterOperatorRequest { name: String, role: i32, ttl_ms: u64 }
    ClusterStatusReply {
        cluster: String, me: u64, members: Vec<ClusterMember>, groups: Vec<ClusterGroup>,
        replication_factor: u32, can_lose_any: u32, can_lose: Vec<u64>, warnings: Vec<String>,
        missing: Vec<Missing>, views: Vec<GroupView>, level: u32, program: Option<Program>,
        zone: String, can_lose_any_zone: bool, can_lose_zones: Vec<String>,
        configured_replication_factor: u32,
    }
    ClusterStatusRequest {}
    ClusterTokenReply { token: String, expires_ms: u64, address: String }
    ClusterTokenRequest { ttl_ms: u64, replaces: u64 }
    ClusterUpgradeReply {
        level: u32, target: u32, members: Vec<UpgradeMember>, objections: Vec<String>, raised: bool,
    }
    ClusterUpgradeRequest { finish: bool, dry_run: bool }
    ConfigAwaitReply { running: u64, tried: u64, refused: String }
    ConfigAwaitRequest { version: u64, wait_ms: u32 }
    ConfigBundle { files: Vec<ConfigFile>, asked: Vec<String> }
    ConfigCheckReply { valid: bool, diagnostics: Vec<Diagnostic> }
    ConfigCheckRequest { what: Option<config_check_request::What> }
    ConfigDiffReply { missing: Vec<String>, text: String }
    ConfigDiffRequest { old: Option<ConfigSide>, new: Option<ConfigSide>, secrets: bool }
    ConfigFile { name: String, text: String }
    ConfigHistoryReply { versions: Vec<ConfigVersion>, running: u64, refused: String }
    ConfigHistoryRequest {}
    ConfigMember {
        node: u64, name: String, unreachable: String, diagnostics: Vec<Diagnostic>, running: u64,
        refused: String,
    }
    ConfigPushReply { missing: Vec<String>, outcome: i32, version: u64, members: Vec<ConfigMember> }
    ConfigPushRequest {
        bundle: Option<ConfigBundle>, comment: String, dry_run: bool, skip_unreachable: bool,
        shared_part: bool,
    }
    ConfigRollbackRequest { version: u64, comment: String, dry_run: bool, skip_unreachable: bool }
    ConfigShowReply {
        version: Option<ConfigVersion>, active: bool, files: Vec<ConfigFile>, flattened: String,
    }
    ConfigShowRequest { version: u64, secrets: bool }
    ConfigSide { what: Option<config_side::What> }
    ConfigVerifyReply { diagnostics: Vec<Diagnostic> }
    ConfigVerifyRequest { files: Vec<ConfigFile> }
    ConfigVersion { version: u64, pushed_ms: u64, author: String, comment: String }
    ConnectionFailure { queue: String, detail: String }
    Connections { current: u64, top: u64, maximum: u64 }
    ContentPiece { bytes: Bytes }
    DamagedFile { node: u64, kind: String, path: String, problem: String, repair: String }
    DeleteProgress {
        examined: u64, deleted: u64, finished: bool, missing: Vec<Missing>, notified: u64,
        in_flight: u64, generated: u64,
    }
    DeleteRequest { filter: Option<Filter>, no_accounting: bool }
    Diagnostic { severity: i32, file: String, line: u32, column: u32, text: String }
    DisableSourceRequest { source: String, pattern: String, reenable_after_ms: u64 }
    DisabledSource { source: String, queues: String, since_ms: u64, until_ms: u64, reason: String }
    DisabledSourcesReply {
        sources: Vec<DisabledSource>, diversions: Vec<proto::objects::Diversion>,
    }
    DisabledSourcesRequest { pattern: String }
    DkimKey {
        name: String, algorithm: String, bits: u32, file: String, record: String,
        published: Vec<String>, faults: Vec<String>,
    }
    DkimKeysReply { keys: Vec<DkimKey> }
    DkimKeysRequest { domain: String, vmta: String, tenant: String }
    DoctorFinding {
        check: String, status: i32, detail: String, fix: String, nodes: Vec<u64>,
        spf_domain: String, spf_terms: Vec<String>,
    }
    DoctorReply { status: i32, findings: Vec<DoctorFinding>, nodes: Vec<u64> }
    DoctorRequest { domains: Vec<String>, probe: String, vmta: String }
    DomainItem { item: Option<domain_item::Item> }
    DomainRow {
        name: String, recipients: u64, bytes: u64, connections: u32, last_error: String,
        last_error_ms: u64,
    }
    DomainsRequest {
        pattern: String, vmta: String, connected: bool, errors: bool, sort: i32, max_items: u32,
        unconnected: bool,
    }
    DrainReply { handed_over: u64, kept: u64 }
    DrainRequest {}
    EnableSourceRequest { source: String, pattern: String }
    EventPage { events: Vec<AcctEvent>, position: String, more: bool }
    EventsRequest { after: String, page_size: u32, wait_ms: u32, follow: bool }
    Filter {
        queue: String, orig: String, rcpt: String, job_id: String, env_id: String,
        older_than_ms: u64, unknown: bool, submitted: bool, tenant: String,
    }
    ForgetBrokenTlsReply { forgotten: u64, missing: Vec<Missing> }
    ForgetBrokenTlsRequest { host: String }
    GroupReplica { node: u64, reachable: bool, last: u64, applied: u64, lag: u64, in_sync: bool }
    GroupView {
        group: u32, term: u64, leader: u64, voters: Vec<u64>, learners: Vec<u64>, last: u64,
        applied: u64, joint: Vec<VoterSet>, in_sync: Option<InSync>, stalled: bool,
    }
    HealthFinding { level: i32, text: String }
    HistoryEvent {
        kind: i32, at_ms: u64, queue: String, remote: String, source_ip: String, tls: String,
        tls_verdict: String, status: String, reply: String, user: String, possible_duplicate: bool,
    }
    HistoryReply {
        timelines: Vec<Timeline>, next_page_token: String, kept_since_ms: u64, warning: String,
    }
    HistoryRequest {
        rcpt: String, sender: String, message_id: String, job: String, tenant: String,
        since_ms: u64, max_items: u32, page_token: String,
    }
    InSync { index: u64, nodes: Vec<u64> }
    IndexedRange { partition: u32, after_index: u64, before_index: u64 }
    JobItem { item: Option<job_item::Item> }
    JobRequest { id: String, tenant: Option<String> }
    JobRow { id: String, recipients: u64, bytes: u64, paused: bool }
    JobsRequest { sort: i32, max_items: u32 }
    LimitRow {
        name: String, queue: String, source: String, limit: u64, period_ms: u64, granted: u64,
        used: u64, coordinator: u64, state: i32, node: u64,
    }
    LimitsReply { rows: Vec<LimitRow>, end: Option<ListEnd> }
    LimitsRequest { pattern: String, max_items: u32 }
    ListDone { recipients: u64, more: bool, missing: Vec<Missing>, in_work: u64 }
    ListEnd { shown: u64, total: u64, missing: Vec<Missing> }
    ListItem { item: Option<list_item::Item> }
    ListRequest {
        filter: Option<Filter>, max_items: u64, action: i32, vmta: String, priority: Option<u32>,
    }
    ListRow {
        message: String, orig: String, rcpt: String, queue: String, job_id: String, env_id: String,
        received_ms: u64, due_ms: u64, bytes: u64, attempts: u32, held: bool, last_error: String,
        unknown: Option<UnknownAttempt>, next: String, tenant: String, priority: Option<u32>,
    }
    MessageContentRequest { id: String, headers: bool, body: bool }
    MessageReply {
        id: String, locator: String, orig: String, received_ms: u64, bytes: u64, job_id: String,
        env_id: String, vmta_pool: String, origin: String, recipients: Vec<RecipientState>,
        partition: String, leader: u64, term: u64, replicas: Vec<u64>, finished: String,
        missing: Vec<Missing>, outcomes: Vec<AcctRow>, unnamed: bool, cut: bool, tenant: String,
    }
    MessageRequest { id: String, in_files: bool }
    Missing { node: u64, reason: String }
    NodeOverview {
        id: u64, name: String, level: i32, state: String, led_partitions: u64,
        queued_recipients: u64, connections: u64,
    }
    NodeReload { node: u64, applied: bool, diagnostics: Vec<Diagnostic> }
    ObjectsAwaitReply {}
    ObjectsAwaitRequest { index: u64 }
    OldestMail { oldest_s: Option<u64>, may_be_older: bool }
    OldestMailReply { queues: Vec<OldestMail> }
    OldestMailRequest { queues: Vec<String> }
    OperatorListReply { passes: Vec<OperatorPass> }
    OperatorListRequest {}
    OperatorPass {
        serial: String, name: String, role: String, made_ms: u64, expires_ms: u64, revoked_ms: u64,
    }
    OperatorRevokeReply { revoked: u64 }
    OperatorRevokeRequest { name: String, serial: String }
    OverviewReply {
        level: i32, headline: String, findings: Vec<HealthFinding>, nodes: Vec<NodeOverview>,
        queued_recipients: u64, connections: u64, pauses: u64, window_ms: u64,
        providers: Vec<ProviderOverview>, missing: Vec<String>,
    }
    OverviewRequest {}
    Partition { name: String, led: bool, term: u64, leader: u64 }
    PauseAwaitReply {}
    PauseAwaitRequest { rule: String, is_job: bool }
    PauseRequest { target: i32, name: String, reason: String, duration_ms: u64 }
    PausesReply { pauses: Vec<proto::objects::Pause>, total: u64 }
    PausesRequest {}
    PreflightCopy {
        recipient: String, queue: String, sender: String, sources: Vec<PreflightSource>,
        header: String, bytes: u64, signatures: Vec<PreflightSignature>, dmarc_domain: String,
        dmarc_record: String, dmarc_policy: String,
    }
    PreflightFinding {
        check: String, status: i32, detail: String, fix: String, required_by: Vec<String>,
        queues: Vec<String>, addresses: Vec<String>,
    }
    PreflightReply {
        status: i32, sender_field: String, copies: Vec<PreflightCopy>,
        findings: Vec<PreflightFinding>,
    }
    PreflightRequest {
        message: Bytes, vmta: String, sender: String, recipients: Vec<String>, tenant: String,
        source: String, verp: bool, transactional: bool, public_addresses: Vec<String>,
    }
    PreflightSignature { domain: String, selector: String, result: String, submitted: bool }
    PreflightSource { address: String, helo: String, spf: String, dmarc: String }
    Program { version: String, oldest_format: u32, newest_format: u32 }
    ProviderOverview {
        name: String, queued_recipients: u64, delivered: u64, deferred: u64, bounced: u64,
        trouble: String, last_error: String, queue: String, sources: Vec<SourceOutcomes>,
    }
    QueueEvent { kind: i32, at_ms: u64, text: String }
    QueueItem { item: Option<queue_item::Item> }
    QueueRequest { pattern: String }
    QueueRow {
        name: String, recipients: u64, bytes: u64, connections: u32, paused: bool, mode: i32,
        retry_ms: u64, last_error: String, last_error_ms: u64, events: Vec<QueueEvent>,
        next_due_ms: u64, mode_since_ms: u64, mode_until_ms: u64, mode_reason: String,
        priority: Option<u32>, waiting_for: String, on_hold: bool, oldest_s: Option<u64>,
        may_be_older: bool, pauses: Vec<proto::objects::Pause>, advice: Option<Advice>,
    }
    QueueTotals { recipients: u64, domains: u64, bytes: u64 }
    QueueType { name: String, totals: Option<QueueTotals>, domains: Vec<u64> }
    QueuedReplies { replies: Vec<String> }
    QueuedRepliesReply { queues: Vec<QueuedReplies> }
    QueuedRepliesRequest { queues: Vec<String> }
    QueuesRequest {
        pattern: String, connected: bool, paused: bool, mode: i32, errors: bool, sort: i32,
        max_items: u32, no_recipient_events: bool, mode_events: bool, unfiltered: bool,
        unconnected: bool, running: bool, ages: bool, queued_replies: bool,
    }
    Rate { name: String, delivered: u64, deferred: u64, bounced: u64 }
    RatesReply { window_ms: u64, all: Option<Rate>, rates: Vec<Rate>, end: Option<ListEnd> }
    RatesRequest { pattern: String, by: i32, max_items: u32 }
    RecipientIndexReply { ranges: Vec<IndexedRange>, ids: Vec<String> }
    RecipientIndexRequest { rcpt: String }
    RecipientState {
        rcpt: String, queue: String, finished: bool, due_ms: u64, attempts: u32,
        first_attempt_ms: u64, held: bool, last_status: String, last_reply: String,
        last_mta: String, waiting_for: String, unknown: Option<UnknownAttempt>, paused: bool,
        queue_retry_ms: u64,
    }
    ReloadReply {
        applied: bool, diagnostics: Vec<Diagnostic>, others: Vec<NodeReload>, missing: Vec<Missing>,
        shared_version: u64, shared_files: Vec<String>,
    }
    ReloadRequest {}
    ResetCountersReply { missing: Vec<Missing> }
    ResetCountersRequest {}
    ResolveRequest {
        domain: String, vmta: String, connect: bool, use_dane: bool, use_mta_sts: bool,
    }
    ResolveStep { kind: i32, text: String }
    RotateAcctReply { rotated: u64 }
    RotateAcctRequest { file: String }
    RotateLogReply { missing: Vec<Missing> }
    RotateLogRequest {}
    ScheduleReply {
        scheduled: u64, matching: u64, recipients: u64, missing: Vec<Missing>,
        scheduled_queues: Vec<String>, matching_queues: Vec<String>,
    }
    ScheduleRequest { pattern: String, retry_recipients: bool, wake_only: bool }
    SealingKeyIdsReply { ids: Vec<String> }
    SealingKeyIdsRequest {}
    SendTestItem { item: Option<send_test_item::Item> }
    SendTestRequest { recipient: String, sender: String, vmta: String, timeout_ms: u64 }
    SetDiversionRequest { pool: String, domain: String, enabled: bool }
    SetQueueModeRequest { pattern: String, mode: i32 }
    SetReplicationFactorReply { previous: u32 }
    SetReplicationFactorRequest { factor: u32 }
    SetStandingReply { objections: Vec<String> }
    SetStandingRequest { node: u64, standing: i32, yes: bool }
    Setting { name: String, value: String, origin: String }
    SettingsReply { vmta: Vec<Setting>, queue: Vec<Setting>, name: String }
    SettingsRequest { domain: String, vmta: String }
    SourceOutcomes {
        address: String, delivered: u64, deferred: u64, bounced: u64, is_disabled: bool,
    }
    SpfReply { domain: String, verdict: String, reason: String, asked: Vec<String> }
    SpfRequest { client: String, helo: String, sender: String }
    StatusReply {
        version: String, host_name: String, node: u64, time_now_ms: u64, started_ms: u64,
        state: i32, traffic: Option<TrafficBoth>, inbound: Option<Connections>,
        outbound: Option<Connections>, smtp_queues: Option<QueueTotals>,
        other_queues: Option<QueueTotals>, store: Option<Store>, partitions: Vec<Partition>,
        nodes: Vec<StatusReply>, missing: Vec<Missing>, smtp_domains: Vec<u64>,
        other_domains: Vec<u64>, tunnels: Option<Tunnels>, damage: Vec<DamagedFile>,
        queue_types: Vec<QueueType>, sealing_key: String, sealing_warnings: Vec<String>,
    }
    StatusRequest {}
    Store { free_bytes: u64, refusing: String }
    StsForgetReply { forgotten: u64 }
    StsForgetRequest { domain: String }
    StsPoliciesReply { policies: Vec<StsPolicy> }
    StsPoliciesRequest { domain: String }
    StsPolicy { domain: String, id: String, text: String, fetched_ms: u64, expires_ms: u64 }
    StsRefreshReply { policy: Option<StsPolicy> }
    StsRefreshRequest { domain: String }
    SwitchReply {
        changed: bool, still_held_by: Vec<String>, unconfirmed: Vec<Missing>,
        shared_queues: Vec<String>,
    }
    TenantRequest { name: String }
    TestLine { at_ms: u64, node: u64, text: String }
    TestMessage { id: String, sender: String, recipient: String, queue: String }
    TestResult {
        outcome: i32, detail: String, node: u64, mta: String, delivery_type: String,
        transfer: Option<TestTransfer>, waiting_for: String, next_attempt_ms: u64,
    }
    TestTransfer {
        tls: String, tls_verdict: String, signatures: Vec<String>, unsigned: Vec<String>,
    }
    Timeline {
        id: String, message_id: String, sender: String, rcpt: String, job: String, tenant: String,
        events: Vec<HistoryEvent>, omitted_events: u64,
    }
    TlsCount { name: String, count: u64 }
    TlsDomain { domain: String, tally: Option<TlsTally> }
    TlsFailure { kind: String, count: u64, last_ms: u64, last_reason: String }
    TlsReply {
        window_ms: u64, total: Option<TlsTally>, domains: Vec<TlsDomain>, others: Option<TlsTally>,
        end: Option<ListEnd>,
    }
    TlsReportDay {
        day: u32, domain: String, successes: u64, failures: u64, results: HashMap<String, u64>,
        state: i32, node: u64, ended_ms: u64, outcome: String,
    }
    TlsReportPreviewReply { json: String }
    TlsReportPreviewRequest { domain: String, day: u32 }
    TlsReportsReply { days: Vec<TlsReportDay>, more: bool }
    TlsReportsRequest { domain: String, max_items: u64 }
    TlsRequest { domain: String, max_items: u32 }
    TlsTally {
        encrypted: u64, resumed: u64, clear: u64, failed: u64, protocols: Vec<TlsCount>,
        ciphers: Vec<TlsCount>, groups: Vec<TlsCount>, verdicts: Vec<TlsCount>,
        clear_reasons: Vec<TlsCount>, failures: Vec<TlsFailure>,
    }
    TraceLine { at_ms: u64, text: String }
    TraceRequest { queue: String, retry_recipients: bool }
    Traffic { recipients: u64, messages: u64, bytes: u64 }
    TrafficBoth { inbound: Option<TrafficWindows>, outbound: Option<TrafficWindows> }
    TrafficReply { step_ms: u64, steps: Vec<TrafficStep> }
    TrafficRequest { span: i32 }
    TrafficStep { start_ms: u64, accepted: u64, delivered: u64, deferred: u64, bounced: u64 }
    TrafficWindows {
        total: Option<Traffic>, last_hour: Option<Traffic>, top_hour: Option<Traffic>,
        last_minute: Option<Traffic>, top_minute: Option<Traffic>,
    }
    TransferGroupReply {}
    TransferGroupRequest { group: String, node: u64 }
    Tunnels {
        open: u64, opened: u64, refused: u64, bytes_to_servers: u64, bytes_from_servers: u64,
        through_open: u64, through_opened: u64, through_failed: u64,
    }
    UnknownAttempt { node: u64, term: u64, at_ms: u64 }
    UpgradeMember {
        node: u64, name: String, version: String, oldest_format: u32, newest_format: u32,
        reachable: bool, unreachable: String,
    }
    VersionReply { api: u32, version: String }
    VersionRequest {}
    VmtaItem { item: Option<vmta_item::Item> }
    VmtaRow {
        name: String, domains: u64, recipients: u64, bytes: u64, connections: u32,
        all_recipients: u64,
    }
    VmtasRequest { sort: i32, max_items: u32 }
    VoterSet { nodes: Vec<u64> }
    WarmUpRow {
        domain: String, vmta: String, day: u32, sent: u64, limit: u64, first_day: u32,
        last_day: u32,
    }
    WarmUpsReply { rows: Vec<WarmUpRow>, end: Option<ListEnd> }
    WarmUpsRequest { pattern: String, max_items: u32 }
    WatchEvent { at_ms: u64, connection: u64, event: Option<watch_event::Event> }
    WatchMessageRequest { id: String, domains: Vec<String> }
}

open_structs! {
    admin_client::AdminClient<Channel> {}
    admin_server::AdminServer<()> {}
}

enums! {
    AdviceKind {
        Unknown, Mailbox, Greylisting, Content, Connections, Rate, DomainReputation, Tls,
        Authentication, ReverseDns, DomainListed, AddressBlocked,
    }
    Api { Unspecified, Current }
    ConfigOutcome { Unspecified, Pushed, Acceptable, Rejected, Unreachable, Overtaken, Unchanged }
    DoctorStatus { Unspecified, Ok, Warning, NotChecked, Error }
    EventKind { Unspecified, QueueEvent, RecipientEvent, ModeEvent }
    HealthLevel { Ok, Warning, Critical }
    HistoryEventKind {
        Unspecified, Accepted, Deferred, Delivered, Bounced, Deleted, RemoteBounce, RemoteStatus,
        Complaint,
    }
    LimitState { Unspecified, Alone, Granted, Learning, SafeShare, Nothing }
    ListAction { Unspecified, Show, Hold, Release, ScheduleNow, Reroute, SetPriority }
    MemberStanding { Unspecified, MemberActive, MemberDraining, MemberRemoving }
    PreflightStatus { Unspecified, Pass, Warning, Unknown, Fail }
    QueueMode { Unspecified, Normal, Backoff }
    RatesBy { Unspecified, Domain, Vmta, Queue }
    Role { Unspecified, Monitor, Operator, Admin }
    RunState { Unspecified, Starting, Running, Draining, Stopping }
    Severity { Unspecified, Warning, Error }
    Sort { Unspecified, Name, Recipients, Size }
    StepKind { Unspecified, Fact, Problem, Sent, Received }
    TestOutcome { Unknown, Delivered, Bounced, Deferred, Waiting }
    TlsReportState { Unspecified, TlsReportCounting, TlsReportClaimed, TlsReportEnded }
    TrafficSpan { Hour, Day }
    cluster_authority_request::Step { Show, Replace, Forget }
    config_check_request::What { Path(String), Text(String) }
    config_side::What { Version(u64), Bundle(ConfigBundle) }
    domain_item::Item { Row(DomainRow), End(ListEnd) }
    job_item::Item { Row(JobRow), End(ListEnd) }
    list_item::Item { Row(ListRow), Done(ListDone), Examined(u64) }
    queue_item::Item { Row(QueueRow), End(ListEnd) }
    send_test_item::Item { Queued(TestMessage), Line(TestLine), Result(TestResult) }
    vmta_item::Item { Row(VmtaRow), End(ListEnd) }
    watch_event::Event {
        Line(String), Failed(ConnectionFailure), Transfer(TestTransfer), Result(TestResult),
    }
}

constants! {
    admin_server::SERVICE_NAME: &str;
}

service! {
    admin_server::Admin {
        version(VersionRequest) -> VersionReply;
        status(StatusRequest) -> StatusReply;
        overview(OverviewRequest) -> OverviewReply;
        queues(QueuesRequest) -> Self::QueuesStream where QueuesStream: QueueItem;
        domains(DomainsRequest) -> Self::DomainsStream where DomainsStream: DomainItem;
        vmtas(VmtasRequest) -> Self::VmtasStream where VmtasStream: VmtaItem;
        jobs(JobsRequest) -> Self::JobsStream where JobsStream: JobItem;
        oldest_mail(OldestMailRequest) -> OldestMailReply;
        queued_replies(QueuedRepliesRequest) -> QueuedRepliesReply;
        rates(RatesRequest) -> RatesReply;
        limits(LimitsRequest) -> LimitsReply;
        warm_ups(WarmUpsRequest) -> WarmUpsReply;
        shaping(proto::shaping::ShowRequest) -> proto::shaping::ShowReply;
        fix_shaping(proto::shaping::FixRequest) -> proto::shaping::ChangeReply;
        reset_shaping(proto::shaping::ResetRequest) -> proto::shaping::ChangeReply;
        settings(SettingsRequest) -> SettingsReply;
        message(MessageRequest) -> MessageReply;
        message_content(MessageContentRequest) -> Self::MessageContentStream
            where MessageContentStream: ContentPiece;
        list(ListRequest) -> Self::ListStream where ListStream: ListItem;
        delete(DeleteRequest) -> Self::DeleteStream where DeleteStream: DeleteProgress;
        delete_with_dsn(DeleteRequest) -> Self::DeleteWithDsnStream
            where DeleteWithDsnStream: DeleteProgress;
        pause_queue(QueueRequest) -> SwitchReply;
        resume_queue(QueueRequest) -> SwitchReply;
        pause_job(JobRequest) -> SwitchReply;
        resume_job(JobRequest) -> SwitchReply;
        pause_tenant(TenantRequest) -> SwitchReply;
        resume_tenant(TenantRequest) -> SwitchReply;
        pause(PauseRequest) -> SwitchReply;
        pauses(PausesRequest) -> PausesReply;
        actions(ActionsRequest) -> ActionsReply;
        pause_await(PauseAwaitRequest) -> PauseAwaitReply;
        objects_await(ObjectsAwaitRequest) -> ObjectsAwaitReply;
        sealing_key_ids(SealingKeyIdsRequest) -> SealingKeyIdsReply;
        set_queue_mode(SetQueueModeRequest) -> SwitchReply;
        disable_source(DisableSourceRequest) -> SwitchReply;
        enable_source(EnableSourceRequest) -> SwitchReply;
        disabled_sources(DisabledSourcesRequest) -> DisabledSourcesReply;
        set_diversion(SetDiversionRequest) -> SwitchReply;
        schedule(ScheduleRequest) -> ScheduleReply;
        trace(TraceRequest) -> Self::TraceStream where TraceStream: TraceLine;
        resolve(ResolveRequest) -> Self::ResolveStream where ResolveStream: ResolveStep;
        clear_dns_cache(ClearDnsCacheRequest) -> ClearDnsCacheReply;
        reload(ReloadRequest) -> ReloadReply;
        config_check(ConfigCheckRequest) -> ConfigCheckReply;
        config_push(ConfigPushRequest) -> ConfigPushReply;
        config_rollback(ConfigRollbackRequest) -> ConfigPushReply;
        config_history(ConfigHistoryRequest) -> ConfigHistoryReply;
        config_show(ConfigShowRequest) -> ConfigShowReply;
        config_diff(ConfigDiffRequest) -> ConfigDiffReply;
        config_verify(ConfigVerifyRequest) -> ConfigVerifyReply;
        config_await(ConfigAwaitRequest) -> ConfigAwaitReply;
        rotate_acct(RotateAcctRequest) -> RotateAcctReply;
        rotate_log(RotateLogRequest) -> RotateLogReply;
        acct_status(AcctStatusRequest) -> AcctStatusReply;
        events(EventsRequest) -> Self::EventsStream where EventsStream: EventPage;
        history(HistoryRequest) -> HistoryReply;
        traffic(TrafficRequest) -> TrafficReply;
        recipient_index(RecipientIndexRequest) -> RecipientIndexReply;
        reset_counters(ResetCountersRequest) -> ResetCountersReply;
        drain(DrainRequest) -> DrainReply;
        cluster_init(ClusterInitRequest) -> ClusterInitReply;
        cluster_token(ClusterTokenRequest) -> ClusterTokenReply;
        cluster_operator(ClusterOperatorRequest) -> ClusterOperatorReply;
        operator_list(OperatorListRequest) -> OperatorListReply;
        operator_revoke(OperatorRevokeRequest) -> OperatorRevokeReply;
        cluster_status(ClusterStatusRequest) -> ClusterStatusReply;
        set_standing(SetStandingRequest) -> SetStandingReply;
        transfer_group(TransferGroupRequest) -> TransferGroupReply;
        balance(BalanceRequest) -> BalanceReply;
        set_replication_factor(SetReplicationFactorRequest) -> SetReplicationFactorReply;
        cluster_authority(ClusterAuthorityRequest) -> ClusterAuthorityReply;
        cluster_upgrade(ClusterUpgradeRequest) -> ClusterUpgradeReply;
        cert_show(CertShowRequest) -> CertShowReply;
        cert_reload(CertReloadRequest) -> CertReloadReply;
        tls(TlsRequest) -> TlsReply;
        broken_tls(BrokenTlsRequest) -> BrokenTlsReply;
        forget_broken_tls(ForgetBrokenTlsRequest) -> ForgetBrokenTlsReply;
        audit(AuditRequest) -> AuditReply;
        sts_policies(StsPoliciesRequest) -> StsPoliciesReply;
        sts_refresh(StsRefreshRequest) -> StsRefreshReply;
        sts_forget(StsForgetRequest) -> StsForgetReply;
        tls_reports(TlsReportsRequest) -> TlsReportsReply;
        tls_report_preview(TlsReportPreviewRequest) -> TlsReportPreviewReply;
        dkim_keys(DkimKeysRequest) -> DkimKeysReply;
        spf(SpfRequest) -> SpfReply;
        check_sources(CheckSourcesRequest) -> CheckSourcesReply;
        preflight(PreflightRequest) -> PreflightReply;
        doctor(DoctorRequest) -> DoctorReply;
        send_test(SendTestRequest) -> Self::SendTestStream where SendTestStream: SendTestItem;
        watch_message(WatchMessageRequest) -> Self::WatchMessageStream
            where WatchMessageStream: WatchEvent;
    }
}
