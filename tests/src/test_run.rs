//! A test run: a cluster, its receivers, a load and injected faults, and the history observed
//! during the run.

use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, timeout};

use crate::certificates::TestCa;
use crate::cluster::{Cluster, ClusterSpec, node_named};
use crate::history::{
    At, BlackHole, Fault, History, Interruption, InterruptionKind, Limit, Minority, Recipient,
    Replica, Row, Sent, Transaction,
};
use crate::load::{Load, Source};
use crate::receiver::{Receiver, ReceiverLog, ReceiverPolicy};
use crate::shim::Shim;
use crate::sink::Tls;
use crate::topology::Topology;
use crate::{rows, signature, test_message};

/// The longest time that data sent by a node just before it was killed takes to reach a receiver.
const SLACK: Duration = Duration::from_millis(500);
/// The interval between checks for completion.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// If a node accepted a message within this time before it was killed, that node is assumed to have
/// been responsible for delivering it.
const RECENT: Duration = Duration::from_millis(1500);
/// How long another node may take to take over.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// After this time, the accounting files are checked for whether any mail is left to take over.
const USUAL_TAKEOVER: Duration = Duration::from_secs(5);
/// How long replicas of the accounting files may take to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The specification of a receiver, and the configuration of its domain.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// The domain that the receiver serves.
    pub domain: String,
    /// Additional directives for the `<domain>` block.
    pub directives: String,
    /// Whether the receiver offers STARTTLS and the domain requires it.
    pub encrypted: bool,
    /// The receiver's delays, deferral rates and connection limit.
    pub policy: ReceiverPolicy,
}

/// The specification of a test run.
pub struct RunSpec {
    /// Number of nodes.
    pub nodes: u8,
    /// The network on which the nodes run.
    pub topology: Topology,
    /// The directory for all files of the run.
    pub directory: PathBuf,
    /// The receivers to start.
    pub targets: Vec<Target>,
    /// The address of each receiver, if the nodes are to find it in the DNS. The targets then set
    /// their own retry intervals.
    pub mx_addresses: Vec<IpAddr>,
    /// Additional shared configuration.
    pub extra_config: String,
    /// A fault injection library to preload into every node.
    pub shim: Option<Shim>,
    /// If set, every node gets its own file system of this many MiB.
    pub disk_mib: Option<u32>,
    /// Whether to put a proxy in front of every cluster listener.
    pub proxies: bool,
    /// An alternative `mtad` binary for each node's first start.
    pub program: Option<PathBuf>,
}

impl RunSpec {
    /// A specification without fault injection or additional configuration.
    #[must_use]
    pub fn new(nodes: u8, topology: Topology, directory: PathBuf, targets: Vec<Target>) -> Self {
        let (extra_config, shim, disk_mib, proxies) = (String::new(), None, None, false);
        Self {
            nodes,
            topology,
            directory,
            targets,
            mx_addresses: Vec::new(),
            extra_config,
            shim,
            disk_mib,
            proxies,
            program: None,
        }
    }

    /// Makes the nodes sign all mail with the key that the receivers verify.
    ///
    /// # Errors
    ///
    /// Fails if the key cannot be written.
    pub fn sign_mail(&mut self) -> Result<()> {
        let key = signature::write_key(&self.directory)?;
        self.extra_config += &format!(
            "domain-key {}, load.example, {}\n<domain *>\n dkim-sign yes\n</domain>\n",
            signature::SELECTOR,
            key.display()
        );
        Ok(())
    }
}

/// A test run in progress.
pub struct TestRun {
    /// The cluster under test.
    pub cluster: Cluster,
    /// The receivers, in the order of the targets.
    pub receivers: Vec<Receiver>,
    /// The log of everything that the receivers saw.
    pub receiver_log: Arc<ReceiverLog>,
    /// The start of the run, to which all times are relative.
    pub start: Instant,
    /// The limits that must hold during the run.
    pub limits: Vec<Limit>,
    faults: Vec<Fault>,
    interruptions: Vec<Interruption>,
    /// Until when each node may send through the others, under their addresses.
    tunnelling: Vec<(u8, At)>,
    minorities: Vec<Minority>,
    black_holes: Vec<BlackHole>,
    encrypted_only: Vec<u8>,
}

