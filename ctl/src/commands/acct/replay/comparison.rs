//! Counts where the node's verdicts differ from what accounting files record, and renders that.
//! Only masked replies and the names of categories reach the output.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_proto::deferrals::{ExplainReplyRequest, ReplyExplanation};
use convoy_proto::normalize_reply::{MAX_BYTES, normalize_whole_reply};
use serde_json::{Value, json};

use crate::format::plain;
use crate::output::CommandOutput;

/// The most replies that are counted. Beyond that, the rarer half is forgotten.
const MAX_REPLIES: usize = 50_000;
/// The most differences. Further categories of the files are combined.
const MAX_DIFFERENCES: usize = 1_000;
/// The categories for which applications remove an address from their lists.
pub(crate) const HARD_CATEGORIES: [&str; 3] = ["bad-mailbox", "inactive-mailbox", "bad-domain"];
const CANNOT_KNOW: [&str; 5] = [
    "The stage. Each reply is judged as one to RCPT in a first attempt over TLS, and that of a tq \
     record as a greeting. At another stage, fewer replies suppress an address.",
    "The effect of holds, circuit breakers and attempts from another node, which depend on other \
     mail. They can defer a bounce, and delay or withdraw a suppression.",
    "What the other MTA slowed or suppressed. Its hard bounces are those of the categories \
     bad-mailbox, inactive-mailbox and bad-domain.",
    "How much mail would slow down, and what receivers would then reply.",
    "The subject and other headers, which delivery ignores where a reply repeats them.",
];

/// What a row records. The last reply of an expired recipient was a deferral.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Logged {
    Bounced,
    Deferred,
    Expired,
    QueueDeferred,
}

impl Logged {
    pub(crate) fn of(kind: &str, status: &str, reply: &str) -> Self {
        let status = if status.is_empty() { reply } else { status };
        match kind {
            "tq" => Self::QueueDeferred,
            "t" => Self::Deferred,
            _ if status.starts_with('4') || status.starts_with("5.4.7") => Self::Expired,
            _ => Self::Bounced,
        }
    }
}

/// All that matters of a row, besides its reply.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Case {
    pub(super) domain: String,
    pub(super) vmta: String,
    pub(super) host: String,
    pub(super) tenant: String,
    pub(super) logged: Logged,
    pub(super) category: String,
}

impl Case {
    pub(super) fn request(&self, sample: &ExplainReplyRequest) -> ExplainReplyRequest {
        let [domain, vmta, host, tenant] =
            [&self.domain, &self.vmta, &self.host, &self.tenant].map(String::clone);
        let greeting = self.logged == Logged::QueueDeferred;
        ExplainReplyRequest { domain, vmta, host, tenant, greeting, ..sample.clone() }
    }
}

/// An aspect, with its value in the files and in Convoy. The aspects sort by their importance.
type Difference = (usize, String, String);
const ASPECTS: [&str; 4] = ["outcome", "suppression", "slowing", "category"];

#[derive(Default)]
pub(super) struct Comparison {
    pub(super) unjudged: u64,
    judged: u64,
    /// Hard bounces that suppress no address, because `suppress-hard-bounces` is off.
    unsuppressed: u64,
    /// The rows of each difference. `None` stands for unknown replies, here and in `replies`.
    rows: BTreeMap<Option<Difference>, u64>,
    replies: BTreeMap<(Option<Difference>, String), u64>,
}

