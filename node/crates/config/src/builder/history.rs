//! Builds the settings of the message history and of the reports.

use std::time::Duration;

use super::{Diagnostic, Diagnostics, Scope, Settings, view};
use crate::settings::{AcctFile, History, Privacy};

const MIN_AGE: Duration = Duration::from_secs(1);
const MIN_BYTES: u64 = 1 << 20;
const DAY_S: u64 = 86_400;
const MAX_REPORT_DAYS: u32 = 397;

/// Returns `None` if no history is kept.
pub(super) fn history<'a>(
    global: &Settings,
    sections: impl Iterator<Item = &'a AcctFile>,
    diagnostics: &mut Diagnostics,
) -> Option<History> {
    let own = view(Scope::Global, global);
    let max_age = own.time("history-max-age");
    let max_bytes = own.size_bytes("history-max-size");
    for (name, is_too_small, minimum) in [
        ("history-max-age", max_age < MIN_AGE, "1s"),
        ("history-max-size", max_bytes.unwrap_or(0) < MIN_BYTES, "1M"),
    ] {
        if let Some(setting) = own.last(name).filter(|_| is_too_small) {
            let error = Diagnostic::error(&setting.keyword, format!("the minimum is {minimum}"));
            diagnostics.push(error.with_help("to keep no history, write: history no"));
        }
    }
    // The history shows no more than any accounting file does, and a fixed text hides the most.
    let policies = sections.filter_map(|section| section.privacy.as_ref());
    let privacy = policies.min_by_key(|policy| !matches!(policy, Privacy::Redacted(_))).cloned();
    let is_max_age_set = own.last("history-max-age").is_some();
    own.flag("history").then_some(History { max_age, is_max_age_set, max_bytes, privacy })
}

/// For how many days the table of outcomes is kept.
pub(super) fn report_days(global: &Settings, diagnostics: &mut Diagnostics) -> u32 {
    let own = view(Scope::Global, global);
    let seconds = own.time("report-retention").as_secs();
    let days = u32::try_from(seconds.div_ceil(DAY_S)).unwrap_or(u32::MAX);
    let is_valid = seconds >= DAY_S && days <= MAX_REPORT_DAYS;
    if let Some(setting) = own.last("report-retention").filter(|_| !is_valid) {
        let text = format!("the minimum is 1d, and the maximum is {MAX_REPORT_DAYS}d");
        diagnostics.push(Diagnostic::error(&setting.keyword, text));
    }
    days
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn the_history_is_on_by_default_and_takes_the_strictest_privacy_policy() {
        let history = |text: &str| Config::from_text(text).unwrap().history;
        let default = History {
            max_age: MIN_AGE * 7 * 86_400,
            is_max_age_set: false,
            max_bytes: None,
            privacy: None,
        };
        assert_eq!(history(""), Some(default));
        assert_eq!(history("history no\n"), None);
        let file =
            |name, policy| format!("<acct-file {name}>\nprivacy-policy {policy}\n</acct-file>\n");
        let hashed = file("a.csv", "retain") + &file("b.csv", "hmac-sha256 k");
        assert_eq!(history(&hashed).unwrap().privacy, Some(Privacy::HmacSha256(b"k".to_vec())));
        let redacted = hashed + &file("c.csv", "redact X");
        assert_eq!(history(&redacted).unwrap().privacy, Some(Privacy::Redacted("X".into())));
    }

    #[test]
    fn reports_are_kept_from_one_day_to_thirteen_months() {
        assert_eq!(Config::from_text("history no\n").unwrap().report_days, 397);
        for (time, days) in [("23h", None), ("1d", Some(1)), ("25h", Some(2)), ("398d", None)] {
            let config = Config::from_text(&format!("report-retention {time}\n"));
            assert_eq!(config.ok().map(|it| it.report_days), days, "{time}");
        }
    }

    #[test]
    fn limits_that_would_keep_nothing_are_errors() {
        for text in ["history-max-age 0s\n", "history-max-size 10k\n"] {
            let error = format!("{:?}", Config::from_text(text).unwrap_err());
            assert!(error.contains("history no"), "{error}");
        }
    }
}
