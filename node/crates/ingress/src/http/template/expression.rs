//! Translates the expressions of a SparkPost template into calls of `functions`. Jinja's own
//! operators differ: they treat `0` and `""` as false, and count array items from 0.

use minijinja::Value;

/// Maximum number of tokens in a tag, which also limits the depth of an expression.
const MAX_TOKENS: usize = 100;
/// The longer of two symbols with the same start comes first.
const SYMBOLS: [&str; 17] =
    ["==", "!=", "~=", "<=", ">=", "<", ">", "+", "-", "*", "/", "#", ".", "[", "]", "(", ")"];
/// The precedence of `not`, `#` and the minus sign.
const UNARY: u8 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Name(&'a str),
    Number(&'a str),
    /// A string without its quotes, with its backslashes.
    Text(&'a str),
    Symbol(&'static str),
}

impl Token<'_> {
    const fn text(&self) -> &str {
        let (Self::Name(text) | Self::Number(text) | Self::Text(text) | Self::Symbol(text)) = self;
        text
    }

    /// The precedence of a binary operator.
    fn precedence(self) -> Option<u8> {
        match self {
            Self::Name("or") => Some(1),
            Self::Name("and") => Some(2),
            Self::Symbol("==" | "!=" | "~=" | "<" | ">" | "<=" | ">=") => Some(3),
            Self::Symbol("+" | "-") => Some(4),
            Self::Symbol("*" | "/") => Some(5),
            _ => None,
        }
    }
}

/// Splits the inside of a tag into tokens.
pub(super) fn tokens(text: &str) -> Result<Vec<Token<'_>>, String> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let run = |fits: fn(char) -> bool| &rest[..rest.find(|c| !fits(c)).unwrap_or(rest.len())];
        let (token, quotes) = match first {
            '0'..='9' => (Token::Number(run(|c| c.is_ascii_digit() || c == '.')), 0),
            'a'..='z' | 'A'..='Z' | '_' => {
                (Token::Name(run(|c| c.is_ascii_alphanumeric() || c == '_')), 0)
            }
            '"' | '\'' => (Token::Text(quoted(&rest[1..], first)?), 2),
            _ => {
                let symbol = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol));
                (Token::Symbol(symbol.ok_or_else(|| format!("unexpected `{first}`"))?), 0)
            }
        };
        rest = rest[token.text().len() + quotes..].trim_start();
        tokens.push(token);
        if tokens.len() > MAX_TOKENS {
            return Err(format!("a tag has more than {MAX_TOKENS} names, values and operators"));
        }
    }
    Ok(tokens)
}

/// The text before the closing quote.
fn quoted(text: &str, quote: char) -> Result<&str, String> {
    let mut is_escaped = false;
    let end = text.find(|c| {
        let is_end = c == quote && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    });
    Ok(&text[..end.ok_or("a string has no closing quote")?])
}

fn unescaped(text: &str) -> String {
    let (mut plain, mut chars) = (String::with_capacity(text.len()), text.chars());
    while let Some(c) = chars.next() {
        plain.push(match (c == '\\').then(|| chars.next()).flatten() {
            Some('n') => '\n',
            Some('t') => '\t',
            other => other.unwrap_or(c),
        });
    }
    plain
}

/// Adds a constant, and returns the Jinja expression for it.
pub(super) fn constant(constants: &mut Vec<Value>, value: impl Into<Value>) -> String {
    constants.push(value.into());
    format!("c[{}]", constants.len() - 1)
}

/// The place in a template at which an expression stands.
pub(super) struct Scope<'s> {
    pub(super) constants: &'s mut Vec<Value>,
    /// The names of the arrays of the open loops, outermost first.
    pub(super) loops: &'s [&'s str],
}

