//! Delivery agents other than SMTP: file, pipe and HTTP.

pub(crate) mod file;
pub(crate) mod http;
pub(crate) mod local;
mod macros;
mod pipe;
