//! Tests of the command for waves. Each command also checks that a restart reads the same ones.

use bytes::Bytes;
use convoy_proto::objects::Tenant;
use convoy_proto::storage::command::Kind as Command;
use convoy_proto::waves::{ReplyKind, Wave, WaveScope, WaveState};

use super::*;
use crate::machine::CommandResult::{Number, Refused};
use crate::meta::directory;
use crate::meta::waves::KEPT_MS;

fn wave(tenant: Option<&str>) -> Wave {
    let tenant = tenant.map(str::to_owned);
    let scope = WaveScope { provider: "a.example".into(), tenant, ..WaveScope::default() };
    Wave { scope: Some(scope), ..Wave::default() }
}

fn put(meta: &mut Meta, wave: Wave) -> CommandResult {
    meta.propose(Draft::meta(Command::PutWave(wave), 5).unwrap())
}

fn stored(meta: &Meta, id: u64) -> Option<Wave> {
    meta.cluster().waves().iter().find(|wave| wave.id == id).cloned()
}

fn ids(meta: &Meta) -> Vec<u64> {
    meta.cluster().waves().iter().map(|wave| wave.id).collect()
}

fn end(meta: &mut Meta, id: u64) {
    meta.now += 1;
    let state = WaveState::Recovered.into();
    let ended = Wave { state, ended_at: meta.now, ..stored(meta, id).unwrap() };
    assert_eq!(put(meta, ended), Number(id));
}

#[test]
fn a_wave_is_neither_proposed_nor_stored_below_level_5() {
    assert!(Draft::meta(Command::PutWave(wave(None)), 4).is_none());
    let mut meta = Meta::of_two_at(4);
    let before = meta.state.clone();
    assert_eq!(put(&mut meta, wave(None)), Refused);
    assert_eq!(meta.state, before);
}

#[test]
fn a_wave_is_replaced_only_at_its_revision_and_kept_for_a_week_after_its_end() {
    let mut meta = Meta::of_two_at(5);
    (1..=2).for_each(|id| assert_eq!(put(&mut meta, wave(None)), Number(id)));
    let stale = stored(&meta, 2).unwrap();
    end(&mut meta, 2);
    assert_eq!(put(&mut meta, stale), Refused);
    assert_eq!(put(&mut meta, Wave { id: 9, ..wave(None) }), Refused);
    for (wait_ms, expected) in [(KEPT_MS - 1, vec![1, 2]), (1, vec![1])] {
        meta.now += wait_ms;
        let first = stored(&meta, 1).unwrap();
        assert_eq!(put(&mut meta, first), Number(1));
        assert_eq!(ids(&meta), expected);
    }
    assert_eq!(put(&mut meta, wave(None)), Number(3), "an id is never reused");
}

#[test]
fn only_an_ended_wave_within_the_full_limit_makes_room() {
    // Wave 1 has no tenant. Then come up to 40 tenants with 20 waves each, and more without one.
    for (count, tenant) in [(21_u64, Some("t0")), (801, Some("new")), (1000, None)] {
        let mut meta = Meta::of_two_at(5);
        for id in 1..=count {
            let owner = (2..=801).contains(&id).then(|| format!("t{}", (id - 2) / 20));
            let row = Wave { id, ..wave(owner.as_deref()) }.encode_to_vec();
            meta.state.put(Table::State, &keys::wave(id), &row);
        }
        meta.state.put(Table::State, keys::LAST_WAVE, &count.to_be_bytes());
        meta.machine.opened(&meta.state).unwrap();
        if tenant.is_some() {
            end(&mut meta, 1);
        }
        assert_eq!(put(&mut meta, wave(tenant)), Refused, "{count}");
        end(&mut meta, 7);
        end(&mut meta, 5);
        assert_eq!(put(&mut meta, wave(tenant)), Number(count + 1));
        assert_eq!(ids(&meta), (1..=count + 1).filter(|id| *id != 7).collect::<Vec<_>>());
        assert_eq!(put(&mut meta, wave(Some(""))), Number(count + 2));
        assert_eq!(stored(&meta, 5).is_some(), tenant.is_some());
    }
}

#[test]
fn the_size_of_a_wave_is_bounded() {
    let (mut meta, long) = (Meta::of_two_at(5), "€".repeat(400));
    for wrong in [Wave::default(), wave(Some(&long)), Wave { text: long.clone(), ..wave(None) }] {
        assert_eq!(put(&mut meta, wrong), Refused);
    }
    let kinds = vec![ReplyKind::default(); 99];
    put(&mut meta, Wave { kinds, reply: long.clone(), evidence: long, ..wave(None) });
    let Wave { kinds, reply, evidence, .. } = stored(&meta, 1).unwrap();
    assert_eq!((kinds.len(), reply.len(), evidence.len()), (32, 999, 999));
}

#[test]
fn waves_are_deleted_with_their_tenant() {
    let mut meta = Meta::of_two_at(5);
    let tenant = Tenant { name: "a".into(), ..Tenant::default() };
    meta.change(&Change::objects(vec![directory::put(tenant, Bytes::new(), None)]));
    for tenant in [None, Some("a"), Some("a-b"), Some("")] {
        put(&mut meta, wave(tenant));
    }
    meta.change(&Change::objects(vec![directory::delete::<Tenant>("a", None)]));
    assert_eq!(ids(&meta), [1, 3, 4]);
}
