//! The messages of the SASL mechanisms for OAuth 2.0 tokens: OAUTHBEARER (RFC 7628) and its
//! predecessor XOAUTH2.

use std::fmt;

use zeroize::Zeroizing;

use crate::sasl;

/// Maximum length of the status in an error challenge.
const MAX_STATUS_BYTES: usize = 40;
/// The shortest part of a secret that is masked if a server quotes it.
const MIN_QUOTED_BYTES: usize = 12;

/// An OAuth 2.0 access token, with the account and the server that it is for.
#[derive(Clone)]
pub struct BearerToken {
    /// The account on the server.
    pub username: String,
    /// The access token.
    pub token: Zeroizing<String>,
    /// The server's name.
    pub host: String,
    /// The server's port.
    pub port: u16,
}

/// Never prints the token.
impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BearerToken").field("username", &self.username).finish_non_exhaustive()
    }
}

impl BearerToken {
    /// The client's response for OAUTHBEARER, in base64 (RFC 7628 3.1).
    pub(super) fn oauthbearer(&self) -> String {
        let Self { username, token, host, port } = self;
        // A GS2 header escapes these two characters (RFC 5801 4).
        let name = username.replace('=', "=3D").replace(',', "=2C");
        let token = token.as_str();
        sasl::encode(&format!(
            "n,a={name},\x01host={host}\x01port={port}\x01auth=Bearer {token}\x01\x01"
        ))
    }

    /// The client's response for XOAUTH2, in base64.
    pub(super) fn xoauth2(&self) -> String {
        sasl::encode(&format!("user={}\x01auth=Bearer {}\x01\x01", self.username, *self.token))
    }

    /// Masks the token in the lines of a reply. Some servers quote a command that they reject.
    pub(crate) fn mask(&self, lines: &mut [String]) {
        mask(lines, &[self.token.to_string(), self.oauthbearer(), self.xoauth2()]);
    }

    /// The member `status` of the JSON object in an error challenge (RFC 7628 3.2.2), if it is a
    /// plain word such as `invalid_token` or `401`.
    pub(super) fn error_status(&self, challenge: &str) -> Option<String> {
        let decoded = sasl::decode(challenge)?;
        let (_, rest) = std::str::from_utf8(&decoded).ok()?.split_once("\"status\"")?;
        let value = rest.trim_start().strip_prefix(':')?.trim_start().trim_start_matches('"');
        let status = value.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
        let is_plain = status.len() <= MAX_STATUS_BYTES && !self.token.starts_with(status);
        is_plain.then(|| status.to_owned())
    }
}

/// Replaces the forms of a secret in `lines`, and any longer parts of them.
pub(crate) fn mask(lines: &mut [String], forms: &[String]) {
    let is_quoted = |word: &&str| {
        word.len() >= MIN_QUOTED_BYTES && forms.iter().any(|form| form.contains(word))
    };
    let separates = |c: char| !c.is_ascii_alphanumeric() && !"+/-_~".contains(c);
    for line in lines {
        let known = forms.iter().filter(|form| !form.is_empty());
        let whole = known.fold(line.clone(), |line, form| line.replace(form, "****"));
        let parts = whole.split(separates).filter(is_quoted);
        *line = parts.fold(whole.clone(), |line, part| line.replace(part, "****"));
    }
}