impl TestRun {
    /// Starts the receivers and the cluster.
    ///
    /// # Errors
    ///
    /// Fails if any of them cannot be started.
    pub async fn start(setting: RunSpec) -> Result<Self> {
        let RunSpec {
            nodes,
            topology,
            directory,
            targets,
            mx_addresses,
            extra_config,
            shim,
            disk_mib,
            proxies,
            program,
        } = setting;
        let start = Instant::now();
        let by_address: Vec<IpAddr> = (0..64).map(|node| topology.address(node)).collect();
        let name_node = move |name: &str, source: IpAddr| {
            let at = by_address.iter().position(|address| *address == source);
            at.and_then(|n| u8::try_from(n).ok()).or_else(|| node_named(name))
        };
        let receiver_log = ReceiverLog::new(start, Arc::new(name_node));
        let authority = TestCa::new("receivers")?;
        let mut receivers = Vec::new();
        for (target, number) in targets.iter().zip(0..) {
            let host = mx_addresses.get(usize::from(number)).copied();
            let host = host.unwrap_or_else(|| topology.host());
            let tls = if target.encrypted {
                let names = [target.domain.clone(), host.to_string()];
                let names = names.each_ref().map(String::as_str);
                Tls::Offered(authority.issue(&names)?.server_config(None)?)
            } else {
                Tls::NotOffered
            };
            let (domain, policy) = (&target.domain, target.policy.clone());
            receivers
                .push(Receiver::start(&receiver_log, number, domain, host, tls, policy).await?);
        }
        let shared = configuration(&targets, &receivers, !mx_addresses.is_empty()) + &extra_config;
        let encrypted = targets.iter().zip(0..).filter(|(target, _)| target.encrypted);
        let encrypted_only = encrypted.map(|(_, number)| number).collect();
        let plain = ClusterSpec::new(nodes, &directory, shared);
        let plan = ClusterSpec { topology, shim, disk_mib, proxies, program, ..plain };
        let cluster = Cluster::bootstrap(plan).await?;
        let (limits, faults, minorities) = Default::default();
        Ok(Self {
            cluster,
            receivers,
            receiver_log,
            start,
            limits,
            faults,
            interruptions: Vec::new(),
            tunnelling: Vec::new(),
            minorities,
            black_holes: Vec::new(),
            encrypted_only,
        })
    }

    /// Time since the start of the run.
    #[must_use]
    pub fn now(&self) -> At {
        self.start.elapsed()
    }

    /// A default load of `most` messages for the cluster's current nodes. It is not started yet.
    #[must_use]
    pub fn load(&self, most: u32) -> Load {
        let domains: Vec<&str> = self.receivers.iter().map(|r| r.domain.as_str()).collect();
        Load::new(self.cluster.listeners(), &domains, most)
    }

    /// Starts a load.
    #[must_use]
    pub fn send(&self, load: Load) -> Source {
        Source::start(load, self.start)
    }

    /// Records a crash that began at `from` and whose effects on the receivers end now.
    pub fn record_fault(&mut self, what: &str, node: Option<u8>, from: At) {
        let (what, until) = (what.to_owned(), self.now() + SLACK);
        let node = self.identifiable(node, from);
        self.faults.push(Fault { what, node, from, until, frozen: false });
        self.interruptions.push(Interruption { kind: InterruptionKind::Crash, from, until });
    }

    /// Records the start of an ongoing fault; `end_faults` ends it.
    pub fn begin_fault(&mut self, what: &str, node: Option<u8>, frozen: bool) {
        let (what, from) = (what.to_owned(), self.now());
        let node = self.identifiable(node, from);
        self.faults.push(Fault { what, node, from, until: At::MAX, frozen });
        self.interrupt(InterruptionKind::Quorum);
    }

    /// Records the start of an interruption; `end_faults` ends it.
    pub fn interrupt(&mut self, kind: InterruptionKind) {
        self.interruptions.push(Interruption { kind, from: self.now(), until: At::MAX });
    }

    /// The node, unless its mail may be leaving through other nodes at that time.
    fn identifiable(&self, node: Option<u8>, at: At) -> Option<u8> {
        node.filter(|node| !self.tunnelling.iter().any(|it| it.0 == *node && at < it.1))
    }

    /// Records that, for a minute, the receivers may take a node's connections for those of other
    /// nodes, or the reverse.
    pub fn expect_tunnels(&mut self, node: u8) {
        self.tunnelling.push((node, self.now() + At::from_secs(60)));
    }

