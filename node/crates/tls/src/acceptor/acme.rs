//! The certificate that the cluster orders by ACME, as listeners present it.
//!
//! Listeners read it from a shared slot at each handshake. A renewal therefore reads no file, and
//! takes effect even while a certificate file on the disk is damaged.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use convoy_base::clock::Timestamp;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::sni::{ClientCapabilities, PLACEHOLDER_LABEL, certify};
use crate::cert::chain::CertPurpose;
use crate::cert::inventory::CertInfo;

/// What the ACME certificate has in place of a file name.
pub const LABEL: &str = "ACME";

/// A certificate that an ACME CA has issued, with its key.
#[derive(Debug)]
pub struct AcmeCertificate {
    certified: Arc<CertifiedKey>,
    /// The description of the chain.
    pub info: CertInfo,
}

impl AcmeCertificate {
    /// Pairs a chain in PEM, leaf first, with its key in PKCS#8.
    ///
    /// # Errors
    ///
    /// Returns the reason if either is malformed, or if they do not match.
    pub fn new(chain_pem: &str, key: &[u8]) -> Result<Self, String> {
        let malformed = || "it is not a certificate chain in PEM format".to_owned();
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect();
        let chain = chain.map_err(|_| malformed())?;
        let info =
            CertInfo::of(Path::new(LABEL), &chain, CertPurpose::Server, &[], Timestamp::now());
        let info = info.ok_or_else(malformed)?;
        let certified = certify(chain, key).map_err(|_| "it does not match its key".to_owned())?;
        Ok(Self { certified, info })
    }

    /// Whether this certificate has expired, and `file` can take its place.
    fn yields_to(&self, file: &CertInfo, now: Timestamp) -> bool {
        self.info.until() < now && !is_placeholder(file) && file.dates(now).next().is_none()
    }

    /// Whether clients without a known name get this certificate instead of the first of `files`.
    /// That is so if they lose no name by it, or if the file is for the same host and has expired.
    fn is_default(&self, files: &[CertInfo], now: Timestamp) -> bool {
        let Some(first) = files.first().filter(|it| !is_placeholder(it)) else { return true };
        let mut covered = first.names.iter().map(|name| self.info.covers(name));
        if first.until() < now {
            return first.names.is_empty() || covered.any(|is_covered| is_covered);
        }
        covered.all(|is_covered| is_covered) && !self.yields_to(first, now)
    }

    fn is_chosen(&self, name: Option<&str>, files: &[CertInfo], now: Timestamp) -> bool {
        let Some(name) = name else { return self.is_default(files, now) };
        match files.iter().find(|file| file.covers(name)) {
            Some(file) => self.info.covers(name) && !self.yields_to(file, now),
            None => self.info.covers(name) || self.is_default(files, now),
        }
    }

    /// Whether no client gets `file` any more. One with an RSA key still serves the clients that
    /// lack ECDSA.
    fn supersedes(&self, file: &CertInfo, now: Timestamp) -> bool {
        !file.key.starts_with("RSA")
            && file.names.iter().all(|name| self.info.covers(name))
            && !self.yields_to(file, now)
    }
}

fn is_placeholder(file: &CertInfo) -> bool {
    file.path == Path::new(PLACEHOLDER_LABEL)
}

/// The ACME certificate that this node's listeners present, if there is one.
#[derive(Debug, Default)]
pub struct AcmeSlot(ArcSwapOption<AcmeCertificate>);

impl AcmeSlot {
    /// Replaces the certificate for all later handshakes. Returns whether it is a different one.
    pub fn replace(&self, certificate: Option<AcmeCertificate>) -> bool {
        let new = certificate.map(Arc::new);
        let old = self.0.swap(new.clone());
        old.as_ref().map(|it| &it.info.leaf) != new.as_ref().map(|it| &it.info.leaf)
    }

    /// Makes a configuration that presents `files` prefer the certificate in this slot.
    #[must_use]
    pub fn attach(
        self: &Arc<Self>,
        config: &ServerConfig,
        files: &[CertInfo],
    ) -> Arc<ServerConfig> {
        let mut config = config.clone();
        let of_files = Arc::clone(&config.cert_resolver);
        config.cert_resolver =
            Arc::new(PreferAcme { slot: Arc::clone(self), of_files, files: files.to_vec() });
        Arc::new(config)
    }

    /// Whether a listener with `files` has a certificate other than the placeholder.
    #[must_use]
    pub fn has_certificate(&self, files: &[CertInfo]) -> bool {
        self.0.load().is_some() || !files.iter().all(is_placeholder)
    }

