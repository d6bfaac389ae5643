//! The options of tenants and users in the directory.

use std::sync::{Arc, LazyLock};

use convoy_message::address::Address;
use convoy_proto::objects::stored_options::Options;
use convoy_proto::objects::{StoredOptions, TenantOptions, UserOptions};
use convoy_proto::tenant_lists::has_domain;

use super::Directory;

impl Directory {
    /// The options of a tenant; the default ones if it does not exist.
    #[must_use]
    pub fn tenant_options(&self, tenant: &str) -> Arc<TenantOptions> {
        static DEFAULT: LazyLock<Arc<TenantOptions>> = LazyLock::new(Arc::default);
        let own = self.contents.read().options.tenants.get(tenant).cloned();
        own.unwrap_or_else(|| Arc::clone(&DEFAULT))
    }

    /// The envelope sender of a tenant's mail, if the tenant has a return-path domain.
    #[must_use]
    pub fn return_path(&self, tenant: &str) -> Option<Address> {
        let options = self.tenant_options(tenant);
        let domain = Some(&options.return_path_domain).filter(|domain| !domain.is_empty())?;
        Address::parse(&format!("{tenant}@{domain}")).ok()
    }

    /// Whether `address` is the [return path](Self::return_path) of a tenant.
    #[must_use]
    pub fn is_return_path(&self, address: &Address) -> bool {
        let options = self.tenant_options(&address.local().trim_matches('"').to_ascii_lowercase());
        !options.return_path_domain.is_empty() && options.return_path_domain == address.domain_key()
    }

    /// Whether `domain` is a bounce or return-path domain of any tenant. This reads all of them.
    #[must_use]
    pub fn is_bounce_domain(&self, domain: &str) -> bool {
        let contents = self.contents.read();
        let mut all = contents.options.tenants.values();
        all.any(|it| it.return_path_domain == domain || has_domain(&it.bounce_domains, domain))
    }

    /// The options of a user; the default ones if it does not exist.
    #[must_use]
    pub fn user_options(&self, user: &str) -> UserOptions {
        self.contents.read().options.users.get(user).copied().unwrap_or_default()
    }

    /// Whether the object that `row` names has the options in `row`.
    #[must_use]
    pub fn has_options(&self, row: &StoredOptions) -> bool {
        match &row.options {
            Some(Options::Tenant(options)) => *self.tenant_options(&row.name) == *options,
            Some(Options::User(options)) => self.user_options(&row.name) == *options,
            None => true,
        }
    }

    /// Sets the options of a tenant without a log entry.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_tenant_options(&self, tenant: &str, options: TenantOptions) {
        self.contents.write().options.insert(StoredOptions::of_tenant(tenant, options));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tenants_name_at_its_own_domain_is_a_return_path() {
        let directory = Directory::default();
        for name in ["acme", "a..b"] {
            let return_path_domain = "b.example".to_owned();
            let options = TenantOptions { return_path_domain, ..TenantOptions::default() };
            directory.set_tenant_options(name, options);
            let sent = directory.return_path(name).unwrap().standard().to_uppercase();
            assert!(directory.is_return_path(&Address::parse(&sent).unwrap()), "{sent}");
        }
        assert!(directory.return_path("beta").is_none());
        for other in ["beta@b.example", "acme@x.b.example", "acme+x@b.example", "postmaster"] {
            assert!(!directory.is_return_path(&Address::parse(other).unwrap()), "{other}");
        }
    }
}
