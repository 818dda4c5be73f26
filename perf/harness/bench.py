"""What every measurement shares: binaries, directories, durations, and lines of the table."""

import contextlib
import os
import shutil
import statistics
import sys
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

from kit.connection import Connection
from kit.kafka import produce_errors
from kit.records import record_batch

from .machine import CannotMeasure, Noise, interrupt_core, say, written_bytes
from .processes import Broker, Cores, FloorServer, Holder, Load, ended_ticks, run_tool

STILL_DESCRIPTORS = Path(__file__).with_name("still_descriptors.py")
CREATE_INTERVAL_S = 0.2
TOPIC_EXISTS = "error code 36"
FIRST_RECORDS_S = 120


@dataclass
class Line:
    """One line of the table. `value` is judged; the samples show where it comes from."""

    key: str
    what: str
    unit: str
    floor: list = field(default_factory=list)
    broker: list = field(default_factory=list)
    value: float | None = None
    target: str = ""
    met: bool | None = None
    note: str = ""


def median(samples):
    return statistics.median(samples)


def at_most(line, value, limit):
    """Judges `value` against an upper limit."""
    line.value, line.target, line.met = value, f"<= {limit:g}", value <= limit
    return line


def at_least(line, value, limit):
    """Judges `value` against a lower limit."""
    line.value, line.target, line.met = value, f">= {limit:g}", value >= limit
    return line


