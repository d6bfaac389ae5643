//! The released items of `convoy_node::config`.

use convoy_node::config::*;

use crate::shapes::prelude::*;

structs! {
    Diagnostic {
        severity: Severity, message: String, position: Option<Position>, width: usize,
        help: Option<String>,
    }
    DomainSettings {
        delivery_type: settings::DeliveryType, macros_preserve_case: bool, use_starttls: bool,
        require_starttls: bool, use_dane: bool, use_mta_sts: bool,
        tls_fallback: settings::TlsFallback, tls: settings::ClientTls, reuse_ssl_session: bool,
        implicit_tls: indirect::ImplicitTls, auth: Option<settings::Credentials>,
        oauth: Option<indirect::OAuth>, use_unencrypted_plain_auth: bool,
        smtp_hosts: Vec<Vec<settings::RouteHost>>, disable_mx_rollup: bool, default_smtp_port: u16,
        max_smtp_out: Option<u32>, max_msg_per_connection: Option<u32>,
        max_rcpt_per_transaction: u32, max_errors_per_connection: Option<u32>,
        max_msg_rate: Option<settings::Rate>, max_connect_rate: Option<settings::Rate>,
        max_data_volume_rate: Option<settings::Rate>, priority: settings::Priority,
        source_ip_max_smtp_out: settings::PerSource<u32>,
        source_ip_max_connect_rate: settings::PerSource<settings::Rate>,
        source_ip_max_msg_rate: settings::PerSource<settings::Rate>,
        source_ip_max_data_volume_rate: settings::PerSource<settings::Rate>,
        smtp_out_rampup_interval: Duration, adaptive_shaping: Option<Duration>,
        mx_connection_attempts: Option<u32>, retry_after: Vec<Duration>,
        retry_recipients_after: Duration, retry_after_dns_error: Duration,
        retry_upon_new_mail: bool, bounce_after: Duration,
        bounce_upon_no_mx: settings::BounceUponNoMx, bounce_upon_5xx_greeting: bool,
        bounce_upon_transfer_failure: bool, bounce_upon_pix_transfer_failure: bool,
        smtp_421_means_mx_unavailable: bool, smtp_553_means_invalid_mailbox: bool,
        assume_delivery_upon_data_termination_timeout: bool, connect_timeout: Duration,
        smtp_greeting_timeout: Duration, data_send_timeout: Duration,
        smtp_data_termination_timeout: Duration, smtp_multiple_line_response_timeout: Duration,
        connection_idle_timeout: Duration, share_connections: bool, domain_affinity: bool,
        ignore_8bitmime: bool, convert_to_7bit: bool, ignore_chunking: bool,
        ignore_pipelining: bool, ignore_dsn: bool, pix_bug_workaround: bool,
        check_spf_outbound: bool, remove_headers: Vec<String>, bcc_upon_delivery: Option<String>,
        notify_of_delay_every: Option<Duration>, plain_notices: bool, deliver_local_dsn: bool,
        replace_smtp_421_service_response: bool, signatures: [settings::SignatureSettings; 2],
        dkim_hold_unsigned: bool, disable_acct_records: Vec<message::RecordType>,
        smtp_pattern_list: Option<String>, backoff: settings::Backoff, reroute_to: Option<String>,
        cold_schedule: Arc<[u64]>, reenable_source_ip_after: Option<Duration>,
        disabled_source_ip_notify: Vec<String>, log_disabled_ips: bool,
        allow_cancel_during_transfer: bool, log_connections: bool, log_commands: bool,
        log_data: bool, log_resolution: bool, log_transfer_failures: bool, log_messages: bool,
        log_tls: bool, events: settings::RecordedEvents,
    }
    InForce { version: u64, tried: u64, refused: String }
    Loaded { config: Option<Config>, diagnostics: Vec<Diagnostic> }
    SourceSettings {
        name: String, always_allow_relaying: bool, smtp_service: bool, allow_starttls: bool,
        require_starttls_before_auth: bool, allow_unencrypted_plain_auth: bool, allow_auth: bool,
        require_auth: bool, max_auth_failure_rate: Option<settings::Rate>,
        source_group: Option<String>, accept_invalid_recipients: bool, lenient_smtp_syntax: bool,
        suppression_lists: Vec<String>, auto_qualify_domain: bool,
        default_virtual_mta: Option<String>, pattern_list: Option<String>,
        process_x_virtual_mta: bool, retain_x_virtual_mta: bool, allow_empty_x_virtual_mta: bool,
        reject_invalid_virtual_mta: bool, process_x_job: bool, retain_x_job: bool,
        jobid_header: Option<String>, jobid_prefix: Option<String>, default_tenant: Option<String>,
        content_filters: Vec<String>, process_x_envid: bool, process_x_schedule: bool,
        retain_x_schedule: bool, process_x_dkim_options: bool, retain_x_dkim_options: bool,
        process_x_dkim_key: bool, retain_x_dkim_key: bool, add_received_header: bool,
        hide_message_source: bool, remove_headers: Vec<String>, rewrite_list: Option<String>,
        add_date_header: settings::AddDate, dates_when_sent: bool, add_message_id_header: bool,
        names_vmta: bool, verp_default: bool, bcc: Option<String>,
        max_message_size_bytes: Option<u64>, max_message_hops: u32,
        max_rcpt_per_message: Option<u32>, too_many_rcpts_fails_message: bool, allow_chunking: bool,
        allow_mailmerge: bool, allow_smtputf8: bool, smtp_data_timeout: Duration,
        smtp_command_timeout: Duration, disconnect_on_transient_error: bool,
        suppress_local_dsn: bool, dsn_return_default: settings::DsnReturn,
        checks: settings::InboundChecks, log_connections: bool, log_commands: bool, log_data: bool,
        log_tls: bool,
    }
    SystemFiles {}
    api::ApiListener { address: SocketAddr, tls: settings::ServerTls }
    directive::Arg { label: &'static str, kind: directive::Kind, optional: bool }
    directive::Directive {
        name: &'static str, scopes: &'static [directive::Scope], args: &'static [directive::Arg],
        default: &'static str, repeats: bool, support: directive::Support,
        applies: directive::Applies, home: directive::Home, since: &'static str, doc: &'static str,
        example: &'static str,
    }
    directive::Section {
        scope: directive::Scope, support: directive::Support, since: &'static str,
        doc: &'static str, example: &'static str,
    }
    domain_keys::DomainKey {
        selector: String, domains: String, file: settings::CertificateFile,
        inline: Option<indirect::InlineKey>, position: Position,
    }
    domain_keys::Fit<'static> { key: &domain_keys::DomainKey, domain: String }
    replies::Actions {
        mode: Option<replies::ModeAction>, course: Option<replies::Course>, bounce_rcpt: bool,
        disable_source: Option<replies::Lasting>,
    }
    replies::ReplyRule { pattern: String, actions: replies::Actions }
    selection::Letter<'static> {
        sender: &str, recipients: &[String], header: &dyn Fn(&str) -> Option<String>,
    }
    settings::AcctFile {
        target: settings::AcctTarget, records: Vec<settings::RecordColumns>,
        move_to: Option<PathBuf>, move_interval: Duration, max_size_bytes: u64,
        delete_after: Option<Duration>, sync: bool, iso_times: bool, user_string: String,
        world_readable: bool, queue_filter: Vec<settings::QueuePattern>,
        header_maps: Vec<settings::HeaderMap>, write_timeout: Duration, retry_interval: Duration,
        webhook: Option<settings::Webhook>, privacy: Option<settings::Privacy>, counts_moved: bool,
        escapes_formulas: bool,
    }
    settings::Backoff {
        max_smtp_out: Option<u32>, max_msg_rate: Option<settings::Rate>,
        max_connect_rate: Option<settings::Rate>, max_data_volume_rate: Option<settings::Rate>,
        retry_after: Vec<Duration>, notify: Vec<String>, to_normal_after: Option<Duration>,
        to_normal_after_delivery: bool, upon_all_sources_disabled: bool, reroute_to: Option<String>,
    }
    settings::ByProxy {
        server: settings::ProxyServer, version: settings::ProxyVersion, port: u16, place: usize,
        local: Arc<[IpAddr]>,
    }
    settings::CertificateFile { path: PathBuf, password: Option<String> }
    settings::CipherReference { list: String, position: Position, directive: &'static str }
    settings::ClientTls {
        certificate: Option<settings::CertificateFile>, ca_file: Option<PathBuf>,
        versions: settings::TlsVersions, ciphers: String, ciphersuites: Option<String>,
        groups: Vec<groups::KeyGroup>,
    }
    settings::Credentials { username: String, password: String }
    settings::DnsCheck {
        traces: bool, rejects_fail: bool, rejects_temperror: bool, rejects_permerror: bool,
    }
    settings::DummySmtp {
        address: SocketAddr, awaits_slot: bool, has_chunking: bool, has_pipelining: bool,
        has_mailmerge: bool, has_verp: bool, latency: Duration, updates_stats: bool,
        refused_percent: u32, replies_file: Option<PathBuf>, logs_refusals: bool,
    }
    settings::Endpoint {
        url: web_url::WebUrl, extra_headers: Option<PathBuf>, tls: settings::ClientTls, gzip: bool,
        connect_timeout: Duration, io_timeout: Duration,
    }
    settings::FailureNotice {
        from: Option<String>, subject: Option<String>, body_file: Option<PathBuf>,
        body: Option<Arc<str>>,
    }
    settings::FileReference { path: PathBuf, position: Position, directive: &'static str }
    settings::HeaderMap { kind: message::RecordType, header: String, field: String }
    settings::InboundChecks {
        spf: Option<settings::DnsCheck>, spf_max_voids: u32, iprev: Option<settings::DnsCheck>,
        dkim: Option<settings::DnsCheck>,
    }
    settings::Pickup { directory: PathBuf, bad_directory: PathBuf, remove_dot: bool }
    settings::Precached { domains: Vec<String>, refresh_interval: Duration }
    settings::Priority { level: u8, interruption: settings::Interruption }
    settings::QueuePattern { negated: bool, pattern: String }
    settings::Rate { events: u64, period: Duration }
    settings::RecordColumns { kind: message::RecordType, fields: Vec<settings::FieldItem> }
    settings::RecordedEvents { most: u32, tracks_recipients: bool }
    settings::RouteHost { target: settings::RouteTarget, port: Option<u16> }
    settings::Server {
        host_name: String, local_names: Vec<String>, domain_suffix: Option<String>,
        postmaster: Vec<String>, aliases: HashMap<String, Vec<String>>, relay_debug: bool,
        invalid_vmta_fallback: Option<String>, name_servers: Vec<SocketAddr>,
        edns_udp_bytes: Option<u16>, dnssec_trust_anchors: Option<PathBuf>, spool: PathBuf,
        acct_directory: PathBuf, min_free_space_bytes: u64, max_stored_recipients: Option<u64>,
        mailmerge_expands_undefined: bool, pickup: Option<settings::Pickup>,
        log_file: Option<PathBuf>, log_format: indirect::LogFormat, log_rotate: u32,
        log_auto_rotation: bool, log_world_readable: bool, total_max_smtp_in: u32,
        total_max_smtp_out: u32, total_max_file: Option<u32>, max_memory_percent: u32,
        source_hosts: Vec<settings::SourceHost>, track_time_first_attempt: bool,
        dsn_from: Option<String>, failure_notice: settings::FailureNotice, admin_socket: PathBuf,
        cluster_listener: Option<SocketAddr>, cluster_address: Option<String>,
        cluster_join: Option<indirect::ClusterJoin>, cluster_zone: Option<String>,
        health_listener: Option<SocketAddr>, partitions: u32, max_bytes_in_flight: u64,
        max_bytes_in_delivery: u64, tls_broken_host_memory: Duration,
        https_ca_file: Option<PathBuf>, mta_sts_port: u16,
        tls_report: Option<settings::TlsReporting>, web: web::WebMonitor,
        dummy_smtp: Option<settings::DummySmtp>,
    }
    settings::ServerTls {
        certificate: settings::CertificateFile, acme_names: Vec<String>,
        further_certificates: Vec<settings::CertificateFile>,
        key_files: Vec<settings::CertificateFile>, ca_file: Option<PathBuf>,
        crl_file: Option<PathBuf>, require_client_certificate: bool,
        versions: settings::TlsVersions, ciphers: String, ciphersuites: Option<String>,
        groups: Vec<groups::KeyGroup>,
    }
    settings::SignatureSettings {
        sign: settings::Sign, headers_canon: message::dkim::Canon, body_canon: message::dkim::Canon,
        headers: Vec<String>, closed_headers: Vec<String>, identity: settings::Identity,
        identity_fallback: Option<settings::Identity>, add_body_limit: bool, add_timestamp: bool,
        expire_after: Option<Duration>, query_method: Option<String>,
    }
    settings::SigningKey {
        selector: String, domain: String, file: PathBuf, key: Arc<message::dkim::Key>,
        signs_reports: bool,
    }
    settings::SmtpListener {
        address: SocketAddr, source: Option<String>, awaits_slot: bool, immediate_tls: bool,
        tls: Option<settings::ServerTls>, proxies: Option<settings::TrustedProxies>,
    }
    settings::SmtpUser { name: String, method: settings::UserMethod, source: Option<String> }
    settings::SourceGroup { max_smtp_in: Option<u32>, reserved_smtp_in: u32 }
    settings::SourceHost {
        address: IpAddr, host_name: Option<String>, way: Option<settings::ByProxy>,
    }
    settings::TlsReporting {
        organization: String, contact: String, author: String, sender: Option<String>,
    }
    settings::TlsVersions { v1_2: bool, v1_3: bool }
    settings::VirtualMta {
        name: String, source_hosts: Vec<settings::SourceHost>, host_name: Option<String>,
        max_smtp_out: Option<u32>, max_smtp_msg_rate: Option<settings::Rate>,
        max_smtp_data_volume_rate: Option<settings::Rate>, rewrite_list: Option<String>,
        cold: Vec<String>, included_headers: Arc<str>,
    }
    settings::VirtualMtaPool { name: String, members: Vec<String>, routes_around_blocks: bool }
    settings::Webhook {
        endpoint: settings::Endpoint, max_interval: Duration, log_verbose: bool,
        secrets: Vec<indirect::WebhookSecret>,
    }
    split::Split { files: Vec<(String, String)>, told: Vec<String> }
    web::WebMonitor {
        port: u16, access: web::WebAccess, csrf_protection: bool, max_items: u32,
        order: web::RowOrder, log_requests: bool, log_data: bool, log_tls: bool,
        redirect_to_https: bool, strict_transport_s: u32, tls: Option<settings::ServerTls>,
    }
    web_url::WebUrl { encrypted: bool, host: String, port: u16, path: String }
}

open_structs! {
    Config {
        server: settings::Server, listeners: Vec<settings::SmtpListener>, api: api::Api,
        acme: indirect::Acme, learning: indirect::Learning,
        users: HashMap<String, settings::SmtpUser>, vmtas: HashMap<String, settings::VirtualMta>,
        pools: HashMap<String, settings::VirtualMtaPool>,
        source_groups: HashMap<String, settings::SourceGroup>,
        reply_patterns: HashMap<String, Arc<replies::ReplyPatterns>>,
        rewrite_lists: HashMap<String, Arc<rewriting::RewriteList>>,
        content_filters: HashMap<String, Arc<indirect::ContentFilter>>,
        pattern_lists: selection::PatternLists, precached: settings::Precached,
        rollups: rollups::Rollups, host_limits: host_limits::HostLimits,
        acct_files: Vec<settings::AcctFile>, event_stream: Option<settings::AcctFile>,
        history: Option<indirect::ConfigHistory>, circuit_breakers: Vec<indirect::CircuitBreaker>,
        processors: processors::Processors, domain_keys: domain_keys::DomainKeys,
        signing_keys: HashMap<PathBuf, Arc<message::dkim::Key>>, sealing: indirect::Sealing,
        file_positions: Vec<settings::FileReference>,
        cipher_positions: Vec<settings::CipherReference>, is_part: bool,
    }
    api::Api { listeners: Vec<api::ApiListener>, log_requests: bool, log_data: bool, log_tls: bool }
    processors::Processor {
        reads: processors::Reads, deliver_matched: bool, deliver_unmatched: bool,
        forward_unmatched_to: Vec<String>, forward_errors_to: Vec<String>,
        patterns: Vec<processors::ReportPattern>, log_match_info: bool,
    }
    processors::ReportPattern { file: String }
    rollups::Rollup { name: String, by_ip: bool }
}

enums! {
    BundleError { Empty, TooLarge, TooMany, Twice(String) }
    Severity { Error, Warning }
    aside::Aside<'static> { Suppressed(&str), Malformed, Scheduled }
    directive::Applies { Live, Restart }
    directive::Home { Shared, NodeLocal, Overridable, Anywhere }
    directive::Kind {
        Bool, Integer { min: u64, max: u64 }, IntegerOrUnlimited { min: u64, max: u64 }, Size,
        SizeOrUnlimited, Time, TimeOrNever, TimeList, Rate, DataRate, Groups,
        Choice(&'static [&'static str]), BoolOrTime, Word, Rest, List, Path, Address, Endpoint,
        Socket, Reach, Zone, Network, Listen, Host, DomainPattern, Email, Regex, EmailOrRegex, Name,
        RecordTypes, RecordFields, Options(&'static [&'static str]), Special,
    }
    directive::Scope {
        Global, SmtpListener, Source, SourceGroup, SmtpUser, Domain, VirtualMta, VirtualMtaPool,
        CircuitBreaker, AcctFile, Spool, BounceProcessor, FeedbackLoopProcessor, AddressList,
        EmailPatterns, PatternList, SmtpPatternList, RewriteList, DomainKeyList,
        BounceCategoryPatterns, MxRollupList, Dns, TransmissionsApi, TransmissionsApiListener,
        ContentFilter, Proxy, Vault, Signals, SignalsFilter, GmImprinter,
    }
    directive::Support { Active, Moot(&'static str), Alias(&'static str) }
    directive::TagArgument { None, Optional(&'static str), Required(&'static str) }
    groups::KeyGroup { X25519MlKem768, Secp256r1MlKem768, X25519, Secp256r1, Secp384r1, Secp521r1 }
    processors::Reads { Bounces, Complaints }
    replies::Course { SkipMx, DeferQueue, BounceQueue }
    replies::Lasting { Configured, Endless, For(Duration) }
    replies::ModeAction { Normal, Backoff(replies::Lasting) }
    settings::AcctTarget { File(PathBuf), Pipe(Vec<String>) }
    settings::AddDate { No, Yes, Override }
    settings::BounceUponNoMx { Never, Always, After(Duration) }
    settings::DeliveryType {
        Smtp, Discard { as_bounce: bool },
        File { format: settings::FileFormat, destination: String }, Pipe { command: Vec<String> },
        Http(Box<settings::Endpoint>), Aside, Unavailable(String),
    }
    settings::DsnReturn { Headers, Full, System }
    settings::FieldItem { Default, Without(String), Named(String) }
    settings::FileFormat { NewfilePlain, NewfilePickup, AppendMbox }
    settings::Identity { Author, StrictFrom, Fixed { local: String, domain: String } }
    settings::Interruption { Never, AfterMessage, AtOnce }
    settings::Privacy { Redacted(String), SipHash([u8; 16]), HmacSha256(Vec<u8>) }
    settings::ProxyServer { Address(SocketAddr), Name(String, u16) }
    settings::ProxyVersion { One, Two }
    settings::RouteTarget { Address(IpAddr), Host(String), Mx(String) }
    settings::Sign { Never, Always, WhenAsked }
    settings::TlsFallback { AtOnce, AfterDelay, Never }
    settings::UserMethod { Password(String), Hash(indirect::PasswordHash), Certificate(PathBuf) }
    web::RowOrder { Recipients, Name, Size }
}

