//! The mail of a campaign: an HTML newsletter whose tracking links differ per recipient.
//!
//! The markup is that of a template editor, with nested tables and inline styles. The prose is
//! random, so that the text compresses about as well as a real newsletter does.

use std::fmt::Write as _;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

/// The number of links that differ per recipient.
pub const LINKS: usize = 24;
/// The range for the length of a link's token.
const TOKEN_LENGTHS: std::ops::RangeInclusive<usize> = 40..=120;
const TOKEN_ALPHABET: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Appends whole lines of text to a body, in a transfer encoding or dot-stuffed.
pub type Encoder = fn(&str, &mut String);

/// One issue of a newsletter.
#[derive(Clone, Debug)]
pub struct Newsletter {
    seed: u32,
    encoder: Encoder,
    articles: Vec<Article>,
    /// The encoded lines after the last link.
    footer: String,
}

#[derive(Clone, Debug)]
struct Article {
    /// The encoded lines before the link.
    text: String,
    /// The line with the link, before and after the token. It is encoded for each recipient.
    link: [String; 2],
}

impl Newsletter {
    /// Generates an issue of about `size` bytes before encoding, but with at least one paragraph
    /// per link. The seed determines the text and the tokens.
    #[must_use]
    pub fn new(size: usize, seed: u32, encoder: Encoder) -> Self {
        let mut writer = Writer::new(seed);
        let encode = |text: &str| {
            let mut out = String::new();
            encoder(text, &mut out);
            out
        };
        let footer = writer.footer();
        let (mut text, mut length) = (writer.head(), footer.len());
        let mut articles = Vec::new();
        for number in 1..=LINKS {
            let link = writer.link();
            length += link.concat().len() + TOKEN_LENGTHS.start().midpoint(*TOKEN_LENGTHS.end());
            text += &writer.heading();
            text += &writer.paragraph();
            while length + text.len() + PARAGRAPH_BYTES / 2 < size * number / LINKS {
                text += &writer.paragraph();
            }
            length += text.len();
            articles.push(Article { text: encode(&text), link });
            text = ARTICLE_END.to_owned();
        }
        Self { seed, encoder, articles, footer: encode(&footer) }
    }

    /// The tokens in the links of recipient `number`.
    pub fn tokens(&self, number: u32) -> impl Iterator<Item = String> {
        let mut rng = StdRng::seed_from_u64(u64::from(self.seed) << 32 | u64::from(number));
        (0..LINKS).map(move |_| {
            let mut token = vec![0; rng.random_range(TOKEN_LENGTHS)];
            rng.fill_bytes(&mut token);
            for byte in &mut token {
                *byte = TOKEN_ALPHABET[usize::from(*byte % 64)];
            }
            String::from_utf8(token).expect("the alphabet is ASCII")
        })
    }

    /// Appends the body for recipient `number`.
    pub fn write_body(&self, number: u32, out: &mut String) {
        self.write(self.tokens(number), out);
    }

    /// Appends the body as a mail merge template, with the variables of [`Self::variables`].
    pub fn write_template(&self, out: &mut String) {
        self.write((0..LINKS).map(|link| format!("[link{link}]")), out);
    }

    /// The argument of `XDFN` that turns the template into the body for recipient `number`.
    #[must_use]
    pub fn variables(&self, number: u32) -> String {
        let mut text = String::new();
        for (link, token) in self.tokens(number).enumerate() {
            let _infallible = write!(text, " link{link}=\"{token}\"");
        }
        text
    }

    fn write(&self, tokens: impl Iterator<Item = String>, out: &mut String) {
        let mut line = String::new();
        for (Article { text, link: [before, after] }, token) in self.articles.iter().zip(tokens) {
            out.push_str(text);
            line.clear();
            line.extend([before.as_str(), &token, after]);
            (self.encoder)(&line, out);
        }
        out.push_str(&self.footer);
    }
}

/// The [`Encoder`] that changes nothing.
pub fn unencoded(text: &str, out: &mut String) {
    out.push_str(text);
}

/// The typical size of a paragraph with its markup.
const PARAGRAPH_BYTES: usize = 600;
const TABLE: &str = "<table role=\"presentation\" width=\"100%\" cellpadding=\"0\" \
    cellspacing=\"0\" border=\"0\"";
const ARTICLE_END: &str = "            </table>\r\n          </td>\r\n        </tr>\r\n";
const COLOURS: &[&str] = &["#1a1a2e", "#333333", "#0f4c81", "#5c677d", "#b23a48", "#2d6a4f"];
const FONTS: &[&str] = &["Helvetica, Arial, sans-serif", "Georgia, 'Times New Roman', serif"];
const SHORT_WORDS: &[&str] = &[
    "the", "and", "of", "to", "a", "in", "for", "with", "your", "our", "is", "this", "that", "on",
    "new", "you", "from", "more", "at", "we", "are", "all", "week", "every", "how", "can", "best",
];
const SYLLABLES: &[&str] = &[
    "an", "ber", "cal", "con", "de", "dis", "el", "er", "fin", "for", "gar", "har", "in", "ing",
    "kel", "la", "light", "ly", "mar", "mund", "mo", "ni", "or", "out", "per", "pro", "qui", "re",
    "sea", "son", "ster", "ta", "ter", "tion", "tra", "un", "val", "ver", "win", "wood",
];
/// The number of long words in an issue's vocabulary.
const VOCABULARY: usize = 2000;

/// Writes the pieces of an issue, each as whole lines.
struct Writer {
    rng: StdRng,
    vocabulary: Vec<String>,
}

