//! Format versioning of the data that nodes store and exchange.
//!
//! Every log entry records its format, and every state records the newest format that it contains.
//! A binary reads a range of formats and writes the one that the cluster has agreed on, the cluster
//! level. A node that meets an unsupported format stops instead of guessing.
//!
//! A node applies entries of every format, but accepts and sends mail only from [`OLDEST_LEVEL`] on.
//! Only the state machines therefore know what older formats lack (`legacy`).

use std::fmt;

/// The oldest format that this version can read.
pub const OLDEST_FORMAT: u32 = 1;
/// The oldest cluster level at which this version serves. A starting node raises an older one.
pub const OLDEST_LEVEL: u32 = 6;
/// The newest format that this version can read.
pub const FORMAT: u32 = 7;

/// An inclusive range of format versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Formats {
    /// The oldest format in the range.
    pub oldest: u32,
    /// The newest format in the range.
    pub newest: u32,
}

/// The formats that this version can read.
pub const FORMATS: Formats = Formats { oldest: OLDEST_FORMAT, newest: FORMAT };

/// The formats that the running program can read. Product code uses this function instead of the
/// constants, so that `mtad-next` can be one format ahead.
#[must_use]
pub fn formats() -> Formats {
    Formats { newest: FORMAT + u32::from(convoy_base::next_release::is_simulated()), ..FORMATS }
}

impl fmt::Display for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            return write!(f, "format {}", self.newest);
        }
        write!(f, "formats {} to {}", self.oldest, self.newest)
    }
}

/// Some data is in a format that this version cannot read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} is in format {found}, and mtad {} reads {reads}: {}",
    convoy_base::version(),
    advice(*found, *reads)
)]
pub struct UnknownFormat {
    /// A description of the data, for operators.
    pub what: String,
    /// The format of the data.
    pub found: u32,
    /// The formats that this version can read.
    pub reads: Formats,
}

fn advice(found: u32, reads: Formats) -> &'static str {
    if found > reads.newest {
        "a newer mtad wrote it; install that version here"
    } else {
        "an older mtad wrote it; upgrade by way of the versions in between"
    }
}

impl Formats {
    /// Checks that `found`, the format of `what`, is in this range. A `found` of 0 is treated as
    /// format 1: it occurs in data written before formats were recorded.
    ///
    /// # Errors
    ///
    /// Fails if the format is outside the range.
    pub fn check(self, found: u32, what: impl FnOnce() -> String) -> Result<(), UnknownFormat> {
        let found = found.max(1);
        if (self.oldest..=self.newest).contains(&found) {
            return Ok(());
        }
        Err(UnknownFormat { what: what(), found, reads: self })
    }

    /// The format to write in a cluster whose agreed format version is `level`. A node that does
    /// not know the level yet uses its oldest format.
    pub fn to_write(self, level: u32) -> u32 {
        level.clamp(self.oldest, self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_outside_the_range_are_refused_with_advice() {
        let reads = Formats { oldest: 2, newest: 3 };
        for (found, expected) in [
            (0, Err("p0 is in format 1, and mtad V reads formats 2 to 3: an older mtad")),
            (1, Err("p0 is in format 1, and mtad V reads formats 2 to 3: an older mtad")),
            (2, Ok(())),
            (3, Ok(())),
            (4, Err("p0 is in format 4, and mtad V reads formats 2 to 3: a newer mtad")),
        ] {
            let checked = reads.check(found, || "p0".to_owned());
            let said =
                checked.map_err(|error| error.to_string().replace(convoy_base::version(), "V"));
            match (said, expected) {
                (Ok(()), Ok(())) => {}
                (Err(said), Err(begin)) => assert!(said.starts_with(begin), "{said}"),
                (said, _) => panic!("{found}: {said:?}"),
            }
        }
    }

    #[test]
    fn the_written_format_follows_the_cluster_level() {
        let reads = Formats { oldest: 2, newest: 3 };
        for (level, written) in [(0, 2), (2, 2), (3, 3), (4, 3)] {
            assert_eq!(reads.to_write(level), written, "{level}");
        }
    }

    #[test]
    fn a_range_is_displayed_as_text() {
        assert_eq!(Formats { oldest: 1, newest: 1 }.to_string(), "format 1");
        assert_eq!(Formats { oldest: 1, newest: 2 }.to_string(), "formats 1 to 2");
    }
}
