//! Selection of virtual MTAs and priorities with `<pattern-list>`, by a message's headers, sender
//! and recipients.
//!
//! The first matching line applies. If it calls another list, that list alone decides: evaluation
//! does not return to the caller.

use std::collections::HashMap;

use convoy_message::address::unquoted;

use crate::syntax::regex_set::OrderedRegexSet;

/// The parts of a message that pattern lists match against.
pub struct PatternListInput<'a> {
    /// The envelope sender without angle brackets; empty for the null sender.
    pub sender: &'a str,
    /// Envelope recipients, in the order given.
    pub recipients: &'a [String],
    /// Returns the raw text after the colon of the header with the given name.
    pub header: &'a dyn Fn(&str) -> Option<String>,
}

/// The part of the message that a line matches against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MatchTarget {
    /// `*`.
    Anything,
    Sender,
    Recipient,
    /// The header with this name, in lower case.
    Header(String),
}

/// The result for a message that matches a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Select this virtual MTA or pool.
    Vmta(String),
    /// Continue with the list at this index.
    List(usize),
    /// Select no virtual MTA.
    Nothing,
}

/// One line of a list.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) subject: MatchTarget,
    /// A valid regular expression.
    pub(crate) pattern: String,
    pub(crate) outcome: Outcome,
    /// `recipient-priority`.
    pub(crate) priority: Option<u8>,
}

/// One compiled list. Lines are numbered, and lines that match the same part of the message are
/// evaluated together.
#[derive(Clone, Debug)]
struct PatternList {
    outcomes: Vec<(Outcome, Option<u8>)>,
    recipients: OrderedRegexSet,
    senders: OrderedRegexSet,
    headers: Vec<(String, OrderedRegexSet)>,
    /// The number of the first `*` line.
    anything: Option<usize>,
}

impl PatternList {
    fn new(lines: &[Line]) -> Self {
        let about = |subject: &MatchTarget| {
            let numbered = lines.iter().enumerate().filter(|(_, line)| line.subject == *subject);
            OrderedRegexSet::new(numbered.map(|(number, line)| (number, line.pattern.as_str())))
        };
        let mut headers: Vec<(String, OrderedRegexSet)> = Vec::new();
        for line in lines {
            if let MatchTarget::Header(name) = &line.subject
                && !headers.iter().any(|(known, _)| known == name)
            {
                headers.push((name.clone(), about(&line.subject)));
            }
        }
        Self {
            outcomes: lines.iter().map(|line| (line.outcome.clone(), line.priority)).collect(),
            recipients: about(&MatchTarget::Recipient),
            senders: about(&MatchTarget::Sender),
            headers,
            anything: lines.iter().position(|line| line.subject == MatchTarget::Anything),
        }
    }

    /// The first matching line among those that do not depend on the recipient.
    fn first_common_match(&self, message: &PatternListInput<'_>) -> Option<usize> {
        let by_header = |(name, patterns): &(String, OrderedRegexSet)| {
            patterns.first_for_addresses(&(message.header)(name)?)
        };
        let headers = self.headers.iter().filter_map(by_header);
        let sender = self.senders.first_for_addresses(&unquoted(message.sender));
        headers.chain(sender).chain(self.anything).min()
    }
}

/// All lists of a configuration.
#[derive(Clone, Debug, Default)]
pub struct PatternLists {
    lists: Vec<PatternList>,
    /// The index of each named list.
    names: HashMap<String, usize>,
    has_priorities: bool,
}

impl PatternLists {
    /// Compiles the lists, which must not contain call cycles.
    pub(crate) fn new(lists: &[Vec<Line>], names: HashMap<String, usize>) -> Self {
        let has_priorities = lists.iter().flatten().any(|line| line.priority.is_some());
        let lists = lists.iter().map(|lines| PatternList::new(lines)).collect();
        Self { lists, names, has_priorities }
    }

    /// The virtual MTA or pool that a list selects for a message. The first recipient for which the
    /// list selects one decides for the whole message.
    #[must_use]
    pub fn choose(&self, list: &str, message: &PatternListInput<'_>) -> Option<&str> {
        self.results(list, message).find_map(|(vmta, _)| vmta)
    }

    /// Whether any line sets a priority.
    #[must_use]
    pub const fn has_priorities(&self) -> bool {
        self.has_priorities
    }

    /// The priority that a list gives each recipient. A called list overrides the calling line.
    #[must_use]
    pub fn priorities(&self, list: &str, message: &PatternListInput<'_>) -> Vec<Option<u8>> {
        self.results(list, message).map(|(_, priority)| priority).collect()
    }

    /// The virtual MTA and the priority that a list selects for each recipient.
    fn results<'a>(
        &'a self,
        list: &str,
        message: &PatternListInput<'_>,
    ) -> impl Iterator<Item = (Option<&'a str>, Option<u8>)> {
        let first = self.names.get(list).copied();
        // Lines that do not depend on the recipient are evaluated only once per list.
        let mut for_all: Vec<Option<Option<usize>>> = vec![None; self.lists.len()];
        message.recipients.iter().map(move |recipient| {
            let recipient = unquoted(recipient);
            let (mut next, mut priority) = (first, None);
            while let Some(number) = next.take() {
                let list = &self.lists[number];
                let known = for_all[number].get_or_insert_with(|| list.first_common_match(message));
                let own = list.recipients.first_for_addresses(&recipient);
                let Some(line) = known.iter().copied().chain(own).min() else { break };
                let (outcome, given) = &list.outcomes[line];
                priority = given.or(priority);
                match outcome {
                    Outcome::Vmta(name) => return (Some(name.as_str()), priority),
                    Outcome::List(called) => next = Some(*called),
                    Outcome::Nothing => {}
                }
            }
            (None, priority)
        })
    }
}

