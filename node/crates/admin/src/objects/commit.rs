//! Proposes changes to objects, waits until the nodes have applied them, and explains refusals.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin as proto;
use convoy_proto::objects::object_change::Edit;
use convoy_proto::objects::{ObjectChange, OptionsChange, StoredOptions, Tenant};
use convoy_state::api::ReportError;
use convoy_state::meta::directory::{self, Directory, Entry, Object};
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::model::RaftGroupStatus;
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::applied::applied_here;
use crate::rpc::fan_out;
use crate::rpc::reply::not_recorded;

/// How often an update without an expected version is tried while other calls change the object.
const UPDATE_ATTEMPTS: usize = 16;
/// How much of an unknown name an error quotes. A gRPC status is a header, whose size is limited.
const QUOTED_BYTES: usize = 256;

/// This node's directory.
pub(crate) fn directory(ports: &Ports) -> Directory {
    ports.meta.cluster().borrow().directory.clone()
}

/// The object called `name`, or `NOT_FOUND`.
pub(crate) fn find<T: Object>(ports: &Ports, name: &str) -> Result<Arc<Entry<T>>, Status> {
    let shown = &name[..name.floor_char_boundary(QUOTED_BYTES)];
    let missing = || Status::not_found(format!("there is no {} {shown:?}", T::NOUN));
    directory(ports).get(name).ok_or_else(missing)
}

/// Checks that a tenant exists. The empty name stands for no tenant.
pub(crate) fn check_tenant(ports: &Ports, tenant: &str) -> Result<(), Status> {
    if tenant.is_empty() { Ok(()) } else { find::<Tenant>(ports, tenant).map(drop) }
}

/// Like [`commit`], for edits and the options that change with them.
async fn commit_edits(
    ports: &Ports,
    edits: Vec<Edit>,
    options: Option<StoredOptions>,
) -> Result<ChangeOutcome, Status> {
    let Some(options) = options else { return commit(ports, Change::objects(edits)).await };
    let change = OptionsChange { objects: Some(ObjectChange { edits }), options: vec![options] };
    confirm(ports, ports.meta.change_options(change).await).await
}

/// Proposes a change to objects or suppression lists. Resolves when this node and the other nodes
/// that respond have applied it, so that the caller's next request sees it at any of them.
pub(crate) async fn commit(ports: &Ports, change: Change) -> Result<ChangeOutcome, Status> {
    confirm(ports, ports.meta.change_at(change).await).await
}

/// Waits like [`commit`] for a command that was proposed, and has an outcome and a log index.
pub(crate) async fn confirm<O>(
    ports: &Ports,
    proposed: Result<(O, u64), ReportError>,
) -> Result<O, Status> {
    let (outcome, index) = proposed.map_err(not_confirmed)?;
    let request = proto::ObjectsAwaitRequest { index };
    let silent = silent_nodes(ports);
    let responds = |node| !silent.contains(&node);
    let others = fan_out::call_some(ports, fan_out::DEADLINE, responds, |mut peer| async move {
        peer.objects_await(request).await
    });
    let (own, (_, missing)) = tokio::join!(applied_here(ports, request), others);
    for proto::Missing { node, reason } in missing {
        tracing::debug!("n{node} has not confirmed change {index}: {reason}");
    }
    own.map(|_| outcome)
}

/// The other nodes that do not confirm that they have applied the change at a log index.
pub(crate) async fn lacking(ports: &Ports, index: u64) -> Vec<proto::Missing> {
    let request = proto::ObjectsAwaitRequest { index };
    let ask = |mut peer: fan_out::Peer| async move { peer.objects_await(request).await };
    fan_out::call_some(ports, fan_out::DEADLINE, |_| true, ask).await.1
}

/// The nodes that the meta group's leader has not heard from, if this node is that leader.
fn silent_nodes(ports: &Ports) -> Vec<NodeId> {
    let groups = ports.cluster.groups();
    let Some(meta) = groups.iter().find(|status| status.group == GroupId::META) else {
        return Vec::new();
    };
    let is_leader = meta.leader == Some(ports.meta.me());
    let nodes = meta.voters.iter().chain(&meta.learners).copied();
    nodes.filter(|node| is_leader && !meta.hears(*node, RaftGroupStatus::SILENCE)).collect()
}

