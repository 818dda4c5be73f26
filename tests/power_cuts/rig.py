"""One run: a broker on a drive that remembers, a load, and power cuts at random moments of it.

Set-ups by name: `nvme` and `virtio` are virtual machines, `+lvm` and `+luks` stack a device on
them, `loop` is the light form, a loop device of this machine; `/xfs` and the like name the file
system. The order is: the load runs, everything is killed, then one disk after the other is made
from the log, mounted here and read.
"""

import contextlib
import dataclasses
import itertools
import pickle
import random
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from kit.machine import run
from power_cuts import check, compacted, disks, kernel
from power_cuts.drive import WRITE, WRITE_THROUGH, events, new_counter
from power_cuts.load import Load, identity
from power_cuts.machine import BootError, DriveProcess, Machine
from power_cuts.replay import Replay, copy_sparse, places

DISK_BYTES = 512 << 20
SENTENCES_MAX = 12
FIRST_RECORD_SHARE = 0.2
# By the data's drive. In a virtual machine only one of the two has FUA, so their barriers differ.
JOURNAL_DRIVES = {"loop": "loop", "nvme": "virtio", "virtio": "nvme"}


@dataclasses.dataclass(frozen=True)
class Setup:
    disk: str  # nvme, virtio, loop
    stack: str | None
    filesystem: str
    cores: int = 2
    kvm: bool = False
    has_journal_drive: bool = False

    @staticmethod
    def named(name, kvm=False, has_journal_drive=False):
        place, _, filesystem = name.partition("/")
        disk, _, stack = place.partition("+")
        filesystem = filesystem or "ext4"
        if disk not in ("nvme", "virtio", "loop") or stack not in ("", "lvm", "luks"):
            raise ValueError(f"{name} is no set-up; nvme, virtio+lvm or loop/xfs are")
        if filesystem not in disks.MAKE or (disk == "loop" and stack):
            raise ValueError(f"{name} is no set-up: loop has no stack, file systems are "
                             + ", ".join(disks.MAKE))
        return Setup(disk, stack or None, filesystem, kvm=kvm, has_journal_drive=has_journal_drive)

    def drives(self) -> list[str]:
        """The kind of each drive: the data's, then the journal's."""
        return [self.disk, JOURNAL_DRIVES[self.disk]] if self.has_journal_drive else [self.disk]


