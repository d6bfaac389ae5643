//! Parsing of directive arguments into typed values, with error messages that say what was
//! expected.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_message::RecordType;
use ipnet::IpNet;

use super::lexer::{self, LexError, Token};
use super::network::{DomainPattern, parse_host, parse_listen, parse_network};
use super::tls_groups::KeyGroup;
use super::{host_port, idn, pcre};
use crate::position::Text;
use crate::schema::directive::{Arg, Kind};

/// A parsed and validated argument.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    /// `""`: the empty value, which also clears an inherited value.
    Empty,
    Bool(bool),
    Integer(u64),
    /// `unlimited` or `never`.
    Unbounded,
    Size(u64),
    Time(Duration),
    Times(Vec<Duration>),
    Rate(Option<Rate>),
    DataRate(Option<Rate>),
    /// Any value that is kept as text, without quotes. A choice is in lower case.
    Text(String),
    List(Vec<String>),
    Groups(Vec<KeyGroup>),
    Address(IpAddr),
    Network(IpNet),
    Listen(SocketAddr),
    /// A domain pattern; `None` if it contains a `$macro`, which is expanded later.
    Domain(Option<DomainPattern>),
    Records(Vec<RecordType>),
    /// A record type and the items of its field list.
    Fields(RecordType, Vec<String>),
    Options(Vec<(String, String)>),
}

/// An invalid argument: its position and the error message.
#[derive(Debug)]
pub(crate) struct ValueError {
    pub(crate) at: Text,
    pub(crate) message: String,
}

impl ValueError {
    fn new(at: &Text, message: impl Into<String>) -> Self {
        Self { at: at.clone(), message: message.into() }
    }
}

/// The parsed arguments of one directive, and the rest of the line.
pub(crate) struct ParsedArguments {
    pub(crate) values: Vec<Value>,
    /// The source text and position of each value.
    pub(crate) texts: Vec<Text>,
    pub(crate) rest: Text,
}

/// Parses the arguments that `args` describes from `rest`. `is_directive` returns whether a word is
/// the name of another directive; such a word is never consumed as an optional argument.
pub(crate) fn take_arguments(
    args: &'static [Arg],
    keyword: &Text,
    rest: &Text,
    is_directive: &dyn Fn(&str) -> bool,
) -> Result<ParsedArguments, ValueError> {
    let (values, texts) = (Vec::with_capacity(args.len()), Vec::with_capacity(args.len()));
    let mut taken = ParsedArguments { values, texts, rest: rest.trim() };
    for arg in args {
        let next = lexer::split_word(&taken.rest).0;
        let missing = taken.rest.is_empty()
            || (arg.optional && !takes_whole_line(arg.kind) && is_directive(next.as_str()));
        if missing && arg.optional {
            break;
        }
        if missing {
            let syntax = syntax(keyword.as_str(), args);
            return Err(ValueError::new(
                keyword,
                format!("argument missing: {syntax} is expected"),
            ));
        }
        let (value, text, rest) = take_argument(arg.kind, &taken.rest)?;
        taken.values.push(value);
        taken.texts.push(text);
        taken.rest = rest;
    }
    Ok(taken)
}

/// Formats a directive's syntax, such as `name FILE [PASSWORD]`.
#[must_use]
pub(crate) fn syntax(name: &str, args: &[Arg]) -> String {
    let mut text = name.to_owned();
    for arg in args {
        let label = arg.label;
        text += &if arg.optional { format!(" [{label}]") } else { format!(" {label}") };
    }
    text
}

/// Whether a value of this kind extends to the end of the line.
const fn takes_whole_line(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Rest
            | Kind::List
            | Kind::TimeList
            | Kind::RecordTypes
            | Kind::RecordFields
            | Kind::Options(_)
            | Kind::Special
    )
}

fn take_argument(kind: Kind, text: &Text) -> Result<(Value, Text, Text), ValueError> {
    let lexical = |e: LexError| ValueError::new(text, e.to_string());
    if takes_whole_line(kind) {
        let token = lexer::take_rest(text).map_err(lexical)?.expect("the text is not empty");
        let value = if token.quoted && token.value.is_empty() {
            Value::Empty
        } else {
            whole_line(kind, &token).map_err(|m| ValueError::new(&token.text, m))?
        };
        return Ok((value, token.text, text.after(text.as_str().len())));
    }
    if expects_regex(kind, text) {
        let (token, rest) = lexer::take_pattern(text).map_err(lexical)?;
        let value = regex(&token).map_err(|m| ValueError::new(&token.text, m))?;
        return Ok((value, token.text, rest));
    }
    let (token, rest) = lexer::take_token(text).map_err(lexical)?.expect("the text is not empty");
    let value = word(kind, &token).map_err(|m| ValueError::new(&token.text, m))?;
    Ok((value, token.text, rest))
}

