//! Builds the settings for waves of refusals.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Diagnostic, Diagnostics, Scope, Settings, view};

const NAME: &str = "refusal-wave-max-duration";
const RANGE_S: RangeInclusive<u64> = 1..=7 * 24 * 3600;

/// `hold-failing-mail`, which by default yields to `hold-refusal-waves no`.
pub(super) fn holds_all(global: &Settings) -> bool {
    let own = view(Scope::Global, global);
    let waves = own.written_flag("hold-refusal-waves");
    own.written_flag("hold-failing-mail").or(waves).unwrap_or(true)
}

/// The longest duration of a wave; `None` if waves are not held.
pub(super) fn max_duration(global: &Settings, diagnostics: &mut Diagnostics) -> Option<Duration> {
    let own = view(Scope::Global, global);
    let duration = own.time(NAME);
    if let Some(setting) = own.last(NAME).filter(|_| !RANGE_S.contains(&duration.as_secs())) {
        let text = format!("{NAME} must be between 1s and 7d");
        diagnostics.push(Diagnostic::error(&setting.keyword, text));
    }
    (own.flag("hold-refusal-waves") || holds_all(global)).then_some(duration)
}

#[cfg(test)]
mod tests {
    use crate::Config;

    #[test]
    fn waves_are_on_by_default_and_have_a_bounded_duration() {
        for (text, expected_s) in [
            ("", Some(12 * 3600)),
            ("hold-refusal-waves no\n", None),
            ("hold-failing-mail no\nrefusal-wave-max-duration 1h\n", None),
            ("hold-refusal-waves yes\n", Some(12 * 3600)),
            ("hold-failing-mail yes\n", Some(12 * 3600)),
            ("hold-refusal-waves yes\nrefusal-wave-max-duration 5s\n", Some(5)),
        ] {
            let found = Config::from_text(text).unwrap().refusal_waves();
            assert_eq!(found.map(|duration| duration.as_secs()), expected_s, "{text}");
        }
        for value in ["0", "8d"] {
            assert!(Config::from_text(&format!("refusal-wave-max-duration {value}\n")).is_err());
        }
    }
}
