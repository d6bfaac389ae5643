//! Source positions in configuration files: file, line and column, plus the text of the line so
//! that diagnostics can show it.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// One line of a file, without its line end.
#[derive(Debug)]
pub(crate) struct SourceLine {
    /// Name of the file as it was given or included.
    pub(crate) file: Arc<Path>,
    /// The line number, starting at 1.
    pub(crate) number: u32,
    /// The line, comment included.
    pub(crate) text: Box<str>,
}

/// A position in a configuration file.
#[derive(Clone)]
pub struct Position {
    line: Arc<SourceLine>,
    column: u32,
}

impl Position {
    /// The start of a file that could not be read or has no lines.
    pub(crate) fn start_of(file: &Path) -> Self {
        let line = SourceLine { file: file.into(), number: 1, text: "".into() };
        Self { line: Arc::new(line), column: 1 }
    }

    /// Name of the file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.line.file
    }

    /// Line, counted from 1.
    #[must_use]
    pub fn line(&self) -> u32 {
        self.line.number
    }

    /// Column in characters, counted from 1.
    #[must_use]
    pub fn column(&self) -> u32 {
        self.column
    }

    /// The position `characters` columns to the right on the same line.
    #[must_use]
    pub fn right(&self, characters: u32) -> Self {
        Self { line: Arc::clone(&self.line), column: self.column.saturating_add(characters) }
    }

    /// The whole line.
    pub(crate) fn source(&self) -> &str {
        &self.line.text
    }
}

/// `FILE:LINE:COLUMN`.
impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file().display(), self.line(), self.column)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Position {}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |p: &Self| (p.line.number, p.column);
        let is_same_file = Arc::ptr_eq(&self.line.file, &other.line.file);
        let by_file = if is_same_file { Ordering::Equal } else { self.file().cmp(other.file()) };
        by_file.then_with(|| key(self).cmp(&key(other)))
    }
}

/// A span of a source line, which keeps its position for diagnostics.
#[derive(Clone)]
pub(crate) struct Text {
    line: Arc<SourceLine>,
    /// The byte range within the line.
    range: Range<usize>,
}

impl Text {
    /// The whole line.
    pub(crate) fn of_line(line: Arc<SourceLine>) -> Self {
        let range = 0..line.text.len();
        Self { line, range }
    }

    /// Creates a text that is not in any file, such as a default from the directive table.
    pub(crate) fn detached(origin: &str, text: &str) -> Self {
        let line = SourceLine { file: Path::new(origin).into(), number: 1, text: text.into() };
        Self::of_line(Arc::new(line))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.line.text[self.range.clone()]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// The position of the first character.
    pub(crate) fn position(&self) -> Position {
        let column = self.line.text[..self.range.start].chars().count() + 1;
        Position { line: self.line.clone(), column: u32::try_from(column).unwrap_or(u32::MAX) }
    }

    /// The width in characters.
    pub(crate) fn width(&self) -> usize {
        self.as_str().chars().count()
    }

    /// Bytes `start..end` of this text.
    pub(crate) fn part(&self, start: usize, end: usize) -> Self {
        let range = self.range.start + start..self.range.start + end;
        Self { line: self.line.clone(), range }
    }

    /// The part from byte `start` to the end.
    pub(crate) fn after(&self, start: usize) -> Self {
        self.part(start, self.range.len())
    }

    /// The span from the start of this text to the end of `later`, which must be on the same line.
    pub(crate) fn joined(&self, later: &Self) -> Self {
        let range = self.range.start..later.range.end.max(self.range.end);
        Self { line: self.line.clone(), range }
    }

    /// Other text in the place of this one, for a line that has been repaired. The rest of the line
    /// is dropped.
    pub(crate) fn replaced(&self, text: &str) -> Self {
        let before = &self.line.text[..self.range.start];
        let (file, number) = (self.line.file.clone(), self.line.number);
        let line = SourceLine { file, number, text: [before, text].concat().into() };
        Self::of_line(Arc::new(line)).after(before.len())
    }

    /// The text without leading and trailing whitespace.
    pub(crate) fn trim(&self) -> Self {
        let text = self.as_str();
        let start = text.len() - text.trim_start().len();
        let end = text.trim_end().len();
        self.part(start.min(end), end)
    }

    /// Splits the text at `separator` and trims each part.
    pub(crate) fn split(&self, separator: char) -> Vec<Self> {
        let text = self.as_str();
        let mut parts = Vec::new();
        let mut start = 0;
        for (at, _) in text.match_indices(separator) {
            parts.push(self.part(start, at).trim());
            start = at + separator.len_utf8();
        }
        parts.push(self.after(start).trim());
        parts
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.as_str(), self.position())
    }
}
