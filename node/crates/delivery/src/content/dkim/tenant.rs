//! Selects the keys for a tenant's mail. Nothing but the tenant and the `From` domain affects the
//! choice, so neither a setting nor a header can obtain a signature with any other key.

use convoy_mailauth::dkim;
use convoy_message::headers::Headers;
use convoy_proto::objects::{DkimKeyState, Tenant};
use convoy_state::meta::directory::Directory;

use super::choice::{SelectedKey, SigningIdentity, is_name, replicated};
use super::failure::SigningFailure;

/// The tenant's active keys for the `From` domain or its closest parent that has any: one key for
/// each algorithm.
pub(super) fn keys(
    directory: &Directory,
    tenant: &str,
    headers: &Headers<'_>,
) -> Result<Vec<SelectedKey>, SigningFailure> {
    // The node that accepted the message knew the tenant, so this node's directory lags.
    if directory.get::<Tenant>(tenant).is_none() {
        return Err(SigningFailure::UnknownTenant(tenant.to_owned()));
    }
    let who = dkim::first_from_address(headers).as_ref().map(SigningIdentity::of);
    let who = who.filter(|who| is_name(&who.domain)).ok_or(SigningFailure::NoAuthor)?;
    let mut keys = directory.matching_dkim_keys(tenant, &who.domain, DkimKeyState::Active);
    if keys.is_empty() {
        return Err(SigningFailure::NoTenantKey { tenant: tenant.to_owned(), domain: who.domain });
    }
    keys.dedup_by(|next, kept| {
        next.value.domain != kept.value.domain || next.value.algorithm == kept.value.algorithm
    });
    Ok(keys.into_iter().map(|key| replicated(key, Some(&who))).collect())
}

#[cfg(test)]
mod tests;
