//! Draws the screen of `top`. Health gets its rows first, so that it is visible at any size.

mod charts;

use std::cmp::Reverse;

use convoy_proto::admin::{HealthFinding, HealthLevel, OverviewReply};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::Paragraph;
use tokio::time::Instant;

use super::causes::Causes;
use super::state::State;
use super::tables;
use crate::findings;
use crate::format::{ALL_MAIL_NOTE, age, plain};

/// From this many columns, the providers are shown with their outcomes.
const WIDE: u16 = 140;
/// From this many rows, empty lines separate the parts.
const TALL: u16 = 22;

pub(super) fn draw(frame: &mut Frame<'_>, state: &State, now: Instant) {
    let area = frame.area();
    let (banner, style) = banner(state, now);
    let reply = state.overview.as_ref().map(|(reply, _)| reply);
    let findings = match &state.failure {
        Some(reason) => wrap(&plain(reason), area.width, style.bold()),
        None => reply.map(|reply| finding_lines(reply, area.width)).unwrap_or_default(),
    };
    let nodes = reply.map(nodes).unwrap_or_default();
    let providers = reply.map(|reply| mail(reply, &state.causes, area.width)).unwrap_or_default();
    let banner = wrap(&banner, area.width, Style::new());
    let rows = layout(area, banner.len(), [findings.len(), nodes.len(), providers.len()]);
    frame.render_widget(Paragraph::new(banner).style(style.reversed().bold()), rows.banner);
    let old = if state.failure.is_some() { Style::new().dim() } else { Style::new() };
    frame.render_widget(fit(findings, rows.findings), rows.findings);
    frame.render_widget(fit(nodes, rows.nodes).style(old), rows.nodes);
    charts::draw(frame, rows.charts, state);
    if matches!(state.traffic, Some(Ok(_))) && !rows.charts.is_empty() {
        let y = rows.charts.bottom();
        let gap = Rect { y, height: rows.providers.y - y, ..area };
        frame.render_widget(Line::from(ALL_MAIL_NOTE).dim(), gap);
    }
    frame.render_widget(fit(providers, rows.providers).style(old), rows.providers);
    let keys = format!("q quit  h hour  d day  {}", plain(&state.place));
    frame.render_widget(Line::from(keys).dim(), rows.keys);
    if !state.has_colour {
        frame.buffer_mut().set_style(area, Style::new().fg(Color::Reset));
    }
}

/// The first line. While the node does not answer, the health that it last reported is not shown.
fn banner(state: &State, now: Instant) -> (String, Style) {
    let alarm = Style::new().red();
    match (&state.overview, &state.failure) {
        (None, None) => ("Waiting for the first answer.".to_owned(), Style::new()),
        (None, Some(_)) => ("NO ANSWER: health is unknown. Reconnecting.".to_owned(), alarm),
        (Some((_, at)), Some(_)) => {
            let age = age(now.saturating_duration_since(*at).as_secs());
            (format!("NO ANSWER: health is unknown, figures are {age} old. Reconnecting."), alarm)
        }
        (Some((reply, _)), None) => {
            let levels = reply.all_findings.iter().map(|one| one.level);
            (tables::headline(reply), colour(levels.fold(reply.level, i32::max)))
        }
    }
}

const fn colour_of(level: HealthLevel) -> Color {
    match level {
        HealthLevel::Ok => Color::Green,
        HealthLevel::Warning => Color::Yellow,
        HealthLevel::Critical => Color::Red,
    }
}

fn colour(level: i32) -> Style {
    Style::new().fg(colour_of(tables::level(level)))
}