impl Comparison {
    /// Counts `rows` rows, whose masked reply is `reply`.
    pub(super) fn add(&mut self, case: &Case, found: &ReplyExplanation, reply: &str, rows: u64) {
        if found.reply.is_empty() {
            return self.unjudged += rows;
        }
        self.judged += rows;
        self.unsuppressed += rows * u64::from(found.hard_bounce && !found.suppresses);
        let category = case.category.to_lowercase();
        let is_name = category.chars().all(|c| c.is_alphanumeric() || "-_ ".contains(c));
        let was = if is_name && self.rows.len() < MAX_DIFFERENCES { &category } else { "(others)" };
        let bounced = case.logged == Logged::Bounced;
        let was_hard = bounced && HARD_CATEGORIES.contains(&&*category);
        let has_category = !category.is_empty() && case.logged != Logged::Expired;
        let outcome = |bounces| if bounces { "bounced" } else { "deferred" };
        let hard = match was_hard {
            true => "hard bounce",
            false if bounced && category.is_empty() => "not recorded",
            false => "no hard bounce",
        };
        let listed = if found.suppresses { "suppressed" } else { "not suppressed" };
        let slowing = found.actions.iter().skip(1).filter(|it| *it != "mode=normal");
        let slowing = slowing.map(String::as_str).collect::<Vec<_>>().join(", ");
        let aspects = [
            (bounced != found.bounces, outcome(bounced), outcome(found.bounces)),
            (was_hard != found.suppresses, hard, listed),
            (!slowing.is_empty(), "not recorded", &slowing),
            (has_category && !found.category.eq_ignore_ascii_case(&category), was, &found.category),
        ];
        let differences = aspects.into_iter().enumerate().filter(|(_, (differs, ..))| *differs);
        let differences = differences.map(|(at, (_, was, is))| Some((at, was.into(), is.into())));
        for difference in differences.chain(found.entry.is_empty().then_some(None)) {
            *self.rows.entry(difference.clone()).or_default() += rows;
            *self.replies.entry((difference, reply.to_owned())).or_default() += rows;
        }
        if self.replies.len() > MAX_REPLIES {
            let mut counts: Vec<u64> = self.replies.values().copied().collect();
            let median = *counts.select_nth_unstable(MAX_REPLIES / 2).1;
            self.replies.retain(|_, rows| *rows > median);
        }
    }

    /// The commonest replies of a difference, with their rows.
    fn commonest(&self, of: &Option<Difference>, max: usize) -> Vec<(&str, u64)> {
        let all = self.replies.range((of.clone(), String::new())..).take_while(|it| it.0.0 == *of);
        let mut all: Vec<_> = all.map(|((_, reply), rows)| (reply.as_str(), *rows)).collect();
        all.sort_by_key(|(_, rows)| Reverse(*rows));
        all.truncate(if max == 0 { usize::MAX } else { max });
        all
    }

    pub(super) fn render(&self, max_replies: usize) -> CommandOutput {
        let Self { judged, unjudged, unsuppressed, .. } = self;
        let mut text = format!(
            "{judged} bounces and deferrals judged. {unjudged} left out: remote bounces, and rows \
             without a server's reply or a recipient.\n"
        );
        if *unsuppressed > 0 {
            text += &format!("suppress-hard-bounces is off for {unsuppressed} hard bounces.\n");
        }
        let mut sorted: Vec<_> = self.rows.iter().collect();
        sorted.sort_by_key(|(of, rows)| (of.is_none(), of.as_ref().map(|it| it.0), Reverse(*rows)));
        let (mut differences, mut unknown) = (Vec::new(), json!({"rows": 0, "reply": []}));
        if *judged > 0 && self.rows.keys().all(Option::is_none) {
            text += "Nothing would differ.\n";
        }
        for (of, rows) in sorted {
            text += &match of {
                Some((at, was, is)) => format!("\n{}: {was} -> {is}", ASPECTS[*at]),
                None => "\nunknown replies, each with a line in which to replace CAUSE".to_owned(),
            };
            text += &format!(" ({rows} rows)\n");
            let mut replies: Vec<Value> = Vec::new();
            for (reply, rows) in self.commonest(of, max_replies) {
                text += &format!("{rows:>9}  {}\n", plain(reply));
                let mut item = json!({"rows": rows, "text": reply});
                if of.is_none() {
                    let line = format!("reply-cause /{}/ CAUSE", pattern(reply));
                    text += &format!("{:11}{line}\n", "");
                    item["line"] = line.into();
                }
                replies.push(item);
            }
            match of {
                Some((at, was, is)) => differences.push(json!({"aspect": ASPECTS[*at],
                    "files": was, "convoy": is, "rows": rows, "reply": replies})),
                None => unknown = json!({"rows": rows, "reply": replies}),
            }
        }
        text += &format!("\nWhat a replay cannot know:\n- {}\n", CANNOT_KNOW.join("\n- "));
        let data = json!({"judged": judged, "unjudged": unjudged, "unsuppressed": unsuppressed,
            "difference": differences, "unknown": unknown, "note": CANNOT_KNOW});
        CommandOutput::data(text, data)
    }
}

