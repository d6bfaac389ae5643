//! Decides when a target is notified of which findings. Performs no I/O.
//!
//! Each target has a delay, which keeps brief or flapping faults from flooding it. A finding is
//! announced once it has been present for that long in total, and counts as ended only when it has
//! been absent for that long without a break. A brief fault thus causes no notification, and one
//! that keeps returning is announced only once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::admin::{HealthFinding, HealthLevel};
use convoy_proto::finding::Kind;
use convoy_proto::notifications::Announced;

use crate::ports::findings::NAMED_MAX;

/// The longest time for which a change waits for others to join its notification.
const MAX_GROUP_WAIT: Duration = Duration::from_secs(30);
/// How long Alertmanager expects its clients to repeat the end of an alert.
const END_REPEATED_FOR: Duration = Duration::from_secs(300);

/// Whether the finding is about groups that cannot commit. The meta group may be one of them.
pub(super) fn is_about_quorum(finding: &HealthFinding) -> bool {
    [Kind::NoMajority, Kind::NoLeader, Kind::LogStalled].into_iter().any(|kind| finding.is(kind))
}

/// The content of one notification.
#[derive(Debug, Default)]
pub(super) struct Notification {
    /// The most harmful first.
    pub(super) begun: Vec<HealthFinding>,
    /// The findings that were announced earlier and have not ended.
    pub(super) ongoing: Vec<HealthFinding>,
    pub(super) ended: Vec<HealthFinding>,
    /// The ends that the target has recently accepted, each with the time since then.
    pub(super) ended_earlier: Vec<(HealthFinding, Duration)>,
}

impl Notification {
    pub(super) const fn has_changes(&self) -> bool {
        !self.begun.is_empty() || !self.ended.is_empty()
    }

