//! The released items of `convoy_node::tls`.

use convoy_node::tls::*;

use crate::shapes::prelude::*;

structs! {
    acceptor::Acceptance {
        config: Arc<rustls::ServerConfig>, authorities: Arc<acceptor::ClientAuthorities>,
        certificates: Vec<inventory::Facts>,
    }
    acceptor::Judgement {
        verdict: verify::Verdict, fault: Option<verify::Fault>, words: Option<&'static str>,
        in_force: bool,
    }
    cipher::Selection { suites: Vec<&'static name::SuiteName>, notes: Vec<cipher::Note> }
    connector::Established {
        info: message::TlsInfo, bits: u16, group: &'static str, verdict: verify::Verdict,
        fault: Option<verify::Fault>, seen: policy::Seen, record: Option<String>, summary: String,
        certificate: String, resumed: bool,
    }
    dane::lookup::Found {
        state: policy::Dane, sound_route: bool, base: String, records: Vec<dns::tlsa::Tlsa>,
        check: Option<dane::Check>, steps: Vec<String>,
    }
    dane::lookup::Target<'static> { domain: Option<&str>, host: &str, address: IpAddr, port: u16 }
    https::Answered { status: u16, media_type: String, body: Bytes }
    https::Ask<'static> {
        host: &str, port: u16, path: &str, body: Option<(&'static str, Bytes)>, most: usize,
    }
    inventory::Link {
        subject: String, issuer: String, serial: String, fingerprint: String, from: Timestamp,
        until: Timestamp,
    }
    key::Loaded { certified: Arc<rustls::sign::CertifiedKey>, warnings: Vec<String> }
    name::Negotiated { info: message::TlsInfo, bits: u16, group: &'static str }
    name::SuiteName {
        suite: rustls::CipherSuite, name: &'static str, iana: &'static str, bits: u16,
    }
    policy::Decision { step: policy::Step, told: policy::Told }
    policy::Leave {
        bounces: bool, status: message::Status, reason: &'static str, held: &'static str,
    }
    policy::Protection { authenticated: bool, sound_route: bool, offers: bool }
    policy::Situation {
        level: policy::Level, guards_credentials: bool, dane: policy::Dane, sts: policy::Sts,
        require: message::RequireTls, sound_route: bool, fallback: config::settings::TlsFallback,
        waited: bool, broken: bool,
    }
    post::Post { media_type: &'static str, key: String, body: Bytes }
    post::Reply { status: u16, phrase: String, retry_after: Option<Duration>, text: String }
    report::TlsEvent {
        domain: String, policy: report::PolicyUsed, mx_host: String, receiving_ip: Option<IpAddr>,
        sending_ip: Option<IpAddr>, outcome: report::Outcome,
    }
    sts::Policy { id: String, mode: sts::Mode, max_age: Duration, mx: Vec<sts::Pattern> }
    sts::fetch::FetchFault { result: report::ResultType, detail: String }
    verify::Finding {
        verdict: verify::Verdict, fault: Option<verify::Fault>, record: Option<String>,
    }
}

open_structs! {
    inventory::Facts {
        path: PathBuf, leaf: inventory::Link, names: Vec<String>, key: String,
        issuers: Vec<inventory::Link>,
    }
    policy::Rule { applied: policy::Applied, demand: policy::Demand }
    post::Line { local: SocketAddr, remote: SocketAddr, tls: Option<connector::Established> }
}

enums! {
    CrlFault { Empty, FirstVersion(String), Damaged(String) }
    Flaw {
        Signature { subject: String, issuer: String },
        OtherSignature { subject: String, kind: String }, NotAnAuthority { issuer: String },
        Stray { subject: String }, NoIssuer { issuer: String }, Expired { whose: String },
        NotYetValid { whose: String }, ExpiresSoon { whose: String, day: String },
        WrongName { host: String, names: Vec<String> }, NoName, WrongUse { use_: Use },
        Unusable { why: String }, Staple,
    }
    KeyFault {
        NotPem(&'static str), Foreign { what: &'static str, way: &'static str }, NoCertificate,
        NoKey, KeyNotFound, SeveralKeys, PasswordNeeded, WrongPassword,
        UnsupportedEncryption(String), TooSmall(usize), UnsupportedKind(String), UnnamedCurve,
        TooSmallForMail(usize), NotForMail(String), DamagedKey, DamagedCertificate, Mismatch,
    }
    TlsError {
        Read { path: PathBuf, source: io::Error }, Key { path: PathBuf, fault: KeyFault },
        Chain { path: PathBuf, flaw: Flaw }, Revocations { path: PathBuf, fault: CrlFault },
        Roots { path: PathBuf, fault: roots::RootsFault }, Cipher(cipher::CipherError), NoVersions,
        NoClientRoots(&'static str), Setup(String),
    }
    Use { Server, Client, User }
    cipher::CipherError {
        Command { text: String, at: String }, Empty { text: String, has: String },
    }
    cipher::Note {
        Unavailable { word: String }, Unknown { word: String, nearest: Option<&'static str> },
    }
    connector::HandshakeError {
        InvalidName(String), Alert(String), Certificate(verify::Fault), Protocol(String),
        NoAuthorities, Closed, Io(io::Error),
    }
    https::WebError {
        Name(String, dns::DnsError), Failed(String), Unanswered(String), Certificate(String),
        TooLarge(usize), Timeout, Authorities(String),
    }
    policy::Applied {
        None, May, MayVerify, Encrypt, Verify, Dane, DaneUnusable, Sts, StsTesting, RequireTls,
        SetAside,
    }
    policy::Cause { Untrusted, Expired, WrongName, Tlsa, Other }
    policy::Clear { Off, NotOffered, Refused, HandshakeFailed, Unverified, Remembered }
    policy::Dane { NotAsked, Absent, Unusable, Usable, Bogus }
    policy::Demand { Nothing, Pkix, Tlsa }
    policy::Event {
        Offered, NotOffered, Refused, HandshakeFailed, Unverified(policy::Cause),
        Secured(policy::Seen),
    }
    policy::Level { None, May, MayVerify, Encrypt, Verify }
    policy::Proof { Clear, Encrypted, Chain, Tlsa }
    policy::Seen { Matched, Verified, Unverified(policy::Cause) }
    policy::Step {
        StartTls, ClearHere(policy::Clear), ClearOnNewConnection(policy::Clear), GoOn,
        Leave(policy::Leave),
    }
    policy::Sts {
        None, Failed(report::ResultType), Testing { names: bool }, Enforce { names: bool },
    }
    policy::Told { Nothing, Success, Failure(report::ResultType) }
    policy::Unfit { Unproved, NotOffered }
    post::HeadersFault {
        Unreadable { path: PathBuf, why: String }, Line { path: PathBuf, line: usize, why: String },
    }
    report::Outcome { Success, Failure { result: report::ResultType, detail: String } }
    report::PolicyUsed {
        Sts(Option<Arc<sts::Policy>>), Tlsa { records: Vec<String> }, NoPolicyFound,
    }
    report::ResultType {
        StarttlsNotSupported, CertificateHostMismatch, CertificateExpired, CertificateNotTrusted,
        ValidationFailure, TlsaInvalid, DnssecInvalid, DaneRequired, StsPolicyFetchError,
        StsPolicyInvalid, StsWebpkiInvalid,
    }
    roots::RootsFault { Empty, Damaged(String) }
    sts::Mode { None, Testing, Enforce }
    sts::PolicyFault { TooLong, Line(usize), Version, Mode, MaxAge, Mx(String), Count(usize) }
    sts::StsAnswer {
        None, Policy(Arc<sts::Policy>), FetchFailed { result: report::ResultType, detail: String },
    }
    sts::record::Announced { Nothing, Version(String) }
    verify::Check { Record, Pkix, Tlsa(Arc<dane::Check>) }
    verify::Fault {
        UnknownIssuer { issuer: String }, SelfSigned, Expired, NotYetValid,
        WrongName { expected: String, presented: Vec<String> },
        NoName { expected: String, common_name: Option<String> }, NoTlsaRecord, Signature,
        Other(String),
    }
    verify::Verdict { Anonymous, Untrusted, Trusted, Verified }
}

aliases! {
    cipher::Suite = &'static name::SuiteName;
}

constants! {
    acceptor::failure::TIMED_OUT: &str;
    name::TLS12: [name::SuiteName; 6];
    name::TLS13: [name::SuiteName; 3];
    policy::Applied::ALL: [policy::Applied; 11];
    sts::POLICY_MAX_BYTES: usize;
}

functions! {
    phrase(&rustls::Error) -> String;
    acceptor::for_browsers(&config::settings::ServerTls)
        -> Result<(Arc<rustls::ServerConfig>, Vec<inventory::Facts>), TlsError>;
    acceptor::load(&config::settings::ServerTls, bool, &Arc<tickets::TicketSecrets>)
        -> Result<acceptor::Acceptance, TlsError>;
    acceptor::load_for_http(&config::settings::ServerTls, &Arc<tickets::TicketSecrets>)
        -> Result<acceptor::Acceptance, TlsError>;
    acceptor::server_config(&config::settings::ServerTls, bool, &Arc<tickets::TicketSecrets>)
        -> Result<Arc<rustls::ServerConfig>, TlsError>;
    acceptor::failure::kind(&io::Error) -> &'static str;
    acceptor::failure::why(&io::Error) -> String;
    certificate::expiry(&[CertificateDer<'_>]) -> Option<Timestamp>;
    certificate::log_line(&CertificateDer<'_>, bool) -> String;
    check::check(&config::Config, Timestamp) -> Vec<config::Diagnostic>;
    cipher::select(&str) -> Result<cipher::Selection, cipher::CipherError>;
    cipher::select_tls13(Option<&str>) -> Result<cipher::Selection, cipher::CipherError>;
    dane::is_usable(&dns::tlsa::Tlsa) -> bool;
    dane::names(&dns::tlsa::Tlsa, &CertificateDer<'_>) -> bool;
    dane::select(&[dns::tlsa::Tlsa]) -> Vec<dns::tlsa::Tlsa>;
    dane::lookup::find(&dyn dns::validate::Validate, dane::lookup::Target<'_>)
        -> dyn Future<Output = dane::lookup::Found>;
    domain_keys::load(&config::Config)
        -> (HashMap<PathBuf, Arc<message::dkim::Key>>, Vec<config::Diagnostic>);
    key::load(&config::settings::CertificateFile) -> Result<key::Loaded, TlsError>;
    key::load_with(&config::settings::CertificateFile, &[config::settings::CertificateFile])
        -> Result<key::Loaded, TlsError>;
    key::mail_key(&config::settings::CertificateFile)
        -> Result<(message::dkim::Key, Option<String>), TlsError>;
    key::mail_key_in(&[u8], Option<&str>) -> Result<message::dkim::Key, KeyFault>;
    name::group(rustls::NamedGroup) -> &'static str;
    name::protocol(rustls::ProtocolVersion) -> Option<&'static str>;
    name::suite(rustls::CipherSuite) -> Option<&'static name::SuiteName>;
    post::load_headers(&Path) -> Result<hyper::header::HeaderMap, post::HeadersFault>;
    post::prepare(&config::settings::Endpoint, post::Post)
        -> dyn Future<Output = Result<post::Ready, String>>;
    roots::certificates(&Path) -> Result<Vec<CertificateDer<'static>>, TlsError>;
    sts::fetch::fetch(&https::Web, &str, &str, u16, Option<PathBuf>)
        -> dyn Future<Output = Result<sts::Policy, sts::fetch::FetchFault>>;
    sts::record::announced(Vec<&str>) -> sts::record::Announced;
}

methods! {
    Flaw {
        is_fatal(&Self) -> bool;
        is_of_time(&Self) -> bool;
    }
    acceptor::ClientAuthorities {
        load(&config::settings::ServerTls) -> Result<Self, TlsError>;
        judge(&Self, Option<&[CertificateDer<'_>]>, rustls_pki_types::UnixTime)
            -> acceptor::Judgement;
    }
    cipher::CipherError { text(&Self) -> &str; }
    cipher::Note { word(&Self) -> &str; }
    cipher::Selection { list(&Self) -> String; }
    connector::Connector {
        new(&config::settings::ClientTls, Option<&Arc<roots::Roots>>) -> Result<Self, TlsError>;
        connect(
            &Self, tokio::net::TcpStream, &str, &verify::Check,
        ) -> dyn Future<Output = Result<(tokio_rustls::client::TlsStream<tokio::net::TcpStream>,
            connector::Established), connector::HandshakeError>>;
        handshake(&Self, &str, Option<SocketAddr>, &verify::Check)
            -> Result<connector::Handshake, connector::HandshakeError>;
    }
    connector::Connectors {
        get(&Self, &config::settings::ClientTls) -> Result<Arc<connector::Connector>, TlsError>;
        clear(&Self);
    }
    connector::Handshake {
        offered(&Self) -> Option<connector::Offered>;
        run(
            Self, tokio::net::TcpStream,
        ) -> dyn Future<Output = Result<(tokio_rustls::client::TlsStream<tokio::net::TcpStream>,
            connector::Established), connector::HandshakeError>>;
        run_watched(
            Self, tokio::net::TcpStream,
        ) -> dyn Future<Output =
            Result<(tokio_rustls::client::TlsStream<indirect::WatchedStream<
            tokio::net::TcpStream>>, connector::Established), indirect::HandshakeFailure>>;
    }
    connector::HandshakeError { event(&Self) -> policy::Event; }
    connector::Offered { failed(&Self); }
    dane::Check {
        new(&[dns::tlsa::Tlsa], Vec<String>) -> Option<Self>;
        records(&Self) -> &[dns::tlsa::Tlsa];
        verify(
            &Self, &CertificateDer<'_>, &[CertificateDer<'_>], rustls_pki_types::UnixTime,
            rustls::crypto::WebPkiSupportedAlgorithms,
        ) -> Result<&dns::tlsa::Tlsa, verify::Fault>;
    }
    https::Web {
        new(Arc<dyn dns::Resolve>) -> Self;
        ask(&Self, https::Ask<'_>, Option<PathBuf>)
            -> dyn Future<Output = Result<https::Answered, https::WebError>>;
        send(&Self, &config::web_url::WebUrl, hyper::Request<Bytes>, usize, Option<PathBuf>)
            -> dyn Future<Output = Result<hyper::Response<Bytes>, https::WebError>>;
    }
    inventory::Facts {
        of(&Path, &[CertificateDer<'_>], Use, &[String], Timestamp) -> Option<Self>;
        compare(&mut [Self], &str);
        covers(&Self, &str) -> bool;
        warnings(&Self, Timestamp) -> Vec<String>;
        dates(&Self, Timestamp) -> dyn Iterator<Item = String>;
        until(&Self) -> Timestamp;
    }
    name::Negotiated {
        of(&rustls::CommonState) -> Option<Self>;
        summary(&Self) -> String;
    }
    policy::Applied { word(Self) -> &'static str; }
    policy::Clear {
        reason(Self) -> &'static str;
        words(Self) -> &'static str;
    }
    policy::Leave { text(&Self) -> String; }
    policy::Level {
        of(&config::DomainSettings) -> Self;
        of_implicit_tls(&config::DomainSettings) -> Self;
    }
    policy::Protection { carries(Self, message::RequireTls) -> Result<(), policy::Unfit>; }
    policy::Situation {
        accepts(&Self, policy::Proof) -> bool;
        of(&config::DomainSettings) -> Self;
        heeds_domain(&Self) -> bool;
        rule(&Self) -> policy::Rule;
        applied_to(&Self, message::RequireTls) -> policy::Applied;
        set_aside(&Self) -> Self;
        admits(&Self) -> Result<policy::Rule, policy::Decision>;
        decide(&Self, policy::Event) -> policy::Decision;
    }
    post::Line {
        send(Self, post::Ready, Duration) -> dyn Future<Output = Result<post::Reply, String>>;
    }
    post::Posting {
        new(Arc<dyn dns::Resolve>) -> Self;
        post(&Self, &config::settings::Endpoint, post::Post)
            -> dyn Future<Output = Result<post::Reply, String>>;
        post_signed(&Self, &config::settings::Endpoint, post::Post, &[indirect::WebhookSecret])
            -> dyn Future<Output = Result<post::Reply, String>>;
        query(&Self, &config::settings::Endpoint, post::Post, &[indirect::WebhookSecret], usize)
            -> dyn Future<Output = Result<(u16, Vec<u8>), String>>;
        open(&Self, &config::settings::Endpoint) -> dyn Future<Output = Result<post::Line, String>>;
    }
    report::ResultType { word(Self) -> &'static str; }
    roots::Roots {
        load(&Path) -> Result<Self, TlsError>;
        system() -> Option<Self>;
        skipped(&Self) -> usize;
        store(&Self) -> &Arc<rustls::RootCertStore>;
        certificates(&Self) -> &[CertificateDer<'static>];
    }
    stamps::Settling<u32> {
        new(u32) -> Self;
        last_read(&Self) -> &u32;
        look(&mut Self, u32) -> bool;
    }
    stamps::Stamps {
        named_by(&config::Config) -> Self;
        again(&Self) -> Self;
    }
    sts::Pattern {
        parse(&str) -> Option<Self>;
        matches(&Self, &str) -> bool;
    }
    sts::Policy {
        parse(&str) -> Result<Self, sts::PolicyFault>;
        with_id(Self, &str) -> Self;
        matches(&Self, &str) -> bool;
        covering(&Self, &str) -> Option<&sts::Pattern>;
        lines(&Self) -> Vec<String>;
    }
    tickets::Binding { of(Vec<&[u8]>) -> Self; }
    tickets::TicketSecrets { replace(&Self, Vec<(Timestamp, [u8; 32])>); }
    tickets::Tickets { new(Arc<tickets::TicketSecrets>, tickets::Binding) -> Self; }
    verify::Fault { cause(&Self) -> policy::Cause; }
    verify::Finding { seen(&Self) -> policy::Seen; }
    verify::Verdict { word(Self) -> &'static str; }
}

implementations! {
    [Clone, Debug] for connector::Established, https::Ask<'static>, post::Post, verify::Check;
    [Clone, Debug, Default, Eq] for stamps::Stamps, verify::Finding;
    [Clone, Debug, Display, Eq, Hash] for sts::Pattern;
    [Clone, Debug, Eq] for acceptor::Judgement, cipher::Selection, dane::Check, dane::lookup::Found,
        https::Answered, inventory::Facts, inventory::Link, name::Negotiated, post::Reply,
        report::Outcome, report::PolicyUsed, report::TlsEvent, sts::Policy, sts::StsAnswer,
        sts::record::Announced;
    [Clone, Eq, std::error::Error] for CrlFault, Flaw, KeyFault, cipher::CipherError, cipher::Note,
        https::WebError, post::HeadersFault, roots::RootsFault, sts::PolicyFault,
        sts::fetch::FetchFault, verify::Fault;
    [Copy, Debug] for dane::lookup::Target<'static>;
    [Copy, Debug, Default, Display, Hash, Ord] for policy::Applied, verify::Verdict;
    [Copy, Debug, Default, Eq, Hash] for policy::Protection;
    [Copy, Debug, Display, Eq, Hash] for sts::Mode;
    [Copy, Debug, Display, Hash, Ord] for policy::Clear, report::ResultType;
    [Copy, Debug, Eq] for Use, tickets::Binding;
    [Copy, Debug, Eq, Hash] for policy::Cause, policy::Dane, policy::Decision, policy::Demand,
        policy::Event, policy::Leave, policy::Level, policy::Proof, policy::Rule, policy::Seen,
        policy::Situation, policy::Step, policy::Sts, policy::Told, policy::Unfit;
    [Debug] for acceptor::Acceptance, acceptor::ClientAuthorities, connector::Connector,
        connector::Offered, https::Web, key::Loaded, post::Line, post::Posting, post::Ready,
        roots::Roots;
    [Debug, Default] for connector::Connectors, stamps::Settling<u32>, tickets::TicketSecrets;
    [Debug, Eq] for name::SuiteName;
    [Debug, rustls::server::ProducesTickets] for tickets::Tickets;
    [From<rustls::Error>, std::error::Error] for TlsError;
    [std::error::Error] for connector::HandshakeError;
}

implement! {
    impl report::TlsReports {
        fn note(&self, _: report::TlsEvent);
    }
}

implement! {
    impl sts::StsPolicies {
        fn policy_for<'a>(&'a self, _: &'a str) -> BoxFuture<'a, sts::StsAnswer>;
    }
}
