//! Settings for an email service provider (ESP), which sends the mail of its customers.

/// The top-level directives for an ESP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Esp {
    /// `process-x-msys-api`.
    pub processes_msys_api: bool,
    /// `operator-dkim-domain`, in lower-case ASCII.
    pub operator_dkim_domain: Option<String>,
    /// `feedback-id`: the last part of the field, which identifies the operator.
    pub feedback_sender_id: Option<String>,
    /// `dsn-for-suppressed`.
    pub dsn_for_suppressed: bool,
    /// `restrict-tenant-delivery`.
    pub restricts_tenant_delivery: bool,
    /// `tenant-domain-verification`.
    pub tenants_add_domains: bool,
    /// Whether any `<source>` sets `transactional`.
    pub(crate) has_transactional_source: bool,
}

/// Whether a character may occur in an identifier of `Feedback-ID`.
#[must_use]
pub const fn is_feedback_id_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use crate::settings::{Config, SmtpUser, UserMethod};

    #[test]
    fn transactional_follows_the_precedence_of_sources() {
        let config = Config::from_text(
            "<source 10.0.0.0/8>\n transactional yes\n</source>\n\
             <source {auth}>\n always-allow-relaying yes\n</source>\n\
             <source resets>\n transactional yes\n</source>\n\
             <source news>\n transactional no\n</source>\n",
        )
        .unwrap();
        for (client, listener, user_source, expected) in [
            ("192.0.2.1", None, None, false),
            ("10.0.0.1", None, None, true),
            ("10.0.0.1", Some("news"), None, false),
            ("10.0.0.1", None, Some("{auth}"), true),
            ("192.0.2.1", Some("resets"), Some("{auth}"), true),
            ("192.0.2.1", Some("resets"), Some("news"), false),
            ("192.0.2.1", Some("news"), Some("resets"), true),
        ] {
            let user = user_source.map(|source: &str| SmtpUser {
                name: "ann".to_owned(),
                method: UserMethod::Password("secret".to_owned()),
                source: Some(source.to_owned()),
            });
            let client: IpAddr = client.parse().unwrap();
            let settings = config.source(client, listener, user.as_ref());
            let found = config.is_transactional_source(&settings, Some(client), listener);
            assert_eq!(found, expected, "{client} {listener:?} {user_source:?}");
        }
    }

    #[test]
    fn a_sender_id_must_fit_into_feedback_id() {
        let id = |text: &str| Config::from_text(&format!("feedback-id {text}\n"));
        assert_eq!(id("Esp-1").unwrap().esp.feedback_sender_id.as_deref(), Some("Esp-1"));
        for bad in ["esp", "a:b:esp", "sixteen-letters-"] {
            assert!(id(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_key_of_the_operators_signature_counts_as_used() {
        let is_unused = |text: &str| {
            let text = format!(
                "domain-key s1,esp.example,/k\n<domain *>\ndkim-sign no\n</domain>\n{text}"
            );
            let files = crate::source::MemoryFiles::default().with("config", text);
            let diagnostics = crate::load(std::path::Path::new("config"), &files).diagnostics;
            diagnostics.iter().any(|one| one.message.contains("no mail is signed with this key"))
        };
        assert!(is_unused("operator-dkim-domain other.example\n"));
        assert!(!is_unused("operator-dkim-domain esp.example\n"));
    }
}
