//! Holds the warm-up quota of a cold virtual MTA whose address a provider throttles or blocks.
//!
//! Sessions report negative replies to [`HoldRequests`], and one task proposes a hold for each
//! queue. The meta group stores at most one hold for a queue and day, whichever node asks.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_config::model::reply_table::{Cause, Reading, Scope};
use convoy_message::reply_urls;
use convoy_proto::format::plain;
use convoy_proto::shaping::Controller;
use convoy_proto::shaping::controller::Phase;
use convoy_proto::warmup::Hold;
use convoy_state::api::Meta;
use convoy_state::erasure::Person;
use convoy_state::meta::shaping::Controllers;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;

/// The most requests that a node keeps.
const MAX_REQUESTS: usize = 10_000;
/// The length at which a reply is truncated in a reason, apart from its URLs.
const QUOTED_MAX: usize = 200;
/// How long a request is kept. Until then, it may be proposed, or it suppresses repetitions.
const LIFETIME: Duration = Duration::from_secs(3600);
/// How often the requests are examined while there are any.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The circumstances of a reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sighting {
    pub(crate) source: Option<IpAddr>,
    /// Whether adaptive shaping counts the reply.
    pub(crate) is_shaped: bool,
    /// Whether a pattern disables the address because of the reply.
    pub(crate) disables_source: bool,
    /// Whether a pattern with `mode=backoff` matches the reply.
    pub(crate) backs_off: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    /// The reply does not say whose mail it means. It counts if shaping cuts this address's rate.
    AwaitsCut(IpAddr),
    /// The reply counts at once.
    Due,
}

impl Sighting {
    /// The state in which a request for this reply begins; `None` if it is not about the address.
    fn state(self, reading: Reading) -> Option<State> {
        let is_limit = matches!(reading.cause, Cause::Rate | Cause::Reputation | Cause::Listed);
        if reading.blocks_address()
            || is_limit && reading.scope == Some(Scope::SourceAddress)
            || self.disables_source && !reading.is_narrow()
        {
            return Some(State::Due);
        }
        let is_throttle =
            is_limit && reading.is_temporary || reading.cause == Cause::Unknown && self.backs_off;
        let judged = self.source.filter(|_| self.is_shaped);
        (is_throttle && reading.scope.is_none())
            .then(|| judged.map_or(State::Due, State::AwaitsCut))
    }
}

/// A queue has a request for each address whose rate may yet be cut.
type Key = (QueueName, State);

struct Request {
    at: Timestamp,
    day: u32,
    reason: String,
    is_proposed: bool,
}

/// The requests of this node. It does no I/O and takes the time as an argument.
#[derive(Default)]
struct Requests(HashMap<Key, Request>);

impl Requests {
    /// Whether a new request would add anything.
    fn needs(&self, key: &Key, day: u32) -> bool {
        self.0.get(key).map_or(self.0.len() < MAX_REQUESTS, |known| known.day != day)
    }

    /// Forgets old requests, and returns the holds to propose.
    fn due(&mut self, controllers: &Controllers, now: Timestamp) -> Vec<(State, Hold)> {
        self.0.retain(|_, request| now.since(request.at) < LIFETIME);
        let is_due = |((queue, state), request): &(&Key, &Request)| match *state {
            _ if request.is_proposed => false,
            State::AwaitsCut(source) => controllers
                .get(&queue.domain, source)
                .is_some_and(|controller| is_cut_since(controller, request.at)),
            State::Due => true,
        };
        let hold = |((queue, state), request): (&Key, &Request)| {
            let QueueName { domain, vmta } = queue.clone();
            let (day, reason) = (request.day, request.reason.clone());
            (*state, Hold { domain, vmta, day, reason, ..Hold::default() })
        };
        self.0.iter().filter(is_due).map(hold).collect()
    }

    fn mark_proposed(&mut self, state: State, Hold { domain, vmta, day, .. }: Hold) {
        if let Some(request) = self.0.get_mut(&(QueueName { domain, vmta }, state)) {
            request.is_proposed |= request.day == day;
        }
    }
}

