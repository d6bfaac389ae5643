//! The public paths of release 0.1.0, as re-exports from the internal crates.
//!
//! A renamed item keeps its released name here. Each item is named, because a glob would also publish
//! what is `pub` only for a sibling crate. No code of the project uses these paths.

pub use convoy_base::VERSION;

pub mod accounting {
    pub use convoy_accounting::{
        Accounting, AccountingCollectorServer, AccountingStatus, Answer, Batch, CollectorMachine,
        CollectorService, Connect, FileFigures, Found, FoundRow, Foundation, Lag, NoCollector,
        PostFigures, RotateError, WebServers, hindrance_of,
    };
}

pub mod admin {
    pub use convoy_admin::ports::Ports;
    pub use convoy_admin::{API_KEY, CheckApi, LOCAL_KEY, Service, server};

    pub mod access {
        pub use convoy_admin::rpc::access::role_for;
    }

    pub mod certificates {
        pub use convoy_admin::tls::certificates::{CertificateFacts, CertificatePort};
    }

    pub mod health {
        pub use convoy_admin::node::health::{Unready, ready};
    }

    pub mod monitor {
        pub use convoy_admin::node::sampler::{Monitor, run};
    }

    pub mod ports {
        pub use convoy_admin::ports::{
            AccountingPort, AcctFigures, AcctRows, CertificateFigures, CheckSource, ClusterPort,
            ConnectionFigures, DeliveryPort, Founded, FoundingPort, HealthPort, IngressPort,
            Leadership, LimitFigures, NodeFigures, Pass, Ports, Refusal, Revoke, RunState,
            RuntimePort, Succession, TlsPort, Visit,
        };
    }

    pub mod probes {
        pub use convoy_admin::node::probes::Probes;
    }

    pub mod socket {
        pub use convoy_admin::rpc::socket::{SocketError, bind};
    }

    pub mod web {
        pub use convoy_admin::web::{Pages, Web, WebPort};
    }

    pub mod window {
        pub use convoy_admin::node::window::{Meter, Tally, Windows};
    }
}

pub mod clock {
    pub use convoy_base::clock::{Instant, Timestamp, monotonic};
}

pub mod cluster {

    pub mod accept {
        pub use convoy_cluster::rpc::accept::{Caller, Connection, accept};
    }

    pub mod authority {
        pub use convoy_cluster::pki::ca::{
            Authority, AuthorityError, NODE_LIFE, NodeKey, Pair, fingerprint, found, succeed,
        };
    }

    pub mod credentials {
        pub use convoy_cluster::pki::credentials::{
            Credentials, CredentialsError, JOIN_PROTOCOL, Loaded, PROTOCOL,
        };
    }

    pub mod dial {
        pub use convoy_cluster::rpc::dial::{TlsDial, transport};
    }

    pub mod doubt {
        pub use convoy_cluster::in_doubt::{
            Foreign, InDoubtServer, InDoubtService, Journal, Surroundings, mark_left_open, start,
        };
    }

    pub mod egress {
        pub use convoy_cluster::egress::{Figures, Look, Service, System, Tunnels, present};
    }

    pub mod files {
        pub use convoy_cluster::membership::identity_files::{
            Card, FilesError, Kept, keep_pending_key, pending_key, read, write, write_card,
        };
    }

    pub mod gate {
        pub use convoy_cluster::rpc::authorize::{Gate, Gated, Need, Needs};
    }

    pub mod join {
        pub use convoy_cluster::membership::join_service::{JoinService, server};
    }

    pub mod joining {
        pub use convoy_cluster::membership::join_client::{
            Applicant, JoinError, Readiness, check, join,
        };
    }

    pub mod limits {
        pub use convoy_cluster::limits::driver::{Driver, Surroundings};
        pub use convoy_cluster::limits::{Sight, State};

        pub mod coordinator {
            pub use convoy_cluster::limits::coordinator::Coordinator;
        }

