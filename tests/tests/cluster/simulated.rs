//! The tests that assert how long something takes. They run in virtual time.

mod chaos;
mod clocks;
mod distance;
mod half_broken;
mod maintenance;
mod middlebox;
mod stalls;
mod stop;
