//! The `cluster status` command, and the commands that change membership and leadership.

pub(crate) mod check;
mod machines;
mod replicas;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::Subcommand;
use convoy_presentation::absence::Absence;
use convoy_proto::addresses::AddressRange;
use convoy_proto::admin as proto;
use convoy_proto::admin::{ClusterGroup, ClusterMember, ClusterStatusReply, MemberStanding};
use convoy_proto::finding::Kind;
use convoy_proto::machine::{ListMachinesReply, Silence};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::safe_to_stop::{self, POLL_INTERVAL, fetch_status};
use super::{token, upgrade};
use crate::client::{Client, Connection, admin_client};
use crate::commands::{CommandStatus, address};
use crate::deadline::Deadline;
use crate::error::Error;
use crate::format::{parse_duration, parse_node, plain, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Columns, Table};
use crate::{findings, missing};

const STATUS_EXAMPLES: &str = "Examples:
  mtactl cluster status
  mtactl cluster status --check
  mtactl cluster status --check --all-findings
  mtactl --json cluster status

`Can lose` lists the nodes and zones that could fail right now, disks included, without any mail
being lost: without them, every Raft group still has a majority of in-sync voters. The lines after
it name the virtual MTAs whose mail would wait, because no other node has their source addresses.
`Round trip` has the times that each node measures to the others. A warning names a node whose clock
is wrong, whose disk is stalled or filling up, or that gives up its leaderships for another cause.
It also names a floating address that has no owner, or that would not survive such a failure.";

const DRAIN_EXAMPLES: &str = "Examples:
  mtactl cluster drain n2 && ssh mx2 systemctl stop mtad

A drained node leads no Raft group, accepts no mail and gives up its floating addresses, but keeps
its replicas. The command waits until the node is drained and the cluster can run without it. It
fails if the cluster cannot, or if the node does not respond, in which case the node may carry on as
before. It warns of virtual MTAs whose source addresses are only on that node: their mail waits
while the node is stopped. `undrain` reverses the drain.";

const REMOVE_EXAMPLES: &str = "Examples:
  mtactl cluster remove n4
  mtactl cluster remove n4 --yes

The node's replicas move to the other nodes, and then it is dropped from the membership. A removal
that could lose mail requires --yes.";

const REPLACE_EXAMPLES: &str = "Examples:
  mtactl cluster replace n2
  mtactl cluster replace n2 --ttl 2h

Use this when a node's disk is lost. The new node joins with the printed token, gets a new node id
and takes over the old node's replicas. The old node is then dropped from the membership.";

const TRANSFER_EXAMPLES: &str = "Examples:
  mtactl cluster transfer p3 n2
  mtactl cluster transfer meta n1";

