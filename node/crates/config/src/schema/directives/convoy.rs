//! Top-level directives that exist in Convoy but not in PowerMTA.

use super::shorthand::{BOOLEAN, EMAIL, FILE, GLOBAL, SIZE, TEXT, TIME};
use crate::schema::directive::{Arg, Directive, Kind};

/// Clustering, the replicated queue, administration, and TLS fallback and reporting.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("admin-socket", GLOBAL, &[Arg::required("PATH", Kind::Path)])
        .node_local()
        .default("/run/convoy/mtad.sock")
        .at_restart()
        .since("convoy 0.1")
        .example("admin-socket /run/convoy/mtad.sock")
        .doc(
            "Unix socket on which the server accepts commands from mtactl. Any user who can \
             write to the socket has full control of the server.",
        ),
    Directive::new("cluster-listener", GLOBAL, &[Arg::required("ADDRESS:PORT", Kind::Socket)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-listener 0.0.0.0:2526")
        .doc(
            "Address on which this node listens for the other nodes of its cluster, for joining \
             nodes and for remote mtactl. All connections use mutual TLS with certificates that \
             the cluster itself issues. Without this directive the node accepts none of these \
             connections and cannot form a cluster.",
        ),
    Directive::new("cluster-address", GLOBAL, &[Arg::required("HOST:PORT", Kind::Reach)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-address mx1.example.com:2526")
        .doc(
            "Address that other nodes use to reach this node's cluster-listener. The default is \
             the address of cluster-listener. If cluster-listener listens on all addresses, the \
             default is the first host-name with the listener's port.",
        ),
    Directive::new("cluster-zone", GLOBAL, &[Arg::required("NAME", Kind::Zone)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-zone eu-central-1a")
        .doc(
            "The failure domain of this node, such as an availability zone or a rack. The \
             cluster spreads the replicas of each Raft group over as many zones as possible, and \
             mtactl cluster status shows whether it can survive the loss of a whole zone. A name \
             consists of up to 63 letters, digits, dots, hyphens and underscores, and is \
             case-insensitive.",
        ),
    Directive::new("retry-from-other-node", GLOBAL, BOOLEAN)
        .default("yes")
        .since("convoy 0.5")
        .example("retry-from-other-node no")
        .doc(
            "In a cluster, try mail from one other node after a reply that refuses the connection \
             or the source address. The mail stays within the source addresses of its virtual MTA \
             or pool. Throttling, greylisting and replies about the recipient, the sender or the \
             message never change the address. After a failure without a reply, another node is \
             tried regardless of this directive.",
        ),
    Directive::new("provider-rules", GLOBAL, BOOLEAN)
        .default("yes")
        .since("convoy 0.7")
        .example("provider-rules no")
        .doc(
            "Apply the built-in rules for receivers, below all settings of the configuration. \
             The domains of each large provider share a queue, which has that provider's limits. \
             At any receiver, a 5xx reply about a limit defers the mail. A block defers it too, \
             and disables the source address for that queue until reenable-source-ip-after.",
        ),
    Directive::new("hold-failing-mail", GLOBAL, BOOLEAN)
        .default("yes")
        .since("convoy 0.6")
        .example("hold-failing-mail no")
        .doc(
            "When mail that works elsewhere, or has worked before, starts to fail, hold the \
             narrowest group that explains it: a node, a source address, a server, a recipient \
             domain, a route, a sender domain, or a tenant's or job's mail to one receiver. A \
             suppression for a bounce expires after a week unless a second observation confirms \
             it. This includes hold-refusal-waves, so the default is no if that directive is set \
             to no.",
        ),
    Directive::new("hold-refusal-waves", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.5")
        .example("hold-refusal-waves yes")
        .doc(
            "The part of hold-failing-mail that concerns providers and recipient domains: keep \
             mail queued while a provider calls many recipients dead whose previous mail it has \
             accepted, or refuses many with the same unknown reply. \
             The suppressions from the first of these refusals are withdrawn. A 5xx reply to MAIL \
             in unknown words is deferred three times. Earlier deliveries are looked up in the \
             history.",
        ),
    Directive::new("refusal-wave-max-duration", GLOBAL, TIME)
        .default("12h")
        .since("convoy 0.5")
        .example("refusal-wave-max-duration 8h")
        .doc(
            "The longest duration of a hold, from 1s to 7d. Mail that is still refused \
             after this time bounces as expired, and its recipients are not suppressed.",
        ),
    Directive::new("cluster-election-timeout", GLOBAL, TIME)
        .default("1s")
        .since("convoy 0.3")
        .example("cluster-election-timeout 3s")
        .doc(
            "How long the leader of a Raft group may be silent before the other nodes elect a new \
             one, from 1s to 10s. The timeouts of other calls between nodes grow with it. Allow \
             one second for every 150 ms of round-trip time between nodes, so 7s for the longest \
             supported round trip of 1 s. Failover takes up to one and a half times this long, \
             plus three round trips. The value can be changed while the cluster is under load.",
        ),
    Directive::new("health-listener", GLOBAL, &[Arg::required("ADDRESS[:PORT]", Kind::Endpoint)])
        .node_local()
        .at_restart()
        .since("convoy 0.1")
        .example("health-listener 127.0.0.1:8081")
        .doc(
            "Serve HTTP health checks for load balancers and monitoring on this address; the \
             default port is 8080. /health/live reports that the server is running, \
             /health/ready reports whether it accepts mail, and /metrics serves metrics in the \
             Prometheus text format. The listener is read-only and shows no email addresses, but \
             it has no authentication, so keep it on a private network. Without this directive \
             there is no health listener.",
        ),
    Directive::new(
        "queue-partitions",
        GLOBAL,
        &[Arg::required("N", Kind::Integer { min: 1, max: 64 })],
    )
    .node_local()
    .default("8")
    .at_restart()
    .since("convoy 0.1")
    .example("queue-partitions 8")
    .doc(
        "Number of independently replicated partitions that the queue is split into. More \
         partitions can be spread over more nodes, but cause more small writes. The number is \
         fixed when a cluster is first started; a node that is later configured with a different \
         number refuses to start.",
    ),
    Directive::new(
        "worker-threads",
        GLOBAL,
        &[Arg::required("N", Kind::Integer { min: 1, max: 1024 })],
    )
    .node_local()
    .at_restart()
    .since("convoy 0.4")
    .example("worker-threads 4")
    .doc(
        "Number of CPU cores that all thread pools of the node assume. A node starts several \
         threads for each. The default is the number of cores on which the process may run, or \
         the CPU limit of its cgroup, rounded down, if that is lower. Set it in a container that \
         has no CPU limit and runs on a large machine.",
    ),
    Directive::new("max-bytes-in-flight", GLOBAL, SIZE)
        .overridable()
        .default("256M")
        .since("convoy 0.1")
        .example("max-bytes-in-flight 512M")
        .doc(
            "Maximum number of message bytes that have been received but not yet committed to the \
             queue, over all connections. Above the limit, MAIL gets a temporary 452 reply, so \
             that a slow disk or a lost quorum cannot exhaust memory. The last quarter of the \
             limit is reserved for clients with always-allow-relaying, so that untrusted clients \
             cannot lock them out. Once an eighth of the limit is in use, Convoy reads only four \
             large messages at a time, so that incomplete messages do not fill the rest; other \
             large messages wait for at most 30 seconds. A slow client does not make other clients \
             wait unless half of the limit is in use. On a node with less than 2 GiB of memory, \
             the default is an eighth of the memory, and at least 32M.",
        ),
    Directive::new("max-bytes-in-delivery", GLOBAL, SIZE)
        .overridable()
        .at_restart()
        .default("256M")
        .since("convoy 0.1")
        .example("max-bytes-in-delivery 1G")
        .doc(
            "Maximum number of bytes that a node may hold in memory to deliver messages larger \
             than 128k, over all connections. Smaller messages do not count against the limit, and \
             a message that is sent over several connections counts once. One domain may use at \
             most half of the limit, so that a slow receiver does not delay other domains. A \
             message that is larger than half of the limit is still sent, but uses its domain's \
             whole share. Connections wait for memory in order of arrival, and are closed after \
             waiting 30 seconds. Such a timeout appears in the output of \"mtactl show queues\" \
             and does not count as a delivery attempt. On a node with less than 2 GiB of memory, \
             the default is an eighth of the memory, and at least 32M.",
        ),
    Directive::new("dnssec-trust-anchors", GLOBAL, FILE)
        .overridable()
        .at_restart()
        .since("convoy 0.1")
        .example("dnssec-trust-anchors /etc/convoy/root.key")
        .doc(
            "File of DNSKEY records, one per line in zone file format, used as trust anchors to \
             validate DNSSEC responses for use-dane. These records replace the built-in keys of \
             the root zone. Use this directive for a private root, a zone of your own or a new \
             root key.",
        ),
    Directive::new("domain-key-password", GLOBAL, &[Arg::required("PASSWORD", Kind::Word)])
        .overridable()
        .since("convoy 0.1")
        .example("domain-key-password secret")
        .doc(
            "Password that decrypts the encrypted private keys named by domain-key. The same \
             password is used for all keys.",
        ),
    Directive::new("tls-broken-host-memory", GLOBAL, TIME)
        .default("1h")
        .since("convoy 0.1")
        .example("tls-broken-host-memory 1h")
        .doc(
            "How long Convoy skips STARTTLS for a receiving host after a TLS handshake with that \
             host has failed. This avoids repeating the failure on every connection. The directive \
             applies only to opportunistic TLS: if require-starttls is set, TLS is always \
             attempted. If set to 0, Convoy does not remember failures.",
        ),
    Directive::new("https-ca-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.1")
        .example("https-ca-file /etc/convoy/web-authorities.pem")
        .doc(
            "CA certificates used to verify the web servers that serve MTA-STS policies, \
             receive TLS reports or issue OAuth tokens. Without this directive, the system's \
             trusted CAs are used. It is independent of smtp-tls-ca-file.",
        ),
    Directive::new(
        "mta-sts-port",
        GLOBAL,
        &[Arg::required("PORT", Kind::Integer { min: 1, max: 65_535 })],
    )
    .overridable()
    .default("443")
    .since("convoy 0.1")
    .example("mta-sts-port 443")
    .doc(
        "Port from which MTA-STS policies are fetched. The standard allows only 443; other ports \
         are for testing with your own name server.",
    ),
    Directive::new("tls-report", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.1")
        .example("tls-report yes")
        .doc(
            "Count TLS successes and failures for each recipient domain, and send a daily report \
             to the domains that request one in DNS (TLS-RPT, RFC 8460). Each report is \
             generated by one node and covers the whole cluster.",
        ),
    Directive::new("tls-report-organization", GLOBAL, TEXT)
        .since("convoy 0.1")
        .example("tls-report-organization \"Example Limited\"")
        .doc(
            "Name of the reporting organisation in TLS reports. The default is the first \
             host-name.",
        ),
    Directive::new("tls-report-contact", GLOBAL, EMAIL)
        .since("convoy 0.1")
        .example("tls-report-contact postmaster@example.com")
        .doc(
            "Contact address given in TLS reports. The default is tls-report-sender or, if that is \
             not set, postmaster@HOST, where HOST is the first host-name.",
        ),
    Directive::new("tls-report-sender", GLOBAL, EMAIL)
        .since("convoy 0.1")
        .example("tls-report-sender tls-reports@example.com")
        .doc(
            "From address and envelope sender of TLS reports that are sent by email. By default, \
             the From address is postmaster@HOST, where HOST is the first host-name, and the \
             envelope sender is null so that the reports cause no bounces.",
        ),
];
