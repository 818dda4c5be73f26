"""Runs every client's checks against one broker and reports; started by `run`.

Each client is a program of its own that prints one JSON line per check. Here those lines become
the report, and whatever a client owed but did not report becomes a failure.
"""

import argparse
import contextlib
import itertools
import json
import os
import queue
import secrets
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import api_versions
import install
import log_verify
from behaviours import CONSUMER_PROTOCOL, OF_GROUPS
from behaviours import BEHAVIOURS, CLIENTS, COMPACTED, LIMITS, LOG_VERIFY, NAMES, QUICK, QUIET
from behaviours import owed_by
from broker import Broker
from checks import LARGE_RECORD_BYTES
from disturbances import Changes, Killings
from kit import packages
from kit.environments import TESTS
from kit.secure_clients import METHODS

# One check of one client. A check waits TIMEOUT_S at most for an answer, a few times in a row;
# the longest of a healthy client, a session that expires, takes some ten seconds.
CHECK_LIMIT_S = 60
# All checks of one client; a healthy one needs about a minute. The matrix as a whole is bounded
# by this times the number of clients, and each is started again after a check that hung.
CLIENT_LIMIT_S = 300
# While nodes come and go a call may fail, as with any cluster: most clients leave it to the
# program to ask for topics and groups again, and a producer without idempotence doubles records.
TRIES_WHILE_DISTURBED = 4
# With KIP-848 the broker sets what classic members set themselves.
SESSIONS = ("group_consumer_session_timeout_ms=6000", "group_consumer_heartbeat_interval_ms=300")


def options():
    parser = argparse.ArgumentParser(
        prog="scripts/interop/run",
        description="Tests a Kafka-protocol broker with clients written by others.",
    )
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument(
        "--bootstrap", metavar="HOST:PORT[,...]", help="a broker or cluster that runs already"
    )
    target.add_argument("--start", metavar="HIGHWATER", help="a binary to start and to stop")
    target.add_argument("--install-only", action="store_true", help="install the clients, no test")
    parser.add_argument(
        "--cluster", action="store_true",
        help="start three nodes, so that every topic has three replicas",
    )
    parser.add_argument(
        "--security", choices=METHODS,
        help="start three secure nodes; mtls and oauth are for --clients confluent,java",
    )
    meanwhile = parser.add_mutually_exclusive_group()
    meanwhile.add_argument(
        "--kill", dest="disturbance", action="store_const", const=Killings,
        help="kill the nodes of the cluster in turn meanwhile",
    )
    meanwhile.add_argument(
        "--change", dest="disturbance", action="store_const", const=Changes,
        help="meanwhile a node joins and leaves, partitions move, and nodes are restarted",
    )
    parser.add_argument("--clients", default=",".join(CLIENTS), help="default: %(default)s")
    parser.add_argument(
        "--group-protocol", choices=("classic", "consumer"), default="classic",
        help="consumer: only the behaviours of groups, and the clients that have KIP-848",
    )
    subset = parser.add_mutually_exclusive_group()
    subset.add_argument("--only", metavar="CHECK,CHECK", help="run these checks alone")
    subset.add_argument("--quick", action="store_true", help="the subset for CI")
    parser.add_argument("--peer", choices=("highwater", "kafka"), help="has no effect")
    parser.add_argument("--json", action="store_true", help="one JSON document on stdout")
    chosen = parser.parse_args()
    if chosen.disturbance and not chosen.cluster or chosen.cluster and not chosen.start:
        parser.error("--kill and --change need --cluster, and that needs --start")
    if chosen.security and (not chosen.start or chosen.disturbance is Changes):
        parser.error("--security needs --start, and excludes --change")
    chosen.clients = chosen.clients.split(",")
    every = QUICK if chosen.quick else NAMES
    every = [name for name in every if name not in QUIET] if chosen.disturbance else every
    os.environ["GROUP_PROTOCOL"] = chosen.group_protocol
    if chosen.group_protocol == "consumer":
        every = [name for name in every if name in OF_GROUPS]
        chosen.clients = [
            name for name in chosen.clients if name in CONSUMER_PROTOCOL or name not in CLIENTS
        ]
    chosen.only = chosen.only.split(",") if chosen.only else list(every)
    for name, known in ((chosen.clients, CLIENTS), (chosen.only, NAMES)):
        unknown = sorted(set(name) - set(known))
        if unknown:
            parser.error(f"unknown: {', '.join(unknown)}; known: {', '.join(known)}")
    return chosen


