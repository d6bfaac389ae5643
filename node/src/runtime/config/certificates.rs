//! Hot reloading of certificates. Watches the certificate files, applies changes atomically, and
//! reports which certificates are in use.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::tls::certificates::{CertificatePort, CertificateStatus};
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::tls::acme::Acme;
use convoy_config::settings::{CertificateFile, UserMethod};
use convoy_config::{Config, Diagnostic};
use convoy_delivery::Delivery;
use convoy_http::config_check;
use convoy_ingress::Ingress;
use convoy_proto::admin as proto;
use convoy_tls::acceptor::acme::AcmeSlot;
use convoy_tls::cert::file_watch::{Debouncer, FileSnapshot};
use convoy_tls::cert::inventory::{CertInfo, ChainEntry};
use convoy_tls::cert::{key, roots};
use convoy_tls::{CertPurpose, acceptor};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls::ServerConfig;
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

use super::versions;

/// How often the files are polled. A change is loaded at the second poll that sees it.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often the dates of the certificates are checked. Some are valid for only hours.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often a warning about the dates of a certificate is repeated.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of queues to list by name for one client certificate.
const NAMED_MAX: usize = 5;

/// The results of the latest attempts to load the certificate files.
#[derive(Debug, Default)]
pub(crate) struct CertificateState {
    last: Mutex<LoadState>,
    acme: Arc<AcmeSlot>,
}

#[derive(Debug, Default)]
struct LoadState {
    loaded_at: Timestamp,
    refused: Option<(Timestamp, String)>,
    /// Outbound client certificates and user certificates, as of the last load.
    others: Vec<(String, CertInfo)>,
    /// The web monitor's TLS configuration and the certificates that it presents.
    browsers: Option<(Arc<ServerConfig>, Vec<CertInfo>)>,
    /// The metadata of all files in use as of the last read, for change detection.
    files: Debouncer<FileSnapshot>,
}

impl CertificateState {
    /// Creates the state. The web monitor prefers the certificate in `acme` to its files.
    pub(crate) fn new(acme: Arc<AcmeSlot>) -> Self {
        Self { last: Mutex::default(), acme }
    }

    /// Records that all certificate files named in `config` are now in use. Also reads the client
    /// and user certificates, and builds the web monitor's TLS configuration from the server
    /// certificates that it shares with SMTP.
    pub(crate) fn loaded(&self, config: &Config) {
        let now = Timestamp::now();
        let others = client_and_user_certificates(config, now);
        let web = &config.server.web;
        let tls = web.tls.as_ref().filter(|_| !web.addresses().is_empty());
        let load = |tls| {
            let loaded = acceptor::for_browsers(tls);
            loaded.map(|(config, files)| (self.acme.attach(&config, &files), files))
        };
        let browsers = tls.map(load).transpose();
        let browsers = browsers.unwrap_or_else(|failed| {
            error!(
                "cannot reload the web monitor's certificates, it keeps the previous ones: \
                 {failed}"
            );
            self.last.lock().browsers.clone()
        });
        let mut load_state = self.last.lock();
        let files = std::mem::take(&mut load_state.files);
        *load_state = LoadState { loaded_at: now, refused: None, others, browsers, files };
    }

    /// Records that the certificate files have been read and any problems reported, so that only
    /// later changes trigger a reload. `files` is their metadata, which the caller must have
    /// captured before reading them.
    pub(crate) fn read(&self, files: FileSnapshot) {
        self.last.lock().files = Debouncer::new(files);
    }

    /// Whether the files have changed since they were read and have been stable since the last
    /// poll. May block on disk I/O.
    fn is_outdated(&self) -> bool {
        let read = self.last.lock().files.last_read().clone();
        let now = read.again();
        self.last.lock().files.look(now)
    }

    /// The web monitor's TLS configuration, or `None` if it uses plain HTTP.
    pub(crate) fn browsers(&self) -> Option<Arc<ServerConfig>> {
        self.last.lock().browsers.as_ref().map(|(config, _)| Arc::clone(config))
    }

    /// Whether the web monitor has a certificate other than the ACME placeholder.
    pub(crate) fn has_web_certificate(&self) -> bool {
        let load_state = self.last.lock();
        load_state.browsers.as_ref().is_some_and(|(_, files)| self.acme.has_certificate(files))
    }

    /// The outbound client certificates and the user certificates, with the places of their use.
    pub(crate) fn of_clients_and_users(&self) -> Vec<(String, CertInfo)> {
        self.last.lock().others.clone()
    }

    fn refused(&self, reason: &str) {
        self.last.lock().refused = Some((Timestamp::now(), reason.to_owned()));
    }
}

/// The current warnings, each with the time at which it was last logged.
#[derive(Default)]
struct Reminders(BTreeMap<String, Instant>);

impl Reminders {
    /// Returns those of the `current` warnings that are new or due to be repeated.
    fn due(&mut self, mut current: Vec<String>, now: Instant) -> Vec<String> {
        self.0.retain(|text, at| current.contains(text) && now < *at + EXPIRY_WARNING_INTERVAL);
        current.retain(|text| !self.0.contains_key(text));
        self.0.extend(current.iter().map(|text| (text.clone(), now)));
        current
    }
}

