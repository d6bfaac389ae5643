//! Restore planning: computes the difference between a backup and the current state.
//!
//! A restore adds and overwrites, but removes nothing. Items that have expired since the backup are
//! left out. A plan made after a complete restore is empty.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Timestamp;
use convoy_proto::backup::Backup;
use convoy_proto::objects::{Pause, PauseNote, StoredOptions};
use convoy_proto::pauses::stops_user;
use convoy_proto::shaping::{ScopedUpdate, Updates};
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change as command;
use convoy_proto::storage::cluster_change::Kind as Command;
use convoy_proto::webhooks::WebhookChange;
use convoy_state::meta::apply::tls::is_kept as is_kept_tls_day;
use convoy_state::meta::apply::warm_up::{is_kept as is_kept_warm_up, merged as merged_warm_up};
use convoy_state::meta::model::tls::day_of;
use convoy_state::meta::model::{Change, ReplicationFactor, Serial};
use convoy_state::meta::pause::{PauseAction, PauseChange, PauseKind};
use convoy_state::meta::queue_pattern::QueuePattern;
use prost::Message;

use super::history::Versions;
use super::kind::Kind;
use super::rows::by_key;
use super::{controllers, objects, webhooks};

/// The size limit of one restore command. A single item that is larger gets a command of its own.
pub(super) const BATCH_BYTES: usize = 512 << 10;
const BATCH_ITEMS: usize = 500;

/// Numbers of items by kind.
pub type Counts = BTreeMap<Kind, usize>;

/// The changes that a restore has to propose.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// The queues and jobs to pause.
    pub switches: Vec<PauseChange>,
    /// The changes for all kinds that have no field of their own, in the order in which they must
    /// be proposed.
    pub changes: Vec<Change>,
    /// The batches of options, which need the objects in `changes`.
    pub options: Vec<Vec<StoredOptions>>,
    /// The batches of controllers other than those of source addresses.
    pub scoped_controllers: Vec<Vec<ScopedUpdate>>,
    /// The commands for webhooks, which need the tenants in `changes`.
    pub webhooks: Vec<WebhookChange>,
    /// The configuration and its history.
    pub versions: Versions,
    /// The replication factor, if it differs.
    pub replication_factor: Option<ReplicationFactor>,
    /// The number of items that differ, by kind.
    pub counts: Counts,
    /// Operators whose valid certificates were issued by another cluster, as `NAME (ROLE)`.
    pub operators_to_renew: BTreeSet<String>,
}

/// The pauses that are confined to one tenant, regardless of their author.
fn confined_pauses(backup: &Backup) -> impl Iterator<Item = &Pause> {
    backup.pause_notes.iter().filter(|pause| pause.tenant.is_some())
}

fn is_over(note: &PauseNote, now: Timestamp) -> bool {
    (1..=now.as_millis()).contains(&note.until)
}

fn stopped_users(backup: &Backup) -> impl Iterator<Item = &Pause> {
    backup.pause_notes.iter().filter(|pause| stops_user(pause))
}

impl RestorePlan {
    /// Counts the items in a backup, by kind.
    #[must_use]
    pub fn contents(backup: &Backup) -> Counts {
        let mut counts = Counts::from([
            (Kind::Configurations, backup.configurations.len()),
            (Kind::PausedQueues, backup.paused_queues.len()),
            (Kind::PausedJobs, backup.paused_jobs.len() + confined_pauses(backup).count()),
            (Kind::StoppedUsers, stopped_users(backup).count()),
            (Kind::Restraints, backup.restraints.len()),
            (Kind::WarmUps, backup.warm_ups.len()),
            (Kind::StsPolicies, backup.sts_policies.len()),
            (Kind::BrokenTls, backup.broken_tls.len()),
            (Kind::TlsReports, backup.tls_days.len()),
            (Kind::Operators, backup.operators.len()),
            (Kind::Options, backup.options.len()),
            (Kind::Webhooks, backup.webhooks.len()),
            (Kind::RecipientSecrets, backup.recipient_secrets.len()),
            (Kind::Controllers, backup.controllers.len() + backup.scoped_controllers.len()),
            (Kind::ReplicationFactor, usize::from(backup.replication_factor != 0)),
        ]);
        let count = |kind| (kind, objects::of_kind(&backup.objects, kind).len());
        counts.extend(objects::KINDS.map(count));
        counts
    }

