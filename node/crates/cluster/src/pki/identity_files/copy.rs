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

use super::content::{
    CA_PEM, IDENTITY, IdentityFiles, IdentityFilesError, NODE_PEM, PENDING, identity_json, parse,
};

/// The file name of the second copy.
pub(super) const COPY: &str = "identity.copy";

const MISMATCH: &str = "checksum mismatch";

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileDamage {
    /// The file's name within the directory.
    pub name: &'static str,
    pub problem: String,
}

/// A usable identity, and the state of its files.
pub(crate) struct Inspection {
    pub kept: IdentityFiles,
    pub faults: Vec<FileDamage>,
    /// Whether the files need rewriting, because a write was interrupted or an older release wrote
    /// them.
    pub is_outdated: bool,
}

/// Validates files that have no checksums.
pub(crate) type Validate = fn(&IdentityFiles) -> Result<(), FileDamage>;

/// The content of a file, or the damage that prevents reading it.
type Content = Result<String, FileDamage>;

struct SecondCopy {
    kept: IdentityFiles,
    /// Whether the files were in the middle of being replaced with this content.
    writing: bool,
}

/// The text of `identity.json`.
pub(super) fn identity_text(kept: &IdentityFiles) -> String {
    let mut object = identity_json(&kept.card);
    object["checksums"] = json!({
        IDENTITY: checksum(&object.to_string()),
        NODE_PEM: checksum(&kept.own_pem),
        CA_PEM: checksum(&kept.authority_pem),
    });
    format!("{object:#}\n")
}

/// The text of the copy: a line with the checksum of the rest, then a JSON object.
pub(super) fn copy_text(kept: &IdentityFiles, writing: bool) -> String {
    let object = json!({
        "writing": writing,
        IDENTITY: identity_text(kept),
        NODE_PEM: kept.own_pem,
        CA_PEM: kept.authority_pem,
    });
    let body = format!("{object:#}\n");
    format!("{}\n{body}", checksum(&body))
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

fn file_damage(name: &'static str, problem: impl Into<String>) -> FileDamage {
    FileDamage { name, problem: problem.into() }
}

/// Reads and verifies the directory without changing it. Returns `None` if the node belongs to no
/// cluster.
pub(crate) fn inspect(
    directory: &Path,
    validate: Validate,
) -> Result<Option<Inspection>, IdentityFilesError> {
    let read = |name| content(directory, name);
    let files =
        Originals { identity: read(IDENTITY)?, own: read(NODE_PEM)?, authority: read(CA_PEM)? };
    let copy = read(COPY)?;
    let is_missing = |name: &str| matches!(directory.join(name).try_exists(), Ok(false));
    let has_no_copy = is_missing(COPY);
    if has_no_copy && is_missing(IDENTITY) {
        let is_empty = is_missing(NODE_PEM) && is_missing(CA_PEM);
        // The node belongs to no cluster if there are no files, or if its join was interrupted. An
        // older release writes `identity.json` last, so the other files may exist; the pending key
        // shows that the join did not finish.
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

/// The usable identity, or, if neither the original files nor the copy can be used, the damage
/// found in each.
type Decision = Result<Inspection, (FileDamage, FileDamage)>;

fn decide(files: &Originals, copy: Result<SecondCopy, FileDamage>) -> Decision {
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
    copy: Result<SecondCopy, FileDamage>,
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

fn beyond_repair(directory: &Path, original: &FileDamage, copy: &FileDamage) -> IdentityFilesError {
    let what = format!(
        "{}, and {COPY} cannot restore it ({}). Restore {} from a backup of this node, or empty \
         the spool and join as a new node with a token from `mtactl cluster token --replaces \
         NODE`. On n1, removing that directory is enough: n1 recreates it from its store",
        original.problem,
        copy.problem,
        directory.display()
    );
    IdentityFilesError::Damaged { path: directory.join(original.name), what }
}

/// The three files as they are on disk.
struct Originals {
    identity: Content,
    own: Content,
    authority: Content,
}

impl Originals {
    /// Whether an older release, which stores no checksums, wrote the files. It is safe to decide
    /// this from the content of `identity.json`, because damage cannot turn a file with checksums
    /// into the exact text of one without.
    fn is_of_older_release(&self, has_no_copy: bool) -> bool {
        let Ok(text) = &self.identity else { return false };
        let Ok(card) = parse(text) else { return false };
        let is_exact = *text == format!("{:#}\n", identity_json(&card));
        is_exact || (has_no_copy && !text.contains("\"checksums\""))
    }

    fn kept(&self) -> Result<IdentityFiles, FileDamage> {
        let card = parse(&self.identity.clone()?).map_err(|what| file_damage(IDENTITY, what))?;
        Ok(IdentityFiles {
            card,
            own_pem: self.own.clone()?,
            authority_pem: self.authority.clone()?,
        })
    }

    /// The files, if they match the checksums in `identity.json`.
    fn verified(&self) -> Result<IdentityFiles, FileDamage> {
        let (kept, text) = (self.kept()?, self.identity.clone()?);
        if text == identity_text(&kept) {
            return Ok(kept);
        }
        let object: Value = serde_json::from_str(&text).unwrap_or_default();
        let pems = [(NODE_PEM, &kept.own_pem), (CA_PEM, &kept.authority_pem)];
        let wrong = pems.into_iter().find(|(name, pem)| object["checksums"][name] != checksum(pem));
        Err(file_damage(wrong.map_or(IDENTITY, |(name, _)| name), MISMATCH))
    }

    fn differences(&self, kept: &IdentityFiles) -> Vec<FileDamage> {
        let identity = identity_text(kept);
        let files = [
            (IDENTITY, &self.identity, &identity),
            (NODE_PEM, &self.own, &kept.own_pem),
            (CA_PEM, &self.authority, &kept.authority_pem),
        ];
        let faults = files.into_iter().filter_map(|(name, found, expected)| match found {
            Ok(text) => (text != expected).then(|| file_damage(name, MISMATCH)),
            Err(fault) => Some(fault.clone()),
        });
        faults.collect()
    }
}

fn parse_copy(text: &str) -> Result<SecondCopy, FileDamage> {
    let verified = text.split_once('\n').filter(|(sum, body)| *sum == checksum(body));
    let (_, body) = verified.ok_or_else(|| file_damage(COPY, MISMATCH))?;
    let object: Value = serde_json::from_str(body).unwrap_or_default();
    let file = |name: &str| {
        object[name]
            .as_str()
            .ok_or_else(|| file_damage(COPY, format!("the copy does not contain {name}")))
    };
    let kept = IdentityFiles {
        card: parse(file(IDENTITY)?).map_err(|what| file_damage(COPY, what))?,
        own_pem: file(NODE_PEM)?.to_owned(),
        authority_pem: file(CA_PEM)?.to_owned(),
    };
    Ok(SecondCopy { kept, writing: object["writing"] == true })
}

/// Reads a file. Errors that do not concern its content, such as wrong permissions, are not treated
/// as damage.
fn content(directory: &Path, name: &'static str) -> Result<Content, IdentityFilesError> {
    let path = directory.join(name);
    match fs::read(&path) {
        Ok(bytes) => {
            Ok(String::from_utf8(bytes)
                .map_err(|_| file_damage(name, "the file is not valid UTF-8")))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Ok(Err(file_damage(name, "the file is missing")))
        }
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
            Ok(Err(file_damage(name, error.to_string())))
        }
        Err(source) => Err(IdentityFilesError::Io { path, source }),
    }
}
