//! `make playground`: three nodes, simulated providers and steady traffic, all on loopback, for
//! exploring the console and `mtactl`.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns;
use convoy_tests::node::program;
use convoy_tests::programs::free_port;
use convoy_tests::provider::Provider;
use convoy_tests::sink::{Sink, Tls};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The time between two messages.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(125);
/// A submission takes no longer than this, even if the user has suspended its node.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Traffic ends after this many hours, so that a forgotten playground does not fill the disk.
const TRAFFIC_HOURS: u64 = 8;

/// A recipient domain and the behaviour of its provider.
struct Domain {
    name: &'static str,
    description: &'static str,
    /// The recipients per second that the provider accepts. It is offered two.
    rate: f64,
    offers_tls: bool,
    /// One recipient in five has this local part, which selects the provider's reply.
    special_local_part: &'static str,
}

const DOMAINS: [Domain; 4] = [
    Domain {
        name: "fast.example",
        description: "accepts everything",
        rate: 100.0,
        offers_tls: true,
        special_local_part: "user",
    },
    Domain {
        name: "throttled.example",
        description: "accepts only one recipient per second, so its mail queues up",
        rate: 1.0,
        offers_tls: true,
        special_local_part: "user",
    },
    Domain {
        name: "bouncing.example",
        description: "rejects one recipient in five as unknown",
        rate: 100.0,
        offers_tls: true,
        special_local_part: "unknown",
    },
    Domain {
        name: "legacy.example",
        description: "offers no TLS, and defers one recipient in five with a full mailbox",
        rate: 100.0,
        offers_tls: false,
        special_local_part: "full",
    },
];

/// The shared configuration, except for the routes to the providers.
const SHARED: &str = "\
http-access 127.0.0.1 admin
http-redirect-to-https no

<source 127.0.0.0/8>
    always-allow-relaying yes
    process-x-job yes
    process-x-virtual-mta yes
    default-virtual-mta out1
</source>

<virtual-mta out1>
    smtp-source-host 127.0.0.11 out1.shop.example
</virtual-mta>
<virtual-mta out2>
    smtp-source-host 127.0.0.12 out2.shop.example
</virtual-mta>

<acct-file acct.csv>
    records d, b, t
</acct-file>

# Short times, so that there is something to see and the queue stays small.
<domain *>
    use-starttls yes
    adaptive-shaping yes
    adaptive-interval 10s
    retry-after 1m
    retry-recipients-after 1m
    bounce-after 15m
    max-smtp-out 4
</domain>
";

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("playground: failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<()> {
    let stop = stop_signal()?;
    tokio::pin!(stop);
    let directory = tempfile::Builder::new().prefix("convoy-playground-").tempdir()?;
    println!("Starting three nodes in {}", directory.path().display());
    let (_providers, routes) = start_providers().await?;
    let (mut cluster, consoles) = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        started = start_cluster(directory.path(), &routes) => started?,
    };
    print_guide(&cluster, &consoles, directory.path());
    let traffic = timeout(Duration::from_hours(TRAFFIC_HOURS), send_traffic(cluster.listeners()));
    tokio::select! {
        () = &mut stop => {}
        _ = traffic => {
            println!("The traffic has ended after {TRAFFIC_HOURS} hours. The nodes still run.");
            stop.await;
        }
    }
    for number in cluster.all_running() {
        cluster.kill(number).await?;
    }
    directory.close()?;
    println!("\nplayground: stopped the nodes and removed their files");
    Ok(())
}

/// Resolves on Ctrl-C, on SIGTERM, and when the terminal closes.
fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

/// Returns the providers' servers and the configuration that routes mail to them.
async fn start_providers() -> Result<(Vec<Sink>, String)> {
    let authority = TestCa::new("Convoy playground")?;
    let (mut sinks, mut routes) = (Vec::new(), String::new());
    for Domain { name, rate, offers_tls, .. } in DOMAINS {
        let tls = if offers_tls {
            Tls::Offered(authority.issue(&[name])?.server_config(None)?)
        } else {
            Tls::NotOffered
        };
        let (_, sink) = Provider::start(rate, 10, tls).await?;
        let port = sink.address.port();
        writeln!(routes, "\n<domain {name}>\n    smtp-hosts [127.0.0.1]:{port}\n</domain>")?;
        sinks.push(sink);
    }
    routes
        .push_str("\n# DSNs for the sender.\n<domain shop.example>\n    type discard\n</domain>\n");
    Ok((sinks, routes))
}

