//! The benchmark report as a self-contained HTML page with tables and SVG plots.

use std::fmt::Write as _;

use super::report::Report;
use super::results::{Curve, Sample};
use super::scenarios::Scenario;
use super::systems::System;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 260.0;
const LEFT: f64 = 70.0;
const BOTTOM: f64 = 40.0;
/// A palette that colour-blind readers can distinguish.
const COLOURS: &[&str] = &[
    "#888888", "#0072b2", "#56b4e9", "#e69f00", "#000000", "#d55e00", "#009e73", "#cc79a7",
    "#999933", "#882255", "#332288",
];

const STYLE: &str = "body{font:15px sans-serif;max-width:1200px;margin:2em auto;padding:0 1em}\
    table{border-collapse:collapse;font-size:13px}td,th{padding:.3em .6em;text-align:right;\
    border-bottom:1px solid #ddd}td:first-child{text-align:left}svg{margin:1em 1em 0 0}\
    text{font:12px sans-serif}";

/// Renders the whole page.
#[must_use]
pub fn page(report: &Report) -> String {
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Convoy: \
         bench</title><style>{STYLE}</style><h1>Convoy compared with other servers</h1><p>{}. \
         Values are medians over all rounds; docs/development/benchmark.md explains the \
         metrics.</p>\n",
        report.machine()
    );
    if let Some(goals) = report.goals() {
        let _infallible = write!(page, "<h2>goals</h2>{}", table(&goals));
    }
    for scenario in &report.scenarios {
        let (name, about) = (scenario.name, scenario.description());
        let _infallible = write!(page, "<h2>{name}</h2><p>{about}</p>");
        page += &table(&report.rows(scenario));
        for (title, rows) in report.detail_tables(name) {
            let _infallible = write!(page, "<h3>{title}</h3>{}", table(&rows));
        }
        page += &bars(report, scenario);
        for curve in Curve::ALL {
            page += &lines(report, scenario, *curve);
        }
    }
    page + "</html>\n"
}

fn table(rows: &[Vec<String>]) -> String {
    let row = |row: &Vec<String>| {
        let cells = row.iter().map(|cell| cell.replace('&', "&amp;").replace('<', "&lt;"));
        let cells = cells.map(|cell| format!("<td>{cell}</td>"));
        format!("<tr>{}</tr>", cells.collect::<String>())
    };
    format!("<table>{}</table>\n", rows.iter().map(row).collect::<String>())
}

const fn colour(system: System) -> &'static str {
    COLOURS[system as usize % COLOURS.len()]
}

/// A bar chart of the scenario's headline metric: one bar per system, with a line from the minimum
/// to the maximum.
fn bars(report: &Report, scenario: &Scenario) -> String {
    let Some(figure) = scenario.method.headline() else { return String::new() };
    let systems = report.systems(scenario.name).into_iter();
    let found =
        systems.filter_map(|system| Some((system, report.spread(scenario.name, system, figure)?)));
    let found: Vec<_> = found.collect();
    let most = found.iter().map(|(_, spread)| spread.max).fold(1.0, f64::max);
    let x = |value: f64| 130.0 + value / most * (WIDTH - 200.0);
    let mut svg = format!("<svg width=\"{WIDTH}\" height=\"{}\">", found.len() * 26 + 24);
    for (n, (system, spread)) in found.iter().enumerate() {
        let y = n as f64 * 26.0;
        let _infallible = write!(
            svg,
            "<text x=\"0\" y=\"{text}\">{}</text>\
             <rect x=\"130\" y=\"{y}\" width=\"{:.1}\" height=\"20\" fill=\"{}\"/>\
             <path d=\"M{:.1} {middle}H{:.1}\" stroke=\"black\"/>\
             <text x=\"{:.1}\" y=\"{text}\">{:.0}</text>",
            system.name(),
            x(spread.median) - 130.0,
            colour(*system),
            x(spread.min),
            x(spread.max),
            x(spread.max) + 6.0,
            spread.median,
            text = y + 15.0,
            middle = y + 10.0,
        );
    }
    let below = found.len() * 26 + 16;
    svg + &format!("<text x=\"130\" y=\"{below}\">{}</text></svg>\n", figure.title())
}

/// A line chart with one curve per system, taken from its last run.
fn lines(report: &Report, scenario: &Scenario, curve: Curve) -> String {
    let points = |sample: &Sample| sample.curves.get(&curve).filter(|all| all.len() > 1).cloned();
    let last = |system: System| {
        let runs = report.runs.iter().rev().filter(|run| run.scenario == scenario.name);
        let mut runs = runs.filter(|run| run.system == system);
        runs.find_map(|run| points(run.result.as_ref().ok()?))
    };
    let systems = report.systems(scenario.name).into_iter();
    let found: Vec<_> = systems.filter_map(|system| Some((system, last(system)?))).collect();
    let all = || found.iter().flat_map(|(_, points)| points);
    let from = all().map(|(x, _)| *x).fold(f64::INFINITY, f64::min);
    let to = all().map(|(x, _)| *x).fold(from, f64::max);
    let most = all().map(|(_, y)| *y).fold(0.0, f64::max);
    if found.is_empty() || to <= from || most <= 0.0 {
        return String::new();
    }
    let place = |(x, y): &(f64, f64)| {
        let x = LEFT + (x - from) / (to - from) * (WIDTH - LEFT - 10.0);
        format!("{x:.1},{:.1}", HEIGHT - BOTTOM - y / most * (HEIGHT - BOTTOM - 20.0))
    };
    let mut svg = format!("<svg width=\"{WIDTH}\" height=\"{HEIGHT}\">");
    for (n, (system, points)) in found.iter().enumerate() {
        let path: Vec<String> = points.iter().map(place).collect();
        let _infallible = write!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke-width=\"2\" stroke=\"{colour}\"/>\
             <text x=\"{}\" y=\"{}\" fill=\"{colour}\">{}</text>",
            path.join(" "),
            LEFT + 10.0,
            30 + n * 15,
            system.name(),
            colour = colour(*system),
        );
    }
    let (axis, end) = (HEIGHT - BOTTOM, WIDTH - 10.0);
    let _infallible = writeln!(
        svg,
        "<path d=\"M{LEFT} 10V{axis}H{end}\" fill=\"none\" stroke=\"black\"/>\
         <text x=\"0\" y=\"25\">{most:.0}</text><text x=\"{LEFT}\" y=\"{below}\">{from:.0}</text>\
         <text x=\"{end}\" y=\"{below}\" text-anchor=\"end\">{to:.0} {}</text>\
         <text x=\"{LEFT}\" y=\"{lower}\">{}</text></svg>",
        curve.axis(),
        curve.title(),
        below = axis + 16.0,
        lower = axis + 32.0,
    );
    svg
}