fn expects_regex(kind: Kind, text: &Text) -> bool {
    match kind {
        Kind::Regex => true,
        Kind::EmailOrRegex => text.as_str().starts_with('/'),
        _ => false,
    }
}

/// Validates a regular expression and returns it as text.
fn regex(token: &Token) -> Result<Value, String> {
    compile(&token.value)?;
    Ok(Value::Text(token.value.clone()))
}

/// Compiles a regular expression from the configuration: case-insensitive, with a backtracking
/// limit.
pub(crate) fn compile(pattern: &str) -> Result<fancy_regex::Regex, String> {
    fancy_regex::RegexBuilder::new(&pcre::translated(pattern))
        .case_insensitive(true)
        .backtrack_limit(100_000)
        .build()
        .map_err(|e| format!("not a regular expression: {e}"))
}

/// Parses a value that is a single word or quoted string.
fn word(kind: Kind, token: &Token) -> Result<Value, String> {
    let text = token.value.as_str();
    if token.quoted && text.is_empty() && may_be_empty(kind) {
        return Ok(Value::Empty);
    }
    match kind {
        Kind::Bool => parse_bool(text).map(Value::Bool),
        Kind::Integer { min, max } => parse_integer(text, min, max).map(Value::Integer),
        Kind::IntegerOrUnlimited { min, max } => unbounded(text, "unlimited")
            .map_or_else(|| parse_integer(text, min, max).map(Value::Integer), Ok)
            .map_err(|m| format!("{m}, or `unlimited`")),
        Kind::Size => parse_size(text).map(Value::Size),
        Kind::SizeOrUnlimited => unbounded(text, "unlimited")
            .map_or_else(|| parse_size(text).map(Value::Size), Ok)
            .map_err(|m| format!("{m}, or `unlimited`")),
        Kind::Time => parse_time(text).map(Value::Time),
        Kind::TimeOrNever => unbounded(text, "never")
            .map_or_else(|| parse_time(text).map(Value::Time), Ok)
            .map_err(|m| format!("{m}, or `never`")),
        Kind::Rate => parse_rate(text).map(Value::Rate),
        Kind::DataRate => parse_data_rate(text).map(Value::DataRate),
        Kind::Groups => KeyGroup::parse_list(text).map(Value::Groups),
        Kind::Choice(choices) => parse_choice(text, choices).map(Value::Text),
        Kind::BoolOrTime => bool_or_time(text),
        Kind::Address => parse_address(text),
        Kind::Endpoint => text
            .parse()
            .map(Value::Listen)
            .or_else(|_| parse_address(text))
            .map_err(|m: String| format!("{m}, with a port or without")),
        Kind::Socket => parse_socket(text).map(Value::Listen),
        Kind::Reach => {
            let address = idn::authority(text);
            host_port::split(&address).map_err(|bad| bad.to_string())?;
            Ok(Value::Text(address))
        }
        Kind::Zone => crate::syntax::zone::parse(text).map(Value::Text),
        Kind::Network => parse_network(text).map(Value::Network),
        Kind::Listen => parse_listen(text).map(Value::Listen),
        Kind::Host => parse_host(text).map(Value::Text),
        Kind::DomainPattern if text.contains('$') => Ok(Value::Domain(None)),
        Kind::DomainPattern => DomainPattern::parse(text).map(|p| Value::Domain(Some(p))),
        Kind::Email | Kind::EmailOrRegex => parse_email(text),
        Kind::Word | Kind::Path | Kind::Name | Kind::Regex => Ok(Value::Text(text.to_owned())),
        Kind::Rest
        | Kind::List
        | Kind::TimeList
        | Kind::RecordTypes
        | Kind::RecordFields
        | Kind::Options(_)
        | Kind::Special => whole_line(kind, token),
    }
}

fn parse_socket(text: &str) -> Result<SocketAddr, String> {
    let found: Option<SocketAddr> = text.parse().ok().filter(|a: &SocketAddr| a.port() != 0);
    found
        .ok_or_else(|| format!("`{text}` is not an IP address with a port, such as 192.0.2.1:2526"))
}