/// Returns the cluster and the port of each node's console.
async fn start_cluster(directory: &Path, routes: &str) -> Result<(Cluster, Vec<u16>)> {
    // This server knows no names, so mail that a user submits for a real domain bounces.
    let name_server = format!("name-server {}\n", dns::serve(HashMap::new()).await?);
    // The nodes need some shared configuration to become ready before the first push.
    let initial = "<source 127.0.0.0/8>\n</source>\n";
    let spec = ClusterSpec::new(3, directory, format!("{name_server}{initial}"));
    let cluster = Cluster::bootstrap(spec).await?;
    let mut consoles = Vec::new();
    for number in cluster.all() {
        let (file, port) = (cluster.member(number).directory.join("config"), free_port()?);
        let text = std::fs::read_to_string(&file)?;
        std::fs::write(&file, text.replace(initial, &format!("http-mgmt-port {port}\n")))?;
        consoles.push(port);
    }
    let file = directory.join("cluster.conf");
    std::fs::write(&file, format!("{SHARED}{routes}"))?;
    cluster.mtactl(0, &["config", "push", &file.to_string_lossy()]).await?;
    cluster.mtactl(0, &["reload"]).await?;
    Ok((cluster, consoles))
}

fn print_guide(cluster: &Cluster, consoles: &[u16], directory: &Path) {
    println!("\nSimulated providers:");
    for Domain { name, description, .. } in DOMAINS {
        println!("  {name:18} {description}");
    }
    println!("\nNodes:");
    for (number, port) in cluster.all().into_iter().zip(consoles) {
        let (member, pid) = (cluster.member(number), cluster.pid(number).unwrap_or_default());
        let (id, smtp) = (&member.id, member.smtp);
        println!("  {id}  process {pid}  SMTP on {smtp}  http://127.0.0.1:{port}/console/");
    }
    println!(
        "\nIn another terminal:\n  export PATH='{}':$PATH\n  export MTACTL_SOCKET='{}'\n  \
         mtactl top\n  mtactl why throttled.example\n  \
         mtactl config push '{}'    # after you have edited it\n  \
         kill -9 {}    # n3 fails, and the other nodes take over its mail",
        program("mtactl").parent().unwrap_or(Path::new(".")).display(),
        cluster.member(0).directory.join("mtad.sock").display(),
        directory.join("cluster.conf").display(),
        cluster.pid(2).unwrap_or_default(),
    );
    println!("\nConsole: http://127.0.0.1:{}/console/", consoles[0]);
    println!("Press Ctrl-C to stop everything and remove the files.");
}

/// Submits messages to the nodes in turn. Like a load balancer, it skips a node that is down.
async fn send_traffic(listeners: Vec<SocketAddr>) {
    let mut ticks = interval(MESSAGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut was_accepted = true;
    for number in 0.. {
        ticks.tick().await;
        let mut is_accepted = false;
        for listener in listeners.iter().cycle().skip(number % listeners.len()).take(3) {
            if let Ok(Ok(())) = timeout(SUBMIT_TIMEOUT, submit(*listener, number)).await {
                is_accepted = true;
                break;
            }
        }
        match (was_accepted, is_accepted) {
            (true, false) => println!("No node accepts mail."),
            (false, true) => println!("The cluster accepts mail again."),
            _ => {}
        }
        was_accepted = is_accepted;
    }
}

async fn submit(listener: SocketAddr, number: usize) -> Result<()> {
    let (domain, round) = (&DOMAINS[number % DOMAINS.len()], number / DOMAINS.len());
    let local_part = if round.is_multiple_of(5) { domain.special_local_part } else { "user" };
    let to = format!("{local_part}{round}@{}", domain.name);
    let is_receipt = number.is_multiple_of(2 * DOMAINS.len());
    let (job, vmta) = if is_receipt { ("receipts", "out2") } else { ("newsletter", "out1") };
    let text = format!(
        "x-job: {job}\nx-virtual-mta: {vmta}\nFrom: news@shop.example\nTo: {to}\n\
         Subject: Message {number}\nMessage-ID: <{number}@shop.example>\n\n\
         This message is from the playground."
    );
    let mut client = Client::connect(listener).await?;
    client.ehlo().await?;
    let reply = client.message("news@shop.example", &[&to], &text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    // The message is stored, so a failure of QUIT is no reason to submit it again.
    let _ = client.send("QUIT").await;
    Ok(())
}
