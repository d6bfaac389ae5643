//! Finds the pauses that may keep a queue's mail waiting, with their notes.

use std::cmp::Reverse;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_proto::format::is_by_breaker;
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::model::PauseRules;

use crate::objects::commit::directory;
use crate::ports::Ports;

/// How many pauses of each sort are reported for a queue.
const MAX_NAMED_PAUSES: usize = 5;

/// The pauses with their notes, for looking up those of many queues.
pub(crate) struct PauseIndex {
    config: Arc<Config>,
    of_queues: Vec<(QueuePattern, Pause)>,
    /// The latest pauses that circuit breakers have set.
    tripped: Vec<Pause>,
    /// The first other pauses of jobs and tenants.
    others: Vec<Pause>,
}

impl PauseIndex {
    pub(crate) fn new(ports: &Ports, rules: &PauseRules) -> Self {
        let parsed = |pause: Pause| Some((QueuePattern::parse_idn(&pause.name).ok()?, pause));
        let all = directory(ports).pauses_of_senders(rules).into_iter();
        let (mut tripped, others): (Vec<_>, Vec<_>) = all.partition(is_by_breaker);
        tripped.sort_by_key(|pause| Reverse(pause.note.as_ref().map(|note| note.since)));
        tripped.truncate(MAX_NAMED_PAUSES);
        Self {
            tripped,
            config: ports.runtime.config(),
            of_queues: rules.pauses(PauseType::Queue).filter_map(parsed).collect(),
            others: others.into_iter().take(MAX_NAMED_PAUSES).collect(),
        }
    }

    /// The pauses of a queue, and of the domain in it whose own queue would be `own` or else of
    /// all domains that `queue-to` puts there. If none of its mail is due, also the pauses of jobs
    /// and tenants that may be the cause. Those of circuit breakers are always included, because
    /// the operator may not know of them.
    pub(crate) fn of(
        &self,
        queue: &QueueName,
        own: Option<&QueueName>,
        on_hold: bool,
    ) -> Vec<Pause> {
        let applies = |rule: &QueuePattern| {
            let is_member = |domain| self.config.queue_domain(domain, &queue.vmta) == queue.domain;
            rule.matches(queue)
                || self.config.shared_queues(queue).iter().any(|it| rule.matches(it))
                || own.map_or_else(
                    || {
                        rule.matches_vmta(&queue.vmta)
                            && rule.single_domain().is_some_and(is_member)
                    },
                    |own| rule.matches(own),
                )
        };
        let direct =
            self.of_queues.iter().filter(|(rule, _)| applies(rule)).map(|(_, pause)| pause);
        let others = self.others.iter().filter(|_| on_hold);
        direct.take(MAX_NAMED_PAUSES).chain(&self.tripped).chain(others).cloned().collect()
    }
}
