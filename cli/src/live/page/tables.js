// The tables of rules, sources, all traffic, policies, backends, nodes and ended attacks.

import { clipped, clock, duration, el, keyed, meter, originText, percent, pill, short, sum } from "./dom.js";
import { noticeFor } from "./summary.js";

const MAX_ROWS = 200;
const VERDICT_TONES = { drop: "bad", audited: "warn", pass: "good", redirect: "info" };

// A column is [heading, function from an item to its cell, optional class]. The filter searches all data of an item.
// `key` returns the values that identify an item.
function table({ items, key, filter, empty }, columns) {
  const matching = filter ? items.filter((item) => searchText(item).includes(filter)) : items;
  const headCell = ([heading, , className = "text"]) => el(`th.${className}`, heading);
  const bodyCell = (item, [heading, content, className = "text"]) => {
    const cell = el(`td.${className}`, content(item));
    cell.dataset.heading = heading;
    return cell;
  };
  const row = (item) => keyed(key(item), el("tr", columns.map((column) => bodyCell(item, column))));
  return [
    el("table", el("thead", el("tr", columns.map(headCell))), el("tbody", matching.slice(0, MAX_ROWS).map(row))),
    matching.length === 0 && el("p.empty", items.length ? "No row matches the filter." : empty),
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

function ruleCell(view, rule) {
  const withoutSamples = ["drop", "audited", "pass", "redirect"].includes(rule.verdict)
    ? emptyText(view, "sources", "No packet was sampled in the last 10 seconds.")
    : "Packets are listed under the rule that gave their verdict.";
  const packets = rule.samples.map(({ timeMs, node, packet }) =>
    keyed([timeMs, node, packet], el("div.note", `${clock(timeMs)} ${node} `, el("code", packet))));
  const cell = el("details", el("summary", rule.rule), packets.length ? packets : el("div.note", withoutSamples));
  return [cell, clipped(rule.policy)];
}

export function rules(view, filter) {
  const tone = (rule) => VERDICT_TONES[rule.verdict] ?? "plain";
  const key = (rule) => [rule.kind, rule.policy, rule.rule, rule.verdict];
  const empty = emptyText(view, "counters", "No rule has matched a packet.");
  return table({ items: view.rules, key, filter, empty }, [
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
  const items = grouping === "addresses" ? [...view.sources.addresses, ...view.sources.earlier] : view.sources[grouping];
  const empty = emptyText(view, "sources", "No dropped IP packet has been sampled.");
  return table({ items, key: (source) => [source.source], filter, empty }, [
    ["Source and latest packet", (source) => [el("code", source.source), origin(source), clipped(source.packet)], "stretch"],
    ["Rule", (source) => [source.rule, source.audited && [" ", pill("audited", "warn")], source.reason && clipped(source.reason)]],
    ["≈ Packets/s", (source) => rateWithMeter(source.estimatedPps, items[0].estimatedPps, source.audited ? "warn" : "bad"), "number"],
    ["Samples", (source) => source.samples || `last at ${clock(source.timeMs)}`, "number"],
  ]);
}

export function talkers(view, filter, list) {
  const empty = emptyText(view, "nodes", emptyText(view, "sources", "No packet was sampled in the last 10 seconds."));
  return table({ items: view.allTraffic[list], key: (talker) => [talker.name], filter, empty }, [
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
  const nodeCount = ({ kind, programmed, desired }) => (kind === "XdpAddressPool" ? "–" : `${programmed} / ${desired}`);
  const empty = emptyText(view, "policies", "There are no policies.");
  return table({ items: view.policies, key: (policy) => [policy.kind, policy.name], filter, empty }, [
    ["Policy", (policy) => [policy.name, el("span.muted", " ", policy.kind), detail(policy)], "stretch"],
    ["Mode", (policy) => policy.mode],
    ["Nodes", nodeCount, "number"],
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
  const empty = emptyText(view, "policies", "There are no load balancers.");
  return table({ items, key: (item) => [item.name, item.address], filter, empty }, [
    ["Load balancer and backend", (item) => [isFirst(item.name) && el("div.balancer", item.name, " ", health(item)), backend(item)], "stretch"],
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
  const empty = emptyText(view, "nodes", "There are no nodes.");
  return table({ items: view.nodes, key: (node) => [node.name], filter, empty }, [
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
  const empty = emptyText(view, "attacks", "No attack has ended recently.");
  return table({ items: ended, key: (attack) => [attack.target, attack.startedMs], filter, empty }, [
    ["Target", (attack) => el("code", attack.target)],
    ["Flood", (attack) => [attack.kinds ?? attack.vector, el("span.muted", " ", [attack.ports, attack.service, attack.name].filter(Boolean).join(" · "))], "stretch"],
    ["Peak packets/s", (attack) => short(attack.peak.packetsPerSecond), "number"],
    ["Lasted", (attack) => duration(attack.endedMs - attack.startedMs), "number"],
    ["Ended", (attack) => `${new Date(attack.endedMs).toLocaleDateString("en-CA")} ${clock(attack.endedMs)}`, "number"],
  ]);
}
