//! Where the mail of a domain is: large providers have one queue for many domains, and what is done to
//! the queues of a single one does not reach it.

use std::io::{self, IsTerminal as _, Write as _};

use convoy_proto::admin::SettingsRequest;

use crate::client::Client;
use crate::commands::split_queue;

/// How the names of queues end that many domains have together.
pub(crate) const ROLLUP: &str = ".rollup";

/// The queues that have the mail of the domain in a pattern; none if those of the pattern have it.
pub(crate) async fn of(client: &mut Client, pattern: &str) -> Option<String> {
    let (domain, vmta) = split_queue(pattern);
    if domain.is_empty() || domain.contains('*') {
        return None;
    }
    let vmta = if vmta.contains('*') { String::new() } else { vmta };
    // A virtual MTA that is not configured has no mail elsewhere, and an old node does not tell.
    let settings = client.settings(SettingsRequest { domain, vmta }).await.ok()?;
    elsewhere(pattern, &settings.into_inner().name)
}

/// The pattern for the domain of `queue`, if that is another one.
fn elsewhere(pattern: &str, queue: &str) -> Option<String> {
    let (home, _) = queue.split_once('/')?;
    let (domain, vmta) = pattern.split_once('/').unzip();
    let is_own = domain.unwrap_or(pattern).eq_ignore_ascii_case(home);
    (!is_own).then(|| vmta.map_or_else(|| home.to_owned(), |vmta| format!("{home}/{vmta}")))
}

/// Says on a terminal which command reaches the mail of a domain, where the one that was given does not.
pub(crate) async fn point_to(client: &mut Client, pattern: &str, command: &str) {
    if !io::stderr().is_terminal() {
        return;
    }
    if let Some(home) = of(client, pattern).await {
        // What was asked for is done, whether or not this can be told.
        let _closed = writeln!(io::stderr(), "{}", hint(pattern, &home, command));
    }
}

fn hint(pattern: &str, home: &str, command: &str) -> String {
    let (domain, _) = split_queue(pattern);
    format!(
        "This does not reach the mail for {domain}. It is in {home}, with that for other domains: \
         mtactl {command} '{home}'"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_keeps_its_virtual_mtas_in_the_queue_of_others() {
        for (pattern, queue, expected) in [
            ("gmail.com/*", "google.rollup/{default}", Some("google.rollup/*")),
            ("gmail.com/news", "google.rollup/news", Some("google.rollup/news")),
            ("gmail.com", "google.rollup/{default}", Some("google.rollup")),
            ("Gmail.com/*", "gmail.com/{default}", None),
            ("gmail.com", "", None),
        ] {
            assert_eq!(elsewhere(pattern, queue).as_deref(), expected, "{pattern}");
        }
        let said = hint("gmail.com/*", "google.rollup/*", "pause queue");
        assert!(said.contains("mail for gmail.com. It is in google.rollup/*,"), "{said}");
        assert!(said.ends_with(": mtactl pause queue 'google.rollup/*'"), "{said}");
    }
}