    /// The certificates that a listener with `files` presents now. The default one is the first.
    /// An expired ACME certificate is listed even if files replace it, so that it is reported.
    #[must_use]
    pub fn in_use(&self, files: &[CertInfo]) -> Vec<CertInfo> {
        let Some(acme) = self.0.load_full() else { return files.to_vec() };
        let now = Timestamp::now();
        let mut listed: Vec<_> =
            files.iter().filter(|it| !acme.supersedes(it, now)).cloned().collect();
        let position = if acme.is_default(files, now) { 0 } else { listed.len() };
        listed.insert(position, acme.info.clone());
        listed
    }
}

#[derive(Debug)]
struct PreferAcme {
    slot: Arc<AcmeSlot>,
    of_files: Arc<dyn ResolvesServerCert>,
    files: Vec<CertInfo>,
}

impl ResolvesServerCert for PreferAcme {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let Some(acme) = &*self.slot.0.load()
            && acme.is_chosen(hello.server_name(), &self.files, Timestamp::now())
            && ClientCapabilities::of(&hello).can_use(acme.certified.key.as_ref())
        {
            return Some(Arc::clone(&acme.certified));
        }
        self.of_files.resolve(hello)
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn issue(names: &[&str]) -> AcmeCertificate {
        let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        AcmeCertificate::new(&made.cert.pem(), made.signing_key.serialized_der()).unwrap()
    }

    fn expired(names: &[&str]) -> AcmeCertificate {
        let mut certificate = issue(names);
        certificate.info.leaf.until = Timestamp(1000);
        certificate
    }

    fn placeholder_for(names: &[&str]) -> CertInfo {
        let mut info = issue(names).info;
        info.path = PathBuf::from(PLACEHOLDER_LABEL);
        info
    }

    #[test]
    fn the_acme_certificate_serves_its_names_and_is_the_default_if_no_name_is_lost() {
        let acme = issue(&["mx.example"]);
        let same = [issue(&["mx.example"]).info];
        let wider = [issue(&["mx.example", "www.example"]).info];
        let wider_expired = [expired(&["mx.example", "www.example"]).info];
        let wider_placeholder = [placeholder_for(&["mx.example", "www.example"])];
        let other_host = [issue(&["api.example"]).info, issue(&["mx.example"]).info];
        let cases = [
            (&same[..], Some("unknown.example"), true),
            (&same[..], None, true),
            (&wider[..], Some("MX.example"), true),
            (&wider[..], Some("www.example"), false),
            (&wider[..], Some("unknown.example"), false),
            (&wider[..], None, false),
            (&wider_expired[..], None, true),
            (&wider_placeholder[..], None, true),
            (&other_host[..], Some("mx.example"), true),
            (&other_host[..], Some("unknown.example"), false),
            (&other_host[..], None, false),
        ];
        for (row, (files, name, expected)) in cases.into_iter().enumerate() {
            assert_eq!(acme.is_chosen(name, files, Timestamp::now()), expected, "row {row}");
        }
        let slot = AcmeSlot::default();
        assert_eq!(slot.in_use(&other_host), other_host);
        let info = acme.info.clone();
        assert!(slot.replace(Some(acme)));
        assert_eq!(slot.in_use(&same), std::slice::from_ref(&info));
        assert_eq!(slot.in_use(&wider), [wider[0].clone(), info.clone()]);
        assert_eq!(slot.in_use(&other_host), [other_host[0].clone(), info]);
    }

    #[test]
    fn an_expired_acme_certificate_yields_only_to_a_valid_file() {
        let names = ["mx.example"];
        let (acme, valid) = (expired(&names), issue(&names).info);
        for (file, expected) in
            [(valid.clone(), false), (expired(&names).info, true), (placeholder_for(&names), true)]
        {
            for name in [Some(names[0]), None] {
                let files = std::slice::from_ref(&file);
                assert_eq!(acme.is_chosen(name, files, Timestamp::now()), expected, "{file:?}");
            }
        }
        let (slot, info) = (AcmeSlot::default(), acme.info.clone());
        slot.replace(Some(acme));
        assert_eq!(slot.in_use(std::slice::from_ref(&valid)), [valid, info]);
    }

    #[test]
    fn the_acme_placeholder_does_not_count_as_a_certificate() {
        let (slot, waiting) = (AcmeSlot::default(), [placeholder_for(&["mx.example"])]);
        assert!(!slot.has_certificate(&waiting));
        assert!(slot.has_certificate(&[issue(&["mx.example"]).info]));
        slot.replace(Some(issue(&["mx.example"])));
        assert!(slot.has_certificate(&waiting));
    }

    #[test]
    fn an_acme_chain_that_is_malformed_or_for_another_key_is_refused() {
        let made = rcgen::generate_simple_self_signed(["mx.example".to_owned()]).unwrap();
        let other = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let error = |pem: &str| AcmeCertificate::new(pem, other.serialized_der()).unwrap_err();
        assert!(error(&made.cert.pem()).contains("does not match"));
        assert!(error("<html>").contains("PEM"));
    }
}
