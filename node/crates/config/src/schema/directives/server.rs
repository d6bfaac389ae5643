//! Top-level directives for the server's identity, addresses, relaying and resource limits.

use super::shorthand::{
    BOOLEAN, COUNT, DOMAIN_KEY, EMAIL, FILE, GLOBAL, HOST, NAME, NETWORK_LIMIT, NO_SIGNALS,
    PATTERN, SIZE_LIMIT, SOURCE_HOST, TEXT, WORD,
};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

/// The server's names, addresses and DSN settings.
pub(super) const IDENTITY: &[Directive] = &[
    Directive::new("host-name", GLOBAL, HOST)
        .overridable()
        .repeated()
        .since("3.0")
        .example("host-name mail.example.com")
        .doc(
            "Names of this server. The first one is used in greetings, EHLO, Received headers and \
             DSNs. All of them are local domains: any client may send to their postmaster and \
             their aliases, and to all their addresses if a <domain> section delivers them. The \
             default is the system's host name.",
        ),
    Directive::new("host-id", GLOBAL, COUNT)
        .node_local()
        .default("0")
        .moot("message ids are unique across servers without it")
        .example("host-id 3")
        .doc(
            "In PowerMTA, this directive gave a number that distinguished servers in the \
             Message-Id headers that they generated.",
        ),
    Directive::new("domain-suffix", GLOBAL, HOST).example("domain-suffix example.com").doc(
        "Suffix that auto-qualify-domain appends to an address whose domain has no dot. The \
         default is the part of host-name after the first dot.",
    ),
    Directive::new("origin-domain", GLOBAL, HOST)
        .since("convoy 0.5")
        .example("origin-domain example.com")
        .doc(
            "Domain for addresses that have none, such as cron's \"root\", in mail from clients \
             that have always-allow-relaying or have authenticated. It completes the envelope and \
             the headers From, Sender, Reply-To, To and Cc, before the message is signed. The \
             default is host-name.",
        ),
    Directive::new("postmaster", GLOBAL, EMAIL)
        .repeated()
        .since("3.0")
        .example("postmaster postmaster@example.com")
        .doc(
            "Address that receives mail for the bare recipient \"postmaster\" (without a domain). \
             If several addresses are listed, the first address receives the mail. The default is \
             postmaster@HOST, where HOST is the server's host name. PowerMTA also mails its own \
             warnings to all listed addresses, whereas Convoy writes its warnings to the log.",
        ),
    Directive::new("smtp-source-host", &[Scope::Global, Scope::VirtualMta], SOURCE_HOST)
        .overridable()
        .repeated()
        .since("3.0")
        .example("smtp-source-host 10.0.0.7 news.example.com")
        .doc(
            "Source address from which mail is sent. The optional second argument is the EHLO name \
             for that address; if it is omitted, Convoy uses the host name of the virtual MTA or \
             of the server. A network stands for all of its addresses. Multiple addresses are used \
             round-robin. At the top level, the setting applies to the default virtual MTA and to \
             virtual MTAs without their own address. If no source address is configured, the \
             operating system chooses the address. In a cluster, an address need not exist on \
             every node: a node that lacks the address sends through a node that has it. An \
             address that is on no running node is skipped.",
        ),
    Directive::new("name-server", GLOBAL, &[Arg::required("ADDRESS[:PORT]", Kind::Endpoint)])
        .overridable()
        .at_restart()
        .repeated()
        .since("3.0")
        .example("name-server 127.0.0.1")
        .doc(
            "DNS server to query; the default port is 53. Multiple servers are used round-robin. \
             Without this directive, the system's resolver configuration is used. The search \
             domains for the names of services always come from /etc/resolv.conf.",
        ),
    Directive::new(
        "edns-udp-length",
        GLOBAL,
        &[Arg::required("BYTES", Kind::Integer { min: 1, max: 4294967295 })],
    )
    .at_restart()
    .since("5.0r5")
    .example("edns-udp-length 1232")
    .doc(
        "Maximum size of DNS responses over UDP, advertised with EDNS. Values are clamped to the \
         range 512 to 2048. The default is 1232, or the setting in /etc/resolv.conf if the name \
         servers come from that file; PowerMTA does not use EDNS by default.",
    ),
    Directive::new("custom-dsn-from-header", GLOBAL, TEXT)
        .since("5.0")
        .example("custom-dsn-from-header \"Mail Delivery <mailer-daemon@mail.example.com>\"")
        .doc(
            "Value of the From header in failure, delay and success DSNs. Their envelope sender \
             remains null.",
        ),
    Directive::new("dsn-failed-from-template", GLOBAL, TEXT)
        .since("5.0r5")
        .example("dsn-failed-from-template \"Mail at ${hostname} <mailer-daemon@example.com>\"")
        .doc(
            "From header of failure DSNs. Variables such as ${hostname} and ${recipient} are \
             expanded.",
        ),
    Directive::new("dsn-failed-subject-template", GLOBAL, TEXT)
        .since("5.0r5")
        .example("dsn-failed-subject-template \"Not delivered: ${subject}\"")
        .doc("Subject of failure DSNs. Template variables are expanded."),
    Directive::new("dsn-failed-body-template-from", GLOBAL, FILE)
        .since("5.0r5")
        .example("dsn-failed-body-template-from /etc/convoy/failed.txt")
        .doc(
            "File with the body text of failure DSNs, at most 64 KiB of UTF-8. The variables \
             ${hostname}, ${originator}, ${recipient}, ${subject}, ${retryAfter}, \
             ${bounceAfter}, ${date}, ${timeQueued} and ${response} are expanded.",
        ),
];

