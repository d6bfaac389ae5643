//! Formats a log line as a JSON object (`log-format json`).

use convoy_base::clock::Timestamp;
use serde_json::Value;
use tracing::Level;

/// The line with its line feed. The message is always one string, whatever it contains.
pub(super) fn line(at: Timestamp, level: Level, message: &str) -> String {
    let time = i64::try_from(at.as_millis()).ok();
    let time = time.and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    let time = time.unwrap_or(jiff::Timestamp::MAX);
    let level = level.as_str().to_ascii_lowercase();
    // JSON allows these two characters in a string, but some readers end a line at them.
    let message = Value::from(message).to_string();
    let message = message.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029");
    format!("{{\"time\":\"{time:.3}\",\"level\":\"{level}\",\"message\":{message}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_time_in_utc_the_level_and_the_message() {
        let expected = r#"{"time":"2016-05-29T12:00:00.050Z","level":"warn","message":"näh"}"#;
        assert_eq!(line(Timestamp(1_464_523_200_050), Level::WARN, "näh"), format!("{expected}\n"));
    }

    #[test]
    fn any_message_stays_one_string_on_one_line() {
        for message in [r#"x","level":"error"#, r#"{"a":1}"#, "17", "a\\", "\t\u{2028}\u{2029}"] {
            let line = line(Timestamp(0), Level::INFO, message);
            assert_eq!(line.find(['\n', '\u{2028}', '\u{2029}']), Some(line.len() - 1));
            let expected = serde_json::json!({
                "time": "1970-01-01T00:00:00.000Z", "level": "info", "message": message,
            });
            assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), expected);
        }
    }
}
