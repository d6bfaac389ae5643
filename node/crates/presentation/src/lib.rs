//! What `mtactl` and the node show to people and give to other programs, in the same words and
//! forms: reports, timelines, message events and support bundles.
//!
//! The crates that store or deliver mail do not depend on this one.

pub mod absence;
pub mod event_formats;
pub mod moment;
pub mod outcome_report;
pub mod readings;
pub mod redact;
pub mod report;
pub mod timeline_delays;
