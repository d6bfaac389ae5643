//! The suppression lists and outcomes in a backup file, which are too large for one gRPC message.
//!
//! They follow the head that the node writes. A section is a `SuppressionPage`, or in a file with
//! outcomes a `BackupSection`.

use std::fs::File;
use std::io::{self, Cursor, IsTerminal as _, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd as _;
use std::path::Path;

use convoy_proto::MAX_BACKUP_BYTES;
use convoy_proto::backup::BackupSection;
use convoy_proto::backup_file::{HEADER_BYTES, head_before_lists, head_before_outcomes};
use convoy_proto::objects::{Suppression, SuppressionPage};
use convoy_proto::outcomes::Blocks;
use convoy_proto::sections::{Reader, Writer};
use prost::Message as _;

use crate::new_file::{in_temporary_file, unnamed_file};

/// The maximum size of a section, which holds one page.
pub(super) const MAX_SECTION_BYTES: usize = 16 << 20;
/// Lists from a pipe are kept in memory up to this size, because a container may have no directory
/// for a temporary file.
const MAX_HELD_BYTES: u64 = 128 << 20;

/// A writer of a backup file with sections.
pub(super) struct ListWriter<W> {
    writer: Writer<W>,
    has_outcomes: bool,
}

impl<W: Write> ListWriter<W> {
    /// Writes the head.
    pub(super) fn new(file: W, head: &[u8]) -> io::Result<Self> {
        let has_outcomes = head_before_outcomes(head).is_some();
        Ok(Self { writer: Writer::new(file, head)?, has_outcomes })
    }

    /// Writes entries as one section.
    pub(super) fn section(&mut self, entries: Vec<Suppression>) -> io::Result<()> {
        let mut page = SuppressionPage { entries, next_page_token: String::new() }.encode_to_vec();
        if self.has_outcomes {
            page = BackupSection { suppressions: page.into(), outcomes: None }.encode_to_vec();
        }
        self.writer.section(&page)
    }

    /// Writes a page of outcomes. No entries may follow.
    pub(super) fn outcomes(&mut self, page: Blocks) -> io::Result<()> {
        let section = BackupSection { outcomes: Some(page), ..BackupSection::default() };
        self.writer.section(&section.encode_to_vec())
    }

    /// Writes the end of the file.
    pub(super) fn finish(self) -> io::Result<()> {
        self.writer.finish()
    }
}

/// The sections of a file whose checksum is right.
pub(super) struct Sections {
    reader: Reader<Box<dyn Read + Send>>,
    has_outcomes: bool,
    /// The next section; `None` at the end of the file.
    ahead: Option<BackupSection>,
}

impl Sections {
    /// Whether entries of a suppression list come next.
    pub(super) fn has_entries(&self) -> bool {
        self.ahead.as_ref().is_some_and(|section| section.outcomes.is_none())
    }

    /// The entries of the next section; `None` after the last entries.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<Suppression>>> {
        let Some(section) = self.ahead.take_if(|it| it.outcomes.is_none()) else { return Ok(None) };
        self.read_ahead()?;
        Ok(Some(SuppressionPage::decode(section.suppressions).map_err(io::Error::other)?.entries))
    }

    /// The next page of outcomes, once all entries are read; `None` after the last.
    pub(super) fn next_outcomes(&mut self) -> io::Result<Option<Blocks>> {
        let Some(section) = self.ahead.take() else { return Ok(None) };
        self.read_ahead()?;
        section.outcomes.map(Some).ok_or_else(|| io::Error::other("a section is out of order"))
    }

    fn read_ahead(&mut self) -> io::Result<()> {
        let Some(section) = self.reader.section()? else { return Ok(()) };
        self.ahead = Some(if self.has_outcomes {
            BackupSection::decode(&section[..]).map_err(io::Error::other)?
        } else {
            BackupSection { suppressions: section.into(), outcomes: None }
        });
        Ok(())
    }
}

/// Reads the part of a backup that the node checks. If sections follow, verifies the whole
/// file, so that a damaged one changes nothing.
pub(super) fn open(path: &Path) -> io::Result<(Vec<u8>, Option<Sections>)> {
    let file = if path == Path::new("-") {
        File::from(io::stdin().as_fd().try_clone_to_owned()?)
    } else {
        File::open(path)?
    };
    if file.is_terminal() {
        return Err(io::Error::other("a backup is not read from a terminal"));
    }
    let is_regular = file.metadata()?.is_file();
    read(file, |file| file.try_clone().ok().filter(|_| is_regular))
}

/// `as_file` returns the input as a file, if it can be read twice.
fn read<R: Read>(
    mut input: R,
    as_file: impl FnOnce(&R) -> Option<File>,
) -> io::Result<(Vec<u8>, Option<Sections>)> {
    let mut head = Vec::new();
    (&mut input).take(HEADER_BYTES as u64).read_to_end(&mut head)?;
    let length = head_before_lists(&head).or_else(|| head_before_outcomes(&head));
    let limit = length.unwrap_or(u64::MAX).min(MAX_BACKUP_BYTES as u64 + 1);
    (&mut input).take(limit - HEADER_BYTES as u64).read_to_end(&mut head)?;
    if head.len() > MAX_BACKUP_BYTES {
        let most = MAX_BACKUP_BYTES >> 20;
        return Err(io::Error::other(format!("not a Convoy backup: it is larger than {most} MiB")));
    }
    if length.is_none() {
        return Ok((head, None));
    }
    let sections = match as_file(&input) {
        Some(file) => verified(file, &head),
        None => copied(input, &head, MAX_HELD_BYTES),
    }?;
    Ok((head, Some(sections)))
}

