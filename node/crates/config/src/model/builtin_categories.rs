//! The built-in bounce category patterns, in matching order.
//!
//! List managers remove an address after `bad-mailbox`, `inactive-mailbox` or `bad-domain`, so
//! these categories need evidence about the recipient. Text comes before the status code, because
//! many servers send one code for every failure. The reply table has read the specific codes before.
//!
//! The patterns see `status;type;reply` in lower case, with each address replaced by `@` and each
//! host name, URL, quotation or other echo of the message by `_`.

/// The category of a bounce that no pattern matches.
pub(super) const OTHER: &str = "other";
/// The bounce categories of a rejection that is about the sender or its mail.
pub(crate) const BLOCK_CATEGORIES: [&str; 3] = ["spam-related", "policy-related", "virus-related"];
/// The bounce categories that are evidence about the recipient's address.
pub(crate) const HARD_CATEGORIES: [&str; 3] = ["bad-mailbox", "inactive-mailbox", "bad-domain"];

/// What the patterns of a group prove about the recipient's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    /// Nothing: they name another cause.
    None,
    /// They say that the address is unusable.
    Explicit,
    /// They say so only as a permanent reply to RCPT.
    Vague,
}

/// Pairs of pattern and category.
type Patterns = &'static [(&'static str, &'static str)];

/// All groups of patterns, in matching order. A test covers every category.
pub(crate) const BUILTIN: &[(Evidence, Patterns)] = &[
    (Evidence::None, OTHER_CAUSES),
    (Evidence::Explicit, ADDRESS_TEXTS),
    (Evidence::None, POLICY_AND_NETWORK),
    (Evidence::Explicit, ADDRESS_CODES),
    (Evidence::Vague, ADDRESS_HINTS),
    (Evidence::None, OTHER_CODES),
];

/// Words that make any statement about an address doubtful, because it may be about the sending
/// side or may not last.
pub(super) const DOUBT: &str = concat!(
    r"\bsender\b|\bsending (address|domain|host|server|account|user|ip)|originator|return.?path",
    r"|reverse.?path|mail.?from|envelope.from|reply-to|\bfrom\W*(address|domain|header|field|@)",
    r"|\bfrom:|\b(helo|ehlo)\b|\bclient (host|ip|address)|\bip.address|\bsource (ip|address)",
    r"|\byour (e-?mail |mail |smtp )?(account|address|domain|server|host|ip|mailbox|network|user)",
    r"|authenticat|password|\blogin\b|\bauth\b|absender|exp.{1,2}diteur|emetteur|remitente",
    r"|\bout(going|bound)\b|temporar|try (again )?later|\bmay not exist|might not exist",
);

/// Host names and URLs that show that a blocklist was the cause.
pub(super) const BLOCKLIST_HOST: &str = concat!(
    r"spamhaus|spamcop|barracudacentral|barracudanetworks|senderscore|abuseat|abusix|uceprotect",
    r"|\b(sorbs|rbl|dnsbl|surbl|uribl)\b|blacklist|blocklist",
);

/// A pattern for a statement about a recipient, such as `the account that you tried to reach is
/// disabled`. Only filler words may stand between the subject and the predicate.
macro_rules! recipient_is {
    ($($predicate:literal),+) => {
        concat!(
            r"\b(user|username|userid|recipient|rcpt|mail ?box|account|address|addressee|alias",
            r"|local.?part)(e?s|\(s\)|'s)?",
            r"([^a-z0-9]+(is|was|has|been|are|were|that|you|tried|to|reach|name|id|specified",
            r"|requested|given|currently|now|permanently|marked|as|either|rejected|or domain))*[^a-z0-9]+(",
            $($predicate),+,
            ")"
        )
    };
}

