//! The benchmark scenarios.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};

use super::backlog::{backlog, restart};
use super::campaign::Form;
use super::distant::{self, distant};
use super::features::features;
use super::flow::{Content, Receivers, Workload, campaign, crowd, distance, domains, flow, nodes};
use super::handshakes::{connections, handshakes};
use super::internet;
use super::latency::latency;
use super::lookups;
use super::noisy::noisy_tenant;
use super::objects::{suppression, tenants};
use super::priority::{self, priority};
use super::rates::rates;
use super::reports::reports;
use super::results::{Metric, Sample};
use super::scaling::{fan_out, rate_limit};
use super::source::Amount;
use super::submission;
use super::systems::System;
use super::target::Behaviour;
use super::testbed::{Bench, Testbed};
use super::virtual_mtas::spread;
use crate::receiver::ReceiverPolicy;

/// A workload and the systems that are compared under it.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name, as given to `--only`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The measurement method.
    pub method: Method,
    /// The systems to compare, unless the command line overrides them.
    pub systems: &'static [System],
    /// The mail to send.
    pub workload: Workload,
    /// How many times each system is measured.
    pub rounds: u32,
    /// How much to send with `--quick`; `None` skips the scenario in that mode.
    pub quick: Option<Amount>,
    /// Whether it runs without `--only`.
    pub by_default: bool,
    /// Whether `--release` adds an earlier release to its systems.
    pub compares_release: bool,
}

/// A measurement method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Maximum throughput.
    Flow,
    /// Maximum throughput, with the CPU floor of signed mail.
    Campaign,
    /// Maximum throughput of a tenant's mail, with the settings of `mtad init` and a webhook.
    Features,
    /// Maximum throughput, alternating with a single-domain baseline.
    Domains,
    /// Mail spread over many virtual MTAs, compared with mail through one.
    VirtualMtas,
    /// Maximum throughput with a delay between the nodes, alternating with none.
    Distance,
    /// Maximum throughput to a distant provider, with and without the settings that limit it.
    Distant,
    /// Maximum throughput, with the sessions multiplied by the number of nodes.
    Nodes,
    /// More concurrent message data than the server may hold in memory.
    Crowd,
    /// Latency at half of the maximum throughput.
    Latency,
    /// The cost of a message at several offered rates.
    Rates,
    /// TLS handshakes without mail.
    Handshakes,
    /// A new connection for each message.
    Connections,
    /// A backlog that cannot be delivered at first.
    Backlog,
    /// A crash and restart with a backlog that is not delivered.
    Restart,
    /// One message to many domains, compared with smaller messages.
    FanOut,
    /// Delivery under a rate limit.
    RateLimit,
    /// Maximum throughput with many tenants, alternating with a system that has none.
    Tenants,
    /// The import of a large suppression list, and the throughput with and without it.
    Suppression,
    /// The latency of single messages behind a backlog in the same queue.
    Priority,
    /// Some tenants' mail at a fixed rate, alone and beside a tenant that takes all it can.
    NoisyTenant,
    /// Maximum throughput, alternating with a system that keeps no history.
    HistoryCost,
    /// Searches of the history of delivered mail.
    HistoryLookup,
    /// Searches for single recipients in a backlog.
    QueueLookup,
    /// The cost of each way of submission, compared with SMTP.
    Submission,
    /// Reports on a month of generated outcomes.
    Reports,
    /// Arrival times in a model of the Internet, for all systems at the same time.
    Internet,
}