/// Reads the rest of `file` to check it, and returns to its first section.
fn verified(mut file: impl Read + Seek + Send + 'static, head: &[u8]) -> io::Result<Sections> {
    let start = file.stream_position()?;
    let mut whole = Reader::new(&mut file, head, "backup", MAX_SECTION_BYTES);
    while whole.section()?.is_some() {}
    file.seek(SeekFrom::Start(start))?;
    let file: Box<dyn Read + Send> = Box::new(file);
    let reader = Reader::new(file, head, "backup", MAX_SECTION_BYTES);
    let has_outcomes = head_before_outcomes(head).is_some();
    let mut sections = Sections { reader, has_outcomes, ahead: None };
    sections.read_ahead()?;
    Ok(sections)
}

/// Like [`verified`], for a pipe, which can be read only once.
fn copied(mut input: impl Read, head: &[u8], max_held_bytes: u64) -> io::Result<Sections> {
    let mut held = Vec::new();
    (&mut input).take(max_held_bytes + 1).read_to_end(&mut held)?;
    if held.len() as u64 <= max_held_bytes {
        return verified(Cursor::new(held), head);
    }
    let file = spool(&mut Cursor::new(held).chain(input)).map_err(in_temporary_file)?;
    verified(file, head)
}

/// Copies the rest of a pipe into a temporary file without a name.
fn spool(input: &mut impl Read) -> io::Result<File> {
    let mut file = unnamed_file()?;
    io::copy(input, &mut file)?;
    file.rewind().map(|()| file)
}

#[cfg(test)]
mod tests {
    use convoy_proto::backup_file::{CHECKSUM_BYTES, MAGIC, WITH_LISTS, WITH_OUTCOMES};

    use super::*;

    fn entries(address: &str) -> Vec<Suppression> {
        vec![Suppression { address: address.into(), ..Suppression::default() }]
    }

    fn head() -> Vec<u8> {
        [MAGIC, &WITH_LISTS.to_be_bytes(), &1u64.to_be_bytes(), &[7; 1 + CHECKSUM_BYTES]].concat()
    }

    fn file() -> Vec<u8> {
        let mut file = Vec::new();
        let mut writer = ListWriter::new(&mut file, &head()).unwrap();
        for section in [entries("a@x.example"), Vec::new(), entries("b@x.example")] {
            writer.section(section).unwrap();
        }
        writer.finish().unwrap();
        file
    }

    #[test]
    fn sections_are_read_back_from_a_pipe() {
        let (read_head, sections) = read(&file()[..], |_| None).unwrap();
        let mut sections = sections.unwrap();
        assert_eq!(read_head, head());
        let all: Vec<_> = std::iter::from_fn(|| sections.next().unwrap()).collect();
        assert_eq!(all, [entries("a@x.example"), entries("b@x.example")]);
    }

    #[test]
    fn any_number_of_outcome_pages_follows_any_number_of_entries() {
        let mut head = head();
        head[MAGIC.len()..][..4].copy_from_slice(&WITH_OUTCOMES.to_be_bytes());
        for case in 0..9 {
            let lists = vec![entries("a@x.example"); case / 3];
            let pages = vec![Blocks { carried_until_ms: 7, ..Blocks::default() }; case % 3];
            let mut file = Vec::new();
            let mut writer = ListWriter::new(&mut file, &head).unwrap();
            lists.iter().try_for_each(|list| writer.section(list.clone())).unwrap();
            pages.iter().try_for_each(|page| writer.outcomes(page.clone())).unwrap();
            writer.finish().unwrap();
            let mut sections = read(&file[..], |_| None).unwrap().1.unwrap();
            assert_eq!(sections.has_entries(), !lists.is_empty());
            assert!(std::iter::from_fn(|| sections.next().unwrap()).eq(lists));
            assert!(std::iter::from_fn(|| sections.next_outcomes().unwrap()).eq(pages));
        }
    }

    #[test]
    fn damage_or_truncation_after_the_header_is_found_before_the_first_section() {
        let file = file();
        for at in HEADER_BYTES..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert!(read(&damaged[..], |_| None).is_err(), "byte {at}");
            let error = read(&file[..at], |_| None).err().unwrap();
            assert_eq!(error.to_string(), "the backup is truncated");
        }
    }

    #[test]
    fn lists_that_do_not_fit_into_memory_are_read_back_whole() {
        let (file, head) = (file(), head());
        let mut sections = copied(&file[head.len()..], &head, 10).unwrap();
        let all: Vec<_> = std::iter::from_fn(|| sections.next().unwrap()).collect();
        assert_eq!(all, [entries("a@x.example"), entries("b@x.example")]);
    }
}
