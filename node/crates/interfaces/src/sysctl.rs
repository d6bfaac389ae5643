//! Kernel settings that affect floating addresses.

use std::{fs, io};

/// The mode of reverse path filtering (RFC 3704).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpFilter {
    Off,
    /// Drops a packet unless the route back to its sender uses the interface that it arrived on.
    Strict,
    Loose,
}

/// The mode that applies to an interface: the higher one of its own value and that of `all`.
///
/// # Errors
///
/// Fails if `/proc/sys` cannot be read or has no such interface.
pub fn rp_filter(interface: &str) -> io::Result<RpFilter> {
    let read = |name: &str| -> io::Result<i32> {
        let text = fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"))?;
        text.trim().parse().map_err(io::Error::other)
    };
    Ok(match read("all")?.max(read(interface)?) {
        0 => RpFilter::Off,
        1 => RpFilter::Strict,
        _ => RpFilter::Loose,
    })
}
