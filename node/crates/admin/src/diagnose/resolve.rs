//! The `resolve` and `trace` calls, which show what would happen, and what does happen, when a
//! queue is delivered.
//!
//! `resolve --connect` greets each host and negotiates TLS as a delivery would. It sends no mail,
//! and its results are shown but not stored.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_config::model::rollups::is_rollup;
use convoy_config::settings::{DeliveryType, RouteHost, RouteTarget};
use convoy_dns::mx_cache::routed_by;
use convoy_dns::{DnsError, Mx, Resolve, search};
use convoy_proto::admin as proto;
use convoy_proto::suggestion::mtactl;
use convoy_state::meta::queue_pattern::QueuePattern;
use futures_util::future::{BoxFuture, select_all};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::ports::{HostProbe, Ports};
use crate::queues::schedule::make_due;
use crate::queues::selection::one_queue;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Stream, refused, stream};

/// Maximum number of hosts and of addresses examined in one run.
const MAX_HOSTS: usize = 30;

/// Traces the next connection of a queue, on whichever node makes it. The queue is retried at once,
/// so that there is a connection.
pub(crate) async fn trace(
    ports: &Arc<Ports>,
    scope: Scope,
    request: proto::TraceRequest,
) -> Result<Stream<proto::TraceLine>, Status> {
    let asked = one_queue(&request.queue)?;
    let queue = ports.delivery.home(asked.clone()).await;
    let request = proto::TraceRequest { queue: queue.to_string(), ..request };
    let lines = ports.delivery.trace(queue.clone())?;
    ports.delivery.wake(queue.clone());
    if request.retry_recipients {
        let pattern = QueuePattern::parse(&request.queue).map_err(refused)?;
        let now = Timestamp::now();
        make_due(ports, &pattern, true, now, &mut std::collections::BTreeSet::new()).await?;
    }
    let (others, missing) = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.trace(request).await?.into_inner()) }
    })
    .await;
    let mut notes: Vec<String> = shared_queue_note(&asked, &queue).into_iter().collect();
    notes.extend(
        missing
            .into_iter()
            .map(|gone| format!("connections of n{} cannot be traced: {}", gone.node, gone.reason)),
    );
    let own = ReceiverStream::new(lines)
        .map(|(at, text)| Ok(proto::TraceLine { at_ms: at.as_millis(), text }));
    let mut all: Vec<BoxStream<'static, Result<proto::TraceLine, Status>>> = vec![own.boxed()];
    all.extend(others.into_iter().map(|(_, lines)| lines.boxed()));
    Ok(stream(move |items: Steps<proto::TraceLine>| async move {
        for text in notes {
            let line = proto::TraceLine { at_ms: Timestamp::now().as_millis(), text };
            if items.send(Ok(line)).await.is_err() {
                return Ok(());
            }
        }
        tokio::select! {
            () = items.closed() => Ok(()),
            done = follow_first(all, &items) => done,
        }
    }))
}

/// A note that names the shared queue, if the requested queue's mail is held there.
fn shared_queue_note(asked: &QueueName, home: &QueueName) -> Option<String> {
    (home != asked).then(|| format!("mail for {} is in the queue {home}", asked.domain))
}

