//! The kinds of findings about health. Code decides by a finding's kind, area or level, and only
//! shows its text.

use crate::admin::{ClusterStatusReply, HealthFinding, HealthLevel};
use crate::format::time;
use crate::text_codec::NEXT_STEP;

macro_rules! kinds {
    ($($area:ident { $($level:ident: $($kind:ident),+;)+ })+) => {
        /// The part of the cluster, or of a machine, that a finding is about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Area { $($area),+ }

        /// What is wrong. A variant's name is the finding's name in the API, so it never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($($($kind,)+)+)+ }

        const KINDS: &[(&str, HealthLevel, Area)] =
            &[$($($((stringify!($kind), HealthLevel::$level, Area::$area),)+)+)+];
    };
}

kinds! {
    Cluster {
        Critical: NoMajority, NoLeader, LogStalled, NoNodeAccepts;
        Warning: NoRedundancy, MailUncounted, ReplicasMoving, ReplicaBehind, ReplicaOutOfSync,
            ReplicasFlapping, MixedVersions, ZoneMissing;
    }
    Node {
        Critical: NodeDown, NodeRefusing;
        Warning: NodeStarting, NodeDraining, NodeStopping, NodeRemoving, NodeSlow, NodeImpaired,
            TaskStalled, FiguresMissing, ConfigurationRefused, StoreDamaged, StoreRepairing;
    }
    Clock { Warning: ClockWrong, ClockJumped, ClockUnconfirmed; }
    Space { Critical: DiskFull; Warning: DiskFilling; }
    Sync { Critical: DiskStalled; }
    Link { Warning: LinkSlow, LinkCut, CloneRefused; }
    Dependency {
        Critical: UplinkDown, ResolverDown, SmartHostDown, FilterDown, SealingKeyMissing;
        Warning: DestinationUnreachable, OptionalFilterDown, DependencyDown;
    }
    Address {
        Critical: AddressUnowned;
        Warning: AddressWithoutFailover, AddressMoving, PreferredNodeUnknown;
    }
    External { Warning: WebhookFailing, DkimRecordWrong; }
    Sending {
        Warning: SourceListed, SourceBlocked, ProviderInTrouble, RefusalWave, BreakerTripped,
            MailStranded, SenderUnusual, PauseForgotten, SignaturesMissing, OutcomeUnknown,
            ResultNotRecorded, MailFailing, SubmissionRefused, SmartHostUnverified;
    }
    Operations {
        Critical: AccountingBlocked, CertificateExpired;
        Warning: AccountingBehind, PipeFailing, CertificateExpiring, CertificateFaulty,
            CertificateRefused, AcmeFailing, SealingKeyNeeded, SealingKeysDiffer,
            BlocklistUnanswered, NotificationFailing, DescriptorsShort, FilterFailing,
            PipeRowsLost, WebhookBehind, WebhookEventsDropped;
    }
}

/// The names of all kinds.
pub fn names() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|(name, ..)| *name)
}

impl Kind {
    /// A finding of this kind, without a next step.
    #[must_use]
    pub fn of(self, subject: impl ToString, statement: impl Into<String>) -> HealthFinding {
        let (name, level, area) = KINDS[self as usize];
        let (name, subject, statement) = (name.to_owned(), subject.to_string(), statement.into());
        let (level, text, evidence) = (level.into(), statement.clone(), statement.clone());
        let is_advisory = matches!(area, Area::Sending | Area::Operations);
        let finding = HealthFinding { level, name, subject, is_advisory, ..Default::default() };
        HealthFinding { text, statement, evidence, ..finding }
    }
}

impl HealthFinding {
    /// Adds to the evidence what a headline leaves out. Must precede [`Self::with_step`].
    #[must_use]
    pub fn with_details(self, details: &str) -> Self {
        let separator = if details.is_empty() { "" } else { "; " };
        let evidence = format!("{}{separator}{details}", self.evidence);
        Self { text: evidence.clone(), evidence, ..self }
    }

    /// What a headline says about the finding.
    #[must_use]
    pub fn summary(&self) -> &str {
        if self.statement.is_empty() { &self.evidence } else { &self.statement }
    }

    /// Sets what the operator should do.
    #[must_use]
    pub fn with_step(self, step: &str) -> Self {
        let separator = if self.area() == Some(Area::Address) { "; " } else { NEXT_STEP };
        let text = format!("{}{separator}{step}", self.evidence);
        Self { text, next_step: step.to_owned(), ..self }
    }

