//! Startup and shutdown order of a node.
//!
//! Startup opens the store and the Raft groups, then starts the components that accept, store and
//! send mail, and finally the admin and monitoring interfaces. Shutdown proceeds in reverse.
//!
//! Only this module sees all components. It gives each task, server and adapter the handles that
//! it uses.

mod addresses;
mod components;
mod roles;
mod wind_down;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_accounting::files::naming::Naming;
use convoy_admin::Ports;
use convoy_admin::node::probes::Probes;
use convoy_admin::node::sampler;
use convoy_admin::objects::signing_keys;
use convoy_admin::ports::RunState;
use convoy_base::clock::Timestamp;
use convoy_cluster::pki::renewal;
use convoy_cluster::tls::acme::{Acme, AcmeDeps};
use convoy_config::ActiveConfigVersion;
use convoy_config::settings::AcctTarget;
use convoy_dns::precache;
use convoy_ingress::Ingress;
use convoy_proto::machine::RefusalReason;
use convoy_state::api::{DeliverySource as _, Meta as _};
use convoy_state::planned::MAX_PAUSE;
use convoy_state::watchdog::Affects;
use convoy_tls::cert::file_watch::FileSnapshot;
use futures_util::FutureExt as _;
use sd_notify::NotifyState;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tracing::{info, warn};

use self::components::{Components, Controls, Tasks};
use super::adapters::admin::{AccountingAdapter, IngressAdapter, RuntimeAdapter};
use super::adapters::cluster::ClusterAdapter;
use super::adapters::delivery::DeliveryAdapter;
use super::adapters::dependencies::{LocalState, declare_hold, declare_outages};
use super::adapters::health::{self, HealthAdapter};
use super::cluster::admission::Admission;
use super::cluster::bootstrap::{self, BootstrapAdapter, ClusterListenerState};
use super::cluster::description::Describer;
use super::cluster::reconciler::{ReconcilerTasks, new_reconciler};
use super::cluster::tls_policies::TlsAdapter;
use super::cluster::{former, shared_tls};
use super::config::certificates::{CertificateState, CertificateWatcher};
use super::config::reload::Reloader;
use super::log::Log;
use super::output::print_line;
use super::run_state::RunStateCell;
use super::servers::cluster_rpc::{ClusterRpc, ClusterRpcDeps};
use super::servers::operator_services::OperatorServices;
use super::servers::rpc::Rpc;
use super::servers::web::{self, WebAdapter};
use super::servers::{acme, sink};
use super::signals::StopReason;
use super::startup::OpenedNode;
use super::threads::Threads;
use super::{open_files, partitions, readiness};

/// How long shutdown waits for accounting rows to reach the collector. Any remaining rows stay in
/// the store.
const ACCOUNTING_GRACE: Duration = Duration::from_secs(10);
/// How often to check for actors that need to be restarted.
const ACTOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A running node.
pub(super) struct Node {
    components: Components,
    controls: Controls,
    tasks: Tasks,
    rpc: Rpc,
    services: Services,
    /// The `health-listener`. It stays open during shutdown, so that probes see the node stopping.
    probes: Option<Probes>,
    /// Notified once [`Self::announce`] has printed its output. The node does not report readiness
    /// before that.
    announced: Arc<Notify>,
}

/// The services that follow changes of the configuration and of the cluster.
struct Services {
    cluster_rpc: ClusterRpc,
    reconciler_tasks: ReconcilerTasks,
    /// The addresses on which the web monitor listened at startup.
    web_addresses: Vec<SocketAddr>,
    /// The address on which the SMTP sink listened at startup.
    sink_address: Option<SocketAddr>,
}

