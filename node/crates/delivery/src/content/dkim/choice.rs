//! DKIM key selection: determines the signing identity from the settings or the message, and finds
//! a matching key.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::{Locator, QueueName};
use convoy_config::settings::{Identity, SignatureSettings};
use convoy_config::{Config, DomainSettings};
use convoy_mailauth::dkim::{self, Algorithm, Key};
use convoy_message::address::Address;
use convoy_message::headers::Headers;
use convoy_message::{KeyText, MessageDkimOptions};
use convoy_proto::objects::DkimKeyState;
use convoy_state::meta::directory::Directory;

use super::failure::SigningFailure;
use super::message_keys::MessageKeyCache;
use super::replicated_keys::SealedKey;
use crate::content::rewrite::HeaderSection;

/// Maximum length of an identity or query method from a message. Even fully escaped, such a tag
/// fits into one line.
const MAX_TAG_BYTES: usize = 320;

/// A message to be signed, with the settings that apply to it. It owns its data, so that it can
/// move to another thread.
pub(crate) struct SigningInput {
    pub(super) config: Arc<Config>,
    /// The settings of the message's queue.
    pub(super) settings: Arc<DomainSettings>,
    pub(super) queue: QueueName,
    pub(super) locator: Locator,
    pub(super) options: Option<Box<MessageDkimOptions>>,
    pub(super) is_internal: bool,
    pub(super) has_null_sender: bool,
    pub(super) message: Bytes,
    /// The rewritten header section, if it differs from the stored one.
    pub(super) section: Option<HeaderSection>,
    pub(super) tenant: Option<String>,
    /// For a tenant's message: the only keys that sign in its name, or why there are none.
    pub(super) tenant_keys: Option<Result<Vec<SelectedKey>, SigningFailure>>,
}

/// A key that can sign. Choosing one is cheap, because a replicated key is opened only to sign.
#[derive(Clone, Debug)]
pub(super) enum PrivateKey {
    /// A key of the configuration or of the message.
    Parsed(Arc<Key>),
    /// A replicated key.
    Sealed(SealedKey),
}

impl PrivateKey {
    pub(super) fn bits(&self) -> usize {
        match self {
            Self::Parsed(key) => key.bits(),
            Self::Sealed(key) => key.value.bits as usize,
        }
    }