/// Which recipients mail is accepted for, and where it is forwarded.
pub(super) const RELAY: &[Directive] = &[
    Directive::new("relay-domain", GLOBAL, PATTERN)
        .repeated()
        .since("3.0")
        .example("relay-domain [*.]example.com")
        .doc(
            "Accept mail for recipients in these domains from any client. Local domains need not \
             be listed. A pattern is a domain, a domain with a leading asterisk for its \
             subdomains, a domain with a leading [*.] for both, or a domain macro.",
        ),
    Directive::new(
        "relay-address",
        GLOBAL,
        &[Arg::required("EMAIL or /REGEX/", Kind::EmailOrRegex)],
    )
    .repeated()
    .since("3.0")
    .example("relay-address /^bounce-[0-9]+@example\\.com$/")
    .doc(
        "Accept mail from any client for this recipient, or for recipients that match the \
         regular expression.",
    ),
    Directive::new("relay-debug", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("relay-debug no")
        .doc(
            "Reply 450 instead of 550 when a client may not relay to a recipient, so that no \
             mail is lost while relaying is being set up.",
        ),
    Directive::new(
        "alias",
        GLOBAL,
        &[Arg::required("FROM", Kind::Word), Arg::required("TO,...", Kind::List)],
    )
    .repeated()
    .example("alias info@example.com office@example.net")
    .doc(
        "Forward incoming mail for the address FROM to the addresses TO. The alias is expanded \
         after the message's virtual MTA has been selected. If FROM has no domain, it applies to \
         all names of this host. If FROM is *@DOMAIN, it matches every address in that domain that \
         has no alias of its own. Aliases are not expanded recursively, and no address receives a \
         message twice. Untrusted clients may send to FROM if relay-domain or relay-address allows \
         that address, or if its domain is a name of this host.",
    ),
    Directive::new(
        "domain-macro",
        GLOBAL,
        &[Arg::required("NAME", Kind::Name), Arg::required("LIST", Kind::List)],
    )
    .repeated()
    .example("domain-macro webmail yahoo.example, gmail.example")
    .doc(
        "Define a name for a list of domains. The name, preceded by a dollar sign, can be used \
         wherever a domain is allowed. Macros may use other macros, and two macros joined by a \
         dot expand to all combinations; a recursive macro is an error. A comma at the end of a \
         line continues the list on the next line.",
    ),
    Directive::new("invalid-virtual-mta-fallback", GLOBAL, NAME)
        .since("5.0")
        .example("invalid-virtual-mta-fallback default-pool")
        .doc(
            "The virtual MTA or pool for messages that select a nonexistent virtual MTA, when \
             reject-invalid-virtual-mta is off. Without this directive, the default virtual MTA is \
             used.",
        ),
    Directive::new(
        "include-headers-from",
        &[Scope::Global, Scope::VirtualMta, Scope::VirtualMtaPool],
        FILE,
    )
    .repeated()
    .example("include-headers-from /etc/convoy/headers")
    .doc(
        "File of headers, at most 16 KB, that are inserted after the Received headers of outgoing \
         messages. If the directive is set at the top level, in the virtual MTA and in its pools, \
         the headers from all of these files are inserted. Like an included file, the file is part \
         of the configuration.",
    ),
    Directive::new(
        "domain-key",
        &[Scope::Global, Scope::VirtualMta, Scope::VirtualMtaPool, Scope::DomainKeyList],
        DOMAIN_KEY,
    )
    .repeated()
    .example("domain-key s2024,example.com,/etc/convoy/s2024.pem")
    .doc(
        "A DKIM key. The value has three parts, separated by commas: the selector, the domain (or \
         an asterisk for any domain), and the file with the private key (RSA of at least 1024 \
         bits, or Ed25519). Spaces around the commas are ignored. Convoy uses the first key whose \
         domain is the domain of the signing identity (see dkim-identity) or a parent of that \
         domain. Keys of the virtual MTA and its pool take precedence over top-level keys. Keys \
         are loaded together with the configuration.",
    ),
    Directive::new("mailmerge-expands-undefined-variables", GLOBAL, BOOLEAN)
        .default("yes")
        .example("mailmerge-expands-undefined-variables yes")
        .doc(
            "Expand an undefined mail merge variable to the empty string. If set to no, Convoy \
             leaves the variable in the message as written.",
        ),
    Directive::new(
        "enable-signals",
        &[Scope::Global, Scope::VirtualMta, Scope::VirtualMtaPool],
        WORD,
    )
    .default("false")
    .moot(NO_SIGNALS)
    .since("5.0")
    .example("enable-signals true,subaccount=7")
    .doc(
        "In PowerMTA, this directive enabled the reporting of events to SparkPost Signals, for a \
         subaccount or according to a <signals-filter>.",
    ),
];

/// Connections and resources of the server as a whole.
pub(super) const LIMITS: &[Directive] = &[
    Directive::new("total-max-smtp-out", GLOBAL, COUNT)
        .overridable()
        .default("1200")
        .since("3.0")
        .example("total-max-smtp-out 2000")
        .doc(
            "Maximum number of concurrent outbound connections on one node, over all queues; the \
             limit applies to each node of a cluster separately. PowerMTA's default is 1200 or \
             200, depending on the licence; Convoy uses the larger value.",
        ),
    Directive::new("total-max-file", GLOBAL, COUNT)
        .overridable()
        .since("3.0")
        .example("total-max-file 10")
        .doc(
            "Maximum number of messages that one node writes to files concurrently, over all \
             queues with \"type file\". If this directive is not set or is 0, only the queues' \
             max-smtp-out and total-max-smtp-out apply.",
        ),
    Directive::new(
        "max-memory-usage-percent",
        GLOBAL,
        &[Arg::required("PERCENT", Kind::Integer { min: 1, max: 100 })],
    )
    .overridable()
    .default("90")
    .since("5.0r5")
    .example("max-memory-usage-percent 90")
    .doc(
        "Reply 452 to MAIL while the server uses more than this percentage of the host's memory, \
         or of its cgroup's limit if that is lower. Usage is checked once a second. \
         While usage is above the limit, Convoy also stops reading the pickup directory, but \
         continues to deliver mail.",
    ),
    Directive::new(
        "mx-connection-limit",
        GLOBAL,
        &[
            Arg::required("MX", Kind::DomainPattern),
            Arg::required("N", Kind::IntegerOrUnlimited { min: 0, max: 4294967295 }),
        ],
    )
    .repeated()
    .since("5.0")
    .example("mx-connection-limit *.mx.example.net 20")
    .doc(
        "Maximum number of concurrent connections from each source address to each MX host whose \
         name matches, across all queues and all nodes of the cluster. If several patterns \
         match, the most specific one applies.",
    ),
    Directive::new("ip-connection-limit", GLOBAL, NETWORK_LIMIT)
        .repeated()
        .since("5.0")
        .example("ip-connection-limit 192.0.2.0/24 20")
        .doc(
            "Maximum number of concurrent connections from each source address to each address \
             in the network, across all queues and all nodes of the cluster. If several networks \
             match, the most specific one applies.",
        ),
    Directive::new("track-time-first-attempt", GLOBAL, BOOLEAN)
        .default("no")
        .since("5.0r5")
        .example("track-time-first-attempt yes")
        .doc(
            "Fill the accounting field timeFirstAttempt with the time of the first attempt to \
              deliver the message.",
        ),
    Directive::new("track-dmarc-alignment", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("track-dmarc-alignment yes")
        .doc(
            "Compare the DKIM and envelope sender domains of outbound mail with its From domain, \
             for the metric convoy_dmarc_alignment_recipients_total. Naming the accounting field \
             dmarcAlignment in record-fields has the same effect. DMARC records are looked up in \
             the background, and delivery never waits for them.",
        ),
];

/// Directives about PowerMTA's process or licence, which have no effect in Convoy.
pub(super) const NO_EFFECT: &[Directive] = &[
    Directive::new("run-as-root", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .at_restart()
        .moot("the server's user is set by the service or command that starts it")
        .example("run-as-root no")
        .doc(
            "In PowerMTA, this directive kept root privileges after startup. Convoy needs \
             privileges only to open ports below 1024, and the service file that ships with it \
             grants only that privilege.",
        ),
    Directive::new("thread-min-priority", GLOBAL, WORD)
        .node_local()
        .default("15")
        .moot("the process priority is set by the service or command that starts the server")
        .example("thread-min-priority 15")
        .doc("In PowerMTA, this directive gave the lowest scheduling priority of threads on Unix."),
    Directive::new("thread-max-priority", GLOBAL, WORD)
        .node_local()
        .default("0")
        .moot("the process priority is set by the service or command that starts the server")
        .example("thread-max-priority 0")
        .doc(
            "In PowerMTA, this directive gave the highest scheduling priority of threads on Unix.",
        ),
    Directive::new("thread-reuse", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .moot("connections do not have their own threads, so there are none to reuse")
        .example("thread-reuse yes")
        .doc("In PowerMTA, this directive kept finished threads for later connections."),
    Directive::new("volume-audit-api-key", GLOBAL, TEXT)
        .since("5.0r5")
        .moot("there is no licence that requires volume reporting")
        .example("volume-audit-api-key 0123456789abcdef")
        .doc(
            "In PowerMTA, this directive gave the key for reporting the volume sent under a \
             licence.",
        ),
    Directive::new("pmc-acct-min-free-space", GLOBAL, SIZE_LIMIT)
        .overridable()
        .default("unlimited")
        .since("5.0")
        .moot("no accounting data is kept for the PowerMTA Management Console")
        .example("pmc-acct-min-free-space 10G")
        .doc(
            "In PowerMTA, this directive gave the amount of free space below which accounting data \
             for the management console was deleted.",
        ),
];