impl Method {
    /// The metric by which systems are compared.
    #[must_use]
    pub const fn headline(self) -> Option<Metric> {
        match self {
            Self::Flow | Self::Campaign | Self::Features | Self::Domains | Self::Connections => {
                Some(Metric::Rate)
            }
            Self::Handshakes => Some(Metric::Handshakes),
            Self::Nodes
            | Self::Distance
            | Self::Distant
            | Self::Crowd
            | Self::Latency
            | Self::Rates
            | Self::Backlog
            | Self::Restart
            | Self::FanOut
            | Self::RateLimit
            | Self::Tenants
            | Self::VirtualMtas
            | Self::Suppression
            | Self::Priority
            | Self::NoisyTenant
            | Self::HistoryCost
            | Self::HistoryLookup
            | Self::QueueLookup
            | Self::Submission
            | Self::Reports
            | Self::Internet => None,
        }
    }

    /// Measures a system.
    ///
    /// # Errors
    ///
    /// Fails if the system fails, or loses or duplicates a message.
    pub async fn run(self, bench: &Bench, system: System, workload: &Workload) -> Result<Sample> {
        let method = async |stage: &mut Testbed<'_>| match self {
            Self::Flow => flow(stage, workload).await,
            Self::Campaign => campaign(stage, workload).await,
            Self::Features => features(stage, workload).await,
            Self::Restart => restart(stage, workload).await,
            Self::FanOut => fan_out(stage, workload).await,
            Self::RateLimit => rate_limit(stage, workload).await,
            Self::Tenants => tenants(stage, workload).await,
            Self::VirtualMtas => Box::pin(spread(stage, workload)).await,
            Self::Suppression => suppression(stage, workload).await,
            Self::Priority => priority(stage, workload).await,
            Self::NoisyTenant => noisy_tenant(stage, workload).await,
            Self::HistoryCost => lookups::history_cost(stage, workload).await,
            Self::HistoryLookup => lookups::delivered(stage, workload).await,
            Self::QueueLookup => lookups::queued(stage, workload).await,
            Self::Submission => Box::pin(submission::ways(stage, workload)).await,
            Self::Reports => Box::pin(reports(stage, workload)).await,
            Self::Domains => domains(stage, workload).await,
            Self::Distance => distance(stage, workload).await,
            Self::Distant => distant(stage, workload).await,
            Self::Nodes => nodes(stage, workload).await,
            Self::Crowd => crowd(stage, workload).await,
            Self::Latency => latency(stage, workload).await,
            Self::Rates => rates(stage, workload).await,
            Self::Handshakes => handshakes(stage, workload).await,
            Self::Connections => connections(stage, workload).await,
            Self::Backlog => backlog(stage, workload).await,
            Self::Internet => bail!("the model of the Internet has no testbed"),
        };
        bench.run(system, workload, method).await
    }
}

const KIB: usize = 1 << 10;

const ALL: &[System] = &[
    System::Straight,
    System::Convoy,
    System::Convoy3,
    System::Postfix,
    System::Haraka,
    System::Exim,
    System::Kumomta,
];
const ONE_NODE: &[System] = &[System::Straight, System::Convoy, System::Postfix];
const CONVOY: &[System] = &[System::Convoy, System::Convoy3];
const CLUSTER_TOO: &[System] =
    &[System::Straight, System::Convoy, System::Convoy3, System::Postfix];
const SERVERS: &[System] = &[System::Convoy, System::Convoy3, System::Postfix];

const fn seconds(seconds: u64) -> Amount {
    Amount::Time(Duration::from_secs(seconds))
}

/// The default workload, which the scenarios modify.
fn default_workload() -> Workload {
    Workload {
        content: Content::Random,
        sizes: vec![4 * KIB],
        domains: 1,
        sessions: 20,
        per_connection: None,
        recipients: 1,
        rate: None,
        amount: seconds(3),
        implicit: false,
        target: Behaviour::default(),
        target_round_trip: None,
        receivers: Receivers::OneWithEcdsa,
        rate_limit: None,
        lines: "",
        has_tenant_keys: false,
        has_noisy_tenant: false,
        round_trip: None,
        sync_delay: None,
        is_as_installed: false,
        has_features: false,
        reads_serial_parts: false,
        tenants: 0,
        virtual_mtas: 0,
    }
}

