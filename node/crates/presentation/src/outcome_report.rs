//! Builds the reports of `mtactl`, the REST API and the console from the table of outcomes, which
//! has the cluster's counts of delivered, deferred and bounced mail.
//!
//! The user's options are a [`Question`]. It becomes a [`Plan`] with the requests for a node, and
//! the replies become an [`Answer`].
//!
//! Time zones are handled only here. A request states where each period begins and ends, so the
//! table needs no calendar.

mod answer;
mod calendar;
mod notes;
mod question;
mod rates;
mod simple;

pub use self::answer::{Answer, COUNT_NAMES, Line};
pub use self::question::{Plan, Question, check_time, groupings};
pub use self::rates::Rate;

#[cfg(test)]
mod tests;
