//! Generates weeks of outcomes, restores them into a node's table, and reads reports.
//!
//! Every tenant sends on every day. The sizes of tenants and providers follow Zipf's law. In the
//! last days, `yahoo.com` defers the mail of the second source address.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use convoy_base::clock::Timestamp;
use convoy_proto::backup::ImportOutcomesRequest;
use convoy_proto::labels::{ACCEPTED, BOUNCED, DEFERRED, DELIVERED, NO, YES};
use convoy_proto::outcomes::{Block, Blocks, KeyedBlock, Label, Projection, Step};
use convoy_state::format::FORMAT;
use convoy_state::machine::{BodyPart, Changes, MachineError, Row, Table, View};
use convoy_state::outcomes::block::{self, Sums, Values};
use convoy_state::outcomes::fold::fold;
use convoy_state::outcomes::layout::{self, Key, MAX_DAYS};
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::{JoinSet, spawn_blocking};

use crate::node::{eventually, mtactl};
use crate::objects::Objects;
use crate::rows;

const DAY_MS: u64 = layout::length_ms(Step::Day);
const MINUTE_MS: u64 = layout::length_ms(Step::Minute);
const MINUTES_PER_DAY: u32 = 24 * 60;
/// No mail is this recent, so that the overview and `show deferrals` have only real mail.
const QUIET_MINUTES: u32 = 61;
const INCIDENT_DAYS: u32 = 4;
const PAGE_BYTES: usize = 1 << 20;
const PAGES_IN_FLIGHT: usize = 2;

const TENANTS: [&str; 4] = ["shop", "news", "bank", "travel"];
const PROVIDERS: [&str; 3] = ["gmail.com", "outlook.com", "yahoo.com"];

const FAILURE_LABELS: [Label; 6] =
    [Label::Outcome, Label::Category, Label::Status, Label::Cause, Label::Scope, Label::Reply];
const FAILURES: [[&str; 6]; 4] = [
    [DEFERRED, "quota-issues", "4.2.2", "mailbox-full", "mailbox", "452 4.2.2 mailbox full"],
    [BOUNCED, "quota-issues", "5.2.2", "mailbox-full", "mailbox", "552 5.2.2 over quota"],
    [BOUNCED, "bad-mailbox", "5.1.1", "bad-mailbox", "mailbox", "550 5.1.1 no such user"],
    [DEFERRED, "policy-related", "4.7.1", "reputation", "sender-domain", "451 4.7.1 try later"],
];
const INCIDENT: [&str; 6] = [
    DEFERRED,
    "policy-related",
    "4.7.0",
    "reputation",
    "source-address",
    "421 4.7.0 user complaints",
];

/// The size of the generated mail. No number may be zero.
#[derive(Clone, Copy, Debug)]
pub struct Generator {
    /// The number of tenants. The largest is `shop`.
    pub tenants: u32,
    /// The number of source addresses, which begin with 127.0.0.11.
    pub sources: u32,
    /// The number of providers.
    pub providers: u32,
    /// The number of days before today.
    pub days: u32,
    /// Whether each day is a copy of yesterday, which is much faster. Today then has no mail.
    pub repeats: bool,
}

/// What a [`Generator`] has restored.
#[derive(Clone, Copy, Debug, Default)]
pub struct Generated {
    /// The accepted recipients.
    pub accepted: u64,
    /// The cells, before they were summed into the projections.
    pub cells: usize,
    /// The size of the keys and blocks, before compression.
    pub bytes: usize,
}

/// The blocks of one day in all projections, each with its size.
#[derive(Default)]
struct Day {
    blocks: Vec<(Vec<u8>, Block, usize)>,
    accepted: u64,
    cells: usize,
}

impl Generator {
    /// Restores the mail into the cluster of the node in `directory`.
    ///
    /// # Errors
    ///
    /// Fails if the node refuses a page.
    pub async fn restore(self, directory: &Path) -> Result<Generated> {
        let (mut import, now) = (Import::begin(directory).await?, Timestamp::now());
        let (mut generated, mut day) = (Generated::default(), Day::default());
        for age in u32::from(self.repeats)..=self.days {
            let shift_ms = if self.repeats { u64::from(age - 1) * DAY_MS } else { 0 };
            if shift_ms == 0 {
                day = spawn_blocking(move || self.day(age, now)).await??;
            }
            generated.accepted += day.accepted;
            generated.cells += day.cells;
            for (key, block, bytes) in &day.blocks {
                let mut key = Key::parse(key).context("a block has a bad key")?;
                let length_ms = layout::length_ms(key.step);
                key.period -= u32::try_from(shift_ms / length_ms)?;
                let first_ms = layout::first_kept_ms(key.projection, key.step, MAX_DAYS, now);
                if u64::from(key.period) * length_ms >= first_ms {
                    generated.bytes += bytes;
                    import.add(keyed(&key, block.clone()), *bytes).await?;
                }
            }
        }
        import.send(0).await?;
        Ok(generated)
    }

