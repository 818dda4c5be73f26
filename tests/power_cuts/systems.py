"""The brokers under test, as the rig starts them on a mounted directory."""

import copy
import json
import subprocess
from pathlib import Path

from kit import commands
from kit.apache_kafka import ApacheKafka
from kit.highwater import Highwater as HighwaterServer

# Small files, so that segments are rolled, made ahead and renamed all the time.
SETTINGS = (
    "first_segment_bytes=131072", "topic.segment.bytes=1048576",
    "journal_bytes=1048576", "tail_cache_mb=32", "ops_listen=", "log_format=json",
)


class Highwater:
    name = "Highwater"
    # An idempotent producer that goes on after a cut finds its last five batches known.
    resumes = True
    # Of each partition; records have none unless the topics are compacted.
    keys = 0

    def __init__(self, binary, cores=2, more_settings=()):
        self.binary, self.cores, self.sets = str(binary), cores, (*SETTINGS, *more_settings)

    def with_journal_in(self, directory: Path) -> "Highwater":
        changed = copy.copy(self)
        changed.sets = (*self.sets, f"journal_dir={directory}")
        return changed

    def settings(self):
        return [f"cores={self.cores}", *self.sets]

    def start(self, directory):
        """On a directory of a mounted file system; has `port` and `kill`."""
        data = Path(directory, "highwater")
        return HighwaterServer(self.binary, data, cores=self.cores, sets=self.sets)

    def facts(self, directory):
        """What `highwater doctor` found there, by check."""
        data = Path(directory, "highwater")
        data.mkdir(exist_ok=True)
        told = commands.run(self.binary, "doctor", "--json", "--data-dir", data)
        return {"doctor": found_by_doctor(told.stdout)}

    def examine(self, directory):
        """The damage that `highwater log verify` reports, as sentences: of the logs and all else,
        and of the marks ledgers. Blocks of those that were being written when the power went may be
        torn in one copy or in both, and verify cannot always distinguish them from rotten ones."""
        verified = commands.log_verify(self.binary, Path(directory, "highwater"))
        if not verified.told:
            return [f"log verify: {verified.said}"], []
        damages, ledgers = [], []
        for one in verified.damages:
            found = ledgers if one["file"].startswith("marks/") else damages
            found.append(f"log verify: {one['file']}: {one['kind']}: {one['detail']}")
        return damages, ledgers


def found_by_doctor(text):
    """{check: what was found}"""
    return {check["check"]: check["found"] for check in json.loads(text)["checks"]}


class Kafka:
    """Apache Kafka, one node, with its defaults or a few more properties."""

    # After a start from a snapshot it knows a producer's last batch only: no part of this.
    resumes = False
    keys = 0

    def __init__(self, name, properties=""):
        self.name, self.properties = name, properties

    def start(self, directory):
        node = ApacheKafka(Path(directory, "kafka"), self.properties)
        # The check is about the load: the fresh node's own files are made safe first.
        subprocess.run(["sync", "--file-system", directory], check=True)
        return node

    def facts(self, _directory):
        return {}

    def examine(self, _directory):
        return [], []
