//! Stage 2, connect: takes over another queue's idle connection, or opens a TCP connection,
//! directly or through the node or proxy that has the source address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_dns::mx_route::Candidate;
use convoy_message::Status;
use convoy_proto::text_codec::NO_SOURCE;
use convoy_smtp::client::{Client, SmtpClientOptions};
use convoy_state::dependencies::{Dependencies, Target, Trouble, compared};
use convoy_tls::policy::ServerAuthentication;
use futures_util::future::OptionFuture;
use tokio::sync::watch;

use super::context::SessionContext;
use super::opening::{AttemptError, HostAttempt, HostError, NextHop, Requirements, smtp_path};
use super::send::other_node::has_other_address;
use super::sending_node::Progress;
use super::sharing;
use crate::context::SharedContext;
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::route::connection::{self, ConnectError};
use crate::route::egress::{Io, OpenTunnelError, Tunnel, TunnelRoute};
use crate::route::local_stream::LocalStream;
use crate::route::nodes::NodePath;
use crate::route::origin::Origin;
use crate::route::{plan, proxy_dial};
use crate::smtp_connection::driver::Driver;
use crate::smtp_connection::offers::Interest;
use crate::smtp_connection::raw_stream::RawStream;
use crate::smtp_connection::{Shareable, SmtpConnection};

/// Takes over another queue's idle connection to `hop`, if there is one. In either case, the
/// connection whose slot this session has received does not stay open beside it.
///
/// # Errors
///
/// Returns what the session must hold while it opens a connection for which others may wait.
pub(super) async fn reuse<'a>(
    session: &'a SessionContext,
    purpose: Requirements<'_>,
    hop: &NextHop<'_>,
    transcript: &Arc<Transcript>,
) -> Result<Box<SmtpConnection>, Option<Interest<'a>>> {
    let NextHop { candidate, tls_policy, origins, has_other_hosts } = hop;
    let origin = origins.as_ref().ok().and_then(|origins| origins.front().copied());
    let origin = origin.filter(|_| purpose.may_take_over());
    let terms = origin.and_then(|origin| sharing::terms(session, origin, candidate, tls_policy));
    let terms = terms.map(Arc::new);
    let link = match origin.zip(terms.as_ref()) {
        Some(way) => sharing::take_over(session, way, (candidate, tls_policy), transcript).await,
        None => None,
    };
    sharing::close_predecessor(session).await;
    let terms = terms.filter(|_| session.is_first);
    let mut link = link.ok_or_else(|| terms.map(|it| session.shared.offers.count_opening(it)))?;
    link.scope.has_other_hosts = *has_other_hosts;
    Ok(link)
}

/// Waits for what each call of [`open`] needs: the OAuth token, and room under the rate limits.
pub(super) async fn prepare(host: &mut HostAttempt<'_>) -> Result<(), HostError> {
    // The token precedes the connection, so that the server does not wait for the token endpoint.
    host.login.token = host.token_instead_of(None).await.map_err(|it| host.ended(it, false))?;
    host.sources.ready().await;
    Ok(())
}

/// Connects from the first usable origin. Origins that fail are not tried again.
pub(super) async fn open(host: &mut HostAttempt<'_>) -> Result<Driver, HostError> {
    loop {
        match connect_from(host).await {
            Ok(driver) => return Ok(driver),
            Err(DialError::Server(reason)) => {
                let reason = format!("{reason} ({})", host.candidate.address);
                let failure = QueueFailure::deferred(Status(4, 4, 1), reason);
                host.count_failure((*failure.verdict).clone());
                return Err(host.ended(failure, false));
            }
            Err(DialError::CutOff(reason)) => {
                host.session.memory(|it| it.cut_off_at = Some(monotonic()));
                host.count_failure(*QueueFailure::deferred(Status(4, 4, 1), &reason).verdict);
                host.transcript.write(LineKind::Connection, &reason);
                host.sources.node_failed(reason).await.map_err(HostError::NoSource)?;
                host.sources.ready().await;
            }
            Err(DialError::Origin(reason)) => {
                host.transcript.write(LineKind::Connection, &reason);
                host.sources.origin_failed(reason, false).await.map_err(HostError::NoSource)?;
                host.sources.ready().await;
            }
        }
    }
}

