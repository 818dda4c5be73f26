"""Measurements of a run. Each is appended to a file at once, so an aborted run keeps them."""

import json
import os
import shutil
from dataclasses import asdict, dataclass, field
from pathlib import Path

from kit.highwater import Highwater

from .site import MIB

FILE = "samples.jsonl"
TITLES = {
    "memory": "resident memory, MiB", "descriptors": "descriptors", "files": "files",
    "disk": "disk use, MiB",
}


@dataclass
class Plan:
    seconds: int
    version: str
    # By resource, for the nodes in order.
    budgets: dict[str, list[float]]
    # Rounds per second of each workload.
    rates: dict[str, float]


@dataclass
class Sample:
    at_s: float
    node: int
    # By resource.
    used: dict[str, float]
    # The kernel's high-water mark for the process, which covers the time between samples.
    memory_peak: float


@dataclass
class Progress:
    at_s: float
    # By workload, since the start.
    rounds: dict[str, int]


@dataclass
class Event:
    at_s: float
    action: str


@dataclass
class Outcome:
    acknowledged: int
    aborted: int
    failures: list[str]


@dataclass
class Recording:
    plan: Plan
    samples: list[Sample] = field(default_factory=list)
    progress: list[Progress] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    outcome: Outcome | None = None


def measure(at_s: float, node: int, broker: Highwater) -> Sample:
    """Raises OSError or ValueError while the node is down. Directories count as files."""
    used = {
        "memory": round(broker.resident_bytes() / MIB, 1),
        "descriptors": len(os.listdir(f"/proc/{broker.process.pid}/fd")),
        "files": sum(1 + len(names) for _, _, names in os.walk(broker.data_dir)),
        "disk": round(shutil.disk_usage(broker.data_dir).used / MIB, 1),
    }
    return Sample(at_s, node, used, round(broker.resident_bytes_max() / MIB, 1))


def save(directory: Path, entry: Plan | Sample | Progress | Event | Outcome) -> None:
    """A plan starts the file anew."""
    with (directory / FILE).open("w" if isinstance(entry, Plan) else "a") as file:
        file.write(json.dumps({type(entry).__name__: asdict(entry)}) + "\n")


def load(directory: Path) -> Recording:
    lines = [json.loads(line) for line in (directory / FILE).read_text().split("\n")[:-1]]
    return Recording(
        Plan(**lines[0]["Plan"]),
        [Sample(**line["Sample"]) for line in lines if "Sample" in line],
        [Progress(**line["Progress"]) for line in lines if "Progress" in line],
        [Event(**line["Event"]) for line in lines if "Event" in line],
        next((Outcome(**line["Outcome"]) for line in lines if "Outcome" in line), None),
    )
