//! Draws the traffic of an hour or a day as four bar charts, each with its own scale.

use convoy_proto::admin::{TrafficReply, TrafficStep};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Sparkline, Wrap};

use crate::commands::top::state::State;
use crate::commands::top::tables::{SERIES, Series, span_name};
use crate::format::plain;

/// The title and one row per chart.
pub(super) const ROWS_MIN: usize = 1 + SERIES.len();
pub(super) const ROWS_MAX: usize = 1 + 5 * SERIES.len();
/// The colours of [`SERIES`].
const COLOURS: [Color; 4] = [Color::Cyan, Color::Green, Color::Yellow, Color::Red];
/// The columns for a chart's name, total and peak.
const LABEL_WIDTH: u16 = 30;
/// The number of bar heights that one row can show.
const LEVELS_PER_ROW: u64 = 8;
const MINUTE_MS: u64 = 60_000;

/// How many of `rows` the charts can fill, as they all have the same height.
pub(super) const fn usable_rows(rows: usize) -> usize {
    if rows < ROWS_MIN { 0 } else { rows - (rows - 1) % SERIES.len() }
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, state: &State) {
    let [title, body] =
        area.layout(&Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]));
    let span = span_name(state.span);
    let text = match &state.traffic {
        Some(Ok(traffic)) => {
            let peak = match traffic.step_ms / MINUTE_MS {
                0 | 1 => "peak/min".to_owned(),
                minutes => format!("peak/{minutes}min"),
            };
            let heading = format!("last {span:<4} {:>9} {peak:>9} 1 {span} ago", "total");
            let rest = usize::from(area.width).saturating_sub(heading.len());
            frame.render_widget(Line::from(format!("{heading}{:>rest$}", " now")).bold(), title);
            let areas: [Rect; 4] = body.layout(&Layout::vertical([Constraint::Fill(1); 4]));
            for ((series, colour), area) in SERIES.into_iter().zip(COLOURS).zip(areas) {
                chart(frame, area, traffic, series, colour);
            }
            return;
        }
        Some(Err(reason)) => format!("No charts: {}", plain(reason)),
        None => "Waiting for the traffic counts.".to_owned(),
    };
    frame.render_widget(Line::from(format!("last {span}")).bold(), title);
    frame.render_widget(Paragraph::new(text).wrap(Wrap { trim: true }), body);
}

fn chart(frame: &mut Frame<'_>, area: Rect, traffic: &TrafficReply, series: Series, colour: Color) {
    let columns = Layout::horizontal([Constraint::Length(LABEL_WIDTH), Constraint::Fill(1)]);
    let ([label, bars], (name, count)) = (area.layout(&columns), series);
    let total: u64 = traffic.steps.iter().map(count).sum();
    let peak = peak(traffic, count);
    let text = Line::from(format!("{name:<9} {total:>9} {peak:>9}")).fg(colour);
    frame.render_widget(text, label.rows().next_back().unwrap_or_default());
    let levels = u64::from(bars.height) * LEVELS_PER_ROW;
    let heights = heights(&traffic.steps, count, usize::from(bars.width), levels);
    frame.render_widget(Sparkline::default().data(heights).max(levels).fg(colour), bars);
}

/// The highest count within a minute, or within one step if that is longer.
fn peak(traffic: &TrafficReply, count: fn(&TrafficStep) -> u64) -> u64 {
    let steps = usize::try_from(MINUTE_MS / traffic.step_ms.max(1)).unwrap_or(1);
    let windows = traffic.steps.windows(steps.min(traffic.steps.len()).max(1));
    windows.map(|window| window.iter().map(count).sum::<u64>()).max().unwrap_or(0)
}

/// The height of each column, from the mean of its steps. The highest column gets all `levels`, and
/// a column with any traffic at least one.
fn heights(
    steps: &[TrafficStep],
    count: fn(&TrafficStep) -> u64,
    columns: usize,
    levels: u64,
) -> Vec<u64> {
    let mean = |column: usize| {
        let first = column * steps.len() / columns;
        let end = ((column + 1) * steps.len() / columns).max(first + 1);
        let sum: u64 = steps.get(first..end).unwrap_or_default().iter().map(count).sum();
        sum as f64 / (end - first) as f64
    };
    let means: Vec<f64> = (0..columns).map(mean).collect();
    let highest = means.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    means.into_iter().map(|mean| (mean / highest * levels as f64).ceil() as u64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_is_a_count_of_recipients_and_no_extrapolation() {
        for (step_ms, counts, expected) in [
            (10_000, &[][..], 0),
            (10_000, &[300], 300),
            (10_000, &[5, 0, 0, 0, 0, 300, 7, 0], 307),
            (300_000, &[300, 20], 300),
        ] {
            let step = |&accepted| TrafficStep { accepted, ..TrafficStep::default() };
            let traffic = TrafficReply { step_ms, steps: counts.iter().map(step).collect() };
            assert_eq!(peak(&traffic, |step| step.accepted), expected, "{counts:?}");
        }
    }

    #[test]
    fn steps_are_spread_over_the_columns_and_small_counts_stay_visible() {
        for (counts, columns, expected) in [
            (&[][..], 2, &[0, 0][..]),
            (&[5], 0, &[]),
            (&[0, 1, 1000], 3, &[0, 1, 8]),
            (&[4, 4, 4, 4, 4], 2, &[8, 8]),
            (&[1, 2], 4, &[4, 4, 8, 8]),
        ] {
            let step = |&accepted| TrafficStep { accepted, ..TrafficStep::default() };
            let steps: Vec<_> = counts.iter().map(step).collect();
            assert_eq!(heights(&steps, |step| step.accepted, columns, 8), expected, "{counts:?}");
        }
    }
}
