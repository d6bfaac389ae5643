//! Directives for the addresses that the cluster moves between its nodes.

use super::shorthand::{GLOBAL, TIME};
use crate::schema::directive::{Arg, Directive, Kind};

const ADDRESSES: &[Arg] =
    &[Arg::required("ADDRESSES", Kind::Word), Arg::optional("ATTRIBUTE=VALUE...", Kind::Special)];

const COMMAND: &[Arg] = &[Arg::required("PROGRAM [ARGUMENT...]", Kind::Rest)];
const RETRIES: &[Arg] = &[Arg::required("N", Kind::Integer { min: 0, max: 100 })];

pub(super) const TABLE: &[Directive] = &[
    Directive::new("floating-address", GLOBAL, ADDRESSES)
        .repeated()
        .since("convoy 0.3")
        .example("floating-address 192.0.2.10-192.0.2.13 group=news prefer=n2")
        .doc(
            "IPv4 or IPv6 addresses that the cluster adds to one node at a time, and moves to \
             another when that node fails, is drained or stops. ADDRESSES is one address, a range \
             FIRST-LAST, or a network, which stands for the same addresses as in \
             smtp-source-host. There can be 4096 floating addresses, of which 1024 can be IPv6. \
             With group=NAME, they stay together with the other addresses of that group; \
             otherwise each moves by itself. With interface=NAME, they are added to that \
             interface instead of the one whose network contains them. A node without the \
             interface does not get them. With prefer=NODE,NODE, they go to the first of these \
             nodes that is available, where a node is an id such as n2 or a member's name. The \
             interface and the preference apply to the whole group.",
        ),
    Directive::new("floating-address-command", GLOBAL, COMMAND)
        .node_local()
        .since("convoy 0.3")
        .example("floating-address-command /usr/local/sbin/move-addresses")
        .doc(
            "Program that this node runs when it acquires or releases a group of floating \
             addresses, for networks that move addresses through an API. No shell is involved: \
             spaces separate the arguments, unless they are in double quotes or follow a \
             backslash. The program's output goes to the log.",
        ),
    Directive::new("floating-address-command-timeout", GLOBAL, TIME)
        .node_local()
        .default("3m")
        .since("convoy 0.3")
        .example("floating-address-command-timeout 30s")
        .doc(
            "How long one run of floating-address-command may take, from 1s to 1h. A run that \
             takes longer is killed and counts as failed.",
        ),
    Directive::new("floating-address-command-retries", GLOBAL, RETRIES)
        .node_local()
        .default("2")
        .since("convoy 0.3")
        .example("floating-address-command-retries 5")
        .doc("How many more times floating-address-command is run after it has failed."),
    Directive::new("floating-address-network", GLOBAL, &[Arg::required("NETWORK", Kind::Network)])
        .node_local()
        .repeated()
        .since("convoy 0.3")
        .example("floating-address-network 192.0.2.0/24")
        .doc(
            "A network whose addresses the address service may add to this machine. The service \
             refuses all others, whatever the shared configuration says, and reads this directive \
             when it starts. A node that has CAP_NET_ADMIN and CAP_NET_RAW itself does not need \
             the service.",
        ),
    Directive::new("floating-address-socket", GLOBAL, &[Arg::required("PATH", Kind::Path)])
        .node_local()
        .default("/run/convoy-addresses/socket")
        .since("convoy 0.3")
        .example("floating-address-socket /run/convoy-addresses/socket")
        .doc(
            "Unix socket of the address service, which adds and removes floating addresses for \
             an unprivileged node. The service reads this directive when it starts.",
        ),
];
