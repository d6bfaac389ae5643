//! Directives of `<domain>` that limit a queue's connections, recipients and bytes across all
//! nodes.

use super::shorthand::{
    BOOLEAN, COUNT, DATA_RATE, DOMAIN, LIMIT, NETWORK_DATA_RATE, NETWORK_LIMIT, NETWORK_RATE, RATE,
    TIME,
};
use crate::schema::directive::{Arg, Directive, Kind};

/// Limits and rates. Each applies per queue, that is, per combination of domain and virtual MTA.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("max-smtp-out", DOMAIN, LIMIT)
        .default("20")
        .since("3.0")
        .example("max-smtp-out 50")
        .doc(
            "Maximum number of concurrent connections for the queue, across all nodes of the \
             cluster. The limits of the virtual MTA and of the server also apply.",
        ),
    Directive::new("backoff-max-smtp-out", DOMAIN, LIMIT)
        .default("20")
        .example("backoff-max-smtp-out 1")
        .doc(
            "Replaces max-smtp-out while the queue is in backoff mode. If this directive is not \
             set, the limit in backoff mode is this directive's default or the value of \
             max-smtp-out, whichever is lower.",
        ),
    Directive::new("source-ip-max-smtp-out", DOMAIN, NETWORK_LIMIT)
        .repeated()
        .since("5.0")
        .example("source-ip-max-smtp-out 10.0.0.0/24 5")
        .doc(
            "Maximum number of concurrent connections for the queue from each source address in \
             the network. An address that is in no listed network has no limit of its own. If an \
             address is in several networks, the most specific one applies.",
        ),
    Directive::new("max-smtp-out-per-source-ip", DOMAIN, LIMIT)
        .default("unlimited")
        .example("max-smtp-out-per-source-ip 5")
        .doc(
            "Legacy form of source-ip-max-smtp-out. It applies to every source address that no \
             source-ip-max-smtp-out line covers.",
        ),
    Directive::new("max-connect-rate", DOMAIN, RATE)
        .default("unlimited")
        .example("max-connect-rate 30/m")
        .doc(
            "Maximum number of new connections for the queue per period, across all nodes of the \
             cluster. Connections are spaced evenly. Every connection attempt to a host counts, \
             including a reconnection that falls back to plaintext.",
        ),
    Directive::new("backoff-max-connect-rate", DOMAIN, RATE)
        .since("5.0")
        .example("backoff-max-connect-rate 1/m")
        .doc(
            "Replaces max-connect-rate while the queue is in backoff mode. If it is not set, \
             max-connect-rate also applies in backoff mode.",
        ),
    Directive::new("source-ip-max-connect-rate", DOMAIN, NETWORK_RATE)
        .repeated()
        .since("5.0")
        .example("source-ip-max-connect-rate 10.0.0.0/24 10/m")
        .doc(
            "Maximum number of new connections for the queue per period from each source address \
             in the network. An address that is in no listed network has no limit of its own. If \
             an address is in several networks, the most specific one applies.",
        ),
    Directive::new("max-msg-rate", DOMAIN, RATE)
        .default("unlimited")
        .example("max-msg-rate 1000/h")
        .doc(
            "Maximum number of recipients that the queue attempts per period, across all nodes of \
             the cluster. Every attempt counts, whether or not it succeeds. Attempts are spaced \
             evenly. The number of recipients in one transaction is limited to a fiftieth of the \
             period's limit, or to one if the limit is below 50.",
        ),
    Directive::new("backoff-max-msg-rate", DOMAIN, RATE).example("backoff-max-msg-rate 10/h").doc(
        "Replaces max-msg-rate while the queue is in backoff mode. If it is not set, \
         max-msg-rate also applies in backoff mode.",
    ),
    Directive::new("source-ip-max-msg-rate", DOMAIN, NETWORK_RATE)
        .repeated()
        .since("5.0")
        .example("source-ip-max-msg-rate 10.0.0.0/24 100/h")
        .doc(
            "Maximum number of recipients that the queue attempts per period from each source \
             address in the network. An address that is in no listed network has no limit of its \
             own. If an address is in several networks, the most specific one applies.",
        ),
    Directive::new("max-msg-per-hour", DOMAIN, COUNT)
        .alias_of("max-msg-rate")
        .since("3.0")
        .example("max-msg-per-hour 1000")
        .doc(
            "Legacy form of max-msg-rate with a period of one hour: max-msg-per-hour 1000 is \
             equivalent to max-msg-rate 1000/h. If both are set, the directive that appears later \
             applies.",
        ),
    Directive::new("backoff-max-msg-per-hour", DOMAIN, COUNT)
        .alias_of("backoff-max-msg-rate")
        .since("3.0")
        .example("backoff-max-msg-per-hour 10")
        .doc("Legacy form of backoff-max-msg-rate with a period of one hour."),
    Directive::new("max-data-volume-rate", DOMAIN, DATA_RATE)
        .default("unlimited")
        .since("5.0")
        .example("max-data-volume-rate 10g/2h")
        .doc(
            "Maximum number of message bytes that the queue delivers per period, across all nodes \
             of the cluster. Failed attempts do not count. A message of any size can be sent, even \
             if it is larger than the limit. The next message then waits for as long as those \
             bytes take at the configured rate. For example, at 10m/h, the queue sends nothing for \
             five hours after a message of 50 MB.",
        ),
    Directive::new("backoff-max-data-volume-rate", DOMAIN, DATA_RATE)
        .since("5.0")
        .example("backoff-max-data-volume-rate 500m/h")
        .doc(
            "Replaces max-data-volume-rate while the queue is in backoff mode. If it is not set, \
             max-data-volume-rate also applies in backoff mode.",
        ),
    Directive::new("source-ip-max-data-volume-rate", DOMAIN, NETWORK_DATA_RATE)
        .repeated()
        .since("5.0")
        .example("source-ip-max-data-volume-rate 10.0.0.0/24 500m/h")
        .doc(
            "Maximum number of bytes that the queue delivers per period from each source address \
             in the network. An address that is in no listed network has no limit of its own. If \
             an address is in several networks, the most specific one applies.",
        ),
    Directive::new("max-msg-per-connection", DOMAIN, LIMIT)
        .default("0")
        .example("max-msg-per-connection 100")
        .doc(
            "Maximum number of messages to send over one connection before it is closed and a \
             new one is opened. 0 means no limit.",
        ),
    Directive::new("max-rcpt-per-transaction", DOMAIN, LIMIT)
        .default("1000")
        .since("5.0")
        .example("max-rcpt-per-transaction 100")
        .doc(
            "Maximum number of recipients in one SMTP transaction. A message with more \
             recipients in the queue is sent in several transactions. 0 and unlimited mean no \
             limit.",
        ),
    Directive::new("max-rcpt-per-message", DOMAIN, LIMIT)
        .default("1000")
        .alias_of("max-rcpt-per-transaction")
        .since("3.0")
        .example("max-rcpt-per-message 100")
        .doc(
            "Old name of max-rcpt-per-transaction in domain sections. In source sections the same \
              name limits inbound messages.",
        ),
    Directive::new("max-errors-per-connection", DOMAIN, LIMIT)
        .default("unlimited")
        .example("max-errors-per-connection 10")
        .doc(
            "Close a connection after this many replies that reject a recipient, and continue on \
             a new connection.",
        ),
    Directive::new("smtp-out-rampup-interval", DOMAIN, TIME)
        .default("0")
        .since("5.0")
        .example("smtp-out-rampup-interval 10s")
        .doc(
            "Minimum interval before the queue opens an additional connection, across all nodes \
             of the cluster. A connection that only replaces another one, for instance to try \
             the next host, is not delayed.",
        ),
    Directive::new("adaptive-shaping", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.2")
        .example("adaptive-shaping no")
        .doc(
            "Find the message rate and the number of connections that the provider accepts from \
             each source address: cut them after throttling replies, and raise them slowly. The \
             configured limits still apply. A 4xx reply that matches mode=backoff counts as \
             throttling. If this directive is not set, that reply also starts backoff mode. If it \
             is set to yes, it does so only with backoff-reroute-to-virtual-mta.",
        ),
    Directive::new("adaptive-interval", DOMAIN, TIME)
        .default("1m")
        .since("convoy 0.2")
        .example("adaptive-interval 5m")
        .doc(
            "The control period of adaptive-shaping, from 1s to 1h. The limits rise at most once \
             in a period. Heavy throttling cuts them sooner.",
        ),
    Directive::new("connection-idle-timeout", DOMAIN, TIME)
        .default("0")
        .since("5.0")
        .example("connection-idle-timeout 30s")
        .doc(
            "Keep a connection open for this long after its last message, in case more mail \
             arrives for the queue. The maximum is 10 minutes. Even if this directive is set to 0, \
             an idle connection stays open for at least two seconds, or ten if the queue had to \
             reconnect within ten seconds. It ends earlier if another queue needs its connection \
             slot or takes it over (see share-connections).",
        ),
    Directive::new("share-connections", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.2")
        .example("share-connections no")
        .doc(
            "Let the queue take over an idle connection of another queue instead of opening one, \
             and let other queues take over its idle connections. Both queues must use the same \
             virtual MTA, source address, host name, host address, credentials and TLS policy.",
        ),
    Directive::new("domain-affinity", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.2")
        .example("domain-affinity no")
        .doc(
            "In a cluster, let one node send the queue's mail while the queue and its \
             next hop get little mail, so that the other nodes open no connections. Without \
             smtp-source-host, the mail leaves with that node's address and host name. If set to \
             no, the receiving node stores the mail in a partition that it leads.",
        ),
    Directive::new(
        "max-cold-virtual-mta-msg",
        DOMAIN,
        &[Arg::required("N/DAY[,N...]", Kind::Special)],
    )
    .default("0/d")
    .example("max-cold-virtual-mta-msg 100/d,200/d,400/d")
    .doc(
        "Daily warm-up quota: the number of recipients in this domain that the virtual MTA sends \
         through each of its cold virtual MTAs (see cold-virtual-mta) per day, to warm up their \
         addresses. The quota is filled with the first recipients of the day, counted across all \
         nodes of the cluster. If the value is a list, it gives one quota for each day of the \
         warm-up, and the last quota applies to all later days. A day begins at midnight, local \
         time. The command \"mtactl show warmup\" shows the progress.",
    ),
    Directive::new("hold-warm-up-when-throttled", DOMAIN, BOOLEAN)
        .default("yes")
        .since("convoy 0.3")
        .example("hold-warm-up-when-throttled no")
        .doc(
            "Do not raise the quota of max-cold-virtual-mta-msg after a day on which this domain's \
             servers throttled or blocked the address of the cold virtual MTA. Set it for the same \
             queues as that quota.",
        ),
    Directive::new(
        "queue-priority",
        DOMAIN,
        &[Arg::required("PRIORITY", Kind::Integer { min: 0, max: 100 })],
    )
    .default("50")
    .example("queue-priority 80")
    .doc(
        "Priority of the queue when total-max-smtp-out or a virtual MTA's max-smtp-out is reached. \
         The next free connection goes to the queue with the highest priority, and queues with \
         lower priority close connections to make room for it. In a cluster, each node applies \
         priorities only within its own share of a connection limit.",
    ),
    Directive::new(
        "delivery-priority",
        DOMAIN,
        &[Arg::required("PRIORITY", Kind::Integer { min: 0, max: 100 })],
    )
    .default("50")
    .alias_of("queue-priority")
    .since("3.0")
    .example("delivery-priority 80")
    .doc("Old name of queue-priority."),
    Directive::new("allow-priority-interruption", DOMAIN, BOOLEAN)
        .default("yes")
        .example("allow-priority-interruption yes")
        .doc(
            "Close this queue's connections after their current message when a queue with a higher \
             queue-priority is waiting for a connection. If set to no, Convoy keeps the \
             connections open.",
        ),
    Directive::new("allow-priority-interruption-during-transfer", DOMAIN, BOOLEAN)
        .default("no")
        .example("allow-priority-interruption-during-transfer no")
        .doc(
            "Close this queue's connections even in the middle of a message when a queue with a \
             higher queue-priority is waiting for a connection. The interrupted message does not \
             count as attempted and remains due for delivery. If the end of the data has already \
             been sent, Convoy first waits for the server's reply. This directive has no effect if \
             allow-priority-interruption is set to no.",
        ),
    Directive::new("allow-cancel-during-transfer", DOMAIN, BOOLEAN)
        .default("yes")
        .example("allow-cancel-during-transfer yes")
        .doc(
            "When another node takes over as the leader for this queue's mail, for instance at \
             shutdown, abort transfers that do not finish within three seconds. The new leader \
             sends those messages again. If set to no, Convoy gives transfers up to a minute to \
             finish; this is useful for servers that deliver the partial content of an aborted \
             message.",
        ),
];
