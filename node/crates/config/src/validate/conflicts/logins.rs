//! Conflicts between users, `require-auth`, and what listeners and sources let clients do.

use std::collections::BTreeSet;

use super::clients::Client;
use super::encryption::how_to_offer_tls;
use super::{Verdicts, is_on, report, sections, warning};
use crate::checker::Checked;
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::lookup::AUTH_SOURCE;
use crate::schema::directive::Scope;
use crate::settings::{Config, SmtpUser, UserMethod};

const RELAYING: &str = "always-allow-relaying";

/// What a user logs in with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Credential {
    /// A password that is stored in plaintext, and thus also works with CRAM-MD5.
    Password,
    Hash,
    Certificate,
}

impl Credential {
    const fn of(user: &SmtpUser) -> Self {
        match user.method {
            UserMethod::Password(_) => Self::Password,
            UserMethod::Hash(_) => Self::Hash,
            UserMethod::Certificate(_) => Self::Certificate,
        }
    }
}

/// Why a client cannot log in. A later variant is closer to a successful login.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoService,
    NoAuth,
    TlsRequired,
    TlsForCertificate,
    TlsForHash,
}

impl Obstacle {
    const fn reason(self) -> &'static str {
        match self {
            Self::NoService => "smtp-service is no for every client",
            Self::NoAuth => "allow-auth is no",
            Self::TlsRequired => "require-starttls-before-auth needs TLS, which is not offered",
            Self::TlsForCertificate => "a client certificate needs TLS, which is not offered",
            Self::TlsForHash => "a hashed password needs TLS, which is not offered",
        }
    }

    fn help(self, config: &Config) -> &'static str {
        match self {
            Self::NoService => "set smtp-service yes in the <source> of the client's network",
            Self::NoAuth => "set allow-auth yes in the <source> of the network or of the listener",
            Self::TlsRequired | Self::TlsForCertificate | Self::TlsForHash => {
                how_to_offer_tls(config)
            }
        }
    }
}

/// What a client may do before it logs in. Any number of clients has only a few such values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    is_local: bool,
    can_encrypt: bool,
    allows_auth: bool,
    requires_auth: bool,
    requires_tls: bool,
    allows_plain: bool,
    may_relay: bool,
}

impl Access {
    fn of(client: &Client<'_>) -> Self {
        let source = &client.source;
        Self {
            is_local: client.is_local,
            can_encrypt: client.can_encrypt(),
            allows_auth: source.flag("allow-auth"),
            requires_auth: source.flag("require-auth"),
            requires_tls: source.flag("require-starttls-before-auth"),
            allows_plain: source.flag("allow-unencrypted-plain-auth"),
            may_relay: source.flag(RELAYING),
        }
    }

    /// What prevents a login with this credential, as the SMTP server decides it.
    const fn obstacle(self, credential: Credential) -> Option<Obstacle> {
        match credential {
            // A client certificate logs the user in without the AUTH command.
            Credential::Certificate if self.can_encrypt => None,
            Credential::Certificate => Some(Obstacle::TlsForCertificate),
            _ if !self.allows_auth => Some(Obstacle::NoAuth),
            _ if self.can_encrypt => None,
            _ if self.requires_tls => Some(Obstacle::TlsRequired),
            Credential::Hash if !self.allows_plain => Some(Obstacle::TlsForHash),
            Credential::Hash | Credential::Password => None,
        }
    }
}

