"""Faults after which a node does not have what it wrote: another disk, an old one, a damaged one,
or an empty journal drive.

They mix with no other kinds: a cluster of three outlives one such disk at a time. A node that is
refused gets a new disk as docs/operations.md says, while clients go on; the one that it had stays
beside it, to be looked at.
"""

import contextlib
import os
import random
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from kit import machine, procedures
from kit.waiting import until
from matrix.faults import NODE_IDS, Fault, Faults

START_LIMIT_S = 60
TURNED_AWAY = "a node was rejected"
LAST_WORDS = re.compile(r"^highwater: .*", re.MULTILINE | re.DOTALL)
# Between the making of an image and its return.
STARTS_SINCE_IMAGE = (1, 2)
# What ends is started again by whatever looks after it, and is no better then.
STARTS_ON_IMAGE = 3
FILES_AT_ONCE = (1, 4)
# A start needs these. With one of them and any other file damaged it may be refused.
VITAL = re.compile(r"superblock|vote|cluster\.toml|spare/|topics/__cluster_metadata/")
VITAL_SHARE = 0.4
# Paths that are equal without ids and numbers are of one kind.
NUMBERS = re.compile(r"/[\w-]{22}/|\d+")


def refusal_of_start(cluster, node):
    """Starts a node that has ended: None when it serves, else why not, and it has ended again."""
    one = cluster[node]
    others = {it.output: it.output.count for it in cluster.nodes.values() if it is not one}

    def turned_away():
        said = (log.wait_for(lambda line: TURNED_AWAY in line, 0, at) for log, at in others.items())
        return next(filter(None, said), None)

    with ThreadPoolExecutor(1) as pool:
        start = pool.submit(one.start_again)
        try:
            what = f"node {node} serves, or is refused"
            until(lambda: start.done() or turned_away(), what, START_LIMIT_S)
        finally:
            if is_waiting := not start.done():
                one.kill()
    if not start.exception():
        return None
    if is_waiting:
        return turned_away().strip()
    said = one.output.tail()
    reason = LAST_WORDS.search(said)
    is_clear = reason and "panicked" not in said
    assert is_clear, f"node {node} neither serves nor says why: {start.exception()}"
    return " ".join(reason[0].split())


class DiskFaults(Faults):
    node = None

    @property
    def data_dir(self):
        return self.cluster.data_dirs[self.node - 1]

    def beside(self, what):
        return self.data_dir.with_name(f"{self.node}-{what}-{time.monotonic_ns()}")

    def kill(self):
        assert self.cluster[self.node].is_running(), f"node {self.node} has ended by itself"
        self.cluster[self.node].kill()

    def replace(self, refusal):
        self.data_dir.rename(self.beside("refused"))
        print(f"node {self.node} gets a new disk after: {refusal}")
        procedures.replace_disk(self.cluster, self.node)


class ReplaceFaults(DiskFaults):
    """A node comes back with an empty disk, or with an image from before its last start."""

    refusal = None

    def begin(self, rng):
        # Nodes do not say twice in a row that they turn the same one away.
        self.node = rng.choice([node for node in NODE_IDS if node != self.node])
        self.kill()
        return self.wipe() if rng.random() < 0.5 else self.go_back(rng.randint(*STARTS_SINCE_IMAGE))

    def wipe(self):
        self.data_dir.rename(self.beside("lost"))
        self.cluster.format_node(self.data_dir, self.node)
        self.be_refused("an empty disk")
        return "wipe", f"the disk of node {self.node}"

    def go_back(self, starts):
        image = self.beside("image")
        machine.run("cp", "-a", self.data_dir, image)
        for _ in range(starts):
            self.cluster.start_again([self.node])
            procedures.wait_until_whole(self.cluster)
            self.kill()
        self.data_dir.rename(self.beside("lost"))
        image.rename(self.data_dir)
        what = f"an image that lacks {starts} of its starts"
        for attempt in range(1, STARTS_ON_IMAGE + 1):
            self.be_refused(f"{what}, at attempt {attempt}")
        return "old-image", f"node {self.node} has {what}"

    def be_refused(self, what):
        self.refusal = refusal_of_start(self.cluster, self.node)
        assert self.refusal, f"node {self.node} is let in with {what}"

    def end(self):
        refusal, self.refusal = self.refusal, None
        if refusal:
            self.replace(refusal)


