//! The upgrade from release 0.4.0, which has format 4.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Launch, Node, base_config};
use convoy_tests::outcomes::{report, wait_for_report};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

use super::isolated::upgrade_cluster;
use super::rolling::{Release, upgrade_single_node};
use super::{FINISH, Version};

const RELEASE: Release = Release { printed: "0.4.0", format: 4 };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries and root: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    upgrade_cluster(RELEASE, module_path!()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_single_node_can_be_rolled_back_until_the_upgrade_is_finished() -> Result<()> {
    upgrade_single_node("", env!("CARGO_PKG_VERSION")).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn the_figures_of_the_release_carry_over_into_the_table_of_outcomes() -> Result<()> {
    const NEW_QUESTION: &str = "--since 3d --tenant acme --by provider";
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone@", "550 5.1.1 no such user");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let (path, names) = (directory.path(), dns::serve(HashMap::new()).await?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\n\
         <source 0/0>\n always-allow-relaying yes\n default-tenant acme\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    std::fs::write(path.join("config"), base_config(path) + &config)?;
    let send = async |node: &Node, expected: &str| {
        for to in ["ann@a.test", "bob@a.test", "gone@a.test"] {
            node.submit(to, "").await?;
        }
        for options in ["--by provider", "--by tenant", "--by provider --since 3d"] {
            wait_for_report(path, options, "delivered bounced", expected).await?;
        }
        anyhow::Ok(())
    };
    let program = Some(Version::Old.program("mtad")?);
    let launch = Launch { directory: path.to_owned(), program, ..Launch::default() };
    let node = Node::launch(&launch).await?;
    node.mtactl(&["tenant", "create", "acme"]).await?;
    send(&node, "2 1").await?;
    node.stop().await?;

    let node = Node::restart(path).await?;
    send(&node, "4 2").await?;
    let refused = format!("{:?}", report(path, NEW_QUESTION).await);
    ensure!(refused.contains("cluster upgrade --finish"), "{refused}");
    node.mtactl(&FINISH).await?;
    wait_for_report(path, NEW_QUESTION, "name accepted", "a.test 6").await?;
    send(&node, "6 3").await?;
    wait_for_report(path, NEW_QUESTION, "name accepted", "a.test 9").await?;
    node.stop().await
}
