//! Converts an API request into one message, or one message per recipient. The result has the same
//! form as that of an SMTP transaction. Performs no I/O.

use std::collections::BTreeMap;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::settings::{Config, SourceSettings};
use convoy_message::address::{AddressError, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::headers::Headers;
use convoy_message::schedule::Timing;
use convoy_message::{loose_address, received};
use convoy_proto::submission::SubmitRequest;
use convoy_smtp::command::{MailFrom, RcptTo};
use convoy_smtp::merge::{Batch, MergeRecipient, MessageOrBatch, Variables, apply_verp};
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides, Tls};
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::address_list::{Item, MAX_LIST_BYTES};
use super::lines::normalize_lines;
use super::message_data::{MessageData, check_size, whole_message};
use super::options::{check_unsupported, timing, unknown_fields_warning};
use super::personaliser::{CompiledContent, MessageRules, Personaliser, RecipientData};
use super::request::{Content, MAX_ITEMS, Mailbox, Request, RequestRecipient};
use super::response::ApiError;
use super::template::RenderMemory;
use super::unknown_fields::Object;
use super::{address_fields, annotations, link_attributes, mime_builder};
use crate::pickup::parser::allowed_spelling;
use crate::submission::annotation::RequestAnnotations;
use crate::submission::dedup::message_id;

/// Maximum characters in a job id or virtual MTA name.
const MAX_NAME_CHARS: usize = 255;
/// No valid return path is longer.
const MAX_PATH_BYTES: usize = 1024;
/// Number of bytes of the request's hash used in MIME boundaries.
const SEED_BYTES: usize = 16;
/// The name of the merge variable that holds a recipient's `To` value.
const TO: &str = "to";

/// Parses requests, using the connection's details and source settings.
pub(super) struct RequestParser {
    pub(super) settings: Arc<SourceSettings>,
    pub(super) greeting: Greeting,
    pub(super) tls: Option<Tls>,
    /// Maximum message size.
    pub(super) max_bytes: u64,
    /// Whether accounting records the metadata.
    pub(super) records_metadata: bool,
    /// The time of the request.
    pub(super) now: Timestamp,
    /// Where the text that templates produce is charged.
    pub(super) memory: Option<RenderMemory>,
}

/// A parsed request.
#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) posting: MessageOrBatch,
    /// The number of accepted recipients.
    pub(super) accepted: usize,
    /// The errors of the rejected recipients.
    pub(super) rejected: Vec<ApiError>,
    pub(super) warnings: Vec<ApiError>,
    pub(super) transactional: bool,
    pub(super) timing: Timing,
    /// Builds the messages of `posting`, if each recipient has its own text.
    pub(super) personaliser: Option<Arc<Personaliser>>,
    pub(super) annotations: Option<Arc<RequestAnnotations>>,
}

/// The addresses of rejected recipients, each with the reason.
pub(super) type Rejections = Vec<(String, String)>;

/// A recipient that passed validation.
struct ValidRecipient {
    rcpt: RcptTo,
    /// The recipient's own envelope sender, if given.
    sender: Option<ReversePath>,
    /// The value of the recipient's `To` field, if the message is built from fields.
    to: String,
}

impl RequestParser {
    pub(super) fn new(
        config: &Config,
        settings: SourceSettings,
        client: IpAddr,
        tls: Option<Tls>,
    ) -> Self {
        // A template and the first message built from it are in memory together, so each may use
        // only half of the limit.
        let max = config.server.max_bytes_in_flight / 2;

        Self {
            max_bytes: settings.max_message_size_bytes.map_or(max, |own| own.min(max)),
            settings: Arc::new(settings),
            // A client without a host name identifies itself by an address literal (RFC 5321
            // 4.1.4).
            greeting: Greeting { name: format!("[{}]", received::literal(client)), esmtp: true },
            tls,
            records_metadata: config.records_metadata(),
            now: Timestamp::now(),
            memory: None,
        }
    }

