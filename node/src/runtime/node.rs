//! Startup and shutdown order of a node.
//!
//! Startup opens the store and the Raft groups, then starts the components that accept, store and
//! send mail, and finally the admin and monitoring interfaces. Shutdown proceeds in reverse.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_accounting::files::naming::Naming;
use convoy_admin::Ports;
use convoy_admin::node::probes::Probes;
use convoy_admin::node::sampler;
use convoy_admin::ports::RunState;
use convoy_cluster::membership::reconciler::TransferSummary;
use convoy_cluster::pki::renewal;
use convoy_cluster::tls::ticket_secrets;
use convoy_config::settings::AcctTarget;
use convoy_dns::precache;
use convoy_state::api::Meta as _;
use convoy_tls::cert::file_watch::FileSnapshot;
use sd_notify::NotifyState;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::adapters::{admin, health};
use super::cluster::reconciler::{ReconcilerTasks, transfer_all_leadership};
use super::cluster::{bootstrap, shared_tls};
use super::components::{Parts, Tasks, partitions};
use super::config::{certificates, reload};
use super::log::Log;
use super::servers::cluster_rpc::ClusterRpc;
use super::servers::rpc::Rpc;
use super::servers::{sink, web};
use super::signals::StopReason;
use super::startup::OpenedNode;
use super::threads::Threads;
use super::{open_files, print_line, readiness};

/// How long inbound clients and outbound sessions may take to finish at shutdown.
pub(super) const GRACE: Duration = Duration::from_secs(60);
/// The shutdown grace period when there is no quorum, so that nothing can be committed anyway.
const NO_QUORUM_GRACE: Duration = Duration::from_secs(3);
/// How long shutdown waits for accounting rows to reach the collector. Any remaining rows stay in
/// the store.
const ACCOUNTING_GRACE: Duration = Duration::from_secs(10);
/// How often to check for actors that need to be restarted.
const ACTOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A running node.
pub(super) struct Node {
    parts: Arc<Parts>,
    tasks: Tasks,
    rpc: Rpc,
    cluster: ClusterRpc,
    stewardship: ReconcilerTasks,
    /// The `health-listener`. It stays open during shutdown, so that probes see the node stopping.
    probes: Option<Probes>,
    /// Signals that readiness may be reported, which must follow the output of [`Self::announce`].
    announced: Arc<Notify>,
    /// The addresses on which the web monitor listened at startup.
    web: Vec<SocketAddr>,
    /// The address on which the SMTP sink listened at startup.
    dummy: Option<SocketAddr>,
}

impl Node {
    /// Starts the rest of the node, in order.
    pub(super) async fn start(
        opened: OpenedNode,
        log: Arc<Log>,
        threads: &Threads,
    ) -> Result<Self> {
        let runtime = threads.runtime();
        // Bind the sink before mail is sent, or a queue that routes to it would fail to connect and
        // wait for a retry.
        let dummy = sink::bind(&opened.config);
        // Take the snapshot first, so that any later change to the files triggers a reload.
        let files = FileSnapshot::named_by(&opened.config);
        let (parts, mut tasks) = Parts::start(opened, log, threads).await?;
        if let Some(warning) = open_files::check(&parts.started_with)
            && parts.started_with.server.log_file.is_some()
        {
            eprintln!("mtad: warning: {warning}");
        }
        parts.certificates.read(files);
        parts.certificates.loaded(&parts.config.load());
        // Like SMTP clients, the pickup directory is served until the node has stopped.
        tasks.until_drained.push(runtime.spawn(parts.ingress.pick_up()));
        let admin_ports = Arc::new(admin::of(&parts));
        tasks.until_shutdown.extend(spawn_background_tasks(&parts, &admin_ports));

        let inside = runtime.enter();
        let cluster = ClusterRpc::start(Arc::clone(&parts), Arc::clone(&admin_ports));
        let stewardship = ReconcilerTasks::start(&parts);
        let (web, reload_task) = web::start(&parts, &admin_ports);
        tasks.until_shutdown.push(reload_task);
        // The sink stays up until the outbound sessions of a load test have ended.
        let (dummy, reload_task) = sink::start(&parts, threads.arbiters(), dummy);
        tasks.until_drained.push(reload_task);
        drop(inside);
        let probes = health::start_probes(&parts, &admin_ports).await?;
        let socket = parts.started_with.server.admin_socket.clone();
        let announced = spawn_readiness(&parts, &admin_ports, &mut tasks);
        let (accounting, queue) = (Arc::clone(&parts.accounting), Arc::clone(&parts.queue));
        let rpc = runtime
            .spawn(async move { Rpc::start(socket, admin_ports, &accounting, queue).await })
            .await
            .context("the async runtime has shut down")??;
        Ok(Self { parts, tasks, rpc, cluster, stewardship, probes, announced, web, dummy })
    }

