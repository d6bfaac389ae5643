//! Tests of the cluster level that each kind of change needs. The levels are released: a replica
//! that refused a change which another version applies would diverge from it.

use bytes::Bytes;
use convoy_proto::objects::{BreakerTrip, DiversionChanges, ObjectChange, SuppressionChange};
use convoy_proto::shaping::{Scope, ScopedController, ScopedUpdate, ScopedUpdates};
use convoy_proto::storage::cluster_change::{Restore, SetReplicationFactor};
use convoy_proto::storage::command::Kind as Command;

use super::*;

/// The highest field number at which a kind of change is looked for.
const MAX_FIELD_NUMBER: u32 = 2047;

/// Every kind of change, with the feature and the level that it needs.
const KINDS: &[(&str, Option<Feature>, u32)] = &[
    ("Found", None, 1),
    ("AddToken", None, 1),
    ("Admit", None, 1),
    ("Describe", None, 1),
    ("SetStanding", None, 1),
    ("Forget", None, 1),
    ("Place", None, 1),
    ("Configure", None, 1),
    ("AddTicketSecret", None, 1),
    ("BrokenTls", None, 1),
    ("RaiseLevel", None, 1),
    ("Reached", None, 1),
    ("SetReplicationFactor", Some(Feature::Topology), 2),
    ("StsPolicies", None, 1),
    ("TlsCounts", None, 1),
    ("ClaimReport", None, 1),
    ("EndReport", None, 1),
    ("AddPass", None, 1),
    ("RevokePasses", None, 1),
    ("Restrain", None, 1),
    ("NextAuthority", None, 1),
    ("SwitchAuthority", None, 1),
    ("ForgetAuthority", None, 1),
    ("ClaimWarmUp", None, 1),
    ("Restore", None, 1),
    ("Objects", Some(Feature::Objects), 2),
    ("Suppress", Some(Feature::Suppression), 2),
    ("AddRecipientSecret", Some(Feature::RecipientTokens), 2),
    ("AddPause", Some(Feature::PauseNotes), 2),
    ("EndPause", Some(Feature::PauseNotes), 2),
    ("AddAction", Some(Feature::ActionLog), 2),
    ("TripBreaker", Some(Feature::CircuitBreakers), 2),
    ("AnnounceTrips", Some(Feature::CircuitBreakers), 2),
    ("Divert", Some(Feature::PoolRouting), 2),
    ("Shape", Some(Feature::AdaptiveShaping), 2),
    ("SetAcme", Some(Feature::Acme), 2),
];

/// An empty change of every kind in the schema, in the order of the field numbers. They are found
/// by decoding, so that a new kind cannot be left out.
fn all_kinds() -> impl Iterator<Item = Kind> {
    use prost::encoding::WireType::{LengthDelimited, Varint};
    let decode = |number, wire_type| {
        let mut field = Vec::new();
        prost::encoding::encode_key(number, wire_type, &mut field);
        field.push(0);
        proto::ClusterChange::decode(field.as_slice()).ok()?.kind
    };
    (1..=MAX_FIELD_NUMBER)
        .filter_map(move |n| decode(n, LengthDelimited).or_else(|| decode(n, Varint)))
}

fn name(kind: &Kind) -> String {
    format!("{kind:?}").split('(').next().unwrap().to_owned()
}

fn change(kind: Kind) -> Change {
    Change(proto::ClusterChange { kind: Some(kind) })
}

/// A valid change of every kind that needs level 2.
fn changes_of_level_2() -> Vec<Kind> {
    let pause = PauseKind::PausedJobs.pause("job".into(), None);
    let acme = proto::AcmeState { version: 1, ..proto::AcmeState::default() };
    vec![
        Kind::SetReplicationFactor(SetReplicationFactor { voters: 5 }),
        Kind::Objects(ObjectChange::default()),
        Kind::Suppress(SuppressionChange::default()),
        Kind::AddRecipientSecret(Bytes::from_static(&[1; 32])),
        Kind::AddPause(pause.clone()),
        Kind::EndPause(pause),
        Kind::AddAction(Default::default()),
        Kind::TripBreaker(BreakerTrip { job: "job".into(), ..BreakerTrip::default() }),
        Kind::AnnounceTrips(1),
        Kind::Divert(DiversionChanges::default()),
        Kind::Shape(Default::default()),
        Kind::SetAcme(acme.encode_to_vec().into()),
    ]
}

