//! The URLs of the console's pages. Performs no I/O.

use hyper::Uri;

pub(crate) const HOME: &str = "/console/";
pub(crate) const HEALTH: &str = "/console/health";

/// The parameter that names the result of an action, which the page shows once.
pub(crate) const RESULT: &str = "result";

/// One link of a switch.
pub(crate) struct Choice {
    pub(crate) label: String,
    pub(crate) url: String,
    pub(crate) is_current: bool,
}

impl Choice {
    pub(crate) fn new(label: &str, url: String, is_current: bool) -> Self {
        Self { label: label.to_owned(), url, is_current }
    }
}

/// The URL of a page with those parameters that are not empty.
pub(crate) fn page(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    format!("{HOME}{path}{}{query}", if query.is_empty() { "" } else { "?" })
}

/// The URL of a page with one parameter.
pub(crate) fn to(path: &str, name: &str, value: &str) -> String {
    page(path, &[(name, value)])
}

pub(crate) fn queue(name: &str) -> String {
    to("queue", "name", name)
}

/// The list of a provider's queues.
pub(crate) fn provider(name: &str) -> String {
    to("queues", "pattern", name)
}

pub(crate) fn message(id: &str) -> String {
    to("message", "id", id)
}

/// Why a client is sent to the login page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Wanted,
    SessionEnded,
}

pub(crate) fn login(next: &str, why: Login) -> String {
    let ended = if why == Login::SessionEnded { "yes" } else { "" };
    page("login", &[("next", if next == HOME { "" } else { next }), ("ended", ended)])
}

/// `url` if it belongs to the console, and otherwise the overview. A form or a link can therefore
/// not redirect to another site.
pub(crate) fn local(url: &str) -> &str {
    let is_local = url.starts_with(HOME) && url.bytes().all(|byte| byte.is_ascii_graphic());
    if is_local { url } else { HOME }
}

/// The URL of a request without the parameters [`RESULT`] and `refresh`.
pub(crate) fn canonical(uri: &Uri) -> String {
    let pairs: Vec<_> =
        form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
    let kept = pairs.iter().filter(|(name, _)| name != RESULT && name != "refresh");
    let kept: Vec<_> = kept.map(|(name, value)| (&**name, &**value)).collect();
    page(uri.path().strip_prefix(HOME).unwrap_or_default(), &kept)
}

pub(crate) fn with_result(url: &str, id: &str) -> String {
    format!("{url}{}{RESULT}={id}", if url.contains('?') { '&' } else { '?' })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_encoded() {
        assert_eq!(queue("a.test/{x}&\"#"), "/console/queue?name=a.test%2F%7Bx%7D%26%22%23");
        assert_eq!(queue(""), "/console/queue");
    }

    #[test]
    fn only_urls_of_the_console_are_redirected_to() {
        assert_eq!(local("/console/queue?name=a"), "/console/queue?name=a");
        for url in ["", "//other.test/console/", "https://other.test", "/console/\r\nA: b", "/ui"] {
            assert_eq!(local(url), HOME, "{url}");
        }
    }

    #[test]
    fn the_result_of_an_action_is_not_part_of_the_canonical_url() {
        for url in ["/console/pauses", "/console/queue?name=a%2Fb"] {
            assert_eq!(canonical(&with_result(url, "1f").parse().unwrap()), url);
        }
    }
}