        pub mod driver {
            pub use convoy_cluster::limits::driver::{Driver, Service, Surroundings};
        }

        pub mod holder {
            pub use convoy_cluster::limits::lessee::{Holder, Sight, State};
        }

        pub mod terms {
            pub use convoy_cluster::limits::protocol::{
                Answer, Ask, GATHERING, GIVEN_BACK, Grant, Item, LEASE, LEASE_COUNTED, RIGHT,
                RIGHT_COUNTED,
            };
        }
    }

    pub mod placement {
        pub use convoy_cluster::membership::placement::changes;
    }

    pub mod policies {
        pub use convoy_cluster::tls::mta_sts::{Policies, Surroundings, as_kept};
    }

    pub mod renewal {
        pub use convoy_cluster::pki::renewal::{renew, run};
    }

    pub mod steward {
        pub use convoy_cluster::membership::reconciler::{
            Collecting, Kept, Left, Sending, Steward,
        };
    }

    pub mod subject {
        pub use convoy_cluster::pki::subject::{
            ANY_NODE, NoSubject, Subject, Validity, name_of, serial_of,
        };
    }

    pub mod ticket_secrets {
        pub use convoy_cluster::tls::ticket_secrets::run;
    }

    pub mod tlsrpt {
        pub use convoy_cluster::tls::tlsrpt::TELL_EVERY;

        pub mod counter {
            pub use convoy_cluster::tls::tlsrpt::counter::Counter;
        }

        pub mod maker {
            pub use convoy_cluster::tls::tlsrpt::sender::{Maker, NoPreview, Surroundings};
        }

        pub mod writer {
            pub use convoy_cluster::tls::tlsrpt::builder::{report, seconds_of};
        }
    }

    pub mod token {
        pub use convoy_cluster::membership::token::{BadToken, JoinToken, claim, hash};
    }

    pub mod transport {
        pub use convoy_cluster::rpc::transport::{Dial, Io, Transport};
    }
}

pub mod config {
    pub use convoy_config::diagnostic::{Diagnostic, Severity, without_secrets};
    pub use convoy_config::settings::{Config, DomainSettings, SourceSettings};
    pub use convoy_config::source::{Files, SystemFiles};
    pub use convoy_config::{
        Bundle, BundleError, InForce, Loaded, Position, load, load_both, load_local, load_own,
        load_with,
    };

    pub mod address {
        pub use convoy_config::syntax::host_port::{BadAddress, of_listener, split};
    }

    pub mod api {
        pub use convoy_config::model::api::{API_SOURCE, Api, ApiListener};
    }

    pub mod aside {
        pub use convoy_config::model::pseudo_queues::{Aside, sends_nothing};
    }

    pub mod command {
        pub use convoy_config::syntax::command_line::MESSAGE_NAMES;
    }

    pub mod diagnostic {
        pub use convoy_config::diagnostic::{Diagnostic, Severity, without_secrets};
    }

    pub mod directive {
        pub use convoy_config::schema::directive::{
            Applies, Arg, Directive, Home, Kind, Scope, Section, Support, TagArgument,
        };
    }

    pub mod directives {
        pub use convoy_config::schema::directives::{SECTIONS, TABLES};
    }

    pub mod domain_keys {
        pub use convoy_config::model::domain_keys::{DomainKey, DomainKeys, Fit, SigningKeys};
    }

    pub mod groups {
        pub use convoy_config::model::tls_groups::KeyGroup;
    }

    pub mod host_limits {
        pub use convoy_config::model::host_limits::HostLimits;
    }

    pub mod manual {
        pub use convoy_config::schema::manual::{describe, manual};
    }

    pub mod notice_names {
        pub use convoy_config::validate::dsn_template_vars::unknown_in_file;
    }

    pub mod processors {
        pub use convoy_config::model::processors::{Processor, Processors, Reads, ReportPattern};
    }