    /// Parses a complete request body.
    pub(super) fn parse(&self, json: impl AsRef<[u8]>) -> Result<Transmission, Vec<ApiError>> {
        let request = Request::read(json.as_ref()).map_err(|why| vec![ApiError::invalid(why)])?;
        let (unknown, mut request) = (unknown_fields_warning(&request), request.known);
        // Hashing costs more than parsing, and only boundaries and templates need it.
        let is_built = request.content.email_rfc822.is_none();
        let Content { text, html, attachments, inline_images, .. } = &*request.content;
        let parts = text.iter().chain(html).count() + attachments.len() + inline_images.len();
        let seed =
            if parts > 1 || request.has_templates() { seed(json.as_ref()) } else { String::new() };
        // Free the JSON early: the parsed request is a second copy of the content, and the message
        // will be a third.
        drop(json);
        let mut warnings = check_unsupported(&request).map_err(|fault| vec![fault])?;
        let timing = timing(&request, self.now).map_err(|fault| vec![fault])?;
        warnings.extend(unknown);
        let removed = link_attributes::remove(&mut request.content, self.memory.clone());
        warnings.extend(removed.map_err(|fault| vec![fault])?);
        self.check_count(request.recipients.len()).map_err(|fault| vec![fault])?;
        let (mut readers, rejected) =
            validate_recipients(&self.settings, &mut request.recipients, is_built);
        if readers.is_empty() {
            let none = ApiError::missing("at least one valid recipient");
            return Err(std::iter::once(none).chain(rejected).collect());
        }
        let (accepted, transactional) = (readers.len(), request.options.transactional);
        drop_repeated(&mut request.recipients, &mut readers);
        let annotations = annotations::of(&request, &mut warnings).map(Arc::new);
        let (posting, personaliser) =
            self.messages(request, readers, seed).map_err(|fault| vec![fault])?;
        Ok(Transmission {
            posting,
            accepted,
            rejected,
            warnings,
            transactional,
            timing,
            personaliser,
            annotations,
        })
    }

    /// Converts a gRPC request. Also returns the number of accepted recipients, and the others.
    pub(super) fn parse_message(
        &self,
        request: &SubmitRequest,
    ) -> Result<(MessageOrBatch, usize, Rejections), ApiError> {
        self.check_count(request.recipients.len())?;
        let (mut readers, mut rejected) = (Vec::new(), Vec::new());
        for email in &request.recipients {
            match read_recipient(&self.settings, email) {
                Ok(rcpt) => readers.push(ValidRecipient { rcpt, sender: None, to: String::new() }),
                Err(error) => rejected.push((format!("{email:.300}"), error.to_string())),
            }
        }
        if readers.is_empty() {
            let first = rejected.first().map(|(email, why)| format!(" ({email}: {why})"));
            return Err(ApiError::missing(&format!(
                "a valid recipient{}",
                first.unwrap_or_default()
            )));
        }
        if request.message.is_empty() {
            return Err(ApiError::missing("message"));
        }
        let choices = MessageOverrides {
            vmta: checked_name("vmta", Some(&request.vmta))?,
            job: checked_name("job_id", Some(&request.job_id))?,
            envid: checked_name("env_id", Some(&request.env_id))?,
            ..MessageOverrides::default()
        };
        read_sender(&self.settings, &request.sender)
            .map_err(|error| ApiError::invalid(format!("sender: {error}")))?;
        let (accepted, mail) = (readers.len(), self.mail(Some(&request.sender), &readers, false)?);
        let mut named = HashSet::new();
        readers.retain(|reader| named.insert(reader.rcpt.address.mailbox()));
        let letter = MessageData { body: normalize_lines(&request.message), is_built: false };
        Ok((self.posting(mail, readers, choices, letter)?, accepted, rejected))
    }

    pub(super) fn check_size(&self, message_bytes: usize) -> Result<(), ApiError> {
        check_size(message_bytes, self.max_bytes)
    }

    fn check_count(&self, recipients: usize) -> Result<(), ApiError> {
        let most = self.settings.max_rcpt_per_message.and_then(|most| usize::try_from(most).ok());
        let most = most.map_or(MAX_ITEMS, |most| most.min(MAX_ITEMS));
        if recipients > most {
            return Err(ApiError::invalid(format!("there are more than {most} recipients")));
        }
        Ok(())
    }

