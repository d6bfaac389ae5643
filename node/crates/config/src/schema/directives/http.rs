//! Top-level directives of the web monitor.

use super::shorthand::{
    BOOLEAN, CIPHERS, COUNT, DH_BITS, FILE, GLOBAL, NO_DHE, OLD_TLS, PORT, STRONG_CIPHERS, SUITES,
    TIME, WORD,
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
            "Port of the web monitor; 0 disables it. The port is opened only if http-access or \
             http-api-key grants access to some client, and only on loopback if no remote client \
             has access.",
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
        "Access level of a network's clients in the web monitor. The level \"none\" denies access, \
         and \"monitor\" allows reading, without recipients' addresses. \
         The levels \"operator\" and \"admin\" also allow pausing, \
         resuming, retrying and deleting queues. The first line that matches a client applies, and \
         a client that matches no line is denied. Convoy's web monitor neither shows logs nor \
         edits the configuration, so \"monitor,deny-logs\" is equivalent to \"monitor\", and \
         \"admin\" differs from \"operator\" only in that its clients may send keys in plaintext.",
    ),
    Directive::new("http-mgmt-source", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .repeated()
        .since("3.0")
        .example("http-mgmt-source 127.0.0.1/32")
        .doc(
            "Legacy way to give a network's clients read access to the web monitor. http-access \
             and no-http-mgmt-source take precedence, regardless of their position in the file.",
        ),
    Directive::new("no-http-mgmt-source", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .repeated()
        .since("3.0")
        .example("no-http-mgmt-source 10.0.0.0/8")
        .doc(
            "Networks that are excluded from the read access that http-mgmt-source grants to the \
             web monitor.",
        ),
    Directive::new("http-api-key", GLOBAL, WORD)
        .repeated()
        .since("5.0")
        .example("http-api-key 0123456789abcdef0123456789abcdef")
        .doc(
            "A key of 32 to 128 letters, digits and underscores. A request with this key in the \
             X-API-Key header may read the web monitor and send it commands, from any address. A \
             remote client must use HTTPS, unless \
             http-access gives its address the level admin.",
        ),
    Directive::new("http-auth-proxy", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .node_local()
        .repeated()
        .since("convoy 0.4")
        .example("http-auth-proxy 10.0.0.5")
        .doc(
            "Proxies that authenticate the users of the console, the REST API and the web monitor. \
             If a connection comes from such an address and its request names a user, only that \
             user's groups decide the role. A listed host can act as any user. The directive \
             proxy-trusted-source does not imply this one. This is a Convoy extension.",
        ),
    Directive::new("http-auth-user-header", GLOBAL, WORD)
        .default("X-Forwarded-User")
        .since("convoy 0.4")
        .example("http-auth-user-header Remote-User")
        .doc(
            "The header in which an http-auth-proxy names the user, in at most 256 bytes. This is \
             a Convoy extension.",
        ),
    Directive::new("http-auth-groups-header", GLOBAL, WORD)
        .default("X-Forwarded-Groups")
        .since("convoy 0.4")
        .example("http-auth-groups-header Remote-Groups")
        .doc(
            "The header in which an http-auth-proxy lists the user's groups, in one line and \
             separated by http-auth-groups-separator. This is a Convoy extension.",
        ),
    Directive::new(
        "http-auth-groups-separator",
        GLOBAL,
        &[Arg::required("CHARACTER", Kind::Choice(&[",", "|", ";"]))],
    )
    .default(",")
    .since("convoy 0.5")
    .example("http-auth-groups-separator |")
    .doc(
        "The character between the groups in http-auth-groups-header. authentik uses a vertical \
         bar. This is a Convoy extension.",
    ),
    Directive::new(
        "http-auth-group",
        GLOBAL,
        &[
            Arg::required("GROUP", Kind::Word),
            Arg::required("ROLE", Kind::Choice(&["monitor", "operator", "admin"])),
        ],
    )
    .repeated()
    .since("convoy 0.4")
    .example("http-auth-group postmasters operator")
    .doc(
        "The role of a group's members behind an http-auth-proxy. The name is case-sensitive. A \
         user has the highest role of its groups, and is refused without one. This is a Convoy \
         extension.",
    ),
    Directive::new("http-session-idle-time", GLOBAL, TIME)
        .since("convoy 0.4")
        .example("http-session-idle-time 15m")
        .doc(
            "Ends a login to the console after this time, from 1s to 7d, in which the user has not \
             opened a page or sent a form. Without this directive, a login ends after 12 hours \
             without any request, so an open page keeps it alive. An http-auth-proxy ends its own \
             logins. This is a Convoy extension.",
        ),
    Directive::new("http-csrf-protection", GLOBAL, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("http-csrf-protection yes")
        .doc(
            "Accept commands in the web monitor only with the CSRF token from its pages or with \
             an http-api-key, so that another web site cannot make a browser send a command.",
        ),
    Directive::new("http-redirect-to-https", GLOBAL, BOOLEAN)
        .default("yes")
        .example("http-redirect-to-https no")
        .doc(
            "Redirect plain HTTP clients of the web monitor to HTTPS, which is served on the same \
             port with smtp-server-tls-certificate. Without a certificate there is no HTTPS, and \
             all clients are served over plain HTTP. In PowerMTA 4.5, this directive was off by \
             default.",
        ),
    Directive::new(
        "http-strict-transport-security-max-age",
        GLOBAL,
        &[Arg::required("SECONDS", Kind::Integer { min: 0, max: 4294967295 })],
    )
    .default("0")
    .since("5.0")
    .example("http-strict-transport-security-max-age 31536000")
    .doc(
        "The max-age of the Strict-Transport-Security header: for how many seconds a browser \
         that connected over HTTPS must use only HTTPS.",
    ),
    Directive::new("http-tls-allow-sslv3", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-sslv3 no")
        .doc(
            "In PowerMTA, this directive allowed SSL 3.0 in the web monitor; later versions of its \
             guide reject the directive.",
        ),
    Directive::new("http-tls-allow-tlsv1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-tlsv1 no")
        .doc("In PowerMTA, this directive allowed TLS 1.0 in the web monitor."),
    Directive::new("http-tls-allow-tlsv1.1", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("http-tls-allow-tlsv1.1 no")
        .doc("In PowerMTA, this directive allowed TLS 1.1 in the web monitor."),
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
        .doc("TLS 1.3 cipher suites of the web monitor, separated by colons."),
    Directive::new("http-tls-dh-key-length", GLOBAL, DH_BITS)
        .default("1024")
        .since("5.0r5")
        .moot(NO_DHE)
        .example("http-tls-dh-key-length 2048")
        .doc(
            "In PowerMTA, this directive set the length in bits of the Diffie-Hellman parameters \
             in the web monitor.",
        ),
    Directive::new("http-tls-ca-file", GLOBAL, FILE)
        .overridable()
        .since("5.0")
        .example("http-tls-ca-file /etc/convoy/admins-ca.pem")
        .doc(
            "CA certificates used to verify the certificates of the web monitor's clients. A \
             client certificate is optional, but if a client presents one that fails \
             verification, the connection is closed. Permissions are still determined by \
             http-access.",
        ),
    Directive::new("http-log-tls", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-tls no")
        .doc(
            "Log the version and cipher of each TLS handshake of the web monitor, and the reason \
             when one fails.",
        ),
    Directive::new("http-log-data", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-data no")
        .doc(
            "Log the data that is posted to the web monitor and its responses, up to 64 KiB of \
             each. This produces large logs.",
        ),
    Directive::new("http-log-requests", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("http-log-requests yes")
        .doc(
            "Log each request to the web monitor: the client, the requested resource and the \
             response status.",
        ),
    Directive::new("http-default-max-items", GLOBAL, COUNT)
        .default("10")
        .since("5.0")
        .example("http-default-max-items 25")
        .doc(
            "Number of rows in the web monitor's tables when a request has no maxitems \
             parameter. The maximum is 1000; 0 selects the maximum.",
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
        "Sort order of the web monitor's tables when a request has no \"sort\" parameter. The \
         order \"rcpt\" puts the rows with the most recipients first, \"name\" sorts by name, and \
         \"size\" puts the rows with the most bytes first.",
    ),
];
