//! `<domain>`: settings of delivery methods other than SMTP.

use super::shorthand::{BOOLEAN, DOMAIN, FILE, SPARKPOST, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// Discarding, files, programs, HTTP, SparkPost.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("discard-as-bounce", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("discard-as-bounce yes")
        .doc(
            "Under type discard, count every recipient as bounced instead of delivered: \
              accounting records are of type b.",
        ),
    Directive::new(
        "file-format",
        DOMAIN,
        &[Arg::required(
            "FORMAT",
            Kind::Choice(&["newfile-plain", "newfile-pickup", "append-mbox"]),
        )],
    )
    .default("newfile-plain")
    .since("3.0")
    .example("file-format append-mbox")
    .doc(
        "Under type file, how messages are written: each to a new file as it is, each to a \
              new file with its envelope in leading lines as pickup directories take it, or \
              appended to one mbox file.",
    ),
    Directive::new("file-destination", DOMAIN, &[Arg::required("DESTINATION", Kind::Rest)])
        .since("3.0")
        .example("file-destination /var/mail/filed/$user.mbox")
        .doc(
            "Under type file, the directory for new files or the file to append to. In it $from, \
              $to, $user (up to a plus sign), $domain, $envid, $bodytype, and the time of \
              reception as $ctime, $timet, $rfctime and $isodate are replaced by what they say of \
              the message; what would lead out of the directory is made harmless.",
        ),
    Directive::new("command", DOMAIN, &[Arg::required("COMMAND", Kind::Rest)])
        .since("3.0")
        .example("command \"/usr/local/bin/receive --to $to $from\"")
        .doc(
            "Under type pipe, the program that is started for each recipient with the message on \
              its standard input, lines ending in LF, and its arguments. It runs as the user of \
              mtad, without a shell: blanks separate words, double quotes keep them together, a \
              backslash takes the meaning from a blank, quote, dollar sign or backslash. The names \
              with a dollar sign that file-destination has are replaced within their word, \
              whatever they hold; a message bounces whose value would begin a word with a dash, \
              which the program could take for an option, or has .. between slashes. Exit code 0 \
              is delivery; 64 to 70, 72, 73 and 76 to 78 of sysexits.h bounce; all others, and \
              signals, try again later. As many run at a time as max-smtp-out allows. One that \
              takes longer than smtp-data-termination-timeout is killed with all that it started.",
        ),
    Directive::new("macro-variables-preserve-case", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("macro-variables-preserve-case no")
        .doc(
            "Insert $to and $from as written instead of in lower case, in command and \
              file-destination.",
        ),
    Directive::new("http-delivery-url", DOMAIN, WORD)
        .since("5.0")
        .example("http-delivery-url https://hooks.example.com/mail")
        .doc(
            "Under type http-delivery, the address to which messages are posted as JSON, one post \
              for each recipient. An answer from 200 to 299 is delivery, 413 and 422 bounce, and \
              all others, or none, try again later. The server of an https address must prove its \
              name by an authority of smtp-tls-ca-file, or of the system. connect-timeout and \
              smtp-data-termination-timeout say how long it is waited for.",
        ),
    Directive::new("http-delivery-extra-headers", DOMAIN, FILE)
        .since("5.0")
        .example("http-delivery-extra-headers /etc/convoy/http-headers")
        .doc(
            "Under type http-delivery, a file of further HTTP headers, one `Name: value` on each \
              line. They take the place of those that Convoy would send, like Content-Type. The \
              file is read for each post.",
        ),
    Directive::new("add-x-msys-api-header", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SPARKPOST)
        .since("5.0")
        .example("add-x-msys-api-header yes")
        .doc(
            "Was the choice to add the header by which SparkPost takes options, with the job \
              identifier as its campaign.",
        ),
    Directive::new("sparkpost-sandbox", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SPARKPOST)
        .since("5.0")
        .example("sparkpost-sandbox no")
        .doc("Was the choice to use SparkPost's sandbox."),
    Directive::new("sparkpost-ip-pool", DOMAIN, WORD)
        .moot(SPARKPOST)
        .since("5.0")
        .example("sparkpost-ip-pool marketing")
        .doc("Was the pool of addresses from which SparkPost sends."),
];
