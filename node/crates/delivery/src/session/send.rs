//! The sending phase of a session: prefetch, preparation and the SMTP transaction.

pub(crate) mod alignment;
pub(crate) mod no_attempt;
pub(crate) mod personal;
pub(crate) mod prefetch;
pub(crate) mod prepare;
pub(crate) mod preview;
pub(crate) mod requiretls;
mod spf_check;
mod suppression;
pub(crate) mod tls_optional;
pub(crate) mod transfer;
