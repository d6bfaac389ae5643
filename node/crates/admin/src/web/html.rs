//! An HTML builder that escapes all external input. Performs no I/O.
//!
//! Markup is accepted only as string literals. Queue names, SMTP replies and all other runtime text
//! are escaped when they are added.

use std::fmt::Display;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_proto::format::time;
use sha2::{Digest as _, Sha256};

use super::request::Link;

/// The style sheet of all pages.
const STYLE: &str = include_str!("style.css");

/// The `Content-Security-Policy`, which allows the inline style sheet and no other resource.
pub(super) static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = STANDARD.encode(Sha256::digest(STYLE));
    format!(
        "default-src 'none'; style-src 'sha256-{hash}'; form-action 'self'; base-uri 'none'; \
         frame-ancestors 'none'"
    )
});

/// A table cell.
#[derive(Clone, Debug)]
pub(super) enum Cell {
    Text(String),
    /// A right-aligned number.
    Number(String),
    /// A time, which is not wrapped.
    Time(String),
    Link(Link, String),
    /// A right-aligned link, for a heading that sorts.
    Sort(Link, String),
}

impl Cell {
    pub(super) fn text(text: impl Display) -> Self {
        Self::Text(text.to_string())
    }

    pub(super) fn number(number: impl Display) -> Self {
        Self::Number(number.to_string())
    }

    /// A time cell, which is empty for 0.
    pub(super) fn time(at_ms: u64) -> Self {
        Self::Time(time(at_ms))
    }

    /// The cell's CSS `class` attribute.
    const fn class(&self) -> &'static str {
        match self {
            Self::Text(_) => "",
            Self::Number(_) | Self::Sort(..) => " class=\"n\"",
            Self::Time(_) => " class=\"t\"",
            Self::Link(..) => " class=\"l\"",
        }
    }
}

/// A page, or a part of one.
#[derive(Debug, Default)]
pub(super) struct Html(String);

impl Html {
    /// Appends trusted markup without escaping.
    pub(super) fn markup(&mut self, literal: &'static str) -> &mut Self {
        self.0.push_str(literal);
        self
    }

    /// Appends escaped text. It is also safe inside a quoted attribute.
    pub(super) fn text(&mut self, text: impl Display) -> &mut Self {
        for c in text.to_string().chars() {
            match c {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                c if c.is_control() => self.0.push(char::REPLACEMENT_CHARACTER),
                c => self.0.push(c),
            }
        }
        self
    }

    /// Appends the style sheet whose hash is in [`POLICY`].
    pub(super) fn style(&mut self) -> &mut Self {
        self.markup("<style>").markup(STYLE).markup("</style>")
    }

    pub(super) fn link(&mut self, link: &Link, label: impl Display) -> &mut Self {
        self.markup("<a href=\"").text(link.as_str()).markup("\">").text(label).markup("</a>")
    }

    pub(super) fn heading(&mut self, text: impl Display) -> &mut Self {
        self.markup("<h2>").text(text).markup("</h2>")
    }

    pub(super) fn paragraph(&mut self, text: impl Display) -> &mut Self {
        self.markup("<p>").text(text).markup("</p>")
    }

    /// Appends a highlighted warning.
    pub(super) fn warning(&mut self, text: impl Display) -> &mut Self {
        self.markup("<p class=\"warning\">").text(text).markup("</p>")
    }

    /// Appends a definition list of names and values.
    pub(super) fn facts(&mut self, facts: &[(&'static str, String)]) -> &mut Self {
        self.markup("<dl>");
        for (name, value) in facts {
            self.markup("<dt>").markup(name).markup("</dt><dd>").text(value).markup("</dd>");
        }
        self.markup("</dl>")
    }

    /// Appends a table, which scrolls sideways on a narrow screen.
    pub(super) fn table(
        &mut self,
        head: &[Cell],
        rows: impl IntoIterator<Item = Vec<Cell>>,
    ) -> &mut Self {
        self.markup("<div class=\"table\"><table><thead><tr>");
        for cell in head {
            self.markup("<th").markup(cell.class()).markup(">").cell(cell).markup("</th>");
        }
        self.markup("</tr></thead><tbody>");
        for row in rows {
            self.markup("<tr>");
            for cell in &row {
                self.markup("<td").markup(cell.class()).markup(">").cell(cell).markup("</td>");
            }
            self.markup("</tr>");
        }
        self.markup("</tbody></table></div>")
    }

    fn cell(&mut self, cell: &Cell) -> &mut Self {
        match cell {
            Cell::Text(text) | Cell::Number(text) | Cell::Time(text) => self.text(text),
            Cell::Link(link, label) | Cell::Sort(link, label) => self.link(link, label),
        }
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        for (text, expected) in [
            ("a.example/{default}", "a.example/{default}"),
            ("<script>alert(1)</script>", "&lt;script&gt;alert(1)&lt;/script&gt;"),
            ("\" onmouseover='x'", "&quot; onmouseover=&#39;x&#39;"),
            ("&lt; é\u{1b}[31m\r\n", "&amp;lt; é\u{fffd}[31m\u{fffd}\u{fffd}"),
        ] {
            let mut html = Html::default();
            html.text(text);
            assert_eq!(html.into_text(), expected);
        }
    }

    #[test]
    fn every_cell_is_escaped() {
        let hostile = "<b>\"x";
        let mut html = Html::default();
        html.heading(hostile).paragraph(hostile).warning(hostile);
        html.table(&[Cell::text(hostile)], [vec![Cell::text(hostile), Cell::number(hostile)]]);
        let text = html.into_text();
        assert!(!text.contains("<b>") && !text.contains("\"x"), "{text}");
        assert_eq!(text.matches("&lt;b&gt;&quot;x").count(), 6, "{text}");
    }

    #[test]
    fn the_csp_has_the_hash_of_the_style_sheet() {
        let mut html = Html::default();
        html.style();
        let text = html.into_text();
        let sheet = text.strip_prefix("<style>").unwrap().strip_suffix("</style>").unwrap();
        assert!(POLICY.contains(&STANDARD.encode(Sha256::digest(sheet))));
        assert!(!sheet.contains('<') && !sheet.contains("url("));
    }
}