    /// Validates and returns the job id and virtual MTA named in the request.
    fn choices(&self, request: &Request) -> Result<MessageOverrides, ApiError> {
        let vmta = checked_name("options.ip_pool", request.options.ip_pool.as_deref())?;
        if vmta.is_some() && !self.settings.process_x_virtual_mta {
            return Err(ApiError::invalid("options.ip_pool needs process-x-virtual-mta yes"));
        }
        let job = checked_name("campaign_id", request.campaign_id.as_deref())?;
        Ok(MessageOverrides { vmta, job, ..MessageOverrides::default() })
    }

    /// Builds the messages for `readers`, which correspond to the recipients of `request`.
    fn messages(
        &self,
        mut request: Request,
        mut readers: Vec<ValidRecipient>,
        seed: String,
    ) -> Result<(MessageOrBatch, Option<Arc<Personaliser>>), ApiError> {
        let choices = self.choices(&request)?;
        let mut path = request.return_path.take();
        let has_path = path.is_some();
        let personaliser = self.personaliser(&mut request, &readers, path.as_deref(), &seed)?;
        let letter = match &personaliser {
            Some(personaliser) => personaliser.message(0)?,
            None => message_data(&seed, &request.content)?,
        };
        if !has_path {
            path = default_sender(&request.content, &readers);
        }
        if let Some(personaliser) = personaliser.as_ref().filter(|_| !has_path) {
            for (number, reader) in readers.iter_mut().enumerate() {
                let Some(author) = personaliser.author(number)? else { break };
                let wrong = |error| ApiError::invalid(format!("content.from: {author}: {error}"));
                reader.sender.get_or_insert(read_sender(&self.settings, &author).map_err(wrong)?);
                path = None;
            }
        }
        let utf8 = request.options.smtputf8 || letter.has_utf8_addresses();
        let mail = self.mail(path.as_deref(), &readers, utf8)?;
        let Some(personaliser) = personaliser.filter(|_| readers.len() > 1) else {
            return Ok((self.posting(mail, readers, choices, letter)?, None));
        };
        // The batch supplies the envelopes. Its parts only serve to recognise a retry: they are the
        // first header, which may have a `Message-ID`, and the hash of the request.
        let header = normalize_lines(Headers::parse(&letter.body[HEADROOM_BYTES..]).section());
        let header = MessageData { body: header, is_built: false };
        let mut batch = self.build_batch(mail, readers, &choices, header, true)?;
        batch.parts.insert(2, Bytes::from(format!("\r\n{seed}\r\n")));
        Ok((MessageOrBatch::Each(batch), Some(Arc::new(personaliser))))
    }

