"""Power cuts under a broker that compacts all the time: no key may be lost, or go back."""

from collections import Counter
from pathlib import Path
from typing import Any

from kit.records import records_of, whole_batches
from power_cuts.check import EMPTY_WAIT_MS, PartitionCheck
from power_cuts.load import Batch
from power_cuts.systems import Highwater

SETTINGS = (
    "topic.cleanup.policy=compact", "topic.max.compaction.lag.ms=1", "log_cleaner_backoff_ms=1",
)


class Compacting(Highwater):
    name = "Highwater, compacting"
    keys = 200

    def settings(self) -> list[str]:
        return [*super().settings(), *SETTINGS]

    def start(self, directory: Path) -> Any:
        return Highwater(self.binary, self.cores, (*self.sets, *SETTINGS)).start(directory)


def has_unfinished_pass(directory: Path) -> bool:
    """Whether a partition has a generation without a manifest, or two generations."""
    generations = list(Path(directory).glob("*/topics/*/*/*/compacted-*"))
    counts = Counter(it.parent for it in generations)
    return any(counts[it.parent] > 1 or not (it / "manifest").exists() for it in generations)


class TableCheck(PartitionCheck):
    """A batch counts as found if each of its records is there, or a later one with its key."""

    def _read(self, _by_identity: object) -> None:
        sent = {
            batch.base + delta: (key, value)
            for batch in self.partition.batches
            for delta, key, value in records_of(batch.bytes)
        }
        last: dict[bytes, int] = {}
        error, high_watermark, _, data = self._fetch(0)
        while self.end < high_watermark or error:
            before = self.end
            for base, batch in whole_batches(data):
                for delta, key, value in records_of(batch):
                    if base + delta >= self.end:
                        self.outcome.foreign += sent.get(base + delta) != (key, value)
                        last[key], self.end = base + delta, base + delta + 1
            if error or (data and self.end == before):
                self.told = f" (error {error} at {self.end} of {high_watermark})"
                self.outcome.holes += 1
                return
            if self.end < high_watermark:
                error, _, _, data = self._fetch(self.end, EMPTY_WAIT_MS)
        for batch in self.partition.batches:
            offsets = range(batch.base, batch.base + batch.records)
            if all(last.get(sent[offset][0], -1) >= offset for offset in offsets):
                self.found[batch.number] = batch.base

    def _read_on(self, _batches: list[Batch]) -> None:
        """They may be compacted already, so only the end shows that nothing was stored twice."""
        error, high_watermark, _, _ = self._fetch(self.end)
        self.outcome.not_resumed += bool(error or high_watermark != self.end)
