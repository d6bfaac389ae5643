//! The part of a resolver that depends on the system's files, and is replaced when they change.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::serial::Mutex;
use futures_util::future::{BoxFuture, Shared};
use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::{Hosts, Resolver, system_conf};

use super::name_servers::NameServers;
use super::negative_cache::{CACHE_ENTRIES, NEGATIVE_TTL_MAX, NegativeCache};
use super::unsigned_zones::UnsignedZones;
use super::upstream::Upstream;
use super::validating::{Anchors, AnchorsError};
use crate::search::SearchList;

const FILES: [&str; 2] = ["/etc/hosts", RESOLV_CONF];
/// The maximum TTL of positive responses.
const POSITIVE_TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The timeout of one try and the number of retries. Both are the defaults of resolv.conf(5).
const TRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRIES: usize = 2;

/// Why a resolver cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ResolverError {
    /// Neither the configuration nor the system names a server.
    #[error("no name servers: none configured, and /etc/resolv.conf gives none: {0}")]
    NoNameServers(String),
    /// Hickory rejected the settings.
    #[error("the resolver cannot be set up: {0}")]
    Setup(String),
    /// The file of trust anchors cannot be used.
    #[error(transparent)]
    Anchors(#[from] AnchorsError),
}

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The port of the name servers in resolv.conf.
const DNS_PORT: u16 = 53;

/// The name servers in resolv.conf.
#[must_use]
pub fn system_name_servers() -> Vec<SocketAddr> {
    let servers = system(std::fs::read(RESOLV_CONF)).map(|(config, _)| config.name_servers);
    servers.iter().flatten().map(|server| SocketAddr::new(server.ip, DNS_PORT)).collect()
}

/// A lookup in flight, which any number of callers can wait for.
pub(super) type SharedLookup = Shared<BoxFuture<'static, Result<Lookup, NetError>>>;

/// Parses the system's name servers and timeouts from resolv.conf. Hickory gets no search list.
pub(super) fn system(
    file: io::Result<Vec<u8>>,
) -> Result<(ResolverConfig, ResolverOpts), ResolverError> {
    let (config, options) = file
        .map_err(NetError::from)
        .and_then(system_conf::parse_resolv_conf)
        .map_err(|error| ResolverError::NoNameServers(error.to_string()))?;
    Ok((ResolverConfig::from_name_servers(config.name_servers), options))
}

/// What a [`State`] is built from.
#[derive(Clone, Default)]
pub(super) struct Settings {
    name_servers: Vec<SocketAddr>,
    udp_bytes: Option<u16>,
    pub(super) anchors: Option<Anchors>,
    /// The contents of [`FILES`].
    files: [Vec<u8>; 2],
}

impl Settings {
    pub(super) fn read(
        servers: &[SocketAddr],
        udp_bytes: Option<u16>,
        anchors: Option<Anchors>,
    ) -> Self {
        let files = FILES.map(|path| std::fs::read(path).unwrap_or_default());
        Self { name_servers: servers.to_vec(), udp_bytes, anchors, files }
    }

    /// Takes over the files that have changed and can be used, and warns of those that cannot.
    pub(super) fn reload(&mut self) -> (Option<State>, Vec<String>) {
        let (mut state, mut warnings) = (None, Vec::new());
        for (index, path) in FILES.into_iter().enumerate() {
            let (old, mut new) = (&self.files[index], self.clone());
            let built = match std::fs::read(path) {
                Ok(text) if text == *old => continue,
                Ok(text) => {
                    new.files[index] = text;
                    new.build().map_err(|error| error.to_string())
                }
                Err(error) if error.kind() == ErrorKind::NotFound && old.is_empty() => continue,
                Err(error) => Err(error.to_string()),
            };
            match built {
                Ok(built) => (*self, state) = (new, Some(built)),
                Err(why) => {
                    warnings.push(format!("cannot use {path}, its old contents stay: {why}"))
                }
            }
        }
        (state, warnings)
    }

    pub(super) fn build(&self) -> Result<State, ResolverError> {
        // A comment in another encoding must not make the whole file unusable.
        let [hosts_file, resolv_conf] = self.files.each_ref().map(|it| String::from_utf8_lossy(it));
        let (servers, mut options) = if self.name_servers.is_empty() {
            let (config, options) = system(Ok(resolv_conf.as_bytes().to_vec()))?;
            let servers = config.name_servers.iter();
            (servers.map(|server| SocketAddr::new(server.ip, DNS_PORT)).collect(), options)
        } else {
            let mut options = ResolverOpts::default();
            options.timeout = TRY_TIMEOUT;
            options.attempts = RETRIES;
            (self.name_servers.clone(), options)
        };
        options.cache_size = CACHE_ENTRIES;
        options.negative_max_ttl = Some(NEGATIVE_TTL_MAX);
        options.positive_max_ttl = Some(POSITIVE_TTL_MAX);
        if let Some(bytes) = self.udp_bytes {
            options.edns0 = true;
            options.edns_payload_len = bytes;
        }
        let mut hosts = Hosts::default();
        hosts
            .read_hosts_conf(hosts_file.as_bytes())
            .map_err(|error| ResolverError::Setup(error.to_string()))?;
        let state = State::new(servers, options, self.anchors.clone())?.with_hosts(Arc::new(hosts));
        Ok(State { search: Arc::new(SearchList::parse(&resolv_conf)), ..state })
    }
}

/// Hickory's resolver, with the caches and tables that belong to it.
#[derive(Clone)]
pub(super) struct State {
    pub(super) resolver: Resolver<Upstream>,
    /// Present if the resolver validates DNSSEC.
    pub(super) unsigned: Option<Arc<UnsignedZones>>,
    pub(super) denials: Arc<NegativeCache>,
    pub(super) in_flight: Arc<Mutex<HashMap<(Name, RecordType), SharedLookup>>>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) search: Arc<SearchList>,
}

impl State {
    pub(super) fn new(
        servers: Vec<SocketAddr>,
        options: ResolverOpts,
        anchors: Option<Anchors>,
    ) -> Result<Self, ResolverError> {
        let (keys, owners) = anchors.map(|anchors| (anchors.keys, anchors.owners)).unzip();
        let unsigned = owners.map(|owners| Arc::new(UnsignedZones::new(owners)));
        let upstream = Upstream::new(NameServers::new(servers, options.timeout), unsigned.clone());
        let mut builder =
            Resolver::builder_with_config(Upstream::config(), upstream).with_options(options);
        if let Some(keys) = keys {
            builder = builder.with_trust_anchor(Arc::new(keys));
        }
        let resolver = builder.build().map_err(|error| ResolverError::Setup(error.to_string()))?;
        let (denials, in_flight, hosts, search) = Default::default();
        Ok(Self { resolver, unsigned, denials, in_flight, hosts, search })
    }

    pub(super) fn with_hosts(mut self, hosts: Arc<Hosts>) -> Self {
        self.resolver.set_hosts(Arc::clone(&hosts));
        Self { hosts, ..self }
    }
}
