//! The findings on what a node depends on: its uplink, resolver, smart host, filters, keys and
//! links to the other nodes. Performs no I/O.

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_proto::machine::{Dependency, MachineReport, Outage};
use convoy_state::health::Judgement;

const NETWORK: &str =
    "check the node's firewall and routes, and whether its provider blocks the port";
const SOME_MAIL: &str =
    "run `mtactl wave list`, and check the node's firewall, resolver and DNS records";
const FILTER: &str = "start or repair the filter, and read its log";

/// The kind and the next step; `None` for an outage that another finding already covers.
const fn grade(dependency: Dependency) -> Option<(Kind, &'static str)> {
    Some(match dependency {
        Dependency::Uplink => (Kind::UplinkDown, NETWORK),
        Dependency::Host => (Kind::DestinationUnreachable, SOME_MAIL),
        Dependency::Route | Dependency::Queue => (Kind::DestinationUnreachable, NETWORK),
        Dependency::Resolver => {
            (Kind::ResolverDown, "repair that name server, or set another with name-server")
        }
        Dependency::SmartHost => {
            (Kind::SmartHostDown, "check that host, and its settings in <domain *>")
        }
        Dependency::Filter => (Kind::FilterDown, FILTER),
        Dependency::OptionalFilter => (Kind::OptionalFilterDown, FILTER),
        Dependency::SealingKey => (
            Kind::SealingKeyMissing,
            "give all nodes the same sealing-key-file, and run `mtactl reload`",
        ),
        Dependency::Unspecified => (Kind::DependencyDown, "read the node's log"),
        Dependency::Configuration | Dependency::Memory | Dependency::Held => return None,
    })
}

/// The findings on `node`.
pub(super) fn findings(
    node: NodeId,
    report: &MachineReport,
    judgement: &Judgement,
) -> Vec<HealthFinding> {
    let of_outage = |outage: &Outage| {
        let (kind, next_step) = grade(outage.dependency())?;
        let finding = kind.of(node, format!("{node} {}", outage.detail));
        Some(finding.with_details(consequence(node, outage, judgement)).with_step(next_step))
    };
    // A link belongs to the one of its nodes that has the lower id.
    let cuts = judgement.cut_from(node).filter(|other| node < *other).map(|other| {
        let text = format!("the link between {node} and {other} is cut, although both are running");
        let finding = Kind::LinkCut.of(format!("{node} {other}"), text);
        finding.with_step("allow connections to cluster-listener in both directions")
    });
    report.outages.iter().filter_map(of_outage).chain(cuts).collect()
}

fn consequence(node: NodeId, outage: &Outage, judgement: &Judgement) -> &'static str {
    use Dependency::{Host, Queue, Resolver, Route, SealingKey, SmartHost, Uplink};
    let gives_up = judgement.gives_up(node, GroupId::partition(0));
    match outage.dependency() {
        _ if judgement.running().len() < 2 => "",
        Uplink | Resolver | SealingKey | Queue | Host if outage.is_own && gives_up => {
            "other nodes take over its leaderships"
        }
        // Nodes are not compared for these.
        SealingKey | SmartHost => "",
        _ if outage.is_own => "other nodes can",
        Uplink | Route => "no other node is known to do better",
        _ => "no other node can either",
    }
}
