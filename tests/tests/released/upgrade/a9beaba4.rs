//! The rolling upgrade from release 0.2.0, which has format 2.
//!
//! The load is a tenant's campaign mail, signed with a replicated DKIM key. In addition, each
//! leader checks the customer that the previous leader has created, and creates the next one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::node_named;
use convoy_tests::load::{Load, Source};
use convoy_tests::node::{Launch, Node, base_config, eventually, program};
use convoy_tests::signature;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_run::TestRun;
use tempfile::TempDir;

use super::{
    FINISH, FORMAT, check_all_mail, check_cannot_finish, check_mail_flows, check_no_rollback,
    finish, load, replace_binary, start_released_cluster,
};
use crate::customer::{self, Access, Customer};
use crate::released;

/// The number of customers whose DKIM records are published.
const MAX_CUSTOMERS: u32 = 20;
/// The domain in the `From` field of the load.
const LOAD_DOMAIN: &str = "load.example";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Old,
    New,
}

impl Version {
    /// The version that the programs print. Those of release 0.2.0 print 0.1.0.
    const fn printed(self) -> &'static str {
        match self {
            Self::Old => "0.1.0",
            Self::New => env!("CARGO_PKG_VERSION"),
        }
    }

    fn program(self, name: &str) -> Result<PathBuf> {
        match self {
            Self::Old => released(name),
            Self::New => Ok(program(name)),
        }
    }
}

struct Upgrade<'a> {
    trial: TestRun,
    directory: &'a Path,
    dkim_key: PathBuf,
    /// The receiver of the customers' mail.
    sink: Sink,
    versions: [Version; 3],
    /// The customers so far, each with the version that created it.
    customers: Vec<(Customer, Version)>,
    /// The pairs of the version that queued a customer's campaign and a version that sent it.
    transitions: BTreeSet<(Version, Version)>,
}

impl<'a> Upgrade<'a> {
    async fn start(directory: &'a Path) -> Result<Self> {
        let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let domains = (0..MAX_CUSTOMERS).map(customer::domain).chain([LOAD_DOMAIN.to_owned()]);
        let own = customer::node_config(directory, customer::serve_dkim_record(domains).await?)?;
        let shared = format!(
            "<source 127.0.0.0/8>\n default-tenant load\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
            sink.address.port()
        );
        let trial = start_released_cluster(directory, &own, &shared).await?;
        let (dkim_key, versions) = (signature::write_key(directory)?, [Version::Old; 3]);
        let (customers, transitions) = Default::default();
        Ok(Self { trial, directory, dkim_key, sink, versions, customers, transitions })
    }

    fn version(&self, node: u8) -> Version {
        self.versions[usize::from(node)]
    }

