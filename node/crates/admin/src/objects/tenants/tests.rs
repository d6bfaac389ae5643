//! Tests of the tenant service's replies.

use convoy_config::Config;
use convoy_proto::objects::tenants_server::Tenants as _;
use tonic::Code;

use super::*;
use crate::Service;
use crate::testing::{Runtime, Store, ports};

/// A service with the tenant acme.
fn start(store: Store) -> Service {
    let runtime = Arc::new(Runtime::new(Config::from_text("").unwrap()));
    let ports = Ports { queue: Arc::new(store), ..ports(runtime) };
    commit::directory(&ports).insert(Tenant { name: "acme".into(), ..Tenant::default() }, "");
    Service::new(Arc::new(ports))
}

#[tokio::test]
async fn the_refusal_to_delete_a_tenant_names_no_command_line_option() {
    let service = start(Store::default());
    let user = User { name: "ann".into(), tenant: "acme".into(), ..User::default() };
    commit::directory(&service.ports).insert(user, "");
    let request = proto::DeleteTenantRequest { name: "acme".into(), ..Default::default() };
    let status = service.delete(Request::new(request)).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("ann") && !status.message().contains("--"), "{status}");
}

#[tokio::test]
async fn a_tenant_has_its_usage_or_the_reason_why_that_is_unknown() {
    for problem in [None, Some("p1 has no leader")] {
        let service = start(Store { usage_problem: problem.map(Into::into), ..Store::default() });
        let request = Request::new(proto::GetRequest { name: "acme".into() });
        let reply = service.get(request).await.unwrap().into_inner();
        assert_eq!(reply.usage.is_some(), problem.is_none());
        assert_eq!(reply.usage_problem, problem.unwrap_or_default());
    }
}

#[tokio::test]
async fn only_the_start_of_an_unknown_name_is_quoted() {
    let request = Request::new(proto::GetRequest { name: "é".repeat(100_000) });
    let status = start(Store::default()).get(request).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(status.message(), format!("there is no tenant \"{}\"", "é".repeat(128)));
}
