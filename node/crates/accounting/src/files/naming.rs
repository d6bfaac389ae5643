//! Naming of accounting files: the configured path `acct.csv` yields `acct-2016-05-29-0000.csv` and
//! so on.

use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;

use crate::format::fields;

/// A configured path, split into directory, stem and extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The directory that holds the files.
    pub directory: PathBuf,
    stem: String,
    /// The extension including its dot; may be empty.
    extension: String,
}

impl Naming {
    /// Splits a configured path. A relative path is resolved against `base`.
    pub fn new(base: &Path, configured: &str) -> Self {
        let path = base.join(configured);
        let text = |part: Option<&std::ffi::OsStr>| {
            part.map_or_else(String::new, |p| p.to_string_lossy().into_owned())
        };
        Self {
            directory: path.parent().unwrap_or(base).to_owned(),
            stem: text(path.file_stem()),
            extension: path.extension().map_or_else(String::new, |e| format!(".{}", text(Some(e)))),
        }
    }

    /// The name of the `number`-th file of a day.
    pub(crate) fn file(&self, date: &str, number: u32) -> String {
        format!("{}-{date}-{number:04}{}", self.stem, self.extension)
    }

    /// A shell glob that matches all files of the series.
    pub fn pattern(&self) -> PathBuf {
        self.directory.join(format!("{}-*{}", self.stem, self.extension))
    }

    /// Whether `name` is a file of this series, of any date.
    pub(crate) fn owns(&self, name: &str) -> bool {
        self.parts(name).is_some()
    }

    /// Parses the date and number from a file name of this series.
    pub(crate) fn parts<'a>(&self, name: &'a str) -> Option<(&'a str, u64)> {
        let middle = name
            .strip_prefix(&self.stem)
            .and_then(|rest| rest.strip_suffix(&self.extension))
            .and_then(|rest| rest.strip_prefix('-'));
        let (date, number) = middle.and_then(|middle| middle.rsplit_once('-'))?;
        let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        let date_shape = date.len() == 10
            && date.bytes().enumerate().all(|(i, b)| match i {
                4 | 7 => b == b'-',
                _ => b.is_ascii_digit(),
            });
        let is_number = number.len() >= 4 && digits(number);
        (date_shape && is_number).then_some(())?;
        Some((date, number.parse().ok()?))
    }
}

/// The date of `at`, formatted as in file names.
pub(crate) fn date(at: Timestamp, utc_offset_s: i32) -> String {
    fields::local(at, utc_offset_s).strftime("%Y-%m-%d").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_date_and_number() {
        let check = |configured: &str, number, expected: &str| {
            let naming = Naming::new(Path::new("/srv"), configured);
            let name = naming.file("2016-05-29", number);
            assert_eq!(naming.directory.join(&name), Path::new(expected));
            assert!(naming.owns(&name), "{name}");
        };
        check("acct.csv", 0, "/srv/acct-2016-05-29-0000.csv");
        check("logs/acct.csv", 12, "/srv/logs/acct-2016-05-29-0012.csv");
        check("/var/log/acct.b.csv", 9999, "/var/log/acct.b-2016-05-29-9999.csv");
        check("acct", 10_000, "/srv/acct-2016-05-29-10000");
        let pattern = Naming::new(Path::new("/srv"), "logs/acct.csv").pattern();
        assert_eq!(pattern, Path::new("/srv/logs/acct-*.csv"));
    }

    #[test]
    fn series_recognizes_only_its_own_file_names() {
        let naming = Naming::new(Path::new("/srv"), "acct.csv");
        let check = |name: &str, expected| assert_eq!(naming.owns(name), expected, "{name}");
        check("acct-2016-05-29-0000.csv", true);
        check("acct.csv", false);
        check("acct-b-2016-05-29-0000.csv", false);
        check("acct-2016-05-29-0000.csv.gz", false);
        check("acct-2016-05-29-000.csv", false);
        check("acct-2016x05-29-0000.csv", false);
        check("diag-2016-05-29-0000.csv", false);
    }

    #[test]
    fn days_follow_the_time_zone() {
        let at = Timestamp(1_464_477_051_000);
        assert_eq!(date(at, 0), "2016-05-28");
        assert_eq!(date(at, 7200), "2016-05-29");
    }
}
