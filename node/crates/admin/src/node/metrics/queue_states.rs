//! The metrics of the states of the largest queues.

use std::collections::BTreeSet;

use convoy_proto::backlog::{QueueState, Waiting};

use super::writer::{MetricsWriter, label};

pub(super) fn write(page: &mut MetricsWriter, states: &[QueueState]) {
    let with = |state: &QueueState, name, value: String| {
        format!("{},{}", queue_labels(state), label(name, &value))
    };
    page.family(
        "convoy_provider_queue_trouble",
        "gauge",
        "1 for each kind of delivery problem that one of the largest queues has, cluster-wide.",
        states.iter().flat_map(|state| {
            state.trouble().map(move |trouble| (with(state, "reason", trouble.name()), 1))
        }),
    );
    page.family(
        "convoy_provider_queue_waiting_recipients",
        "gauge",
        "Recipients of the largest queues in the whole cluster, by what they wait for; an estimate \
         for a long queue.",
        states.iter().flat_map(|state| {
            let causes: BTreeSet<_> = state.waiting.iter().map(Waiting::cause).collect();
            let count = move |cause| state.recipients_with(cause);
            causes.into_iter().map(move |it| (with(state, "cause", it.name()), count(it)))
        }),
    );
    page.family(
        "convoy_provider_queue_drain_seconds",
        "gauge",
        "Estimated time until the mail of one of the largest queues has had its next attempt; \
         absent if there is no rate to go by.",
        states.iter().filter_map(|state| Some((queue_labels(state), state.drain_s?))),
    );
    page.family(
        "convoy_provider_queue_expiring_recipients",
        "gauge",
        "Estimated recipients of the largest queues that will expire before their next attempt.",
        states.iter().map(|state| (queue_labels(state), state.expiring)),
    );
}

fn queue_labels(state: &QueueState) -> String {
    let (provider, vmta) = state.queue.split_once('/').unwrap_or((&state.queue, ""));
    [label("provider", provider), label("vmta", vmta)].join(",")
}

#[cfg(test)]
pub(super) mod tests {
    use convoy_proto::backlog::{Cause, Trouble};

    use super::*;

    pub(in crate::node::metrics) fn figures() -> Vec<QueueState> {
        let paused =
            Waiting { cause: Cause::JobPaused.into(), recipients: 4, ..Waiting::default() };
        vec![QueueState {
            queue: "a.example/v".to_owned(),
            waiting: vec![paused.clone(), paused],
            trouble: vec![Trouble::NoSource.into()],
            drain_s: Some(60),
            expiring: 7,
            ..QueueState::default()
        }]
    }

    #[test]
    fn groups_with_one_cause_share_a_series() {
        let text = crate::node::metrics::text(&crate::node::metrics::tests::figures());
        for line in [
            r#"trouble{QUEUE,reason="no_source"} 1"#,
            r#"waiting_recipients{QUEUE,cause="job_paused"} 8"#,
            "drain_seconds{QUEUE} 60",
            "expiring_recipients{QUEUE} 7",
        ] {
            let line = line.replace("QUEUE", r#"provider="a.example",vmta="v""#);
            let found = text.lines().filter_map(|it| it.strip_prefix("convoy_provider_queue_"));
            assert_eq!(found.filter(|it| *it == line).count(), 1, "{line} in\n{text}");
        }
    }
}