    pub mod replies {
        pub use convoy_config::model::smtp_patterns::{
            Actions, Course, Lasting, ModeAction, ReplyPatterns, ReplyRule,
        };
    }

    pub mod rewriting {
        pub use convoy_config::model::rewriting::RewriteList;
    }

    pub mod rollups {
        pub use convoy_config::model::rollups::{Rollup, Rollups, is_rollup};
    }

    pub mod selection {
        pub use convoy_config::model::pattern_list::{Letter, PatternLists};
    }

    pub mod settings {
        pub use convoy_config::settings::{
            AcctFile, AcctTarget, AddDate, BY_SOURCE_IP, Backoff, BounceUponNoMx, ByProxy,
            CertificateFile, CipherReference, ClientTls, Config, Credentials, DeliveryType,
            DnsCheck, DomainSettings, DsnReturn, DummySmtp, Endpoint, FailureNotice, FieldItem,
            FileFormat, FileReference, HeaderMap, Identity, InboundChecks, Interruption, PerSource,
            Pickup, Precached, Priority, Privacy, ProxyServer, ProxyVersion, QueuePattern, Rate,
            RecordColumns, RecordedEvents, RouteHost, RouteTarget, Server, ServerTls, Sign,
            SignatureSettings, SigningKey, SmtpListener, SmtpUser, SourceGroup, SourceHost,
            SourceSettings, TlsFallback, TlsReporting, TlsVersions, TrustedProxies, UserMethod,
            VirtualMta, VirtualMtaPool, Webhook,
        };
    }

    pub mod source {
        pub use convoy_config::source::{
            Files, MAX_FILE_BYTES, MemoryFiles, SystemFiles, normalized, resolve,
        };
    }

    pub mod split {
        pub use convoy_config::split::{CLUSTER_FILE, NODE_FILE, Split, split};
    }

    pub mod web {
        pub use convoy_config::model::monitor::{RowOrder, WebAccess, WebMonitor};
    }

    pub mod web_url {
        pub use convoy_config::syntax::url::WebUrl;
    }
}

pub mod delivery {
    pub use convoy_delivery::{Counters, Delivery, Doors, Sight, TraceLine, Visit};

    pub mod egress {
        pub use convoy_delivery::route::egress::{
            Alone, Cut, Egress, Io, NoTunnel, Places, Route, Tunnel,
        };
    }

    pub mod limits {
        pub use convoy_delivery::limits::{Alone, Bound, Key, Measure, Share, Shared, Usage};
    }
}

pub mod dns {
    pub use convoy_dns::{DnsError, Family, Mx, Resolve};

    pub mod exchangers {
        pub use convoy_dns::mx_cache::{Answer, Exchangers, FRESH, Silence, routed_by};
    }

    pub mod forget {
        pub use convoy_dns::evict::forget;
    }

    pub mod hickory {
        pub use convoy_dns::hickory::{AnchorsError, ResolverError, SystemResolver, anchors};
    }

    pub mod precache {
        pub use convoy_dns::precache::keep;
    }

    pub mod route {
        pub use convoy_dns::mx_route::{
            Candidate, Hop, RouteError, Sender, Target, literal, plan, plan_hosts,
        };
    }

    pub mod tlsa {
        pub use convoy_dns::tlsa::{DATA_MAX_BYTES, NotTlsa, RECORDS_MAX, Tlsa};
    }

    pub mod validate {
        pub use convoy_dns::dnssec::{
            Canonical, Security, Signed, SignedHost, Unanswered, Validate,
        };
    }
}

pub mod id {
    pub use convoy_base::id::{
        DEFAULT_VMTA, GroupId, InvalidMessageId, Locator, MessageId, NodeId, Peer, QueueName, Role,
        UnknownRole,
    };
}

pub mod ingress {
    pub use convoy_ingress::{
        Counters, Figures, Ingress, IngressError, IsFree, Living, MemoryUsage, Others,
        Surroundings, Told, ToldFate, WarmingUp,
    };