class Report:
    """Collects results and prints each as it comes, to stderr when stdout is for JSON."""

    def __init__(self, as_json):
        self.results = []
        self.versions = {}
        self.as_json = as_json
        self.out = sys.stderr if as_json else sys.stdout

    def say(self, text=""):
        print(text, file=self.out, flush=True)

    def add(self, client, check, status, ms, note=None):
        self.results.append(
            {"client": client, "check": check, "status": status, "ms": ms, "note": note}
        )
        self.tell(client, check, status, ms, note)

    def tell(self, client, check, status, ms, note):
        word = {"ok": "ok   ", "skip": "limit", "fail": "FAIL "}[status]
        line = f"{word}  {client:<12} {check:<20} {ms:>6} ms"
        self.say(f"{line}  {note}" if note else line)

    def count(self, status):
        return sum(result["status"] == status for result in self.results)

    def table(self, clients):
        """Behaviours down, clients across; a dot where that client does not owe it."""
        cell = {(r["client"], r["check"]): r["status"] for r in self.results}
        tested = {check for _, check in cell}
        cell.update({key: "limit" for key in LIMITS if key[1] in tested})
        words = {"ok": "ok", "skip": "limit", "fail": "FAIL", "limit": "limit", None: "."}
        self.say()
        self.say(f"{'':<20} " + " ".join(f"{client:<12}" for client in clients))
        for name, meaning, _ in BEHAVIOURS:
            row = [cell.get((client, name)) for client in clients]
            if any(row):
                cells = " ".join(f"{words[status]:<12}" for status in row)
                self.say(f"{name:<20} {cells} {meaning}")
        for client, reason in sorted({(client, why) for (client, _), why in LIMITS.items()}):
            if client in clients:
                self.say(f"limit: {client}: {reason}")
        for result in self.results:
            if result["status"] == "skip":
                self.say(f"limit: {result['client']}: {result['check']}: {result['note']}")
        self.say()

    def close(self, clients, seconds):
        """Prints the summary; returns the exit code."""
        self.table(clients)
        failed, skipped = self.count("fail"), self.count("skip")
        summary = f"interop: {self.count('ok')} passed, {failed} failed"
        if self.as_json:
            document = {
                "versions": self.versions,
                "checks": self.results,
                "passed": self.count("ok"),
                "failed": failed,
                "skipped": skipped,
                "seconds": round(seconds, 1),
            }
            print(json.dumps(document, indent=1))
        self.say(f"{seconds:.0f} s")
        self.say(summary + (f", {skipped} at a client's limit" if skipped else ""))
        return 1 if failed or not self.count("ok") else 0


def program(client):
    """The command that runs a client's checks, without the arguments all of them take."""
    if client == "java":
        classpath = f"{install.JAVA_CLASSES}:{install.JAVA_LIBRARIES}/*"
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
        return ["java", "-Xmx256m", quiet, "-cp", classpath, "highwater.interop.Main"]
    if client in install.GO_PROGRAMS:
        return [str(packages.CACHE / "go" / client)]
    if client == "rdkafka":
        return [str(packages.CACHE / "rdkafka-target" / "release" / "rdkafka")]
    if client == "kafkajs":
        path = f"NODE_PATH={install.NODE_MODULES}"
        return ["env", path, "node", str(install.HERE / "kafkajs" / "main.js")]
    if client == "kcat":
        return [str(TESTS.python), str(install.HERE / "kcat.py")]
    python = TESTS.python if client == "confluent" else TESTS.python
    return [str(python), str(install.HERE / f"{client.replace('-', '_')}_client.py")]


