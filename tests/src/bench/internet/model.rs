//! Draws a model of the Internet from a seed: its receivers with their limits and replies, its DNS
//! records, and the mail for it. All times are in seconds.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::bench::features::INIT_DOMAIN;
use crate::dns::Entry;

/// The network of all servers.
pub(super) const NETWORK: [u8; 3] = [198, 51, 100];
/// The primary MX that answers no packet.
pub(super) const SILENT: Ipv4Addr = address(253);
/// The primary MX that refuses connections.
pub(super) const CLOSED: Ipv4Addr = address(254);
/// Messages of the campaign per second.
pub(super) const CAMPAIGN_RATE: u32 = 30;
const UNKNOWN_SHARE: f64 = 0.03;
const RATE_WINDOW_S: f64 = 60.0;
const INVENTED_WORDS: [&str; 12] = [
    "please", "knock", "again", "not", "now", "gate", "closed", "patience", "bitte", "warten",
    "porte", "moment",
];

const fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], last)
}

/// A kind of receiver. `docs/development/benchmark.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    SlidingRate,
    FixedRate,
    ConnectionsAtMail,
    ConnectionsAtGreeting,
    MessagesPerConnection,
    Hoster,
    NamePerCustomer,
    Microsoft365,
    ShortGreylisting,
    LongGreylisting,
    Postscreen,
    Tarpit,
    SilentPrimary,
    ClosedPrimary,
    BrokenTls,
    Healthy,
    /// The sender's own MX, which gets the DSNs.
    Home,
}

/// The kinds of the largest domains, by rank.
const LARGEST: [Kind; 7] = [
    Kind::SlidingRate,
    Kind::ConnectionsAtMail,
    Kind::ConnectionsAtGreeting,
    Kind::FixedRate,
    Kind::MessagesPerConnection,
    Kind::Postscreen,
    Kind::LongGreylisting,
];

/// The number of further domains of each kind. The seed draws their ranks.
const OTHERS: [(Kind, usize); 12] = [
    (Kind::SlidingRate, 45),
    (Kind::Hoster, 40),
    (Kind::NamePerCustomer, 40),
    (Kind::Microsoft365, 55),
    (Kind::ShortGreylisting, 8),
    (Kind::LongGreylisting, 10),
    (Kind::Postscreen, 8),
    (Kind::Tarpit, 6),
    (Kind::SilentPrimary, 6),
    (Kind::ClosedPrimary, 6),
    (Kind::BrokenTls, 8),
    (Kind::Healthy, 61),
];

impl Kind {
    /// Whether one receiver serves all domains of this kind.
    const fn is_shared(self) -> bool {
        matches!(
            self,
            Self::SlidingRate | Self::Hoster | Self::NamePerCustomer | Self::Microsoft365
        )
    }

    /// One of [`Self::refusals`], or for half of the receivers without a known name, an invented one.
    fn draw_refusal(self, rng: &mut StdRng) -> String {
        let codes: &[&str] = match self {
            Self::ConnectionsAtGreeting | Self::Hoster | Self::NamePerCustomer => {
                &["421", "421 4.7.0"]
            }
            Self::MessagesPerConnection => &["421 4.7.0", "451", "451 4.3.0", "452 4.4.5"],
            Self::FixedRate | Self::ShortGreylisting | Self::LongGreylisting => {
                &["450 4.2.0", "450 4.7.1", "451", "451 4.3.0"]
            }
            _ => &[],
        };
        match codes.choose(rng).filter(|_| rng.random()) {
            Some(code) => {
                let words: Vec<&str> = INVENTED_WORDS.sample(rng, 4).copied().collect();
                format!("{code} {} (rule {})", words.join(" "), rng.random_range(100..1000))
            }
            None => self.refusals().choose(rng).copied().unwrap_or_default().to_owned(),
        }
    }

