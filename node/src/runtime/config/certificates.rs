//! Certificates while the node runs: their files are watched, new ones are put to use wholly or not
//! at all, and what is in use is told.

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

/// How often files are looked at. What has changed is read at the second look.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often it is said that a certificate expires soon or has expired.
const REMIND_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Domains with the same client certificate that are named.
const NAMED_MAX: usize = 5;

/// What came of the last tries to load files.
#[derive(Debug, Default)]
pub(crate) struct Standing(Mutex<Tries>);

#[derive(Debug, Default)]
struct Tries {
    loaded_at: Timestamp,
    refused: Option<(Timestamp, String)>,
    /// Those of clients and users, as they were when they were taken to use.
    others: Vec<(String, Facts)>,
    /// For the web monitor, and the certificates that it shows.
    browsers: Option<(Arc<ServerConfig>, Vec<Facts>)>,
    /// All that are in use, as they were when they were read.
    files: Settling<Stamps>,
}

impl Standing {
    /// All files that `config` names are in use as of now. Reads those of clients and users, and
    /// once more what the web monitor shares with SMTP.
    pub(crate) fn loaded(&self, config: &Config) {
        let now = Timestamp::now();
        let others = others(config, now);
        let web = &config.server.web;
        let tls = web.tls.as_ref().filter(|_| !web.addresses().is_empty());
        let browsers = tls.map(acceptor::for_browsers).transpose();
        let browsers = browsers.unwrap_or_else(|failed| {
            error!("the web monitor goes on with the certificates that it had: {failed}");
            self.0.lock().browsers.clone()
        });
        let mut tries = self.0.lock();
        let files = std::mem::take(&mut tries.files);
        *tries = Tries { loaded_at: now, refused: None, others, browsers, files };
    }

    /// All files that are in use are read, and what there is to say of them is said, by somebody who
    /// has first looked at them.
    pub(crate) fn read(&self, files: Stamps) {
        self.0.lock().files = Settling::new(files);
    }

    /// Have files changed since they were read, and not since the last look? May wait for a disk.
    fn is_outdated(&self) -> bool {
        let read = self.0.lock().files.last_read().clone();
        let now = read.again();
        self.0.lock().files.look(now)
    }

    /// TLS of the web monitor; none where it is served in clear.
    pub(crate) fn browsers(&self) -> Option<Arc<ServerConfig>> {
        self.0.lock().browsers.as_ref().map(|(config, _)| Arc::clone(config))
    }

    /// When those that are shown to servers, or expected of users, expire.
    pub(crate) fn ends(&self) -> Vec<(String, Timestamp)> {
        let tries = self.0.lock();
        tries.others.iter().map(|(place, facts)| (place.clone(), facts.until())).collect()
    }

    fn refused(&self, reason: &str) {
        self.0.lock().refused = Some((Timestamp::now(), reason.to_owned()));
    }
}

/// Reads files again whenever they have changed.
pub(crate) async fn watch(parts: Arc<Parts>) {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // The start has said it already.
    let mut reminded = monotonic();
    loop {
        tick.tick().await;
        if monotonic().saturating_duration_since(reminded) >= REMIND_EVERY {
            reminded = monotonic();
            remind(&parts);
        }
        // Else what a reload is about to read would be read, and told, once more.
        let _one_at_a_time = parts.reloading.lock().await;
        let looked_at = Arc::clone(&parts);
        let look = move || looked_at.certificates.is_outdated();
        let Ok(is_outdated) = tokio::task::spawn_blocking(look).await else { return };
        if is_outdated {
            // What there is to say is in the log, and shown by `mtactl cert show`.
            let _ = read_again(&parts).await;
        }
    }
}

/// Says in the log which certificates in use need to be replaced.
fn remind(parts: &Parts) {
    let now = Timestamp::now();
    // Those of the cluster are renewed without anybody.
    let kept = |(_, facts): &(String, Facts)| !facts.path.as_os_str().is_empty();
    for (place, facts) in in_use(parts).into_iter().filter(kept) {
        for flaw in facts.dates(now) {
            warn!("{}: {flaw} ({place})", facts.path.display());
        }
    }
}

/// Each certificate at each place.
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

/// Reads all files again. Sessions go on with what they began with.
pub(crate) async fn reload(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    let _one_at_a_time = parts.reloading.lock().await;
    read_again(parts).await
}

/// The same for who keeps others from reloading.
async fn read_again(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    match take(parts).await {
        Ok(warnings) => {
            for warning in &warnings {
                warn!("{warning}");
            }
            info!("certificates are read again and in use");
            Ok(warnings)
        }
        Err(reason) => {
            error!("certificate files are not used as they are now, the old ones stay: {reason}");
            parts.certificates.refused(&reason);
            Err(reason)
        }
    }
}

async fn take(parts: &Arc<Parts>) -> Result<Vec<String>, String> {
    let config = parts.config.load_full();
    let checked = Arc::clone(&config);
    // What changes after the first look is read once more.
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

/// Certificates that are shown to servers, or expected of users: the place, and the facts.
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

/// The node's certificates, as administration asks for them.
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

/// One entry for each certificate of a file, with all places where it is used.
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
    fn files_that_a_reload_has_read_are_not_read_again() {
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
