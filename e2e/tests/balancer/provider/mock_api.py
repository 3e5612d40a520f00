"""Mocks the part of Hetzner Cloud's API that the example receiver uses. An assignment moves a route on the test's router.

The server edge-N has the id N. The API fails while the working directory has the file `failing`, and an action runs while it has `slow`.
"""

import json
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

OTHER = {"id": 6, "ip": "2001:db8:f::/64", "server": None, "labels": {}}
FLOATING_IP = {"id": 7, "ip": "203.0.113.10", "server": None, "labels": {"owner": "shop"}}


def action(server):
    if Path("slow").exists():
        return {"action": {"id": server, "status": "running", "error": None}}
    subprocess.run(["ip", "route", "replace", FLOATING_IP["ip"], "via", f"192.0.2.{10 + server}"], check=True)
    FLOATING_IP["server"] = server
    print(f"moved to edge-{server}", flush=True)
    return {"action": {"id": server, "status": "success", "error": None}}


def answer(method, path, query, body):
    match method, path:
        case "GET", ["floating_ips"] if query["page"] == ["1"]:
            return {"floating_ips": [OTHER], "meta": {"pagination": {"next_page": 2}}}
        case "GET", ["floating_ips"]:
            return {"floating_ips": [FLOATING_IP], "meta": {"pagination": {"next_page": None}}}
        case "GET", ["servers"]:
            return {"servers": [{"id": int(query["name"][0].removeprefix("edge-"))}]}
        case "PUT", ["floating_ips", "7"] if body["labels"]["owner"] == "shop":
            FLOATING_IP["labels"] = body["labels"]
            return {"floating_ip": FLOATING_IP}
        case "POST", ["floating_ips", "7", "actions", "assign"]:
            return action(body["server"])
        case "GET", ["actions", server]:
            return action(int(server))
    raise ValueError(f"unexpected request: {method} {path} {body}")


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        if self.headers["Authorization"] != "Bearer secret" or Path("failing").exists():
            self.send_error(503)
            return
        url = urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        result = answer(self.command, url.path.split("/")[2:], parse_qs(url.query), body)
        self.send_response(201 if self.command == "POST" else 200)
        self.end_headers()
        self.wfile.write(json.dumps(result).encode())

    do_GET = do_POST = do_PUT = respond


HTTPServer(("127.0.0.1", 8081), Handler).serve_forever()
