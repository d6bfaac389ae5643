//! The source addresses, each with its outcomes by provider, its warm-up, its blocks and its
//! listings.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use convoy_admin::calls::{Admin, Controllers, Lookups};
use convoy_base::clock::Timestamp;
use convoy_presentation::outcome_report::{Answer, Line, Question};
use convoy_proto::admin::{
    CheckSourcesRequest, CheckedSource, DisabledSource, DisabledSourcesReply,
    DisabledSourcesRequest, HealthFinding, OverviewRequest, SourceListing, WarmUpRow,
    WarmUpsRequest,
};
use convoy_proto::controllers::{ListControllersRequest, ListedController};
use convoy_proto::finding::Kind;
use convoy_proto::labels;
use convoy_proto::lookups::Counts;
use convoy_proto::objects::Diversion;
use convoy_proto::outcomes::Label;
use convoy_proto::shaping::controller::Phase;
use tonic::Status;

use super::reports::SPANS;
use super::reports::selection::Selection;
use super::reports::table::{self, Layout, Table};
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::links::Choice;
use crate::notice::Notice;
use crate::response::{self, Response};
use crate::{assets, causes, links};

const PAGE_SIZE: usize = 20;
/// The most providers, blocks, diversions and warm-ups that are shown for one address.
const MAX_EACH: usize = 5;

/// A CSS class and a text.
type Badge = (&'static str, &'static str);

#[derive(Template)]
#[template(path = "sources.html")]
struct SourcesPage<'a> {
    frame: Frame,
    since: &'a str,
    wanted: &'a str,
    spans: [Choice; 5],
    notes: Vec<String>,
    warnings: Vec<Notice>,
    sources: Vec<Source>,
    next: Option<String>,
}

/// What is known about an address.
#[derive(Default)]
struct Facts<'a> {
    vmtas: BTreeSet<&'a str>,
    listings: &'a [SourceListing],
    blocks: Vec<&'a DisabledSource>,
    controllers: Vec<&'a ListedController>,
    findings: Vec<&'a HealthFinding>,
    total: Option<&'a Line>,
}

struct Source {
    address: String,
    /// Its virtual MTAs.
    names: String,
    /// The report on it.
    url: String,
    listing: Badge,
    is_blocked: bool,
    states: Vec<State>,
    /// `None` if the outcomes could not be read.
    table: Option<Table>,
}

struct State {
    badge: Badge,
    text: String,
    evidence: String,
}

pub(crate) async fn page(context: &Context) -> Response {
    let since = Some(context.parameters.get("since")).filter(|it| !it.is_empty()).unwrap_or("24h");
    let wanted = context.parameters.get("find");
    let skipped: usize = context.parameters.get("skip").parse().unwrap_or_default();
    let all = Selection::default().with("since", since);
    let request = CheckSourcesRequest { without_lookups: true, ..CheckSourcesRequest::default() };
    let (configured, disabled, warm_ups, shaping, overview, totals) = tokio::join!(
        context.read(Admin::check_sources, request),
        context.read(Admin::disabled_sources, DisabledSourcesRequest::default()),
        context.read(Admin::warm_ups, WarmUpsRequest::default()),
        context.read(Controllers::list, ListControllersRequest::default()),
        context.read(Admin::overview, OverviewRequest {}),
        Box::pin(ask(context, all.with("by", "source").question())),
    );
    let mut warnings = Vec::new();
    let configured = or_warn(configured, &mut warnings).unwrap_or_default().sources;
    let disabled = or_warn(disabled, &mut warnings).unwrap_or_default();
    let warm_ups = or_warn(warm_ups, &mut warnings).unwrap_or_default().rows;
    let shaping = or_warn(shaping, &mut warnings).unwrap_or_default().controllers;
    let findings = or_warn(overview, &mut warnings).unwrap_or_default().all_findings;
    let totals = or_warn(totals, &mut warnings);

    let lines = totals.as_ref().map(|it| it.lines.as_slice()).unwrap_or_default();
    let mut found = gather(&configured, &disabled, &shaping, &findings, lines);
    found.retain(|(address, facts)| address.contains(wanted) || facts.vmtas.contains(wanted));
    found.sort_by_key(|(address, _)| *address != wanted);
    let end = skipped.saturating_add(PAGE_SIZE);
    let shown = found.get(skipped..end.min(found.len())).unwrap_or_default();
    let (mut details, mut unrecorded) = (None, Vec::new());
    if totals.is_some() && !shown.is_empty() {
        let addresses: Vec<&str> = shown.iter().map(|it| it.0).collect();
        let mut question = all.with("by", "provider,source").question();
        question.filters.push(labels::filter(Label::Source, &addresses));
        for question in [all.with("by", "source").question(), question.clone()] {
            let lines = Box::pin(table::unrecorded(context, question)).await;
            unrecorded.extend(or_warn(lines, &mut warnings).unwrap_or_default());
        }
        details = or_warn(Box::pin(ask(context, question)).await, &mut warnings);
    }
    let mut sources = Vec::new();
    for (address, facts) in shown {
        let own = all.clone().only(Label::Source, address);
        sources.push(Source {
            address: (*address).to_owned(),
            names: Vec::from_iter(facts.vmtas.iter().copied()).join(", "),
            url: own.url(),
            listing: facts.listing(),
            is_blocked: facts.is_blocked(),
            states: facts.states(&disabled.diversions, &warm_ups),
            table: details
                .as_mut()
                .map(|it| facts.table(address, &own, &mut it.lines, &unrecorded)),
        });
    }
    let url = |since: &str, skip: &str| {
        links::page("sources", &[("since", since), ("find", wanted), ("skip", skip)])
    };
    response::html(&SourcesPage {
        frame: Frame::new(context, "sources"),
        since,
        wanted,
        spans: SPANS.map(|(key, label)| Choice::new(label, url(key, ""), key == since)),
        notes: details.map(|it| it.notes).unwrap_or_default(),
        warnings,
        sources,
        next: (end < found.len()).then(|| url(since, &end.to_string())),
    })
}

