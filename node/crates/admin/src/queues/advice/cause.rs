//! Finds the cause that an SMTP reply names.

use std::sync::LazyLock;

use convoy_config::Config;
use convoy_schema::admin::AdviceKind::{
    self, AddressBlocked, Authentication, Connections, Content, DomainListed, DomainReputation,
    Greylisting, Mailbox, Rate, ReverseDns, Tls, Unknown,
};
use regex::bytes::{RegexSet, RegexSetBuilder};

/// The first matching pattern decides. The patterns see the reply in lower case, without email
/// addresses. A provider's name stands above the wording or codes that only it uses.
#[rustfmt::skip]
const PATTERNS: &[(AdviceKind, &str)] = &[
    // A failed login at a smart host, and a receiver whose blocklist queries Spamhaus refuses.
    (Unknown, r"^(53[0458]|454) .*(auth|credentials|password)|open resolver|/returnc/"),
    (Greylisting, r"gr[ae]y.?list"),
    (Mailbox, r"receiving mail (at a rate|too quickly)|recipient has exceeded|\b[45]\.2\.2\b"),
    // Comcast
    (Mailbox, r"too many recent messages"),
    // Gmail names the SPF or DKIM domain here, although authentication has passed.
    (DomainReputation, r"unusual rate of .*(spf|dkim|url) domain|same message-id"),
    (DomainReputation, r"reputation of (the|your) (sending )?domain|domain reputation"),
    (DomainListed, r"\b(dbl|surbl|uribl|rhsbl)\b|domain (name )?(is |was )?(block ?|black ?)?listed"),
    (DomainListed, r"(sender|helo) (address|command) .*blocked using"),
    // Gmail
    (ReverseDns, r"\b(4\.7\.23|5\.7\.25)\b.*\bptr\b"),
    (Tls, r"\b[45]\.7\.29\b.*\btls\b|must issue a starttls|(tls|encryption) (is )?required"),
    (Authentication, r"\b(spf|dkim|dmarc)\b|unauthenticated|sender policy framework"),
    // The codes of RFC 7372, then Outlook and Yahoo
    (Authentication, r"\b[45]\.7\.(2[0-4]|26)\b|\b5\.7\.5(09|15)\b|5\.7\.9 message not accepted"),
    (ReverseDns, r"\b(ptr|rdns|fcrdns)\b|reverse.(dns|lookup|hostname)|cannot find your hostname"),
    (ReverseDns, r"\b[45]\.7\.25\b"),
    (AddressBlocked, r"(block|black|deny).?list|blocked using|\b(dnsbl|rbl)\b|listed (at|in|on|by)\b"),
    (AddressBlocked, r"spamhaus|spamcop|abusix|barracudanetworks|csi\.cloudmark|senderscore"),
    (AddressBlocked, r"(ipcheck|prs)\.proofpoint|proofpoint\.com/dnsbl"),
    (AddressBlocked, r"^5.*(client host|\bip\b( address)?)\W+([\d.:a-f]+\W+)?(is |has been )?(blocked|banned)"),
    (AddressBlocked, r"^5.*(reputation|too many spams from your ip)"),
    // Gmail
    (AddressBlocked, r"^5.*unusual rate .*from your ip|not authorized to send email directly"),
    // Outlook
    (AddressBlocked, r"banned send(er|ing)|messages from \S+ weren.{1,3}t sent|not accepted from this ip"),
    // Yahoo, Comcast, T-Online
    (AddressBlocked, r"permanently deferred|\[bl\d+\]|\bbl\d{6}\b|^554 ip="),
    (Connections, r"too many (\w+ )?(connections|sessions)|(concurrent|parallel|simultaneous) (smtp )?(connections|sessions)"),
    (Connections, r"connection limit|maximum number of connections|trop de connexions"),
    (Rate, r"rate.?limit|unusual rate|throttl|slow down|(excessive|unexpected) volume|frequency limited"),
    (Rate, r"too many (messages|e?-?mails|errors|spams)|too (fast|quickly)|user complaints|reputation"),
    // Gmail, Outlook, Yahoo, Comcast
    (Rate, r"\b4\.7\.(28|500|65\d)\b|\[(ip)?tss?\d+\]|\brl\d{6}\b"),
    // iCloud, GMX, Orange, NetEase
    (Rate, r"^4.*(your mail from \S+ was deferred|reject due to policy|service refuse)|^421 hl:"),
    // iCloud, Yahoo, Orange
    (Content, r"\[(cs|hm|ph)\d\d\]|message not allowed|ofr\w*_506|rfc.?(5322|2822|compliant)"),
];

static COMPILED: LazyLock<RegexSet> = LazyLock::new(|| {
    let patterns = PATTERNS.iter().map(|(_, pattern)| pattern);
    RegexSetBuilder::new(patterns).unicode(false).build().expect("a test compiles the patterns")
});

/// The cause that a negative reply names. The bounce categories decide if no pattern matches.
pub(super) fn of(config: &Config, reply: &str) -> AdviceKind {
    let words = reply.split_whitespace().filter(|word| !word.contains('@') || word.contains("://"));
    let text = words.collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    if let Some(first) = COMPILED.matches(text.as_bytes()).iter().next() {
        return PATTERNS[first].0;
    }
    let class = reply.get(..1).unwrap_or_default();
    match config.bounce_category(&format!("{class}.0.0;smtp;{reply}")) {
        "quota-issues" => Mailbox,
        "spam-related" | "content-related" | "virus-related" => Content,
        "invalid-sender" => Authentication,
        _ => Unknown,
    }
}
