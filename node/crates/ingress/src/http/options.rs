//! The times of a SparkPost request, and its parts that Convoy does not implement. Such a part is
//! refused if it decides whether a recipient gets the mail, and otherwise gives a warning.

use convoy_base::clock::Timestamp;
use convoy_message::schedule::Timing;
use mail_parser::DateTime;

use super::request::Request;
use super::response::{ApiError, MAX_ERRORS};
use super::unknown_fields::Object;

/// Returns the warnings for a request, or the reason to refuse it.
pub(super) fn check_unsupported(request: &Request) -> Result<Vec<ApiError>, ApiError> {
    let Request { options, content, .. } = request;
    let is_set = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
    let refused = [
        ("options.skip_suppression", options.skip_suppression),
        ("options.sandbox", options.sandbox),
        ("content.template_id", is_set(&content.template_id)),
    ];
    if let Some((name, _)) = refused.iter().find(|(_, is_used)| *is_used) {
        return Err(ApiError::invalid(format!("{name} is not supported")));
    }
    let ignored = [
        ("options.open_tracking", options.open_tracking),
        ("options.initial_open", options.initial_open),
        ("options.click_tracking", options.click_tracking),
        ("options.inline_css", options.inline_css),
        ("content.amp_html", is_set(&content.amp_html)),
        ("content.use_draft_template", content.use_draft_template),
        ("description", is_set(&request.description)),
        ("tracking_domain", is_set(&request.tracking_domain)),
    ];
    let warning = |name| ApiError::ignored(format!("{name} is not supported and has no effect"));
    Ok(ignored.into_iter().filter(|(_, is_used)| *is_used).map(|(name, _)| warning(name)).collect())
}

/// The start time and the expiry of a request. A start time in the past needs no offset.
pub(super) fn timing(request: &Request, now: Timestamp) -> Result<Timing, ApiError> {
    let options = &request.options;
    let counts = |time: &&str| Timestamp::parse_rfc3339(time).is_some() || !has_come(time, now);
    let start = options.start_time.as_deref().filter(counts).unwrap_or_default();
    Timing::parse(start, options.expires_at.as_deref().unwrap_or_default(), now)
        .map_err(|why| ApiError::invalid(format!("options.{why}")))
}

fn has_come(start_time: &str, now: Timestamp) -> bool {
    let time = DateTime::parse_rfc3339(&start_time.replace(' ', "")).filter(DateTime::is_valid);
    let seconds = time.and_then(|time| u64::try_from(time.to_timestamp()).ok());
    seconds.is_some_and(|seconds| seconds <= now.as_secs())
}

/// One warning that names the first unknown fields of a request, if it has any.
pub(super) fn unknown_fields_warning(request: &Object<Request>) -> Option<ApiError> {
    let mut names = Vec::new();
    let mut add = |path: &str, ignored: &[String]| {
        for name in ignored.iter().map(|name| format!("{path}{name}")) {
            if names.len() < MAX_ERRORS && !names.contains(&name) {
                names.push(name);
            }
        }
    };
    let Request { options, content, recipients, .. } = &request.known;
    add("", &request.ignored);
    add("options.", &options.ignored);
    add("content.", &content.ignored);
    content.from.iter().for_each(|from| add("content.from.", &from.ignored));
    content.attachments.iter().for_each(|file| add("content.attachments[].", &file.ignored));
    content.inline_images.iter().for_each(|file| add("content.inline_images[].", &file.ignored));
    for recipient in recipients {
        add("recipients[].", &recipient.ignored);
        add("recipients[].address.", &recipient.address.ignored);
    }
    let warning = || format!("unknown fields have no effect: {}", names.join(", "));
    (!names.is_empty()).then(|| ApiError::ignored(warning()))
}