@dataclass
class Bench:
    """The binaries and how long and often to measure."""

    floor: object
    broker: object
    work: object
    rounds: int
    seconds: float
    fill_bytes: int
    partitions: int
    idle: str
    noise: Noise
    cores: Cores = field(default_factory=lambda: Cores(server=0, client=1))
    # One volume for each node of a cluster; none if they share `work`.
    devices: list = field(default_factory=list)

    def serve_where_the_disk_interrupts(self):
        """Puts servers of one core where the disk's interrupts are handled, if that is one of ours.

        The kernel finishes a durable write on that core: what the clients do there would be in its
        way, however little the server itself is disturbed.
        """
        if interrupt_core(self.work) == self.cores.client:
            self.cores = Cores(server=self.cores.client, client=self.cores.server)
        say(f"the server is on core {self.cores.server}, all else on core {self.cores.client}")

    def durable_server(self, *flags):
        """The raw durable server on a fresh file."""
        file = self.work / "durable-floor"
        return FloorServer(
            self.floor, self.cores.server, "durable-server", "--file", file, "--idle", self.idle,
            *flags,
        )

    def sendfile_server(self, *flags):
        """The raw sendfile server; its file is written once and kept."""
        file = self.work / "sendfile-floor"
        return FloorServer(
            self.floor, self.cores.server, "sendfile-server", "--file", file,
            "--file-bytes", self.fill_bytes, *flags,
        )

    def start_broker(self, cores=1, fresh=True, settings=()):
        """The broker, on an empty data directory when `fresh`."""
        data_dir = self.data_dir
        if fresh:
            shutil.rmtree(data_dir, ignore_errors=True)
            # Deleted blocks may be discarded on the device; have that over before measuring.
            os.sync()
        first_core = self.cores.server if cores == 1 else 0
        return Broker(self.broker, data_dir, first_core, cores, [f"idle={self.idle}", *settings])

    @contextlib.contextmanager
    def costs(self, server):
        """What is spent in the `with`: `cpu_s` by the server, `load_cpu_s` by loads that end, and
        `written_bytes` on the device, those included that are left in the page cache."""
        def counted():
            ticks = server.cpu_ticks(), ended_ticks()
            os.sync()
            return *(count / os.sysconf("SC_CLK_TCK") for count in ticks), written_bytes(self.work)

        costs, before = SimpleNamespace(), counted()
        yield costs
        spent = (now - then for now, then in zip(counted(), before, strict=True))
        costs.cpu_s, costs.load_cpu_s, costs.written_bytes = spent

    @property
    def data_dir(self):
        return self.work / "broker-data"

    def create_topic(self, broker, topic, partitions=1):
        run_tool(
            self.floor, "create-topic", "--connect", broker.address, "--topic", topic,
            "--partitions", partitions,
        )

    def open_topic(self, broker, topic, partitions=1):
        """Creates one unless it is there, and waits until each partition has taken a record: Kafka
        makes its logs after it has answered, and takes seconds for a thousand."""
        batches = dict.fromkeys(range(partitions), record_batch([b"first"]))

        def create():
            try:
                self.create_topic(broker, topic, partitions)
            except CannotMeasure as failure:
                if TOPIC_EXISTS not in str(failure):
                    raise ValueError(str(failure)) from None

        def produce():
            with Connection.to(broker.address, FIRST_RECORDS_S) as connection:
                if errors := set(produce_errors(connection, topic, batches).values()) - {0}:
                    raise ValueError(f"errors {errors}")

        broker.attempt(create, f"create the topic {topic}", interval_s=CREATE_INTERVAL_S)
        broker.attempt(produce, f"take records in {topic}", interval_s=CREATE_INTERVAL_S)

    def load(self, subcommand, protocol, server, *arguments, yields=False):
        where = (protocol, server.address)
        return Load(self.floor, self.cores.client, subcommand, *where, *arguments, yields=yields)

    def hold_connections(self, server, connections):
        """Idle connections to a server; `figures` says how they were opened."""
        command = [self.floor, "idle-connections", "--connect", server.address]
        return Holder([*command, "--core", self.cores.client, "--connections", connections])

    @contextlib.contextmanager
    def hold_descriptors(self, count):
        """As many descriptors in each of two processes, like the ends of connections."""
        command = [sys.executable, STILL_DESCRIPTORS, self.cores.client, count]
        with Holder(command), Holder(command):
            yield

    def warm_up_s(self):
        """How long a load runs before it is measured."""
        return max(0.5, self.seconds / 4)

    def window(self):
        """The flags of a load for the usual time."""
        return ["--seconds", self.seconds, "--warm-up-seconds", self.warm_up_s()]

    def append(self, protocol, server, *arguments):
        """Appends for the usual time on a quiet machine; the load's figures."""
        return self.steady(server, "durable-load", protocol, *self.window(), *arguments)

    def quietly(self, server, run):
        """What a function returns that loads a server; it is repeated while others use the CPU."""
        return self.noise.steady(lambda: ended_ticks() + server.cpu_ticks(), run)

    def steady(self, server, subcommand, protocol, *arguments):
        """A load's figures from a quiet moment."""
        return self.quietly(
            server, lambda: self.load(subcommand, protocol, server, *arguments).result()
        )

    def costed(self, server, subcommand, protocol, *arguments, prepare=lambda: None, repeats=True):
        """The same, and its `costs`; `prepare` runs before each attempt.

        Without `repeats` there is one attempt, for a load that changes what it measures.
        """
        def run():
            prepare()
            with self.costs(server) as costs:
                return self.load(subcommand, protocol, server, *arguments).result(), costs

        if repeats:
            return self.quietly(server, run)
        self.noise.settle()
        return self.noise.once(lambda: ended_ticks() + server.cpu_ticks(), run)

    def fill(self, broker, topic, total_bytes, partition=0):
        """Produces `total_bytes` in batches of 1 MiB."""
        return self.load(
            "durable-load", "kafka", broker, "--topic", topic, "--batch-bytes", 1 << 20,
            "--in-flight", 4, "--total-bytes", total_bytes, "--warm-up-seconds", 0,
            "--seconds", 600, "--partition", partition,
        ).result()

    def fetch(self, protocol, server, *arguments):
        """Reads in pieces of 1 MiB on a quiet machine; the load's figures."""
        return self.steady(server, "fetch-load", protocol, *arguments)

    def device_rates(self, *flags):
        """The device's sequential direct write rates on a quiet machine."""
        file = (self.devices[0].path if self.devices else self.work) / "sequential"
        return self.noise.steady(
            ended_ticks,
            lambda: run_tool(self.floor, "sequential-write", "--file", file, "--core", 0, *flags),
        )
