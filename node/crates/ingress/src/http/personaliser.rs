//! Builds each recipient's message from the templates and the data of a request.
//!
//! Messages are built on demand, once to check them and once to store them, so a request takes only
//! as much memory as the client sent. Only the second time is their `common_text` filled in.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::fair_share::Party;
use convoy_message::annotation::METADATA_FIELD;
use convoy_message::esmtp_params::BodyType;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{HEADROOM_BYTES, Incoming};
use futures_util::future::BoxFuture;
use minijinja::{Value, context};
use tokio::sync::Mutex;
use tracing::error;

use super::attachments;
use super::common_text::CommonText;
use super::data::Data;
use super::lines::normalize_lines;
use super::message_data::{MessageData, check_size, whole_message};
use super::mime_builder;
use super::request::{Content, Mailbox};
use super::response::ApiError;
use super::template::{Allowance, RenderMemory, TemplateName, Templates, TextKind};
use super::whole_template::WholeTemplate;
use crate::admission::workers::Workers;
use crate::submission::{Personalise, Personalised};

/// Maximum size of a recipient's metadata as JSON.
const MAX_METADATA_BYTES: usize = 10 * 1024;
/// The store is told what a message shares if its outline is at most this part of it.
const OWN_DIVISOR: usize = 4;

/// The content of a request, with its templates compiled.
#[derive(Debug)]
pub(super) struct CompiledContent {
    templates: Templates,
    layout: Layout,
}

#[derive(Debug)]
enum Layout {
    /// The request's fields, and the template for each of their `texts`.
    Fields(Box<Content>, Vec<Option<TemplateName>>),
    Whole(WholeTemplate),
}

impl CompiledContent {
    /// Compiles the header fields, and the bodies if `in_bodies` is set.
    pub(super) fn new(
        content: &Content,
        in_bodies: bool,
        (recipients, seed): (usize, &str),
        memory: Option<RenderMemory>,
    ) -> Result<Self, ApiError> {
        let mut templates = Templates::new(recipients).charged_to(memory);
        templates.common = CommonText::new(if recipients > 1 { seed } else { "" });
        let layout = if let Some(whole) = whole_message(content)? {
            let text = normalize_lines(whole.as_bytes())[HEADROOM_BYTES..].to_vec();
            Layout::Whole(WholeTemplate::compile(text, in_bodies, &mut templates)?)
        } else {
            let (mut content, mut names) = (Box::new(content.clone()), Vec::new());
            for (what, kind, text) in texts(&mut content) {
                let applies = in_bodies || !kind.is_body();
                let name = if applies { templates.compile(&what, text, kind)? } else { None };
                if name.is_some() {
                    text.clear();
                } else if kind.is_body() && templates.common.takes(text.len()) {
                    *text = templates.common.add_text(text);
                }
                names.push(name);
            }
            for file in &mut content.inline_images {
                attachments::share("content.inline_images[]", file, &mut templates.common)?;
            }
            for file in &mut content.attachments {
                attachments::share("content.attachments[]", file, &mut templates.common)?;
            }
            Layout::Fields(content, names)
        };
        templates.finish();
        Ok(Self { templates, layout })
    }

    pub(super) const fn has_tags(&self) -> bool {
        !self.templates.is_empty()
    }
}

/// The texts of `content` that can have tags. The sender's address comes first.
fn texts(content: &mut Content) -> Vec<(String, TextKind, &mut String)> {
    let Content { from, subject, reply_to, text, html, headers, .. } = content;
    let (email, name) = from.as_mut().map(|from| (&mut from.email, from.name.as_mut())).unzip();
    let fields = [
        ("from", TextKind::Addresses, email),
        ("from.name", TextKind::Field, name.flatten()),
        ("subject", TextKind::Field, subject.as_mut()),
        ("reply_to", TextKind::Addresses, reply_to.as_mut()),
        ("text", TextKind::Plain, text.as_mut()),
        ("html", TextKind::Html, html.as_mut()),
    ];
    let fields = fields
        .into_iter()
        .filter_map(|(what, kind, text)| Some((format!("content.{what}"), kind, text?)));
    let headers = headers.iter_mut().map(|(name, text)| {
        (format!("content.headers.{name}"), mime_builder::kind_of_field(name), text)
    });
    fields.chain(headers).collect()
}