async fn connect_from(host: &mut HostAttempt<'_>) -> Result<Driver, DialError> {
    let (origin, chosen) = (host.sources.origin(), host.sources.address());
    let HostAttempt { session, candidate, sender, transcript, .. } = host;
    let mut helo = plan::helo(&session.config, &session.queue.vmta, origin.source);
    // The name must match the PTR record of the other node's address.
    if let Some(name) = sender.host_name.get()
        && helo == session.config.server.host_name
    {
        helo.clone_from(name);
    }
    let (name, address) = (&candidate.host, candidate.address);
    let any = if address.is_ipv4() { "0.0.0.0" } else { "::" };
    let from = chosen.map_or_else(|| any.to_owned(), |local| local.to_string());
    let by = origin.via_suffix();
    let text = format!("connecting from {helo} ({from}{by}) to {name} ({})", address.ip());
    transcript.write(LineKind::Connection, &text);
    host.path = smtp_path();
    host.local = None;
    host.proof = ServerAuthentication::Clear;
    host.success = None;
    host.silent_since = Some(monotonic());
    host.observed.connecting();
    host.path.destination_ip = address.ip().to_string();
    host.path.source_ip = from;
    sender.connecting(origin, address);
    let dialing = dial_or_compare(session, (origin, chosen), sender.path(), candidate);
    let Dialed { wire, local, leaving } = Box::pin(dialing).await?;
    sender.set_progress(Progress::Connected);
    host.leaving = leaving;
    if let Some(local) = local {
        host.path.source_ip = local.ip().to_string();
        transcript.write(LineKind::Connection, &format!("connected from {local}{by}"));
    }
    let mut profile = SmtpClientOptions::of(&session.settings, helo);
    profile.keeps_dialogue = transcript.wants_commands();
    host.local = local.map(|local| local.ip()).or(chosen);
    let matcher = host.session.reply_matcher(host.local, address, &host.mta());
    // Every refusal while the connection is opened is counted, even if the client goes on.
    profile.keeps_replies = true;
    let mut client = Client::new(profile, monotonic());
    if host.skips_ehlo {
        client.skip_ehlo();
    }
    let mut driver = Driver::new(client, wire, Arc::clone(host.transcript));
    driver.matcher = matcher;
    Ok(driver)
}

/// Why the connection could not be opened.
enum DialError {
    /// The server cannot be reached.
    Server(String),
    /// The source address is unusable, or its node or proxy is down. Another origin may work.
    Origin(String),
    /// The node that has the source address cannot reach the server, but another node can.
    CutOff(String),
}

/// A newly opened connection.
struct Dialed {
    wire: RawStream,
    /// The connection's local address, if this node knows it.
    local: Option<SocketAddr>,
    leaving: Option<watch::Receiver<bool>>,
}

