//! Bounce classification by regular expression: the first matching pattern decides the category.
//!
//! Delivery acts on the cause that the reply table gives a reply. So that the two do not contradict
//! each other, the built-in patterns choose only among the categories that fit that cause.

mod by_cause;

use std::sync::{Arc, LazyLock};

use convoy_message::outcome::Stage;
use regex::bytes::{Captures, Regex, RegexBuilder};

use super::builtin_categories::{BLOCKLIST_HOST, BUILTIN, DOUBT, Evidence, OTHER};
use super::reply_table::{Echoes, Reading, masking};

/// The category of successful deliveries. Pattern lists written for PowerMTA assign it with the
/// pattern `/^2.\d+.\d+;/`.
const SUCCESS: &str = "success";
/// Only this many leading bytes of a text are matched.
const MAX_TEXT_BYTES: usize = 4_096;

/// A URL, an address or a host name.
const NAME: &str = concat!(
    r#"https?://[^\s<>]+|[^\s<>;:,()\[\]"']+@[^\s<>;:,()\[\]"']*\w"#,
    r"|\b[\w-]+(\.[\w-]+)*\.[a-z]{2,}\b",
);
/// An enhanced status code for a failure within a reply.
const STATUS: &str = r"[\s#(-]([45]\.\d{1,3}\.\d{1,3})([\s):;]|$)";

/// One line of `<bounce-category-patterns>`.
#[derive(Clone, Debug)]
pub(crate) struct CategoryRule {
    pub(crate) regex: fancy_regex::Regex,
    pub(crate) category: String,
}

/// An ordered list of category patterns.
#[derive(Clone, Debug)]
pub(crate) struct BounceCategories {
    /// The configured patterns, or `None` for the built-in ones.
    rules: Option<Vec<CategoryRule>>,
    has_success: bool,
}

impl BounceCategories {
    pub(crate) fn new(rules: Vec<CategoryRule>) -> Self {
        let mut all = Self { rules: Some(rules), has_success: false };
        all.has_success =
            all.category("2.0.0;", Reading::default(), Stage::Recipient, &Echoes::default())
                == SUCCESS;
        all
    }

    /// The category of successful deliveries. It is empty for most pattern lists.
    pub(crate) const fn delivery_category(&self) -> &'static str {
        if self.has_success { SUCCESS } else { "" }
    }

    /// The built-in and the configured categories, with repetitions.
    pub(crate) fn names(&self) -> Vec<&str> {
        let builtin = BUILTIN.iter().flat_map(|(_, patterns)| *patterns);
        let mut names: Vec<&str> = builtin.map(|(_, category)| *category).collect();
        names.extend(self.rules.iter().flatten().map(|rule| rule.category.as_str()));
        names.push(OTHER);
        names
    }

    /// The default list, used when there is no `<bounce-category-patterns>`.
    pub(crate) fn builtin() -> Arc<Self> {
        LazyLock::force(&BUILTIN_RULES);
        Arc::new(Self { rules: None, has_success: false })
    }

    /// The category of `status;type;reply`, for instance `5.1.1;smtp;550 unknown user`. Only the
    /// built-in patterns consider the reading of the reply, the stage and the echoes.
    pub(crate) fn category(
        &self,
        text: &str,
        reading: Reading,
        stage: Stage,
        echoes: &Echoes,
    ) -> &str {
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let Some(rules) = &self.rules else {
            return BUILTIN_RULES.category_for(text, reading, stage, echoes);
        };
        // A pattern that exceeds its backtracking limit counts as not matching.
        let found = rules.iter().find(|r| r.regex.is_match(text).unwrap_or(false));
        found.map_or(OTHER, |rule| &rule.category)
    }
}

