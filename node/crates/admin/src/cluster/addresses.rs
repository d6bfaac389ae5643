//! The `Addresses` service: where the floating addresses are, and an operator's moves.

mod survey;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_config::settings::floating::{AddressGroup, Floating, names_member};
use convoy_proto::addresses::{AssignReply, AssignRequest, GroupAssignment, ListAddressesReply};
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_state::floating::{MoveError, Mover, View};
use convoy_state::meta::model::Cluster;
use tonic::Status;

use self::survey::Survey;
pub(crate) use self::survey::listed;
use super::reports::known_cluster;
use crate::config::floating::{USE_MEMBERS, unknown_preferences};
use crate::ports::Ports;

/// How long a reply waits for this node's view to have the new assignments.
const VIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of an unknown name an error quotes. A gRPC status is a header, whose size is limited.
const QUOTED_BYTES: usize = 256;

pub(crate) fn list(ports: &Ports) -> ListAddressesReply {
    let survey = survey(ports);
    let mut findings = survey.findings();
    findings.extend(preference_finding(ports));
    ListAddressesReply { ranges: survey.ranges(), findings }
}

/// The addresses that have no owner or would not fail over, the most severe first.
pub(crate) fn findings(ports: &Ports) -> Vec<HealthFinding> {
    survey(ports).findings()
}

/// The preferred nodes that are not members. They do not affect the health of the cluster.
pub(crate) fn preference_finding(ports: &Ports) -> Option<HealthFinding> {
    let detail = unknown_preferences(&ports.runtime.config().floating, &ports.cluster.cluster())?;
    Some(Kind::PreferredNodeUnknown.of("", detail).with_step(USE_MEMBERS))
}

fn survey(ports: &Ports) -> Survey {
    let assignments = Arc::clone(&ports.meta.assignments().borrow().assignments);
    Survey { view: ports.meta.floating().view(), cluster: ports.cluster.cluster(), assignments }
}

pub(crate) async fn assign(ports: &Ports, request: &AssignRequest) -> Result<AssignReply, Status> {
    let before = ports.meta.floating().view();
    let group = find_group(&ports.runtime.config().floating, &request.target)?;
    let node = find_node(&known_cluster(ports), &request.node)?;
    check_candidate(&before, &group.name, node)?;
    mover(ports)?.move_group(Arc::clone(&group.name), node).await.map_err(not_moved)?;
    let assigned = group.addresses.iter().map(|address| (*address, node)).collect();
    Ok(confirm(ports, &before, &assigned).await)
}

pub(crate) async fn rebalance(ports: &Ports) -> Result<AssignReply, Status> {
    let before = ports.meta.floating().view();
    if before.addresses.is_empty() {
        return Ok(AssignReply::default());
    }
    let assigned = mover(ports)?.rebalance().await.map_err(not_moved)?;
    Ok(confirm(ports, &before, &assigned).await)
}

/// Refuses a node that has reported why it cannot take `group`.
fn check_candidate(view: &View, group: &str, node: NodeId) -> Result<(), Status> {
    let obstacle = view.nodes.get(&node).and_then(|status| status.obstacles.get(group));
    obstacle.map_or(Ok(()), |reason| {
        Err(Status::failed_precondition(format!("{node} is not a candidate for {group}: {reason}")))
    })
}

fn mover(ports: &Ports) -> Result<Arc<dyn Mover>, Status> {
    let absent = || Status::unavailable("this node is starting or stopping: ask another one");
    ports.meta.floating().mover().ok_or_else(absent)
}

fn not_moved(error: MoveError) -> Status {
    match error {
        MoveError::Refused(text) => Status::failed_precondition(text),
        MoveError::Unavailable(text) => Status::unavailable(text),
    }
}

/// Waits until this node's view has the assignments, so that the caller's next `List` shows them.
async fn confirm(ports: &Ports, before: &View, assigned: &BTreeMap<IpAddr, NodeId>) -> AssignReply {
    let is_shown = |view: &Arc<View>| {
        assigned.iter().all(|(address, node)| {
            view.addresses.get(address).is_none_or(|status| status.assigned == Some(*node))
        })
    };
    let mut views = ports.meta.floating().watch();
    // The view never shows an assignment that a later one has already replaced.
    let _replaced = tokio::time::timeout(VIEW_TIMEOUT, views.wait_for(is_shown)).await.is_err();
    AssignReply { groups: by_group(before, assigned) }
}

