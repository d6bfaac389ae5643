//! Tests of pools whose members have source addresses of different families.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::{Result, ensure};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Starts a node with the pool `both` of the members `four` and `six`. Each family has a domain
/// with its own queue, one in a rollup, and one behind a smart host.
async fn start(directory: &TempDir, lines: &str) -> Result<(Node, [Sink; 2])> {
    let four = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let six = Sink::on(TcpListener::bind("[::1]:0").await?, Behaviour::new(Tls::NotOffered))?;
    let (v4, v6) = (Entry::Address(Ipv4Addr::LOCALHOST), Entry::Ipv6Address(Ipv6Addr::LOCALHOST));
    let zone = HashMap::from([
        ("own.four", v4.clone()),
        ("own.six", v6.clone()),
        ("mx.four", v4),
        ("mx.six", v6),
        ("rolled.four", Entry::Mx(vec![(10, "mx.four")])),
        ("rolled.six", Entry::Mx(vec![(10, "mx.six")])),
    ]);
    let mut config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {}\n\
         <source 0/0>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n\
         <mx-rollup-list>\n mx mx.four four.rollup\n mx mx.six six.rollup\n</mx-rollup-list>\n\
         {lines}",
        dns::serve(zone).await?
    );
    for (name, sink) in [("four", &four), ("six", &six)] {
        let (address, port) = (sink.address.ip(), sink.address.port());
        config.push_str(&format!(
            "<virtual-mta {name}>\n smtp-source-host {address} {name}.example\n</virtual-mta>\n\
             <domain relayed.{name}>\n smtp-hosts mx.{name}:{port}\n</domain>\n\
             <domain own.{name}>\n default-smtp-port {port}\n</domain>\n\
             <domain {name}.rollup>\n default-smtp-port {port}\n</domain>\n"
        ));
    }
    config.push_str(
        "<virtual-mta-pool both>\n virtual-mta four\n virtual-mta six\n</virtual-mta-pool>\n",
    );
    Ok((Node::start(directory.path(), &config).await?, [four, six]))
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_mail_leaves_through_the_member_that_has_the_receivers_family() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, _sinks) = start(&directory, "<domain *>\n retry-after 1h\n</domain>\n").await?;
    // The second round finds the queues of the wrong members deferred.
    for round in 0..2 {
        let mut sent = Vec::new();
        for family in ["four", "six"] {
            for kind in ["own", "rolled", "relayed"] {
                for number in 0..2 {
                    let to = format!("u{round}{number}@{kind}.{family}");
                    node.submit(&to, "x-virtual-mta: both\n").await?;
                    sent.push((to, family));
                }
            }
        }
        for (to, family) in sent {
            assert_eq!(&node.row("d", &to).await?["vmta"], family, "{to}");
        }
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_for_one_virtual_mta_keeps_it_and_expires_with_the_real_cause() -> Result<()> {
    let directory = TempDir::new()?;
    let lines = "<domain *>\n retry-after 1s\n bounce-after 2s\n</domain>\n";
    let (node, sinks) = start(&directory, lines).await?;
    let recipients = ["u@own.four", "u@rolled.four", "u@relayed.four"];
    for to in recipients {
        node.submit(to, "x-virtual-mta: six\n").await?;
    }
    for to in recipients {
        let row = node.row("b", to).await?;
        ensure!(row["dsnStatus"].starts_with("4.4.0") && &row["vmta"] == "six", "{row:?}");
        ensure!(row["dsnDiag"].contains("has no IPv4 source address"), "{row:?}");
    }
    ensure!(sinks[0].messages().is_empty());
    node.stop().await
}