/// Whether `""` is a valid value of this kind.
const fn may_be_empty(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Word
            | Kind::Path
            | Kind::Host
            | Kind::Email
            | Kind::EmailOrRegex
            | Kind::Name
            | Kind::DomainPattern
            | Kind::Address
            | Kind::Endpoint
    )
}

/// Parses a value that extends to the end of the line.
fn whole_line(kind: Kind, token: &Token) -> Result<Value, String> {
    let text = token.value.as_str();
    match kind {
        Kind::List => list(text).map(Value::List),
        Kind::TimeList => {
            let times: Result<_, _> = list(text)?.iter().map(|t| parse_time(t)).collect();
            times.map(Value::Times)
        }
        Kind::RecordTypes => {
            let types: Result<_, _> = list(text)?.iter().map(|t| parse_record_type(t)).collect();
            types.map(Value::Records)
        }
        Kind::RecordFields => {
            let (kind, fields) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
            let kind = parse_record_type(kind)?;
            list(fields).map(|fields| Value::Fields(kind, fields))
        }
        Kind::Options(names) => options(text, names),
        _ => Ok(Value::Text(text.to_owned())),
    }
}

/// Parses a comma-separated list. Items may not be empty, and quotes around an item are removed.
fn list(text: &str) -> Result<Vec<String>, String> {
    let items: Vec<String> = text.split(',').map(|i| unquoted(i.trim())).collect();
    if items.iter().any(String::is_empty) {
        return Err("names separated by commas are expected".to_owned());
    }
    Ok(items)
}

fn unquoted(item: &str) -> String {
    let inner = item.strip_prefix('"').and_then(|i| i.strip_suffix('"'));
    inner.unwrap_or(item).to_owned()
}

fn options(text: &str, names: &[&str]) -> Result<Value, String> {
    let mut options = Vec::new();
    for word in text.split_whitespace() {
        let known = |name: &&&str| name.eq_ignore_ascii_case(word.split('=').next().unwrap_or(""));
        let (Some(name), Some((_, value))) = (names.iter().find(known), word.split_once('='))
        else {
            let expected: Vec<_> = names.iter().map(|n| format!("{n}=VALUE")).collect();
            return Err(format!("`{word}` is not one of {}", expected.join(", ")));
        };
        options.push(((*name).to_owned(), unquoted(value)));
    }
    Ok(Value::Options(options))
}

fn unbounded(text: &str, name: &str) -> Option<Value> {
    text.eq_ignore_ascii_case(name).then_some(Value::Unbounded)
}

/// Parses `yes`, `no`, `true` or `false`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err(format!("`{text}` is not yes or no")),
    }
}

pub(crate) fn parse_integer(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let range = if max == u64::MAX {
        format!("a whole number from {min}")
    } else {
        format!("a whole number from {min} to {max}")
    };
    let digits = text.bytes().all(|b| b.is_ascii_digit());
    let number = text.parse().ok().filter(|n| digits && (min..=max).contains(n));
    number.ok_or_else(|| format!("`{text}` is not {range}"))
}

/// Splits a text into its leading number and the unit that follows.
fn split_number(text: &str) -> Option<(u64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    Some((text[..end].parse().ok()?, &text[end..]))
}

/// Parses a size such as `250M`, `10k`, or a bare number of bytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let size = split_number(text).and_then(|(number, unit)| {
        let shift = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 0,
            "k" => 10,
            "m" => 20,
            "g" => 30,
            "t" => 40,
            _ => return None,
        };
        number.checked_mul(1 << shift)
    });
    size.ok_or_else(|| format!("`{text}` is not a size such as 250M or 10k"))
}

/// Parses a duration such as `4d12h`, `300s`, or a bare number of seconds.
pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    let wrong = || format!("`{text}` is not a time such as 4d12h or 300s");
    if text.is_empty() {
        return Err(wrong());
    }
    let mut seconds: u64 = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, after) = split_number(rest).ok_or_else(wrong)?;
        let unit = after.chars().next();
        if unit.is_none() && rest.len() < text.len() {
            return Err(wrong());
        }
        let each: u64 = match unit.map(|u| u.to_ascii_lowercase()) {
            None | Some('s') => 1,
            Some('m') => 60,
            Some('h') => 3_600,
            Some('d') => 86_400,
            Some('w') => 604_800,
            Some(_) => return Err(wrong()),
        };
        let sum = number.checked_mul(each).and_then(|n| n.checked_add(seconds));
        seconds = sum.filter(|s| *s < 1 << 40).ok_or_else(wrong)?;
        rest = &after[unit.map_or(0, char::len_utf8)..];
    }
    Ok(Duration::from_secs(seconds))
}