    /// Plans the restore of the validated backup `saved` onto the state `current` at time `now`.
    #[must_use]
    pub fn new(saved: &Backup, current: &Backup, now: Timestamp) -> Self {
        let versions = Versions::new(saved, &current.configurations);
        let counts = Counts::from([(Kind::Configurations, versions.count())]);
        let mut plan = Self { versions, counts, ..Self::default() };
        plan.pauses(Kind::PausedQueues, PauseKind::PausedQueues, (saved, current), now);
        plan.pauses(Kind::PausedJobs, PauseKind::PausedJobs, (saved, current), now);
        plan.noted_pauses(Kind::PausedJobs, confined_pauses(saved), current);
        let users = stopped_users(saved).filter(|it| !it.note.iter().any(|it| is_over(it, now)));
        plan.noted_pauses(Kind::StoppedUsers, users, current);
        for kind in objects::KINDS {
            plan.add(
                kind,
                objects::edits(&saved.objects, &current.objects, kind),
                objects::command,
            );
        }
        plan.options(saved, current);
        plan.webhooks(saved, current);
        plan.recipient_secrets(saved, current);
        plan.restraints(saved, current);
        plan.controllers(saved, current, now);
        plan.warm_ups(saved, current, day_of(now));
        plan.sts_policies(saved, current, now);
        plan.broken_tls(saved, current, now);
        plan.tls_days(saved, current, day_of(now));
        plan.operators(saved, current, now);
        let in_effect = ReplicationFactor::new(current.replication_factor).unwrap_or_default();
        plan.replication_factor =
            ReplicationFactor::new(saved.replication_factor).filter(|saved| *saved != in_effect);
        plan.counts.insert(Kind::ReplicationFactor, plan.replication_factor.iter().count());
        plan
    }

    /// Plans the missing pauses, except those whose time is over.
    fn pauses(
        &mut self,
        kind: Kind,
        switch: PauseKind,
        (saved, current): (&Backup, &Backup),
        now: Timestamp,
    ) {
        let (patterns, known) = match switch {
            PauseKind::PausedQueues => (&saved.paused_queues, &current.paused_queues),
            PauseKind::PausedJobs => (&saved.paused_jobs, &current.paused_jobs),
        };
        let noted = by_key(&saved.pause_notes, |pause| (PauseKind::of(pause), pause.name.clone()));
        let mut count = 0;
        for what in patterns.iter().filter(|what| !known.contains(what)).cloned() {
            match noted.get(&(Some(switch), what.clone())).and_then(|pause| pause.note.clone()) {
                Some(note) if is_over(&note, now) => continue,
                None => self.switches.push(PauseChange { switch, turn: PauseAction::On, what }),
                note => self.changes.push(Change::add_pause(switch.pause(what, note))),
            }
            count += 1;
        }
        self.counts.insert(kind, count);
    }

