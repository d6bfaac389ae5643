//! Smart hosts that get the mail of any number of queues, each of which has its own limits.

use super::samples::{MAX_COMBINED_SECTIONS, sample_domains, sample_vmtas};
use crate::diagnostic::Diagnostics;
use crate::model::smtp_hosts::parse_smtp_hosts;
use crate::resolve::layers::View;
use crate::settings::{Config, RouteTarget};
use crate::validate::conflicts::{Verdicts, report, warning};

const ROUTE: &str = "smtp-hosts";
const CONNECTIONS: &str = "max-smtp-out";
const RATES: [&str; 2] = ["max-msg-rate", "max-connect-rate"];
const INPUTS: [&str; 6] = [ROUTE, CONNECTIONS, RATES[0], RATES[1], "queue-to", "type"];

pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics) {
    let levels = &config.rules.domains;
    if !levels.has(ROUTE) {
        return;
    }
    let general = sample_domains(levels.global.patterns_that_set(&INPUTS));
    let (mut verdicts, mut read) = (Verdicts::default(), 0);
    for (vmta, patterns) in sample_vmtas(config, &INPUTS) {
        let own = sample_domains(patterns.into_iter());
        let inherited: &[String] = if read <= MAX_COMBINED_SECTIONS { &general } else { &[] };
        for domain in own.iter().chain(inherited) {
            // Only the sections with a wildcard match a further subdomain.
            let queue = levels.view(&format!("any.{domain}"), vmta);
            read += queue.depth();
            let Some(line) = queue.last(ROUTE) else { continue };
            let Some(limit) = multiplied_limit(config, &queue, vmta) else { continue };
            verdicts.is_defeated(line, || {
                let message = format!(
                    "{limit} applies to each recipient domain, not to this relay as a whole"
                );
                let help = "write queue-to {relay} here, and move smtp-hosts, its limits and its \
                            login to <domain {relay}>";
                warning(&line.keyword, message, help)
            });
        }
    }
    report(verdicts.into_warnings(), diagnostics);
}

/// A limit that the queue's smart host sees once for each domain, with no limit on the sum.
fn multiplied_limit(config: &Config, queue: &View<'_>, vmta: &str) -> Option<&'static str> {
    if queue.text("queue-to").is_some() || queue.text("type").is_some_and(|kind| kind != "smtp") {
        return None;
    }
    let hosts = parse_smtp_hosts(&queue.text(ROUTE)?).ok()?;
    // A load test against the node's own sink is meant to have the queues of real delivery.
    let sink_port = config.server.dummy_smtp.as_ref().map(|sink| sink.address.port());
    if sink_port.is_some() && hosts.iter().flatten().all(|host| host.port == sink_port) {
        return None;
    }
    let is_unlimited = hosts.iter().flatten().any(|host| match &host.target {
        // A filter or a test sink on this machine needs no limit, unless it has been given one.
        RouteTarget::Address(ip) if ip.is_loopback() && queue.last(CONNECTIONS).is_none() => false,
        RouteTarget::Address(ip) => config.host_limits.of_address(*ip).is_none(),
        RouteTarget::Host(name) | RouteTarget::Mx(name) => {
            config.host_limits.of_name(name).is_none()
        }
    });
    let vmta = config.vmtas.get(vmta)?;
    if is_unlimited && vmta.max_smtp_out.is_none() && queue.limit(CONNECTIONS).is_some() {
        return Some(CONNECTIONS);
    }
    RATES.into_iter().find(|name| vmta.max_smtp_msg_rate.is_none() && queue.rate(name).is_some())
}
