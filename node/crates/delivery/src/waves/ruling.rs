//! Decides whether a permanently refused recipient bounces, waits for a hold (a wave) to end, or
//! gets one more retry, given the stored holds.

use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::Cause;
use convoy_proto::waves::{EndCause, Fault, Refusal, Wave, WaveScope, WaveState};

use super::progress::forgotten_at;

/// A server's answer for one recipient.
pub(crate) struct Answer<'a> {
    pub(crate) mail: WaveScope,
    /// The node that has signed the mail.
    pub(crate) leader: u64,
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

impl Answer<'_> {
    /// The waves in whose scope the answer is, newest first.
    pub(crate) fn waves<'w>(&self, waves: &'w [Wave]) -> impl Iterator<Item = &'w Wave> {
        waves.iter().rev().filter(|wave| wave.has_mail(&self.mail))
    }

    /// The confirmed holds on the answer's origin that have its cause, newest first. A verdict on
    /// content or reputation bounces from any origin.
    fn origins<'w>(&self, waves: &'w [Wave]) -> impl Iterator<Item = &'w Wave> {
        let verdicts = [Cause::Content, Cause::Reputation].map(Cause::name);
        let kind = self.refusal.as_ref().and_then(|it| it.kind.as_ref());
        let kind = kind.filter(|it| !verdicts.contains(&it.cause.as_str()));
        let own =
            waves.iter().rev().filter(|it| !it.is_trial && it.has_origin(&self.mail, self.leader));
        own.filter(move |wave| kind.is_some_and(|kind| wave.has_reply(kind, self.reply)))
    }

    /// The ruling for a refusal if it follows from the reply. Such a refusal is no new evidence.
    pub(crate) fn settled<'w>(&self, waves: &'w [Wave], now: Timestamp) -> Option<Ruling<'w>> {
        let Refusal { kind, fault, .. } = self.refusal.as_ref()?;
        let kind = kind.as_ref()?;
        let may_hold = |wave: &Wave| wave.is_manual() || *fault != Fault::Other as i32;
        let has_reply = |wave: &Wave| may_hold(wave) && wave.has_reply(kind, self.reply);
        let mut holding = self.origins(waves).chain(self.waves(waves).filter(|it| has_reply(it)));
        if let Some(wave) = holding.find(|it| it.is_active(now.0)) {
            return Some(Ruling::Hold(wave));
        }
        let applies = |wave: &&Wave| match self.before {
            _ if wave.fault() == Fault::Domain => false,
            Before::Held => may_hold(wave) && wave.has_text(self.reply),
            _ => has_reply(wave) && now.0 < forgotten_at(wave),
        };
        let wave = self.waves(waves).filter(applies).max_by_key(|it| it.end())?;
        match wave.state() {
            WaveState::Confirmed => Some(Ruling::Bounce),
            WaveState::Recovered => None,
            WaveState::Active | WaveState::Expired => {
                // A bad list that is sent after the wave bounces as usual.
                let is_spared = self.before != Before::Untried || self.suggests_outage();
                (is_spared && !wave.is_active(now.0)).then_some(Ruling::Expire)
            }
        }
    }

    /// The ruling for a refusal whose recipient has been looked up.
    pub(crate) fn rule<'w>(&self, waves: &'w [Wave], now: Timestamp) -> Ruling<'w> {
        let was_accepted = self.refusal.as_ref().is_some_and(|it| it.was_accepted);
        let holds = |wave: &&Wave| {
            was_accepted && wave.is_active(now.0) && !wave.is_manual() && is_outage(wave.fault())
        };
        let may_resume = self.refusal.as_ref().is_some_and(|it| it.fault() != Fault::Other);
        // A dead address that has never had mail says nothing about a returning outage. But a
        // release bounces nothing.
        let may_return = |wave: &Wave| {
            let Some(Refusal { kind: Some(kind), .. }) = &self.refusal else { return false };
            (wave.fault() != Fault::Mailbox
                || was_accepted
                || wave.end_cause() == EndCause::Released)
                && wave.has_reply(kind, self.reply)
        };
        let of_mail = self.waves(waves).filter(|it| may_resume && may_return(it));
        let is_armed = self.origins(waves).chain(of_mail).any(|it| it.is_armed(now.0));
        let is_rechecked = match self.before {
            Before::Held => may_resume || is_armed,
            before => is_armed && before != Before::Rechecked,
        };
        self.settled(waves, now)
            .or_else(|| self.waves(waves).find(holds).map(Ruling::Hold))
            .unwrap_or(if is_rechecked { Ruling::Recheck } else { Ruling::Bounce })
    }

    /// Whether the refusal suggests a fault of the receiver, and has not been counted already.
    pub(crate) fn suggests_outage(&self) -> bool {
        let suggests = |it: &Refusal| is_outage(it.fault()) && (it.was_accepted || it.is_unknown);
        self.refusal.as_ref().is_some_and(suggests) && self.before != Before::Rechecked
    }
}

/// Whether a refusal with this fault may be a receiver's outage.
pub(crate) const fn is_outage(fault: Fault) -> bool {
    matches!(fault, Fault::Receiver | Fault::Mailbox)
}
