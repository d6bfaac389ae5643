//! Checks that each source address reaches a mail server, and learns which address that server
//! sees. The probe says EHLO and QUIT, and sends no mail.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::id::QueueName;
use convoy_config::settings::{DeliveryType, SourceHost};
use convoy_dns::mx_cache::routed_by;
use convoy_proto::admin::{DoctorFinding, DoctorStatus, ResolveStep, StepKind};
use convoy_proto::suggestion::mtactl;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

use super::call::Call;
use super::findings::Check;
use crate::diagnose::preflight::sources::is_public;
use crate::ports::{HostProbe, NextHop, SourcePlace};
use crate::text_codec::probe_problem;

/// Maximum number of sources that a node checks.
const SOURCES_MAX: usize = 64;
/// The search for addresses that no node has ends when it has found this many.
const MISSING_MAX: usize = 1000;
/// Number of sources that are probed concurrently.
const CONCURRENT_PROBES: usize = 16;
/// Maximum number of hosts that are tried per source and address family.
const HOSTS_MAX: usize = 2;
/// The time for finding the hosts.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(5);
/// A host that had less time than this to reply is not judged.
const MIN_REPLY_TIME: Duration = Duration::from_secs(4);

/// An origin of connections, as it is configured.
struct Origin {
    vmta: String,
    /// `None` if the system chooses the address.
    address: Option<IpAddr>,
    helo: String,
    is_relayed: bool,
}

/// An origin, as far as the probe shows how receivers see it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// Receivers see this address.
    Known { helo: String, address: IpAddr },
    /// The address is translated or not known. `local` is the connection's address on this node.
    Unknown { helo: String, local: Option<IpAddr> },
    /// Receivers see a smart host.
    Relayed,
}

/// What a host has said.
#[derive(Debug, Default)]
struct Replies {
    greeting: Option<String>,
    /// The client's address, if the reply to EHLO names it.
    echo: Option<IpAddr>,
    /// With whether the source address is its cause.
    problem: Option<(String, bool)>,
}

/// Probes from all sources of this node.
pub(super) async fn check(call: &Call<'_>) -> (Vec<Source>, Vec<DoctorFinding>) {
    let (mut origins, mut findings) = origins(call);
    if origins.len() > SOURCES_MAX {
        let detail = format!("only the first {SOURCES_MAX} sources were checked");
        findings.push(Check::Port25.not_checked(detail, "check the others with --vmta"));
        origins.truncate(SOURCES_MAX);
    }
    let probes: Vec<_> = origins.iter().map(|origin| check_origin(call, origin)).collect();
    let checked: Vec<_> = stream::iter(probes).buffered(CONCURRENT_PROBES).collect().await;
    let (sources, found): (Vec<_>, Vec<_>) = checked.into_iter().flatten().unzip();
    findings.extend(found);
    (sources.into_iter().flatten().collect(), findings)
}

/// The distinct origins on this node, up to a few more than are checked, and a finding for each
/// address that no node has.
fn origins(
    Call { ports, config, vmtas, probed, .. }: &Call<'_>,
) -> (Vec<Origin>, Vec<DoctorFinding>) {
    let (mut origins, mut findings, mut known) = (Vec::new(), Vec::new(), HashSet::new());
    let place = |host: &SourceHost| match host.way {
        None => ports.delivery.locate(host.address),
        Some(_) => SourcePlace::Here,
    };
    for vmta in vmtas.iter().filter_map(|name| config.vmtas.get(name)) {
        // Resolving the settings of thousands of virtual MTAs would take seconds.
        let matters = |host| match place(host) {
            SourcePlace::Here => origins.len() <= SOURCES_MAX,
            SourcePlace::Nowhere => findings.len() < MISSING_MAX,
            SourcePlace::OtherNode => false,
        };
        let is_default = vmta.source_hosts.is_empty() && origins.len() <= SOURCES_MAX;
        if !is_default && !vmta.source_hosts.iter().any(matters) {
            continue;
        }
        let settings = config.queue(&routed_by(config, &probed[0], &vmta.name), &vmta.name);
        // The mail of such a queue leaves through another virtual MTA.
        if settings.reroute_to.as_ref().is_some_and(|to| config.vmtas.contains_key(to))
            && settings.reroute_to.as_ref() != Some(&vmta.name)
            && vmtas.len() > 1
        {
            continue;
        }
        let hosts = vmta.source_hosts.iter().map(Some);
        for host in hosts.chain(vmta.source_hosts.is_empty().then_some(None)) {
            let name = host.and_then(|host| host.host_name.as_ref()).or(vmta.host_name.as_ref());
            let helo = name.unwrap_or(&config.server.host_name).to_ascii_lowercase();
            let address = host.map(|host| host.address);
            let route = format!("{:?} {}", settings.smtp_hosts, settings.default_smtp_port);
            let is_smtp = settings.delivery_type == DeliveryType::Smtp;
            if !known.insert((address, helo.clone(), route, is_smtp)) {
                continue;
            }
            let (vmta, is_relayed) = (vmta.name.clone(), !settings.smtp_hosts.is_empty());
            match (host.map_or(SourcePlace::Here, place), address) {
                (SourcePlace::Here, _) => origins.push(Origin { vmta, address, helo, is_relayed }),
                (SourcePlace::Nowhere, Some(address)) => findings.push(Check::Port25.error(
                    format!("the source address {address} exists on no node that is up"),
                    ADD_ADDRESS,
                )),
                (SourcePlace::OtherNode | SourcePlace::Nowhere, _) => {}
            }
        }
    }
    (origins, findings)
}