impl Scenario {
    const fn new(name: &'static str, about: &'static str, workload: Workload) -> Self {
        Self {
            name,
            about,
            method: Method::Flow,
            systems: ONE_NODE,
            workload,
            rounds: 1,
            quick: None,
            by_default: true,
            compares_release: false,
        }
    }

    /// Leaves the scenario out unless `--only` names it.
    const fn on_request(mut self) -> Self {
        self.by_default = false;
        self
    }

    /// The description for the report, with the sessions that were used and the fsync delay.
    #[must_use]
    pub fn description(&self) -> String {
        let sessions = regex::Regex::new("[0-9]+ sessions").expect("the pattern is valid");
        let about = sessions.replace(self.about, format!("{} sessions", self.workload.sessions));
        match self.workload.sync_delay {
            Some(delay) => format!("{about}; each fsync delayed by {delay:?} per node"),
            None => about.into_owned(),
        }
    }

    /// Why a system cannot be measured in this scenario; `None` if it can. `peers` is as for
    /// [`System::obstacle`].
    #[must_use]
    pub fn obstacle(&self, system: System, peers: &Path) -> Option<String> {
        if self.method == Method::Internet && system != System::Postfix {
            return system.nodes().is_none().then(|| format!("{} cannot start it", self.name));
        }
        if system != System::Remote {
            return system.obstacle(&self.workload, peers);
        }
        let is_supported = matches!(self.method, Method::Flow | Method::Campaign)
            && self.workload.receivers != Receivers::EachWithRsa;
        (!is_supported).then(|| format!("{} needs the nodes on this machine", self.name))
    }

    /// Whether the workload is still the one defined in [`scenarios`], ignoring its duration.
    #[must_use]
    pub fn has_default_workload(&self) -> bool {
        scenarios().into_iter().filter(|listed| listed.name == self.name).any(|mut listed| {
            if let (Amount::Time(_), Amount::Time(_)) =
                (listed.workload.amount, self.workload.amount)
            {
                listed.workload.amount = self.workload.amount;
            }
            listed.workload == self.workload
        })
    }
}

/// All scenarios.
#[must_use]
pub fn scenarios() -> Vec<Scenario> {
    let groups = [
        campaign_scenarios,
        rate_scenarios,
        serial_scenarios,
        distance_scenarios,
        receiver_scenarios,
        mail_scenarios,
        domain_scenarios,
        client_scenarios,
        target_scenarios,
        object_scenarios,
        virtual_mta_scenarios,
        noise_scenarios,
        history_scenarios,
        report_scenarios,
        submission_scenarios,
        backlog_scenarios,
    ];
    groups.into_iter().flat_map(|group| group()).collect()
}

fn campaign_workload() -> Workload {
    Workload {
        content: Content::Campaign(Form::Plain),
        sizes: vec![60_000],
        domains: 2000,
        sessions: 50,
        amount: seconds(5),
        receivers: Receivers::OneWithRsa,
        ..default_workload()
    }
}

fn campaign_scenarios() -> Vec<Scenario> {
    let one = |name, about, workload| Scenario {
        method: Method::Campaign,
        systems: SERVERS,
        ..Scenario::new(name, about, Workload { is_as_installed: true, ..workload })
    };
    let form = |form| Workload { content: Content::Campaign(form), ..campaign_workload() };
    // Deferred mail leaves a tail of a few seconds, which must not dominate the run.
    let mut slow = Workload { amount: seconds(15), ..campaign_workload() };
    slow.target.policy.delay = Duration::from_millis(200)..=Duration::from_millis(200);
    slow.target.policy.defer_messages = 0.05;
    let merge = Workload { sessions: 4, recipients: 500, ..form(Form::Merge) };
    let hops = Workload { receivers: Receivers::EachWithRsa, ..campaign_workload() };
    // The first seconds go to opening connections, which must not dominate the run.
    let headline =
        Workload { amount: seconds(20), reads_serial_parts: true, ..campaign_workload() };
    let about = "a signed 60 KB newsletter with personal links, 50 sessions, 2,000 domains";
    vec![
        Scenario {
            systems: ALL,
            rounds: 3,
            quick: Some(seconds(2)),
            compares_release: true,
            ..one("campaign", about, headline)
        },
        one("campaign-qp", "the campaign in quoted-printable", form(Form::QuotedPrintable)),
        one("campaign-slow", "the campaign, with replies after 200 ms and 5 % deferrals", slow),
        Scenario {
            systems: CONVOY,
            ..one("campaign-merge", "the campaign by XMRG, 500 recipients each", merge)
        },
        one("campaign-hops", "the campaign, with a next hop for each domain", hops),
    ]
}