fn or_warn<T>(reply: Result<T, Status>, warnings: &mut Vec<Notice>) -> Option<T> {
    reply.map_err(|status| warnings.push(status.into())).ok()
}

async fn ask(context: &Context, question: Question) -> Result<Answer, Status> {
    let question = Question { times: false, ..question };
    let plan = question.plan(Timestamp::now().as_millis()).map_err(Status::invalid_argument)?;
    let reply = context.read(Lookups::outcomes, plan.request.clone()).await?;
    Ok(plan.answer(&reply, None))
}

/// Every address that is configured, blocked or has sent: those in trouble first, then the busiest.
fn gather<'a>(
    configured: &'a [CheckedSource],
    disabled: &'a DisabledSourcesReply,
    shaping: &'a [ListedController],
    findings: &'a [HealthFinding],
    totals: &'a [Line],
) -> Vec<(&'a str, Facts<'a>)> {
    let mut all = BTreeMap::<&str, Facts<'_>>::new();
    for source in configured {
        let facts = all.entry(&source.address).or_default();
        facts.vmtas.extend(source.vmtas.iter().map(String::as_str));
        facts.listings = &source.listings;
    }
    for block in &disabled.sources {
        all.entry(&block.source).or_default().blocks.push(block);
    }
    for line in totals {
        if let [Some(address)] = &line.values[..]
            && !address.is_empty()
        {
            all.entry(address).or_default().total = Some(line);
        }
    }
    for controller in shaping.iter().filter(|it| it.is_of_address()) {
        all.entry(&controller.subject).and_modify(|facts| facts.controllers.push(controller));
    }
    for finding in findings.iter().filter(|it| !causes::source(it).is_empty()) {
        all.entry(causes::source(finding)).or_default().findings.push(finding);
    }
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, facts)| {
        let events = facts.total.map(|line| labels::numbers(&line.counts).iter().sum::<u64>());
        Reverse((facts.is_listed() || facts.is_blocked(), events))
    });
    all
}

