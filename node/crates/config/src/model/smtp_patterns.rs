//! `<smtp-pattern-list>`: actions triggered by the replies of remote servers. The first matching
//! rule applies.

mod early_providers;

use std::fmt;
use std::time::Duration;

use convoy_base::clock::Timestamp;

pub(crate) use self::early_providers::REPLACE_PROVIDERS_FILE;
use super::reply_table::entry::{Condition, WordError};
use super::reply_table::{Reading, is_negative};
use crate::syntax::regex_set::OrderedRegexSet;
use crate::syntax::value;

/// The duration of a state triggered by a reply, that is, of back-off mode or of a disabled source
/// address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActionDuration {
    /// For the time in the domain's settings.
    #[default]
    Configured,
    /// Until it is ended explicitly.
    Endless,
    /// For the given time.
    For(Duration),
}

impl ActionDuration {
    /// The end time of a state that began at `since`, or `None` if it has none. `configured` is the
    /// time in the domain's settings, where `None` means never.
    #[must_use]
    pub fn end(self, since: Timestamp, configured: Option<Duration>) -> Option<Timestamp> {
        let time = match self {
            Self::Configured => configured,
            Self::Endless => None,
            Self::For(time) => Some(time),
        };
        time.map(|time| since + time)
    }
}

/// A change of the mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModeAction {
    /// `mode=normal`.
    Normal,
    /// `mode=backoff`, with `backoff-to-normal-after` if it is given.
    Backoff(ActionDuration),
}

/// The action on the queue or host that a reply came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// `skip-mx`: abandon the host, regardless of its replies to recipients, and try the next one.
    SkipMx,
    /// `defer-queue`: the whole queue waits as after a failed attempt.
    DeferQueue,
    /// `bounce-queue`: everything in the queue bounces.
    BounceQueue,
}

/// All actions of one rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// A change of mode.
    pub mode: Option<ModeAction>,
    /// The action on the session and its queue.
    pub course: Option<QueueAction>,
    /// `bounce-rcpt`: bounce a recipient that was deferred with a 4xx reply.
    pub bounce_rcpt: bool,
    /// `disable-source-ip`, with `reenable-after` if it is given.
    pub disable_source: Option<ActionDuration>,
}

impl Actions {
    const fn starts_backoff(self) -> bool {
        matches!(self.mode, Some(ModeAction::Backoff(_)))
    }
}

/// `reply /PATTERN/ ACTIONS`, or `cause CONDITION ACTIONS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyRule {
    /// The pattern as it is written, without its slashes, or the condition.
    pub pattern: String,
    /// The actions to take on a match.
    pub actions: Actions,
}

/// One line of a list.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    rule: ReplyRule,
    /// The condition of a `cause` line.
    condition: Option<Condition>,
}

impl Line {
    /// A `reply` line, whose pattern must be valid.
    pub(crate) fn of_pattern(pattern: &str, actions: &str) -> Result<Self, WordError> {
        let rule = ReplyRule { pattern: pattern.to_owned(), actions: parse_actions(actions)? };
        Ok(Self { rule, condition: None })
    }

    /// Reads the arguments of a `cause` line.
    pub(crate) fn of_cause(text: &str) -> Result<Self, WordError> {
        let (condition, actions) = Condition::parse(text)?;
        if actions.is_empty() {
            return Err(WordError::new(text, format!("an action is missing: one of {ACTIONS}")));
        }
        let rule = ReplyRule { pattern: condition.to_string(), actions: parse_actions(actions)? };
        Ok(Self { rule, condition: Some(condition) })
    }

    /// A sentence about the line, if it is a harmful one of an early providers file.
    pub(crate) fn harm(&self) -> Option<String> {
        let ReplyRule { pattern, actions } = &self.rule;
        let is_wide = actions.disable_source.is_some() || actions.starts_backoff();
        let harm = early_providers::harm(pattern).filter(|_| is_wide)?;
        Some(format!("the pattern /{pattern}/ of an earlier providers file {harm}"))
    }
}

