//! The patterns of the file `providers` of releases 0.1.0 and 0.2.0, of which installations have a
//! copy. Their users did not write them, and some react more widely than their replies warrant.

/// What to do about a harmful pattern.
pub(crate) const REPLACE_PROVIDERS_FILE: &str = "when all nodes run this release, delete the file \
     `providers`, which the built-in rules replace; see docs/how-to/upgrade.md";

/// Each pattern, and its harm if it has one.
const PATTERNS: [(&str, Option<&str>); 23] = [
    (r"^5\d\d .*unusual rate .*from your IP", None),
    (r"^550 .*messages from \S+ weren.t sent", None),
    (r"^550 .*banned sending IP", None),
    (r"^[45]\d\d .*\[TSS?\d+\] .*permanently deferred", None),
    (r"^553 .*\[BL\d+\]", None),
    (
        r"^5\d\d .*\bBL\d{6}\b",
        Some("disables the source address when a reply repeats a mailbox name such as bl120385"),
    ),
    (r"^554 .*IP address is block listed", None),
    (r"^554 IP=", None),
    (r"^5\d\d .*too many spams from your IP", None),
    (r"^5\d\d .*client host .*blocked (using|for spam)", None),
    (
        r"^421 4\.7\.(0|28) .*(unusual rate|low reputation)",
        Some("can back off the whole queue when Gmail limits only one sender's domain"),
    ),
    (
        r"^451 4\.7\.(500|65\d) ",
        Some("can back off the whole queue when Outlook limits only the messages per connection"),
    ),
    (r"^421 .*\[(IP)?TSS?\d+\]", None),
    (r"^421 .*your mail from \S+ was deferred", None),
    (
        r"^4\d\d .*\bRL\d{6}\b",
        Some("can back off the whole queue when a reply repeats a mailbox name such as rl120385"),
    ),
    (r"^4\d\d .*reject due to policy", None),
    (r"^421 .*maximum parallel connections", None),
    (r"^4\d\d .*service refuse", None),
    (r"^4\d\d .*too many (spams|errors) from your IP", None),
    (
        r"^[45]\d\d .*frequency limited",
        Some("skips the host, and can back off the whole queue, when QQ limits only one sender"),
    ),
    (r"^421 HL:", None),
    (r"^4\d\d .*too many .*(connections|sessions)", None),
    (
        r"^4\d\d .*rate ?limit (exceeded|reached)",
        Some("can back off the whole queue when only one mailbox has reached its limit"),
    ),
];

pub(super) fn contains(pattern: &str) -> bool {
    PATTERNS.iter().any(|(early, _)| *early == pattern)
}

pub(super) fn harm(pattern: &str) -> Option<&'static str> {
    PATTERNS.iter().find(|(early, _)| *early == pattern)?.1
}
