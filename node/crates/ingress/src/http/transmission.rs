//! Converts an API request into one message, or one message per recipient. The result has the same
//! form as that of an SMTP transaction. Performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use convoy_config::settings::SourceSettings;
use convoy_message::address::{AddressError, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::headers::Headers;
use convoy_message::{loose_address, submitted_text};
use convoy_smtp::command::{MailFrom, RcptTo};
use convoy_smtp::merge::{Batch, MergeRecipient, MessageOrBatch, Variables, apply_verp};
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides, Tls};
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::request::{Content, MAX_ITEMS, Mailbox, Options, Request, RequestRecipient};
use super::response::ApiError;
use super::{address_fields, mime_builder};
use crate::pickup::parser::{allowed_spelling, push_lines};

/// Maximum characters in a job id or virtual MTA name.
const MAX_NAME_CHARS: usize = 255;
/// Number of bytes of the request's hash used in MIME boundaries.
const SEED_BYTES: usize = 16;
/// The name of the merge variable that holds a recipient's `To` value.
const TO: &str = "to";

/// Parses requests, using the connection's details and source settings.
pub(super) struct RequestParser {
    pub(super) settings: Arc<SourceSettings>,
    pub(super) greeting: Greeting,
    pub(super) tls: Tls,
    /// Maximum message size.
    pub(super) max_bytes: u64,
}

/// A parsed request.
#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) posting: MessageOrBatch,
    /// The number of accepted recipients.
    pub(super) accepted: usize,
    /// The errors of the rejected recipients.
    pub(super) rejected: Vec<ApiError>,
}

/// A recipient that passed validation.
struct ValidRecipient {
    rcpt: RcptTo,
    /// The recipient's own envelope sender, if given.
    sender: Option<ReversePath>,
    /// The value of the recipient's `To` field, if the message is built from fields.
    to: String,
}

/// Message data, preceded by `HEADROOM_BYTES` of free space into which trace fields are written
/// later.
struct MessageData {
    body: BytesMut,
    /// Whether the message was built from fields, and so still needs a `To` field.
    is_built: bool,
}

impl RequestParser {
    /// Parses a complete request body.
    pub(super) fn parse(&self, json: impl AsRef<[u8]>) -> Result<Transmission, Vec<ApiError>> {
        let request = read_request(json.as_ref()).map_err(|why| vec![ApiError::invalid(why)])?;
        // A complete message needs no boundaries, and hashing costs more than parsing.
        let is_built = request.content.email_rfc822.is_none();
        let seed = if is_built { seed(json.as_ref()) } else { String::new() };
        // Free the JSON early: the parsed request is a second copy of the content, and the message
        // will be a third.
        drop(json);
        let Request { options, recipients, return_path, campaign_id, content } = request;
        self.check_options(&options).map_err(|fault| vec![fault])?;
        let most = self.settings.max_rcpt_per_message.and_then(|most| usize::try_from(most).ok());
        let most = most.map_or(MAX_ITEMS, |most| most.min(MAX_ITEMS));
        if recipients.len() > most {
            return Err(vec![ApiError::invalid(format!("there are more than {most} recipients"))]);
        }
        let (readers, rejected) = validate_recipients(&self.settings, &recipients, is_built);
        if readers.is_empty() {
            let none = ApiError::missing("at least one valid recipient");
            return Err(std::iter::once(none).chain(rejected).collect());
        }
        let accepted = readers.len();
        let author = content.from.as_ref().map(|from| from.email.as_str());
        let path = return_path.as_deref().or(author);
        let choices = choices(&options, campaign_id);
        let posting = choices.and_then(|choices| {
            let letter = message_data(&seed, &content)?;
            let utf8 = options.smtputf8 || letter.has_utf8_addresses();
            let mail = self.mail(path, &readers, utf8)?;
            self.posting(mail, readers, choices, letter)
        });
        let posting = posting.map_err(|fault| vec![fault])?;
        Ok(Transmission { posting, accepted, rejected })
    }

    /// Rejects options that are unsupported or not enabled.
    fn check_options(&self, options: &Options) -> Result<(), ApiError> {
        if options.open_tracking || options.click_tracking {
            return Err(ApiError::invalid(
                "options.open_tracking and click_tracking can only be false",
            ));
        }
        if options.ip_pool.is_some() && !self.settings.process_x_virtual_mta {
            return Err(ApiError::invalid("options.ip_pool needs process-x-virtual-mta yes"));
        }
        Ok(())
    }

