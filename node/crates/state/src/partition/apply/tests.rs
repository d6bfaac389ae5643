//! Tests of the partition state machine.

mod count;
mod duplicates;
mod model;
mod reasons;
mod table;
mod tenants;
