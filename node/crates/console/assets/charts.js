// Draws the traffic charts of the overview with uPlot, from the data in `#series`.
{
  /**
   * @typedef {object} Series
   * @property {number} stepSeconds
   * @property {number[]} starts The start of each step, in seconds since 1970.
   * @property {Record<string, number[]>} counts The recipients of each step, by chart.
   */

  const FONT = "11px Inter, system-ui, sans-serif";
  const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
  const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
  /** @type {Map<HTMLElement, import("uplot")>} */
  const charts = new Map();

  /** The node's offset from UTC in seconds. Its time zone applies to the whole console. */
  const zoneOffset = () => {
    const zone = Number(document.body.dataset.zone);
    return Math.trunc(zone / 100) * 3600 + (zone % 100) * 60;
  };

  /** @param {number} seconds Since 1970, with the node's offset added. */
  const clock = (seconds) => new Date(seconds * 1000).toISOString().slice(11, 16);

  /**
   * Shows the value under the cursor, or else the latest.
   * @param {HTMLElement} figure
   * @param {import("uplot")} chart
   */
  const showReading = (figure, chart) => {
    const [times, rates] = chart.data;
    const at = chart.cursor.idx ?? times.length - 1;
    const when = chart.cursor.idx == null ? "now" : `at ${clock(times[at])}`;
    const reading = figure.querySelector(".reading");
    if (reading) reading.textContent = `${whole.format(rates[at] ?? 0)}/min ${when}`;
  };

  /**
   * @param {HTMLElement} plot
   * @returns {import("uplot").Axis[]}
   */
  const axes = (plot) => {
    const stroke = () => getComputedStyle(plot).outlineColor;
    const shared = { stroke, font: FONT, ticks: { show: false } };
    const grid = { stroke: () => getComputedStyle(plot).borderTopColor, width: 1 };
    const incrs = [5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60);
    const time = { incrs, size: 26, space: 64, grid: { show: false } };
    return [
      { ...shared, ...time, values: (_, splits) => splits.map(clock) },
      { ...shared, grid, size: 42, values: (_, splits) => splits.map((n) => compact.format(n)) },
    ];
  };

  /**
   * @param {HTMLElement} figure
   * @param {HTMLElement} plot
   */
  const create = (figure, plot) => {
    const size = () => ({ width: plot.clientWidth, height: plot.clientHeight });
    const stroke = () => getComputedStyle(plot).color;
    const fill = () => stroke().replace("rgb(", "rgba(").replace(")", ", 0.12)");
    /** @type {import("uplot").Options} */
    const options = {
      ...size(),
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: "traffic" }, points: { show: false } },
      scales: { x: { time: false }, y: { range: (_, __, max) => [0, Math.max(max * 1.1, 5)] } },
      series: [{}, { stroke, fill, width: 1.5, points: { show: false } }],
      axes: axes(plot),
      hooks: { setCursor: [(chart) => showReading(figure, chart)] },
    };
    const chart = new uPlot(options, [[], []], plot);
    new ResizeObserver(() => chart.setSize(size())).observe(plot);
    charts.set(figure, chart);
    return chart;
  };

  /**
   * @param {HTMLElement} figure
   * @param {Series} series
   */
  const draw = (figure, series) => {
    const [plot, total] = [figure.querySelector(".plot"), figure.querySelector("strong")];
    if (!(plot instanceof HTMLElement) || !total) return;
    const counts = series.counts[figure.dataset.chart ?? ""];
    total.textContent = whole.format(counts.reduce((sum, count) => sum + count, 0));
    // The last step has not ended, so it would look like a drop.
    const offset = zoneOffset();
    const times = series.starts.slice(0, -1).map((start) => start + offset);
    const rates = counts.slice(0, -1).map((count) => (count * 60) / series.stepSeconds);
    const chart = charts.get(figure) ?? create(figure, plot);
    chart.setData([times, rates]);
    showReading(figure, chart);
  };

  const drawAll = () => {
    const data = document.querySelector("#series data")?.getAttribute("value");
    if (!data) return;
    const series = JSON.parse(data);
    for (const figure of document.querySelectorAll("figure")) draw(figure, series);
  };

  for (const event of ["DOMContentLoaded", "convoy:refresh", "convoy:theme"]) {
    document.addEventListener(event, drawAll);
  }
}
