//! Recognises people's addresses in texts, and replaces them. Replicas must agree on the result, so
//! a change of these rules needs a new format.

mod index;
pub(crate) mod rows;

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use convoy_message::address::{Address, AddressError};
use convoy_message::verp;
use convoy_proto::erasure::Subject;
use convoy_proto::idn;

use self::index::{Index, Spelling};

/// The maximum length of an address (RFC 5321 4.5.3.1.3).
const MAX_ADDRESS_BYTES: usize = 254;
/// What takes the place of an address.
pub const PLACEHOLDER: &str = "erased@erased.invalid";
/// The same within a VERP address.
pub(crate) const VERP_PLACEHOLDER: &str = "erased=erased.invalid@";
/// A shorter spelling could occur by chance among the numbers of an encoded row.
const MIN_ENCODED_BYTES: usize = 6;

/// The person to erase. A list is erased like one person with many addresses. The type has no
/// `Debug`, so that it cannot get into a log.
pub struct Person {
    /// The subject, with its addresses normalised and sorted.
    subject: Subject,
    index: Arc<Index>,
    /// Whether an address is not ASCII. The index misses the capitals of such an address.
    is_international: bool,
    /// Set in format 4, which searches for one spelling after the other.
    format_4: Option<Vec<String>>,
}

impl Person {
    /// Checks the addresses of a subject.
    pub fn new(subject: &Subject) -> Result<Self, AddressError> {
        if !subject.addresses.is_empty() {
            let addresses: Result<_, _> =
                subject.addresses.iter().map(|it| normalise(it)).collect();
            return Ok(Self::of_list(with_addresses(subject, addresses?)));
        }
        let address = normalise(&subject.address)?;
        let all = spellings(&address, false);
        Ok(Self {
            subject: Subject { address, ..subject.clone() },
            format_4: Some(all.iter().map(|(local, rest)| format!("{local}{rest}")).collect()),
            index: Arc::new(Index::new(std::iter::once(all))),
            is_international: false,
        })
    }

    fn of_list(mut subject: Subject) -> Self {
        subject.addresses.sort();
        subject.addresses.dedup();
        let all = &subject.addresses;
        let index = Arc::new(Index::new(all.iter().map(|it| spellings(it, true))));
        let is_international = !all.iter().all(|it| it.is_ascii());
        Self { subject, index, is_international, format_4: None }
    }

    /// The person of a subject that has the same normalised list, without indexing it again.
    #[must_use]
    pub fn reused_for(&self, subject: &Subject) -> Option<Self> {
        (self.is_by_ownership() && subject.addresses == self.subject.addresses).then(|| Self {
            subject: subject.clone(),
            index: Arc::clone(&self.index),
            is_international: self.is_international,
            format_4: None,
        })
    }

