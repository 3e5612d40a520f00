#!/usr/bin/env python3
"""Receives Sluice's address webhook, and assigns the Floating IP to the node's server at Hetzner Cloud.

HCLOUD_TOKEN must hold an API token that may write. The receiver has no authentication, so it listens only on loopback.
"""

import json
import os
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address, ip_network
from typing import Any
from urllib.parse import urlencode
from urllib.request import Request, urlopen

ENDPOINT = os.environ.get("HCLOUD_ENDPOINT", "https://api.hetzner.cloud/v1")
TOKEN = os.environ["HCLOUD_TOKEN"].strip()
PORT = int(os.environ.get("RECEIVER_PORT", "9480"))
# These labels of a Floating IP have the latest epoch and its time, so that they survive a restart and all receivers see them.
EPOCH_LABEL = "sluice.dev/epoch"
TIME_LABEL = "sluice.dev/epoch-time"
# A replaced leader has long stopped by then. A lower epoch then comes from a new installation.
EPOCH_LIFETIME_SECONDS = 300
API_TIMEOUT_SECONDS = 10
# The operator waits 30 s for an answer.
ACTION_TIMEOUT_SECONDS = 25

type Json = dict[str, Any]


class Refusal(Exception):
    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


def call(method: str, path: str, body: Json | None = None) -> Json:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    with urlopen(Request(ENDPOINT + path, data, headers, method=method), timeout=API_TIMEOUT_SECONDS) as response:
        answer: Json = json.load(response)
    return answer


def find_floating_ip(address: str) -> Json:
    """An IPv6 Floating IP is a whole /64."""
    page = 1
    while page:
        listing = call("GET", f"/floating_ips?page={page}&per_page=50")
        floating_ips: list[Json] = listing["floating_ips"]
        for floating_ip in floating_ips:
            if ip_address(address) in ip_network(floating_ip["ip"]):
                return floating_ip
        page = listing["meta"]["pagination"]["next_page"]
    raise Refusal(HTTPStatus.NOT_FOUND, f"the project has no Floating IP {address}")


def find_server(node: str, provider_id: str | None) -> int:
    """Without Hetzner's cloud controller, the server must have the node's name."""
    if provider_id and provider_id.startswith("hcloud://"):
        return int(provider_id.removeprefix("hcloud://"))
    servers = call("GET", "/servers?" + urlencode({"name": node}))["servers"]
    if not servers:
        raise Refusal(HTTPStatus.NOT_FOUND, f"the project has no server named {node}")
    return int(servers[0]["id"])


def record_epoch(floating_ip: Json, epoch: list[int]) -> None:
    """Refuses the call of a leader that has been replaced."""
    labels = floating_ip["labels"]
    latest = [int(number) for number in labels.get(EPOCH_LABEL, "0").split(".")]
    now = int(time.time())
    if epoch < latest and now < int(labels.get(TIME_LABEL, "0")) + EPOCH_LIFETIME_SECONDS:
        raise Refusal(HTTPStatus.CONFLICT, f"the epoch {epoch} is older than the label {EPOCH_LABEL}, {latest}")
    if epoch != latest:
        record = {EPOCH_LABEL: ".".join(str(number) for number in epoch), TIME_LABEL: str(now)}
        call("PUT", f"/floating_ips/{floating_ip['id']}", {"labels": labels | record})


def assign(floating_ip: Json, server: int) -> None:
    action = call("POST", f"/floating_ips/{floating_ip['id']}/actions/assign", {"server": server})["action"]
    deadline = time.monotonic() + ACTION_TIMEOUT_SECONDS
    while action["status"] == "running" and time.monotonic() < deadline:
        time.sleep(0.5)
        action = call("GET", f"/actions/{action['id']}")["action"]
    if action["status"] != "success":
        raise Refusal(HTTPStatus.BAD_GATEWAY, f"the assignment has the status {action['status']}: {action['error']}")


def move(request: Json) -> None:
    floating_ip = find_floating_ip(request["address"])
    server = find_server(request["node"], request["providerID"])
    record_epoch(floating_ip, request["epoch"])
    if floating_ip["server"] != server:
        assign(floating_ip, server)


class Handler(BaseHTTPRequestHandler):
    timeout = API_TIMEOUT_SECONDS

    def do_POST(self) -> None:
        try:
            move(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        except Refusal as refusal:
            self.answer(refusal.status, str(refusal))
        except OSError as error:
            self.answer(HTTPStatus.BAD_GATEWAY, f"Hetzner's API has failed: {error}")
        else:
            self.answer(HTTPStatus.OK, "")

    def answer(self, status: HTTPStatus, reason: str) -> None:
        """The operator shows the body of an error in the status."""
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.end_headers()
        self.wfile.write(reason.encode())


if __name__ == "__main__":
    # One call at a time keeps the check of the epoch and the assignment together.
    HTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
