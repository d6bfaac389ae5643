//! Bulk operations on the recipients of a queue that need no connection.

pub(crate) mod bring_forward;
mod former_target;
pub(crate) mod manual_bounce;
pub(crate) mod manual_reroute;
pub(crate) mod no_source_ip;
pub(crate) mod other_family;
pub(crate) mod pages;
pub(crate) mod postpone;
pub(crate) mod probe_search;
pub(crate) mod scan;
pub(crate) mod tls_optional_search;
pub(crate) mod unreachable_delay_dsn;
pub(crate) mod wave_mail;