const ADD_ADDRESS: &str = "add the address to a network interface, or correct smtp-source-host; \
                           behind NAT, that directive takes the private address";

/// One result for each address family in which the origin has a route.
async fn check_origin(call: &Call<'_>, origin: &Origin) -> Vec<(Option<Source>, DoctorFinding)> {
    let hops = match next_hops(call, origin).await {
        Ok(hops) => hops,
        Err(finding) => return vec![(Some(origin.source(origin.address, None, None)), *finding)],
    };
    let (v4, v6): (Vec<_>, Vec<_>) = hops.iter().partition(|(_, hop)| hop.address.is_ipv4());
    let probes = [v4, v6].map(|hops| probe_family(call, origin, hops));
    let mut results: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
    // Delivery falls back to the family that works. Receivers never see the other one.
    if results.iter().any(|(is_reached, ..)| *is_reached) {
        for (_, source, finding) in results.iter_mut().filter(|(is_reached, ..)| !is_reached) {
            finding.set_status(finding.status().min(DoctorStatus::Warning));
            *source = None;
        }
    }
    results.into_iter().map(|(_, source, finding)| (source, finding)).collect()
}

/// The hosts to which the system has a route, each with its queue. Those of the probed domains
/// alternate.
async fn next_hops(
    call: &Call<'_>,
    origin: &Origin,
) -> Result<Vec<(QueueName, NextHop)>, Box<DoctorFinding>> {
    let deadline = call.probe_deadline.min(Instant::now() + ROUTE_TIMEOUT);
    let lookups = call.probed.iter().map(|domain| route(call, origin, domain, deadline));
    let (mut hops, mut reasons) = (Vec::new(), Vec::new());
    for (domain, found) in call.probed.iter().zip(join_all(lookups).await) {
        let queue = queue_of(call, origin, domain);
        match found {
            Ok(found) => hops.extend(ranked(found).map(|(n, hop)| (n, queue.clone(), hop))),
            Err(why) => reasons.push(format!("{domain}: {why}")),
        }
    }
    hops.sort_by_key(|(rank, ..)| *rank);
    let (has_hosts, mut known) = (!hops.is_empty(), HashSet::new());
    hops.retain(|(_, _, hop)| hop.local.is_some() && known.insert(hop.address));
    if !hops.is_empty() {
        return Ok(hops.into_iter().map(|(_, queue, hop)| (queue, hop)).collect());
    }
    Err(Box::new(if has_hosts {
        let detail = format!("the system has no route to the hosts for {}", call.probed[0]);
        Check::Port25.error(detail, "check the network interfaces and the default route")
    } else {
        let detail = format!("there is no host to connect to: {}", reasons.join("; "));
        let fix = "check the node's name servers and smtp-hosts, or name a recipient domain with \
                   --probe";
        Check::Port25.not_checked(detail, fix)
    }))
}

/// The queue whose route the mail for a domain takes, which `queue-to` may change.
fn queue_of(call: &Call<'_>, origin: &Origin, domain: &str) -> QueueName {
    QueueName { domain: routed_by(&call.config, domain, &origin.vmta), vmta: origin.vmta.clone() }
}

async fn route(
    call: &Call<'_>,
    origin: &Origin,
    domain: &str,
    deadline: Instant,
) -> Result<Vec<NextHop>, String> {
    let queue = queue_of(call, origin, domain);
    if call.config.queue(&queue.domain, &queue.vmta).delivery_type != DeliveryType::Smtp {
        return Err(format!("{} does not send that mail by SMTP", origin.vmta));
    }
    let found = timeout_at(deadline, call.ports.delivery.next_hops(&queue, origin.address)).await;
    found.unwrap_or_else(|_| Err("the time for DNS lookups ran out".to_owned()))
}

