//! Redundancy for the identity files: a second copy, and the logic that decides which copy to
//! trust.
//!
//! `identity.copy` holds all three files under one checksum, and `identity.json` holds a checksum
//! of each of them. Either side can therefore be verified on its own and can restore the other.
//!
//! An older release that is unaware of the copy rewrites `identity.json` without checksums whenever
//! it writes any of the files. Such an `identity.json` means that the copy is outdated, not that
//! the files are damaged.

use std::path::Path;
use std::{fs, io};

use rustix::io::Errno;
use serde_json::{Value, json};

use super::{AUTHORITY, FilesError, IDENTITY, Kept, OWN, PENDING, card_object, parse};

/// The file name of the second copy.
pub(super) const COPY: &str = "identity.copy";

const MISSING: &str = "the file is missing";
const MISMATCH: &str = "checksum mismatch";

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The file's name within the directory.
    pub name: &'static str,
    pub problem: String,
}

/// A usable identity, and the state of its files.
pub(crate) struct Inspection {
    pub kept: Kept,
    pub faults: Vec<Fault>,
    /// Whether the files need rewriting, because a write was interrupted or an older release wrote
    /// them.
    pub is_outdated: bool,
}

/// Validates files that have no checksums.
pub(crate) type Validate = fn(&Kept) -> Result<(), Fault>;

/// The content of a file, or the damage that prevents reading it.
type Content = Result<String, Fault>;

struct SecondCopy {
    kept: Kept,
    /// Whether the files were in the middle of being replaced with this content.
    writing: bool,
}

/// The text of `identity.json`.
pub(super) fn identity_text(kept: &Kept) -> String {
    let mut object = card_object(&kept.card);
    object["checksums"] = json!({
        IDENTITY: checksum(&object.to_string()),
        OWN: checksum(&kept.own_pem),
        AUTHORITY: checksum(&kept.authority_pem),
    });
    format!("{object:#}\n")
}

