//! Top-level directives with which the replicated suppression lists learn addresses.

use super::shorthand::{BOOLEAN, GLOBAL};
use crate::schema::directive::{Arg, Directive, Kind};

/// Learning from bounces and complaints, and one-click unsubscribe.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("suppress-hard-bounces", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("suppress-hard-bounces yes")
        .doc(
            "Add a recipient to the suppression list of the message's tenant, or to the global \
             list, if a bounce shows that the mailbox or domain does not exist or is closed. If \
             this directive is not set, only the mail of tenants adds entries. A tenant can \
             override it.",
        ),
    Directive::new("suppress-complaints", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("suppress-complaints yes")
        .doc(
            "Add a recipient to the suppression list of the message's tenant, or to the global \
             list, if a <feedback-loop-processor> receives a complaint about a message that this \
             cluster sent. If this directive is not set, only the mail of tenants adds entries. A \
             tenant can override it.",
        ),
    Directive::new("one-click-unsubscribe", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("one-click-unsubscribe no")
        .doc(
            "Add List-Unsubscribe and List-Unsubscribe-Post (RFC 8058) to each recipient's copy \
             of a message, unless the message is transactional, is a DSN or has its own https \
             link. The link joins a List-Unsubscribe that has only mailto or http links. A tenant \
             can override this directive. Requires unsubscribe-url.",
        ),
    Directive::new("unsubscribe-url", GLOBAL, &[Arg::required("URL", Kind::Word)])
        .since("convoy 0.2")
        .example("unsubscribe-url https://mail.example.com")
        .doc(
            "The public https URL at which recipients reach a <transmissions-api-listener> of \
             any node, of up to 200 characters. An unsubscribe link consists of this URL, \
             /unsubscribe/ and a token.",
        ),
];
