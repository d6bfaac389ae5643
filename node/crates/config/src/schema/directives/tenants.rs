//! Directives that assign mail to tenants.

use super::shorthand::{NAME, SOURCE};
use crate::schema::directive::Directive;

/// The tenant of a source's mail.
pub(super) const TABLE: &[Directive] = &[Directive::new("default-tenant", SOURCE, NAME)
    .since("convoy 0.2")
    .example("default-tenant acme")
    .doc(
        "The tenant of mail from this source, unless the client's user or API key has a tenant of \
         its own. The tenant's limits apply to the mail. While the tenant does not exist (see \
         mtactl tenant create), the mail is rejected with 451.",
    )];
