//! Translates the text and the statements of a SparkPost template into Jinja.

use minijinja::Value;

use super::TextKind;
use super::expression::{Scope, Token, constant, tokens};
use super::functions::Escape;

/// Maximum depth of statements. An `elseif` counts as a level, as it does for minijinja's parser.
const MAX_DEPTH: usize = 64;
const BLANKS: [char; 2] = [' ', '\t'];

/// An open statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    If,
    ElseIf,
    Else,
    Each,
}

struct Translator<'a, 'c> {
    kind: TextKind,
    constants: &'c mut Vec<Value>,
    jinja: String,
    blocks: Vec<Block>,
    /// The names of the arrays of the open loops, outermost first.
    loops: Vec<&'a str>,
    /// Whether the literal text so far ends inside a link, or inside quotes.
    in_link: bool,
    in_quotes: bool,
    /// Whether the whole template is one tag.
    is_one_tag: bool,
}

/// Returns the Jinja source, whose constants are appended to `constants`.
pub(super) fn to_jinja(
    text: &str,
    kind: TextKind,
    constants: &mut Vec<Value>,
) -> Result<String, String> {
    let only = text.trim().strip_prefix("{{").filter(|rest| rest.ends_with("}}"));
    let mut translator = Translator {
        kind,
        constants,
        jinja: String::new(),
        blocks: Vec::new(),
        loops: Vec::new(),
        in_link: false,
        in_quotes: false,
        is_one_tag: only.is_some_and(|rest| !rest.contains("{{")),
    };
    let mut at = 0;
    while let Some(start) = text[at..].find("{{").map(|found| at + found) {
        let line = || text[..start].matches('\n').count() + 1;
        at = translator.tag(text, at, start).map_err(|why| format!("line {}: {why}", line()))?;
    }
    translator.literal(&text[at..]);
    match translator.blocks.last() {
        None => Ok(translator.jinja),
        Some(Block::Each) => Err("`each` has no `end`".to_owned()),
        Some(_) => Err("`if` has no `end`".to_owned()),
    }
}

impl<'a> Translator<'a, '_> {
    /// Translates the literal text from `at` and the tag at `start`. Returns the position at which
    /// the next literal text begins.
    fn tag(&mut self, text: &'a str, at: usize, start: usize) -> Result<usize, String> {
        let is_raw = text[start..].starts_with("{{{");
        let (open, close) = if is_raw { ("{{{", "}}}") } else { ("{{", "}}") };
        let inside = text[start + open.len()..].split_once(close);
        let (inside, after) = inside.ok_or_else(|| format!("`{open}` has no `{close}`"))?;
        let (tokens, end) = (tokens(inside)?, text.len() - after.len());
        let [Token::Name(word @ ("if" | "elseif" | "else" | "each" | "end")), rest @ ..] =
            tokens.as_slice()
        else {
            self.literal(&text[at..start]);
            let (value, escape) = (self.expression(&tokens)?, self.escape(is_raw) as u8);
            self.jinja += &format!("{{{{ show({value}, {escape}) }}}}");
            return Ok(end);
        };
        // A statement on a line of its own leaves no blank line. Text after the `end` of an `if`
        // continues the previous line.
        let before = text[at..start].trim_end_matches(BLANKS);
        let starts_line = matches!(text.as_bytes()[..at + before.len()].last(), None | Some(b'\n'));
        let next = after.trim_start_matches(BLANKS);
        let next_line = next.strip_prefix("\r\n").or_else(|| next.strip_prefix('\n'));
        let ends_if = *word == "end" && self.blocks.last() != Some(&Block::Each);
        let (before, end) = match next_line.or_else(|| next.is_empty().then_some(next)) {
            Some(next_line) if starts_line => (before, text.len() - next_line.len()),
            None if starts_line && ends_if && !next.starts_with("{{") => {
                let line = before.strip_suffix('\n').unwrap_or(before);
                (line.strip_suffix('\r').unwrap_or(line), end)
            }
            _ => (&text[at..start], end),
        };
        self.literal(before);
        self.statement(word, rest)?;
        Ok(end)
    }

    fn statement(&mut self, word: &str, rest: &[Token<'a>]) -> Result<(), String> {
        let in_if = matches!(self.blocks.last(), Some(Block::If | Block::ElseIf));
        let condition = rest.strip_suffix(&[Token::Name("then")]).unwrap_or(rest);
        let (block, jinja) = match word {
            "if" => (Block::If, format!("if holds({})", self.expression(condition)?)),
            "elseif" if in_if => {
                (Block::ElseIf, format!("elif holds({})", self.expression(condition)?))
            }
            "else" | "end" if !rest.is_empty() => {
                return Err(format!("`{word}` must be alone in its tag"));
            }
            "else" if in_if => (Block::Else, "else".to_owned()),
            "each" => {
                let array = self.expression(rest)?;
                self.loops.push(if let [.., Token::Name(name)] = rest { name } else { "" });
                (Block::Each, format!("for v{} in items({array})", self.loops.len()))
            }
            "end" => return self.end(),
            _ => return Err(format!("`{word}` does not follow an `if`")),
        };
        self.blocks.push(block);
        if self.blocks.len() > MAX_DEPTH {
            return Err(format!("statements are nested more than {MAX_DEPTH} deep"));
        }
        self.jinja += &format!("{{% {jinja} %}}");
        Ok(())
    }

    fn end(&mut self) -> Result<(), String> {
        loop {
            match self.blocks.pop().ok_or("`end` does not follow an `if` or `each`")? {
                Block::ElseIf | Block::Else => continue,
                Block::If => self.jinja += "{% endif %}",
                Block::Each => {
                    self.loops.pop();
                    self.jinja += "{% endfor %}";
                }
            }
            return Ok(());
        }
    }

    fn expression(&mut self, tokens: &[Token<'_>]) -> Result<String, String> {
        Scope { constants: self.constants, loops: &self.loops }.translate(tokens)
    }

    fn literal(&mut self, text: &str) {
        if text.is_empty() {
            return;
        }
        let ends_link = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '<' | '>');
        let word = text.rsplit(ends_link).next().unwrap_or_default();
        let continues = self.in_link && word.len() == text.len();
        self.in_link = continues || word.contains("http://") || word.contains("https://");
        if self.kind == TextKind::Addresses {
            self.in_quotes ^= text.matches('"').count() % 2 == 1;
        }
        self.jinja += &format!("{{{{ {} }}}}", constant(self.constants, text));
    }

    const fn escape(&self, is_raw: bool) -> Escape {
        match self.kind {
            TextKind::Addresses if self.in_quotes => Escape::Quoted,
            TextKind::Addresses if !self.is_one_tag => Escape::Phrase,
            TextKind::Addresses | TextKind::Field => Escape::Line,
            TextKind::Plain | TextKind::Html if is_raw => Escape::Nothing,
            TextKind::Plain | TextKind::Html if self.in_link => Escape::Url,
            TextKind::Plain => Escape::Nothing,
            TextKind::Html => Escape::Html,
        }
    }
}