/// Whether the controller has lowered the rate since `at`. One that is blocked, or that an operator
/// has fixed, cannot lower it, and counts too.
fn is_cut_since(controller: &Controller, at: Timestamp) -> bool {
    let mut previous = u64::MAX;
    let is_cut = controller.adjustments.iter().any(|adjustment| {
        let rate = adjustment.limits.and_then(|limits| limits.per_hour).unwrap_or(u64::MAX);
        rate < std::mem::replace(&mut previous, rate) && adjustment.at >= at.0
    });
    is_cut
        || controller.fixed_until > at.0
        || matches!(controller.phase, Some(Phase::BlockedSince(_)))
}

/// Collects the replies that hold a quota, until the meta group has them.
pub(crate) struct HoldRequests {
    config: Arc<ArcSwap<Config>>,
    requests: Mutex<Requests>,
    added: Notify,
}

impl HoldRequests {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self { config, requests: Mutex::default(), added: Notify::new() }
    }

    /// Masks an address in the quoted replies.
    pub(crate) fn erase(&self, person: &Person) {
        for request in self.requests.lock().0.values_mut() {
            person.mask(&mut request.reason);
        }
    }

    /// Takes note of a negative reply in a queue.
    pub(crate) fn on_reply(
        &self,
        queue: &QueueName,
        reply: &str,
        reading: Reading,
        sighting: Sighting,
    ) {
        let Some(state) = sighting.state(reading) else { return };
        self.add(queue, state, || {
            let quoted = plain(&reply_urls::shorten(reply, QUOTED_MAX));
            let source = sighting.source.map_or("the address".to_owned(), |it| it.to_string());
            format!("{source} got \"{quoted}\"")
        });
    }

    /// Takes note of a disconnect that adaptive shaping counts as throttling.
    pub(crate) fn on_silent_disconnect(&self, queue: &QueueName, source: IpAddr) {
        let reason = || format!("connections from {source} were closed without a reply");
        self.add(queue, State::AwaitsCut(source), reason);
    }

    fn add(&self, queue: &QueueName, state: State, reason: impl FnOnce() -> String) {
        if !self.config.load().holds_warm_up(queue) {
            return;
        }
        let (key, at) = ((queue.clone(), state), Timestamp::now());
        let (day, mut requests) = (at.local_day(), self.requests.lock());
        if requests.needs(&key, day) {
            requests.0.insert(key, Request { at, day, reason: reason(), is_proposed: false });
            self.added.notify_one();
        }
    }

    /// Proposes the holds until it is dropped. A proposal that fails is repeated.
    pub(crate) async fn run(&self, meta: &dyn Meta) {
        loop {
            let is_idle = self.requests.lock().0.is_empty();
            if is_idle {
                self.added.notified().await;
            } else {
                sleep(CHECK_INTERVAL).await;
            }
            let cluster = Arc::clone(&meta.cluster().borrow());
            let due = self.requests.lock().due(&cluster.shaping, Timestamp::now());
            self.propose(meta, due).await;
        }
    }

    async fn propose(&self, meta: &dyn Meta, holds: Vec<(State, Hold)>) {
        for (state, hold) in holds {
            let proposal = meta.hold_warm_up(Hold { node: meta.me().0, ..hold.clone() });
            let outcome = timeout(PROPOSAL_TIMEOUT, proposal).await;
            debug!("proposed to hold the warm-up of {}/{}: {outcome:?}", hold.domain, hold.vmta);
            if !matches!(outcome, Ok(Ok(_))) {
                return;
            }
            self.requests.lock().mark_proposed(state, hold);
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::model::reply_table::Echoes;
    use convoy_proto::shaping::{Adjustment, Limits};

    use super::*;

    const SOURCE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn only_a_reply_about_the_address_holds_a_quota() {
        use Cause::{Blocked, Connections, Greylisting, MailboxFull, Rate, Reputation, Unknown};
        use Scope::{Connection, Mailbox, RecipientDomain, SenderDomain, SourceAddress};
        let unshaped = Sighting { source: Some(SOURCE), ..Sighting::default() };
        let shaped = Sighting { is_shaped: true, ..unshaped };
        let (due, awaits) = (Some(State::Due), Some(State::AwaitsCut(SOURCE)));
        for (cause, scope, sighting, expected) in [
            (Rate, Some(SourceAddress), shaped, due),
            (Reputation, Some(SourceAddress), unshaped, due),
            (Blocked, Some(SourceAddress), shaped, due),
            (Rate, None, unshaped, due),
            (Rate, None, shaped, awaits),
            (Unknown, None, Sighting { backs_off: true, ..shaped }, awaits),
            (Unknown, None, Sighting { disables_source: true, ..shaped }, due),
            (Unknown, None, unshaped, None),
            (Rate, Some(SenderDomain), Sighting { backs_off: true, ..unshaped }, None),
            (Blocked, Some(SenderDomain), unshaped, None),
            (Rate, Some(RecipientDomain), unshaped, None),
            (Rate, Some(Mailbox), unshaped, None),
            (MailboxFull, Some(Mailbox), Sighting { disables_source: true, ..unshaped }, None),
            (Greylisting, None, unshaped, None),
            (Connections, Some(Connection), unshaped, None),
            (Connections, Some(SourceAddress), unshaped, None),
        ] {
            let reading = Reading { cause, scope, is_temporary: true };
            assert_eq!(sighting.state(reading), expected, "{reading:?} {sighting:?}");
        }
    }

    #[test]
    fn only_a_later_cut_confirms_a_throttle_without_a_scope() {
        for (rates, expected) in [
            (&[(10, 500)][..], true),
            (&[(5, 500), (11, 400)], true),
            (&[(5, 500)], false),
            (&[(5, 500), (11, 600)], false),
        ] {
            let adjustment = |&(at, rate): &(u64, u64)| Adjustment {
                at,
                limits: Some(Limits { per_hour: Some(rate), connections: None }),
                ..Adjustment::default()
            };
            let adjustments = rates.iter().map(adjustment).collect();
            let controller = Controller { adjustments, ..Controller::default() };
            assert_eq!(is_cut_since(&controller, Timestamp(10)), expected, "{rates:?}");
        }
    }

    #[test]
    fn a_queue_is_proposed_once_unless_that_is_turned_off() {
        let text = "<virtual-mta warm>\n cold-virtual-mta cold\n</virtual-mta>\n\
            <virtual-mta cold>\n</virtual-mta>\n<domain *>\n max-cold-virtual-mta-msg 1/d,2/d\n\
            </domain>\n<domain b.example>\n hold-warm-up-when-throttled no\n</domain>\n";
        let config = Arc::new(Config::from_text(text).unwrap());
        let reply = "421 4.7.0 rate limit exceeded";
        let reading = config.read_reply(reply, &Echoes::default());
        let holds = HoldRequests::new(Arc::new(ArcSwap::new(config)));
        let see = |queue: &str, is_shaped| {
            let sighting = Sighting { source: Some(SOURCE), is_shaped, ..Sighting::default() };
            holds.on_reply(&queue.parse().unwrap(), reply, reading, sighting);
        };
        let due = |later: Duration| {
            holds.requests.lock().due(&Controllers::default(), Timestamp::now() + later)
        };
        see("a.example/cold", true);
        see("a.example/warm", false);
        see("b.example/cold", false);
        assert_eq!(due(Duration::ZERO), []);
        see("a.example/cold", false);
        let [(state, hold)]: [(State, Hold); 1] = due(Duration::ZERO).try_into().unwrap();
        assert_eq!(hold.reason, format!("192.0.2.1 got \"{reply}\""));
        assert_eq!(due(Duration::ZERO).len(), 1, "it is repeated until the meta group has it");

        let (key, day): (Key, _) = (("a.example/cold".parse().unwrap(), state), hold.day);
        holds.requests.lock().mark_proposed(state, hold);
        assert_eq!(due(Duration::ZERO), []);
        let needs = |day| holds.requests.lock().needs(&key, day);
        assert!(!needs(day) && needs(day + 1));
        assert_eq!(due(LIFETIME * 2), []);
        assert!(needs(day));

        for source in [SOURCE, SOURCE, [192, 0, 2, 2].into()] {
            holds.on_silent_disconnect(&key.0, source);
        }
        assert_eq!(holds.requests.lock().0.len(), 2, "each address awaits its own cut");
    }
}
