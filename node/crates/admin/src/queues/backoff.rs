//! Back-off mode and disabled source addresses: the `set queue --mode`, `disable source`, `enable
//! source` and `show disabled sources` calls.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;
use convoy_state::meta::model::{Change, ChangeOutcome, ThrottleProposal};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::meta::throttle::{
    MAX_PATTERN_SETTINGS, MAX_QUEUE_SETTINGS, ThrottleExpiry, ThrottleSetting, ThrottleTarget,
};
use tonic::Status;

use super::diversions;
use super::filter::queues_or_all;
use super::modes::known;
use super::selection::Selection;
use crate::ports::Ports;
use crate::rpc::reply::not_recorded;

/// Records an operator's change of a mode or a source address, for the queues that `pattern` names
/// and the shared queues of its domain. The reply says whether it changed the state known to this
/// node.
async fn record_change(
    ports: &Ports,
    (source, pattern): (Option<IpAddr>, &str),
    (holds, end): (bool, ThrottleExpiry),
    author: &str,
) -> Result<proto::SwitchReply, Status> {
    let pattern = stored_pattern(pattern)?;
    if holds {
        super::names::check_vmta(ports, &pattern).await?;
    }
    let selection = Selection::resolve(ports, pattern.clone()).await;
    let (known, now) = (known(ports), Timestamp::now());
    let held = |(other, word): (&ThrottleTarget, &ThrottleSetting)| {
        let same = QueuePattern::parse(&other.queues).is_ok_and(|other| selection.touches(&other));
        other.source == source && word.holds && same
    };
    // Setting back-off mode always counts as a change, because it restarts the timer that ends the
    // mode.
    let changed = holds || known.all().any(held);
    let reason = format!("by administrator {author}");
    let word = ThrottleSetting { holds, since: now, end, reason, index: 0 };
    let shared_queues: Vec<String> = selection.shared().iter().map(ToString::to_string).collect();
    let proposal = |queues| {
        let subject = ThrottleTarget { source, queues };
        ThrottleProposal { subject, word: word.clone(), instead_of: None }
    };
    // A setting for the unused queue would outlast a command that lifts it on the shared queue.
    let own = (!holds || !selection.is_all_shared()).then(|| pattern.to_string());
    let targets = shared_queues.iter().cloned().chain(own);
    let said: Vec<_> = targets.map(proposal).collect();
    match ports.meta.change(Change::restrain(&said)).await.map_err(not_recorded)? {
        ChangeOutcome::Number(stored) if stored < said.len() as u64 => Err(too_many_settings()),
        ChangeOutcome::Refused => Err(too_many_settings()),
        ChangeOutcome::Number(_) | ChangeOutcome::Done => {
            Ok(proto::SwitchReply { changed, shared_queues, ..proto::SwitchReply::default() })
        }
    }
}

fn too_many_settings() -> Status {
    Status::resource_exhausted(format!(
        "the limit of {MAX_PATTERN_SETTINGS} patterns or {MAX_QUEUE_SETTINGS} queues is reached: \
         use one pattern with * instead of many"
    ))
}

/// Converts an operator's pattern to its stored form. The state machine matches these patterns
/// itself, and only by A-labels.
fn stored_pattern(text: &str) -> Result<QueuePattern, Status> {
    let pattern = super::names::queues(text)?;
    if pattern.needs_u_labels() {
        return Err(Status::invalid_argument(format!(
            "`{text}` has no spelling in A-labels, which this command needs: write each \
             non-ASCII label in full, without *"
        )));
    }
    Ok(pattern)
}

/// Sets the matching queues to normal or back-off mode.
pub(crate) async fn set_mode(
    ports: &Ports,
    request: &proto::SetQueueModeRequest,
    author: &str,
) -> Result<proto::SwitchReply, Status> {
    let holds = match request.mode() {
        proto::QueueMode::Unspecified => {
            return Err(Status::invalid_argument("--mode=normal or --mode=backoff is required"));
        }
        proto::QueueMode::Backoff => true,
        proto::QueueMode::Normal => false,
    };
    record_change(ports, (None, &request.pattern), (holds, ThrottleExpiry::Configured), author)
        .await
}

fn source(text: &str) -> Result<IpAddr, Status> {
    text.parse().map_err(|_| Status::invalid_argument(format!("`{text}` is not an IP address")))
}

/// Disables a source address for the matching queues.
pub(crate) async fn disable(
    ports: &Ports,
    request: &proto::DisableSourceRequest,
    author: &str,
) -> Result<proto::SwitchReply, Status> {
    let (address, cluster) = (source(&request.source)?, Arc::clone(&ports.meta.cluster().borrow()));
    if ports.runtime.config().source_hosts_at(address).next().is_none()
        && cluster.members.values().all(|it| !it.egress_addresses.contains(&address))
    {
        return Err(Status::not_found(format!("no smtp-source-host has the address {address}")));
    }
    let target = (Some(address), request.pattern.as_str());
    let end = match request.reenable_after_ms {
        0 => ThrottleExpiry::Never,
        ms => ThrottleExpiry::At(Timestamp::now() + Duration::from_millis(ms)),
    };
    record_change(ports, target, (true, end), author).await
}

/// Re-enables a source address for the matching queues.
pub(crate) async fn enable(
    ports: &Ports,
    request: &proto::EnableSourceRequest,
    author: &str,
) -> Result<proto::SwitchReply, Status> {
    let target = (Some(source(&request.source)?), request.pattern.as_str());
    record_change(ports, target, (false, ThrottleExpiry::Never), author).await
}

/// Lists the source addresses that are currently disabled, and the resulting diversions.
pub(crate) async fn disabled(
    ports: &Ports,
    request: &proto::DisabledSourcesRequest,
) -> Result<proto::DisabledSourcesReply, Status> {
    let wanted = Selection::resolve(ports, queues_or_all(&request.pattern)?).await;
    let now = Timestamp::now();
    let source = |(subject, word): (&ThrottleTarget, &ThrottleSetting)| {
        let queues = QueuePattern::parse(&subject.queues).ok()?;
        let source = subject.source.filter(|_| word.holds_at(now, None))?;
        wanted.touches(&queues).then(|| proto::DisabledSource {
            source: source.to_string(),
            queues: subject.queues.clone(),
            since_ms: word.since.as_millis(),
            until_ms: word.ends(None).map_or(0, Timestamp::as_millis),
            reason: word.reason.clone(),
        })
    };
    let sources = known(ports).all().filter_map(source).collect();
    Ok(proto::DisabledSourcesReply { sources, diversions: diversions::selected(ports, &wanted) })
}
