//! Generates the DKIM key and the self-signed TLS certificate of a new node.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_mailauth::dkim::{self, Algorithm, Key};
use data_encoding::BASE64;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair};

use super::names::NAME_MAX;

const RSA_BITS: u32 = 2048;
/// Apple's TLS clients refuse a server certificate that is valid for longer.
const VALIDITY: Duration = Duration::from_secs(825 * 86_400);
/// The certificate is backdated, to allow for slow clocks.
const BACKDATE: Duration = Duration::from_secs(86_400);
/// The maximum length of a common name (RFC 5280 A.1).
const COMMON_NAME_MAX: usize = 64;

pub(super) struct DkimKey {
    pub(super) selector: String,
    /// The private key, as Base64 of PKCS#8.
    pub(super) private: String,
    pub(super) record_name: String,
    pub(super) record: String,
}

impl DkimKey {
    pub(super) fn generate(domain: &str) -> Result<Self> {
        // The selector is random, so that it differs from those that the domain already has.
        let selector = format!("s{:08x}", rand::random::<u32>());
        let record_name = format!("{selector}._domainkey.{domain}");
        ensure!(
            record_name.len() <= NAME_MAX,
            "the domain is too long: the name of its DKIM record would exceed {NAME_MAX} characters"
        );
        let key = Key::generate(Algorithm::RsaSha256, RSA_BITS);
        let key = key.context("the DKIM key could not be generated")?;
        let der = key.to_pkcs8().context("the DKIM key could not be encoded")?;
        Ok(Self { selector, private: BASE64.encode(&der), record_name, record: dkim::record(&key) })
    }
}

pub(super) struct Certificate {
    pub(super) pem: String,
    pub(super) key_pem: String,
}

impl Certificate {
    pub(super) fn self_signed(host_name: &str, now: Timestamp) -> Result<Self> {
        let mut parameters = CertificateParams::new([host_name.to_owned()])?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters
            .distinguished_name
            .push(DnType::CommonName, format!("{host_name:.COMMON_NAME_MAX$}"));
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        parameters.not_before = epoch + Duration::from_secs(now.as_secs()) - BACKDATE;
        parameters.not_after = parameters.not_before + VALIDITY;
        let key = KeyPair::generate()?;
        Ok(Self { pem: parameters.self_signed(&key)?.pem(), key_pem: key.serialize_pem() })
    }
}