    pub mod dummy {
        pub use convoy_ingress::sink::{Dummy, Manners, Refusals};
    }
}

pub mod message {
    pub use convoy_message::attempt_stats::{Attempts, Outcomes};
    pub use convoy_message::envelope::{DkimWishes, Envelope, KeyText, Origin, Recipient, TlsInfo};
    pub use convoy_message::esmtp_params::{BodyType, Notify, RequireTls, Ret};
    pub use convoy_message::outcome::{Class, Outcome, Status};
    pub use convoy_message::record::{Record, RecordType, ReportFacts};
    pub use convoy_message::schedule::{Schedule, Span, Turn};
    pub use convoy_message::tls_stats::{Counts, TlsFailures, TlsLately, TlsTally};

    pub mod attempts {
        pub use convoy_message::attempt_stats::{Attempts, BOUNDS_S, LATELY, Outcomes, SUBJECTS};
    }

    pub mod auth_results {
        pub use convoy_mailauth::auth_results::{Finding, Judgement, Verdict, field, without_own};
    }

    pub mod dkim {
        pub use convoy_mailauth::dkim::{
            Algorithm, BodyHash, Canon, Draft, Key, Keys, Refused, Signature, Terms, Unsignable,
            author, draft, faults, is_field_name, record, signatures, verify, writer,
        };
    }

    pub mod dsn {
        pub use convoy_message::dsn::{Kind, Notice, Reported, TEMPLATE_NAMES, Wording, compose};
    }

    pub mod envelope {
        pub use convoy_message::envelope::{
            DkimWishes, Envelope, KeyText, Origin, Recipient, TlsInfo,
        };
        pub use convoy_message::esmtp_params::{BodyType, Notify, RequireTls, Ret};
    }

    pub mod from_field {
        pub use convoy_message::from_field::with_domains;
    }

    pub mod headers {
        pub use convoy_message::headers::Headers;
    }

    pub mod outcome {
        pub use convoy_message::outcome::{Class, Outcome, Status};
    }

    pub mod record {
        pub use convoy_message::record::{Record, RecordType, ReportFacts};
    }

    pub mod report {
        pub use convoy_message::report::{
            About, Action, Complaint, DeliveryReport, Fact, Original, RECIPIENTS_MAX, Reading,
            Reported, Words, names, read, verp,
        };
    }

    pub mod schedule {
        pub use convoy_message::schedule::{BadSchedule, Schedule, Span, Turn};
    }

    pub mod spf {
        pub use convoy_mailauth::spf::{
            Answer, Ask, Check, Facts, Question, Step, VOIDS_MAX, judge,
        };
    }

    pub mod status {
        pub use convoy_message::status::{labelled, text};
    }

    pub mod tls_tally {
        pub use convoy_message::tls_stats::{Counts, TlsFailures, TlsLately, TlsTally};
    }

    pub mod trace {
        pub use convoy_message::received::{
            Protocol, ReceivedFacts, date, literal, picked_up, received,
        };
    }
}