    /// Plans those of `saved` that are missing. A backup has them only among its notes.
    fn noted_pauses<'a>(
        &mut self,
        kind: Kind,
        saved: impl Iterator<Item = &'a Pause>,
        current: &Backup,
    ) {
        let key = |pause: &Pause| (pause.target, pause.tenant.clone(), pause.name.clone());
        let known = by_key(&current.pause_notes, key);
        for pause in saved.filter(|pause| !known.contains_key(&key(pause))) {
            self.changes.push(Change::add_pause(pause.clone()));
            *self.counts.entry(kind).or_default() += 1;
        }
    }

    fn options(&mut self, saved: &Backup, current: &Backup) {
        let key = |row: &StoredOptions| (row.kind(), row.name.clone());
        let has = by_key(&current.options, key);
        let rows = select(&saved.options, |row| has.get(&key(row)).copied() != Some(row));
        self.counts.insert(Kind::Options, rows.len());
        self.options = batches(rows);
    }

    fn webhooks(&mut self, saved: &Backup, current: &Backup) {
        let (missing, edits) = webhooks::edits(saved, current);
        self.counts.insert(Kind::Webhooks, missing);
        let command = |edits| WebhookChange { edits, progress: Vec::new() };
        self.webhooks = batches(edits).into_iter().map(command).collect();
    }

    /// Adds the saved secrets to the cluster's own, so that the links in sent mail stay valid.
    fn recipient_secrets(&mut self, saved: &Backup, current: &Backup) {
        let missing =
            select(&saved.recipient_secrets, |it| !current.recipient_secrets.contains(it));
        self.counts.insert(Kind::RecipientSecrets, missing.len());
        self.changes.extend(missing.iter().map(|secret| Change::add_recipient_secret(secret)));
    }

    /// Plans the back-off and source settings. A later setting overrides an earlier one, so if any
    /// differs, all are replayed in their original order.
    fn restraints(&mut self, saved: &Backup, current: &Backup) {
        let has = by_key(&current.restraints, |row| (row.source.clone(), row.queues.clone()));
        let mut rows = effective_throttles(&saved.restraints);
        let differs = |row: &&proto::Restraint| {
            let known = has.get(&(row.source.clone(), row.queues.clone()));
            known.is_none_or(|known| {
                proto::Restraint { index: row.index, ..(*known).clone() } != **row
            })
        };
        let different = rows.iter().filter(differs).count();
        if different == 0 {
            rows.clear();
        }
        self.add(Kind::Restraints, rows, |rows| {
            let said = |row| command::Said { word: Some(row), instead_of: None };
            Command::Restrain(command::Restrain { said: rows.into_iter().map(said).collect() })
        });
        self.counts.insert(Kind::Restraints, different);
    }

    fn controllers(&mut self, saved: &Backup, current: &Backup, now: Timestamp) {
        let addresses = controllers::address_updates(saved, current, now);
        self.add(Kind::Controllers, addresses, |updates| Command::Shape(Updates { updates }));
        let scoped = controllers::scoped_updates(saved, current, now);
        *self.counts.entry(Kind::Controllers).or_default() += scoped.len();
        self.scoped_controllers = batches(scoped);
    }

    fn warm_ups(&mut self, saved: &Backup, current: &Backup, today: u32) {
        let key = |row: &proto::WarmUp| (row.domain.clone(), row.vmta.clone());
        let has = by_key(&current.warm_ups, key);
        let rows = select(&saved.warm_ups, |row| {
            let adds = |known: &&proto::WarmUp| merged_warm_up(known, row) != **known;
            is_kept_warm_up(row, today) && has.get(&key(row)).is_none_or(adds)
        });
        self.add(Kind::WarmUps, rows, |warm_ups| {
            Command::Restore(command::Restore { warm_ups, ..Default::default() })
        });
    }

    fn sts_policies(&mut self, saved: &Backup, current: &Backup, now: Timestamp) {
        let has = by_key(&current.sts_policies, |row| row.domain.clone());
        let rows = select(&saved.sts_policies, |row| {
            let is_newer = has.get(&row.domain).is_none_or(|has| has.fetched_at < row.fetched_at);
            row.expires_at > now.0 && is_newer
        });
        self.add(Kind::StsPolicies, rows, |policies| {
            Command::StsPolicies(command::StsPolicies { policies, forget: String::new() })
        });
    }

    fn broken_tls(&mut self, saved: &Backup, current: &Backup, now: Timestamp) {
        let key = |row: &proto::BrokenHost| (row.host.clone(), row.verifies);
        let has = by_key(&current.broken_tls, key);
        let rows = select(&saved.broken_tls, |row| {
            row.until > now.0 && has.get(&key(row)).is_none_or(|has| has.until < row.until)
        });
        self.add(Kind::BrokenTls, rows, |hosts| {
            Command::BrokenTls(command::BrokenTls { hosts, forget: String::new() })
        });
    }

    /// Plans the TLS report counts. A day and domain that already has counts is skipped: adding to
    /// them would count the same sessions again if the restore were repeated.
    fn tls_days(&mut self, saved: &Backup, current: &Backup, today: u32) {
        let key = |row: &proto::TlsDay| (row.day, row.domain.clone());
        let has = by_key(&current.tls_days, key);
        let rows = select(&saved.tls_days, |row| {
            is_kept_tls_day(row.day, today) && !has.contains_key(&key(row))
        });
        self.add(Kind::TlsReports, rows, |tls_days| {
            Command::Restore(command::Restore { tls_days, ..Default::default() })
        });
    }

    /// Plans the operator certificates, which are valid only in the cluster whose CA signed them.
    fn operators(&mut self, saved: &Backup, current: &Backup, now: Timestamp) {
        let has = by_key(&current.operators, |row| row.serial.clone());
        let before = self.changes.len();
        for row in saved.operators.iter().filter(|row| row.expires_at > now.0) {
            let is_revoked = row.revoked_at != 0;
            if saved.cluster_id != current.cluster_id {
                if !is_revoked {
                    self.operators_to_renew.insert(format!("{} ({})", row.name, row.role));
                }
                continue;
            }
            match has.get(&row.serial) {
                None => self.changes.push(change(Command::AddPass(row.clone()))),
                Some(known) if is_revoked && known.revoked_at == 0 => {
                    self.changes.push(Change::revoke_serial(&Serial(row.serial.to_vec())));
                }
                Some(_) => {}
            }
        }
        self.counts.insert(Kind::Operators, self.changes.len() - before);
    }

    /// Adds the commands that restore `rows` to the plan.
    fn add<M: Message>(&mut self, kind: Kind, rows: Vec<M>, command: impl Fn(Vec<M>) -> Command) {
        self.counts.insert(kind, rows.len());
        self.changes.extend(batches(rows).into_iter().map(|batch| change(command(batch))));
    }
}

