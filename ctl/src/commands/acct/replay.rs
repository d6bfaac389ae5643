//! The `acct replay` command, which has the node judge the replies in accounting files.
//!
//! A thread reads the files in windows. Within a window, the first of the replies that differ only
//! in addresses and ids stands for all of them, and the node judges it once for each queue.

mod comparison;

use std::collections::BTreeMap;
use std::{io, mem, thread};

use convoy_presentation::readings::REPLIES_MAX;
use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{ExplainRepliesRequest, ExplainReplyRequest};
use convoy_proto::events::OwnFailure;
use convoy_proto::normalize_reply::normalize_whole_reply;
use convoy_proto::text_codec::own_failure;
use tokio::sync::mpsc;

use self::comparison::{Case, Comparison};
pub(crate) use self::comparison::{HARD_CATEGORIES, Logged};
use super::csv_reader::{self, Column, Row};
use super::options::{Replay, RowFilter};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::output::Output;
use crate::progress::Progress;

/// The most cases in a window.
const WINDOW_CASES: usize = 10_000;
/// The bytes that are read of a reply and of any other cell. They keep a call below 4 MiB.
const MAX_REPLY_BYTES: usize = 4_096;
const MAX_CELL_BYTES: usize = 320;
/// A short id looks like a receiver's code, such as `RL000010`. If more forms than this differ only
/// in such words, they are taken for ids.
const MAX_CODES: usize = 32;
const BAR_WIDTH: usize = 30;

/// Rows whose replies have the same form.
struct Group {
    /// The reply and the envelope of the first row.
    sample: ExplainReplyRequest,
    /// The `orcpt` of that row, which its reply may name too.
    original_rcpt: String,
    has_short_ids: bool,
    cases: BTreeMap<Case, u64>,
}

/// Groups by the masked reply, and by whether it names the sender, which rules out a hard bounce.
#[derive(Default)]
struct Window {
    groups: BTreeMap<(String, bool), Group>,
    /// The number of forms that are equal without their codes.
    codes: BTreeMap<String, usize>,
    cases: usize,
    /// The bounces and deferrals that have no reply to judge.
    unjudged: u64,
}

impl Window {
    fn add(&mut self, row: &Row<'_>) {
        let cut = |text: &str, bytes| text[..text.floor_char_boundary(bytes)].to_owned();
        let cell = |column| cut(&row.get(column), MAX_CELL_BYTES);
        let (kind, diagnostic) = (row.get(Column::Kind), row.get(Column::Answer));
        let (sender, rcpt) = (cell(Column::Orig), cell(Column::Rcpt));
        let typed = diagnostic.split_once(';').filter(|it| it.0.eq_ignore_ascii_case("smtp"));
        let reply = cut(typed.map_or(&*diagnostic, |it| it.1.trim_start()), MAX_REPLY_BYTES);
        let is_own = own_failure(&diagnostic, &row.get(Column::DestinationIp));
        // Without the recipient, its name in a reply could not be masked.
        let is_judged = reply.starts_with(['4', '5']) && (kind == "tq" || !rcpt.is_empty());
        if !is_judged || kind == "rb" || is_own != OwnFailure::Unspecified {
            return self.unjudged += 1;
        }
        let (queue, vmta) = (cell(Column::Queue), cell(Column::Vmta));
        let of_rcpt = (rcpt.rsplit('@').next().unwrap_or_default(), &*vmta);
        let (domain, vmta) = queue.split_once('/').unwrap_or(of_rcpt);
        let case = Case {
            domain: domain.to_owned(),
            vmta: vmta.to_owned(),
            host: cell(Column::Server).split(' ').next().unwrap_or_default().to_lowercase(),
            tenant: cell(Column::Tenant),
            logged: Logged::of(&kind, &row.get(Column::Status), &reply),
            category: cell(Column::Category),
        };
        let names_sender = !sender.is_empty() && reply.contains(&sender);
        let mut form = (normalize_whole_reply(&reply, &rcpt), names_sender);
        let mut has_short_ids = false;
        if !self.groups.contains_key(&form) {
            let general = comparison::without_codes(&form.0);
            let forms = self.codes.entry(general.clone()).or_default();
            (has_short_ids, *forms) = (*forms >= MAX_CODES, *forms + 1);
            form.0 = if has_short_ids { general } else { form.0 };
        }
        let group = self.groups.entry(form).or_insert_with(|| Group {
            sample: ExplainReplyRequest { reply, sender, rcpt, ..ExplainReplyRequest::default() },
            original_rcpt: cell(Column::OriginalRcpt),
            has_short_ids,
            cases: BTreeMap::new(),
        });
        let rows = group.cases.entry(case).or_default();
        self.cases += usize::from(*rows == 0);
        *rows += 1;
    }
}

