//! When a queue changes its mode. Pure: one table from what happens to what is said about it.

use convoy_base::clock::Timestamp;
use convoy_config::model::smtp_patterns::{Lasting, ModeAction};
use convoy_config::settings::Backoff;
use convoy_state::meta::throttle::End;

/// Something that may change the mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A reply matched a pattern that asks for it.
    Reply(ModeAction),
    /// A message was delivered.
    Delivered,
    /// None of its source addresses may be used any more.
    NoSource,
    /// Its time in back-off mode is over.
    Time,
}

/// A change of mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// To back-off mode, until then.
    Backoff(End),
    /// To normal mode.
    Normal,
}

/// What follows for a queue; nothing when it stays as it is. Who is in back-off mode already does
/// not begin anew, so that its end is not put off again and again.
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

/// The end of what begins now.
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
    fn a_queue_changes_its_mode_when_there_is_a_reason() {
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
        // What happens, then what follows in normal and in back-off mode, first for a queue whose
        // settings ask for nothing, then for one whose settings do.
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