/// Numbers the hosts within their address family.
fn ranked(hops: Vec<NextHop>) -> impl Iterator<Item = (usize, NextHop)> {
    let mut counts = [0; 2];
    hops.into_iter().map(move |hop| {
        let count = &mut counts[usize::from(hop.address.is_ipv6())];
        *count += 1;
        (*count, hop)
    })
}

/// Tries hosts until one works. Returns the best result, and whether that host has greeted.
async fn probe_family(
    call: &Call<'_>,
    origin: &Origin,
    mut hops: Vec<&(QueueName, NextHop)>,
) -> Option<(bool, Option<Source>, DoctorFinding)> {
    hops.truncate(HOSTS_MAX);
    let mut results = Vec::new();
    for (n, (queue, hop)) in hops.iter().enumerate() {
        let left = call.probe_deadline.saturating_duration_since(Instant::now());
        let time = left.div_f32((hops.len() - n) as f32).max(MIN_REPLY_TIME.min(left));
        let replies = converse(call, origin, (queue, hop), Instant::now() + time).await;
        let finding = judge(origin, (queue, hop), &replies, time);
        let source = origin.source(hop.local, Some(hop.address.ip()), replies.echo);
        let is_ok = finding.status() == DoctorStatus::Ok;
        results.push((replies.greeting.is_some(), Some(source), finding));
        if is_ok {
            break;
        }
    }
    results.into_iter().min_by_key(|(is_reached, _, finding)| {
        (finding.status() == DoctorStatus::NotChecked, !is_reached, finding.status)
    })
}

async fn converse(
    call: &Call<'_>,
    origin: &Origin,
    (queue, hop): (&QueueName, &NextHop),
    deadline: Instant,
) -> Replies {
    let probe = HostProbe {
        queue: queue.clone(),
        host: hop.host.clone(),
        address: hop.address,
        domain: None,
        connect: true,
        use_dane: false,
        use_mta_sts: false,
    };
    let mut steps = call.ports.delivery.visit_from(probe, origin.address);
    let mut replies = Replies::default();
    while let Ok(Some(step)) = timeout_at(deadline, steps.recv()).await {
        replies.add(step, hop);
    }
    replies
}

impl Replies {
    fn add(&mut self, step: ResolveStep, hop: &NextHop) {
        match step.kind() {
            StepKind::Received if self.greeting.is_none() => self.greeting = Some(step.text),
            StepKind::Received => self.echo = self.echo.or_else(|| echoed_address(&step.text)),
            StepKind::Problem => {
                self.problem.get_or_insert_with(|| probe_problem(&step, hop.address));
            }
            StepKind::Unspecified | StepKind::Fact | StepKind::Sent => {}
        }
    }
}

/// The public address in a reply such as `250-mx.example Hello [192.0.2.1]`.
fn echoed_address(line: &str) -> Option<IpAddr> {
    // A server may also give its own name as an address literal, in the first word.
    let (_, rest) = line.strip_prefix("250")?.get(1..)?.split_once(' ')?;
    let literal = rest.rsplit_once('[')?.1.split_once(']')?.0;
    let address: IpAddr = literal.trim_start_matches("IPv6:").parse().ok()?;
    Some(address.to_canonical()).filter(|address| is_public(*address))
}

impl Origin {
    /// How receivers see a connection from `local` to `server`, whose reply had `echo`.
    fn source(
        &self,
        local: Option<IpAddr>,
        server: Option<IpAddr>,
        echo: Option<IpAddr>,
    ) -> Source {
        let helo = self.helo.clone();
        // There is no NAT on the way to a server in a private network.
        let is_direct =
            |local: &IpAddr| is_public(*local) || server.is_some_and(|to| !is_public(to));
        match echo.or(local.filter(is_direct)) {
            _ if self.is_relayed => Source::Relayed,
            Some(address) => Source::Known { helo, address },
            None => Source::Unknown { helo, local },
        }
    }
}

