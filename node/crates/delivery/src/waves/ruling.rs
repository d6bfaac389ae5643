//! Decides what the stored waves mean for one refused recipient.

use convoy_base::clock::Timestamp;
use convoy_schema::waves::{Refusal, Wave, WaveState};

/// The answers of a server in one transaction.
pub(crate) struct Transaction<'a> {
    pub(crate) provider: &'a str,
    pub(crate) tenant: &'a str,
    /// A hash of the message's id.
    pub(crate) message: u64,
    pub(crate) answers: Vec<Answer<'a>>,
}

pub(crate) struct Answer<'a> {
    pub(crate) domain: String,
    pub(crate) before: Before,
    pub(crate) reply: &'a str,
    pub(crate) is_delivered: bool,
    /// Set for a permanent reply that a wave may hold.
    pub(crate) refusal: Option<Refusal>,
}

/// What the previous attempt has done with a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Before {
    Untried,
    /// Its first attempt has waited for a wave.
    Postponed,
    Deferred,
    /// See [`Ruling::Hold`].
    Held,
    /// See [`Ruling::Recheck`].
    Rechecked,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Ruling<'a> {
    /// The recipient waits for the end of this wave.
    Hold(&'a Wave),
    /// The recipient gets one ordinary retry, because its wave may resume.
    Recheck,
    /// The recipient bounces as expired, which says nothing about its address.
    Expire,
    /// The recipient bounces as without waves.
    Bounce,
}

impl Transaction<'_> {
    /// The waves in whose scope an answer is, newest first.
    pub(crate) fn waves_of<'w>(
        &self,
        answer: &Answer<'_>,
        waves: &'w [Wave],
    ) -> impl Iterator<Item = &'w Wave> {
        waves.iter().rev().filter(|wave| wave.covers(self.provider, &answer.domain, self.tenant))
    }

    /// The ruling for a refusal if it follows from the reply. Such a refusal is no new evidence.
    pub(crate) fn settled<'w>(
        &self,
        answer: &Answer<'_>,
        waves: &'w [Wave],
        now: Timestamp,
    ) -> Option<Ruling<'w>> {
        let kind = answer.refusal.as_ref()?.kind.as_ref()?;
        let has_reply = |wave: &Wave| wave.has_reply(kind, answer.reply);
        let holds = |wave: &&Wave| wave.is_active(now.0) && has_reply(wave);
        if let Some(wave) = self.waves_of(answer, waves).find(holds) {
            return Some(Ruling::Hold(wave));
        }
        let applies = |wave: &&Wave| match answer.before {
            Before::Held => wave.has_text(answer.reply),
            _ => has_reply(wave) && now.0 < forgotten_at(wave),
        };
        let wave = self.waves_of(answer, waves).filter(applies).max_by_key(|it| end_of(it))?;
        match wave.state() {
            WaveState::Confirmed => Some(Ruling::Bounce),
            WaveState::Recovered => None,
            WaveState::Active | WaveState::Expired => {
                // A bad list that is sent after the wave bounces as usual.
                let is_spared = answer.before != Before::Untried || answer.evidence().is_some();
                (is_spared && !wave.is_active(now.0)).then_some(Ruling::Expire)
            }
        }
    }

    /// The ruling for a refusal whose recipient has been looked up.
    pub(crate) fn rule<'w>(
        &self,
        answer: &Answer<'_>,
        waves: &'w [Wave],
        now: Timestamp,
    ) -> Ruling<'w> {
        let was_accepted = answer.refusal.as_ref().is_some_and(|it| it.was_accepted);
        let holds = |wave: &&Wave| was_accepted && wave.is_active(now.0) && !wave.is_manual();

        self.settled(answer, waves, now)
            .or_else(|| self.waves_of(answer, waves).find(holds).map(Ruling::Hold))
            .unwrap_or(if answer.before == Before::Held { Ruling::Recheck } else { Ruling::Bounce })
    }
}

impl Answer<'_> {
    /// The refusal, if it suggests a fault of the receiver and has not been counted already.
    pub(crate) fn evidence(&self) -> Option<&Refusal> {
        let refusal = self.refusal.as_ref().filter(|it| it.was_accepted || it.is_unknown);
        refusal.filter(|_| self.before != Before::Rechecked)
    }
}

const fn end_of(wave: &Wave) -> u64 {
    if wave.ended_at == 0 { wave.ends_at } else { wave.ended_at }
}

/// When the replies of a confirmed or expired wave can begin another.
const fn forgotten_at(wave: &Wave) -> u64 {
    end_of(wave).saturating_add(wave.ends_at.saturating_sub(wave.started_at))
}
