//! What each release leaves behind besides a cleanly stopped single node: a killed node, a stopped
//! cluster of three, a backup and a mail export. One archive for each release has them all.
//!
//! Every installation in it has the same content: queued mail behind a pause, one delivered message
//! and, as far as the release has them, a tenant, suppression lists, the history and reports.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_state::format::OLDEST_LEVEL;
use convoy_tests::client::submit;
use convoy_tests::node::{Launch, Node, eventually, mtactl_as, program};
use convoy_tests::outcomes::wait_for_report;
use convoy_tests::programs::run;
use convoy_tests::shim::{Control, Shim};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_message;
use tempfile::TempDir;
use tokio::process::Command;

use super::{WRITTEN_AT_MS, redirect, shared_config};
use crate::{items, release_program, words};

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
const KILLED: &str = "killed";
const QUEUED: u32 = 24;
const DELIVERED: &str = "ann@delivered.example";
/// The members have fixed addresses, because the stored membership has them.
const CLUSTER_PORT: u16 = 7946;
/// The wall clock of the nodes that open the archive, for which its certificates are valid.
const OPENED_AT_MS: i64 = WRITTEN_AT_MS + 3_600_000;
/// The first formats with tenants, lists, the history and backups; with reports; with mail exports;
/// and with reports in backups.
const OBJECTS: u32 = 2;
const REPORTS: u32 = 3;
const EXPORTS: u32 = 4;
const SAVED_REPORTS: u32 = 5;

/// The archive of one release.
#[derive(Clone, Copy)]
pub(super) struct Archive {
    pub(super) path: &'static str,
    pub(super) format: u32,
}

/// The directories of an archive's nodes, the programs that run in them, and their receiver.
struct Site {
    format: u32,
    directory: TempDir,
    mtad: PathBuf,
    mtactl: PathBuf,
    /// The offset of every node's wall clock.
    shift_ms: i64,
    shim: Shim,
    sink: Sink,
}

fn recipient(id: u32) -> String {
    format!("user{id}@paused.example")
}

fn text(id: u32) -> String {
    test_message::text(id, [100, 2_000, 9_000][id as usize % 3])
}

impl Archive {
    /// Lets the release under test write the archive.
    pub(super) async fn write(self) -> Result<()> {
        let programs = (release_program("mtad")?, release_program("mtactl")?);
        let site = Site::new(self.format, programs, WRITTEN_AT_MS).await?;
        let killed = site.start(KILLED, &[]).await?;
        site.fill(std::slice::from_ref(&killed)).await?;
        killed.kill().await?;

        let nodes = site.form_cluster().await?;
        site.fill(&nodes).await?;
        if self.format >= OBJECTS {
            site.mtactl(&nodes[0], &format!("backup {}", site.file("backup"))).await?;
        }
        for node in nodes {
            node.stop().await?;
        }
        if self.format >= EXPORTS {
            site.offline("n1", &["--export-mail", &site.file("export")]).await?;
        }
        // Without the saved time, a node starts as after a boot, on every machine.
        let pack = "(cd \"$1\" && XZ_OPT=-2 tar --create --xz --file - --owner 0 --group 0 \
                    --sort name --exclude 'LOG*' --exclude clock --ignore-failed-read \
                    */spool */acct*.csv backup export) > \"$2\"";
        run("sh", &["-c", pack, "sh", &site.file(""), self.path]).await.map(drop)
    }

    /// Opens all that the archive has with this tree's programs, each from a fresh copy.
    pub(super) async fn check(self) -> Result<()> {
        let site = self.unpack().await?;
        let node = site.start(KILLED, &[]).await?;
        site.check_whole(&node).await.context("the killed node")?;
        node.stop().await?;

        self.unpack().await?.check_cluster().await.context("the stopped cluster")?;
        self.unpack().await?.check_survivor().await.context("the only survivor")?;
        let site = self.unpack().await?;
        site.offline("n2", &["--export-mail", &site.file("new-export")]).await?;
        site.check_import("new-export").await.context("this tree's export of the old spool")?;
        if self.format >= EXPORTS {
            self.unpack().await?.check_import("export").await.context("the release's export")?;
        }
        Ok(())
    }

    async fn unpack(self) -> Result<Site> {
        let programs = (program("mtad"), program("mtactl"));
        let site = Site::new(self.format, programs, OPENED_AT_MS).await?;
        let into = site.file("");
        run("tar", &["--extract", "--touch", "--no-same-owner", "--file", self.path, "-C", &into])
            .await?;
        Ok(site)
    }
}

