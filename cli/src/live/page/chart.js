// Draws rates over time as SVG. The legend shows the values under the pointer, or the latest ones.

import { clock, el, fill, short, svg } from "./dom.js";

const MARGIN = { left: 46, right: 8, top: 8, bottom: 22 };
const TIME_STEPS_MS = [15, 30, 60, 120, 300, 600].map((seconds) => seconds * 1000);
const TIME_LABEL_WIDTH = 90;

// Each series has a name, a tone, and a function from traffic to a rate. An optional series is hidden while it is zero.
export function drawChart(id, view, rangeMs, allSeries) {
  const box = document.getElementById(id);
  const width = box.clientWidth;
  const height = box.clientHeight;
  const start = view.timeMs - rangeMs;
  const points = (view.history ?? []).filter((point) => point.timeMs >= start);
  const hasTraffic = (series) => points.some((point) => valueAt(series, point) > 0);
  const shownSeries = allSeries.filter((series) => !series.optional || hasTraffic(series));
  const rates = shownSeries.flatMap((series) => points.map((point) => valueAt(series, point)));
  const ticks = rateTicks(Math.max(0, ...rates));

  const right = width - MARGIN.right;
  const bottom = height - MARGIN.bottom;
  const x = (time) => MARGIN.left + (Math.max(time - start, 0) / rangeMs) * (right - MARGIN.left);
  const y = (rate) => bottom - (rate / ticks.at(-1)) * (bottom - MARGIN.top);

  const attacks = view.attacks.filter((attack) => attack.startedMs != null).map((attack) => {
    const from = x(attack.startedMs);
    const to = x(attack.endedMs ?? view.timeMs);
    return svg("rect", { class: "attack-period", x: from, y: bottom + 1, width: Math.max(to - from, 0), height: 3 });
  });
  const rateAxis = ticks.map((rate) => [
    svg("line", { class: "grid", x1: MARGIN.left, x2: right, y1: y(rate), y2: y(rate) }),
    svg("text", { x: MARGIN.left - 8, y: y(rate) + 4, "text-anchor": "end" }, short(rate).replace(".0", "")),
  ]);
  const timeAxis = timeTicks(start, rangeMs, right - MARGIN.left)
    .filter((time) => x(time) < width - TIME_LABEL_WIDTH / 3)
    .map((time) => svg("text", { x: x(time), y: height - 4, "text-anchor": "middle" }, clock(time)));
  const curve = (series, run) => {
    const line = run.map((point) => `${x(point.timeMs).toFixed(1)},${y(valueAt(series, point)).toFixed(1)}`).join("L");
    return svg("g", { class: series.tone },
      svg("path", { class: "area", d: `M${x(run[0].timeMs)},${bottom}L${line}V${bottom}Z` }),
      svg("path", { class: "line", d: `M${line}h0` }));
  };
  const curves = shownSeries.map((series) => runs(points, series).map((run) => curve(series, run)));
  const cursor = svg("line", { class: "cursor", y1: MARGIN.top, y2: bottom });
  const label = `Packets per second: ${shownSeries.map((series) => series.name).join(", ")}`;
  box.replaceChildren(svg("svg", { width, height, role: "img", "aria-label": label }, rateAxis, timeAxis, attacks, curves, cursor));

  const showValues = () => {
    const distance = (point) => Math.abs(x(point.timeMs) - box.pointerX);
    const pointed = box.pointerX == null ? null : [...points].sort((a, b) => distance(a) - distance(b))[0];
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, pointed ? x(pointed.timeMs) : -1);
    const shownPoint = pointed ?? points.at(-1);
    const entries = shownSeries.map((series) =>
      el("span", el(`i.${series.tone}`), series.name, " ", el("b", short(valueAt(series, shownPoint)))));
    fill(`${id}-legend`, el("span", pointed ? clock(pointed.timeMs) : "packets/s"), entries);
  };
  box.onpointermove = box.onpointerleave = (event) => {
    box.pointerX = event.type === "pointerleave" ? null : event.clientX - box.getBoundingClientRect().left;
    showValues();
  };
  showValues();
}

function valueAt(series, point) {
  return point?.traffic ? series.value(point.traffic) : null;
}

// Splits the points where the value is unknown, so that an outage shows as a gap.
function runs(points, series) {
  const runs = [[]];
  for (const point of points) {
    if (valueAt(series, point) == null) runs.push([]);
    else runs.at(-1).push(point);
  }
  return runs.filter((run) => run.length > 0);
}

// Returns round rates from zero to at least `max`.
function rateTicks(max) {
  const rough = Math.max(max, 4) / 4;
  const magnitude = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].map((factor) => factor * magnitude).find((step) => step >= rough);
  return Array.from({ length: Math.ceil(Math.max(max, 4) / step) + 1 }, (_, index) => index * step);
}

function timeTicks(start, rangeMs, width) {
  const step = TIME_STEPS_MS.find((step) => (step / rangeMs) * width >= TIME_LABEL_WIDTH) ?? rangeMs;
  const ticks = [];
  for (let time = Math.ceil(start / step) * step; time <= start + rangeMs; time += step) ticks.push(time);
  return ticks;
}