def versions(clients):
    """The versions that really are installed, by client."""
    found = {}
    if "kcat" in clients:
        text = packages.run(["kcat", "-V"])
        found["kcat"] = next(line for line in text.splitlines() if line.startswith("Version"))
        if f"Version {install.KCAT_VERSION} " not in found["kcat"]:
            packages.say(f"kcat is not {install.KCAT_VERSION}, for which this suite was written")
    if "confluent" in clients:
        code = "import confluent_kafka as c; print(c.__version__, 'librdkafka', c.libversion()[0])"
        found["confluent"] = packages.run([TESTS.python, "-c", code]).strip()
    for client in sorted({"kafka-python", "aiokafka"} & set(clients)):
        code = f"import importlib.metadata as m; print(m.version({client!r}))"
        found[client] = packages.run([TESTS.python, "-c", code]).strip()
    if "java" in clients:
        (jar,) = install.JAVA_LIBRARIES.glob("kafka-clients-*.jar")
        found["java"] = jar.stem
    modules = {
        "franz-go": "github.com/twmb/franz-go",
        "sarama": "github.com/IBM/sarama",
        "kafka-go": "github.com/segmentio/kafka-go",
    }
    for client, (program, requirements, *_) in install.GO_PROGRAMS.items():
        if client in clients:
            file = install.HERE / "go" / f"{requirements}.mod"
            found[client] = pinned(file, modules[program])
    if "rdkafka" in clients:
        found["rdkafka"] = pinned(install.HERE / "rdkafka" / "Cargo.toml", "rdkafka =")
    if "kafkajs" in clients:
        package = json.loads((install.NODE_MODULES / "kafkajs" / "package.json").read_text())
        node = packages.run(["node", "--version"]).strip()
        found["kafkajs"] = f"{package['version']}, node {node}"
    return found


def pinned(file, start):
    """The first line of that file that names it so."""
    lines = (line.strip() for line in file.read_text().splitlines())
    return next((line for line in lines if line.startswith(start)), f"not in {file.name}")


class Unfinished(Exception):
    """The client was stopped during a check; the message says why."""


class Hopeless(Exception):
    """No further check can succeed; the message says why."""


def run_client(client, bootstrap, prefix, checks, report):
    """Runs one client; every one of `checks` ends up in the report.

    A check during which the client hangs or ends has failed, and the client is started again for
    those that are left: one bad cell costs no other.
    """
    began = time.monotonic()
    missing = list(checks)
    starts = 0
    try:
        while missing:
            starts += 1
            why = run_once(client, bootstrap, f"{prefix}-{client}-{starts}", missing, began, report)
            if missing:
                report.add(client, missing.pop(0), "fail", 0, why)
                answering(bootstrap)
    except Hopeless as error:
        for check in missing:
            report.add(client, check, "fail", 0, f"not run: {error}")
    report.say(f"{client} took {time.monotonic() - began:.0f} s")


def run_once(client, bootstrap, prefix, missing, began, report):
    """Starts the client for all that is missing, takes off what it reports; returns its end."""
    command = [*program(client), "--bootstrap", bootstrap]
    command += ["--prefix", prefix, "--checks", ",".join(missing)]
    failed_before = report.count("fail")
    with tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            text=True,
            start_new_session=True,
            env={**os.environ, "LARGE_RECORD_BYTES": str(LARGE_RECORD_BYTES)},
        )
        try:
            for result in results_of(process, began):
                missing.remove(result["check"])
                report.add(**result)
                if result["status"] == "fail":
                    # Without a broker every other check would wait for its time limit.
                    answering(bootstrap)
            why = f"the client ended with exit code {process.wait(CHECK_LIMIT_S)}"
        except (Unfinished, ValueError, subprocess.TimeoutExpired) as error:
            why = str(error)
        finally:
            # The whole session: a kcat that outlives its script would read for ever.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            errors.seek(0)
            tail = errors.read()[-4000:].strip()
            if tail and (missing or report.count("fail") > failed_before):
                report.say(f"what {client} wrote to stderr, at the end:\n{tail}")
        return why


class Trial(Report):
    """Keeps results to itself."""

    def tell(self, *_):
        pass


