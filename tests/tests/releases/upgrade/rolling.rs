//! The rolling upgrade from the last release.
//!
//! The load is a tenant's campaign mail, signed with a replicated DKIM key. In addition, each
//! leader checks the customer that the previous leader has created, and creates the next one. The
//! commands of `mtactl` are checked twice while the versions differ: with one new node, and with
//! two.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::node_named;
use convoy_tests::load::{Load, Source};
use convoy_tests::node::{Launch, Node, base_config};
use convoy_tests::signature;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_run::TestRun;
use convoy_tests::topology::Topology;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::services::Services;
use super::stock::{self, Stock};
use super::sweep::Sweep;
use super::{
    FINISH, FORMAT, SHARED_FILE, Version, check_all_mail, check_cannot_finish, check_mail_flows,
    check_no_rollback, finish, load, replace_binary, start_released_cluster,
};
use crate::customer::{self, Access, Customer};
use crate::{shaping, user};

/// The number of customers whose DKIM records are published.
const MAX_CUSTOMERS: u32 = 20;
/// The domain in the `From` field of the load.
const LOAD_DOMAIN: &str = "load.example";
const BOTH: [Version; 2] = [Version::Old, Version::New];

/// The version that a program prints.
const fn printed(version: Version) -> &'static str {
    match version {
        Version::Old => "0.6.0",
        Version::New => env!("CARGO_PKG_VERSION"),
    }
}

struct Upgrade<'a> {
    test_run: TestRun,
    directory: &'a Path,
    dkim_key: PathBuf,
    /// The receiver of the customers' mail.
    sink: Sink,
    versions: [Version; 3],
    /// The customers so far, each with the version that created it.
    customers: Vec<(Customer, Version)>,
    /// The pairs of the version that queued a customer's campaign and a version that sent it.
    transitions: BTreeSet<(Version, Version)>,
    /// What runs beside the load.
    services: Option<Services>,
    /// The commands that gave a wrong result. They fail the test at its end.
    mismatches: Vec<String>,
}

impl<'a> Upgrade<'a> {
    async fn start(topology: Topology, directory: &'a Path) -> Result<Self> {
        let (host, behaviour) = (topology.host(), Behaviour::new(Tls::NotOffered));
        let sink = Sink::on(TcpListener::bind((host, 0)).await?, shaping::throttling(behaviour))?;
        let domains = (0..MAX_CUSTOMERS).map(customer::domain);
        let domains = domains.chain([LOAD_DOMAIN, stock::DOMAIN].map(str::to_owned));
        let name_server = customer::serve_dkim_record(host, domains).await?;
        let own = customer::node_config(directory, name_server)?;
        let shared = format!(
            "<source 0/0>\n default-tenant load\n process-x-virtual-mta yes\n</source>\n\
             <domain *>\n smtp-hosts [{host}]:{}\n</domain>\n{}{}",
            sink.address.port(),
            user::CONFIG,
            shaping::CONFIG
        );
        Ok(Self {
            test_run: start_released_cluster(topology, directory, &own, &shared).await?,
            directory,
            dkim_key: signature::write_key(directory)?,
            sink,
            versions: [Version::Old; 3],
            customers: Vec::new(),
            transitions: BTreeSet::new(),
            services: None,
            mismatches: Vec::new(),
        })
    }

    fn version(&self, node: u8) -> Version {
        self.versions[usize::from(node)]
    }

