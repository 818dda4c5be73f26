"""Wall clocks that jump, each for one process (libfaketime). Monotonic clocks stay as they are."""

import dataclasses
import platform
from pathlib import Path

# The variant without MT gives the real time to a thread that asks while another reads the file.
LIBRARY = Path(f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1")


class Clocks:
    """Of the nodes 1, 2, ... of a cluster."""

    def __init__(self, directory):
        self.directory = directory

    def file(self, node):
        return self.directory / f"clock-{node}"

    def places(self, places):
        """The same places, where nodes have such clocks."""
        return [
            dataclasses.replace(place, prefix=(*place.prefix, *self.words(node)))
            for node, place in enumerate(places, 1)
        ]

    def words(self, node):
        self.set(node, 0)
        return (
            "env", f"LD_PRELOAD={LIBRARY}", f"FAKETIME_TIMESTAMP_FILE={self.file(node)}",
            "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1",
        )

    def set(self, node, ahead_s):
        """How far it is ahead of this machine's."""
        # A node that read a half-written file would see the real time.
        staged = self.file(node).with_suffix(".new")
        staged.write_text(f"{ahead_s:+d}s\n", encoding="ascii")
        staged.replace(self.file(node))