pub(crate) async fn replay(
    connection: Connection,
    output: &Output,
    Replay { which, maxitems }: Replay,
) -> CommandStatus {
    let mut node = DeferralsClient::new(connection).max_decoding_message_size(usize::MAX);
    // A refusal should come before the files are read.
    node.explain_replies(ExplainRepliesRequest::default()).await?;
    let (windows, mut received) = mpsc::channel(1);
    let reading = thread::spawn(move || read(&which, &windows));
    let mut comparison = Comparison::default();
    while let Some(Window { groups, unjudged, .. }) = received.recv().await {
        comparison.unjudged += unjudged;
        let cases = groups.values().flat_map(|group| group.cases.iter().map(move |it| (group, it)));
        for cases in cases.collect::<Vec<_>>().chunks(REPLIES_MAX) {
            let replies = cases.iter().map(|(group, (case, _))| case.request(&group.sample));
            let request = ExplainRepliesRequest { replies: replies.collect() };
            let explanations = node.explain_replies(request).await?.into_inner().explanations;
            let mut shown = (String::new(), String::new());
            for ((group, (case, rows)), found) in cases.iter().zip(explanations) {
                if shown.0 != found.reply {
                    let recipients = [&*group.sample.rcpt, &group.original_rcpt];
                    let masked = comparison::masked(&found.reply, recipients, group.has_short_ids);
                    shown = (found.reply.clone(), masked);
                }
                comparison.add(case, &found, &shown.1, **rows);
            }
        }
    }
    let fault = reading.join().map_err(|_| io::Error::other("reading the files failed"))??;
    let answer = comparison.render(maxitems);
    match fault {
        None => Ok(output.answer(&answer)?),
        Some(fault) => Err(output.fail_with(&answer, &fault)),
    }
}

/// Sends the rows of the files in windows. Returns what could not be read, if anything.
fn read(which: &RowFilter, windows: &mpsc::Sender<Window>) -> Result<Option<String>, Error> {
    let size: u64 = which.files.iter().flat_map(|path| path.metadata()).map(|it| it.len()).sum();
    let (mut window, mut progress) = (Window::default(), Progress::new());
    let (mut rows, mut bytes, mut missing) = (0_u64, 0, None);
    let skipped = csv_reader::read_all(which, false, |row| {
        (rows, bytes) = (rows + 1, bytes + row.values.as_slice().len() + row.values.len());
        progress.update(|| match (bytes as u64 * 100).checked_div(size).map(|it| it.min(100)) {
            Some(percent) => {
                let bar = "#".repeat(percent as usize * BAR_WIDTH / 100);
                format!("[{bar:<BAR_WIDTH$}] {percent}%, {rows} rows")
            }
            None => format!("{rows} rows"),
        });
        let kind = row.get(Column::Kind);
        if matches!(&*kind, "b" | "t" | "tq" | "rb") && csv_reader::matches_filter(which, row) {
            let lacks = |column: &Column| matches!(&*kind, "b" | "t") && !row.has(*column);
            missing = missing.or([Column::Answer, Column::Rcpt].into_iter().find(lacks));
            window.add(row);
        }
        Ok(window.cases < WINDOW_CASES || windows.blocking_send(mem::take(&mut window)).is_ok())
    })?;
    let _failed = windows.blocking_send(window);
    let lack = |name| format!("a file has no column {name}: add it to record-fields");
    Ok(skipped.error_message().or(missing.map(Column::name).map(lack)))
}
