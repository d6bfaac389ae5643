//! Identifies a visitor by proxy, by session or by address, and derives the CSRF tokens.
//!
//! A browser adds its cookie and its address to requests that other web sites cause, so every form
//! carries a token that those sites cannot read. With DNS rebinding, a site could read the pages
//! that an address may see. A request that is open to this gets no role from its address.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use convoy_admin::access::role_of_key;
use convoy_admin::client::key_author;
use convoy_admin::web::{ConsoleConnection, ProxyUser};
use convoy_base::clock::Timestamp;
use convoy_base::id::Role;
use convoy_state::meta::directory::Directory;
use data_encoding::HEXLOWER;
use hyper::HeaderMap;
use hyper::header::COOKIE;

use crate::links::Login;
use crate::sessions::{Idle, Sessions};

/// The secret that the forms of one session, or of one address, carry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CsrfToken(pub(crate) String);

impl CsrfToken {
    pub(crate) fn matches(&self, posted: &str) -> bool {
        verify_slices_are_equal(self.0.as_bytes(), posted.as_bytes()).is_ok()
    }
}

/// A client that may use the console.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    /// The author of the visitor's actions, as the REST API and the web monitor write it.
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The id of the session, if the visitor has logged in with a key.
    pub(crate) session: Option<String>,
    /// The name of that key.
    pub(crate) key: Option<String>,
    /// Whether a proxy has authenticated the visitor.
    pub(crate) is_of_proxy: bool,
    pub(crate) csrf_token: CsrfToken,
}

/// The API keys, the sessions, and the key from which CSRF tokens are derived.
pub(crate) struct Access {
    pub(crate) directory: Directory,
    pub(crate) sessions: Sessions,
    csrf_key: hmac::Key,
}

impl Access {
    pub(crate) fn new(directory: Directory) -> Self {
        let csrf_key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        Self { directory, sessions: Sessions::default(), csrf_key }
    }

    /// The visitor of a request. A session takes precedence over the address, even if it has ended.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        connection: &ConsoleConnection,
        idle: Idle,
    ) -> Result<Visitor, Login> {
        let id = session_id(headers, connection).filter(|_| connection.client.may_send_tokens());
        match id.filter(|id| !id.is_empty()) {
            Some(id) => self.by_session(id, idle).ok_or(Login::SessionEnded),
            None => self.by_address(connection).ok_or(Login::Wanted),
        }
    }

    /// The visitor that a proxy has authenticated.
    pub(crate) fn by_proxy(&self, user: &ProxyUser) -> Visitor {
        let (name, csrf_token) = (user.author.clone(), self.token_for(&user.author));
        Visitor { name, role: user.role, session: None, key: None, is_of_proxy: true, csrf_token }
    }

    fn by_session(&self, id: &str, idle: Idle) -> Option<Visitor> {
        let now = Timestamp::now();
        let token = self.sessions.resume(id, now, idle)?;
        let Some(key) = self.directory.authenticate(token.as_bytes(), now) else {
            self.sessions.close(id);
            return None;
        };
        Some(Visitor {
            name: key_author(&key.value.name),
            role: role_of_key(&key.value)?,
            session: Some(id.to_owned()),
            key: Some(key.value.name.clone()),
            is_of_proxy: false,
            csrf_token: self.token_for(&format!("session {id}")),
        })
    }

    pub(crate) fn by_address(&self, connection: &ConsoleConnection) -> Option<Visitor> {
        let role = connection.client.role.filter(|_| connection.is_rebinding_safe)?;
        let address = connection.client.address;
        let holder = format!("address {address}");
        let name = format!("web client {address}");
        Some(Visitor {
            name,
            role,
            session: None,
            key: None,
            is_of_proxy: false,
            csrf_token: self.token_for(&holder),
        })
    }

    /// The token of the login form. It is valid for no other form.
    pub(crate) fn login_token(&self, connection: &ConsoleConnection) -> CsrfToken {
        self.token_for(&format!("login {}", connection.client.address))
    }

    fn token_for(&self, holder: &str) -> CsrfToken {
        CsrfToken(HEXLOWER.encode(hmac::sign(&self.csrf_key, holder.as_bytes()).as_ref()))
    }
}

/// Whether the browser reports that a page of another origin has caused the request.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site")
}

/// The name of this node's session cookie. Browsers share cookies among the ports of a host, and an
/// operator may reach several nodes through tunnels on `localhost`.
pub(crate) fn session_cookie(connection: &ConsoleConnection) -> String {
    let node = connection.host_name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    format!("convoy_session_{node}")
}

fn session_id<'a>(headers: &'a HeaderMap, connection: &ConsoleConnection) -> Option<&'a str> {
    let name = session_cookie(connection);
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut cookies = lines.flat_map(|line| line.split(';'));
    cookies.find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
}

#[cfg(test)]
pub(crate) mod tests;
