//! Summary statistics over several rounds.

use std::fmt;

/// The median and range of several values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The minimum.
    pub min: f64,
    /// The maximum.
    pub max: f64,
}

impl Spread {
    /// Summarizes the values; `None` if there are none.
    #[must_use]
    pub fn of(figures: &[f64]) -> Option<Self> {
        let mut sorted = figures.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median = if sorted.len() % 2 == 1 {
            sorted[middle]
        } else {
            f64::midpoint(sorted[middle - 1], sorted[middle])
        };
        Some(Self { median, min, max })
    }

    /// Multiplies the median and the range by a factor.
    #[must_use]
    pub fn times(self, factor: f64) -> Self {
        let [median, min, max] = [self.median, self.min, self.max].map(|figure| figure * factor);
        Self { median, min, max }
    }

    /// Collapses the range, so that only the median is printed.
    #[must_use]
    pub const fn median_only(self) -> Self {
        Self { median: self.median, min: self.median, max: self.median }
    }
}

/// Prints `12.3 (11.0-14.1)`, or only the median if the minimum and maximum print the same.
impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = f.precision().unwrap_or(1);
        let [median, min, max] =
            [self.median, self.min, self.max].map(|figure| format!("{figure:.digits$}"));
        if min == max {
            return f.write_str(&median);
        }
        write!(f, "{median} ({min}-{max})")
    }
}

/// The quantile `part` (0 to 1) of sorted values, by nearest rank; 0 if there are none.
#[must_use]
pub fn quantile(sorted: &[u32], part: f64) -> u32 {
    let rank = (part * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_range_are_computed_and_formatted() {
        assert_eq!(Spread::of(&[]), None);
        let spread = Spread::of(&[3.0, 1.0, 2.0]).expect("the input is not empty");
        assert_eq!((spread.median, spread.min, spread.max), (2.0, 1.0, 3.0));
        assert_eq!(format!("{spread:.0}"), "2 (1-3)");
        let spread = Spread::of(&[4.0, 1.0]).expect("the input is not empty");
        assert_eq!(spread.median, 2.5);
        assert_eq!(format!("{:.1}", Spread::of(&[2.0, 2.01]).expect("figures")), "2.0");
    }

    #[test]
    fn quantiles_use_the_nearest_rank() {
        let sorted: Vec<u32> = (1..=100).collect();
        assert_eq!([0.5, 0.99, 1.0].map(|part| quantile(&sorted, part)), [50, 99, 100]);
        assert_eq!(quantile(&[7], 0.5), 7);
        assert_eq!(quantile(&[], 0.5), 0);
    }
}
