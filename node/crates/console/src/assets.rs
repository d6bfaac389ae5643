//! The script, the style sheet and the icon. The source files are joined, so that a page needs few
//! of the listener's connections.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

pub(crate) const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("../assets/uplot/uPlot.iife.min.js"),
    include_str!("../assets/theme.js"),
    include_str!("../assets/live.js"),
    include_str!("../assets/charts.js"),
    include_str!("../assets/keyboard.js"),
);

pub(crate) const STYLE: &str = concat!(
    include_str!("../assets/uplot/uPlot.min.css"),
    include_str!("../assets/layout.css"),
    include_str!("../assets/components.css"),
    include_str!("../assets/pages.css"),
    include_str!("../assets/reports.css"),
);

pub(crate) const ICON: &str = include_str!("../assets/icon.svg");

/// A hash of the assets. It is part of their URLs, so browsers can cache them indefinitely.
pub(crate) fn version() -> u64 {
    static VERSION: LazyLock<u64> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        [SCRIPT, STYLE, ICON].hash(&mut hasher);
        hasher.finish()
    });
    *VERSION
}
