//! Compares the sealing keys of the nodes with each other and with the stored keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_proto::objects::{DkimKey, DkimKeyState};
use convoy_secret::seal::Owner;
use convoy_state::meta::webhooks::value;
use tonic::Status;

use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// How many keys are read while the directory is locked.
const PAGE: usize = 1000;

/// What a key's sealed secret is bound to.
pub(crate) fn owner(key: &DkimKey) -> Owner<'_> {
    Owner { tenant: &key.tenant, name: &key.name }
}

/// The ids of this node's sealing keys.
pub(crate) fn ids_here(ports: &Ports) -> proto::SealingKeyIdsReply {
    let ids = ports.runtime.config().sealing.keys.ids().map(str::to_owned).collect();
    proto::SealingKeyIdsReply { ids }
}

/// The ids of the sealing keys of the other nodes that respond, and the nodes that do not.
async fn ids_of_others(ports: &Ports) -> (Vec<(NodeId, Vec<String>)>, Vec<proto::Missing>) {
    fan_out::call_all(ports, Scope::Everywhere, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.sealing_key_ids(proto::SealingKeyIdsRequest {}).await?.into_inner().ids)
    })
    .await
}

/// The ids of the sealing keys that this node and all other nodes that respond have.
pub(crate) async fn common_ids(ports: &Ports) -> Vec<String> {
    let (others, _) = ids_of_others(ports).await;
    let mut common = ids_here(ports).ids;
    common.retain(|id| others.iter().all(|(_, ids)| ids.contains(id)));
    common
}

/// Checks that this node can seal a key, and that every member that responds could open it.
pub(super) async fn check_members(ports: &Ports) -> Result<(), Status> {
    let Some(own) = ids_here(ports).ids.into_iter().next() else {
        return Err(Status::failed_precondition(
            "DKIM keys are stored encrypted, but this node has no sealing key: write the output of \
             `openssl rand -base64 32` to a file, copy that file to every node, name it with \
             sealing-key-file in each node's own configuration, and run `mtactl reload`",
        ));
    };
    let (others, _) = ids_of_others(ports).await;
    let lacking = others.iter().filter(|(_, ids)| !ids.contains(&own));
    let lacking: Vec<_> = lacking.map(|(node, _)| node.to_string()).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{} could not open the DKIM key for lack of the sealing key {own}, which {} uses: give all \
         nodes the same sealing-key-file, and run `mtactl reload`",
        lacking.join(", "),
        ports.meta.me()
    )))
}

/// Whether every other member responds, and seals with the key `id`.
pub(crate) async fn all_seal_with(ports: &Ports, id: &str) -> bool {
    let (others, missing) = ids_of_others(ports).await;
    missing.is_empty() && others.iter().all(|(_, ids)| ids.first().map_or("", String::as_str) == id)
}

/// The ids of the sealing keys of every other member, or `None` for one that does not respond.
pub async fn peer_key_ids(ports: Arc<Ports>) -> Vec<(NodeId, Option<Vec<String>>)> {
    let (others, missing) = ids_of_others(&ports).await;
    let silent = missing.iter().map(|missing| (NodeId(missing.node), None));
    others.into_iter().map(|(node, ids)| (node, Some(ids))).chain(silent).collect()
}

/// A warning about the ACME keys, if this node's first sealing key does not open them.
fn acme_warning(ports: &Ports, ids: &[String]) -> Option<String> {
    let acme = ports.meta.cluster().borrow().acme.clone();
    let mut sealed_with = acme.keys().map(|key| &key.sealed_with);
    let id = sealed_with.find(|id| !id.is_empty() && ids.first() != Some(*id))?;
    let me = ports.meta.me();
    ports.runtime.config().acme.is_on().then(|| match ids.contains(id) {
        true => format!("{me} still needs the older sealing key {id} for the ACME keys"),
        false => format!("{me} cannot open the ACME keys for lack of the sealing key {id}"),
    })
}

/// Warnings about the webhooks that the first of this node's sealing keys `ids` does not open.
fn webhook_warnings(ports: &Ports, ids: &[String]) -> Vec<String> {
    let mut counts = BTreeMap::<String, u64>::new();
    for stored in commit::directory(ports).all_webhooks() {
        let id = &value(&stored).sealed_with;
        if !id.is_empty() && ids.first() != Some(id) {
            *counts.entry(id.clone()).or_default() += 1;
        }
    }
    let me = ports.meta.me();
    let warning = |(id, count): (String, u64)| match ids.contains(&id) {
        true => format!("{me} still needs the older sealing key {id} for {count} webhook(s)"),
        false => format!("{me} cannot open {count} webhook(s) for lack of the sealing key {id}"),
    };
    counts.into_iter().map(warning).collect()
}

/// Warnings about the stored keys that this node's first sealing key does not open.
pub(crate) fn warnings_here(ports: &Ports) -> Vec<String> {
    let (directory, ids, me) = (commit::directory(ports), ids_here(ports).ids, ports.meta.me());
    let (mut counts, mut after) = (BTreeMap::<String, u64>::new(), String::new());
    loop {
        let page = directory.page::<DkimKey>(None, &after, PAGE);
        let keys = page.iter().map(|entry| &entry.value);
        let keys = keys.filter(|key| key.state() != DkimKeyState::Retired);
        for key in keys.filter(|key| ids.first() != Some(&key.sealed_with)) {
            *counts.entry(key.sealed_with.clone()).or_default() += 1;
        }
        let Some(last) = page.last() else { break };
        after.clone_from(&last.value.name);
    }
    let warning = |(id, count): (String, u64)| match ids.contains(&id) {
        true => format!("{me} still needs the older sealing key {id} for {count} DKIM key(s)"),
        false => format!(
            "{me} cannot open {count} DKIM key(s) and defers their mail: sealing-key-file {}",
            if ids.is_empty() {
                "is not set".into()
            } else {
                format!("lacks the sealing key {id}")
            }
        ),
    };
    let others = acme_warning(ports, &ids).into_iter().chain(webhook_warnings(ports, &ids));
    counts.into_iter().map(warning).chain(others).collect()
}

/// The warnings of all nodes, and one more if they do not seal with the same key.
pub(crate) fn warnings_of(nodes: &[proto::StatusReply]) -> Vec<String> {
    let mut warnings: Vec<_> =
        nodes.iter().flat_map(|node| node.sealing_warnings.clone()).collect();
    let keys: Vec<_> = nodes.iter().map(|node| (node.node, node.sealing_key.as_str())).collect();
    warnings.extend(difference(&keys));
    warnings
}

/// A warning if these nodes do not seal with the same key.
pub(crate) fn difference(keys: &[(u64, &str)]) -> Option<String> {
    let named = keys.iter().map(|(node, id)| match *id {
        "" => format!("n{node} has none"),
        id => format!("n{node} has {id}"),
    });
    let named = named.collect::<Vec<_>>().join(", ");
    let differs = keys.windows(2).any(|pair| pair[0].1 != pair[1].1);
    differs.then(|| format!("sealing-key-file differs between the nodes: {named}"))
}
