//! The public paths of release 0.1.0, as re-exports from the internal crates.
//!
//! A renamed item keeps its released name here. Each item is named, because a glob would also publish
//! what is `pub` only for a sibling crate. No code of the project uses these paths. The items keep
//! their shapes of release 0.2.0, which `node/tests/shapes` lists, and no item is added.

pub use convoy_base::VERSION;

pub mod accounting {
    pub use convoy_accounting::{
        Accounting, AccountingCollectorServer, AccountingFileStats as FileFigures,
        AccountingSetup as Foundation, AccountingStatus, Batch, CollectorMachine, CollectorService,
        Connect, FoundRow, Lag, NoCollector, RotateError, SearchResult as Found,
        WebhookClient as WebServers, WebhookResponse as Answer, WebhookStats as PostFigures,
        remote_write_error as hindrance_of,
    };
}

pub mod admin {
    pub use convoy_admin::ports::Ports;
    pub use convoy_admin::{API_KEY, CheckApi, LOCAL_KEY};

    pub use crate::released_admin::{Service, server};

    pub mod access {
        pub use convoy_admin::access::role_for;
    }

    pub mod certificates {
        pub use convoy_admin::tls::certificates::{
            CertificatePort, CertificateStatus as CertificateFacts,
        };
    }

    pub mod health {
        pub use convoy_admin::node::health::{Unready, ready};
    }

    pub mod monitor {
        pub use convoy_admin::node::sampler::{Monitor, run};
    }

    pub mod ports {
        pub use convoy_admin::ports::{
            AccountingPort, AcctRows, BootstrapPort as FoundingPort,
            BootstrappedCluster as Founded, CaRotationStep as Succession,
            CertificateExpiry as CertificateFigures, CheckSource, ClusterPort,
            ConnectionCounts as ConnectionFigures, DeliveryPort, HealthPort, HostProbe as Visit,
            IngressPort, IssuedCredential as Pass, Leadership, LimitUsage as LimitFigures,
            LocalAcctStatus as AcctFigures, NodeSnapshot as NodeFigures, Ports, Refusal, Revoke,
            RunState, RuntimePort, TlsPort,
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
            CaError as AuthorityError, CertifiedKeyPem as Pair, ClusterCa as Authority,
            NODE_CERT_VALIDITY as NODE_LIFE, NodeKey, create_cluster_ca as found,
            create_next_ca as succeed, fingerprint,
        };
    }

    pub mod credentials {
        pub use convoy_cluster::pki::credentials::{
            Credentials, CredentialsError, JOIN_PROTOCOL, LoadedCredentials as Loaded, PROTOCOL,
        };
    }

    pub mod dial {
        pub use convoy_cluster::rpc::dial::{TlsDial, transport};
    }

    pub mod doubt {
        pub use convoy_cluster::in_doubt::{
            InDoubtDeps as Surroundings, InDoubtServer, InDoubtService, Journal,
            PeerTransactions as Foreign, mark_left_open, start,
        };
    }

    pub mod egress {
        pub use convoy_cluster::egress::service::Service;
        pub use convoy_cluster::egress::{
            AddressCheck as Look, BindCheck as System, TunnelStats as Figures, Tunnels, present,
        };
    }

    pub mod files {
        pub use convoy_cluster::pki::identity_files::{
            IdentityFiles as Kept, IdentityFilesError as FilesError, NodeIdentity as Card,
            pending_key, read, store_pending_key as keep_pending_key, write,
            write_identity as write_card,
        };
    }

    pub mod gate {
        pub use convoy_cluster::rpc::authorize::{
            AccessPolicy as Needs, AuthorizeLayer as Gate, Authorized as Gated,
            RequiredAccess as Need,
        };
    }

    pub mod join {
        pub use convoy_cluster::membership::join_service::{
            JoinService, released_server as server,
        };
    }

    pub mod joining {
        pub use convoy_cluster::membership::join_client::{
            Applicant, JoinError, Readiness, check, join,
        };
    }

    pub mod limits {
        pub use convoy_cluster::limits::driver::{Driver, LeaseDriverDeps as Surroundings};
        pub use convoy_cluster::limits::{LimitStatus as Sight, State};