impl Writer {
    fn new(seed: u32) -> Self {
        let mut writer = Self { rng: StdRng::seed_from_u64(!u64::from(seed)), vocabulary: vec![] };
        for _ in 0..VOCABULARY {
            let word =
                (0..writer.rng.random_range(2..=3)).map(|_| writer.pick(SYLLABLES)).collect();
            writer.vocabulary.push(word);
        }
        writer
    }

    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from.choose(&mut self.rng).copied().unwrap_or_default()
    }

    /// A long word. Those at the start of the vocabulary are the most frequent.
    fn word(&mut self) -> String {
        let most = self.rng.random_range(1..=VOCABULARY);
        self.vocabulary[self.rng.random_range(0..most)].clone()
    }

    fn phrase(&mut self, most_words: usize) -> String {
        let mut text = self.word();
        text[..1].make_ascii_uppercase();
        for _ in 1..self.rng.random_range(most_words / 2..=most_words) {
            text += if self.rng.random_bool(0.06) { ", " } else { " " };
            if self.rng.random_bool(0.45) {
                text += self.pick(SHORT_WORDS);
            } else {
                text += &self.word();
            }
        }
        text
    }

    fn style(&mut self, font_size: u32) -> String {
        let (top, side) = (self.rng.random_range(0..6) * 4, self.rng.random_range(4..9) * 4);
        let (font, colour) = (self.pick(FONTS), self.pick(COLOURS));
        format!(
            "padding: {top}px {side}px; font-family: {font}; font-size: {font_size}px; \
             line-height: {}px; color: {colour};",
            font_size * 3 / 2
        )
    }

    /// The document up to the first article. Its class selectors start with a dot, and so need
    /// dot-stuffing.
    fn head(&mut self) -> String {
        let mut text = format!(
            "<!DOCTYPE html>\r\n<html lang=\"en\">\r\n  <head>\r\n    <meta name=\"viewport\" \
             content=\"width=device-width, initial-scale=1\">\r\n    <title>{}</title>\r\n    \
             <style type=\"text/css\">\r\n",
            self.phrase(8)
        );
        for size in 12..18 {
            text += &format!(".{} {{ {} }}\r\n", self.word(), self.style(size));
        }
        text + &format!(
            "    </style>\r\n  </head>\r\n  <body style=\"margin: 0; background-color: \
             #f4f4f7;\">\r\n    <center>\r\n      {TABLE} style=\"max-width: 600px;\">\r\n"
        )
    }

    fn heading(&mut self) -> String {
        let (image, alt) = (self.rng.next_u64(), self.phrase(5));
        let (style, title) = (self.style(22), self.phrase(8));
        format!(
            "        <tr>\r\n          <td align=\"center\" valign=\"top\">\r\n            \
             {TABLE}>\r\n              <tr>\r\n                <td style=\"{style}\">\r\n\
             \x20                 <img src=\"https://images.client.example/{image:x}.jpg\" \
             width=\"552\" alt=\"{alt}\" style=\"display: block; border: 0;\">\r\n\
             \x20                 <h2 style=\"margin: 0;\">{title}</h2>\r\n\
             \x20               </td>\r\n              </tr>\r\n"
        )
    }

    fn paragraph(&mut self) -> String {
        let size = self.rng.random_range(14..17);
        let style = self.style(size);
        let mut text = format!(
            "              <tr>\r\n                <td align=\"left\" style=\"{style}\">\r\n"
        );
        for _ in 0..self.rng.random_range(2..=5) {
            text += &format!("                  {}.\r\n", self.phrase(20));
        }
        text + "                </td>\r\n              </tr>\r\n"
    }

    fn link(&mut self) -> [String; 2] {
        let (topic, colour, label) = (self.word(), self.pick(COLOURS), self.phrase(4));
        [
            "              <tr><td align=\"center\"><a href=\"https://click.client.example/c/"
                .to_owned(),
            format!(
                "?utm_content={topic}\" style=\"padding: 12px 24px; background-color: {colour}; \
                 color: #ffffff; text-decoration: none;\">{label} &raquo;</a></td></tr>\r\n"
            ),
        ]
    }

    fn footer(&mut self) -> String {
        let (style, text) = (self.style(12), self.phrase(40));
        format!(
            "{ARTICLE_END}        <tr>\r\n          <td style=\"{style}\">&copy; {text}.</td>\r\n\
             \x20       </tr>\r\n      </table>\r\n    </center>\r\n  </body>\r\n</html>\r\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(newsletter: &Newsletter, number: u32) -> String {
        let mut text = String::new();
        newsletter.write_body(number, &mut text);
        text
    }

    #[test]
    fn recipients_get_the_same_text_with_different_links() {
        let newsletter = Newsletter::new(60_000, 1, unencoded);
        let (one, two) = (body(&newsletter, 1), body(&newsletter, 2));
        assert!(one.len().abs_diff(60_000) < 1500, "{} bytes", one.len());
        assert_ne!(one.len(), two.len());
        assert_eq!(one.lines().zip(two.lines()).filter(|(a, b)| a != b).count(), LINKS);
        assert!(one.is_ascii() && one.lines().all(|line| line.len() < 998));
        assert!(one.contains("\r\n."), "no line begins with a dot");
        assert_eq!(one, body(&Newsletter::new(60_000, 1, unencoded), 1));
    }

    #[test]
    fn the_template_expands_to_the_body() {
        let newsletter = Newsletter::new(30_000, 2, unencoded);
        let mut text = String::new();
        newsletter.write_template(&mut text);
        assert_eq!(text.matches('[').count(), LINKS);
        for variable in newsletter.variables(7).split_whitespace() {
            let (name, value) = variable.split_once('=').unwrap();
            text = text.replace(&format!("[{name}]"), value.trim_matches('"'));
        }
        assert_eq!(text, body(&newsletter, 7));
    }
}
