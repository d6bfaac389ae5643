//! Directives of `<domain>` for outbound TLS and SMTP authentication.

use super::shorthand::{
    BOOLEAN, CERTIFICATE, CIPHERS, CLIENT_GROUPS, DOMAIN, FILE, GROUPS, OLD_TLS, STRONG_CIPHERS,
    SUITES, TEXT, WORD,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Encryption of deliveries, certificates, and credentials for smart hosts.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("use-starttls", DOMAIN, BOOLEAN)
        .default("yes")
        .since("3.0")
        .example("use-starttls yes")
        .doc(
            "Encrypt with STARTTLS when the receiving server offers it. If TLS cannot be \
             established and require-starttls is off, the message is sent in plaintext in the same \
             attempt: on the same connection if the server rejects the STARTTLS command, or on a \
             new one if the handshake fails. After three failed handshakes in a row, Convoy \
             skips STARTTLS for that host for the time set by tls-broken-host-memory.",
        ),
    Directive::new("require-starttls", DOMAIN, BOOLEAN)
        .default("no")
        .example("require-starttls yes")
        .doc(
            "Never send in plaintext. If the server does not offer STARTTLS or the handshake \
             fails, the connection is closed, the next host is tried, and the message waits for \
             its next attempt. Has an effect only while use-starttls is on.",
        ),
    Directive::new(
        "use-implicit-tls",
        DOMAIN,
        &[Arg::required("WHEN", Kind::Choice(&["auto", "yes", "no", "true", "false"]))],
    )
    .default("auto")
    .since("convoy 0.1")
    .example("use-implicit-tls yes")
    .doc(
        "Start each connection with the TLS handshake instead of using STARTTLS (RFC 8314). With \
         auto, Convoy does so on port 465 only; yes and no apply to every port. Such a connection \
         never falls back to plaintext, regardless of use-starttls, require-starttls and \
         tls-fallback. The server's certificate must verify if smtp-tls-ca-file is set or \
         Convoy logs in.",
    ),
    Directive::new("use-dane", DOMAIN, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("use-dane yes")
        .doc(
            "Use DANE (RFC 7672): look up the TLSA records of the receiving host with DNSSEC and, \
             if there are any, require TLS, verify the certificate against them and never fall \
             back to plaintext. A host whose records fail validation is skipped, and the message \
             is deferred if there is no other host. DANE takes precedence over use-mta-sts, \
             require-starttls and smtp-tls-ca-file, and has no effect while use-starttls is off. \
             Convoy validates the responses itself, so its name servers must return DNSSEC \
             signatures. If this directive is not set, DANE is used only while they do, which is \
             checked once a minute, and not with smtp-hosts or smtp-tls-ca-file. If it is set to \
             yes, mail waits while they do not.",
        ),
    Directive::new("use-mta-sts", DOMAIN, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("use-mta-sts no")
        .doc(
            "Fetch the domain's MTA-STS policy over HTTPS and enforce it. Convoy then delivers \
             only to the hosts that the policy lists, only over TLS, and only if the host's \
             certificate is valid for its name and was issued by a CA that the system trusts or \
             that is in smtp-tls-ca-file. A policy in testing mode blocks no mail, but its results \
             are reported. DANE takes precedence where it applies.",
        ),
    Directive::new("reuse-ssl-session", DOMAIN, BOOLEAN)
        .default("no")
        .example("reuse-ssl-session yes")
        .doc(
            "Resume TLS sessions on later connections to the same host and address, for at most an \
             hour after a full handshake. A resumed handshake presents no certificate, so the \
             verification result of the full handshake is kept with the session and reported \
             again. Convoy resumes both TLS 1.2 and TLS 1.3 sessions. Regardless of this setting, \
             open connections are reused for further messages, which saves more work than session \
             resumption does.",
        ),
    Directive::new("smtp-tls-allow-sslv3", DOMAIN, BOOLEAN)
        .default("no")
        .moot(OLD_TLS)
        .example("smtp-tls-allow-sslv3 no")
        .doc(
            "In PowerMTA, this directive allowed SSL 3.0 for outbound connections; later versions \
             of its guide reject the directive. Convoy never uses SSL 3.0.",
        ),
    Directive::new("smtp-tls-allow-tlsv1", DOMAIN, BOOLEAN)
        .default("no")
        .moot(OLD_TLS)
        .example("smtp-tls-allow-tlsv1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.0 for outbound connections. Convoy never \
             uses TLS 1.0. A server that supports nothing newer receives the mail in plaintext or, \
             if require-starttls is set, does not receive it.",
        ),
    Directive::new("smtp-tls-allow-tlsv1.1", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .moot(OLD_TLS)
        .example("smtp-tls-allow-tlsv1.1 no")
        .doc(
            "In PowerMTA, this directive allowed TLS 1.1 for outbound connections, and was on by \
             default. Convoy never uses TLS 1.1.",
        ),
    Directive::new("smtp-tls-allow-tlsv1.2", DOMAIN, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("smtp-tls-allow-tlsv1.2 yes")
        .doc(
            "Allow TLS 1.2 for outbound connections. No handshake can succeed if both TLS 1.2 \
             and TLS 1.3 are off; to disable TLS, turn off use-starttls instead.",
        ),
    Directive::new("smtp-tls-allow-tlsv1.3", DOMAIN, BOOLEAN)
        .default("yes")
        .since("5.0r5")
        .example("smtp-tls-allow-tlsv1.3 yes")
        .doc("Allow TLS 1.3 for outbound connections."),
    Directive::new("smtp-client-certificate", DOMAIN, CERTIFICATE)
        .example("smtp-client-certificate /etc/convoy/client.pem")
        .doc(
            "PEM file with the private key and certificate to present when the receiving server \
             asks for a client certificate. The optional second argument is the password of the \
             key, which is needed only if the key is encrypted. An empty string clears an \
             inherited value.",
        ),
    Directive::new("smtp-tls-ca-file", DOMAIN, FILE)
        .example("smtp-tls-ca-file /etc/ssl/certs/ca-certificates.crt")
        .doc(
            "PEM file of root CA certificates, which replace those of the system. A server's \
             certificate verifies if its chain leads to one of them and it is valid for the \
             host's name. If it does not verify, the message stays queued with require-starttls, \
             implicit TLS, \"tls-fallback never\" or a login, and is otherwise sent over the \
             unverified TLS connection.",
        ),
    Directive::new("smtp-tls-ciphers", DOMAIN, CIPHERS)
        .default(STRONG_CIPHERS)
        .since("5.0")
        .example("smtp-tls-ciphers HIGH:MEDIUM:!ADH:@STRENGTH")
        .doc(
            "OpenSSL cipher string that selects and orders the TLS 1.2 ciphers offered to other \
             servers, with the same syntax as smtp-server-tls-ciphers. A string that selects no \
             cipher is an error.",
        ),
    Directive::new("smtp-tls-tlsv1.3-ciphersuites", DOMAIN, CIPHERS)
        .default(SUITES)
        .since("5.0r5")
        .example("smtp-tls-tlsv1.3-ciphersuites TLS_AES_128_GCM_SHA256")
        .doc(
            "TLS 1.3 cipher suites offered to other servers, given by their OpenSSL names and \
             separated by colons.",
        ),
    Directive::new("smtp-tls-groups", DOMAIN, GROUPS)
        .default(CLIENT_GROUPS)
        .since("convoy 0.1")
        .example("smtp-tls-groups X25519:P-256:P-384")
        .doc(
            "Key exchange groups offered to other servers, separated by colons, in order of \
             preference. The names are the same as for smtp-server-tls-groups. A key share is \
             sent for the first group and, if that is an MLKEM group, for the first other group \
             too. A host that fails on that larger ClientHello then gets one without the MLKEM \
             groups.",
        ),
    Directive::new(
        "tls-fallback",
        DOMAIN,
        &[Arg::required("WHEN", Kind::Choice(&["at-once", "after-delay", "never"]))],
    )
    .default("at-once")
    .since("convoy 0.1")
    .example("tls-fallback after-delay")
    .doc(
        "When to fall back to plaintext if a server offers STARTTLS but then rejects the command \
         or fails the handshake. This directive applies only if use-starttls is on and \
         require-starttls is off. If set to \"at-once\", Convoy sends the message in plaintext in \
         the same attempt. If set to \"after-delay\", Convoy sends in plaintext only after the \
         queue has waited for its first retry-after interval, so that a transient fault exposes no \
         mail; there is no further delay for a host whose failure is still remembered (see \
         tls-broken-host-memory). If set to \"never\", the message waits until TLS works. With any \
         of these values, a server that does not offer STARTTLS at all receives plaintext. Convoy \
         never falls back to plaintext if require-starttls is on, if TLSA records were found, or \
         under an enforced MTA-STS policy.",
    ),
    Directive::new("log-tls", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-tls yes")
        .doc(
            "Log the version, cipher and certificate of each outbound TLS handshake, and the \
             reason when one fails.",
        ),
    Directive::new("auth-username", DOMAIN, TEXT).example("auth-username customer-7").doc(
        "User name for SMTP authentication to the receiving server, usually a relay. Convoy \
         authenticates if this or auth-password is non-empty, and tries CRAM-MD5, PLAIN and LOGIN \
         in this order, as far as the server offers them, until one succeeds. With \
         auth-oauth-token-url, it uses an access token instead of the password. An empty string \
         clears an inherited value.",
    ),
    Directive::new("auth-password", DOMAIN, TEXT).example("auth-password s3cret").doc(
        "Password for SMTP authentication to the receiving server. It cannot contain a number \
         sign, which begins a comment. It is never logged or shown, and is sent only to the \
         hosts of the smtp-hosts line beside it, after their certificate has been verified.",
    ),
    Directive::new("auth-oauth-token-url", DOMAIN, WORD)
        .since("convoy 0.1")
        .example("auth-oauth-token-url https://oauth2.googleapis.com/token")
        .doc(
            "HTTPS URL of an OAuth 2.0 token endpoint. Convoy gets access tokens there and \
             authenticates as auth-username with OAUTHBEARER or XOAUTH2; auth-password is not \
             used. Tokens are sent only over TLS, and mail is deferred while there is no token. \
             The endpoint's certificate is verified against https-ca-file or the system's CAs. \
             An empty string clears an inherited value.",
        ),
    Directive::new("auth-oauth-client-id", DOMAIN, WORD)
        .since("convoy 0.1")
        .example("auth-oauth-client-id 1234.apps.example.com")
        .doc("The client ID under which Convoy is registered with the OAuth provider."),
    Directive::new("auth-oauth-client-secret", DOMAIN, TEXT)
        .since("convoy 0.1")
        .example("auth-oauth-client-secret s3cret")
        .doc(
            "The secret that belongs to auth-oauth-client-id. A public client with a refresh \
             token has none. It cannot contain a number sign, and is never logged or shown.",
        ),
    Directive::new("auth-oauth-refresh-token", DOMAIN, TEXT)
        .since("convoy 0.1")
        .example("auth-oauth-refresh-token 1//0example")
        .doc(
            "The refresh token with which Convoy gets access tokens. Without it, Convoy uses the \
             client credentials grant. If the provider replaces the refresh token, each node \
             stores the replacement in the directory oauth of its spool, and uses it until this \
             directive changes. Refresh tokens are never logged or shown.",
        ),
    Directive::new("auth-oauth-scope", DOMAIN, TEXT)
        .since("convoy 0.1")
        .example("auth-oauth-scope https://outlook.office365.com/.default")
        .doc(
            "The scopes to request for an access token, separated by spaces. Without this \
             directive, the OAuth provider chooses them.",
        ),
    Directive::new("use-unencrypted-plain-auth", DOMAIN, BOOLEAN)
        .default("no")
        .example("use-unencrypted-plain-auth no")
        .doc(
            "Send the password with PLAIN or LOGIN even on a connection without TLS, or to a \
             server whose certificate does not verify, where anyone on the network path can read \
             it. CRAM-MD5 without TLS does not need this setting, and it does not apply to OAuth \
             tokens.",
        ),
];
