//! Directives that assign mail to tenants, and that restrict where it goes.

use super::shorthand::{BOOLEAN, GLOBAL, NAME, SOURCE};
use crate::schema::directive::Directive;

/// The tenant of a source's mail, and the hosts that tenants may reach.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("default-tenant", SOURCE, NAME)
        .since("convoy 0.2")
        .example("default-tenant acme")
        .doc(
            "The tenant of mail from this source, unless the client's user or API key has a tenant \
             of its own. The tenant's limits apply to the mail. While the tenant does not exist \
             (see mtactl tenant create), the mail is rejected with 451.",
        ),
    Directive::new("restrict-tenant-delivery", GLOBAL, BOOLEAN)
        .default("yes")
        .since("convoy 0.4")
        .example("restrict-tenant-delivery no")
        .doc(
            "Defer a tenant's mail with 4.7.1 if an MX record or an address literal leads to an \
             address that is not public, such as a loopback, private or link-local one. This \
             includes its DSNs and copies. The hosts of smtp-hosts, queue-to and relay-domain stay \
             allowed. Other mail shares the queue, so the node still connects to such a host, but \
             starts no transaction and tries no other MX host for the tenant's mail.",
        ),
    Directive::new("tenant-domain-verification", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.5")
        .example("tenant-domain-verification yes")
        .doc(
            "Let a tenant's API key with the scope dkim add a sender domain, by a TXT record that \
             is specific to the tenant and the domain. The domains of other tenants, of the \
             operator's DKIM keys and of return paths are refused.",
        ),
];
