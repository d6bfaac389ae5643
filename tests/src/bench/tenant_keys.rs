//! The replicated DKIM keys of the benchmark's tenants. All have the same key material, so that the
//! target can verify their signatures.

use std::collections::HashMap;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use convoy_proto::objects::ImportDkimKeyRequest;
use rcgen::PublicKeyData as _;

use super::campaign::SENDER_DOMAIN;
use crate::dns::{self, Entry};
use crate::objects::Objects;
use crate::signature::KEY;

static ANY_SELECTOR: LazyLock<String> = LazyLock::new(|| format!("*._domainkey.{SENDER_DOMAIN}"));
static RECORD: LazyLock<String> = LazyLock::new(|| {
    format!("v=DKIM1; k=rsa; p={}", BASE64_STANDARD.encode(KEY.subject_public_key_info()))
});

/// Starts a name server that publishes the key under every selector, and returns its directive.
pub(super) async fn publish(address: IpAddr) -> Result<String> {
    let zone = HashMap::from([(ANY_SELECTOR.as_str(), Entry::Text(RECORD.as_str()))]);
    Ok(format!("name-server {}", dns::serve_on(address, zone).await?))
}

/// Writes a sealing key, and returns its directive.
pub(super) fn write_sealing_key(directory: &Path) -> Result<String> {
    let path = directory.join("sealing.key");
    std::fs::write(&path, BASE64_STANDARD.encode(b"the sealing key of the benchmark"))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(format!("sealing-key-file {}", path.display()))
}

/// Gives a tenant one more active key.
pub(super) async fn import(node: &Objects, tenant: &str, selector: &str) -> Result<()> {
    let request = ImportDkimKeyRequest {
        tenant: tenant.to_owned(),
        domain: SENDER_DOMAIN.to_owned(),
        selector: selector.to_owned(),
        private_key: KEY.serialize_pem().into_bytes().into(),
        password: String::new(),
    };
    let problem = node.signing_keys().import(request).await?.into_inner().dns_problem;
    ensure!(problem.is_empty(), "the key {selector} is not active: {problem}");
    Ok(())
}
