//! The services on which the nodes depend, and the faults that take one of them from a node.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::*;
use crate::client::submit;
use crate::dns::{self, Entry, Failure, Failures};
use crate::middlebox::configuration::short_timeouts;
use crate::middlebox::fault::{Layer, Misbehaviour, Stage};
use crate::milter::Milter;
use crate::network::Loss;
use crate::receiver::Middlebox;
use crate::simulation::control::{self, Packets, Segments};

/// The last part of the first receiver's address.
const FIRST_SERVER: u8 = 240;
/// The last part of the first address that the dead domains point to. No machine has it.
const FIRST_UNUSED: u8 = 230;
/// The MX host of each receiver.
const HOSTS: [&str; 5] =
    ["mx0.example", "mx1.example", "mx2.example", "mx3.example", "mx4.example"];
/// The receivers that have only an IPv6 address.
const IPV6_RECEIVERS: [u8; 2] = [2, 3];
/// The domains of [`FaultKind::DeadDomains`]: lookups fail for the first, and the hosts of the
/// others do not exist.
const DEAD_ZONES: [&str; 4] =
    ["*.dead0.example", "*.dead1.example", "*.dead2.example", "*.dead3.example"];
const DOMAINS_PER_DEAD_ZONE: usize = 5;

/// The name server, the content filter and the receivers' addresses.
pub(super) struct Services {
    receivers: Vec<IpAddr>,
    resolver: Failures,
    filter: Milter,
}

impl Services {
    /// Starts the services, and configures the nodes to use them.
    pub(super) async fn start(spec: &mut RunSpec, scenario: &Scenario) -> Result<Self> {
        let network = spec.topology.network()?;
        network.grow(scenario.nodes - 1)?;
        network.enable_ipv6()?;
        let mut zone = HashMap::from([mail::dkim_record(), (DEAD_ZONES[0], Entry::Broken)]);
        for (name, n) in DEAD_ZONES[1..].iter().zip(0..) {
            zone.insert(*name, Entry::from(network.on(FIRST_UNUSED + n)));
        }
        let mut receivers = Vec::new();
        for ((domain, host), n) in mail::DOMAINS.into_iter().zip(HOSTS).zip(0..) {
            // The floating source address is an IPv4 address.
            let is_ipv6 = IPV6_RECEIVERS.contains(&n) && scenario.floating != Floating::Both;
            let last = FIRST_SERVER + n;
            let address = if is_ipv6 { network.on_ipv6(last) } else { network.on(last) };
            network.add_server(address)?;
            zone.extend([(domain, Entry::Mx(vec![(10, host)])), (host, Entry::from(address))]);
            receivers.push(address);
        }
        let (host, resolver) = (network.host(), Failures::default());
        let name_server = dns::serve_with_failures(host, zone, resolver.clone()).await?;
        let filter = Milter::start(host).await?;
        spec.mx_addresses.clone_from(&receivers);
        mail::retry_slowly(&mut spec.targets, scenario);
        // The MX hosts have private addresses.
        spec.extra_config += &format!(
            "name-server {name_server}\nrestrict-tenant-delivery no\n\
             <content-filter scan>\n milter {}\n timeout 5s\n</content-filter>\n\
             <source {host}>\n content-filters scan\n</source>\n",
            filter.address
        );
        if scenario.has_middlebox() {
            spec.extra_config += &format!("<domain *>\n{}</domain>\n", short_timeouts());
        }
        Ok(Self { receivers, resolver, filter })
    }

    /// Makes the name server and the filter reply to every node again.
    pub(super) fn restore(&self) {
        self.resolver.clear();
        self.filter.release();
    }
}

