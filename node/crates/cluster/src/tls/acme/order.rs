//! One attempt to get a certificate: account, order, challenges, finalisation and download.
//!
//! Each step is stored before the next one depends on it. An attempt on another node therefore
//! continues the same order, and the CA issues no second certificate.

use std::collections::HashMap;
use std::time::Duration;

use convoy_proto::storage::{self, AcmeAccount, AcmeOrder, AcmeRequest};
use convoy_secret::seal::SealingKeys;
use convoy_state::meta::acme::is_token;
use convoy_tls::acceptor::acme::AcmeCertificate;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeStatus, ChallengeType, Error,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tracing::{info, warn};

use super::failure::{self, Failure, Void};
use super::keys::{self, Purpose};
use super::plan;
use super::record::Record;
use super::renewal_info::Leaf;
use super::transport::Transport;

/// How the CA is polled while it validates, and while it issues.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(Duration::from_secs(180));

pub(super) struct Attempt<'a> {
    pub(super) record: Record<'a>,
    pub(super) request: &'a AcmeRequest,
    pub(super) profile: Option<&'a str>,
    pub(super) sealing: &'a SealingKeys,
    pub(super) transport: Transport,
}

impl Attempt<'_> {
    /// Gets the certificate and stores it.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let account = Box::pin(self.account()).await?;
        let (mut order, key) = match Box::pin(self.stored_order(&account)).await? {
            Some(stored) => stored,
            None => Box::pin(self.new_order(&account)).await?,
        };
        if order.state().status == OrderStatus::Pending {
            Box::pin(self.publish_challenges(&mut order)).await?;
            Box::pin(validate(&mut order)).await?;
        }
        if order.state().status == OrderStatus::Ready {
            let request = signing_request(&self.request.names, &key).map_err(Failure::local)?;
            order.finalize_csr(&request).await?;
        }
        let chain_pem = order.poll_certificate(&POLLING).await?;
        self.store(chain_pem, &key).await
    }

    /// The stored account, or a new one if there is none that this node can use at this CA.
    async fn account(&mut self) -> Result<Account, Failure> {
        let AcmeRequest { directory, contacts, .. } = self.request;
        let stored = self.record.state.account.clone().filter(|it| it.directory == *directory);
        let Some((stored, key)) = stored.and_then(|stored| {
            let key = keys::open(self.sealing, Purpose::Account, stored.key.as_ref()).ok()?;
            Some((stored, key))
        }) else {
            return Box::pin(self.new_account()).await;
        };
        let key = PrivatePkcs8KeyDer::from(&key[..]);
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let account = builder.from_parts(stored.url.clone(), key, directory.clone()).await?;
        if stored.contacts != *contacts {
            let urls = contact_urls(contacts);
            let contact: Vec<_> = urls.iter().map(String::as_str).collect();
            match account.update_contacts(&contact).await {
                Ok(()) => {
                    let updated = AcmeAccount { contacts: contacts.clone(), ..stored };
                    self.record.save(|state| state.account = Some(updated)).await?;
                }
                Err(error) if failure::rejects_contact(&error) => warn_of_contact(error),
                Err(error) => return Err(Failure::of_account(error)),
            }
        }
        Ok(account)
    }

    async fn register(&self, contacts: &[String]) -> Result<(Account, AccountCredentials), Error> {
        let urls = contact_urls(contacts);
        let contact: Vec<_> = urls.iter().map(String::as_str).collect();
        // The configuration is refused without `acme-agree-to-terms yes`.
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        builder.create(&new, self.request.directory.clone(), None).await
    }

    /// Creates an account. A contact that the CA rejects fails only the first certificate's order.
    async fn new_account(&mut self) -> Result<Account, Failure> {
        let AcmeRequest { directory, contacts, .. } = self.request;
        let may_omit = !contacts.is_empty() && self.record.state.certificate.is_some();
        let ((account, credentials), contacts) = match self.register(contacts).await {
            Err(error) if may_omit && failure::rejects_contact(&error) => {
                warn_of_contact(error);
                (self.register(&[]).await?, Vec::new())
            }
            registered => (registered?, contacts.clone()),
        };
        let key = credentials.private_key().secret_pkcs8_der();
        let stored = AcmeAccount {
            directory: directory.clone(),
            url: account.id().to_owned(),
            contacts,
            key: Some(keys::seal(self.sealing, Purpose::Account, key).map_err(Failure::local)?),
        };
        let save = self.record.save(|state| {
            state.account = Some(stored);
            state.attempt.get_or_insert_default().order = None;
        });
        save.await.map(|()| account)
    }

    /// The order of an earlier attempt, if it can still succeed.
    async fn stored_order(&self, account: &Account) -> Result<Option<(Order, KeyPair)>, Failure> {
        let stored = self.record.state.attempt.as_ref().and_then(|it| it.order.as_ref());
        let Some(stored) = stored else { return Ok(None) };
        let key = keys::open(self.sealing, Purpose::Certificate, stored.key.as_ref()).ok();
        let Some(key) = key.and_then(|der| KeyPair::try_from(&der[..]).ok()) else {
            return Ok(None);
        };
        match account.order(stored.url.clone()).await.map_err(Failure::from) {
            Ok(mut order) => {
                let is_valid = order.state().status != OrderStatus::Invalid;
                Ok(is_valid.then_some((order, key)))
            }
            Err(failure) if failure.void == Void::Order => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    async fn new_order(&mut self, account: &Account) -> Result<(Order, KeyPair), Failure> {
        let key = KeyPair::generate().map_err(Failure::local)?;
        let sealed = keys::seal(self.sealing, Purpose::Certificate, key.serialized_der());
        let sealed = sealed.map_err(Failure::local)?;
        let order = Box::pin(self.request_order(account)).await.map_err(Failure::of_account)?;
        let stored = AcmeOrder { url: order.url().to_owned(), key: Some(sealed) };
        self.record.save_attempt(|attempt| attempt.order = Some(stored)).await?;
        Ok((order, key))
    }

    /// Asks for an order that names the certificate which it replaces, so that the CA can exempt it
    /// from rate limits. If that fails, it asks for a plain order: the certificate may belong to an
    /// earlier account, or the CA may count an abandoned order as its replacement.
    async fn request_order(&self, account: &Account) -> Result<Order, Error> {
        let names: Vec<_> = self.request.names.iter().cloned().map(Identifier::Dns).collect();
        let order = || self.profile.into_iter().fold(NewOrder::new(&names), NewOrder::profile);
        let replaced = plan::replaced(&self.record.state, self.request);
        if let Some(leaf) = replaced.and_then(|certificate| Leaf::of(&certificate.chain_pem)) {
            match account.new_order(&order().replaces(leaf.id)).await {
                Err(Error::Unsupported(_)) => {}
                Err(error) if !failure::is_rate_limited(&error) => {
                    let reason = Failure::from(error).reason;
                    info!("ordering without naming the certificate to replace: {reason}");
                }
                result => return result,
            }
        }
        account.new_order(&order()).await
    }

    /// Replicates the key authorisations, so that every node can answer.
    async fn publish_challenges(&mut self, order: &mut Order) -> Result<(), Failure> {
        if order.state().authorizations.len() > self.request.names.len() {
            return Err(Failure::new(Void::Order, "the CA demands more authorisations than names"));
        }
        let mut challenges = HashMap::new();
        let mut authorizations = order.authorizations();
        while let Some(next) = authorizations.next().await {
            let mut authorization = next?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let name = authorization.identifier().to_string();
            let offered = authorization.challenge(ChallengeType::Http01);
            let Some(challenge) = offered.filter(|challenge| is_token(&challenge.token)) else {
                let reason = format!("the CA offers no usable HTTP-01 challenge for {name}");
                return Err(Failure::new(Void::Order, &reason));
            };
            let response = challenge.key_authorization().as_str().to_owned();
            challenges.insert(challenge.token.clone(), response);
        }
        self.record.save_attempt(|attempt| attempt.challenges = challenges).await
    }

    /// Checks what the CA has issued, and makes it the cluster's certificate.
    async fn store(&mut self, chain_pem: String, key: &KeyPair) -> Result<(), Failure> {
        let unusable = |why: &str| {
            Failure::new(Void::Order, &format!("the new certificate is unusable: {why}"))
        };
        let issued = AcmeCertificate::new(&chain_pem, key.serialized_der());
        let (info, now) = (issued.map_err(|why| unusable(&why))?.info, self.record.meta.now());
        if let Some(name) = self.request.names.iter().find(|name| !info.covers(name)) {
            return Err(unusable(&format!("it does not cover {name}")));
        }
        if info.leaf.until <= now {
            return Err(unusable("by this node's clock, it has expired"));
        }
        let sealed = keys::seal(self.sealing, Purpose::Certificate, key.serialized_der());
        let certificate = storage::AcmeCertificate {
            directory: self.request.directory.clone(),
            names: self.request.names.clone(),
            chain_pem,
            key: Some(sealed.map_err(Failure::local)?),
            issued_at: now.0,
            renew_at: plan::renewal(info.leaf.from, info.leaf.until, now).0,
        };
        let save = self.record.save(|state| {
            state.certificate = Some(certificate);
            state.attempt = None;
        });
        save.await
    }
}

fn contact_urls(addresses: &[String]) -> Vec<String> {
    addresses.iter().map(|address| format!("mailto:{address}")).collect()
}

fn warn_of_contact(error: Error) {
    warn!("acme-contact has no effect, and the order continues: {}", Failure::from(error).reason);
}

/// Has the CA validate the names, and waits until it has. A failed validation can already be in the
/// response to the request that starts it.
async fn run_challenges(order: &mut Order) -> Result<OrderStatus, Error> {
    let mut authorizations = order.authorizations();
    while let Some(next) = authorizations.next().await {
        let mut authorization = next?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    order.poll_ready(&POLLING).await
}

/// Runs the challenges, and finds the reason if they fail.
async fn validate(order: &mut Order) -> Result<(), Failure> {
    let general = match run_challenges(order).await {
        Ok(OrderStatus::Ready) => return Ok(()),
        Ok(_) => Failure::new(Void::Order, "the CA has rejected the order without a reason"),
        Err(error @ Error::Api(_)) => error.into(),
        Err(error) => return Err(error.into()),
    };
    Err(failed_validations(order).await.unwrap_or(general))
}

/// Why names failed validation. The order itself often does not say.
async fn failed_validations(order: &mut Order) -> Option<Failure> {
    let mut reasons = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(next) = authorizations.next().await {
        let mut authorization = next.ok()?;
        let state = authorization.refresh().await.ok()?;
        if let Some(problem) = state.challenges.iter().find_map(|it| it.error.as_ref()) {
            let (name, words) = (state.identifier(), failure::words(problem));
            reasons.push(format!("the CA could not validate {name}: {words}"));
        }
    }
    (!reasons.is_empty()).then(|| Failure::new(Void::Order, &reasons.join("; ")))
}

fn signing_request(names: &[String], key: &KeyPair) -> Result<Vec<u8>, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(key)?.der().to_vec())
}
