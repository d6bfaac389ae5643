//! Membership markers: small files outside the spool that say which cluster a node belongs to.
//!
//! A marker is named after the node's cluster address. Several nodes can therefore share a
//! directory, and a copy of the directory has no effect on a node with another address. A marker
//! holds no secret.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use convoy_base::id::NodeId;
use convoy_cluster::pki::identity_files::NodeIdentity;
use convoy_config::settings::Server;
use convoy_config::{Files as _, SystemFiles, text};
use convoy_state::durable;
use serde_json::{Value, json};

/// The start of a marker's name. The dot hides it from the wildcards of `include` and logrotate.
const PREFIX: &str = ".mtad-member-";
/// Maximum length of the address in a name, which must stay below 255 bytes.
const MAX_ADDRESS_CHARS: usize = 200;
/// Maximum size of a marker.
const MAX_BYTES: u64 = 1 << 20;

/// A node's place in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Membership {
    /// The cluster's id. If it is unknown, so are the other members.
    pub(super) cluster: Option<String>,
    pub(super) node: NodeId,
    /// The `HOST:PORT` at which the other members reach the node.
    pub(super) address: String,
    pub(super) others: BTreeMap<NodeId, String>,
}

impl Membership {
    /// The membership at the time when the node joined.
    pub(super) fn of_identity(card: &NodeIdentity) -> Self {
        let mut others = card.members.clone();
        others.remove(&card.node);
        let (cluster, address) = (Some(card.cluster.clone()), card.address.clone());
        Self { cluster, node: card.node, address, others }
    }

    fn is_same_member(&self, other: &Self) -> bool {
        self.cluster.is_some() && self.cluster == other.cluster && self.node == other.node
    }
}

/// Identifies the node that wrote a marker, even if its cluster address has changed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) spool: String,
    host_name: String,
    machine: String,
}

/// The content of a marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) membership: Membership,
    pub(super) owner: Owner,
}

/// A marker file with its content, or a description of its damage.
pub(super) struct Found {
    pub(super) path: PathBuf,
    pub(super) content: Result<Marker, String>,
}

/// The markers of one node. All methods block on disk I/O.
pub(super) struct Markers {
    directories: Vec<PathBuf>,
    /// The configured cluster address.
    address: Option<String>,
    owner: Owner,
}

impl Markers {
    /// The markers beside the configuration file `path`, beside the log file, and in the log
    /// directory of a systemd service. Relative paths are resolved from `here`.
    pub(super) fn new(path: &Path, server: &Server, here: &Path) -> Self {
        let spool = here.join(&server.spool);
        let log = server.log_file.as_ref().map(|file| here.join(file));
        let files = [Some(path), log.as_deref()].into_iter().flatten();
        let beside = files.filter_map(Path::parent).map(Path::to_owned);
        let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut directories = Vec::new();
        for directory in beside.chain(service_logs()).map(|directory| resolved(&directory)) {
            // `log-file` may name a device, such as /dev/null.
            let is_lasting =
                !directory.starts_with(resolved(&spool)) && directory != Path::new("/dev");
            if is_lasting && !directories.contains(&directory) {
                directories.push(directory);
            }
        }
        let owner = Owner {
            spool: spool.to_string_lossy().into_owned(),
            host_name: server.host_name.clone(),
            machine: SystemFiles.host_name(),
        };
        Self { directories, address: server.reached_at(), owner }
    }

    /// The node's marker, preferably an intact one.
    pub(super) fn find(&self) -> Option<Found> {
        self.all().filter(|found| self.is_own(found)).min_by_key(|found| found.content.is_err())
    }

    /// The recorded state of this membership.
    pub(super) fn latest(&self, membership: &Membership) -> Option<Membership> {
        let mut recorded = self.all().filter_map(|found| Some(found.content.ok()?.membership));
        recorded.find(|one| one.is_same_member(membership))
    }

    /// Records the membership in every writable directory, and removes the markers of the node's
    /// earlier addresses.
    ///
    /// # Errors
    ///
    /// Fails, with the reason for each directory, if none holds the marker afterwards.
    pub(super) fn write(&self, membership: &Membership) -> Result<(), String> {
        let (name, text) = (file_name(&membership.address), to_text(membership, &self.owner));
        let mut failures = Vec::new();
        for directory in &self.directories {
            if let Err(error) = replace(directory, &name, &text) {
                failures.push(format!("{}: {error}", directory.join(&name).display()));
            }
        }
        if self.directories.is_empty() {
            return Err("the configuration file and the log are in the spool".to_owned());
        }
        if failures.len() == self.directories.len() {
            return Err(failures.join("; "));
        }
        for Found { path, content } in self.all().filter(|found| !found.path.ends_with(&name)) {
            if content.is_ok_and(|old| {
                old.owner == self.owner || old.membership.is_same_member(membership)
            }) {
                let _read_only = durable::remove(&path);
            }
        }
        Ok(())
    }

    /// Removes the node's markers, except in read-only directories.
    pub(super) fn remove(&self) {
        for found in self.all().filter(|found| self.is_own(found)) {
            let _read_only = durable::remove(&found.path);
        }
    }

    fn is_own(&self, found: &Found) -> bool {
        self.address.as_ref().is_some_and(|address| found.path.ends_with(file_name(address)))
            || found.content.as_ref().is_ok_and(|marker| marker.owner == self.owner)
    }

