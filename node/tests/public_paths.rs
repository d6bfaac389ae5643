//! The released Rust API. This program compiles only while every public path of release 0.1.0
//! resolves, and every item has the shape that it has in release 0.2.0.
//!
//! A compile error here means that a change would break a dependent program. Adapt the change, not
//! the listing: `docs/development/adr/0013-released-rust-types-do-not-grow.md` says how.
//! The program `signatures` checks what later releases have added.

#![expect(unused_imports, reason = "the imports are the test")]

#[allow(dead_code, reason = "the checks are only compiled")]
#[allow(clippy::all, clippy::use_self, unused_qualifications, reason = "released signatures")]
mod shapes {
    #[macro_use]
    mod checks;
    mod indirect;
    mod prelude;

    mod node {
        mod accounting;
        mod admin;
        mod cluster;
        mod config;
        mod delivery;
        mod dns;
        mod ingress;
        mod message;
        mod queue;
        mod root;
        mod smtp;
        mod tls;
    }

    mod proto {
        mod accounting;
        mod admin;
        mod backup;
        mod egress;
        mod indoubt;
        mod join;
        mod limits;
        mod objects;
        mod peer;
        mod repeats;
        mod root;
        mod shaping;
        mod storage;
        mod submission;
        mod text;
        mod tlsrpt;
    }
}

