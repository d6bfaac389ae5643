//! Cluster-wide limits: their definitions, a node's share, and the pacing of events at that share.

mod allocator;
mod key;
pub mod rate_limiter;
pub mod shared_rate;

pub use self::allocator::{DEMAND_TTL, LimitAllocator, LocalAllocator, Share, Usage};
pub use self::key::{LimitKey, LimitKind, LimitSpec};