impl Facts<'_> {
    fn is_listed(&self) -> bool {
        self.listings.iter().any(|it| it.is_listed)
            || self.findings.iter().any(|it| it.is(Kind::SourceListed))
    }

    fn is_blocked(&self) -> bool {
        !self.blocks.is_empty()
            || self.controllers.iter().any(|it| is_block(it))
            || self.findings.iter().any(|it| it.is(Kind::SourceBlocked))
    }

    fn listing(&self) -> Badge {
        if self.is_listed() {
            ("critical", "Listed")
        } else if self.listings.is_empty() || self.listings.iter().any(|it| it.has_failed) {
            ("neutral", "Listings unknown")
        } else {
            ("neutral", "Not listed")
        }
    }

    fn states(&self, diversions: &[Diversion], warm_ups: &[WarmUpRow]) -> Vec<State> {
        let is_own = |vmta: &String| self.vmtas.contains(vmta.as_str());
        let listed = self.listings.iter().filter(|it| it.is_listed);
        let listed = listed.map(|it| (format!("By {}", it.blocklist), ""));
        let blocks = self.blocks.iter().map(|it| {
            let end = if it.until_ms > 0 { it.until_ms.time() } else { "it is enabled".to_owned() };
            let text =
                format!("Disabled for {} since {}, until {end}", it.queues, it.since_ms.time());
            (text, it.reason.as_str())
        });
        let diverted =
            diversions.iter().filter(|it| it.blocked.iter().any(is_own) || is_own(&it.substitute));
        let diverted =
            diverted.map(|it| (format!("Since {}, {}", it.since.time(), it.summary()), ""));
        let warming = warm_ups.iter().filter(|it| is_own(&it.vmta)).map(|it| {
            let WarmUpRow { domain, vmta, day, sent, limit, .. } = it;
            let (sent, limit) = (sent.grouped(), limit.of("recipient"));
            (format!("{domain}/{vmta}: day {day}, {sent} of {limit} today"), "")
        });
        let shaped = |blocked: bool| {
            self.controllers.iter().filter(move |it| is_block(it) == blocked).map(|it| {
                let (state, summary) = (it.state(), it.summary());
                (format!("At {}, adaptive shaping {summary}", state.provider), state.reply.as_str())
            })
        };
        let found = self.findings.iter().map(|it| (it.evidence.clone(), ""));
        let mut states = first_few(("warning", "Finding"), found);
        states.extend(first_few(("critical", "Listed"), listed));
        states.extend(first_few(("critical", "Blocked"), blocks.chain(shaped(true))));
        states.extend(first_few(("warning", "Limited"), shaped(false)));
        states.extend(first_few(("warning", "Diversion"), diverted));
        states.extend(first_few(("info", "Warm-up"), warming));
        states
    }

    /// Takes the lines of `address` out of those by provider and source.
    fn table(
        &self,
        address: &str,
        selection: &Selection,
        lines: &mut Vec<Line>,
        unrecorded: &[Line],
    ) -> Table {
        let is_own =
            |line: &mut Line| line.values.last().and_then(Option::as_deref) == Some(address);
        let lines: Vec<Line> = lines.extract_if(.., is_own).collect();
        let idle = table::line(Vec::new(), Counts::default(), &[]);
        let total = self.total.unwrap_or(&idle);
        Layout { selection, by: &[Label::Provider], total, unrecorded, max_rows: MAX_EACH }
            .table(&lines, |_| None)
    }
}

fn is_block(controller: &ListedController) -> bool {
    matches!(controller.state().phase, Some(Phase::BlockedSince(_)))
}

/// The first of some texts with their evidence, and the number of the rest.
fn first_few<'a>(badge: Badge, mut all: impl Iterator<Item = (String, &'a str)>) -> Vec<State> {
    let state = |(text, evidence): (String, &str)| State { badge, text, evidence: evidence.into() };
    let mut states: Vec<State> = all.by_ref().take(MAX_EACH).map(state).collect();
    let rest = all.count();
    states.extend((rest > 0).then(|| state((format!("And {rest} more"), ""))));
    states
}

#[cfg(test)]
mod tests {
    use convoy_proto::controllers::ControllerScope;
    use convoy_proto::shaping::Controller;

    use super::*;

    #[test]
    fn a_block_by_a_provider_is_shown_and_comes_first() {
        let configured = ["a", "b", "c", "d"]
            .map(|address| CheckedSource { address: address.into(), ..CheckedSource::default() });
        let shaping = [("b", None), ("c", Some(Phase::BlockedSince(1)))].map(|(address, phase)| {
            ListedController {
                scope: ControllerScope::SourceAddress.into(),
                subject: address.into(),
                controller: Some(Controller { phase, ..Controller::default() }),
                ..ListedController::default()
            }
        });
        let findings = [Kind::SourceBlocked.of("d", ""), Kind::MailStranded.of("a", "")];
        let disabled = DisabledSourcesReply::default();
        let found = gather(&configured, &disabled, &shaping, &findings, &[]);
        let shown = found.iter().map(|(name, it)| {
            let badges: String = it.states(&[], &[]).iter().map(|state| state.badge.1).collect();
            format!("{name}: {}; {badges}", it.is_blocked())
        });
        let expected = ["c: true; Blocked", "d: true; Finding", "a: false; ", "b: false; Limited"];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn an_address_has_only_its_own_states_and_trouble_comes_first() {
        let source = |name: &str, is_listed, has_failed| CheckedSource {
            address: name.into(),
            vmtas: vec![name.into()],
            listings: vec![SourceListing { blocklist: "bl.test".into(), is_listed, has_failed }],
            ..CheckedSource::default()
        };
        let configured =
            [source("a", false, true), source("b", false, false), source("c", true, true)];
        let block = DisabledSource { source: "d".into(), ..DisabledSource::default() };
        let disabled = DisabledSourcesReply { sources: vec![block], diversions: Vec::new() };
        let totals =
            ["b", ""].map(|it| table::line(vec![Some(it.into())], labels::counts([1; 10]), &[]));
        let warm_ups = vec![WarmUpRow { vmta: "a".into(), ..WarmUpRow::default() }; MAX_EACH + 3];
        let found = gather(&configured, &disabled, &[], &[], &totals);
        let shown =
            found.iter().map(|(name, it)| (*name, it.listing().1, it.states(&[], &warm_ups).len()));
        let expected = [
            ("c", "Listed", 1),
            ("d", "Listings unknown", 1),
            ("b", "Not listed", 0),
            ("a", "Listings unknown", MAX_EACH + 1),
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }
}