pub mod queue {
    pub use convoy_state::format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT};
    pub use convoy_state::model::REMEMBERED;
    pub use convoy_store::{PeerService, Queue, QueueError, QueueOptions, Space, space, survive};

    pub mod activity {
        pub use convoy_state::activity::{Activity, Event, EventKind};
    }

    pub mod audit {
        pub use convoy_state::partition::audit::{AuditFigures, Audited};
    }

    pub mod cluster {
        pub use convoy_state::meta::model::{
            BrokenHost, Change, Changed, Cluster, Configuration, Description, Identity, Member,
            NoSerial, OperatorPass, OtherAuthority, Placement, REPLICAS, Said, Serial, Standing,
            TicketSecret, Token, VersionNote, trust_mark,
        };

        pub mod tls {
            pub use convoy_state::meta::model::tls::{
                Days, ReportState, StsPolicy, TlsDay, TlsFailure, TlsPolicyCounts, TlsPolicyKind,
                add, day_of, day_start,
            };
        }

        pub mod warm_up {
            pub use convoy_state::meta::model::warm_up::{WarmUp, given_on, limit_on};
        }
    }

    pub mod codec {
        pub use convoy_state::codec::{
            Unreadable, encode_record, envelope, mark_unknown, message_id, operation, outcome,
            position, queue_name, read_envelope, read_message_id, read_outcome, read_position,
            read_queue_name, read_recipient_number, read_record, read_switch_change, read_switches,
            read_target, read_waiting, record, report, submit, switch_change, switches,
        };
    }

    pub mod door {
        pub use convoy_state::api::{
            AuditError, AuditPoint, Doubts, Examine, Groups, Inbox, Inspect, Located, MarkUnknown,
            Meta, Outbox, Propose, ReportError, Ticket, Work,
        };
    }

    pub mod format {
        pub use convoy_state::format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT, UnknownFormat};
    }

    pub mod machine {
        pub use convoy_state::machine::{
            Answer, BodyPart, Changes, Committed, FilePart, Files, HeldFiles, LiveBodies, Machine,
            MachineError, ReceivedFiles, Row, Table, View, no_bodies,
        };
    }

    pub mod model {
        pub use convoy_state::model::{
            Accepted, Arrivals, Due, FinalDot, FullNodes, GroupFigures, Moved, Oldest, Operation,
            OutboxPosition, OutboxRow, Pressure, QueueFigures, RecipientResult, Report, Start,
            Stored, Submission, SubmitError, Switches, Target, UnknownAttempt, Waiting, Wake,
            Whole,
        };
    }

    pub mod pattern {
        pub use convoy_state::meta::queue_pattern::{Held, InvalidPattern, QueuePattern, matches};
    }

    pub mod raft {
        pub use convoy_state::api::{Alone, Peers};

        pub mod group {
            pub use convoy_store::raft::group::Timing;
        }
    }

    pub mod restraint {
        pub use convoy_state::meta::throttle::{
            End, MOST_PATTERNS, MOST_QUEUES, Restraints, Subject, Unsaid, Word,
        };
    }

    pub mod store {
        pub use convoy_store::db::{FatalHook, StoreError};

        pub mod database {
            pub use convoy_store::db::database::Sizes;
        }
    }

    pub mod switch {
        pub use convoy_state::meta::pause::{MOST_PATTERNS, Switch, SwitchChange, Switched, Turn};
    }
}

pub mod smtp {

    pub mod address {
        pub use convoy_message::address::{
            Address, AddressError, ReversePath, check_domain, domain_key, split_path,
        };
    }

    pub mod client {
        pub use convoy_smtp::client::{
            Answer, AnswerError, Client, Event, Extensions, Failure, Lack, Line, Phase, Profile,
            Rcpt, Transaction, Verdict,
        };
    }

    pub mod command {
        pub use convoy_smtp::command::{
            Command, CommandError, MAX_AUTH_LINE_BYTES, MAX_ENVELOPE_LINE_BYTES, MAX_LINE_BYTES,
            MailFrom, RcptTo, max_line_bytes, without_brackets,
        };
    }

    pub mod merge {
        pub use convoy_smtp::merge::{
            Batch, MergeCommand, Personal, Posting, Terms, Variables, with_return_paths,
        };
    }

    pub mod parameter {
        pub use convoy_message::esmtp_params::{BodyType, Notify, RequireTls, Ret};
    }

    pub mod reply {
        pub use convoy_smtp::reply::{Enhanced, Reply};
    }

    pub mod sasl {
        pub use convoy_smtp::sasl::{
            Credentials, cram_md5_digest, decode, encode, read_cram_md5, read_plain, text,
        };
    }