fn rate_scenarios() -> Vec<Scenario> {
    let one = |name, about, workload| Scenario {
        method: Method::Rates,
        systems: CONVOY,
        compares_release: true,
        ..Scenario::new(name, about, Workload { amount: seconds(10), ..workload })
    };
    vec![
        one("rates", "the campaign at several offered rates", campaign_workload()),
        one("rates-4k", "4 KiB to one domain at several offered rates", default_workload()),
    ]
}

fn serial_scenarios() -> Vec<Scenario> {
    // A machine with 20 times the cores gets 20 times the messages during one sync. Slower syncs
    // and more sessions give batches of that size here.
    let large = Workload {
        sessions: 400,
        amount: seconds(20),
        sync_delay: Some(Duration::from_millis(6)),
        reads_serial_parts: true,
        ..campaign_workload()
    };
    let lines = "<domain *>\n max-smtp-out 400\n</domain>";
    let provider = Workload { domains: 1, lines, ..large.clone() };
    let typical = Workload {
        is_as_installed: true,
        has_features: true,
        has_tenant_keys: true,
        ..large.clone()
    };
    let one = |method, name, about, workload| Scenario {
        method,
        systems: CONVOY,
        ..Scenario::new(name, about, workload)
    };
    let about = "the campaign, 400 sessions, the settings of mtad init, a tenant and a webhook";
    vec![
        one(Method::Flow, "serial", "the serial parts in the campaign, 400 sessions", large),
        one(Method::Flow, "serial-provider", "the campaign, 400 sessions, one domain", provider),
        one(Method::Features, "serial-features", about, typical),
    ]
}

fn distance_scenarios() -> Vec<Scenario> {
    let one = |name, about, ms| {
        let round_trip = Some(Duration::from_millis(ms));
        // Each session waits a round trip for every reply to a final dot.
        let workload =
            Workload { round_trip, sessions: 400, amount: seconds(10), ..campaign_workload() };
        let scenario = Scenario::new(name, about, workload);
        Scenario { method: Method::Distance, systems: &[System::Convoy3], ..scenario }
    };
    vec![
        one("distance-2ms", "the campaign, 400 sessions, round trips of 2 ms between nodes", 2),
        one("distance-30ms", "the campaign, 400 sessions, round trips of 30 ms between nodes", 30),
        one("distance-80ms", "the campaign, 400 sessions, round trips of 80 ms between nodes", 80),
    ]
}

fn receiver_scenarios() -> Vec<Scenario> {
    let mut provider = Workload {
        amount: Amount::Messages(1000),
        target_round_trip: Some(Duration::from_millis(60)),
        rate_limit: Some(1000),
        lines: distant::SHAPED,
        ..default_workload()
    };
    provider.target.policy.max_connections = 5;
    let about = "a provider 60 ms away that allows five connections, with an address and shaping";
    let campaign = Workload { amount: Amount::Messages(internet::CAMPAIGN), ..default_workload() };
    vec![
        Scenario {
            method: Method::Internet,
            systems: SERVERS,
            ..Scenario::new(
                "internet",
                "a campaign for 300 domains with limits and delays",
                campaign,
            )
        },
        Scenario {
            method: Method::Distant,
            systems: &[System::Convoy],
            ..Scenario::new("distant", about, provider)
        },
    ]
}

