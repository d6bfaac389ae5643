//! The released items of `convoy_proto::storage`.

use convoy_proto::storage::*;

use crate::shapes::prelude::*;

structs! {
    Acceptance { envelope: Bytes, message_id: String, number: u64 }
    AcmeAccount { directory: String, url: String, contacts: Vec<String>, key: Option<AcmeKey> }
    AcmeAttempt {
        request: Option<AcmeRequest>, number: u32, node: u64, started_at: u64, is_open: bool,
        retry_at: u64, failure: Option<AcmeFailure>, order: Option<AcmeOrder>,
        challenges: HashMap<String, String>,
    }
    AcmeCertificate {
        directory: String, names: Vec<String>, chain_pem: String, key: Option<AcmeKey>,
        issued_at: u64, renew_at: u64,
    }
    AcmeFailure { at: u64, reason: String, not_before: u64 }
    AcmeKey { sealed_with: String, secret: Bytes }
    AcmeOrder { url: String, key: Option<AcmeKey> }
    AcmeRequest { directory: String, names: Vec<String>, contacts: Vec<String> }
    AcmeState {
        version: u64, account: Option<AcmeAccount>, certificate: Option<AcmeCertificate>,
        attempt: Option<AcmeAttempt>,
    }
    Applied { log_id: Option<LogId>, membership: Option<StoredMembership>, format: u32 }
    BaseRow { id: Bytes, chunks: Vec<BodyRef>, references: u64, used_at: u64 }
    BodyPart { size_bytes: u64, crc32: u32 }
    BodyRef { index: u64, part: u32, size_bytes: u64 }
    BrokenHost { host: String, verifies: bool, until: u64, name: String, reason: String, at: u64 }
    Chunk { message_id: Bytes, body: Option<BodyRef> }
    ChunkRow { proposed_at: u64, message_id: Bytes }
    ClusterChange { kind: Option<cluster_change::Kind> }
    ClusterIdentity {
        id: String, authority_certificate_pem: String, authority_key_pem: String, founded_at: u64,
        other: Option<OtherAuthority>,
    }
    Command { kind: Option<command::Kind> }
    Configuration {
        version: u64, pushed_at: u64, author: String, comment: String,
        files: Vec<ConfigurationFile>,
    }
    ConfigurationFile { name: String, text: String }
    Counters {
        accepted_messages: u64, accepted_recipients: u64, delivered: u64, bounced: u64,
        deleted: u64, open_recipients: u64, open_messages: u64, rows_made: u64,
        rows_acknowledged: u64, since: u64, possible_duplicates: u64, tombstones: u64, term: u64,
        term_first_index: u64, term_first_tombstone: u64,
    }
    DkimWishes {
        selector: Option<String>, domain: Option<String>, identity: Option<String>,
        query_method: Option<String>, key_list: Option<String>, key: Option<String>,
    }
    Entry { proposed_at: u64, commands: Vec<Command> }
    Envelope {
        id: Bytes, received_at: u64, sender: Option<String>, recipients: Vec<Recipient>,
        size_bytes: u64, body_type: i32, smtputf8: bool, ret: i32, envid: Option<String>,
        job: Option<String>, vmta_pool: Option<String>, smtp: Option<SmtpOrigin>,
        suppress_dsn: bool, require_tls: i32, dkim: Option<DkimWishes>, names_vmta: bool,
        dated_when_sent: bool, schedule: Vec<Span>, sender_given: Option<String>,
        tenant: Option<String>, transactional: bool, hold_reason: Option<String>,
    }
    EnvelopeIdentity { id: Bytes }
    EnvelopeOutline {
        id: Bytes, recipients: Vec<RecipientOutline>, size_bytes: u64, job: String,
        smtp: Option<Bytes>, tenant: String, transactional: bool, hold_reason: Option<String>,
    }
    Expire { before: u64 }
    Header { name: String, value: String }
    Identity { node_id: u64, partitions: u32, format: u32 }
    JoinToken { hash: Bytes, expires_at: u64, replaces: u64 }
    KeyRow { digest: Bytes, reserved_at: u64, complete: bool }
    LearnedPart { learned: Option<proto::objects::Suppression> }
    LogId { term: u64, index: u64 }
    LogRecord { term: u64, payload: Option<log_record::Payload> }
    MarkUnknown { term: u64, at: u64, node_id: u64, targets: Vec<Target> }
    Member {
        node_id: u64, address: String, name: String, standing: i32, level: u32, version: String,
        egress_addresses: Vec<Bytes>, configuration_refused: String, configuration_version: u64,
        admitted_at: u64, replaces: u64, leaving: bool, claim: Bytes, trust: String,
        disk_full: bool, zone: String,
    }
    Membership { configs: Vec<VoterSet>, nodes: Vec<Node> }
    MessageBelongings {
        envelope: Option<EnvelopeIdentity>, body: Vec<BodyRef>, shared: Option<SharedBody>,
    }
    MessageBodies { body: Vec<BodyRef>, shared: Option<SharedBody> }
    MessageRow { envelope: Bytes, body: Vec<BodyRef>, shared: Option<SharedBody> }
    Node { node_id: u64, address: String }
    Notify { success: bool, failure: bool, delay: bool }
    Operation { kind: Option<operation::Kind> }
    OperatorPass {
        serial: Bytes, name: String, role: String, made_at: u64, expires_at: u64, revoked_at: u64,
    }
    OtherAuthority { certificate_pem: String, key_pem: String, bridge_pem: String, since: u64 }
    OutboxAck { index: u64, n: u32 }
    Outcome {
        class: i32, status_class: u32, status_subject: u32, status_detail: u32, reply: String,
        reason: String, mta: String,
    }
    Placement { voters: Vec<u64>, learners: Vec<u64>, reached: bool }
    Position { index: u64, slot: u32 }
    Recipient {
        address: String, notify: Option<Notify>, orcpt: Option<String>,
        queue: Option<proto::storage::QueueName>, malformed: Option<String>, given: Option<String>,
        priority: Option<u32>,
    }
    RecipientFigures { due: u64, held: bool, queue: Bytes, size_bytes: u64, job: Bytes }
    RecipientOutline { queue: Option<proto::storage::QueueName>, priority: Option<u32> }
    RecipientResult {
        recipient: u32, outcome: Option<Outcome>, next_due: u64, counts_as_attempt: bool,
        record: Option<Bytes>, moved_to: Option<proto::storage::QueueName>,
    }
    RecipientRow {
        due: u64, attempts: u32, first_attempt_at: Option<u64>, last: Option<Outcome>, held: bool,
        queue: Option<proto::storage::QueueName>, size_bytes: u64, job: String,
        unknown: Option<UnknownAttempt>, unknown_attempts: u32, tenant: String, lane: Bytes,
    }
    Record {
        kind: i32, logged_at: u64, queued_at: Option<u64>, first_attempt_at: Option<u64>,
        message_id: Bytes, orig: String, rcpt: String, orcpt: String, dsn_action: String,
        dsn_status: String, dsn_diag: String, dsn_mta: String, bounce_cat: String, src_type: String,
        src_mta: String, dlv_type: String, dlv_source_ip: String, dlv_destination_ip: String,
        dlv_esmtp_available: String, dlv_size: Option<u64>, vmta: String, job_id: String,
        tenant: String, env_id: String, queue: String, vmta_pool: String, rcv_source_ip: String,
        rcv_destination_ip: String, rcv_smtp_user: String, dlv_tls_protocol: String,
        dlv_tls_cipher: String, headers: Vec<Header>, dlv_tls_verdict: String,
        dlv_tls_policy: String, dlv_tls_group: String, rcv_tls_protocol: String,
        rcv_tls_cipher: String, possible_duplicate: bool, dmarc_alignment: String,
        report: Option<ReportFacts>, learned: Option<proto::objects::Suppression>, unlogged: bool,
        acceptance: Option<Acceptance>, signal: Option<proto::objects::BreakerSignal>,
    }
    Records { records: Vec<Bytes> }
    Report { message: Option<Position>, results: Vec<RecipientResult>, notice: Option<Submit> }
    ReportFacts {
        format: String, reporting_mta: String, feedback_type: String, user_agent: String,
        reported_domain: String, fields: Vec<Header>,
    }
    ReserveKey { key: Bytes, digest: Bytes, complete: bool }
    Restraint {
        source: Bytes, queues: String, holds: bool, since: u64, end: u64, reason: String,
        index: u64,
    }
    SharedBody { base_id: Bytes, base: Vec<BodyRef>, size_bytes: u64, crc32: u32 }
    SmtpOrigin {
        helo: String, client: Bytes, local: Bytes, user: Option<String>, tls: Option<TlsInfo>,
        picked_up: bool, by_http: bool,
    }
    Span { from: u64, until: u64 }
    StoredMembership { log_id: Option<LogId>, membership: Option<Membership> }
    StsPolicy { domain: String, id: String, text: String, fetched_at: u64, expires_at: u64 }
    SubmissionSlot { period_seconds: u32, last_at: u64, messages: u64, recipients: u64 }
    Submit {
        envelope: Bytes, records: Vec<Bytes>, body: Vec<BodyRef>, shared: Option<SharedBody>,
        keyed: bool, history_message_id: Option<String>,
    }
    SwitchChange { switch: i32, on: bool, what: String }
    Switches {
        paused_queues: Vec<String>, paused_jobs: Vec<String>, notes: Vec<proto::objects::Pause>,
    }
    Target {
        message: Option<Position>, recipient: u32, record: Option<Bytes>, attempts: Option<u32>,
        at: u64,
    }
    TenantRow {
        accepted: u64, delivered: u64, bounced: u64, deleted: u64, open_recipients: u64,
        open_bytes: u64, changed_at: u64, recent: Vec<SubmissionSlot>,
    }
    TicketSecret { secret: Bytes, from: u64 }
    TlsDay {
        day: u32, domain: String, policies: Vec<TlsPolicyCounts>, dropped: u64, claimed_by: u64,
        claimed_until: u64, message_id: Bytes, ended_at: u64, outcome: String, untaken: bool,
        silences: u32,
    }
    TlsFailure {
        result: String, sending_ip: String, receiving_ip: String, mx: String, detail: String,
        count: u64,
    }
    TlsInfo { protocol: String, cipher: String }
    TlsPolicyCounts {
        kind: i32, strings: Vec<String>, mx: Vec<String>, successes: u64, failures: u64,
        details: Vec<TlsFailure>,
    }
    TokenRow { message: Option<Position> }
    Tombstone { term: u64, attempts: u32 }
    UnknownAttempt { term: u64, at: u64, node_id: u64 }
    Vote { term: u64, node_id: u64, committed: bool }
    VoterSet { node_ids: Vec<u64> }
    WarmUp {
        vmta: String, domain: String, first_day: u32, day: u32, given: u64, schedule: Vec<u64>,
    }
    WarmUpTally { day: u32, count: u32 }
    cluster_change::AddTicketSecret { secret: Option<TicketSecret> }
    cluster_change::AddToken { hash: Bytes, expires_at: u64, replaces: u64 }
    cluster_change::Admit {
        token_hash: Bytes, address: String, name: String, level: u32, version: String, claim: Bytes,
        zone: String,
    }
    cluster_change::BrokenTls { hosts: Vec<BrokenHost>, forget: String }
    cluster_change::ClaimReport {
        day: u32, domain: String, node_id: u64, until: u64, message_id: Bytes,
    }
    cluster_change::ClaimWarmUp {
        vmta: String, domain: String, day: u32, schedule: Vec<u64>, wanted: u64,
    }
    cluster_change::Configure { expected_version: u64, configuration: Option<Configuration> }
    cluster_change::Describe {
        node_id: u64, address: String, name: String, level: u32, version: String,
        egress_addresses: Vec<Bytes>, configuration_refused: String, configuration_version: u64,
        leaving: bool, trust: String, disk_full: bool, zone: String,
    }
    cluster_change::EndReport {
        day: u32, domain: String, node_id: u64, outcome: String, again: bool,
    }
    cluster_change::Forget { node_id: u64 }
    cluster_change::ForgetAuthority {}
    cluster_change::Found { identity: Option<ClusterIdentity>, member: Option<Member> }
    cluster_change::Place { group: u32, placement: Option<Placement> }
    cluster_change::RaiseLevel { level: u32 }
    cluster_change::Restore {
        configuration: Option<Configuration>, expected_version: u64, warm_ups: Vec<WarmUp>,
        tls_days: Vec<TlsDay>,
    }
    cluster_change::Restrain { said: Vec<cluster_change::Said> }
    cluster_change::RevokePasses { name: String, serial: Bytes }
    cluster_change::Said { word: Option<Restraint>, instead_of: Option<u64> }
    cluster_change::SetReplicationFactor { voters: u64 }
    cluster_change::SetStanding { node_id: u64, standing: i32 }
    cluster_change::StsPolicies { policies: Vec<StsPolicy>, forget: String }
    cluster_change::SwitchAuthority {}
    cluster_change::TlsCounts { node_id: u64, sequence: u64, days: Vec<TlsDay> }
    log_record::Blank {}
    log_record::Normal { payload: Bytes, bodies: Vec<BodyPart>, format: u32 }
    operation::Delete { targets: Vec<Target> }
    operation::Hold { targets: Vec<Target>, held: bool }
    operation::Schedule { targets: Vec<Target>, at: u64 }
    operation::SetPriority { targets: Vec<Target>, priority: u32 }
    proto::storage::QueueName { domain: String, vmta: String }
}

