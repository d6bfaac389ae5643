//! Tests of the partition state machine.

mod duplicates;
mod model;
mod table;
