//! Tests of the partition state machine.

mod count;
mod duplicates;
mod model;
mod table;
mod tenants;
