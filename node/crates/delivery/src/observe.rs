//! Statistics, rates and SMTP transcripts of delivery, for operators.

mod rates;
pub(crate) mod status;
pub(crate) mod trace;
