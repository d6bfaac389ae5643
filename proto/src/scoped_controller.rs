//! Accessors and descriptions of the scoped controllers of adaptive shaping.

use std::borrow::Cow;
use std::sync::LazyLock;

use crate::shaping::{Controller, Scope, ScopedController, Suspects};

impl ScopedController {
    /// A controller that has not been stored, and has no limits.
    #[must_use]
    pub fn new(provider: &str, scope: Scope, subject: &str) -> Self {
        Self {
            scope: scope.into(),
            subject: subject.to_owned(),
            controller: Some(Controller { provider: provider.to_owned(), ..Controller::default() }),
            ..Self::default()
        }
    }

    /// The same controller, for the mail of `tenant`.
    #[must_use]
    pub fn for_tenant(self, tenant: &str) -> Self {
        Self { tenant: tenant.to_owned(), ..self }
    }

    /// What tells the controller from the others of its provider and scope.
    #[must_use]
    pub fn key(&self) -> Cow<'_, str> {
        Self::key_of(&self.subject, &self.tenant)
    }

    /// The key of the controller that has this subject and tenant.
    #[must_use]
    pub fn key_of<'a>(subject: &'a str, tenant: &str) -> Cow<'a, str> {
        if tenant.is_empty() { subject.into() } else { format!("{subject} {tenant}").into() }
    }

    /// The provider, the revision, the limits and their history.
    #[must_use]
    pub fn state(&self) -> &Controller {
        static EMPTY: LazyLock<Controller> = LazyLock::new(Controller::default);
        self.controller.as_ref().unwrap_or_else(|| &EMPTY)
    }

    /// Like `state`, for a change.
    pub fn state_mut(&mut self) -> &mut Controller {
        self.controller.get_or_insert_default()
    }

    /// The limit on the rate of recipients, if there is one.
    #[must_use]
    pub fn per_hour(&self) -> Option<u64> {
        self.state().limits?.per_hour
    }

    /// What the controller is about, such as `sender domain a.example`.
    #[must_use]
    pub fn describe_subject(&self) -> String {
        let subject = with_tenant(&self.subject, &self.tenant);
        match self.scope() {
            Scope::SenderDomain => format!("sender domain {subject}"),
            Scope::RecipientDomain => format!("recipient domain {subject}"),
            Scope::Connection => "messages per connection".to_owned(),
            Scope::Suspects => format!("the suspects at {subject}"),
            Scope::Unspecified => subject,
        }
    }
}

/// A subject as it is shown, such as `a.example of tenant acme`.
pub(crate) fn with_tenant(subject: &str, tenant: &str) -> String {
    if tenant.is_empty() { subject.to_owned() } else { format!("{subject} of tenant {tenant}") }
}

impl Suspects {
    /// Whether the mail of a tenant can be suspect. No tenant is the empty string.
    #[must_use]
    pub fn has_tenant(&self, tenant: &str) -> bool {
        self.tenants.iter().any(|it| it == tenant) || (self.tenants.is_empty() && tenant.is_empty())
    }

    /// Whether mail with these domains is suspect. A missing domain is the empty string.
    #[must_use]
    pub fn covers(&self, author: &str, envelope: &str, recipient: &str) -> bool {
        [(&self.authors, author), (&self.envelopes, envelope), (&self.recipients, recipient)]
            .iter()
            .all(|(list, domain)| list.is_empty() || list.iter().any(|listed| listed == domain))
    }
}