    /// The mail of `age` days ago.
    fn day(self, age: u32, now: Timestamp) -> Result<Day> {
        let minute = u32::try_from(now.as_millis() / MINUTE_MS)?;
        let midnight = (minute / MINUTES_PER_DAY - age) * MINUTES_PER_DAY;
        let mut random = StdRng::seed_from_u64(age.into());
        let (mut day, mut journal) = (Day::default(), Vec::new());
        for tenant in 0..self.tenants {
            let mailings = ((self.tenants / 100).max(48) / (tenant + 1)).max(1);
            let name = name(&TENANTS, tenant, "");
            for number in 0..mailings {
                let offset = number * MINUTES_PER_DAY + random.random_range(0..MINUTES_PER_DAY);
                let period = midnight + offset / mailings;
                if self.repeats || period + QUIET_MINUTES < minute {
                    let providers = if mailings > 1 { 6 } else { 2 };
                    let mailing =
                        Mailing { tenant: &name, number: tenant + number, age, providers };
                    let (projection, step) = (Projection::TenantDetail, Step::Minute);
                    let key =
                        Key { projection, step, period, tenant: &name, generation: 0, origin: 1 };
                    journal.push(keyed(&key, self.block(&mailing, &mut random, &mut day)));
                }
            }
        }
        let mut table = Rows::default();
        fold(&journal, MAX_DAYS, (now, FORMAT), &mut table)?;
        for (key, value) in table.0 {
            let bytes = key.len() + value.len();
            day.blocks.push((key, Block::decode(value.as_slice())?, bytes));
        }
        Ok(day)
    }

    /// The outcomes of a mailing, which are also added to the counts of its day.
    fn block(self, mailing: &Mailing<'_>, random: &mut StdRng, day: &mut Day) -> Block {
        let Mailing { tenant, number, age, providers } = *mailing;
        let (source, is_transactional) = (number % self.sources, number.is_multiple_of(3));
        let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 0, 0, 11)) + source).to_string();
        let (vmta, sender) = (format!("out{}", source + 1), format!("{tenant}.example"));
        let job = if is_transactional { "receipts".to_owned() } else { format!("offer-{age}") };
        let providers: Vec<String> = (0..providers)
            .map(|_| name(&PROVIDERS, zipf(random, 1..self.providers + 1) - 1, ".example"))
            .collect();
        let mut sums = Sums::default();
        for provider in &providers {
            let labels = [
                (Label::Outcome, ACCEPTED),
                (Label::Tenant, tenant),
                (Label::Provider, provider.as_str()),
                (Label::Vmta, vmta.as_str()),
                (Label::Job, job.as_str()),
                (Label::Sender, sender.as_str()),
                (Label::EnvelopeSender, sender.as_str()),
                (Label::Transactional, if is_transactional { YES } else { NO }),
                (Label::Attempted, NO),
            ];
            let (accepted, mut count) = (with([""; 16], labels), random.random_range(100..900_u64));
            sums.add(accepted, count, &[]);
            day.accepted += count;
            let sent = with(accepted, [(Label::Source, address.as_str()), (Label::Attempted, YES)]);
            if age < INCIDENT_DAYS && source == 1 && provider == PROVIDERS[2] {
                sums.add(with(sent, FAILURE_LABELS.into_iter().zip(INCIDENT)), 3 * count, &[]);
            }
            if let Some(failure) = FAILURES.get(random.random_range(0..2 * FAILURES.len())) {
                sums.add(with(sent, FAILURE_LABELS.into_iter().zip(*failure)), count / 20, &[]);
                count -= if failure[0] == BOUNCED { count / 20 } else { 0 };
            }
            let usual_ms =
                u64::from(zipf(random, 200..if is_transactional { 2000 } else { 60_000 }));
            let [usual, late] = [usual_ms, 20 * usual_ms].map(block::bucket);
            let delays = [[usual, count - count / 30], [late, count / 30]];
            sums.add(with(sent, [(Label::Outcome, DELIVERED)]), count, &delays);
        }
        day.cells += sums.cell_count();
        // The mail also belongs to a tenant of this name that is created later.
        sums.encode(Projection::TenantDetail, u64::MAX)
    }
}

/// One job's mail in one minute, from one source address.
struct Mailing<'a> {
    tenant: &'a str,
    /// Selects the source address and the job.
    number: u32,
    age: u32,
    providers: u32,
}

fn name(largest: &[&str], rank: u32, suffix: &str) -> String {
    largest.get(rank as usize).map_or_else(|| format!("n{rank}{suffix}"), |&name| name.to_owned())
}

