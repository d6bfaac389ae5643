//! The URLs in an SMTP reply. Providers put the address of their help page at the end of a long
//! reply, so truncation must not lose it.

/// The most bytes of URLs that [`shorten`] adds, and so the longest URL that is recognised.
pub const MAX_URL_BYTES: usize = 500;

const PREFIXES: [&str; 3] = ["https://", "http://", "www."];

/// The URLs in `text` with their offsets. A URL that begins with `www.` has no scheme.
pub fn find(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_delimiter = |c: char| !c.is_ascii_graphic() || "<>\"`".contains(c);
    text.split(is_delimiter).filter_map(move |word| {
        let url = without_punctuation(&word[start_in(word)?..]);
        let is_whole = url.len() <= MAX_URL_BYTES && url.contains('.') && url.len() > "www.".len();
        is_whole.then(|| (url.as_ptr().addr() - text.as_ptr().addr(), url))
    })
}

/// Where a URL begins in a word of ASCII characters.
fn start_in(word: &str) -> Option<usize> {
    let bytes = word.as_bytes();
    let has_prefix = |at: usize, prefix: &str| {
        word.get(at..at + prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    // `www.` also occurs in host names and addresses, so it counts only with a path.
    let is_bare = |at: usize| (at == 0 || bytes[at - 1] == b'(') && has_prefix(at, PREFIXES[2]);
    let last_slash = word.rfind('/')?;
    (0..last_slash).find(|at| PREFIXES[..2].iter().any(|it| has_prefix(*at, it)) || is_bare(*at))
}

/// Removes the punctuation of the sentence that follows a URL.
fn without_punctuation(url: &str) -> &str {
    let (has_round, has_square) = (url.contains('('), url.contains('['));
    url.trim_end_matches(|c| match c {
        ')' => !has_round,
        ']' => !has_square,
        _ => ".,;:!?'".contains(c),
    })
}

/// The first `max_chars` characters of `text`, followed by the URLs in the rest of it, up to
/// [`MAX_URL_BYTES`]. No URL is cut.
#[must_use]
pub fn shorten(text: &str, max_chars: usize) -> String {
    let Some((cut, _)) = text.char_indices().nth(max_chars) else { return text.to_owned() };
    let mut lost = find(text).filter(|(at, url)| at + url.len() > cut).peekable();
    let cut = lost.peek().map_or(cut, |(at, _)| cut.min(*at));
    let (mut short, mut room) = (text[..cut].to_owned(), MAX_URL_BYTES);
    for (_, url) in lost {
        let Some(left) = room.checked_sub(url.len()) else { break };
        short.truncate(short.trim_end().len());
        short.extend([" ... ", url]);
        room = left;
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_found_without_the_punctuation_around_them() {
        for (text, expected) in [
            ("see https://a.example/?p=Rate to review", "https://a.example/?p=Rate"),
            ("visit http://a.example/x.php#BL01. Or not", "http://a.example/x.php#BL01"),
            (
                "(see HTTPS://a.example/x), <http://b.example>",
                "HTTPS://a.example/x http://b.example",
            ),
            ("Ref:[https://a.example/a_(b)]", "https://a.example/a_(b)"),
            ("für Hilfe: https://a.example/x\u{202e}y", "https://a.example/x"),
            ("visit www.a.example/help for more", "www.a.example/help"),
            ("www.a.example said: <ann@www.b.example> a/b", ""),
            ("javascript:alert(1) ftp://a.example/x https://", ""),
            ("\"https://a.example/\"><script>", "https://a.example/"),
        ] {
            let found: Vec<_> = find(text).collect();
            assert!(found.iter().all(|(at, url)| text[*at..].starts_with(url)), "{text}");
            let urls: Vec<_> = found.into_iter().map(|(_, url)| url).collect();
            assert_eq!(urls.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn a_shortened_text_keeps_its_urls_whole() {
        let text = "421 über https://a.example/help and more, http://b.example/x end";
        for (max_chars, expected) in [
            (100, text),
            (62, "421 über https://a.example/help and more, http://b.example/x e"),
            (35, "421 über https://a.example/help and ... http://b.example/x"),
            (15, "421 über ... https://a.example/help ... http://b.example/x"),
            (5, "421 ü ... https://a.example/help ... http://b.example/x"),
        ] {
            assert_eq!(shorten(text, max_chars), expected, "{max_chars}");
        }
    }

    #[test]
    fn the_length_stays_bounded() {
        let many = "http://a.b/ ".repeat(10_000);
        assert!(shorten(&many, 100).len() <= 100 + 2 * MAX_URL_BYTES);
        let long = format!("421 wait, see http://a.example/{}", "x".repeat(MAX_URL_BYTES));
        assert_eq!(shorten(&long, 8), "421 wait");
    }
}
