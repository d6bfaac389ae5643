//! The directives for certificates that the cluster orders by ACME.

use super::shorthand::{BOOLEAN, EMAIL, FILE, GLOBAL};
use crate::schema::directive::{Arg, Directive, Kind};

/// The names, the CA and the listener for its challenges.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("acme-host-name", GLOBAL, &[Arg::required("NAME...", Kind::Rest)])
        .repeated()
        .since("convoy 0.2")
        .example("acme-host-name mx1.example.com mx2.example.com")
        .doc(
            "Order one certificate for these host names by ACME, and renew it. Names are separated \
             by spaces or commas; there may be up to 100, and no wildcards or IP addresses. All \
             nodes present the certificate on their SMTP and HTTPS listeners, where it takes \
             precedence over certificate files for the names that it covers. A listener without a \
             certificate file presents a self-signed certificate until the first one is issued. \
             Requires acme-agree-to-terms and acme-listener.",
        ),
    Directive::new("acme-agree-to-terms", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("acme-agree-to-terms yes")
        .doc(
            "Agree to the terms of service of the CA in acme-directory. Those of Let's Encrypt are \
             at https://letsencrypt.org/repository/.",
        ),
    Directive::new("acme-contact", GLOBAL, EMAIL)
        .repeated()
        .since("convoy 0.2")
        .example("acme-contact postmaster@example.com")
        .doc(
            "An address at which the ACME CA can reach the operator; there may be up to 10. The CA \
             learns of a change with the next order.",
        ),
    Directive::new("acme-directory", GLOBAL, &[Arg::required("URL", Kind::Word)])
        .default("https://acme-v02.api.letsencrypt.org/directory")
        .since("convoy 0.2")
        .example("acme-directory https://acme-staging-v02.api.letsencrypt.org/directory")
        .doc(
            "The HTTPS URL of the ACME CA's directory. The default is Let's Encrypt. After a \
             change, the cluster orders a certificate from the new CA.",
        ),
    Directive::new("acme-profile", GLOBAL, &[Arg::required("NAME", Kind::Word)])
        .since("convoy 0.7")
        .example("acme-profile tlsserver")
        .doc(
            "The profile that orders ask for, which determines the certificate's lifetime and \
             extensions. An order fails if the CA does not offer the profile. Without this \
             directive, the CA chooses. A change applies to the next order.",
        ),
    Directive::new("acme-ca-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.2")
        .example("acme-ca-file /etc/convoy/private-ca.pem")
        .doc(
            "CA certificates used to verify the web server of acme-directory, for a private CA. \
             Without this directive, the system's trusted CAs are used.",
        ),
    Directive::new("acme-listener", GLOBAL, &[Arg::required("ADDRESS:PORT", Kind::Listen)])
        .node_local()
        .repeated()
        .since("convoy 0.2")
        .example("acme-listener 0/0:80")
        .doc(
            "Answer the ACME CA's HTTP-01 challenges on this address; the default port is 80. The \
             CA connects to port 80 of each acme-host-name, and any node can answer for any name. \
             The listener serves nothing else. Add acme-listener ::/0:80 if a name has an IPv6 \
             address.",
        ),
];
