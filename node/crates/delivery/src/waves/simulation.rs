//! Tests the logic of holds (`hold-refusal-waves`) from detection to release, with three simulated
//! nodes and a simulated provider. The queue, the history and the suppression list are models.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{
    Attempts, EndCause, Fault, Refusal, ReplyKind, Wave, WaveScope, WaveState,
};

use super::detector::{Detector, Found, Setting};
use super::ruling::{Answer, Before, Ruling};
use super::tally::Tally;
use super::{hash, progress};

const PROVIDER: &str = "provider.example";
const COMPANY: Range<u64> = 900_000..900_300;
const LIST: Range<u64> = 0..100_000;
const MINUTE: Duration = Duration::from_secs(60);
const DURATION: Duration = Duration::from_secs(12 * 3600);
const TENANTS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// The cause with which the provider refuses a recipient.
type Provider<'a> = &'a dyn Fn(u64) -> Option<&'static str>;
type Mail = (u64, &'static str, Before);

#[derive(Default)]
struct World {
    now: Timestamp,
    messages: u64,
    nodes: [Tally; 3],
    detector: Detector,
    waves: Vec<Wave>,
    /// The recipients whose last mail was delivered.
    history: HashSet<u64>,
    held: VecDeque<Mail>,
    untried: Vec<Mail>,
    rechecked: Vec<Mail>,
    suppressed: HashMap<u64, (&'static str, Timestamp)>,
    attempts: usize,
    delivered: usize,
    bounced: usize,
}

fn domain(recipient: u64) -> &'static str {
    if COMPANY.contains(&recipient) { "company.example" } else { PROVIDER }
}

fn mail_of(recipient: u64, tenant: &str) -> WaveScope {
    let (provider, domain) = (PROVIDER.to_owned(), domain(recipient).to_owned());
    WaveScope { provider, domain, tenant: Some(tenant.to_owned()), ..WaveScope::default() }
}

fn is_among(recipient: u64, per_mille: u64, seed: u64) -> bool {
    hash((recipient, seed)) % 1000 < per_mille
}

impl World {
    fn after(history: impl Iterator<Item = u64>) -> Self {
        Self { now: Timestamp(1 << 40), history: history.collect(), ..Self::default() }
    }

    fn campaign(&mut self, list: Range<u64>, size: usize, of: &[&'static str], to: Provider<'_>) {
        let list: Vec<u64> = list.collect();
        for (message, tenant) in list.chunks(size).zip(of.iter().cycle()) {
            self.send(message.iter().map(|n| (*n, *tenant, Before::Untried)).collect(), to);
        }
    }

    fn answer(&self, (recipient, tenant, before): Mail, provider: Provider<'_>) -> Answer<'static> {
        let refusal = provider(recipient).map(|cause| Refusal {
            was_held: before == Before::Held,
            recipient,
            kind: Some(ReplyKind { code: 550, status: String::new(), cause: cause.into() }),
            reply: cause.into(),
            was_accepted: self.history.contains(&recipient),
            is_unknown: cause == "unknown",
            fault: if cause == "unknown" { Fault::Receiver } else { Fault::Mailbox }.into(),
            ..Refusal::default()
        });
        let (mail, is_delivered) = (mail_of(recipient, tenant), refusal.is_none());
        Answer { mail, leader: 0, before, reply: "", is_delivered, refusal }
    }

    /// Has the leader count the answers, as a session does.
    fn count(&mut self, node: usize, answers: &[Answer<'_>]) {
        let (message, now) = (self.messages, self.now);
        let sum = |it: &Answer<'_>| Attempts {
            mail: Some(it.mail.clone()),
            accepted: it.is_delivered.into(),
            failures: Vec::from_iter(it.refusal.clone()),
            message,
            ..Attempts::default()
        };
        answers
            .iter()
            .filter(|it| it.is_delivered)
            .for_each(|it| self.nodes[node].add(sum(it), now));
        let is_open = |it: &&Answer<'_>| {
            it.refusal.is_some()
                && it.settled(&self.waves, now).is_none()
                && it.before != Before::Rechecked
        };
        let open: Vec<_> = answers.iter().filter(is_open).map(sum).collect();
        let earlier = if open.is_empty() { Vec::new() } else { self.nodes[node].take() };
        for attempts in earlier.into_iter().chain(open) {
            let setting = Setting {
                waves: &self.waves,
                now,
                duration: DURATION,
                holds_waves: true,
                holds_all: false,
                has_zones: true,
                nodes: 3,
                has_outage: &|_| false,
                group_of: &|_| None,
                addresses: &|_| 0,
            };
            for found in self.detector.count(attempts, &setting) {
                match found {
                    Found::Row(wave) => self.begin(*wave),
                    Found::Mail(suspect) => {
                        self.detector.rates.forget(&suspect);
                        self.begin(suspect.wave);
                    }
                }
            }
        }
    }

    fn send(&mut self, mut mail: Vec<Mail>, provider: Provider<'_>) {
        (self.messages, self.now) = (self.messages + 1, Timestamp(self.now.0 + 2));
        let (message, now, tenant) = (self.messages, self.now, mail[0].1);
        let node = usize::try_from(hash(message) % 3).unwrap();
        let kind = hash(tenant);
        self.untried.extend(mail.extract_if(.., |(n, _, before)| {
            let stops = |it: &&Wave| it.refuses_all && it.has_mail(&mail_of(*n, tenant));
            let wave = self.waves.iter().find(stops).filter(|_| *before == Before::Untried);
            wave.is_some_and(|it| !self.nodes[node].admits(it, ((kind, domain(*n)), false), now))
        }));
        let answers: Vec<_> = mail.iter().map(|one| self.answer(*one, provider)).collect();
        self.count(node, &answers);
        let has_news = self.nodes[node].note((&answers, kind), &self.waves, 10 * MINUTE, now);
        for (answer, (n, ..)) in answers.iter().zip(mail) {
            self.attempts += 1;
            match answer.refusal.as_ref().map(|_| answer.rule(&self.waves, now)) {
                None => {
                    self.delivered += 1;
                    self.history.insert(n);
                }
                Some(Ruling::Hold(_)) => self.held.push_back((n, tenant, Before::Held)),
                Some(Ruling::Recheck) => self.rechecked.push((n, tenant, Before::Rechecked)),
                Some(ruling) => {
                    self.bounced += 1;
                    self.history.remove(&n);
                    self.suppressed
                        .extend((ruling == Ruling::Bounce).then_some((n, (tenant, now))));
                }
            }
        }
        if has_news {
            self.advance();
        }
    }

    fn begin(&mut self, wave: Wave) {
        self.suppressed.retain(|n, (tenant, at)| {
            !wave.has_mail(&mail_of(*n, tenant)) || at.0 < wave.first_refused_at
        });
        match self.waves.iter_mut().find(|old| old.id == wave.id) {
            Some(old) => *old = wave,
            None => self.waves.push(Wave { id: self.waves.len() as u64 + 1, ..wave }),
        }
    }

    fn advance(&mut self) {
        for node in &mut self.nodes {
            for wave in self.waves.iter_mut().filter(|it| it.state() == WaveState::Active) {
                if let Some(next) = progress::step(wave, node.take_seen(wave.id), self.now) {
                    *wave = next;
                }
            }
        }
    }

    fn wait(&mut self, minutes: u32, provider: Provider<'_>) {
        for _ in 0..minutes {
            self.now = self.now + MINUTE;
            self.advance();
            let (now, mut due) = (self.now, std::mem::take(&mut self.rechecked));
            for wave in self.waves.iter_mut().filter(|it| progress::is_retry_due(it, now)) {
                let at = self.held.iter().position(|it| wave.has_mail(&mail_of(it.0, it.1)));
                due.extend(at.and_then(|at| self.held.remove(at)));
                *wave = match at {
                    Some(_) => progress::retrying(wave, now),
                    None => wave.recovered(EndCause::NoMail, now.0),
                };
            }
            if !self.waves.iter().any(|wave| wave.refuses_all) {
                due.append(&mut self.untried);
            }
            if !self.waves.iter().any(|wave| wave.is_active(now.0)) {
                due.extend(self.held.drain(..));
            }
            due.into_iter().for_each(|one| self.send(vec![one], provider));
        }
    }
}

#[test]
fn a_list_survives_an_outage_of_seven_hours() {
    for (share, cause, size, tenants) in [
        (1000, "bad-mailbox", 1, 1),
        (1000, "unknown", 100, 8),
        (300, "bad-mailbox", 50, 1),
        (300, "unknown", 1, 8),
    ] {
        let mut world = World::after(LIST);
        let broken = |n| is_among(n, share, 0).then_some(cause);
        world.campaign(LIST, size, &TENANTS[..tenants], &broken);
        match share {
            1000 => assert!(world.attempts < 500, "{} first attempts", world.attempts),
            _ => assert_eq!(world.attempts, LIST.count()),
        }
        let (attempts, waiting) = (world.attempts, world.held.len() + world.untried.len());
        world.wait(7 * 60, &broken);
        let retries = world.attempts - attempts;
        assert!(retries > 0 && retries <= 15 * world.waves.len(), "{retries} of {waiting}");
        world.wait(40, &|_| None);
        println!("{share} per mille: {} bounced, {retries} retries", world.bounced);
        assert!(world.bounced <= 50, "{} bounced", world.bounced);
        assert_eq!((world.delivered + world.bounced, world.suppressed.len()), (LIST.count(), 0));
    }
}

#[test]
fn few_recipients_bounce_however_the_mail_is_divided() {
    for seed in 0..200 {
        let (size, tenants) = ([1, 3, 10, 50, 100][seed % 5], [1, 2, 3, 8][seed % 4]);
        let mut world = World::after(0..1500);
        let broken = |n| is_among(n, 300, seed as u64).then_some("bad-mailbox");
        world.campaign(0..1500, size, &TENANTS[..tenants], &broken);
        assert!(world.bounced <= 50, "seed {seed}: {} bounced", world.bounced);
        assert_eq!(world.suppressed.len(), 0, "seed {seed}");
    }
}

#[test]
fn an_unknown_reply_needs_no_history_but_different_messages() {
    let mut world = World::after(0..0);
    world.campaign(0..30, 30, &["a"], &|_| Some("unknown"));
    assert!(world.waves.is_empty());
    world.campaign(30..1000, 1, &["a"], &|_| Some("unknown"));
    assert_eq!((world.waves.len(), world.bounced), (1, 30));
}

#[test]
fn in_an_ordinary_month_only_a_closed_company_has_a_wave() {
    let mut world = World::after(COMPANY);
    for day in 0..30 {
        // The worst case: every dead address has received its previous mail.
        let part = day % 5 * 20_000..(day % 5 + 1) * 20_000;
        world.history.extend(part.clone());
        let dead = |n| is_among(n, 5 + day * 45 / 29, day) || COMPANY.contains(&n);
        let provider = |n| dead(n).then_some(if n % 4 == 0 { "unknown" } else { "bad-mailbox" });
        world.campaign(part, if day % 2 == 0 { 5 } else { 100 }, &TENANTS[..3], &provider);
        assert!(world.held.is_empty(), "day {day}");
        if day == 10 {
            let purchased = |n| is_among(n, 600, 0).then_some("bad-mailbox");
            world.campaign(200_000..220_000, 1, &["d"], &purchased);
            assert!(world.waves.is_empty());
        }
        let bounced = world.bounced;
        if day == 20 {
            world.campaign(COMPANY, 1, &["a"], &provider);
        }
        world.wait(24 * 60, &provider);
        assert_eq!(world.bounced - bounced, if day == 20 { COMPANY.count() } else { 0 });
    }
    let [wave] = &world.waves[..] else { panic!("{:?}", world.waves) };
    assert!(wave.state() == WaveState::Expired && !wave.has_mail(&mail_of(0, "a")));
    assert!(!world.suppressed.keys().any(|n| COMPANY.contains(n)));
}

#[test]
fn a_tenant_cannot_begin_a_wave_for_others() {
    for (seed, cause) in (0..20).zip(["unknown", "bad-mailbox"].into_iter().cycle()) {
        let mut world = World::after(0..2000);
        let ordinary = |n| is_among(n, 20, seed).then_some(cause);
        for n in 0..1000 {
            world.campaign(n..n + 1, 1, &["a"], &|_| Some(cause));
            world.campaign(1000 + n..1001 + n, 1, &["b"], &ordinary);
        }
        assert_eq!(world.waves.len(), 1);
        assert!(world.held.iter().chain(&world.untried).all(|(_, tenant, _)| *tenant == "a"));
    }
}

#[test]
fn a_wave_that_ends_too_early_resumes_without_further_bounces() {
    let mut world = World::after(0..3000);
    let broken = |n| is_among(n, 300, 0).then_some("bad-mailbox");
    world.campaign(0..3000, 1, &["a"], &broken);
    let (bounced, ends_at) = (world.bounced, world.waves[0].ends_at);
    world.waves[0] = world.waves[0].recovered(EndCause::Accepted, world.now.0);
    world.wait(5, &broken);
    assert!(world.waves[0].is_active(world.now.0));
    assert_eq!((world.bounced, world.waves[0].ends_at), (bounced, ends_at));

    world.waves[0] = progress::expired(&world.waves[0], world.now);
    world.waves[0].set_state(WaveState::Confirmed);
    world.wait(1, &broken);
    assert_eq!((world.waves.len(), world.delivered + world.bounced), (1, 3000));
    assert_eq!(world.suppressed.len(), world.bounced - bounced);
}

#[test]
fn a_wave_of_the_largest_tenant_widens_to_the_small_ones() {
    let tenants: Vec<_> = ["a"; 100].into_iter().chain(TENANTS).collect();
    for seed in 0..20 {
        let mut world = World::after(0..5000);
        world.campaign(0..5000, 1, &tenants, &|n| is_among(n, 300, seed).then_some("bad-mailbox"));
        assert!(world.bounced <= 50, "seed {seed}: {} bounced", world.bounced);
        assert_eq!(world.suppressed.len(), 0, "seed {seed}");
    }
}

#[test]
fn an_outage_bounces_few_recipients_however_often_it_returns() {
    let mut world = World::after(0..20_000);
    for turn in 0..20 {
        world.campaign(turn * 1000..turn * 1000 + 500, 1, &["a"], &|_| Some("bad-mailbox"));
        world.campaign(turn * 1000 + 500..turn * 1000 + 1000, 1, &["a"], &|_| None);
        world.wait(25, &|_| None);
    }
    assert!(world.bounced <= 20, "{} bounced", world.bounced);
    assert_eq!((world.delivered + world.bounced, world.waves.len()), (20_000, 1));
}

#[test]
fn a_release_bounces_nothing_although_the_refusals_go_on() {
    let (mut world, broken) = (World::after(0..25), |_| Some("bad-mailbox"));
    world.campaign(0..25, 1, &["a"], &broken);
    let bounced = world.bounced;
    world.waves[0] = world.waves[0].recovered(EndCause::Released, world.now.0);
    world.wait(60, &broken);
    assert!(bounced < 25 && world.bounced == bounced && world.waves[0].is_active(world.now.0));
}
