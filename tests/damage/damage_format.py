"""Highwater's data directory as a destroyer sees it: segments and where each batch lies in them.

Names and positions follow docs/internals/storage-format.md. It reads only intact directories;
what it knows of the superblock, the marks ledger and the checkpoint is where they are.
"""

from dataclasses import dataclass, field
from pathlib import Path

from kit.records import whole_batches
from storage.storage_document import Content, put, read_document, size_of
from storage.storage_reader import BLOCK, METADATA, OFFSETS  # noqa: F401 (two for who destroys them)

DOCUMENT = read_document()
HEADER = DOCUMENT.layouts["record batch header"]
# Name -> (position in the batch, bytes) of each header field; all are big endian.
FIELDS = {one.name: (one.at, size_of(one.type)) for one in HEADER.fields}


@dataclass
class Batch:
    """One batch: its offsets, where it lies in its file, its bytes."""

    base: int
    end: int
    position: int
    data: bytes
    timestamp: int

    @property
    def stop(self):
        return self.position + len(self.data)


@dataclass
class Segment:
    """One segment file. After a kill the last one may still have the name it was made ready under;
    the next start gives it its own."""

    path: str
    base: int
    epoch: int
    batches: list = field(default_factory=list)

    @property
    def end(self):
        return self.batches[-1].end if self.batches else self.base

    @property
    def stop(self):
        """Position behind the last batch."""
        return self.batches[-1].stop if self.batches else BLOCK

    @property
    def own_path(self):
        """Where the file is after the next start."""
        return f"{self.path.rpartition('/')[0]}/{self.base:020}-{self.epoch}.log"

    def sidecar(self, kind):
        return f"{self.own_path.removesuffix('.log')}.{kind}"


@dataclass
class Partition:
    """One partition's directory, relative to the data directory."""

    topic: str
    topic_id: str
    index: int
    directory: str
    segments: list = field(default_factory=list)

    @property
    def key(self):
        return (self.topic, self.index)

    @property
    def batches(self):
        return [batch for segment in self.segments for batch in segment.batches]

    @property
    def end(self):
        return self.segments[-1].end if self.segments else 0

    @property
    def sealed(self):
        return self.segments[:-1]

    @property
    def active(self):
        return self.segments[-1]


def number(data, name, start=0):
    """A field of the batch header at `start`."""
    at, size = FIELDS[name]
    return int.from_bytes(data[start + at : start + at + size], "big", signed=True)


def read_batches(content):
    """The batches behind the header block, up to the first byte that is none."""
    found, at = [], BLOCK
    for base, data in whole_batches(memoryview(content)[BLOCK:]):
        if data is None or number(data, "magic") != 2:
            break
        end = base + number(data, "last_offset_delta") + 1
        found.append(Batch(base, end, at, bytes(data), number(data, "max_timestamp")))
        at += len(data)
    return found


def scan(data_dir):
    """{(topic, partition): Partition} of a directory that is whole."""
    data_dir = Path(data_dir)
    partitions = {}
    for directory in sorted(data_dir.glob("topics/*/*/*")):
        relative = str(directory.relative_to(data_dir))
        _, topic, topic_id, index = relative.split("/")
        partition = Partition(topic, topic_id, int(index), relative)
        found = [read_segment(file, f"{relative}/{file.name}") for file in directory.iterdir()]
        found = [segment for segment in found if segment]
        partition.segments = sorted(found, key=lambda segment: segment.base)
        partitions[partition.key] = partition
    return partitions


def read_segment(file, relative):
    """The segment in a file; None for other files and for one that was made ready and not used."""
    kind, parts = DOCUMENT.kind(relative) or (None, {})
    if kind != "segment":
        return None
    content = file.read_bytes()
    batches = read_batches(content)
    if "offset" in parts:
        return Segment(relative, int(parts["offset"]), int(parts["epoch"]), batches)
    if not batches:
        return None
    header, _ = Content(DOCUMENT, content[:BLOCK], relative).read("segment header", 0)
    return Segment(relative, header["base_offset"], header["epoch"], batches)


def moved(data, base=None, epoch=None):
    """A batch under another base offset or epoch; its checksum covers neither."""
    changed = bytearray(data)
    wanted = {"base_offset": base, "partition_leader_epoch": epoch}
    wanted = {name: value for name, value in wanted.items() if value is not None}
    put(HEADER, changed, 0, len(changed), wanted)
    return bytes(changed)