/// Forwards the stream that yields a line first, and drops the others.
async fn follow_first(
    mut all: Vec<BoxStream<'static, Result<proto::TraceLine, Status>>>,
    items: &Steps<proto::TraceLine>,
) -> Result<(), Status> {
    let mut chosen = loop {
        if all.is_empty() {
            return Ok(());
        }
        let (first, at, _) = select_all(all.iter_mut().map(|lines| lines.next())).await;
        let lines = all.swap_remove(at);
        // A stream that ends or fails before its first line, because its node went down, is
        // discarded.
        if let Some(Ok(line)) = first {
            if items.send(Ok(line)).await.is_err() {
                return Ok(());
            }
            break lines;
        }
    };
    drop(all);
    while let Some(line) = chosen.next().await {
        if items.send(Ok(line?)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

type Steps<T> = mpsc::Sender<Result<T, Status>>;

/// The route to a domain, according to the settings of the queue that holds its mail.
struct Route {
    asked: QueueName,
    /// The domain whose MX hosts receive the mail.
    domain: String,
    /// The delivery type. MX records are looked up only for SMTP.
    delivery_type: DeliveryType,
    /// The `smtp-hosts` entries, by preference level. If empty, the domain's MX hosts are used.
    hosts: Vec<Vec<RouteHost>>,
    port: u16,
    /// The template for the probe of each host.
    visit: HostProbe,
}

impl Route {
    async fn of(ports: &Ports, asked: QueueName, request: &proto::ResolveRequest) -> Self {
        let queue = ports.delivery.home(asked.clone()).await;
        let config = ports.runtime.config();
        let settings = config.queue(&queue.domain, &queue.vmta);
        // In a rollup queue, each domain keeps its own MX hosts.
        let domain = routed_by(&config, &asked.domain, &asked.vmta);
        Self {
            asked,
            domain,
            delivery_type: settings.delivery_type.clone(),
            hosts: settings.smtp_hosts.clone(),
            port: settings.default_smtp_port,
            visit: HostProbe {
                queue,
                host: String::new(),
                address: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
                domain: None,
                connect: request.connect,
                use_dane: request.use_dane,
                use_mta_sts: request.use_mta_sts,
            },
        }
    }
}

/// A host to resolve and probe.
struct ProbeTarget {
    host: String,
    port: u16,
    /// The domain for which the host is an MX, if any.
    domain: Option<String>,
}

/// Streams the steps by which a domain would be reached.
pub(crate) fn resolve(
    ports: &Arc<Ports>,
    request: proto::ResolveRequest,
) -> Result<Stream<proto::ResolveStep>, Status> {
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA } else { &request.vmta };
    let asked = one_queue(&format!("{}/{vmta}", request.domain))?;
    let ports = Arc::clone(ports);
    Ok(stream(move |items| async move {
        let reporter = StepSender { items };
        let route = Route::of(&ports, asked, &request).await;
        // An error only means that the client has disconnected.
        let _told = resolve_route(&reporter, &route, &ports).await;
        Ok(())
    }))
}

/// The client has disconnected.
struct ClientGone;

/// Sends resolution steps to the client.
struct StepSender {
    items: Steps<proto::ResolveStep>,
}

impl StepSender {
    async fn send(&self, kind: proto::StepKind, text: String) -> Result<(), ClientGone> {
        let step = proto::ResolveStep { kind: kind.into(), text };
        self.items.send(Ok(step)).await.map_err(|_| ClientGone)
    }

    async fn fact(&self, text: String) -> Result<(), ClientGone> {
        self.send(proto::StepKind::Fact, text).await
    }

    async fn problem(&self, text: String) -> Result<(), ClientGone> {
        self.send(proto::StepKind::Problem, text).await
    }
}

async fn resolve_route(
    reporter: &StepSender,
    route: &Route,
    ports: &Ports,
) -> Result<(), ClientGone> {
    let dns = ports.dns.as_ref();
    if let Some(text) = shared_queue_note(&route.asked, &route.visit.queue) {
        reporter.fact(format!("{text}, whose settings apply")).await?;
    }
    if let Some(text) = not_by_smtp(&route.delivery_type) {
        reporter.fact(text).await?;
        if let DeliveryType::Http(to) = &route.delivery_type {
            let host = &to.url.host;
            addresses(reporter, host, search::service_addresses(dns, host).boxed()).await?;
            let queue = &route.visit.queue;
            reporter
                .fact(format!("the next post is shown by {}", mtactl("trace %", &[&queue])))
                .await?;
        }
        return Ok(());
    }
    let mut left = MAX_HOSTS;
    let mut targets = Vec::new();
    if route.hosts.is_empty() && is_rollup(&route.domain) {
        let text = "holds the mail of many domains, each with its own MX hosts: name one of them";
        return reporter.problem(format!("{} {text}", route.domain)).await;
    }
    if route.hosts.is_empty() {
        add_mx_hosts(reporter, route, dns, &route.domain, &mut targets).await?;
    } else {
        reporter.fact("smtp-hosts is set: the domain's MX records are not used".into()).await?;
        for host in route.hosts.iter().flatten() {
            add_route_host(reporter, route, dns, host, &mut targets).await?;
        }
    }
    let HostProbe { connect, use_dane, use_mta_sts, .. } = route.visit;
    for stop in targets {
        let lookup = match stop.domain {
            Some(_) => dns.addresses(stop.host.clone()),
            None => search::smart_host_addresses(dns, &stop.host).boxed(),
        };
        for address in addresses(reporter, &stop.host, lookup).await? {
            if left == 0 {
                return reporter
                    .fact(format!("only the first {MAX_HOSTS} addresses are checked"))
                    .await;
            }
            left -= 1;
            if connect || use_dane || use_mta_sts {
                visit(reporter, route, ports, &stop, address).await?;
            }
        }
    }
    Ok(())
}

/// Describes what happens to mail of a non-SMTP delivery type. Returns `None` for SMTP.
fn not_by_smtp(delivery_type: &DeliveryType) -> Option<String> {
    Some(match delivery_type {
        DeliveryType::Smtp => return None,
        DeliveryType::Discard { as_bounce: false } => {
            "type discard: nothing is sent, and mail counts as delivered".to_owned()
        }
        DeliveryType::Discard { as_bounce: true } => {
            "type discard: nothing is sent, and mail counts as bounced".to_owned()
        }
        DeliveryType::File { destination, .. } => format!("type file: mail goes to {destination}"),
        DeliveryType::Pipe { command } => {
            let program = command.first().map_or("a program", String::as_str);
            format!("type pipe: mail is piped to {program}")
        }
        DeliveryType::Http(to) => format!("type http-delivery: mail is posted to {}", to.url),
        DeliveryType::Aside => "nothing is sent from this queue".to_owned(),
        DeliveryType::Unavailable(name) => {
            format!("type {name} lacks a setting for this domain: its mail waits")
        }
    })
}

/// Adds the targets for one `smtp-hosts` entry.
async fn add_route_host(
    reporter: &StepSender,
    route: &Route,
    dns: &dyn Resolve,
    host: &RouteHost,
    targets: &mut Vec<ProbeTarget>,
) -> Result<(), ClientGone> {
    let port = host.port.unwrap_or(route.port);
    let mut stop = |host: String| targets.push(ProbeTarget { host, port, domain: None });
    match &host.target {
        RouteTarget::Address(address) => {
            stop(address.to_string());
            reporter.fact(format!("smtp-hosts {address}, port {port}")).await?;
        }
        RouteTarget::Host(name) => {
            stop(name.clone());
            reporter.fact(format!("smtp-hosts {name}, port {port}")).await?;
        }
        RouteTarget::Mx(domain) => {
            reporter.fact(format!("smtp-hosts lookup-mx:{domain}, port {port}")).await?;
            let before = targets.len();
            add_mx_hosts(reporter, route, dns, domain, targets).await?;
            for target in &mut targets[before..] {
                target.port = port;
            }
        }
    }
    Ok(())
}

/// Adds the domain's MX hosts in order of preference, or the domain itself if it has no MX record
/// (RFC 5321 5.1).
async fn add_mx_hosts(
    reporter: &StepSender,
    route: &Route,
    dns: &dyn Resolve,
    domain: &str,
    targets: &mut Vec<ProbeTarget>,
) -> Result<(), ClientGone> {
    match dns.mx(domain.to_owned()).await {
        Ok(mut found) => {
            found.sort();
            found.truncate(MAX_HOSTS);
            for Mx { preference, host } in found {
                if host.is_empty() {
                    reporter
                        .problem(format!("{domain} accepts no mail: null MX (RFC 7505)"))
                        .await?;
                    continue;
                }
                reporter.fact(format!("{domain} MX {preference} {host}")).await?;
                let domain = Some(domain.to_owned());
                targets.push(ProbeTarget { host, port: route.port, domain });
            }
            Ok(())
        }
        Err(DnsError::NoRecords) => {
            let (host, of) = (domain.to_owned(), Some(domain.to_owned()));
            targets.push(ProbeTarget { host, port: route.port, domain: of });
            reporter.fact(format!("{domain} has no MX record: its own address is used")).await
        }
        Err(error @ (DnsError::NoSuchDomain | DnsError::Temporary(_))) => {
            reporter.problem(format!("{domain} MX: {error}")).await
        }
    }
}

/// Reports the addresses that `lookup` finds, unless `host` is an address itself.
async fn addresses(
    reporter: &StepSender,
    host: &str,
    lookup: BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>,
) -> Result<Vec<IpAddr>, ClientGone> {
    if let Ok(literal) = host.parse() {
        return Ok(vec![literal]);
    }
    match lookup.await {
        Ok(found) => {
            for address in found.iter().take(MAX_HOSTS) {
                let kind = if address.is_ipv4() { "A" } else { "AAAA" };
                reporter.fact(format!("{host} {kind} {address}")).await?;
            }
            Ok(found)
        }
        Err(error) => {
            reporter.problem(format!("{host}: {error}")).await?;
            Ok(Vec::new())
        }
    }
}

/// Probes one address of a host, and forwards the steps to the client.
async fn visit(
    reporter: &StepSender,
    route: &Route,
    ports: &Ports,
    stop: &ProbeTarget,
    address: IpAddr,
) -> Result<(), ClientGone> {
    let visit = HostProbe {
        host: stop.host.trim_end_matches('.').to_owned(),
        address: SocketAddr::new(address, stop.port),
        domain: stop.domain.clone(),
        ..route.visit.clone()
    };
    let mut steps = ports.delivery.visit(visit);
    while let Some(step) = steps.recv().await {
        let text = step.text.chars().map(|c| if c.is_control() { '?' } else { c }).collect();
        reporter.send(step.kind(), text).await?;
    }
    Ok(())
}
