//! Gives each recipient the priority that `*priority` or the source's `<pattern-list>` sets.

use convoy_config::model::pattern_list::PatternListInput;
use convoy_message::headers::Headers;
use convoy_message::priority::Given;
use convoy_message::{Envelope, Recipient};
use convoy_smtp::server::Incoming;

use super::matched_text;
use super::reception::Reception;

impl Reception<'_> {
    /// Sets the priorities in `envelope`. Patterns match its recipients, so aliases are expanded.
    pub(super) fn prioritise(
        &self,
        incoming: &Incoming,
        headers: &Headers<'_>,
        envelope: &mut Envelope,
    ) {
        let lists = &self.config.pattern_lists;
        if let Some(level) = incoming.choices.priority {
            let given = if envelope.tenant.is_some() {
                Given::ByClient(level)
            } else {
                Given::ByOperator(level)
            };
            let own = envelope.recipients.iter_mut().filter(|it| !it.is_archive);
            own.for_each(|recipient| recipient.priority = Some(given));
        } else if let Some(list) = &incoming.settings.pattern_list
            && lists.has_priorities()
        {
            let address = |recipient: &Recipient| recipient.address.to_string();
            let recipients: Vec<String> = envelope.recipients.iter().map(address).collect();
            let sender =
                incoming.choices.sender.as_ref().unwrap_or(&incoming.mail.path).to_string();
            let header = |name: &str| matched_text(headers, name);
            let message =
                PatternListInput { sender: &sender, recipients: &recipients, header: &header };
            let priorities = lists.priorities(list, &message);
            for (recipient, priority) in envelope.recipients.iter_mut().zip(priorities) {
                recipient.priority = priority.map(Given::ByOperator);
            }
        }
    }
}
