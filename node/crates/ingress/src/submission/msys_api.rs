//! SparkPost's `X-MSYS-API` field, in which an SMTP client gives the options of a transmission as
//! JSON. A part that cannot be followed is logged and ignored, except for the times of sending.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_message::annotation::Annotation;
use convoy_message::dsn::decode_subject;
use convoy_message::headers::Headers;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tracing::warn;

use super::annotation;

pub(super) const FIELD: &str = "x-msys-api";
/// Maximum length of the value, which bounds the memory that the parsed JSON takes.
const MAX_BYTES: usize = 16 * 1024;
/// The minimum time between two warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const TIMES: [&str; 2] = ["start_time", "expires_at"];

type Object = Map<String, Value>;

/// What a message asks for.
#[derive(Debug, Default)]
pub(super) struct MsysApi {
    pub(super) transactional: Option<bool>,
    pub(super) campaign_id: Option<String>,
    pub(super) annotation: Annotation,
    /// `start_time` and `expires_at`, unchecked, if either is given.
    pub(super) times: Option<[String; 2]>,
    /// The field names one of the times where it cannot be read.
    pub(super) has_unreadable_time: bool,
    /// The reason for each part that is not followed. None quotes the client's text.
    ignored: Vec<String>,
}

impl MsysApi {
    /// Reads the first such field, if the message has one.
    pub(super) fn of(headers: &Headers<'_>) -> Self {
        let mut found = Self::default();
        let Some(value) = headers.get(FIELD) else { return found };
        if headers.count(FIELD) > 1 {
            found.ignored.push("only the first header is read".to_owned());
        }
        match parse(&value) {
            Ok(object) => found.read(object),
            Err(why) => {
                found.ignored.push(why);
                let value = decode_subject(&value) + &value;
                found.has_unreadable_time = TIMES.iter().any(|name| value.contains(name));
            }
        }
        found
    }

    /// Logs the ignored parts, unless that was done for any message a short time ago.
    pub(super) fn log_ignored(&self, client: IpAddr, user: Option<&str>) {
        static LOGGED_AT: Mutex<Option<Instant>> = Mutex::new(None);
        if self.ignored.is_empty() {
            return;
        }
        let (mut logged_at, now) = (LOGGED_AT.lock(), monotonic());
        if logged_at.is_some_and(|at| now < at + LOG_INTERVAL) {
            return;
        }
        *logged_at = Some(now);
        drop(logged_at);
        let user = user.map(|name| format!(" (user {name})")).unwrap_or_default();
        let reasons = self.ignored.join("; ");
        warn!("X-MSYS-API from {client}{user} is not followed in full: {reasons}");
    }

    fn read(&mut self, mut object: Object) {
        let mut options: Object = self.take(&mut object, "options").unwrap_or_default();
        self.transactional = self.take(&mut options, "transactional");
        let times = TIMES.map(|name| match options.remove(name) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text,
            Some(other) => other.to_string(),
        });
        self.times = times.iter().any(|time| !time.is_empty()).then_some(times);
        self.has_unreadable_time = TIMES.iter().any(|name| object.get(*name).is_some_and(is_set));
        self.campaign_id = self.take(&mut object, "campaign_id");
        let metadata: Option<Object> = self.take(&mut object, "metadata");
        let tags: Vec<String> = self.take(&mut object, "tags").unwrap_or_default();
        // Each is checked on its own, so that oversized metadata does not lose the tags.
        let mut checked = |metadata: Option<&Object>, tags: &[String]| {
            let annotation = annotation::of_message(metadata, tags);
            annotation.inspect_err(|why| self.ignored.push((*why).to_owned())).unwrap_or_default()
        };
        let tags = checked(None, &tags).tags;
        self.annotation = Annotation { tags, ..checked(metadata.as_ref(), &[]) };
        // These would decide who gets the mail, or from which address.
        for (name, within) in [
            ("cc", &object),
            ("bcc", &object),
            ("archive", &object),
            ("skip_suppression", &options),
            ("ip_pool", &options),
        ] {
            if within.get(name).is_some_and(is_set) {
                self.ignored.push(format!("{name} is not supported"));
            }
        }
    }

    /// Takes one part out of an object. An absent part and `null` are the same.
    fn take<T: DeserializeOwned>(&mut self, object: &mut Object, name: &str) -> Option<T> {
        let value = object.remove(name).filter(|value| !value.is_null())?;
        let part = serde_json::from_value(value).ok();
        if part.is_none() {
            self.ignored.push(format!("{name} has the wrong type"));
        }
        part
    }
}

