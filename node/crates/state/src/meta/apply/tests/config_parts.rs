//! Tests of configurations that are stored in parts.

use convoy_proto::storage::command::Kind as Command;

use super::*;
use crate::machine::CommandResult::{Done, Number, Refused};
use crate::meta::config_parts::{MAX_STORED_BYTES, Part, split};

fn propose(meta: &mut Meta, command: proto::ConfigureInParts) -> CommandResult {
    meta.propose(Draft::meta(Command::ConfigureInParts(command), 6).unwrap())
}

fn store(meta: &mut Meta, parts: &[Part]) -> CommandResult {
    let parts = parts.iter().map(|part| part.content.clone()).collect();
    propose(meta, proto::ConfigureInParts { parts, ..Default::default() })
}

fn activate(meta: &mut Meta, expected: u64, parts: &[Part]) -> CommandResult {
    let change = Some(Change::configure(expected, &Configuration::default()).0);
    let hashes = parts.iter().map(|part| part.hash.clone()).collect();
    propose(meta, proto::ConfigureInParts { parts: Vec::new(), change, hashes })
}

fn stored(meta: &Meta) -> usize {
    configuration::part_sizes(&meta.state).unwrap().len()
}

#[test]
fn a_version_becomes_active_only_with_all_of_its_parts() {
    let files = vec![("main".to_owned(), (0..50_000).map(|n| format!("{n}\n")).collect())];
    let (parts, mut meta) = (split(files.clone()), Meta::of_two_at(6));
    assert_eq!(store(&mut Meta::of_two_at(5), &parts), Refused);
    assert_eq!(store(&mut meta, &parts[1..]), Done);
    assert_eq!(activate(&mut meta, 0, &parts), Refused);
    store(&mut meta, &parts[..1]);
    assert_eq!(activate(&mut meta, 0, &[]), Refused);
    assert_eq!(activate(&mut meta, 1, &parts), Refused);
    assert_eq!(activate(&mut meta, 0, &parts), Number(1));
    assert!(configuration::read(&meta.state, 1).unwrap().unwrap().files == files);
    assert!(meta.cluster().configuration.unwrap().files.is_empty());
}

#[test]
fn a_part_is_deleted_when_no_version_has_it() {
    let mut meta = Meta::of_two_at(6);
    let parts = ["used", "of an interrupted push"].map(|text| Part::new(text.into()));
    store(&mut meta, &parts);
    activate(&mut meta, 0, &parts[..1]);
    let small = Configuration { files: vec![("a".into(), "b".into())], ..Default::default() };
    for version in 1..=50 {
        assert_eq!(stored(&meta), 1);
        meta.change(&Change::configure(version, &small));
    }
    let backup = export::export(meta.state.scan(Table::State, &[], &[0xff], usize::MAX).unwrap());
    let backup = backup.unwrap();
    assert_eq!(stored(&meta), 0);
    assert!(backup.configuration_parts.is_empty() && backup.configuration_manifests.is_empty());
}

#[test]
fn old_versions_are_dropped_when_their_parts_exceed_the_limit() {
    let mut meta = Meta::of_two_at(6);
    let parts = ["a", "b", "c"].map(|text| Part::new(text.into()));
    let kept = |meta: &Meta| Vec::from_iter(meta.cluster().history.iter().map(|it| it.version));
    // Each part counts as half of the limit, which saves the test from hashing that much.
    let size = (MAX_STORED_BYTES as u64 / 2).encode_to_vec();
    for (expected, part) in (0..).zip([0, 1, 1, 2].map(|n| &parts[n..=n])) {
        assert_eq!(kept(&meta), Vec::from_iter(1..=expected));
        store(&mut meta, part);
        meta.state.put(Table::State, &[keys::PART_SIZES, &part[0].hash].concat(), &size);
        activate(&mut meta, expected, part);
    }
    assert_eq!((kept(&meta), stored(&meta)), (vec![2, 3, 4], 2));
    assert_eq!(configuration::read(&meta.state, 1).unwrap(), None);
}
