//! The JSON forms in which webhooks and the REST API give out message events.

mod failure;
mod listmonk;
mod native;
mod sparkpost;

use convoy_proto::events::{EventType, MessageEvent};
use rayon::prelude::*;
use serde_json::Value;

use self::native::convoy;
pub use self::native::time;

/// The fewest events that a thread renders at a time. One task posts all events of a webhook.
const MIN_PARALLEL_EVENTS: usize = 32;

/// A JSON form of message events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventFormat {
    /// One flat object, in which every key is always present.
    #[default]
    Convoy,
    /// The form of SparkPost's event webhooks.
    SparkPost,
    /// The form of listmonk's bounce API, which has only bounces and complaints.
    Listmonk,
}

impl EventFormat {
    /// All formats.
    pub const ALL: [Self; 3] = [Self::Convoy, Self::SparkPost, Self::Listmonk];

    /// The name by which a user chooses the format.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Convoy => "convoy",
            Self::SparkPost => "sparkpost",
            Self::Listmonk => "listmonk",
        }
    }

    /// The format with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The types of event that this format can have.
    #[must_use]
    pub const fn types(self) -> &'static [EventType] {
        match self {
            Self::Convoy => &EventType::ALL,
            Self::SparkPost => &EventType::OF_MESSAGES,
            Self::Listmonk => &listmonk::TYPES,
        }
    }

    /// Whether this format has a form for the event.
    #[must_use]
    pub fn includes(self, event: &MessageEvent) -> bool {
        self != Self::Listmonk || listmonk::kind(event).is_some()
    }

    /// Whether a request can have more than one event.
    #[must_use]
    pub const fn has_batches(self) -> bool {
        !matches!(self, Self::Listmonk)
    }

    /// One event in this format.
    #[must_use]
    pub fn value(self, event: &MessageEvent) -> Value {
        match self {
            Self::Convoy => convoy(event),
            Self::SparkPost => sparkpost::value(event),
            Self::Listmonk => listmonk::value(event),
        }
    }
}

/// The body of a webhook request: an array of the events. SparkPost's form of an empty batch has
/// one item without an event. listmonk's is the first event alone.
#[must_use]
pub fn render(format: EventFormat, events: &[MessageEvent]) -> Vec<u8> {
    if format == EventFormat::Listmonk {
        let body = events.first().map(|event| format.value(event).to_string());
        return body.unwrap_or_else(|| listmonk::TEST.to_owned()).into_bytes();
    }
    if events.is_empty() && format == EventFormat::SparkPost {
        return br#"[{"msys":{}}]"#.to_vec();
    }
    let events = events.par_iter().with_min_len(MIN_PARALLEL_EVENTS);
    let items: Vec<String> = events.map(|it| format.value(it).to_string()).collect();
    format!("[{}]", items.join(",")).into_bytes()
}

#[cfg(test)]
mod tests;
