"""Generates the policies of the benchmark. Each input drops one marked source, and an edit changes only that line."""

import json
import random
import struct
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address
from itertools import batched

RULES_PER_FILTER = 1000
PREFIXES_PER_RULE = 64
# A node runs at most 64 filters. The others select no node.
FILTERS_ON_NODE = 60

type Json = dict[str, object]
# The text of each file, by name.
type Files = dict[str, str]


@dataclass(frozen=True)
class Input:
    name: str
    sizes: tuple[int, int, int]
    # These take the size and the marked source.
    files: Callable[[int, str], Files]
    nftables: Callable[[int, str], str] | None = None


def networks(count: int, length: int) -> list[str]:
    """Returns different prefixes below 100.0.0.0 in a random order. No two are adjacent, so none are merged."""
    step = 2 << (32 - length)
    starts = range(int(IPv4Address("11.0.0.0")), int(IPv4Address("100.0.0.0")), step)
    return [f"{IPv4Address(start)}/{length}" for start in random.Random(count).sample(starts, count)]


def header(kind: str, name: str) -> str:
    return f"---\napiVersion: sluice.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n"


def drop(name: str, match: Json) -> Json:
    return {"name": name, "action": "Drop", "match": match}


def drop_sources(name: str, prefixes: Iterable[str]) -> Json:
    return drop(name, {"sources": {"cidrs": list(prefixes)}})


def filter_text(name: str, rules: Iterable[Json], selector: str = "") -> str:
    lines = "".join(f"  - {json.dumps(rule)}\n" for rule in rules)
    return f"{header('XdpFilter', name)}{selector}  interfaces: {{names: [eth0]}}\n  rules:\n{lines}"


def filter_files(rules: Iterable[Json]) -> Files:
    parts = enumerate(batched(rules, RULES_PER_FILTER, strict=False))
    return {f"part-{number}.yaml": filter_text(f"part-{number}", part) for number, part in parts}


def ruleset(rules: Iterable[str], sets: str = "") -> str:
    chain = "chain input { type filter hook prerouting priority 0;\n" + "\n".join(rules) + "\n}"
    return f"flush ruleset\ntable ip bench {{\n{sets}\n{chain}\n}}\n"


def services(count: int) -> Iterator[tuple[str, str, int]]:
    """Yields a source, a protocol and a port for each rule."""
    draw = random.Random(count)
    for source in networks(count, 24):
        yield source, draw.choice(["TCP", "UDP"]), draw.randrange(1024, 60000)


def many_rules(count: int, marked: str) -> Files:
    rules = [
        drop(f"rule-{number}", {"sources": {"cidrs": [source]}, "protocols": [protocol], "destinationPorts": [port]})
        for number, (source, protocol, port) in enumerate(services(count - 1))
    ]
    return filter_files([*rules, drop_sources("marked", [marked])])


def many_rules_for_nftables(count: int, marked: str) -> str:
    rules = [f"ip saddr {source} {protocol.lower()} dport {port} drop" for source, protocol, port in services(count - 1)]
    return ruleset([*rules, f"ip saddr {marked} drop"])


def prefix_lists(count: int, marked: str) -> Iterable[tuple[str, ...]]:
    return batched([*networks(count - 1, 24), marked], PREFIXES_PER_RULE, strict=False)


def many_prefixes(count: int, marked: str) -> Files:
    return filter_files(drop_sources(f"list-{number}", part) for number, part in enumerate(prefix_lists(count, marked)))


def many_prefixes_for_nftables(count: int, marked: str) -> str:
    return ruleset(f"ip saddr {{ {', '.join(part)} }} drop" for part in prefix_lists(count, marked))


def many_filters(count: int, marked: str) -> Files:
    files = {"marked.yaml": filter_text("marked", [drop_sources("marked", [marked])])}
    for number, sources in enumerate(batched(networks(5 * (count - 1), 24), 5, strict=True), 1):
        rules = [drop_sources(f"rule-{position}", [source]) for position, source in enumerate(sources)]
        selector = "" if number < FILTERS_ON_NODE else f"  nodeSelector: {{matchLabels: {{site: s{number}}}}}\n"
        files[f"team-{number}.yaml"] = filter_text(f"team-{number}", rules, selector)
    return files


def filter_of_set(name: str) -> str:
    return filter_text("edge", [drop("listed", {"sources": {"sets": [name]}})])


def large_set(count: int, marked: str) -> Files:
    objects = f"{header('XdpAddressSet', 'listed')}  files: [listed.txt]\n{filter_of_set('listed')}"
    return {"listed.txt": "\n".join([*networks(count - 1, 32), marked]) + "\n", "edge.yaml": objects}


def large_set_for_nftables(count: int, marked: str) -> str:
    elements = ",\n".join([*networks(count - 1, 32), marked])
    listed = f"set listed {{ type ipv4_addr; flags interval; elements = {{ {elements} }} }}"
    return ruleset(["ip saddr @listed drop"], listed)


def chain_of_sets(count: int, marked: str) -> Files:
    links = [f"{header('XdpAddressSet', f'link-{number}')}  sets: [link-{number + 1}]\n" for number in range(1, count)]
    last = f"{header('XdpAddressSet', f'link-{count}')}  entries: [{{cidr: {marked}}}]\n"
    return {"links.yaml": "".join(links), "last.yaml": last, "edge.yaml": filter_of_set("link-1")}


def bad_prefixes(count: int) -> Files:
    prefixes = [network.replace("/", "-") for network in networks(count, 24)]
    parts = enumerate(batched(prefixes, PREFIXES_PER_RULE, strict=False))
    return filter_files(drop_sources(f"list-{number}", part) for number, part in parts)


def load_balancers(count: int, varied_weight: int) -> Files:
    """Each has three backends. One weight of the first varies, because a node may lack room for the last."""
    files = {"fleet.yaml": "addressPools: [{name: all, prefixes: [198.18.0.0/16], namespaces: [default]}]\n"}
    for number in range(1, count + 1):
        weights = [1, 1, varied_weight if number == 1 else 1]
        spec = {
            "interfaces": {"names": ["eth0"]},
            "addresses": [str(IPv4Address("198.18.0.0") + number)],
            "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
            "healthCheck": {"enabled": False},
            "backends": {"static": [{"address": f"192.0.2.{host}", "weight": weight} for host, weight in enumerate(weights, 10)]},
        }
        files[f"web-{number}.yaml"] = f"{header('XdpLoadBalancer', f'web-{number}')}  {json.dumps(spec)}\n"
    return files


def capture(frames: Iterable[bytes]) -> bytes:
    """Returns a pcap file with 1,000 Ethernet frames per second."""
    records = (
        struct.pack("<4I", number // 1000, number % 1000 * 1000, len(frame), len(frame)) + frame
        for number, frame in enumerate(frames)
    )
    return struct.pack("<I2H4I", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 1) + b"".join(records)


EXTRA_FILTER = {"extra.yaml": filter_text("extra", [drop_sources("extra", ["203.0.113.0/24"])])}
INPUTS = [
    Input("rules", (100, 1_000, 10_000), many_rules, many_rules_for_nftables),
    Input("prefixes in rules", (256, 2_560, 25_600), many_prefixes, many_prefixes_for_nftables),
    Input("filters", (2, 20, 200), many_filters),
    Input("addresses in a set", (10_000, 100_000, 1_000_000), large_set, large_set_for_nftables),
    Input("sets in a chain", (10, 100, 1_000), chain_of_sets),
]
