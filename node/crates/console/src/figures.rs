//! Formats numbers for the templates. Performs no I/O.

use convoy_proto::format;

/// The ways in which a template shows a number.
pub(crate) trait Figure: Copy + Into<u64> {
    /// With commas between the thousands.
    fn grouped(self) -> String {
        let mut text = self.into().to_string();
        for at in (1..text.len()).rev().skip(2).step_by(3) {
            text.insert(at, ',');
        }
        text
    }

    /// As a count of `noun`, whose plural ends in `s`.
    fn of(self, noun: &str) -> String {
        format!("{} {noun}{}", self.grouped(), if self.into() == 1 { "" } else { "s" })
    }

    /// As a size in bytes, in the largest unit that fits.
    fn size(self) -> String {
        let bytes = self.into();
        let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
        match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
            Some((unit, shift)) => format!("{} {unit}", format::kbytes(bytes >> (shift - 10))),
            None => format!("{bytes} B"),
        }
    }

    /// As a size in bytes, in kilobytes and without a unit.
    fn kbytes(self) -> String {
        format::kbytes(self.into())
    }

    /// As a time in milliseconds since 1970, in the node's time zone. Empty for 0.
    fn time(self) -> String {
        format::time(self.into())
    }

    /// As a duration in milliseconds.
    fn period(self) -> String {
        format::age(self.into() / 1000).replace("h0m", "h").replace("d0h", "d")
    }
}

impl Figure for u64 {}
impl Figure for u32 {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_formatted() {
        let grouped = [0u64, 999, 1000, 123_456, 1_234_567].map(Figure::grouped);
        assert_eq!(grouped, ["0", "999", "1,000", "123,456", "1,234,567"]);
        assert_eq!([1u64, 2000].map(|n| n.of("queue")), ["1 queue", "2,000 queues"]);
        assert_eq!([1023u64, 1536, 3 << 30].map(Figure::size), ["1023 B", "1.5 KiB", "3.0 GiB"]);
        assert_eq!([300_000u64, 3_600_000, 4_200_000].map(Figure::period), ["5m", "1h", "1h10m"]);
    }
}
