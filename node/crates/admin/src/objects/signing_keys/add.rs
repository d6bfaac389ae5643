//! The calls that add a key: create, import and rotate.

use bytes::Bytes;
use convoy_mailauth::dkim::{self, Key};
use convoy_proto::objects::{
    CreateDkimKeyRequest, DkimKey, DkimKeyReply, DkimKeyState, ImportDkimKeyRequest,
};
use convoy_state::meta::directory::Entry;
use tonic::Status;
use zeroize::Zeroizing;

use super::{material, names, sealing, verify};
use crate::dkim_key_state::{describe, preceding_keys};
use crate::objects::commit;
use crate::ports::Ports;

/// The maximum number of keys that one tenant has for one domain. Signing looks at all of them.
const KEYS_PER_DOMAIN_MAX: usize = 100;

/// Generates a key.
pub(super) async fn create(
    ports: &Ports,
    request: CreateDkimKeyRequest,
) -> Result<DkimKeyReply, Status> {
    generate(ports, request, String::new()).await
}

/// Generates a key that replaces an active one. Unless the request says otherwise, it has the same
/// algorithm and size.
pub(crate) async fn rotate(
    ports: &Ports,
    mut request: CreateDkimKeyRequest,
) -> Result<DkimKeyReply, Status> {
    let old = replaced_key(ports, &request)?;
    if request.algorithm.is_empty() {
        request.algorithm.clone_from(&old.algorithm);
    }
    let is_alike = material::algorithm(&request.algorithm)? == material::algorithm(&old.algorithm)?;
    if request.bits == 0 && is_alike && material::RSA_BITS.contains(&old.bits) {
        request.bits = old.bits;
    }
    generate(ports, request, old.selector).await
}

/// The active key of the requested algorithm, or else the domain's first active key.
fn replaced_key(ports: &Ports, request: &CreateDkimKeyRequest) -> Result<DkimKey, Status> {
    let (tenant, domain) = (&request.tenant, names::domain(&request.domain)?);
    let algorithm = material::algorithm_name(material::algorithm(&request.algorithm)?);
    commit::check_tenant(ports, tenant)?;
    let directory = commit::directory(ports);
    let keys = |state| {
        let keys = directory.matching_dkim_keys(tenant, &domain, state).into_iter();
        keys.map(|entry| entry.value.clone()).filter(|key| key.domain == domain)
    };
    let old = keys(DkimKeyState::Active).min_by_key(|key| key.algorithm != algorithm);
    let old = old.ok_or_else(|| nothing_to_rotate(ports, tenant, &domain))?;
    match keys(DkimKeyState::Pending).find(|key| key.replaces == old.selector) {
        None => Ok(old),
        Some(waiting) => Err(Status::failed_precondition(format!(
            "the DKIM key {} is waiting to replace {}: publish its DNS record, or delete it",
            waiting.name, old.name
        ))),
    }
}

fn nothing_to_rotate(ports: &Ports, tenant: &str, domain: &str) -> Status {
    let config = ports.runtime.config();
    let first = match config.sealing.file {
        Some(_) => "",
        None => "set sealing-key-file on every node (`openssl rand -base64 32` makes a key), then ",
    };
    if let Some(key) = preceding_keys(&config, domain).first().filter(|_| tenant.is_empty()) {
        return Status::failed_precondition(format!(
            "the DKIM key of {domain} is in the configuration, at {}, and only replicated keys can \
             be rotated: {first}run `mtactl dkim create {domain}`, publish its record, and remove \
             that line when the new key is active",
            key.position
        ));
    }
    let whose = if tenant.is_empty() { "without a tenant".into() } else { format!("of {tenant}") };
    let next = commit::directory(ports).page::<DkimKey>(None, &format!("{domain}/"), 1).pop();
    let hint = match next.filter(|entry| entry.value.domain == domain) {
        Some(entry) => format!("there is {} ({})", entry.value.name, describe(&entry.value)),
        None => format!("{first}create or import one"),
    };
    Status::failed_precondition(format!("{domain} has no active DKIM key {whose}; {hint}"))
}