/// Causes that outweigh anything that a reply says about the recipient.
#[rustfmt::skip]
const OTHER_CAUSES: Patterns = &[
    // Failures generated locally, not by a remote server.
    (r"virtual ?mta.*(does not exist|no such)|no such virtual ?mta", "bad-configuration"),
    (r"system incorrectly configured|^[45]\.3\.5;", "bad-configuration"),
    (r"(message|envelope|delivery time) expired|queued? too long|^[45]\.4\.7;", "message-expired"),
    (r"suppression list", "policy-related"),
    (r"sender address rejected|domain of sender|invalid dns mx or a/aaaa", "invalid-sender"),
    (r"routing loop|mail loop|too many hops|hop count|loop detected|loops back", "routing-errors"),
    // Viruses come before spam, because combined filters mention both.
    (r"virus|malware|trojan|infected|phish(ing)?\b", "virus-related"),
    (r"\b(anti)?spam|junk ?mail|unsolicited|\bbulk\b|\bube\b|\buce\b", "spam-related"),
    (r"\b(rbl|dnsbl|surbl|uribl)\b|barracuda|senderscore", "spam-related"),
    (r"black.?list|block.?list|deny.?list|reputation|\b(is|are|ip) listed\b", "spam-related"),
    (r"[0-9_@\])] listed (at|in|on|by)\b|banned send(er|ing)|user complaints", "spam-related"),
    // Message content.
    (r"content presents a potential security issue", "content-related"),
    (r"attachment|content (was )?(rejected|denied|not (allowed|accepted)|blocked)", "content-related"),
    (r"message (content|header|body).*(reject|denied|not (allowed|accepted))", "content-related"),
    // Full mailboxes come before size limits, because both speak of a size that is exceeded.
    (r"out of storage|(mailbox|account|inbox)\b.* exceed|exceeded storage", "quota-issues"),
    (r"quota|(mail ?box|mailfolder|inbox|disk) (is )?(full|over)", "quota-issues"),
    (r"(sufficient|enough|no) (disk |system )?(space|storage)|full mailbox", "quota-issues"),
    (r"(message|size).*(too (big|large)|exceeds)|^[45]\.3\.4;|^[45]\.6\.", "content-related"),
    (r"relay(ing)? (access )?(is )?(denied|prohibited|not (permitted|allowed))", "relaying-issues"),
    (r"(unable|refuse\w*|not (allowed|permitted)) to relay|not relay|no relay", "relaying-issues"),
    (r"as a relay|open relay|allowed rcpthost|not configured to relay|not a gateway", "relaying-issues"),
    (r"\b(dmarc|dkim|spf)\b|sender policy framework|unauthenticated", "policy-related"),
    (r"sender.*(reject|denied|invalid|unknown|not (exist|found|allowed)|verif)", "invalid-sender"),
    (r"(invalid|bad|unknown) (sender|return path|mail from)|^[45]\.1\.[78];", "invalid-sender"),
    (r"\brate\b|ratelimit|frequen|throttl|too (many|quickly|fast)|gr[ae]y.?list", "policy-related"),
];

/// Statements that the recipient's domain or mailbox does not exist or is closed.
#[rustfmt::skip]
const ADDRESS_TEXTS: Patterns = &[
    // A server that says only `domain not found` usually means the sender's domain.
    (
        concat!(
            r"(recipient|destination|^5\.1\.2;|^5\.4\.(4|310);|^[^;]*;(dns|x-[a-z]+);).*",
            r"(no such domain|domain (name |\S+ )?(does ?n.t exist|not found)|nxdomain",
            r"|(invalid|unknown|unrouteable) (mail )?domain\b|host not found)",
        ),
        "bad-domain",
    ),
    (r"no mail hosts for domain|null ?mx|host unknown|find any host named", "bad-domain"),
    (r"illegal host/domain|(domain|host) (\S+ )?does not accept (any )?mail$", "bad-domain"),
    (
        recipient_is!(
            r"inactive|disabled|suspended|deactivated|locked|frozen|closed|terminated|archived",
            r"|discontinued|cancell?ed|deleted|dormant|retired|not (active|activated|enabled)"
        ),
        "inactive-mailbox",
    ),
    (
        concat!(
            r"\b(inactive|disabled|suspended|deactivated|expired|closed|archived) (e-?mail )?",
            r"(user|account|mailbox|recipient|address)|\binactivity",
            r"|(account|mailbox|user) (has |is )?expired|(account|mailbox) (is |has been )?blocked",
            r"|@\W*(is|has been) (currently )?(suspended|disabled|inactive)|destinataire archiv",
            r"|no longer (active|in use|in service)",
            r"|(address|mailbox|account) (is )?no longer accept",
        ),
        "inactive-mailbox",
    ),
    // Exchange Online's reply for an unknown recipient. With 5.7.1, Postfix uses the same words for
    // an access rule.
    (r"^5\.4\.1;.*recipient address(es)? rejected ?: access denied", "bad-mailbox"),
    (r"does ?n.t have an? \S+ account|recip(ient)?notfound|(user_?unknown|nosuchuser)", "bad-mailbox"),
    (
        concat!(
            r"\b(no such|unknown|invalid|illegal|non.?existent|non.?existing|unrecogni[sz]ed",
            r"|unroute?able|not an? (valid|known|active))[ -]",
            r"(local |virtual |e-?mail |destination |final delivery )?",
            r"(user|recipient|rcpt|mail ?box|account|address\b[^ ]|address$|alias|local.?part|person)",
        ),
        "bad-mailbox",
    ),
    (
        recipient_is!(
            r"unknown\W*($|in |here|at |user|or |and |relay)|invalid\W*($|or |and )|unallocated",
            r"|not (be )?(found|exist|known|listed|here|present|recogni[sz]ed|registered|valid\b)",
            r"|(does ?n.t|do not) exist|(could ?n.t|can ?not) be found|wasn.{1,3}t found",
            r"|no longer (valid|exist|available|on |here|with )"
        ),
        "bad-mailbox",
    ),
    (
        concat!(
            r"\b(user|mailbox|recipient|addressee)[^a-z0-9]+unknown",
            r"|\b(user|mailbox) \S+ (\S*@\S* )?(unknown|not (found|listed)|does ?n.t exist)",
            r"|(@|e-?mail)\W*(is )?(does ?n.t exist|not found|no longer valid)",
            r"|bad destination (mailbox|e-?mail)|address is wrong|not an active address",
            r"|no (mail ?box|account|user|one) (here|found|available|(by|with|at) (that|this))",
            r"|not our (customer|user)|validrcptto|not in (the )?(recipient|user) (list|table)",
        ),
        "bad-mailbox",
    ),
    (
        concat!(
            r"(utilisateur|destinataire) (inconnu|invalide)|(benutzer|empf.{1,2}nger) unbekannt",
            r"|unbekannter (benutzer|empf)|usu.{1,2}rio (desconocido|desconhecido|inexistente)",
            r"|utente (sconosciuto|inesistente)|onbekende gebruiker|nessun utente|no existe (e[sl]e? )?usuario",
        ),
        "bad-mailbox",
    ),
];

