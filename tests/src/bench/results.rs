//! What is measured, and how it is called.

use std::collections::BTreeMap;

/// One kind of figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    /// Messages a second, from the first byte in until all are delivered.
    Rate,
    /// Messages a second, from the first byte in until all are accepted.
    AcceptRate,
    /// Messages a second if each node had such a machine to itself; not measured, but worked out.
    RateApart,
    /// Connections a second that make a handshake and end.
    Handshakes,
    /// Until the `250`, half of the messages.
    AcceptMedian,
    /// The same, all but one in a hundred.
    AcceptMost,
    /// From the `250` until the delivery, half of the messages.
    DeliverMedian,
    /// The same, all but one in a hundred.
    DeliverMost,
    /// Processor time of a message.
    Cpu,
    /// Processor time of source and target for a message.
    BenchCpu,
    /// Percent of the time in which the processors worked for neither the system nor the bench.
    Others,
    /// Percent of the time in which the processors had nothing to do.
    Idle,
    /// Percent of the time that the host of a virtual machine gave them to others.
    Stolen,
    /// Bytes written to disk for each byte of mail.
    Written,
    /// Memory when the last message was accepted.
    Memory,
    /// The most memory that there was at any time.
    PeakMemory,
    /// How often a message had to be offered again.
    PutOff,
    /// Messages a second, in percent of those to one domain.
    DomainsRate,
    /// Processor time of a message, in percent of that with one domain.
    DomainsCpu,
    /// One small synced write to the same disk.
    Sync,
    /// How many of those the slowest but one in a hundred messages took until their `250`.
    AcceptSyncs,
    /// Until a bare log has a message on the disk, half of the messages.
    LogMedian,
    /// The same, all but one in a hundred.
    LogMost,
    /// How many times that the slowest but one in a hundred messages took until their `250`.
    AcceptLogs,
    /// Recipients that waited.
    Queued,
    /// Memory before any mail.
    IdleMemory,
    /// The most memory while the backlog came.
    BacklogMemory,
    /// The most memory while it went out.
    DrainMemory,
    /// How fast the last tenth of the backlog was accepted, in percent of the first tenth.
    Growth,
    /// The same of the processor time of a message.
    GrowthCpu,
    /// From the start on the backlog after `SIGKILL` until mail is accepted.
    Recovered,
    /// From the start on the backlog until mail is accepted.
    Ready,
    /// From the start on the backlog until the first of it is delivered.
    Sending,
    /// Recipients a second while the backlog goes out.
    DrainRate,
}

/// Something that changes along an axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Curve {
    /// Milliseconds until the `250` by the share of messages that took no longer.
    Accept,
    /// The same until a bare log has them on the disk.
    Log,
    /// The same from the `250` until the delivery.
    Deliver,
    /// MiB by seconds.
    Memory,
    /// Recipients that wait by seconds.
    Backlog,
}

/// What came out of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// Single figures.
    pub figures: BTreeMap<Figure, f64>,
    /// Points by their place on the axis.
    pub curves: BTreeMap<Curve, Vec<(f64, f64)>>,
}

impl Curve {
    /// All, in the order of plots.
    pub const ALL: &[Self] = &[Self::Accept, Self::Log, Self::Deliver, Self::Memory, Self::Backlog];

    const fn row(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Accept => ("accept_ms", "milliseconds until the 250", "% of messages"),
            Self::Log => ("log_ms", "milliseconds until a bare log has it", "% of messages"),
            Self::Deliver => ("deliver_ms", "milliseconds from 250 to delivery", "% of messages"),
            Self::Memory => ("memory_mib", "memory in MiB", "seconds"),
            Self::Backlog => ("backlog", "recipients that wait", "seconds"),
        }
    }

    /// Its name in JSON.
    #[must_use]
    pub const fn key(self) -> &'static str {
        self.row().0
    }

    /// What the points show.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.row().1
    }

    /// What the axis shows.
    #[must_use]
    pub const fn axis(self) -> &'static str {
        self.row().2
    }
}

