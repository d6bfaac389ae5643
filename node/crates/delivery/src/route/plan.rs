//! Route planning: selects the hosts that a queue's mail goes to and the source addresses that it
//! is sent from.

use std::net::IpAddr;

use convoy_config::settings::{BounceUponNoMx, RouteHost, RouteTarget, SourceHost};
use convoy_config::{Config, DomainSettings};
use convoy_dns::Resolve;
use convoy_dns::mx_route::{self, AwaitedLookups, Hop, Route, RouteError, RouteOrigin, Target};
use convoy_outbound::egress::{Egress, is_in_service};

/// The maximum number of smart hosts that the reason for a deferral lists.
const CAUSES_MAX: usize = 3;

/// Why a queue has no route.
#[derive(Debug)]
pub(crate) struct NoRoute {
    /// Always temporary if the configuration names the next hop.
    pub(crate) error: RouteError,
    /// Whether a lookup failed, as opposed to finding no records.
    pub(crate) is_unanswered: bool,
    /// Whether the next hop has addresses, but only of the family that the virtual MTA lacks.
    pub(crate) lacks_family: bool,
}

/// The source addresses of a virtual MTA, or `None` if it does not exist. An empty list lets the
/// system choose.
pub(crate) fn sources<'a>(config: &'a Config, vmta: &str) -> Option<&'a [SourceHost]> {
    config.vmtas.contains_key(vmta).then(|| config.source_hosts(vmta))
}

/// Whether a virtual MTA can send now, from this node or another. One without source addresses
/// always can. So can one that uses proxies: if they are all down, its mail waits for them and does
/// not fail over to other virtual MTAs.
pub(crate) fn can_send(config: &Config, vmta: &str, egress: &dyn Egress) -> bool {
    let lives = |source: &SourceHost| source.way.is_some() || is_in_service(egress, source.address);
    sources(config, vmta).is_some_and(|sources| sources.is_empty() || sources.iter().any(lives))
}

/// The sources with the same address family as `to`.
pub(crate) fn of_family(sources: &[SourceHost], to: IpAddr) -> Vec<&SourceHost> {
    sources.iter().filter(|source| source.address.is_ipv4() == to.is_ipv4()).collect()
}

/// The name for EHLO.
pub(crate) fn helo(config: &Config, vmta: &str, source: Option<&SourceHost>) -> String {
    let of_source = source.and_then(|source| source.host_name.as_ref());
    let of_vmta = || config.vmtas.get(vmta).and_then(|vmta| vmta.host_name.as_ref());
    of_source.or_else(of_vmta).unwrap_or(&config.server.host_name).clone()
}

/// What the configuration uses `domain` as, if it names the domain as a next hop.
fn configured_role(config: &Config, domain: &str) -> Option<&'static str> {
    if config.is_queue_target(domain) {
        Some("queue-to target")
    } else {
        config.names_relay_domain(domain).then_some("relay domain")
    }
}

/// Whether the operator chose the next hop. Its DNS records then say nothing about any recipient,
/// and must not bounce mail.
pub(crate) fn is_configured(config: &Config, settings: &DomainSettings, domain: &str) -> bool {
    !settings.smtp_hosts.is_empty() || configured_role(config, domain).is_some()
}

/// The hosts to try, in order: those in `smtp-hosts`, or else the domain's MX hosts.
pub(crate) async fn plan(
    resolver: &dyn Resolve,
    config: &Config,
    settings: &DomainSettings,
    domain: &str,
    sources: &[SourceHost],
    wait: AwaitedLookups<'_>,
) -> Result<Route, NoRoute> {
    let needs_mx = settings.bounce_upon_no_mx == BounceUponNoMx::Always
        && !is_configured(config, settings, domain);
    let sender = RouteOrigin { needs_mx, ..sender(config, sources) };
    let seed = rand::random();
    let port = settings.default_smtp_port;
    if settings.smtp_hosts.is_empty() {
        let route = mx_route::route_by_mx(resolver, domain, port, &sender, seed, wait).await;
        let route = route.map_err(|error| {
            let is_unanswered = matches!(error, RouteError::Temporary(_));
            let error = match configured_role(config, domain) {
                Some(role) => RouteError::Temporary(cause(&format!("{role} {domain}"), &error)),
                None => error,
            };
            NoRoute { error, is_unanswered, lacks_family: false }
        });
        return reachable(route?, sources);
    }
    let hop =
        |host: &RouteHost| Hop { target: target(&host.target), port: host.port.unwrap_or(port) };
    let levels: Vec<Vec<Hop>> =
        settings.smtp_hosts.iter().map(|level| level.iter().map(hop).collect()).collect();
    let route = mx_route::route_by_hosts(resolver, &levels, &sender, seed, wait).await;
    reachable(route.map_err(|failures| no_smart_host(&failures))?, sources)
}