/// What a request says about one recipient.
#[derive(Debug)]
pub(super) struct RecipientData {
    pub(super) address: Mailbox,
    /// The value of the `To` field, if the message is built from fields.
    pub(super) to: String,
    /// The return path as the request gives it.
    pub(super) return_path: Option<String>,
    pub(super) substitution_data: Option<Data>,
    pub(super) metadata: Option<Data>,
}

/// The limits and options for the messages of a request.
#[derive(Debug)]
pub(super) struct MessageRules {
    /// The seed of the MIME boundaries.
    pub(super) seed: String,
    pub(super) max_bytes: u64,
    pub(super) allows_smtputf8: bool,
    /// Whether the messages get `METADATA_FIELD`.
    pub(super) adds_metadata: bool,
}

/// Builds the messages of one request.
#[derive(Debug)]
pub(super) struct Personaliser {
    content: CompiledContent,
    rules: MessageRules,
    /// The substitution data and the metadata for all recipients.
    common: [Value; 2],
    metadata: Option<Data>,
    recipients: Vec<RecipientData>,
    /// Held while a message is built, so that a request occupies one thread at most.
    building: Mutex<()>,
}

impl Personaliser {
    pub(super) fn new(
        content: CompiledContent,
        rules: MessageRules,
        (substitution_data, metadata): (Option<Data>, Option<Data>),
        recipients: Vec<RecipientData>,
    ) -> Self {
        let common = [&substitution_data, &metadata].map(|data| value(data.as_ref()));
        Self { content, rules, common, metadata, recipients, building: Mutex::default() }
    }

    /// The address in a recipient's `From` field, if it depends on the recipient.
    pub(super) fn author(&self, number: usize) -> Result<Option<String>, ApiError> {
        self.author_for(&self.recipients[number])
    }

    fn author_for(&self, recipient: &RecipientData) -> Result<Option<String>, ApiError> {
        let Layout::Fields(content, names) = &self.content.layout else { return Ok(None) };
        let (Some(_), Some(Some(name))) = (&content.from, names.first()) else { return Ok(None) };
        let templates = &self.content.templates;
        let path = recipient.return_path.as_deref().filter(|path| !path.contains("{{"));
        let mut allowance = templates.allowance(self.rules.max_bytes);
        let text = templates.render(name, &self.data(recipient, path), &mut allowance)?;
        Ok(Some(Mailbox::parse(&text).email))
    }

    /// Builds the outline of the message of the recipient with this number. An error names the recipient.
    pub(super) fn message(&self, number: usize) -> Result<MessageData, ApiError> {
        let recipient = &self.recipients[number];
        self.build(recipient).map_err(|fault| {
            let description =
                format!("recipient {}: {}", recipient.address.email, fault.description);
            ApiError { description, ..fault }
        })
    }

    fn build(&self, recipient: &RecipientData) -> Result<MessageData, ApiError> {
        let mut allowance = self.content.templates.allowance(self.rules.max_bytes);
        let mut text = self.metadata_field(recipient)?;
        // The default return path is the sender's address, which can be a template.
        let path = recipient.return_path.as_deref();
        let has_tags = path.is_some_and(|path| path.contains("{{"));
        let author = if has_tags { self.author_for(recipient)? } else { None };
        let data = self.data(recipient, author.as_deref().or(path));
        text.append(&mut self.render(&data, &mut allowance)?);
        let is_built = matches!(self.content.layout, Layout::Fields(..));
        let message = MessageData { body: normalize_lines(&text), is_built };
        let length = self.content.templates.common.length(&message.body[HEADROOM_BYTES..]);
        allowance.pay_for(length)?;
        check_size(length, self.rules.max_bytes)?;
        if !self.rules.allows_smtputf8 && message.has_utf8_addresses() {
            return Err(ApiError::needs_smtputf8());
        }
        Ok(message)
    }

    fn render(&self, data: &Value, allowance: &mut Allowance) -> Result<Vec<u8>, ApiError> {
        let mut render = |name: &TemplateName| self.content.templates.render(name, data, allowance);
        let (mut content, names) = match &self.content.layout {
            Layout::Whole(whole) => return whole.build(render),
            Layout::Fields(content, names) => (Content::clone(content), names),
        };
        for ((.., text), name) in texts(&mut content).into_iter().zip(names) {
            if let Some(name) = name {
                *text = render(name)?;
            }
        }
        if let Some(from) = &mut content.from {
            // A value may be a whole mailbox, with a display name.
            let Mailbox { email, name, .. } = Mailbox::parse(&from.email);
            from.name = from.name.take().filter(|name| !name.trim().is_empty()).or(name);
            from.email = email;
        }
        mime_builder::build_message(&content, &self.rules.seed, true)
    }