/// The line of a list that applies to a reply.
#[derive(Clone, Copy, Debug)]
pub struct Match<'a> {
    /// The line's actions.
    pub rule: &'a ReplyRule,
    /// The name of its list.
    pub list: &'a str,
    /// Whether `mode=backoff` also yields to adaptive shaping if a throttle is narrower than the
    /// source address. That is so for the patterns of the early providers files.
    pub yields_to_narrow_shaping: bool,
    is_cause_line: bool,
}

/// `/PATTERN/` or `cause CONDITION`.
impl fmt::Display for Match<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = &self.rule.pattern;
        if self.is_cause_line { write!(f, "cause {pattern}") } else { write!(f, "/{pattern}/") }
    }
}

/// One `<smtp-pattern-list>`.
#[derive(Clone, Debug)]
pub struct ReplyPatterns {
    name: String,
    lines: Vec<Line>,
    /// The patterns of the `reply` lines, numbered like `lines`.
    patterns: OrderedRegexSet,
}

const ACTIONS: &str = "mode=normal, mode=backoff, backoff-to-normal-after=TIME, skip-mx, \
     bounce-queue, bounce-rcpt, disable-source-ip, reenable-after=TIME, defer-queue";

impl ReplyPatterns {
    pub(crate) fn new(name: &str, lines: Vec<Line>) -> Self {
        let replies = lines.iter().enumerate().filter(|(_, line)| line.condition.is_none());
        let patterns = OrderedRegexSet::new(replies.map(|(n, it)| (n, it.rule.pattern.as_str())));
        Self { name: name.to_owned(), lines, patterns }
    }

    /// Name of the list.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether any rule starts back-off mode.
    pub(crate) fn starts_backoff(&self) -> bool {
        self.lines.iter().any(|line| line.rule.actions.starts_backoff())
    }

    /// Whether the list has a `cause` line.
    #[must_use]
    pub fn uses_causes(&self) -> bool {
        self.lines.iter().any(|line| line.condition.is_some())
    }

    /// The first `reply` line that matches a reply. `reply` is the code, a space and the text, with
    /// multiple lines joined by spaces.
    #[must_use]
    pub fn find(&self, reply: &str) -> Option<&ReplyRule> {
        self.patterns.first(reply).map(|number| &self.lines[number].rule)
    }

    /// The first `reply` or `cause` line that matches a reply with this reading.
    #[must_use]
    pub fn find_for(&self, reply: &str, reading: Reading) -> Option<Match<'_>> {
        let by_pattern = self.patterns.first(reply);
        let earlier = &self.lines[..by_pattern.unwrap_or(self.lines.len())];
        let applies = |line: &&Line| {
            line.condition.as_ref().is_some_and(|it| is_negative(reply) && it.matches(reading))
        };
        let line = earlier.iter().find(applies).or_else(|| self.lines.get(by_pattern?))?;
        Some(Match {
            rule: &line.rule,
            list: &self.name,
            yields_to_narrow_shaping: early_providers::contains(&line.rule.pattern),
            is_cause_line: line.condition.is_some(),
        })
    }
}

/// Reads `ACTION[,ACTION...]`.
fn parse_actions(text: &str) -> Result<Actions, WordError> {
    let mut actions = Actions::default();
    for word in text.split(',').map(str::trim) {
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name.trim(), Some(value.trim())),
            None => (word, None),
        };
        match (name.to_ascii_lowercase().as_str(), value) {
            ("mode", Some(value)) => add_mode(&mut actions, word, value)?,
            ("backoff-to-normal-after", Some(time)) => match &mut actions.mode {
                Some(ModeAction::Backoff(duration)) => set_time(duration, word, time)?,
                Some(ModeAction::Normal) | None => {
                    return Err(WordError::new(
                        word,
                        "backoff-to-normal-after is valid only if it follows mode=backoff",
                    ));
                }
            },
            ("skip-mx", None) => add_queue_action(&mut actions, word, QueueAction::SkipMx)?,
            ("bounce-queue", None) => {
                add_queue_action(&mut actions, word, QueueAction::BounceQueue)?
            }
            ("defer-queue", None) => add_queue_action(&mut actions, word, QueueAction::DeferQueue)?,
            ("bounce-rcpt", None) => actions.bounce_rcpt = true,
            ("disable-source-ip", None) => _ = actions.disable_source.get_or_insert_default(),
            ("reenable-after", Some(time)) => match &mut actions.disable_source {
                Some(duration) => set_time(duration, word, time)?,
                None => {
                    return Err(WordError::new(
                        word,
                        "reenable-after is valid only if it follows disable-source-ip",
                    ));
                }
            },
            _ => return Err(WordError::new(word, format!("`{word}` is not one of {ACTIONS}"))),
        }
    }
    Ok(actions)
}