mod root {
    use convoy_node::VERSION;
}
mod accounting {
    use convoy_node::accounting::{
        Accounting, AccountingCollectorServer, AccountingStatus, Answer, Batch, CollectorMachine,
        CollectorService, Connect, FileFigures, Found, FoundRow, Foundation, Lag, NoCollector,
        PostFigures, RotateError, WebServers, hindrance_of,
    };
}
mod admin {
    use convoy_node::admin::{API_KEY, CheckApi, LOCAL_KEY, Ports, Service, server};
}
mod admin_access {
    use convoy_node::admin::access::role_for;
}
mod admin_certificates {
    use convoy_node::admin::certificates::{CertificateFacts, CertificatePort};
}
mod admin_health {
    use convoy_node::admin::health::{Unready, ready};
}
mod admin_monitor {
    use convoy_node::admin::monitor::{Monitor, run};
}
mod admin_ports {
    use convoy_node::admin::ports::{
        AccountingPort, AcctFigures, AcctRows, CertificateFigures, CheckSource, ClusterPort,
        ConnectionFigures, DeliveryPort, Founded, FoundingPort, HealthPort, IngressPort,
        Leadership, LimitFigures, NodeFigures, Pass, Ports, Refusal, Revoke, RunState, RuntimePort,
        Succession, TlsPort, Visit,
    };
}
mod admin_probes {
    use convoy_node::admin::probes::Probes;
}
mod admin_socket {
    use convoy_node::admin::socket::{SocketError, bind};
}
mod admin_web {
    use convoy_node::admin::web::{Pages, Web, WebPort};
}
mod admin_window {
    use convoy_node::admin::window::{Meter, Tally, Windows};
}
mod clock {
    use convoy_node::clock::{Instant, Timestamp, monotonic};
}
mod cluster_accept {
    use convoy_node::cluster::accept::{Caller, Connection, accept};
}
mod cluster_authority {
    use convoy_node::cluster::authority::{
        Authority, AuthorityError, NODE_LIFE, NodeKey, Pair, fingerprint, found, succeed,
    };
}
mod cluster_credentials {
    use convoy_node::cluster::credentials::{
        Credentials, CredentialsError, JOIN_PROTOCOL, Loaded, PROTOCOL,
    };
}
mod cluster_dial {
    use convoy_node::cluster::dial::{TlsDial, transport};
}
mod cluster_doubt {
    use convoy_node::cluster::doubt::{
        Foreign, InDoubtServer, InDoubtService, Journal, Surroundings, mark_left_open, start,
    };
}
mod cluster_egress {
    use convoy_node::cluster::egress::{Figures, Look, Service, System, Tunnels, present};
}
mod cluster_files {
    use convoy_node::cluster::files::{
        Card, FilesError, Kept, keep_pending_key, pending_key, read, write, write_card,
    };
}
mod cluster_gate {
    use convoy_node::cluster::gate::{Gate, Gated, Need, Needs};
}
mod cluster_join {
    use convoy_node::cluster::join::{JoinService, server};
}
mod cluster_joining {
    use convoy_node::cluster::joining::{Applicant, JoinError, Readiness, check, join};
}
mod cluster_limits {
    use convoy_node::cluster::limits::{Driver, Sight, State, Surroundings};
}
mod cluster_limits_coordinator {
    use convoy_node::cluster::limits::coordinator::Coordinator;
}
mod cluster_limits_driver {
    use convoy_node::cluster::limits::driver::{Driver, Service, Surroundings};
}
mod cluster_limits_holder {
    use convoy_node::cluster::limits::holder::{Holder, Sight, State};
}
mod cluster_limits_terms {
    use convoy_node::cluster::limits::terms::{
        Answer, Ask, GATHERING, GIVEN_BACK, Grant, Item, LEASE, LEASE_COUNTED, RIGHT, RIGHT_COUNTED,
    };
}
mod cluster_placement {
    use convoy_node::cluster::placement::changes;
}
mod cluster_policies {
    use convoy_node::cluster::policies::{Policies, Surroundings, as_kept};
}
mod cluster_renewal {
    use convoy_node::cluster::renewal::{renew, run};
}
mod cluster_steward {
    use convoy_node::cluster::steward::{Collecting, Kept, Left, Sending, Steward};
}
mod cluster_subject {
    use convoy_node::cluster::subject::{
        ANY_NODE, NoSubject, Subject, Validity, name_of, serial_of,
    };
}
mod cluster_ticket_secrets {
    use convoy_node::cluster::ticket_secrets::run;
}
mod cluster_tlsrpt {
    use convoy_node::cluster::tlsrpt::TELL_EVERY;
}
mod cluster_tlsrpt_counter {
    use convoy_node::cluster::tlsrpt::counter::Counter;
}
mod cluster_tlsrpt_maker {
    use convoy_node::cluster::tlsrpt::maker::{Maker, NoPreview, Surroundings};
}
mod cluster_tlsrpt_writer {
    use convoy_node::cluster::tlsrpt::writer::{report, seconds_of};
}
mod cluster_token {
    use convoy_node::cluster::token::{BadToken, JoinToken, claim, hash};
}
mod cluster_transport {
    use convoy_node::cluster::transport::{Dial, Io, Transport};
}
mod config {
    use convoy_node::config::{
        Bundle, BundleError, Config, Diagnostic, DomainSettings, Files, InForce, Loaded, Position,
        Severity, SourceSettings, SystemFiles, load, load_both, load_local, load_own, load_with,
        without_secrets,
    };
}
mod config_address {
    use convoy_node::config::address::{BadAddress, of_listener, split};
}
mod config_api {
    use convoy_node::config::api::{API_SOURCE, Api, ApiListener};
}
mod config_aside {
    use convoy_node::config::aside::{Aside, sends_nothing};
}
mod config_command {
    use convoy_node::config::command::MESSAGE_NAMES;
}
mod config_diagnostic {
    use convoy_node::config::diagnostic::{Diagnostic, Severity, without_secrets};
}
mod config_directive {
    use convoy_node::config::directive::{
        Applies, Arg, Directive, Home, Kind, Scope, Section, Support, TagArgument,
    };
}
mod config_directives {
    use convoy_node::config::directives::{SECTIONS, TABLES};
}
mod config_domain_keys {
    use convoy_node::config::domain_keys::{DomainKey, DomainKeys, Fit, SigningKeys};
}
mod config_groups {
    use convoy_node::config::groups::KeyGroup;
}
mod config_host_limits {
    use convoy_node::config::host_limits::HostLimits;
}
mod config_manual {
    use convoy_node::config::manual::{describe, manual};
}
mod config_notice_names {
    use convoy_node::config::notice_names::unknown_in_file;
}
mod config_processors {
    use convoy_node::config::processors::{Processor, Processors, Reads, ReportPattern};
}
mod config_replies {
    use convoy_node::config::replies::{
        Actions, Course, Lasting, ModeAction, ReplyPatterns, ReplyRule,
    };
}
mod config_rewriting {
    use convoy_node::config::rewriting::RewriteList;
}
mod config_rollups {
    use convoy_node::config::rollups::{Rollup, Rollups, is_rollup};
}
mod config_selection {
    use convoy_node::config::selection::{Letter, PatternLists};
}
mod config_settings {
    use convoy_node::config::settings::{
        AcctFile, AcctTarget, AddDate, BY_SOURCE_IP, Backoff, BounceUponNoMx, ByProxy,
        CertificateFile, CipherReference, ClientTls, Config, Credentials, DeliveryType, DnsCheck,
        DomainSettings, DsnReturn, DummySmtp, Endpoint, FailureNotice, FieldItem, FileFormat,
        FileReference, HeaderMap, Identity, InboundChecks, Interruption, PerSource, Pickup,
        Precached, Priority, Privacy, ProxyServer, ProxyVersion, QueuePattern, Rate, RecordColumns,
        RecordedEvents, RouteHost, RouteTarget, Server, ServerTls, Sign, SignatureSettings,
        SigningKey, SmtpListener, SmtpUser, SourceGroup, SourceHost, SourceSettings, TlsFallback,
        TlsReporting, TlsVersions, TrustedProxies, UserMethod, VirtualMta, VirtualMtaPool, Webhook,
    };
}
mod config_source {
    use convoy_node::config::source::{
        Files, MAX_FILE_BYTES, MemoryFiles, SystemFiles, normalized, resolve,
    };
}
mod config_split {
    use convoy_node::config::split::{CLUSTER_FILE, NODE_FILE, Split, split};
}
mod config_web {
    use convoy_node::config::web::{RowOrder, WebAccess, WebMonitor};
}
mod config_web_url {
    use convoy_node::config::web_url::WebUrl;
}
mod delivery {
    use convoy_node::delivery::{Counters, Delivery, Doors, Sight, TraceLine, Visit};
}
mod delivery_egress {
    use convoy_node::delivery::egress::{Alone, Cut, Egress, Io, NoTunnel, Places, Route, Tunnel};
}
mod delivery_limits {
    use convoy_node::delivery::limits::{Alone, Bound, Key, Measure, Share, Shared, Usage};
}
mod dns {
    use convoy_node::dns::{DnsError, Family, Mx, Resolve};
}
mod dns_exchangers {
    use convoy_node::dns::exchangers::{Answer, Exchangers, FRESH, Silence, routed_by};
}
mod dns_forget {
    use convoy_node::dns::forget::forget;
}
mod dns_hickory {
    use convoy_node::dns::hickory::{AnchorsError, ResolverError, SystemResolver, anchors};
}
mod dns_precache {
    use convoy_node::dns::precache::keep;
}
mod dns_route {
    use convoy_node::dns::route::{
        Candidate, Hop, RouteError, Sender, Target, literal, plan, plan_hosts,
    };
}
mod dns_tlsa {
    use convoy_node::dns::tlsa::{DATA_MAX_BYTES, NotTlsa, RECORDS_MAX, Tlsa};
}
mod dns_validate {
    use convoy_node::dns::validate::{
        Canonical, Security, Signed, SignedHost, Unanswered, Validate,
    };
}
mod id {
    use convoy_node::id::{
        DEFAULT_VMTA, GroupId, InvalidMessageId, Locator, MessageId, NodeId, Peer, QueueName, Role,
        UnknownRole,
    };
}
mod ingress {
    use convoy_node::ingress::{
        Counters, Figures, Ingress, IngressError, IsFree, Living, MemoryUsage, Others,
        Surroundings, Told, ToldFate, WarmingUp,
    };
}
mod ingress_dummy {
    use convoy_node::ingress::dummy::{Dummy, Manners, Refusals};
}
mod message {
    use convoy_node::message::{
        Attempts, BodyType, Class, Counts, DkimWishes, Envelope, KeyText, Notify, Origin, Outcome,
        Outcomes, Recipient, Record, RecordType, ReportFacts, RequireTls, Ret, Schedule, Span,
        Status, TlsFailures, TlsInfo, TlsLately, TlsTally, Turn,
    };
}
mod message_attempts {
    use convoy_node::message::attempts::{Attempts, BOUNDS_S, LATELY, Outcomes, SUBJECTS};
}
mod message_auth_results {
    use convoy_node::message::auth_results::{Finding, Judgement, Verdict, field, without_own};
}
mod message_dkim {
    use convoy_node::message::dkim::{
        Algorithm, BodyHash, Canon, Draft, Key, Keys, Refused, Signature, Terms, Unsignable,
        author, draft, faults, is_field_name, record, signatures, verify, writer,
    };
}
mod message_dsn {
    use convoy_node::message::dsn::{Kind, Notice, Reported, TEMPLATE_NAMES, Wording, compose};
}
mod message_envelope {
    use convoy_node::message::envelope::{
        BodyType, DkimWishes, Envelope, KeyText, Notify, Origin, Recipient, RequireTls, Ret,
        TlsInfo,
    };
}
mod message_from_field {
    use convoy_node::message::from_field::with_domains;
}
mod message_headers {
    use convoy_node::message::headers::Headers;
}
mod message_outcome {
    use convoy_node::message::outcome::{Class, Outcome, Status};
}
mod message_record {
    use convoy_node::message::record::{Record, RecordType, ReportFacts};
}
mod message_report {
    use convoy_node::message::report::{
        About, Action, Complaint, DeliveryReport, Fact, Original, RECIPIENTS_MAX, Reading,
        Reported, Words, names, read, verp,
    };
}
mod message_schedule {
    use convoy_node::message::schedule::{BadSchedule, Schedule, Span, Turn};
}
mod message_spf {
    use convoy_node::message::spf::{Answer, Ask, Check, Facts, Question, Step, VOIDS_MAX, judge};
}
mod message_status {
    use convoy_node::message::status::{labelled, text};
}
mod message_tls_tally {
    use convoy_node::message::tls_tally::{Counts, TlsFailures, TlsLately, TlsTally};
}
mod message_trace {
    use convoy_node::message::trace::{
        Protocol, ReceivedFacts, date, literal, picked_up, received,
    };
}
mod queue {
    use convoy_node::queue::{
        FORMAT, FORMATS, Formats, OLDEST_FORMAT, PeerService, Queue, QueueError, QueueOptions,
        REMEMBERED, Space, space, survive,
    };
}
mod queue_activity {
    use convoy_node::queue::activity::{Activity, Event, EventKind};
}
mod queue_audit {
    use convoy_node::queue::audit::{AuditFigures, Audited};
}
mod queue_cluster {
    use convoy_node::queue::cluster::{
        BrokenHost, Change, Changed, Cluster, Configuration, Description, Identity, Member,
        NoSerial, OperatorPass, OtherAuthority, Placement, REPLICAS, Said, Serial, Standing,
        TicketSecret, Token, VersionNote, trust_mark,
    };
}
mod queue_cluster_tls {
    use convoy_node::queue::cluster::tls::{
        Days, ReportState, StsPolicy, TlsDay, TlsFailure, TlsPolicyCounts, TlsPolicyKind, add,
        day_of, day_start,
    };
}
mod queue_cluster_warm_up {
    use convoy_node::queue::cluster::warm_up::{WarmUp, given_on, limit_on};
}
mod queue_codec {
    use convoy_node::queue::codec::{
        Unreadable, encode_record, envelope, mark_unknown, message_id, operation, outcome,
        position, queue_name, read_envelope, read_message_id, read_outcome, read_position,
        read_queue_name, read_recipient_number, read_record, read_switch_change, read_switches,
        read_target, read_waiting, record, report, submit, switch_change, switches,
    };
}
mod queue_door {
    use convoy_node::queue::door::{
        AuditError, AuditPoint, Doubts, Examine, Groups, Inbox, Inspect, Located, MarkUnknown,
        Meta, Outbox, Propose, ReportError, Ticket, Work,
    };
}
mod queue_format {
    use convoy_node::queue::format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT, UnknownFormat};
}
mod queue_machine {
    use convoy_node::queue::machine::{
        Answer, BodyPart, Changes, Committed, FilePart, Files, HeldFiles, LiveBodies, Machine,
        MachineError, ReceivedFiles, Row, Table, View, no_bodies,
    };
}
mod queue_model {
    use convoy_node::queue::model::{
        Accepted, Arrivals, Due, FinalDot, FullNodes, GroupFigures, Moved, Oldest, Operation,
        OutboxPosition, OutboxRow, Pressure, QueueFigures, RecipientResult, Report, Start, Stored,
        Submission, SubmitError, Switches, Target, UnknownAttempt, Waiting, Wake, Whole,
    };
}
mod queue_pattern {
    use convoy_node::queue::pattern::{Held, InvalidPattern, QueuePattern, matches};
}
mod queue_raft {
    use convoy_node::queue::raft::{Alone, Peers};
}
mod queue_raft_group {
    use convoy_node::queue::raft::group::Timing;
}
mod queue_restraint {
    use convoy_node::queue::restraint::{
        End, MOST_PATTERNS, MOST_QUEUES, Restraints, Subject, Unsaid, Word,
    };
}
mod queue_store {
    use convoy_node::queue::store::{FatalHook, StoreError};
}
mod queue_store_database {
    use convoy_node::queue::store::database::Sizes;
}
mod queue_switch {
    use convoy_node::queue::switch::{MOST_PATTERNS, Switch, SwitchChange, Switched, Turn};
}
mod runtime {
    use convoy_node::runtime::{JoinWith, explain, run, say, survive};
}
mod runtime_check {
    use convoy_node::runtime::check::{
        Checked, Shared, print, print_ciphers, read, read_local, read_text,
    };
}
mod runtime_log {
    use convoy_node::runtime::log::{Log, LogLayer, LogSettings};
}
mod runtime_split {
    use convoy_node::runtime::split::print;
}
mod smtp_address {
    use convoy_node::smtp::address::{
        Address, AddressError, ReversePath, check_domain, domain_key, split_path,
    };
}
mod smtp_client {
    use convoy_node::smtp::client::{
        Answer, AnswerError, Client, Event, Extensions, Failure, Lack, Line, Phase, Profile, Rcpt,
        Transaction, Verdict,
    };
}
mod smtp_command {
    use convoy_node::smtp::command::{
        Command, CommandError, MAX_AUTH_LINE_BYTES, MAX_ENVELOPE_LINE_BYTES, MAX_LINE_BYTES,
        MailFrom, RcptTo, max_line_bytes, without_brackets,
    };
}
mod smtp_merge {
    use convoy_node::smtp::merge::{
        Batch, MergeCommand, Personal, Posting, Terms, Variables, with_return_paths,
    };
}
mod smtp_parameter {
    use convoy_node::smtp::parameter::{BodyType, Notify, RequireTls, Ret};
}
mod smtp_reply {
    use convoy_node::smtp::reply::{Enhanced, Reply};
}
mod smtp_sasl {
    use convoy_node::smtp::sasl::{
        Credentials, cram_md5_digest, decode, encode, read_cram_md5, read_plain, text,
    };
}
mod smtp_server {
    use convoy_node::smtp::server::{
        Action, AuthResult, Choices, Claim, Conditions, Greeting, HEADROOM_BYTES, Identity,
        Incoming, LogLine, MAX_HEADER_BYTES, MIN_BUFFER_BYTES, Policy, Server, Setup, SubmitResult,
        Tls,
    };
}
mod smtp_xtext {
    use convoy_node::smtp::xtext::{InvalidXtext, decode, encode};
}
mod tls {
    use convoy_node::tls::{CrlFault, Flaw, KeyFault, TlsError, Use, phrase};
}
mod tls_acceptor {
    use convoy_node::tls::acceptor::{
        Acceptance, ClientAuthorities, Judgement, for_browsers, load, load_for_http, server_config,
    };
}
mod tls_acceptor_failure {
    use convoy_node::tls::acceptor::failure::{TIMED_OUT, kind, why};
}
mod tls_certificate {
    use convoy_node::tls::certificate::{expiry, log_line};
}
mod tls_check {
    use convoy_node::tls::check::check;
}
mod tls_cipher {
    use convoy_node::tls::cipher::{CipherError, Note, Selection, Suite, select, select_tls13};
}
mod tls_connector {
    use convoy_node::tls::connector::{
        Connector, Connectors, Established, Handshake, HandshakeError, Offered,
    };
}
mod tls_dane {
    use convoy_node::tls::dane::{Check, is_usable, names, select};
}
mod tls_dane_lookup {
    use convoy_node::tls::dane::lookup::{Found, Target, find};
}
mod tls_domain_keys {
    use convoy_node::tls::domain_keys::load;
}
mod tls_https {
    use convoy_node::tls::https::{Answered, Ask, Web, WebError};
}
mod tls_inventory {
    use convoy_node::tls::inventory::{Facts, Link};
}
mod tls_key {
    use convoy_node::tls::key::{KeyFault, Loaded, load, load_with, mail_key, mail_key_in};
}
mod tls_name {
    use convoy_node::tls::name::{Negotiated, SuiteName, TLS12, TLS13, group, protocol, suite};
}
mod tls_policy {
    use convoy_node::tls::policy::{
        Applied, Cause, Clear, Dane, Decision, Demand, Event, Leave, Level, Proof, Protection,
        Rule, Seen, Situation, Step, Sts, Told, Unfit,
    };
}
mod tls_post {
    use convoy_node::tls::post::{
        HeadersFault, Line, Post, Posting, Ready, Reply, load_headers, prepare,
    };
}
mod tls_report {
    use convoy_node::tls::report::{Outcome, PolicyUsed, ResultType, TlsEvent, TlsReports};
}
mod tls_roots {
    use convoy_node::tls::roots::{Roots, RootsFault, certificates};
}
mod tls_stamps {
    use convoy_node::tls::stamps::{Settling, Stamps};
}
mod tls_sts {
    use convoy_node::tls::sts::{
        Mode, POLICY_MAX_BYTES, Pattern, Policy, PolicyFault, StsAnswer, StsPolicies,
    };
}
mod tls_sts_fetch {
    use convoy_node::tls::sts::fetch::{FetchFault, fetch};
}
mod tls_sts_record {
    use convoy_node::tls::sts::record::{Announced, announced};
}
mod tls_tickets {
    use convoy_node::tls::tickets::{Binding, TicketSecrets, Tickets};
}
mod tls_verify {
    use convoy_node::tls::verify::{Check, Fault, Finding, Verdict};
}

#[test]
fn released_paths_lead_to_working_items() {
    let address = convoy_node::smtp::address::Address::parse("bob@Example.COM").unwrap();
    assert_eq!(address.domain_key(), "example.com");
    assert!(convoy_node::VERSION.starts_with(env!("CARGO_PKG_VERSION")));
    // A module and its parent's re-export name the same type.
    let class: convoy_node::message::outcome::Class = convoy_node::message::Class::Bounced;
    assert_eq!(class, convoy_node::message::Class::Bounced);
}
