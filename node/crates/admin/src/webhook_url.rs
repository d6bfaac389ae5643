//! Parses the URL of a webhook, and masks it for the action log. Performs no I/O.

use convoy_config::syntax::url::WebUrl;

const MAX_URL_BYTES: usize = 2000;

/// Parses the URL of a webhook.
pub(crate) fn url(text: &str) -> Result<WebUrl, String> {
    if text.len() > MAX_URL_BYTES {
        return Err(format!("the URL has more than {MAX_URL_BYTES} bytes"));
    }
    let rest = text.split_once("://").unwrap_or_default().1;
    if rest.split(['/', '?']).next().is_some_and(|authority| authority.contains('@')) {
        return Err("the URL cannot contain credentials: set basic authentication".to_owned());
    }
    let url: WebUrl = text.parse()?;
    match url.path.parse::<hyper::Uri>() {
        Ok(_) => Ok(url),
        Err(_) => Err("the URL has a character that must be percent-encoded".to_owned()),
    }
}

/// A URL without its path and query, since any part of them may be a secret.
pub(crate) fn masked_url(text: &str) -> String {
    let Ok(url) = url(text) else { return "***".to_owned() };
    let path = if url.path == "/" { "/" } else { "/********" }.to_owned();
    WebUrl { path, ..url }.to_string()
}
