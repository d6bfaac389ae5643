//! Accounts for the columns that an import does not read.
//!
//! Such a column is in doubt if it could be a status, by its title or its values, and reading it
//! could change who is suppressed. That is known only at the end of the file.

use std::borrow::Cow;

use super::cells::quoted;
use super::status::{Value, is_soft_bounce, mentions_leaving};
use super::topic::Topic;

/// A column with more different values than this is free text or a measure.
const MAX_STATUSES: usize = 5;

/// What the known status columns make of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is imported because a column says so.
    Marked,
    /// It is imported because no column says otherwise.
    Presumed,
    LeftOut,
}

/// The first cell that has a value.
pub(super) struct Example {
    value: Value,
    pub(super) line: u64,
    /// The start of the cell, in quotes.
    pub(super) text: String,
}

/// The different values of a column in some of the lines.
#[derive(Default)]
struct Seen {
    lines: usize,
    examples: Vec<Example>,
}

impl Seen {
    fn note(&mut self, value: &Value, line: u64, cell: &str) {
        self.lines += 1;
        let has_room = self.is_few() || !matches!(value, Value::Word(_));
        if has_room && self.examples.iter().all(|example| example.value != *value) {
            self.examples.push(Example { value: value.clone(), line, text: quoted(cell) });
        }
    }

    fn is_few(&self) -> bool {
        self.examples.len() <= MAX_STATUSES
    }

    fn is_repetitive(&self) -> bool {
        self.is_few() && self.lines + 1 >= self.examples.len() * 2
    }

    /// An example of the first of these values that occurs.
    fn any_of(&self, values: &[Value]) -> Option<&Example> {
        values.iter().find_map(|value| self.examples.iter().find(|it| it.value == *value))
    }

    fn other_than(&self, values: &[Value]) -> Option<&Example> {
        self.examples.iter().find(|example| !values.contains(&example.value))
    }

    /// An example of one of these values, if another of them occurs too.
    fn mix_of(&self, values: &[Value]) -> Option<&Example> {
        let count = self.examples.iter().filter(|it| values.contains(&it.value)).count();
        self.any_of(values).filter(|_| count > 1)
    }

    /// An example if the column divides the lines by yes and no, or by a mark.
    fn flags(&self) -> Option<&Example> {
        let flags = [Value::Yes, Value::No, Value::Blank];
        self.mix_of(&flags).filter(|_| self.other_than(&flags).is_none() || self.is_repetitive())
    }

    /// An example if the column divides the lines by a few words or codes, in any language.
    fn categories(&self) -> Option<&Example> {
        let divides = self.examples.len() > 1 && self.is_few();
        let mut words = self.examples.iter().filter(|_| divides);
        words.find(|it| matches!(it.value, Value::Word(_) | Value::NotLeft))
    }
}

struct Column {
    topic: Topic,
    all: Seen,
    presumed: Seen,
    left_out: Seen,
    /// A cell whose words contradict the fate of its line.
    objection: Option<Example>,
}

impl Column {
    fn new(topic: Topic) -> Self {
        let (all, presumed, left_out) = Default::default();
        Self { topic, all, presumed, left_out, objection: None }
    }

    fn note(&mut self, line: u64, cell: &str, fate: Fate) {
        let value = match Value::of(cell) {
            value @ (Value::Left | Value::Receiving) => value,
            _ if self.topic == Topic::State && !matches!(cell.as_bytes(), [b'0'..=b'9']) => {
                Value::Blank
            }
            value => value,
        };
        self.all.note(&value, line, cell);
        match fate {
            Fate::Marked => {}
            Fate::Presumed => self.presumed.note(&value, line, cell),
            Fate::LeftOut => self.left_out.note(&value, line, cell),
        }
        if self.objection.is_none() && self.objects(cell, fate) {
            self.objection = Some(Example { value, line, text: quoted(cell) });
        }
    }

    /// Whether a contact who is left out seems to have left, or one who is imported has only had a
    /// soft bounce.
    fn objects(&self, cell: &str, fate: Fate) -> bool {
        match (fate, self.topic) {
            (Fate::LeftOut, _) => mentions_leaving(cell),
            (_, Topic::Plain | Topic::Reason | Topic::Remark) => false,
            (Fate::Presumed, _) | (Fate::Marked, Topic::Refusal | Topic::Group) => {
                is_soft_bounce(cell)
            }
            (Fate::Marked, _) => false,
        }
    }