impl Figure {
    /// All, in the order of columns.
    pub const ALL: &[Self] = &[
        Self::Rate,
        Self::AcceptRate,
        Self::RateApart,
        Self::Handshakes,
        Self::AcceptMedian,
        Self::AcceptMost,
        Self::DeliverMedian,
        Self::DeliverMost,
        Self::Cpu,
        Self::BenchCpu,
        Self::Others,
        Self::Idle,
        Self::Stolen,
        Self::Written,
        Self::Memory,
        Self::PeakMemory,
        Self::PutOff,
        Self::DomainsRate,
        Self::DomainsCpu,
        Self::Sync,
        Self::AcceptSyncs,
        Self::LogMedian,
        Self::LogMost,
        Self::AcceptLogs,
        Self::Queued,
        Self::IdleMemory,
        Self::BacklogMemory,
        Self::DrainMemory,
        Self::Growth,
        Self::GrowthCpu,
        Self::Recovered,
        Self::Ready,
        Self::Sending,
        Self::DrainRate,
    ];

    const fn row(self) -> (&'static str, &'static str, usize) {
        match self {
            Self::Rate => ("messages_per_second", "messages/s", 0),
            Self::AcceptRate => ("accepted_per_second", "accepted/s", 0),
            Self::RateApart => ("expected_apart_per_second", "expected apart", 0),
            Self::Handshakes => ("handshakes_per_second", "handshakes/s", 0),
            Self::AcceptMedian => ("accept_ms_p50", "250 p50 ms", 1),
            Self::AcceptMost => ("accept_ms_p99", "p99", 1),
            Self::DeliverMedian => ("deliver_ms_p50", "delivered p50 ms", 1),
            Self::DeliverMost => ("deliver_ms_p99", "p99", 1),
            Self::Cpu => ("cpu_us_per_message", "CPU us/message", 0),
            Self::BenchCpu => ("bench_cpu_us_per_message", "of bench", 0),
            Self::Others => ("others_percent", "others %", 0),
            Self::Idle => ("idle_percent", "idle %", 0),
            Self::Stolen => ("stolen_percent", "stolen %", 0),
            Self::Written => ("written_per_byte", "written/byte", 2),
            Self::Memory => ("memory_mib", "MiB", 0),
            Self::PeakMemory => ("peak_mib", "peak MiB", 0),
            Self::PutOff => ("put_off", "put off", 0),
            Self::DomainsRate => ("percent_of_one_domain", "% of one domain", 0),
            Self::DomainsCpu => ("cpu_percent_of_one_domain", "its CPU %", 0),
            Self::Sync => ("sync_ms", "fsync ms", 2),
            Self::AcceptSyncs => ("accept_p99_in_syncs", "p99 in fsyncs", 1),
            Self::LogMedian => ("log_ms_p50", "log p50 ms", 2),
            Self::LogMost => ("log_ms_p99", "log p99", 1),
            Self::AcceptLogs => ("accept_p99_to_log", "p99 x log", 1),
            Self::Queued => ("queued", "recipients", 0),
            Self::IdleMemory => ("idle_mib", "idle MiB", 0),
            Self::BacklogMemory => ("backlog_mib", "queued MiB", 0),
            Self::DrainMemory => ("drain_mib", "draining MiB", 0),
            Self::Growth => ("last_tenth_percent", "last tenth %", 0),
            Self::GrowthCpu => ("last_tenth_cpu_percent", "its CPU %", 0),
            Self::Recovered => ("kill_accepting_s", "after a kill s", 1),
            Self::Ready => ("restart_accepting_s", "accepting after s", 1),
            Self::Sending => ("restart_sending_s", "sending after s", 1),
            Self::DrainRate => ("drained_per_second", "drained/s", 0),
        }
    }

    /// Its name in JSON.
    #[must_use]
    pub const fn key(self) -> &'static str {
        self.row().0
    }

    /// Its name in tables.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.row().1
    }

    /// Digits after the point.
    #[must_use]
    pub const fn digits(self) -> usize {
        self.row().2
    }
}
