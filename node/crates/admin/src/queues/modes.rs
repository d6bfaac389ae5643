//! Looks up whether queues are in back-off mode, and which source addresses are disabled for them.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_proto::text_codec;
use convoy_state::meta::throttle::{ThrottleTarget, Throttles};

use super::advice::TimedReply;
use crate::ports::Ports;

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

pub(super) fn known(ports: &Ports) -> Arc<Throttles> {
    Arc::clone(&ports.meta.cluster().borrow().restraints)
}
