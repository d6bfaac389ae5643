//! Two-phase configuration rollout for `config push` and `config rollback`. Every member first
//! checks the configuration together with its local file. One log entry then activates it,
//! but only if no other version became active meanwhile.
//!
//! Each member switches when it applies the entry. A node that cannot use a version keeps its
//! configuration and reports the error.

use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::NodeId;
use convoy_config::Bundle;
use convoy_config::diagnostic::has_masked_secret;
use convoy_proto::MAX_CONFIG_MESSAGE_BYTES;
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_state::api::ReportError;
use convoy_state::meta::config_parts::{self};
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, Configuration, MemberLifecycle};
use futures_util::future::join_all;
use tonic::Status;
use tonic::transport::Channel;

use super::basis::{Basis, Undone};
use super::bundles::{bundle, missing, of_files, with_copies};
use super::{effects, parts, versions};
use crate::ports::{Candidate, Ports};
use crate::rpc::reply::off_thread;
use crate::text_codec::is_node_local;

/// Timeout for a member's check of a configuration.
const VERIFY_DEADLINE: Duration = Duration::from_secs(10);
/// Timeout for the members to apply and activate a version.
const ACTIVATE_DEADLINE: Duration = Duration::from_secs(20);
/// The size of the files that adds a second to these two timeouts.
const BYTES_PER_SECOND: usize = 50 << 10;
/// Additional time for another node's reply to arrive.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
/// How long a proposal is retried, every `PROPOSE_RETRY_INTERVAL`, while there is no leader.
const PROPOSE_DEADLINE: Duration = Duration::from_secs(10);
const PROPOSE_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum length of a comment, in bytes.
const MAX_COMMENT_BYTES: usize = 1_000;

/// A configuration to activate, with the options of the push.
pub(super) struct PushPlan {
    pub(super) bundle: Bundle,
    pub(super) author: String,
    pub(super) comment: String,
    pub(super) origin: String,
    /// Set if it must be refused because it is based on an older version.
    pub(super) undone: Option<Undone>,
    pub(super) dry_run: bool,
    pub(super) skip_unreachable: bool,
}

/// Checks a bundle on all members and activates it.
pub(crate) async fn push(
    ports: &Ports,
    request: proto::ConfigPushRequest,
    author: String,
) -> Result<proto::ConfigPushReply, Status> {
    let proto::ConfigBundle { files, asked } = request.bundle.unwrap_or_default();
    let bundle = bundle(files).await?;
    let bundle = off_thread(move || check_text(&bundle).map(|()| bundle)).await??;
    let missing = missing(&bundle, asked.clone()).await?;
    if !missing.is_empty() {
        return Ok(proto::ConfigPushReply { missing, ..Default::default() });
    }
    let (bundle, warning) =
        if request.shared_part { shared_part(bundle).await? } else { (bundle, None) };
    let active = ports.meta.active_configuration().await.unwrap_or_default();
    let (bundle, mut missing) = with_copies(ports, bundle, &active).await?;
    let asked = std::collections::HashSet::<_>::from_iter(asked);
    missing.retain(|name| !asked.contains(name));
    if !missing.is_empty() {
        return Ok(proto::ConfigPushReply { missing, ..Default::default() });
    }
    let proto::ConfigPushRequest { comment, origin, dry_run, skip_unreachable, .. } = request;
    let (version, main) = (request.base_version, &bundle.files()[0].0);
    let basis = Basis { version, origin: &origin, author: &author, main };
    let undone = if request.force { None } else { basis.undone(ports, &active, &bundle).await? };
    let plan = PushPlan {
        bundle: bundle.clone(),
        author,
        comment,
        origin,
        undone,
        dry_run,
        skip_unreachable,
    };
    let mut reply = execute(ports, &active, plan).await?;
    if let Some(error) = complete_file_error(&reply)
        && shared_part(bundle).await.is_ok()
    {
        let rejecting = reply.members.iter_mut().filter(|member| !is_valid(&member.diagnostics));
        rejecting.for_each(|member| member.diagnostics = vec![error.clone()]);
    }
    if let Some(own) = reply.members.first_mut() {
        own.diagnostics.extend(warning);
    }
    Ok(reply)
}

/// Refuses a configuration that is empty or has a masked secret.
pub(super) fn check_text(bundle: &Bundle) -> Result<(), Status> {
    if bundle.is_blank() {
        return Err(Status::invalid_argument(
            "nothing was changed: the configuration is empty, so no client could send mail. If \
             it comes from standard input, check that the input is passed on (kubectl exec needs \
             -i)",
        ));
    }
    let is_masked = |(_, text): &&(String, String)| text.lines().any(has_masked_secret);
    if let Some((name, _)) = bundle.files().iter().find(is_masked) {
        return Err(Status::invalid_argument(format!(
            "nothing was changed: {name} has ******** instead of a secret. `mtactl config show \
             --secrets` prints a configuration that can be pushed"
        )));
    }
    Ok(())
}

