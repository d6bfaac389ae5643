//! Warming up source addresses that receivers do not know: the first messages of each day to a
//! domain go by a cold virtual MTA.
//!
//! It is decided once, when a message comes in. From then on the message is in the queue of the cold
//! one like any other: it is tried again from the same address, which greylisting asks for, and does
//! not count again. Were it decided at delivery, all nodes would have to agree before each attempt,
//! and a queue could not say from which address its mail goes.
//!
//! The state of the meta group knows how many messages went today, see
//! [`crate::queue::cluster::warm_up`]. What this node was given of them is in [`Purse`].

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_config::settings::Config;
use convoy_dns::mx_cache::Exchangers;
use convoy_message::{Recipient, RecordType};
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, Changed};
use convoy_state::model::Submission;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use parking_lot::Mutex;
use tracing::{debug, warn};

/// How long a message may wait until it is known whether it goes by a cold virtual MTA.
const PATIENCE: Duration = Duration::from_secs(2);
/// After a question without an answer nobody waits for another one for so long.
const SILENT_FOR: Duration = Duration::from_secs(5);
/// Domains and virtual MTAs that a day is counted for; mail to more goes by the warm ones.
const PAIRS_MAX: usize = 100_000;

/// Can mail of a queue be sent now, as far as operators and receivers have said?
pub type IsFree = Arc<dyn Fn(&QueueName) -> bool + Send + Sync>;

/// What it needs of the rest of the node.
pub struct WarmingUp {
    /// Counts for all nodes.
    pub meta: Arc<dyn Meta>,
    /// Cold virtual MTAs that cannot send are passed over.
    pub is_free: IsFree,
    /// Which domains have a queue together.
    pub exchangers: Arc<Exchangers>,
}

/// A question to the meta group; one answer serves all who wait for it.
type Asking = Shared<BoxFuture<'static, ()>>;

/// What this node may still send of a domain's mail by a cold virtual MTA.
#[derive(Default)]
struct Pair {
    left: u64,
    /// The schedule by which nothing is left on this day.
    spent: Option<Arc<[u64]>>,
    /// Recipients whose messages wait for an answer.
    waiting: u64,
    asking: Option<Asking>,
}

/// What this node was given of a day. A domain with a cold virtual MTA is named like its queue.
#[derive(Default)]
struct Purse {
    day: u32,
    pairs: HashMap<QueueName, Pair>,
    /// Which cold virtual MTA comes first, by the queue of the warm one.
    turns: HashMap<QueueName, usize>,
    silent_until: Option<Instant>,
    /// The log has been told that something is not counted on this day.
    has_warned: bool,
}

impl Purse {
    /// On another day, nothing of the last one is left.
    fn begin(&mut self, day: u32) {
        if self.day != day {
            *self = Self { day, silent_until: self.silent_until, ..Self::default() };
        }
    }

    /// None when there is no place for more.
    fn pair(&mut self, name: &QueueName) -> Option<&mut Pair> {
        if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(name) {
            return None;
        }
        Some(self.pairs.entry(name.clone()).or_default())
    }

    fn take(&mut self, name: &QueueName, wanted: u64) -> u64 {
        let Some(pair) = self.pairs.get_mut(name) else { return 0 };
        let taken = pair.left.min(wanted);
        pair.left -= taken;
        taken
    }

    /// Is it known that there is nothing more on this day?
    fn is_spent(&self, name: &QueueName, schedule: &[u64]) -> bool {
        self.pairs.get(name).is_some_and(|pair| {
            pair.left == 0 && pair.spent.as_deref().is_some_and(|spent| spent == schedule)
        })
    }

    /// An answer about `day`. Whoever waits for it takes his part out of the purse.
    fn answered(
        &mut self,
        day: u32,
        name: &QueueName,
        schedule: &Arc<[u64]>,
        answer: Result<Changed, String>,
        now: Instant,
    ) {
        if self.day != day {
            return;
        }
        let Some(pair) = self.pairs.get_mut(name) else { return };
        pair.asking = None;
        match answer {
            Ok(Changed::Number(given)) if given > 0 => pair.left += given,
            Ok(Changed::Number(_) | Changed::Done) => pair.spent = Some(Arc::clone(schedule)),
            Ok(Changed::Refused) => {
                pair.spent = Some(Arc::clone(schedule));
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn!(
                        "{name} is not warmed up today: there are too many domains to be counted, or \
                         the clocks of nodes differ by a day"
                    );
                }
            }
            Err(reason) => {
                debug!("mail for {name} goes by the warm virtual MTA for now: {reason}");
                self.silent_until = Some(now + SILENT_FOR);
            }
        }
    }

    /// The place in the list of cold virtual MTAs at which a message begins.
    fn turn(&mut self, queue: &QueueName, among: usize) -> usize {
        if among < 2 || (self.turns.len() >= PAIRS_MAX && !self.turns.contains_key(queue)) {
            return 0;
        }
        let turn = self.turns.entry(queue.clone()).or_default();
        let now = *turn % among;
        *turn = now + 1;
        now
    }
}

/// Decides which messages go by cold virtual MTAs.
pub(crate) struct WarmUp {
    around: WarmingUp,
    purse: Arc<Mutex<Purse>>,
}

/// Recipients that wait for an answer, as long as somebody waits for them.
struct Waiting<'a> {
    purse: &'a Mutex<Purse>,
    name: &'a QueueName,
    count: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(pair) = self.purse.lock().pairs.get_mut(self.name) {
            pair.waiting = pair.waiting.saturating_sub(self.count);
        }
    }
}

impl WarmUp {
    pub(crate) fn new(around: WarmingUp) -> Self {
        Self { around, purse: Arc::default() }
    }