    /// Ends all ongoing faults.
    pub fn end_faults(&mut self) {
        let now = self.now() + SLACK;
        for fault in self.faults.iter_mut().filter(|fault| fault.until == At::MAX) {
            fault.until = now;
        }
        self.interruptions.iter_mut().for_each(|it| it.until = it.until.min(now));
    }

    /// Faults so far.
    #[must_use]
    pub fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// Records that a node has had no quorum from `from` until now.
    pub fn record_minority(&mut self, node: u8, from: At) {
        let until = self.now();
        self.minorities.push(Minority { node, from, until });
    }

    /// Records that a node's large packets to receivers have been lost from `from` until now.
    pub fn record_black_hole(&mut self, node: u8, from: At) {
        let until = self.now();
        self.black_holes.push(BlackHole { node, from, until });
    }

    /// Kills a node, records the fault, and returns its time.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub async fn kill(&mut self, node: u8) -> Result<At> {
        let from = self.now();
        self.cluster.kill(node).await?;
        self.record_fault("kill -9", Some(node), from);
        Ok(from)
    }

    /// Measures the failover time: from the kill until another node delivers a message that the
    /// killed node had just accepted but not yet delivered. Returns `None` if it left nothing
    /// to deliver.
    ///
    /// # Errors
    ///
    /// Fails if no node takes over within two minutes.
    pub async fn takeover(
        &self,
        sent: &[Sent],
        victim: u8,
        killed: At,
    ) -> Result<Option<Duration>> {
        let done = self.receiver_log.answered(killed);
        // Consider only recently accepted mail, because older mail may have moved to another leader
        // before the kill.
        let recent = killed.saturating_sub(RECENT)..killed;
        let by_victim = |sent: &&Sent| {
            let last = sent.attempts.last();
            let theirs = last.is_some_and(|n| n.node == victim && recent.contains(&n.ended));
            sent.is_accepted() && theirs
        };
        let wanted = |sent: &Sent| {
            let to = sent.recipients().filter(|to| !sent.refused.contains(&to.n));
            to.collect::<Vec<_>>()
        };
        let accepted = sent.iter().filter(by_victim).flat_map(wanted);
        let waiting: HashSet<Recipient> = accepted.filter(|to| !done.contains(to)).collect();
        if waiting.is_empty() {
            return Ok(None);
        }
        let wanted = |transaction: &Transaction| {
            let theirs = transaction.node != Some(victim);
            theirs && transaction.recipients.iter().any(|to| waiting.contains(to))
        };
        let resumed = async {
            loop {
                if let Some(at) = self.receiver_log.first_accepted(killed, wanted) {
                    return at - killed;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        if let Ok(took) = timeout(USUAL_TAKEOVER, resumed).await {
            return Ok(Some(took));
        }
        // The mail may have bounced, or the node may have delivered it just before it ended.
        let theirs: Vec<Sent> = sent.iter().filter(by_victim).cloned().collect();
        let unfinished = self.wait_for_rows(&theirs, TAKEOVER_TIMEOUT).await;
        let took = self.receiver_log.first_accepted(killed, wanted).map(|at| at - killed);
        ensure!(took.is_some() || unfinished.is_disjoint(&waiting), "no node took over");
        Ok(took)
    }

    /// Waits until every accepted recipient has an accounting row. Returns those that still have
    /// none at the timeout.
    pub async fn wait_for_rows(&self, sent: &[Sent], time_limit: Duration) -> HashSet<Recipient> {
        let accepted = sent.iter().filter(|sent| sent.is_accepted());
        let wanted: HashSet<Recipient> = accepted.flat_map(Sent::recipients).collect();
        let end = Instant::now() + time_limit;
        loop {
            let mut missing = wanted.clone();
            for node in self.cluster.all() {
                for row in read(&self.cluster.member(node).directory).unwrap_or_default() {
                    missing.remove(&row.recipient);
                }
            }
            if missing.is_empty() || Instant::now() > end {
                return missing;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Collects the full history of the run.
    ///
    /// # Errors
    ///
    /// Fails if an accounting file cannot be read.
    pub async fn history(&self, sent: Vec<Sent>) -> Result<History> {
        let queued = self.cluster.queued().await.unwrap_or(0);
        let replicas = self.replicas().await?;
        let nodes = replicas.iter().map(|replica| replica.node);
        let best = nodes.map(|node| read(&self.cluster.member(node).directory));
        let best = best.collect::<Result<Vec<_>>>()?.into_iter().max_by_key(Vec::len);
        Ok(History { queued, rows: best.unwrap_or_default(), replicas, ..self.traffic(sent) })
    }

    /// The history as seen by the load generator and the receivers, without any data read from the
    /// nodes.
    #[must_use]
    pub fn traffic(&self, sent: Vec<Sent>) -> History {
        let (connections, transactions, tried) = self.receiver_log.copy();
        History {
            sent,
            connections,
            transactions,
            tried,
            refusals: self.receiver_log.refusals(),
            interruptions: self.interruptions.clone(),
            hit_in_data: self.receiver_log.hit_in_data(),
            faults: self.faults.clone(),
            minorities: self.minorities.clone(),
            black_holes: self.black_holes.clone(),
            limits: self.limits.clone(),
            encrypted_only: self.encrypted_only.clone(),
            ..History::default()
        }
    }

    /// Reads the accounting files of all voters of the accounting group, after waiting a limited
    /// time for them to converge.
    async fn replicas(&self) -> Result<Vec<Replica>> {
        let voters = self.accounting_voters().await;
        let load = || voters.iter().map(|node| replica(*node, self.cluster.member(*node)));
        let equal = async {
            loop {
                let found = load().collect::<Result<Vec<_>>>()?;
                if found.windows(2).all(|pair| pair[0].files == pair[1].files) {
                    return anyhow::Ok(());
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // Files that still differ are reported by the invariant check.
        if let Ok(read) = timeout(CONVERGENCE_TIMEOUT, equal).await {
            read?;
        }
        load().collect()
    }

    async fn accounting_voters(&self) -> Vec<u8> {
        let status = self.cluster.status().await.unwrap_or_default();
        let voters = status.group("accounting").map(|group| group.voters.clone());
        match voters {
            Some(ids) => ids.iter().filter_map(|id| self.cluster.by_id(id)).collect(),
            None => self.cluster.all_running(),
        }
    }
}

fn configuration(targets: &[Target], receivers: &[Receiver], uses_dns: bool) -> String {
    let mut text = String::from(
        "<source 0/0>\n always-allow-relaying yes\n allow-mailmerge yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n",
    );
    for (target, receiver) in targets.iter().zip(receivers) {
        let Target { domain, directives, encrypted, .. } = target;
        let (ip, port) = (receiver.address.ip(), receiver.address.port());
        let tls = if *encrypted { " use-starttls yes\n require-starttls yes\n" } else { "" };
        let route = if uses_dns {
            format!(" default-smtp-port {port}\n")
        } else {
            format!(" smtp-hosts [{ip}]:{port}\n retry-after 1s\n retry-recipients-after 1s\n")
        };
        text += &format!("<domain {domain}>\n{route}{tls}{directives}\n</domain>\n");
    }
    text
}

/// The delivery and bounce rows of a node, in file order.
pub(crate) fn read(directory: &Path) -> Result<Vec<Row>> {
    let mut found = Vec::new();
    for path in rows::files(directory, "acct")? {
        let text = std::fs::read(&path)?;
        let mut reader = csv::Reader::from_reader(rows::complete_lines(&text));
        let header = reader.headers()?;
        let column = |name| header.iter().position(|title| title == name);
        let (Some(kind), Some(rcpt)) = (column("type"), column("rcpt")) else { continue };
        let mut record = csv::StringRecord::new();
        while reader.read_record(&mut record).with_context(|| path.display().to_string())? {
            let delivered = &record[kind] == "d";
            let recognised = test_message::recognise(&record[rcpt]);
            found.extend(recognised.map(|(_, recipient)| Row { recipient, delivered }));
        }
    }
    Ok(found)
}

fn replica(node: u8, member: &crate::cluster::Member) -> Result<Replica> {
    let paths = rows::files(&member.directory, "acct")?;
    let content = |path: PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bytes = std::fs::read(&path).with_context(|| path.display().to_string())?;
        anyhow::Ok((name, bytes))
    };
    Ok(Replica { node, files: paths.into_iter().map(content).collect::<Result<_>>()? })
}