/// A number whose probability is about inversely proportional to it.
fn zipf(random: &mut StdRng, range: Range<u32>) -> u32 {
    let (start, end) = (f64::from(range.start), f64::from(range.end));
    (start * (end / start).powf(random.random::<f64>())) as u32
}

fn with<'a>(
    mut values: Values<'a>,
    more: impl IntoIterator<Item = (Label, &'a str)>,
) -> Values<'a> {
    for (label, value) in more {
        values[label as usize] = value;
    }
    values
}

fn keyed(key: &Key<'_>, block: Block) -> KeyedBlock {
    KeyedBlock { key: key.encode().into(), block: Some(block) }
}

/// Sends blocks to a node in pages.
struct Import {
    node: Objects,
    page: Blocks,
    bytes: usize,
    calls: JoinSet<Result<()>>,
}

impl Import {
    /// Waits until the collector of a new cluster has created the table.
    async fn begin(directory: &Path) -> Result<Self> {
        let node = Objects::connect(directory, Duration::from_secs(60)).await?;
        eventually("the table of outcomes", async || {
            let request = ImportOutcomesRequest { page: Some(Blocks::default()), begins: true };
            node.backups().import_outcomes(request).await.ok()
        })
        .await?;
        Ok(Self { node, page: Blocks::default(), bytes: 0, calls: JoinSet::new() })
    }

    async fn add(&mut self, block: KeyedBlock, bytes: usize) -> Result<()> {
        self.page.blocks.push(block);
        self.bytes += bytes;
        if self.bytes < PAGE_BYTES { Ok(()) } else { self.send(PAGES_IN_FLIGHT - 1).await }
    }

    /// Sends the page, and waits until at most `in_flight` calls are left.
    async fn send(&mut self, in_flight: usize) -> Result<()> {
        let (mut client, page) = (self.node.backups(), Some(std::mem::take(&mut self.page)));
        self.bytes = 0;
        self.calls.spawn(async move {
            client.import_outcomes(ImportOutcomesRequest { page, begins: false }).await?;
            anyhow::Ok(())
        });
        while self.calls.len() > in_flight {
            self.calls.join_next().await.context("no call is in flight")???;
        }
        Ok(())
    }
}

/// The one table to which [`fold`] writes.
#[derive(Default)]
struct Rows(BTreeMap<Vec<u8>, Vec<u8>>);

impl View for Rows {
    fn get(&self, _: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        _: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, MachineError> {
        let rows = self.0.range(from.to_vec()..).take_while(|(key, _)| key.as_slice() < to);
        Ok(rows
            .take(limit)
            .map(|(key, value)| Row { key: key.clone(), value: value.clone() })
            .collect())
    }
}

impl Changes for Rows {
    fn insert(&mut self, _: Table, key: Vec<u8>, value: Vec<u8>) {
        self.0.insert(key, value);
    }

    fn put(&mut self, _: Table, key: &[u8], value: &[u8]) {
        self.0.insert(key.to_vec(), value.to_vec());
    }

    fn delete(&mut self, _: Table, key: &[u8]) {
        self.0.remove(key);
    }

    fn delete_range(&mut self, _: Table, from: &[u8], to: &[u8]) {
        self.0.retain(|key, _| !(from..to).contains(&key.as_slice()));
    }

    fn release_body(&mut self, _: BodyPart) {}
}

/// The rows of `mtactl report --csv` with these options, from the node in `directory`.
///
/// # Errors
///
/// Fails if `mtactl` fails.
pub async fn report(directory: &Path, options: &str) -> Result<Vec<rows::Row>> {
    let arguments: Vec<&str> = ["report", "--csv"].into_iter().chain(options.split(' ')).collect();
    let text = mtactl(directory, &arguments).await?;
    let rows: csv::Result<Vec<rows::Row>> =
        csv::Reader::from_reader(text.as_bytes()).into_deserialize().collect();
    Ok(rows?)
}

/// Waits until these columns of a report have the expected rows, sorted and separated by commas.
/// Spaces separate the columns, and the values of a row.
///
/// # Errors
///
/// Fails if they do not in time; the error has the last answer.
pub async fn wait_for_report(
    directory: &Path,
    options: &str,
    columns: &str,
    expected: &str,
) -> Result<()> {
    let line = |row: &rows::Row| {
        columns.split(' ').map(|column| row[column].as_str()).collect::<Vec<_>>().join(" ")
    };
    let mut last = String::new();
    let waited = eventually(expected, async || {
        let mut lines: Vec<String> = match Box::pin(report(directory, options)).await {
            Ok(rows) => rows.iter().map(line).collect(),
            Err(error) => vec![error.to_string()],
        };
        lines.sort();
        last = lines.join(", ");
        (last == expected).then_some(())
    })
    .await;
    waited.with_context(|| format!("report {options} gives {last}"))
}
