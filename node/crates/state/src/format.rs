//! Formats: versions of what nodes keep on disk and send to each other.
//!
//! Every entry says in which format it is, and every state which is the newest in it. A program
//! reads a range of them and writes the one that the cluster has agreed on, its level. What it does
//! not read it never guesses at: the node stops instead.

use std::fmt;

/// The oldest format that this program reads.
pub const OLDEST_FORMAT: u32 = 1;
/// The newest one. The feature `next-format` makes a program that is one ahead, for the test that
/// upgrades a running cluster.
pub const FORMAT: u32 = if cfg!(feature = "next-format") { 3 } else { 2 };

/// A range of formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Formats {
    /// From this one on.
    pub oldest: u32,
    /// Up to this one.
    pub newest: u32,
}

/// What this program reads.
pub const FORMATS: Formats = Formats { oldest: OLDEST_FORMAT, newest: FORMAT };

impl fmt::Display for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            return write!(f, "format {}", self.newest);
        }
        write!(f, "formats {} to {}", self.oldest, self.newest)
    }
}

/// Something is in a format that this program does not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} is in format {found}, and mtad {} reads {reads}: {}",
    convoy_base::VERSION,
    advice(*found, *reads)
)]
pub struct UnknownFormat {
    /// What, for operators.
    pub what: String,
    /// Its format.
    pub found: u32,
    /// What this program reads.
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
    /// Is `what` in one of them? 0, from before formats were noted, means 1.
    ///
    /// # Errors
    ///
    /// When it is not.
    pub fn check(self, found: u32, what: impl FnOnce() -> String) -> Result<(), UnknownFormat> {
        let found = found.max(1);
        if (self.oldest..=self.newest).contains(&found) {
            return Ok(());
        }
        Err(UnknownFormat { what: what(), found, reads: self })
    }

    /// The one to write in a cluster of this level. A node that knows of no cluster begins with
    /// its oldest.
    pub fn to_write(self, level: u32) -> u32 {
        level.clamp(self.oldest, self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_read_and_the_rest_refused_with_advice() {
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
                checked.map_err(|error| error.to_string().replace(convoy_base::VERSION, "V"));
            match (said, expected) {
                (Ok(()), Ok(())) => {}
                (Err(said), Err(begin)) => assert!(said.starts_with(begin), "{said}"),
                (said, _) => panic!("{found}: {said:?}"),
            }
        }
    }

    #[test]
    fn what_is_written_is_what_the_cluster_agreed_on() {
        let reads = Formats { oldest: 2, newest: 3 };
        for (level, written) in [(0, 2), (2, 2), (3, 3), (4, 3)] {
            assert_eq!(reads.to_write(level), written, "{level}");
        }
    }

    #[test]
    fn ranges_are_words() {
        assert_eq!(Formats { oldest: 1, newest: 1 }.to_string(), "format 1");
        assert_eq!(Formats { oldest: 1, newest: 2 }.to_string(), "formats 1 to 2");
    }
}
