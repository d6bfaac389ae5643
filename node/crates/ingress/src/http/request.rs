//! The JSON schema of a request. `unknown_fields` decides about the fields that it does not have.

use std::collections::BTreeMap;
use std::fmt;

use convoy_config::text::decode_message;
use mail_builder::mime::MimePart;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::address_list::Item;
use super::data::Data;
use super::footprint;
pub(super) use super::json_values::MAX_ITEMS;
use super::json_values::{
    Shallow, data, expect_empty, fields, flag, flag_or_false, list, text, text_or_empty,
};
use super::unknown_fields::{MailObject, Object};

/// A transmission request: a message and its recipients.
#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with `recipients` and `content`")]
pub(super) struct Request {
    #[serde(default)]
    pub(super) options: Object<Options>,
    #[serde(deserialize_with = "list")]
    pub(super) recipients: Vec<Object<RequestRecipient>>,
    /// The envelope sender for recipients that do not specify their own.
    #[serde(default, deserialize_with = "text")]
    pub(super) return_path: Option<String>,
    /// The job id.
    #[serde(default, deserialize_with = "text")]
    pub(super) campaign_id: Option<String>,
    pub(super) content: MailObject<Content>,
    #[serde(default, deserialize_with = "data")]
    pub(super) substitution_data: Option<Data>,
    #[serde(default, deserialize_with = "data")]
    pub(super) metadata: Option<Data>,
    #[serde(default, deserialize_with = "text")]
    pub(super) description: Option<String>,
    #[serde(default, deserialize_with = "text")]
    pub(super) tracking_domain: Option<String>,
}

impl Request {
    /// Parses a request body.
    pub(super) fn read(json: &[u8]) -> Result<Object<Self>, String> {
        let mut request: Object<Self> = read_json(json)?;
        request.content.email_rfc822.take_if(|whole| whole.is_empty());
        request.content.from.take_if(|from| from.email.is_empty());
        for recipient in &mut request.recipients {
            let RequestRecipient { address, header_to, .. } = &mut recipient.known;
            address.header_to = address.header_to.take().or_else(|| header_to.take());
        }
        Ok(request)
    }

    pub(super) fn has_metadata(&self) -> bool {
        self.metadata.is_some() || self.recipients.iter().any(|one| one.metadata.is_some())
    }

    /// Whether the content consists of templates. Otherwise `{{` is ordinary text.
    pub(super) fn has_templates(&self) -> bool {
        self.options.perform_substitutions == Some(true)
            || self.has_metadata()
            || self.substitution_data.is_some()
            || self.recipients.iter().any(|one| one.substitution_data.is_some())
    }
}

/// Parses a request body, which may have a byte order mark or be in UTF-16.
pub(super) fn read_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    let json = decode_message(json).map_err(|error| error.to_string())?;
    footprint::check_values(&json)?;
    serde_json::from_slice(&json).map_err(|error| match std::str::from_utf8(&json) {
        Ok(_) => error.to_string(),
        Err(error) => format!("the request body is not UTF-8 at byte {}", error.valid_up_to()),
    })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, expecting = "an object with options")]
pub(super) struct Options {
    /// Deliver the message only to servers that support UTF-8 in addresses and headers.
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) smtputf8: bool,
    /// The name of a virtual MTA or pool.
    #[serde(deserialize_with = "text")]
    pub(super) ip_pool: Option<String>,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) transactional: bool,
    /// If false, only header fields are templates.
    #[serde(deserialize_with = "flag")]
    pub(super) perform_substitutions: Option<bool>,
    #[serde(deserialize_with = "text")]
    pub(super) start_time: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(super) expires_at: Option<String>,
    // The other options are not supported; see `options::check_unsupported`.
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) open_tracking: bool,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) initial_open: bool,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) click_tracking: bool,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) inline_css: bool,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) sandbox: bool,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) skip_suppression: bool,
}

