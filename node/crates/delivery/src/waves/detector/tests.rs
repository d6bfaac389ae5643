//! Draws faults and healthy traffic for three nodes, and checks which group the detector holds.

use convoy_base::testing::seeds;
use convoy_proto::waves::ReplyKind;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::waves::hash;

const DOMAINS: u64 = 24;
/// The domains below this number have the same server.
const HOSTED: u64 = 12;
const POOL: [&str; 3] = ["192.0.2.51", "192.0.2.52", "192.0.2.53"];
const FLOATING: &str = "192.0.2.60";

/// Why an attempt fails, if it does.
type Failing<'a> = &'a dyn Fn(&WaveScope, &mut StdRng) -> Option<Fault>;

struct World {
    random: StdRng,
    now: Timestamp,
    /// Whether each domain's mail leaves from one node, and the time between two messages.
    has_affinity: bool,
    gap: Duration,
    /// The number of jobs of each sender.
    jobs: u64,
    /// The source addresses of the mail's pool, and the node of the floating one among them.
    sources: Vec<&'static str>,
    owner: u64,
    detector: Detector,
    waves: Vec<Wave>,
    failures: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            now: Timestamp(1 << 40),
            has_affinity: seed.is_multiple_of(2),
            gap: Duration::from_millis(if seed % 4 < 2 { 50 } else { 2000 }),
            jobs: 1,
            sources: Vec::new(),
            owner: 1,
            detector: Detector::default(),
            waves: Vec::new(),
            failures: 0,
        };
        world.run(200, &|_, _| None);
        world
    }

    fn draw(&mut self) -> WaveScope {
        let number = self.random.random_range(0..DOMAINS);
        let pick = if self.has_affinity { number } else { self.random.random() };
        let pick_job = hash((self.now, "job"));
        let (domain, server) = (format!("d{number}.example"), number.max(HOSTED - 1));
        let mail = WaveScope {
            provider: domain.clone(),
            domain,
            server: format!("192.0.2.{server}"),
            host: format!("mx{server}.example"),
            tenant: Some(String::new()),
            sender: if self.random.random_bool(0.7) { "news.example" } else { "shop.example" }
                .into(),
            job: if self.jobs > 1 { (pick_job % self.jobs).to_string() } else { String::new() },
            ..WaveScope::default()
        };
        let from =
            |(node, source): (u64, &str)| WaveScope { node, source: source.into(), ..mail.clone() };
        let is_open = |path: &WaveScope| {
            !self.waves.iter().any(|it| it.is_active(self.now.0) && it.has_origin(path, 0))
        };
        if self.sources == [FLOATING] {
            let nodes = [self.owner, 1, 2, 3].into_iter();
            self.owner = nodes.into_iter().find(|it| is_open(&from((*it, FLOATING)))).unwrap();
            return from((self.owner, FLOATING));
        }
        let (all, pick): (Vec<_>, _) = match self.sources.is_empty() {
            true => ((1..=3).map(|node| from((node, ""))).collect(), pick),
            false => (self.sources.iter().map(|it| from((1, it))).collect(), self.random.random()),
        };
        let open: Vec<_> = all.iter().filter(|it| is_open(it)).collect();
        open[pick as usize % open.len()].clone()
    }

    fn run(&mut self, messages: usize, failing: Failing<'_>) {
        for _ in 0..messages {
            self.now = self.now + self.gap;
            if self.sources == [FLOATING] {
                self.count(Attempts::default());
            }
            let mail = self.draw();
            if self.waves.iter().any(|it| it.is_active(self.now.0) && it.has_mail(&mail)) {
                continue;
            }
            let failure = failing(&mail, &mut self.random).map(|fault| Refusal {
                recipient: self.random.random(),
                kind: Some(ReplyKind {
                    code: 550,
                    cause: format!("{fault:?}"),
                    ..Default::default()
                }),
                was_accepted: fault != Fault::Other && hash(self.now) % 100 < 95,
                fault: fault.into(),
                may_be_local: fault == Fault::Connection,
                address: format!("u{}@{}", self.now.0, mail.domain),
                ..Refusal::default()
            });
            self.failures += usize::from(failure.is_some());
            let leader = if self.sources.is_empty() { mail.node } else { hash(self.now) % 3 + 1 };
            let (accepted, message) = (failure.is_none().into(), self.now.0);
            let failures = Vec::from_iter(failure);
            self.count(Attempts {
                mail: Some(mail),
                leader,
                accepted,
                failures,
                message,
                ..Attempts::default()
            });
        }
    }

    fn count(&mut self, attempts: Attempts) {
        let setting = Setting {
            waves: &self.waves,
            now: self.now,
            duration: Duration::from_secs(12 * 3600),
            holds_waves: true,
            holds_all: true,
            has_zones: true,
            nodes: 3,
            has_outage: &|_| false,
            group_of: &|source| (source == FLOATING).then(|| source.into()),
            addresses: &|_| self.sources.len(),
        };
        let found = match attempts.mail {
            Some(_) => self.detector.count(attempts, &setting),
            None => self.detector.advance(&setting),
        };
        for one in found {
            let wave = match one {
                Found::Row(wave) => *wave,
                Found::Mail(suspect) => {
                    self.detector.rates.forget(&suspect);
                    suspect.wave
                }
            };
            match self.waves.iter_mut().find(|old| old.id == wave.id) {
                Some(old) => *old = wave,
                None => self.waves.push(Wave { id: self.waves.len() as u64 + 1, ..wave }),
            }
        }
    }

    fn with_sources(seed: u64, sources: &[&'static str]) -> Self {
        let mut world = Self { sources: sources.to_vec(), ..Self::new(seed) };
        world.run(200, &|_, _| None);
        world
    }

    fn holds(&self) -> Vec<WaveScope> {
        self.waves.iter().filter(|it| !it.is_trial).filter_map(|it| it.scope.clone()).collect()
    }
}

