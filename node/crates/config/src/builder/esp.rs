//! Builds the settings for an email service provider.

use std::ops::RangeInclusive;

use super::{Checked, Diagnostic, Diagnostics, Scope, Settings, merged, view};
use crate::model::esp::{Esp, is_feedback_id_char};

/// The lengths of a sender id that Gmail accepts.
const SENDER_ID_CHARS: RangeInclusive<usize> = 5..=15;

pub(super) fn esp(root: &Checked, global: &Settings, diagnostics: &mut Diagnostics) -> Esp {
    let own = view(Scope::Global, global);
    let feedback_sender_id = own.text("feedback-id");
    if let Some((setting, id)) = own.last("feedback-id").zip(feedback_sender_id.as_deref())
        && !is_sender_id(id)
    {
        let message = "a sender id has 5 to 15 letters, digits, dots, hyphens or underscores";
        diagnostics.push(Diagnostic::error(setting.at(0), message));
    }
    let sources = merged(root, Scope::Source);
    Esp {
        processes_msys_api: own.flag("process-x-msys-api"),
        operator_dkim_domain: own.text("operator-dkim-domain"),
        feedback_sender_id,
        dsn_for_suppressed: own.flag("dsn-for-suppressed"),
        restricts_tenant_delivery: own.flag("restrict-tenant-delivery"),
        tenants_add_domains: own.flag("tenant-domain-verification"),
        has_transactional_source: sources.iter().any(|(_, s)| !s.all("transactional").is_empty()),
    }
}

fn is_sender_id(text: &str) -> bool {
    SENDER_ID_CHARS.contains(&text.len()) && text.chars().all(is_feedback_id_char)
}