    /// The same erasure for only those of its addresses that are among `recipients`.
    #[must_use]
    pub fn among<'a>(&self, recipients: impl Iterator<Item = &'a str>) -> Self {
        let addresses = recipients.filter_map(|it| self.listed(it)).collect();
        Self::of_list(with_addresses(&self.subject, addresses))
    }

    /// The subject of a command for these encoded rows, without addresses that they certainly lack.
    #[must_use]
    pub fn subject_for(&self, rows: &[u8]) -> Subject {
        if !self.is_by_ownership() {
            return self.subject.clone();
        }
        let mut numbers = self.index.candidates(rows);
        if self.is_international {
            // Texts are compared in the first of these forms, and recipients in the second.
            let text = String::from_utf8_lossy(rows);
            for lower in [self.lower_case(&text), text.to_lowercase()] {
                numbers.extend(self.index.candidates(lower.as_bytes()));
            }
        }
        let addresses = numbers.into_iter().map(|at| self.subject.addresses[at].clone());
        with_addresses(&self.subject, addresses.collect())
    }

    /// Whether the rules of format 5 apply.
    pub(crate) const fn is_by_ownership(&self) -> bool {
        self.format_4.is_none()
    }

    /// The subject, with its address normalised.
    #[must_use]
    pub const fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Whether the erasure covers the data of all tenants, and that of none.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.subject.tenant.is_empty()
    }

    /// Whether the erasure covers a tenant's data from this time.
    #[must_use]
    pub fn covers(&self, tenant: &str, at_ms: u64) -> bool {
        (self.is_everywhere() || self.subject.tenant == tenant)
            && at_ms >= self.subject.not_before_ms
    }

    /// The person's address in `rcpt`, if that is the recipient of a DSN for the covered tenant's
    /// mail. A DSN has no tenant, so it is recognised by the VERP sender to which it goes.
    #[must_use]
    pub fn in_dsn(&self, tenant: &str, rcpt: &str, at_ms: u64) -> Option<String> {
        let senders = &self.subject.verp_senders;
        if senders.is_empty() || !tenant.is_empty() || at_ms < self.subject.not_before_ms {
            return None;
        }
        let address = self.listed(&verp::decode(rcpt)?)?;
        senders.contains(&self.verp_sender(rcpt)?).then_some(address)
    }

    /// The masked form of a VERP address that has the person, or that is already masked.
    pub(crate) fn verp_sender(&self, path: &str) -> Option<String> {
        let mut lower = path.to_lowercase();
        self.mask_if(&mut lower, is_verp);
        lower.contains(VERP_PLACEHOLDER).then_some(lower)
    }

    /// Whether `address` is the person's, in any spelling.
    #[must_use]
    pub fn is(&self, address: &str) -> bool {
        if self.is_by_ownership() {
            return self.listed(address).is_some();
        }
        self.may_be_in(address.as_bytes())
            && normalise(address).is_ok_and(|it| it == self.subject.address)
    }

    /// The normalised address, if the list has it.
    pub(crate) fn listed(&self, address: &str) -> Option<String> {
        normalise(address).ok().filter(|it| self.subject.addresses.binary_search(it).is_ok())
    }

    /// False if encoded data certainly lacks the address.
    pub(crate) fn may_be_in(&self, bytes: &[u8]) -> bool {
        if self.is_by_ownership() {
            return self.is_international || self.index.locals(bytes).next().is_some();
        }
        let (local, _) = self.subject.address.rsplit_once('@').unwrap_or_default();
        !local.is_ascii() || String::from_utf8_lossy(&bytes.to_ascii_lowercase()).contains(local)
    }

    /// Whether a text, such as a message, has the address.
    #[must_use]
    pub fn is_in(&self, text: &[u8]) -> bool {
        let lower = self.lower_case(&String::from_utf8_lossy(text));
        let fits = |range: Range<usize>| self.is_whole(&lower, &range);
        match &self.format_4 {
            Some(all) => all.iter().flat_map(|it| occurrences(&lower, it)).any(fits),
            None => self.index.find(lower.as_bytes()).any(fits),
        }
    }

    /// Whether a text has the address, even as a part of a longer one. In the person's own mail,
    /// that is still the person's, as in the `Message-ID` `<7.ann@example.com>`.
    #[must_use]
    pub fn is_anywhere_in(&self, text: &[u8]) -> bool {
        self.index.find(text).next().is_some()
    }

    /// Replaces the address in a text, and returns whether it was there.
    pub fn mask(&self, text: &mut String) -> bool {
        self.mask_if(text, |lower, range| self.is_whole(lower, range))
    }

    /// Like [`Self::mask`], but also within a longer address if the text is the person's own.
    pub(crate) fn mask_in(&self, text: &mut String, is_own: bool) -> bool {
        if is_own { self.mask_if(text, |_, _| true) } else { self.mask(text) }
    }

    /// Masks an envelope sender. A tenant can only remove a recipient from its VERP address.
    pub(crate) fn mask_sender(&self, sender: &mut String, is_own: bool) {
        let mut lower = sender.to_lowercase();
        if is_own && self.mask_if(&mut lower, is_verp) {
            *sender = lower;
        }
        if !self.subject.by_tenant {
            self.mask_in(sender, is_own);
        }
    }

    /// The text in lower case, with every character at its old offset. Format 4 knows only ASCII.
    fn lower_case(&self, text: &str) -> String {
        if text.is_ascii() || !self.is_by_ownership() {
            return text.to_ascii_lowercase();
        }
        let lower = |c: char| c.to_lowercase().next().filter(|it| it.len_utf8() == c.len_utf8());
        text.chars().map(|c| lower(c).unwrap_or(c)).collect()
    }

    /// Whether an occurrence in a lower-case text is not a part of another person's address.
    fn is_whole(&self, text: &str, range: &Range<usize>) -> bool {
        let (is_verp, before) = (is_verp(text, range), &text[..range.start]);
        let is_separated = self.is_by_ownership() && ends_in_encoded_separator(before);
        (is_separated || !continues_local(before, is_verp))
            && (is_verp || !continues_domain(&text[range.end..]))
    }

    /// `fits` is given the text in lower case, and an occurrence.
    fn mask_if(&self, text: &mut String, fits: impl Fn(&str, &Range<usize>) -> bool) -> bool {
        let mut pass = |spelling: Option<&String>| {
            let lower = self.lower_case(text);
            let mut ranges = match spelling {
                Some(spelling) => occurrences(&lower, spelling),
                None => self.index.find(lower.as_bytes()).collect(),
            };
            ranges.retain(|range| fits(&lower, range));
            ranges.sort_by_key(|range| (range.start, Reverse(range.end)));
            ranges.dedup_by(|later, earlier| later.start < earlier.end);
            for range in ranges.iter().rev() {
                let placeholder =
                    if is_verp(&lower, range) { VERP_PLACEHOLDER } else { PLACEHOLDER };
                text.replace_range(range.clone(), placeholder);
            }
            ranges.len()
        };
        match &self.format_4 {
            Some(all) => all.iter().map(Some).map(pass).sum::<usize>() > 0,
            None => pass(None) > 0,
        }
    }

    /// A copy of an encoded row in which the address is overwritten, so that all lengths stay
    /// valid; `None` if the row lacks it. A longer address that contains it loses that part too.
    pub(crate) fn overwritten(&self, row: &[u8]) -> Option<Vec<u8>> {
        let mut copy = row.to_vec();
        for range in self.index.find(row).filter(|it| it.len() >= MIN_ENCODED_BYTES) {
            copy[range].fill(b'x');
        }
        (copy != row).then_some(copy)
    }
}

