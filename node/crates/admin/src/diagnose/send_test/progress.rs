//! Selects the transcript of a test message from the events of all nodes, and decides when its
//! result is known. Performs no I/O.

use std::collections::BTreeMap;

use convoy_config::settings::DeliveryType;
use convoy_proto::admin::watch_event::Event;
use convoy_proto::admin::{
    AcctRow, ConnectionFailure, RecipientState, TestLine, TestOutcome, TestResult, TestTransfer,
    WatchEvent,
};

/// Maximum number of lines kept of a connection that may not carry the message.
const LINES_MAX: usize = 500;

/// A node, and the number of one of its connections.
type Connection = (u64, u64);

/// What to do after a look at the queue.
#[derive(Debug, PartialEq)]
pub(super) enum Next {
    Wait,
    /// The queue waits because of a failure before the test, so it is retried now.
    RetryQueue,
    End(Box<TestResult>),
}

/// What is known about a test message.
#[derive(Default)]
pub(super) struct Progress {
    /// The lines that have not been shown, because their connection has not carried the message.
    unshown: BTreeMap<Connection, Vec<TestLine>>,
    /// The connections that have failed since the last transfer, oldest first.
    failures: Vec<(Connection, ConnectionFailure)>,
    /// The last connection that carried the message.
    transfer: Option<(Connection, TestTransfer)>,
    /// The message's queue at the last poll.
    queue: Option<String>,
    /// The queue's retry time from before the test.
    earlier_retry_ms: Option<u64>,
}

impl Progress {
    /// Returns the lines to show now, and the result if the event has it.
    pub(super) fn on_event(
        &mut self,
        node: u64,
        WatchEvent { at_ms, connection, event }: WatchEvent,
    ) -> (Vec<TestLine>, Option<TestResult>) {
        let connection = (node, connection);
        match event {
            Some(Event::Line(text)) => {
                let line = TestLine { at_ms, node, text };
                if self.transfer.as_ref().is_some_and(|(own, _)| *own == connection) {
                    return (vec![line], None);
                }
                let lines = self.unshown.entry(connection).or_default();
                lines.extend((lines.len() < LINES_MAX).then_some(line));
            }
            Some(Event::Failed(failure)) => self.failures.push((connection, failure)),
            Some(Event::Transfer(transfer)) => {
                self.transfer = Some((connection, transfer));
                let opening = self.unshown.remove(&connection).unwrap_or_default();
                self.failures.clear();
                return (opening, None);
            }
            Some(Event::Result(result)) => {
                return (Vec::new(), Some(TestResult { node, ..result }));
            }
            None => {}
        }
        (Vec::new(), None)
    }

    /// Judges a recipient that is still queued in a partition that `leader` leads.
    pub(super) fn on_poll(&mut self, leader: u64, state: &RecipientState, is_late: bool) -> Next {
        self.queue = Some(state.queue.clone());
        let failure = self.last_failure(leader).map(|(_, failure)| failure.detail.clone());
        let was_tried = failure.is_some() || self.transfer.is_some();
        let retry_ms = state.queue_retry_ms;
        let has_failed = retry_ms > 0 && self.earlier_retry_ms != Some(retry_ms);
        let is_stopped = (state.paused || state.held) && self.transfer.is_none();
        if has_failed && !(was_tried || is_stopped || is_late) && self.earlier_retry_ms.is_none() {
            self.earlier_retry_ms = Some(retry_ms);
            return Next::RetryQueue;
        }
        // A node that cannot be watched shows its attempt only in the queue.
        let is_deferred = state.attempts > 0 || (has_failed && (was_tried || !is_late));
        let outcome = match (is_stopped, is_deferred, is_late) {
            (true, _, _) => TestOutcome::Waiting,
            (false, true, _) => TestOutcome::Deferred,
            (false, false, true) if failure.is_some() => TestOutcome::Deferred,
            (false, false, true) => TestOutcome::Waiting,
            (false, false, false) => return Next::Wait,
        };
        let due_ms = if state.attempts > 0 { state.due_ms } else { 0 };
        Next::End(Box::new(TestResult {
            outcome: outcome.into(),
            detail: failure.unwrap_or_else(|| state.last_reply.clone()),
            node: leader,
            mta: state.last_mta.clone(),
            waiting_for: state.waiting_for.clone(),
            next_attempt_ms: if is_stopped { 0 } else { retry_ms.max(due_ms) },
            ..TestResult::default()
        }))
    }

    /// Completes the result. If the message was not delivered, also returns the lines of the
    /// connection that failed or is still being opened.
    pub(super) fn finish(&mut self, mut result: TestResult) -> (Vec<TestLine>, TestResult) {
        let node = result.node;
        let failed = self.last_failure(node).map(|(connection, _)| *connection);
        let is_pending = |key: &&Connection| {
            key.0 == node && self.failures.iter().all(|(failed, _)| failed != *key)
        };
        let pending = self.unshown.keys().rfind(is_pending).copied();
        let shown = match result.outcome() {
            TestOutcome::Delivered | TestOutcome::Unknown => None,
            TestOutcome::Bounced | TestOutcome::Deferred => failed,
            TestOutcome::Waiting => failed.or(pending.filter(|_| self.transfer.is_none())),
        };
        result.transfer = self.transfer.take().map(|(_, transfer)| transfer);
        (shown.and_then(|connection| self.unshown.remove(&connection)).unwrap_or_default(), result)
    }