    /// What the target knows once it has accepted this notification.
    pub(super) fn announced(&self) -> Vec<Announced> {
        let brief = |finding: &HealthFinding| Announced {
            name: finding.name.clone(),
            subject: finding.subject.clone(),
            is_critical: finding.level() == HealthLevel::Critical,
            since: finding.since_ms,
        };
        self.ongoing.iter().chain(&self.begun).map(brief).collect()
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Presence {
    /// The list may lack the finding only because a node does not answer.
    #[default]
    Unknown,
    SeenAt(Instant),
    AbsentSince(Instant),
    Ended,
}

#[derive(Default)]
struct Episode {
    presence: Presence,
    present_for: Duration,
    /// The finding as it was last seen, and the nodes that were missing then.
    finding: HealthFinding,
    missing: Vec<String>,
    /// What the target knew at the last step.
    known: Option<Announced>,
}

/// The episodes of the findings for one target.
pub(super) struct Tracker {
    delay: Duration,
    /// By name and subject.
    episodes: BTreeMap<(String, String), Episode>,
    /// Since when there has been a change that the target does not know.
    changed_at: Option<Instant>,
    /// The ends that the target has recently accepted from any node, and when.
    closed: Vec<(HealthFinding, Instant)>,
}

impl Tracker {
    pub(super) const fn new(delay: Duration) -> Self {
        Self { delay, episodes: BTreeMap::new(), changed_at: None, closed: Vec::new() }
    }

    /// Takes the current findings, which lack those of the `missing` nodes. Returns what to send to
    /// a target that knows `announced`, or `None` while a change waits for others.
    pub(super) fn step(
        &mut self,
        now: Instant,
        findings: Vec<HealthFinding>,
        missing: &[String],
        announced: &[Announced],
    ) -> Option<Notification> {
        for known in announced {
            self.episodes.entry((known.name.clone(), known.subject.clone())).or_default();
        }
        self.observe(now, findings, missing);
        let mut notification = self.compare(now, announced);
        let firing = || notification.ongoing.iter().chain(&notification.begun);
        self.closed.retain(|(old, at)| {
            now < *at + END_REPEATED_FOR
                && !firing().any(|it| it.name == old.name && it.subject == old.subject)
        });
        notification.ended_earlier =
            self.closed.iter().map(|(finding, at)| (finding.clone(), now - *at)).collect();
        self.changed_at = notification.has_changes().then_some(self.changed_at.unwrap_or(now));
        let wait = MAX_GROUP_WAIT.min(self.delay / 4);
        // A finding that keeps returning may never be present for the whole wait at a time.
        let has_waited = notification.begun.iter().any(|it| {
            let episode = self.episodes.get(&(it.name.clone(), it.subject.clone()));
            episode.is_some_and(|episode| episode.present_for >= self.delay + wait)
        });
        (has_waited || self.changed_at.is_none_or(|at| at + wait <= now)).then_some(notification)
    }

    fn observe(&mut self, now: Instant, findings: Vec<HealthFinding>, missing: &[String]) {
        for finding in findings {
            let key = (finding.name.clone(), finding.subject.clone());
            let episode = self.episodes.entry(key).or_default();
            if let Presence::SeenAt(before) = episode.presence {
                episode.present_for += now - before;
            }
            episode.presence = Presence::SeenAt(now);
            (episode.finding, episode.missing) = (finding, missing.to_vec());
        }
        for episode in self.episodes.values_mut() {
            let is_visible = missing.iter().all(|node| episode.missing.contains(node));
            episode.presence = match episode.presence {
                Presence::SeenAt(at) if at == now => continue,
                Presence::SeenAt(_) | Presence::Unknown if is_visible => Presence::AbsentSince(now),
                Presence::SeenAt(_) | Presence::Unknown => Presence::Unknown,
                Presence::AbsentSince(at) if now < at + self.delay => continue,
                Presence::AbsentSince(_) | Presence::Ended => Presence::Ended,
            };
        }
    }

    /// Compares the episodes with what the target knows, and forgets those that are finished.
    fn compare(&mut self, now: Instant, announced: &[Announced]) -> Notification {
        let mut next = Notification::default();
        self.episodes.retain(|(name, subject), episode| {
            let has_ended = episode.presence == Presence::Ended;
            let known = announced.iter().find(|it| it.name == *name && it.subject == *subject);
            if let Some(last) = std::mem::replace(&mut episode.known, known.cloned())
                && known.is_none()
            {
                self.closed.push((as_announced(&episode.finding, &last), now));
            }
            if let Some(known) = known {
                let list = if has_ended { &mut next.ended } else { &mut next.ongoing };
                list.push(as_announced(&episode.finding, known));
            } else if matches!(episode.presence, Presence::SeenAt(_))
                && episode.present_for >= self.delay
                && episode.finding.silenced_until_ms == 0
            {
                next.begun.push(episode.finding.clone());
            }
            known.is_some() || !has_ended
        });
        next.begun.sort_by_key(|finding| Reverse((finding.level, finding.recipients)));
        limit_each_name(&mut next);
        next
    }
}

/// Lets a finding wait while the target knows [`NAMED_MAX`] others of its name. The entry without a
/// subject, which counts the rest, never waits.
fn limit_each_name(next: &mut Notification) {
    let mut counts = HashMap::<String, usize>::new();
    let mut has_room = |finding: &HealthFinding| {
        let count = counts.entry(finding.name.clone()).or_default();
        *count += usize::from(!finding.subject.is_empty());
        finding.subject.is_empty() || *count <= NAMED_MAX
    };
    for finding in &next.ongoing {
        has_room(finding);
    }
    next.begun.retain(has_room);
}

/// A finding with the identity under which the target knows it. This node may never have seen it.
fn as_announced(latest: &HealthFinding, known: &Announced) -> HealthFinding {
    let Announced { name, subject, is_critical, since } = known.clone();
    let level = if is_critical { HealthLevel::Critical } else { HealthLevel::Warning };
    HealthFinding { name, subject, level: level.into(), since_ms: since, ..latest.clone() }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Plays one word a second, with a delay of 4 seconds. A letter is a finding. With `?` a node
    /// is missing, with `~` all is silenced, with `!` the target is down, and `^` is a restart.
    fn play(script: &str) -> String {
        play_with(Duration::from_secs(4), script)
    }

    fn play_with(delay: Duration, script: &str) -> String {
        let mut now = monotonic();
        let (mut tracker, mut announced, mut sent) = (Tracker::new(delay), Vec::new(), Vec::new());
        for word in script.split(' ') {
            now += Duration::from_secs(1);
            if word.contains('^') {
                tracker = Tracker::new(delay);
            }
            let silenced_until_ms = u64::from(word.contains('~'));
            let finding = |c: char| HealthFinding { silenced_until_ms, ..Kind::DiskFull.of(c, "") };
            let findings = word.chars().filter(char::is_ascii_lowercase).map(finding).collect();
            let missing = Vec::from_iter(word.contains('?').then(|| "n2".to_owned()));
            let due = tracker.step(now, findings, &missing, &announced);
            if let Some(due) = due.filter(|due| due.has_changes() && !word.contains('!')) {
                let begun = due.begun.iter().map(|it| format!("+{}", it.subject));
                let ended = due.ended.iter().map(|it| format!("-{}", it.subject));
                sent.push(begun.chain(ended).collect::<String>());
                announced = due.announced();
            }
        }
        sent.join(" ")
    }

    #[test]
    fn only_lasting_changes_are_sent() {
        for (script, expected) in [
            ("a a a a . . . . . . a a a a . .", ""),
            ("a a a a a a . . . . . . . .", "+a -a"),
            ("a a a . . a a a a . . a . . . a . .", "+a"),
            ("a ab ab ab ab ab ab b . . . . . . .", "+a+b -a-b"),
            ("a a a a a a ^ a a a a a a a", "+a"),
            ("a a a a a a ^ . . . . . .", "+a -a"),
            ("a a a a a a ? ? ? ? ? ? ? ?", "+a"),
            ("a a a a a a a? ? ? ? ? ? ? ?", "+a -a"),
            ("a~ a~ a~ a~ a~ a~ a~ . . . . . . .", ""),
            ("a~ a~ a~ a~ a~ a~ a~ a a", "+a"),
            ("a a a a a a a~ ~ ~ ~ ~ ~ ~", "+a -a"),
            ("a a a a a a ! ! ! ! ! ! ! ! ! .", "+a -a"),
        ] {
            assert_eq!(play(script), expected, "{script}");
        }
    }

    #[test]
    fn a_fault_that_returns_for_less_than_the_wait_for_others_is_announced_once() {
        let script = ("a ".repeat(20) + &". ".repeat(20)).repeat(20);
        assert_eq!(play_with(Duration::from_secs(120), &script), "+a");
    }

    /// A target without a delay that accepts every notification.
    struct Target(Tracker, Instant, Vec<Announced>);

    impl Target {
        fn new() -> Self {
            Self(Tracker::new(Duration::ZERO), monotonic(), Vec::new())
        }

        fn after(&mut self, seconds: u64, findings: &[HealthFinding]) -> Notification {
            self.1 += Duration::from_secs(seconds);
            let due = self.0.step(self.1, findings.to_vec(), &[], &self.2).unwrap();
            self.2 = due.announced();
            due
        }
    }

    #[test]
    fn many_findings_withhold_neither_another_name_nor_an_end() {
        let mut all: Vec<_> = (100..700).map(|n| Kind::MailStranded.of(n, "")).collect();
        all.push(Kind::MailStranded.of("", "550 more"));
        let mut target = Target::new();
        assert_eq!(target.after(1, &all).begun.len(), NAMED_MAX + 1);
        all[0] = Kind::NodeDown.of("n2", "");
        let subjects =
            |all: &[HealthFinding]| all.iter().map(|it| &*it.subject).collect::<String>();
        assert_eq!(subjects(&target.after(1, &all).begun), "n2");
        let next = target.after(1, &all);
        assert_eq!([subjects(&next.ended), subjects(&next.begun)], ["100", "150"]);
    }

    #[test]
    fn an_end_is_repeated_for_five_minutes_unless_the_finding_returns() {
        let (mut target, both) = (Target::new(), ["n1", "n2"].map(|it| Kind::NodeDown.of(it, "")));
        target.after(1, &both);
        target.after(1, &[]);
        assert_eq!(target.after(1, &[]).ended.len(), 2);
        for (seconds, present, repeated) in
            [(1, 0, "n1n2"), (60, 1, "n2"), (239, 1, "n2"), (1, 1, "")]
        {
            let ends = target.after(seconds, &both[..present]).ended_earlier;
            assert_eq!(ends.iter().map(|(it, _)| &*it.subject).collect::<String>(), repeated);
        }
    }

    #[test]
    fn every_beginning_gets_exactly_one_end() {
        let words = ["a ", "a ", ". ", ". ", "a? ", "? ", "a~ ", "a! ", "! ", "^ ", "a^ "];
        for seed in 0..200 {
            let (mut random, mut script) = (StdRng::seed_from_u64(seed), "a ".repeat(7));
            for _ in 0..30 {
                let word = words[random.random_range(0..words.len())];
                script += &word.repeat(random.random_range(1..9));
            }
            let sent = play(&(script + ". . . . . . ."));
            assert!(!sent.is_empty() && sent.replace("+a -a", "").trim().is_empty(), "{seed}");
        }
    }
}
