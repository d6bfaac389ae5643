//! Hot reloading of certificates. Watches the certificate files, applies changes atomically, and
//! reports which certificates are in use.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use convoy_admin::tls::certificates::{CertificateFacts, CertificatePort};
use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::settings::{CertificateFile, UserMethod};
use convoy_config::{Config, Diagnostic};
use convoy_http::config_check;
use convoy_proto::admin as proto;
use convoy_tls::cert::file_watch::{Settling, Stamps};
use convoy_tls::cert::inventory::{Facts, Link};
use convoy_tls::cert::{key, roots};
use convoy_tls::{Use, acceptor};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

use super::versions;
use crate::runtime::components::Parts;

/// How often the files are polled. A change is loaded at the second poll that sees it.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often to warn about certificates that have expired or will expire soon.
const REMIND_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of queues to list by name for one client certificate.
const NAMED_MAX: usize = 5;

/// The results of the latest attempts to load the certificate files.
#[derive(Debug, Default)]
pub(crate) struct Standing(Mutex<Tries>);

#[derive(Debug, Default)]
struct Tries {
    loaded_at: Timestamp,
    refused: Option<(Timestamp, String)>,
    /// Outbound client certificates and user certificates, as of the last load.
    others: Vec<(String, Facts)>,
    /// The web monitor's TLS configuration and the certificates that it presents.
    browsers: Option<(Arc<ServerConfig>, Vec<Facts>)>,
    /// The metadata of all files in use as of the last read, for change detection.
    files: Settling<Stamps>,
}

impl Standing {
    /// Records that all files named in `config` are now in use. Reads the client and user
    /// certificates, and loads the server certificates again for the web monitor, which shares them
    /// with SMTP.
    pub(crate) fn loaded(&self, config: &Config) {
        let now = Timestamp::now();
        let others = others(config, now);
        let web = &config.server.web;
        let tls = web.tls.as_ref().filter(|_| !web.addresses().is_empty());
        let browsers = tls.map(acceptor::for_browsers).transpose();
        let browsers = browsers.unwrap_or_else(|failed| {
            error!(
                "cannot reload the web monitor's certificates, it keeps the previous ones: \
                 {failed}"
            );
            self.0.lock().browsers.clone()
        });
        let mut tries = self.0.lock();
        let files = std::mem::take(&mut tries.files);
        *tries = Tries { loaded_at: now, refused: None, others, browsers, files };
    }

    /// Records that the files have been read and any problems reported. The caller must have taken
    /// the snapshot `files` before reading them.
    pub(crate) fn read(&self, files: Stamps) {
        self.0.lock().files = Settling::new(files);
    }

    /// Whether the files have changed since they were read and have been stable since the last
    /// poll. May block on disk I/O.
    fn is_outdated(&self) -> bool {
        let read = self.0.lock().files.last_read().clone();
        let now = read.again();
        self.0.lock().files.look(now)
    }

    /// The web monitor's TLS configuration, or `None` if it uses plain HTTP.
    pub(crate) fn browsers(&self) -> Option<Arc<ServerConfig>> {
        self.0.lock().browsers.as_ref().map(|(config, _)| Arc::clone(config))
    }

    /// The expiry times of the outbound client certificates and the user certificates.
    pub(crate) fn ends(&self) -> Vec<(String, Timestamp)> {
        let tries = self.0.lock();
        tries.others.iter().map(|(place, facts)| (place.clone(), facts.until())).collect()
    }

    fn refused(&self, reason: &str) {
        self.0.lock().refused = Some((Timestamp::now(), reason.to_owned()));
    }
}

/// Reloads the certificate files whenever they change.
pub(crate) async fn watch(parts: Arc<Parts>) {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // Startup has already logged these warnings.
    let mut reminded = monotonic();
    loop {
        tick.tick().await;
        if monotonic().saturating_duration_since(reminded) >= REMIND_EVERY {
            reminded = monotonic();
            remind(&parts);
        }
        // Without the lock, files that a reload is about to read would be read and reported twice.
        let _one_at_a_time = parts.reloading.lock().await;
        let looked_at = Arc::clone(&parts);
        let look = move || looked_at.certificates.is_outdated();
        let Ok(is_outdated) = tokio::task::spawn_blocking(look).await else { return };
        if is_outdated {
            // The result is logged, and `mtactl cert show` displays it.
            let _ = read_again(&parts).await;
        }
    }
}

/// Logs a warning for each certificate in use that needs to be replaced.
fn remind(parts: &Parts) {
    let now = Timestamp::now();
    // Skip the cluster certificate, which is renewed automatically.
    let kept = |(_, facts): &(String, Facts)| !facts.path.as_os_str().is_empty();
    for (place, facts) in in_use(parts).into_iter().filter(kept) {
        for flaw in facts.dates(now) {
            warn!("{}: {flaw} ({place})", facts.path.display());
        }
    }
}

