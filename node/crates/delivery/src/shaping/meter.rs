//! Counts the replies that connections get, by queue and source address, until the node reports
//! them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::QueueName;
use convoy_config::DomainSettings;
use convoy_config::settings::Rate;
use convoy_message::reply_urls;
use convoy_message::throttling::Throttling;
use convoy_schema::format::plain;
use convoy_schema::shaping::{Limits, Sample};
use convoy_smtp::client::{Phase, RemoteReply};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::row::millis;
use super::window::per_hour;

/// Maximum number of queues and addresses that are counted between two reports.
const MAX_TALLIES: usize = 10_000;
/// The length at which a reply is truncated in the evidence, apart from its URLs.
const MAX_REPLY_CHARS: usize = 300;

/// The counts of one queue and source address since the last report.
#[derive(Default)]
struct Tally {
    sample: Sample,
    /// The accepted connections that are open.
    open: u32,
}

impl Tally {
    fn take(&mut self) -> Sample {
        let sample = self.sample.clone();
        let Sample { passed, throttled, opened, refused, peak_connections, reply, .. } =
            &mut self.sample;
        (*passed, *throttled, *opened, *refused, *peak_connections) = (0, 0, 0, 0, self.open);
        reply.clear();
        sample
    }
}

type SharedTally = Arc<Mutex<Tally>>;

/// The counts of this node.
#[derive(Default)]
pub(crate) struct Meters {
    tallies: Mutex<HashMap<(QueueName, IpAddr), SharedTally>>,
    /// Notified when counting begins after a time without connections.
    pub(super) started: Notify,
}

impl Meters {
    /// Creates the meter of a new connection, unless too many queues are being counted.
    pub(crate) fn meter(
        &self,
        queue: &QueueName,
        source: IpAddr,
        settings: &DomainSettings,
        interval: Duration,
    ) -> Option<Meter> {
        let (mut tallies, key) = (self.tallies.lock(), (queue.clone(), source));
        if tallies.is_empty() {
            self.started.notify_one();
        } else if tallies.len() >= MAX_TALLIES && !tallies.contains_key(&key) {
            return None;
        }
        let tally = Arc::clone(tallies.entry(key).or_default());
        let mut counts = tally.lock();
        let sample = &mut counts.sample;
        (sample.provider, sample.vmta) = (queue.domain.clone(), queue.vmta.clone());
        (sample.source, sample.interval_ms) = (source.to_string(), millis(interval));
        sample.ceiling = Some(ceiling(settings, source));
        drop(counts);
        Some(Meter { tally, is_open: false, offered: 1, recipients: 0, is_refused: false })
    }

    /// Takes the counts since the last call, and forgets the queues without a connection.
    pub(super) fn take(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        self.tallies.lock().retain(|_, tally| {
            let has_connection = Arc::strong_count(tally) > 1;
            samples.push(tally.lock().take());
            has_connection
        });
        samples
    }
}

/// The configured limits of a queue for one source address.
fn ceiling(settings: &DomainSettings, source: IpAddr) -> Limits {
    let rates = [settings.max_msg_rate, settings.source_ip_max_msg_rate.of(source)];
    let hourly = |rate: Rate| per_hour(rate.events, rate.period) as u64;
    let connections = [settings.max_smtp_out, settings.source_ip_max_smtp_out.of(source)];
    Limits {
        per_hour: rates.into_iter().flatten().map(hourly).min(),
        connections: connections.into_iter().flatten().min(),
    }
}

/// Counts the replies of one connection.
pub(crate) struct Meter {
    tally: SharedTally,
    /// Whether the server has accepted a `MAIL`. Some servers refuse a connection only then.
    is_open: bool,
    /// The recipients of the current transaction, all of which a refusal of `MAIL` concerns.
    pub(crate) offered: u64,
    /// The accepted recipients of the current transaction.
    recipients: u64,
    /// Whether the transaction is over, so that the replies to its pipelined commands mean nothing.
    is_refused: bool,
}

