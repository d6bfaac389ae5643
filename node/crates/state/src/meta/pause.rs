//! The table of pauses, and the changes to it.
//!
//! A change names one pattern or job and is applied to the rules as they are at that point, so that
//! operators on two nodes do not undo each other's changes.

pub(crate) mod codec;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use convoy_proto::format::{BREAKER_AUTHOR, is_by_breaker};
use convoy_proto::objects::{Pause, PauseNote};
use convoy_proto::pauses::PauseType::{self, Job, OwnJob, OwnTransmission, Queue, TenantJob};
use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::wildcard::matches;

use super::change::Change;
use super::own_pauses::{MAX_OF_ALL, MAX_OF_TENANT, OwnMail};
use super::wildcard::QueuePattern;

/// The maximum number of paused patterns, and of paused jobs. The rules are limited because they
/// are replicated, and searched for every queue.
pub const MAX_PAUSE_RULES: usize = 1000;

/// The most pauses that are confined to one tenant, so that no tenant uses up the
/// [`MAX_PAUSE_RULES`] of that kind.
pub const MAX_TRIPPED_JOBS_OF_TENANT: usize = 100;

/// The cluster-wide pause rules, kept in the meta group. Cloning them does not allocate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PauseRules {
    /// By type and tenant, which is empty unless the type is confined to one. No list is empty.
    /// Those of `Queue` and `Job` are in the order of their addition, and the others by name.
    table: Arc<BTreeMap<PauseType, BTreeMap<String, Vec<Rule>>>>,
    /// Tenants that are suspended or paused. This is stored with each tenant, not with the rules.
    pub held_tenants: Arc<BTreeSet<String>>,
}

/// One pause in the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The pattern or exact name.
    pub name: String,
    /// Absent for a pause that was set as in format 1.
    pub note: Option<PauseNote>,
    /// The parsed name of a `Queue`. No change depends on it, because IDNA tables may differ.
    pub(crate) queues: Option<QueuePattern>,
    /// The parsed name of an `OwnJob` or an `OwnTransmission`.
    pub(crate) own: Option<OwnMail>,
}

impl Rule {
    /// Whether the name of a tenant's job is no pattern.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.note.as_ref().is_some_and(PauseNote::names_one_job)
    }

    /// Whether a circuit breaker has set this pause.
    #[must_use]
    pub fn is_by_breaker(&self) -> bool {
        self.note.as_ref().is_some_and(|note| note.author == BREAKER_AUTHOR)
    }
}

/// The types of pauses that a [`PauseChange`] can concern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseKind {
    /// Paused queues, by pattern.
    PausedQueues,
    /// Paused jobs, by pattern.
    PausedJobs,
}

impl PauseKind {
    /// The kind of a pause, if it has one of these.
    #[must_use]
    pub fn of(pause: &Pause) -> Option<Self> {
        let wanted = PauseType::of(pause)?;
        [Self::PausedQueues, Self::PausedJobs].into_iter().find(|it| it.pause_type() == wanted)
    }

    /// A pause of this kind.
    #[must_use]
    pub fn pause(self, name: String, note: Option<PauseNote>) -> Pause {
        self.pause_type().pause("", &name, note)
    }

    const fn pause_type(self) -> PauseType {
        match self {
            Self::PausedQueues => Queue,
            Self::PausedJobs => Job,
        }
    }
}

/// Whether a change pauses or resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseAction {
    /// Pauses: adds a pattern or job.
    On,
    /// Resumes: removes a job, or all patterns that the given pattern covers.
    Off,
}

/// A change to the pause rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseChange {
    /// Whether the change concerns queues or jobs.
    pub switch: PauseKind,
    /// Whether to pause or resume.
    pub turn: PauseAction,
    /// The queue pattern or job name.
    pub what: String,
}

/// The outcome of a change to the pause rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseOutcome {
    /// The rules were changed.
    Changed,
    /// The rules were already in the requested state.
    Unchanged,
    /// The maximum number of rules is already set.
    TooMany,
}

/// Whether pausing again with the note `new` replaces the note `old`. It does so only to change the
/// end or to give another reason.
#[must_use]
pub fn supersedes(new: &PauseNote, old: Option<&PauseNote>) -> bool {
    let (until, reason) = old.map_or((0, ""), |old| (old.until, &old.reason));
    new.until != until || !new.reason.is_empty() && new.reason != reason
}

/// The tenant and the name under which the table has a pause. A transmission id ignores case.
fn key(kind: PauseType, pause: &Pause) -> (&str, String) {
    let tenant = pause.tenant.as_deref().filter(|_| kind.is_confined()).unwrap_or_default();
    let name = &pause.name;
    (tenant, if kind == OwnTransmission { name.to_ascii_uppercase() } else { name.clone() })
}

