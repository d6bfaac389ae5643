//! What the titles and cells of an export say about a contact's subscription.
//!
//! Titles and words are compared in lower case, without spaces and punctuation.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::layout::title;

/// Titles of a column whose words give the status.
const STATUS: &str = "status statut estado";
/// Titles of a column in which `yes` or a date means that the contact gets no mail.
const OPT_OUT: &str = "unsubscribed unsubscribe unsub unsubscription optout optedout blacklisted \
    blacklist blocklisted blocklist blocked suppressed suppression suppressions bounced bounce \
    cleaned clean complained complaint donotemail donotmail donotcontact donotsend dnc inactive \
    abgemeldet désabonné désinscrit";
/// Titles of a column in which `no` means that the contact gets no mail.
const CONSENT: &str = "subscribed subscribe subscription optin optedin consent consented \
    permission accepts allow allows okto can newsletter marketing active enabled mailable \
    emailable angemeldet abonniert abonné";
/// Words that may stand before or after those titles, as in `Has opted out of email`.
const FILLERS: &str = "email mail marketing newsletter subscriber contact member list status is \
    has of from all global hard dsn";
/// Words that may follow an opt-out title, as in `UNSUB_TIME`.
const TIME_SUFFIXES: &str = "timestamp time date at on";
/// The length above which a cell is free text.
const MAX_WORD_BYTES: usize = 64;

/// Statuses of a contact who is to get no mail, besides those that begin with `unsub`.
const LEFT: &str = "optout optedout bounced bounce hard hardbounce hardbounced cleaned complained \
    complaint spam spamcomplaint spamreport junk abuse blocked blacklisted blocklisted suppressed \
    usersuppressed invalid invalidemail undeliverable dropped removed cancelled canceled revoked \
    donotmail donotemail donotcontact abgemeldet désabonné désinscrit";
/// Statuses that show, in any column, that a file has contacts who get mail.
const RECEIVING: &str = "subscribed subscriber active optin optedin confirmed enabled delivered \
    angemeldet abonniert aktiv abonné inscrit actif suscrito activo";
/// Other statuses of a contact who has not asked for mail to stop.
const NOT_LEFT: &str = "pending unconfirmed neversubscribed nonsubscribed notsubscribed \
    transactional implied implicit explicit express permitted valid deliverable soft softbounce \
    softbounced deferred sent opened clicked";
/// Kinds of bounces after which an address may still get mail.
const SOFT: &str = "soft softbounce softbounced transient temporary temporaryfailure tempfail \
    deferred delayed undetermined mailboxfull temporaire temporal temporär weich";
/// Beginnings of the words with which a tag or a remark says that a contact has left.
const LEAVING: &str = "unsub optout optedout donotemail donotmail donotcontact donotsend noemail \
    nomail nomarketing nonewsletter blacklist blocklist suppress bounced hardbounce complain spam \
    plainte beschwerde queja abgemeldet abmeld désabonn désinscri desabonn desinscri";
/// The number of words of a cell that are searched for those, and the most that one of them spans.
const MAX_WORDS: usize = 100;
const MAX_SPAN: usize = 3;
/// Words that may describe either a contact or its suppression.
const IN_FORCE: &str = "active enabled confirmed valid pending aktiv actif activo";
const YES: &str = "yes y true t 1 x ja wahr oui vrai si sí verdadero sì vero sim verdadeiro waar \
    tak ano evet да はい 是";
const NO: &str = "no n false f 0 nein falsch non faux falso não nee onwaar nej nei nie ne \
    hayır нет いいえ 否";
/// Symbols that are set against a tick.
const CROSSES: [char; 6] = ['✗', '✘', '✕', '×', '❌', '☐'];
/// What programs write for a missing value.
const MISSING: &str = "null none nil na nan";

/// The earliest dates of programming languages and databases, which stand for a missing one.
const ZERO_DATES: [&str; 10] = [
    "0000-00-00",
    "0001-01-01",
    "1/0001",
    "1753-01-01",
    "1899-12-3",
    "1900-01-0",
    "1969-12-31",
    "1970-01-01",
    "1/1970",
    "01.01.1970",
];

/// The kind of a column that says who gets mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Status,
    OptOut,
    Consent,
}

/// What one cell says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CellMeaning {
    /// The contact is to get no mail.
    Left,
    /// The contact has a status in which it may get mail.
    Stays,
    /// The cell gives no reason to stop mail, but another one may.
    Unmarked,
    /// The cell has the SMTP status of a failure, as in a list of bounces.
    Failure,
    /// The cell has the date of a consent, which may have been withdrawn since.
    Dated,
    Blank,
    Unclear,
}

/// What a cell holds, whatever its column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Blank,
    /// Also a symbol, such as a tick.
    Yes,
    No,
    Left,
    Receiving,
    NotLeft,
    Date,
    /// Any other short text, as it is compared.
    Word(String),
    Text,
}