    pub mod server {
        pub use convoy_smtp::server::{
            Action, AuthResult, Choices, Claim, Conditions, Greeting, HEADROOM_BYTES, Identity,
            Incoming, LogLine, MAX_HEADER_BYTES, MIN_BUFFER_BYTES, Policy, Server, Setup,
            SubmitResult, Tls,
        };
    }

    pub mod xtext {
        pub use convoy_smtp::xtext::{InvalidXtext, decode, encode};
    }
}

pub mod tls {
    pub use convoy_tls::cert::key::KeyFault;
    pub use convoy_tls::{CrlFault, Flaw, TlsError, Use, phrase};

    pub mod acceptor {
        pub use convoy_tls::acceptor::{
            Acceptance, ClientAuthorities, Judgement, for_browsers, load, load_for_http,
            server_config,
        };

        pub mod failure {
            pub use convoy_tls::acceptor::failure::{TIMED_OUT, kind, why};
        }
    }

    pub mod certificate {
        pub use convoy_tls::cert::summary::{expiry, log_line};
    }

    pub mod check {
        pub use convoy_http::config_check::check;
    }

    pub mod cipher {
        pub use convoy_tls::suite::cipher::{
            CipherError, Note, Selection, Suite, select, select_tls13,
        };
    }

    pub mod connector {
        pub use convoy_tls::connector::{
            Connector, Connectors, Established, Handshake, HandshakeError, Offered,
        };
    }

    pub mod dane {
        pub use convoy_tls::dane::{Check, is_usable, names, select};

        pub mod lookup {
            pub use convoy_tls::dane::lookup::{Found, Target, find};
        }
    }

    pub mod domain_keys {
        pub use convoy_tls::cert::dkim_keys::load;
    }

    pub mod https {
        pub use convoy_http::client::{Answered, Ask, Web, WebError};
    }

    pub mod inventory {
        pub use convoy_tls::cert::inventory::{Facts, Link};
    }

    pub mod key {
        pub use convoy_tls::cert::key::{KeyFault, Loaded, load, load_with, mail_key, mail_key_in};
    }

    pub mod name {
        pub use convoy_tls::suite::openssl_names::{
            Negotiated, SuiteName, TLS12, TLS13, group, protocol, suite,
        };
    }

    pub mod policy {
        pub use convoy_tls::policy::{
            Applied, Cause, Clear, Dane, Decision, Demand, Event, Leave, Level, Proof, Protection,
            Rule, Seen, Situation, Step, Sts, Told, Unfit,
        };
    }

    pub mod post {
        pub use convoy_http::post::{
            HeadersFault, Line, Post, Posting, Ready, Reply, load_headers, prepare,
        };
    }

    pub mod report {
        pub use convoy_tls::tlsrpt_event::{Outcome, PolicyUsed, ResultType, TlsEvent, TlsReports};
    }

    pub mod roots {
        pub use convoy_tls::cert::roots::{Roots, RootsFault, certificates};
    }

    pub mod stamps {
        pub use convoy_tls::cert::file_watch::{Settling, Stamps};
    }

    pub mod sts {
        pub use convoy_tls::mta_sts::{
            Mode, POLICY_MAX_BYTES, Pattern, Policy, PolicyFault, StsAnswer, StsPolicies,
        };

        pub mod fetch {
            pub use convoy_http::mta_sts_fetch::{FetchFault, fetch};
        }

        pub mod record {
            pub use convoy_tls::mta_sts::record::{Announced, announced};
        }
    }

    pub mod tickets {
        pub use convoy_tls::acceptor::tickets::{Binding, TicketSecrets, Tickets};
    }

    pub mod verify {
        pub use convoy_tls::connector::verify::{Check, Fault, Finding, Verdict};
    }
}

/// The released paths below `runtime`, which re-exports them.
pub(crate) mod runtime_paths {
    pub use crate::runtime::config::{check, split};
}