    /// The objects in which a recipient's variables are looked up, in order of precedence.
    fn data(&self, recipient: &RecipientData, return_path: Option<&str>) -> Value {
        let RecipientData { address, substitution_data, metadata, .. } = recipient;
        let email = address.email.as_str();
        let reserved = context! {
            address => context! { email => email, name => address.name.as_deref() },
            email => email,
            email_id => email,
            env_from => return_path,
            return_path => return_path,
        };
        let own = [substitution_data, metadata].map(|data| value(data.as_ref()));
        own.into_iter().chain(self.common.clone()).chain([reserved]).collect::<Vec<_>>().into()
    }

    /// The header field with a recipient's metadata as JSON in ASCII, or nothing.
    fn metadata_field(&self, recipient: &RecipientData) -> Result<Vec<u8>, ApiError> {
        let mut field = Vec::new();
        if !self.rules.adds_metadata {
            return Ok(field);
        }
        let too_large =
            || ApiError::invalid(format!("metadata has more than {MAX_METADATA_BYTES} bytes"));
        let mut merged = serde_json::Map::new();
        for data in self.metadata.iter().chain(&recipient.metadata) {
            // The limit applies after the recipient's values have replaced the request's.
            merged.extend(data.to_json(8 * MAX_METADATA_BYTES).ok_or_else(too_large)?);
        }
        if merged.is_empty() {
            return Ok(field);
        }
        // The spaces between the items are where the field is folded.
        let item = |(name, value): (String, _)| format!("{}:{value}", serde_json::json!(name));
        let items = merged.into_iter().map(item).collect::<Vec<_>>().join(", ");
        if items.len() > MAX_METADATA_BYTES {
            return Err(too_large());
        }
        let json = format!("{{{}}}", ascii_json(&items));
        mime_builder::write_checked_field(&mut field, METADATA_FIELD, &json)?;
        Ok(field)
    }
}

impl Personalise for Personaliser {
    fn personalise<'a>(
        self: Arc<Self>,
        (workers, party): (&'a Workers, &'a Party),
        (number, is_whole): (usize, bool),
        incoming: &'a mut Incoming,
    ) -> BoxFuture<'a, Result<Personalised, Reply>> {
        Box::pin(async move {
            let (_turn, this) = (self.building.lock().await, Arc::clone(&self));
            let built = workers.run(party, move || {
                let message = this.message(number)?;
                let needs_utf8 = message.has_utf8_addresses();
                let outline = message.addressed_to(&this.recipients[number].to);
                let common = &this.content.templates.common;
                let is_ascii = outline.is_ascii() && !common.has_eight_bits;
                let size_bytes = common.length(&outline[HEADROOM_BYTES..]);
                // The store's own search also finds values that many recipients have.
                let is_mostly_common = outline.len() - HEADROOM_BYTES <= size_bytes / OWN_DIVISOR;
                let (body, mut copied) =
                    if is_whole { common.fill(outline) } else { (outline, Vec::new()) };
                copied.retain(|_| is_mostly_common);
                let result = Personalised { size_bytes: size_bytes as u64, copied };
                Ok::<_, ApiError>((needs_utf8, is_ascii, body, result))
            });
            let built = built.await.map_err(|failed| {
                error!("cannot build a message of an API request: {failed}");
                Reply::new(451, 3, 0, "message could not be built")
            })?;
            let (needs_utf8, is_ascii, body, result) = built.map_err(ApiError::into_reply)?;
            incoming.mail.smtputf8 |= needs_utf8;
            incoming.mail.body = if is_ascii { BodyType::SevenBit } else { BodyType::EightBitMime };
            incoming.body = body;
            Ok(result)
        })
    }

    fn common_text(&self) -> &Bytes {
        &self.content.templates.common.text
    }
}

fn value(data: Option<&Data>) -> Value {
    data.map_or_else(|| Value::from(()), Data::value)
}

/// Replaces the characters of JSON text that a header field cannot have with escape sequences.
fn ascii_json(json: &str) -> String {
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => ascii.push(byte.into()),
            // Writing to a string cannot fail.
            _ => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}