@dataclasses.dataclass
class Recording:
    """What a load left: the log of each drive and what was acknowledged when."""

    logs: list[Path]
    begin: int
    end: int
    partitions: list
    facts: dict

    def moments(self, cuts: int, rng: random.Random) -> list[int]:
        """The places of so many cuts, in order. Some directly follow the first acknowledgement
        of a partition, whose files may not exist yet."""
        firsts = sorted({one.acknowledged[0][0] for one in self.partitions if one.acknowledged})
        chosen = rng.sample(firsts, min(len(firsts), int(cuts * FIRST_RECORD_SHARE)))

        for number, log in enumerate(self.logs):
            count = (cuts - len(chosen)) // (len(self.logs) - number)
            chosen += places(log, self.begin, self.end, count, rng)
        return sorted(chosen)

    def has_writes(self, log: Path) -> bool:
        """Whether a drive was written to in the second half of the load, long after startup."""
        late = itertools.islice(events(log), (self.begin + self.end) // 2, self.end)
        return any(kind in (WRITE, WRITE_THROUGH) for kind, *_ in late)


class Run:
    """A set-up under one seed, in a directory of its own."""

    def __init__(self, system, setup, seed, seconds, say, beside=None, directory=None):
        """`beside`, given the mounted directory, is something that goes on during the load (loop
        only), as a context. `directory` has a recording of before."""
        self.system, self.setup, self.seed, self.seconds = system, setup, seed, seconds
        self.say, self.beside = say, beside
        self.directory = Path(directory or tempfile.mkdtemp(
            prefix="highwater-power-cut-", dir=work_directory()
        ))
        self.failures = []

        # Each drive has a directory for its images, its log and its mount point.
        self.homes = [self.directory / "data"]
        self.mount_point = self.directory / "data/mount"
        self.journal_dir = None
        if setup.has_journal_drive:
            self.homes.append(self.directory / "journal")
            self.journal_dir = self.directory / "journal/mount/highwater"
            self.system = system.with_journal_in(self.journal_dir)
        for home in self.homes:
            (home / "mount").mkdir(parents=True, exist_ok=True)

    def recorded(self):
        """The recording of before."""
        return pickle.loads((self.directory / "recording").read_bytes())

    def record(self):
        for home in self.homes:
            with open(home / "base", "wb") as image:
                image.truncate(DISK_BYTES)
            if self.setup.disk == "loop":
                disks.make(home / "base", self.setup.filesystem)
        try:
            return self._record_once()
        except BootError as error:
            # Emulated on a busy machine, a kernel's timers may fail it.
            self.say(f"  {error}\n  once more")
            return self._record_once()
        except BaseException:
            self.close()
            raise

    def _record_once(self):
        counter = new_counter()
        drives = [DriveProcess(home, counter, f"{home.name} {self.seed}") for home in self.homes]
        try:
            if self.setup.disk == "loop":
                return self._record_loop(drives)
            return self._record_machine(drives)
        finally:
            for drive in reversed(drives):
                drive.stop()

    def _record_machine(self, drives):
        machine = Machine(
            self.directory, kernel.fetch(self.say), self.system.binary, self.setup, drives,
            self.system.settings(), self.journal_dir,
        )
        try:
            facts = machine.wait_ready()
            return self._load(machine.broker_port, drives, facts)
        except (AssertionError, OSError) as error:
            tail = "\n".join(machine.console().splitlines()[-20:])
            raise RuntimeError(f"{error}\nthe machine's console ends with:\n{tail}") from error
        finally:
            machine.kill()

    def _record_loop(self, drives):
        with contextlib.ExitStack() as stack:
            for drive in drives:
                device = stack.enter_context(disks.loop_device(drive.start_file()))
                mount_point = drive.directory / "mount"
                stack.enter_context(disks.mounted(device, self.setup.filesystem, mount_point))
            if self.journal_dir:
                # The operator provides this directory, so no cut may take it away.
                self.journal_dir.mkdir(exist_ok=True)
                run("sync", "--file-system", self.journal_dir)

            cache, fua = disks.block_queue(self.mount_point)
            facts = {"write_cache": cache, "fua": fua, **self.system.facts(self.mount_point)}
            broker = self.system.start(self.mount_point)
            stack.callback(broker.kill)
            return self._load(broker.port, drives, facts)

    def _load(self, port, drives, facts):
        position = drives[0].position
        load = Load(port, position, self.seed, self.system.keys)
        load.create_topic()
        begin = position()
        if self.beside is None:
            load.run(self.seconds)
        else:
            with self.beside(self.mount_point):
                load.run(self.seconds)
        # Until here only: what the kernel writes back at the end is no part of it.
        end = position()
        load.close()
        recording = Recording([drive.log for drive in drives], begin, end, load.partitions, facts)
        (self.directory / "recording").write_bytes(pickle.dumps(recording))
        return recording

    def cut(self, recording, cuts):
        """Cuts the power so many times; what came of it, in sum."""
        if self.journal_dir and not recording.has_writes(recording.logs[1]):
            self.failures.append("the broker did not use the journal's drive")

        rng = random.Random(f"cuts {self.seed}")
        moments = recording.moments(cuts, rng)
        by_identity = {
            identity(batch.bytes): (partition, batch)
            for partition in recording.partitions
            for batch in partition.batches
        }

        replays = {}
        for home, log in zip(self.homes, recording.logs, strict=True):
            copy_sparse(home / "base", home / "moving")
            replays[home / "cut"] = Replay(log, home / "moving")

        total = check.Outcome()
        for place in moments:
            for image, replay in replays.items():
                replay.advance(place)
                replay.cut(image, rng)
            total.add(self._examine(recording, by_identity, place))
            for image in replays:
                image.unlink()
        for replay in replays.values():
            replay.close()
        return total

    @contextlib.contextmanager
    def _crash_images(self) -> Iterator[Path]:
        """Mounts what a cut has left of each drive, and yields the data's mount point."""
        # Only the data's drive is below LVM or LUKS.
        setups = (self.setup, dataclasses.replace(self.setup, stack=None))
        with contextlib.ExitStack() as stack:
            for home, setup in zip(self.homes, setups, strict=False):
                stack.enter_context(disks.crash_image(setup, home / "cut", home / "mount"))
            yield self.mount_point

    def _examine(self, recording, by_identity, place):
        """The crash images of one cut, mounted, started on, read."""
        started = [one for one in recording.partitions
                   if one.acknowledged and one.acknowledged[0][0] <= place]
        try:
            with self._crash_images() as directory:
                damages, ledgers = self.system.examine(directory)
                is_in_pass = compacted.has_unfinished_pass(directory)
                broker = self.system.start(directory)
                kind = compacted.TableCheck if self.system.keys else check.PartitionCheck
                try:
                    outcome, told = check.check(
                        broker.port, started, by_identity, place, self.system.resumes, kind
                    )
                    outcome.in_passes = int(is_in_pass)
                finally:
                    broker.kill()
        except (RuntimeError, OSError, AssertionError) as error:
            outcome, told = check.Outcome(cuts=1, refused=1), [str(error)]
            damages, ledgers = [], []
        outcome.damages += len(damages)
        outcome.ledgers += bool(ledgers)
        for sentence in [*told, *damages]:
            if len(self.failures) < SENTENCES_MAX:
                self.failures.append(f"cut at {place}: {sentence}")
        return outcome

    def close(self):
        shutil.rmtree(self.directory, ignore_errors=True)


def work_directory():
    """Memory where there is enough of it: every cut copies and mounts a disk."""
    shared = Path("/dev/shm")
    if shared.is_dir() and shutil.disk_usage(shared).free > 4 * DISK_BYTES:
        return shared
    return Path(tempfile.gettempdir())