/// The index of the rule `name`, or else the index at which it belongs.
fn position(kind: PauseType, rules: &[Rule], name: &str) -> Result<usize, usize> {
    match kind {
        Queue | Job => rules.iter().position(|rule| rule.name == name).ok_or(rules.len()),
        _ => rules.binary_search_by(|rule| rule.name.as_str().cmp(name)),
    }
}

impl PauseRules {
    /// Rules without notes for these patterns.
    #[must_use]
    pub fn of_patterns(queues: Vec<String>, jobs: Vec<String>) -> Self {
        let mut rules = Self::default();
        for (kind, patterns) in [(Queue, queues), (Job, jobs)] {
            patterns.iter().for_each(|name| rules.put(kind, kind.pause("", name, None)));
        }
        rules
    }

    /// The rules of one type and tenant.
    #[must_use]
    pub fn list(&self, kind: PauseType, tenant: &str) -> &[Rule] {
        self.table.get(&kind).and_then(|lists| lists.get(tenant)).map_or(&[], Vec::as_slice)
    }

    /// The rule with exactly this name.
    #[must_use]
    pub fn get(&self, kind: PauseType, tenant: &str, name: &str) -> Option<&Rule> {
        let rules = self.list(kind, tenant);
        rules.get(position(kind, rules, name).ok()?)
    }

    /// The tenants that have rules of this type.
    pub fn tenants(&self, kind: PauseType) -> impl Iterator<Item = &String> {
        self.table.get(&kind).into_iter().flat_map(BTreeMap::keys)
    }

    /// The patterns or names of a type that is not confined to a tenant.
    #[must_use]
    pub fn names(&self, kind: PauseType) -> Vec<String> {
        self.list(kind, "").iter().map(|rule| rule.name.clone()).collect()
    }

