//! Bulk operations on the recipients of a queue that need no connection.

pub(crate) mod delay_dsn;
pub(crate) mod manual_reroute;
pub(crate) mod no_source_ip;
pub(crate) mod reroute;
pub(crate) mod scan;
