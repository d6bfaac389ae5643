//! Administration: the gRPC service behind `mtactl`, with traffic counters and recent events.
//!
//! Its only state is the monitor's sliding windows. Everything else comes from the queue's
//! [`Inspect`] trait and the traits in [`ports`], and is converted into typed replies. All work is
//! bounded: lists are streamed page by page, and operations are split into log entries of bounded
//! size.
//!
//! [`Inspect`]: convoy_state::api::Inspect

mod accounting;
mod actions;
pub mod backup;
mod cluster;
pub mod config;
mod diagnose;
mod http;
mod lookups;
pub mod node;
pub mod objects;
mod overview;
pub mod ports;
mod queues;
pub mod rpc;
mod senders;
mod service;
pub mod tls;
pub mod web;
pub mod webhooks;

pub use self::accounting::lag::AccountingLag;
pub use self::accounting::message_events::Service as MessageEventService;
pub use self::cluster::addresses::Service as AddressService;
pub use self::cluster::machines::file_space::run as measure_files;
pub use self::cluster::machines::{
    Service as MachineService, Unwritable, disks_stall_all_partitions,
};
pub use self::diagnose::blocklists::run as check_blocklists;
pub use self::diagnose::preflight::sources::is_public;
pub use self::lookups::Service as LookupService;
pub use self::ports::Ports;
pub use self::queues::deferrals::Service as DeferralService;
pub use self::queues::jobs::Service as JobService;
pub use self::queues::pause::expiry::run as end_expired_pauses;
pub use self::queues::shaping::service::Service as ControllerService;
pub use self::queues::state::service::Service as QueueStateService;
pub use self::queues::warm_up::Service as WarmUpService;
pub use self::rpc::api_version::{API_KEY, CheckApi, server};
pub use self::rpc::fan_out::LOCAL_KEY;
pub use self::senders::Service as SenderService;
pub use self::service::Service;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
