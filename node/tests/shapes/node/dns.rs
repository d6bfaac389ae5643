//! The released items of `convoy_node::dns`.

use convoy_node::dns::*;

use crate::shapes::prelude::*;

structs! {
    Mx { preference: u16, host: String }
    route::Candidate { host: String, address: SocketAddr, preference: u16, domain: Option<String> }
    route::Hop { target: route::Target, port: u16 }
    route::Sender {
        names: Vec<String>, sockets: Vec<SocketAddr>, ipv4: bool, ipv6: bool, needs_mx: bool,
    }
    tlsa::NotTlsa {}
    tlsa::Tlsa { usage: u8, selector: u8, matching: u8, data: Vec<u8> }
    validate::Canonical { name: String, first: validate::Security }
    validate::Signed<u32> { records: Vec<u32>, security: validate::Security }
    validate::SignedHost {
        addresses: validate::Signed<IpAddr>, canonical: Option<validate::Canonical>,
    }
}

open_structs! {
    exchangers::Silence { reason: String }
}

enums! {
    DnsError { NoSuchDomain, NoRecords, Temporary(String) }
    Family { V4, V6 }
    hickory::AnchorsError {
        Read { path: PathBuf, source: io::Error }, Content { path: PathBuf, fault: String },
    }
    hickory::ResolverError { NoNameServers(String), Setup(String), Anchors(hickory::AnchorsError) }
    route::RouteError { NoSuchDomain, NullMx, NoMx, Loop, Temporary(String) }
    route::Target { Address(IpAddr), Host(String), Mx(String) }
    validate::Security { Insecure, Secure }
    validate::Unanswered { Bogus, Failed(String) }
}

aliases! {
    exchangers::Answer = Result<Arc<[Mx]>, exchangers::Silence>;
}

constants! {
    exchangers::FRESH: Duration;
    tlsa::DATA_MAX_BYTES: usize;
    tlsa::NotTlsa: tlsa::NotTlsa;
    tlsa::RECORDS_MAX: usize;
}

functions! {
    exchangers::routed_by(&config::Config, &str, &str) -> String;
    forget::forget(&dyn Resolve, &str) -> dyn Future<Output = ()>;
    hickory::anchors(&Path)
        -> Result<hickory_resolver::proto::dnssec::TrustAnchors, hickory::AnchorsError>;
    precache::keep(Arc<ArcSwap<config::Config>>, Arc<dyn Resolve>) -> dyn Future<Output = ()>;
    route::literal(&str) -> Option<IpAddr>;
    route::plan(&dyn Resolve, &str, u16, &route::Sender, u64)
        -> dyn Future<Output = Result<Vec<route::Candidate>, route::RouteError>>;
    route::plan_hosts(&dyn Resolve, &[Vec<route::Hop>], &route::Sender, u64)
        -> dyn Future<Output = Result<Vec<route::Candidate>, route::RouteError>>;
}

methods! {
    DnsError { temporary(Self) -> Option<String>; }
    Family {
        of_ipv6(bool) -> Self;
        of(&IpAddr) -> Self;
    }
    exchangers::Exchangers {
        new(Arc<dyn Resolve>) -> (Arc<Self>, _);
        queue_domain(&Self, &config::Config, &str, &str) -> String;
        is_settled(&Self, &config::Config, &str, &str) -> bool;
        home(&Self, &config::Config, &str, &str) -> dyn Future<Output = Result<String, String>>;
        rollup(&Self, &config::Config, &str, &str)
            -> dyn Future<Output = Result<Option<String>, String>>;
        of(&Self, &str) -> dyn Future<Output = Result<Arc<[Mx]>, String>>;
        answer(&Self, &str) -> dyn Future<Output = Result<Arc<[Mx]>, exchangers::Silence>>;
        clear(&Self);
        forget(&Self, &str);
        cached_or_request(&Self, &str) -> Option<Arc<[Mx]>>;
    }
    hickory::SystemResolver {
        validating(&[SocketAddr], Option<u16>, Option<&Path>)
            -> Result<Self, hickory::ResolverError>;
        new(&[SocketAddr], Option<u16>) -> Result<Self, hickory::ResolverError>;
        without_hosts_file(Self) -> Self;
    }
}

implementations! {
    [Clone, Debug] for exchangers::Silence, route::Sender;
    [Clone, Debug, Display, FromStr, Hash, Ord] for tlsa::Tlsa;
    [Clone, Debug, Eq] for route::Candidate, route::Hop, route::Target, validate::Canonical,
        validate::Signed<u32>, validate::SignedHost;
    [Clone, Debug, Ord] for Mx;
    [Clone, Eq, From<DnsError>, std::error::Error] for route::RouteError;
    [Clone, Eq, std::error::Error] for DnsError, validate::Unanswered;
    [Copy, Debug, Display, Hash, Ord] for validate::Security;
    [Copy, Debug, Eq] for Family;
    [Copy, Eq, std::error::Error] for tlsa::NotTlsa;
    [Debug, Resolve, validate::Validate] for hickory::SystemResolver;
    [std::error::Error] for hickory::AnchorsError, hickory::ResolverError;
}

implement! {
    impl Resolve {
        fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>>;
        fn addresses(&self, _: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>;
        fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn clear_cache(&self);
    } provided {
        fn addresses_in(&self, _: String, _: Family)
            -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>;
        fn exchangers(&self, _: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn texts(&self, _: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn forget(&self, _: &str);
    }
}

implement! {
    impl Resolve {
        fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>>;
        fn addresses(&self, _: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>;
        fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn clear_cache(&self);
    } provided {
        fn addresses_in(&self, _: String, _: Family)
            -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>;
        fn exchangers(&self, _: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn texts(&self, _: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;
        fn forget(&self, _: &str);
    }
    impl validate::Validate {
        fn signed_mx(&self, _: String)
            -> BoxFuture<'_, Result<validate::Signed<Mx>, validate::Unanswered>>;
        fn signed_host(&self, _: String, _: bool)
            -> BoxFuture<'_, Result<validate::SignedHost, validate::Unanswered>>;
        fn signed_tlsa(&self, _: String)
            -> BoxFuture<'_, Result<validate::Signed<tlsa::Tlsa>, validate::Unanswered>>;
    }
}
