// The tables of rules, sources, all traffic, policies, backends, nodes and ended attacks.

import { clipped, clock, duration, el, meter, originText, percent, pill, short, sum } from "./dom.js";
import { noticeFor } from "./summary.js";

const MAX_ROWS = 200;
const VERDICT_TONES = { drop: "bad", audited: "warn", pass: "good", redirect: "info" };

// A column is [heading, function from an item to its cell, optional class]. The filter searches all data of an item.
function table(items, filter, emptyText, columns) {
  const matching = filter ? items.filter((item) => searchText(item).includes(filter)) : items;
  if (matching.length === 0) return el("p.empty", items.length ? "No row matches the filter." : emptyText);
  const cellClass = ([, , name = "text"]) => name;
  const row = (tag, content) => el("tr", columns.map((column) => el(`${tag}.${cellClass(column)}`, content(column))));
  return [
    el("table",
      el("thead", row("th", ([heading]) => heading)),
      el("tbody", matching.slice(0, MAX_ROWS).map((item) => row("td", ([, cell]) => cell(item))))),
    matching.length > MAX_ROWS && el("p.empty", `Use the filter to find the other ${matching.length - MAX_ROWS} rows.`),
  ];
}

function searchText(value) {
  if (typeof value === "string") return value.toLowerCase();
  return value && typeof value === "object" ? Object.values(value).map(searchText).join(" ") : "";
}

// An empty table must not suggest that all is well when its data is missing.
function emptyText(view, part, text) {
  const notice = noticeFor(view, part);
  return notice ? `Not shown: ${notice.message}` : text;
}

function rateWithMeter(rate, max, tone) {
  return el("span.rate", meter(rate / max, tone), el("span", short(rate)));
}

// The rules whose packets the user has opened. The tables are rebuilt at each refresh.
const openRules = new Set();

function ruleCell(view, rule) {
  const key = JSON.stringify([rule.kind, rule.policy, rule.rule, rule.verdict]);
  const withoutSamples = ["drop", "audited", "pass", "redirect"].includes(rule.verdict)
    ? emptyText(view, "sources", "No packet was sampled in the last 10 seconds.")
    : "Packets are listed under the rule that gave their verdict.";
  const packets = rule.samples.map(({ timeMs, node, packet }) => el("div.note", `${clock(timeMs)} ${node} `, el("code", packet)));
  const cell = el("details", el("summary", rule.rule), packets.length ? packets : el("div.note", withoutSamples));
  cell.open = openRules.has(key);
  cell.addEventListener("toggle", () => {
    if (cell.open) openRules.add(key);
    else openRules.delete(key);
  });
  return [cell, clipped(rule.policy)];
}

export function rules(view, filter) {
  const tone = (rule) => VERDICT_TONES[rule.verdict] ?? "plain";
  return table(view.rules, filter, emptyText(view, "counters", "No rule has matched a packet."), [
    ["Rule", (rule) => ruleCell(view, rule), "stretch"],
    ["Verdict", (rule) => pill(rule.verdict, tone(rule))],
    ["Packets/s", (rule) => rateWithMeter(rule.pps, view.rules[0].pps, tone(rule)), "number"],
    ["Bit/s", (rule) => short(rule.bps), "number"],
    ["Total", (rule) => short(rule.packets), "number"],
  ]);
}

function origin(item) {
  return item.origin != null && clipped(originText(item.origin));
}

export function sources(view, filter, grouping) {
  const items = view.sources[grouping];
  return table(items, filter, emptyText(view, "sources", "No dropped IP packet was sampled in the last 10 seconds."), [
    ["Source and latest packet", (source) => [el("code", source.source), origin(source), clipped(source.packet)], "stretch"],
    ["Rule", (source) => [source.rule, source.audited && [" ", pill("audited", "warn")]]],
    ["≈ Packets/s", (source) => rateWithMeter(source.estimatedPps, items[0].estimatedPps, source.audited ? "warn" : "bad"), "number"],
    ["Samples", (source) => source.samples, "number"],
  ]);
}

export function talkers(view, filter, list) {
  const empty = emptyText(view, "nodes", emptyText(view, "sources", "No packet was sampled in the last 10 seconds."));
  return table(view.allTraffic[list], filter, empty, [
    [list === "ports" ? "Port" : "Address", (talker) => [el("code", talker.name), origin(talker)], "stretch"],
    ["≈ Packets/s", (talker) => short(talker.estimatedPps), "number"],
    ["≈ Bit/s", (talker) => short(talker.estimatedBps), "number"],
    ["Dropped", (talker) => percent(talker.droppedShare), "number"],
  ]);
}

