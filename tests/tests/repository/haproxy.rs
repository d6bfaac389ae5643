//! Runs `deploy/haproxy/haproxy.cfg` in front of a cluster that `mtad init` has configured. Each
//! program has its own network namespace, so all of them use their real ports.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::network::Network;
use convoy_tests::node::{Launch, Node, eventually, program};
use convoy_tests::programs::run;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const EXAMPLE: &str = include_str!("../../../deploy/haproxy/haproxy.cfg");
const NODES: u8 = 3;
/// The number of HAProxy's namespace.
const BALANCER: u8 = NODES;

/// The first node's shared settings: it records the client of each message, and sends nothing.
const DISCARD: &str = "<domain *>\n type discard\n</domain>\n\
    <acct-file acct-received.csv>\n records r\n</acct-file>\n";

fn text(path: &Path) -> String {
    path.display().to_string()
}

struct Balancer {
    address: IpAddr,
    output: PathBuf,
    _child: Child,
}

impl Balancer {
    /// Starts HAProxy with the example, in which only the nodes' addresses are replaced.
    fn start(directory: &Path, network: &Network) -> Result<Self> {
        let config = (0..NODES).fold(EXAMPLE.to_owned(), |config, node| {
            config.replace(&format!("192.0.2.1{}", node + 1), &network.address(node).to_string())
        });
        let (path, output) = (directory.join("haproxy.cfg"), directory.join("haproxy.out"));
        std::fs::write(&path, config)?;
        // The namespace has its own mounts, so the machine's syslog is hidden only from HAProxy.
        // With -n, HAProxy needs fewer descriptors.
        let script = r#"[ ! -e /dev/log ] || mount --bind /dev/null /dev/log
            exec setpriv --pdeathsig KILL haproxy -db -n 400 -f "$0""#;
        let prefix = network.command_prefix(BALANCER);
        let child = Command::new(&prefix[0])
            .args(&prefix[1..])
            .args(["sh", "-ec", script, &text(&path)])
            .stdin(Stdio::null())
            .stderr(std::fs::File::create(&output)?)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self { address: network.address(BALANCER), output, _child: child })
    }

    /// Waits until the last report on a node is `state`, in both backends.
    async fn wait_for(&self, node: u8, state: &str) -> Result<()> {
        let output = || std::fs::read_to_string(&self.output).unwrap_or_default();
        for backend in ["smtp", "smtps"] {
            let server = format!("Server {backend}/mx{} is ", node + 1);
            let reported =
                async || output().rsplit_once(&server)?.1.starts_with(state).then_some(());
            eventually(&format!("{server}{state}"), reported).await.with_context(output)?;
        }
        Ok(())
    }

    /// Submits a message on each port, and checks that a node has recorded the client's address.
    async fn submit(&self, login: &str, to: &str, node: &Node, client: IpAddr) -> Result<()> {
        for (port, tls) in [(25, "--tls"), (587, "--tls"), (465, "--tlsc")] {
            let (server, to) = (self.address, format!("{to}-{port}@example.net"));
            let options =
                format!("--server {server}:{port} {tls} {login} --from a@example.com --to {to}");
            run("swaks", &Vec::from_iter(options.split_whitespace())).await?;
            let row = node.row("r", &to).await?;
            ensure!(row["rcvSourceIp"] == client.to_string(), "{row:?}");
        }
        Ok(())
    }
}

/// Changes a configuration of `mtad init` as the example's first comment says.
fn follow_the_comment(config: &str, node: IpAddr, balancer: IpAddr) -> String {
    let lines = EXAMPLE.lines().filter_map(|line| line.strip_prefix("#   "));
    let added = Vec::from_iter(lines).join("\n");
    let config = config.replace("health-listener 127.0.0.1:", "health-listener NODE-ADDRESS:");
    format!("{config}{added}\n")
        .replace("NODE-ADDRESS", &node.to_string())
        .replace("HAPROXY-ADDRESS", &balancer.to_string())
}

/// Runs `mtad init` with its default ports, and starts the node. Also returns what `init` printed.
async fn start_node(
    directory: &Path,
    network: &Network,
    number: u8,
    role: &str,
) -> Result<(Node, String)> {
    let (name, address) = (format!("mx{}.example.com", number + 1), network.address(number));
    let (directory, command_prefix) = (directory.join(&name), network.command_prefix(number));
    let (mtad, out) = (text(&program("mtad")), text(&directory));
    let options = format!("init {role} --host-name {name} --listen-address {address}");
    let mut arguments = Vec::from_iter(command_prefix[1..].iter().map(String::as_str));
    arguments.extend([&*mtad].into_iter().chain(options.split(' ')).chain(["--out", &out]));
    let printed = run(&command_prefix[0], &arguments).await?;

    let path = directory.join("config");
    let config = std::fs::read_to_string(&path)?;
    let config = follow_the_comment(&config, address, network.address(BALANCER));
    let shared = if number == 0 { DISCARD } else { "" };
    std::fs::write(&path, format!("{config}name-server 127.0.0.1:53\n{shared}"))?;
    let node = Node::launch(&Launch { directory, command_prefix, ..Launch::default() }).await?;
    Ok((node, printed))
}

/// Starts the nodes as the tutorial does. Also returns the options with which swaks logs in.
async fn start_cluster(directory: &Path, network: &Network) -> Result<(Vec<Node>, String)> {
    let (first, printed) = start_node(directory, network, 0, "--domain example.com").await?;
    let password = printed.lines().find_map(|line| line.strip_prefix("Password:"));
    let password = password.context("no password was printed")?;
    first.mtactl(&["cluster", "init", "--config", &text(&first.directory.join("config"))]).await?;
    let tokens = first.mtactl(&["cluster", "token", "--count", "2"]).await?;
    let mut nodes = vec![first];
    for (number, token) in (1..NODES).zip(tokens.lines()) {
        let role = format!("--join {}:2526 --token {token}", network.address(0));
        nodes.push(start_node(directory, network, number, &role).await?.0);
    }
    eventually("three nodes in sync", async || {
        let status = nodes[0].mtactl(&["cluster", "status"]).await.ok()?;
        status.contains("Can lose: any one").then_some(())
    })
    .await?;
    Ok((nodes, format!("--auth PLAIN --auth-user app --auth-password {password}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_balances_the_nodes_of_mtad_init_and_skips_a_drained_one() -> Result<()> {
    let directory = TempDir::new()?;
    let mut network = Network::new()?;
    network.grow(BALANCER)?;
    // HAProxy assumes that a server is up, so only a recovery shows that its check succeeds.
    let balancer = Balancer::start(directory.path(), &network)?;
    for node in 0..NODES {
        balancer.wait_for(node, "DOWN").await?;
    }
    let (nodes, login) = start_cluster(directory.path(), &network).await?;
    for node in 0..NODES {
        balancer.wait_for(node, "UP").await?;
    }
    balancer.submit(&login, "all", &nodes[0], network.host()).await?;

    nodes[1].mtactl(&["drain"]).await?;
    balancer.wait_for(1, "DOWN, reason: Layer7 wrong status, code: 503").await?;
    balancer.submit(&login, "drained", &nodes[0], network.host()).await
}