/// One error in place of those for several node-local lines. A node's complete file has many such
/// lines, and also conflicts with the file that the node runs with.
fn complete_file_error(reply: &proto::ConfigPushReply) -> Option<proto::Diagnostic> {
    let all = reply.members.first()?.diagnostics.iter();
    let local: Vec<_> = all.filter(|one| is_node_local(one)).collect();
    let [first, _, ..] = local[..] else { return None };
    let text = format!(
        "the file has {} node-local settings, as a node's complete file does: push only its \
         shared settings with `mtactl config push --shared-part FILE`",
        local.len()
    );
    Some(proto::Diagnostic { text, ..first.clone() })
}

/// Reactivates an earlier version by pushing its files as a new version.
pub(crate) async fn rollback(
    ports: &Ports,
    request: proto::ConfigRollbackRequest,
    author: String,
) -> Result<proto::ConfigPushReply, Status> {
    if request.version == 0 {
        return Err(Status::invalid_argument("a version to roll back to is required"));
    }
    let old = versions::configuration(ports, request.version).await?;
    let comment = match request.comment {
        none if none.is_empty() => format!("back to version {}", request.version),
        comment => comment,
    };
    let plan = PushPlan {
        bundle: of_files(old.files).await?,
        author,
        comment,
        origin: "config rollback".to_owned(),
        undone: None,
        dry_run: request.dry_run,
        skip_unreachable: request.skip_unreachable,
    };
    execute(ports, &ports.meta.active_configuration().await.unwrap_or_default(), plan).await
}

/// Removes the node-local settings from a complete configuration. Also returns a warning that names
/// those which the other nodes may need.
async fn shared_part(bundle: Bundle) -> Result<(Bundle, Option<proto::Diagnostic>), Status> {
    let reduce = move || (bundle.shared_part(), bundle.omitted_overridable().join(", "));
    let (shared, omitted) = off_thread(reduce).await?;
    let shared = shared
        .map_err(|error| Status::invalid_argument(format!("nothing was changed: {error}")))?;
    let warning = (!omitted.is_empty()).then(|| proto::Diagnostic {
        severity: proto::Severity::Warning.into(),
        text: format!(
            "not shared with the other nodes: {omitted}; add these settings to the file of each \
             node that needs them"
        ),
        ..Default::default()
    });
    Ok((shared, warning))
}

/// Checks a bundle on this node, on behalf of the node that is pushing it.
pub(crate) async fn verify(
    ports: &Ports,
    request: proto::ConfigVerifyRequest,
) -> Result<proto::ConfigVerifyReply, Status> {
    let shared = bundle(request.files).await?;
    let Candidate { diagnostics, config } = ports.runtime.candidate(Some(shared)).await?;
    let effects = effects::of(ports, config, request.is_preview).await;
    Ok(proto::ConfigVerifyReply { diagnostics, effects })
}

/// Waits until this node has tried to activate a version.
pub(crate) async fn wait(
    ports: &Ports,
    request: proto::ConfigAwaitRequest,
) -> proto::ConfigAwaitReply {
    let longest =
        ACTIVATE_DEADLINE + Duration::from_secs((Bundle::MAX_BYTES / BYTES_PER_SECOND) as u64);
    let limit = Duration::from_millis(request.wait_ms.into()).min(longest);
    let mut in_force = ports.runtime.in_force();
    let tried = in_force.wait_for(|state| state.tried >= request.version);
    // After a timeout, the current state is reported all the same.
    let _late = tokio::time::timeout(limit, tried).await.is_err();
    let state = ports.runtime.in_force().borrow().clone();
    proto::ConfigAwaitReply { running: state.version, tried: state.tried, refused: state.refused }
}

