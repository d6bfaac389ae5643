//! Checks the header fields for one-click unsubscribe (RFC 8058).

use convoy_mailauth::auth_results::Verdict;
use convoy_message::headers::Headers;

use super::findings::{Check, Finding};
use super::outbound::Outbound;
use super::signatures::{Verified, how_to_sign};

const LINK_FIELD: &str = "list-unsubscribe";
const POST_FIELD: &str = "list-unsubscribe-post";
const POST_VALUE: &str = "List-Unsubscribe=One-Click";

pub(super) fn check(outbound: &Outbound<'_>, signatures: &[Verified]) -> Finding {
    let Outbound { headers, settings, route, preview, .. } = outbound;
    if route.message.envelope.transactional {
        return Check::Unsubscribe.pass("transactional mail needs no unsubscribe link");
    }
    let is_ours = |name: &&String| [LINK_FIELD, POST_FIELD].contains(&name.to_lowercase().as_str());
    if let Some(name) = settings.remove_headers.iter().find(is_ours) {
        let fix = format!("take {name} out of `remove-header` in <domain>");
        return Check::Unsubscribe.fail(format!("the queue removes {name}"), fix);
    }
    if let Some((detail, fix)) = field_problem(headers, preview.sender.address().is_none()) {
        return Check::Unsubscribe.fail(detail, fix);
    }
    // Receivers ignore the fields unless a valid signature covers both (RFC 8058 4).
    let covers =
        |one: &&Verified| one.signature.covers(LINK_FIELD) && one.signature.covers(POST_FIELD);
    let has = |verdict| signatures.iter().filter(covers).any(|one| one.result.verdict == verdict);
    if has(Verdict::Pass) {
        Check::Unsubscribe.pass("the message has a one-click link that a valid signature covers")
    } else if has(Verdict::TempError) {
        let detail = "the signature that covers the one-click link could not be verified";
        Check::Unsubscribe.unknown(detail, "resolve the finding on DKIM")
    } else {
        Check::Unsubscribe.fail(
            "no valid DKIM signature covers List-Unsubscribe and List-Unsubscribe-Post",
            coverage_fix(preview.signatures > 0, &how_to_sign(outbound)),
        )
    }
}

fn coverage_fix(is_signed_by_node: bool, how_to_sign: &str) -> String {
    let step = if is_signed_by_node { "resolve the dkim finding" } else { how_to_sign };
    format!("{step}; the node's signature always covers both fields")
}

/// What is wrong with the two fields (RFC 8058 3.1), and the fix.
fn field_problem(
    headers: &Headers<'_>,
    has_null_sender: bool,
) -> Option<(&'static str, &'static str)> {
    let value = |name| headers.get(name).unwrap_or_default();
    Some(match (headers.count(LINK_FIELD), headers.count(POST_FIELD)) {
        (0, 0) if has_null_sender => (
            "the message has no List-Unsubscribe field, and the node adds none for the null sender",
            "use another envelope sender (--sender), or write List-Unsubscribe and \
             List-Unsubscribe-Post; transactional mail (--transactional) needs neither",
        ),
        (0, 0) => (
            "the message has no List-Unsubscribe field",
            "set `one-click-unsubscribe yes` and `unsubscribe-url`, or write List-Unsubscribe and \
             List-Unsubscribe-Post; transactional mail (--transactional) needs neither",
        ),
        (2.., _) | (_, 2..) => (
            "the message has several List-Unsubscribe or List-Unsubscribe-Post fields",
            "write each field once",
        ),
        _ if !has_https_link(&value(LINK_FIELD)) => (
            "List-Unsubscribe has no https link in angle brackets",
            "write `List-Unsubscribe: <https://HOST/PATH>`, without encoded words",
        ),
        _ if value(POST_FIELD) != POST_VALUE => (
            "List-Unsubscribe-Post is missing or has another value",
            "write `List-Unsubscribe-Post: List-Unsubscribe=One-Click`",
        ),
        _ => return None,
    })
}

/// White space within the brackets is ignored (RFC 2369 2).
fn has_https_link(value: &str) -> bool {
    let value = value.split_whitespace().collect::<String>().to_ascii_lowercase();
    let is_link = |rest: &str| rest.contains('>') && !rest.starts_with(['>', '/']);
    value.split('<').skip(1).filter_map(|uri| uri.strip_prefix("https://")).any(is_link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_fields_are_needed_once_with_an_https_link() {
        let post = "List-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n";
        for (link, rest, expected) in [
            ("<mailto:u@a.example>,\r\n <HTTPS://a.example/\r\n u>", post, ""),
            ("<mailto:u@a.example>, <http://a.example/u>", post, "no https link"),
            ("https://a.example/u", post, "no https link"),
            ("<https://>", post, "no https link"),
            ("=?us-ascii?Q?=3Chttps://a.example/u=3E?=", post, "no https link"),
            ("<https://a.example/u>", "", "is missing"),
            ("<https://a.example/u>", "List-Unsubscribe-Post: One-Click\r\n", "another value"),
            ("<https://a.example/u>", post.repeat(2).as_str(), "several"),
        ] {
            let header = format!("List-Unsubscribe: {link}\r\n{rest}");
            let problem =
                field_problem(&Headers::parse(header.as_bytes()), false).unwrap_or_default().0;
            assert!(
                problem.contains(expected) && problem.is_empty() == expected.is_empty(),
                "{header}"
            );
        }
    }

    #[test]
    fn a_fix_names_no_directive_that_would_not_help() {
        let headers = Headers::parse(b"From: a@a.example\r\n");
        for has_null_sender in [false, true] {
            let (_, fix) = field_problem(&headers, has_null_sender).unwrap();
            assert_eq!(fix.contains("one-click-unsubscribe"), !has_null_sender, "{fix}");
        }
        assert!(coverage_fix(true, "create a key").starts_with("resolve the dkim finding;"));
        assert!(coverage_fix(false, "create a key").starts_with("create a key;"));
    }
}