/// The `cluster` subcommands for membership and leadership.
#[derive(Debug, Subcommand)]
pub(crate) enum Members {
    /// Show members, Raft groups, leaders, lag, and which nodes the cluster can afford to lose
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// Print only the health, and exit with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown)
        #[arg(long)]
        check: bool,
        /// Let the findings about sending, accounting and certificates count for the exit code
        #[arg(long, requires = "check")]
        all_findings: bool,
    },
    /// Make a node transfer all its leadership and stop accepting mail
    #[command(after_help = DRAIN_EXAMPLES)]
    Drain {
        /// Node to drain: n2
        #[arg(value_parser = parse_node)]
        node: u64,
        /// Total time to wait
        #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
        timeout: Duration,
    },
    /// Return a drained node to service
    #[command(after_help = "Examples:\n  mtactl cluster undrain n2")]
    Undrain {
        /// Node to return to service: n2
        #[arg(value_parser = parse_node)]
        node: u64,
    },
    /// Move a node's replicas to the other nodes and remove it from the cluster
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Node to remove: n4
        #[arg(value_parser = parse_node)]
        node: u64,
        /// Remove the node even if mail may be lost
        #[arg(long)]
        yes: bool,
    },
    /// Print a join token for a new node that replaces a lost one
    #[command(after_help = REPLACE_EXAMPLES)]
    Replace {
        /// The lost node: n2
        #[arg(value_parser = parse_node)]
        node: u64,
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: Duration,
    },
    /// Transfer the leadership of a Raft group to another node
    #[command(after_help = TRANSFER_EXAMPLES)]
    Transfer {
        /// Raft group: p3, meta, accounting
        group: String,
        /// The new leader: n2
        #[arg(value_parser = parse_node)]
        node: u64,
    },
    /// Show or set the replication factor
    #[command(after_help = replicas::EXAMPLES)]
    Replicas {
        /// The number of replicas of each message: 3 or 5
        factor: Option<u32>,
    },
    /// Show the formats that the members can read, or finish an upgrade
    #[command(after_help = upgrade::EXAMPLES)]
    Upgrade {
        /// Switch the cluster to writing the newest format; this cannot be undone
        #[arg(long)]
        finish: bool,
        /// Only check whether the upgrade can be finished
        #[arg(long, requires = "finish")]
        dry_run: bool,
    },
    /// Move each Raft group's leadership to its preferred node
    #[command(after_help = "Examples:\n  mtactl cluster balance")]
    Balance,
}

/// Runs a membership or leadership command.
pub(crate) async fn run(connection: Connection, output: &Output, what: Members) -> CommandStatus {
    let mut client = admin_client(connection.clone());
    match what {
        // `--check` also reports a failure to connect, so `dispatch` runs it itself.
        Members::Status { .. } if !output.is_machine_readable() => {
            Ok(output.answer(&describe(connection).await?)?)
        }
        // Scripts poll this, so they get the node's latest findings instead of a new survey.
        Members::Status { .. } => {
            let reply = fetch_status(&mut client).await?;
            Ok(output.answer(&render(connection, &reply).await?)?)
        }
        Members::Drain { node, timeout } => drain(connection, output, node, timeout).await,
        Members::Undrain { node } => {
            set_member_state(&mut client, node, MemberStanding::MemberActive, false).await?;
            let reply = fetch_status(&mut client).await?;
            Ok(output.answer(&CommandOutput::message(undrain_message(
                &DrainState::of(&reply, node),
                node,
            )))?)
        }
        Members::Remove { node, yes } => remove(client, output, node, yes).await,
        Members::Replace { node, ttl } => token::tokens(client, output, ttl, Some(node), 1).await,
        Members::Transfer { group, node } => {
            let request = proto::TransferGroupRequest { group: group.clone(), node };
            client.transfer_group(request).await?;
            Ok(output.answer(&CommandOutput::message(format!("n{node} leads {group}.")))?)
        }
        Members::Replicas { factor: None } => replicas::show(client, output).await,
        Members::Replicas { factor: Some(factor) } => replicas::set(client, output, factor).await,
        Members::Upgrade { finish, dry_run } => upgrade::run(client, output, finish, dry_run).await,
        Members::Balance => {
            let reply = client.balance(proto::BalanceRequest {}).await?.into_inner();
            let answer = CommandOutput {
                text: String::new(),
                data: json!({"moved": reply.moved, "missing": missing::data(&reply.missing)}),
                message: format!("{} group(s) have a new leader.", reply.moved),
            };
            output.change(answer, &reply.missing)
        }
    }
}

/// Fetches and renders the result of `cluster status`.
pub(crate) async fn describe(connection: Connection) -> Result<CommandOutput, Error> {
    let mut client = admin_client(connection.clone());
    let listing = Box::pin(findings::fetch(client.clone()));
    let (reply, all) = tokio::join!(fetch_status(&mut client), listing);
    let reply = reply?;
    render(connection, &ClusterStatusReply { all_findings: all?, ..reply }).await
}

