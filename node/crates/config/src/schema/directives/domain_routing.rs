//! Directives of `<domain>` for routing, timeouts and the use of ESMTP extensions.

use super::shorthand::{BOOLEAN, DOMAIN, EMAIL, GOODMAIL, INCLUDED, LIST, TIME, WORD};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

/// Delivery method and route.
pub(super) const ROUTE: &[Directive] = &[
    Directive::new(
        "type",
        DOMAIN,
        &[Arg::required(
            "METHOD",
            Kind::Choice(&["smtp", "pipe", "file", "discard", "http-delivery"]),
        )],
    )
    .default("smtp")
    .since("3.0")
    .example("type discard")
    .doc(
        "Delivery method. The method \"smtp\" sends the mail by SMTP; \"file\" writes it to files \
         (see file-destination); \"pipe\" passes it to a program (see the directive \"command\"); \
         \"http-delivery\" posts it to a web server (see http-delivery-url); and \"discard\" drops \
         the mail and counts every recipient as delivered.",
    ),
    Directive::new("smtp-hosts", DOMAIN, &[Arg::required("HOSTS", Kind::Rest)])
        .example("smtp-hosts mx1.example.net:2525,mx2.example.net;[10.0.0.9]")
        .doc(
            "Send to these hosts instead of the domain's MX hosts. Commas separate hosts of \
             equal preference, which are used in random order; semicolons separate preference \
             levels, which are tried in order. A host is a name, an address in brackets (IPv6 as \
             [IPv6:...]), or lookup-mx:DOMAIN for the MX hosts of another domain, each with an \
             optional port. An empty string clears an inherited route.",
        ),
    Directive::new("route", DOMAIN, &[Arg::required("HOSTS", Kind::Rest)])
        .alias_of("smtp-hosts")
        .since("3.0")
        .example("route [10.0.0.9]:2525")
        .doc("Old name of smtp-hosts."),
    Directive::new("queue-to", DOMAIN, WORD).example("queue-to yahoo.example").doc(
        "Put mail for this domain into another domain's queue, so that both share that \
             queue's limits, connections and route. A domain whose own lines differ from that \
             queue's settings keeps a queue of its own, with the same route and limits. An empty \
             string clears an inherited value.",
    ),
    Directive::new(
        "default-smtp-port",
        DOMAIN,
        &[Arg::required("PORT", Kind::Integer { min: 1, max: 65535 })],
    )
    .default("25")
    .example("default-smtp-port 2525")
    .doc("Port of the receiving hosts, unless smtp-hosts names another one."),
    Directive::new("disable-mx-rollup", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("disable-mx-rollup yes")
        .doc(
            "Keep this domain in its own queue even if mx-rollup-list would merge it with other \
             domains.",
        ),
    Directive::new(
        "include",
        &[Scope::Global, Scope::Source, Scope::Domain, Scope::VirtualMta, Scope::SmtpPatternList],
        INCLUDED,
    )
    .anywhere()
    .repeated()
    .example("include /etc/convoy/domains/*.conf")
    .doc(
        "Read another file at this point. Wildcards select several files, which are read in name \
         order. Relative names are resolved against the directory of the including file. Inside \
         a section, the file contains directives of that section. URLs, which later versions of \
         PowerMTA fetch, are rejected.",
    ),
];

/// How long to wait for the receiving server.
pub(super) const TIMEOUTS: &[Directive] = &[
    Directive::new("connect-timeout", DOMAIN, TIME)
        .default("20s")
        .example("connect-timeout 30s")
        .doc(
            "How long to wait for a TCP connection to one address. After 250 ms, the next address \
             of the same MX preference is tried as well. A less preferred \
             host joins after 10 seconds, unless this timeout is longer than its default, or \
             after 2 seconds if all of them have recently been silent.",
        ),
    Directive::new("smtp-greeting-timeout", DOMAIN, TIME)
        .default("5m")
        .example("smtp-greeting-timeout 1m")
        .doc("How long to wait for the server's greeting."),
    Directive::new("data-send-timeout", DOMAIN, TIME)
        .default("3m")
        .example("data-send-timeout 3m")
        .doc(
            "How long the server may take to accept the next block of a message that is being \
             sent.",
        ),
    Directive::new("smtp-data-termination-timeout", DOMAIN, TIME)
        .default("10m")
        .since("5.0")
        .example("smtp-data-termination-timeout 10m")
        .doc(
            "How long to wait for the server's reply after the end of a message has been sent. A \
             short timeout causes duplicate deliveries, because the server may already have \
             accepted the message. With \"type pipe\", this directive sets how long the program \
             may run. With \"type http-delivery\", it sets how long the web server may go without \
             reading or responding.",
        ),
];

const SENDER_ID: &str =
    "receivers no longer check Sender ID; check-spf-outbound checks envelope senders";

/// The use of the server's ESMTP extensions, and changes to the message.
pub(super) const PROTOCOL: &[Directive] = &[
    Directive::new("ignore-8bitmime", DOMAIN, BOOLEAN)
        .default("no")
        .example("ignore-8bitmime no")
        .doc(
            "Send 8-bit content without BODY=8BITMIME even if the server offers 8BITMIME. \
             Servers that do not offer it receive such content unchanged, unless \
             convert-to-7bit is set.",
        ),
    Directive::new("convert-to-7bit", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.2")
        .example("convert-to-7bit no")
        .doc(
            "If the server does not offer 8BITMIME, encode the 8-bit parts of a message as \
             quoted-printable or base64, down to 32 levels of nesting. Header fields and signed \
             or encrypted multiparts are not converted. Convoy signs the converted message. If \
             this directive is not set, a message that was submitted with a DKIM or ARC signature \
             is sent as it is. If it is set to yes, such a signature becomes invalid.",
        ),
    Directive::new("ignore-chunking", DOMAIN, BOOLEAN)
        .default("yes")
        .example("ignore-chunking no")
        .doc(
            "Act as if the server did not offer CHUNKING, and send messages with DATA. Set it to \
             no to use BDAT with servers that are known to implement it correctly.",
        ),
    Directive::new("pipeline-messages", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.6")
        .example("pipeline-messages no")
        .doc(
            "While mail is waiting, send the first commands of the next message together with the \
             end of the current one, if the server offers PIPELINING. This saves a round trip per \
             message. If set to no, each message begins after the reply to the previous one.",
        ),
    Directive::new("ignore-pipelining", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("ignore-pipelining yes")
        .doc(
            "Act as if the server did not offer PIPELINING, and wait for each reply before the \
              next command.",
        ),
    Directive::new("ignore-dsn", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("ignore-dsn no")
        .doc(
            "Act as if the server did not offer DSN. DSN requests are then not passed on, as \
             with servers that lack the extension.",
        ),
    Directive::new("pix-bug-workaround", DOMAIN, BOOLEAN)
        .default("yes")
        .example("pix-bug-workaround yes")
        .doc(
            "Send the final dot of a message in a separate packet to servers behind a PIX \
             firewall, which is recognised by ten or more asterisks in the greeting.",
        ),
    Directive::new("check-spf-outbound", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("check-spf-outbound no")
        .doc(
            "Before sending, check the source address against the SPF record of the sender's \
             domain. If the check passes, the message is sent. After a temporary error, the \
             message is retried later. With any other result, including a domain that has no SPF \
             record, the message bounces with status 5.7.23. The check requires smtp-source-host: \
             mail is not checked if the operating system chooses its source address. Mail with a \
             null sender, such as DSNs, is not checked either.",
        ),
    Directive::new("check-mfrom-outbound", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SENDER_ID)
        .since("3.0")
        .example("check-mfrom-outbound no")
        .doc(
            "In PowerMTA, this directive checked the envelope sender of outgoing mail against the \
             Sender ID rules.",
        ),
    Directive::new("check-pra-outbound", DOMAIN, BOOLEAN)
        .default("no")
        .moot(SENDER_ID)
        .since("3.0")
        .example("check-pra-outbound no")
        .doc(
            "In PowerMTA, this directive checked the purported responsible address of outgoing \
             mail against the Sender ID rules.",
        ),
    Directive::new("remove-header", DOMAIN, LIST)
        .since("5.0")
        .example("remove-header X-Internal")
        .doc(
            "Headers to remove from messages to this domain when they are sent. Names are \
             case-insensitive, and all occurrences are removed. The headers are removed before \
             the message is signed, and remain available to accounting. An empty string clears \
             an inherited list.",
        ),
    Directive::new("bcc-upon-delivery", DOMAIN, EMAIL)
        .since("5.0")
        .example("bcc-upon-delivery archive@example.com")
        .doc(
            "Address that receives a copy of each message that was delivered to this domain. \
             Convoy sends one copy per transaction, regardless of the number of recipients. The \
             copy is the message as it was accepted. It has a null sender, so a failure to deliver \
             the copy shows only in the copy's accounting record. Convoy makes no copies of these \
             copies, or of other mail that it generates itself. An empty string clears an \
             inherited address.",
        ),
    Directive::new(
        "dsn-format",
        DOMAIN,
        &[Arg::required("FORMAT", Kind::Choice(&["standard", "plain-text"]))],
    )
    .default("standard")
    .example("dsn-format standard")
    .doc(
        "Format of DSNs sent to senders in this domain. The value \"standard\" selects the format \
         of RFC 3464, and \"plain-text\" selects a single plain text part, which is not \
         machine-readable.",
    ),
    Directive::new("deliver-local-dsn", DOMAIN, BOOLEAN)
        .default("yes")
        .since("3.0")
        .example("deliver-local-dsn no")
        .doc(
            "Send DSNs to senders in this domain. The newer directive suppress-local-dsn controls \
             DSNs by the source of the message rather than by the sender's domain.",
        ),
    Directive::new("bounce-address", DOMAIN, EMAIL)
        .moot("no PowerMTA guide documents it; use a <rewrite-list> to change the return path")
        .since("3.0")
        .example("bounce-address bounces@example.com")
        .doc(
            "The meaning of this PowerMTA directive is not documented. The directive is known from \
             only one old configuration.",
        ),
    Directive::new("add-gm-token", DOMAIN, BOOLEAN)
        .default("no")
        .since("3.0")
        .moot(GOODMAIL)
        .example("add-gm-token no")
        .doc("In PowerMTA, this directive added Goodmail tokens to mail for this domain."),
];
