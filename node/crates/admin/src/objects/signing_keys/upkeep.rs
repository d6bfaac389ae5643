//! The task on the meta group's leader that activates pending keys once their records are
//! published, and seals keys again after the sealing key has been replaced.
//!
//! It passes over all keys in steps of bounded size. Its state is only when it last looked up each
//! pending key, so a new leader simply starts from the beginning.
//!
//! On every node, the task also watches the records of the keys that sign there (`records`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::objects::{DkimKey, DkimKeyState};
use convoy_state::meta::directory::{self, Entry, Object as _};
use convoy_state::meta::model::{Change, ChangeOutcome};
use futures_util::{StreamExt as _, stream};

use super::{records, sealing, verify};
use crate::dkim_key_state::describe;
use crate::objects::commit;
use crate::ports::Ports;

/// The pause between steps.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The most keys that a step reads, and the most records that it looks up.
const KEYS_PER_STEP: usize = 5000;
const LOOKUPS_PER_STEP: usize = 100;
const CONCURRENT_LOOKUPS: usize = 20;
/// A pending key is looked up again after a tenth of its age, within these bounds.
const WAIT_MIN: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The most keys that one command seals again.
const KEYS_PER_COMMAND: usize = 200;

/// Runs the task until it is dropped.
pub async fn run(ports: Arc<Ports>) {
    tokio::join!(Box::pin(run_on_leader(&ports)), Box::pin(records::run(&ports)));
}

async fn run_on_leader(ports: &Ports) {
    let mut pass = Pass::default();
    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        if ports.meta.leader(GroupId::META) == Some(ports.meta.me()) {
            Box::pin(pass.step(ports, ports.meta.now())).await;
        } else {
            pass = Pass::default();
        }
    }
}

/// The position in a pass over all keys.
#[derive(Default)]
pub(super) struct Pass {
    /// The name of the last key that was read.
    after: String,
    /// The time of the last lookup for each pending key that this pass has read.
    looked_up: HashMap<String, Timestamp>,
    /// The same from the previous pass. Keys that have left the pending state stay behind here.
    earlier: HashMap<String, Timestamp>,
}

impl Pass {
    pub(super) async fn step(&mut self, ports: &Ports, now: Timestamp) {
        let mut page = commit::directory(ports).page::<DkimKey>(None, &self.after, KEYS_PER_STEP);
        let due = self.advance(&mut page, now);
        reseal(ports, &page).await;
        let verify = |name: String| async move {
            match verify::verify(ports, &name, None).await.map(|reply| (reply.changed, reply.key)) {
                Ok((true, Some(key))) => {
                    tracing::info!("DKIM key {name} ({}) verified", describe(&key));
                }
                Ok(_) => {}
                Err(status) => tracing::debug!("DKIM key {name}: {}", status.message()),
            }
        };
        stream::iter(due).for_each_concurrent(CONCURRENT_LOOKUPS, verify).await;
    }

    /// Returns the names of the keys to look up. If there are too many, `page` is cut short, and
    /// the next step continues there.
    fn advance(&mut self, page: &mut Vec<Arc<Entry<DkimKey>>>, now: Timestamp) -> Vec<String> {
        let mut due = Vec::new();
        let last_due = page.iter().position(|entry| {
            if self.is_due(&entry.value, now) {
                due.push(entry.value.name.clone());
            }
            due.len() == LOOKUPS_PER_STEP
        });
        page.truncate(last_due.map_or(KEYS_PER_STEP, |last| last + 1));
        match page.last().filter(|_| last_due.is_some() || page.len() == KEYS_PER_STEP) {
            Some(last) => self.after.clone_from(&last.value.name),
            None => {
                *self = Self { earlier: std::mem::take(&mut self.looked_up), ..Self::default() }
            }
        }
        due
    }

    /// Whether the key is to be looked up now, which is then recorded.
    fn is_due(&mut self, key: &DkimKey, now: Timestamp) -> bool {
        if key.state() != DkimKeyState::Pending {
            return false;
        }
        let created = Timestamp(key.revision().created_at);
        // The call that created the key has looked it up.
        let last = self.earlier.remove(&key.name).map_or(created, |last| last.max(created));
        let is_due = now.since(last) >= (last.since(created) / 10).clamp(WAIT_MIN, WAIT_MAX);
        self.looked_up.insert(key.name.clone(), if is_due { now } else { last });
        is_due
    }
}

/// Seals the keys that an older sealing key has sealed with the current one. It waits until all
/// members have that one, so that none loses the use of a key.
async fn reseal(ports: &Ports, page: &[Arc<Entry<DkimKey>>]) {
    let keys = ports.runtime.config().sealing.keys.clone();
    let Some(current) = keys.ids().next() else { return };
    let is_old = |id: &str| id != current && keys.ids().any(|known| known == id);
    let old: Vec<_> = page.iter().filter(|entry| is_old(&entry.value.sealed_with)).collect();
    if old.is_empty() || !sealing::all_seal_with(ports, current).await {
        return;
    }
    let edit = |entry: &Entry<DkimKey>| {
        let owner = sealing::owner(&entry.value);
        let der = keys.open(&entry.value.sealed_with, owner, &entry.secret).ok()?;
        let (sealed_with, secret) = keys.seal(owner, &der).ok()?;
        let value = DkimKey { sealed_with, ..entry.value.clone() };
        Some(directory::put(value, secret.into(), Some(entry.value.revision().version)))
    };
    for entries in old.chunks(KEYS_PER_COMMAND) {
        let edits: Vec<_> = entries.iter().filter_map(|entry| edit(entry)).collect();
        let count = edits.len();
        if count == 0 {
            continue;
        }
        // The next pass repeats a command that fails.
        match commit::commit(ports, Change::objects(edits)).await {
            Ok(ChangeOutcome::Refused) => {}
            Ok(_) => tracing::info!("{count} DKIM key(s) sealed with the sealing key {current}"),
            Err(_) => return,
        }
    }
}
