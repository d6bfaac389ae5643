//! Finds the queue that holds the mail of a domain, if the domain shares it with others.

use convoy_proto::admin::SettingsRequest;
use convoy_proto::idn;

use crate::client::Client;
use crate::commands::split_queue;

/// Name suffix of rollup queues, which many domains share.
pub(crate) const ROLLUP: &str = ".rollup";

/// Returns the pattern of the shared queues that hold the mail for the domain in `pattern`, or
/// `None` if the domain has its own queues.
pub(crate) async fn of(client: &mut Client, pattern: &str) -> Option<String> {
    let (domain, vmta) = split_queue(pattern);
    if domain.is_empty() || domain.contains('*') {
        return None;
    }
    let vmta = if vmta.contains('*') { String::new() } else { vmta };
    // Errors are ignored: an unconfigured virtual MTA has no shared queue, and an older node does
    // not report one.
    let settings = client.settings(SettingsRequest { domain, vmta }).await.ok()?;
    shared_pattern(pattern, &settings.into_inner().name)
}

/// Rewrites `pattern` to use the domain of `queue`. Returns `None` if the domains are the same.
fn shared_pattern(pattern: &str, queue: &str) -> Option<String> {
    let (home, _) = queue.split_once('/')?;
    let (domain, vmta) = pattern.split_once('/').unzip();
    let is_own = idn::to_ascii(domain.unwrap_or(pattern)).eq_ignore_ascii_case(home);
    (!is_own).then(|| vmta.map_or_else(|| home.to_owned(), |vmta| format!("{home}/{vmta}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_queue_pattern_keeps_the_virtual_mta() {
        for (pattern, queue, expected) in [
            ("gmail.com/*", "google.rollup/{default}", Some("google.rollup/*")),
            ("gmail.com/news", "google.rollup/news", Some("google.rollup/news")),
            ("gmail.com", "google.rollup/{default}", Some("google.rollup")),
            ("Gmail.com/*", "gmail.com/{default}", None),
            ("gmail.com", "", None),
        ] {
            assert_eq!(shared_pattern(pattern, queue).as_deref(), expected, "{pattern}");
        }
    }
}