fn domain_scenarios() -> Vec<Scenario> {
    let rotation = |name, about, workload| Scenario {
        method: Method::Domains,
        systems: SERVERS,
        ..Scenario::new(name, about, Workload { domains: 1000, ..workload })
    };
    let one_hop = Workload { receivers: Receivers::OneWithRsa, ..default_workload() };
    // The first handshake with each host must not dominate the run.
    let hops =
        Workload { receivers: Receivers::EachWithRsa, amount: seconds(30), ..default_workload() };
    let fan_out = Workload {
        content: Content::Scattered,
        domains: 4000,
        recipients: 4000,
        amount: Amount::Messages(1),
        ..default_workload()
    };
    let limited =
        Workload { rate_limit: Some(5), amount: Amount::Messages(150), ..default_workload() };
    vec![
        Scenario {
            systems: CLUSTER_TOO,
            compares_release: true,
            ..rotation("domains-1000", "to 1,000 domains behind one next hop", one_hop)
        },
        rotation("domains-1000-hops", "to 1,000 domains with a next hop each", hops),
        Scenario {
            method: Method::FanOut,
            systems: &[System::Convoy],
            ..Scenario::new("fan-out", "one message to 4,000 domains", fan_out)
        },
        Scenario {
            method: Method::RateLimit,
            systems: &[System::Convoy3],
            ..Scenario::new("rate-limit", "three nodes share max-msg-rate 5/s", limited)
        },
    ]
}

fn object_scenarios() -> Vec<Scenario> {
    let workload = || Workload { amount: seconds(5), ..default_workload() };
    let logins = Workload { per_connection: Some(10), ..workload() };
    let signed =
        Workload { per_connection: Some(10), has_tenant_keys: true, ..campaign_workload() };
    // A million recipients are still queued at the end.
    let newsletter = Workload {
        sizes: vec![KIB],
        recipients: 100,
        amount: Amount::Messages(11_000),
        rate_limit: Some(500),
        lines: priority::LINES,
        ..default_workload()
    };
    vec![
        Scenario {
            method: Method::Tenants,
            systems: &[System::Convoy],
            ..Scenario::new("tenants", "10,000 tenants with limits, and 50,000 API keys", logins)
        }
        .on_request(),
        Scenario {
            method: Method::Tenants,
            systems: &[System::Convoy],
            ..Scenario::new("tenants-signed", "the campaign, with 50,000 DKIM keys as well", signed)
        }
        .on_request(),
        Scenario {
            method: Method::Suppression,
            systems: &[System::Convoy3],
            ..Scenario::new("suppression", "10 million suppressed addresses", workload())
        }
        .on_request(),
        Scenario {
            method: Method::Priority,
            systems: &[System::Convoy],
            ..Scenario::new("priority", "single messages behind a million newsletters", newsletter)
        }
        .on_request(),
    ]
}

fn virtual_mta_scenarios() -> Vec<Scenario> {
    let one = |name, about, virtual_mtas| {
        let amount = Amount::Messages(20_000);
        let workload =
            Workload { virtual_mtas, amount, is_as_installed: true, ..default_workload() };
        let scenario = Scenario::new(name, about, workload);
        Scenario { method: Method::VirtualMtas, systems: CONVOY, ..scenario }.on_request()
    };
    vec![
        one("vmtas-2000", "signed mail through 2,000 virtual MTAs in rotation", 2000),
        one("vmtas-20000", "signed mail through 20,000 virtual MTAs in rotation", 20_000),
    ]
}

