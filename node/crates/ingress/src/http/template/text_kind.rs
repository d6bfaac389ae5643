//! The kinds of text that templates produce.

/// The kind of text that a template produces, which determines how values are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextKind {
    Plain,
    Html,
    /// AMP HTML, which can contain templates for the mail client.
    Amp,
    /// The value of a header field.
    Field,
    /// The value of a header field that lists addresses.
    Addresses,
}

impl TextKind {
    /// Whether the text is the content of a MIME part, and not of a header field.
    pub(crate) const fn is_body(self) -> bool {
        !matches!(self, Self::Field | Self::Addresses)
    }
}