/// Fails unless a candidate can be reached. One that is given as an address of the missing family
/// is reached from the machine's default address, unless that would bypass a proxy.
fn reachable(route: Route, sources: &[SourceHost]) -> Result<Route, NoRoute> {
    let is_direct = sources.iter().all(|source| source.way.is_none());
    if route
        .candidates
        .iter()
        .any(|to| is_direct || !of_family(sources, to.address.ip()).is_empty())
    {
        return Ok(route);
    }
    let family = if sources.iter().any(|it| it.address.is_ipv4()) { "IPv6" } else { "IPv4" };
    let is_unanswered = route.failure.is_some();
    let text = route.failure.unwrap_or_else(|| {
        format!(
            "the virtual MTA has no {family} source address, and the next hop has only {family}"
        )
    });
    Err(NoRoute { error: RouteError::Temporary(text), is_unanswered, lacks_family: true })
}

fn no_smart_host(failures: &[(Target, RouteError)]) -> NoRoute {
    let describe = |(target, error): &(Target, RouteError)| match target {
        Target::Address(address) => cause(&format!("smart host {address}"), error),
        Target::Host(host) => cause(&format!("smart host {host}"), error),
        Target::Mx(domain) => cause(&format!("smart host lookup-mx:{domain}"), error),
    };
    let causes: Vec<String> = failures.iter().take(CAUSES_MAX).map(describe).collect();
    NoRoute {
        error: RouteError::Temporary(causes.join("; ")),
        is_unanswered: failures.iter().any(|(_, error)| matches!(error, RouteError::Temporary(_))),
        lacks_family: false,
    }
}

/// Says why a configured next hop has no route. The text avoids phrases such as "no such domain",
/// which bounce patterns take to be about the recipient's domain.
fn cause(hop: &str, error: &RouteError) -> String {
    match error {
        RouteError::NoSuchDomain => format!("{hop} is not in the DNS"),
        RouteError::NullMx => format!("{hop} has an MX record that names no host (RFC 7505)"),
        RouteError::NoMx => format!("{hop} has no address in the DNS"),
        RouteError::Loop => format!("{hop} leads back to this server"),
        RouteError::Temporary(why) => format!("{hop}: {why}"),
    }
}

fn target(target: &RouteTarget) -> Target {
    match target {
        RouteTarget::Address(address) => Target::Address(*address),
        RouteTarget::Host(host) => Target::Host(host.clone()),
        RouteTarget::Mx(domain) => Target::Mx(domain.clone()),
    }
}

fn sender(config: &Config, sources: &[SourceHost]) -> RouteOrigin {
    let mut names = config.server.local_names.clone();
    names.push(config.server.host_name.clone());
    let sockets = config.listeners.iter().map(|listener| listener.address).collect();
    let any = sources.is_empty();
    RouteOrigin {
        names,
        sockets,
        ipv4: any || sources.iter().any(|source| source.address.is_ipv4()),
        ipv6: any || sources.iter().any(|source| source.address.is_ipv6()),
        needs_mx: false,
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::DEFAULT_VMTA;
    use convoy_dns::DnsError;

    use super::*;
    use crate::testing::FakeResolver;

    const CONFIG: &str = "host-name mta.example\n\
        <virtual-mta v>\n smtp-source-host 192.0.2.1 one.example\n\
        smtp-source-host 192.0.2.2 two.example\n smtp-source-host 2001:db8::1 six.example\n\
        </virtual-mta>\n<virtual-mta w>\n host-name w.example\n</virtual-mta>\n";

    #[test]
    fn sources_are_filtered_by_address_family_and_keep_their_names() {
        let config = Config::from_text(CONFIG).unwrap();
        let sources = sources(&config, "v").unwrap();
        let names = |to: &str| {
            let fitting = of_family(sources, to.parse().unwrap());
            fitting.into_iter().map(|source| helo(&config, "v", Some(source))).collect::<Vec<_>>()
        };
        assert_eq!(names("198.51.100.1"), ["one.example", "two.example"]);
        assert_eq!(names("2001:db8::2"), ["six.example"]);
    }

    #[test]
    fn the_ehlo_name_comes_from_the_most_specific_setting() {
        let config = Config::from_text(CONFIG).unwrap();
        assert_eq!(helo(&config, "w", None), "w.example");
        assert_eq!(helo(&config, DEFAULT_VMTA, None), "mta.example");
        assert_eq!(sources(&config, "w").map(<[_]>::len), Some(0));
        assert!(sources(&config, "gone").is_none());
    }

    #[tokio::test]
    async fn the_implicit_mx_is_tried_unless_bounce_upon_no_mx_is_set() {
        let domain = "d.example".to_owned();
        let table = FakeResolver {
            mx: [(domain.clone(), Err(DnsError::NoRecords))].into(),
            hosts: [(domain.clone(), vec![[192, 0, 2, 1].into()])].into(),
            ..FakeResolver::default()
        };
        for (lines, is_tried) in [
            ("bounce-upon-no-mx no", true),
            ("bounce-upon-no-mx 30m", true),
            ("bounce-upon-no-mx yes", false),
            ("bounce-upon-no-mx yes\n smtp-hosts d.example", true),
        ] {
            let text = format!("host-name mta.example\n<domain *>\n {lines}\n</domain>\n");
            let config = Config::from_text(&text).unwrap();
            let settings = config.queue(&domain, DEFAULT_VMTA);
            let planned =
                plan(&table, &config, &settings, &domain, &[], AwaitedLookups::ForAll).await;
            assert_eq!(planned.is_ok(), is_tried, "{lines}");
        }
    }
}
