//! Top-level directives for inbound TLS, which are the defaults for all listeners.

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
            "PEM file with the private key and the certificate chain that the server presents \
             after STARTTLS and on listeners with immediate TLS. The optional second argument is \
             the password of the key, which is needed only if the key is encrypted. A listener's \
             own tls-certificate takes precedence. Without a certificate or acme-host-name, \
             STARTTLS is not offered, regardless of allow-starttls. As a Convoy extension, the \
             directive may be repeated: a client that sends a host name (SNI) gets the first \
             certificate that is valid for that name and has a key type that the client supports. \
             A client that sends no name or an unknown name gets the first certificate listed. The \
             key may be in a separate file; see smtp-server-tls-key. When any of the files \
             changes, Convoy reloads all of them within seconds, provided that all of them are \
             valid.",
        ),
    Directive::new("smtp-server-tls-key", GLOBAL, CERTIFICATE)
        .overridable()
        .repeated()
        .since("convoy 0.1")
        .example("smtp-server-tls-key /etc/letsencrypt/live/mail.example.com/privkey.pem")
        .doc(
            "PEM file with a private key. Convoy uses this key when a certificate file contains no \
             key. The optional second argument is the password of the key, which is needed only if \
             the key is encrypted. If there are several keys, Convoy uses the key that matches the \
             certificate. This is a Convoy extension.",
        ),
    Directive::new("smtp-server-tls-ca-file", GLOBAL, FILE)
        .overridable()
        .since("5.0")
        .example("smtp-server-tls-ca-file /etc/convoy/client-ca.pem")
        .doc(
            "PEM file with one or more CA certificates used to verify client certificates. When \
             it is set, clients are asked for a certificate, but a client without one is still \
             served.",
        ),
    Directive::new("smtp-server-tls-crl-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.1")
        .example("smtp-server-tls-crl-file /etc/convoy/client-ca.crl")
        .doc(
            "PEM file with the certificate revocation lists (CRLs) of the CAs in \
             smtp-server-tls-ca-file and of intermediate CAs. When it is set, a client \
             certificate verifies only if every CA in its chain has a CRL in this file that has \
             not expired and does not list the certificate. This is a Convoy extension.",
        ),
    Directive::new("smtp-server-tls-require-client-certificate", GLOBAL, BOOLEAN)
        .overridable()
        .default("no")
        .since("convoy 0.1")
        .example("smtp-server-tls-require-client-certificate yes")
        .doc(
            "Abort the TLS handshake unless the client presents a certificate that verifies \
             against smtp-server-tls-ca-file. Use this directive only if the listeners are \
             private: a server that receives mail from the Internet would lose mail. Clients that \
             do not use TLS are not affected. This is a Convoy extension.",
        ),
    Directive::new("smtp-server-tls-allow-sslv3", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-sslv3 no")
        .doc(
            "In PowerMTA, this directive allowed SSL 3.0 for inbound connections; later versions \
             of its guide reject the directive. Convoy never uses SSL 3.0.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-tlsv1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.0 for inbound connections. Convoy never \
             uses TLS 1.0.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1.1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-server-tls-allow-tlsv1.1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.1 for inbound connections; it was on by \
             default in the first release of 5.0 and off in later ones. Convoy never uses TLS 1.1.",
        ),
    Directive::new("smtp-server-tls-allow-tlsv1.2", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("smtp-server-tls-allow-tlsv1.2 yes")
        .doc(
            "Accept TLS 1.2 from clients. If a certificate is configured, at least one of TLS \
             1.2 and TLS 1.3 must be enabled.",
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
            "OpenSSL cipher string that selects and orders the TLS 1.2 ciphers offered to clients. \
             The string is interpreted as in OpenSSL, but can select only from the six ciphers \
             that Convoy supports: ECDHE with ECDSA or RSA, combined with AES-256-GCM, AES-128-GCM \
             or ChaCha20-Poly1305. A string that selects none of them is an error. This directive \
             does not affect TLS 1.3.",
        ),
    Directive::new("smtp-server-tls-v1.3-ciphersuites", GLOBAL, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("smtp-server-tls-v1.3-ciphersuites TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256")
        .doc(
            "TLS 1.3 cipher suites offered to clients, given by their OpenSSL names and separated \
             by colons. Note the spelling of the directive: its name contains \"v1.3\", whereas \
             related directives such as smtp-tls-tlsv1.3-ciphersuites contain \"tlsv1.3\". \
             PowerMTA's default list includes two CCM suites that Convoy does not support; if they \
             are listed, Convoy skips them with a warning.",
        ),
    Directive::new("smtp-server-tls-groups", GLOBAL, GROUPS)
        .default(SERVER_GROUPS)
        .since("convoy 0.1")
        .example("smtp-server-tls-groups X25519MLKEM768:X25519:P-256")
        .doc(
            "Key exchange groups accepted from clients, separated by colons: X25519MLKEM768, \
             SecP256r1MLKEM768, X25519, P-256, P-384 and P-521. The two MLKEM groups are \
             post-quantum and require TLS 1.3. The order of the list has no effect: of the groups \
             that the client supports too, Convoy chooses an MLKEM group, or else P-384 or P-521, \
             or else X25519 or P-256, and within each of these ranks the client's first.",
        ),
    Directive::new("smtp-server-tls-dh-key-length", GLOBAL, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("smtp-server-tls-dh-key-length 2048")
        .doc(
            "In PowerMTA, this directive set the length in bits of the Diffie-Hellman parameters \
             for clients that use TLS 1.2 or older.",
        ),
];
