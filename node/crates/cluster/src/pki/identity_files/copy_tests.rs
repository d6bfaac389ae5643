use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_state::damage::{DamageLog, Repair};
use convoy_state::meta::model::Identity;

use super::content::{CA_PEM, IDENTITY, NODE_PEM, NodeIdentity, PENDING, identity_json};
use super::copy::{COPY, copy_text};
use super::read;
use crate::pki::credentials::Credentials;
use crate::pki::{ca, renewal};

const ALL: [&str; 4] = [IDENTITY, NODE_PEM, CA_PEM, COPY];

/// The spool of a member.
struct Member {
    spool: tempfile::TempDir,
    cluster: Identity,
}

impl Member {
    fn new() -> Self {
        let cluster = ca::create_cluster_ca(Timestamp::now()).unwrap();
        let member = Self { spool: tempfile::tempdir().unwrap(), cluster };
        member.renew();
        member
    }

    fn renew(&self) {
        let card = NodeIdentity {
            cluster: self.cluster.id.clone(),
            node: NodeId(3),
            partitions: 8,
            founder: false,
            started: true,
            address: "mx3:2526".to_owned(),
            members: BTreeMap::new(),
            joined_by: String::new(),
        };
        let credentials = Credentials::open(self.spool.path()).unwrap();
        renewal::renew(&credentials, card, &self.cluster, Timestamp::now()).unwrap();
    }

    fn directory(&self) -> std::path::PathBuf {
        self.spool.path().join("cluster")
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.directory().join(name)
    }

    fn contents(&self) -> [Vec<u8>; 4] {
        ALL.map(|name| fs::read(self.path(name)).unwrap())
    }

    /// Opens the credentials as at startup, and returns the reported damage.
    fn start(&self) -> Result<Vec<(String, Repair)>, String> {
        let damage = DamageLog::default();
        let opened = Credentials::open_reporting(self.spool.path(), damage.clone());
        assert_eq!(opened.map_err(|error| error.to_string())?.card().unwrap().node, NodeId(3));
        Ok(reported(&damage))
    }

    /// Rewrites `identity.json` without checksums, as an older release does.
    fn strip_checksums(&self) {
        let card = read(&self.directory()).unwrap().unwrap().card;
        fs::write(self.path(IDENTITY), format!("{:#}\n", identity_json(&card))).unwrap();
    }
}

fn reported(damage: &DamageLog) -> Vec<(String, Repair)> {
    let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    damage.records().iter().map(|one| (name(&one.path), one.repair)).collect()
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

const FAULTS: [fn(&Path); 4] = [
    |path| edit(path, |bytes| bytes[100] ^= 1),
    |path| edit(path, |bytes| bytes.fill(0)),
    |path| edit(path, |bytes| bytes.truncate(bytes.len() / 2)),
    |path| fs::remove_file(path).unwrap(),
];

#[test]
fn any_single_damaged_file_is_reported_and_restored() {
    let member = Member::new();
    let good = member.contents();
    assert_eq!(member.start(), Ok(vec![]));
    for (name, fault) in ALL.into_iter().flat_map(|name| FAULTS.map(|fault| (name, fault))) {
        fault(&member.path(name));
        assert_eq!(member.start(), Ok(vec![(name.to_owned(), Repair::Done)]));
        assert!(member.contents() == good, "{name}");
    }
}

#[test]
fn flipped_bit_is_never_mistaken_for_an_older_release() {
    let member = Member::new();
    let good = fs::read(member.path(IDENTITY)).unwrap();
    for bit in 0..good.len() * 8 {
        let mut bytes = good.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fs::write(member.path(IDENTITY), bytes).unwrap();
        let found = super::inspect(&member.directory(), |_| Ok(())).unwrap().unwrap();
        assert_eq!(found.faults.len(), 1, "bit {bit}");
    }
}

#[test]
fn a_node_with_both_copies_damaged_refuses_to_start() {
    for name in [IDENTITY, NODE_PEM, CA_PEM] {
        for fault in FAULTS {
            let member = Member::new();
            fault(&member.path(name));
            fault(&member.path(COPY));
            let refusal = member.start().unwrap_err();
            // If the flipped bit is in a checksum, the error names the file that the checksum
            // covers.
            assert!(refusal.contains(name) || name == IDENTITY, "{refusal}");
            assert!(refusal.contains("--replaces"), "{refusal}");
        }
    }
}

#[test]
fn files_of_an_older_release_are_not_damage() {
    let member = Member::new();
    let earlier = member.contents();
    member.strip_checksums();
    fs::remove_file(member.path(COPY)).unwrap();
    assert_eq!(member.start(), Ok(vec![]));
    assert!(member.contents() == earlier, "the second copy is created");

    // After a downgrade, a renewal updates the certificate but not the second copy.
    member.renew();
    let renewed = member.contents();
    member.strip_checksums();
    fs::write(member.path(COPY), &earlier[3]).unwrap();
    assert_eq!(member.start(), Ok(vec![]));
    assert!(member.contents() == renewed && renewed != earlier);
}

#[test]
fn a_member_of_an_older_release_without_its_identity_is_not_a_new_node() {
    let member = Member::new();
    fs::remove_file(member.path(COPY)).unwrap();
    fs::remove_file(member.path(IDENTITY)).unwrap();
    assert!(member.start().unwrap_err().contains("identity.json: the file is missing"));
    // The same files are no error if a pending key shows that a join was interrupted: the node then
    // counts as new.
    fs::write(member.path(PENDING), "key").unwrap();
    assert!(read(&member.directory()).unwrap().is_none());
}

#[test]
fn an_interrupted_renewal_is_completed_and_is_not_damage() {
    let member = Member::new();
    let earlier = member.contents();
    member.renew();
    let (renewed, kept) = (member.contents(), read(&member.directory()).unwrap().unwrap());
    for replaced in [&[][..], &[NODE_PEM], &[NODE_PEM, CA_PEM], &[NODE_PEM, CA_PEM, IDENTITY]] {
        for (name, bytes) in ALL.iter().zip(&earlier).filter(|(name, _)| !replaced.contains(name)) {
            fs::write(member.path(name), bytes).unwrap();
        }
        fs::write(member.path(COPY), copy_text(&kept, true)).unwrap();
        assert_eq!(member.start(), Ok(vec![]));
        assert!(member.contents() == renewed, "{replaced:?}");
    }
}

#[test]
fn a_running_node_restores_its_files_from_memory() {
    let member = Member::new();
    let (good, damage) = (member.contents(), DamageLog::default());
    let credentials = Credentials::open_reporting(member.spool.path(), damage.clone()).unwrap();
    fs::remove_dir_all(member.directory()).unwrap();
    credentials.scrub();
    assert_eq!(reported(&damage), [(IDENTITY.to_owned(), Repair::Done)]);
    assert!(member.contents() == good);
}