/// Like [`dial`]. Mail that is bound to the addresses of one node cannot be tried from another, so
/// a witness tells whether to wait for the server or for that node.
async fn dial_or_compare(
    session: &SessionContext,
    (origin, source): (Origin<'_>, Option<IpAddr>),
    path: NodePath,
    candidate: &Candidate,
) -> Result<Dialed, DialError> {
    let address = candidate.address;
    let dependencies = session.shared.routing.dependencies().filter(|_| origin.proxy().is_none());
    let witnesses =
        dependencies.filter(|_| path.source.is_some() && !has_other_address(session, path));
    let trouble = Trouble { node: origin.node, ..Trouble::with(Target::Host(address)) };
    let error_of = |dialed: &Result<Dialed, DialError>| match dialed {
        Err(DialError::Server(reason)) => Some(reason.clone()),
        Ok(_) | Err(DialError::Origin(_) | DialError::CutOff(_)) => None,
    };
    let has_recovered =
        || witnesses.is_some_and(|it| it.has_recovered(origin.node, &trouble.target));
    let mut is_repeated = false;
    loop {
        let dialing = dial(session, origin, source, address);
        let recovery = OptionFuture::from(dependencies.map(Dependencies::recovery));
        tokio::select! {
            biased;
            dialed = compared(witnesses, trouble.clone(), dialing, error_of) => match dialed {
                Ok(Err(DialError::Server(_))) if !is_repeated && has_recovered() => {
                    is_repeated = true;
                }
                Ok(dialed) => return dialed,
                Err(_) => break,
            },
            // TCP would repeat the SYN of an attempt from before the recovery too late.
            Some(()) = recovery => {}
        }
    }
    session.observe(candidate.domain.as_deref(), path, true);
    session.count_unopened(Some(path), &format!("{address} answers only other nodes"), (1, true));
    let source = source.map(|source| source.to_string()).unwrap_or_default();
    Err(DialError::CutOff(format!(
        "the node with the source address {source} cannot reach {address}, although another node \
         can"
    )))
}

/// Connects to `address`, directly or through the node or proxy that has the source address.
async fn dial(
    session: &SessionContext,
    origin: Origin<'_>,
    source: Option<IpAddr>,
    address: SocketAddr,
) -> Result<Dialed, DialError> {
    let timeout = session.settings.connect_timeout;
    if let (Some(source), Some(way)) = (source, origin.proxy()) {
        let source = SocketAddr::new(source, way.port);
        let SharedContext { routing, runtime, config, .. } = &*session.shared;
        let connected =
            proxy_dial::connect(routing, runtime, config, way, source, address, timeout).await;
        let stream = connected.map_err(DialError::Origin)?;
        return Ok(Dialed { wire: RawStream::Direct(stream), local: None, leaving: None });
    }
    let Some(node) = origin.node else {
        return dial_directly(session, source, address).await;
    };
    let any =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = origin.address().unwrap_or(any);
    let route = TunnelRoute { source, destination: address, timeout };
    match session.shared.routing.egress.connect(node, route).await {
        Ok(Tunnel { local, stream, leaving }) => Ok(Dialed {
            wire: interruptible(session, stream, Some(node), address),
            local: Some(local),
            leaving: Some(leaving),
        }),
        Err(OpenTunnelError::Server(reason)) => Err(DialError::Server(reason)),
        Err(OpenTunnelError::Node(reason)) => {
            Err(DialError::Origin(format!("{NO_SOURCE} {source} on {node}: {reason}")))
        }
    }
}

/// Connects from this node. The system chooses the source address unless one is given.
async fn dial_directly(
    session: &SessionContext,
    source: Option<IpAddr>,
    address: SocketAddr,
) -> Result<Dialed, DialError> {
    let (egress, timeout) = (&session.shared.routing.egress, session.settings.connect_timeout);
    let mut used = source.and_then(|source| egress.use_connection(source, address));
    let connected = match source.zip(used.as_mut()) {
        Some(from) => connection::connect_using(address, from, timeout).await,
        None => connection::connect(address, source, timeout).await,
    };
    let stream = connected.map_err(|error| match error {
        ConnectError::Source(reason) if source.is_some_and(|source| egress.missing(source)) => {
            DialError::Origin(reason)
        }
        ConnectError::Source(reason) | ConnectError::Server(reason) => DialError::Server(reason),
    })?;
    let local = stream.local_addr().ok();
    let Some(mut used) = used.or_else(|| egress.use_connection(local?.ip(), address)) else {
        return Ok(Dialed { wire: RawStream::Direct(stream), local, leaving: None });
    };
    if let Some(local) = local {
        egress.note_open(&mut used, local, address);
    }
    let leaving = Some(used.usage.watch());
    let stream = Box::new(LocalStream { stream, address: used });
    Ok(Dialed { wire: interruptible(session, stream, None, address), local, leaving })
}

/// Wraps a connection to `server` that `node`, or else this node, has made.
fn interruptible(
    session: &SessionContext,
    stream: Box<dyn Io>,
    node: Option<NodeId>,
    server: SocketAddr,
) -> RawStream {
    let trouble = Trouble { node, ..Trouble::with(Target::Host(server)) };
    RawStream::interruptible(stream, session.shared.routing.dependencies.get().cloned(), trouble)
}

/// Resolves when the floating address of a connection that is being opened starts to move. The move
/// should not wait for a slow greeting.
pub(super) fn leaving(host: &HostAttempt<'_>) -> impl Future<Output = AttemptError> + use<> {
    let floats = |source: IpAddr| host.session.shared.routing.egress.fails_over(source);
    let leaving = host.leaving.clone().filter(|_| host.sources.address().is_some_and(floats));
    async move {
        if let Some(mut leaving) = leaving
            && leaving.wait_for(|leaving| *leaving).await.is_ok()
        {
            return AttemptError::Interrupted("the source address is leaving its node".to_owned());
        }
        std::future::pending().await
    }
}

/// Sets up the next connection to the same host after `error`: in plaintext, with HELO, or from
/// another source address. Fails if the host is not to be tried again.
pub(super) async fn prepare_retry(
    host: &mut HostAttempt<'_>,
    error: AttemptError,
) -> Result<(), HostError> {
    match error {
        AttemptError::Failed(failure) => {
            // If a reply pattern disabled this source address, the host may accept another one.
            let should_retry = failure.kind == FailureKind::Retry
                && host.session.is_disabled(host.local)
                && host.sources.next(String::new(), true).await.is_ok();
            if !should_retry {
                return Err(host.ended(failure, false));
            }
            host.record_failure(&host.with_host_name(failure));
        }
        AttemptError::DomainPolicy(failure) => return Err(host.ended(failure, true)),
        AttemptError::Interrupted(reason) => {
            host.sources.origin_failed(reason, true).await.map_err(HostError::NoSource)?;
        }
        AttemptError::RetryInPlaintext(_) if host.in_clear.is_some() => {
            let reason = "TLS failed, and so did going on without";
            return Err(host.ended(QueueFailure::deferred(Status(4, 7, 5), reason), false));
        }
        AttemptError::RetryInPlaintext(why) => host.in_clear = Some(why),
        AttemptError::RetryWithHelo => host.skips_ehlo = true,
        // Retry; the next handshake with this host omits what may have failed.
        AttemptError::HandshakeAgain => {}
        // Retry with the next mechanism or a new token.
        AttemptError::LoginAgain => {}
    }
    Ok(())
}

/// Records what a new connection was opened for, and what it may be used for.
pub(super) fn with_scope(
    mut link: SmtpConnection,
    mut host: HostAttempt<'_>,
    purpose: Requirements<'_>,
) -> SmtpConnection {
    host.sources.keep_slots();
    link.scope.preference = purpose.preference;
    link.scope.has_other_hosts = host.has_other_hosts;
    link.scope.is_failover = !purpose.tried.is_empty();
    link.scope.shareable = shareable(host, &link).filter(|_| purpose.is_ordinary());
    link
}

/// What other queues must know to take over `link`, or `None` if they may not.
fn shareable(host: HostAttempt<'_>, link: &SmtpConnection) -> Option<Shareable> {
    let origin = host.sources.origin();
    let terms = sharing::terms(host.session, origin, &host.candidate, &host.tls_policy)?;
    Shareable::new(link, terms, host.tls_result)
}
