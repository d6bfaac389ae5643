//! Directives of `<domain>` for retries, expiry and backoff mode.

use super::shorthand::{BOOLEAN, COUNT, DOMAIN, LIST, NAME, TIME, TIME_OR_NEVER, TIMES, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// Retry intervals, expiry, and the handling of particular replies.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("retry-after", DOMAIN, TIMES)
        .default("10m")
        .since("3.0")
        .example("retry-after 10m,10m,30m,1h")
        .doc(
            "How long the queue waits after a failed attempt. With a list (written without \
             spaces), each successive failure uses the next value, and the last value repeats. A \
             successful attempt restarts the list.",
        ),
    Directive::new("retry-recipients-after", DOMAIN, TIME)
        .default("10m")
        .example("retry-recipients-after 15m")
        .doc(
            "Minimum time before retrying a recipient that was deferred with a 4xx reply. The \
             message's other recipients are not delayed.",
        ),
    Directive::new("retry-after-dns-error", DOMAIN, TIME)
        .default("1m")
        .since("5.0r5")
        .example("retry-after-dns-error 1m")
        .doc("How long the queue waits after the domain's DNS records could not be looked up."),
    Directive::new("retry-after-greylisting", DOMAIN, TIMES)
        .default("3s,18s,36s,1m,90s,2m,150s,3m,4m,5m,6m,450s,9m,10m")
        .since("convoy 0.6")
        .example("retry-after-greylisting 1m,5m")
        .doc(
            "When to retry greylisted mail, counted from its first attempt. One message for each \
             server is retried at these times, and the others follow once it is accepted. Convoy \
             learns the server's delay, and then skips the times that are too early for it. As \
             long as retry-after begins with its default, the same applies to a 4xx reply whose \
             cause is unknown. A retry is never later than retry-after would make it. With an \
             empty string, only retry-after applies. The default is not used if \
             retry-recipients-after is set.",
        ),
    Directive::new("retry-after-throttling", DOMAIN, TIMES)
        .default("30s,1m,2m,5m")
        .since("convoy 0.6")
        .example("retry-after-throttling 1m,5m")
        .doc(
            "How long a recipient waits after its first, second and further attempts if the reply \
             was throttling and adaptive-shaping sets the pace. A retry is never later than \
             retry-after would make it. After the last value, in backoff mode, or with an empty \
             string, only retry-after applies. The default is not used if retry-recipients-after \
             is set.",
        ),
    Directive::new("retry-upon-new-mail", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("retry-upon-new-mail yes")
        .doc(
            "When new mail arrives for a queue that is waiting for retry-after because its \
             servers were unreachable, retry immediately. This does not happen within ten \
             seconds of the last failure, or in backoff mode.",
        ),
    Directive::new("bounce-after", DOMAIN, TIME)
        .default("4d12h")
        .since("3.0")
        .example("bounce-after 2d")
        .doc(
            "Age at which an undelivered message expires and is bounced, with the last error as \
             the reason. The age counts from the time the message was received. If a queue's \
             servers are unreachable, Convoy looks for expired messages at each retry. In a very \
             large queue these checks are less frequent: they are at least four minutes apart for \
             each million recipients in the queue.",
        ),
    Directive::new(
        "bounce-upon-no-mx",
        DOMAIN,
        &[Arg::required("BOOLEAN or TIME", Kind::BoolOrTime)],
    )
    .default("no")
    .example("bounce-upon-no-mx 1h")
    .doc(
        "What to do when the domain has no MX record. If set to yes, Convoy bounces the mail \
         without trying the domain's own address. If set to a time, Convoy tries that address \
         and, if it does not respond, bounces the messages that have been queued for at least \
         that long. If set to no, Convoy retries until bounce-after. Mail for a domain with a \
         null MX record always bounces immediately. The directive has no effect when smtp-hosts \
         is set, or on a domain that queue-to or relay-domain names.",
    ),
    Directive::new("bounce-upon-5xx-greeting", DOMAIN, BOOLEAN)
        .default("no")
        .example("bounce-upon-5xx-greeting yes")
        .doc(
            "Bounce the queue's due mail when every MX host that was tried greets with a 5xx \
             reply, no host is being skipped after a temporary failure, and no other connection of \
             the queue is working. If set to no, such a greeting counts as a temporary failure, as \
             it always does for a smart host.",
        ),
    Directive::new("bounce-upon-transfer-failure", DOMAIN, BOOLEAN)
        .default("no")
        .example("bounce-upon-transfer-failure no")
        .doc(
            "If the connection breaks while a message is being sent, bounce the message instead of \
             retrying it.",
        ),
    Directive::new("bounce-upon-pix-transfer-failure", DOMAIN, BOOLEAN)
        .default("no")
        .example("bounce-upon-pix-transfer-failure no")
        .doc(
            "Like bounce-upon-transfer-failure, but only for servers behind a PIX firewall, \
             which is recognised by ten or more asterisks in the greeting.",
        ),
    Directive::new("smtp-553-means-invalid-mailbox", DOMAIN, BOOLEAN)
        .default("yes")
        .example("smtp-553-means-invalid-mailbox yes")
        .doc(
            "Treat a 553 reply to RCPT that has no enhanced status code as a nonexistent mailbox, \
             status 5.1.1. If this directive is not set, a reply that names another cause, such \
             as the sender or relaying, does not get that status.",
        ),
    Directive::new("smtp-421-means-mx-unavailable", DOMAIN, BOOLEAN)
        .default("no")
        .example("smtp-421-means-mx-unavailable yes")
        .doc(
            "On a 421 reply, skip the host for all of the queue's mail for one retry interval. If \
             set to no, only the affected message goes to the next host. If the reply comes at the \
             start of a further message on a connection that has already delivered mail, or at \
             RCPT after some recipients were accepted, the same host continues to be used. That \
             also holds if the reply is about one message, mailbox, sender or recipient domain.",
        ),
    Directive::new("421-means-mx-unavailable", DOMAIN, BOOLEAN)
        .default("no")
        .alias_of("smtp-421-means-mx-unavailable")
        .since("3.0")
        .example("421-means-mx-unavailable yes")
        .doc("Old name of smtp-421-means-mx-unavailable."),
    Directive::new("replace-smtp-421-service-response", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("replace-smtp-421-service-response no")
        .doc(
            "Replace the server's text with \"service unavailable\" when a 421 reply is reported \
             to the sender. Accounting files keep the original text.",
        ),
    Directive::new("assume-delivery-upon-data-termination-timeout", DOMAIN, BOOLEAN)
        .default("no")
        .example("assume-delivery-upon-data-termination-timeout no")
        .doc(
            "Count a message as delivered when the server does not reply to the end of its data in \
             time. If set to no, Convoy retries the message later, and the recipient may receive \
             it twice.",
        ),
    Directive::new("notify-of-delay-every", DOMAIN, TIME_OR_NEVER)
        .default("4h")
        .example("notify-of-delay-every 4h")
        .doc(
            "Interval between delay DSNs to senders that requested them (NOTIFY=DELAY). Convoy \
             sends a delay DSN only after a failed delivery attempt, so the timing is approximate: \
             the DSN follows either the last attempt before the interval ends or the first attempt \
             after it has ended.",
        ),
    Directive::new("mx-connection-attempts", DOMAIN, COUNT)
        .default("10")
        .example("mx-connection-attempts 10")
        .doc(
            "Maximum number of addresses of the domain's hosts that are tried in one attempt. \
             The next attempt starts with the addresses that were not tried. 0 means no limit.",
        ),
    Directive::new("smtp-multiple-line-response-timeout", DOMAIN, TIME)
        .default("5m")
        .example("smtp-multiple-line-response-timeout 5m")
        .doc(
            "How long a server may take to send the remaining lines of a multi-line reply after \
             the first line. As with smtp-data-termination-timeout, a short timeout can cause \
             duplicate deliveries if it expires while the server is replying to the end of a \
             message.",
        ),
];

/// Backoff mode, rerouting, and disabled source addresses.
pub(super) const BACKOFF: &[Directive] = &[
    Directive::new("smtp-pattern-list", DOMAIN, NAME).example("smtp-pattern-list backoff").doc(
        "Name of the <smtp-pattern-list> section that is applied to the replies of the \
             domain's servers. If none of its lines matches, provider-rules applies.",
    ),
    Directive::new("backoff-retry-after", DOMAIN, TIMES)
        .default("1h")
        .example("backoff-retry-after 20m,1h")
        .doc("Replaces retry-after while the queue is in backoff mode."),
    Directive::new("backoff-notify", DOMAIN, LIST).example("backoff-notify ops@example.com").doc(
        "Addresses that are notified by email when the queue enters or leaves backoff mode. An \
         empty string clears an inherited list.",
    ),
    Directive::new("backoff-to-normal-after", DOMAIN, TIME_OR_NEVER)
        .default("1h")
        .example("backoff-to-normal-after 2h")
        .doc("Return to normal mode after this time in backoff mode."),
    Directive::new("backoff-to-normal-after-delivery", DOMAIN, BOOLEAN)
        .default("no")
        .example("backoff-to-normal-after-delivery yes")
        .doc("Return to normal mode after the first message that was delivered in backoff mode."),
    Directive::new("backoff-upon-all-sources-disabled", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("backoff-upon-all-sources-disabled no")
        .doc("Enter backoff mode when all source addresses of the queue are disabled."),
    Directive::new("backoff-reroute-to-virtual-mta", DOMAIN, WORD)
        .example("backoff-reroute-to-virtual-mta last-resort")
        .doc(
            "Virtual MTA or pool to which the queue's mail is moved while the queue is in backoff \
              mode. An empty string clears an inherited name.",
        ),
    Directive::new("reroute-to-virtual-mta", DOMAIN, WORD)
        .example("reroute-to-virtual-mta other")
        .doc(
            "Virtual MTA or pool to which mail for the domain is always moved. An empty string \
              clears an inherited name.",
        ),
    Directive::new("disabled-source-ip-notify", DOMAIN, LIST)
        .since("5.0")
        .example("disabled-source-ip-notify ops@example.com")
        .doc(
            "Addresses that are notified by email when a source address of the queue is disabled \
             or enabled again.",
        ),
    Directive::new("reenable-source-ip-after", DOMAIN, TIME_OR_NEVER)
        .default("30m")
        .since("5.0")
        .example("reenable-source-ip-after 4h")
        .doc(
            "Enable a source address again this long after a reply disabled it. With \"never\", \
             an address that the built-in rules have disabled still returns after 30 minutes.",
        ),
];