/// The text of the copy: a line with the checksum of the rest, then a JSON object.
pub(super) fn copy_text(kept: &Kept, writing: bool) -> String {
    let object = json!({
        "writing": writing,
        IDENTITY: identity_text(kept),
        OWN: kept.own_pem,
        AUTHORITY: kept.authority_pem,
    });
    let body = format!("{object:#}\n");
    format!("{}\n{body}", checksum(&body))
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

fn fault(name: &'static str, problem: impl Into<String>) -> Fault {
    Fault { name, problem: problem.into() }
}

/// Reads and verifies the directory without changing it. Returns `None` if the node belongs to no
/// cluster.
pub(crate) fn inspect(
    directory: &Path,
    validate: Validate,
) -> Result<Option<Inspection>, FilesError> {
    let read = |name| content(directory, name);
    let files =
        Originals { identity: read(IDENTITY)?, own: read(OWN)?, authority: read(AUTHORITY)? };
    let copy = read(COPY)?;
    let has_no_copy = is_missing(&copy);
    if has_no_copy && is_missing(&files.identity) {
        let is_empty = is_missing(&files.own) && is_missing(&files.authority);
        // An older release writes `identity.json` last, so a pending key means that its join was
        // interrupted.
        if is_empty || directory.join(PENDING).exists() {
            return Ok(None);
        }
    }
    let copy = copy.and_then(|text| parse_copy(&text));
    let decided = if files.is_of_older_release(has_no_copy) {
        decide_without_checksums(&files, copy, validate)
    } else {
        decide(&files, copy)
    };
    decided.map(Some).map_err(|(original, copy)| beyond_repair(directory, &original, &copy))
}

/// The error holds the damage of an original file and that of the copy.
type Decision = Result<Inspection, (Fault, Fault)>;

fn decide(files: &Originals, copy: Result<SecondCopy, Fault>) -> Decision {
    match copy {
        Ok(SecondCopy { kept, writing: true }) => {
            Ok(Inspection { kept, faults: Vec::new(), is_outdated: true })
        }
        Ok(SecondCopy { kept, writing: false }) => {
            Ok(Inspection { faults: files.differences(&kept), kept, is_outdated: false })
        }
        Err(of_copy) => match files.verified() {
            Ok(kept) => Ok(Inspection { kept, faults: vec![of_copy], is_outdated: false }),
            Err(original) => Err((original, of_copy)),
        },
    }
}

fn decide_without_checksums(
    files: &Originals,
    copy: Result<SecondCopy, Fault>,
    validate: Validate,
) -> Decision {
    match (files.kept().and_then(|kept| validate(&kept).map(|()| kept)), copy) {
        (Ok(kept), _) => Ok(Inspection { kept, faults: Vec::new(), is_outdated: true }),
        // An older certificate is better than none: the node renews it when it is due.
        (Err(original), Ok(SecondCopy { kept, .. })) => {
            Ok(Inspection { kept, faults: vec![original], is_outdated: true })
        }
        (Err(original), Err(of_copy)) => Err((original, of_copy)),
    }
}

fn beyond_repair(directory: &Path, original: &Fault, copy: &Fault) -> FilesError {
    let what = format!(
        "{}, and {COPY} cannot restore it ({}). Restore {} from a backup of this node, or empty \
         the spool and join as a new node with a token from `mtactl cluster token --replaces \
         NODE`. On n1, removing that directory is enough: n1 recreates it from its store",
        original.problem,
        copy.problem,
        directory.display()
    );
    FilesError::Damaged { path: directory.join(original.name), what }
}

/// The three files as they are on disk.
struct Originals {
    identity: Content,
    own: Content,
    authority: Content,
}

impl Originals {
    /// Whether an older release wrote the files. This is safe to test by content, because damage
    /// cannot turn a file with checksums into the exact text of one without.
    fn is_of_older_release(&self, has_no_copy: bool) -> bool {
        let Ok(text) = &self.identity else { return false };
        let Ok(card) = parse(text) else { return false };
        let is_exact = *text == format!("{:#}\n", card_object(&card));
        is_exact || (has_no_copy && !text.contains("\"checksums\""))
    }

    fn kept(&self) -> Result<Kept, Fault> {
        let card = parse(&self.identity.clone()?).map_err(|what| fault(IDENTITY, what))?;
        Ok(Kept { card, own_pem: self.own.clone()?, authority_pem: self.authority.clone()? })
    }

    /// The files, if they match the checksums in `identity.json`.
    fn verified(&self) -> Result<Kept, Fault> {
        let (kept, text) = (self.kept()?, self.identity.clone()?);
        if text == identity_text(&kept) {
            return Ok(kept);
        }
        let object: Value = serde_json::from_str(&text).unwrap_or_default();
        let pems = [(OWN, &kept.own_pem), (AUTHORITY, &kept.authority_pem)];
        let wrong = pems.into_iter().find(|(name, pem)| object["checksums"][name] != checksum(pem));
        Err(fault(wrong.map_or(IDENTITY, |(name, _)| name), MISMATCH))
    }

    fn differences(&self, kept: &Kept) -> Vec<Fault> {
        let identity = identity_text(kept);
        let files = [
            (IDENTITY, &self.identity, &identity),
            (OWN, &self.own, &kept.own_pem),
            (AUTHORITY, &self.authority, &kept.authority_pem),
        ];
        let faults = files.into_iter().filter_map(|(name, found, expected)| match found {
            Ok(text) => (text != expected).then(|| fault(name, MISMATCH)),
            Err(fault) => Some(fault.clone()),
        });
        faults.collect()
    }
}

fn parse_copy(text: &str) -> Result<SecondCopy, Fault> {
    let verified = text.split_once('\n').filter(|(sum, body)| *sum == checksum(body));
    let (_, body) = verified.ok_or_else(|| fault(COPY, MISMATCH))?;
    let object: Value = serde_json::from_str(body).unwrap_or_default();
    let file = |name: &str| {
        object[name]
            .as_str()
            .ok_or_else(|| fault(COPY, format!("the copy does not contain {name}")))
    };
    let kept = Kept {
        card: parse(file(IDENTITY)?).map_err(|what| fault(COPY, what))?,
        own_pem: file(OWN)?.to_owned(),
        authority_pem: file(AUTHORITY)?.to_owned(),
    };
    Ok(SecondCopy { kept, writing: object["writing"] == true })
}

/// Reads a file. Errors that do not concern its content, such as wrong permissions, are not treated
/// as damage.
fn content(directory: &Path, name: &'static str) -> Result<Content, FilesError> {
    let path = directory.join(name);
    match fs::read(&path) {
        Ok(bytes) => {
            Ok(String::from_utf8(bytes).map_err(|_| fault(name, "the file is not valid UTF-8")))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Err(fault(name, MISSING))),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
            Ok(Err(fault(name, error.to_string())))
        }
        Err(source) => Err(FilesError::Io { path, source }),
    }
}

fn is_missing(content: &Content) -> bool {
    content.as_ref().is_err_and(|fault| fault.problem == MISSING)
}
