//! The released items of `convoy_node::message`.

use convoy_node::message::*;

use crate::shapes::prelude::*;

structs! {
    Attempts {
        deferred: u64, bounced: [u64; 8], delivered: [u64; 8], delivered_after_s: f64,
        unrecorded: u64,
    }
    DkimWishes {
        selector: Option<String>, domain: Option<String>, identity: Option<String>,
        query_method: Option<String>, key_list: Option<String>, key: Option<KeyText>,
    }
    Envelope {
        id: MessageId, received_at: Timestamp, sender: smtp::address::ReversePath,
        recipients: Vec<Recipient>, size_bytes: u64, body_type: BodyType, smtputf8: bool,
        ret: Option<Ret>, envid: Option<String>, job: Option<String>, vmta_pool: Option<String>,
        origin: Origin, suppress_dsn: bool, require_tls: RequireTls, dkim: Option<Box<DkimWishes>>,
        names_vmta: bool, dated_when_sent: bool, schedule: Option<Box<Schedule>>,
        tenant: Option<String>, transactional: bool, hold_reason: Option<String>,
    }
    KeyText { 0: String }
    Outcome { class: Class, status: Status, reply: String, reason: String, mta: String }
    Outcomes { delivered: u64, deferred: u64, bounced: u64 }
    Recipient {
        address: smtp::address::Address, notify: Notify, orcpt: Option<String>, queue: QueueName,
        priority: Option<u8>,
    }
    Record {
        kind: RecordType, logged_at: Timestamp, queued_at: Option<Timestamp>,
        first_attempt_at: Option<Timestamp>, message: Option<MessageId>, orig: String, rcpt: String,
        orcpt: String, dsn_action: String, dsn_status: String, dsn_diag: String, dsn_mta: String,
        bounce_cat: String, src_type: String, src_mta: String, dlv_type: String,
        dlv_source_ip: String, dlv_destination_ip: String, dlv_esmtp_available: String,
        dlv_size: Option<u64>, vmta: String, job_id: String, tenant: String, env_id: String,
        queue: String, vmta_pool: String, rcv_source_ip: String, rcv_destination_ip: String,
        rcv_smtp_user: String, rcv_tls_protocol: String, rcv_tls_cipher: String,
        dlv_tls_protocol: String, dlv_tls_cipher: String, dlv_tls_verdict: String,
        dlv_tls_policy: String, dlv_tls_group: String, dmarc_alignment: String,
        possible_duplicate: bool, headers: Vec<(String, String)>, report: Option<Box<ReportFacts>>,
        learned: Option<Box<indirect::Learned>>, signal: Option<indirect::Signal>,
        is_unlogged: bool,
    }
    ReportFacts {
        format: String, reporting_mta: String, feedback_type: String, user_agent: String,
        reported_domain: String, fields: Vec<(String, String)>, token: String,
        harm: Option<indirect::Harm>,
    }
    Span { from: Timestamp, until: Timestamp }
    Status { 0: u8, 1: u16, 2: u16 }
    TlsFailures { count: u64, last_at: Timestamp, last_reason: String }
    TlsInfo { protocol: String, cipher: String }
    TlsLately { window: Duration, domains: BTreeMap<String, TlsTally>, others: TlsTally }
    TlsTally {
        encrypted: u64, resumed: u64, clear: u64, failed: u64, protocols: Counts, ciphers: Counts,
        groups: Counts, verdicts: Counts, clear_reasons: Counts,
        failures: Vec<(String, TlsFailures)>,
    }
    auth_results::Finding {
        method: &'static str, judgement: auth_results::Judgement,
        properties: Vec<(&'static str, String)>,
    }
    auth_results::Judgement { verdict: auth_results::Verdict, reason: String }
    dkim::BodyHash { hash: [u8; 32], length_bytes: u64 }
    dkim::Refused {}
    dkim::Terms<'static> {
        algorithm: dkim::Algorithm, headers_canon: dkim::Canon, body_canon: dkim::Canon,
        domain: &str, selector: &str, identity: Option<&str>, query_method: Option<&str>,
        at: Option<Timestamp>, expires_at: Option<Timestamp>, limits_body: bool,
        further_fields: &[String], closed_fields: &[String],
    }
    dsn::Notice<'static> {
        kind: dsn::Kind, id: MessageId, envelope: &Envelope, reported: Vec<dsn::Reported<'_>>,
        original: &[u8], host_name: &str, from: Option<&str>, default_return: Ret, at: Timestamp,
        give_up_at: Option<Timestamp>, wording: dsn::Wording<'_>, is_plain: bool,
    }
    dsn::Reported<'static> { recipient: usize, outcome: &Outcome, final_delivery: bool }
    dsn::Wording<'static> {
        from: Option<&str>, subject: Option<&str>, body: Option<&str>, retry_after: Duration,
        bounce_after: Duration,
    }
    report::DeliveryReport {
        format: Cow<'static, str>, sender: String, envid: String, reporting_mta: String,
        recipients: Vec<report::Reported>, original: report::Original,
    }
    report::Reported {
        action: report::Action, recipient: String, original_recipient: String, status: Status,
        diagnostic: String, mta: String,
    }
    spf::Facts { client: IpAddr, helo: String, local: String, domain: String }
    trace::Protocol { esmtp: bool, tls: bool, auth: bool, utf8: bool, http: bool }
    trace::ReceivedFacts<'static> {
        helo: &str, client: Option<IpAddr>, by: &str, id: MessageId, protocol: trace::Protocol,
        tls: Option<(&str, &str)>, client_certificate: Option<&str>, recipient: Option<&str>,
        at: Timestamp,
    }
}

