//! Quotes the values in a rendered address list (RFC 5322 3.4), so that a name arrives as it was
//! given and adds no address. The text on both sides of a value decides, so this follows rendering.

/// Stands before and after each value. Neither literal text nor a value can contain it.
pub(super) const MARK: char = '\0';
/// The characters that structure a list.
const SPECIALS: [char; 9] = ['"', '\\', '<', '>', '(', ')', ',', ';', ':'];

/// A list, and the place in its syntax at which it ends.
#[derive(Default)]
struct List {
    text: String,
    in_quotes: bool,
    open_comments: usize,
    follows_backslash: bool,
    in_brackets: bool,
    /// Whether the list, and its last item, have a value or text other than white space.
    has_content: bool,
    item_has_content: bool,
}

/// Returns the list without marks.
pub(super) fn join(marked: &str) -> String {
    let (mut pieces, mut list) = (marked.split(MARK).peekable(), List::default());
    list.literal(pieces.next().unwrap_or_default());
    while let (Some(value), Some(after)) = (pieces.next(), pieces.next()) {
        list.value(value, after, pieces.peek().is_none());
        list.literal(after);
    }
    list.text
}

impl List {
    fn literal(&mut self, text: &str) {
        self.text.push_str(text);
        for c in text.chars() {
            if !std::mem::take(&mut self.follows_backslash) && !c.is_whitespace() {
                (self.has_content, self.item_has_content) = (true, true);
                self.step(c);
            }
        }
    }

    fn step(&mut self, c: char) {
        match c {
            '\\' => self.follows_backslash = true,
            '"' if self.open_comments == 0 => self.in_quotes = !self.in_quotes,
            _ if self.in_quotes => {}
            '(' => self.open_comments += 1,
            ')' => self.open_comments = self.open_comments.saturating_sub(1),
            _ if self.open_comments > 0 => {}
            '<' | '>' => self.in_brackets = c == '<',
            ',' | ';' | ':' => self.item_has_content = false,
            _ => {}
        }
    }

    /// Adds a value, which the literal text `after` follows.
    fn value(&mut self, value: &str, after: &str, is_last: bool) {
        let next = after.trim_start().chars().next();
        let ends_list = is_last && next.is_none();
        if std::mem::take(&mut self.follows_backslash) {
            self.text.push('\\');
        }
        if self.in_quotes {
            self.escaped(value, &['"', '\\']);
        } else if self.open_comments > 0 {
            self.escaped(value, &['(', ')', '\\']);
        } else if self.in_brackets || self.text.ends_with('@') || after.starts_with('@') {
            self.address(value);
        } else if !self.has_content && ends_list {
            self.text.push_str(value);
        } else if !self.item_has_content && (ends_list || matches!(next, Some(',' | ';'))) {
            self.mailbox(value);
        } else if value.contains(SPECIALS) || (next == Some('<') && value.contains(['@', '['])) {
            self.quoted(value);
        } else {
            self.text.push_str(value);
        }
        (self.has_content, self.item_has_content) = (true, true);
    }

    /// Adds a value that is a whole item: an address, with or without a display name.
    fn mailbox(&mut self, value: &str) {
        match value.trim().strip_suffix('>').and_then(|text| text.rsplit_once('<')) {
            Some((name, address)) => {
                let name = name.trim();
                let inner = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
                if !name.is_empty() {
                    self.quoted(&inner.unwrap_or(name).replace("\\\"", "\""));
                    self.text.push(' ');
                }
                self.text.push('<');
                self.address(address);
                self.text.push('>');
            }
            None => self.address(value),
        }
    }

    fn address(&mut self, value: &str) {
        self.text.push_str(&value.replace(SPECIALS, " "));
    }

    fn quoted(&mut self, value: &str) {
        self.text.push('"');
        self.escaped(value, &['"', '\\']);
        self.text.push('"');
    }

    fn escaped(&mut self, value: &str, specials: &[char]) {
        for c in value.chars() {
            self.text.extend(specials.contains(&c).then_some('\\'));
            self.text.push(c);
        }
    }
}
