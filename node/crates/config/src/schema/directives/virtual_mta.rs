//! Directives of `<virtual-mta>` and `<virtual-mta-pool>`.

use super::shorthand::{BOOLEAN, DATA_RATE, HOST, LIMIT, NAME, POOL, RATE, SOURCE_HOST, VMTA};
use crate::schema::directive::{Directive, Scope};

/// Directives of `<virtual-mta NAME>`.
pub(super) const MEMBERS: &[Directive] = &[
    Directive::new("host-name", VMTA, HOST).since("3.0").example("host-name news.example.com").doc(
        "Name for EHLO and the Received header of mail sent by this virtual MTA, unless \
             smtp-source-host gives a name for the source address.",
    ),
    Directive::new("smtp-source-ip", VMTA, SOURCE_HOST)
        .alias_of("smtp-source-host")
        .repeated()
        .since("3.0")
        .example("smtp-source-ip 10.0.0.7")
        .doc(
            "Old name of smtp-source-host, usually combined with a host-name directive for the \
             EHLO name.",
        ),
    Directive::new("max-smtp-out", VMTA, LIMIT)
        .default("unlimited")
        .example("max-smtp-out 200")
        .doc(
            "Maximum number of concurrent connections for all queues of this virtual MTA \
             together, across all nodes of the cluster.",
        ),
    Directive::new("cold-virtual-mta", &[Scope::VirtualMta, Scope::VirtualMtaPool], NAME)
        .repeated()
        .example("cold-virtual-mta news-new")
        .doc(
            "Name of a cold virtual MTA: a virtual MTA that must be warmed up because receivers do \
             not know its address yet. The first messages of each day, up to \
             max-cold-virtual-mta-msg, are sent through the cold virtual MTA instead of the \
             virtual MTA that contains this directive. Multiple cold virtual MTAs are used \
             round-robin, and each gets the full quota. In a pool, this is the default for members \
             that do not set it.",
        ),
    Directive::new("auto-cold-virtual-mta", VMTA, SOURCE_HOST)
        .repeated()
        .since("3.0")
        .example("auto-cold-virtual-mta 10.0.0.8 new.example.com")
        .doc(
            "Legacy form of cold-virtual-mta that creates the cold virtual MTA automatically. The \
             new virtual MTA sends from the given address and has the settings of the virtual MTA \
             that contains this directive. Its name is the name of that virtual MTA with \"-cold\" \
             appended. The directive has been obsolete since PowerMTA 4.5.",
        ),
    Directive::new("max-smtp-msg-rate", &[Scope::VirtualMta, Scope::VirtualMtaPool], RATE)
        .default("unlimited")
        .since("5.0")
        .example("max-smtp-msg-rate 100000/h")
        .doc(
            "Maximum number of recipients that all queues of the virtual MTA attempt per period, \
             across all nodes of the cluster. In a pool, this is the default for members that do \
             not set it.",
        ),
    Directive::new(
        "max-smtp-data-volume-rate",
        &[Scope::VirtualMta, Scope::VirtualMtaPool],
        DATA_RATE,
    )
    .default("unlimited")
    .since("5.0")
    .example("max-smtp-data-volume-rate 10g/h")
    .doc(
        "Maximum number of message bytes that all queues of the virtual MTA deliver per period, \
         across all nodes of the cluster. In a pool, this is the default for members that do not \
         set it.",
    ),
    Directive::new("rewrite-list", &[Scope::VirtualMta, Scope::VirtualMtaPool], NAME)
        .since("5.0")
        .example("rewrite-list brand")
        .doc(
            "Name of the <rewrite-list> section that is applied, at each delivery attempt, to mail \
             that the virtual MTA delivers. The receiving server sees the rewritten sender. \
             Accounting records of deliveries, failures and delays show the rewritten sender too, \
             and DSNs are sent to that address. Receipt records and the queue keep the original \
             sender. Mail that Convoy generates itself is not rewritten. In a pool, this directive \
             sets the default for members that do not set it.",
        ),
];

/// Directives of `<virtual-mta-pool NAME>`.
pub(super) const POOL_LINES: &[Directive] = &[
    Directive::new("virtual-mta", POOL, NAME)
        .repeated()
        .since("3.0")
        .example("virtual-mta news-1")
        .doc(
            "A member of the pool. Recipients are distributed round-robin among the members; a \
             member that is listed several times gets a proportionally larger share.",
        ),
    Directive::new("route-around-blocks", POOL, BOOLEAN)
        .default("no")
        .since("convoy 0.2")
        .example("route-around-blocks yes")
        .doc(
            "While all source addresses of a member are disabled for a provider, give that \
             member's share of the pool's mail for the provider, new and queued, to one other \
             member. If the provider blocks that member too, the diversion stops. A cold virtual \
             MTA never takes diverted mail.",
        ),
    Directive::new("max-smtp-out", POOL, LIMIT)
        .default("unlimited")
        .since("5.0")
        .example("max-smtp-out 200")
        .doc(
            "Maximum number of concurrent connections for each member that does not set its own \
             max-smtp-out.",
        ),
];