    /// The pauses of one type.
    pub fn pauses(&self, kind: PauseType) -> impl Iterator<Item = Pause> + '_ {
        self.tenants(kind).flat_map(move |tenant| self.pauses_of(&[kind], tenant))
    }

    /// The pauses of these types that are confined to one tenant.
    #[must_use]
    pub fn pauses_of(&self, kinds: &[PauseType], tenant: &str) -> Vec<Pause> {
        let of_kind = |&kind: &PauseType| {
            let rules = self.list(kind, tenant).iter();
            rules.map(move |rule| kind.pause(tenant, &rule.name, rule.note.clone()))
        };
        kinds.iter().flat_map(of_kind).collect()
    }

    /// The rule of type `TenantJob` that applies to a job, exactly or as a pattern.
    pub(crate) fn of_tenant_job(&self, tenant: &str, job: &str) -> Option<&Rule> {
        let rules = self.list(TenantJob, tenant);
        match position(TenantJob, rules, job) {
            Ok(index) => rules.get(index),
            Err(_) => rules.iter().find(|rule| !rule.is_exact() && matches(&rule.name, job)),
        }
    }

    /// Whether another rule of this type and tenant can be added.
    pub(crate) fn has_room(&self, kind: PauseType, tenant: &str) -> bool {
        let (kinds, max_of_tenant, max_of_all) = match kind {
            OwnJob | OwnTransmission => (vec![OwnJob, OwnTransmission], MAX_OF_TENANT, MAX_OF_ALL),
            _ if tenant.is_empty() => (vec![kind], MAX_PAUSE_RULES, MAX_PAUSE_RULES),
            _ => (vec![kind], MAX_TRIPPED_JOBS_OF_TENANT, MAX_PAUSE_RULES),
        };
        let lists = kinds.iter().filter_map(|kind| self.table.get(kind)).flat_map(BTreeMap::values);
        kinds.iter().map(|kind| self.list(*kind, tenant).len()).sum::<usize>() < max_of_tenant
            && lists.map(Vec::len).sum::<usize>() < max_of_all
    }

    /// Applies an operator's change.
    pub fn apply(&mut self, PauseChange { switch, turn, what }: &PauseChange) -> PauseOutcome {
        match (turn, switch.pause_type()) {
            (PauseAction::On, kind) => self.add(kind, kind.pause("", what, None), false),
            (PauseAction::Off, Queue) => {
                let Ok(pattern) = QueuePattern::parse(what) else { return PauseOutcome::Unchanged };
                self.remove(Queue, "", |rule| {
                    QueuePattern::parse(&rule.name).is_ok_and(|paused| pattern.covers(&paused))
                })
            }
            (PauseAction::Off, kind) => self.remove(kind, "", |rule| rule.name == *what),
        }
    }

    /// Adds a rule. If it exists and `may_renew` is set, it gets a note that supersedes its own. An
    /// operator's pause of a tenant's job also replaces a circuit breaker's, and a pattern replaces
    /// an exact name, but never the reverse.
    pub(crate) fn add(&mut self, kind: PauseType, pause: Pause, may_renew: bool) -> PauseOutcome {
        let (tenant, name) = key(kind, &pause);
        let is_exact = pause.note.as_ref().is_some_and(|note| note.is_exact);
        let is_change = match (self.get(kind, tenant, &name), kind) {
            (None, TenantJob) if name.is_empty() => false,
            (None, _) if !self.has_room(kind, tenant) => return PauseOutcome::TooMany,
            (None, _) => true,
            (Some(_), _) if !may_renew => false,
            (Some(_), OwnJob | OwnTransmission) => false,
            (Some(_), TenantJob) if is_by_breaker(&pause) => false,
            (Some(old), TenantJob) if old.is_by_breaker() => true,
            (Some(old), TenantJob) if old.is_exact() != is_exact => old.is_exact(),
            (Some(old), _) => pause.note.iter().any(|new| supersedes(new, old.note.as_ref())),
        };
        if !is_change {
            return PauseOutcome::Unchanged;
        }
        self.put(kind, pause);
        PauseOutcome::Changed
    }

    /// Removes one rule, but none that it covers, unless its note has changed.
    pub(crate) fn end(&mut self, kind: PauseType, pause: &Pause) -> PauseOutcome {
        let (tenant, name) = key(kind, pause);
        let ignores_note = match kind {
            Queue | Job => false,
            OwnJob | OwnTransmission => true,
            _ => pause.note.is_none(),
        };
        self.remove(kind, tenant, |it| it.name == name && (ignores_note || it.note == pause.note))
    }

    /// Inserts a rule or replaces its note, regardless of the limits.
    pub(crate) fn put(&mut self, kind: PauseType, pause: Pause) {
        let ((tenant, name), own) = (key(kind, &pause), OwnMail::of(kind, &pause.name));
        let queues = if kind == Queue { QueuePattern::parse_idn(&name).ok() } else { None };
        let lists = Arc::make_mut(&mut self.table).entry(kind).or_default();
        let rules = lists.entry(tenant.to_owned()).or_default();
        match position(kind, rules, &name) {
            Ok(index) => rules[index].note = pause.note,
            Err(index) => rules.insert(index, Rule { name, note: pause.note, queues, own }),
        }
    }

    /// Removes those rules of one type and tenant that `ends` selects.
    pub(crate) fn remove(
        &mut self,
        kind: PauseType,
        tenant: &str,
        ends: impl Fn(&Rule) -> bool,
    ) -> PauseOutcome {
        if !self.list(kind, tenant).iter().any(&ends) {
            return PauseOutcome::Unchanged;
        }
        let table = Arc::make_mut(&mut self.table);
        let lists = table.entry(kind).or_default();
        lists.entry(tenant.to_owned()).or_default().retain(|rule| !ends(rule));
        lists.retain(|_, rules| !rules.is_empty());
        table.retain(|_, lists| !lists.is_empty());
        PauseOutcome::Changed
    }
}

impl Change {
    /// Pauses queues or jobs with a note, and yields the number of rules changed. Refused in
    /// format 1, and at [`MAX_PAUSE_RULES`].
    #[must_use]
    pub const fn add_pause(pause: Pause) -> Self {
        Self::of(Kind::AddPause(pause))
    }

    /// Removes exactly this rule unless its note has changed, and yields the number of rules
    /// changed. Refused in format 1.
    #[must_use]
    pub const fn end_pause(pause: Pause) -> Self {
        Self::of(Kind::EndPause(pause))
    }

    /// Removes the pause of a tenant's job, and yields the number of pauses changed. Refused in
    /// format 1.
    #[must_use]
    pub fn end_tripped_job(tenant: &str, job: &str) -> Self {
        Self::end_pause(TenantJob.pause(tenant, job, None))
    }
}

#[cfg(test)]
mod tests {
    use convoy_message::Origin;
    use convoy_proto::pauses::PauseType::{RevokedUser, User};

    use super::*;
    use crate::meta::queue_pattern::PauseMatcher;
    use crate::testing::envelope;

    fn until(kind: PauseType, name: &str, until: u64) -> Pause {
        kind.pause("acme", name, Some(PauseNote { until, ..PauseNote::default() }))
    }

    fn change(turn: PauseAction, what: &str) -> PauseChange {
        PauseChange { switch: PauseKind::PausedQueues, turn, what: what.to_owned() }
    }

    fn paused(patterns: &[&str]) -> PauseRules {
        let paused_queues = patterns.iter().map(|p| (*p).to_owned()).collect();
        PauseRules::of_patterns(paused_queues, Vec::new())
    }

