//! Follows the literal text that a template has produced, to find out whether the next value stands
//! in a link. Text of a branch that is not taken never gets here, and neither do values.

/// Punctuation that follows a link without white space in running text.
const PUNCTUATION: &str = "«»“”„、。「」『』【】！（），";
/// Character references for characters that end a link.
const REFERENCES: [&str; 6] = ["&nbsp;", "&#160;", "&#xa0;", "&quot;", "&lt;", "&gt;"];

/// The place in a word at which the text ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    /// The last characters, one per byte and in lower case.
    recent: u128,
    /// Whether an apostrophe came before the link. Otherwise an apostrophe is a part of it.
    in_apostrophes: bool,
    pub(super) link: Option<Link>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// Whether it has `http://` or `https://`. Otherwise it starts with `<mailto:`.
    pub(super) is_web: bool,
    /// Whether it follows `<`, as the links of `List-Unsubscribe` do.
    pub(super) is_bracketed: bool,
    pub(super) has_parameter: bool,
}

impl Position {
    /// Moves to the end of `literal`.
    pub(super) fn pass(&mut self, literal: &str) {
        let last_word = literal.rfind(ends_word).unwrap_or(0);
        literal[last_word..].chars().for_each(|c| self.step(c));
    }

    fn step(&mut self, c: char) {
        if ends_word(c) {
            *self = Self::default();
        }
        let byte = u8::try_from(c).unwrap_or(u8::MAX).to_ascii_lowercase();
        self.recent = (self.recent << 8) | u128::from(byte);
        let recent = self.recent.to_be_bytes();
        let ends_in = |ends: &[&str]| ends.iter().any(|end| recent.ends_with(end.as_bytes()));
        match c {
            '/' if ends_in(&["http://", "https://"]) => {
                let is_bracketed = ends_in(&["<http://", "<https://"]);
                self.link.get_or_insert(Link { is_bracketed, ..Link::default() }).is_web = true;
            }
            ':' if ends_in(&["<mailto:"]) => {
                self.link = Some(Link { is_bracketed: true, ..Link::default() });
            }
            '=' => self.link = self.link.map(|link| Link { has_parameter: true, ..link }),
            '\'' if self.link.is_none() => self.in_apostrophes = true,
            '\'' if self.in_apostrophes => self.link = None,
            ';' if ends_in(&REFERENCES) => *self = Self::default(),
            _ => {}
        }
    }
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || matches!(c, '"' | '<' | '>') || (!c.is_ascii() && PUNCTUATION.contains(c))
}
