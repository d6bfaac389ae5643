//! Directives of `<transmissions-api>` and its listeners: mail submission over HTTP.

use super::shorthand::{
    API, API_LISTENER, BOOLEAN, CERTIFICATE, CIPHERS, DH_BITS, FILE, NO_DHE, OLD_TLS,
    STRONG_CIPHERS, SUITES, WORD,
};
use crate::schema::directive::Directive;

/// Keys and logging.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("api-key", API, WORD)
        .repeated()
        .since("5.0")
        .example("api-key 0123456789abcdef")
        .doc(
            "A key that is accepted in the Authorization header. A client with a valid key may \
             send to any domain. Keys from mtactl apikey with the scope send are accepted too.",
        ),
    Directive::new("log-requests", API, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-requests no")
        .doc("Log each request to the submission API and its response."),
    Directive::new("log-data", API, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-data no")
        .doc("Log the data that the submission API receives and sends."),
    Directive::new("log-tls", API, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-tls no")
        .doc("Log TLS handshakes of the submission API."),
];

/// TLS of a listener.
pub(super) const LISTENERS: &[Directive] = &[
    Directive::new("tls-certificate", API_LISTENER, CERTIFICATE)
        .since("5.0")
        .example("tls-certificate /etc/convoy/api.pem")
        .doc(
            "PEM file with the private key and certificate chain of this listener. The optional \
             second argument is the password of the key, which is needed only if the key is \
             encrypted. Without this directive or acme-host-name, the listener is not opened.",
        ),
    Directive::new("tls-ca-file", API_LISTENER, FILE)
        .since("5.0")
        .example("tls-ca-file /etc/convoy/client-ca.pem")
        .doc(
            "CA certificates used to verify client certificates. A client certificate is \
             optional, but if a client presents one that fails verification, the connection is \
             closed.",
        ),
    Directive::new("tls-trusted-certificate", API_LISTENER, FILE)
        .alias_of("tls-ca-file")
        .since("5.0")
        .example("tls-trusted-certificate /etc/convoy/partner.pem")
        .doc(
            "Convoy treats this directive as another name for tls-ca-file. The file may contain \
             the client certificates themselves as well as CA certificates. PowerMTA's guide \
             mentions the directive once, without describing it.",
        ),
    Directive::new("tls-allow-sslv3", API_LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-sslv3 no")
        .doc(
            "In PowerMTA, this directive allowed SSL 3.0 on this listener; later versions of its \
             guide reject the directive.",
        ),
    Directive::new("tls-allow-tlsv1", API_LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-tlsv1 no")
        .doc("In PowerMTA, this directive allowed TLS 1.0 on this listener."),
    Directive::new("tls-allow-tlsv1.1", API_LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-tlsv1.1 no")
        .doc("In PowerMTA, this directive allowed TLS 1.1 on this listener."),
    Directive::new("tls-allow-tlsv1.2", API_LISTENER, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("tls-allow-tlsv1.2 yes")
        .doc("Accept TLS 1.2 on this listener."),
    Directive::new("tls-allow-tlsv1.3", API_LISTENER, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("tls-allow-tlsv1.3 yes")
        .doc("Accept TLS 1.3 on this listener."),
    Directive::new("tls-ciphers", API_LISTENER, CIPHERS)
        .default(STRONG_CIPHERS)
        .since("5.0")
        .example("tls-ciphers HIGH:!ADH:@STRENGTH")
        .doc("OpenSSL cipher string for TLS 1.2 on this listener."),
    Directive::new("tls-tlsv1.3-ciphersuites", API_LISTENER, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("tls-tlsv1.3-ciphersuites TLS_AES_256_GCM_SHA384")
        .doc("TLS 1.3 cipher suites of this listener, separated by colons."),
    Directive::new("tls-dh-key-length", API_LISTENER, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("tls-dh-key-length 2048")
        .doc(
            "In PowerMTA, this directive set the length in bits of the Diffie-Hellman parameters \
             on this listener.",
        ),
];