#[test]
fn every_kind_of_change_needs_its_released_level() {
    let kinds: Vec<_> = all_kinds().collect();
    let listed: Vec<_> = KINDS.iter().map(|(name, ..)| *name).collect();
    assert_eq!(kinds.iter().map(name).collect::<Vec<_>>(), listed);
    for (kind, (name, feature, level)) in kinds.iter().zip(KINDS) {
        assert_eq!(required_feature(kind), *feature, "{name}");
        assert_eq!(feature.map_or(1, Feature::level), *level, "{name}");
    }
}

#[test]
fn a_change_is_refused_without_effect_below_its_level() {
    let kinds = changes_of_level_2();
    let listed = KINDS.iter().filter(|(.., level)| *level == 2).map(|(name, ..)| *name);
    assert_eq!(kinds.iter().map(name).collect::<Vec<_>>(), listed.collect::<Vec<_>>());
    for change in kinds.into_iter().map(change) {
        let mut meta = Meta::new();
        meta.machine.opened(&meta.state).unwrap();
        assert_eq!(meta.cluster().level, 1);
        assert_eq!(meta.change(&change), CommandResult::Refused, "{change:?}");
        assert_eq!(meta.state, Memory::default(), "{change:?}");
        assert_ne!(Meta::at_format_2().change(&change), CommandResult::Refused, "{change:?}");
    }
}

#[test]
fn a_scoped_controller_is_neither_proposed_nor_stored_below_level_3() {
    let scoped = Some(ScopedController::new("a.example", Scope::SenderDomain, "b.example"));
    let draft = |level| {
        Draft::meta(
            Command::ShapeScoped(ScopedUpdates {
                updates: vec![ScopedUpdate { scoped: scoped.clone(), ..Default::default() }],
            }),
            level,
        )
    };
    assert!(draft(2).is_none());
    assert_eq!(draft(3).unwrap().format, 3);
    let mut meta = Meta::of_two_at(2);
    let before = meta.state.clone();
    assert_eq!(meta.propose(draft(3).unwrap()), CommandResult::Refused);
    assert_eq!(meta.state, before);

    let mut meta = Meta::of_two_at(3);
    assert_eq!(meta.propose(draft(3).unwrap()), CommandResult::Number(1));
    assert_eq!(meta.cluster().shaping.all_scoped().count(), 1);
    meta.check_reopened();
}

#[test]
fn a_restore_is_applied_at_level_1() {
    let restore = change(Kind::Restore(Restore::default()));
    assert_eq!(Meta::bootstrapped().change(&restore), CommandResult::Done);
}

#[test]
fn a_change_of_an_unknown_kind_is_refused() {
    let unknown = Change(proto::ClusterChange { kind: None });
    assert_eq!(Meta::at_format_2().change(&unknown), CommandResult::Refused);
}

#[test]
fn a_command_for_the_meta_group_is_drafted_only_from_its_level() {
    for (command, first) in [
        (Command::Cluster(Default::default()), Some(0)),
        (Command::HoldWarmUp(Default::default()), Some(3)),
        (Command::SetWarmUpDay(Default::default()), Some(4)),
        (Command::Erase(Default::default()), Some(4)),
        (Command::AddTenantAction(Default::default()), Some(5)),
        (Command::Records(Default::default()), None),
    ] {
        for level in 0..=crate::format::FORMAT {
            let format = Draft::meta(command.clone(), level).map(|draft| draft.format);
            assert_eq!(format, first.filter(|first| level >= *first), "{command:?} at {level}");
        }
    }
}
