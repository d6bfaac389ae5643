//! The objects and the queued mail that stay unchanged during an upgrade, so that the results of
//! commands are known in advance, and the check of the commands that select a user's mail.
//!
//! The paused queue of `waiting.test` has, in a partition of each node, one message of the
//! tenant `shop` from its user `anna`, and one from a client without a login.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::Cluster;
use convoy_tests::node::{eventually, mtactl_as};
use serde_json::{Value, json};

use super::Version;
use crate::customer::Access;
use crate::shaping::{self, Scope};
use crate::{items, string, user, words};

/// The sender domain of the tenant `shop`.
pub(super) const DOMAIN: &str = "shop.test";
/// The lines for the shared configuration.
pub(super) const CONFIG: &str = "<domain waiting.test>\n domain-affinity no\n max-smtp-out 7\n\
    </domain>\n<acct-file events.csv>\n records d\n event-stream yes\n</acct-file>\n\
    <virtual-mta cold>\n</virtual-mta>\n<virtual-mta warm>\n cold-virtual-mta cold\n\
    <domain *>\n max-cold-virtual-mta-msg 50/d\n</domain>\n</virtual-mta>\n";
const NODES: [u8; 3] = [0, 1, 2];

/// What the commands of the sweep need to know.
pub(super) struct Stock {
    /// The id of the message to `anna0@waiting.test`.
    pub(super) message: String,
    /// The directory with the files that the commands read.
    pub(super) files: PathBuf,
}

impl Stock {
    pub(super) async fn create(cluster: &Cluster, node: &Access<'_>, key: &Path) -> Result<Self> {
        for line in [
            "tenant create shop --sender-domains shop.test --weight 30",
            "apikey create shop-key --tenant shop",
            "suppress add gone@inbox.test --tenant shop --reason asked",
            "pause queue waiting.test/* --reason stock",
            "disable source 192.0.2.77 waiting.test/*",
        ] {
            node.mtactl(&words(line)).await?;
        }
        node.import_dkim_key("shop", DOMAIN, key).await?;
        for name in ["ann", "anna"] {
            user::create(node, name, "shop").await?;
        }
        write_files(node).await?;
        shaping::learn(node, "address.shaped.test", Scope::Address).await?;
        let server = node.node.listeners[0];
        user::submit(server, "anna", "bob@inbox.test", "x-virtual-mta: warm\n").await?;
        node.node.row("d", "bob@inbox.test").await?;

        spread_partitions(cluster).await?;
        submit_at_each_node(cluster, "anna").await?;
        for number in NODES {
            cluster.submit_to(number, &format!("other{number}@waiting.test")).await?;
        }
        let listed = node.json(&words("list --rcpt anna0@waiting.test")).await?;
        let message = string(&listed["recipient"][0], "message")?.to_owned();
        Ok(Self { message, files: node.files.to_owned() })
    }
}

/// Creates an active wave and a silence.
pub(super) async fn create_wave_and_silence(node: &Access<'_>) -> Result<()> {
    node.mtactl(&words("wave hold waiting.test --reply unknown")).await?;
    node.mtactl(&words("notify silence SourceListed --for 1d")).await.map(drop)
}

async fn write_files(node: &Access<'_>) -> Result<()> {
    let credentials = node.mtactl(&words("cluster operator sweep --role admin")).await?;
    let report = json!({
        "organization-name": "Inbox", "contact-info": "tls@inbox.test", "report-id": "1",
        "date-range": {"start-datetime": "2024-01-01T00:00:00Z",
                       "end-datetime": "2024-01-01T23:59:59Z"},
        "policies": [{
            "policy": {"policy-type": "no-policy-found", "policy-domain": DOMAIN},
            "summary": {"total-successful-session-count": 5326, "total-failure-session-count": 0},
        }],
    });
    for (name, text) in [
        ("operator.pem", credentials),
        ("report.json", report.to_string()),
        ("message.eml", format!("From: {}\r\nSubject: offer\r\n\r\nhello\r\n", user::SENDER)),
        ("import.csv", "new@inbox.test\n".to_owned()),
    ] {
        std::fs::write(node.files.join(name), text)?;
    }
    Ok(())
}