    /// Prints where the node listens and where it writes to standard output. `mtad: ready` follows
    /// once it accepts mail.
    pub(super) fn announce(&self) {
        let config = self.parts.config.load();
        for (listener, address) in config.listeners.iter().zip(self.parts.ingress.addresses()) {
            let how = match (listener.immediate_tls, &listener.tls) {
                (true, _) => "implicit TLS",
                (false, Some(_)) => "STARTTLS where the source allows it",
                (false, None) => "plaintext",
            };
            print_line(format_args!("mtad: smtp on {address} ({how})"));
        }
        for address in self.parts.ingress.addresses().into_iter().skip(config.listeners.len()) {
            print_line(format_args!("mtad: transmissions api on {address}"));
        }
        // Print absolute paths, since the reader may not know the node's working directory.
        let here = std::env::current_dir().unwrap_or_default();
        print_line(format_args!(
            "mtad: mtactl --socket {}",
            here.join(&config.server.admin_socket).display()
        ));
        for file in &config.acct_files {
            match &file.target {
                AcctTarget::File(path) => {
                    let files = Naming::new(&here, &path.to_string_lossy()).pattern();
                    print_line(format_args!("mtad: accounting to {}", files.display()));
                }
                AcctTarget::Pipe(words) => {
                    print_line(format_args!("mtad: accounting to |{}", words.join(" ")))
                }
            }
        }
        if let Some(path) = &config.server.log_file {
            print_line(format_args!("mtad: log in {}", here.join(path).display()));
        }
        if let Some(probes) = &self.probes {
            print_line(format_args!("mtad: health on {}", probes.address()));
        }
        if let Some(address) = self.web.first() {
            print_line(format_args!("mtad: web monitor on http://{address}/ui"));
        }
        if let Some(address) = self.dummy {
            print_line(format_args!("mtad: dummy smtp on {address} (discards all mail)"));
        }
        if let Some(hint) = bootstrap::next_step(&self.parts) {
            print_line(format_args!("mtad: {hint}"));
            info!("{hint}");
        }
        self.announced.notify_one();
    }

    /// Reloads the configuration in a background task. Diagnostics go to the log.
    pub(super) fn reload_in_background(&self) {
        let parts = Arc::clone(&self.parts);
        self.parts.runtime.spawn(async move {
            // The diagnostics have already been logged.
            let _ = reload::reload(&parts).await;
        });
    }

