//! The released items of `convoy_node::smtp`.

use convoy_node::smtp::*;

use crate::shapes::prelude::*;

structs! {
    client::Answer { code: u16, enhanced: Option<reply::Enhanced>, lines: Vec<String> }
    client::Extensions {
        starttls: bool, pipelining: bool, eight_bit: bool, smtputf8: bool, chunking: bool,
        dsn: bool, require_tls: bool, size: Option<u64>, auth: Vec<String>, names: Vec<String>,
    }
    client::Profile {
        helo: String, credentials: Option<config::settings::Credentials>, login_in_clear: bool,
        ignore_eight_bit: bool, ignore_chunking: bool, ignore_pipelining: bool, ignore_dsn: bool,
        greeting_timeout: Duration, send_timeout: Duration, end_timeout: Duration,
        rest_timeout: Duration, spares_pix: bool, keeps_dialogue: bool, keeps_replies: bool,
    }
    client::Rcpt { address: address::Address, notify: parameter::Notify, orcpt: Option<String> }
    client::Transaction {
        sender: address::ReversePath, recipients: Vec<client::Rcpt>, head: Bytes, body: Bytes,
        body_type: parameter::BodyType, smtputf8: bool, ret: Option<parameter::Ret>,
        envid: Option<String>, require_tls: bool,
    }
    command::MailFrom {
        path: address::ReversePath, size_bytes: Option<u64>, body: parameter::BodyType,
        smtputf8: bool, ret: Option<parameter::Ret>, envid: Option<String>, require_tls: bool,
        verp: bool,
    }
    command::RcptTo { address: address::Address, notify: parameter::Notify, orcpt: Option<String> }
    merge::Batch {
        greeting: server::Greeting, settings: Arc<config::SourceSettings>, tls: Option<server::Tls>,
        user: Option<String>, mail: command::MailFrom, recipients: Vec<merge::Personal>,
        parts: BTreeMap<u16, Bytes>, has_names: bool,
    }
    merge::Personal {
        rcpt: command::RcptTo, sender: address::ReversePath, variables: merge::Variables,
    }
    merge::Terms { date: String, expands_undefined: bool }
    reply::Enhanced { 0: u8, 1: u16, 2: u16 }
    server::Choices {
        vmta: Option<String>, job: Option<String>, envid: Option<String>, schedule: Option<String>,
        priority: Option<u8>, sender: Option<address::ReversePath>, is_copy: bool,
    }
    server::Claim {
        settings: Arc<config::SourceSettings>, greeting: String, sender: address::ReversePath,
    }
    server::Conditions { overloaded: bool, handshakes_exhausted: bool }
    server::Greeting { name: String, esmtp: bool }
    server::Identity { user: String, settings: Arc<config::SourceSettings> }
    server::Incoming {
        greeting: server::Greeting, settings: Arc<config::SourceSettings>, tls: Option<server::Tls>,
        user: Option<String>, mail: command::MailFrom, recipients: Vec<command::RcptTo>,
        choices: server::Choices, body: bytes::BytesMut,
    }
    server::Setup {
        host_name: String, settings: Arc<config::SourceSettings>, policy: Arc<dyn server::Policy>,
        max_body_bytes: u64, has_certificate: bool, challenge_seed: u64,
    }
    server::Tls {
        protocol: String, cipher: String, client_certificate: Option<String>,
        certificate_user: Option<server::Identity>,
    }
    xtext::InvalidXtext {}
}

