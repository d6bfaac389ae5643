//! Tests of the search domains and the hosts file, on a real node that has its own system files.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Launch, Node, base_config, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::TcpListener;

const RESOLV_CONF: &str = "search mail.svc.cluster.local svc.cluster.local\noptions ndots:5\n";
/// Runs the node with the file `resolv.conf` of its directory in place of the system's.
const IN_POD: [&str; 5] = [
    "unshare",
    "--mount",
    "sh",
    "-ec",
    r#"mount --bind resolv.conf /etc/resolv.conf; exec "$0" "$@""#,
];

/// A server that only notes that it was contacted.
struct Service {
    port: u16,
    contacted: Arc<AtomicBool>,
}

impl Service {
    async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, contacted) = (listener.local_addr()?.port(), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&contacted);
        tokio::spawn(async move {
            while let Ok(_connection) = listener.accept().await {
                flag.store(true, Ordering::SeqCst);
            }
        });
        Ok(Self { port, contacted })
    }

    fn was_contacted(&self) -> bool {
        self.contacted.load(Ordering::SeqCst)
    }

    async fn wait(&self, what: &str, node: &Node) -> Result<()> {
        let contact = eventually(what, async || self.was_contacted().then_some(()));
        contact.await.with_context(|| node.log())
    }
}