    /// Whether the column shows, on every line, that the contact has left.
    fn confirms_leaving(&self) -> bool {
        match self.topic {
            Topic::Unrelated | Topic::Untitled => false,
            _ if self.all.lines == 0 => false,
            Topic::Reason => self.all.any_of(&[Value::Blank]).is_none(),
            Topic::Refusal => self.all.other_than(&[Value::Left, Value::Date]).is_none(),
            _ => self.all.other_than(&[Value::Left]).is_none(),
        }
    }

    /// A sign that a contact who is left out has left.
    fn missed(&self) -> Option<&Example> {
        let seen = &self.left_out;
        let set = || seen.any_of(&[Value::Yes]).filter(|_| self.all.flags().is_some());
        seen.any_of(&[Value::Left]).or_else(|| match self.topic {
            Topic::Reason | Topic::Refusal => seen.other_than(&[Value::Blank, Value::No]),
            Topic::Subscription | Topic::State => {
                seen.any_of(&[Value::No]).or_else(set).or_else(|| seen.categories())
            }
            Topic::Unknown | Topic::Untitled | Topic::Group => seen.flags().or_else(set),
            Topic::Unrelated | Topic::Plain | Topic::Remark => None,
        })
    }

    /// A sign that a contact who is imported without a status has not left.
    fn overreach(&self, all_have_left: bool) -> Option<&Example> {
        let seen = &self.presumed;
        let is_text = matches!(self.topic, Topic::Reason | Topic::Remark);
        let receiving = seen.any_of(&[Value::Receiving]).filter(|_| !is_text);
        let partly = |value: Value| seen.mix_of(&[value, Value::Blank]);
        receiving.or_else(|| match self.topic {
            _ if all_have_left => None,
            Topic::Refusal => {
                let filled = seen.any_of(&[Value::Blank]).and(seen.other_than(&[Value::Blank]));
                seen.any_of(&[Value::No, Value::NotLeft]).or(filled)
            }
            Topic::Subscription | Topic::State => seen
                .any_of(&[Value::Yes, Value::No])
                .or_else(|| partly(Value::Left))
                .or_else(|| seen.categories()),
            Topic::Unknown => seen
                .flags()
                .or_else(|| partly(Value::Left))
                .or_else(|| partly(Value::Date))
                .or_else(|| seen.categories().filter(|_| seen.is_repetitive())),
            Topic::Untitled | Topic::Group => seen.flags(),
            Topic::Unrelated | Topic::Plain | Topic::Reason | Topic::Remark => None,
        })
    }
}

pub(super) struct Survey {
    columns: Vec<Column>,
    /// The number of columns that every line has, if only as blanks.
    width: usize,
    ignored: Vec<usize>,
}

impl Survey {
    pub(super) fn new(topics: Vec<Topic>, ignored: Vec<usize>) -> Self {
        let width = topics.len();
        Self { columns: topics.into_iter().map(Column::new).collect(), width, ignored }
    }

    pub(super) fn note(&mut self, line: u64, cells: &[Cow<'_, str>], fate: Fate) {
        if self.columns.len() < cells.len() {
            self.columns.resize_with(cells.len(), || Column::new(Topic::Untitled));
        }
        let width = self.width.max(cells.len());
        for (at, column) in self.columns.iter_mut().enumerate().take(width) {
            let cell = cells.get(at).map_or("", |cell| cell);
            // In a list without separators, a word may follow the address.
            let cell = cell.split_once(' ').filter(|it| it.0.contains('@')).map_or(cell, |it| it.1);
            let is_address = column.topic == Topic::Untitled && cell.contains('@');
            if column.topic != Topic::Unrelated && !is_address && !self.ignored.contains(&at) {
                column.note(line, cell, fate);
            }
        }
    }

    /// The columns in doubt, each with a cell that shows why.
    pub(super) fn doubts(&self) -> Vec<(usize, &Example)> {
        let all_have_left = self.columns.iter().any(Column::confirms_leaving);
        let doubts = self.columns.iter().map(|it| {
            it.missed().or_else(|| it.overreach(all_have_left)).or(it.objection.as_ref())
        });
        doubts.enumerate().filter_map(|(at, doubt)| Some((at, doubt?))).collect()
    }
}