/// Reloads the certificate files, when they change or on request, and lists those in use.
pub(crate) struct CertificateWatcher {
    pub(crate) state: Arc<CertificateState>,
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) acme: Arc<Acme>,
    /// Serializes reloads of the certificates and of the configuration.
    pub(crate) reload_lock: Arc<tokio::sync::Mutex<()>>,
}

impl CertificateWatcher {
    /// Reloads the certificate files whenever they change.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
        // Startup has already logged these warnings.
        let (mut reminders, mut checked) = (Reminders::default(), monotonic());
        reminders.due(self.expiry_warnings(), checked);
        loop {
            tick.tick().await;
            if monotonic() >= checked + EXPIRY_CHECK_INTERVAL {
                checked = monotonic();
                for warning in reminders.due(self.expiry_warnings(), checked) {
                    warn!("{warning}");
                }
            }
            // Hold the reload lock while polling. Otherwise changed files that a concurrent reload
            // is about to read would be read, and their problems reported, twice.
            let _one_at_a_time = self.reload_lock.lock().await;
            let polled = Arc::clone(&self.state);
            let look = move || polled.is_outdated();
            let Ok(is_outdated) = tokio::task::spawn_blocking(look).await else { return };
            if is_outdated {
                // The result is logged, and `mtactl cert show` displays it.
                let _ = self.reload_locked().await;
            }
        }
    }

    /// A warning for each certificate in use that needs to be replaced.
    fn expiry_warnings(&self) -> Vec<String> {
        let (now, mut warnings) = (Timestamp::now(), Vec::new());
        // Skip the cluster certificate, which is renewed automatically.
        let kept = |(_, info): &(String, CertInfo)| !info.path.as_os_str().is_empty();
        for (place, info) in self.in_use().into_iter().filter(kept) {
            let path = info.path.display();
            warnings.extend(info.dates(now).map(|problem| format!("{path}: {problem} ({place})")));
        }
        warnings
    }

    /// Lists every certificate in use, once for each place where it is used.
    fn in_use(&self) -> Vec<(String, CertInfo)> {
        let mut found: Vec<(String, CertInfo)> = Vec::new();
        let host = &self.config.load().server.host_name;
        for (place, mut listed) in self.ingress.certificates() {
            CertInfo::compare(&mut listed, host);
            for (n, info) in listed.into_iter().enumerate() {
                let how = if n == 0 { "" } else { " by name" };
                found.push((format!("{place}{how}"), info));
            }
        }
        let load_state = self.state.last.lock();
        found.extend(load_state.others.iter().cloned());
        let browsers =
            load_state.browsers.iter().flat_map(|(_, files)| self.state.acme.in_use(files));
        found.extend(browsers.map(|info| ("web monitor".to_owned(), info)));
        drop(load_state);
        if let Some(own) = self.credentials.loaded() {
            let info =
                CertInfo::of(Path::new(""), &own.chain, CertPurpose::User, &[], Timestamp::now());
            found.extend(info.map(|info| ("cluster".to_owned(), info)));
        }
        found
    }

    /// Reloads all certificate files. Existing sessions keep the certificates that they started
    /// with. A failed ACME order is tried again.
    async fn reload_files(&self) -> Result<Vec<String>, String> {
        let retried = self.acme.retry_now().await;
        let _one_at_a_time = self.reload_lock.lock().await;
        Ok(self.reload_locked().await?.into_iter().chain(retried).collect())
    }

    /// Reloads all certificate files. The caller must hold the reload lock.
    async fn reload_locked(&self) -> Result<Vec<String>, String> {
        match self.load_and_apply().await {
            Ok(warnings) => {
                for warning in &warnings {
                    warn!("{warning}");
                }
                info!("certificates reloaded");
                Ok(warnings)
            }
            Err(reason) => {
                error!("cannot reload the certificate files, the old ones stay in use: {reason}");
                self.state.refused(&reason);
                Err(reason)
            }
        }
    }

    async fn load_and_apply(&self) -> Result<Vec<String>, String> {
        let config = self.config.load_full();
        let checked = Arc::clone(&config);
        // Take the snapshot first, so that a change during the read triggers another reload.
        let check = move || {
            (FileSnapshot::named_by(&checked), config_check::check(&checked, Timestamp::now()))
        };
        let checked = tokio::task::spawn_blocking(check).await;
        let (files, found) = checked.map_err(|error| error.to_string())?;
        self.state.read(files);
        let summary = |found: &Diagnostic| versions::first_line(found);
        if let Some(first_error) = found.iter().find(|found| found.is_error()) {
            return Err(summary(first_error));
        }
        self.ingress.reconfigure().map_err(|error| error.to_string())?;
        self.delivery.tls_files_changed();
        self.state.loaded(&config);
        Ok(found.iter().map(summary).collect())
    }
}

