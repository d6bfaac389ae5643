//! Reporting to SparkPost Signals, and the former Goodmail imprinter.

use super::shorthand::{
    BOOLEAN, GOODMAIL, IMPRINTER, NO_SIGNALS, PRIVACY, SIGNALS, SIGNALS_FILTER, SIZE, TEXT, WORD,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Lines of `<signals>` and `<signals-filter>`.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("api-key", SIGNALS, WORD)
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("api-key 0123456789abcdef")
        .doc("Was the key of the SparkPost account."),
    Directive::new("upload-url", SIGNALS, WORD)
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("upload-url https://api.sparkpost.com/api/v1/ingest/events")
        .doc("Was where events are uploaded."),
    Directive::new("engagement-tracking", SIGNALS, BOOLEAN)
        .default("no")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("engagement-tracking no")
        .doc("Was the promise to report opens and clicks, too."),
    Directive::new("custom-message-id-header", SIGNALS, WORD)
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("custom-message-id-header X-Message-Id")
        .doc("Was the header that identifies a message in the events."),
    Directive::new("process-x-sp-subaccount-id", SIGNALS, BOOLEAN)
        .default("no")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("process-x-sp-subaccount-id no")
        .doc(
            "Was the choice to let a message name its subaccount by an x-sp-subaccount-id header.",
        ),
    Directive::new("retain-x-sp-subaccount-id", SIGNALS, BOOLEAN)
        .default("no")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("retain-x-sp-subaccount-id no")
        .doc("Was the choice to keep that header in the message that is sent."),
    Directive::new("log-verbose", SIGNALS, BOOLEAN)
        .default("no")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("log-verbose no")
        .doc("Was the choice to log more about the uploads."),
    Directive::new("min-free-space", SIGNALS, SIZE)
        .default("20M")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("min-free-space 20M")
        .doc("Was the free space below which events were not kept for later upload."),
    Directive::new("privacy-policy", SIGNALS, PRIVACY)
        .default("retain")
        .moot(NO_SIGNALS)
        .since("5.0")
        .example("privacy-policy retain")
        .doc("Was how recipients are hidden in events."),
    Directive::new(
        "sender-or-from",
        SIGNALS_FILTER,
        &[Arg::required("DOMAIN WHETHER", Kind::Special)],
    )
    .moot(NO_SIGNALS)
    .repeated()
    .since("5.0")
    .example("sender-or-from news.example.com disable-signals")
    .doc("Was which messages are reported, by the domain of their Sender or From header."),
];

/// Lines of `<gm-imprinter>`.
pub(super) const GOODMAIL_LINES: &[Directive] = &[
    Directive::new("imprinter-password", IMPRINTER, TEXT)
        .since("3.0")
        .moot(GOODMAIL)
        .example("imprinter-password s3cret")
        .doc("Was the password of the imprinter."),
    Directive::new("default-token-class", IMPRINTER, TEXT)
        .since("3.0")
        .moot(GOODMAIL)
        .example("default-token-class 1")
        .doc("Was the class of tokens put into messages that asked for none."),
];
