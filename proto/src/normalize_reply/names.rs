//! Recognises the words of a local part in other spellings: in any order and case, joined or apart,
//! with or without accents. It uses none of the compiler's Unicode tables.

/// Words of replies that name no one. Masking them for `user1@` would split a group of replies.
const COMMON: &str = "account address and bad blocked bounce box busy defer deferred down email \
    error for full here host in invalid is later limit mail mailbox message no not of ok over \
    policy quota rate rcpt recipient reject rejected server service slow spam such the to try \
    unknown user";
/// The letters from U+00C0 to U+017F without their accents.
const LATIN: &[u8] = b"aaaaaaaceeeeiiiidnoooooxouuuuytsaaaaaaaceeeeiiiidnoooooxouuuuyty\
    aaaaaaccccccccddddeeeeeeeeeegggggggghhhhiiiiiiiiiiiijjkkklllllll\
    lllnnnnnnnnnoooooooorrrrrrssssssssttttttuuuuuuuuuuuuwwyyyzzzzzzs";

/// The folded words of a local part, longest first.
pub(super) struct Names(Vec<String>);

impl Names {
    pub(super) fn of(mailbox: &str) -> Self {
        // RFC 5321 4.5.3.1.1 allows 64 bytes, but a report can name anything.
        let mailbox = &mailbox[..mailbox.floor_char_boundary(256)];
        let mut names: Vec<String> = words(mailbox).filter(|it| !is_common(it)).map(fold).collect();
        names.sort_by_key(|name| std::cmp::Reverse(name.len()));
        Self(names)
    }

    pub(super) fn occur_in(&self, text: &str) -> bool {
        !self.0.is_empty() && words(text).any(|word| self.has(word) && !is_common(word))
    }

    fn has(&self, word: &str) -> bool {
        let folded = fold(word);
        let is_capital = !word.starts_with(|c: char| c.is_ascii_lowercase());
        let is_part = |name: &String| match word.len() {
            2 => false,
            3 => is_capital && (name.starts_with(&folded) || name.ends_with(&folded)),
            _ => name.contains(&folded),
        };
        if self.0.iter().any(is_part) {
            return true;
        }
        // Joined names may have an initial.
        let initials = usize::from(folded.len() >= 5);
        self.0.iter().fold(folded, |rest, name| rest.replace(name.as_str(), "")).len() <= initials
    }
}

fn is_common(word: &str) -> bool {
    COMMON.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

/// The runs of letters, without initials.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_gap = |c: char| {
        !c.is_ascii_alphabetic()
            && matches!(c, '\0'..='\u{bf}' | '\u{2000}'..='\u{206f}' | '\u{3000}'..='\u{303f}')
    };
    text.split(is_gap).filter(|word| word.len() > 1)
}

/// Makes `Müller`, `MULLER` and `mueller` equal.
fn fold(word: &str) -> String {
    let mut folded = String::with_capacity(word.len());
    for letter in word.chars() {
        let letter = match u32::from(letter) {
            code @ 0xc0..=0x17f => char::from(LATIN[code as usize - 0xc0]),
            // Greek and Cyrillic capitals.
            code @ (0x391..=0x3a9 | 0x410..=0x42f) => char::from_u32(code + 32).unwrap_or(letter),
            _ => letter.to_ascii_lowercase(),
        };
        let pair = (folded.chars().next_back(), letter);
        if !matches!(
            pair,
            (Some('a' | 'o' | 'u'), 'e') | (Some('s'), 's') | (Some(_), '\u{300}'..='\u{36f}')
        ) {
            folded.push(letter);
        }
    }
    folded
}