    /// The replies with which such a receiver refuses. `{ip}` stands for the client's address.
    const fn refusals(self) -> &'static [&'static str] {
        match self {
            Self::SlidingRate => &[
                "421-4.7.28 Gmail has detected an unusual rate of unsolicited mail originating\r\n\
                 421 4.7.28 from your IP address. Mail has been temporarily rate limited. - gsmtp",
                "421 4.7.28 Our system has detected an unusual rate of mail from your IP Netblock",
            ],
            Self::FixedRate => &[
                "450 4.7.1 Error: too much mail from {ip}",
                "451 4.7.1 Rate limit exceeded for {ip}, try again later",
                "452 4.3.2 Too many messages, slow down",
            ],
            Self::ConnectionsAtMail => &[
                "451 4.7.652 The mail server [{ip}] has exceeded the maximum number of connections",
                "421 4.3.2 The maximum number of concurrent connections has exceeded a limit",
            ],
            Self::ConnectionsAtGreeting | Self::Hoster | Self::NamePerCustomer => &[
                "421 4.7.0 mx.example Error: too many connections from {ip}",
                "421 Too many concurrent SMTP connections from this IP address; try again later",
                "421 4.3.2 Connection limit exceeded",
            ],
            Self::MessagesPerConnection => &[
                "421 too many messages in this connection",
                "421 4.7.0 Maximum number of messages per session reached",
            ],
            Self::ShortGreylisting | Self::LongGreylisting => &[
                "450 4.2.0 Recipient address rejected: Greylisted",
                "451 4.7.1 Greylisting in action, please come back later",
                "451 Temporarily deferred by greylisting",
            ],
            Self::Postscreen => &["450 4.3.2 Service currently unavailable"],
            // After the second reply, the server closes the connection in the handshake.
            Self::BrokenTls => &["454 4.7.0 TLS not available due to local problem", "220 Ready"],
            Self::Microsoft365
            | Self::Tarpit
            | Self::SilentPrimary
            | Self::ClosedPrimary
            | Self::Healthy
            | Self::Home => &[""],
        }
    }
}

/// A mail system. Its addresses share its limits.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Receiver {
    pub(super) kind: Kind,
    pub(super) addresses: Vec<Ipv4Addr>,
    pub(super) refusal: String,
    pub(super) round_trip_s: f64,
    /// The time that it takes to greet, and to answer `RCPT` and the final dot.
    pub(super) greeting_s: f64,
    pub(super) rcpt_s: f64,
    pub(super) dot_s: f64,
    pub(super) greylisting_s: f64,
    pub(super) max_connections: usize,
    pub(super) max_per_connection: usize,
    pub(super) max_per_minute: usize,
}

impl Receiver {
    fn draw(kind: Kind, addresses: Vec<Ipv4Addr>, rng: &mut StdRng) -> Self {
        let mut it = Self {
            kind,
            addresses,
            refusal: kind.draw_refusal(rng),
            round_trip_s: 0.02 * 10_f64.powf(rng.random()),
            greeting_s: 0.0,
            rcpt_s: 0.0,
            dot_s: rng.random_range(0.02..0.3),
            greylisting_s: 0.0,
            max_connections: usize::MAX,
            max_per_connection: usize::MAX,
            max_per_minute: usize::MAX,
        };
        match kind {
            Kind::ConnectionsAtMail => it.max_connections = rng.random_range(2..=4),
            // These filter the content before they reply, so that their limits bind.
            Kind::ConnectionsAtGreeting | Kind::Hoster => {
                it.max_connections = rng.random_range(3..=5);
                it.dot_s = rng.random_range(0.7..1.2);
            }
            Kind::NamePerCustomer => it.max_connections = rng.random_range(4..=10),
            Kind::MessagesPerConnection => it.max_per_connection = rng.random_range(3..=20),
            Kind::Microsoft365 => it.dot_s = rng.random_range(0.3..0.6),
            Kind::ShortGreylisting => it.greylisting_s = rng.random_range(20.0..120.0),
            Kind::LongGreylisting => it.greylisting_s = rng.random_range(120.0..330.0),
            Kind::Tarpit => {
                (it.greeting_s, it.rcpt_s) =
                    (rng.random_range(5.0..20.0), rng.random_range(1.0..4.0));
            }
            _ => {}
        }
        it
    }
}

/// The times of the messages that count against a receiver's rate limit.
#[derive(Debug, Default)]
pub(super) struct RateWindow(VecDeque<f64>);

impl RateWindow {
    /// Counts a message, or returns the time at which the limit will admit it.
    pub(super) fn admit(&mut self, receiver: &Receiver, now: f64) -> Result<(), f64> {
        while self.0.front().is_some_and(|first| first + RATE_WINDOW_S <= now) {
            let expired = if receiver.kind == Kind::FixedRate { self.0.len() } else { 1 };
            self.0.drain(..expired);
        }
        if self.0.len() >= receiver.max_per_minute {
            return Err(self.0[0] + RATE_WINDOW_S);
        }
        self.0.push_back(now);
        Ok(())
    }
}

/// A message for one recipient.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    /// The local part is `m` and the position of the message.
    pub(super) to: String,
    pub(super) receiver: usize,
    /// When it is submitted.
    pub(super) due_s: f64,
    pub(super) is_campaign: bool,
    /// Whether the mailbox exists.
    pub(super) is_deliverable: bool,
}

/// The receivers, and the mail in the order of its submission.
#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) receivers: Vec<Receiver>,
    pub(super) records: Vec<(String, Entry)>,
    pub(super) mail: Vec<Message>,
    addresses: u8,
}