/// A recipient of the message.
#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with `address`")]
pub(super) struct RequestRecipient {
    pub(super) address: Mailbox,
    /// Some clients put this field of `address` here. `Request::read` moves it.
    #[serde(default, deserialize_with = "text")]
    header_to: Option<String>,
    /// The envelope sender for this recipient.
    #[serde(default, deserialize_with = "text")]
    pub(super) return_path: Option<String>,
    #[serde(default, deserialize_with = "data")]
    pub(super) substitution_data: Option<Data>,
    #[serde(default, deserialize_with = "data")]
    pub(super) metadata: Option<Data>,
    /// Only strings are valid tags.
    #[serde(default, deserialize_with = "list")]
    pub(super) tags: Vec<Shallow>,
}

/// The message content: either a complete message or the fields from which to build one.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, expecting = "an object with a complete message or the fields to build one")]
pub(super) struct Content {
    #[serde(deserialize_with = "text")]
    pub(super) email_rfc822: Option<String>,
    pub(super) from: Option<Mailbox>,
    #[serde(deserialize_with = "text")]
    pub(super) subject: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(super) reply_to: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(super) text: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(super) html: Option<String>,
    #[serde(deserialize_with = "fields")]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(deserialize_with = "list")]
    pub(super) attachments: Vec<MailObject<File>>,
    #[serde(deserialize_with = "list")]
    pub(super) inline_images: Vec<MailObject<File>>,
    #[serde(deserialize_with = "text")]
    pub(super) amp_html: Option<String>,
    #[serde(deserialize_with = "text")]
    pub(super) template_id: Option<String>,
    #[serde(deserialize_with = "flag_or_false")]
    pub(super) use_draft_template: bool,
}

/// An attachment or inline image.
#[derive(Clone, Debug, Deserialize)]
#[serde(expecting = "an object with `name`, `type` and `data`")]
pub(super) struct File {
    /// The file name. HTML refers to an inline image as `cid:NAME`.
    #[serde(default, deserialize_with = "text_or_empty")]
    pub(super) name: String,
    /// The media type.
    #[serde(default, rename = "type", deserialize_with = "text_or_empty")]
    pub(super) kind: String,
    /// The content in base64.
    pub(super) data: String,
    /// The part that takes the place of `data`, if it has been built for all recipients.
    #[serde(skip)]
    pub(super) built: Option<MimePart<'static>>,
}

/// An address with an optional display name: `"a@b.example"`, `"Ann <a@b.example>"`, or an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mailbox {
    pub(super) email: String,
    pub(super) name: Option<String>,
    /// The addresses to show in the `To` field instead of this one.
    pub(super) header_to: Option<String>,
    /// The unknown fields of the object.
    pub(super) ignored: Vec<String>,
}

impl Mailbox {
    /// Parses `a@b.example` or `Ann <a@b.example>`. The address is not validated.
    pub(super) fn parse(text: &str) -> Self {
        let Item { name, address, .. } = Item::single(text);
        Self { email: address.to_owned(), name, ..Self::default() }
    }
}

impl<'de> Deserialize<'de> for Mailbox {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(MailboxVisitor)
    }
}

/// The object form of an address.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MailboxObject {
    #[serde(deserialize_with = "text_or_empty")]
    email: String,
    #[serde(deserialize_with = "text")]
    name: Option<String>,
    #[serde(deserialize_with = "text")]
    header_to: Option<String>,
}

struct MailboxVisitor;

impl<'de> Visitor<'de> for MailboxVisitor {
    type Value = Mailbox;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an address, or an object with `email`")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Mailbox, E> {
        Ok(Mailbox::parse(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Mailbox, A::Error> {
        expect_empty(items, &self).map(|()| Mailbox::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Mailbox, A::Error> {
        let Object { known: MailboxObject { email, name, header_to }, ignored } =
            MailObject::<MailboxObject>::deserialize(MapAccessDeserializer::new(map))?;
        Ok(Mailbox { email, name: name.filter(|name| !name.is_empty()), header_to, ignored })
    }
}
