//! Configuration reload. A new configuration is applied either completely or not at all.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::config::floating::{
    USE_MEMBERS, member_conflicts, network_conflicts, unknown_preferences,
};
use convoy_admin::config::{ineffective, references, shared_files};
use convoy_admin::ports::{Candidate, Refusal};
use convoy_base::clock::monotonic;
use convoy_cluster::egress::Tunnels;
use convoy_cluster::floating;
use convoy_config::diagnostic::condensed;
use convoy_config::{ActiveConfigVersion, Bundle, Config, Diagnostic, SystemFiles};
use convoy_delivery::Delivery;
use convoy_ingress::Ingress;
use convoy_proto::admin as proto;
use convoy_state::api::Meta as _;
use convoy_store::Queue;
use convoy_tls::cert::file_watch::FileSnapshot;
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::certificates::CertificateState;
use super::check::{self, Checked, Shared};
use super::versions;
use crate::runtime::log::{Log, LogSettings};
use crate::runtime::open_files;
use crate::runtime::resolvers::Resolvers;

/// How long and how often [`retire`] checks whether a configuration is still in use.
const RETIRE_WITHIN: Duration = Duration::from_secs(600);
const RETIRE_POLL: Duration = Duration::from_secs(1);

/// Loads a new configuration and applies it to the components that must be notified of it.
pub(crate) struct Reloader {
    /// The node's own configuration file.
    pub(crate) path: PathBuf,
    /// The configuration at startup. Some of its settings apply until the next restart.
    pub(crate) started_with: Arc<Config>,
    pub(crate) config: Arc<ArcSwap<Config>>,
    /// The version of the shared configuration that the node runs with.
    pub(crate) in_force: watch::Sender<ActiveConfigVersion>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) floating: Arc<floating::Driver>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) resolvers: Arc<Resolvers>,
    pub(crate) log: Arc<Log>,
    pub(crate) certificates: Arc<CertificateState>,
    /// Serializes reloads of the configuration and of the certificates.
    pub(crate) reload_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Reloader {
    /// Reopens the log, and reloads the node's own file together with the shared configuration. If
    /// the returned diagnostics contain an error, the configuration has not changed.
    pub(crate) async fn reload(&self) -> Result<Vec<proto::Diagnostic>, Refusal> {
        // This comes first, because logrotate relies on it even if the configuration is refused.
        let not_reopened = self.log.reopen().await.err().map(|failed| {
            let text = format!("cannot reopen the log, the old file stays in use: {failed}");
            warn!("{text}");
            general(proto::Severity::Warning, text)
        });
        let _one_at_a_time = self.reload_lock.lock().await;
        let edited = self.edited_shared_files().await?;
        let mut findings = self.reload_locked().await?;

        findings.extend(not_reopened);
        edited.iter().for_each(|finding| warn!("{}", finding.text));
        findings.extend(edited);
        Ok(findings)
    }

    /// Loads what a push of `pushed`, or else a reload, would apply.
    pub(crate) async fn candidate(&self, pushed: Option<Bundle>) -> Result<Candidate, Refusal> {
        let (path, is_reload) = (self.path.clone(), pushed.is_none());
        let shared = match pushed {
            Some(bundle) => Some(Shared { bundle, version: None }),
            None => versions::active(&*self.queue).await?,
        };
        let checked =
            check::on_blocking_thread(move || check::read(&path, shared.as_ref())).await?;
        let mut diagnostics = self.findings(&checked).await;
        let config = checked.config.map(Arc::new);
        if is_reload && let Some(config) = &config {
            diagnostics.extend(restart_needed(&self.started_with, config));
            diagnostics.extend(self.edited_shared_files().await?);
        }
        Ok(Candidate { diagnostics, config })
    }

    /// Warns of the files on this node that differ from their copies in the shared configuration.
    async fn edited_shared_files(&self) -> Result<Vec<proto::Diagnostic>, Refusal> {
        let Some(shared) = versions::active(&*self.queue).await? else { return Ok(Vec::new()) };
        let path = self.path.clone();
        let compare = move || shared_files::edited(&shared.bundle, &path, &SystemFiles);
        let warning = |file: String| {
            let text = format!(
                "{file} is not reloaded: it differs from its copy in the shared configuration, \
                 which only `mtactl config push` changes"
            );
            general(proto::Severity::Warning, text)
        };
        Ok(check::on_blocking_thread(compare).await?.into_iter().map(warning).collect())
    }

    /// Reloads whenever a new version of the shared configuration is applied on this node.
    pub(crate) async fn watch_shared_config(self: Arc<Self>) {
        self.apply_cluster_timing();
        let mut cluster = self.queue.cluster();
        loop {
            let active =
                cluster.borrow_and_update().configuration.as_ref().map_or(0, |c| c.version);
            let tried = || self.in_force.borrow().tried;
            if active > tried() {
                let _one_at_a_time = self.reload_lock.lock().await;
                // Check again now that the lock is held, because a manual reload may have tried
                // this version in the meantime. The reload logs its own diagnostics.
                if active > tried()
                    && let Err(failed) = self.reload_locked().await
                {
                    self.record_rejection(active, &failed.to_string());
                }
            }
            if cluster.changed().await.is_err() {
                return;
            }
        }
    }

    fn apply_cluster_timing(&self) {
        self.queue.peers().set_election_timeout(self.config.load().cluster_timing.election_timeout);
    }

    async fn reload_locked(&self) -> Result<Vec<proto::Diagnostic>, Refusal> {
        // The system's files are no part of the configuration, and apply even if that is refused.
        let of_files = self.resolvers.reload().await;
        let shared = versions::active(&*self.queue).await?;
        let version = shared.as_ref().and_then(|shared| shared.version).unwrap_or(0);
        let path = self.path.clone();
        let checking = move || {
            let checked = check::read(&path, shared.as_ref());
            // Any change to the files after this snapshot triggers a certificate reload.
            let files = checked.config.as_ref().map(FileSnapshot::named_by).unwrap_or_default();
            (checked, files)
        };
        let (Checked { config, diagnostics }, files) = check::on_blocking_thread(checking).await?;
        let diagnostics = self.with_objects(&diagnostics, config.as_ref());
        let diagnostics = without_known(diagnostics, &self.config.load());
        log_all(&diagnostics);
        let mut findings: Vec<proto::Diagnostic> = diagnostics.iter().map(to_proto).collect();
        findings.extend(of_files.into_iter().map(|text| general(proto::Severity::Warning, text)));
        let Some(config) = config else {
            error!("the configuration is refused; the previous one stays in effect");
            self.record_rejection(version, &versions::reason(&diagnostics));
            return Ok(findings);
        };
        let old = self.config.load_full();
        let waiting = restart_needed(&self.started_with, &config);
        // Log the restart warnings as well as returning them: an operator who pushes a
        // configuration or sends SIGHUP sees them only in the log.
        waiting.iter().for_each(|finding| info!("{}", finding.text));
        findings.extend(waiting);
        let of_tenants = self.tenant_warnings(&config);
        of_tenants.iter().for_each(|finding| warn!("{}", finding.text));
        findings.extend(of_tenants);
        findings
            .extend(open_files::check(&config).map(|text| general(proto::Severity::Warning, text)));
        let log = LogSettings::of(&config.server);
        self.config.store(Arc::new(config));
        if let Err(failed) = self.ingress.reconfigure() {
            self.config.store(old);
            error!("{failed}; the previous configuration stays in effect");
            self.record_rejection(version, &failed.to_string());
            findings.push(general(proto::Severity::Error, failed.to_string()));
            return Ok(findings);
        }
        self.floating.config_changed();
        if let Err(failed) = self.log.configure(log).await {
            let text =
                format!("cannot switch to the new log file, the old one stays in use: {failed}");
            findings.push(general(proto::Severity::Warning, text));
        }
        self.apply_cluster_timing();
        self.tunnels.config_changed();
        self.delivery.config_changed();
        self.certificates.read(files);
        let (certificates, config) = (Arc::clone(&self.certificates), self.config.load_full());
        check::on_blocking_thread(move || certificates.loaded(&config)).await?;
        tokio::spawn(retire(old));
        self.in_force.send_replace(ActiveConfigVersion {
            version,
            tried: version,
            refused: String::new(),
        });
        match version {
            0 => info!("configuration reloaded"),
            version => {
                info!("configuration in effect: the node's own file and shared version {version}")
            }
        }
        Ok(findings)
    }

    /// The diagnostics of a configuration that is only checked, with its effects on the tenants and
    /// on the next start.
    pub(crate) async fn findings(&self, checked: &Checked) -> Vec<proto::Diagnostic> {
        let diagnostics = self.with_objects(&checked.diagnostics, checked.config.as_ref());

        let of_tenants = checked.config.iter().flat_map(|config| self.tenant_warnings(config));
        let of_listeners = checked.config.iter().flat_map(listener_warnings);
        let of_members = checked.config.iter().flat_map(|config| self.member_findings(config));
        let diagnostics = condensed(&diagnostics);
        let of_files = diagnostics.iter().map(to_proto);
        of_files.chain(of_tenants).chain(of_listeners).chain(of_members).collect()
    }

    /// The diagnostics of a configuration, in view of the replicated keys.
    fn with_objects(&self, diagnostics: &[Diagnostic], config: Option<&Config>) -> Vec<Diagnostic> {
        let directory = self.queue.cluster().borrow().directory.clone();
        ineffective::with_objects(diagnostics, config, &directory)
    }

    /// Compares the floating addresses with the members' addresses and names, and with this
    /// machine's networks.
    fn member_findings(&self, config: &Config) -> Vec<proto::Diagnostic> {
        let cluster = self.queue.cluster().borrow().clone();
        // A node without netlink has warned of that at its start, and takes no address.
        let machine = convoy_interfaces::watch().map(|it| it.borrow().clone()).unwrap_or_default();
        let of_networks = network_conflicts(&config.floating, &machine);
        let conflicts = member_conflicts(&config.floating, &cluster).into_iter().chain(of_networks);
        let unknown = unknown_preferences(&config.floating, &cluster)
            .map(|text| general(proto::Severity::Warning, format!("{text}; {USE_MEMBERS}")));
        conflicts.map(|text| general(proto::Severity::Error, text)).chain(unknown).collect()
    }

    /// Warns of what the tenants, users and keys need and the configuration lacks.
    fn tenant_warnings(&self, config: &Config) -> Vec<proto::Diagnostic> {
        let directory = self.queue.cluster().borrow().directory.clone();
        let warnings = references::warnings(&directory, config).into_iter();
        warnings.map(|text| general(proto::Severity::Warning, text)).collect()
    }

    /// Records that a version was rejected. A failed reload of the version that is already in
    /// effect does not mark it as rejected.
    fn record_rejection(&self, version: u64, reason: &str) {
        self.in_force.send_if_modified(|in_force| {
            let is_new_version = in_force.version != version;
            if is_new_version {
                in_force.tried = version;
                in_force.refused = reason.to_owned();
            }
            is_new_version
        });
    }
}