        pub mod coordinator {
            pub use convoy_cluster::limits::coordinator::Coordinator;
        }

        pub mod driver {
            pub use convoy_cluster::limits::driver::{
                Driver, LeaseDriverDeps as Surroundings, Service,
            };
        }

        pub mod holder {
            pub use convoy_cluster::limits::lessee::{
                Lessee as Holder, LimitStatus as Sight, State,
            };
        }

        pub mod terms {
            pub use convoy_cluster::limits::protocol::{
                ENTITLEMENT as RIGHT, ENTITLEMENT_RESERVED as RIGHT_COUNTED, Grant,
                INITIAL_GRACE as GATHERING, Item, LEASE, LEASE_RESERVED as LEASE_COUNTED,
                LeaseRequest as Ask, LeaseResponse as Answer, SAFE_SHARE_RETURN as GIVEN_BACK,
            };
        }
    }

    pub mod placement {
        pub use convoy_cluster::membership::placement::changes;
    }

    pub mod policies {
        pub use convoy_cluster::tls::mta_sts::{
            StsCache as Policies, StsCacheDeps as Surroundings, to_stored as as_kept,
        };
    }

    pub mod renewal {
        pub use convoy_cluster::pki::renewal::{renew, run};
    }

    pub mod steward {
        pub use convoy_cluster::membership::reconciler::{
            Collecting, LeaderTransferError as Kept, Reconciler as Steward, Sending,
            TransferSummary as Left,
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
        pub use convoy_cluster::tls::tlsrpt::FLUSH_INTERVAL as TELL_EVERY;

        pub mod counter {
            pub use convoy_cluster::tls::tlsrpt::counter::Counter;
        }

        pub mod maker {
            pub use convoy_cluster::tls::tlsrpt::sender::{
                PreviewError as NoPreview, ReportSender as Maker, ReportSenderDeps as Surroundings,
            };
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
        ActiveConfigVersion as InForce, Bundle, BundleError, Loaded, Position, load, load_both,
        load_local, load_own, load_with,
    };

    pub mod address {
        pub use convoy_config::syntax::host_port::{BadAddress, of_listener, split};
    }

    pub mod api {
        pub use convoy_config::model::api::{API_SOURCE, Api, ApiListener};
    }

    pub mod aside {
        pub use convoy_config::model::pseudo_queues::{PseudoQueue as Aside, sends_nothing};
    }

    pub mod command {
        pub use convoy_config::syntax::command_line::MESSAGE_VARIABLES as MESSAGE_NAMES;
    }

    pub mod diagnostic {
        pub use convoy_config::diagnostic::{Diagnostic, Severity, without_secrets};
    }

    pub mod directive {
        pub use convoy_config::schema::directive::{
            Applies, Arg, ConfigPlacement as Home, Directive, Kind, Scope, Section, Support,
            TagArgument,
        };
    }

    pub mod directives {
        pub use convoy_config::schema::directives::{SECTIONS, TABLES};
    }

    pub mod domain_keys {
        pub use convoy_config::model::domain_keys::{
            DomainKey, DomainKeys, KeyMatch as Fit, SigningKeys,
        };
    }

    pub mod groups {
        pub use convoy_config::model::tls_groups::KeyGroup;
    }

    pub mod host_limits {
        pub use convoy_config::model::host_limits::HostLimits;
    }

    pub mod manual {
        pub use convoy_config::manual::{describe, manual};
    }

    pub mod notice_names {
        pub use convoy_config::validate::dsn_template_vars::unknown_in_file;
    }

    pub mod processors {
        pub use convoy_config::model::processors::{
            Processor, ProcessorKind as Reads, Processors, ReportPattern,
        };
    }

    pub mod replies {
        pub use convoy_config::model::smtp_patterns::{
            ActionDuration as Lasting, Actions, ModeAction, QueueAction as Course, ReplyPatterns,
            ReplyRule,
        };
    }

    pub mod rewriting {
        pub use convoy_config::model::rewriting::RewriteList;
    }

    pub mod rollups {
        pub use convoy_config::model::rollups::{Rollup, Rollups, is_rollup};
    }

    pub mod selection {
        pub use convoy_config::model::pattern_list::{PatternListInput as Letter, PatternLists};
    }

    pub mod settings {
        pub use convoy_config::settings::{
            AcctFile, AcctTarget, AddDate, BY_SOURCE_IP, Backoff, BounceUponNoMx, CertificateFile,
            CipherReference, ClientTls, Config, Credentials, DeliveryType, DnsCheck,
            DomainSettings, DsnReturn, DummySmtp, Endpoint, FailureDsnTemplates as FailureNotice,
            FieldItem, FileFormat, FileReference, HeaderMap, Identity, InboundChecks, Interruption,
            PerSource, Pickup, Precached, Priority, Privacy, ProxyRoute as ByProxy, ProxyServer,
            ProxyVersion, QueuePattern, Rate, RecordColumns, RecordedEvents, RouteHost,
            RouteTarget, Server, ServerTls, Sign, SignatureSettings, SigningKey, SmtpListener,
            SmtpUser, SourceGroup, SourceHost, SourceSettings, TlsFallback, TlsReporting,
            TlsVersions, TrustedProxies, UserMethod, VirtualMta, VirtualMtaPool, Webhook,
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
    pub use convoy_delivery::{
        Counters, Delivery, DeliveryDeps as Doors, ProbeEvent as Sight, ProbeOptions as Visit,
        TraceLine,
    };

    pub mod egress {
        pub use convoy_outbound::egress::{
            Egress, Io, LocalEgress as Alone, OpenTunnelError as NoTunnel,
            SourceLocation as Places, Tunnel, TunnelBroken as Cut, TunnelRoute as Route,
        };
    }

    pub mod limits {
        pub use convoy_outbound::limits::{
            LimitAllocator as Shared, LimitKey as Key, LimitKind as Measure, LimitSpec as Bound,
            LocalAllocator as Alone, Share, Usage,
        };
    }
}

pub mod dns {
    pub use convoy_dns::{DnsError, Family, Mx, Resolve};

    pub mod exchangers {
        pub use convoy_dns::mx_cache::{
            MX_CACHE_TTL as FRESH, MxCache as Exchangers, MxLookupFailure as Silence,
            MxLookupResult as Answer, routed_by,
        };
    }

    pub mod forget {
        pub use convoy_dns::evict::evict_domain as forget;
    }

    pub mod hickory {
        pub use convoy_dns::hickory::{AnchorsError, ResolverError, SystemResolver, anchors};
    }

    pub mod precache {
        pub use convoy_dns::precache::refresh_forever as keep;
    }

    pub mod route {
        pub use convoy_dns::mx_route::{
            Candidate, Hop, RouteError, RouteOrigin as Sender, Target, literal, plan, plan_hosts,
        };
    }

    pub mod tlsa {
        pub use convoy_dns::tlsa::{DATA_MAX_BYTES, ParseTlsaError as NotTlsa, RECORDS_MAX, Tlsa};
    }

    pub mod validate {
        pub use convoy_dns::dnssec::{
            Canonical, DnssecError as Unanswered, Security, Signed, SignedHost, Validate,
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
    pub use convoy_ingress::released::IngressDeps as Surroundings;
    pub use convoy_ingress::{
        CanQueueSend as IsFree, Counters, DedupPeers as Others, DedupStatus as ToldFate,
        DedupUpdate as Told, Ingress, IngressError, IngressStats as Figures,
        IsAddressUsable as Living, MemoryUsage, WarmUpDeps as WarmingUp,
    };

    pub mod dummy {
        pub use convoy_ingress::sink::{
            SinkOptions as Manners, SinkRejections as Refusals, SmtpSink as Dummy,
        };
    }
}

pub mod message {
    pub use convoy_message::attempt_stats::{Attempts, Outcomes};
    pub use convoy_message::envelope::{
        KeyText, MessageDkimOptions as DkimWishes, Origin, TlsInfo,
    };
    pub use convoy_message::esmtp_params::{BodyType, Notify, RequireTls, Ret};
    pub use convoy_message::outcome::{Class, Outcome, Status};
    pub use convoy_message::record::{RecordType, ReportFields as ReportFacts};
    pub use convoy_message::schedule::{Schedule, ScheduleState as Turn, Span};
    pub use convoy_message::tls_stats::{
        Counts, RecentTlsStats as TlsLately, TlsFailures, TlsStats as TlsTally,
    };
    pub use convoy_state::released::{Envelope, Recipient, Record};

    pub mod attempts {
        pub use convoy_message::attempt_stats::{
            Attempts, DELIVERY_TIME_BOUNDS_S as BOUNDS_S, Outcomes, RECENT_WINDOW as LATELY,
            SUBJECTS,
        };
    }

    pub mod auth_results {
        pub use convoy_mailauth::auth_results::{
            AuthCheckResult as Judgement, MethodResult as Finding, Verdict, field,
            strip_forged as without_own,
        };
    }

    pub mod dkim {
        pub use convoy_mailauth::dkim::{
            Algorithm, BodyHash, Canon, Draft, Key, Keys, SignError as Unsignable, Signature,
            SignatureOptions as Terms, UnsupportedKey as Refused, draft,
            first_from_address as writer, is_field_name, record, record_problems as faults,
            responsible_address as author, signatures, verify,
        };
    }

    pub mod dsn {
        pub use convoy_message::dsn::{
            DsnRecipient as Reported, DsnTemplates as Wording, Kind, TEMPLATE_NAMES,
        };
        pub use convoy_state::released::dsn::{Dsn as Notice, compose};
    }

    pub mod envelope {
        pub use convoy_message::envelope::{
            KeyText, MessageDkimOptions as DkimWishes, Origin, TlsInfo,
        };
        pub use convoy_message::esmtp_params::{BodyType, Notify, RequireTls, Ret};
        pub use convoy_state::released::{Envelope, Recipient};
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
        pub use convoy_message::record::{RecordType, ReportFields as ReportFacts};
        pub use convoy_state::released::Record;
    }

    pub mod report {
        pub use convoy_message::report::{
            Action, Complaint, DeliveryReport, NamedCapture as Fact, OriginalHeader as Original,
            ParsedReport as Reading, RECIPIENTS_MAX, RecipientStatus as Reported,
            ReportKind as About, ReportText as Words, capture_names as names, read, verp,
        };
    }

    pub mod schedule {
        pub use convoy_message::schedule::{BadSchedule, Schedule, ScheduleState as Turn, Span};
    }

    pub mod spf {
        pub use convoy_mailauth::spf::{
            SpfAnswer as Answer, SpfCheck as Check, SpfInput as Facts, SpfQuery as Question,
            SpfResolver as Ask, Step, VOIDS_MAX, evaluate as judge,
        };
    }

    pub mod status {
        pub use convoy_message::status::{labelled, text};
    }

    pub mod tls_tally {
        pub use convoy_message::tls_stats::{
            Counts, RecentTlsStats as TlsLately, TlsFailures, TlsStats as TlsTally,
        };
    }

    pub mod trace {
        pub use convoy_message::received::{
            Protocol, ReceivedInfo as ReceivedFacts, date, literal, picked_up, received,
        };
    }
}

pub mod queue {
    pub use convoy_state::format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT};
    pub use convoy_state::model::DEDUP_WINDOW as REMEMBERED;
    pub use convoy_store::{
        DiskSpace as Space, PeerService, Queue, QueueError, QueueOptions,
        force_new_cluster as survive, space,
    };

    pub mod activity {
        pub use convoy_state::activity::{Activity, Event, EventKind};
    }

    pub mod audit {
        pub use convoy_state::partition::audit::{
            AuditTotals as AuditFigures, PartitionAudit as Audited,
        };
    }

    pub mod cluster {
        pub use convoy_state::meta::model::{
            BrokenHost, Change, ChangeOutcome as Changed, Cluster,
            ConfigVersionInfo as VersionNote, Configuration, DEFAULT_REPLICAS as REPLICAS,
            Identity, InactiveCa as OtherAuthority, InvalidSerial as NoSerial,
            JoinTokenInfo as Token, Member, MemberLifecycle as Standing,
            NodeDescription as Description, OperatorCertRecord as OperatorPass, Placement, Serial,
            ThrottleProposal as Said, TicketSecret, trust_fingerprint as trust_mark,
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
            Unreadable, mark_unknown, message_id, outcome, position, queue_name, read_message_id,
            read_outcome, read_position, read_queue_name, read_recipient_number,
            read_switch_change, read_target, switch_change,
        };
        pub use convoy_state::released::codec::{
            encode_record, envelope, operation, read_envelope, read_record, read_switches,
            read_waiting, record, report, submit, switches,
        };
    }

    pub mod door {
        pub use convoy_state::api::{
            AuditError, AuditPartitions as Examine, AuditPoint, DeliverySource as Work,
            InDoubtHandle as Ticket, Inbox, Inspect, MarkUnknown, Meta, Outbox, Propose,
            RaftGroups as Groups, ReportError, TrackInDoubt as Doubts,
        };
        pub use convoy_state::released::Located;
    }

    pub mod format {
        pub use convoy_state::format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT, UnknownFormat};
    }

    pub mod machine {
        pub use convoy_state::machine::{
            BodyPart, Changes, CommandResult as Answer, CommittedEntry as Committed, FilePart,
            Files, HeldFiles, LiveBodies, MachineError, ReceivedFiles, Row,
            StateMachine as Machine, Table, View, no_bodies,
        };
    }

    pub mod model {
        pub use convoy_state::model::{
            Accepted, Arrivals, Due, DueCursor as Start, FinalDot, FullNodes,
            MoveProgress as Moved, Oldest, OutboxPosition, OutboxRow, Pressure,
            QueueStats as QueueFigures, RaftGroupStatus as GroupFigures, SubmitError,
            UnknownAttempt, Wake,
        };
        pub use convoy_state::released::{
            AttemptReport as Report, LoadedMessage as Whole, OpenRecipient as Waiting, Operation,
            PauseRules as Switches, RecipientResult, Stored, Submission, Target,
        };
    }

    pub mod pattern {
        pub use convoy_state::meta::queue_pattern::{InvalidPattern, QueuePattern, matches};
        pub use convoy_state::released::PauseMatcher as Held;
    }

    pub mod raft {
        pub use convoy_state::api::{NoPeers as Alone, Peers};

        pub mod group {
            pub use convoy_store::raft::group::Timing;
        }
    }

    pub mod restraint {
        pub use convoy_state::meta::throttle::{
            MAX_PATTERN_SETTINGS as MOST_PATTERNS, MAX_QUEUE_SETTINGS as MOST_QUEUES,
            ThrottleExpiry as End, ThrottleRejection as Unsaid, ThrottleSetting as Word,
            ThrottleTarget as Subject, Throttles as Restraints,
        };
    }

    pub mod store {
        pub use convoy_store::db::{FatalHook, StoreError};

        pub mod database {
            pub use convoy_store::db::database::Sizes;
        }
    }

    pub mod switch {
        pub use convoy_state::meta::pause::{
            MAX_PAUSE_RULES as MOST_PATTERNS, PauseAction as Turn, PauseChange as SwitchChange,
            PauseKind as Switch, PauseOutcome as Switched,
        };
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
            Client, ClientTranscriptLine as Line, Event, Extensions, Failure,
            MissingCapability as Lack, Phase, Rcpt, RcptResult as Verdict, RemoteReply as Answer,
            ReplyParseError as AnswerError, SmtpClientOptions as Profile, Transaction,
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
            Batch, ExpandOptions as Terms, MergeCommand, MergeRecipient as Personal,
            MessageOrBatch as Posting, Variables, apply_verp as with_return_paths,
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
            Action, AuthResult, Conditions, Greeting, HEADROOM_BYTES, Identity, Incoming, LogLine,
            MAX_HEADER_BYTES, MIN_BUFFER_BYTES, MessageOverrides as Choices, Policy,
            SenderClaim as Claim, Server, Setup, SubmitResult, Tls,
        };
    }

    pub mod xtext {
        pub use convoy_smtp::xtext::{InvalidXtext, decode, encode};
    }
}

pub mod tls {
    pub use convoy_tls::cert::key::KeyError as KeyFault;
    pub use convoy_tls::{
        CertPurpose as Use, ChainProblem as Flaw, CrlError as CrlFault, TlsError,
        describe_session_error as phrase,
    };

    pub mod acceptor {
        pub use convoy_tls::acceptor::{
            ClientCas as ClientAuthorities, ClientCertResult as Judgement,
            ListenerTlsConfig as Acceptance, for_browsers, load, load_for_http, server_config,
        };

        pub mod failure {
            pub use convoy_tls::acceptor::failure::{TIMED_OUT, describe as why, kind};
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
            CipherError, CipherWarning as Note, Selection, Suite, select, select_tls13,
        };
    }

    pub mod connector {
        pub use convoy_tls::connector::{
            Connector, Connectors, Established, Handshake, HandshakeError,
            OfferedSession as Offered,
        };
    }

    pub mod dane {
        pub use convoy_tls::dane::{Check, is_usable, matches_certificate as names, select};

        pub mod lookup {
            pub use convoy_tls::dane::lookup::{DaneLookup as Found, Target, find};
        }
    }

    pub mod domain_keys {
        pub use convoy_tls::cert::dkim_keys::load;
    }

    pub mod https {
        pub use convoy_http::client::{
            HttpsClient as Web, HttpsError as WebError, HttpsRequest as Ask,
            HttpsResponse as Answered,
        };
    }

    pub mod inventory {
        pub use convoy_tls::cert::inventory::{CertInfo as Facts, ChainEntry as Link};
    }

    pub mod key {
        pub use convoy_tls::cert::key::dkim::{
            load_dkim_key as mail_key, parse_dkim_key as mail_key_in,
        };
        pub use convoy_tls::cert::key::{
            KeyError as KeyFault, LoadedCertificate as Loaded, load, load_with,
        };
    }

    pub mod name {
        pub use convoy_tls::suite::openssl_names::{
            Negotiated, SuiteName, TLS12, TLS13, group, protocol, suite,
        };
    }

    pub mod policy {
        pub use convoy_tls::policy::{
            AppliedPolicy as Applied, ConnectionSecurity as Protection, Dane, Decision, Event,
            HandshakeResult as Seen, Level, PlaintextReason as Clear, PolicyInput as Situation,
            RequiredVerification as Demand, ReuseError as Unfit, ServerAuthentication as Proof,
            SkipHost as Leave, Step, Sts, TlsRequirement as Rule, TlsRptResult as Told,
            VerifyFailure as Cause,
        };
    }

    pub mod post {
        pub use convoy_http::post::{
            HeaderFileError as HeadersFault, HttpConnection as Line, HttpPoster as Posting, Post,
            PreparedPost as Ready, Reply, load_headers, prepare,
        };
    }

    pub mod report {
        pub use convoy_tls::tlsrpt_event::{Outcome, PolicyUsed, ResultType, TlsEvent, TlsReports};
    }

    pub mod roots {
        pub use convoy_tls::cert::roots::{CaFileError as RootsFault, Roots, certificates};
    }

    pub mod stamps {
        pub use convoy_tls::cert::file_watch::{Debouncer as Settling, FileSnapshot as Stamps};
    }

    pub mod sts {
        pub use convoy_tls::mta_sts::{
            Mode, POLICY_MAX_BYTES, Pattern, Policy, PolicyError as PolicyFault, StsAnswer,
            StsPolicies,
        };

        pub mod fetch {
            pub use convoy_http::mta_sts_fetch::{StsFetchError as FetchFault, fetch};
        }

        pub mod record {
            pub use convoy_tls::mta_sts::record::{Announced, announced};
        }
    }

    pub mod tickets {
        pub use convoy_tls::acceptor::tickets::{
            TicketBinding as Binding, TicketSecrets, Ticketer as Tickets,
        };
    }

    pub mod verify {
        pub use convoy_tls::connector::verify::{
            CertError as Fault, Verdict, VerifyMode as Check, VerifyResult as Finding,
        };
    }
}