/// Splits `rows` into batches that are limited both in bytes and in number of items.
fn batches<M: Message>(rows: Vec<M>) -> Vec<Vec<M>> {
    let (mut all, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for row in rows {
        let size = row.encoded_len();
        if !batch.is_empty() && (bytes + size > BATCH_BYTES || batch.len() == BATCH_ITEMS) {
            all.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += size;
        batch.push(row);
    }
    if !batch.is_empty() {
        all.push(batch);
    }
    all
}

/// Returns the back-off and source settings in the order in which they were made. A setting that
/// lifts a restriction is kept only if it makes an exception to an earlier restriction with a
/// wildcard pattern.
fn effective_throttles(all: &[proto::Restraint]) -> Vec<proto::Restraint> {
    let pattern = |row: &proto::Restraint| QueuePattern::parse(&row.queues).ok();
    let holding = all.iter().filter(|row| row.holds).filter_map(|row| Some((row, pattern(row)?)));
    let open: Vec<_> = holding.filter(|(_, pattern)| pattern.is_open()).collect();
    let is_exception = |row: &proto::Restraint| {
        pattern(row).is_some_and(|own| {
            open.iter().any(|(held, pattern)| {
                held.source == row.source && held.index < row.index && pattern.touches(&own)
            })
        })
    };
    let mut rows = select(all, |row| row.holds || is_exception(row));
    rows.sort_by_key(|row| row.index);
    rows
}

fn select<M: Clone>(rows: &[M], is_wanted: impl Fn(&M) -> bool) -> Vec<M> {
    rows.iter().filter(|row| is_wanted(row)).cloned().collect()
}

const fn change(command: Command) -> Change {
    Change(proto::ClusterChange { kind: Some(command) })
}