    /// Sets the start, for a fault that has a record of it.
    #[must_use]
    pub fn since(self, since_ms: u64) -> Self {
        Self { since_ms, ..self }
    }

    /// Sets the number of recipients that the fault harms.
    #[must_use]
    pub fn harming(self, recipients: u64) -> Self {
        Self { recipients, ..self }
    }

    /// The level as a word. One that this version does not know counts as critical.
    #[must_use]
    pub fn severity(&self) -> &'static str {
        match HealthLevel::try_from(self.level) {
            Ok(HealthLevel::Ok) => "ok",
            Ok(HealthLevel::Warning) => "warning",
            Ok(HealthLevel::Critical) | Err(_) => "critical",
        }
    }

    /// The name, the subject, the start and any silence, to be shown beside the text.
    #[must_use]
    pub fn caption(&self) -> String {
        let identity = format!("{} {}", self.name, self.subject);
        let caption = format!("{}, since {}", identity.trim_end(), time(self.since_ms));
        match self.silenced_until_ms {
            0 => caption,
            until => format!("{caption}, silenced until {}", time(until)),
        }
    }

    /// Whether the finding is of `kind`.
    #[must_use]
    pub fn is(&self, kind: Kind) -> bool {
        self.name == KINDS[kind as usize].0
    }

    /// The area, or `None` if this version does not know the name.
    #[must_use]
    pub fn area(&self) -> Option<Area> {
        KINDS.iter().find(|(name, ..)| *name == self.name).map(|(.., area)| *area)
    }
}

impl ClusterStatusReply {
    /// Adds findings, and their texts to `warnings`.
    pub fn warn(&mut self, findings: impl IntoIterator<Item = HealthFinding>) {
        self.findings.extend(findings);
        self.warnings = self.findings.iter().map(|one| one.text.clone()).collect();
    }
}

/// The highest level among the findings.
#[must_use]
pub fn highest(findings: &[HealthFinding]) -> HealthLevel {
    findings.iter().map(HealthFinding::level).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_levels_are_stable() {
        let critical = "\
            NoMajority NoLeader LogStalled NoNodeAccepts NodeDown NodeRefusing DiskFull \
            DiskStalled UplinkDown ResolverDown SmartHostDown FilterDown SealingKeyMissing \
            AddressUnowned AccountingBlocked CertificateExpired";
        let warning = "\
            NoRedundancy MailUncounted ReplicasMoving ReplicaBehind ReplicaOutOfSync \
            ReplicasFlapping MixedVersions ZoneMissing NodeStarting NodeDraining \
            NodeStopping NodeRemoving NodeSlow NodeImpaired TaskStalled FiguresMissing \
            ConfigurationRefused StoreDamaged StoreRepairing ClockWrong ClockJumped \
            ClockUnconfirmed DiskFilling LinkSlow LinkCut CloneRefused DestinationUnreachable \
            OptionalFilterDown DependencyDown AddressWithoutFailover AddressMoving \
            PreferredNodeUnknown WebhookFailing DkimRecordWrong SourceListed SourceBlocked \
            ProviderInTrouble RefusalWave BreakerTripped MailStranded SenderUnusual \
            PauseForgotten SignaturesMissing OutcomeUnknown ResultNotRecorded MailFailing \
            SubmissionRefused SmartHostUnverified \
            AccountingBehind PipeFailing CertificateExpiring CertificateFaulty CertificateRefused \
            AcmeFailing SealingKeyNeeded SealingKeysDiffer BlocklistUnanswered NotificationFailing \
            DescriptorsShort FilterFailing PipeRowsLost WebhookBehind WebhookEventsDropped";
        for (level, names) in [(HealthLevel::Critical, critical), (HealthLevel::Warning, warning)] {
            let found: Vec<_> = KINDS.iter().filter(|it| it.1 == level).map(|it| it.0).collect();
            assert_eq!(found.join(" "), names);
        }
    }

    #[test]
    fn the_text_has_its_released_form() {
        for (kind, text) in [(Kind::DiskFull, "a; next: b"), (Kind::AddressMoving, "a; b")] {
            assert_eq!(kind.of("n1", "a").with_step("b").text, text);
        }
    }

    #[test]
    fn a_summary_has_the_whole_statement_and_no_details() {
        let finding = Kind::DiskFull.of("n1", "a (b; c)").with_details("").with_details("d");
        assert_eq!((finding.summary(), finding.text.as_str()), ("a (b; c)", "a (b; c); d"));
        let older = HealthFinding { statement: String::new(), ..finding };
        assert_eq!(older.summary(), "a (b; c); d");
    }
}
