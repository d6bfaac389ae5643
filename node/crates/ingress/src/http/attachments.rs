//! Builds the MIME part for a file, in a transfer encoding that its media type allows.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use convoy_message::headers::Headers;
use convoy_message::transport::{self, Width};
use mail_builder::headers::content_type::ContentType;
use mail_builder::mime::{BodyPart, MimePart};
use memchr::memmem;

use super::address_fields::checked;
use super::common_text::CommonText;
use super::lines::{ENCODED_LINE_BYTES, unfolded};
use super::request::File;
use super::response::ApiError;
use super::stable_lines::has_binary_bytes;
use super::structured_fields::{MimeValue, is_token};
use crate::pickup::lines::push_lines;

const OPAQUE_TYPE: &str = "application/octet-stream";

/// The part for a file, without `Content-Disposition`.
pub(super) struct FilePart {
    pub(super) part: MimePart<'static>,
    /// Whether it is `8bit`, which the multipart around it must declare too (RFC 2045 6.4).
    pub(super) is_eight_bit: bool,
}

/// Builds the part. Messages and multiparts must not be encoded (RFC 2045 6.4, RFC 2046 5.2). One
/// that SMTP cannot carry in that form is sent as an opaque file, with exactly its bytes.
///
/// All other files stay in base64 even if they are text, so that their line endings are preserved.
pub(super) fn file_part(what: &str, file: &File) -> Result<FilePart, ApiError> {
    if let Some(part) = file.built.clone() {
        return Ok(FilePart { part, is_eight_bit: false });
    }
    let data = without_white_space(&file.data);
    let bytes = STANDARD.decode(data.as_bytes());
    let bytes = bytes.map_err(|error| ApiError::invalid(format!("{what}.data: {error}")))?;
    let given = unfolded(&file.kind);
    let given = checked(&format!("{what}.type"), given.trim())?;
    let media_type = MimeValue::parse(if given.is_empty() { OPAQUE_TYPE } else { given });
    let kind = media_type.kind.to_ascii_lowercase();
    let halves = kind.split_once('/').filter(|(top, sub)| is_token(top) && is_token(sub));
    let (top, subtype) =
        halves.ok_or_else(|| ApiError::invalid(format!("{what}.type is not a media type")))?;
    let mut header = media_type.to_header();
    if matches!(top, "message" | "multipart") {
        if let Some(lines) = unencoded(&bytes, (top, subtype), &media_type) {
            let is_eight_bit = !lines.is_ascii();
            let encoding = if is_eight_bit { "8bit" } else { "7bit" };
            let part = MimePart::new(header, lines).transfer_encoding(encoding);
            return Ok(FilePart { part, is_eight_bit });
        }
        // RFC 6532 3.7 and RFC 6533 allow any encoding for the global types.
        if !subtype.starts_with("global") {
            header = ContentType::new(OPAQUE_TYPE);
        }
    } else if top == "text" && media_type.parameter("charset").is_none() && is_utf8(&bytes) {
        header = header.attribute("charset", "utf-8");
    }
    drop(bytes);
    let lines: Vec<&[u8]> = data.as_bytes().chunks(ENCODED_LINE_BYTES).collect();
    let part = MimePart::new(header, lines.join(b"\r\n".as_slice())).transfer_encoding("base64");
    Ok(FilePart { part, is_eight_bit: false })
}

/// Builds the part of a large file once for all recipients.
pub(super) fn share(what: &str, file: &mut File, common: &mut CommonText) -> Result<(), ApiError> {
    if common.takes(file.data.len())
        && let FilePart { part, is_eight_bit: false } = file_part(what, file)?
        && let BodyPart::Binary(lines) = &part.contents
    {
        let contents = BodyPart::Binary(common.add_encoded(lines).into());
        (file.built, file.data) = (Some(MimePart { contents, ..part }), String::new());
    }
    Ok(())
}

fn without_white_space(data: &str) -> Cow<'_, str> {
    if memchr::memchr3(b'\r', b'\n', b' ', data.as_bytes()).is_none() {
        return data.into();
    }
    data.replace(['\r', '\n', ' '], "").into()
}

/// Whether the text would be misread in the default charset, which is ASCII.
fn is_utf8(text: &[u8]) -> bool {
    !text.is_ascii() && str::from_utf8(text).is_ok()
}

/// A message or multipart with CRLF line endings, if it can be sent without an encoding.
fn unencoded(bytes: &[u8], kind: (&str, &str), media_type: &MimeValue<'_>) -> Option<Vec<u8>> {
    if bytes.is_empty() || has_binary_bytes(bytes) {
        return None;
    }
    let mut lines = BytesMut::with_capacity(bytes.len());
    push_lines(&mut lines, bytes, false);
    let mut lines = Vec::from(lines);
    let width = match kind {
        ("multipart", _) => {
            let last = format!("\n--{}--", media_type.parameter("boundary")?);
            memmem::find(&lines, last.as_bytes())?;
            Width::EightBit
        }
        (_, "rfc822" | "global") if !transport::fits(&lines, Width::EightBit) => {
            // Another encoding would break the signature.
            if Headers::first(&lines, "dkim-signature").is_some() {
                return None;
            }
            lines = transport::adapt(&lines, Width::EightBit);
            Width::EightBit
        }
        (_, "rfc822" | "global") => Width::EightBit,
        _ => Width::SevenBit,
    };
    transport::fits(&lines, width).then_some(lines)
}