/// Makes each node the leader of a partition, so that a complete answer needs all nodes. These
/// are the preferred leaders: any other would hand its partition back during a command, which would
/// then miss that partition.
pub(super) async fn spread_partitions(cluster: &Cluster) -> Result<()> {
    eventually("the preferred leaders", async || {
        let balanced = cluster.json(0, &words("cluster balance")).await.ok()?;
        let groups = cluster.status().await.ok()?.groups;
        let partitions = groups.iter().filter(|group| group.name.starts_with('p'));
        let leaders: BTreeSet<_> = partitions.filter_map(|group| group.leader.as_ref()).collect();
        (balanced["moved"] == 0 && leaders.len() == NODES.len()).then_some(())
    })
    .await
}

/// Deletes the mail that would never be delivered.
pub(super) async fn delete_mail(node: &Access<'_>) -> Result<()> {
    for queues in ["waiting.test/*", "*.shaped.test/*"] {
        shaping::delete_queues(node, queues).await?;
    }
    Ok(())
}

/// The recipients with these local parts, one for each node.
fn recipients(names: &[&str]) -> BTreeSet<String> {
    let of_name = |name| NODES.map(|node| format!("{name}{node}@waiting.test"));
    names.iter().flat_map(of_name).collect()
}

async fn submit_at_each_node(cluster: &Cluster, name: &str) -> Result<()> {
    for (node, to) in NODES.into_iter().zip(recipients(&[name])) {
        user::submit(cluster.member(node).smtp, name, &to, "x-job: spring\n").await?;
    }
    Ok(())
}

/// One `mtactl` at one node.
struct Operator<'a> {
    mtactl: PathBuf,
    directory: &'a Path,
}

impl Operator<'_> {
    async fn json(&self, line: &str) -> Result<Value> {
        let text =
            mtactl_as(&self.mtactl, self.directory, &words(&format!("--json {line}"))).await?;
        let data = serde_json::from_str::<Value>(&text)?["data"].take();
        ensure!(data["missing"] == json!([]), "{line}: {data}");
        Ok(data)
    }

    /// Checks that `list` with this filter shows exactly the recipients of these names.
    async fn check_list(&self, filter: &str, names: &[&str]) -> Result<()> {
        let line = format!("list {filter}");
        // A node has no complete answer while the leader of a partition changes.
        let listed = eventually(&line, async || self.json(&line).await.ok()).await;
        let listed = if let Ok(listed) = listed { listed } else { self.json(&line).await? };
        let rows = items(&listed["recipient"]).filter_map(|row| row["rcpt"].as_str());
        let mut found: Vec<_> = rows.collect();
        found.sort_unstable();
        ensure!(found == Vec::from_iter(recipients(names)), "{line} shows {found:?}");
        Ok(())
    }

    async fn check_user_filter(&self, cluster: &Cluster) -> Result<()> {
        spread_partitions(cluster).await?;
        submit_at_each_node(cluster, "ann").await?;
        for node in NODES {
            eventually("each node to lead mail of both users", async || {
                let local =
                    cluster.mtactl(node, &words("--local list --tenant shop")).await.ok()?;
                ["ann", "anna"]
                    .iter()
                    .all(|name| local.contains(&format!(" {name}{node}@")))
                    .then_some(())
            })
            .await?;
        }
        self.check_list("--user ann", &["ann"]).await?;
        self.check_list("--user anna", &["anna"]).await?;
        self.check_list("--user ann --tenant shop", &["ann"]).await?;
        self.check_list("--user ann --tenant load", &[]).await?;
        self.check_list("--user shop", &[]).await?;
        for (line, count) in [
            ("delete --user ann --dry-run", 3),
            ("delete --user ann --tenant load", 0),
            ("delete --user ann", 3),
        ] {
            let deleted = self.json(line).await?;
            ensure!(deleted["recipients"] == count, "{line}: {deleted}");
        }
        self.check_list("--queue waiting.test/*", &["anna", "other"]).await
    }
}

/// Checks, with each of these `mtactl` programs at each of `nodes`, that `list --user` and
/// `delete --user` select all mail of `ann` and no other.
pub(super) async fn check_user_filter(
    cluster: &Cluster,
    nodes: &[u8],
    programs: &[Version],
) -> Result<()> {
    for node in nodes {
        for version in programs {
            let directory = &cluster.member(*node).directory;
            let operator = Operator { mtactl: version.program("mtactl")?, directory };
            let checked = operator.check_user_filter(cluster).await;
            checked.with_context(|| format!("the {version:?} mtactl at node {node}"))?;
        }
    }
    Ok(())
}
