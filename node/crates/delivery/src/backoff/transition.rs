//! The transition table between normal and back-off mode, as a pure function.

use convoy_base::clock::Timestamp;
use convoy_config::model::smtp_patterns::{ActionDuration, ModeAction};
use convoy_config::settings::Backoff;
use convoy_state::meta::throttle::ThrottleExpiry;

/// An event that may change the mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ModeTrigger {
    /// A reply matched a pattern with a `mode` action.
    Reply(ModeAction),
    /// A message was delivered.
    Delivered,
    /// All of the queue's source addresses are disabled.
    NoSource,
    /// The back-off period has expired.
    Expired,
}

/// A change of mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    /// Enter back-off mode until the given end.
    Backoff(ThrottleExpiry),
    /// Return to normal mode.
    Normal,
}

/// The mode change that an event causes, or `None` if the mode stays the same. A queue already in
/// back-off mode does not restart it, so repeated replies cannot extend it indefinitely.
pub(super) fn transition(
    in_backoff: bool,
    occasion: ModeTrigger,
    settings: &Backoff,
    now: Timestamp,
) -> Option<Transition> {
    let wanted = match occasion {
        ModeTrigger::Reply(ModeAction::Backoff(lasting)) => Transition::Backoff(end(lasting, now)),
        ModeTrigger::NoSource if settings.upon_all_sources_disabled => {
            Transition::Backoff(ThrottleExpiry::Configured)
        }
        ModeTrigger::Delivered if settings.to_normal_after_delivery => Transition::Normal,
        ModeTrigger::Reply(ModeAction::Normal) | ModeTrigger::Expired => Transition::Normal,
        ModeTrigger::NoSource | ModeTrigger::Delivered => return None,
    };
    (in_backoff == (wanted == Transition::Normal)).then_some(wanted)
}

/// The end of a back-off period that starts at `now`.
pub(super) fn end(lasting: ActionDuration, now: Timestamp) -> ThrottleExpiry {
    match lasting {
        ActionDuration::Configured => ThrottleExpiry::Configured,
        ActionDuration::Endless => ThrottleExpiry::Never,
        ActionDuration::For(time) => ThrottleExpiry::At(now + time),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_trigger_causes_the_expected_transition() {
        const HOUR: ModeAction =
            ModeAction::Backoff(ActionDuration::For(Duration::from_secs(3600)));
        const PLAIN: ModeAction = ModeAction::Backoff(ActionDuration::Configured);
        let now = Timestamp(1000);
        let back = |end| Some(Transition::Backoff(end));
        let normal = Some(Transition::Normal);
        let opted_in = Backoff {
            to_normal_after_delivery: true,
            upon_all_sources_disabled: true,
            ..Backoff::default()
        };
        // Each case has the trigger, then the expected transitions from normal and from back-off
        // mode: first with default settings, then with the optional transitions enabled.
        for (occasion, [plain, plain_back], [asked, asked_back]) in [
            (
                ModeTrigger::Reply(PLAIN),
                [back(ThrottleExpiry::Configured), None],
                [back(ThrottleExpiry::Configured), None],
            ),
            (
                ModeTrigger::Reply(HOUR),
                [back(ThrottleExpiry::At(Timestamp(3_601_000))), None],
                [back(ThrottleExpiry::At(Timestamp(3_601_000))), None],
            ),
            (
                ModeTrigger::Reply(ModeAction::Backoff(ActionDuration::Endless)),
                [back(ThrottleExpiry::Never), None],
                [back(ThrottleExpiry::Never), None],
            ),
            (ModeTrigger::Reply(ModeAction::Normal), [None, normal], [None, normal]),
            (ModeTrigger::Delivered, [None, None], [None, normal]),
            (ModeTrigger::NoSource, [None, None], [back(ThrottleExpiry::Configured), None]),
            (ModeTrigger::Expired, [None, normal], [None, normal]),
        ] {
            let defaults = Backoff::default();
            for (in_backoff, settings, expected) in [
                (false, &defaults, plain),
                (true, &defaults, plain_back),
                (false, &opted_in, asked),
                (true, &opted_in, asked_back),
            ] {
                let found = transition(in_backoff, occasion, settings, now);
                assert_eq!(found, expected, "{occasion:?} {in_backoff}");
            }
        }
    }
}
