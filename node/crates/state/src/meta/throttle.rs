//! Throttle settings of queues: back-off mode, and disabled source addresses.
//!
//! A setting applies to one queue or to a wildcard pattern. It is made by a node in response to an
//! SMTP reply, or by an operator. For each queue, the latest matching setting wins. Settings are
//! kept in the meta group's state and ordered by its log, so all nodes agree on them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;

use super::queue_pattern::QueuePattern;

/// The maximum number of settings for individual queues.
pub const MAX_QUEUE_SETTINGS: usize = 20_000;
/// The maximum number of settings for patterns. It is lower, because they are searched for every
/// queue.
pub const MAX_PATTERN_SETTINGS: usize = 1000;
/// How long a setting that lifts a restriction is kept, so that operators can see the reason.
const LIFTED_RETENTION: Duration = Duration::from_secs(3600);

/// When a restriction expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleExpiry {
    /// After the duration configured for the queue.
    Configured,
    /// It does not expire.
    Never,
    /// At this time.
    At(Timestamp),
}

/// The target of a throttle setting: the back-off mode of some queues, or their use of one source
/// address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ThrottleTarget {
    /// The source address to disable; `None` for back-off mode.
    pub source: Option<IpAddr>,
    /// `domain/vmta` in lower case, with `*` for a pattern.
    pub queues: String,
}

impl ThrottleTarget {
    /// The target for one queue: its back-off mode, or one of its source addresses.
    #[must_use]
    pub fn of(queue: &QueueName, source: Option<IpAddr>) -> Self {
        Self { source, queues: queue.to_string().to_ascii_lowercase() }
    }

    fn is_open(&self) -> bool {
        self.queues.contains('*')
    }
}

/// A throttle setting, which imposes or lifts a restriction on its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottleSetting {
    /// True if the setting imposes the restriction, false if it lifts it.
    pub holds: bool,
    /// When the setting was made.
    pub since: Timestamp,
    /// When the restriction expires, unless a later setting overrides it.
    pub end: ThrottleExpiry,
    /// A human-readable reason.
    pub reason: String,
    /// The setting's position in the log; later settings have higher indexes.
    pub index: u64,
}

impl ThrottleSetting {
    /// When the restriction expires. `configured` is the duration configured for the queue, or
    /// `None` for no expiry.
    #[must_use]
    pub fn ends(&self, configured: Option<Duration>) -> Option<Timestamp> {
        match self.end {
            ThrottleExpiry::Configured => configured.map(|time| self.since + time),
            ThrottleExpiry::Never => None,
            ThrottleExpiry::At(at) => Some(at),
        }
    }

    /// Whether the restriction is in force at `now`.
    #[must_use]
    pub fn holds_at(&self, now: Timestamp, configured: Option<Duration>) -> bool {
        self.holds && self.ends(configured).is_none_or(|end| now < end)
    }
}

/// Why a throttle setting was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleRejection {
    /// A concurrent change to the same queue was applied first.
    Late,
    /// The limit on the number of settings is reached, or the pattern is invalid.
    NoPlace,
}

/// All current throttle settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Throttles {
    queues: BTreeMap<ThrottleTarget, ThrottleSetting>,
    patterns: BTreeMap<ThrottleTarget, (QueuePattern, ThrottleSetting)>,
}

impl Throttles {
    /// The latest setting that matches a queue, for its back-off mode or for one of its source
    /// addresses.
    #[must_use]
    pub fn last_word(&self, queue: &QueueName, source: Option<IpAddr>) -> Option<&ThrottleSetting> {
        if self.queues.is_empty() && self.patterns.is_empty() {
            return None;
        }
        let of_patterns = self.patterns_for(source).filter(|(pattern, _)| pattern.matches(queue));
        let own = self.queues.get(&ThrottleTarget::of(queue, source));
        own.into_iter().chain(of_patterns.map(|(_, word)| word)).max_by_key(|word| word.index)
    }

    /// Whether any setting concerns a source address.
    #[must_use]
    pub fn names_sources(&self) -> bool {
        // Targets without an address sort first, so if any target has an address, the last key of
        // its map has one.
        let last = [self.queues.keys().next_back(), self.patterns.keys().next_back()];
        last.into_iter().flatten().any(|subject| subject.source.is_some())
    }

    /// The pattern settings for this source address, or for back-off mode if it is `None`.
    fn patterns_for(
        &self,
        source: Option<IpAddr>,
    ) -> impl Iterator<Item = &(QueuePattern, ThrottleSetting)> {
        let from = ThrottleTarget { source, queues: String::new() };
        let same = move |(subject, _): &(&ThrottleTarget, _)| subject.source == source;
        self.patterns.range(from..).take_while(same).map(|(_, word)| word)
    }