    #[test]
    fn resuming_removes_covered_patterns_only() {
        use PauseOutcome::{Changed, Unchanged};
        for (held, resumed, left, switched) in [
            (&["a.com/x"][..], "a.com/x", &[][..], Changed),
            (&["a.com/x", "b.com/x"], "*/*", &[], Changed),
            (&["*/*"], "a.com/x", &["*/*"], Unchanged),
            (&["*/x", "a.com/x"], "a.com/*", &["*/x"], Changed),
            (&["b.com/x"], "a.com/*", &["b.com/x"], Unchanged),
        ] {
            let mut switches = paused(held);
            let off = change(PauseAction::Off, resumed);
            assert_eq!(switches.apply(&off), switched, "{resumed}");
            assert_eq!(switches, paused(left), "{resumed}");
        }
    }

    #[test]
    fn pausing_twice_changes_nothing() {
        let mut switches = PauseRules::default();
        let on = change(PauseAction::On, "a.com/x");
        assert_eq!(switches.apply(&on), PauseOutcome::Changed);
        assert_eq!(switches.apply(&on), PauseOutcome::Unchanged);
        assert_eq!(switches, paused(&["a.com/x"]));
    }

    #[test]
    fn the_number_of_patterns_is_bounded() {
        let paused_queues = (0..MAX_PAUSE_RULES).map(|n| format!("d{n}/x")).collect();
        let mut switches = PauseRules::of_patterns(paused_queues, Vec::new());
        assert_eq!(switches.apply(&change(PauseAction::On, "a.com/x")), PauseOutcome::TooMany);
        assert_eq!(switches.apply(&change(PauseAction::On, "d1/x")), PauseOutcome::Unchanged);
    }

    #[test]
    fn a_job_rule_is_removed_by_its_exact_name() {
        let mut switches = PauseRules::default();
        let job = |turn, what: &str| PauseChange {
            switch: PauseKind::PausedJobs,
            turn,
            what: what.to_owned(),
        };
        assert_eq!(switches.apply(&job(PauseAction::On, "*")), PauseOutcome::Changed);
        assert_eq!(switches.apply(&job(PauseAction::On, "spring")), PauseOutcome::Changed);
        assert_eq!(switches.apply(&job(PauseAction::Off, "*")), PauseOutcome::Changed);
        assert_eq!(switches.names(Job), ["spring"]);
    }

    #[test]
    fn a_pause_holds_the_mail_of_exactly_one_user_and_a_revocation_none() {
        let mut rules = PauseRules::default();
        for (kind, name) in [(User, "ann"), (RevokedUser, "bob")] {
            assert_eq!(rules.add(kind, until(kind, name, 0), true), PauseOutcome::Changed);
        }
        let here = [127, 0, 0, 1].into();
        for (user, is_held) in
            [(Some("ann"), true), (Some("Ann"), false), (Some("bob"), false), (None, false)]
        {
            let (mut mail, user) = (envelope(1, &["a@example.org"]), user.map(str::to_owned));
            mail.origin =
                Origin::Smtp { helo: "c".to_owned(), client: here, local: here, user, tls: None };
            assert_eq!(PauseMatcher::new(&rules).holds(&mail), is_held, "{:?}", mail.origin);
        }
    }

    #[test]
    fn the_end_of_a_timed_pause_does_not_end_its_extension() {
        use PauseOutcome::{Changed, Unchanged};
        for kind in [Queue, Job, TenantJob, User] {
            let mut rules = PauseRules::default();
            for (end, outcome) in [(5, Changed), (5, Unchanged), (9, Changed)] {
                assert_eq!(rules.add(kind, until(kind, "a", end), true), outcome, "{kind:?}");
            }
            assert_eq!(rules.end(kind, &until(kind, "a", 5)), Unchanged);
            assert_eq!(rules.end(RevokedUser, &RevokedUser.pause("", "a", None)), Unchanged);
            let without_note = rules.clone().end(kind, &kind.pause("acme", "a", None));
            assert_eq!(without_note == Changed, matches!(kind, TenantJob | User), "{kind:?}");
            assert_eq!(rules.end(kind, &until(kind, "a", 9)), Changed);
            assert_eq!(rules, PauseRules::default());
        }
    }

    #[test]
    fn no_type_uses_up_the_room_of_another_except_a_tenants_own() {
        let mut rules = PauseRules::default();
        for (kind, room) in [
            (OwnJob, 50),
            (OwnTransmission, 0),
            (TenantJob, 100),
            (User, 1000),
            (RevokedUser, 1000),
        ] {
            let mut outcomes =
                (0..2000).map(|n| rules.add(kind, until(kind, &format!("{n:026}"), 0), true));
            assert_eq!(outcomes.position(|it| it == PauseOutcome::TooMany), Some(room), "{kind:?}");
        }
    }
}