impl Scope<'_> {
    pub(super) fn translate(&mut self, mut tokens: &[Token<'_>]) -> Result<String, String> {
        let jinja = self.binary(&mut tokens, 0)?;
        tokens.first().map_or(Ok(jinja), |extra| Err(unexpected(*extra)))
    }

    /// Reads an expression whose operators have a precedence above `above`.
    fn binary(&mut self, rest: &mut &[Token<'_>], above: u8) -> Result<String, String> {
        let mut left = self.operand(rest)?;
        while let Some(precedence) = rest.first().and_then(|token| token.precedence())
            && precedence > above
        {
            let operator = next(rest)?;
            let right = self.binary(rest, precedence)?;
            left = format!("apply('{}', {left}, {right})", operator.text());
        }
        Ok(left)
    }

    fn operand(&mut self, rest: &mut &[Token<'_>]) -> Result<String, String> {
        let mut value = match next(rest)? {
            Token::Name("not") => format!("(not holds({}))", self.binary(rest, UNARY)?),
            Token::Symbol("#") => format!("count({})", self.binary(rest, UNARY)?),
            Token::Symbol("-") => format!("apply('-', 0, {})", self.binary(rest, UNARY)?),
            Token::Symbol("(") => self.enclosed(rest, ")")?,
            Token::Text(text) => constant(self.constants, unescaped(text)),
            Token::Number(text) => {
                let number = text.parse::<i64>().map(Value::from);
                let number = number.or_else(|_| text.parse::<f64>().map(Value::from));
                constant(self.constants, number.map_err(|_| format!("`{text}` is not a number"))?)
            }
            Token::Name(name) if skip(rest, "(") => self.call(name, rest)?,
            Token::Name(name) => self.variable(name, rest)?,
            other @ Token::Symbol(_) => return Err(unexpected(other)),
        };
        loop {
            let key = if skip(rest, ".") {
                constant(self.constants, name(rest)?)
            } else if skip(rest, "[") {
                self.enclosed(rest, "]")?
            } else {
                return Ok(value);
            };
            value = format!("item({value}, {key})");
        }
    }

    fn enclosed(&mut self, rest: &mut &[Token<'_>], close: &'static str) -> Result<String, String> {
        let inner = self.binary(rest, 0)?;
        if skip(rest, close) { Ok(inner) } else { Err(format!("`{close}` is missing")) }
    }

    fn variable(&mut self, word: &str, rest: &mut &[Token<'_>]) -> Result<String, String> {
        let depth = self.loops.len();
        Ok(match word {
            "true" | "false" => word.to_owned(),
            "nil" => "none".to_owned(),
            "loop_var" if depth > 0 => format!("v{depth}"),
            "loop_index" if depth > 0 => "loop.index".to_owned(),
            "loop_vars" if matches!(rest.first(), Some(Token::Symbol("." | "["))) => {
                let array = loop_name(rest)?;
                let at = self.loops.iter().rposition(|open| *open == array);
                format!("v{}", at.ok_or_else(|| format!("there is no `each {array}` here"))? + 1)
            }
            "and" | "or" | "then" => return Err(unexpected(Token::Name(word))),
            _ => format!("find(d, {})", constant(self.constants, word)),
        })
    }

    /// Reads a macro call, after its opening parenthesis.
    fn call(&mut self, name: &str, rest: &mut &[Token<'_>]) -> Result<String, String> {
        let braces = match name {
            "empty" => return Ok(format!("(count({}) == 0)", self.enclosed(rest, ")")?)),
            "opening_single_curly" => "{",
            "closing_single_curly" => "}",
            "opening_double_curly" => "{{",
            "closing_double_curly" => "}}",
            "opening_triple_curly" => "{{{",
            "closing_triple_curly" => "}}}",
            _ => return Err(format!("the macro `{name}` is not supported")),
        };
        let braces = constant(self.constants, braces);
        if skip(rest, ")") { Ok(braces) } else { Err(format!("`{name}` takes no argument")) }
    }
}

fn next<'a>(rest: &mut &[Token<'a>]) -> Result<Token<'a>, String> {
    rest.split_off_first().copied().ok_or_else(|| "a value is missing".to_owned())
}

fn name<'a>(rest: &mut &[Token<'a>]) -> Result<&'a str, String> {
    match next(rest)? {
        Token::Name(name) => Ok(name),
        other => Err(unexpected(other)),
    }
}

/// Reads the `.name` or `['name']` after `loop_vars`.
fn loop_name<'a>(rest: &mut &[Token<'a>]) -> Result<&'a str, String> {
    if next(rest)? == Token::Symbol(".") {
        return name(rest);
    }
    match (next(rest)?, skip(rest, "]")) {
        (Token::Text(name), true) => Ok(name),
        (other, _) => Err(unexpected(other)),
    }
}

/// Consumes the next token if it is `symbol`.
fn skip(rest: &mut &[Token<'_>], symbol: &'static str) -> bool {
    let is_next = rest.first() == Some(&Token::Symbol(symbol));
    *rest = &rest[usize::from(is_next)..];
    is_next
}

fn unexpected(token: Token<'_>) -> String {
    format!("unexpected `{}`", token.text())
}