    /// The markers of all nodes in the directories.
    fn all(&self) -> impl Iterator<Item = Found> {
        let entries = self.directories.iter().flat_map(fs::read_dir).flatten().flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)).map(
            |entry| {
                let path = entry.path();
                let read = text::read_file(&path, MAX_BYTES).map_err(|error| error.to_string());
                Found { content: read.and_then(|read| parse(&read)), path }
            },
        )
    }
}

/// The first directory of the unit's `LogsDirectory=`.
fn service_logs() -> Option<PathBuf> {
    let list = SystemFiles.variable("LOGS_DIRECTORY")?;
    let first = list.split(|byte| *byte == b':').next()?;
    Some(PathBuf::from(OsString::from_vec(first.to_vec()))).filter(|path| path.is_absolute())
}

fn file_name(address: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let address: String = address.chars().take(MAX_ADDRESS_CHARS).map(plain).collect();
    format!("{PREFIX}{}", address.to_ascii_lowercase())
}

/// Replaces a file atomically and durably, unless it already has this content.
fn replace(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    if fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    durable::replace(&path, 0o666, &[text.as_bytes()])
}

fn to_text(membership: &Membership, owner: &Owner) -> String {
    let others = membership.others.iter().map(|(node, address)| (node.0, address));
    let object = json!({
        "cluster": membership.cluster,
        "node": membership.node.0,
        "address": membership.address,
        "others": others.collect::<BTreeMap<_, _>>(),
        "spool": owner.spool,
        "hostName": owner.host_name,
        "machine": owner.machine,
    });
    format!("{object:#}\n")
}

fn parse(text: &str) -> Result<Marker, String> {
    let object: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let missing = |name: &str| format!("`{name}` is missing");
    let word = |name: &str| object[name].as_str().map(str::to_owned).ok_or_else(|| missing(name));
    let others: BTreeMap<u64, String> =
        serde_json::from_value(object["others"].clone()).map_err(|_| missing("others"))?;
    let membership = Membership {
        cluster: word("cluster").ok(),
        node: NodeId(object["node"].as_u64().ok_or_else(|| missing("node"))?),
        address: word("address")?,
        others: others.into_iter().map(|(node, address)| (NodeId(node), address)).collect(),
    };
    let owner =
        Owner { spool: word("spool")?, host_name: word("hostName")?, machine: word("machine")? };
    Ok(Marker { membership, owner })
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;

    use super::*;

    const MX1: &str = "host-name mx1.example\nspool spool\ncluster-listener 0.0.0.0:2526\n";

    fn markers(directory: &Path, text: &str) -> Markers {
        let config = Config::from_text(text).unwrap();
        Markers::new(&directory.join("config"), &config.server, directory)
    }

    fn membership(address: &str) -> Membership {
        let others = [(NodeId(2), "mx2.example:2526".to_owned())].into();
        let cluster = Some("c1".to_owned());
        Membership { cluster, node: NodeId(1), address: address.to_owned(), others }
    }

    fn names(directory: &Path) -> Vec<OsString> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_marker_applies_only_to_the_node_that_wrote_it() {
        let place = tempfile::tempdir().unwrap();
        let written = membership("mx1.example:2526");
        markers(place.path(), MX1).write(&written).unwrap();
        for (case, text, applies) in [
            ("the same file", MX1.to_owned(), true),
            ("another spool", MX1.replace("spool spool", "spool new"), true),
            ("another port", MX1.replace("2526", "2527"), true),
            ("no cluster-listener", "host-name mx1.example\nspool spool\n".to_owned(), true),
            ("a copy on another machine", MX1.replace("mx1", "mx2"), false),
            ("a second node", MX1.replace("2526", "2527").replace(" spool", " second"), false),
            ("a single node", "host-name mx1.example\nspool single\n".to_owned(), false),
        ] {
            let found = markers(place.path(), &text).find();
            let found = found.map(|found| found.content.unwrap().membership);
            assert_eq!(found, applies.then(|| written.clone()), "{case}");
        }
    }

    #[test]
    fn a_new_address_replaces_only_the_own_marker() {
        let place = tempfile::tempdir().unwrap();
        let (first, second) = (markers(place.path(), MX1), MX1.replace("mx1", "mx2"));
        let second = markers(place.path(), &second);
        second.write(&Membership { node: NodeId(2), ..membership("mx2.example:2526") }).unwrap();
        first.write(&membership("mx1.example:2526")).unwrap();
        first.write(&membership("[2001:db8::1]:2526")).unwrap();
        assert_eq!(names(place.path()).len(), 2);
        assert!(first.find().unwrap().path.ends_with(".mtad-member--2001-db8--1--2526"));
        first.remove();
        assert_eq!(names(place.path()), [".mtad-member-mx2.example-2526"]);
    }

    #[test]
    fn a_damaged_marker_counts_for_its_address_and_an_intact_copy_is_preferred() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join("log")).unwrap();
        let own = markers(place.path(), &format!("{MX1}log-file log/mtad.log\n"));
        own.write(&membership("mx1.example:2526")).unwrap();
        for (directory, is_intact) in [("", true), ("log", false)] {
            let path = place.path().join(directory).join(file_name("mx1.example:2526"));
            fs::write(path, "[1]").unwrap();
            assert_eq!(own.find().unwrap().content.is_ok(), is_intact);
        }
        assert!(markers(place.path(), &MX1.replace("mx1", "mx2")).find().is_none());
    }

    #[test]
    fn a_marker_is_never_written_into_the_spool() {
        let place = tempfile::tempdir().unwrap();
        let inside = markers(place.path(), &MX1.replace("spool spool", "spool ."));
        assert!(inside.write(&membership("mx1.example:2526")).is_err());
        assert!(names(place.path()).is_empty());
    }
}