def run_again_until_passed(client, bootstrap, prefix, checks, report):
    """Every check by itself, and a few times if need be. What failed is told each time."""
    began, starts = time.monotonic(), itertools.count(1)
    for check in checks:
        for attempt in range(1, TRIES_WHILE_DISTURBED + 1):
            trial, name = Trial(report.as_json), f"{prefix}-{client}-{next(starts)}"
            try:
                why = run_once(client, bootstrap, name, [check], time.monotonic(), trial)
            except Hopeless as error:
                why = str(error)
            result = {"client": client, "check": check, "status": "fail", "ms": 0, "note": why}
            result = (trial.results or [result])[0]
            if result["status"] != "fail" or attempt == TRIES_WHILE_DISTURBED:
                report.add(**result)
                break
            report.say(f"again  {client:<12} {check:<20} {result['ms']:>6} ms  {result['note']}")
            for address in bootstrap.split(","):
                wait_until_answering(address)
    report.say(f"{client} took {time.monotonic() - began:.0f} s")


def wait_until_answering(address):
    deadline = time.monotonic() + CHECK_LIMIT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(Hopeless):
            return answering(address)
        time.sleep(0.05)
    return None


def answering(bootstrap):
    try:
        return api_versions.api_versions(bootstrap)
    except (OSError, ValueError) as error:
        raise Hopeless(f"the broker does not answer: {error}") from None


def results_of(process, began):
    """Yields results as the client prints them; raises when waiting on is no use."""
    lines = queue.Queue()

    def feed():
        for line in process.stdout:
            lines.put(line)
        lines.put(None)

    threading.Thread(target=feed, daemon=True).start()
    while True:
        left_s = began + CLIENT_LIMIT_S - time.monotonic()
        if left_s <= 0:
            raise Hopeless(f"the client took longer than {CLIENT_LIMIT_S} s")
        try:
            line = lines.get(timeout=min(CHECK_LIMIT_S, left_s))
        except queue.Empty:
            if left_s > CHECK_LIMIT_S:
                raise Unfinished(f"the check took longer than {CHECK_LIMIT_S} s") from None
            continue
        if line is None:
            return
        yield json.loads(line)


def test(bootstrap, chosen, prefix, report):
    try:
        served = answering(bootstrap)
    except Hopeless as error:
        report.add("broker", "answer", "fail", 0, str(error))
        return
    report.say(f"broker at {bootstrap} serves {len(served)} requests")
    if COMPACTED in chosen.only and "COMPACTED_TOPIC" not in os.environ:
        writer = [TESTS.python, install.HERE / "compacted.py", bootstrap, f"{prefix}-compacted"]
        os.environ.update(json.loads(subprocess.check_output(writer)))
    for number, client in enumerate(chosen.clients, 1):
        checks = [name for name in owed_by(client) if name in chosen.only]
        report.say(f"client {number} of {len(chosen.clients)}: {client}, {len(checks)} checks")
        if checks:
            run = run_again_until_passed if chosen.disturbance else run_client
            run(client, bootstrap, prefix, checks, report)


def main():
    # A terminated run unwinds like an interrupted one, and so leaves no process behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    chosen = options()
    install.install([*chosen.clients, *(["confluent"] if COMPACTED in chosen.only else [])])
    report = Report(chosen.json)
    report.versions = versions(chosen.clients)
    for client, version in report.versions.items():
        report.say(f"{client}: {version}")
    if chosen.install_only:
        return 0
    started = time.monotonic()
    prefix = f"interop-{secrets.token_hex(4)}"
    if chosen.bootstrap:
        test(chosen.bootstrap, chosen, prefix, report)
    else:
        is_verified = LOG_VERIFY in chosen.only
        if is_verified:
            # The clients' programs look for it when they are done.
            os.environ["KEEP_TOPICS"] = "1"
        broker = Broker(Path(chosen.start), report, SESSIONS, chosen.cluster, chosen.security)
        with broker:
            if broker.start():
                kind = chosen.disturbance
                with broker.disturbed(kind) if kind else contextlib.nullcontext():
                    test(broker.bootstrap, chosen, prefix, report)
                broker.stop()
                if is_verified:
                    log_verify.verify(broker, prefix, chosen.clients, report)
    return report.close(chosen.clients, time.monotonic() - started)


if __name__ == "__main__":
    sys.exit(main())
