//! Runs the guide that turns three servers into one cluster. Single nodes with PowerMTA
//! configurations stand in for the servers.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::{dns, ports, signature};
use tempfile::TempDir;

const GUIDE: &str = include_str!("../../../docs/how-to/migrate-from-powermta.md");
const QUEUED: usize = 70;

/// A machine, whose `/etc/pmta` and `/etc/convoy` are below `root`.
struct Server {
    number: u8,
    root: PathBuf,
    smtp: SocketAddr,
    cluster_port: u16,
}

impl Server {
    fn new(place: &Path, number: u8) -> Result<Self> {
        let (root, address) = (place.join(format!("mx{number}")), IpAddr::from([127, 0, 0, 1]));
        fs::create_dir(&root)?;
        let smtp = SocketAddr::new(address, ports::reserve(address)?);
        Ok(Self { number, root, smtp, cluster_port: ports::reserve(address)? })
    }

    /// Starts the server as it was before the migration, with mail, a list and a pause of its own.
    async fn start_old(&self, sink: &Sink, names: SocketAddr) -> Result<Node> {
        let (Self { number: n, smtp, .. }, port) = (self, sink.address.port());
        let config = format!(
            "smtp-listener {smtp}\nname-server {names}\nqueue-partitions 2\nrun-as-root no\n\
             domain-key {},*,{}\n<acct-file acct.csv>\n records d\n</acct-file>\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n process-x-virtual-mta yes\n\
             </source>\n<virtual-mta v{n}>\n host-name v{n}.example\n</virtual-mta>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n",
            signature::SELECTOR,
            signature::write_key(&self.root)?.display(),
        );
        let node = Node::start(&self.root, &config).await?;
        node.mtactl(&["pause", "queue", &format!("old{n}.example/*")]).await?;
        node.mtactl(&["suppress", "add", &format!("gone{n}@example.net")]).await?;
        for i in 0..QUEUED {
            submit(*smtp, &[&format!("q{i}@old{n}.example")], &text(*n)).await?;
        }
        Ok(node)
    }

    /// Runs a command line of the guide.
    async fn run(&self, line: &str, first: &Self, token: &str) -> Result<String> {
        let root = self.root.display();
        let mut line = line
            .replace("mx2/config mx3/config", &format!("{root}/../mx2/config {root}/../mx3/config"))
            .replace("/etc/pmta", &root.to_string())
            .replace("/etc/convoy", &format!("{root}/new"))
            .replace("mx1.example.com:2526", &format!("127.0.0.1:{}", first.cluster_port))
            .replace("mx2.example.com", &format!("mx{}.example.com", self.number))
            .replace("mtactl", &format!("mtactl --socket {root}/new/mtad.sock"))
            .replace("TOKEN", token);
        if line.starts_with("mtad") {
            let [console, metrics] = [(); 2].map(|()| ports::reserve(self.smtp.ip()));
            line += &format!(" --listen-address 127.0.0.1 --cluster-port {}", self.cluster_port);
            line += &format!(" --metrics-port {}", metrics?);
            if !line.contains("--from") {
                line += &format!(" --smtp-port {} --console-port {}", self.smtp.port(), console?);
                let [submission, tls] = [(); 2].map(|()| ports::reserve(self.smtp.ip()));
                line += &format!(" --submission-port {} --tls-port {}", submission?, tls?);
            }
        }
        let words: Vec<_> = line.split(' ').collect();
        run(&program(words[0]).to_string_lossy(), &words[1..]).await
    }

    async fn start(&self) -> Result<Node> {
        Node::restart(&self.root.join("new")).await
    }
}

fn text(vmta: u8) -> String {
    format!("x-virtual-mta: v{vmta}\r\nFrom: a@example.com\r\n\r\nHello\r\n")
}

/// The commands in the guide's code blocks for the machines.
fn commands() -> Result<[&'static str; 6]> {
    let blocks = GUIDE.split("```sh\n").skip(1).filter_map(|it| it.split("```").next());
    let lines: Vec<_> = blocks.flat_map(str::lines).filter(|it| !it.starts_with('#')).collect();
    lines.try_into().ok().context("the guide must have three commands for each server")
}

