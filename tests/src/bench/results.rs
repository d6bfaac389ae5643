//! Benchmark metrics and their names in tables, plots and JSON.

use std::collections::BTreeMap;

use super::internet::Figures;
use super::rates::Levels;
use super::serial::{Cost, Part};

/// A scalar result of a benchmark run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// Messages per second, from the first byte sent until the last delivery.
    Rate,
    /// Messages per second, from the first byte sent until the last message is accepted.
    AcceptRate,
    /// Messages per second if each node had a machine like this one to itself. Extrapolated, not
    /// measured.
    ProjectedRate,
    /// Connections per second that complete a TLS handshake and close.
    Handshakes,
    /// Median latency until the `250` reply.
    AcceptMedian,
    /// 99th percentile of the latency until the `250` reply.
    AcceptP99,
    /// 99th percentile of the latency until the `250` reply, as a multiple of the median.
    AcceptTail,
    /// Median latency from the `250` reply to delivery.
    DeliverMedian,
    /// 99th percentile of the latency from the `250` reply to delivery.
    DeliverP99,
    /// CPU time of the system under test per message.
    Cpu,
    /// CPU time per message of the node that used most.
    BusiestCpu,
    /// Context switches of the system under test per message.
    Switches,
    /// Log entries per message.
    Entries,
    /// Syncs of the write-ahead logs of all nodes per message.
    Syncs,
    /// Calls between nodes per message, except for the periodic ones.
    Calls,
    /// Heartbeats and other periodic calls per message.
    PeriodicCalls,
    /// Bytes sent between nodes per message, by their own count.
    PeerBytes,
    /// The share of the messages that were forwarded to another node.
    Forwarded,
    /// CPU time of the cryptography that relaying one signed message takes.
    Floor,
    /// CPU time per message as a multiple of the floor.
    CpuOverFloor,
    /// The largest share of the CPU time that a serial part of a node has, in percent.
    NodePart,
    /// The same for the parts that serve the whole cluster.
    ClusterPart,
    /// The same for the parts of a partition, summed over all partitions.
    PartitionPart,
    /// CPU time of the source and the target per message.
    BenchCpu,
    /// Percentage of CPU time used by processes other than the system under test and the benchmark.
    Others,
    /// Percentage of CPU time spent idle.
    Idle,
    /// Percentage of CPU time stolen by the hypervisor.
    Stolen,
    /// Write amplification: bytes written to disk per byte of mail.
    Written,
    /// Bytes written to disk per byte of mail and per replica.
    WrittenPerReplica,
    /// Bytes sent between nodes per byte of mail.
    BetweenNodes,
    /// The number of connections that the system opened to the target.
    Connections,
    /// Memory use when the last message was accepted.
    Memory,
    /// Peak memory use.
    PeakMemory,
    /// How often a message was deferred and had to be resubmitted.
    Deferred,
    /// The message rate as a percentage of the rate with a single recipient domain.
    DomainsRate,
    /// CPU time per message as a percentage of that with a single recipient domain.
    DomainsCpu,
    /// CPU time per outbound connection.
    ConnectionCpu,
    /// CPU time per message without connections, as a percentage of that with one virtual MTA.
    SpreadCpu,
    /// CPU time per recipient of one message to many domains.
    RecipientCpu,
    /// That CPU time as a percentage of the one for messages with a quarter of the recipients.
    FanOutCpu,
    /// The delivery rate as a percentage of the rate limit.
    LimitUsed,
    /// Messages per second without a source address, shaping or a rate limit.
    BareRate,
    /// The rate in percent of that without the scenario's objects, history, delay, noise or settings.
    BaselineRate,
    /// The memory per node beyond that of a system without the objects, in MiB.
    ExtraMemory,
    /// The seconds that it took to create the objects.
    LoadTime,
    /// Latency of one small write and fsync on the same disk.
    Sync,
    /// 99th percentile of the latency until the `250` reply, as a multiple of the fsync latency.
    AcceptSyncs,
    /// Median latency until a bare write-ahead log has a message on disk.
    LogMedian,
    /// 99th percentile of the latency until a bare write-ahead log has a message on disk.
    LogP99,
    /// 99th percentile of the latency until the `250` reply, as a multiple of the bare log's.
    AcceptLogs,
    /// The number of recipients in the backlog.
    Queued,
    /// Memory use before any mail is sent.
    IdleMemory,
    /// Peak memory use while the backlog was building up.
    BacklogMemory,
    /// Peak memory use while the backlog was draining.
    DrainMemory,
    /// The accept rate for the last tenth of the backlog, as a percentage of that for the first
    /// tenth.
    Growth,
    /// CPU time per message for the last tenth of the backlog, as a percentage of that for the
    /// first tenth.
    GrowthCpu,
    /// Time from a restart with the backlog, after `SIGKILL`, until mail is accepted.
    Recovered,
    /// Time from a restart with the backlog, after a clean shutdown, until mail is accepted.
    Ready,
    /// Time from a restart with the backlog until the first delivery.
    Sending,
    /// Recipients delivered per second while the backlog drains.
    DrainRate,
    /// The longest time from the `250` reply to delivery behind a backlog of another job.
    JobWait,
    /// The same behind a backlog that is not the tenant's.
    TenantWait,
    /// The same behind a backlog with a lower priority.
    PriorityWait,
    /// The longest time that `mtactl` took to find mail, in milliseconds.
    Lookup,
    /// The longest time that a report took, in milliseconds.
    Report,
    /// The time of a report that reads the detailed cells of all tenants, in milliseconds.
    FullScan,
    /// The detailed cells of outcomes per tenant and day.
    Cells,
    /// The size of the table of outcomes before compression, in MiB.
    TableSize,
    /// The bound of that size for as many tenants and days.
    TableBound,
    /// 99th percentile of the latency from submission to delivery.
    TotalP99,
    /// The same without the noisy tenant.
    QuietP99,
    /// The first of these as a multiple of the second.
    P99OverQuiet,
    /// The CPU time of a message by mail merge, as a multiple of that by SMTP.
    MergeCost,
    /// The CPU time of a message by HTTP with one recipient, as a multiple of that by SMTP.
    HttpCost,
    /// The CPU time of a message by HTTP with a template, as a multiple of that by SMTP.
    TemplateCost,
    /// The CPU time of a message by gRPC, as a multiple of that by SMTP.
    GrpcCost,
    /// The CPU time of a message by a pickup file, as a multiple of that by SMTP.
    PickupCost,
    /// The seconds until half of a campaign has arrived.
    ArrivedP50,
    /// The same for 90 %.
    ArrivedP90,
    /// The same for 99 %.
    ArrivedP99,
    /// 90th percentile of the delay of the transactional mail beside it, in seconds.
    TransactionalP90,
    /// Delivery attempts per delivered message.
    Attempts,
    /// Connections per delivered message.
    ConnectionsPerMessage,
    /// Throttling replies per delivered message.
    Throttled,
    /// The deliverable messages that were still queued at the end.
    NotArrived,
}

