//! Draws the mail: every second message belongs to the incident's group, and the others are
//! bystanders. A message has its number in its sender's address, so a receiver knows it at `MAIL`.

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::NODES;
use super::incident::{Group, Incident};

/// Enough for each node to deliver to several.
pub(super) const RECEIVERS: u8 = 30;
/// The number of the first message of [`Mail::survey`].
const SURVEY: usize = 100_000;
/// The receivers of the groups [`Group::Server`], [`Group::Domain`] and [`Group::Route`].
pub(super) const SERVER: u8 = 0;
pub(super) const SHARED: u8 = 1;
pub(super) const RELAY: u8 = 2;
/// The receiver of a second fault.
pub(super) const SECOND: u8 = 3;
/// The sender domains. A group that has a sender has the first.
pub(super) const SENDERS: [&str; 2] = ["news.example", "shop.example"];

/// A message with one recipient.
#[derive(Clone, Debug)]
pub(super) struct Mail {
    pub(super) number: usize,
    /// The node to which it is submitted.
    pub(super) node: u8,
    pub(super) to: String,
    pub(super) is_in_group: bool,
    /// Whether the incident refuses it, from whichever address it comes.
    pub(super) is_refused: bool,
    pub(super) receiver: u8,
    pub(super) has_job: bool,
    sender_domain: &'static str,
}

impl Mail {
    /// Two messages to each receiver. For the second, this node has looked up the MX host.
    pub(super) fn survey(node: u8) -> Vec<Self> {
        let all =
            (0..RECEIVERS).chain(0..RECEIVERS).filter_map(|it| Some((it, domains(it).next()?)));
        let mail = |(number, (receiver, domain))| Self {
            receiver,
            has_job: false,
            number,
            node,
            to: format!("reader{number}@{domain}"),
            is_in_group: false,
            is_refused: false,
            sender_domain: SENDERS[1],
        };
        (SURVEY..).zip(all).map(mail).collect()
    }

    /// The mailing before the incident, and the mail during it, which is numbered from 0. A node's
    /// fault concerns the receivers `own`.
    pub(super) fn draw(incident: &Incident, own: &[u8]) -> (Vec<Self>, Vec<Self>) {
        let rng = &mut StdRng::seed_from_u64(!u64::from(incident.seed));
        let count = incident.rate * incident.duration.as_secs();
        let numbers = 0..usize::try_from(count).expect("an incident is short");
        let later: Vec<_> = numbers.map(|number| Self::one(rng, incident, own, number)).collect();
        let has_new_addresses = matches!(incident.group, Group::DeadAddresses | Group::BoughtList);
        let known = later.iter().filter(|it| !(has_new_addresses && it.is_in_group));
        let earlier = known.map(|it| Self { number: later.len() + it.number, ..it.clone() });
        (earlier.collect(), later)
    }

    fn one(rng: &mut StdRng, incident: &Incident, own: &[u8], number: usize) -> Self {
        let group = incident.group;
        let is_in_group = number.is_multiple_of(if group == Group::DeadAddresses { 25 } else { 2 });
        let is_refused = match group {
            _ if group.is_origin() || group == Group::FlakyReceivers => false,
            Group::BoughtList => is_in_group && rng.random_bool(0.4),
            _ => is_in_group,
        };
        let has_second = incident.comparison.is_some_and(|it| it.second.is_some());
        // A sixth of the mail is for the receiver of a second fault.
        let is_second = has_second && number % 6 == 1;
        loop {
            let (node, sender) = (rng.random_range(0..NODES), rng.random_range(0..SENDERS.len()));
            let receiver = if is_second { SECOND } else { rng.random_range(0..RECEIVERS) };
            let (position, domain) = domains(receiver).enumerate().choose(rng).expect("it has one");
            let belongs = match group {
                Group::Node | Group::NodeAtHalf | Group::TwoNodes => own.contains(&receiver),
                Group::Server => receiver == SERVER,
                Group::Domain
                | Group::ClosedCompany
                | Group::DeferringDomain
                | Group::SlowDomain => receiver == SHARED && position == 0,
                Group::Route => receiver == RELAY,
                Group::Sender | Group::BoughtList => sender == 0,
                Group::DeadAddresses | Group::PoolAddress => is_in_group,
                Group::RejectedCampaign => is_in_group && sender == 0,
                Group::FlakyReceivers => incident.reaches(receiver),
            };
            if belongs == is_in_group || is_second && group != Group::Sender {
                let to = format!("reader{number}@{domain}");
                return Self {
                    number,
                    node,
                    to,
                    is_in_group,
                    is_refused,
                    receiver,
                    has_job: incident.comparison.is_some_and(|it| it.has_jobs),
                    sender_domain: SENDERS[sender],
                };
            }
        }
    }

    pub(super) fn sender(&self) -> String {
        format!("list-{}@{}", self.number, self.sender_domain)
    }
}

/// The domains that a receiver hosts.
pub(super) fn domains(receiver: u8) -> impl Iterator<Item = String> {
    let count = match receiver {
        SERVER => 8,
        SHARED | RELAY => 4,
        _ => 1,
    };
    (0..count).map(move |position| format!("firm{position}-at{receiver}.example"))
}

/// The number of the message whose sender this text names. A DSN has none.
pub(super) fn number_in(text: &str) -> Option<usize> {
    text.split_once('@')?.0.rsplit_once('-')?.1.parse().ok()
}