/// An application that keeps submitting to each server. Returns the accepted recipients.
async fn application(servers: Vec<(u8, SocketAddr)>, is_over: Arc<AtomicBool>) -> Vec<String> {
    let mut accepted = Vec::new();
    for (i, (n, smtp)) in servers.into_iter().cycle().enumerate() {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let to = format!("live{i}@new.example");
        if submit(smtp, &[&to], &text(n)).await.is_ok_and(|reply| reply.code == 250) {
            accepted.push(to);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    accepted
}

fn token_in(output: &str) -> Result<&str> {
    output.split_whitespace().find(|it| it.starts_with("cj1-")).context("no token")
}

async fn wait_for_status(node: &Node, part: &str) -> Result<()> {
    let status = async || node.mtactl(&["cluster", "status"]).await.ok();
    eventually(part, async || status().await?.contains(part).then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_become_one_cluster_and_a_node_is_replaced_with_a_token() -> Result<()> {
    let (place, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let [one, two, three, four] = [1, 2, 3, 4].map(|n| Server::new(place.path(), n));
    let ([one, two, three, four], names) =
        ([one?, two?, three?, four?], dns::serve([].into()).await?);
    let [init, start, found, token, join, start_other] = commands()?;
    ensure!([start, start_other] == ["systemctl enable --now mtad"; 2]);
    let [a, b, c] = [&one, &two, &three].map(|it| it.start_old(&sink, names));
    let old = tokio::try_join!(a, b, c)?;
    let is_over = Arc::new(AtomicBool::new(false));
    let listeners = [&one, &two, &three].map(|it| (it.number, it.smtp)).to_vec();
    let submitting = tokio::spawn(application(listeners, Arc::clone(&is_over)));

    let said = one.run(init, &one, "").await?;
    ensure!(said.matches("run-as-root").count() == 1, "{said}");
    old.0.stop().await?;
    let first = one.start().await?;
    one.run(found, &one, "").await?;
    let mut others = Vec::new();
    for (server, old) in [(&two, old.1), (&three, old.2)] {
        server.run(join, &one, token_in(&one.run(token, &one, "").await?)?).await?;
        old.kill().await?;
        // This kill comes while the node brings its mail into the cluster.
        server.start().await?.kill().await?;
        others.push(server.start().await?);
    }
    wait_for_status(&first, "Can lose: any one of n1 n2 n3").await?;
    let is_imported = |it: &Server| !it.root.join("spool/former").exists();
    eventually("the imports", async || (is_imported(&two) && is_imported(&three)).then_some(()))
        .await?;
    is_over.store(true, Ordering::Relaxed);
    let mut expected = BTreeSet::from_iter(submitting.await?);
    let list = first.mtactl(&["suppress", "export"]).await?;
    ensure!((1..=3).all(|n| list.contains(&format!("gone{n}@"))), "{list}");

    // No machine has the key's file any more, so it can only come from the cluster.
    others.remove(0).kill().await?;
    fs::remove_dir_all(one.root.join("new/shared"))?;
    let token = first.mtactl(&["cluster", "replace", "n2"]).await?;
    let token = token_in(&token)?;
    four.run(&join.replace(" --from /etc/pmta/config", ""), &one, token).await?;
    let _fourth = four.start().await?;
    wait_for_status(&first, "Can lose: any one of n1 n3 n4").await?;
    first.mtactl(&["cluster", "transfer", "p0", "n4"]).await?;

    for n in 1..=3 {
        first.mtactl(&["resume", "queue", &format!("old{n}.example/*")]).await?;
        expected.extend((0..QUEUED).map(|i| format!("q{i}@old{n}.example")));
    }
    let arrived = || -> Vec<String> {
        let all = sink.messages().into_iter().flat_map(|it| it.recipients);
        all.filter_map(|it| Some(it.split(['<', '>']).nth(1)?.to_owned())).collect()
    };
    let is_whole = || expected.is_subset(&BTreeSet::from_iter(arrived()));
    eventually("all mail", async || is_whole().then_some(())).await?;
    ensure!(arrived().iter().filter(|it| it.contains("@old")).count() == 3 * QUEUED);
    for message in sink.messages() {
        let data = String::from_utf8(message.data)?;
        let (header, body) = data.split_once("\r\n\r\n").context("no body")?;
        signature::verify(&format!("{header}\r\n"), body)?;
        let is_own = |n| {
            !message.recipients[0].contains(&format!("@old{n}"))
                || message.helo.contains(&format!("v{n}."))
        };
        ensure!((1..=3).all(is_own), "{}", message.helo);
    }
    Ok(())
}