fn add_mode(actions: &mut Actions, word: &str, value: &str) -> Result<(), WordError> {
    let mode = match value.to_ascii_lowercase().as_str() {
        "normal" => ModeAction::Normal,
        "backoff" => ModeAction::Backoff(ActionDuration::Configured),
        _ => return Err(WordError::new(word, format!("`{value}` is not normal or backoff"))),
    };
    if actions.mode.is_some_and(|earlier| earlier != mode) {
        return Err(WordError::new(word, "a rule may set only one mode"));
    }
    actions.mode = Some(mode);
    Ok(())
}

/// Adds a queue action. Of two compatible actions, the stronger one wins: `bounce-queue`, then
/// `defer-queue`, then `skip-mx`.
fn add_queue_action(
    actions: &mut Actions,
    word: &str,
    course: QueueAction,
) -> Result<(), WordError> {
    actions.course = match (actions.course, course) {
        (Some(QueueAction::SkipMx), QueueAction::BounceQueue)
        | (Some(QueueAction::BounceQueue), QueueAction::SkipMx) => {
            return Err(WordError::new(word, "skip-mx and bounce-queue exclude each other"));
        }
        (Some(QueueAction::BounceQueue), _) | (_, QueueAction::BounceQueue) => {
            Some(QueueAction::BounceQueue)
        }
        (Some(QueueAction::DeferQueue), _) | (_, QueueAction::DeferQueue) => {
            Some(QueueAction::DeferQueue)
        }
        (Some(QueueAction::SkipMx) | None, QueueAction::SkipMx) => Some(QueueAction::SkipMx),
    };
    Ok(())
}