/// Checks the plan's bundle, and activates it in place of `previous`.
pub(super) async fn execute(
    ports: &Ports,
    previous: &Configuration,
    plan: PushPlan,
) -> Result<proto::ConfigPushReply, Status> {
    use proto::ConfigOutcome as Outcome;
    if plan.comment.len().max(plan.origin.len()) > MAX_COMMENT_BYTES {
        return Err(Status::invalid_argument(format!(
            "the comment or the file's name is longer than {MAX_COMMENT_BYTES} bytes"
        )));
    }
    let (cluster, active) = (ports.meta.cluster().borrow().clone(), previous.version);
    let mut members = verify_everywhere(ports, &cluster, &plan.bundle, plan.dry_run).await;
    let silent = members.iter().any(|member| !member.unreachable.is_empty());
    let same = previous.files.as_slice() == plan.bundle.files();
    let refused = if members.iter().any(|member| !is_valid(&member.diagnostics)) {
        Some(Outcome::Rejected)
    } else if silent && !plan.skip_unreachable {
        Some(Outcome::Unreachable)
    } else if same {
        Some(Outcome::Unchanged)
    } else if plan.undone.is_some() {
        Some(Outcome::Outdated)
    } else if plan.dry_run {
        Some(Outcome::Acceptable)
    } else {
        None
    };
    let reply = |outcome: Outcome, version, members| proto::ConfigPushReply {
        outcome: outcome.into(),
        version,
        members,
        ..Default::default()
    };
    if let Some(outcome) = refused {
        let undone = plan.undone.filter(|_| outcome == Outcome::Outdated);
        let (base_version, diff) = undone.map(|it| (it.since, it.diff)).unwrap_or_default();
        return Ok(proto::ConfigPushReply {
            base_version,
            diff,
            ..reply(outcome, active, members)
        });
    }
    match propose(ports, active, &plan).await? {
        None => {
            let now = ports.meta.cluster().borrow().configuration.as_ref().map_or(0, |c| c.version);
            Ok(reply(Outcome::Overtaken, now, members))
        }
        Some(version) => {
            await_everywhere(ports, version, &plan.bundle, &mut members).await;
            Ok(reply(Outcome::Pushed, version, members))
        }
    }
}

/// Commits the configuration and returns its version, or `None` if another version became active
/// first. The proposal is retried during a leader election. It applies only while `expected` is the
/// active version, so a retry cannot take effect a second time.
async fn propose(ports: &Ports, expected: u64, plan: &PushPlan) -> Result<Option<u64>, Status> {
    let bundle = plan.bundle.clone();
    let (files, parts) = off_thread(move || match bundle.into_files() {
        large if config_parts::are_needed(&large) => (Vec::new(), config_parts::split(large)),
        whole => (whole, Vec::new()),
    })
    .await?;
    let configuration = Configuration {
        version: expected + 1,
        pushed_at: Timestamp::now(),
        author: plan.author.clone(),
        comment: plan.comment.clone(),
        origin: plan.origin.clone(),
        files,
    };
    let deadline = monotonic() + ports.peers.failover_timeout(PROPOSE_DEADLINE);
    let mut answer_lost = false;
    loop {
        let change = Change::configure(expected, &configuration);
        match parts::propose(&*ports.meta, change, &parts).await {
            Ok(ChangeOutcome::Number(version)) => {
                tracing::info!(
                    "configuration, version {version}, pushed by {}",
                    configuration.author
                );
                return Ok(Some(version));
            }
            Ok(ChangeOutcome::Refused | ChangeOutcome::Done) if answer_lost => {
                let files = plan.bundle.files().to_vec();
                return Ok(committed_earlier(ports, Configuration { files, ..configuration }).await);
            }
            Ok(ChangeOutcome::Refused | ChangeOutcome::Done) => return Ok(None),
            Err(ReportError::Stopping) => return Err(Status::unavailable("mtad is stopping")),
            Err(error @ ReportError::TooLarge) => {
                return Err(crate::rpc::reply::not_recorded(error));
            }
            Err(ReportError::LostLeadership) if monotonic() < deadline => {
                answer_lost = true;
                tokio::time::sleep(PROPOSE_RETRY_INTERVAL).await;
            }
            Err(ReportError::LostLeadership) => {
                return Err(Status::unavailable(
                    "the change was not confirmed: `mtactl config history` shows whether it was \
                     made; if it was not, too few nodes are up",
                ));
            }
        }
    }
}

/// Returns the version if `pushed` was committed by an earlier attempt whose reply was lost.
async fn committed_earlier(ports: &Ports, pushed: Configuration) -> Option<u64> {
    let version = pushed.version;
    let mut cluster = ports.meta.cluster();
    let known =
        cluster.wait_for(|c| c.configuration.as_ref().is_some_and(|c| c.version >= version));
    let _late = tokio::time::timeout(ANSWER_DEADLINE, known).await.is_err();
    let stored = ports.meta.configuration(version).await?;
    (Configuration { origin: pushed.origin.clone(), ..stored } == pushed).then_some(version)
}

