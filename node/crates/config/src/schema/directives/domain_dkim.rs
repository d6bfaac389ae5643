//! Directives of `<domain>` for DKIM signing, for the first and the optional second signature.

use super::shorthand::{BOOLEAN, CANON, DOMAIN, LIST, TIME_OR_NEVER, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// Directives for the first DKIM signature.
pub(super) const FIRST: &[Directive] = &[
    Directive::new(
        "dkim-sign",
        DOMAIN,
        &[Arg::required(
            "VALUE",
            Kind::Choice(&["yes", "no", "true", "false", "if-x-dkim-options-present"]),
        )],
    )
    .default("yes")
    .example("dkim-sign yes")
    .doc(
        "Sign mail to this domain with DKIM, using the first key that matches the signing \
         identity (see dkim-identity). If this directive is not set, mail that no key matches is \
         simply sent unsigned. If it is set to yes, such mail is also logged and counted, and \
         dkim-hold-unsigned applies to it. If set to \"if-x-dkim-options-present\", Convoy signs \
         only messages that have an X-DKIM-Options header.",
    ),
    Directive::new(
        "dkim-algorithm",
        DOMAIN,
        &[Arg::required("ALGORITHM", Kind::Choice(&["rsa-sha1", "rsa-sha256"]))],
    )
    .default("rsa-sha256")
    .example("dkim-algorithm rsa-sha256")
    .doc(
        "Signing algorithm for RSA keys. The value \"rsa-sha1\" is accepted with a warning, but \
         Convoy signs with rsa-sha256 instead, because receivers reject rsa-sha1 (RFC 8301). An \
         Ed25519 key always signs with ed25519-sha256, regardless of this setting.",
    ),
    Directive::new("dkim-body-canon", DOMAIN, CANON)
        .default("relaxed")
        .example("dkim-body-canon relaxed")
        .doc(
            "Canonicalisation of the body before signing. The method \"relaxed\" tolerates white \
             space changes in transit.",
        ),
    Directive::new("dkim-headers-canon", DOMAIN, CANON)
        .default("relaxed")
        .example("dkim-headers-canon relaxed")
        .doc(
            "Canonicalisation of the headers before signing. The method \"relaxed\" tolerates \
             changes of case and white space in transit.",
        ),
    Directive::new("dkim-headers", DOMAIN, LIST)
        .example("dkim-headers List-Unsubscribe,Feedback-ID")
        .doc(
            "Additional headers to sign. The following are always signed: From, the recipient \
             headers, Subject, Date, the MIME headers that describe the body, List-Unsubscribe \
             and related headers, and Feedback-ID.",
        ),
    Directive::new("dkim-disallow-adding-headers", DOMAIN, LIST)
        .default("From,Subject")
        .since("5.0")
        .example("dkim-disallow-adding-headers Subject,To")
        .doc(
            "Headers to oversign: each is signed once more than it occurs, so that adding \
             another instance breaks the signature.",
        ),
    Directive::new("dkim-identity", DOMAIN, WORD)
        .default("from-or-sender")
        .example("dkim-identity @news.example.com")
        .doc(
            "Identity on whose behalf the message is signed (the i= tag). The domain of the \
             identity selects the key. The value is an address, a domain, or one of three \
             keywords. The keyword \"from-or-sender\" uses the address in the From header or, if \
             no key matches it, the address in the Sender header. A key for * yields to a key that \
             names the domain of Sender. The keyword \"sender-or-from\" \
             tries them in the opposite order. The keyword \"strict-from\" uses the address in the \
             From header and requires a key for exactly that domain; keys of parent domains are \
             not used.",
        ),
    Directive::new("dkim-identity-fallback", DOMAIN, WORD)
        .since("5.0")
        .example("dkim-identity-fallback @example.com")
        .doc("Identity to use when no key matches dkim-identity."),
    Directive::new("dkim-hold-unsigned", DOMAIN, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("dkim-hold-unsigned yes")
        .doc(
            "Defer a message, instead of sending it, if a signature that dkim-sign or \
             second-dkim-sign asks for cannot be made. The message is retried until bounce-after. \
             DSNs and other mail that Convoy generates are not deferred.",
        ),
    Directive::new("dkim-add-body-limit", DOMAIN, BOOLEAN)
        .default("no")
        .example("dkim-add-body-limit no")
        .doc(
            "Include the length of the signed body in the signature, so that text appended to the \
             message does not break the signature. An attacker can abuse this to add content to a \
             signed message. TLS reports are always signed in full, regardless of this setting.",
        ),
    Directive::new("dkim-add-timestamp", DOMAIN, BOOLEAN)
        .default("no")
        .example("dkim-add-timestamp yes")
        .doc("Include the signing time in the signature."),
    Directive::new("dkim-expire-after", DOMAIN, TIME_OR_NEVER)
        .default("never")
        .example("dkim-expire-after 14d")
        .doc("Include an expiry time in the signature, this long after signing."),
    Directive::new("dkim-query-method", DOMAIN, WORD)
        .example("dkim-query-method dns/txt")
        .doc("Method by which receivers look up the public key (the q= tag of the signature)."),
    Directive::new("dk-sign", DOMAIN, BOOLEAN)
        .default("no")
        .moot("receivers no longer check DomainKeys signatures; use dkim-sign instead")
        .since("3.0")
        .example("dk-sign no")
        .doc(
            "In PowerMTA, this directive signed mail with DomainKeys, the predecessor of DKIM. It \
             appears only in old configurations; receivers no longer check these signatures.",
        ),
];

/// The second signature, which has its own key and identity.
pub(super) const SECOND: &[Directive] = &[
    Directive::new(
        "second-dkim-sign",
        DOMAIN,
        &[Arg::required(
            "VALUE",
            Kind::Choice(&["yes", "no", "true", "false", "if-x-dkim-options-present"]),
        )],
    )
    .default("no")
    .example("second-dkim-sign yes")
    .doc(
        "Add a second DKIM signature to mail for this domain. The directives whose names begin \
         with \"second-dkim-\" configure this signature. If both signatures would use the same \
         key, and the signing domain also has a key of the other type (RSA or Ed25519), the second \
         signature uses that other key.",
    ),
    Directive::new(
        "second-dkim-algorithm",
        DOMAIN,
        &[Arg::required("ALGORITHM", Kind::Choice(&["rsa-sha1", "rsa-sha256"]))],
    )
    .default("rsa-sha256")
    .example("second-dkim-algorithm rsa-sha256")
    .doc("Signing algorithm of the second signature, if it uses an RSA key."),
    Directive::new("second-dkim-body-canon", DOMAIN, CANON)
        .default("relaxed")
        .example("second-dkim-body-canon relaxed")
        .doc("Canonicalisation of the body for the second signature."),
    Directive::new("second-dkim-headers-canon", DOMAIN, CANON)
        .default("relaxed")
        .example("second-dkim-headers-canon relaxed")
        .doc("Canonicalisation of the headers for the second signature."),
    Directive::new("second-dkim-headers", DOMAIN, LIST)
        .example("second-dkim-headers List-Unsubscribe,Feedback-ID")
        .doc(
            "Headers that the second signature covers in addition to the headers that are always \
             signed.",
        ),
    Directive::new("second-dkim-disallow-adding-headers", DOMAIN, LIST)
        .since("5.0")
        .example("second-dkim-disallow-adding-headers Subject,To")
        .doc(
            "Headers to oversign in the second signature, so that adding another instance of such \
             a header breaks the signature.",
        ),
    Directive::new("second-dkim-identity", DOMAIN, WORD)
        .default("from-or-sender")
        .example("second-dkim-identity @news.example.com")
        .doc("Identity of the second signature; its domain selects the key."),
    Directive::new("second-dkim-identity-fallback", DOMAIN, WORD)
        .since("5.0")
        .example("second-dkim-identity-fallback @example.com")
        .doc("Identity of the second signature when no key matches second-dkim-identity."),
    Directive::new("second-dkim-add-body-limit", DOMAIN, BOOLEAN)
        .default("no")
        .example("second-dkim-add-body-limit no")
        .doc("Include the length of the signed body in the second signature."),
    Directive::new("second-dkim-add-timestamp", DOMAIN, BOOLEAN)
        .default("no")
        .example("second-dkim-add-timestamp yes")
        .doc("Include the signing time in the second signature."),
    Directive::new("second-dkim-expire-after", DOMAIN, TIME_OR_NEVER)
        .default("never")
        .example("second-dkim-expire-after 14d")
        .doc("Include an expiry time in the second signature, this long after signing."),
    Directive::new("second-dkim-query-method", DOMAIN, WORD)
        .example("second-dkim-query-method dns/txt")
        .doc("Method by which receivers look up the public key of the second signature."),
];
