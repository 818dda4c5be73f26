"""Reads every file of a data directory by docs/internals/storage-format.md, and holds them
against each other: ledgers, checkpoints and indexes must agree with the segments.

`read_directory` raises `Difference` at the first thing that the document does not explain. It is
for directories that are whole; what a kill may leave is accepted where the superblock records no
clean stop.
"""

import base64
import itertools
import json
import struct
import sys
import zlib
from dataclasses import dataclass, field
from pathlib import Path

from storage.storage_document import Content, Difference, crc32c, read_document

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib  # It comes with pytest.

BLOCK = 4096
BLANK = bytes(BLOCK)
SUPERBLOCK_COPIES = 4
METADATA, OFFSETS = "__cluster_metadata", "__consumer_offsets"
CODECS = {0: "none", 1: "gzip", 2: "snappy", 3: "lz4", 4: "zstd"}
CODEC_BITS = 7
# Version of a key in the log of offsets -> layouts of key and value.
COMMIT_RECORDS = {1: ("offset key", "offset value"), 2: ("group key", "group value")}
SNAPSHOT_ENDS = 1
EPOCH, PROGRESS, TRUNCATED, LOG_START, CLEAN, DROPPED, UNVOUCHED, RESET = range(1, 9)
BASE, RESET_TO_BASE = 9, 10


@dataclass
class Segment:
    """What is in a segment, and where; `header` is None in one that holds nothing yet."""

    path: str
    size: int
    header: dict = None
    batches: list = field(default_factory=list)  # header fields, with `position` and `end`
    index: dict = None

    @property
    def end_position(self):
        return self.batches[-1]["end"] if self.batches else BLOCK

    @property
    def next_offset(self):
        return next_offset(self.batches[-1]) if self.batches else self.header["base_offset"]


@dataclass
class Marks:
    """The marks of a partition, from a ledger."""

    epochs: list = field(default_factory=list)
    end: int = 0
    position: int = 0
    start: int = 0
    clean: tuple = None


def next_offset(batch):
    return batch["base_offset"] + batch["last_offset_delta"] + 1


def id_text(raw):
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def group_partition(group, partitions):
    """Java's hash of the name, without its sign."""
    code, units = 0, group.encode("utf-16-be")
    for high, low in zip(units[::2], units[1::2], strict=True):
        code = (31 * code + (high << 8 | low)) & 0xFFFFFFFF
    return min(code, 2**32 - code) % 2**31 % partitions


