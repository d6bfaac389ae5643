//! Directives for SMTP listeners: their addresses and per-listener TLS settings.

use super::shorthand::{
    ADDRESS, BOOLEAN, CERTIFICATE, CIPHERS, COUNT, DH_BITS, FILE, GLOBAL, GROUPS, LISTENER, NAME,
    NO_DHE, OLD_TLS, PORT, SERVER_GROUPS, STRONG_CIPHERS, SUITES,
};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

/// The one-line form of `smtp-listener`, and top-level settings for all listeners.
pub(super) const GLOBAL_LINES: &[Directive] = &[
    Directive::new(
        "smtp-listener",
        GLOBAL,
        &[
            Arg::required("ADDRESS:PORT", Kind::Listen),
            Arg::optional("OPTIONS", Kind::Options(&["source", "tls", "proxy-protocol"])),
        ],
    )
    .node_local()
    .repeated()
    .since("3.0")
    .example("smtp-listener 0/0:25 source=customers")
    .doc(
        "Accept SMTP connections on this address and port; the default port is 25. A network with \
         prefix length 0, such as 0/0, means all addresses of the host. The option source=NAME \
         applies that named source to all of the listener's connections; the option tls=yes starts \
         TLS immediately, as on port 465; and the option proxy-protocol=yes, a Convoy extension, \
         is for listeners behind a load balancer (see proxy-trusted-source). The directive also \
         exists as a section with more settings. If no listener is configured, Convoy warns and \
         accepts mail only on port 25 of 127.0.0.1, whereas PowerMTA would open port 25 on all \
         IPv4 addresses.",
    ),
    Directive::new("smtp-ip", GLOBAL, ADDRESS)
        .node_local()
        .since("3.0")
        .example("smtp-ip 10.0.0.1")
        .doc(
            "Address on which SMTP connections are accepted if there is no smtp-listener. The \
             newer smtp-listener replaces this directive, which is ignored when both are \
             present. The default is 127.0.0.1.",
        ),
    Directive::new("smtp-port", GLOBAL, PORT)
        .node_local()
        .default("25")
        .since("3.0")
        .example("smtp-port 25")
        .doc(
            "Port on which SMTP connections are accepted if there is no smtp-listener. The \
             address is set by smtp-ip.",
        ),
    Directive::new("smtp-await-slot", GLOBAL, BOOLEAN)
        .default("no")
        .example("smtp-await-slot no")
        .doc(
            "When total-max-smtp-in is reached and no connection gives way, make a new client \
             wait, without a greeting, until another client disconnects. If set to no, the new \
             client gets a 421 reply: at once, or within 5 seconds if there are tenants. A client \
             that is refused because of the limits of a <source-group> always gets 421.",
        ),
    Directive::new("total-max-smtp-in", GLOBAL, COUNT)
        .overridable()
        .default("100")
        .example("total-max-smtp-in 500")
        .doc(
            "Maximum number of concurrent inbound connections on one node, over all its SMTP and \
             submission API listeners. When it is reached, the tenant or unauthenticated address \
             with most connections gives one up to a new client that has fewer. Other new clients \
             get a 421 reply and are disconnected.",
        ),
];

const PROXY_HEADER: &[Arg] =
    &[Arg::required("HEADER", Kind::Choice(&["none", "x-forwarded-for", "forwarded"]))];

