//! The names of the types of message events.

use crate::events::EventType;

impl EventType {
    /// The types that an event can have: those of messages, and then `Pause`.
    pub const ALL: [Self; 9] = [
        Self::Injection,
        Self::Delivery,
        Self::Delay,
        Self::Bounce,
        Self::OutOfBand,
        Self::SpamComplaint,
        Self::ListUnsubscribe,
        Self::PolicyRejection,
        Self::Pause,
    ];

    /// The types that the history has.
    pub const OF_MESSAGES: [Self; 8] = {
        let [of_messages @ .., _] = Self::ALL;
        of_messages
    };

    /// The name by which a user chooses the type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Injection => "injection",
            Self::Delivery => "delivery",
            Self::Delay => "delay",
            Self::Bounce => "bounce",
            Self::OutOfBand => "out_of_band",
            Self::SpamComplaint => "spam_complaint",
            Self::ListUnsubscribe => "list_unsubscribe",
            Self::PolicyRejection => "policy_rejection",
            Self::Pause => "pause",
        }
    }

    /// The type with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }
}