fn set_time(duration: &mut ActionDuration, word: &str, time: &str) -> Result<(), WordError> {
    if *duration != ActionDuration::Configured {
        return Err(WordError::new(word, "this time is given twice"));
    }
    *duration = if time.eq_ignore_ascii_case("never") {
        ActionDuration::Endless
    } else {
        ActionDuration::For(
            value::parse_time(time).map_err(|message| WordError::new(word, message))?,
        )
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::model::reply_table::Echoes;

    const HOUR: ActionDuration = ActionDuration::For(Duration::from_secs(3600));

    #[test]
    fn parses_valid_action_combinations() {
        let none = Actions::default();
        let mode = |mode| Actions { mode: Some(mode), ..none };
        let course = |course| Actions { course: Some(course), ..none };
        let disable = |duration| Actions { disable_source: Some(duration), ..none };
        for (text, expected) in [
            ("mode=normal", mode(ModeAction::Normal)),
            ("Mode=Backoff", mode(ModeAction::Backoff(ActionDuration::Configured))),
            ("mode=backoff,backoff-to-normal-after=1h", mode(ModeAction::Backoff(HOUR))),
            (
                "mode=backoff, backoff-to-normal-after=never",
                mode(ModeAction::Backoff(ActionDuration::Endless)),
            ),
            ("skip-mx", course(QueueAction::SkipMx)),
            ("bounce-queue", course(QueueAction::BounceQueue)),
            ("defer-queue,skip-mx", course(QueueAction::DeferQueue)),
            ("bounce-rcpt", Actions { bounce_rcpt: true, ..none }),
            ("disable-source-ip", disable(ActionDuration::Configured)),
            (
                "mode=backoff,disable-source-ip,reenable-after=1h",
                Actions {
                    mode: Some(ModeAction::Backoff(ActionDuration::Configured)),
                    ..disable(HOUR)
                },
            ),
        ] {
            assert_eq!(parse_actions(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn errors_name_the_invalid_action() {
        for (text, word, message) in [
            ("", "", "is not one of"),
            ("mode=slow", "mode=slow", "not normal or backoff"),
            ("mode=backoff,mode=normal", "mode=normal", "one mode"),
            ("skip-mx,bounce-queue", "bounce-queue", "exclude"),
            ("bounce-queue,skip-mx", "skip-mx", "exclude"),
            ("reenable-after=1h,disable-source-ip", "reenable-after=1h", "follows"),
            ("backoff-to-normal-after=1h", "backoff-to-normal-after=1h", "follows mode=backoff"),
            (
                "disable-source-ip,reenable-after=1h,reenable-after=2h",
                "reenable-after=2h",
                "given twice",
            ),
            ("disable-source-ip,reenable-after=soon", "reenable-after=soon", "not a time"),
            ("skip-mx=yes", "skip-mx=yes", "is not one of"),
        ] {
            let wrong = parse_actions(text).unwrap_err();
            assert_eq!(wrong.word, word, "{text}");
            assert!(wrong.message.contains(message), "{text}: {}", wrong.message);
        }
    }

    #[test]
    fn the_first_rule_that_matches_is_found() {
        let rule = |pattern: &str| Line::of_pattern(pattern, "skip-mx").unwrap();
        let list = ReplyPatterns::new("l", vec![rule("^45"), rule("^4"), rule("^452")]);
        for (reply, found) in [("452 no", Some("^45")), ("421 no", Some("^4")), ("250 ok", None)] {
            let rule = list.find(reply);
            assert_eq!(rule.map(|rule| rule.pattern.as_str()), found, "{reply}");
        }
    }

    #[test]
    fn cause_lines_and_reply_lines_apply_in_their_order() {
        let list = "<smtp-pattern-list l>\n reply /first/ skip-mx\n\
            cause rate, Reputation scope=source-address, none temporary mode=backoff, skip-mx\n\
            cause blocked disable-source-ip\n reply /last/ skip-mx\n\
            cause unknown permanent defer-queue\n</smtp-pattern-list>\n";
        let config = Config::from_text(list).unwrap();
        let limit = "cause rate,reputation scope=source-address,none temporary";
        for (reply, expected) in [
            ("421 first rate limit", "/first/"),
            ("421 last rate limit", limit),
            ("421 rate limit for your IP", limit),
            ("421 rate limit for your DKIM domain", ""),
            ("550 last reputation", "/last/"),
            ("550 last, your IP is blocked", "cause blocked"),
            ("550 no", "cause unknown permanent"),
            ("250 ok", ""),
        ] {
            let reading = config.read_reply(reply, &Echoes::default());
            let found = config.reply_patterns["l"].find_for(reply, reading);
            assert_eq!(found.map(|it| it.to_string()).unwrap_or_default(), expected, "{reply}");
        }
        assert!(config.reply_patterns["l"].uses_causes());
    }

    #[test]
    fn only_an_early_pattern_yields_to_narrow_shaping() {
        let line = |pattern| Line::of_pattern(pattern, "mode=backoff").unwrap();
        let list = ReplyPatterns::new("l", vec![line("^421 HL:"), line("^421")]);
        let yields = |it| list.find_for(it, Reading::default()).unwrap().yields_to_narrow_shaping;
        assert!(yields("421 HL:IFC") && !yields("421 other") && !list.uses_causes());
    }

    #[test]
    fn end_time_comes_from_the_action_or_the_domain_settings() {
        let since = Timestamp(1000);
        let second = Some(Duration::from_secs(1));
        for (duration, configured, end) in [
            (ActionDuration::Configured, None, None),
            (ActionDuration::Configured, second, Some(Timestamp(2000))),
            (ActionDuration::Endless, second, None),
            (ActionDuration::For(Duration::from_secs(2)), second, Some(Timestamp(3000))),
        ] {
            assert_eq!(duration.end(since, configured), end, "{duration:?}");
        }
    }
}