const FAULTS: [Fault; 4] = [Fault::Receiver, Fault::Mailbox, Fault::Sender, Fault::Other];

/// Requires `check` to hold for 95 of 100 seeds.
fn nearly_always(check: impl Fn(u64) -> Result<(), String>) {
    let count = seeds(200);
    let missed: Vec<_> = (0..count).filter_map(|seed| Some((seed, check(seed).err()?))).collect();
    assert!(missed.len() as u64 * 20 <= count, "{} of {count}: {missed:#?}", missed.len());
}

fn expect(world: &World, is_right: bool) -> Result<(), String> {
    let holds: Vec<_> = world.holds().iter().map(ToString::to_string).collect();
    is_right.then_some(()).ok_or_else(|| format!("{} failures, {holds:?}", world.failures))
}

#[test]
fn a_failing_node_is_held_whatever_the_reply_says() {
    nearly_always(|seed| {
        let (mut world, fault) = (World::new(seed), FAULTS[seed as usize / 4 % 4]);
        let is_strict = |mail: &WaveScope| seed % 32 < 16 || hash(&mail.domain).is_multiple_of(2);
        world.jobs = if seed.is_multiple_of(3) { 10 } else { 1 };
        let messages = if world.gap.as_secs() > 0 { 250 } else { 2000 };
        world.run(messages, &|mail, _| (mail.node == 2 && is_strict(mail)).then_some(fault));
        let is_named = world.holds().iter().all(|it| it.node == 2) && !world.holds().is_empty();
        expect(&world, is_named && world.failures <= 25)
    });
}

