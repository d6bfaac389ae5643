//! The typed settings of single features, such as routes, pattern lists and rollups.

pub mod acme;
pub(crate) mod address_list;
pub mod api;
pub(crate) mod bounce_categories;
pub(crate) mod builtin_categories;
pub mod circuit_breakers;
pub mod cluster_timing;
pub mod content_filter;
pub mod domain_keys;
pub mod host_limits;
pub mod learning;
pub mod logins;
pub mod monitor;
mod next_hops;
pub mod pattern_list;
pub mod processors;
pub mod pseudo_queues;
pub mod rewriting;
pub mod rollups;
pub mod sealing;
pub mod smart_host;
pub(crate) mod smtp_hosts;
pub mod smtp_patterns;
pub mod tls_groups;
pub(crate) mod warm_up;
pub mod zone;
