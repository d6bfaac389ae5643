//! Client authentication: `<smtp-user>` by password or certificate, and replicated users.

mod hashing;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::model::logins::PasswordForms;
use convoy_config::settings::{Config, Rate, SmtpUser, UserMethod};
use convoy_proto::objects::User;
pub(crate) use convoy_secret::lockout::Lockout as AuthFailures;
use convoy_secret::login::FailureKind;
use convoy_secret::password::PasswordHash;
use convoy_smtp::sasl::Credentials;
use convoy_smtp::server::Identity;
use convoy_state::meta::directory::{Directory, Entry};
use convoy_tls::TlsError;
use convoy_tls::cert::roots;
use rustls_pki_types::CertificateDer;
use tracing::warn;

use self::hashing::Verifier;

/// The time from the start of a failed login to its reply. It includes the time for hashing, so
/// that the reply does not show whether the user exists.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_secs(2);

/// Maps client certificates to users. A user's certificate is the first one in that user's file.
#[derive(Default)]
pub(crate) struct CertificateUsers {
    names: HashMap<Vec<u8>, String>,
}

impl CertificateUsers {
    /// Loads the certificate files of all users with `authentication-method certificate`.
    pub(crate) fn load(config: &Config) -> Result<Self, TlsError> {
        let mut names = HashMap::new();
        for user in config.users.values() {
            let UserMethod::Certificate(path) = &user.method else { continue };
            let certificates = roots::certificates(path)?;
            if let Some(first) = certificates.first() {
                names.insert(first.as_ref().to_vec(), user.name.clone());
            }
        }
        Ok(Self { names })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The user whose certificate is identical to the presented one.
    pub(crate) fn user(&self, presented: &CertificateDer<'_>) -> Option<&str> {
        self.names.get(presented.as_ref()).map(String::as_str)
    }
}

/// The user's identity, with the source settings that apply to the user at this client address.
pub(crate) fn identity(
    config: &Config,
    client: IpAddr,
    listener_source: Option<&str>,
    user: &SmtpUser,
) -> Identity {
    Identity {
        user: user.name.clone(),
        settings: config.source(client, listener_source, Some(user)),
    }
}

/// A replicated user, as it was when a client logged in.
pub(crate) type StoredUser = Arc<Entry<User>>;

/// An authenticated user.
pub(crate) struct Login {
    pub(crate) user: SmtpUser,
    /// The object, if the user is not in the configuration.
    pub(crate) stored: Option<StoredUser>,
}

/// A client's attempt to log in, and the limit on its failures.
pub(crate) struct Attempt<'a> {
    pub(crate) credentials: &'a Credentials,
    pub(crate) client: IpAddr,
    pub(crate) failures: &'a AuthFailures,
    pub(crate) rate: Option<Rate>,
}

impl Attempt<'_> {
    fn check_lockout(&self) -> Result<(), FailureKind> {
        let Self { credentials, client, failures, rate } = self;
        let is_locked = failures.is_out_of_guesses(monotonic(), *client, credentials.user(), *rate);
        if is_locked { Err(FailureKind::LockedOut) } else { Ok(()) }
    }

    /// Counts a failure. Beyond the limit of the address, all failures get the same reply.
    fn refuse(&self, reason: FailureKind) -> FailureKind {
        let Self { credentials, client, failures, rate } = self;
        let (now, guessed) =
            (monotonic(), (reason == FailureKind::Invalid).then(|| credentials.user()));
        let is_beyond_limit = failures.is_locked_out(now, *client, *rate);
        failures.record_guess(now, *client, guessed, *rate);
        if is_beyond_limit { FailureKind::LockedOut } else { reason }
    }
}

/// Verifies the passwords of configured and replicated users.
pub(crate) struct Logins {
    directory: Directory,
    verifier: Verifier,
}

impl Logins {
    pub(crate) fn new(directory: Directory) -> Self {
        Self { directory, verifier: Verifier::for_this_machine() }
    }

    /// The forms of all passwords.
    pub(crate) fn password_forms(&self, config: &Config) -> PasswordForms {
        let forms = config.password_forms();
        PasswordForms { hashed: forms.hashed || self.directory.count::<User>() > 0, ..forms }
    }

