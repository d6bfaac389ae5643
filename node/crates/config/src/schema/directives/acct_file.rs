//! Directives of `<acct-file>`: accounting output to files and programs.

use super::shorthand::{
    ACCT_FILE, BOOLEAN, DIRECTORY, FILE, LIST, PRIVACY, SIZE, TEXT, TIME, TIME_OR_NEVER, WORD,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Record selection, format and file rotation.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("records", ACCT_FILE, &[Arg::required("TYPES", Kind::RecordTypes)])
        .default("d,b")
        .since("3.0")
        .example("records d,b,t")
        .doc(
            "Record types that are written to this file, by short or long name: d delivery, b \
             bounce, t transient, tq transient-queue, r receipt, rb remote-bounce, rs \
             remote-status, f feedback-loop. If the directive is repeated, all its types are \
             written. Without it, rb is added if there is a bounce processor, and f if there is a \
             feedback loop processor.",
        ),
    Directive::new("record-fields", ACCT_FILE, &[Arg::required("TYPE FIELDS", Kind::RecordFields)])
        .repeated()
        .since("3.0")
        .example("record-fields d timeLogged,orig,rcpt,header_X-Campaign,!jobId")
        .doc(
            "Columns for one record type, in the order given. An entry is a field name, an \
             asterisk for the standard set, a name preceded by an exclamation mark to omit that \
             field, header_NAME for a message header, or arf_NAME for a field of an FBL complaint \
             report. The column \"type\" always comes first. A record type without this directive \
             uses the standard set.",
        ),
    Directive::new("move-to", ACCT_FILE, DIRECTORY).example("move-to /var/log/convoy/done").doc(
        "Directory to which finished files are moved. The directory must be on the same file \
             system as the accounting file. If this directive is not set, finished files stay in \
             place until delete-after removes them.",
    ),
    Directive::new("move-interval", ACCT_FILE, TIME).default("1d").example("move-interval 5m").doc(
        "Finish the current file and start a new one at this interval. Has an effect only \
         together with move-to.",
    ),
    Directive::new("max-size", ACCT_FILE, SIZE).default("250M").example("max-size 100M").doc(
        "Finish the current file and start a new one when it would exceed this size, whether or \
         not move-to is set. The minimum is 1M. For webhooks the default is 5M and the allowed \
         range is 50K to 10M.",
    ),
    Directive::new("delete-after", ACCT_FILE, TIME_OR_NEVER)
        .default("8d")
        .example("delete-after 60d")
        .doc(
            "Delete finished files when they reach this age, counted in whole days. This directive \
             has an effect only if move-to is not set. Webhook batches that have not been \
             posted are deleted by age only if this directive is written.",
        ),
    Directive::new("sync", ACCT_FILE, BOOLEAN).default("no").example("sync no").doc(
        "Flush the file to disk regularly. Convoy loses no records with either setting, because \
         records are kept in the replicated store until their file is durable.",
    ),
    Directive::new("world-readable", ACCT_FILE, BOOLEAN)
        .default("no")
        .example("world-readable no")
        .doc("Create accounting files that every user on the host can read."),
    Directive::new("iso-times", ACCT_FILE, BOOLEAN).default("yes").example("iso-times yes").doc(
        "Write timestamps as date, time and UTC offset, like 2024-05-31 14:02:11+0200. If set \
             to no, Convoy writes timestamps as seconds since 1970.",
    ),
    Directive::new("user-string", ACCT_FILE, TEXT)
        .example("user-string node-7")
        .doc("Value of the field userString in each record of this file."),
    Directive::new(
        "map-header-to-field",
        ACCT_FILE,
        &[
            Arg::required("TYPE", Kind::Word),
            Arg::required("header_NAME", Kind::Word),
            Arg::required("FIELD", Kind::Word),
        ],
    )
    .repeated()
    .example("map-header-to-field d header_X-Campaign jobId")
    .doc(
        "For one record type, copy the value of a message header into a field, if the message \
         has that header. Multiple mappings are applied in the order given. Not available for tq \
         records, which do not belong to a message.",
    ),
    Directive::new("queue-filter", ACCT_FILE, LIST).example("queue-filter !*/test,*/*").doc(
        "Selects, by their queue, the records of types \"d\", \"b\", \"t\" and \"tq\" that \
             are written to this file. Each pattern has the form DOMAIN/VMTA, in which asterisks \
             are wildcards, or [*.]DOMAIN/VMTA. A pattern without the /VMTA part refers to the \
             virtual MTA {default}. Patterns are tried in order, and the first match decides: the \
             record is written unless that pattern begins with an exclamation mark. A record that \
             matches no pattern is omitted, so a list that has only exclusions omits every \
             record.",
    ),
    Directive::new("write-timeout", ACCT_FILE, TIME).default("1m").example("write-timeout 1m").doc(
        "How long a program that receives records through a pipe may take to read them. If \
             the program takes longer, Convoy restarts it and passes them again.",
    ),
    Directive::new("retry-interval", ACCT_FILE, TIME)
        .default("5m")
        .example("retry-interval 5m")
        .doc(
            "The maximum delay before a pipe program that failed is restarted; values above 15 \
             seconds count as 15 seconds. For a webhook, this directive sets the \
             maximum delay between retries of a failed request.",
        ),
    Directive::new("privacy-policy", ACCT_FILE, PRIVACY)
        .default("retain")
        .since("5.0")
        .example("privacy-policy retain")
        .doc(
            "How the local part of recipient addresses is hidden. The policy \"retain\" leaves the \
             local part unchanged, and \"redact\" replaces it with a fixed text. The policies \
             \"siphash\", \"siphash-hexkey\", \"hmac-sha256\" and \"hmac-sha256-hexkey\" take a \
             key as an argument and replace the local part with a hash. The policy applies to all \
             columns, including diagnostics and VERP return paths.",
        ),
    Directive::new("escape-formulas", ACCT_FILE, BOOLEAN)
        .since("convoy 0.2")
        .example("escape-formulas yes")
        .doc(
            "Put an apostrophe before a CSV cell that a spreadsheet would evaluate as a formula, \
             and remove control characters from all cells. Numbers, telephone numbers and \
             ordinary mail addresses are not changed. The default is yes for files, and no for \
             pipes and webhooks.",
        ),
    Directive::new("event-stream", ACCT_FILE, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("event-stream yes")
        .doc(
            "Keep this section's records in the replicated event stream, which mtactl events \
             reads, instead of writing a file. The section then has all record types by default. \
             max-size limits the size of the whole stream, and delete-after the age of its \
             records. Only one section can have this directive.",
        ),
    Directive::new("count-moved-records", ACCT_FILE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("count-moved-records no")
        .doc(
            "Log the number of records of each type in a file when it is moved to the move-to \
             directory.",
        ),
];

/// Webhooks: records posted over HTTP.
pub(super) const WEBHOOK: &[Directive] = &[
    Directive::new("http-webhook-url", ACCT_FILE, WORD)
        .since("5.0r5")
        .example("http-webhook-url https://events.example.com/mail")
        .doc(
            "Post the records to this URL in batches. Each file of this section is one batch and \
             is posted unchanged: as JSON lines if the configured file name ends in .json, \
             otherwise as CSV with a header line. The file is deleted when the server responds \
             with a status from 200 to 299. Until then, Convoy retries the request with increasing \
             delays. retry-interval sets the longest delay, and delete-after sets how long Convoy \
             keeps trying.",
        ),
    Directive::new("http-webhook-secret", ACCT_FILE, &[Arg::required("SECRET", Kind::Word)])
        .repeated()
        .since("convoy 0.2")
        .example("http-webhook-secret whsec_UmVwbGFjZSB0aGlzIGV4YW1wbGUga2V5")
        .doc(
            "Sign each request with this secret, as the Standard Webhooks specification defines. \
             The secret is whsec_ followed by 24 to 64 random bytes in base64. To rotate it, give \
             two secrets: each request then has both signatures. The secret is never logged or \
             shown.",
        ),
    Directive::new("http-webhook-extra-headers", ACCT_FILE, FILE)
        .since("5.0r5")
        .example("http-webhook-extra-headers /etc/convoy/webhook-headers")
        .doc(
            "File of additional HTTP headers for webhook requests, one \"Name: value\" per line. \
             These headers override the headers that Convoy would send, such as Content-Type. The \
             file is read for each request.",
        ),
    Directive::new("http-webhook-certificate", ACCT_FILE, FILE)
        .since("5.0r5")
        .example("http-webhook-certificate /etc/convoy/webhook.pem")
        .doc(
            "PEM file with the client certificate and its key, presented if the webhook's server \
             asks for one.",
        ),
    Directive::new("http-webhook-ca-file", ACCT_FILE, FILE)
        .since("5.0r5")
        .example("http-webhook-ca-file /etc/ssl/certs/ca-certificates.crt")
        .doc(
            "CA certificates used to verify the webhook's server. Without this directive, the \
             system's trusted CAs are used.",
        ),
    Directive::new("http-webhook-max-interval", ACCT_FILE, TIME)
        .default("5m")
        .since("5.0r5")
        .example("http-webhook-max-interval 5m")
        .doc(
            "Finish and post a batch when it reaches this age, unless it reaches max-size first. \
             The minimum is one second.",
        ),
    Directive::new(
        "http-webhook-transfer-encoding",
        ACCT_FILE,
        &[Arg::required("ENCODING", Kind::Choice(&["gzip"]))],
    )
    .since("5.0r5")
    .example("http-webhook-transfer-encoding gzip")
    .doc(
        "Compress webhook requests (Content-Encoding: gzip). Without this directive they are \
         sent uncompressed.",
    ),
    Directive::new("http-webhook-log-verbose", ACCT_FILE, BOOLEAN)
        .default("no")
        .since("5.0r5")
        .example("http-webhook-log-verbose no")
        .doc(
            "Log each webhook request that the server accepts. If set to yes, Convoy also logs the \
             body of the server's response rather than only its status.",
        ),
    Directive::new("http-webhook-connect-timeout", ACCT_FILE, TIME)
        .default("5s")
        .since("5.0r5")
        .example("http-webhook-connect-timeout 5s")
        .doc("How long to wait for a connection to one address of the webhook's server."),
    Directive::new("http-webhook-io-timeout", ACCT_FILE, TIME)
        .default("5s")
        .since("5.0r5")
        .example("http-webhook-io-timeout 5s")
        .doc(
            "How long to wait for the webhook's server while it reads the request, responds or \
             performs the TLS handshake. After a timeout the batch is sent again.",
        ),
];
