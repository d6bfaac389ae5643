//! The released items of `convoy_proto::objects`.

use convoy_proto::objects::*;

use crate::shapes::prelude::*;

structs! {
    Action {
        log: i32, number: u64, at: u64, node: u64, author: String, command: String, result: String,
    }
    AddSuppressionsReply { changed: u64, unchanged: u64, skipped: Vec<SkippedEntry> }
    AddSuppressionsRequest { entries: Vec<Suppression> }
    ApiKey {
        name: String, revision: Option<Revision>, tenant: String, scopes: Vec<i32>, revoked: bool,
        expires_at: Option<u64>, prefix: String,
    }
    ApiKeyPage { keys: Vec<ApiKey>, next_page_token: String }
    ApiKeyReply { key: Option<ApiKey>, changed: bool, token: String }
    BreakerSignal { harm: i32, sent_at: Option<u64>, job_hash: u64, copy_id: u64 }
    BreakerTrip {
        rule: String, tenant: String, job: String, pauses: bool, evidence: String,
        evidence_from: u64, window_ms: u64, node: u64, at: u64, number: u64, is_announced: bool,
    }
    CheckSuppressionReply { entries: Vec<Suppression> }
    CheckSuppressionRequest { tenant: String, address: String }
    CreateApiKeyRequest { name: String, tenant: String, scopes: Vec<i32>, expires_at: Option<u64> }
    CreateDkimKeyRequest {
        tenant: String, domain: String, selector: String, algorithm: String, bits: u32,
    }
    CreateUserRequest {
        name: String, tenant: String, source: String, password: Option<String>,
        password_hash: Option<String>,
    }
    DeleteReply {}
    DeleteTenantRequest { name: String, expected_version: Option<u64>, with_credentials: bool }
    Diversion {
        pool: String, provider: String, state: i32, blocked: Vec<String>, substitute: String,
        since: u64, evidence: String, version: u64,
    }
    DiversionChange { diversion: Option<Diversion>, action: Option<Action> }
    DiversionChanges { changes: Vec<DiversionChange> }
    DkimKey {
        name: String, revision: Option<Revision>, tenant: String, domain: String, selector: String,
        algorithm: String, bits: u32, dns_record: String, state: i32, verified_at: Option<u64>,
        sealed_with: String, replaces: String,
    }
    DkimKeyPage { keys: Vec<DkimKey>, next_page_token: String }
    DkimKeyReply { key: Option<DkimKey>, changed: bool, dns_problem: String }
    GetRequest { name: String }
    ImportDkimKeyRequest {
        tenant: String, domain: String, selector: String, private_key: Bytes, password: String,
    }
    LearnedFrom { partition: u32, rows: Vec<RowPosition> }
    ListRequest { tenant: Option<String>, page_token: String, page_size: u32, start_after: String }
    ListSuppressionsRequest {
        tenant: String, page_token: String, start_after: String, page_size: u32,
    }
    NameRequest { name: String, expected_version: Option<u64> }
    ObjectChange { edits: Vec<object_change::Edit> }
    Pause { target: i32, name: String, note: Option<PauseNote>, tenant: Option<String> }
    PauseNote { author: String, reason: String, since: u64, until: u64 }
    Rate { count: u64, period_seconds: u64 }
    RemoveSuppressionsReply { removed: u64 }
    RemoveSuppressionsRequest { tenant: String, addresses: Vec<String> }
    Resumption { job: String, tenant: Option<String>, at: u64, index: u64 }
    Revision { version: u64, created_at: u64, updated_at: u64 }
    RowPosition { index: u64, n: u32 }
    SkippedEntry { position: u32, reason: String }
    StoredBreakers { trips: Vec<BreakerTrip>, resumptions: Vec<Resumption> }
    StoredObject { secret: Bytes, object: Option<stored_object::Object> }
    Suppression {
        tenant: String, address: String, reason: String, source: String, created_at: u64,
        expires_at: Option<u64>, allows_transactional: bool,
    }
    SuppressionChange {
        add: Vec<Suppression>, remove: Vec<SuppressionKey>, keep_stronger: bool,
        learned_from: Option<LearnedFrom>,
    }
    SuppressionKey { tenant: String, address: String }
    SuppressionPage { entries: Vec<Suppression>, next_page_token: String }
    SuppressionRow { entries: Vec<Suppression> }
    Tenant {
        name: String, revision: Option<Revision>, suspended: bool, sender_domains: Vec<String>,
        vmtas: Vec<String>, max_message_rates: Vec<Rate>, max_recipient_rates: Vec<Rate>,
        max_queued_recipients: Option<u64>, max_queued_bytes: Option<u64>, weight: u32,
        suppress_hard_bounces: Option<bool>, suppress_complaints: Option<bool>,
        one_click_unsubscribe: Option<bool>, paused: bool, pause_note: Option<PauseNote>,
        suspension_note: Option<PauseNote>, content_filters: Vec<String>,
    }
    TenantPage { tenants: Vec<Tenant>, next_page_token: String }
    TenantReply {
        tenant: Option<Tenant>, changed: bool, usage: Option<TenantUsage>, usage_problem: String,
    }
    TenantUsage { queued_recipients: u64, queued_bytes: u64 }
    UpdateTenantRequest { tenant: Option<Tenant>, expected_version: Option<u64> }
    UpdateUserRequest {
        name: String, expected_version: Option<u64>, source: Option<String>,
        password: Option<String>, password_hash: Option<String>, generate_password: bool,
    }
    User { name: String, revision: Option<Revision>, tenant: String, source: String, revoked: bool }
    UserPage { users: Vec<User>, next_page_token: String }
    UserReply { user: Option<User>, changed: bool, password: String }
    object_change::Delete { kind: i32, name: String }
    object_change::Edit {
        expected_version: Option<u64>, action: Option<object_change::edit::Action>,
    }
}