impl Node {
    /// Starts the rest of the node, in order.
    pub(super) async fn start(
        opened: OpenedNode,
        log: Arc<Log>,
        threads: &Threads,
    ) -> Result<Self> {
        // Bind the sink before mail is sent, or a queue that routes to it would fail to connect and
        // wait for a retry.
        let sink_socket = sink::bind(&opened.config);
        // Take the snapshot first, so that any later change to the files triggers a reload.
        let files = FileSnapshot::named_by(&opened.config);
        let (path, in_force) = (opened.path.clone(), opened.in_force.clone());
        let (components, mut tasks) = Components::start(opened, threads).await?;
        let controls = Controls::new(&components, path, in_force, log);
        if let Some(warning) = open_files::check(&components.started_with)
            && components.started_with.server.log_file.is_some()
        {
            eprintln!("mtad: warning: {warning}");
        }
        controls.certificates.read(files);
        controls.certificates.loaded(&components.config.load());
        // Keep importing from the pickup directory during shutdown, for as long as SMTP clients are
        // served.
        let picking_up = components.ingress.pick_up();
        tasks.until_drained.push(components.runtime.spawn(async {
            convoy_base::clock::confirmed().await;
            picking_up.await;
        }));
        let ports = Arc::new(admin_ports(&components, &controls));
        tasks.until_shutdown.extend(spawn_background_tasks(&components, &controls, &ports));
        let webhooks = Arc::new(components.webhooks(&ports));
        let roles = roles::spawn(&components, &ports, &webhooks, threads.arbiters());
        tasks.until_shutdown.extend(roles);
        let in_force = controls.reloader.in_force.subscribe();
        tasks.until_drained.push(addresses::spawn(&components, &controls.run_state, in_force));

        let notifications = Arc::new(components.notifications(&ports));
        let notifying = notifications.notify(convoy_admin::renew_findings);
        tasks.until_shutdown.push(components.runtime.spawn(notifying));
        let Components { queue, ingress, .. } = &components;
        let operator = OperatorServices::new(&ports, queue, ingress, webhooks, notifications);
        operator.serve_sparkpost_routes(&components.ingress, components.runtime.clone());
        let services = Services::start(
            &components,
            &controls,
            &ports,
            &operator,
            threads,
            sink_socket,
            &mut tasks,
        );
        let probes = start_probes(&components, &controls.certificates, &ports).await?;
        let announced = spawn_readiness(&components, &controls.admission, &ports, &mut tasks);
        let rpc = start_admin_socket(&components, operator).await?;
        Ok(Self { components, controls, tasks, rpc, services, probes, announced })
    }

