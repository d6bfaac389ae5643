//! Restraints on queues: back-off mode, and source addresses that they must not use. Pure.
//!
//! Somebody gives his word about a queue, or about all that a pattern means: a node because of a
//! reply, or an operator. The last word about a queue counts. Words are in the state of the meta
//! group, in the order of its log, so that all nodes agree about them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;

use super::queue_pattern::QueuePattern;

/// Words about single queues that are kept; there is no place for more.
pub const MOST_QUEUES: usize = 20_000;
/// The same for patterns: they are looked through for each queue.
pub const MOST_PATTERNS: usize = 1000;
/// The word that a queue is free again is kept for so long, for who wants to know why.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// When a restraint ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// After the time that the settings of its queue say.
    Configured,
    /// Never.
    Never,
    /// Then.
    At(Timestamp),
}

/// What a word is about: back-off mode, or a source address, of these queues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The address that is not to be used; none for back-off mode.
    pub source: Option<IpAddr>,
    /// `domain/vmta` in lower case, with `*` for a pattern.
    pub queues: String,
}

impl Subject {
    /// Back-off mode of one queue, or one of its source addresses.
    #[must_use]
    pub fn of(queue: &QueueName, source: Option<IpAddr>) -> Self {
        Self { source, queues: queue.to_string().to_ascii_lowercase() }
    }

    fn is_open(&self) -> bool {
        self.queues.contains('*')
    }
}

/// Somebody's word about queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// Do they have the restraint from now on? Else they are free of it.
    pub holds: bool,
    /// Since when.
    pub since: Timestamp,
    /// Until when, if nobody says otherwise.
    pub end: End,
    /// Why, for people.
    pub reason: String,
    /// Its place in the log: what is said later has a higher one.
    pub index: u64,
}

impl Word {
    /// When the restraint ends by itself. `configured` is the time in the settings of the queue,
    /// none for never.
    #[must_use]
    pub fn ends(&self, configured: Option<Duration>) -> Option<Timestamp> {
        match self.end {
            End::Configured => configured.map(|time| self.since + time),
            End::Never => None,
            End::At(at) => Some(at),
        }
    }

    /// Is there a restraint at this time?
    #[must_use]
    pub fn holds_at(&self, now: Timestamp, configured: Option<Duration>) -> bool {
        self.holds && self.ends(configured).is_none_or(|end| now < end)
    }
}

/// Why a word was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsaid {
    /// Somebody else was first.
    Late,
    /// There is no place for more, or nothing is named by it.
    NoPlace,
}

/// All words that count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restraints {
    queues: BTreeMap<Subject, Word>,
    patterns: BTreeMap<Subject, (QueuePattern, Word)>,
}

impl Restraints {
    /// The last word about back-off mode of a queue, or about one of its source addresses.
    #[must_use]
    pub fn last_word(&self, queue: &QueueName, source: Option<IpAddr>) -> Option<&Word> {
        if self.queues.is_empty() && self.patterns.is_empty() {
            return None;
        }
        let of_patterns = self.about(source).filter(|(pattern, _)| pattern.matches(queue));
        let own = self.queues.get(&Subject::of(queue, source));
        own.into_iter().chain(of_patterns.map(|(_, word)| word)).max_by_key(|word| word.index)
    }

    /// Is there a word about a source address?
    #[must_use]
    pub fn names_sources(&self) -> bool {
        // Subjects without an address come first.
        let last = [self.queues.keys().next_back(), self.patterns.keys().next_back()];
        last.into_iter().flatten().any(|subject| subject.source.is_some())
    }

    /// Words about patterns.
    fn about(&self, source: Option<IpAddr>) -> impl Iterator<Item = &(QueuePattern, Word)> {
        let from = Subject { source, queues: String::new() };
        let same = move |(subject, _): &(&Subject, _)| subject.source == source;
        self.patterns.range(from..).take_while(same).map(|(_, word)| word)
    }

    /// All words, those about single queues first.
    pub fn all(&self) -> impl Iterator<Item = (&Subject, &Word)> {
        self.queues.iter().chain(self.patterns.iter().map(|(subject, (_, word))| (subject, word)))
    }

    /// The same word about the same.
    #[must_use]
    pub fn get(&self, subject: &Subject) -> Option<&Word> {
        self.queues.get(subject).or_else(|| self.patterns.get(subject).map(|(_, word)| word))
    }

    /// As it was read from a row.
    pub(crate) fn insert(&mut self, subject: Subject, word: Word) {
        match QueuePattern::parse(&subject.queues) {
            Ok(pattern) if subject.is_open() => {
                self.patterns.insert(subject, (pattern, word));
            }
            Ok(_) => _ = self.queues.insert(subject, word),
            Err(_) => {}
        }
    }

    /// Takes a word, whose index is higher than that of any other. With `instead_of` it counts only
    /// if the last one about its queue has this index (0: if there is none). Gives what it takes the
    /// place of.
    ///
    /// # Errors
    /// When it is not taken; nothing has changed then.
    pub fn say(
        &mut self,
        subject: Subject,
        word: Word,
        instead_of: Option<u64>,
    ) -> Result<Vec<Subject>, Unsaid> {
        let pattern = QueuePattern::parse(&subject.queues).map_err(|_| Unsaid::NoPlace)?;
        let Ok(name) = subject.queues.parse::<QueueName>();
        if let Some(expected) = instead_of {
            let last = self.last_word(&name, subject.source);
            // The answer to the first try was lost.
            let said = |last: &&Word| Word { index: word.index, ..(*last).clone() } == word;
            if last.filter(said).is_some() {
                return Ok(Vec::new());
            }
            if last.map_or(0, |last| last.index) != expected {
                return Err(Unsaid::Late);
            }
        }
        let full = if subject.is_open() {
            self.patterns.len() >= MOST_PATTERNS && !self.patterns.contains_key(&subject)
        } else {
            self.queues.len() >= MOST_QUEUES && !self.queues.contains_key(&subject)
        };
        if full && word.holds {
            return Err(Unsaid::NoPlace);
        }
        let mut gone = self.forget(&subject, &pattern);
        gone.extend(self.forget_old(word.since));
        gone.retain(|other| *other != subject);
        if !full {
            self.insert(subject, word);
        }
        Ok(gone)
    }

    /// Drops all that a later word about `pattern` says anew.
    fn forget(&mut self, subject: &Subject, pattern: &QueuePattern) -> Vec<Subject> {
        if !subject.is_open() {
            return Vec::new();
        }
        let covered = |other: &Subject| {
            other.source == subject.source
                && QueuePattern::parse(&other.queues).is_ok_and(|other| pattern.covers(&other))
        };
        self.drop_where(|other, _| covered(other))
    }

    /// Drops words that say nothing new any more: queues that are free, and would be without them.
    fn forget_old(&mut self, now: Timestamp) -> Vec<Subject> {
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
                && word.since + REMEMBERED <= now
                && !QueuePattern::parse(&subject.queues).is_ok_and(|pattern| needed(&pattern))
        })
    }

    fn drop_where(&mut self, gone: impl Fn(&Subject, &Word) -> bool) -> Vec<Subject> {
        let mut dropped: Vec<Subject> = self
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