impl Model {
    /// Draws a model with a campaign of this many messages.
    pub(super) fn draw(seed: u32, campaign: u32) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let mut model = Self::default();
        model.records.push(("silent.example".to_owned(), Entry::Address(SILENT)));
        model.records.push(("closed.example".to_owned(), Entry::Address(CLOSED)));
        model.add_domain(INIT_DOMAIN, Kind::Home, rng);
        let mut others: Vec<Kind> =
            OTHERS.iter().flat_map(|&(kind, count)| std::iter::repeat_n(kind, count)).collect();
        others.shuffle(rng);
        let add = |(kind, rank): (Kind, u32)| {
            let name = format!("d{rank}.example");
            (model.add_domain(&name, kind, rng), name, 1.0 / f64::from(rank))
        };
        let domains: Vec<_> = LARGEST.into_iter().chain(others).zip(1..).map(add).collect();
        let bulk = (0..campaign).map(|it| (f64::from(it) / f64::from(CAMPAIGN_RATE), true));
        // The transactional mail goes on for as long again as the campaign is submitted.
        let single = (0..2 * campaign / CAMPAIGN_RATE).map(|it| (f64::from(it), false));
        let mut times: Vec<(f64, bool)> = bulk.chain(single).collect();
        times.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (number, (due_s, is_campaign)) in times.into_iter().enumerate() {
            let (receiver, name, _) =
                domains.choose_weighted(rng, |it| it.2).expect("the weights are positive");
            let is_deliverable = !(is_campaign && rng.random_bool(UNKNOWN_SHARE));
            let (to, receiver) = (format!("m{number}@{name}"), *receiver);
            model.mail.push(Message { to, receiver, due_s, is_campaign, is_deliverable });
        }
        model.draw_rate_limits(rng);
        model
    }

    /// A rate limit follows from the receiver's volume, so that it binds in a campaign of any size.
    fn draw_rate_limits(&mut self, rng: &mut StdRng) {
        for (number, receiver) in self.receivers.iter_mut().enumerate() {
            if matches!(receiver.kind, Kind::SlidingRate | Kind::FixedRate) {
                let volume = self.mail.iter().filter(|it| it.receiver == number).count();
                let minutes = rng.random_range(2.5..3.5);
                receiver.max_per_minute = (volume as f64 / minutes) as usize + 1;
            }
        }
    }

    /// Adds the records of a domain, and returns the number of its receiver.
    fn add_domain(&mut self, name: &str, kind: Kind, rng: &mut StdRng) -> usize {
        let shared = self.receivers.iter().position(|it| it.kind == kind && kind.is_shared());
        let number = shared.unwrap_or_else(|| {
            let count = if matches!(kind, Kind::SlidingRate | Kind::Microsoft365) { 3 } else { 1 };
            let addresses = (1..=count).map(|it| address(self.addresses + it)).collect();
            self.addresses += count;
            self.receivers.push(Receiver::draw(kind, addresses, rng));
            self.receivers.len() - 1
        });
        let (all, label) = (&self.receivers[number].addresses, name.replace('.', "-"));
        let hosts: Vec<(String, Vec<Ipv4Addr>)> = match kind {
            Kind::SlidingRate => {
                let host = |(at, ip): (_, &_)| (format!("alt{at}.aspmx.l.google.com"), vec![*ip]);
                all.iter().enumerate().map(host).collect()
            }
            Kind::ConnectionsAtMail => {
                vec![(format!("{label}.olc.protection.outlook.com"), all.clone())]
            }
            Kind::Microsoft365 => {
                let two = all.sample(rng, 2).copied().collect();
                vec![(format!("{label}.mail.protection.outlook.com"), two)]
            }
            Kind::Hoster => vec![("mx.hoster.example".to_owned(), all.clone())],
            _ => vec![(format!("mx.{name}"), all.clone())],
        };
        let mut mx = match kind {
            Kind::SilentPrimary => vec![(5, "silent.example")],
            Kind::ClosedPrimary => vec![(5, "closed.example")],
            _ => Vec::new(),
        };
        for (preference, (host, addresses)) in (10..).zip(hosts) {
            // The name server takes only static names.
            mx.push((preference, &*host.clone().leak()));
            self.records.push((host, Entry::Addresses(addresses)));
        }
        self.records.push((name.to_owned(), Entry::Mx(mx)));
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_determines_the_model() {
        let [one, same, other] = [1, 1, 2].map(|seed| Model::draw(seed, 300));
        assert!(one.receivers == same.receivers && one.mail == same.mail);
        assert!(one.receivers != other.receivers && one.mail != other.mail);
    }
}