/// A reply with `*` for its ids and for any form of an address. VERP writes an address with `=`,
/// and a URL with `%`, so the words around these are masked too.
pub(super) fn masked(reply: &str, [rcpt, original_rcpt]: [&str; 2], has_short_ids: bool) -> String {
    let original_rcpt = original_rcpt.rsplit(';').next().unwrap_or_default();
    let reply = normalize_whole_reply(&normalize_whole_reply(reply, rcpt), original_rcpt);
    let reply = without_name(&without_name(&reply, rcpt), original_rcpt);
    let reply = normalize_whole_reply(&reply.replace(['=', '%'], "@"), "");
    let reply = if has_short_ids { without_codes(&reply) } else { reply };
    let mut chars: Vec<char> = reply.chars().collect();
    chars.dedup_by(|one, before| *one == '*' && *before == '*');
    let reply = String::from_iter(chars);
    reply[..reply.floor_char_boundary(MAX_BYTES)].to_owned()
}

/// Masks each word that contains the local part, unless that is short enough to do so by chance.
fn without_name(reply: &str, address: &str) -> String {
    let name = address.rsplit_once('@').map_or("", |it| it.0).to_lowercase();
    let has_name = |word: &str| name.len() > 4 && word.to_lowercase().contains(&name);
    Vec::from_iter(reply.split(' ').map(|word| if has_name(word) { "*" } else { word })).join(" ")
}

/// Masks each word that has a digit and is longer than the code of a reply.
pub(super) fn without_codes(reply: &str) -> String {
    let is_gap = |c: char| !c.is_ascii_alphanumeric();
    let pieces = reply.split_inclusive(is_gap).flat_map(|piece| {
        let word = piece.trim_end_matches(is_gap);
        let is_code = word.len() > 3 && word.contains(|c: char| c.is_ascii_digit());
        [if is_code { "*" } else { word }, &piece[word.len()..]]
    });
    pieces.collect()
}

/// A pattern for the replies that are masked to `reply`. It matches little else, because it will
/// take precedence over the built-in entries.
fn pattern(reply: &str) -> String {
    let escape = |c: char| match c {
        '*' => r"\S+".to_owned(),
        _ if r"\.+?()|[]{}^$/".contains(c) => format!(r"\{c}"),
        // In the configuration, `#` begins a comment.
        _ if c != '#' && c.is_ascii() || c.is_alphanumeric() => c.to_string(),
        _ => format!(r"\x{{{:X}}}", u32::from(c)),
    };
    // A quoted local part may contain spaces.
    let pattern = reply.chars().map(escape).collect::<String>().replace(r"<\S+>", "<[^>]+>");
    let may_be_cut = reply.len() + char::MAX.len_utf8() > MAX_BYTES;
    format!("^{pattern}{}", if may_be_cut { "" } else { "$" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_of_a_recipient_is_shown() {
        for name in [
            "<Zelda@quux.example>",
            "zelda",
            "/homezelda/Maildir",
            "b-zelda=quux.example@b.example",
            "b-7-zelda=quux.example",
            "b-yorick=other.example",
            "b%2Dzelda%3Dquux.example",
            "https://x.example/?u=zelda%40quux.example",
            "QUUX.example",
            "Xavier",
        ] {
            let recipients = ["zelda@quux.example", "rfc822;xavier@alias.example"];
            let shown =
                masked(&format!("550 5.1.1 {name} has left"), recipients, false).to_lowercase();
            let leaks = ["zelda", "quux", "yorick", "xavier"].iter().any(|it| shown.contains(it));
            assert!(!leaks && shown.starts_with("550 5.1.1 "), "{name}: {shown}");
            assert!(shown.ends_with(" has left"), "{name}: {shown}");
        }
    }

    #[test]
    fn a_common_reply_and_the_totals_survive_any_number_of_rare_replies() {
        let [domain, vmta, host, tenant, category] = Default::default();
        let case = Case { domain, vmta, host, tenant, logged: Logged::Deferred, category };
        let found = ReplyExplanation { reply: "451".into(), ..ReplyExplanation::default() };
        let mut comparison = Comparison::default();
        comparison.add(&case, &found, "451 common", 2);
        for n in 0..MAX_REPLIES + 9 {
            comparison.add(&case, &found, &format!("451 {n}"), 1);
        }
        assert!(comparison.replies.len() <= MAX_REPLIES);
        assert_eq!(comparison.commonest(&None, 1), [("451 common", 2)]);
        assert_eq!(comparison.rows[&None], MAX_REPLIES as u64 + 11);
    }
}