    /// Compiles the templates of a request and takes its data. Returns `None` if the content is to
    /// be sent as it is.
    fn personaliser(
        &self,
        request: &mut Request,
        readers: &[ValidRecipient],
        path: Option<&str>,
        seed: &str,
    ) -> Result<Option<Personaliser>, ApiError> {
        if !request.has_templates() {
            return Ok(None);
        }
        let in_bodies = request.options.perform_substitutions != Some(false);
        let content = CompiledContent::new(
            &request.content,
            in_bodies,
            (readers.len(), seed),
            self.memory.clone(),
        )?;
        let adds_metadata = self.records_metadata && request.has_metadata();
        if !content.has_tags() && !adds_metadata {
            return Ok(None);
        }
        let author = request.content.from.as_ref().map(|from| from.email.as_str());
        let path = path.or(author).filter(|path| path.len() <= MAX_PATH_BYTES);
        let data = |(given, reader): (RequestRecipient, &ValidRecipient)| RecipientData {
            address: given.address,
            to: reader.to.clone(),
            return_path: given.return_path.or_else(|| path.map(str::to_owned)),
            substitution_data: given.substitution_data,
            metadata: given.metadata,
        };
        let recipients = request.recipients.drain(..).map(|given| given.known);
        let recipients = recipients.zip(readers).map(data).collect();
        let (max_bytes, allows_smtputf8) = (self.max_bytes, self.settings.allow_smtputf8);
        let rules =
            MessageRules { seed: seed.to_owned(), max_bytes, allows_smtputf8, adds_metadata };
        let common = (request.substitution_data.take(), request.metadata.take());
        Ok(Some(Personaliser::new(content, rules, common, recipients)))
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
            return Err(ApiError::needs_smtputf8());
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
        letter.check_size(self.max_bytes)?;
        let text = &letter.body[HEADROOM_BYTES..];
        if !text.is_ascii() {
            mail.body = BodyType::EightBitMime;
        }
        let is_named = message_id(text).is_some();
        let is_same = !letter.is_built || readers.iter().all(|reader| reader.to == readers[0].to);
        let has_paths = readers.iter().any(|reader| reader.sender.is_some());
        // VERP and a `bcc` copy make several messages, and only a batch built here has `choices`.
        let has_others = readers.len() > 1 || self.settings.bcc.is_some();
        let is_apart = has_paths || self.settings.verp_default && has_others;
        // A message with one recipient and no Message-ID also becomes a batch, because
        // deduplication recognises a retried batch even if it has no Message-ID.
        if !is_same || is_apart || readers.len() == 1 && !is_named {
            let batch = self.build_batch(mail, readers, &choices, letter, is_same)?;
            return Ok(MessageOrBatch::Each(batch));
        }
        let body = letter.addressed_to(&readers[0].to);
        let incoming = Incoming {
            greeting: self.greeting.clone(),
            settings: Arc::clone(&self.settings),
            tls: self.tls.clone(),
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
    ) -> Result<Box<Batch>, ApiError> {
        let has_names = letter.is_built && !is_same;
        let mut body = match (letter.is_built, is_same) {
            (false, _) => letter.body,
            (true, true) => letter.with_to_field(&readers[0].to, false),
            (true, false) => letter.with_to_field(&format!("[{TO}]"), true),
        };
        let personal = |reader: ValidRecipient| {
            let to = has_names.then_some(reader.to);
            merge_recipient(&self.settings, &mail, choices, (reader.rcpt, reader.sender, to))
        };
        let recipients: Vec<MergeRecipient> =
            readers.into_iter().map(personal).collect::<Result<_, _>>()?;
        let text = body.split_off(HEADROOM_BYTES).freeze();
        Ok(Box::new(Batch {
            greeting: self.greeting.clone(),
            settings: Arc::clone(&self.settings),
            tls: self.tls.clone(),
            user: None,
            mail,
            recipients,
            parts: BTreeMap::from([(1, text)]),
            has_names,
        }))
    }
}

/// Turns a message into a batch that has the same text for each of its recipients.
pub(super) fn split(incoming: Incoming) -> Result<Box<Batch>, ApiError> {
    let Incoming { greeting, settings, tls, user, mail, recipients, choices, mut body } = incoming;
    let personal = |rcpt| merge_recipient(&settings, &mail, &choices, (rcpt, None, None));
    let recipients = recipients.into_iter().map(personal).collect::<Result<_, _>>()?;
    let parts = BTreeMap::from([(1, body.split_off(HEADROOM_BYTES).freeze())]);
    Ok(Box::new(Batch { greeting, settings, tls, user, mail, recipients, parts, has_names: false }))
}

/// A recipient of a batch, with its own envelope sender and `To` value if it has them.
fn merge_recipient(
    settings: &SourceSettings,
    mail: &MailFrom,
    choices: &MessageOverrides,
    (rcpt, sender, to): (RcptTo, Option<ReversePath>, Option<String>),
) -> Result<MergeRecipient, ApiError> {
    let wrong = |error: &dyn ToString| ApiError::invalid(error.to_string());
    let given = [
        ("*from", sender.map(|path| path.to_string())),
        ("*vmta", choices.vmta.clone()),
        ("*jobid", choices.job.clone()),
        ("*envid", choices.envid.clone()),
        (TO, to),
    ];
    let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let variables = Variables::of(given).map_err(|error| wrong(&error))?;
    let personal = MergeRecipient::new(mail, settings.verp_default, rcpt, variables);
    personal.map_err(|error| wrong(&error))
}

/// The return path of a request that names none: the address in the `From` field.
fn default_sender(content: &Content, readers: &[ValidRecipient]) -> Option<String> {
    let Some(whole) = &content.email_rfc822 else {
        return content.from.as_ref().map(|from| from.email.clone());
    };
    if readers.iter().all(|reader| reader.sender.is_some()) {
        return None;
    }
    let from = Headers::first(&normalize_lines(whole.as_bytes())[HEADROOM_BYTES..], "from")?;
    let email = (from.len() <= MAX_LIST_BYTES).then(|| Item::parse(from.trim()).address)?;
    (!email.is_empty() && !email.contains("{{")).then(|| email.to_owned())
}

fn read_recipient(settings: &SourceSettings, text: &str) -> Result<RcptTo, AddressError> {
    let address = allowed_spelling(settings, loose_address::parse(text, None)?);
    Ok(RcptTo { address, notify: Notify::Unspecified, orcpt: None })
}

fn read_sender(settings: &SourceSettings, text: &str) -> Result<ReversePath, AddressError> {
    if matches!(text, "" | "<>") {
        return Ok(ReversePath::Null);
    }
    Ok(ReversePath::Address(allowed_spelling(settings, loose_address::parse(text, None)?)))
}

/// Drops each recipient whose address has come before with the same values.
fn drop_repeated(
    recipients: &mut Vec<Object<RequestRecipient>>,
    readers: &mut Vec<ValidRecipient>,
) {
    let mailboxes = Vec::from_iter(readers.iter().map(|reader| reader.rcpt.address.mailbox()));
    if mailboxes.iter().collect::<HashSet<_>>().len() == mailboxes.len() {
        return;
    }
    let (mut named, all) =
        (HashSet::new(), std::mem::take(recipients).into_iter().zip(std::mem::take(readers)));
    for ((given, reader), mailbox) in all.zip(mailboxes) {
        let values = [&given.substitution_data, &given.metadata]
            .map(|data| data.as_ref().and_then(|it| it.to_json(usize::MAX)));
        if named.insert((mailbox, values, given.return_path.clone())) {
            recipients.push(given);
            readers.push(reader);
        }
    }
}

/// Returns the valid recipients and the errors of the others, which are removed from `recipients`.
fn validate_recipients(
    settings: &SourceSettings,
    recipients: &mut Vec<Object<RequestRecipient>>,
    is_made: bool,
) -> (Vec<ValidRecipient>, Vec<ApiError>) {
    let (mut readers, mut rejected) = (Vec::with_capacity(recipients.len()), Vec::new());
    recipients.retain(|receiver| {
        let valid = validate_recipient(settings, receiver, is_made);
        valid.map(|reader| readers.push(reader)).map_err(|fault| rejected.push(fault)).is_ok()
    });
    (readers, rejected)
}

fn validate_recipient(
    settings: &SourceSettings,
    receiver: &RequestRecipient,
    is_made: bool,
) -> Result<ValidRecipient, ApiError> {
    let Mailbox { email, .. } = &receiver.address;
    let wrong = |error| ApiError::invalid(format!("recipient {email}: {error}"));
    let sender = receiver.return_path.as_deref().map(|path| read_sender(settings, path));
    Ok(ValidRecipient {
        rcpt: read_recipient(settings, email).map_err(wrong)?,
        sender: sender.transpose().map_err(wrong)?,
        to: if is_made { address_fields::to_field(&receiver.address)? } else { String::new() },
    })
}

/// Builds the message data, with every line ending in CRLF.
fn message_data(seed: &str, content: &Content) -> Result<MessageData, ApiError> {
    let whole = whole_message(content)?;
    let body = match whole {
        Some(whole) => normalize_lines(whole.as_bytes()),
        None => normalize_lines(&mime_builder::build_message(content, seed, false)?),
    };
    Ok(MessageData { body, is_built: whole.is_none() })
}

/// Derives the seed of the MIME boundaries from the request's hash. A request cannot contain its
/// own hash, so the boundaries do not occur in its content.
fn seed(json: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(json)[..SEED_BYTES])
}

/// Validates an id or the name of a virtual MTA. An empty one counts as absent.
fn checked_name(what: &str, name: Option<&str>) -> Result<Option<String>, ApiError> {
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
    if name.chars().count() > MAX_NAME_CHARS || name.chars().any(char::is_control) {
        return Err(ApiError::invalid(format!("{what} is too long or has control characters")));
    }
    Ok(Some(name.to_owned()))
}
