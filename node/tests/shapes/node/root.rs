//! The released items of `convoy_node` and its modules `clock`, `id`, `init` and `runtime`.

use convoy_node::*;

use crate::shapes::prelude::*;

structs! {
    GroupId { 0: u32 }
    Locator { group: GroupId, index: u64, slot: u16 }
    MessageId { 0: u128 }
    NodeId { 0: u64 }
    QueueName { domain: String, vmta: String }
    Timestamp { 0: u64 }
    id::InvalidMessageId {}
    id::UnknownRole {}
    runtime::JoinWith { address: String, token: Option<String> }
    runtime::check::Checked { config: Option<config::Config>, diagnostics: Vec<config::Diagnostic> }
    runtime::check::Shared { bundle: config::Bundle, version: Option<u64> }
    runtime::log::LogSettings {
        path: Option<PathBuf>, format: indirect::LogFormat, kept: u32, at_midnight: bool,
        world_readable: bool,
    }
}

enums! {
    id::Peer { Node(NodeId), Operator { name: String, role: id::Role } }
    id::Role { Monitor, Operator, Admin }
}

constants! {
    GroupId::META: GroupId;
    GroupId::ACCOUNTING: GroupId;
    GroupId::FIRST_PARTITION: u32;
    VERSION: &str;
    id::DEFAULT_VMTA: &str;
    id::InvalidMessageId: id::InvalidMessageId;
    id::UnknownRole: id::UnknownRole;
}

functions! {
    clock::monotonic() -> Instant;
    init::run(&init::InitOptions) -> anyhow::Result<()>;
    runtime::explain(&anyhow::Error) -> String;
    runtime::run(&Path, Option<runtime::JoinWith>) -> anyhow::Result<bool>;
    runtime::salvage(&Path, bool) -> anyhow::Result<bool>;
    runtime::say(&str);
    runtime::survive(&Path) -> anyhow::Result<bool>;
    runtime::check::print(&Path, Option<&Path>) -> bool;
    runtime::check::print_ciphers(&str) -> bool;
    runtime::check::read(&Path, Option<&runtime::check::Shared>) -> runtime::check::Checked;
    runtime::check::read_local(&Path) -> Option<config::Config>;
    runtime::check::read_text(&str, Option<&runtime::check::Shared>) -> runtime::check::Checked;
    runtime::split::print(&Path, &Path) -> anyhow::Result<bool>;
}

methods! {
    GroupId {
        partition(u32) -> Self;
        is_partition(Self) -> bool;
    }
    MessageId {
        new(Timestamp, u128) -> Self;
        generate() -> Self;
        time(Self) -> Timestamp;
    }
    Timestamp {
        now() -> Self;
        as_millis(Self) -> u64;
        as_secs(Self) -> u64;
        since(Self, Self) -> Duration;
        local_day(Self) -> u32;
        parse_local(&str) -> Option<Self>;
        local(Self) -> jiff::ZonedDateTime;
    }
    runtime::log::Log {
        start(runtime::log::LogSettings) -> io::Result<(Self, runtime::log::LogLayer)>;
        rotate(&Self) -> dyn Future<Output = io::Result<()>>;
        configure(&Self, runtime::log::LogSettings) -> dyn Future<Output = io::Result<()>>;
        flush(&Self) -> dyn Future<Output = io::Result<()>>;
        stop(&Self);
    }
    runtime::log::LogSettings { of(&config::settings::Server) -> Self; }
}

implementations! {
    [Clone, Debug] for runtime::JoinWith, runtime::check::Shared;
    [Clone, Debug, Display, Eq, Hash] for id::Peer;
    [Clone, Debug, Display, FromStr, Hash, Ord] for QueueName;
    [Clone, Debug, Eq] for runtime::log::LogSettings;
    [Copy, Debug, Default, Display, Hash, Ord] for GroupId;
    [Copy, Debug, Default, Display, Hash, Ord, std::ops::Add<Duration>, std::ops::Sub<Duration>] for
        Timestamp;
    [Copy, Debug, Display, FromStr, Hash, Ord] for MessageId, id::Role;
    [Copy, Debug, Display, Hash, Ord] for Locator, NodeId;
    [Copy, Eq, std::error::Error] for id::InvalidMessageId, id::UnknownRole;
    [Debug] for runtime::log::Log, runtime::log::LogLayer;
    [Debug, clap::Args] for init::InitOptions;
}