    /// Checks the credentials, and counts a refusal towards the client's lockout.
    pub(crate) async fn verify(
        &self,
        config: &Config,
        attempt: &Attempt<'_>,
    ) -> Result<Login, FailureKind> {
        attempt.check_lockout()?;
        let login = self.find(config, attempt.credentials.user());
        let login = login.map_err(|reason| attempt.refuse(reason))?;
        match (&login.user.method, attempt.credentials) {
            (UserMethod::Password(password), given) if given.prove(password) => {}
            (UserMethod::Password(_), _) => return Err(attempt.refuse(FailureKind::Invalid)),
            (UserMethod::Hash(hash), Credentials::Password { password, .. }) => {
                self.verify_hash(hash, password, attempt).await?;
            }
            (UserMethod::Hash(_) | UserMethod::Certificate(_), _) => {
                return Err(attempt.refuse(FailureKind::Mechanism));
            }
        }
        // With other settings, the user's recipients could be refused permanently.
        if let Some(stored) = &login.stored
            && !has_source(config, &stored.value)
        {
            let User { name, source, .. } = &stored.value;
            warn!("user {name} cannot log in: the configuration has no <source {source}>");
            return Err(FailureKind::Unavailable);
        }
        Ok(login)
    }

    /// The user of this name. The configuration takes precedence over the directory.
    fn find(&self, config: &Config, name: &str) -> Result<Login, FailureKind> {
        if let Some(user) = config.users.get(name) {
            if self.is_revoked(config, name) {
                return Err(FailureKind::Revoked);
            }
            return Ok(Login { user: user.clone(), stored: None });
        }
        let stored = self.directory.get::<User>(name).ok_or(FailureKind::UnknownUser)?;
        if stored.value.revoked {
            return Err(FailureKind::Revoked);
        }
        let hash = std::str::from_utf8(&stored.secret).ok().and_then(|text| text.parse().ok());
        let method = UserMethod::Hash(hash.ok_or(FailureKind::Invalid)?);
        let source = Some(stored.value.source.clone()).filter(|source| !source.is_empty());
        Ok(Login { user: SmtpUser { name: name.to_owned(), method, source }, stored: Some(stored) })
    }

    async fn verify_hash(
        &self,
        hash: &PasswordHash,
        password: &str,
        attempt: &Attempt<'_>,
    ) -> Result<(), FailureKind> {
        if self.verifier.remembers(hash, password) {
            return Ok(());
        }
        let worker = self.verifier.worker(attempt.client).await.ok_or(FailureKind::Unavailable)?;
        // The client's other connections may have failed, or succeeded, during the wait.
        attempt.check_lockout()?;
        if self.verifier.remembers(hash, password) {
            return Ok(());
        }
        match worker.verify(hash, password).await {
            Some(true) => Ok(()),
            Some(false) => Err(attempt.refuse(FailureKind::Invalid)),
            None => Err(FailureKind::Unavailable),
        }
    }

    /// Whether `name` is a user of the configuration that an operator has revoked.
    pub(crate) fn is_revoked(&self, config: &Config, name: &str) -> bool {
        config.users.contains_key(name) && self.directory.is_revoked_in_configuration(name)
    }

    /// The user of the configuration `new`, if a login under `old` still holds. That needs the same
    /// credentials, because a password is typically changed after it has leaked.
    pub(crate) fn renew_configured<'a>(
        &self,
        (old, new): (&Config, &'a Config),
        name: &str,
    ) -> Option<&'a SmtpUser> {
        let user = new.users.get(name).filter(|_| !self.is_revoked(new, name))?;
        (old.users.get(name)?.method == user.method).then_some(user)
    }

    /// Whether the directory still holds exactly this version of the user.
    pub(crate) fn is_unchanged(&self, user: &StoredUser) -> bool {
        self.directory.get::<User>(&user.value.name).is_some_and(|now| Arc::ptr_eq(&now, user))
    }

    /// The current version of a user that has logged in, or `None` if that login has ended because
    /// the user was revoked, deleted, replaced or given another password.
    pub(crate) fn renew(&self, config: &Config, old: &StoredUser) -> Option<Login> {
        let login = self.find(config, &old.value.name).ok()?;
        let new = login.stored.as_ref()?;
        let is_same = new.secret == old.secret && new.value.tenant == old.value.tenant;
        (is_same && has_source(config, &new.value)).then_some(login)
    }
}

fn has_source(config: &Config, user: &User) -> bool {
    user.source.is_empty() || config.has_named_source(&user.source)
}

#[cfg(test)]
mod tests;
