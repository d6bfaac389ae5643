//! SparkPost's `X-MSYS-API` field, in which an SMTP client gives the options of a transmission as
//! JSON. A part that cannot be followed is logged and ignored, unless it decides who gets the mail,
//! when, or from which address.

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

/// The parts that Convoy does not implement and cannot ignore.
const REFUSED: [&str; 4] = ["cc", "bcc", "archive", "skip_suppression"];

type Object = Map<String, Value>;

/// What a message asks for.
#[derive(Debug, Default)]
pub(super) struct MsysApi {
    pub(super) transactional: Option<bool>,
    pub(super) campaign_id: Option<String>,
    pub(super) annotation: Annotation,
    /// `start_time` and `expires_at`, unchecked, if either is given.
    pub(super) times: Option<[String; 2]>,
    /// `options.ip_pool`.
    pub(super) pool: Option<String>,
    /// Why the message must be refused. It does not quote the client's text.
    pub(super) refusal: Option<String>,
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
                let value = decode_subject(&value) + &value;
                let is_word = |name: &&str| {
                    value.split(|c: char| !c.is_alphanumeric() && c != '_').any(|it| it == *name)
                };
                let is_needed = TIMES.iter().any(|name| value.contains(name))
                    || REFUSED.iter().chain(&["ip_pool", "transactional"]).any(is_word);
                found.refusal = is_needed.then(|| why.clone());
                found.ignored.push(why);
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
        let has = |within: &Object, name: &str| within.get(name).is_some_and(is_set);
        let misplaced = TIMES.iter().chain(&["ip_pool"]).find(|name| has(&object, name));
        let refused = REFUSED.iter().find(|name| has(&object, name) || has(&options, name));
        self.refusal = refused
            .map(|name| format!("{name} is not supported"))
            .or_else(|| misplaced.map(|name| format!("{name} must be in the options")));
        let pool = options.remove("ip_pool").filter(is_set);
        self.pool = pool.map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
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
    fn a_part_that_decides_about_recipients_or_times_is_never_ignored() {
        for (value, expected) in [
            (r#"{"options": {"start_time": "now"},}"#, true),
            (r#"{"expires_at": "2030-01-31T08:00:00Z"}"#, true),
            (r#"{"options": {"start_time": "now"}, "metadata": {"expires_at": 1}}"#, false),
            (r#"{"campaign_id": "accounts""#, false),
            (r#"{"cc": [{"email": "a@b.example"}]}"#, true),
            (r#"{"bcc": ["a@b.example"],}"#, true),
            (r#"{"archive": ["a@b.example"]}"#, true),
            (r#"{"options": {"skip_suppression": true}}"#, true),
            (r#"{"options": {"transactional": true},}"#, true),
            (r#"{"ip_pool": "a"}"#, true),
            (r#"{"options": {"ip_pool": "a"}, "cc": []}"#, false),
        ] {
            assert_eq!(read(value).refusal.is_some(), expected, "{value}");
        }
    }

    #[test]
    fn the_usable_parts_apply_beside_one_that_is_ignored() {
        let large = format!(r#""metadata": {{"a": "{}"}}}}"#, "x".repeat(11_000));
        for (rest, reason) in [
            (r#""options": {"transactional": "yes"}}"#, "transactional has the wrong type"),
            (r#""metadata": 1}"#, "metadata has the wrong type"),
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