fn noise_scenarios() -> Vec<Scenario> {
    let mut workload = Workload {
        sessions: 12,
        per_connection: Some(10),
        recipients: 100,
        rate: Some(100.0),
        amount: seconds(20),
        has_noisy_tenant: true,
        ..default_workload()
    };
    // The receiver limits the shared queue, so that the noisy tenant has a backlog in it.
    workload.target.policy.delay = Duration::from_millis(10)..=Duration::from_millis(30);
    let scenario = Scenario::new("noisy-tenant", "four tenants beside an abusive one", workload);
    vec![Scenario {
        method: Method::NoisyTenant,
        systems: &[System::Convoy],
        rounds: 3,
        ..scenario
    }]
}

fn history_scenarios() -> Vec<Scenario> {
    let ten_million = |recipients: u32| Workload {
        recipients,
        amount: Amount::Messages(10_000_000 / recipients),
        sizes: vec![KIB / 2],
        sessions: 100,
        lines: "history-max-size 20G",
        ..default_workload()
    };
    let one = |method, name, about, workload| {
        let scenario = Scenario::new(name, about, workload);
        Scenario { method, systems: &[System::Convoy], ..scenario }.on_request()
    };
    let about = "the campaign with and without the history";
    let cost = one(Method::HistoryCost, "history", about, campaign_workload());
    vec![
        Scenario { systems: &[System::Convoy, System::Convoy3], ..cost },
        one(Method::HistoryLookup, "history-10m", "ten million messages", ten_million(1)),
        one(Method::QueueLookup, "list-10m", "ten million queued recipients", ten_million(100)),
    ]
}

fn submission_scenarios() -> Vec<Scenario> {
    let one = |(name, about, sizes, count)| {
        let (amount, lines) = (Amount::Messages(count), submission::LINES);
        // The noisy tenant's configuration has the listener for HTTP.
        let workload =
            Workload { sizes, amount, lines, has_noisy_tenant: true, ..default_workload() };
        let scenario = Scenario::new(name, about, workload);
        Scenario { method: Method::Submission, systems: &[System::Convoy], ..scenario }
    };
    Vec::from(
        [
            ("submission-2k", "2 KiB by each way of submission", vec![2 * KIB], 3000),
            ("submission-60k", "60 KiB by each way of submission", vec![60 * KIB], 1000),
            ("submission-2m", "2 MiB by each way of submission", vec![2048 * KIB], 80),
            (
                "submission-file",
                "20 KiB and a file of 1 MiB, likewise",
                vec![20 * KIB, 1024 * KIB],
                80,
            ),
        ]
        .map(one),
    )
}

fn report_scenarios() -> Vec<Scenario> {
    let one = |name, about, tenants| {
        // No mail is sent, but the node of a campaign gets a name server for providers' rollups.
        let scenario = Scenario::new(name, about, Workload { tenants, ..campaign_workload() });
        Scenario { method: Method::Reports, systems: &[System::Convoy], ..scenario }.on_request()
    };
    vec![
        one("reports", "reports over 30 days, by default of 10,000 tenants", 10_000),
        one("reports-10x", "reports over 30 days, by default of 100,000 tenants", 100_000),
    ]
}

fn mail_scenarios() -> Vec<Scenario> {
    let sized = |size| Workload { sizes: vec![size], ..default_workload() };
    let longer = || Workload { amount: seconds(5), ..default_workload() };
    vec![
        Scenario {
            systems: CLUSTER_TOO,
            rounds: 3,
            quick: Some(seconds(3)),
            compares_release: true,
            ..Scenario::new("flow", "4 KiB, 20 sessions, one domain", longer())
        },
        Scenario {
            method: Method::Nodes,
            systems: &[System::Convoy, System::Convoy3, System::Convoy5, System::Convoy9],
            ..Scenario::new("nodes", "clusters on this machine, 20 sessions per node", longer())
        }
        .on_request(),
        Scenario::new("size-20k", "messages of 20 KiB", sized(20 * KIB)).on_request(),
        Scenario::new("size-100k", "messages of 100 KiB", sized(100 * KIB)).on_request(),
        Scenario::new("size-5m", "messages of 5 MiB", sized(5 * KIB * KIB)),
    ]
}