/// Checks a bundle on all members. This node's result comes first, then the others by node id.
pub(crate) async fn verify_everywhere(
    ports: &Ports,
    cluster: &Cluster,
    bundle: &Bundle,
    is_preview: bool,
) -> Vec<proto::ConfigMember> {
    let me = ports.meta.me();
    let others = cluster
        .members
        .iter()
        .filter(|(node, member)| **node != me && member.standing != MemberLifecycle::Removing)
        .map(|(node, _)| (*node, cluster.shown_name(*node).to_owned()))
        .map(|(node, name)| verify_there(ports, node, name, bundle, is_preview));
    let (mut here, others) =
        tokio::join!(verify_here(ports, me, bundle.clone(), is_preview), join_all(others));
    if cluster.members.len() > 1 {
        cluster.shown_name(me).clone_into(&mut here.name);
    }
    std::iter::once(here).chain(others).collect()
}

async fn verify_here(
    ports: &Ports,
    me: NodeId,
    bundle: Bundle,
    is_preview: bool,
) -> proto::ConfigMember {
    let name = ports.runtime.figures().host_name;
    let mut member = proto::ConfigMember { node: me.0, name, ..Default::default() };
    match ports.runtime.candidate(Some(bundle)).await {
        Ok(Candidate { diagnostics, config }) => {
            member.diagnostics = diagnostics;
            member.effects = effects::of(ports, config, is_preview).await;
        }
        Err(refusal) => member.unreachable = refusal.to_string(),
    }
    member
}

async fn verify_there(
    ports: &Ports,
    node: NodeId,
    name: String,
    bundle: &Bundle,
    is_preview: bool,
) -> proto::ConfigMember {
    let mut member = proto::ConfigMember { node: node.0, name, ..Default::default() };
    let file = |(name, text): &(String, String)| proto::ConfigFile {
        name: name.clone(),
        text: text.clone(),
    };
    let request =
        proto::ConfigVerifyRequest { files: bundle.files().iter().map(file).collect(), is_preview };
    let asked = async move |mut client: AdminClient<Channel>| client.config_verify(request).await;
    match call_peer(ports, node, VERIFY_DEADLINE + extra_time(bundle), asked).await {
        Ok(reply) => (member.diagnostics, member.effects) = (reply.diagnostics, reply.effects),
        Err(reason) => member.unreachable = reason,
    }
    member
}

/// The time that a member may need for a bundle because of its size.
fn extra_time(bundle: &Bundle) -> Duration {
    let bytes: usize = bundle.files().iter().map(|(_, text)| text.len()).sum();
    Duration::from_secs((bytes / BYTES_PER_SECOND) as u64)
}

/// Waits until each reachable member has tried the version, and records which version it runs.
pub(crate) async fn await_everywhere(
    ports: &Ports,
    version: u64,
    bundle: &Bundle,
    members: &mut [proto::ConfigMember],
) {
    let (me, limit) = (ports.meta.me().0, ACTIVATE_DEADLINE + extra_time(bundle));
    let wait_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
    let request = proto::ConfigAwaitRequest { version, wait_ms };
    let answers = members.iter().map(|member| async move {
        if !member.unreachable.is_empty() {
            return Err(member.unreachable.clone());
        }
        if member.node == me {
            return Ok(wait(ports, request).await);
        }
        let asked =
            async move |mut client: AdminClient<Channel>| client.config_await(request).await;
        call_peer(ports, NodeId(member.node), limit + ANSWER_DEADLINE, asked).await
    });
    let answers = join_all(answers).await;
    for (member, answer) in members.iter_mut().zip(answers) {
        match answer {
            Ok(reply) => {
                member.running = reply.running;
                member.refused = reply.refused;
            }
            Err(reason) => member.unreachable = reason,
        }
    }
}

/// Calls the admin service of another node, with a timeout. The call takes the bulk connection, so
/// that its files do not delay heartbeats.
async fn call_peer<T>(
    ports: &Ports,
    node: NodeId,
    deadline: Duration,
    call: impl AsyncFnOnce(AdminClient<Channel>) -> Result<tonic::Response<T>, Status>,
) -> Result<T, String> {
    let client = AdminClient::new(ports.peers.bulk(node)?)
        .max_decoding_message_size(MAX_CONFIG_MESSAGE_BYTES);
    match tokio::time::timeout(deadline, call(client)).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no answer within {} s", deadline.as_secs())),
    }
}

/// Whether there are no errors. Warnings do not prevent a configuration from being used.
pub(crate) fn is_valid(diagnostics: &[proto::Diagnostic]) -> bool {
    !diagnostics.iter().any(|one| one.severity() == proto::Severity::Error)
}
