//! The proxies that authenticate the users of `http-mgmt-port`, and the roles of their groups.
//! No I/O.

use convoy_base::id::Role;

use super::inbound::TrustedProxies;

/// The maximum length of a user's name, in bytes.
const MAX_USER_BYTES: usize = 256;

/// `http-auth-…`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthProxy {
    /// `http-auth-proxy`.
    pub trusted: TrustedProxies,
    pub(crate) user_header: String,
    pub(crate) groups_header: String,
    pub(crate) groups_separator: String,
    pub(crate) groups: Vec<(String, Role)>,
}

impl AuthProxy {
    /// The user that the headers of a trusted proxy name, with the highest role of its groups.
    /// `values` returns the lines of a header.
    ///
    /// # Errors
    ///
    /// Fails if a header is malformed or has several lines, of which the client may have sent one.
    pub fn user<'a>(
        &self,
        values: impl Fn(&str) -> Vec<&'a [u8]>,
    ) -> Result<Option<(&'a str, Option<Role>)>, String> {
        let only = |name: &str| match values(name)[..] {
            [] => Ok(""),
            [line] => str::from_utf8(line).map_err(|_| format!("{name} must be UTF-8")),
            _ => Err(format!("the proxy must replace {name}, and send it only once")),
        };
        let user = only(&self.user_header)?.trim();
        if user.is_empty() {
            return Ok(None);
        }
        if user.len() > MAX_USER_BYTES || user.contains(char::is_control) {
            let name = &self.user_header;
            return Err(format!("{name} must be printable, and at most {MAX_USER_BYTES} bytes"));
        }
        let named = only(&self.groups_header)?;
        let is_member =
            |group: &str| named.split(&self.groups_separator).any(|name| name.trim() == group);
        let held = self.groups.iter().filter(|(group, _)| is_member(group));
        Ok(Some((user, held.map(|(_, role)| *role).max())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    const LINES: &str = "http-auth-proxy 192.0.2.1\nhttp-auth-group staff monitor\n\
                         http-auth-group \"mail admins\" admin\n";

    fn role(users: &[&str], groups: &[&str]) -> Result<Option<Option<Role>>, String> {
        let access = Config::from_text(LINES).unwrap().server.web.access;
        let found = access.auth_proxy().user(|name| {
            let lines = if name == "X-Forwarded-User" { users } else { groups };
            lines.iter().map(|line| line.as_bytes()).collect()
        });
        found.map(|user| user.map(|(_, role)| role))
    }

    #[test]
    fn a_user_has_the_highest_role_of_its_groups() {
        assert_eq!(role(&["ann"], &["staff, mail admins"]), Ok(Some(Some(Role::Admin))));
        assert_eq!(role(&["ann"], &["x,staff"]), Ok(Some(Some(Role::Monitor))));
        assert_eq!(role(&["ann"], &["Staff,mail,"]), Ok(Some(None)));
        assert_eq!(role(&[], &["staff"]), Ok(None));
    }

    #[test]
    fn ambiguous_or_oversized_headers_are_refused() {
        assert!(role(&["ann", "bob"], &["staff"]).is_err());
        assert!(role(&["ann"], &["mail admins", "staff"]).is_err());
        assert!(role(&["a".repeat(MAX_USER_BYTES + 1).as_str()], &["staff"]).is_err());
    }

    #[test]
    fn unsafe_or_useless_settings_are_errors() {
        for line in [
            "http-auth-proxy 0/0",
            "http-auth-group a,b admin",
            "http-auth-user-header X:Y",
            "http-session-idle-time 8d",
        ] {
            assert!(Config::from_text(line).is_err(), "{line}");
        }
    }
}