/// Causes that outweigh a status code, but not an explicit statement about the recipient.
#[rustfmt::skip]
const POLICY_AND_NETWORK: Patterns = &[
    (r"unable to route|dns (lookup|query) failure|name service error", "routing-errors"),
    (
        concat!(
            r"polic(y|ies)\b|not authori[sz]ed|unauthori[sz]ed|authenticat|access denied",
            r"|reverse (dns|lookup)|\b(ptr|rdns)\b|\bblock(ed|ing)?\b|banned|prohibit|forbidden",
            r"|\babus|restrict|\blimit(s|ed)?\b|preferences|filter|white.?list|allow.?list",
            r"|(rejected|refused) by (the )?(recipient|user)|not (permitted|allowed) to|security",
            r"|(not accept\w*|refus\w*)( \w+){0,3} from\b|suspicious|spoof|forged",
            r"|not accepting|\b(batv|backscatter|proxy|isp|content|headers?|exceed\w*|violation)\b",
            r"|mailing list|no access\b|(user|recipient) (refuses|rules)|not verified",
        ),
        "policy-related",
    ),
    (
        r"connection (was )?(reset|dropped|lost|closed|refused)|econn(refused|reset)|ediscon|broken pipe",
        "bad-connection",
    ),
    (
        r"no answer|etimedout|connection timed out|(host|network) (is )?unreachable|timeout",
        "no-answer-from-host",
    ),
    (r"^[45]\.7\.\d+;|smtp;.*(\bip(v[46])?\b|\b(tls|starttls)\b)", "policy-related"),
];

/// Status codes that mean that the address does not exist.
const ADDRESS_CODES: Patterns = &[
    // A failure caused by a null MX has the status 5.1.10 and no text. Exchange Online uses the
    // same code for an unknown recipient.
    (r"^5\.1\.2;|^5\.1\.10;($|smtp;556)", "bad-domain"),
    (r"^5\.1\.(1|6|10);", "bad-mailbox"),
];

/// Words and codes that servers also use to refuse a sender or a message.
const ADDRESS_HINTS: Patterns = &[
    (r"no such domain|unknown host|unroute?able (mail )?domain", "bad-domain"),
    (recipient_is!("unavailable|not available|undeliverable"), "bad-mailbox"),
    (recipient_is!("(were )?(unknown|invalid) ?($|[^ a-z])"), "bad-mailbox"),
    (r"(invalid|bad|no such) (address|recipient)|mailbox name not allowed", "bad-mailbox"),
    (r"^5\.1\.0;.*(address|recipient) rejected\W*($|@)|^5\.1\.[34];", "bad-mailbox"),
    (r"^5\.2\.1;($|smtp;550\b)", "inactive-mailbox"),
];

/// Status codes and protocol errors, for replies whose text matched nothing else.
const OTHER_CODES: Patterns = &[
    (r"^[45]\.2\.2;|^[45]\.3\.1;", "quota-issues"),
    (r"^[45]\.2\.3;", "content-related"),
    (r"^[45]\.4\.1;", "no-answer-from-host"),
    (r"^[45]\.4\.[346];", "routing-errors"),
    (r"^[45]\.4\.\d+;", "bad-connection"),
    (r"^[45]\.5\.\d+;", "protocol-errors"),
    (r"syntax error|command (not|un)|bad sequence|protocol error|bare (lf|cr)", "protocol-errors"),
    ("", "other"),
];