/// The compiled built-in patterns. They do not backtrack, so no reply can make one fail to match.
struct BuiltinRules {
    rules: Vec<(Evidence, Regex, &'static str)>,
    doubt: Regex,
    blocklist_host: Regex,
    name: Regex,
    status: Regex,
}

static BUILTIN_RULES: LazyLock<BuiltinRules> = LazyLock::new(|| {
    let compile = |pattern: &str| {
        let regex = RegexBuilder::new(pattern).unicode(false).build();
        regex.expect("a test compiles every built-in pattern")
    };
    let rules = BUILTIN.iter().flat_map(|(evidence, patterns)| {
        patterns.iter().map(move |(pattern, category)| (*evidence, compile(pattern), *category))
    });
    BuiltinRules {
        rules: rules.collect(),
        doubt: compile(DOUBT),
        blocklist_host: compile(BLOCKLIST_HOST),
        name: compile(NAME),
        status: compile(STATUS),
    }
});

impl BuiltinRules {
    fn category_for(
        &self,
        text: &str,
        reading: Reading,
        stage: Stage,
        echoes: &Echoes,
    ) -> &'static str {
        let text = masking::without_quotations(text);
        let names_a_cause = |word: &str| {
            self.category(&format!("5.0.0;smtp;550 {word}"), Reading::default(), Stage::Recipient)
                != OTHER
        };
        let masked = echoes.mask(&masking::normalized(&text), names_a_cause);
        self.category(&masked.unwrap_or(text), reading, stage)
    }

    fn category(&self, text: &str, reading: Reading, stage: Stage) -> &'static str {
        let (status, diagnostic) = text.split_once(';').unwrap_or((text, ""));
        let status = self.stated_status(status, diagnostic);
        let text = [status.as_bytes(), b";", &self.without_names(diagnostic)].concat();
        // The weakest evidence that is accepted. A temporary failure proves nothing about an
        // address, even if the message has expired because of it.
        let weakest = if !status.starts_with('5') || self.doubt.is_match(&text) {
            Evidence::None
        } else {
            match stage {
                Stage::Session => Evidence::None,
                Stage::Recipient if !diagnostic.starts_with("smtp;4") => Evidence::Vague,
                Stage::Recipient | Stage::Content => Evidence::Explicit,
            }
        };
        let mut accepted = self.rules.iter().filter(|(evidence, _, category)| {
            *evidence <= weakest && by_cause::allows(reading, &status, category)
        });
        let worded = accepted.find(|(_, regex, _)| regex.is_match(&text)).map(|rule| rule.2);
        worded.or_else(|| by_cause::implied(reading, &status)).unwrap_or(OTHER)
    }

    /// The status code that the server stated. It may stand anywhere in the reply, as in qmail's
    /// `(#5.7.1)`. The 5.1.1 that `smtp-553-means-invalid-mailbox` assumes does not count.
    fn stated_status(&self, status: &str, diagnostic: &str) -> String {
        let is_assumed = status == "5.1.1" && diagnostic.starts_with("smtp;553");
        let Some((class, rest)) = status.split_once('.') else { return status.to_owned() };
        if rest != "0.0" && !is_assumed {
            return status.to_owned();
        }
        let stated = self.status.captures(diagnostic.as_bytes()).and_then(|found| found.get(1));
        let stated = stated.and_then(|found| diagnostic.get(found.range()));
        stated
            .filter(|code| code.starts_with(class))
            .map_or_else(|| format!("{class}.0.0"), str::to_owned)
    }

    /// The text in lower case, without the names in it. A word in `spam@blocked.example` says
    /// nothing about the cause.
    fn without_names(&self, text: &str) -> Vec<u8> {
        let placeholder = |found: &Captures<'_>| -> &[u8] {
            let name = &found[0];
            if name.contains(&b'@') && !name.contains(&b'/') {
                b"@"
            } else if self.blocklist_host.is_match(name) {
                b"dnsbl"
            } else {
                b"_"
            }
        };
        self.name.replace_all(text.trim_end().as_bytes(), placeholder).to_ascii_lowercase()
    }
}
