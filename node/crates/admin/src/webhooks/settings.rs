//! Validates the settings of a webhook, and converts them from their stored form. Performs no I/O.

use convoy_presentation::event_formats::EventFormat;
use convoy_proto::events::EventType;
use convoy_proto::webhooks::{BasicAuth, Webhook};
use tonic::Status;

use crate::objects::names;
use crate::webhook_url::url;

/// The maximum length of a user name, and of a password.
const MAX_CREDENTIAL_BYTES: usize = 256;

/// Checks everything but the secrets, and the addresses that the URL leads to.
pub(crate) fn check(webhook: &Webhook) -> Result<(), Status> {
    names::check("webhook", &webhook.name)?;
    url(&webhook.url).map_err(Status::invalid_argument)?;
    if webhook.events.iter().any(|name| EventType::parse(name).is_none()) {
        let known = EventType::ALL.map(EventType::name).join(", ");
        return Err(Status::invalid_argument(format!("unknown event type; expected: {known}")));
    }
    if EventFormat::parse(&webhook.format).is_none() {
        let known = EventFormat::ALL.map(EventFormat::name).join(", ");
        return Err(Status::invalid_argument(format!("unknown format; expected: {known}")));
    }
    if !webhook.events.is_empty() && types(webhook).is_empty() {
        let text = format!("the format {} has none of these types of event", webhook.format);
        return Err(Status::invalid_argument(text));
    }
    Ok(())
}

/// The types of event that a webhook has chosen and that its format has.
pub(super) fn types(webhook: &Webhook) -> Vec<EventType> {
    let is_chosen = |kind: &EventType| {
        webhook.events.is_empty() || webhook.events.iter().any(|name| name == kind.name())
    };
    let format = EventFormat::parse(&webhook.format).unwrap_or_default();
    format.types().iter().copied().filter(is_chosen).collect()
}

/// Checks credentials as RFC 7617 requires.
pub(super) fn check_credentials(given: &BasicAuth) -> Result<(), Status> {
    let is_valid =
        |text: &str| text.len() <= MAX_CREDENTIAL_BYTES && !text.contains(char::is_control);
    let has_name = !given.username.is_empty() || given.password.is_empty();
    if has_name
        && is_valid(&given.username)
        && is_valid(&given.password)
        && !given.username.contains(':')
    {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "basic authentication needs a user name without a colon; it and the password have at most \
         {MAX_CREDENTIAL_BYTES} bytes each, and no control characters"
    )))
}

/// The names of event types in sorted order, each once.
pub(super) fn distinct(mut names: Vec<String>) -> Vec<String> {
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> Webhook {
        Webhook {
            name: "events".into(),
            url: "https://a.example/in?from=a@b".into(),
            events: vec!["bounce".into()],
            format: "sparkpost".into(),
            ..Webhook::default()
        }
    }

    #[test]
    fn each_invalid_setting_is_explained() {
        check(&valid()).unwrap();
        let with_url = |url: &str| Webhook { url: url.into(), ..valid() };
        for (webhook, expected) in [
            (Webhook { name: "a/b".into(), ..valid() }, "the name of the webhook"),
            (Webhook { events: vec!["open".into()], ..valid() }, "expected: injection, "),
            (Webhook { format: "xml".into(), ..valid() }, "expected: convoy, sparkpost"),
            (
                Webhook { format: "listmonk".into(), events: vec!["delay".into()], ..valid() },
                "has none of these types",
            ),
            (with_url("ftp://a.example/"), "is not a URL"),
            (with_url("https://a.example/\r\nHost: b"), "is not a URL"),
            (with_url("https://ann:secret@a.example/"), "set basic authentication"),
            (with_url("https://a.example/<x>"), "percent-encoded"),
            (with_url(&format!("https://a.example/{}", "x".repeat(2000))), "2000 bytes"),
        ] {
            let error = check(&webhook).unwrap_err();
            assert!(error.message().contains(expected), "{error}");
            assert!(!error.message().contains("secret"), "{error}");
        }
    }

    #[test]
    fn credentials_must_fit_into_a_header() {
        for (username, password, is_valid) in [
            ("ann", "a:b", true),
            ("", "", true),
            ("", "secret", false),
            ("a:b", "secret", false),
            ("ann", "a\nb", false),
        ] {
            let given = BasicAuth { username: username.into(), password: password.into() };
            assert_eq!(check_credentials(&given).is_ok(), is_valid, "{given:?}");
        }
    }
}
