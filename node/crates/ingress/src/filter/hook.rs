//! The JSON of an HTTP hook's request and response. The node supplies the HTTP client.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_base::id::MessageId;
use convoy_config::model::content_filter::Hook;
use convoy_message::Origin;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde_json::json;

use super::failure::{Failure, printable};
use super::header::{Field, HeaderEdit, checked_name};
use super::verdict::{Changes, FilterDecision, MAX_ANSWER_BYTES, Message};

/// An HTTP client.
pub trait HookClient: Send + Sync {
    /// Posts one request, without retries. The error describes why there is no response, and shows
    /// no secret.
    fn post<'a>(
        &'a self,
        hook: &'a Hook,
        id: MessageId,
        json: Vec<u8>,
    ) -> BoxFuture<'a, Result<HookResponse, String>>;
}

/// The response of a hook.
#[derive(Clone, Debug)]
pub struct HookResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body. Of one that exceeds [`MAX_ANSWER_BYTES`], one more byte than that is enough.
    pub body: Vec<u8>,
}

/// Builds the body of a request.
pub(super) fn request(message: &Message<'_>) -> Vec<u8> {
    let envelope = message.envelope;
    let (channel, client, helo, user): (_, Option<&IpAddr>, _, _) = match &envelope.origin {
        Origin::Smtp { client, helo, user, .. } => {
            ("smtp", Some(client), Some(helo), user.as_ref())
        }
        Origin::Api { client, .. } => ("api", Some(client), None, None),
        Origin::Pickup { .. } | Origin::Internal => ("pickup", None, None, None),
    };
    let recipients: Vec<_> = envelope.recipients.iter().map(|to| to.address.to_string()).collect();
    let mut json = json!({
        "id": envelope.id.to_string(),
        "node": message.host_name,
        "channel": channel,
        "client_address": client.map(ToString::to_string),
        "helo": helo,
        "user": user,
        "source": message.source,
        "tenant": envelope.tenant,
        "job_id": envelope.job,
        "env_id": envelope.envid,
        "vmta": message.vmta,
        "sender": envelope.sender.address().map(ToString::to_string).unwrap_or_default(),
        "recipients": recipients,
    })
    .to_string();
    // Base64 needs no escaping, so the message is encoded straight into the object.
    json.pop();
    json.push_str(r#","message":""#);
    json.reserve_exact((message.header.len() + message.body.len()) / 3 * 4 + 16);
    let mut head = [message.header, b"\r\n"].concat();
    // Base64 can be encoded in parts if all but the last have a multiple of three bytes.
    let missing = head.len().next_multiple_of(3) - head.len();
    let (start, rest) = message.body.split_at(missing.min(message.body.len()));
    head.extend_from_slice(start);
    STANDARD.encode_string(head, &mut json);
    STANDARD.encode_string(rest, &mut json);
    json.push_str(r#""}"#);
    json.into_bytes()
}

/// Unknown keys are errors, so that a misspelled one cannot be ignored unnoticed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answer {
    action: Action,
    reason: Option<String>,
    vmta: Option<String>,
    headers: Option<Vec<HeaderChange>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Accept,
    Hold,
    Defer,
    Reject,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
enum HeaderChange {
    Add { name: String, value: String },
    Set { name: String, value: String },
    Remove { name: String },
}

/// Reads the verdict from a response.
///
/// # Errors
///
/// Fails if the hook reports an error, or if its answer is not valid.
pub fn verdict(HookResponse { status, body }: &HookResponse) -> Result<FilterDecision, Failure> {
    match status {
        200..=299 => {}
        500..=599 => return Err(Failure::Unavailable(format!("HTTP status {status}"))),
        // A sender can provoke a status such as 413 or 429, which must not count as an outage.
        _ => return Err(Failure::Invalid(format!("HTTP status {status}"))),
    }
    if body.len() > MAX_ANSWER_BYTES {
        return Err(Failure::oversized(MAX_ANSWER_BYTES));
    }
    let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let Answer { action, reason, vmta, headers } = serde_json::from_slice(json)
        .map_err(|error| Failure::Invalid(printable(&error.to_string())))?;
    let reason = printable(&reason.unwrap_or_default());
    let changes = || changes(vmta, headers.unwrap_or_default());
    Ok(match action {
        Action::Accept => FilterDecision::Accept(changes()?),
        Action::Hold => FilterDecision::Hold(changes()?, reason),
        Action::Defer => FilterDecision::Defer(reason),
        Action::Reject => FilterDecision::Reject(reason),
    })
}

fn changes(vmta: Option<String>, headers: Vec<HeaderChange>) -> Result<Changes, Failure> {
    let append = |name: &str, value: &str| {
        Field::new(name.as_bytes(), format!(" {value}").as_bytes()).map(HeaderEdit::append)
    };
    let remove = |name: &str| checked_name(name.as_bytes()).map(HeaderEdit::RemoveAll);
    let mut changes = Changes { headers: Vec::new(), vmta };
    for change in headers {
        match change {
            HeaderChange::Add { name, value } => changes.edit(append(&name, &value)?)?,
            HeaderChange::Set { name, value } => {
                changes.edit(remove(&name)?)?;
                changes.edit(append(&name, &value)?)?;
            }
            HeaderChange::Remove { name } => changes.edit(remove(&name)?)?,
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_message::Envelope;
    use convoy_message::address::ReversePath;
    use serde_json::Value;

    use super::*;

    fn read(status: u16, json: &str) -> Result<FilterDecision, Failure> {
        verdict(&HookResponse { status, body: json.into() })
    }

    #[test]
    fn the_request_has_the_exact_message_whatever_its_length() {
        let envelope = Envelope::new(MessageId(1), Timestamp(0), ReversePath::Null, Vec::new());
        for header in ["", "A:\r\n", "A: b\r\n", "A: bc\r\n"].map(str::as_bytes) {
            for body in (0..6).map(|length| &b"\xff\0\"\\\r\n"[..length]) {
                let (envelope, source, vmta, host_name) = (&envelope, "\"}", "", "");
                let message = Message { envelope, header, body, source, vmta, host_name };
                let json: Value = serde_json::from_slice(&request(&message)).unwrap();
                let decoded = STANDARD.decode(json["message"].as_str().unwrap()).unwrap();
                assert_eq!(decoded, [header, b"\r\n", body].concat());
                assert_eq!(json["source"], source);
            }
        }
    }

    #[test]
    fn a_reason_becomes_one_printable_line() {
        let json = "\u{feff}{\"action\": \"reject\", \"reason\": \"a\\r\\n250 \\u001bb\"}\n";
        assert_eq!(read(200, json), Ok(FilterDecision::Reject("a  250 ?b".to_owned())));
    }

    #[test]
    fn only_a_server_error_counts_as_an_outage() {
        let accept = r#"{"action": "accept", "vmta": null, "headers": null}"#;
        assert_eq!(read(200, accept), Ok(FilterDecision::Accept(Changes::default())));
        assert!(matches!(read(503, accept), Err(Failure::Unavailable(_))));
        let changing = |change: &str| format!(r#"{{"action": "accept", "headers": [{change}]}}"#);
        for (status, json) in [
            (413, accept.to_owned()),
            (302, accept.to_owned()),
            (204, String::new()),
            (200, r#"{"action": "discard"}"#.to_owned()),
            (200, r#"{"action": "accept", "virtual_mta": "a"}"#.to_owned()),
            (200, accept.to_owned() + &" ".repeat(MAX_ANSWER_BYTES)),
            (200, changing(r#"{"op": "add", "name": "A", "value": "b\r\nBcc: c"}"#)),
            (200, changing(&[r#"{"op": "remove", "name": "A"}"#; 257].join(","))),
        ] {
            assert!(matches!(read(status, &json), Err(Failure::Invalid(_))), "{status} {json}");
        }
    }
}
