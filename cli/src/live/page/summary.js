// The top of the page: banners, headline numbers and active attacks.

import { clock, duration, el, keyed, originText, percent, pill, short, sum } from "./dom.js";

const PART_NAMES = { policies: "Policies", nodes: "Nodes", counters: "Counters", attacks: "Attacks", sources: "Sources" };
const MAX_PROBLEMS = 3;
const UNKNOWN_TILE = { value: "–", note: "unknown" };
const CAUSES = { failed: "out of date", late: "incomplete" };
const STATES = {
  Stopped: ["Stopped", "good"],
  PartlyStopped: ["Partly stopped", "warn"],
  Passing: ["Passing", "bad"],
};
const MEASURING = ["Measuring", "plain"];
const OVERLOAD_PHASES = {
  Enforced: ["Above its capacity", "warn"],
  AwaitingApproval: ["Awaiting approval", "warn"],
  Observed: ["Observing only", "warn"],
  Doubtful: ["May be real clients", "warn"],
};

export function activeAttacks(view) {
  return view.attacks.filter((attack) => attack.endedMs == null);
}

// Returns the notice that a part is missing or out of date as a whole.
export function noticeFor(view, part) {
  return view.notices.find((notice) => notice.part === part && notice.cause !== "late");
}

export function banner(tone, title, message) {
  return el(`div.banner.${tone}`, el("b", title), " ", message);
}

export function banners(view) {
  const { error, answeredMs } = view.operator;
  const notices = view.notices.filter((notice) => notice.cause !== "disabled").map(({ part, cause, message }) =>
    banner("warn", `${PART_NAMES[part]} are ${CAUSES[cause] ?? "not shown"}:`, message));
  const outage = `The operator is unreachable. This data is from ${clock(answeredMs)}. Nodes keep their last policies.`;
  const omitted = view.otherProblems.length - MAX_PROBLEMS;
  return [
    error != null && banner("bad", outage, el("div", error)),
    notices,
    view.problems.map((problem) => banner("warn", "Not applied:", problem)),
    view.otherProblems.slice(0, MAX_PROBLEMS).map((problem) => banner("warn", "Problem:", problem)),
    omitted > 0 && banner("warn", `${omitted} more:`, "kubectl sluice status lists all problems."),
  ];
}

function tile(name, { value, note, tone = "plain" }) {
  return el("div.tile", el("h2", name), el(`div.value.${tone}`, value), el("div.muted", note));
}

// Each tile shows a dash while its part of the view is missing or out of date.
export function tiles(view) {
  const definitions = [
    { name: "Active attacks", part: "attacks", contents: attackTile },
    { name: "Received", part: "nodes", contents: receivedTile },
    { name: "Dropped", part: "counters", contents: droppedTile },
    { name: "Nodes", part: "nodes", contents: nodeTile },
    { name: "Policies", part: "policies", contents: policyTile },
    { name: "Backends", part: "policies", contents: backendTile },
  ];
  return definitions.map(({ name, part, contents }) => tile(name, noticeFor(view, part) ? UNKNOWN_TILE : contents(view)));
}

function attackTile(view) {
  const attacks = activeAttacks(view);
  if (attacks.length === 0) return { value: 0, note: view.overloads.length > 0 ? "unusual traffic" : "none detected" };
  const passing = count(attacks, (attack) => attack.state === "Passing" || attack.state === "PartlyStopped");
  if (passing > 0) return { value: attacks.length, note: `${passing} not stopped`, tone: "bad" };
  const isMeasured = attacks.every((attack) => attack.state != null);
  return { value: attacks.length, note: isMeasured ? "all stopped" : "measuring", tone: "warn" };
}

function receivedTile(view) {
  const { receivedPps, receivedBps } = view.traffic ?? {};
  const note = receivedBps == null ? "on interfaces with a policy" : `≈ ${short(receivedBps)} bit/s`;
  return { value: packetRate(receivedPps), note };
}

function droppedTile(view) {
  const { receivedPps, droppedPps, droppedBps } = view.traffic ?? {};
  const share = receivedPps > 0 ? `${percent(Math.min(droppedPps / receivedPps, 1))} · ` : "";
  return { value: packetRate(droppedPps), note: `${share}${short(droppedBps)} bit/s` };
}

function nodeTile({ nodes }) {
  const connected = count(nodes, (node) => node.agent === "connected");
  const findings = sum(nodes, (node) => sum(node.nics, (nic) => nic.findings.length));
  return ratioTile(connected, nodes.length, `connected${countSuffix(findings, "NIC finding")}`, "bad");
}

