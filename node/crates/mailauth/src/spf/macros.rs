//! SPF macro expansion and domain specifications (RFC 7208 7).

use std::net::IpAddr;

use convoy_message::address::{ReversePath, domain_key};

/// Maximum length of a domain name in bytes, without its final dot.
const NAME_MAX: usize = 253;

/// The inputs of an SPF check: the client and the sender's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpfInput {
    /// The client's IP address.
    pub client: IpAddr,
    /// The name that the client gave in `EHLO` or `HELO`.
    pub helo: String,
    /// The local part of the sender.
    pub local: String,
    /// The domain of the sender, whose policy is evaluated.
    pub domain: String,
}

impl SpfInput {
    /// Builds the input from the client's address, HELO name and envelope sender. For the null
    /// sender, the identity is `postmaster` at the HELO name (RFC 7208 2.4).
    #[must_use]
    pub fn new(client: IpAddr, helo: &str, sender: &ReversePath) -> Self {
        let (local, domain) = match sender.address() {
            Some(address) => (address.local().to_owned(), address.domain_key()),
            None => ("postmaster".to_owned(), domain_key(helo.strip_suffix('.').unwrap_or(helo))),
        };
        Self { client: client.to_canonical(), helo: helo.to_owned(), local, domain }
    }
}

/// A domain specification, which may contain macros.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DomainSpec(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Value(Macro),
}

/// `%{LETTER[N][r][DELIMITERS]}`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Macro {
    letter: MacroLetter,
    /// The number of right-hand parts to keep.
    parts: usize,
    reversed: bool,
    /// The characters that split the value into parts.
    delimiters: String,
    /// Whether the expansion is URL-encoded (an upper-case macro letter).
    escaped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MacroLetter {
    Sender,
    Local,
    SenderDomain,
    Domain,
    Client,
    ClientName,
    Family,
    Helo,
}

impl DomainSpec {
    /// Parses a macro string.
    pub(super) fn text(text: &str) -> Option<Self> {
        let (mut pieces, mut plain, mut rest) = (Vec::new(), String::new(), text.chars());
        while let Some(c) = rest.next() {
            if c != '%' {
                plain.push(Some(c).filter(char::is_ascii_graphic)?);
                continue;
            }
            match rest.next()? {
                '%' => plain.push('%'),
                '_' => plain.push(' '),
                '-' => plain.push_str("%20"),
                '{' => {
                    let (inside, after) = rest.as_str().split_once('}')?;
                    if !plain.is_empty() {
                        pieces.push(Piece::Text(std::mem::take(&mut plain)));
                    }
                    pieces.push(Piece::Value(Macro::read(inside)?));
                    rest = after.chars();
                }
                _ => return None,
            }
        }
        if !plain.is_empty() {
            pieces.push(Piece::Text(plain));
        }
        Some(Self(pieces))
    }

    /// Parses a domain specification, which must end in a macro or a top-level label.
    pub(super) fn domain(text: &str) -> Option<Self> {
        let spec = Self::text(text)?;
        let is_name = match spec.0.last()? {
            Piece::Value(_) => true,
            Piece::Text(text) => {
                let text = text.strip_suffix('.').unwrap_or(text);
                text.rsplit_once('.').is_some_and(|(_, label)| is_top_label(label))
            }
        };
        is_name.then_some(spec)
    }

    /// Whether the specification has the macro `%{p}`.
    pub(super) fn has_client_name(&self) -> bool {
        let mut pieces = self.0.iter();
        pieces.any(|one| matches!(one, Piece::Value(Macro { letter: MacroLetter::ClientName, .. })))
    }

    /// Expands the macros for this sender within the policy of `domain`. If the name is too long,
    /// labels are removed from the left.
    pub(super) fn expand(&self, facts: &SpfInput, domain: &str, client_name: &str) -> String {
        let mut name = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => name.push_str(text),
                Piece::Value(value) => value.expand(facts, domain, client_name, &mut name),
            }
        }
        let mut name = name.strip_suffix('.').unwrap_or(&name);
        while name.len() > NAME_MAX {
            name = name.split_once('.').map_or("", |(_, rest)| rest);
        }
        name.to_owned()
    }
}

fn is_top_label(label: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !label.is_empty()
        && label.bytes().all(is_inner)
        && !label.starts_with('-')
        && !label.ends_with('-')
        && !label.bytes().all(|byte| byte.is_ascii_digit())
}

impl Macro {
    fn read(inside: &str) -> Option<Self> {
        let first = inside.chars().next()?;
        let letter = match first.to_ascii_lowercase() {
            's' => MacroLetter::Sender,
            'l' => MacroLetter::Local,
            'o' => MacroLetter::SenderDomain,
            'd' => MacroLetter::Domain,
            'i' => MacroLetter::Client,
            'p' => MacroLetter::ClientName,
            'v' => MacroLetter::Family,
            'h' => MacroLetter::Helo,
            // The letters c, r and t are allowed only in explanations.
            _ => return None,
        };
        let rest = &inside[1..];
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (number, rest) = rest.split_at(digits);
        // A number too large for `usize` is also larger than the number of parts, so all parts are
        // kept.
        let parts =
            if number.is_empty() { usize::MAX } else { number.parse().unwrap_or(usize::MAX) };
        let after = rest.strip_prefix(['r', 'R']);
        let delimiters = after.unwrap_or(rest);
        let is_valid = parts > 0 && delimiters.bytes().all(|byte| b".-+,/_=".contains(&byte));
        is_valid.then(|| Self {
            letter,
            parts,
            reversed: after.is_some(),
            delimiters: if delimiters.is_empty() { ".".to_owned() } else { delimiters.to_owned() },
            escaped: first.is_ascii_uppercase(),
        })
    }

    fn expand(&self, facts: &SpfInput, domain: &str, client_name: &str, to: &mut String) {
        let value = match self.letter {
            MacroLetter::Sender => format!("{}@{}", facts.local, facts.domain),
            MacroLetter::Local => facts.local.clone(),
            MacroLetter::SenderDomain => facts.domain.clone(),
            MacroLetter::Domain => domain.to_owned(),
            MacroLetter::Client => dotted(facts.client),
            MacroLetter::ClientName => client_name.to_owned(),
            MacroLetter::Family if facts.client.is_ipv4() => "in-addr".to_owned(),
            MacroLetter::Family => "ip6".to_owned(),
            MacroLetter::Helo => facts.helo.clone(),
        };
        let mut parts: Vec<&str> = value.split(|c: char| self.delimiters.contains(c)).collect();
        if self.reversed {
            parts.reverse();
        }
        let text = parts[parts.len().saturating_sub(self.parts)..].join(".");
        if !self.escaped {
            return to.push_str(&text);
        }
        for byte in text.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                to.push(char::from(byte));
            } else {
                to.push_str(&format!("%{byte:02X}"));
            }
        }
    }
}

/// Formats an address for `%{i}`: dotted quad for IPv4, dot-separated nibbles for IPv6.
fn dotted(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => v4.to_string(),
        IpAddr::V6(v6) => {
            let digits = format!("{:032x}", u128::from(v6));
            let digits: Vec<&str> = (0..digits.len()).map(|n| &digits[n..=n]).collect();
            digits.join(".")
        }
    }
}
