//! The playground's simulated providers, and the routes to them.

use std::fmt::Write as _;

use anyhow::Result;

use crate::certificates::TestCa;
use crate::programs::free_port;
use crate::provider::Provider;
use crate::sink::{Sink, Tls};

/// A domain whose provider throttles every recipient.
pub(super) const BLOCKED: &str = "blocked.example";
/// A domain whose server refuses connections.
pub(super) const OFFLINE: &str = "offline.example";
/// A domain that is configured to get one message per second.
pub(super) const PACED: &str = "paced.example";

/// A recipient domain and the behaviour of its provider.
pub struct Domain {
    /// The recipient domain.
    pub name: &'static str,
    /// What its provider does.
    pub description: &'static str,
    /// The recipients per second that the provider accepts. It is offered two.
    rate: f64,
    offers_tls: bool,
    /// One recipient in five has this local part, which selects the provider's reply.
    pub(super) special_local_part: &'static str,
}

/// The domains that get the steady traffic.
pub const DOMAINS: [Domain; 4] = [
    Domain {
        name: "fast.example",
        description: "accepts everything",
        rate: 100.0,
        offers_tls: true,
        special_local_part: "user",
    },
    Domain {
        name: "throttled.example",
        description: "accepts only one recipient per second, so its mail queues up",
        rate: 1.0,
        offers_tls: true,
        special_local_part: "user",
    },
    Domain {
        name: "bouncing.example",
        description: "rejects one recipient in five as unknown",
        rate: 100.0,
        offers_tls: true,
        special_local_part: "unknown",
    },
    Domain {
        name: "legacy.example",
        description: "offers no TLS, and defers one recipient in five with a full mailbox",
        rate: 100.0,
        offers_tls: false,
        special_local_part: "full",
    },
];

/// Returns the providers' servers and the configuration that routes mail to them.
pub(super) async fn start() -> Result<(Vec<Sink>, String)> {
    let authority = TestCa::new("Convoy playground")?;
    let steady = DOMAINS.map(|domain| (domain.name, domain.rate, domain.offers_tls));
    let (mut sinks, mut ports) = (Vec::new(), vec![(OFFLINE, free_port()?)]);
    for (name, rate, offers_tls) in
        [&steady[..], &[(BLOCKED, 0.0, true), (PACED, 100.0, true)]].concat()
    {
        let tls = if offers_tls {
            Tls::Offered(authority.issue(&[name])?.server_config(None)?)
        } else {
            Tls::NotOffered
        };
        let (_, sink) = Provider::start(rate, 10, tls).await?;
        ports.push((name, sink.address.port()));
        sinks.push(sink);
    }
    let mut routes = String::new();
    for (name, port) in ports {
        let limit = if name == PACED { "    max-msg-rate 1/s\n" } else { "" };
        writeln!(routes, "\n<domain {name}>\n    smtp-hosts [127.0.0.1]:{port}\n{limit}</domain>")?;
    }
    routes
        .push_str("\n# DSNs for the sender.\n<domain shop.example>\n    type discard\n</domain>\n");
    Ok((sinks, routes))
}
