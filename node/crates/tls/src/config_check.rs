//! Validation of a configuration's TLS settings. Every certificate, key, CA file and cipher list is
//! loaded, and problems are reported at the line that configures it.
//!
//! Used by `--check-config` and by reloads. An error rejects the configuration, so that a node
//! never runs with a listener that cannot do TLS.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::{
    CertificateFile, ClientTls, DeliveryType, Endpoint, ServerTls, UserMethod,
};
use convoy_config::{Config, Diagnostic, Position, Severity};
use convoy_dns::hickory;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use crate::acceptor::{self, ClientCas};
use crate::cert::chain::CertPurpose;
use crate::cert::error::{TlsError, read};
use crate::cert::roots::{self, Roots};
use crate::cert::{chain, crl, key};
use crate::connector::Connector;
use crate::suite::cipher;

/// Maximum number of diagnostics, so that a problem is not repeated for thousands of sections.
const DIAGNOSTICS_MAX: usize = 200;

/// The directives that enable the outbound TLS versions.
const VERSIONS: [&str; 2] = ["smtp-tls-allow-tlsv1.2", "smtp-tls-allow-tlsv1.3"];

/// A function that checks a file of HTTP headers. The caller supplies it, because the header parser
/// is in the HTTP client crate, which depends on this crate.
pub type CheckHeaders = fn(&Path) -> Result<(), String>;

/// Validates all TLS settings of a configuration. This reads files.
#[must_use]
pub fn check_with(config: &Config, now: Timestamp, check_headers: CheckHeaders) -> Vec<Diagnostic> {
    let mut check =
        Checker { config, now, check_headers, reported: HashSet::new(), found: Vec::new() };
    check.cipher_lists();
    config.listener_tls().for_each(|tls| check.server(tls));
    let web = &config.server.web;
    if let Some(tls) = web.tls.as_ref().filter(|_| !web.addresses().is_empty()) {
        match acceptor::for_browsers(tls) {
            Ok(_) => tls.ca_file.iter().for_each(|path| check.roots(path)),
            Err(error) => check.error(&error),
        }
    }
    let (mut clients, mut endpoints) = (HashSet::<ClientTls>::new(), Vec::<Endpoint>::new());
    for (domain, vmta) in config.representative_tls_queues() {
        let settings = config.queue(&domain, &vmta);
        if settings.may_use_tls() && clients.insert(settings.tls.clone()) {
            check.client(&settings.tls, &domain, &vmta);
        }
        if let DeliveryType::Http(to) = &settings.delivery_type
            && !endpoints.contains(to)
        {
            check.endpoint(to);
            endpoints.push((**to).clone());
        }
    }
    let ca_files =
        [&config.server.https_ca_file, &config.acme.ca_file, &config.webhooks.tls.ca_file];
    for path in ca_files.into_iter().flatten() {
        match Roots::load(path) {
            Ok(roots) if roots.store().is_empty() => {
                let message = format!("{}: no CA certificate in this file", path.display());
                check.report(Severity::Error, Some(path), message);
            }
            Ok(_) => check.roots(path),
            Err(error) => check.error(&error),
        }
    }
    check.anchors();
    for webhook in config.acct_files.iter().filter_map(|file| file.webhook.as_ref()) {
        check.endpoint(&webhook.endpoint);
    }
    for hook in config.content_filters.values().filter_map(|filter| filter.hook()) {
        check.endpoint(&hook.endpoint);
    }
    for user in config.users.values() {
        if let UserMethod::Certificate(path) = &user.method {
            check.user(path);
        }
    }
    check.found.sort_by(|a, b| a.position.cmp(&b.position));
    check.found.truncate(DIAGNOSTICS_MAX);
    check.found
}

struct Checker<'a> {
    config: &'a Config,
    now: Timestamp,
    check_headers: CheckHeaders,
    reported: HashSet<(Option<PathBuf>, String)>,
    found: Vec<Diagnostic>,
}