/// Parses the period of a rate, `[M]UNIT`.
fn parse_period(text: &str) -> Option<Duration> {
    let (many, unit) = match split_number(text) {
        Some((many, unit)) => (many, unit),
        None => (1, text),
    };
    let each = match unit.to_ascii_lowercase().as_str() {
        "d" | "day" => 86_400,
        "h" | "hr" => 3_600,
        "m" | "min" => 60,
        "s" | "sec" => 1,
        _ => return None,
    };
    let seconds = many.checked_mul(each).filter(|s| (1..1 << 40).contains(s))?;
    Some(Duration::from_secs(seconds))
}

/// Parses a rate such as `250/h` or `1/20m`. Returns `None` for `unlimited` and `0`.
pub(crate) fn parse_rate(text: &str) -> Result<Option<Rate>, String> {
    if text == "0" || text.eq_ignore_ascii_case("unlimited") {
        return Ok(None);
    }
    let rate = text.split_once('/').and_then(|(events, period)| {
        let (events, unit) = split_number(events)?;
        let period = parse_period(period)?;
        unit.is_empty().then_some(Rate { events, period })
    });
    let rate = rate.ok_or_else(|| format!("`{text}` is not a rate such as 250/h or 1/20m"))?;
    Ok((rate.events > 0).then_some(rate))
}

/// Parses a rate in bytes per period, such as `10g/2h`. Returns `None` for `unlimited` and `0`.
fn parse_data_rate(text: &str) -> Result<Option<Rate>, String> {
    if text == "0" || text.eq_ignore_ascii_case("unlimited") {
        return Ok(None);
    }
    let rate = text.split_once('/').and_then(|(size, period)| {
        Some(Rate { events: parse_size(size).ok()?, period: parse_period(period)? })
    });
    let rate = rate.ok_or_else(|| format!("`{text}` is not a data rate such as 10g/2h"))?;
    Ok((rate.events > 0).then_some(rate))
}

/// Matches one of the choices and returns it in lower case. `true` and `false` are synonyms of
/// `yes` and `no`.
fn parse_choice(text: &str, choices: &[&str]) -> Result<String, String> {
    let synonym = match text.to_ascii_lowercase().as_str() {
        "true" => "yes",
        "false" => "no",
        "yes" => "true",
        "no" => "false",
        _ => text,
    };
    let find = |word: &str| choices.iter().find(|c| c.eq_ignore_ascii_case(word));
    let found = find(text).or_else(|| find(synonym));
    found
        .map(|c| c.to_ascii_lowercase())
        .ok_or_else(|| format!("`{text}` is not one of {}", choices.join(", ")))
}

fn bool_or_time(text: &str) -> Result<Value, String> {
    if let Ok(flag) = parse_bool(text) {
        return Ok(Value::Bool(flag));
    }
    if text.eq_ignore_ascii_case("never") {
        return Ok(Value::Bool(false));
    }
    parse_time(text).map(Value::Time).map_err(|m| format!("{m}, or yes or no"))
}

fn parse_address(text: &str) -> Result<Value, String> {
    let inner = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
    let address = inner.parse().map(Value::Address);
    address.map_err(|_| format!("`{text}` is not an IP address"))
}

/// Parses an email address, checking only its rough shape. A bare local part is also accepted. An
/// international domain is converted to A-labels.
fn parse_email(text: &str) -> Result<Value, String> {
    let shape = !text.is_empty()
        && !text.contains(char::is_whitespace)
        && text.rsplit_once('@').is_none_or(|(local, domain)| {
            !local.is_empty() && (domain.starts_with('[') || parse_host(domain).is_ok())
        });
    if shape {
        Ok(Value::Text(idn::address(text)))
    } else {
        Err(format!("`{text}` is not a mail address"))
    }
}

fn parse_record_type(text: &str) -> Result<RecordType, String> {
    RecordType::parse(text).ok_or_else(|| {
        let known: Vec<_> = RecordType::ALL.iter().map(|t| t.short()).collect();
        format!("`{text}` is not a record type: {}", known.join(", "))
    })
}

/// N events per period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub events: u64,
    pub period: Duration,
}