async fn generate(
    ports: &Ports,
    mut request: CreateDkimKeyRequest,
    replaces: String,
) -> Result<DkimKeyReply, Status> {
    let algorithm = material::algorithm(&request.algorithm)?;
    let bits = material::bits(algorithm, request.bits)?;
    if request.selector.is_empty() {
        // A selector is never used twice, because resolvers may still have its old record.
        request.selector = format!("s{:08x}", rand::random::<u32>());
    }
    let value = named(ports, request.tenant, &request.domain, &request.selector)?;
    check_room(ports, &value)?;
    sealing::check_members(ports).await?;
    let key = material::generate(algorithm, bits).await?;
    store(ports, sealed(ports, DkimKey { replaces, ..value }, &key)?).await
}

/// Stores a key from a file. Importing the same key again is no error: it verifies the key, and
/// seals it again if the sealing key has changed.
pub(crate) async fn import(
    ports: &Ports,
    request: ImportDkimKeyRequest,
) -> Result<DkimKeyReply, Status> {
    let value = named(ports, request.tenant, &request.domain, &request.selector)?;
    let key = material::read(request.private_key, request.password).await?;
    sealing::check_members(ports).await?;
    let new = sealed(ports, value, &key)?;
    let (name, is_same) = (&new.value.name, |old: &DkimKey| {
        old.tenant == new.value.tenant && old.dns_record == new.value.dns_record
    });
    if !commit::directory(ports).get::<DkimKey>(name).is_some_and(|old| is_same(&old.value)) {
        check_room(ports, &new.value)?;
        return store(ports, new).await;
    }
    let reseal = |old: &mut Entry<DkimKey>| {
        if is_same(&old.value) && old.value.sealed_with != new.value.sealed_with {
            old.value.sealed_with.clone_from(&new.value.sealed_with);
            old.secret = new.secret.clone();
        }
        Ok(())
    };
    let (_, is_resealed) = commit::update(ports, name, None, reseal).await?;
    let reply = verify::verify(ports, name, None).await?;
    Ok(DkimKeyReply { changed: reply.changed || is_resealed, ..reply })
}

/// A pending key that has only its name and tenant.
fn named(ports: &Ports, tenant: String, domain: &str, selector: &str) -> Result<DkimKey, Status> {
    let domain = names::domain(domain)?;
    let selector = names::selector(selector, &domain)?;
    commit::check_tenant(ports, &tenant)?;
    let (name, state) = (format!("{domain}/{selector}"), DkimKeyState::Pending.into());
    Ok(DkimKey { name, tenant, domain, selector, state, ..DkimKey::default() })
}

fn check_room(ports: &Ports, key: &DkimKey) -> Result<(), Status> {
    let directory = commit::directory(ports);
    if let Some(old) = directory.get::<DkimKey>(&key.name) {
        return Err(Status::already_exists(format!(
            "the DKIM key {:?} already exists ({}): use another selector",
            key.name,
            describe(&old.value)
        )));
    }
    if directory.dkim_keys(&key.tenant, &key.domain).len() >= KEYS_PER_DOMAIN_MAX {
        return Err(Status::resource_exhausted(format!(
            "the limit of {KEYS_PER_DOMAIN_MAX} DKIM keys for {} is reached: delete retired keys",
            key.domain
        )));
    }
    Ok(())
}

/// Completes `value` with the public facts of `key`, and seals the private key.
fn sealed(ports: &Ports, value: DkimKey, key: &Key) -> Result<Entry<DkimKey>, Status> {
    let der = key.to_pkcs8().map(Zeroizing::new);
    let der = der.ok_or_else(|| Status::internal("the key could not be encoded"))?;
    let sealed = ports.runtime.config().sealing.keys.seal(sealing::owner(&value), &der);
    let (sealed_with, secret) = sealed.map_err(|error| Status::internal(error.to_string()))?;
    let value = DkimKey {
        algorithm: material::algorithm_name(key.algorithm()).to_owned(),
        bits: u32::try_from(key.bits()).unwrap_or(u32::MAX),
        dns_record: dkim::record(key),
        sealed_with,
        ..value
    };
    Ok(Entry { value, secret: Bytes::from(secret) })
}

/// Stores a new key, as active if its record is already published.
async fn store(ports: &Ports, mut new: Entry<DkimKey>) -> Result<DkimKeyReply, Status> {
    let dns_problem = verify::look_up(ports, &new.value).await.problems.join("; ");
    // A key that replaces another becomes active only together with the other's retirement.
    if dns_problem.is_empty() && new.value.replaces.is_empty() {
        verify::mark_active(ports, &mut new.value);
    }
    let key = commit::create(ports, new.value, new.secret).await?;
    Ok(verify::reply(ports, key, true, dns_problem))
}
