//! Crash images: what a disk may hold after a power cut at some time of a [`Trace`].
//!
//! A sync of a file covers its content, and a sync of a directory its entries. All else may be lost,
//! in any order, except that a rename and the write of a sector are atomic.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::trace::{Change, Edit, Entry, Id, ROOT, SyncCall, Trace, is_untraced};
use crate::history::At;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;

/// Which of the unsynced changes a power cut destroys.
#[derive(Debug)]
pub enum Lost<'a> {
    /// None, as if only the process had crashed.
    Nothing,
    /// All.
    Everything,
    /// Those of the file or directory of this sync.
    Only(&'a SyncCall),
    /// A random part in each file and directory.
    Random(&'a mut StdRng),
}

impl Lost<'_> {
    fn includes(&mut self, inode: Id) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Only(sync) => sync.inode == inode,
            Self::Random(rng) => rng.random_bool(0.6),
        }
    }
}

/// The content of each file by its relative path; `None` for a directory.
type Files = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// The files of a node after a power cut.
#[derive(Default)]
pub struct Image {
    files: Files,
    /// A description of each loss.
    pub losses: Vec<String>,
    /// The relative paths of the files that have neither their synced nor their newest content.
    pub torn: Vec<PathBuf>,
}

/// What a file has lost of its unsynced changes.
struct Loss {
    description: String,
    is_torn: bool,
}

impl Trace {
    /// The image after a power cut just before `at`.
    #[must_use]
    pub fn image(&self, at: At, mut lost: Lost<'_>) -> Image {
        let mut image = Image::default();
        let entries = self.entries(at, &mut lost, &mut image.losses);
        let mut directories = vec![(ROOT, PathBuf::new())];
        while let Some((directory, parent)) = directories.pop() {
            for ((_, name), id) in entries.iter().filter(|(entry, _)| entry.0 == directory) {
                let (Some(id), path) = (*id, parent.join(name)) else { continue };
                if self.inodes[id].is_directory {
                    directories.push((id, path.clone()));
                    image.files.insert(path, None);
                } else {
                    let (content, loss) = self.content(id, at, &mut lost);
                    if let Some(Loss { description, is_torn }) = loss {
                        image.losses.push(format!("{}: {description}", path.display()));
                        image.torn.extend(is_torn.then(|| path.clone()));
                    }
                    image.files.insert(path, Some(content));
                }
            }
        }
        image
    }

    pub(super) fn final_image(&self) -> Image {
        self.image(At::MAX, Lost::Nothing)
    }

    /// The directory entries. A change that is kept also keeps the earlier ones of its entries.
    fn entries(
        &self,
        at: At,
        lost: &mut Lost<'_>,
        losses: &mut Vec<String>,
    ) -> BTreeMap<&Entry, Option<Id>> {
        let mut entries = BTreeMap::new();
        for Change { what, synced, .. } in self.links.iter().rev().filter(|it| it.made < at) {
            let is_needed = what.iter().any(|(entry, _)| entries.contains_key(entry));
            let ((directory, _), _) = what[0];
            let is_kept = *synced < at || is_needed || !lost.includes(directory);
            for (entry, id) in what {
                if is_kept {
                    entries.entry(entry).or_insert(*id);
                } else {
                    let path = self.inodes[entry.0].path.join(&entry.1);
                    let change = if id.is_some() { "new entry" } else { "removal" };
                    losses.push(format!("{}: its {change} is undone", path.display()));
                }
            }
        }
        entries
    }

    /// The content of a file, and its loss.
    fn content(&self, id: Id, at: At, lost: &mut Lost<'_>) -> (Vec<u8>, Option<Loss>) {
        let edits = &self.inodes[id].edits;
        let edits = &edits[..edits.partition_point(|edit| edit.made < at)];
        let (synced, unsynced) = edits.split_at(edits.partition_point(|edit| edit.synced < at));
        if unsynced.is_empty() || !lost.includes(id) {
            return (apply(Vec::new(), edits), None);
        }
        let old = apply(Vec::new(), synced);
        let (content, kept) = match lost {
            Lost::Random(rng) => apply_part(old.clone(), unsynced, rng),
            _ => (old.clone(), "none"),
        };
        let sizes = format!("{} bytes, {} at its last sync", content.len(), old.len());
        let description = format!("keeps {kept} of {} changes; {sizes}", unsynced.len());
        let is_torn = content != old && content != apply(old, unsynced);
        (content, Some(Loss { description, is_torn }))
    }
}

fn apply(mut content: Vec<u8>, edits: &[Change<Edit>]) -> Vec<u8> {
    for edit in edits {
        match &edit.what {
            Edit::Write { offset, bytes } => write_at(&mut content, *offset, bytes),
            Edit::Truncate(length) => content.resize(*length, 0),
        }
    }
    content
}

fn write_at(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    content.resize(content.len().max(offset), 0);
    let (inside, beyond) = bytes.split_at(bytes.len().min(content.len() - offset));
    content[offset..offset + inside.len()].copy_from_slice(inside);
    content.extend_from_slice(beyond);
}

