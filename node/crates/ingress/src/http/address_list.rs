//! Parses address lists (RFC 5322 3.4), and also what clients make by joining names and addresses
//! without quoting or escaping them. The addresses themselves are left to `loose_address`.
//!
//! `mail-parser` does not serve here: it splits `Doe, Ann <ann@example.org>`, and does not say
//! whether a list was well-formed.

use convoy_message::loose_address;

use super::field_tokens::{Kind, Token, span, tokens};

/// Maximum bytes of an address list, and of any other value that is split into tokens.
pub(super) const MAX_LIST_BYTES: usize = 256 * 1024;

/// A mailbox in a list.
#[derive(Debug)]
pub(super) struct Item<'a> {
    /// The display name as the reader is to see it.
    pub(super) name: Option<String>,
    /// The address without angle brackets. It may be invalid.
    pub(super) address: &'a str,
    has_brackets: bool,
    has_valid_name: bool,
}

/// A group, or the mailboxes between two groups.
#[derive(Debug)]
pub(super) struct Section<'a> {
    pub(super) group: Option<String>,
    pub(super) items: Vec<Item<'a>>,
}

#[derive(Debug)]
pub(super) struct AddressList<'a> {
    pub(super) sections: Vec<Section<'a>>,
    /// Whether the names and the separators follow RFC 5322.
    pub(super) is_well_formed: bool,
}

impl<'a> AddressList<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let (all, mut list) = (tokens(text), Self { sections: Vec::new(), is_well_formed: true });
        let mut rest = all.as_slice();
        while let Some(end) = (0..rest.len()).find(|at| can_end_group(&rest[*at..])) {
            match find_group_name(&rest[..end]) {
                Some((start, colon)) => {
                    list.add(text, None, &rest[..start]);
                    let (name, _) = display_name(span(text, &rest[start..colon]));
                    list.add(text, name, &rest[colon + 1..end]);
                }
                None => list.add(text, None, &rest[..=end]),
            }
            rest = &rest[end + 1..];
        }
        list.add(text, None, rest);
        list
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &Item<'a>> {
        self.sections.iter().flat_map(|section| &section.items)
    }

    fn add(&mut self, text: &'a str, group: Option<String>, tokens: &[Token<'_>]) {
        let items = split_items(tokens).into_iter().map(|item| Item::parse(span(text, item)));
        let items: Vec<_> = items.collect();
        self.is_well_formed &= items.iter().all(|item| item.has_valid_name)
            && tokens.iter().all(|token| token.text != ";");
        if group.is_some() || !items.is_empty() {
            self.sections.push(Section { group, items });
        }
    }
}

impl<'a> Item<'a> {
    /// Reads text that should be one mailbox. A list must not become one long display name, so it
    /// is returned whole as the address, which is then invalid.
    pub(super) fn single(text: &'a str) -> Self {
        let is_address = |item: &&Item<'_>| {
            item.has_brackets || loose_address::parse(item.address, None).is_ok()
        };
        let is_list = || {
            text.contains([',', ';'])
                && AddressList::parse(text).items().filter(is_address).count() > 1
        };
        if text.len() > MAX_LIST_BYTES || !text.contains('<') || is_list() {
            return Self::bare(text.trim());
        }
        Self::parse(text.trim())
    }

    /// Takes the last angle brackets for the address, and all text before them for the name.
    pub(super) fn parse(text: &'a str) -> Self {
        let tokens = tokens(text);
        let (start, end) = match tokens.iter().rfind(|token| !token.is_blank()) {
            Some(last) if last.kind == Kind::Bracketed => (last.start, last.end()),
            // A quoted local part can contain angle brackets.
            _ => (text.len() - loose_address::split_name(text).1.len(), text.len()),
        };
        let bracketed = text.get(start..end).and_then(|it| it.strip_prefix('<')?.strip_suffix('>'));
        let Some(address) = bracketed else { return Self::bare(inside_comments(text, &tokens)) };
        let (name, has_valid_name) = display_name(&text[..start]);
        Self { name, address: address.trim(), has_brackets: true, has_valid_name }
    }

    const fn bare(address: &'a str) -> Self {
        Self { name: None, address, has_brackets: false, has_valid_name: true }
    }
}