open_structs! {
    dkim::Signature { domain: String, selector: String, shown: String }
    report::Complaint {
        format: Cow<'static, str>, feedback_type: String, user_agent: String, envid: String,
        sender: String, recipients: Vec<String>, reporting_mta: String, source_ip: String,
        reported_domain: String, original: report::Original,
    }
}

enums! {
    BodyType { SevenBit, EightBitMime }
    Class { Delivered, Bounced, Deferred }
    Notify { Unspecified, Never, On { success: bool, failure: bool, delay: bool } }
    Origin {
        Smtp { helo: String, client: IpAddr, local: IpAddr, user: Option<String>,
            tls: Option<TlsInfo> },
        Pickup { host: String }, Api { client: IpAddr, local: IpAddr, tls: Option<TlsInfo> },
        Internal,
    }
    RecordType {
        Delivery, Bounce, Transient, TransientQueue, Receipt, RemoteBounce, RemoteStatus,
        FeedbackLoop,
    }
    RequireTls { Unasked, Required, NotRequired }
    Ret { Full, Headers }
    Turn { Now, From(Timestamp), Over }
    auth_results::Verdict { None, Pass, Fail, SoftFail, Neutral, Policy, TempError, PermError }
    dkim::Algorithm { RsaSha256, Ed25519Sha256 }
    dkim::Canon { Simple, Relaxed }
    dkim::Unsignable { NoFrom, Malformed, Failed }
    dsn::Kind { Failure, Delay, Success }
    report::About { Delivery, Complaint }
    report::Action { Failed, Delayed, Delivered, Relayed, Expanded }
    report::Reading {
        Delivery(report::DeliveryReport), Complaint(report::Complaint),
        Broken(report::About, &'static str), Other,
    }
    schedule::BadSchedule { Form, Backwards, TooLong }
    spf::Answer { Texts(Vec<String>), Addresses(Vec<IpAddr>), Nothing, Failed(String) }
    spf::Question {
        Texts(String), Addresses { host: String, of_ipv6: bool }, Exchangers(String), Names(IpAddr),
    }
    spf::Step { Ask(spf::Question), Done(auth_results::Judgement) }
}

aliases! {
    dkim::Keys = Result<Vec<String>, auth_results::Judgement>;
    report::Fact<'static> = (&'static str, String);
}

constants! {
    RecordType::ALL: [RecordType; 8];
    attempts::BOUNDS_S: [u64; 7];
    attempts::LATELY: Duration;
    attempts::SUBJECTS: [&str; 8];
    dkim::Refused: dkim::Refused;
    dsn::TEMPLATE_NAMES: [&str; 9];
    report::RECIPIENTS_MAX: usize;
    spf::VOIDS_MAX: u32;
}