/// Lists every certificate in use, once for each place where it is used.
fn in_use(parts: &Parts) -> Vec<(String, Facts)> {
    let mut found: Vec<(String, Facts)> = Vec::new();
    let host = &parts.config.load().server.host_name;
    for (place, mut shown) in parts.ingress.certificates() {
        Facts::compare(&mut shown, host);
        for (n, facts) in shown.into_iter().enumerate() {
            let how = if n == 0 { "" } else { " by name" };
            found.push((format!("{place}{how}"), facts));
        }
    }
    let tries = parts.certificates.0.lock();
    found.extend(tries.others.iter().cloned());
    let browsers = tries.browsers.iter().flat_map(|(_, shown)| shown);
    found.extend(browsers.map(|facts| ("web monitor".to_owned(), facts.clone())));
    drop(tries);
    if let Some(own) = parts.credentials.loaded() {
        let facts = Facts::of(Path::new(""), &own.chain, Use::User, &[], Timestamp::now());
        found.extend(facts.map(|facts| ("cluster".to_owned(), facts)));
    }
    found
}

/// Reloads all certificate files. Existing sessions keep the certificates that they started with.
pub(crate) async fn reload(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    let _one_at_a_time = parts.reloading.lock().await;
    read_again(parts).await
}

/// Reloads all certificate files. The caller must hold the reload lock.
async fn read_again(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    match take(parts).await {
        Ok(warnings) => {
            for warning in &warnings {
                warn!("{warning}");
            }
            info!("certificates reloaded");
            Ok(warnings)
        }
        Err(reason) => {
            error!("cannot reload the certificate files, the old ones stay in use: {reason}");
            parts.certificates.refused(&reason);
            Err(reason)
        }
    }
}

async fn take(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    let config = parts.config.load_full();
    let checked = Arc::clone(&config);
    // Take the snapshot first, so that a change during the read triggers another reload.
    let check =
        move || (Stamps::named_by(&checked), config_check::check(&checked, Timestamp::now()));
    let checked = tokio::task::spawn_blocking(check).await;
    let (files, found) = checked.map_err(|error| error.to_string())?;
    parts.certificates.read(files);
    let said = |found: &Diagnostic| versions::first_line(found);
    if let Some(fault) = found.iter().find(|found| found.is_error()) {
        return Err(said(fault));
    }
    parts.ingress.reconfigure().map_err(|error| error.to_string())?;
    parts.delivery.tls_files_changed();
    parts.certificates.loaded(&config);
    Ok(found.iter().map(said).collect())
}

/// The outbound client certificates and the user certificates, each with the place where it is
/// used.
fn others(config: &Config, now: Timestamp) -> Vec<(String, Facts)> {
    let mut clients: BTreeMap<&Path, (CertificateFile, Vec<String>)> = BTreeMap::new();
    let queues: Vec<_> = config.representative_queues();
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
        let facts = Facts::of(&file.path, chain, Use::Client, &loaded.warnings, now)?;
        Some((format!("client for {}", named(&queues)), facts))
    };
    let mut found: Vec<_> = clients.into_values().filter_map(client).collect();
    for user in config.users.values() {
        let UserMethod::Certificate(path) = &user.method else { continue };
        let chain = roots::certificates(path).unwrap_or_default();
        if let Some(facts) = Facts::of(path, &chain[..chain.len().min(1)], Use::User, &[], now) {
            found.push((format!("user {}", user.name), facts));
        }
    }
    found
}

fn named(queues: &[String]) -> String {
    let shown = queues[..queues.len().min(NAMED_MAX)].join(", ");
    match queues.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Adapter that gives the admin service access to the node's certificates.
pub(crate) struct Port(pub(crate) Arc<Parts>);

impl CertificatePort for Port {
    fn certificates(&self) -> CertificateFacts {
        let found = in_use(&self.0);
        let tries = self.0.certificates.0.lock();
        CertificateFacts {
            certificates: merged(found, Timestamp::now()),
            loaded_at: tries.loaded_at,
            refused: tries.refused.clone(),
        }
    }

    fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        reload(&self.0).boxed()
    }
}

/// Merges the list into one entry per certificate and file, with all places where it is used.
fn merged(found: Vec<(String, Facts)>, now: Timestamp) -> Vec<proto::Certificate> {
    let mut merged: Vec<(Facts, Vec<String>)> = Vec::new();
    for (place, facts) in found {
        let same = |known: &Facts| {
            known.path == facts.path && known.leaf.fingerprint == facts.leaf.fingerprint
        };
        match merged.iter_mut().find(|(known, _)| same(known)) {
            Some((_, places)) => places.push(place),
            None => merged.push((facts, vec![place])),
        }
    }
    merged.into_iter().map(|(facts, uses)| used(facts, uses, now)).collect()
}

fn used(facts: Facts, uses: Vec<String>, now: Timestamp) -> proto::Certificate {
    let warnings = facts.warnings(now);
    proto::Certificate {
        file: facts.path.display().to_string(),
        uses,
        leaf: Some(link(facts.leaf)),
        names: facts.names,
        key: facts.key,
        issuers: facts.issuers.into_iter().map(link).collect(),
        warnings,
    }
}

fn link(link: Link) -> proto::CertificateLink {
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
    fn files_read_by_a_reload_are_not_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mail.pem");
        let text =
            format!("smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {}\n", path.display());
        let config = Config::from_text(&text).unwrap();
        let standing = Standing::default();
        let looks = || [(); 3].map(|()| standing.is_outdated());
        for (text, by_reload, expected) in [
            ("one", true, [false, false, false]),
            ("three", false, [false, true, false]),
            ("fifteen", true, [false, false, false]),
        ] {
            std::fs::write(&path, text).unwrap();
            if by_reload {
                standing.read(Stamps::named_by(&config));
                standing.loaded(&config);
            }
            assert_eq!(looks(), expected, "{text}");
        }
    }
}
