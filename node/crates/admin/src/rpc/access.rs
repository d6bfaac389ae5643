//! Role-based access control for admin calls on the cluster listener. A client that can open the
//! node's Unix socket may make any call.

use convoy_base::id::Role;
use convoy_proto::objects::{ApiKey, Scope};

/// The minimum role for each call of the admin service.
const REQUIRED_ROLES: &[(&str, Role)] = &[
    ("Version", Role::Monitor),
    ("Status", Role::Monitor),
    ("Overview", Role::Monitor),
    ("Traffic", Role::Monitor),
    ("Queues", Role::Monitor),
    ("Domains", Role::Monitor),
    ("Vmtas", Role::Monitor),
    ("Jobs", Role::Monitor),
    ("Pauses", Role::Monitor),
    ("Rates", Role::Monitor),
    ("Limits", Role::Monitor),
    ("WarmUps", Role::Monitor),
    ("Shaping", Role::Monitor),
    ("Settings", Role::Monitor),
    ("Message", Role::Monitor),
    ("Resolve", Role::Monitor),
    // Only for the running configuration. Checking a file needs the admin role:
    // `caller::may_read_files`.
    ("ConfigCheck", Role::Monitor),
    ("AcctStatus", Role::Monitor),
    // Passwords are shown only to the admin role: `caller::may_see_secrets`.
    ("ConfigHistory", Role::Monitor),
    ("ConfigShow", Role::Monitor),
    ("ConfigDiff", Role::Monitor),
    ("ClusterStatus", Role::Monitor),
    ("CertShow", Role::Monitor),
    ("Tls", Role::Monitor),
    ("BrokenTls", Role::Monitor),
    ("StsPolicies", Role::Monitor),
    ("TlsReports", Role::Monitor),
    ("TlsReportPreview", Role::Monitor),
    ("DisabledSources", Role::Monitor),
    ("DkimKeys", Role::Monitor),
    ("Spf", Role::Monitor),
    ("CheckSources", Role::Monitor),
    ("Doctor", Role::Monitor),
    // `List` can also hold, release and schedule the recipients that it matches.
    ("List", Role::Operator),
    ("Delete", Role::Operator),
    ("DeleteWithDsn", Role::Operator),
    // Filters and suppression changes reveal addresses.
    ("Actions", Role::Operator),
    ("Pause", Role::Operator),
    ("PauseQueue", Role::Operator),
    ("ResumeQueue", Role::Operator),
    ("PauseJob", Role::Operator),
    ("ResumeJob", Role::Operator),
    ("PauseTenant", Role::Operator),
    ("ResumeTenant", Role::Operator),
    ("SetQueueMode", Role::Operator),
    ("FixShaping", Role::Operator),
    ("ResetShaping", Role::Operator),
    ("DisableSource", Role::Operator),
    ("EnableSource", Role::Operator),
    ("SetDiversion", Role::Operator),
    ("Schedule", Role::Operator),
    // A trace reveals addresses and message content, and can make recipients due.
    ("Trace", Role::Operator),
    ("MessageContent", Role::Operator),
    ("Events", Role::Operator),
    ("History", Role::Operator),
    // The reply has no usable signature or token, but the call uses private keys and CPU time.
    ("Preflight", Role::Operator),
    // The message is signed, but its text is fixed.
    ("SendTest", Role::Operator),
    ("ClearDnsCache", Role::Operator),
    ("ForgetBrokenTls", Role::Operator),
    ("ResetCounters", Role::Operator),
    ("Reload", Role::Operator),
    ("CertReload", Role::Operator),
    ("RotateAcct", Role::Operator),
    ("RotateLog", Role::Operator),
    // An audit reads the entire store.
    ("Audit", Role::Operator),
    ("StsRefresh", Role::Operator),
    ("StsForget", Role::Operator),
    ("Drain", Role::Admin),
    ("ConfigPush", Role::Admin),
    ("ConfigRollback", Role::Admin),
    ("SetStanding", Role::Admin),
    ("TransferGroup", Role::Admin),
    ("Balance", Role::Admin),
    ("SetReplicationFactor", Role::Admin),
    ("ClusterUpgrade", Role::Admin),
    ("ClusterAuthority", Role::Admin),
    ("ClusterInit", Role::Admin),
    ("ClusterToken", Role::Admin),
    ("ClusterOperator", Role::Admin),
    ("OperatorList", Role::Admin),
    ("OperatorRevoke", Role::Admin),
];