enums! {
    BodyType { SevenBit, EightBitMime }
    Class { Unspecified, Delivered, Bounced, Deferred }
    RecordType {
        Unspecified, Delivery, Bounce, Transient, TransientQueue, Receipt, RemoteBounce,
        RemoteStatus, FeedbackLoop,
    }
    RequireTls { Unasked, Required, NotRequired }
    Ret { Unspecified, Full, Headers }
    Standing { Unspecified, Active, Draining, Removing }
    TlsPolicyKind { NoPolicyFound, Sts, Tlsa }
    cluster_change::Kind {
        Found(cluster_change::Found), AddToken(cluster_change::AddToken),
        Admit(cluster_change::Admit), Describe(cluster_change::Describe),
        SetStanding(cluster_change::SetStanding), Forget(cluster_change::Forget),
        Place(cluster_change::Place), Configure(cluster_change::Configure),
        AddTicketSecret(cluster_change::AddTicketSecret), BrokenTls(cluster_change::BrokenTls),
        RaiseLevel(cluster_change::RaiseLevel), Reached(cluster_change::Place),
        NextAuthority(OtherAuthority), SwitchAuthority(cluster_change::SwitchAuthority),
        ForgetAuthority(cluster_change::ForgetAuthority), AddPass(OperatorPass),
        RevokePasses(cluster_change::RevokePasses), StsPolicies(cluster_change::StsPolicies),
        TlsCounts(cluster_change::TlsCounts), ClaimReport(cluster_change::ClaimReport),
        EndReport(cluster_change::EndReport), Restrain(cluster_change::Restrain),
        ClaimWarmUp(cluster_change::ClaimWarmUp), Shape(proto::shaping::Updates),
        SetReplicationFactor(cluster_change::SetReplicationFactor),
        Restore(cluster_change::Restore), Objects(proto::objects::ObjectChange),
        Suppress(proto::objects::SuppressionChange), AddRecipientSecret(Bytes),
        AddPause(proto::objects::Pause), EndPause(proto::objects::Pause),
        AddAction(proto::objects::Action), TripBreaker(proto::objects::BreakerTrip),
        AnnounceTrips(u64), Divert(proto::objects::DiversionChanges), SetAcme(Bytes),
    }
    command::Kind {
        Submit(Submit), Chunk(Chunk), Report(Report), Records(Records), Operation(Operation),
        OutboxAck(OutboxAck), SwitchChange(SwitchChange), Expire(Expire), Cluster(ClusterChange),
        MarkUnknown(MarkUnknown), ReserveKey(ReserveKey),
    }
    log_record::Payload {
        Blank(log_record::Blank), Normal(log_record::Normal), Membership(Membership),
    }
    operation::Kind {
        Delete(operation::Delete), Schedule(operation::Schedule), Hold(operation::Hold),
        SetPriority(operation::SetPriority),
    }
    switch_change::Switch { Unspecified, PausedQueues, PausedJobs }
}