class Directory:
    def __init__(self, root, document=None):
        self.root = Path(root)
        self.document = document or read_document()
        self.fields = {}  # path -> [(position, name of the field there)]
        self.files = {}  # what it is -> how many
        self.superblock = None
        self.blocks = {}  # core -> {(generation, index): (header, marks, bytes)}
        self.marks = {}  # (topic id, partition) -> Marks
        self.journalled = {}  # (topic id, partition, base offset) -> [(position, bytes)]
        self.begun = {}  # path -> header block of a segment that begins in a journal
        self.segments = {}  # directory of a partition -> [Segment]
        self.topics = {}  # topic id -> its name and how many partitions it has, by the metadata log
        self.checkpoints = []
        self.producers = {}  # path -> snapshot
        # (group, topic, partition) -> committed offset, None where it was deleted
        self.offsets = {}
        self.codecs = {}  # name -> batches
        self.records = 0
        self.leftovers = []  # what only a crash can leave, and a later clean stop need not remove

    def read(self):
        paths = sorted(
            str(path.relative_to(self.root)) for path in self.root.rglob("*") if not path.is_dir()
        )
        # The superblock records whether the last stop was clean, the ledgers what was durable.
        ledgers = [path for path in paths if path.startswith("marks/")]
        first = ["superblock", *ledgers]
        for path in first:
            self.read_file(path)
        self.read_marks()
        journals = [path for path in paths if path.startswith("journal/")]
        for path in journals:
            self.read_file(path)
        for path in sorted({*paths, *self.begun} - {*first, *journals}):
            self.read_file(path)
        self.compare()
        return self

    @property
    def is_clean(self):
        return self.superblock["clean_shutdown"] == 1

    def committed(self, group, topic):
        """Of all partitions together."""
        return sum(
            offset or 0 for place, offset in self.offsets.items() if place[:2] == (group, topic)
        )

    def read_file(self, path):
        kind, parts = self.document.kind(path) or (None, None)
        if kind == "quarantine" and parts["reason"] == "truncated":
            return  # A copy of truncated bytes may hold anything after its header block.
        if kind == "quarantine":
            inner = f"topics/{parts['topic']}/{parts['id']}/{parts['partition']}/{parts['file']}"
            kind, parts = self.document.kind(inner) or (None, None)
        if kind is None:
            raise Difference(f"{path}: the document has no such path")
        self.files[kind] = self.files.get(kind, 0) + 1
        data = (self.root / path).read_bytes() if (self.root / path).exists() else b""
        if path in self.begun:
            data = self.begun[path] + data[BLOCK:]
        content = Content(self.document, self.replayed(data) if kind == "segment" else data, path)
        getattr(self, f"read_{kind.replace(' ', '_')}")(content, parts)
        self.fields[path] = content.finish()

    # Files of the node.

    def read_superblock(self, content, _):
        copies = [
            content.read("superblock copy", at * BLOCK, (at + 1) * BLOCK)[0]
            for at in range(SUPERBLOCK_COPIES)
        ]
        self.superblock = max(copies, key=lambda copy: (copies.count(copy) > 1, copy["sequence"]))
        content.check(copies.count(self.superblock) == SUPERBLOCK_COPIES, 0, "copies differ")

    def read_lock(self, content, _):
        content.check(not content.data, 0, "a lock is empty")

    def read_console_token(self, content, _):
        is_token = len(content.data) == 33 and content.data.lstrip(b"0123456789abcdef") == b"\n"
        content.check(is_token, 0, "a token has 32 hexadecimal digits")
        content.note(0, len(content.data), "token")

    def read_restored_end(self, content, _):
        content.check(not content.data, 0, "a restored end is empty")

    def read_reserve(self, content, _):
        content.check(not content.data.strip(b"\0"), 0, "a reserve has only zeros")
        content.note(0, len(content.data), "zeros")

    def read_rebuild_marker(self, content, _):
        content.check(not content.data, 0, "a marker is empty")

    def read_cluster_file(self, content, _):
        content.note(0, len(content.data), "text")
        voters = tomllib.loads(content.data.decode())["voters"]
        content.check(all(set(one) == {"node_id", "address"} for one in voters), 0, f"{voters}")

    def read_protections(self, content, _):
        content.note(0, len(content.data), "text")
        keys = set(tomllib.loads(content.data.decode()))
        content.check(keys == {"run", "is_member", "protections"}, 0, f"{keys}")

    def read_vote(self, content, _):
        vote, at = content.read("vote", 0)
        _, at = content.elements(vote["voter_count"], "voter", at)
        content.read("last start", at)

    def read_spare(self, content, parts):
        _, at = content.read("spare", 0)
        if parts["file"] == "superblock":
            content.read("superblock copy", at, at + BLOCK)
            return
        content.note(at, len(content.data), "content")
        is_equal = content.data[at:] == (self.root / parts["file"]).read_bytes()
        content.check(is_equal or not self.is_clean, at, "its file says something else")

    def read_marks_ledger(self, content, parts):
        core = int(parts["core"])
        blocks = self.blocks.setdefault(core, {})
        for start in range(0, len(content.data), BLOCK):
            if content.data[start : start + BLOCK] == BLANK:
                content.note(start, start + BLOCK, "unused")
                continue
            header, at = content.read("ledger block header", start, start + BLOCK)
            content.check(header["core"] == core, start, f"block of core {header['core']}")
            content.check(header["index"] * BLOCK == start, start, f"index {header['index']}")
            half = "ab"[header["generation"] % 2]
            content.check(half == parts["half"], start, f"generation {header['generation']}")
            marks, at = content.elements(header["record_count"], "mark", at)
            content.zeros(at, start + BLOCK, "unused")
            key = header["generation"], header["index"]
            known = blocks.setdefault(key, (header, marks, content.data[start : start + BLOCK]))
            same = known[2] == content.data[start : start + BLOCK]
            content.check(same, start, "the other copy of this block says something else")

    def read_journal_owner(self, content, parts):
        content.check(not content.data, 0, "an owner is empty")
        found, known = (int(parts["node"]), int(parts["run"]), parts["cluster"]), self.superblock
        owner = known["node_id"], known["served_run"], id_text(known["cluster_id"])
        content.check(found == owner, 0, f"the superblock has {owner}")

    def read_journal(self, content, parts):
        core, run, entries = int(parts["core"]), self.superblock["served_run"], []
        ledger = [header for header, _, _ in self.blocks[core].values() if header["run"] == run]
        released = max(header["journal_released"] for header in ledger)
        for start in range(0, len(content.data), BLOCK):
            if content.data[start : start + BLOCK] == BLANK:
                content.note(start, start + BLOCK, "unused")
                continue
            header, at = content.read("journal block header", start, start + BLOCK)
            place = header["core"], header["sequence"] * BLOCK % len(content.data)
            content.check(place == (core, start), start, f"a block of {place}")
            content.check(header["run"] <= run, start, f"a block of run {header['run']}")
            while at < start + header["filled"]:
                entry, begins = content.read("journal entry header", at)
                at = begins + entry["length"]
                if entry["position"] == 0:
                    beginning, begins = content.read("journal beginning", begins)
                    entry |= beginning
                content.note(begins, at, "batches" if entry["position"] else "topic")
                if header["run"] == run:
                    released = max(released, header["released"])
                    entries.append((header["sequence"], entry, content.data[begins:at]))
            content.zeros(at, start + BLOCK, "unused")
        for sequence, entry, data in entries:
            if sequence < released:
                continue
            content.check(not self.is_clean, 0, "a block counts after a clean stop")
            if entry["position"] == 0:
                self.begin_segment(entry, data.decode())
            else:
                segment = entry["topic_id"], entry["partition"], entry["base_offset"]
                self.journalled.setdefault(segment, []).append((entry["position"], data))

    def begin_segment(self, entry, topic):
        key, base = (id_text(entry["topic_id"]), entry["partition"]), entry["base_offset"]
        if key in self.marks and self.marks[key].start > base:
            return
        log = f"topics/{topic}/{key[0]}/{key[1]}"
        path = f"{log}/prepared-{entry['prepared']}.log"
        if not (self.root / path).exists():
            path = f"{log}/{base:020}-{entry['epoch']}.log"

        names = "cluster_id", "topic_id", "partition", "epoch", "base_offset", "prev_epoch"
        values = [entry[name] for name in names]
        header = struct.pack("<8sI16s16siIqIq4020x", b"HWSEGMNT", 1, *values, base)
        self.begun[path] = header + struct.pack("<I", crc32c(header))

    def replayed(self, data):
        """A segment with what the journals have for it."""
        if not self.journalled or not any(data[:BLOCK]):
            return data
        header, _ = Content(self.document, data, "a segment").read("segment header", 0, BLOCK)
        segment = header["topic_id"], header["partition"], header["base_offset"]
        data = bytearray(data)
        for position, some in self.journalled.get(segment, []):
            data = data.ljust(position, b"\0")
            data[position : position + len(some)] = some
        return bytes(data) + bytes(-len(data) % BLOCK)

    def read_marks(self):
        """Each core's newest generation with a whole snapshot; of a partition, who is furthest."""
        served = self.superblock["served_run"]
        for core, blocks in self.blocks.items():
            for generation in sorted({number for number, _ in blocks}, reverse=True):
                found = [blocks[key] for key in sorted(blocks) if key[0] == generation]
                ends = [at for at, one in enumerate(found) if one[0]["flags"] & SNAPSHOT_ENDS]
                if ends and found[ends[0]][0]["index"] == ends[0]:
                    break
            else:
                raise Difference(f"core {core}: no generation of its ledger has a whole snapshot")
            run = found[-1][0]["run"]
            if run != served:
                raise Difference(f"core {core}: its ledger is of run {run}, {served} served last")
            marks = {}
            for one in found:
                for mark in one[1]:
                    self.apply(mark, marks)
            for key, known in marks.items():
                if key not in self.marks or known.end >= self.marks[key].end:
                    self.marks[key] = known

    def apply(self, mark, marks):
        key = id_text(mark["topic_id"]), mark["partition"]
        known, first, kind = marks.setdefault(key, Marks()), mark["first"], mark["kind"]
        if kind == EPOCH:
            earlier = [one for one in known.epochs if one[0] < mark["epoch"]]
            known.epochs = [*earlier, (mark["epoch"], first)]
        elif kind == PROGRESS:
            known.end, known.position, known.clean = first, mark["position"], None
        elif kind == TRUNCATED:
            known.end, known.clean = min(known.end, first), None
        elif kind == LOG_START:
            known.start = max(known.start, first)
        elif kind == CLEAN:
            known.clean = mark["epoch"], first
        elif kind == DROPPED:
            del marks[key]
        elif kind == RESET:
            marks[key] = Marks()
            marks[key].start = marks[key].end = first
        elif kind == BASE:
            known.start = max(known.start, mark["second"])
        elif kind == RESET_TO_BASE:
            marks[key] = Marks(end=first, start=max(known.start, mark["second"]))
        elif kind != UNVOUCHED:
            raise Difference(f"a mark of kind {kind}, which the document does not have")

    def framed(self, content, name):
        """The archive of a small file."""
        frame, at = content.read("frame", 0)
        magic = self.document.layouts[name].magic
        content.check(frame["magic"] == magic, 0, f"magic is {frame['magic']}, not {magic}")
        content.check(at + frame["length"] == len(content.data), at, "the length is another")
        return content.archive(name, at, len(content.data))

    def read_checkpoint(self, content, _):
        found = self.framed(content, "checkpoint")
        content.check(self.is_clean, 0, "a checkpoint without a clean stop")
        run = self.superblock["served_run"]
        content.check(found["run"] == run, 0, f"of run {found['run']}, {run} served last")
        self.checkpoints += found["logs"]

    def read_scrub_position(self, content, _):
        self.framed(content, "scrub position")

    def read_topic_note(self, content, _):
        note = json.loads(content.data)
        holds = set(note) <= {"topic", "partitions", "config"} and note["partitions"] > 0
        content.check(holds and isinstance(note["topic"], str), 0, f"no note: {note}")
        content.note(0, len(content.data), "topic note")

    def read_saved_offsets(self, content, _):
        rows = json.loads(content.data)
        holds = all(set(row) == {"group", "partition", "offset", "metadata"} for row in rows)
        content.check(bool(rows) and holds, 0, f"no saved offsets: {rows}")
        content.note(0, len(content.data), "saved offsets")

    def read_unfinished_file(self, content, _):
        self.leftovers.append(content.name)
        content.note(0, len(content.data), "unfinished")

    def read_probe(self, content, _):
        content.check(set(content.data) <= {0x5A}, 0, "no probe")
        content.note(0, len(content.data), "probe")

    # Files of partitions.

    def read_segment_index(self, content, parts):
        found = self.framed(content, "segment index")
        says = found["base_offset"], found["epoch"]
        content.check(says == (int(parts["offset"]), int(parts["epoch"])), 0, f"it is of {says}")
        self.segment_at(content.name).index = found

    def read_producer_snapshot(self, content, parts):
        found = self.framed(content, "producer snapshot")
        content.check(found["offset"] >= int(parts["offset"]), 0, f"as of {found['offset']}")
        self.producers[content.name] = found

    def segment_at(self, path):
        """The segment with this name; its sidecars may be read before it."""
        directory, _, name = path.rpartition("/")
        path = f"{directory}/{name.rpartition('.')[0]}.log"
        known = self.segments.setdefault(directory, {})
        return known.setdefault(path, Segment(path, 0))

    def read_superseded_segment(self, content, parts):
        self.read_segment(content, parts)

    def read_compacted_segment(self, content, parts):
        self.read_segment(content, parts)
        del self.segments[content.name.rpartition("/")[0]]

    def read_manifest(self, content, parts):
        found = self.framed(content, "manifest")
        name = "{base:020}-{counter}-{nonce:08x}".format(**found)
        content.check(name == parts["generation"], 0, f"it is the manifest of {name}")
        for file in found["files"]:
            name = f"{file['base_offset']:020}-{found['epoch']}.log"
            data = (self.root / content.name).with_name(name).read_bytes()
            size = found["piece_bytes"]
            pieces = [crc32c(data[at : at + size]) for at in range(0, len(data), size)]
            content.check(pieces == [it["checksum"] for it in file["checksums"]], 0, name)

    def read_compaction_times(self, content, _):
        frame, at = content.read("frame", 0)
        content.check(frame["magic"] == b"HWTIMES1", 0, f"magic is {frame['magic']}")
        content.elements(frame["length"] // 16, "compaction time", at)

    def read_segment(self, content, parts):
        content.check(len(content.data) % BLOCK == 0, len(content.data), "not whole blocks")
        segment = self.segment_at(content.name)
        segment.size = len(content.data)
        if "number" in parts and not content.data.strip(b"\0"):
            return content.zeros(0, len(content.data), "reserved")
        segment.header, at = content.read("segment header", 0, BLOCK)
        header = segment.header
        wanted = {
            "cluster_id": self.superblock["cluster_id"], "partition": int(parts["partition"]),
            "prev_end": header["base_offset"],
        }
        if "offset" in parts:
            wanted |= {"base_offset": int(parts["offset"]), "epoch": int(parts["epoch"])}
        for name, value in wanted.items():
            content.check(header[name] == value, 0, f"{name} is {header[name]}, not {value}")
        content.check(id_text(header["topic_id"]) == parts["id"], 0, "of another topic")
        expected = header["base_offset"]
        while batch := self.read_batch(content, at, expected, parts):
            content.check(batch["partition_leader_epoch"] == header["epoch"], at, "another epoch")
            segment.batches.append(batch)
            expected, at = next_offset(batch), batch["end"]
        durable = self.marks.get((parts["id"], int(parts["partition"])), Marks()).end
        if content.data[at:].strip(b"\0") and not self.is_clean and expected >= durable:
            content.note(at, len(content.data), "unfinished write")
        else:
            content.zeros(at, len(content.data), "reserved")

    def read_batch(self, content, at, expected, parts):
        """The batch that continues the log; None where there is none."""
        head = self.document.layouts["record batch header"]
        length_end = head.position("batch_length") + 4
        length = content.peek(head.name, "batch_length", at)
        if not length:
            return None
        end = at + length_end + length
        before = len(content.spans)
        try:
            header, body = content.read(head.name, at, end)
            content.check(header["base_offset"] == expected, at, f"offset {expected} is next")
        except Difference:
            if self.is_clean:
                raise
            del content.spans[before:]
            return None
        codec = CODECS[header["attributes"] & CODEC_BITS]
        self.codecs[codec] = self.codecs.get(codec, 0) + 1
        self.records += header["record_count"]
        if codec == "none":
            records, stop = content.elements(header["record_count"], "record", body)
            content.check(stop == end, stop, "the records end elsewhere than their batch")
        else:
            content.note(body, end, "records")
            records = self.unpack(content, header, codec, content.data[body:end])
        for record in records:
            self.read_record(content, header["base_offset"] + record["offset_delta"], record, parts)
        return header | {"position": at, "end": end}

    def unpack(self, content, header, codec, data):
        """Records of a packed batch, as far as Python unpacks them by itself."""
        if codec != "gzip":
            return []
        name = f"{content.name}, unpacked batch at offset {header['base_offset']}"
        unpacked = Content(self.document, zlib.decompress(data, wbits=31), name)
        records, _ = unpacked.elements(header["record_count"], "record", 0)
        unpacked.finish()
        return records

    # Records that the node writes.

    def read_record(self, content, offset, record, parts):
        if parts["topic"] not in (METADATA, OFFSETS):
            return
        name = f"{content.name}, offset {offset}"
        value = Content(self.document, record["value"] or b"", f"{name}, value")
        if parts["topic"] == METADATA:
            content.check(record["key"] is None, 0, f"offset {offset} has a key")
            self.read_change(value)
        else:
            key = Content(self.document, record["key"], f"{name}, key")
            self.read_commit(key, value, record["value"] is None, int(parts["partition"]))
            key.finish()
        value.finish()

    def read_change(self, value):
        _, at = value.read("metadata value", 0)
        size = self.document.layouts["metadata record 0"].size
        kind = value.data[len(value.data) - size]
        value.check(f"metadata record {kind}" in self.document.layouts, at, f"unknown kind {kind}")
        change = value.archive(f"metadata record {kind}", at, len(value.data))
        if "name" in change and "topic_id" in change:
            self.topics[id_text(change["topic_id"])] = [change["name"], change["partitions"]]
        elif "total" in change:
            self.topics[id_text(change["topic_id"])][1] = change["total"]
        elif set(change) == {"kind", "topic_id"}:
            del self.topics[id_text(change["topic_id"])]

    def read_commit(self, key, value, is_tombstone, partition):
        version = int.from_bytes(key.data[:2], "big")
        key.check(version in COMMIT_RECORDS, 0, f"unknown version {version}")
        key_layout, value_layout = COMMIT_RECORDS[version]
        about, _ = key.read(key_layout, 0)
        total = next(count for name, count in self.topics.values() if name == OFFSETS)
        home = group_partition(about["group"], total)
        key.check(home == partition, 0, f"{about['group']} belongs to partition {home}")
        says = None if is_tombstone else value.read(value_layout, 0)[0]
        if "topic" in about:
            place = about["group"], about["topic"], about["partition"]
            self.offsets[place] = says and says["offset"]

    # Comparison of the files with each other.

    def compare(self):
        for directory, known in self.segments.items():
            if directory.startswith("quarantine/"):
                continue
            _, name, topic_id, partition = directory.split("/")
            if name != METADATA and self.topics.get(topic_id, [None])[0] != name:
                raise Difference(f"{directory}: the metadata log does not have this topic")
            log = sorted(
                (one for one in known.values() if one.header), key=lambda one: one.next_offset
            )
            self.compare_log(directory, log, self.marks.get((topic_id, int(partition))))
        for saved in self.checkpoints:
            self.compare_checkpoint(saved)
        for path, snapshot in self.producers.items():
            self.compare_producers(path, snapshot)

    def compare_log(self, directory, log, marks):
        for before, after in itertools.pairwise(log):
            if before.next_offset != after.header["base_offset"]:
                raise Difference(f"{after.path}: begins at another offset than {before.path} ends")
        for segment in log:
            if segment.index:
                self.compare_index(segment)
        if marks is None:
            # The first moments of a partition may be missing in the ledger of a killed node.
            if self.is_clean:
                raise Difference(f"{directory}: no ledger knows this partition")
            return
        end = log[-1].next_offset if log else marks.end
        epoch = marks.epochs[-1][0] if marks.epochs else 0
        # A replica that does not know all of its records to be committed has no such mark.
        allowed = [(epoch, end), *([None] if epoch else [])]
        if marks.end > end or (self.is_clean and marks.clean not in allowed):
            raise Difference(f"{directory}: ends at {end}, the ledger says {marks}")
        boundaries = {(next_offset(one), one["end"]) for part in log for one in part.batches}
        if log and marks.position and (marks.end, marks.position) not in boundaries:
            raise Difference(f"{directory}: no batch ends at {marks.end}, {marks.position}")

    def compare_index(self, segment):
        index, largest, at = segment.index, -1, {}
        ends = {}
        for batch in segment.batches:
            at[batch["position"]] = batch["base_offset"], largest
            largest = max(largest, batch["max_timestamp"])
            ends[batch["end"]] = next_offset(batch), largest
        for entry in index["entries"]:
            offset = index["base_offset"] + entry["relative_offset"]
            if at.get(entry["position"]) != (offset, entry["max_timestamp_before"]):
                raise Difference(f"{segment.path}: no batch is as its index says: {entry}")
        says = index["next_offset"], index["max_timestamp"]
        is_whole = index["end_position"] == segment.end_position
        if not is_whole:
            self.leftovers.append(segment.path)
        if ends.get(index["end_position"]) != says:
            raise Difference(f"{segment.path}: does not end as its index says: {says}")
        if index["first_timestamp"] != segment.batches[0]["max_timestamp"]:
            raise Difference(f"{segment.path}: begins at another time than its index says")

    def compare_checkpoint(self, saved):
        topic_id = id_text(saved["topic_id"])
        name = METADATA if topic_id not in self.topics else self.topics[topic_id][0]
        directory = f"topics/{name}/{topic_id}/{saved['partition']}"
        found = [one for one in self.segments.get(directory, {}).values() if one.header]
        found = {
            (one.header["base_offset"], one.next_offset, one.end_position) for one in found
        }
        says = {
            (one["base_offset"], one["next_offset"], one["end_position"])
            for one in saved["segments"]
        }
        if says != found or saved["end"] != self.marks[topic_id, saved["partition"]].clean[1]:
            raise Difference(f"{directory}: holds {found}, the checkpoint says {saved}")

    def compare_producers(self, path, snapshot):
        directory = path.rpartition("/")[0]
        batches = {
            batch["base_offset"]: batch
            for segment in self.segments.get(directory, {}).values() for batch in segment.batches
        }
        for producer in snapshot["producers"]:
            for known in producer["batches"][: producer["count"]]:
                batch = batches.get(known["base_offset"])
                wanted = batch and (
                    batch["producer_id"], batch["producer_epoch"], batch["base_sequence"],
                    batch["max_timestamp"], batch["base_sequence"] + batch["last_offset_delta"],
                )
                says = (
                    producer["producer_id"], known["epoch"], known["first_sequence"],
                    known["max_timestamp"], known["last_sequence"],
                )
                if wanted not in (None, says):
                    raise Difference(f"{path}: says {says}, the log has {wanted}")


def read_directory(root, document=None):
    """A directory in which every byte is explained."""
    return Directory(root, document).read()
