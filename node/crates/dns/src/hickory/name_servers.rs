//! Failover between name servers: a query goes to the next server when one fails, refuses, is slow
//! (RFC 1034 5.3.3) or denies names that exist.

mod denials;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::RecordType;
use tokio::time::timeout;

use self::denials::{Credibility, KnownDomains};
use super::wire;

/// How long a server has to respond before the next one is queried as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// The maximum number of servers that one query waits for at a time. Each takes one of the file
/// descriptors that a lookup has leased.
const IN_FLIGHT_MAX: usize = 4;

/// The configured name servers.
pub(super) struct NameServers {
    addresses: Vec<SocketAddr>,
    /// For each server, whether its denials can be believed.
    credibility: Vec<Credibility>,
    known: KnownDomains,
    /// The time that each server has to respond.
    timeout: Duration,
    /// The index of the server that gave the last usable response. It is queried first.
    preferred: AtomicUsize,
}

impl NameServers {
    pub(super) fn new(addresses: Vec<SocketAddr>, timeout: Duration) -> Self {
        let credibility = addresses.iter().map(|_| Credibility::default()).collect();
        let (known, preferred) = Default::default();
        Self { addresses, credibility, known, timeout, preferred }
    }

    /// Returns the first response that has records or denies their existence. If there is none, a
    /// server's response code is reported in preference to a network error.
    pub(super) async fn ask(&self, query: &Message) -> Result<Message, NetError> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.addresses.len());
        let mut unasked = (first..count).chain(0..first);
        let (mut asked, mut failure) = (FuturesUnordered::new(), NetError::NoConnections);
        loop {
            if asked.len() < IN_FLIGHT_MAX {
                asked.extend(unasked.next().map(|server| self.ask_one(server, query)));
            }
            match timeout(HEAD_START, asked.next()).await {
                Ok(Some(Ok(response))) => return Ok(response),
                Ok(Some(Err(error))) if !matches!(failure, NetError::Dns(_)) => failure = error,
                Ok(Some(Err(_))) | Err(_) => {}
                Ok(None) => return Err(failure),
            }
        }
    }

    async fn ask_one(&self, server: usize, query: &Message) -> Result<Message, NetError> {
        let (address, credibility) = (self.addresses[server], &self.credibility[server]);
        let was_distrusted = credibility.is_lost();
        let mut response = self.exchange(address, query).await?;
        if let Some(question) = query.queries.first() {
            let kind = question.query_type();
            if response.answers.is_empty() && self.known.needs_check(kind, credibility.is_lost()) {
                if !credibility.check(address, &self.known).await {
                    let text = format!("name server {address} denies names that exist");
                    return Err(NetError::from(text));
                }
                // The server may have recovered only after its denial.
                if was_distrusted {
                    response = self.exchange(address, query).await?;
                }
            }
            self.known.note(question, &response);
        }
        self.preferred.store(server, Ordering::Relaxed);
        Ok(response)
    }

    async fn exchange(&self, address: SocketAddr, query: &Message) -> Result<Message, NetError> {
        let exchanged = timeout(self.timeout, wire::exchange(address, query)).await;
        let response = exchanged.unwrap_or(Err(NetError::Timeout))?;
        if wire::is_failure(&response) {
            return Err(NetError::Dns(NetDnsError::ResponseCode(response.metadata.response_code)));
        }
        if is_lame(&response) {
            return Err(NetError::from(format!("{address} does not offer recursion")));
        }
        Ok(response)
    }
}

/// Whether an empty response comes from a server that neither has the zone nor resolves names. It
/// is a referral, and does not say that the records are missing.
fn is_lame(response: &Message) -> bool {
    let flags = &response.metadata;
    flags.response_code == ResponseCode::NoError
        && !flags.authoritative
        && !flags.recursion_available
        && response.answers.is_empty()
        && response.authorities.iter().all(|record| record.record_type() != RecordType::SOA)
}
