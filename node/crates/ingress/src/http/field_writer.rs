//! Writes the value of a header field word by word: folds it, and uses encoded words (RFC 2047)
//! only for the text that the caller marks as a phrase, a comment or free text.

use encodify::rfc2047::{B, EncodedWord, MAX_WORD_LEN, Q_PHRASE, WordEncoder};

use super::field_tokens::SPECIALS;

/// The column up to which a line is filled. With a separator after the last word, a line has the 76
/// characters that RFC 2047 allows.
const WIDTH: usize = 75;
/// The characters of an encoded word besides its payload.
const OVERHEAD: usize = "=?utf-8?Q??=".len();
const MAX_PAYLOAD: usize = MAX_WORD_LEN - OVERHEAD;
/// The payload that holds any one character.
const MIN_PAYLOAD: usize = 12;
/// A longer word is encoded, so that it can be folded.
const MAX_PLAIN_BYTES: usize = 400;

/// The form in which a word is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    ToEncode,
    /// The client has encoded the word, perhaps in a charset that only the reader knows.
    Encoded,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Phrase,
    Text,
}

pub(super) struct FieldWriter {
    value: String,
    column: usize,
}

impl FieldWriter {
    pub(super) const fn new(name: &str) -> Self {
        Self { value: String::new(), column: name.len() + ": ".len() }
    }

    /// The folded value, without the final CRLF.
    pub(super) fn finish(self) -> String {
        self.value
    }

    /// Adds text that is neither encoded nor split.
    pub(super) fn word(&mut self, word: &str) {
        let is_first = self.value.is_empty();
        let overflows = self.column + 1 + word.len() > WIDTH && !word.trim_ascii().is_empty();
        if overflows && (!is_first || word.starts_with("=?")) {
            self.value.push_str("\r\n ");
            self.column = 1;
        } else if !is_first {
            self.value.push(' ');
            self.column += 1;
        }
        self.value.push_str(word);
        self.column += word.len();
    }

    /// Adds text that is not encoded, and may be folded at its spaces.
    pub(super) fn words(&mut self, text: &str) {
        text.split(' ').for_each(|word| self.word(word));
    }

    /// Adds a comma, colon or semicolon, which must not touch an encoded word (RFC 2047 5).
    pub(super) fn separator(&mut self, mark: &str) {
        if self.value.ends_with("?=") {
            self.word(mark);
        } else {
            self.value.push_str(mark);
            self.column += mark.len();
        }
    }

    /// Adds a display name or another phrase. It never has both quoted strings and encoded words,
    /// because some readers drop the space between those.
    pub(super) fn phrase(&mut self, text: &str) {
        if text.split(' ').all(|word| form_of(word, Syntax::Text) == Form::Plain) {
            self.quote(text);
        } else if !text.contains("=?") && fits_one_word(text) {
            self.encode(text, Syntax::Phrase);
        } else {
            self.runs(text, Syntax::Phrase);
        }
    }

    /// Adds free text. Its ASCII words stay as they are, in case the field has a structure.
    pub(super) fn text(&mut self, text: &str) {
        self.runs(text, Syntax::Text);
    }

    /// Adds a comment that has this text in encoded words.
    pub(super) fn encoded_comment(&mut self, text: &str) {
        let payload = MAX_PAYLOAD - "()".len();
        self.words(&format!("({})", encoded_words(text, payload, payload)));
    }

    /// Adds each run of words that have the same form.
    fn runs(&mut self, text: &str, syntax: Syntax) {
        let (mut form, mut words) = (Form::Plain, Vec::new());
        for word in text.split(' ') {
            if !word.trim_ascii().is_empty() {
                form = form_of(word, syntax);
            }
            words.push((form, word));
        }
        let mut runs = words.chunk_by(|one, next| one.0 == next.0).peekable();
        let mut previous = Form::Plain;
        // Readers drop the space between two encoded words, so one of them has to contain it.
        let gap = |neighbour: Form| if neighbour == Form::Encoded { " " } else { "" };
        while let Some(run) = runs.next() {
            let text = run.iter().map(|(_, word)| *word).collect::<Vec<_>>().join(" ");
            let next = runs.peek().map_or(Form::Plain, |next| next[0].0);
            match run[0].0 {
                Form::ToEncode => {
                    self.encode(&format!("{}{text}{}", gap(previous), gap(next)), syntax);
                }
                Form::Plain | Form::Encoded => self.words(&text),
            }
            previous = run[0].0;
        }
    }

    fn quote(&mut self, text: &str) {
        let quoted = format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        if quoted.len() < WIDTH { self.word(&quoted) } else { self.words(&quoted) }
    }

    /// The first word is shortened to fit beside the field's name. A phrase of one word moves to
    /// the next line instead, because some readers show a space where a phrase is split.
    fn encode(&mut self, text: &str, syntax: Syntax) {
        let stays_whole = syntax == Syntax::Phrase && fits_one_word(text);
        let room = WIDTH.saturating_sub(self.column + 1 + OVERHEAD).max(MIN_PAYLOAD);
        let first = if self.value.is_empty() && !stays_whole { room } else { MAX_PAYLOAD };
        self.words(&encoded_words(text, first, MAX_PAYLOAD));
    }
}

fn form_of(word: &str, syntax: Syntax) -> Form {
    let is_phrase = syntax == Syntax::Phrase;
    let breaks_phrase = is_phrase && word.bytes().any(|it| SPECIALS.contains(&it));
    let encoded_bytes = EncodedWord::parse(word.as_bytes()).map(|(_, bytes)| bytes);
    if !word.is_ascii() || word.len() > MAX_PLAIN_BYTES {
        Form::ToEncode
    } else if encoded_bytes == Some(word.len()) && !breaks_phrase {
        Form::Encoded
    } else if word.contains("=?") || breaks_phrase || (is_phrase && word.contains('.')) {
        Form::ToEncode
    } else {
        Form::Plain
    }
}

/// The shorter of the two encodings. Both are allowed wherever an encoded word is.
fn encoder_for(text: &str) -> WordEncoder {
    if Q_PHRASE.payload_len(text) < B.payload_len(text) { Q_PHRASE } else { B }
}

fn fits_one_word(text: &str) -> bool {
    encoder_for(text).payload_len(text) <= MAX_PAYLOAD
}

/// Encoded words with spaces between them. The first has a payload of at most `first` characters.
fn encoded_words(mut text: &str, first: usize, others: usize) -> String {
    let (encoder, mut words, mut payload) = (encoder_for(text), String::new(), first);
    while !text.is_empty() {
        words.push_str(if words.is_empty() { "=?utf-8?" } else { " =?utf-8?" });
        words.extend([char::from(encoder.letter()), '?']);
        let taken = encoder.encode_payload(text, payload, &mut words);
        words.push_str("?=");
        (text, payload) = (&text[taken..], others);
    }
    words
}