    fn access(&self, node: u8) -> Result<Access<'_>> {
        let mtactl = self.version(node).program("mtactl")?;
        Ok(Access { node: self.trial.cluster.node(node)?, mtactl, files: self.directory })
    }

    async fn start_load(&self) -> Result<Source> {
        let node = self.access(0)?;
        node.mtactl(&["tenant", "create", "load"]).await?;
        node.import_dkim_key("load", LOAD_DOMAIN, &self.dkim_key).await?;
        Ok(self.trial.send(Load { campaign: true, ..load(&self.trial) }))
    }

    async fn run(&mut self) -> Result<()> {
        let source = self.start_load().await?;
        self.check_warning().await?;
        self.lead(&source, 0).await?;
        self.install(&source, 2, Version::New).await?;
        check_cannot_finish(&self.trial, 2).await?;
        self.install(&source, 2, Version::Old).await.context("rolling back")?;
        for node in [2, 1, 0] {
            self.install(&source, node, Version::New)
                .await
                .with_context(|| format!("node {node}"))?;
        }
        finish(&self.trial).await?;
        check_mail_flows(&self.trial, &source, 2).await?;
        self.check_last_customer(2).await?;
        self.check_all_customers().await?;
        check_all_mail(&self.trial, source).await?;
        check_no_rollback(&mut self.trial).await
    }

    /// Replaces a node's binary. Then that node leads, and after it another node.
    async fn install(&mut self, source: &Source, node: u8, version: Version) -> Result<()> {
        replace_binary(&mut self.trial, node, Some(version.program("mtad")?)).await?;
        self.versions[usize::from(node)] = version;
        self.check_warning().await?;
        self.lead(source, node).await?;
        self.lead(source, (node + 1) % 3).await
    }

    /// Makes a node the leader of every group. It checks the last customer and creates the next.
    async fn lead(&mut self, source: &Source, node: u8) -> Result<()> {
        check_mail_flows(&self.trial, source, node).await?;
        self.check_last_customer(node).await?;
        let number = u32::try_from(self.customers.len())?;
        let customer = Customer::create(&self.access(node)?, number, &self.dkim_key).await?;
        self.customers.push((customer, self.version(node)));
        Ok(())
    }

    async fn check_last_customer(&mut self, node: u8) -> Result<()> {
        let Some((customer, creator)) = self.customers.last() else { return Ok(()) };
        for message in customer.check(&self.access(node)?, &self.sink).await? {
            let (header, body) = customer::split(&message)?;
            signature::verify(header, body)?;
            let sender = node_named(&message.helo).context("the sender is no node")?;
            self.transitions.insert((*creator, self.version(sender)));
        }
        Ok(())
    }

    /// Checks that each version has sent the campaigns of each, and that no history was lost.
    async fn check_all_customers(&self) -> Result<()> {
        ensure!(self.transitions.len() == 4, "only {:?} occurred", self.transitions);
        for ((customer, _), node) in self.customers.iter().zip((0..3).cycle()) {
            customer.check_history(&self.access(node)?).await?;
        }
        Ok(())
    }

    /// Checks that the status on every node warns if, and only if, the versions differ.
    async fn check_warning(&self) -> Result<()> {
        let members = |version| {
            let nodes = (0..3).filter(|node| self.version(*node) == version);
            let ids: Vec<_> = nodes.map(|node| &*self.trial.cluster.member(node).id).collect();
            (!ids.is_empty()).then(|| format!("{} on {}", version.printed(), ids.join(" ")))
        };
        let warning = "warning: members run different versions: ";
        let both = members(Version::Old).zip(members(Version::New));
        let expected = both.map(|(old, new)| format!("{warning}{old}, {new}"));
        for node in 0..3 {
            let status = self.access(node)?.mtactl(&["cluster", "status"]).await?;
            let found = status.lines().find(|line| line.starts_with(warning));
            ensure!(found == expected.as_deref(), "expected {expected:?} on node {node}: {status}");
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    let directory = TempDir::new()?;
    let mut upgrade = Upgrade::start(directory.path()).await?;
    let upgraded = upgrade.run().await;
    upgraded.with_context(|| upgrade.trial.cluster.logs())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_single_node_can_be_rolled_back_until_the_upgrade_is_finished() -> Result<()> {
    let directory = TempDir::new()?;
    let start = async |version: Version, more: &str| {
        let (directory, program) = (directory.path().to_owned(), Some(version.program("mtad")?));
        let config = format!("{}smtp-listener 127.0.0.1:0\n{more}", base_config(&directory));
        std::fs::write(directory.join("config"), config)?;
        Node::launch(&Launch { directory, program, ..Launch::default() }).await
    };
    start(Version::Old, "").await?.stop().await?;

    let node = start(Version::New, "floating-address 192.0.2.1 interface=absent0\n").await?;
    let has_warned = async || node.log().contains("floating-address has no effect").then_some(());
    eventually("a warning about the level", has_warned).await?;
    node.stop().await?;
    start(Version::Old, "").await.context("rolling back")?.stop().await?;

    let node = start(Version::New, "").await?;
    let said = node.mtactl(&FINISH).await?;
    ensure!(said.contains(&format!("The level is {FORMAT} now.")), "{said}");
    node.stop().await?;
    let refused = start(Version::Old, "").await;
    let said = format!("{:#}", refused.err().context("the released mtad opened the store")?);
    ensure!(said.contains(&format!("is in format {FORMAT}")), "{said}");
    Ok(())
}
