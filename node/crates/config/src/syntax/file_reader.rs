//! Reading of the files of one configuration, within limits on their number and total size. A file
//! that is included several times is read once, but counts towards the limits each time.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::lexer;
use crate::position::SourceLine;
use crate::source::Files;

/// The maximum number of times that files are included or file name patterns are expanded.
const MAX_READS: usize = 100_000;
/// The maximum total number of lines.
const MAX_LINES: usize = 5_000_000;
/// The maximum total size, in MiB.
const MAX_MIB: usize = 256;
/// The line that announces an embedded file, and the prefix of each of its lines.
pub(crate) const EMBEDDED: &str = "#embedded-file";
pub(crate) const PREFIX: &str = "#|";

/// Why a file is not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the configuration includes files more than {MAX_READS} times")]
    TooManyReads,
    #[error("the configuration has more than {MAX_LINES} lines in total")]
    TooManyLines,
    #[error("the configuration is larger than {MAX_MIB} MiB in total")]
    TooLarge,
}

/// A decoded file.
pub(super) struct Content {
    pub(super) lines: Vec<Arc<SourceLine>>,
    pub(super) bytes: usize,
}

pub(super) struct FileReader<'a> {
    files: &'a dyn Files,
    contents: HashMap<PathBuf, Rc<Content>>,
    matches: HashMap<PathBuf, Vec<PathBuf>>,
    reads: usize,
    lines: usize,
    bytes: usize,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(files: &'a dyn Files) -> Self {
        let (contents, matches) = Default::default();
        Self { files, contents, matches, reads: 0, lines: 0, bytes: 0 }
    }

    /// Whether a limit has been exceeded, after which no file is read.
    pub(super) fn is_exhausted(&self) -> bool {
        self.check_limits().is_some()
    }

    /// Reads a file that another file names.
    pub(super) fn included(&mut self, path: &Path) -> Result<Rc<Content>, ReadError> {
        self.charge(1, 0, 0)?;
        if let Some(known) = self.contents.get(path).cloned() {
            self.charge(0, known.lines.len(), known.bytes)?;
            return Ok(known);
        }
        self.files.check_included(path)?;
        let content = self.main(path)?;
        self.contents.insert(path.to_owned(), Rc::clone(&content));
        Ok(content)
    }

    /// Reads the main file, which may be a pipe.
    pub(super) fn main(&mut self, path: &Path) -> Result<Rc<Content>, ReadError> {
        let bytes = self.files.read(path)?;
        self.charge(0, 0, bytes.len())?;
        let decoded = convoy_text::decode(&bytes).map_err(io::Error::from)?;
        // Lines are counted first, because an empty line takes 64 times its size once it is split.
        self.charge(0, decoded.lines().count(), 0)?;
        let lines = lexer::lines(path, &decoded);
        Ok(Rc::new(Content { lines, bytes: bytes.len() }))
    }

    pub(super) fn glob(&mut self, pattern: &Path) -> Result<Vec<PathBuf>, ReadError> {
        self.charge(1, 0, 0)?;
        if !self.matches.contains_key(pattern) {
            self.matches.insert(pattern.to_owned(), self.files.glob(pattern)?);
        }
        Ok(self.matches[pattern].clone())
    }

    fn charge(&mut self, reads: usize, lines: usize, bytes: usize) -> Result<(), ReadError> {
        self.reads += reads;
        self.lines += lines;
        self.bytes += bytes;
        self.check_limits().map_or(Ok(()), Err)
    }

    fn check_limits(&self) -> Option<ReadError> {
        if self.reads > MAX_READS {
            Some(ReadError::TooManyReads)
        } else if self.lines > MAX_LINES {
            Some(ReadError::TooManyLines)
        } else {
            (self.bytes > MAX_MIB << 20).then_some(ReadError::TooLarge)
        }
    }
}

/// Consumes and returns the lines of an embedded file, if one comes next.
pub(crate) fn embedded(lines: &mut &[Arc<SourceLine>]) -> Option<Vec<Arc<SourceLine>>> {
    let (_, below) = lines.split_first().filter(|(line, _)| line.text.trim() == EMBEDDED)?;
    let content = |line: &Arc<SourceLine>| {
        let text = line.text.trim_start().strip_prefix(PREFIX)?.into();
        Some(Arc::new(SourceLine { file: line.file.clone(), number: line.number, text }))
    };
    let file: Vec<_> = below.iter().map_while(content).collect();
    *lines = &below[file.len()..];
    Some(file)
}