    fn last_failure(&self, node: u64) -> Option<&(Connection, ConnectionFailure)> {
        self.failures.iter().rfind(|(connection, failure)| {
            connection.0 == node && self.queue.as_ref().is_none_or(|own| *own == failure.queue)
        })
    }
}

/// The result of a message that has left the queue, according to its accounting rows and the type
/// of its queue.
pub(super) fn from_rows(rows: &[AcctRow], queue_type: &DeliveryType) -> TestResult {
    let delivery_type = match queue_type {
        DeliveryType::Smtp => "smtp",
        DeliveryType::Discard { .. } | DeliveryType::Aside => "discard",
        DeliveryType::File { .. } => "file",
        DeliveryType::Pipe { .. } => "pipe",
        DeliveryType::Http(_) => "http-delivery",
        DeliveryType::Unavailable(_) => "",
    };
    let result = |row: &AcctRow| {
        let outcome = match row.kind.as_str() {
            "d" => TestOutcome::Delivered,
            "b" => TestOutcome::Bounced,
            _ => return None,
        };
        let detail = if row.diag.is_empty() { &row.status } else { &row.diag }.clone();
        let (mta, delivery_type) = (row.mta.clone(), delivery_type.to_owned());
        Some(TestResult {
            outcome: outcome.into(),
            detail,
            mta,
            delivery_type,
            ..TestResult::default()
        })
    };
    rows.iter().find_map(result).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: &str = "a.example/v";

    fn feed(progress: &mut Progress, (node, connection): Connection, event: Event) -> Vec<String> {
        texts(progress.on_event(node, WatchEvent { at_ms: 1, connection, event: Some(event) }).0)
    }

    fn texts(lines: Vec<TestLine>) -> Vec<String> {
        lines.into_iter().map(|line| line.text).collect()
    }

    fn line(text: &str) -> Event {
        Event::Line(text.to_owned())
    }

    fn failed(queue: &str) -> Event {
        Event::Failed(ConnectionFailure { queue: queue.to_owned(), detail: "refused".to_owned() })
    }

    fn queued(queue_retry_ms: u64) -> RecipientState {
        RecipientState { queue: QUEUE.to_owned(), queue_retry_ms, ..RecipientState::default() }
    }

    fn ended(next: Next) -> TestResult {
        let Next::End(result) = next else { panic!("{next:?}") };
        *result
    }

    #[test]
    fn only_the_connection_that_carries_the_message_is_shown() {
        let progress = &mut Progress::default();
        for (connection, text) in [((1, 7), "other node"), ((2, 7), "own"), ((2, 8), "other")] {
            assert!(feed(progress, connection, line(text)).is_empty());
        }
        assert_eq!(feed(progress, (2, 7), Event::Transfer(TestTransfer::default())), ["own"]);
        assert_eq!(feed(progress, (2, 7), line("MAIL")), ["MAIL"]);
        assert!(feed(progress, (1, 7), line("EHLO")).is_empty());
    }

    #[test]
    fn an_earlier_failure_of_the_queue_is_retried_once_and_is_not_the_result() {
        let progress = &mut Progress::default();
        feed(progress, (1, 1), failed("a.example/other"));
        feed(progress, (2, 1), failed(QUEUE));
        assert_eq!(progress.on_poll(1, &queued(500), false), Next::RetryQueue);
        assert_eq!(progress.on_poll(1, &queued(500), false), Next::Wait);
        feed(progress, (1, 2), line("connecting"));
        feed(progress, (1, 2), failed(QUEUE));
        let result = ended(progress.on_poll(1, &queued(900), false));
        let (lines, result) = progress.finish(result);
        assert_eq!(texts(lines), ["connecting"]);
        assert_eq!((result.outcome(), result.next_attempt_ms), (TestOutcome::Deferred, 900));
    }

    #[test]
    fn a_pause_ends_the_wait_and_a_timeout_shows_the_pending_connection() {
        let progress = &mut Progress::default();
        let paused = RecipientState { paused: true, ..queued(500) };
        assert_eq!(ended(progress.on_poll(1, &paused, false)).outcome(), TestOutcome::Waiting);
        feed(progress, (1, 1), line("connecting"));
        assert_eq!(progress.on_poll(1, &queued(0), false), Next::Wait);
        let result = ended(progress.on_poll(1, &queued(0), true));
        let (lines, result) = progress.finish(result);
        assert_eq!(
            (texts(lines), result.outcome()),
            (vec!["connecting".into()], TestOutcome::Waiting)
        );
    }

    #[test]
    fn a_result_that_no_node_reports_comes_from_the_accounting_rows() {
        let row = |kind: &str| AcctRow { kind: kind.to_owned(), ..AcctRow::default() };
        let outcome = |rows: &[AcctRow]| from_rows(rows, &DeliveryType::Smtp).outcome();
        assert_eq!(outcome(&[row("r"), row("t"), row("b")]), TestOutcome::Bounced);
        assert_eq!(outcome(&[row("r"), row("t")]), TestOutcome::Unknown);
        let discard = DeliveryType::Discard { as_bounce: false };
        assert_eq!(from_rows(&[row("d")], &discard).delivery_type, "discard");
    }
}
