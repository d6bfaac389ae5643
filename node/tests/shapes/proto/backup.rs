//! The released items of `convoy_proto::backup`.

use convoy_proto::backup::*;

use crate::shapes::prelude::*;

structs! {
    Backup {
        made_at: u64, made_by_version: String, cluster_id: String,
        configurations: Vec<proto::storage::Configuration>, paused_queues: Vec<String>,
        paused_jobs: Vec<String>, restraints: Vec<proto::storage::Restraint>,
        warm_ups: Vec<proto::storage::WarmUp>, sts_policies: Vec<proto::storage::StsPolicy>,
        broken_tls: Vec<proto::storage::BrokenHost>, tls_days: Vec<proto::storage::TlsDay>,
        operators: Vec<proto::storage::OperatorPass>, replication_factor: u64,
        objects: Vec<proto::objects::StoredObject>, recipient_secrets: Vec<Bytes>,
        suppression_lists: Vec<String>, pause_notes: Vec<proto::objects::Pause>,
    }
    Count { key: String, name: String, items: u64 }
    RestoreReply {
        made_at: u64, restored: Vec<Count>, not_restored: Vec<Count>,
        configuration: Option<proto::admin::ConfigPushReply>, operators_to_renew: Vec<String>,
        replication_factor_refused: String, credentials_enabled: Vec<String>,
        dkim_key_warnings: Vec<String>,
    }
    RestoreRequest { file: Bytes, skip_unreachable: bool, before_lists: bool }
    SaveReply { file: Bytes, saved: Vec<Count>, suppression_lists: Vec<String> }
    SaveRequest { appends_lists: bool }
}

open_structs! {
    backups_client::BackupsClient<Channel> {}
    backups_server::BackupsServer<()> {}
}

constants! {
    backups_server::SERVICE_NAME: &str;
}

service! {
    backups_server::Backups {
        save(SaveRequest) -> SaveReply;
        restore(RestoreRequest) -> RestoreReply;
    }
}