    /// Prints where the node listens and where it writes to standard output. `mtad: ready` follows
    /// once it accepts mail.
    pub(super) fn announce(&self) {
        let config = self.components.config.load();
        for (listener, address) in config.listeners.iter().zip(self.components.ingress.addresses())
        {
            let how = match (listener.immediate_tls, &listener.tls) {
                (true, _) => "implicit TLS",
                (false, Some(_)) => "STARTTLS where the source allows it",
                (false, None) => "plaintext",
            };
            print_line(format_args!("mtad: smtp on {address} ({how})"));
        }
        for address in self.components.ingress.addresses().into_iter().skip(config.listeners.len())
        {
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
                    let base = here.join(&config.server.acct_directory);
                    let files = Naming::new(&base, &path.to_string_lossy()).pattern();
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
        if let Some(address) = self.services.web_addresses.first() {
            let has_certificate = self.controls.certificates.has_web_certificate();
            let url = monitor_url(*address, has_certificate);
            print_line(format_args!("mtad: web monitor on {url}"));
            let redirects = self.components.config.load().server.web.redirect_to_https;
            let scheme = if has_certificate && redirects { "https" } else { "http" };
            print_line(format_args!("mtad: console on {scheme}://{address}/console/"));
        }
        if let Some(address) = self.services.sink_address {
            print_line(format_args!("mtad: dummy smtp on {address} (discards all mail)"));
        }
        if let Some(hint) =
            bootstrap::next_step(&self.components.config.load(), &self.components.queue)
        {
            print_line(format_args!("mtad: {hint}"));
            info!("{hint}");
        }
        self.announced.notify_one();
    }

    /// Reloads the configuration in a background task. Diagnostics go to the log.
    pub(super) fn reload_in_background(&self) {
        let reloader = Arc::clone(&self.controls.reloader);
        self.components.runtime.spawn(async move {
            // The diagnostics have already been logged.
            let _ = reloader.reload().await;
        });
    }

    /// Shuts the node down in order. After a store failure, no step waits for the store.
    pub(super) async fn stop(self, ended: StopReason) {
        let failed = ended != StopReason::Requested;
        info!("mtad stopping");
        // Do not notify systemd before a restart for repair: it would kill a process that reports
        // that it is stopping and then keeps running.
        if ended != StopReason::Repairing {
            health::notify_systemd(NotifyState::Stopping);
        }
        let (components, controls) = (self.components, self.controls);
        controls.run_state.set(RunState::Stopping);
        components.queue.health().publish_refusal(Some(RefusalReason::Stopping));
        self.services.reconciler_tasks.abort();
        let end_tasks = || self.tasks.until_shutdown.iter().for_each(JoinHandle::abort);
        let is_stuck = Box::pin(wind_down::run(&components, &controls, failed, end_tasks)).await;
        addresses::release(&components).await;
        self.tasks.limiting.abort();
        if !failed {
            if !is_stuck {
                components.tls.flush().await;
            }
            let sums = components.delivery.inconclusive().confirmed();
            let drained = futures_util::future::join(components.accounting.drain(), sums);
            let grace = if is_stuck { MAX_PAUSE } else { ACCOUNTING_GRACE };
            if tokio::time::timeout(grace, drained).await.is_err() {
                warn!(
                    "some accounting rows were not collected in time; they stay in the store \
                     until the next start"
                );
            }
        }
        components.accounting.stop().await;
        self.rpc.stop().await;
        self.tasks.until_drained.iter().for_each(JoinHandle::abort);
        drop(self.probes);
        let queue = Arc::clone(&components.queue);
        if components.runtime.spawn(async move { queue.shutdown().await }).await.is_err() {
            warn!("the queue did not shut down cleanly");
        }
        self.services.cluster_rpc.stop().await;
        info!("mtad stopped");
        controls.log.stop();
    }
}

impl Controls {
    /// Connects the controls to the components. Starts no task.
    fn new(
        components: &Components,
        path: PathBuf,
        in_force: ActiveConfigVersion,
        log: Arc<Log>,
    ) -> Self {
        let Components { config, credentials, queue, ingress, delivery, tunnels, .. } = components;
        let in_force = watch::Sender::new(in_force);
        let (published, description) = watch::channel(None);
        let run_state = Arc::new(RunStateCell::new(Arc::clone(config)));
        let floating = Arc::clone(&components.floating);
        let admission =
            Admission::new(Arc::clone(queue), Arc::clone(ingress), run_state.clone(), floating);
        let certificates = Arc::new(CertificateState::new(ingress.acme_slot()));
        let acme = Acme::new(AcmeDeps {
            meta: queue.clone(),
            dns: Arc::clone(&components.resolvers.default),
            config: Arc::clone(config),
            in_force: in_force.subscribe(),
            slot: ingress.acme_slot(),
        });
        let reload_lock = Arc::new(tokio::sync::Mutex::new(()));
        let describer = Describer {
            config: Arc::clone(config),
            in_force: in_force.subscribe(),
            credentials: Arc::clone(credentials),
            queue: Arc::clone(queue),
            tunnels: Arc::clone(tunnels),
            run_state: Arc::clone(&run_state),
            published,
        };
        let certificate_watcher = CertificateWatcher {
            state: Arc::clone(&certificates),
            config: Arc::clone(config),
            credentials: Arc::clone(credentials),
            ingress: Arc::clone(ingress),
            delivery: Arc::clone(delivery),
            acme: Arc::clone(&acme),
            reload_lock: Arc::clone(&reload_lock),
        };
        let reloader = Reloader {
            path,
            started_with: Arc::clone(&components.started_with),
            config: Arc::clone(config),
            in_force,
            queue: Arc::clone(queue),
            ingress: Arc::clone(ingress),
            delivery: Arc::clone(delivery),
            floating: Arc::clone(&components.floating),
            tunnels: Arc::clone(tunnels),
            resolvers: Arc::clone(&components.resolvers),
            log: Arc::clone(&log),
            certificates: Arc::clone(&certificates),
            reload_lock,
        };
        Self {
            started: Timestamp::now(),
            log,
            run_state,
            admission: Arc::new(admission),
            describer: Arc::new(describer),
            reconciler: new_reconciler(queue, delivery, description),
            reloader: Arc::new(reloader),
            certificates,
            certificate_watcher: Arc::new(certificate_watcher),
            acme,
            listener_state: watch::Sender::new(ClusterListenerState::Off),
        }
    }
}

impl Services {
    /// Starts the cluster listener, the reconciler, the web monitor, ACME and the SMTP sink.
    fn start(
        components: &Components,
        controls: &Controls,
        admin_ports: &Arc<Ports>,
        operator: &OperatorServices,
        threads: &Threads,
        sink_socket: Option<io::Result<TcpListener>>,
        tasks: &mut Tasks,
    ) -> Self {
        let _inside = components.runtime.enter();
        let cluster_rpc = ClusterRpc::start(ClusterRpcDeps {
            path: controls.reloader.path.clone(),
            config: Arc::clone(&components.config),
            credentials: Arc::clone(&components.credentials),
            queue: Arc::clone(&components.queue),
            accounting: Arc::clone(&components.accounting),
            limits: Arc::clone(&components.limits),
            peer_transactions: Arc::clone(&components.peer_transactions),
            floating: Arc::clone(&components.floating),
            tunnels: Arc::clone(&components.tunnels),
            monitor: components.monitor.clone(),
            lookups: components.lookup_server(),
            delivery: Arc::clone(&components.delivery),
            ingress: Arc::clone(&components.ingress),
            operator_routes: operator.grpc.clone(),
            admin_ports: Arc::clone(admin_ports),
            state: controls.listener_state.clone(),
        });
        let reloads = || controls.reloader.in_force.subscribe();
        let Controls { reconciler, admission, describer, .. } = controls;
        let reconciler_tasks = ReconcilerTasks::start(reconciler, admission, describer, reloads());
        let adapter = WebAdapter {
            config: Arc::clone(&components.config),
            certificates: Arc::clone(&controls.certificates),
        };
        let (web_addresses, reload_task) = web::start(adapter, admin_ports, operator, reloads());
        tasks.until_shutdown.push(reload_task);
        tasks.until_shutdown.extend(start_acme(components, controls, admin_ports));
        let (config, ingress) = (Arc::clone(&components.config), Arc::clone(&components.ingress));
        let (sink_address, reload_task) =
            sink::start(config, reloads(), ingress, threads.arbiters(), sink_socket);
        // The sink stays up until the outbound sessions of a load test have ended.
        tasks.until_drained.push(reload_task);
        Self { cluster_rpc, reconciler_tasks, web_addresses, sink_address }
    }
}

/// Starts the tasks of ACME. The listeners are open before the first order begins. Must be called
/// within the multi-thread runtime.
fn start_acme(
    components: &Components,
    controls: &Controls,
    admin_ports: &Arc<Ports>,
) -> [JoinHandle<()>; 3] {
    let Components { runtime, config, queue, .. } = components;
    let reloads = controls.reloader.in_force.subscribe();
    let ports = Arc::clone(admin_ports);
    let peer_keys = move || signing_keys::peer_key_ids(Arc::clone(&ports)).boxed();
    let renewing = Arc::clone(&controls.acme).renew(peer_keys);
    [
        acme::start(Arc::clone(config), queue.clone(), Arc::clone(&controls.acme), reloads),
        runtime.spawn(Arc::clone(&controls.acme).follow()),
        runtime.spawn(queue.health().watchdog().watch("ACME client", Affects::META, renewing)),
    ]
}

/// Builds the adapters of the admin service.
fn admin_ports(components: &Components, controls: &Controls) -> Ports {
    Ports {
        queue: components.queue.clone(),
        ingress: Arc::new(IngressAdapter(Arc::clone(&components.ingress))),
        examine: components.queue.clone(),
        cluster: Arc::new(ClusterAdapter {
            config: Arc::clone(&components.config),
            queue: Arc::clone(&components.queue),
            reconciler: Arc::clone(&controls.reconciler),
        }),
        delivery: Arc::new(DeliveryAdapter {
            config: Arc::clone(&components.config),
            delivery: Arc::clone(&components.delivery),
            limits: Arc::clone(&components.limits),
            mx_cache: Arc::clone(&components.resolvers.mx_cache),
            runtime: components.runtime.clone(),
        }),
        accounting: Arc::new(AccountingAdapter {
            config: Arc::clone(&components.config),
            queue: Arc::clone(&components.queue),
            accounting: Arc::clone(&components.accounting),
        }),
        runtime: Arc::new(RuntimeAdapter {
            started: controls.started,
            spool: components.started_with.server.spool.clone(),
            config: Arc::clone(&components.config),
            queue: Arc::clone(&components.queue),
            ingress: Arc::clone(&components.ingress),
            floating: Arc::clone(&components.floating),
            tunnels: Arc::clone(&components.tunnels),
            log: Arc::clone(&controls.log),
            health: Arc::new(health_adapter(components, &controls.certificates)),
            run_state: Arc::clone(&controls.run_state),
            reloader: Arc::clone(&controls.reloader),
            admission: Arc::clone(&controls.admission),
            describer: Arc::clone(&controls.describer),
            reconciler: Arc::clone(&controls.reconciler),
        }),
        certificates: controls.certificate_watcher.clone(),
        founding: Arc::new(BootstrapAdapter {
            config: Arc::clone(&components.config),
            queue: Arc::clone(&components.queue),
            listener_state: controls.listener_state.subscribe(),
        }),
        tls: Arc::new(TlsAdapter(Arc::clone(&components.tls))),
        dns: components.resolvers.clone(),
        monitor: Arc::default(),
        meta: components.queue.clone(),
        peers: Arc::clone(&components.peers),
    }
}

fn health_adapter(components: &Components, certificates: &Arc<CertificateState>) -> HealthAdapter {
    HealthAdapter {
        queue: Arc::clone(&components.queue),
        ingress: Arc::clone(&components.ingress),
        credentials: Arc::clone(&components.credentials),
        certificates: Arc::clone(certificates),
    }
}

/// Opens `health-listener`, if there is one.
async fn start_probes(
    components: &Components,
    certificates: &Arc<CertificateState>,
    admin_ports: &Arc<Ports>,
) -> Result<Option<Probes>> {
    let Some(address) = components.config.load().server.health_listener else { return Ok(None) };
    let adapter = health_adapter(components, certificates);
    health::start_probes(address, adapter, admin_ports, &components.runtime).await.map(Some)
}

/// Starts the gRPC server on `admin-socket`.
async fn start_admin_socket(components: &Components, operator: OperatorServices) -> Result<Rpc> {
    let socket = components.started_with.server.admin_socket.clone();
    let accounting = Arc::clone(&components.accounting);
    let starting = async move { Rpc::start(socket, operator.grpc, &accounting).await };
    components.runtime.spawn(starting).await.context("the async runtime has shut down")?
}

/// Spawns the task that admits clients as soon as mail can be stored, and reports readiness. The
/// task does nothing until the caller notifies the returned `Notify`.
fn spawn_readiness(
    components: &Components,
    admission: &Arc<Admission>,
    admin_ports: &Arc<Ports>,
    tasks: &mut Tasks,
) -> Arc<Notify> {
    let announced = Arc::new(Notify::new());
    let signal = Arc::clone(&announced);
    let Components { queue, ingress, .. } = components;
    let open = readiness::open(Arc::clone(queue), Arc::clone(ingress), Arc::clone(admission));
    let report = readiness::report(Arc::clone(ingress), Arc::clone(admin_ports));
    let start = readiness::complete_start(queue.health());
    let spool = components.started_with.server.spool.clone();
    let (has_state, import) = former::import::start(&spool, admin_ports, queue);
    tasks.until_shutdown.push(components.runtime.spawn(import));
    tasks.until_shutdown.push(components.runtime.spawn(async move {
        signal.notified().await;
        has_state.await;
        tokio::join!(open, report, start);
    }));
    announced
}

/// Spawns the maintenance tasks and those that share state with other nodes. They run until
/// shutdown.
fn spawn_background_tasks(
    components: &Components,
    controls: &Controls,
    admin_ports: &Arc<Ports>,
) -> Vec<JoinHandle<()>> {
    let Components { runtime, queue, delivery, config, resolvers, .. } = components;
    let (ingress, sending) = (Arc::clone(&admin_ports.ingress), Arc::clone(&admin_ports.delivery));
    let credentials = Arc::clone(&components.credentials);
    let _inside = runtime.enter();
    components.accounting.scrub(queue.clone(), queue.peers());
    if queue.cluster().borrow().identity.is_some() {
        credentials.report_if_missing();
    }
    let secrets = Arc::clone(&components.ticket_secrets);
    let resolver = Arc::clone(&resolvers.default);
    let local = LocalState {
        config: Arc::clone(config),
        in_force: controls.reloader.in_force.subscribe(),
        directory: queue.restraints().borrow().directory.clone(),
        ingress: Arc::clone(&components.ingress),
    };
    vec![
        runtime.spawn(declare_outages(components.monitor.clone(), local)),
        runtime.spawn(declare_hold(components.monitor.clone(), queue.me(), queue.cluster())),
        runtime.spawn(sampler::run(Arc::clone(&admin_ports.monitor), ingress, sending)),
        runtime.spawn(watch_actors(Arc::clone(&components.ingress))),
        runtime.spawn(components.ingress.watch_memory()),
        runtime.spawn(precache::refresh_forever(Arc::clone(config), resolver)),
        runtime.spawn(Arc::clone(&credentials).keep_scrubbing()),
        runtime.spawn(renewal::run(credentials, queue.clone(), partitions::count(queue))),
        runtime.spawn(Arc::clone(&controls.certificate_watcher).watch()),
        runtime.spawn(Arc::clone(&controls.reloader).watch_shared_config()),
        runtime.spawn(shared_tls::follow_secrets(queue.clone(), secrets)),
        runtime.spawn(delivery.share_broken_tls(queue.clone())),
    ]
}

/// Restarts actors that panicked, which actix does not do itself.
async fn watch_actors(ingress: Arc<Ingress>) {
    let mut tick = tokio::time::interval(ACTOR_CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        tick.tick().await;
        ingress.revive();
    }
}

/// The URL of the web monitor. With a certificate, its port serves HTTPS and may redirect HTTP.
fn monitor_url(address: SocketAddr, has_certificate: bool) -> String {
    let scheme = if has_certificate { "https" } else { "http" };
    format!("{scheme}://{address}/ui")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monitor_is_announced_with_https_if_it_has_a_certificate() {
        let address = SocketAddr::from(([127, 0, 0, 1], 8080));
        assert_eq!(monitor_url(address, true), "https://127.0.0.1:8080/ui");
        assert_eq!(monitor_url(address, false), "http://127.0.0.1:8080/ui");
    }
}
