//! Builds the settings for learning and one-click unsubscribe.

use convoy_message::learning::LearningOptions;

use super::{Diagnostic, Diagnostics, Scope, Settings, view};
use crate::model::learning::{Learning, UNSUBSCRIBE_PATH};
use crate::syntax::url::WebUrl;

/// Maximum length of `unsubscribe-url`. With the longest token, a link still fits on a header line.
const MAX_URL_BYTES: usize = 200;

pub(super) fn learning(global: &Settings, diagnostics: &mut Diagnostics) -> Learning {
    let own = view(Scope::Global, global);
    let defaults = LearningOptions {
        hard_bounces: own.flag("suppress-hard-bounces"),
        complaints: own.flag("suppress-complaints"),
        one_click: own.flag("one-click-unsubscribe"),
    };
    let of_tenants = LearningOptions {
        hard_bounces: own.written_flag("suppress-hard-bounces").unwrap_or(true),
        complaints: own.written_flag("suppress-complaints").unwrap_or(true),
        ..defaults
    };
    let url = own.last("unsubscribe-url");
    if let Some(setting) = own.last("one-click-unsubscribe")
        && defaults.one_click
        && url.is_none()
    {
        let error = Diagnostic::error(&setting.keyword, "unsubscribe links need a base URL");
        diagnostics.push(error.with_help("add unsubscribe-url https://HOST"));
    }
    let link_prefix = url.and_then(|setting| {
        let prefix = link_prefix(setting.text(0)?);
        diagnostics.keep(prefix.map_err(|why| Diagnostic::error(&setting.keyword, why)))
    });
    Learning { defaults, of_tenants, link_prefix }
}

fn link_prefix(text: &str) -> Result<String, String> {
    let url: WebUrl = text.parse()?;
    if !url.encrypted {
        return Err("one-click unsubscribe requires an https URL (RFC 8058)".to_owned());
    }
    if url.path.contains(['?', '<', '>', '"', ',']) {
        return Err("this URL cannot have a query, angle brackets, quotes or commas".to_owned());
    }
    let base = format!("https://{}{}", url.authority(), url.path.trim_end_matches('/'));
    if base.len() > MAX_URL_BYTES {
        return Err(format!("this URL may have at most {MAX_URL_BYTES} characters"));
    }
    Ok(base + UNSUBSCRIBE_PATH)
}
