//! The script, the style sheet and the icon. The source files are joined, so that a page needs few
//! of the listener's connections.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

use hyper::header::{CACHE_CONTROL, HeaderValue};

use crate::response::{self, Response};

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

/// A hash of the assets. It is part of their URLs, so browsers can cache them indefinitely.
pub(crate) fn version() -> u64 {
    static VERSION: LazyLock<u64> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        [SCRIPT, STYLE, ICON].hash(&mut hasher);
        hasher.finish()
    });
    *VERSION
}

/// The asset at `path`, which any client may read.
pub(crate) fn find(path: &str) -> Option<Response> {
    let mut response = match path {
        "console.js" => response::new("text/javascript; charset=utf-8", SCRIPT),
        "console.css" => response::new("text/css; charset=utf-8", STYLE),
        "icon.svg" => response::new("image/svg+xml", ICON),
        _ => return None,
    };
    let indefinitely = HeaderValue::from_static("max-age=31536000, immutable");
    response.headers_mut().insert(CACHE_CONTROL, indefinitely);
    Some(response)
}
