//! A report from the table of outcomes, as `mtactl`, the REST API and the console present it. A
//! [`Question`] becomes a [`Plan`] with its requests, and their replies become an [`Answer`].
//!
//! Time zones exist only here: a request has the bounds of its periods.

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