fn not_confirmed(error: ReportError) -> Status {
    match error {
        ReportError::LostLeadership => Status::unavailable(
            "no leader confirmed the change in time, so it may or may not take effect: either \
             another node is taking over, or no majority of the nodes answers (mtactl cluster \
             status)",
        ),
        other => not_recorded(other),
    }
}

/// Stores a new object, and returns it as stored.
pub(crate) async fn create<T: Object>(ports: &Ports, value: T, secret: Bytes) -> Result<T, Status> {
    create_with(ports, value, secret, None).await
}

/// Like [`create`], and stores the object's options in the same log entry.
pub(crate) async fn create_with<T: Object>(
    ports: &Ports,
    value: T,
    secret: Bytes,
    options: Option<StoredOptions>,
) -> Result<T, Status> {
    let options = options.filter(|row| !row.is_default());
    let (name, tenant) = (value.name().to_owned(), value.tenant().to_owned());
    let edit = directory::put(value, secret, Some(0));
    if commit_edits(ports, vec![edit], options).await? != ChangeOutcome::Refused {
        return find::<T>(ports, &name).map(|entry| entry.value.clone());
    }
    if directory(ports).get::<T>(&name).is_some() {
        return Err(Status::already_exists(format!("the {} {name:?} already exists", T::NOUN)));
    }
    check_tenant(ports, &tenant)?;
    if directory(ports).count::<T>() >= T::MAX_COUNT {
        let text = format!("the limit of {} {}s has been reached", T::MAX_COUNT, T::NOUN);
        return Err(Status::resource_exhausted(text));
    }
    Err(contended::<T>(&name))
}

/// Changes an object with `edit`, without overwriting a concurrent change. Returns the object as
/// stored, and whether `edit` changed it.
pub(crate) async fn update<T: Object>(
    ports: &Ports,
    name: &str,
    expected_version: Option<u64>,
    edit: impl Fn(&mut Entry<T>) -> Result<(), Status>,
) -> Result<(T, bool), Status> {
    update_with(ports, name, expected_version, None, edit).await
}

/// Like [`update`], and replaces the object's options in the same log entry.
pub(crate) async fn update_with<T: Object>(
    ports: &Ports,
    name: &str,
    expected_version: Option<u64>,
    options: Option<StoredOptions>,
    edit: impl Fn(&mut Entry<T>) -> Result<(), Status>,
) -> Result<(T, bool), Status> {
    for _ in 0..UPDATE_ATTEMPTS {
        let old = find::<T>(ports, name)?;
        check_version(&old.value, expected_version)?;
        let mut new = Entry::clone(&old);
        edit(&mut new)?;
        let options = options.clone().filter(|row| !directory(ports).has_options(row));
        let changed = new != *old || options.is_some();
        let put = directory::put(new.value, new.secret, Some(old.value.revision().version));
        // Without a change, the empty command confirms that this node's copy is current.
        let edits = if changed { vec![put] } else { Vec::new() };
        let outcome = commit_edits(ports, edits, options).await?;
        let stored = find::<T>(ports, name)?;
        if outcome != ChangeOutcome::Refused && (changed || stored == old) {
            return Ok((stored.value.clone(), changed));
        }
    }
    Err(contended::<T>(name))
}

/// Deletes an object.
pub(crate) async fn delete<T: Object>(
    ports: &Ports,
    name: &str,
    expected_version: Option<u64>,
) -> Result<(), Status> {
    let edit = directory::delete::<T>(name, expected_version);
    if commit(ports, Change::objects(vec![edit])).await? != ChangeOutcome::Refused {
        return Ok(());
    }
    check_version(&find::<T>(ports, name)?.value, expected_version)?;
    Err(contended::<T>(name))
}

/// Fails with `ABORTED` if the object has another version than the caller expects.
pub(crate) fn check_version<T: Object>(value: &T, expected: Option<u64>) -> Result<(), Status> {
    let version = value.revision().version;
    match expected {
        Some(expected) if expected != version => Err(Status::aborted(format!(
            "the {} {:?} has version {version}, not {expected}",
            T::NOUN,
            value.name()
        ))),
        _ => Ok(()),
    }
}

fn contended<T: Object>(name: &str) -> Status {
    let text = format!("another call changed the {} {name:?} at the same time; try again", T::NOUN);
    Status::aborted(text)
}