#[test]
fn an_address_is_tried_before_its_node_although_each_receiver_has_seen_only_one() {
    let mut world = World { sources: POOL[..2].to_vec(), ..World::new(0) };
    for message in 0..100 {
        let mail = world.draw();
        let is_bad = hash(&mail.domain).is_multiple_of(2);
        let source = if is_bad { "192.0.2.52" } else { "192.0.2.51" }.to_owned();
        let refusal =
            Refusal { recipient: message, fault: Fault::Other.into(), ..Refusal::default() };
        world.count(Attempts {
            mail: Some(WaveScope { node: 1, source, sender: "own.example".to_owned(), ..mail }),
            leader: 1,
            accepted: (!is_bad).into(),
            failures: Vec::from_iter(is_bad.then_some(refusal)),
            message,
            ..Attempts::default()
        });
    }
    let origins: Vec<_> = world.waves.iter().filter_map(Wave::origin).collect();
    assert_eq!(origins, [&WaveScope { source: "192.0.2.52".to_owned(), ..WaveScope::default() }]);
}

#[test]
fn two_failing_nodes_are_held_instead_of_the_sender() {
    nearly_always(|seed| {
        let (mut world, fault) = (World::new(seed), FAULTS[seed as usize / 4 % 4]);
        world.run(140, &|mail, _| (mail.node != 1).then_some(fault));
        let held: BTreeSet<_> = world.holds().iter().map(|it| it.node).collect();
        expect(&world, held == [2, 3].into() && world.failures <= 50)
    });
}

#[test]
fn an_address_is_held_only_at_the_provider_that_refuses_it() {
    nearly_always(|seed| {
        let mut world = World::with_sources(seed / 4 * 4, &POOL);
        let path = WaveScope {
            provider: "d20.example".into(),
            source: POOL[1].into(),
            ..Default::default()
        };
        let is_blocked =
            |mail: &WaveScope| (&mail.provider, &mail.source) == (&path.provider, &path.source);
        world.random = StdRng::seed_from_u64(seed);
        world.run(2500, &|mail, _| is_blocked(mail).then_some(Fault::Other));
        expect(&world, world.holds() == [path.clone()] && world.failures <= 50)
    });
}

#[test]
fn an_idle_trial_delays_no_other_and_an_armed_hold_opens_again_at_once() {
    let mut world = World::with_sources(0, &POOL);
    let fails = |source| {
        move |mail: &WaveScope, _: &mut StdRng| (mail.source == source).then_some(Fault::Other)
    };
    while world.waves.is_empty() {
        world.run(1, &fails(POOL[0]));
    }
    // The mail of the first trial has ended, and the next is that of other jobs.
    (world.jobs, world.failures) = (2, 0);
    world.run(1000, &fails(POOL[1]));
    assert!(world.waves[0].is_trial && world.waves[0].is_active(world.now.0));
    assert!(world.holds().iter().any(|it| it.source == POOL[1]) && world.failures <= 30);

    (world.now, world.failures) = (world.now + FIRST_HOLD, 0);
    world.run(1000, &fails(POOL[1]));
    assert_eq!(world.failures, FEW_FAILURES);
    let last = world.waves.last().unwrap();
    assert!(Timestamp(last.ends_at).since(Timestamp(last.started_at)) >= 2 * FIRST_HOLD);
}

#[test]
fn a_silent_floating_address_tries_each_node_and_then_pauses() {
    for (working, confirmed, trials) in [(2, 1, 1), (3, 2, 2), (0, 0, 2)] {
        let mut world = World::with_sources(2, &[FLOATING]);
        world.run(30, &|mail, _| (mail.node != working).then_some(Fault::Connection));
        assert_eq!(
            (world.holds().len(), world.waves.len()),
            (confirmed, trials),
            "{:?}",
            world.waves
        );
        assert!(working == 0 || world.owner == working && world.failures <= 14);
    }
    let mut world = World::with_sources(0, &[FLOATING]);
    world.run(3000, &|mail, _| (mail.domain == "d20.example").then_some(Fault::Connection));
    assert_eq!(world.waves, []);
}