functions! {
    auth_results::field(&str, &[auth_results::Finding]) -> String;
    auth_results::without_own(Vec<u8>, &[String]) -> Vec<u8>;
    dkim::author(&headers::Headers<'_>) -> Option<smtp::address::Address>;
    dkim::draft(&dkim::Terms<'_>, &dkim::BodyHash, &headers::Headers<'_>)
        -> Result<dkim::Draft, dkim::Unsignable>;
    dkim::faults(&dkim::Key, &[String], bool) -> Vec<String>;
    dkim::is_field_name(&str) -> bool;
    dkim::record(&dkim::Key) -> String;
    dkim::signatures(&headers::Headers<'_>) -> Vec<dkim::Signature>;
    dkim::verify(
        &headers::Headers<'_>, &[u8],
        &[(dkim::Signature, Result<Vec<String>, auth_results::Judgement>)], Timestamp,
    ) -> Vec<auth_results::Judgement>;
    dkim::writer(&headers::Headers<'_>) -> Option<smtp::address::Address>;
    dsn::compose(&dsn::Notice<'_>) -> Vec<u8>;
    from_field::with_domains(&headers::Headers<'_>, fn(&str) -> Option<&'static str>)
        -> Option<Vec<u8>>;
    report::names(report::About) -> &'static [&'static str];
    report::read(&[u8]) -> report::Reading;
    report::verp(&str) -> Option<String>;
    spf::judge(spf::Facts, u32, &mut NoAnswers) -> dyn Future<Output = auth_results::Judgement>;
    status::labelled(Status) -> String;
    status::text(Status) -> &'static str;
    trace::date(Timestamp) -> String;
    trace::literal(IpAddr) -> String;
    trace::picked_up(&str, MessageId, Option<&str>, Timestamp) -> String;
    trace::received(&trace::ReceivedFacts<'_>) -> String;
}

methods! {
    Attempts {
        fail(&mut Self, &Outcome);
        deliver(&mut Self, u64, Duration);
    }
    Counts {
        add(&mut Self, &str, u64);
        iter(&Self) -> dyn Iterator<Item = (&str, u64)>;
        of(&Self, &str) -> u64;
    }
    DkimWishes { parse(&str) -> Self; }
    Envelope { new(MessageId, Timestamp, smtp::address::ReversePath, Vec<Recipient>) -> Self; }
    KeyText { from_header(&str) -> Option<Self>; }
    Notify {
        parse(&str) -> Option<Self>;
        failure(Self) -> bool;
        delay(Self) -> bool;
        success(Self) -> bool;
    }
    Outcome {
        at(Self, indirect::Stage) -> Self;
        stage(&Self) -> indirect::Stage;
        diagnostic(&Self) -> String;
    }
    Record {
        new(RecordType, Timestamp) -> Self;
        of(RecordType, Timestamp, &Envelope, usize) -> Self;
        set_outcome(&mut Self, &Outcome);
    }
    RecordType {
        short(Self) -> &'static str;
        long(Self) -> &'static str;
        parse(&str) -> Option<Self>;
    }
    Schedule {
        new(Vec<Span>) -> Option<Self>;
        parse(&str) -> Result<Self, schedule::BadSchedule>;
        spans(&Self) -> &[Span];
        turn(&Self, Timestamp) -> Turn;
        end(&Self) -> Timestamp;
    }
    TlsTally {
        sessions(&Self) -> u64;
        fail(&mut Self, &str, Timestamp, &str);
        merge(&mut Self, &Self);
    }
    auth_results::Judgement { new(auth_results::Verdict, String) -> Self; }
    auth_results::Verdict { name(Self) -> &'static str; }
    dkim::Algorithm { name(Self) -> &'static str; }
    dkim::BodyHash { of(dkim::Canon, &[u8]) -> Self; }
    dkim::Canon { name(Self) -> &'static str; }
    dkim::Draft { sign(Self, &dkim::Key) -> Result<String, dkim::Unsignable>; }
    dkim::Key {
        generate(dkim::Algorithm, u32) -> Option<Self>;
        from_pkcs8(&[u8]) -> Result<Self, dkim::Refused>;
        to_pkcs8(&Self) -> Option<Vec<u8>>;
        new(&rustls_pki_types::PrivateKeyDer<'_>) -> Result<Self, dkim::Refused>;
        algorithm(&Self) -> dkim::Algorithm;
        bits(&Self) -> usize;
        public(&Self) -> Option<Vec<u8>>;
    }
    dkim::Signature {
        covers(&Self, &str) -> bool;
        algorithm(&Self) -> Option<dkim::Algorithm>;
        record_name(&Self) -> Option<String>;
    }
    headers::Headers<'static> {
        parse(&[u8]) -> Self;
        within(&[u8], usize) -> Option<Self>;
        first(&[u8], &str) -> Option<String>;
        body_offset(&Self) -> usize;
        section(&Self) -> &[u8];
        is_complete(&Self) -> bool;
        fields(&Self) -> dyn DoubleEndedIterator<Item = (&[u8], usize)>;
        get(&Self, &str) -> Option<String>;
        text(&Self, &str) -> Option<&[u8]>;
        all(&Self, &str) -> dyn Iterator<Item = String>;
        values(&Self, &[String]) -> Vec<(String, String)>;
        count(&Self, &str) -> usize;
        without(&Self, &[&str]) -> Vec<u8>;
    }
    report::Action { word(Self) -> &'static str; }
    report::Complaint { field(&Self, &str) -> String; }
    report::Original { values(&Self, &[String]) -> Vec<(String, String)>; }
    report::Words<'static> {
        of(&[u8]) -> Self;
        as_str(&Self) -> &str;
        report(&Self, report::About, &str, &[(&str, String)]) -> report::Reading;
    }
    spf::Answer { without(Option<String>) -> Self; }
    spf::Check {
        begin(spf::Facts, u32) -> (Self, spf::Step);
        answer(&mut Self, spf::Answer) -> spf::Step;
    }
    spf::Facts { new(IpAddr, &str, &smtp::address::ReversePath) -> Self; }
    trace::Protocol { keyword(Self) -> &'static str; }
}

implementations! {
    [Clone, Debug] for dkim::Draft, dkim::Signature, dsn::Notice<'static>, dsn::Reported<'static>,
        headers::Headers<'static>, trace::ReceivedFacts<'static>;
    [Clone, Debug, Default] for TlsLately;
    [Clone, Debug, Default, Eq] for Counts, DkimWishes, ReportFacts, TlsFailures, TlsTally,
        report::Complaint, report::Original;
    [Clone, Debug, Eq] for Envelope, KeyText, Origin, Outcome, Recipient, Record, Schedule, TlsInfo,
        auth_results::Finding, report::DeliveryReport, report::Reading, report::Reported,
        spf::Answer, spf::Facts, spf::Question, spf::Step;
    [Clone, Debug, Eq, From<auth_results::Verdict>] for auth_results::Judgement;
    [Copy, Debug] for dkim::Terms<'static>;
    [Copy, Debug, Default] for dsn::Wording<'static>;
    [Copy, Debug, Default, Eq] for BodyType, Notify;
    [Copy, Debug, Default, Eq, std::iter::Sum, std::ops::AddAssign] for Outcomes;
    [Copy, Debug, Default, Hash, Ord] for RequireTls;
    [Copy, Debug, Default, PartialEq] for Attempts;
    [Copy, Debug, Display, Eq, Hash] for Status;
    [Copy, Debug, Eq] for Ret, Span, Turn, auth_results::Verdict, dkim::BodyHash, dsn::Kind,
        report::About, report::Action, trace::Protocol;
    [Copy, Debug, Eq, Hash] for Class, dkim::Algorithm, dkim::Canon;
    [Copy, Debug, Hash, Ord] for RecordType;
    [Copy, Eq, std::error::Error] for dkim::Refused, dkim::Unsignable, schedule::BadSchedule;
    [Debug] for dkim::Key, spf::Check;
}

implement! {
    impl spf::Ask {
        async fn ask(&mut self, _: spf::Question) -> spf::Answer;
    }
}

/// An argument for `spf::judge`.
struct NoAnswers;

impl spf::Ask for NoAnswers {
    async fn ask(&mut self, _: spf::Question) -> spf::Answer {
        any()
    }
}
