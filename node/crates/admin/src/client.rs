//! The in-process client of the admin services, for the REST API and the console. It checks the
//! caller's role as the cluster listener does, and carries the caller's name for the action log.

use std::sync::Arc;

use convoy_base::id::{Peer, Role};
use tonic::{Extensions, Request, Response, Status};

use crate::calls::{Call, Cost, Services};
pub use crate::rpc::caller::{Accepted, key_author};
use crate::rpc::caller::{FromKey, FromTenant};
use crate::rpc::gate;
use crate::rpc::redaction::SeesRecipients;

/// Makes calls on behalf of one authenticated caller.
#[derive(Clone)]
pub struct Client {
    services: Arc<Services>,
    name: String,
    role: Role,
    sees_recipients: bool,
    key: Option<FromKey>,
    tenant: Option<String>,
    accepted: Option<Accepted>,
}

impl Client {
    /// Creates the client of the caller `name`, who has `role`.
    #[must_use]
    pub const fn new(services: Arc<Services>, name: String, role: Role) -> Self {
        let (key, tenant, accepted) = (None, None, None);
        Self { services, name, role, sees_recipients: false, key, tenant, accepted }
    }

    /// Names the caller's API key, if it has one.
    #[must_use]
    pub fn with_key(self, key: Option<String>) -> Self {
        Self { key: key.map(FromKey), ..self }
    }

    /// Names the caller's tenant, if it has one. Its state, quotas and options then apply.
    #[must_use]
    pub fn of_tenant(self, tenant: Option<&str>) -> Self {
        Self { tenant: tenant.map(str::to_owned), ..self }
    }

    /// States whether the caller sees recipients even with the role `monitor`.
    #[must_use]
    pub fn seeing_recipients(self, sees_recipients: bool) -> Self {
        Self { sees_recipients, ..self }
    }

    /// Changes the role, for a call whose reply the caller does not get to see.
    #[must_use]
    pub fn in_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// Lets a caller that stops waiting learn whether its call goes on.
    #[must_use]
    pub fn noting(self, accepted: Accepted) -> Self {
        Self { accepted: Some(accepted), ..self }
    }

    /// Takes a tenant through the gate before the body of a request for `route` is parsed. The
    /// route has a quota and turns of its own, and the result holds the turn.
    ///
    /// # Errors
    ///
    /// Fails as a call with this cost would.
    pub async fn admit(&self, route: &str, cost: Option<Cost>) -> Result<Extensions, Status> {
        let mut request = Extensions::new();
        if let (Some(tenant), Some(ports)) = (&self.tenant, self.services.tenants.ports()) {
            request.insert(FromTenant(tenant.clone()));
            gate::enter(ports, route, cost, &mut request).await?;
        }
        Ok(request)
    }

    /// Makes a call.
    ///
    /// # Errors
    ///
    /// Fails if the caller's role is too low, or with the status of the service.
    pub async fn call<Q, R>(&self, call: Call<Q, R>, message: Q) -> Result<R, Status> {
        let (needed, role) = (call.role, self.role);
        if role < needed {
            let text = format!("this needs the role {needed}, and you have the role {role}");
            return Err(Status::permission_denied(text));
        }
        let mut request = Request::new(message);
        request.extensions_mut().insert(Peer::Operator { name: self.name.clone(), role });
        if let Some(key) = &self.key {
            request.extensions_mut().insert(key.clone());
        }
        if let Some(tenant) = &self.tenant {
            request.extensions_mut().insert(FromTenant(tenant.clone()));
        }
        if self.sees_recipients {
            request.extensions_mut().insert(SeesRecipients);
        }
        if let Some(accepted) = &self.accepted {
            request.extensions_mut().insert(accepted.clone());
        }
        (call.start)(&self.services, request).await.map(Response::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::{NameRequest, TenantReply};
    use parking_lot::Mutex;
    use tonic::Code;

    use super::*;
    use crate::calls::{self, Pending, Tenants};

    /// Records the callers of `suspend`.
    #[derive(Default)]
    struct Callers(Mutex<Vec<Peer>>);

    impl calls::addresses::Methods for Callers {}
    impl calls::admin::Methods for Callers {}
    impl calls::backups::Methods for Callers {}
    impl calls::warm_ups::Methods for Callers {}
    impl calls::controllers::Methods for Callers {}
    impl calls::credentials::Methods for Callers {}
    impl calls::deferrals::Methods for Callers {}
    impl calls::events::Methods for Callers {}
    impl calls::jobs::Methods for Callers {}
    impl calls::lookups::Methods for Callers {}
    impl calls::machines::Methods for Callers {}
    impl calls::erasures::Methods for Callers {}
    impl calls::queue_states::Methods for Callers {}
    impl calls::senders::Methods for Callers {}
    impl calls::signing_keys::Methods for Callers {}
    impl calls::suppression_entries::Methods for Callers {}
    impl calls::suppressions::Methods for Callers {}
    impl calls::notifications::Methods for Callers {}
    impl calls::webhooks::Methods for Callers {}
    impl calls::tenants::Methods for Callers {
        fn suspend(&self, request: Request<NameRequest>) -> Pending<'_, TenantReply> {
            self.0.lock().extend(request.extensions().get::<Peer>().cloned());
            Box::pin(std::future::ready(Ok(TenantReply::default().into())))
        }
    }

    #[tokio::test]
    async fn only_a_caller_with_the_role_reaches_the_service() {
        let callers = Arc::new(Callers::default());
        let services = Arc::new(Services {
            admin: callers.clone(),
            machines: callers.clone(),
            addresses: callers.clone(),
            controllers: callers.clone(),
            deferrals: callers.clone(),
            erasures: callers.clone(),
            events: callers.clone(),
            jobs: callers.clone(),
            queue_states: callers.clone(),
            lookups: callers.clone(),
            senders: callers.clone(),
            tenants: callers.clone(),
            credentials: callers.clone(),
            signing_keys: callers.clone(),
            suppression_entries: callers.clone(),
            suppressions: callers.clone(),
            webhooks: callers.clone(),
            notifications: callers.clone(),
            warm_ups: callers.clone(),
            backups: callers.clone(),
        });
        let suspend = async |role| {
            let client = Client::new(Arc::clone(&services), "anna".to_owned(), role);
            client.call(Tenants::suspend, NameRequest::default()).await
        };
        let refusal = suspend(Role::Monitor).await.unwrap_err();
        let text = "this needs the role operator, and you have the role monitor";
        assert_eq!((refusal.code(), refusal.message()), (Code::PermissionDenied, text));
        suspend(Role::Operator).await.unwrap();
        suspend(Role::Admin).await.unwrap();
        let anna = |role| Peer::Operator { name: "anna".to_owned(), role };
        assert_eq!(*callers.0.lock(), [Role::Operator, Role::Admin].map(anna));
    }
}