#[test]
fn small_domains_that_vanish_together_are_held_as_a_zone() {
    let mut world = World::new(0);
    world.run(1000, &|_, _| Some(Fault::Domain));
    assert_eq!(world.holds(), [WaveScope { zone: "example".into(), ..WaveScope::default() }]);
    assert!(world.failures <= 50, "{}", world.failures);
}

#[test]
fn a_shared_server_is_held_without_other_servers() {
    nearly_always(|seed| {
        let (mut world, fault) = (World::new(seed), FAULTS[seed as usize / 4 % 2]);
        world.run(1000, &|mail, _| (mail.server == "192.0.2.11").then_some(fault));
        let is_narrow = world.holds().iter().all(|it| it.server == "192.0.2.11");
        expect(&world, is_narrow && world.failures <= 50)
    });
}

#[test]
fn a_sender_that_fails_everywhere_is_held_without_other_senders() {
    nearly_always(|seed| {
        let (mut world, fault) =
            (World::new(seed), [Fault::Sender, Fault::Receiver][seed as usize / 4 % 2]);
        world.run(1000, &|mail, _| (mail.sender == "news.example").then_some(fault));
        let is_narrow = world.holds().iter().all(|it| it.sender == "news.example");
        expect(&world, is_narrow && world.failures <= 50)
    });
}

#[test]
fn ordinary_failures_hold_no_node_and_no_other_mail() {
    let cases: [Failing<'_>; 4] = [
        &|_, random| random.random_bool(0.03).then_some(Fault::Mailbox),
        &|mail, _| ["d0.example", "d3.example"].contains(&&*mail.domain).then_some(Fault::Mailbox),
        &|mail, _| (mail.sender == "news.example").then_some(Fault::Other),
        &|mail, random| {
            (hash(&mail.domain) % 3 == 0 && random.random_bool(0.25)).then_some(Fault::Other)
        },
    ];
    nearly_always(|seed| {
        let mut world = World::new(seed);
        world.run(3000, cases[seed as usize / 4 % 4]);
        let is_closed = |it: &WaveScope| ["d0.example", "d3.example"].contains(&&*it.domain);
        expect(&world, world.holds().iter().all(|it| is_closed(it) && seed / 4 % 4 == 1))
    });
}

#[test]
fn only_a_refusal_among_deliveries_confirms_its_suppression() {
    let mut world = World::new(0);
    world.run(5000, &|_, random| random.random_bool(0.02).then_some(Fault::Mailbox));
    let confirmed = std::mem::take(&mut world.detector.confirmed).len();
    assert!(confirmed * 10 >= world.failures * 8, "{confirmed} of {}", world.failures);

    // The outage is too short for a hold.
    let mut world = World::new(0);
    world.run(20, &|mail, _| (mail.server == "192.0.2.11").then_some(Fault::Mailbox));
    world.run(2000, &|_, _| None);
    assert!(world.failures >= 3 && world.detector.confirmed.is_empty());
}

#[test]
fn dead_addresses_among_greylisted_ones_and_one_large_message_hold_nothing() {
    let mut world = World::new(1);
    let mail = world.draw();
    let dead =
        |recipient| Refusal { recipient, fault: Fault::Mailbox.into(), ..Refusal::default() };
    for message in 0..100 {
        let sum = Attempts {
            mail: Some(WaveScope { node: 0, ..mail.clone() }),
            message,
            ..Attempts::default()
        };
        world.count(Attempts { deferred: 49, ..sum.clone() });
        world.count(Attempts { failures: vec![dead(message)], ..sum });
    }
    for recipient in 0..19 {
        let mail = WaveScope { node: 1, job: "one".to_owned(), ..world.draw() };
        let failures = vec![dead(recipient)];
        world.count(Attempts { mail: Some(mail), leader: 1, failures, ..Attempts::default() });
    }
    assert_eq!(world.waves.len(), 0, "{:?}", world.waves);
}
