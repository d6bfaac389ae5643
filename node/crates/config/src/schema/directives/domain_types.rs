//! Directives of `<domain>` for delivery methods other than SMTP.

use super::shorthand::{BOOLEAN, DOMAIN, FILE, SPARKPOST, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// Directives for discarding mail and for delivery to files, programs, HTTP endpoints and
/// SparkPost.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("discard-as-bounce", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("discard-as-bounce yes")
        .doc(
            "With \"type discard\", count every recipient as bounced instead of delivered, and \
             write accounting records of type \"b\".",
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
        "How messages are written with \"type file\". The format \"newfile-plain\" writes each \
         message unchanged to a new file; \"newfile-pickup\" writes each message to a new file, \
         preceded by envelope lines in the format of pickup directories; and \"append-mbox\" \
         appends all messages to one mbox file.",
    ),
    Directive::new("file-destination", DOMAIN, &[Arg::required("DESTINATION", Kind::Rest)])
        .since("3.0")
        .example("file-destination /var/mail/filed/$user.mbox")
        .doc(
            "With \"type file\", this directive names the directory for new files, or the file to \
             append to. These message variables are expanded: $from, $to, $user (the recipient's \
             local part, up to any plus sign), $domain, $envid, $bodytype, and the time of \
             reception as $ctime, $timet, $rfctime and $isodate. Values are sanitised so that the \
             path cannot leave the directory.",
        ),
    Directive::new("command", DOMAIN, &[Arg::required("COMMAND", Kind::Rest)])
        .since("3.0")
        .example("command \"/usr/local/bin/receive --to $to $from\"")
        .doc(
            "With \"type pipe\", this directive gives the program to run for each recipient, and \
             its arguments. The program receives the message on standard input, with lines ending \
             in LF. It runs as the same user as mtad and without a shell: spaces separate words, \
             double quotes group them, and a backslash escapes a space, quote, dollar sign or \
             backslash. The variables listed under file-destination are expanded, and a variable's \
             value never splits a word in two. A message bounces if a value would make a word \
             begin with a dash, which the program could mistake for an option, or if a value has \
             \"..\" between slashes. Exit code 0 means delivered; the sysexits.h codes 64 to 70, \
             72, 73 and 76 to 78 bounce the recipient; any other code, or a signal, causes a later \
             retry. max-smtp-out limits the number of concurrent processes. A process that runs \
             longer than smtp-data-termination-timeout is killed together with its child \
             processes.",
        ),
    Directive::new("macro-variables-preserve-case", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("macro-variables-preserve-case no")
        .doc(
            "In the directives \"command\" and \"file-destination\", expand $to and $from with \
             their original letter case instead of in lower case.",
        ),
    Directive::new("http-delivery-url", DOMAIN, WORD)
        .since("5.0")
        .example("http-delivery-url https://hooks.example.com/mail")
        .doc(
            "With \"type http-delivery\", this directive gives the URL to which messages are \
             posted as JSON, one request per recipient. A status from 200 to 299 means delivered; \
             413 and 422 bounce the recipient; any other status, or no response, causes a later \
             retry. For an https URL, the server's certificate must be valid for its name and \
             issued by a CA that is in smtp-tls-ca-file or that the system trusts. The timeouts \
             are connect-timeout and smtp-data-termination-timeout.",
        ),
    Directive::new("http-delivery-extra-headers", DOMAIN, FILE)
        .since("5.0")
        .example("http-delivery-extra-headers /etc/convoy/http-headers")
        .doc(
            "With \"type http-delivery\", this directive names a file of additional HTTP headers, \
             one \"Name: value\" per line. These headers override the headers that Convoy would \
             send, such as Content-Type. The file is read for each request. A section whose URL \
             has another host does not inherit it.",
        ),
    Directive::new("add-x-msys-api-header", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SPARKPOST)
        .since("5.0")
        .example("add-x-msys-api-header yes")
        .doc(
            "In PowerMTA, this directive added the header that passes options to SparkPost, with \
             the job identifier as the campaign.",
        ),
    Directive::new("sparkpost-sandbox", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SPARKPOST)
        .since("5.0")
        .example("sparkpost-sandbox no")
        .doc("In PowerMTA, this directive selected SparkPost's sandbox."),
    Directive::new("sparkpost-ip-pool", DOMAIN, WORD)
        .moot(SPARKPOST)
        .since("5.0")
        .example("sparkpost-ip-pool marketing")
        .doc(
            "In PowerMTA, this directive selected the pool of IP addresses from which SparkPost \
             sends.",
        ),
];