/// A series of points to plot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Curve {
    /// Latency until the `250` reply, in milliseconds, by percentile.
    Accept,
    /// Latency until a bare write-ahead log has the message on disk, in milliseconds, by
    /// percentile.
    Log,
    /// Latency from the `250` reply to delivery, in milliseconds, by percentile.
    Deliver,
    /// Memory use in MiB over time in seconds.
    Memory,
    /// Queued recipients over time in seconds.
    Backlog,
}

/// The results of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// The scalar results.
    pub metrics: BTreeMap<Metric, f64>,
    /// The series to plot, as (x, y) points.
    pub curves: BTreeMap<Curve, Vec<(f64, f64)>>,
    /// The costs of the serial parts.
    pub parts: BTreeMap<Part, Cost>,
    /// The results at fixed offered rates.
    pub levels: Levels,
    /// The results in the model of the Internet.
    pub internet: Option<Figures>,
}

impl Curve {
    /// All curves, in the order in which they are plotted.
    pub const ALL: &[Self] = &[Self::Accept, Self::Log, Self::Deliver, Self::Memory, Self::Backlog];

    const fn row(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Accept => ("accept_ms", "milliseconds until the 250", "% of messages"),
            Self::Log => {
                ("log_ms", "milliseconds until a bare log has it on disk", "% of messages")
            }
            Self::Deliver => ("deliver_ms", "milliseconds from 250 to delivery", "% of messages"),
            Self::Memory => ("memory_mib", "memory in MiB", "seconds"),
            Self::Backlog => ("backlog", "queued recipients", "seconds"),
        }
    }

    /// The curve's key in the JSON report.
    #[must_use]
    pub const fn key(self) -> &'static str {
        self.row().0
    }

    /// The label of the y axis.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.row().1
    }

    /// The label of the x axis.
    #[must_use]
    pub const fn axis(self) -> &'static str {
        self.row().2
    }
}

