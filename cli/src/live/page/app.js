// Fetches the view from `kubectl sluice ui` every second, and renders the page.

import { drawChart } from "./chart.js";
import { clock, fill, pill } from "./dom.js";
import { hasHeldText } from "./patch.js";
import { activeAttacks, attackCard, banner, banners, overloadCard, tiles } from "./summary.js";
import * as tables from "./tables.js";

const POLL_MS = 1000;
const REQUEST_TIMEOUT_MS = 5000;
// The ids of the controls whose values outlast a reload.
const SETTINGS = ["filter", "range", "grouping"];
const TRAFFIC = [
  { name: "Received", tone: "info", value: (traffic) => traffic.receivedPps },
  { name: "Dropped", tone: "bad", value: (traffic) => traffic.droppedPps },
  { name: "Audited", tone: "warn", value: (traffic) => traffic.auditedPps, optional: true },
];
const PASSED = [
  { name: "Not dropped", tone: "good", value: notDropped },
  { name: "Forwarded", tone: "info", value: (traffic) => traffic.forwardedPps, optional: true },
  { name: "Redirected", tone: "plain", value: (traffic) => traffic.redirectedPps, optional: true },
];
const WRONG_TOKEN = {
  title: "The token is missing or wrong.",
  message: "Open the whole address that kubectl sluice ui printed.",
};
const NO_ANSWER = {
  title: "kubectl sluice ui does not answer.",
  message: "Start it again, and open the address that it prints.",
};
const CANNOT_RENDER = {
  title: "The page cannot show the latest data.",
  message: "Reload it, or run kubectl sluice top.",
};

const control = (id) => document.getElementById(id);
let view = null;
// A title and a message while the page cannot get a view.
let failure = null;
let isPaused = false;

function notDropped({ receivedPps, droppedPps }) {
  return receivedPps == null ? null : Math.max(receivedPps - droppedPps, 0);
}

// Moves the token out of the address bar, where a shared screen would show it.
function token() {
  const given = new URLSearchParams(location.hash.slice(1)).get("token");
  if (given) {
    sessionStorage.setItem("token", given);
    history.replaceState(null, "", location.pathname);
  }
  return encodeURIComponent(sessionStorage.getItem("token") ?? "");
}

// Returns the latest view and no failure, or else the previous view and the failure.
async function fetchView() {
  const headers = { Authorization: `Bearer ${token()}` };
  try {
    const response = await fetch("api/view", { headers, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
    if (response.status === 401) return { view, failure: WRONG_TOKEN };
    return { view: await response.json(), failure: null };
  } catch {
    return { view, failure: NO_ANSWER };
  }
}

async function poll() {
  const latest = await fetchView();
  setTimeout(poll, POLL_MS);
  const isNew = latest.view?.timeMs !== view?.timeMs || latest.failure !== failure;
  if (isPaused || !isNew) return;
  view = latest.view;
  failure = latest.failure;
  render();
}

function connectionState(isStale) {
  if (isStale) return { state: "Disconnected", tone: "bad" };
  if (isPaused) return { state: "Paused", tone: "warn" };
  if (hasHeldText()) return { state: "Live, except the selection", tone: "warn" };
  return { state: "Live", tone: "good" };
}

function pageTitle(isStale, attackCount) {
  if (isStale) return "Disconnected · Sluice";
  return attackCount > 0 ? `(${attackCount}) Attack · Sluice` : "Sluice";
}

function render() {
  const isStale = failure != null || view?.operator.error != null;
  try {
    fill("banners", failure && banner("bad", failure.title, failure.message), view && banners(view));
    if (view) renderView(isStale);
  } catch (error) {
    fill("banners", banner("bad", CANNOT_RENDER.title, CANNOT_RENDER.message));
    fill("status", pill("Out of date", "bad"));
    throw error;
  }
  const { state, tone } = connectionState(isStale);
  fill("status", pill(view ? `${state} · ${clock(view.operator.answeredMs)}` : state, tone));
}

function renderView(isStale) {
  const main = document.querySelector("main");
  main.hidden = false;
  main.classList.toggle("stale", isStale);
  const attacks = activeAttacks(view);
  document.title = pageTitle(isStale, attacks.length);
  fill("tiles", tiles(view));
  const nowMs = view.operator.answeredMs;
  fill("attacks", attacks.map((attack) => attackCard(attack, nowMs)), view.overloads.map((overload) => overloadCard(overload, nowMs)));

  const filter = control("filter").value.trim().toLowerCase();
  const { samples, distinct } = view.sources;
  fill("rules", tables.rules(view, filter));
  fill("sample-count", samples > 0 && `${distinct} distinct in ${samples} samples`);
  fill("sources", tables.sources(view, filter, control("grouping").value));
  for (const list of ["sources", "targets", "ports"]) fill(`all-${list}`, tables.talkers(view, filter, list));
  fill("policies", tables.policies(view, filter));
  fill("backends", tables.backends(view, filter));
  fill("nodes", tables.nodes(view, filter));
  fill("ended", tables.endedAttacks(view, filter));

  // The charts come last, because the tables decide whether a scroll bar narrows the page.
  const rangeMs = control("range").value * 60_000;
  drawChart("traffic", view, rangeMs, TRAFFIC);
  drawChart("passed", view, rangeMs, PASSED);
}

control("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  control("pause").textContent = isPaused ? "Resume" : "Pause";
  control("pause").classList.toggle("warn", isPaused);
  render();
});
for (const id of SETTINGS) {
  control(id).value = sessionStorage.getItem(id) ?? control(id).value;
  control(id).addEventListener("input", () => {
    sessionStorage.setItem(id, control(id).value);
    render();
  });
}
addEventListener("resize", () => {
  if (view) render();
});
poll();
