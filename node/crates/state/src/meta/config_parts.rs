//! Content-defined chunking of a large shared configuration.
//!
//! The encoded files are cut into parts that are stored under their hashes. The cuts depend on the
//! text around them and not on its offset, so a change to one file replaces only a few parts, and
//! the kept versions share all others.

use std::collections::HashMap;

use bytes::Bytes;
use convoy_proto::storage as proto;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use siphasher::sip::SipHasher13;

use super::model::Configuration;

/// The most bytes and files of a configuration that is stored in one row.
pub const MAX_WHOLE: (usize, usize) = (2 << 20, 1_000);
/// The maximum total size of the parts of all kept versions, which a backup has to hold.
pub const MAX_STORED_BYTES: usize = 128 << 20;
const MIN_PART_BYTES: usize = 16 << 10;
const MAX_PART_BYTES: usize = 128 << 10;

/// A piece of the encoded files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The SHA-256 hash of the content.
    pub hash: Bytes,
    pub content: Bytes,
}

impl Part {
    pub fn new(content: Bytes) -> Self {
        Self { hash: Sha256::digest(&content).to_vec().into(), content }
    }
}

/// Whether these files are too large or too many for one row.
pub fn are_needed(files: &[(String, String)]) -> bool {
    let bytes: usize = files.iter().map(|(name, text)| name.len() + text.len()).sum();
    bytes > MAX_WHOLE.0 || files.len() > MAX_WHOLE.1
}

/// Cuts the files into parts.
pub fn split(files: Vec<(String, String)>) -> Vec<Part> {
    let files = files.into_iter().map(|(name, text)| proto::ConfigurationFile { name, text });
    let row = proto::Configuration { files: files.collect(), ..Default::default() };
    let (mut rest, mut parts) = (Bytes::from(row.encode_to_vec()), Vec::new());
    while !rest.is_empty() {
        parts.push(Part::new(rest.split_to(first_cut(&rest))));
    }
    parts
}

/// The end of the line at which a rolling hash of the last 16 lines is least. An erasure searches
/// each part by itself, so a cut within a line could hide an address from it.
fn first_cut(rest: &[u8]) -> usize {
    let Some(window) = rest.get(..MAX_PART_BYTES) else { return rest.len() };
    let lines = window.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let ends = lines.scan((0_u64, 0), |(hash, end), line| {
        (*hash, *end) = ((*hash << 4) ^ SipHasher13::new().hash(line), *end + line.len());
        Some((*hash, *end))
    });
    ends.filter(|(_, end)| *end >= MIN_PART_BYTES).min().map_or(MAX_PART_BYTES, |(_, end)| end)
}

/// The inverse of [`split`]. Returns `None` if the parts are not an encoded configuration.
pub fn join<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Option<Vec<(String, String)>> {
    let row = proto::Configuration::decode(parts.collect::<Vec<_>>().concat().as_slice());
    Some(Configuration::from(row.ok()?).files)
}

/// The parts of each version that has a manifest. A version is left out if one of its parts is
/// missing, or if it is larger than any stored one can be.
pub fn by_version(
    manifests: &[proto::ConfigurationManifest],
    contents: &[Bytes],
) -> HashMap<u64, Vec<Part>> {
    let all = contents.iter().cloned().map(Part::new);
    let all: HashMap<_, _> = all.map(|part| (part.hash.clone(), part)).collect();
    let parts_of = |manifest: &proto::ConfigurationManifest| {
        let parts: Vec<Part> =
            manifest.hashes.iter().map(|hash| all.get(hash).cloned()).collect::<Option<_>>()?;
        let bytes: usize = parts.iter().map(|part| part.content.len().max(MIN_PART_BYTES)).sum();
        (bytes <= MAX_STORED_BYTES).then_some((manifest.version, parts))
    };
    manifests.iter().filter_map(parts_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn customers(count: usize) -> Vec<(String, String)> {
        let text = |n| format!("<virtual-mta c{n}>\n{}</virtual-mta>\n", " a setting\n".repeat(9));
        (0..count).map(|n| (format!("c{n}.conf"), text(n))).collect()
    }

    #[test]
    fn any_files_are_cut_into_bounded_parts_and_joined_again() {
        let one = |text: String| vec![("main".to_owned(), text)];
        for files in [customers(5000), one("ü".repeat(200_000)), one("a\n".repeat(100_000))] {
            let parts = split(files.clone());
            let sizes = parts.iter().rev().skip(1).map(|part| part.content.len());
            assert!(parts.len() > 1);
            sizes.for_each(|size| assert!((MIN_PART_BYTES..=MAX_PART_BYTES).contains(&size)));
            assert!(join(parts.iter().map(|part| &part.content[..])) == Some(files));
        }
    }

    #[test]
    fn an_insertion_leaves_most_parts_as_they_are() {
        let mut files = customers(20_000);
        let before = split(files.clone());
        files.insert(1, ("new.conf".to_owned(), "a setting\n".repeat(50)));
        let new = split(files).into_iter().filter(|part| !before.contains(part)).count();
        assert!(before.len() > 30 && (1..=3).contains(&new), "{new} of {}", before.len());
    }

    #[test]
    fn a_version_needs_all_of_its_parts_and_a_plausible_size() {
        let [known, other] = ["known", "other"].map(|text| Part::new(text.into()));
        let hashes = [vec![known.hash.clone()], vec![other.hash], vec![known.hash.clone(); 10_000]];
        let manifest = |(version, hashes)| proto::ConfigurationManifest { version, hashes };
        let manifests = Vec::from_iter((1..).zip(hashes).map(manifest));
        let found = by_version(&manifests, std::slice::from_ref(&known.content));
        assert_eq!(found, HashMap::from([(1, vec![known])]));
    }
}