    /// Builds the equivalent of the `MAIL FROM` command and its parameters.
    fn mail(
        &self,
        path: Option<&str>,
        readers: &[ValidRecipient],
        utf8: bool,
    ) -> Result<MailFrom, ApiError> {
        let own = || readers.iter().map(|reader| reader.sender.clone()).collect::<Option<Vec<_>>>();
        let path = match path {
            Some(path) => read_sender(&self.settings, path)
                .map_err(|error| ApiError::invalid(format!("return_path: {error}")))?,
            // Without a common return path, every recipient must have its own.
            None => own().and_then(|mut all| all.pop()).ok_or_else(|| {
                ApiError::missing("return_path, for the request or for each recipient,")
            })?,
        };
        let is_ascii = |reader: &ValidRecipient| {
            let sender = reader.sender.as_ref();
            let addresses = reader.rcpt.address.is_ascii() && reader.to.is_ascii();
            addresses && sender.is_none_or(ReversePath::is_ascii)
        };
        let smtputf8 = utf8 || !path.is_ascii() || !readers.iter().all(is_ascii);
        if smtputf8 && !self.settings.allow_smtputf8 {
            return Err(ApiError::invalid("UTF-8 in addresses and headers needs allow-smtputf8"));
        }
        Ok(MailFrom {
            path,
            size_bytes: None,
            body: BodyType::SevenBit,
            smtputf8,
            ret: None,
            envid: None,
            require_tls: false,
            verp: false,
        })
    }

    /// Builds a single message if all recipients get identical mail, otherwise one message per
    /// recipient.
    fn posting(
        &self,
        mut mail: MailFrom,
        readers: Vec<ValidRecipient>,
        choices: MessageOverrides,
        letter: MessageData,
    ) -> Result<MessageOrBatch, ApiError> {
        let text = &letter.body[HEADROOM_BYTES..];
        if text.len() as u64 > self.max_bytes {
            let description = format!("the message has more than {} bytes", self.max_bytes);
            return Err(ApiError { message: "message too big", description, code: 552 });
        }
        if !text.is_ascii() {
            mail.body = BodyType::EightBitMime;
        }
        let is_named = Headers::first(text, "message-id").is_some();
        let is_same = !letter.is_built || readers.iter().all(|reader| reader.to == readers[0].to);
        let has_paths = readers.iter().any(|reader| reader.sender.is_some());
        let is_apart = has_paths || self.settings.verp_default && readers.len() > 1;
        // A message with one recipient and no Message-ID also becomes a batch, because
        // deduplication recognises a retried batch even if it has no Message-ID.
        if !is_same || is_apart || readers.len() == 1 && !is_named {
            return self.build_batch(mail, readers, &choices, letter, is_same);
        }
        let body =
            if letter.is_built { letter.with_to_field(&readers[0].to, false) } else { letter.body };
        let incoming = Incoming {
            greeting: self.greeting.clone(),
            settings: Arc::clone(&self.settings),
            tls: Some(self.tls.clone()),
            user: None,
            mail,
            recipients: readers.into_iter().map(|reader| reader.rcpt).collect(),
            choices,
            body,
        };
        Ok(apply_verp(Box::new(incoming)))
    }

    fn build_batch(
        &self,
        mail: MailFrom,
        readers: Vec<ValidRecipient>,
        choices: &MessageOverrides,
        letter: MessageData,
        is_same: bool,
    ) -> Result<MessageOrBatch, ApiError> {
        let has_names = letter.is_built && !is_same;
        let mut body = match (letter.is_built, is_same) {
            (false, _) => letter.body,
            (true, true) => letter.with_to_field(&readers[0].to, false),
            (true, false) => letter.with_to_field(&format!("[{TO}]"), true),
        };
        let personal = |reader: ValidRecipient| {
            let wrong = |error: &dyn ToString| ApiError::invalid(error.to_string());
            let sender = reader.sender.map(|path| path.to_string());
            let given = [
                ("*from", sender),
                ("*vmta", choices.vmta.clone()),
                ("*jobid", choices.job.clone()),
                (TO, has_names.then_some(reader.to)),
            ];
            let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
            let variables = Variables::of(given).map_err(|error| wrong(&error))?;
            let verp = self.settings.verp_default;
            let named = MergeRecipient::new(&mail, verp, reader.rcpt.clone(), variables.clone());
            // As over SMTP, VERP is skipped if the return path would get too long.
            let personal =
                named.or_else(|_| MergeRecipient::new(&mail, false, reader.rcpt, variables));
            personal.map_err(|error| wrong(&error))
        };
        let recipients: Vec<MergeRecipient> =
            readers.into_iter().map(personal).collect::<Result<_, _>>()?;
        let text = body.split_off(HEADROOM_BYTES).freeze();
        Ok(MessageOrBatch::Each(Box::new(Batch {
            greeting: self.greeting.clone(),
            settings: Arc::clone(&self.settings),
            tls: Some(self.tls.clone()),
            user: None,
            mail,
            recipients,
            parts: BTreeMap::from([(1, text)]),
            has_names,
        })))
    }
}

impl MessageData {
    /// Whether the message was built from request fields and has non-ASCII addresses in its header.
    /// The builder encodes all other header text as ASCII, so any non-ASCII byte belongs to an
    /// address.
    fn has_utf8_addresses(&self) -> bool {
        self.is_built && !Headers::parse(&self.body[HEADROOM_BYTES..]).section().is_ascii()
    }

