"""One workload under one scenario, in rounds.

A round first holds each fault that a cluster has to tolerate, such as the loss of one node, until
the load has made progress in spite of it. Then random mixes of faults follow each other without a
pause, and may take a majority away. When they are over, the load has to make progress again.
"""

import contextlib
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

from clusters import replicas
from kit import commands, procedures
from kit.waiting import until
from matrix.faults import Fault
from matrix.scenarios import Scenario
from matrix.stage import Site
from matrix.workload import LIMIT_S, Workload

# Below the 30 s after which a replica that is down is evicted, which could hide a stuck election.
LEADER_LIMIT_S = 25
# A longer wait prints the state of clusters and clients, even if it ends in time.
STALL_S = 20
COMMAND_S = 10
VIEWS = ("cluster status", "topic describe * __*", "group describe --all", "transaction list")


class Cell:
    def __init__(self, load: Workload, scenario: Scenario) -> None:
        self.load, self.scenario = load, scenario
        self.random = random.Random(load.seed)
        self.sites = load.stage.sites
        self.kinds = [kind(site, load) for kind in scenario.kinds for site in self.sites]
        self.longest_s = {"leaders": 0.0, "progress": 0.0}
        self.counters = set(load.progress())

    def run(self, rounds: int, mixes_s: float, kills_per_round: int) -> str:
        """Returns a summary."""
        self.require_progress()
        for number in range(1, rounds + 1):
            try:
                self.hold_tolerated_faults()
                self.mix_faults(mixes_s, number * kills_per_round)
            finally:
                # A frozen disk, for one, would stop the end of everything else.
                self.heal()
            self.require_progress()
            self.wait_until_whole()
            if number == rounds // 2:
                self.load.halfway()
                self.require_progress()

        summary = self.load.check()
        self.check_disks()
        faults = Counter(note["f"] for note in self.load.faults if note["f"] != "nothing")
        assert faults or not self.kinds, "no fault was injected"
        waits = ", ".join(f"{what} {seconds:.1f} s" for what, seconds in self.longest_s.items())
        return f"{summary}; faults: {dict(faults)}; longest wait for {waits}"

    def hold_tolerated_faults(self) -> None:
        self.load.before_fault()
        for kind in self.kinds:
            for fault in kind.tolerated(self.random):
                self.note(fault, kind.site.name)
                if fault.absent:
                    self.wait("leaders", partial(self.leaderless, kind.site, fault.absent))
                self.require_progress(fault.activity)
                kind.end()
                kind.settle()
                self.wait_until_whole()
                self.load.before_fault()

    def kills(self) -> int:
        return sum(note["f"] in ("kill", "client-kill") for note in self.load.faults)

    def mix_faults(self, seconds: float, kills_min: int) -> None:
        deadline = time.monotonic() + seconds
        shortest_s, longest_s = self.scenario.step_s
        # No round is without faults, however short it is.
        chosen = self.kinds
        while time.monotonic() < deadline or self.kills() < kills_min:
            self.load.tend()
            for kind in chosen:
                if fault := kind.begin(self.random):
                    self.note(Fault(*fault), kind.site.name)
            step_s = self.random.uniform(shortest_s, longest_s)
            if self.kills() >= kills_min:
                step_s = min(step_s, max(deadline - time.monotonic(), shortest_s))
            time.sleep(step_s)

            for kind in self.kinds:
                kind.end()
            self.note(Fault("nothing", ""))
            chosen = []
            if self.kinds and self.random.random() >= self.scenario.nothing_share:
                chosen = self.random.sample(self.kinds, self.random.randint(1, len(self.kinds)))

    def heal(self) -> None:
        for kind in self.kinds:
            kind.end()
        for kind in self.kinds:
            kind.settle()

    def note(self, fault: Fault, where: str = "") -> None:
        self.load.faults.append({"time": time.monotonic_ns(), "f": fault.name, "value": fault.told})
        print(time.strftime("%T"), fault.name, where, fault.told, flush=True)

    def own_clusters(self) -> list[Any]:
        """Without those of Apache Kafka."""
        return [site.cluster for site in self.sites if hasattr(site.cluster, "binary")]

    def wait_until_whole(self) -> None:
        for cluster in self.own_clusters():
            procedures.wait_until_whole(cluster)

    def leaderless(self, site: Site, absent: int) -> str:
        """Empty if the leader of each partition responds. To be named in metadata is not enough."""
        addresses = site.cluster.address.split(",")
        del addresses[absent - 1]
        words = ("topic", "offsets", "__*", *(topic.name for topic in self.load.topics))
        code, said = self.ask(",".join(addresses), *words)
        return said if code else ""

    def require_progress(self, activity: str | None = None) -> None:
        required = [key for key in self.counters if activity in (None, key[0])]
        assert required, "the workload has no counter of this progress"

        def stalled() -> list[object]:
            now = self.load.progress()
            assert set(now) == self.counters, "each counter has to exist from the start"
            return [key for key in required if now[key] <= before[key]]

        # The first step may come from responses that were under way before the fault.
        for _ in range(2):
            before = self.load.progress()
            self.wait("progress", stalled)

    def wait(self, what: str, missing: Callable[[], object]) -> None:
        began, is_explained = time.monotonic(), False

        def is_over() -> bool:
            nonlocal is_explained
            self.load.tend()
            found, waited_s = missing(), time.monotonic() - began
            self.longest_s[what] = max(self.longest_s[what], waited_s)
            if found and waited_s > STALL_S and not is_explained:
                is_explained = True
                print(time.strftime("%T"), f"STALL: no {what} for {waited_s:.0f} s: {found}")
                self.load.spawn(self.explain)
            return not found

        progress_s = self.scenario.progress_limit_s or LIMIT_S
        limit_s = LEADER_LIMIT_S if what == "leaders" else progress_s
        until(is_over, lambda: f"{what} after {self.load.faults[-1:]}: {missing()}", limit_s, 0.1)

    def explain(self) -> None:
        """Prints what would be gone after the test: the clusters' views, and Java's stacks."""
        for cluster in self.own_clusters():
            for view in VIEWS:
                print(f"-- {view}\n{self.ask(cluster.address, *view.split())[1]}")
            print(cluster.said())
        for program in self.load.programs:
            print(f"-- {program.log}, start {program.starts}\n{program.log.read_text()[-5000:]}")
            if program.name == "java":
                print(commands.run("jstack", program.process.pid).stdout)

    def ask(self, address: str, *words: str) -> tuple[int, str]:
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = commands.run(self.load.stage.binary, *words, address=address, limit_s=COMMAND_S)
            return done.returncode, done.stdout + done.stderr
        return 1, f"no response within {COMMAND_S} s"

    def check_disks(self) -> None:
        main, factor = self.load.cluster, self.load.stage.shape.replication_factor
        compared = [topic for topic in self.load.topics if topic.is_compared]
        for topic in compared:
            replicas.wait_until_equal(main, topic.name, factor)

        for cluster in self.own_clusters():
            cluster.stop()
            for data_dir in cluster.data_dirs:
                commands.verify_undamaged(cluster.binary, data_dir)
        for topic in compared:
            replicas.compare(main, topic.name, topic.partitions, factor)