    fn is_rsa(&self) -> bool {
        match self {
            Self::Parsed(key) => key.algorithm() == Algorithm::RsaSha256,
            Self::Sealed(key) => key.value.algorithm == "rsa",
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Parsed(one), Self::Parsed(other)) => Arc::ptr_eq(one, other),
            (Self::Sealed(one), Self::Sealed(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

/// The key, selector and identity chosen for one signature.
#[derive(Debug)]
pub(super) struct SelectedKey {
    pub(super) key: PrivateKey,
    pub(super) selector: String,
    pub(super) domain: String,
    pub(super) identity: Option<String>,
    /// The query method that the message asks for.
    pub(super) query_method: Option<String>,
}

/// The identity on whose behalf a message is signed: a local part, which may be empty, and a
/// domain.
#[derive(Clone, Debug)]
pub(super) struct SigningIdentity {
    local: String,
    pub(super) domain: String,
    /// If true, the key of a parent domain may not be used.
    is_strict: bool,
}

/// Selects the keys for the signatures of one message, among those that have no tenant.
pub(super) struct KeySelector<'a> {
    input: &'a SigningInput,
    message_keys: &'a MessageKeyCache,
    directory: &'a Directory,
    headers: &'a Headers<'a>,
    /// The key used for the previous signature.
    previous_key: Option<PrivateKey>,
}

impl<'a> KeySelector<'a> {
    pub(super) fn new(
        input: &'a SigningInput,
        headers: &'a Headers<'a>,
        message_keys: &'a MessageKeyCache,
        directory: &'a Directory,
    ) -> Self {
        Self { input, message_keys, directory, headers, previous_key: None }
    }

    /// Selects the key for one signature. Per-message DKIM options apply only to the first
    /// signature; the second follows the configuration alone.
    pub(super) fn choose(
        &mut self,
        settings: &SignatureSettings,
        is_first: bool,
    ) -> Result<SelectedKey, SigningFailure> {
        let options = self.input.options.as_deref().filter(|_| is_first);
        let options = options.cloned().unwrap_or_default();
        let [name, fallback_name] = if is_first {
            ["dkim-identity", "dkim-identity-fallback"]
        } else {
            ["second-dkim-identity", "second-dkim-identity-fallback"]
        };
        let input = self.input;
        let prefers_sender = |name: &str| input.config.prefers_sender_identity(&input.queue, name);
        let identities = match &options.identity {
            Some(identity) => vec![SigningIdentity::parse(identity)],
            None => self.identities(&settings.identity, options.key_list.as_deref(), || {
                // A message that names its own key or domain has chosen them for its sender.
                let has_chosen = options.key.is_some() || options.domain.is_some();
                has_chosen || prefers_sender(name)
            }),
        };
        let key_for = |who| match &options.key {
            Some(key) => message_key(self.message_keys, key, &options, who),
            None => self.matching_key(&options, who),
        };
        let mut choice = key_for(identities.first());
        for who in identities.iter().skip(1) {
            choice = choice.or_else(|reason| key_for(Some(who)).or(Err(reason)));
        }
        let fallbacks = settings.identity_fallback.iter();
        for who in
            fallbacks.flat_map(|it| self.identities(it, None, || prefers_sender(fallback_name)))
        {
            choice =
                choice.or_else(|_| self.matching_key(&MessageDkimOptions::default(), Some(&who)));
        }
        let mut choice = choice?;
        choice.query_method = options.query_method.filter(|method| method.len() <= MAX_TAG_BYTES);
        self.previous_key = Some(choice.key.clone());
        Ok(choice)
    }

    /// The identities to find a key for, in order. `From` comes first, because DMARC only accepts a
    /// signature for it, unless `prefers_sender` says otherwise or only `Sender` has a named key.
    fn identities(
        &self,
        identity: &Identity,
        key_list: Option<&str>,
        prefers_sender: impl FnOnce() -> bool,
    ) -> Vec<SigningIdentity> {
        let from = dkim::first_from_address(self.headers).as_ref().map(SigningIdentity::of);
        match identity {
            Identity::Fixed { local, domain } => {
                let (local, domain) = (local.clone(), domain.clone());
                vec![SigningIdentity { local, domain, is_strict: false }]
            }
            Identity::Author if self.headers.count("sender") == 0 => Vec::from_iter(from),
            Identity::Author => {
                let sender = dkim::responsible_address(self.headers);
                let sender = sender.as_ref().map(SigningIdentity::of);
                let is_named = |who: Option<&SigningIdentity>| {
                    who.is_some_and(|who| self.has_named_key(key_list, &who.domain))
                };
                let sender_first =
                    prefers_sender() || (!is_named(from.as_ref()) && is_named(sender.as_ref()));
                let order = if sender_first { [sender, from] } else { [from, sender] };
                order.into_iter().flatten().collect()
            }
            Identity::StrictFrom => {
                Vec::from_iter(from.map(|from| SigningIdentity { is_strict: true, ..from }))
            }
        }
    }

    /// Whether a key other than one for `*` matches `domain`.
    fn has_named_key(&self, key_list: Option<&str>, domain: &str) -> bool {
        let keys = &self.input.config.domain_keys;
        let fits = match key_list {
            Some(list) => keys.fitting_in(list, domain),
            None => keys.fitting(&self.input.queue.vmta, domain),
        };
        let shared = || self.directory.matching_dkim_keys("", domain, DkimKeyState::Active);
        fits.iter().any(|fit| fit.key.domains != "*")
            || (key_list.is_none() && !shared().is_empty())
    }

    /// The first matching key of the configuration, or else of the replicated keys without a
    /// tenant. If the previous signature already used it, a matching key with another algorithm is
    /// preferred.
    fn matching_key(
        &self,
        options: &MessageDkimOptions,
        who: Option<&SigningIdentity>,
    ) -> Result<SelectedKey, SigningFailure> {
        let domain = options.domain.as_deref().map(convoy_message::address::domain_key);
        let domain = domain.or_else(|| who.map(|who| who.domain.clone()));
        let domain = domain.filter(|domain| is_name(domain)).ok_or(SigningFailure::NoAuthor)?;
        let config = &self.input.config;
        let fits = match &options.key_list {
            Some(list) => config.domain_keys.fitting_in(list, &domain),
            None => config.domain_keys.fitting(&self.input.queue.vmta, &domain),
        };
        let is_strict = who.is_some_and(|who| who.is_strict);
        let wanted = |choice: &SelectedKey| {
            let selector = options.selector.as_ref();
            selector.is_none_or(|selector| selector.eq_ignore_ascii_case(&choice.selector))
                && (!is_strict || choice.domain == domain)
        };
        let configured = fits.into_iter().filter_map(|fit| {
            let key = Arc::clone(config.signing_keys.get(&fit.key.file.path)?);
            Some(choice(PrivateKey::Parsed(key), fit.key.selector.clone(), fit.domain, who))
        });
        // The directory is read only if the configuration's keys do not suffice.
        let active = |domain| self.directory.matching_dkim_keys("", domain, DkimKeyState::Active);
        let shared = options.key_list.is_none().then_some(domain.as_str()).into_iter();
        let shared = shared.flat_map(active).map(|key| replicated(key, who));
        let mut fits = configured.chain(shared).filter(wanted);
        let first = fits.next().ok_or_else(|| SigningFailure::NoKey(domain.clone()))?;
        let again = self.previous_key.as_ref().filter(|taken| taken.is_same(&first.key));
        let other = again.and_then(|taken| fits.find(|fit| fit.key.is_rsa() != taken.is_rsa()));
        Ok(other.unwrap_or(first))
    }
}

/// Selects a replicated key. An identity in a subdomain is omitted, so that the signature also
/// verifies if the key's record has `t=s`.
pub(super) fn replicated(key: SealedKey, who: Option<&SigningIdentity>) -> SelectedKey {
    let (selector, domain) = (key.value.selector.clone(), key.value.domain.clone());
    let who = who.filter(|who| who.domain == domain);
    choice(PrivateKey::Sealed(key), selector, domain, who)
}

/// Uses the private key supplied with the message.
fn message_key(
    keys: &MessageKeyCache,
    key: &KeyText,
    options: &MessageDkimOptions,
    who: Option<&SigningIdentity>,
) -> Result<SelectedKey, SigningFailure> {
    let key = keys.get_or_parse(key);
    let key = key.map_err(|fault| SigningFailure::BadKey(fault.to_string()))?;
    let selector = options.selector.clone().filter(|selector| is_name(selector));
    let selector =
        selector.ok_or_else(|| SigningFailure::BadKey("no selector is given".to_owned()))?;
    let domain = options.domain.clone().or_else(|| who.map(|who| who.domain.clone()));
    let domain = domain.filter(|domain| is_name(domain)).ok_or(SigningFailure::NoAuthor)?;
    Ok(choice(PrivateKey::Parsed(key), selector, domain, who))
}

/// Whether `text` is a plausible domain or selector. Names from the message are copied into the
/// signature, so they must not contain other syntax.
pub(super) fn is_name(text: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && text.len() <= 253 && text.bytes().all(letter)
}

/// Builds the `SelectedKey`. The identity is omitted unless it is within the signing domain (RFC
/// 6376 3.5).
fn choice(
    key: PrivateKey,
    selector: String,
    domain: String,
    who: Option<&SigningIdentity>,
) -> SelectedKey {
    let belongs = |who: &&SigningIdentity| {
        let above = who.domain.strip_suffix(domain.as_str());
        above.is_some_and(|above| above.is_empty() || above.ends_with('.'))
    };
    let identity = who.filter(belongs).map(|who| format!("{}@{}", who.local, who.domain));
    let identity = identity.filter(|identity| identity.len() <= MAX_TAG_BYTES);
    SelectedKey { key, selector, domain, identity, query_method: None }
}

impl SigningIdentity {
    pub(super) fn of(address: &Address) -> Self {
        let (local, domain) = (address.standard_local().into_owned(), address.domain_key());
        Self { local, domain, is_strict: false }
    }

    /// Parses an identity of the form `local@domain`, `@domain` or `domain`.
    fn parse(text: &str) -> Self {
        let (local, domain) = text.rsplit_once('@').unwrap_or(("", text));
        let (local, domain) = (local.to_owned(), convoy_message::address::domain_key(domain));
        Self { local, domain, is_strict: false }
    }
}