enums! {
    address::AddressError {
        EmptyLocal, BadLocal, NoDomain, DomainTooLong, BadDomain, BadPath, PathTooLong,
    }
    address::ReversePath { Null, Address(address::Address) }
    client::AnswerError { LineTooLong, TooLong, NotAReply(String) }
    client::Event {
        Hello, TlsRefused(client::Answer), StartTls, Ready, Finishing, Done(Vec<client::Verdict>),
        Next, Failed(client::Failure), Closed,
    }
    client::Failure {
        Greeting(client::Answer), Hello(client::Answer), Login(client::Answer),
        NoMechanism { needs_tls: bool }, Injected,
        ServiceClosed { phase: client::Phase, answer: client::Answer },
        Closed { phase: client::Phase, cause: String }, TimedOut(client::Phase),
        Garbled { phase: client::Phase, cause: client::AnswerError },
        Unexpected { phase: client::Phase, answer: client::Answer },
    }
    client::Lack { SmtpUtf8, RequireTls, Size { limit_bytes: u64 } }
    client::Line { Received(String), Sent(String) }
    client::Phase {
        Greeting, Hello, StartTls, Login, Idle, Reset, Mail, Rcpt, Data, Body, End, Quit,
    }
    client::Verdict {
        Accepted(client::Answer), Refused { phase: client::Phase, answer: client::Answer },
        Lacks(client::Lack), Broken(client::Failure),
    }
    command::Command {
        Helo(String), Ehlo(String), Mail(command::MailFrom), Rcpt(command::RcptTo), Data,
        Bdat { size_bytes: u64, last: bool }, StartTls,
        Auth { mechanism: String, initial: Option<String> }, Rset, Noop, Quit, Vrfy, Expn, Help,
    }
    command::CommandError {
        InvalidCharacters, Unknown, NotSmtp, Usage(&'static str), BadChunk,
        Sender(address::AddressError), Recipient(address::AddressError), UnknownParameter,
        BadParameter(&'static str),
    }
    merge::MergeCommand {
        Acknowledge(bool), Begin(command::MailFrom), Define(merge::Variables),
        Part { number: u16, last: bool },
    }
    merge::Posting { Whole(Box<server::Incoming>), Each(Box<merge::Batch>) }
    sasl::Credentials {
        Password { user: String, password: Zeroizing<String> },
        CramMd5 { user: String, challenge: String, digest: String },
    }
    server::Action {
        Send(Bytes), Log(server::LogLine), StartTls, Authenticate(sasl::Credentials),
        Check(Box<server::Claim>), Submit(Box<server::Incoming>), SubmitMerge(Box<merge::Batch>),
        Close,
    }
    server::AuthResult { Accepted(server::Identity), Refused, Locked, Unavailable }
    server::LogLine { Received(String), Sent(String) }
    server::SubmitResult { Accepted(MessageId), ThrownAway, Refused(reply::Reply) }
}

constants! {
    command::MAX_AUTH_LINE_BYTES: usize;
    command::MAX_ENVELOPE_LINE_BYTES: usize;
    command::MAX_LINE_BYTES: usize;
    server::HEADROOM_BYTES: usize;
    server::MAX_HEADER_BYTES: usize;
    server::MIN_BUFFER_BYTES: usize;
    xtext::InvalidXtext: xtext::InvalidXtext;
}

functions! {
    address::check_domain(&str) -> Result<(), address::AddressError>;
    address::domain_key(&str) -> String;
    address::split_path(&str) -> Option<(&str, &str)>;
    command::max_line_bytes(&[u8]) -> usize;
    command::without_brackets(&str) -> &str;
    merge::with_return_paths(Box<server::Incoming>) -> merge::Posting;
    sasl::cram_md5_digest(&str, &str) -> String;
    sasl::decode(&str) -> Option<Zeroizing<Vec<u8>>>;
    sasl::encode(&str) -> String;
    sasl::read_cram_md5(&[u8], String) -> Option<sasl::Credentials>;
    sasl::read_plain(&[u8]) -> Option<sasl::Credentials>;
    sasl::text(&[u8]) -> Option<String>;
    xtext::decode(&str) -> Result<String, xtext::InvalidXtext>;
    xtext::encode(&str) -> String;
}

methods! {
    address::Address {
        parse(&str) -> Result<Self, address::AddressError>;
        parse_path(&str) -> Result<Self, address::AddressError>;
        malformed(&str) -> Option<Self>;
        is_malformed(&Self) -> bool;
        local(&Self) -> &str;
        domain(&Self) -> &str;
        domain_key(&Self) -> String;
        standard(&Self) -> Cow<'_, str>;
        standard_local(&Self) -> Cow<'_, str>;
        unquoted(&Self) -> Cow<'_, str>;
        mailbox(&Self) -> String;
        with_a_labels(&Self) -> Self;
        literal(&Self) -> Option<IpAddr>;
        is_ascii(&Self) -> bool;
    }
    address::ReversePath {
        parse(&str) -> Result<Self, address::AddressError>;
        address(&Self) -> Option<&address::Address>;
        standard(&Self) -> Cow<'_, str>;
        is_ascii(&Self) -> bool;
    }
    client::Answer {
        is_positive(&Self) -> bool;
        is_transient(&Self) -> bool;
        is_permanent(&Self) -> bool;
        closes_service(&Self) -> bool;
    }
    client::Client {
        prepare_auth(&mut Self, Option<indirect::BearerToken>, usize);
        auth_report(&Self) -> &indirect::AuthReport;
        implicit_tls_started(&mut Self, Instant);
        is_behind_pix(&Self) -> bool;
        new(client::Profile, Instant) -> Self;
        extensions(&Self) -> &client::Extensions;
        limits(&Self) -> indirect::ServerLimits;
        skip_ehlo(&mut Self);
        skips_ehlo(&Self) -> bool;
        accepted_before_failure(&Self) -> usize;
        deadline(&Self) -> Option<Instant>;
        poll(&mut Self) -> Option<client::Event>;
        take_line(&mut Self) -> Option<client::Line>;
        take_reply(&mut Self) -> Option<(client::Phase, client::Answer)>;
        transmit(&mut Self, Instant) -> Option<Bytes>;
        transmit_short(&mut Self, usize) -> Option<Bytes>;
        transmitted(&mut Self, Instant);
        receive(&mut Self, Instant, &[u8]);
        connection_closed(&mut Self, &str);
        expire(&mut Self, Instant);
        start_tls(&mut Self, Instant);
        tls_started(&mut Self, Instant);
        proceed(&mut Self, Instant);
        send(&mut Self, Instant, client::Transaction);
        finish(&mut Self, Instant);
        may_quit(&Self) -> bool;
        quit(&mut Self, Instant);
        keep_transcript(&mut Self, bool);
        follow(&mut Self, Instant, client::Transaction) -> bool;
    }
    client::Extensions { read(&client::Answer) -> Self; }
    client::Failure { answer(&Self) -> Option<&client::Answer>; }
    client::Profile { of(&config::DomainSettings, String) -> Self; }
    command::Command {
        parse_with_malformed(&[u8]) -> Result<Self, command::CommandError>;
        parse(&[u8]) -> Result<Self, command::CommandError>;
    }
    command::CommandError { reply(&Self) -> reply::Reply; }
    merge::Batch {
        missing_part(&Self) -> Option<u16>;
        text_bytes(&Self, &merge::Personal, &merge::Terms) -> u64;
        message(&Self, &merge::Personal, &merge::Terms, u64) -> server::Incoming;
        header(&Self, &merge::Personal, &merge::Terms) -> server::Incoming;
    }
    merge::MergeCommand {
        parse(&[u8]) -> Option<Result<Self, command::CommandError>>;
        max_line_bytes(&[u8]) -> Option<usize>;
    }
    merge::Personal {
        new(&command::MailFrom, bool, command::RcptTo, merge::Variables)
            -> Result<Self, address::AddressError>;
    }
    merge::Variables {
        of(Vec<(&str, String)>) -> Result<Self, command::CommandError>;
        iter(&Self) -> dyn Iterator<Item = (&str, &str)>;
    }
    reply::Reply {
        new(u16, u16, u16, Cow<'static, str>) -> Self;
        plain(u16, Cow<'static, str>) -> Self;
        line(Self, Cow<'static, str>) -> Self;
        code(&Self) -> u16;
        is_transient(&Self) -> bool;
        write(&Self, &mut bytes::BytesMut);
    }
    sasl::Credentials {
        user(&Self) -> &str;
        prove(&Self, &str) -> bool;
    }
    server::Server {
        set_password_forms(&mut Self, indirect::PasswordForms);
        authenticated(&mut Self, Instant, server::AuthResult);
        with_gate(Self, Arc<dyn indirect::Gate>) -> Self;
        new(Instant, server::Setup) -> Self;
        pose_as_dummy(&mut Self, bool, bool);
        read_from_file(&mut Self);
        awaits_command(&Self) -> bool;
        greet(&mut Self, Instant);
        refuse(&mut Self, reply::Reply);
        receive(&mut Self, Instant, &[u8]) -> usize;
        poll(&mut Self) -> Option<server::Action>;
        deadline(&Self) -> Option<Instant>;
        is_amid_text(&Self) -> bool;
        timed_out(&mut Self);
        drain(&mut Self);
        set_conditions(&mut Self, server::Conditions);
        tls_started(&mut Self, Instant, server::Tls);
        tls_from_start(&mut Self, Instant, server::Tls);
        submitted(&mut Self, Instant, server::SubmitResult);
        held_bytes(&Self) -> usize;
        shed(&mut Self);
        settings(&Self) -> &Arc<config::SourceSettings>;
        is_between_messages(&Self) -> bool;
        renew(&mut Self, server::Setup, fn(&server::Identity) -> Option<server::Identity>);
        checked(&mut Self, Instant, Option<reply::Reply>);
    }
}

implementations! {
    [Clone] for server::Setup;
    [Clone, Debug] for client::Profile, client::Rcpt, client::Transaction, merge::Personal,
        merge::Terms, server::AuthResult, server::Claim, server::Identity, server::Incoming,
        server::SubmitResult, server::Tls;
    [Clone, Debug, Default, Eq] for client::Extensions, merge::Variables, server::Choices;
    [Clone, Debug, Display, Eq] for client::Answer, client::Failure;
    [Clone, Debug, Display, Eq, FromStr, Hash] for address::Address;
    [Clone, Debug, Display, Eq, Hash] for address::ReversePath;
    [Clone, Debug, Eq] for client::Line, client::Verdict, command::Command, command::MailFrom,
        command::RcptTo, merge::MergeCommand, reply::Reply, sasl::Credentials, server::Greeting,
        server::LogLine;
    [Clone, Eq, std::error::Error] for client::AnswerError, command::CommandError;
    [Copy, Debug, Default, Eq] for server::Conditions;
    [Copy, Debug, Display, Eq] for client::Phase;
    [Copy, Debug, Eq] for client::Lack, reply::Enhanced;
    [Copy, Eq, std::error::Error] for address::AddressError, xtext::InvalidXtext;
    [Debug] for client::Client, merge::Batch, merge::Posting, server::Action;
    [Debug, Eq] for client::Event;
}

implement! {
    impl server::Policy {
        fn may_relay(&self, _: &address::Address, _: &config::SourceSettings) -> bool;
    } provided {
        fn suppressed_by(&self, _: &address::Address, _: &config::SourceSettings) -> Option<String>;
        fn is_being_set_up(&self) -> bool;
    }
}