/// Drops a replaced configuration on a blocking thread once the sessions have released it, because
/// freeing a large one would hold up an async worker.
async fn retire(old: Arc<Config>) {
    let deadline = monotonic() + RETIRE_WITHIN;
    while Arc::strong_count(&old) > 1 && monotonic() < deadline {
        tokio::time::sleep(RETIRE_POLL).await;
    }
    tokio::task::spawn_blocking(move || drop(old));
}

/// Leaves out the warnings that `running` has had, which were shown when it was loaded.
fn without_known(mut diagnostics: Vec<Diagnostic>, running: &Config) -> Vec<Diagnostic> {
    let mut known = HashMap::<&str, usize>::new();
    let all =
        [&running.warnings, &running.file_warnings, &running.warnings_without_replicated_keys];
    all.into_iter().flatten().for_each(|it| *known.entry(&it.message).or_default() += 1);
    diagnostics.retain(|it| {
        let count = known.get_mut(&*it.message).filter(|count| **count > 0 && !it.is_error());
        count.map(|count| *count -= 1).is_none()
    });
    condensed(&diagnostics)
}

fn log_all(diagnostics: &[Diagnostic]) {
    for diagnostic in diagnostics {
        let text = versions::first_line(diagnostic);
        if diagnostic.is_error() { error!("{text}") } else { warn!("{text}") }
    }
}

