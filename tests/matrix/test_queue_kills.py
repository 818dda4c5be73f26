"""librdkafka, Java and franz-go work off a queue while they and the brokers are killed.

A job is "NUMBER ACKNOWLEDGEMENT", and every fifth transaction of jobs is aborted. All workers
append to one history: "CLIENT got JOB", and "CLIENT ok JOB" once the broker has confirmed the
acknowledgement. A client may hand out a job from its buffer after it has lost the lock, so a job
counts as returned if a second acceptance is confirmed, or if the worker that accepted it gets it.
"""

import contextlib
import json
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit import binary, checks, commands, machine, packages
from kit.cluster import Cluster
from kit.environments import TESTS
from kit.procedures import command, wait_until_whole
from kit.waiting import until
from recording.programs import HERE, JAVA_OPTIONS
from confluent_kafka import KafkaException, Producer

SETTINGS = (
    "share.auto.offset.reset=earliest", "share.isolation.level=read_committed",
    "share.session.timeout.ms=2000", "share.heartbeat.interval.ms=200",
    "share.record.lock.duration.ms=3000", "errors.deadletterqueue.topic.name=dead",
)
JAVA = packages.CACHE / "java"
PROGRAMS: dict[str, list[Any]] = {
    # -E ignores PYTHONUNBUFFERED, under which lines of the history could mix.
    "librdkafka": [TESTS.python, "-E", HERE / "worker"],
    "java": [
        "java", *JAVA_OPTIONS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        "-cp", f"{JAVA}/classes:{JAVA}/lib/*", "highwater.interop.Worker",
    ],
    "franz-go": [packages.CACHE / "go" / "franz-go", "worker"],
}


class Run:
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.history, self.sent = cluster, directory / "history", 0
        self.committed: set[str] = set()
        self.exits: Counter[str] = Counter()
        self.workers = {name: self.start(name) for name in PROGRAMS}
        self.producer = Producer({
            "bootstrap.servers": cluster.address, "log_level": 2, "transactional.id": "jobs",
            "reconnect.backoff.max.ms": 200,
        })
        self.producer.init_transactions()

    def start(self, name: str) -> subprocess.Popen[bytes]:
        with self.history.open("a") as out, self.history.with_name(name).open("a") as errors:
            words = [*PROGRAMS[name], self.cluster.address]
            return subprocess.Popen(words, stdout=out, stderr=errors)

    def stop(self, name: str) -> None:
        self.workers[name].kill()
        self.workers[name].wait()

    def send(self) -> None:
        kinds = random.choices(("ACCEPT", "REJECT", "RELEASE"), (97, 2, 1), k=20)
        jobs = [f"{number} {kind}" for number, kind in enumerate(kinds, self.sent)]
        self.sent += len(jobs)
        self.producer.begin_transaction()
        try:
            for job in jobs:
                self.producer.produce("jobs", job, job)
            self.producer.flush()
            if self.sent % 100:
                self.producer.commit_transaction()
                self.committed.update(jobs)
                return
        except KafkaException as raised:
            if not raised.args[0].txn_requires_abort():
                raise
        self.producer.abort_transaction()

    def run_until(self, holds: Callable[[], bool], what: str) -> None:
        def step() -> bool:
            for name, process in self.workers.items():
                if process.poll() is not None:
                    self.exits[name] += 1
                    self.workers[name] = self.start(name)
            return holds()

        until(step, what, 90, 0.02)

    def kill(self) -> str:
        """Kills something right after a commit of jobs, and restarts it."""
        kind = random.choices(("client", "broker", "all brokers"), (8, 11, 1))[0]
        name = random.choice(list(PROGRAMS)) if kind == "client" else ""
        before, moment = self.history.stat().st_size, time.monotonic() + random.uniform(0.1, 0.4)

        def is_at_work() -> bool:
            self.send()
            return time.monotonic() > moment and f"{name} ok" in self.history.read_text()[before:]

        self.run_until(is_at_work, f"{name or 'a worker'} finishes a job")
        if name:
            self.stop(name)
            self.workers[name] = self.start(name)
            return kind
        nodes = random.sample(list(self.cluster.nodes), 1 if kind == "broker" else 3)
        for node in nodes:
            assert self.cluster[node].is_running(), f"node {node} exited:\n{self.cluster.said()}"
            self.cluster[node].kill()
        time.sleep(random.uniform(0, 0.3))
        self.cluster.start_again(nodes)
        return kind

    def check(self) -> str:
        wait_until_whole(self.cluster)
        words = ("group", "describe", "workers", "--json")
        self.run_until(
            lambda: {it["lag"] for it in json.loads(command(self.cluster, *words))} == {0},
            "no backlog",
        )
        words = ("consume", "dead", "--from-beginning", "--exit-at-end")
        dead = set(command(self.cluster, *words).splitlines())
        got: set[str] = set()
        accepted: dict[str, str] = {}
        for line in self.history.read_text().splitlines():
            name, event, job = line.split(maxsplit=2)
            assert job in self.committed, f"an aborted job was delivered: {line}"
            has_returned = job in accepted and (event == "ok" or accepted[job] == name)
            assert not has_returned, f"{accepted[job]} had accepted it: {line}"
            if job.endswith("ACCEPT"):
                got.add(job)
                if event == "ok":
                    accepted[job] = name
        assert got | dead == self.committed, f"lost or invented: {(got | dead) ^ self.committed}"
        assert dead.isdisjoint(accepted), f"accepted and dead: {dead & set(accepted)}"
        counts = dict(Counter(accepted.values()))
        assert set(counts) == set(PROGRAMS), counts
        return f"{len(self.committed)} jobs, {len(dead)} dead letters, confirmed: {counts}"


def main() -> None:
    words = checks.parser(__doc__)
    binary.add_option(words)
    words.add_argument("--kills", type=int, default=200)
    args = words.parse_args()
    packages.run([binary.ROOT / "tests" / "clients" / "install.py", "java", "franz-go"])
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(machine.directory("queue", keep_failed=True))
        cluster = stack.enter_context(Cluster(args.binary, directory, 2))
        for topic in ("jobs", "dead"):
            command(cluster, "topic", "create", topic, "-p", 2)
        command(cluster, "group", "config", "workers", *SETTINGS)
        run = Run(cluster, directory)
        for name in PROGRAMS:
            stack.callback(run.stop, name)
        kills = Counter(run.kill() for _ in range(args.kills))
        result = run.check()
        cluster.stop()
        for data_dir in cluster.data_dirs:
            commands.verify_undamaged(args.binary, data_dir)
    print(f"queue_kills: {result}; kills: {dict(kills)}; fatal errors: {dict(run.exits)}")


if __name__ == "__main__":
    main()
