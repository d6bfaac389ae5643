//! Administration: the gRPC service behind `mtactl`, with traffic counters and recent events.
//!
//! Its only state is the monitor's sliding windows. Everything else comes from the queue's
//! [`Inspect`] trait and the traits in [`ports`], and is converted into typed replies. All work is
//! bounded: lists are streamed page by page, and operations are split into log entries of bounded
//! size.
//!
//! Modules import each other in one direction only. From the top down:
//!
//! 1. Entry points: `web`, `client`, `access`, the table `calls`, `api_version` and `service`.
//! 2. Subjects that combine others: `backup`, `node`, `overview`, `diagnose`, `lookups`, `senders`,
//!    `erasure`.
//! 3. `external`, then `queues`, `webhooks` and `notifications`, then `cluster`, `config`,
//!    `objects`, `accounting` and `tls`.
//! 4. `actions`, which records commands, and the texts that it shares with the subjects.
//! 5. `rpc` and `http`, which carry calls, `text_codec` and `ports`.
//!
//! [`Inspect`]: convoy_state::api::Inspect

pub mod access;
mod accounting;
mod actions;
mod api_version;
pub mod backup;
pub mod calls;
pub mod client;
mod cluster;
pub mod config;
mod diagnose;
mod dkim_key_state;
mod erasure;
mod external;
mod http;
pub mod incomplete;
mod lookups;
pub mod node;
pub mod notifications;
pub mod objects;
mod overview;
pub mod ports;
mod queues;
pub mod rpc;
mod senders;
mod service;
mod text_codec;
pub mod tls;
pub mod web;
mod webhook_url;
pub mod webhooks;

pub use self::actions::access_log::{record_key_refusal, record_refusal};
pub use self::api_version::{API_KEY, CheckApi, check_api, server};
pub use self::cluster::machines::file_space::run as measure_files;
pub use self::cluster::machines::{Unwritable, disks_stall_all_partitions, own_refusal};
pub use self::diagnose::blocklists::run as check_blocklists;
pub use self::diagnose::preflight::sources::is_public;
pub use self::erasure::Service as ErasureService;
pub use self::objects::suppressions::withdrawal::run as withdraw_suppressions;
pub use self::overview::{renew as renew_findings, watch as watch_findings};
pub use self::ports::Ports;
pub use self::queues::jobs::Service as JobService;
pub use self::queues::pause::expiry::run as end_expired_pauses;
pub use self::rpc::fan_out::LOCAL_KEY;
pub use self::service::Service;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
