// The top of the page: banners, headline numbers and active attacks.

import { clock, duration, el, originText, percent, pill, short, sum } from "./dom.js";

const PART_NAMES = { policies: "Policies", nodes: "Nodes", counters: "Counters", attacks: "Attacks", sources: "Sources" };
const MAX_PROBLEMS = 3;
const CAUSES = { failed: "out of date", late: "incomplete" };
// The phase Enforced only means that nodes should load the rules.
const ENFORCED = {
  everywhere: ["Dropping", "good"],
  partly: ["Dropping on some nodes", "warn"],
  nowhere: ["No node drops it", "bad"],
};
const ANNOUNCED = {
  everywhere: ["Announced to routers", "good"],
  partly: ["Announced to some routers", "warn"],
  nowhere: ["No router has it", "bad"],
};
const BY_REACH = { Enforced: ENFORCED, Announced: ANNOUNCED };
const PHASES = {
  AwaitingApproval: ["Awaiting approval", "warn"],
  Observed: ["Observing only", "warn"],
  Doubtful: ["May be real clients", "warn"],
  Unmitigated: ["Not mitigated", "bad"],
  Rejected: ["Rejected", "bad"],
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

function tile(name, value, note, tone = "plain") {
  return el("div.tile", el("h2", name), el(`div.value.${tone}`, value), el("div.muted", note));
}

export function tiles(view) {
  const known = (part, name, ...rest) => (noticeFor(view, part) ? tile(name, "–", "unknown") : tile(name, ...rest));
  const ratio = (good, all, note, tone = "bad") => [`${good} / ${all}`, note, good < all ? tone : "plain"];
  const count = (items, test) => items.filter(test).length;
  const attacks = activeAttacks(view);
  const open = count(attacks, (attack) => attack.dropping !== "everywhere");
  const attackNote = open ? `${open} not fully dropped` : attacks.length ? "rules are enforced" : "none detected";
  const { receivedPps, receivedBps, droppedPps, droppedBps } = view.traffic ?? {};
  const share = receivedPps > 0 ? `${percent(Math.min(droppedPps / receivedPps, 1))} · ` : "";
  const rollouts = count(view.policies, (policy) => policy.rollout);
  const policyTone = view.policies.some((policy) => !policy.ready && !policy.rollout) ? "bad" : "warn";
  const findings = sum(view.nodes, (node) => sum(node.nics, (nic) => nic.findings.length));
  const also = (number, noun) => (number ? ` · ${number} ${noun}${number > 1 ? "s" : ""}` : "");
  const perSecond = (value) => [short(value), el("small", " packets/s")];
  return [
    known("attacks", "Active attacks", attacks.length, attackNote, attacks.length ? "bad" : "plain"),
    known("nodes", "Received", perSecond(receivedPps), receivedBps == null ? "on interfaces with a policy" : `≈ ${short(receivedBps)} bit/s`),
    known("counters", "Dropped", perSecond(droppedPps), `${share}${short(droppedBps)} bit/s`),
    known("nodes", "Nodes",
      ...ratio(count(view.nodes, (node) => node.agent === "connected"), view.nodes.length, `connected${also(findings, "NIC finding")}`)),
    known("policies", "Policies",
      ...ratio(count(view.policies, (policy) => policy.ready), view.policies.length, `ready${also(rollouts, "rollout")}`, policyTone)),
    known("policies", "Backends",
      ...ratio(sum(view.balancers, (balancer) => balancer.healthy), sum(view.balancers, (balancer) => balancer.total), "healthy")),
  ];
}

export function attackCard(attack, nowMs) {
  const [phase, tone] = BY_REACH[attack.phase]?.[attack.dropping] ?? PHASES[attack.phase] ?? [attack.phase, "plain"];
  const fact = (name, value) => el("div", el("dt", name), el("dd", value));
  const command = attack.phase === "AwaitingApproval" ? "approve" : "describe";
  return el(`section.attack.${tone}`,
    el("header", el("h2", attack.vector, el("span.muted", " on "), attack.target), pill(phase, tone)),
    el("dl",
      fact(attack.dropping === "nowhere" ? "Matching" : "Dropping", `${short(attack.matchedPps)} packets/s`),
      fact("Peak", `${short(attack.peak.packetsPerSecond)} packets/s · ${short(attack.peak.bitsPerSecond)} bit/s`),
      fact("Usual", `${short(attack.usual.packetsPerSecond)} packets/s`),
      fact("Nodes", attack.nodes ?? "–"),
      fact("Active for", attack.startedMs == null ? "–" : duration(nowMs - attack.startedMs))),
    attack.message != null && el("p.message", attack.message),
    attack.sources != null && sources(attack.sources),
    attack.patterns.map(pattern),
    el("p.command", el("span.muted", command === "approve" ? "To drop it: " : "Details: "),
      el("code", `kubectl sluice mitigations ${command} ${attack.name}`)));
}

function sources({ samples, addresses, forged, prefixes = [], countries = [], systems = [] }) {
  const entry = (item) => el("span.field", [item.prefix, originText(item)].filter(Boolean).join(" "), " ", el("span.muted", percent(item.share, 1)));
  return el("div.pattern",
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