/// Applies a random part of the edits, and says which.
fn apply_part(old: Vec<u8>, edits: &[Change<Edit>], rng: &mut StdRng) -> (Vec<u8>, &'static str) {
    let (first, rest) = edits.split_at(rng.random_range(0..edits.len()));
    match (rng.random_range(0..4), &rest[0].what) {
        (0, _) => (old, "none"),
        (1, _) => {
            let mut content = apply(old, first);
            let newest = apply(content.clone(), rest);
            content.resize(newest.len(), 0);
            let pages = content.chunks_mut(PAGE_BYTES).zip(newest.chunks(PAGE_BYTES));
            pages.filter(|_| rng.random()).for_each(|(page, new)| page.copy_from_slice(new));
            (content, "some pages")
        }
        (2, Edit::Write { offset, bytes }) => {
            let mut content = apply(old, first);
            let end = (offset + rng.random_range(0..bytes.len())) / SECTOR_BYTES * SECTOR_BYTES;
            write_at(&mut content, *offset, &bytes[..end.saturating_sub(*offset)]);
            (content, "a torn prefix")
        }
        _ => (apply(old, first), "a prefix"),
    }
}

impl Image {
    /// Replaces the node's files in `directory`. The harness's own files stay.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be removed or written.
    pub fn write(&self, directory: &Path) -> Result<()> {
        fs::create_dir_all(directory)?;
        for path in traced_paths(directory)? {
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        for (path, content) in &self.files {
            match content {
                Some(bytes) => fs::write(directory.join(path), bytes)?,
                None => fs::create_dir(directory.join(path))?,
            }
        }
        Ok(())
    }

    /// Fails if the node's files in `directory` differ from the image.
    pub(super) fn compare(&self, directory: &Path) -> Result<()> {
        let (mut found, mut unread) = (Files::new(), traced_paths(directory)?);
        while let Some(path) = unread.pop() {
            if path.is_dir() {
                unread.extend(traced_paths(&path)?);
            }
            let content = path.is_file().then(|| fs::read(&path)).transpose()?;
            found.insert(path.strip_prefix(directory)?.to_owned(), content);
        }
        let paths = found.keys().chain(self.files.keys());
        let wrong: HashSet<_> = paths.filter(|it| found.get(*it) != self.files.get(*it)).collect();
        if !wrong.is_empty() {
            bail!("these files differ: {wrong:?}");
        }
        Ok(())
    }
}

fn traced_paths(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    let traced = entries.iter().filter(|it| !is_untraced(&it.file_name().to_string_lossy()));
    Ok(traced.map(fs::DirEntry::path).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;
    use tokio::time::Instant;

    use super::*;
    use crate::shim::Shim;

    /// Traces a shell script, in which `put TEXT FILE` appends to a file.
    fn trace(script: &str) -> Result<Trace> {
        let (place, start) = (tempfile::tempdir()?, Instant::now());
        let (shim, directory) = (Shim::build_tracing(place.path())?, place.path().join("node"));
        fs::create_dir(&directory)?;
        let put = "put() { printf $1 | dd status=none bs=64k oflag=append conv=notrunc of=$2; }";
        crate::shim::tests::shell(&shim, &directory, &format!("{put}; {script}"));
        Trace::read(&directory, start)
    }

    /// All images at a time, each as a list of its files.
    fn images(trace: &Trace, at: At) -> Vec<String> {
        let list = |seed| {
            let image = trace.image(at, Lost::Random(&mut StdRng::seed_from_u64(seed)));
            let files = image.files.into_iter().filter_map(|(path, content)| {
                Some(format!("{}={}", path.display(), String::from_utf8_lossy(&content?)))
            });
            files.collect::<Vec<_>>().join(" ")
        };
        (0..1000).map(list).collect::<BTreeSet<_>>().into_iter().collect()
    }

    #[test]
    fn a_file_is_torn_only_if_it_is_neither_old_nor_new() {
        let trace = trace("put 1 a; sync a .; put 2 a").unwrap();
        let draw = |seed| {
            let mut image = trace.image(At::MAX, Lost::Random(&mut StdRng::seed_from_u64(seed)));
            (image.files.remove(Path::new("a")).flatten().unwrap(), image.torn)
        };
        let expected = [
            (b"1".to_vec(), vec![]),
            (b"1\0".to_vec(), vec![PathBuf::from("a")]),
            (b"12".to_vec(), vec![]),
        ];
        assert_eq!((0..1000).map(draw).collect::<BTreeSet<_>>(), expected.into());
    }

    #[test]
    fn exactly_the_unsynced_changes_can_be_lost() {
        let cases: [(&str, &[&str]); 7] = [
            ("put 2 a", &["a=1", "a=1\0", "a=12"]),
            ("put 2 a; sync a", &["a=12"]),
            (": > a", &["a=", "a=1"]),
            ("put 2 b; sync b; rm a", &["", "a=1", "a=1 b=2", "b=2"]),
            ("put 2 b; sync b; mv b a", &["a=1", "a=1 b=2", "a=2"]),
            ("put 2 b; mv b a; sync .", &["a=", "a=\0", "a=2"]),
            ("mkdir d; ln a d/b; sync d", &["a=1", "a=1 d/b=1"]),
        ];
        for (script, expected) in cases {
            let trace = trace(&format!("put 1 a; sync a .; {script}")).unwrap();
            assert_eq!(images(&trace, At::MAX), expected, "{script}");
            assert_eq!(images(&trace, trace.syncs[1].ended), ["", "a=1"], "{script}");
        }
    }

    #[test]
    fn a_change_that_bypasses_the_library_is_noticed() {
        let error = trace("put 1 a; put 1 b; LD_PRELOAD= truncate -s 0 b").err().unwrap();
        assert_eq!(format!("{error:#}"), "the trace is incomplete: these files differ: {\"b\"}");
    }
}