    /// Gives recipients the queues of cold virtual MTAs as long as these have something left of the
    /// day. The rows of the reception tell the same, unless they name a pool.
    pub(crate) async fn divert(&self, config: &Config, submission: &mut Submission) {
        let day = Timestamp::now().local_day();
        self.purse.lock().begin(day);
        let recipients = &submission.envelope.recipients;
        let mut queues: BTreeMap<&QueueName, Vec<usize>> = BTreeMap::new();
        for (number, recipient) in recipients.iter().enumerate() {
            queues.entry(&recipient.queue).or_default().push(number);
        }
        let chosen = queues.into_iter().map(|(queue, numbers)| {
            let exchangers = self.around.exchangers.as_ref();
            let choice = Choice { config, exchangers, recipients, queue, day };
            self.choose(choice, numbers)
        });
        let chosen: Vec<(usize, QueueName)> =
            join_all(chosen).await.into_iter().flatten().collect();
        for (number, queue) in chosen {
            // Its own rows come first, one for each recipient, if there are any.
            let row = submission.records.get_mut(number);
            if let Some(record) = row.filter(|record| record.kind == RecordType::Receipt) {
                if record.vmta_pool.is_empty() {
                    record.vmta.clone_from(&queue.vmta);
                }
                record.queue = queue.to_string();
            }
            submission.envelope.recipients[number].queue = queue;
        }
    }

    /// The recipients of one queue that go by another one, and by which. They stay together as far
    /// as there is enough left for all.
    async fn choose(&self, choice: Choice<'_>, mut numbers: Vec<usize>) -> Vec<(usize, QueueName)> {
        let mut chosen = Vec::new();
        let Some((cold, schedule)) = choice.config.warm_up_by(choice.queue) else { return chosen };
        // A domain that turns out to be in a rollup must not have had a number of its own.
        let QueueName { domain, vmta } = choice.queue;
        if !choice.exchangers.is_settled(choice.config, domain, vmta) {
            return chosen;
        }
        let first = self.purse.lock().turn(choice.queue, cold.len());
        for vmta in cold.iter().cycle().skip(first).take(cold.len()) {
            let Some(number) = numbers.first() else { break };
            let domain = choice.queue.domain.clone();
            let name = QueueName { domain, vmta: vmta.clone() };
            let is_spent = self.purse.lock().is_spent(&name, &schedule);
            if is_spent || !(self.around.is_free)(&choice.by(vmta, *number)) {
                continue;
            }
            let taken = self.take(choice.day, &name, &schedule, numbers.len() as u64).await;
            let taken = usize::try_from(taken).unwrap_or(usize::MAX).min(numbers.len());
            chosen.extend(numbers.drain(..taken).map(|number| (number, choice.by(vmta, number))));
        }
        chosen
    }

    /// Takes up to `wanted`, and asks for more where that is not enough.
    async fn take(&self, day: u32, name: &QueueName, schedule: &Arc<[u64]>, wanted: u64) -> u64 {
        let mut taken = self.purse.lock().take(name, wanted);
        while taken < wanted {
            let count = wanted - taken;
            let Some((asking, _waiting)) = self.ask(day, name, schedule, count) else { break };
            asking.await;
            // Others may have been faster: then there is another answer to wait for.
            taken += self.purse.lock().take(name, count);
        }
        taken
    }

    /// None when there is no more, or nobody to ask.
    fn ask<'a>(
        &'a self,
        day: u32,
        name: &'a QueueName,
        schedule: &Arc<[u64]>,
        count: u64,
    ) -> Option<(Asking, Waiting<'a>)> {
        let mut purse = self.purse.lock();
        let is_silent = purse.silent_until.is_some_and(|until| monotonic() < until);
        if is_silent || purse.day != day || purse.is_spent(name, schedule) {
            return None;
        }
        let pair = purse.pair(name)?;
        pair.waiting += count;
        let wanted = pair.waiting;
        let asking = pair.asking.get_or_insert_with(|| self.claim(day, name, schedule, wanted));
        let asking = asking.clone();
        drop(purse);
        Some((asking, Waiting { purse: &self.purse, name, count }))
    }

    /// Asks the meta group. Nothing happens before somebody waits for it.
    fn claim(&self, day: u32, name: &QueueName, schedule: &Arc<[u64]>, wanted: u64) -> Asking {
        let (meta, purse) = (Arc::clone(&self.around.meta), Arc::clone(&self.purse));
        let (name, schedule) = (name.clone(), Arc::clone(schedule));
        let claim = Change::claim_warm_up((&name.domain, &name.vmta), day, &schedule, wanted);
        async move {
            let answer = match tokio::time::timeout(PATIENCE, meta.change(claim)).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err("no answer in time".to_owned()),
            };
            purse.lock().answered(day, &name, &schedule, answer, monotonic());
        }
        .boxed()
        .shared()
    }
}

/// Recipients of one queue, and the day.
#[derive(Clone, Copy)]
struct Choice<'a> {
    config: &'a Config,
    exchangers: &'a Exchangers,
    recipients: &'a [Recipient],
    queue: &'a QueueName,
    day: u32,
}

impl Choice<'_> {
    /// The queue of a recipient by another virtual MTA, which may have a `queue-to` of its own, or be
    /// that of a rollup.
    fn by(&self, vmta: &str, number: usize) -> QueueName {
        let domain = self.recipients[number].address.domain_key();
        let domain = self.exchangers.queue_domain(self.config, &domain, vmta);
        QueueName { domain, vmta: vmta.to_owned() }
    }
}

#[cfg(test)]
mod tests;