    /// All settings, starting with those for individual queues.
    pub fn all(&self) -> impl Iterator<Item = (&ThrottleTarget, &ThrottleSetting)> {
        self.queues.iter().chain(self.patterns.iter().map(|(subject, (_, word))| (subject, word)))
    }

    /// The setting for exactly this target, without pattern matching.
    #[must_use]
    pub fn get(&self, subject: &ThrottleTarget) -> Option<&ThrottleSetting> {
        self.queues.get(subject).or_else(|| self.patterns.get(subject).map(|(_, word)| word))
    }

    /// Inserts a setting without checking limits or conflicts, as when it is loaded from a row.
    pub(crate) fn insert(&mut self, subject: ThrottleTarget, word: ThrottleSetting) {
        match QueuePattern::parse(&subject.queues) {
            Ok(pattern) if subject.is_open() => {
                self.patterns.insert(subject, (pattern, word));
            }
            Ok(_) => _ = self.queues.insert(subject, word),
            Err(_) => {}
        }
    }

    /// Applies a setting, whose index must be higher than all others. If `instead_of` is given, it
    /// applies only if the queue's latest setting has that index (0 if there is none). Returns the
    /// targets whose settings were removed.
    ///
    /// # Errors
    ///
    /// Fails if the setting is rejected, in which case nothing has changed.
    pub fn apply(
        &mut self,
        subject: ThrottleTarget,
        word: ThrottleSetting,
        instead_of: Option<u64>,
    ) -> Result<Vec<ThrottleTarget>, ThrottleRejection> {
        let pattern =
            QueuePattern::parse(&subject.queues).map_err(|_| ThrottleRejection::NoPlace)?;
        let Ok(name) = subject.queues.parse::<QueueName>();
        if let Some(expected) = instead_of {
            let last = self.last_word(&name, subject.source);
            // If the latest setting is identical to this one, the proposer is retrying after a lost
            // reply: report success and change nothing.
            let said = |last: &&ThrottleSetting| {
                ThrottleSetting { index: word.index, ..(*last).clone() } == word
            };
            if last.filter(said).is_some() {
                return Ok(Vec::new());
            }
            if last.map_or(0, |last| last.index) != expected {
                return Err(ThrottleRejection::Late);
            }
        }
        let full = if subject.is_open() {
            self.patterns.len() >= MAX_PATTERN_SETTINGS && !self.patterns.contains_key(&subject)
        } else {
            self.queues.len() >= MAX_QUEUE_SETTINGS && !self.queues.contains_key(&subject)
        };
        if full && word.holds {
            return Err(ThrottleRejection::NoPlace);
        }
        let mut gone = self.forget(&subject, &pattern);
        gone.extend(self.forget_old(word.since));
        gone.retain(|other| *other != subject);
        if !full {
            self.insert(subject, word);
        }
        Ok(gone)
    }

    /// Removes the settings that a new setting for `pattern` overrides completely.
    fn forget(&mut self, subject: &ThrottleTarget, pattern: &QueuePattern) -> Vec<ThrottleTarget> {
        if !subject.is_open() {
            return Vec::new();
        }
        let covered = |other: &ThrottleTarget| {
            other.source == subject.source
                && QueuePattern::parse(&other.queues).is_ok_and(|other| pattern.covers(&other))
        };
        self.drop_where(|other, _| covered(other))
    }

    /// Removes old settings that lift a restriction, except those that are still needed to exempt
    /// their queues from a pattern that imposes it.
    fn forget_old(&mut self, now: Timestamp) -> Vec<ThrottleTarget> {
        let held: Vec<(Option<IpAddr>, QueuePattern)> = self
            .patterns
            .iter()
            .filter(|(_, (_, word))| word.holds)
            .map(|(subject, (pattern, _))| (subject.source, pattern.clone()))
            .collect();
        self.drop_where(|subject, word| {
            let needed = |pattern: &QueuePattern| {
                held.iter().any(|(source, held)| *source == subject.source && held.touches(pattern))
            };
            !word.holds
                && word.since + LIFTED_RETENTION <= now
                && !QueuePattern::parse(&subject.queues).is_ok_and(|pattern| needed(&pattern))
        })
    }

    fn drop_where(
        &mut self,
        gone: impl Fn(&ThrottleTarget, &ThrottleSetting) -> bool,
    ) -> Vec<ThrottleTarget> {
        let mut dropped: Vec<ThrottleTarget> = self
            .all()
            .filter(|(subject, word)| gone(subject, word))
            .map(|(s, _)| s.clone())
            .collect();
        for subject in &dropped {
            self.queues.remove(subject);
            self.patterns.remove(subject);
        }
        dropped.shrink_to_fit();
        dropped
    }
}

#[cfg(test)]
mod tests;
