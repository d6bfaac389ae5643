//! Builds and inspects the rows that hold the options of tenants and users.

use crate::objects::stored_options::Options;
use crate::objects::{ObjectKind, StoredOptions, TenantOptions, UserOptions};

impl StoredOptions {
    /// The options of the tenant `name`.
    #[must_use]
    pub fn of_tenant(name: &str, options: TenantOptions) -> Self {
        Self { name: name.to_owned(), options: Some(Options::Tenant(options)) }
    }

    /// The options of the user `name`.
    #[must_use]
    pub fn of_user(name: &str, options: UserOptions) -> Self {
        Self { name: name.to_owned(), options: Some(Options::User(options)) }
    }

    /// The kind of the object that has these options.
    #[must_use]
    pub const fn kind(&self) -> ObjectKind {
        match &self.options {
            Some(Options::Tenant(_)) => ObjectKind::Tenant,
            Some(Options::User(_)) => ObjectKind::User,
            None => ObjectKind::Unspecified,
        }
    }

    /// Whether these are the options of a tenant with a return-path domain.
    #[must_use]
    pub fn has_return_path(&self) -> bool {
        matches!(&self.options, Some(Options::Tenant(it)) if !it.return_path_domain.is_empty())
    }

    /// Whether every option has its default value.
    #[must_use]
    pub fn is_default(&self) -> bool {
        match &self.options {
            Some(Options::Tenant(options)) => *options == TenantOptions::default(),
            Some(Options::User(options)) => *options == UserOptions::default(),
            None => true,
        }
    }
}