async fn render(
    connection: Connection,
    reply: &ClusterStatusReply,
) -> Result<CommandOutput, Error> {
    let machines = machines::fetch(connection.clone()).await?;
    let text = text(reply, &machines, &address::fetch(connection).await?);
    Ok(CommandOutput::data(text, data(reply, &machines)))
}

async fn set_member_state(
    client: &mut Client,
    node: u64,
    standing: MemberStanding,
    yes: bool,
) -> Result<Vec<String>, Error> {
    let request = proto::SetStandingRequest { node, standing: standing.into(), yes };
    Ok(client.set_standing(request).await?.into_inner().objections)
}

/// `cluster drain` gives up on a node that has not responded for this long.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a node that is being drained.
#[derive(Debug, PartialEq, Eq)]
enum DrainState<'a> {
    /// The node responds, and still leads these groups.
    Leads(Vec<&'a str>),
    /// The node does not respond, for this reason. It may be down, or it may be partitioned from
    /// the cluster and still lead groups and accept mail from clients.
    Unreachable(&'a str),
}

impl<'a> DrainState<'a> {
    fn of(reply: &'a ClusterStatusReply, node: u64) -> Self {
        let silent = reply.members.iter().find(|member| member.node == node && !member.reachable);
        if let Some(member) = silent {
            return Self::Unreachable(&member.unreachable);
        }
        let led = reply.groups.iter().filter(|group| group.leader == node);
        Self::Leads(led.map(|group| group.name.as_str()).collect())
    }

    /// The error message for a drain that has timed out in this state.
    fn timeout_message(&self, node: u64) -> String {
        match self {
            Self::Leads(groups) => {
                format!("n{node} still leads {}: see cluster status.", groups.join(" "))
            }
            Self::Unreachable(reason) => format!(
                "n{node} does not answer: {}. If it is running, it may keep accepting mail and \
                 leading groups until it learns of the drain.",
                plain(reason)
            ),
        }
    }

    fn data(&self, node: u64) -> Value {
        match self {
            Self::Leads(groups) => json!({"node": node, "reachable": true, "leads": groups}),
            Self::Unreachable(reason) => {
                json!({"node": node, "reachable": false, "unreachable": reason})
            }
        }
    }
}

fn undrain_message(now: &DrainState<'_>, node: u64) -> String {
    match now {
        DrainState::Leads(_) => format!("n{node} accepts mail and leads groups again."),
        DrainState::Unreachable(reason) => format!(
            "n{node} will accept mail and lead groups again when it is back: it does not answer \
             ({}).",
            plain(reason)
        ),
    }
}

/// Runs `cluster drain`.
async fn drain(
    connection: Connection,
    output: &Output,
    node: u64,
    timeout: Duration,
) -> CommandStatus {
    let (mut client, deadline) = (admin_client(connection.clone()), Deadline::new(timeout));
    if fetch_status(&mut client).await?.members.is_empty() {
        let said =
            "checking that a node is drained needs the status of all nodes: leave out --local";
        return Err(Error::Local(said.to_owned()));
    }
    set_member_state(&mut client, node, MemberStanding::MemberDraining, false).await?;
    let (mut last_reply, is_terminal) = (Instant::now(), io::stderr().is_terminal());
    loop {
        let reply = fetch_status(&mut client).await?;
        let (now, draining) = (Instant::now(), DrainState::of(&reply, node));
        let (said, is_drained) = match &draining {
            DrainState::Leads(groups) => {
                last_reply = now;
                (format!("leads {} group(s)", groups.len()), groups.is_empty())
            }
            DrainState::Unreachable(_) => ("does not answer".to_owned(), false),
        };
        let is_late = deadline.is_over(now) || now >= last_reply + UNREACHABLE_TIMEOUT;
        if is_terminal {
            let end = if is_drained || is_late { "\n" } else { "" };
            let _closed = write!(io::stderr(), "\rn{node} {said:<20}{end}");
        }
        let data = draining.data(node);
        if is_drained {
            let text = address::wait_until_drained(connection.clone(), node, deadline).await?;
            machines::wait_until_closed(connection, node, deadline).await?;
            let message = format!("n{node} is drained: it leads no group and accepts no mail.");
            let answer = CommandOutput { text, data, message };
            return safe_to_stop::wait_until_safe(
                &mut client,
                output,
                answer,
                Some(node),
                deadline,
            )
            .await;
        }
        if is_late {
            let answer = CommandOutput::data(String::new(), data);
            return Err(output.fail_with(&answer, &draining.timeout_message(node)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn remove(mut client: Client, output: &Output, node: u64, yes: bool) -> CommandStatus {
    let warning = safe_to_stop::sole_sender_warning(&fetch_status(&mut client).await?, node);
    let objections =
        set_member_state(&mut client, node, MemberStanding::MemberRemoving, yes).await?;
    if objections.is_empty() {
        let message = format!(
            "The replicas of n{node} are moving to the other nodes; then it is removed: see \
             cluster status."
        );
        return Ok(output.answer(&CommandOutput { text: warning, data: Value::Null, message })?);
    }
    let text: String = objections.iter().map(|o| format!("{}\n", plain(o))).collect();
    let answer =
        CommandOutput::data(text + &warning, json!({"node": node, "objections": objections}));
    Err(output.fail_with(&answer, "Nothing was done. To remove the node anyway, add --yes."))
}

fn text(
    reply: &ClusterStatusReply,
    machines: &ListMachinesReply,
    addresses: &[AddressRange],
) -> String {
    // With `--local`, the reply has no members. It holds only the node's own Raft groups, and is
    // meant to be merged with the replies of the other nodes.
    if reply.members.is_empty() {
        return "The cluster status needs replies from all nodes: leave out --local.\n".to_owned();
    }
    let name = match reply.cluster.as_str() {
        "" => "No cluster: this is a standalone node".to_owned(),
        name => format!("Cluster {}", plain(name)),
    };
    let warnings = findings::as_warnings(&reply.all_findings) + &other_warnings(reply);
    let sole: String = reply.sole_senders.iter().map(|it| plain(&it.text) + "\n").collect();
    format!(
        "{name}, asked n{}\n\n{}\n{}\n{}{}{}\n{}\n{}\n{}{sole}{warnings}{}{}{}",
        reply.me,
        members(reply),
        groups(&reply.groups),
        machines::round_trips(&machines.machines),
        address::summary(addresses),
        upgrade::line(reply),
        replicas::line(reply),
        fault_tolerance(reply),
        zone_fault_tolerance(reply),
        missing::text(&reply.missing),
        absences(reply, &machines.silences),
        removal_hint(reply)
    )
}

/// The warnings that the list lacks, because they were brief or the node is older.
fn other_warnings(reply: &ClusterStatusReply) -> String {
    let listed = reply.findings.iter().filter(|one| {
        reply.all_findings.iter().any(|it| it.name == one.name && it.subject == one.subject)
    });
    let listed: BTreeSet<&String> = listed.map(|one| &one.text).collect();
    let others = reply.warnings.iter().filter(|text| !listed.contains(text));
    others.map(|text| format!("warning: {}\n", plain(text))).collect()
}

/// One line for each member that does not answer, with the next step, unless the list has them.
fn absences(reply: &ClusterStatusReply, silences: &[Silence]) -> String {
    if reply.all_findings.iter().any(|it| it.is(Kind::NodeDown) || it.is(Kind::NodeStarting)) {
        return String::new();
    }
    let absent = reply.members.iter().filter_map(|member| Absence::of(member, reply, silences));
    absent.map(|absence| plain(&absence.to_string()) + "\n").collect()
}

/// A hint for when the connected node is being removed: only the other nodes can confirm the
/// removal.
fn removal_hint(reply: &ClusterStatusReply) -> String {
    let me = reply.members.iter().find(|member| member.node == reply.me);
    match me.map(ClusterMember::standing) {
        Some(MemberStanding::MemberRemoving) => format!(
            "n{}, the connected node, is being removed. Once the other nodes report it as \
             removed, stop it and empty its spool.\n",
            reply.me
        ),
        _ => String::new(),
    }
}

fn names(nodes: &[u64]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

/// The `Can lose` line: which nodes could fail right now without the loss of a quorum.
fn fault_tolerance(reply: &ClusterStatusReply) -> String {
    let reachable: Vec<u64> =
        reply.members.iter().filter(|m| m.reachable).map(|m| m.node).collect();
    let risky = reachable.iter().filter(|node| !reply.can_lose.contains(node));
    let risky = risky.map(|node| format!("n{node}")).collect::<Vec<_>>().join(" or ");
    match (reply.can_lose_any, reply.can_lose.as_slice()) {
        (0, []) => "Can lose: no node".to_owned(),
        (0, [only]) => format!("Can lose: only n{only}; not {risky}"),
        (0, some) => format!("Can lose: one of {}; not {risky}", names(some)),
        (1, _) => format!("Can lose: any one of {}", names(&reachable)),
        (any, _) => format!("Can lose: any {any} of {}", names(&reachable)),
    }
}

fn member_state(member: &ClusterMember) -> &'static str {
    match member.standing() {
        MemberStanding::Unspecified => "unknown",
        // `leaving` means that `mtactl drain` was run on the node itself. Such a drain lasts until
        // the node restarts.
        MemberStanding::MemberActive if member.leaving && member.reachable => "leaving",
        MemberStanding::MemberActive if member.leaving => "stopped",
        MemberStanding::MemberActive => "active",
        MemberStanding::MemberDraining => "draining",
        MemberStanding::MemberRemoving => "removing",
    }
}

fn members(reply: &ClusterStatusReply) -> String {
    let has_zones = uses_zones(reply);
    let mut columns = vec![
        ("node", Align::Left),
        ("name", Align::Left),
        ("address", Align::Left),
        ("standing", Align::Left),
        ("version", Align::Left),
        ("level", Align::Right),
        ("leads", Align::Right),
        ("replicas", Align::Right),
        ("config", Align::Left),
        ("sources", Align::Right),
        ("reachable", Align::Left),
    ];
    columns.extend(has_zones.then_some(("zone", Align::Left)));
    let mut table = Table::new(&columns);
    for m in &reply.members {
        let lost = reply.members.iter().find(|lost| lost.node == m.replaces);
        let replaces = lost.map(|lost| format!(" for n{}", lost.node)).unwrap_or_default();
        let config = match m.configuration_refused.as_str() {
            "" => m.configuration_version.to_string(),
            why => format!("{}: {why}", m.configuration_version),
        };
        let cells = [
            format!("n{}", m.node),
            m.name.clone(),
            m.address.clone(),
            format!("{}{replaces}", member_state(m)),
            m.version.clone(),
            m.level.to_string(),
            m.leads.to_string(),
            m.replicas.to_string(),
            config,
            m.egress_addresses.len().to_string(),
            // The reason why a node is unreachable is printed below the tables.
            if m.reachable { "yes" } else { "no" }.to_owned(),
        ];
        table.cells(&Vec::from_iter(cells.into_iter().chain(has_zones.then(|| m.zone.clone()))));
    }
    table.text()
}

fn groups(groups: &[ClusterGroup]) -> String {
    let lag = |replica: &proto::GroupReplica| match replica.reachable {
        true => format!("n{}:{}", replica.node, replica.lag),
        false => format!("n{}:?", replica.node),
    };
    Columns::of(groups)
        .left("group", |group| &group.name)
        .left("leader", |group| {
            if group.leader == 0 { "none".to_owned() } else { format!("n{}", group.leader) }
        })
        .right("term", |group| group.term)
        .left("voters", |group| names(&group.voters))
        .left("learners", |group| names(&group.learners))
        .right("last", |group| group.last)
        .right("applied", |group| group.applied)
        .left("lag", |group| {
            let others = group.replicas.iter().filter(|replica| replica.node != group.leader);
            others.map(lag).collect::<Vec<_>>().join(" ")
        })
        .text()
}

fn data(reply: &ClusterStatusReply, machines: &ListMachinesReply) -> Value {
    let ListMachinesReply { machines, silences } = machines;
    let member = |m: &ClusterMember| {
        let absence = Absence::of(m, reply, silences);
        let is_down = absence.as_ref().is_some_and(|absence| !absence.is_starting);
        let silence = silences.iter().find(|silence| is_down && silence.node == m.node);
        json!({
            "node": m.node, "name": m.name, "address": m.address, "standing": member_state(m),
            "version": m.version, "level": m.level, "oldestLevel": m.oldest_level,
            "reachable": m.reachable,
            "unreachable": m.unreachable, "configurationVersion": m.configuration_version,
            "configurationRefused": m.configuration_refused, "egress": m.egress_addresses,
            "replaces": m.replaces, "leads": m.leads, "replicas": m.replicas, "zone": m.zone,
            "downSince": time_zoned(silence.map_or(0, |silence| silence.since_ms)),
            "nextStep": absence.map(|absence| absence.next_step).unwrap_or_default(),
        })
    };
    let replica = |r: &proto::GroupReplica| {
        json!({"node": r.node, "reachable": r.reachable, "last": r.last, "applied": r.applied,
               "lag": r.lag, "inSync": r.in_sync})
    };
    let group = |g: &ClusterGroup| {
        json!({
            "name": g.name, "leader": g.leader, "term": g.term, "voters": g.voters,
            "learners": g.learners, "last": g.last, "applied": g.applied, "stalled": g.stalled,
            "replica": g.replicas.iter().map(replica).collect::<Vec<_>>(),
            "placedVoters": g.placed_voters, "placedLearners": g.placed_learners,
        })
    };
    json!({
        "cluster": reply.cluster,
        "me": reply.me,
        "level": reply.level.max(1),
        "member": reply.members.iter().map(member).collect::<Vec<_>>(),
        "group": reply.groups.iter().map(group).collect::<Vec<_>>(),
        "replicationFactor": reply.replication_factor,
        "configuredReplicationFactor": replicas::configured(reply),
        "canLoseAny": reply.can_lose_any,
        "canLose": reply.can_lose,
        "canLoseAnyZone": reply.can_lose_any_zone,
        "canLoseZones": reply.can_lose_zones,
        "soleSenders": safe_to_stop::sole_senders(reply, None),
        "machine": machines.iter().map(machines::data).collect::<Vec<_>>(),
        "warning": reply.warnings,
        "allFindings": findings::data(&reply.all_findings),
        "missing": missing::data(&reply.missing),
    })
}

// Zones in the text of `cluster status`.

/// Whether any member has a zone.
fn uses_zones(reply: &ClusterStatusReply) -> bool {
    reply.members.iter().any(|member| !member.zone.is_empty())
}

/// The line that says which zones the cluster can afford to lose. Empty in a cluster without zones.
fn zone_fault_tolerance(reply: &ClusterStatusReply) -> String {
    if !uses_zones(reply) {
        return String::new();
    }
    if reply.can_lose_any_zone {
        return "Can lose: any one zone\n".to_owned();
    }
    if reply.can_lose_zones.is_empty() {
        return "Can lose: no zone\n".to_owned();
    }
    let live = reply.members.iter().filter(|member| member.reachable && !member.zone.is_empty());
    let needed = live.map(|member| &member.zone).filter(|z| !reply.can_lose_zones.contains(z));
    let needed: BTreeSet<&str> = needed.map(String::as_str).collect();
    let (spare, needed) = (reply.can_lose_zones.join(" or "), Vec::from_iter(needed).join(" "));
    format!("Can lose: zone {}; not {}\n", plain(&spare), plain(&needed))
}

#[cfg(test)]
mod tests;
