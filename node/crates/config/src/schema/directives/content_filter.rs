//! Directives of `<content-filter>`, and the directive with which a source selects filters.

use super::shorthand::{CONTENT_FILTER, FILE, LIST, SOURCE, TIME};
use crate::schema::directive::{Arg, Directive, Kind};

const CONNECTIONS: &[Arg] = &[Arg::required("N", Kind::Integer { min: 1, max: 1000 })];
const ACTION: &[Arg] = &[Arg::required("ACTION", Kind::Choice(&["defer", "hold", "accept"]))];

pub(super) const TABLE: &[Directive] = &[
    Directive::new("content-filters", SOURCE, LIST)
        .since("convoy 0.2")
        .example("content-filters viruses")
        .doc(
            "Names of the <content-filter> sections that scan these clients' messages before they \
             are stored, in this order. The filters of a message's tenant run after them.",
        ),
    Directive::new("milter", CONTENT_FILTER, &[Arg::required("ADDRESS", Kind::Word)])
        .since("convoy 0.2")
        .example("milter 127.0.0.1:11332")
        .doc(
            "Address of a milter: HOST:PORT, or the absolute path of a Unix socket. The forms \
             inet:HOST:PORT, inet:PORT@HOST and unix:PATH of Postfix and Sendmail are accepted \
             too. A filter has either this directive or hook-url.",
        ),
    Directive::new("hook-url", CONTENT_FILTER, &[Arg::required("URL", Kind::Word)])
        .since("convoy 0.2")
        .example("hook-url https://filter.example.com/scan")
        .doc(
            "Post each message as JSON to this URL, and take the verdict from the response. The \
             query and path segments that look like tokens are never logged or shown.",
        ),
    Directive::new("hook-secret", CONTENT_FILTER, &[Arg::required("SECRET", Kind::Word)])
        .repeated()
        .since("convoy 0.2")
        .example("hook-secret whsec_UmVwbGFjZSB0aGlzIGV4YW1wbGUga2V5")
        .doc(
            "Sign each request to the hook with this secret, as http-webhook-secret does for a \
             webhook. The secret is never logged or shown.",
        ),
    Directive::new("hook-extra-headers", CONTENT_FILTER, FILE)
        .since("convoy 0.2")
        .example("hook-extra-headers /etc/convoy/hook-headers")
        .doc(
            "File of additional HTTP headers for requests to the hook, such as Authorization, one \
             \"Name: value\" per line. The file is read for each request.",
        ),
    Directive::new("hook-certificate", CONTENT_FILTER, FILE)
        .since("convoy 0.2")
        .example("hook-certificate /etc/convoy/hook.pem")
        .doc(
            "PEM file with the client certificate and its key, presented if the hook's server asks \
             for one.",
        ),
    Directive::new("hook-ca-file", CONTENT_FILTER, FILE)
        .since("convoy 0.2")
        .example("hook-ca-file /etc/ssl/certs/ca-certificates.crt")
        .doc(
            "CA certificates used to verify the hook's server. Without this directive, the \
             system's trusted CAs are used.",
        ),
    Directive::new("timeout", CONTENT_FILTER, TIME)
        .default("30s")
        .since("convoy 0.2")
        .example("timeout 10s")
        .doc(
            "How long the filter may take for one message, from connecting to its verdict; \
             between 1s and 5m. A message waits for a free connection at most as long again.",
        ),
    Directive::new("max-connections", CONTENT_FILTER, CONNECTIONS)
        .default("32")
        .since("convoy 0.2")
        .example("max-connections 16")
        .doc(
            "Maximum number of messages that each node has the filter scan at a time. A message \
             that gets no connection within timeout is deferred, whatever on-failure says.",
        ),
    Directive::new("on-failure", CONTENT_FILTER, ACTION)
        .default("defer")
        .since("convoy 0.2")
        .example("on-failure hold")
        .doc(
            "What happens to a message if the filter is down or times out: defer rejects it \
             temporarily, hold stores it on hold, and accept lets it pass unscanned. After an \
             invalid answer, accept acts like defer.",
        ),
];
