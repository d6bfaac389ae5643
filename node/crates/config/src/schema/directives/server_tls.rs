//! TLS towards clients that submit mail: the server's defaults for all listeners.

use super::shorthand::{
    BOOLEAN, CERTIFICATE, CIPHERS, DH_BITS, FILE, GLOBAL, GROUPS, NO_DHE, OLD_TLS, SERVER_GROUPS,
    STRONG_CIPHERS, SUITES,
};
use crate::schema::directive::Directive;

/// Certificate, versions and ciphers of inbound SMTP.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("smtp-server-tls-certificate", GLOBAL, CERTIFICATE)
        .overridable()
        .repeated()
        .example("smtp-server-tls-certificate /etc/convoy/mail.pem")
        .doc(
            "One PEM file with the private key and the certificate chain that the server shows \
              after STARTTLS and on listeners with immediate TLS. The password is needed only when \
              the key is encrypted. A listener's own tls-certificate takes precedence. Without any \
              certificate STARTTLS is not offered, whatever allow-starttls says. Convoy's own: it \
              may stand several times; a client that names a host (SNI) gets the first certificate \
              for it whose kind of key it knows, and whoever names none, or one that is unknown, \
              the first. The key may stand in a file of its own, see smtp-server-tls-key. Files \
              that change are put to use within seconds, all together and only if all are good.",
        ),
    Directive::new("smtp-server-tls-key", GLOBAL, CERTIFICATE)
        .overridable()
        .repeated()
        .since("convoy 0.1")
        .example("smtp-server-tls-key /etc/letsencrypt/live/mail.example.com/privkey.pem")
        .doc(
            "PEM file with a private key, for certificate files that hold none, and the password \
              of the key if it is encrypted. Of several the one that belongs to the certificate is \
              taken. Convoy's own.",
        ),
    Directive::new("smtp-server-tls-ca-file", GLOBAL, FILE)
        .overridable()
        .since("5.0")
        .example("smtp-server-tls-ca-file /etc/convoy/client-ca.pem")
        .doc(
            "PEM file with one or more certificate authorities against which certificates \
              presented by clients are verified. When it is set, clients are asked for a \
              certificate; a client without one is still served.",
        ),
    Directive::new("smtp-server-tls-crl-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.1")
        .example("smtp-server-tls-crl-file /etc/convoy/client-ca.crl")
        .doc(
            "PEM file with the revocation lists of the authorities in smtp-server-tls-ca-file and \
              of those between. With it a client certificate verifies only if every authority of \
              its chain has a list here that is not out of date and does not name it. Convoy's own.",
        ),
    Directive::new("smtp-server-tls-require-client-certificate", GLOBAL, BOOLEAN)
        .overridable()
        .default("no")
        .since("convoy 0.1")
        .example("smtp-server-tls-require-client-certificate yes")
        .doc(
            "End the TLS handshake of clients without a certificate that verifies against \
              smtp-server-tls-ca-file. For private listeners: a server that takes mail from \
              everywhere loses mail by it. It demands nothing of clients that do not use TLS. \
              Convoy's own.",
        ),
    Directive::new("smtp-server-tls-allow-sslv3", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-sslv3 no")
        .doc(
            "Was the switch for SSL 3.0 towards clients; later guides refuse it. Convoy never \
              speaks SSL 3.0.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-tlsv1 no")
        .doc("Was the switch for TLS 1.0 towards clients. Convoy never speaks TLS 1.0."),
    Directive::new("smtp-server-tls-allow-tlsv1.1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-tlsv1.1 no")
        .doc(
            "Was the switch for TLS 1.1 towards clients, on in the first 5.0 and off in later \
              ones. Convoy never speaks TLS 1.1.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1.2", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("smtp-server-tls-allow-tlsv1.2 yes")
        .doc(
            "Accept TLS 1.2 from clients. At least one of TLS 1.2 and TLS 1.3 has to stay on \
              where a certificate is configured.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1.3", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("smtp-server-tls-allow-tlsv1.3 yes")
        .doc("Accept TLS 1.3 from clients."),
    Directive::new("smtp-server-tls-ciphers", GLOBAL, CIPHERS)
        .default(STRONG_CIPHERS)
        .example("smtp-server-tls-ciphers HIGH:!ADH:@STRENGTH")
        .doc(
            "OpenSSL cipher string that selects and orders the TLS 1.2 ciphers offered to \
              clients. It is read as OpenSSL reads it, over the six ciphers that Convoy has: ECDHE \
              with ECDSA or RSA, and AES-256-GCM, AES-128-GCM or ChaCha20-Poly1305. A string that \
              leaves none of them is an error; it has no influence on TLS 1.3.",
        ),
    Directive::new("smtp-server-tls-v1.3-ciphersuites", GLOBAL, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("smtp-server-tls-v1.3-ciphersuites TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256")
        .doc(
            "TLS 1.3 suites offered to clients, by OpenSSL's names and separated by colons. The \
              name really lacks the second tls that all its siblings have. The two CCM suites of \
              PowerMTA's default do not exist here and are skipped with a warning.",
        ),
    Directive::new("smtp-server-tls-groups", GLOBAL, GROUPS)
        .default(SERVER_GROUPS)
        .since("convoy 0.1")
        .example("smtp-server-tls-groups X25519MLKEM768:X25519:P-256")
        .doc(
            "Key exchange groups accepted from clients, separated by colons, the preferred one \
              first: X25519MLKEM768, SecP256r1MLKEM768, X25519, P-256 and P-384. The two \
              with MLKEM withstand quantum computers and need TLS 1.3.",
        ),
    Directive::new("smtp-server-tls-dh-key-length", GLOBAL, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("smtp-server-tls-dh-key-length 2048")
        .doc(
            "Was the length in bits of the Diffie-Hellman parameters for clients of TLS 1.2 and \
              older.",
        ),
];
