//! The script, the style sheet and the icon. The source files are joined, so that a page needs few
//! of the listener's connections.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("../assets/uplot/uPlot.iife.min.js"),
    include_str!("../assets/theme.js"),
    include_str!("../assets/live.js"),
    include_str!("../assets/charts.js"),
    include_str!("../assets/keyboard.js"),
);

const STYLE: &str = concat!(
    include_str!("../assets/uplot/uPlot.min.css"),
    include_str!("../assets/layout.css"),
    include_str!("../assets/components.css"),
    include_str!("../assets/pages.css"),
    include_str!("../assets/reports.css"),
);

const ICON: &str = include_str!("../assets/icon.svg");

/// The name, media type and text of each.
pub(crate) const ALL: [(&str, &str, &str); 3] = [
    ("console.js", "text/javascript; charset=utf-8", SCRIPT),
    ("console.css", "text/css; charset=utf-8", STYLE),
    ("icon.svg", "image/svg+xml", ICON),
];

/// A hash of the assets. It is part of their URLs, so browsers can cache them indefinitely.
pub(crate) fn version() -> u64 {
    static VERSION: LazyLock<u64> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        [SCRIPT, STYLE, ICON].hash(&mut hasher);
        hasher.finish()
    });
    *VERSION
}
