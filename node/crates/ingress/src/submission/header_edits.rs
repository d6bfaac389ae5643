//! Decides which header fields a message loses on receipt, and which fields replace them.

use convoy_config::settings::{AddDate, DeliveryType, SourceSettings};
use convoy_message::headers::Headers;
use convoy_message::{Envelope, Recipient, RecordType, hops};
use convoy_smtp::server::Incoming;

use super::header_options::has_value;
use super::reception::{Reception, SubmitChannel};
use crate::filter::Amendments;

/// The names of the header fields to remove from the message.
pub(super) fn dropped_fields(settings: &SourceSettings) -> Vec<&str> {
    let mut names: Vec<&str> = settings.remove_headers.iter().map(String::as_str).collect();
    if settings.process_x_virtual_mta && !settings.retain_x_virtual_mta {
        names.push("x-virtual-mta");
    }
    if settings.process_x_job && !settings.retain_x_job {
        names.push("x-job");
    }
    if settings.process_x_envid {
        names.push("x-envid");
    }
    if settings.process_x_schedule && !settings.retain_x_schedule {
        names.push("x-schedule");
    }
    if settings.process_x_dkim_options && !settings.retain_x_dkim_options {
        names.push("x-dkim-options");
    }
    if !settings.retain_x_dkim_key {
        names.push("x-dkim-key");
    }
    if settings.add_date_header == AddDate::Override {
        names.push("date");
    }
    names
}

/// The first value of the field `name` that is neither empty nor removed.
fn usable(name: &str, headers: &Headers<'_>, dropped: &[&str]) -> Option<String> {
    let is_kept = !dropped.iter().any(|other| other.eq_ignore_ascii_case(name));
    headers.all(name).find(|value| is_kept && has_value(value))
}

pub(super) fn adds_date(settings: &SourceSettings, headers: &Headers<'_>) -> bool {
    settings.add_date_header != AddDate::No
        && usable("date", headers, &dropped_fields(settings)).is_none()
}

/// Leaves a message with one field called `name`. Unless it has exactly one, which is usable, all
/// are dropped, and the result is a field with the first usable value or else with `own`.
pub(super) fn complete<'a>(
    name: &'a str,
    own: impl FnOnce() -> Option<String>,
    headers: &Headers<'_>,
    dropped: &mut Vec<&'a str>,
) -> String {
    let given = usable(name, headers, dropped);
    if given.is_some() && headers.count(name) == 1 {
        return String::new();
    }
    dropped.push(name);
    given.or_else(own).map(|value| format!("{name}: {value}\r\n")).unwrap_or_default()
}

/// Applies the content filters' changes, and counts the `Received` fields that they remove.
pub(super) fn amend(section: Vec<u8>, changes: &Amendments, source: &SourceSettings) -> Vec<u8> {
    let listed = |section: &[u8]| Headers::parse(section).count("received");
    let (before, edited) = (listed(&section), changes.edit(section));
    let field = hops::field(before.saturating_sub(listed(&edited)), &source.remove_headers);
    [field.as_bytes(), &edited].concat()
}

impl Reception<'_> {
    /// Removes the control fields that the source does not process, unless something may use them:
    /// a smart host or a program, an accounting file, or a signature.
    pub(super) fn without_unprocessed(
        &self,
        section: Vec<u8>,
        source: &SourceSettings,
        envelope: &Envelope,
    ) -> Vec<u8> {
        let headers = Headers::parse(&section);
        let is_used = |name: &str| {
            let recorded =
                RecordType::ALL.iter().flat_map(|it| self.config.accounting_headers(*it));
            recorded.chain(&source.jobid_header).any(|it| it.eq_ignore_ascii_case(name))
                || headers.all("dkim-signature").any(|it| it.to_ascii_lowercase().contains(name))
        };
        let fields = [
            ("x-virtual-mta", source.retain_x_virtual_mta),
            ("x-job", source.retain_x_job),
            ("x-envid", false),
        ];
        let unused = fields.into_iter().filter(|(name, is_retained)| {
            !is_retained && headers.count(name) > 0 && !is_used(name)
        });
        let unused: Vec<_> = unused.map(|(name, _)| name).collect();
        let is_relayed = |it: &Recipient| {
            let settings = self.config.queue(&it.queue.domain, &it.queue.vmta);
            !settings.smtp_hosts.is_empty()
                || !matches!(settings.delivery_type, DeliveryType::Smtp | DeliveryType::Aside)
        };
        if unused.is_empty() || envelope.recipients.iter().any(is_relayed) {
            return section;
        }
        [&headers.without(&unused), &section[headers.section().len()..]].concat()
    }

    /// The field for the hops whose `Received` fields the source removes or omits. An omission
    /// alone counts only if the message may be in a loop in which no server adds such a field.
    pub(super) fn hop_count(&self, incoming: &Incoming, headers: &Headers<'_>) -> String {
        let removed = &incoming.settings.remove_headers;
        let removes = removed.iter().any(|name| name.eq_ignore_ascii_case("received"));
        let omits = !incoming.settings.add_received_header
            && (removes || headers.count(hops::FIELD) > 0 || self.is_from_itself(incoming));
        let hops = if removes { headers.count("received") } else { 0 };
        hops::field(hops + usize::from(omits), removed)
    }

    /// Whether the client has greeted with a name that this node uses for its own deliveries.
    fn is_from_itself(&self, incoming: &Incoming) -> bool {
        self.channel == SubmitChannel::Smtp && self.config.greets_as(&incoming.greeting.name)
    }
}