impl Metric {
    /// All metrics, in column order.
    pub const ALL: &[Self] = &[
        Self::Rate,
        Self::AcceptRate,
        Self::ProjectedRate,
        Self::Handshakes,
        Self::AcceptMedian,
        Self::AcceptP99,
        Self::AcceptTail,
        Self::DeliverMedian,
        Self::DeliverP99,
        Self::Cpu,
        Self::BusiestCpu,
        Self::Switches,
        Self::Entries,
        Self::Syncs,
        Self::Calls,
        Self::PeriodicCalls,
        Self::PeerBytes,
        Self::Forwarded,
        Self::Floor,
        Self::CpuOverFloor,
        Self::NodePart,
        Self::ClusterPart,
        Self::PartitionPart,
        Self::BenchCpu,
        Self::Others,
        Self::Idle,
        Self::Stolen,
        Self::Written,
        Self::WrittenPerReplica,
        Self::BetweenNodes,
        Self::Connections,
        Self::Memory,
        Self::PeakMemory,
        Self::Deferred,
        Self::DomainsRate,
        Self::DomainsCpu,
        Self::ConnectionCpu,
        Self::SpreadCpu,
        Self::RecipientCpu,
        Self::FanOutCpu,
        Self::LimitUsed,
        Self::BareRate,
        Self::BaselineRate,
        Self::ExtraMemory,
        Self::LoadTime,
        Self::Sync,
        Self::AcceptSyncs,
        Self::LogMedian,
        Self::LogP99,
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
        Self::JobWait,
        Self::TenantWait,
        Self::PriorityWait,
        Self::Lookup,
        Self::Report,
        Self::FullScan,
        Self::Cells,
        Self::TableSize,
        Self::TableBound,
        Self::TotalP99,
        Self::QuietP99,
        Self::P99OverQuiet,
        Self::MergeCost,
        Self::HttpCost,
        Self::TemplateCost,
        Self::GrpcCost,
        Self::PickupCost,
        Self::ArrivedP50,
        Self::ArrivedP90,
        Self::ArrivedP99,
        Self::TransactionalP90,
        Self::Attempts,
        Self::ConnectionsPerMessage,
        Self::Throttled,
        Self::NotArrived,
    ];

