//! The DMARC policy record (RFC 9989 4.7, 4.8).

/// The mechanism that authenticates an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mechanism {
    /// The identifier is the domain of the envelope sender.
    Spf,
    /// The identifier is the `d=` tag of a signature.
    Dkim,
}

impl Mechanism {
    /// `SPF` or `DKIM`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Spf => "SPF",
            Self::Dkim => "DKIM",
        }
    }
}

/// What a domain owner asks receivers to do with mail that fails DMARC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// No preference.
    None,
    /// Treat it as suspicious.
    Quarantine,
    /// Reject it.
    Reject,
}

impl Disposition {
    /// The keyword in the record.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Quarantine => "quarantine",
            Self::Reject => "reject",
        }
    }

    fn parse(value: &str) -> Option<Self> {
        let all = [Self::None, Self::Quarantine, Self::Reject];
        all.into_iter().find(|known| value.eq_ignore_ascii_case(known.name()))
    }
}

/// How closely an identifier must match the author domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Both have the same organizational domain.
    Relaxed,
    /// They are identical.
    Strict,
}

/// A TXT record that begins with `v=DMARC1`. Unknown tags are ignored, and an invalid value counts
/// as the tag's default, except in `p`, `sp` and `np`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(String);

impl Record {
    /// Returns `None` if the text is not a DMARC record.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (name, version) = text.split(';').next()?.split_once('=')?;
        let is_dmarc =
            name.trim_ascii_end().eq_ignore_ascii_case("v") && version.trim_ascii() == "DMARC1";
        is_dmarc.then(|| Self(text.to_owned()))
    }

    /// The record as it is published.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// The alignment mode: `aspf` or `adkim`.
    #[must_use]
    pub fn mode(&self, mechanism: Mechanism) -> Mode {
        let tag = match mechanism {
            Mechanism::Spf => "aspf",
            Mechanism::Dkim => "adkim",
        };
        if self.has(tag, "s") { Mode::Strict } else { Mode::Relaxed }
    }

    /// The first of the tags `p`, `sp` and `np` that is invalid. A missing `p` is invalid.
    #[must_use]
    pub fn invalid_tag(&self) -> Option<&'static str> {
        let is_invalid = |name: &&str| match self.tag(name) {
            Some(value) => Disposition::parse(value).is_none(),
            None => *name == "p",
        };
        ["p", "sp", "np"].into_iter().find(is_invalid)
    }

    /// Whether the record has `psd=y`.
    pub(super) fn is_public_suffix(&self) -> bool {
        self.has("psd", "y")
    }

    /// Whether the record has `psd=y` or `psd=n`.
    pub(super) fn ends_walk(&self) -> bool {
        self.is_public_suffix() || self.has("psd", "n")
    }

    /// Whether existing and non-existent subdomains have different policies.
    pub(super) fn depends_on_existence(&self) -> bool {
        self.for_subdomain(true) != self.for_subdomain(false)
    }

    pub(super) fn for_own_domain(&self) -> Option<Disposition> {
        self.disposition(&["p"])
    }

    pub(super) fn for_subdomain(&self, exists: bool) -> Option<Disposition> {
        self.disposition(if exists { &["sp", "p"] } else { &["np", "sp", "p"] })
    }

    /// The policy in the first of `tags` that is present, one level lower under `t=y`. An invalid
    /// record counts as `p=none` if it asks for reports (RFC 9989 4.10.1).
    fn disposition(&self, tags: &[&str]) -> Option<Disposition> {
        if self.invalid_tag().is_some() {
            let mut uris = self.tag("rua").unwrap_or_default().split(',');
            return uris.any(|uri| is_uri(uri.trim_ascii())).then_some(Disposition::None);
        }
        let asked = Disposition::parse(tags.iter().find_map(|name| self.tag(name))?)?;
        Some(match asked {
            _ if !self.has("t", "y") => asked,
            Disposition::Reject => Disposition::Quarantine,
            Disposition::Quarantine | Disposition::None => Disposition::None,
        })
    }

    fn tag(&self, name: &str) -> Option<&str> {
        let mut tags = self.0.split(';').filter_map(|tag| tag.split_once('='));
        let (_, value) = tags.find(|(known, _)| known.trim_ascii().eq_ignore_ascii_case(name))?;
        Some(value.trim_ascii())
    }

    fn has(&self, name: &str, value: &str) -> bool {
        self.tag(name).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }
}

/// Whether the text is a scheme, a colon and printable characters (RFC 3986 3.1).
fn is_uri(text: &str) -> bool {
    text.split_once(':').is_some_and(|(scheme, rest)| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
            && !rest.is_empty()
            && rest.bytes().all(|byte| byte.is_ascii_graphic())
    })
}
