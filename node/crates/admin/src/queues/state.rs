//! The state of a queue: what its recipients wait for, which limit slows it, how long it will take
//! to empty, and whether it has a delivery problem. Every tool gets these from here.
//!
//! A queue's mail is spread over the nodes. Each node counts its own recipients by what they wait
//! for (a *census*). The node that was asked adds these counts up, and derives the state from the
//! sum, the configuration and the replicated state.

pub(super) mod cause;
pub(super) mod census;
mod derive;
mod facts;
mod limit;
mod release;
pub(crate) mod stuck;
mod wording;

use convoy_base::id::{NodeId, QueueName};
use convoy_proto::admin as proto;
use convoy_proto::backlog::queue_states_client::QueueStatesClient;
use convoy_proto::backlog::{CensusRequest, QueueCensus, QueueState};

pub(crate) use self::census::MAX_QUEUES;
pub(crate) use self::facts::Circumstances;
use crate::ports::Ports;
use crate::rpc::fan_out;

/// How much of the store is read for a list of queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// A small sample of the first few queues.
    Low,
    /// A small sample of as many queues as allowed.
    Medium,
    /// Like `Medium`, but a large sample if the queues are few.
    High,
}

impl Effort {
    fn request(self, rows: &[proto::QueueRow]) -> CensusRequest {
        const FIRST: usize = 50;
        const FEW: usize = 10;
        let count = if self == Self::Low { FIRST } else { MAX_QUEUES };
        CensusRequest {
            queues: rows.iter().take(count).map(|row| row.name.clone()).collect(),
            is_thorough: self == Self::High && rows.len() <= FEW,
        }
    }
}

/// The states of the queues in `rows`. The mail of a node that takes no census, such as one of
/// release 0.2.0, is judged by the row, as is that of the last queues of a long list.
pub(crate) async fn of_rows(
    ports: &Ports,
    is_asked: impl Fn(NodeId) -> bool,
    rows: &[proto::QueueRow],
    effort: Effort,
) -> Vec<QueueState> {
    let (sums, is_complete) = take_census(ports, is_asked, effort.request(rows)).await;
    let (mut sums, around) = (sums.into_iter(), Circumstances::new(ports));
    let state = |row: &proto::QueueRow| {
        let sum = match sums.next() {
            Some(sum) if is_complete => sum,
            sum => census::completed(sum.unwrap_or_default(), row),
        };
        let Ok(queue) = row.name.parse::<QueueName>();
        derive::state(&sum, &around.facts(&queue, row.avoids_retry()))
    };
    rows.iter().map(state).collect()
}

/// The states of up to [`MAX_QUEUES`] queues, from this node and the others that answer.
pub(crate) async fn of_names(
    ports: &Ports,
    is_asked: impl Fn(NodeId) -> bool,
    queues: Vec<String>,
) -> Vec<QueueState> {
    let request = CensusRequest { queues: queues.clone(), is_thorough: false };
    let (mut sums, is_complete) = take_census(ports, is_asked, request).await;
    sums.iter_mut().for_each(|sum| sum.is_estimate |= !is_complete);
    let around = Circumstances::new(ports);
    let state = |(name, sum): (&String, &QueueCensus)| {
        let Ok(queue) = name.parse::<QueueName>();
        derive::state(sum, &around.facts(&queue, false))
    };
    queues.iter().zip(&sums).map(state).collect()
}

/// The sum of the nodes' censuses for each queue, and whether all nodes that were asked answered.
async fn take_census(
    ports: &Ports,
    is_asked: impl Fn(NodeId) -> bool,
    request: CensusRequest,
) -> (Vec<QueueCensus>, bool) {
    if request.queues.is_empty() {
        return (Vec::new(), true);
    }
    let others = fan_out::call_service_at(ports, fan_out::DEADLINE, is_asked, |connection| {
        let client = QueueStatesClient::new(connection);
        let mut client = client.max_decoding_message_size(fan_out::MAX_REPLY_BYTES);
        let request = request.clone();
        async move { Ok(client.census(request).await?.into_inner().queues) }
    });
    let ((others, missing), mut sums) = tokio::join!(others, census::here(ports, &request));
    for (_, parts) in others {
        sums.iter_mut().zip(parts).for_each(|(sum, part)| census::add(sum, part));
    }
    (sums, missing.is_empty())
}

/// The main cause in the form of `QueueRow.waiting_for`, which speaks of all recipients.
pub(crate) fn waiting_for(state: &QueueState) -> String {
    match state.waiting.as_slice() {
        [] => String::new(),
        [only] => only.with_command(),
        [main, ..] => {
            let count = state.count(main.recipients);
            format!("for several reasons, {count} of them {}", main.with_command())
        }
    }
}