impl Engine<'_> {
    /// Injects a fault that concerns the [`Services`].
    pub(super) fn break_service(&mut self, kind: FaultKind, node: u8) -> Result<()> {
        let services = self.services.context("the scenario has no services")?;
        let all = self.test_run.cluster.all();
        let network = self.test_run.cluster.topology.network()?;
        let mut receivers = services.receivers.iter().copied();
        match kind {
            FaultKind::Uplink(loss) => {
                receivers.try_for_each(|to| network.lose_path(node, to, loss))?;
            }
            FaultKind::NoFamily(family) => receivers
                .filter(|to| Family::of(*to) == family)
                .try_for_each(|to| network.lose_path(node, to, Loss::Dropped))?,
            FaultKind::ProviderDown => {
                // After dropped packets, TCP could rightly wait for a minute beyond the fault.
                let to = services.receivers[FIRST_RECEIVER];
                all.into_iter().try_for_each(|from| network.lose_path(from, to, Loss::Reset))?;
            }
            FaultKind::Resolver(failure) => services.resolver.set(network.address(node), failure),
            FaultKind::FilterDown => network.refuse(node, services.filter.address)?,
            FaultKind::FilterHangs => services.filter.hang(network.address(node)),
            _ => bail!("{kind:?} is no fault of a service"),
        }
        if is_simulated() {
            // To a message in transfer, a lost path is the same as a middlebox that drops packets.
            let lost = middlebox_of(node, Stage::AnyPacket, Misbehaviour::Drop);
            let receivers = self.test_run.receivers.iter();
            receivers
                .filter(|it| kind.cuts_node_off_from(Family::of(it.address.ip())))
                .for_each(|it| it.note_hits(&lost));
        }
        Ok(())
    }

    /// Puts a middlebox between a node and the name server or the receivers.
    pub(super) fn add_middlebox(&self, node: u8, stage: Stage, fault: Misbehaviour) -> Result<()> {
        ensure!(is_simulated(), "a middlebox needs a simulation");
        let services = self.services.context("the scenario has no services")?;
        match stage.layer() {
            Layer::Dns => {
                let client = self.test_run.cluster.topology.address(node);
                services.resolver.set(client, Failure::Middlebox(stage, fault));
            }
            Layer::Tcp => {
                services.receivers.iter().try_for_each(|to| filter(node, *to, stage, fault))?;
            }
            Layer::Tls | Layer::Smtp => {}
        }
        // The receivers apply the faults of TLS and SMTP, and note which data a fault hits.
        let middlebox = middlebox_of(node, stage, fault);
        self.test_run.receivers.iter().for_each(|it| it.set_middlebox(Some(middlebox.clone())));
        Ok(())
    }

    pub(super) fn remove_middlebox(&self) -> Result<()> {
        self.services.into_iter().for_each(Services::restore);
        self.test_run.receivers.iter().for_each(|it| it.set_middlebox(None));
        control::heal()
    }

    /// Changes the sealing key file that a node's configuration names, and reloads the node.
    pub(super) async fn change_sealing_key(&self, node: u8, from: &str, to: &str) -> Result<()> {
        let cluster = &self.test_run.cluster;
        let path = cluster.member(node).directory.join("config");
        std::fs::write(&path, std::fs::read_to_string(&path)?.replace(from, to))?;
        let reload = async || cluster.mtactl(node, &["--local", "reload"]).await.ok();
        eventually("the reload", reload).await.map(drop)
    }

    pub(super) async fn queue_for_dead_domains(&self, node: u8) -> Result<()> {
        let to: Vec<_> = dead_domains().map(|domain| format!("ann@{domain}")).collect();
        let to: Vec<_> = to.iter().map(String::as_str).collect();
        submit(self.test_run.cluster.member(node).smtp, &to, "Subject: x\n\nhello").await.map(drop)
    }

    /// Deletes that mail, which would otherwise hide lost mail in the count of queued recipients.
    pub(super) async fn delete_dead_domains(&self) -> Result<()> {
        for domain in dead_domains() {
            self.test_run
                .cluster
                .mtactl_any(&["delete", "--queue", &format!("{domain}/*")])
                .await?;
        }
        Ok(())
    }
}

/// A middlebox that applies `fault` at `stage` to the sessions from a node's addresses.
fn middlebox_of(node: u8, stage: Stage, fault: Misbehaviour) -> Middlebox {
    let is_own = move |source| control::has_address(node, source).unwrap_or(false);
    Arc::new(move |source, at| (at == stage && is_own(source)).then_some(fault))
}

/// Applies a fault of the TCP layer to a node's packets for a receiver.
fn filter(node: u8, to: IpAddr, stage: Stage, fault: Misbehaviour) -> Result<()> {
    let segments = match stage {
        Stage::Connect => Segments::Syn,
        Stage::LargePacket => Segments::Large,
        _ => Segments::All,
    };
    let (from_node, destination) = (Some(node), Some(to));
    let packets = Packets { from_node, destination, segments, ..Packets::default() };
    match fault {
        Misbehaviour::Unreachable => control::reject(packets),
        Misbehaviour::Reset => control::lose(packets, Loss::Reset),
        _ => control::lose(packets, Loss::Dropped),
    }
}

fn dead_domains() -> impl Iterator<Item = String> {
    let of = |zone: &'static str| {
        (0..DOMAINS_PER_DEAD_ZONE).map(move |n| zone.replace('*', &format!("d{n}")))
    };
    DEAD_ZONES.into_iter().flat_map(of)
}