/// Starts a node whose search domains would lead every name in these tests to this machine.
async fn start(directory: &TempDir, config: &str) -> Result<Node> {
    let here = Entry::Address(Ipv4Addr::LOCALHOST);
    let zone = HashMap::from([
        ("relay.mail.svc.cluster.local", here.clone()),
        ("*.tools.svc.cluster.local", here.clone()),
        ("*.example.mail.svc.cluster.local", here),
        ("dangling.example", Entry::Mx(vec![(10, "mx.example")])),
    ]);
    let names = dns::serve(zone).await?;
    let config = format!(
        "{}smtp-listener 127.0.0.1:0\nname-server {names}\n\
         <source 0/0>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, tq\n</acct-file>\n{config}",
        base_config(directory.path())
    );
    std::fs::write(directory.path().join("config"), config)?;
    std::fs::write(directory.path().join("resolv.conf"), RESOLV_CONF)?;
    let (directory, command_prefix) = (directory.path().into(), IN_POD.map(String::from).into());
    Node::launch(&Launch { directory, command_prefix, ..Launch::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_services_are_found_by_their_short_names() -> Result<()> {
    let (milter, hook) = (Service::start().await?, Service::start().await?);
    let (proxy, web) = (Service::start().await?, Service::start().await?);
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let config = format!(
        "<content-filter m>\n milter milter.tools:{}\n on-failure accept\n</content-filter>\n\
         <content-filter h>\n hook-url http://hook.tools:{}/\n on-failure accept\n\
         </content-filter>\n<source 127.0.0.1>\n content-filters m,h\n</source>\n\
         <proxy p>\n server proxy.tools:{}\n client 127.0.0.5 one.example\n</proxy>\n\
         <virtual-mta proxied>\n use-proxy p\n</virtual-mta>\n\
         <domain web.example>\n type http-delivery\n http-delivery-url http://web.tools:{}/\n\
         </domain>\n<domain x.example>\n smtp-hosts relay:{}\n</domain>\n",
        milter.port,
        hook.port,
        proxy.port,
        web.port,
        sink.address.port()
    );
    let node = start(&directory, &config).await?;
    node.submit("u@x.example", "").await?;
    node.row("d", "u@x.example").await?;
    milter.wait("the milter", &node).await?;
    hook.wait("the hook", &node).await?;
    node.submit("v@x.example", "x-virtual-mta: proxied\n").await?;
    proxy.wait("the proxy", &node).await?;
    node.submit("u@web.example", "").await?;
    web.wait("HTTP delivery", &node).await?;
    for (domain, line) in [("x.example", "relay A 127.0.0.1"), ("web.example", "web.tools A 127")] {
        let shown = node.mtactl(&["resolve", domain]).await?;
        ensure!(shown.contains(line), "{shown}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn recipient_domains_mx_hosts_and_names_with_a_final_dot_are_not_searched() -> Result<()> {
    let (directory, trap) = (TempDir::new()?, Service::start().await?);
    let config = format!(
        "<domain dot.example>\n smtp-hosts relay.\n</domain>\n\
         <domain *>\n default-smtp-port {}\n</domain>\n",
        trap.port
    );
    let node = start(&directory, &config).await?;
    for (domain, failure) in [
        ("typo.example", "no such domain"),
        ("dangling.example", "no mail exchanger with an address"),
        ("dot.example", "smart host relay. is not in the DNS"),
    ] {
        node.submit(&format!("u@{domain}"), "").await?;
        node.wait_for_log(&format!("{domain}/{{default}}: {failure}")).await?;
    }
    ensure!(!trap.was_contacted());
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_global_webhook_is_searched() -> Result<()> {
    let (directory, endpoint) = (TempDir::new()?, Service::start().await?);
    let node = start(&directory, "webhook-allow-network 127.0.0.0/8\n").await?;
    let run = async |line: &str| node.mtactl(&line.split(' ').collect::<Vec<_>>()).await;
    let url = format!("http://events.tools:{}/", endpoint.port);
    run("tenant create acme").await?;
    run(&format!("webhook create own --tenant acme --url {url}")).await?;
    let refused = run("webhook test own --tenant acme").await.err().context("it was posted")?;
    ensure!(format!("{refused:#}").contains("events.tools: no such domain"), "{refused:#}");
    ensure!(!endpoint.was_contacted());
    run(&format!("webhook create all --url {url}")).await?;
    ensure!(run("webhook test all").await.is_err(), "the endpoint sends no response");
    endpoint.wait("the global webhook", &node).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_system_files_are_read_again_and_unusable_ones_are_reported() -> Result<()> {
    let directory = TempDir::new()?;
    let (etc, entry) = (directory.path().join("etc"), Entry::Address([127, 0, 0, 9].into()));
    let names = dns::serve(HashMap::from([("relay.office", entry)])).await?;
    let config = format!(
        "{}smtp-listener 127.0.0.1:0\nname-server {names}\n\
         <domain *>\n smtp-hosts relay\n</domain>\n",
        base_config(directory.path())
    );
    std::fs::write(directory.path().join("config"), config)?;
    std::fs::create_dir(&etc)?;
    let mut command_prefix: Vec<_> = IN_POD.map(String::from).into();
    command_prefix[4] = r#"mount --bind etc /etc; exec "$0" "$@""#.to_owned();
    let launch = Launch { directory: directory.path().into(), command_prefix, ..Launch::default() };
    let node = Node::launch(&launch).await?;
    let is_at = async |host: usize| {
        let shown = node.mtactl(&["resolve", "x.example"]).await;
        shown.is_ok_and(|text| text.contains(&format!("relay A 127.0.0.{host}")))
    };
    std::fs::write(etc.join("resolv.conf"), "search office\n")?;
    ensure!(!is_at(9).await);
    let said = node.mtactl(&["reload"]).await?;
    ensure!(is_at(9).await && !said.contains("/etc/hosts"), "{said}");

    let commands = [&["reload"][..], &["clear", "dnscache"], &["clear", "dnscache", "x.example"]];
    for (host, command) in (1..).zip(commands) {
        let line = format!("127.0.0.{host} relay # ");
        std::fs::write(etc.join("hosts"), [line.as_bytes(), b"B\xfcro\n"].concat())?;
        node.mtactl(command).await?;
        ensure!(is_at(host).await, "{command:?}");
    }
    std::fs::write(etc.join("hosts"), "127.0.0.4 relay\n")?;
    node.signal(Signal::HUP)?;
    eventually("the new address", async || is_at(4).await.then_some(())).await?;

    std::fs::remove_file(etc.join("hosts"))?;
    let failed = node.mtactl(&["clear", "dnscache"]).await.err().context("no warning")?;
    ensure!(failed.to_string().contains("cannot use /etc/hosts"), "{failed}");
    let reloaded = node.json(&["reload"]).await?.to_string();
    ensure!(reloaded.contains("cannot use /etc/hosts"), "{reloaded}");
    ensure!(is_at(4).await);
    node.stop().await
}