    /// Returns the message with a `To` field prepended. If `has_names` is set, `to` is a merge
    /// variable and the result is a mail merge template. Every `[` in the rest of the message is
    /// then escaped, so that it does not start a variable.
    fn with_to_field(&self, to: &str, has_names: bool) -> BytesMut {
        let text = &self.body[HEADROOM_BYTES..];
        let mut body = BytesMut::with_capacity(self.body.len() + to.len() + 64);
        body.resize(HEADROOM_BYTES, 0);
        [b"To: ".as_slice(), to.as_bytes(), b"\r\n"]
            .into_iter()
            .for_each(|part| body.extend_from_slice(part));
        if !has_names {
            body.extend_from_slice(text);
            return body;
        }
        let mut start = 0;
        for bracket in memchr::memchr_iter(b'[', text) {
            body.extend_from_slice(&text[start..bracket]);
            body.extend_from_slice(b"[[]");
            start = bracket + 1;
        }
        body.extend_from_slice(&text[start..]);
        body
    }
}

/// Parses the JSON, which may have a byte order mark or be in UTF-16.
fn read_request(json: &[u8]) -> Result<Request, String> {
    let json = submitted_text::decode(json).map_err(|error| error.to_string())?;
    serde_json::from_slice(&json).map_err(|error| match std::str::from_utf8(&json) {
        Ok(_) => error.to_string(),
        Err(error) => format!("the request body is not UTF-8 at byte {}", error.valid_up_to()),
    })
}

fn read_sender(settings: &SourceSettings, text: &str) -> Result<ReversePath, AddressError> {
    if matches!(text, "" | "<>") {
        return Ok(ReversePath::Null);
    }
    Ok(ReversePath::Address(allowed_spelling(settings, loose_address::parse(text, None)?)))
}

/// Splits the recipients into valid ones and the errors of the others.
fn validate_recipients(
    settings: &SourceSettings,
    recipients: &[RequestRecipient],
    is_made: bool,
) -> (Vec<ValidRecipient>, Vec<ApiError>) {
    let (mut readers, mut rejected) = (Vec::with_capacity(recipients.len()), Vec::new());
    for receiver in recipients {
        match validate_recipient(settings, receiver, is_made) {
            Ok(reader) => readers.push(reader),
            Err(fault) => rejected.push(fault),
        }
    }
    (readers, rejected)
}

fn validate_recipient(
    settings: &SourceSettings,
    receiver: &RequestRecipient,
    is_made: bool,
) -> Result<ValidRecipient, ApiError> {
    let Mailbox { email, .. } = &receiver.address;
    let wrong = |error| ApiError::invalid(format!("recipient {email}: {error}"));
    let address = allowed_spelling(settings, loose_address::parse(email, None).map_err(wrong)?);
    let sender = receiver.return_path.as_deref().map(|path| read_sender(settings, path));
    Ok(ValidRecipient {
        rcpt: RcptTo { address, notify: Notify::Unspecified, orcpt: None },
        sender: sender.transpose().map_err(wrong)?,
        to: if is_made { address_fields::to_field(&receiver.address)? } else { String::new() },
    })
}

/// Builds the message data, with every line ending in CRLF.
fn message_data(seed: &str, content: &Content) -> Result<MessageData, ApiError> {
    let Some(whole) = &content.email_rfc822 else {
        return Ok(MessageData {
            body: normalize_lines(&mime_builder::build_message(content, seed)?),
            is_built: true,
        });
    };
    let others = [&content.text, &content.html, &content.subject, &content.reply_to];
    let has_pieces = others.iter().any(|piece| piece.is_some())
        || content.from.is_some()
        || !content.headers.is_empty()
        || !content.attachments.is_empty()
        || !content.inline_images.is_empty();
    if has_pieces {
        return Err(ApiError::invalid(
            "content.email_rfc822 cannot be combined with other content fields",
        ));
    }
    Ok(MessageData { body: normalize_lines(whole.as_bytes()), is_built: false })
}

fn normalize_lines(text: &[u8]) -> BytesMut {
    let mut body = BytesMut::with_capacity(HEADROOM_BYTES + text.len() + text.len() / 16);
    body.resize(HEADROOM_BYTES, 0);
    push_lines(&mut body, text, false);
    body
}

/// Derives the seed of the MIME boundaries from the request's hash. A request cannot contain its
/// own hash, so the boundaries do not occur in its content.
fn seed(json: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(json)[..SEED_BYTES])
}

/// Validates and returns the job id and virtual MTA named in the request.
fn choices(options: &Options, job: Option<String>) -> Result<MessageOverrides, ApiError> {
    let given = |what: &str, name: Option<String>| {
        let name = name.filter(|name| !name.is_empty());
        let is_bad = |name: &String| {
            name.chars().count() > MAX_NAME_CHARS || name.chars().any(char::is_control)
        };
        match name.as_ref().is_some_and(is_bad) {
            true => Err(ApiError::invalid(format!("{what} is too long or has control characters"))),
            false => Ok(name),
        }
    };
    let vmta = given("options.ip_pool", options.ip_pool.clone())?;
    Ok(MessageOverrides { vmta, job: given("campaign_id", job)?, ..MessageOverrides::default() })
}