class JournalFaults(DiskFaults):
    """A node is killed and loses its journal. It returns as docs/operations.md says."""

    node: int | None = None

    def tolerated(self, rng: random.Random) -> Iterator[Fault]:
        for node in rng.sample(NODE_IDS, len(NODE_IDS)):
            yield self.lose(node)

    def begin(self, rng: random.Random) -> Fault:
        return self.lose(rng.choice(NODE_IDS))

    def lose(self, node: int) -> Fault:
        unsettled = until(lambda: procedures.metric(self.cluster, node, "journal_unsettled_bytes"),
                          f"node {node} has records that are only in its journal", START_LIMIT_S)
        self.node = node
        self.kill()
        for file in (self.data_dir / "journal").iterdir():
            file.unlink()
        return Fault("lost-journal", f"of node {node}, with {unsettled:.0f} bytes", absent=node)

    def end(self) -> None:
        node, self.node = self.node, None
        if node is None:
            return
        refusal = refusal_of_start(self.cluster, node)
        assert refusal, f"node {node} is let in without its journal"
        acceptance = re.search(r"accept_lost_journal=\d+", refusal)
        assert acceptance, refusal

        server = self.cluster[node]
        server.sets.append(acceptance[0])
        self.cluster.start_again([node])
        server.sets.remove(acceptance[0])

        # The next loss could otherwise take the last copy of a record.
        procedures.wait_until_whole(self.cluster)


def flip(file, at, rng):
    (byte,) = os.pread(file.fileno(), 1, at) or b"\0"
    os.pwrite(file.fileno(), bytes([byte ^ 1 << rng.randrange(8)]), at)


def truncate(file, at, _rng):
    file.truncate(at)


def any_file(data_dir, is_vital, rng):
    """Each kind of file is as likely as any other, however many there are of it."""
    kinds = defaultdict(list)
    for path in sorted(filter(os.path.isfile, data_dir.rglob("*"))):
        name = str(path.relative_to(data_dir))
        if bool(VITAL.match(name)) == is_vital:
            kinds[NUMBERS.sub("", name)].append(path)
    return rng.choice(kinds[rng.choice(sorted(kinds))])


def damage_any(data_dir, is_vital, harm, rng):
    """Among the bytes that were written, not the zeros behind them; says where."""
    while True:
        # A node that runs renames and removes files.
        with contextlib.suppress(FileNotFoundError):
            path = any_file(data_dir, is_vital, rng)
            with path.open("r+b", buffering=0) as file:
                if written := len(file.read().rstrip(b"\0")):
                    at = int(rng.random() * written)
                    harm(file, at, rng)
                    os.fsync(file.fileno())
                    return f"{path.relative_to(data_dir)} at byte {at} of {written}"


class DamageFaults(DiskFaults):
    """Bits flip and files are cut short, all on one node, while it runs or after it was killed."""

    is_killed = False
    # Since the last start: whether each file that was damaged is vital.
    damaged = ()

    def begin(self, rng):
        self.node = self.node or rng.choice(NODE_IDS)
        if rng.random() < 0.5:
            self.kill()
            self.is_killed = True
        harm, is_vital = rng.choice((flip, truncate)), rng.random() < VITAL_SHARE
        files = 1 if is_vital else rng.randint(*FILES_AT_ONCE)
        self.damaged += (is_vital,) * files
        places = [damage_any(self.data_dir, is_vital, harm, rng) for _ in range(files)]
        state = "killed" if self.is_killed else "running"
        return harm.__name__, f"node {self.node}, {state}: {', '.join(places)}"

    def end(self):
        if self.is_killed:
            self.is_killed = False
            self.start()

    def start(self):
        may_be_refused, self.damaged = any(self.damaged) and len(self.damaged) > 1, ()
        if refusal := refusal_of_start(self.cluster, self.node):
            assert may_be_refused, f"others have what node {self.node} lacks, yet: {refusal}"
            self.replace(refusal)

    def settle(self):
        """Some files are read by a start alone, and old records by the scrubber alone."""
        # One that has not come back has failed the run, and nothing may hide why.
        if self.node and not self.cluster[self.node].is_killed:
            self.cluster[self.node].stop()
            self.start()
            procedures.scrub(self.cluster, self.node)
            # The sidecars of a log that has holes are left to the next pass.
            procedures.scrub(self.cluster, self.node)
