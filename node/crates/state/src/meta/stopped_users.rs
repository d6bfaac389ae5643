//! The SMTP users whose mail an operator has paused, and the users of the configuration that an
//! operator has revoked. A stored user has its revocation in its own object.

use std::collections::BTreeMap;

use convoy_schema::objects::{Pause, PauseNote};
use convoy_schema::senders::UserTarget;

use super::pause::{MAX_PAUSE_RULES, PauseOutcome, supersedes};

/// The notes by exact name, for each of the two ways to stop a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoppedUsers(BTreeMap<UserTarget, BTreeMap<String, PauseNote>>);

impl StoppedUsers {
    /// Whether the user is stopped in this way.
    #[must_use]
    pub fn contains(&self, target: UserTarget, name: &str) -> bool {
        self.0.get(&target).is_some_and(|users| users.contains_key(name))
    }

    /// The pauses or the revocations.
    pub fn of(&self, target: UserTarget) -> impl Iterator<Item = Pause> + '_ {
        let users = self.0.get(&target).into_iter().flatten();
        users.map(move |(name, note)| target.pause(name, Some(note.clone())))
    }

    /// The pauses and the revocations.
    pub fn all(&self) -> impl Iterator<Item = Pause> + '_ {
        self.0.keys().flat_map(|target| self.of(*target))
    }

    /// Adds a pause or a revocation, or replaces its note.
    pub(crate) fn add(&mut self, pause: Pause) -> PauseOutcome {
        let (Some(target), Some(note)) = (UserTarget::of(&pause), pause.note) else {
            return PauseOutcome::Unchanged;
        };
        let users = self.0.entry(target).or_default();
        match users.get(&pause.name) {
            Some(old) if !supersedes(&note, Some(old)) => PauseOutcome::Unchanged,
            None if users.len() >= MAX_PAUSE_RULES => PauseOutcome::TooMany,
            Some(_) | None => {
                users.insert(pause.name, note);
                PauseOutcome::Changed
            }
        }
    }

    /// Removes a pause or a revocation, unless `pause` has a note that has been replaced.
    pub(crate) fn end(&mut self, pause: &Pause) -> PauseOutcome {
        let users = UserTarget::of(pause).and_then(|target| self.0.get_mut(&target));
        let Some(users) = users else { return PauseOutcome::Unchanged };
        let is_current = pause.note.is_none() || pause.note.as_ref() == users.get(&pause.name);
        if !is_current || users.remove(&pause.name).is_none() {
            return PauseOutcome::Unchanged;
        }
        self.0.retain(|_, users| !users.is_empty());
        PauseOutcome::Changed
    }
}

#[cfg(test)]
mod tests {
    use convoy_message::Origin;
    use convoy_schema::senders::UserTarget::{Paused, Revoked};

    use super::*;
    use crate::codec;
    use crate::meta::queue_pattern::PauseMatcher;
    use crate::model::PauseRules;
    use crate::testing::envelope;

    fn until(until: u64) -> Option<PauseNote> {
        Some(PauseNote { until, ..PauseNote::default() })
    }

    #[test]
    fn a_pause_holds_the_mail_of_exactly_one_user_and_a_revocation_none() {
        let mut rules = PauseRules::default();
        for pause in [Paused.pause("ann", until(0)), Revoked.pause("bob", until(0))] {
            assert_eq!(rules.users_mut().add(pause), PauseOutcome::Changed);
        }
        assert_eq!(codec::read_switches(codec::switches(&rules)), rules);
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
        let mut users = StoppedUsers::default();
        assert_eq!(users.add(Paused.pause("ann", until(5))), PauseOutcome::Changed);
        assert_eq!(users.add(Paused.pause("ann", until(5))), PauseOutcome::Unchanged);
        assert_eq!(users.add(Paused.pause("ann", until(9))), PauseOutcome::Changed);
        assert_eq!(users.end(&Paused.pause("ann", until(5))), PauseOutcome::Unchanged);
        assert_eq!(users.end(&Revoked.pause("ann", None)), PauseOutcome::Unchanged);
        assert_eq!(users.end(&Paused.pause("ann", None)), PauseOutcome::Changed);
        assert_eq!(users, StoppedUsers::default());
    }

    #[test]
    fn too_many_pauses_do_not_prevent_a_revocation() {
        let mut users = StoppedUsers::default();
        for n in 0..MAX_PAUSE_RULES {
            users.add(Paused.pause(&n.to_string(), until(0)));
        }
        assert_eq!(users.add(Paused.pause("ann", until(0))), PauseOutcome::TooMany);
        assert_eq!(users.add(Revoked.pause("ann", until(0))), PauseOutcome::Changed);
    }
}
