//! The features of format 3 that must keep working throughout an upgrade: a webhook, floating
//! addresses and the controllers of sender domains.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, ensure};
use convoy_tests::chaos::floating::Watcher;
use convoy_tests::cluster::Cluster;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::history::Sent;
use convoy_tests::node::eventually;
use convoy_tests::sink::Sink;
use convoy_tests::test_message;
use convoy_tests::test_run::TestRun;
use serde_json::Value;

use crate::customer::Access;
use crate::shaping::{self, Scope};
use crate::{items, string, words};

/// The provider at which a backlog waits for the controller of its sender domain.
const PROVIDER: &str = "sender.shaped.test";

/// The floating address that a node prefers. It is the source of the virtual MTA `floatingNODE`.
fn address(node: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, 101 + node).into()
}

pub(super) struct Services {
    endpoint: Arc<Endpoint>,
    secret: OnceLock<String>,
    watcher: Watcher,
    ids: [String; 3],
}

impl Services {
    /// Starts the webhook's endpoint, and the observation of the nodes' addresses.
    pub(super) async fn start(test_run: &mut TestRun, directory: &Path) -> Result<Self> {
        let network = test_run.cluster.topology.network()?;
        let spaces = [0, 1, 2].map(|node| network.namespace(node));
        Ok(Self {
            endpoint: Endpoint::start_on(network.host(), 200).await?,
            secret: OnceLock::new(),
            watcher: Watcher::start(&spaces, test_run.start, directory).await?,
            ids: [0, 1, 2].map(|node| test_run.cluster.member(node).id.clone()),
        })
    }

    /// The lines for the shared configuration.
    pub(super) fn config(&self) -> String {
        let lines = |(node, id): (u8, &String)| {
            format!(
                "floating-address {0} prefer={id}\n<virtual-mta floating{node}>\n \
                 smtp-source-host {0}\n</virtual-mta>\n",
                address(node)
            )
        };
        let domain = "<domain floating.test>\n retry-after 1s\n</domain>\n".to_owned();
        (0..).zip(&self.ids).map(lines).chain([domain]).collect()
    }

    pub(super) async fn create_objects(&self, node: &Access<'_>) -> Result<()> {
        let created =
            node.json(&["webhook", "create", "all", "--url", &self.endpoint.url()]).await?;
        let secret = string(&created, "secret")?;
        self.secret.get_or_init(|| secret.to_owned());
        shaping::learn(node, PROVIDER, Scope::Sender).await?;
        shaping::postpone(node, PROVIDER).await
    }

    /// Checks that mail from `leader` leaves from each floating address, and that this node lists
    /// their real owners.
    pub(super) async fn check_addresses(
        &self,
        cluster: &Cluster,
        sink: &Sink,
        leader: u8,
    ) -> Result<()> {
        for (node, address) in [0, 1, 2].map(|node| (node, address(node))) {
            let mut last = Value::Null;
            let listed = eventually("the list of addresses", async || {
                last = cluster.json(leader, &["address", "list"]).await.ok()?;
                let owner = &self.ids[usize::from(self.watcher.owner(address)?)];
                let entry =
                    items(&last["address"]).find(|it| it["address"] == address.to_string())?;
                (entry["state"] == "held" && entry["node"] == **owner).then_some(())
            });
            listed.await.with_context(|| format!("{address} has another owner: {last}"))?;

            let to = format!("{}@floating.test", rand::random::<u64>());
            cluster.node(leader)?.submit(&to, &format!("x-virtual-mta: floating{node}\n")).await?;
            let message = eventually("mail from a floating address", async || {
                sink.messages().into_iter().find(|message| message.recipients[0].contains(&to))
            });
            assert_eq!(message.await?.peer.ip(), address);
        }
        self.check_one_owner()
    }

    pub(super) fn check_one_owner(&self) -> Result<()> {
        self.watcher.check_one_owner()
    }

    /// Checks that the backlog is still held back, that this leader learns a controller, and that
    /// it has those of its `earlier` predecessors.
    pub(super) async fn check_shaping(&self, leader: &Access<'_>, earlier: usize) -> Result<()> {
        shaping::wait_until_postponed(leader, PROVIDER).await?;
        let provider = |number| format!("leader{number}.shaped.test");
        shaping::learn(leader, &provider(earlier), Scope::Sender).await?;
        let shown = leader.json(&words("show shaping --maxitems 0")).await?;
        let fixed = Scope::Sender.controllers(&shown).filter(|it| it["perHour"] == 1);
        let found: BTreeSet<_> = fixed.filter_map(|it| it["provider"].as_str()).collect();
        let expected: Vec<_> = (0..=earlier).map(provider).chain([PROVIDER.to_owned()]).collect();
        ensure!(found == expected.iter().map(String::as_str).collect(), "{shown}");
        Ok(())
    }

    /// Checks that the endpoint has got the injection and the result of each accepted recipient, in
    /// signed requests.
    pub(super) async fn check_events(&self, node: &Access<'_>, sent: &[Sent]) -> Result<()> {
        let mut missing = HashSet::new();
        for message in sent.iter().filter(|sent| sent.is_accepted()) {
            for to in message.recipients() {
                let result = if message.refused.contains(&to.n) { "bounce" } else { "delivery" };
                missing.extend([(to, "injection".to_owned()), (to, result.to_owned())]);
            }
        }
        println!("the webhook must have {} events of the load", missing.len());
        let waited = eventually("the events", async || {
            for event in self.endpoint.events(200) {
                if let Some((_, to)) = test_message::recognise(event["recipient"].as_str()?) {
                    missing.remove(&(to, event["type"].as_str()?.to_owned()));
                }
            }
            missing.is_empty().then_some(())
        });
        waited.await.with_context(|| format!("these are missing: {missing:?}"))?;
        let secret = self.secret.get().context("there is no webhook")?;
        for post in self.endpoint.posts() {
            ensure!(post.is_signed_with(secret)?, "a wrong signature: {:?}", post.headers);
        }
        let shown = node.json(&words("webhook show all")).await?;
        ensure!(shown["dropped"] == 0, "{shown}");
        Ok(())
    }
}