/// `time` is how long the host had to reply.
fn judge(
    origin: &Origin,
    (queue, hop): (&QueueName, &NextHop),
    Replies { greeting, problem, .. }: &Replies,
    time: Duration,
) -> DoctorFinding {
    let kind = if origin.is_relayed { "the smart host " } else { "" };
    let from = hop.local.map(|local| format!(" from {local}")).unwrap_or_default();
    let host = format!("{kind}{} ({})", hop.host, hop.address);
    let details =
        format!("`{}` shows the whole session", mtactl("resolve '%' --connect", &[&queue]));
    let refusal = format!("look up the reply in the receiver's postmaster pages; {details}");
    let (why, is_of_source) = match (greeting, problem) {
        (Some(greeting), _) if !greeting.starts_with('2') => {
            let status =
                if greeting.starts_with('4') { DoctorStatus::Warning } else { DoctorStatus::Error };
            let detail = format!("{host} refuses connections{from}: {greeting}");
            return Check::Port25.finding(status, detail, refusal);
        }
        (Some(_), None) => return Check::Port25.ok(format!("{host} greets connections{from}")),
        (Some(_), Some((problem, _))) => {
            let detail = format!("{host} greets connections{from}, but then: {problem}");
            return Check::Port25.warning(detail, details);
        }
        (None, Some(problem)) => problem.clone(),
        (None, None) if time < MIN_REPLY_TIME => {
            let detail = format!("the time ran out before {host} replied{from}");
            return Check::Port25.not_checked(detail, "check fewer sources at once, with --vmta");
        }
        (None, None) => (format!("no reply within {} s", time.as_secs()), false),
    };
    let port = hop.address.port();
    let fix = if is_of_source {
        ADD_ADDRESS.to_owned()
    } else if origin.is_relayed {
        format!("check smtp-hosts, and allow outbound port {port} in the firewall; {details}")
    } else {
        format!(
            "allow outbound port {port} in the firewall, and ask the hosting provider to unblock \
             it; or send through a smart host (smtp-hosts)"
        )
    };
    Check::Port25.error(format!("{host} cannot be reached{from}: {why}"), fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin() -> Origin {
        Origin { vmta: "v".into(), address: None, helo: "mx.example".into(), is_relayed: false }
    }

    #[test]
    fn the_reply_to_ehlo_reveals_the_address_behind_nat() {
        for (line, expected) in [
            ("250-mx.google.com at your service, [192.0.2.1]", Some("192.0.2.1")),
            ("250 mx.example Hello a.example [IPv6:2001:db8::1], welcome", Some("2001:db8::1")),
            ("250-mx.example Hello [10.0.0.1]", None),
            ("250-[192.0.2.9] ready", None),
            ("550 blocked [192.0.2.1]", None),
            ("250é [", None),
        ] {
            assert_eq!(echoed_address(line), expected.map(|text| text.parse().unwrap()), "{line}");
        }
    }

    #[test]
    fn a_private_address_is_seen_only_by_a_private_server() {
        let ip = |text: &str| text.parse::<IpAddr>().ok();
        for (local, server, echo, seen) in [
            ("192.0.2.1", "198.51.100.1", "", "192.0.2.1"),
            ("10.0.0.1", "198.51.100.1", "192.0.2.7", "192.0.2.7"),
            ("10.0.0.1", "10.0.0.2", "", "10.0.0.1"),
            ("10.0.0.1", "198.51.100.1", "", ""),
            ("10.0.0.1", "", "", ""),
        ] {
            let helo = origin().helo;
            let expected = match ip(seen) {
                Some(address) => Source::Known { helo, address },
                None => Source::Unknown { helo, local: ip(local) },
            };
            assert_eq!(origin().source(ip(local), ip(server), ip(echo)), expected);
        }
    }

    #[test]
    fn only_a_positive_greeting_is_ok() {
        use DoctorStatus::{Error, NotChecked, Ok, Warning};
        let queue = QueueName { domain: "a.example".into(), vmta: "v".into() };
        let hop = NextHop { host: "mx".into(), address: ([192, 0, 2, 1], 25).into(), local: None };
        for (greeting, problem, seconds, status, fix) in [
            (Some("220 hello"), None, 6, Ok, ""),
            (Some("220 hello"), Some("550 no PTR"), 6, Warning, "mtactl resolve"),
            (Some("421 later"), Some("421 later"), 6, Warning, "postmaster pages"),
            (Some("554 listed"), Some("554 listed"), 6, Error, "postmaster pages"),
            (None, Some("cannot send from 192.0.2.2"), 6, Error, "smtp-source-host"),
            (None, None, 6, Error, "unblock"),
            (None, None, 1, NotChecked, "--vmta"),
        ] {
            let step = |text| ResolveStep { text: format!("{}: {text}", hop.address), kind: 0 };
            let problem = problem.map(|text: &str| probe_problem(&step(text), hop.address));
            let replies = Replies { greeting: greeting.map(str::to_owned), problem, echo: None };
            let found = judge(&origin(), (&queue, &hop), &replies, Duration::from_secs(seconds));
            assert!(found.status() == status && found.fix.contains(fix), "{found:?}");
        }
    }
}
