//! Role-based access control for admin calls on the cluster listener. A client that can open the
//! node's Unix socket may make any call.

use convoy_base::id::Role;
use convoy_proto::objects::{ApiKey, Scope};

use crate::calls::{ENTRIES, Entry};

/// The minimum role for a call, such as `Create` of `convoy.objects.v1.Tenants`. `None` for an
/// unknown call and for calls that only nodes may make.
#[must_use]
pub fn role_for_call(service: &str, call: &str) -> Option<Role> {
    ENTRIES.iter().find(|entry| declares(entry, service, call))?.2
}

/// Whether the entry is that of `call`, which is a gRPC name in camel case.
fn declares((known, method, _): &Entry, service: &str, call: &str) -> bool {
    let camel_case = method.split('_').flat_map(|word| {
        let mut letters = word.chars();
        letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters)
    });
    *known == service && camel_case.eq(call.chars())
}

/// The highest role among the scopes of an API key. Roles cover all tenants, so a tenant's key has
/// none, whatever its scopes are.
#[must_use]
pub fn role_of_key(key: &ApiKey) -> Option<Role> {
    let role_of = |scope| match scope {
        Scope::Monitor => Some(Role::Monitor),
        Scope::Operator => Some(Role::Operator),
        Scope::Admin => Some(Role::Admin),
        _ => None,
    };
    key.scopes().filter_map(role_of).max().filter(|_| key.tenant.is_empty())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// The services that are not for administration. The cluster listener has its own rules for
    /// them.
    const OTHER_SERVICES: &[&str] = &[
        "convoy.accounting.v1.AccountingCollector",
        "convoy.accounting.v1.AccountingFiles",
        "convoy.accounting.v1.InconclusiveAttempts",
        "convoy.egress.v1.Egress",
        "convoy.floating.v1.Floating",
        "convoy.indoubt.v1.InDoubt",
        "convoy.join.v1.Join",
        "convoy.limits.v1.Limits",
        "convoy.machine.v1.Probe",
        "convoy.peer.v1.Peer",
        "convoy.repeats.v1.Repeats",
        "convoy.shaping.v1.Shaping",
        "convoy.submission.v1.Submission",
        "convoy.waves.v1.Deliveries",
        "convoy.waves.v1.Refusals",
    ];

    /// The parts of `google.protobuf.FileDescriptorSet` that name services and methods.
    #[derive(Message)]
    struct DescriptorSet {
        #[prost(message, repeated, tag = "1")]
        files: Vec<File>,
    }

    #[derive(Message)]
    struct File {
        #[prost(string, tag = "2")]
        package: String,
        #[prost(message, repeated, tag = "6")]
        services: Vec<Service>,
    }

    #[derive(Message)]
    struct Service {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(message, repeated, tag = "2")]
        methods: Vec<Method>,
    }

    #[derive(Message)]
    struct Method {
        #[prost(string, tag = "1")]
        name: String,
    }

    #[test]
    fn every_rpc_has_exactly_one_table_entry() {
        let mut calls = Vec::new();
        for file in DescriptorSet::decode(convoy_proto::DESCRIPTORS).unwrap().files {
            for service in file.services {
                let name = format!("{}.{}", file.package, service.name);
                calls.extend(service.methods.into_iter().map(|call| (name.clone(), call.name)));
            }
        }
        calls.retain(|(service, _)| !OTHER_SERVICES.contains(&service.as_str()));
        for (service, call) in &calls {
            let count = ENTRIES.iter().filter(|entry| declares(entry, service, call)).count();
            assert_eq!(count, 1, "{service}/{call}");
        }
        assert_eq!(ENTRIES.len(), calls.len());
    }

    #[test]
    fn only_the_exact_name_of_a_call_has_a_role() {
        assert_eq!(role_for_call("convoy.admin.v1.Admin", "PauseQueue"), Some(Role::Operator));
        for call in ["Nothing", "", "pause_queue", "Pausequeue", "PauseQueues", "ConfigVerify"] {
            assert_eq!(role_for_call("convoy.admin.v1.Admin", call), None, "{call}");
        }
    }

    #[test]
    fn only_the_admin_role_changes_credentials_and_limits() {
        for (service, call, role) in [
            ("Tenants", "List", Some(Role::Monitor)),
            ("Tenants", "Suspend", Some(Role::Operator)),
            ("Tenants", "Update", Some(Role::Admin)),
            ("Credentials", "GetApiKey", Some(Role::Monitor)),
            ("Credentials", "CreateApiKey", Some(Role::Admin)),
            ("SigningKeys", "Import", Some(Role::Admin)),
            ("Suppressions", "List", Some(Role::Operator)),
            ("Other", "List", None),
        ] {
            let service = format!("convoy.objects.v1.{service}");
            assert_eq!(role_for_call(&service, call), role, "{service}/{call}");
        }
    }

    #[test]
    fn roles_are_ordered_by_privilege() {
        assert!(Role::Monitor < Role::Operator && Role::Operator < Role::Admin);
    }
}
