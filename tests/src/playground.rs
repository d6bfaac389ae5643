//! The playground: three nodes, simulated providers and steady traffic, all on loopback, in which
//! the incidents of the runbooks can be staged.

mod incidents;
mod providers;
mod traffic;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub use self::incidents::Incident;
pub use self::providers::{DOMAINS, Domain};
use crate::cluster::{Cluster, ClusterSpec, STEADY_LEADERS};
use crate::disk::SmallDisk;
use crate::dns;
use crate::programs::free_port;
use crate::sink::Sink;

/// Traffic ends after this many hours, so that a forgotten playground does not fill the disk.
const TRAFFIC_HOURS: u64 = 8;
/// The size of the file system of n1 if it is to fill up.
const DISK_MIB: u32 = 512;

/// The shared configuration, except for the routes to the providers.
const SHARED: &str = "\
http-access 127.0.0.1 admin
http-redirect-to-https no

<source 127.0.0.0/8>
    always-allow-relaying yes
    allow-unencrypted-plain-auth yes
    process-x-job yes
    process-x-virtual-mta yes
    default-virtual-mta out1
</source>

<smtp-user app>
    password secret
</smtp-user>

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

/// A running playground. Dropping it ends its nodes and its traffic.
pub struct Playground {
    /// The three nodes.
    pub cluster: Cluster,
    /// The port of each node's console.
    pub consoles: Vec<u16>,
    /// The file with the shared configuration.
    pub configuration: PathBuf,
    /// When the traffic began.
    started: Instant,
    tasks: JoinSet<()>,
    _providers: Vec<Sink>,
    // Declared after `cluster`, so that the node is killed before its disk is unmounted.
    disk: Option<SmallDisk>,
}

impl Playground {
    /// Starts the providers, the nodes and the traffic, ready for these incidents to be staged.
    ///
    /// # Errors
    ///
    /// Fails if a node does not start, or if [`Incident::DiskFills`] cannot mount its file system.
    pub async fn start(directory: &Path, incidents: &[Incident]) -> Result<Self> {
        let mount = || {
            std::fs::create_dir(directory.join("node0"))?;
            SmallDisk::mount(&directory.join("node0"), DISK_MIB)
        };
        let disk = incidents.contains(&Incident::DiskFills).then(mount).transpose()?;
        let (_providers, routes) = providers::start().await?;
        let configuration = directory.join("cluster.conf");
        std::fs::write(&configuration, format!("{SHARED}{STEADY_LEADERS}{routes}"))?;
        let (cluster, consoles) = start_cluster(directory, &configuration).await?;
        let (started, tasks) = (Instant::now(), JoinSet::new());
        let mut playground =
            Self { cluster, consoles, configuration, started, tasks, _providers, disk };
        let traffic = traffic::send_traffic(playground.cluster.listeners());
        playground.spawn(async {
            traffic.await;
            Ok(())
        });
        Ok(playground)
    }

    /// Runs a source of traffic in the background, and prints why it ends.
    fn spawn(&mut self, source: impl Future<Output = Result<()>> + Send + 'static) {
        self.tasks.spawn(async {
            tokio::select! {
                ended = source => if let Err(reason) = ended { println!("{reason:#}") },
                () = sleep(Duration::from_hours(TRAFFIC_HOURS)) => {
                    println!("Traffic has ended after {TRAFFIC_HOURS} hours. The nodes still run.");
                }
            }
        });
    }

    /// Ends the traffic, and waits until the nodes have exited.
    ///
    /// # Errors
    ///
    /// Fails if a node cannot be killed.
    pub async fn stop(mut self) -> Result<()> {
        self.tasks.shutdown().await;
        for number in self.cluster.all_running() {
            self.cluster.kill(number).await?;
        }
        drop(self.disk.take());
        Ok(())
    }
}

/// Returns the cluster and the port of each node's console.
async fn start_cluster(directory: &Path, shared: &Path) -> Result<(Cluster, Vec<u16>)> {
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
    cluster.mtactl(0, &["config", "push", &shared.to_string_lossy()]).await?;
    cluster.mtactl(0, &["reload"]).await?;
    Ok((cluster, consoles))
}
