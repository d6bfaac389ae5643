//! Shares a bounded resource between tenants and other clients, by max-min fairness.
//!
//! A [`Party`] may use whatever is free. When the resource is scarce, the party that holds least is
//! served first, and the party that holds most is asked to give way. [`Ledger`] makes these
//! decisions without I/O, [`Pool`] offers them to async tasks, and [`Slots`] to listeners.

mod ledger;
mod party;
mod pool;
mod slots;

pub use self::ledger::{Decision, Ledger, Policy, Ticket, Use};
pub use self::party::{Party, network_of};
pub use self::pool::{Permit, Pool, Request};
pub use self::slots::{Activity, GRACE, Newcomer, Slot, Slots};