/// The minimum role for a call of the admin service. `None` for an unknown call and for calls that
/// only nodes may make.
#[must_use]
pub fn role_for(call: &str) -> Option<Role> {
    REQUIRED_ROLES.iter().find(|(name, _)| *name == call).map(|(_, role)| *role)
}

/// The minimum role for a call of a service of the package `convoy.objects.v1`, such as `Create` of
/// `Tenants`. `None` for an unknown service.
#[must_use]
pub fn role_for_objects(service: &str, call: &str) -> Option<Role> {
    let reads = call.starts_with("Get") || call.starts_with("List");
    match (service, call) {
        // Suppression lists reveal addresses, so reading them needs the same role as `List`.
        ("Suppressions", _) | ("Tenants", "Suspend" | "Resume") | ("SigningKeys", "Verify") => {
            Some(Role::Operator)
        }
        ("Tenants" | "Credentials" | "SigningKeys", _) => {
            Some(if reads { Role::Monitor } else { Role::Admin })
        }
        _ => None,
    }
}

/// The minimum role for a call of `Admin` or of a service of the package `convoy.objects.v1`.
#[must_use]
pub fn role_for_call(service: &str, call: &str) -> Option<Role> {
    if service == "Admin" { role_for(call) } else { role_for_objects(service, call) }
}

/// The highest role among the scopes of an API key. Roles cover all tenants, so a tenant's key has
/// none, whatever its scopes are.
#[must_use]
pub fn role_of_key(key: &ApiKey) -> Option<Role> {
    let role_of = |scope| match scope {
        Scope::Monitor => Some(Role::Monitor),
        Scope::Operator => Some(Role::Operator),
        Scope::Admin => Some(Role::Admin),
        Scope::Unspecified | Scope::Send | Scope::Suppress => None,
    };
    key.scopes().filter_map(role_of).max().filter(|_| key.tenant.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls that only nodes may make.
    const BETWEEN_NODES: &[&str] = &[
        "ConfigVerify",
        "ConfigAwait",
        "ObjectsAwait",
        "OldestMail",
        "PauseAwait",
        "QueuedReplies",
        "RecipientIndex",
        "SealingKeyIds",
        "WatchMessage",
    ];

    #[test]
    fn every_rpc_has_exactly_one_table_entry() {
        let protocol = include_str!("../../../../../proto/convoy/admin.proto");
        let service =
            protocol.split("service Admin {").nth(1).unwrap().split("\n}").next().unwrap();
        let calls = service.lines().filter_map(|line| line.trim().strip_prefix("rpc "));
        let mut calls: Vec<_> = calls.filter_map(|call| call.split('(').next()).collect();
        let roles = REQUIRED_ROLES.iter().map(|(call, _)| *call);
        let mut rows: Vec<_> = roles.chain(BETWEEN_NODES.iter().copied()).collect();
        calls.sort_unstable();
        rows.sort_unstable();
        assert!(calls.len() > 25, "the calls were not found");
        assert_eq!(rows, calls);
        assert_eq!(role_for("Nothing"), None);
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
            assert_eq!(role_for_objects(service, call), role, "{service}/{call}");
        }
    }

    #[test]
    fn roles_are_ordered_by_privilege() {
        assert!(Role::Monitor < Role::Operator && Role::Operator < Role::Admin);
    }
}
