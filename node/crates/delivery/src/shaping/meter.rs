//! Counts the replies that connections get, by queue and source address, until the node reports
//! them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{MessageId, QueueName};
use convoy_base::serial::Mutex;
use convoy_config::DomainSettings;
use convoy_config::model::reply_table::{Scope, Throttle};
use convoy_config::settings::Rate;
use convoy_message::address::{Address, ReversePath};
use convoy_message::reply_urls;
use convoy_message::sender_domains::SenderDomains;
use convoy_proto::format::plain;
use convoy_proto::shaping::{Flow, Limits, Sample};
use convoy_smtp::client::Phase;
use convoy_state::erasure::Person;
use tokio::sync::Notify;

use super::row::millis;
use super::window::per_hour;

/// Maximum number of queues and addresses that are counted between two reports.
const MAX_TALLIES: usize = 10_000;
/// Maximum number of flows in a sample. Half of them are reserved for throttled mail.
const MAX_FLOWS: usize = 1000;
/// The number of throttled messages that are remembered, so that their retries are recognised.
const MAX_REMEMBERED: usize = 16;
/// The length at which a reply is truncated in the evidence, apart from its URLs.
const MAX_REPLY_CHARS: usize = 300;

/// The message of a transaction, as it is stored.
#[derive(Clone, Copy)]
pub(crate) struct Mail<'a> {
    pub(crate) id: MessageId,
    pub(crate) sender: &'a ReversePath,
    /// The tenant for which its sender domains are shaped; may be empty.
    pub(crate) tenant: &'a str,
    /// The message or its header section.
    pub(crate) header: &'a [u8],
}

/// The result of a transaction for one recipient.
#[derive(Clone, Copy)]
pub(crate) struct Answer<'a> {
    pub(crate) recipient: &'a Address,
    /// Whether the recipient has been tried before.
    pub(crate) is_retry: bool,
    /// `None` for any reply that is not throttling, even a rejection.
    pub(crate) throttled: Option<Throttled<'a>>,
}

/// A throttling reply, or a repeated disconnect and its description.
#[derive(Clone, Copy)]
pub(crate) struct Throttled<'a> {
    pub(crate) phase: Phase,
    pub(crate) throttle: Throttle,
    pub(crate) reply: &'a str,
}

/// The counts of one queue and source address since the last report.
#[derive(Default)]
struct Tally {
    sample: Sample,
    /// The flows, by sender domains and recipient domain, which they do not contain yet.
    flows: HashMap<(SenderDomains, String), Flow>,
    /// The accepted connections that are open.
    open: u32,
}

impl Tally {
    fn take(&mut self) -> Sample {
        let Sample { provider, vmta, source, interval_ms, ceiling, .. } = &self.sample;
        let next = Sample {
            provider: provider.clone(),
            vmta: vmta.clone(),
            source: source.clone(),
            interval_ms: *interval_ms,
            ceiling: *ceiling,
            peak_connections: self.open,
            ..Sample::default()
        };
        let flows = self.flows.drain().map(|((senders, recipient), flow)| Flow {
            author: senders.author,
            envelope: senders.envelope,
            tenant: senders.tenant,
            recipient,
            ..flow
        });
        Sample { flows: flows.collect(), ..std::mem::replace(&mut self.sample, next) }
    }

    /// Adds the recipients that one transaction had in one domain.
    fn add(&mut self, key: (SenderDomains, String), new: Flow) {
        self.sample.passed += new.passed;
        self.sample.throttled += new.unexplained;
        let room = if new.reply.is_empty() { MAX_FLOWS / 2 } else { MAX_FLOWS };
        if self.flows.len() >= room && !self.flows.contains_key(&key) {
            return;
        }
        let flow = self.flows.entry(key).or_default();
        flow.transactions += 1;
        flow.passed += new.passed;
        flow.unexplained += new.unexplained;
        flow.of_address += new.of_address;
        flow.of_author += new.of_author;
        flow.of_envelope += new.of_envelope;
        flow.of_sender += new.of_sender;
        flow.of_recipient += new.of_recipient;
        if !new.reply.is_empty() {
            flow.reply = new.reply;
        }
    }
}

type SharedTally = Arc<Mutex<Tally>>;

/// The messages that were last throttled by a reply without a scope, oldest first, and whether a
/// retry of each has passed. If none has, the message itself may be what the provider dislikes.
#[derive(Default)]
struct ThrottledMessages(VecDeque<(MessageId, bool)>);

impl ThrottledMessages {
    /// Notes that a recipient was throttled, and returns whether that is evidence about other mail.
    fn on_throttled(&mut self, message: MessageId, is_retry: bool) -> bool {
        if let Some((_, has_passed)) = self.0.iter().find(|(id, _)| *id == message) {
            return *has_passed || !is_retry;
        }
        if self.0.len() == MAX_REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back((message, false));
        true
    }

    fn on_retry_passed(&mut self, message: MessageId) {
        if let Some((_, has_passed)) = self.0.iter_mut().find(|(id, _)| *id == message) {
            *has_passed = true;
        }
    }
}