fn with_addresses(subject: &Subject, addresses: Vec<String>) -> Subject {
    let (tenant, verp_senders) = (subject.tenant.clone(), subject.verp_senders.clone());
    Subject { address: String::new(), addresses, tenant, verp_senders, ..*subject }
}

/// How a normalised address is written in replies, URLs, VERP addresses and JSON.
fn spellings(address: &str, is_format_5: bool) -> Vec<Spelling> {
    let (local, domain) = address.rsplit_once('@').unwrap_or_default();
    let (mut domains, mut all) = (vec![domain.to_owned(), idn::to_unicode(domain)], Vec::new());
    domains.dedup();
    for domain in domains {
        all.extend([
            (local.to_owned(), format!("@{domain}")),
            (format!("\"{local}\""), format!("@{domain}")),
            (local.to_owned(), format!("%40{domain}")),
            (local.to_owned(), format!("={domain}@")),
        ]);
        if is_format_5 {
            all.push((local.to_owned(), format!("={domain}={}@", local.matches('-').count())));
            let (url_local, url_domain) = (percent_encoded(local), percent_encoded(&domain));
            // A URL that is a parameter of another one is encoded twice.
            let twice = |once: &str| once.replace('%', "%25");
            all.push((twice(&url_local), format!("%2540{}", twice(&url_domain))));
            if url_local != local || url_domain != domain {
                all.extend([
                    (url_local.clone(), format!("@{domain}")),
                    (url_local, format!("%40{url_domain}")),
                    (local.replace('"', "\\\""), format!("@{domain}")),
                ]);
            }
        }
    }
    all
}

/// Encodes all but the unreserved characters of RFC 3986 2.3.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            encoded.push(char::from(byte));
        } else {
            encoded.extend(["%", &format!("{byte:02x}")]);
        }
    }
    encoded
}

fn occurrences(text: &str, spelling: &str) -> Vec<Range<usize>> {
    text.match_indices(spelling).map(|(at, it)| at..at + it.len()).collect()
}

fn is_verp(text: &str, range: &Range<usize>) -> bool {
    text[..range.end].ends_with('@')
}

/// Whether a text ends in a character that separates words and is URL-encoded once or twice.
fn ends_in_encoded_separator(text: &str) -> bool {
    let Some((rest, code)) = text.split_at_checked(text.len().saturating_sub(2)) else {
        return false;
    };
    let separates =
        |it: u8| it.is_ascii() && !it.is_ascii_alphanumeric() && !b"._'-+".contains(&it);
    (rest.ends_with('%') || rest.ends_with("%25"))
        && u8::from_str_radix(code, 16).is_ok_and(separates)
}

/// Whether the text before a match ends in the beginning of a longer local part.
fn continues_local(before: &str, is_verp: bool) -> bool {
    // The escapes of JSON and of URLs end in letters and digits.
    let escapes = ["\\n", "\\r", "\\t", "\\u003c", "%3c", "%3d", "%20"];
    let joiners: &[char] = if is_verp { &['.', '_', '\''] } else { &['.', '_', '\'', '-', '+'] };
    !escapes.iter().any(|escape| before.ends_with(*escape))
        && (before.ends_with('_')
            || before.trim_end_matches(joiners).ends_with(char::is_alphanumeric))
}

/// Whether the text after a match begins with the rest of a longer domain.
fn continues_domain(after: &str) -> bool {
    let rest = after.strip_prefix('.').unwrap_or_else(|| after.trim_start_matches('-'));
    rest.starts_with(char::is_alphanumeric)
}

/// Returns the one spelling under which suppression lists store an address: lower case, A-labels,
/// and no angle brackets or unnecessary quotes.
pub fn normalise(address: &str) -> Result<String, AddressError> {
    let address = Address::parse_path(address.trim())?;
    if address.domain().is_empty() {
        return Err(AddressError::NoDomain);
    }
    let mailbox = address.mailbox();
    if mailbox.len() > MAX_ADDRESS_BYTES { Err(AddressError::PathTooLong) } else { Ok(mailbox) }
}