function policyTile({ policies }) {
  const ready = count(policies, (policy) => policy.ready);
  const rollouts = count(policies, (policy) => policy.rollout);
  const hasFailure = policies.some((policy) => !policy.ready && !policy.rollout);
  return ratioTile(ready, policies.length, `ready${countSuffix(rollouts, "rollout")}`, hasFailure ? "bad" : "warn");
}

function backendTile({ balancers }) {
  const healthy = sum(balancers, (balancer) => balancer.healthy);
  const total = sum(balancers, (balancer) => balancer.total);
  return ratioTile(healthy, total, "healthy", "bad");
}

function ratioTile(good, total, note, toneIfIncomplete) {
  return { value: `${good} / ${total}`, note, tone: good < total ? toneIfIncomplete : "plain" };
}

function packetRate(pps) {
  return [short(pps), el("small", " packets/s")];
}

function count(items, test) {
  return items.filter(test).length;
}

// Returns a suffix such as " · 2 rollouts", or nothing for zero.
function countSuffix(number, noun) {
  if (number === 0) return "";
  return ` · ${number} ${noun}${number > 1 ? "s" : ""}`;
}

export function attackCard(attack, nowMs) {
  const rates = [fact("Arriving", trafficRate(attack.arriving)), fact("Passing", trafficRate(attack.passing))];
  return card(attack, STATES[attack.state] ?? MEASURING, rates, nowMs);
}

// Shows traffic that may come from real clients.
export function overloadCard(overload, nowMs) {
  const usual = overload.usual.packetsPerSecond > 0 && fact("Usual", trafficRate(overload.usual));
  return card(overload, OVERLOAD_PHASES[overload.phase] ?? [overload.phase, "plain"], usual, nowMs);
}

function card(flood, [state, tone], rates, nowMs) {
  const command = flood.phase === "AwaitingApproval" ? "approve" : "describe";
  const advice = flood.advice ?? flood.message;
  const section = el(`section.attack.${tone}`,
    el("header", el("h2", flood.kinds ?? flood.vector, el("span.muted", " on "), flood.target), pill(state, tone)),
    el("dl",
      flood.service != null && fact("Target", flood.service),
      flood.ports != null && fact("Ports", flood.ports),
      rates,
      fact("Peak", trafficRate(flood.peak)),
      flood.droppedBy != null && fact("Dropped by", flood.droppedBy),
      flood.nodes != null && fact("Nodes", flood.nodes),
      fact("Active for", flood.startedMs == null ? "–" : duration(nowMs - flood.startedMs))),
    advice != null && el("p.message", advice),
    flood.sources != null && sources(flood.sources),
    flood.patterns.map(pattern),
    el("p.command", el("span.muted", command === "approve" ? "To drop it: " : "Details: "),
      el("code", `kubectl sluice mitigations ${command} ${flood.name}`)));
  return keyed([flood.target, flood.startedMs], section);
}

function fact(name, value) {
  return el("div", el("dt", name), el("dd", value));
}

function trafficRate(rate) {
  return rate == null ? "–" : `${short(rate.packetsPerSecond)} packets/s · ${short(rate.bitsPerSecond)} bit/s`;
}

function sources({ samples, addresses, forged, prefixes = [], countries = [], systems = [] }) {
  const entry = (item) => el("span.field", [item.prefix, originText(item)].filter(Boolean).join(" "), " ", el("span.muted", percent(item.share, 1)));
  return el("div.sources.pattern",
    el("p.muted", `Sources: ${addresses} in ${samples} samples.`, forged != null && ` They look forged: ${forged}.`),
    forged == null && [prefixes, countries, systems].map((list) => list.length > 0 && el("div.fields", list.map(entry))));
}

function pattern({ attackShare, baselineMatches, baselineSamples, fields = [], tcpdump }) {
  const baseline = baselineSamples ? `${baselineMatches} of ${baselineSamples} ordinary samples` : "was not tested on ordinary traffic";
  return el("div.pattern",
    el("div.fields", fields.map(({ field, value }) => el("span.field", el("span.muted", field), " ", value))),
    el("p.muted", `Matches ${percent(attackShare, 1)} of the attack and ${baseline}.`),
    el("p.command", el("span.muted", "tcpdump: "), el("code", tcpdump)));
}