impl Site {
    async fn new(format: u32, (mtad, mtactl): (PathBuf, PathBuf), now_ms: i64) -> Result<Self> {
        let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let shift_ms = now_ms - i64::try_from(Timestamp::now().0)?;
        let directory = TempDir::new()?;
        let shim = Shim::build(directory.path())?;
        Ok(Self { format, directory, mtad, mtactl, shift_ms, shim, sink })
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn shared_config(&self) -> String {
        let history = if self.format >= OBJECTS { "history-max-age 36500d\n" } else { "" };
        shared_config(self.sink.address.port()) + history
    }

    /// The address of a node's cluster listener, which no other archive uses.
    fn address(&self, name: &str) -> String {
        let number = MEMBERS.iter().position(|it| *it == name).unwrap_or(MEMBERS.len()) + 1;
        format!("127.79.{}.{number}:{CLUSTER_PORT}", self.format)
    }

    /// Writes the configuration of a node. The killed node is in no cluster.
    fn prepare(&self, name: &str) -> Result<Launch> {
        let directory = self.directory.path().join(name);
        std::fs::create_dir_all(&directory)?;
        let rest = match name {
            KILLED => self.shared_config(),
            _ => format!("cluster-listener {}\n", self.address(name)),
        };
        let config = format!(
            "spool spool\nlog-file mtad.log\nadmin-socket mtad.sock\nhost-name {name}.example\n\
             queue-partitions 2\nsmtp-listener 127.0.0.1:0\n{rest}"
        );
        std::fs::write(directory.join("config"), config)?;
        let environment = self.shim.environment(&directory)?;
        Control::of(&directory)?.shift_wall(self.shift_ms)?;
        let program = Some(self.mtad.clone());
        Ok(Launch { directory, environment, program, ..Launch::default() })
    }

    async fn start(&self, name: &str, arguments: &[&str]) -> Result<Node> {
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        Node::launch(&Launch { arguments, ..self.prepare(name)? }).await
    }

    /// Runs a command of `mtad` on the spool of a stopped node.
    async fn offline(&self, name: &str, arguments: &[&str]) -> Result<()> {
        let Launch { directory, environment, .. } = self.prepare(name)?;
        let mut command = Command::new(&self.mtad);
        command.args(["--config", "config"]).args(arguments).envs(environment);
        let output = command.current_dir(directory).output().await?;
        ensure!(output.status.success(), "mtad {arguments:?}: {output:?}");
        Ok(())
    }

    async fn mtactl(&self, node: &Node, line: &str) -> Result<String> {
        mtactl_as(&self.mtactl, &node.directory, &words(line)).await
    }

    /// Waits until a command shows `expected`.
    async fn shows(&self, node: &Node, line: &str, expected: &str) -> Result<()> {
        let mut last = String::new();
        let waited = eventually(line, async || {
            last = self.mtactl(node, line).await.unwrap_or_else(|error| error.to_string());
            last.contains(expected).then_some(())
        });
        let waited = waited.await;
        waited.with_context(|| format!("expected {expected} in {last}\n{}", node.log()))
    }

    async fn form_cluster(&self) -> Result<Vec<Node>> {
        let first = self.start(MEMBERS[0], &[]).await?;
        self.mtactl(&first, "cluster init").await?;
        std::fs::write(self.file("cluster.conf"), self.shared_config())?;
        self.mtactl(&first, &format!("config push {}", self.file("cluster.conf"))).await?;
        let (contact, mut nodes) = (self.address(MEMBERS[0]), vec![first]);
        for name in &MEMBERS[1..] {
            let token = self.mtactl(&nodes[0], "cluster token").await?;
            nodes.push(self.start(name, &["--join", &contact, "--token", token.trim()]).await?);
        }
        self.shows(&nodes[0], "cluster status", "Can lose: any").await?;
        Ok(nodes)
    }

    /// Stores the content of every installation. The queued mail comes last, so that a node that is
    /// then killed has it only in its log.
    async fn fill(&self, nodes: &[Node]) -> Result<()> {
        let first = &nodes[0];
        self.mtactl(first, "pause queue paused.example/*").await?;
        first.submit(DELIVERED, "").await?;
        first.row("d", DELIVERED).await?;
        if self.format >= OBJECTS {
            self.mtactl(first, "tenant create shop --sender-domains shop.test").await?;
            self.mtactl(first, "suppress add all@inbox.test").await?;
            self.mtactl(first, "suppress add own@inbox.test --tenant shop").await?;
        }
        for (id, node) in (0..QUEUED).zip(nodes.iter().cycle()) {
            submit(node.listeners[0], &[&recipient(id)], &text(id)).await?;
        }
        Ok(())
    }

    async fn check_objects(&self, node: &Node) -> Result<()> {
        self.shows(node, "tenant show shop", "shop.test").await?;
        self.shows(node, "suppress list", "all@inbox.test").await?;
        self.shows(node, "suppress list --tenant shop", "own@inbox.test").await
    }

    async fn check_report(directory: &Path) -> Result<()> {
        let options =
            "--provider delivered.example --since 2024-01-01 --time-zone UTC --by provider";
        wait_for_report(directory, options, "name delivered", "delivered.example 1").await
    }

    /// Checks that the queued mail has waited, and that each message then arrives once and intact.
    async fn check_mail(&self, node: &Node) -> Result<()> {
        ensure!(self.sink.messages().is_empty(), "mail was sent despite its pause");
        self.mtactl(node, "resume queue paused.example/*").await?;
        let is_empty = async || {
            let audit = node.json(&["audit"]).await.ok()?;
            (audit["total"]["queuedRecipients"] == 0).then_some(())
        };
        eventually("an empty queue", is_empty).await.with_context(|| node.log())?;
        let messages = self.sink.messages();
        ensure!(messages.len() == QUEUED as usize, "{} messages have arrived", messages.len());
        for id in 0..QUEUED {
            let own = messages.iter().find(|it| it.recipients == [format!("<{}>", recipient(id))]);
            let is_intact = own.is_some_and(|it| it.data.ends_with(text(id).as_bytes()));
            ensure!(is_intact, "message {id} is missing or corrupted");
        }
        Ok(())
    }

    /// Checks a node that runs on a spool of the archive.
    async fn check_whole(&self, node: &Node) -> Result<()> {
        let level = format!("\"level\":{OLDEST_LEVEL}");
        self.shows(node, "--json cluster upgrade", &level).await?;
        if self.format >= OBJECTS {
            self.check_objects(node).await?;
            self.shows(node, &format!("history --rcpt {DELIVERED}"), "delivered ").await?;
            self.shows(node, &format!("history --rcpt {}", recipient(QUEUED - 1)), "accepted")
                .await?;
        }
        if self.format >= REPORTS {
            Self::check_report(&node.directory).await?;
        }
        self.check_mail(node).await
    }

    /// Starts the members one after the other. Below the oldest level, they wait for the last.
    async fn check_cluster(self) -> Result<()> {
        let (first, second) = tokio::try_join!(self.start("n1", &[]), self.start("n2", &[]))?;
        if self.format < OLDEST_LEVEL {
            first.wait_for_log("waiting for n3 (n3.example). The cluster is at level").await?;
            self.shows(&first, "status", "start every node with this release").await?;
        }
        let third = self.start("n3", &[]).await?;
        self.shows(&first, "cluster status", "Can lose: any").await?;
        redirect(&first, &self.sink).await?;
        self.check_whole(&first).await?;
        self.mtactl(&second, "cluster upgrade --finish").await?;
        tokio::try_join!(first.kill(), second.kill(), third.kill()).map(drop)
    }

    /// A lost member keeps the level from rising, until a new cluster is forced.
    async fn check_survivor(self) -> Result<()> {
        self.offline("n1", &["--others-are-lost"]).await?;
        let node = self.start("n1", &[]).await?;
        redirect(&node, &self.sink).await?;
        self.check_whole(&node).await?;
        node.stop().await
    }

    /// Restores the backup in a new cluster, and imports the mail of an export.
    async fn check_import(self, export: &str) -> Result<()> {
        let node = self.start("new", &[]).await?;
        self.mtactl(&node, "cluster init").await?;
        if self.format >= OBJECTS {
            self.mtactl(&node, &format!("restore {}", self.file("backup"))).await?;
            self.check_objects(&node).await?;
            redirect(&node, &self.sink).await?;
        } else {
            std::fs::write(self.file("cluster.conf"), self.shared_config())?;
            self.mtactl(&node, &format!("config push {}", self.file("cluster.conf"))).await?;
            self.mtactl(&node, "pause queue paused.example/*").await?;
        }
        if self.format >= SAVED_REPORTS {
            Self::check_report(&node.directory).await?;
        }
        self.mtactl(&node, &format!("import-mail {}", self.file(export))).await?;
        let listed = node.json(&words("list --maxitems 0")).await?;
        ensure!(items(&listed["recipient"]).count() == QUEUED as usize, "{listed}");
        self.check_mail(&node).await?;
        node.stop().await
    }
}