pub(super) fn check(
    root: &Checked,
    config: &Config,
    clients: &[Client<'_>],
    diagnostics: &mut Diagnostics,
) {
    let accesses: BTreeSet<Access> = clients.iter().map(Access::of).collect();
    let (mut locked_out, mut denied) = (Vec::new(), Vec::new());
    let mut seen = BTreeSet::new();
    for section in sections(root, Scope::SmtpUser).filter(|section| seen.insert(&section.name)) {
        let Some(user) = config.users.get(&section.name) else { continue };
        let login = (&*user.name, user.source.as_deref(), Credential::of(user));
        match problem(config, login, &accesses) {
            Some((true, message, help)) => {
                locked_out.push(warning(&section.argument, message, help))
            }
            Some((_, message, help)) => denied.push(warning(&section.argument, message, help)),
            None => {}
        }
    }
    report(locked_out, diagnostics);
    report(denied, diagnostics);
    report(impossible_requirements(config, clients), diagnostics);
}

impl Config {
    /// Why a stored user with this `source` cannot send, and what to change. This can take a while.
    #[must_use]
    pub fn user_warning(&self, name: &str, source: Option<&str>) -> Option<String> {
        let clients = super::clients::all(self).filter(|_| !self.is_part)?;
        let accesses = clients.iter().map(Access::of).collect();
        let (_, message, help) = problem(self, (name, source, Credential::Hash), &accesses)?;
        Some(format!("{message}; {help}"))
    }
}

/// Why a user cannot send: whether its login fails, the message and the help.
fn problem(
    config: &Config,
    (name, source, credential): (&str, Option<&str>, Credential),
    accesses: &BTreeSet<Access>,
) -> Option<(bool, String, String)> {
    let logins = accesses.iter().filter(|access| access.obstacle(credential).is_none());
    let logins: Vec<Access> = logins.copied().collect();
    if logins.is_empty() {
        let obstacles = accesses.iter().filter_map(|access| access.obstacle(credential));
        let obstacle = obstacles.max().unwrap_or(Obstacle::NoService);
        let message = format!("user `{name}` cannot log in: {}", obstacle.reason());
        return Some((true, message, obstacle.help(config).to_owned()));
    }
    let source = source.unwrap_or(AUTH_SOURCE);
    let section = config.rules.sources.named.get(source);
    // The user's own source has the highest precedence, and a `no` in it is deliberate.
    if section.is_some_and(|own| !own.all(RELAYING).is_empty()) {
        return None;
    }
    // `relay-domain *` lets every client relay.
    if config.relay_allowed("any", "any.invalid") {
        return None;
    }
    let has_remote = logins.iter().any(|access| !access.is_local);
    let relaying = || logins.iter().filter(|access| access.may_relay);
    let extent = if relaying().next().is_none() {
        "may not relay"
    } else if has_remote && relaying().all(|access| access.is_local) {
        "may relay only from this host"
    } else if section.is_none()
        && relaying().all(|access| !access.requires_auth)
        && logins.iter().any(|access| !access.is_local && !access.may_relay)
    {
        "may relay only where no login is needed"
    } else {
        return None;
    };
    let message = format!("user `{name}` {extent}: a login is followed by `relaying denied`");
    let help = format!("set {RELAYING} yes in <source {source}>, or no if this is intended");
    Some((false, message, help))
}

/// Finds `require-auth` lines for clients that cannot log in as any user.
fn impossible_requirements(
    config: &Config,
    clients: &[Client<'_>],
) -> impl Iterator<Item = Diagnostic> {
    let configured: BTreeSet<_> = config.users.values().map(Credential::of).collect();
    // Replicated users have hashed passwords, and a plaintext one works wherever a hash does.
    let password = configured.get(&Credential::Password).copied().unwrap_or(Credential::Hash);
    let has_certificates = configured.contains(&Credential::Certificate);
    let obstacle = |client: &Client<'_>| {
        let access = Access::of(client);
        let has_way_in = !access.requires_auth || (has_certificates && access.can_encrypt);
        access.obstacle(password).filter(|_| !has_way_in)
    };
    let served = clients.iter().filter(|client| obstacle(client).is_none());
    let usable: BTreeSet<_> = served.map(|client| client.listener).collect();
    let mut verdicts = Verdicts::default();
    for client in clients {
        let Some(setting) = client.source.last("require-auth").filter(|s| is_on(s)) else {
            continue;
        };
        let Some(obstacle) = obstacle(client) else {
            verdicts.takes_effect(setting);
            continue;
        };
        let explain = || {
            let reason = match obstacle {
                Obstacle::TlsForHash => "PLAIN and LOGIN need TLS, which is not offered",
                other => other.reason(),
            };
            let message = format!("these clients must log in to send mail, but {reason}");
            warning(&setting.keyword, message, obstacle.help(config))
        };
        match usable.contains(&client.listener) {
            true => verdicts.is_defeated(setting, explain),
            false => verdicts.is_broadly_defeated(setting, explain),
        }
    }
    verdicts.into_warnings()
}