impl Value {
    pub(super) fn of(cell: &str) -> Self {
        static WORDS: LazyLock<HashMap<&str, Value>> = LazyLock::new(|| {
            let lists = [
                (LEFT, Value::Left),
                (RECEIVING, Value::Receiving),
                (NOT_LEFT, Value::NotLeft),
                (YES, Value::Yes),
                (NO, Value::No),
                (MISSING, Value::Blank),
            ];
            let mut words = HashMap::new();
            for (list, value) in lists {
                words.extend(list.split(' ').map(|word| (word, value.clone())));
            }
            words
        });
        // A spreadsheet may have turned a Boolean into a decimal number.
        let word = title(cell.strip_suffix(".0").unwrap_or(cell));
        match WORDS.get(word.as_str()) {
            _ if cell == "\\N" => Self::Blank,
            Some(value) => value.clone(),
            None if word.starts_with("unsub") => Self::Left,
            None if word.is_empty() && !cell.trim_matches(['-', '[', ']']).is_empty() => {
                if cell.contains(CROSSES) { Self::No } else { Self::Yes }
            }
            None if !(1..8).contains(&word.len()) && word.bytes().all(|byte| byte == b'0') => {
                Self::Blank
            }
            None if ZERO_DATES.iter().any(|zero| cell.contains(zero)) => Self::Blank,
            None if cell.contains('@') => Self::Text,
            None if is_date(cell) => Self::Date,
            None if cell.len() > MAX_WORD_BYTES => Self::Text,
            None => Self::Word(word),
        }
    }
}

pub(super) fn is_in(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

impl Kind {
    /// The kind of the column with this title, if it is known.
    pub(super) fn of(title: &str) -> Option<Self> {
        let kinds = [(STATUS, Self::Status), (OPT_OUT, Self::OptOut), (CONSENT, Self::Consent)];
        if let Some((_, kind)) = kinds.into_iter().find(|(titles, _)| is_in(titles, title)) {
            return Some(kind);
        }
        let before = FILLERS.split(' ').filter_map(|word| title.strip_prefix(word));
        let after = FILLERS.split(' ').filter_map(|word| title.strip_suffix(word));
        let dated = TIME_SUFFIXES.split(' ').filter_map(|word| title.strip_suffix(word));
        let mut opt_outs = dated.filter_map(Self::of).filter(|kind| *kind == Self::OptOut);
        before.chain(after).find_map(Self::of).or_else(|| opt_outs.next())
    }

    pub(super) fn read(self, cell: &str) -> CellMeaning {
        match (self, Value::of(cell)) {
            (_, Value::Left) => CellMeaning::Left,
            (Self::Status, Value::Receiving | Value::NotLeft) => CellMeaning::Stays,
            (Self::OptOut, _) if is_in(IN_FORCE, &title(cell)) => CellMeaning::Unclear,
            (_, Value::Receiving | Value::NotLeft) | (Self::OptOut, Value::Blank) => {
                CellMeaning::Unmarked
            }
            (_, Value::Blank) => CellMeaning::Blank,
            // A symbol is a mark whose meaning is unknown.
            _ if !cell.contains(char::is_alphanumeric) => CellMeaning::Unclear,
            (Self::Status, _) => smtp_status(cell),
            (Self::OptOut, Value::Yes | Value::Date) | (Self::Consent, Value::No) => {
                CellMeaning::Left
            }
            (_, Value::Yes | Value::No) => CellMeaning::Unmarked,
            // Klaviyo lists the suppressions of a contact as JSON.
            (Self::OptOut, _) if cell.starts_with("[{") => CellMeaning::Left,
            (Self::Consent, Value::Date) => CellMeaning::Dated,
            _ => CellMeaning::Unclear,
        }
    }
}

/// Whether a cell that marks a contact only declines marketing, unlike a bounce or a complaint.
pub(super) fn declines_marketing(column_title: &str, cell: &str) -> bool {
    let has_any = |text: &str, parts: &str| parts.split(' ').any(|part| text.contains(part));
    let is_choice =
        |text: &str| has_any(text, "unsub optout optedout revoked abgemeldet désabonné");
    let is_about_choice = Kind::of(column_title) != Some(Kind::OptOut) || is_choice(column_title);
    has_any(column_title, "marketing newsletter")
        && is_about_choice
        && (matches!(Value::of(cell), Value::Yes | Value::No | Value::Date)
            || is_choice(&title(cell)))
}

pub(super) fn is_soft_bounce(cell: &str) -> bool {
    cell.len() <= MAX_WORD_BYTES && is_in(SOFT, &title(cell))
}

/// Whether a list of tags or a remark has words such as `do-not-email`. Links do not count.
pub(super) fn mentions_leaving(cell: &str) -> bool {
    let parts =
        cell.split([' ', ',', ';', '|']).filter(|it| !it.contains("://") && !it.contains('@'));
    let words = parts.flat_map(|part| part.split(|c: char| !c.is_alphabetic()));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()).take(MAX_WORDS).map(title));
    (0..words.len()).any(|at| {
        let joined = words[at..words.len().min(at + MAX_SPAN)].concat();
        LEAVING.split(' ').any(|start| joined.starts_with(start))
    })
}

/// Whether a cell is a date in any order of its fields, or a Unix timestamp.
fn is_date(cell: &str) -> bool {
    let numbers =
        Vec::from_iter(cell.split(|c: char| !c.is_ascii_digit()).filter(|n| !n.is_empty()));
    let is_year =
        |number: &&str| matches!(number.as_bytes(), [b'1', b'9', _, _] | [b'2', b'0', _, _]);
    let words = || cell.split(|c: char| !c.is_alphabetic());
    match numbers[..] {
        [number] => number == cell && matches!(number.len(), 8 | 10 | 13),
        _ if cell.contains("://") || words().any(|word| word.len() > "September".len()) => false,
        _ => numbers.len() >= 3 || numbers.iter().any(is_year),
    }
}

/// Reads a cell that begins with a reply code or an enhanced status code.
fn smtp_status(cell: &str) -> CellMeaning {
    let code = cell.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
    match code.as_bytes() {
        [b'2', b'.', _, _, ..] | [b'2', _, _] => CellMeaning::Stays,
        [b'4' | b'5', b'.', _, _, ..] | [b'4' | b'5', _, _] => CellMeaning::Failure,
        _ => CellMeaning::Unclear,
    }
}