open_structs! {
    credentials_client::CredentialsClient<Channel> {}
    credentials_server::CredentialsServer<()> {}
    signing_keys_client::SigningKeysClient<Channel> {}
    signing_keys_server::SigningKeysServer<()> {}
    suppressions_client::SuppressionsClient<Channel> {}
    suppressions_server::SuppressionsServer<()> {}
    tenants_client::TenantsClient<Channel> {}
    tenants_server::TenantsServer<()> {}
}

enums! {
    ActionLog { General, Suppressions, Automatic }
    DiversionState { Unspecified, Waiting, Active, Stopped, Disabled, Ended }
    DkimKeyState { Unspecified, Pending, Active, Retired }
    ObjectKind { Unspecified, Tenant, User, ApiKey, DkimKey }
    PauseTarget { Unspecified, Queue, Job, Tenant, SuspendedTenant }
    Scope { Unspecified, Send, Suppress, Monitor, Operator, Admin }
    breaker_signal::Harm { None, HardBounce, Block, Complaint }
    object_change::edit::Action { Put(StoredObject), Delete(object_change::Delete) }
    stored_object::Object { Tenant(Tenant), User(User), ApiKey(ApiKey), DkimKey(DkimKey) }
}

constants! {
    credentials_server::SERVICE_NAME: &str;
    signing_keys_server::SERVICE_NAME: &str;
    suppressions_server::SERVICE_NAME: &str;
    tenants_server::SERVICE_NAME: &str;
}

service! {
    credentials_server::Credentials {
        create_user(CreateUserRequest) -> UserReply;
        update_user(UpdateUserRequest) -> UserReply;
        get_user(GetRequest) -> UserReply;
        list_users(ListRequest) -> UserPage;
        revoke_user(NameRequest) -> UserReply;
        delete_user(NameRequest) -> DeleteReply;
        create_api_key(CreateApiKeyRequest) -> ApiKeyReply;
        get_api_key(GetRequest) -> ApiKeyReply;
        list_api_keys(ListRequest) -> ApiKeyPage;
        revoke_api_key(NameRequest) -> ApiKeyReply;
        delete_api_key(NameRequest) -> DeleteReply;
    }
}

service! {
    signing_keys_server::SigningKeys {
        create(CreateDkimKeyRequest) -> DkimKeyReply;
        import(ImportDkimKeyRequest) -> DkimKeyReply;
        rotate(CreateDkimKeyRequest) -> DkimKeyReply;
        verify(NameRequest) -> DkimKeyReply;
        get(GetRequest) -> DkimKeyReply;
        list(ListRequest) -> DkimKeyPage;
        delete(NameRequest) -> DeleteReply;
    }
}

service! {
    suppressions_server::Suppressions {
        add(AddSuppressionsRequest) -> AddSuppressionsReply;
        import(AddSuppressionsRequest) -> AddSuppressionsReply;
        remove(RemoveSuppressionsRequest) -> RemoveSuppressionsReply;
        check(CheckSuppressionRequest) -> CheckSuppressionReply;
        list(ListSuppressionsRequest) -> SuppressionPage;
    }
}

service! {
    tenants_server::Tenants {
        create(Tenant) -> TenantReply;
        update(UpdateTenantRequest) -> TenantReply;
        get(GetRequest) -> TenantReply;
        list(ListRequest) -> TenantPage;
        suspend(NameRequest) -> TenantReply;
        resume(NameRequest) -> TenantReply;
        delete(DeleteTenantRequest) -> DeleteReply;
    }
}
