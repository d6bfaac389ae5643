//! Directives that keep secrets out of the configuration: a password hash, and the `-file` and
//! `-env` forms of each directive whose value is a secret.

use super::shorthand::{ACCT_FILE, API, CONTENT_FILTER, DOMAIN, FILE, GLOBAL, USER};
use crate::schema::directive::{Arg, Directive, Kind};

const VARIABLE: &[Arg] = &[Arg::required("VARIABLE", Kind::Word)];

pub(super) const TABLE: &[Directive] = &[
    Directive::new("password-hash", USER, &[Arg::required("HASH", Kind::Word)])
        .since("convoy 0.2")
        .example("password-hash $2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm")
        .doc(
            "A hash of the user's password, instead of password: Argon2id, Argon2i, bcrypt or \
             SHA-crypt, optionally after a Dovecot scheme in braces. The user can authenticate \
             with PLAIN and LOGIN, but not with CRAM-MD5. The hash is never logged or shown.",
        ),
    Directive::new("tls-key-password", GLOBAL, &[Arg::required("PASSWORD", Kind::Word)])
        .overridable()
        .since("convoy 0.2")
        .example("tls-key-password secret")
        .doc(
            "The password of encrypted private keys for TLS. It applies to each certificate or key \
             directive that takes a password and is given without one.",
        ),
];

macro_rules! from_file {
    ($name:literal, $scopes:expr) => {
        Directive::new(concat!($name, "-file"), $scopes, FILE)
            .since("convoy 0.2")
            .example(concat!($name, "-file /etc/convoy/secrets/", $name))
            .doc(concat!(
                "Like ",
                $name,
                ", but the value is the only line of this file. It is read at startup and at \
                 every reload. A node without the file uses the cluster's sealed copy."
            ))
    };
}

macro_rules! from_env {
    ($name:literal, $scopes:expr) => {
        Directive::new(concat!($name, "-env"), $scopes, VARIABLE)
            .since("convoy 0.2")
            .example(concat!($name, "-env CONVOY_SECRET"))
            .doc(concat!(
                "Like ",
                $name,
                ", but the value is that of this environment variable of mtad on each node, so it \
                 is not part of the shared configuration."
            ))
    };
}

/// The directives that name the place of another directive's value.
pub(crate) const INDIRECT: &[Directive] = &[
    from_file!("password", USER),
    from_env!("password", USER),
    from_file!("password-hash", USER),
    from_env!("password-hash", USER),
    from_file!("auth-password", DOMAIN),
    from_env!("auth-password", DOMAIN),
    from_file!("auth-oauth-client-secret", DOMAIN),
    from_env!("auth-oauth-client-secret", DOMAIN),
    from_file!("auth-oauth-refresh-token", DOMAIN),
    from_env!("auth-oauth-refresh-token", DOMAIN),
    from_file!("http-delivery-url", DOMAIN),
    from_env!("http-delivery-url", DOMAIN),
    from_file!("http-webhook-url", ACCT_FILE),
    from_env!("http-webhook-url", ACCT_FILE),
    from_file!("http-webhook-secret", ACCT_FILE).repeated(),
    from_env!("http-webhook-secret", ACCT_FILE).repeated(),
    from_file!("hook-url", CONTENT_FILTER),
    from_env!("hook-url", CONTENT_FILTER),
    from_file!("hook-secret", CONTENT_FILTER).repeated(),
    from_env!("hook-secret", CONTENT_FILTER).repeated(),
    from_file!("privacy-policy", ACCT_FILE),
    from_env!("privacy-policy", ACCT_FILE),
    from_file!("api-key", API).repeated(),
    from_env!("api-key", API).repeated(),
    from_file!("http-api-key", GLOBAL).repeated().overridable(),
    from_env!("http-api-key", GLOBAL).repeated().overridable(),
    from_file!("domain-key-password", GLOBAL).overridable(),
    from_env!("domain-key-password", GLOBAL).overridable(),
    from_file!("tls-key-password", GLOBAL).overridable(),
    from_env!("tls-key-password", GLOBAL).overridable(),
];
