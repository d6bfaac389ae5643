//! Builds the targets of `notify`.

use std::time::Duration;

use convoy_message::address::Address;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};

use super::{Diagnostic, Diagnostics, Setting, Settings};
use crate::model::notify::{Authorization, Channel, Target};
use crate::syntax::url::WebUrl;
use crate::syntax::value::Value;

const MAX_TARGETS: usize = 8;
const DEFAULT_DELAY: Duration = Duration::from_secs(120);
const MAX_DELAY: Duration = Duration::from_secs(86_400);
const ALERTS_ROUTE: &str = "/api/v2/alerts";

pub(super) fn targets(global: &Settings, diagnostics: &mut Diagnostics) -> Vec<Target> {
    let mut targets = Vec::new();
    for setting in global.all("notify") {
        let next = diagnostics.keep(target(setting, &targets));
        targets.extend(next);
    }
    targets
}

fn target(setting: &Setting, earlier: &[Target]) -> Result<Target, Diagnostic> {
    let wrong = |text: String| Diagnostic::error(setting.at(1), text);
    let [kind, address] = [0, 1].map(|index| setting.text(index).unwrap_or_default());
    let login = split_login(address).filter(|_| kind == "alertmanager");
    let address = login.as_ref().map_or(address, |(_, url)| url.as_str());
    let (host, channel) = channel(kind, address).map_err(wrong)?;
    let authorization = login.map(|(login, _)| basic(login)).transpose().map_err(wrong)?;
    if earlier.iter().any(|other| other.channel == channel) {
        return Err(wrong("this target is given twice".to_owned()));
    }
    if earlier.len() >= MAX_TARGETS {
        return Err(wrong(format!("there can be at most {MAX_TARGETS} targets")));
    }
    let delay = if let Some(Value::Time(time)) = setting.value(2) { *time } else { DEFAULT_DELAY };
    if delay > MAX_DELAY {
        return Err(Diagnostic::error(setting.at(2), "the time is at most 1d"));
    }
    let name = format!("{} ({kind}, {host})", earlier.len() + 1);
    Ok(Target { name, channel, delay, authorization })
}

/// The user information of a URL (RFC 3986 3.2.1), and the URL without it.
fn split_login(url: &str) -> Option<(&str, String)> {
    let (scheme, rest) = url.split_once("://")?;
    let at = rest.split(['/', '?']).next()?.rfind('@')?;
    Some((&rest[..at], format!("{scheme}://{}", &rest[at + 1..])))
}

/// Basic authentication (RFC 7617) with a percent-encoded `USER:PASSWORD`.
fn basic(login: &str) -> Result<Authorization, String> {
    if !login.contains(':') {
        return Err("USER:PASSWORD is expected before the @".to_owned());
    }
    let mut parts = login.split('%').map(str::as_bytes);
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let byte = part.get(..2).and_then(|digits| HEXLOWER_PERMISSIVE.decode(digits).ok());
        bytes.extend(byte.ok_or("write a % in the user name or password as %25")?);
        bytes.extend(&part[2..]);
    }
    Ok(Authorization(format!("Basic {}", BASE64.encode(&bytes))))
}

/// The host or domain of an address, and its channel.
fn channel(kind: &str, address: &str) -> Result<(String, Channel), String> {
    if kind == "mail" {
        let parsed = Address::parse(address).ok().filter(|it| !it.domain().is_empty());
        let parsed = parsed.ok_or("one mail address is expected, such as ops@example.com")?;
        return Ok((parsed.domain_key(), Channel::Mail(address.to_owned())));
    }
    let expected = |_| match kind {
        "alertmanager" => "an http or https URL is expected; percent-encode a password in it",
        _ => "an http or https URL without a user name and password is expected",
    };
    let mut url = address.parse::<WebUrl>().map_err(expected)?;
    if kind != "alertmanager" {
        return Ok((url.authority(), Channel::Chat(url)));
    }
    let (path, query) = url.path.split_at(url.path.find('?').unwrap_or(url.path.len()));
    let prefix = path.trim_end_matches('/').trim_end_matches(ALERTS_ROUTE);
    url.path = format!("{prefix}{ALERTS_ROUTE}{query}");
    Ok((url.authority(), Channel::Alertmanager(url)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn the_route_of_alertmanager_is_completed() {
        for (given, path) in [
            ("", "/api/v2/alerts"),
            ("/api/v2/alerts/", "/api/v2/alerts"),
            ("/am/?key=1", "/am/api/v2/alerts?key=1"),
        ] {
            let line = format!("notify alertmanager http://a.example:9093{given} 5m\n");
            let target = Config::from_text(&line).unwrap().notify.remove(0);
            assert_eq!(target.name, "1 (alertmanager, a.example:9093)");
            assert_eq!(target.delay.as_secs(), 300);
            assert!(matches!(target.channel, Channel::Alertmanager(url) if url.path == path));
        }
    }

    #[test]
    fn the_login_of_alertmanager_becomes_a_header_and_is_not_shown() {
        for (login, sent) in [("ann:s3cret", "ann:s3cret"), ("a%40b:s3cret%2f@:", "a@b:s3cret/@:")]
        {
            let line = format!("notify alertmanager https://{login}@a.example/am?to=a@b\n");
            let target = Config::from_text(&line).unwrap().notify.remove(0);
            let header = format!("Basic {}", BASE64.encode(sent.as_bytes()));
            let shown = format!("{target:?}");
            assert!(!shown.contains("s3cret") && !shown.contains(&header), "{shown}");
            assert_eq!(target.name, "1 (alertmanager, a.example)");
            assert_eq!(target.authorization, Some(Authorization(header)));
        }
    }

    #[test]
    fn unusable_targets_are_errors_that_show_no_secret() {
        let many: Vec<_> = (0..9).map(|n| format!("mail a{n}@a.example")).collect();
        for (line, expected) in [
            ("mail ops", "one mail address"),
            ("mail a@a.example 2d", "at most 1d"),
            ("mail a@a.example\nnotify mail a@a.example 1m", "twice"),
            ("slack a.example/?s3cret", "https URL"),
            ("slack https://ann:s3cret@a.example/", "https URL"),
            ("alertmanager https://s3cret@a.example/", "USER:PASSWORD"),
            ("alertmanager https://ann:s3cret%z@a.example/", "%25"),
            ("alertmanager https://ann:s3cret/x@a.example/", "percent-encode"),
            (many.join("\nnotify ").as_str(), "at most 8"),
        ] {
            let errors = Config::from_text(&format!("notify {line}\n")).map(drop).unwrap_err();
            let error: String = errors.iter().map(ToString::to_string).collect();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }
}