    /// Shuts the node down in order. After a store failure, no step waits for the store.
    pub(super) async fn stop(self, ended: StopReason) {
        let failed = ended != StopReason::Requested;
        info!("mtad stopping");
        // systemd would kill a process that reports that it is stopping and then keeps running.
        if ended != StopReason::Repairing {
            health::notify_systemd(NotifyState::Stopping);
        }
        let parts = self.parts;
        parts.set_state(RunState::Stopping);
        self.tasks.until_shutdown.iter().for_each(JoinHandle::abort);
        self.stewardship.abort();
        // Transfer leadership while clients finish, so that the new leaders can start sending at
        // once.
        let grace = if failed { Duration::ZERO } else { GRACE };
        let stuck = Notify::new();
        let leaving = async {
            let left = if failed {
                TransferSummary::default()
            } else {
                transfer_all_leadership(&parts.steward).await
            };
            let is_stuck = !left.stuck.is_empty();
            let grace = if is_stuck { NO_QUORUM_GRACE.min(grace) } else { grace };
            let sessions = tokio::time::timeout(grace, parts.delivery.stop());
            let (sessions, ()) = tokio::join!(sessions, parts.tunnels.drain(grace));
            if sessions.is_err() {
                warn!("some sessions did not finish in time; their messages stay queued");
            }
            if is_stuck {
                stuck.notify_one();
            }
            is_stuck
        };
        let clients = async {
            tokio::select! {
                () = parts.ingress.drain(grace) => {}
                // Without a quorum, clients are waiting for commits that will never complete.
                () = stuck.notified() => parts.ingress.drain(NO_QUORUM_GRACE).await,
            }
        };
        let (is_stuck, ()) = tokio::join!(leaving, clients);
        self.tasks.limiting.abort();
        if !failed {
            if !is_stuck {
                parts.encryption.flush().await;
            }
            let drained = parts.accounting.drain();
            let grace = if is_stuck { NO_QUORUM_GRACE } else { ACCOUNTING_GRACE };
            if tokio::time::timeout(grace, drained).await.is_err() {
                warn!(
                    "some accounting rows were not collected in time; they stay in the store \
                     until the next start"
                );
            }
        }
        parts.accounting.stop().await;
        self.rpc.stop().await;
        self.tasks.until_drained.iter().for_each(JoinHandle::abort);
        drop(self.probes);
        let queue = Arc::clone(&parts.queue);
        if parts.runtime.spawn(async move { queue.shutdown().await }).await.is_err() {
            warn!("the queue did not shut down cleanly");
        }
        self.cluster.stop().await;
        info!("mtad stopped");
        parts.log.stop();
    }
}

/// Spawns the task that admits clients as soon as mail can be stored, and reports readiness. It
/// starts when the returned signal is notified.
fn spawn_readiness(parts: &Arc<Parts>, admin_ports: &Ports, tasks: &mut Tasks) -> Arc<Notify> {
    let announced = Arc::new(Notify::new());
    let signal = Arc::clone(&announced);
    let open = readiness::open(Arc::clone(parts));
    let report = readiness::report(Arc::clone(parts), Arc::clone(&admin_ports.runtime));
    tasks.until_shutdown.push(parts.runtime.spawn(async move {
        signal.notified().await;
        tokio::join!(open, report);
    }));
    announced
}

/// Spawns the maintenance tasks and those that share state with other nodes. They run until
/// shutdown.
fn spawn_background_tasks(parts: &Arc<Parts>, admin_ports: &Ports) -> Vec<JoinHandle<()>> {
    let Parts { runtime, queue, delivery, config, names, .. } = &**parts;
    let (ingress, sending) = (Arc::clone(&admin_ports.ingress), Arc::clone(&admin_ports.delivery));
    let credentials = Arc::clone(&parts.credentials);
    let _inside = runtime.enter();
    parts.accounting.scrub(queue.clone(), queue.peers());
    if queue.cluster().borrow().identity.is_some() {
        credentials.report_if_missing();
    }
    let secrets = Arc::clone(&parts.ticket_secrets);
    let mut tasks = parts.encryption.spawn_tasks(runtime);
    tasks.extend([
        runtime.spawn(sampler::run(Arc::clone(&admin_ports.monitor), ingress, sending)),
        runtime.spawn(watch_actors(Arc::clone(parts))),
        runtime.spawn(parts.ingress.watch_memory()),
        runtime.spawn(precache::refresh_forever(Arc::clone(config), Arc::clone(&names.usual))),
        runtime.spawn(Arc::clone(&credentials).keep_scrubbing()),
        runtime.spawn(renewal::run(credentials, queue.clone(), partitions(queue))),
        runtime.spawn(certificates::watch(Arc::clone(parts))),
        runtime.spawn(reload::watch_shared_config(Arc::clone(parts))),
        runtime.spawn(shared_tls::follow_secrets(queue.clone(), secrets)),
        runtime.spawn(ticket_secrets::run(queue.clone())),
        runtime.spawn(delivery.share_broken_tls(queue.clone())),
        runtime.spawn(delivery.share_modes(queue.clone(), queue.clone())),
    ]);
    tasks
}

/// Restarts actors that panicked, which actix does not do itself.
async fn watch_actors(parts: Arc<Parts>) {
    let mut tick = tokio::time::interval(ACTOR_CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        tick.tick().await;
        parts.ingress.revive();
    }
}
