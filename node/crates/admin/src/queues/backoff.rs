//! Back-off mode and disabled source addresses: the `set queue --mode`, `disable source`, `enable
//! source` and `show disabled sources` calls, and the lookup of a queue's mode.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_proto::admin as proto;
use convoy_proto::text_codec;
use convoy_state::meta::model::{Change, ChangeOutcome, ThrottleProposal};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::meta::throttle::{
    MAX_PATTERN_SETTINGS, MAX_QUEUE_SETTINGS, ThrottleExpiry, ThrottleSetting, ThrottleTarget,
    Throttles,
};
use tonic::Status;

use super::advice::TimedReply;
use super::diversions;
use super::filter::queues_or_all;
use super::selection::Selection;
use crate::ports::Ports;
use crate::rpc::reply::not_recorded;

/// A snapshot of the back-off state, for looking up the mode of many queues.
pub(crate) struct Modes {
    restraints: Arc<Throttles>,
    config: Arc<Config>,
    now: Timestamp,
}

/// The details of a queue's back-off mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(crate) since: Timestamp,
    pub(crate) until: Option<Timestamp>,
    pub(crate) reason: String,
}

impl Modes {
    pub(crate) fn new(ports: &Ports) -> Self {
        let restraints = known(ports);
        Self { restraints, config: ports.runtime.config(), now: Timestamp::now() }
    }

    /// The queue's back-off details, or `None` if it is in normal mode.
    pub(crate) fn backoff(&self, queue: &QueueName) -> Option<Backoff> {
        let word = self.restraints.last_word(queue, None).filter(|word| word.holds)?;
        let after = self.config.queue(&queue.domain, &queue.vmta).backoff.to_normal_after;
        word.holds_at(self.now, after).then(|| Backoff {
            since: word.since,
            until: word.ends(after),
            reason: word.reason.clone(),
        })
    }

    /// Whether the source address is disabled for the queue.
    pub(crate) fn is_disabled(&self, queue: &QueueName, source: IpAddr) -> bool {
        let setting = self.restraints.last_word(queue, Some(source));
        setting.is_some_and(|setting| setting.holds_at(self.now, None))
    }

    /// Whether a reply has disabled `source` for the queue or, without one, has caused back-off.
    pub(crate) fn is_by_reply(&self, queue: &QueueName, source: Option<IpAddr>) -> bool {
        let setting =
            self.restraints.last_word(queue, source).filter(|it| it.holds_at(self.now, None));
        setting.is_some_and(|it| quoted_reply(it.since, &it.reason).is_some())
    }

    /// Whether the queue has source addresses, and all of them are disabled for it.
    pub(crate) fn lacks_sources(&self, queue: &QueueName) -> bool {
        let hosts = self.config.source_hosts(&queue.vmta);
        !hosts.is_empty() && hosts.iter().all(|host| self.is_disabled(queue, host.address))
    }

    /// The replies that have put the queue into back-off mode or disabled its source addresses.
    pub(crate) fn causes(&self, queue: &QueueName) -> Vec<TimedReply> {
        let own = self.config.vmtas.get(&queue.vmta).map_or(&[][..], |vmta| &vmta.source_hosts);
        let sources = own.iter().filter(|_| self.restraints.names_sources());
        let disabled = sources.filter_map(|it| self.restraints.last_word(queue, Some(it.address)));
        let disabled = disabled.filter(|setting| setting.holds_at(self.now, None));
        let replies = disabled.filter_map(|setting| quoted_reply(setting.since, &setting.reason));
        replies.chain(self.backoff(queue).and_then(Backoff::into_reply)).collect()
    }

    /// The targets of the settings that impose back-off mode or disable an address. A later setting
    /// or the configured duration may have ended the restriction for some of their queues.
    pub(crate) fn restricted(&self) -> impl Iterator<Item = &ThrottleTarget> {
        let imposed = self.restraints.all().filter(|(_, one)| one.holds_at(self.now, None));
        imposed.map(|(target, _)| target)
    }

    /// Maps `usual`, the name of a limit's directive in normal mode, to the directive that applies
    /// in the queue's current mode.
    pub(crate) fn directive<'n>(&self, queue: &QueueName, usual: &'n str) -> &'n str {
        // Back-off mode applies to single queues, so it never affects a limit on a whole virtual
        // MTA.
        let has_mode = queue.domain != "*" && self.backoff(queue).is_some();
        if has_mode { self.config.limit_in_backoff(queue, usual) } else { usual }
    }

    /// The queue's cluster-wide connection limit, and the directive that sets it.
    pub(crate) fn max_connections(&self, queue: &QueueName) -> Option<(u32, &'static str)> {
        let settings = self.config.queue(&queue.domain, &queue.vmta);
        let most = match self.backoff(queue) {
            Some(_) => settings.backoff.max_smtp_out,
            None => settings.max_smtp_out,
        };
        Some((most?, self.directive(queue, "max-smtp-out")))
    }
}

impl Backoff {
    /// The SMTP reply that caused the mode, with its time.
    pub(crate) fn into_reply(self) -> Option<TimedReply> {
        quoted_reply(self.since, &self.reason)
    }
}

/// The SMTP reply that the reason for a setting begins by quoting, if a reply caused it.
fn quoted_reply(since: Timestamp, reason: &str) -> Option<TimedReply> {
    text_codec::quoted_reply(reason).map(|(reply, _)| (since, reply.to_owned()))
}

impl std::fmt::Display for Backoff {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "backoff mode since {}", self.since)?;
        if let Some(until) = self.until {
            write!(f, " until {until}")?;
        }
        write!(f, ": {}", self.reason)
    }
}

fn known(ports: &Ports) -> Arc<Throttles> {
    Arc::clone(&ports.meta.cluster().borrow().restraints)
}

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
