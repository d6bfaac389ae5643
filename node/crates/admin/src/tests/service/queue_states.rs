//! Tests that the state of a queue agrees with the list of its recipients, over two nodes.

use std::collections::BTreeMap;

use convoy_message::{Schedule, Span};
use convoy_proto::backlog::Cause;
use convoy_proto::backlog::queue_states_client::QueueStatesClient;
use convoy_state::model::{PauseRules, Stored};

use super::fan_out::two;
use super::*;

/// Reproducible numbers from a linear congruential generator.
struct Dice(u64);

impl Dice {
    fn one_in(&mut self, sides: u64) -> bool {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33).is_multiple_of(sides)
    }

    fn message(&mut self, n: u64) -> Stored {
        let (mut message, later) =
            (stored(n, 1000), Timestamp::now() + Duration::from_secs(86_400));
        let span = Span { from: later, until: later + Duration::from_secs(60) };
        message.envelope.job = self.one_in(3).then(|| format!("job{}", n % 5));
        message.envelope.tenant = self.one_in(4).then(|| "acme".to_owned());
        message.envelope.schedule =
            self.one_in(6).then(|| Box::new(Schedule::new(vec![span]).unwrap()));
        for open in &mut message.waiting {
            (open.held, open.attempts) = (self.one_in(6), self.one_in(2).into());
            open.due = if self.one_in(2) { later } else { open.due };
            open.postponed_for = self.one_in(4).then(|| "sender domain a.example".to_owned());
            open.last = open.postponed_for.as_ref().map(|_| Outcome {
                class: Class::Deferred,
                status: Status(4, 4, 5),
                reply: String::new(),
                reason: String::new(),
                mta: String::new(),
            });
        }
        message
    }

    fn pauses(&mut self) -> PauseRules {
        let mut rules = PauseRules::of_patterns(
            Vec::from_iter(self.one_in(3).then(|| "*/vm1".to_owned())),
            Vec::from_iter(self.one_in(2).then(|| "job*".to_owned())),
        );
        rules.held_tenants =
            Arc::new(self.one_in(2).then(|| "acme".to_owned()).into_iter().collect());
        rules
    }
}

/// The cause that a row of `list` names.
fn cause_in(row: &proto::ListRow) -> Cause {
    let phrases = [
        ("it is released", Cause::Held),
        ("its queue is resumed", Cause::QueuePaused),
        ("its job is resumed", Cause::JobPaused),
        ("its tenant is resumed", Cause::TenantPaused),
        ("its schedule says", Cause::Scheduled),
        ("adaptive shaping", Cause::Throttled),
        ("its next attempt", Cause::Retry),
        ("its queue to send it", Cause::Sending),
    ];
    phrases.into_iter().find(|(phrase, _)| row.next.contains(phrase)).unwrap().1
}

#[tokio::test]
async fn the_counts_by_cause_add_up_to_the_queue_and_agree_with_the_list() {
    let (mut one, two) = two(0).await;
    let mut client = QueueStatesClient::new(one.channel.clone());
    for seed in 1..=40 {
        let mut dice = Dice(seed);
        let pauses = dice.pauses();
        for node in [&one, &two] {
            node.store.messages.lock().clear();
            (0..seed).for_each(|n| node.store.insert(dice.message(n)));
            node.store.switches.lock().clone_from(&pauses);
        }
        let items = all(one.client.list(proto::ListRequest::default()).await.unwrap().into_inner());
        let (mut listed, mut untried) = (BTreeMap::<_, u64>::new(), 0);
        for item in items.await {
            let Some(proto::list_item::Item::Row(row)) = item.item else { continue };
            untried += u64::from(row.attempts == 0 && !row.held);
            *listed.entry((row.queue.clone(), cause_in(&row))).or_default() += 1;
        }
        let reply = client.list(proto::QueuesRequest::default()).await.unwrap().into_inner();
        let (mut counted, mut counted_untried) = (BTreeMap::<_, u64>::new(), 0);
        for queue in reply.queues {
            let (row, state) = (queue.row.unwrap(), queue.state.unwrap());
            let sum: u64 = state.waiting.iter().map(|group| group.recipients).sum();
            assert_eq!([sum, state.recipients, row.recipients], [2 * seed; 3], "seed {seed}");
            assert!(!state.is_estimate, "seed {seed}");
            counted_untried += state.untried.unwrap_or(0);
            for group in &state.waiting {
                *counted.entry((row.name.clone(), group.cause())).or_default() += group.recipients;
            }
        }
        assert_eq!((counted, counted_untried), (listed, untried), "seed {seed}");
    }
}
