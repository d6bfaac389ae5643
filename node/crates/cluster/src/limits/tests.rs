//! Tests of the lease protocol for shared limits.

mod driver;
mod lessee;
mod model;
