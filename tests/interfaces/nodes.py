"""Exit codes, JSON fields, routes and metric names: the interfaces that need running nodes."""

import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.waiting import until

from interfaces import json_fields, scenarios

TIMEOUT_S = 60
SETTINGS = ["group_initial_rebalance_delay_ms=0", "offsets_topic_partitions=1", "idle=sleep"]
METRIC = re.compile(r"^# TYPE (\S+ \S+)$", re.MULTILINE)
SINGLE_WORD_COMMANDS = ("produce", "consume", "top", "doctor")


@dataclass
class CommandLine:
    """Runs the binary against one broker, with a private home directory."""

    binary: Path
    home: Path
    address: str

    def start(self, line: str) -> subprocess.Popen[str]:
        environment = {
            "PATH": os.environ["PATH"], "HOME": str(self.home),
            "HIGHWATER_BOOTSTRAP_SERVER": self.address,
        }
        return subprocess.Popen(
            [self.binary, *shlex.split(line)], cwd=self.home, env=environment, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        with self.start(line) as process:
            try:
                out, errors = process.communicate(timeout=TIMEOUT_S)
            finally:
                process.kill()
        return subprocess.CompletedProcess(line, process.returncode, out, errors)


def output_interfaces(line: str, output: str) -> Iterator[str]:
    words = line.split()
    command = words[0] if words[0] in SINGLE_WORD_COMMANDS else " ".join(words[:2])
    unstable = scenarios.UNSTABLE_PATHS.get(command, ())
    for document in json_fields.documents(output):
        for path in json_fields.of_value(document):
            if not path.startswith(unstable):
                yield f"json {command} {path}"
        if command == "config describe":
            scope = "broker" if "--broker" in words else "topic"
            yield from (f"config {scope} {entry['key']}" for entry in document)


def run_scenarios(command_line: CommandLine, lines: str) -> Iterator[str]:
    for scenario in lines.strip().splitlines():
        code, line = scenario.split(" ", 1)
        done = command_line.run(line)
        if done.returncode != int(code):
            reason = done.stderr.strip()
            print(f"  `{line}` exits with {done.returncode}, not {code}: {reason}", file=sys.stderr)
            continue
        yield f"exit {scenario}"
        if "--json" in line.split():
            yield from output_interfaces(line, done.stdout)


def get(url: str) -> str | None:
    """The response body, or None if the route does not exist."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(url, timeout=TIMEOUT_S) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        return None if error.code == 404 else error.read().decode()


def http_interfaces(base_url: str) -> Iterator[str]:
    """Routes are requested; their fields are those that the node's OpenAPI document declares."""
    yield from (f"metric {metric}" for metric in METRIC.findall(get(f"{base_url}/metrics") or ""))
    api = json.loads(get(f"{base_url}/v1/openapi.json") or "{}")
    for route, methods in api.get("paths", {}).items():
        name = "live" if "group" in route else "t"
        if get(base_url + re.sub(r"\{\w+\}", name, route)) is None:
            continue
        yield f"route {route}"
        content = methods.get("get", methods.get("post"))["responses"]["200"].get("content", {})
        schema = content.get("application/json", {}).get("schema", {})
        yield from (f"json {route} {path}" for path in json_fields.of_schema(schema, api))


@contextmanager
def workload(command_line: CommandLine) -> Iterator[None]:
    """Creates the topic `t` and keeps a member in the group `live`, which has committed."""
    for line in (
        "topic create t -p 1", "produce t -k k -m v -H h=x",
        "group reset-offsets live --topic t --to-earliest --execute",
    ):
        done = command_line.run(line)
        assert done.returncode == 0, f"{line}: {done.stderr}"
    with command_line.start("consume t --group live") as member:
        try:
            until(
                lambda: "t(0)" in command_line.run("group describe live --members").stdout,
                "the member has its partition",
            )
            yield
        finally:
            member.terminate()


def of_standalone_node(binary: Path, home: Path) -> Iterator[str]:
    with Highwater(binary, home / "data", cores=1, sets=SETTINGS) as node:
        command_line = CommandLine(binary, home, node.address)
        with workload(command_line):
            yield from run_scenarios(command_line, scenarios.STANDALONE)
            yield from http_interfaces(node.operations)
    yield from run_scenarios(command_line, scenarios.STOPPED)
    for line in scenarios.ANY_EXIT_CODE:
        yield from output_interfaces(line, command_line.run(line).stdout)


def of_cluster(binary: Path, home: Path) -> Iterator[str]:
    with Cluster(binary, home, sets=SETTINGS) as cluster:
        command_line = CommandLine(binary, home, cluster.address)
        with workload(command_line):
            until(lambda: command_line.run("cluster status").returncode == 0, "a healthy cluster")
            for node in cluster.nodes.values():
                yield from http_interfaces(node.operations)
            yield from run_scenarios(command_line, scenarios.CLUSTER)


def interfaces(binary: Path) -> Iterator[str]:
    for probe in (of_standalone_node, of_cluster):
        with tempfile.TemporaryDirectory(prefix="highwater-interfaces-") as home:
            yield from probe(binary, Path(home))
