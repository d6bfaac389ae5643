//! Translates the text and the statements of a SparkPost template into Jinja.

use minijinja::Value;

use super::address_list::MARK;
use super::escape::Place;
use super::expression::{Scope, Token, constant, tokens};
use super::pieces::{Pieces, Tag, at_line};
use super::text_kind::TextKind;
use crate::http::common_text::CommonText;

/// Maximum depth of statements. An `elseif` counts as a level, as it does for minijinja's parser.
const MAX_DEPTH: usize = 64;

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
    /// Takes the literal text, if that is to be shared.
    common: Option<&'c mut CommonText>,
    jinja: String,
    blocks: Vec<Block>,
    /// The names of the arrays of the open loops, outermost first.
    loops: Vec<&'a str>,
}

/// Returns the Jinja source, whose constants are appended to `constants`, or `None` if the text has
/// nothing to substitute.
pub(super) fn to_jinja(
    text: &str,
    kind: TextKind,
    constants: &mut Vec<Value>,
    common: &mut CommonText,
) -> Result<Option<String>, String> {
    if kind == TextKind::Addresses && text.contains(MARK) {
        return Err("the text contains a control character".to_owned());
    }
    let Pieces { texts, tags, .. } = Pieces::of(text, kind)?;
    if tags.is_empty() {
        return Ok(None);
    }
    let common = Some(common).filter(|it| kind.is_body() && it.takes(text.len()));
    let (jinja, blocks, loops) = Default::default();
    let mut translator = Translator { kind, constants, common, jinja, blocks, loops };
    for (before, tag) in texts.iter().zip(&tags) {
        translator.literal(before);
        translator.tag(tag).map_err(|why| at_line(text, tag.range.start, &why))?;
    }
    translator.literal(texts[tags.len()]);
    match translator.blocks.last() {
        None => Ok(Some(translator.jinja)),
        Some(Block::Each) => Err("`each` has no `end`".to_owned()),
        Some(_) => Err("`if` has no `end`".to_owned()),
    }
}

impl<'a> Translator<'a, '_> {
    fn tag(&mut self, tag: &Tag<'a>) -> Result<(), String> {
        let tokens = tokens(tag.inside)?;
        if let Some(word) = tag.statement {
            return self.statement(word, &tokens[1..]);
        }
        // The macros without arguments give braces, which must remain braces in a link.
        let is_braces = matches!(tokens[..], [_, Token::Symbol("("), Token::Symbol(")")]);
        let place = Place::of(self.kind, tag.is_raw || is_braces) as u8;
        let value = self.expression(&tokens)?;
        self.jinja += &format!("{{{{ show({value}, {place}) }}}}");
        Ok(())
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
                self.loops.push(match rest {
                    [.., Token::Name(name)] | [.., Token::Text(name), Token::Symbol("]")] => name,
                    _ => "",
                });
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
        if !text.is_empty() {
            let outline = self.common.as_mut().map(|common| common.add_text(text));
            let text = outline.as_deref().unwrap_or(text);
            self.jinja += &format!("{{{{ {} }}}}", constant(self.constants, text));
        }
    }
}