fn client_scenarios() -> Vec<Scenario> {
    let sessions = |sessions| Workload { sessions, ..default_workload() };
    let long =
        Workload { sizes: vec![5 * KIB * KIB], amount: Amount::Messages(400), ..sessions(200) };
    vec![
        Scenario::new("sessions-1", "one session", sessions(1)),
        Scenario::new("sessions-200", "200 sessions", sessions(200)),
        Scenario {
            method: Method::Crowd,
            systems: &[System::Convoy],
            ..Scenario::new("crowd", "200 sessions with messages of 5 MiB", long)
        },
        Scenario {
            method: Method::Latency,
            systems: SERVERS,
            quick: Some(seconds(2)),
            ..Scenario::new(
                "latency",
                "latency at half of each server's maximum rate",
                Workload { amount: seconds(8), ..default_workload() },
            )
        },
        Scenario {
            method: Method::Handshakes,
            quick: Some(seconds(2)),
            ..Scenario::new(
                "handshakes",
                "handshake-only connections, 50 concurrent, implicit TLS",
                Workload { implicit: true, ..sessions(50) },
            )
        },
        Scenario {
            method: Method::Connections,
            ..Scenario::new(
                "connections",
                "one message of 1 KiB per connection",
                Workload { per_connection: Some(1), sizes: vec![KIB], ..sessions(50) },
            )
        },
    ]
}

fn target_scenarios() -> Vec<Scenario> {
    let one = |name, about, target| Scenario {
        systems: &[System::Convoy, System::Postfix],
        by_default: false,
        ..Scenario::new(
            name,
            about,
            Workload { target, amount: Amount::Messages(3000), ..default_workload() },
        )
    };
    let ms = Duration::from_millis;
    let slow =
        ReceiverPolicy { delay: ms(10)..=ms(30), max_connections: 10, ..ReceiverPolicy::default() };
    let deferring = ReceiverPolicy { defer_messages: 0.1, ..ReceiverPolicy::default() };
    vec![
        one(
            "slow-target",
            "a target that allows ten connections and takes 300 ms to greet and 20 ms per message",
            Behaviour { policy: slow, greeting_delay: ms(300) },
        ),
        one(
            "deferrals",
            "a target that replies 451 to one message in ten",
            Behaviour { policy: deferring, ..Behaviour::default() },
        ),
    ]
}

fn backlog_scenarios() -> Vec<Scenario> {
    let one = |name, about, recipients, size| {
        let amount = Amount::Messages(1_000_000 / recipients);
        Scenario {
            method: Method::Backlog,
            systems: &[System::Convoy],
            ..Scenario::new(
                name,
                about,
                Workload { recipients, sizes: vec![size], amount, ..default_workload() },
            )
        }
    };
    let about = "a backlog with ten recipients per message, a restart, then delivery";
    let mut long =
        one("backlog-5m", "400 messages of 5 MiB for 200 slow domains", 1, 5 * KIB * KIB);
    long.workload.amount = Amount::Messages(400);
    long.workload.domains = 200;
    long.workload.target.policy.delay = Duration::from_secs(1)..=Duration::from_secs(1);
    let mut huge = one("restart-10m", "kill -9 with ten million queued recipients", 100, KIB);
    (huge.method, huge.workload.amount) = (Method::Restart, Amount::Messages(100_000));
    vec![
        Scenario { quick: Some(Amount::Messages(10_000)), ..one("backlog", about, 10, 4 * KIB) },
        one(
            "backlog-single",
            "a backlog with one message of 1 KiB per recipient, a restart, then delivery",
            1,
            KIB,
        )
        .on_request(),
        long,
        huge.on_request(),
    ]
}
