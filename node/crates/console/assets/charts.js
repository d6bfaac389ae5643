// Draws each `figure` with uPlot, from the `data` in the element before it. Its legend shows the
// totals, or the step under the cursor, and switches series off and on.
{
  /**
   * @typedef {object} Series
   * @property {string} name
   * @property {string} key Selects the colour. `previous` is dashed, and never stacked.
   * @property {(number | null)[]} counts One for each step; null if it is not known.
   *
   * @typedef {object} Data
   * @property {boolean} isStacked
   * @property {boolean} isPercent The counts are percentages, which have no total.
   * @property {string[]} bounds The start of each step and the end, as `2026-01-31 14:30`.
   * @property {Series[]} series
   */

  const FONT = "12px Inter, system-ui, sans-serif";
  const DAY = 1440;
  /** The possible distances between the labels of the time axis, in minutes. */
  const TICKS = [1, 5, 10, 15, 30, 60, 120, 180, 360, 720];
  const TICK_WIDTH = 64;
  const whole = new Intl.NumberFormat("en");
  const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 2 });
  const date = new Intl.DateTimeFormat("en", { month: "short", day: "numeric", timeZone: "UTC" });

  /** @param {HTMLElement} figure */
  const show = (figure) => {
    /** @type {Data} */
    let data;
    /** @type {import("uplot") | undefined} */
    let chart;
    /** @type {HTMLButtonElement[]} The legend's button for each series. */
    let buttons = [];

    const unit = () => (data.isPercent ? "%" : "");
    /** @param {number} number Of a series. */
    const isShown = (number) => buttons[number].ariaPressed === "true";
    /** @param {Series} series */
    const isArea = (series) => data.isStacked && series.key !== "previous";
    /** @param {number} at Of a bound. The server has applied the time zone. */
    const minutes = (at) => Date.parse(`${data.bounds[at].replace(" ", "T")}Z`) / 60000;

    /** @param {import("uplot")} plot */
    const tickDistance = (plot) => {
      const span = minutes(data.bounds.length - 1) - minutes(0);
      const least = (span * TICK_WIDTH) / Math.max(plot.width - TICK_WIDTH, TICK_WIDTH);
      return TICKS.find((tick) => tick >= least) ?? Math.ceil(least / DAY) * DAY;
    };

    /** @param {import("uplot")} plot */
    const ticks = (plot) => {
      const distance = tickDistance(plot);
      const rounded = data.bounds.map((_, at) => Math.floor(minutes(at) / distance));
      const all = [...plot.data[0]];
      return all.filter((at) => (at ? rounded[at] > rounded[at - 1] : minutes(0) % distance === 0));
    };

    /**
     * @param {import("uplot")} plot
     * @param {number} at
     */
    const tickLabel = (plot, at) => {
      const isDate = tickDistance(plot) >= DAY || minutes(at) % DAY === 0;
      return isDate ? date.format(minutes(at) * 60000) : data.bounds[at].slice(11, 16);
    };

    /**
     * @param {HTMLElement} box
     * @returns {import("uplot").Axis[]}
     */
    const axes = (box) => {
      const line = { stroke: () => getComputedStyle(box).borderTopColor, width: 1 };
      const shared = { stroke: () => getComputedStyle(box).color, font: FONT, grid: line };
      const powers = [...(data.isPercent ? [-2, -1] : []), ...Array(15).keys()];
      const incrs = powers.flatMap((power) => [1, 2, 5].map((n) => Number(`${n}e${power}`)));
      const time = { ...shared, size: 30, ticks: { ...line, size: 5 }, splits: ticks };
      const value = { ...shared, size: 48, ticks: { show: false }, incrs };
      return [
        { ...time, values: (plot, splits) => splits.map((at) => tickLabel(plot, at)) },
        { ...value, values: (_, splits) => splits.map((n) => compact.format(n) + unit()) },
      ];
    };

    /** The series' numbers in the order of drawing: a higher area lies behind a lower one. */
    const layers = () => {
      const all = [...data.series.keys()];
      const areas = all.filter((number) => isArea(data.series[number]));
      return [...areas.toReversed(), ...all.filter((number) => !areas.includes(number))];
    };

    /** @returns {import("uplot").AlignedData} */
    const points = () => {
      const tops = data.bounds.map(() => 0);
      const lines = data.series.map((series, number) => {
        const { counts } = series;
        // A step needs a point at its end.
        const values = data.isStacked ? [...counts, ...counts.slice(-1)] : counts;
        if (!isShown(number)) return values.map(() => null);
        return isArea(series) ? values.map((count, at) => (tops[at] += count ?? 0)) : values;
      });
      return [[...lines[0].keys()], ...layers().map((number) => lines[number])];
    };

    const stepUnderCursor = () => {
      if (chart?.cursor.idx == null) return null;
      const at = Math.floor(chart.posToVal(chart.cursor.left ?? 0, "x"));
      return data.isStacked ? Math.min(at, data.bounds.length - 2) : chart.cursor.idx;
    };

    const showReading = () => {
      const at = stepUnderCursor();
      const [from, until] = at == null ? [0, data.bounds.length - 1] : [at, at + 1];
      const reading = figure.querySelector(".reading");
      // In a line, the unfinished step looks like a drop.
      const rest = !data.isStacked && until === data.bounds.length - 1 ? ", still counting" : "";
      if (reading) reading.textContent = `${data.bounds[from]} to ${data.bounds[until]}${rest}`;
      data.series.forEach(({ counts }, number) => {
        const part = counts.slice(from, until);
        const sum = part.map(Number).reduce((a, b) => a + b, 0);
        // Detail is removed from the oldest steps first.
        const count = part[0] == null ? "–" : whole.format(sum);
        const share = at == null || part[0] == null ? "" : `${compact.format(sum)}%`;
        buttons[number].children[1].textContent = data.isPercent ? share : count;
      });
    };

    /** @param {Series} series */
    const legendButton = ({ name, key }) => {
      const [button, text] = [document.createElement("button"), document.createElement("span")];
      text.textContent = button.title = name;
      button.append(text, document.createElement("strong"));
      button.dataset.chart = key;
      button.ariaPressed = "true";
      button.addEventListener("click", () => {
        button.ariaPressed = String(button.ariaPressed !== "true");
        chart?.setData(points());
      });
      return button;
    };

    /**
     * @param {number} number
     * @returns {import("uplot").Series}
     */
    const style = (number) => {
      const colour = () => getComputedStyle(buttons[number], "::before").color;
      const shared = { stroke: colour, points: { show: false } };
      if (!data.isStacked) return { ...shared, width: 2 };
      const paths = uPlot.paths.stepped?.({ align: 1, alignGaps: 1 });
      if (isArea(data.series[number])) return { ...shared, paths, fill: colour, width: 0 };
      return { ...shared, paths, width: 1.25, dash: [4, 3].map((n) => n * devicePixelRatio) };
    };

    /** @param {HTMLElement} box */
    const create = (box) => {
      buttons = data.series.map(legendButton);
      figure.querySelector(".keys")?.replaceChildren(...buttons);
      const size = () => ({ width: box.clientWidth, height: box.clientHeight });
      const least = data.isPercent ? 0.5 : 5;
      /** @type {import("uplot").Options} */
      const options = {
        ...size(),
        legend: { show: false },
        cursor: { y: false, drag: { x: false }, points: { show: false } },
        scales: {
          x: { time: false },
          y: { range: (_, __, max) => [0, Math.max(max * 1.05, least)] },
        },
        series: [{}, ...layers().map(style)],
        axes: axes(box),
        hooks: { setCursor: [showReading] },
      };
      const plot = new uPlot(options, points(), box);
      new ResizeObserver(() => plot.setSize(size())).observe(box);
      return plot;
    };

    const draw = () => {
      const json = figure.previousElementSibling?.querySelector("data")?.getAttribute("value");
      const box = figure.querySelector(".plot");
      if (!json || !(box instanceof HTMLElement)) return;
      data = JSON.parse(json);
      chart ??= create(box);
      chart.setData(points());
      showReading();
    };

    draw();
    for (const event of ["convoy:refresh", "convoy:theme"]) document.addEventListener(event, draw);
  };

  document.addEventListener("DOMContentLoaded", () => {
    document.querySelectorAll("figure").forEach(show);
  });
}
