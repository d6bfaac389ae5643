//! The `address` commands, which show and move floating addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use convoy_proto::addresses::addresses_client::AddressesClient;
use convoy_proto::addresses::{
    AddressRange, AddressState, AssignRequest, GroupAssignment, ListAddressesReply,
    ListAddressesRequest, RebalanceRequest,
};
use convoy_proto::admin::{HealthFinding, HealthLevel};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::format::{or_dash, parse_duration, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl address list
  mtactl address move 192.0.2.101 n2
  mtactl address rebalance";

const LIST_EXAMPLES: &str = "Examples:
  mtactl address list
  mtactl --json address list

An address is `held` by its owner, `leaving` while the owner ends its connections, `moving` while
its next owner takes it, or `unowned`. A `static` address is in the network configuration of its
node and does not fail over. The text joins consecutive addresses; the other formats list each.";

const MOVE_EXAMPLES: &str = "Examples:
  mtactl address move 192.0.2.101 n2
  mtactl address move transactional mx2.example.com

An address moves with its group. The owner first finishes the messages in transfer, and the command
waits until the new node has the addresses. They stay there until that node fails or is drained, or
until `address rebalance`.";

const REBALANCE_EXAMPLES: &str = "Examples:
  mtactl address rebalance

Ends the effect of `address move`, returns groups to their preferred nodes and spreads the others
evenly. The command waits until the addresses have arrived.";

/// Interval between polls of the addresses that are moving.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

type Client = AddressesClient<Connection>;

/// Subcommands of `address`.
#[derive(Debug, Subcommand)]
pub(crate) enum Address {
    /// Show the owner of each floating address, or why it has none
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Move a floating address or a group to a node
    #[command(after_help = MOVE_EXAMPLES)]
    Move {
        /// Floating address, or the name of a group
        #[arg(value_name = "ADDRESS|GROUP")]
        target: String,
        /// The new owner: n2, or the member's name
        node: String,
        #[command(flatten)]
        wait: MoveTimeout,
    },
    /// Spread the floating addresses over the nodes now
    #[command(after_help = REBALANCE_EXAMPLES)]
    Rebalance(MoveTimeout),
}

/// Options of the commands that move addresses.
#[derive(Args, Debug)]
pub(crate) struct MoveTimeout {
    /// How long to wait; a move continues after that
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    timeout: Duration,
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Address) -> CommandStatus {
    let mut client = Client::new(connection);
    let (reply, wait) = match what {
        Address::List => return Ok(output.answer(&render(&list(&mut client).await?))?),
        Address::Move { target, node, wait } => {
            let request = AssignRequest { target: target.clone(), node: node.clone() };
            (client.assign(request).await?, wait)
        }
        Address::Rebalance(wait) => (client.rebalance(RebalanceRequest {}).await?, wait),
    };
    follow(&mut client, output, &reply.into_inner().groups, wait.timeout).await
}

async fn list(client: &mut Client) -> Result<ListAddressesReply, tonic::Status> {
    Ok(client.list(ListAddressesRequest {}).await?.into_inner())
}

/// The ranges that the node knows of.
pub(crate) async fn fetch(connection: Connection) -> Result<Vec<AddressRange>, Error> {
    Ok(list(&mut Client::new(connection)).await?.ranges)
}

/// Waits until the addresses of a drained node are on other nodes. Returns a warning if it keeps
/// some that no other node can take.
pub(crate) async fn wait_until_drained(
    connection: Connection,
    node: u64,
    deadline: Deadline,
) -> Result<String, Error> {
    loop {
        match drained(&fetch(connection.clone()).await?, node) {
            Some(warning) => return Ok(warning),
            None if deadline.is_over(Instant::now()) => {
                return Err(Error::Local(format!(
                    "n{node} is drained, but do not stop it yet: floating addresses are still \
                     moving. See mtactl address list."
                )));
            }
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// `None` while an address is moving or has yet to leave `node`; then the warning, if any.
fn drained(ranges: &[AddressRange], node: u64) -> Option<String> {
    let is_pending = |range: &AddressRange| {
        range.state() == AddressState::Moving || (range.node == node && range.can_move)
    };
    if ranges.iter().any(is_pending) {
        return None;
    }
    let kept = ranges.iter().filter(|range| range.node == node);
    Some(match kept.map(|range| range.addresses.len()).sum::<usize>() {
        0 => String::new(),
        count => format!(
            "warning: n{node} keeps {count} floating address(es) that no other node can take: \
             see mtactl address list\n"
        ),
    })
}

/// The line that counts the addresses by owner. Empty if there are none.
pub(crate) fn summary(ranges: &[AddressRange]) -> String {
    let mut owned: BTreeMap<u64, usize> = BTreeMap::new();
    for range in ranges {
        *owned.entry(range.node).or_default() += range.addresses.len();
    }
    let unowned = owned.remove(&0).map(|count| format!("{count} without an owner"));
    let counts = owned.iter().map(|(node, count)| format!("{count} on n{node}")).chain(unowned);
    match counts.collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        counts => format!("Floating addresses: {}\n", counts.join(", ")),
    }
}

fn render(reply: &ListAddressesReply) -> CommandOutput {
    let cells = |range: &AddressRange| {
        let name = match range.addresses.as_slice() {
            [first, .., last] => format!("{first}-{last}"),
            one => one.concat(),
        };
        let node = node_name(range.node).unwrap_or_default();
        let (state, since) = (state_name(range), time(range.since_ms));
        [name, or_dash(&range.group), state, or_dash(&node), since, note(range)]
    };
    let headings = ["address", "group", "state", "node", "since", "note"];
    let none = "The configuration has no floating-address.";
    let warning = |finding: &HealthFinding| {
        let level = if finding.level() == HealthLevel::Critical { "error" } else { "warning" };
        format!("{level}: {}\n", plain(&finding.text))
    };
    let text = table::listing(headings, reply.ranges.iter().map(cells), none)
        + &summary(&reply.ranges)
        + &reply.findings.iter().map(warning).collect::<String>();
    let addresses: Vec<_> = reply.ranges.iter().flat_map(data).collect();
    let warnings: Vec<_> = reply.findings.iter().map(|finding| &finding.text).collect();
    CommandOutput::data(text, json!({"address": addresses, "warning": warnings}))
}

fn note(range: &AddressRange) -> String {
    match range.assigned_node {
        _ if range.trial_origin > 0 => format!("on trial: no mail left on n{}", range.trial_origin),
        0 => String::new(),
        next if next != range.node => format!("assigned to n{next}"),
        _ if range.manual => "moved by hand".to_owned(),
        _ => String::new(),
    }
}

/// One object for each address of the range.
fn data(range: &AddressRange) -> impl Iterator<Item = Value> {
    range.addresses.iter().map(move |address| {
        let group = if range.group.is_empty() { address } else { &range.group };
        json!({
            "address": address, "group": group, "state": state_name(range),
            "node": node_name(range.node), "assignedNode": node_name(range.assigned_node),
            "since": time_zoned(range.since_ms), "manual": range.manual,
            "trialOrigin": node_name(range.trial_origin), "problem": range.problem,
        })
    })
}

fn state_name(range: &AddressRange) -> String {
    range.state().as_str_name().trim_start_matches("ADDRESS_STATE_").to_lowercase()
}

fn node_name(node: u64) -> Option<String> {
    (node > 0).then(|| format!("n{node}"))
}

/// How far the moves of a command are.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Arrived,
    /// The sentence describes an address that has not arrived yet.
    Pending(String),
    /// The sentence describes an address that will not arrive.
    Failed(String),
}

impl Progress {
    fn of(groups: &[GroupAssignment], ranges: &[AddressRange]) -> Self {
        let each = ranges.iter().flat_map(|it| it.addresses.iter().map(move |at| (at, it)));
        let ranges: BTreeMap<_, _> = each.collect();
        let wanted = groups.iter().flat_map(|it| it.addresses.iter().map(move |at| (at, it.node)));
        let mut progress = Self::Arrived;
        for (address, node) in wanted {
            let Some(range) = ranges.get(address) else {
                return Self::Failed(format!("{address} is no longer a floating address."));
            };
            if range.assigned_node != node {
                let other = node_name(range.assigned_node).unwrap_or_else(|| "no node".to_owned());
                return Self::Failed(format!(
                    "n{node} did not take {address}, which is now assigned to {other}: see \
                     `mtactl show actions --automatic` and the log of n{node}."
                ));
            }
            let has_arrived = range.node == node && range.state() != AddressState::Leaving;
            if !has_arrived && progress == Self::Arrived {
                progress = Self::Pending(format!(
                    "{address} is still {}. The move continues: see `mtactl address list`.",
                    state_name(range)
                ));
            }
        }
        progress
    }
}

/// Waits until the groups are on their nodes, and prints the result.
async fn follow(
    client: &mut Client,
    output: &Output,
    groups: &[GroupAssignment],
    timeout: Duration,
) -> CommandStatus {
    let moved = |it: &GroupAssignment| {
        json!({"group": it.group, "address": it.addresses, "node": node_name(it.node),
               "previousNode": node_name(it.previous_node)})
    };
    let changed = groups.iter().any(|group| group.node != group.previous_node);
    let data = json!({"changed": changed, "group": groups.iter().map(moved).collect::<Vec<_>>()});
    let (answer, start) = (CommandOutput::data(String::new(), data), Instant::now());
    loop {
        match Progress::of(groups, &list(client).await?.ranges) {
            Progress::Arrived => {
                return Ok(output.answer(&CommandOutput { message: outcome(groups), ..answer })?);
            }
            Progress::Pending(_) if start.elapsed() < timeout => {}
            Progress::Pending(text) | Progress::Failed(text) => {
                return Err(output.fail_with(&answer, &text));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn outcome(groups: &[GroupAssignment]) -> String {
    match groups {
        [] => "Nothing was moved: no group has a better node.".to_owned(),
        [one] if one.node == one.previous_node => {
            format!(
                "Nothing was moved: {} was already assigned to n{}.",
                plain(&one.group),
                one.node
            )
        }
        [one] => format!("n{} has {}.", one.node, plain(&one.group)),
        all => format!("{} groups have moved.", all.len()),
    }
}

#[cfg(test)]
mod tests {
    use AddressState::{Held, Leaving, Moving, Unowned};

    use super::*;

    fn range(last: &[u8], state: AddressState, node: u64, assigned_node: u64) -> AddressRange {
        let addresses = last.iter().map(|last| format!("192.0.2.{last}")).collect();
        AddressRange { addresses, state: state.into(), node, assigned_node, ..Default::default() }
    }

    #[test]
    fn the_text_joins_addresses_and_the_data_lists_each() {
        let ranges = vec![range(&[1, 2, 3], Held, 2, 2), range(&[7], Unowned, 0, 3)];
        let finding = HealthFinding {
            level: HealthLevel::Critical.into(),
            text: "why".into(),
            ..Default::default()
        };
        let answer = render(&ListAddressesReply { ranges, findings: vec![finding] });
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let expected = [
            "address group state node since note",
            "192.0.2.1-192.0.2.3 - held n2",
            "192.0.2.7 - unowned - assigned to n3",
            "Floating addresses: 3 on n2, 1 without an owner",
            "error: why",
        ];
        assert_eq!(answer.text.lines().map(words).collect::<Vec<_>>(), expected);
        let (second, last) = (&answer.data["address"][1], &answer.data["address"][3]);
        assert_eq!([&second["group"], &second["node"]], ["192.0.2.2", "n2"]);
        assert_eq!([&last["state"], &last["node"]], [&json!("unowned"), &Value::Null]);
        assert_eq!(summary(&[]), "");
        let on_trial = AddressRange { trial_origin: 1, ..range(&[1], Held, 2, 2) };
        assert_eq!(note(&on_trial), "on trial: no mail left on n1");
    }

    #[test]
    fn a_drain_waits_only_for_addresses_that_can_leave() {
        let movable = |node| AddressRange { can_move: true, ..range(&[1], Held, node, node) };
        assert_eq!(drained(&[movable(2)], 2), None);
        assert_eq!(drained(&[range(&[1], Moving, 0, 3)], 2), None);
        assert_eq!(drained(&[movable(3), range(&[2], Unowned, 0, 0)], 2), Some(String::new()));
        assert!(drained(&[range(&[1, 2], Held, 2, 2)], 2).unwrap().contains("n2 keeps 2 "));
    }

    #[test]
    fn a_move_has_ended_only_when_the_new_node_has_every_address() {
        let addresses = range(&[1, 2], Held, 2, 2).addresses;
        let groups = [GroupAssignment { addresses, node: 2, ..GroupAssignment::default() }];
        for (second, expected) in [
            (range(&[2], Held, 2, 2), "Arrived"),
            (range(&[2], Leaving, 1, 2), "Pending(\"192.0.2.2 is still leaving"),
            (range(&[2], Moving, 0, 2), "Pending(\"192.0.2.2 is still moving"),
            (range(&[2], Held, 3, 3), "Failed(\"n2 did not take 192.0.2.2"),
            (range(&[3], Held, 2, 2), "Failed(\"192.0.2.2 is no longer"),
        ] {
            let ranges = [range(&[1], Held, 2, 2), second, range(&[9], Unowned, 0, 0)];
            let found = format!("{:?}", Progress::of(&groups, &ranges));
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
