//! Bounce classification by regular expression: the first matching pattern decides the category.

use std::sync::{Arc, LazyLock};

use fancy_regex::Regex;

use super::builtin_categories::BUILTIN;
use crate::syntax::value::compile;

/// The category of a bounce that no pattern matches.
const OTHER: &str = "other";
/// The category of successful deliveries. Pattern lists written for PowerMTA assign it with the
/// pattern `/^2.\d+.\d+;/`.
const SUCCESS: &str = "success";
/// Only this many leading bytes of a text are matched.
const MAX_TEXT_BYTES: usize = 4_096;

/// One line of `<bounce-category-patterns>`.
#[derive(Clone, Debug)]
pub(crate) struct CategoryRule {
    pub(crate) regex: Regex,
    pub(crate) category: String,
}

/// An ordered list of category patterns.
#[derive(Clone, Debug)]
pub(crate) struct BounceCategories {
    rules: Vec<CategoryRule>,
    has_success: bool,
}

static BUILTIN_RULES: LazyLock<Arc<BounceCategories>> = LazyLock::new(|| {
    let rule = |(pattern, category): &(&str, &str)| CategoryRule {
        regex: compile(pattern).expect("a test compiles every built-in pattern"),
        category: (*category).to_owned(),
    };
    Arc::new(BounceCategories::new(BUILTIN.iter().map(rule).collect()))
});

impl BounceCategories {
    pub(crate) fn new(rules: Vec<CategoryRule>) -> Self {
        let mut all = Self { rules, has_success: false };
        all.has_success = all.category("2.0.0;") == SUCCESS;
        all
    }

    /// The category of successful deliveries. It is empty for most pattern lists.
    pub(crate) const fn delivery_category(&self) -> &'static str {
        if self.has_success { SUCCESS } else { "" }
    }

    /// The default list, used when there is no `<bounce-category-patterns>`. It is compiled once.
    pub(crate) fn builtin() -> Arc<Self> {
        BUILTIN_RULES.clone()
    }

    /// The category of `status;type;reply`, for instance `5.1.1;smtp;550 unknown user`.
    pub(crate) fn category(&self, text: &str) -> &str {
        let end = (0..=MAX_TEXT_BYTES.min(text.len())).rev().find(|i| text.is_char_boundary(*i));
        let text = &text[..end.unwrap_or(0)];
        // A pattern that exceeds its backtracking limit counts as not matching.
        let found = self.rules.iter().find(|r| r.regex.is_match(text).unwrap_or(false));
        found.map_or(OTHER, |rule| &rule.category)
    }
}