export function policies(view, filter) {
  const state = ({ rollout, ready, reason }) => {
    if (!rollout) return ready ? pill("Ready", "good") : pill(reason || "Pending", "bad");
    return pill(rollout.phase, ["Halted", "RolledBack"].includes(rollout.phase) ? "bad" : "warn");
  };
  const detail = ({ rollout, ready, message }) => {
    if (!rollout) return !ready && el("div.note", message);
    return el("div.note", meter(rollout.updated / rollout.total, "info"), " ", rollout.message);
  };
  return table(view.policies, filter, emptyText(view, "policies", "There are no policies."), [
    ["Policy", (policy) => [policy.name, el("span.muted", " ", policy.kind), detail(policy)], "stretch"],
    ["Mode", (policy) => policy.mode],
    ["Nodes", (policy) => `${policy.programmed} / ${policy.desired}`, "number"],
    ["State", state],
  ]);
}

export function backends(view, filter) {
  const items = view.balancers.flatMap(({ backends, ...balancer }) => {
    const allPps = sum(backends, (backend) => backend.pps);
    return (backends.length ? backends : [{ address: "–" }]).map((backend) => ({ ...balancer, ...backend, allPps }));
  });
  const health = ({ healthy, total }) => pill(`${healthy} / ${total} healthy`, healthy === total && total > 0 ? "good" : "bad");
  const backend = ({ address, unhealthy }) =>
    [el("code", address), unhealthy != null && [" ", pill("Unhealthy", "bad"), el("div.note", unhealthy)]];
  const isFirst = firstOfGroup();
  return table(items, filter, emptyText(view, "policies", "There are no load balancers."), [
    ["Load balancer and backend", (item) => [isFirst(item.name) && el("div", item.name, " ", health(item)), backend(item)], "stretch"],
    ["Packets/s", (item) => rateWithMeter(item.pps, item.allPps, "info"), "number"],
    ["Share", (item) => (item.allPps ? percent(item.pps / item.allPps) : "–"), "number"],
    ["Drops/s", (item) => short(item.droppedPps), "number"],
  ]);
}

// Returns a function that tells whether its argument differs from that of the previous call.
function firstOfGroup() {
  let previous;
  return (name) => {
    const isFirst = name !== previous;
    previous = name;
    return isFirst;
  };
}

export function nodes(view, filter) {
  const max = view.nodes.reduce((max, node) => Math.max(max, node.traffic?.receivedPps ?? 0), 0);
  return table(view.nodes, filter, emptyText(view, "nodes", "There are no nodes."), [
    ["Node", (node) => node.name],
    ["Agent", (node) => pill(node.agent, node.agent === "connected" ? "good" : "bad")],
    ["Received/s", (node) => rateWithMeter(node.traffic?.receivedPps, max, "info"), "number"],
    ["Dropped/s", (node) => rateWithMeter(node.traffic?.droppedPps, max, "bad"), "number"],
    ["NICs", (node) => node.nics.map(nic), "stretch"],
    ["Kernel", (node) => el("span.muted", node.kernel)],
  ]);
}

function nic({ name, driver, up, speedMbps, rxQueues, xdpMode, findings }) {
  const speed = speedMbps && (speedMbps >= 1000 ? `${speedMbps / 1000} Gbit/s` : `${speedMbps} Mbit/s`);
  const facts = [driver, up ? speed : "down", `${rxQueues} RX queue${rxQueues === 1 ? "" : "s"}`].filter(Boolean);
  return el("div.nic",
    el("code", name), " ", el("span.muted", facts.join(" · ")), " ",
    xdpMode !== "" && pill(`XDP ${xdpMode}`, xdpMode === "generic" ? "warn" : "info"),
    findings.map((finding) => el("div.note.warn", finding)));
}

export function endedAttacks(view, filter) {
  const ended = view.attacks.filter((attack) => attack.endedMs != null);
  return table(ended, filter, emptyText(view, "attacks", "No attack has ended recently."), [
    ["Target", (attack) => el("code", attack.target)],
    ["Vector", (attack) => [attack.vector, el("span.muted", " ", attack.name)], "stretch"],
    ["Peak packets/s", (attack) => short(attack.peak.packetsPerSecond), "number"],
    ["Lasted", (attack) => duration(attack.endedMs - attack.startedMs), "number"],
    ["Ended", (attack) => `${new Date(attack.endedMs).toLocaleDateString("en-CA")} ${clock(attack.endedMs)}`, "number"],
  ]);
}
