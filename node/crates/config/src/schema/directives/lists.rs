//! Lists that other sections name: addresses, patterns, rewriting, rollups, cached domains.

use super::shorthand::{
    ADDRESS_LIST, COUNT, DNS, FILE, PATTERN, PATTERN_LIST, REWRITE_LIST, ROLLUP_LIST,
    SMTP_PATTERN_LIST, TIME,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Lines of the lists.
pub(super) const TABLE: &[Directive] = &[
    Directive::new(
        "address",
        ADDRESS_LIST,
        &[Arg::required("EMAIL or /REGEX/", Kind::EmailOrRegex)],
    )
    .repeated()
    .example("address /^bounce-/")
    .doc(
        "An address, a local part for every domain, or an expression that is looked for in \
              addresses, that belongs to the list. The last two name no domain: a processor gets \
              such mail from strangers only where relay-domain lets it in.",
    ),
    Directive::new("address-file", ADDRESS_LIST, FILE)
        .repeated()
        .since("5.0")
        .example("address-file /etc/convoy/unsubscribed")
        .doc(
            "File with an address or a local part on each line; lines that begin with # are \
              comments. A local part belongs to the list in every domain, and gets mail from \
              strangers only where relay-domain lets it in. The file is a part of the \
              configuration, like one that is included: it is read at start and reload, and \
              pushed to all nodes.",
        ),
    Directive::new("domain", ADDRESS_LIST, PATTERN)
        .repeated()
        .example("domain bounces.example.com")
        .doc("A domain, all of whose addresses belong to the list; macros may be used."),
    Directive::new(
        "header",
        PATTERN_LIST,
        &[
            Arg::required("NAME", Kind::Word),
            Arg::required("/REGEX/", Kind::Regex),
            Arg::required("RESULT", Kind::Special),
        ],
    )
    .repeated()
    .example("header X-Stream /^\\s*bulk/ virtual-mta=news")
    .doc(
        "Decide by the first header of this name. All that stands behind its colon is looked \
              at, the blank there and folded lines included. The result is virtual-mta=NAME for a \
              virtual MTA or pool, call-to:PATTERN-LIST to let another list decide, or \
              <pattern-list>: then the lines up to the closing tag decide. recipient-priority=N \
              has no effect: queue-priority says which queue comes first.",
    ),
    Directive::new(
        "mail-from",
        PATTERN_LIST,
        &[Arg::required("/REGEX/", Kind::Regex), Arg::required("RESULT", Kind::Special)],
    )
    .repeated()
    .example("mail-from /@news\\.example\\.com$/ virtual-mta=news")
    .doc(
        "Decide by the envelope sender, without angle brackets; the empty sender is an empty \
              text. Results are those of header.",
    ),
    Directive::new(
        "rcpt-to",
        PATTERN_LIST,
        &[Arg::required("/REGEX/", Kind::Regex), Arg::required("RESULT", Kind::Special)],
    )
    .repeated()
    .example("rcpt-to /@yahoo\\.example$/ virtual-mta=other")
    .doc(
        "Decide by an envelope recipient; the first recipient for whom the list has a virtual MTA \
              decides for the whole message. Results are those of header.",
    ),
    Directive::new("*", PATTERN_LIST, &[Arg::required("RESULT", Kind::Special)])
        .repeated()
        .example("* virtual-mta=other")
        .doc("Decide for all messages that no line above fits. Results are those of header."),
    Directive::new(
        "reply",
        SMTP_PATTERN_LIST,
        &[
            Arg::required("/REGEX/", Kind::Regex),
            Arg::required("ACTION[,ACTION...]", Kind::Special),
        ],
    )
    .repeated()
    .example("reply /too many connections/ mode=backoff,backoff-to-normal-after=1h")
    .doc(
        "What to do upon a reply that matches: mode=normal or mode=backoff with \
              backoff-to-normal-after=TIME, skip-mx, bounce-queue, bounce-rcpt for 4xx replies to \
              RCPT, disable-source-ip with reenable-after=TIME, defer-queue. Both modes together, \
              or skip-mx with bounce-queue, are not allowed. Every reply is looked at, good ones \
              included: its code, a blank, and its text, with the lines joined by blanks.",
    ),
    Directive::new(
        "mx",
        ROLLUP_LIST,
        &[
            Arg::required("MX", Kind::DomainPattern),
            Arg::required("NAME.rollup", Kind::Host),
            Arg::optional("WORD", Kind::Choice(&["rollup-by-ip"])),
        ],
    )
    .repeated()
    .example("mx *.mx.yahoo.example yahoo.rollup")
    .doc(
        "Put mail for domains with this mail exchanger into one queue, whose settings are those of \
              the domain section of that name. Only exchangers of lowest preference count: all \
              that are named without an asterisk have to be among them, and a pattern has to fit \
              all others. Each message goes to the exchangers of its own domain, unless the \
              rollup has smtp-hosts. With rollup-by-ip, hosts that have an address in common \
              share connections, whatever their names.",
    ),
    Directive::new(
        "mail-from",
        REWRITE_LIST,
        &[Arg::required("FROM", Kind::Word), Arg::required("TO", Kind::Word)],
    )
    .repeated()
    .since("5.0")
    .example("mail-from *@old.example.com *@new.example.com")
    .doc(
        "Rewrite an envelope sender. Both sides are USER@DOMAIN, *@DOMAIN, USER@* or <>, the empty \
              sender; FROM may be *@*, which is every sender but the empty one. What an asterisk \
              of FROM stands for is kept by one in TO. The first line that fits counts, also when \
              it changes nothing.",
    ),
    Directive::new(
        "from-domain",
        REWRITE_LIST,
        &[Arg::required("PATTERN", Kind::DomainPattern), Arg::required("DOMAIN", Kind::Host)],
    )
    .repeated()
    .since("5.0")
    .example("from-domain old.example.com new.example.com")
    .doc(
        "Rewrite the domain of the addresses in the From header; the first line that fits counts. \
              The node signs the new one. A signature that the message came with holds no more.",
    ),
    Directive::new("precached-domains-file", DNS, FILE)
        .since("5.0")
        .example("precached-domains-file /etc/convoy/hot-domains")
        .doc(
            "File with a domain on each line whose mail exchangers, and their addresses, are kept \
              in the cache; lines that begin with # are comments. The file is a part of the \
              configuration, like one that is included. Look-ups with DNSSEC, for use-dane, have a \
              cache of their own.",
        ),
    Directive::new("precached-refresh-interval", DNS, TIME)
        .default("5m")
        .since("5.0")
        .example("precached-refresh-interval 5m")
        .doc(
            "How often the records of those domains are looked up again, at most every ten \
              seconds. Name servers are asked for what is too old by then.",
        ),
    Directive::new("precached-max-domains", DNS, COUNT)
        .default("500")
        .since("5.0")
        .example("precached-max-domains 500")
        .doc("How many domains are kept at most."),
];
