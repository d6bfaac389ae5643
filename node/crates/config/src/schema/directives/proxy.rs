//! Sending through proxies, and keys from a vault.

use super::shorthand::{LIST, NO_VAULT, PROXY, PROXY_VERSION, TIME, VAULT, VMTA, WORD};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

/// Proxies and the lines of `<proxy NAME>`.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("use-proxy", &[Scope::Global, Scope::VirtualMta], LIST)
        .since("5.0")
        .example("use-proxy egress-1,egress-2")
        .doc(
            "Proxies through which mail is sent: the first one, and the next one of the list while \
              those before it take no connection. When none does, mail waits; it never goes out \
              without a proxy. The proxy is connected to from an address of smtp-source-host, by a \
              node that has one. At the top level it holds for every virtual MTA that does not say \
              otherwise; \"\" sends without a proxy.",
        ),
    Directive::new(
        "smtp-proxy-source-host",
        &[Scope::Global, Scope::VirtualMta],
        &[
            Arg::required("LOCAL", Kind::Network),
            Arg::required("PROXY:PORT", Kind::Word),
            Arg::required("CLIENT[:PORT]", Kind::Word),
            Arg::required("HOST", Kind::Host),
        ],
    )
    .repeated()
    .since("5.0r8")
    .example("smtp-proxy-source-host 10.0.0.7 10.0.0.1:5000 192.0.2.7 news.example.com")
    .doc(
        "A source address that a proxy has: the local address from which the proxy is connected \
              to, where the proxy listens, the address from which it connects to receivers, and \
              the name for EHLO that belongs to it. Several are used in turn, and one whose proxy \
              takes no connection is passed over. In a cluster any node uses it, from another \
              address if it does not have the local one. smtp-source-host and use-proxy have no \
              effect beside it.",
    ),
    Directive::new("proxy-protocol", VMTA, PROXY_VERSION)
        .default("1")
        .since("5.0r5")
        .example("proxy-protocol 2")
        .doc("Version of the PROXY protocol for the proxies of smtp-proxy-source-host."),
    Directive::new("server", PROXY, &[Arg::required("HOST:PORT", Kind::Word)])
        .since("5.0r5")
        .example("server proxy.example.com:5000")
        .doc("Where the proxy listens."),
    Directive::new(
        "client",
        PROXY,
        &[Arg::required("ADDRESS[:PORT]", Kind::Word), Arg::required("HOST", Kind::Host)],
    )
    .repeated()
    .since("5.0r5")
    .example("client 192.0.2.7 news.example.com")
    .doc(
        "Address from which the proxy connects to receiving servers, and the name for EHLO that \
              belongs to it. Several are used in turn. Limits per source address, and the field \
              dlvSourceIp of accounting, are about this address.",
    ),
    Directive::new("protocol-version", PROXY, PROXY_VERSION)
        .default("1")
        .since("5.0r5")
        .example("protocol-version 1")
        .doc("Version of the PROXY protocol that the proxy expects."),
];

/// Lines of `<vault>`.
pub(super) const VAULT_LINES: &[Directive] = &[
    Directive::new("server-url", VAULT, WORD)
        .moot(NO_VAULT)
        .since("5.0r5")
        .example("server-url https://vault.example.com:8200")
        .doc("Was where the HashiCorp Vault server is."),
    Directive::new("access-token", VAULT, WORD)
        .moot(NO_VAULT)
        .since("5.0r5")
        .example("access-token s.0123456789")
        .doc("Was the token that gives access to the keys."),
    Directive::new("cache-ttl", VAULT, TIME)
        .default("24h")
        .moot(NO_VAULT)
        .since("5.0r5")
        .example("cache-ttl 24h")
        .doc("Was how long a key is kept before it is fetched again."),
];
