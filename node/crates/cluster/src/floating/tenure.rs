//! The stages through which an address passes on one node, from its assignment to its removal.

use std::time::Duration;

use convoy_base::clock::Instant;

/// How long the outbound connections of a leaving address may take to end.
const OUTBOUND_GRACE: Duration = Duration::from_secs(45);
/// How long all its connections may take to end.
pub(super) const GRACE: Duration = Duration::from_secs(60);

/// Where an address stands on this node. The lease is claimed in every stage but the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The node waits for the lease.
    Acquiring,
    /// The command `acquire` is due or running.
    Attaching,
    /// The address is in use.
    Ready,
    /// The outbound connections are ending. The address began to leave at this time.
    ClosingOutbound(Instant),
    /// The inbound connections are ending.
    ClosingInbound(Instant),
    /// The command `release` is due or running.
    Detaching,
    /// The address is being removed from the kernel.
    Removing,
}

/// What decides the next stage of an address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    /// The node is meant to have the address.
    pub(super) is_assigned: bool,
    /// Nothing keeps the node from having it, such as a link that is down.
    pub(super) is_possible: bool,
    /// The lease is valid.
    pub(super) is_held: bool,
    /// The node has a `floating-address-command`.
    pub(super) has_command: bool,
    pub(super) has_outbound: bool,
    pub(super) has_inbound: bool,
}

impl Stage {
    /// The stage that follows from `facts`. The end of a command is [`Self::after_command`].
    pub(super) fn next(self, now: Instant, facts: Facts) -> Self {
        let Facts { is_assigned, is_possible, is_held, has_command, .. } = facts;
        let or_command = |with, without| if has_command { with } else { without };
        match self {
            _ if !is_possible => Self::Removing,
            Self::Acquiring if !is_assigned => Self::Removing,
            Self::Acquiring if is_held => or_command(Self::Attaching, Self::Ready),
            Self::Acquiring => self,
            _ if !is_held => Self::Removing,
            Self::Attaching => or_command(self, Self::Ready),
            Self::Ready | Self::ClosingOutbound(_) | Self::ClosingInbound(_) if is_assigned => {
                Self::Ready
            }
            Self::Ready => Self::ClosingOutbound(now),
            Self::ClosingOutbound(since) if facts.has_outbound && now < since + OUTBOUND_GRACE => {
                self
            }
            Self::ClosingOutbound(since) => Self::ClosingInbound(since),
            Self::ClosingInbound(since) if facts.has_inbound && now < since + GRACE => self,
            Self::ClosingInbound(_) | Self::Detaching => {
                or_command(Self::Detaching, Self::Removing)
            }
            Self::Removing => self,
        }
    }

    /// The stage after the command for this one has ended. A failed `release` does not keep the
    /// address, since the next owner's `acquire` has to work without one.
    pub(super) const fn after_command(self, has_succeeded: bool) -> Self {
        match self {
            Self::Attaching if has_succeeded => Self::Ready,
            Self::Attaching | Self::Detaching => Self::Removing,
            _ => self,
        }
    }

    pub(super) const fn is_closing(self) -> bool {
        matches!(self, Self::ClosingOutbound(_) | Self::ClosingInbound(_))
    }

    /// Whether the outbound and the inbound connections are to end.
    pub(super) const fn closes(self) -> (bool, bool) {
        match self {
            Self::Acquiring | Self::Attaching | Self::Ready => (false, false),
            Self::ClosingOutbound(_) => (true, false),
            Self::ClosingInbound(_) | Self::Detaching | Self::Removing => (true, true),
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::Stage::*;
    use super::*;

    #[test]
    fn each_stage_follows_from_the_facts() {
        let start = monotonic();
        let (outbound, inbound) = (ClosingOutbound(start), ClosingInbound(start));
        let table = [
            (Acquiring, 0, "assigned", Acquiring),
            (Acquiring, 0, "", Removing),
            (Acquiring, 0, "assigned held", Ready),
            (Acquiring, 0, "assigned held command", Attaching),
            (Attaching, 0, "held command", Attaching),
            (Attaching, 0, "assigned command", Removing),
            (Ready, 0, "assigned held outbound", Ready),
            (Ready, 0, "assigned outbound", Removing),
            (Ready, 0, "assigned held impossible outbound", Removing),
            (Ready, 0, "held", outbound),
            (outbound, 44, "held outbound", outbound),
            (outbound, 45, "held outbound", inbound),
            (outbound, 0, "held inbound", inbound),
            (outbound, 0, "assigned held", Ready),
            (inbound, 59, "held inbound", inbound),
            (inbound, 60, "held inbound", Removing),
            (inbound, 0, "held command", Detaching),
            (Detaching, 0, "assigned held command", Detaching),
            (Detaching, 0, "command", Removing),
            (Removing, 0, "assigned held", Removing),
        ];
        for (stage, after_s, words, expected) in table {
            let facts = Facts {
                is_assigned: words.contains("assigned"),
                is_possible: !words.contains("impossible"),
                is_held: words.contains("held"),
                has_command: words.contains("command"),
                has_outbound: words.contains("outbound"),
                has_inbound: words.contains("inbound"),
            };
            let now = start + Duration::from_secs(after_s);
            assert_eq!(stage.next(now, facts), expected, "{stage:?}, {after_s} s, {words}");
        }
    }
}