    const fn row(self) -> (&'static str, &'static str, usize) {
        match self {
            Self::Rate => ("messages_per_second", "messages/s", 0),
            Self::AcceptRate => ("accepted_per_second", "accepted/s", 0),
            Self::ProjectedRate => ("expected_apart_per_second", "expected apart", 0),
            Self::Handshakes => ("handshakes_per_second", "handshakes/s", 0),
            Self::AcceptMedian => ("accept_ms_p50", "250 p50 ms", 1),
            Self::AcceptP99 => ("accept_ms_p99", "p99", 1),
            Self::AcceptTail => ("accept_p99_to_p50", "p99/p50", 1),
            Self::DeliverMedian => ("deliver_ms_p50", "delivered p50 ms", 1),
            Self::DeliverP99 => ("deliver_ms_p99", "p99", 1),
            Self::Cpu => ("cpu_us_per_message", "CPU us/message", 0),
            Self::BusiestCpu => ("busiest_node_cpu_us_per_message", "busiest node", 0),
            Self::Switches => ("context_switches_per_message", "switches", 1),
            Self::Entries => ("log_entries_per_message", "entries", 2),
            Self::Syncs => ("log_syncs_per_message", "syncs", 2),
            Self::Calls => ("peer_calls_per_message", "calls", 2),
            Self::PeriodicCalls => ("periodic_calls_per_message", "periodic calls", 2),
            Self::PeerBytes => ("peer_bytes_per_message", "bytes", 0),
            Self::Forwarded => ("forwarded_per_message", "forwarded", 2),
            Self::Floor => ("floor_us_per_message", "floor us", 0),
            Self::CpuOverFloor => ("cpu_to_floor", "x floor", 2),
            Self::NodePart => ("node_part_percent", "node's busiest part %", 2),
            Self::ClusterPart => ("cluster_part_percent", "cluster's busiest part %", 2),
            Self::PartitionPart => ("partition_part_percent", "partition's busiest part %", 2),
            Self::BenchCpu => ("bench_cpu_us_per_message", "of bench", 0),
            Self::Others => ("others_percent", "others %", 0),
            Self::Idle => ("idle_percent", "idle %", 0),
            Self::Stolen => ("stolen_percent", "stolen %", 0),
            Self::Written => ("written_per_byte", "written/byte", 2),
            Self::WrittenPerReplica => ("written_per_byte_per_replica", "per replica", 2),
            Self::BetweenNodes => ("between_nodes_per_byte", "between nodes/byte", 2),
            Self::Connections => ("outbound_connections", "connections", 0),
            Self::Memory => ("memory_mib", "MiB", 0),
            Self::PeakMemory => ("peak_mib", "peak MiB", 0),
            Self::Deferred => ("put_off", "deferred", 0),
            Self::DomainsRate => ("percent_of_one_domain", "% of one domain", 0),
            Self::DomainsCpu => ("cpu_percent_of_one_domain", "its CPU %", 0),
            Self::ConnectionCpu => ("cpu_us_per_connection", "CPU us/connection", 0),
            Self::SpreadCpu => ("cpu_percent_of_one_vmta", "CPU % of one vmta", 0),
            Self::RecipientCpu => ("cpu_us_per_recipient", "CPU us/recipient", 0),
            Self::FanOutCpu => ("cpu_percent_of_smaller", "% of smaller messages", 0),
            Self::LimitUsed => ("limit_used_percent", "% of the rate limit", 1),
            Self::BareRate => ("bare_messages_per_second", "bare messages/s", 0),
            Self::BaselineRate => ("percent_of_baseline", "% of baseline", 0),
            Self::ExtraMemory => ("extra_mib_per_node", "extra MiB/node", 0),
            Self::LoadTime => ("load_s", "loaded in s", 0),
            Self::Sync => ("sync_ms", "fsync ms", 2),
            Self::AcceptSyncs => ("accept_p99_in_syncs", "p99 in fsyncs", 1),
            Self::LogMedian => ("log_ms_p50", "log p50 ms", 2),
            Self::LogP99 => ("log_ms_p99", "log p99", 1),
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
            Self::JobWait => ("other_job_ms_max", "other job ms", 0),
            Self::TenantWait => ("other_tenant_ms_max", "other tenant ms", 0),
            Self::PriorityWait => ("higher_priority_ms_max", "higher priority ms", 0),
            Self::Lookup => ("lookup_ms_max", "lookup ms", 0),
            Self::Report => ("report_ms_max", "report ms", 0),
            Self::FullScan => ("full_scan_ms", "full scan ms", 0),
            Self::Cells => ("cells_per_tenant_day", "cells/tenant/day", 1),
            Self::TableSize => ("table_mib", "table MiB", 0),
            Self::TableBound => ("table_bound_mib", "bound MiB", 0),
            Self::TotalP99 => ("total_ms_p99", "total p99 ms", 1),
            Self::QuietP99 => ("quiet_total_ms_p99", "when quiet", 1),
            Self::P99OverQuiet => ("total_p99_to_quiet", "x quiet", 2),
            Self::MergeCost => ("merge_to_smtp", "merge", 2),
            Self::HttpCost => ("http_to_smtp", "HTTP", 2),
            Self::TemplateCost => ("template_to_smtp", "template", 2),
            Self::GrpcCost => ("grpc_to_smtp", "gRPC", 2),
            Self::PickupCost => ("pickup_to_smtp", "pickup", 2),
            Self::ArrivedP50 => ("arrived_s_p50", "arrived p50 s", 0),
            Self::ArrivedP90 => ("arrived_s_p90", "p90", 0),
            Self::ArrivedP99 => ("arrived_s_p99", "p99", 0),
            Self::TransactionalP90 => ("transactional_s_p90", "transactional p90 s", 1),
            Self::Attempts => ("attempts_per_message", "attempts", 2),
            Self::ConnectionsPerMessage => ("connections_per_message", "connections", 2),
            Self::Throttled => ("throttled_per_message", "throttled", 3),
            Self::NotArrived => ("not_arrived", "not arrived", 0),
        }
    }

    /// The metric's key in the JSON report.
    #[must_use]
    pub const fn key(self) -> &'static str {
        self.row().0
    }

    /// The metric's column heading.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.row().1
    }

    /// The number of decimal places to print.
    #[must_use]
    pub const fn digits(self) -> usize {
        self.row().2
    }
}