/// The outbound client certificates and the user certificates, each with the place where it is
/// used.
fn client_and_user_certificates(config: &Config, now: Timestamp) -> Vec<(String, CertInfo)> {
    let mut clients: BTreeMap<&Path, (CertificateFile, Vec<String>)> = BTreeMap::new();
    let queues: Vec<_> = config.representative_tls_queues();
    let settings: Vec<_> = queues.iter().map(|(d, v)| (d, v, config.queue(d, v))).collect();
    for (domain, vmta, settings) in &settings {
        if let Some(file) = settings.tls.certificate.as_ref().filter(|_| settings.use_starttls) {
            let known = clients.entry(&file.path).or_insert_with(|| (file.clone(), Vec::new()));
            known.1.push(format!("{domain}/{vmta}"));
        }
    }
    let client = |(file, queues): (CertificateFile, Vec<String>)| {
        let loaded = key::load(&file).ok()?;
        let chain = &loaded.certified.cert;
        let info = CertInfo::of(&file.path, chain, CertPurpose::Client, &loaded.warnings, now)?;
        Some((format!("client for {}", named(&queues)), info))
    };
    let mut found: Vec<_> = clients.into_values().filter_map(client).collect();
    for user in config.users.values() {
        let UserMethod::Certificate(path) = &user.method else { continue };
        let chain = roots::certificates(path).unwrap_or_default();
        if let Some(info) =
            CertInfo::of(path, &chain[..chain.len().min(1)], CertPurpose::User, &[], now)
        {
            found.push((format!("user {}", user.name), info));
        }
    }
    found
}

fn named(queues: &[String]) -> String {
    let listed = queues[..queues.len().min(NAMED_MAX)].join(", ");
    match queues.len().saturating_sub(NAMED_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

impl CertificatePort for CertificateWatcher {
    fn certificates(&self) -> CertificateStatus {
        let found = self.in_use();
        let load_state = self.state.last.lock();
        CertificateStatus {
            certificates: merged(found, Timestamp::now()),
            loaded_at: load_state.loaded_at,
            refused: load_state.refused.clone(),
        }
    }

    fn acme(&self) -> Option<proto::AcmeStatus> {
        self.acme.status()
    }

    fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        self.reload_files().boxed()
    }
}

/// Merges the list into one entry per certificate and file, with all places where it is used.
fn merged(found: Vec<(String, CertInfo)>, now: Timestamp) -> Vec<proto::Certificate> {
    let mut merged: Vec<(CertInfo, Vec<String>)> = Vec::new();
    for (place, info) in found {
        let same = |known: &CertInfo| {
            known.path == info.path && known.leaf.fingerprint == info.leaf.fingerprint
        };
        match merged.iter_mut().find(|(known, _)| same(known)) {
            Some((_, places)) => places.push(place),
            None => merged.push((info, vec![place])),
        }
    }
    merged.into_iter().map(|(info, uses)| to_proto(info, uses, now)).collect()
}

fn to_proto(info: CertInfo, uses: Vec<String>, now: Timestamp) -> proto::Certificate {
    let warnings = info.warnings(now);
    proto::Certificate {
        file: info.path.display().to_string(),
        uses,
        leaf: Some(link_to_proto(info.leaf)),
        names: info.names,
        key: info.key,
        issuers: info.issuers.into_iter().map(link_to_proto).collect(),
        warnings,
    }
}

fn link_to_proto(link: ChainEntry) -> proto::CertificateLink {
    proto::CertificateLink {
        subject: link.subject,
        issuer: link.issuer,
        serial: link.serial,
        fingerprint: link.fingerprint,
        from_ms: link.from.as_millis(),
        until_ms: link.until.as_millis(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_warning_is_logged_when_it_appears_and_then_daily() {
        let (mut reminders, start) = (Reminders::default(), monotonic());
        for (hour, current, expected) in [
            (0, "", ""),
            (1, "a", "a"),
            (2, "ab", "b"),
            (24, "ab", ""),
            (25, "ab", "a"),
            (26, "b", "b"),
            (27, "ab", "a"),
        ] {
            let current = current.chars().map(String::from).collect();
            let due = reminders.due(current, start + Duration::from_secs(hour * 3600));
            assert_eq!(due.concat(), expected, "{hour}");
        }
    }

    #[test]
    fn files_read_by_a_reload_are_not_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mail.pem");
        let text =
            format!("smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {}\n", path.display());
        let config = Config::from_text(&text).unwrap();
        let state = CertificateState::default();
        let polls = || [(); 3].map(|()| state.is_outdated());
        for (text, by_reload, expected) in [
            ("one", true, [false, false, false]),
            ("three", false, [false, true, false]),
            ("fifteen", true, [false, false, false]),
        ] {
            std::fs::write(&path, text).unwrap();
            if by_reload {
                state.read(FileSnapshot::named_by(&config));
                state.loaded(&config);
            }
            assert_eq!(polls(), expected, "{text}");
        }
    }
}