/// `text` without the comments at its ends. `loose_address` misreads one that has a quote in it.
fn inside_comments<'a>(text: &'a str, tokens: &[Token<'_>]) -> &'a str {
    let is_word = |token: &Token<'_>| !token.is_blank();
    let ends = tokens.iter().position(is_word).zip(tokens.iter().rposition(is_word));
    ends.map_or(text, |(first, last)| span(text, &tokens[first..=last]))
}

/// Whether `tokens` start with a semicolon that a comma or the end follows.
fn can_end_group(tokens: &[Token<'_>]) -> bool {
    let next = || tokens[1..].iter().find(|token| !token.is_blank());
    tokens[0].text == ";" && next().is_none_or(|token| token.text == ",")
}

/// The positions of the first phrase that a colon follows, and of that colon.
fn find_group_name(tokens: &[Token<'_>]) -> Option<(usize, usize)> {
    let (mut start, mut is_phrase, mut has_word) = (0, true, false);
    for (at, token) in tokens.iter().enumerate() {
        match (token.kind, token.text) {
            (Kind::Special, ",") => (start, is_phrase, has_word) = (at + 1, true, false),
            (Kind::Special, ":") if is_phrase && has_word => return Some((start, at)),
            (Kind::Special | Kind::Bracketed, _) => is_phrase = false,
            (Kind::Atom | Kind::Quoted, _) => has_word = true,
            (Kind::Space | Kind::Comment, _) => {}
        }
    }
    None
}

/// Splits at commas and semicolons. Pieces without an address are part of the next display name, or
/// else items of their own.
fn split_items<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    let is_blank = |piece: &[Token<'_>]| piece.iter().all(Token::is_blank);
    let has_at = |piece: &[Token<'_>]| {
        piece.windows(2).any(|pair| pair[0].kind != Kind::Space && pair[1].text == "@")
    };
    let (mut items, mut pending, mut start, mut at) = (Vec::new(), Vec::new(), 0, 0);
    for piece in tokens.split(|token| matches!(token.text, "," | ";")) {
        if pending.is_empty() {
            start = at;
        }
        if piece.iter().any(|token| token.kind == Kind::Bracketed) {
            pending.clear();
            items.push(&tokens[start..at + piece.len()]);
        } else if !is_blank(piece) {
            pending.push(piece);
            if has_at(piece) {
                items.append(&mut pending);
            }
        }
        at += piece.len() + 1;
    }
    items.append(&mut pending);
    items
}

/// The name that `text` stands for, and whether `text` is a phrase. If not, the client has not
/// escaped the name, and only quotes around all of it are removed.
///
/// A comment stays in the name, because many clients do not quote `Shop (Berlin)`.
pub(super) fn display_name(text: &str) -> (Option<String>, bool) {
    let text = text.trim();
    let tokens = tokens(text);
    let inside = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    let has_joined_words = tokens.windows(2).any(|pair| !pair.iter().any(Token::is_blank));
    let has_specials = tokens.iter().any(|it| matches!(it.kind, Kind::Special | Kind::Bracketed));
    let is_literal = has_specials || (inside.is_some() && has_joined_words);
    let name = match (is_literal, inside) {
        (false, _) => phrase_text(&tokens),
        (true, Some(inside)) => inside.replace("\\\"", "\"").replace("\\\\", "\\"),
        (true, None) => text.to_owned(),
    };
    (Some(name).filter(|name| !name.trim().is_empty()), !is_literal)
}

/// Joins the words of a phrase. The tags of a template keep their quotes.
fn phrase_text(tokens: &[Token<'_>]) -> String {
    let (mut text, mut in_tag) = (String::new(), false);
    for token in tokens {
        match token.kind {
            Kind::Quoted if !in_tag => text.push_str(&token.content()),
            Kind::Space => text.push(' '),
            _ => text.push_str(token.text),
        }
        let (opening, closing) = (token.text.rfind("{{"), token.text.rfind("}}"));
        if token.kind == Kind::Atom && opening != closing {
            in_tag = opening > closing;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mailbox_has_the_name_that_its_text_stands_for() {
        for (given, name) in [
            (r#""Shop \"North\", Inc.""#, r#"Shop "North", Inc."#),
            (r#""Hotel \"Post\"""#, r#"Hotel "Post""#),
            (r#""C:\\new \x""#, r"C:\new x"),
            (r#"John  "Doe, Jr"'s"#, "John Doe, Jr's"),
            (r#""Ann" "Lee""#, "Ann Lee"),
            (r#""<x@y.z>, ""#, "<x@y.z>, "),
            (r#"Ann (5" disks)"#, r#"Ann (5" disks)"#),
            // These are not escaped.
            (r#""Shop "North", Inc.""#, r#"Shop "North", Inc."#),
            (r#""Hotel "Post"""#, r#"Hotel "Post""#),
            (r#"Shop "North", Inc."#, r#"Shop "North", Inc."#),
            (r#""5" disk""#, r#"5" disk"#),
            ("Re: [Shop] a < b :(", "Re: [Shop] a < b :("),
            ("Sales @ Shop; Inc.", "Sales @ Shop; Inc."),
            // These are templates.
            (r#"{{ name or "Shop, Inc" }}"#, r#"{{ name or "Shop, Inc" }}"#),
            (r#""{{ name or "x" }}""#, r#"{{ name or "x" }}"#),
            (r#""{{a}}" via {{b}} "c""#, "{{a}} via {{b}} c"),
        ] {
            let text = format!("{given} <a@b.c>");
            let item = Item::single(&text);
            assert_eq!((item.name.as_deref(), item.address), (Some(name), "a@b.c"), "{given}");
            let text = format!("d@e.f, {given} <a@b.c>,<g@h.i>");
            assert_eq!(outline(&text), format!("d@e.f {name}=a@b.c g@h.i"));
        }
    }

    #[test]
    fn text_that_is_not_one_mailbox_stays_whole() {
        for text in [
            "A <a@b.c>, B <d@e.f>",
            "a@b.c; B <d@e.f>",
            "{{if a}}A <a@b.c>{{else}}B <d@e.f>{{end}}",
            "<a@b.c",
        ] {
            assert_eq!(Item::single(text).address, text);
        }
        assert_eq!(Item::single(r#"A <"<a>"@b.c>"#).address, r#""<a>"@b.c"#);
        assert_eq!(Item::single("A <a@b.c> (at <home>)").address, "a@b.c");
    }

    fn outline(text: &str) -> String {
        let item = |item: &Item<'_>| match &item.name {
            Some(name) => format!("{name}={}", item.address),
            None => item.address.to_owned(),
        };
        let section = |section: &Section<'_>| {
            let items = section.items.iter().map(item).collect::<Vec<_>>().join(" ");
            section.group.as_ref().map(|name| format!("{name}[{items}]")).unwrap_or(items)
        };
        AddressList::parse(text).sections.iter().map(section).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn lists_are_split_into_groups_and_mailboxes() {
        for (text, expected, is_well_formed) in [
            ("", "", true),
            ("a@b.c,, \"x,y\"@e.f (one, \"two),", "a@b.c \"x,y\"@e.f", true),
            ("none:;", "none[]", true),
            ("a@b.c, \"A: B\": C <d@e.f>, g@h.i;, E:; (x)", "a@b.c A: B[C=d@e.f g@h.i] E[]", true),
            ("a@[IPv6:::1], <@x,@y:d@e.f>", "a@[IPv6:::1] @x,@y:d@e.f", true),
            ("a@b.c; d@e.f;", "a@b.c d@e.f", false),
            ("Re: A <a@b.c>; d@e.f", "Re: A=a@b.c d@e.f", false),
            ("Doe, A <a@b.c>,Roe,, B <d@e.f>", "Doe, A=a@b.c Roe,, B=d@e.f", false),
            ("\"A, B\" <a@b.c>, 5\" disk <d@e.f>", "A, B=a@b.c 5\" disk=d@e.f", false),
            ("ann, d@e.f, bob", "ann d@e.f bob", true),
        ] {
            assert_eq!(outline(text), expected, "{text}");
            assert_eq!(AddressList::parse(text).is_well_formed, is_well_formed, "{text}");
        }
    }
}
