//! What to write instead of the parameters of Postfix's `main.cf`.

const GUIDE: &str = "see \"Migrate from Postfix\" in the documentation";

/// Parameters, and what replaces them.
const EQUIVALENTS: &[(&str, &str)] = &[
    ("myhostname", "`host-name`"),
    ("myorigin append_at_myorigin", "`origin-domain`"),
    ("mydomain append_dot_mydomain", "`domain-suffix`"),
    ("mydestination", "`relay-domain` and `alias`, as Convoy has no mailboxes"),
    ("inet_interfaces inet_protocols", "`smtp-listener`"),
    (
        "mynetworks mynetworks_style smtpd_relay_restrictions",
        "`always-allow-relaying yes` and `require-auth no` in a <source> for each trusted network",
    ),
    ("relay_domains", "`relay-domain`, and `require-auth no` in the clients' <source>"),
    ("smtpd_sasl_auth_enable", "<smtp-user> sections, and `require-auth` in <source>"),
    ("smtpd_tls_cert_file smtpd_tls_chain_files", "`smtp-server-tls-certificate`"),
    ("smtpd_tls_key_file", "`smtp-server-tls-key`"),
    ("smtpd_tls_security_level smtpd_use_tls", "`allow-starttls` in <source>"),
    ("smtpd_tls_auth_only", "`require-starttls-before-auth` in <source>"),
    ("smtpd_recipient_limit", "`max-rcpt-per-message` in <source>"),
    ("message_size_limit", "`max-message-size` in <source>"),
    ("smtpd_milters non_smtpd_milters", "`milter` in <content-filter>, and `content-filters`"),
    ("header_checks", "`remove-header` in <source>, or a <content-filter>"),
    ("message_drop_headers", "`remove-bcc-headers yes`, and `remove-header` in <source>"),
    ("body_checks content_filter", "a <content-filter>"),
    ("always_bcc", "`bcc` in <source>"),
    ("alias_maps virtual_alias_maps recipient_canonical_maps", "`alias`"),
    ("sender_canonical_maps smtp_generic_maps", "`mail-from` and `from-domain` in <rewrite-list>"),
    ("canonical_maps", "a <rewrite-list> for senders, and `alias` for recipients"),
    ("relayhost", "`queue-to {relay}` in <domain *>, and `smtp-hosts` in <domain {relay}>"),
    ("transport_maps", "`queue-to` and `smtp-hosts` in <domain>"),
    ("smtp_sasl_auth_enable smtp_sasl_password_maps", "`auth-username` and `auth-password`"),
    (
        "smtp_sender_dependent_authentication sender_dependent_relayhost_maps",
        "a <virtual-mta> for each sender, which a <pattern-list> selects",
    ),
    ("smtp_bind_address smtp_bind_address6 smtp_helo_name", "`smtp-source-host`"),
    ("smtp_tls_security_level smtp_use_tls", "`use-starttls`, `require-starttls` or `use-dane`"),
    ("smtp_tls_cafile", "`smtp-tls-ca-file` in <domain>"),
    (
        "smtp_destination_concurrency_limit default_destination_concurrency_limit",
        "`max-smtp-out` in <domain>",
    ),
    ("smtp_destination_rate_delay default_destination_rate_delay", "`max-msg-rate` in <domain>"),
    ("minimal_backoff_time maximal_backoff_time", "`retry-after` and `retry-recipients-after`"),
    ("maximal_queue_lifetime bounce_queue_lifetime", "`bounce-after` in <domain>"),
    ("queue_directory", "`spool`"),
    ("maillog_file", "`log-file`"),
];

/// The help for a name that is no directive. `typo_help` names a similar directive.
pub(crate) fn help(name: &str, typo_help: Option<String>) -> Option<String> {
    let parameter = name.to_ascii_lowercase();
    let known = EQUIVALENTS.iter().find(|(names, _)| names.split(' ').any(|it| it == parameter));
    if let Some((_, instead)) = known {
        return Some(format!("this is a Postfix parameter: use {instead}; {GUIDE}"));
    }
    if !name.contains('_') {
        return typo_help;
    }
    Some(match typo_help {
        Some(help) => format!("{help} (for a Postfix parameter, {GUIDE})"),
        None => format!("if this is a Postfix parameter, {GUIDE}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::table;

    #[test]
    fn only_directives_that_exist_are_recommended() {
        for span in EQUIVALENTS.iter().flat_map(|(_, text)| text.split('`').skip(1).step_by(2)) {
            assert!(!table::named(span.split(' ').next().unwrap()).is_empty(), "{span}");
        }
    }
}