/// How proxies report their clients. Trusted proxies are set at the top level for all listeners, or
/// in a section for one listener.
pub(super) const PROXIES: &[Directive] = &[
    Directive::new(
        "proxy-trusted-source",
        &[Scope::Global, Scope::SmtpListener, Scope::TransmissionsApiListener],
        &[Arg::required("CIDR", Kind::Network)],
    )
    .node_local()
    .repeated()
    .since("convoy 0.1")
    .example("proxy-trusted-source 10.0.0.0/24")
    .doc(
        "A network of load balancers that are trusted to report the client's address, where \
         proxy-protocol, proxy-header, http-proxy-protocol or http-proxy-header is set. A listener \
         with proxy-protocol closes connections from any other address immediately. Entries in a \
         listener's section replace those at the top level. A trusted host can impersonate any \
         client, so do not list a network that contains clients. This is a Convoy extension.",
    ),
    Directive::new(
        "proxy-protocol",
        &[Scope::SmtpListener, Scope::TransmissionsApiListener],
        BOOLEAN,
    )
    .default("no")
    .since("convoy 0.1")
    .example("proxy-protocol yes")
    .doc(
        "Clients reach this listener through a load balancer that sends a PROXY protocol \
             header, version 1 or 2, before all other data (send-proxy or send-proxy-v2 in \
             HAProxy). The client address in the header is used for source matching, relaying, \
             limits, accounting and the Received header; logs also show the load balancer. The \
             connection is closed if no header arrives within 5 seconds. Requires \
             proxy-trusted-source. This is a Convoy extension.",
    ),
    Directive::new("proxy-header", &[Scope::TransmissionsApiListener], PROXY_HEADER)
        .default("none")
        .since("convoy 0.3")
        .example("proxy-header x-forwarded-for")
        .doc(
            "The request header to which reverse proxies append the address of their client. It is \
             read only in requests from a proxy-trusted-source, and the last address in it that is \
             not such a source is used for source matching, limits, accounting and logs. Other \
             clients may connect directly. This is a Convoy extension.",
        ),
    Directive::new("http-proxy-protocol", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .since("convoy 0.3")
        .example("http-proxy-protocol yes")
        .doc(
            "Connections to http-mgmt-port from a proxy-trusted-source begin with a PROXY protocol \
             header, whose client address is used for http-access, limits and logs. Other clients \
             may connect directly. This is a Convoy extension.",
        ),
    Directive::new("http-proxy-header", GLOBAL, PROXY_HEADER)
        .node_local()
        .default("none")
        .since("convoy 0.3")
        .example("http-proxy-header x-forwarded-for")
        .doc(
            "Like proxy-header, for the web monitor, the console and the REST API. The client's \
             address is also used for http-access, and a request counts as encrypted if the proxy \
             reports HTTPS in X-Forwarded-Proto or in Forwarded. This is a Convoy extension.",
        ),
];

/// Directives of `<smtp-listener ADDRESS:PORT>`.
pub(super) const SECTION: &[Directive] = &[
    Directive::new("source", LISTENER, NAME).since("5.0").example("source customers").doc(
        "The named source whose settings apply to this listener's connections, regardless of the \
         client's address. The source of an authenticated SMTP user takes precedence.",
    ),
    Directive::new("await-slot", LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("await-slot no")
        .doc(
            "Make clients of this listener wait for a free connection slot. If it is not set, \
             smtp-await-slot applies.",
        ),
    Directive::new("immediate-tls", LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("immediate-tls yes")
        .doc(
            "Start TLS as soon as a client connects, before the greeting (implicit TLS, as used \
             for submission on port 465). Requires a certificate in this section or at the top \
             level. Such a listener does not offer STARTTLS.",
        ),
    Directive::new("tls-certificate", LISTENER, CERTIFICATE)
        .repeated()
        .since("5.0")
        .example("tls-certificate /etc/convoy/submission.pem")
        .doc(
            "PEM file with the private key and certificate chain of this listener. The optional \
             second argument is the password of the key, which is needed only if the key is \
             encrypted. This directive overrides smtp-server-tls-certificate and, like that \
             directive, may be repeated.",
        ),
    Directive::new("tls-key", LISTENER, CERTIFICATE)
        .repeated()
        .since("convoy 0.1")
        .example("tls-key /etc/convoy/submission.key")
        .doc(
            "PEM file with a private key for this listener. Convoy uses this key when one of the \
             listener's certificate files contains no key. The optional second argument is the \
             password of the key, which is needed only if the key is encrypted. This directive \
             overrides smtp-server-tls-key, and is a Convoy extension.",
        ),
    Directive::new("tls-crl-file", LISTENER, FILE)
        .since("convoy 0.1")
        .example("tls-crl-file /etc/convoy/client-ca.crl")
        .doc(
            "Certificate revocation lists (CRLs) for client certificates on this listener. \
             Overrides smtp-server-tls-crl-file. This is a Convoy extension.",
        ),
    Directive::new("tls-require-client-certificate", LISTENER, BOOLEAN)
        .default("no")
        .since("convoy 0.1")
        .example("tls-require-client-certificate yes")
        .doc(
            "Abort the TLS handshake unless the client presents a certificate that verifies \
             against tls-ca-file. If this directive is not set, \
             smtp-server-tls-require-client-certificate applies. This is a Convoy extension.",
        ),
    Directive::new("tls-ca-file", LISTENER, FILE)
        .since("5.0")
        .example("tls-ca-file /etc/convoy/client-ca.pem")
        .doc(
            "CA certificates used to verify client certificates on this listener. Overrides \
             smtp-server-tls-ca-file.",
        ),
    Directive::new("tls-allow-sslv3", LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-sslv3 no")
        .doc(
            "In PowerMTA, this directive allowed SSL 3.0 on this listener; later versions of its \
             guide reject the directive. Convoy never uses SSL 3.0.",
        ),
    Directive::new("tls-allow-tlsv1", LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-tlsv1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.0 on this listener. Convoy never uses TLS \
             1.0.",
        ),
    Directive::new("tls-allow-tlsv1.1", LISTENER, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("tls-allow-tlsv1.1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.1 on this listener. Convoy never uses TLS \
             1.1.",
        ),
    Directive::new("tls-allow-tlsv1.2", LISTENER, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("tls-allow-tlsv1.2 no")
        .doc(
            "Accept TLS 1.2 on this listener. If this directive is not set, \
             smtp-server-tls-allow-tlsv1.2 applies.",
        ),
    Directive::new("tls-allow-tlsv1.3", LISTENER, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("tls-allow-tlsv1.3 yes")
        .doc(
            "Accept TLS 1.3 on this listener. If this directive is not set, \
             smtp-server-tls-allow-tlsv1.3 applies.",
        ),
    Directive::new("tls-ciphers", LISTENER, CIPHERS)
        .default(STRONG_CIPHERS)
        .since("5.0")
        .example("tls-ciphers HIGH:!ADH:@STRENGTH")
        .doc(
            "OpenSSL cipher string for TLS 1.2 on this listener. It has the same syntax as \
             smtp-server-tls-ciphers, which applies if this directive is not set.",
        ),
    Directive::new("tls-tlsv1.3-ciphersuites", LISTENER, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("tls-tlsv1.3-ciphersuites TLS_AES_256_GCM_SHA384")
        .doc(
            "TLS 1.3 cipher suites on this listener, separated by colons. If it is not set, \
             smtp-server-tls-v1.3-ciphersuites applies.",
        ),
    Directive::new("tls-groups", LISTENER, GROUPS)
        .default(SERVER_GROUPS)
        .since("convoy 0.1")
        .example("tls-groups X25519:P-256")
        .doc(
            "Key exchange groups on this listener. If it is not set, smtp-server-tls-groups \
             applies.",
        ),
    Directive::new("tls-dh-key-length", LISTENER, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("tls-dh-key-length 2048")
        .doc(
            "In PowerMTA, this directive set the length in bits of the Diffie-Hellman parameters \
             on this listener.",
        ),
];