/// Breaks `text` at spaces into lines of at most `width` characters, where its words allow that.
/// A command in backticks stays on one line, or is left out.
fn wrap(text: &str, width: u16, style: Style) -> Vec<Line<'static>> {
    let mut lines: Vec<String> = Vec::new();
    let (mut rest, mut is_command) = (text, false);
    let is_break = |c: char| {
        is_command = rest.starts_with("`mtactl ") || (is_command && c != '`');
        rest = &rest[c.len_utf8()..];
        c == ' ' && !is_command
    };
    let columns = |text: &str| Line::from(text).width();
    for word in text.split(is_break) {
        let is_cut = word.contains("`mtactl ") && columns(word) > usize::from(width);
        let word = if is_cut { "(widen the window for the command)" } else { word };
        match lines.last_mut() {
            Some(line) if columns(line) + columns(word) < usize::from(width) => {
                line.extend([" ", word]);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.into_iter().map(|line| Line::styled(line, style)).collect()
}

fn finding_lines(reply: &OverviewReply, width: u16) -> Vec<Line<'static>> {
    let lines = |one: &HealthFinding| wrap(&findings::line(one), width, colour(one.level));
    let warning = colour(HealthLevel::Warning.into());
    let waves = tables::waves(reply).into_iter().flat_map(|line| wrap(&line, width, warning));
    findings::of(reply).iter().flat_map(lines).chain(waves).collect()
}

/// The totals and the table of nodes. The least healthy come first, in case not all fit.
fn nodes(reply: &OverviewReply) -> Vec<Line<'static>> {
    let mut nodes = reply.nodes.clone();
    nodes.sort_by_key(|node| Reverse(tables::level(node.level)));
    let styles = nodes.iter().map(|node| match tables::level(node.level) {
        HealthLevel::Ok => Style::new(),
        HealthLevel::Warning | HealthLevel::Critical => colour(node.level).bold(),
    });
    let styles = [Style::new().bold()].into_iter().chain(styles);
    let table = tables::nodes(&nodes, &reply.missing).into_iter().zip(styles);
    let table = table.map(|(text, style)| Line::styled(text, style));
    [Line::from(tables::totals(reply))].into_iter().chain(table).collect()
}

/// The providers in trouble with their causes, and the top senders. An unusual sender comes first.
fn mail(reply: &OverviewReply, causes: &Causes, width: u16) -> Vec<Line<'static>> {
    let mut providers = with_heading(tables::providers(reply, width < WIDE));
    providers
        .extend(causes.queue_lines(reply).iter().flat_map(|line| wrap(line, width, Style::new())));
    let senders = with_heading(causes.sender_lines());
    let is_urgent =
        causes.senders.first().is_some_and(|first| first.is_unusual() && !first.stopped);
    let parts = if is_urgent { [senders, providers] } else { [providers, senders] };
    parts.concat()
}

fn with_heading(table: Vec<String>) -> Vec<Line<'static>> {
    let lines = table.into_iter().map(Line::from);
    lines.enumerate().map(|(n, line)| if n == 0 { line.bold() } else { line }).collect()
}

/// Cuts `lines` to the height of `area`, and says how many are left out.
fn fit(mut lines: Vec<Line<'static>>, area: Rect) -> Paragraph<'static> {
    let rows = usize::from(area.height);
    if lines.len() > rows && rows > 1 {
        let left_out = lines.split_off(rows - 1).len();
        lines.push(Line::from(format!("and {left_out} more")));
    }
    Paragraph::new(lines)
}

/// The areas of the screen. Any of them may be empty.
struct Areas {
    banner: Rect,
    findings: Rect,
    nodes: Rect,
    charts: Rect,
    providers: Rect,
    keys: Rect,
}

/// Divides the rows among the parts, given how many each could fill. Each part first gets a few
/// rows, in the order of importance, and then the rest is handed out.
fn layout(area: Rect, banner: usize, [findings, nodes, providers]: [usize; 3]) -> Areas {
    let gap = u16::from(area.height >= TALL);
    let mut left = usize::from(area.height - 3 * gap);
    let mut take = |wanted: usize| {
        let taken = wanted.min(left);
        left -= taken;
        taken
    };
    let banner = take(banner.min(4));
    let mut of_findings = take(findings.min(4));
    let mut of_nodes = take(nodes.min(5));
    let mut of_providers = take(providers.min(4));
    let keys = take(1);
    let mut charts = take(charts::ROWS_MIN);
    of_nodes += take(nodes - of_nodes);
    of_findings += take(findings.min(10) - of_findings);
    of_providers += take(providers.min(10) - of_providers);
    charts += take(charts::ROWS_MAX - charts);
    of_providers += take(providers - of_providers);
    let (mut y, keys) = (area.y, u16::from(keys > 0));
    let mut next = |gap: u16, rows: usize| {
        let height = u16::try_from(rows).unwrap_or_default();
        y += gap + height;
        Rect { y: y - height, height, ..area }
    };
    Areas {
        banner: next(0, banner),
        findings: next(0, of_findings),
        nodes: next(gap, of_nodes),
        charts: next(gap, charts::usable_rows(charts)),
        providers: next(gap, of_providers),
        keys: Rect { y: area.bottom() - keys, height: keys, ..area },
    }
}

#[cfg(test)]
mod tests;
