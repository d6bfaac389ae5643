//! Takes from a request the metadata and tags for its events. What exceeds a limit is left out with
//! a warning, because metadata of any size can serve as values for templates.

use super::data::Data;
use super::json_values::Shallow;
use super::request::{Request, RequestRecipient};
use super::response::ApiError;
use super::unknown_fields::Object;
use crate::submission::annotation::{
    MAX_METADATA_BYTES, MAX_TAG_BYTES, MAX_TAGS, RecipientAnnotation, RequestAnnotations,
    metadata_text,
};

/// The annotations of a request that has only valid recipients, if it has any.
pub(super) fn of(request: &Request, warnings: &mut Vec<ApiError>) -> Option<RequestAnnotations> {
    if !request.has_metadata() && request.recipients.iter().all(|one| one.tags.is_empty()) {
        return None;
    }
    let (mut lacks_metadata, mut lacks_tags) = (false, false);
    let mut text = |data: Option<&Data>| {
        let json = data.map(|data| metadata_text(&data.to_json(MAX_METADATA_BYTES)?));
        lacks_metadata |= json == Some(None);
        json.flatten().unwrap_or_default()
    };
    let metadata = text(request.metadata.as_ref());
    let own = |one: &Object<RequestRecipient>| {
        let valid = one.tags.iter().filter_map(Shallow::as_text);
        let valid = valid.filter(|tag| tag.len() <= MAX_TAG_BYTES);
        let tags: Vec<String> = valid.take(MAX_TAGS).cloned().collect();
        lacks_tags |= tags.len() < one.tags.len();
        RecipientAnnotation { metadata: text(one.metadata.as_ref()), tags }
    };
    let recipients = request.recipients.iter().map(own).collect();
    if lacks_metadata {
        warnings.push(ApiError::ignored(format!(
            "metadata of more than {MAX_METADATA_BYTES} bytes is left out of events"
        )));
    }
    if lacks_tags {
        warnings.push(ApiError::ignored(format!(
            "recipients[].tags: events have only the first {MAX_TAGS} strings of at most \
             {MAX_TAG_BYTES} bytes"
        )));
    }
    Some(RequestAnnotations { metadata, recipients })
}
