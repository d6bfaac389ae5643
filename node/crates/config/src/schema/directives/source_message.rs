//! Directives of `<source>` that control how a submitted message is processed before it is queued.

use super::shorthand::{BOOLEAN, COUNT, EMAIL, LIMIT, LIST, NAME, SIZE_LIMIT, SOURCE, WORD};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

/// Size limits, headers, selection of the virtual MTA and job, and DSNs.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("max-message-size", SOURCE, SIZE_LIMIT)
        .default("unlimited")
        .example("max-message-size 50M")
        .doc(
            "Maximum message size. It is advertised with the SIZE extension, and a larger message \
             is rejected with 552. If this directive is not set, the maximum is 50M for clients \
             that neither may relay nor log in. Regardless of this setting, a message cannot be \
             larger than max-bytes-in-flight, or than three quarters of max-bytes-in-flight for \
             clients without always-allow-relaying. If set to 0 or \"unlimited\", only that bound \
             applies. A number without a unit is in bytes. A message whose header exceeds 1M is \
             also rejected.",
        ),
    Directive::new("max-message-hops", SOURCE, COUNT)
        .default("100")
        .since("5.0")
        .example("max-message-hops 100")
        .doc(
            "Maximum number of Received headers in a message, including the removed ones that its \
             X-Hop-Count headers stand for. A message with more is assumed to be looping and is \
             rejected with 554.",
        ),
    Directive::new("max-rcpt-per-message", SOURCE, LIMIT)
        .default("0")
        .example("max-rcpt-per-message 1000")
        .doc(
            "Maximum number of recipients of one inbound message. Further recipients get a 452 \
             reply, so that the client sends them in another transaction. Convoy never accepts \
             more than 10,000 recipients for one message, so the values 0 and \"unlimited\" mean \
             10,000.",
        ),
    Directive::new("too-many-rcpts-fails-message", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("too-many-rcpts-fails-message no")
        .doc(
            "If a message has more recipients than max-rcpt-per-message, reject the whole \
             message at DATA instead of only the excess recipients.",
        ),
    Directive::new("default-virtual-mta", SOURCE, NAME)
        .since("3.0")
        .example("default-virtual-mta news")
        .doc(
            "Virtual MTA or pool for messages whose virtual MTA is not selected by an \
             x-virtual-mta header or a pattern list. If this directive is not set, such messages \
             go to the virtual MTA {default}. The special value \"by-smtp-source-ip\" selects the \
             virtual MTA whose source address is the local address on which the message was \
             received.",
        ),
    Directive::new("process-x-virtual-mta", SOURCE, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("process-x-virtual-mta yes")
        .doc(
            "Let a message select its virtual MTA or pool with an x-virtual-mta header, and \
             remove that header.",
        ),
    Directive::new("retain-x-virtual-mta", SOURCE, BOOLEAN)
        .default("no")
        .example("retain-x-virtual-mta no")
        .doc(
            "Keep the x-virtual-mta header in the message that is sent. Otherwise it is removed \
             even if it is not processed, unless the message goes to a smart host, a file or a \
             program, a signature covers the header, or an accounting file records it.",
        ),
    Directive::new("allow-empty-x-virtual-mta", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("allow-empty-x-virtual-mta no")
        .doc(
            "Treat an empty x-virtual-mta header as selecting the default virtual MTA. If set to \
             no, Convoy treats an empty header as naming an unknown virtual MTA.",
        ),
    Directive::new("add-x-virtual-mta-header", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("add-x-virtual-mta-header no")
        .doc(
            "Add an X-Virtual-MTA header with the name of the virtual MTA that delivers the \
             message, unless the message already has that header.",
        ),
    Directive::new("reject-invalid-virtual-mta", SOURCE, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("reject-invalid-virtual-mta yes")
        .doc(
            "Reject a message that names a virtual MTA which is not configured. If set to no, \
             Convoy accepts the message and assigns it to invalid-virtual-mta-fallback or, if that \
             directive is not set, to the default virtual MTA.",
        ),
    Directive::new("process-x-job", SOURCE, BOOLEAN)
        .default("no")
        .example("process-x-job yes")
        .doc(
            "Let a message set its job identifier, an accounting field, with an x-job header, \
             and remove that header.",
        ),
    Directive::new("retain-x-job", SOURCE, BOOLEAN).default("no").example("retain-x-job no").doc(
        "Keep the x-job header in the message that is sent. Otherwise it is removed even if \
             it is not processed, unless the message goes to a smart host, a file or a program, a \
             signature covers the header, or an accounting file records it.",
    ),
    Directive::new("jobid-header", SOURCE, WORD).example("jobid-header X-Campaign").doc(
        "Name of a header, other than x-job, whose value becomes the job identifier. An x-job \
             header takes precedence if process-x-job is on. The header named here stays in the \
             message.",
    ),
    Directive::new("jobid-prefix", SOURCE, WORD).since("5.0").example("jobid-prefix {auth}").doc(
        "Text that is prepended verbatim to the job identifier, except that {auth} is \
             replaced by the name of the authenticated user. A message without a job identifier \
             gets no prefix.",
    ),
    Directive::new("process-x-envid", SOURCE, BOOLEAN)
        .default("no")
        .example("process-x-envid yes")
        .doc(
            "Let a message set its envelope identifier with an x-envid header, and remove that \
             header. The identifier appears in DSNs and accounting records. A header that is not \
             processed is removed as retain-x-job describes.",
        ),
    Directive::new("process-x-schedule", SOURCE, BOOLEAN)
        .since("5.0")
        .example("process-x-schedule no")
        .doc(
            "Let a message specify with an x-schedule header the time windows in which it may be \
             sent, such as 2030-01-31 08:00:00/2030-01-31 17:30:00, in the node's local time. \
             Commas separate multiple windows. Recipients that are undelivered when the last \
             window ends are bounced, and bounce-after does not apply. The header is removed. The \
             default is yes for clients that may relay or have logged in, for HTTP and for pickup \
             files.",
        ),
    Directive::new("retain-x-schedule", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("retain-x-schedule no")
        .doc("Keep the x-schedule header in the message that is sent."),
    Directive::new("process-x-dkim-options", SOURCE, BOOLEAN)
        .default("no")
        .example("process-x-dkim-options no")
        .doc(
            "Let a message control its DKIM signature with an x-dkim-options header, which can set \
             the selector, domain, identity, query method and key list, as in \"s=s1; \
             d=example.com; i=news@example.com; q=dns/txt; key-list=customer-7\".",
        ),
    Directive::new("retain-x-dkim-options", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("retain-x-dkim-options no")
        .doc("Keep the x-dkim-options header in the message that is sent."),
    Directive::new("process-x-dkim-key", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("process-x-dkim-key no")
        .doc(
            "Sign a message with the private key in its x-dkim-key header, using the selector \
             and domain from its x-dkim-options header. The key is stored in the queue, on every \
             node, until the message is delivered.",
        ),
    Directive::new("retain-x-dkim-key", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("retain-x-dkim-key no")
        .doc(
            "Keep the x-dkim-key header, and thus the private key, in the message that is sent. \
             Otherwise the header is removed, with or without process-x-dkim-key.",
        ),
    Directive::new("pattern-list", SOURCE, NAME).example("pattern-list by-sender").doc(
        "Name of the <pattern-list> section that selects a message's virtual MTA, unless the \
             message names its virtual MTA itself. The list must be defined earlier in the file. \
             An empty string clears an inherited list.",
    ),
    Directive::new("rewrite-list", SOURCE, NAME).since("5.0").example("rewrite-list brand").doc(
        "Name of the <rewrite-list> section that is applied to these clients' messages when \
             they are accepted, so that the queue, all accounting records and DSNs use the new \
             sender. If the virtual MTA also has a rewrite-list, that list is applied to the \
             result at delivery. An empty string clears an inherited list.",
    ),
    Directive::new("add-received-header", SOURCE, BOOLEAN)
        .default("yes")
        .since("3.0")
        .example("add-received-header yes")
        .doc(
            "Prepend a Received header to each message. If set to no, a message that may be \
             looping gets an X-Hop-Count header instead, which names no host. Convoy cannot detect \
             a loop with another installation if no server in the loop adds a Received header.",
        ),
    Directive::new("hide-message-source", SOURCE, BOOLEAN)
        .default("no")
        .example("hide-message-source yes")
        .doc("Leave the client's name and address out of the Received header."),
    Directive::new("remove-header", SOURCE, LIST).example("remove-header X-Mailer,User-Agent").doc(
        "Headers to remove from these clients' messages. Names are case-insensitive, and all \
         occurrences are removed. An empty string clears an inherited list.",
    ),
    Directive::new("remove-received-headers", SOURCE, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("remove-received-headers no")
        .doc(
            "Remove the Received headers that a message arrives with. An X-Hop-Count header \
             keeps their number, so that max-message-hops still ends a mail loop.",
        ),
    Directive::new("remove-bcc-headers", &[Scope::Global, Scope::Source], BOOLEAN)
        .default("yes")
        .since("convoy 0.6")
        .example("remove-bcc-headers no")
        .doc(
            "Remove the Bcc and Resent-Bcc headers, which would show the blind recipients to all \
             others. At the top level, the directive applies to every way of submission, unless \
             a <source> sets it to no. It is independent of remove-header.",
        ),
    Directive::new(
        "add-date-header",
        SOURCE,
        &[Arg::required("VALUE", Kind::Choice(&["no", "yes", "override", "true", "false"]))],
    )
    .example("add-date-header yes")
    .doc(
        "Add a Date header to messages. If set to yes, Convoy adds the header if the message has \
         none, or if it is empty or removed by remove-header. If set to \"override\", Convoy \
         replaces any Date header. The default is yes for clients that may relay or have logged \
         in, for HTTP and for pickup files.",
    ),
    Directive::new(
        "date-header-time",
        SOURCE,
        &[Arg::required("WHEN", Kind::Choice(&["reception", "delivery"]))],
    )
    .default("reception")
    .example("date-header-time reception")
    .doc(
        "The time that is written in a Date header added by add-date-header. The value \
         \"reception\" selects the time at which the message was received, and \"delivery\" \
         selects the time of the attempt that delivers the message.",
    ),
    Directive::new("add-message-id-header", SOURCE, BOOLEAN)
        .example("add-message-id-header yes")
        .doc(
            "Add a Message-Id header if the message has none, or if it is empty or removed by \
             remove-header. The default is yes for clients that may relay or have logged in, for \
             HTTP and for pickup files.",
        ),
    Directive::new("bcc", SOURCE, EMAIL).since("5.0").example("bcc archive@example.com").doc(
        "Add this address as a recipient of each message, unless the address is already a \
             recipient of mail without a tenant. The copy belongs to no tenant. Convoy writes \
             accounting records for it as for any other recipient, but sends the sender no DSNs \
             about it. An empty string clears an inherited address.",
    ),
    Directive::new("verp-default", SOURCE, BOOLEAN).default("no").example("verp-default no").doc(
        "Use VERP: give each recipient its own return path, so that a bounce identifies the \
         recipient. For example, mail from news@example.com to ann@example.org gets the return \
         path news-ann=example.org@example.com. A message with several recipients is split into \
         one message for each.",
    ),
    Directive::new("suppress-local-dsn", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("suppress-local-dsn yes")
        .doc(
            "Send no failure, delay or success DSNs for these clients' messages. The outcome is \
             still written to accounting records.",
        ),
    Directive::new(
        "dsn-return-default",
        SOURCE,
        &[Arg::required("WHAT", Kind::Choice(&["headers", "full", "system"]))],
    )
    .default("system")
    .since("5.0")
    .example("dsn-return-default headers")
    .doc(
        "How much of the message a DSN returns when the client gave no RET parameter. The value \
         \"system\" selects Convoy's default, which is to return the headers.",
    ),
];
