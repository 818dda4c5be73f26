"""librdkafka, Java and franz-go work off a queue.

A job is "NUMBER ACKNOWLEDGEMENT MANNER", and every fourth transaction of jobs is aborted. A "slow"
job takes a second, and a "poison" job ends its worker's process. Now and then a worker is frozen
for longer than its locks and its session last.

All workers append to one history: "CLIENT got JOB", and "CLIENT ok JOB" once the broker has
confirmed the acknowledgement. A client may hand out a job from its buffer after it has lost the
lock, so a job counts as returned if a second acceptance is confirmed, or if the worker that
accepted it gets it.
"""

import itertools
import json
import signal
import time
from collections import Counter

from histories.files import Tail
from kit.procedures import command
from kit.waiting import until
from matrix.clients import Program, Transactor
from matrix.stage import Shape
from matrix.workload import LIMIT_S, Progress, Topic, Workload

PARTITIONS = 2
SLOW_EVERY, POISON_EVERY_S = 1001, 60
FROZEN_S, AWAKE_S = 3.5, 12
SETTINGS = (
    "share.auto.offset.reset=earliest", "share.isolation.level=read_committed",
    "share.session.timeout.ms=2000", "share.heartbeat.interval.ms=200",
    "share.record.lock.duration.ms=3000", "errors.deadletterqueue.topic.name=dead",
)


class Queues(Workload):
    shape = Shape(shards=2)
    topics = (Topic("jobs", PARTITIONS, is_compared=True), Topic("dead", PARTITIONS))
    libraries = Program.LIBRARIES
    needs = staticmethod(Program.needs)
    short_scenario = "leave"

    def start(self) -> None:
        command(self.cluster, "group", "config", "workers", *SETTINGS)
        self.history = self.stage.directory / "history"
        self.programs = [Program(self, name, "worker", self.history) for name in self.clients]
        self.news = Tail(self.history)
        self.counts: Progress = {("done", it): 0 for it in (*self.clients, *range(PARTITIONS))}

        self.jobs: dict[int, str] = {}
        self.poison_at = 0.0
        self.writer = Transactor(self, 20, self.new_job)
        self.spawn(self.writer.run, self.freeze_workers)

    def new_job(self, number: int) -> tuple[str, str, str, int]:
        (kind,) = self.random.choices(("ACCEPT", "REJECT", "RELEASE"), (97, 2, 1))
        manner = "fast" if number % SLOW_EVERY else "slow"
        # The 31st job of every 80 is in a transaction that is not aborted on purpose.
        if number % 80 == 30 and time.monotonic() > self.poison_at:
            self.poison_at = time.monotonic() + POISON_EVERY_S
            kind, manner = "RELEASE", "poison"
        job = self.jobs[number] = f"{number} {kind} {manner}"
        return "jobs", job, job, number % PARTITIONS

    def freeze_workers(self) -> None:
        for program in itertools.cycle(self.programs):
            if self.stopping.wait(AWAKE_S):
                return
            process = program.process
            process.send_signal(signal.SIGSTOP)
            self.stopping.wait(FROZEN_S)
            process.send_signal(signal.SIGCONT)

    def progress(self) -> Progress:
        for name, event, number, *_ in map(str.split, self.news.lines()):
            if event == "ok":
                self.counts["done", name] += 1
                self.counts["done", int(number) % PARTITIONS] += 1
        return dict(self.counts)

    def lags(self) -> set[int]:
        self.tend()
        printed = command(self.cluster, "group", "describe", "workers", "--json")
        return {it["lag"] for it in json.loads(printed)}

    def read(self, *words: str) -> set[str]:
        printed = command(self.cluster, "consume", *words, "--from-beginning", "--exit-at-end")
        return set(printed.splitlines())

    def check(self) -> str:
        self.stop_threads()
        until(lambda: self.lags() == {0}, lambda: f"no backlog: {self.lags()}", LIMIT_S, 0.2)
        dead = self.read("dead")

        # The log decides on the transactions whose outcome a fenced producer has not learned.
        committed = self.read("jobs", "--isolation-level=read_committed")
        assert committed >= {self.jobs[it] for it in self.writer.committed}
        assert committed <= {job for it, job in self.jobs.items() if it not in self.writer.aborted}

        got: set[str] = set()
        accepted: dict[str, str] = {}
        for line in self.history.read_text().splitlines():
            name, event, job = line.split(maxsplit=2)
            assert job in committed, f"an aborted job was delivered: {line}"
            has_returned = job in accepted and (event == "ok" or accepted[job] == name)
            assert not has_returned, f"{accepted[job]} had accepted it: {line}"
            if "ACCEPT" in job:
                got.add(job)
                if event == "ok":
                    accepted[job] = name

        assert got | dead == committed, f"lost or invented: {(got | dead) ^ committed}"
        assert dead.isdisjoint(accepted), f"accepted and dead: {dead & set(accepted)}"
        counts = dict(Counter(accepted.values()))
        assert set(counts) == set(self.clients), counts
        crashes = sum(it.exits for it in self.programs)
        return f"{len(committed)} jobs, {len(dead)} dead, {crashes} crashes, confirmed: {counts}"