/// The counts of this node.
#[derive(Default)]
pub(crate) struct Meters {
    tallies: Mutex<HashMap<(QueueName, IpAddr), SharedTally>>,
    throttled: Arc<Mutex<ThrottledMessages>>,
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
        Some(Meter {
            tally,
            throttled: Arc::clone(&self.throttled),
            stage: Stage::Opening,
            has_shared_server: false,
        })
    }

    /// Masks an address in the replies that have not been reported.
    pub(crate) fn erase(&self, person: &Person) {
        for tally in self.tallies.lock().values() {
            let mut tally = tally.lock();
            person.mask(&mut tally.sample.reply);
            for flow in tally.flows.values_mut() {
                person.mask(&mut flow.reply);
            }
        }
    }

    /// Takes the counts since the last call, and forgets the queues without a connection.
    pub(crate) fn take(&self) -> Vec<Sample> {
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
    throttled: Arc<Mutex<ThrottledMessages>>,
    stage: Stage,
    /// Whether the server's limit on connections is used up by the mail for other providers too.
    has_shared_server: bool,
}

/// Whether a connection counts as one that the server allows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The server has not accepted a `MAIL` yet. Some servers refuse a connection only then.
    Opening,
    Open,
    Closed,
}

impl Meter {
    /// Notes that the server has accepted a `MAIL`.
    pub(crate) fn on_open(&mut self) {
        if self.stage == Stage::Opening {
            self.stage = Stage::Open;
            let mut tally = self.tally.lock();
            tally.open += 1;
            tally.sample.opened += 1;
            tally.sample.peak_connections = tally.sample.peak_connections.max(tally.open);
        }
    }

    /// Notes that the connection ends. Its session may keep the meter while it commits results or
    /// opens the next connection.
    pub(crate) fn on_close(&mut self) {
        if std::mem::replace(&mut self.stage, Stage::Closed) == Stage::Open {
            self.tally.lock().open -= 1;
        }
    }

    /// Notes that a refusal of this connection says nothing about its provider, because the server
    /// has the mail of other providers too.
    pub(crate) const fn ignore_refused_connection(&mut self) {
        self.has_shared_server = true;
    }

    /// Counts throttling outside a transaction, where only the address can be meant.
    pub(crate) fn on_refusal(&self, throttle: Throttle, reply: &str) {
        let Tally { sample, open, .. } = &mut *self.tally.lock();
        match throttle {
            Throttle::Rate(None | Some(Scope::SourceAddress)) => sample.throttled += 1,
            Throttle::Connections if self.has_shared_server => return,
            Throttle::Connections => {
                // The server may have allowed more connections before it began to refuse them.
                if sample.refused == 0 {
                    sample.peak_connections = *open;
                }
                sample.refused += 1;
            }
            Throttle::Rate(Some(_)) | Throttle::MessagesPerConnection => return,
        }
        sample.reply = quote(reply);
    }

    /// Notes that the server takes only this many messages on a connection.
    pub(crate) fn on_message_limit(&self, messages: u32) {
        let known = &mut self.tally.lock().sample.messages_per_connection;
        if messages > 0 && (*known == 0 || messages < *known) {
            *known = messages;
        }
    }

    /// Counts the recipients of a transaction that got a reply.
    pub(crate) fn on_transaction<'a>(
        &self,
        mail: Mail<'_>,
        answers: impl IntoIterator<Item = Answer<'a>>,
    ) {
        let senders = SenderDomains::of(mail.sender, mail.header).for_tenant(mail.tenant);
        let mut flows: BTreeMap<String, Flow> = BTreeMap::new();
        let mut is_refused = false;
        for Answer { recipient, is_retry, throttled } in answers {
            let Some(throttled) = throttled else {
                if is_retry {
                    self.throttled.lock().on_retry_passed(mail.id);
                }
                flows.entry(recipient.domain_key()).or_default().passed += 1;
                continue;
            };
            match throttled.throttle {
                Throttle::Connections if std::mem::replace(&mut is_refused, true) => {}
                Throttle::Connections => self.on_refusal(throttled.throttle, throttled.reply),
                Throttle::Rate(None) if !self.throttled.lock().on_throttled(mail.id, is_retry) => {}
                Throttle::Rate(scope) => {
                    let flow = flows.entry(recipient.domain_key()).or_default();
                    *counter(flow, scope, &throttled, &senders) += 1;
                    flow.of_address += u64::from(scope == Some(Scope::SourceAddress));
                    flow.reply = quote(throttled.reply);
                }
                Throttle::MessagesPerConnection => {}
            }
        }
        let mut tally = self.tally.lock();
        for (recipient, flow) in flows {
            if flow.unexplained > 0 {
                tally.sample.reply.clone_from(&flow.reply);
            }
            tally.add((senders.clone(), recipient), flow);
        }
    }
}

/// The count of `flow` to which a throttled recipient belongs. A reply that names the address is
/// weighed like one without a scope, since providers give it for the mail of one domain too.
fn counter<'a>(
    flow: &'a mut Flow,
    scope: Option<Scope>,
    throttled: &Throttled<'_>,
    senders: &SenderDomains,
) -> &'a mut u64 {
    match scope {
        Some(Scope::SenderDomain) => {}
        Some(Scope::RecipientDomain) => return &mut flow.of_recipient,
        Some(_) | None => return &mut flow.unexplained,
    }
    let knows_only_envelope = matches!(throttled.phase, Phase::Mail | Phase::Rcpt | Phase::Data);
    match senders.named_in(throttled.reply) {
        Some(domain) if domain == senders.author => &mut flow.of_author,
        Some(_) => &mut flow.of_envelope,
        None if knows_only_envelope && !senders.envelope.is_empty() => &mut flow.of_envelope,
        None => &mut flow.of_sender,
    }
}

fn quote(reply: &str) -> String {
    plain(&reply_urls::shorten(reply, MAX_REPLY_CHARS))
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.on_close();
    }
}

#[cfg(test)]
mod tests;