impl Meter {
    /// Counts a reply. `kind` is its classification, if it is negative.
    pub(crate) fn on_reply(&mut self, phase: Phase, reply: &RemoteReply, kind: Option<Throttling>) {
        let recipients = match (phase, kind) {
            (Phase::Mail, None) => return self.begin_transaction(),
            (Phase::Rcpt | Phase::Data | Phase::End, _) if self.is_refused => return,
            (Phase::Rcpt, None) => return self.recipients += 1,
            (Phase::Rcpt, Some(_)) => 1,
            (Phase::End, _) | (Phase::Data | Phase::Body, Some(_)) => {
                std::mem::take(&mut self.recipients)
            }
            (Phase::Mail, Some(_)) => {
                (self.is_refused, self.recipients) = (true, 0);
                self.offered
            }
            (_, Some(Throttling::Rate | Throttling::Connections)) => 1,
            (_, _) => return,
        };
        let sample = &mut self.tally.lock().sample;
        match kind {
            Some(Throttling::Rate) => sample.throttled += recipients,
            Some(Throttling::Connections) => sample.refused += 1,
            Some(Throttling::Unrelated | Throttling::Unknown) | None => {
                return sample.passed += recipients;
            }
        }
        sample.reply = plain(&reply_urls::shorten(&reply.to_string(), MAX_REPLY_CHARS));
    }

    fn begin_transaction(&mut self) {
        (self.is_refused, self.recipients) = (false, 0);
        if !std::mem::replace(&mut self.is_open, true) {
            let mut tally = self.tally.lock();
            tally.open += 1;
            tally.sample.opened += 1;
            tally.sample.peak_connections = tally.sample.peak_connections.max(tally.open);
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.tally.lock().open -= u32::from(self.is_open);
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;
    use convoy_message::throttling::classify;

    use super::Phase::{Data, End, Greeting, Mail, Rcpt};
    use super::*;

    const SLOW: &str = "451 slow down";

    #[test]
    fn each_recipient_is_counted_once() {
        let config = Config::from_text("").unwrap();
        let queue: QueueName = "a.example/v".parse().unwrap();
        let settings = config.queue(&queue.domain, &queue.vmta);
        let (mail, rcpt, data) = ((Mail, "250 ok"), (Rcpt, "250 ok"), (Data, "354 go"));
        // The recipients that passed and were throttled, and the connections opened and refused.
        for (replies, expected) in [
            (&[mail, rcpt, rcpt, data, (End, "250 ok")][..], [2, 0, 1, 0]),
            (&[mail, rcpt, rcpt, data, (End, SLOW)], [0, 2, 1, 0]),
            (&[mail, rcpt, (Rcpt, SLOW), data, (End, "250 ok")], [1, 1, 1, 0]),
            (&[mail, (Rcpt, "450 greylisted"), (Rcpt, "550 no"), (Data, "554 no")], [2, 0, 1, 0]),
            (&[(Mail, SLOW), (Rcpt, "503 no"), (Data, "503 no")], [0, 2, 0, 0]),
            (&[(Greeting, "421 too many connections")], [0, 0, 0, 1]),
            (&[(Greeting, "421 rate limit exceeded")], [0, 1, 0, 0]),
            (&[(Greeting, "421 shutting down")], [0, 0, 0, 0]),
        ] {
            let meters = Meters::default();
            let source = [192, 0, 2, 1].into();
            let mut meter = meters.meter(&queue, source, &settings, Duration::ZERO).unwrap();
            meter.offered = 2;
            for (phase, text) in replies {
                let (code, lines) = (text[..3].parse().unwrap(), vec![text[4..].to_owned()]);
                let reply = RemoteReply { code, enhanced: None, lines };
                meter.on_reply(*phase, &reply, (code >= 400).then(|| classify(text)));
            }
            drop(meter);
            let Sample { passed, throttled, opened, refused, .. } = meters.take()[0];
            assert_eq!([passed, throttled, opened, refused], expected, "{replies:?}");
            assert_eq!(meters.take(), []);
        }
    }
}
