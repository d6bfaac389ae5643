//! Top level: the web monitor.

use super::shorthand::{
    BOOLEAN, CIPHERS, COUNT, DH_BITS, FILE, GLOBAL, NO_DHE, OLD_TLS, PORT, STRONG_CIPHERS, SUITES,
    WORD,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Port, access, TLS and logging of the web monitor.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("http-mgmt-port", GLOBAL, PORT)
        .node_local()
        .default("8080")
        .since("3.0")
        .example("http-mgmt-port 8080")
        .doc(
            "Port of the web monitor; 0 switches it off. It is opened only when http-access or \
             http-api-key lets somebody read, and on loopback alone when nobody else may.",
        ),
    Directive::new(
        "http-access",
        GLOBAL,
        &[
            Arg::required("CIDR", Kind::Network),
            Arg::required(
                "LEVEL",
                Kind::Choice(&["none", "monitor", "monitor,deny-logs", "operator", "admin"]),
            ),
        ],
    )
    .repeated()
    .since("3.0")
    .example("http-access 127.0.0.1 monitor")
    .doc(
        "What clients of a network may do in the web monitor: nothing, read, or with operator and \
         admin also pause, resume, try and delete queues. The first line that fits a client \
         counts, and whoever none fits is refused. The monitor has no logs and edits no \
         configuration, so that monitor,deny-logs is as monitor, and admin as operator.",
    ),
    Directive::new("http-mgmt-source", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .repeated()
        .since("3.0")
        .example("http-mgmt-source 127.0.0.1/32")
        .doc(
            "Old way to let clients of a network read the web monitor. Lines of http-access and \
             no-http-mgmt-source come before it, wherever they stand.",
        ),
    Directive::new("no-http-mgmt-source", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .repeated()
        .since("3.0")
        .example("no-http-mgmt-source 10.0.0.0/8")
        .doc("Networks whose clients no line of http-mgmt-source lets read the web monitor."),
    Directive::new("http-api-key", GLOBAL, WORD)
        .repeated()
        .since("5.0")
        .example("http-api-key 0123456789abcdef0123456789abcdef")
        .doc(
            "A key of 32 to 128 letters, digits and underscores; a request with it in the \
             X-API-Key header may read the web monitor, and give it commands, from anywhere.",
        ),
    Directive::new("http-csrf-protection", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("http-csrf-protection yes")
        .doc(
            "Take commands in the web monitor only with the token that its pages have, or with an \
             http-api-key, so that no other web site can have a browser give one.",
        ),
    Directive::new("http-redirect-to-https", GLOBAL, BOOLEAN)
        .default("yes")
        .example("http-redirect-to-https no")
        .doc(
            "Send clients that come to the web monitor in clear to HTTPS, which the same port \
             serves with smtp-server-tls-certificate. Without a certificate there is no HTTPS, and \
             everybody is served in clear. Version 4.5 had it off by default.",
        ),
    Directive::new(
        "http-strict-transport-security-max-age",
        GLOBAL,
        &[Arg::required("SECONDS", Kind::Integer { min: 0, max: 4294967295 })],
    )
    .default("0")
    .since("5.0")
    .example("http-strict-transport-security-max-age 31536000")
    .doc("How many seconds browsers that came by HTTPS are told to come by it only."),
    Directive::new("http-tls-allow-sslv3", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-sslv3 no")
        .doc("Was the switch for SSL 3.0 in the web monitor; later guides refuse it."),
    Directive::new("http-tls-allow-tlsv1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-tlsv1 no")
        .doc("Was the switch for TLS 1.0 in the web monitor."),
    Directive::new("http-tls-allow-tlsv1.1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-tlsv1.1 no")
        .doc("Was the switch for TLS 1.1 in the web monitor."),
    Directive::new("http-tls-allow-tlsv1.2", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("http-tls-allow-tlsv1.2 yes")
        .doc("Allow TLS 1.2 in the web monitor."),
    Directive::new("http-tls-allow-tlsv1.3", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("http-tls-allow-tlsv1.3 yes")
        .doc("Allow TLS 1.3 in the web monitor."),
    Directive::new("http-tls-ciphers", GLOBAL, CIPHERS)
        .default(STRONG_CIPHERS)
        .since("5.0")
        .example("http-tls-ciphers HIGH:!ADH:@STRENGTH")
        .doc("OpenSSL cipher string for TLS 1.2 in the web monitor."),
    Directive::new("http-tls-tlsv1.3-ciphersuites", GLOBAL, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("http-tls-tlsv1.3-ciphersuites TLS_AES_256_GCM_SHA384")
        .doc("TLS 1.3 suites of the web monitor, separated by colons."),
    Directive::new("http-tls-dh-key-length", GLOBAL, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("http-tls-dh-key-length 2048")
        .doc("Was the length in bits of the Diffie-Hellman parameters in the web monitor."),
    Directive::new("http-tls-ca-file", GLOBAL, FILE)
        .overridable()
        .since("5.0")
        .example("http-tls-ca-file /etc/convoy/admins-ca.pem")
        .doc(
            "Certificate authorities by which certificates of the web monitor's clients are \
             verified. A client need not show one; if it does, and the certificate does not \
             verify, the connection is closed. What clients may do http-access says.",
        ),
    Directive::new("http-log-tls", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-tls no")
        .doc(
            "Log version and cipher of each TLS handshake of the web monitor, and why one failed.",
        ),
    Directive::new("http-log-data", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-data no")
        .doc(
            "Log what is posted to the web monitor and what it answers, 64 KiB of each at most. It \
             makes large logs.",
        ),
    Directive::new("http-log-requests", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-requests yes")
        .doc("Log who asks the web monitor for what, and the status of the answer."),
    Directive::new("http-default-max-items", GLOBAL, COUNT)
        .default("10")
        .since("5.0")
        .example("http-default-max-items 25")
        .doc(
            "How many rows tables of the web monitor have where a request does not say maxitems. \
             There are 1000 at most, which 0 stands for.",
        ),
    Directive::new(
        "http-default-sort-order",
        GLOBAL,
        &[Arg::required("ORDER", Kind::Choice(&["rcpt", "name", "size"]))],
    )
    .default("rcpt")
    .since("5.0")
    .example("http-default-sort-order rcpt")
    .doc(
        "By what tables of the web monitor are sorted where a request does not say sort: most \
         recipients first, by name, or most bytes first.",
    ),
];