/// Cycle detection by depth-first search. `calls` holds the outgoing calls of each list. Returns
/// the first call that closes a cycle.
pub(crate) fn find_cycle<T>(calls: &[Vec<(usize, T)>]) -> Option<&T> {
    #[derive(Clone, Copy)]
    enum State {
        New,
        OnPath,
        Done,
    }
    let mut states = vec![State::New; calls.len()];
    for start in 0..calls.len() {
        // The current search path: each list on it, and how many of its calls have been followed.
        let mut path = vec![(start, 0)];
        while let Some((list, followed)) = path.last_mut() {
            let Some((next, call)) = calls[*list].get(*followed) else {
                states[*list] = State::Done;
                path.pop();
                continue;
            };
            states[*list] = State::OnPath;
            *followed += 1;
            match states[*next] {
                State::New => path.push((*next, 0)),
                State::OnPath => return Some(call),
                State::Done => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(subject: MatchTarget, pattern: &str, outcome: Outcome) -> Line {
        Line { subject, pattern: pattern.to_owned(), outcome, priority: None }
    }

    fn to(name: &str) -> Outcome {
        Outcome::Vmta(name.to_owned())
    }

    fn header(name: &str) -> MatchTarget {
        MatchTarget::Header(name.to_owned())
    }

    /// The virtual MTA that list `a` selects for a message whose `x-kind` header is `kind`.
    fn chosen(
        lists: &[Vec<Line>],
        kind: Option<&str>,
        sender: &str,
        recipients: &[&str],
    ) -> Option<String> {
        let lists = PatternLists::new(lists, HashMap::from([("a".to_owned(), 0)]));
        let header = |name: &str| kind.filter(|_| name == "x-kind").map(str::to_owned);
        let recipients: Vec<String> = recipients.iter().map(|to| (*to).to_owned()).collect();
        let message = PatternListInput { sender, recipients: &recipients, header: &header };
        lists.choose("a", &message).map(str::to_owned)
    }

    #[test]
    fn the_first_matching_line_decides() {
        let lists = [vec![
            line(header("x-kind"), "^\\s*test", to("test")),
            line(MatchTarget::Recipient, "@slow", to("slow")),
            line(MatchTarget::Sender, "^news@", to("news")),
            line(header("x-other"), "", to("other")),
            line(MatchTarget::Recipient, "@dull", Outcome::Nothing),
            line(MatchTarget::Recipient, "@fast", to("fast")),
            line(header("x-kind"), "bulk", to("bulk")),
        ]];
        for (kind, sender, recipients, expected) in [
            (Some(" test 7"), "news@a.example", &["x@slow.example"][..], Some("test")),
            (Some(" a test"), "news@a.example", &["x@slow.example"], Some("slow")),
            (None, "NEWS@a.example", &["x@fast.example"], Some("news")),
            (None, "\"news\"@a.example", &["x@fast.example"], Some("news")),
            (None, "", &["x@fast.example"], Some("fast")),
            (Some(" bulk"), "", &["x@y.example"], Some("bulk")),
            (Some(" bulk"), "", &["x@dull.example"], None),
            (None, "", &["x@y.example"], None),
            (None, "", &[], None),
            // The first recipient that selects a virtual MTA decides.
            (None, "", &["x@y.example", "x@fast.example", "x@slow.example"], Some("fast")),
            (None, "", &["x@dull.example", "x@slow.example", "x@fast.example"], Some("slow")),
            (Some(" bulk"), "", &["x@y.example", "x@slow.example"], Some("bulk")),
        ] {
            let found = chosen(&lists, kind, sender, recipients);
            assert_eq!(found.as_deref(), expected, "{kind:?} {sender} {recipients:?}");
        }
    }

    #[test]
    fn a_called_list_does_not_return_to_its_caller() {
        let lists = [
            vec![
                line(MatchTarget::Sender, "^a", Outcome::List(1)),
                line(MatchTarget::Recipient, "^b", Outcome::List(2)),
                line(MatchTarget::Anything, "", to("last")),
            ],
            vec![
                line(MatchTarget::Recipient, "^x", to("x")),
                line(MatchTarget::Recipient, "^y", Outcome::List(2)),
            ],
            vec![line(MatchTarget::Anything, "", to("any"))],
        ];
        for (sender, recipients, expected) in [
            ("a", &["x"][..], Some("x")),
            ("a", &["y"], Some("any")),
            ("a", &["z"], None),
            ("a", &["z", "z", "y", "x"], Some("any")),
            ("c", &["b"], Some("any")),
            ("c", &["x"], Some("last")),
        ] {
            let found = chosen(&lists, None, sender, recipients);
            assert_eq!(found.as_deref(), expected, "{sender} {recipients:?}");
        }
    }

    #[test]
    fn call_cycles_are_detected() {
        let check = |calls: &[Vec<(usize, &str)>], expected: Option<&str>| {
            assert_eq!(find_cycle(calls).copied(), expected, "{calls:?}");
        };
        check(&[], None);
        check(&[vec![]], None);
        check(&[vec![(0, "a-a")]], Some("a-a"));
        check(&[vec![(1, "a-b"), (2, "a-c")], vec![(2, "b-c")], vec![]], None);
        check(&[vec![(1, "a-b")], vec![(2, "b-c")], vec![(1, "c-b")]], Some("c-b"));
        check(&[vec![], vec![(0, "b-a"), (2, "b-c")], vec![(1, "c-b")]], Some("c-b"));
    }
}
