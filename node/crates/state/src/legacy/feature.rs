//! What each format has added.
//!
//! A state machine applies an old entry as the replicas that ran its release did, so it checks a
//! feature against the entry's format or the cluster level of that time.

use convoy_proto::erasure::Subject;
use convoy_proto::storage::command::Kind;

/// Something that entries and states have only from a certain format on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The certificate from ACME.
    Acme,
    /// The log of operators' commands and automatic actions.
    ActionLog,
    /// The address of a message's `bcc` copy in the history.
    ArchiveCopies,
    /// The controllers of adaptive shaping.
    AdaptiveShaping,
    /// The trips of circuit breakers, and the ends of pauses that they take into account.
    CircuitBreakers,
    /// The count of possible duplicate deliveries, and their flag in accounting rows.
    Duplicates,
    /// Erasing a person, and the hashed addresses in suppression lists.
    Erasure,
    /// Erasing a list of addresses, the free text of their events, and only a tenant's recipients.
    ErasureByOwnership,
    /// The assignments of floating addresses to nodes.
    FloatingAddresses,
    /// The message history.
    History,
    /// Holds on nodes, addresses, servers, routes, senders and jobs, and unconfirmed suppressions.
    Holds,
    /// The tenants' shares of the history, by which the largest loses its events first.
    HistoryShares,
    /// The idempotency keys of submissions.
    IdempotencyKeys,
    /// Attempts without an accounting row in the table of outcomes, and the outcome `postponed`.
    InconclusiveAttempts,
    /// The form of a job id in its lane, by which similar job ids share their turns.
    JobForms,
    /// The priorities of messages, and the lanes of a queue.
    Lanes,
    /// A shared configuration of more than 2 MiB or 1,000 files, which is stored in parts.
    LargeConfigurations,
    /// The options of tenants and users, and the scopes `read` and `webhooks` of API keys.
    ObjectOptions,
    /// Message events: their details in the history, the annotations of messages, and the ids of
    /// messages in recipient tokens.
    MessageEvents,
    /// Silences, the record of sent notifications, and the `pause` events of webhooks.
    Notifications,
    /// Tenants, users, API keys and DKIM keys.
    Objects,
    /// The same limit for all of a tenant's blocks in the table of outcomes, and for all others.
    OutcomeLimits,
    /// The table of outcomes, which replaces the counters of the statistics and the reports.
    OutcomeTable,
    /// Pause rules that have a note.
    PauseNotes,
    /// The diversions of pools around blocked members.
    PoolRouting,
    /// The origin of a version of the shared configuration.
    PushOrigins,
    /// An operator's pause of exactly one job.
    ExactJobPauses,
    /// The reason of a recipient's last outcome as a type, and the count of its limited deferrals.
    Reasons,
    /// The secrets for the tokens in unsubscribe links and `X-Convoy-Ref`.
    RecipientTokens,
    /// The waves of refusals, and the calls with which nodes recognise them.
    RefusalWaves,
    /// Restoring a backup.
    Restore,
    /// The return-path domains of tenants. Older versions would neither apply them nor accept the
    /// reports.
    ReturnPaths,
    /// The controllers of adaptive shaping for sender domains, recipient domains and the messages
    /// of a connection.
    ScopedShaping,
    /// The pauses that tenants set themselves, the scope `control`, and the selection of mail by an
    /// exact job id or a transmission id.
    SelfService,
    /// The pauses of users, the revocation of configured users, and the list of senders.
    Senders,
    /// Bodies that are built from a shared base.
    SharedBodies,
    /// The submitted sender of a message in the history, and the redaction there of a report's VERP
    /// address that ends in a count.
    SubmittedSenders,
    /// Suppression lists, and learning their entries from bounces and complaints.
    Suppression,
    /// Whole domains in suppression lists, and the selection of entries by domain, provider and
    /// reply. Older versions would ignore those conditions, and remove too much.
    SuppressionDomains,
    /// The imports of suppression entries, covered entries, and removal by a filter.
    SuppressionUndo,
    /// Entries of the action logs that displace only those of their own tenant.
    TenantActions,
    /// What tells a tenant's statistics, rates and circuit breakers from those of a deleted tenant
    /// of the same name.
    TenantGenerations,
    /// Operators' pauses of one tenant's jobs.
    TenantJobPauses,
    /// Priorities that order only the mail of their own tenant.
    TenantPriorities,
    /// A controller of adaptive shaping for each tenant that uses a sender domain.
    TenantShaping,
    /// Zones and the replication factor.
    Topology,
    /// Setting the day of a warm-up.
    WarmUpDays,
    /// Holding a warm-up quota after a day of throttling.
    WarmUpHolds,
    /// Webhooks as objects, and their progress.
    Webhooks,
}

