"""What the administrator of a new secure cluster does, however its nodes were installed."""

import base64
import http.client
import json
import re
import socket
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path

from kit import machine
from kit.waiting import until

PEER_PORT, SECURE_PORT, OPS_PORT = 9093, 9094, 9644
PORTS = {PEER_PORT, SECURE_PORT, OPS_PORT}
RECORD = "kept"
LIMIT_S = 90


def listening(host: str) -> set[str]:
    """The addresses of a host's listening TCP sockets."""
    lines = machine.run("nsenter", f"--net=/run/netns/{host}", "ss", "-Hltn").splitlines()
    return {line.split()[3] for line in lines}


class Browser:
    """Requests to a host's console. `name` is in the URL: `localhost` for a forwarded port."""

    def __init__(self, host: str, name: str, authority: Path) -> None:
        self.host, self.name = host, name
        self.tls = ssl.create_default_context(cafile=authority)
        self.headers = {"Content-Type": "application/json"}

    def request(self, path: str, body: object = None) -> tuple[int, str]:
        connection = http.client.HTTPConnection(self.name, OPS_PORT)
        plain = socket.create_connection((self.host, OPS_PORT), LIMIT_S)
        with self.tls.wrap_socket(plain, server_hostname=self.name) as connection.sock:
            method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
            connection.request(method, path, text, self.headers)
            response = connection.getresponse()
            if cookie := response.getheader("Set-Cookie"):
                self.headers["Cookie"] = cookie.partition(";")[0]
            return response.status, response.read().decode()

    def get(self, path: str) -> str:
        status, text = self.request(path)
        assert status == 200, f"{path} returns {status}: {text[:500]}"
        return text


def _console_shows_the_record(browser: Browser, password: str) -> None:
    files = re.findall(r'(?:src|href)="(console/\S+)"', browser.get("/"))
    assert "console/main.js" in files, files
    for file in files:
        browser.get(f"/{file}")
    records = "/v1/cluster/records?topic=t&partition=0&from=0"
    assert browser.request(records)[0] == 401, "the console shows records without a login"
    login = browser.request("/v1/session", {"user": "admin", "password": password})
    assert login[0] == 200, login
    assert len(json.loads(browser.get("/v1/cluster"))["nodes"]) == 3
    (record,) = json.loads(browser.get(records))["records"]
    assert base64.b64decode(record["value"]["base64"]).decode() == RECORD


def wait_until_healthy(admin: Callable[..., str]) -> None:
    failures = [""]

    def is_healthy() -> bool:
        try:
            admin("cluster", "status")
        except AssertionError as failure:
            failures.append(str(failure))
            return False
        return len(json.loads(admin("cluster", "describe", "--json"))["brokers"]) == 3

    until(is_healthy, lambda: f"three healthy nodes; {failures[-1]}", LIMIT_S, 0.5)


def use(
    admin: Callable[..., str], hosts: Sequence[str], secure: Path, console_name: str,
    ports: set[int] = PORTS,
) -> None:
    """`admin` runs a command of highwater, and `secure` is the directory of `security init`."""
    wait_until_healthy(admin)
    for host in hosts:
        found = {int(it.rpartition(":")[2]) for it in listening(host)}
        assert found == ports, f"{host} listens on {sorted(found)}, expected {sorted(ports)}"
    admin("topic", "create", "t", "--replication-factor", "3")
    admin("produce", "t", "--message", RECORD)
    assert admin("consume", "t", "--from-beginning", "--exit-at-end") == f"{RECORD}\n"
    settings = dict(it.split("=", 1) for it in (secure / "admin.kcat.conf").read_text().split())
    browser = Browser(hosts[0], console_name, secure / "ca.pem")
    _console_shows_the_record(browser, settings["sasl.password"])