impl Checker<'_> {
    /// Warns about parts of cipher lists that have no effect. A list that selects no suite at all
    /// is skipped here: that error is reported when the listener or queue that uses the list is
    /// checked.
    fn cipher_lists(&mut self) {
        for list in &self.config.cipher_positions {
            let selection = if list.directive.ends_with("suites") {
                cipher::select_tls13(Some(&list.list))
            } else {
                cipher::select(&list.list)
            };
            let Ok(selection) = selection else { continue };
            for note in &selection.notes {
                let before = list.list.split_once(note.word()).map_or("", |(before, _)| before);
                let column = u32::try_from(before.chars().count()).unwrap_or(0);
                let at = list.position.right(column);
                let width = note.word().chars().count();
                let mut found = diagnostic(Severity::Warning, note.to_string(), Some(&at), width);
                found.help = Some(format!("the list selects: {}", selection.list()));
                self.found.push(found);
            }
        }
    }

    fn server(&mut self, tls: &ServerTls) {
        if let Err(error) = acceptor::load(tls, true, &Arc::default()) {
            self.error(&error);
        }
        let chains: Vec<_> = tls
            .certificate_files()
            .filter_map(|file| self.certificate(file, &tls.key_files, CertPurpose::Server))
            .collect();
        // Check the host name only if all certificates loaded, since a missing one might cover it.
        let all = chains.len() > tls.further_certificates.len();
        // A missing certificate would hide a missing key.
        for file in tls.key_files.iter().filter(|_| !all) {
            if let Err(error) = read(&file.path) {
                self.error(&error);
            }
        }
        let leaves = chains.iter().filter_map(|certified| certified.cert.first());
        let host = &self.config.server.host_name;
        let is_ordered = tls.acme_names.iter().any(|name| name.eq_ignore_ascii_case(host));
        if let Some(flaw) = chain::wrong_name(leaves, host).filter(|_| all && !is_ordered) {
            self.warn(&tls.certificate.path, &flaw.to_string());
        }
        if let Some(path) = &tls.ca_file {
            self.roots(path);
        }
        match ClientCas::load(tls) {
            Ok(_) => self.revocations(tls.crl_file.as_deref()),
            Err(error) => self.error(&error),
        }
    }

    fn revocations(&mut self, path: Option<&Path>) {
        let lists = path.map(crl::load).and_then(Result::ok).unwrap_or_default();
        for issuer in crl::expired_issuers(&lists, self.now) {
            let message = format!(
                "the revocation list of {issuer} is out of date: all certificates from this CA \
                 fail verification"
            );
            path.iter().for_each(|path| self.warn(path, &message));
        }
    }

    /// Checks an HTTP endpoint's client certificate, CA file and extra headers.
    fn endpoint(&mut self, to: &Endpoint) {
        if let Err(error) = Connector::new(&to.tls, None) {
            self.error(&error);
        }
        if let Some(file) = &to.tls.certificate {
            self.certificate(file, &[], CertPurpose::Client);
        }
        if let Some(path) = &to.tls.ca_file {
            self.roots(path);
        }
        if let Some(path) = &to.extra_headers
            && let Err(message) = (self.check_headers)(path)
        {
            self.report(Severity::Error, Some(path), message);
        }
    }

    /// Checks the outbound TLS settings of a queue.
    fn client(&mut self, tls: &ClientTls, domain: &str, vmta: &str) {
        match Connector::new(tls, None) {
            Err(TlsError::NoVersions) => self.no_versions(domain, vmta),
            Err(error) => self.error(&error),
            Ok(_) => {}
        }
        if let Some(file) = &tls.certificate {
            self.certificate(file, &[], CertPurpose::Client);
        }
        if let Some(path) = &tls.ca_file {
            self.roots(path);
        }
    }

    /// Reports that all TLS versions are disabled, at the last directive that disables one.
    fn no_versions(&mut self, domain: &str, vmta: &str) {
        let settings = self.config.show_settings(domain, vmta).into_iter();
        let directives = settings.filter(|(name, ..)| VERSIONS.contains(&name.as_str()));
        let last = directives.filter_map(|(_, _, place)| place).max();
        let message = TlsError::NoVersions.to_string();
        if self.reported.insert((None, message.clone())) {
            let width = VERSIONS[0].len();
            self.found.push(diagnostic(Severity::Error, message, last.as_ref(), width));
        }
    }

    fn anchors(&mut self) {
        let Some(path) = &self.config.server.dnssec_trust_anchors else { return };
        if let Err(error) = hickory::anchors(path) {
            self.report(Severity::Error, Some(path.clone().as_path()), error.to_string());
        }
    }

    fn user(&mut self, path: &Path) {
        match roots::certificates(path) {
            Ok(certificates) => self.chain(path, &certificates[..1], CertPurpose::User),
            Err(error) => self.error(&error),
        }
    }

    /// Loads and checks one certificate file. Loading a whole TLS configuration stops at the first
    /// error, so loading each file separately here also reports the errors that the first one hid.
    fn certificate(
        &mut self,
        file: &CertificateFile,
        key_files: &[CertificateFile],
        used: CertPurpose,
    ) -> Option<Arc<CertifiedKey>> {
        let loaded = match key::load_with(file, key_files) {
            Ok(loaded) => loaded,
            Err(error) => {
                self.error(&error);
                return None;
            }
        };
        for warning in loaded.warnings {
            self.warn(&file.path, &warning);
        }
        self.chain(&file.path, &loaded.certified.cert, used);
        Some(loaded.certified)
    }

    fn chain(&mut self, path: &Path, chain: &[CertificateDer<'_>], used: CertPurpose) {
        for flaw in chain::chain_problems(chain, used, self.now, roots::is_in_system_bundle) {
            if flaw.is_fatal() {
                self.error(&TlsError::Chain { path: path.to_owned(), flaw });
            } else {
                self.warn(path, &flaw.to_string());
            }
        }
    }

    fn roots(&mut self, path: &Path) {
        match Roots::load(path) {
            Ok(roots) if roots.skipped() > 0 => {
                let skipped = roots.skipped();
                self.warn(path, &format!("{skipped} certificates cannot be read and are skipped"));
            }
            Ok(_) => {}
            Err(error) => self.error(&error),
        }
    }

    fn warn(&mut self, path: &Path, message: &str) {
        let message = format!("{}: {message}", path.display());
        self.report(Severity::Warning, Some(path), message);
    }

    fn error(&mut self, error: &TlsError) {
        let path = match error {
            TlsError::Read { path, .. }
            | TlsError::Key { path, .. }
            | TlsError::Chain { path, .. }
            | TlsError::Revocations { path, .. }
            | TlsError::Roots { path, .. } => Some(path.as_path()),
            TlsError::Cipher(cipher) => return self.cipher_error(cipher),
            TlsError::NoVersions | TlsError::NoClientRoots(_) | TlsError::Setup(_) => None,
        };
        self.report(Severity::Error, path, error.to_string());
    }

    /// Reports a cipher error at every directive that contains the faulty list. If no directive
    /// does, the list is a default, and the error is reported without a position.
    fn cipher_error(&mut self, error: &cipher::CipherError) {
        let lists = self.config.cipher_positions.iter().filter(|list| list.list == error.text());
        let places: Vec<_> = lists.map(|list| list.position.clone()).collect();
        if !self.reported.insert((None, error.to_string())) {
            return;
        }
        let width = error.text().chars().count();
        for place in &places {
            let message = error.to_string();
            self.found.push(diagnostic(Severity::Error, message, Some(place), width));
        }
        if places.is_empty() {
            self.found.push(diagnostic(Severity::Error, error.to_string(), None, 0));
        }
    }

    /// Adds a diagnostic at the first directive that names the file, unless it was already
    /// reported.
    fn report(&mut self, severity: Severity, path: Option<&Path>, message: String) {
        if !self.reported.insert((path.map(Path::to_owned), message.clone())) {
            return;
        }
        let mut places = self.config.file_positions.iter();
        let place = path.and_then(|path| places.find(|file| file.path == path));
        let width = path.map_or(0, |path| path.display().to_string().chars().count());
        let position = place.map(|place| &place.position);
        self.found.push(diagnostic(severity, message, position, width));
    }
}

fn diagnostic(
    severity: Severity,
    message: String,
    position: Option<&Position>,
    width: usize,
) -> Diagnostic {
    Diagnostic { severity, message, position: position.cloned(), width: width.max(1), help: None }
}

#[cfg(test)]
mod tests;
