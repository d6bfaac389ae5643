//! The transition table between normal and back-off mode, as a pure function.

use convoy_base::clock::Timestamp;
use convoy_config::model::smtp_patterns::{Lasting, ModeAction};
use convoy_config::settings::Backoff;
use convoy_state::meta::throttle::End;

/// An event that may change the mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A reply matched a pattern with a `mode` action.
    Reply(ModeAction),
    /// A message was delivered.
    Delivered,
    /// All of the queue's source addresses are disabled.
    NoSource,
    /// The back-off period has expired.
    Time,
}

/// A change of mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Enter back-off mode until the given end.
    Backoff(End),
    /// Return to normal mode.
    Normal,
}

/// The mode change that an event causes, or `None` if the mode stays the same. A queue already in
/// back-off mode does not restart it, so repeated replies cannot extend it indefinitely.
pub(super) fn turn(
    in_backoff: bool,
    occasion: Occasion,
    settings: &Backoff,
    now: Timestamp,
) -> Option<Turn> {
    let turn = match occasion {
        Occasion::Reply(ModeAction::Backoff(lasting)) => Turn::Backoff(end(lasting, now)),
        Occasion::NoSource if settings.upon_all_sources_disabled => Turn::Backoff(End::Configured),
        Occasion::Delivered if settings.to_normal_after_delivery => Turn::Normal,
        Occasion::Reply(ModeAction::Normal) | Occasion::Time => Turn::Normal,
        Occasion::NoSource | Occasion::Delivered => return None,
    };
    (in_backoff == (turn == Turn::Normal)).then_some(turn)
}

/// The end of a back-off period that starts at `now`.
pub(super) fn end(lasting: Lasting, now: Timestamp) -> End {
    match lasting {
        Lasting::Configured => End::Configured,
        Lasting::Endless => End::Never,
        Lasting::For(time) => End::At(now + time),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_trigger_causes_the_expected_transition() {
        const HOUR: ModeAction = ModeAction::Backoff(Lasting::For(Duration::from_secs(3600)));
        const PLAIN: ModeAction = ModeAction::Backoff(Lasting::Configured);
        let now = Timestamp(1000);
        let back = |end| Some(Turn::Backoff(end));
        let normal = Some(Turn::Normal);
        let willing = Backoff {
            to_normal_after_delivery: true,
            upon_all_sources_disabled: true,
            ..Backoff::default()
        };
        // Each case has the trigger, then the expected transitions from normal and from back-off
        // mode: first with default settings, then with the optional transitions enabled.
        for (occasion, [plain, plain_back], [asked, asked_back]) in [
            (Occasion::Reply(PLAIN), [back(End::Configured), None], [back(End::Configured), None]),
            (
                Occasion::Reply(HOUR),
                [back(End::At(Timestamp(3_601_000))), None],
                [back(End::At(Timestamp(3_601_000))), None],
            ),
            (
                Occasion::Reply(ModeAction::Backoff(Lasting::Endless)),
                [back(End::Never), None],
                [back(End::Never), None],
            ),
            (Occasion::Reply(ModeAction::Normal), [None, normal], [None, normal]),
            (Occasion::Delivered, [None, None], [None, normal]),
            (Occasion::NoSource, [None, None], [back(End::Configured), None]),
            (Occasion::Time, [None, normal], [None, normal]),
        ] {
            let silent = Backoff::default();
            for (in_backoff, settings, expected) in [
                (false, &silent, plain),
                (true, &silent, plain_back),
                (false, &willing, asked),
                (true, &willing, asked_back),
            ] {
                let found = turn(in_backoff, occasion, settings, now);
                assert_eq!(found, expected, "{occasion:?} {in_backoff}");
            }
        }
    }
}