fn is_set(value: &Value) -> bool {
    !(value.is_null() || value == false || value == "" || value.as_array() == Some(&Vec::new()))
}

fn parse(value: &str) -> Result<Object, String> {
    if value.len() > MAX_BYTES {
        return Err(format!("it is longer than {MAX_BYTES} bytes"));
    }
    // A fold may leave a tab in a string, where JSON allows none.
    let value = value.replace('\t', " ");
    let json = |text: &str| {
        serde_json::from_str::<Object>(text)
            .map_err(|error| format!("it is not a JSON object (column {})", error.column()))
    };
    // Mail libraries turn a long or non-ASCII value into encoded words (RFC 2047).
    match value.contains("=?").then(|| json(&decode_subject(&value))) {
        Some(decoded) => decoded.or_else(|why| json(&value).map_err(|_| why)),
        None if value.is_empty() => Ok(Object::new()),
        None => json(&value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> MsysApi {
        let message = format!("Subject: x\r\nX-Msys-Api: {value}\r\n\r\n");
        MsysApi::of(&Headers::parse(message.as_bytes()))
    }

    #[test]
    fn folded_and_encoded_fields_are_read() {
        for (value, transactional, campaign) in [
            (r#"{"options": {"transactional": true}}"#, Some(true), None),
            ("{\"options\":\r\n {\"transactional\": false}}", Some(false), None),
            ("{\"campaign_id\": \"a\r\n\tb\"}", None, Some("a b")),
            ("=?utf-8?q?=7B=22campaign=5Fid?=\r\n =?utf-8?q?=22=3A=22a=22=7D?=", None, Some("a")),
            (r#"{"campaign_id": "a=?b"}"#, None, Some("a=?b")),
            (r#"{"options": null, "cc": [], "metadata": null, "other": 1}"#, None, None),
            (r#"{"options": {"skip_suppression": false, "ip_pool": ""}}"#, None, None),
            ("", None, None),
        ] {
            let found = read(value);
            assert!(found.ignored.is_empty(), "{found:?}");
            let found = (found.transactional, found.campaign_id.as_deref());
            assert_eq!(found, (transactional, campaign), "{value}");
        }
    }

    #[test]
    fn a_malformed_field_is_ignored_with_the_reason() {
        let long = format!(r#"{{"campaign_id": "{}"}}"#, "x".repeat(MAX_BYTES));
        for (value, reason) in [
            (r#"{"campaign_id": "a""#, "it is not a JSON object"),
            ("[]", "it is not a JSON object"),
            (long.as_str(), "it is longer than 16384 bytes"),
        ] {
            let found = read(value);
            assert!(found.ignored[0].starts_with(reason), "{found:?}");
            assert_eq!(found.campaign_id, None);
        }
    }

    #[test]
    fn a_time_in_a_malformed_field_or_outside_the_options_is_noticed() {
        for (value, expected) in [
            (r#"{"options": {"start_time": "now"},}"#, true),
            (r#"{"expires_at": "2030-01-31T08:00:00Z"}"#, true),
            (r#"{"options": {"start_time": "now"}, "metadata": {"expires_at": 1}}"#, false),
            (r#"{"campaign_id": "a""#, false),
        ] {
            assert_eq!(read(value).has_unreadable_time, expected, "{value}");
        }
    }

    #[test]
    fn the_usable_parts_apply_beside_one_that_is_ignored() {
        let large = format!(r#""metadata": {{"a": "{}"}}}}"#, "x".repeat(11_000));
        for (rest, reason) in [
            (r#""options": {"transactional": "yes"}}"#, "transactional has the wrong type"),
            (r#""metadata": 1}"#, "metadata has the wrong type"),
            (r#""bcc": ["a@b.example"]}"#, "bcc is not supported"),
            (r#""options": {"skip_suppression": true}}"#, "skip_suppression is not supported"),
            (r#""options": {"ip_pool": "a"}}"#, "ip_pool is not supported"),
            ("\"a\": 1}\r\nX-MSYS-API: {\"campaign_id\": \"b\"}", "only the first header is read"),
            (large.as_str(), "metadata has more than 10240 bytes"),
        ] {
            let found = read(&format!(r#"{{"campaign_id": "a", "tags": ["t"], {rest}"#));
            assert_eq!(found.ignored, [reason]);
            assert_eq!((found.campaign_id.as_deref(), found.transactional), (Some("a"), None));
            assert_eq!(found.annotation.tags, ["t"]);
        }
    }
}
