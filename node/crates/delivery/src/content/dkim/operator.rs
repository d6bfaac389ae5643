//! The operator's signature on a tenant's mail (`operator-dkim-domain`). Its key and domain come
//! from the configuration alone.

use convoy_config::settings::{Identity, SignatureSettings};
use convoy_message::address::domain_key;
use convoy_message::headers::Headers;
use convoy_proto::objects::Tenant;
use convoy_proto::tenant_lists::is_closed;
use convoy_state::meta::directory::Directory;

use super::choice::SigningInput;
use super::failure::SigningFailure;
use crate::content::feedback_id;

/// The settings of the signature, or `None` if the message gets none.
pub(super) fn settings(input: &SigningInput) -> Option<SignatureSettings> {
    let esp = &input.config.esp;
    let domain = esp.operator_dkim_domain.clone().filter(|_| input.tenant.is_some())?;
    let mut settings = SignatureSettings {
        identity: Identity::Fixed { local: String::new(), domain },
        identity_fallback: None,
        ..input.settings.signatures[1].clone()
    };
    if esp.feedback_sender_id.is_some() {
        // A tenant could otherwise add a second field to a signed copy, and send that on.
        settings.closed_headers.push(feedback_id::FIELD.to_owned());
    }
    Some(settings)
}

/// Checks that the signature cannot make forged mail from the operator's own organization pass
/// DMARC. If the tenant has sender domains, ingress has already compared `From` with them.
pub(super) fn check_author(
    directory: &Directory,
    input: &SigningInput,
    headers: &Headers<'_>,
) -> Result<(), SigningFailure> {
    let tenant = input.tenant.as_deref().unwrap_or_default();
    let domain = input.config.esp.operator_dkim_domain.as_deref().unwrap_or_default();
    let is_checked =
        directory.get::<Tenant>(tenant).is_some_and(|it| is_closed(&it.value.sender_domains));
    if is_checked || !headers.all("from").any(|from| may_align(&from, domain)) {
        return Ok(());
    }
    Err(SigningFailure::OperatorAsAuthor(tenant.to_owned()))
}

/// Whether a receiver might find an address in `from` that is aligned with `domain`. Aligned
/// domains share their second-level label. Only that label is searched for, because receivers parse
/// malformed fields differently, and comments may stand between the labels of a domain.
fn may_align(from: &str, domain: &str) -> bool {
    let label = domain.rsplit('.').nth(1).unwrap_or(domain);
    let is_separator = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && !"-_".contains(c);
    let mut words = from.split_once('@').map_or("", |(_, rest)| rest).split(is_separator);
    words.any(|word| domain_key(word).split('.').any(|one| one == label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_the_operators_organization_may_align() {
        for (from, expected) in [
            ("x@esp.example", true),
            ("X <x@WWW.Esp.example>", true),
            ("x@a.example, y@esp.example", true),
            ("x@www(c) .esp (c).example", true),
            ("x@\u{ff45}sp.example", true),
            ("ESP <esp@a.example>", false),
            ("x@my-esp.example", false),
            ("", false),
        ] {
            assert_eq!(may_align(from, "dkim.esp.example"), expected, "{from}");
        }
    }
}