fn by_group(before: &View, assigned: &BTreeMap<IpAddr, NodeId>) -> Vec<GroupAssignment> {
    let mut groups: BTreeMap<&str, GroupAssignment> = BTreeMap::new();
    for (address, node) in assigned {
        let Some(status) = before.addresses.get(address) else { continue };
        let group = groups.entry(&status.group).or_insert_with(|| GroupAssignment {
            group: status.group.to_string(),
            addresses: Vec::new(),
            node: node.0,
            previous_node: status.assigned.map_or(0, |previous| previous.0),
        });
        group.addresses.push(address.to_string());
    }
    groups.into_values().collect()
}

/// The group that is called `target`, or that has the address `target`.
fn find_group(floating: &Floating, target: &str) -> Result<Arc<AddressGroup>, Status> {
    floating.find(target).cloned().ok_or_else(|| {
        let first = target.split_once(['-', '/']).map(|(first, _)| first.parse::<IpAddr>());
        let target = quoted(target);
        if matches!(first, Some(Ok(_))) {
            return Status::invalid_argument(format!(
                "{target} is a range: name one address, which moves with its group, or a group"
            ));
        }
        Status::not_found(format!(
            "there is no floating address or group {target}: see `mtactl address list`"
        ))
    })
}

/// The member with the id or the name `text`.
pub(crate) fn find_node(cluster: &Cluster, text: &str) -> Result<NodeId, Status> {
    let named = cluster.members.iter().filter(|(node, it)| {
        names_member(text, **node, &it.name)
            || names_member(text, **node, cluster.shown_name(**node))
    });
    let all = cluster.members.keys().map(|node| format!("{node} ({})", cluster.shown_name(*node)));
    let (shown, all) = (quoted(text), all.collect::<Vec<_>>().join(", "));
    match named.map(|(node, _)| *node).collect::<Vec<_>>()[..] {
        [node] => Ok(node),
        [] => Err(Status::not_found(format!("there is no node {shown}; the members are {all}"))),
        _ => Err(Status::failed_precondition(format!(
            "several nodes are called {shown}, so give an id; the members are {all}"
        ))),
    }
}

fn quoted(name: &str) -> String {
    format!("{:?}", &name[..name.floor_char_boundary(QUOTED_BYTES)])
}

#[cfg(test)]
mod tests {
    use convoy_state::floating::AddressState::Held;
    use tonic::Code;

    use super::survey::tests::{address, cluster, view};
    use super::*;

    #[test]
    fn an_unknown_name_is_quoted_in_part() {
        let refusal = find_group(&Floating::default(), &"é\n".repeat(9000)).unwrap_err();
        assert_eq!(refusal.code(), Code::NotFound);
        assert!(refusal.message().len() < 500 && !refusal.message().contains('\n'));
    }

    #[test]
    fn a_range_is_refused_with_what_to_name_instead() {
        for (target, expected) in [
            ("192.0.2.1-192.0.2.4", Code::InvalidArgument),
            ("2001:db8::/126", Code::InvalidArgument),
            ("news-letters", Code::NotFound),
        ] {
            let refusal = find_group(&Floating::default(), target).unwrap_err();
            assert_eq!(refusal.code(), expected, "{target}");
        }
    }

    #[test]
    fn a_node_is_found_by_its_id_or_by_a_unique_name() {
        let mut cluster = cluster(4);
        cluster.members.get_mut(&NodeId(4)).unwrap().name = "mx3".to_owned();
        cluster.members.get_mut(&NodeId(4)).unwrap().address = "pod-4:2526".to_owned();
        for (text, expected) in [
            ("n2", Ok(2)),
            ("2", Ok(2)),
            ("MX1", Ok(1)),
            ("pod-4", Ok(4)),
            ("mx3", Err(Code::FailedPrecondition)),
            ("n5", Err(Code::NotFound)),
        ] {
            let found = find_node(&cluster, text).map(|node| node.0);
            assert_eq!(found.map_err(|status| status.code()), expected, "{text}");
        }
    }

    #[test]
    fn a_node_that_is_no_candidate_is_refused_with_the_reason() {
        let view = view(&[], "co");
        let refusal = check_candidate(&view, "out", NodeId(2)).unwrap_err();
        assert_eq!(refusal.message(), "n2 is not a candidate for out: no link");
        check_candidate(&view, "out", NodeId(1)).unwrap();
        check_candidate(&view, "other", NodeId(2)).unwrap();
    }

    #[test]
    fn a_reply_has_each_group_once_with_its_previous_node() {
        let held = Held(NodeId(1));
        let before = view(&[(1, "out", held), (2, "", held), (3, "out", held)], "ccc");
        let assigned = [1, 3].map(|last| (address(last), NodeId(2))).into();
        let addresses = vec!["192.0.2.1".to_owned(), "192.0.2.3".to_owned()];
        let group = GroupAssignment { group: "out".into(), addresses, node: 2, previous_node: 1 };
        assert_eq!(by_group(&before, &assigned), [group]);
    }
}
