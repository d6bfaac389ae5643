//! The limits of the stored waves of refusals.

/// The most waves, including those that have ended.
pub const MAX_WAVES: usize = 1000;
/// The most waves that are confined to named tenants.
pub const MAX_OF_TENANTS: usize = 800;
/// The most waves that are confined to one named tenant.
pub const MAX_PER_TENANT: usize = 20;
/// How long a wave is kept after its end, unless it must make room.
pub const KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// The most kinds of replies in a wave. Further ones are left out.
pub const MAX_KINDS: usize = 32;
/// The longest name in a wave's scope and kinds.
pub const MAX_NAME_BYTES: usize = 255;
/// The longest text of a hold. A wave's reply and evidence are cut off at this size.
pub const MAX_TEXT_BYTES: usize = 1000;
