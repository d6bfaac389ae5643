//! Top level: what Convoy has and PowerMTA has not.

use super::shorthand::{BOOLEAN, EMAIL, FILE, GLOBAL, SIZE, TEXT, TIME};
use crate::schema::directive::{Arg, Directive, Kind};

/// The replicated queue, administration, and fallback of encryption.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("admin-socket", GLOBAL, &[Arg::required("PATH", Kind::Path)])
        .node_local()
        .default("/run/convoy/mtad.sock")
        .at_restart()
        .since("convoy 0.1")
        .example("admin-socket /run/convoy/mtad.sock")
        .doc(
            "Unix socket on which the server takes the commands of mtactl. Who may write to the \
              socket may do everything.",
        ),
    Directive::new("cluster-listener", GLOBAL, &[Arg::required("ADDRESS:PORT", Kind::Socket)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-listener 0.0.0.0:2526")
        .doc(
            "Where this node listens for the other nodes of its cluster, for nodes that join and \
              for mtactl from elsewhere. Everything on it is mutual TLS with certificates that the \
              cluster itself issues. Without it nobody else is listened to, and no cluster can be \
              made.",
        ),
    Directive::new("cluster-address", GLOBAL, &[Arg::required("HOST:PORT", Kind::Reach)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-address mx1.example.com:2526")
        .doc(
            "How the other nodes reach the cluster-listener of this one, where that is not the \
              listener's own address, or, when it listens on all addresses, the first host-name \
              with its port.",
        ),
    Directive::new("cluster-zone", GLOBAL, &[Arg::required("NAME", Kind::Zone)])
        .node_local()
        .since("convoy 0.1")
        .example("cluster-zone eu-central-1a")
        .doc(
            "The failure domain of this node, such as an availability zone or a rack. The cluster \
              spreads the replicas of each group over as many zones as it can, and mtactl cluster \
              status says whether a whole zone may be lost. A name has up to 63 letters, digits, \
              dots, hyphens and underscores; case is ignored. The cluster must be at level 2.",
        ),
    Directive::new("health-listener", GLOBAL, &[Arg::required("ADDRESS[:PORT]", Kind::Endpoint)])
        .node_local()
        .at_restart()
        .since("convoy 0.1")
        .example("health-listener 127.0.0.1:8080")
        .doc(
            "Answers HTTP on this address and port, 8080 unless a port is given, for load balancers \
              and monitoring: /health/live says that the server runs, /health/ready whether it \
              accepts mail, /metrics gives figures in the text format of Prometheus. Nothing can \
              be changed through it and no address of mail is shown, but there is no \
              authentication either, so it belongs on an inner network. Nothing listens without \
              this line.",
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
        "Into how many independently replicated parts the queue is split. More parts spread \
              over more nodes and make more small writes. The number is fixed when a cluster is \
              first started; a different number later is refused at the start.",
    ),
    Directive::new("max-bytes-in-flight", GLOBAL, SIZE)
        .overridable()
        .default("256M")
        .since("convoy 0.1")
        .example("max-bytes-in-flight 512M")
        .doc(
            "How many bytes of messages may be received and not yet committed to the queue, over \
              all connections. Beyond it MAIL is answered with a temporary 452 reply, so that a \
              slow disk or a lost majority cannot exhaust the memory. The last quarter is for \
              clients with always-allow-relaying: strangers cannot shut them out. When an eighth \
              is in use, large messages are read four at a time, so that they do not fill the \
              rest before any is complete; the others wait, for 30 seconds at most. Slow clients \
              hold nobody up until half is in use. While large messages take turns, a node \
              whose whole memory is near this limit gives what it has freed back to the system, \
              which takes processor time.",
        ),
    Directive::new("max-bytes-in-delivery", GLOBAL, SIZE)
        .overridable()
        .at_restart()
        .default("256M")
        .since("convoy 0.1")
        .example("max-bytes-in-delivery 1G")
        .doc(
            "How many bytes of messages of more than 128k a node may have in memory to send them, \
              over all connections. A message that goes over several connections counts once. One \
              domain gets half of it at most, so that a slow receiver does not hold up the others; \
              a message that is larger than that goes by itself. Connections wait for room in \
              turn, and end after 30 seconds, which show queues tells and which counts as no \
              attempt. Smaller messages need no room.",
        ),
    Directive::new("dnssec-trust-anchors", GLOBAL, FILE)
        .overridable()
        .at_restart()
        .since("convoy 0.1")
        .example("dnssec-trust-anchors /etc/convoy/root.key")
        .doc(
            "File of DNSKEY records, one a line as in a zone file, by which DNSSEC answers are \
              validated for use-dane. It takes the place of the keys of the root zone that are \
              built in: for a private root, a zone of one's own, or a new root key.",
        ),
    Directive::new("domain-key-password", GLOBAL, &[Arg::required("PASSWORD", Kind::Word)])
        .overridable()
        .since("convoy 0.1")
        .example("domain-key-password secret")
        .doc(
            "Decrypts the private keys that domain-key names, where they are encrypted. There is \
              one password for all of them.",
        ),
    Directive::new("tls-broken-host-memory", GLOBAL, TIME)
        .default("1h")
        .since("convoy 0.1")
        .example("tls-broken-host-memory 1h")
        .doc(
            "How long a receiving host whose TLS handshake failed is spared STARTTLS, where \
              opportunistic encryption is configured, so that the failure is not paid for on every \
              connection. Hosts under require-starttls are always tried. 0 remembers nothing.",
        ),
    Directive::new("https-ca-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.1")
        .example("https-ca-file /etc/convoy/web-authorities.pem")
        .doc(
            "Authorities by which web servers are verified: those that hold MTA-STS policies and \
              those that take TLS reports. Without it the system's authorities are used. It has \
              nothing to do with smtp-tls-ca-file.",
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
        "Port of the web servers that hold MTA-STS policies. The standard knows 443 alone; \
              another one is for trying things out behind a name server of one's own.",
    ),
    Directive::new("tls-report", GLOBAL, BOOLEAN)
        .default("no")
        .since("convoy 0.1")
        .example("tls-report yes")
        .doc(
            "Count how encryption towards each domain went, and report it once a day to the \
              domains that ask for it in DNS (TLS-RPT, RFC 8460). One node makes each report, for \
              all nodes together.",
        ),
    Directive::new("tls-report-organization", GLOBAL, TEXT)
        .since("convoy 0.1")
        .example("tls-report-organization \"Example Limited\"")
        .doc("Who reports, by name, in TLS reports. Without it the first host-name is given."),
    Directive::new("tls-report-contact", GLOBAL, EMAIL)
        .since("convoy 0.1")
        .example("tls-report-contact postmaster@example.com")
        .doc(
            "Whom to ask about a TLS report. Without it tls-report-sender is given, and without \
              that postmaster at the first host-name.",
        ),
    Directive::new("tls-report-sender", GLOBAL, EMAIL)
        .since("convoy 0.1")
        .example("tls-report-sender tls-reports@example.com")
        .doc(
            "Author and envelope sender of TLS reports that go by mail. Without it they come from \
              postmaster at the first host-name, with an empty envelope sender, so that none of \
              them bounces to anybody.",
        ),
];