aliases! {
    domain_keys::SigningKeys = HashMap<PathBuf, Arc<message::dkim::Key>>;
}

constants! {
    Bundle::MAX_BYTES: usize;
    Bundle::OMITTED_LINE: &str;
    SystemFiles: SystemFiles;
    api::API_SOURCE: &str;
    command::MESSAGE_NAMES: [&str; 10];
    directive::Scope::ALL: [directive::Scope; 30];
    directives::SECTIONS: &[directive::Section];
    directives::TABLES: &[&[directive::Directive]];
    groups::KeyGroup::ALL: [groups::KeyGroup; 6];
    settings::BY_SOURCE_IP: &str;
    source::MAX_FILE_BYTES: usize;
    split::CLUSTER_FILE: &str;
    split::NODE_FILE: &str;
}

functions! {
    load(&Path, &dyn Files) -> Loaded;
    load_both(&Path, &Path, &dyn Files) -> Loaded;
    load_local(&Path, &dyn Files) -> Loaded;
    load_own(&Path, &dyn Files) -> Loaded;
    load_with(&Path, &dyn Files, &Bundle, Option<u64>) -> Loaded;
    without_secrets(&str) -> String;
    address::of_listener(SocketAddr, &str) -> String;
    address::split(&str) -> Result<(&str, u16), address::BadAddress>;
    aside::sends_nothing(&str) -> bool;
    manual::describe(&str) -> Result<String, String>;
    manual::manual() -> String;
    notice_names::unknown_in_file(&Path, &str) -> Vec<Diagnostic>;
    rollups::is_rollup(&str) -> bool;
    source::normalized(&Path) -> PathBuf;
    source::resolve(&Path, &str) -> PathBuf;
    split::split(&Path, &dyn Files) -> Result<split::Split, Vec<Diagnostic>>;
}