    fn access(&self, node: u8) -> Result<Access<'_>> {
        let mtactl = self.version(node).program("mtactl")?;
        let cluster = &self.test_run.cluster;
        let command_prefix = cluster.topology.command_prefix(node);
        Ok(Access { node: cluster.node(node)?, mtactl, files: self.directory, command_prefix })
    }

    /// Appends lines to the shared configuration.
    async fn push(&self, lines: &str) -> Result<()> {
        let path = self.directory.join(SHARED_FILE);
        std::fs::write(&path, std::fs::read_to_string(&path)? + lines)?;
        self.access(0)?.mtactl(&["config", "push", &path.display().to_string()]).await?;
        self.test_run.cluster.wait_healthy().await
    }

    /// Creates with the release all that must exist before the load begins.
    async fn prepare(&mut self) -> Result<Stock> {
        self.access(0)?.mtactl(&["tenant", "create", "load"]).await?;
        self.access(0)?.import_dkim_key("load", LOAD_DOMAIN, &self.dkim_key).await?;
        self.push(stock::CONFIG).await?;
        let services = Services::start(&mut self.test_run, self.directory).await?;
        self.push(&services.config()).await?;
        services.create_objects(&self.access(0)?).await?;
        self.services = Some(services);
        self.push("hold-failing-mail yes\n").await?;
        stock::create_wave_and_silence(&self.access(0)?).await?;
        Stock::create(&self.test_run.cluster, &self.access(0)?, &self.dkim_key).await
    }

    async fn run(&mut self) -> Result<()> {
        let stock = self.prepare().await?;
        let source = self.test_run.send(Load { campaign: true, ..load(&self.test_run) });
        self.check_warning().await?;
        self.lead(&source, 0).await?;
        self.install(&source, 2, Version::New).await?;
        check_cannot_finish(&self.test_run, 2).await?;
        self.check_commands(&stock, "with one new node").await?;
        self.install(&source, 2, Version::Old).await.context("rolling back")?;
        for node in [2, 1, 0] {
            self.install(&source, node, Version::New)
                .await
                .with_context(|| format!("node {node}"))?;
            if node == 1 {
                self.check_commands(&stock, "with two new nodes").await?;
            }
        }
        finish(&self.test_run).await?;
        self.lead(&source, 2).await?;
        self.check_last_customer(2).await?;
        self.check_all_customers().await?;
        let selected = stock::check_user_filter(&self.test_run.cluster, &[0], &BOTH).await;
        selected.context("after the upgrade")?;
        stock::delete_mail(&self.access(0)?).await?;
        let sent = check_all_mail(&self.test_run, source).await?;
        if let Some(services) = &self.services {
            services.check_events(&self.access(0)?, &sent).await?;
        }
        check_no_rollback(&mut self.test_run).await?;
        self.services.as_ref().map_or(Ok(()), Services::check_one_owner)
    }

    /// Runs the commands of both `mtactl` programs at an old node and at a new one.
    async fn check_commands(&mut self, stock: &Stock, phase: &str) -> Result<()> {
        let (cluster, old, new) = (&self.test_run.cluster, 0, 2);
        ensure!((self.version(old), self.version(new)) == (Version::Old, Version::New));
        stock::spread_partitions(cluster).await?;
        let sweep = Sweep { cluster, stock, old, new };
        let mismatches = sweep.run().await?;
        self.mismatches.extend(mismatches.iter().map(|mismatch| format!("{phase}: {mismatch}")));
        stock::check_user_filter(cluster, &[old, new], &BOTH).await.context(phase.to_owned())?;
        Ok(())
    }

    /// Replaces a node's binary. Then that node leads, and after it another node.
    async fn install(&mut self, source: &Source, node: u8, version: Version) -> Result<()> {
        replace_binary(&mut self.test_run, node, Some(version.program("mtad")?)).await?;
        self.versions[usize::from(node)] = version;
        self.check_warning().await?;
        self.lead(source, node).await?;
        self.lead(source, (node + 1) % 3).await
    }

    /// Makes a node the leader of every group. It checks the last customer and creates the next.
    async fn lead(&mut self, source: &Source, node: u8) -> Result<()> {
        check_mail_flows(&self.test_run, source, node).await?;
        self.check_last_customer(node).await?;
        if let Some(services) = &self.services {
            services.check_addresses(&self.test_run.cluster, &self.sink, node).await?;
            services.check_shaping(&self.access(node)?, self.customers.len()).await?;
        }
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
            let ids: Vec<_> = nodes.map(|node| &*self.test_run.cluster.member(node).id).collect();
            (!ids.is_empty()).then(|| format!("{} on {}", printed(version), ids.join(" ")))
        };
        let warning = "warning: members run different versions: ";
        let both = members(Version::Old).zip(members(Version::New));
        let expected = both.map(|(old, new)| format!("{warning}{old}, {new}"));
        for node in 0..3 {
            let status = self.access(node)?.mtactl(&["cluster", "status"]).await?;
            let found = status.lines().find(|line| line.starts_with(warning));
            let found = found.and_then(|line| line.split("; next: ").next());
            ensure!(found == expected.as_deref(), "expected {expected:?} on node {node}: {status}");
        }
        Ok(())
    }
}

/// Upgrades three nodes of a release, with the rollback of one of them, and finishes the upgrade.
pub(super) async fn upgrade_cluster(topology: Topology) -> Result<()> {
    let directory = TempDir::new()?;
    let mut upgrade = Box::pin(Upgrade::start(topology, directory.path())).await?;
    let upgraded = Box::pin(upgrade.run()).await;
    let mismatches = upgrade.mismatches.join("\n");
    upgraded.with_context(|| format!("{}{mismatches}", upgrade.test_run.cluster.logs()))?;
    ensure!(mismatches.is_empty(), "commands gave wrong results:\n{mismatches}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_single_node_can_be_rolled_back_until_the_upgrade_is_finished() -> Result<()> {
    let directory = TempDir::new()?;
    let start = async |version: Version| {
        let (directory, program) = (directory.path().to_owned(), Some(version.program("mtad")?));
        let config = format!("{}smtp-listener 127.0.0.1:0\n", base_config(&directory));
        std::fs::write(directory.join("config"), config)?;
        Node::launch(&Launch { directory, program, ..Launch::default() }).await
    };
    start(Version::Old).await?.stop().await?;

    let node = start(Version::New).await?;
    node.wait_for_log(printed(Version::New)).await?;
    node.stop().await?;
    start(Version::Old).await.context("rolling back")?.stop().await?;

    let node = start(Version::New).await?;
    let said = node.mtactl(&FINISH).await?;
    ensure!(said.contains(&format!("The level is {FORMAT} now.")), "{said}");
    node.stop().await?;
    let refused = start(Version::Old).await;
    let said = format!("{:#}", refused.err().context("the released mtad opened the store")?);
    ensure!(said.contains(&format!("is in format {FORMAT}")), "{said}");
    Ok(())
}
