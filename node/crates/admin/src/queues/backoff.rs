//! `set queue --mode`, `disable source`, `enable source`, `show disabled sources`, and why a queue
//! is in back-off mode.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_proto::admin as proto;
use convoy_state::meta::model::{Change, Changed, Said};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::meta::throttle::{End, MOST_PATTERNS, MOST_QUEUES, Restraints, Subject, Word};
use tonic::Status;

use crate::rpc::reply::{not_recorded, refused};
use crate::service::Ports;

/// Who changed it, where no reply did.
const BY_OPERATOR: &str = "by administrator";

/// What is known of modes, for looking many queues up.
pub(crate) struct Modes {
    restraints: Arc<Restraints>,
    config: Arc<Config>,
    now: Timestamp,
}

/// A queue is in back-off mode.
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

    /// None for a queue in normal mode.
    pub(crate) fn backoff(&self, queue: &QueueName) -> Option<Backoff> {
        let word = self.restraints.last_word(queue, None).filter(|word| word.holds)?;
        let after = self.config.queue(&queue.domain, &queue.vmta).backoff.to_normal_after;
        word.holds_at(self.now, after).then(|| Backoff {
            since: word.since,
            until: word.ends(after),
            reason: word.reason.clone(),
        })
    }

    /// The directive that sets a limit of a queue in the mode that it has, by that of normal mode.
    pub(crate) fn directive<'n>(&self, queue: &QueueName, usual: &'n str) -> &'n str {
        // All queues of a virtual MTA together have no mode.
        let has_mode = queue.domain != "*" && self.backoff(queue).is_some();
        if has_mode { self.config.limit_in_backoff(queue, usual) } else { usual }
    }

    /// Connections that a queue may have on all nodes together, and the directive that says so.
    pub(crate) fn most_connections(&self, queue: &QueueName) -> Option<(u32, &'static str)> {
        let settings = self.config.queue(&queue.domain, &queue.vmta);
        let most = match self.backoff(queue) {
            Some(_) => settings.backoff.max_smtp_out,
            None => settings.max_smtp_out,
        };
        Some((most?, self.directive(queue, "max-smtp-out")))
    }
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

fn known(ports: &Ports) -> Arc<Restraints> {
    Arc::clone(&ports.meta.cluster().borrow().restraints)
}

/// Says an operator's word; tells whether it changes anything that is known here.
async fn say(
    ports: &Ports,
    subject: Subject,
    holds: bool,
    end: End,
) -> Result<proto::SwitchReply, Status> {
    let pattern = QueuePattern::parse(&subject.queues).map_err(refused)?;
    let (known, now) = (known(ports), Timestamp::now());
    let held = |(other, word): (&Subject, &Word)| {
        let same = QueuePattern::parse(&other.queues).is_ok_and(|other| other.touches(&pattern));
        other.source == subject.source && word.holds && same
    };
    // Back-off mode begins anew, and with it the time until it ends.
    let changed = holds || known.all().any(held);
    let reason = BY_OPERATOR.to_owned();
    let word = Word { holds, since: now, end, reason, index: 0 };
    let said = [Said { subject, word, instead_of: None }];
    match ports.meta.change(Change::restrain(&said)).await.map_err(not_recorded)? {
        Changed::Number(0) | Changed::Refused => Err(Status::resource_exhausted(format!(
            "{MOST_PATTERNS} patterns or {MOST_QUEUES} queues are set already: use one pattern \
             with * instead of many"
        ))),
        Changed::Number(_) | Changed::Done => {
            Ok(proto::SwitchReply { changed, still_held_by: Vec::new() })
        }
    }
}

/// Sets the queues that match to normal or back-off mode.
pub(crate) async fn set_mode(
    ports: &Ports,
    request: &proto::SetQueueModeRequest,
) -> Result<proto::SwitchReply, Status> {
    let queues = QueuePattern::parse(&request.pattern).map_err(refused)?.to_string();
    let (holds, name) = match request.mode() {
        proto::QueueMode::Unspecified => {
            return Err(Status::invalid_argument("say --mode=normal or --mode=backoff"));
        }
        proto::QueueMode::Backoff => (true, "backoff"),
        proto::QueueMode::Normal => (false, "normal"),
    };
    let reply =
        say(ports, Subject { source: None, queues: queues.clone() }, holds, End::Configured);
    let reply = reply.await?;
    tracing::info!("queue(s) {queues} set to {name} mode by administrator");
    Ok(reply)
}

fn source(text: &str) -> Result<IpAddr, Status> {
    text.parse().map_err(|_| Status::invalid_argument(format!("`{text}` is not an IP address")))
}

/// Keeps the queues that match from using a source address.
pub(crate) async fn disable(
    ports: &Ports,
    request: &proto::DisableSourceRequest,
) -> Result<proto::SwitchReply, Status> {
    let source = source(&request.source)?;
    let queues = QueuePattern::parse(&request.pattern).map_err(refused)?.to_string();
    let end = match request.reenable_after_ms {
        0 => End::Never,
        ms => End::At(Timestamp::now() + Duration::from_millis(ms)),
    };
    let subject = Subject { source: Some(source), queues: queues.clone() };
    let reply = say(ports, subject, true, end).await?;
    tracing::info!("source address {source} disabled for queue(s) {queues} by administrator");
    Ok(reply)
}

/// Lets them use it again.
pub(crate) async fn enable(
    ports: &Ports,
    request: &proto::EnableSourceRequest,
) -> Result<proto::SwitchReply, Status> {
    let source = source(&request.source)?;
    let queues = QueuePattern::parse(&request.pattern).map_err(refused)?.to_string();
    let subject = Subject { source: Some(source), queues: queues.clone() };
    let reply = say(ports, subject, false, End::Never).await?;
    tracing::info!("source address {source} enabled for queue(s) {queues} by administrator");
    Ok(reply)
}

/// Source addresses that queues must not use now.
pub(crate) fn disabled(
    ports: &Ports,
    request: &proto::DisabledSourcesRequest,
) -> Result<proto::DisabledSourcesReply, Status> {
    let wanted = match request.pattern.as_str() {
        "" => QueuePattern::all(),
        text => QueuePattern::parse(text).map_err(refused)?,
    };
    let now = Timestamp::now();
    let source = |(subject, word): (&Subject, &Word)| {
        let queues = QueuePattern::parse(&subject.queues).ok()?;
        let source = subject.source.filter(|_| word.holds_at(now, None))?;
        queues.touches(&wanted).then(|| proto::DisabledSource {
            source: source.to_string(),
            queues: subject.queues.clone(),
            since_ms: word.since.as_millis(),
            until_ms: word.ends(None).map_or(0, Timestamp::as_millis),
            reason: word.reason.clone(),
        })
    };
    Ok(proto::DisabledSourcesReply { sources: known(ports).all().filter_map(source).collect() })
}