impl Feature {
    /// The first format that has this feature, and so the cluster level that it needs. Replicas of
    /// different versions must agree on this value, so it never changes .
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::Acme
            | Self::ActionLog
            | Self::AdaptiveShaping
            | Self::CircuitBreakers
            | Self::Duplicates
            | Self::History
            | Self::IdempotencyKeys
            | Self::Lanes
            | Self::Objects
            | Self::PauseNotes
            | Self::PoolRouting
            | Self::RecipientTokens
            | Self::Restore
            | Self::SharedBodies
            | Self::Suppression
            | Self::Topology => 2,
            Self::FloatingAddresses
            | Self::MessageEvents
            | Self::ObjectOptions
            | Self::ScopedShaping
            | Self::Senders
            | Self::SuppressionUndo
            | Self::TenantJobPauses
            | Self::TenantPriorities
            | Self::WarmUpHolds
            | Self::Webhooks => 3,
            Self::ArchiveCopies
            | Self::Erasure
            | Self::HistoryShares
            | Self::JobForms
            | Self::ReturnPaths
            | Self::SelfService
            | Self::SubmittedSenders
            | Self::TenantGenerations
            | Self::TenantShaping
            | Self::WarmUpDays => 4,
            Self::Notifications
            | Self::OutcomeTable
            | Self::ErasureByOwnership
            | Self::RefusalWaves
            | Self::SuppressionDomains
            | Self::TenantActions => 5,
            Self::Holds
            | Self::InconclusiveAttempts
            | Self::LargeConfigurations
            | Self::OutcomeLimits
            | Self::Reasons => 6,
            Self::PushOrigins | Self::ExactJobPauses => 7,
        }
    }

    /// The feature that an erasure of this subject needs.
    #[must_use]
    pub fn of_erasure(subject: Option<&Subject>) -> Self {
        let is_list = subject.is_some_and(|it| !it.addresses.is_empty());
        if is_list { Self::ErasureByOwnership } else { Self::Erasure }
    }

    /// Whether this feature exists at `level`, which is the cluster level or the format of an entry
    /// or state: `Feature::Acme.is_enabled_at(cluster.level)`.
    #[must_use]
    pub const fn is_enabled_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

/// The cluster level from which the meta group can be given `command`, because an older version
/// would stop at it. `None` if the command is only for partitions.
#[must_use]
pub(crate) fn level_of_meta_command(command: &Kind) -> Option<u32> {
    let feature = match command {
        Kind::AddTenantAction(_) => Feature::TenantActions,
        Kind::AssignAddresses(_) => Feature::FloatingAddresses,
        Kind::ChangeOptions(change) if change.options.iter().any(|row| row.has_return_path()) => {
            Feature::ReturnPaths
        }
        Kind::ChangeOptions(_) | Kind::SuppressAsTenant(_) => Feature::ObjectOptions,
        Kind::ChangeNotifications(_) => Feature::Notifications,
        Kind::ChangeWebhooks(_) => Feature::Webhooks,
        Kind::ConfigureInParts(_) => Feature::LargeConfigurations,
        Kind::EditSuppressions(_) => Feature::SuppressionUndo,
        Kind::Erase(command) => Feature::of_erasure(command.subject.as_ref()),
        Kind::HoldWarmUp(_) => Feature::WarmUpHolds,
        Kind::PutWave(_) => Feature::RefusalWaves,
        Kind::SetWarmUpDay(_) => Feature::WarmUpDays,
        Kind::ShapeScoped(batch) => {
            let mut controllers = batch.updates.iter().filter_map(|it| it.scoped.as_ref());
            let has_tenant = controllers.any(|it| !it.tenant.is_empty());
            if has_tenant { Feature::TenantShaping } else { Feature::ScopedShaping }
        }
        // Every version has these two. Their proposers check the features of their contents.
        Kind::Cluster(_) | Kind::SwitchChange(_) => return Some(0),
        Kind::Chunk(_)
        | Kind::Expire(_)
        | Kind::MarkUnknown(_)
        | Kind::Operation(_)
        | Kind::OutboxAck(_)
        | Kind::Records(_)
        | Kind::Report(_)
        | Kind::ReserveKey(_)
        | Kind::Submit(_)
        | Kind::Unshare(_) => return None,
    };
    Some(feature.level())
}
