//! Lookups through another node: its resolvers, its MTA-STS policies and its default address.
//!
//! A call that fails is a temporary error or [`StsAnswer::unknown`], never a denial.

pub mod server;
mod wire;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_dns::dnssec::{DnssecError, Signed, SignedHost, Validate};
use convoy_dns::tlsa::Tlsa;
use convoy_dns::{DnsError, Family, Mx, Resolve, party};
use convoy_outbound::nodes::{DefaultSource, Lookups};
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_proto::machine::{DefaultSourceRequest, LookupKind, LookupReply, LookupRequest};
use convoy_state::api::Peers;
use convoy_tls::mta_sts::{StsAnswer, StsPolicies};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use self::wire::Wire;

/// How long a node may take to accept a call. If it freezes later, the keep-alive of the connection
/// ends the call.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an accepted lookup may take. An MTA-STS policy takes longest: a query and a minute.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(90);
const REPLY_MAX_BYTES: usize = 1 << 20;

/// The lookups of `node`. They may be used on any thread.
#[must_use]
pub fn lookups(peers: Arc<dyn Peers>, runtime: Handle, node: NodeId) -> Lookups {
    let plain = Remote { peers, runtime, node, validates: false };
    let validator = Arc::new(Remote { validates: true, ..plain.clone() });
    let plain = Arc::new(plain);
    Lookups { resolver: plain.clone(), validator, sts_policies: plain }
}

/// How `node` would connect to `host`, or `None` if it does not answer.
pub async fn default_source(
    peers: Arc<dyn Peers>,
    runtime: Handle,
    node: NodeId,
    host: SocketAddr,
) -> Option<DefaultSource> {
    let call = async move {
        let mut client = ProbeClient::new(peers.bulk(node)?);
        let request = DefaultSourceRequest { host: host.to_string() };
        within(peers.call_timeout(ACCEPT_TIMEOUT), client.default_source(request)).await
    };
    let reply = run_on(&runtime, Box::pin(call)).await.ok()?.into_inner();
    let address = reply.address.map(|text| text.parse::<IpAddr>()).transpose().ok()?;
    Some(DefaultSource { address, host_name: reply.host_name })
}

/// Runs a call on the runtime that owns the connections. Dropping the future cancels the call.
async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    call: BoxFuture<'static, Result<T, String>>,
) -> Result<T, String> {
    let mut task = JoinSet::new();
    task.spawn_on(call, runtime);
    task.join_next().await.and_then(Result::ok).ok_or("this node stops")?
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, String> {
    let result = timeout(limit, call).await.map_err(|_| "timed out")?;
    result.map_err(|status| format!("{:?}: {}", status.code(), status.message()))
}

async fn call_lookup(
    peers: Arc<dyn Peers>,
    node: NodeId,
    request: LookupRequest,
) -> Result<LookupReply, String> {
    // Many slow or cancelled lookups must not disturb the connection that Raft uses.
    let mut client = ProbeClient::new(peers.bulk(node)?).max_decoding_message_size(REPLY_MAX_BYTES);
    let accepted = within(peers.call_timeout(ACCEPT_TIMEOUT), client.lookup(request)).await?;
    let mut replies = accepted.into_inner();
    let reply = within(LOOKUP_TIMEOUT, replies.message()).await?;
    // A stream that is dropped before its end would be reset.
    let _end = within(ACCEPT_TIMEOUT, replies.message()).await;
    reply.ok_or_else(|| "no reply".to_owned())
}

#[derive(Clone)]
struct Remote {
    peers: Arc<dyn Peers>,
    runtime: Handle,
    node: NodeId,
    validates: bool,
}

impl Remote {
    fn ask<T: Wire + 'static>(&self, kind: LookupKind, name: String) -> BoxFuture<'_, T> {
        Box::pin(async move {
            let (tenant, validates) = (party::tenant(), self.validates);
            let request = LookupRequest { kind: kind.into(), name, validates, tenant };
            let call = Box::pin(call_lookup(Arc::clone(&self.peers), self.node, request));
            let reply = run_on(&self.runtime, call).await;
            T::decode(reply.unwrap_or_else(|error| {
                wire::failure(format!("cannot look up through {}: {error}", self.node))
            }))
        })
    }
}

impl Resolve for Remote {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        self.ask(LookupKind::Mx, domain)
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        self.ask(LookupKind::Addresses, host)
    }

    fn addresses_in(
        &self,
        host: String,
        family: Family,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        self.ask(if family == Family::V6 { LookupKind::Aaaa } else { LookupKind::A }, host)
    }

    fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        self.ask(LookupKind::Ptr, address.to_string())
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        self.ask(LookupKind::Txt, name)
    }

    fn fetch_search_names(&self, host: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        self.ask(LookupKind::SearchNames, host)
    }

    /// Only the other node has a cache.
    fn clear_cache(&self) {}
}

impl Validate for Remote {
    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, DnssecError>> {
        self.ask(LookupKind::SignedMx, domain)
    }

    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, DnssecError>> {
        self.ask(if ipv6 { LookupKind::SignedAaaa } else { LookupKind::SignedA }, host)
    }

    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, DnssecError>> {
        self.ask(LookupKind::SignedTlsa, owner)
    }
}

impl StsPolicies for Remote {
    fn policy_for<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, StsAnswer> {
        self.ask(LookupKind::StsPolicy, domain.to_owned())
    }
}

#[cfg(test)]
mod tests;
