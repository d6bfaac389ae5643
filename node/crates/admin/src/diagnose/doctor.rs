//! The `doctor` call: checks the installation on every node, and names the fix for each finding.
//!
//! Each node checks itself, because addresses, key files, certificates and firewalls differ between
//! nodes. The node that receives the call compares the clocks, judges redundancy and merges the
//! findings. Whatever cannot be determined in time is reported as not checked.

mod addresses;
mod call;
mod certificates;
mod clock;
mod configuration;
mod domains;
mod findings;
mod host_names;
mod machine;
mod outbound;
mod redundancy;
mod settings;
mod setup;
mod spf;
mod waves;

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::{self as proto, DoctorFinding};
use tokio::sync::Semaphore;
use tonic::Status;

use self::call::Call;
pub(crate) use self::certificates::judge_acme;
use self::findings::Check;
use crate::cluster::{machines, members};
use crate::external;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// The time for another node's checks.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits the calls in progress, each of which opens connections.
static CALLS: Semaphore = Semaphore::const_new(4);

/// Runs the checks on the nodes in `scope`.
pub(crate) async fn check(
    ports: &Ports,
    scope: Scope,
    request: proto::DoctorRequest,
) -> Result<proto::DoctorReply, Status> {
    let call = Call::new(ports, &request)?;
    let busy = |_| Status::unavailable("too many checks are running: try again");
    let _permit = CALLS.try_acquire().map_err(busy)?;
    let others = fan_out::call_all(ports, scope, NODE_TIMEOUT, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.doctor(request).await?.into_inner()) }
    });
    let (mut all, of_cluster, (others, missing)) =
        tokio::join!(Box::pin(check_node(&call)), Box::pin(check_cluster(ports, scope)), others);
    let mut nodes = vec![ports.cluster.me().0];
    all.iter_mut().for_each(|finding| finding.nodes.clone_from(&nodes));
    for (node, reply) in others {
        nodes.push(node.0);
        all.extend(reply.findings);
    }
    nodes.sort_unstable();
    all.extend(of_cluster.into_iter().chain(missing.iter().map(not_run)));
    let findings = findings::merge(all);
    let status = findings.iter().map(|finding| finding.status).max().unwrap_or_default();
    Ok(proto::DoctorReply { status, findings, nodes })
}

async fn check_node(call: &Call<'_>) -> Vec<DoctorFinding> {
    let Call { ports, config, .. } = call;
    let (domains, mut found) = domains::select(call);
    let of_sources = async {
        let (sources, of_ports) = Box::pin(outbound::check(call)).await;
        let (seen, of_names) = host_names::check(&*call.dns, sources).await;
        [of_ports, of_names, domains::check_spf(call, &domains, &seen).await].concat()
    };
    let (of_sources, (dkim, of_domains), fsync, clock, of_addresses) = tokio::join!(
        of_sources,
        Box::pin(domains::check_dkim_and_dmarc(call, &domains)),
        machine::fsync(ports.runtime.spool()),
        clock::synchronisation(),
        addresses::check_node(ports),
    );
    let of_settings = configuration::check(call);
    found.extend(of_sources.into_iter().chain(of_domains).chain([fsync, clock]));
    found.extend(machine::check(ports).into_iter().chain(of_addresses).chain(of_settings));
    machine::add_findings(&mut found, machines::own_findings(ports));
    let in_use = ports.certificates.certificates();
    found.extend(certificates::judge(config, &in_use, Timestamp::now()));
    found.extend(settings::judge(config));
    found.extend(waves::judge(config));
    let acme = ports.certificates.acme();
    found.extend(acme.iter().flat_map(|acme| judge_acme(acme, Timestamp::now())));
    found.extend(other_dkim_records(call, &dkim));
    found.extend(external::webhooks(ports).iter().map(|one| Check::Webhooks.of_health(one, "")));
    found
}

/// The overview's findings about DKIM records that the call has not looked up, such as those of a
/// wildcard key. A call for some domains or virtual MTAs leaves them out.
fn other_dkim_records(call: &Call<'_>, looked_up: &[String]) -> Vec<DoctorFinding> {
    if !call.domains.is_empty() || call.vmtas.len() < call.config.vmtas.len() {
        return Vec::new();
    }
    let mut faults = call.ports.monitor.dkim_faults.lock().clone();
    faults.retain(|fault| !looked_up.contains(&fault.name));
    external::dkim_records(&faults).iter().map(|one| Check::Dkim.of_health(one, "")).collect()
}

/// The checks that compare nodes.
async fn check_cluster(ports: &Ports, scope: Scope) -> Vec<DoctorFinding> {
    if scope == Scope::Here {
        return Vec::new();
    }
    let (status, skew) =
        tokio::join!(members::replication_status(ports, scope), clock::skew(ports));
    [
        redundancy::judge(&status, &machines::silences(ports), &setup::steps_to_add_nodes(ports)),
        skew,
        addresses::check_cluster(ports),
    ]
    .concat()
}

fn not_run(proto::Missing { node, reason }: &proto::Missing) -> DoctorFinding {
    let detail = format!("n{node} ran no checks: {reason}");
    let fix = format!("start or upgrade mtad on n{node}, or run `mtactl --local doctor` there");
    DoctorFinding { nodes: vec![*node], ..Check::Node.not_checked(detail, fix) }
}