/// Returns a warning for each setting that differs from the startup configuration and needs a
/// restart.
fn restart_needed(old: &Config, new: &Config) -> Vec<proto::Diagnostic> {
    let threads_differ = old.worker_threads != new.worker_threads;
    let (old, new) = (&old.server, &new.server);
    [
        ("spool", old.spool != new.spool),
        ("min-free-space", old.min_free_space_bytes != new.min_free_space_bytes),
        ("spool-max-recipients", old.max_stored_recipients != new.max_stored_recipients),
        ("acct-directory", old.acct_directory != new.acct_directory),
        ("admin-socket", old.admin_socket != new.admin_socket),
        ("health-listener", old.health_listener != new.health_listener),
        ("name-server", old.name_servers != new.name_servers),
        ("edns-udp-length", old.edns_udp_bytes != new.edns_udp_bytes),
        ("dnssec-trust-anchors", old.dnssec_trust_anchors != new.dnssec_trust_anchors),
        ("max-bytes-in-delivery", old.max_bytes_in_delivery != new.max_bytes_in_delivery),
        ("queue-partitions", old.partitions != new.partitions),
        ("worker-threads", threads_differ),
    ]
    .into_iter()
    .filter(|(_, changed)| *changed)
    .map(|(name, _)| format!("the change of {name} takes effect at the next start"))
    .map(|text| general(proto::Severity::Warning, text))
    .collect()
}