methods! {
    Bundle {
        new(Vec<(String, String)>) -> Result<Self, BundleError>;
        files(&Self) -> &[(String, String)];
        into_files(Self) -> Vec<(String, String)>;
        is_blank(&Self) -> bool;
        missing(&Self, &[String]) -> Vec<String>;
        flattened(&Self) -> Option<String>;
        shared_part(&Self) -> Result<Self, indirect::SharedPartError>;
        omitted_overridable(&Self) -> Vec<&'static str>;
        is_shared_part(&Self) -> bool;
    }
    Config {
        patterns_of(&Self, &DomainSettings) -> Option<&Arc<replies::ReplyPatterns>>;
        selected_by(&Self, &SourceSettings, &selection::Letter<'_>) -> Option<&str>;
        rewriting_of(&Self, &SourceSettings) -> Option<&rewriting::RewriteList>;
        rewriting_by(&Self, &str) -> Option<&rewriting::RewriteList>;
        whole_domain(&Self, &str) -> Option<String>;
        forwards(&Self) -> bool;
        forwarded(&Self, &str, &str) -> &[String];
        suppressed_by(&Self, &SourceSettings, &str, &str) -> Option<&str>;
        included_headers(&Self, &str) -> Option<&str>;
        warms_up(&Self) -> bool;
        warm_up_by(&Self, &QueueName) -> Option<(&[String], Arc<[u64]>)>;
        warmer_than(&Self, &str) -> Vec<&String>;
        pickup_source(&Self) -> SourceSettings;
        dummy_source(&Self) -> SourceSettings;
        api_source(&Self, IpAddr) -> Arc<SourceSettings>;
        listener_tls(&Self) -> dyn Iterator<Item = &settings::ServerTls>;
        representative_queues(&Self) -> Vec<(String, String)>;
        accounting_report_fields(&Self) -> &[String];
        source(&Self, IpAddr, Option<&str>, Option<&settings::SmtpUser>) -> Arc<SourceSettings>;
        queue(&Self, &str, &str) -> Arc<DomainSettings>;
        limit_in_backoff(&Self, &QueueName, &str) -> &str;
        queue_domain(&Self, &str, &str) -> String;
        relay_allowed(&Self, &str, &str) -> bool;
        sender_by(&Self, &str, &str) -> Option<String>;
        bounce_category(&Self, &str) -> &str;
        bounce_category_at(&Self, &str, indirect::Stage) -> &str;
        delivery_category(&Self) -> &'static str;
        signing_keys(&Self, &str, &str) -> Vec<settings::SigningKey>;
        accounting_headers(&Self, message::RecordType) -> &[String];
        tracks_alignment(&Self) -> bool;
        has_source(&Self, &str) -> bool;
        wants_records(&Self, message::RecordType) -> bool;
        password_forms(&Self) -> indirect::PasswordForms;
        has_named_source(&Self, &str) -> bool;
        is_queue_target(&Self, &str) -> bool;
        names_relay_domain(&Self, &str) -> bool;
        may_roll_up(&Self, &str, &str) -> bool;
        is_shared(&Self, &str, &str) -> bool;
        show_settings(&Self, &str, &str) -> Vec<(String, String, Option<Position>)>;
        from_text(&str) -> Result<Self, Vec<Diagnostic>>;
    }
    Diagnostic { is_error(&Self) -> bool; }
    DomainSettings {
        may_use_tls(&Self) -> bool;
        in_backoff(&Self) -> Self;
    }
    Position {
        file(&Self) -> &Path;
        line(&Self) -> u32;
        column(&Self) -> u32;
        right(&Self, u32) -> Self;
    }
    SourceSettings { share_of(&Self, u64) -> u64; }
    api::Api {
        admits(&Self, &[u8]) -> bool;
        has_keys(&Self) -> bool;
    }
    aside::Aside<'static> { of(&str) -> Option<Self>; }
    directive::Arg {
        required(&'static str, directive::Kind) -> Self;
        optional(&'static str, directive::Kind) -> Self;
    }
    directive::Directive {
        new(&'static str, &'static [directive::Scope], &'static [directive::Arg]) -> Self;
        default(Self, &'static str) -> Self;
        repeated(Self) -> Self;
        moot(Self, &'static str) -> Self;
        alias_of(Self, &'static str) -> Self;
        at_restart(Self) -> Self;
        node_local(Self) -> Self;
        overridable(Self) -> Self;
        anywhere(Self) -> Self;
        home_in(&Self, directive::Scope) -> directive::Home;
        since(Self, &'static str) -> Self;
        doc(Self, &'static str) -> Self;
        example(Self, &'static str) -> Self;
    }
    directive::Scope {
        of_tag(&str) -> Option<Self>;
        tag_argument(Self) -> directive::TagArgument;
        allowed_in(Self, Self) -> bool;
        home(Self) -> directive::Home;
        tag(Self) -> &'static str;
    }
    domain_keys::DomainKeys {
        fitting(&Self, &str, &str) -> Vec<domain_keys::Fit<'_>>;
        fitting_in(&Self, &str, &str) -> Vec<domain_keys::Fit<'_>>;
        of(&Self, &str) -> dyn Iterator<Item = &domain_keys::DomainKey>;
        all(&Self) -> dyn Iterator<Item = &domain_keys::DomainKey>;
    }
    groups::KeyGroup {
        name(Self) -> &'static str;
        find(&str) -> Option<Self>;
        parse_list(&str) -> Result<Vec<Self>, String>;
    }
    host_limits::HostLimits {
        of_name(&Self, &str) -> Option<u32>;
        of_address(&Self, IpAddr) -> Option<u32>;
    }
    processors::Processors {
        is_empty(&Self) -> bool;
        of(&Self, &str, &str) -> dyn Iterator<Item = &processors::Processor>;
        end_notices_to(&Self, &str, &str) -> bool;
    }
    processors::Reads {
        about(Self) -> message::report::About;
        queue_domain(Self) -> &'static str;
    }
    processors::ReportPattern { find(&Self, &str) -> Option<Vec<(&str, String)>>; }
    replies::Lasting { end(Self, Timestamp, Option<Duration>) -> Option<Timestamp>; }
    replies::ReplyPatterns {
        name(&Self) -> &str;
        find(&Self, &str) -> Option<&replies::ReplyRule>;
    }
    rewriting::RewriteList {
        sender(&Self, &str) -> Option<String>;
        author_domain(&Self, &str) -> Option<&str>;
        has_authors(&Self) -> bool;
    }
    rollups::Rollup { has_same_hosts(&Self) -> bool; }
    rollups::Rollups {
        is_empty(&Self) -> bool;
        of(&Self, &[&str]) -> Option<&rollups::Rollup>;
        named(&Self, &str) -> Option<&rollups::Rollup>;
    }
    selection::PatternLists {
        choose(&Self, &str, &selection::Letter<'_>) -> Option<&str>;
        has_priorities(&Self) -> bool;
        priorities(&Self, &str, &selection::Letter<'_>) -> Vec<Option<u8>>;
    }
    settings::InboundChecks {
        of_senders(&Self) -> bool;
        any(&Self) -> bool;
    }
    settings::PerSource<u32> {
        of(&Self, IpAddr) -> Option<u32>;
        is_empty(&Self) -> bool;
        values(&Self) -> dyn Iterator<Item = u32>;
    }
    settings::Server { reached_at(&Self) -> Option<String>; }
    settings::ServerTls {
        certificate_files(&Self) -> dyn Iterator<Item = &settings::CertificateFile>;
    }
    settings::SourceHost { of_nodes(&Self) -> &[IpAddr]; }
    settings::TrustedProxies { hold(&Self, IpAddr) -> bool; }
    source::MemoryFiles { with(Self, PathBuf, Vec<u8>) -> Self; }
    web::WebAccess {
        role(&Self, IpAddr, Option<&[u8]>) -> Option<id::Role>;
        knows(&Self, Option<&[u8]>) -> bool;
    }
    web::WebMonitor { addresses(&Self) -> Vec<SocketAddr>; }
    web_url::WebUrl { authority(&Self) -> String; }
}

implementations! {
    [Clone, Debug] for Config, DomainSettings, SourceSettings, domain_keys::DomainKey,
        domain_keys::Fit<'static>, processors::Processor, processors::ReportPattern,
        replies::ReplyPatterns, rollups::Rollup, settings::Server, settings::SigningKey,
        settings::SmtpUser, settings::VirtualMta, settings::VirtualMtaPool, web::WebMonitor;
    [Clone, Debug, Default] for domain_keys::DomainKeys, host_limits::HostLimits,
        processors::Processors, rewriting::RewriteList, rollups::Rollups, selection::PatternLists;
    [Clone, Debug, Default, Eq] for Bundle, InForce, api::Api, settings::Backoff,
        settings::FailureNotice, settings::PerSource<u32>, settings::Precached,
        settings::TrustedProxies, web::WebAccess;
    [Clone, Debug, Default, Eq, Hash] for settings::CertificateFile;
    [Clone, Debug, Default, Files] for source::MemoryFiles;
    [Clone, Debug, Display, Eq, FromStr] for web_url::WebUrl;
    [Clone, Debug, Display, Eq, Hash] for settings::ProxyServer;
    [Clone, Debug, Display, Ord] for Position;
    [Clone, Debug, Eq] for api::ApiListener, replies::ReplyRule, settings::AcctFile,
        settings::ByProxy, settings::CipherReference, settings::Credentials, settings::DeliveryType,
        settings::DummySmtp, settings::Endpoint, settings::FieldItem, settings::FileReference,
        settings::HeaderMap, settings::Identity, settings::Pickup, settings::Privacy,
        settings::QueuePattern, settings::RecordColumns, settings::RouteHost, settings::RouteTarget,
        settings::SignatureSettings, settings::SmtpListener, settings::SourceHost,
        settings::TlsReporting, settings::UserMethod, settings::Webhook;
    [Clone, Debug, Eq, Hash] for settings::AcctTarget, settings::ClientTls, settings::ServerTls;
    [Clone, Eq, std::error::Error] for BundleError, address::BadAddress;
    [Clone, std::error::Error] for Diagnostic;
    [Copy, Debug] for directive::Arg, directive::Directive, directive::Section;
    [Copy, Debug, Default, Eq] for replies::Actions, replies::Lasting, settings::DnsCheck,
        settings::InboundChecks, settings::Priority, settings::ProxyVersion, settings::SourceGroup,
        web::RowOrder;
    [Copy, Debug, Default, Files] for SystemFiles;
    [Copy, Debug, Display, Eq] for aside::Aside<'static>;
    [Copy, Debug, Display, Hash, Ord] for groups::KeyGroup;
    [Copy, Debug, Eq] for Severity, directive::Applies, directive::Home, directive::Kind,
        directive::Support, directive::TagArgument, processors::Reads, replies::Course,
        replies::ModeAction, settings::AddDate, settings::BounceUponNoMx, settings::DsnReturn,
        settings::FileFormat, settings::Interruption, settings::Rate, settings::RecordedEvents,
        settings::Sign;
    [Copy, Debug, Eq, Hash] for settings::TlsFallback, settings::TlsVersions;
    [Copy, Debug, Hash, Ord] for directive::Scope;
    [Debug] for Loaded, split::Split;
}

implement! {
    impl Files {
        fn read(&self, _: &Path) -> io::Result<Vec<u8>>;
        fn glob(&self, _: &Path) -> io::Result<Vec<PathBuf>>;
        fn host_name(&self) -> String;
    } provided {
        fn check_included(&self, _: &Path) -> io::Result<()>;
        fn variable(&self, _: &str) -> Option<Vec<u8>>;
    }
}