/// Warns of the listeners that would keep the node from starting, as one does whose address no
/// longer floats.
fn listener_warnings(config: &Config) -> Vec<proto::Diagnostic> {
    let warning = |address| {
        let text = format!(
            "the node cannot start with the listener on {address}: its address is neither on this \
             machine nor a floating-address"
        );
        general(proto::Severity::Warning, text)
    };
    versions::foreign_listeners(config).map(warning).collect()
}

/// A diagnostic that has no position in a file.
fn general(severity: proto::Severity, text: String) -> proto::Diagnostic {
    proto::Diagnostic { severity: severity.into(), text, ..Default::default() }
}

/// Converts a diagnostic for the admin API.
fn to_proto(diagnostic: &Diagnostic) -> proto::Diagnostic {
    let is_error = diagnostic.is_error();
    let position = diagnostic.position.as_ref();
    let text = match &diagnostic.help {
        Some(help) => format!("{}; {help}", diagnostic.message),
        None => diagnostic.message.clone(),
    };
    proto::Diagnostic {
        severity: if is_error { proto::Severity::Error } else { proto::Severity::Warning }.into(),
        file: position.map(|p| p.file().display().to_string()).unwrap_or_default(),
        line: position.map_or(0, convoy_config::Position::line),
        column: position.map_or(0, convoy_config::Position::column),
        text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_whose_address_no_longer_floats_is_reported() {
        let listeners = "smtp-listener 127.0.0.1:2525\nsmtp-listener 192.0.2.100:587\n";
        let warnings = |text: &str| listener_warnings(&Config::from_text(text).unwrap());
        assert!(warnings(&format!("{listeners}floating-address 192.0.2.100\n")).is_empty());
        let found = warnings(listeners);
        assert!(matches!(&found[..], [one] if one.text.contains("192.0.2.100:587")), "{found:?}");
    }

    #[test]
    fn a_reload_shows_only_the_new_warnings() {
        let config = |more: &str| Config::from_text(&format!("run-as-root no\n{more}")).unwrap();
        let shown = without_known(config("sync-msg-create no\n").warnings, &config(""));
        assert!(matches!(&shown[..], [one] if one.message.contains("sync-msg")), "{shown:?}");
    }

    #[test]
    fn settings_that_need_a_restart_are_reported() {
        let config = |text| Config::from_text(text).unwrap();
        let new = config("health-listener 127.0.0.1:8080\nhost-name mx.example\n");
        let found = restart_needed(&config(""), &new);
        let texts: Vec<_> = found.iter().map(|finding| finding.text.as_str()).collect();
        assert_eq!(texts, ["the change of health-listener takes effect at the next start"]);
        assert!(restart_needed(&new, &new).is_empty());
    }
}
